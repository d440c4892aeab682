//! An operator has copied a gateway's key to some nodes, but not to all.

use crate::support::harness::Cluster;
use crate::support::leadership::switch_to;
use crate::support::site::{STANDBY, Venue};
use lockstep_admin_api::protocol::{Command, Outcome, ProblemCode, TakeRestartTurn, TransferLeadership};
use lockstep_pipeline::secrets::gateway_keys::GatewayKey;
use std::time::Duration;

/// More than fit into one control message.
const KEYS: u8 = 9;

fn key(number: u8) -> GatewayKey {
    GatewayKey::new(&[number; 32])
}

/// The nodes at `lacking` get all keys but the last, and the others all.
fn distribute(cluster: &mut Cluster, lacking: &[usize]) {
    for (at, node) in cluster.nodes.iter().enumerate() {
        let last = KEYS - u8::from(lacking.contains(&at));
        node.status().unwrap().gateway_keys.set((1..=last).map(key).collect());
    }
    cluster.run_for(Duration::from_millis(100));
}

fn problem() -> String {
    format!("lacks gateway key {}", key(KEYS).name())
}

#[track_caller]
fn assert_refused(cluster: &mut Cluster, command: Command, lacking: &[usize]) {
    let leader = cluster.leader().unwrap();
    let Outcome::Error(refusal) = cluster.command(leader, command) else {
        panic!("it was not refused");
    };
    let names = |at: &usize| refusal.message.contains(&format!("node {} {},", at + 1, problem()));
    assert!(lacking.iter().any(names), "{refusal:?}");
    assert!(refusal.message.contains("logins.gateway_keys"), "{refusal:?}");
    assert_eq!((refusal.code, cluster.leader()), (ProblemCode::Refused, Some(leader)));
}

/// Regression: nothing reported a standby without a gateway's key. After `switch-site`, that gateway disconnected all
/// its clients.
#[test]
fn a_standby_that_lacks_a_gateway_key_is_reported_and_prevents_a_switch() {
    let cluster = &mut Venue::with_standby().cluster;
    let leader = cluster.leader().unwrap();
    distribute(cluster, &[STANDBY]);
    for at in 0..=STANDBY {
        let members = cluster.view(at).members.into_iter();
        let problems = Vec::from_iter(members.map(|member| member.problems.concat()));
        assert_eq!(problems, ["", "", "", &problem()]);
    }
    assert!(cluster.view(leader).switch_refused.unwrap().contains(&problem()));
    assert_refused(cluster, switch_to(4), &[STANDBY]);

    distribute(cluster, &[]);
    let view = cluster.view(leader);
    assert!(view.switch_refused.is_none() && view.members[STANDBY].problems.is_empty());

    // A restarted node reports its keys again, even if it has none.
    cluster.stop(STANDBY);
    cluster.nodes[STANDBY].start();
    cluster.run("the report", |cluster| {
        let status = cluster.nodes[STANDBY].status();
        status.is_some_and(|status| status.leader() != 0)
    });
    cluster.run_for(Duration::from_secs(1));
    let problems = cluster.view(leader).members.remove(STANDBY).problems;
    assert!(problems.concat().contains(&key(1).name().to_string()), "{problems:?}");
    cluster.admin(leader, r#"{"switch_site":{"to":4,"force":true}}"#);
    assert_eq!(cluster.await_leader(), STANDBY);
    // The old site has more keys, which harms no gateway.
    cluster.await_convergence();
    cluster.admin(STANDBY, r#"{"switch_site":{"to":1}}"#);
}

/// Regression: a leadership transfer or a rolling restart made a node the leader that refused a gateway.
#[test]
fn leadership_is_not_transferred_to_a_node_that_lacks_a_gateway_key() {
    let transfer = |at: Option<usize>| {
        let to = at.map(|at| at as u64 + 1);
        Command::TransferLeadership(TransferLeadership { to, force: false })
    };
    let others = |leader: usize| [(leader + 1) % 3, (leader + 2) % 3];
    for choice in [0, 1] {
        let cluster = &mut Cluster::new();
        let leader = cluster.await_leader();
        let lacking = others(leader)[choice];
        let complete = others(leader)[1 - choice];
        // Even a node on probation is the better successor.
        cluster.nodes[complete].status().unwrap().set_restart_id(1);
        cluster.run_for(Duration::from_millis(200));
        distribute(cluster, &[lacking]);
        assert_refused(cluster, transfer(Some(lacking)), &[lacking]);
        cluster.admin(leader, r#"{"transfer_leadership":{}}"#);
        assert_eq!(cluster.await_leader(), complete);

        distribute(cluster, &others(complete));
        assert_refused(cluster, transfer(None), &others(complete));
        let restart = Command::TakeRestartTurn(TakeRestartTurn {
            node: complete as u64 + 1,
            lease_ms: 1,
            allow_downtime: false,
            dry_run: true,
        });
        assert_refused(cluster, restart, &others(complete));
        cluster.admin(complete, r#"{"transfer_leadership":{"force":true}}"#);
        assert_ne!(cluster.await_leader(), complete);
    }
}
