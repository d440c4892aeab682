//! Reverts a change of a feature on an operator's command, for the venue or for one instrument.
//!
//! **Invariant:** where two operators are required, one alone can only restore the values that were in force just
//! before the feature's latest change, once, and within [`UNDO_TIME`] (decision 0061).

use crate::matching::features::feature::planned_for;
use crate::matching::reports::outbox::Outbox;
use crate::state::definition::firm::FirmDefaults;
use crate::state::definition::reserved::Reserved;
use crate::state::features::active::{FeatureState, Override, PreviousValue};
use crate::state::features::guard::Guards;
use crate::state::features::registry::{Feature, FeatureId};
use crate::state::machine::StateMachine;
use crate::state::market::band::ReferenceParameters;
use crate::state::market::day::ClockChange;
use lockstep_record::codes::collar_action;
use lockstep_record::command::ArchivedRevertFeature;
use lockstep_record::event::{EventSink, FeatureChange, Refusal};
use lockstep_record::{InstrumentId, Locate, PartTag, Record, Term, Timestamp};

/// For this time after a change takes effect, one operator can undo it: 24 hours, in ns of log time.
pub const UNDO_TIME: u64 = 86_400_000_000_000;

/// What a revert does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Revert {
    /// The value in force stays.
    DropPlan,
    Restore(u64),
    /// The venue gets the feature's default, or the instrument gets the venue's value.
    End,
}

