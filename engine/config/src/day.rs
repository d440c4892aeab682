//! The `[day]` section: the venue's time zone, calendar and trading hours.

use super::error::DayError;
#[cfg(any(test, feature = "schema"))]
use super::values::units::ClockTime;
use jiff::civil::Date;
use jiff::tz::TimeZone;
use lockstep_core::inspect::Schedule;
use lockstep_core::{HALF_DAYS_MAX, HOLIDAYS_MAX};
use lockstep_runtime::notation::TimeOfDay;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const DAY_MS: u32 = 86_400_000;
/// Index of the first scheduled time that a half day moves: the closing auction, followed by the close.
const CLOSING: usize = 3;

#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq, Default)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum DayOpening {
    /// The node opens the trading day that is due, once per date, and closes it when it is over.
    #[default]
    Automatic,
    /// Only an operator opens a day. The node closes it only at `close_at`. If `close_at` is `"never"`, the node still
    /// rolls an open day to the next date.
    Operator,
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq, Default)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum AfterOutage {
    /// Instruments whose orders would trade are halted, so that an operator can start an auction once participants have
    /// reconnected.
    #[default]
    Halt,
    /// The orders trade immediately, before any participant has connected.
    Trade,
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Weekday {
    Monday,
    Tuesday,
    Wednesday,
    Thursday,
    Friday,
    Saturday,
    Sunday,
}

impl Weekday {
    pub fn of(date: Date) -> Self {
        use jiff::civil::Weekday as Day;
        match date.weekday() {
            Day::Monday => Self::Monday,
            Day::Tuesday => Self::Tuesday,
            Day::Wednesday => Self::Wednesday,
            Day::Thursday => Self::Thursday,
            Day::Friday => Self::Friday,
            Day::Saturday => Self::Saturday,
            Day::Sunday => Self::Sunday,
        }
    }
}

/// A time zone from the built-in IANA database, with its name. The lookup is cached because the scheduler uses it
/// often.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(try_from = "String", into = "String")]
pub struct ZoneName {
    name: String,
    zone: TimeZone,
}

impl ZoneName {
    pub fn zone(&self) -> TimeZone {
        self.zone.clone()
    }
}

impl Default for ZoneName {
    fn default() -> Self {
        Self { name: "UTC".to_owned(), zone: TimeZone::UTC }
    }
}

impl TryFrom<String> for ZoneName {
    type Error = DayError;

    fn try_from(name: String) -> Result<Self, DayError> {
        match TimeZone::get(&name) {
            Ok(zone) => Ok(Self { name, zone }),
            Err(_) => Err(DayError::UnknownTimeZone { name }),
        }
    }
}

impl From<ZoneName> for String {
    fn from(name: ZoneName) -> Self {
        name.name
    }
}

/// When a trading day closes.
#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(try_from = "String", into = "String")]
pub enum CloseAt {
    Time(TimeOfDay),
    /// The venue trades around the clock, and its day rolls at `open_at`.
    Never,
}

impl TryFrom<String> for CloseAt {
    type Error = DayError;

    fn try_from(text: String) -> Result<Self, DayError> {
        match text.as_str() {
            "never" => Ok(Self::Never),
            time => time.parse().map(Self::Time).map_err(|why| DayError::NotCloseTime { why }),
        }
    }
}

impl From<CloseAt> for String {
    fn from(close_at: CloseAt) -> Self {
        match close_at {
            CloseAt::Time(time) => time.to_string(),
            CloseAt::Never => "never".to_owned(),
        }
    }
}

/// The trading calendar.
#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq, Default)]
#[cfg_attr(any(test, feature = "schema"), derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct DayConfig {
    /// How trading days are opened.
    pub opening: DayOpening,
    /// The time zone of all times of day in this file: a name from the built-in IANA database, such as
    /// `"Europe/Zurich"`.
    #[cfg_attr(any(test, feature = "schema"), schemars(with = "String"))]
    pub time_zone: ZoneName,
    /// When a trading day opens. If this time is equal to or later than `close_at`, the day opens on the evening before
    /// its date, for example from 18:00 to 17:00.
    #[cfg_attr(any(test, feature = "schema"), schemars(with = "ClockTime"))]
    pub open_at: TimeOfDay,
    /// The time at which a trading day closes. By default, at midnight. With `"never"` the venue trades around the
    /// clock: at `open_at` the day rolls, which means that the next trading day begins while clients stay connected.
    /// Such a venue has no closed weekdays, holidays or half days.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(any(test, feature = "schema"), schemars(with = "Option<String>"))]
    pub close_at: Option<CloseAt>,
    /// Weekdays on which no trading day opens automatically.
    pub closed_weekdays: BTreeSet<Weekday>,
    /// Up to 400 dates on which no trading day opens automatically: `["2026-12-25"]`.
    #[cfg_attr(any(test, feature = "schema"), schemars(with = "BTreeSet<String>"))]
    pub holidays: BTreeSet<Date>,
    /// Up to 100 dates with an early close: `{ "2026-12-24" = "13:00" }`. The closing auction and the close in every
    /// instrument's schedule move by the same amount.
    #[cfg_attr(any(test, feature = "schema"), schemars(with = "BTreeMap<String, ClockTime>"))]
    pub half_days: BTreeMap<Date, TimeOfDay>,
    /// What happens at startup to auctions that were due while the venue was down.
    pub after_outage: AfterOutage,
}

