//! Crashes during a membership change (decision 0053).

use super::harness::Group;
use super::policy::change_to;
use super::recovery::switch_to;
use super::replacement::{step, trade_until};
use super::site::{STANDBY, Venue};
use lockstep_api::admin::protocol::{
    ChangeState, ClusterPolicy, Command, NodeRole, RemoveNode, ReplaceNode,
};
use lockstep_api::config::{AgentName, JOURNAL_DIRECTORY};
use lockstep_journal::storage::Storage;
use lockstep_pipeline::poison::{Poison, write_poison};
use lockstep_runtime::counters::CounterId;
use lockstep_runtime::platform::Platform;
use std::net::IpAddr;
use std::time::Duration;

/// Longer than any election.
const LONG: Duration = Duration::from_secs(2);
const HARD_STATE_WRITER: &str = "hard-state";

fn host(group: &Group, at: usize) -> IpAddr {
    group.nodes[at].address().ip()
}

fn partition(group: &Group, side: &[usize], other: &[usize]) {
    let hosts = |nodes: &[usize]| nodes.iter().map(|at| host(group, *at)).collect::<Vec<_>>();
    group.network.partition(&hosts(side), &hosts(other));
}

fn cycle_power(group: &mut Group, at: usize) {
    group.network.power_off(host(group, at));
    group.nodes[at].lose_power();
    group.nodes[at].start();
}

/// Sends `switch-site` to the leader, and returns once it has appended `batches` membership
/// batches.
fn begin_switch(group: &mut Group, leader: usize, batches: u64) {
    let appended = |group: &Group| group.nodes[leader].counter(CounterId::Batches);
    // The audit record of the command comes first, in a batch of its own.
    let before = appended(group) + 1;
    let node = group.nodes[leader].running.as_ref().unwrap();
    let to = if leader == STANDBY { 1 } else { 4 };
    drop(node.commands.give(switch_to(to), "a test"));
    group.run("membership batches", |group| {
        appended(group) == before + batches
    });
}

/// With `has_poison`, a poison record stops the follower's replay before the first batch of the
/// change.
fn crash_a_follower_in_a_replacement(has_poison: bool) {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    let mut trades = 1;
    group.trade(&mut clients, trades);
    let leader = group.leader().unwrap();
    let (follower, old, new) = ((leader + 1) % 3, (leader + 2) % 3, 3);
    group.nodes[old].running = None;
    let replace = Command::ReplaceNode(ReplaceNode {
        node: group.nodes[old].id.into(),
        by: Some(4),
    });
    group.run_for(LONG);
    trade_until(
        &mut group,
        &mut clients,
        &mut trades,
        &replace,
        ChangeState::AwaitingNode,
    );
    group.add(4, &[group.nodes[leader].id, group.nodes[follower].id, 4]);
    group.run_for(LONG);

    group.nodes[follower].hanging_helper = Some(HARD_STATE_WRITER);
    let applied = group.nodes[follower].status().unwrap().applied_sequence();
    let is_done = |_| step(&mut group, leader, &replace).unwrap().state == ChangeState::Done;
    assert!((0..100).any(is_done));
    let node = &mut group.nodes[follower];
    assert_eq!(node.status().unwrap().applied_sequence(), applied);
    (node.running, node.hanging_helper) = (None, None);
    if has_poison {
        let poison = Poison {
            sequence: applied.0 + 1,
            program: node.machine.program(),
            boot: node.machine.boot_id().unwrap(),
            why: "a test".to_owned(),
        };
        write_poison(&node.disk.open_folder(JOURNAL_DIRECTORY).unwrap(), &poison).unwrap();
    }
    partition(&group, &[follower, old], &[leader, new]);
    group.nodes[old].may_exit = true;
    group.nodes[old].start();
    group.nodes[follower].start();
    group.run_for(LONG);
    group.trade(&mut clients, trades + 1);

    cycle_power(&mut group, leader);
    cycle_power(&mut group, new);
    group.network.heal_all();
    // A login requests the client's next sequence number, and is rejected if an earlier message was
    // lost.
    let mut clients = group.log_in(clients.map(|client| client.messages));
    group.trade(&mut clients, trades + 2);
}

/// Regression: a follower crashed with both batches of a replacement in its log, and neither in its
/// hard state. Their headers did not show that the first was committed, so it restarted with the
/// old voters, and the replaced node elected it. An order that the leader and the new node
/// acknowledged meanwhile was lost.
#[test]
fn a_follower_that_crashes_in_a_replacement_is_not_elected_by_the_old_voters() {
    crash_a_follower_in_a_replacement(false);
}

/// Story: the same with correct headers. Recovery stopped before a poison record, and ignored what later headers proved.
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
    let group = &mut venue.group;
    group.run_for(LONG);
    let leader = group.leader().unwrap();
    begin_switch(group, leader, 1);
    partition(group, &[0, 1, 2], &[STANDBY]);
    group.run_for(LONG);
    nodes.for_each(|at| cycle_power(group, at));
    group.network.heal_all();
    venue.await_standby();
    venue.log_in_at(STANDBY);
    venue.trade();
}

