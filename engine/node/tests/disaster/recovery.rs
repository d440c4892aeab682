//! Disaster recovery does no harm: restores, drills, the checks of `promote` and `switch-site`, and node ids.

use crate::support::harness::{Cluster, host_ip};
use crate::support::leadership::{leads, serves, switch_to};
use crate::support::membership::{add_standby, repeat_until, step};
use crate::support::recovery::{promote, restored};
use crate::support::site::{STANDBY, Venue};
use crate::support::snapshots::stop_with_snapshot;
use lockstep_admin_api::protocol::{
    AcceptedLoss, ChangeState, ClusterPolicy, Command, Outcome, Problem, ProblemCode, RemoveNode, SwitchView,
};
use lockstep_config::{AcknowledgementPolicy, AgentName, JOURNAL_DIRECTORY};
use lockstep_journal::ClusterId;
use lockstep_journal::storage::{MemoryStorage, Storage};
use lockstep_runtime::counters::CounterId;
use lockstep_storage::drill::Drill;
use std::time::Duration;

/// Longer than any election.
const LONG: Duration = Duration::from_secs(2);

fn switch(cluster: &mut Cluster, at: usize, to: u64) -> Result<SwitchView, Problem> {
    match cluster.command(at, switch_to(to)) {
        Outcome::Ok(view) => Ok(view.try_into().unwrap()),
        Outcome::Error(problem) => Err(problem),
    }
}

/// Adds standby `id`, with `members` as its `cluster.nodes`.
fn join(cluster: &mut Cluster, leader: usize, id: u8, members: &[u8]) {
    let request = add_standby(Some(id.into()));
    repeat_until(cluster, leader, &request, ChangeState::AwaitingNode);
    cluster.add(id, members);
    repeat_until(cluster, leader, &request, ChangeState::Done);
}

/// Node 5 is added by mistake and removed. It never runs.
fn waste_an_id(cluster: &mut Cluster, leader: usize) {
    repeat_until(cluster, leader, &add_standby(Some(5)), ChangeState::AwaitingNode);
    repeat_until(cluster, leader, &Command::RemoveNode(RemoveNode { node: 5 }), ChangeState::Done);
}

/// A cluster that has traded, and a backup of node 1.
fn production() -> (Venue, MemoryStorage) {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    cluster.await_convergence();
    cluster.stop(0);
    let backup = restored(&cluster.nodes[0].disk);
    cluster.nodes[0].start();
    let clients = cluster.log_in(clients.map(|client| client.messages));
    let mut venue = Venue { cluster, clients, trades: 1 };
    venue.trade();
    venue.cluster.await_convergence();
    (venue, backup)
}

/// Starts `disk` with node 1's id and key on an additional host, whose address ends in `address`.
/// Returns its index.
fn start_copy(cluster: &mut Cluster, disk: MemoryStorage, address: u8, peers: &[u8]) -> usize {
    cluster.add_at(9, address, &[&[9][..], peers].concat());
    let copy = cluster.nodes.last_mut().unwrap();
    copy.lose_power();
    copy.disk = disk;
    copy.config.cluster.node = 1;
    copy.config.cluster.nodes[0].node = 1;
    copy.start();
    cluster.nodes.len() - 1
}

/// Regression: a script restored a backup of node 1 and promoted it at once. It would have dialed the higher node ids
/// only two seconds later, so it fenced the healthy cluster.
#[test]
fn a_restored_backup_is_not_promoted_while_production_is_alive() {
    for (is_original_up, expected) in [
        (true, "does not accept this one"),
        // The copy connects like a node that has moved.
        (false, "a forced promotion is not needed"),
    ] {
        let (mut venue, backup) = production();
        let cluster = &mut venue.cluster;
        if !is_original_up {
            cluster.stop(0);
        }
        let copy = start_copy(cluster, backup, 9, &[2, 3]);
        let refused = promote(cluster, copy, AcceptedLoss::Unknown).unwrap_err();
        assert!(refused.contains(expected), "{refused}");
        assert!(cluster.await_leader() < copy);
    }
}

/// Regression: a refused copy kept dialling, and took the place of the original when that was restarted. With only some
/// of the connections, each of the two would have counted in a quorum of its own.
#[test]
fn a_refused_copy_does_not_take_over_when_the_original_restarts() {
    let (mut venue, backup) = production();
    let cluster = &mut venue.cluster;
    let copy = start_copy(cluster, backup, 9, &[2, 3]);
    cluster.run_for(LONG);
    cluster.stop(0);
    cluster.run_for(LONG);
    assert_eq!(cluster.nodes[copy].counter(CounterId::PeersConnected), 0);
    cluster.nodes[0].start();
    cluster.run("the original's connections", |cluster| cluster.nodes[0].counter(CounterId::PeersConnected) == 2);
}

