//! The memory that capacities need.

use crate::common::*;
use lockstep_core::{Bounds, Capacity, Growth, RiskBounds, balances_bytes, state_bytes};
use lockstep_record::command::{SetBounds, SetRiskBounds};
use lockstep_test_support::thread_bytes;

/// The estimate and the real allocation for the eight limits, in the order of their records.
fn estimated_and_allocated(limits: [u32; 8], has_rule: bool) -> (i64, i64) {
    let [orders, instruments, sessions, firms, levels, positions, trades, protections] = limits;
    let mut driver = Driver::default();
    let before = thread_bytes();
    driver.send(&[
        operator(SetBounds {
            open_orders_max: orders,
            instruments_max: instruments,
            sessions_max: sessions,
            firms_max: firms,
            price_levels_max: levels,
            _reserved: [0; 12],
        }),
        operator(SetRiskBounds {
            positions_max: positions,
            trades_max: trades,
            protections_max: protections,
            _reserved: [0; 4],
        }),
    ]);
    if has_rule {
        let rule = define_rule(1, example_rule("firm-throttle"));
        driver.send(&[activate("rules", 1), activate("rules_2", 1), rule, activate("order_rule", 1)]);
        assert!(driver.machine.rule_in_force(0).is_some());
    }
    let (bounds, risk) = (driver.machine.bounds(), driver.machine.risk_bounds());
    // This venue has no balances. `assets.rs` checks their estimate.
    let estimated = state_bytes(&bounds, &risk) - balances_bytes(&bounds, &risk);
    (estimated as i64, thread_bytes() - before)
}

/// Every order of the capacity can be a day, GTC or GTD order, and a quarter of them can be icebergs, stops or pegged.
/// Its long client order id takes 77 bytes.
#[test]
fn an_order_of_the_capacity_takes_245_bytes() {
    let allocated = |orders| estimated_and_allocated([orders, 1, 1, 1, 1, 1, 1, 1], false).1;
    assert_eq!(allocated(1 << 15) - allocated(1 << 14), 245 << 14);
}

/// The leader raises a capacity if the estimate fits every node. If it were too low, all nodes could run out of memory
/// at the same record. It is somewhat higher, because pro-rata books and features allocate tables later.
#[test]
fn the_estimate_covers_each_table_and_is_close() {
    const MORE: u32 = 1 << 14;
    let base = estimated_and_allocated([1_024; 8], true);
    let growth = (0..8).map(|limit| {
        let mut limits = [1_024; 8];
        limits[limit] += MORE;
        let (estimated, allocated) = estimated_and_allocated(limits, true);
        [estimated - base.0, allocated - base.1]
    });
    let growth: Vec<_> = growth.collect();
    for [estimated, real] in &growth {
        assert!((*real..=real + real * 3 / 10).contains(estimated), "{growth:?}");
    }
}

/// The leader pre-faults this much, so it must include the old entries of a raised table, and no other table.
#[test]
fn a_raise_writes_only_the_tables_that_grow() {
    let bounds = Bounds { open_orders_max: 1_000, price_levels_max: 1_000, firms_max: 9, ..Bounds::default() };
    let risk = RiskBounds { positions_max: 1_000, assets_max: 300, ..RiskBounds::default() };
    let bytes = |new_bounds, new_risk| {
        let growth = Growth::between((&bounds, &risk), (&new_bounds, &new_risk));
        [growth.allocated_bytes, growth.written_bytes]
    };
    assert_eq!(bytes(bounds, risk), [0; 2]);
    assert_eq!(bytes(Bounds { price_levels_max: 1_001, ..bounds }, risk), [540 * 1_001; 2]);
    assert_eq!(bytes(bounds, RiskBounds { positions_max: 2_000, ..risk }), [64 * 4_096; 2]);
    assert_eq!(bytes(bounds, RiskBounds { assets_max: 500, ..risk }), [40 * 500, 40 * 300]);
}

/// Regression: the estimate grew, so an upgraded node could stop at a log that it had accepted before.
#[test]
fn a_node_stops_for_lack_of_memory_exactly_where_release_0_3_0_did() {
    const NEEDED_BY_0_3_0: u64 = 5_556_072;
    let bounds = Bounds {
        open_orders_max: 1_000,
        instruments_max: 1_000,
        sessions_max: 1_000,
        firms_max: 1_000,
        price_levels_max: 1_000,
    };
    let risk = RiskBounds { positions_max: 1_000, trades_max: 1_000, protections_max: 1_000, ..RiskBounds::default() };
    let fits = |state_bytes_max| Capacity { state_bytes_max, ..Capacity::default() }.check(&bounds, &risk).is_ok();
    assert!(fits(NEEDED_BY_0_3_0) && !fits(NEEDED_BY_0_3_0 - 1));
    assert!(state_bytes(&bounds, &risk) > NEEDED_BY_0_3_0, "a raise is checked against the present estimate");
}
