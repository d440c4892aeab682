//! Exact decimals: those that a rule can write or store, the 64-bit form of the common case, and the static bounds
//! which prove that the 512-bit form never overflows.

use core::cmp::Ordering;
use core::fmt;

/// 10^0 to 10^18: those that fit an `i64`.
pub(crate) const POWERS_OF_TEN: [i64; 19] = {
    let mut powers = [1; 19];
    let mut index = 1;
    while index < powers.len() {
        powers[index] = powers[index - 1] * 10;
        index += 1;
    }
    powers
};

/// A literal or a stored number: `units` × 10^-`places`, without trailing zeros after the point.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Number {
    units: i128,
    places: u8,
}

impl Number {
    /// The most digits, not counting leading zeros.
    pub const DIGITS_MAX: u32 = 38;
    /// The most digits after the point. A price times a quantity has at most 21.
    pub const PLACES_MAX: u8 = 24;
    pub(crate) const UNITS_MAX: i128 = 10i128.pow(Self::DIGITS_MAX) - 1;

    /// `None` if there are too many digits or places.
    pub(crate) fn new(units: i128, places: u8) -> Option<Self> {
        let fits = (-Self::UNITS_MAX..=Self::UNITS_MAX).contains(&units) && places <= Self::PLACES_MAX;
        fits.then(|| Self::trimmed(units, places))
    }

    pub(crate) fn trimmed(mut units: i128, mut places: u8) -> Self {
        while places > 0 && units % 10 == 0 {
            units /= 10;
            places -= 1;
        }
        Self { units, places }
    }

    /// The value in units of its last place.
    pub const fn units(self) -> i128 {
        self.units
    }

    /// The number of digits after the point.
    pub const fn places(self) -> u8 {
        self.places
    }
}

impl From<bool> for Number {
    fn from(value: bool) -> Self {
        Self { units: value.into(), places: 0 }
    }
}

impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let magnitude = self.units.unsigned_abs();
        let one = 10u128.pow(self.places.into());
        write!(f, "{}{}", if self.units < 0 { "-" } else { "" }, magnitude / one)?;
        if self.places > 0 {
            write!(f, ".{:01$}", magnitude % one, usize::from(self.places))?;
        }
        Ok(())
    }
}

/// What holds for an expression with any input: its magnitude is at most 2^`bits`, and it has at most `places` decimal
/// places. Part of the language, because it decides which rules are refused.
#[derive(Clone, Copy)]
pub(crate) struct Bound {
    bits: u32,
    pub places: u32,
}

impl Bound {
    pub const PRICE: Self = Self { bits: 63, places: 12 };
    /// 2^32 units of 10^9.
    pub const QUANTITY: Self = Self { bits: 62, places: 9 };
    /// 2^63 ns, in seconds.
    pub const TIME: Self = Self { bits: 34, places: 9 };
    pub const STATE: Self = Self { bits: 127, places: Number::PLACES_MAX as u32 };
    /// Of booleans and texts, which take no part in arithmetic.
    pub const NONE: Self = Self { bits: 0, places: 0 };

    pub fn of(number: Number) -> Self {
        let whole = number.units.unsigned_abs() / 10u128.pow(number.places.into());
        Self { bits: u128::BITS - whole.leading_zeros(), places: number.places.into() }
    }

    pub fn either(self, other: Self) -> Self {
        Self { bits: self.bits.max(other.bits), places: self.places.max(other.places) }
    }

    pub fn sum(self, other: Self) -> Self {
        let either = self.either(other);
        Self { bits: either.bits + 1, ..either }
    }

    pub fn product(self, other: Self) -> Self {
        Self { bits: self.bits + other.bits, places: self.places + other.places }
    }

    /// Whether the units are at most 2^510 in magnitude, and so fit a `Wide`. A decimal place needs less than 10/3
    /// bits.
    pub fn fits(self) -> bool {
        self.bits + (self.places * 10).div_ceil(3) <= 510
    }
}

/// Decimal arithmetic that is exact, or returns `None`.
pub(crate) trait Exact: Copy {
    fn sum(&self, other: &Self) -> Option<Self>;
    fn difference(&self, other: &Self) -> Option<Self>;
    fn product(&self, other: &Self) -> Option<Self>;
    fn negated(&self) -> Option<Self>;
    fn compare(&self, other: &Self) -> Option<Ordering>;
    fn is_negative(&self) -> bool;
}

/// `units` × 10^-`places`, in 64 bits.
#[derive(Clone, Copy)]
pub(crate) struct Narrow {
    pub units: i64,
    pub places: u32,
}

impl Narrow {
    #[inline(always)]
    pub fn new(units: i128, places: u8) -> Option<Self> {
        Some(Self { units: units.try_into().ok()?, places: places.into() })
    }

    /// The factor that gives this number the places of `other`, which has more.
    #[inline(always)]
    fn factor(&self, other: &Self) -> Option<i64> {
        POWERS_OF_TEN.get((other.places - self.places) as usize).copied()
    }

    #[inline(always)]
    fn aligned(&self, other: &Self, combine: impl Fn(i64, i64) -> Option<i64>) -> Option<Self> {
        if self.places == other.places {
            Some(Self { units: combine(self.units, other.units)?, ..*self })
        } else if self.places < other.places {
            Some(Self { units: combine(self.units.checked_mul(self.factor(other)?)?, other.units)?, ..*other })
        } else {
            Some(Self { units: combine(self.units, other.units.checked_mul(other.factor(self)?)?)?, ..*self })
        }
    }
}

impl Exact for Narrow {
    #[inline(always)]
    fn sum(&self, other: &Self) -> Option<Self> {
        self.aligned(other, i64::checked_add)
    }

    #[inline(always)]
    fn difference(&self, other: &Self) -> Option<Self> {
        self.aligned(other, i64::checked_sub)
    }

    #[inline(always)]
    fn product(&self, other: &Self) -> Option<Self> {
        Some(Self { units: self.units.checked_mul(other.units)?, places: self.places + other.places })
    }

    #[inline(always)]
    fn negated(&self) -> Option<Self> {
        Some(Self { units: self.units.checked_neg()?, ..*self })
    }

    /// Aligns in 128 bits: a large limit is often compared with a notional of many places.
    #[inline(always)]
    fn compare(&self, other: &Self) -> Option<Ordering> {
        let left = i128::from(self.units);
        let right = i128::from(other.units);
        Some(if self.places == other.places {
            self.units.cmp(&other.units)
        } else if self.places < other.places {
            (left * i128::from(self.factor(other)?)).cmp(&right)
        } else {
            left.cmp(&(right * i128::from(other.factor(self)?)))
        })
    }

    #[inline(always)]
    fn is_negative(&self) -> bool {
        self.units < 0
    }
}
