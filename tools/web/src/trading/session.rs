//! One key's OUCH session, without I/O: it takes requests and the venue's messages, and produces bytes to send.
//!
//! ```text
//! Down ──login──▶ CatchingUp ──restatement begins──▶ Restating ──it ends──▶ Ready
//!  ▲──────────────────────────── the connection ends ─────────────────────────┘
//! ```
//! Requests in flight when a connection ends are never sent again: another process may have taken their retry.

use super::errors;
use super::history::{Change, History, UserRef};
use super::products::Products;
use super::request::Entry;
use super::subscribers::Subscribers;
use crate::rest::Failure;
use lockstep_client::request::{
    encode_balances_query, encode_channel_query, encode_open_orders_query, push_id_and_scale, user_ref_after,
};
use lockstep_record::event::{RejectReason, SystemEventCode};
use lockstep_translator::long_client_id;
use lockstep_translator::terms::{encode_query, push};
use lockstep_wire::ouch::inbound::{CancelOrder, EnterOrder};
use lockstep_wire::ouch::outbound::{AccountQueryResponseView, Balance, TradingTerms};
use lockstep_wire::ouch::{AppendageBuffer, INBOUND_LENGTH_MAX, OptionTag, Outbound};
use lockstep_wire::soup::{FRAME_HEADER_LENGTH, encode_unsequenced};
use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, OnceLock};

/// The most messages of a trading session from which a history is built.
pub const REPLAY_MAX: u64 = 100_000;
/// Each query is journaled, and bots poll. A transfer causes no message, so it shows after this time at the latest.
const BALANCES_AGE_NS_MAX: u64 = 1_000_000_000;

/// Gets a request's response. It stays empty if the connection ends first.
pub type Slot<T> = Arc<OnceLock<Result<T, Failure>>>;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum Phase {
    #[default]
    Down,
    /// The last login has failed, and the next is not due yet.
    Refused(Failure),
    CatchingUp {
        /// No earlier message is a response to this connection.
        live_from: u64,
        /// The channel of this connection's first query, until it has its response. Another instance may have been
        /// logged in after `live_from`.
        marker: Option<u8>,
        /// The venue has refused the restatement for now.
        must_ask: bool,
    },
    Restating,
    Ready,
}

/// The next message of a stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Position {
    pub session_id: u32,
    pub session_name: [u8; 10],
    pub number: u64,
}

/// An order that has been sent, and has no response yet.
struct Entering {
    number: u32,
    symbol: [u8; 8],
    client_oid: Option<([u8; 14], Box<str>)>,
    /// Gets the order's id.
    slot: Slot<u64>,
}

enum Query {
    Terms(Slot<TradingTerms>),
    Balances(Slot<Arc<[Balance]>>, Vec<Balance>),
}

#[derive(Default)]
pub struct Session {
    pub phase: Phase,
    /// Counts the connections that have ended.
    pub epoch: u64,
    pub position: Option<Position>,
    pub history: History,
    pub subscribers: Subscribers,
    /// SoupBinTCP packets to send.
    pub output: Vec<u8>,
    /// From this message on, the open orders must be restated. That keeps their terms in the part of the stream that
    /// the next process reads, however old they are.
    restate_at: u64,
    next_number: u32,
    entering: VecDeque<Entering>,
    queries: VecDeque<Query>,
    /// By symbol: the terms that this connection has received today.
    terms: HashMap<[u8; 8], TradingTerms>,
    /// The last query, with its monotonic time. `None` once an order has changed.
    balances: Option<(u64, Slot<Arc<[Balance]>>)>,
    changes: Vec<Change>,
}

impl Session {
    pub fn new(subscribers: Subscribers) -> Self {
        Self { subscribers, ..Self::default() }
    }

    /// Drops the history, because the stream does not continue it.
    pub fn restart(&mut self, reason: &str) {
        self.history = History::default();
        self.subscribers.interrupt(reason);
    }

    /// The stream continues at `position`. The messages before `live_from` precede the login. `marker` is a random
    /// channel other than 0.
    pub fn handle_login(&mut self, position: Position, live_from: u64, marker: u8) {
        self.position = Some(position);
        self.phase = Phase::CatchingUp { live_from, marker: Some(marker), must_ask: false };
        self.send(|bytes| encode_channel_query(marker, bytes));
        self.send(encode_open_orders_query);
    }

    pub fn handle_disconnect(&mut self) {
        self.phase = Phase::Down;
        self.epoch += 1;
        self.output.clear();
        self.entering.clear();
        self.queries.clear();
        self.terms.clear();
        self.balances = None;
    }

    /// Call it about once a second.
    pub fn handle_tick(&mut self) {
        if let Phase::CatchingUp { must_ask: must_ask @ true, .. } = &mut self.phase {
            *must_ask = false;
            self.send(encode_open_orders_query);
        }
        let is_due = self.position.is_some_and(|it| it.number >= self.restate_at);
        if self.phase == Phase::Ready && is_due && self.history.live_count() != 0 {
            self.send(encode_open_orders_query);
        }
    }

