//! Lets a second operator confirm a change of the rules, if the venue asks for that.
//!
//! An activation needs two, and so does making a feature final, which nobody can take back. So does every revert, except
//! one that undoes the latest change soon after it, because that must be quick (`revert.rs`).

use crate::error::ApplyError;
use crate::rules::outbox::Outbox;
use crate::state::confirmation::Asked;
use crate::state::machine::StateMachine;
use lockstep_record::command::{
    ActivateFeature, ArchivedActivateFeature, ArchivedConfirmFeature, ArchivedFinaliseFeature,
    ArchivedSetFeatureOperators, FinaliseFeature, RevertFeature,
};
use lockstep_record::event::{EventSink, Refusal};
use lockstep_record::{InstrumentId, PartTag, Record};

/// A change must be confirmed within this time, in ns of the log's time.
pub const CONFIRMATION_TIME: u64 = 600_000_000_000;

/// A refusal of the whole record, or a reason to stop this node.
type Judged = Result<Result<(), Refusal>, ApplyError>;

impl StateMachine {
    /// Whether a change of the rules needs a second operator.
    pub fn needs_confirmation(&self) -> bool {
        self.confirmation.is_needed
    }

    /// The change that waits for a second operator, if its time is not over.
    pub fn asked_change(&self) -> Option<&Asked> {
        let now = self.position.timestamp.0;
        let asked = self.confirmation.asked.as_ref();
        asked.filter(|asked| now.saturating_sub(asked.since.timestamp.0) <= CONFIRMATION_TIME)
    }

    /// Activates a feature, or keeps the record until another operator has confirmed it.
    pub(crate) fn activate_or_ask<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        body: &ArchivedActivateFeature,
        out: &mut Outbox<'_, S>,
    ) -> Judged {
        match self.confirmation.is_needed {
            false => self.activate_feature(record, body, out),
            true => Ok(self.ask(record, out)),
        }
    }

    /// Makes a feature final, or keeps the record until another operator has confirmed it.
    pub(crate) fn finalise_or_ask<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        body: &ArchivedFinaliseFeature,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        match self.confirmation.is_needed {
            false => self.finalise_feature(body, out),
            true => self.ask(record, out),
        }
    }

    /// One operator can ask for two. For the way back, a second one must agree.
    pub(crate) fn set_feature_operators<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        body: &ArchivedSetFeatureOperators,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        match (body.operators, self.confirmation.is_needed) {
            (1, true) => self.ask(record, out),
            (1, false) => Ok(()),
            (2, _) => {
                self.confirmation.is_needed = true;
                Ok(())
            }
            _ => Err(Refusal::Value),
        }
    }

    /// Keeps the record until it is confirmed. The same user may replace it by another one; other users are refused.
    pub(super) fn ask<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let by_other = |asked: &Asked| user(&asked.record()) != user(record);
        if self.asked_change().is_some_and(by_other) {
            return Err(Refusal::FeatureAsked);
        }
        let asked = Asked::new(record.bytes(), self.since(out.timestamp));
        self.confirmation.asked = Some(asked.ok_or(Refusal::Value)?);
        Ok(())
    }

    /// Carries out what another operator has asked for. It is judged now, by the present state.
    pub(crate) fn confirm_feature<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        body: &ArchivedConfirmFeature,
        out: &mut Outbox<'_, S>,
    ) -> Judged {
        let Some(asked) = self.asked_change().copied() else {
            return Ok(Err(Refusal::FeatureNotAsked));
        };
        let wanted = asked.record();
        if place_of(&wanted).0 != body.feature.to_native() {
            return Ok(Err(Refusal::FeatureNotAsked));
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
        } else {
            self.confirmation.is_needed = false;
            Ok(())
        };
        if done.is_ok() {
            self.confirmation.asked = None;
        }
        Ok(done)
    }

    /// Drops what waits for a second operator, if it is about this feature and this instrument (0 = the whole venue). Returns
    /// whether there was something.
    pub(crate) fn withdraw(&mut self, feature: u32, instrument: u32) -> bool {
        let is_of = |asked: &Asked| place_of(&asked.record()) == (feature, instrument);
        let is_asked = self.asked_change().is_some_and(is_of);
        if is_asked {
            self.confirmation.asked = None;
        }
        is_asked
    }

    /// Drops what waits for a second operator if its instrument is gone.
    pub(crate) fn withdraw_for_retired(&mut self) {
        let asked = self.asked_change();
        let instrument = asked.map_or(0, |asked| place_of(&asked.record()).1);
        if instrument != 0 && !self.instruments.is_defined(InstrumentId(instrument)) {
            self.confirmation.asked = None;
        }
    }
}

/// The feature and the instrument that a record would change. Both are 0 for the change back to one operator.
fn place_of(record: &Record<'_>) -> (u32, u32) {
    if let Some(body) = record.body::<ActivateFeature>() {
        (body.feature.to_native(), body.instrument.to_native())
    } else if let Some(body) = record.body::<FinaliseFeature>() {
        (body.feature.to_native(), body.instrument.to_native())
    } else if let Some(body) = record.body::<RevertFeature>() {
        (body.feature.to_native(), body.instrument.to_native())
    } else {
        (0, 0)
    }
}

/// The user who gave a command. Process and note follow in the same text, and differ with each command.
fn user<'a>(record: &Record<'a>) -> &'a [u8] {
    let operator = record.parts().find(PartTag::OPERATOR);
    let text = operator.map_or(&[][..], |part| part.value);
    let ends = [&b" pid "[..], b": "];
    let ends = ends
        .iter()
        .filter_map(|end| text.windows(end.len()).position(|part| part == *end));
    &text[..ends.min().unwrap_or(text.len())]
}
