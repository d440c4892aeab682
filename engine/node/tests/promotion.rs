//! Who may go on alone, and what becomes of two nodes that both do.

use super::cut_off::{cut_off, host, leads, serves, until_done};
use super::group::Group;
use super::site::{STANDBY, Venue};
use lockstep_api::admin::protocol::{
    AcceptedLoss, AddNode, ChangeState, Command, Outcome, PromoteNode,
};
use lockstep_api::config::JOURNAL_DIRECTORY;
use lockstep_journal::folder::{HardStateLoad, read_meta};
use lockstep_journal::storage::Storage;
use lockstep_runtime::platform::Platform;
use std::time::Duration;

/// Longer than any election.
const LONG: Duration = Duration::from_secs(2);

/// An operator wants the node at `at` to go on alone, whatever is lost. Returns why it does not.
fn promote(group: &mut Group, at: usize) -> Option<String> {
    let asked = Command::PromoteNode(PromoteNode {
        fenced_by: "the others are silent".to_owned(),
        accept_loss: AcceptedLoss::Unknown,
        accept_clock: false,
        dry_run: false,
    });
    match group.command(at, asked) {
        Outcome::Ok(_) => None,
        Outcome::Error(problem) => Some(problem.message),
    }
}

/// Story: somebody exchanged the key file of the standby. After its next start, nobody accepted it. It looked as if its group were lost,
/// and it was promoted while the group traded.
#[test]
fn a_standby_with_a_wrong_key_does_not_go_on_alone() {
    let mut venue = Venue::with_standby();
    let group = &mut venue.group;
    let standby = &mut group.nodes[STANDBY];
    standby.running = None;
    standby.key = b"the key of last year";
    standby.start();
    group.run_for(LONG);
    let why = promote(group, STANDBY).expect("it went on alone");
    assert!(why.contains("does not accept this one"), "{why}");
    assert!(why.contains("another group key"), "{why}");
    venue.trade();
}

/// Story: a copy of the standby's folder was started on another machine, to look at it. Nobody accepted the copy, because the standby itself
/// was connected. So the copy believed that its group was lost.
#[test]
fn a_stray_copy_of_a_standby_does_not_go_on_alone() {
    let mut venue = Venue::with_standby();
    let group = &mut venue.group;
    group.stop(STANDBY);
    let copy = group.nodes[STANDBY].disk.copy();
    group.nodes[STANDBY].start();
    group.agree();
    group.add(9, &[1, 2, 3, 9]);
    let stray = group.nodes.last_mut().unwrap();
    stray.running = None;
    stray.disk = copy;
    stray.config.cluster.node = 4;
    let mut members = stray.config.cluster.nodes.iter_mut();
    members.find(|member| member.node == 9).unwrap().node = 4;
    stray.start();
    group.run_for(LONG);
    let why = promote(group, STANDBY + 1).expect("it went on alone");
    assert!(why.contains("does not accept this one"), "{why}");
    assert!(
        why.contains("a node with our number runs elsewhere"),
        "{why}"
    );
    venue.trade();
}

fn lineage(group: &Group, at: usize) -> u64 {
    let journal = group.nodes[at].disk.open_folder(JOURNAL_DIRECTORY).unwrap();
    let meta = read_meta(&journal).unwrap();
    let load = HardStateLoad::read(&journal, &meta).unwrap();
    load.state.group.lineage
}

/// Story: a standby was copied to a second machine, and both were promoted within the same minutes. Both had the same number for their new
/// history, so nobody noticed that their logs were different ones.
#[test]
fn two_copies_of_one_node_never_begin_the_same_history() {
    let mut venue = Venue::with_standby();
    venue.lose_site();
    let group = &mut venue.group;
    group.stop(STANDBY);
    let copy = group.nodes[STANDBY].disk.copy();
    let now_ns = group.nodes[STANDBY].machine.wall_ns();
    let mut begun = Vec::new();
    for disk in [copy.copy(), copy] {
        let node = &mut group.nodes[STANDBY];
        // Each copy is on a machine of its own, without the other one's memory.
        node.lose_power();
        node.disk = disk;
        node.machine.set_wall_ns(now_ns);
        node.start();
        group.run_for(Duration::from_millis(100));
        assert_eq!(promote(group, STANDBY), None);
        leads(group, STANDBY);
        begun.push(lineage(group, STANDBY));
    }
    assert!(begun[0] != 0 && begun[0] != begun[1], "{begun:x?}");
}

/// Story: two operators promoted a standby each, and both venues traded. The one that was promoted later ends when they meet, also if the other
/// one does not know it by its own file.
#[test]
fn of_two_promoted_standbys_the_later_one_ends() {
    const OTHER: usize = STANDBY + 1;
    for order in [[STANDBY, OTHER], [OTHER, STANDBY]] {
        let mut venue = Venue::with_standby();
        let group = &mut venue.group;
        let leader = group.await_leader();
        let asked = Command::AddNode(AddNode {
            node: Some(5),
            standby: true,
        });
        until_done(group, leader, &asked, ChangeState::AwaitingNode);
        group.add(5, &[1, 2, 3, 4, 5]);
        until_done(group, leader, &asked, ChangeState::Done);
        group.agree();
        group.network.partition(&[host(4)], &[host(5)]);
        venue.lose_site();
        let group = &mut venue.group;
        for at in order {
            assert_eq!(promote(group, at), None);
            leads(group, at);
            group.run_for(LONG);
        }
        let [first, second] = order;
        assert!(serves(group, first) && serves(group, second));
        group.nodes[second].may_end = true;
        group.network.heal_all();
        group.run("the end of the later one", |group| {
            group.nodes[second].running.is_none()
        });
        let why = group.nodes[second].ended.as_ref().unwrap().to_string();
        assert!(why.contains("cluster loss"), "{why}");
        let node = u64::from(group.nodes[second].number);
        group.run("the news", |group| {
            cut_off(group, first).contains(&(node, true))
        });
        venue.log_in_at(first);
        venue.trade();
    }
}

/// Story: the wrong node was promoted, and switched off again two seconds later. Then the right one was promoted, and traded. Weeks later the first one got its
/// power back. It had been promoted earlier, so the good group ended, and everything since then was undone.
#[test]
fn a_promotion_by_mistake_does_not_end_the_group_that_traded_since() {
    let mut venue = Venue::with_standby();
    let group = &mut venue.group;
    let mistaken = (group.leader().unwrap() + 1) % STANDBY;
    let all: Vec<_> = (1..=4).map(host).collect();
    group.network.partition(&all[..STANDBY], &all[STANDBY..]);
    (0..STANDBY)
        .filter(|at| *at != mistaken)
        .for_each(|at| group.nodes[at].running = None);
    group.run_for(LONG);
    assert_eq!(promote(group, mistaken), None);
    leads(group, mistaken);
    group.run_for(LONG);
    group.nodes[mistaken].running = None;
    assert_eq!(promote(group, STANDBY), None);
    leads(group, STANDBY);
    venue.log_in_at(STANDBY);
    (0..30).for_each(|_| venue.trade());

    let group = &mut venue.group;
    group.network.heal_all();
    let old = &mut group.nodes[mistaken];
    old.may_end = true;
    old.start();
    group.run("the end of the mistake", |group| {
        group.nodes[mistaken].running.is_none()
    });
    let why = group.nodes[mistaken].ended.as_ref().unwrap().to_string();
    assert!(why.contains("has gone on without"), "{why}");
    group.run_for(LONG);
    assert!(serves(group, STANDBY));
    venue.trade();
}
