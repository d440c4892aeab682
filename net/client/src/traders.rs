//! Runs many traders on one network driver and one thread. [`Trader`] makes all decisions.

use crate::client::{Client, Listener, SendError};
use crate::clock::{Clock, TimeSource};
use crate::orders::Change;
use crate::outbox::MESSAGE_LENGTH_MAX;
use crate::request::{
    LimitOrder, REQUEST_LENGTH_MAX, TimeInForce, encode_account_query, encode_cancel, enter_order, push_firm,
    push_id_and_scale, replace_order, spend_order,
};
use crate::session::{CURRENT_SESSION, SessionEnd};
use crate::trader::{Phase, Trader, TraderError, TraderLimits};
use lockstep_net::{Driver, EpollDriver, Limits, NetError};
use lockstep_record::{Amount, ClientOrderId, Price, Quantity, Scale, Side, StreamNumber};
use lockstep_wire::ouch::AppendageBuffer;
use lockstep_wire::ouch::inbound::{EnterOrder, ReplaceOrder};
use lockstep_wire::soup::Login;
use std::net::SocketAddr;
use std::time::Duration;
use thiserror::Error;

/// How long [`Traders::quote`] enters no order after a refusal, in ns.
const QUOTE_PAUSE_NS: u64 = 1_000_000_000;

/// Why a request was not sent. It was not stored either.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum RequestError {
    /// The trader is disconnected or still recovering.
    #[error("trader {trader} is not ready: it is {phase:?}")]
    NotReady {
        /// The index from [`Traders::add`].
        trader: usize,
        /// Any phase but `Ready`.
        phase: Phase,
    },
    /// The connection could not accept the message.
    #[error(transparent)]
    Send(#[from] SendError),
    /// The trader's outbox could not store the request.
    #[error(transparent)]
    Trader(#[from] TraderError),
}

/// A displayed limit order. The trader assigns its UserRefNum.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct NewOrder {
    /// A sell is sent as `S`, never as a short sale.
    pub side: Side,
    /// In the instrument's units: a multiple of its lot size, up to its largest quantity.
    pub quantity: Quantity,
    /// Padded right with spaces; see [`symbol`](crate::request::symbol).
    pub symbol: [u8; 8],
    /// A multiple of the instrument's tick size, or [`Price::MARKET`].
    pub price: Price,
    /// How long the order lives.
    pub time_in_force: TimeInForce,
    /// The scale from which `price` and `quantity` were calculated. If the instrument has another one when the order
    /// arrives, it is rejected. State it unless the units are constants of the program.
    pub scale: Option<Scale>,
    /// The caller's name for the order, or [`ClientOrderId::NONE`]. This and `scale` are ignored by a venue without
    /// the feature `corrections_0_4`.
    pub client_order_id: ClientOrderId,
    /// A broker's customer, or a permitted firm; see [`firm_code`](crate::request::firm_code).
    /// `None` is the session's own firm, which a broker must name too.
    pub firm: Option<[u8; 4]>,
}

impl NewOrder {
    /// A day order, without a scale, an id or a firm.
    pub fn day(side: Side, quantity: Quantity, symbol: [u8; 8], price: Price) -> Self {
        Self {
            side,
            quantity,
            symbol,
            price,
            time_in_force: TimeInForce::Day,
            scale: None,
            client_order_id: ClientOrderId::NONE,
            firm: None,
        }
    }
}

/// A set of traders on one driver.
#[allow(missing_debug_implementations)]
pub struct Traders<D, C = Clock> {
    client: Client<D, C>,
    traders: Vec<Trader>,
    /// By trader: [`Self::quote`] enters no order before this time.
    quote_ns: Vec<u64>,
    limits: TraderLimits,
    retains_ended: bool,
}

impl Traders<EpollDriver> {
    /// One trader, with index 0, that begins to log in over the kernel's network and follows the
    /// leader among `nodes`.
    ///
    /// Panics if `nodes` is empty.
    pub fn open(nodes: &[SocketAddr], login: Login) -> Result<Self, NetError> {
        let limits = Limits { connections_max: 8, ..Limits::default() };
        let mut traders = Self::new(EpollDriver::new(&limits)?, TraderLimits::default(), false);
        traders.add(login);
        traders.follow_leader(nodes);
        traders.connect(nodes[0])?;
        Ok(traders)
    }
}

impl<D: Driver> Traders<D> {
    /// Creates traders that use the system's clock.
    pub fn new(driver: D, limits: TraderLimits, retains_ended: bool) -> Self {
        Self::with_clock(driver, Clock::start(), limits, retains_ended)
    }
}

