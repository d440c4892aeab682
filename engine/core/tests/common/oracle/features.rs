//! Features in the naive venue: a table of their present values, one of planned changes, and one of guards.

use super::*;
use lockstep_core::{Feature, REGISTRY};

#[derive(Clone, Debug, Default)]
pub(super) struct Features {
    values: BTreeMap<u32, u64>,
    /// Values of instruments, by feature and instrument.
    pub own: BTreeMap<(u32, u32), u64>,
    finals: Vec<u32>,
    /// Value or revert, and the time; 0 = when the next day opens.
    plans: BTreeMap<u32, (Option<u64>, u64, Vec<Guard>)>,
    guards: BTreeMap<u32, Vec<Guard>>,
    exceeded: Vec<u32>,
    /// The value before the last change, of features that were active before it. `None`: it was taken back already.
    earlier: BTreeMap<u32, Option<u64>>,
}

/// Counts rejects (`R`) or orders that trade at more than one price (`T`).
#[derive(Clone, Copy, Debug)]
pub(super) struct Guard {
    what: u8,
    reason: u16,
    most: u32,
    window: u64,
    count: u32,
    start: u64,
}

fn named(number: u32) -> &'static Feature {
    Feature::of_number(number).unwrap()
}

impl Oracle {
    /// The present value of a feature.
    pub(super) fn feature(&self, name: &str) -> u64 {
        let feature = Feature::of_name(name).unwrap();
        let changed = self.features.values.get(&feature.number);
        changed.copied().unwrap_or(feature.default)
    }

    /// The value of a feature for an instrument.
    pub(super) fn feature_for(&self, name: &str, instrument: u32) -> u64 {
        let number = Feature::of_name(name).unwrap().number;
        let own = self.features.own.get(&(number, instrument)).copied();
        own.filter(|_| self.fault != Fault::OwnValuesIgnored)
            .unwrap_or_else(|| self.feature(name))
    }

    fn has_needed(&self, feature: &Feature, instrument: u32) -> bool {
        feature.needs == 0
            || self.features.values.contains_key(&feature.needs)
            || self.features.own.contains_key(&(feature.needs, instrument))
    }

    fn is_needed(&self, number: u32) -> bool {
        let own = self.features.own.keys().map(|(number, _)| number);
        let mut active = self.features.values.keys().chain(own);
        active.any(|other| named(*other).needs == number)
    }

    fn is_final(&self, number: u32) -> bool {
        self.features.finals.contains(&number)
    }

    pub(super) fn finalise(&mut self, number: u32) {
        let feature = named(number);
        let is_active = self.features.values.contains_key(&number);
        let is_ready = feature.needs == 0 || self.is_final(feature.needs);
        if !is_active || self.is_final(number) || !is_ready {
            return;
        }
        let value = self.feature(feature.name);
        if self.features.plans.remove(&number).is_some() {
            self.tell_feature(feature, value, 0, FeatureChange::Dropped);
        }
        self.features.finals.push(number);
        self.features.earlier.remove(&number);
        self.features.guards.remove(&number);
        self.tell_feature(feature, value, 0, FeatureChange::Finalised);
    }

    /// Gives an instrument a value of its own, or takes it back.
    pub(super) fn command_own(
        &mut self,
        number: u32,
        instrument: u32,
        value: Option<u64>,
        parts: &[(u16, Policy, Vec<u8>)],
    ) {
        let (feature, key) = (named(number), (number, instrument));
        let before = self.feature_for(feature.name, instrument);
        let own = self.features.own.get(&key).copied();
        if self.is_final(number) {
            return;
        }
        let why = if let Some(value) = value {
            let known = self.instruments.get(&instrument).filter(|i| !i.retired);
            let Some(lot_size) = known.map(|i| u64::from(i.lot_size)) else {
                return;
            };
            let is_plain = !parts.iter().any(|part| [293, 294].contains(&part.0));
            let of_venue = [
                "live_allocation",
                "reduced_percent_min",
                "professional_customers",
                "attribution",
                "work_max",
            ];
            let is_venues = of_venue.contains(&feature.name);
            let fits = feature.name != "quantity_max" || lot_size <= value;
            let in_range = (feature.lowest..=feature.highest).contains(&value);
            let is_ready = self.has_needed(feature, instrument);
            if !is_plain || is_venues || !fits || !in_range || !is_ready || own == Some(value) {
                return;
            }
            self.features.own.insert(key, value);
            FeatureChange::Activated
        } else {
            let needs =
                |(other, of): &(u32, u32)| *of == instrument && named(*other).needs == number;
            let is_alone = !self.features.values.contains_key(&number);
            if own.is_none() || (is_alone && self.features.own.keys().any(needs)) {
                return;
            }
            self.features.own.remove(&key);
            FeatureChange::Reverted
        };
        self.tell_own(number, instrument, before, why);
    }

