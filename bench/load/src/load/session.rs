//! The requests in flight of one session.
//!
//! A venue responds to a session's requests in order. A response to any but the oldest request is
//! therefore a bug in the venue or in this client, and makes the run invalid. The one exception is the cancel or
//! replace of an order that has already ended, which the venue ignores (rows X1 and R1 of the wire protocol).

use super::refusal::Refusal;
use super::stream::{Class, Written};
use lockstep_record::event::CancelReason;
use lockstep_wire::ouch::Outbound;
use std::collections::{BTreeSet, VecDeque};

/// A request that is waiting for its response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Pending {
    pub class: Class,
    pub user_ref: u32,
    /// See [`Written::target`].
    pub target: u32,
    /// When it should have been sent, in ns of the run's clock.
    pub due_ns: u64,
}

impl Pending {
    pub fn new(written: Written, due_ns: u64) -> Self {
        Self { class: written.class, user_ref: written.user_ref, target: written.target, due_ns }
    }
}

/// The effect of a response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// It completes the oldest request.
    Completed(Pending),
    /// It refuses the oldest request.
    Refused(Pending, Refusal),
    /// A cross has traded.
    Executed,
    /// An order has traded that the load's own orders cannot reach.
    ExecutedByOther,
    /// The venue has cancelled an order without a request, with this OUCH reason.
    Canceled(u8),
    /// It concerns no order.
    Informational,
    /// It is unsolicited or early.
    OutOfOrder,
    /// It is not valid OUCH.
    Unreadable,
}

/// A cross that was accepted, and has not traded yet.
#[derive(Clone, Copy, Debug)]
pub struct OpenCross {
    user_ref: u32,
    pub symbol: [u8; 8],
    /// The OUCH letter.
    pub side: u8,
}

/// The requests in flight of one session.
#[derive(Debug)]
pub struct InFlight {
    pending: VecDeque<Pending>,
    max: usize,
    /// Oldest first, which is the order in which those of one market trade.
    crosses: VecDeque<OpenCross>,
    /// Orders that the request stream may still cancel or replace, although they have ended or were never accepted.
    ended: BTreeSet<u32>,
    /// Live orders that the request stream has forgotten, because their replace was rejected.
    forgotten: Vec<u32>,
}

impl InFlight {
    /// Preallocates capacity for `max` requests.
    pub fn new(max: usize) -> Self {
        Self {
            pending: VecDeque::with_capacity(max),
            max,
            crosses: VecDeque::with_capacity(max.min(256)),
            ended: BTreeSet::new(),
            forgotten: Vec::new(),
        }
    }

    pub fn len(&self) -> usize {
        self.pending.len()
    }

    pub fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    pub fn has_capacity(&self) -> bool {
        self.pending.len() < self.max
    }

    pub fn open_crosses(&self) -> impl Iterator<Item = &OpenCross> {
        self.crosses.iter()
    }

    /// Returns the user references of the live orders that the request stream does not know, and forgets them.
    pub fn take_left_over(&mut self) -> Vec<u32> {
        self.crosses.drain(..).map(|cross| cross.user_ref).chain(self.forgotten.drain(..)).collect()
    }

    /// Adds a request that was sent. The caller has checked `has_capacity`.
    #[inline]
    pub fn push(&mut self, pending: Pending) {
        debug_assert!(self.has_capacity());
        self.pending.push_back(pending);
    }

    /// Removes the oldest request if it will get no response. After each push and each response, call this until it
    /// returns `None`.
    #[inline]
    pub fn pop_ignored(&mut self) -> Option<Pending> {
        if self.ended.is_empty() || !self.ended.remove(&self.pending.front()?.target) {
            return None;
        }
        let oldest = self.pending.pop_front()?;
        if oldest.class == Class::Replace {
            self.ended.insert(oldest.user_ref);
        }
        Some(oldest)
    }

