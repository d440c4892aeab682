//! The source of a node's connections: the host's sockets, or an in-memory network.

use lockstep_config::{AgentName, BypassChoice, Config, DriverChoice, GatewayConfig, NetworkConfig};
use lockstep_net::{
    BypassLabel, DatagramSocket, Driver, DriverKind, Endpoint, Limits, MemoryDriver, MemoryNetwork, NetError,
    ReservedAddress,
};
use lockstep_runtime::counters::{Counter, CounterId, Counters};
use lockstep_xdp::{
    BypassReport, BypassRequests, BypassSetup, BypassStats, HostDriver, Traffic, XdpMode, nic_of, require_bypass,
};
use std::fmt::{Debug, Display};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// Creates the network driver of a node.
pub trait Network: Send + Debug {
    type Driver: Driver;

    /// Reserves `address` until the driver listens on it. This is called before anything is
    /// written, because a venue that clients cannot reach must not open a day.
    ///
    /// # Errors
    /// The address cannot be bound.
    fn reserve(&mut self, address: SocketAddr) -> Result<(), NetError>;

    /// Releases the reservation once the driver listens.
    fn release(&mut self);

    /// The same network, for connections that no order waits for: those of the feed, and of a repair.
    #[must_use]
    fn for_background(&self) -> Self;

    /// The same network, for the replica's connections to its peers. Call it once.
    #[must_use]
    fn for_peers(&mut self) -> Self
    where
        Self: Sized,
    {
        self.for_background()
    }

    /// Creates the driver, on the thread that will poll it.
    ///
    /// # Errors
    /// The host lacks something that the driver needs.
    fn driver(&mut self, limits: &Limits) -> Result<Self::Driver, NetError>;

    /// Binds a UDP socket. See [`DatagramSocket::bind`].
    ///
    /// # Errors
    /// The address or the interface cannot be used.
    fn bind_datagram(&self, endpoint: Endpoint, buffer_bytes: u32) -> io::Result<DatagramSocket>;

    /// The handle for operator requests about kernel bypass. `None` if it is off.
    fn bypass(&self) -> Option<BypassRequests> {
        None
    }

    /// Like [`Self::bypass`], for the network of [`Self::for_peers`].
    fn peer_bypass(&self) -> Option<BypassRequests> {
        None
    }

    /// Publishes the driver's bypass metrics, and logs its failed kernel fallbacks. Cheap enough for every duty cycle.
    fn report_failures(&mut self, _driver: &Self::Driver, _now_ns: u64) {}

    /// Moves bypassed connections to the kernel before the driver is dropped, so that a failure is still reported.
    fn stop(&mut self, _driver: &mut Self::Driver) {}
}

/// Shortest time between two warnings about failed fallbacks. Each affected connection tries ten times a second.
const FALLBACK_WARNING_INTERVAL_NS: u64 = 10_000_000_000;

/// The metrics of kernel bypass. The drivers of a node's clients and peers share them, and run on one thread.
#[derive(Debug)]
struct BypassMetrics {
    /// 1 if the bypass was requested but is unavailable.
    refused: Counter,
    /// The gauges of this driver's connections.
    sessions: Option<Counter>,
    links: Option<Counter>,
    fallbacks: Counter,
    fallbacks_failed: Counter,
    /// This driver's share of the last two.
    counted: (u64, u64),
}

impl BypassMetrics {
    #[inline]
    fn update(&mut self, stats: &BypassStats) {
        if let Some(sessions) = &self.sessions {
            sessions.set(stats.bypassed - stats.links);
        }
        if let Some(links) = &self.links {
            links.set(stats.links);
        }
        let (returned, failed) = std::mem::replace(&mut self.counted, (stats.returned, stats.fallbacks_failed));
        self.fallbacks.add(stats.returned - returned);
        self.fallbacks_failed.add(stats.fallbacks_failed - failed);
    }
}

/// Reports failed kernel fallbacks to the event log.
#[derive(Debug, Default)]
struct FallbackFailures {
    /// Number of failures that the warnings so far cover.
    logged: u64,
    next_warning_ns: u64,
}

