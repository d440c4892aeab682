//! How far a key's history has followed its stream, and what it lacks.
//!
//! The venue retains a stream for some days, so a login may have to *skip* messages. Most of those are day rolls of an
//! idle key. A skip becomes a [`Gap`] unless the stream proves that no order was affected: the next UserRefNum is
//! unchanged, so none was entered, and the venue restates the open orders as the history has them.
//!
//! These types are stored, so a change needs a new `FORMAT_VERSION` in `store/tables.rs`.

use crate::trading::rows::UserRef;
use jiff::civil::Date;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

pub const DAY_NS: u64 = 86_400_000_000_000;
/// Beyond this, the two oldest gaps are merged.
const GAPS_MAX: usize = 16;
const UNATTRIBUTED_MAX: usize = 1_000;
/// An idle key gets Start of Day and Session Terms.
const MESSAGES_PER_ROLL: u64 = 2;

/// The session to which a history belongs. It outlasts the replacement of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Owner {
    pub session_id: u32,
    pub user: [u8; 6],
}

/// The next message of a stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Position {
    pub session_name: [u8; 10],
    pub number: u64,
}

/// A period whose orders and fills may be missing, in ns since the Unix epoch. It includes both ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Gap {
    /// 0 if it reaches back to the key's first order.
    pub from_ns: u64,
    pub to_ns: u64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Progress {
    pub owner: Owner,
    /// `None` before the first message.
    pub position: Option<Position>,
    /// The CRC-32C of the last message, by which the venue's version of it is recognised after possible data loss.
    pub checksum: u32,
    /// The number of messages so far, in all trading sessions.
    pub message_count: u64,
    /// The number of trading days that have begun so far.
    pub day_count: u32,
    /// The trading day, as YYYYMMDD.
    pub date: u32,
    /// The origin of the stream's timestamps, in ns since the Unix epoch.
    pub midnight: u64,
    /// The time of the last message.
    pub time_ns: u64,
    pub order_id_max: u64,
    pub trade_id_max: u64,
    /// Oldest first.
    pub gaps: Vec<Gap>,
    /// The part of the gaps whose stored rows may be void, because the venue's messages from before a recovery from
    /// possible data loss could not be read.
    pub in_doubt: Option<Gap>,
    /// The `day_count` at the end of the newest gap.
    pub gap_day: u32,
    /// The `day_count` at the last fill that an operator can break, on that day or the next.
    pub(super) breakable_day: Option<u32>,
    /// The last UserRefNum that was used on channel 0, where the API enters its orders.
    pub(super) last_user_ref: u32,
    pub(super) skip: Option<Skip>,
}

/// Where a login continues a stream whose earlier messages it has not read.
#[derive(Clone, Copy, Debug)]
pub struct Resumption {
    pub position: Position,
    /// The origin of the timestamps there.
    pub midnight: u64,
    /// The date of the first Session Terms from there on.
    pub date: u32,
    /// The key was in use before, and a new trading day may have reset its UserRefNums, so they prove nothing.
    pub may_be_renumbered: bool,
    /// A new timeline has begun in the skipped part, on this date at the latest.
    pub fork_date: Option<u32>,
}

/// Skipped messages, until the next restatement shows whether they matter.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Skip {
    from_ns: u64,
    /// With the `day_count` then. `None` until a later message has given the time.
    end: Option<(u64, u32)>,
    /// The stream has not stated a UserRefNum since.
    awaits_user_ref: bool,
    is_gap: bool,
    /// What [`Progress::in_doubt`] gains if it is a gap.
    in_doubt: Option<Gap>,
    unattributed: VecDeque<Unattributed>,
}

/// An execution of an order that was entered during a skip. It names neither instrument nor side, so it waits for the
/// order's restatement.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Unattributed {
    pub user_ref: UserRef,
    pub time_ns: u64,
    pub day: u32,
    pub trade_id: u64,
    pub message: Vec<u8>,
}

impl Progress {
    pub fn new(owner: Owner) -> Self {
        Self { owner, ..Self::default() }
    }

    pub(super) fn begin_skip(&mut self, resumption: &Resumption) {
        let may_hide_break = self.may_hide_break(resumption);
        let from_ns = match self.position {
            None => 0,
            Some(_) if may_hide_break => self.midnight.saturating_sub(DAY_NS),
            Some(_) => self.time_ns + 1,
        };
        let skip = self.skip.get_or_insert_with(|| Skip::new(from_ns));
        skip.end = None;
        skip.awaits_user_ref = true;
        skip.is_gap |= resumption.may_be_renumbered || may_hide_break;
        if let Some(fork_date) = resumption.fork_date {
            let since_fork_ns = utc_midnight(self.date).saturating_sub(utc_midnight(fork_date));
            skip.from_ns = skip.from_ns.min(self.midnight.saturating_sub(since_fork_ns));
            skip.in_doubt = Some(Gap { from_ns: skip.from_ns, to_ns: self.time_ns });
            // A void fill leaves no trace if its order has been filled again since.
            skip.is_gap |= self.date >= fork_date && self.order_id_max != 0;
        }
        self.midnight = resumption.midnight;
    }

