//! Limits how far a client may reduce an order: the feature `reduced_percent_min`.
//!
//! A reduced order keeps its time priority. Without a limit a client could enter a large order,
//! reduce it to a quantity of 1, and keep its queue position.

use crate::state::features::registry::{Feature, FeatureId};
use crate::state::features::values::QUANTITY_CEILING;
use crate::state::machine::StateMachine;
use crate::state::orders::initial_quantity::InitialQuantities;
use lockstep_record::Quantity;

/// The initial quantity that the migration gives an order: open plus executed. `None` if that is
/// out of range, which means that the state is corrupt.
pub(crate) fn initial_quantity(open: Quantity, executed: Quantity) -> Option<Quantity> {
    open.0.checked_add(executed.0).filter(|total| (1..=QUANTITY_CEILING).contains(total)).map(Quantity)
}

impl StateMachine {
    /// Total quantity of a live order, open and executed, over its replace chain.
    pub(crate) fn total_of(&self, slot: u32) -> Quantity {
        self.open_of(slot) + self.pool.order(slot).executed
    }

    /// An order's total quantity when it first rested, less what self-trade prevention has removed
    /// since.
    pub(crate) fn initial_quantity(&self, slot: u32) -> Quantity {
        self.extensions.first.get(slot, self.total_of(slot))
    }

    /// Records the initial quantity of an order that has just rested.
    #[cold]
    pub(crate) fn record_initial_quantity(&mut self, slot: u32) {
        let total = self.total_of(slot);
        self.extensions.first.enter(slot, total);
    }

    /// Returns whether a reduction to `total` falls below `reduced_percent_min`.
    #[cold]
    pub(crate) fn is_reduced_too_far(&self, slot: u32, total: Quantity) -> bool {
        let least = u64::from(self.initial_quantity(slot)) * u64::from(self.features.reduced_percent_min);
        u64::from(total) * 100 < least
    }

    /// Advances the migration that gives live orders their initial quantity.
    #[cold]
    pub(crate) fn migrate_some(&mut self) {
        let mut first = core::mem::replace(&mut self.extensions.first, InitialQuantities::new());
        first.step(self.order_slots(), |slot| {
            let is_live = !self.pool.order(slot).open.is_zero();
            if is_live { self.total_of(slot) } else { Quantity::ZERO }
        });
        self.extensions.first = first;
    }

    /// Begins or ends the migration after the feature was planned, activated or reverted.
    pub(crate) fn follow_migration(&mut self) {
        let state = *self.active.get(Feature::get(FeatureId::ReducedPercentMin));
        let first = &mut self.extensions.first;
        if first.is_kept == state.active.is_some() {
            // Only the plan may have changed.
        } else if state.active.is_some() {
            return first.begin();
        } else {
            first.end();
        }
        match (state.active, state.planned) {
            (Some(_), _) => {}
            (None, Some(_)) => first.prepare(),
            (None, None) => first.end(),
        }
    }

    /// Returns whether live orders are being migrated, or memory is being allocated for that.
    pub fn is_migrating(&self) -> bool {
        self.extensions.first.is_busy()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The check before an activation must be able to fail.
    #[test]
    fn migrates_only_valid_quantities() {
        assert_eq!(initial_quantity(Quantity(70), Quantity(30)), Some(Quantity(100)));
        assert_eq!(initial_quantity(Quantity(QUANTITY_CEILING), Quantity::ZERO), Some(Quantity(QUANTITY_CEILING)));
        for (open, executed) in [(0, 0), (QUANTITY_CEILING, 1), (u32::MAX, 1)] {
            assert_eq!(initial_quantity(Quantity(open), Quantity(executed)), None, "{open} {executed}");
        }
    }
}
