//! The gateway's relay: holds the clients' SoupBinTCP connections and follows the leader.
//!
//! [`Relay`] keeps one *link* to the leader for each client, and one *watch* connection to each node
//! (`docs/reference/gateway-protocol.md`). It holds each request until the venue confirms it. When a link ends, it
//! resumes the session on a new one and sends exactly the requests that the state machine has not applied.
//!
//! The relay makes no trading decision, never looks into a request or a message, and originates only heartbeats, Debug
//! packets and the rejection of a login that it cannot forward. It is sans-I/O: the caller supplies the driver, the
//! time and a random seed. It allocates nothing for a message, and a message leaves in the duty cycle in which it
//! arrives.
//!
//! **Invariant:** the state machine is the only authority. A gateway never creates a sequenced message, and its crash
//! loses nothing that was acknowledged (decisions 0099 and 0100).
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod client;
mod clients;
mod clock;
mod context;
pub mod handover;
mod nodes;
mod requests;
mod settings;
mod state;
mod stats;
#[cfg(test)]
mod tests;

pub use settings::{NODES_MAX, REQUEST_BUFFER_BYTES_MIN, SEND_BUFFER_BYTES_MIN, Settings};
pub use state::{ImportError, STATE_VERSION, State};
pub use stats::{Gauges, Leader, NodeView, Stats};

use clients::{Clients, Side};
use clock::Clock;
use context::{Context, nanoseconds};
use lockstep_net::{Close, CloseReason, ConnectionId, Connections, Driver, Handler, ListenerId};
use lockstep_runtime::host_port::HostPort;
use lockstep_wire::link::Key;
use nodes::{Nodes, RETRY_REFUSED_NS};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

/// The least time between two checks of the timers.
const TICK_NS: u64 = 1_000_000;
/// The longest sleep between two duty cycles, or a sixteenth of `stale_after` if that is shorter.
const WAIT_NS_MAX: u64 = 10_000_000;
/// How long a stop waits for clients to close, and for the venue to record that they are gone.
const STOP_NS_MAX: u64 = 2_000_000_000;

/// What the first duty cycle after an import must do, because the import itself touches no connection.
#[derive(Debug)]
struct Takeover {
    abandoned: Vec<u64>,
    /// True if the nodes were given another key or `stale_after` than the present one.
    must_reconnect: bool,
}

/// The state of all clients, links and watch connections.
///
/// The caller creates the driver with [`Settings::limits`], listens on it with [`Settings::backlog`], and passes the
/// same driver to every call.
#[derive(Debug)]
pub struct Relay {
    cx: Context,
    clients: Clients,
    nodes: Nodes,
    /// When the timers were last checked; `None` before the first duty cycle.
    tick_ns: Option<u64>,
    takeover: Option<Takeover>,
    stop_began_ns: Option<u64>,
}

impl Relay {
    /// `seed` must be unpredictable, and new for each relay (`Platform::random_id`). `now_ns` is a monotonic time.
    ///
    /// # Panics
    /// If a setting is outside its range.
    pub fn new(settings: Settings, seed: [u8; 16], now_ns: u64) -> Self {
        Self::with_clock(settings, seed, Clock::new(now_ns, 0, now_ns))
    }

    fn with_clock(settings: Settings, seed: [u8; 16], clock: Clock) -> Self {
        settings.assert_valid();
        let cx = Context::new(settings, seed, clock);
        Self {
            clients: Clients::new(&cx),
            nodes: Nodes::new(&cx),
            cx,
            tick_ns: None,
            takeover: None,
            stop_began_ns: None,
        }
    }

    /// One duty cycle: polls the driver, runs timers, connects, and flushes. Returns the work count.
    ///
    /// A gap of a quarter of `stale_after` between two calls is a stall: input from that time is dated to its start.
    pub fn do_work(&mut self, driver: &mut impl Driver, now_ns: u64) -> usize {
        if let Some(takeover) = self.takeover.take() {
            self.take_over(&takeover, driver.connections());
        }
        let before = self.cx.clock;
        let gap_ns = self.cx.clock.advance(now_ns);
        if gap_ns >= self.cx.heartbeat_ns() {
            self.handle_stall(gap_ns, &before, driver.connections());
        }
        let mut work = driver.poll(&mut Callbacks(self));
        self.cx.clock.was_idle = work == 0;
        let elapsed_ns = self.tick_ns.map_or(TICK_NS, |tick_ns| self.cx.clock.age_ns(tick_ns));
        if elapsed_ns >= TICK_NS {
            // Messages do not wait for the timers.
            driver.flush();
            self.tick_ns = Some(self.cx.clock.now_ns);
            self.nodes.poll_timers(&mut self.cx, driver);
            self.clients.poll_timers(elapsed_ns, &mut self.cx, driver.connections());
        }
        if self.nodes.has_changed {
            self.follow_leader(driver.connections());
        }
        work += self.clients.connect(&self.cx, driver);
        driver.flush();
        work
    }

    #[cold]
    fn follow_leader(&mut self, net: &mut Connections) {
        if self.nodes.choose_leader(&mut self.cx, net) {
            let leader = self.nodes.followed().map(|it| it.address);
            self.clients.relink(leader, &mut self.cx, net);
        }
    }

