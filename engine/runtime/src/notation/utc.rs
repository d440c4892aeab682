//! Converts between timestamps in ns since the Unix epoch and RFC 3339 in UTC with nanoseconds.

use jiff::Timestamp;
use std::fmt;

/// ns since the Unix epoch; prints as `2026-01-02T09:30:00.123456789Z`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Utc(pub u64);

impl fmt::Display for Utc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // 64 bits of nanoseconds last until the year 2554, which the calendar supports.
        let instant = Timestamp::from_nanosecond(i128::from(self.0)).map_err(|_| fmt::Error)?;
        write!(f, "{instant:.9}")
    }
}

/// Why text is not a timestamp.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TimestampError {
    #[error(
        "`{text}` is not a timestamp: specify 2026-01-02T09:30:00.5Z in UTC, 2026-01-02T10:30+01:00 with an offset, or ns since the Unix epoch"
    )]
    Malformed { text: String },
}

/// Parses ns since the Unix epoch, as digits, or `YYYY-MM-DD[THH:MM[:SS[.fraction]]]` with an offset such as `+01:00`.
/// With `Z` or without an offset it is UTC.
pub fn parse(text: &str) -> Result<Utc, TimestampError> {
    let wrong = || TimestampError::Malformed { text: text.to_owned() };
    if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
        return text.parse().map(Utc).map_err(|_| wrong());
    }
    parse_date(text).map(Utc).ok_or_else(wrong)
}

fn parse_date(text: &str) -> Option<u64> {
    let has_offset = text.split_once(':').is_some_and(|(_, time)| time.contains(['+', '-']));
    let (text, zone) = if has_offset { (text, "") } else { (text.strip_suffix('Z').unwrap_or(text), "Z") };
    // The calendar would read a leap second as the second before it.
    if text.contains(":60") {
        return None;
    }
    let midnight = if text.contains(':') { "" } else { "T00:00" };
    let instant: Timestamp = format!("{text}{midnight}{zone}").parse().ok()?;
    u64::try_from(instant.as_nanosecond()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_instants_print_and_parse() {
        for (ns, text) in [
            (0, "1970-01-01T00:00:00.000000000Z"),
            (951_782_400_000_000_001, "2000-02-29T00:00:00.000000001Z"),
            (1_767_346_200_123_456_789, "2026-01-02T09:30:00.123456789Z"),
            (u64::MAX, "2554-07-21T23:34:33.709551615Z"),
        ] {
            assert_eq!(Utc(ns).to_string(), text);
            assert_eq!(parse(text), Ok(Utc(ns)));
            assert_eq!(parse(&ns.to_string()), Ok(Utc(ns)));
        }
        for text in ["2026-01-02T10:30+01:00", "2026-01-02 04:30:00-05", "2026-01-02T15:00:00+0530"] {
            assert_eq!(parse(text), parse("2026-01-02T09:30Z"), "{text}");
        }
        assert_eq!(parse("2026-01-02"), parse("2026-01-02T00:00"));
        assert_eq!(parse("2026-01-02 09:30:00.5"), parse("2026-01-02T09:30:00.500000000Z"));
    }

    #[test]
    fn invalid_times_are_refused() {
        for text in [
            "",
            "now",
            "2026-13-01",
            "2026-02-29",
            "2026-01-02T24:00",
            "2026-01-02T09:30:60",
            "2026-01-02T09:30:00.1234567890",
            "1969-12-31",
            "2026-01",
            "2600-01-01",
            "-5",
            "2026-01-02T09:30:00+01:00Z",
            "2026-01-02+01:00",
            "99999999999999999999999",
        ] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