    /// Ends the values of instruments that were retired.
    pub(super) fn end_retired_values(&mut self) {
        let all: Vec<_> = self.features.own.keys().copied().collect();
        for (number, instrument) in all {
            if !self.instruments.contains_key(&instrument) {
                let before = self.features.own.remove(&(number, instrument)).unwrap();
                self.tell_own(number, instrument, before, FeatureChange::Retired);
            }
        }
    }

    fn tell_own(&mut self, number: u32, instrument: u32, before: u64, why: FeatureChange) {
        self.said.push(Said::Control(Control::FeatureChanged {
            feature: number,
            instrument: InstrumentId(instrument),
            before,
            after: self.feature_for(named(number).name, instrument),
            at: Timestamp(0),
            why,
            refusal: None,
        }));
    }

    fn may_get(&self, feature: &Feature, value: u64) -> bool {
        let lots = self.instruments.values().filter(|i| !i.retired);
        let largest = lots.map(|i| u64::from(i.lot_size)).max();
        let too_small = feature.name == "quantity_max" && largest > Some(value);
        let same = value == self.feature(feature.name) || value == feature.default;
        let may_change = !self.is_final(feature.number) && self.has_needed(feature, 0);
        !same && may_change && value >= feature.lowest && value <= feature.highest && !too_small
    }

    /// `value`: `None` takes the feature back.
    pub(super) fn command_feature(
        &mut self,
        number: u32,
        value: Option<u64>,
        parts: &[(u16, Policy, Vec<u8>)],
    ) {
        let feature = named(number);
        let at = parts.iter().find(|part| part.0 == 293);
        let at = at.map(|part| u64::from_le_bytes(part.2[..].try_into().unwrap()));
        let is_active = self.features.values.contains_key(&number);
        let guards = parts.iter().filter(|part| part.0 == 294).map(|part| Guard {
            window: u64::from_le_bytes(part.2[..8].try_into().unwrap()),
            most: u32::from_le_bytes(part.2[8..12].try_into().unwrap()),
            reason: u16::from_le_bytes(part.2[12..14].try_into().unwrap()),
            what: part.2[14],
            count: 0,
            start: 0,
        });
        let guards: Vec<Guard> = guards.collect();
        let is_same = is_active && value == Some(self.feature(feature.name));
        if is_same && at.is_none() && !guards.is_empty() && !self.is_final(number) {
            let bounds = |guards: &[Guard]| -> Vec<_> {
                let bounds = guards.iter();
                bounds
                    .map(|g| (g.what, g.reason, g.most, g.window))
                    .collect()
            };
            if bounds(&guards) != bounds(&self.features.guards[&number]) {
                self.features.guards.insert(number, guards);
                let value = self.feature(feature.name);
                self.tell_feature(feature, value, 0, FeatureChange::Activated);
            }
            return;
        }
        let is_last = parts.iter().any(|part| part.0 == 300);
        if value.is_none() && is_last && !self.is_final(number) {
            match self.features.earlier.get(&number).copied() {
                _ if at.is_some() => return,
                Some(Some(earlier)) => {
                    if self.may_get(feature, earlier) {
                        let why = FeatureChange::Reverted;
                        self.change_feature(number, Some(earlier), Vec::new(), why);
                    }
                    return;
                }
                Some(None) => {
                    if self.features.plans.contains_key(&number) {
                        self.drop_plan(feature);
                    }
                    return;
                }
                None => {}
            }
        }
        match value {
            Some(value) if !self.may_get(feature, value) => return,
            None if self.is_final(number) || self.is_needed(number) => return,
            None if !is_active => {
                if at.is_none() && self.features.plans.remove(&number).is_some() {
                    self.tell_feature(
                        feature,
                        self.feature(feature.name),
                        0,
                        FeatureChange::Dropped,
                    );
                }
                return;
            }
            _ => {}
        }
        let migrates = feature.name == "reduced_percent_min" && value.is_some() && !is_active;
        let at = match at {
            Some(at) if at != 0 && at <= self.now => return,
            Some(0) => at,
            _ if migrates => at.max(Some(self.now + 200_000_000)),
            _ => at,
        };
        match at {
            None => {
                self.change_feature(number, value, guards, FeatureChange::Activated);
                self.withdraw();
            }
            Some(at) => {
                self.drop_plan(feature);
                self.features.plans.insert(number, (value, at, guards));
                let after = value.unwrap_or(feature.default);
                self.tell_feature(feature, after, at, FeatureChange::Planned);
            }
        }
    }