    /// Replaces every connection to a node.
    fn reconnect(&mut self, why: &str, net: &mut Connections) {
        self.nodes.disconnect_all(why, &mut self.cx, net);
        self.follow_leader(net);
    }

    #[cold]
    fn handle_stall(&mut self, gap_ns: u64, before: &Clock, net: &mut Connections) {
        self.cx.stats.stalls += 1;
        if let Some(suppressed) = self.cx.may_log() {
            let stall_ms = gap_ns / 1_000_000;
            tracing::warn!(stall_ms, suppressed, "the gateway's thread did not run");
        }
        self.clients.handle_stall(gap_ns, before, &self.cx);
        self.nodes.handle_stall(gap_ns);
        // The nodes have closed these connections, or are about to. What they still hold is out of date.
        if gap_ns >= self.cx.stale_after_ns {
            self.reconnect("the gateway was stalled", net);
        }
    }

    #[cold]
    fn take_over(&mut self, takeover: &Takeover, net: &mut Connections) {
        for &id in &takeover.abandoned {
            net.close(ConnectionId(id), Close::Now);
        }
        if takeover.must_reconnect {
            self.reconnect("the key or stale_after has changed", net);
        }
        self.clients.iter().for_each(|client| client.allow_link_bypass(net));
    }

    /// The longest time that the caller may sleep after a duty cycle without work, if the driver does not wake it.
    pub fn wait_max(&self) -> Duration {
        let wait_ns = if self.nodes.is_urgent(&self.cx) { RETRY_REFUSED_NS } else { WAIT_NS_MAX };
        Duration::from_nanos(wait_ns.min(self.cx.stale_after_ns / 16))
    }

    /// The configured and the learned nodes. A node with several names is listed once while it is connected.
    pub fn nodes(&self) -> impl Iterator<Item = NodeView<'_>> {
        self.nodes.views()
    }

    /// Sets the addresses of a host name from [`Relay::nodes`]. An IP address needs no such call.
    pub fn handle_resolved(&mut self, name: &HostPort, addresses: &[SocketAddr]) {
        self.nodes.handle_resolved(name, addresses);
    }

    /// `None` while no node serves clients.
    pub fn leader(&self) -> Option<Leader> {
        self.nodes.followed().map(|it| Leader { node: it.status.node, term: it.status.term })
    }

    pub fn stats(&self) -> &Stats {
        &self.cx.stats
    }

    /// Scans all clients, so do not call it in every duty cycle.
    pub fn gauges(&self) -> Gauges {
        let mut gauges = Gauges::default();
        for client in self.clients.iter() {
            gauges.clients += u64::from(client.socket.is_some());
            gauges.logged_in += u64::from(client.is_logged_in());
            gauges.unlinked += u64::from(client.is_logged_in() && !client.is_linked());
            gauges.held_bytes += client.requests.entries().len() as u64;
        }
        for node in self.nodes() {
            gauges.nodes += 1;
            gauges.nodes_connected += u64::from(node.is_connected);
        }
        gauges
    }

    /// Begins a clean stop: disconnects all clients with the reason, and reports them to the venue as gone. Call
    /// [`Relay::do_work`] until [`Relay::is_stopped`], which takes two seconds at most.
    pub fn stop(&mut self, connections: &mut Connections) {
        if self.stop_began_ns.is_none() {
            self.stop_began_ns = Some(self.cx.clock.now_ns);
            connections.suspend_accepts(true);
            self.clients.for_each(|client, _| client.stop(&mut self.cx, connections));
        }
    }

    pub fn is_stopped(&self) -> bool {
        let is_done = |began_ns| self.clients.count() == 0 || self.cx.clock.age_ns(began_ns) >= STOP_NS_MAX;
        self.stop_began_ns.is_some_and(is_done)
    }

    /// The state for a successor. Call it between two duty cycles. The relay stays usable, in case the handover fails.
    pub fn export(&self) -> State {
        let cx = &self.cx;
        let takeover = self.takeover.as_ref();
        let mut abandoned = takeover.map_or(Vec::new(), |it| it.abandoned.clone());
        let must_reconnect = takeover.is_some_and(|it| it.must_reconnect);
        let clients = self.clients.iter().map(|it| it.export(cx, &mut abandoned));
        State {
            clients: clients.collect(),
            nodes: self.nodes.export(&mut abandoned),
            abandoned,
            version: STATE_VERSION,
            now_ns: cx.clock.now_ns,
            instance: cx.instance,
            key_fingerprint: cx.settings.key.fingerprint(),
            // No setting is 0, so the successor reconnects too.
            stale_after_ns: if must_reconnect { 0 } else { cx.stale_after_ns },
            followed_ns: self.nodes.followed_ns,
            promotions_min: self.nodes.promotions_min,
            accept_backlog_ns: self.clients.accept_backlog.exported(false, &cx.clock),
            stats: cx.stats,
        }
    }

    /// Continues from `state`, with a driver that has adopted the predecessor's sockets. It touches no connection; the
    /// first [`Relay::do_work`] does. `elapsed` is the time from the last `do_work` before the export to `now_ns`. The
    /// settings may differ from the predecessor's, and the seed must.
    ///
    /// # Errors
    /// The state has another version, is invalid, or has more clients than the settings allow.
    pub fn import(
        settings: Settings,
        seed: [u8; 16],
        now_ns: u64,
        state: &State,
        elapsed: Duration,
    ) -> Result<Self, ImportError> {
        if state.version != STATE_VERSION {
            return Err(ImportError::Version(state.version));
        }
        if state.now_ns > 1 << 62 {
            return Err(ImportError::Invalid("now_ns"));
        }
        let clock = Clock::new(state.now_ns, nanoseconds(elapsed), now_ns);
        let mut relay = Self::with_clock(settings, seed, clock);
        let Self { cx, clients, nodes, .. } = &mut relay;
        cx.instance = state.instance;
        cx.stats = state.stats;
        nodes.followed_ns = state.followed_ns;
        nodes.promotions_min = state.promotions_min;
        let mut abandoned = state.abandoned.clone();
        for node in &state.nodes {
            nodes.import(node, cx, &mut abandoned);
        }
        clients.import(&state.clients, cx)?;
        clients.accept_backlog = state.accept_backlog_ns;
        clients.accept_backlog.extend(&clock);
        clients.follow(nodes.followed().map(|it| it.address), cx);
        relay.takeover = Some(Takeover {
            abandoned,
            must_reconnect: state.stale_after_ns != relay.cx.stale_after_ns
                || state.key_fingerprint != relay.cx.settings.key.fingerprint(),
        });
        Ok(relay)
    }

    /// Handles the end of a link or a watch connection, or the failure to open it. Other ids are ignored.
    fn handle_node_closed(&mut self, id: ConnectionId, net: &mut Connections) {
        let cx = &mut self.cx;
        if let Some((index, Side::Link)) = self.clients.find(id) {
            self.clients.with(index, |client, routes| client.handle_link_lost(routes, cx, net));
        } else if let Some(index) = self.nodes.index_of(id) {
            self.nodes.disconnect(index, "the connection has ended", cx, net);
        }
    }
}

