//! Durations with their unit, and times of day.

use super::{NotationError, TimeOfDay};
use std::fmt::Write;

/// Units by their length in ns, longest first.
const UNITS: [(&str, u64); 7] = [
    ("d", 86_400_000_000_000),
    ("h", 3_600_000_000_000),
    ("m", 60_000_000_000),
    ("s", 1_000_000_000),
    ("ms", 1_000_000),
    ("us", 1_000),
    ("ns", 1),
];

/// A duration in ns as text: `30s`, `1m30s`, `500ms`.
pub fn duration(ns: u64) -> String {
    let mut text = String::new();
    let mut left = ns;
    for (unit, length) in UNITS {
        if left >= length {
            // Writing to a String cannot fail.
            let _ = write!(text, "{}{unit}", left / length);
            left %= length;
        }
    }
    if text.is_empty() {
        text.push_str("0s");
    }
    text
}

/// Reads a duration as ns: whole numbers, each with its unit, `1m30s` or `1m 30s`.
pub fn parse_duration(text: &str) -> Result<u64, NotationError> {
    let wrong = || NotationError::NotDuration(text.to_owned());
    let too_large = || NotationError::TooLarge(text.to_owned());
    let mut total = 0u64;
    let mut rest = text.trim();
    if rest.is_empty() {
        return Err(wrong());
    }
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit()).ok_or_else(wrong)?;
        let (count, behind) = rest.split_at(digits);
        let letters = behind
            .find(|c: char| !c.is_ascii_alphabetic())
            .unwrap_or(behind.len());
        let (name, behind) = behind.split_at(letters);
        let found = UNITS.iter().find(|(unit, _)| *unit == name);
        let (_, length) = found.filter(|_| !count.is_empty()).ok_or_else(wrong)?;
        let count: u64 = count.parse().map_err(|_| too_large())?;
        let part = count.checked_mul(*length).ok_or_else(too_large)?;
        total = total.checked_add(part).ok_or_else(too_large)?;
        rest = behind.trim_start();
    }
    Ok(total)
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
    fn durations_carry_their_unit() {
        let pairs = [
            ("30s", 30_000_000_000),
            ("500ms", 500_000_000),
            ("1m30s", 90_000_000_000),
            ("0s", 0),
            ("1d", 86_400_000_000_000),
        ];
        for (text, ns) in pairs {
            assert_eq!(parse_duration(text), Ok(ns), "{text}");
            assert_eq!(duration(ns), text);
        }
        assert_eq!(parse_duration(" 1h 30m "), Ok(5_400_000_000_000));
        for text in [
            "",
            "30",
            "s",
            "1.5s",
            "-1s",
            "5 s",
            "5 weeks",
            "1s5",
            "99999999999999d",
            "5é",
        ] {
            assert!(parse_duration(text).is_err(), "{text}");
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
        let times = [
            (34_200_000, "09:30"),
            (34_215_000, "09:30:15"),
            (86_400_001, "24:00:00.001"),
        ];
        for (ms, text) in times {
            assert_eq!(clock_time(ms), text);
        }
    }

    proptest! {
        #[test]
        fn what_is_shown_can_be_typed_again(ns: u64) {
            prop_assert_eq!(parse_duration(&duration(ns)), Ok(ns));
            let time = (ns % 172_800_000) as u32;
            prop_assert_eq!(parse_clock_time(&clock_time(time)), Ok(time));
        }
    }
}
