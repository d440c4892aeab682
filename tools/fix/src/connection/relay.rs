//! Moves bytes between a client, its bridge and the venue. One round is at most one read and one write on each socket.

use super::{Input, Socket};
use crate::bridge::{Bridge, LoginOutcome};
use crate::server::Shared;
use crate::time::Now;
use crate::upstream::{self, Principal, Upstream};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::AsyncWrite;
use tokio::time::{Interval, MissedTickBehavior, interval, sleep};

const TICK: Duration = Duration::from_millis(250);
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
    venue: Venue,
    ticks: Interval,
    /// When the client's socket last accepted bytes, or had none to accept.
    writable_ns: u64,
}

impl Relay {
    pub(super) fn new(
        shared: Arc<Shared>,
        client: Principal,
        socket: Box<dyn Socket>,
        input: Input,
        bridge: Bridge,
        upstream: Option<Upstream>,
    ) -> Self {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let venue = upstream.map_or(Venue::Absent, Venue::Connected);
        Self { shared, client, socket, input, bridge, venue, ticks, writable_ns: Now::read().monotonic_ns }
    }

    /// Runs until the session has a reason to end.
    pub async fn run(&mut self) {
        while !self.has_ended() {
            poll_fn(|cx| {
                if (0..ROUNDS_MAX).all(|_| self.has_ended() || self.round(cx)) {
                    Poll::Ready(())
                } else {
                    Poll::Pending
                }
            })
            .await;
            tokio::task::yield_now().await;
        }
    }

    pub(super) fn into_parts(self) -> (Box<dyn Socket>, Bridge, Option<Upstream>) {
        let upstream = if let Venue::Connected(upstream) = self.venue { Some(upstream) } else { None };
        (self.socket, self.bridge, upstream)
    }

    fn has_ended(&self) -> bool {
        self.bridge.session.sender.ending().is_some()
    }

    /// Returns whether anything happened. If not, everything that the relay waits for will wake the task.
    fn round(&mut self, cx: &mut Context) -> bool {
        let now = Now::read();
        // `|` does not short-circuit. Timers come last, so that they see what arrived while the task could not run.
        let is_busy = self.read_venue(cx, now)
            | self.read_client(cx, now)
            | self.write_venue(cx, now)
            | self.write_client(cx, now)
            | self.poll_timers(cx, now)
            | self.poll_login(cx, now);
        is_busy || self.has_ended()
    }

    fn read_venue(&mut self, cx: &mut Context, now: Now) -> bool {
        let Venue::Connected(Upstream { socket, input }) = &mut self.venue else {
            return false;
        };
        if self.bridge.session.sender.is_congested() {
            return false;
        }
        let read = input.poll_read(socket, cx);
        let consumed = self.bridge.handle_venue_bytes(input.bytes(), now);
        input.consume(consumed);
        if matches!(read, Poll::Ready(Ok(0) | Err(_))) && self.bridge.wanted_login().is_none() {
            self.bridge.handle_link_lost();
        }
        read.is_ready() || consumed > 0
    }

    fn read_client(&mut self, cx: &mut Context, now: Now) -> bool {
        let read = self.input.poll_read(&mut self.socket, cx);
        let consumed = self.bridge.handle_client_bytes(self.input.bytes(), now);
        self.input.consume(consumed);
        if matches!(read, Poll::Ready(Ok(0) | Err(_))) {
            self.bridge.session.sender.end("the client closed the connection");
        }
        read.is_ready() || consumed > 0
    }

    fn write_venue(&mut self, cx: &mut Context, now: Now) -> bool {
        let (Venue::Connected(upstream), requests @ [_, ..]) = (&mut self.venue, self.bridge.requests()) else {
            return false;
        };
        let Poll::Ready(written) = Pin::new(&mut upstream.socket).poll_write(cx, requests) else {
            return false;
        };
        // After an error the requests are lost. The reading side ends the link, once it has seen any End of Session.
        self.bridge.handle_requests_written(written.unwrap_or(requests.len()), now);
        true
    }

    fn write_client(&mut self, cx: &mut Context, now: Now) -> bool {
        if self.has_ended() {
            // The Logout is written after the state has been released.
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
        } else if Duration::from_nanos(now.monotonic_ns - self.writable_ns)
            >= self.shared.config.stall_timeout.unsigned_abs()
        {
            self.shared.metrics.stalled.inc();
            sender.end("the client has stopped reading (stall_timeout)");
        }
        self.bridge.poll_timers(now);
        true
    }

    fn poll_login(&mut self, cx: &mut Context, now: Now) -> bool {
        let Some(target) = self.bridge.wanted_login().filter(|_| !self.has_ended()) else {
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
            self.bridge.handle_login(outcome, now);
        } else {
            self.shared.metrics.reconnects.inc();
            let (shared, client) = (Arc::clone(&self.shared), self.client);
            self.venue = Venue::LoggingIn(Box::pin(async move {
                sleep(RECONNECT_DELAY).await;
                upstream::log_in(shared, client, target).await
            }));
        }
        true
    }
}
