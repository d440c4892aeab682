//! `lockstep upgrade`: a wrong release is refused before clients meet it, or else rolled back from its probation as the
//! leader.
//!
//! Regression: a release that misread prices passed on all three nodes, because it first led when no old node was left.

use crate::cluster::Cluster;
use crate::flow::Flow;
use crate::support::admin::{good, json};
use crate::support::cluster::{CLUSTER, NODES, SHORT_TIMEOUT, await_leader, cluster_command, leader, status};
use crate::support::fixture::plan;
use crate::support::process::{binary, succeed};
use crate::support::restart::{Binaries, executable, node_process};
use crate::support::wait::{TIMEOUT, wait_until};
use lockstep_runtime::counters::CounterId;
use lockstep_runtime::process::signals;
use lockstep_test_venues::gateway::GatewayDir;
use lockstep_venue_runner::child::{Running, WithDeadline};
use lockstep_venue_runner::process::VenueProcess;
use serde_json::Value;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;

/// Long enough for a fault to show on a busy host.
const PROBATION: &str = "6s";

/// Three nodes, whose clients trade through a gateway.
struct Venue {
    cluster: Cluster,
    gateway: GatewayDir,
    _gateway: VenueProcess,
    flow: Flow,
    /// The leader before the upgrade, and the followers.
    order: [usize; NODES],
    binaries: Binaries,
    _temporary: TempDir,
}

impl Venue {
    fn start(timeouts: &str) -> Self {
        let temporary = tempfile::tempdir().expect("temporary directory");
        let mut cluster = Cluster::create(binary(), temporary.path(), NODES, &plan(), timeouts).expect("nodes");
        let gateway = GatewayDir::for_cluster(&temporary.path().join("gateway"), &cluster, "grace = \"2m\"");
        let gateway = gateway.expect("its files");
        let process = gateway.start(binary()).expect("the gateway listens");
        (0..NODES).for_each(|at| cluster.start(at).expect("a node listens"));
        let mut flow = cluster.nodes[0].directory.flow(7).expect("clients");
        flow.find_leader(&[gateway.address], TIMEOUT).expect("logins");
        flow.take_responses();
        let order = [0, 1, 2];
        let mut this =
            Self { cluster, gateway, _gateway: process, flow, order, binaries: Binaries::new(), _temporary: temporary };
        this.trade_until("every node can be spared", |this| {
            let members = status(&leader(&this.cluster).directory).members;
            members.iter().all(|it| it.quorum_survives == Some(true))
        });
        this.order.rotate_left(await_leader(&this.cluster));
        this
    }

    fn trade_until(&mut self, what: &str, mut is_done: impl FnMut(&mut Self) -> bool) {
        wait_until(what, || {
            self.flow.trade(Duration::from_millis(100), 300, &mut |_| true).expect("trading");
            is_done(self)
        });
    }

    fn upgrade(&self, at: usize, release: &str, probation: &str) -> Running {
        let mut command = Command::new(release);
        command.args("upgrade --duration 0s --probation 0s --allow-idle --leader-probation".split(' ')).arg(probation);
        command.arg("--config").arg(self.cluster.nodes[at].directory.config()).start().expect("a process")
    }

