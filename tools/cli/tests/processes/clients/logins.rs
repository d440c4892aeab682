//! Rejected and misplaced logins, and sessions that change connections: tables C, L and P8 to P11
//! of docs/reference/wire-protocol.md.

use crate::support::fixture::{Fixture, plan, stop_cleanly};
use crate::support::raw::{Packet, Raw, Witness, bid, login_packet};
use crate::support::wait::wait_until;
use crate::venue::VenueOptions;
use lockstep_runtime::counters::CounterId;
use lockstep_venue_runner::process::VenueProcess;
use lockstep_wire::soup::{CLIENT_HEARTBEAT, Login};
use std::assert_matches;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

#[test]
fn rejected_logins_get_reason_code_and_are_closed() {
    let (fixture, venue) = Fixture::serving(plan());
    let directory = &fixture.directory;
    let mut witness = Witness::new(venue.address, directory);
    let good = directory.login(1, 1).expect("login");
    let other = |user: &str, password: &str| Login::new(user, password, 1).expect("login");
    let mut blank_number = login_packet(&good);
    blank_number[29..].fill(b' ');
    let cases = [
        ("L1 wrong password", login_packet(&other("T1", "wrong")), b'A'),
        ("L1 unknown user", login_packet(&other("NOBODY", &directory.password)), b'A'),
        ("L2 wrong session", login_packet(&Login { session: *b"YESTERDAY ", ..good }), b'S'),
        ("L3 number above the next", login_packet(&Login { number: 1_000, ..good }), b'S'),
        ("L3 the largest number", login_packet(&Login { number: u64::MAX, ..good }), b'S'),
        ("L4 no number", blank_number, b'S'),
    ];
    for (what, packet, letter) in cases {
        let mut client = Raw::connect(venue.address);
        client.send(&packet);
        assert_eq!(client.receive_until_closed(), [Packet::Rejected(letter)], "{what}");
        witness.is_served();
    }
    assert!(fixture.counter(CounterId::LoginsRejected) >= 6);
    // The same login without the error is accepted. Message 1 is the opening of the day, so the next number is 2.
    let mut client = Raw::connect(venue.address);
    client.send(&login_packet(&Login { number: 2, ..good }));
    assert_eq!(client.next_packet(), Packet::Accepted(2));
    stop_cleanly(venue);
}

#[test]
fn data_before_login_and_a_second_login_close() {
    let (fixture, venue) = Fixture::serving(plan());
    let mut witness = Witness::new(venue.address, &fixture.directory);
    let mut client = Raw::connect(venue.address);
    client.message(&bid(1));
    assert_eq!(client.receive_until_closed(), [], "P8");
    let mut client = Raw::connect(venue.address);
    client.log_out();
    assert_eq!(client.receive_until_closed(), [], "P10");
    let mut client = Raw::logged_in(venue.address, &fixture.directory, 1, 0);
    client.send(&login_packet(&fixture.directory.login(1, 0).expect("login")));
    assert_eq!(client.receive_until_closed(), [], "P9");
    witness.is_served();
    // The order that was sent before the login was not accepted.
    let mut client = Raw::logged_in(venue.address, &fixture.directory, 1, 1);
    client.message(&bid(1));
    assert_eq!(client.receive().1[0], b'S');
    assert_eq!(client.receive_for(b'A', 1).0, 2);
    stop_cleanly(venue);
}

#[test]
fn newest_login_replaces_older_connection() {
    let (fixture, venue) = Fixture::serving(plan());
    let mut older = Raw::logged_in(venue.address, &fixture.directory, 1, 1);
    older.message(&bid(1));
    older.receive_for(b'A', 1);
    let next = older.next_number();
    let mut newer = Raw::logged_in(venue.address, &fixture.directory, 1, next);
    assert_eq!(older.receive_until_closed(), [Packet::EndOfSession]);
    newer.message(&bid(2));
    let (number, _) = newer.receive_for(b'A', 2);
    assert_eq!(number, next, "numbering continues from the older connection");
    stop_cleanly(venue);
}

