//! Times of day as people write them: `"17:30"`, `"09:00:00"`, `"09:00:00.250"`.

use jiff::SignedDuration;
use jiff::civil::Time;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

const MS_PER_HOUR: u32 = 3_600_000;

/// A time of day in the venue's time zone, in whole milliseconds, below 24:00.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Deserialize, Serialize)]
#[serde(try_from = "String", into = "String")]
pub struct TimeOfDay {
    ms: u32,
}

impl TimeOfDay {
    pub const MIDNIGHT: Self = Self { ms: 0 };

    /// `None` if `ms` is 24 hours or more.
    pub const fn from_ms(ms: u32) -> Option<Self> {
        if ms < 24 * MS_PER_HOUR { Some(Self { ms }) } else { None }
    }

    /// Milliseconds after 00:00 on the clock, as in the log.
    pub const fn ms(self) -> u32 {
        self.ms
    }
}

/// Why text is not a [`TimeOfDay`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TimeOfDayError {
    #[error(
        "{text:?} is not a time of day: write hours and minutes as \"17:30\", with seconds as \"17:30:05\" or \
         \"17:30:05.250\", from 00:00 to 23:59:59.999"
    )]
    Malformed { text: String },
}

impl FromStr for TimeOfDay {
    type Err = TimeOfDayError;

    fn from_str(text: &str) -> Result<Self, TimeOfDayError> {
        parse(text).ok_or_else(|| TimeOfDayError::Malformed { text: text.to_owned() })
    }
}

/// `jiff` also reads other forms, such as "1020" and a 60th second. So the text must be the start of the full form.
fn parse(text: &str) -> Option<TimeOfDay> {
    let time: Time = text.parse().ok()?;
    let is_complete = matches!(text.len(), 5 | 8 | 10..);
    if !is_complete || !format!("{time:.3}").starts_with(text) {
        return None;
    }
    TimeOfDay::from_ms(time.duration_since(Time::midnight()).as_millis().try_into().ok()?)
}

impl fmt::Display for TimeOfDay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = Time::midnight() + SignedDuration::from_millis(self.ms.into());
        let form = match (time.second(), time.millisecond()) {
            (0, 0) => "%H:%M",
            (_, 0) => "%H:%M:%S",
            _ => "%H:%M:%S%.3f",
        };
        write!(f, "{}", time.strftime(form))
    }
}

impl TryFrom<String> for TimeOfDay {
    type Error = TimeOfDayError;

    fn try_from(text: String) -> Result<Self, TimeOfDayError> {
        text.parse()
    }
}

impl From<TimeOfDay> for String {
    fn from(time: TimeOfDay) -> Self {
        time.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_and_written_alike() {
        let cases = [
            ("00:00", 0),
            ("09:00", 9 * MS_PER_HOUR),
            ("17:30", 63_000_000),
            ("17:30:05", 63_005_000),
            ("17:30:00.250", 63_000_250),
            ("23:59:59.999", 86_399_999),
        ];
        for (text, ms) in cases {
            let time: TimeOfDay = text.parse().unwrap();
            assert_eq!(time.ms(), ms, "{text}");
            assert_eq!(time.to_string(), text);
        }
        assert_eq!("09:00:00.5".parse::<TimeOfDay>().unwrap().ms(), 32_400_500);
        assert_eq!("09:00:00".parse(), "09:00".parse::<TimeOfDay>());
    }

    #[test]
    fn what_is_no_time_is_refused_with_an_example() {
        let cases = [
            "",
            "9",
            "9:00",
            "24:00",
            "12:60",
            "12:00:60",
            "12:00.5",
            "12:00:00.",
            "12:00:00.1234",
            "12:00:00:00",
            "+1:00",
            "12:0x",
            "é:00",
            "1020",
            "12:00:00,5",
            "12:00+01",
            "2027-01-05T12:00",
        ];
        for text in cases {
            let problem = text.parse::<TimeOfDay>().unwrap_err().to_string();
            assert!(problem.contains("17:30"), "{text}: {problem}");
        }
        assert_eq!(TimeOfDay::from_ms(86_400_000), None);
    }
}