/// Passes the driver's events to the client or the node that owns the connection. One that was given up has no owner.
struct Callbacks<'a>(&'a mut Relay);

impl Handler for Callbacks<'_> {
    fn accepted(&mut self, net: &mut Connections, _: ListenerId, id: ConnectionId, peer: SocketAddr) {
        if self.0.stop_began_ns.is_some() {
            return net.close(id, Close::Now);
        }
        self.0.clients.handle_accepted(id, peer, &mut self.0.cx, net);
    }

    fn connected(&mut self, net: &mut Connections, id: ConnectionId, result: Result<(), ErrorKind>) {
        if result.is_err() {
            return self.0.handle_node_closed(id, net);
        }
        let Relay { cx, clients, nodes, .. } = self.0;
        if let Some((index, _)) = clients.find(id) {
            clients.with(index, |client, _| client.handle_connected(cx, net));
        } else if let Some(index) = nodes.index_of(id) {
            nodes.handle_connected(index, cx, net);
        }
    }

    #[inline]
    fn received(&mut self, net: &mut Connections, id: ConnectionId, bytes: &[u8]) -> usize {
        let Relay { cx, clients, nodes, .. } = self.0;
        if let Some((index, side)) = clients.find(id) {
            return clients.with(index, |client, routes| match side {
                Side::Socket => client.handle_received(bytes, routes, cx, net),
                Side::Link => client.handle_link_received(id, bytes, routes, cx, net),
            });
        }
        let Some(index) = nodes.index_of(id) else {
            return bytes.len();
        };
        nodes.handle_received(index, bytes, cx, net, |token, applied, cx, net| {
            clients.handle_confirmed(token, applied, cx, net);
        })
    }

    fn sendable(&mut self, net: &mut Connections, id: ConnectionId) {
        let Relay { cx, clients, .. } = self.0;
        if let Some((index, side)) = clients.find(id) {
            clients.with(index, |client, _| match side {
                Side::Socket => client.handle_sendable(cx, net),
                Side::Link => client.forward(cx, net),
            });
        }
    }

    fn peer_finished(&mut self, net: &mut Connections, id: ConnectionId) {
        let Relay { cx, clients, .. } = self.0;
        match clients.find(id) {
            Some((index, Side::Socket)) => clients.with(index, |client, _| client.handle_finished(cx, net)),
            _ => self.0.handle_node_closed(id, net),
        }
    }

    /// Only a connection with a pending login is held. The login is dropped, as on the direct port.
    fn hung_up(&mut self, net: &mut Connections, id: ConnectionId) {
        self.peer_finished(net, id);
    }

    fn closed(&mut self, net: &mut Connections, id: ConnectionId, _: CloseReason) {
        let Relay { cx, clients, .. } = self.0;
        match clients.find(id) {
            Some((index, Side::Socket)) => clients.with(index, |client, _| client.handle_closed(cx, net)),
            _ => self.0.handle_node_closed(id, net),
        }
    }
}
