//! Changes the matching rules, from the next record on or at a planned time. `revert.rs` and
//! `guard.rs` revert such changes.
//!
//! A new value applies to new requests. Resting orders stay, and keep the terms on which they were
//! accepted.

use crate::error::{ApplyError, ShortText};
use crate::matching::reports::outbox::Outbox;
use crate::state::features::active::{
    AT_DAY_OPEN, Active, FeatureState, OVERRIDES_MAX, Override, Planned, PreviousValue, Since,
};
use crate::state::features::guard::Guards;
use crate::state::features::registry::{Feature, FeatureId, REGISTRY};
use crate::state::machine::StateMachine;
use crate::state::orders::initial_quantity::PREPARATION;
use lockstep_record::command::{ArchivedActivateFeature, ArchivedFinaliseFeature};
use lockstep_record::event::{Control, EventSink, FeatureChange, Refusal};
use lockstep_record::{InstrumentId, Locate, PartTag, Record, Timestamp};

/// What an activation changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Changes {
    Value,
    /// The value is already in force, and only its guards change.
    Guards,
}

impl StateMachine {
    /// Validates a venue-wide activation exactly as applying its record would. `guards` is `None`
    /// if the command does not mention guards. `at` is the time of a planned change; whether it has
    /// passed is not checked.
    pub fn validate_activation(
        &self,
        feature: &Feature,
        value: u64,
        guards: Option<Guards>,
        at: Option<Timestamp>,
    ) -> Result<Changes, Refusal> {
        let checked = self.check_activation(feature, value, at);
        let active = self.active.get(feature).active;
        let active = active.filter(|active| !active.is_final && at.is_none());
        let (Err(Refusal::FeatureUnchanged), Some(active), Some(guards)) = (checked, active, guards) else {
            return checked.map(|()| Changes::Value);
        };
        if guards.has_bounds_of(&active.guards.in_force(self.applied.timestamp)) {
            Err(Refusal::FeatureUnchanged)
        } else if active.earlier == PreviousValue::Restored {
            // A guard would have no change to revert.
            Err(Refusal::FeatureRestored)
        } else {
            Ok(Changes::Guards)
        }
    }

    /// Checks whether a feature can take this value, now or by a change planned for `at`.
    pub(super) fn check_activation(&self, feature: &Feature, value: u64, at: Option<Timestamp>) -> Result<(), Refusal> {
        if !feature.allows(value) {
            return Err(Refusal::Value);
        }
        if self.features.value(feature) == value {
            return Err(Refusal::FeatureUnchanged);
        }
        if self.is_final(feature) {
            return Err(Refusal::FeatureFinal);
        }
        let plan = Feature::of_number(feature.needs).and_then(|other| self.active.get(other).planned);
        let is_coming = plan.is_some_and(|plan| plan.value.is_some() && plan.is_due_by(at));
        if !self.has_needed(feature, InstrumentId(0)) && !is_coming {
            return Err(Refusal::FeatureNeeds);
        }
        if value == feature.default {
            return Err(Refusal::FeatureDefault);
        }
        if feature.id == FeatureId::Partition {
            return self.check_partition(at);
        }
        if let Some(slot) = feature.rule_slot() {
            return self.check_rule_swap(slot, value as u32);
        }
        if !feature.limits_orders() {
            return Ok(());
        }
        let mut live = self.instruments.defined().filter(|id| self.instruments.is_live(*id));
        live.try_for_each(|id| self.check_tradable_at(feature, value, id))
    }

    /// Checks whether an instrument can take this override now.
    pub fn check_override(&self, feature: &Feature, instrument: InstrumentId, value: u64) -> Result<(), Refusal> {
        if !feature.per_instrument || !self.instruments.is_live(self.locate(instrument.0)) {
            return Err(Refusal::FeatureScope);
        }
        if !(feature.lowest..=self.override_max(feature, instrument)).contains(&value) {
            return Err(Refusal::Value);
        }
        let own = self.active.own(feature, instrument);
        if own.is_some_and(|own| own.value == value) {
            return Err(Refusal::FeatureUnchanged);
        }
        if self.is_final(feature) {
            return Err(Refusal::FeatureFinal);
        }
        if !self.has_needed(feature, instrument) {
            return Err(Refusal::FeatureNeeds);
        }
        self.check_tradable_with(feature, instrument, value)
    }

