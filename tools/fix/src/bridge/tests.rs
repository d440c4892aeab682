//! How the stream is followed. `orders` has the tests of the messages in it.

use super::*;
use crate::testing::{Harness, Received, decode, encode_from, settings};
use lockstep_record::{MatchNumber, Price};
use lockstep_wire::ouch::outbound::Executed;
use lockstep_wire::ouch::{AppendageBuffer, OUTBOUND_LENGTH_MAX};
use lockstep_wire::soup::{self, ClientTiming, END_OF_SESSION, Login};

const DAY: [u8; 10] = *b"  20260105";
const END_OF_DAY: &[u8] = b"\0\x0bSS\0\0\0\0\0\0\0\0E";
const START_OF_DAY: &[u8] = b"\0\x0bSS\0\0\0\0\0\0\0\0S";

fn now() -> Now {
    Harness::default().now
}

fn accepted(session: [u8; 10], number: u64) -> LoginOutcome {
    let (mut soup, mut packet) = (ClientSession::new(0, ClientTiming::default()), [0; 64]);
    soup.log_in(&Login::new("USER", "secret", 0).unwrap(), 0, &mut packet);
    let length = soup::encode_login_accepted(&session, number, &mut packet);
    soup.handle_bytes(&packet[..length], 0).unwrap();
    LoginOutcome::Accepted { soup, session }
}

/// A bridge that has received message 7 and then these packets.
fn after(packets: &[&[u8]]) -> Bridge {
    let logon = encode_from("USER", 1, now().unix_ns, "35=A|98=0|108=300");
    let logon = Logon::parse(&decode(&logon), b"LOCKSTEP", now()).unwrap();
    let mut bridge = Bridge::new(UserState::default(), &logon, &settings(), now());
    bridge.handle_login(accepted(DAY, 7), now());
    let bytes = [START_OF_DAY, &packets.concat()].concat();
    assert_eq!(bridge.handle_venue_bytes(&bytes, now()), bytes.len());
    bridge
}

/// Returns the Text of the Logout, and the position that is kept.
fn ending(mut bridge: Bridge, outcome: LoginOutcome) -> (String, Position) {
    bridge.handle_login(outcome, now());
    let logout = Received::all(&bridge.session.sender.take_unwritten(now())).pop().unwrap();
    (logout.assert_has("35=5").get(58).unwrap().to_owned(), bridge.close().0.position)
}

#[test]
fn silent_venue_gets_heartbeats_and_then_a_login_at_the_next_number() {
    let mut bridge = after(&[]);
    bridge.handle_requests_written(bridge.requests().len(), now());
    bridge.poll_timers(Now { monotonic_ns: SECOND_NS, ..now() });
    assert_eq!((bridge.requests(), bridge.wanted_login()), (&CLIENT_HEARTBEAT[..], None));
    bridge.poll_timers(Now { monotonic_ns: VENUE_TIMEOUT_NS, ..now() });
    assert_eq!(bridge.wanted_login(), Some(LoginTarget { session: DAY, number: 8, after: None }));
    bridge.handle_login(accepted(DAY, 8), now());
    assert_eq!((bridge.wanted_login(), bridge.session.sender.ending()), (None, None));
}

#[test]
fn state_is_discarded_only_if_reports_are_lost() {
    let kept = Position::At { session: DAY, number: 8, is_closed: false };
    for (outcome, text, position) in [
        (LoginOutcome::Unreachable, "not available", kept),
        (LoginOutcome::NotAuthorized, "Password", kept),
        (LoginOutcome::Trimmed, "no longer has", Position::Unknown),
        (LoginOutcome::NotAvailable, "no longer has", Position::Unknown),
        (accepted(DAY, 7), "data loss", Position::Unknown),
    ] {
        let mut bridge = after(&[]);
        bridge.handle_link_lost();
        let ending = ending(bridge, outcome);
        assert!(ending.0.contains(text) && ending.1 == position, "{ending:?}");
    }
}

#[test]
fn gap_that_the_orders_find_discards_the_state() {
    let mut bridge = after(&[]);
    bridge.translation.orders.has_gap = true;
    bridge.handle_venue_bytes(START_OF_DAY, now());
    let (text, position) = ending(bridge, LoginOutcome::Unreachable);
    assert!(text.contains("reconcile") && position == Position::Unknown, "{text}");
}

#[test]
fn end_of_the_day_leads_to_the_next_trading_session_from_its_start() {
    let closed = || after(&[END_OF_DAY, &END_OF_SESSION]);
    let end = Position::At { session: DAY, number: 9, is_closed: true };
    assert_eq!(ending(closed(), LoginOutcome::NotAvailable), ("no trading day is open".to_owned(), end));
    assert_eq!(ending(closed(), LoginOutcome::Trimmed).1, Position::Unknown);
    let mut bridge = closed();
    assert_eq!(bridge.wanted_login(), Some(LoginTarget { session: CURRENT_SESSION, number: 1, after: Some(DAY) }));
    bridge.handle_login(accepted(*b"  20260106", 1), now());
    assert_eq!(bridge.position, Position::At { session: *b"  20260106", number: 1, is_closed: false });
}

#[test]
fn early_end_of_session_is_probed_without_superseding_another_login() {
    let ended = || after(&[&END_OF_SESSION]);
    assert_eq!(ended().wanted_login(), Some(LoginTarget { session: DAY, number: u64::MAX, after: None }));
    let (text, position) = ending(ended(), LoginOutcome::NotAvailable);
    assert!(text.contains("another connection") && position.target().number == 8, "{text}");
    let (text, position) = ending(ended(), accepted(DAY, 8));
    assert!(text.contains("data loss") && position == Position::Unknown, "{text}");
}

/// Regression: after a failover to a gateway of another partition, the session continued there and nothing named the cause.
#[test]
fn message_of_another_partition_ends_the_session() {
    let (price, match_number) = (Price(1), MatchNumber((2 << PARTITION_SHIFT) + 1));
    let executed = Executed { timestamp: 0, user_ref_num: 1, quantity: 5, price, liquidity: b'A', match_number };
    let mut bytes = [0; OUTBOUND_LENGTH_MAX];
    let length = executed.encode(AppendageBuffer::new().appendage(), &mut bytes);
    let mut bridge = after(&[]);
    bridge.translation.partition = 2;
    bridge.handle_response(8, &bytes[..length], now());
    assert_eq!(bridge.session.sender.ending(), None);
    bridge.translation.partition = 1;
    bridge.handle_response(9, &bytes[..length], now());
    let (text, position) = ending(bridge, LoginOutcome::Unreachable);
    assert!(text.contains("partition 2, and this FIX service to partition 1"), "{text}");
    assert_eq!(position, Position::Unknown);
}
