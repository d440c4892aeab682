//! Prices and amounts as decimals, and ratios as percentages.

use super::NotationError;
use std::fmt;

/// Decimal places of a price: it is stored in 1/10,000 of the currency unit.
pub const PRICE_PLACES: usize = 4;
/// A ratio is stored in basis points, so a percentage has two decimal places.
const PERCENT_PLACES: usize = 2;

/// A price or an amount in 1/10,000. Prints as `101.2500`, always with four decimal places, so that columns align.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Price(pub u64);

impl fmt::Display for Price {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{}.{:04}", self.0 / 10_000, self.0 % 10_000))
    }
}

/// Formats an amount that may need more than 64 bits, as a decimal number.
pub fn wide_price(units: u128) -> String {
    format!("{}.{:04}", units / 10_000, units % 10_000)
}

/// A price as people write it: `101.25`, with two decimal places or as many as it needs.
pub fn short_price(units: u64) -> String {
    let mut text = Price(units).to_string();
    for _ in 0..2 {
        if text.ends_with('0') {
            text.pop();
        }
    }
    text
}

/// Reads a price or an amount: `101.25` is 1,012,500.
pub fn parse_price(text: &str) -> Result<u64, NotationError> {
    parse_decimal(text, PRICE_PLACES)
}

/// Basis points as a percentage: 25 is `0.25%`.
pub fn percent(units: u32) -> String {
    match (units / 100, units % 100) {
        (whole, 0) => format!("{whole}%"),
        (whole, rest) if rest % 10 == 0 => format!("{whole}.{}%", rest / 10),
        (whole, rest) => format!("{whole}.{rest:02}%"),
    }
}

/// Reads a percentage: `5%` is 500. The sign is required, because 5 could also mean 5/10,000.
pub fn parse_percent(text: &str) -> Result<u32, NotationError> {
    let Some(number) = text.strip_suffix('%') else {
        return Err(NotationError::NotPercent(text.to_owned()));
    };
    let units = parse_decimal(number.trim_end(), PERCENT_PLACES)?;
    u32::try_from(units).map_err(|_| NotationError::TooLarge(text.to_owned()))
}

/// Reads digits, with an optional point and up to `places` further digits, as an integer of the smallest unit.
fn parse_decimal(text: &str, places: usize) -> Result<u64, NotationError> {
    let (whole, fraction) = match text.split_once('.') {
        Some((whole, fraction)) => (whole, Some(fraction)),
        None => (text, None),
    };
    let is_number = |digits: &str| !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit());
    if !is_number(whole) || fraction.is_some_and(|digits| !is_number(digits)) {
        return Err(NotationError::NotDecimal(text.to_owned()));
    }
    // Zeros at the end do not matter: 1.50000 is 1.5.
    let fraction = fraction.unwrap_or_default().trim_end_matches('0');
    if fraction.len() > places {
        return Err(NotationError::TooManyPlaces(text.to_owned(), places));
    }
    let digits = format!("{whole}{fraction:0<places$}");
    // There are only digits, so a number that does not parse is too large.
    digits
        .parse()
        .map_err(|_| NotationError::TooLarge(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn prices_are_read_exactly_or_refused_with_the_reason() {
        let good = [
            ("101.25", 1_012_500),
            ("101", 1_010_000),
            ("0.0001", 1),
            ("0", 0),
            ("007.5", 75_000),
            ("1.50000", 15_000),
            ("1844674407370955.1615", u64::MAX),
        ];
        for (text, units) in good {
            assert_eq!(parse_price(text), Ok(units), "{text}");
        }
        let bad = [
            ("", "not a decimal"),
            ("1.", "not a decimal"),
            (".5", "not a decimal"),
            ("-1", "not a decimal"),
            ("1,000", "not a decimal"),
            ("1e3", "not a decimal"),
            ("1.2.3", "not a decimal"),
            ("0.00001", "more than 4 decimal places"),
            ("1844674407370955.1616", "too large"),
            ("99999999999999999999999", "too large"),
        ];
        for (text, why) in bad {
            let refused = parse_price(text).unwrap_err().to_string();
            assert!(refused.contains(why), "{text}: {refused}");
        }
    }

    #[test]
    fn percentages_need_their_sign() {
        for (text, units) in [
            ("5%", 500),
            ("0.25%", 25),
            ("100 %", 10_000),
            ("0%", 0),
            ("2.5%", 250),
        ] {
            assert_eq!(parse_percent(text), Ok(units), "{text}");
        }
        for text in ["5", "0.05", "%", "5.125%", "99999999999%"] {
            assert!(parse_percent(text).is_err(), "{text}");
        }
        assert_eq!(
            [percent(500), percent(25), percent(250)],
            ["5%", "0.25%", "2.5%"]
        );
    }

    #[test]
    fn short_prices_keep_two_places() {
        for (units, text) in [
            (1_012_500, "101.25"),
            (0, "0.00"),
            (100, "0.01"),
            (1, "0.0001"),
            (10, "0.001"),
        ] {
            assert_eq!(short_price(units), text);
        }
    }

    proptest! {
        #[test]
        fn what_is_shown_can_be_typed_again(units: u64, share: u32) {
            prop_assert_eq!(parse_price(&Price(units).to_string()), Ok(units));
            prop_assert_eq!(parse_price(&short_price(units)), Ok(units));
            prop_assert_eq!(wide_price(u128::from(units)), Price(units).to_string());
            prop_assert_eq!(parse_percent(&percent(share)), Ok(share));
        }
    }
}
