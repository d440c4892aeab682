//! GLIMPSE and reference data.

use super::*;
use crate::server::subscriber::Phase;
use crate::shared::{Snapshot, SnapshotKind, Ticket};
use Seen::{Closed, EndOfSession, Heartbeat};
use std::assert_matches;

/// Marks the made-up messages of a snapshot.
const BOOK: StreamId = StreamId(99);
/// More messages than fit in the buffers of a connection.
const LARGE: u64 = 15_000;

impl Harness {
    fn ticket(&self, kind: SnapshotKind) -> Ticket {
        self.shared.requested_snapshot(kind).unwrap()
    }

    fn deliver(&mut self, ticket: Ticket, session: &str, numbers: Range<u64>) {
        let mut snapshot = Snapshot::new(padded(session), 0);
        numbers.for_each(|number| snapshot.push(&message(BOOK, number)));
        self.shared.deliver_snapshot(ticket, snapshot);
        self.run_until_idle();
    }
}

fn complete(numbers: Range<u64>) -> [Seen; 4] {
    [accepted(FIRST, 1), Seen::Messages(BOOK, numbers), EndOfSession, Closed]
}

#[test]
fn one_build_serves_the_earlier_requests_of_its_kind() {
    let mut node = Harness::new();
    let [mut first, mut second] = [1, 0].map(|number| node.login("glimps", "", number));
    let mut reference = node.login("REFDAT", FIRST, 1);
    let ticket = node.ticket(SnapshotKind::Glimpse);
    let mut during_build = node.login("GLIMPS", "", 1);
    node.deliver(ticket, FIRST, 1..4);
    assert_eq!(first.take(), complete(1..4));
    assert_eq!(second.take(), complete(1..4));
    assert_eq!(during_build.take(), [accepted(FIRST, 1)]);

    node.deliver(node.ticket(SnapshotKind::ReferenceData), FIRST, 7..9);
    assert_eq!(reference.take(), complete(7..9));
    assert_eq!(node.shared.requested_snapshot(SnapshotKind::ReferenceData), None);

    node.run_ms(1_100);
    assert_eq!(during_build.take(), [Heartbeat]);
    node.deliver(node.ticket(SnapshotKind::Glimpse), SECOND, 1..2);
    let seen = during_build.take();
    assert_eq!(seen.len(), 2, "{seen:?}");
    assert_disconnected(&seen, "the trading session has changed");
}

#[test]
fn a_snapshot_cannot_be_resumed() {
    let mut node = Harness::new();
    for (session, number) in [("", 2), ("20261216", 1)] {
        assert_refused(&node.login("GLIMPS", session, number).take(), "a snapshot cannot be");
    }
    assert_eq!(node.shared.requested_snapshot(SnapshotKind::Glimpse), None);
}

/// A client that joined under load missed the updates between its snapshot and its stream:
/// <https://github.com/bmoscon/cryptofeed/issues/1016>. Here the publisher also stores the messages before the snapshot
/// only after the client has asked for the next one.
#[test]
fn joining_under_load_leaves_no_gap_between_snapshot_and_stream() {
    let mut node = Harness::new();
    node.publish(ITCH, 100);
    let mut glimpse = node.login("GLIMPS", "", 1);
    node.deliver(node.ticket(SnapshotKind::Glimpse), FIRST, 1..151);
    assert_eq!(glimpse.take(), complete(1..151));

    let mut stream = node.login("ANY", FIRST, 151);
    for _ in 0..40 {
        node.publish(ITCH, 500);
        node.step(Duration::from_micros(50));
    }
    assert_eq!(node.drain(&mut stream), [accepted(FIRST, 151), itch(151..20_101)]);
}

#[test]
fn a_slow_reader_gets_the_whole_snapshot_without_heartbeats_in_it() {
    let mut node = Harness::new();
    let mut client = node.login("GLIMPS", "", 1);
    node.deliver(node.ticket(SnapshotKind::Glimpse), FIRST, 0..LARGE);
    for _ in 0..4 {
        node.run_ms(5_000);
        client.send(&soup::CLIENT_HEARTBEAT);
        client.read();
    }
    assert_eq!(node.drain(&mut client), complete(0..LARGE));
}

#[test]
fn stalled_readers_hold_a_limited_number_of_snapshots() {
    let mut node = Harness::new();
    node.agent.server.snapshot_bytes_max = 0;
    let join = |node: &mut Harness, count| {
        let client = node.login("GLIMPS", "", 1);
        node.deliver(node.ticket(SnapshotKind::Glimpse), FIRST, 0..count);
        client
    };
    let mut reading = join(&mut node, 5 * LARGE);
    let mut stalled = Vec::from_iter((0..6).map(|_| {
        reading.read();
        join(&mut node, LARGE)
    }));
    let subscribers = node.agent.server.subscribers.values();
    let holders = subscribers.filter(|it| matches!(it.phase, Phase::SendingSnapshot { .. }));
    assert_eq!(holders.count(), 4);
    assert_eq!(node.drain(&mut reading), complete(0..5 * LARGE));
    assert_eq!(node.drain(&mut stalled[5]), complete(0..LARGE));
    let evicted = node.drain(&mut stalled[0]);
    assert_matches!(&evicted[1..], [Seen::Messages(_, got), Closed] if got.end < LARGE);
}
