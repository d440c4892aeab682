//! The agent that runs order entry. It owns the network driver, which must be created on the thread
//! that uses it.

use super::{Network, OrderEntry, Out, StreamSource};
use lockstep_config::AgentName;
use lockstep_net::{Close, CloseReason, ConnectionId, Connections, Driver, Handler, Limits, ListenerId, WaitSet};
use lockstep_pipeline::status::Status;
use lockstep_record::{Sequence, SessionId};
use lockstep_runtime::agent::{Agent, Now};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::fmt::Debug;
use std::net::SocketAddr;
use std::sync::Arc;

/// How long a shutdown waits for clients to read their last messages.
const STOP_FLUSH_NS_MAX: u64 = 1_000_000_000;
/// Minimum listen backlog.
const BACKLOG_MIN: u32 = 1_024;

/// What the agent needs besides [`OrderEntry`].
#[derive(Debug)]
pub struct OrderEntrySetup<N> {
    pub network: N,
    pub limits: Limits,
    pub listen: SocketAddr,
    /// The agent starts listening once this record is applied (the last definition, or the opening
    /// of the day).
    pub ready: Sequence,
    pub status: Arc<Status>,
}

pub struct OrderEntryAgent<S, N: Network> {
    order_entry: OrderEntry<S>,
    setup: OrderEntrySetup<N>,
    driver: N::Driver,
    listening: bool,
    /// [`Status::sequencer_starts`] in the last duty cycle.
    sequencer_starts: u64,
    stop_began_ns: Option<u64>,
}

impl<S, N: Network> Debug for OrderEntryAgent<S, N> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OrderEntryAgent").field("setup", &self.setup).finish_non_exhaustive()
    }
}

impl<S: StreamSource, N: Network> OrderEntryAgent<S, N> {
    /// Creates the driver. Call this on the thread that will run the agent.
    pub fn new(order_entry: OrderEntry<S>, mut setup: OrderEntrySetup<N>) -> Result<Self, Fatal> {
        let driver = setup
            .network
            .driver(&setup.limits)
            .map_err(|e| Fatal::new(ExitCode::Setup, format!("network driver: {e}")))?;
        Ok(Self { order_entry, setup, driver, listening: false, sequencer_starts: 0, stop_began_ns: None })
    }

    #[cold]
    fn listen_when_ready(&mut self) -> Result<(), Fatal> {
        let status = &self.setup.status;
        if status.applied_sequence() < self.setup.ready || !status.is_started() {
            return Ok(());
        }
        // After a start, all participants may connect at once.
        let backlog = self.setup.limits.connections_max.max(BACKLOG_MIN);
        let (_, bound) = self
            .driver
            .listen(self.setup.listen, backlog)
            .map_err(|e| Fatal::new(ExitCode::Bind, format!("network.listen: {e}")))?;
        self.listening = true;
        self.setup.network.release();
        self.setup.status.set_listening(bound, self.driver.name());
        Ok(())
    }
}

