//! After possible data loss, the venue does not give a lost customer's firm id to another customer.

use crate::support::harness::Cluster;
use crate::support::recovery::promote;
use lockstep_admin_api::protocol::{AcceptedLoss, ApplyDefinition, Command, Outcome};
use std::assert_matches;
use std::time::Duration;

/// Node 0 is promoted without firm 3, which the others have committed.
fn after_losing_a_firm(has_funds: bool) -> Cluster {
    let mut cluster = Cluster::new();
    let leader = cluster.await_leader();
    cluster.admin(leader, r#"{"set_capacity":{"firms_max":8}}"#);
    if has_funds {
        cluster.admin(leader, r#"{"activate_feature":{"name":"funds","value":"on"}}"#);
    }
    cluster.await_convergence();
    cluster.run_for(Duration::from_millis(300));
    cluster.nodes[0].running = None;
    let leader = cluster.await_leader();
    cluster.admin(leader, r#"{"define_firm":{"code":"LOST"}}"#);
    (1..3).for_each(|at| cluster.nodes[at].running = None);
    cluster.nodes[0].start();
    cluster.run_for(Duration::from_secs(2));
    promote(&mut cluster, 0, AcceptedLoss::Unknown).unwrap();
    cluster.await_leader();
    cluster
}

fn define(firm: &str) -> Command {
    serde_json::from_str(&format!(r#"{{"define_firm":{{{firm}}}}}"#)).unwrap()
}

fn apply(firm: &str) -> Command {
    Command::ApplyDefinition(ApplyDefinition::new("new.toml", &format!("[[firm]]\n{firm}")).0)
}

#[track_caller]
fn assert_accepted(cluster: &mut Cluster, command: Command) {
    let outcome = cluster.command(0, command);
    assert_matches!(outcome, Outcome::Ok(_));
}

/// Regression: the first sign-up after a promotion got the lost id, and with it the deposits that the wallet resent.
#[test]
fn a_suspended_venue_with_funds_assigns_no_firm_id() {
    let mut cluster = after_losing_a_firm(true);
    for command in [define(r#""code":"NEW""#), apply("code = \"NEW\"")] {
        let outcome = cluster.command(0, command);
        assert_matches!(&outcome, Outcome::Error(it) if it.message.contains("the free id 3 may be"));
    }

    // Firms that exist, and those with an id, are not affected.
    assert_accepted(&mut cluster, define(r#""code":"ACME""#));
    assert_accepted(&mut cluster, apply("code = \"ACME\""));
    assert_accepted(&mut cluster, define(r#""id":3,"code":"LOST""#));
    assert_accepted(&mut cluster, apply("id = 4\ncode = \"FOUR\""));

    let reply = cluster.admin(0, r#"{"enable":{"venue":true}}"#).to_string();
    assert!(reply.contains("the next new firm gets id 5"), "{reply}");
    assert_accepted(&mut cluster, define(r#""code":"NEW""#));
    assert_accepted(&mut cluster, apply("code = \"NEXT\""));
}

#[test]
fn a_venue_without_funds_keeps_assigning_firm_ids() {
    let mut cluster = after_losing_a_firm(false);
    assert_accepted(&mut cluster, define(r#""code":"NEW""#));
    assert_accepted(&mut cluster, apply("code = \"NEXT\""));
    let reply = cluster.admin(0, r#"{"enable":{"venue":true}}"#).to_string();
    assert!(!reply.contains("next new firm"), "{reply}");
}
