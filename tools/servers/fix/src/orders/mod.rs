//! Translates FIX application messages to OUCH requests, and OUCH responses to FIX reports (`docs/reference/fix.md`).
//!
//! ```text
//! request   parses a FIX request            terms       converts it to the instrument's units, or refuses it
//! forward   sends it, or answers it         responses   applies the venue's stream
//! table     the session's orders            report      writes FIX reports
//! echo      fields that reports repeat      recovery    gaps in the stream, and data loss
//! exec_id   identifies a report             refusal     why a request is rejected
//! replay    a user without state            account     a broker's customers
//! ```
//! This file has the queue of requests, and the Account Queries for which they wait.
//!
//! **Invariant:** every request gets exactly one answer. OUCH is silent only about a request that was lost with its
//! connection, and about a cancel or replace of an order that has ended. At the barrier after the next login, a lost
//! cancel or mass cancel is sent again and any other lost request is rejected. The second kind is rejected when the
//! order ends.
//!
//! **Invariant:** the state and the reports depend only on the calls and their UTC times, because the journal replays
//! them.

mod account;
mod digits;
mod echo;
mod exec_id;
mod forward;
mod recovery;
mod refusal;
mod replay;
mod report;
mod request;
mod responses;
mod table;
mod tag;
mod terms;
#[cfg(test)]
mod tests;
mod used_ids;

pub use lockstep_server_common::translator::terms::encode_query;
pub use replay::{OpenOrder, Replay};

use crate::Output;
use crate::journal::Kind;
use crate::message::{Message, Reject};
use crate::time::{Now, SECOND_NS};
use exec_id::ExecId;
use forward::{Listing, Wait};
use lockstep_client::request::{encode_account_query, encode_channel_query, encode_open_orders_query};
use lockstep_record::event::RestatementMark;
use lockstep_server_common::translator::terms::Terms;
use lockstep_wire::ouch::outbound::{AccountQueryResponseView, TradingTermsView};
use lockstep_wire::ouch::{INBOUND_LENGTH_MAX, OptionTag};
use report::Stamps;
use request::{MassRequest, Request};
use responses::{Replacement, Trade};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, HashMap, VecDeque};
use table::Table;

/// With this many requests waiting, the session stops reading.
const HELD_MAX: usize = 4096;
/// The pause before a restatement that the venue has refused is requested again.
const RETRY_DELAY_NS: u64 = SECOND_NS / 10;

/// The OUCH stream after a login.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Stream {
    pub session: [u8; 10],
    /// The number of its first message.
    pub number: u64,
    /// The number of the first message that can answer a request of this connection.
    pub live_from: u64,
    pub continuity: Continuity,
    /// The trading session that is open, which may be a later one.
    #[serde(default)]
    pub current: Option<[u8; 10]>,
    /// Whether the session is a broker; `None` if no trading day is open. A change ends the connection.
    #[serde(default)]
    pub is_broker: Option<bool>,
}

/// How a stream relates to the messages before it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Continuity {
    /// No message is missing.
    Resumed,
    /// Some messages are no longer available.
    Gap,
    /// The stream begins below the expected number. The messages that were received from there on are void.
    DataLoss,
}

/// The orders of one session. The default is a session without state.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Orders {
    table: Table,
    /// The latest executions, oldest first. Broken Trade repeats neither price nor quantity.
    trades: VecDeque<Trade>,
    /// The latest replaces, oldest first. Data loss at the venue can undo them.
    replacements: VecDeque<Replacement>,
    /// Requests that have not been forwarded or answered, in order of arrival.
    held: VecDeque<Held>,
    /// Unanswered mass cancels, with their UserRefNums.
    mass_cancels: VecDeque<(u32, MassRequest)>,
    listing: Option<Listing>,
    stamps: Stamps,
    /// The scales by symbol, from the day's Trading Terms, for orders that were not entered here. `None`: there is no
    /// such instrument.
    scales: HashMap<u64, Option<[u8; 2]>>,
    /// The table may have missed messages.
    needs_restatement: bool,
    /// The venue has lost messages, and the restatement after that is not complete.
    is_rewound: bool,
    /// The stream is replayed from before the FIX logon. Another translator may have reported those messages.
    is_catching_up: bool,
    /// The replay for a user without state. It ends at the first barrier.
    replay: Option<Replay>,
    /// Until the next barrier: the client may have had answers that this state lacks.
    is_stale: bool,
    /// Until the next barrier: answers may have been among messages that cannot be read.
    has_gap: bool,
    /// Another client of the user has entered an order since the oldest unanswered mass cancel's FIX connection ended.
    has_foreign_orders: bool,
    /// The number after the last message of the trading session in `stamps`.
    next_message: u64,
    /// Messages with lower numbers were sent before the last login.
    live_from: u64,
    /// The venue sends Session Terms, so it also reserves each symbol and name for the day (decision 0131).
    has_session_terms: bool,
    /// [`Stream::is_broker`] of the last login.
    is_broker: Option<bool>,
    /// The session is or was a broker. If it no longer is, the venue rejects a customer's order, which would otherwise
    /// spend the money of the session's own firm.
    account_is_firm: bool,
    /// The UserRefIdx of the last login's first query, from 1 to 127.
    barrier: u8,
    /// The number of Trading Terms received for requests.
    terms_count: u64,
    /// The Trading Terms, by the client's name of the instrument. Emptied at each login and day roll, after which a
    /// name may mean another one.
    terms: HashMap<String, Terms>,
    /// The next UserRefNum; 0 if the day has none left.
    next_number: u32,
    phase: Phase,
}