    /// A broken trade changes neither UserRefNums nor open orders, so only the number of messages can rule it out.
    fn may_hide_break(&self, resumption: &Resumption) -> bool {
        let (Some(day), Some(position)) = (self.breakable_day, self.position) else { return false };
        if self.day_count > day + 1 {
            return false;
        }
        let rolls = (utc_midnight(resumption.date).saturating_sub(utc_midnight(self.date)) / DAY_NS).saturating_sub(1);
        resumption.position != Position { number: position.number + MESSAGES_PER_ROLL * rolls, ..position }
    }

    pub(super) fn set_time(&mut self, timestamp: u64) {
        self.time_ns = self.midnight.saturating_add(timestamp);
        if let Some(skip) = &mut self.skip {
            skip.end.get_or_insert((self.time_ns, self.day_count));
        }
    }

    /// The stream shows that `last` was the last UserRefNum that had been used on channel 0.
    pub(super) fn observe_user_ref(&mut self, last: u32) {
        if let Some(skip) = &mut self.skip
            && std::mem::take(&mut skip.awaits_user_ref)
        {
            skip.is_gap |= last != self.last_user_ref;
        }
        self.last_user_ref = last;
    }

    /// The stream contradicts the history about an order that was entered at `since_ns` or later. Returns the time by
    /// which the missing event had happened.
    pub(super) fn mark_missing(&mut self, since_ns: u64) -> u64 {
        match &mut self.skip {
            Some(skip) => {
                skip.is_gap = true;
                skip.end.map_or(self.time_ns, |(end_ns, _)| end_ns)
            }
            None => {
                self.add_gap(Gap { from_ns: since_ns, to_ns: self.time_ns }, self.day_count);
                self.time_ns
            }
        }
    }

    /// The last message's order or fill cannot be listed.
    pub(super) fn mark_unlisted(&mut self) {
        self.add_gap(Gap { from_ns: self.time_ns, to_ns: self.time_ns }, self.day_count);
    }

    pub(super) fn hold(&mut self, execution: Unattributed) {
        let Some(skip) = &mut self.skip else { return self.mark_unlisted() };
        skip.is_gap = true;
        skip.unattributed.push_back(execution);
        if skip.unattributed.len() > UNATTRIBUTED_MAX {
            let oldest = skip.unattributed.pop_front().expect("it is not empty");
            skip.end = skip.end.max(Some((oldest.time_ns, oldest.day)));
        }
    }

    /// Removes and returns the held executions that `select` chooses.
    pub(super) fn take_held(&mut self, select: impl Fn(&Unattributed) -> bool) -> VecDeque<Unattributed> {
        let Some(skip) = &mut self.skip else { return VecDeque::new() };
        let (taken, rest) = skip.unattributed.drain(..).partition(select);
        skip.unattributed = rest;
        taken
    }

    /// Call it when the open orders have been compared with the venue's. Returns the new gap, if there is one.
    pub(super) fn end_skip(&mut self) -> Option<Gap> {
        let skip = self.skip.take()?;
        if !skip.is_gap {
            return None;
        }
        if let Some(new) = skip.in_doubt {
            let from_ns = self.in_doubt.map_or(new.from_ns, |old| old.from_ns.min(new.from_ns));
            self.in_doubt = Some(Gap { from_ns, ..new });
        }
        let last_unlisted = skip.unattributed.back().map(|it| (it.time_ns, it.day));
        let (to_ns, day) = skip.end.max(last_unlisted).expect("the restatement has a time");
        let gap = Gap { from_ns: skip.from_ns.min(to_ns), to_ns };
        self.add_gap(gap, day);
        Some(gap)
    }

    fn add_gap(&mut self, gap: Gap, day: u32) {
        self.gap_day = self.gap_day.max(day);
        self.gaps.push(gap);
        self.gaps.sort_by_key(|gap| gap.to_ns);
        if self.gaps.len() > GAPS_MAX {
            let oldest = self.gaps.remove(0);
            self.gaps[0].from_ns = self.gaps[0].from_ns.min(oldest.from_ns);
        }
    }
}

impl Skip {
    fn new(from_ns: u64) -> Self {
        Self { from_ns, end: None, awaits_user_ref: true, is_gap: false, in_doubt: None, unattributed: VecDeque::new() }
    }
}

/// The beginning of a date YYYYMMDD in UTC, in ns since the Unix epoch. 0 if that is no date.
pub fn utc_midnight(date: u32) -> u64 {
    let Ok(date) = Date::new((date / 10_000) as i16, (date / 100 % 100) as i8, (date % 100) as i8) else { return 0 };
    date.duration_since(Date::constant(1970, 1, 1)).as_nanos().try_into().unwrap_or(0)
}
