//! Times of day as people write them: `"17:30"`, `"09:00:00"`, `"09:00:00.250"`.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

const MS_PER_SECOND: u32 = 1000;
const MS_PER_MINUTE: u32 = 60 * MS_PER_SECOND;
const MS_PER_HOUR: u32 = 60 * MS_PER_MINUTE;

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

fn parse(text: &str) -> Option<TimeOfDay> {
    let (clock, fraction) = match text.split_once('.') {
        Some((clock, fraction)) if clock.len() == 8 => (clock, fraction),
        Some(_) => return None,
        None => (text, "0"),
    };
    let mut fields = clock.split(':').map(|field| digits(field, 2, 2));
    let hours = fields.next()??;
    let minutes = fields.next()??;
    let seconds = fields.next().unwrap_or(Some(0))?;
    let legal = hours < 24 && minutes < 60 && seconds < 60 && fields.next().is_none();
    let fraction_ms = digits(fraction, 1, 3)? * 10_u32.pow(3 - fraction.len() as u32);
    let ms = hours * MS_PER_HOUR + minutes * MS_PER_MINUTE + seconds * MS_PER_SECOND + fraction_ms;
    legal.then_some(TimeOfDay { ms })
}

/// Reads `least` to `most` decimal digits.
fn digits(text: &str, least: usize, most: usize) -> Option<u32> {
    let legal = (least..=most).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit());
    legal.then(|| text.parse().ok())?
}

impl fmt::Display for TimeOfDay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hours = self.ms / MS_PER_HOUR;
        let minutes = self.ms / MS_PER_MINUTE % 60;
        let seconds = self.ms / MS_PER_SECOND % 60;
        let ms = self.ms % MS_PER_SECOND;
        write!(f, "{hours:02}:{minutes:02}")?;
        if seconds != 0 || ms != 0 {
            write!(f, ":{seconds:02}")?;
        }
        if ms != 0 {
            write!(f, ".{ms:03}")?;
        }
        Ok(())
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
            ("17:30", 17 * MS_PER_HOUR + 30 * MS_PER_MINUTE),
            ("17:30:05", 63_005_000),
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
        ];
        for text in cases {
            let problem = text.parse::<TimeOfDay>().unwrap_err().to_string();
            assert!(problem.contains("17:30"), "{text}: {problem}");
        }
        assert_eq!(TimeOfDay::from_ms(86_400_000), None);
    }
}
