//! The trading day, and the conversion of times of day in schedules to timestamps.
//!
//! The node that opens a day applies the venue's time zone and calendar. The log holds the result,
//! so that a replay needs neither.

use lockstep_record::Timestamp;

pub(crate) const DAY_MS: u32 = 86_400_000;

const NS_PER_MS: u64 = 1_000_000;

/// Index of the first scheduled time that an early close moves.
const CLOSING: usize = 3;

/// The times of day on one side of a daylight saving change, for which a day's two origins do not suffice.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClockChange {
    pub begin_ms: u32,
    /// Exclusive.
    pub end_ms: u32,
    /// Start of these times of day, in ns since the Unix epoch.
    pub from: u64,
}

impl ClockChange {
    /// No change: the range covers no time of day.
    pub const NONE: Self = Self { begin_ms: 0, end_ms: 0, from: 0 };

    /// The value of its record part.
    pub fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.begin_ms) | u128::from(self.end_ms) << 32 | u128::from(self.from) << 64).to_le_bytes()
    }

    pub(crate) fn from_bytes(bytes: [u8; 16]) -> Self {
        let all = u128::from_le_bytes(bytes);
        Self { begin_ms: all as u32, end_ms: (all >> 32) as u32, from: (all >> 64) as u64 }
    }
}

/// The times of the trading day `date`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct DayTimes {
    /// YYYYMMDD.
    pub date: u32,
    /// Start of the times of day, in ns since the Unix epoch.
    pub from: u64,
    /// Start of the times of day that are on the evening before the date, in ns since the Unix epoch.
    pub evening_from: u64,
    /// Times of day from this one on are on the evening before the date; all ones = none.
    pub evening_ms: u32,
    /// How much earlier the closing auction and the close take place.
    pub early_ms: u32,
    pub clock_change: ClockChange,
}

impl DayTimes {
    /// Times of a day without `SetDayTimes`: times of day count from its midnight.
    pub const fn of_midnight(date: u32, midnight: u64) -> Self {
        Self {
            date,
            from: midnight,
            evening_from: midnight,
            evening_ms: u32::MAX,
            early_ms: 0,
            clock_change: ClockChange::NONE,
        }
    }

    pub fn is_legal(&self) -> bool {
        let is_time = |ms: u32| ms < DAY_MS;
        (is_time(self.evening_ms) || self.evening_ms == u32::MAX) && is_time(self.early_ms)
    }

    /// When the scheduled time at `index` is due.
    pub fn instant(&self, index: usize, time_ms: u32) -> Timestamp {
        let change = &self.clock_change;
        let from = if (change.begin_ms..change.end_ms).contains(&time_ms) {
            change.from
        } else if time_ms >= self.evening_ms {
            self.evening_from
        } else {
            self.from
        };
        let early_ms = if index >= CLOSING { self.early_ms } else { 0 };
        let at = from.saturating_add(u64::from(time_ms) * NS_PER_MS);
        Timestamp(at.saturating_sub(u64::from(early_ms) * NS_PER_MS))
    }
}

/// The trading day.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Day {
    pub open: bool,
    /// True if the day began with a roll, so its streams began on an earlier day.
    pub has_rolled: bool,
    /// YYYYMMDD of the open day, or of the last one; 0 = none yet.
    pub date: u32,
    /// ns since the Unix epoch.
    pub midnight: u64,
    pub session_name: [u8; 10],
    /// Id of the timeline; 0 = the log has had no recovery with possible data loss.
    pub timeline: u32,
    /// The last session before this timeline; spaces = none.
    pub forked_from: [u8; 10],
    pub times: DayTimes,
}
