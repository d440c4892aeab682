//! The trading days of the calendar, as the dates and timestamps that go into the log.
//!
//! Days are compared by date, because the date of a timestamp depends on the time zone.

use crate::definition::record;
use crate::{DayConfig, TimeOfDay, Weekday, date_of, number_of};
use jiff::civil::Date;
use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan};
use lockstep_core::ClockChange;
use lockstep_record::PartTag;
use lockstep_record::command::{DayOpen, DayRoll, SetDayTimes};
use lockstep_runtime::platform::SharedPlatform;
use std::ops::Range;

const DAY_MS: u32 = 86_400_000;

/// The date and the times of a trading day, calculated from the calendar.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct VenueDay {
    /// YYYYMMDD.
    pub date: u32,
    /// The midnight before the open, in ns since the Unix epoch. Message timestamps are relative to
    /// it.
    pub midnight_ns: u64,
    pub opens_ns: u64,
    /// When the day ends: at its close or, without one, when the next date begins.
    pub ends_ns: u64,
    /// Its close, if the calendar has one.
    pub close_ns: Option<u64>,
    /// Maps the times of day in instrument schedules to timestamps.
    pub times: SetDayTimes,
    /// Set only if the day begins on the evening before its date, and the clocks change during it.
    pub clock_change: Option<ClockChange>,
}

impl VenueDay {
    /// The record that sets the day's times.
    pub fn times_record(&self, operator: &str) -> Vec<u8> {
        record(&self.times, &self.time_parts(), operator)
    }

    /// The parts that complete [`Self::times`], in its record and in a roll.
    pub fn time_parts(&self) -> Vec<(PartTag, Vec<u8>)> {
        Vec::from_iter(self.clock_change.map(|change| (PartTag::CLOCK_CHANGE, change.to_bytes().to_vec())))
    }
}

/// The trading day of a date, even if the calendar has none. `None` if the date is invalid or a
/// timestamp overflows `u64`.
pub fn venue_day(config: &DayConfig, date: u32) -> Option<VenueDay> {
    let zone = config.time_zone.zone();
    let on = date_of(date)?;
    let is_evening = config.begins_on_the_evening_before();
    let first = if is_evening { on.yesterday().ok()? } else { on };
    let close_at = config.half_days.get(&on).copied().or(config.close_time());
    let close_ns = match close_at {
        Some(close_at) => Some(instant(on, close_at, &zone)?),
        None => None,
    };
    let next = if config.never_closes() {
        instant(first.tomorrow().ok()?, config.open_at, &zone)?
    } else {
        instant(on.tomorrow().ok()?, TimeOfDay::MIDNIGHT, &zone)?
    };
    let early_ms = config.close_time().zip(close_at);
    let (times_from, evening_ms, evening_times_from, clock_change) = if is_evening {
        let open_ms = config.open_at.ms();
        let (from, change) = origins(on, 0..open_ms.max(1), &zone)?;
        let (evening_from, evening_change) = origins(first, open_ms..DAY_MS, &zone)?;
        (from, open_ms, evening_from, change.or(evening_change))
    } else {
        // A day without an evening does not need `evening_times_from`, so that field holds the origin of the times
        // after a clock change. Every release applies the field.
        match origins(on, 0..DAY_MS, &zone)? {
            (from, None) => (from, u32::MAX, from, None),
            (after, Some(before)) if before.begin_ms == 0 => (before.from, before.end_ms, after, None),
            (before, Some(after)) => (before, after.begin_ms, after.from, None),
        }
    };
    Some(VenueDay {
        date,
        midnight_ns: instant(first, TimeOfDay::MIDNIGHT, &zone)?,
        opens_ns: instant(first, config.open_at, &zone)?,
        ends_ns: close_ns.unwrap_or(next),
        close_ns,
        times: SetDayTimes {
            times_from,
            evening_times_from,
            date,
            evening_ms,
            early_ms: early_ms.map_or(0, |(usual, today)| usual.ms().saturating_sub(today.ms())),
            _reserved: 0,
        },
        clock_change,
    })
}

/// Every date from this one on.
pub fn dates_from(date: u32) -> impl Iterator<Item = u32> {
    std::iter::successors(date_of(date), |date| date.tomorrow().ok()).map(number_of)
}

