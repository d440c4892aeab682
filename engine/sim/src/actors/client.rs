//! A simulated client: it trades, loses its connection, reconnects, and records every response.

use crate::invariant::{Invariant, Violation};
use crate::message::StreamMessage;
use crate::random::Random;
use crate::summaries::text;
use crate::trace::Trace;
use crate::venue;
use lockstep_client::request::{
    REQUEST_LENGTH_MAX, TimeInForce, encode_account_query, encode_cancel, encode_replace, symbol,
};
use lockstep_client::{
    Change, Client, Listener, OrderId, Phase, SessionEnd, TimeSource, Trader, TraderError, TraderLimits,
};
use lockstep_net::{Limits, MemoryDriver, MemoryNetwork};
use lockstep_pipeline::poison::mark::arm_poison;
use lockstep_record::event::SystemEventCode;
use lockstep_record::ouch::{capacity, cross, display, flag, side};
use lockstep_record::{Amount, Price, Quantity, SessionName, StreamNumber};
use lockstep_wire::ouch::inbound::{EnterOrder, ReplaceOrder};
use lockstep_wire::ouch::{AppendageBuffer, OptionTag, Outbound};
use lockstep_wire::soup::{Login, reject_code};
use std::collections::VecDeque;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

/// Clients use the network's time.
#[derive(Clone, Debug)]
pub struct NetworkClock(pub MemoryNetwork);

impl TimeSource for NetworkClock {
    fn now_ns(&self) -> u64 {
        self.0.now().as_nanos() as u64
    }
}

const LIMITS: Limits = Limits {
    connections_max: 4,
    listeners_max: 1,
    send_buffer_bytes: 8 * 1024,
    send_budget_bytes: 4 * 1024,
    receive_tail_max: 4 * 1024,
    receive_budget_bytes: 2 * 1024,
    events_per_poll_max: 16,
    accept_burst: 4,
    accept_interval: Duration::ZERO,
    close_wait_max: Duration::from_secs(1),
    shares_wait: false,
    prefaults: false,
};
const TRADER_LIMITS: TraderLimits =
    TraderLimits { orders_max: 1 << 20, messages_max: 1 << 22, requests_max: 256, stale_after: Duration::MAX };
/// An Enter Order message with the options MaxFloor, CashOrderQty and Firm.
const ORDER_LENGTH_MAX: usize = REQUEST_LENGTH_MAX + 6 + 18 + 6;
/// A client cancels a GTC order after it has entered this many later ones, which takes several days.
const GTC_ORDERS_MAX: usize = 30;
/// Requests whichever trading session is current.
const NO_DAY: [u8; 10] = lockstep_client::CURRENT_SESSION;
/// With more live orders than this, a client mostly cancels.
const ORDERS_MANY: usize = 60;

/// The state of the venue, as far as clients need it.
#[derive(Clone, Copy, Debug)]
pub struct Venue<'a> {
    /// The order entry address of each node.
    pub addresses: &'a [SocketAddr],
    /// The node that accepts logins.
    pub leader: Option<usize>,
    /// The latest trading session that the auditor has read.
    pub today: [u8; 10],
    /// Whether a fault may have destroyed the stream files of earlier days, which are not synced at
    /// once.
    pub may_lose_days: bool,
    /// Whether a fault may have destroyed acknowledged records.
    pub may_lose_data: bool,
}

/// How often a client retries a rejected login: in a cluster, a node may become leader just after
/// it has rejected one.
const LOGIN_ATTEMPTS: u32 = 3;

pub struct SimClient {
    pub session: u32,
    pub host: IpAddr,
    client: Client<MemoryDriver, NetworkClock>,
    pub trader: Trader,
    /// The trading session that its state belongs to; spaces if there is none yet.
    day: [u8; 10],
    /// True after the last message of that day.
    is_day_over: bool,
    /// The venue has ended that session without the end of the day, so the next login may bring another one.
    may_move: bool,
    /// How often the venue has reported that received messages are lost.
    pub truncations: u32,
    reconnect_ns: u64,
    /// The node to which it connects.
    pub node: usize,
    /// The history of the log that it follows; see `world/sites.rs`.
    pub history: u32,
    /// How often the leader has refused to replay the rest of an earlier day.
    rejections: u32,
    /// Whether its next reconnect has a long delay.
    stays_away: bool,
    /// Set once the faults have ended: reconnect delays are short.
    is_steady: bool,
    random: Random,
    /// Its next order aborts every node.
    is_poisonous: bool,
    /// The UserRefNums of its latest GTC orders, oldest first; `None` if it enters none.
    pub gtc_orders: Option<VecDeque<u32>>,
    /// Whether some of the client's buys of the first instrument are market orders.
    pub buys_at_market: bool,
    /// Whether the client's orders name a firm. A few do not, and must be rejected.
    pub is_broker: bool,
    pub requests: u64,
    pub logins: u32,
}