/// Story: the only voter committed the last batch of `switch-site`, stored the new membership, and lost power before any other node
/// knew. It restarted as a standby, but with a commit index before that batch. The new voters still needed its vote, and it refused
/// them because its log was longer.
#[test]
fn a_membership_in_the_hard_state_counts_as_committed_after_a_power_loss() {
    let mut venue = Venue::with_standby();
    venue.group.run_for(LONG);
    let leader = venue.group.leader().unwrap();
    begin_switch(&mut venue.group, leader, 1);
    venue.await_standby();
    venue.log_in_at(STANDBY);
    let group = &mut venue.group;
    group.run_for(LONG);

    (0..STANDBY).for_each(|at| group.nodes[at].hanging = Some(AgentName::Journal));
    begin_switch(group, STANDBY, 2);
    group.run_for(Duration::from_millis(5));
    (0..STANDBY).for_each(|at| group.network.cut(host(group, STANDBY), host(group, at)));
    let before = group.nodes[STANDBY].counter(CounterId::Batches);
    venue.clients[0].order(venue.trades + 1, b'B');
    venue.clients[0].poll();
    group.run("a batch that only the leader has", |group| {
        group.nodes[STANDBY].counter(CounterId::Batches) > before
    });
    (0..STANDBY).for_each(|at| group.nodes[at].hanging = None);
    group.run_for(Duration::from_millis(20));
    assert_eq!(group.view(STANDBY).role, NodeRole::Learner);
    cycle_power(group, STANDBY);
    group.network.heal_all();
    assert_ne!(group.await_leader(), STANDBY);
}

/// Story: `cluster remove` reported `done` before the leader had stored the change. After a crash the leader needed the vote of the
/// removed node, which the operator had erased.
#[test]
fn a_command_is_done_only_when_the_leader_has_stored_the_change() {
    let mut group = Group::of(&[1, 2], |_| ());
    let leader = group.await_leader();
    let other = 1 - leader;
    group.nodes[other].may_exit = true;
    let node = group.nodes[other].id.into();
    let remove = Command::RemoveNode(RemoveNode { node });
    let is_done =
        |group: &mut Group| step(group, leader, &remove).unwrap().state == ChangeState::Done;
    group.nodes[leader].hanging_helper = Some(HARD_STATE_WRITER);
    assert!(!(0..20).any(|_| is_done(&mut group)));
    group.nodes[leader].hanging_helper = None;
    assert!((0..20).any(|_| is_done(&mut group)));
}

/// The operator erases the removed node as soon as the command is done. The hard state or the journal is slow until shortly before.
#[test]
fn the_last_voter_restarts_without_the_removed_node_as_soon_as_the_command_is_done() {
    for policy in ["durable", "replicated"] {
        for (ending, has_slow_journal) in ["stop", "kill", "power loss"]
            .into_iter()
            .flat_map(|ending| [(ending, false), (ending, true)])
        {
            let mut group = Group::of(&[1, 2], |_| ());
            change_to(&mut group, policy);
            let leader = group.await_leader();
            let other = 1 - leader;
            group.nodes[other].may_exit = true;
            let node = group.nodes[other].id.into();
            let remove = Command::RemoveNode(RemoveNode { node });
            let is_done = (0..200).any(|poll| {
                let (node, is_slow) = (&mut group.nodes[leader], poll % 8 != 7);
                node.hanging = (is_slow && has_slow_journal).then_some(AgentName::Journal);
                node.hanging_helper = (is_slow && !has_slow_journal).then_some(HARD_STATE_WRITER);
                step(&mut group, leader, &remove).unwrap().state == ChangeState::Done
            });
            assert!(is_done, "{policy}, {ending}");
            group.nodes[other].running = None;
            (
                group.nodes[leader].hanging,
                group.nodes[leader].hanging_helper,
            ) = (None, None);
            match ending {
                "stop" => drop(group.stop(leader)),
                "kill" => group.nodes[leader].running = None,
                _ => group.nodes[leader].lose_power(),
            }
            group.nodes[leader].start();
            assert_eq!(group.await_leader(), leader);
        }
    }
}

/// Story: a standby stored a membership in its hard state, and lost power before its journal had that batch. Its promotion then got
/// a lower index than the stored membership, so it was never stored, and the node never served.
#[test]
fn the_stored_membership_is_never_ahead_of_the_log_on_disk() {
    let mut venue = Venue::with_standby();
    venue.group.run_for(LONG);
    venue.group.nodes[STANDBY].hanging = Some(AgentName::Journal);
    (0..5).for_each(|_| venue.trade());
    change_to(&mut venue.group, "replicated");
    venue.group.run_for(Duration::from_millis(20));
    assert_eq!(venue.group.view(STANDBY).policy, ClusterPolicy::Replicated);
    (0..STANDBY).for_each(|at| venue.group.nodes[at].running = None);
    venue.group.nodes[STANDBY].hanging = None;
    cycle_power(&mut venue.group, STANDBY);
    venue.group.run_for(LONG);
    venue.promote("a test").unwrap();
    venue.await_standby();
}
