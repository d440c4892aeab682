//! Calendars for test venues, and rolls of the trading day.

use crate::support::admin::{good, json};
use crate::support::fixture::{LAYOUT, plan};
use crate::venue::{VenueDir, VenueOptions};
use lockstep_venue_runner::time_zone::noon_zone;

/// Only the test rolls the day: the calendar's roll is at least 10 hours away.
pub fn continuous(options: VenueOptions) -> VenueOptions {
    let day = "[day]\nopen_at = \"23:00\"\nclose_at = \"never\"";
    VenueOptions { more: format!("{day}\n[streams]\nkeep_days = 1\n{LAYOUT}"), ..options }
}

pub fn roll(directory: &VenueDir) {
    let date = json(directory, &["show", "day"])["date"].as_u64().expect("a date");
    let next = lockstep_config::venue_day::dates_from(date as u32).nth(1).expect("a date");
    good(directory, &["--yes", "open-day", "--far-ahead", "--date", &next.to_string()]);
}

pub fn with_day(section: &str) -> VenueOptions {
    VenueOptions { more: format!("{LAYOUT}\n[day]\n{section}\n"), ..plan() }
}

/// Returns a time zone in which it is about noon, and the zone one hour west of it, so that midnight never comes during
/// a test.
pub fn zones_at_noon() -> [String; 2] {
    let west: i32 = noon_zone().trim_start_matches("Etc/GMT").parse().expect("an offset");
    [west, west + 1].map(|west| format!("Etc/GMT{west:+}"))
}

/// A shell command that moves the venue in a file of `lockstep init` to the time zone in which it is about noon.
pub fn set_noon_zone(file: &str) -> String {
    format!("sed -i -E 's|^#?time_zone = .*|time_zone = \"{}\"|' '{file}'", noon_zone())
}
