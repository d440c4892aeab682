//! `cluster policy`: a group changes what it acknowledges by, while clients trade.

use super::group::Group;
use lockstep_api::admin::protocol::ClusterPolicy;
use lockstep_api::config::{AcknowledgementPolicy, AgentName};
use std::time::Duration;

/// Longer than any election.
const LONG: Duration = Duration::from_secs(2);

/// Asks the leader for the policy until the group has it.
#[track_caller]
pub fn change_to(group: &mut Group, policy: &str) {
    let command = format!(r#"{{"set_policy":{{"policy":"{policy}"}}}}"#);
    for _ in 0..100 {
        let leader = group.await_leader();
        if group.tell(leader, &command)["done"] == true {
            return;
        }
        group.run_for(Duration::from_millis(2));
    }
    panic!("the policy stays");
}

fn hang_journals(group: &mut Group, hanging: Option<AgentName>) {
    let nodes = group.nodes.iter_mut();
    nodes.for_each(|node| node.hanging = hanging);
}

#[test]
fn a_group_changes_its_policy_while_it_trades_and_keeps_it() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    change_to(&mut group, "replicated");
    hang_journals(&mut group, Some(AgentName::Journal));
    group.trade(&mut clients, 2);
    hang_journals(&mut group, None);
    group.agree();

    // The files still say `durable`. What the group has agreed on counts, also for a node that starts.
    let leader = group.await_leader();
    for at in [1, 2, 3].map(|after| (leader + after) % 3) {
        group.nodes[at].running = None;
        group.nodes[at].start();
        group.run_for(LONG);
    }
    for at in 0..3 {
        assert_eq!(group.view(at).policy, ClusterPolicy::Replicated);
    }
    let mut clients = group.log_in(clients.map(|client| client.told));
    change_to(&mut group, "durable");
    group.trade(&mut clients, 3);
    hang_journals(&mut group, Some(AgentName::Journal));
    let [buyer, seller] = &mut clients;
    let told = buyer.hear().len();
    buyer.order(4, b'B');
    seller.order(4, b'S');
    group.run_for(Duration::from_millis(50));
    assert_eq!(buyer.hear().len(), told, "confirmed from memory");
}

/// Story: a group changed from `durable` to `replicated`, and a machine lost power. Its file still said `durable`, so it took its
/// short log for complete and helped another node to lead that lacked the same order.
#[test]
fn a_node_that_lost_power_after_the_change_knows_that_it_may_have_forgotten() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    change_to(&mut group, "replicated");
    group.run_for(LONG);
    let leader = group.leader().unwrap();
    let (forgetful, behind) = ((leader + 1) % 3, (leader + 2) % 3);
    group.nodes[behind].running = None;
    group.nodes[forgetful].hanging = Some(AgentName::Journal);
    group.trade(&mut clients, 2);

    group.nodes[forgetful].lose_power();
    group.nodes[forgetful].hanging = None;
    group.nodes[leader].running = None;
    group.nodes[forgetful].start();
    group.nodes[behind].start();
    group.run_for(LONG);
    assert_eq!(group.leader(), None, "without an acknowledged order");
    group.nodes[leader].start();
    let mut clients = group.log_in(clients.map(|client| client.told));
    group.trade(&mut clients, 3);
}

/// A new group has only its files. If they differ, nobody knows what was meant.
#[test]
fn a_new_group_needs_one_policy() {
    let mut group = Group::with(|config| {
        if config.cluster.node != 2 {
            config.acknowledge.policy = AcknowledgementPolicy::Replicated;
        }
    });
    group.run_for(LONG);
    assert_eq!(group.leader(), None);
    // A node reports only what it has found by connecting itself.
    group.run("the reason", |group| {
        group.view(0).members[1].error.is_some()
    });
    let view = group.view(0);
    let trouble = view.members[1].error.as_ref().unwrap();
    assert!(trouble.contains("acknowledge.policy"), "{trouble}");
}
