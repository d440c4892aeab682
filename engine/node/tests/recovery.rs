//! Disaster recovery does no harm: restores, drills, the checks of `promote` and `switch-site`, and node ids.

use super::failures::stop_with_snapshot;
use super::fencing::{host, leads, repeat_until, serves};
use super::harness::Group;
use super::replacement::step;
use super::site::{STANDBY, Venue};
use lockstep_api::admin::protocol::{
    AcceptLoss, AcceptedLoss, AddNode, ChangeState, ClusterPolicy, Command, Outcome, Problem,
    ProblemCode, PromoteNode, PromotionView, RemoveNode, SwitchSite, SwitchView,
};
use lockstep_api::config::{AcknowledgementPolicy, AgentName, JOURNAL_DIRECTORY};
use lockstep_journal::ClusterId;
use lockstep_journal::folder::{HARD_STATE_NAME, read_meta, rebuild_metadata};
use lockstep_journal::storage::{MemoryStorage, Storage};
use lockstep_runtime::counters::CounterId;
use lockstep_storage::drill::Drill;
use std::time::Duration;

/// Longer than any election.
const LONG: Duration = Duration::from_secs(2);

pub const ACCEPT_ANY_LOSS: Command = Command::AcceptLoss(AcceptLoss {
    records: AcceptedLoss::Unknown,
});

pub fn switch_to(to: u64) -> Command {
    Command::SwitchSite(SwitchSite { to })
}

fn switch(group: &mut Group, at: usize, to: u64) -> Result<SwitchView, Problem> {
    match group.command(at, switch_to(to)) {
        Outcome::Ok(view) => Ok(view.try_into().unwrap()),
        Outcome::Error(problem) => Err(problem),
    }
}

pub fn promote(
    group: &mut Group,
    at: usize,
    accept_loss: AcceptedLoss,
) -> Result<PromotionView, String> {
    let request = Command::PromoteNode(PromoteNode {
        fenced_by: "a test".to_owned(),
        accept_loss,
        ..PromoteNode::default()
    });
    match group.command(at, request) {
        Outcome::Ok(view) => Ok(view.try_into().unwrap()),
        Outcome::Error(problem) => Err(problem.message),
    }
}

pub fn add_standby(node: Option<u64>) -> Command {
    Command::AddNode(AddNode {
        node,
        standby: true,
    })
}

/// Adds standby `id`, with `members` as its `cluster.nodes`.
fn join(group: &mut Group, leader: usize, id: u8, members: &[u8]) {
    let request = add_standby(Some(id.into()));
    repeat_until(group, leader, &request, ChangeState::AwaitingNode);
    group.add(id, members);
    repeat_until(group, leader, &request, ChangeState::Done);
}

/// Node 5 is added by mistake and removed. It never runs.
fn waste_an_id(group: &mut Group, leader: usize) {
    repeat_until(
        group,
        leader,
        &add_standby(Some(5)),
        ChangeState::AwaitingNode,
    );
    repeat_until(
        group,
        leader,
        &Command::RemoveNode(RemoveNode { node: 5 }),
        ChangeState::Done,
    );
}

/// The disk as `journal restore --rebuild` leaves it: a backup has no hard state.
pub fn restored(disk: &MemoryStorage) -> MemoryStorage {
    let disk = disk.backup();
    let journal = disk.open_folder(JOURNAL_DIRECTORY).unwrap();
    journal.delete(HARD_STATE_NAME).unwrap();
    assert_eq!(
        rebuild_metadata(&journal, &read_meta(&journal).unwrap()).unwrap(),
        [HARD_STATE_NAME]
    );
    disk
}

/// A cluster that has traded, and a backup of node 1.
fn production() -> (Venue, MemoryStorage) {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    group.await_convergence();
    group.stop(0);
    let backup = restored(&group.nodes[0].disk);
    group.nodes[0].start();
    let clients = group.log_in(clients.map(|client| client.messages));
    let mut venue = Venue {
        group,
        clients,
        trades: 1,
    };
    venue.trade();
    venue.group.await_convergence();
    (venue, backup)
}

/// Starts `disk` with node 1's id and key on an additional host, whose address ends in `address`.
/// Returns its index.
fn start_copy(group: &mut Group, disk: MemoryStorage, address: u8, peers: &[u8]) -> usize {
    group.add_at(9, address, &[&[9][..], peers].concat());
    let copy = group.nodes.last_mut().unwrap();
    copy.lose_power();
    copy.disk = disk;
    (copy.config.cluster.node, copy.config.cluster.nodes[0].node) = (1, 1);
    copy.start();
    group.nodes.len() - 1
}