impl<S: StreamSource, N: Network> Agent for OrderEntryAgent<S, N> {
    fn name(&self) -> &'static str {
        "order_entry"
    }

    fn do_work(&mut self, now: Now) -> Result<usize, Fatal> {
        if !self.listening {
            self.listen_when_ready()?;
        }
        // Send responses before reading requests, so that a waiting client is not delayed by other
        // clients' new requests.
        let connections = self.driver.connections();
        let term_tag = self.setup.status.client_tag();
        let starts = self.setup.status.sequencer_starts();
        if std::mem::replace(&mut self.sequencer_starts, starts) != starts {
            // This thread may have missed the whole time in which the sequencer was stopped.
            self.order_entry.set_term_tag(0, connections);
        }
        self.order_entry.set_term_tag(term_tag, connections);
        self.order_entry.refresh_leader(&self.setup.status);
        let mut work = self.order_entry.do_work(now.monotonic_ns, connections)?;
        self.driver.flush();
        let times = &self.setup.status.batch_times;
        self.order_entry.handle_flushed(times, self.driver.connections());
        work += self.driver.poll(&mut Callbacks { order_entry: &mut self.order_entry });
        if work != 0 {
            self.setup.status.wakers.wake(AgentName::Sequencer);
        }
        let network = &mut self.setup.network;
        network.report_failures(&self.driver, now.monotonic_ns);
        Ok(work)
    }

    fn prepare_wait(&mut self, wait: &mut WaitSet) {
        self.driver.prepare_wait(wait);
    }

    fn on_stop_requested(&mut self) {
        self.order_entry.close_intake();
    }

    /// Order entry stops last. All output is in the egress ring by then, and clients get a short
    /// time to read it.
    fn on_stop(&mut self, now: Now) -> Result<bool, Fatal> {
        let began = *self.stop_began_ns.get_or_insert(now.monotonic_ns);
        let is_done = now.monotonic_ns - began > STOP_FLUSH_NS_MAX
            || self.order_entry.egress_is_drained() && !self.order_entry.has_unsent(self.driver.connections());
        if is_done {
            self.setup.network.stop(&mut self.driver);
        }
        Ok(is_done)
    }

    fn awaits(&self) -> String {
        "clients to read their last messages".to_owned()
    }
}

struct Callbacks<'a, S> {
    order_entry: &'a mut OrderEntry<S>,
}

impl<S: StreamSource> Handler for Callbacks<'_, S> {
    fn accepted(&mut self, connections: &mut Connections, _: ListenerId, connection: ConnectionId, peer: SocketAddr) {
        self.order_entry.handle_accepted(connection, peer, connections);
    }

    fn connected(&mut self, _: &mut Connections, _: ConnectionId, _: Result<(), std::io::ErrorKind>) {
        unreachable!("order entry opens no outbound connections");
    }

    fn received(&mut self, connections: &mut Connections, id: ConnectionId, bytes: &[u8]) -> usize {
        self.order_entry.handle_received(id, bytes, connections)
    }

    fn sendable(&mut self, _: &mut Connections, id: ConnectionId) {
        self.order_entry.handle_sendable(id);
    }

    fn peer_finished(&mut self, connections: &mut Connections, id: ConnectionId) {
        self.order_entry.handle_finished(id, connections);
    }

    fn hung_up(&mut self, connections: &mut Connections, id: ConnectionId) {
        self.order_entry.handle_left(id, connections);
    }

    fn closed(&mut self, _: &mut Connections, id: ConnectionId, why: CloseReason) {
        let by_error = !matches!(why, CloseReason::PeerClosed | CloseReason::Local);
        self.order_entry.handle_closed(id, by_error);
    }
}

impl Out for Connections {
    #[inline(always)]
    fn send_all(&mut self, connection: ConnectionId, bytes: &[u8]) -> bool {
        Connections::send_all(self, connection, bytes)
    }

    fn send_capacity(&self, connection: ConnectionId) -> usize {
        Connections::send_capacity(self, connection)
    }

    fn send_pending(&self, connection: ConnectionId) -> usize {
        Connections::send_pending(self, connection)
    }

    fn pause(&mut self, connection: ConnectionId) {
        Connections::pause(self, connection);
    }

    fn hold(&mut self, connection: ConnectionId) {
        Connections::hold(self, connection);
    }

    fn resume(&mut self, connection: ConnectionId) {
        Connections::resume(self, connection);
    }

    fn notify_when_sendable(&mut self, connection: ConnectionId) {
        Connections::notify_when_sendable(self, connection);
    }

    fn close_after_flush(&mut self, connection: ConnectionId) {
        self.close(connection, Close::AfterFlush);
    }

    fn close_now(&mut self, connection: ConnectionId) {
        self.close(connection, Close::Now);
    }

    fn refund_accept(&mut self) {
        Connections::refund_accept(self);
    }

    fn suspend_accepts(&mut self, is_held: bool) {
        Connections::suspend_accepts(self, is_held);
    }

    fn allow_bypass(&mut self, connection: ConnectionId, session: SessionId) {
        Connections::allow_bypass(self, connection, lockstep_net::BypassLabel::Session(session.0));
    }
}
