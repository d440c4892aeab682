//! Changes the rules of matching themselves, from the next record on or at a later time, and takes such changes back.
//!
//! A new value judges new requests. Orders that rest stay, and keep what they were promised.

use crate::error::{ApplyError, ShortText};
use crate::rules::outbox::Outbox;
use crate::state::active::{Active, Earlier, FeatureState, OwnValue, Planned, Since, WITH_THE_DAY};
use crate::state::first_quantity::PREPARATION;
use crate::state::guard::{Guarded, Guards};
use crate::state::machine::StateMachine;
use crate::state::registry::{Feature, QUANTITY_MAX, REGISTRY};
use lockstep_record::command::{
    ArchivedActivateFeature, ArchivedFinaliseFeature, ArchivedRevertFeature,
};
use lockstep_record::event::{Control, EventSink, FeatureChange, Refusal};
use lockstep_record::{InstrumentId, PartTag, Record, Timestamp};

/// What an activation changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Changes {
    Value,
    /// The value is in force already, and only its guards change.
    Guards,
}

impl StateMachine {
    /// Judges an activation for the whole venue. The record that activates the feature is judged in the same way. Of a planned
    /// change, the time is not judged.
    pub fn judge_activation(
        &self,
        feature: &Feature,
        value: u64,
        guards: Guards,
        is_planned: bool,
    ) -> Result<Changes, Refusal> {
        let active = self.active.get(feature).active;
        let active = active.filter(|active| !active.is_final && !is_planned);
        let has_others = guards.iter().next().is_some()
            && active.is_some_and(|active| !guards.has_bounds_of(&active.guards));
        match self.check_activation(feature, value) {
            Err(Refusal::FeatureUnchanged) if has_others => Ok(Changes::Guards),
            checked => checked.map(|()| Changes::Value),
        }
    }

    /// Returns why a feature could not get this value now.
    fn check_activation(&self, feature: &Feature, value: u64) -> Result<(), Refusal> {
        if !feature.allows(value) {
            return Err(Refusal::Value);
        }
        if self.features.value(feature) == value {
            return Err(Refusal::FeatureUnchanged);
        }
        if self.is_final(feature) {
            return Err(Refusal::FeatureFinal);
        }
        if !self.has_needed(feature, InstrumentId(0)) {
            return Err(Refusal::FeatureNeeds);
        }
        if value == feature.default {
            return Err(Refusal::FeatureDefault);
        }
        if feature.number == QUANTITY_MAX && self.instruments.largest_lot() > value {
            return Err(Refusal::FeatureLot);
        }
        Ok(())
    }

