//! How the stream is followed. `orders` has the tests of the messages in it.

use super::*;
use crate::orders::Continuity;
use crate::testing::{Harness, Received, decode, encode_from, settings};
use lockstep_record::{MatchNumber, Price};
use lockstep_wire::ouch::outbound::Executed;
use lockstep_wire::ouch::{AppendageBuffer, OUTBOUND_LENGTH_MAX};
use lockstep_wire::soup::{self, ClientTiming, END_OF_SESSION, Login};

const DAY: [u8; 10] = *b"  20260105";
const NEXT_DAY: [u8; 10] = *b"  20260106";
const END_OF_DAY: &[u8] = b"\0\x0bSS\0\0\0\0\0\0\0\0E";
const START_OF_DAY: &[u8] = b"\0\x0bSS\0\0\0\0\0\0\0\0S";

fn now() -> Now {
    Harness::default().now
}

/// A login at this message, while `current` is open.
fn accepted(session: [u8; 10], number: u64, current: Option<[u8; 10]>) -> Accepted {
    let mut soup = ClientSession::new(0, ClientTiming::default());
    let mut packet = [0; 64];
    soup.log_in(&Login::new("USER", "secret", 0).unwrap(), 0, &mut packet);
    let length = soup::encode_login_accepted(&session, number, &mut packet);
    soup.handle_bytes(&packet[..length], 0).unwrap();
    let venue =
        current.map(|session| Venue { session, next_number: 9, session_id: Some(1), is_broker: false, scale: None });
    Accepted { soup, session, venue, is_oldest_retained: true, open_orders: Vec::new() }
}

/// A bridge that has received message 1 of `DAY` and then these packets.
fn after(current: Option<[u8; 10]>, packets: &[&[u8]]) -> Bridge {
    let logon = encode_from("USER", 1, now().unix_ns, "35=A|98=0|108=300");
    let logon = Logon::parse(&decode(&logon), b"LOCKSTEP", now()).unwrap();
    let mut bridge = Bridge::new(UserState::default(), &logon, &settings(), now());
    bridge.handle_login(LoginOutcome::Accepted(accepted(DAY, 1, current)), now());
    let bytes = [START_OF_DAY, &packets.concat()].concat();
    assert_eq!(bridge.handle_venue_bytes(&bytes, now()), bytes.len());
    bridge
}

/// The Text of the Logout, or else the message for which the bridge logs in next.
fn next_step(bridge: &Bridge) -> String {
    match (bridge.session.sender.ending(), bridge.wanted_login()) {
        (Some(text), _) => text.to_owned(),
        (_, Some(LoginTarget::Stream { position: StreamPosition::At { session, number, .. }, .. })) => {
            format!("{}-{number}", session.trim_ascii().escape_ascii())
        }
        other => format!("{other:?}"),
    }
}

#[test]
fn silent_venue_gets_heartbeats_and_then_a_login_at_the_next_number() {
    let mut bridge = after(Some(DAY), &[]);
    bridge.handle_requests_written(bridge.requests().len(), now());
    bridge.poll_timers(Now { monotonic_ns: SECOND_NS, ..now() });
    assert_eq!((bridge.requests(), bridge.wanted_login()), (&CLIENT_HEARTBEAT[..], None));
    bridge.poll_timers(Now { monotonic_ns: VENUE_TIMEOUT_NS, ..now() });
    assert_eq!(next_step(&bridge), "20260105-2");
    bridge.handle_login(LoginOutcome::Accepted(accepted(DAY, 2, Some(DAY))), now());
    assert_eq!((bridge.wanted_login(), bridge.session.sender.ending()), (None, None));
}

