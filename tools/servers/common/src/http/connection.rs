//! One HTTP connection: its timeouts, and the runtime and budget with which it runs (decision 0149).
//!
//! | while it | it runs on |
//! |---|---|
//! | handles a metered request, and writes the response | the runtime of the budgets, one charged poll at a time |
//! | is authenticated | the runtime that the application has named |
//! | is neither | the runtime that has accepted it |
//!
//! A handler must not keep a timer across a move: polling it panics once its runtime has shut down.

use crate::admission::{Admission, Client};
use crate::clock::Now;
use crate::cpu_budget::CpuBudgets;
use crate::throttle::Throttle;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, sleep_until};

/// `Keep-Alive` announces this much less than the idle timeout, so that a client's last request arrives in time.
const KEEP_ALIVE_MARGIN: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// For the TLS handshake and the first request's header.
    pub first_header: Duration,
    /// From a request's header until its response is written, so that a client that never reads cannot hold it.
    pub request: Duration,
    /// From a written response until the next request's header is complete.
    pub idle: Duration,
    pub idle_authenticated: Duration,
    /// The first response after this time has `Connection: close`.
    pub lifetime: Duration,
}

impl Timeouts {
    /// A connection takes one request.
    pub const fn single_request(limit: Duration) -> Self {
        Self { first_header: limit, request: limit, idle: limit, idle_authenticated: limit, lifetime: Duration::ZERO }
    }
}

/// The state of one HTTP connection. Each request has it as an extension, in an `Arc`. A WebSocket keeps it, but has no
/// timeouts and does not move.
#[derive(Debug)]
pub struct Connection {
    pub peer: SocketAddr,
    pub admission: Admission,
    timeouts: Timeouts,
    accepted_at: Instant,
    accepted_on: Handle,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    deadline: Instant,
    /// The key of the last signed request, and the runtime for such requests.
    key: Option<(u64, Handle)>,
    /// What pays for the current request.
    budgets: Option<Arc<CpuBudgets>>,
    phase: Phase,
    throttle: Throttle,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Idle,
    /// The request is neither signed nor metered so far.
    Unclassified,
    Signed,
    AwaitingBudget,
    Metered,
    Writing,
}

/// All that is done for a connection, from the TLS handshake on.
type Work = Pin<Box<dyn Future<Output = ()> + Send>>;

impl Connection {
    pub(super) fn new(peer: SocketAddr, admission: Admission, timeouts: Timeouts) -> Self {
        let accepted_at = Instant::now();
        let deadline = accepted_at + timeouts.first_header;
        let state = State { deadline, key: None, budgets: None, phase: Phase::Idle, throttle: Throttle::default() };
        Self { peer, admission, timeouts, accepted_at, accepted_on: Handle::current(), state: Mutex::new(state) }
    }

    /// The request is signed by `key`, whose rate the application limits. The connection will move to `runtime`.
    ///
    /// Returns false if the connection has been evicted. The request must then not be executed, because it would get no
    /// response.
    #[must_use]
    pub fn authenticate(&self, key: u64, runtime: &Handle) -> bool {
        let mut state = self.state();
        state.key = Some((key, runtime.clone()));
        state.budgets = None;
        state.phase = Phase::Signed;
        self.admission.authenticate(key)
    }

    pub fn end_authentication(&self) {
        if self.state().key.take().is_some() {
            self.admission.end_protection();
        }
    }

