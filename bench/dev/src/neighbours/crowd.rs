//! Sessions on one thread that send copies of an order, and count what they receive.

use anyhow::{Result, anyhow, ensure};
use lockstep_client::request::encode_cancel;
use lockstep_client::{Client, Clock, Listener, Login, SessionEnd};
use lockstep_net::{AnyDriver, DriverKind, Limits};
use lockstep_record::ouch::{capacity, cross, display, flag, side, tif};
use lockstep_record::{Price, Quantity, StreamNumber};
use lockstep_wire::ouch::inbound::EnterOrder;
use lockstep_wire::ouch::{AppendageBuffer, INBOUND_LENGTH_MAX, Outbound};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

pub const TIMEOUT: Duration = Duration::from_secs(60);
const PARK_MAX: Duration = Duration::from_micros(500);
/// The space in a send buffer for an order and its cancel.
const SEND_BYTES: usize = 2 * INBOUND_LENGTH_MAX;

/// A UserRefNum must exceed the session's earlier ones, also those of an earlier case.
static NEXT_USER_REF: AtomicU32 = AtomicU32::new(1);

#[derive(Clone)]
pub struct Order {
    pub fields: EnterOrder,
    pub options: AppendageBuffer,
    /// Whether a cancel follows at once.
    pub is_cancelled: bool,
}

impl Order {
    pub fn bid(symbol: [u8; 8], quantity: u32, price: u64) -> Self {
        let fields = EnterOrder {
            user_ref_num: 0,
            side: side::BUY,
            quantity,
            symbol,
            price: Price(price as i64),
            time_in_force: tif::DAY,
            display: display::VISIBLE,
            capacity: capacity::PRINCIPAL,
            intermarket_sweep: flag::NO,
            cross_type: cross::CONTINUOUS,
            client_order_id: [b' '; 14],
        };
        Self { fields, options: AppendageBuffer::new(), is_cancelled: false }
    }

    /// Queues the order, and returns its UserRefNum.
    pub fn send(&self, client: &mut Client<AnyDriver>, session: usize) -> Result<u32> {
        let user_ref_num = NEXT_USER_REF.fetch_add(1, Ordering::Relaxed);
        let now_ns = client.now_ns();
        let mut message = [0; INBOUND_LENGTH_MAX];
        let length = EnterOrder { user_ref_num, ..self.fields }.encode(self.options.appendage(), &mut message);
        client.send(session, &message[..length], now_ns)?;
        if self.is_cancelled {
            let length = encode_cancel(user_ref_num, Quantity::ZERO, &mut message);
            client.send(session, &message[..length], now_ns)?;
        }
        Ok(user_ref_num)
    }
}

/// Dropping it closes the connections.
pub struct Crowd {
    client: Client<AnyDriver>,
    tally: Tally,
}

struct Tally {
    logins: usize,
    messages: u64,
    accepted: u64,
    /// The orders without a response, by session. `None` for a crowd that only reads.
    in_flight: Option<Vec<usize>>,
    failure: Option<anyhow::Error>,
}

pub fn new_client(sessions: usize) -> Result<Client<AnyDriver>> {
    let limits = Limits { connections_max: sessions as u32, send_buffer_bytes: 32 << 10, ..Limits::default() };
    Ok(Client::new(AnyDriver::new(DriverKind::Epoll, &limits)?, Clock::start()))
}

impl Crowd {
    /// Logs all sessions in at once, for new messages only.
    pub fn log_in(address: SocketAddr, logins: &[Login]) -> Result<Self> {
        let mut crowd = Self::connect(address, logins, 0)?;
        crowd.tally.in_flight = Some(vec![0; logins.len()]);
        crowd.wait_for("the logins", |tally| tally.logins == logins.len())?;
        Ok(crowd)
    }

    /// Logs in at message 1, and reads until the sessions have received `messages` in total.
    pub fn read(address: SocketAddr, logins: &[Login], messages: u64) -> Result<()> {
        Self::connect(address, logins, 1)?.wait_for("the stored messages", |tally| tally.messages >= messages)
    }

    fn connect(address: SocketAddr, logins: &[Login], number: u64) -> Result<Self> {
        let mut client = new_client(logins.len())?;
        for login in logins {
            let session = client.add(Login { number, ..*login });
            client.connect(session, address)?;
        }
        Ok(Self { client, tally: Tally { logins: 0, messages: 0, accepted: 0, in_flight: None, failure: None } })
    }

