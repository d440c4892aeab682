//! Crashes during a membership change (decision 0053).

use crate::support::harness::Cluster;
use crate::support::leadership::switch_to;
use crate::support::membership::{change_to, step, trade_until};
use crate::support::site::{STANDBY, Venue};
use lockstep_admin_api::protocol::{ChangeState, ClusterPolicy, Command, NodeRole, RemoveNode, ReplaceNode};
use lockstep_config::{AgentName, JOURNAL_DIRECTORY};
use lockstep_journal::storage::Storage;
use lockstep_pipeline::poison::{Poison, write_poison};
use lockstep_runtime::counters::CounterId;
use lockstep_runtime::platform::Platform;
use std::net::IpAddr;
use std::time::Duration;

/// Longer than any election.
const LONG: Duration = Duration::from_secs(2);
const HARD_STATE_WRITER: &str = "hard-state";

fn host(cluster: &Cluster, at: usize) -> IpAddr {
    cluster.nodes[at].address().ip()
}

fn partition(cluster: &Cluster, side: &[usize], other: &[usize]) {
    let hosts = |nodes: &[usize]| nodes.iter().map(|at| host(cluster, *at)).collect::<Vec<_>>();
    cluster.network.partition(&hosts(side), &hosts(other));
}

fn cycle_power(cluster: &mut Cluster, at: usize) {
    cluster.network.power_off(host(cluster, at));
    cluster.nodes[at].lose_power();
    cluster.nodes[at].start();
}

/// Sends `switch-site` to the leader, and returns once it has appended `batches` membership
/// batches.
fn begin_switch(cluster: &mut Cluster, leader: usize, batches: u64) {
    let appended = |cluster: &Cluster| cluster.nodes[leader].counter(CounterId::Batches);
    // The audit record of the command comes first, in a batch of its own.
    let before = appended(cluster) + 1;
    let node = cluster.nodes[leader].running.as_ref().unwrap();
    let to = if leader == STANDBY { 1 } else { 4 };
    drop(node.commands.give(switch_to(to), "a test"));
    cluster.run("membership batches", |cluster| appended(cluster) == before + batches);
}

/// With `has_poison`, a poison record stops the follower's replay before the first batch of the
/// change.
fn crash_a_follower_in_a_replacement(has_poison: bool) {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    let mut trades = 1;
    cluster.trade(&mut clients, trades);
    let leader = cluster.leader().unwrap();
    let follower = (leader + 1) % 3;
    let old = (leader + 2) % 3;
    let new = 3;
    cluster.nodes[old].running = None;
    let replace = Command::ReplaceNode(ReplaceNode { node: cluster.nodes[old].id.into(), by: Some(4) });
    cluster.run_for(LONG);
    trade_until(&mut cluster, &mut clients, &mut trades, &replace, ChangeState::AwaitingNode);
    cluster.add(4, &[cluster.nodes[leader].id, cluster.nodes[follower].id, 4]);
    cluster.run_for(LONG);

    cluster.nodes[follower].hanging_worker = Some(HARD_STATE_WRITER);
    let applied = cluster.nodes[follower].status().unwrap().applied_sequence();
    let is_done = |_| step(&mut cluster, leader, &replace).unwrap().state == ChangeState::Done;
    assert!((0..100).any(is_done));
    let node = &mut cluster.nodes[follower];
    assert_eq!(node.status().unwrap().applied_sequence(), applied);
    node.running = None;
    node.hanging_worker = None;
    if has_poison {
        let poison = Poison {
            sequence: applied.0 + 1,
            binary_hash: node.machine.binary_hash(),
            boot: node.machine.boot_id().unwrap(),
            why: "a test".to_owned(),
        };
        write_poison(&node.disk.open_directory(JOURNAL_DIRECTORY).unwrap(), &poison).unwrap();
    }
    partition(&cluster, &[follower, old], &[leader, new]);
    cluster.nodes[old].may_exit = true;
    cluster.nodes[old].start();
    cluster.nodes[follower].start();
    cluster.run_for(LONG);
    cluster.trade(&mut clients, trades + 1);

    cycle_power(&mut cluster, leader);
    cycle_power(&mut cluster, new);
    cluster.network.heal_all();
    // A login requests the client's next sequence number, and is rejected if an earlier message was
    // lost.
    let mut clients = cluster.log_in(clients.map(|client| client.messages));
    cluster.trade(&mut clients, trades + 2);
}

