//! SoupBinTCP: joins, failover, sessions, reference data and drop copy.

use crate::node::Session;
use crate::world::Seen::{End, InSync, Lost, Reset, Stale};
use crate::world::{FIRST, HOST, SECOND, World};
use lockstep_client::Login;
use lockstep_client::feed::{Book, Start, Subscription};
use lockstep_net::Link;
use std::assert_matches;
use std::net::SocketAddr;
use std::time::Duration;

fn drop_copy(password: &str) -> impl FnOnce(&[SocketAddr]) -> Subscription {
    let login = Login::new("CLEAR", password, 1).unwrap();
    move |nodes| Subscription::drop_copy(nodes, login)
}

/// Neither node serves the subscriber while `count` messages are published.
fn miss(world: &mut World, count: u64) {
    let open: usize = world.nodes.iter_mut().map(|node| node.disconnect()).sum();
    assert_eq!(open, 1);
    world.publish(count);
}

/// <https://github.com/bmoscon/cryptofeed/issues/1016>
#[test]
fn join_under_load_leaves_no_hole_after_the_snapshot() {
    let mut world = World::new(1, Subscription::tcp);
    world.network.set_default_link(Link { delay: Duration::from_millis(5), segment_bytes_max: 40, ..Link::default() });
    world.run_loaded(200, 7);
    world.run(50);
    world.assert_current();
    let seen = world.seen();
    assert_matches!(seen[..], [Reset(FIRST, 50..), InSync], "{seen:?}");
}

#[test]
fn failover_resumes_at_the_exact_number_without_an_event() {
    let faults: [fn(&mut World); 3] = [
        |world| assert_eq!(world.nodes[0].disconnect(), 1),
        |world| world.nodes[0].is_live = false,
        |world| world.network.cut(world.nodes[0].address.ip(), HOST),
    ];
    for fault in faults {
        let mut world = World::joined(Subscription::tcp);
        world.run_loaded(10, 1);
        world.run(5);
        fault(&mut world);
        world.run_loaded(2600, 1);
        world.run(5);
        world.assert_current();
        assert_eq!(world.seen(), []);
        assert_eq!(world.nodes[1].logins, [("ITCH".to_owned(), 21)]);
    }
}

/// Regression: when its node failed, the handler resumed on a node of another partition, and never returned.
#[test]
fn node_of_another_partition_is_refused() {
    for (ours, theirs) in [(1, 2), (0, 2), (1, 0)] {
        let mut world = World::new(1, Subscription::tcp);
        world.nodes[0].partition = ours;
        world.nodes[1].partition = theirs;
        world.run(1100);
        assert_eq!(world.seen(), [Reset(FIRST, 11), InSync]);
        world.nodes[0].is_live = false;
        miss(&mut world, 5);
        world.run(5000);
        assert_eq!((world.seen(), world.application.next_number), (vec![Stale], 11));
        let refusal = world.subscriber.handler().other_partition().unwrap().to_string();
        assert!(
            refusal.ends_with(&format!("partition {theirs}, and this subscription to partition {ours}")),
            "{refusal}"
        );
        world.nodes[0].is_live = true;
        world.run(2000);
        world.assert_current();
        assert_eq!(world.seen(), [InSync]);
    }
}

#[test]
fn subscription_that_names_its_partition_skips_the_others() {
    let mut world = World::new(1, |nodes| Subscription { partition: Some(2), ..Subscription::tcp(nodes) });
    world.nodes[0].partition = 1;
    world.nodes[1].partition = 2;
    world.run(1100);
    world.assert_current();
    assert_eq!(world.subscriber.handler().other_partition().unwrap().node, world.nodes[0].address);
}

#[test]
fn node_that_lags_repeats_no_message() {
    let mut world = World::joined(Subscription::tcp);
    world.nodes[1].lagging = Some(world.sessions.clone());
    world.run_loaded(10, 1);
    world.run(5);
    miss(&mut world, 5);
    world.run(50);
    assert_eq!(world.nodes[1].logins.len(), 1);
    world.nodes[1].lagging = None;
    world.run(50);
    world.assert_current();
    assert_eq!(world.seen(), []);
}