/// Returns whether the calendar has a trading day on this date.
pub fn is_trading_day(config: &DayConfig, date: u32) -> bool {
    date_of(date)
        .is_some_and(|date| !config.holidays.contains(&date) && !config.closed_weekdays.contains(&Weekday::of(date)))
}

/// The trading day at `now_ns`. In the evening this may be tomorrow's.
pub fn day_at(config: &DayConfig, now_ns: u64) -> Option<VenueDay> {
    let today = calendar_date(config, now_ns)?;
    let tomorrow = date_of(today)?.tomorrow().ok().map(number_of);
    let begun = tomorrow.and_then(|date| venue_day(config, date));
    begun.filter(|day| day.opens_ns <= now_ns).or_else(|| venue_day(config, today))
}

/// The day of a date that an operator opens at `now_ns`, which may be long before the calendar would open it.
pub fn day_opened_at(config: &DayConfig, date: u32, now_ns: u64) -> Option<VenueDay> {
    let mut day = venue_day(config, date)?;
    let today = date_of(calendar_date(config, now_ns)?)?;
    let midnight = instant(today, TimeOfDay::MIDNIGHT, &config.time_zone.zone())?;
    day.midnight_ns = day.midnight_ns.min(midnight);
    Some(day)
}

/// The first midnight after `now_ns`, or the opening of a trading day if that is earlier.
pub fn next_break_ns(config: &DayConfig, now_ns: u64) -> Option<u64> {
    let today = date_of(calendar_date(config, now_ns)?)?;
    let tomorrow = today.tomorrow().ok()?;
    let midnight = instant(tomorrow, TimeOfDay::MIDNIGHT, &config.time_zone.zone());
    let dates = [today, tomorrow].map(number_of).into_iter();
    let openings =
        dates.filter(|date| is_trading_day(config, *date)).filter_map(|date| Some(venue_day(config, date)?.opens_ns));
    openings.chain(midnight).filter(|at| *at > now_ns).min()
}

/// Formats a timestamp in the venue's time zone.
pub fn clock_text(config: &DayConfig, at_ns: u64) -> String {
    let at = Timestamp::from_nanosecond(i128::from(at_ns)).unwrap_or(Timestamp::MAX);
    let zoned = at.to_zoned_datetime(config.time_zone.zone());
    zoned.strftime("%Y-%m-%d %H:%M:%S %Z").to_string()
}

/// The calendar's date at `now_ns`, as YYYYMMDD.
fn calendar_date(config: &DayConfig, now_ns: u64) -> Option<u32> {
    let now = Timestamp::from_nanosecond(i128::from(now_ns)).ok()?;
    Some(number_of(now.to_zoned_datetime(config.time_zone.zone()).date()))
}

/// The timestamp of local time `at`. A time in a DST gap is shifted forward by the length of the
/// gap.
fn instant(date: Date, at: TimeOfDay, zone: &TimeZone) -> Option<u64> {
    let clock = date.at(0, 0, 0, 0).checked_add(i64::from(at.ms()).milliseconds());
    let zoned = zone.to_zoned_datetime(clock.ok()?).ok()?;
    u64::try_from(zoned.timestamp().as_nanosecond()).ok()
}

/// Returns the origin of the times of day in `times_ms`: the timestamp to which a time of day is added.
///
/// If the clocks change within the range, each side of the change has its own origin. The first result is then that of
/// the side nearest to noon, and the [`ClockChange`] describes the other side.
fn origins(date: Date, times_ms: Range<u32>, zone: &TimeZone) -> Option<(u64, Option<ClockChange>)> {
    let origin = |ms: u32| instant(date, TimeOfDay::from_ms(ms)?, zone)?.checked_sub(u64::from(ms) * 1_000_000);
    let mut low = times_ms.start;
    let mut high = times_ms.end - 1;
    let before = origin(low)?;
    let after = origin(high)?;
    if before == after {
        return Some((before, None));
    }
    // A binary search leaves `high` at the first millisecond after the clock change.
    while high - low > 1 {
        let middle = low.midpoint(high);
        if origin(middle)? == before {
            low = middle;
        } else {
            high = middle;
        }
    }
    Some(if high <= DAY_MS / 2 {
        (after, Some(ClockChange { begin_ms: times_ms.start, end_ms: high, from: before }))
    } else {
        (before, Some(ClockChange { begin_ms: high, end_ms: times_ms.end, from: after }))
    })
}