/// Story: a script restored a backup of node 1 and promoted it at once. It would have dialed the higher node ids only two seconds
/// later, so it fenced the healthy cluster.
#[test]
fn a_restored_backup_is_not_promoted_while_production_is_alive() {
    for (is_original_up, expected) in [
        (true, "does not accept this one"),
        (false, "is alive and may be serving"),
    ] {
        let (mut venue, backup) = production();
        let group = &mut venue.group;
        if !is_original_up {
            group.stop(0);
        }
        let copy = start_copy(group, backup, 9, &[2, 3]);
        let refused = promote(group, copy, AcceptedLoss::Unknown).unwrap_err();
        assert!(refused.contains(expected), "{refused}");
        assert!(group.await_leader() < copy);
    }
}

/// Story: the only node of production that a restored backup could reach had joined after the backup. It was not probed, although
/// `cluster.nodes` listed it.
#[test]
fn a_promotion_probes_configured_nodes_that_joined_after_the_backup() {
    let mut venue = Venue::with_standby();
    let group = &mut venue.group;
    group.stop(0);
    let backup = restored(&group.nodes[0].disk);
    let leader = group.await_leader();
    join(group, leader, 5, &[1, 2, 3, 4, 5]);
    group.network.partition(&[host(9)], &[2, 3, 4].map(host));
    let copy = start_copy(group, backup, 9, &[2, 3, 4, 5]);
    let refused = promote(group, copy, AcceptedLoss::Unknown).unwrap_err();
    assert!(refused.contains("node 5 is alive"), "{refused}");
    group.network.partition(&[host(9)], &[host(5)]);
    promote(group, copy, AcceptedLoss::Unknown).unwrap();
    leads(group, copy);
}

/// Story: a standby had lost only its link to the leader. It was promoted, although the follower that it reached knew the leader.
#[test]
fn a_node_is_not_promoted_while_a_peer_reports_a_leader() {
    let mut venue = Venue::with_standby();
    let group = &mut venue.group;
    let reached = (group.await_leader() + 1) % STANDBY;
    let unreached = (0..STANDBY).filter(|at| *at != reached);
    let unreached: Vec<_> = unreached.map(|at| host(at as u8 + 1)).collect();
    group.network.partition(&unreached, &[host(4)]);
    group.run_for(LONG);
    let refused = promote(group, STANDBY, AcceptedLoss::Unknown).unwrap_err();
    assert!(refused.contains("reports that node"), "{refused}");
    venue.trade();
}

/// Story: a drill was promoted behind a firewall. When the firewall was opened, all nodes of production were fenced.
#[test]
fn a_drill_neither_fences_nor_joins_production() {
    // On another address, and on that of node 1, which production dials.
    for address in [9, 1] {
        let (mut venue, backup) = production();
        let group = &mut venue.group;
        group.stop(0);
        let journal = backup.open_folder(JOURNAL_DIRECTORY).unwrap();
        Drill::mark(&journal, ClusterId([7; 16])).unwrap();
        group
            .network
            .partition(&[host(address)], &[host(2), host(3)]);
        let drill = start_copy(group, backup, address, &[2, 3]);
        promote(group, drill, AcceptedLoss::Unknown).unwrap();
        leads(group, drill);
        group.network.heal_all();
        group.run_for(2 * LONG);
        // A node that exits fails the test.
        assert!(serves(group, drill) && (serves(group, 1) || serves(group, 2)));
        let refused = group.nodes[1].counter(CounterId::PeerRejections);
        assert_eq!(refused > 0, address == 1, "only production dials");
        assert!(group.view(drill).drill);
        let refused = step(group, drill, &add_standby(None)).unwrap_err();
        assert!(refused.contains("drill"), "{refused}");
    }
}

/// Regression: a restored node started from a snapshot, which has no membership, and used the nodes
/// in its configuration instead.
#[test]
fn a_restored_node_finds_the_membership_before_its_snapshot() {
    let mut venue = Venue::with_standby();
    let leader = venue.group.await_leader();
    waste_an_id(&mut venue.group, leader);
    venue.trade();
    let group = &mut venue.group;
    group.await_convergence();
    stop_with_snapshot(group, leader);
    group.nodes.iter_mut().for_each(|node| node.lose_power());
    let all = group.nodes[STANDBY].config.cluster.nodes.clone();
    let node = &mut group.nodes[leader];
    node.config.cluster.nodes = all;
    node.disk = restored(&node.disk);
    node.start();
    let members = group.view(leader).members;
    assert!(
        members
            .iter()
            .map(|member| member.standby)
            .eq([false, false, false, true]),
        "{members:?}"
    );
    promote(group, leader, AcceptedLoss::Unknown).unwrap();
    leads(group, leader);
    assert_eq!(step(group, leader, &add_standby(None)).unwrap().node, 6);
}