#[test]
fn cluster_without_a_leader_is_stale_and_is_retried_with_backoff() {
    let mut world = World::joined(Subscription::tcp);
    world.nodes.iter_mut().for_each(|node| node.is_live = false);
    world.run(10_000);
    assert_eq!(world.seen(), [Stale]);
    assert!((5..20).contains(&world.nodes[1].logins.len()));
    let failure = world.subscriber.handler().last_failure().unwrap();
    assert!(failure.to_string().ends_with(":9100: login rejected (S) this node is not live"));
    // Slowly enough that the subscriber is seen catching up.
    world.network.set_default_link(Link { bytes_per_second: 100_000, segment_bytes_max: 200, ..Link::default() });
    world.publish(1000);
    world.nodes.iter_mut().for_each(|node| node.is_live = true);
    for _ in 0..2000 {
        world.run(1);
        let is_current = world.application.next_number == 1011;
        assert_eq!(world.subscriber.is_in_sync(), is_current);
    }
    assert_eq!(world.seen(), [InSync]);
}

#[test]
fn snapshot_replaces_only_messages_that_no_node_retains() {
    for (retained_from, expected) in [(1, &[][..]), (50, &[Stale, Reset(FIRST, 111), InSync])] {
        let mut world = World::joined(Subscription::tcp);
        world.nodes[0].first_available = retained_from;
        world.nodes[1].first_available = 50;
        miss(&mut world, 100);
        world.run(200);
        world.assert_current();
        assert_eq!(world.seen(), expected);
    }
}

#[test]
fn incomplete_or_outdated_snapshot_is_never_delivered() {
    let mut world = World::joined(Subscription::tcp);
    world.nodes[1].lagging = Some(world.sessions.clone());
    world.run_loaded(10, 1);
    world.run(5);
    world.nodes[0].snapshots_to_cut = 2;
    world.subscriber.resync();
    world.run(200);
    assert_eq!(world.nodes[0].snapshots_to_cut, 0);
    assert_eq!(world.nodes[1].logins.len(), 2);
    assert_eq!(world.seen(), [Stale, Reset(FIRST, 21), InSync]);
}

/// The scripted messages are not ITCH, so every snapshot contradicts the book.
#[test]
fn book_error_makes_the_feed_stale_and_snapshots_are_rate_limited() {
    let mut world = World::joined(Subscription::tcp);
    world.publish(1);
    let mut book = Book::default();
    let mut error_count = 0;
    for _ in 0..2500 {
        world.step_nodes();
        error_count += u32::from(world.subscriber.poll_book(&mut book).is_err());
        assert_eq!(world.subscriber.is_in_sync(), error_count == 0);
    }
    assert_eq!(error_count, 4);
}

#[test]
fn snapshot_above_the_limit_is_refused() {
    let mut world = World::new(1, |nodes| {
        let mut subscription = Subscription::tcp(nodes);
        subscription.limits.snapshot_bytes_max = 10;
        subscription
    });
    world.run(4100);
    assert_eq!(world.seen(), [Stale]);
    let failure = world.subscriber.handler().last_failure().unwrap();
    assert!(failure.reason.contains("snapshot_bytes_max"), "{failure}");
}

#[test]
fn next_session_is_read_from_its_first_message() {
    let mut world = World::joined(Subscription::tcp);
    world.session().has_ended = true;
    world.run(6000);
    assert_eq!(world.seen(), [End(11)]);
    world.sessions.push(Session::new(SECOND));
    world.run_loaded(1100, 1);
    world.run(5);
    world.assert_current();
    assert_eq!(world.seen(), [Reset(SECOND, 1), InSync]);
}

#[test]
fn recovery_with_data_loss_is_reported_by_the_end_of_the_session() {
    // This venue refuses a number beyond the end. Other servers accept it at a lower number.
    for refuses in [true, false] {
        let mut world = World::joined(drop_copy("secret"));
        miss(&mut world, 0);
        world.session().next_number = 8;
        world.session().has_ended = refuses;
        world.sessions.push(Session::new(*b"BZX01K7Q2X"));
        world.publish(3);
        world.run(200);
        world.assert_current();
        // A refusal does not name the next session.
        let mut expected = vec![End(8)];
        expected.extend(refuses.then_some(Stale));
        expected.extend([Reset(*b"BZX01K7Q2X", 1), InSync]);
        assert_eq!(world.seen(), expected);
    }
}

