//! The quiet client and the subscriber. The client is alone in its market, and has one order in flight.

use super::crowd::{Order, TIMEOUT, new_client};
use anyhow::{Result, anyhow, ensure};
use lockstep_bench::preset::Service;
use lockstep_client::{Client, Listener, Login, SessionEnd};
use lockstep_net::AnyDriver;
use lockstep_record::StreamNumber;
use lockstep_runtime::counters::CounterId;
use lockstep_wire::itch::Message;
use lockstep_wire::ouch::Outbound;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

const ORDERS: usize = 0;
const FEED: usize = 1;
/// The time from a response to the next order.
const PAUSE: Duration = Duration::from_millis(2);

#[derive(Default)]
pub struct Samples {
    pub response_ns: Vec<u64>,
    pub market_data_ns: Vec<u64>,
    pub matched_max: u64,
}

pub struct Quiet {
    client: Client<AnyDriver>,
    order: Order,
    arrivals: Arrivals,
}

struct Arrivals {
    symbol: [u8; 8],
    logins: usize,
    sent_ns: Vec<u64>,
    samples: Samples,
    failure: Option<anyhow::Error>,
}

impl Quiet {
    pub fn log_in(address: SocketAddr, feed: SocketAddr, login: Login, order: Order) -> Result<Self> {
        let mut client = new_client(2)?;
        for (address, login) in [(address, Login { number: 0, ..login }), (feed, Login::new("ITCH", "none", 0)?)] {
            let session = client.add(login);
            client.connect(session, address)?;
        }
        let symbol = order.fields.symbol;
        let arrivals = Arrivals { symbol, logins: 0, sent_ns: Vec::new(), samples: Samples::default(), failure: None };
        let mut quiet = Self { client, order, arrivals };
        quiet.wait_for("the logins", |it| it.logins == 2)?;
        Ok(quiet)
    }

    pub fn trade(mut self, leader: &Service, is_over: &dyn Fn() -> bool) -> Result<Samples> {
        while self.arrivals.sent_ns.is_empty() || !is_over() {
            let applied = leader.counter(CounterId::AppliedSequence);
            self.arrivals.sent_ns.push(self.client.now_ns());
            self.order.send(&mut self.client, ORDERS)?;
            self.wait_for("a response", |it| it.samples.response_ns.len() == it.sent_ns.len())?;
            let matched = leader.counter(CounterId::AppliedSequence).saturating_sub(applied);
            self.arrivals.samples.matched_max = matched.max(self.arrivals.samples.matched_max);
            let next = Instant::now() + PAUSE;
            self.wait_for("the next order", |_| Instant::now() >= next)?;
        }
        self.wait_for("the market data", |it| it.samples.market_data_ns.len() == it.sent_ns.len())?;
        Ok(self.arrivals.samples)
    }

    fn wait_for(&mut self, what: &str, is_done: impl Fn(&Arrivals) -> bool) -> Result<()> {
        let until = Instant::now() + TIMEOUT;
        while !is_done(&self.arrivals) {
            ensure!(Instant::now() < until, "the quiet client has waited {TIMEOUT:?} for {what}");
            self.client.flush();
            if self.client.poll(&mut self.arrivals) == 0 {
                self.client.wait(PAUSE / 2);
            }
            self.arrivals.failure.take().map_or(Ok(()), Err)?;
        }
        Ok(())
    }
}

impl Listener for Arrivals {
    fn logged_in(&mut self, _: usize, _: StreamNumber) {
        self.logins += 1;
    }

    fn response(&mut self, session: usize, _: StreamNumber, payload: &[u8], now_ns: u64) {
        let waits = if session == FEED {
            match Message::parse(payload) {
                Ok(Message::AddOrder(order)) if order.stock() == self.symbol => &mut self.samples.market_data_ns,
                _ => return,
            }
        } else {
            match Outbound::parse(payload) {
                Ok(Outbound::Accepted(_)) => &mut self.samples.response_ns,
                Ok(Outbound::Canceled(_)) => return,
                other => return self.failure = Some(anyhow!("unexpected response to the quiet client: {other:?}")),
            }
        };
        match self.sent_ns.get(waits.len()) {
            Some(sent_ns) => waits.push(now_ns - sent_ns),
            None => self.failure = Some(anyhow!("an order that the quiet client has not sent was reported")),
        }
    }

    fn ended(&mut self, session: usize, why: SessionEnd) {
        let who = if session == FEED { "subscriber" } else { "quiet client" };
        self.failure.get_or_insert(anyhow!("the {who}'s connection has ended: {why:?}"));
    }
}