#[test]
fn orders_before_half_close_are_sequenced() {
    let (fixture, venue) = Fixture::serving(plan());
    let mut witness = Witness::new(venue.address, &fixture.directory);
    let mut client = Raw::logged_in(venue.address, &fixture.directory, 1, 1);
    for user_ref in 1..=50 {
        client.message(&bid(user_ref));
    }
    client.shut_down_sending();
    // C8: the client gets all responses before the connection is closed.
    let packets = client.receive_until_closed();
    let is_response = |packet: &&Packet| matches!(packet, Packet::Message(_, payload) if payload[0] == b'A');
    assert_eq!(packets.iter().filter(is_response).count(), 50);
    witness.is_served();
    // The same responses are in its stream, each exactly once.
    let mut again = Raw::logged_in(venue.address, &fixture.directory, 1, 1);
    assert_eq!(again.receive().1[0], b'S');
    for user_ref in 1..=50 {
        let (number, payload) = again.receive();
        assert_eq!((number, payload[0]), (u64::from(user_ref) + 1, b'A'));
        assert_eq!(crate::support::raw::user_ref_of(&payload), Some(user_ref));
    }
    stop_cleanly(venue);
}

#[test]
fn session_and_stream_survive_connection_resets() {
    let (fixture, venue) = Fixture::serving(plan());
    for round in 0..20_u32 {
        let mut client = Raw::logged_in(venue.address, &fixture.directory, 1, 0);
        client.message(&bid(round + 1));
        // In every second round, the response is unread when the socket is closed, so the kernel
        // resets the connection.
        if round % 2 == 0 {
            wait_until("the response is sent", || fixture.counter(CounterId::AppliedSequence) > u64::from(round));
        }
        drop(client);
    }
    // An order sent just before a reset may be lost, but is never executed twice.
    let mut client = Raw::logged_in(venue.address, &fixture.directory, 1, 1);
    client.message(&bid(21));
    let mut last = 0;
    loop {
        let (_, payload) = client.receive();
        if payload[0] != b'A' {
            continue;
        }
        let user_ref = crate::support::raw::user_ref_of(&payload).expect("a number");
        assert!(user_ref > last, "{user_ref} after {last}");
        last = user_ref;
        if user_ref == 21 {
            break;
        }
    }
    stop_cleanly(venue);
}

#[test]
fn connection_above_limit_is_closed() {
    let network = "connections_max = 3".to_owned();
    let (fixture, venue) = Fixture::serving(VenueOptions { network, ..plan() });
    let mut witness = Witness::new(venue.address, &fixture.directory);
    let mut first = Raw::logged_in(venue.address, &fixture.directory, 1, 1);
    let _third = Raw::logged_in(venue.address, &fixture.directory, 3, 1);
    let mut refused = Raw::connect(venue.address);
    assert_eq!(refused.receive_until_closed(), []);
    witness.is_served();
    first.message(&bid(1));
    first.receive_for(b'A', 1);
    stop_cleanly(venue);
}

#[test]
fn idle_session_gets_heartbeats_and_silent_peer_times_out() {
    let network = "heartbeat = \"50ms\"\npeer_timeout = \"1s\"".to_owned();
    let (fixture, venue) = Fixture::serving(VenueOptions { network, ..plan() });
    let address = venue.address;
    let mut alive = Raw::logged_in(address, &fixture.directory, 2, 0);
    let mut silent = Raw::logged_in(address, &fixture.directory, 1, 0);
    let reader = std::thread::spawn(move || (silent.receive_until_closed(), silent.heartbeats()));
    while !reader.is_finished() {
        alive.send(&CLIENT_HEARTBEAT);
        std::thread::sleep(Duration::from_millis(20));
    }
    let (packets, heartbeats) = reader.join().expect("the reader thread");
    assert_eq!(packets, [], "C4");
    assert!(heartbeats >= 3, "C3: {heartbeats} in a second of silence");
    assert!(fixture.counter(CounterId::PeersTimedOut) >= 1);
    alive.message(&bid(1));
    alive.receive_for(b'A', 1);
    stop_cleanly(venue);
}

