//! Connections through a gateway process: tokens, counts, grace periods and stale requests.

use crate::common::flow::step;
use crate::common::oracle::fault::Fault;
use crate::common::pair::{BOUNDS, Pair};
use crate::common::*;
use lockstep_record::ResumeRefusal::{self, *};
use lockstep_record::command::*;
use lockstep_record::event::{Control, RejectReason};
use lockstep_record::{PartTag, SessionId, Timestamp};
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;

const TOKEN: u64 = 77;
const GRACE: u64 = 1_000;

fn with_cancel_on_disconnect(user: &[u8; 6]) -> Command {
    operator(DefineSession {
        session: 1,
        firm: 1,
        user: *user,
        cancel_on_disconnect: 1,
        order_entry: 1,
        _reserved: [0; 8],
    })
}

/// Session 1 has cancel-on-disconnect, is connected through a gateway in epoch 2, and has entered one GTC order.
fn connected() -> Driver {
    let mut driver = venue();
    let order = EnterOrder { time_in_force: b'1', ..enter(1, b'B', 10, 100) };
    driver.send(&[with_cancel_on_disconnect(&USERS[0]), gateway_login(1, TOKEN, GRACE), command(1, 2, order)]);
    assert_eq!(driver.machine.open_order_count(), 1);
    driver
}

/// Reloads the machine from its image and resumes session 1. Returns the number of requests applied.
fn try_resume(driver: &mut Driver, token: u64, number: u64) -> Result<u64, ResumeRefusal> {
    driver.reload().unwrap();
    match driver.send(&[resume(1, token, number)]).last() {
        Some(Output::Control(Control::Resumed { requests, .. })) => Ok(*requests),
        Some(Output::Control(Control::ResumeRefused { reason, .. })) => Err(*reason),
        other => panic!("{other:?}"),
    }
}

fn lines(output: &[Output]) -> Vec<String> {
    output.iter().map(Output::to_string).collect()
}

fn rejects(output: &[Output]) -> Vec<RejectReason> {
    let reason = |output: &Output| match output {
        Output::Event { message: Message::Rejected(it), .. } => Some(it.reason),
        _ => None,
    };
    output.iter().filter_map(reason).collect()
}

fn lose_link(driver: &mut Driver) {
    driver.send(&[disconnected(1, 2, DisconnectReason::LinkLost as u8)]);
}

fn skip_next(driver: &mut Driver) {
    let sequence = driver.machine.last_sequence().0 + 1;
    driver.send(&[operator(SkipRecord { sequence, session: 2, user_ref_num: 0, user_ref_idx: 0, _reserved: [0; 7] })]);
}

#[test]
fn requests_of_every_kind_count_and_those_of_an_older_link_do_not() {
    let mut driver = connected();
    let silent = [command(1, 2, cancel(9, 0)), command(1, 2, enter(1, b'B', 10, 100))];
    assert!(driver.send(&silent).is_empty());
    driver.send(&[command(1, 2, AccountQuery { _reserved: 0 }), command(1, 2, enter(2, b'X', 10, 100))]);
    let output = driver.send(&[resume(1, TOKEN, 2), command(1, 2, cancel(1, 0)), disconnected(1, 2, 1)]);
    assert_eq!(
        lines(&output),
        ["-: link of 1 ended by a resume", "-: 1 resumed, connection 3, from 2, after 5 requests"]
    );
    assert_eq!(driver.machine.open_order_count(), 1);
    let output = driver.send(&vec![command(1, 3, cancel(9, 0)); 60]);
    assert_eq!(lines(&output), ["-: token 77: 32 requests", "-: token 77: 64 requests"]);
    assert_eq!(try_resume(&mut driver, TOKEN, 1), Ok(65));
    driver.send(&[gateway_login(1, TOKEN + 1, GRACE)]);
    assert_eq!(try_resume(&mut driver, TOKEN + 1, 1), Ok(0));
}

#[test]
fn a_token_survives_what_is_not_the_clients_doing() {
    let cases: [fn(&mut Driver); 6] = [
        lose_link,
        |it| drop(it.term_start()),
        |it| drop(it.send(&[roll_day(20_250_102)])),
        |it| drop(it.send(&[bounds(128, 64)])),
        |it| drop(it.send(&[with_cancel_on_disconnect(&USERS[0])])),
        |it| {
            it.send(&[disconnected(1, 2, DisconnectReason::NodeStop as u8), roll_day(20_250_102)]);
            it.timestamp += 5 * GRACE;
            it.term_start();
        },
    ];
    for (at, case) in cases.into_iter().enumerate() {
        let mut driver = connected();
        case(&mut driver);
        assert_eq!(try_resume(&mut driver, TOKEN, 1), Ok(1), "{at}");
        driver.timestamp += 5 * GRACE;
        driver.send(&[]);
        assert_eq!(driver.machine.open_order_count(), 1, "{at}");
    }
}

