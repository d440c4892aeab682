//! Dry run of a feature against the live orders, slot by slot, before it is activated or reverted.
//!
//! A dry run works on any copy of the state, so it does not need the engine thread.

use crate::matching::orders::reduction::initial_quantity;
use crate::state::features::registry::Feature;
use crate::state::machine::StateMachine;
use crate::view::OrderView;

/// How a feature affects a live order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DryRunResult {
    /// The order survives both activation and revert.
    Kept,
    /// The order cannot get the new field, so the feature must not be activated.
    NotMigratable,
    /// The order is feature-only: reverting the feature cancels it.
    FeatureOnly,
}

impl Feature {
    /// Returns whether the feature can change or cancel orders that are already live.
    pub fn concerns_live_orders(&self) -> bool {
        self.migrates || self.has_feature_only_orders()
    }
}

impl StateMachine {
    /// Number of slots for live orders.
    pub fn order_slots(&self) -> u32 {
        // `details` ends with a dummy entry, but is empty before the first `SetBounds`.
        self.details.len().saturating_sub(1) as u32
    }

    /// Dry-runs a feature on the order in a slot. `None` if the slot is free.
    pub fn dry_run_order(&self, feature: &Feature, slot: u32) -> Option<DryRunResult> {
        let order = self.pool.order(slot);
        if order.open.is_zero() {
            return None;
        }
        Some(if feature.has_feature_only_orders() && self.is_feature_only(slot) {
            DryRunResult::FeatureOnly
        } else if feature.migrates && initial_quantity(self.open_of(slot), order.executed).is_none() {
            DryRunResult::NotMigratable
        } else {
            DryRunResult::Kept
        })
    }

    /// The live order in a slot.
    pub fn order_at(&self, slot: u32) -> Option<OrderView> {
        (!self.pool.order(slot).open.is_zero()).then(|| self.order_view(slot))
    }
}
