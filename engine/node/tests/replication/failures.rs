//! Replicas lose a disk or their memory, hang, or diverge.

use crate::support::environment::formatted;
use crate::support::harness::{Cluster, host_ip};
use crate::support::recovery::ACCEPT_ANY_LOSS;
use crate::support::snapshots::{Image, flipped, stop_with_snapshot};
use lockstep_admin_api::protocol::{AcceptLoss, AcceptedLoss, Command, NodeRole, Outcome, ProblemCode};
use lockstep_config::{AcknowledgementPolicy, AgentName, ThreadConfig};
use lockstep_core::image::Section;
use lockstep_core::{Capacity, StateMachine};
use lockstep_runtime::counters::CounterId;
use lockstep_runtime::fatal::ExitCode;
use std::assert_matches;
use std::time::Duration;

const MS: usize = 1;

fn run_steps(cluster: &mut Cluster, steps: usize) {
    (0..steps).for_each(|_| cluster.step());
}

/// Regression: a node with a replaced disk rejoined under its old id with an empty journal, and its
/// vote elected a node that lacked the newest orders.
#[test]
fn node_with_empty_disk_cannot_reuse_its_id() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    let leader = cluster.leader().unwrap();
    let lost = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    cluster.nodes[lost].lose_power();
    cluster.nodes[lost].disk = formatted(1, 77);
    cluster.nodes[lost].may_exit = true;
    cluster.nodes[lost].start();
    cluster.run("the new node to exit", |cluster| cluster.nodes[lost].exit.is_some());
    let fatal = cluster.nodes[lost].exit.take().unwrap();
    assert_eq!(fatal.code, ExitCode::OtherJournal);
    assert!(fatal.message.contains("lockstep cluster replace"), "{fatal}");

    // A single remaining peer is enough to reject it.
    cluster.nodes[other].running = None;
    cluster.nodes[lost].start();
    cluster.run("the new node to exit", |cluster| cluster.nodes[lost].exit.is_some());
    cluster.nodes[other].start();
    cluster.run("a leader", |cluster| cluster.leader().is_some());
}

/// Two nodes cannot know whether the third had an earlier journal, so bootstrapping waits until
/// every pair has completed a handshake.
#[test]
fn bootstrap_waits_for_all_nodes() {
    let mut cluster = Cluster::new();
    cluster.nodes[2].running = None;
    run_steps(&mut cluster, 2_000 * MS);
    assert_eq!(cluster.leader(), None);
    let view = cluster.view(0);
    assert_eq!(view.members[0].problems, ["bootstrapping"]);
    cluster.nodes[2].start();
    cluster.run("a leader", |cluster| cluster.leader().is_some());
    // From now on a quorum is enough, even after a restart.
    run_steps(&mut cluster, 100 * MS);
    (0..3).for_each(|at| cluster.nodes[at].running = None);
    cluster.nodes[0].start();
    run_steps(&mut cluster, 300 * MS);
    let problems = cluster.view(0).members.remove(0).problems;
    assert_eq!(problems, ["waiting for peers"]);
    cluster.nodes[1].start();
    cluster.run("a leader", |cluster| cluster.leader().is_some());
}

