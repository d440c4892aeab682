//! Sends the load generator's requests one at a time, with a pause after each. It stays logged in between rounds, so
//! that its connections stay bypassed.

use anyhow::{Result, anyhow, ensure};
use lockstep_bench::load::session::{InFlight, Outcome, Pending};
use lockstep_bench::load::stream::{Market, Mix, Requests, Written};
use lockstep_client::request::{REQUEST_LENGTH_MAX, encode_account_query};
use lockstep_client::{Client, Clock, Listener, Login, SessionEnd};
use lockstep_net::{AnyDriver, DriverKind, Limits};
use lockstep_record::StreamNumber;
use lockstep_wire::ouch::Outbound;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// Long enough for the other follower's reply and the work after a response, so that requests do not overlap.
const PAUSE: Duration = Duration::from_micros(300);
const TIMEOUT: Duration = Duration::from_secs(20);
const PARK_MAX: Duration = Duration::from_millis(10);
const RESTING_MAX: usize = 1_000;

pub struct LoneClient {
    client: Client<AnyDriver>,
    responses: Responses,
    requests: Requests,
}

struct Responses {
    logins: usize,
    next_user_refs: Vec<Option<u32>>,
    in_flight: Vec<InFlight>,
    failure: Option<anyhow::Error>,
}

impl LoneClient {
    pub fn log_in(address: SocketAddr, logins: &[Login], markets: &[Market]) -> Result<Self> {
        let limits = Limits { connections_max: logins.len() as u32, ..Limits::default() };
        let mut client = Client::new(AnyDriver::new(DriverKind::Epoll, &limits)?, Clock::start());
        for login in logins {
            let session = client.add(*login);
            client.connect(session, address)?;
        }
        let in_flight = logins.iter().map(|_| InFlight::new(1)).collect();
        let mut responses = Responses { logins: 0, next_user_refs: vec![None; logins.len()], in_flight, failure: None };
        wait(&mut client, &mut responses, |it| it.logins == logins.len())?;
        let mut query = [0; REQUEST_LENGTH_MAX];
        let length = encode_account_query(&mut query);
        for session in 0..logins.len() {
            client.send(session, &query[..length], client.now_ns())?;
        }
        wait(&mut client, &mut responses, |it| !it.next_user_refs.contains(&None))?;
        let first_user_refs = Vec::from_iter(responses.next_user_refs.iter().flatten().copied());
        let requests = Requests::new(Mix::default(), markets, RESTING_MAX, 1, &first_user_refs);
        Ok(Self { client, responses, requests })
    }

    /// Returns the number of requests. Fails unless each succeeds.
    pub fn trade(&mut self, duration: Duration) -> Result<u64> {
        let until = Instant::now() + duration;
        let mut message = [0; REQUEST_LENGTH_MAX];
        let mut count = 0;
        while Instant::now() < until {
            for session in 0..self.client.session_count() {
                let written = self.requests.next(session, &mut message);
                self.exchange(session, written, &message)?;
                std::thread::sleep(PAUSE);
                count += 1;
            }
        }
        Ok(count)
    }

    /// Cancels all orders, so that every role has the same book, and logs out.
    pub fn leave(mut self) -> Result<()> {
        let mut message = [0; REQUEST_LENGTH_MAX];
        for session in 0..self.client.session_count() {
            let left_over = self.responses.in_flight[session].take_left_over();
            for user_ref in [left_over, self.requests.take_resting(session)].concat() {
                let written = Written::cancel(user_ref, &mut message);
                self.exchange(session, written, &message)?;
            }
        }
        self.client.log_out_all(&mut self.responses);
        Ok(())
    }

    fn exchange(&mut self, session: usize, written: Written, message: &[u8]) -> Result<()> {
        self.client.send(session, &message[..written.length], self.client.now_ns())?;
        self.responses.in_flight[session].push(Pending::new(written, 0));
        self.responses.in_flight[session].pop_ignored();
        wait(&mut self.client, &mut self.responses, |it| it.in_flight[session].is_empty())
    }
}

fn wait(client: &mut Client<AnyDriver>, responses: &mut Responses, is_done: impl Fn(&Responses) -> bool) -> Result<()> {
    let until = Instant::now() + TIMEOUT;
    loop {
        client.flush();
        let work = client.poll(responses);
        responses.failure.take().map_or(Ok(()), Err)?;
        if is_done(responses) {
            return Ok(());
        }
        ensure!(Instant::now() < until, "the venue did not respond within {TIMEOUT:?}");
        if work == 0 {
            client.wait(PARK_MAX);
        }
    }
}

impl Listener for Responses {
    fn logged_in(&mut self, _: usize, _: StreamNumber) {
        self.logins += 1;
    }

    fn response(&mut self, session: usize, _: StreamNumber, payload: &[u8], _: u64) {
        if let Ok(Outbound::AccountQueryResponse(response)) = Outbound::parse(payload) {
            self.next_user_refs[session] = Some(response.next_user_ref_num());
        }
        match self.in_flight[session].handle_response(payload) {
            // The day roll cancels orders.
            Outcome::Completed(_) | Outcome::Executed | Outcome::Canceled(_) | Outcome::Informational => {}
            Outcome::Refused(_, refusal) => self.failure = Some(anyhow!("a request was {refusal}")),
            outcome => self.failure = Some(anyhow!("unexpected response: {outcome:?}")),
        }
        self.in_flight[session].pop_ignored();
    }

    fn ended(&mut self, session: usize, why: SessionEnd) {
        self.failure = Some(anyhow!("session {session} has ended: {why:?}"));
    }
}
