//! Durations with their unit, and times of day.

use super::{NotationError, TimeOfDay};
use jiff::fmt::friendly::{Spacing, SpanParser, SpanPrinter};
use jiff::{SignedDuration, SpanRelativeTo};

/// Formats nanoseconds in jiff's friendly format: `30s`, `1m30s`, `500ms`.
pub fn duration(ns: u64) -> String {
    const PRINTER: SpanPrinter = SpanPrinter::new().spacing(Spacing::None);
    let text = PRINTER.duration_to_string(&SignedDuration::from_nanos_i128(ns.into()));
    // ASCII, so that the text can be typed on any keyboard.
    text.replace('µ', "u")
}

/// Parses a duration in jiff's friendly format, such as `1m30s` or `1.5s`, into nanoseconds. A day is 24 hours.
pub fn parse_duration(text: &str) -> Result<u64, NotationError> {
    let too_large = || NotationError::TooLarge(text.to_owned());
    if let Some(duration) = parse_friendly(text) {
        return u64::try_from(duration.as_nanos()).map_err(|_| too_large());
    }
    // jiff limits each unit. If the text parses with 1 as its first number, that number exceeds the limit.
    let rest = text.trim_start_matches(|c: char| c.is_ascii_digit());
    if rest.len() < text.len() && parse_friendly(&format!("1{rest}")).is_some() {
        return Err(too_large());
    }
    Err(NotationError::NotDuration(text.to_owned()))
}

fn parse_friendly(text: &str) -> Option<SignedDuration> {
    let span = SpanParser::new().parse_span(text.trim());
    let duration = span.and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours()));
    // jiff also accepts `HH:MM:SS`, which an operator would mean as a time of day.
    duration.ok().filter(|duration| !duration.is_negative() && !text.contains(':'))
}

const DAY_MS: u32 = 86_400_000;

/// Milliseconds after midnight as a time of day: `09:30`. After midnight of the next day the hours continue: `25:30`.
pub fn clock_time(ms: u32) -> String {
    let Some(time) = TimeOfDay::from_ms(ms % DAY_MS) else {
        unreachable!("a remainder is below a day");
    };
    let text = time.to_string();
    match ms / DAY_MS {
        0 => text,
        days => format!("{}{}", days * 24 + ms % DAY_MS / 3_600_000, &text[2..]),
    }
}

/// Reads a time of day, up to 47:59:59.999, as milliseconds after midnight.
pub fn parse_clock_time(text: &str) -> Result<u32, NotationError> {
    let wrong = |_| NotationError::NotClockTime(text.to_owned());
    let hours = text.get(..2).and_then(|hours| hours.parse::<u32>().ok());
    match hours.filter(|hours| (24..48).contains(hours)) {
        Some(hours) => {
            let time = format!("{:02}{}", hours - 24, &text[2..]);
            let time = time.parse::<TimeOfDay>().map_err(wrong)?;
            Ok(DAY_MS + time.ms())
        }
        None => Ok(text.parse::<TimeOfDay>().map_err(wrong)?.ms()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn parses_and_formats_durations() {
        let pairs = [
            ("30s", 30_000_000_000),
            ("500ms", 500_000_000),
            ("1m30s", 90_000_000_000),
            ("0s", 0),
            ("50us", 50_000),
            ("24h", 86_400_000_000_000),
        ];
        for (text, ns) in pairs {
            assert_eq!(parse_duration(text), Ok(ns), "{text}");
            assert_eq!(duration(ns), text);
        }
        assert_eq!(parse_duration(" 1h 30m "), Ok(5_400_000_000_000));
        assert_eq!(parse_duration("1.5s"), Ok(1_500_000_000));
        assert_eq!(parse_duration("1d"), Ok(86_400_000_000_000));
        let bad = ["", "30", "s", "-1s", "1s ago", "00:30:00", "5 months", "1s5", "5é"];
        for text in bad {
            let error = NotationError::NotDuration(text.to_owned());
            assert_eq!(parse_duration(text), Err(error));
        }
        for text in ["999999d", "99999999999d", "99999999999999999999999s"] {
            let error = NotationError::TooLarge(text.to_owned());
            assert_eq!(parse_duration(text), Err(error));
        }
    }

    #[test]
    fn times_of_day_are_milliseconds() {
        let good = [
            ("00:00", 0),
            ("09:30", 34_200_000),
            ("09:30:01", 34_201_000),
            ("23:59:59.999", 86_399_999),
            ("24:00", 86_400_000),
        ];
        for (text, wanted) in good {
            assert_eq!(parse_clock_time(text), Ok(wanted), "{text}");
        }
        let bad = [
            "",
            "9:30",
            "09:60",
            "48:00",
            "09:30:60",
            "09:30.5",
            "09:30.500",
            "09:30:00.1234",
            "09:30:00:00",
            "+9:30",
            "09",
            "09:30.",
            "-1:00",
        ];
        for text in bad {
            assert!(parse_clock_time(text).is_err(), "{text}");
        }
    }

    #[test]
    fn times_of_day_are_as_short_as_they_can_be() {
        let times = [(34_200_000, "09:30"), (34_215_000, "09:30:15"), (86_400_001, "24:00:00.001")];
        for (ms, text) in times {
            assert_eq!(clock_time(ms), text);
        }
    }

    proptest! {
        #[test]
        fn formatted_values_parse_again(ns: u64) {
            prop_assert_eq!(parse_duration(&duration(ns)), Ok(ns));
            let time = (ns % 172_800_000) as u32;
            prop_assert_eq!(parse_clock_time(&clock_time(time)), Ok(time));
        }
    }
}
