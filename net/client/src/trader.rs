//! One session with exact order state across reconnects, without I/O.
//!
//! After a reconnect it receives the messages that it missed, queries its next UserRefNum, and
//! resends the requests in doubt. A replayed message must be identical to the original; a new one
//! must be consistent with the order state.
//!
//! ```text
//! Down ──logged in: Q──▶ CatchingUp ──Q response───▶ Resending ──all in doubt are resent──▶ Ready
//!  ▲────────────────────────────────── ended ───────────────────────────────────────────────┘
//! ```

use crate::history::{Receipt, StreamError, StreamHistory};
use crate::orders::{Change, OrderStateError, Orders};
use crate::outbox::{Outbox, OutboxError};
use crate::session::SessionEnd;
use lockstep_record::SessionName;
use lockstep_wire::ouch::{OuchError, Outbound};
use thiserror::Error;

/// Capacity limits of a trader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TraderLimits {
    /// Maximum number of stored orders, including ended ones. Each needs about 80 bytes.
    pub orders_max: usize,
    /// Maximum number of message fingerprints. Each needs 8 bytes.
    pub messages_max: usize,
    /// Maximum number of unacknowledged requests.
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

/// A trader's recovery state. New requests may be sent only in `Ready`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase {
    /// Not logged in.
    Down,
    /// Receiving missed messages, until the Account Query response arrives.
    CatchingUp,
    /// Resending the requests in doubt. No new request may overtake them.
    Resending,
    /// Caught up, with nothing left to resend.
    Ready,
}

/// The venue sent an invalid or inconsistent message, or the trader reached a limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum TraderError {
    /// The message failed the check against the stream's history.
    #[error("message {number}: {error}")]
    Stream {
        /// The message's sequence number.
        number: u64,
        /// The check that failed.
        error: StreamError,
    },
    /// The message could not be applied to the order table.
    #[error("message {number}: {error}")]
    OrderState {
        /// The message's sequence number.
        number: u64,
        /// The check that failed.
        error: OrderStateError,
    },
    /// The payload is not an OUCH message.
    #[error("message {number} is malformed: {error}")]
    Malformed {
        /// The message's sequence number.
        number: u64,
        /// The parse error.
        error: OuchError,
    },
    /// A request could not be stored for resending.
    #[error(transparent)]
    Outbox(#[from] OutboxError),
}

/// The client side of one OUCH session: its orders, its stream history and its unacknowledged
/// requests.
#[derive(Debug)]
pub struct Trader {
    limits: TraderLimits,
    retains_ended: bool,
    orders: Orders,
    history: StreamHistory,
    outbox: Outbox,
    phase: Phase,
    next_user_ref: u32,
    /// Number of replayed messages that were verified as identical.
    verified: u64,
    resent: u64,
    /// How many of the newest unacknowledged requests remain to be resent.
    resend_left: usize,
    last_end: Option<SessionEnd>,
    /// The trading session to which `history` belongs.
    session_name: Option<[u8; 10]>,
}