/// Returns a `[day]` section that closes the day in `seconds`, in a time zone where midnight does
/// not intervene.
fn closing_in(seconds: u64) -> String {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970");
    let second_of_day = since.as_secs() % 86_400;
    let is_late = second_of_day >= 18 * 3600;
    let (zone, at) =
        if is_late { ("Etc/GMT+12", second_of_day + seconds - 43_200) } else { ("UTC", second_of_day + seconds) };
    let hour = at / 3600;
    let minute = at / 60 % 60;
    let second = at % 60;
    format!("\n[day]\ntime_zone = \"{zone}\"\nclose_at = \"{hour:02}:{minute:02}:{second:02}\"\n")
}

/// Starts a venue that closes its day soon, with enough time left to trade. Retries with a later
/// close if start-up is slow, as on a busy host.
fn closing_soon() -> (Fixture, VenueProcess) {
    for seconds in [12, 30, 90] {
        let more = crate::support::fixture::LAYOUT.to_owned() + &closing_in(seconds);
        let close = Instant::now() + Duration::from_secs(seconds);
        // The clients are silent until the close.
        let network = "peer_timeout = \"1h\"".to_owned();
        let (fixture, venue) = Fixture::serving(VenueOptions { more, network, ..plan() });
        if Instant::now() + Duration::from_secs(seconds / 2) < close {
            return (fixture, venue);
        }
        stop_cleanly(venue);
    }
    panic!("three starts took half of the time to the close");
}

#[test]
fn the_close_expires_day_orders_on_every_stream_and_ends_the_session() {
    let (fixture, venue) = closing_soon();
    let mut client = Raw::logged_in(venue.address, &fixture.directory, 1, 1);
    let mut idle = Raw::logged_in(venue.address, &fixture.directory, 2, 1);
    for user_ref in 1..=3 {
        client.message(&bid(user_ref));
    }
    client.receive_for(b'A', 3);
    let packets = client.receive_until_closed();
    let letters: Vec<_> = packets
        .iter()
        .map(|packet| match packet {
            Packet::Message(_, m) if m[0] == b'C' => (m[0], m[17]),
            Packet::Message(_, m) if m[0] == b'S' => (m[0], m[9]),
            Packet::EndOfSession => (b'Z', 0),
            other => panic!("{other:?}"),
        })
        .collect();
    let expired = (b'C', b'E');
    assert_eq!(letters, [expired, expired, expired, (b'S', b'E'), (b'Z', 0)], "C11");
    let packets = idle.receive_until_closed();
    assert_matches!(&packets[..], [.., Packet::Message(_, m), Packet::EndOfSession] if m[..1] == *b"S");
    // L5: no client can log in until the next day opens, also after a restart.
    stop_cleanly(venue);
    let venue = fixture.start();
    let mut late = Raw::connect(venue.address);
    late.send(&login_packet(&fixture.directory.login(1, 1).expect("login")));
    assert_eq!(late.receive_until_closed(), [Packet::Rejected(b'S')], "L5");
    stop_cleanly(venue);
}

#[test]
fn clean_shutdown_responds_to_all_requests_without_end_of_session() {
    let (fixture, venue) = Fixture::serving(plan());
    let mut client = Raw::logged_in(venue.address, &fixture.directory, 1, 1);
    client.message(&bid(1));
    client.receive_for(b'A', 1);
    let next = client.next_number();
    for user_ref in 2..=30 {
        client.message(&bid(user_ref));
    }
    wait_until("all thirty orders are received", || fixture.counter(CounterId::MessagesIn) >= 30);
    let ended = stop_cleanly(venue);
    let packets = client.receive_until_closed();
    let accepted = packets.iter().filter(|s| matches!(s, Packet::Message(_, m) if m[0] == b'A')).count();
    assert_eq!(accepted, 29, "C12: {packets:?}");
    assert!(!packets.contains(&Packet::EndOfSession), "the trading session is not over");
    // The next run finds a clean stop, needs no repair, and still has the stream.
    let (_, sequence) = ended.state().expect("a state");
    let venue = fixture.start();
    let recovered = venue.lines().join("\n");
    assert!(!recovered.contains("cut"), "{recovered}");
    assert!(recovered.contains(&format!("recovered {sequence} records")), "{recovered}");
    let mut client = Raw::logged_in(venue.address, &fixture.directory, 1, next);
    assert_eq!(client.receive().0, next);
    stop_cleanly(venue);
}
