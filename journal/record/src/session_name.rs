//! SoupBinTCP session names (decision 0054).
//!
//! ```text
//! timeline 0        20261217, then 20261217B, 20261217C …      the date, and a letter if it was opened again
//! other timelines   DDDNNTTTTT, in base 36                      date, ordinal within the date, timeline
//! ```
//! Within one log, names without their padding sort in the order in which their sessions began.

const RADIX: u32 = 36;
/// The first year that a name on a timeline other than 0 can encode. The range is 90 years.
const FIRST_YEAR: u32 = 2020;
/// Every month counts 31 days, so that no calendar is needed.
const YEAR_DAYS: u32 = 12 * 31;
/// `A00`: such a name begins with a letter, so it sorts after every name of timeline 0.
const FIRST_DAY: u32 = 10 * RADIX.pow(2);
const LAST_DAY: u32 = RADIX.pow(3) - 1;
const ORDINAL_MAX: u32 = RADIX.pow(2) - 1;

/// The highest id of a timeline. A log begins on timeline 0.
pub const TIMELINE_MAX: u32 = RADIX.pow(5) - 1;

/// The decoded fields of a session name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SessionName {
    /// YYYYMMDD.
    pub date: u32,
    /// Number of earlier sessions with this date.
    pub ordinal: u32,
    /// 0 until the first recovery with possible data loss; at most [`TIMELINE_MAX`].
    pub timeline: u32,
}

impl SessionName {
    /// Parses a name, with or without padding. `None` if the venue never generates such a name.
    pub fn parse(name: &[u8]) -> Option<Self> {
        let name = name.trim_ascii();
        if name.len() == 10 {
            let day = number(&name[..3], RADIX)?.checked_sub(FIRST_DAY)?;
            let year = FIRST_YEAR + day / YEAR_DAYS;
            let month = day % YEAR_DAYS / 31 + 1;
            return Some(Self {
                date: year * 10_000 + month * 100 + day % 31 + 1,
                ordinal: number(&name[3..5], RADIX)?,
                timeline: number(&name[5..], RADIX).filter(|timeline| *timeline != 0)?,
            });
        }
        let (date, letter) = name.split_at_checked(8)?;
        let ordinal = match letter {
            [] => 0,
            [letter @ b'B'..=b'Z'] => u32::from(letter - b'A'),
            _ => return None,
        };
        Some(Self { date: number(date, 10)?, ordinal, timeline: 0 })
    }

    /// The name of the session of `date` that follows the session `last`, on a timeline other than 0.
    pub fn following(last: &[u8; 10], date: u32, timeline: u32) -> [u8; 10] {
        let last = Self::parse(last).filter(|last| last.date == date);
        let ordinal = last.map_or(0, |last| (last.ordinal + 1).min(ORDINAL_MAX));
        let year = date / 10_000;
        let month = date / 100 % 100;
        let day = date % 100;
        let days = year.saturating_sub(FIRST_YEAR) * YEAR_DAYS + month.saturating_sub(1) * 31 + day.saturating_sub(1);
        let mut name = [0; 10];
        put_number(&mut name[..3], (FIRST_DAY + days).min(LAST_DAY));
        put_number(&mut name[3..5], ordinal);
        put_number(&mut name[5..], timeline);
        name
    }

    /// A key that sorts the sessions of one log by start time.
    pub fn order(self) -> (u32, u32) {
        (self.date, self.ordinal)
    }
}

fn number(digits: &[u8], radix: u32) -> Option<u32> {
    digits.iter().try_fold(0, |number, digit| {
        let value = char::from(*digit).to_digit(radix)?;
        (!digit.is_ascii_lowercase()).then_some(number * radix + value)
    })
}

fn put_number(digits: &mut [u8], mut number: u32) {
    for digit in digits.iter_mut().rev() {
        *digit = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ"[(number % RADIX) as usize];
        number /= RADIX;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_beyond_the_range_keep_the_last_one_and_their_timeline() {
        let [one, other] = [1, 2].map(|timeline| SessionName::following(b"  20261217", 22_000_101, timeline));
        assert_ne!(one, other);
        assert_eq!(SessionName::parse(&one).unwrap().date / 10_000, 2110);
    }

    #[test]
    fn names_round_trip_and_sort_by_start() {
        let mut last = *b" 20261217B";
        let sessions = [
            (20_261_217, 2, TIMELINE_MAX),
            (20_261_217, 3, 1),
            (20_261_231, 0, 1),
            (20_270_101, 0, 1),
            (21_091_231, 0, 77),
        ];
        for (date, ordinal, timeline) in sessions {
            let name = SessionName::following(&last, date, timeline);
            let expected = SessionName { date, ordinal, timeline };
            assert_eq!(SessionName::parse(&name), Some(expected));
            assert!(last.trim_ascii() < name.trim_ascii(), "{expected:?}");
            last = name;
        }
        for name in ["", "20261217A", "0020261217", "BZY0100000", "bzy0100001"] {
            assert_eq!(SessionName::parse(name.as_bytes()), None, "{name}");
        }
    }
}
