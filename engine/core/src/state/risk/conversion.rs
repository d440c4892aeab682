//! Compares quantities and notionals with limits exactly, whatever the scale and the currency of their instrument
//! (decision 0079).
//!
//! An instrument is *plain* if its price times its quantity is in 1/10,000 of the limit currency, like a notional
//! limit. Open orders in plain instruments are summed in [`Exposure`](super::Exposure). All others are summed here, by
//! currency, and converted only when they are compared. A new rate therefore visits no order.
//!
//! A price and a quantity have at most 32 bits each, the shift to `QUOTE_DECIMALS` 100, a rate 60 and the number of
//! orders 27. So every sum fits the 256 bits of a [`U256`].

use super::rates::{RATE_DECIMALS, RATES_MAX, Rates};
use crate::table::{Progress, grow_in_steps};
use alloc::format;
use alloc::vec::Vec;
use core::fmt;
use lockstep_record::{FirmId, Locate, Quantity, ReferenceData, Scale, SessionId};
use ruint::aliases::U256;

/// Decimal places in which a quantity of any scale is a whole number.
pub const QUANTITY_DECIMALS: u8 = Scale::QUANTITY_EXPONENT_MAX;
/// Decimal places of a notional limit.
pub const LIMIT_DECIMALS: u8 = 4;
/// Decimal places in which a notional of any scale is a whole number of its quote currency.
const QUOTE_DECIMALS: u8 = Scale::PRICE_DECIMALS_MAX + QUANTITY_DECIMALS;
/// Decimal places of a [`Notional`].
const NOTIONAL_DECIMALS: u8 = QUOTE_DECIMALS + RATE_DECIMALS;

/// The highest exponent whose power of ten fits a `u64`.
const POWER_MAX: u32 = 19;

/// The powers of ten that fit a `u64`, by exponent. `pow` would run a loop for each order.
const POWERS_OF_TEN: [u64; POWER_MAX as usize + 1] = {
    let mut powers = [1; POWER_MAX as usize + 1];
    let mut exponent = 1;
    while exponent < powers.len() {
        powers[exponent] = powers[exponent - 1] * 10;
        exponent += 1;
    }
    powers
};

/// `units` times 10^`digits`, for at most 38 digits.
#[inline(always)]
fn shifted(units: u128, digits: u32) -> U256 {
    let power = |exponent: u32| U256::from(POWERS_OF_TEN[exponent as usize]);
    if digits <= POWER_MAX {
        return U256::from(units) * power(digits);
    }
    U256::from(units) * power(POWER_MAX) * power(digits - POWER_MAX)
}

/// The value of 10^`exponent` in 10^-[`QUANTITY_DECIMALS`]; at most 10^18.
pub(crate) fn quantity_unit(exponent: i8) -> u64 {
    POWERS_OF_TEN[usize::from(QUANTITY_DECIMALS.wrapping_add_signed(exponent))]
}

/// An exact amount of the limit currency. It prints as a decimal with four places, or as many as it needs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Notional(U256);

impl Notional {
    /// The value of a limit or of a plain notional, in 1/10,000.
    pub(crate) fn plain(units: u128) -> Self {
        Self(shifted(units, (NOTIONAL_DECIMALS - LIMIT_DECIMALS).into()))
    }

    pub(crate) fn plus(self, other: Self) -> Self {
        Self(self.0 + other.0)
    }

    /// The difference, or 0 if `other` is larger.
    pub(crate) fn saturating_minus(self, other: Self) -> Self {
        Self(self.0.saturating_sub(other.0))
    }
}

impl fmt::Display for Notional {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let places = usize::from(NOTIONAL_DECIMALS);
        let digits = format!("{:01$}", self.0, places + 1);
        let (whole, fraction) = digits.split_at(digits.len() - places);
        write!(f, "{whole}.{:0<1$}", fraction.trim_end_matches('0'), usize::from(LIMIT_DECIMALS))
    }
}

/// The open notional of a session or a firm in instruments that are not plain: by currency index, in
/// 10^-`QUOTE_DECIMALS` of that currency.
pub(crate) type Totals = [U256; 1 + RATES_MAX];
pub(crate) const NO_TOTALS: Totals = [U256::ZERO; 1 + RATES_MAX];

/// What one unit of an instrument's numbers is worth.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Units {
    scale: Scale,
    /// The currency's index in [`Rates`]. It is also 0 for a currency without a rate, because then no notional limit
    /// exists.
    currency: u8,
}

