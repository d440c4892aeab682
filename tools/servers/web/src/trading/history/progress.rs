//! How far a key's history has followed its stream, and what it lacks.
//!
//! The venue retains a stream for some days, so a login may have to *skip* messages. Most of those are day rolls of an
//! idle key. A skip becomes a [`Gap`] unless the stream proves that no order was affected: the next UserRefNum is
//! unchanged, so none was entered, and the venue restates the open orders as the history has them.
//!
//! Dates and times come from the stream, and may be 0 or out of order, so arithmetic on them saturates.
//!
//! These types are stored, so a change needs a new `FORMAT_VERSION` in `store/tables.rs`.

use crate::trading::rows::UserRef;
use jiff::civil::Date;
use lockstep_record::SessionName;
use lockstep_wire::ouch::outbound::FirmSession;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;

pub const DAY_NS: u64 = 86_400_000_000_000;
/// The most gaps of a key. A further one merges the two oldest.
const GAPS_MAX: usize = 16;
/// The most executions that wait for a restatement. A further one drops the oldest into the gap.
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
pub struct StreamPosition {
    pub session_name: [u8; 10],
    pub number: u64,
}

/// A period whose orders and fills may be missing, in ns since the Unix epoch. It includes both ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Gap {
    /// 0 if the gap reaches back to the key's first order.
    pub from_ns: u64,
    pub to_ns: u64,
}

/// The sessions of a read-only key's firm, as the venue has listed them at one point of its log.
#[derive(Clone, Debug)]
pub struct Firm {
    pub sessions: Vec<FirmSession>,
    /// The current trading session.
    pub session_name: [u8; 10],
    /// The trading day, as YYYYMMDD.
    pub date: u32,
    /// The time of the list. Each batch of the log has a later time than the one before.
    pub time_ns: u64,
}

/// What a history knows besides its rows. It is stored with each batch.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Progress {
    pub owner: Owner,
    /// `None` before the first message.
    pub position: Option<StreamPosition>,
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
    /// The periods that the history lacks, sorted by their ends.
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
    pub position: StreamPosition,
    /// The origin of the timestamps at `position`.
    pub midnight: u64,
    /// The date of the first Session Terms from `position` on.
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
    /// When the skip ended. `None` until a later message has given the time.
    end: Option<Moment>,
    /// The stream has not stated a UserRefNum since the skip.
    awaits_user_ref: bool,
    /// The skipped messages may have affected an order.
    is_gap: bool,
    /// What [`Progress::in_doubt`] gains if the skip is a gap.
    in_doubt: Option<Gap>,
    unattributed: VecDeque<Unattributed>,
}

/// A time in ns since the Unix epoch, with the `day_count` at that time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
struct Moment {
    time_ns: u64,
    day: u32,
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

    /// Whether the counts are far from an overflow, and the position is a sequence number. No stream reaches half of a
    /// count's range, so a stored value that fails this is damaged.
    pub fn are_counts_in_range(&self) -> bool {
        let days = [self.day_count, self.gap_day, self.breakable_day.unwrap_or(0)];
        days.iter().all(|day| *day <= u32::MAX / 2)
            && self.message_count <= u64::MAX / 2
            && self.position.is_none_or(|position| (1..=u64::MAX / 2).contains(&position.number))
    }

    /// Whether messages were skipped, and no restatement has shown yet whether that is a gap.
    pub fn is_skipping(&self) -> bool {
        self.skip.is_some()
    }

    /// Whether the history has messages, and none of them can be void in this trading session.
    pub fn is_on_timeline_of(&self, session_name: &[u8; 10]) -> bool {
        self.position.is_some_and(|position| timeline(&position.session_name) == timeline(session_name))
    }

