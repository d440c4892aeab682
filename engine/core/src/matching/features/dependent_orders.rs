//! Cancels *feature-only* orders, which cannot exist without their feature, after that feature is
//! reverted.
//!
//! Only `professional_customers` has such orders. The record that reverts the feature cancels the
//! first slice, and the following records cancel the rest, because all live orders must be visited
//! (`matching/cancels/sweep.rs`). Between days, when nothing can be reported, the orders stay until the next day
//! opens.

use crate::matching::reports::outbox::Outbox;
use crate::state::cancels::sweep::{OrderFilter, Sweep};
use crate::state::features::registry::{Feature, FeatureId};
use crate::state::machine::StateMachine;
use crate::table::NONE;
use lockstep_record::SessionId;
use lockstep_record::event::{CancelReason, EventSink};
use lockstep_record::ouch::customer;

impl Feature {
    /// Returns whether some orders can exist only while this feature is active.
    pub fn has_feature_only_orders(&self) -> bool {
        self.id == FeatureId::ProfessionalCustomers
    }
}

impl StateMachine {
    pub(crate) fn is_feature_only(&self, slot: u32) -> bool {
        self.details[slot as usize].options.customer_type() == customer::PROFESSIONAL
    }

    /// Starts cancelling the feature-only orders if their feature is inactive, by session, oldest
    /// order reference first.
    #[cold]
    pub(crate) fn withdraw_orders<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        let has_any = self.extensions.has_feature_only_orders;
        if self.features.professional_customers || !self.day.open || !has_any {
            return;
        }
        self.extensions.has_feature_only_orders = false;
        self.sessions.sweeps.end_withdrawal();
        let mut sweep = Sweep {
            session: SessionId::NONE,
            filter: OrderFilter::ALL,
            reason: CancelReason::Withdrawn,
            last_reference: self.last.reference,
            slot: NONE,
        };
        if !self.run_sweep(&mut sweep, self.features.sweep_first, 1, out) {
            self.sessions.sweeps.add(sweep);
        }
    }
}