    /// Returns why an instrument could not get this value of its own now.
    pub fn check_own_value(
        &self,
        feature: &Feature,
        instrument: InstrumentId,
        value: u64,
    ) -> Result<(), Refusal> {
        if !feature.per_instrument || !self.instruments.is_live(instrument) {
            return Err(Refusal::FeatureScope);
        }
        if !feature.allows(value) {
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
        let lot = u64::from(self.instruments.get(instrument).lot_size);
        if feature.number == QUANTITY_MAX && lot > value {
            return Err(Refusal::FeatureLot);
        }
        Ok(())
    }

    /// Returns why an instrument could not trade any more without its own value. The record that takes the value back is carried out all the
    /// same: this is for operators, beforehand.
    pub fn check_without_own_value(&self, own: &OwnValue) -> Result<(), Refusal> {
        let lot = u64::from(self.instruments.get(own.instrument).lot_size);
        let is_enough =
            own.feature.number != QUANTITY_MAX || lot <= self.features.value(own.feature);
        is_enough.then_some(()).ok_or(Refusal::FeatureLot)
    }

    fn is_final(&self, feature: &Feature) -> bool {
        let active = self.active.get(feature).active;
        active.is_some_and(|active| active.is_final)
    }

    /// Returns whether the feature that this one needs is active, for the venue or for an instrument.
    fn has_needed(&self, feature: &Feature, instrument: InstrumentId) -> bool {
        Feature::of_number(feature.needs).is_none_or(|needed| {
            self.active.get(needed).active.is_some()
                || self.active.own(needed, instrument).is_some()
        })
    }

    /// The first value of an instrument whose feature needs another one that is not active.
    fn first_without_needed(&self) -> Option<OwnValue> {
        let mut own = self.active.own_values().iter();
        own.find(|own| !self.has_needed(own.feature, own.instrument))
            .copied()
    }

    /// The value of a feature for an instrument: its own, or else the venue's. This searches, so it is not for the path of
    /// a plain order.
    pub fn value_for(&self, number: u32, instrument: InstrumentId) -> u64 {
        // The registry is by number, from 1.
        let feature = &REGISTRY[number as usize - 1];
        let own = self.active.own(feature, instrument);
        own.map_or_else(|| self.features.value(feature), |own| own.value)
    }

    /// Activates a feature or changes its value. An error if this binary does not have the feature: then its state
    /// would part from that of nodes which do.
    pub(crate) fn activate_feature<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        body: &ArchivedActivateFeature,
        out: &mut Outbox<'_, S>,
    ) -> Result<Result<(), Refusal>, ApplyError> {
        // This comes first: a program without the feature must come to the same refusal.
        if let Err(refusal) = self.check_members(record, body) {
            return Ok(Err(refusal));
        }
        let name = record.parts().find(PartTag::FEATURE_NAME);
        let name = name.map_or(&[][..], |part| part.value);
        let feature = self.capacity.feature(body.feature.to_native(), name);
        // No feature of this program has letters or text as its value.
        let is_of_later_type =
            |tag| [PartTag::FEATURE_LETTERS, PartTag::FEATURE_VALUE].contains(&tag);
        let has_later_type = record.parts().any(|part| is_of_later_type(part.tag));
        let known = feature.filter(|feature| !has_later_type && feature.is_described_by(body));
        let Some(feature) = known else {
            return Err(self.lacks_feature(record, body));
        };
        let value = body.value.to_native();
        let instrument = InstrumentId(body.instrument.to_native());
        if instrument != InstrumentId(0) {
            return Ok(self.set_own_value(feature, instrument, value, record, out));
        }
        // If a guard is not valid, the command is refused later.
        let guards = Guards::of(record).unwrap_or_default();
        let is_planned = record.parts().find(PartTag::FEATURE_AT).is_some();
        let done = match self.judge_activation(feature, value, guards, is_planned) {
            Ok(Changes::Guards) => {
                self.change_guards(feature, guards, out);
                return Ok(Ok(()));
            }
            Ok(Changes::Value) => self.command_feature(feature, Some(value), record, out),
            Err(refusal) => Err(refusal),
        };
        if done.is_ok() {
            self.except_members(feature, record);
        }
        Ok(done)
    }

    /// Gives an active feature other guards. Its value stays, and so does a planned change.
    fn change_guards<S: EventSink>(
        &mut self,
        feature: &Feature,
        guards: Guards,
        out: &mut Outbox<'_, S>,
    ) {
        let FeatureState { active, planned } = *self.active.get(feature);
        let active = active.map(|active| Active { guards, ..active });
        let state = FeatureState { active, planned };
        self.keep_value(feature, state, FeatureChange::Activated, None, out);
    }

    /// Drops what is planned or waits for a second operator. The value in force stays.
    fn drop_waiting<S: EventSink>(
        &mut self,
        body: &ArchivedRevertFeature,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let (number, instrument) = (body.feature.to_native(), body.instrument.to_native());
        let is_planned = |feature: &&Feature| self.active.get(feature).planned.is_some();
        let planned = Feature::of_number(number).filter(is_planned);
        let planned = planned.filter(|_| instrument == 0);
        if let Some(feature) = planned {
            self.drop_plan(feature, None, out);
        }
        match self.withdraw(number, instrument) || planned.is_some() {
            true => Ok(()),
            false => Err(Refusal::FeatureInactive),
        }
    }