impl DayConfig {
    /// Returns whether the venue trades around the clock.
    pub fn never_closes(&self) -> bool {
        self.close_at == Some(CloseAt::Never)
    }

    /// The usual time of the close, if the calendar names one.
    pub fn close_time(&self) -> Option<TimeOfDay> {
        match self.close_at? {
            CloseAt::Time(time) => Some(time),
            CloseAt::Never => None,
        }
    }

    pub(crate) fn check(&self) -> Result<(), DayError> {
        check_dates("holidays", self.holidays.iter(), HOLIDAYS_MAX)?;
        check_dates("half_days", self.half_days.keys(), HALF_DAYS_MAX)?;
        if self.never_closes() && !(self.closed_weekdays.is_empty() && self.holidays.is_empty()) {
            return Err(DayError::ClosedDaysWithoutClose);
        }
        let Some(close_at) = self.close_time() else {
            if self.open_at != TimeOfDay::MIDNIGHT && !self.never_closes() {
                return Err(DayError::OpenWithoutClose);
            }
            if !self.half_days.is_empty() {
                return Err(DayError::HalfDaysWithoutClose);
            }
            return Ok(());
        };
        if close_at == TimeOfDay::MIDNIGHT {
            return Err(DayError::CloseAtMidnight);
        }
        let begins = if self.begins_on_the_evening_before() { TimeOfDay::MIDNIGHT } else { self.open_at };
        let wrong = |at: &TimeOfDay| *at <= begins || *at >= close_at;
        if let Some((date, at)) = self.half_days.iter().find(|(_, at)| wrong(at)) {
            return Err(DayError::HalfDayOutOfRange { date: *date, at: *at, begins, close_at });
        }
        Ok(())
    }

    /// Returns whether days open on the evening before their date, as for futures and currencies (from 18:00 to 17:00,
    /// for example).
    pub fn begins_on_the_evening_before(&self) -> bool {
        match self.close_at {
            Some(CloseAt::Time(close_at)) => self.open_at >= close_at,
            Some(CloseAt::Never) => self.open_at != TimeOfDay::MIDNIGHT,
            None => false,
        }
    }

    /// Checks that each instrument still opens before it closes on half days. An instrument closes earlier by the same
    /// time as the day. If the day usually ends hours after the instrument, this could be before the instrument opens.
    fn check_half_days(&self, schedule: &Schedule, begin_ms: u32) -> Result<(), DayError> {
        let since = |time: u32| (time + DAY_MS - begin_ms) % DAY_MS;
        let (opening, closing) = schedule.times_ms.split_at(CLOSING);
        let given = |times: &[u32]| {
            let times = times.iter().filter(|time| **time < DAY_MS);
            times.map(|time| since(*time)).collect::<Vec<_>>()
        };
        let opens = given(opening).last().copied().unwrap_or(0);
        let (Some(closes), Some(close_at)) = (given(closing).first().copied(), self.close_time()) else {
            return Ok(());
        };
        let is_wrong = |at: &TimeOfDay| {
            let early_ms = close_at.ms().saturating_sub(at.ms());
            closes <= opens + early_ms && opens < since(at.ms())
        };
        match self.half_days.iter().find(|(_, at)| is_wrong(at)) {
            None => Ok(()),
            Some((date, at)) => Err(DayError::HalfDayBeforeOpen { date: *date, at: *at, close_at }),
        }
    }

    /// Checks that an instrument's times ascend within a trading day.
    pub fn check_schedule(&self, schedule: &Schedule) -> Result<(), DayError> {
        let begin = if self.begins_on_the_evening_before() { self.open_at.ms() } else { 0 };
        let times = schedule.times_ms.iter().filter(|time| **time < DAY_MS);
        let since: Vec<u32> = times.map(|time| (time + DAY_MS - begin) % DAY_MS).collect();
        if since.windows(2).all(|pair| pair[0] < pair[1]) {
            return self.check_half_days(schedule, begin);
        }
        let begin = TimeOfDay::from_ms(begin).unwrap_or_default();
        Err(DayError::ScheduleOrder { begin })
    }
}

/// Checks that the dates fit into the calendar's record.
fn check_dates<'a>(
    key: &'static str,
    mut dates: impl ExactSizeIterator<Item = &'a Date>,
    count_max: usize,
) -> Result<(), DayError> {
    let count = dates.len();
    if count > count_max {
        return Err(DayError::TooManyDates { key, count, count_max });
    }
    match dates.find(|date| date.year() < 1970) {
        Some(date) => Err(DayError::DateTooEarly { key, date: *date }),
        None => Ok(()),
    }
}

/// Converts a YYYYMMDD date. `None` if it is invalid.
pub fn date_of(number: u32) -> Option<Date> {
    let year = number / 10_000;
    let month = number / 100 % 100;
    let day = number % 100;
    Date::new(year.try_into().ok()?, month as i8, day as i8).ok()
}

/// Converts a date to YYYYMMDD.
pub fn number_of(date: Date) -> u32 {
    let year = date.year();
    let month = date.month();
    let day = date.day();
    u32::from(year.unsigned_abs()) * 10_000 + u32::from(month.unsigned_abs()) * 100 + u32::from(day.unsigned_abs())
}