impl std::fmt::Debug for SimClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Member").field("session", &self.session).finish_non_exhaustive()
    }
}

fn is_end_of_day(payload: &[u8]) -> bool {
    matches!(Outbound::parse(payload), Ok(Outbound::SystemEvent(event)) if event.code() == SystemEventCode::EndOfDay as u8)
}

/// Collects what one poll receives.
struct Receiver<'a> {
    session: u32,
    day: &'a mut [u8; 10],
    is_day_over: &'a mut bool,
    may_move: &'a mut bool,
    trader: &'a mut Trader,
    trace: &'a Trace,
    message: &'a mut dyn FnMut(StreamMessage),
    has_joined: bool,
    end: Option<SessionEnd>,
    error: Option<TraderError>,
    /// Set if the venue accepted the login for a different day than requested.
    wrong_day: Option<String>,
}

impl Listener for Receiver<'_> {
    fn day(&mut self, _: usize, name: &[u8; 10]) {
        if !std::mem::take(self.may_move) && *self.day != NO_DAY && self.day != name {
            let requested = text(self.day);
            let given = text(name);
            self.wrong_day = Some(format!("requested day {requested} and was given {given}"));
        }
        *self.day = *name;
        self.trader.handle_session(name);
    }

    fn logged_in(&mut self, _: usize, number: StreamNumber) {
        self.trace.note(format_args!(
            "session {} is logged in to {}, next message {}",
            self.session,
            text(self.day),
            number.0
        ));
        self.trader.handle_logged_in(number.0);
        self.has_joined = true;
    }

    fn response(&mut self, _: usize, number: StreamNumber, payload: &[u8], _: u64) {
        let session = self.session;
        let number = number.0;
        let message = StreamMessage::of(*self.day, session, number, payload);
        let fingerprint = message.fingerprint;
        let kind = char::from(payload.first().copied().unwrap_or(b'?'));
        self.trace.note(format_args!("session {session} receives {number}: {kind} {fingerprint:016x}"));
        (self.message)(message);
        *self.is_day_over = is_end_of_day(payload);
        match self.trader.handle_message(number, payload) {
            Ok(Change::None | _) => {}
            Err(error) => {
                self.error.get_or_insert(error);
            }
        }
    }

    fn ended(&mut self, _: usize, why: SessionEnd) {
        self.trace.note(format_args!("session {} has lost its connection: {why:?}", self.session));
        self.trader.handle_ended(why);
        self.end = Some(why);
    }
}

impl SimClient {
    pub fn new(session: u32, network: &MemoryNetwork, random: Random) -> Self {
        let host = IpAddr::V4(Ipv4Addr::new(10, 1, 0, session as u8));
        let driver = network.driver(host, &LIMITS);
        let login = Login::new(&venue::user(session), venue::PASSWORD, 1);
        let (Ok(driver), Some(login)) = (driver, login.ok()) else {
            unreachable!("limits and names are constants");
        };
        let mut client = Client::new(driver, NetworkClock(network.clone()));
        client.add(login);
        Self {
            session,
            host,
            client,
            trader: Trader::with_seed(TRADER_LIMITS, true, session.into()),
            day: NO_DAY,
            is_day_over: false,
            may_move: false,
            truncations: 0,
            reconnect_ns: 0,
            node: 0,
            history: 0,
            rejections: 0,
            stays_away: false,
            is_steady: false,
            random,
            is_poisonous: false,
            gtc_orders: None,
            buys_at_market: false,
            is_broker: false,
            requests: 0,
            logins: 0,
        }
    }

    pub fn is_ready(&self) -> bool {
        self.trader.phase() == Phase::Ready
    }

    /// The trading session that its state belongs to; spaces if there is none yet.
    pub fn session_name(&self) -> [u8; 10] {
        self.day
    }