impl FallbackFailures {
    #[cold]
    fn report(&mut self, stats: &BypassStats, now_ns: u64) {
        if now_ns >= self.next_warning_ns
            && let Some((label, error)) = stats.last_failure
        {
            let (session, link) = match label {
                BypassLabel::Session(session) => (Some(session), None),
                BypassLabel::Link(link) => (None, Some(link)),
            };
            tracing::warn!(
                session,
                link,
                errno = error.errno,
                %error,
                failures = stats.fallbacks_failed - self.logged,
                "a bypassed connection cannot fall back to the kernel; it stays in user space and retries every 100 ms"
            );
            self.logged = stats.fallbacks_failed;
            self.next_warning_ns = now_ns.saturating_add(FALLBACK_WARNING_INTERVAL_NS);
        }
    }
}

/// Which connections a driver has.
#[derive(Debug)]
enum Purpose {
    /// A node's clients, with the sockets for its peers until the replica takes them.
    Node(Option<Box<Sockets>>),
    Peers,
    /// A gateway's clients and its links, with the NIC of the links if it has been named.
    Gateway(Option<String>),
}

/// The host's sockets.
#[derive(Debug)]
pub struct Sockets {
    purpose: Purpose,
    kind: DriverKind,
    busy_poll: Duration,
    bypass: BypassChoice,
    /// The NIC for the bypass. `None`: the one that has the listen address.
    interface: Option<String>,
    bypass_sessions_max: u32,
    requests: BypassRequests,
    peer_requests: Option<BypassRequests>,
    metrics: Option<BypassMetrics>,
    fallback_failures: FallbackFailures,
    address: Option<SocketAddr>,
    reserved: Option<ReservedAddress>,
}

impl Sockets {
    /// `has_quick_close`: a second process ends this one's connections if it is killed.
    pub fn of_node(config: &Config, has_quick_close: bool) -> Self {
        let peers = Self::of_peers(config, has_quick_close);
        Self {
            peer_requests: peers.bypass(),
            purpose: Purpose::Node(Some(Box::new(peers))),
            ..Self::of_clients(&config.network)
        }
    }

    pub fn of_gateway(config: &GatewayConfig) -> Self {
        Self { purpose: Purpose::Gateway(config.gateway.bypass_interface.clone()), ..Self::of_clients(&config.network) }
    }

    /// With epoll, every idle duty cycle makes a system call. A parked thread has few of those. And without
    /// `quick_close`, the kernel closes a killed process's io_uring sockets only after 15 to 20 ms, which would delay
    /// the election by that long.
    fn of_peers(config: &Config, has_quick_close: bool) -> Self {
        let parks = config.parks(AgentName::Consensus);
        let clients = Self::of_clients(&config.network);
        let interface = config.cluster.bypass_interface.clone();
        Self {
            purpose: Purpose::Peers,
            busy_poll: if parks || interface.is_none() { Duration::ZERO } else { clients.busy_poll },
            bypass: if interface.is_some() { BypassChoice::Auto } else { BypassChoice::Off },
            interface,
            bypass_sessions_max: u32::MAX,
            ..Self::of_kernel(if parks || !has_quick_close { DriverKind::Epoll } else { clients.kind })
        }
    }

    fn of_clients(config: &NetworkConfig) -> Self {
        Self {
            busy_poll: Duration::from_micros(config.busy_poll_us.into()),
            bypass: config.bypass,
            interface: config.interface.clone(),
            bypass_sessions_max: config.bypass_sessions_max,
            ..Self::of_kernel(driver_kind(config.driver))
        }
    }

    /// Sockets without kernel bypass.
    fn of_kernel(kind: DriverKind) -> Self {
        Self {
            purpose: Purpose::Node(None),
            kind,
            busy_poll: Duration::ZERO,
            bypass: BypassChoice::Off,
            interface: None,
            bypass_sessions_max: 0,
            requests: BypassRequests::default(),
            peer_requests: None,
            metrics: None,
            fallback_failures: FallbackFailures::default(),
            address: None,
            reserved: None,
        }
    }