    /// Takes a message of the current connection's stream.
    pub fn handle_message(&mut self, number: u64, payload: &[u8], products: &Products) {
        if let Some(position) = &mut self.position {
            position.number = number + 1;
        }
        // A later release may send messages that this one does not know.
        let Ok(message) = Outbound::parse(payload) else { return };
        self.history.handle(&message, payload, products, &mut self.changes);
        match &mut self.phase {
            Phase::CatchingUp { live_from, marker: marker @ Some(_), .. } => {
                let is_response = number >= *live_from && matches!(message, Outbound::AccountQueryResponse(_));
                marker.take_if(|channel| is_response && *channel == message.appendage().user_ref_idx());
            }
            _ => self.handle_response(&message),
        }
        self.publish();
    }

    /// Takes a message from the end of an earlier trading session.
    pub fn handle_earlier_message(&mut self, payload: &[u8], products: &Products) {
        if let Ok(message) = Outbound::parse(payload) {
            self.history.handle(&message, payload, products, &mut self.changes);
            self.publish();
        }
    }

    fn publish(&mut self) {
        for change in self.changes.drain(..) {
            self.balances = None;
            self.subscribers.publish(change, &self.history);
        }
        self.history.trim();
    }

    fn handle_response(&mut self, message: &Outbound<'_>) {
        let is_own = message.appendage().user_ref_idx() == 0;
        match (message, self.queries.front_mut()) {
            (Outbound::Accepted(it), _) if is_own => self.acknowledge(it.user_ref_num(), Ok(it.order_reference().0)),
            (Outbound::Rejected(it), _) if is_own => {
                if it.reason() == RejectReason::ScaleMismatch as u16 {
                    self.terms.clear();
                }
                self.acknowledge(it.user_ref_num(), Err(errors::rejected(it.reason())));
            }
            (Outbound::TradingTerms(it), Some(Query::Terms(slot))) => {
                self.terms.insert(it.symbol(), it.values());
                let _ = slot.set(Ok(it.values()));
            }
            (Outbound::Balance(it), Some(Query::Balances(_, balances))) => balances.push(it.values()),
            (Outbound::AccountQueryResponse(it), _) => self.handle_query_response(it),
            (Outbound::SystemEvent(it), _) if it.code() == SystemEventCode::StartOfDay as u8 => {
                self.terms.clear();
                self.restate_at = 0;
            }
            _ => {}
        }
    }

    fn acknowledge(&mut self, number: u32, result: Result<u64, Failure>) {
        let index = self.entering.iter().position(|it| it.number == number);
        let Some(entering) = index.and_then(|index| self.entering.remove(index)) else { return };
        if let Some(order) = result.as_ref().ok().and_then(|id| self.history.get_mut(*id)) {
            order.client_oid = entering.client_oid.map(|(_, text)| text);
        }
        let _ = entering.slot.set(result);
    }

    fn handle_query_response(&mut self, response: &AccountQueryResponseView<'_>) {
        let options = response.appendage();
        let mark = options.value::<u8>(OptionTag::OPEN_ORDERS);
        if let (Some(b'B' | b'E'), Some(position)) = (mark, self.position) {
            self.restate_at = position.number + REPLAY_MAX / 2;
        }
        match (&mut self.phase, mark) {
            (Phase::CatchingUp { must_ask, .. }, Some(b'L')) => *must_ask = true,
            (Phase::CatchingUp { .. }, Some(b'B')) => {
                self.phase = Phase::Restating;
                self.next_number = response.next_user_ref_num();
                self.history.begin_restatement();
            }
            (Phase::Restating, Some(b'E')) => {
                self.phase = Phase::Ready;
                self.history.end_restatement(&mut self.changes);
                self.publish();
                self.subscribers.confirm(&self.history);
            }
            (Phase::Ready, None) => match self.queries.pop_front() {
                Some(Query::Terms(slot)) => drop(slot.set(Err(errors::product_not_found()))),
                Some(Query::Balances(slot, _)) if options.value::<u8>(OptionTag::BALANCES) == Some(b'L') => {
                    let _ = slot.set(Err(errors::rate_limited("the venue limits queries of balances")));
                }
                Some(Query::Balances(slot, balances)) => drop(slot.set(Ok(balances.into()))),
                None => {}
            },
            _ => {}
        }
    }

    fn send(&mut self, encode: impl FnOnce(&mut [u8]) -> usize) {
        let mut message = [0; INBOUND_LENGTH_MAX];
        let length = encode(&mut message);
        let start = self.output.len();
        self.output.resize(start + FRAME_HEADER_LENGTH + length, 0);
        encode_unsequenced(&message[..length], &mut self.output[start..]);
    }
}

