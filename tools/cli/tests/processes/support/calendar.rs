//! Calendars for test venues, and rolls of the trading day.

use crate::support::admin::{good, json};
use crate::support::fixture::{LAYOUT, plan};
use crate::venue::{VenueDir, VenueOptions};
use std::time::{SystemTime, UNIX_EPOCH};

/// Only the test rolls the day: the calendar's roll is 12 hours away.
pub fn continuous(options: VenueOptions) -> VenueOptions {
    let hour = (jiff::Timestamp::now().as_second() / 3600 + 12) % 24;
    let day = format!("[day]\nopen_at = \"{hour:02}:00\"\nclose_at = \"never\"");
    VenueOptions { more: format!("{day}\n[streams]\nkeep_days = 1\n{LAYOUT}"), ..options }
}

pub fn roll(directory: &VenueDir) {
    let date = json(directory, &["show", "day"])["date"].as_u64().expect("a date");
    let next = lockstep_api::day::dates_from(date as u32).nth(1).expect("a date");
    good(directory, &["--yes", "open-day", "--far-ahead", "--date", &next.to_string()]);
}

pub fn with_day(section: &str) -> VenueOptions {
    VenueOptions { more: format!("{LAYOUT}\n[day]\n{section}\n"), ..plan() }
}

/// Returns a time zone in which it is about noon, and the zone one hour west of it, so that midnight never comes during
/// a test.
pub fn zones_at_noon() -> [String; 2] {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    let hour = since.expect("after 1970").as_secs() / 3600 % 24;
    // In the names of the time zone database, fixed offsets have the opposite sign, as in POSIX.
    [hour as i64 - 12, hour as i64 - 11].map(|west| format!("Etc/GMT{west:+}"))
}