    /// Whether its trading session is older than `today`, or of another timeline.
    fn is_before(&self, today: &[u8; 10]) -> bool {
        let names = SessionName::parse(&self.day).zip(SessionName::parse(today));
        names.is_some_and(|(own, today)| own.order() < today.order() || own.timeline != today.timeline)
    }

    /// When it will connect again, if it is not connected.
    pub fn reconnect_ns(&self) -> Option<u64> {
        (!self.client.is_connected(0)).then_some(self.reconnect_ns)
    }

    /// Handles received messages, and connects again when it is time.
    pub fn poll(
        &mut self,
        now_ns: u64,
        venue: &Venue<'_>,
        trace: &Trace,
        message: &mut dyn FnMut(StreamMessage),
    ) -> Result<usize, Violation> {
        let is_due = !self.client.is_connected(0) && now_ns >= self.reconnect_ns;
        if is_due && !self.connect(venue.addresses[self.node], trace)? {
            // No socket is free: retry soon.
            self.reconnect_ns = now_ns + 20_000_000;
        }
        let mut receiver = Receiver {
            session: self.session,
            day: &mut self.day,
            is_day_over: &mut self.is_day_over,
            may_move: &mut self.may_move,
            trader: &mut self.trader,
            trace,
            message,
            has_joined: false,
            end: None,
            error: None,
            wrong_day: None,
        };
        let work = self.client.poll(&mut receiver);
        let Receiver { has_joined, end, error, wrong_day, .. } = receiver;
        if let Some(what) = wrong_day {
            let what = format!("session {} {what}", self.session);
            return Err(Violation::new(Invariant::Streams, what));
        }
        if let Some(error) = error {
            let invariant = match error {
                TraderError::OrderState { .. } => Invariant::Durability,
                _ => Invariant::Streams,
            };
            return Err(Violation::new(invariant, format!("session {}: {error}", self.session)));
        }
        if let Some(user_ref) = self.trader.outbox().lost_order() {
            let what = format!("session {}: order {user_ref} has no response, though a later one has", self.session);
            return Err(Violation::new(Invariant::Durability, what));
        }
        if let Some(SessionEnd::Violation(violation)) = end {
            let what = format!("session {}: the venue violated SoupBinTCP: {violation:?}", self.session);
            return Err(Violation::new(Invariant::Streams, what));
        }
        if let Some(SessionEnd::Gap { requested, given }) = end {
            let what = format!("session {} requested message {requested} but got {given}", self.session);
            return Err(Violation::new(Invariant::Streams, what));
        }
        match end {
            Some(SessionEnd::EndOfSession) => self.may_move = true,
            Some(SessionEnd::Truncated { first_lost }) => {
                if !venue.may_lose_data {
                    let what = format!("session {}: message {first_lost} is lost", self.session);
                    return Err(Violation::new(Invariant::Durability, what));
                }
                (self.may_move, self.truncations) = (true, self.truncations + 1);
            }
            Some(SessionEnd::LoginRejected(reject_code::SESSION_NOT_AVAILABLE))
                if !self.may_move && self.day != NO_DAY =>
            {
                // Keep requesting this session, so that a lost stream is detected.
                self.client.follow_session(0, self.day);
                if self.is_before(&venue.today) && venue.leader == Some(self.node) {
                    self.handle_lost_day(venue, trace)?;
                }
            }
            _ => {}
        }
        if end.is_some() && venue.addresses.len() > 1 {
            self.node = self.random.below(venue.addresses.len() as u64) as usize;
        }
        if end.is_some() {
            let stays_away = std::mem::take(&mut self.stays_away) || self.random.happens(4);
            let pause =
                if stays_away && !self.is_steady { Duration::from_secs(10) } else { Duration::from_millis(200) };
            self.reconnect_ns = now_ns + self.random.around(pause);
        }
        if has_joined {
            self.logins += 1;
            self.rejections = 0;
        }
        let mut query = [0; REQUEST_LENGTH_MAX];
        while self.trader.phase() == Phase::CatchingUp
            && let Some(length) = self.trader.poll_query(now_ns, &mut query)
        {
            let _ = self.client.send(0, &query[..length], now_ns);
        }
        while let Some(message) = self.trader.next_resend() {
            if self.client.send(0, message, now_ns).is_err() {
                break;
            }
            self.trader.handle_resent();
        }
        self.client.flush();
        Ok(work)
    }

