//! The rules for an instrument's scale, name and currencies, and for the rates between currencies (decision 0079).
//!
//! **Invariant:** while a session or a firm has a notional limit, the quote currency of every defined instrument has a
//! rate. Each of the three records that could break this is refused instead.

use crate::matching::outbox::Outbox;
use crate::matching::pending_units::names_of;
use crate::matching::staging::Pending;
use crate::state::directory::{DirectoryEntry, FeatureLimits};
use crate::state::machine::StateMachine;
use crate::state::registry::{Feature, PRICE_MAX, QUANTITY_MAX};
use crate::state::risk::conversion::Units;
use crate::state::risk::rates::Rates;
use lockstep_record::command::{ArchivedDefineInstrument, ArchivedSetRates};
use lockstep_record::event::{EventSink, Refusal};
use lockstep_record::{Currency, InstrumentId, InstrumentName, Locate, Record};

impl FeatureLimits {
    /// No limit, except that of `feature` at this value.
    pub(crate) fn only(feature: &Feature, value: u64) -> Self {
        let mut limits = Self::NONE;
        match feature.number {
            PRICE_MAX => limits.price = value,
            QUANTITY_MAX => limits.quantity = value,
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
        let lot_size = body.lot_size.to_native();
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

    /// Makes the fast path's limits safe for an instrument. An order above them is checked against its own limits.
    pub(crate) fn lower_fast_limits(&mut self, id: Locate) {
        let price_max = self.price_max_at(id);
        let quantity_max = self.quantity_max_at(id);
        let features = &mut self.features;
        features.fast_price_max = features.fast_price_max.min(price_max);
        features.fast_quantity_max = features.fast_quantity_max.min(quantity_max);
    }

    /// The values of the features `price_max` and `quantity_max` for an instrument, which need not be defined.
    pub fn feature_limits(&self, id: InstrumentId) -> FeatureLimits {
        FeatureLimits { price: self.value_for(PRICE_MAX, id), quantity: self.value_for(QUANTITY_MAX, id) }
    }

    /// The highest price of a new order, in the instrument's units.
    pub(crate) fn price_max_at(&self, id: Locate) -> u64 {
        let limits = self.feature_limits(self.instruments.id(id));
        limits.price_max(self.directory.get(id).data.scale)
    }

    /// The largest quantity of a new order, in the instrument's units.
    pub(crate) fn quantity_max_at(&self, id: Locate) -> u32 {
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
        _: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let rates = self.check_rates(record, body, &self.nothing_pending())?;
        self.store_rates(rates);
        Ok(())
    }

    /// New rates for the same currencies take constant time. Other currencies need new totals of all live orders.
    pub(crate) fn store_rates(&mut self, rates: Rates) {
        let before = core::mem::replace(&mut self.risk.conversion.rates, rates);
        if !before.has_same_currencies(&rates) {
            (1..self.instruments.id_end()).for_each(|id| self.update_units(Locate(id)));
            if self.risk.is_tracking() {
                self.track();
            }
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

fn check_tradable(limits: FeatureLimits, entry: &DirectoryEntry, tick_size: u32, lot_size: u32) -> Result<(), Refusal> {
    if lot_size > limits.quantity_max(entry) {
        Err(Refusal::FeatureLot)
    } else if tick_size > limits.tick_size_max(entry.data.scale) {
        Err(Refusal::FeatureTick)
    } else {
        Ok(())
    }
}