    fn check_tradable_with(&self, feature: &Feature, instrument: InstrumentId, value: u64) -> Result<(), Refusal> {
        self.check_tradable_at(feature, value, self.locate(instrument.0))
    }

    /// Checks whether an instrument could still trade without this override. The check is advisory,
    /// for operators: a record that reverts the override is applied regardless.
    pub fn check_without_override(&self, own: &Override) -> Result<(), Refusal> {
        self.check_tradable_with(own.feature, own.instrument, self.features.value(own.feature))
    }

    pub(crate) fn is_final(&self, feature: &Feature) -> bool {
        let active = self.active.get(feature).active;
        active.is_some_and(|active| active.is_final)
    }

    /// Returns whether the feature that this one needs is active, for the venue or for an instrument.
    fn has_needed(&self, feature: &Feature, instrument: InstrumentId) -> bool {
        Feature::of_number(feature.needs).is_none_or(|needed| {
            self.active.get(needed).active.is_some() || self.active.own(needed, instrument).is_some()
        })
    }

    /// The value of a feature for an instrument: its override, or else the venue's value. It does a
    /// search, so it is not for the fast path.
    pub fn value_for(&self, number: u32, instrument: InstrumentId) -> u64 {
        let feature = Feature::at(number);
        let own = self.active.own(feature, instrument);
        own.map_or_else(|| self.features.value(feature), |own| own.value)
    }

    /// [`Self::value_for`] the instrument at a locate.
    pub(crate) fn value_at(&self, id: FeatureId, locate: Locate) -> u64 {
        self.value_for(id.number(), self.instruments.id(locate))
    }

