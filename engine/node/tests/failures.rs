//! Nodes of a group lose a disk, their memory or their state.

use super::by_hand::formatted;
use super::group::Group;
use super::recovery::ACCEPT_ANY_LOSS;
use lockstep_api::admin::protocol::{
    AcceptLoss, AcceptedLoss, Command, NodeRole, Outcome, ProblemCode,
};
use lockstep_api::config::{AcknowledgementPolicy, AgentName, JOURNAL_DIRECTORY, ThreadConfig};
use lockstep_core::image::{ImageSink, Section};
use lockstep_core::{Capacity, StateMachine};
use lockstep_journal::folder;
use lockstep_journal::storage::Storage;
use lockstep_runtime::counters::CounterId;
use lockstep_runtime::fatal::ExitCode;
use lockstep_storage::snapshot::Shadow;
use std::time::Duration;

const MS: usize = 1;

fn pass(group: &mut Group, steps: usize) {
    (0..steps).for_each(|_| group.step());
}

/// A node whose disk was replaced came back under its old number with an empty journal, and its vote helped a node without
/// the newest orders to lead.
#[test]
fn a_node_that_lost_its_disk_never_comes_back_under_its_number() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    let leader = group.leader().unwrap();
    let (lost, other) = ((leader + 1) % 3, (leader + 2) % 3);
    group.nodes[lost].lose_power();
    group.nodes[lost].disk = formatted(1, 77);
    group.nodes[lost].may_end = true;
    group.nodes[lost].start();
    group.run("the end of the new node", |group| {
        group.nodes[lost].ended.is_some()
    });
    let fatal = group.nodes[lost].ended.take().unwrap();
    assert_eq!(fatal.code, ExitCode::OtherJournal);
    assert!(
        fatal.message.contains("lockstep cluster replace"),
        "{fatal}"
    );

    // Also if only one node is left that can say so.
    group.nodes[other].running = None;
    group.nodes[lost].start();
    group.run("the end of the new node", |group| {
        group.nodes[lost].ended.is_some()
    });
    group.nodes[other].start();
    group.run("a leader", |group| group.leader().is_some());
}

/// Two nodes cannot know whether the third one had another journal: they wait until all have met.
#[test]
fn a_new_group_begins_when_every_node_has_met_every_other_one() {
    let mut group = Group::new();
    group.nodes[2].running = None;
    pass(&mut group, 2_000 * MS);
    assert_eq!(group.leader(), None);
    let view = group.view(0);
    assert_eq!(view.members[0].problems, ["bootstrapping"]);
    group.nodes[2].start();
    group.run("a leader", |group| group.leader().is_some());
    // From now on a majority is enough, also after a restart.
    pass(&mut group, 100 * MS);
    (0..3).for_each(|at| group.nodes[at].running = None);
    (0..2).for_each(|at| group.nodes[at].start());
    group.run("a leader", |group| group.leader().is_some());
}

/// S12: after a power cut of all machines, what only their memory had is gone, and nobody may pretend otherwise.
#[test]
fn a_group_that_forgot_stands_still_until_an_operator_accepts_the_loss() {
    let mut group = Group::with(|config| {
        config.acknowledge.policy = AcknowledgementPolicy::Replicated;
    });
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    pass(&mut group, 200 * MS);

    // One node alone catches up by itself.
    let one = (group.leader().unwrap() + 1) % 3;
    group.nodes[one].lose_power();
    group.nodes[one].start();
    group.trade(&mut clients, 2);
    group.agree();
    pass(&mut group, 200 * MS);
    assert_eq!(group.view(one).role, NodeRole::Follower);

    group.nodes.iter_mut().for_each(|node| {
        node.lose_power();
        node.start();
    });
    pass(&mut group, 4_000 * MS);
    assert_eq!(group.leader(), None);
    let view = group.view(0);
    let forgot = |problems: &Vec<String>| problems.iter().any(|name| name == "possible data loss");
    assert!(
        view.members.iter().all(|member| forgot(&member.problems)),
        "{view:?}"
    );
    let last = |at: usize| view.members[at].last.unwrap();
    let longest = (0..3).max_by_key(|at| last(*at)).unwrap();
    for shorter in (0..3).filter(|at| last(*at) < last(longest)) {
        let Outcome::Error(refused) = group.command(shorter, ACCEPT_ANY_LOSS) else {
            panic!("more was lost than necessary");
        };
        assert_eq!(refused.code, ProblemCode::Refused);
    }
    // Story: the flag was a switch here, and accepted any loss.
    let records = AcceptedLoss::Records(u64::MAX);
    let limited = group.command(longest, Command::AcceptLoss(AcceptLoss { records }));
    let is_refused =
        matches!(&limited, Outcome::Error(why) if why.message.contains("--accept-loss unknown"));
    assert!(is_refused, "{limited:?}");
    let accepted = group.command(longest, ACCEPT_ANY_LOSS);
    assert!(matches!(accepted, Outcome::Ok(_)), "{accepted:?}");
    let mut clients = group.log_in(clients.map(|client| client.told));
    group.trade(&mut clients, 3);
    group.agree();
    let Outcome::Error(refused) = group.command(0, ACCEPT_ANY_LOSS) else {
        panic!("a loss was accepted without need");
    };
    assert_eq!(refused.code, ProblemCode::Refused);
}