/// Regression: the only node of production that a restored backup could reach had joined after the backup. It was not
/// probed, although `cluster.nodes` listed it.
#[test]
fn a_promotion_probes_configured_nodes_that_joined_after_the_backup() {
    let mut venue = Venue::with_standby();
    let cluster = &mut venue.cluster;
    cluster.stop(0);
    let backup = restored(&cluster.nodes[0].disk);
    let leader = cluster.await_leader();
    join(cluster, leader, 5, &[1, 2, 3, 4, 5]);
    cluster.network.partition(&[host_ip(9)], &[2, 3, 4].map(host_ip));
    let copy = start_copy(cluster, backup, 9, &[2, 3, 4, 5]);
    let refused = promote(cluster, copy, AcceptedLoss::Unknown).unwrap_err();
    assert!(refused.contains("node 5 is alive"), "{refused}");
    cluster.network.partition(&[host_ip(9)], &[host_ip(5)]);
    // The copy has connected to node 5 and seen a later membership, so it would wait to catch up.
    cluster.nodes[copy].running = None;
    cluster.nodes[copy].start();
    cluster.run("the end of its wait for the standbys", |cluster| cluster.nodes[copy].running.is_some());
    promote(cluster, copy, AcceptedLoss::Unknown).unwrap();
    leads(cluster, copy);
}

/// Regression: a standby had lost only its link to the leader. It was promoted, although the follower that it reached
/// knew the leader.
#[test]
fn a_node_is_not_promoted_while_a_peer_reports_a_leader() {
    let mut venue = Venue::with_standby();
    let cluster = &mut venue.cluster;
    let reached = (cluster.await_leader() + 1) % STANDBY;
    let unreached = (0..STANDBY).filter(|at| *at != reached);
    let unreached: Vec<_> = unreached.map(|at| host_ip(at as u8 + 1)).collect();
    cluster.network.partition(&unreached, &[host_ip(4)]);
    cluster.run_for(LONG);
    let refused = promote(cluster, STANDBY, AcceptedLoss::Unknown).unwrap_err();
    assert!(refused.contains("reports that node"), "{refused}");
    venue.trade();
}

/// Regression: a drill was promoted behind a firewall. When the firewall was opened, all nodes of production were
/// fenced.
#[test]
fn a_drill_neither_fences_nor_joins_production() {
    // On another address, and on that of node 1, which production dials.
    for address in [9, 1] {
        let (mut venue, backup) = production();
        let cluster = &mut venue.cluster;
        cluster.stop(0);
        let journal = backup.open_directory(JOURNAL_DIRECTORY).unwrap();
        Drill::mark(&journal, ClusterId([7; 16])).unwrap();
        cluster.network.partition(&[host_ip(address)], &[host_ip(2), host_ip(3)]);
        let drill = start_copy(cluster, backup, address, &[2, 3]);
        promote(cluster, drill, AcceptedLoss::Unknown).unwrap();
        leads(cluster, drill);
        cluster.network.heal_all();
        cluster.run_for(2 * LONG);
        // A node that exits fails the test.
        assert!(serves(cluster, drill) && (serves(cluster, 1) || serves(cluster, 2)));
        let refused = cluster.nodes[1].counter(CounterId::PeerRejections);
        assert_eq!(refused > 0, address == 1, "only production dials");
        assert!(cluster.view(drill).drill);
        let refused = step(cluster, drill, &add_standby(None)).unwrap_err();
        assert!(refused.contains("drill"), "{refused}");
    }
}

/// Regression: a drill skipped the check of the members' addresses, so it succeeded with a backup whose restore failed.
/// A restore also failed if a member had never started, or if the restored node had the address of a lost one.
#[test]
fn a_drill_and_a_restore_have_the_same_outcome() {
    let mut cluster = Venue::with_standby().cluster;
    let leader = cluster.await_leader();
    repeat_until(&mut cluster, leader, &add_standby(Some(5)), ChangeState::AwaitingNode);
    cluster.run_for(LONG);
    cluster.nodes.iter_mut().for_each(|node| node.lose_power());
    for (has_addresses, is_drill) in [(false, false), (false, true), (true, false), (true, true)] {
        let backup = restored(&cluster.nodes[0].disk);
        let journal = backup.open_directory(JOURNAL_DIRECTORY).unwrap();
        if !has_addresses {
            journal.delete(lockstep_cluster::address::file::NAME).unwrap();
        }
        if is_drill {
            Drill::mark(&journal, ClusterId([7; 16])).unwrap();
        }
        let at = start_copy(&mut cluster, backup, 4, &[2, 3]);
        let refused = promote(&mut cluster, at, AcceptedLoss::Unknown).err();
        assert_eq!(refused.is_none(), has_addresses, "drill: {is_drill}: {refused:?}");
        assert!(refused.is_none_or(|why| why.contains("no address for node 4")));
        cluster.nodes.pop();
    }
}

