//! Trading days and connections.

use crate::common::*;
use lockstep_record::command::*;
use lockstep_record::event::*;
use lockstep_record::*;
use std::assert_matches;

fn accepted(output: &[Output]) -> (u32, u64, u64) {
    match output.last() {
        Some(Output::Control(Control::LoginAccepted { epoch, first_number, next_number, .. })) => {
            (epoch.0, first_number.0, next_number.0)
        }
        other => panic!("not accepted: {other:?}"),
    }
}

fn rejected(output: &[Output]) -> LoginRejectReason {
    match output {
        [Output::Control(Control::LoginRejected { reason, .. })] => *reason,
        other => panic!("not rejected: {other:?}"),
    }
}

#[test]
fn a_day_begins_and_ends_on_every_stream() {
    let mut driver = venue();
    driver.send(&[
        command(1, 1, enter(1, b'B', 5, 10_000)),
        command(2, 1, enter(1, b'S', 7, 10_200)),
        command(1, 1, enter(2, b'B', 5, 10_100)),
        command(3, 1, enter(1, b'B', 5, 10_100)),
    ]);
    let output = driver.send(&[close_day()]);
    // Bids then asks, in price-time priority; then the end of day on every stream; then the control
    // event.
    assert_eq!(
        lines(&output)[..7],
        [
            "1: canceled #2 5 E",
            "3: canceled #1 5 E",
            "1: canceled #1 5 E",
            "2: canceled #1 7 E",
            "1: system E",
            "2: system E",
            "3: system E",
        ]
    );
    assert_eq!(output[7], Output::Control(Control::DayClosed { session_name: *b"     DAY01" }));
    assert_eq!(numbers(&output, 1), [4, 5, 6]);
    // The streams have ended, so requests from the old connections are stale.
    let stale = driver.machine.counters().stale;
    assert_eq!(driver.send(&[command(1, 1, enter(3, b'B', 5, 10_000))]), []);
    assert_eq!(driver.machine.counters().stale, stale + 1);
    assert_eq!(rejected(&driver.send(&[login(1, &USERS[0], 0)])), LoginRejectReason::SessionNotAvailable);
    // A login that names the closed day may read its stream, but does not become the session's
    // connection.
    let mut named = login(1, &USERS[0], 2);
    let Request::Login(body) = &mut named.request else {
        unreachable!("the command is a login");
    };
    body.requested_session = *b"DAY01     ";
    let mut beyond = named.clone();
    let Request::Login(body) = &mut beyond.request else {
        unreachable!("the command is a login");
    };
    body.requested_number = 8;
    let output = driver.send(&[named]);
    assert_eq!(accepted(&output), (1, 2, 7));
    assert!(!driver.machine.session(SessionId(1)).unwrap().connected);
    assert_eq!(driver.send(&[command(1, 1, enter(3, b'B', 5, 10_000))]), []);
    assert_eq!(rejected(&driver.send(&[beyond])), LoginRejectReason::SessionNotAvailable);
    // On a new day, stream numbers restart; references and match numbers do not.
    let output = driver.send(&[open_day(20_250_102), login(1, &USERS[0], 1)]);
    assert_eq!(lines(&output)[1..4], ["1: system S", "2: system S", "3: system S"]);
    assert_eq!(numbers(&output, 1), [1]);
    assert_eq!(accepted(&output), (2, 1, 2));
    let output = driver.send(&[command(1, 2, enter(1, b'B', 5, 10_000))]);
    assert_eq!(lines(&output), ["1: accepted #1 B 5 AAAA @10000 tif 0 ref 5"]);
}

#[test]
fn days_open_in_order_and_after_midnight() {
    let mut driver = venue();
    let refused = |driver: &mut Driver, command: Command| {
        let before = driver.machine.counters().refused;
        assert_eq!(driver.send(&[command]), []);
        assert_eq!(driver.machine.counters().refused, before + 1);
    };
    refused(&mut driver, open_day(20_250_102));
    driver.send(&[close_day()]);
    refused(&mut driver, close_day());
    refused(&mut driver, open_day(20_250_101));
    let later = |midnight, session_name| {
        let date = 20_250_102;
        operator(DayOpen { midnight, date, session_name, _reserved: [0; 10] })
    };
    refused(&mut driver, later(u64::MAX, *b"     DAY02"));
    refused(&mut driver, later(0, *b"       \0\0\0"));
    driver.timestamp = 1_000;
    let output = driver.send(&[later(400, *b"     DAY02")]);
    assert_matches!(&output[1], Output::Event { time_ns: 601, .. });
    assert!(driver.machine.day().open);
}