#[derive(Default)]
struct Image(Vec<(Section, Vec<u8>)>);

impl ImageSink for Image {
    fn section(&mut self, section: Section) {
        self.0.push((section, Vec::new()));
    }
    fn bytes(&mut self, bytes: &[u8]) {
        self.0.last_mut().unwrap().1.extend_from_slice(bytes);
    }
}

/// One bit of the digest is another one, as after any event that was different.
#[allow(clippy::needless_pass_by_value)] // `start_with` gives it the machine.
fn flipped(machine: StateMachine) -> StateMachine {
    let mut image = Image::default();
    machine.write_image(&mut image);
    let digest = machine.digest().to_le_bytes();
    let position = &mut image.0[0].1;
    let at = position
        .windows(8)
        .position(|bytes| bytes == digest)
        .unwrap();
    position[at] ^= 1;
    let sections: Vec<_> = image.0.iter().map(|(s, bytes)| (*s, &bytes[..])).collect();
    StateMachine::load_image(Capacity::default(), &sections).unwrap()
}

/// One bit of an order in the book is another one. No event tells of it until the order trades.
#[allow(clippy::needless_pass_by_value)]
fn flipped_in_book(machine: StateMachine) -> StateMachine {
    let mut image = Image::default();
    machine.write_image(&mut image);
    let books = image
        .0
        .iter_mut()
        .find(|(section, _)| *section == Section::Books);
    let books = &mut books.unwrap().1;
    let name = b"a resting ordr";
    let found = books.windows(name.len()).position(|bytes| bytes == name);
    books[found.unwrap()] ^= 1;
    let sections: Vec<_> = image.0.iter().map(|(s, bytes)| (*s, &bytes[..])).collect();
    StateMachine::load_image(Capacity::default(), &sections).unwrap()
}

/// Story: a bit flipped in a node's memory, in an order that rested for weeks. All digests agreed, because nothing had happened to
/// the order, and then the node with the wrong price was the leader.
#[test]
fn a_bit_that_flips_in_memory_is_found_before_the_order_trades() {
    let mut group = Group::with(|config| {
        let thread = config.threads[0].clone();
        config.threads.push(ThreadConfig {
            agents: vec![AgentName::Snapshot],
            ..thread
        });
    });
    let [mut alice, _] = group.log_in(Default::default());
    alice.named_order(1, b'B', *b"a resting ordr");
    group.run("an order", |_| alice.hear().ends_with(b"A"));
    group.agree();
    let passes = |group: &Group, at: usize| group.nodes[at].counter(CounterId::ScrubPasses);
    group.run("two passes of each node", |group| {
        (0..3).all(|at| passes(group, at) >= 2)
    });
    let wrong = (group.leader().unwrap() + 1) % 3;
    group.nodes[wrong].running = None;
    group.nodes[wrong].start_with(flipped_in_book);
    group.nodes[wrong].may_end = true;
    let found = group.run("the end of the wrong node", |group| {
        group.nodes[wrong].ended.is_some()
    });
    assert!(found < Duration::from_secs(5), "{found:?}");
    let fatal = group.nodes[wrong].ended.take().unwrap();
    assert_eq!(fatal.code, ExitCode::Diverged);
    assert!(fatal.message.contains("a session from 1 on"), "{fatal}");
    group.nodes[wrong].start();
    group.agree();
    let before = passes(&group, wrong);
    group.run("a further pass", |group| passes(group, wrong) > before);
}