impl<D: Driver, C: TimeSource> Traders<D, C> {
    /// Creates traders with the given clock. With `retains_ended`, they also retain ended orders.
    pub fn with_clock(driver: D, clock: C, limits: TraderLimits, retains_ended: bool) -> Self {
        Self { client: Client::new(driver, clock), traders: Vec::new(), quote_ns: Vec::new(), limits, retains_ended }
    }

    /// Adds a trader and returns its index. It requests its stream from number 1, regardless of
    /// `login.number`, because it must see all orders. If the venue has trimmed the stream, it has
    /// its open orders restated instead.
    pub fn add(&mut self, login: Login) -> usize {
        self.traders.push(Trader::new(self.limits, self.retains_ended));
        self.quote_ns.push(0);
        self.client.add(Login { number: 1, ..login })
    }

    /// The traders, indexed by the value that [`Self::add`] returned.
    pub fn traders(&self) -> &[Trader] {
        &self.traders
    }

    /// See [`Client::follow_leader`]. After a failover, each trader resolves its requests in doubt.
    pub fn follow_leader(&mut self, nodes: &[SocketAddr]) {
        self.client.follow_leader(nodes);
    }

    /// See [`Client::leader`].
    pub fn leader(&self) -> Option<SocketAddr> {
        self.client.leader()
    }

    /// Connects every trader that has no connection.
    pub fn connect(&mut self, address: SocketAddr) -> Result<(), NetError> {
        for trader in 0..self.traders.len() {
            if self.is_down(trader) {
                self.client.connect(trader, address)?;
            }
        }
        Ok(())
    }

    /// Makes the next connections replay the day from the first message, so that every message is
    /// verified against the history.
    pub fn rewind(&mut self) {
        (0..self.traders.len()).for_each(|trader| self.client.rewind(trader, 1));
    }

    /// Begins a new trading day for every trader, at message 1. Call it while no trader is connected. Returns how many
    /// orders of the old day were still open.
    pub fn begin_day(&mut self) -> usize {
        self.rewind();
        (0..self.traders.len()).for_each(|trader| self.client.follow_session(trader, CURRENT_SESSION));
        self.traders.iter_mut().map(Trader::begin_day).sum()
    }

    /// Returns whether every trader is in [`Phase::Ready`].
    pub fn are_ready(&self) -> bool {
        self.traders.iter().all(|trader| trader.phase() == Phase::Ready)
    }

    /// Returns whether [`Self::is_down`] holds for every trader.
    pub fn are_down(&self) -> bool {
        (0..self.traders.len()).all(|trader| self.is_down(trader))
    }

    /// Returns whether a trader's connection has ended and this was reported.
    pub fn is_down(&self, trader: usize) -> bool {
        !self.client.is_connected(trader)
    }

    /// Number of unacknowledged requests over all traders.
    pub fn unanswered_count(&self) -> usize {
        self.traders.iter().map(|trader| trader.outbox().len()).sum()
    }

    /// Runs one duty cycle: handles messages, heartbeats and resends, then flushes. `observe` gets every change of
    /// every trader's orders. After a login these include the replayed orders of the user's other connections.
    pub fn poll(&mut self, observe: &mut dyn FnMut(usize, &Change)) -> Result<usize, TraderError> {
        let mut adapter = Adapter {
            traders: &mut self.traders,
            quote_ns: &mut self.quote_ns,
            observe: &mut *observe,
            error: None,
            trimmed: Vec::new(),
        };
        let work = self.client.poll(&mut adapter);
        let Adapter { error, trimmed, .. } = adapter;
        for (trader, first_available) in trimmed {
            // Without a free socket the trader stays down, and `connect` can be called again.
            let _ = self.client.skip_trimmed(trader, first_available);
        }
        for trader in 0..self.traders.len() {
            self.send_account_query(trader);
            self.resend(trader, observe);
        }
        self.client.flush();
        error.map_or(Ok(work), Err)
    }

    /// Blocks until something may have arrived, or until `at_most` has passed.
    pub fn wait(&mut self, at_most: Duration) {
        self.client.wait(at_most);
    }

    /// Sends a new order and returns its UserRefNum.
    pub fn enter(&mut self, trader: usize, order: &NewOrder) -> Result<u32, RequestError> {
        let user_ref = self.ready(trader)?.next_user_ref();
        let mut options = AppendageBuffer::new();
        push_firm(&mut options, order.firm);
        push_id_and_scale(&mut options, &order.client_order_id, order.scale);
        let order = LimitOrder {
            user_ref,
            side: order.side,
            quantity: order.quantity,
            symbol: order.symbol,
            price: order.price,
            time_in_force: order.time_in_force,
        };
        self.send_order(trader, enter_order(&order), &options)
    }

