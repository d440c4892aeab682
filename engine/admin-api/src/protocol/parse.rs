//! Parses command-line arguments into the integers of the protocol.

use clap::builder::{PossibleValuesParser, TypedValueParser};
use lockstep_runtime::notation::utc::TimestampError;
use lockstep_runtime::notation::{NotationError, parse_duration};
use thiserror::Error;

/// Why a command-line argument cannot be parsed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ArgumentError {
    #[error("{text} is not a whole number of milliseconds")]
    FractionalMilliseconds { text: String },
    #[error("{text} is too large")]
    TooLarge { text: String },
    #[error("{text} is not a date; write it as 2026-12-18")]
    NotDate { text: String },
    #[error("`{text}`: write it as rejects=100/10s")]
    NotGuard { text: String },
    #[error("`{event}`: unknown reject code; see docs/reference/wire-protocol.md")]
    UnknownRejectCode { event: String },
    #[error("`{option}`: the options of a guard are firms=3, for=24h and warn")]
    UnknownGuardOption { option: String },
    #[error(transparent)]
    NotTimestamp(TimestampError),
    #[error(transparent)]
    Notation(#[from] NotationError),
}

/// Parses a duration such as `30s` into milliseconds.
pub fn milliseconds<T: TryFrom<u64>>(text: &str) -> Result<T, ArgumentError> {
    let ns = parse_duration(text)?;
    if ns % 1_000_000 != 0 {
        return Err(ArgumentError::FractionalMilliseconds { text: text.to_owned() });
    }
    T::try_from(ns / 1_000_000).map_err(|_| ArgumentError::TooLarge { text: text.to_owned() })
}

/// Parses `2026-12-18` or `20261218` into YYYYMMDD.
pub fn date(text: &str) -> Result<u32, ArgumentError> {
    let is_plain = text.len() <= 10 && text.bytes().all(|b| b.is_ascii_digit() || b == b'-');
    let date = match text.parse::<jiff::civil::Date>() {
        Ok(date) if is_plain && date.year() > 0 => date,
        _ => return Err(ArgumentError::NotDate { text: text.to_owned() }),
    };
    Ok(date.year() as u32 * 10_000 + date.month() as u32 * 100 + date.day() as u32)
}

/// Parses `on` or `off`.
pub fn on_off() -> impl TypedValueParser<Value = bool> {
    PossibleValuesParser::new(["on", "off"]).map(|setting| setting == "on")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: `--date` rejected the configuration's format, 2026-12-18, with "invalid digit
    /// found in string".
    #[test]
    fn parses_dates_with_and_without_dashes() {
        assert_eq!(date("2026-12-18"), Ok(20_261_218));
        assert_eq!(date("20261218"), Ok(20_261_218));
        for wrong in ["2026-02-30", "2026-1218", "202612-1-8", "tomorrow", "+2026121"] {
            assert!(date(wrong).is_err_and(|e| e.to_string().contains("2026-12-18")), "{wrong}");
        }
    }
}