    /// Handles a venue that can no longer replay the rest of an earlier day.
    fn handle_lost_day(&mut self, venue: &Venue<'_>, trace: &Trace) -> Result<(), Violation> {
        let session = self.session;
        let day = text(&self.day);
        self.rejections += 1;
        if venue.addresses.len() > 1 && self.rejections < LOGIN_ATTEMPTS {
            return Ok(());
        }
        self.rejections = 0;
        if !venue.may_lose_days {
            let what = format!("session {session} cannot retrieve the end of the day {day}");
            return Err(Violation::new(Invariant::Streams, what));
        }
        trace.note(format_args!("session {session} gives up the day {day}"));
        self.reset_session();
        Ok(())
    }

    /// Handles a recovery that replaced the end of its stream: relies on the restatements of the
    /// new session.
    pub fn abandon_session(&mut self, trace: &Trace) {
        let session = self.session;
        let day = text(&self.day);
        trace.note(format_args!("session {session} finds the end of {day} replaced"));
        self.reset_session();
        self.client.cut(0);
        self.client.flush();
    }

    /// Makes the next login request the current session from its first message.
    fn reset_session(&mut self) {
        // After a recovery the trading day continues, and so do the UserRefNums.
        let next = self.trader.next_user_ref();
        self.trader.begin_day();
        while self.trader.next_user_ref() < next {
            self.trader.take_user_ref();
        }
        self.client.rewind(0, 1);
        self.client.follow_session(0, NO_DAY);
        self.day = NO_DAY;
        self.is_day_over = false;
    }

    /// Picks a random node for the next connection attempt.
    pub fn choose_another(&mut self, nodes: usize, now_ns: u64) {
        self.node = self.random.below(nodes as u64) as usize;
        self.reconnect_ns = now_ns + self.random.around(Duration::from_millis(50));
    }

    /// Loses its connection, if it is to this node.
    pub fn leave(&mut self, node: usize) {
        if self.node == node {
            self.client.cut(0);
            self.client.flush();
        }
    }

    /// Requests the rest of its current day, or the next day once it has received the end of this
    /// one.
    fn connect(&mut self, address: SocketAddr, trace: &Trace) -> Result<bool, Violation> {
        if std::mem::take(&mut self.is_day_over) {
            trace.note(format_args!("session {} requests the next day", self.session));
            self.day = NO_DAY;
            let open = self.trader.begin_day();
            if open != 0 {
                let what = format!("session {} has {open} open orders after the day's end", self.session);
                return Err(Violation::new(Invariant::Durability, what));
            }
            self.client.rewind(0, 1);
            self.client.follow_session(0, NO_DAY);
        } else if self.random.happens(30) {
            trace.note(format_args!("session {} requests a full replay", self.session));
            self.client.rewind(0, 1);
        }
        Ok(self.client.connect(0, address).is_ok())
    }

    /// Called when the faults end: from now on it reconnects within a second.
    pub fn end_faults(&mut self, now_ns: u64) {
        self.is_steady = true;
        self.reconnect_ns = self.reconnect_ns.min(now_ns + 1_000_000_000);
    }

    /// Makes its next order poisonous (see `FaultKind::is_available`).
    pub fn poison(&mut self) {
        self.is_poisonous = true;
    }

    /// Drops its connection without logging out.
    pub fn cut(&mut self) {
        self.stays_away = self.random.happens(25);
        self.client.cut(0);
        self.client.flush();
    }

    /// Sends one random request, if it is ready.
    pub fn act(&mut self, now_ns: u64, trace: &Trace) {
        if !self.is_ready() || self.trader.outbox().len() > 200 {
            return;
        }
        let mut message = [0; ORDER_LENGTH_MAX];
        let surplus = self.gtc_orders.as_mut().filter(|it| it.len() > GTC_ORDERS_MAX);
        if let Some(order) = surplus.and_then(VecDeque::pop_front).filter(|it| self.is_open(*it)) {
            trace.note(format_args!("session {} cancels {order}", self.session));
            let length = encode_cancel(order, Quantity::ZERO, &mut message);
            return self.send(&message[..length], now_ns);
        }
        let live = self.trader.orders().live_count();
        let choice = self.random.below(100);
        let length = match self.some_order().filter(|_| choice < 25 || live > ORDERS_MANY) {
            None => self.enter(&mut message, trace),
            Some(order) if choice.is_multiple_of(3) => {
                let quantity = 100 * (1 + self.random.below(9) as u32);
                let price = self.price();
                let user_ref = self.trader.next_user_ref();
                trace.note(format_args!("session {} replaces {order} by {user_ref}", self.session));
                encode_replace(order, user_ref, Quantity(quantity), price, TimeInForce::Day, &mut message)
            }
            Some(order) => {
                trace.note(format_args!("session {} cancels {order}", self.session));
                encode_cancel(order, Quantity::ZERO, &mut message)
            }
        };
        self.send(&message[..length], now_ns);
    }