/// A node with a wrong state was found when it started the next time. Until then it could lead, and answer clients.
#[test]
fn a_node_with_another_state_halts_before_it_answers_anybody() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    group.agree();
    let wrong = (group.leader().unwrap() + 1) % 3;
    let halt = |group: &mut Group| {
        group.nodes[wrong].may_end = true;
        group.run("the end of the wrong node", |group| {
            group.nodes[wrong].ended.is_some()
        });
        let fatal = group.nodes[wrong].ended.take().unwrap();
        assert_eq!(fatal.code, ExitCode::Diverged);
        assert!(fatal.message.contains("the same after batch"), "{fatal}");
    };
    group.nodes[wrong].running = None;
    group.nodes[wrong].start_with(flipped);
    halt(&mut group);
    group.trade(&mut clients, 2);

    // It leads before anybody can compare: the others were away. It must not serve clients.
    group.nodes[wrong].start();
    group.agree();
    let others = [(wrong + 1) % 3, (wrong + 2) % 3];
    (0..3).for_each(|at| group.nodes[at].running = None);
    group.nodes[wrong].start_with(flipped);
    group.nodes[others[0]].start();
    for _ in 0..3_000 {
        group.step();
        assert_eq!(
            group.leader(),
            None,
            "clients were served by one of two nodes that differ"
        );
    }
    group.nodes[others[1]].start();
    halt(&mut group);
    let mut clients = group.log_in(clients.map(|client| client.told));
    group.trade(&mut clients, 3);
    group.nodes[wrong].start();
    group.agree();
}

/// Stops a node and takes a snapshot of its state. Returns the index of the last batch in it.
pub fn stop_with_snapshot(group: &mut Group, at: usize) -> u64 {
    let committed = group.nodes[at].status().unwrap().commit_index();
    // A snapshot serves only if the stream files are complete.
    group.stop(at);
    let journal = group.nodes[at].disk.open_folder(JOURNAL_DIRECTORY).unwrap();
    let meta = folder::read_meta(&journal).unwrap();
    let mut tell = |line: &str| panic!("{line}");
    let shadow = Shadow::start(&journal, &meta, Capacity::default(), &mut tell);
    let mut shadow = shadow.unwrap();
    while shadow.follow(committed.0, 100).unwrap() > 0 {}
    shadow.save().unwrap();
    committed.0
}

/// The others had taken snapshots and started again while a node was away. Each knew the terms of its log only since its
/// snapshot, so nobody could send the node what it lacked, although all of it was in their journals.
#[test]
fn a_node_that_was_away_for_long_gets_what_it_lacks() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    group.agree();
    let away = (group.leader().unwrap() + 1) % 3;
    let left_at = group.nodes[away].status().unwrap().commit_index();
    group.nodes[away].running = None;
    (2..=5).for_each(|trades| group.trade(&mut clients, trades));
    group.agree();
    for at in (0..3).filter(|at| *at != away) {
        let taken_at = stop_with_snapshot(&mut group, at);
        assert!(
            taken_at > left_at.0 + 1,
            "the snapshot is later than what the node has"
        );
        group.nodes[at].start();
    }
    let mut clients = group.log_in(clients.map(|client| client.told));
    group.trade(&mut clients, 6);
    group.nodes[away].start();
    group.agree();
}

/// S3, S13: the leader's disk or engine hung while its heartbeats went on, and nobody took over.
#[test]
fn a_leader_that_hangs_in_one_part_hands_over() {
    for part in [AgentName::Journal, AgentName::Engine] {
        let mut group = Group::new();
        let mut clients = group.log_in(Default::default());
        group.trade(&mut clients, 1);
        let before = group.leader().unwrap();
        group.nodes[before].hanging = Some(part);
        let [buyer, _] = &mut clients;
        buyer.order(2, b'B');
        buyer.hear();
        let gap = group.run("another leader", |group| {
            group.leader().is_some_and(|leader| leader != before)
        });
        assert!(gap.as_millis() < 600, "{part:?}: {gap:?}");
        let told = clients.map(|client| client.told);
        let mut clients = group.log_in(told);
        // The order that is in doubt is sent again.
        group.trade(&mut clients, 2);
        group.nodes[before].hanging = None;
        group.agree();
    }
}
