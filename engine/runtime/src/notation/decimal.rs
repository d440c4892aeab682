//! Values with a fixed number of places: notional limits and the feature `price_max` as decimals, and ratios as
//! percentages.

use super::{Decimal, NotationError};
use lockstep_record::Scale;

/// A ratio is stored in basis points, so a percentage has two decimal places.
const PERCENT_EXPONENT: i8 = -2;

/// A value in 1/10,000 as people write it: `101.25`, with two decimal places or as many as it needs.
pub fn short_price(units: u64) -> String {
    Decimal::price(units, Scale::DEFAULT).short().to_string()
}

/// Reads a value in 1/10,000: `101.25` is 1,012,500.
pub fn parse_price(text: &str) -> Result<u64, NotationError> {
    text.parse::<Decimal>()?.to_price(Scale::DEFAULT)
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
    let percent: Decimal = number.trim_end().parse()?;
    percent.to_units(PERCENT_EXPONENT)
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
            ("-1", "negative"),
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
        for (text, units) in [("5%", 500), ("0.25%", 25), ("100 %", 10_000), ("0%", 0), ("2.5%", 250)] {
            assert_eq!(parse_percent(text), Ok(units), "{text}");
        }
        for text in ["5", "0.05", "%", "5.125%", "99999999999%"] {
            assert!(parse_percent(text).is_err(), "{text}");
        }
        assert_eq!([percent(500), percent(25), percent(250)], ["5%", "0.25%", "2.5%"]);
    }

    #[test]
    fn short_prices_keep_two_places() {
        for (units, text) in [(1_012_500, "101.25"), (0, "0.00"), (100, "0.01"), (1, "0.0001"), (10, "0.001")] {
            assert_eq!(short_price(units), text);
        }
    }

    proptest! {
        #[test]
        fn what_is_shown_can_be_typed_again(units: u64, share: u32) {
            prop_assert_eq!(parse_price(&short_price(units)), Ok(units));
            prop_assert_eq!(parse_percent(&percent(share)), Ok(share));
        }
    }
}
