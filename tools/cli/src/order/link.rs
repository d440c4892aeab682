//! The blocking connection of `lockstep order`. It follows the leader, and resends after a failover.
//!
//! The first login requests only new messages. A later one replays those in between, which may answer another
//! connection of the same user.

use lockstep_client::{Client, Clock, Listener, Marker, SessionEnd, TraderLimits, random_seed};
use lockstep_net::{AnyDriver, DriverKind, Limits};
use lockstep_record::StreamNumber;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_wire::ouch::Outbound;
use lockstep_wire::ouch::inbound::EnterOrder;
use lockstep_wire::soup::{Login, reject_code};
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

/// Which connection's request a message can answer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    This,
    /// Any earlier connection of the user. The requests are sent again after such messages.
    Replay,
}

#[derive(Default)]
struct Inbox {
    messages: VecDeque<(Vec<u8>, Origin)>,
    logins: u32,
    /// Finds the end of the replay on the current connection. `None` on the first one, which has no replay.
    marker: Option<Marker>,
    end: Option<SessionEnd>,
}

impl Listener for Inbox {
    fn logged_in(&mut self, _: usize, _: StreamNumber) {
        self.marker = if self.logins == 0 { None } else { Some(Marker::new(random_seed())) };
        self.logins += 1;
    }

    fn response(&mut self, _: usize, _: StreamNumber, payload: &[u8], _: u64) {
        let origin = match &mut self.marker {
            Some(marker) if !marker.is_passed() => {
                if let Ok(message) = Outbound::parse(payload) {
                    marker.handle_response(&message);
                }
                Origin::Replay
            }
            _ => Origin::This,
        };
        self.messages.push_back((payload.to_vec(), origin));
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

    /// Sends the requests, again after each new login, and passes responses to `is_last` until it returns true. An
    /// order is not sent once it is stale. The venue ignores one whose UserRefNum it has seen.
    pub fn exchange(
        &mut self,
        requests: &[Vec<u8>],
        mut is_last: impl FnMut(&Outbound<'_>, Origin) -> bool,
    ) -> Result<(), Fatal> {
        let stale_at = Instant::now() + TraderLimits::default().stale_after;
        let mut sent_after = 0;
        loop {
            while let Some((payload, origin)) = self.inbox.messages.pop_front() {
                // A newer venue may send messages that this binary does not know.
                if Outbound::parse(&payload).is_ok_and(|response| is_last(&response, origin)) {
                    return Ok(());
                }
            }
            if self.inbox.end.is_some() || Instant::now() >= self.deadline {
                return Err(self.failure());
            }
            if self.client.is_logged_in(SESSION) {
                self.send_marker()?;
                let is_replay_over = self.inbox.marker.is_none_or(|marker| marker.is_passed());
                if sent_after != self.inbox.logins && is_replay_over {
                    sent_after = self.inbox.logins;
                    for request in requests {
                        let is_stale_order = request[0] == EnterOrder::TYPE && Instant::now() >= stale_at;
                        if !is_stale_order {
                            self.send(request)?;
                        }
                    }
                }
            }
            self.step();
        }
    }

    fn send_marker(&mut self) -> Result<(), Fatal> {
        let mut query = [0; 8];
        while let Some(length) = self.inbox.marker.as_mut().and_then(|marker| marker.next_query(&mut query)) {
            self.send(&query[..length])?;
        }
        Ok(())
    }

    fn send(&mut self, request: &[u8]) -> Result<(), Fatal> {
        let sent = self.client.send(SESSION, request, self.client.now_ns());
        sent.map_err(|e| Fatal::new(ExitCode::Io, e.to_string()))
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
            Some(SessionEnd::LoginRejected(reject_code::NOT_AUTHORIZED)) => {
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
