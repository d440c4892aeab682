//! A leader began the loss term without a timeline, and failed before it learned of the loss. Its successor must start
//! the timeline, but must not start a second one for a loss that has had one.
//!
//! Regression: a successor that had started from a snapshot of the loss term could not tell these cases apart. It took
//! the loss for covered, and the venue traded on.

use crate::support::harness::Cluster;
use crate::support::loss::LONG;
use crate::support::membership::{members, repeat_until};
use crate::support::rules::apply;
use crate::support::snapshots::stop_with_snapshot;
use lockstep_admin_api::protocol::{ChangeState, Command, ReplaceNode};
use lockstep_config::JOURNAL_DIRECTORY;
use lockstep_journal::directory::{HardState, HardStateFile, read_meta};
use lockstep_journal::storage::Storage;

/// When `corrections_0_4` is activated, relative to the venue's first loss.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Activation {
    Never,
    Before,
    After,
}

/// What a client finds at the leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Found {
    session: [u8; 10],
    is_suspended: bool,
}

fn find(cluster: &mut Cluster) -> Found {
    cluster.await_leader();
    cluster.run_for(LONG);
    let [client, _] = cluster.log_in(Default::default());
    let leader = cluster.await_leader();
    let is_suspended = cluster.nodes[leader].status().unwrap().suspension.is_suspended();
    Found { session: client.accepted.unwrap().0, is_suspended }
}

fn term(cluster: &mut Cluster) -> u64 {
    let leader = cluster.await_leader();
    cluster.nodes[leader].status().unwrap().leading().unwrap().0
}

fn transfer_leadership(cluster: &mut Cluster, to: usize) {
    let leader = cluster.await_leader();
    cluster.admin(leader, &format!(r#"{{"transfer_leadership":{{"to":{}}}}}"#, cluster.nodes[to].id));
    cluster.run("the next leader", |cluster| cluster.leader() == Some(to));
}

/// Restarts all nodes from snapshots of the present term. Their stored loss term is raised to `loss_term_min`.
fn restart_from_snapshots(cluster: &mut Cluster, loss_term_min: u64) {
    let leader = cluster.await_leader();
    cluster.await_convergence();
    // The leader stops last, so that no further term begins.
    for at in [1, 2, 0].map(|after| (leader + after) % 3) {
        stop_with_snapshot(cluster, at);
        let journal = cluster.nodes[at].disk.open_directory(JOURNAL_DIRECTORY).unwrap();
        let raise = |state: HardState| HardState { loss_term: state.loss_term.max(loss_term_min), ..state };
        HardStateFile::update(&journal, &read_meta(&journal).unwrap(), raise).unwrap();
    }
    cluster.nodes.iter_mut().for_each(|node| node.start());
}

/// Begins a term that then turns out to be the loss term. It must start exactly one timeline.
#[track_caller]
fn check_late_loss_term(cluster: &mut Cluster) {
    let before = find(cluster);
    assert!(!before.is_suspended);
    let next = (cluster.await_leader() + 1) % 3;
    transfer_leadership(cluster, next);
    let loss_term = term(cluster);
    restart_from_snapshots(cluster, loss_term);
    let after = find(cluster);
    assert!(after.is_suspended && after.session != before.session, "the loss is silent");

    cluster.resume_trading();
    restart_from_snapshots(cluster, 0);
    assert_eq!(find(cluster), Found { is_suspended: false, ..after });
}

fn activate_corrections(cluster: &mut Cluster) {
    // The activation needs every node's report in the log.
    cluster.run_for(LONG);
    let leader = cluster.await_leader();
    for name in ["corrections_0_3", "corrections_0_4"] {
        apply(cluster, leader, &format!(r#"{{"activate_feature":{{"name":"{name}","value":"on"}}}}"#));
    }
}

/// A venue that trades again after a loss, and is still in the term that has started the timeline.
fn after_covered_loss(activation: Activation) -> Cluster {
    let mut cluster = Cluster::new();
    if activation == Activation::Before {
        activate_corrections(&mut cluster);
    }
    let loss_term = term(&mut cluster) + 1;
    restart_from_snapshots(&mut cluster, loss_term);
    assert!(find(&mut cluster).is_suspended);
    cluster.resume_trading();
    if activation == Activation::After {
        activate_corrections(&mut cluster);
    }
    cluster
}

#[test]
fn a_snapshot_does_not_hide_the_first_loss() {
    check_late_loss_term(&mut Cluster::new());
}

#[test]
fn a_snapshot_does_not_hide_a_loss_behind_an_earlier_timeline() {
    for activation in [Activation::Before, Activation::After] {
        check_late_loss_term(&mut after_covered_loss(activation));
    }
}

#[test]
fn a_covered_loss_suspends_nothing_after_a_restart_a_state_sync_or_a_failover() {
    for activation in [Activation::Never, Activation::Before, Activation::After] {
        let cluster = &mut after_covered_loss(activation);
        let resumed = find(cluster);
        assert!(!resumed.is_suspended);
        restart_from_snapshots(cluster, 0);
        assert_eq!(find(cluster), resumed, "restart, {activation:?}");

        let leader = cluster.await_leader();
        let lost = (leader + 1) % 3;
        cluster.nodes[lost].running = None;
        let replace = Command::ReplaceNode(ReplaceNode { node: cluster.nodes[lost].id.into(), by: Some(4) });
        repeat_until(cluster, leader, &replace, ChangeState::AwaitingNode);
        cluster.add(4, &members(cluster, lost, 4));
        repeat_until(cluster, leader, &replace, ChangeState::Done);
        cluster.run_for(LONG);
        transfer_leadership(cluster, 3);
        assert_eq!(find(cluster), resumed, "state sync, {activation:?}");

        cluster.nodes[3].running = None;
        assert_eq!(find(cluster), resumed, "failover, {activation:?}");
    }
}