/// Regression: after a promotion, the id of a removed standby was offered again. The new node
/// mistook the old one's log entries for its own, and exited with a false split brain alarm.
#[test]
fn a_removed_node_id_is_not_reused_after_a_promotion() {
    let mut venue = Venue::with_standby();
    let leader = venue.group.await_leader();
    waste_an_id(&mut venue.group, leader);
    venue.group.await_convergence();
    venue.lose_site();
    venue.promote("it burned").unwrap();
    let group = &mut venue.group;
    leads(group, STANDBY);
    group.stop(STANDBY);
    group.nodes[STANDBY].start();
    leads(group, STANDBY);
    assert_eq!(step(group, STANDBY, &add_standby(None)).unwrap().node, 6);
    let refused = step(group, STANDBY, &add_standby(Some(5))).unwrap_err();
    assert!(refused.contains("never reused"), "{refused}");
}

/// Every quorum of two voters contains the survivor, so no acknowledged record is lost.
#[test]
fn the_survivor_of_two_voters_is_promoted_without_accepting_a_loss() {
    let mut group = Group::of(&[1, 2], |_| ());
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    group.await_convergence();
    group.nodes[0].running = None;
    group.run_for(LONG);
    let view = promote(&mut group, 1, AcceptedLoss::Records(0)).unwrap();
    assert!(view.loss_known, "{view:?}");
}

/// Story: the link to the standby failed just before `switch-site`. The change began, and three healthy voters stopped.
#[test]
fn a_switch_to_a_standby_that_has_just_failed_is_refused() {
    let mut venue = Venue::with_standby();
    let group = &mut venue.group;
    let leader = group.await_leader();
    assert_eq!(group.view(leader).switch_refused, None);
    group.network.partition(&[1, 2, 3].map(host), &[host(4)]);
    let refused = switch(group, leader, 4).unwrap_err();
    assert_eq!(refused.code, ProblemCode::Refused, "{refused:?}");
    venue.trade();
}

/// Story: a switch that had begun was reported as refused. The operator repeated it, and that moved the cluster back.
#[test]
fn a_switch_that_has_begun_is_never_refused_and_can_be_repeated() {
    let mut venue = Venue::with_standby();
    let group = &mut venue.group;
    let leader = group.await_leader();
    assert_eq!(
        switch(group, leader, 9).unwrap_err().code,
        ProblemCode::NotFound
    );
    // The standby responds to the probe, but cannot store the first entry of the change.
    group.nodes[STANDBY].hanging = Some(AgentName::Journal);
    for _ in 0..2 {
        let unconfirmed = switch(group, leader, 4).unwrap_err();
        assert_eq!(unconfirmed.code, ProblemCode::TimedOut, "{unconfirmed:?}");
    }
    group.nodes[STANDBY].hanging = None;
    leads(group, STANDBY);
    group.await_convergence();
    for at in [STANDBY, leader] {
        let view = switch(group, at, 4).unwrap();
        assert_eq!((view.moved, view.to, view.voters), (false, 4, vec![4]));
    }
}

/// Story: under `replicated`, a switch to a site with one node left acknowledged orders in the memory of one machine.
#[test]
fn a_switch_to_one_voter_makes_the_policy_durable() {
    let mut group =
        Group::with(|config| config.acknowledge.policy = AcknowledgementPolicy::Replicated);
    let leader = group.await_leader();
    join(&mut group, leader, 4, &[1, 2, 3, 4]);
    assert_eq!(group.view(leader).policy, ClusterPolicy::Replicated);
    assert_eq!(
        switch(&mut group, leader, 4).unwrap().policy,
        ClusterPolicy::Durable
    );
    leads(&mut group, STANDBY);
    let mut clients = group.log_in_at(STANDBY, Default::default());
    group.trade(&mut clients, 1);
    group.nodes[STANDBY].lose_power();
    group.nodes[STANDBY].start();
    leads(&mut group, STANDBY);
    let mut clients = group.log_in_at(STANDBY, clients.map(|client| client.messages));
    group.trade(&mut clients, 2);
}

/// Regression: the second standby's configuration did not list the first. It dropped that address
/// when its peers sent it, because its log did not contain that node yet. `switch-site` was
/// refused, with the advice to start a node that was running.
#[test]
fn standbys_connect_without_configured_addresses() {
    let mut venue = Venue::with_standby();
    let group = &mut venue.group;
    let leader = group.await_leader();
    join(group, leader, 5, &[1, 2, 3, 5]);
    group.run_for(LONG);
    assert_eq!(switch(group, leader, 5).unwrap().voters, [4, 5]);
}
