//! The oracle's features: tables of current values, planned changes and guards.

use super::*;
use lockstep_core::{Feature, REGISTRY};

#[derive(Clone, Debug, Default)]
pub(super) struct Features {
    values: BTreeMap<u32, u64>,
    /// Overrides, by feature and instrument.
    pub own: BTreeMap<(u32, u32), u64>,
    finals: Vec<u32>,
    /// Value or revert, and the time; 0 = when the next day opens.
    plans: BTreeMap<u32, (Option<u64>, u64, Vec<Guard>)>,
    guards: BTreeMap<u32, Vec<Guard>>,
    /// Features with an exceeded guard, and whether one of these guards reverts.
    exceeded: BTreeMap<u32, bool>,
    /// The previous value of features that were active before their last change. `None`: already
    /// reverted.
    earlier: BTreeMap<u32, Option<u64>>,
    /// The previous override of instruments that had one before their last change.
    previous_overrides: BTreeMap<(u32, u32), Option<u64>>,
}

/// Counts rejects (`R`) or orders that trade at more than one price (`T`).
#[derive(Clone, Debug)]
pub(super) struct Guard {
    kind: u8,
    reason: u16,
    most: u32,
    window: u64,
    firms: u32,
    lifetime: u64,
    warn_only: bool,
    since: u64,
    /// The firm of each event in the window. The oracle has too few firms to fill the machine's
    /// slots.
    events: Vec<u32>,
    start: u64,
}

impl Guard {
    fn is_exceeded(&self, slack: u32) -> bool {
        let mut by_firm = BTreeMap::<u32, u32>::new();
        for firm in &self.events {
            *by_firm.entry(*firm).or_default() += 1;
        }
        let share = (self.most + 1).div_ceil(self.firms);
        let counted: u32 = by_firm.values().map(|count| share.min(*count)).sum();
        by_firm.len() as u32 >= self.firms && counted > self.most + slack
    }
}

/// Whether a plan for `planned` takes effect no later than one for `at`.
fn is_no_later(planned: u64, at: Option<u64>) -> bool {
    match at {
        Some(0) => planned == 0,
        Some(at) => (1..=at).contains(&planned),
        None => false,
    }
}

/// Whether an order of one lot at one tick is within a limit.
fn can_trade(feature: &Feature, value: u64, instrument: &Instrument) -> bool {
    let lot_size = instrument.lot_size;
    let tick_size = instrument.tick_size;
    let value = instrument.feature(feature.name, value);
    match feature.name {
        "quantity_max" => u64::from(lot_size) <= value,
        "price_max" => tick_size.min(1_999_999_900).cast_unsigned() <= value,
        _ => true,
    }
}

fn named(number: u32) -> &'static Feature {
    Feature::of_number(number).unwrap()
}

impl Oracle {
    /// The current value of a feature.
    pub(super) fn feature(&self, name: &str) -> u64 {
        let feature = Feature::of_name(name).unwrap();
        let changed = self.features.values.get(&feature.number);
        changed.copied().unwrap_or(feature.default)
    }

    pub(super) fn has_0_5(&self) -> bool {
        self.feature("corrections_0_5") == 1
    }

    /// Gives a copy for a dry run the rules of this oracle, but not its limits.
    pub(super) fn share_corrections(&self, copy: &mut Self) {
        let number = Feature::of_name("corrections_0_5").unwrap().number;
        copy.features.values.insert(number, self.feature("corrections_0_5"));
    }

    /// A feature's value in the units of an instrument.
    pub(super) fn feature_for(&self, name: &str, instrument: u32) -> u64 {
        let value = self.real_feature_for(name, instrument);
        let instrument = self.instruments.get(&instrument);
        instrument.map_or(value, |instrument| instrument.feature(name, value))
    }

    /// The value of a feature for an instrument.
    pub(super) fn real_feature_for(&self, name: &str, instrument: u32) -> u64 {
        let number = Feature::of_name(name).unwrap().number;
        let own = self.features.own.get(&(number, instrument)).copied();
        own.filter(|_| self.fault != Fault::OverridesIgnored).unwrap_or_else(|| self.feature(name))
    }

    fn has_needed(&self, feature: &Feature, instrument: u32) -> bool {
        feature.needs == 0
            || self.features.values.contains_key(&feature.needs)
            || self.features.own.contains_key(&(feature.needs, instrument))
    }