    /// Sends a market buy that spends at most `amount` of a funded instrument's quote currency, including a fee in that
    /// currency. `firm` is as in [`NewOrder`]. Returns its UserRefNum.
    pub fn spend(
        &mut self,
        trader: usize,
        symbol: [u8; 8],
        amount: Amount,
        firm: Option<[u8; 4]>,
    ) -> Result<u32, RequestError> {
        let (order, mut options) = spend_order(self.ready(trader)?.next_user_ref(), symbol, amount);
        push_firm(&mut options, firm);
        self.send_order(trader, order, &options)
    }

    fn send_order(&mut self, trader: usize, order: EnterOrder, options: &AppendageBuffer) -> Result<u32, RequestError> {
        let client_order_id = self.traders[trader].client_order_id(order.user_ref_num);
        let mut message = [0; MESSAGE_LENGTH_MAX];
        let length = EnterOrder { client_order_id, ..order }.encode(options.appendage(), &mut message);
        self.send(trader, &message[..length])?;
        Ok(self.traders[trader].take_user_ref())
    }

    /// Reduces an order's chain to `new_total`, including the executed quantity; 0 cancels the
    /// whole open quantity. While the trader is reconnecting, the cancel is stored and sent as soon as possible.
    pub fn cancel(&mut self, trader: usize, user_ref: u32, new_total: Quantity) -> Result<(), RequestError> {
        let mut message = [0; REQUEST_LENGTH_MAX];
        let length = encode_cancel(user_ref, new_total, &mut message);
        if self.traders[trader].phase() != Phase::Ready && !self.is_down(trader) {
            return Ok(self.traders[trader].handle_request(&message[..length], self.client.now_ns())?);
        }
        self.ready(trader)?;
        self.send(trader, &message[..length])
    }

    /// Replaces an order and returns the new UserRefNum. `total` is the total of the chain,
    /// including the executed quantity. The replacement does not inherit the original's client order id.
    pub fn replace(
        &mut self,
        trader: usize,
        original: u32,
        total: Quantity,
        price: Price,
        time_in_force: TimeInForce,
    ) -> Result<u32, RequestError> {
        self.replace_with_id(trader, original, total, price, time_in_force, &ClientOrderId::NONE)
    }

    /// Like [`Self::replace`], with a client order id for the replacement.
    pub fn replace_with_id(
        &mut self,
        trader: usize,
        original: u32,
        total: Quantity,
        price: Price,
        time_in_force: TimeInForce,
        id: &ClientOrderId,
    ) -> Result<u32, RequestError> {
        let user_ref = self.ready(trader)?.next_user_ref();
        let client_order_id = self.traders[trader].client_order_id(user_ref);
        let replace =
            ReplaceOrder { client_order_id, ..replace_order(original, user_ref, total, price, time_in_force) };
        let mut options = AppendageBuffer::new();
        push_id_and_scale(&mut options, id, None);
        let mut message = [0; MESSAGE_LENGTH_MAX];
        let length = replace.encode(options.appendage(), &mut message);
        self.send(trader, &message[..length])?;
        Ok(self.traders[trader].take_user_ref())
    }

    /// Makes `quotes` the trader's only live orders in `symbol`: cancels the others, and enters those
    /// that have no live order of their side, price and firm. A partly filled order keeps its priority.
    /// On a broker session, it thus cancels the orders of all other customers in `symbol`.
    ///
    /// Call it in every duty cycle. It does nothing until the trader is ready and all its requests are
    /// acknowledged, so it never acts on an outdated order table. Its time is linear in the size of that table.
    /// For a second after [`Change::Refused`] it only cancels, because the same quote would be refused again.
    pub fn quote(&mut self, trader: usize, symbol: [u8; 8], quotes: &[NewOrder]) -> Result<(), RequestError> {
        let state = &self.traders[trader];
        if state.phase() != Phase::Ready || !state.outbox().is_empty() {
            return Ok(());
        }
        // The symbol of an order that is known only from a restatement is blank, so it is left alone.
        let mut live: Vec<_> = state
            .orders()
            .iter()
            .filter(|(id, order)| id.index == 0 && order.symbol == symbol && !order.open.is_zero())
            .map(|(id, order)| (id.user_ref, order.side, order.price, order.firm))
            .collect();
        live.sort_unstable();
        let mut missing = quotes.to_vec();
        live.retain(|&(_, side, price, firm)| {
            let wanted = missing.iter().position(|it| (it.side, it.price, it.firm) == (side, price, firm));
            wanted.map(|at| missing.remove(at)).is_none()
        });
        for &(user_ref, ..) in &live {
            self.cancel(trader, user_ref, Quantity::ZERO)?;
        }
        if self.client.now_ns() < self.quote_ns[trader] {
            missing.clear();
        }
        for order in &missing {
            self.enter(trader, order)?;
        }
        if !live.is_empty() {
            // The cancel of an order that has just been filled gets no response.
            self.send_barrier(trader)?;
        }
        self.flush();
        Ok(())
    }

