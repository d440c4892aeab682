//! Selects the trading days and times of an export, and finds the snapshot from which to replay them.
//!
//! A trading day lasts from its opening or roll to the next one, so the exports of consecutive days have every row
//! once.

use crate::print::output::Failure;
use crate::read::journal_dir::OpenedJournal;
use crate::replay::back_out::BackOut;
use crate::replay::extent::Extent;
use crate::replay::replay;
use crate::replay::start::{from_snapshot, newest_snapshot};
use clap::Args;
use lockstep_core::StateMachine;
use lockstep_record::SessionName;
use lockstep_record::event::{Control, NullSink};
use lockstep_runtime::fatal::ExitCode;
use lockstep_runtime::notation::utc::{self, Utc};
use std::fmt;

#[derive(Args, Clone, Copy, Default, Debug)]
pub struct Selection {
    /// Trading days: YYYYMMDD, a range FIRST..LAST of which either end may be omitted, or a session name such as
    /// 20261217B [default: all; for ITCH without --from-time, the last day]
    #[arg(long = "day", value_name = "DAYS|SESSION", value_parser = parse_days)]
    pub days: Option<Days>,
    /// Earliest time: 2026-01-02T09:30:00.5Z, 2026-01-02T10:30+01:00, or ns since the Unix epoch
    #[arg(long, value_name = "TIME", value_parser = utc::parse)]
    pub from_time: Option<Utc>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Days {
    /// YYYYMMDD, both inclusive. An omitted end is 0 or `u32::MAX`.
    Dates { first: u32, last: u32 },
    /// A trading session, with all days that it rolls into. The name is padded left with spaces.
    Session([u8; 10]),
}

/// The trading day at some point of the log: the open one, or the last one.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Day {
    /// YYYYMMDD; 0 before the first day.
    pub date: u32,
    pub session_name: [u8; 10],
    pub is_open: bool,
}

impl Day {
    pub fn of(machine: &StateMachine) -> Self {
        let day = machine.day();
        Self { date: day.date, session_name: day.session_name, is_open: day.open }
    }

    pub fn follow(&mut self, control: &Control) {
        match *control {
            Control::DayOpened { date, session_name, .. } | Control::DayRolled { date, session_name, .. } => {
                *self = Self { date, session_name, is_open: true };
            }
            Control::DayClosed { .. } => self.is_open = false,
            _ => {}
        }
    }
}

impl Selection {
    /// Selects the day that is open, or was open last, at the end of `extent`.
    pub fn last_day(opened: &OpenedJournal, extent: &Extent) -> Result<Self, Failure> {
        let extent = Extent { from_snapshot: newest_snapshot(opened, extent, |_| true), ..*extent };
        let date = replay(opened, &extent, NullSink)?.0.machine.day().date;
        if date == 0 {
            let message = "no trading day is in the log";
            return Err(Failure::new(ExitCode::CheckFailed, message));
        }
        Ok(Self { days: Some(Days::Dates { first: date, last: date }), from_time: None })
    }

    pub fn is_set(&self) -> bool {
        self.days.is_some() || self.from_time.is_some()
    }

    /// `time` is in ns since the Unix epoch.
    pub fn contains(&self, day: &Day, time: u64) -> bool {
        !self.begins_after(day, time) && !self.ends_before(day)
    }

    fn begins_after(&self, day: &Day, time: u64) -> bool {
        let is_later_day = |days| match days {
            Days::Dates { first, .. } => day.date < first,
            Days::Session(name) => sort_key(&day.session_name) < sort_key(&name),
        };
        self.from_time.is_some_and(|from| Utc(time) < from) || self.days.is_some_and(is_later_day)
    }

    pub fn ends_before(&self, day: &Day) -> bool {
        self.days.is_some_and(|days| match days {
            Days::Dates { last, .. } => day.date > last,
            Days::Session(name) => sort_key(&day.session_name) > sort_key(&name),
        })
    }