    fn is_needed(&self, number: u32, at: Option<u64>) -> bool {
        let own = self.features.own.keys().map(|(number, _)| number);
        let stays =
            |other: &&u32| !matches!(self.features.plans.get(other), Some((None, end, _)) if is_no_later(*end, at));
        let mut active = self.features.values.keys().filter(stays).chain(own);
        active.any(|other| named(*other).needs == number)
            || self.ledger.needs(named(number))
            || (named(number).name == "corrections_0_4" && self.needs_bands())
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
            self.emit_feature_change(feature, value, 0, FeatureChange::Dropped);
        }
        self.features.finals.push(number);
        self.features.earlier.remove(&number);
        self.features.guards.remove(&number);
        self.emit_feature_change(feature, value, 0, FeatureChange::Finalised);
    }

    /// Sets or removes an instrument's override.
    pub(super) fn override_command(
        &mut self,
        number: u32,
        instrument: u32,
        value: Option<u64>,
        parts: &[(u16, Policy, Vec<u8>)],
    ) {
        let feature = named(number);
        let key = (number, instrument);
        let before = self.real_feature_for(feature.name, instrument);
        let own = self.features.own.get(&key).copied();
        if self.is_final(number) {
            return;
        }
        let is_last = value.is_none() && parts.iter().any(|part| part.0 == 300);
        let restored = match self.features.previous_overrides.get(&key) {
            Some(None) if is_last => return,
            Some(earlier) if is_last => *earlier,
            _ => None,
        };
        let why = if let Some(value) = value.or(restored) {
            let known = self.instruments.get(&instrument).filter(|i| !i.retired);
            let Some(fits) = known.map(|i| can_trade(feature, value, i)) else {
                return;
            };
            let is_plain = !parts.iter().any(|part| [293, 294].contains(&part.0));
            let of_venue =
                ["live_allocation", "reduced_percent_min", "professional_customers", "attribution", "work_max"];
            let is_venues = of_venue.contains(&feature.name);
            let in_range = (feature.lowest..=self.override_max(feature, instrument)).contains(&value);
            let is_ready = self.has_needed(feature, instrument);
            if !is_plain || is_venues || !fits || !in_range || !is_ready || own == Some(value) {
                return;
            }
            self.features.own.insert(key, value);
            if restored.is_some() {
                self.features.previous_overrides.insert(key, None);
                FeatureChange::Reverted
            } else {
                self.features.previous_overrides.extend(own.map(|own| (key, Some(own))));
                FeatureChange::Activated
            }
        } else {
            let needs = |(other, of): &(u32, u32)| *of == instrument && named(*other).needs == number;
            let is_alone = !self.features.values.contains_key(&number);
            if own.is_none() || (is_alone && self.features.own.keys().any(needs)) {
                return;
            }
            self.features.own.remove(&key);
            self.features.previous_overrides.remove(&key);
            FeatureChange::Reverted
        };
        self.emit_override_change(number, instrument, before, why);
    }

    /// Removes the overrides of retired instruments.
    pub(super) fn end_retired_values(&mut self) {
        let all: Vec<_> = self.features.own.keys().copied().collect();
        for (number, instrument) in all {
            if !self.instruments.contains_key(&instrument) {
                let before = self.features.own.remove(&(number, instrument)).unwrap();
                self.features.previous_overrides.remove(&(number, instrument));
                self.emit_override_change(number, instrument, before, FeatureChange::Retired);
            }
        }
    }

    fn emit_override_change(&mut self, number: u32, instrument: u32, before: u64, why: FeatureChange) {
        self.output.push(Output::Control(Control::FeatureChanged {
            feature: number,
            instrument: InstrumentId(instrument),
            before,
            after: self.real_feature_for(named(number).name, instrument),
            at: Timestamp(0),
            why,
            refusal: None,
        }));
    }

    fn may_get(&self, feature: &Feature, value: u64, at: Option<u64>) -> bool {
        let mut live = self.instruments.values().filter(|i| !i.retired);
        let too_small = !live.all(|i| can_trade(feature, value, i));
        let same = value == self.feature(feature.name) || value == feature.default;
        let needed = self.features.plans.get(&feature.needs);
        let comes = matches!(needed, Some((Some(_), begin, _)) if is_no_later(*begin, at));
        let may_change = !self.is_final(feature.number) && (self.has_needed(feature, 0) || comes);
        !same && may_change && value >= feature.lowest && value <= feature.highest && !too_small
    }

    /// A `value` of `None` reverts the feature.
    pub(super) fn command_feature(&mut self, number: u32, value: Option<u64>, parts: &[(u16, Policy, Vec<u8>)]) {
        let feature = named(number);
        let at = parts.iter().find(|part| part.0 == 293);
        let at = at.map(|part| u64::from_le_bytes(part.2[..].try_into().unwrap()));
        let is_active = self.features.values.contains_key(&number);
        let guards = parts.iter().filter(|part| part.0 == 294).map(|part| Guard {
            window: u64::from_le_bytes(part.2[..8].try_into().unwrap()),
            most: u32::from_le_bytes(part.2[8..12].try_into().unwrap()),
            reason: u16::from_le_bytes(part.2[12..14].try_into().unwrap()),
            kind: part.2[14],
            firms: part.2[15].into(),
            lifetime: u64::from_le_bytes(part.2[16..24].try_into().unwrap()),
            warn_only: part.2[24] == 1,
            since: self.now,
            events: Vec::new(),
            start: 0,
        });
        let guards: Vec<Guard> = guards.collect();
        let is_same = is_active && value == Some(self.feature(feature.name));
        let is_stated = !guards.is_empty() || parts.iter().any(|part| part.0 == 310);
        if is_same && at.is_none() && is_stated && !self.is_final(number) {
            let bounds = |guards: &[Guard]| -> Vec<_> {
                let in_force = guards.iter().filter(|g| self.now < g.since + g.lifetime);
                in_force.map(|g| (g.kind, g.reason, g.most, g.window, g.firms, g.lifetime, g.warn_only)).collect()
            };
            let is_restored = self.features.earlier.get(&number) == Some(&None);
            if bounds(&guards) != bounds(&self.features.guards[&number]) && !is_restored {
                self.features.guards.insert(number, guards);
                let value = self.feature(feature.name);
                self.emit_feature_change(feature, value, 0, FeatureChange::Activated);
            }
            return;
        }
        let is_last = parts.iter().any(|part| part.0 == 300);
        if value.is_none() && is_last && !self.is_final(number) {
            match self.features.earlier.get(&number).copied() {
                _ if at.is_some() => return,
                Some(Some(earlier)) => {
                    if self.may_get(feature, earlier, None) {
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
            Some(value) if !self.may_get(feature, value, at) => return,
            None if self.is_final(number) || self.is_needed(number, at) => return,
            None if !is_active => {
                if at.is_none() && self.features.plans.remove(&number).is_some() {
                    self.emit_feature_change(feature, self.feature(feature.name), 0, FeatureChange::Dropped);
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
                self.enforce_bands();
                self.withdraw();
            }
            Some(at) => {
                self.drop_plan(feature);
                self.features.plans.insert(number, (value, at, guards));
                let after = value.unwrap_or(feature.default);
                self.emit_feature_change(feature, after, at, FeatureChange::Planned);
            }
        }
    }

    /// Drops the planned change, if any.
    fn drop_plan(&mut self, feature: &Feature) {
        if self.features.plans.remove(&feature.number).is_some() {
            let value = self.feature(feature.name);
            self.emit_feature_change(feature, value, 0, FeatureChange::Dropped);
        }
    }

    fn emit_feature_change(&mut self, feature: &Feature, after: u64, at: u64, why: FeatureChange) {
        self.output.push(Output::Control(Control::FeatureChanged {
            feature: feature.number,
            instrument: InstrumentId(0),
            before: self.feature(feature.name),
            after,
            at: Timestamp(at),
            why,
            refusal: None,
        }));
    }

    /// Drops a due change that is no longer valid.
    fn refuse_plan(&mut self, feature: &Feature, value: Option<u64>) {
        self.features.plans.remove(&feature.number);
        let refusal = match value {
            Some(_) if !self.has_needed(feature, 0) => Refusal::FeatureNeeds,
            Some(_) if feature.name == "price_max" => Refusal::FeatureTick,
            Some(_) => Refusal::FeatureLot,
            None if feature.name == "corrections_0_4" && self.ledger.assets_raised_by != 0 => Refusal::AssetsRaised,
            None if feature.name == "corrections_0_4" && self.needs_bands() => Refusal::KeysInUse,
            None if self.ledger.needs(feature) && feature.name == "funds" => Refusal::FundsInUse,
            None if self.ledger.needs(feature) => Refusal::QuoteFeesInUse,
            None if self.is_needed(feature.number, None) => Refusal::FeatureNeeded,
            None => Refusal::FeatureInactive,
        };
        self.report_unchanged_value(feature, FeatureChange::Dropped, Some(refusal));
    }

    fn report_unchanged_value(&mut self, feature: &Feature, why: FeatureChange, refusal: Option<Refusal>) {
        let value = self.feature(feature.name);
        self.output.push(Output::Control(Control::FeatureChanged {
            feature: feature.number,
            instrument: InstrumentId(0),
            before: value,
            after: value,
            at: Timestamp(0),
            why,
            refusal,
        }));
    }

    fn change_feature(&mut self, number: u32, value: Option<u64>, mut guards: Vec<Guard>, why: FeatureChange) {
        guards.iter_mut().for_each(|guard| guard.since = self.now);
        let feature = named(number);
        let why = match (value, why) {
            (None, FeatureChange::Activated) => FeatureChange::Reverted,
            _ => why,
        };
        self.drop_plan(feature);
        let before = self.features.values.get(&number).copied();
        match (value, before) {
            (Some(_), _) if why != FeatureChange::Activated => self.features.earlier.insert(number, None),
            (Some(_), Some(before)) => self.features.earlier.insert(number, Some(before)),
            _ => self.features.earlier.remove(&number),
        };
        self.emit_feature_change(feature, value.unwrap_or(feature.default), 0, why);
        if value.is_none() {
            self.ledger.reverted(feature);
        }
        if feature.name == "corrections_0_3" && value.is_none() {
            self.reserved_symbols.clear();
            self.reserved_codes.clear();
            self.balances_paid_at.clear();
        }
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
        if self.feature("live_prices") == 0 {
            self.live_prices.by_match.clear();
        }
        if !self.is_corrected() {
            self.instruments.values_mut().for_each(|instrument| instrument.is_recentred = false);
        }
        if feature.name == "corrections_0_4" {
            for id in self.instrument_ids() {
                self.start_band(id, self.instruments[&id].market_centre());
            }
        }
        if !self.has_0_5() {
            self.instruments.values_mut().for_each(|instrument| instrument.set_awaits_price(false));
        }
        if !self.has_bands() {
            self.auctions_from = 0;
        }
        if self.feature("attribution") == 0 {
            self.sessions.values_mut().for_each(|session| session.level = 0);
        }
        if feature.name == "instrument_limits" && value.is_none() {
            self.delete_instrument_limits();
        }
    }

    /// Also ends the overrides beyond their feature's range, and keeps a revert from restoring one.
    fn delete_instrument_limits(&mut self) {
        self.instruments.values_mut().for_each(|instrument| instrument.limits = Default::default());
        for (key @ (number, instrument), value) in self.features.own.clone() {
            let highest = named(number).highest;
            if value > highest {
                self.features.own.remove(&key);
                self.features.previous_overrides.remove(&key);
            } else if self.features.previous_overrides.get(&key).is_some_and(|it| *it > Some(highest)) {
                self.features.previous_overrides.insert(key, None);
            } else {
                continue;
            }
            self.emit_override_change(number, instrument, value, FeatureChange::Reverted);
        }
    }

    /// The time of the next change that is planned for a fixed time.
    pub fn next_change(&self) -> Option<u64> {
        let times = self.features.plans.values().map(|(_, at, _)| *at);
        times.filter(|at| *at != 0).min()
    }

    /// Applies the changes that are due, at the day's opening or by time.
    pub(super) fn change_due_features(&mut self, with_the_day: bool) {
        let time = |feature: &&Feature| self.features.plans.get(&feature.number).map(|(_, at, _)| *at);
        let mut planned: Vec<&Feature> = REGISTRY.iter().filter(|f| time(f).is_some()).collect();
        let ends = |feature: &&Feature| self.features.plans[&feature.number].0.is_none();
        let (mut first, later): (Vec<_>, Vec<_>) = planned.into_iter().partition(ends);
        first.reverse();
        planned = [first, later].concat();
        planned.sort_by_key(time);
        for feature in planned {
            let (value, at, guards) = self.features.plans[&feature.number].clone();
            let is_due = if with_the_day { at == 0 } else { at != 0 && at <= self.now };
            let is_possible = match value {
                Some(value) => self.may_get(feature, value, None),
                None => {
                    let is_active = self.features.values.contains_key(&feature.number);
                    is_active && !self.is_needed(feature.number, None)
                }
            };
            if is_due && is_possible && self.fault != Fault::PlansIgnored {
                self.features.plans.remove(&feature.number);
                self.change_feature(feature.number, value, guards, FeatureChange::Activated);
                if !with_the_day && feature.name == "corrections_0_4" {
                    self.enforce_bands();
                }
            } else if is_due {
                self.refuse_plan(feature, value);
            }
        }
        if !with_the_day {
            self.withdraw();
        }
    }

    /// Cancels professional customers' orders if their feature is inactive.
    pub(super) fn withdraw(&mut self) {
        let known = self.feature("professional_customers") == 1;
        if !self.day_open || known || self.fault == Fault::ProfessionalsStay {
            return;
        }
        let is_one = |order: &&Order| order.terms.options.contains(&(4, b"P".to_vec()));
        let orders = self.orders.iter().filter(is_one);
        let mut selected: Vec<_> = orders.map(|order| (order.session, order.terms.order_reference)).collect();
        selected.sort_unstable();
        for (_, reference) in selected {
            let of = |order: &Order| order.terms.order_reference == reference;
            let at = self.orders.iter().position(of).unwrap();
            self.cancel_at(at, CancelReason::Withdrawn);
        }
    }

    /// The features that have guards, each with its value before the last change.
    fn guarded(&self) -> Vec<(u32, u64)> {
        let guarded = self.features.guards.iter().filter(|(_, guards)| !guards.is_empty());
        let previous = |number: u32| match self.features.earlier.get(&number) {
            Some(earlier) => earlier.unwrap(),
            None => named(number).default,
        };
        guarded.map(|(number, _)| (*number, previous(*number))).collect()
    }

    /// A reject counts against a feature whose previous value would have accepted the order.
    pub(super) fn count_reject(&mut self, session: u32, terms: &Terms, options: &Read, reason: RejectReason) {
        for (number, previous) in self.guarded() {
            let in_force = self.features.values.clone();
            self.features.values.insert(number, previous);
            let admitted = self.may_enter(session, terms, options);
            self.features.values = in_force;
            if let Ok(firm) = admitted {
                self.count_for_guards(number, b'R', reason as u16, session, firm);
            }
        }
    }

    /// An order that traded at several prices counts against a limit whose previous value was below
    /// its quantity or one of these prices.
    pub(super) fn count_trade_through(&mut self, order: &Order, quantity: u32) {
        for (number, previous) in self.guarded() {
            let name = named(number).name;
            let amount = match name {
                "quantity_max" => u64::from(quantity),
                "price_max" => u64::try_from(*self.prices.iter().max().unwrap()).unwrap_or(0),
                _ => continue,
            };
            let has_override = self.features.own.contains_key(&(number, order.terms.instrument));
            let limit = self.instruments[&order.terms.instrument].feature(name, previous);
            if amount > limit && self.feature(name) > previous && !has_override {
                self.count_for_guards(number, b'T', 0, order.session, order.firm);
            }
        }
    }

    fn count_for_guards(&mut self, number: u32, kind: u8, reason: u16, session: u32, named: u32) {
        let is_customer = self.is_broker(session) && self.fault != Fault::GuardCountsBrokerOnce;
        let firm = if is_customer { named } else { self.sessions[&session].firm };
        for guard in self.features.guards.get_mut(&number).unwrap() {
            let is_expired = self.now >= guard.since + guard.lifetime;
            if guard.kind != kind || ![0, reason].contains(&guard.reason) || is_expired {
                continue;
            }
            let longer = u64::from(self.fault == Fault::GuardWindowOffByOne);
            if self.now - guard.start >= guard.window + longer {
                (guard.start, guard.events) = (self.now, Vec::new());
            }
            let slack = u32::from(self.fault == Fault::GuardOffByOne);
            let was_exceeded = guard.is_exceeded(slack);
            guard.events.push(firm);
            if guard.is_exceeded(slack) && !was_exceeded {
                *self.features.exceeded.entry(number).or_default() |= !guard.warn_only;
            }
        }
    }

    /// Returns whether a guard was exceeded.
    pub(super) fn revert_exceeded(&mut self) -> bool {
        let exceeded = std::mem::take(&mut self.features.exceeded);
        for (&number, &reverts) in &exceeded {
            let feature = named(number);
            let earlier = self.features.earlier.get(&number).copied().flatten();
            let earlier = earlier.filter(|_| self.fault != Fault::PreviousValueDropped);
            if !reverts {
                self.report_unchanged_value(feature, FeatureChange::Warned, None);
            } else if earlier.is_some_and(|value| !self.may_get(feature, value, None)) {
                let refusal = match feature.name {
                    "price_max" => Refusal::FeatureTick,
                    _ => Refusal::FeatureLot,
                };
                self.report_unchanged_value(feature, FeatureChange::Warned, Some(refusal));
            } else {
                self.change_feature(number, earlier, Vec::new(), FeatureChange::Guarded);
            }
        }
        !exceeded.is_empty()
    }
}