    /// Trades until the command has ended. The error is its output if it has failed.
    fn finish(&mut self, mut command: Running) -> Result<String, String> {
        self.trade_until("the end of the upgrade", |_| command.has_ended().expect("its status"));
        let output = command.finish().expect("an exit");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    fn await_takeover(&mut self) {
        self.trade_until("the takeover", |this| this.cluster.nodes[this.order[1]].counter(CounterId::Serving) == 1);
    }

    /// Checks that the follower runs its previous binary for this reason, and that no client has lost an order.
    fn assert_rolled_back(&mut self, command: Running, why: &str) {
        let error = self.finish(command).expect_err("a rollback");
        assert!(error.contains(why) && error.contains("runs again"), "{error}");
        self.assert_unharmed();
    }

    fn assert_unharmed(&mut self) {
        let node = &self.cluster.nodes[self.order[1]].directory;
        assert!(!executable(node).starts_with(self.binaries.path("")));
        assert!(!status(node).suspended);
        self.flow.find_leader(&[self.gateway.address], TIMEOUT).expect("logins");
        self.flow.take_responses();
        self.trade_until("an accepted order", |this| this.flow.take_responses().iter().any(|it| !it.is_rejected));
        self.flow.drain(TIMEOUT).expect("responses");
        assert!(self.flow.reread_streams(self.gateway.address, TIMEOUT).expect("the same messages") > 0);
        self.flow.log_out(TIMEOUT).expect("logout");
        self.cluster.await_converged(TIMEOUT).expect("equal states");
    }
}

/// Makes one attempt with each of the `faults` of `engine/runtime/src/injected.rs`. Each must fail with the `whys`.
fn assert_survived(faults: &[(&str, [&str; 2])], changes_leader: bool, timeouts: &str) {
    let mut venue = Venue::start(timeouts);
    for (fault, whys) in faults {
        let Some(release) = venue.binaries.faulty_release(fault) else { return };
        let node = venue.cluster.nodes[venue.order[1]].directory.clone();
        let process = node_process(&node);
        let error = venue.finish(venue.upgrade(venue.order[1], &release, PROBATION)).expect_err(fault);
        assert!(whys.iter().all(|why| error.contains(why)), "{fault}: {error}");
        assert_eq!(
            node_process(&node) == process && json(&node, &["show", "restart"])["last"]["state"] == "checked",
            !changes_leader
        );
    }
    venue.assert_unharmed();
    assert_eq!(venue.gateway.counter(CounterId::GatewayDropped), 0);
}

/// Regression: probation counted rejects, so a release that ignored every cancel passed on all nodes.
#[test]
fn a_release_that_misreads_requests_is_refused_before_any_client_meets_it() {
    let faults = [
        ("misreads-prices", ["(type O) has become the record", "nothing was changed"]),
        ("ignores-cancels", ["(type X) has become the record", "nothing was changed"]),
        ("disconnects", ["failed its self-test", "nothing was changed"]),
    ];
    assert_survived(&faults, false, CLUSTER);
}

/// Regression: each passed on all nodes, because the self-test used only the right password, and no translator.
#[test]
fn a_release_with_a_wrong_login_or_translator_is_refused() {
    let faults = [
        ("accepts-any-password", ["a wrong password that was sent directly", "nothing was changed"]),
        ("fix-cancels-another-order", ["through the FIX translator, a cancel", "nothing was changed"]),
        ("api-drops-cancels", ["through the trading API", "nothing was changed"]),
    ];
    assert_survived(&faults, false, CLUSTER);
}

/// Regression: it passed, killed all nodes at the day roll, and also crashed in the snapshot of its own rollback.
#[test]
fn a_release_that_crashes_while_it_writes_a_snapshot_is_refused() {
    assert_survived(&[("crashes-at-snapshot", ["injected a crash", "nothing was changed"])], false, CLUSTER);
}

#[test]
fn a_release_that_crashes_only_as_leader_is_rolled_back() {
    assert_survived(&[("crashes", ["SIGABRT", "runs again"])], true, CLUSTER);
}

#[test]
fn a_release_whose_order_entry_hangs_is_rolled_back() {
    assert_survived(&[("hangs", ["failed its probation", "runs again"])], true, SHORT_TIMEOUT);
}

/// Regression: the node was killed at its start timeout although the quorum needed it, and a repeated command erased
/// the reason.
#[test]
fn a_node_that_fails_while_a_voter_is_down_stays_until_the_quorum_can_spare_it() {
    let mut venue = Venue::start(CLUSTER);
    let [previous, first, second] = venue.order;
    let node = venue.cluster.nodes[first].directory.clone();
    let new = venue.binaries.next_release();
    let command = venue.upgrade(first, &new, "30m");
    venue.await_takeover();
    venue.cluster.kill(previous).expect("an exit");
    let transfer = ["transfer", &(second + 1).to_string(), "--force"];
    venue.trade_until("the verdict", |_| {
        cluster_command(&node, &transfer).output_in_time().expect("an exit");
        good(&node, &["show", "restart"]).contains("as soon as the quorum can spare it")
    });
    assert_eq!(executable(&node), Path::new(&new));
    venue.cluster.start(previous).expect("the node listens");
    venue.assert_rolled_back(command, "lost the leadership");

    let mut again = Command::new(&new);
    again.args("upgrade --dry-run --duration 0s --config".split(' '));
    succeed(again.arg(node.config()));
    assert!(good(&node, &["show", "restart"]).contains("lost the leadership"));
}

#[test]
fn a_frozen_leader_is_rolled_back() {
    let mut venue = Venue::start(SHORT_TIMEOUT);
    let command = venue.upgrade(venue.order[1], &venue.binaries.next_release(), PROBATION);
    venue.await_takeover();
    signals::freeze(node_process(&venue.cluster.nodes[venue.order[1]].directory)).expect("SIGSTOP");
    venue.assert_rolled_back(command, "SIGKILL");
}

#[test]
fn the_next_upgrade_waits_for_the_verdict_and_the_leader_changes_once() {
    let mut venue = Venue::start(SHORT_TIMEOUT);
    let [previous, first, second] = venue.order;
    let new = venue.binaries.next_release();
    let mut command = venue.upgrade(first, &new, "15s");
    venue.await_takeover();
    // The probation does not depend on the command.
    signals::kill(command.id()).expect("SIGKILL");
    command.finish().expect("an exit");
    let term = status(&venue.cluster.nodes[first].directory).term;
    let waited = venue.finish(venue.upgrade(second, &new, "30m")).expect("the second upgrade");
    let last = venue.finish(venue.upgrade(previous, &new, "30m")).expect("the third upgrade");
    assert_eq!(json(&venue.cluster.nodes[first].directory, &["show", "restart"])["has_led_on_probation"], true);
    // Regression: the later nodes printed the first one's probation as their own.
    for printed in [&waited, &last] {
        assert!(!printed.contains("passed its probation"), "{printed}");
    }
    let remaining = format!("still to be upgraded: node {}\n", previous + 1);
    assert!(waited.contains("waiting for the restart") && waited.contains(&remaining), "{waited}");
    assert!(!last.contains("still to be upgraded") && last.contains("these corrections are still off"), "{last}");
    assert_eq!((await_leader(&venue.cluster), status(&venue.cluster.nodes[first].directory).term), (first, term));
    assert!(venue.cluster.nodes.iter().all(|node| executable(&node.directory) == Path::new(&new)));
    assert_eq!(venue.gateway.counter(CounterId::GatewayDropped), 0);
}

#[test]
fn rejects_and_the_loss_of_the_old_leader_cause_no_rollback() {
    let mut venue = Venue::start(CLUSTER);
    let [previous, first, _] = venue.order;
    let command = venue.upgrade(first, &venue.binaries.next_release(), "3s");
    venue.await_takeover();
    good(&venue.cluster.nodes[first].directory, &["disable", "--venue", "--yes"]);
    venue.flow.take_responses();
    venue.cluster.kill(previous).expect("an exit");
    venue.finish(command).expect("an upgrade");
    assert!(venue.flow.take_responses().iter().filter(|it| it.is_rejected).count() > 10);
}

#[test]
fn an_idle_venue_passes_and_admin_restart_does_not_lead() {
    let mut venue = Venue::start(CLUSTER);
    let [previous, first, second] = venue.order;
    let new = venue.binaries.next_release();
    venue.flow.log_out(TIMEOUT).expect("logout");
    good(&venue.cluster.nodes[second].directory, &["restart", &new, "--probation", "0s"]);
    assert_eq!(await_leader(&venue.cluster), previous);
    let mut command = Command::new(&new);
    command.args("upgrade --duration 0s --probation 0s --leader-probation 1s --allow-idle --json --config".split(' '));
    let outcome = succeed(command.arg(venue.cluster.nodes[first].directory.config()));
    let outcome: Value = serde_json::from_str(&outcome).expect("JSON");
    assert_eq!(outcome["has_led_on_probation"], true, "{outcome}");
    assert_eq!(await_leader(&venue.cluster), first);
}
