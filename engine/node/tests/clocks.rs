//! Clock skew: a node that starts with a wrong host clock must not move venue time.

use super::harness::Group;
use super::site::{STANDBY, Venue};
use super::stepped::TEN_O_CLOCK_NS;
use lockstep_api::admin::protocol::{AcceptedLoss, Command, Outcome, PromoteNode};
use lockstep_api::config::AcknowledgementPolicy;
use lockstep_runtime::platform::Platform;
use std::time::Duration;

const S: i64 = 1_000_000_000;
const HOUR: i64 = 3_600 * S;
/// Longer than any election, even that of an unhealthy node.
const LONG: Duration = Duration::from_secs(2);

fn step_clock(group: &Group, at: usize, by_ns: i64) {
    let machine = &group.nodes[at].machine;
    machine.set_wall_ns(machine.wall_ns().wrapping_add_signed(by_ns));
}

fn restart_with_step(group: &mut Group, at: usize, by_ns: i64) {
    group.nodes[at].running = None;
    step_clock(group, at, by_ns);
    group.nodes[at].start();
}

fn problems(group: &mut Group, at: usize) -> Vec<String> {
    group.view(at).members.remove(at).problems
}

/// Asserts that the next batch of the leader at `at` has the true time.
#[track_caller]
fn assert_true_time(group: &mut Group, at: usize) {
    group.admin(at, r#"{"set_grace":{"grace_ns":1000000000}}"#);
    let venue_ns = group.admin(at, r#""show_status""#)["timestamp"].as_u64();
    let true_ns = TEN_O_CLOCK_NS + group.nodes[at].machine.monotonic_ns();
    let off_ms = venue_ns.unwrap().abs_diff(true_ns) / 1_000_000;
    assert!(off_ms < 200, "venue time is off by {off_ms} ms");
}

/// Regression: a node restarted with its clock two hours ahead, and was marked as skewed. When the
/// leader died, too few peers were left to confirm the skew. The node became leader, a ten-minute
/// auction uncrossed at once, and a node with a correct clock refused to start.
#[test]
fn skewed_leader_continues_from_cluster_time() {
    for skew_ns in [2 * HOUR, -2 * HOUR, 3 * S] {
        let mut group = Group::new();
        let leader = group.await_leader();
        let (skewed, other) = ((leader + 1) % 3, (leader + 2) % 3);
        restart_with_step(&mut group, skewed, skew_ns);
        group.run_for(LONG);
        assert_eq!(problems(&mut group, skewed), ["clock skew"]);
        // Only the skewed node gets this batch, so only it can win.
        group.nodes[other].running = None;
        assert_true_time(&mut group, leader);
        group.nodes[leader].running = None;
        group.run_for(LONG);
        group.nodes[other].start();
        let serves = |group: &Group, at: usize| group.nodes[at].status().unwrap().is_serving();
        group.run("the skewed leader", |group| {
            group.nodes[skewed].status().unwrap().leading().is_some()
        });
        assert_eq!(problems(&mut group, skewed), ["clock skew"]);
        group.run("the handover", |group| serves(group, other));
        assert_true_time(&mut group, other);

        // Only correcting the clock clears the skew, not a restart or the loss of a peer.
        restart_with_step(&mut group, skewed, 0);
        group.run_for(LONG);
        assert_eq!(problems(&mut group, skewed), ["clock skew"]);
        step_clock(&group, skewed, -skew_ns);
        group.run_for(LONG);
        assert!(problems(&mut group, skewed).is_empty());
    }
}

/// After a full cluster restart, two clocks that disagree cannot establish cluster time. A third
/// clock or a correction breaks the tie.
#[test]
fn without_cluster_time_no_node_leads_until_a_quorum_of_clocks_agrees() {
    for (skew_ns, is_corrected) in [(2 * HOUR, false), (-2 * HOUR, true)] {
        let mut group = Group::new();
        group.await_leader();
        group.await_convergence();
        group.nodes[2].running = None;
        group.nodes[1].running = None;
        restart_with_step(&mut group, 0, skew_ns);
        group.nodes[1].start();
        group.run_for(2 * LONG);
        for at in [0, 1] {
            assert_eq!(group.view(at).leader, None);
            assert_eq!(problems(&mut group, at), ["no cluster time"]);
        }
        if is_corrected {
            step_clock(&group, 0, -skew_ns);
        } else {
            group.nodes[2].start();
        }
        let leader = group.await_leader();
        assert_true_time(&mut group, leader);
    }
}

/// Regression: a standby with a skewed clock was promoted without a warning, and venue time jumped.
#[test]
fn a_promotion_continues_from_cluster_time_or_needs_a_large_step_confirmed() {
    let mut venue = Venue::with_standby();
    restart_with_step(&mut venue.group, STANDBY, 2 * HOUR);
    venue.group.run_for(LONG);
    venue.lose_site();
    let view = venue.promote("the power of site A is off").unwrap();
    assert_eq!(view.clock_skew_ns.map(|ns| ns / HOUR), Some(2));
    assert!((2 * S..60 * S).contains(&view.time_step_ns), "{view:?}");
    venue.await_standby();
    assert_true_time(&mut venue.group, STANDBY);

    for (skew_ns, shown) in [
        (2 * HOUR, "step by +2 h"),
        (-2 * HOUR - 60 * S, "step by -2 h"),
    ] {
        let mut venue = Venue::with_standby();
        venue.lose_site();
        let group = &mut venue.group;
        restart_with_step(group, STANDBY, skew_ns);
        group.run_for(LONG);
        let mut promote = |accept_clock| {
            let request = PromoteNode {
                fenced_by: "the power of site A is off".to_owned(),
                accept_loss: AcceptedLoss::Unknown,
                accept_clock,
                ..PromoteNode::default()
            };
            group.command(STANDBY, Command::PromoteNode(request))
        };
        let Outcome::Error(refused) = promote(false) else {
            panic!("the step needed no confirmation");
        };
        assert!(refused.message.contains(shown), "{refused:?}");
        assert!(matches!(promote(true), Outcome::Ok(_)));
        venue.await_standby();
    }
}

/// Regression: a node lost power under `replicated` and booted with a wrong clock. Peers never
/// store the start of such a node, so it skipped the cluster time check and won a unanimous
/// election, and venue time jumped.
#[test]
fn a_node_with_possible_data_loss_does_not_lead_without_cluster_time() {
    let mut group = Group::of(&[1, 2], |config| {
        config.acknowledge.policy = AcknowledgementPolicy::Replicated;
    });
    group.await_leader();
    group.run_for(LONG);
    group.nodes[0].lose_power();
    group.nodes[1].running = None;
    restart_with_step(&mut group, 0, HOUR);
    group.nodes[1].start();
    group.run_for(5 * LONG);
    assert_eq!(group.leader(), None);
    step_clock(&group, 0, -HOUR);
    let leader = group.await_leader();
    assert_true_time(&mut group, leader);
}
