//! ITCH and drop copy: where a stream begins and ends, and liveness.

use super::*;
use Seen::{Closed, EndOfSession, Heartbeat};
use lockstep_journal::storage::Storage;
use lockstep_journal::stream::stream_name;

#[test]
fn a_stream_begins_at_the_requested_number_and_continues_over_a_roll() {
    let mut node = Harness::new();
    node.publish(ITCH, 10);
    let mut past = node.login("ANY", "", 4);
    let mut new = node.login("", FIRST, 0);
    assert_eq!(node.drain(&mut past), [accepted(FIRST, 4), itch(4..11)]);
    assert_eq!(node.drain(&mut new), [accepted(FIRST, 11)]);
    node.begin_day(FIRST, 20_261_218, true);
    node.publish(StreamId(5), 3);
    node.publish(ITCH, 2);
    assert_eq!(node.drain(&mut past), [itch(11..13)]);
    assert_eq!(node.drain(&mut new), [itch(11..13)]);
    assert_eq!(node.replay("", 1), [accepted(FIRST, 1), itch(1..13)]);

    node.data.open_directory("feed").unwrap().remove_directory(FIRST).unwrap();
    assert_refused(&node.replay("", 10), "first available sequence number 11 of session 20261217");
    assert_eq!(node.replay("", 11), [accepted(FIRST, 11), itch(11..13)]);
}

#[test]
fn end_of_session_follows_the_last_message_of_a_session() {
    let mut node = Harness::before_first_session(|_| {});
    assert_refused(&node.replay("", 1), "no trading session has begun");
    node.begin_day(FIRST, 20_261_217, false);
    let mut client = node.login("ANY", "", 1);
    node.publish(ITCH, 5);
    node.end_session();
    let whole = [accepted(FIRST, 1), itch(1..6), EndOfSession, Closed];
    assert_eq!(node.drain(&mut client), whole);
    assert_eq!(node.replay("", 1), whole);
    assert_eq!(node.replay("", 0), [accepted(FIRST, 6), EndOfSession, Closed]);
    assert_refused(&node.replay("", 7), "unknown session 20261217 at sequence number 7");

    node.begin_day(SECOND, 20_261_218, false);
    node.publish(ITCH, 9);
    let next = Seen::Debug(format!("next session {SECOND}"));
    assert_eq!(node.replay(FIRST, 1), [accepted(FIRST, 1), itch(1..6), next, EndOfSession, Closed]);
    assert_eq!(node.replay("", 1), [accepted(SECOND, 1), itch(1..10)]);
    assert_refused(&node.replay(FIRST, 7), "unknown session 20261217 at sequence number 7");
    assert_refused(&node.replay("20261216", 1), "unknown session 20261216");
}

#[test]
fn a_login_ahead_of_the_node_waits_for_its_position() {
    let mut node = Harness::new();
    node.publish(ITCH, 5);
    let mut near = node.login("ANY", FIRST, 8);
    let mut far = node.login("ANY", FIRST, u64::MAX);
    let mut unknown = node.login("ANY", "20991231", 1);
    near.send(&soup::CLIENT_HEARTBEAT);
    node.run_ms(1_100);
    assert_eq!((near.take(), far.take(), unknown.take()), (vec![], vec![], vec![]));
    node.publish(ITCH, 5);
    assert_eq!(node.drain(&mut near), [accepted(FIRST, 8), itch(8..11)]);
    // Regression: the refusal came after 3 s, when the client had already timed out, so it asked for a lost session for
    // ever.
    node.run_ms(900);
    assert_refused(&far.take(), "sequence number 18446744073709551615 is ahead of this node");
    assert_refused(&unknown.take(), "unknown session 20991231");

    let mut next_session = node.login("ANY", SECOND, 2);
    node.end_session();
    node.run_until_idle();
    node.begin_day(SECOND, 20_261_218, false);
    node.publish(ITCH, 3);
    assert_eq!(node.drain(&mut next_session), [accepted(SECOND, 2), itch(2..4)]);
}

#[test]
fn a_node_that_is_not_live_is_silent_and_then_disconnects() {
    let mut node = Harness::new();
    let mut client = node.login("ANY", "", 1);
    node.run_ms(1_100);
    assert_eq!(client.take(), [accepted(FIRST, 1), Heartbeat]);

    node.shared.set_live_until(0);
    for user in ["ANY", "GLIMPS"] {
        assert_refused(&node.login(user, "", 1).take(), "this node has no leader");
    }
    node.run_ms(2_500);
    assert_eq!(client.take(), []);
    node.shared.set_live_until(u64::MAX);
    node.run_ms(100);
    assert_eq!(client.take(), [Heartbeat]);

    node.shared.set_live_until(0);
    node.run_ms(2_500);
    assert_eq!(client.take(), []);
    node.run_ms(600);
    assert_disconnected(&client.take(), "this node has no leader");
}