    /// Drops a change that is planned, if there is one.
    fn drop_plan(&mut self, feature: &Feature) {
        if self.features.plans.remove(&feature.number).is_some() {
            let value = self.feature(feature.name);
            self.tell_feature(feature, value, 0, FeatureChange::Dropped);
        }
    }

    fn tell_feature(&mut self, feature: &Feature, after: u64, at: u64, why: FeatureChange) {
        self.said.push(Said::Control(Control::FeatureChanged {
            feature: feature.number,
            instrument: InstrumentId(0),
            before: self.feature(feature.name),
            after,
            at: Timestamp(at),
            why,
            refusal: None,
        }));
    }

    /// Drops a change that was due and is not possible any more.
    fn refuse_plan(&mut self, feature: &Feature, value: Option<u64>) {
        self.features.plans.remove(&feature.number);
        let refusal = match value {
            Some(_) if !self.has_needed(feature, 0) => Refusal::FeatureNeeds,
            Some(_) => Refusal::FeatureLot,
            None if self.is_needed(feature.number) => Refusal::FeatureNeeded,
            None => Refusal::FeatureInactive,
        };
        let value = self.feature(feature.name);
        self.said.push(Said::Control(Control::FeatureChanged {
            feature: feature.number,
            instrument: InstrumentId(0),
            before: value,
            after: value,
            at: Timestamp(0),
            why: FeatureChange::Dropped,
            refusal: Some(refusal),
        }));
    }

    fn change_feature(
        &mut self,
        number: u32,
        value: Option<u64>,
        guards: Vec<Guard>,
        why: FeatureChange,
    ) {
        let feature = named(number);
        let why = match (value, why) {
            (None, FeatureChange::Activated) => FeatureChange::Reverted,
            _ => why,
        };
        self.drop_plan(feature);
        let before = self.features.values.get(&number).copied();
        match (value, before) {
            (Some(_), _) if why != FeatureChange::Activated => {
                self.features.earlier.insert(number, None)
            }
            (Some(_), Some(before)) => self.features.earlier.insert(number, Some(before)),
            _ => self.features.earlier.remove(&number),
        };
        self.tell_feature(feature, value.unwrap_or(feature.default), 0, why);
        self.features.guards.remove(&number);
        if feature.name == "reduced_percent_min" && self.feature(feature.name) == 0 {
            for order in &mut self.orders {
                order.first = order.open + order.executed;
            }
        }
        let ignored = self.fault == Fault::FeaturesIgnored;
        match value.filter(|_| !ignored) {
            Some(value) => self.features.values.insert(number, value),
            None => self.features.values.remove(&number),
        };
        if value.is_some() {
            self.features.guards.insert(number, guards);
        }
        if self.feature("attribution") == 0 {
            self.sessions
                .values_mut()
                .for_each(|session| session.level = 0);
        }
    }

    /// The time of the next planned change that waits for one.
    pub fn next_change(&self) -> Option<u64> {
        let times = self.features.plans.values().map(|(_, at, _)| *at);
        times.filter(|at| *at != 0).min()
    }

