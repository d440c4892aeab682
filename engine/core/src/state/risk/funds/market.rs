//! Converts the prices and quantities of a funded instrument into amounts of its two assets.

use core::hint::select_unpredictable;
use lockstep_record::{Amount, Currency, Funding, InstrumentId, Quantity, ReferenceData, Scale, Side};

/// Returns whether an instrument has two assets, of which each of its trades moves an exact amount. A fee that
/// a buy holds must be exact too.
pub(crate) fn is_fundable(data: &ReferenceData, funding: &Funding) -> bool {
    let base = data.base_currency;
    let quote = data.quote_currency;
    let decimals_max = if funding.quote_fee_max == 0 { Amount::DECIMALS } else { Funding::QUOTE_FEE_DECIMALS_MAX };
    let is_exact = decimals_max.checked_add_signed(data.scale.notional_exponent().into()).is_some();
    base != Currency::NONE && quote != Currency::NONE && base != quote && is_exact
}

/// A funded instrument.
#[derive(Clone, Copy, Debug)]
pub(super) struct Market {
    pub instrument: InstrumentId,
    pub funding: Funding,
    /// The asset that is traded. Its unit is that of a quantity.
    pub base: Leg,
    /// The asset that a buyer pays with. Its unit is that of a price times a quantity.
    pub quote: Leg,
    /// Like `quote`, with the highest fee that a buyer can pay on top.
    held: Leg,
}

impl Market {
    pub fn new(instrument: InstrumentId, [base, quote]: [usize; 2], scale: Scale, funding: Funding) -> Self {
        let base = Leg::new(base, scale.quantity_exponent());
        let quote = Leg::new(quote, scale.notional_exponent());
        Self { instrument, funding, base, quote, held: quote.with_fee(funding.quote_fee_max) }
    }

    /// The highest sum of prices times quantities for which an aggressor pays at most `amount`, with its fee.
    pub fn notional_for(&self, amount: u128) -> u64 {
        let rate = if self.funding.quote_fee_max == 0 { 0 } else { self.funding.taker_fee };
        // No order's notional reaches this bound.
        u64::try_from(amount / self.quote.with_fee(rate).unit).unwrap_or(u64::MAX)
    }

    /// The asset that an order pays with, and the most that it can pay. If that overflows, the result is above every
    /// balance.
    #[inline(always)]
    pub fn cost(&self, side: Side, limit: u64, quantity: Quantity) -> (usize, u128) {
        let (leg, factor) = select_unpredictable(side == Side::Buy, (&self.held, limit), (&self.base, 1));
        (leg.asset, leg.amount(factor.saturating_mul(quantity.into())))
    }
}

/// One of the two assets of a market.
#[derive(Clone, Copy, Debug)]
pub(super) struct Leg {
    /// The asset's index in the ledger.
    pub asset: usize,
    /// The amount that one unit is worth: a power of ten, at most 10^27, plus the fee of [`Self::with_fee`].
    unit: u128,
    /// A millionth of `unit`; 0 if that is not a whole number.
    millionth: u128,
}

impl Leg {
    fn new(asset: usize, exponent: i8) -> Self {
        let digits = Amount::DECIMALS.checked_add_signed(exponent.into());
        let unit = 10u128.pow(digits.expect("the instrument is fundable"));
        Self { asset, unit, millionth: unit / u128::from(Funding::FEE_UNIT) }
    }

    /// A leg whose amounts include a fee. Unless `rate` is 0, a millionth of the unit must be a whole number.
    fn with_fee(self, rate: u32) -> Self {
        Self { unit: self.unit + self.millionth * u128::from(rate), ..self }
    }

    #[inline(always)]
    pub fn amount(&self, units: u64) -> u128 {
        self.unit.saturating_mul(units.into())
    }

    /// The fee on an amount of at most [`Amount::MAX`], rounded up. It is never above that amount.
    #[inline(always)]
    pub fn fee(&self, units: u64, rate: u32) -> u128 {
        let rated = u128::from(units) * u128::from(rate);
        // A large amount times the rate would overflow. Dividing first is exact for such units, and needs no division
        // here.
        if self.millionth != 0 {
            rated * self.millionth
        } else {
            (rated * self.unit).div_ceil(Funding::FEE_UNIT.into())
        }
    }
}
