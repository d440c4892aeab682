//! The feature `orders_max`, which no release has. The tests in `engine/core/future` use it as if a later release had added
//! it: with a rule, a field of the state, and an image that has this field only while the feature is active.

use crate::state::machine::StateMachine;

impl StateMachine {
    /// Counts an order. Returns whether it exceeds `orders_max`.
    pub(crate) fn is_beyond_orders_max(&mut self) -> bool {
        if self.features.orders_max == u32::MAX {
            return false;
        }
        let is_beyond = self.active.orders >= self.features.orders_max;
        self.active.orders += u32::from(!is_beyond);
        is_beyond
    }

    /// Resets the count when the feature is reverted.
    pub(crate) fn follow_future(&mut self) {
        if self.features.orders_max == u32::MAX {
            self.active.orders = 0;
        }
    }
}