#[test]
fn a_shutdown_sends_the_last_messages_and_no_end_of_session() {
    let mut node = Harness::new();
    let mut client = node.login("ANY", "", 1);
    node.agent.on_stop_requested();
    assert_refused(&node.replay("", 1), "this node is shutting down");
    node.publish(ITCH, 3);
    while !node.agent.on_stop(node.now()).unwrap() {
        node.step(Duration::from_millis(1));
    }
    let seen = node.drain(&mut client);
    assert_eq!(seen[..2], [accepted(FIRST, 1), itch(1..4)]);
    assert_disconnected(&seen, "this node is shutting down");
}

#[test]
fn damage_ends_the_connection_before_the_damaged_message() {
    let mut node = Harness::new();
    node.publish(ITCH, 100);
    let day = node.data.open_directory("feed").unwrap().open_directory(FIRST).unwrap();
    let mut bytes = day.get(&stream_name(ITCH.0)).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    day.put(&stream_name(ITCH.0), &bytes);
    node.forget_live_messages();
    assert_disconnected(&node.replay("", 1), "cannot read the feed store");
    assert_eq!(node.count(CounterId::FeedReadFailures), 1);
}

#[test]
fn drop_copy_sends_only_the_granted_stream_until_it_is_revoked() {
    let mut node = Harness::new();
    let own = StreamId(7);
    for stream in [ITCH, own, StreamId(8)] {
        node.publish(stream, 3);
    }
    let [mut granted, mut denied, left] = ["GLIMPS", "B", "C"].map(|user| node.login_at(DROP_COPY, user, "", 2));
    drop(left);
    assert_eq!(node.drain(&mut granted), []);
    let logins = Arc::clone(&node.logins);
    let ids = logins.lock().unwrap().begun.clone();
    assert_eq!(logins.lock().unwrap().closed, [ids[2]]);
    let give = |at: usize, verdict| logins.lock().unwrap().verdicts.push_back((ids[at], verdict));
    give(0, Verdict::Granted(own));
    give(1, Verdict::Denied);
    give(2, Verdict::Granted(own));
    assert_eq!(node.drain(&mut granted), [accepted(FIRST, 2), Seen::Messages(own, 2..4)]);
    assert_eq!(denied.take(), [Seen::Rejected(b'A'), Closed]);

    give(0, Verdict::Revoked("changed"));
    node.publish(own, 1);
    let seen = node.drain(&mut granted);
    assert_eq!(seen.len(), 2, "{seen:?}");
    assert_disconnected(&seen, "changed");
}

#[test]
fn drop_copy_names_the_session_after_a_past_one() {
    let mut node = Harness::new();
    let own = StreamId(7);
    node.publish(own, 1);
    node.begin_day(FIRST, 20_261_218, true);
    for (session, date) in [(SECOND, 20_261_218), ("20261219", 20_261_219)] {
        node.end_session();
        node.begin_day(session, date, false);
    }
    let mut client = node.login_at(DROP_COPY, "CLEAR", FIRST, 2);
    let id = node.logins.lock().unwrap().begun[0];
    let granted = (id, Verdict::Granted(own));
    node.logins.lock().unwrap().verdicts.push_back(granted);
    let next = Seen::Debug(format!("next session {SECOND}"));
    assert_eq!(node.drain(&mut client), [accepted(FIRST, 2), next, EndOfSession, Closed]);
}

/// Regression: nothing distinguished the nodes of two partitions, so a subscriber failed over from one to the other.
#[test]
fn the_partition_precedes_the_response_to_a_login() {
    let mut node = Harness::new();
    node.agent.server.partition = 2;
    node.publish(ITCH, 2);
    assert_eq!(node.replay("", 1), [Seen::Debug("partition 2".to_owned()), accepted(FIRST, 1), itch(1..3)]);
    node.shared.set_live_until(0);
    let seen = node.login("ANY", "", 1).take();
    assert_eq!(seen[0], Seen::Debug("partition 2".to_owned()));
    assert!(seen.contains(&Seen::Rejected(b'S')), "{seen:?}");
}
