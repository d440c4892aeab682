//! The blocking connection of `lockstep order`. It follows the leader, and resends after a failover.

use lockstep_client::{Client, Clock, Listener, SessionEnd};
use lockstep_net::{AnyDriver, DriverKind, Limits};
use lockstep_record::StreamNumber;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_wire::ouch::Outbound;
use lockstep_wire::soup::Login;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

const SESSION: usize = 0;
const WAIT_MAX: Duration = Duration::from_millis(50);
/// How long a logout may take. Without one, the venue sees a lost connection, which has the same effect.
const LOGOUT_MAX: Duration = Duration::from_secs(1);

pub struct Link {
    client: Client<AnyDriver>,
    inbox: Inbox,
    deadline: Instant,
}

#[derive(Default)]
struct Inbox {
    messages: VecDeque<Vec<u8>>,
    logins: u32,
    end: Option<SessionEnd>,
}

impl Listener for Inbox {
    fn logged_in(&mut self, _: usize, _: StreamNumber) {
        self.logins += 1;
    }

    fn response(&mut self, _: usize, _: StreamNumber, payload: &[u8], _: u64) {
        self.messages.push_back(payload.to_vec());
    }

    fn ended(&mut self, _: usize, why: SessionEnd) {
        self.end = Some(why);
    }
}

impl Link {
    /// Begins to connect. `addresses` is not empty.
    pub fn new(login: Login, addresses: &[SocketAddr], timeout: Duration) -> Result<Self, Fatal> {
        let limits = Limits { connections_max: 4, ..Limits::default() };
        let driver = AnyDriver::new(DriverKind::Epoll, &limits);
        let driver = driver.map_err(|e| Fatal::new(ExitCode::Setup, format!("order: {e}")))?;
        let mut client = Client::new(driver, Clock::start());
        client.add(login);
        client.follow_leader(addresses);
        let unreachable = |e| Fatal::new(ExitCode::NotRunning, format!("order: {}: {e}", addresses[0]));
        client.connect(SESSION, addresses[0]).map_err(unreachable)?;
        Ok(Self { client, inbox: Inbox::default(), deadline: Instant::now() + timeout })
    }

    /// Sends the requests, again after each new login, and passes responses to `is_last` until it
    /// returns true. The venue ignores an order whose UserRefNum it has seen.
    pub fn exchange(
        &mut self,
        requests: &[Vec<u8>],
        mut is_last: impl FnMut(&Outbound<'_>) -> bool,
    ) -> Result<(), Fatal> {
        let mut sent_after = 0;
        loop {
            while let Some(payload) = self.inbox.messages.pop_front() {
                // A newer venue may send messages that this binary does not know.
                if Outbound::parse(&payload).is_ok_and(|response| is_last(&response)) {
                    return Ok(());
                }
            }
            if self.inbox.end.is_some() || Instant::now() >= self.deadline {
                return Err(self.failure());
            }
            if sent_after != self.inbox.logins && self.client.is_logged_in(SESSION) {
                sent_after = self.inbox.logins;
                for request in requests {
                    let sent = self.client.send(SESSION, request, self.client.now_ns());
                    sent.map_err(|e| Fatal::new(ExitCode::Io, e.to_string()))?;
                }
            }
            self.step();
        }
    }

    pub fn log_out(&mut self) {
        self.client.log_out(SESSION);
        let deadline = Instant::now() + LOGOUT_MAX;
        while self.client.is_connected(SESSION) && Instant::now() < deadline {
            self.step();
        }
    }

    fn step(&mut self) {
        self.client.flush();
        if self.client.poll(&mut self.inbox) == 0 {
            self.client.wait(WAIT_MAX);
        }
    }

    fn failure(&self) -> Fatal {
        let (code, what) = match self.inbox.end {
            Some(SessionEnd::LoginRejected(b'A')) => {
                (ExitCode::NotPermitted, "wrong user or password, or too many logins".into())
            }
            Some(SessionEnd::LoginRejected(_)) => {
                (ExitCode::CheckFailed, "login rejected: no trading day is open, or no node leads".into())
            }
            Some(SessionEnd::EndOfSession) => {
                (ExitCode::CheckFailed, "the day has closed, or another connection has logged in as this user".into())
            }
            Some(SessionEnd::ConnectFailed(why)) => (ExitCode::NotRunning, format!("cannot connect: {why}")),
            Some(why) => (ExitCode::NotRunning, format!("the connection has ended: {why:?}")),
            None => (ExitCode::NotRunning, "no response from a leader within --timeout".into()),
        };
        let address = self.client.leader().map(|address| format!("{address}: "));
        Fatal::new(code, address.unwrap_or_default() + &what)
    }
}