    /// Handles one response.
    #[inline]
    pub fn handle_response(&mut self, payload: &[u8]) -> Outcome {
        let Ok(response) = Outbound::parse(payload) else {
            return Outcome::Unreadable;
        };
        let oldest = self.pending.front().copied();
        let is = |class: Class, user_ref: u32| oldest.is_some_and(|it| it.class == class && it.user_ref == user_ref);
        match response {
            Outbound::Accepted(accepted) if is(Class::Enter, accepted.user_ref_num()) => self.complete(),
            Outbound::Accepted(accepted) if is(Class::Cross, accepted.user_ref_num()) => {
                let user_ref = accepted.user_ref_num();
                self.crosses.push_back(OpenCross { user_ref, symbol: accepted.symbol(), side: accepted.side() });
                self.complete()
            }
            Outbound::Replaced(replaced) if is(Class::Replace, replaced.user_ref_num()) => self.complete(),
            Outbound::Canceled(canceled) if is(Class::Cancel, canceled.user_ref_num()) => self.complete(),
            Outbound::Canceled(canceled) => self.handle_canceled(canceled.user_ref_num(), canceled.reason()),
            Outbound::SelfMatchCanceled(canceled) => {
                self.handle_canceled(canceled.user_ref_num(), CancelReason::SelfMatch as u8)
            }
            Outbound::Executed(executed) => {
                if self.end_order(executed.user_ref_num()) {
                    Outcome::Executed
                } else {
                    Outcome::ExecutedByOther
                }
            }
            Outbound::Rejected(rejected) if oldest.is_some_and(|it| it.user_ref == rejected.user_ref_num()) => {
                self.refuse(Refusal::Rejected(rejected.reason()))
            }
            Outbound::SystemEvent(_) | Outbound::AccountQueryResponse(_) => Outcome::Informational,
            _ => Outcome::OutOfOrder,
        }
    }

    fn complete(&mut self) -> Outcome {
        self.pending.pop_front().map_or(Outcome::OutOfOrder, Outcome::Completed)
    }

    #[cold]
    fn refuse(&mut self, refusal: Refusal) -> Outcome {
        let Some(pending) = self.pending.pop_front() else {
            return Outcome::OutOfOrder;
        };
        if pending.class != Class::Cross {
            self.ended.insert(pending.user_ref);
        }
        if pending.class == Class::Replace && refusal != Refusal::ReplaceCanceled {
            self.forgotten.push(pending.target);
        }
        Outcome::Refused(pending, refusal)
    }

    /// Handles a cancel that is not the response to a cancel request.
    #[cold]
    fn handle_canceled(&mut self, user_ref: u32, reason: u8) -> Outcome {
        if reason != CancelReason::User as u8 {
            self.end_order(user_ref);
            Outcome::Canceled(reason)
        } else if self.pending.front().is_some_and(|oldest| oldest.target == user_ref) {
            self.refuse(Refusal::ReplaceCanceled)
        } else {
            Outcome::OutOfOrder
        }
    }