impl StateMachine {
    /// Reverts a feature, or stores the record until another operator confirms it. A revert that
    /// takes effect also drops the pending change.
    pub(crate) fn revert_or_defer<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        body: &ArchivedRevertFeature,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        if record.parts().find(PartTag::FEATURE_PLAN).is_some() {
            return self.drop_planned_and_pending(body, out);
        }
        let number = body.feature.to_native();
        let instrument = body.instrument.to_native();
        match self.validate_revert(record, body) {
            Ok((feature, revert)) => {
                let is_exempt =
                    planned_for(record)?.is_none() && self.is_undo(feature, InstrumentId(instrument), revert);
                if self.confirmation.is_needed && !is_exempt {
                    return self.defer(record, out);
                }
                self.revert_feature(record, body, out)?;
                self.drop_pending(number, instrument);
                Ok(())
            }
            // If nothing is in force to revert, the revert applies to the pending change.
            Err(Refusal::FeatureInactive | Refusal::FeatureFinal | Refusal::FeatureRestored)
                if self.drop_pending(number, instrument) =>
            {
                Ok(())
            }
            Err(why) => Err(why),
        }
    }

    /// The value that this record would put in force if it were applied now. `None` if it would change no value.
    pub fn value_after_revert(&self, record: &Record<'_>, body: &ArchivedRevertFeature) -> Option<u64> {
        match self.validate_revert(record, body).ok()? {
            (_, Revert::DropPlan) => None,
            (_, Revert::Restore(value)) => Some(value),
            (feature, Revert::End) if body.instrument == 0 => Some(feature.default),
            (feature, Revert::End) => Some(self.features.value(feature)),
        }
    }

    /// Applies a revert that needs no further confirmation.
    pub(super) fn revert_feature<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        body: &ArchivedRevertFeature,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let (feature, revert) = self.validate_revert(record, body)?;
        let instrument = InstrumentId(body.instrument.to_native());
        let why = FeatureChange::Reverted;
        match (revert, instrument.0) {
            (Revert::DropPlan, _) => self.drop_plan(feature, None, out),
            (Revert::Restore(value), 0) => {
                self.change_feature(feature, Some(value), Guards::default(), why, out);
            }
            (Revert::End, 0) => {
                let known = self.features.professional_customers;
                self.command_feature(feature, None, record, out)?;
                self.withdraw_if_unknown(known, out);
            }
            (Revert::Restore(value), _) => {
                self.change_override(feature, instrument, Some(value), why, out)?;
            }
            (Revert::End, _) => self.change_override(feature, instrument, None, why, out)?,
        }
        Ok(())
    }

    fn validate_revert(
        &self,
        record: &Record<'_>,
        body: &ArchivedRevertFeature,
    ) -> Result<(&'static Feature, Revert), Refusal> {
        // A feature that this binary does not have cannot be active here.
        let feature = Feature::of_number(body.feature.to_native());
        let feature = feature.ok_or(Refusal::FeatureInactive)?;
        let has_override = || self.active.overrides().iter().any(|own| own.feature == feature);
        if !feature.is_in_every_release() && *self.active.get(feature) == FeatureState::default() && !has_override() {
            // This check comes first, so that a binary without the feature reaches the same refusal.
            return Err(Refusal::FeatureInactive);
        }
        if self.is_final(feature) {
            return Err(Refusal::FeatureFinal);
        }
        let at = planned_for(record)?;
        let only_last = record.parts().find(PartTag::FEATURE_LAST).is_some();
        let instrument = InstrumentId(body.instrument.to_native());
        if instrument != InstrumentId(0) {
            if at.is_some() {
                return Err(Refusal::FeatureScope);
            }
            return Ok((feature, self.validate_override_revert(feature, instrument, only_last)?));
        }
        if only_last && at.is_some() {
            // By then, another change may be the last one.
            return Err(Refusal::Value);
        }
        let FeatureState { active, planned } = self.active.get(feature);
        let revert = match active.map(|active| active.earlier) {
            Some(PreviousValue::Value(value)) if only_last => {
                self.check_activation(feature, value, None)?;
                Revert::Restore(value)
            }
            Some(PreviousValue::Restored) if only_last && planned.is_some() => Revert::DropPlan,
            Some(PreviousValue::Restored) if only_last => return Err(Refusal::FeatureRestored),
            Some(_) => self.check_unneeded(feature, at).map(|()| Revert::End)?,
            None if self.active.is_needed(feature, at) => return Err(Refusal::FeatureNeeded),
            None if planned.is_some() && at.is_none() => Revert::DropPlan,
            None => return Err(Refusal::FeatureInactive),
        };
        Ok((feature, revert))
    }

    /// Checks that nothing depends on an active feature that would be reverted now, or at `at`.
    pub(super) fn check_unneeded(&self, feature: &Feature, at: Option<Timestamp>) -> Result<(), Refusal> {
        if self.active.is_needed(feature, at) {
            return Err(Refusal::FeatureNeeded);
        }
        match feature.id {
            FeatureId::Rules2 | FeatureId::NamedRules if self.uses_language_of(feature) => Err(Refusal::FeatureNeeded),
            FeatureId::Funds if self.risk.ledger.is_used() => Err(Refusal::FundsInUse),
            FeatureId::Corrections0_3 => self.check_corrections_0_3_unused(),
            FeatureId::Corrections0_4 => self.check_corrections_0_4_unused(),
            FeatureId::Corrections0_5 if self.is_stopped_by_ledger() => Err(Refusal::LedgerMismatch),
            FeatureId::Corrections0_5 if self.risk.ledger.transfers.has_booking() => Err(Refusal::BookingsInUse),
            _ => Ok(()),
        }
    }

    fn check_corrections_0_3_unused(&self) -> Result<(), Refusal> {
        if self.instruments.defined().any(|id| self.has_quote_fees(id)) {
            return Err(Refusal::QuoteFeesInUse);
        }
        if self.risk.ledger.transfers.has_used_series() {
            return Err(Refusal::SeriesInUse);
        }
        Ok(())
    }

    fn check_corrections_0_4_unused(&self) -> Result<(), Refusal> {
        if self.risk.bounds.has_raised_assets() {
            return Err(Refusal::AssetsRaised);
        }
        if self.has_keys_of_0_4() {
            return Err(Refusal::KeysInUse);
        }
        let transfers = &self.risk.ledger.transfers;
        let has_frozen_outcome =
            transfers.unreported.iter().any(|outcome| outcome.refusal == Some(Refusal::TransferFrozen));
        if self.suspension.is_some() || has_frozen_outcome {
            return Err(Refusal::Suspended);
        }
        if transfers.has_canceled() {
            return Err(Refusal::CancelsInUse);
        }
        Ok(())
    }

    /// Removes the state that needs `corrections_0_3`, after its revert, so that an earlier release can load the image.
    pub(super) fn remove_corrections_state(&mut self) {
        self.reserved = Reserved::default();
        self.risk.ledger.remove_corrections_state();
        self.sessions.balances_paid_at.fill(Timestamp(0));
        self.sessions.wants_terms.fill(false);
        if core::mem::replace(&mut self.day.times.clock_change, ClockChange::NONE) != ClockChange::NONE {
            (1..self.instruments.id_end()).for_each(|id| self.arm(Locate(id)));
        }
        for refusal in self.command_results.refusals_mut() {
            *refusal = match *refusal {
                Refusal::NameReserved | Refusal::CodeReserved => Refusal::Taken,
                // Release 0.2.0 has no refusal from `QuoteFeeFixed` on.
                later if later as u16 >= Refusal::QuoteFeeFixed as u16 => Refusal::Unspecified,
                other => other,
            };
        }
        // Staged records may have the part `QUOTE_FEE_MAX`, or set a precision.
        self.discard_staged();
    }

    /// Returns whether the definition has a value that needs the feature `corrections_0_4`.
    pub(crate) fn has_keys_of_0_4(&self) -> bool {
        let mut phases = self.instruments.defined().map(|id| self.instruments.phase(id));
        self.firm_defaults() != FirmDefaults::default()
            || self.sessions.index.has_brokers()
            || phases.any(|phase| {
                phase.band.parameters != ReferenceParameters::NONE
                    || phase.parameters.collar_action == collar_action::REPRICE
            })
            || self.has_funds_drop_copy()
    }

    /// Like [`Self::remove_corrections_state`], after a revert of `corrections_0_4`.
    pub(super) fn remove_corrections_0_4_state(&mut self) {
        self.client_order_ids.discard_all();
        self.auctions_from = Timestamp(0);
        self.timeline_term = Term(0);
        for refusal in self.command_results.refusals_mut() {
            // Release 0.3.0 has no refusal after `SeriesInUse`.
            if *refusal as u16 > Refusal::SeriesInUse as u16 {
                *refusal = Refusal::Unspecified;
            }
        }
        // Staged records may have the feature's parts.
        self.discard_staged();
    }

    /// Like [`Self::remove_corrections_state`], after a revert of `corrections_0_5`.
    pub(super) fn remove_corrections_0_5_state(&mut self) {
        if let Some(suspension) = &mut self.suspension {
            suspension.is_for_ledger = false;
        }
        for id in (1..self.instruments.id_end()).map(Locate) {
            self.instruments.phase_mut(id).band.set_halted_auction(None);
        }
        for refusal in self.command_results.refusals_mut() {
            // Release 0.4.0 has no refusal after `CustomerBusy`.
            if *refusal as u16 > Refusal::CustomerBusy as u16 {
                *refusal = Refusal::Unspecified;
            }
        }
    }

    fn validate_override_revert(
        &self,
        feature: &Feature,
        instrument: InstrumentId,
        only_last: bool,
    ) -> Result<Revert, Refusal> {
        let own = self.active.own(feature, instrument);
        let needs = |own: &Override| own.feature.needs == feature.number && own.instrument == instrument;
        let is_active = self.active.get(feature).active.is_some();
        match own.ok_or(Refusal::FeatureInactive)?.earlier {
            PreviousValue::Value(value) if only_last => {
                self.check_override(feature, instrument, value)?;
                Ok(Revert::Restore(value))
            }
            PreviousValue::Restored if only_last => Err(Refusal::FeatureRestored),
            _ if !is_active && self.active.overrides().iter().any(needs) => Err(Refusal::FeatureNeeded),
            _ => Ok(Revert::End),
        }
    }

    /// Returns whether the revert is an undo, which is exempt from the two-person rule.
    fn is_undo(&self, feature: &Feature, instrument: InstrumentId, revert: Revert) -> bool {
        let restores = match revert {
            Revert::DropPlan => return true,
            Revert::Restore(value) => PreviousValue::Value(value),
            Revert::End => PreviousValue::Inactive,
        };
        let (is_latest, earlier, since) = if instrument.0 == 0
            && let Some(venue) = self.active.get(feature).active
        {
            (venue.is_latest, venue.earlier, venue.since)
        } else if let Some(own) = self.active.own(feature, instrument) {
            (own.is_latest, own.earlier, own.since)
        } else {
            return false;
        };
        // `since` may come from a snapshot, so it is not trusted to lie in the past.
        let age = self.applied.timestamp.0.saturating_sub(since.timestamp.0);
        is_latest && earlier == restores && age <= UNDO_TIME
    }

    /// Drops the planned change and the change that awaits confirmation. The value in force stays.
    fn drop_planned_and_pending<S: EventSink>(
        &mut self,
        body: &ArchivedRevertFeature,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let number = body.feature.to_native();
        let instrument = body.instrument.to_native();
        let is_planned = |feature: &&Feature| self.active.get(feature).planned.is_some();
        let planned = Feature::of_number(number).filter(is_planned);
        let planned = planned.filter(|_| instrument == 0);
        if let Some(feature) = planned {
            self.drop_plan(feature, None, out);
        }
        if self.drop_pending(number, instrument) || planned.is_some() { Ok(()) } else { Err(Refusal::FeatureInactive) }
    }
}
