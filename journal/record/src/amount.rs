//! Exact amounts of assets, and their decimal text (`docs/reference/funds.md`).

use core::fmt;
use core::str::FromStr;
use thiserror::Error;

/// An exact amount of an asset, in units of 10^-18. It is displayed and parsed as a decimal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Amount(pub u128);

impl Amount {
    /// The decimal places of every asset.
    pub const DECIMALS: u32 = 18;
    /// Nothing.
    pub const ZERO: Self = Self(0);
    /// One whole unit of an asset.
    pub const ONE: Self = Self(10u128.pow(Self::DECIMALS));
    /// The most that all accounts together can have of one asset. Its 38 digits fit an `i128` and an SQL decimal.
    pub const MAX: Self = Self(10u128.pow(38) - 1);

    /// Returns whether it can be written with this many decimal places.
    pub const fn has_at_most(self, decimals: u8) -> bool {
        self.0.is_multiple_of(10u128.pow(Self::DECIMALS.saturating_sub(decimals as u32)))
    }
}

/// Writes no trailing zeros, and no point after a whole number.
impl fmt::Display for Amount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let whole = self.0 / Self::ONE.0;
        let mut fraction = self.0 % Self::ONE.0;
        let mut places = Self::DECIMALS as usize;
        if fraction == 0 {
            return write!(f, "{whole}");
        }
        while fraction.is_multiple_of(10) {
            fraction /= 10;
            places -= 1;
        }
        write!(f, "{whole}.{fraction:0places$}")
    }
}

/// Why text is not an [`Amount`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum AmountError {
    /// The text has a sign, an exponent or another character, or lacks a digit on one side of the point.
    #[error("an amount is a decimal number without a sign, such as 1500 or 0.25")]
    Syntax,
    /// The amount would have to be rounded.
    #[error("an amount has at most 18 decimal places")]
    TooPrecise,
    /// The amount is above [`Amount::MAX`].
    #[error("an amount has at most 20 digits before the point")]
    TooLarge,
}

impl FromStr for Amount {
    type Err = AmountError;

    fn from_str(text: &str) -> Result<Self, AmountError> {
        let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
        let is_number = |digits: &str| !digits.is_empty() && digits.bytes().all(|digit| digit.is_ascii_digit());
        if !is_number(whole) || !is_number(fraction) {
            return Err(AmountError::Syntax);
        }
        let fraction = fraction.trim_end_matches('0');
        let padding = (Self::DECIMALS as usize).checked_sub(fraction.len()).ok_or(AmountError::TooPrecise)?;
        let mut digits = whole.bytes().chain(fraction.bytes()).chain(core::iter::repeat_n(b'0', padding));
        let units = digits.try_fold(0u128, |sum, digit| sum.checked_mul(10)?.checked_add(u128::from(digit - b'0')));
        match units {
            Some(units) if units <= Self::MAX.0 => Ok(Self(units)),
            _ => Err(AmountError::TooLarge),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;

    #[test]
    fn amounts_are_parsed_exactly_or_refused() {
        let largest = "99999999999999999999.999999999999999999";
        for (text, units) in
            [("0", 0), ("1500", 1500 * Amount::ONE.0), ("0.000000000000000001", 1), (largest, Amount::MAX.0)]
        {
            assert_eq!(text.parse(), Ok(Amount(units)));
            assert_eq!(Amount(units).to_string(), text);
        }
        assert_eq!("01.0500000000000000000".parse::<Amount>().unwrap().to_string(), "1.05");
        for text in ["", ".5", "5.", "-1", "+1", "1e3", "1.2.3", " 1"] {
            assert_eq!(text.parse::<Amount>(), Err(AmountError::Syntax), "{text}");
        }
        assert_eq!("0.0000000000000000001".parse::<Amount>(), Err(AmountError::TooPrecise));
        for text in ["100000000000000000000", "1000000000000000000000000000000"] {
            assert_eq!(text.parse::<Amount>(), Err(AmountError::TooLarge));
        }
    }
}
