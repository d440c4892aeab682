//! Nodes restart with a different data directory, configuration or policy. No acknowledged order
//! may be lost.

use crate::support::harness::Cluster;
use lockstep_admin_api::protocol::NodeRole;
use lockstep_config::{AcknowledgementPolicy, AgentName};
use std::time::Duration;

/// Longer than any election.
const LONG: Duration = Duration::from_secs(2);

#[track_caller]
fn assert_no_leader(cluster: &mut Cluster) {
    cluster.run_for(LONG);
    assert_eq!(cluster.leader(), None, "elected without an acknowledged order");
}

/// Regression: a node's data directory was restored from a backup. It lacked an order that it had
/// acknowledged since, and its vote elected a node that lacked the order too.
#[test]
fn restored_node_neither_votes_nor_counts_until_caught_up() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    cluster.await_convergence();
    let leader = cluster.leader().unwrap();
    let restored = (leader + 1) % 3;
    let behind = (leader + 2) % 3;
    let backup = cluster.nodes[restored].disk.backup();
    cluster.nodes[behind].running = None;
    cluster.trade(&mut clients, 2);

    cluster.nodes[leader].running = None;
    cluster.nodes[restored].lose_power();
    cluster.nodes[restored].disk = backup;
    cluster.nodes[restored].start();
    cluster.nodes[behind].start();
    assert_no_leader(&mut cluster);
    assert_eq!(cluster.view(restored).role, NodeRole::Recovering);

    cluster.nodes[leader].start();
    let mut clients = cluster.log_in(clients.map(|client| client.messages));
    cluster.trade(&mut clients, 3);
    cluster.await_convergence();
    // From now on it counts towards the quorum again.
    cluster.run_for(LONG);
    let third = (0..3).find(|at| *at != restored && Some(*at) != cluster.leader());
    cluster.nodes[third.unwrap()].running = None;
    cluster.trade(&mut clients, 4);
}

/// All hosts were replaced at once and their data directories copied. No node can verify that its
/// copy is current, so trading is suspended until an operator confirms it, and nothing is lost.
#[test]
fn copied_cluster_resumes_after_operator_confirms() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    let leader = cluster.leader().unwrap();
    for at in [1, 2, 3].map(|after| (leader + after) % 3) {
        cluster.stop(at);
    }
    for node in &mut cluster.nodes {
        node.lose_power();
        node.disk = node.disk.backup();
        node.start();
    }
    let leader = cluster.await_leader();
    assert!(cluster.view(leader).suspended);
    let mut clients = cluster.log_in(clients.map(|client| client.messages));
    cluster.trade(&mut clients, 2);
    cluster.await_convergence();
}

/// Regression: a one-node cluster waited forever for a peer to sync from, after its directory was
/// copied and after a power loss.
#[test]
fn one_node_cluster_resumes_from_its_own_log() {
    for policy in [AcknowledgementPolicy::Durable, AcknowledgementPolicy::Replicated] {
        let mut cluster = Cluster::of(&[1], |config| config.acknowledge.policy = policy);
        let mut clients = cluster.log_in(Default::default());
        cluster.trade(&mut clients, 1);
        cluster.run_for(LONG);
        for trades in 2..4 {
            let node = &mut cluster.nodes[0];
            node.lose_power();
            if trades == 2 {
                node.disk = node.disk.backup();
            }
            node.start();
            clients = cluster.log_in(clients.map(|client| client.messages));
            cluster.trade(&mut clients, trades);
            cluster.run_for(LONG);
        }
    }
}

/// Regression: a cluster of three was stopped, followers first. Two nodes were added to its
/// configuration, and all were started. The first node to stop and the two new ones formed a quorum
/// of five, and the entries that they lacked were lost.
#[test]
fn node_only_in_configuration_has_no_vote() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    cluster.await_convergence();
    let leader = cluster.leader().unwrap();
    let first = (leader + 1) % 3;
    let second = (leader + 2) % 3;
    cluster.stop(first);
    cluster.trade(&mut clients, 2);
    cluster.stop(second);
    cluster.stop(leader);

    let members = [1, 2, 3, 4, 5];
    cluster.add(4, &members);
    cluster.add(5, &members);
    let written = cluster.nodes[3].config.cluster.nodes.clone();
    for node in &mut cluster.nodes[..3] {
        node.config.cluster.nodes.clone_from(&written);
    }
    cluster.nodes[first].start();
    assert_no_leader(&mut cluster);

    cluster.nodes[second].start();
    let mut clients = cluster.log_in(clients.map(|client| client.messages));
    cluster.trade(&mut clients, 3);
}

