//! MoldUDP64: arbitration, gaps, joins and sessions.

use crate::node::Session;
use crate::world::Seen::{End, InSync, Reset, Stale};
use crate::world::{FIRST, HOST, SECOND, World};
use lockstep_client::feed::{Start, Subscription};
use lockstep_net::Link;
use lockstep_wire::mold;
use std::assert_matches;
use std::time::Duration;

/// In sync at message 11. The nodes multicast only what the test sends.
fn scripted() -> World {
    let mut world = World::joined(Subscription::multicast);
    world.nodes.iter_mut().for_each(|node| node.multicasts = false);
    world
}

fn send(world: &mut World, node: usize, numbers: std::ops::Range<u64>) {
    let packet = world.session().packet(numbers);
    world.nodes[node].send(&packet);
}

fn requests(world: &World, node: usize) -> Vec<(u64, u16)> {
    let requests = world.nodes[node].requests.iter();
    requests.map(|it| (it.number, it.count)).collect()
}

/// <https://github.com/paritytrading/nassau/issues/25>
#[test]
fn old_datagram_changes_nothing() {
    let mut world = scripted();
    // Old datagrams do not even count as a sign of life.
    for _ in 0..50 {
        send(&mut world, 0, 3..7);
        world.nodes[1].send(&mold::heartbeat(&FIRST, 5));
        world.run(100);
    }
    world.assert_current();
    assert_eq!((world.seen(), world.stats().requests), (vec![Stale], 0));
    assert!(world.stats().duplicates >= 50);
}

/// <https://github.com/paritytrading/nassau/issues/25>
#[test]
fn gap_causes_no_request_storm() {
    let mut world = scripted();
    world.nodes.iter_mut().for_each(|node| node.retransmits = false);
    world.publish(1002);
    for number in 13..1013 {
        send(&mut world, 0, number..number + 1);
        world.run(1);
    }
    // After 1, 11, 31, 71, 151, 311 and 631 ms, alternating between the nodes.
    assert_eq!(requests(&world, 0), [(11, 2); 4]);
    assert_eq!(requests(&world, 1), [(11, 2); 3]);
    world.nodes[1].retransmits = true;
    world.run(200);
    world.assert_current();
    assert_eq!(world.seen(), []);
}

/// <https://github.com/paritytrading/nassau/issues/16>
#[test]
fn end_of_session_count_is_not_added_to_the_number() {
    let mut world = scripted();
    world.publish(3);
    world.nodes[0].send(&mold::end_of_session(&FIRST, 14));
    world.nodes[1].send(&mold::end_of_session(&FIRST, 14));
    world.run(5000);
    world.assert_current();
    assert_eq!(world.seen(), [End(14)]);
    assert_eq!(requests(&world, 0), [(11, 3)]);
}

/// <https://github.com/paritytrading/nassau/issues/11>
#[test]
fn in_sync_only_after_the_highest_number_seen() {
    let mut world = scripted();
    world.run(5000);
    assert_eq!(world.seen(), [Stale]);
    world.publish(500);
    world.nodes[0].send(&mold::heartbeat(&FIRST, 511));
    while world.application.next_number < 511 {
        assert_eq!(world.seen(), []);
        assert!(world.network.now() < Duration::from_secs(10));
        world.run(1);
    }
    assert_eq!(world.seen(), [InSync]);
    assert!(world.stats().requests > 5, "the gap needs several packets");
}

/// <https://github.com/penberg/helix/issues/38>
#[test]
fn datagrams_of_another_session_are_not_applied() {
    let mut world = scripted();
    // Also while the feed is stale, and although one name is newer.
    for _ in 0..600 {
        for name in [*b"  20261216", SECOND, *b"OTHERVENUE"] {
            world.nodes[0].send(&Session::new(name).packet(1..20));
            world.nodes[0].send(&mold::end_of_session(&name, 11));
        }
        world.run(10);
    }
    world.assert_current();
    assert_eq!((world.seen(), world.stats().requests), (vec![Stale], 0));
    assert!(world.stats().ignored >= 3600);
    let logins: usize = world.nodes.iter().map(|node| node.logins.len()).sum();
    assert!((3..40).contains(&logins), "{logins} logins");
}

/// <https://github.com/bmoscon/cryptofeed/issues/1016>
#[test]
fn join_under_load_leaves_no_hole_after_the_snapshot() {
    let mut world = World::new(1, Subscription::multicast);
    let slow = Link { delay: Duration::from_millis(50), ..Link::default() };
    // The snapshot comes from node 1, so node 2's datagrams are far ahead of it.
    (world.network).set_link(world.nodes[0].address.ip(), HOST, slow);
    world.run_loaded(400, 7);
    world.run(100);
    world.assert_current();
    let seen = world.seen();
    assert_matches!(seen[..], [Reset(FIRST, 100..), InSync], "{seen:?}");
    assert_eq!(world.stats().requests, 0, "the backlog covers the join");
}

/// Like [`scripted`], with a round trip of at least 4 ms.
fn distant() -> World {
    let world = scripted();
    world.network.set_default_link(Link { delay: Duration::from_millis(2), ..Link::default() });
    world
}

#[test]
fn steady_loss_of_more_than_one_datagram_per_round_trip_is_recovered() {
    // Also if the node that is asked first is down.
    for retransmits in [true, false] {
        let mut world = distant();
        world.nodes[0].retransmits = retransmits;
        // One gap in each ms.
        for number in (11..1011).step_by(2) {
            world.publish(2);
            send(&mut world, 1, number + 1..number + 2);
            world.run(1);
            assert!(number < world.application.next_number + 60, "it falls behind");
        }
        world.run(30);
        world.assert_current();
        assert_eq!(world.seen(), []);
        assert_eq!(requests(&world, usize::from(!retransmits)).len(), 500);
    }
}

