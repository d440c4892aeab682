//! Nodes come back with other folders, other files or another policy than before. None of this may cost an acknowledged
//! order.

use super::group::Group;
use super::recovery::ACCEPT_ANY_LOSS;
use lockstep_api::admin::protocol::{NodeRole, Outcome};
use lockstep_api::config::{AcknowledgementPolicy, AgentName};
use std::time::Duration;

/// Longer than any election.
const LONG: Duration = Duration::from_secs(2);

#[track_caller]
fn nobody_leads(group: &mut Group) {
    group.run_for(LONG);
    assert_eq!(group.leader(), None, "without an acknowledged order");
}

/// Story: a machine was lost, and its folder came back from a backup. It lacked an order that it had confirmed since, and its
/// vote helped another node to lead that lacked it too.
#[test]
fn a_folder_from_a_backup_neither_votes_nor_counts_until_it_has_caught_up() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    group.agree();
    let leader = group.leader().unwrap();
    let (restored, behind) = ((leader + 1) % 3, (leader + 2) % 3);
    let backup = group.nodes[restored].disk.backup();
    group.nodes[behind].running = None;
    group.trade(&mut clients, 2);

    group.nodes[leader].running = None;
    group.nodes[restored].lose_power();
    group.nodes[restored].disk = backup;
    group.nodes[restored].start();
    group.nodes[behind].start();
    nobody_leads(&mut group);
    assert_eq!(group.view(restored).role, NodeRole::Recovering);

    group.nodes[leader].start();
    let mut clients = group.log_in(clients.map(|client| client.told));
    group.trade(&mut clients, 3);
    group.agree();
    // From now on it counts like any other.
    group.run_for(LONG);
    let third = (0..3).find(|at| *at != restored && Some(*at) != group.leader());
    group.nodes[third.unwrap()].running = None;
    group.trade(&mut clients, 4);
}

/// All machines were replaced at once and the folders copied. No node can know whether its folder is the newest, so an operator
/// says it, and nothing is lost.
#[test]
fn a_group_whose_folders_were_all_copied_goes_on_at_an_operators_word() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    let leader = group.leader().unwrap();
    for at in [1, 2, 3].map(|after| (leader + after) % 3) {
        group.stop(at);
    }
    for node in &mut group.nodes {
        node.lose_power();
        node.disk = node.disk.backup();
        node.start();
    }
    group.run_for(LONG);
    assert_eq!(group.leader(), None);
    let accepts = |at| matches!(group.command(at, ACCEPT_ANY_LOSS), Outcome::Ok(_));
    assert!(
        (0..3).any(accepts),
        "one of them has the longest log, or all are equal"
    );
    let mut clients = group.log_in(clients.map(|client| client.told));
    group.trade(&mut clients, 2);
    group.agree();
}

/// A group of one waited for others that could fill it, for ever: after its folder was copied, and after a power cut.
#[test]
fn a_group_of_one_goes_on_with_what_it_has() {
    for policy in [
        AcknowledgementPolicy::Durable,
        AcknowledgementPolicy::Replicated,
    ] {
        let mut group = Group::of(&[1], |config| config.acknowledge.policy = policy);
        let mut clients = group.log_in(Default::default());
        group.trade(&mut clients, 1);
        group.run_for(LONG);
        for trades in 2..4 {
            let node = &mut group.nodes[0];
            node.lose_power();
            if trades == 2 {
                node.disk = node.disk.backup();
            }
            node.start();
            clients = group.log_in(clients.map(|client| client.told));
            group.trade(&mut clients, trades);
            group.run_for(LONG);
        }
    }
}

/// Story: a group of three was stopped, followers first. Two nodes were added to its file, and all were started. The one that
/// had stopped first and the two new ones were a majority of five, and what only the others had was lost.
#[test]
fn a_node_that_is_only_in_the_file_has_no_vote() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    group.agree();
    let leader = group.leader().unwrap();
    let (first, second) = ((leader + 1) % 3, (leader + 2) % 3);
    group.stop(first);
    group.trade(&mut clients, 2);
    group.stop(second);
    group.stop(leader);

    let members = [1, 2, 3, 4, 5];
    group.add(4, &members);
    group.add(5, &members);
    let written = group.nodes[3].config.cluster.nodes.clone();
    for node in &mut group.nodes[..3] {
        node.config.cluster.nodes.clone_from(&written);
    }
    group.nodes[first].start();
    nobody_leads(&mut group);

    group.nodes[second].start();
    let mut clients = group.log_in(clients.map(|client| client.told));
    group.trade(&mut clients, 3);
}