/// Regression: under `replicated`, a node lost power and an unsynced order. The operator restarted
/// it with the policy `durable`. It treated its log as complete, and elected a node that lacked the
/// order too.
#[test]
fn policy_change_does_not_clear_possible_data_loss() {
    let mut cluster = Cluster::with(|config| {
        config.acknowledge.policy = AcknowledgementPolicy::Replicated;
    });
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    cluster.await_convergence();
    cluster.run_for(LONG);
    let leader = cluster.leader().unwrap();
    let lossy = (leader + 1) % 3;
    let behind = (leader + 2) % 3;
    cluster.nodes[behind].running = None;
    cluster.nodes[lossy].hanging = Some(AgentName::Journal);
    cluster.trade(&mut clients, 2);

    cluster.nodes[lossy].lose_power();
    cluster.nodes[lossy].hanging = None;
    cluster.nodes[leader].running = None;
    for node in &mut cluster.nodes {
        node.config.acknowledge.policy = AcknowledgementPolicy::Durable;
    }
    cluster.nodes[lossy].start();
    cluster.nodes[behind].start();
    assert_no_leader(&mut cluster);
    cluster.nodes[leader].start();
    let mut clients = cluster.log_in(clients.map(|client| client.messages));
    cluster.trade(&mut clients, 3);
}

/// Regression: a data directory was overwritten in place with an older copy, so nothing marked it
/// as a copy. The node voted, and the orders that it had acknowledged since were lost. Only its
/// peers can detect the rollback.
#[test]
fn peers_detect_in_place_rollback() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    cluster.await_convergence();
    let leader = cluster.leader().unwrap();
    let restored = (leader + 1) % 3;
    let behind = (leader + 2) % 3;
    cluster.stop(restored);
    let backup = cluster.nodes[restored].disk.copy();
    cluster.nodes[restored].start();
    cluster.run_for(LONG);
    cluster.nodes[behind].running = None;
    cluster.trade(&mut clients, 2);
    cluster.stop(restored);
    cluster.nodes[leader].running = None;

    cluster.nodes[restored].disk = backup;
    cluster.nodes[restored].start();
    cluster.nodes[behind].start();
    assert_no_leader(&mut cluster);
    cluster.nodes[leader].start();
    let mut clients = cluster.log_in(clients.map(|client| client.messages));
    cluster.trade(&mut clients, 3);
    cluster.await_convergence();
}

/// Regression: node 3's configuration omitted node 1, which it had to dial. That went unnoticed
/// until node 2 died and quorum was lost.
#[test]
fn node_learns_addresses_from_peers() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    cluster.await_convergence();
    cluster.stop(2);
    let members = &mut cluster.nodes[2].config.cluster.nodes;
    members.retain(|member| member.node != 1);
    cluster.nodes[2].start();
    cluster.run_for(LONG);
    assert!(cluster.view(2).members.iter().all(|member| member.connected));
    let named = cluster.view(2).members[0].clients.clone();
    assert_eq!(named, cluster.view(1).members[0].clients);
    cluster.nodes[1].running = None;
    let mut clients = cluster.log_in(clients.map(|client| client.messages));
    cluster.trade(&mut clients, 2);
}

/// Regression: a node had just started and acknowledged an order, and its peers crashed before
/// persisting that start. Its directory was then rolled back, undetected. A node therefore counts
/// only once a quorum has persisted its start.
#[test]
fn node_counts_only_after_peers_persist_its_start() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    cluster.await_convergence();
    let leader = cluster.leader().unwrap();
    let started = (leader + 1) % 3;
    let hanging = (leader + 2) % 3;
    cluster.stop(started);
    for at in [leader, hanging] {
        cluster.nodes[at].hanging_worker = Some("hard-state");
    }
    // Now the quorum depends on the restarted node.
    cluster.nodes[hanging].hanging = Some(AgentName::Journal);
    cluster.nodes[started].start();
    let [buyer, seller] = &mut clients;
    let received = buyer.poll().len();
    buyer.order(2, b'B');
    seller.order(2, b'S');
    cluster.run_for(Duration::from_millis(200));
    assert_eq!(buyer.poll().len(), received, "a rollback would go undetected");

    cluster.nodes[leader].hanging_worker = None;
    cluster.run("the acknowledgement", |_| buyer.poll().len() > received);
}