/// Regression: a follower crashed with both batches of a replacement in its log, and neither in its
/// hard state. Their headers did not show that the first was committed, so it restarted with the
/// old voters, and the replaced node elected it. An order that the leader and the new node
/// acknowledged meanwhile was lost.
#[test]
fn a_follower_that_crashes_in_a_replacement_is_not_elected_by_the_old_voters() {
    crash_a_follower_in_a_replacement(false);
}

/// Regression: the same with correct headers. Recovery stopped before a poison record, and ignored what later headers
/// proved.
#[test]
fn a_poison_record_does_not_hide_a_committed_membership() {
    crash_a_follower_in_a_replacement(true);
}

/// Regression: the link between the sites failed during `switch-site`, and the first site lost
/// power. Its next leader sent both batches with a commit index before the first, committed them
/// and stepped down. Every node then considered itself a standby.
#[test]
fn a_node_leads_after_a_power_loss_in_a_site_switch() {
    lose_power_in_a_site_switch(0..STANDBY);
}

/// Regression: both sites lost power, and with it cluster time. The old voters were only outgoing
/// voters, and the new voter still considered itself a standby. No node established cluster time,
/// so none was elected.
#[test]
fn a_node_leads_after_a_power_loss_of_both_sites_in_a_site_switch() {
    lose_power_in_a_site_switch(0..STANDBY + 1);
}

fn lose_power_in_a_site_switch(nodes: std::ops::Range<usize>) {
    let mut venue = Venue::with_standby();
    let cluster = &mut venue.cluster;
    cluster.run_for(LONG);
    let leader = cluster.leader().unwrap();
    begin_switch(cluster, leader, 1);
    partition(cluster, &[0, 1, 2], &[STANDBY]);
    cluster.run_for(LONG);
    nodes.for_each(|at| cycle_power(cluster, at));
    cluster.network.heal_all();
    venue.await_standby();
    venue.log_in_at(STANDBY);
    venue.trade();
}

/// Regression: the only voter committed the last batch of `switch-site`, stored the new membership, and lost power
/// before any other node knew. It restarted as a standby, but with a commit index before that batch. The new voters
/// still needed its vote, and it refused them because its log was longer.
#[test]
fn a_membership_in_the_hard_state_counts_as_committed_after_a_power_loss() {
    let mut venue = Venue::with_standby();
    venue.cluster.run_for(LONG);
    let leader = venue.cluster.leader().unwrap();
    begin_switch(&mut venue.cluster, leader, 1);
    venue.await_standby();
    venue.log_in_at(STANDBY);
    let cluster = &mut venue.cluster;
    cluster.run_for(LONG);

    (0..STANDBY).for_each(|at| cluster.nodes[at].hanging = Some(AgentName::Journal));
    begin_switch(cluster, STANDBY, 2);
    cluster.run_for(Duration::from_millis(5));
    (0..STANDBY).for_each(|at| cluster.network.cut(host(cluster, STANDBY), host(cluster, at)));
    let before = cluster.nodes[STANDBY].counter(CounterId::Batches);
    venue.clients[0].order(venue.trades + 1, b'B');
    venue.clients[0].poll();
    cluster
        .run("a batch that only the leader has", |cluster| cluster.nodes[STANDBY].counter(CounterId::Batches) > before);
    (0..STANDBY).for_each(|at| cluster.nodes[at].hanging = None);
    cluster.run_for(Duration::from_millis(20));
    assert_eq!(cluster.view(STANDBY).role, NodeRole::Learner);
    cycle_power(cluster, STANDBY);
    cluster.network.heal_all();
    assert_ne!(cluster.await_leader(), STANDBY);
}

