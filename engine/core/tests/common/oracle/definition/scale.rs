//! The oracle's scales, currencies and rates.
//!
//! It computes in 128 bits, which suffices for the scales that the flow draws. `tests/definition/units.rs` has the
//! extremes.

use crate::oracle::*;

type Parts = [(u16, Policy, Vec<u8>)];

/// Real quantities are in 10^-9, notionals in 10^-12 of their currency, and rates in 10^-9.
const QUANTITY_DECIMALS: i32 = 9;
const NOTIONAL_DECIMALS: i32 = 12;
const RATE_ONE: i128 = 1_000_000_000;
/// One unit of a notional limit.
pub(crate) const LIMIT_UNIT: i128 = 100_000_000 * RATE_ONE;

fn power(digits: i32) -> i128 {
    10i128.pow(digits.try_into().unwrap())
}

fn part(parts: &Parts, tag: u16) -> Option<&[u8]> {
    let found = parts.iter().find(|part| part.0 == tag);
    found.map(|part| &part.2[..])
}

/// One unit of the quantities in a limit or a protection. `None` if the part is not valid.
pub(crate) fn quantity_unit(parts: &Parts) -> Option<i128> {
    let exponent = part(parts, 341).map_or(0, |value| i32::from(value[0] as i8));
    (exponent.abs() <= 9).then(|| power(QUANTITY_DECIMALS + exponent))
}

/// What an instrument's definition says about its units.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Units {
    price_decimals: i32,
    quantity_exponent: i32,
    /// Empty if they are not stated.
    base_currency: Vec<u8>,
    quote_currency: Vec<u8>,
}

impl Units {
    /// Returns them with the instrument's largest quantity; `None` if a part is not valid.
    pub fn of(parts: &Parts) -> Option<(Self, u64)> {
        let scale = part(parts, 335).unwrap_or(&[4, 0]);
        let units = Self {
            price_decimals: scale[0].into(),
            quantity_exponent: (scale[1] as i8).into(),
            base_currency: part(parts, 337).unwrap_or_default().to_vec(),
            quote_currency: part(parts, 338).unwrap_or_default().to_vec(),
        };
        let default = if scale == [4, 0] { 999_999 } else { (1 << 31) - 1 };
        let most = part(parts, 340).map_or(default, |value| u32::from_le_bytes(value.try_into().unwrap()));
        let is_valid = units.price_decimals <= 12 && units.quantity_exponent.abs() <= 9 && (1..1 << 31).contains(&most);
        is_valid.then_some((units, most.into()))
    }

    pub fn scale(&self) -> Scale {
        Scale::new(self.price_decimals as u8, self.quantity_exponent as i8).unwrap()
    }

    pub fn quantity_unit(&self) -> i128 {
        power(QUANTITY_DECIMALS + self.quantity_exponent)
    }

    /// A feature's value in these units. `quantity_max` is the instrument's own limit.
    pub fn feature(&self, name: &str, value: u64, quantity_max: u64) -> u64 {
        let (real, unit, most) = match (name, value) {
            ("quantity_max", 999_999) => return quantity_max,
            ("quantity_max", _) => (power(QUANTITY_DECIMALS), self.quantity_unit(), quantity_max),
            ("price_max", _) if value != 1_999_999_900 => (power(8), power(12 - self.price_decimals), 1_999_999_900),
            _ => return value,
        };
        (i128::from(value) * real / unit).min(most.into()) as u64
    }
}

impl Instrument {
    /// A feature's value in this instrument's units.
    pub(crate) fn feature(&self, name: &str, value: u64) -> u64 {
        self.units.feature(name, value, self.quantity_max)
    }
}

/// The limit currency, which is empty if it is not stated, and the rates of the others.
#[derive(Clone, Default)]
pub(crate) struct Rates(Vec<u8>, BTreeMap<Vec<u8>, i128>);

impl Rates {
    fn of(&self, units: &Units) -> Option<i128> {
        let currency = &units.quote_currency;
        let is_own = currency.is_empty() || *currency == self.0;
        self.1.get(currency).copied().or(is_own.then_some(RATE_ONE))
    }
}

impl Oracle {
    /// What a price of one unit times a quantity of one unit is worth; see [`LIMIT_UNIT`].
    pub(crate) fn weight(&self, instrument: u32) -> i128 {
        let units = &self.instruments[&instrument].units;
        let rate = self.protection.risk.rates.of(units);
        // Without a rate there is no limit to compare it with.
        let rate = rate.unwrap_or(0);
        let digits = NOTIONAL_DECIMALS + units.quantity_exponent - units.price_decimals;
        // The flow gives finer scales only to currencies with a whole rate, so the division is exact.
        if digits < 0 { rate / power(-digits) } else { rate * power(digits) }
    }

    fn has_notional_limit(&self) -> bool {
        let risk = &self.protection.risk;
        let mut all = risk.sessions.values().chain(risk.firms.values());
        all.any(|limits| limits.order_notional_max | limits.open_notional_max != 0)
    }

    pub(crate) fn covers_all(&self, rates: &Rates) -> bool {
        let mut all = self.instruments.values();
        all.all(|instrument| rates.of(&instrument.units).is_some())
    }

    /// Returns whether an instrument may get these units.
    pub(super) fn may_get_units(&self, id: u32, units: &Units) -> bool {
        let now = self.instruments.get(&id);
        let is_fixed = now.is_some_and(|now| now.is_used && now.units != *units);
        let has_rate = self.protection.risk.rates.of(units).is_some();
        !is_fixed && (has_rate || !self.has_notional_limit())
    }

    pub(super) fn set_rates(&mut self, body: &SetRates, parts: &Parts) {
        let mut rates = Rates(body.currency.trim_ascii_end().to_vec(), BTreeMap::new());
        for (_, _, value) in parts.iter().filter(|part| part.0 == 342) {
            let currency = value[..8].trim_ascii_end().to_vec();
            let rate = i128::from(u64::from_le_bytes(value[8..].try_into().unwrap()));
            let ascends = rates.1.keys().all(|other| *other < currency);
            if !ascends || rates.0.is_empty() || rates.0 == currency || !(1..=RATE_ONE * RATE_ONE).contains(&rate) {
                return;
            }
            rates.1.insert(currency, rate);
        }
        let before = &self.protection.risk.rates.0;
        let is_kept = before.is_empty() || *before == rates.0;
        if !self.has_notional_limit() || (is_kept && self.covers_all(&rates)) {
            self.protection.risk.rates = rates;
        }
    }
}
