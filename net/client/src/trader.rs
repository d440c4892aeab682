//! One session with exact order state across reconnects, without I/O.
//!
//! After a login it receives the messages that it missed, queries its next UserRefNum, and resolves the requests in
//! doubt: it resends cancels and recent orders, and reports older orders as not executed. A replayed message must be
//! identical to the original; a new one must be consistent with the order state.
//!
//! ```text
//! Down ──logged in──▶ CatchingUp ──own Q response──▶ Resending ──none is in doubt──▶ Ready
//!  ▲────────────────────────────────── ended ─────────────────────────────────────────┘
//! ```
//! The replay has the responses to the queries of earlier connections, so a [`Marker`] precedes this one's.
//!
//! If the stream resumes after a gap, because the venue has trimmed it, a further query asks for the open
//! orders, and `CatchingUp` lasts until they are restated.

use crate::history::{Receipt, StreamError, StreamHistory};
use crate::marker::{Marker, random_seed};
use crate::orders::{Change, OrderId, OrderStateError, Orders};
use crate::outbox::{AnswerDiffers, Outbox, OutboxError};
use crate::request::{encode_account_query, encode_open_orders_query, restatement_mark, user_ref_after};
use crate::session::SessionEnd;
use lockstep_record::event::{CancelReason, RestatementMark, SystemEventCode, is_after};
use lockstep_record::{Quantity, SessionName};
use lockstep_wire::ouch::outbound::CanceledView;
use lockstep_wire::ouch::{OptionTag, OuchError, Outbound};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io::Write;
use std::time::Duration;
use thiserror::Error;

/// The pause before a restatement that the venue has refused is requested again, in ns.
const QUERY_PAUSE_NS: u64 = 1_000_000_000;

/// Capacity limits of a trader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TraderLimits {
    /// Maximum number of stored orders, including ended ones. Each needs about 150 bytes.
    pub orders_max: usize,
    /// How many of the newest messages can be verified when they are replayed. Each needs 8 bytes.
    pub messages_max: usize,
    /// Maximum number of unacknowledged requests.
    pub requests_max: usize,
    /// An order or replace in doubt is not sent again after this time, because the market has moved. The default is
    /// that of a gateway's `stale_after`.
    pub stale_after: Duration,
}