    /// Sends an Account Query. Its response follows those of all earlier requests.
    pub fn send_barrier(&mut self, now_ns: u64) {
        let mut query = [0; REQUEST_LENGTH_MAX];
        let length = encode_account_query(&mut query);
        self.send(&query[..length], now_ns);
    }

    fn some_order(&mut self) -> Option<u32> {
        let last = self.trader.next_user_ref();
        let from = last.saturating_sub(1 + self.random.below(120) as u32);
        (from..last).find(|user_ref| self.is_open(*user_ref))
    }

    fn is_open(&self, user_ref: u32) -> bool {
        let order = self.trader.orders().get(OrderId::new(user_ref));
        order.is_some_and(|order| !order.open.is_zero())
    }

    fn price(&mut self) -> Price {
        Price(10_000 * (95 + self.random.below(11).cast_signed()))
    }

    fn enter(&mut self, message: &mut [u8], trace: &Trace) -> usize {
        let user_ref = self.trader.next_user_ref();
        trace.note(format_args!("session {} enters {user_ref}", self.session));
        let mut time_in_force = TimeInForce::ioc_if(self.random.happens(15));
        if let Some(orders) = &mut self.gtc_orders
            && self.random.happens(15)
        {
            time_in_force = TimeInForce::Gtc;
            orders.push_back(user_ref);
        }
        let mut display = display::VISIBLE;
        let mut options = AppendageBuffer::new();
        match self.random.below(20) {
            0 => display = display::HIDDEN,
            1..=3 if time_in_force != TimeInForce::Ioc => {
                let max_floor = *self.random.pick(&[100u32, 200]);
                let pushed = options.push(OptionTag::MAX_FLOOR, max_floor);
                pushed.expect("one option fits");
            }
            _ => {}
        }
        let name: &&str = self.random.pick(&venue::SYMBOLS);
        let is_poisonous = std::mem::take(&mut self.is_poisonous);
        let mut order = EnterOrder {
            user_ref_num: user_ref,
            side: *self.random.pick(&[side::BUY, side::SELL]),
            quantity: 100 * (1 + self.random.below(9) as u32),
            symbol: symbol(name).expect("a constant"),
            price: self.price(),
            time_in_force: time_in_force as u8,
            display,
            capacity: capacity::PRINCIPAL,
            intermarket_sweep: flag::NO,
            cross_type: cross::CONTINUOUS,
            client_order_id: if is_poisonous { arm_poison() } else { [b' '; 14] },
        };
        if self.buys_at_market && *name == venue::SYMBOLS[0] && order.side == side::BUY && self.random.happens(25) {
            order.price = Price::MARKET;
            options.clear();
            if self.random.happens(60) {
                // The amount is about what the quantity costs, so that either can end the order.
                let amount =
                    Amount(Amount::ONE.0 * u128::from(order.quantity) * u128::from(50 + self.random.below(100)));
                options.push(OptionTag::CASH_ORDER_QUANTITY, amount).expect("one option fits");
                if !self.random.happens(50) {
                    order.quantity = 0;
                }
            }
        }
        if self.is_broker && self.random.happens(97) {
            options.push(OptionTag::FIRM, *self.random.pick(&venue::CUSTOMERS)).expect("two options fit");
        }
        order.encode(options.appendage(), message)
    }

    fn send(&mut self, message: &[u8], now_ns: u64) {
        if self.client.send_capacity(0) < message.len() || self.trader.handle_request(message, now_ns).is_err() {
            return;
        }
        if matches!(message[0], EnterOrder::TYPE | ReplaceOrder::TYPE) {
            self.trader.take_user_ref();
        }
        // The capacity was checked above. A lost message is resubmitted later.
        let _ = self.client.send(0, message, now_ns);
        self.client.flush();
        self.requests += 1;
    }
}
