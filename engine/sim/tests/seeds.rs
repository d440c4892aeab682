//! Tests of whole runs.

use lockstep_sim::{FaultKind, Run, Scenario, Summary, Trace, simulate};
use lockstep_test_support::sized;

#[track_caller]
fn run(seed: u64, scenario: &str, ticks: u64) -> Summary {
    run_without(seed, scenario, ticks, &[])
}

#[track_caller]
fn run_without(seed: u64, scenario: &str, ticks: u64, without: &[FaultKind]) -> Summary {
    let run = Run { seed, ticks, scenario: Scenario::named(scenario).unwrap(), without: without.to_vec() };
    let trace = Trace::default();
    simulate(&run, &trace).unwrap_or_else(|violation| {
        let events = trace.last_events().join("\n");
        panic!("{}\n{violation}\n{events}", run.command())
    })
}

/// A failure can be studied only if its run can be repeated.
#[test]
fn the_same_seed_gives_the_same_run() {
    for scenario in ["crashes", "mixed"] {
        let [first, second] = [(); 2].map(|()| run(3, scenario, sized(10_000, 20_000)));
        assert_eq!(first.digest, second.digest, "{scenario}");
        assert_eq!(first.steps, second.steps, "{scenario}");
        assert_ne!(first.digest, run(4, scenario, sized(10_000, 20_000)).digest);
        assert!(first.starts > 1 && first.messages > 100 && first.states > 10, "{first:?}");
    }
}

/// Nodes restart, fail over and are promoted with files that have other passwords, lots and calendars, or none.
#[test]
fn stale_files_never_change_the_definition() {
    for scenario in ["mixed", "sites"] {
        let has_fired = (1..=12).any(|seed| {
            let without = [FaultKind::Operator];
            let fired = run_without(seed, scenario, 20_000, &without).fired;
            fired.contains_key(&FaultKind::StaleFile)
        });
        assert!(has_fired, "{scenario}: no node started with a stale file");
    }
}

/// A poison record aborts every node that applies it. After an operator skips it, all states and
/// messages are as if it had never been sequenced.
#[cfg(debug_assertions)]
#[test]
fn poison_record_is_skipped_on_every_node() {
    use FaultKind::{Clients, Kill, PowerCut, Stop};
    for (scenario, nodes) in [("poison-alone", 1), ("poison", 3)] {
        // Not every seed sends such an order within this time.
        let starts = (1..=6).map(|seed| {
            let without = [Kill, PowerCut, Stop, Clients];
            run_without(seed, scenario, 20_000, &without).starts
        });
        let has_aborted = starts.into_iter().any(|starts| starts >= 2 * nodes);
        assert!(has_aborted, "{scenario}: no record aborted a node");
        run(2, scenario, 20_000);
    }
}

/// The ephemeral keys of the handshakes follow from the seed too.
#[test]
fn cluster_survives_tampering_and_key_rotation_repeatably() {
    use FaultKind::{KeyRotation, Tampering};
    let wanted = [Tampering, KeyRotation];
    let mut without = FaultKind::ALL.to_vec();
    without.retain(|kind| !wanted.contains(kind));
    let scenario = Scenario::named("cluster").unwrap();
    let seed = (1..).find(|seed| scenario.choose(*seed, &without) == wanted);
    let [first, second] = [(); 2].map(|()| run_without(seed.unwrap(), "cluster", 10_000, &without));
    assert_eq!(first.digest, second.digest);
    assert!(first.fired[&Tampering] >= 2 && first.fired[&KeyRotation] >= 6, "{first:?}");
}

/// Subscribers are part of the run, so they too must follow from the seed alone.
#[test]
fn subscribers_follow_a_cluster_through_datagram_faults_repeatably() {
    let scenario = Scenario::named("feed").unwrap();
    let has_all = |seed: &u64| {
        let chosen = scenario.choose(*seed, &[]);
        FaultKind::FEED.iter().all(|kind| chosen.contains(kind))
    };
    // A quiet run may have no two datagrams close enough to be reordered.
    let mut runs = (1..).filter(has_all).take(4).map(|seed| (seed, run(seed, "feed", 20_000)));
    let fired = runs.find(|(_, summary)| FaultKind::FEED.iter().all(|kind| summary.fired.contains_key(kind)));
    let (seed, first) = fired.expect("a run in which every fault fires");
    let second = run(seed, "feed", 20_000);
    assert_eq!(first.digest, second.digest);
    assert_eq!(first.feed_messages, second.feed_messages);
    assert!(first.feed_messages > 1_000, "{first:?}");
}

#[test]
fn nodes_move_and_lose_names_and_interfaces() {
    run(1, "addresses", sized(12_000, 40_000));
}

/// The operator sends commands to any node, and retries them on any node. The auditor checks that none is executed
/// twice.
#[test]
fn retried_commands_take_effect_once() {
    let has_retried = (1..=6).any(|seed| run(seed, "cluster", 20_000).deduplicated > 0);
    assert!(has_retried, "no retry followed an executed attempt");
}