impl Default for TraderLimits {
    fn default() -> Self {
        Self {
            orders_max: 4_000_000,
            messages_max: 32_000_000,
            requests_max: 65_536,
            stale_after: Duration::from_secs(1),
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

/// How much of the order table is known.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum View {
    Complete,
    /// Messages were skipped, and no restatement has begun since.
    Lost,
    Restating,
}

/// The state of this connection's query for the next UserRefNum, which follows its marker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum NumberQuery {
    Due,
    Sent,
    Answered { next_user_ref: u32 },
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
    /// The message is in the order table, but was not reported as a change.
    #[error("message {number}: {error}")]
    AnswerDiffers {
        /// The message's sequence number.
        number: u64,
        /// The request that the message does not answer.
        error: AnswerDiffers,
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
    view: View,
    /// Distinguishes the trader's markers and ClOrdIDs from those of other programs, and of its own earlier runs.
    seed: u64,
    logins: u64,
    marker: Marker,
    number_query: NumberQuery,
    /// When the open orders may be requested, in ns; `None` while a request is unanswered.
    restatement_due_ns: Option<u64>,
    /// When the open orders were last requested, in ns.
    restatement_sent_ns: u64,
    is_cancel_only: bool,
    /// `None` until the venue has named one or the trader has used one.
    next_user_ref: Option<u32>,
    /// The trading session has outlasted a day, so its name does not have the current date.
    has_rolled: bool,
    /// Number of replayed messages that were verified as identical.
    verified: u64,
    resent: u64,
    disconnects: u64,
    /// How many of the newest unacknowledged requests remain to be resent.
    resend_left: usize,
    last_end: Option<SessionEnd>,
    /// The trading session to which `history` belongs.
    session_name: Option<[u8; 10]>,
}

impl Trader {
    /// Creates a trader in phase `Down`. With `retains_ended`, it also retains ended orders.
    pub fn new(limits: TraderLimits, retains_ended: bool) -> Self {
        Self::with_seed(limits, retains_ended, random_seed())
    }

    /// Like [`Self::new`], for deterministic tests. No other trader of the same user may ever have had this seed.
    pub fn with_seed(limits: TraderLimits, retains_ended: bool, seed: u64) -> Self {
        Self {
            limits,
            retains_ended,
            orders: new_orders(limits, retains_ended),
            history: StreamHistory::new(limits.messages_max),
            outbox: Outbox::new(limits.requests_max),
            phase: Phase::Down,
            view: View::Complete,
            seed,
            logins: 0,
            marker: Marker::new(seed),
            number_query: NumberQuery::Due,
            restatement_due_ns: None,
            restatement_sent_ns: 0,
            is_cancel_only: false,
            next_user_ref: None,
            has_rolled: false,
            verified: 0,
            resent: 0,
            disconnects: 0,
            resend_left: 0,
            last_end: None,
            session_name: None,
        }
    }

    /// Begins a trading day: sequence numbers and UserRefNums restart at 1, and the venue restates
    /// GTC and GTD orders. Returns how many orders of the previous day were still open, which should be 0
    /// for day orders. The outcome of the requests in doubt is unknown.
    pub fn begin_day(&mut self) -> usize {
        let open = self.orders.live_count();
        self.orders = new_orders(self.limits, self.retains_ended);
        self.history = StreamHistory::new(self.limits.messages_max);
        self.outbox.abandon();
        self.phase = Phase::Down;
        self.view = View::Complete;
        self.next_user_ref = None;
        self.has_rolled = false;
        self.session_name = None;
        self.is_cancel_only = false;
        open
    }

    /// Call this with the name in Login Accepted, before [`Self::handle_logged_in`]. In a new
    /// session of the same day, an order is live only if the venue restates it. UserRefNums
    /// continue, and requests stay in doubt.
    pub fn handle_session(&mut self, name: &[u8; 10]) {
        if let Some(before) = self.session_name.filter(|before| before != name) {
            let date = |name: &[u8; 10]| SessionName::parse(name).map(|name| name.date);
            let timeline = |name: &[u8; 10]| SessionName::parse(name).map(|name| name.timeline);
            // After a roll, the names of one day differ in their dates. An opening keeps the timeline.
            let is_rolled_fork = self.has_rolled && timeline(&before) != timeline(name);
            if is_rolled_fork || date(&before) == date(name) {
                if self.view == View::Restating {
                    self.view = View::Lost;
                }
                self.orders.await_restatements();
                // The end of the earlier session may not have been read.
                self.outbox.handle_gap();
                self.is_cancel_only = false;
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

    /// Whether the venue is in a cancel-only window, as of the last message handled.
    pub fn is_cancel_only(&self) -> bool {
        self.is_cancel_only
    }

    /// The order state as of the last message handled.
    pub fn orders(&self) -> &Orders {
        &self.orders
    }

    /// The fingerprints of the current trading session's messages.
    pub fn history(&self) -> &StreamHistory {
        &self.history
    }

    /// The requests that are not yet acknowledged.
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

    /// Number of connections that ended after their login was accepted.
    pub fn disconnect_count(&self) -> u64 {
        self.disconnects
    }

    /// Why the last connection ended.
    pub fn last_end(&self) -> Option<SessionEnd> {
        self.last_end
    }

    /// The UserRefNum for the next request that needs one. After a wrap-around it skips those in
    /// the order table. A number is therefore reused only once the end of its order was received, so
    /// that a resent cancel cannot hit a new order.
    pub fn next_user_ref(&self) -> u32 {
        let mut user_ref = self.next_user_ref.unwrap_or(1);
        while self.orders.get(OrderId::new(user_ref)).is_some() {
            user_ref = user_ref_after(user_ref);
        }
        user_ref
    }

    /// Returns the next UserRefNum and marks it as used.
    pub fn take_user_ref(&mut self) -> u32 {
        let user_ref = self.next_user_ref();
        self.next_user_ref = Some(user_ref_after(user_ref));
        user_ref
    }

    /// The ClOrdID for the request with this number. It tells the request's answer from that of an equal order of
    /// another login.
    pub fn client_order_id(&self, user_ref: u32) -> [u8; 14] {
        let mut id = [0; 14];
        write!(&mut id[..], "{:06x}{user_ref:08x}", self.seed & 0xFF_FFFF).expect("14 digits");
        id
    }

    /// Call this before sending a request. It stays in the outbox until a response acknowledges it. In any phase
    /// but `Ready` the caller must not send it: it follows the requests in doubt.
    pub fn handle_request(&mut self, message: &[u8], now_ns: u64) -> Result<(), TraderError> {
        self.outbox.push(message, now_ns)?;
        if self.phase == Phase::Resending {
            self.resend_left += 1;
        }
        Ok(())
    }

    /// Call this when the login was accepted. The stream continues at `number`. The caller must then send the account
    /// queries of [`Self::poll_query`].
    pub fn handle_logged_in(&mut self, number: u64) {
        if self.history.skip_to(number) {
            self.outbox.handle_gap();
            self.view = View::Lost;
            self.has_rolled = true;
            // The end of a window may be in the gap. One that continues is announced again.
            self.is_cancel_only = false;
        }
        self.phase = Phase::CatchingUp;
        self.logins += 1;
        self.marker = Marker::new(BuildHasherDefault::<DefaultHasher>::new().hash_one((self.seed, self.logins)));
        self.number_query = NumberQuery::Due;
        self.restatement_due_ns = Some(0);
    }

    /// Writes the next account query that is due in phase `CatchingUp`, if any, and returns its length.
    pub fn poll_query(&mut self, now_ns: u64, out: &mut [u8]) -> Option<usize> {
        match self.number_query {
            NumberQuery::Due => {
                if let Some(length) = self.marker.next_query(out) {
                    return Some(length);
                }
                self.number_query = NumberQuery::Sent;
                Some(encode_account_query(out))
            }
            // A restatement that has begun continues on the new connection.
            NumberQuery::Answered { .. } if self.view == View::Lost => {
                let is_due = self.restatement_due_ns.is_some_and(|due_ns| due_ns <= now_ns);
                if !is_due {
                    return None;
                }
                self.restatement_due_ns = None;
                self.restatement_sent_ns = now_ns;
                Some(encode_open_orders_query(out))
            }
            NumberQuery::Sent | NumberQuery::Answered { .. } => None,
        }
    }

    /// Call this when the connection has ended. Unacknowledged requests are then in doubt.
    pub fn handle_ended(&mut self, why: SessionEnd) {
        self.disconnects += u64::from(self.phase != Phase::Down);
        self.phase = Phase::Down;
        self.last_end = Some(why);
    }

    /// Handles message `number` of the stream. A message that was received before changes nothing. In phase `Resending`
    /// the caller must send [`Self::next_resend`] until there is none.
    pub fn handle_message(&mut self, number: u64, payload: &[u8]) -> Result<Change, TraderError> {
        let receipt = self.history.handle_message(number, payload);
        let receipt = receipt.map_err(|error| TraderError::Stream { number, error })?;
        let message = Outbound::parse(payload).map_err(|error| TraderError::Malformed { number, error })?;
        if receipt == Receipt::Duplicate {
            self.verified += 1;
            return Ok(Change::None);
        }
        let is_replayed = !matches!(self.number_query, NumberQuery::Answered { .. });
        let mut change = Change::None;
        let mut answer = Ok(());
        match message {
            Outbound::AccountQueryResponse(response) => {
                change = self.handle_query_response(&message, response.next_user_ref_num());
            }
            Outbound::SystemEvent(event) => self.handle_system_event(event.code(), number),
            Outbound::Canceled(it) if is_replayed && self.is_reduction(&it) => {
                self.outbox.handle_replayed_reduction(it.user_ref_num());
            }
            _ => answer = self.outbox.handle_response(&message, is_replayed),
        }
        self.prune_resends();
        let result = match self.view {
            View::Complete => self.orders.handle_response(&message),
            View::Restating if change == Change::None => self.orders.handle_restating(&message),
            View::Restating | View::Lost => Ok(change),
        };
        answer.map_err(|error| TraderError::AnswerDiffers { number, error })?;
        result.map_err(|error| TraderError::OrderState { number, error })
    }

    /// Whether the message answers a request on channel 0, and leaves a part of the order.
    fn is_reduction(&self, canceled: &CanceledView<'_>) -> bool {
        let order = self.orders.get(OrderId::new(canceled.user_ref_num()));
        let is_answer = canceled.reason() == CancelReason::User as u8 && canceled.appendage().user_ref_idx() == 0;
        is_answer && order.is_some_and(|order| order.open > Quantity(canceled.quantity()))
    }

    fn handle_system_event(&mut self, code: u8, number: u64) {
        if code == SystemEventCode::CancelOnly as u8 {
            self.is_cancel_only = true;
        } else if code == SystemEventCode::CancelOnlyEnded as u8 {
            self.is_cancel_only = false;
        } else if code == SystemEventCode::StartOfDay as u8 {
            self.has_rolled = number > 1;
        } else if code == SystemEventCode::EndOfDay as u8 {
            self.has_rolled = false;
        }
    }

    fn handle_query_response(&mut self, response: &Outbound<'_>, next: u32) -> Change {
        let mut change = Change::None;
        if response.appendage().find(OptionTag::OPEN_ORDERS).is_some() {
            if let Some(mark) = restatement_mark(response.appendage()) {
                change = self.handle_restatement_mark(mark);
            }
        } else if !self.marker.is_passed() {
            self.marker.handle_response(response);
            self.outbox.handle_response(response, true).expect("a query has no terms to differ");
        } else {
            self.adopt_next_user_ref(next);
            if matches!(self.number_query, NumberQuery::Answered { .. }) {
                self.outbox.handle_response(response, false).expect("a query has no terms to differ");
            } else {
                self.number_query = NumberQuery::Answered { next_user_ref: next };
            }
        }
        let has_caught_up = matches!(self.number_query, NumberQuery::Answered { .. }) && self.view == View::Complete;
        if self.phase == Phase::CatchingUp && has_caught_up {
            self.phase = Phase::Resending;
            self.resend_left = self.outbox.len();
        }
        change
    }

    /// Takes the venue's next number, unless requests in flight are ahead of it.
    fn adopt_next_user_ref(&mut self, next: u32) {
        // A higher number is from before a wrap-around only if the venue has yet to see the requests up to it.
        let is_ahead = |own| is_after(next, own) || (next > own && !self.outbox.has_number_from(next));
        if next != 0 && self.next_user_ref.is_none_or(is_ahead) {
            self.next_user_ref = Some(next);
        }
    }

    /// A replayed restatement serves as well as one that this connection has requested.
    fn handle_restatement_mark(&mut self, mark: u8) -> Change {
        let is = |expected: RestatementMark| mark == expected as u8;
        match self.view {
            View::Lost if is(RestatementMark::Limited) && self.restatement_due_ns.is_none() => {
                self.restatement_due_ns = Some(self.restatement_sent_ns + QUERY_PAUSE_NS);
            }
            View::Lost if is(RestatementMark::Begin) => {
                self.view = View::Restating;
                self.orders.clear();
                return Change::Cleared;
            }
            View::Restating if is(RestatementMark::End) => {
                self.view = View::Complete;
                if !self.outbox.is_empty() {
                    // This query acknowledges the requests that the venue ignores. If the outbox is full, they
                    // stay until a later response does.
                    let mut query = [0; 8];
                    let length = encode_account_query(&mut query);
                    let _ = self.outbox.push(&query[..length], 0);
                }
            }
            _ => {}
        }
        Change::None
    }

    /// The next [`Change::NotExecuted`] or [`Change::Unknown`]. Call it until there is none, after handling messages
    /// and before each [`Self::next_resend`]: it removes the orders that must not be resent.
    pub fn poll_unanswered(&mut self, now_ns: u64) -> Option<Change> {
        if let (Phase::Resending, NumberQuery::Answered { next_user_ref }) = (self.phase, self.number_query) {
            let stale_after_ns = u64::try_from(self.limits.stale_after.as_nanos()).unwrap_or(u64::MAX);
            let at = self.outbox.len() - self.resend_left;
            // The clock may have started less than `stale_after` ago.
            let sent_ns_min = now_ns.saturating_sub(stale_after_ns);
            if self.outbox.drop_if_obsolete(at, next_user_ref, sent_ns_min) {
                self.resend_left -= 1;
                self.prune_resends();
            }
        }
        self.outbox.take_outcome()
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
        self.prune_resends();
    }

    /// Excludes requests that were acknowledged in the meantime from those to resend.
    fn prune_resends(&mut self) {
        self.resend_left = self.resend_left.min(self.outbox.len());
        if self.phase == Phase::Resending && self.resend_left == 0 {
            self.phase = Phase::Ready;
        }
    }
}

fn new_orders(limits: TraderLimits, retains_ended: bool) -> Orders {
    if retains_ended { Orders::retaining_ended(limits.orders_max) } else { Orders::new(limits.orders_max) }
}

#[cfg(test)]
#[path = "trader_tests.rs"]
mod tests;
