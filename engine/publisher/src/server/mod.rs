//! The agent `feed_server`: ITCH, GLIMPSE, reference data and drop copy over SoupBinTCP, and MoldUDP64 retransmission.
//!
//! [`FeedServerAgent`] owns the sockets. `FeedServer` is the logic of the TCP services: it has no clock, socket or
//! file. A subscriber is a cursor into the store, so nothing is queued for it beyond its send buffer. The server must
//! never skip a message, make a stale feed look alive, or let one connection delay the publisher or another connection.
//! The services are described in docs/reference/market-data.md, and the reasons in decision 0089.

mod admission;
mod agent;
mod authenticator;
mod login;
mod reads;
mod reason;
mod retransmit;
mod snapshots;
mod standby;
mod streaming;
mod subscriber;
#[cfg(test)]
mod tests;

pub use admission::slots as connection_slots;
pub use agent::{FeedServerAgent, FeedServerSetup, descriptors_max};
pub use authenticator::{Authenticator, Verdict};

use crate::shared::Shared;
use crate::store::LiveReader;
use admission::Admission;
use lockstep_journal::storage::Storage;
use lockstep_net::{Close, CloseReason, ConnectionId, Connections, Handler, ListenerId};
use lockstep_runtime::counters::{Counter, CounterId, Counters};
use lockstep_runtime::event_log::Bucket;
use lockstep_wire::soup::{Input, SERVER_HEARTBEAT, TimerAction};
use reads::Reads;
use reason::Reason;
use standby::{AWAIT_STANDBY, StandbyProgress, StandbyWait};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use subscriber::{Phase, Port, SECOND_NS, Subscriber};

/// How long connections outlast the node's liveness. An election is shorter, so it disconnects no subscriber.
const NOT_LIVE_NS_MAX: u64 = 3 * SECOND_NS;
/// Time between two checks of all timers.
const TIMER_INTERVAL_NS: u64 = SECOND_NS / 50;

#[derive(Debug)]
struct FeedServer<S: Storage> {
    subscribers: BTreeMap<ConnectionId, Subscriber>,
    /// `cluster.partition`.
    partition: u8,
    admission: Admission,
    store: LiveReader<S>,
    reads: Reads,
    standby: StandbyProgress,
    shared: Arc<Shared>,
    authenticator: Option<Box<dyn Authenticator>>,
    /// When the current duty cycle began.
    now_ns: u64,
    /// `None` while the node is live.
    not_live_since_ns: Option<u64>,
    is_stopping: bool,
    next_timers_ns: u64,
    /// Number of replay chunks so far, which orders the subscribers that wait for one.
    replay_chunks: u64,
    snapshot_bytes_max: usize,
    read_warnings: Bucket,
    counters: ServerCounters,
}

#[derive(Debug)]
struct ServerCounters {
    connections: Counter,
    refused: Counter,
    logins: Counter,
    logins_rejected: Counter,
    disconnects: Counter,
    sent_bytes: Counter,
    read_failures: Counter,
}

impl ServerCounters {
    fn new(counters: &Counters) -> Self {
        Self {
            connections: counters.counter(CounterId::FeedConnections),
            refused: counters.counter(CounterId::FeedConnectionsRefused),
            logins: counters.counter(CounterId::FeedLogins),
            logins_rejected: counters.counter(CounterId::FeedLoginsRejected),
            disconnects: counters.counter(CounterId::FeedDisconnects),
            sent_bytes: counters.counter(CounterId::FeedSentBytes),
            read_failures: counters.counter(CounterId::FeedReadFailures),
        }
    }
}

impl<S: Storage> FeedServer<S> {
    fn new(
        partition: u8,
        admission: Admission,
        store: LiveReader<S>,
        shared: Arc<Shared>,
        authenticator: Option<Box<dyn Authenticator>>,
        counters: &Counters,
    ) -> Self {
        Self {
            subscribers: BTreeMap::new(),
            partition,
            admission,
            store,
            reads: Reads::default(),
            standby: StandbyProgress::default(),
            shared,
            authenticator,
            now_ns: 0,
            not_live_since_ns: Some(0),
            is_stopping: false,
            next_timers_ns: 0,
            replay_chunks: 0,
            snapshot_bytes_max: snapshots::SNAPSHOT_BYTES_MAX,
            read_warnings: Bucket::new(3, 10 * SECOND_NS),
            counters: ServerCounters::new(counters),
        }
    }

    /// Begins a duty cycle. The driver's callbacks and [`Self::do_work`] follow.
    fn begin_cycle(&mut self, now_ns: u64) {
        self.now_ns = now_ns;
        self.store.take_live();
        self.not_live_since_ns = (!self.shared.is_live(now_ns)).then(|| self.not_live_since_ns.unwrap_or(now_ns));
    }

    fn do_work(&mut self, out: &mut Connections) -> usize {
        // Verdicts come first, so that a revoked subscriber gets nothing more.
        let mut work = self.poll_verdicts(out) + self.serve_logins(out);
        work += self.take_snapshots(out) + self.send_messages(out);
        if self.now_ns >= self.next_timers_ns {
            self.next_timers_ns = self.now_ns + TIMER_INTERVAL_NS;
            self.poll_timers(out);
        }
        work
    }

