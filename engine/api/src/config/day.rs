//! The section `day`: the venue's time zone and calendar, and when a trading day begins and ends.

use super::TimeOfDay;
use jiff::civil::Date;
use jiff::tz::TimeZone;
use lockstep_core::inspect::Schedule;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const DAY_MS: u32 = 86_400_000;
/// Index of the first scheduled time which a half day moves: the closing auction, followed by the close.
const CLOSING: usize = 3;

#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq, Default)]
#[serde(rename_all = "snake_case")]
pub enum DayOpening {
    /// The node opens the trading day that is due, and closes it when it is over.
    #[default]
    Automatic,
    /// Only an operator opens and closes days.
    Operator,
}

/// What a start does with auctions that were due while the venue was down.
#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq, Default)]
#[serde(rename_all = "snake_case")]
pub enum AfterOutage {
    /// Halt the instruments whose orders would trade. The operator starts an auction when members are connected again.
    #[default]
    Halt,
    /// Let them trade at once.
    Trade,
}

#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq, PartialOrd, Ord)]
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

/// A time zone by its name in the IANA database, which is built in. It is looked up only once, because the schedule
/// uses it again and again.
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
        Self {
            name: "UTC".to_owned(),
            zone: TimeZone::UTC,
        }
    }
}

impl TryFrom<String> for ZoneName {
    type Error = String;

    fn try_from(name: String) -> Result<Self, String> {
        match TimeZone::get(&name) {
            Ok(zone) => Ok(Self { name, zone }),
            Err(_) => Err(format!(
                "no time zone {name:?}: give a name of the IANA database, such as \"Europe/Zurich\" or \"UTC\""
            )),
        }
    }
}

impl From<ZoneName> for String {
    fn from(name: ZoneName) -> Self {
        name.name
    }
}

#[derive(Clone, Debug, Deserialize, Serialize, PartialEq, Eq, Default)]
#[serde(deny_unknown_fields, default)]
pub struct DayConfig {
    pub opening: DayOpening,
    /// All times of day in this file are in this zone.
    pub time_zone: ZoneName,
    /// If this is not before `close_at`, a trading day opens on the evening before its date.
    pub open_at: TimeOfDay,
    /// When an open day is closed on its date; without it, at midnight.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub close_at: Option<TimeOfDay>,
    /// No trading day opens automatically on these weekdays.
    pub closed_weekdays: BTreeSet<Weekday>,
    pub holidays: BTreeSet<Date>,
    /// Dates with an earlier close.
    pub half_days: BTreeMap<Date, TimeOfDay>,
    pub after_outage: AfterOutage,
}

impl DayConfig {
    pub(super) fn check(&self) -> Result<(), String> {
        let Some(close_at) = self.close_at else {
            if self.open_at != TimeOfDay::MIDNIGHT {
                return Err("day.open_at: give day.close_at too".into());
            }
            if !self.half_days.is_empty() {
                return Err(
                    "day.half_days: give day.close_at too, which they are earlier than".into(),
                );
            }
            return Ok(());
        };
        if close_at == TimeOfDay::MIDNIGHT {
            return Err("day.close_at: 00:00 is the begin of the date; leave the key out to close at midnight".into());
        }
        let begins = if self.begins_on_the_evening_before() {
            TimeOfDay::MIDNIGHT
        } else {
            self.open_at
        };
        let wrong = |at: &TimeOfDay| *at <= begins || *at >= close_at;
        if let Some((date, at)) = self.half_days.iter().find(|(_, at)| wrong(at)) {
            return Err(format!(
                "day.half_days: {date} closes at {at}: must be after {begins} and before day.close_at ({close_at})"
            ));
        }
        Ok(())
    }

    /// Returns whether days open on the evening before their date, as for futures and currencies (from 18:00 to 17:00,
    /// for example).
    pub fn begins_on_the_evening_before(&self) -> bool {
        self.close_at
            .is_some_and(|close_at| self.open_at >= close_at)
    }

    /// Checks that each instrument still opens before it closes on half days. An instrument closes earlier by the same
    /// time as the day. If the day usually ends hours after the instrument, this could be before the instrument opens.
    fn check_half_days(&self, schedule: &Schedule, begin_ms: u32) -> Result<(), String> {
        let since = |time: u32| (time + DAY_MS - begin_ms) % DAY_MS;
        let (opening, closing) = schedule.times_ms.split_at(CLOSING);
        let given = |times: &[u32]| {
            let times = times.iter().filter(|time| **time < DAY_MS);
            times.map(|time| since(*time)).collect::<Vec<_>>()
        };
        let opens = given(opening).last().copied().unwrap_or(0);
        let (Some(closes), Some(close_at)) = (given(closing).first().copied(), self.close_at)
        else {
            return Ok(());
        };
        let is_wrong = |at: &TimeOfDay| {
            let early_ms = close_at.ms().saturating_sub(at.ms());
            closes <= opens + early_ms && opens < since(at.ms())
        };
        match self.half_days.iter().find(|(_, at)| is_wrong(at)) {
            None => Ok(()),
            Some((date, at)) => Err(format!(
                "day.half_days: {date} closes at {at}, {close_at} is usual: the schedule's closing auction and close would \
                 be as much earlier, before the instrument has opened; let day.close_at follow the instruments' close"
            )),
        }
    }

    /// Checks that an instrument's times follow each other within a trading day.
    pub fn check_schedule(&self, schedule: &Schedule) -> Result<(), String> {
        let begin = if self.begins_on_the_evening_before() {
            self.open_at.ms()
        } else {
            0
        };
        let times = schedule.times_ms.iter().filter(|time| **time < DAY_MS);
        let since: Vec<u32> = times.map(|time| (time + DAY_MS - begin) % DAY_MS).collect();
        if since.windows(2).all(|pair| pair[0] < pair[1]) {
            return self.check_half_days(schedule, begin);
        }
        let begin = TimeOfDay::from_ms(begin).unwrap_or_default();
        Err(format!(
            "the schedule's times must follow each other from {begin} on: pre-open, opening auction, trading, closing \
             auction, closed"
        ))
    }
}
