//! `cluster policy`: the acknowledgement policy changes while clients trade.

use super::harness::Group;
use lockstep_api::admin::protocol::ClusterPolicy;
use lockstep_api::config::{AcknowledgementPolicy, AgentName};
use std::time::Duration;

/// Longer than any election.
const LONG: Duration = Duration::from_secs(2);

/// Repeats `set_policy` on the leader until the change is complete.
#[track_caller]
pub fn change_to(group: &mut Group, policy: &str) {
    let command = format!(r#"{{"set_policy":{{"policy":"{policy}"}}}}"#);
    for _ in 0..100 {
        let leader = group.await_leader();
        if group.admin(leader, &command)["done"] == true {
            return;
        }
        group.run_for(Duration::from_millis(2));
    }
    panic!("the policy did not change");
}

fn hang_journals(group: &mut Group, hanging: Option<AgentName>) {
    let nodes = group.nodes.iter_mut();
    nodes.for_each(|node| node.hanging = hanging);
}

#[test]
fn policy_changes_online_and_survives_restarts() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    change_to(&mut group, "replicated");
    hang_journals(&mut group, Some(AgentName::Journal));
    group.trade(&mut clients, 2);
    hang_journals(&mut group, None);
    group.await_convergence();

    // The configuration files still have `durable`. The replicated policy takes precedence, even
    // after a restart.
    let leader = group.await_leader();
    for at in [1, 2, 3].map(|after| (leader + after) % 3) {
        group.nodes[at].running = None;
        group.nodes[at].start();
        group.run_for(LONG);
    }
    for at in 0..3 {
        assert_eq!(group.view(at).policy, ClusterPolicy::Replicated);
    }
    let mut clients = group.log_in(clients.map(|client| client.messages));
    change_to(&mut group, "durable");
    group.trade(&mut clients, 3);
    hang_journals(&mut group, Some(AgentName::Journal));
    let [buyer, seller] = &mut clients;
    let received = buyer.poll().len();
    buyer.order(4, b'B');
    seller.order(4, b'S');
    group.run_for(Duration::from_millis(50));
    assert_eq!(buyer.poll().len(), received, "acknowledged before the sync");
}

/// Regression: a cluster changed from `durable` to `replicated`, and a node lost power. Its
/// configuration still had `durable`, so it treated its log as complete, and elected a node that
/// lacked the same order.
#[test]
fn power_loss_after_policy_change_is_possible_data_loss() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    change_to(&mut group, "replicated");
    group.run_for(LONG);
    let leader = group.leader().unwrap();
    let (lossy, behind) = ((leader + 1) % 3, (leader + 2) % 3);
    group.nodes[behind].running = None;
    group.nodes[lossy].hanging = Some(AgentName::Journal);
    group.trade(&mut clients, 2);

    group.nodes[lossy].lose_power();
    group.nodes[lossy].hanging = None;
    group.nodes[leader].running = None;
    group.nodes[lossy].start();
    group.nodes[behind].start();
    group.run_for(LONG);
    assert_eq!(
        group.leader(),
        None,
        "elected without an acknowledged order"
    );
    group.nodes[leader].start();
    let mut clients = group.log_in(clients.map(|client| client.messages));
    group.trade(&mut clients, 3);
}

/// A new cluster takes its policy from the configuration files, so they must agree.
#[test]
fn a_new_group_needs_one_policy() {
    let mut group = Group::with(|config| {
        if config.cluster.node != 2 {
            config.acknowledge.policy = AcknowledgementPolicy::Replicated;
        }
    });
    group.run_for(LONG);
    assert_eq!(group.leader(), None);
    // A node reports only errors on connections that it dialled itself.
    group.run("the reason", |group| {
        group.view(0).members[1].error.is_some()
    });
    let view = group.view(0);
    let error = view.members[1].error.as_ref().unwrap();
    assert!(error.contains("acknowledge.policy"), "{error}");
}
