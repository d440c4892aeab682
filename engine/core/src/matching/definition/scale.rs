//! The rules for an instrument's scale, name and currencies, and for the rates between currencies (decision 0079).
//!
//! **Invariant:** while a session or a firm has a notional limit, the quote currency of every defined instrument has a
//! rate. Each of the three records that could break this is refused instead.

use crate::matching::definition::pending_units::names_of;
use crate::matching::definition::staging::Pending;
use crate::matching::reports::outbox::Outbox;
use crate::state::definition::directory::{DirectoryEntry, FeatureLimits};
use crate::state::features::registry::{Feature, FeatureId};
use crate::state::machine::StateMachine;
use crate::state::risk::conversion::Units;
use crate::state::risk::rates::Rates;
use crate::table::Progress;
use lockstep_record::command::{ArchivedDefineInstrument, ArchivedSetRates};
use lockstep_record::event::{EventSink, Refusal};
use lockstep_record::{Currency, InstrumentId, InstrumentName, Locate, Quantity, Record};

impl FeatureLimits {
    /// No limit, except that of `feature` at this value.
    pub(crate) fn only(feature: &Feature, value: u64) -> Self {
        let mut limits = Self::NONE;
        match feature.id {
            FeatureId::PriceMax => limits.price = value,
            FeatureId::QuantityMax => limits.quantity = value,
            _ => {}
        }
        limits
    }
}

impl StateMachine {
    /// Checks the parts of a definition that its [`DirectoryEntry`] stores, and returns that.
    pub(crate) fn check_directory_entry(
        &self,
        record: &Record<'_>,
        body: &ArchivedDefineInstrument,
        pending: &Pending,
    ) -> Result<DirectoryEntry, Refusal> {
        let mut entry = DirectoryEntry::read(record.parts()).ok_or(Refusal::Value)?;
        entry.limits = self.defined_limits(record).ok_or(Refusal::Value)?;
        let id = InstrumentId(body.instrument.to_native());
        let limits = self.feature_limits(id);
        let tick_size = body.tick_size.to_native();
        let lot_size = Quantity(body.lot_size.to_native());
        check_tradable(limits, &entry, tick_size, lot_size).map_err(|_| Refusal::Value)?;
        let is_taken = |name: InstrumentName| {
            let holder = self.holder_of(&name).map(|it| self.instruments.id(it));
            holder.is_some_and(|holder| holder != id) || pending.units.names.get(&name).is_some_and(|it| *it != id.0)
        };
        if names_of(body.symbol, &entry).any(is_taken) {
            return Err(Refusal::Taken);
        }
        self.check_reserved_names(id, body.symbol, entry.data.name)?;
        let locate = self.instruments.locate(id);
        if self.instruments.is_defined(locate)
            && self.directory.is_used(locate)
            && !self.directory.get(locate).has_same_units(&entry)
        {
            return Err(Refusal::ScaleFixed);
        }
        let is_covered = self.rates_after(pending).covers(entry.data.quote_currency);
        if !is_covered && self.has_notional_limit(pending) {
            return Err(Refusal::NoRate);
        }
        Ok(entry)
    }

    /// The instrument that has this name, or this text as its symbol.
    pub(crate) fn holder_of(&self, name: &InstrumentName) -> Option<Locate> {
        let padded = name.padded();
        let symbol = padded.first_chunk().filter(|_| name.as_str().len() <= 8);
        let by_symbol = symbol.and_then(|symbol| self.instruments.find(*symbol));
        let by_name = self.directory.find(name);
        by_name.filter(|id| self.instruments.is_defined(*id)).or(by_symbol)
    }

    /// Stores the entry of a defined instrument, and the values that follow from it.
    pub(crate) fn set_directory_entry(&mut self, id: Locate, entry: DirectoryEntry) {
        self.directory.set(id, entry);
        self.update_units(id);
        self.lower_fast_limits(id);
    }

    /// Removes the entry that a deleted instrument left at a locate.
    pub(crate) fn remove_directory_entry(&mut self, id: Locate) {
        self.directory.set(id, DirectoryEntry::DEFAULT);
        self.directory.set_used(id, false);
        self.update_units(id);
    }

    fn update_units(&mut self, id: Locate) {
        let units = Units::of(&self.directory.get(id).data, &self.risk.conversion.rates);
        self.risk.conversion.units[id.0 as usize] = units;
        self.risk.converts |= units != Units::default();
    }

    /// Sets the fast path's limits to the lowest of any instrument. The overrides are searched only for an instrument
    /// that has one, or whose own limits are the lowest so far.
    pub(crate) fn derive_fast_limits(&mut self) {
        self.features.reset_fast_limits();
        let venue = self.feature_limits(InstrumentId(0));
        for id in (1..self.instruments.id_end()).map(Locate) {
            let entry = self.directory.get(id);
            let is_lower = venue.price_max(entry.data.scale) < self.features.fast_price_max
                || venue.quantity_max(entry) < Quantity(self.features.fast_quantity_max);
            if is_lower && self.instruments.is_defined(id) {
                self.lower_fast_limits(id);
            }
        }
        for at in 0..self.active.overrides().len() {
            let id = self.instruments.locate(self.active.overrides()[at].instrument);
            if self.instruments.is_defined(id) {
                self.lower_fast_limits(id);
            }
        }
    }

