//! The requests in flight of one session.
//!
//! A venue responds to a session's requests in order. A response to any but the oldest request is
//! therefore a bug in the venue or in this client, and makes the run invalid.

use super::stream::Class;
use lockstep_wire::ouch::Outbound;
use std::collections::VecDeque;

/// A request that is waiting for its response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Pending {
    pub class: Class,
    pub user_ref: u32,
    /// When it should have been sent, in ns of the run's clock.
    pub due_ns: u64,
}

/// The effect of a response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// It completes the oldest request.
    Completed(Pending),
    /// It rejects the oldest request, with this OUCH reason.
    Rejected(Pending, u16),
    /// It cancels the oldest request, an aggressor that found no order to trade with.
    Unfilled(Pending),
    /// It is an additional message about a pending request, or about a target bid that traded.
    Informational,
    /// It is unsolicited or early.
    OutOfOrder,
    /// It is not valid OUCH.
    Unreadable,
}

/// The requests in flight of one session.
#[derive(Debug)]
pub struct InFlight {
    pending: VecDeque<Pending>,
    max: usize,
}

impl InFlight {
    /// Preallocates capacity for `max` requests.
    pub fn new(max: usize) -> Self {
        Self { pending: VecDeque::with_capacity(max), max }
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

    /// Adds a request that was sent. The caller has checked `has_capacity`.
    #[inline]
    pub fn push(&mut self, pending: Pending) {
        debug_assert!(self.has_capacity());
        self.pending.push_back(pending);
    }

    /// Handles one response.
    #[inline]
    pub fn handle_response(&mut self, payload: &[u8]) -> Outcome {
        let Ok(response) = Outbound::parse(payload) else {
            return Outcome::Unreadable;
        };
        let head = self.pending.front().copied();
        let is =
            |class: Class, user_ref: u32| head.is_some_and(|head| head.class == class && head.user_ref == user_ref);
        match response {
            Outbound::Accepted(accepted) if is(Class::Enter, accepted.user_ref_num()) => self.end(Outcome::Completed),
            // An aggressor is completed by its execution.
            Outbound::Accepted(accepted) if is(Class::Cross, accepted.user_ref_num()) => Outcome::Informational,
            Outbound::Executed(executed) if is(Class::Cross, executed.user_ref_num()) => self.end(Outcome::Completed),
            Outbound::Executed(_) => Outcome::Informational,
            Outbound::Canceled(canceled) if is(Class::Cancel, canceled.user_ref_num()) => self.end(Outcome::Completed),
            Outbound::Canceled(canceled) if is(Class::Cross, canceled.user_ref_num()) => self.end(Outcome::Unfilled),
            Outbound::Replaced(replaced) if is(Class::Replace, replaced.user_ref_num()) => self.end(Outcome::Completed),
            Outbound::Rejected(rejected) if head.is_some_and(|head| head.user_ref == rejected.user_ref_num()) => {
                self.end(|pending| Outcome::Rejected(pending, rejected.reason()))
            }
            Outbound::SystemEvent(_) | Outbound::AccountQueryResponse(_) => Outcome::Informational,
            _ => Outcome::OutOfOrder,
        }
    }

    fn end(&mut self, how: impl FnOnce(Pending) -> Outcome) -> Outcome {
        self.pending.pop_front().map_or(Outcome::OutOfOrder, how)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_record::{MatchNumber, Price};
    use lockstep_wire::ouch::Appendage;
    use lockstep_wire::ouch::outbound::{Canceled, Executed, Rejected};

    fn pending(class: Class, user_ref: u32) -> Pending {
        Pending { class, user_ref, due_ns: 5 }
    }

    fn canceled(user_ref_num: u32, reason: u8) -> Vec<u8> {
        let message = Canceled { timestamp: 1, user_ref_num, quantity: 1, reason };
        let mut bytes = vec![0; 64];
        let length = message.encode(Appendage::ABSENT, &mut bytes);
        bytes.truncate(length);
        bytes
    }

    fn executed(user_ref_num: u32) -> Vec<u8> {
        let message = Executed {
            timestamp: 1,
            user_ref_num,
            quantity: 1,
            price: Price(1),
            liquidity: b'A',
            match_number: MatchNumber(1),
        };
        let mut bytes = vec![0; 64];
        let length = message.encode(Appendage::ABSENT, &mut bytes);
        bytes.truncate(length);
        bytes
    }

    #[test]
    fn responses_complete_requests_in_order() {
        let mut in_flight = InFlight::new(4);
        in_flight.push(pending(Class::Cancel, 1));
        in_flight.push(pending(Class::Cross, 2));
        in_flight.push(pending(Class::Cross, 3));
        assert_eq!(in_flight.handle_response(&executed(2)), Outcome::Informational);
        assert_eq!(in_flight.handle_response(&canceled(3, b'I')), Outcome::OutOfOrder);
        let first = pending(Class::Cancel, 1);
        assert_eq!(in_flight.handle_response(&canceled(1, b'U')), Outcome::Completed(first));
        let second = pending(Class::Cross, 2);
        assert_eq!(in_flight.handle_response(&executed(2)), Outcome::Completed(second));
        let third = pending(Class::Cross, 3);
        assert_eq!(in_flight.handle_response(&canceled(3, b'I')), Outcome::Unfilled(third));
        assert!(in_flight.is_empty());
        assert_eq!(in_flight.handle_response(&canceled(3, b'I')), Outcome::OutOfOrder);
        assert_eq!(in_flight.handle_response(b"?"), Outcome::Unreadable);
    }

    #[test]
    fn rejects_complete_only_the_oldest_request() {
        let rejected = |user_ref_num| {
            let message = Rejected { timestamp: 1, user_ref_num, reason: 2, client_order_id: [b' '; 14] };
            let mut bytes = vec![0; 64];
            let length = message.encode(Appendage::ABSENT, &mut bytes);
            bytes.truncate(length);
            bytes
        };
        let mut in_flight = InFlight::new(1);
        in_flight.push(pending(Class::Enter, 9));
        assert!(!in_flight.has_capacity());
        assert_eq!(in_flight.handle_response(&rejected(8)), Outcome::OutOfOrder);
        assert_eq!(in_flight.handle_response(&rejected(9)), Outcome::Rejected(pending(Class::Enter, 9), 2));
    }
}