    pub fn count(&mut self, counters: &Counters) {
        let (has_sessions, has_links) = match &mut self.purpose {
            Purpose::Node(peers) => {
                peers.iter_mut().for_each(|peers| peers.count(counters));
                (true, false)
            }
            Purpose::Peers => (false, true),
            Purpose::Gateway(_) => (true, true),
        };
        self.metrics = Some(BypassMetrics {
            refused: counters.counter(CounterId::BypassRefused),
            sessions: has_sessions.then(|| counters.counter(CounterId::BypassSessions)),
            links: has_links.then(|| counters.counter(CounterId::BypassLinks)),
            fallbacks: counters.counter(CounterId::BypassFallbacks),
            fallbacks_failed: counters.counter(CounterId::BypassFallbacksFailed),
            counted: (0, 0),
        });
    }

    /// Names the listen address without reserving it, for a driver that adopts its listener.
    pub fn set_address(&mut self, address: SocketAddr) {
        self.address = Some(address);
    }

    /// The NIC for the bypass.
    fn nic(&self) -> Result<String, NetError> {
        match &self.interface {
            Some(name) => Ok(name.clone()),
            None => Ok(nic_of(self.address.map(|address| address.ip()))?),
        }
    }

    fn with_bypass(&self, limits: &Limits) -> Result<HostDriver, NetError> {
        let is_for_peers = matches!(self.purpose, Purpose::Peers);
        let setup = BypassSetup {
            traffic: if is_for_peers { Traffic::Peers } else { Traffic::Clients },
            listen: self.address,
            bypassed_max: self.bypass_sessions_max,
            requests: self.requests.clone(),
            ..BypassSetup::new(&self.nic()?)
        };
        let mut driver = HostDriver::with_bypass(self.kind, limits, &setup)?;
        log_attachment(driver.bypass_report(), if is_for_peers { " for links to peers" } else { "" });
        if let Purpose::Gateway(Some(interface)) = &self.purpose {
            match driver.add_link_nic(interface) {
                Ok(report) => log_attachment(report, " for links to the leader"),
                Err(error) => self.log_refusal(&error, "links to the leader"),
            }
        }
        Ok(driver)
    }

    fn any_driver(&self, limits: &Limits) -> Result<HostDriver, NetError> {
        if self.bypass == BypassChoice::Off {
            return HostDriver::new(self.kind, limits);
        }
        match self.with_bypass(limits) {
            Err(error) if self.bypass == BypassChoice::Auto => {
                self.log_refusal(&error, self.connections());
                HostDriver::new(self.kind, limits)
            }
            driver => driver,
        }
    }

    /// For the event log.
    fn connections(&self) -> &'static str {
        if matches!(self.purpose, Purpose::Peers) { "links to peers" } else { "clients' connections" }
    }

    fn log_refusal(&self, error: &dyn Display, connections: &str) {
        tracing::warn!(%error, "no kernel bypass: {connections} use the kernel's TCP stack");
        if let Some(metrics) = &self.metrics {
            metrics.refused.set(1);
        }
    }
}

fn log_attachment(report: Option<BypassReport>, purpose: &str) {
    let Some(report) = report else { return };
    let interface = &report.nic.name;
    let native = report.mode == XdpMode::Native;
    tracing::info!(interface, native, zero_copy = report.is_zero_copy, "kernel bypass is on{purpose}");
    if let Some(error) = &report.native_refused {
        tracing::warn!(interface, error, "the NIC's driver refuses native XDP, so kernel bypass gains less");
    }
}

fn driver_kind(choice: DriverChoice) -> DriverKind {
    match choice {
        DriverChoice::Auto => DriverKind::Auto,
        DriverChoice::IoUring => DriverKind::IoUring,
        DriverChoice::Epoll => DriverKind::Epoll,
    }
}

impl Network for Sockets {
    type Driver = HostDriver;

    fn reserve(&mut self, address: SocketAddr) -> Result<(), NetError> {
        self.reserved = Some(ReservedAddress::new(address)?);
        self.address = Some(address);
        if self.bypass == BypassChoice::Required {
            require_bypass(&self.nic()?, Some(address))?;
        }
        Ok(())
    }

    fn release(&mut self) {
        self.reserved = None;
    }