    /// Enters the orders in each session, and waits for the responses. Returns their UserRefNums.
    pub fn enter(&mut self, orders: &[Order]) -> Result<Vec<u32>> {
        let mut user_refs = Vec::new();
        for orders in orders.chunks(100) {
            for session in 0..self.client.session_count() {
                for order in orders {
                    user_refs.push(self.send(session, order)?);
                }
            }
            self.await_responses()?;
        }
        Ok(user_refs)
    }

    /// Cancels orders of the first session.
    pub fn cancel(&mut self, user_refs: &[u32]) -> Result<()> {
        let messages = self.tally.messages + user_refs.len() as u64;
        for user_ref in user_refs {
            let mut message = [0; INBOUND_LENGTH_MAX];
            let length = encode_cancel(*user_ref, Quantity::ZERO, &mut message);
            self.client.send(0, &message[..length], self.client.now_ns())?;
        }
        self.wait_for("the cancels", |tally| tally.messages >= messages)
    }

    /// Keeps `window` orders in flight in each session. Returns how many were accepted.
    pub fn flood(&mut self, order: &Order, window: usize, is_over: &dyn Fn() -> bool) -> Result<u64> {
        let before = self.tally.accepted;
        while !is_over() {
            for session in 0..self.client.session_count() {
                while self.tally.in_flight()[session] < window && self.client.send_capacity(session) >= SEND_BYTES {
                    self.send(session, order)?;
                }
            }
            self.step()?;
        }
        Ok(self.tally.accepted - before)
    }

    /// Sends `per_s` orders each second, from the sessions in turn. Returns how many were sent.
    pub fn send_steadily(&mut self, order: &Order, per_s: u64, is_over: &dyn Fn() -> bool) -> Result<u64> {
        let begun = Instant::now();
        let mut sent = 0;
        while !is_over() {
            while sent < begun.elapsed().as_micros() as u64 * per_s / 1_000_000 {
                let session = sent as usize % self.client.session_count();
                if self.client.send_capacity(session) < SEND_BYTES {
                    break;
                }
                self.send(session, order)?;
                sent += 1;
            }
            self.step()?;
        }
        Ok(sent)
    }

    pub fn stop_reading(&mut self) {
        (0..self.client.session_count()).for_each(|session| self.client.pause_reading(session));
    }

    pub fn await_responses(&mut self) -> Result<()> {
        self.wait_for("the responses", |tally| tally.in_flight.iter().flatten().all(|orders| *orders == 0))
    }

    fn send(&mut self, session: usize, order: &Order) -> Result<u32> {
        self.tally.in_flight()[session] += 1;
        order.send(&mut self.client, session)
    }

    fn wait_for(&mut self, what: &str, is_done: impl Fn(&Tally) -> bool) -> Result<()> {
        let until = Instant::now() + TIMEOUT;
        while !is_done(&self.tally) {
            ensure!(Instant::now() < until, "timed out after {TIMEOUT:?} waiting for {what}");
            // A snapshot ends with its connection.
            self.step().or_else(|error| if is_done(&self.tally) { Ok(()) } else { Err(error) })?;
        }
        Ok(())
    }

    fn step(&mut self) -> Result<()> {
        self.client.flush();
        if self.client.poll(&mut self.tally) == 0 {
            self.client.wait(PARK_MAX);
        }
        self.tally.failure.take().map_or(Ok(()), Err)
    }
}

impl Tally {
    fn in_flight(&mut self) -> &mut [usize] {
        self.in_flight.as_mut().expect("this crowd sends")
    }
}

impl Listener for Tally {
    fn logged_in(&mut self, _: usize, _: StreamNumber) {
        self.logins += 1;
    }

    fn response(&mut self, session: usize, _: StreamNumber, payload: &[u8], _: u64) {
        self.messages += 1;
        let Some(in_flight) = &mut self.in_flight else { return };
        match Outbound::parse(payload) {
            Ok(Outbound::Accepted(_)) => {
                // It may answer an order of the session's previous connection.
                in_flight[session] = in_flight[session].saturating_sub(1);
                self.accepted += 1;
            }
            Ok(message @ (Outbound::Rejected(_) | Outbound::Executed(_))) => {
                self.failure.get_or_insert(anyhow!("unexpected response to the neighbour: {message:?}"));
            }
            _ => {}
        }
    }

    fn ended(&mut self, _: usize, why: SessionEnd) {
        self.failure.get_or_insert(anyhow!("a neighbour's connection has ended: {why:?}"));
    }
}
