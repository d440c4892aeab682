//! Moves bytes between a client, its bridge and the venue. One round is at most one read and one write on each socket.
//!
//! **Invariant:** nothing is written to a socket before the journal has what caused it.

use super::{Authenticated, CLOSE_TIMEOUT, Socket, close};
use crate::bridge::{Bridge, LoginOutcome, LoginTarget};
use crate::connected::Connected;
use crate::message::Frame;
use crate::registry::Store;
use crate::shared::Shared;
use crate::time::{Now, SECOND_NS};
use crate::upstream::{self, Upstream};
use lockstep_server_common::translator::Input;
use lockstep_server_common::translator::login::Principal;
use lockstep_wire::soup::CLIENT_HEARTBEAT;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::task::block_in_place;
use tokio::time::{Interval, MissedTickBehavior, interval, sleep, timeout};

const TICK: Duration = Duration::from_millis(250);
/// There is a round at each tick, so a longer pause means that the task could not run.
const STALL_NS: u64 = 2 * TICK.as_nanos() as u64;
/// How long a client has to answer the TestRequest that another Logon of its user has caused.
const TAKEOVER_NS: u64 = 2 * SECOND_NS;
/// After this many rounds a busy connection lets the others run.
const ROUNDS_MAX: usize = 3;
/// Keeps a venue that accepts logins and closes them at once from causing a busy loop.
const RECONNECT_DELAY: Duration = Duration::from_millis(10);

type PendingLogin = Pin<Box<dyn Future<Output = (LoginOutcome, Option<Upstream>)> + Send>>;

enum Venue {
    Absent,
    LoggingIn(PendingLogin),
    Connected(Upstream),
}

pub struct Relay {
    shared: Arc<Shared>,
    client: Principal,
    socket: Box<dyn Socket>,
    input: Input,
    bridge: Bridge,
    store: Store,
    connected: Arc<Connected>,
    venue: Venue,
    /// The previous OUCH connection, during a login. Closing it before it is superseded would trigger
    /// cancel-on-disconnect.
    superseded: Option<Upstream>,
    ticks: Interval,
    /// When the last round began.
    round_ns: u64,
    /// When the task last resumed after a stall.
    resumed_ns: u64,
    /// When the client's input was last seen empty.
    drained_ns: u64,
    /// When the connection ends, unless the client sends something.
    takeover_ns: Option<u64>,
    /// When the client's socket last accepted bytes, or had none to accept.
    writable_ns: u64,
}

impl Relay {
    pub(super) fn new(shared: Arc<Shared>, socket: Box<dyn Socket>, input: Input, session: Authenticated) -> Self {
        let Authenticated { client, bridge, store, upstream } = session;
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let now_ns = Now::read().monotonic_ns;
        Self {
            connected: shared.connected.add(client.login.user, client.address),
            shared,
            client,
            socket,
            input,
            bridge,
            store,
            venue: upstream.map_or(Venue::Absent, Venue::Connected),
            superseded: None,
            ticks,
            round_ns: now_ns,
            resumed_ns: 0,
            // Requests that were sent with the Logon have waited for the login.
            drained_ns: 0,
            takeover_ns: None,
            writable_ns: now_ns,
        }
    }

    /// Runs until the session has a reason to end.
    pub async fn run(&mut self) {
        while !self.has_ended() {
            poll_fn(|cx| {
                for _ in 0..ROUNDS_MAX {
                    if self.has_ended() {
                        break;
                    }
                    let is_busy = self.round(cx);
                    if !is_busy {
                        return Poll::Pending;
                    }
                }
                Poll::Ready(())
            })
            .await;
            tokio::task::yield_now().await;
        }
    }

    /// Writes the last bytes to both sides, reads the response to a Logout, and saves the state.
    pub async fn close(mut self) {
        self.commit(Now::read());
        self.drop_stalled_requests(self.round_ns);
        let Self { shared, mut socket, mut input, mut bridge, mut store, venue, .. } = self;
        let for_venue = bridge.take_last_requests();
        let close_upstream = async {
            if let Venue::Connected(upstream) = venue {
                close(upstream.current.unwrap_or(upstream.socket), &for_venue).await;
            }
        };
        let session = &mut bridge.session;
        let log_out = async {
            socket.write_all(&session.sender.take_unwritten(Now::read())).await?;
            socket.flush().await?;
            loop {
                input.consume(session.handle_last_bytes(input.bytes(), Now::read()));
                if !session.awaits_logout() || input.read(&mut socket).await? == 0 {
                    return std::io::Result::Ok(());
                }
            }
        };
        let _ = tokio::join!(timeout(CLOSE_TIMEOUT, log_out), close_upstream);
        shared.metrics.add(&mut bridge.session.sender.counts);
        bridge.session.commit(Now::read(), |block| store.append(block));
        // The registry logs and counts a failure. The next logon then replays the journal.
        let _ = block_in_place(move || store.save(&bridge.state()));
        close(socket, &[]).await;
    }

