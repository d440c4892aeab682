//! The currency of the venue's notional limits, and the rates of other currencies in it.

use lockstep_record::command::ArchivedSetRates;
use lockstep_record::{Currency, PartTag, Parts};

/// The most currencies that have a rate. Each costs 32 bytes for every session and firm.
pub const RATES_MAX: usize = 15;
/// Decimal places of a rate.
pub const RATE_DECIMALS: u8 = 9;
/// The highest rate, 1,000,000,000.
pub const RATE_MAX: u64 = 1_000_000_000 * ONE;
const ONE: u64 = 10u64.pow(RATE_DECIMALS as u32);

/// The limit currency, and what one unit of each other currency is worth in it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Rates {
    currency: Currency,
    /// Ascending by currency, except after [`Self::in_order_of`]. The unused slots come last, and have
    /// [`Currency::NONE`].
    rates: [(Currency, u64); RATES_MAX],
}

impl Rates {
    /// `rates` are in 10^-[`RATE_DECIMALS`]. `None` unless they are at most [`RATES_MAX`], in ascending order of
    /// currency, each from 1 to [`RATE_MAX`] and for another currency than `currency`, which they require.
    pub fn new(currency: Currency, rates: impl IntoIterator<Item = (Currency, u64)>) -> Option<Self> {
        let mut all = Self { currency, ..Self::default() };
        let mut last = Currency::NONE;
        for (at, (other, rate)) in rates.into_iter().enumerate() {
            let is_other = currency != Currency::NONE && other != currency;
            if !is_other || other <= last || !(1..=RATE_MAX).contains(&rate) {
                return None;
            }
            *all.rates.get_mut(at)? = (other, rate);
            last = other;
        }
        Some(all)
    }

    pub(crate) fn of(body: &ArchivedSetRates, parts: Parts<'_>) -> Option<Self> {
        let read = |value: &[u8]| {
            let (currency, rate) = value.split_first_chunk()?;
            let rate = u64::from_le_bytes(rate.try_into().ok()?);
            Some((Currency::from_padded(*currency)?, rate))
        };
        let parts = parts.filter(|part| part.tag == PartTag::RATE);
        // `new` refuses the default.
        let rates = parts.map(|part| read(part.value).unwrap_or_default());
        Self::new(Currency::from_padded(body.currency)?, rates)
    }

    /// The currency of all notional limits; [`Currency::NONE`] if it is not stated.
    pub fn currency(&self) -> Currency {
        self.currency
    }

    /// The other currencies in ascending order, each with its rate in 10^-[`RATE_DECIMALS`].
    pub fn iter(&self) -> impl Iterator<Item = (Currency, u64)> + Clone + '_ {
        let rates = self.rates.iter().copied();
        rates.take_while(|(currency, _)| *currency != Currency::NONE)
    }

    /// Returns whether a notional in this quote currency can be compared with a limit.
    pub fn covers(&self, currency: Currency) -> bool {
        self.index_of(currency).is_some()
    }

    /// 0 for the limit currency and for a currency that is not stated; the others count from 1.
    pub(crate) fn index_of(&self, currency: Currency) -> Option<usize> {
        if currency == Currency::NONE || currency == self.currency {
            return Some(0);
        }
        Some(1 + self.iter().position(|(other, _)| other == currency)?)
    }

    /// The rate of the currency with this index.
    pub(crate) fn at(&self, index: usize) -> u64 {
        index.checked_sub(1).map_or(ONE, |at| self.rates[at].1)
    }

    /// The same rates, with the currencies of `before` first and in its order, so that a new currency changes no index.
    /// The order depends on the node's history, so images and views must use [`Self::sorted`].
    pub(crate) fn in_order_of(mut self, before: &Self) -> Self {
        let count = self.iter().count();
        self.rates[..count].sort_unstable_by_key(|(currency, _)| before.index_of(*currency).unwrap_or(usize::MAX));
        self
    }

    /// The same rates, in ascending order of currency.
    pub(crate) fn sorted(mut self) -> Self {
        let count = self.iter().count();
        self.rates[..count].sort_unstable();
        self
    }

    /// Returns whether every currency has the same index in both.
    pub(crate) fn has_same_currencies(&self, other: &Self) -> bool {
        let currencies = |all: &Self| (all.currency, all.rates.map(|(currency, _)| currency));
        currencies(self) == currencies(other)
    }
}