    /// Activates a feature or changes its value. Fails if this binary lacks the feature, because
    /// its state would diverge from that of the nodes that have it.
    pub(crate) fn activate_feature<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        body: &ArchivedActivateFeature,
        out: &mut Outbox<'_, S>,
    ) -> Result<Result<(), Refusal>, ApplyError> {
        // This check comes first, so that a binary without the feature reaches the same refusal.
        if let Err(refusal) = self.check_members(record, body) {
            return Ok(Err(refusal));
        }
        let name = record.parts().find(PartTag::FEATURE_NAME);
        let name = name.map_or(&[][..], |part| part.value);
        let feature = self.capacity.feature(body.feature.to_native(), name);
        // No feature of this binary has a value of type letters or text.
        let is_of_later_type = |tag| [PartTag::FEATURE_LETTERS, PartTag::FEATURE_VALUE].contains(&tag);
        let has_later_type = record.parts().any(|part| is_of_later_type(part.tag));
        let known = feature.filter(|feature| !has_later_type && feature.is_described_by(body));
        let Some(feature) = known else {
            return Err(self.lacks_feature(record, body));
        };
        let value = body.value.to_native();
        let instrument = InstrumentId(body.instrument.to_native());
        if instrument != InstrumentId(0) {
            return Ok(self.set_override_from_record(feature, instrument, value, record, out));
        }
        // If a guard is not valid, the command is refused later.
        let removes = record.parts().find(PartTag::FEATURE_NO_GUARDS).is_some();
        let guards = Guards::of(record).filter(|guards| removes || !guards.is_empty());
        let at = planned_for(record);
        let done = match at.and_then(|at| self.validate_activation(feature, value, guards, at)) {
            Ok(Changes::Guards) => {
                self.change_guards(feature, guards.unwrap_or_default(), out);
                return Ok(Ok(()));
            }
            Ok(Changes::Value) => self.command_feature(feature, Some(value), record, out),
            Err(refusal) => Err(refusal),
        };
        if done.is_ok() {
            self.store_exemptions(feature, record);
        }
        Ok(done)
    }

    /// Replaces the guards of an active feature. Its value and any planned change stay.
    fn change_guards<S: EventSink>(&mut self, feature: &Feature, guards: Guards, out: &mut Outbox<'_, S>) {
        let FeatureState { active, planned } = *self.active.get(feature);
        let guards = guards.armed(out.timestamp);
        let active = active.map(|active| Active { guards, ..active });
        let state = FeatureState { active, planned };
        self.keep_value(feature, state, FeatureChange::Activated, None, out);
    }

    /// Makes an active feature permanent. Drops its planned change and its guards.
    pub(crate) fn finalise_feature<S: EventSink>(
        &mut self,
        body: &ArchivedFinaliseFeature,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let feature = Feature::of_number(body.feature.to_native());
        let feature = feature.ok_or(Refusal::FeatureInactive)?;
        // This check comes first, so that a binary without the feature reaches the same refusal.
        let active = self.active.get(feature).active;
        let active = active.ok_or(Refusal::FeatureInactive)?;
        if body.instrument != 0 {
            return Err(Refusal::FeatureScope);
        }
        if active.is_final {
            return Err(Refusal::FeatureFinal);
        }
        if Feature::of_number(feature.needs).is_some_and(|needed| !self.is_final(needed)) {
            return Err(Refusal::FeatureNeeds);
        }
        if self.active.get(feature).planned.is_some() {
            self.drop_plan(feature, None, out);
        }
        let active = Some(Active {
            since: active.since,
            guards: Guards::default(),
            is_final: true,
            earlier: PreviousValue::Inactive,
            is_latest: false,
        });
        let planned = None;
        let state = FeatureState { active, planned };
        self.keep_value(feature, state, FeatureChange::Finalised, None, out);
        Ok(())
    }

    /// Sets a per-instrument override from the next record on. An override can be neither planned
    /// nor guarded.
    fn set_override_from_record<S: EventSink>(
        &mut self,
        feature: &'static Feature,
        instrument: InstrumentId,
        value: u64,
        record: &Record<'_>,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let parts = record.parts();
        if parts.find(PartTag::FEATURE_AT).is_some() || parts.find(PartTag::FEATURE_GUARD).is_some() {
            return Err(Refusal::FeatureScope);
        }
        self.check_override(feature, instrument, value)?;
        self.change_override(feature, instrument, Some(value), FeatureChange::Activated, out)
    }

    /// Sets a per-instrument override from the next record on, or removes it if `value` is `None`.
    pub(super) fn change_override<S: EventSink>(
        &mut self,
        feature: &'static Feature,
        instrument: InstrumentId,
        value: Option<u64>,
        why: FeatureChange,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        self.store_override(feature, instrument, value, why, out)?;
        self.update_derived_features();
        Ok(())
    }

    /// [`Self::change_override`], for several changes. [`Self::update_derived_features`] must follow the last one.
    pub(crate) fn store_override<S: EventSink>(
        &mut self,
        feature: &'static Feature,
        instrument: InstrumentId,
        value: Option<u64>,
        why: FeatureChange,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let before = self.value_for(feature.number, instrument);
        let had_own = self.active.own(feature, instrument).is_some();
        if !had_own && self.active.overrides().len() == OVERRIDES_MAX {
            return Err(Refusal::Full);
        }
        self.active.supersede(feature);
        self.active.remove_override(feature, instrument);
        if let Some(value) = value {
            let is_set = self.active.set_override(Override {
                feature,
                instrument,
                value,
                since: self.since(out.timestamp),
                earlier: earlier_after(why, had_own.then_some(before)),
                is_latest: why == FeatureChange::Activated,
            });
            assert!(is_set, "the capacity was checked");
        }
        self.publish_limits(feature, instrument, out);
        out.control(&Control::FeatureChanged {
            feature: feature.number,
            instrument,
            before,
            after: self.value_for(feature.number, instrument),
            at: Timestamp(0),
            why,
            refusal: None,
        });
        Ok(())
    }

    /// Recomputes the values that are derived from the active features. It visits all instruments.
    pub(crate) fn update_derived_features(&mut self) {
        self.derive_fast_limits();
        self.features.set_version = self.active.set_version(&self.features);
    }

    /// Changes a feature immediately, or at the time in the record. The last command wins: it
    /// replaces a planned change.
    pub(super) fn command_feature<S: EventSink>(
        &mut self,
        feature: &Feature,
        value: Option<u64>,
        record: &Record<'_>,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let guards = Guards::of(record).ok_or(Refusal::FeatureGuard)?;
        let at = planned_for(record)?;
        if at.is_some_and(|at| at != AT_DAY_OPEN && at <= out.timestamp) {
            return Err(Refusal::FeatureTime);
        }
        let begins = value.is_some() && self.active.get(feature).active.is_none();
        let at = if feature.migrates && begins && at != Some(AT_DAY_OPEN) {
            // The memory for the new field is allocated in the meantime.
            let prepared = Timestamp(out.timestamp.0.saturating_add(PREPARATION));
            at.max(Some(prepared))
        } else {
            at
        };
        let Some(at) = at else {
            self.change_feature(feature, value, guards, changed(value), out);
            if feature.id == FeatureId::Corrections0_4 {
                self.enforce_bands(out);
            }
            return Ok(());
        };
        self.report_superseded_plan(feature, out);
        let planned = Some(Planned { value, at, guards, since: self.since(out.timestamp) });
        let active = self.active.get(feature).active;
        self.set_feature_state(feature, FeatureState { active, planned });
        out.control(&Control::FeatureChanged {
            feature: feature.number,
            instrument: InstrumentId(0),
            before: self.features.value(feature),
            after: value.unwrap_or(feature.default),
            at,
            why: FeatureChange::Planned,
            refusal: None,
        });
        Ok(())
    }

    /// Applies the planned changes whose time has come or, if `with_the_day`, those planned for the
    /// day open.
    #[cold]
    pub(crate) fn change_due_features<S: EventSink>(&mut self, with_the_day: bool, out: &mut Outbox<'_, S>) {
        let known = self.features.professional_customers;
        // After an outage several may be due. They are applied in the order of their planned times.
        while let Some((feature, planned)) = self.first_due_change(with_the_day, out.timestamp) {
            let active = self.active.get(feature).active;
            // The state may have changed since the change was planned.
            let refusal = match planned.value {
                Some(value) => {
                    let lacks = self.blocking_node(feature).is_some();
                    let lacks = lacks.then_some(Refusal::FeatureMember);
                    self.check_activation(feature, value, None).err().or(lacks)
                }
                None if active.is_none() => Some(Refusal::FeatureInactive),
                None => self.check_unneeded(feature, None).err(),
            };
            if refusal.is_some() {
                self.drop_plan(feature, refusal, out);
            } else {
                let Planned { value, guards, .. } = planned;
                let planned = None;
                self.active.set(feature, FeatureState { active, planned });
                self.change_feature(feature, value, guards, changed(value), out);
                if feature.id == FeatureId::Corrections0_4 && !with_the_day {
                    self.enforce_bands(out);
                }
            }
        }
        // At the day open the orders are cancelled later, because the streams have not begun yet.
        self.withdraw_if_unknown(known && !with_the_day, out);
    }

    fn first_due_change(&self, with_the_day: bool, now: Timestamp) -> Option<(&'static Feature, Planned)> {
        let is_due = |planned: &Planned| match planned.at {
            AT_DAY_OPEN => with_the_day,
            at => !with_the_day && at <= now,
        };
        let planned = |feature| Some((feature, self.active.get(feature).planned.filter(is_due)?));
        let due = REGISTRY.iter().filter_map(planned);
        // On a tie, a feature is reverted before its prerequisite, and activated after it.
        due.min_by_key(|(feature, planned)| match planned.value {
            None => (planned.at, -i64::from(feature.number)),
            Some(_) => (planned.at, i64::from(feature.number)),
        })
    }

    /// Cancels feature-only orders if their feature was active before a change (`known`) and no
    /// longer is.
    pub(super) fn withdraw_if_unknown<S: EventSink>(&mut self, known: bool, out: &mut Outbox<'_, S>) {
        if known && !self.features.professional_customers {
            self.withdraw_orders(out);
        }
    }

    /// Drops the overrides and the pending change of the instruments that this day has deleted.
    pub(crate) fn end_retired_values<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        let instruments = &self.instruments;
        let features = &self.features;
        let count = self.active.overrides().len();
        self.active.retain_overrides(|own| {
            let stays = instruments.is_defined(instruments.locate(own.instrument));
            if !stays {
                out.control(&Control::FeatureChanged {
                    feature: own.feature.number,
                    instrument: own.instrument,
                    before: own.value,
                    after: features.value(own.feature),
                    at: Timestamp(0),
                    why: FeatureChange::Retired,
                    refusal: None,
                });
            }
            stays
        });
        if self.active.overrides().len() != count {
            self.update_derived_features();
        }
        self.drop_pending_for_retired();
    }

    /// Sets a feature's value from the next record on, or reverts it. Drops a planned change.
    pub(super) fn change_feature<S: EventSink>(
        &mut self,
        feature: &Feature,
        value: Option<u64>,
        guards: Guards,
        why: FeatureChange,
        out: &mut Outbox<'_, S>,
    ) {
        self.report_superseded_plan(feature, out);
        let before = self.features.value(feature);
        let after = value.unwrap_or(feature.default);
        let earlier = earlier_after(why, self.active.get(feature).active.map(|_| before));
        self.active.supersede(feature);
        self.features.set(feature, after);
        let since = self.since(out.timestamp);
        let is_final = false;
        let active = value.map(|_| Active {
            since,
            guards: guards.armed(out.timestamp),
            is_final,
            earlier,
            is_latest: why == FeatureChange::Activated,
        });
        let active = if feature.id == FeatureId::Partition { Some(self.enter_partition(since)) } else { active };
        let planned = None;
        self.set_feature_state(feature, FeatureState { active, planned });
        if feature.limits_orders() {
            self.derive_fast_limits();
        }
        self.publish_limits(feature, InstrumentId(0), out);
        out.control(&Control::FeatureChanged {
            feature: feature.number,
            instrument: InstrumentId(0),
            before,
            after,
            at: Timestamp(0),
            why,
            refusal: None,
        });
        self.follow_rule_feature(feature, out);
        self.adapt_state_to_feature(feature, before, after, out);
    }

    /// Creates the state that a feature needs once it is on. Once it is off, removes the state that a release
    /// without the feature could not load.
    fn adapt_state_to_feature<S: EventSink>(
        &mut self,
        feature: &Feature,
        before: u64,
        after: u64,
        out: &mut Outbox<'_, S>,
    ) {
        let is_off = after == 0;
        let has_changed = after != before;
        match feature.id {
            FeatureId::Funds if is_off => self.remove_funds_state(),
            FeatureId::InstrumentLimits if is_off => self.delete_instrument_limits(out),
            FeatureId::Corrections0_3 => {
                if is_off {
                    self.remove_corrections_state();
                }
                if has_changed {
                    self.follow_collar_features(out);
                }
            }
            FeatureId::Corrections0_4 => {
                if has_changed {
                    self.follow_band_feature(out);
                }
                if is_off {
                    self.remove_all_canceled(out);
                    self.remove_corrections_0_4_state();
                } else if has_changed {
                    self.adopt_markers();
                    self.set_timeline_term(self.applied.term);
                    self.keep_previous_closes();
                }
            }
            FeatureId::Corrections0_5 if is_off => self.remove_corrections_0_5_state(),
            // The running sums become part of the state. Until now a load has calculated them, so nodes may differ.
            FeatureId::Corrections0_5 if has_changed => self.risk.ledger.recount(&mut || out.sink.progress()),
            _ => {}
        }
    }

    /// Drops a planned change. `refusal` is why it failed when it was due, or `None` if an operator
    /// dropped it.
    pub(super) fn drop_plan<S: EventSink>(
        &mut self,
        feature: &Feature,
        refusal: Option<Refusal>,
        out: &mut Outbox<'_, S>,
    ) {
        let planned = None;
        let state = FeatureState { planned, ..*self.active.get(feature) };
        self.keep_value(feature, state, FeatureChange::Dropped, refusal, out);
    }

    /// Changes a feature's state but not its value, and reports it.
    fn keep_value<S: EventSink>(
        &mut self,
        feature: &Feature,
        state: FeatureState,
        why: FeatureChange,
        refusal: Option<Refusal>,
        out: &mut Outbox<'_, S>,
    ) {
        self.set_feature_state(feature, state);
        self.report_unchanged_value(feature, why, refusal, out);
    }

    /// Reports that a planned change is dropped because another change supersedes it.
    fn report_superseded_plan<S: EventSink>(&self, feature: &Feature, out: &mut Outbox<'_, S>) {
        if self.active.get(feature).planned.is_some() {
            self.report_unchanged_value(feature, FeatureChange::Dropped, None, out);
        }
    }

    pub(super) fn report_unchanged_value<S: EventSink>(
        &self,
        feature: &Feature,
        why: FeatureChange,
        refusal: Option<Refusal>,
        out: &mut Outbox<'_, S>,
    ) {
        let value = self.features.value(feature);
        out.control(&Control::FeatureChanged {
            feature: feature.number,
            instrument: InstrumentId(0),
            before: value,
            after: value,
            at: Timestamp(0),
            why,
            refusal,
        });
    }

    fn set_feature_state(&mut self, feature: &Feature, state: FeatureState) {
        self.active.set(feature, state);
        self.features.set_version = self.active.set_version(&self.features);
        #[cfg(feature = "future")]
        self.follow_future();
        if self.sessions.have_levels() && !self.features.attribution {
            self.sessions.end_levels();
        }
        self.risk.trades.keep_prices(self.features.live_prices, self.last.match_number);
        if feature.migrates {
            self.follow_migration();
        }
    }

    pub(crate) fn since(&self, timestamp: Timestamp) -> Since {
        Since { sequence: self.applied.sequence, timestamp }
    }

    #[cold]
    fn lacks_feature(&self, record: &Record<'_>, body: &ArchivedActivateFeature) -> ApplyError {
        let text = |tag| {
            let part = record.parts().find(tag);
            ShortText::new(part.map_or(&[], |part| part.value))
        };
        ApplyError::Feature {
            sequence: self.applied.sequence,
            number: body.feature.to_native(),
            name: text(PartTag::FEATURE_NAME),
            release: text(PartTag::FEATURE_RELEASE),
        }
    }
}

/// The kind of change that sets this value.
fn changed(value: Option<u64>) -> FeatureChange {
    match value {
        Some(_) => FeatureChange::Activated,
        None => FeatureChange::Reverted,
    }
}

/// What a revert restores after a change. `before`: the value that was set in the same scope until then.
fn earlier_after(why: FeatureChange, before: Option<u64>) -> PreviousValue {
    match why {
        FeatureChange::Activated => before.map_or(PreviousValue::Inactive, PreviousValue::Value),
        _ => PreviousValue::Restored,
    }
}

/// The time for which a record plans its change. `None` means immediately.
pub(super) fn planned_for(record: &Record<'_>) -> Result<Option<Timestamp>, Refusal> {
    let part = record.parts().find(PartTag::FEATURE_AT);
    let at = part.map(|part| part.u64().map(Timestamp).ok_or(Refusal::Value));
    at.transpose()
}
