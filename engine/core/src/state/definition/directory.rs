//! The reference data and the limits of each instrument, and a lookup by name.

use crate::book::TICK_MAX;
use crate::state::features::values::{OUCH_QUANTITY_MAX, QUANTITY_CEILING};
use crate::state::price::PRICE_CEILING;
use crate::state::risk::instrument_limits::InstrumentLimits;
use crate::table::{Progress, grow_in_steps};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use lockstep_prefetch::prefetch_line;
use lockstep_record::{Currency, InstrumentName, Locate, PartTag, Parts, Quantity, ReferenceData, Scale};

/// What a definition says about an instrument's units and names.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DirectoryEntry {
    pub data: ReferenceData,
    /// The largest quantity of an order, in the instrument's units.
    pub quantity_max: Quantity,
    pub limits: InstrumentLimits,
}

impl DirectoryEntry {
    /// The entry of an instrument whose definition has no optional part.
    pub const DEFAULT: Self = Self::new(ReferenceData::DEFAULT);

    /// An entry with the default `quantity_max`: that of OUCH for the default scale, so that stock clients never see a
    /// larger order, and otherwise the ceiling.
    pub const fn new(data: ReferenceData) -> Self {
        let quantity_max = match data.scale {
            Scale::DEFAULT => OUCH_QUANTITY_MAX,
            _ => QUANTITY_CEILING,
        };
        Self { data, limits: InstrumentLimits::NONE, quantity_max: Quantity(quantity_max) }
    }

    /// Reads the parts of a definition, except its limits. `None` if one is not valid.
    pub(crate) fn read(parts: Parts<'_>) -> Option<Self> {
        let mut entry = Self::new(ReferenceData::read(parts)?);
        if let Some(part) = parts.find(PartTag::ORDER_QUANTITY_MAX) {
            entry.quantity_max = part.quantity()?;
        }
        entry.is_legal().then_some(entry)
    }

    pub(crate) fn is_legal(&self) -> bool {
        (1..=QUANTITY_CEILING).contains(&self.quantity_max.0)
    }

    /// Returns whether prices and quantities mean the same under both.
    pub(crate) fn has_same_units(&self, other: &Self) -> bool {
        let units = |data: ReferenceData| (data.scale, data.base_currency, data.quote_currency);
        units(self.data) == units(other.data)
    }
}

/// The values of the features `price_max` and `quantity_max`. They are real values, so they mean the same in every
/// scale. At its default, a feature limits nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FeatureLimits {
    /// In 1/10,000.
    pub price: u64,
    /// A whole real quantity.
    pub quantity: u64,
}

impl Default for FeatureLimits {
    fn default() -> Self {
        Self::NONE
    }
}

impl FeatureLimits {
    /// The defaults of both features.
    pub const NONE: Self = Self { price: PRICE_CEILING, quantity: OUCH_QUANTITY_MAX as u64 };

    /// The highest price and the largest quantity of this scale, as values of the features.
    pub(crate) fn ceilings(scale: Scale) -> Self {
        Self {
            price: shifted(PRICE_CEILING, scale.price_exponent() - Scale::DEFAULT.price_exponent()),
            quantity: shifted(QUANTITY_CEILING.into(), scale.quantity_exponent()),
        }
    }

    /// The highest price, in the units of a scale.
    pub fn price_max(self, scale: Scale) -> u64 {
        if self.price == Self::NONE.price {
            return PRICE_CEILING;
        }
        let digits = Scale::DEFAULT.price_exponent() - scale.price_exponent();
        shifted(self.price, digits).min(PRICE_CEILING)
    }

    /// The largest tick size with which an instrument could trade, in the units of its scale.
    pub fn tick_size_max(self, scale: Scale) -> u32 {
        match self.price_max(scale) {
            PRICE_CEILING => TICK_MAX,
            price_max => price_max as u32,
        }
    }

    /// The largest quantity of an order, in the units of an instrument.
    pub fn quantity_max(self, entry: &DirectoryEntry) -> Quantity {
        if self.quantity == Self::NONE.quantity {
            return entry.quantity_max;
        }
        let units = shifted(self.quantity, -entry.data.scale.quantity_exponent());
        Quantity(units.min(entry.quantity_max.into()) as u32)
    }
}

/// `value` × 10^`digits`, rounded down: a whole number is above the result exactly if it is above the product.
fn shifted(value: u64, digits: i8) -> u64 {
    let power = 10u64.pow(digits.unsigned_abs().into());
    if digits < 0 { value / power } else { value.saturating_mul(power) }
}

/// The entries by locate. That of a deleted instrument stays until its locate is reused, because a day roll has no time
/// to remove thousands of names.
#[derive(Debug, Default)]
pub(crate) struct Directory {
    entries: Vec<DirectoryEntry>,
    /// True once an order or a position has used the instrument's units. It is apart from the entries because every
    /// accepted order writes it.
    is_used: Vec<bool>,
    names: BTreeMap<InstrumentName, Locate>,
    /// The number of instruments with each stated quote currency.
    quoted: BTreeMap<Currency, u32>,
}

impl Directory {
    pub fn grow(&mut self, instruments_max: u32, progress: Progress<'_>) {
        let length = instruments_max as usize + 1;
        grow_in_steps(&mut self.entries, length, DirectoryEntry::DEFAULT, progress);
        grow_in_steps(&mut self.is_used, length, false, progress);
    }

    pub fn get(&self, id: Locate) -> &DirectoryEntry {
        &self.entries[id.0 as usize]
    }

    /// Prefetches an instrument's scale and quote currency. The id need not be valid.
    #[inline]
    pub fn warm(&self, id: Locate) {
        if let Some(entry) = self.entries.get(id.0 as usize) {
            prefetch_line(&entry.data.scale);
            prefetch_line(&entry.data.quote_currency);
        }
    }

    pub fn is_used(&self, id: Locate) -> bool {
        self.is_used[id.0 as usize]
    }

    #[inline(always)]
    pub fn set_used(&mut self, id: Locate, is_used: bool) {
        self.is_used[id.0 as usize] = is_used;
    }

    /// Replaces an entry. No other instrument may have its name. Allocates only for a name or a quote currency.
    pub fn set(&mut self, id: Locate, entry: DirectoryEntry) {
        self.release_currency(id);
        let before = core::mem::replace(&mut self.entries[id.0 as usize], entry).data;
        if self.find(&before.name) == Some(id) {
            self.names.remove(&before.name);
        }
        if entry.data.name != InstrumentName::NONE {
            self.names.insert(entry.data.name, id);
        }
        if entry.data.quote_currency != Currency::NONE {
            *self.quoted.entry(entry.data.quote_currency).or_default() += 1;
        }
    }

    /// Stops counting an instrument's quote currency.
    pub fn release_currency(&mut self, id: Locate) {
        let data = &mut self.entries[id.0 as usize].data;
        let currency = core::mem::replace(&mut data.quote_currency, Currency::NONE);
        if let Some(count) = self.quoted.get_mut(&currency) {
            *count -= 1;
            if *count == 0 {
                self.quoted.remove(&currency);
            }
        }
    }

    /// The last instrument with this name. It may have been deleted.
    pub fn find(&self, name: &InstrumentName) -> Option<Locate> {
        self.names.get(name).copied()
    }

    /// The stated quote currencies of all defined instruments, in ascending order.
    pub fn quote_currencies(&self) -> impl Iterator<Item = Currency> + '_ {
        self.quoted.keys().copied()
    }

    /// The locates that [`Self::find`] can return.
    pub fn named(&self) -> impl Iterator<Item = Locate> + '_ {
        self.names.values().copied()
    }
}
