//! The source of a node's connections: the host's sockets, or an in-memory network.

use lockstep_api::config::{BypassChoice, DriverChoice, NetworkConfig};
use lockstep_net::{
    DatagramSocket, Driver, DriverKind, Endpoint, Limits, MemoryDriver, MemoryNetwork, NetError, ReservedAddress,
};
use lockstep_runtime::counters::{Counter, CounterId, Counters};
use lockstep_xdp::{BypassRequests, BypassSetup, BypassStats, HostDriver, XdpMode, nic_of, require_bypass};
use std::fmt::Debug;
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

    /// The same network, for connections between nodes and for the feed. It has no kernel bypass.
    #[must_use]
    fn for_nodes(&self) -> Self;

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

    /// Publishes the driver's bypass metrics, and logs its failed kernel fallbacks. Called in every duty cycle.
    fn report_failures(&mut self, _driver: &Self::Driver, _now_ns: u64) {}

    /// Moves bypassed connections to the kernel before the driver is dropped, so that a failure is still reported.
    fn stop(&mut self, _driver: &mut Self::Driver) {}
}

/// Shortest time between two warnings about failed fallbacks. Each affected connection tries ten times a second.
const FALLBACK_WARNING_INTERVAL_NS: u64 = 10_000_000_000;

/// Reports failed kernel fallbacks to the metrics file and the event log.
#[derive(Debug, Default)]
struct FallbackFailures {
    counter: Option<Counter>,
    /// Number of failures that the warnings so far cover.
    logged: u64,
    next_warning_ns: u64,
}

impl FallbackFailures {
    #[cold]
    fn report(&mut self, stats: &BypassStats, now_ns: u64) {
        if let Some(counter) = &self.counter {
            counter.set(stats.fallbacks_failed);
        }
        if now_ns >= self.next_warning_ns
            && let Some((session, error)) = stats.last_failure
        {
            tracing::warn!(
                session,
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

/// The host's sockets.
#[derive(Debug)]
pub struct Sockets {
    kind: DriverKind,
    busy_poll: Duration,
    bypass: BypassChoice,
    /// The NIC for the bypass. `None`: the one that has the listen address.
    interface: Option<String>,
    bypass_sessions_max: u32,
    requests: BypassRequests,
    /// Counts starts at which the bypass was requested but unavailable.
    refused: Option<Counter>,
    /// The numbers of bypassed sessions and of fallbacks.
    bypassed: Option<[Counter; 2]>,
    fallback_failures: FallbackFailures,
    address: Option<SocketAddr>,
    reserved: Option<ReservedAddress>,
}

impl Sockets {
    pub fn new(config: &NetworkConfig) -> Self {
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
            kind,
            busy_poll: Duration::ZERO,
            bypass: BypassChoice::Off,
            interface: None,
            bypass_sessions_max: 0,
            requests: BypassRequests::default(),
            refused: None,
            bypassed: None,
            fallback_failures: FallbackFailures::default(),
            address: None,
            reserved: None,
        }
    }

    pub fn count(&mut self, counters: &Counters) {
        self.refused = Some(counters.counter(CounterId::BypassRefused));
        let ids = [CounterId::BypassSessions, CounterId::BypassFallbacks];
        self.bypassed = Some(ids.map(|id| counters.counter(id)));
        self.fallback_failures.counter = Some(counters.counter(CounterId::BypassFallbacksFailed));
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
        let setup = BypassSetup {
            nic: self.nic()?,
            listen: self.address,
            bypasses_all: false,
            bypassed_max: self.bypass_sessions_max,
            requests: self.requests.clone(),
        };
        let driver = HostDriver::with_bypass(self.kind, limits, &setup)?;
        if let Some(report) = driver.bypass_report() {
            tracing::info!(
                interface = report.nic.name,
                native = report.mode == XdpMode::Native,
                zero_copy = report.is_zero_copy,
                "kernel bypass is on"
            );
            if let Some(error) = &report.native_refused {
                let interface = &report.nic.name;
                tracing::warn!(interface, error, "the NIC's driver refuses native XDP, so kernel bypass gains less");
            }
        }
        Ok(driver)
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

    /// Always epoll: when a process is killed, the kernel closes io_uring sockets only after 15 to
    /// 20 ms, which would delay the election by that long.
    fn for_nodes(&self) -> Self {
        Self::of_kernel(DriverKind::Epoll)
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
            tracing::warn!(%error, "network.busy_poll has no effect");
        }
        Ok(driver)
    }

    fn bind_datagram(&self, endpoint: Endpoint, buffer_bytes: u32) -> io::Result<DatagramSocket> {
        DatagramSocket::bind(endpoint, buffer_bytes)
    }

    fn bypass(&self) -> Option<BypassRequests> {
        (self.bypass != BypassChoice::Off).then(|| self.requests.clone())
    }

    #[inline]
    fn report_failures(&mut self, driver: &HostDriver, now_ns: u64) {
        let Some(stats) = driver.bypass_stats() else {
            return;
        };
        if let Some([sessions, fallbacks]) = &self.bypassed {
            sessions.set(stats.bypassed);
            fallbacks.set(stats.returned);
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

impl Sockets {
    fn any_driver(&self, limits: &Limits) -> Result<HostDriver, NetError> {
        if self.bypass == BypassChoice::Off {
            return HostDriver::new(self.kind, limits);
        }
        match self.with_bypass(limits) {
            Err(error) if self.bypass == BypassChoice::Auto => {
                tracing::warn!(%error, "no kernel bypass: all connections use the kernel's TCP stack");
                if let Some(refused) = &self.refused {
                    refused.add(1);
                }
                HostDriver::new(self.kind, limits)
            }
            driver => driver,
        }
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

    fn for_nodes(&self) -> Self {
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
    use lockstep_api::config::Config;

    /// No host has this NIC, so the bypass is unavailable even to root.
    fn sockets(bypass: &str) -> Sockets {
        let text = format!(
            "[data]\ndirectory = \"d\"\n[network]\nlisten = \"127.0.0.1:0\"\n\
             bypass = \"{bypass}\"\ninterface = \"lockstep-none\""
        );
        Sockets::new(&Config::parse(&text).unwrap().network)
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