#[test]
fn state_is_used_only_for_the_session_that_it_was_built_from() {
    use Continuity::*;
    let at = StreamPosition::At { session: DAY, number: 8, is_closed: false, checksum: None };
    let recovered = *b"BZX01K7Q2X";
    for (position, session_id, login, expected) in [
        (at, None, accepted(DAY, 8, Some(DAY)), Some(Resumed)),
        (at, Some(2), accepted(DAY, 8, Some(DAY)), None),
        (at, None, accepted(DAY, 7, Some(DAY)), None),
        (at, None, accepted(DAY, 7, Some(NEXT_DAY)), None),
        (at, None, accepted(DAY, 7, Some(recovered)), Some(DataLoss)),
        (at, Some(1), accepted(DAY, 9, Some(DAY)), Some(Gap)),
        (at, Some(1), accepted(NEXT_DAY, 1, Some(NEXT_DAY)), Some(Gap)),
        (at, None, accepted(NEXT_DAY, 1, Some(NEXT_DAY)), None),
        (StreamPosition::Unknown, None, accepted(DAY, 1, Some(DAY)), Some(Resumed)),
        (StreamPosition::Unknown, None, accepted(DAY, 9, Some(DAY)), Some(Gap)),
        (StreamPosition::Unknown, None, accepted(recovered, 1, Some(recovered)), Some(Gap)),
        (
            StreamPosition::Unknown,
            None,
            Accepted { is_oldest_retained: false, ..accepted(DAY, 1, Some(DAY)) },
            Some(Gap),
        ),
        (StreamPosition::Lost, None, accepted(DAY, 1, Some(DAY)), Some(Gap)),
    ] {
        let continuity = login.stream(position, session_id).ok().map(|stream| stream.continuity);
        assert_eq!(continuity, expected, "{position:?} {session_id:?} {login:?}");
    }
}

#[test]
fn end_of_session_leads_to_the_announced_session_and_never_supersedes_another_login() {
    let notice = &b"\0\x22+data loss, next session 20260105B"[..];
    for (current, packets, expected) in [
        (Some(NEXT_DAY), &[END_OF_DAY, notice][..], "20260105B-1"),
        (Some(NEXT_DAY), &[END_OF_DAY], "20260106-1"),
        (None, &[END_OF_DAY], "(None, None)"),
        (Some(DAY), &[END_OF_DAY], "20260105-3"),
        (Some(DAY), &[notice], "20260105-2"),
        (Some(DAY), &[], "another connection has logged in to the venue as this user"),
    ] {
        assert_eq!(next_step(&after(current, &[&packets.concat(), &END_OF_SESSION])), expected);
    }
}

/// Regression: an order that had waited for six seconds at a frozen translator was dated when it was read, and traded.
#[test]
fn request_is_stale_if_both_the_backlog_and_its_sending_time_say_so() {
    let later = Now { unix_ns: now().unix_ns + 6 * SECOND_NS, monotonic_ns: 6 * SECOND_NS };
    for (sent, backlog_s, is_stale) in [(now(), 6, true), (later, 6, false), (now(), 0, false)] {
        let mut bridge = after(Some(DAY), &[]);
        let order = encode_from("USER", 2, sent.unix_ns, "35=D|11=a|55=AAAA|54=1|38=1|40=1");
        bridge.handle_client_bytes(&order, backlog_s * SECOND_NS, later);
        let since_ns = if is_stale { now().unix_ns } else { later.unix_ns };
        let state = serde_json::to_string(&bridge.state().orders).unwrap();
        assert!(state.contains(&format!("\"since_ns\":{since_ns},")), "{backlog_s}: {state}");
    }
}

/// Regression: after a failover to a gateway of another partition, the session continued there and nothing named the
/// cause.
#[test]
fn message_of_another_partition_ends_the_session() {
    let match_number = MatchNumber((2 << PARTITION_SHIFT) + 1);
    let executed =
        Executed { timestamp: 0, user_ref_num: 1, quantity: 5, price: Price(1), liquidity: b'A', match_number };
    let mut bytes = [0; OUTBOUND_LENGTH_MAX];
    let length = executed.encode(AppendageBuffer::new().appendage(), &mut bytes);
    let mut bridge = after(Some(DAY), &[]);
    bridge.translation.settings.partition = 2;
    bridge.handle_response(2, &bytes[..length], now());
    // Its order is not known, which must not pass in silence.
    Received::all(&bridge.session.sender.take_unwritten(now()))[1].assert_has("35=B");
    bridge.translation.settings.partition = 1;
    bridge.handle_response(3, &bytes[..length], now());
    assert!(next_step(&bridge).contains("partition 2, and this FIX service to partition 1"));
}
