//! Converts the calendar between the `[day]` section and its record.

use super::record::record;
use crate::day::{date_of, number_of};
use crate::error::DayError;
use crate::{AfterOutage, CloseAt, DayConfig, DayOpening, TimeOfDay, Weekday};
use lockstep_core::Calendar;
use lockstep_record::PartTag;
use lockstep_record::codes::{after_outage, day_opening};
use lockstep_record::command::SetCalendar;

/// In the order of the bits of `SetCalendar::closed_weekdays`.
const WEEKDAYS: [Weekday; 7] = [
    Weekday::Monday,
    Weekday::Tuesday,
    Weekday::Wednesday,
    Weekday::Thursday,
    Weekday::Friday,
    Weekday::Saturday,
    Weekday::Sunday,
];

impl DayConfig {
    /// The record that sets this calendar, which must have been checked.
    pub fn record(&self, operator: &str) -> Vec<u8> {
        let Self { opening, time_zone, open_at, close_at, closed_weekdays, holidays, half_days, after_outage } = self;
        let closed = WEEKDAYS.iter().zip(0..7u8);
        let closed = closed.filter(|(day, _)| closed_weekdays.contains(day));
        let body = SetCalendar {
            open_at_ms: open_at.ms(),
            close_at_ms: match close_at {
                Some(CloseAt::Time(time)) => time.ms(),
                Some(CloseAt::Never) => SetCalendar::NEVER_CLOSES,
                None => u32::MAX,
            },
            opening: match opening {
                DayOpening::Automatic => day_opening::AUTOMATIC,
                DayOpening::Operator => day_opening::OPERATOR,
            },
            after_outage: match after_outage {
                AfterOutage::Halt => after_outage::HALT,
                AfterOutage::Trade => after_outage::TRADE,
            },
            closed_weekdays: closed.map(|(_, bit)| 1u8 << bit).sum(),
            _reserved: [0; 5],
        };
        let holidays = holidays.iter().map(|date| number_of(*date));
        let half_days = half_days.iter();
        let half_days = half_days.flat_map(|(date, at)| [number_of(*date), at.ms()]);
        let mut parts = vec![
            (PartTag::TIME_ZONE, String::from(time_zone.clone()).into_bytes()),
            (PartTag::HOLIDAYS, holidays.flat_map(u32::to_le_bytes).collect()),
            (PartTag::HALF_DAYS, half_days.flat_map(u32::to_le_bytes).collect()),
        ];
        parts.retain(|(_, value)| !value.is_empty());
        record(&body, &parts, operator)
    }

    /// Reads the calendar of the state. Fails if this binary's time zone database lacks its zone, or if a date does not
    /// exist.
    pub fn of(calendar: &Calendar) -> Result<Self, DayError> {
        let body = &calendar.body;
        let date = |date: u32| date_of(date).ok_or(DayError::NotDate { date });
        // The state machine has checked the times.
        let time = |ms: u32| TimeOfDay::from_ms(ms).unwrap_or_default();
        let half_day = |(on, close_ms): (u32, u32)| Ok((date(on)?, time(close_ms)));
        let closed = WEEKDAYS.into_iter().zip(0..7u8);
        let closed = closed.filter(|(_, bit)| body.closed_weekdays >> bit & 1 != 0);
        let time_zone = String::from_utf8_lossy(calendar.time_zone()).into_owned();
        Ok(Self {
            opening: match body.opening {
                day_opening::OPERATOR => DayOpening::Operator,
                _ => DayOpening::Automatic,
            },
            time_zone: time_zone.try_into()?,
            open_at: time(body.open_at_ms),
            close_at: match body.close_at_ms {
                SetCalendar::NEVER_CLOSES => Some(CloseAt::Never),
                ms => TimeOfDay::from_ms(ms).map(CloseAt::Time),
            },
            closed_weekdays: closed.map(|(day, _)| day).collect(),
            holidays: calendar.holidays().map(date).collect::<Result<_, _>>()?,
            half_days: calendar.half_days().map(half_day).collect::<Result<_, DayError>>()?,
            after_outage: match body.after_outage {
                after_outage::TRADE => AfterOutage::Trade,
                _ => AfterOutage::Halt,
            },
        })
    }
}