    pub fn ending(&self) -> Option<&str> {
        self.bridge.session.sender.ending()
    }

    fn has_ended(&self) -> bool {
        self.ending().is_some()
    }

    /// Returns whether anything happened. If not, everything that the relay waits for will wake the task.
    fn round(&mut self, cx: &mut Context) -> bool {
        let now = Now::read();
        let previous_ns = std::mem::replace(&mut self.round_ns, now.monotonic_ns);
        if now.monotonic_ns - previous_ns > STALL_NS {
            self.resumed_ns = now.monotonic_ns;
            self.drop_stalled_requests(previous_ns);
        }
        // `|` does not short-circuit. Timers come last, so that they see what arrived while the task could not run.
        let has_read = self.read_venue(cx, now) | self.read_client(cx, now);
        self.commit(now);
        self.drop_stalled_requests(now.monotonic_ns);
        let is_busy = has_read
            | self.write_venue(cx, now)
            | self.write_client(cx, now)
            | self.poll_timers(cx, now)
            | self.poll_login(cx, now);
        is_busy || self.has_ended()
    }

    /// Appends the pending records to the journal, and starts a checkpoint if one is due.
    fn commit(&mut self, now: Now) {
        self.bridge.session.commit(now, |block| self.store.append(block));
        self.store.poll_checkpoint(|| self.bridge.state());
    }

    /// Gives up the OUCH connection if the task has stalled since `since_ns` with requests that passed the check of
    /// their age. They are rejected as lost after the next login.
    fn drop_stalled_requests(&mut self, since_ns: u64) {
        if self.bridge.requests().is_empty() {
            return;
        }
        let now = Now::read();
        if now.monotonic_ns - since_ns > self.shared.settings.stale_after_ns.max(STALL_NS) {
            self.bridge.handle_link_lost(now);
            // The connection may end in the middle of a packet, so nothing more must be written to it.
            self.retire_upstream();
        }
    }

    fn retire_upstream(&mut self) {
        if let Venue::Connected(upstream) = std::mem::replace(&mut self.venue, Venue::Absent) {
            self.superseded = Some(upstream);
        }
    }

    fn read_venue(&mut self, cx: &mut Context, now: Now) -> bool {
        let Venue::Connected(Upstream { socket, input, .. }) = &mut self.venue else {
            return false;
        };
        if self.bridge.session.sender.is_congested() {
            return false;
        }
        let read = input.poll_read(socket, cx);
        let consumed = self.bridge.handle_venue_bytes(input.bytes(), now);
        input.consume(consumed);
        if matches!(read, Poll::Ready(Ok(0) | Err(_))) && self.bridge.is_linked() {
            self.bridge.handle_link_lost(now);
        }
        read.is_ready() || consumed > 0
    }

    fn read_client(&mut self, cx: &mut Context, now: Now) -> bool {
        let read = self.input.poll_read(&mut self.socket, cx);
        // Even an idle input is seen empty only once per tick, so a short time is no sign of a backlog.
        let since_drained_ns = now.monotonic_ns - self.drained_ns;
        let backlog_ns = if since_drained_ns > STALL_NS { since_drained_ns } else { 0 };
        let consumed = self.bridge.handle_client_bytes(self.input.bytes(), backlog_ns, now);
        self.input.consume(consumed);
        let has_unhandled = !matches!(Frame::split(self.input.bytes()), Frame::Incomplete);
        // Just after a stall, the runtime may not know yet that the socket is readable.
        let is_stable = now.monotonic_ns - self.resumed_ns > STALL_NS / 2;
        if read.is_pending() && is_stable && !has_unhandled && !self.bridge.session.has_gap() {
            self.drained_ns = now.monotonic_ns;
        }
        // While requests are held back, the answer to a TestRequest cannot be read.
        if read.is_ready() || (has_unhandled && !self.bridge.session.sender.is_congested()) {
            self.takeover_ns = None;
        }
        if matches!(read, Poll::Ready(Ok(0) | Err(_))) {
            self.bridge.session.sender.end("the client closed the connection");
        }
        read.is_ready() || consumed > 0
    }