/// Regression: a restored node started from a snapshot, which has no membership, and used the nodes
/// in its configuration instead.
#[test]
fn a_restored_node_finds_the_membership_before_its_snapshot() {
    let mut venue = Venue::with_standby();
    let leader = venue.cluster.await_leader();
    waste_an_id(&mut venue.cluster, leader);
    venue.trade();
    let cluster = &mut venue.cluster;
    cluster.await_convergence();
    stop_with_snapshot(cluster, leader);
    cluster.nodes.iter_mut().for_each(|node| node.lose_power());
    let all = cluster.nodes[STANDBY].config.cluster.nodes.clone();
    let node = &mut cluster.nodes[leader];
    node.config.cluster.nodes = all;
    node.disk = restored(&node.disk);
    node.start();
    let members = cluster.view(leader).members;
    assert!(members.iter().map(|member| member.standby).eq([false, false, false, true]), "{members:?}");
    promote(cluster, leader, AcceptedLoss::Unknown).unwrap();
    leads(cluster, leader);
    assert_eq!(step(cluster, leader, &add_standby(None)).unwrap().node, 6);
}

/// Regression: after a promotion, the id of a removed standby was offered again. The new node
/// mistook the old one's log entries for its own, and exited with a false split brain alarm.
#[test]
fn a_removed_node_id_is_not_reused_after_a_promotion() {
    let mut venue = Venue::with_standby();
    let leader = venue.cluster.await_leader();
    waste_an_id(&mut venue.cluster, leader);
    venue.cluster.await_convergence();
    venue.lose_site();
    venue.promote("it burned").unwrap();
    let cluster = &mut venue.cluster;
    leads(cluster, STANDBY);
    cluster.stop(STANDBY);
    cluster.nodes[STANDBY].start();
    leads(cluster, STANDBY);
    assert_eq!(step(cluster, STANDBY, &add_standby(None)).unwrap().node, 6);
    let refused = step(cluster, STANDBY, &add_standby(Some(5))).unwrap_err();
    assert!(refused.contains("never reused"), "{refused}");
}

/// Every quorum of two voters contains the survivor, so no acknowledged record is lost.
#[test]
fn the_survivor_of_two_voters_is_promoted_without_accepting_a_loss() {
    let mut cluster = Cluster::of(&[1, 2], |_| ());
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    cluster.await_convergence();
    cluster.nodes[0].running = None;
    cluster.run_for(LONG);
    let view = promote(&mut cluster, 1, AcceptedLoss::Records(0)).unwrap();
    assert!(view.loss_known, "{view:?}");
}

/// Regression: the link to the standby failed just before `switch-site`. The change began, and three healthy voters
/// stopped.
#[test]
fn a_switch_to_a_standby_that_has_just_failed_is_refused() {
    let mut venue = Venue::with_standby();
    let cluster = &mut venue.cluster;
    let leader = cluster.await_leader();
    assert_eq!(cluster.view(leader).switch_refused, None);
    cluster.network.partition(&[1, 2, 3].map(host_ip), &[host_ip(4)]);
    let refused = switch(cluster, leader, 4).unwrap_err();
    assert_eq!(refused.code, ProblemCode::Refused, "{refused:?}");
    venue.trade();
}

/// Regression: a switch that had begun was reported as refused. The operator repeated it, and that moved the cluster
/// back.
#[test]
fn a_switch_that_has_begun_is_never_refused_and_can_be_repeated() {
    let mut venue = Venue::with_standby();
    let cluster = &mut venue.cluster;
    let leader = cluster.await_leader();
    assert_eq!(switch(cluster, leader, 9).unwrap_err().code, ProblemCode::NotFound);
    // The standby responds to the probe, but cannot store the first entry of the change.
    cluster.nodes[STANDBY].hanging = Some(AgentName::Journal);
    for _ in 0..2 {
        let unconfirmed = switch(cluster, leader, 4).unwrap_err();
        assert_eq!(unconfirmed.code, ProblemCode::TimedOut, "{unconfirmed:?}");
    }
    cluster.nodes[STANDBY].hanging = None;
    leads(cluster, STANDBY);
    cluster.await_convergence();
    for at in [STANDBY, leader] {
        let view = switch(cluster, at, 4).unwrap();
        assert_eq!((view.moved, view.to, view.voters), (false, 4, vec![4]));
    }
}

