//! `cluster policy`: the acknowledgement policy changes while clients trade.

use super::harness::Cluster;
use lockstep_api::admin::protocol::ClusterPolicy;
use lockstep_api::config::{AcknowledgementPolicy, AgentName};
use std::time::Duration;

/// Longer than any election.
const LONG: Duration = Duration::from_secs(2);

/// Repeats `set_policy` on the leader until the change is complete.
#[track_caller]
pub fn change_to(cluster: &mut Cluster, policy: &str) {
    let command = format!(r#"{{"set_policy":{{"policy":"{policy}"}}}}"#);
    for _ in 0..100 {
        let leader = cluster.await_leader();
        if cluster.admin(leader, &command)["done"] == true {
            return;
        }
        cluster.run_for(Duration::from_millis(2));
    }
    panic!("the policy did not change");
}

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