    /// Begins `extent` at the newest snapshot before the selection. Also returns the first sequence number that can be
    /// replayed, if selected records may precede it. An export never omits the records before a back-out by itself.
    pub fn start(&self, opened: &OpenedJournal, extent: &Extent) -> Result<(Extent, Option<u64>), Failure> {
        let extent = &Extent { needed_after: Some(0), ..*extent };
        let precedes = |machine: &StateMachine| self.begins_after(&Day::of(machine), machine.last_timestamp().0);
        if let Some(index) = extent.from_snapshot {
            let begin = from_snapshot(opened, index);
            let is_back_out = BackOut::all(opened).iter().any(|it| it.index() == index);
            if self.is_set() && !is_back_out && begin.is_ok_and(|begin| !precedes(&begin.replayer.machine)) {
                let message = format!(
                    "--from-snapshot {index}: the snapshot is not before the selected days and times; omit the option"
                );
                return Err(Failure::new(ExitCode::Usage, message));
            }
            return Ok((*extent, None));
        }
        let from_snapshot = self.is_set().then(|| newest_snapshot(opened, extent, precedes)).flatten();
        let mut available_from = None;
        if from_snapshot.is_none() && opened.trimmed_to().is_some() {
            let begin = crate::replay::start::begin(opened, extent)?;
            available_from = Some(begin.tail.next_sequence);
        }
        let extent = Extent { from_snapshot, ..*extent };
        Ok((extent, available_from))
    }

    /// The error for a selection that matched nothing.
    pub fn not_found(&self) -> Failure {
        let days = self.days.map(|days| format!(" {days}"));
        let from = self.from_time.map(|time| format!(" from {time} on"));
        let message =
            format!("no trading day or session{} is in the log{}", days.unwrap_or_default(), from.unwrap_or_default());
        Failure::new(ExitCode::CheckFailed, message)
    }
}

/// Session names without their padding sort in the order in which the sessions began.
fn sort_key(name: &[u8; 10]) -> &[u8] {
    name.trim_ascii()
}

impl fmt::Display for Days {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Session(name) => f.write_str(String::from_utf8_lossy(&name).trim()),
            Self::Dates { first, last } => match (first, last) {
                _ if first == last => write!(f, "{first}"),
                (0, _) => write!(f, "..{last}"),
                (_, u32::MAX) => write!(f, "{first}.."),
                _ => write!(f, "{first}..{last}"),
            },
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum DaysError {
    #[error("`{0}` ends before it begins")]
    Reversed(String),
    #[error("`{0}` is not a date (20261217), a range (20261201..20261231) or a session name (20261217B)")]
    Syntax(String),
}

fn parse_days(text: &str) -> Result<Days, DaysError> {
    let date = |digits: &str| {
        let is_date = digits.len() == 8 && digits.bytes().all(|byte| byte.is_ascii_digit());
        let date: u32 = digits.parse().ok().filter(|_| is_date)?;
        let month = date / 100 % 100;
        let day = date % 100;
        ((1..=12).contains(&month) && (1..=31).contains(&day)).then_some(date)
    };
    let end = |digits: &str, open| {
        if digits.is_empty() { Some(open) } else { date(digits) }
    };
    let dates = match text.split_once("..") {
        Some((first, last)) => end(first, 0).zip(end(last, u32::MAX)),
        None => date(text).zip(date(text)),
    };
    match dates {
        Some((first, last)) if first <= last => return Ok(Days::Dates { first, last }),
        Some(_) => return Err(DaysError::Reversed(text.to_owned())),
        None => {}
    }
    // A date names all sessions of its day, not only the first.
    let name = format!("{:>10}", text.to_ascii_uppercase());
    match <[u8; 10]>::try_from(name.as_bytes()) {
        Ok(name) if text.len() > 8 && SessionName::parse(&name).is_some() => Ok(Days::Session(name)),
        _ => Err(DaysError::Syntax(text.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_are_dates_ranges_or_session_names() {
        for text in ["20261217", "20261201..20261231", "..20261231", "20261201..", "20261217B", "C0100ZZZZZ"] {
            assert_eq!(parse_days(text).unwrap().to_string(), text);
        }
        for text in ["", "2026-12-17", "20261317", "261217", "20261231..20261201", "20261217B..20261218", "yesterday"] {
            assert!(parse_days(text).is_err(), "{text}");
        }
    }
}
