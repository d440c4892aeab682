//! The memory that capacities need.

use crate::common::*;
use lockstep_core::{balances_bytes, state_bytes};
use lockstep_record::command::{SetBounds, SetRiskBounds};
use lockstep_testkit_base::thread_bytes;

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
        assert!(driver.machine.rule_in_force().is_some());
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
