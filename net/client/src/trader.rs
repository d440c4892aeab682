//! One session that survives lost connections and knows the exact state of its orders, without I/O.
//!
//! After a reconnect it receives the messages that it missed, asks for its next order number, and sends the requests in
//! doubt again. A message that was heard before must be the same as then; a new one must fit the orders.
//!
//! ```text
//! Down ──logged in: Q──▶ CatchingUp ──answer to Q──▶ Resending ──all in doubt sent again──▶ Ready
//!  ▲────────────────────────────────── ended ───────────────────────────────────────────────┘
//! ```

use crate::memory::{Seen, StreamError, StreamMemory};
use crate::orders::{AccountError, Change, Orders};
use crate::outbox::{Outbox, OutboxError};
use crate::session::SessionEnd;
use lockstep_record::SessionName;
use lockstep_wire::ouch::{OuchError, Outbound};
use thiserror::Error;

/// Limits of a trader's memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TraderLimits {
    /// Number of remembered orders, including ended ones. Each needs about 80 bytes.
    pub orders_max: usize,
    /// Number of remembered messages. Each needs 8 bytes.
    pub messages_max: usize,
    /// Number of unanswered requests.
    pub requests_max: usize,
}

impl Default for TraderLimits {
    fn default() -> Self {
        Self {
            orders_max: 4_000_000,
            messages_max: 32_000_000,
            requests_max: 65_536,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase {
    Down,
    CatchingUp,
    /// Sends unanswered requests again. No new request may overtake them.
    Resending,
    Ready,
}

/// The venue sent something impossible, or the trader reached a limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum TraderError {
    #[error("message {number}: {error}")]
    Stream { number: u64, error: StreamError },
    #[error("message {number}: {error}")]
    Account { number: u64, error: AccountError },
    #[error("message {number} cannot be read: {error}")]
    Unreadable { number: u64, error: OuchError },
    #[error(transparent)]
    Outbox(#[from] OutboxError),
}

/// The client side of one OUCH session: its open orders, its stream, and the requests without an answer.
#[derive(Debug)]
pub struct Trader {
    limits: TraderLimits,
    remembers_ended: bool,
    orders: Orders,
    memory: StreamMemory,
    outbox: Outbox,
    phase: Phase,
    next_user_ref: u32,
    /// Number of messages that were received again and were the same.
    verified: u64,
    resent: u64,
    /// This number of the newest unanswered requests must still be sent again.
    resend_left: usize,
    last_end: Option<SessionEnd>,
    /// The trading session to which `memory` belongs.
    session_name: Option<[u8; 10]>,
}

impl Trader {
    /// Remembers ended orders too if `remembers_ended`.
    pub fn new(limits: TraderLimits, remembers_ended: bool) -> Self {
        Self {
            limits,
            remembers_ended,
            orders: new_orders(limits, remembers_ended),
            memory: StreamMemory::new(limits.messages_max),
            outbox: Outbox::new(limits.requests_max),
            phase: Phase::Down,
            next_user_ref: 1,
            verified: 0,
            resent: 0,
            resend_left: 0,
            last_end: None,
            session_name: None,
        }
    }

    /// Begins a trading day: streams and numbers begin at 1, and the venue will report orders that outlived the night
    /// again. Returns how many orders of the old day were still open; for day orders this should be 0.
    pub fn begin_day(&mut self) -> usize {
        let open = self.orders.live_count();
        self.orders = new_orders(self.limits, self.remembers_ended);
        self.memory = StreamMemory::new(self.limits.messages_max);
        self.outbox = Outbox::new(self.limits.requests_max);
        self.phase = Phase::Down;
        self.next_user_ref = 1;
        self.session_name = None;
        open
    }

    /// Call this with the name in Login Accepted, before [`Self::handle_logged_in`]. In another session of the same date, an order
    /// is live only if the venue restates it. Numbers of requests continue, and requests in doubt are sent again.
    pub fn handle_session(&mut self, name: &[u8; 10]) {
        if let Some(before) = self.session_name.filter(|before| before != name) {
            let date = |name: &[u8; 10]| SessionName::parse(name).map(|name| name.date);
            if date(&before) == date(name) {
                self.orders.await_restatements();
                self.memory = StreamMemory::new(self.limits.messages_max);
            } else {
                self.begin_day();
            }
        }
        self.session_name = Some(*name);
    }

    pub fn phase(&self) -> Phase {
        self.phase
    }

    pub fn orders(&self) -> &Orders {
        &self.orders
    }

    pub fn memory(&self) -> &StreamMemory {
        &self.memory
    }

    pub fn outbox(&self) -> &Outbox {
        &self.outbox
    }

    /// Number of messages that the venue sent again and which were identical.
    pub fn verified_count(&self) -> u64 {
        self.verified
    }

    /// Number of requests that were sent again after a reconnect.
    pub fn resent_count(&self) -> u64 {
        self.resent
    }

    /// Why the last connection ended.
    pub fn last_end(&self) -> Option<SessionEnd> {
        self.last_end
    }

    /// Number for the next request that takes one.
    pub fn next_user_ref(&self) -> u32 {
        self.next_user_ref
    }

    /// Returns the next number and marks it as used.
    pub fn take_user_ref(&mut self) -> u32 {
        let user_ref = self.next_user_ref;
        self.next_user_ref = user_ref.wrapping_add(1);
        user_ref
    }

    /// Call this when a request is sent. It counts as unanswered until its answer comes.
    pub fn handle_request(&mut self, message: &[u8]) -> Result<(), TraderError> {
        Ok(self.outbox.push(message)?)
    }

    /// Call this when the login was accepted. The stream continues at `number`. The caller must then send an account
    /// query.
    pub fn handle_logged_in(&mut self, number: u64) {
        self.memory.begin_at(number);
        self.phase = Phase::CatchingUp;
    }

    pub fn handle_ended(&mut self, why: SessionEnd) {
        self.phase = Phase::Down;
        self.last_end = Some(why);
    }

    /// Handles message `number` of the stream. A message that was received before changes nothing. In phase `Resending`
    /// the caller must send `next_resend` until there is none.
    pub fn handle_message(&mut self, number: u64, payload: &[u8]) -> Result<Change, TraderError> {
        let seen = self.memory.handle_message(number, payload);
        let seen = seen.map_err(|error| TraderError::Stream { number, error })?;
        let answer =
            Outbound::parse(payload).map_err(|error| TraderError::Unreadable { number, error })?;
        if seen == Seen::Again {
            self.verified += 1;
            return Ok(Change::None);
        }
        // Until the session has caught up, this may be the answer to the query after the login, or to an older one. So it
        // says nothing about other requests.
        let is_query = matches!(answer, Outbound::AccountQueryResponse(_));
        if !(is_query && self.phase == Phase::CatchingUp) || self.outbox.begins_with_query() {
            self.outbox.handle_answer(&answer);
        }
        if let Outbound::AccountQueryResponse(response) = answer
            && self.phase == Phase::CatchingUp
        {
            // The answer to an older query may be replayed first. Resending too early does no harm: the venue ignores
            // requests that it has processed, and their answers still come.
            self.next_user_ref = self.next_user_ref.max(response.next_user_ref_num());
            self.phase = Phase::Resending;
            self.resend_left = self.outbox.len();
        }
        self.settle_resends();
        self.orders
            .handle_answer(&answer)
            .map_err(|error| TraderError::Account { number, error })
    }

    /// Requests that the venue may not have received, oldest first.
    pub fn in_doubt(&self) -> impl Iterator<Item = &[u8]> {
        self.outbox.in_doubt()
    }

    /// The oldest request that must be sent again now.
    pub fn next_resend(&self) -> Option<&[u8]> {
        let at = self.outbox.len().checked_sub(self.resend_left)?;
        (self.phase == Phase::Resending).then(|| self.outbox.get(at))?
    }

    /// Call this when `next_resend` was sent.
    pub fn handle_resent(&mut self) {
        self.resent += 1;
        self.resend_left = self.resend_left.saturating_sub(1);
        self.settle_resends();
    }

    /// Removes requests that were answered in the meantime from those to send again.
    fn settle_resends(&mut self) {
        self.resend_left = self.resend_left.min(self.outbox.len());
        if self.phase == Phase::Resending && self.resend_left == 0 {
            self.phase = Phase::Ready;
        }
    }
}

fn new_orders(limits: TraderLimits, remembers_ended: bool) -> Orders {
    if remembers_ended {
        Orders::remembering_ended(limits.orders_max)
    } else {
        Orders::new(limits.orders_max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::{encode_account_query, encode_cancel};
    use lockstep_net::CloseReason;
    use lockstep_wire::ouch::Appendage;
    use lockstep_wire::ouch::outbound::{AccountQueryResponse, Canceled, SystemEvent};

    fn query_response(next_user_ref_num: u32) -> Vec<u8> {
        let message = AccountQueryResponse {
            timestamp: 1,
            next_user_ref_num,
        };
        let mut bytes = vec![0; 32];
        let length = message.encode(Appendage::ABSENT, &mut bytes);
        bytes.truncate(length);
        bytes
    }

    #[test]
    fn a_session_goes_down_catches_up_and_is_ready_again() {
        let mut trader = Trader::new(TraderLimits::default(), false);
        assert_eq!(trader.phase(), Phase::Down);
        trader.handle_logged_in(1);
        assert_eq!(trader.phase(), Phase::CatchingUp);
        trader.handle_message(1, &query_response(5)).expect("fits");
        assert_eq!(
            (
                trader.phase(),
                trader.take_user_ref(),
                trader.next_user_ref()
            ),
            (Phase::Ready, 5, 6)
        );
        let mut query = [0; 8];
        let length = encode_account_query(&mut query);
        trader.handle_request(&query[..length]).expect("room");
        trader.handle_ended(SessionEnd::Closed(CloseReason::Reset));
        assert_eq!(
            (trader.phase(), trader.in_doubt().count()),
            (Phase::Down, 1)
        );
        trader.handle_logged_in(2);
        // The missed answer comes first. Then no request is unanswered.
        trader.handle_message(2, &query_response(6)).expect("fits");
        assert_eq!((trader.phase(), trader.resent_count()), (Phase::Ready, 0));
    }

    #[test]
    fn what_is_in_doubt_is_sent_again_before_anything_new() {
        let mut trader = Trader::new(TraderLimits::default(), false);
        trader.handle_logged_in(1);
        trader.handle_message(1, &query_response(1)).expect("fits");
        for user_ref in 1..=3 {
            let mut message = [0; 16];
            let length = encode_cancel(user_ref, 0, &mut message);
            trader.handle_request(&message[..length]).expect("room");
        }
        assert_eq!(
            trader.next_resend(),
            None,
            "a live session sends nothing again"
        );
        trader.handle_ended(SessionEnd::TimedOut);
        trader.handle_logged_in(2);
        trader.handle_message(2, &query_response(1)).expect("fits");
        let user_ref = |trader: &Trader| trader.next_resend().map(|message| message[4]);
        assert_eq!(
            (trader.phase(), user_ref(&trader)),
            (Phase::Resending, Some(1))
        );
        trader.handle_resent();
        assert_eq!(user_ref(&trader), Some(2));
        trader.handle_resent();
        trader.handle_resent();
        assert_eq!(
            (trader.phase(), trader.resent_count(), user_ref(&trader)),
            (Phase::Ready, 3, None)
        );
    }

    /// Story: a cancel and an account query were lost with their connection. The answer to the query after the next login
    /// was taken for that of the lost one, so the cancel counted as answered, and was never sent again.
    #[test]
    fn the_answer_after_a_login_settles_no_request_in_doubt() {
        let mut trader = Trader::new(TraderLimits::default(), false);
        trader.handle_logged_in(1);
        trader.handle_message(1, &query_response(1)).expect("fits");
        let mut message = [0; 16];
        let length = encode_cancel(1, 0, &mut message);
        trader.handle_request(&message[..length]).expect("room");
        let length = encode_account_query(&mut message);
        trader.handle_request(&message[..length]).expect("room");
        trader.handle_ended(SessionEnd::TimedOut);
        trader.handle_logged_in(2);
        trader.handle_message(2, &query_response(1)).expect("fits");
        assert_eq!(trader.next_resend().map(|message| message[0]), Some(b'X'));
    }

    #[test]
    fn a_message_that_cannot_be_is_an_error_with_its_number() {
        let mut trader = Trader::new(TraderLimits::default(), false);
        trader.handle_logged_in(1);
        let gap = trader
            .handle_message(2, &query_response(1))
            .expect_err("gap");
        assert!(
            matches!(gap, TraderError::Stream { number: 2, .. }),
            "{gap}"
        );
        let unreadable = trader.handle_message(1, b"?").expect_err("no OUCH");
        assert!(
            matches!(unreadable, TraderError::Unreadable { number: 1, .. }),
            "{unreadable}"
        );
        let canceled = Canceled {
            timestamp: 1,
            user_ref_num: 9,
            quantity: 1,
            reason: b'U',
        };
        let mut bytes = [0; 32];
        let length = canceled.encode(Appendage::ABSENT, &mut bytes);
        let unknown = trader
            .handle_message(2, &bytes[..length])
            .expect_err("no such order");
        assert!(
            matches!(unknown, TraderError::Account { number: 2, .. }),
            "{unknown}"
        );
    }

    #[test]
    fn a_new_day_begins_at_number_one() {
        let mut trader = Trader::new(TraderLimits::default(), true);
        trader.handle_logged_in(1);
        trader.handle_message(1, &query_response(7)).expect("fits");
        assert_eq!(trader.begin_day(), 0);
        assert_eq!(
            (trader.memory().next_number(), trader.next_user_ref()),
            (1, 1)
        );
        trader.handle_logged_in(1);
        let event = SystemEvent {
            timestamp: 1,
            code: b'S',
        };
        let mut bytes = [0; 32];
        let length = event.encode(Appendage::ABSENT, &mut bytes);
        trader
            .handle_message(1, &bytes[..length])
            .expect("another story, another day");
    }
}
