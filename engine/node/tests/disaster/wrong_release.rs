//! What clients were told is the reference (decision 0127). The wrong release matches differently only once a rule is
//! deployed.
//!
//! Regression: two such nodes outvoted the leader, and traded on. After a rollback the correct release replayed their
//! log differently, and traded on too: an acknowledged order was gone, and a filled one traded again.

use crate::support::client::Client;
use crate::support::harness::Cluster;
use crate::support::rules::{ENABLE, apply, deploy, order};
use lockstep_config::{AgentName, JOURNAL_DIRECTORY};
use lockstep_core::{Capacity, StateMachine};
use lockstep_journal::directory::{HardState, HardStateFile, read_meta};
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::storage::Storage;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::platform::Platform;
use lockstep_storage::replay::Replayer;
use lockstep_storage::snapshot::{SnapshotSink, StateCopy};
use std::time::Duration;

/// The rule rejects this quantity, and the wrong release accepts it.
const RESTRICTED: u32 = 13;
const STABILIZATION_TIME: Duration = Duration::from_secs(2);

struct Venue {
    cluster: Cluster,
    client: Client,
    /// The leader, and the two followers.
    nodes: [usize; 3],
}

impl Venue {
    /// `is_wrong`: which of [`Self::nodes`] run the wrong release.
    fn new(is_wrong: [bool; 3]) -> Self {
        let mut cluster = Cluster::new();
        let leader = cluster.await_leader();
        let nodes = [0, 1, 2].map(|step| (leader + step) % 3);
        for (at, is_wrong) in nodes.into_iter().zip(is_wrong) {
            cluster.stop(at);
            start(&mut cluster, at, is_wrong);
            cluster.run_for(STABILIZATION_TIME);
        }
        let current = cluster.await_leader();
        if current != leader {
            cluster.admin(current, &format!(r#"{{"transfer_leadership":{{"to":{}}}}}"#, leader + 1));
        }
        cluster.run("the first leader", |cluster| cluster.leader() == Some(leader));
        let [mut client, _] = cluster.log_in(Default::default());
        // Under a rule, the first order would add the rule's state to the digest.
        assert_eq!(order(&mut cluster, &mut client, 1), 'A');
        apply(&mut cluster, leader, ENABLE);
        deploy(&mut cluster, leader, &format!("reject restricted if quantity == {RESTRICTED}"));
        cluster.run_for(STABILIZATION_TIME);
        Self { cluster, client, nodes }
    }

    fn order(&mut self, quantity: u32) -> char {
        order(&mut self.cluster, &mut self.client, quantity)
    }

    fn kill_all(&mut self) {
        self.cluster.nodes.iter_mut().for_each(|node| node.running = None);
    }

    fn await_halt(&mut self, at: usize) -> Fatal {
        self.cluster.nodes[at].may_exit = true;
        self.cluster.run("the outvoted node to exit", |cluster| cluster.nodes[at].exit.is_some());
        self.cluster.nodes[at].may_exit = false;
        let fatal = self.cluster.nodes[at].exit.take().unwrap();
        assert_eq!(fatal.code, ExitCode::Diverged, "{fatal}");
        fatal
    }

    /// Whether the venue is cancel-only on a new timeline, once it is stable.
    fn is_suspended(&mut self) -> bool {
        self.cluster.run_for(STABILIZATION_TIME);
        let leader = self.cluster.await_leader();
        let is_suspended = self.cluster.nodes[leader].status().unwrap().suspension.is_suspended();
        let [client, _] = self.cluster.log_in(Default::default());
        assert_eq!(client.accepted.unwrap().0 != self.client.accepted.unwrap().0, is_suspended, "a new session");
        is_suspended
    }

    /// Takes a snapshot of a stopped node with the release that is installed there.
    fn take_snapshot(&self, at: usize, index: u64) -> Result<(), Fatal> {
        let node = &self.cluster.nodes[at];
        let journal = node.disk.open_directory(JOURNAL_DIRECTORY).unwrap();
        let state_copy =
            StateCopy::start(&journal, &read_meta(&journal).unwrap(), node.machine.capacity(), &mut |_| ());
        let mut state_copy = state_copy?.clustered(true);
        while state_copy.follow(index, 100)? > 0 {}
        state_copy.save().map(drop)
    }

    /// As `admin restart` does.
    fn roll_back(&mut self, at: usize) {
        self.cluster.await_convergence();
        let index = self.cluster.nodes[at].status().unwrap().applied_index().0;
        self.cluster.stop(at);
        self.take_snapshot(at, index).unwrap();
        start(&mut self.cluster, at, false);
        self.cluster.run_for(STABILIZATION_TIME);
    }
}

fn start(cluster: &mut Cluster, at: usize, is_wrong: bool) {
    cluster.nodes[at].machine.set_ignores_order_rule(is_wrong);
    cluster.nodes[at].start();
}

#[test]
#[ignore = "slow: CI runs it"]
fn two_wrong_followers_that_outvote_the_leader_suspend_the_venue_and_all_three_roll_back() {
    let mut venue = Venue::new([false, true, true]);
    let [old, ..] = venue.nodes;
    assert_eq!(venue.order(RESTRICTED), 'J');
    venue.await_halt(old);
    assert!(venue.is_suspended());

    start(&mut venue.cluster, old, true);
    venue.nodes.into_iter().for_each(|at| venue.roll_back(at));
    venue.cluster.await_leader();
    venue.cluster.resume_trading();
    [venue.client, _] = venue.cluster.log_in(Default::default());
    venue.client.quantity = RESTRICTED;
    venue.client.order(9, b'B');
    venue.cluster.run("the rule's reject", |_| venue.client.poll().ends_with(b"J"));
    assert!(!venue.is_suspended());
    venue.cluster.await_convergence();
}

#[test]
fn a_wrong_leader_that_has_answered_exits_only_after_the_venue_is_suspended() {
    let mut venue = Venue::new([true, false, false]);
    let [leader, follower, _] = venue.nodes;
    assert_eq!(venue.order(RESTRICTED), 'A');
    venue.await_halt(leader);
    venue.cluster.run_for(Duration::from_millis(20));
    assert!(venue.cluster.nodes[follower].status().unwrap().suspension.is_suspended());
    start(&mut venue.cluster, leader, false);
    venue.cluster.await_convergence();
    assert!(venue.is_suspended());
}

#[test]
fn followers_find_in_the_log_that_a_dead_leader_has_answered_otherwise() {
    let mut venue = Venue::new([true, false, false]);
    let [leader, followers @ ..] = venue.nodes;
    followers.iter().for_each(|at| venue.cluster.nodes[*at].hanging = Some(AgentName::Engine));
    assert_eq!([venue.order(RESTRICTED), venue.order(1)], ['A', 'A']);
    venue.cluster.nodes[leader].running = None;
    venue.cluster.run_for(Duration::from_millis(10));
    followers.iter().for_each(|at| venue.cluster.nodes[*at].hanging = None);
    assert!(venue.is_suspended());
}

#[test]
fn a_leader_that_has_sent_other_bytes_suspends_the_venue() {
    let mut venue = Venue::new([false; 3]);
    let [leader, ..] = venue.nodes;
    venue.cluster.nodes[leader].hanging = Some(AgentName::Stream);
    assert_eq!(venue.order(1), 'A');
    let status = venue.cluster.nodes[leader].status().unwrap();
    status.streams.record(status.applied_index().0, 0xbad);
    assert!(venue.await_halt(leader).message.contains("output to clients"));
    assert!(venue.is_suspended());
}

#[test]
fn a_wrong_node_that_has_answered_no_client_suspends_nothing_even_if_it_is_elected() {
    let mut venue = Venue::new([false, true, false]);
    let [right, wrong, third] = venue.nodes;
    assert_eq!(venue.order(RESTRICTED), 'J');
    venue.await_halt(wrong);
    assert_eq!(venue.order(1), 'A');

    start(&mut venue.cluster, wrong, true);
    venue.cluster.nodes[third].running = None;
    let leads = |cluster: &Cluster| cluster.nodes[wrong].status().unwrap().leading().is_some();
    let is_elected = (0..20).any(|_| {
        venue.cluster.run_for(STABILIZATION_TIME);
        if !leads(&venue.cluster) {
            venue.cluster.nodes[right].running = None;
            venue.cluster.nodes[right].start();
        }
        leads(&venue.cluster)
    });
    assert!(is_elected);
    assert_eq!(venue.cluster.leader(), None);
    venue.cluster.nodes[third].start();
    venue.await_halt(wrong);
    assert!(!venue.is_suspended());
}

#[test]
fn a_cluster_that_replays_otherwise_is_suspended_although_all_nodes_agree() {
    for is_digest_logged in [true, false] {
        let mut venue = Venue::new([true; 3]);
        assert_eq!(venue.order(RESTRICTED), 'A');
        if is_digest_logged {
            assert_eq!(venue.order(1), 'A');
            // This also removes the metrics files.
            venue.cluster.nodes.iter_mut().for_each(|node| node.lose_power());
        }
        venue.kill_all();
        (0..3).for_each(|at| start(&mut venue.cluster, at, false));
        assert!(venue.is_suspended(), "{is_digest_logged}");

        // The timeline has ended the contradiction.
        venue.cluster.resume_trading();
        [venue.client, _] = venue.cluster.log_in(Default::default());
        venue.kill_all();
        (0..3).for_each(|at| start(&mut venue.cluster, at, false));
        assert!(!venue.is_suspended());
    }
}

/// The nodes have stored a loss term that reached the leader of that term only after its first batch, as it died.
fn restart_with_late_loss_term(venue: &mut Venue) {
    let [leader, next, _] = venue.nodes;
    venue.cluster.admin(leader, &format!(r#"{{"transfer_leadership":{{"to":{}}}}}"#, next + 1));
    venue.cluster.run("the next leader", |cluster| cluster.leader() == Some(next));
    venue.cluster.await_convergence();
    let loss_term = venue.cluster.nodes[next].status().unwrap().leading().unwrap().0;
    for at in venue.nodes {
        venue.cluster.nodes[at].lose_power();
        let journal = venue.cluster.nodes[at].disk.open_directory(JOURNAL_DIRECTORY).unwrap();
        HardStateFile::update(&journal, &read_meta(&journal).unwrap(), |state| HardState { loss_term, ..state })
            .unwrap();
        start(&mut venue.cluster, at, false);
    }
}

#[test]
fn a_loss_term_that_began_without_a_timeline_is_raised_again() {
    let mut venue = Venue::new([true; 3]);
    assert_eq!([venue.order(RESTRICTED), venue.order(1)], ['A', 'A']);
    restart_with_late_loss_term(&mut venue);
    assert!(venue.is_suspended());
}

/// Regression: only a contradicted digest raised the loss term again. If the proof was a lost batch, the loss counted
/// as covered, and the venue traded on.
#[test]
fn a_late_loss_term_starts_one_timeline_without_other_evidence() {
    let mut venue = Venue::new([false; 3]);
    restart_with_late_loss_term(&mut venue);
    assert!(venue.is_suspended());
    let [before, _] = venue.cluster.log_in(Default::default());
    venue.kill_all();
    (0..3).for_each(|at| start(&mut venue.cluster, at, false));
    assert!(venue.is_suspended());
    let [after, _] = venue.cluster.log_in(Default::default());
    assert_eq!(before.accepted.unwrap().0, after.accepted.unwrap().0);
}

#[test]
fn a_rollback_from_snapshots_of_the_serving_release_loses_nothing() {
    let mut venue = Venue::new([true; 3]);
    assert_eq!(venue.order(RESTRICTED), 'A');
    venue.nodes.into_iter().for_each(|at| venue.roll_back(at));
    assert!(!venue.is_suspended());
    let [mut client, _] = venue.cluster.log_in(Default::default());
    client.cancel(2);
    venue.cluster.run("the cancel of the restricted order", |_| client.poll().ends_with(b"C"));
}

/// In a log of release 0.2.0, a leader's digests may contradict those of its predecessor.
#[test]
fn a_later_digest_that_matches_does_not_permit_a_snapshot() {
    let mut venue = Venue::new([true; 3]);
    assert_eq!([RESTRICTED, 1, 1, 1].map(|quantity| venue.order(quantity)), ['A'; 4]);
    venue.cluster.run_for(STABILIZATION_TIME);
    let journal = venue.cluster.nodes[0].disk.open_directory(JOURNAL_DIRECTORY).unwrap();
    let mut reader = JournalReader::new(journal.clone(), &read_meta(&journal).unwrap(), ReadOptions::ALL);
    let mut replayer = Replayer::new(StateMachine::new(Capacity::default())).clustered(true);
    let mut sink = SnapshotSink::new(&replayer.machine, Default::default(), Default::default());
    let mut matches = 0;
    while let Some(mut batch) = reader.next_batch().unwrap() {
        if replayer.difference().is_some() {
            batch.header.digest_index = replayer.machine.last_index().0;
            batch.header.digest = replayer.machine.digest();
            matches += 1;
        }
        sink.apply(&mut replayer, &batch).unwrap();
    }
    assert!(matches > 0 && replayer.difference().is_some());
}