    /// Makes the fast path's limits safe for an instrument. An order above them is checked against its own limits.
    pub(crate) fn lower_fast_limits(&mut self, id: Locate) {
        let limits = self.feature_limits(self.instruments.id(id));
        let entry = self.directory.get(id);
        let features = &mut self.features;
        features.fast_price_max = features.fast_price_max.min(limits.price_max(entry.data.scale));
        features.fast_quantity_max = features.fast_quantity_max.min(limits.quantity_max(entry).0);
    }

    /// The values of the features `price_max` and `quantity_max` for an instrument, which need not be defined.
    pub fn feature_limits(&self, id: InstrumentId) -> FeatureLimits {
        FeatureLimits {
            price: self.value_for(FeatureId::PriceMax.number(), id),
            quantity: self.value_for(FeatureId::QuantityMax.number(), id),
        }
    }

    /// The highest price of a new order, in the instrument's units.
    pub(crate) fn price_max_at(&self, id: Locate) -> u64 {
        let limits = self.feature_limits(self.instruments.id(id));
        limits.price_max(self.directory.get(id).data.scale)
    }

    /// The largest quantity of a new order, in the instrument's units.
    pub(crate) fn quantity_max_at(&self, id: Locate) -> Quantity {
        let limits = self.feature_limits(self.instruments.id(id));
        limits.quantity_max(self.directory.get(id))
    }

    /// Refuses a feature's value that would reject even an order of one lot at one tick.
    pub(crate) fn check_tradable_at(&self, feature: &Feature, value: u64, id: Locate) -> Result<(), Refusal> {
        let instrument = self.instruments.get(id);
        let limits = FeatureLimits::only(feature, value);
        let entry = self.directory.get(id);
        check_tradable(limits, entry, instrument.tick_size, instrument.lot_size)
    }

    pub(crate) fn set_rates<S: EventSink>(
        &mut self,
        record: &Record<'_>,
        body: &ArchivedSetRates,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let rates = self.check_rates(record, body, &self.nothing_pending())?;
        self.store_rates(rates, &mut || out.sink.progress());
        Ok(())
    }

    /// Replaces the rates. New rates for the same currencies take constant time. All live orders are counted again only
    /// if the currency of one of them gets another index.
    pub(crate) fn store_rates(&mut self, rates: Rates, progress: Progress<'_>) {
        let before = self.risk.conversion.rates;
        let rates = rates.in_order_of(&before);
        self.risk.conversion.rates = rates;
        if before.has_same_currencies(&rates) {
            return;
        }
        let mut are_totals_stale = false;
        for id in (1..self.instruments.id_end()).map(Locate) {
            let units = self.risk.conversion.units(id);
            self.update_units(id);
            are_totals_stale |= self.risk.conversion.units(id) != units && self.has_orders(id);
        }
        if are_totals_stale && self.risk.is_tracking() {
            self.track(progress);
        }
    }

    pub(crate) fn check_rates(
        &self,
        record: &Record<'_>,
        body: &ArchivedSetRates,
        pending: &Pending,
    ) -> Result<Rates, Refusal> {
        let rates = Rates::of(body, record.parts()).ok_or(Refusal::Value)?;
        if self.has_notional_limit(pending) {
            if ![Currency::NONE, rates.currency()].contains(&self.rates_after(pending).currency()) {
                return Err(Refusal::LimitCurrencyFixed);
            }
            self.check_covered(&rates, pending)?;
        }
        Ok(rates)
    }

    /// Refuses rates that lack the quote currency of an instrument.
    pub(crate) fn check_covered(&self, rates: &Rates, pending: &Pending) -> Result<(), Refusal> {
        let staged = pending.units.quote_currencies.iter().copied();
        let mut all = self.directory.quote_currencies().chain(staged);
        all.all(|it| rates.covers(it)).then_some(()).ok_or(Refusal::NoRate)
    }

    pub(crate) fn rates_after<'a>(&'a self, pending: &'a Pending) -> &'a Rates {
        let staged = pending.units.rates.as_ref();
        staged.unwrap_or(&self.risk.conversion.rates)
    }

    fn has_notional_limit(&self, pending: &Pending) -> bool {
        self.risk.conversion.notional_limits != 0 || pending.units.has_notional_limit
    }
}

fn check_tradable(
    limits: FeatureLimits,
    entry: &DirectoryEntry,
    tick_size: u32,
    lot_size: Quantity,
) -> Result<(), Refusal> {
    if lot_size > limits.quantity_max(entry) {
        Err(Refusal::FeatureLot)
    } else if tick_size > limits.tick_size_max(entry.data.scale) {
        Err(Refusal::FeatureTick)
    } else {
        Ok(())
    }
}