#[test]
fn each_other_end_of_a_connection_refuses_a_resume_with_its_reason() {
    type Case = (fn(&mut Driver), ResumeRefusal, u32);
    let while_connected: [Case; 3] = [
        (|it| drop(it.send(&[command(1, 2, Logout { connection: 0 })])), LoggedOut, 0),
        (|it| drop(it.send(&[disconnected(1, 2, 1)])), Disconnected, 0),
        (|it| drop(it.send(&[disconnected(1, 2, DisconnectReason::Violation as u8)])), Violation, 0),
    ];
    let at_any_time: [Case; 8] = [
        (|it| drop(it.send(&[login(1, &USERS[0], 0)])), NewerLogin, 1),
        (|it| drop(it.send(&[gateway_login(1, TOKEN + 1, GRACE)])), NewerLogin, 1),
        (|it| drop(it.send(&[operator_disconnect(1)])), Operator, 0),
        (|it| drop(it.send(&[with_cancel_on_disconnect(b"DAVE  ")])), Operator, 0),
        (|it| drop(it.send(&[close_day()])), DayClosed, 1),
        (|it| drop(it.send(&[operator(SetGrace { grace: GRACE }), close_day(), open_day(20_250_102)])), DayClosed, 1),
        (|it| drop(it.start_timeline(5, 1 << 40)), TimelineChanged, 1),
        (skip_next, RecordSkipped, 1),
    ];
    let cases = while_connected.iter().chain(&at_any_time).map(|case| (case, false));
    let cases = cases.chain(at_any_time.iter().map(|case| (case, true)));
    for (at, (&(end, reason, orders), is_link_lost)) in cases.enumerate() {
        let mut driver = connected();
        if is_link_lost {
            lose_link(&mut driver);
        }
        end(&mut driver);
        let before = driver.machine.session(SessionId(1));
        assert_eq!(try_resume(&mut driver, TOKEN, 1), Err(reason), "{at}");
        assert_eq!(driver.machine.session(SessionId(1)), before, "{at}");
        assert_eq!(driver.machine.open_order_count(), orders, "{at}");
    }
}

#[test]
fn a_login_that_a_recovery_lost_cannot_be_resumed() {
    let mut driver = venue();
    driver.start_timeline(5, 1 << 40);
    assert_eq!(try_resume(&mut driver, TOKEN, 1), Err(TimelineChanged));
}

/// Regression: the refusal reported a recovery with possible data loss, although there had been none.
#[test]
fn a_resume_of_an_undefined_session_is_refused_as_such() {
    let refusal = |driver: &mut Driver| match driver.send(&[resume(9, TOKEN, 1)])[..] {
        [Output::Control(Control::ResumeRefused { reason, .. })] => reason,
        ref other => panic!("{other:?}"),
    };
    let mut driver = venue();
    assert_eq!(refusal(&mut driver), UnknownSession);
    // The recovery may have lost its definition.
    driver.start_timeline(5, 1 << 40);
    assert_eq!(refusal(&mut driver), TimelineChanged);
}

#[test]
fn a_resume_outside_the_stream_is_refused_and_the_token_stays() {
    let mut driver = connected();
    let next = driver.machine.session(SessionId(1)).unwrap().next_outbound.0;
    for number in [0, next + 1] {
        assert_eq!(try_resume(&mut driver, TOKEN, number), Err(SequenceNumber));
    }
    assert_eq!(try_resume(&mut driver, TOKEN, next), Ok(1));
}

#[test]
fn cancel_on_disconnect_applies_when_the_grace_period_ends() {
    let term_start: fn(&mut Driver) = |it| drop(it.term_start());
    // The venue's grace period can shorten only the one that begins with a term.
    let cases = [
        (lose_link as fn(&mut Driver), 50, GRACE),
        (term_start, 0, GRACE),
        (term_start, 50, 50),
        (term_start, 2 * GRACE, GRACE),
    ];
    for (interrupt, venue_grace, wanted) in cases {
        let mut driver = connected();
        // The other sessions would have deadlines of their own.
        driver.send(&[operator(SetGrace { grace: venue_grace }), operator_disconnect(2), operator_disconnect(3)]);
        interrupt(&mut driver);
        let deadline = driver.timestamp + wanted;
        // A later term does not extend it.
        driver.term_start();
        assert_eq!(driver.machine.next_deadline(), Some(Timestamp(deadline)));
        driver.timestamp = deadline - 2;
        assert_eq!(try_resume(&mut driver.copy(), TOKEN, 1), Ok(1));
        driver.timestamp = deadline - 1;
        assert_eq!(try_resume(&mut driver, TOKEN, 1), Err(GraceOver));
        assert_eq!(driver.machine.open_order_count(), 0);
    }
}