/// Story: a group confirmed from memory. One node lost power, and with it an order. The operator changed the policy to `durable`
/// and started it: it took its short log for complete, and helped another node to lead that lacked the order too.
#[test]
fn a_new_policy_does_not_make_a_node_forget_that_it_has_forgotten() {
    let mut group = Group::with(|config| {
        config.acknowledge.policy = AcknowledgementPolicy::Replicated;
    });
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    group.agree();
    group.run_for(LONG);
    let leader = group.leader().unwrap();
    let (forgetful, behind) = ((leader + 1) % 3, (leader + 2) % 3);
    group.nodes[behind].running = None;
    group.nodes[forgetful].hanging = Some(AgentName::Journal);
    group.trade(&mut clients, 2);

    group.nodes[forgetful].lose_power();
    group.nodes[forgetful].hanging = None;
    group.nodes[leader].running = None;
    for node in &mut group.nodes {
        node.config.acknowledge.policy = AcknowledgementPolicy::Durable;
    }
    group.nodes[forgetful].start();
    group.nodes[behind].start();
    nobody_leads(&mut group);
    group.nodes[leader].start();
    let mut clients = group.log_in(clients.map(|client| client.told));
    group.trade(&mut clients, 3);
}

/// Story: an old state of a node's folder was put back in place, file by file, so nothing showed that it was a copy. The node voted,
/// and the orders that it had confirmed since were gone. Only the other nodes know that it was further.
#[test]
fn an_old_state_that_was_put_back_in_place_is_noticed_by_the_others() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    group.agree();
    let leader = group.leader().unwrap();
    let (restored, behind) = ((leader + 1) % 3, (leader + 2) % 3);
    group.stop(restored);
    let backup = group.nodes[restored].disk.copy();
    group.nodes[restored].start();
    group.run_for(LONG);
    group.nodes[behind].running = None;
    group.trade(&mut clients, 2);
    group.stop(restored);
    group.nodes[leader].running = None;

    group.nodes[restored].disk = backup;
    group.nodes[restored].start();
    group.nodes[behind].start();
    nobody_leads(&mut group);
    group.nodes[leader].start();
    let mut clients = group.log_in(clients.map(|client| client.told));
    group.trade(&mut clients, 3);
    group.agree();
}

/// Story: the file of node 3 lacked node 1, with which it had to connect. Nobody noticed, until node 2 died and the group stopped.
#[test]
fn a_node_learns_from_the_others_where_a_member_is() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    group.agree();
    group.stop(2);
    let members = &mut group.nodes[2].config.cluster.nodes;
    members.retain(|member| member.node != 1);
    group.nodes[2].start();
    group.run_for(LONG);
    assert!(group.view(2).members.iter().all(|member| member.connected));
    let named = group.view(2).members[0].clients.clone();
    assert_eq!(named, group.view(1).members[0].clients);
    group.nodes[1].running = None;
    let mut clients = group.log_in(clients.map(|client| client.told));
    group.trade(&mut clients, 2);
}

/// Story: a node had just started and confirmed an order, and the others crashed before they had stored that it was there. Then an
/// older state of its folder was put in its place, and nobody noticed. So it counts only when a majority has its start on disk.
#[test]
fn a_node_counts_when_its_start_is_on_the_disks_of_others() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    group.agree();
    let leader = group.leader().unwrap();
    let (started, hanging) = ((leader + 1) % 3, (leader + 2) % 3);
    group.stop(started);
    for at in [leader, hanging] {
        group.nodes[at].hanging_helper = Some("votes");
    }
    // So the new start is needed for a majority.
    group.nodes[hanging].hanging = Some(AgentName::Journal);
    group.nodes[started].start();
    let [buyer, seller] = &mut clients;
    let told = buyer.hear().len();
    buyer.order(2, b'B');
    seller.order(2, b'S');
    group.run_for(Duration::from_millis(200));
    assert_eq!(buyer.hear().len(), told, "nobody would notice an old disk");

    group.nodes[leader].hanging_helper = None;
    group.run("its confirmation", |_| buyer.hear().len() > told);
}