/// Regression: three voters of four were connected and had no leader, and the status did not say why.
#[test]
fn the_status_explains_why_an_unfinished_switch_needs_the_standby() {
    let mut venue = Venue::with_standby();
    let cluster = &mut venue.cluster;
    let leader = cluster.await_leader();
    cluster.nodes[STANDBY].hanging = Some(AgentName::Journal);
    assert_eq!(switch(cluster, leader, 4).unwrap_err().code, ProblemCode::TimedOut);
    cluster.nodes[STANDBY].running = None;
    cluster.nodes[STANDBY].hanging = None;
    cluster.run_for(LONG);
    for at in 0..STANDBY {
        let why = cluster.view(at).waiting.unwrap_or_default();
        assert!(why.contains("a majority of the old voters (1,2,3) and of the new ones (4)"), "{why}");
    }
    cluster.nodes[STANDBY].start();
    leads(cluster, STANDBY);
    cluster.await_convergence();
    cluster.nodes[STANDBY].running = None;
    cluster.run_for(LONG);
    assert_eq!(cluster.view(leader).waiting, None, "the switch has finished");
}

/// Regression: the way back was refused because a node that was down "has not caught up yet".
#[test]
fn a_switch_names_a_standby_that_has_been_down_for_long_as_unresponsive() {
    let mut venue = Venue::with_standby();
    let cluster = &mut venue.cluster;
    let leader = cluster.await_leader();
    let down = (leader + 1) % STANDBY;
    cluster.nodes[down].running = None;
    switch(cluster, leader, 4).unwrap();
    leads(cluster, STANDBY);
    let refused = switch(cluster, STANDBY, leader as u64 + 1).unwrap_err();
    let reason = format!("standby {} does not respond", down + 1);
    assert!(refused.message.contains(&reason), "{refused:?}");
    let status = cluster.view(STANDBY).switch_refused.unwrap();
    assert!(status.contains(&reason), "{status}");
}

/// Waiting helps with a standby that is only slow, so the operator must not be sent to look for one that is down.
#[test]
fn the_status_names_a_connected_standby_that_is_behind_as_not_caught_up() {
    let mut venue = Venue::with_standby();
    let leader = venue.cluster.await_leader();
    venue.cluster.nodes[STANDBY].hanging = Some(AgentName::Journal);
    venue.trade();
    let cluster = &mut venue.cluster;
    cluster.run_for(LONG);
    let status = cluster.view(leader).switch_refused.unwrap();
    assert!(status.contains("node 4 has not caught up yet"), "{status}");
    cluster.nodes[STANDBY].hanging = None;
    // A node counts as unhealthy for ten seconds after its fault has ended.
    cluster.run_for(Duration::from_secs(10) + LONG);
    assert_eq!(cluster.view(leader).switch_refused, None);
}

/// Regression: under `replicated`, a switch to a site with one node left acknowledged orders in the memory of one
/// machine.
#[test]
fn a_switch_to_one_voter_makes_the_policy_durable() {
    let mut cluster = Cluster::with(|config| config.acknowledge.policy = AcknowledgementPolicy::Replicated);
    let leader = cluster.await_leader();
    join(&mut cluster, leader, 4, &[1, 2, 3, 4]);
    assert_eq!(cluster.view(leader).policy, ClusterPolicy::Replicated);
    assert_eq!(switch(&mut cluster, leader, 4).unwrap().policy, ClusterPolicy::Durable);
    leads(&mut cluster, STANDBY);
    let mut clients = cluster.log_in_at(STANDBY, Default::default());
    cluster.trade(&mut clients, 1);
    cluster.nodes[STANDBY].lose_power();
    cluster.nodes[STANDBY].start();
    leads(&mut cluster, STANDBY);
    let mut clients = cluster.log_in_at(STANDBY, clients.map(|client| client.messages));
    cluster.trade(&mut clients, 2);
}

/// Regression: the second standby's configuration did not list the first. It dropped that address
/// when its peers sent it, because its log did not contain that node yet. `switch-site` was
/// refused, with the advice to start a node that was running.
#[test]
fn standbys_connect_without_configured_addresses() {
    let mut venue = Venue::with_standby();
    let cluster = &mut venue.cluster;
    let leader = cluster.await_leader();
    join(cluster, leader, 5, &[1, 2, 3, 5]);
    cluster.run_for(LONG);
    assert_eq!(switch(cluster, leader, 5).unwrap().voters, [4, 5]);
}