impl Trader {
    /// Creates a trader in phase `Down`. With `retains_ended`, it also retains ended orders.
    pub fn new(limits: TraderLimits, retains_ended: bool) -> Self {
        Self {
            limits,
            retains_ended,
            orders: new_orders(limits, retains_ended),
            history: StreamHistory::new(limits.messages_max),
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

    /// Begins a trading day: sequence numbers and UserRefNums restart at 1, and the venue restates
    /// GTD orders. Returns how many orders of the previous day were still open, which should be 0
    /// for day orders.
    pub fn begin_day(&mut self) -> usize {
        let open = self.orders.live_count();
        self.orders = new_orders(self.limits, self.retains_ended);
        self.history = StreamHistory::new(self.limits.messages_max);
        self.outbox = Outbox::new(self.limits.requests_max);
        self.phase = Phase::Down;
        self.next_user_ref = 1;
        self.session_name = None;
        open
    }

    /// Call this with the name in Login Accepted, before [`Self::handle_logged_in`]. In a new
    /// session of the same date, an order is live only if the venue restates it. UserRefNums
    /// continue, and requests in doubt are resent.
    pub fn handle_session(&mut self, name: &[u8; 10]) {
        if let Some(before) = self.session_name.filter(|before| before != name) {
            let date = |name: &[u8; 10]| SessionName::parse(name).map(|name| name.date);
            if date(&before) == date(name) {
                self.orders.await_restatements();
                self.history = StreamHistory::new(self.limits.messages_max);
            } else {
                self.begin_day();
            }
        }
        self.session_name = Some(*name);
    }

    /// The current recovery state.
    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// The order state as of the last message handled.
    pub fn orders(&self) -> &Orders {
        &self.orders
    }

    /// The fingerprints of the current trading session's messages.
    pub fn history(&self) -> &StreamHistory {
        &self.history
    }

    /// The requests that are not yet settled.
    pub fn outbox(&self) -> &Outbox {
        &self.outbox
    }

    /// Number of replayed messages that were verified as identical.
    pub fn verified_count(&self) -> u64 {
        self.verified
    }

    /// Number of requests resent after a reconnect.
    pub fn resent_count(&self) -> u64 {
        self.resent
    }

    /// Why the last connection ended.
    pub fn last_end(&self) -> Option<SessionEnd> {
        self.last_end
    }

    /// The UserRefNum for the next request that needs one.
    pub fn next_user_ref(&self) -> u32 {
        self.next_user_ref
    }

    /// Returns the next UserRefNum and marks it as used.
    pub fn take_user_ref(&mut self) -> u32 {
        let user_ref = self.next_user_ref;
        self.next_user_ref = user_ref.wrapping_add(1);
        user_ref
    }

    /// Call this before sending a request. It stays in the outbox until a response settles it.
    pub fn handle_request(&mut self, message: &[u8]) -> Result<(), TraderError> {
        Ok(self.outbox.push(message)?)
    }

    /// Call this when the login was accepted. The stream continues at `number`. The caller must then send an account
    /// query.
    pub fn handle_logged_in(&mut self, number: u64) {
        self.history.begin_at(number);
        self.phase = Phase::CatchingUp;
    }

    /// Call this when the connection has ended. Unacknowledged requests are then in doubt.
    pub fn handle_ended(&mut self, why: SessionEnd) {
        self.phase = Phase::Down;
        self.last_end = Some(why);
    }

    /// Handles message `number` of the stream. A message that was received before changes nothing. In phase `Resending`
    /// the caller must send `next_resend` until there is none.
    pub fn handle_message(&mut self, number: u64, payload: &[u8]) -> Result<Change, TraderError> {
        let receipt = self.history.handle_message(number, payload);
        let receipt = receipt.map_err(|error| TraderError::Stream { number, error })?;
        let message =
            Outbound::parse(payload).map_err(|error| TraderError::Malformed { number, error })?;
        if receipt == Receipt::Duplicate {
            self.verified += 1;
            return Ok(Change::None);
        }
        // Until the session has caught up, this may be the response to the post-login query or to
        // an older one, so it does not settle other requests.
        let is_query = matches!(message, Outbound::AccountQueryResponse(_));
        if !(is_query && self.phase == Phase::CatchingUp) || self.outbox.begins_with_query() {
            self.outbox.handle_response(&message);
        }
        if let Outbound::AccountQueryResponse(response) = message
            && self.phase == Phase::CatchingUp
        {
            // The response to an older query may be replayed first. Resending too early is
            // harmless: the venue ignores requests that it has processed, and their responses still
            // arrive.
            self.next_user_ref = self.next_user_ref.max(response.next_user_ref_num());
            self.phase = Phase::Resending;
            self.resend_left = self.outbox.len();
        }
        self.settle_resends();
        self.orders
            .handle_response(&message)
            .map_err(|error| TraderError::OrderState { number, error })
    }

    /// Requests that the venue may not have received, oldest first.
    pub fn in_doubt(&self) -> impl Iterator<Item = &[u8]> {
        self.outbox.in_doubt()
    }

    /// The next request to resend, if any.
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

    /// Excludes requests that were settled in the meantime from those to resend.
    fn settle_resends(&mut self) {
        self.resend_left = self.resend_left.min(self.outbox.len());
        if self.phase == Phase::Resending && self.resend_left == 0 {
            self.phase = Phase::Ready;
        }
    }
}

fn new_orders(limits: TraderLimits, retains_ended: bool) -> Orders {
    if retains_ended {
        Orders::retaining_ended(limits.orders_max)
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
    fn catches_up_after_reconnect() {
        let mut trader = Trader::new(TraderLimits::default(), false);
        assert_eq!(trader.phase(), Phase::Down);
        trader.handle_logged_in(1);
        assert_eq!(trader.phase(), Phase::CatchingUp);
        trader
            .handle_message(1, &query_response(5))
            .expect("consistent");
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
        trader
            .handle_request(&query[..length])
            .expect("outbox has capacity");
        trader.handle_ended(SessionEnd::Closed(CloseReason::Reset));
        assert_eq!(
            (trader.phase(), trader.in_doubt().count()),
            (Phase::Down, 1)
        );
        trader.handle_logged_in(2);
        // The missed response arrives first and settles the only request.
        trader
            .handle_message(2, &query_response(6))
            .expect("consistent");
        assert_eq!((trader.phase(), trader.resent_count()), (Phase::Ready, 0));
    }

    #[test]
    fn resends_in_doubt_requests_before_ready() {
        let mut trader = Trader::new(TraderLimits::default(), false);
        trader.handle_logged_in(1);
        trader
            .handle_message(1, &query_response(1))
            .expect("consistent");
        for user_ref in 1..=3 {
            let mut message = [0; 16];
            let length = encode_cancel(user_ref, 0, &mut message);
            trader
                .handle_request(&message[..length])
                .expect("outbox has capacity");
        }
        assert_eq!(trader.next_resend(), None, "a live session resends nothing");
        trader.handle_ended(SessionEnd::TimedOut);
        trader.handle_logged_in(2);
        trader
            .handle_message(2, &query_response(1))
            .expect("consistent");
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

    /// Regression: a cancel and an account query were lost with their connection. The response to
    /// the post-login query was attributed to the lost one, so the cancel counted as settled and
    /// was never resent.
    #[test]
    fn post_login_query_settles_no_request() {
        let mut trader = Trader::new(TraderLimits::default(), false);
        trader.handle_logged_in(1);
        trader
            .handle_message(1, &query_response(1))
            .expect("consistent");
        let mut message = [0; 16];
        let length = encode_cancel(1, 0, &mut message);
        trader
            .handle_request(&message[..length])
            .expect("outbox has capacity");
        let length = encode_account_query(&mut message);
        trader
            .handle_request(&message[..length])
            .expect("outbox has capacity");
        trader.handle_ended(SessionEnd::TimedOut);
        trader.handle_logged_in(2);
        trader
            .handle_message(2, &query_response(1))
            .expect("consistent");
        assert_eq!(trader.next_resend().map(|message| message[0]), Some(b'X'));
    }

    #[test]
    fn errors_include_the_sequence_number() {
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
            matches!(unreadable, TraderError::Malformed { number: 1, .. }),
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
            matches!(unknown, TraderError::OrderState { number: 2, .. }),
            "{unknown}"
        );
    }

    #[test]
    fn a_new_day_begins_at_number_one() {
        let mut trader = Trader::new(TraderLimits::default(), true);
        trader.handle_logged_in(1);
        trader
            .handle_message(1, &query_response(7))
            .expect("consistent");
        assert_eq!(trader.begin_day(), 0);
        assert_eq!(
            (trader.history().next_number(), trader.next_user_ref()),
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
            .expect("a new day has a new history");
    }
}
