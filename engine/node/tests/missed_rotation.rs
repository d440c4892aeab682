//! A standby that has missed a key rotation. Regression: it was promoted without a warning and could not fence the old site, so both
//! sites traded.

use super::fencing::leads;
use super::harness::{Cluster, KEY};
use super::promotion::promote;
use super::site::{STANDBY, Venue};
use std::cell::RefCell;
use std::fmt::Debug;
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

/// Rotates the key on the voters only, and kills them.
fn lost_after_rotation() -> Venue {
    static LOG: Once = Once::new();
    LOG.call_once(|| tracing::subscriber::set_global_default(ErrorLog).unwrap());
    let mut venue = Venue::with_standby();
    let cluster = &mut venue.cluster;
    for (current, new) in [(KEY, Some(NEW_KEY)), (NEW_KEY, None)] {
        for node in &cluster.nodes[..STANDBY] {
            node.set_keys(current, new);
        }
        cluster.run_for(LONG);
    }
    assert_eq!(logged("node 4 has not reported the new one"), 3);
    assert_eq!(logged("has not reported the new one"), 3);
    for node in &mut cluster.nodes[..STANDBY] {
        node.running = None;
    }
    cluster.run_for(LONG);
    let reason = promote(cluster, STANDBY).expect("it was promoted");
    assert!(reason.contains("cluster.key.new"), "{reason}");
    venue
}

/// Gives the standby a second key, and promotes it.
fn promote_with(cluster: &mut Cluster, key: &[u8]) {
    cluster.nodes[STANDBY].set_keys(KEY, Some(key));
    cluster.run_for(SECOND);
    assert_eq!(promote(cluster, STANDBY), None);
    leads(cluster, STANDBY);
}

fn await_fencing(cluster: &mut Cluster) {
    cluster.nodes[0].may_exit = true;
    cluster.run("node 1 to exit", |cluster| cluster.nodes[0].running.is_none());
    let reason = cluster.nodes[0].exit.as_ref().unwrap().to_string();
    assert!(reason.contains("is fenced"), "{reason}");
}

#[test]
fn standby_is_promoted_only_with_the_key_of_the_lost_site() {
    let cluster = &mut lost_after_rotation().cluster;
    promote_with(cluster, NEW_KEY);
    cluster.nodes[0].start();
    await_fencing(cluster);
    assert_eq!(logged("CANNOT BE FENCED"), 0);
}

#[test]
fn fenced_node_with_another_key_is_reported_while_it_runs() {
    let cluster = &mut lost_after_rotation().cluster;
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
    await_fencing(cluster);
}
