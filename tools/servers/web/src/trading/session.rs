//! One key's OUCH session, without I/O: it takes requests and the venue's messages, and produces bytes to send.
//!
//! ```text
//! Down ──login──▶ CatchingUp ──restatement begins──▶ Restating ──it ends──▶ Ready ──▶ Leaving
//!  ▲──────────────────────────── the connection ends ─────────────────────────┴──────────┘
//! ```
//! Requests in flight when a connection ends are never sent again: another process may have taken their retry.

use super::errors;
use super::history::{Change, Firm, Gap, History, Resumption, StreamPosition, Watch, is_start_of_day};
use super::products::{LastTrade, Products};
use super::request::Entry;
use super::rows::{ClientId, OrderTerms, Requested, UserRef};
use super::subscribers::Subscribers;
use crate::rest::Failure;
use lockstep_client::request::{
    encode_balances_query, encode_channel_query, encode_open_orders_query, push_id_and_scale, user_ref_after,
};
use lockstep_record::event::{RejectReason, RestatementMark, WithheldBalances};
use lockstep_record::ouch::{capacity, cross, display, flag, open_orders, side};
use lockstep_server_common::translator::long_client_id;
use lockstep_server_common::translator::terms::{encode_query, push};
use lockstep_wire::ouch::inbound::{AccountQuery, CancelOrder, EnterOrder};
use lockstep_wire::ouch::outbound::{AccountQueryResponseView, Balance, FirmSession, TradingTerms};
use lockstep_wire::ouch::{AppendageBuffer, INBOUND_LENGTH_MAX, OptionTag, Outbound};
use lockstep_wire::soup::{FRAME_HEADER_LENGTH, encode_unsequenced};
use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, OnceLock};

const MESSAGES_MISSING: &str = "messages are missing: fetch your orders and fills, and subscribe again";
/// How long balances are cached, because each query is journaled, and bots poll. A transfer causes no message, so it
/// shows after this time at the latest.
const BALANCES_AGE_NS_MAX: u64 = 1_000_000_000;

/// Gets a request's response. It stays empty if the connection ends first.
pub type Slot<T> = Arc<OnceLock<Result<T, Failure>>>;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum Phase {
    #[default]
    Down,
    /// The last login has failed, and the next is not due yet.
    Refused(Failure),
    /// The key is logged in, and reads the messages that precede the restatement.
    CatchingUp {
        /// The end of the stream at the login. No earlier message is a response to this connection.
        live_from: u64,
        /// The channel of this connection's first query, until it has its response. Another instance may have been
        /// logged in after `live_from`.
        marker: Option<u8>,
        /// The venue has refused the restatement for now, so the next tick requests it again.
        must_ask: bool,
    },
    /// The venue lists the open orders.
    Restating,
    /// The history is up to date, and requests may be sent.
    Ready,
    /// The session takes no new request, and the connection ends when all earlier ones have their responses.
    Leaving,
}

/// The order that has a `client_oid`.
pub enum Found {
    /// The order is in flight, live, or has just ended.
    InMemory(Slot<Watch>),
    /// The order has ended, and only the database has more than this id.
    Stored(u64),
}

/// An order that has been sent, and has no response yet.
struct Entering {
    number: u32,
    symbol: [u8; 8],
    client_oid: Option<(ClientId, Box<str>)>,
    terms: OrderTerms,
    requested: Requested,
    slot: Slot<Watch>,
}

/// A query that has been sent. The venue responds in order, and ends each response with an Account Query Response.
enum Query {
    Terms(Slot<TradingTerms>),
    Balances(Slot<Arc<[Balance]>>, Vec<Balance>),
    /// The slot gets `None` if the venue limits such queries for the moment.
    Firm(Slot<Option<Firm>>, Vec<FirmSession>),
    /// The last request of a connection.
    Last,
}

struct CachedBalances {
    /// The monotonic time of the query.
    sent_ns: u64,
    slot: Slot<Arc<[Balance]>>,
}

#[derive(Default)]
pub struct Session {
    pub phase: Phase,
    /// Counts the connections that have ended.
    pub epoch: u64,
    pub history: History,
    pub subscribers: Subscribers,
    /// SoupBinTCP packets to send.
    pub output: Vec<u8>,
    /// The gap that the last login has found, until it is reported.
    pub new_gap: Option<Gap>,
    /// The products whose ids the orders in memory and the subscriptions have.
    products: Arc<Products>,
    /// The open orders are restated each day. That keeps their terms in the days from which a history can be rebuilt.
    is_restatement_due: bool,
    /// By symbol: this connection's last trade, which the market data may not have yet.
    last_trades: HashMap<[u8; 8], LastTrade>,
    /// The UserRefNum of the next order, unless a live order has it.
    next_number: u32,
    entering: VecDeque<Entering>,
    queries: VecDeque<Query>,
    /// By symbol: the terms that this connection has received today.
    terms: HashMap<[u8; 8], TradingTerms>,
    /// The last query of the balances. `None` once an order has changed.
    balances: Option<CachedBalances>,
    /// What the current message has changed. It is empty between messages.
    changes: Vec<Change>,
}