    /// Sends an Account Query. Its response acknowledges all earlier requests: those without a response
    /// of their own were ignored (such as a cancel of an ended order) and leave the outbox. Events
    /// caused by other traders may still be in flight.
    pub fn send_barrier(&mut self, trader: usize) -> Result<(), RequestError> {
        self.ready(trader)?;
        let mut message = [0; REQUEST_LENGTH_MAX];
        let length = encode_account_query(&mut message);
        self.send(trader, &message[..length])
    }

    /// Passes queued requests to the kernel.
    pub fn flush(&mut self) {
        self.client.flush();
    }

    /// Logs out all sessions.
    pub fn log_out(&mut self) {
        (0..self.traders.len()).for_each(|trader| self.client.log_out(trader));
        self.client.flush();
    }

    /// Closes every connection without a logout.
    pub fn cut(&mut self) {
        (0..self.traders.len()).for_each(|trader| self.client.cut(trader));
        self.client.flush();
    }

    /// Closes one connection without a logout.
    pub fn cut_one(&mut self, trader: usize) {
        self.client.cut(trader);
        self.client.flush();
    }

    fn ready(&self, trader: usize) -> Result<&Trader, RequestError> {
        let phase = self.traders[trader].phase();
        match phase {
            Phase::Ready => Ok(&self.traders[trader]),
            Phase::Down | Phase::CatchingUp | Phase::Resending => Err(RequestError::NotReady { trader, phase }),
        }
    }

    fn send(&mut self, trader: usize, message: &[u8]) -> Result<(), RequestError> {
        let now_ns = self.client.now_ns();
        // Check the send buffer first: a request is stored in the outbox before it is sent, and
        // must not be stored unless it will be.
        if self.client.send_capacity(trader) < message.len() {
            return Err(SendError::Full { session: trader }.into());
        }
        self.traders[trader].handle_request(message, now_ns)?;
        Ok(self.client.send(trader, message, now_ns)?)
    }

    fn send_account_query(&mut self, trader: usize) {
        if self.traders[trader].phase() != Phase::CatchingUp {
            return;
        }
        let mut query = [0; REQUEST_LENGTH_MAX];
        let now_ns = self.client.now_ns();
        while let Some(length) = self.traders[trader].poll_query(now_ns, &mut query) {
            // The connection has buffer space. If it is already closed, the query is sent after the
            // next login.
            let _ = self.client.send(trader, &query[..length], now_ns);
        }
    }

    /// Reports the orders in doubt that are not resent, and resends the other requests until the send buffer is full.
    fn resend(&mut self, trader: usize, observe: &mut dyn FnMut(usize, &Change)) {
        let now_ns = self.client.now_ns();
        loop {
            while let Some(change) = self.traders[trader].poll_unanswered(now_ns) {
                observe(trader, &change);
            }
            let Some(message) = self.traders[trader].next_resend() else { return };
            if self.client.send(trader, message, now_ns).is_err() {
                return;
            }
            self.traders[trader].handle_resent();
        }
    }
}

struct Adapter<'a> {
    traders: &'a mut [Trader],
    quote_ns: &'a mut [u64],
    observe: &'a mut dyn FnMut(usize, &Change),
    error: Option<TraderError>,
    /// Traders whose login was refused, with the first available sequence number.
    trimmed: Vec<(usize, u64)>,
}

impl Listener for Adapter<'_> {
    fn day(&mut self, session: usize, name: &[u8; 10]) {
        self.traders[session].handle_session(name);
    }

    fn logged_in(&mut self, session: usize, number: StreamNumber) {
        self.traders[session].handle_logged_in(number.0);
    }

    fn response(&mut self, session: usize, number: StreamNumber, payload: &[u8], now_ns: u64) {
        match self.traders[session].handle_message(number.0, payload) {
            Ok(Change::None) => {}
            Ok(change) => {
                if matches!(change, Change::Refused { .. }) {
                    self.quote_ns[session] = now_ns + QUOTE_PAUSE_NS;
                }
                (self.observe)(session, &change);
            }
            Err(error) => {
                self.error.get_or_insert(error);
            }
        }
    }

    fn ended(&mut self, session: usize, why: SessionEnd) {
        self.traders[session].handle_ended(why);
        if let SessionEnd::Trimmed { first_available } = why {
            self.trimmed.push((session, first_available));
        }
    }

    fn reconnecting(&mut self, session: usize, why: SessionEnd) {
        self.ended(session, why);
    }
}