/// The DayOpen part that seeds the day's random iceberg display quantities, so that participants
/// cannot predict them. If no random bytes are available, the part is omitted and the state keeps
/// its seed.
pub fn random_seed(platform: &SharedPlatform) -> Vec<(PartTag, Vec<u8>)> {
    let seed = platform.random_id().ok();
    let part = seed.map(|seed| (PartTag::RANDOM_SEED, seed[..8].to_vec()));
    part.into_iter().collect()
}

/// The record that opens `day`. The SoupBinTCP session is named after the date.
pub fn day_open(day: &VenueDay) -> DayOpen {
    let mut session_name = [b' '; 10];
    let mut rest = day.date;
    for digit in session_name.iter_mut().rev().take(8) {
        *digit = b'0' + (rest % 10) as u8;
        rest /= 10;
    }
    DayOpen { midnight: day.midnight_ns, date: day.date, session_name, _reserved: [0; 10] }
}

/// The record that rolls the open day to `day`.
pub fn day_roll(day: &VenueDay) -> DayRoll {
    DayRoll {
        midnight: day.midnight_ns,
        times_from: day.times.times_from,
        evening_times_from: day.times.evening_times_from,
        date: day.date,
        evening_ms: day.times.evening_ms,
    }
}

/// The name of a date's next trading session, given the name of the last one: `20261217`, `20261217B`, `20261217C`.
/// The names ascend in byte order, as the state machine requires.
pub fn next_session_name(date: u32, last: &[u8; 10]) -> Option<[u8; 10]> {
    const FIRST_SUFFIX: u8 = b'B';
    const LAST_SUFFIX: u8 = b'Z';
    let letter = match last {
        [.., letter @ FIRST_SUFFIX..LAST_SUFFIX] => letter + 1,
        [.., LAST_SUFFIX] => return None,
        _ => FIRST_SUFFIX,
    };
    let name = format!("{date:>9}{}", char::from(letter));
    name.into_bytes().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;
    const HOUR: u64 = 3600 * SECOND;

    fn config(text: &str) -> DayConfig {
        toml::from_str(text).unwrap()
    }

    fn ns(text: &str) -> u64 {
        let at: Timestamp = text.parse().unwrap();
        at.as_nanosecond().try_into().unwrap()
    }

    #[test]
    fn days_follow_the_time_zone() {
        let zurich = config("time_zone = \"Europe/Zurich\"\nclose_at = \"17:30:07\"");
        let winter = venue_day(&zurich, 20_261_217).unwrap();
        assert_eq!(winter.midnight_ns, ns("2026-12-16T23:00:00Z"));
        assert_eq!(winter.close_ns, Some(ns("2026-12-17T16:30:07Z")));
        let summer = venue_day(&zurich, 20_260_701).unwrap();
        assert_eq!(summer.close_ns, Some(ns("2026-07-01T15:30:07Z")));
        let leap_day = day_at(&config(""), 951_782_400 * SECOND).unwrap();
        assert_eq!((leap_day.date, leap_day.close_ns), (20_000_229, None));
        assert_eq!(leap_day.ends_ns, leap_day.midnight_ns + 24 * HOUR);
        for none in [0, 20_261_301, 20_260_229, 20_261_200, u32::MAX] {
            assert_eq!(venue_day(&zurich, none), None, "{none}");
        }
    }

    /// Regression: schedules counted from midnight, so trading began an hour early or late on DST
    /// transition days.
    #[test]
    fn schedule_times_follow_dst_transitions() {
        let zurich = config("time_zone = \"Europe/Zurich\"");
        let cases = [
            (20_260_329, "2026-03-29T07:00:00Z", 23),
            (20_261_025, "2026-10-25T08:00:00Z", 25),
            (20_261_026, "2026-10-26T08:00:00Z", 24),
        ];
        for (date, nine, hours) in cases {
            let day = venue_day(&zurich, date).unwrap();
            assert_eq!(scheduled(&day, 9 * 3_600_000), ns(nine), "{date}");
            assert_eq!(day.ends_ns - day.midnight_ns, hours * HOUR, "{date}");
        }
    }

    /// When the state machine enters a state that is scheduled for this time of day.
    fn scheduled(day: &VenueDay, ms: u32) -> u64 {
        let usual = if ms >= day.times.evening_ms { day.times.evening_times_from } else { day.times.times_from };
        let change = day.clock_change.filter(|change| (change.begin_ms..change.end_ms).contains(&ms));
        change.map_or(usual, |change| change.from) + u64::from(ms) * 1_000_000
    }

    /// Regression: all times of a date had the offset of its noon, so in New York `closed = "00:45"` was an hour off
    /// twice a year. The other zones change at midnight, in the evening, and by half an hour.
    #[test]
    fn every_scheduled_time_is_on_the_wall_clock() {
        for name in ["America/New_York", "America/Santiago", "America/Nuuk", "Australia/Lord_Howe"] {
            for open_at in ["00:00", "01:00", "17:00"] {
                let config = config(&format!("time_zone = '{name}'\nopen_at = '{open_at}'\nclose_at = 'never'"));
                let zone = config.time_zone.zone();
                let mut changes = 0;
                for date in dates_from(20_270_101).take(365) {
                    let day = venue_day(&config, date).unwrap();
                    let on = date_of(date).unwrap();
                    changes += usize::from(day.ends_ns - day.opens_ns != 24 * HOUR);
                    assert!(day.clock_change.is_none() || open_at != "00:00", "only an evening needs the feature");
                    for ms in (0..DAY_MS).step_by(1_800_000).flat_map(|ms| [ms, ms + 1_799_999]) {
                        let is_evening = open_at != "00:00" && ms >= config.open_at.ms();
                        let on = if is_evening { on.yesterday().unwrap() } else { on };
                        let wanted = instant(on, TimeOfDay::from_ms(ms).unwrap(), &zone);
                        assert_eq!(Some(scheduled(&day, ms)), wanted, "{name} from {open_at}: {date}, {ms} ms");
                    }
                }
                assert_eq!(changes, 2, "{name} from {open_at}");
            }
        }
    }

    #[test]
    fn an_evening_session_belongs_to_the_next_date() {
        let futures = config("time_zone = \"America/Chicago\"\nopen_at = \"17:00\"\nclose_at = \"16:00\"");
        let evening = ns("2026-12-17T23:30:00Z");
        let friday = day_at(&futures, evening).unwrap();
        assert_eq!(friday.date, 20_261_218);
        assert_eq!(friday.opens_ns, ns("2026-12-17T23:00:00Z"));
        assert_eq!(friday.midnight_ns, ns("2026-12-17T06:00:00Z"));
        assert_eq!(friday.ends_ns, ns("2026-12-18T22:00:00Z"));
        assert_eq!(friday.times.evening_ms, 17 * 3_600_000);
        assert_eq!(day_at(&futures, evening - HOUR).unwrap().date, 20_261_217);
    }

    #[test]
    fn the_calendar_has_weekends_holidays_and_half_days() {
        let config = config(
            "close_at = \"17:30\"\nclosed_weekdays = [\"saturday\", \"sunday\"]\nholidays = [\"2026-12-25\"]\n\
             half_days = { \"2026-12-24\" = \"13:00\" }",
        );
        let open =
            [20_261_218, 20_261_219, 20_261_220, 20_261_221, 20_261_225].map(|date| is_trading_day(&config, date));
        assert_eq!(open, [true, false, false, true, false]);
        let half = venue_day(&config, 20_261_224).unwrap();
        assert_eq!(half.close_ns, Some(ns("2026-12-24T13:00:00Z")));
        assert_eq!(half.times.early_ms, 4 * 3_600_000 + 1_800_000);
        assert_eq!(venue_day(&config, 20_261_223).unwrap().times.early_ms, 0);
    }

    #[test]
    fn day_opened_early_uses_preceding_midnight() {
        let now = ns("2026-12-17T20:00:00Z");
        let tomorrow = day_opened_at(&config(""), 20_261_218, now).unwrap();
        assert_eq!(tomorrow.midnight_ns, ns("2026-12-17T00:00:00Z"));
        assert_eq!(tomorrow.ends_ns, ns("2026-12-19T00:00:00Z"));
    }

    #[test]
    fn the_session_is_named_after_the_date() {
        let day = venue_day(&config(""), 20_261_121).unwrap();
        let first = day_open(&day).session_name;
        assert_eq!(&first, b"  20261121");
        let second = next_session_name(20_261_121, &first).unwrap();
        assert_eq!(&second, b" 20261121B");
        let third = next_session_name(20_261_121, &second).unwrap();
        assert!(&third == b" 20261121C" && first < second && second < third);
        assert_eq!(next_session_name(20_261_121, b" 20261121Z"), None);
    }
}
