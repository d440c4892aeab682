//! Cancels that have taken effect, but whose orders are not all removed yet (`matching/cancels/pending_cancels.rs`).
//!
//! Pending cancels complete oldest first, and are numbered from 1. Those of one session form a list, newest first, and
//! so do those of the whole venue. A list ends at a number that has completed, so nothing is ever unlinked. The numbers
//! are not in the image.
//!
//! Each cancel is also in such a list for its *bucket*, a hash of its session and firm. So an order is not compared
//! with the cancels of a broker's other customers, or with the kills of other firms.

use crate::state::cancels::sweep::OrderFilter;
use crate::state::features::values::Features;
use crate::state::orders::order::Detail;
use crate::table::grow_table;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use lockstep_record::event::CancelReason;
use lockstep_record::{FirmId, Locate, SessionId};

const BUCKETS: usize = 4_096;

/// The consecutive firms of a session get different buckets, and so do consecutive sessions.
fn bucket(session: SessionId, firm: Option<FirmId>) -> usize {
    /// Odd, and near `BUCKETS` divided by the golden ratio.
    const SESSION_STRIDE: usize = 2_531;
    (session.0 as usize * SESSION_STRIDE + firm.map_or(0, |firm| firm.0 as usize)) % BUCKETS
}

/// The buckets of all cancels that could select an order of this session and firm.
fn buckets_of(session: SessionId, firm: FirmId) -> [usize; 4] {
    let all = SessionId::NONE;
    [bucket(session, Some(firm)), bucket(session, None), bucket(all, Some(firm)), bucket(all, None)]
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingCancel {
    /// `SessionId::NONE` selects all sessions.
    pub session: SessionId,
    pub filter: OrderFilter,
    /// `User` if and only if it is a client's Mass Cancel.
    pub reason: CancelReason,
    /// Orders with a higher reference came later and are not selected.
    pub last_reference: u64,
}

impl PendingCancel {
    pub fn covers(&self, session: SessionId) -> bool {
        self.session == SessionId::NONE || self.session == session
    }

    pub fn selects(&self, session: SessionId, instrument: Locate, order: &Detail) -> bool {
        self.covers(session) && order.reference <= self.last_reference && self.filter.matches(instrument, order)
    }
}

#[derive(Debug)]
struct Entry {
    cancel: PendingCancel,
    /// The number of the previous cancel with the same `session`.
    previous: u64,
    previous_in_bucket: u64,
}

#[derive(Debug, Default)]
pub(crate) struct PendingCancels {
    queue: VecDeque<Entry>,
    length_max: usize,
    /// The number of the last cancel that has completed.
    completed: u64,
    /// By `PendingCancel::session`: the number of the newest cancel.
    newest: Vec<u64>,
    newest_in_bucket: Vec<u64>,
    /// How many of the queue's cancels are Mass Cancels of clients.
    mass_cancel_count: u32,
    /// Changes whenever more orders may be selected.
    generation: u64,
    /// The visits that the current batch may still spend. Each batch sets it, so it is not in the image.
    pub budget: u32,
}

impl PendingCancels {
    /// Sizes the queue so that all sessions can lose their connections while clients have as many Mass Cancels as they
    /// may.
    pub fn grow(&mut self, sessions_max: u32, features: &Features) {
        self.length_max = sessions_max as usize + features.sweeps_max as usize;
        self.queue.reserve_exact(self.length_max - self.queue.len());
        grow_table(&mut self.newest, sessions_max as usize + 1, 0);
        grow_table(&mut self.newest_in_bucket, BUCKETS, 0);
    }

    pub fn any(&self) -> bool {
        !self.queue.is_empty()
    }

    pub fn is_full(&self) -> bool {
        self.queue.len() == self.length_max
    }

    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Oldest first.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = PendingCancel> + '_ {
        self.queue.iter().map(|entry| entry.cancel)
    }

    pub fn oldest(&self) -> Option<PendingCancel> {
        self.iter().next()
    }

    pub fn push(&mut self, cancel: PendingCancel) {
        assert!(!self.is_full());
        let newest = &mut self.newest[cancel.session.0 as usize];
        let newest_in_bucket = &mut self.newest_in_bucket[bucket(cancel.session, cancel.filter.firm)];
        self.queue.push_back(Entry { cancel, previous: *newest, previous_in_bucket: *newest_in_bucket });
        *newest = self.completed + self.queue.len() as u64;
        *newest_in_bucket = *newest;
        if cancel.reason == CancelReason::User {
            self.mass_cancel_count += 1;
        }
        self.generation += 1;
    }

    /// Extends a cancel that `cancel` repeats, so that a client cannot fill the queue by reconnecting. Returns whether
    /// there was one. The oldest is left alone, because its cursor may have passed the end of a session's orders.
    pub fn merge(&mut self, cancel: &PendingCancel) -> bool {
        let is_repeated = |other: &PendingCancel| other.filter == cancel.filter && other.reason == cancel.reason;
        let Some((at, _)) = self.list(cancel.session).find(|(at, other)| *at != 0 && is_repeated(other)) else {
            return false;
        };
        self.queue[at].cancel.last_reference = cancel.last_reference;
        self.generation += 1;
        true
    }

    pub fn complete_oldest(&mut self) {
        let oldest = self.queue.pop_front().expect("a cancel is pending");
        self.completed += 1;
        if oldest.cancel.reason == CancelReason::User {
            self.mass_cancel_count -= 1;
        }
    }

    /// The reason of the oldest cancel that selects an order. `None` if there is no such cancel.
    pub fn reason_for(&self, session: SessionId, instrument: Locate, order: &Detail) -> Option<CancelReason> {
        if !self.any() {
            return None;
        }
        let mut oldest = None;
        for bucket in buckets_of(session, order.firm()) {
            for (at, cancel) in self.in_bucket(bucket) {
                if cancel.selects(session, instrument, order) && oldest.is_none_or(|oldest| at < oldest) {
                    oldest = Some(at);
                }
            }
        }
        Some(self.queue[oldest?].cancel.reason)
    }

    /// Returns whether a session may add a Mass Cancel. `counts` selects those that count towards its own limit.
    pub fn admits_mass_cancel(
        &self,
        session: SessionId,
        counts: impl Fn(&OrderFilter) -> bool,
        features: &Features,
    ) -> bool {
        let own = self.list(session).filter(|(_, it)| it.reason == CancelReason::User && counts(&it.filter));
        !self.is_full()
            && self.mass_cancel_count < features.sweeps_max
            && own.count() < features.sweeps_of_session_max as usize
    }

    /// The cancels with exactly this `session` and their positions in the queue, newest first.
    fn list(&self, session: SessionId) -> impl Iterator<Item = (usize, &PendingCancel)> {
        self.follow(self.newest[session.0 as usize], |entry| entry.previous)
    }

    fn in_bucket(&self, bucket: usize) -> impl Iterator<Item = (usize, &PendingCancel)> {
        self.follow(self.newest_in_bucket[bucket], |entry| entry.previous_in_bucket)
    }

    /// The list that begins at the cancel with this number.
    fn follow(&self, mut number: u64, link: impl Fn(&Entry) -> u64) -> impl Iterator<Item = (usize, &PendingCancel)> {
        core::iter::from_fn(move || {
            if number <= self.completed {
                return None;
            }
            let at = (number - self.completed - 1) as usize;
            let entry = &self.queue[at];
            number = link(entry);
            Some((at, &entry.cancel))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    /// The positions of the cancels with which an order of session 1 and firm 1 is compared.
    fn compared(cancels: &PendingCancels) -> impl Iterator<Item = usize> {
        let buckets = buckets_of(SessionId(1), FirmId(1)).into_iter();
        buckets.flat_map(|bucket| cancels.in_bucket(bucket)).map(|(at, _)| at)
    }

    #[test]
    fn an_order_is_not_compared_with_the_cancels_of_other_firms() {
        let mut cancels = PendingCancels {
            length_max: 2_002,
            newest: vec![0; 2],
            newest_in_bucket: vec![0; BUCKETS],
            ..PendingCancels::default()
        };
        for session in [SessionId(1), SessionId::NONE] {
            for firm in (1..=1_000).map(|id| Some(FirmId(id))).chain([None]) {
                let filter = OrderFilter { firm, ..OrderFilter::ALL };
                cancels.push(PendingCancel { session, filter, reason: CancelReason::Supervisory, last_reference: 1 });
            }
        }
        assert!(compared(&cancels).eq([0, 1_000, 1_001, 2_001]));
        cancels.complete_oldest();
        assert!(compared(&cancels).eq([999, 1_000, 2_000]));
    }
}