#[test]
fn login_validates_requested_sequence_number() {
    let mut driver = venue();
    driver.send(&[command(1, 1, enter(1, b'B', 5, 10_000))]);
    // Its stream holds 1 (start of day) and 2 (accepted); 3 is next.
    assert_eq!(accepted(&driver.send(&[login(1, &USERS[0], 0)])), (2, 3, 3));
    assert_eq!(accepted(&driver.send(&[login(1, &USERS[0], 1)])), (3, 1, 3));
    assert_eq!(accepted(&driver.send(&[login(1, &USERS[0], 3)])), (4, 3, 3));
    let beyond = driver.send(&[login(1, &USERS[0], 4)]);
    assert_eq!(rejected(&beyond), LoginRejectReason::SessionNotAvailable);
    // A rejected login does not affect the existing connection.
    assert_eq!(driver.send(&[command(1, 4, enter(2, b'B', 5, 10_000))]).len(), 1);
}

#[test]
fn a_login_names_its_session_and_user() {
    let mut driver = venue();
    let ask = |requested_session: &[u8; 10], user: &[u8; 6], session: u32| {
        let mut command = login(session, user, 0);
        if let Request::Login(body) = &mut command.request {
            body.requested_session = *requested_session;
        }
        command
    };
    for name in [b"     DAY01", b"DAY01     ", b"DAY01\0\0\0\0\0", b"          ", b"\0\0\0\0\0\0\0\0\0\0"] {
        accepted(&driver.send(&[ask(name, b"alice ", 1)]));
    }
    let output = driver.send(&[ask(b"     DAY02", b"ALICE ", 1)]);
    assert_eq!(rejected(&output), LoginRejectReason::SessionNotAvailable);
    for (user, session) in [(b"BOB   ", 1), (b"ALICE ", 7), (b"ALICE ", 0), (b"ALICE ", 4_000_000_000)] {
        let output = driver.send(&[ask(b"          ", user, session)]);
        assert_eq!(rejected(&output), LoginRejectReason::NotAuthorized);
    }
}

#[test]
fn the_newest_login_wins_and_the_old_connection_is_stale() {
    let mut driver = venue();
    let output = driver.send(&[login_from(1, &USERS[0], 0, 77)]);
    let ended = Control::ConnectionEnded {
        gateway: Gateway(GATEWAY),
        connection: 1,
        session: SessionId(1),
        epoch: ConnectionEpoch(1),
        why: ConnectionEnd::Superseded,
    };
    assert_eq!(output[0], Output::Control(ended));
    assert_eq!(accepted(&output).0, 2);
    let stale = driver.machine.counters().stale;
    let old: [Command; 3] = [
        command(1, 1, enter(1, b'B', 5, 10_000)),
        command(1, 1, Disconnect { connection: 1, reason: 1, _reserved: [0; 7] }),
        command(1, 1, Logout { connection: 1 }),
    ];
    assert_eq!(driver.send(&old), []);
    assert_eq!(driver.machine.counters().stale, stale + 3);
    assert!(driver.machine.session(SessionId(1)).unwrap().connected);
    let output = driver.send(&[command(1, 2, Logout { connection: 77 })]);
    assert_matches!(
        output[..],
        [Output::Control(Control::ConnectionEnded { connection: 77, why: ConnectionEnd::Logout, .. })]
    );
    assert_eq!(driver.send(&[command(1, 2, enter(1, b'B', 5, 10_000))]), []);
    assert_eq!(driver.machine.last_user_ref(SessionId(1), 0), 0);
}

#[test]
fn orders_survive_disconnect_unless_cancel_on_disconnect() {
    let mut driver = venue();
    let gone = |epoch, reason| command(1, epoch, Disconnect { connection: 1, reason, _reserved: [0; 7] });
    driver.send(&[command(1, 1, enter(1, b'B', 5, 10_000)), command(1, 1, enter(2, b'B', 6, 10_100))]);
    assert_eq!(driver.send(&[gone(1, 1)]), []);
    // Its orders trade while it is disconnected, and its stream continues.
    let output = driver.send(&[command(2, 1, enter(1, b'S', 1, 10_100))]);
    assert_eq!(numbers(&output, 1), [4]);
    let on = DefineSession {
        session: 1,
        firm: 1,
        user: USERS[0],
        cancel_on_disconnect: 1,
        order_entry: 1,
        _reserved: [0; 8],
    };
    driver.send(&[operator(on), login(1, &USERS[0], 0)]);
    // A newer login, a new term and the node's own shutdown cancel nothing.
    driver.send(&[login(1, &USERS[0], 0)]);
    assert_eq!(driver.send(&[gone(3, 5)]), []);
    driver.send(&[login(1, &USERS[0], 0)]);
    driver.term_start();
    assert!(!driver.machine.session(SessionId(1)).unwrap().connected);
    assert_eq!(driver.machine.open_order_count(), 2);
    driver.send(&[login(1, &USERS[0], 0)]);
    assert_eq!(driver.machine.session(SessionId(1)).unwrap().epoch, ConnectionEpoch(5));
    let output = driver.send(&[gone(5, 1)]);
    assert_eq!(lines(&output), ["1: canceled #1 5 Z", "1: canceled #2 5 Z"]);
}

