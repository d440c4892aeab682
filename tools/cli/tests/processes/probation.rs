//! `lockstep upgrade`: the first upgraded voter leads on probation, and a wrong release is rolled back without an
//! operator.
//!
//! Regression: a release that misread prices passed on all three nodes, because it first led when no old node was left.

use crate::cluster::Cluster;
use crate::flow::Flow;
use crate::support::admin::json;
use crate::support::cluster::{CLUSTER, NODES, await_leader, status};
use crate::support::fixture::plan;
use crate::support::process::{binary, succeed};
use crate::support::restart::{Binaries, executable, node_process};
use crate::support::wait::{TIMEOUT, wait_until};
use crate::venue::VenueProcess;
use lockstep_runtime::counters::CounterId;
use lockstep_runtime::signals;
use lockstep_testkit::child::{Running, WithDeadline};
use lockstep_testkit::gateway::GatewayDir;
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
    fn start() -> Self {
        let temporary = tempfile::tempdir().expect("temporary directory");
        let mut cluster = Cluster::create(binary(), temporary.path(), NODES, &plan(), CLUSTER).expect("nodes");
        let gateway = GatewayDir::for_cluster(&temporary.path().join("gateway"), &cluster, "grace = \"2m\"");
        let gateway = gateway.expect("its files");
        let process = gateway.start(binary()).expect("the gateway listens");
        (0..NODES).for_each(|at| cluster.start(at).expect("a node listens"));
        let mut flow = Flow::new(&cluster.nodes[0].directory, 7).expect("clients");
        flow.find_leader(&[gateway.address], TIMEOUT).expect("logins");
        flow.take_responses();
        let first = await_leader(&cluster);
        let order = [0, 1, 2].map(|step| (first + step) % NODES);
        let mut this =
            Self { cluster, gateway, _gateway: process, flow, order, binaries: Binaries::new(), _temporary: temporary };
        this.trade_until("every node can be spared", |this| {
            let members = status(&this.cluster.nodes[first].directory).members;
            members.iter().all(|it| it.quorum_survives == Some(true))
        });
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

/// The faults are in `engine/order-entry/src/injected.rs`. Returns the number of clients that were disconnected.
fn assert_survived(fault: &str, why: &str) -> u64 {
    if !cfg!(debug_assertions) {
        println!("SKIP: only debug builds can inject a faulty release");
        return 0;
    }
    let mut venue = Venue::start();
    let release = venue.binaries.path(&format!("faulty-release-{fault}"));
    std::fs::rename(venue.binaries.next_release(), &release).expect("a rename");
    let command = venue.upgrade(venue.order[1], &release, PROBATION);
    venue.assert_rolled_back(command, why);
    venue.gateway.counter(CounterId::GatewayDropped)
}

#[test]
fn a_release_that_misreads_prices_is_rolled_back() {
    assert_eq!(assert_survived("misreads-prices", "orders were rejected"), 0);
}

#[test]
fn a_release_that_crashes_only_as_leader_is_rolled_back() {
    assert_eq!(assert_survived("crashes", "SIGABRT"), 0);
}

#[test]
fn a_release_whose_order_entry_hangs_is_rolled_back() {
    assert_eq!(assert_survived("hangs", "failed its probation"), 0);
}

#[test]
fn a_release_that_disconnects_its_clients_is_rolled_back() {
    assert_survived("disconnects", "failed its probation");
}

#[test]
fn a_frozen_leader_is_rolled_back() {
    let mut venue = Venue::start();
    let command = venue.upgrade(venue.order[1], &venue.binaries.next_release(), PROBATION);
    venue.await_takeover();
    signals::freeze(node_process(&venue.cluster.nodes[venue.order[1]].directory)).expect("SIGSTOP");
    venue.assert_rolled_back(command, "SIGKILL");
}

#[test]
fn the_next_upgrade_waits_for_the_verdict_and_the_leader_changes_once() {
    let mut venue = Venue::start();
    let [previous, first, second] = venue.order;
    let new = venue.binaries.next_release();
    let mut command = venue.upgrade(first, &new, "4s");
    venue.await_takeover();
    // The probation does not depend on the command.
    signals::kill(command.id()).expect("SIGKILL");
    command.finish().expect("an exit");
    let term = status(&venue.cluster.nodes[first].directory).term;
    let waited = venue.finish(venue.upgrade(second, &new, "30m")).expect("the second upgrade");
    let last = venue.finish(venue.upgrade(previous, &new, "30m")).expect("the third upgrade");
    let orders = &json(&venue.cluster.nodes[first].directory, &["show", "restart"])["probation"]["leader"]["orders"];
    assert!(orders.as_u64() > Some(0), "{orders}");
    let verdict = format!("the verdict rests on {orders} orders");
    assert!(waited.contains("waiting") && waited.contains(&verdict) && last.contains(&verdict), "{waited}{last}");
    assert_eq!((await_leader(&venue.cluster), status(&venue.cluster.nodes[first].directory).term), (first, term));
    assert!(venue.cluster.nodes.iter().all(|node| executable(&node.directory) == Path::new(&new)));
    assert_eq!(venue.gateway.counter(CounterId::GatewayDropped), 0);
}

#[test]
fn rejects_that_were_going_on_and_the_loss_of_the_old_leader_cause_no_rollback() {
    let mut venue = Venue::start();
    let [previous, first, _] = venue.order;
    crate::support::admin::good(&venue.cluster.nodes[previous].directory, &["disable", "--venue", "--yes"]);
    let command = venue.upgrade(first, &venue.binaries.next_release(), "3s");
    venue.await_takeover();
    venue.cluster.kill(previous).expect("an exit");
    venue.finish(command).expect("an upgrade");
    let verdict = &json(&venue.cluster.nodes[first].directory, &["show", "restart"])["probation"];
    assert!(verdict["leader"]["failed"].as_u64() > Some(10), "{verdict}");
}

#[test]
fn an_idle_venue_passes_and_admin_restart_does_not_lead() {
    let mut venue = Venue::start();
    let [previous, first, second] = venue.order;
    let new = venue.binaries.next_release();
    venue.flow.log_out(TIMEOUT).expect("logout");
    crate::support::admin::good(&venue.cluster.nodes[second].directory, &["restart", &new, "--probation", "0s"]);
    assert_eq!(await_leader(&venue.cluster), previous);
    let mut command = Command::new(&new);
    command.args("upgrade --duration 0s --probation 0s --leader-probation 1s --allow-idle --json --config".split(' '));
    let outcome = succeed(command.arg(venue.cluster.nodes[first].directory.config()));
    let outcome: Value = serde_json::from_str(&outcome).expect("JSON");
    assert_eq!(outcome["probation"]["leader"]["orders"], 0, "{outcome}");
    assert_eq!(await_leader(&venue.cluster), first);
}