/// Files of all three nodes are damaged while they run and while they are down. A run ends only when each is restored.
#[test]
fn rotten_files_are_restored() {
    for seed in 1..=sized(1, 2) {
        let fired = run(seed, "bit-rot", 30_000).fired;
        assert!(fired[&FaultKind::BitRot] >= 5, "{fired:?}");
    }
}

/// Regression: a torn write suspended a single node, and left two nodes of three without a leader.
#[test]
fn torn_writes_need_no_operator() {
    for scenario in ["power-alone", "power-quorum"] {
        let has_torn = (1..=6).any(|seed| run(seed, scenario, 12_000).fired.contains_key(&FaultKind::TornWrite));
        assert!(has_torn, "{scenario}: no write was torn");
    }
}

/// A sole copy loses its last writes in each way. `cargo xtask ci sim` runs the scenarios with several hosts.
#[test]
fn proven_losses_suspend_a_single_node() {
    let mut missing = Scenario::named("loss-alone").unwrap().faults.to_vec();
    let has_all = (1..=20).any(|seed| {
        let fired = run(seed, "loss-alone", 20_000).fired;
        missing.retain(|kind| !fired.contains_key(kind));
        missing.is_empty()
    });
    assert!(has_all, "{missing:?} never fired");
}

/// Capacities grow under load and across crashes, until the nodes could not hold more. A node that exits because it is
/// too small is a violation.
#[test]
fn capacities_grow_up_to_the_memory_of_the_nodes() {
    let mut without = FaultKind::ALL.to_vec();
    without.retain(|kind| ![FaultKind::Operator, FaultKind::Kill].contains(kind));
    let scenario = Scenario::named("cluster").unwrap();
    let seeds = (1..).filter(|seed| scenario.choose(*seed, &without).len() == 2);
    let has_both = seeds.take(4).any(|seed| {
        let summary = run_without(seed, "cluster", 40_000, &without);
        summary.raised > 0 && summary.raises_refused > 0
    });
    assert!(has_both, "no run had both an accepted and a refused raise");
}

/// The second roll is the first at which the leader has files to send. `cargo xtask ci sim` runs the other faults.
#[test]
fn state_sync_at_a_roll_yields_the_state_of_the_log() {
    let mut without = FaultKind::ALL.to_vec();
    without.retain(|kind| *kind != FaultKind::RollStateSync);
    let fired = run_without(1, "rolls", 10_000, &without).fired;
    assert!(fired.contains_key(&FaultKind::RollStateSync), "{fired:?}");
}

/// Each of these faults counts only if the log has its swap.
#[test]
fn order_rules_are_swapped_during_crashes_and_state_syncs() {
    let mut missing = Scenario::named("rules").unwrap().essential.to_vec();
    let has_all = (1..=6).any(|seed| {
        let fired = run(seed, "rules", 15_000).fired;
        missing.retain(|kind| !fired.contains_key(kind));
        missing.is_empty()
    });
    assert!(has_all, "{missing:?} never fired");
}

/// The fault counts only after a settled market buy. The nodes of these seeds also publish drop copy, and a buyer pays
/// its fee in the base currency if the seed is a multiple of 3.
#[test]
fn transfers_that_are_repeated_after_a_failover_pay_once() {
    for seeds in [[4, 8, 16, 20, 28, 32], [12, 24, 36, 48, 60, 72]] {
        let has_fired = seeds.into_iter().any(|seed| run(seed, "funds", 12_000).fired.contains_key(&FaultKind::Funds));
        assert!(has_fired, "no transfer was repeated after a failover with the seeds {seeds:?}");
    }
}

/// The nodes of these seeds also publish drop copy.
#[test]
fn customers_of_one_broker_trade_with_each_other_across_restarts() {
    let mut runs = [12, 14, 16, 18].into_iter().map(|seed| run(seed, "brokers", 8_000));
    assert!(runs.any(|summary| summary.broker_trades >= 3 && summary.starts > 3), "too few trades, or no restart");
}

/// Relays, their tokens and their handovers follow from the seed alone. `cargo xtask ci sim` runs the other scenarios.
#[test]
fn clients_keep_their_connections_through_gateways_repeatably() {
    use FaultKind::{BrokenLinks, FrozenGateway, Handover, Kill};
    let wanted = [Kill, BrokenLinks, FrozenGateway, Handover];
    let mut without = FaultKind::ALL.to_vec();
    without.retain(|kind| !wanted.contains(kind));
    let scenario = Scenario::named("gateways-alone").unwrap();
    let has_all = |seed: &u64| {
        let further = scenario.choose_for_gateways(*seed, &without);
        [scenario.choose(*seed, &without), further].concat() == wanted
    };
    let seed = (1..).find(has_all).unwrap();
    let [first, second] = [(); 2].map(|()| run_without(seed, scenario.name, 30_000, &without));
    assert_eq!(first.digest, second.digest);
    assert!(first.fired.keys().eq(&wanted), "{first:?}");
    assert!(first.resumes > 0 && first.stale_requests > 0, "{first:?}");
}