    /// All of the load's orders in a market have the same quantity, so one execution ends an order. Returns whether
    /// it was a cross.
    #[inline]
    fn end_order(&mut self, user_ref: u32) -> bool {
        if let Some(index) = self.crosses.iter().position(|cross| cross.user_ref == user_ref) {
            self.crosses.remove(index);
            true
        } else {
            self.ended.insert(user_ref);
            false
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::echo::{ACCEPTED, CANCELED, EXECUTED};
    use lockstep_wire::ouch::Appendage;
    use lockstep_wire::ouch::outbound::{Accepted, Canceled, Executed, Rejected};

    const fn request(class: Class, user_ref: u32, target: u32) -> Pending {
        Pending { class, user_ref, target, due_ns: 5 }
    }

    const ENTER_1: Pending = request(Class::Enter, 1, 0);
    const CANCEL_1: Pending = request(Class::Cancel, 1, 1);
    const REPLACE_1_BY_2: Pending = request(Class::Replace, 2, 1);
    const CANCEL_2: Pending = request(Class::Cancel, 2, 2);
    const CROSS_3: Pending = request(Class::Cross, 3, 0);

    fn in_flight(requests: &[Pending]) -> InFlight {
        let mut in_flight = InFlight::new(requests.len());
        requests.iter().for_each(|pending| in_flight.push(*pending));
        assert!(!in_flight.has_capacity());
        in_flight
    }

    fn encoded(encode: impl FnOnce(Appendage<'_>, &mut [u8]) -> usize) -> Vec<u8> {
        let mut bytes = vec![0; 128];
        let length = encode(Appendage::ABSENT, &mut bytes);
        bytes.truncate(length);
        bytes
    }

    fn accepted(user_ref_num: u32) -> Vec<u8> {
        encoded(|options, out| Accepted { user_ref_num, ..ACCEPTED }.encode(options, out))
    }

    fn canceled(user_ref_num: u32, reason: u8) -> Vec<u8> {
        encoded(|options, out| Canceled { user_ref_num, reason, ..CANCELED }.encode(options, out))
    }

    fn executed(user_ref_num: u32) -> Vec<u8> {
        encoded(|options, out| Executed { user_ref_num, ..EXECUTED }.encode(options, out))
    }

    fn rejected(user_ref_num: u32) -> Vec<u8> {
        let message = Rejected { timestamp: 1, user_ref_num, reason: 2, client_order_id: [b' '; 14] };
        encoded(|options, out| message.encode(options, out))
    }

    #[test]
    fn only_the_oldest_request_can_be_completed_or_rejected() {
        let mut in_flight = in_flight(&[CANCEL_1, CROSS_3]);
        for early in [accepted(3), rejected(3), canceled(2, b'U')] {
            assert_eq!(in_flight.handle_response(&early), Outcome::OutOfOrder);
            assert_eq!(in_flight.pop_ignored(), None, "the order is live, so its cancel must get a response");
        }
        assert_eq!(in_flight.handle_response(&canceled(1, b'U')), Outcome::Completed(CANCEL_1));
        assert_eq!(in_flight.handle_response(&rejected(3)), Outcome::Refused(CROSS_3, Refusal::Rejected(2)));
        assert_eq!(in_flight.handle_response(&canceled(1, b'U')), Outcome::OutOfOrder);
        assert_eq!(in_flight.handle_response(b"?"), Outcome::Unreadable);
    }

    #[test]
    fn a_cross_is_left_over_until_it_trades() {
        let mut in_flight = in_flight(&[CROSS_3, request(Class::Cross, 4, 0)]);
        assert_eq!(in_flight.handle_response(&accepted(3)), Outcome::Completed(CROSS_3));
        in_flight.handle_response(&accepted(4));
        assert_eq!(in_flight.handle_response(&executed(3)), Outcome::Executed);
        assert_eq!(in_flight.handle_response(&executed(1)), Outcome::ExecutedByOther);
        assert_eq!(in_flight.take_left_over(), [4]);
    }

    /// Regression: a gateway rejected an order as stale during a leadership transfer. The generator then waited for
    /// the response to its cancel, and called every later response out of order.
    #[test]
    fn requests_for_a_rejected_order_get_no_response() {
        let mut in_flight = in_flight(&[ENTER_1, REPLACE_1_BY_2, CANCEL_2, CROSS_3]);
        assert_eq!(in_flight.handle_response(&rejected(1)), Outcome::Refused(ENTER_1, Refusal::Rejected(2)));
        assert!(std::iter::from_fn(|| in_flight.pop_ignored()).eq([REPLACE_1_BY_2, CANCEL_2]));
        assert_eq!(in_flight.handle_response(&accepted(3)), Outcome::Completed(CROSS_3));
    }

    #[test]
    fn the_cancel_of_an_expired_order_gets_no_response() {
        let mut in_flight = in_flight(&[CROSS_3, CANCEL_1]);
        assert_eq!(in_flight.handle_response(&canceled(1, b'E')), Outcome::Canceled(b'E'));
        assert_eq!(in_flight.pop_ignored(), None);
        in_flight.handle_response(&accepted(3));
        assert_eq!(in_flight.pop_ignored(), Some(CANCEL_1));
    }

    #[test]
    fn a_rejected_replace_keeps_its_original_and_a_stale_one_cancels_it() {
        for (response, refusal, left_over) in
            [(rejected(2), Refusal::Rejected(2), vec![1]), (canceled(1, b'U'), Refusal::ReplaceCanceled, vec![])]
        {
            let mut in_flight = in_flight(&[REPLACE_1_BY_2, CANCEL_2]);
            assert_eq!(in_flight.handle_response(&response), Outcome::Refused(REPLACE_1_BY_2, refusal));
            assert_eq!(in_flight.pop_ignored(), Some(CANCEL_2));
            assert_eq!(in_flight.take_left_over(), left_over);
        }
    }
}