/// The client is not at fault, so it must not lose its orders earlier than after a failover.
#[test]
fn a_client_that_a_suppressed_leader_dropped_has_the_venues_grace_period() {
    for grace in [0, 50] {
        let mut driver = connected();
        driver.send(&[
            operator(SetGrace { grace }),
            login(1, &USERS[0], 0),
            disconnected(1, 3, DisconnectReason::Suppressed as u8),
        ]);
        assert_eq!(driver.machine.open_order_count(), 1);
        let deadline = (grace != 0).then_some(Timestamp(driver.timestamp + grace));
        assert_eq!(driver.machine.next_deadline(), deadline);
        driver.reload().unwrap();
        driver.timestamp += grace;
        driver.send(&[]);
        assert_eq!(driver.machine.open_order_count() == 0, grace != 0);
    }
}

#[test]
fn a_direct_connection_has_no_link_to_lose() {
    let mut driver = connected();
    driver.send(&[login(1, &USERS[0], 0), disconnected(1, 3, DisconnectReason::LinkLost as u8)]);
    assert_eq!(driver.machine.open_order_count(), 0);
}

#[test]
fn a_login_without_a_token_in_its_part_is_rejected() {
    let output = connected().send(&[gateway_login(1, 0, GRACE)]);
    assert_eq!(lines(&output), ["-: login on connection 1 rejected A"]);
}

#[test]
fn a_stale_request_takes_effect_only_if_it_reduces_risk() {
    let mut driver = connected();
    let mut send = |request: Request| {
        let output = driver.send(&[stale(command(1, 2, request))]);
        assert!(!output.is_empty(), "{request:?}");
        let order = driver.machine.session(SessionId(1)).unwrap().open_orders;
        (rejects(&output), order)
    };
    let firm = [b' '; 4];
    let rejected = vec![RejectReason::Stale];
    assert_eq!(send(enter(2, b'B', 10, 100).into()), (rejected.clone(), 1));
    assert_eq!(send(cancel(1, 8).into()), (vec![], 1));
    assert_eq!(send(modify(1, b'B', 5).into()), (vec![], 1));
    assert_eq!(send(AccountQuery { _reserved: 0 }.into()), (vec![], 1));
    assert_eq!(send(DisableEntry { user_ref_num: 3, firm }.into()), (vec![], 1));
    assert_eq!(send(EnableEntry { user_ref_num: 4, firm }.into()), (rejected, 1));
    // Order entry is disabled, so a fresh replace would be rejected and leave the original.
    assert_eq!(send(replace(1, 5, 10, 200).into()), (vec![], 0));
    assert_eq!(send(MassCancel { user_ref_num: 5, firm, symbol: [b' '; 8] }.into()), (vec![], 0));
    assert_eq!(try_resume(&mut driver, TOKEN, 1), Ok(9));
}

#[test]
fn a_throttle_applies_through_a_gateway_and_only_above_its_limit() {
    let mut driver = connected();
    driver.send(&[operator(SetThrottle { window: GRACE, session: 1, messages_max: 2 })]);
    let on_channel = |number| command(1, 2, enter(number, b'B', 10, 100)).option(PartTag::USER_REF_IDX, [1]);
    let output = driver.send(&[stale(on_channel(1)), on_channel(2), on_channel(3)]);
    assert_eq!(rejects(&output), [RejectReason::Stale, RejectReason::RiskPortMessageRate]);
    assert_eq!(try_resume(&mut driver, TOKEN, 1), Ok(4));
}

#[test]
fn random_streams_with_gateways_and_windows_match_the_oracle() {
    let mut runner = TestRunner::deterministic();
    let mut seen = String::new();
    for stream in 0..40 {
        let mut pair = Pair::new(Fault::None, BOUNDS[stream % 2], 7);
        pair.events = Some(Vec::new());
        for _ in 0..500 {
            let step = step().new_tree(&mut runner).unwrap().current();
            pair.pass_time(&step).unwrap();
            if step.variation % 50 == 2 {
                pair.term_start().unwrap();
            } else if step.variation % 64 == 9 {
                pair.reload().unwrap();
            }
            pair.begin_batch();
            pair.add(&step.gateway_command(&pair.oracle));
            pair.end_batch().unwrap_or_else(|difference| panic!("{difference}"));
            pair.compare_books().unwrap();
        }
        seen += &format!("{:?}", pair.events);
    }
    let refusals = [NewerLogin, GraceOver, DayClosed, Operator, LoggedOut, Violation, Disconnected, SequenceNumber];
    let refusals = refusals.map(|reason| format!("reason: {reason:?} }}"));
    let others = ["Resumed {", "RequestsConfirmed", "reason: Stale", "reason: CancelOnly", "CancelOnlyEnded"];
    let wanted = refusals.iter().map(String::as_str).chain(others);
    let missing: Vec<_> = wanted.filter(|it| !seen.contains(it)).collect();
    assert!(missing.is_empty(), "no stream had {missing:?}");
}
