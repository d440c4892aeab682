//! Clock skew: a node that starts with a wrong host clock must not move venue time.

use crate::support::environment::TEN_O_CLOCK_NS;
use crate::support::harness::Cluster;
use crate::support::site::{STANDBY, Venue};
use lockstep_admin_api::protocol::{AcceptedLoss, Command, Outcome, PromoteNode};
use lockstep_config::AcknowledgementPolicy;
use lockstep_runtime::platform::Platform;
use std::assert_matches;
use std::time::Duration;

const S: i64 = 1_000_000_000;
const HOUR: i64 = 3_600 * S;
/// Longer than any election, even that of an unhealthy node.
const LONG: Duration = Duration::from_secs(2);

fn step_clock(cluster: &Cluster, at: usize, by_ns: i64) {
    let machine = &cluster.nodes[at].machine;
    machine.set_wall_ns(machine.wall_ns().wrapping_add_signed(by_ns));
}

fn restart_with_step(cluster: &mut Cluster, at: usize, by_ns: i64) {
    cluster.nodes[at].running = None;
    step_clock(cluster, at, by_ns);
    cluster.nodes[at].start();
}

fn problems(cluster: &mut Cluster, at: usize) -> Vec<String> {
    cluster.view(at).members.remove(at).problems
}

/// Asserts that the next batch of the leader at `at` has the true time.
#[track_caller]
fn assert_true_time(cluster: &mut Cluster, at: usize) {
    cluster.admin(at, r#"{"set_grace":{"grace_ns":1000000000}}"#);
    let venue_ns = cluster.admin(at, r#""show_status""#)["timestamp"].as_u64();
    let true_ns = TEN_O_CLOCK_NS + cluster.nodes[at].machine.monotonic_ns();
    let off_ms = venue_ns.unwrap().abs_diff(true_ns) / 1_000_000;
    assert!(off_ms < 200, "venue time is off by {off_ms} ms");
}

/// Regression: a node restarted with its clock two hours ahead, and was marked as skewed. When the
/// leader died, too few peers were left to confirm the skew. The node became leader, a ten-minute
/// auction uncrossed at once, and a node with a correct clock refused to start.
#[test]
fn skewed_leader_continues_from_cluster_time() {
    for skew_ns in [2 * HOUR, -2 * HOUR, 3 * S] {
        let mut cluster = Cluster::new();
        let leader = cluster.await_leader();
        let skewed = (leader + 1) % 3;
        let other = (leader + 2) % 3;
        restart_with_step(&mut cluster, skewed, skew_ns);
        cluster.run_for(LONG);
        assert_eq!(problems(&mut cluster, skewed), ["clock skew"]);
        // Only the skewed node gets this batch, so only it can win.
        cluster.nodes[other].running = None;
        assert_true_time(&mut cluster, leader);
        cluster.nodes[leader].running = None;
        cluster.run_for(LONG);
        cluster.nodes[other].start();
        let serves = |cluster: &Cluster, at: usize| cluster.nodes[at].status().unwrap().is_serving();
        cluster.run("the skewed leader", |cluster| cluster.nodes[skewed].status().unwrap().leading().is_some());
        assert_eq!(problems(&mut cluster, skewed), ["clock skew"]);
        cluster.run("the handover", |cluster| serves(cluster, other));
        assert_true_time(&mut cluster, other);

        // Only correcting the clock clears the skew, not a restart or the loss of a peer.
        restart_with_step(&mut cluster, skewed, 0);
        cluster.run_for(LONG);
        assert_eq!(problems(&mut cluster, skewed), ["clock skew"]);
        step_clock(&cluster, skewed, -skew_ns);
        cluster.run_for(LONG);
        assert!(problems(&mut cluster, skewed).is_empty());
    }
}

/// After a full cluster restart, two clocks that disagree cannot establish cluster time. A third
/// clock or a correction breaks the tie.
#[test]
fn without_cluster_time_no_node_leads_until_a_quorum_of_clocks_agrees() {
    for (skew_ns, is_corrected) in [(2 * HOUR, false), (-2 * HOUR, true)] {
        let mut cluster = Cluster::new();
        cluster.await_leader();
        cluster.await_convergence();
        cluster.nodes[2].running = None;
        cluster.nodes[1].running = None;
        restart_with_step(&mut cluster, 0, skew_ns);
        cluster.nodes[1].start();
        cluster.run_for(2 * LONG);
        for at in [0, 1] {
            assert_eq!(cluster.view(at).leader, None);
            assert_eq!(problems(&mut cluster, at), ["no cluster time"]);
        }
        if is_corrected {
            step_clock(&cluster, 0, -skew_ns);
        } else {
            cluster.nodes[2].start();
        }
        let leader = cluster.await_leader();
        assert_true_time(&mut cluster, leader);
    }
}

/// Regression: a standby with a skewed clock was promoted without a warning, and venue time jumped.
#[test]
fn a_promotion_continues_from_cluster_time_or_needs_a_large_step_confirmed() {
    let mut venue = Venue::with_standby();
    restart_with_step(&mut venue.cluster, STANDBY, 2 * HOUR);
    venue.cluster.run_for(LONG);
    venue.lose_site();
    let view = venue.promote("the power of site A is off").unwrap();
    assert_eq!(view.clock_skew_ns.map(|ns| ns / HOUR), Some(2));
    assert!((2 * S..60 * S).contains(&view.time_step_ns), "{view:?}");
    venue.await_standby();
    assert_true_time(&mut venue.cluster, STANDBY);

    for (skew_ns, shown) in [(2 * HOUR, "step by +2 h"), (-2 * HOUR - 60 * S, "step by -2 h")] {
        let mut venue = Venue::with_standby();
        venue.lose_site();
        let cluster = &mut venue.cluster;
        restart_with_step(cluster, STANDBY, skew_ns);
        cluster.run_for(LONG);
        let mut promote = |accept_clock| {
            let request = PromoteNode {
                fenced_by: "the power of site A is off".to_owned(),
                accept_loss: AcceptedLoss::Unknown,
                accept_clock,
                ..PromoteNode::default()
            };
            cluster.command(STANDBY, Command::PromoteNode(request))
        };
        let Outcome::Error(refused) = promote(false) else {
            panic!("the step needed no confirmation");
        };
        assert!(refused.message.contains(shown), "{refused:?}");
        assert_matches!(promote(true), Outcome::Ok(_));
        venue.await_standby();
    }
}

/// Regression: a node lost power under `replicated` and booted with a wrong clock. Peers never
/// store the start of such a node, so it skipped the cluster time check and won a unanimous
/// election, and venue time jumped.
#[test]
fn a_node_with_possible_data_loss_does_not_lead_without_cluster_time() {
    let mut cluster = Cluster::of(&[1, 2], |config| {
        config.acknowledge.policy = AcknowledgementPolicy::Replicated;
    });
    cluster.await_leader();
    cluster.run_for(LONG);
    cluster.nodes[0].lose_power();
    cluster.nodes[1].running = None;
    restart_with_step(&mut cluster, 0, HOUR);
    cluster.nodes[1].start();
    cluster.run_for(5 * LONG);
    assert_eq!(cluster.leader(), None);
    step_clock(&cluster, 0, -HOUR);
    let leader = cluster.await_leader();
    assert_true_time(&mut cluster, leader);
}
