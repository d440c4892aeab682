//! A key that is in use: its session, which its requests and its connection share, and how they wait for each other.

use super::errors;
use super::session::{Phase, Session};
use crate::rest::Failure;
use lockstep_runtime::event_log::Bucket;
use lockstep_translator::login::Principal;
use std::pin::pin;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// Below ccxt's own timeout of ten seconds, so that a client learns whether anything was sent.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
/// A key without requests or subscribers is logged out after this time.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

pub struct Account {
    state: Mutex<State>,
    /// The session has changed.
    changed: Notify,
    /// Wakes the connection's task: there are bytes to send, or a login is wanted.
    pub wake: Notify,
}

pub struct State {
    pub session: Session,
    /// The credentials, and the address of the last request.
    pub client: Principal,
    pub requests: Bucket,
    pub last_request: Instant,
    /// A request waits for a login.
    pub is_wanted: bool,
    /// This process has stopped serving trading.
    pub is_closed: bool,
}

impl State {
    pub fn is_idle(&mut self, now: Instant) -> bool {
        now >= self.last_request + IDLE_TIMEOUT && self.session.subscribers.is_empty()
    }
}

impl Account {
    pub fn new(session: Session, client: Principal, requests: Bucket) -> Self {
        let state =
            State { session, client, requests, last_request: Instant::now(), is_wanted: false, is_closed: false };
        Self { state: Mutex::new(state), changed: Notify::new(), wake: Notify::new() }
    }

    pub fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("a panic ends the process")
    }

    /// Changes the state, and lets every waiting request check it again.
    pub fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let result = change(&mut self.lock());
        self.changed.notify_waiters();
        result
    }

    /// Logs in if necessary, and runs `request` on the session. Also returns the connection's epoch.
    pub async fn when_ready<T>(
        &self,
        deadline: Instant,
        mut request: impl FnMut(&mut Session) -> Result<T, Failure>,
    ) -> Result<(T, u64), Failure> {
        let result = self.until(deadline, |state| match &state.session.phase {
            _ if state.is_closed => Some(Err(errors::closed())),
            Phase::Ready => Some(request(&mut state.session).map(|result| (result, state.session.epoch))),
            Phase::Refused(why) => Some(Err(why.clone())),
            _ => {
                state.is_wanted = true;
                None
            }
        });
        result.await.unwrap_or_else(|| Err(errors::not_sent("the venue is not available")))
    }

    /// Waits until `check` has a result. `None` if the connection of `epoch` ends first, or at the deadline.
    pub async fn response<T>(
        &self,
        deadline: Instant,
        epoch: u64,
        mut check: impl FnMut(&mut Session) -> Option<T>,
    ) -> Option<T> {
        let result = self.until(deadline, |state| match check(&mut state.session) {
            None if state.session.epoch == epoch => None,
            result => Some(result),
        });
        result.await.flatten()
    }

    async fn until<T>(&self, deadline: Instant, mut check: impl FnMut(&mut State) -> Option<T>) -> Option<T> {
        loop {
            // It gets every notification from here on, also one that precedes the wait.
            let changed = pin!(self.changed.notified());
            {
                let mut state = self.lock();
                let result = check(&mut state);
                if state.is_wanted || !state.session.output.is_empty() {
                    self.wake.notify_one();
                }
                if result.is_some() {
                    return result;
                }
            }
            timeout_at(deadline, changed).await.ok()?;
        }
    }
}
