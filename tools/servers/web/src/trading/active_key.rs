//! A key that is in use: its session, which its requests and its connection share, and how they wait for each other.

use super::errors;
use super::history::History;
use super::keys::KeyKind;
use super::session::{Phase, Session};
use super::store::{Cuts, Lease};
use crate::rest::Failure;
use lockstep_server_common::throttle::Budget;
use lockstep_server_common::translator::login::Principal;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// Below ccxt's own timeout of ten seconds, so that a client learns whether anything was sent.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
/// A key without requests or subscribers is logged out after this time.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// A key submits its rows each second, before a query, and when it has so many.
const BATCH_ROWS: usize = 256;

pub struct ActiveKey {
    pub kind: KeyKind,
    state: Mutex<State>,
    /// Wakes the waiting requests when the state has changed.
    changed: Notify,
    /// Wakes the connection's task: there are bytes to send, or a login is wanted.
    pub wake: Notify,
    /// Wakes that task in a catch-up: [`EarlyCancels::is_wanted`] has been set.
    pub wake_for_cancel: Notify,
    /// Held during a query of the database.
    pub querying: tokio::sync::Mutex<()>,
}

pub struct State {
    pub session: Session,
    /// Without a valid lease, the history continues only in memory.
    pub lease: Option<Lease>,
    /// The history was read from the database, and has not caught up with the stream yet.
    pub is_loading: bool,
    /// The key has submitted a full batch while loading, so [`ActiveKey::pace`] must check the database's backlog.
    must_pause: bool,
    pub cuts: Cuts,
    /// The credentials, and the address of the last request.
    pub client: Principal,
    /// The rate limit of all requests but cancels.
    pub requests: Budget,
    /// Cancels have the same rate limit, separately, so that no other request can use it up.
    pub cancels: Budget,
    pub early: EarlyCancels,
    pub last_request: Instant,
    /// A request waits for a login.
    pub is_wanted: bool,
    /// The venue has refused the credentials at the last login that it has answered.
    pub is_revoked: bool,
    /// This process has stopped serving trading.
    pub is_closed: bool,
}

/// The cancels that do not wait for the key's catch-up (`early_cancels.rs`).
#[derive(Default)]
pub struct EarlyCancels {
    /// A session that has no history, and knows only the restated orders. It is kept between its connections, because
    /// no order is entered during a catch-up: an order that it lacks is not open.
    pub session: Option<Session>,
    /// When the last connection of `session` has ended.
    pub disconnected_at: Option<Instant>,
    /// The catch-up has taken so long that a cancel interrupts it.
    pub is_slow: bool,
    /// A cancel waits for `session` to connect.
    pub is_wanted: bool,
    /// `session` has sent a cancel since its connection has last checked.
    pub has_sent: bool,
    /// Each request that waits for the outcome of its cancels has a clone.
    pub waiting: Arc<()>,
}

impl State {
    pub fn has_lease(&self) -> bool {
        self.lease.as_ref().is_some_and(Lease::is_valid)
    }

    /// Replaces the history, which `lease` must have read.
    pub fn restart(&mut self, history: History, lease: Option<Lease>) {
        self.session.restart(history);
        self.lease = lease;
        self.is_loading = true;
    }

    /// Submits the new rows to the database, without waiting.
    pub fn save(&mut self) {
        let batch = self.session.history.take_batch();
        let Some(lease) = &self.lease else { return };
        if let Some(batch) = batch {
            lease.write(batch);
        }
        if self.is_closed && !self.cuts.is_empty() {
            lease.write_cuts(&self.cuts);
        }
    }

    /// Saves if a batch is full, or at once if the process is stopping.
    pub fn save_if_due(&mut self) {
        if self.is_closed || self.session.history.unsaved_count() >= BATCH_ROWS {
            self.must_pause = self.is_loading;
            self.save();
        }
    }

    pub fn is_idle(&mut self, now: Instant) -> bool {
        now >= self.last_request + IDLE_TIMEOUT && self.session.subscribers.is_empty()
    }
}

impl ActiveKey {
    pub fn new(kind: KeyKind, session: Session, client: Principal, requests: Budget) -> Self {
        let state = State {
            session,
            lease: None,
            is_loading: false,
            must_pause: false,
            cuts: Cuts::default(),
            client,
            requests,
            cancels: requests,
            early: EarlyCancels::default(),
            last_request: Instant::now(),
            is_wanted: false,
            is_revoked: false,
            is_closed: false,
        };
        Self {
            kind,
            state: Mutex::new(state),
            changed: Notify::new(),
            wake: Notify::new(),
            wake_for_cancel: Notify::new(),
            querying: Default::default(),
        }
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

    /// Keeps a long catch-up from reading faster than the database writes. A key that trades never waits here.
    pub async fn pace(&self) {
        let lease = {
            let mut state = self.lock();
            let must_pause = std::mem::take(&mut state.must_pause) && state.is_loading;
            if must_pause { state.lease.clone() } else { None }
        };
        if let Some(lease) = lease {
            lease.pace().await;
        }
    }

    /// Logs in if necessary, and runs `request`. Also returns the connection's epoch.
    pub async fn when_ready<T>(
        &self,
        deadline: Instant,
        mut request: impl FnMut(&mut State) -> Result<T, Failure>,
    ) -> Result<(T, u64), Failure> {
        let result = self.until(deadline, |state| {
            if state.is_closed {
                return Some(Err(errors::closed()));
            }
            match &state.session.phase {
                Phase::Ready => Some(request(state).map(|result| (result, state.session.epoch))),
                Phase::Refused(why) => Some(Err(why.clone())),
                _ => {
                    state.is_wanted = true;
                    None
                }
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
        let result = self.until(deadline, |state| {
            let response = check(&mut state.session);
            let has_disconnected = state.session.epoch != epoch;
            if response.is_some() || has_disconnected { Some(response) } else { None }
        });
        result.await.flatten()
    }

    /// Runs `check` now and after each change of the state, until it has a result. `None` at the deadline.
    pub async fn until<T>(&self, deadline: Instant, mut check: impl FnMut(&mut State) -> Option<T>) -> Option<T> {
        loop {
            // This future gets every notification from here on, also one that precedes the wait.
            let changed = pin!(self.changed.notified());
            {
                let mut state = self.lock();
                let result = check(&mut state);
                if state.is_wanted || state.early.has_sent || !state.session.output.is_empty() {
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