/// What the queue of requests is waiting for.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
enum Phase {
    #[default]
    Login,
    /// The responses to two queries, which follow everything that earlier connections caused. A single UserRefIdx could
    /// be mistaken for that of another OUCH client of this user, whose responses are replayed too.
    Barrier { has_first: bool },
    /// The next UserRefNum, and the start of a restatement if one is needed.
    Number,
    /// The monotonic time at which a restatement is requested again.
    Retry { at_ns: u64 },
    /// The end of the restatement.
    Restatement,
    /// The scales, by symbol, of orders that were not entered here.
    Scales { queries: usize },
    /// The Trading Terms for the first held request.
    Terms { name: String, found: Option<Terms> },
    /// Nothing: requests are forwarded.
    Ready,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Held {
    request: Request,
    /// When the request arrived, minus the time for which the client had held it.
    since_ns: u64,
    /// `Orders::terms_count` when it arrived. Later terms are current for it.
    terms_count: u64,
    /// The venue has no instrument of the name that it uses.
    has_unknown_symbol: bool,
    may_be_repeated: bool,
    /// The request is a cancel that was sent during a [`Replay`].
    #[serde(default)]
    is_sent_early: bool,
    /// The request is from a stale state, so the client may already have its answer.
    #[serde(default)]
    may_be_answered: bool,
}

impl Held {
    fn new(request: Request, since_ns: u64, terms_count: u64) -> Self {
        Self {
            request,
            since_ns,
            terms_count,
            has_unknown_symbol: false,
            may_be_repeated: false,
            is_sent_early: false,
            may_be_answered: false,
        }
    }
}

impl Orders {
    /// Call this when a FIX connection begins.
    pub fn handle_logon(&mut self) {
        self.is_catching_up = true;
        self.scales.clear();
        let queued = self.held.iter_mut().filter_map(|held| match &mut held.request {
            Request::MassCancel(request) => Some(request),
            _ => None,
        });
        let mut has_waited_before = false;
        for request in queued.chain(self.mass_cancels.iter_mut().map(|(_, request)| request)) {
            if request.is_from_earlier_logon {
                has_waited_before = true;
            }
            request.is_from_earlier_logon = true;
        }
        // Foreign orders count from the end of the FIX connection of the oldest unanswered mass cancel.
        if !has_waited_before {
            self.has_foreign_orders = false;
        }
    }

    /// Call this if the state may be older than what the client and the venue have seen.
    pub fn handle_stale_state(&mut self) {
        self.needs_restatement = true;
        self.is_stale = true;
        for held in &mut self.held {
            held.may_be_repeated = true;
            held.may_be_answered = true;
        }
        self.listing = None;
        self.phase = Phase::Login;
    }

    /// Call this for a state of release 0.2.0, which did not separate the day's ClOrdIDs from earlier ones.
    pub fn handle_import(&mut self) {
        self.table.mark_all_used();
    }

    /// Call this after every accepted OUCH login.
    pub fn handle_login(&mut self, stream: Stream, out: &mut Output) {
        let previous = self.stamps.set_session(stream.session);
        if previous != stream.session {
            self.handle_next_session(previous, &stream, out);
        }
        self.next_message = stream.number;
        match stream.continuity {
            Continuity::Resumed => {}
            Continuity::Gap => self.handle_gap(ExecId::Stream(stream.session, stream.number), out),
            Continuity::DataLoss => self.handle_data_loss(stream.session, stream.number, out),
        }
        self.live_from = stream.live_from;
        self.is_broker = stream.is_broker;
        if stream.is_broker == Some(true) {
            self.account_is_firm = true;
        }
        self.has_session_terms = false;
        self.terms.clear();
        self.barrier = self.barrier % 127 + 1;
        self.phase = Phase::Barrier { has_first: false };
        for channel in self.barrier_channels() {
            send(out, |bytes| encode_channel_query(channel, bytes));
        }
        self.continue_replay(stream.current, out);
    }

