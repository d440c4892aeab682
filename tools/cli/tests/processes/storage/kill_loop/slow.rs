//! Slow consumers: clients that send requests without reading the responses.
//!
//! They enter and cancel bids far below the market, and the responses accumulate until the clients
//! read them. These orders never trade, so they do not affect the other clients' records.

use crate::venue::VenueDir;
use lockstep_client::request::symbol;
use lockstep_client::{NewOrder, RequestError, SendError, Trader, TraderLimits, Traders};
use lockstep_net::{AnyDriver, DriverKind, Limits};
use lockstep_record::{Price, Quantity, Side};
use lockstep_venue_runner::random::Random;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// Maximum number of orders in one burst. Most of them are cancelled immediately.
const BURST_MAX: u64 = 400;
/// No new burst is sent while more requests than this are outstanding.
const UNANSWERED_MAX: usize = 8_000;
/// A price far below all prices of the other clients.
const PRICE: i64 = 10_000;

pub struct SlowReaders {
    traders: Traders<AnyDriver>,
    symbol: [u8; 8],
    behind_max: usize,
}

impl SlowReaders {
    /// Creates clients for `count` sessions, beginning with session `first`.
    pub fn new(directory: &VenueDir, first: u32, count: u32) -> Self {
        let limits = Limits { connections_max: count.max(1) * 4, ..Limits::default() };
        let driver = AnyDriver::new(DriverKind::Epoll, &limits).expect("driver");
        // The checks expect the venue to answer every order, however long an outage is.
        let limits = TraderLimits { stale_after: Duration::MAX, ..TraderLimits::default() };
        let mut traders = Traders::new(driver, limits, true);
        for session in first..first + count {
            traders.add(directory.login(session, 1).expect("login"));
        }
        Self { traders, symbol: symbol(&directory.plan.symbols[0]).expect("a symbol"), behind_max: 0 }
    }

    pub fn traders(&self) -> &[Trader] {
        self.traders.traders()
    }

    /// Returns the largest number of outstanding requests at the start of a read.
    pub fn fell_behind_max(&self) -> usize {
        self.behind_max
    }

    /// Returns the number of requests whose responses have not been read.
    pub fn unanswered(&self) -> u64 {
        self.traders.unanswered_count() as u64
    }

    pub fn connect(&mut self, address: SocketAddr, at_most: Duration) {
        self.traders.connect(address).expect("sockets");
        self.wait("logged in", at_most, |traders| traders.are_ready());
    }

    pub fn reconnect(&mut self, address: SocketAddr) {
        self.traders.connect(address).expect("sockets");
    }

    pub fn cut(&mut self, trader: usize, at_most: Duration) {
        self.traders.cut_one(trader);
        self.wait("disconnected", at_most, |traders| traders.is_down(trader));
    }

    /// Sends a burst and reads nothing.
    pub fn send(&mut self, random: &mut Random) {
        for trader in 0..self.traders.traders().len() {
            if self.traders.unanswered_count() > UNANSWERED_MAX {
                return;
            }
            for _ in 0..random.below(BURST_MAX) {
                let quantity = 1 + random.below(500) as u32;
                let price = Price(PRICE + 100 * random.below(50).cast_signed());
                let order = NewOrder::day(Side::Buy, Quantity(quantity), self.symbol, price);
                let entered = self.traders.enter(trader, &order);
                let cancelled = match entered {
                    Ok(user_ref) if random.chance(950) => self.traders.cancel(trader, user_ref, Quantity::ZERO),
                    Ok(_) => Ok(()),
                    Err(error) => Err(error),
                };
                match cancelled {
                    Ok(()) => {}
                    // The connection was broken, or the socket's buffer is full. The client is as slow as possible.
                    Err(RequestError::NotReady { .. })
                    | Err(RequestError::Send(SendError::Full { .. } | SendError::NotLoggedIn { .. })) => break,
                    Err(error) => panic!("{error}"),
                }
            }
        }
        self.traders.flush();
        self.behind_max = self.behind_max.max(self.traders.unanswered_count());
    }

    /// Reads responses for `duration`.
    pub fn read(&mut self, duration: Duration) {
        let until = Instant::now() + duration;
        while Instant::now() < until {
            self.poll();
        }
    }

    pub fn drain(&mut self, at_most: Duration) {
        self.wait("reconnected", at_most, |traders| traders.are_ready());
        for trader in 0..self.traders.traders().len() {
            let until = Instant::now() + at_most;
            // The send buffer is full until the venue has read the last burst, so poll until the
            // request can be sent.
            loop {
                match self.traders.send_barrier(trader) {
                    Err(RequestError::Send(SendError::Full { .. })) if Instant::now() < until => {
                        self.poll();
                    }
                    other => break other.expect("a ready session"),
                }
            }
        }
        self.wait("settled", at_most, |traders| traders.unanswered_count() == 0);
    }

    /// Receives the whole day again from message 1, and checks that every message is the same as the first time.
    pub fn reread_streams(&mut self, address: SocketAddr, at_most: Duration) -> (u64, u64) {
        let (recorded, before) = self.totals();
        self.traders.cut();
        self.wait_down(at_most);
        self.traders.rewind();
        self.connect(address, at_most);
        let received = |traders: &Traders<AnyDriver>| {
            let verified: u64 = traders.traders().iter().map(|t| t.verified_count()).sum();
            verified - before
        };
        self.wait("caught up", at_most, |traders| received(traders) >= recorded);
        self.drain(at_most);
        (recorded, received(&self.traders))
    }

    fn totals(&self) -> (u64, u64) {
        self.traders
            .traders()
            .iter()
            .fold((0, 0), |(count, same), t| (count + t.history().count(), same + t.verified_count()))
    }

    pub fn begin_day(&mut self) -> usize {
        self.traders.begin_day()
    }

    pub fn log_out(&mut self, at_most: Duration) {
        self.traders.log_out();
        self.wait_down(at_most);
    }

    pub fn wait_down(&mut self, at_most: Duration) {
        self.wait("down", at_most, Traders::are_down);
    }

    fn poll(&mut self) {
        let work = self.traders.poll(&mut |_, _| {});
        if work.expect("consistent responses") == 0 {
            self.traders.wait(Duration::from_millis(1));
        }
    }

    fn described(&self) -> String {
        let one = |trader: &Trader| {
            let phase = trader.phase();
            let end = trader.last_end();
            let unanswered = trader.outbox().len();
            let received = trader.history().count();
            format!("{phase:?}, {unanswered} outstanding, {received} received, last disconnect {end:?}; ")
        };
        self.traders().iter().map(one).collect()
    }

    #[track_caller]
    fn wait(&mut self, what: &str, at_most: Duration, done: impl Fn(&Traders<AnyDriver>) -> bool) {
        let until = Instant::now() + at_most;
        while !done(&self.traders) {
            assert!(Instant::now() < until, "slow readers were not {what} in time: {}", self.described());
            self.poll();
        }
    }
}
