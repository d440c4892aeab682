//! The order flow of `demo --stay`: market makers quote around a random walk, and two other sessions trade with them.
//!
//! Unlike the flow that the demo verifies, it keeps no record of ended orders, so it can run for any length of time.

use lockstep_client::request::{TimeInForce, symbol};
use lockstep_client::{NewOrder, Price, RequestError, SendError, Side, TraderLimits, Traders};
use lockstep_net::{EpollDriver, Limits};
use lockstep_record::Quantity;
use lockstep_venue_runner::flow::FlowError;
use lockstep_venue_runner::random::Random;
use lockstep_wire::soup::Login;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// The symbols of the 24/7 preset, their initial reference prices in steps, and the ticks in a step.
const INSTRUMENTS: [(&str, i64, i64); 3] = [("BTC-USD", 100_000, 100), ("ETH-BTC", 3_000, 1), ("SHIBUSDT", 1_200, 1)];
/// The firm of the market makers, and that of the sessions that take liquidity.
pub const FIRMS: [&str; 2] = ["MAKE", "TAKE"];
const SESSIONS: u64 = 6;
/// The first sessions are market makers.
const MAKERS: u64 = 4;
/// Price levels that a market maker quotes on each side.
const LEVELS: i64 = 12;
/// In each instrument's units of quantity.
const LOT: u32 = 100;
/// No instrument allows a larger order.
const ORDER_QUANTITY_MAX: Quantity = Quantity(1_000_000_000);
/// About 200 requests a second.
const STEP: Duration = Duration::from_millis(40);

fn firm(session: u64) -> &'static str {
    let [maker, taker] = FIRMS;
    if session < MAKERS { maker } else { taker }
}

fn user(session: u64) -> String {
    format!("{}{:02}", firm(session), session + 1)
}

/// The market's firms and sessions, as tables to append to the preset.
pub fn participants(password_hash: &str) -> String {
    let firms = (3..).zip(FIRMS).map(|(id, code)| format!("\n[[firm]]\nid = {id}\ncode = \"{code}\"\n"));
    let sessions = (0..SESSIONS).map(|at| {
        format!(
            "\n[[session]]\nid = {}\nuser = \"{}\"\nfirm = \"{}\"\npassword_argon2id = \"{password_hash}\"\n",
            at + 3,
            user(at),
            firm(at)
        )
    });
    firms.chain(sessions).collect()
}

pub struct Market {
    traders: Traders<EpollDriver>,
    random: Random,
    /// The fair price of each instrument, in its steps.
    prices: [i64; INSTRUMENTS.len()],
    steps: u64,
}

impl Market {
    /// Creates a trader for each session of [`participants`].
    pub fn new(password: &str, gateway: SocketAddr, seed: u64) -> Result<Self, FlowError> {
        let driver = EpollDriver::new(&Limits { connections_max: SESSIONS as u32 * 4, ..Limits::default() })?;
        let limits = TraderLimits { messages_max: 1 << 16, ..TraderLimits::default() };
        let mut traders = Traders::new(driver, limits, false);
        for session in 0..SESSIONS {
            traders.add(Login::new(&user(session), password, 1).expect("a generated user and password"));
        }
        traders.follow_leader(&[gateway]);
        Ok(Self { traders, random: Random::new(seed), prices: INSTRUMENTS.map(|(_, price, _)| price), steps: 0 })
    }

    /// Whether every market maker has had its turn in every instrument.
    pub fn has_depth(&self) -> bool {
        self.steps > MAKERS * INSTRUMENTS.len() as u64
    }

    /// Sends the requests of one step, and handles responses for [`STEP`]. Without a connection it only reconnects.
    pub fn step(&mut self) -> Result<(), FlowError> {
        if self.traders.are_ready() {
            match self.send() {
                // The next steps make up for a request that did not fit.
                Ok(()) | Err(RequestError::Send(SendError::Full { .. })) => {}
                Err(error) => return Err(error.into()),
            }
        } else if let Some(node) = self.traders.leader() {
            self.traders.connect(node)?;
        }
        let until = Instant::now() + STEP;
        while let Some(left) = until.checked_duration_since(Instant::now()) {
            if self.traders.poll(&mut |_, _| {})? == 0 {
                self.traders.wait(left);
            }
        }
        Ok(())
    }

    fn send(&mut self) -> Result<(), RequestError> {
        let count = INSTRUMENTS.len() as u64;
        let at = self.steps % count;
        let maker = self.steps / count % MAKERS;
        self.steps += 1;
        let (name, first_price, ticks) = INSTRUMENTS[at as usize];
        let symbol = symbol(name).expect("a valid symbol");
        let price = &mut self.prices[at as usize];
        // The walk reverts to the first price, so it never reaches zero.
        let is_up = self.random.chance((500 + first_price - *price).clamp(0, 1000) as u64);
        if self.random.chance(400) {
            *price += if is_up { 1 } else { -1 };
        }
        let price = *price * ticks;
        self.quote(maker as usize, symbol, price, ticks)?;
        if self.random.chance(500) {
            self.take(symbol, price + ticks * if is_up { 3 } else { -3 }, is_up)?;
        }
        Ok(())
    }

    fn quote(&mut self, maker: usize, symbol: [u8; 8], price: i64, ticks: i64) -> Result<(), RequestError> {
        let mut quotes = Vec::new();
        for level in 1..=LEVELS {
            for (side, price) in [(Side::Buy, price - level * ticks), (Side::Sell, price + level * ticks)] {
                if self.random.chance(900) {
                    let lots = 1 + self.random.below(10 + 4 * level as u64) as u32;
                    quotes.push(NewOrder::day(side, Quantity(lots * LOT), symbol, Price(price)));
                }
            }
        }
        self.traders.quote(maker, symbol, &quotes)
    }

    fn take(&mut self, symbol: [u8; 8], price: i64, is_buy: bool) -> Result<(), RequestError> {
        let takers = self.traders.traders().len() as u64 - MAKERS;
        let taker = MAKERS + self.random.below(takers);
        let side = if is_buy { Side::Buy } else { Side::Sell };
        let quantity = Quantity((1 + self.random.below(20) as u32) * LOT);
        let mut order =
            NewOrder { time_in_force: TimeInForce::Ioc, ..NewOrder::day(side, quantity, symbol, Price(price)) };
        // A few mistakes, so that the console has rejects to show.
        match self.random.below(100) {
            0 | 1 => order.quantity += ORDER_QUANTITY_MAX,
            2 => order.symbol = *b"UNLISTED",
            _ => {}
        }
        self.traders.enter(taker as usize, &order).map(drop)
    }
}
