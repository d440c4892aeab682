//! Drives changes of the membership and of the acknowledgement policy.

use super::client::Client;
use super::harness::Cluster;
use super::leadership::leads;
use lockstep_admin_api::protocol::{AddNode, ChangeState, Command, MembershipChange, Outcome, ReplaceNode};
use std::time::Duration;

/// Sends one request of a membership change. Returns its progress, or the error message.
pub fn step(cluster: &mut Cluster, at: usize, request: &Command) -> Result<MembershipChange, String> {
    match cluster.command(at, request.clone()) {
        Outcome::Ok(view) => Ok(view.try_into().unwrap()),
        Outcome::Error(problem) => Err(problem.message),
    }
}

/// Trades and repeats the request until the change reaches `state`. Returns the id of the affected
/// node.
#[track_caller]
pub fn trade_until(
    cluster: &mut Cluster,
    clients: &mut [Client; 2],
    trades: &mut u32,
    request: &Command,
    state: ChangeState,
) -> u64 {
    let mut request = request.clone();
    for _ in 0..100 {
        let leader = cluster.await_leader();
        let view = step(cluster, leader, &request).unwrap();
        if let (
            ChangeState::Proposed,
            Command::AddNode(AddNode { node: new, .. }) | Command::ReplaceNode(ReplaceNode { by: new, .. }),
        ) = (view.state, &mut request)
        {
            *new = Some(view.node);
        }
        if view.state == state {
            return view.node;
        }
        *trades += 1;
        cluster.trade(clients, *trades);
    }
    panic!("never {state:?}");
}

/// Returns the ids of the remaining nodes and of the new one.
pub fn members(cluster: &Cluster, lost: usize, new: u8) -> Vec<u8> {
    let mut members: Vec<_> = cluster.nodes.iter().map(|node| node.id).collect();
    members.remove(lost);
    members.push(new);
    members
}

/// Repeats a membership command on the node at `at` until the change reaches `state`.
pub fn repeat_until(cluster: &mut Cluster, at: usize, request: &Command, state: ChangeState) {
    for _ in 0..200 {
        leads(cluster, at);
        if step(cluster, at, request).unwrap().state == state {
            return;
        }
        cluster.run_for(Duration::from_millis(20));
    }
    panic!("{request:?}: never {state:?}");
}

pub fn add_standby(node: Option<u64>) -> Command {
    Command::AddNode(AddNode { node, standby: true })
}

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