    /// Call this whenever a login has shown that no trading day is open. `is_complete`: the stream was read up to the
    /// end of the last day.
    pub fn handle_closed_day(&mut self, is_complete: bool, out: &mut Output) {
        self.phase = Phase::Login;
        if is_complete {
            self.replay = None;
            self.reject_lost(out);
        }
        while let Some(held) = self.held.pop_front() {
            out.is_possible_resend = held.may_be_answered;
            self.answer_while_closed(&held.request, is_complete, out);
        }
        out.is_possible_resend = false;
    }

    /// Call this when the OUCH connection has ended. Requests then wait for the next login.
    pub fn handle_disconnect(&mut self) {
        self.phase = Phase::Login;
    }

    /// Forwards, answers or queues an application message of any type.
    pub fn handle_request(&mut self, message: &Message, out: &mut Output) -> Result<(), Reject> {
        let Some(request) = Request::parse(message)? else {
            report::unsupported_message(out, message);
            return Ok(());
        };
        out.client.record(Kind::Request, out.now, out.waited_ns, message.frame());
        // The client's timestamps determine the resend delay, so it can have any value.
        let age_ns = out.waited_ns.saturating_add(request::resend_delay_ns(message));
        let since_ns = out.now.unix_ns.saturating_sub(age_ns);
        let may_be_repeated = out.client.may_be_repeated(message);
        let mut held = Held { may_be_repeated, ..Held::new(request, since_ns, self.terms_count) };
        if let (Some(replay), Phase::Barrier { .. }) = (&mut self.replay, &self.phase) {
            replay.cancel_early(&mut held, self.account_is_firm, out);
        }
        self.held.push_back(held);
        self.forward_held(out);
        Ok(())
    }

    /// Whether the queue is full, so that no further request may be passed.
    pub fn is_holding(&self) -> bool {
        self.held.len() >= HELD_MAX
    }

    /// Whether a request waits in the queue.
    pub fn has_held(&self) -> bool {
        !self.held.is_empty()
    }

    /// Whether any request still awaits its answer. Visits every order, so it is not for the order path.
    pub fn has_unanswered(&self) -> bool {
        let is_queued = !self.held.is_empty() || !self.mass_cancels.is_empty() || self.listing.is_some();
        is_queued || self.table.iter().any(|(_, order)| order.has_unanswered())
    }

    pub fn open_count(&self) -> usize {
        self.table.select(|_| true).len()
    }

    /// Whether [`Self::poll`] must be called, once the client is not congested.
    pub fn is_due(&self, now: Now) -> bool {
        match self.phase {
            Phase::Retry { at_ns } => now.monotonic_ns >= at_ns,
            Phase::Ready => self.listing.is_some(),
            _ => false,
        }
    }

    /// Retries a restatement, or continues the response to a mass status request.
    pub fn poll(&mut self, out: &mut Output) {
        match self.phase {
            Phase::Retry { .. } => {
                self.phase = Phase::Number;
                self.query_number(out);
            }
            Phase::Ready => {
                self.continue_listing(out);
                self.forward_held(out);
            }
            _ => {}
        }
    }

    /// Handles the queued requests in order, until one must wait.
    fn forward_held(&mut self, out: &mut Output) {
        while matches!(self.phase, Phase::Ready)
            && let Some(held) = self.held.pop_front()
        {
            // The stream has had the outcome of a replace that reached the venue.
            if held.may_be_answered
                && matches!(&held.request, Request::Replace { order, .. } if self.table.is_used(&order.id))
            {
                continue;
            }
            out.is_possible_resend = held.may_be_answered;
            let result = self.forward(&held, out);
            out.is_possible_resend = false;
            let Err(wait) = result else { continue };
            if let Wait::Terms(name) = wait {
                send(out, |bytes| encode_query(Some(name.as_bytes()), !self.has_session_terms, bytes));
                self.phase = Phase::Terms { name, found: None };
            }
            return self.held.push_front(held);
        }
    }

    fn barrier_channels(&self) -> [u8; 2] {
        [self.barrier, self.barrier + 128]
    }

    fn query_number(&self, out: &mut Output) {
        send(out, if self.needs_restatement { encode_open_orders_query } else { encode_account_query });
    }

    /// Consumes the UserRefNum of a request that was just sent.
    fn advance_number(&mut self, out: &mut Output) {
        self.next_number = self.next_number.wrapping_add(1);
        // Only the venue knows whether its numbers wrap around. If not, it would ignore every further order.
        if self.next_number == 0 {
            self.phase = Phase::Number;
            self.query_number(out);
        }
    }

    pub fn handle_scale(&mut self, symbol: [u8; 8], scale: Option<[u8; 2]>) {
        self.scales.insert(u64::from_be_bytes(symbol), scale);
    }

    fn scale_of(&self, symbol: [u8; 8]) -> Option<[u8; 2]> {
        *self.scales.get(&u64::from_be_bytes(symbol))?
    }

