//! Key rotations that a standby or a fenced site has missed.

use crate::support::harness::{Cluster, KEY};
use crate::support::leadership::leads;
use crate::support::raw_peer::{RawPeer, hello};
use crate::support::recovery::promote_with_any_loss;
use crate::support::site::{STANDBY, Venue};
use std::cell::RefCell;
use std::fmt::Debug;
use std::ops::Range;
use std::sync::Once;
use std::time::Duration;
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

const NEW_KEY: &[u8] = b"the next key of this cluster";
/// Longer than a connection outlives its key, and than a member's handshake error is shown.
const LONG: Duration = Duration::from_secs(4);
const SECOND: Duration = Duration::from_secs(1);

thread_local! {
    static ERRORS: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// Collects the errors that each test's thread logs.
struct ErrorLog;

impl Subscriber for ErrorLog {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() == Level::ERROR
    }

    fn event(&self, event: &Event<'_>) {
        event.record(&mut |_: &Field, value: &dyn Debug| {
            ERRORS.with_borrow_mut(|errors| errors.push(format!("{value:?}")));
        });
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

fn logged(text: &str) -> usize {
    ERRORS.with_borrow(|errors| errors.iter().filter(|it| it.contains(text)).count())
}

fn venue() -> Venue {
    static LOG: Once = Once::new();
    LOG.call_once(|| tracing::subscriber::set_global_default(ErrorLog).unwrap());
    Venue::with_standby()
}

/// Rotates the key on these nodes only.
fn rotate(cluster: &mut Cluster, nodes: Range<usize>) {
    for (current, new) in [(KEY, Some(NEW_KEY)), (NEW_KEY, None)] {
        for node in &cluster.nodes[nodes.clone()] {
            node.set_keys(current, new);
        }
        cluster.run_for(SECOND);
    }
}

/// Gives the standby a second key, and promotes it.
fn promote_with(cluster: &mut Cluster, key: &[u8]) {
    cluster.nodes[STANDBY].set_keys(KEY, Some(key));
    cluster.run_for(SECOND);
    assert_eq!(promote_with_any_loss(cluster, STANDBY), None);
    leads(cluster, STANDBY);
}

fn await_fencing(cluster: &mut Cluster, nodes: Range<usize>) {
    cluster.nodes[nodes.clone()].iter_mut().for_each(|node| node.may_exit = true);
    for at in nodes {
        cluster.run("the old site to exit", |cluster| cluster.nodes[at].running.is_none());
        let reason = cluster.nodes[at].exit.as_ref().unwrap().to_string();
        assert!(reason.contains("is fenced"), "{reason}");
    }
}

/// Regression: the standby was down during a rotation, and was promoted after the loss of site A. When site A returned,
/// the two shared no key, and both acknowledged orders.
#[test]
fn standby_that_was_down_during_a_rotation_fences_the_old_site() {
    let mut venue = venue();
    venue.cluster.stop(STANDBY);
    rotate(&mut venue.cluster, 0..STANDBY);
    venue.lose_site();
    let cluster = &mut venue.cluster;
    cluster.nodes[STANDBY].start();
    cluster.run_for(SECOND);
    assert_eq!(promote_with_any_loss(cluster, STANDBY), None);
    leads(cluster, STANDBY);
    cluster.nodes[..STANDBY].iter_mut().for_each(|node| node.start());
    await_fencing(cluster, 0..STANDBY);
}

/// Regression: the promoted site rotated its key before site A returned, and could no longer fence it.
#[test]
fn site_that_has_rotated_since_its_promotion_fences_the_old_site() {
    let mut venue = venue();
    venue.lose_site();
    let cluster = &mut venue.cluster;
    assert_eq!(promote_with_any_loss(cluster, STANDBY), None);
    rotate(cluster, STANDBY..STANDBY + 1);
    cluster.stop(STANDBY);
    cluster.nodes[STANDBY].start();
    leads(cluster, STANDBY);
    assert!(!responds_to_old_key(cluster, STANDBY, u8::MAX), "only the fenced nodes have that key");
    cluster.nodes[..STANDBY].iter_mut().for_each(|node| node.start());
    await_fencing(cluster, 0..STANDBY);
}

/// Whether the node at `at` responds to an opening with the old key. `timeline`: the highest byte of the sender's
/// timeline.
fn responds_to_old_key(cluster: &mut Cluster, at: usize, timeline: u8) -> bool {
    let mut hello = hello(2, at as u64 + 1);
    hello[175] = timeline;
    RawPeer::open(cluster, at, &hello).read_response(cluster).is_some()
}

/// A key is rotated because it may have leaked.
#[test]
fn old_key_only_fences_and_only_until_every_member_has_the_new_one() {
    let mut venue = venue();
    rotate(&mut venue.cluster, 0..STANDBY);
    venue.cluster.run_for(LONG);
    assert_eq!(logged("node 4 has not reported the new one"), 3);
    assert_eq!(logged("has not reported the new one"), 3);
    venue.trade();
    let cluster = &mut venue.cluster;
    assert!(!cluster.view(0).members[STANDBY].connected);
    assert_eq!([0, u8::MAX].map(|timeline| responds_to_old_key(cluster, 0, timeline)), [false, true]);

    cluster.nodes[STANDBY].set_keys(NEW_KEY, None);
    cluster.run_for(SECOND);
    assert!(!responds_to_old_key(cluster, 0, u8::MAX));
    cluster.stop(STANDBY);
    cluster.stop(0);
    cluster.nodes[0].start();
    assert!(!responds_to_old_key(cluster, 0, u8::MAX), "the key is still on disk");
}

/// Replaces the key of the voters while they are stopped, so that they keep no old one. Lets the standby see that, and
/// kills them.
fn lost_after_key_replacement() -> Venue {
    let mut venue = venue();
    for node in &mut venue.cluster.nodes[..STANDBY] {
        node.running = None;
        node.set_keys(NEW_KEY, None);
        node.start();
    }
    venue.cluster.run_for(SECOND);
    venue.lose_site();
    venue.cluster.run_for(LONG);
    let reason = promote_with_any_loss(&mut venue.cluster, STANDBY).expect("it was promoted");
    assert!(reason.contains("cluster.key.new") && reason.contains("unauthenticated"), "{reason}");
    venue
}

/// Regression: the standby was promoted without a warning and could not fence the old site, so both sites traded.
#[test]
fn standby_is_promoted_only_with_the_key_of_the_lost_site() {
    let cluster = &mut lost_after_key_replacement().cluster;
    promote_with(cluster, NEW_KEY);
    cluster.nodes[0].start();
    await_fencing(cluster, 0..1);
    assert_eq!(logged("CANNOT BE FENCED"), 0);
}

#[test]
fn fenced_node_with_another_key_is_reported_while_it_runs() {
    let cluster = &mut lost_after_key_replacement().cluster;
    promote_with(cluster, b"a replacement for the lost key");
    let error = |cluster: &mut Cluster| {
        let mut fenced = cluster.view(STANDBY).fenced.into_iter();
        fenced.find(|it| it.node == 1).unwrap().error
    };
    cluster.nodes[0].start();
    for _ in 0..3 {
        cluster.run_for(LONG);
        assert!(error(cluster).unwrap().contains("another cluster key"));
    }
    assert_eq!(logged("node 1 CANNOT BE FENCED"), 1);
    cluster.nodes[0].running = None;
    cluster.run_for(2 * SECOND);
    assert_eq!(error(cluster), None);
    cluster.nodes[0].start();
    cluster.run_for(LONG);
    assert_eq!(logged("node 1 CANNOT BE FENCED"), 2);
    cluster.nodes[STANDBY].set_keys(KEY, Some(NEW_KEY));
    await_fencing(cluster, 0..1);
}