#[test]
fn node_with_an_older_session_is_not_followed() {
    let mut world = World::new(1, Subscription::tcp);
    world.nodes[1].lagging = Some(world.sessions.clone());
    world.sessions.push(Session::new(SECOND));
    world.run(100);
    assert_eq!(world.seen(), [Reset(SECOND, 1), InSync]);
    world.nodes[0].is_live = false;
    world.run(6000);
    assert_eq!(world.seen(), [Stale]);
    // On one timeline the names show which session is older, so no wait changes that.
    world.run(40_000);
    assert_eq!(world.seen(), []);
    assert!(world.nodes[1].logins.iter().any(|it| it.0 == "GLIMPS"));
    world.nodes[1].lagging = None;
    world.run(1100);
    assert_eq!(world.seen(), [Reset(SECOND, 1), InSync]);
}

/// Regression: after a second forced promotion, a subscriber failed over to the lost site, which was still running. It
/// then refused the promoted site for the rest of the session, because it had left that session.
#[test]
fn subscriber_returns_from_an_abandoned_timeline_once() {
    let abandoned = *b"BZX01K7Q2X";
    let promoted = *b"BZX0212345";
    let mut world = World::new(1, Subscription::tcp);
    world.nodes[1].lagging = Some(vec![Session::new(abandoned)]);
    world.sessions.extend([abandoned, promoted].map(Session::new));
    world.run(100);
    assert_eq!(world.seen(), [Reset(promoted, 1), InSync]);
    for (live, expected) in [(1, abandoned), (0, promoted), (1, promoted)] {
        world.nodes[live].is_live = true;
        world.nodes[1 - live].is_live = false;
        world.run(10_000);
        assert_eq!(world.application.session, expected);
    }
}

/// Regression: both sites had begun a new day, so their names did not show which one was lost. The subscriber failed
/// over to the lost site, and refused the promoted one until the next day.
#[test]
fn subscriber_returns_to_another_timeline_when_no_node_has_its_session() {
    let [earlier, promoted, abandoned] = [*b"BZX0207JBK", *b"BZY0007JBK", *b"BZY00MHQHU"];
    for has_ended in [false, true] {
        let mut world = World::new(1, drop_copy("secret"));
        world.sessions.extend([abandoned, earlier].map(Session::new));
        world.nodes[0].first_session = 2;
        world.nodes[1].lagging = Some(vec![Session { has_ended, ..Session::new(abandoned) }]);
        world.run(100);
        world.sessions.push(Session::new(promoted));
        world.run(100);
        assert_eq!(world.seen(), [Reset(earlier, 1), InSync, End(1), Reset(promoted, 1), InSync]);
        let session_after = |world: &mut World, is_live: [bool; 2], duration_ms| {
            [world.nodes[0].is_live, world.nodes[1].is_live] = is_live;
            world.run(duration_ms);
            world.application.session
        };
        assert_eq!(session_after(&mut world, [false, true], 10_000), abandoned);
        assert_eq!(session_after(&mut world, [true, false], 25_000), abandoned);

        // It never goes back on one timeline.
        world.nodes[0].lagging = Some(world.sessions[..3].to_vec());
        assert_eq!(session_after(&mut world, [true, false], 10_000), abandoned);
        world.nodes[0].lagging = None;
        assert_eq!(session_after(&mut world, [true, false], 5_000), promoted);

        // After a long outage, neither a short one nor the end of the session makes it leave again.
        assert_eq!(session_after(&mut world, [false, false], 40_000), promoted);
        assert_eq!(session_after(&mut world, [true, false], 2_000), promoted);
        assert_eq!(session_after(&mut world, [false, true], 10_000), promoted);
        world.session().has_ended = true;
        assert_eq!(session_after(&mut world, [true, true], 60_000), promoted);
    }
}