    /// Always epoll, because these threads park.
    fn for_background(&self) -> Self {
        Self::of_kernel(DriverKind::Epoll)
    }

    fn for_peers(&mut self) -> Self {
        let Purpose::Node(peers) = &mut self.purpose else { unreachable!("only a node has peers") };
        *peers.take().expect("a node has one replica")
    }

    fn driver(&mut self, limits: &Limits) -> Result<HostDriver, NetError> {
        let mut driver = self.any_driver(limits)?;
        tracing::debug!(
            driver = driver.name(),
            connections_max = limits.connections_max,
            send_buffer_bytes = limits.send_buffer_bytes,
            "network driver created"
        );
        if !self.busy_poll.is_zero()
            && let Err(error) = driver.busy_poll(self.busy_poll)
        {
            tracing::warn!(%error, "network.busy_poll has no effect on {}", self.connections());
        }
        Ok(driver)
    }

    fn bind_datagram(&self, endpoint: Endpoint, buffer_bytes: u32) -> io::Result<DatagramSocket> {
        DatagramSocket::bind(endpoint, buffer_bytes)
    }

    fn bypass(&self) -> Option<BypassRequests> {
        (self.bypass != BypassChoice::Off).then(|| self.requests.clone())
    }

    fn peer_bypass(&self) -> Option<BypassRequests> {
        self.peer_requests.clone()
    }

    #[inline]
    fn report_failures(&mut self, driver: &HostDriver, now_ns: u64) {
        let Some(stats) = driver.bypass_stats() else {
            return;
        };
        if let Some(metrics) = &mut self.metrics {
            metrics.update(stats);
        }
        if stats.fallbacks_failed != self.fallback_failures.logged {
            self.fallback_failures.report(stats, now_ns);
        }
    }

    fn stop(&mut self, driver: &mut HostDriver) {
        driver.fall_back(None);
        // The last warning is exempt from the rate limit.
        self.report_failures(driver, u64::MAX);
    }
}

/// A host on an in-memory network, for tests and the simulator.
#[derive(Clone, Debug)]
pub struct MemoryHost {
    pub network: MemoryNetwork,
    pub address: IpAddr,
}

impl Network for MemoryHost {
    type Driver = MemoryDriver;

    /// Nothing to do: each host belongs to one node only.
    fn reserve(&mut self, _: SocketAddr) -> Result<(), NetError> {
        Ok(())
    }

    fn release(&mut self) {}

    fn for_background(&self) -> Self {
        self.clone()
    }

    fn driver(&mut self, limits: &Limits) -> Result<MemoryDriver, NetError> {
        self.network.driver(self.address, limits)
    }

    fn bind_datagram(&self, endpoint: Endpoint, buffer_bytes: u32) -> io::Result<DatagramSocket> {
        self.network.bind_datagram(self.address, endpoint, buffer_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// No host has this NIC, so the bypass is unavailable even to root.
    fn sockets(bypass: &str) -> Sockets {
        let text = format!(
            "[data]\ndirectory = \"d\"\n[network]\nlisten = \"127.0.0.1:0\"\n\
             bypass = \"{bypass}\"\ninterface = \"lockstep-none\""
        );
        Sockets::of_node(&Config::parse(&text).unwrap(), false)
    }

    #[test]
    #[ignore = "depends on the host: opens a socket"]
    fn missing_nic_falls_back_on_auto_and_fails_early_on_required() {
        let address = "127.0.0.1:0".parse().unwrap();
        let directory = tempfile::tempdir().unwrap();
        let counters = Counters::create(&directory.path().join("counters")).unwrap();
        let mut auto = sockets("auto");
        auto.count(&counters);
        auto.reserve(address).unwrap();
        assert!(auto.driver(&Limits::default()).unwrap().bypass_report().is_none());
        assert_eq!(counters.counter(CounterId::BypassRefused).get(), 1);

        let mut required = sockets("required");
        let error = required.reserve(address).unwrap_err().to_string();
        assert!(error.contains("lockstep-none"), "{error}");
        assert!(required.driver(&Limits::default()).is_err());
    }
}
