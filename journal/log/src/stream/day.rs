//! Identifies the stream directory of one trading day.

use std::cmp::Ordering;

/// One trading day of a trading session. A session has several if its day is rolled. Days sort in the order of the log,
/// as the names of their directories do.
#[derive(Clone, Copy, Debug, Default)]
pub struct StreamDay {
    /// The SoupBinTCP session name, padded with spaces; zeros before the first day.
    pub session_name: [u8; 10],
    /// The date that a roll began, YYYYMMDD; 0 for the day on which the trading session opened.
    pub roll_date: u32,
}

impl StreamDay {
    /// The day on which a trading session opens. Its streams begin at number 1.
    pub const fn first(session_name: &[u8; 10]) -> Self {
        Self { session_name: *session_name, roll_date: 0 }
    }

    /// The day of this trading session that a roll to `date` begins.
    pub const fn rolled(self, date: u32) -> Self {
        Self { roll_date: date, ..self }
    }

    /// Whether the day continues the streams of an earlier one.
    pub const fn is_rolled(&self) -> bool {
        self.roll_date != 0
    }

    /// Whether the day belongs to this trading session, however its name is padded.
    pub fn is_of(&self, session_name: &[u8; 10]) -> bool {
        self.session_name.trim_ascii() == session_name.trim_ascii()
    }

    /// `20261217`, or `20261217.20261218` after a roll. The session name is reduced to letters and digits, so a peer
    /// cannot name a file outside the streams directory.
    pub fn directory(&self) -> String {
        let name = self.session_name.iter().map(|&b| char::from(b));
        let name: String = name.filter(char::is_ascii_alphanumeric).collect();
        match self.roll_date {
            0 => name,
            date => format!("{name}.{date:08}"),
        }
    }

    /// The inverse of [`Self::directory`]. `None` unless the session name is a date, with a letter if the date was
    /// reopened, or ten digits and capital letters of a later timeline. It does not allocate, because workers call it
    /// periodically.
    pub fn parse(directory: &str) -> Option<Self> {
        let (name, roll_date) = match directory.split_once('.') {
            None => (directory, 0),
            Some((name, date)) if date.len() == 8 && date.bytes().all(|b| b.is_ascii_digit()) => {
                (name, date.parse().ok().filter(|date| *date != 0)?)
            }
            Some(_) => return None,
        };
        let name = name.as_bytes();
        let has_form = match name.len() {
            8 | 9 => name[..8].iter().all(u8::is_ascii_digit) && name[8..].iter().all(u8::is_ascii_uppercase),
            10 => {
                let is_base36 = |b: &u8| b.is_ascii_uppercase() || b.is_ascii_digit();
                name[0].is_ascii_uppercase() && name.iter().all(is_base36)
            }
            _ => false,
        };
        has_form.then(|| {
            let mut session_name = [b' '; 10];
            session_name[10 - name.len()..].copy_from_slice(name);
            Self::first(&session_name).rolled(roll_date)
        })
    }

    fn key(&self) -> (&[u8], u32) {
        (self.session_name.trim_ascii(), self.roll_date)
    }
}

impl PartialEq for StreamDay {
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
    }
}

impl Eq for StreamDay {}

impl PartialOrd for StreamDay {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for StreamDay {
    fn cmp(&self, other: &Self) -> Ordering {
        self.key().cmp(&other.key())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_and_their_directories_sort_in_log_order() {
        let names = [
            "20261217",
            "20261217.20261218",
            "20261217.20270101",
            "20270101B",
            "20270101B.20270102",
            "20270103",
            "BZY0100001",
            "BZY0100001.20270104",
        ];
        let days = names.map(|name| StreamDay::parse(name).unwrap());
        assert!(names.is_sorted() && days.is_sorted_by(|a, b| a < b));
        assert_eq!(days.map(|day| day.directory()), names);
        for name in [
            "",
            "notes",
            "20261217.",
            "20261217.1",
            "20261217.00000000",
            "20261217.+2026121",
            "../2026121",
            "A/../../..",
        ] {
            assert_eq!(StreamDay::parse(name), None, "{name}");
        }
    }
}