    fn write_venue(&mut self, cx: &mut Context, now: Now) -> bool {
        let (Venue::Connected(upstream), requests @ [_, ..]) = (&mut self.venue, self.bridge.requests()) else {
            return false;
        };
        let socket = upstream.current.as_mut().unwrap_or(&mut upstream.socket);
        let Poll::Ready(written) = Pin::new(socket).poll_write(cx, requests) else {
            return false;
        };
        // After an error the requests are lost. The reading side ends the link, once it has seen any End of Session.
        self.bridge.handle_requests_written(written.unwrap_or(requests.len()), now);
        true
    }

    fn write_client(&mut self, cx: &mut Context, now: Now) -> bool {
        if self.has_ended() {
            // `close` writes the rest.
            return false;
        }
        let sender = &mut self.bridge.session.sender;
        let mut socket = Pin::new(&mut self.socket);
        let written = match sender.unwritten() {
            [] => Poll::Ready(Ok(0)),
            bytes => socket.as_mut().poll_write(cx, bytes),
        };
        // TLS has a buffer of its own.
        match (written, socket.poll_flush(cx)) {
            (Poll::Ready(Err(error)), _) | (_, Poll::Ready(Err(error))) => sender.end(&error.to_string()),
            (Poll::Ready(Ok(length)), _) => {
                self.writable_ns = now.monotonic_ns;
                sender.handle_written(length, now);
                return length > 0;
            }
            (Poll::Pending, _) => {}
        }
        false
    }

    fn poll_timers(&mut self, cx: &mut Context, now: Now) -> bool {
        if self.ticks.poll_tick(cx).is_pending() {
            return false;
        }
        let sender = &mut self.bridge.session.sender;
        self.shared.metrics.add(&mut sender.counts);
        if self.shared.is_stopping.load(Ordering::Relaxed) {
            sender.log_out("the FIX service is stopping; log on again with the next sequence number", now);
        } else if self.connected.must_log_out.load(Ordering::Relaxed) {
            sender.log_out("an operator has ended this connection; log on again with the next sequence number", now);
        } else if Duration::from_nanos(now.monotonic_ns - self.writable_ns)
            >= self.shared.config.stall_timeout.unsigned_abs()
        {
            self.shared.metrics.stalled.inc();
            sender.end("the client has stopped reading (stall_timeout)");
        }
        if self.store.is_wanted() && self.takeover_ns.is_none() {
            self.takeover_ns = Some(now.monotonic_ns + TAKEOVER_NS);
            self.bridge.session.send_test_request(now);
        } else if self.takeover_ns.is_some_and(|at_ns| now.monotonic_ns >= at_ns) {
            self.bridge.session.sender.end("no answer to a TestRequest, and the user has logged on again");
        }
        if let Venue::Connected(Upstream { socket, current: Some(_), .. }) = &self.venue {
            let _ = socket.try_write(&CLIENT_HEARTBEAT);
        }
        self.bridge.poll_timers(now);
        true
    }

    /// Starts or continues the login that the bridge wants. Returns whether one has started or finished.
    fn poll_login(&mut self, cx: &mut Context, now: Now) -> bool {
        if self.has_ended() {
            return false;
        }
        let Some(target) = self.bridge.wanted_login() else {
            if !self.bridge.is_linked() {
                // The day is closed.
                self.venue = Venue::Absent;
            }
            return false;
        };
        if let Venue::LoggingIn(login) = &mut self.venue {
            // Following a login may produce reports, which must not interrupt a resend.
            if self.bridge.session.sender.is_congested() {
                return false;
            }
            let Poll::Ready((outcome, upstream)) = login.as_mut().poll(cx) else {
                return false;
            };
            self.venue = upstream.map_or(Venue::Absent, Venue::Connected);
            self.superseded = None;
            self.bridge.handle_login(outcome, now);
        } else {
            if !matches!(target, LoginTarget::NextDay { .. }) {
                self.shared.metrics.reconnects.inc();
            }
            self.retire_upstream();
            let shared = Arc::clone(&self.shared);
            let client = self.client;
            self.venue = Venue::LoggingIn(Box::pin(async move {
                sleep(RECONNECT_DELAY).await;
                upstream::log_in(shared, client, target).await
            }));
        }
        true
    }
}
