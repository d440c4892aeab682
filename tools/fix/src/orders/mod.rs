//! Translates FIX application messages to OUCH requests, and OUCH responses to FIX reports (`docs/reference/fix.md`).
//!
//! ```text
//! request   parses a FIX request            terms       converts it to the instrument's units, or refuses it
//! forward   sends it, or answers it         responses   applies the venue's stream
//! table     the session's orders            report      writes FIX reports
//! ```
//! This file has the queue of requests, and the Account Queries for which they wait.
//!
//! **Invariant:** every request gets exactly one answer. OUCH is silent only about a request that was lost with its connection,
//! and about a cancel or replace of an order that has ended. The first is rejected at the barrier after the next login, the second
//! when the order ends.

mod digits;
mod forward;
mod report;
mod request;
mod responses;
mod table;
mod tag;
mod terms;
#[cfg(test)]
mod tests;

use crate::message::{Message, Reject};
use crate::time::SECOND_NS;
use crate::{Output, Stream};
use forward::{Listing, Wait};
use lockstep_client::request::{
    REQUEST_LENGTH_MAX, encode_account_query, encode_channel_query, encode_open_orders_query,
};
use lockstep_record::event::RestatementMark;
use lockstep_wire::ouch::OptionTag;
use lockstep_wire::ouch::outbound::{AccountQueryResponseView, TradingTermsView};
use report::{Stamp, Stamps};
use request::{MassRequest, Request};
use responses::{Scales, Trade};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, HashMap, VecDeque};
use table::Table;
use terms::{Terms, query_terms};

/// With this many requests waiting, the session stops reading.
const HELD_MAX: usize = 4096;
/// The pause before a restatement that the venue has refused is requested again.
const RETRY_DELAY_NS: u64 = SECOND_NS;

/// The orders of one session. The default is a session without state.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Orders {
    table: Table,
    /// The latest executions, oldest first. Broken Trade repeats neither price nor quantity.
    trades: VecDeque<Trade>,
    /// Requests that have not been forwarded or answered, in order of arrival.
    held: VecDeque<Held>,
    /// Unanswered mass cancels, with their UserRefNums.
    mass_cancels: VecDeque<(u32, MassRequest)>,
    listing: Option<Listing>,
    stamps: Stamps,
    /// The stream from the first order of another OUCH client on. Its reports need a scale, which arrives only after the barrier.
    deferred: Vec<(Stamp, Vec<u8>)>,
    /// Reports are missing, so the state is wrong. The caller must discard it.
    #[serde(skip)]
    pub has_gap: bool,
    /// The table may have missed messages.
    needs_restatement: bool,
    /// The UserRefIdx of the last login's first query, from 1 to 127.
    barrier: u8,
    /// The number of Trading Terms received for requests.
    terms_count: u64,
    /// By the client's name of the instrument. Emptied at each login and day roll, after which a name may mean another one.
    #[serde(skip)]
    terms: HashMap<String, Terms>,
    /// The next UserRefNum; 0 if the day has none left.
    #[serde(skip)]
    next_number: u32,
    #[serde(skip)]
    phase: Phase,
}

/// What the queue of requests is waiting for.
#[derive(Debug, Default)]
enum Phase {
    #[default]
    Login,
    /// The responses to two queries, which follow everything that earlier connections caused. A single UserRefIdx could be
    /// mistaken for that of another OUCH client of this user, whose responses are replayed too.
    Barrier { has_first: bool },
    /// The next UserRefNum, and the start of a restatement if one is needed.
    Number,
    /// The monotonic time at which a restatement is requested again.
    Retry { at_ns: u64 },
    /// The end of the restatement.
    Restatement,
    /// The scales, by symbol, of orders that were not entered here.
    Scales { queries: usize, found: Scales },
    /// The Trading Terms for the first held request.
    Terms { name: String, found: Option<Terms> },
    /// Nothing: requests are forwarded.
    Ready,
}

#[derive(Debug, Serialize, Deserialize)]
struct Held {
    request: Request,
    /// When it arrived, minus the time for which the client had held it.
    since_ns: u64,
    /// `Orders::terms_count` when it arrived. Later terms are current for it.
    terms_count: u64,
    /// The venue has no instrument of the name that it uses.
    has_unknown_symbol: bool,
    may_be_repeated: bool,
}

impl Orders {
    /// Call this after every accepted OUCH login.
    pub fn handle_login(&mut self, session: [u8; 10], stream: Stream, out: &mut Output) {
        self.needs_restatement |= !matches!(stream, Stream::Resumed);
        self.stamps.set_session(session);
        self.terms.clear();
        self.barrier = self.barrier % 127 + 1;
        self.phase = Phase::Barrier { has_first: false };
        for channel in self.barrier_channels() {
            send(out, |bytes| encode_channel_query(channel, bytes));
        }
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
        let since_ns = out.now.unix_ns.saturating_sub(request::resend_delay_ns(message));
        let (terms_count, may_be_repeated) = (self.terms_count, out.client.may_be_repeated(message));
        self.held.push_back(Held { request, since_ns, terms_count, has_unknown_symbol: false, may_be_repeated });
        self.forward_held(out);
        Ok(())
    }