    /// The time from which the history may lack orders or fills, when the venue reports `listed` on the day `date`.
    /// `None` if it has them all. `has_live_orders` refers to the history.
    pub fn missing_since(
        &self,
        listed: &FirmSession,
        session_name: [u8; 10],
        date: u32,
        has_live_orders: bool,
    ) -> Option<u64> {
        // A trade of the previous day can still be broken.
        let may_hide_break = self.breakable_day.is_some_and(|day| self.day_count <= day + 1);
        let since_ns =
            if may_hide_break { self.midnight.saturating_sub(DAY_NS) } else { self.time_ns.saturating_add(1) };
        if let Some(skip) = &self.skip {
            return Some(skip.from_ns.min(since_ns));
        }
        let Some(position) = self.position.filter(|it| it.session_name == session_name) else { return Some(since_ns) };
        let days = utc_midnight(date).saturating_sub(utc_midnight(self.date)) / DAY_NS;
        let lacks_only_rolls = position.number + MESSAGES_PER_ROLL * days == listed.next_number;
        let has_no_new_order = self.last_user_ref == listed.next_user_ref_num.wrapping_sub(1);
        let is_idle = has_no_new_order && !has_live_orders && listed.open_orders == 0;
        // A roll can skip dates, so after several days two executions could be taken for one.
        let is_complete = position.number >= listed.next_number
            || lacks_only_rolls && (days == 1 || is_idle)
            || is_idle && !may_hide_break;
        if is_complete { None } else { Some(since_ns) }
    }

    /// Begins a skip, or extends the one that no restatement has ended yet.
    pub(super) fn begin_skip(&mut self, resumption: &Resumption) {
        let may_hide_break = self.may_hide_break(resumption);
        let from_ns = match self.position {
            None => 0,
            // A trade of the previous day can still be broken.
            Some(_) if may_hide_break => self.midnight.saturating_sub(DAY_NS),
            Some(_) => self.time_ns.saturating_add(1),
        };
        let skip = self.skip.get_or_insert_with(|| Skip::new(from_ns));
        skip.end = None;
        skip.awaits_user_ref = true;
        if resumption.may_be_renumbered || may_hide_break {
            skip.is_gap = true;
        }
        if let Some(fork_date) = resumption.fork_date {
            let since_fork_ns = utc_midnight(self.date).saturating_sub(utc_midnight(fork_date));
            let fork_midnight = self.midnight.saturating_sub(since_fork_ns);
            skip.from_ns = skip.from_ns.min(fork_midnight);
            skip.in_doubt = Some(Gap { from_ns: skip.from_ns, to_ns: self.time_ns });
            // A void fill leaves no trace if its order has been filled again since.
            let may_have_void_rows = self.date >= fork_date && self.order_id_max != 0;
            if may_have_void_rows {
                skip.is_gap = true;
            }
        }
        self.midnight = resumption.midnight;
    }

    /// Whether the skipped messages may include a Broken Trade. A broken trade changes neither UserRefNums nor open
    /// orders, so only the number of messages can rule it out.
    fn may_hide_break(&self, resumption: &Resumption) -> bool {
        let (Some(day), Some(position)) = (self.breakable_day, self.position) else { return false };
        if self.day_count > day + 1 {
            return false;
        }
        let days_passed = utc_midnight(resumption.date).saturating_sub(utc_midnight(self.date)) / DAY_NS;
        // The stream resumes with the last roll, so that one is not skipped.
        let skipped_rolls = days_passed.saturating_sub(1);
        let position_if_idle =
            StreamPosition { number: position.number + MESSAGES_PER_ROLL * skipped_rolls, ..position };
        resumption.position != position_if_idle
    }

    /// Takes a message's timestamp, in ns since `midnight`. The first one after a skip dates the end of that skip.
    pub(super) fn set_time(&mut self, timestamp: u64) {
        self.time_ns = self.midnight.saturating_add(timestamp);
        if let Some(skip) = &mut self.skip
            && skip.end.is_none()
        {
            skip.end = Some(Moment { time_ns: self.time_ns, day: self.day_count });
        }
    }

    /// Records that `last` is the last UserRefNum used on channel 0. If it has changed across a skip, an order was
    /// entered meanwhile, and the skip is a gap.
    pub(super) fn observe_user_ref(&mut self, last: u32) {
        if let Some(skip) = &mut self.skip
            && skip.awaits_user_ref
        {
            skip.awaits_user_ref = false;
            if last != self.last_user_ref {
                skip.is_gap = true;
            }
        }
        self.last_user_ref = last;
    }