impl Units {
    pub fn of(data: &ReferenceData, rates: &Rates) -> Self {
        Self { scale: data.scale, currency: rates.index_of(data.quote_currency).unwrap_or(0) as u8 }
    }

    #[inline]
    pub fn is_plain(self) -> bool {
        self.currency == 0 && self.scale.notional_exponent() == -(LIMIT_DECIMALS as i8)
    }

    /// One unit of a quantity, in 10^-[`QUANTITY_DECIMALS`].
    pub fn quantity_unit(self) -> u64 {
        quantity_unit(self.scale.quantity_exponent())
    }

    #[inline]
    fn digits(self) -> u32 {
        let exponent = self.scale.notional_exponent();
        QUOTE_DECIMALS.wrapping_add_signed(exponent).into()
    }

    /// Applies `change` to this currency's total in each of `all`, with `notional`, which is a price times a
    /// quantity.
    #[inline(always)]
    pub fn update<const N: usize>(self, all: [&mut Totals; N], notional: u128, change: impl Fn(U256, U256) -> U256) {
        let amount = shifted(notional, self.digits());
        for totals in all {
            let total = &mut totals[usize::from(self.currency)];
            *total = change(*total, amount);
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Conversion {
    pub rates: Rates,
    /// The number of sessions and firms that have a notional limit.
    pub notional_limits: u32,
    /// By locate.
    pub units: Vec<Units>,
    /// By session id and by firm id. Correct only while `tracking` is on.
    sessions: Vec<Totals>,
    firms: Vec<Totals>,
}

impl Conversion {
    /// Each length is the highest id plus one.
    pub fn grow(&mut self, instruments: usize, sessions: usize, firms: usize, progress: Progress<'_>) {
        grow_in_steps(&mut self.units, instruments, Units::default(), progress);
        grow_in_steps(&mut self.sessions, sessions, NO_TOTALS, progress);
        grow_in_steps(&mut self.firms, firms, NO_TOTALS, progress);
    }

    #[inline]
    pub fn units(&self, instrument: Locate) -> Units {
        self.units[instrument.0 as usize]
    }

    pub fn of_session(&self, id: SessionId) -> &Totals {
        &self.sessions[id.0 as usize]
    }

    pub fn of_firm(&self, id: FirmId) -> &Totals {
        &self.firms[id.0 as usize]
    }

    #[inline]
    pub fn totals_mut(&mut self, session: SessionId, firm: FirmId) -> [&mut Totals; 2] {
        [&mut self.sessions[session.0 as usize], &mut self.firms[firm.0 as usize]]
    }

    pub fn reset_totals(&mut self) {
        self.sessions.fill(NO_TOTALS);
        self.firms.fill(NO_TOTALS);
    }

    /// The value of `notional`, which is a price times a quantity of this instrument.
    pub fn value(&self, instrument: Locate, notional: u128) -> Notional {
        let units = self.units(instrument);
        Notional(shifted(notional, units.digits()) * U256::from(self.rates.at(units.currency.into())))
    }

    /// The value of all open orders of a session or a firm. `plain` is that of its [`Exposure`](super::Exposure).
    pub fn sum(&self, plain: u128, totals: &Totals) -> Notional {
        let used = totals.iter().take(1 + self.rates.iter().count());
        let value = |(index, total): (usize, &U256)| Notional(*total * U256::from(self.rates.at(index)));
        let values = used.enumerate().map(value);
        values.fold(Notional::plain(plain), Notional::plus)
    }

    /// The highest price at which `quantity` of this instrument is worth at most `budget`.
    pub fn price_within(&self, instrument: Locate, quantity: Quantity, budget: Notional) -> u64 {
        let value_at_price_one = self.value(instrument, quantity.into());
        (budget.0 / value_at_price_one.0).saturating_to()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;

    #[test]
    fn a_notional_prints_four_places_or_as_many_as_it_needs() {
        assert_eq!(Notional::default().to_string(), "0.0000");
        assert_eq!(Notional::plain(1_234_500).to_string(), "123.4500");
        assert_eq!(Notional::plain(u128::MAX).to_string(), "34028236692093846346337460743176821.1455");
        let zeros = "0".repeat(usize::from(NOTIONAL_DECIMALS) - 1);
        assert_eq!(Notional(U256::ONE).to_string(), format!("0.{zeros}1"));
    }

    proptest::proptest! {
        #[test]
        fn shifting_multiplies_by_a_power_of_ten(units: u128, digits in 0u32..=38) {
            assert_eq!(shifted(units, digits), U256::from(units) * U256::from(10).pow(U256::from(digits)));
        }
    }
}