    /// Takes a feature back, and drops what waits for a second operator. So nothing of the feature is left.
    pub(crate) fn revert_feature<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        body: &ArchivedRevertFeature,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        if record.parts().find(PartTag::FEATURE_PLAN).is_some() {
            return self.drop_waiting(body, out);
        }
        let reverted = self.revert_in_force(record, body, out);
        if let Err(why) = reverted
            && !matches!(
                why,
                Refusal::FeatureInactive | Refusal::FeatureFinal | Refusal::FeatureRestored
            )
        {
            return Err(why);
        }
        // If there is nothing in force to take back, the operator means what waits.
        match self.withdraw(body.feature.to_native(), body.instrument.to_native()) {
            true => Ok(()),
            false => reverted,
        }
    }

    /// Takes back what is active or planned.
    fn revert_in_force<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        body: &ArchivedRevertFeature,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        // A feature that this binary does not have cannot be active here.
        let feature = Feature::of_number(body.feature.to_native());
        let feature = feature.ok_or(Refusal::FeatureInactive)?;
        if self.is_final(feature) {
            return Err(Refusal::FeatureFinal);
        }
        let instrument = InstrumentId(body.instrument.to_native());
        if instrument != InstrumentId(0) {
            return self.revert_own_value(feature, instrument, out);
        }
        let FeatureState { active, planned } = *self.active.get(feature);
        if record.parts().find(PartTag::FEATURE_LAST).is_some() {
            if record.parts().find(PartTag::FEATURE_AT).is_some() {
                // By then, another change may be the last one.
                return Err(Refusal::Value);
            }
            match active.map(|active| active.earlier) {
                Some(Earlier::Value(value)) => {
                    self.check_activation(feature, value)?;
                    let (value, guards) = (Some(value), Guards::default());
                    self.change_feature(feature, value, guards, FeatureChange::Reverted, out);
                    return Ok(());
                }
                Some(Earlier::Restored) if planned.is_some() => {
                    self.drop_plan(feature, None, out);
                    return Ok(());
                }
                Some(Earlier::Restored) => return Err(Refusal::FeatureRestored),
                // Without the feature is how it was before.
                Some(Earlier::Inactive) | None => {}
            }
        }
        if self.active.is_needed(feature) {
            return Err(Refusal::FeatureNeeded);
        }
        match (active, planned) {
            (None, Some(_)) if record.parts().find(PartTag::FEATURE_AT).is_none() => {
                self.drop_plan(feature, None, out);
                Ok(())
            }
            (None, _) => Err(Refusal::FeatureInactive),
            _ => {
                let known = self.features.professional_customers;
                self.command_feature(feature, None, record, out)?;
                self.withdraw_if_unknown(known, out);
                Ok(())
            }
        }
    }

    /// Makes an active feature permanent. A change that waits is dropped, and the guards end.
    pub(crate) fn finalise_feature<S: EventSink>(
        &mut self,
        body: &ArchivedFinaliseFeature,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let feature = Feature::of_number(body.feature.to_native());
        let feature = feature.ok_or(Refusal::FeatureInactive)?;
        // This comes first: a program without the feature gives the same answer.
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
            earlier: Earlier::Inactive,
        });
        let planned = None;
        let state = FeatureState { active, planned };
        self.keep_value(feature, state, FeatureChange::Finalised, None, out);
        Ok(())
    }

    /// Gives an instrument a value of its own, from the next record on. It can be neither planned nor guarded.
    fn set_own_value<S: EventSink>(
        &mut self,
        feature: &'static Feature,
        instrument: InstrumentId,
        value: u64,
        record: &Record<'_>,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let parts = record.parts();
        if parts.find(PartTag::FEATURE_AT).is_some() || parts.find(PartTag::FEATURE_GUARD).is_some()
        {
            return Err(Refusal::FeatureScope);
        }
        self.check_own_value(feature, instrument, value)?;
        let before = self.value_for(feature.number, instrument);
        let since = self.since(out.timestamp);
        let own = OwnValue {
            feature,
            instrument,
            value,
            since,
        };
        if !self.active.set_own(own) {
            return Err(Refusal::Full);
        }
        self.tell_own_value(own, before, value, FeatureChange::Activated, out);
        Ok(())
    }

    fn revert_own_value<S: EventSink>(
        &mut self,
        feature: &'static Feature,
        instrument: InstrumentId,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let needs =
            |own: &OwnValue| own.feature.needs == feature.number && own.instrument == instrument;
        let is_active = self.active.get(feature).active.is_some();
        if !is_active && self.active.own_values().iter().any(needs) {
            return Err(Refusal::FeatureNeeded);
        }
        let own = self.active.remove_own(feature, instrument);
        let own = own.ok_or(Refusal::FeatureInactive)?;
        let after = self.features.value(feature);
        self.tell_own_value(own, own.value, after, FeatureChange::Reverted, out);
        Ok(())
    }

    fn tell_own_value<S: EventSink>(
        &mut self,
        own: OwnValue,
        before: u64,
        after: u64,
        why: FeatureChange,
        out: &mut Outbox<'_, S>,
    ) {
        self.count_features();
        out.control(&Control::FeatureChanged {
            feature: own.feature.number,
            instrument: own.instrument,
            before,
            after,
            at: Timestamp(0),
            why,
            refusal: None,
        });
    }

    /// Calculates what follows from the active features and their values.
    pub(crate) fn count_features(&mut self) {
        self.active.pass(&mut self.features);
        self.features.set_version = self.active.set_version(&self.features);
    }

    /// Changes a feature at once, or when the record says. The last command counts: it replaces a change that still waits.
    fn command_feature<S: EventSink>(
        &mut self,
        feature: &Feature,
        value: Option<u64>,
        record: &Record<'_>,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let guards = Guards::of(record).ok_or(Refusal::FeatureGuard)?;
        let at = match record.parts().find(PartTag::FEATURE_AT) {
            Some(part) => Some(Timestamp(part.u64().ok_or(Refusal::Value)?)),
            None => None,
        };
        if at.is_some_and(|at| at != WITH_THE_DAY && at <= out.timestamp) {
            return Err(Refusal::FeatureTime);
        }
        let begins = value.is_some() && self.active.get(feature).active.is_none();
        let at = if feature.migrates && begins && at != Some(WITH_THE_DAY) {
            // The memory for the new field is taken until then.
            let prepared = Timestamp(out.timestamp.0.saturating_add(PREPARATION));
            at.max(Some(prepared))
        } else {
            at
        };
        let Some(at) = at else {
            self.change_feature(feature, value, guards, changed(value), out);
            return Ok(());
        };
        self.tell_replaced(feature, out);
        let planned = Some(Planned {
            value,
            at,
            guards,
            since: self.since(out.timestamp),
        });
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

    /// Carries out the changes that are due: those whose time has come, or those that wait for the day's opening.
    #[cold]
    pub(crate) fn change_due_features<S: EventSink>(
        &mut self,
        with_the_day: bool,
        out: &mut Outbox<'_, S>,
    ) {
        let known = self.features.professional_customers;
        // After an outage several may be due. The earliest one comes first, as if there had been none.
        while let Some((feature, planned)) = self.first_due_change(with_the_day, out.timestamp) {
            let active = self.active.get(feature).active;
            // The state may have changed since the change was planned.
            let refusal = match planned.value {
                Some(value) => {
                    let lacks = self.member_without(feature).is_some();
                    let lacks = lacks.then_some(Refusal::FeatureMember);
                    self.check_activation(feature, value).err().or(lacks)
                }
                None if active.is_none() => Some(Refusal::FeatureInactive),
                None => {
                    let is_needed = self.active.is_needed(feature);
                    is_needed.then_some(Refusal::FeatureNeeded)
                }
            };
            if refusal.is_some() {
                self.drop_plan(feature, refusal, out);
            } else {
                let Planned { value, guards, .. } = planned;
                let planned = None;
                self.active.set(feature, FeatureState { active, planned });
                self.change_feature(feature, value, guards, changed(value), out);
            }
        }
        // With the day, the orders are cancelled later, because the streams have not begun.
        self.withdraw_if_unknown(known && !with_the_day, out);
    }

    fn first_due_change(
        &self,
        with_the_day: bool,
        now: Timestamp,
    ) -> Option<(&'static Feature, Planned)> {
        let is_due = |planned: &Planned| match planned.at {
            WITH_THE_DAY => with_the_day,
            at => !with_the_day && at <= now,
        };
        let planned = |feature| Some((feature, self.active.get(feature).planned.filter(is_due)?));
        let due = REGISTRY.iter().filter_map(planned);
        due.min_by_key(|(_, planned)| planned.at)
    }

    /// Cancels the orders of a kind that was `known` before a change, and is not any more.
    fn withdraw_if_unknown<S: EventSink>(&mut self, known: bool, out: &mut Outbox<'_, S>) {
        if known && !self.features.professional_customers {
            self.withdraw_orders(out);
        }
    }

    /// Counts an event for the guards of all active features. A feature whose guard is exceeded is taken back when the
    /// record is complete.
    #[cold]
    pub(crate) fn count_for_guards(&mut self, what: Guarded, reason: u16) {
        let now = self.position.timestamp;
        let mut exceeded = 0;
        for (at, guards) in self.active.guards_mut() {
            exceeded |= u32::from(guards.count(what, reason, now)) << at;
        }
        if exceeded != 0 {
            self.active.exceeded |= exceeded;
            // No instrument has the id 0. This brings the record to `settle_all`, so that no other record needs a test.
            self.touched.add(0);
        }
    }

    /// Takes back the features whose guards were exceeded, after all consequences of the record.
    #[cold]
    pub(crate) fn revert_exceeded<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        loop {
            self.pull_if_tripped(out);
            let Some(id) = self.next_touched() else {
                break;
            };
            self.settle(InstrumentId(id), out);
        }
        let known = self.features.professional_customers;
        let exceeded = core::mem::take(&mut self.active.exceeded);
        // What needs a feature that ends must end too, and first. A feature comes after the one that it needs.
        let mut ends = 0;
        for (at, feature) in REGISTRY.iter().enumerate() {
            let is_active = self.active.get(feature).active.is_some();
            let is_alone = feature.needs != 0 && ends & 1 << (feature.needs - 1) != 0;
            let is_exceeded = exceeded & 1 << at != 0;
            let has_no_earlier = is_exceeded && self.earlier_value(feature).is_none();
            ends |= u32::from(is_active && is_alone || has_no_earlier) << at;
        }
        for (at, feature) in REGISTRY.iter().enumerate().rev() {
            if (exceeded | ends) & 1 << at != 0 {
                let earlier = self.earlier_value(feature);
                let value = earlier.filter(|_| ends & 1 << at == 0);
                let why = FeatureChange::Guarded;
                self.change_feature(feature, value, Guards::default(), why, out);
            }
        }
        while let Some(own) = self.first_without_needed() {
            self.active.remove_own(own.feature, own.instrument);
            let after = self.features.value(own.feature);
            self.tell_own_value(own, own.value, after, FeatureChange::Guarded, out);
        }
        self.withdraw_if_unknown(known, out);
    }

    /// The value that was in force before the last change, if it is possible now.
    fn earlier_value(&self, feature: &Feature) -> Option<u64> {
        match self.active.get(feature).active?.earlier {
            Earlier::Value(value) => self
                .check_activation(feature, value)
                .is_ok()
                .then_some(value),
            Earlier::Inactive | Earlier::Restored => None,
        }
    }

    /// Ends the values of instruments that were retired before this day, and a value that waits for a second operator: the instrument's number
    /// may be used again.
    pub(crate) fn end_retired_values<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        let (instruments, features) = (&self.instruments, &self.features);
        let count = self.active.own_values().len();
        self.active.retain_own(|own| {
            let stays = instruments.is_defined(own.instrument);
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
        if self.active.own_values().len() != count {
            self.count_features();
        }
        self.withdraw_for_retired();
    }

    /// Gives a feature a value from the next record on, or takes it back. A change that waits is dropped.
    fn change_feature<S: EventSink>(
        &mut self,
        feature: &Feature,
        value: Option<u64>,
        guards: Guards,
        why: FeatureChange,
        out: &mut Outbox<'_, S>,
    ) {
        self.tell_replaced(feature, out);
        let (before, after) = (
            self.features.value(feature),
            value.unwrap_or(feature.default),
        );
        let earlier = match self.active.get(feature).active {
            _ if why != FeatureChange::Activated => Earlier::Restored,
            Some(_) => Earlier::Value(before),
            None => Earlier::Inactive,
        };
        self.features.set(feature, after);
        let since = self.since(out.timestamp);
        let is_final = false;
        let active = value.map(|_| Active {
            since,
            guards,
            is_final,
            earlier,
        });
        let planned = None;
        self.set_feature_state(feature, FeatureState { active, planned });
        out.control(&Control::FeatureChanged {
            feature: feature.number,
            instrument: InstrumentId(0),
            before,
            after,
            at: Timestamp(0),
            why,
            refusal: None,
        });
    }

    /// Drops a planned change. `refusal`: why it was not carried out when it was due; `None`: an operator dropped it.
    fn drop_plan<S: EventSink>(
        &mut self,
        feature: &Feature,
        refusal: Option<Refusal>,
        out: &mut Outbox<'_, S>,
    ) {
        let planned = None;
        let state = FeatureState {
            planned,
            ..*self.active.get(feature)
        };
        self.keep_value(feature, state, FeatureChange::Dropped, refusal, out);
    }

    /// Gives a feature another state that leaves its value as it is, and reports it.
    fn keep_value<S: EventSink>(
        &mut self,
        feature: &Feature,
        state: FeatureState,
        why: FeatureChange,
        refusal: Option<Refusal>,
        out: &mut Outbox<'_, S>,
    ) {
        self.set_feature_state(feature, state);
        self.tell_kept(feature, why, refusal, out);
    }

    /// Reports that a planned change is dropped, because another one takes its place.
    fn tell_replaced<S: EventSink>(&self, feature: &Feature, out: &mut Outbox<'_, S>) {
        if self.active.get(feature).planned.is_some() {
            self.tell_kept(feature, FeatureChange::Dropped, None, out);
        }
    }

    fn tell_kept<S: EventSink>(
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
        self.count_features();
        #[cfg(feature = "future")]
        self.follow_future();
        if self.sessions.have_levels() && !self.features.attribution {
            self.sessions.end_levels();
        }
        if feature.migrates {
            self.follow_migration();
        }
    }

    pub(crate) fn since(&self, timestamp: Timestamp) -> Since {
        Since {
            sequence: self.position.sequence,
            timestamp,
        }
    }

    #[cold]
    fn lacks_feature(&self, record: &Record<'_>, body: &ArchivedActivateFeature) -> ApplyError {
        let text = |tag| {
            let part = record.parts().find(tag);
            ShortText::new(part.map_or(&[], |part| part.value))
        };
        ApplyError::Feature {
            sequence: self.position.sequence,
            number: body.feature.to_native(),
            name: text(PartTag::FEATURE_NAME),
            release: text(PartTag::FEATURE_RELEASE),
        }
    }
}

/// What happens to a feature that gets this value.
fn changed(value: Option<u64>) -> FeatureChange {
    match value {
        Some(_) => FeatureChange::Activated,
        None => FeatureChange::Reverted,
    }
}