/// Regression: one answer of the lost site kept a subscriber stale for the rest of its session.
#[test]
fn probe_of_an_abandoned_timeline_is_forgotten() {
    let abandoned = *b"BZX01K7Q2X";
    let promoted = *b"BZX0212345";
    let mut world = World::new(1, Subscription::tcp);
    world.nodes[1].lagging = Some(vec![Session::new(abandoned)]);
    world.nodes[1].is_live = false;
    world.sessions.extend([abandoned, promoted].map(Session::new));
    world.run(100);
    world.nodes[0].is_live = false;
    world.run(6000);
    assert_eq!(world.seen(), [Reset(promoted, 1), InSync, Stale]);

    world.nodes[1].is_live = true;
    let probes = world.stats().probes;
    let probed = (0..10_000).any(|_| {
        world.run(1);
        world.stats().probes > probes
    });
    assert!(probed);
    world.nodes[0].is_live = true;
    world.nodes[1].is_live = false;
    world.run(10_000);
    assert_eq!(world.seen(), [InSync]);
}

#[test]
fn subscription_begins_at_a_number() {
    let session = FIRST;
    let number = 4;
    for (start, first, is_reset) in
        [(Start::Number(4), 4, true), (Start::Number(0), 11, true), (Start::Resume { session, number }, 4, false)]
    {
        let mut world = World::new(1, |nodes| Subscription { start, ..Subscription::tcp(nodes) });
        if !is_reset {
            world.application.session = session;
            world.application.next_number = number;
        }
        world.run(100);
        world.assert_current();
        let expected = [Reset(FIRST, first), InSync];
        assert_eq!(world.seen(), expected[usize::from(!is_reset)..]);
        assert_eq!(world.stats().messages, 11 - first);
    }
}

#[test]
fn burst_of_listings_shares_few_fetches_of_reference_data() {
    let mut world = World::joined(Subscription::tcp);
    world.run_loaded(200, 1);
    assert_eq!(world.application.reference_numbers, [11]);
    world.session().listings.extend(211..361);
    world.run_loaded(150, 1);
    world.run(1000);
    let numbers = &world.application.reference_numbers;
    assert!(numbers.len() <= 4, "{numbers:?}");
    assert_eq!(numbers.last(), Some(&361));
}

#[test]
fn drop_copy_fails_over_and_reports_what_is_lost() {
    let mut world = World::joined(drop_copy("secret"));
    assert_eq!(world.stats().messages, 10);
    miss(&mut world, 10);
    world.run(100);
    assert_eq!(world.seen(), []);

    world.nodes[0].first_available = 60;
    world.nodes[1].first_available = 50;
    miss(&mut world, 100);
    world.run(200);
    world.assert_current();
    assert_eq!(world.seen(), [Lost(21, 50)]);

    miss(&mut world, 0);
    world.sessions.push(Session::new(SECOND));
    for node in &mut world.nodes {
        node.first_session = 1;
        node.first_available = 1;
    }
    world.publish(5);
    world.run(200);
    world.assert_current();
    assert_eq!(world.seen(), [Stale, Reset(SECOND, 1), InSync]);
    let mut logins = world.nodes.iter().flat_map(|node| &node.logins);
    assert!(logins.all(|(user, _)| user == "CLEAR"));
}

#[test]
fn wrong_password_is_reported_and_retried_slowly() {
    let mut world = World::new(1, drop_copy("wrong"));
    world.run(4500);
    assert_eq!((world.seen(), world.stats().failures), (vec![Stale], 5));
    let failure = world.subscriber.handler().last_failure().unwrap();
    assert_eq!(failure.rejection, Some(b'A'));
}

#[test]
fn no_session_is_skipped_after_an_outage() {
    const THIRD: [u8; 10] = *b"  20261219";
    for (is_itch, has_seen_end) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut world = if is_itch { World::joined(Subscription::tcp) } else { World::joined(drop_copy("secret")) };
        if has_seen_end {
            world.session().has_ended = true;
            world.run(100);
        }
        for name in [SECOND, THIRD] {
            world.sessions.push(Session::new(name));
            world.publish(5);
        }
        world.run(2_000);
        world.assert_current();
        let expected = [End(11), Reset(SECOND, 1), End(6), Reset(THIRD, 1), InSync];
        assert_eq!(world.seen(), expected);
    }
}

#[test]
fn session_that_no_node_has_named_follows_stale() {
    let mut world = World::joined(Subscription::tcp);
    world.session().has_ended = true;
    world.run(100);
    world.sessions.push(Session::new(SECOND));
    for node in &mut world.nodes {
        node.first_session = 1;
    }
    world.run(4_000);
    world.assert_current();
    assert_eq!(world.seen(), [End(11), Stale, Reset(SECOND, 1), InSync]);
}
