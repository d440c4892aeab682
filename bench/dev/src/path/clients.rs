//! The load generator's requests in a closed loop, and one ITCH subscriber.

use super::cluster::{CLIENT_PORT, Cluster, FEED_PORT, PASSWORD, SESSIONS, user};
use anyhow::{Result, anyhow};
use lockstep_bench::load::session::{InFlight, Outcome, Pending};
use lockstep_bench::load::stream::{Market, Mix, Requests};
use lockstep_client::{Client, Listener, Login, SessionEnd, TimeSource};
use lockstep_net::{Limits, MemoryDriver, MemoryNetwork};
use lockstep_record::{Quantity, StreamNumber};
use lockstep_wire::ouch::{INBOUND_LENGTH_MAX, Outbound};
use serde::Serialize;

/// Orders of 0.001 BTC around the preset's reference price of 100,000 USD.
const MARKET: Market = Market { symbol: *b"BTC-USD ", price: 10_000_000, tick: 1, quantity: Quantity(100) };
/// The requests in flight and the resting orders of each session, as in a saturated `bench replicated`.
const WINDOW: usize = 256;
const RESTING_MAX: usize = 1_000;
/// The requests in flight of all sessions.
pub const SATURATED: usize = SESSIONS * WINDOW;
/// The subscriber is the last session of the SoupBinTCP client.
const SUBSCRIBER: usize = SESSIONS;

pub struct Clients {
    client: Client<MemoryDriver, NetworkClock>,
    requests: Requests,
    responses: Responses,
}

/// The messages that the clients have received. A trade is two executions.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Tally {
    pub accepted: u64,
    pub canceled: u64,
    pub replaced: u64,
    pub executions: u64,
    pub itch_messages: u64,
}

struct Responses {
    logins: usize,
    in_flight: [InFlight; SESSIONS],
    tally: Tally,
    failure: Option<anyhow::Error>,
}

impl Clients {
    pub fn log_in(cluster: &mut Cluster) -> Result<Self> {
        let limits = Limits { connections_max: 16, receive_budget_bytes: 64 << 10, ..Limits::default() };
        let driver = cluster.network.driver([10, 0, 1, 1].into(), &limits)?;
        let mut client = Client::new(driver, NetworkClock(cluster.network.clone()));
        for session in 0..=SUBSCRIBER {
            let port = if session == SUBSCRIBER { FEED_PORT } else { CLIENT_PORT };
            client.add(Login::new(&user(session), PASSWORD, 0)?);
            client.connect(session, (cluster.leader().host, port).into())?;
        }
        let requests = Requests::new(Mix::default(), &[MARKET], RESTING_MAX, 1, &[1; SESSIONS]);
        let responses = Responses {
            logins: 0,
            in_flight: std::array::from_fn(|_| InFlight::new(WINDOW)),
            tally: Tally::default(),
            failure: None,
        };
        let mut clients = Self { client, requests, responses };
        cluster.wait_for("the logins", |_| {
            clients.receive()?;
            clients.client.flush();
            Ok((clients.responses.logins == clients.client.session_count()).then_some(()))
        })?;
        Ok(clients)
    }

    /// Sends requests, and waits for their responses and their market data. Fails unless every request succeeds.
    pub fn trade(&mut self, cluster: &mut Cluster, requests: u64, in_flight_max: usize) -> Result<Tally> {
        self.responses.tally = Tally::default();
        let mut unsent = requests;
        cluster.wait_for("the responses and the market data", |_| {
            self.receive()?;
            let mut in_flight: usize = self.responses.in_flight.iter().map(InFlight::len).sum();
            for session in (0..SESSIONS).cycle().skip(unsent as usize % SESSIONS).take(SATURATED) {
                if unsent == 0 || in_flight == in_flight_max {
                    break;
                }
                if self.responses.in_flight[session].has_capacity() {
                    self.send(session)?;
                    unsent -= 1;
                    in_flight += 1;
                }
            }
            self.client.flush();
            let Responses { in_flight, tally, .. } = &self.responses;
            let is_done = in_flight.iter().all(InFlight::is_empty) && tally.itch_messages >= requests;
            Ok(is_done.then_some(*tally))
        })
    }

    fn receive(&mut self) -> Result<()> {
        while self.client.poll(&mut self.responses) != 0 {}
        match self.responses.failure.take() {
            Some(failure) => Err(failure),
            None => Ok(()),
        }
    }

    fn send(&mut self, session: usize) -> Result<()> {
        let mut message = [0; INBOUND_LENGTH_MAX];
        let written = self.requests.next(session, &mut message);
        self.responses.in_flight[session].push(Pending::new(written, 0));
        Ok(self.client.send(session, &message[..written.length], self.client.now_ns())?)
    }
}

impl Listener for Responses {
    fn logged_in(&mut self, _: usize, _: StreamNumber) {
        self.logins += 1;
    }

    fn response(&mut self, session: usize, _: StreamNumber, payload: &[u8], _: u64) {
        if session == SUBSCRIBER {
            self.tally.itch_messages += 1;
            return;
        }
        match (self.in_flight[session].handle_response(payload), Outbound::parse(payload)) {
            (Outcome::Completed(_), Ok(Outbound::Accepted(_))) => self.tally.accepted += 1,
            (Outcome::Completed(_), Ok(Outbound::Canceled(_))) => self.tally.canceled += 1,
            (Outcome::Completed(_), Ok(Outbound::Replaced(_))) => self.tally.replaced += 1,
            (Outcome::Executed, _) => self.tally.executions += 1,
            (Outcome::Informational, _) => {}
            (outcome, message) => {
                self.failure.get_or_insert(anyhow!("{}: unexpected response: {outcome:?}, {message:?}", user(session)));
            }
        }
    }

    fn ended(&mut self, session: usize, why: SessionEnd) {
        self.failure.get_or_insert(anyhow!("{}: the connection has ended: {why:?}", user(session)));
    }
}

struct NetworkClock(MemoryNetwork);

impl TimeSource for NetworkClock {
    fn now_ns(&self) -> u64 {
        self.0.now().as_nanos() as u64
    }
}