/// The requests, which need the phase `Ready`.
impl Session {
    /// The order that has this ClOrdID: accepted, or still in flight.
    pub fn find(&self, client_id: &[u8; 14]) -> Option<Slot<u64>> {
        let accepted = self.history.find(client_id).map(|id| Arc::new(OnceLock::from(Ok(id))));
        let has_id = |it: &&Entering| it.client_oid.as_ref().is_some_and(|(own, _)| own == client_id);
        accepted.or_else(|| self.entering.iter().find(has_id).map(|it| Arc::clone(&it.slot)))
    }

    /// The orders that are live or in flight.
    pub fn open_count(&self) -> usize {
        self.history.live_count() + self.entering.len()
    }

    /// Sends an order, unless one has this `client_oid` already. Returns the slot of either.
    pub fn enter(&mut self, entry: &Entry, client_oid: Option<&str>) -> Slot<u64> {
        assert!(self.phase == Phase::Ready, "the history is complete");
        let client_oid = client_oid.map(|text| (lockstep_translator::wire_client_id(text), Box::from(text)));
        if let Some(slot) = client_oid.as_ref().and_then(|(client_id, _)| self.find(client_id)) {
            return slot;
        }
        while self.history.is_live(UserRef { channel: 0, number: self.next_number }) {
            self.next_number = user_ref_after(self.next_number);
        }
        let number = self.next_number;
        self.next_number = user_ref_after(number);
        let order = EnterOrder {
            user_ref_num: number,
            side: if entry.is_buy { b'B' } else { b'S' },
            quantity: entry.quantity,
            symbol: entry.symbol,
            price: entry.instructions.wire_price(),
            time_in_force: entry.instructions.wire_time_in_force(),
            display: b'Y',
            capacity: b'P',
            intermarket_sweep: b'N',
            cross_type: b'N',
            client_order_id: client_oid.as_ref().map_or([b' '; 14], |(client_id, _)| *client_id),
        };
        let mut options = entry.instructions.options(false);
        let long_id = client_oid.as_ref().map(|(client_id, text)| long_client_id(text, client_id));
        push_id_and_scale(&mut options, &long_id.unwrap_or_default(), Some(entry.scale));
        self.send(|bytes| order.encode(options.appendage(), bytes));
        let slot = Slot::default();
        self.entering.push_back(Entering { number, symbol: entry.symbol, client_oid, slot: Arc::clone(&slot) });
        slot
    }

    /// Sends the cancel of a live order, once for each connection.
    pub fn cancel(&mut self, id: u64) {
        if let Some(order) = self.history.get_mut(id).filter(|order| !order.is_done() && !order.is_canceling) {
            order.is_canceling = true;
            let user_ref = order.user_ref;
            self.send_cancel(user_ref);
        }
    }

    /// Cancels the orders that are in flight, in one instrument or all. Returns their slots.
    pub fn cancel_entering(&mut self, symbol: Option<[u8; 8]>) -> Vec<Slot<u64>> {
        let entering = self.entering.iter().filter(|it| symbol.is_none_or(|symbol| symbol == it.symbol));
        let (numbers, slots): (Vec<_>, Vec<_>) = entering.map(|it| (it.number, Arc::clone(&it.slot))).unzip();
        numbers.into_iter().for_each(|number| self.send_cancel(UserRef { channel: 0, number }));
        slots
    }

    fn send_cancel(&mut self, user_ref: UserRef) {
        let mut options = AppendageBuffer::new();
        if user_ref.channel != 0 {
            push(&mut options, OptionTag::USER_REF_IDX, user_ref.channel);
        }
        self.send(|bytes| {
            CancelOrder { user_ref_num: user_ref.number, quantity: 0 }.encode(options.appendage(), bytes)
        });
    }

    /// The terms that this connection has last received today. They may have changed since.
    pub fn known_terms(&self, symbol: [u8; 8]) -> Option<TradingTerms> {
        self.terms.get(&symbol).copied()
    }

    pub fn query_terms(&mut self, symbol: [u8; 8]) -> Slot<TradingTerms> {
        let slot = Slot::default();
        self.queries.push_back(Query::Terms(Arc::clone(&slot)));
        self.send(|bytes| encode_query(Some(&symbol), false, bytes));
        slot
    }

    /// Returns the slot of a recent query if no order has changed since.
    pub fn query_balances(&mut self, now_ns: u64) -> Slot<Arc<[Balance]>> {
        if let Some((_, slot)) = self.balances.as_ref().filter(|(sent_ns, _)| now_ns < sent_ns + BALANCES_AGE_NS_MAX) {
            return Arc::clone(slot);
        }
        let slot = Slot::default();
        self.queries.push_back(Query::Balances(Arc::clone(&slot), Vec::new()));
        self.balances = Some((now_ns, Arc::clone(&slot)));
        self.send(encode_balances_query);
        slot
    }
}
