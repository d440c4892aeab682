//! `cluster policy`: the acknowledgement policy changes while clients trade, and what each policy survives.

use crate::support::harness::{Cluster, Node};
use crate::support::loss::trading;
use crate::support::membership::change_to;
use lockstep_admin_api::protocol::ClusterPolicy;
use lockstep_config::{AcknowledgementPolicy, AgentName};
use std::time::Duration;

/// Longer than any election.
const LONG: Duration = Duration::from_secs(2);

fn hang_journals(cluster: &mut Cluster, hanging: Option<AgentName>) {
    let nodes = cluster.nodes.iter_mut();
    nodes.for_each(|node| node.hanging = hanging);
}

#[test]
fn policy_changes_online_and_survives_restarts() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    change_to(&mut cluster, "replicated");
    hang_journals(&mut cluster, Some(AgentName::Journal));
    cluster.trade(&mut clients, 2);
    hang_journals(&mut cluster, None);
    cluster.await_convergence();

    // The configuration files still have `durable`. The replicated policy takes precedence, even
    // after a restart.
    let leader = cluster.await_leader();
    for at in [1, 2, 3].map(|after| (leader + after) % 3) {
        cluster.nodes[at].running = None;
        cluster.nodes[at].start();
        cluster.run_for(LONG);
    }
    for at in 0..3 {
        assert_eq!(cluster.view(at).policy, ClusterPolicy::Replicated);
    }
    let mut clients = cluster.log_in(clients.map(|client| client.messages));
    change_to(&mut cluster, "durable");
    cluster.trade(&mut clients, 3);
    hang_journals(&mut cluster, Some(AgentName::Journal));
    let [buyer, seller] = &mut clients;
    let received = buyer.poll().len();
    buyer.order(4, b'B');
    seller.order(4, b'S');
    cluster.run_for(Duration::from_millis(50));
    assert_eq!(buyer.poll().len(), received, "acknowledged before the sync");
}

/// Regression: a cluster changed from `durable` to `replicated`, and a node lost power. Its
/// configuration still had `durable`, so it treated its log as complete, and elected a node that
/// lacked the same order.
#[test]
fn power_loss_after_policy_change_is_possible_data_loss() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    change_to(&mut cluster, "replicated");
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
    cluster.nodes[lossy].start();
    cluster.nodes[behind].start();
    cluster.run_for(LONG);
    assert_eq!(cluster.leader(), None, "elected without an acknowledged order");
    cluster.nodes[leader].start();
    let mut clients = cluster.log_in(clients.map(|client| client.messages));
    cluster.trade(&mut clients, 3);
}

/// A new cluster takes its policy from the configuration files, so they must agree.
#[test]
fn a_new_cluster_needs_one_policy() {
    let mut cluster = Cluster::with(|config| {
        if config.cluster.node != 2 {
            config.acknowledge.policy = AcknowledgementPolicy::Replicated;
        }
    });
    cluster.run_for(LONG);
    assert_eq!(cluster.leader(), None);
    // A node reports only errors on connections that it dialled itself.
    cluster.run("the reason", |cluster| cluster.view(0).members[1].error.is_some());
    let view = cluster.view(0);
    let error = view.members[1].error.as_ref().unwrap();
    assert!(error.contains("acknowledge.policy"), "{error}");
}

/// The rows of the README's table. The last trade is on a bare quorum, and under `replicated` on no disk.
#[test]
fn each_policy_survives_what_it_promises() {
    use AcknowledgementPolicy::{Durable, Replicated};
    let crash: fn(&mut Node) = |node| node.running = None;
    let power_loss: fn(&mut Node) = Node::lose_power;
    for (policy, fault) in [(Durable, power_loss), (Replicated, crash)] {
        for leader_returns in [true, false] {
            let cluster = Cluster::with(|config| config.acknowledge.policy = policy);
            let (mut cluster, mut clients, [leader, follower, behind]) = trading(cluster);
            cluster.run_for(LONG);
            cluster.stop(behind);
            hang_journals(&mut cluster, (policy == Replicated).then_some(AgentName::Journal));
            cluster.trade(&mut clients, 2);
            cluster.nodes.iter_mut().for_each(fault);
            hang_journals(&mut cluster, None);
            for at in [behind, follower].into_iter().chain(leader_returns.then_some(leader)) {
                cluster.nodes[at].start();
            }
            let case = format!("{policy:?}, the leader returns: {leader_returns}");
            let leader = cluster.await_leader();
            cluster.run_for(LONG);
            assert!(!cluster.nodes[leader].status().unwrap().suspension.is_suspended(), "{case}");
            // New clients read the streams from their start.
            let mut readers = cluster.log_in(Default::default());
            cluster.trade(&mut readers, 3);
            for (reader, client) in readers.iter().zip(&clients) {
                assert!(reader.messages.starts_with(&client.messages), "{case}");
            }
        }
    }
}