/// A power loss on all nodes loses the unsynced acknowledgements, and the cluster must not hide
/// that. A voter that does not return may have had more.
#[test]
fn possible_data_loss_blocks_election_until_accepted() {
    let mut cluster = Cluster::with(|config| {
        config.acknowledge.policy = AcknowledgementPolicy::Replicated;
    });
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    run_steps(&mut cluster, 200 * MS);

    // A single node that loses power catches up automatically.
    let one = (cluster.leader().unwrap() + 1) % 3;
    cluster.nodes[one].lose_power();
    cluster.nodes[one].start();
    cluster.trade(&mut clients, 2);
    cluster.await_convergence();
    run_steps(&mut cluster, 200 * MS);
    assert_eq!(cluster.view(one).role, NodeRole::Follower);

    cluster.nodes.iter_mut().for_each(|node| node.lose_power());
    cluster.nodes[..2].iter_mut().for_each(|node| node.start());
    run_steps(&mut cluster, 4_000 * MS);
    assert_eq!(cluster.leader(), None);
    let view = cluster.view(0);
    let has_data_loss = |problems: &Vec<String>| problems.iter().any(|name| name == "possible data loss");
    assert!(view.members[..2].iter().all(|member| has_data_loss(&member.problems)), "{view:?}");
    let last = |at: usize| view.members[at].last.unwrap();
    let longest = (0..2).max_by_key(|at| last(*at)).unwrap();
    for shorter in (0..2).filter(|at| last(*at) < last(longest)) {
        let Outcome::Error(refused) = cluster.command(shorter, ACCEPT_ANY_LOSS) else {
            panic!("more was lost than necessary");
        };
        assert_eq!(refused.code, ProblemCode::Refused);
    }
    // Regression: the flag was a boolean here, and accepted any loss.
    let records = AcceptedLoss::Records(u64::MAX);
    let limited = cluster.command(longest, Command::AcceptLoss(AcceptLoss { records }));
    let is_refused = matches!(&limited, Outcome::Error(reason) if reason.message.contains("--accept-loss unknown"));
    assert!(is_refused, "{limited:?}");
    let accepted = cluster.command(longest, ACCEPT_ANY_LOSS);
    assert_matches!(accepted, Outcome::Ok(_));
    let mut clients = cluster.log_in(clients.map(|client| client.messages));
    cluster.trade(&mut clients, 3);
    cluster.await_convergence();
    let Outcome::Error(refused) = cluster.command(0, ACCEPT_ANY_LOSS) else {
        panic!("a loss was accepted without need");
    };
    assert_eq!(refused.code, ProblemCode::Refused);
}

/// Flips one bit of a resting order. No event reveals that until the order trades.
#[allow(clippy::needless_pass_by_value)]
fn flipped_in_book(machine: StateMachine) -> StateMachine {
    let mut image = Image::default();
    machine.write_image(&mut image);
    let books = image.0.iter_mut().find(|(section, _)| *section == Section::Books);
    let books = &mut books.unwrap().1;
    let name = b"a resting ordr";
    let found = books.windows(name.len()).position(|bytes| bytes == name);
    books[found.unwrap()] ^= 1;
    let sections: Vec<_> = image.0.iter().map(|(s, bytes)| (*s, &bytes[..])).collect();
    StateMachine::load_image(Capacity::default(), &sections).unwrap()
}

/// Regression: a bit flipped in the memory of an order that rested for weeks. All digests agreed,
/// because no event touched the order, and the node with the wrong price later became leader.
#[test]
fn scrub_detects_bit_flip_before_order_trades() {
    let mut cluster = Cluster::with(|config| {
        let thread = config.threads[0].clone();
        config.threads.push(ThreadConfig { agents: vec![AgentName::Snapshot], ..thread });
    });
    let [mut alice, _] = cluster.log_in(Default::default());
    alice.named_order(1, b'B', *b"a resting ordr");
    cluster.run("an order", |_| alice.poll().ends_with(b"A"));
    cluster.await_convergence();
    let passes = |cluster: &Cluster, at: usize| cluster.nodes[at].counter(CounterId::ScrubPasses);
    cluster.run("two passes of each node", |cluster| (0..3).all(|at| passes(cluster, at) >= 2));
    let wrong = (cluster.leader().unwrap() + 1) % 3;
    cluster.nodes[wrong].running = None;
    cluster.nodes[wrong].start_with(flipped_in_book);
    cluster.nodes[wrong].may_exit = true;
    let found = cluster.run("the wrong node to exit", |cluster| cluster.nodes[wrong].exit.is_some());
    assert!(found < Duration::from_secs(5), "{found:?}");
    let fatal = cluster.nodes[wrong].exit.take().unwrap();
    assert_eq!(fatal.code, ExitCode::Diverged);
    assert!(fatal.message.contains("a session from 1 on"), "{fatal}");
    cluster.nodes[wrong].start();
    cluster.await_convergence();
    let before = passes(&cluster, wrong);
    cluster.run("a further pass", |cluster| passes(cluster, wrong) > before);
}