/// Regression: `cluster remove` reported `done` before the leader had stored the change. After a crash the leader
/// needed the vote of the removed node, which the operator had erased.
#[test]
fn a_command_is_done_only_when_the_leader_has_stored_the_change() {
    let mut cluster = Cluster::of(&[1, 2], |_| ());
    let leader = cluster.await_leader();
    let other = 1 - leader;
    cluster.nodes[other].may_exit = true;
    let node = cluster.nodes[other].id.into();
    let remove = Command::RemoveNode(RemoveNode { node });
    let is_done = |cluster: &mut Cluster| step(cluster, leader, &remove).unwrap().state == ChangeState::Done;
    cluster.nodes[leader].hanging_worker = Some(HARD_STATE_WRITER);
    assert!(!(0..20).any(|_| is_done(&mut cluster)));
    cluster.nodes[leader].hanging_worker = None;
    assert!((0..20).any(|_| is_done(&mut cluster)));
}

/// The operator erases the removed node as soon as the command is done. The hard state or the journal is slow until
/// shortly before.
#[test]
fn the_last_voter_restarts_without_the_removed_node_as_soon_as_the_command_is_done() {
    for policy in ["durable", "replicated"] {
        for (ending, has_slow_journal) in
            ["stop", "kill", "power loss"].into_iter().flat_map(|ending| [(ending, false), (ending, true)])
        {
            let mut cluster = Cluster::of(&[1, 2], |_| ());
            change_to(&mut cluster, policy);
            let leader = cluster.await_leader();
            let other = 1 - leader;
            cluster.nodes[other].may_exit = true;
            let node = cluster.nodes[other].id.into();
            let remove = Command::RemoveNode(RemoveNode { node });
            let is_done = (0..200).any(|poll| {
                let node = &mut cluster.nodes[leader];
                let is_slow = poll % 8 != 7;
                node.hanging = (is_slow && has_slow_journal).then_some(AgentName::Journal);
                node.hanging_worker = (is_slow && !has_slow_journal).then_some(HARD_STATE_WRITER);
                step(&mut cluster, leader, &remove).unwrap().state == ChangeState::Done
            });
            assert!(is_done, "{policy}, {ending}");
            cluster.nodes[other].running = None;
            cluster.nodes[leader].hanging = None;
            cluster.nodes[leader].hanging_worker = None;
            match ending {
                "stop" => drop(cluster.stop(leader)),
                "kill" => cluster.nodes[leader].running = None,
                _ => cluster.nodes[leader].lose_power(),
            }
            cluster.nodes[leader].start();
            assert_eq!(cluster.await_leader(), leader);
        }
    }
}

/// Regression: a standby stored a membership in its hard state, and lost power before its journal had that batch. Its
/// promotion then got a lower index than the stored membership, so it was never stored, and the node never served.
#[test]
fn the_stored_membership_is_never_ahead_of_the_log_on_disk() {
    let mut venue = Venue::with_standby();
    venue.cluster.run_for(LONG);
    venue.cluster.nodes[STANDBY].hanging = Some(AgentName::Journal);
    (0..5).for_each(|_| venue.trade());
    change_to(&mut venue.cluster, "replicated");
    venue.cluster.run_for(Duration::from_millis(20));
    assert_eq!(venue.cluster.view(STANDBY).policy, ClusterPolicy::Replicated);
    (0..STANDBY).for_each(|at| venue.cluster.nodes[at].running = None);
    venue.cluster.nodes[STANDBY].hanging = None;
    cycle_power(&mut venue.cluster, STANDBY);
    venue.cluster.run_for(LONG);
    venue.promote("a test").unwrap();
    venue.await_standby();
}
