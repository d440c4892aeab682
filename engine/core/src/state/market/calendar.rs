//! The trading calendar. The state machine stores it, so that every leader opens and closes days alike.
//!
//! The leader converts it to timestamps (see `day.rs`), because the core has no time zone database.

use crate::state::market::day::DAY_MS;
use lockstep_record::Sequence;
use lockstep_record::codes::{after_outage, day_opening};
use lockstep_record::command::SetCalendar;

/// Maximum length of a time zone's name in bytes.
pub const TIME_ZONE_MAX: usize = 64;
/// Maximum number of holidays. The whole calendar must fit into one record.
pub const HOLIDAYS_MAX: usize = 400;
/// Maximum number of half days.
pub const HALF_DAYS_MAX: usize = 100;

/// Bytes of variable length, up to `N`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Bytes<const N: usize> {
    pub length: u16,
    /// Zeros after `length`.
    pub bytes: [u8; N],
}

impl<const N: usize> Bytes<N> {
    const EMPTY: Self = Self { length: 0, bytes: [0; N] };

    /// `None` if `value` is too long.
    pub fn new(value: &[u8]) -> Option<Self> {
        let mut new = Self::EMPTY;
        new.bytes.get_mut(..value.len())?.copy_from_slice(value);
        new.length = value.len() as u16;
        Some(new)
    }

    fn used(&self) -> &[u8] {
        &self.bytes[..usize::from(self.length)]
    }
}

/// The content of the last `SetCalendar` record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Calendar {
    pub body: SetCalendar,
    /// The record that set it; 0 = none.
    pub(crate) sequence: Sequence,
    pub(crate) time_zone: Bytes<TIME_ZONE_MAX>,
    pub(crate) holidays: Bytes<{ 4 * HOLIDAYS_MAX }>,
    pub(crate) half_days: Bytes<{ 8 * HALF_DAYS_MAX }>,
}

impl Calendar {
    /// The value before the first `SetCalendar`.
    pub(crate) const NONE: Self = Self {
        body: SetCalendar {
            open_at_ms: 0,
            close_at_ms: u32::MAX,
            opening: day_opening::AUTOMATIC,
            after_outage: after_outage::HALT,
            closed_weekdays: 0,
            _reserved: [0; 5],
        },
        sequence: Sequence(0),
        time_zone: Bytes::EMPTY,
        holidays: Bytes::EMPTY,
        half_days: Bytes::EMPTY,
    };

    /// The name of the time zone in the IANA database, in ASCII.
    pub fn time_zone(&self) -> &[u8] {
        self.time_zone.used()
    }

    /// Dates as YYYYMMDD, ascending.
    pub fn holidays(&self) -> impl Iterator<Item = u32> + '_ {
        let (dates, _) = self.holidays.used().as_chunks::<4>();
        dates.iter().copied().map(u32::from_le_bytes)
    }

    /// Dates as YYYYMMDD, ascending, each with the time of day of its close in ms.
    pub fn half_days(&self) -> impl Iterator<Item = (u32, u32)> + '_ {
        let (pairs, _) = self.half_days.used().as_chunks::<8>();
        let pairs = pairs.iter().copied().map(u64::from_le_bytes);
        pairs.map(|pair| (pair as u32, (pair >> 32) as u32))
    }

    pub(crate) fn is_set(&self) -> bool {
        self.sequence != Sequence(0)
    }

    /// Whether auctions that fell due during an outage halt their instruments instead of trading.
    pub(crate) fn halts_after_outage(&self) -> bool {
        self.body.after_outage == after_outage::HALT
    }

    /// Whether days roll instead of closing.
    pub(crate) fn never_closes(&self) -> bool {
        self.body.close_at_ms == SetCalendar::NEVER_CLOSES
    }

    pub(crate) fn is_legal(&self) -> bool {
        let body = &self.body;
        let half_dates = self.half_days().map(|(date, _)| date);
        body.open_at_ms < DAY_MS
            && (body.close_at_ms < DAY_MS || body.close_at_ms >= SetCalendar::NEVER_CLOSES)
            && matches!(body.opening, day_opening::AUTOMATIC | day_opening::OPERATOR)
            && matches!(body.after_outage, after_outage::HALT | after_outage::TRADE)
            && body.closed_weekdays < 1 << 7
            && self.time_zone.length != 0
            && self.time_zone().iter().all(u8::is_ascii_graphic)
            && self.holidays.length.is_multiple_of(4)
            && self.half_days.length.is_multiple_of(8)
            && self.holidays().is_sorted_by(|a, b| a < b)
            && half_dates.is_sorted_by(|a, b| a < b)
            && self.half_days().all(|(_, close_ms)| close_ms < DAY_MS)
    }
}