impl Session {
    pub fn new(subscribers: Subscribers) -> Self {
        Self { subscribers, ..Self::default() }
    }

    /// Continues with another history than the one that the subscribers have followed.
    pub fn restart(&mut self, history: History) {
        assert!(self.phase != Phase::Ready, "a history is complete only after a login");
        self.history = history;
        self.history.follow_renames(&self.products);
        self.subscribers.interrupt(MESSAGES_MISSING);
    }

    /// Takes the present products. Call it before anything that uses a product's id.
    pub fn follow_products(&mut self, products: &Arc<Products>) {
        if products.revision > self.products.revision {
            self.history.follow_renames(products);
            self.subscribers.end_renamed(&self.products, products);
            self.products = Arc::clone(products);
        }
    }

    /// Continues after messages that cannot be read, and ends the subscriptions that would miss them.
    pub fn skip_to(&mut self, resumption: &Resumption) {
        self.history.skip_to(resumption);
        self.subscribers.interrupt(MESSAGES_MISSING);
    }

    /// A random channel from 1 to 255, for [`Self::handle_login`].
    pub fn random_marker() -> u8 {
        (RandomState::new().hash_one(()) % 255) as u8 + 1
    }

    /// Begins a connection, and requests the restatement. The messages before `live_from` precede the login. `marker`
    /// is a random channel other than 0.
    pub fn handle_login(&mut self, live_from: u64, marker: u8) {
        self.phase = Phase::CatchingUp { live_from, marker: Some(marker), must_ask: false };
        self.send(|bytes| encode_channel_query(marker, bytes));
        self.send(encode_open_orders_query);
    }

    /// Discards all state of the connection. The slots of requests in flight stay empty.
    pub fn handle_disconnect(&mut self) {
        self.phase = Phase::Down;
        self.epoch += 1;
        self.output.clear();
        self.entering.clear();
        self.queries.clear();
        self.terms.clear();
        self.last_trades.clear();
        self.balances = None;
    }

    /// Ends the connection without leaving a request in doubt. The venue responds in order.
    pub fn leave(&mut self) {
        if self.phase == Phase::Ready {
            self.phase = Phase::Leaving;
            self.queries.push_back(Query::Last);
            self.send(|bytes| encode_query(None, false, bytes));
        }
    }

    /// Requests a restatement if one was refused or is due. Call it about once a second.
    pub fn handle_tick(&mut self) {
        if let Phase::CatchingUp { must_ask, .. } = &mut self.phase
            && *must_ask
        {
            *must_ask = false;
            self.send(encode_open_orders_query);
        }
        if self.phase == Phase::Ready && self.is_restatement_due && self.history.live_count() != 0 {
            self.send(encode_open_orders_query);
        }
    }

    /// Takes the stream's next message. Before a login, that is one of an earlier trading session.
    pub fn handle_message(&mut self, position: StreamPosition, payload: &[u8], products: &Products) {
        let Some(message) = self.history.handle(position, payload, products, &mut self.changes) else { return };
        match &mut self.phase {
            Phase::Down | Phase::Refused(_) => {}
            Phase::CatchingUp { live_from, marker, .. } if marker.is_some() => {
                // Up to the response on the marker's channel, all responses are to earlier connections.
                let is_response = position.number >= *live_from && matches!(message, Outbound::AccountQueryResponse(_));
                if is_response && *marker == Some(message.appendage().user_ref_idx()) {
                    *marker = None;
                }
            }
            _ => self.handle_response(&message),
        }
        self.publish_changes(products.partition);
    }

    /// Passes the last message's changes to the subscribers, and updates the caches that they affect.
    fn publish_changes(&mut self, partition: u8) {
        for change in self.changes.drain(..) {
            self.balances = None;
            match &change {
                Change::Filled(fill) if self.phase == Phase::Ready => {
                    self.last_trades.insert(fill.product.symbol, LastTrade { id: fill.trade_id, price: fill.price });
                }
                Change::Broken { .. } => self.last_trades.clear(),
                _ => {}
            }
            self.subscribers.publish(&change, &self.history, partition);
        }
    }

