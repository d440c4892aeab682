//! An unsigned integer of 256 bits, for sums of notionals in different scales and currencies.

use core::fmt;

/// An exact sum. `conversion.rs` has its units, and shows that it cannot overflow.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct U256 {
    high: u128,
    low: u128,
}

/// The highest power of ten that fits a `u64`.
const POWER_MAX: u32 = 19;

/// The powers of ten that fit a `u64`, by exponent. `u64::pow` would run a loop for each order.
pub(super) const POWERS_OF_TEN: [u64; POWER_MAX as usize + 1] = {
    let mut powers = [1; POWER_MAX as usize + 1];
    let mut exponent = 1;
    while exponent < powers.len() {
        powers[exponent] = powers[exponent - 1] * 10;
        exponent += 1;
    }
    powers
};

impl U256 {
    pub const ZERO: Self = Self::new(0);

    pub const fn new(low: u128) -> Self {
        Self { high: 0, low }
    }

    #[inline]
    pub fn plus(self, other: Self) -> Self {
        let (low, carry) = self.low.overflowing_add(other.low);
        let high = self.high + other.high + u128::from(carry);
        Self { high, low }
    }

    /// `other` must not be larger.
    #[inline]
    pub fn minus(self, other: Self) -> Self {
        let (low, borrow) = self.low.overflowing_sub(other.low);
        let high = self.high - other.high - u128::from(borrow);
        Self { high, low }
    }

    #[inline]
    pub fn times(self, factor: u64) -> Self {
        let factor = u128::from(factor);
        let lower = u128::from(self.low as u64) * factor;
        let upper = (self.low >> 64) * factor + (lower >> 64);
        Self { high: self.high * factor + (upper >> 64), low: upper << 64 | u128::from(lower as u64) }
    }

    /// The quotient, rounded down, and the remainder.
    pub fn divided(self, divisor: u64) -> (Self, u64) {
        let divisor = u128::from(divisor);
        let upper = (self.high % divisor) << 64 | self.low >> 64;
        let lower = (upper % divisor) << 64 | u128::from(self.low as u64);
        let quotient = Self { high: self.high / divisor, low: ((upper / divisor) << 64) | (lower / divisor) };
        (quotient, (lower % divisor) as u64)
    }

    /// Multiplies by 10^`digits`, for at most 38 digits.
    #[inline(always)]
    pub fn shifted_left(self, digits: u32) -> Self {
        if digits <= POWER_MAX {
            return self.times(POWERS_OF_TEN[digits as usize]);
        }
        let [first, second] = powers(digits);
        self.times(first).times(second)
    }

    /// Divides by 10^`digits`, for at most 38 digits, and rounds down.
    pub fn shifted_right(self, digits: u32) -> Self {
        let divide = |amount: Self, power| amount.divided(power).0;
        powers(digits).into_iter().fold(self, divide)
    }

    pub fn saturating_u64(self) -> u64 {
        self.min(Self::new(u64::MAX.into())).low as u64
    }

    /// Writes the amount times 10^-`places` exactly, with at least `places_min` decimal places.
    pub fn write_decimal(mut self, places: usize, places_min: usize, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // 2^256 has 78 digits.
        let mut digits = [0; 78];
        for digit in &mut digits {
            (self, *digit) = self.divided(10);
        }
        let is_set = |digit: &u64| *digit != 0;
        let highest = digits.iter().rposition(is_set).unwrap_or(0).max(places);
        let lowest = digits.iter().position(is_set).unwrap_or(places);
        for at in (lowest.min(places - places_min)..=highest).rev() {
            let point = if at + 1 == places { "." } else { "" };
            write!(f, "{point}{}", digits[at])?;
        }
        Ok(())
    }
}

/// Two factors of 10^`digits`.
fn powers(digits: u32) -> [u64; 2] {
    let first = digits.min(POWER_MAX);
    [POWERS_OF_TEN[first as usize], POWERS_OF_TEN[(digits - first) as usize]]
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn agrees_with_narrow_arithmetic(a: u64, b in 1u64.., c: u64) {
            let sum = u128::from(a) * u128::from(b) + u128::from(c);
            let amount = U256::new(a.into()).times(b).plus(U256::new(c.into()));
            assert_eq!(amount, U256::new(sum));
            let quotient = sum / u128::from(b);
            let rest = (sum % u128::from(b)) as u64;
            assert_eq!(amount.divided(b), (U256::new(quotient), rest));
        }

        #[test]
        fn wide_operations_have_inverses(a: u128, b: u128, factor in 1u64.., digits in 0u32..=38) {
            let a = U256::new(a);
            let b = U256::new(b);
            let wide = a.shifted_left(digits);
            assert_eq!(wide.shifted_right(digits), a);
            assert_eq!(wide.plus(b).minus(wide), b);
            assert_eq!(a.times(factor).divided(factor), (a, 0));
            assert_eq!(a.plus(b).times(factor), a.times(factor).plus(b.times(factor)));
        }
    }
}
