//! Decimals of 512 bits, for an evaluation that overflows 64. The checker admits only expressions that fit
//! (`Bound::fits`), so no operation here checks for overflow.

use crate::number::{Exact, Number, POWERS_OF_TEN};
use core::cmp::Ordering;
use ruint::aliases::U512;

/// `units` × 10^-`places`. The units are in two's complement, so the wrapping sum and product are the signed ones.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Wide {
    units: U512,
    places: u32,
}

impl Wide {
    pub fn new(units: i128, places: u32) -> Self {
        let magnitude = U512::from(units.unsigned_abs());
        Self { units: if units < 0 { magnitude.wrapping_neg() } else { magnitude }, places }
    }

    pub fn is_true(&self) -> bool {
        !self.units.is_zero()
    }

    /// The nearest number toward zero that the state can hold.
    pub fn to_number(self) -> Number {
        let (sign, mut magnitude) = if self.is_negative() { (-1, self.units.wrapping_neg()) } else { (1, self.units) };
        for places in (0..=self.places).rev() {
            if let (Ok(units), Ok(places)) = (i128::try_from(magnitude), u8::try_from(places))
                && let Some(number) = Number::new(sign * units, places)
            {
                return number;
            }
            magnitude /= U512::from(10);
        }
        Number::trimmed(sign * Number::UNITS_MAX, 0)
    }

    /// The same value with at least `places` decimal places.
    fn extended(mut self, places: u32) -> Self {
        while self.places < places {
            let step = (places - self.places).min(POWERS_OF_TEN.len() as u32 - 1);
            self.units = self.units.wrapping_mul(U512::from(POWERS_OF_TEN[step as usize].unsigned_abs()));
            self.places += step;
        }
        self
    }
}

impl Exact for Wide {
    fn sum(&self, other: &Self) -> Option<Self> {
        let left = self.extended(other.places);
        Some(Self { units: left.units.wrapping_add(other.extended(self.places).units), ..left })
    }

    fn difference(&self, other: &Self) -> Option<Self> {
        self.sum(&other.negated()?)
    }

    fn product(&self, other: &Self) -> Option<Self> {
        Some(Self { units: self.units.wrapping_mul(other.units), places: self.places + other.places })
    }

    fn negated(&self) -> Option<Self> {
        Some(Self { units: self.units.wrapping_neg(), ..*self })
    }

    fn compare(&self, other: &Self) -> Option<Ordering> {
        let difference = self.difference(other)?;
        Some(if difference.is_negative() { Ordering::Less } else { difference.units.cmp(&U512::ZERO) })
    }

    fn is_negative(&self) -> bool {
        self.units.bit(U512::BITS - 1)
    }
}