#[test]
fn feed_is_stale_while_retransmissions_lag() {
    let mut world = distant();
    world.publish(80_000);
    for _ in 0..5 {
        world.nodes[0].send(&mold::heartbeat(&FIRST, 80_011));
        world.run(900);
    }
    assert!((10_000..80_000).contains(&world.application.next_number));
    assert_eq!(world.seen(), [Stale]);
    world.run(4000);
    assert_eq!(world.seen(), [InSync]);
}

#[test]
fn other_feed_fills_a_gap_without_a_request() {
    let mut world = World::joined(|nodes| {
        let mut subscription = Subscription::multicast(nodes);
        subscription.limits.arbitration_ns = 5_000_000;
        subscription
    });
    world.nodes.iter_mut().for_each(|node| node.multicasts = false);
    world.publish(9);
    send(&mut world, 0, 14..20);
    world.run(3);
    send(&mut world, 1, 11..16);
    world.run(100);
    world.assert_current();
    assert_eq!(world.stats().requests, 0);
}

#[test]
fn gap_that_cannot_be_filled_is_closed_by_a_snapshot() {
    // Without a retransmission server, and longer than `gap_messages_max`.
    for (lost, retransmits) in [(5, false), (200_000, true)] {
        let mut world = scripted();
        world.nodes.iter_mut().for_each(|node| node.retransmits = retransmits);
        world.publish(lost);
        for _ in 0..5 {
            world.nodes[0].send(&mold::heartbeat(&FIRST, 11 + lost));
            world.run(1000);
        }
        assert_eq!(world.seen(), [Stale, Reset(FIRST, 11 + lost), InSync]);
        assert_eq!(world.stats().requests == 0, retransmits);
    }
}

#[test]
fn gap_that_is_open_during_an_election_needs_no_snapshot() {
    let mut world = scripted();
    world.nodes.iter_mut().for_each(|node| node.is_live = false);
    world.publish(4);
    send(&mut world, 0, 13..15);
    world.run(2800);
    world.nodes.iter_mut().for_each(|node| node.is_live = true);
    world.nodes[0].send(&mold::heartbeat(&FIRST, 15));
    world.run(10);
    world.assert_current();
    assert_eq!(world.seen(), []);
}

#[test]
fn full_reorder_buffer_drops_packets_and_requests_them() {
    let mut world = World::joined(|nodes| {
        let mut subscription = Subscription::multicast(nodes);
        subscription.limits.buffer_bytes_max = 1000;
        subscription
    });
    world.nodes.iter_mut().for_each(|node| node.multicasts = false);
    world.publish(100);
    (12..111).for_each(|number| send(&mut world, 0, number..number + 1));
    world.run(50);
    world.assert_current();
    assert_matches!(requests(&world, 0)[0], (11, 90..));
    assert_eq!(world.seen(), []);
}

#[test]
fn next_session_is_read_from_its_first_message_and_the_old_one_never_again() {
    // After a close, and after a recovery with data loss, which sends no end of session.
    for (name, is_closed) in [(SECOND, true), (*b"BZX01K7Q2X", false)] {
        let mut world = World::joined(Subscription::multicast);
        world.session().has_ended = is_closed;
        world.run(1100);
        assert_eq!(world.seen(), [End(11)][..usize::from(is_closed)]);
        world.sessions.push(Session::new(name));
        world.run_loaded(100, 2);
        world.run(10);
        world.assert_current();
        assert_eq!(world.seen(), [Reset(name, 1), InSync]);

        world.nodes.iter_mut().for_each(|node| node.multicasts = false);
        for _ in 0..50 {
            world.nodes[0].send(&world.sessions[0].packet(1..11));
            world.run(100);
        }
        world.assert_current();
        assert_eq!(world.seen(), [Stale]);
    }
}

#[test]
fn every_message_arrives_once_despite_loss_duplication_and_reordering() {
    for seed in 0..24 {
        let mut world =
            World::new(seed, |nodes| Subscription { start: Start::Number(1), ..Subscription::multicast(nodes) });
        let faulty = Link {
            jitter: Duration::from_micros(500 * (seed % 4)),
            datagram_losses_per_million: 100_000 + 50_000 * (seed % 3) as u32,
            datagram_duplicates_per_million: 100_000,
            datagram_delays_per_million: 200_000,
            ..Link::default()
        };
        world.network.set_default_link(faulty);
        world.run_loaded(150, 1 + seed % 9);
        // Feed A ends with its node, in the middle of the session.
        world.network.cut(world.nodes[0].address.ip(), HOST);
        world.run_loaded(150, 1 + seed % 9);
        world.session().has_ended = true;
        for _ in 0..300 {
            if world.subscriber.handler().status() != lockstep_client::feed::Status::Ended {
                world.run(100);
            }
        }
        world.assert_current();
        let end = world.session().next_number;
        let mut seen = world.seen();
        seen.retain(|it| ![InSync, Stale].contains(it));
        assert_eq!(seen, [Reset(FIRST, 1), End(end)], "seed {seed}");
        let faults = world.network.datagram_stats();
        let stats = world.stats();
        assert_eq!(stats.messages, end - 1);
        let fired = [faults.lost, faults.duplicated, faults.reordered, faults.cut];
        assert!(!fired.contains(&0), "seed {seed}: {faults:?}");
        assert!(stats.requests > 0 && stats.duplicates > 0, "{stats:?}");
    }
}