    /// Whether the queue is full, so that no further request may be passed.
    pub fn is_holding(&self) -> bool {
        self.held.len() >= HELD_MAX
    }

    /// Visits every order, so it is not for the order path.
    pub fn has_unanswered(&self) -> bool {
        let is_queued = !self.held.is_empty() || !self.mass_cancels.is_empty() || self.listing.is_some();
        is_queued || self.table.iter().any(|(_, order)| order.has_unanswered())
    }

    /// Retries a restatement, and continues the response to a mass status request.
    pub fn poll(&mut self, out: &mut Output) {
        match self.phase {
            Phase::Retry { at_ns } if out.now.monotonic_ns >= at_ns => {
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

    fn forward_held(&mut self, out: &mut Output) {
        while matches!(self.phase, Phase::Ready)
            && !self.has_gap
            && let Some(held) = self.held.pop_front()
        {
            let Err(wait) = self.forward(&held, out) else { continue };
            if let Wait::Terms(name) = wait {
                query_terms(out, name.as_bytes());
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

    fn handle_terms(&mut self, message: &TradingTermsView) {
        match &mut self.phase {
            Phase::Scales { found, .. } => _ = found.insert(message.symbol(), message.scale()),
            Phase::Terms { found, .. } => {
                self.terms_count += 1;
                *found = Terms::new(message.values(), self.terms_count);
            }
            _ => {}
        }
    }

    fn handle_query_response(&mut self, message: &AccountQueryResponseView, out: &mut Output) {
        let mark = message.appendage().value::<u8>(OptionTag::OPEN_ORDERS);
        let is = |expected: RestatementMark| mark == Some(expected as u8);
        let (channel, [first, second]) = (message.appendage().user_ref_idx(), self.barrier_channels());
        self.phase = match std::mem::take(&mut self.phase) {
            Phase::Restatement if is(RestatementMark::End) => {
                self.has_gap |= !self.table.select(|order| order.is_unconfirmed).is_empty();
                self.needs_restatement = false;
                self.query_scales(out)
            }
            // The restatement of an earlier connection may end at any time.
            phase if is(RestatementMark::End) => phase,
            Phase::Barrier { has_first: true } if channel == second => {
                self.stamps.set_midnight(message.timestamp(), out);
                if self.deferred.is_empty() { self.end_replay(out) } else { self.query_scales(out) }
            }
            Phase::Barrier { .. } => Phase::Barrier { has_first: channel == first },
            Phase::Number if is(RestatementMark::Limited) => {
                Phase::Retry { at_ns: out.now.monotonic_ns + RETRY_DELAY_NS }
            }
            Phase::Number => {
                self.next_number = message.next_user_ref_num();
                if is(RestatementMark::Begin) {
                    self.table.iter_mut().for_each(|order| order.is_unconfirmed = true);
                    Phase::Restatement
                } else {
                    self.query_scales(out)
                }
            }
            Phase::Scales { queries: 1, found } if !self.deferred.is_empty() => {
                self.apply_deferred(&found, out);
                self.end_replay(out)
            }
            Phase::Scales { queries: 1, found } => {
                let orders = self.table.iter_mut().filter(|order| order.scale.is_none());
                orders.for_each(|order| order.scale = found.get(&order.symbol).copied());
                Phase::Ready
            }
            Phase::Scales { queries, found } => Phase::Scales { queries: queries - 1, found },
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

    /// Call this when everything that earlier connections caused has been applied. Returns the phase that follows.
    fn end_replay(&mut self, out: &mut Output) -> Phase {
        self.reject_lost(out);
        self.query_number(out);
        Phase::Number
    }

    /// Returns the phase that follows.
    fn query_scales(&self, out: &mut Output) -> Phase {
        let orders = self.table.iter().filter(|(_, order)| order.scale.is_none());
        let symbols: BTreeSet<_> = orders.map(|(_, order)| order.symbol).chain(self.deferred_symbols()).collect();
        symbols.iter().for_each(|symbol| query_terms(out, symbol));
        if symbols.is_empty() { Phase::Ready } else { Phase::Scales { queries: symbols.len(), found: Scales::new() } }
    }

    fn handle_start_of_day(&mut self, timestamp: u64, out: &Output) {
        self.terms.clear();
        match self.phase {
            // A replayed message can be of any age.
            Phase::Barrier { .. } => self.stamps.clear_midnight(),
            _ => self.stamps.set_midnight(timestamp, out),
        }
    }
}

/// Room for every request of this module, with its options.
const OUCH_LENGTH_MAX: usize = REQUEST_LENGTH_MAX + 64;

/// Sends the OUCH request that `encode` writes.
fn send(out: &mut Output, encode: impl FnOnce(&mut [u8]) -> usize) {
    let mut bytes = [0; OUCH_LENGTH_MAX];
    let length = encode(&mut bytes);
    out.send_ouch(&bytes[..length]);
}
