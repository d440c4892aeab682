//! Counts events for the guards of features, and reverts a change whose guard is exceeded.
//!
//! **Invariant:** a guard counts only events that could not have happened under the previous value,
//! and it restores either that value or nothing (decision 0061).

use crate::book::Limit;
use crate::matching::reports::outbox::Outbox;
use crate::matching::request::aggressor::Aggressor;
use crate::state::definition::directory::FeatureLimits;
use crate::state::features::active::PreviousValue;
use crate::state::features::guard::{Exceeded, Guarded, Guards};
use crate::state::features::registry::{Feature, FeatureId, REGISTRY};
use crate::state::machine::StateMachine;
use crate::state::sessions::session::owner_session;
use lockstep_record::event::{EventSink, FeatureChange, Refusal, RejectReason};
use lockstep_record::{FirmId, Locate, SessionId};

impl Feature {
    /// Returns whether a change between these values can cause such events. If not, a guard on them never counts one.
    pub fn can_cause(&self, what: Guarded, before: u64, after: u64) -> bool {
        match (what, self.id) {
            (Guarded::Rejects, FeatureId::QuantityMax | FeatureId::PriceMax | FeatureId::DisplaysMax) => after < before,
            (Guarded::Rejects, _) if self.rule_slot().is_some() => after != 0,
            (_, FeatureId::QuantityMax | FeatureId::PriceMax) => after > before,
            _ => false,
        }
    }
}

impl StateMachine {
    /// Counts a rejected order for each feature under whose previous value `is_admitted` accepts
    /// it.
    pub(crate) fn count_reject(
        &mut self,
        session: SessionId,
        firm: FirmId,
        reason: RejectReason,
        is_admitted: impl Fn(&mut Self) -> bool,
    ) {
        let is_caused = |machine: &mut Self, feature: &Feature, previous: u64| {
            let in_force = machine.features;
            machine.features.set(feature, previous);
            // The fast-path limits are derived from the values in force. 0 disables them.
            machine.features.fast_quantity_max = 0;
            machine.features.fast_price_max = 0;
            let is_caused = is_admitted(machine);
            machine.features = in_force;
            is_caused
        };
        self.count_for_guards(Guarded::Rejects, reason as u16, session, firm, is_caused);
    }

    /// Counts an event of an order whose quantity or `price` is above the previous limit.
    #[cold]
    pub(crate) fn count_order_event(&mut self, what: Guarded, order: &Aggressor, firm: FirmId, price: Limit) {
        let grid = self.instruments.get(order.instrument).grid();
        let price = match price {
            Limit::Tick(tick) => grid.price(tick).max(0).cast_unsigned(),
            Limit::Market => 0,
        };
        let quantity = u64::from(order.open) + u64::from(order.executed);
        let is_caused = |machine: &mut Self, feature: &Feature, previous: u64| {
            let limits = FeatureLimits::only(feature, previous);
            let entry = machine.directory.get(order.instrument);
            let is_above = if feature.id == FeatureId::PriceMax {
                price > limits.price_max(entry.data.scale)
            } else {
                quantity > limits.quantity_max(entry).into()
            };
            is_above && machine.active.own(feature, machine.instruments.id(order.instrument)).is_none()
        };
        self.count_for_guards(what, 0, owner_session(order.owner), firm, is_caused);
    }

    /// Counts an event for the guards of each feature whose last change caused it. `is_caused` decides that, given the
    /// feature and its previous value. The event counts for the session's own firm, whichever firm the order names: a
    /// session that may enter orders for several firms is still one participant. Only a broker's customers count
    /// separately, because they may be all the participants of the venue.
    fn count_for_guards(
        &mut self,
        what: Guarded,
        reason: u16,
        session: SessionId,
        named: FirmId,
        is_caused: impl Fn(&mut Self, &Feature, u64) -> bool,
    ) {
        let now = self.applied.timestamp;
        let session = self.sessions.get(session);
        let firm = if session.is_broker { named } else { session.firm };
        for (at, feature) in REGISTRY.iter().enumerate() {
            let active = self.active.get(feature).active.as_ref();
            let active = active.filter(|active| active.guards.apply_to(what, reason, now));
            let Some(previous) = active.and_then(|active| active.earlier.value(feature)) else {
                continue;
            };
            if feature.can_cause(what, previous, self.features.value(feature))
                && is_caused(self, feature, previous)
                && let Some(active) = self.active.active_mut(feature)
                && let (true, reverts) = active.guards.count(what, reason, firm.0, now)
            {
                self.active.exceeded.any |= 1 << at;
                if reverts {
                    self.active.exceeded.reverts |= 1 << at;
                }
                // No instrument has id 0. Marking it routes this record through `run_cascades`, so
                // that other records need no extra branch.
                self.touched.add(0);
            }
        }
    }

    /// Acts on the guards that were exceeded, after all consequences of the record.
    #[cold]
    pub(crate) fn revert_exceeded<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        loop {
            self.cancel_if_protection_triggered(out);
            let Some(id) = self.next_touched() else {
                break;
            };
            self.run_cascade(Locate(id), out);
        }
        let exceeded = core::mem::replace(&mut self.active.exceeded, Exceeded::NONE);
        for (at, feature) in REGISTRY.iter().enumerate() {
            if exceeded.reverts & 1 << at != 0 {
                let why = FeatureChange::Guarded;
                match self.previous_value(feature) {
                    Ok(value) => self.change_feature(feature, value, Guards::default(), why, out),
                    Err(refusal) => {
                        self.report_unchanged_value(feature, FeatureChange::Warned, Some(refusal), out);
                    }
                }
            } else if exceeded.any & 1 << at != 0 {
                self.report_unchanged_value(feature, FeatureChange::Warned, None, out);
            }
        }
    }

    /// The value that a guard restores, or why that is not possible now. `None`: the feature was not active before.
    fn previous_value(&self, feature: &Feature) -> Result<Option<u64>, Refusal> {
        let active = self.active.get(feature).active;
        match active.ok_or(Refusal::FeatureInactive)?.earlier {
            PreviousValue::Value(value) => {
                self.check_activation(feature, value, None)?;
                Ok(Some(value))
            }
            // No feature that can cause events is a prerequisite of another, or has feature-only
            // orders to cancel.
            PreviousValue::Inactive => Ok(None),
            PreviousValue::Restored => Err(Refusal::FeatureRestored),
        }
    }
}