/// Regression: divergence was detected only at the node's next start. Until then it could lead and
/// serve clients.
#[test]
fn diverged_node_exits_before_serving_clients() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    cluster.await_convergence();
    let wrong = (cluster.leader().unwrap() + 1) % 3;
    let halt = |cluster: &mut Cluster| {
        cluster.nodes[wrong].may_exit = true;
        cluster.run("the wrong node to exit", |cluster| cluster.nodes[wrong].exit.is_some());
        let fatal = cluster.nodes[wrong].exit.take().unwrap();
        assert_eq!(fatal.code, ExitCode::Diverged);
        assert!(fatal.message.contains("the same after batch"), "{fatal}");
    };
    cluster.nodes[wrong].running = None;
    cluster.nodes[wrong].start_with(flipped);
    halt(&mut cluster);
    cluster.trade(&mut clients, 2);

    // The diverged node may be elected before a third digest breaks the tie. It must not serve
    // clients.
    cluster.nodes[wrong].start();
    cluster.await_convergence();
    let others = [(wrong + 1) % 3, (wrong + 2) % 3];
    (0..3).for_each(|at| cluster.nodes[at].running = None);
    cluster.nodes[wrong].start_with(flipped);
    cluster.nodes[others[0]].start();
    for _ in 0..3_000 {
        cluster.step();
        assert_eq!(cluster.leader(), None, "clients were served by one of two nodes that differ");
    }
    cluster.nodes[others[1]].start();
    halt(&mut cluster);
    let mut clients = cluster.log_in(clients.map(|client| client.messages));
    cluster.trade(&mut clients, 3);
    cluster.nodes[wrong].start();
    cluster.await_convergence();
}

/// Regression: a node's peers took snapshots and restarted while it was down. Each knew its log's
/// terms only from its snapshot on, so the node could not catch up, although their journals had
/// every batch.
#[test]
fn follower_catches_up_from_before_peers_snapshots() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    cluster.await_convergence();
    let down = (cluster.leader().unwrap() + 1) % 3;
    let left_at = cluster.nodes[down].status().unwrap().commit_index();
    cluster.nodes[down].running = None;
    (2..=5).for_each(|trades| cluster.trade(&mut clients, trades));
    cluster.await_convergence();
    for at in (0..3).filter(|at| *at != down) {
        let taken_at = stop_with_snapshot(&mut cluster, at);
        assert!(taken_at > left_at.0 + 1, "the snapshot is later than what the node has");
        cluster.nodes[at].start();
    }
    let mut clients = cluster.log_in(clients.map(|client| client.messages));
    cluster.trade(&mut clients, 6);
    cluster.nodes[down].start();
    cluster.await_convergence();
}

/// Regression: the leader's disk or engine hung while its heartbeats continued, and no failover
/// happened.
#[test]
fn leader_with_hung_agent_transfers_leadership() {
    for part in [AgentName::Journal, AgentName::Engine] {
        let mut cluster = Cluster::new();
        let mut clients = cluster.log_in(Default::default());
        cluster.trade(&mut clients, 1);
        let before = cluster.leader().unwrap();
        cluster.nodes[before].hanging = Some(part);
        let [buyer, _] = &mut clients;
        buyer.order(2, b'B');
        buyer.poll();
        let gap = cluster.run("another leader", |cluster| cluster.leader().is_some_and(|leader| leader != before));
        assert!(gap.as_millis() < 600, "{part:?}: {gap:?}");
        let messages = clients.map(|client| client.messages);
        let mut clients = cluster.log_in(messages);
        // The client resends the in-doubt order.
        cluster.trade(&mut clients, 2);
        cluster.nodes[before].hanging = None;
        cluster.await_convergence();
    }
}

/// Regression: a silence of 2.5 s changed the leader, although the election timeout was 10 s. The leader closed its
/// silent connections after a second, and its followers took that for its death.
#[test]
fn only_a_silence_beyond_the_election_timeout_changes_the_leader() {
    let mut cluster = Cluster::with(|config| config.cluster.election_timeout_ms = 10_000);
    assert!(cluster.run("a leader", |cluster| cluster.leader().is_some()) < Duration::from_secs(1));
    let leader = cluster.await_leader();
    let term = cluster.view(leader).term;
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    for at in followers {
        cluster.network.cut(host_ip(cluster.nodes[at].id), host_ip(cluster.nodes[leader].id));
    }
    cluster.run_for(Duration::from_millis(2_500));
    cluster.network.heal_all();
    cluster.run_for(Duration::from_millis(500));
    assert_eq!((cluster.leader(), cluster.view(leader).term), (Some(leader), term));
    cluster.nodes[leader].hanging = Some(AgentName::Consensus);
    cluster.run_for(Duration::from_secs(15));
    assert!(followers.iter().any(|at| cluster.nodes[*at].status().unwrap().is_serving()));
}