    /// Changes what is due: with the day, or by the time.
    pub(super) fn change_due_features(&mut self, with_the_day: bool) {
        let time = |feature: &&Feature| {
            self.features
                .plans
                .get(&feature.number)
                .map(|(_, at, _)| *at)
        };
        let mut planned: Vec<&Feature> = REGISTRY.iter().filter(|f| time(f).is_some()).collect();
        planned.sort_by_key(time);
        for feature in planned {
            let (value, at, guards) = self.features.plans[&feature.number].clone();
            let is_due = if with_the_day {
                at == 0
            } else {
                at != 0 && at <= self.now
            };
            let is_possible = match value {
                Some(value) => self.may_get(feature, value),
                None => {
                    let is_active = self.features.values.contains_key(&feature.number);
                    is_active && !self.is_needed(feature.number)
                }
            };
            if is_due && is_possible && self.fault != Fault::PlansForgotten {
                self.features.plans.remove(&feature.number);
                self.change_feature(feature.number, value, guards, FeatureChange::Activated);
            } else if is_due {
                self.refuse_plan(feature, value);
            }
        }
        if !with_the_day {
            self.withdraw();
        }
    }

    /// Cancels professional customers' orders if the venue does not know them any more.
    pub(super) fn withdraw(&mut self) {
        let known = self.feature("professional_customers") == 1;
        if !self.day_open || known || self.fault == Fault::ProfessionalsStay {
            return;
        }
        let is_one = |order: &&Order| order.terms.options.contains(&(4, b"P".to_vec()));
        let orders = self.orders.iter().filter(is_one);
        let mut meant: Vec<_> = orders
            .map(|order| (order.session, order.terms.order_reference))
            .collect();
        meant.sort_unstable();
        for (_, reference) in meant {
            let of = |order: &Order| order.terms.order_reference == reference;
            let at = self.orders.iter().position(of).unwrap();
            self.cancel_at(at, CancelReason::Withdrawn);
        }
    }

    pub(super) fn count_for_guards(&mut self, what: u8, reason: u16) {
        for (number, guards) in &mut self.features.guards {
            for guard in guards
                .iter_mut()
                .filter(|g| g.what == what && [0, reason].contains(&g.reason))
            {
                let longer = u64::from(self.fault == Fault::GuardWindowOffByOne);
                if self.now - guard.start >= guard.window + longer {
                    (guard.start, guard.count) = (self.now, 0);
                }
                guard.count += 1;
                let slack = u32::from(self.fault == Fault::GuardOffByOne);
                if guard.count > guard.most + slack && !self.features.exceeded.contains(number) {
                    self.features.exceeded.push(*number);
                }
            }
        }
    }

    /// Returns whether a feature was taken back.
    pub(super) fn revert_exceeded(&mut self) -> bool {
        let mut exceeded = std::mem::take(&mut self.features.exceeded);
        if exceeded.is_empty() {
            return false;
        }
        // A feature that others need is a flag, so it has no earlier value and ends.
        let mut followers = Vec::new();
        for feature in &REGISTRY {
            let is_active = self.features.values.contains_key(&feature.number);
            if is_active && exceeded.contains(&feature.needs) {
                exceeded.push(feature.number);
                followers.push(feature.number);
            }
        }
        exceeded.sort_unstable();
        exceeded.dedup();
        for number in exceeded.into_iter().rev() {
            let earlier = self.features.earlier.get(&number).copied().flatten();
            let earlier = earlier.filter(|value| {
                self.may_get(named(number), *value)
                    && !followers.contains(&number)
                    && self.fault != Fault::EarlierValueForgotten
            });
            self.change_feature(number, earlier, Vec::new(), FeatureChange::Guarded);
        }
        let own: Vec<_> = self.features.own.keys().copied().collect();
        for (number, instrument) in own {
            if !self.has_needed(named(number), instrument) {
                let before = self.features.own.remove(&(number, instrument)).unwrap();
                self.tell_own(number, instrument, before, FeatureChange::Guarded);
            }
        }
        self.withdraw();
        true
    }
}