    /// Passes a message of this connection to the request that waits for it, if any.
    fn handle_response(&mut self, message: &Outbound<'_>) {
        // The API enters all its orders on channel 0.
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
            (Outbound::FirmSession(it), Some(Query::Firm(_, sessions))) => sessions.push(it.values()),
            (Outbound::AccountQueryResponse(it), _) => self.handle_query_response(it),
            _ if is_start_of_day(message) => {
                self.terms.clear();
                self.is_restatement_due = true;
            }
            _ => {}
        }
    }

    /// Completes the order in flight that has this UserRefNum. `result` is the order's id, or its rejection.
    fn acknowledge(&mut self, number: u32, result: Result<u64, Failure>) {
        let Some(index) = self.entering.iter().position(|entering| entering.number == number) else { return };
        let entering = self.entering.remove(index).expect("the index has just been found");
        let id = match result {
            Ok(id) => id,
            Err(rejection) => {
                let _ = entering.slot.set(Err(rejection));
                return;
            }
        };
        // A retry is compared with the request, of which Accepted repeats only a part.
        let order = self.history.live_mut(id).expect("the history has just added the order");
        order.client_oid = entering.client_oid.map(|(_, text)| text);
        order.terms = entering.terms;
        order.requested = Some(entering.requested);
        let watch = self.history.watch(id).expect("the order is live");
        let _ = entering.slot.set(Ok(watch.clone()));
    }

    /// Handles an Account Query Response, which either marks a step of a restatement, or ends the oldest query.
    fn handle_query_response(&mut self, response: &AccountQueryResponseView<'_>) {
        let options = response.appendage();
        let letter = options.value::<u8>(OptionTag::OPEN_ORDERS);
        let mark = letter.and_then(RestatementMark::from_u8);
        if mark == Some(RestatementMark::Begin) {
            self.is_restatement_due = false;
        }
        // A read-only key has no open orders, so it requests no restatement beside this query.
        let ends_query = letter.is_none() || matches!(self.queries.front(), Some(Query::Firm(..)));
        match (&mut self.phase, mark) {
            (Phase::CatchingUp { must_ask, .. }, Some(RestatementMark::Limited)) => *must_ask = true,
            (Phase::CatchingUp { .. }, Some(RestatementMark::Begin)) => {
                self.phase = Phase::Restating;
                self.next_number = response.next_user_ref_num();
                self.history.begin_restatement();
            }
            (Phase::Restating, Some(RestatementMark::End)) => self.end_restatement(),
            (Phase::Ready | Phase::Leaving, _) if ends_query => match self.queries.pop_front() {
                Some(Query::Terms(slot)) => {
                    // If the instrument exists, its Trading Terms have filled the slot, and this has no effect.
                    let _ = slot.set(Err(errors::product_not_found()));
                }
                Some(Query::Balances(slot, _))
                    if options.value::<u8>(OptionTag::BALANCES) == Some(WithheldBalances::Limited as u8) =>
                {
                    let _ = slot.set(Err(errors::rate_limited("the venue limits queries of balances")));
                }
                Some(Query::Balances(slot, balances)) => {
                    let _ = slot.set(Ok(balances.into()));
                }
                Some(Query::Firm(slot, sessions)) => {
                    let _ = slot.set(self.listed_firm(sessions, mark));
                }
                Some(Query::Last) => self.phase = Phase::Down,
                None => {}
            },
            _ => {}
        }
    }

    /// The result of a query of the firm's sessions, whose response has just arrived with `mark`.
    fn listed_firm(&self, sessions: Vec<FirmSession>, mark: Option<RestatementMark>) -> Result<Option<Firm>, Failure> {
        let progress = &self.history.progress;
        let session_name = progress.position.expect("the response is a message").session_name;
        match mark {
            Some(RestatementMark::End) => {
                Ok(Some(Firm { sessions, session_name, date: progress.date, time_ns: progress.time_ns }))
            }
            Some(RestatementMark::Limited) => Ok(None),
            Some(_) => Err(errors::firm_unknown("the firm has more than 4096 sessions, or this one may enter orders")),
            None => Err(errors::firm_unknown("the operator has not activated the feature corrections_0_5")),
        }
    }

    /// Completes the login, and confirms the subscriptions that have waited for it.
    fn end_restatement(&mut self) {
        self.phase = Phase::Ready;
        let live_count_before = self.history.live_count();
        self.new_gap = self.history.end_restatement();
        let have_orders_ended_in_gap = self.history.live_count() != live_count_before;
        if have_orders_ended_in_gap {
            self.subscribers.interrupt(MESSAGES_MISSING);
        }
        self.subscribers.confirm(&self.history);
    }

    /// Takes the next UserRefNum that no live order has.
    fn take_number(&mut self) -> u32 {
        while self.history.is_live(UserRef { channel: 0, number: self.next_number }) {
            self.next_number = user_ref_after(self.next_number);
        }
        let number = self.next_number;
        self.next_number = user_ref_after(number);
        number
    }

    /// Appends one OUCH message to `output`. `encode` writes it, and returns its length.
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
    pub fn find(&self, client_id: &ClientId) -> Option<Found> {
        if let Some(id) = self.history.find(client_id) {
            return Some(match self.history.watch(id) {
                Some(watch) => Found::InMemory(Arc::new(OnceLock::from(Ok(watch.clone())))),
                None => Found::Stored(id),
            });
        }
        for entering in &self.entering {
            if let Some((own_id, _)) = &entering.client_oid
                && own_id == client_id
            {
                return Some(Found::InMemory(Arc::clone(&entering.slot)));
            }
        }
        None
    }

    pub fn last_trade(&self, symbol: [u8; 8]) -> Option<LastTrade> {
        self.last_trades.get(&symbol).copied()
    }

    /// The orders that are live or in flight.
    pub fn open_count(&self) -> usize {
        self.history.live_count() + self.entering.len()
    }

    /// Sends an order, unless one has this `client_oid` already. Returns the new or the existing order.
    pub fn enter(&mut self, entry: &Entry, client_oid: Option<&str>) -> Found {
        assert!(self.phase == Phase::Ready, "the history is complete");
        let client_oid =
            client_oid.map(|text| (lockstep_server_common::translator::wire_client_id(text), Box::from(text)));
        if let Some((client_id, _)) = &client_oid
            && let Some(found) = self.find(client_id)
        {
            return found;
        }
        let number = self.take_number();
        let order = EnterOrder {
            user_ref_num: number,
            side: if entry.is_buy { side::BUY } else { side::SELL },
            quantity: entry.quantity.0,
            symbol: entry.symbol,
            price: entry.instructions.wire_price(),
            time_in_force: entry.instructions.wire_time_in_force(),
            display: display::VISIBLE,
            capacity: capacity::PRINCIPAL,
            intermarket_sweep: flag::NO,
            cross_type: cross::CONTINUOUS,
            client_order_id: client_oid.as_ref().map_or([b' '; 14], |(client_id, _)| *client_id),
        };
        let mut options = entry.instructions.options(false);
        let long_id = client_oid.as_ref().map(|(client_id, text)| long_client_id(text, client_id));
        push_id_and_scale(&mut options, &long_id.unwrap_or_default(), Some(entry.scale));
        self.send(|bytes| order.encode(options.appendage(), bytes));
        let slot = Slot::default();
        self.entering.push_back(Entering {
            number,
            symbol: entry.symbol,
            client_oid,
            terms: OrderTerms::new(entry.is_buy, &entry.instructions),
            requested: entry.requested,
            slot: Arc::clone(&slot),
        });
        Found::InMemory(slot)
    }

    /// Sends the cancel of a live order, once for each connection.
    pub fn cancel(&mut self, id: u64) {
        if let Some(user_ref) = self.history.begin_cancel(id) {
            self.send_cancel(user_ref);
        }
    }

    /// Cancels the orders that are in flight, in one instrument or all. Returns their slots.
    pub fn cancel_entering(&mut self, symbol: Option<[u8; 8]>) -> Vec<Slot<Watch>> {
        let entering = self.entering.iter().filter(|it| symbol.is_none_or(|symbol| symbol == it.symbol));
        let (numbers, slots): (Vec<_>, Vec<_>) = entering.map(|it| (it.number, Arc::clone(&it.slot))).unzip();
        for number in numbers {
            self.send_cancel(UserRef { channel: 0, number });
        }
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

    /// Sends a query of the sessions of a read-only key's firm.
    pub fn query_firm(&mut self) -> Slot<Option<Firm>> {
        let slot = Slot::default();
        self.queries.push_back(Query::Firm(Arc::clone(&slot), Vec::new()));
        let mut options = AppendageBuffer::new();
        push(&mut options, OptionTag::OPEN_ORDERS, open_orders::FIRM_SESSIONS);
        self.send(|bytes| AccountQuery {}.encode(options.appendage(), bytes));
        slot
    }

    /// Sends a query of the balances, or returns the slot of a recent one if no order has changed since.
    pub fn query_balances(&mut self, now_ns: u64) -> Slot<Arc<[Balance]>> {
        if let Some(cached) = &self.balances
            && now_ns < cached.sent_ns + BALANCES_AGE_NS_MAX
        {
            return Arc::clone(&cached.slot);
        }
        let slot = Slot::default();
        self.queries.push_back(Query::Balances(Arc::clone(&slot), Vec::new()));
        self.balances = Some(CachedBalances { sent_ns: now_ns, slot: Arc::clone(&slot) });
        self.send(encode_balances_query);
        slot
    }
}