    /// Records a gap, because the stream contradicts the history about an order that was entered at `since_ns` or
    /// later. Returns the time by which the missing event had happened.
    pub(super) fn mark_missing(&mut self, since_ns: u64) -> u64 {
        match &mut self.skip {
            Some(skip) => {
                skip.is_gap = true;
                match skip.end {
                    Some(end) => end.time_ns,
                    None => self.time_ns,
                }
            }
            None => {
                self.add_gap(Gap { from_ns: since_ns, to_ns: self.time_ns }, self.day_count);
                self.time_ns
            }
        }
    }

    /// Records a gap at the time of the last message, whose order or fill cannot be listed.
    pub(super) fn mark_unlisted(&mut self) {
        self.add_gap(Gap { from_ns: self.time_ns, to_ns: self.time_ns }, self.day_count);
    }

    /// Keeps an execution of an unknown order for the restatement. Outside a skip, it records a gap instead.
    pub(super) fn hold(&mut self, execution: Unattributed) {
        let Some(skip) = &mut self.skip else {
            self.mark_unlisted();
            return;
        };
        skip.is_gap = true;
        skip.unattributed.push_back(execution);
        if skip.unattributed.len() > UNATTRIBUTED_MAX {
            let oldest = skip.unattributed.pop_front().expect("it is not empty");
            skip.extend_to(oldest.moment());
        }
    }

    /// Removes and returns the held executions that `select` chooses.
    pub(super) fn take_held(&mut self, select: impl Fn(&Unattributed) -> bool) -> VecDeque<Unattributed> {
        let Some(skip) = &mut self.skip else { return VecDeque::new() };
        let (taken, rest) = skip.unattributed.drain(..).partition(select);
        skip.unattributed = rest;
        taken
    }

    /// Ends the skip, once the open orders have been compared with the venue's. Returns the new gap, if there is one.
    pub(super) fn end_skip(&mut self) -> Option<Gap> {
        let mut skip = self.skip.take()?;
        if !skip.is_gap {
            return None;
        }
        if let Some(new) = skip.in_doubt {
            let from_ns = match self.in_doubt {
                Some(old) => old.from_ns.min(new.from_ns),
                None => new.from_ns,
            };
            self.in_doubt = Some(Gap { from_ns, ..new });
        }
        // The executions that are still held never become fills, so the gap must cover them.
        if let Some(last_held) = skip.unattributed.back().map(Unattributed::moment) {
            skip.extend_to(last_held);
        }
        let end = skip.end.expect("the message that ends the restatement has set the time");
        let gap = Gap { from_ns: skip.from_ns.min(end.time_ns), to_ns: end.time_ns };
        self.add_gap(gap, end.day);
        Some(gap)
    }

    /// Records a gap that ends at the `day_count` `day`. The gaps never cover less than before.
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

    /// Makes the skip end no earlier than `moment`.
    fn extend_to(&mut self, moment: Moment) {
        if self.end.is_none_or(|end| end < moment) {
            self.end = Some(moment);
        }
    }
}

impl Unattributed {
    fn moment(&self) -> Moment {
        Moment { time_ns: self.time_ns, day: self.day }
    }
}

/// The timeline of a trading session. `None` if the name is not valid.
pub fn timeline(session_name: &[u8; 10]) -> Option<u32> {
    SessionName::parse(session_name).map(|name| name.timeline)
}

/// The beginning of a date YYYYMMDD in UTC, in ns since the Unix epoch. 0 if that is no date.
pub fn utc_midnight(date: u32) -> u64 {
    let Ok(date) = Date::new((date / 10_000) as i16, (date / 100 % 100) as i8, (date % 100) as i8) else { return 0 };
    date.duration_since(Date::constant(1970, 1, 1)).as_nanos().try_into().unwrap_or(0)
}