    /// Whether the node has not been live for so long that nothing may be served. Its messages may be wrong.
    fn is_stale(&self) -> bool {
        self.not_live_since_ns.is_some_and(|since| self.now_ns - since >= NOT_LIVE_NS_MAX)
    }

    fn poll_timers(&mut self, out: &mut Connections) {
        let now_ns = self.now_ns;
        // A heartbeat says that nothing is missing, which a stalled store cannot promise.
        let is_live = self.not_live_since_ns.is_none() && !self.store.is_stalled(now_ns);
        let is_stale = self.is_stale();
        for subscriber in self.subscribers.values_mut() {
            let reason = match subscriber.soup.poll_timer(now_ns, now_ns) {
                Some(TimerAction::LoginTimedOut) => Some(Reason::LoginTimeout),
                Some(TimerAction::PeerTimedOut) => Some(Reason::IdleTimeout),
                Some(TimerAction::SendHeartbeat) if is_live => {
                    if subscriber.may_send_heartbeat(out) {
                        subscriber.send(&SERVER_HEARTBEAT, now_ns, out);
                    }
                    None
                }
                Some(TimerAction::SendHeartbeat) | None => None,
            };
            let is_stale = is_stale && subscriber.phase.depends_on_publisher();
            let reason =
                reason.or(is_stale.then_some(Reason::NotLive)).or_else(|| subscriber.poll_deadline(now_ns, out));
            if let Some(reason) = reason {
                self.counters.end(subscriber, &reason, now_ns, out);
            }
        }
    }

    /// Disconnects all subscribers. There is no End of Session, because the session continues on other nodes.
    fn stop(&mut self, out: &mut Connections) {
        for subscriber in self.subscribers.values_mut() {
            subscriber.end(&Reason::Stopping, self.now_ns, out);
        }
    }
}

impl ServerCounters {
    /// Ends a connection, and counts it as a rejected login or as a disconnect.
    fn end(&self, subscriber: &mut Subscriber, why: &Reason, now_ns: u64, out: &mut Connections) {
        match subscriber.phase {
            Phase::Closing { .. } => return,
            _ if subscriber.is_login_pending() => self.logins_rejected.add(1),
            _ => self.disconnects.add(1),
        }
        subscriber.end(why, now_ns, out);
    }
}

impl<S: Storage> Handler for FeedServer<S> {
    fn accepted(&mut self, out: &mut Connections, listener: ListenerId, id: ConnectionId, peer: SocketAddr) {
        let mut subscriber = Subscriber::new(id, Port::of(listener), peer, self.now_ns);
        if !(self.admission).admit(&mut subscriber, &mut self.subscribers, self.now_ns, out) {
            self.counters.refused.add(1);
        }
        self.subscribers.insert(id, subscriber);
        self.counters.connections.set(self.subscribers.len() as u64);
    }

    fn connected(&mut self, _: &mut Connections, _: ConnectionId, _: Result<(), std::io::ErrorKind>) {
        unreachable!("the feed server opens no outbound connections");
    }

    fn received(&mut self, out: &mut Connections, id: ConnectionId, bytes: &[u8]) -> usize {
        let mut consumed = 0;
        while let Some(subscriber) = self.subscribers.get_mut(&id) {
            let rest = &bytes[consumed..];
            let now_ns = self.now_ns;
            let decoded = match subscriber.soup.handle_bytes(rest, now_ns) {
                Ok(decoded) => decoded,
                Err(violation) => {
                    self.counters.end(subscriber, &Reason::Violation(violation), now_ns, out);
                    return bytes.len();
                }
            };
            if decoded.consumed == 0 {
                break;
            }
            consumed += decoded.consumed;
            match decoded.input {
                Some(Input::Login(request)) => self.handle_login(id, &request, out),
                Some(Input::Data(_)) => self.counters.end(subscriber, &Reason::Data, now_ns, out),
                Some(Input::Logout) => subscriber.close(now_ns, out),
                None if rest.starts_with(AWAIT_STANDBY) => subscriber.standby_wait = StandbyWait::Requested,
                None => {}
            }
        }
        consumed
    }

    fn peer_finished(&mut self, out: &mut Connections, id: ConnectionId) {
        match self.subscribers.get_mut(&id) {
            Some(subscriber) => subscriber.close(self.now_ns, out),
            None => out.close(id, Close::Now),
        }
    }

    fn hung_up(&mut self, out: &mut Connections, id: ConnectionId) {
        self.peer_finished(out, id);
    }

    /// Nothing to do: each duty cycle checks the send buffers.
    fn sendable(&mut self, _: &mut Connections, _: ConnectionId) {}

    fn closed(&mut self, _: &mut Connections, id: ConnectionId, _: CloseReason) {
        let subscriber = self.subscribers.remove(&id);
        self.reads.forget(id);
        self.counters.connections.set(self.subscribers.len() as u64);
        if subscriber.is_some_and(|subscriber| subscriber.port == Port::DropCopy)
            && let Some(authenticator) = &mut self.authenticator
        {
            authenticator.handle_closed(id, self.now_ns);
        }
    }
}
