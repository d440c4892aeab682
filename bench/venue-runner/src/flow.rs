//! Sends the model's order flow to a venue over several sessions, and records every trade.
//!
//! The model ([`crate::model`]) chooses the next event, but the venue's responses determine which
//! orders are open. The two can diverge after a crash, a disconnect or another session's order. The
//! responses take precedence: an order that no longer exists is not cancelled, and a session with
//! too many orders cancels some. Every request must go through the traders, which record it.

use crate::model::options::{FlowOptions, SymbolOptions};
use crate::model::{Flow as Model, FlowAction, FlowEvent};
use crate::random::Random;
use lockstep_client::request::TimeInForce;
use lockstep_client::{
    Cause, Change, NewOrder, Order, OrderId, RequestError, SendError, TraderError, TraderLimits, Traders,
};
use lockstep_net::{AnyDriver, DriverKind, Limits, NetError};
use lockstep_record::{Price, Quantity, Side};
use lockstep_wire::soup::Login;
use std::collections::HashMap;
use std::time::{Duration, Instant};
use thiserror::Error;

/// Maximum number of outstanding requests per session.
const WINDOW: usize = 64;
/// Maximum number of open orders per session. At the limit, the flow cancels instead of entering.
const OPEN_ORDERS_MAX: usize = 400;
/// Maximum number of requests sent before responses are read.
const BURST_MAX: usize = 64;
/// Events per second of model time.
const EVENTS_PER_S: u64 = 10_000;
/// Maximum sleep when idle.
const WAIT_MAX: Duration = Duration::from_millis(1);