#[test]
fn a_session_defined_during_the_day_begins_its_stream_with_it() {
    let mut driver = venue();
    let output = driver.send(&[define_session(4, 1, b"dave  ")]);
    assert_eq!(lines(&output), ["4: system S"]);
    assert_eq!(driver.send(&[define_session(4, 2, b"DAVE  ")]), []);
    assert_eq!(accepted(&driver.send(&[login(4, b"Dave  ", 1)])), (1, 1, 2));
}

/// Regression: a day was closed by mistake and reopened as the session `20250103B`. Clients that
/// had missed the end of the first session could not retrieve its stream, on that day or later.
#[test]
fn each_session_of_a_date_that_was_opened_again_can_be_read() {
    let mut driver = venue();
    let open = |date: u32, session_name: &[u8; 10]| {
        operator(DayOpen { midnight: 0, date, session_name: *session_name, _reserved: [0; 10] })
    };
    let ask = |driver: &mut Driver, name: &[u8; 10]| {
        let mut named = login(1, &USERS[0], 1);
        let Request::Login(body) = &mut named.request else {
            unreachable!("the command is a login");
        };
        body.requested_session = *name;
        rejected(&driver.send(&[named]))
    };
    let earlier = LoginRejectReason::EarlierSession;
    let unavailable = LoginRejectReason::SessionNotAvailable;
    driver.send(&[close_day(), open(20_250_103, b"  20250103")]);
    driver.send(&[close_day(), open(20_250_103, b" 20250103B")]);
    assert_eq!(ask(&mut driver, b"  20250103"), earlier);
    assert_eq!(ask(&mut driver, b" 20250103C"), unavailable);
    driver.send(&[close_day(), open(20_250_106, b"  20250106")]);
    assert_eq!(ask(&mut driver, b" 20250103B"), earlier);
    for name in [b" 20250106B", b" 20250103A", b"20250103BC"] {
        assert_eq!(ask(&mut driver, name), unavailable, "{name:?}");
    }
}

/// Regression: a client that was disconnected at midnight requested the previous day and was
/// rejected as if that day had never existed. It could not retrieve the messages that it had
/// missed.
#[test]
fn an_earlier_day_is_distinguished_from_one_that_never_existed() {
    let mut driver = venue();
    driver.send(&[close_day(), open_day(20_250_103)]);
    let mut ask = |user: &[u8; 6], name: &[u8; 10]| {
        let mut named = login(1, user, 1);
        let Request::Login(body) = &mut named.request else {
            unreachable!("the command is a login");
        };
        body.requested_session = *name;
        rejected(&driver.send(&[named]))
    };
    let earlier = LoginRejectReason::EarlierSession;
    let unavailable = LoginRejectReason::SessionNotAvailable;
    assert_eq!(ask(&USERS[0], b"  20250101"), earlier);
    assert_eq!(ask(&USERS[0], b"20250102  "), earlier);
    for name in [b"  20250103", b"  20250104", b"  2025010A", b"   2025010", b"0020250101"] {
        assert_eq!(ask(&USERS[0], name), unavailable, "{name:?}");
    }
    assert_eq!(ask(&USERS[1], b"  20250101"), LoginRejectReason::NotAuthorized);
    // This does not become the session's connection: the live connection, its orders and its epoch
    // are unaffected.
    assert_eq!(driver.machine.session(SessionId(1)).unwrap().epoch.0, 1);
    // Order entry withholds the previous user's days by this date.
    let other_user_until = |driver: &Driver| {
        let credential = driver.machine.credential(SessionId(1));
        credential.unwrap().other_user_until
    };
    assert_eq!(other_user_until(&driver), 0);
    driver.send(&[define_session(1, 1, b"DORA  ")]);
    driver.send(&[close_day(), open_day(20_250_106)]);
    assert_eq!(other_user_until(&driver), 20_250_103);
}