    /// Completes when the connection is on the runtime where it belongs. Only its handler may call this.
    pub async fn moved(&self) {
        // No waker is needed: the new task polls at once.
        poll_fn(|_| if self.destination().is_none() { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    /// Waits for `budgets`, and charges the rest of the request and its response to them, unless it is signed or
    /// metered already. Only the connection's handler may call this.
    pub async fn meter(&self, budgets: &Arc<CpuBudgets>) {
        {
            let mut state = self.state();
            if state.phase != Phase::Unclassified {
                return;
            }
            state.budgets = Some(Arc::clone(budgets));
            state.phase = Phase::AwaitingBudget;
        }
        // No waker is needed: `drive` polls when it ends this phase.
        poll_fn(|_| if self.state().phase == Phase::Metered { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    /// Whose budget pays for its public requests.
    pub fn client(&self) -> Client {
        match self.state().key {
            Some((key, _)) => Client::Key(key),
            None => Client::at(self.peer.ip()),
        }
    }

    pub(super) async fn begin_request(&self) {
        {
            let mut state = self.state();
            state.phase = Phase::Unclassified;
            state.deadline = Instant::now() + self.timeouts.request;
        }
        // A pipelined request is read where the previous response was written.
        self.moved().await;
    }

    /// Throttles a request that no other limit has covered, and announces how long the connection stays open.
    pub(super) async fn end_request(&self, response: &mut Response) {
        if self.state().phase == Phase::Unclassified {
            let pause = self.state().throttle.reserve(Now::read().monotonic_ns);
            if !pause.is_zero() {
                sleep(pause).await;
            }
        }
        let mut state = self.state();
        state.phase = Phase::Writing;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            return;
        }
        if self.accepted_at.elapsed() >= self.timeouts.lifetime {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        } else {
            let seconds = self.idle_timeout(&state).saturating_sub(KEEP_ALIVE_MARGIN).as_secs();
            response.headers_mut().insert("keep-alive", format!("timeout={seconds}").try_into().expect("it is ASCII"));
        }
    }

    /// Everything has been written to the socket. No response is streamed, so one that has begun is complete.
    pub(super) fn handle_flush(&self) {
        let mut state = self.state();
        if state.phase == Phase::Writing {
            state.phase = Phase::Idle;
            state.budgets = None;
            state.deadline = Instant::now() + self.idle_timeout(&state);
        }
    }

    /// Runs `work` until it ends, times out or is evicted.
    pub(super) fn spawn(self: Arc<Self>, runtime: &Handle, mut work: Work) {
        runtime.spawn(async move {
            let destination = tokio::select! {
                biased;
                () = self.admission.evicted() => None,
                destination = self.drive(&mut work) => destination,
                // The timer is polled last, because `drive` changes the deadline.
                () = self.expired() => None,
            };
            if let Some(runtime) = destination {
                self.spawn(&runtime, work);
            }
        });
    }

    /// Polls `work` until it ends, or until it must continue on the runtime that is returned.
    async fn drive(&self, work: &mut Work) -> Option<Handle> {
        let waker = poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
        let mut poll = || work.as_mut().poll(&mut Context::from_waker(&waker));
        // The first poll registers the socket here. It is not charged, because a metered handler is still waiting.
        let mut progress = poll();
        while progress.is_pending() {
            if let Some(runtime) = self.destination() {
                return Some(runtime);
            }
            if self.state().phase == Phase::AwaitingBudget {
                // Lets the runtime learn that a socket that has just moved is writable. Otherwise the response would be
                // built now, and written only after a second wait for the budget.
                yield_now().await;
            } else {
                woken().await;
            }
            let Some(budgets) = self.state().budgets.clone() else {
                progress = poll();
                continue;
            };
            let step = || {
                let mut state = self.state();
                if state.phase == Phase::AwaitingBudget {
                    state.phase = Phase::Metered;
                }
                drop(state);
                poll()
            };
            progress = budgets.run(self.client(), step).await;
        }
        None
    }

    async fn expired(&self) {
        let mut timer = pin!(sleep_until(self.state().deadline));
        poll_fn(|cx| {
            // A later deadline is set only when the timer fires, so that a request costs no change of the timer.
            let deadline = self.state().deadline;
            if deadline < timer.deadline() {
                timer.as_mut().reset(deadline);
            }
            while timer.as_mut().poll(cx).is_ready() {
                if timer.deadline() == deadline {
                    return Poll::Ready(());
                }
                timer.as_mut().reset(deadline);
            }
            Poll::Pending
        })
        .await;
    }

    /// The runtime where the connection belongs, unless that is the current one.
    fn destination(&self) -> Option<Handle> {
        let state = self.state();
        let runtime = match (&state.budgets, &state.key) {
            (Some(budgets), _) => &budgets.runtime,
            (None, Some((_, runtime))) => runtime,
            (None, None) => &self.accepted_on,
        };
        if runtime.id() == Handle::current().id() { None } else { Some(runtime.clone()) }
    }

    fn idle_timeout(&self, state: &State) -> Duration {
        if state.key.is_some() { self.timeouts.idle_authenticated } else { self.timeouts.idle }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("a panic ends the process")
    }
}

/// Completes when anything wakes the task.
async fn woken() {
    let mut has_waited = false;
    poll_fn(|_| if std::mem::replace(&mut has_waited, true) { Poll::Ready(()) } else { Poll::Pending }).await;
}