    fn handle_terms(&mut self, message: &TradingTermsView) {
        self.handle_scale(message.symbol(), Some(message.scale()));
        if let Phase::Terms { found, .. } = &mut self.phase {
            self.terms_count += 1;
            *found = Terms::new(message.values(), self.terms_count);
        }
    }

    fn handle_session_terms(&mut self, midnight_ns: u64, is_live: bool) {
        self.stamps.set_midnight(Some(midnight_ns));
        // The feature may have been reverted since a replayed message.
        if is_live && !self.has_session_terms {
            self.has_session_terms = true;
            self.terms.clear();
        }
    }

    /// Advances the [`Phase`] on the response to an Account Query, and forwards the requests that need wait no longer.
    fn handle_query_response(&mut self, message: &AccountQueryResponseView, out: &mut Output) {
        // An earlier connection's listing of one customer's orders may end at any time.
        if message.appendage().find(OptionTag::FIRM).is_some() {
            return;
        }
        let mark = message.appendage().value::<u8>(OptionTag::OPEN_ORDERS);
        let is = |expected: RestatementMark| mark == Some(expected as u8);
        let channel = message.appendage().user_ref_idx();
        let [first, second] = self.barrier_channels();
        self.phase = match std::mem::take(&mut self.phase) {
            Phase::Restatement if is(RestatementMark::End) => {
                self.finish_restatement(out);
                self.query_scales(out)
            }
            // The restatement of an earlier connection may end at any time.
            phase if is(RestatementMark::End) => phase,
            Phase::Barrier { has_first: true } if channel == second => {
                self.is_catching_up = false;
                self.replay = None;
                self.resolve_lost(out);
                self.query_number(out);
                Phase::Number
            }
            Phase::Barrier { .. } => Phase::Barrier { has_first: channel == first },
            Phase::Number if is(RestatementMark::Limited) => {
                Phase::Retry { at_ns: out.now.monotonic_ns + RETRY_DELAY_NS }
            }
            Phase::Number => {
                self.next_number = message.next_user_ref_num();
                if is(RestatementMark::Begin) {
                    self.table.iter_mut().for_each(|order| order.is_unconfirmed = order.is_live());
                    Phase::Restatement
                } else {
                    self.query_scales(out)
                }
            }
            Phase::Scales { queries: 1 } => {
                self.report_orders_awaiting_scale(out);
                Phase::Ready
            }
            Phase::Scales { queries } => Phase::Scales { queries: queries - 1 },
            Phase::Terms { name, found: Some(terms) } => {
                self.terms.insert(name, terms);
                Phase::Ready
            }
            Phase::Terms { name, found: None } => {
                self.terms.remove(&name);
                self.held[0].has_unknown_symbol = true;
                Phase::Ready
            }
            phase => phase,
        };
        self.forward_held(out);
    }

    /// Ends the orders that the venue's restatement has not listed.
    fn finish_restatement(&mut self, out: &mut Output) {
        for key in self.table.select(|order| order.is_unconfirmed) {
            self.abandon(key, out);
        }
        self.is_rewound = false;
        self.needs_restatement = false;
    }

    /// Reports the orders for which [`Self::query_scales`] has requested a scale.
    fn report_orders_awaiting_scale(&mut self, out: &mut Output) {
        for key in self.table.select(|order| order.scale.is_none()) {
            self.table[key].scale = self.scale_of(self.table[key].symbol);
            let stamp = self.stamps.next_local(out);
            responses::renew(out, &self.table[key], stamp);
        }
    }

    /// Requests the Trading Terms of the live orders whose scale is unknown. Returns the phase that follows.
    fn query_scales(&self, out: &mut Output) -> Phase {
        let keys = self.table.select(|order| order.scale.is_none());
        let symbols = BTreeSet::from_iter(keys.into_iter().map(|key| self.table[key].symbol));
        for symbol in &symbols {
            send(out, |bytes| encode_query(Some(symbol), false, bytes));
        }
        if symbols.is_empty() { Phase::Ready } else { Phase::Scales { queries: symbols.len() } }
    }

    /// Drops all that is valid for one trading day. The venue repeats the Session Terms next.
    fn handle_start_of_day(&mut self) {
        self.terms.clear();
        self.scales.clear();
        self.has_session_terms = false;
        self.stamps.set_midnight(None);
        self.table.begin_day();
    }
}

/// Room for every request of this module, with its options.
pub const OUCH_LENGTH_MAX: usize = INBOUND_LENGTH_MAX;

/// Sends the OUCH request that `encode` writes.
fn send(out: &mut Output, encode: impl FnOnce(&mut [u8]) -> usize) {
    let mut bytes = [0; OUCH_LENGTH_MAX];
    let length = encode(&mut bytes);
    out.send_ouch(&bytes[..length]);
}
