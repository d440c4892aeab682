//! The two-person rule: a second operator confirms a rule change, if the venue requires it.
//!
//! An activation needs two operators, as do a finalisation and new values for the fields of an order rule. So does
//! every revert, except a prompt undo of the latest change, which must be fast (`revert.rs`).

use crate::error::ApplyError;
use crate::matching::reports::outbox::Outbox;
use crate::state::features::confirmation::UnconfirmedChange;
use crate::state::machine::StateMachine;
use lockstep_record::command::{
    ActivateFeature, ArchivedActivateFeature, ArchivedConfirmFeature, ArchivedFinaliseFeature,
    ArchivedSetFeatureOperators, FinaliseFeature, RevertFeature, SetRuleFields,
};
use lockstep_record::event::{EventSink, Refusal};
use lockstep_record::{PartTag, Record};

/// A change must be confirmed within this time, in ns of log time.
pub const CONFIRMATION_TIME: u64 = 600_000_000_000;

/// The outer error stops this node; the inner one refuses the record.
type Verdict = Result<Result<(), Refusal>, ApplyError>;

impl StateMachine {
    /// Whether a rule change needs a second operator.
    pub fn needs_confirmation(&self) -> bool {
        self.confirmation.is_needed
    }

    /// The change that awaits a second operator, unless it has expired.
    pub fn pending_change(&self) -> Option<&UnconfirmedChange> {
        let now = self.applied.timestamp.0;
        let pending = self.confirmation.pending.as_ref();
        pending.filter(|pending| now.saturating_sub(pending.since.timestamp.0) <= CONFIRMATION_TIME)
    }

    /// Activates a feature, or stores the record until another operator confirms it.
    pub(crate) fn activate_or_defer<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        body: &ArchivedActivateFeature,
        out: &mut Outbox<'_, S>,
    ) -> Verdict {
        if !self.confirmation.is_needed {
            self.activate_feature(record, body, out)
        } else {
            Ok(self.defer(record, out))
        }
    }

    /// Finalises a feature, or stores the record until another operator confirms it.
    pub(crate) fn finalise_or_defer<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        body: &ArchivedFinaliseFeature,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        if !self.confirmation.is_needed { self.finalise_feature(body, out) } else { self.defer(record, out) }
    }

    /// One operator can enable the two-person rule; disabling it needs two.
    pub(crate) fn set_feature_operators<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        body: &ArchivedSetFeatureOperators,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        match (body.operators, self.confirmation.is_needed) {
            (1, true) => self.defer(record, out),
            (1, false) => Ok(()),
            (2, _) => {
                self.confirmation.is_needed = true;
                Ok(())
            }
            _ => Err(Refusal::Value),
        }
    }

    /// Stores the record until it is confirmed. The same user may replace it; other users are
    /// refused.
    pub(super) fn defer<S: EventSink>(&mut self, record: &Record<'_>, out: &mut Outbox<'_, S>) -> Result<(), Refusal> {
        let by_other = |pending: &UnconfirmedChange| user(&pending.record()) != user(record);
        if self.pending_change().is_some_and(by_other) {
            return Err(Refusal::FeaturePending);
        }
        let pending = UnconfirmedChange::new(record.bytes(), self.since(out.timestamp));
        self.confirmation.pending = Some(pending.ok_or(Refusal::Value)?);
        Ok(())
    }

    /// Executes the change that another operator requested, validating it against the current
    /// state.
    pub(crate) fn confirm_feature<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        body: &ArchivedConfirmFeature,
        out: &mut Outbox<'_, S>,
    ) -> Verdict {
        let Some(pending) = self.pending_change().copied() else {
            return Ok(Err(Refusal::FeatureNotPending));
        };
        let wanted = pending.record();
        if target_of(&wanted).0 != body.feature.to_native() {
            return Ok(Err(Refusal::FeatureNotPending));
        }
        if user(&wanted) == user(record) {
            return Ok(Err(Refusal::FeatureSameOperator));
        }
        let done = if let Some(activation) = wanted.body::<ActivateFeature>() {
            self.activate_feature(&wanted, activation, out)?
        } else if let Some(body) = wanted.body::<FinaliseFeature>() {
            self.finalise_feature(body, out)
        } else if let Some(body) = wanted.body::<RevertFeature>() {
            self.revert_feature(&wanted, body, out)
        } else if let Some(body) = wanted.body::<SetRuleFields>() {
            self.set_rule_fields(&wanted, body, out)
        } else {
            self.confirmation.is_needed = false;
            Ok(())
        };
        if done.is_ok() {
            self.confirmation.pending = None;
        }
        Ok(done)
    }

    /// Drops the pending change if it is for this feature and instrument (0 = the whole venue).
    /// Returns whether it did.
    pub(crate) fn drop_pending(&mut self, feature: u32, instrument: u32) -> bool {
        let is_of = |pending: &UnconfirmedChange| target_of(&pending.record()) == (feature, instrument);
        let is_pending = self.pending_change().is_some_and(is_of);
        if is_pending {
            self.confirmation.pending = None;
        }
        is_pending
    }

    /// Drops the pending change if its instrument no longer exists.
    pub(crate) fn drop_pending_for_retired(&mut self) {
        let pending = self.pending_change();
        let instrument = pending.map_or(0, |pending| match pending.record().body::<SetRuleFields>() {
            Some(body) => body.instrument.to_native(),
            None => target_of(&pending.record()).1,
        });
        if instrument != 0 && !self.instruments.is_defined(self.locate(instrument)) {
            self.confirmation.pending = None;
        }
    }
}

/// The feature and the instrument that a record would change. Both are 0 for the change back to one operator.
fn target_of(record: &Record<'_>) -> (u32, u32) {
    if let Some(body) = record.body::<ActivateFeature>() {
        (body.feature.to_native(), body.instrument.to_native())
    } else if let Some(body) = record.body::<FinaliseFeature>() {
        (body.feature.to_native(), body.instrument.to_native())
    } else if let Some(body) = record.body::<RevertFeature>() {
        (body.feature.to_native(), body.instrument.to_native())
    } else if let Some(body) = record.body::<SetRuleFields>() {
        // A rule has no override for an instrument, so the request is withdrawn like any change of the rule.
        (body.feature.to_native(), 0)
    } else {
        (0, 0)
    }
}

/// The name of the operator who sent a record; empty if the record has no identity.
pub(crate) fn user<'a>(record: &Record<'a>) -> &'a [u8] {
    let operator = record.parts().find(PartTag::OPERATOR);
    operator_name(operator.map_or(&[][..], |part| part.value))
}

/// The operator's name, which begins an identity: `anna (uid 1001, pid 7, node 2): note`.
pub fn operator_name(identity: &[u8]) -> &[u8] {
    let ends = [&b" ("[..], b": "];
    let ends = ends.iter().filter_map(|end| identity.windows(end.len()).position(|part| part == *end));
    &identity[..ends.min().unwrap_or(identity.len())]
}