/// Why a flow ended.
#[derive(Debug, Error)]
pub enum FlowError {
    #[error("the venue sent a message that contradicts earlier ones: {0}")]
    Venue(#[from] TraderError),
    #[error("cannot send a request: {0}")]
    Request(#[from] RequestError),
    #[error(transparent)]
    Net(#[from] NetError),
    #[error("login: {0}")]
    Login(#[from] lockstep_wire::soup::CredentialError),
    #[error("{what} after {} s: {state}", timeout.as_secs())]
    Timeout { what: &'static str, timeout: Duration, state: String },
    #[error("match {number}: {what}")]
    Trade { number: u64, what: &'static str },
    #[error(transparent)]
    Model(#[from] crate::model::options::FlowError),
    #[error("interrupted")]
    Interrupted,
}

/// An instrument in which a flow trades.
#[derive(Clone, Copy, Debug)]
pub struct Instrument {
    /// Its prices are in the instrument's units.
    pub model: SymbolOptions,
    /// The instrument's units of quantity for each share of the model, whose smallest order has one share.
    pub unit: u32,
}

/// The two sides of one match, as far as they were reported.
#[derive(Clone, Copy, Debug)]
struct Trade {
    quantity: Quantity,
    price: Price,
    buys: u8,
    sells: u8,
}

/// Open day orders of one session.
#[derive(Debug, Default)]
struct OpenOrders {
    user_refs: Vec<u32>,
    indices: HashMap<u32, usize>,
}

impl OpenOrders {
    fn insert(&mut self, user_ref: u32) {
        self.indices.insert(user_ref, self.user_refs.len());
        self.user_refs.push(user_ref);
    }

    fn remove(&mut self, user_ref: u32) {
        let Some(index) = self.indices.remove(&user_ref) else {
            return;
        };
        self.user_refs.swap_remove(index);
        if let Some(moved) = self.user_refs.get(index) {
            self.indices.insert(*moved, index);
        }
    }
}

/// The response to a new order: accepted or rejected.
#[derive(Clone, Copy, Debug)]
pub struct Response {
    pub took: Duration,
    pub is_rejected: bool,
}

/// What has become of the new orders since the first call of [`Flow::take_responses`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct OrderCounts {
    pub sent: u64,
    /// Orders that were neither accepted nor rejected.
    pub unanswered: u64,
    /// Responses to an order that had one already. A second Accepted also ends the flow with an error.
    pub duplicated: u64,
}

/// Measures the response time of new orders.
#[derive(Debug, Default)]
struct Timer {
    /// Keyed by trader and UserRefNum. `None` after the order's response.
    sent: HashMap<(usize, u32), Option<Instant>>,
    responses: Vec<Response>,
    duplicated: u64,
}

impl Timer {
    fn record_order(&mut self, trader: usize, user_ref: u32) {
        self.sent.insert((trader, user_ref), Some(Instant::now()));
    }

    fn record_response(&mut self, trader: usize, id: OrderId, is_rejected: bool) {
        match self.sent.get_mut(&(trader, id.user_ref)).map(Option::take) {
            Some(Some(sent)) => self.responses.push(Response { took: sent.elapsed(), is_rejected }),
            Some(None) => self.duplicated += 1,
            // A replacement, or an order from before the measurement.
            None => {}
        }
    }

    fn counts(&self) -> OrderCounts {
        let unanswered = self.sent.values().flatten().count() as u64;
        OrderCounts { sent: self.sent.len() as u64, unanswered, duplicated: self.duplicated }
    }
}

/// The flow and what it has received.
#[derive(Debug)]
struct Market {
    model: Model,
    /// The model's next event.
    next: FlowEvent,
    instruments: Vec<Instrument>,
    /// The UserRefNum of the order in each model slot; 0 if it was not sent.
    user_refs: Vec<u32>,
    random: Random,
    open: Vec<OpenOrders>,
    trades: HashMap<u64, Trade>,
    /// First trade whose sides contradict each other.
    mismatch: Option<(u64, &'static str)>,
    requests: u64,
    /// `None` until the first call of `Flow::take_responses`.
    timer: Option<Timer>,
}

/// Totals over all sessions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Totals {
    pub requests: u64,
    /// Number of accepted and replaced orders.
    pub orders: u64,
    pub trades: u64,
    /// Number of sequenced messages.
    pub acknowledgements: u64,
    /// Number of retransmitted messages that matched the original.
    pub verified: u64,
    pub resent: u64,
    pub disconnects: u64,
    pub unanswered: u64,
}

/// The traders of a venue's sessions, and their flow.
#[allow(missing_debug_implementations)]
pub struct Flow {
    traders: Traders<AnyDriver>,
    market: Market,
    first_user: [u8; 6],
    /// Checked during each wait.
    stop: fn() -> bool,
}

impl Flow {
    /// Creates a trader for each login, which reads its session from the first message. None is connected yet.
    pub fn new(logins: &[Login], instruments: &[Instrument], seed: u64) -> Result<Self, FlowError> {
        let sessions = logins.len() as u32;
        let limits = Limits { connections_max: sessions * 4, ..Limits::default() };
        let driver = AnyDriver::new(DriverKind::Epoll, &limits)?;
        // The checks expect the venue to answer every order, however long an outage is.
        let limits = TraderLimits { stale_after: Duration::MAX, ..TraderLimits::default() };
        let mut traders = Traders::new(driver, limits, true);
        for login in logins {
            traders.add(Login { number: 1, ..*login });
        }
        let market = Market::new(instruments, sessions, seed)?;
        Ok(Self { traders, market, first_user: *logins[0].user.padded(), stop: || false })
    }

    /// Ends every wait with `Interrupted` when `stop` returns true.
    pub fn stop_when(&mut self, stop: fn() -> bool) {
        self.stop = stop;
    }

    /// Returns the responses to new orders since the last call, in order. The first call starts the
    /// measurement.
    pub fn take_responses(&mut self) -> Vec<Response> {
        std::mem::take(&mut self.market.timer.get_or_insert_default().responses)
    }

    pub fn order_counts(&self) -> OrderCounts {
        self.market.timer.as_ref().map(Timer::counts).unwrap_or_default()
    }

    /// The user name of the first trader, as on the wire.
    pub fn first_user(&self) -> [u8; 6] {
        self.first_user
    }

    pub fn traders(&self) -> &Traders<AnyDriver> {
        &self.traders
    }

    pub fn totals(&self) -> Totals {
        let mut sums = Totals { requests: self.market.requests, ..Totals::default() };
        for trader in self.traders.traders() {
            let tally = trader.orders().tally();
            sums.orders += tally.accepted + tally.replaced;
            sums.acknowledgements += trader.history().count();
            sums.verified += trader.verified_count();
            sums.resent += trader.resent_count();
            sums.disconnects += trader.disconnect_count();
        }
        sums.trades = self.market.trades.len() as u64;
        sums.unanswered = self.traders.unanswered_count() as u64;
        sums
    }

    /// Connects all traders, and waits until each has caught up and resent its outstanding
    /// requests.
    pub fn connect(&mut self, address: std::net::SocketAddr, timeout: Duration) -> Result<(), FlowError> {
        self.traders.connect(address)?;
        self.wait("not all sessions were logged in and caught up", timeout, |traders| traders.are_ready())
    }

    /// Trades for `duration` at `per_s` requests per second. `each` is called between bursts and
    /// stops the load by returning false. Returns early if all connections are lost.
    pub fn trade(
        &mut self,
        duration: Duration,
        per_s: u64,
        each: &mut dyn FnMut(&Totals) -> bool,
    ) -> Result<(), FlowError> {
        let begun = Instant::now();
        let mut last_check = begun;
        let from_ns = self.market.next.at_ns;
        while begun.elapsed() < duration && !self.traders.are_down() {
            // The model's time runs at the requested rate.
            let elapsed = begun.elapsed().as_nanos() * u128::from(per_s) / u128::from(EVENTS_PER_S);
            let due_ns = from_ns.saturating_add(u64::try_from(elapsed).unwrap_or(u64::MAX));
            let work = self.market.send(&mut self.traders, due_ns)? + self.poll()?;
            if last_check.elapsed() >= Duration::from_millis(5) {
                last_check = Instant::now();
                if !each(&self.totals()) {
                    return Ok(());
                }
            }
            if work == 0 {
                self.traders.wait(WAIT_MAX);
            }
        }
        Ok(())
    }

    /// After the venue was killed, drains the connections until all are closed.
    pub fn wait_down(&mut self, timeout: Duration) -> Result<(), FlowError> {
        self.wait("connections are still open", timeout, Traders::are_down)
    }

    /// Waits until every request has a response.
    pub fn drain(&mut self, timeout: Duration) -> Result<(), FlowError> {
        let until = Instant::now() + timeout;
        for trader in 0..self.traders.traders().len() {
            self.drain_one(trader, until)?;
        }
        self.wait("requests are still outstanding", timeout, |traders| traders.unanswered_count() == 0)
    }

    /// Retries while the send buffer is full, which is normal after a burst on a busy host.
    fn drain_one(&mut self, trader: usize, until: Instant) -> Result<(), FlowError> {
        loop {
            match self.traders.send_barrier(trader) {
                Err(RequestError::Send(SendError::Full { .. })) if Instant::now() < until => {
                    if self.poll()? == 0 {
                        self.traders.wait(WAIT_MAX);
                    }
                }
                other => return Ok(other?),
            }
        }
    }

    /// Reconnects from message 1 and rereads the whole day. Returns the number of messages
    /// verified. Fails if a message differs, is missing or is duplicated.
    pub fn reread_streams(&mut self, address: std::net::SocketAddr, timeout: Duration) -> Result<u64, FlowError> {
        let before = self.totals();
        self.traders.cut();
        self.wait_down(timeout)?;
        self.traders.rewind();
        self.connect(address, timeout)?;
        self.wait("the streams were not fully retransmitted", timeout, |traders| {
            let received: u64 = traders.traders().iter().map(|t| t.verified_count()).sum();
            received - before.verified >= before.acknowledgements
        })?;
        self.drain(timeout)?;
        Ok(self.totals().verified - before.verified)
    }

    /// Connects all sessions to the leader, and returns its address once every session has caught up. They do not
    /// follow a later failover, so that the caller can observe it.
    pub fn find_leader(
        &mut self,
        addresses: &[std::net::SocketAddr],
        timeout: Duration,
    ) -> Result<std::net::SocketAddr, FlowError> {
        let until = Instant::now() + timeout;
        self.traders.follow_leader(addresses);
        let found = loop {
            let leader = self.traders.leader().expect("a cluster has nodes");
            if self.traders.are_ready() {
                break Ok(leader);
            } else if (self.stop)() {
                break Err(FlowError::Interrupted);
            } else if Instant::now() >= until {
                let what = "the clients have reached no leader";
                let state = self.state();
                break Err(FlowError::Timeout { what, timeout, state });
            }
            if self.poll()? == 0 {
                self.traders.wait(WAIT_MAX);
                // The leader itself ends a session whose timeline is over.
                self.traders.connect(leader)?;
            }
        };
        self.traders.follow_leader(&[]);
        found
    }

    /// Connects the traders that have no connection, without waiting.
    pub fn reconnect(&mut self, address: std::net::SocketAddr) -> Result<(), FlowError> {
        Ok(self.traders.connect(address)?)
    }

    /// Waits until every session is logged in and has received everything that it missed.
    pub fn wait_ready(&mut self, timeout: Duration) -> Result<(), FlowError> {
        let what = "not all sessions reconnected";
        self.wait(what, timeout, |traders| traders.are_ready())
    }

    /// Drops one trader's connection, like a network failure; `connect` restores it. Waits for the
    /// close, because until then the trader counts as ready and would not be reconnected.
    pub fn cut(&mut self, trader: usize, timeout: Duration) -> Result<(), FlowError> {
        self.traders.cut_one(trader);
        let what = "a dropped connection is still open";
        self.wait(what, timeout, |traders| traders.is_down(trader))
    }

    /// Begins a new trading day: streams and numbers start again, match numbers continue. Returns how many orders the
    /// old day left open; there should be none.
    pub fn begin_day(&mut self) -> usize {
        for open in &mut self.market.open {
            *open = OpenOrders::default();
        }
        self.market.user_refs.fill(0);
        self.traders.begin_day()
    }

    /// Logs out, and waits until the venue has closed the connections.
    pub fn log_out(&mut self, timeout: Duration) -> Result<(), FlowError> {
        self.traders.log_out();
        self.wait_down(timeout)
    }

    /// Checks that every reported match has one buyer and one seller with the same quantity and
    /// price. Returns the number of matches. No request may be outstanding.
    pub fn check_trades(&self) -> Result<u64, FlowError> {
        if let Some((number, what)) = self.market.mismatch {
            return Err(FlowError::Trade { number, what });
        }
        for (&number, trade) in &self.market.trades {
            if (trade.buys, trade.sells) != (1, 1) {
                let what = "was not reported to exactly one buyer and one seller";
                return Err(FlowError::Trade { number, what });
            }
        }
        Ok(self.market.trades.len() as u64)
    }

    fn poll(&mut self) -> Result<usize, FlowError> {
        let market = &mut self.market;
        Ok(self.traders.poll(&mut |trader, change| market.observe(trader, change))?)
    }

    fn wait(
        &mut self,
        what: &'static str,
        timeout: Duration,
        done: impl Fn(&Traders<AnyDriver>) -> bool,
    ) -> Result<(), FlowError> {
        let until = Instant::now() + timeout;
        while !done(&self.traders) {
            if (self.stop)() {
                return Err(FlowError::Interrupted);
            }
            if Instant::now() >= until {
                return Err(FlowError::Timeout { what, timeout, state: self.state() });
            }
            if self.poll()? == 0 {
                self.traders.wait(WAIT_MAX);
            }
        }
        Ok(())
    }

    /// One line about each session, for error messages.
    fn state(&self) -> String {
        let mut text = String::new();
        for (i, trader) in self.traders.traders().iter().enumerate() {
            text += &format!(
                "{}trader {}: {:?}, {} outstanding, {} received, {} verified, last disconnect {:?}",
                if i == 0 { "" } else { "; " },
                i + 1,
                trader.phase(),
                trader.outbox().len(),
                trader.history().count(),
                trader.verified_count(),
                trader.last_end(),
            );
        }
        text
    }
}

impl Market {
    fn new(instruments: &[Instrument], sessions: u32, seed: u64) -> Result<Self, FlowError> {
        let mut options = FlowOptions::new(seed, instruments.iter().map(|it| it.model).collect());
        options.events_per_s = EVENTS_PER_S;
        options.traders = u16::try_from(sessions).unwrap_or(u16::MAX);
        let mut model = Model::new(&options)?;
        Ok(Self {
            next: model.next_event(),
            user_refs: vec![0; model.slot_count() as usize],
            model,
            instruments: instruments.to_vec(),
            random: Random::part(seed, 1),
            open: (0..sessions).map(|_| OpenOrders::default()).collect(),
            trades: HashMap::new(),
            mismatch: None,
            requests: 0,
            timer: None,
        })
    }

    /// Sends the events that are due, until a session has too many outstanding requests.
    fn send(&mut self, traders: &mut Traders<AnyDriver>, due_ns: u64) -> Result<usize, FlowError> {
        let mut sent = 0;
        while self.next.at_ns <= due_ns && sent < BURST_MAX {
            let trader = usize::from(self.next.trader);
            if traders.traders()[trader].outbox().len() >= WINDOW {
                break;
            }
            let event = std::mem::replace(&mut self.next, self.model.next_event());
            match self.send_one(traders, trader, event.symbol, event.action) {
                Ok(count) => sent += count,
                // The connection is gone, or the buffer is full. A request that was not sent was not stored either.
                Err(RequestError::NotReady { .. })
                | Err(RequestError::Send(SendError::Full { .. } | SendError::NotLoggedIn { .. })) => {}
                Err(error) => return Err(error.into()),
            }
        }
        traders.flush();
        self.requests += sent as u64;
        Ok(sent)
    }

    /// Sends the requests for an event. Returns their number.
    fn send_one(
        &mut self,
        traders: &mut Traders<AnyDriver>,
        trader: usize,
        symbol: u16,
        action: FlowAction,
    ) -> Result<usize, RequestError> {
        let Instrument { model, unit } = self.instruments[usize::from(symbol)];
        let order = |side, shares: u32, price: u64, is_immediate| NewOrder {
            time_in_force: TimeInForce::ioc_if(is_immediate),
            ..NewOrder::day(side, Quantity(shares * unit), model.symbol, Price(price.cast_signed()))
        };
        match action {
            FlowAction::Enter { slot, side, price, quantity } => {
                // Until the new order is sent, the slot has no order.
                self.user_refs[slot.0 as usize] = 0;
                if self.open[trader].user_refs.len() >= OPEN_ORDERS_MAX {
                    return self.cancel_some(traders, trader);
                }
                let order = order(side, quantity, price, false);
                let user_ref = traders.enter(trader, &order)?;
                self.user_refs[slot.0 as usize] = user_ref;
                if let Some(timer) = &mut self.timer {
                    timer.record_order(trader, user_ref);
                }
            }
            FlowAction::Aggress { side, price, quantity, .. } => {
                let user_ref = traders.enter(trader, &order(side, quantity, price, true))?;
                if let Some(timer) = &mut self.timer {
                    timer.record_order(trader, user_ref);
                }
            }
            FlowAction::Cancel { slot, new_total } => {
                let user_ref = self.user_refs[slot.0 as usize];
                let new_total = match state(traders, trader, user_ref) {
                    State::Gone => return Ok(0),
                    State::Open(order) if new_total > 0 => order.executed + Quantity(order.open.0.div_ceil(2)),
                    State::Open(_) | State::InFlight => Quantity::ZERO,
                };
                traders.cancel(trader, user_ref, new_total)?;
            }
            FlowAction::Replace { slot, price, open, .. } => {
                let user_ref = self.user_refs[slot.0 as usize];
                // While a request for the order is outstanding, its executed quantity is unknown.
                let State::Open(order) = state(traders, trader, user_ref) else {
                    return Ok(0);
                };
                let total = order.executed + Quantity(open * unit);
                let replaced =
                    traders.replace(trader, user_ref, total, Price(price.cast_signed()), TimeInForce::Day)?;
                self.user_refs[slot.0 as usize] = replaced;
            }
        }
        Ok(1)
    }

    /// Cancels one of a trader's orders, because the venue has more open orders than the model assumes.
    fn cancel_some(&mut self, traders: &mut Traders<AnyDriver>, trader: usize) -> Result<usize, RequestError> {
        let open = &self.open[trader].user_refs;
        let user_ref = open[self.random.below(open.len() as u64) as usize];
        traders.cancel(trader, user_ref, Quantity::ZERO)?;
        Ok(1)
    }

    fn observe(&mut self, trader: usize, change: &Change) {
        if let Some(timer) = &mut self.timer {
            match change {
                Change::Opened { id, .. } => timer.record_response(trader, *id, false),
                Change::Refused { id, reason } => timer.record_response(trader, *id, reason.is_some()),
                _ => {}
            }
        }
        match change {
            Change::Opened { id, order } if !order.is_immediate => {
                self.open[trader].insert(id.user_ref);
            }
            Change::Replaced { original, id, order, .. } => {
                self.open[trader].remove(original.user_ref);
                if !order.open.is_zero() {
                    self.open[trader].insert(id.user_ref);
                }
            }
            Change::Reduced { id, order, by, cause } => {
                if order.open.is_zero() {
                    self.open[trader].remove(id.user_ref);
                }
                if let Cause::Executed { price, match_number, .. } = cause {
                    self.trade(match_number.0, order.side, *by, *price);
                }
            }
            _ => {}
        }
    }

    fn trade(&mut self, number: u64, side: Side, quantity: Quantity, price: Price) {
        let trade = self.trades.entry(number);
        let trade = trade.or_insert(Trade { quantity, price, buys: 0, sells: 0 });
        match side {
            Side::Buy => trade.buys += 1,
            Side::Sell => trade.sells += 1,
        }
        let what = if (trade.quantity, trade.price) != (quantity, price) {
            "buyer and seller received different quantities or prices"
        } else if trade.buys > 1 || trade.sells > 1 {
            "was reported twice to one side"
        } else {
            return;
        };
        self.mismatch.get_or_insert((number, what));
    }
}

/// The state of an order according to the venue's responses.
enum State {
    InFlight,
    Open(Order),
    Gone,
}

/// The state of an order of the model; 0 = it was never sent.
fn state(traders: &Traders<AnyDriver>, trader: usize, user_ref: u32) -> State {
    let orders = traders.traders()[trader].orders();
    match orders.get(OrderId::new(user_ref)) {
        _ if user_ref == 0 => State::Gone,
        None => State::InFlight,
        Some(order) if !order.open.is_zero() => State::Open(*order),
        Some(_) => State::Gone,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_orders_without_a_response_and_with_two() {
        let mut timer = Timer::default();
        (1..=3).for_each(|user_ref| timer.record_order(0, user_ref));
        for (trader, user_ref) in [(0, 1), (0, 3), (0, 3), (1, 2)] {
            timer.record_response(trader, OrderId::new(user_ref), false);
        }
        assert_eq!(timer.counts(), OrderCounts { sent: 3, unanswered: 1, duplicated: 1 });
        assert_eq!(timer.responses.len(), 2);
    }
}
