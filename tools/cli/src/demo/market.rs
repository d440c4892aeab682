//! The order flow of `demo --stay`: market makers quote around a random walk, and two other sessions trade with them.
//!
//! Unlike the flow that the demo verifies, it keeps no record of ended orders, so it can run for any length of time.

use lockstep_client::request::{TimeInForce, symbol};
use lockstep_client::{NewOrder, Price, RequestError, SendError, Side, TraderLimits, Traders};
use lockstep_net::{EpollDriver, Limits};
use lockstep_testkit::flow::FlowError;
use lockstep_testkit::random::Random;
use lockstep_testkit::venue::VenueDir;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// Symbols and their first prices, in cents.
const INSTRUMENTS: [(&str, i64); 4] = [("AAPL", 22_750), ("AMZN", 18_640), ("GOOG", 16_420), ("MSFT", 41_830)];
/// The first sessions are market makers. The others take liquidity.
const MAKERS: u64 = 4;
/// Price levels that a market maker quotes on each side.
const LEVELS: i64 = 12;
const LOT: u32 = 10;
const ORDER_QUANTITY_MAX: u32 = 100_000;
/// About 200 requests a second.
const STEP: Duration = Duration::from_millis(40);

/// The instruments, as tables of the configuration.
pub fn instruments() -> String {
    let table = |(id, (symbol, _)): (u32, (&str, i64))| {
        format!(
            "\n[[instrument]]\nid = {id}\nsymbol = \"{symbol}\"\nquote_currency = \"USD\"\nprice_decimals = 2\n\
             tick_size = \"0.01\"\norder_quantity_max = \"{ORDER_QUANTITY_MAX}\"\n"
        )
    };
    (1..).zip(INSTRUMENTS).map(table).collect()
}

pub struct Market {
    traders: Traders<EpollDriver>,
    random: Random,
    /// The fair price of each instrument, in cents.
    prices: [i64; INSTRUMENTS.len()],
    steps: u64,
}

impl Market {
    /// Creates a trader for each of the first `sessions` of `directory`. They follow the leader among `nodes`.
    pub fn new(directory: &VenueDir, sessions: u32, nodes: &[SocketAddr], seed: u64) -> Result<Self, FlowError> {
        assert!(u64::from(sessions) > MAKERS, "no session takes liquidity");
        let driver = EpollDriver::new(&Limits { connections_max: sessions * 4, ..Limits::default() })?;
        let limits = TraderLimits { messages_max: 1 << 16, ..TraderLimits::default() };
        let mut traders = Traders::new(driver, limits, false);
        for session in 1..=sessions {
            traders.add(directory.login(session, 1)?);
        }
        traders.follow_leader(nodes);
        Ok(Self { traders, random: Random::new(seed), prices: INSTRUMENTS.map(|(_, price)| price), steps: 0 })
    }

    /// The node at which all sessions are logged in, if there is one.
    pub fn leader(&self) -> Option<SocketAddr> {
        self.traders.leader().filter(|_| self.traders.are_ready())
    }

    /// Whether every market maker has had its turn in every instrument.
    pub fn has_depth(&self) -> bool {
        self.steps > MAKERS * INSTRUMENTS.len() as u64
    }

    /// Sends the requests of one step, and handles responses for [`STEP`]. Without a leader it only reconnects.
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
        let (name, first_price) = INSTRUMENTS[at as usize];
        let symbol = symbol(name).expect("a valid symbol");
        let price = &mut self.prices[at as usize];
        // The walk reverts to the first price, so it never reaches zero.
        let is_up = self.random.chance((500 + first_price - *price).clamp(0, 1000) as u64);
        if self.random.chance(400) {
            *price += if is_up { 1 } else { -1 };
        }
        let price = *price;
        self.quote(maker as usize, symbol, price)?;
        if self.random.chance(500) {
            self.take(symbol, price, is_up)?;
        }
        Ok(())
    }

    fn quote(&mut self, maker: usize, symbol: [u8; 8], price: i64) -> Result<(), RequestError> {
        let mut quotes = Vec::new();
        for level in 1..=LEVELS {
            for (side, price) in [(Side::Buy, price - level), (Side::Sell, price + level)] {
                if self.random.chance(900) {
                    let lots = 1 + self.random.below(10 + 4 * level as u64) as u32;
                    quotes.push(NewOrder::day(side, lots * LOT, symbol, Price(price)));
                }
            }
        }
        self.traders.quote(maker, symbol, &quotes)
    }

    fn take(&mut self, symbol: [u8; 8], price: i64, is_buy: bool) -> Result<(), RequestError> {
        let takers = self.traders.traders().len() as u64 - MAKERS;
        let taker = MAKERS + self.random.below(takers);
        let mut order = NewOrder {
            side: if is_buy { Side::Buy } else { Side::Sell },
            quantity: (1 + self.random.below(20) as u32) * LOT,
            symbol,
            price: Price(price + if is_buy { 3 } else { -3 }),
            time_in_force: TimeInForce::Ioc,
        };
        // A few mistakes, so that the console has rejects to show.
        match self.random.below(100) {
            0 | 1 => order.quantity += ORDER_QUANTITY_MAX,
            2 => order.symbol = *b"UNLISTED",
            _ => {}
        }
        self.traders.enter(taker as usize, &order).map(drop)
    }
}
