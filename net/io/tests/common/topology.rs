//! The drivers under test, and the peers of their connections: plain sockets, or ends in the in-memory network.

use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Shutdown, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use lockstep_net::probe;
use lockstep_net::{
    ConnectionId, Connections, Driver, DriverKind, DriverStats, Handler, Limits, ListenerId, MemoryDriver,
    MemoryNetwork, MemoryStream, NetError, WaitSet,
};
use lockstep_xdp::{BypassRequests, BypassSetup, HostDriver};

use super::wire::{self, Wire};

/// The driver that a test runs on.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub enum Kind {
    IoUring,
    Epoll,
    Memory,
    /// With kernel bypass, over a pair of virtual NICs.
    IoUringBypass,
    EpollBypass,
}

impl Kind {
    /// Returns whether the host allows the driver. If not, prints why.
    pub fn allowed(self) -> bool {
        if let (Self::IoUring | Self::IoUringBypass, Err(cause)) = (self, probe().io_uring) {
            eprintln!("SKIP: no io_uring here: {cause}");
            return false;
        }
        !self.bypasses() || wire::allowed()
    }

    pub fn bypasses(self) -> bool {
        matches!(self, Self::IoUringBypass | Self::EpollBypass)
    }

    /// For tests that need the kernel.
    pub fn of_kernel(self) -> DriverKind {
        match self {
            Self::IoUring | Self::IoUringBypass => DriverKind::IoUring,
            Self::Epoll | Self::EpollBypass => DriverKind::Epoll,
            Self::Memory => panic!("this test is about the kernel"),
        }
    }
}

/// Makes a test for each driver from each named function, which takes a `Kind`.
#[macro_export]
macro_rules! on_every_driver {
    ($($name:ident),+ $(,)?) => {
        $crate::on_drivers!(io_uring IoUring, epoll Epoll, memory Memory; ($($name),+));
        $crate::on_bypass!($($name),+);
    };
}

/// Makes a test for each driver with kernel bypass from each named function.
#[macro_export]
macro_rules! on_bypass {
    ($($name:ident),+ $(,)?) => {
        $crate::on_drivers!(io_uring_bypass IoUringBypass, epoll_bypass EpollBypass; ($($name),+));
    };
}

/// Like `on_every_driver`, for tests with threads or real waiting.
#[macro_export]
macro_rules! on_kernel_drivers {
    ($($name:ident),+ $(,)?) => {
        $crate::on_drivers!(io_uring_of_kernel IoUring, epoll_of_kernel Epoll; ($($name),+));
    };
}

#[macro_export]
macro_rules! on_drivers {
    ($($module:ident $kind:ident),+; $names:tt) => {
        $($crate::on_drivers!(@ $module $kind $names);)+
    };
    (@ $module:ident $kind:ident ($($name:ident),+)) => {
        mod $module {
            $(#[test]
            fn $name() {
                let kind = $crate::common::Kind::$kind;
                let _watchdog = $crate::common::watchdog::start();
                if kind.allowed() {
                    super::$name(kind);
                }
            })+
        }
    };
}

/// The driver under test.
#[derive(Debug)]
pub enum TestDriver {
    Kernel(HostDriver),
    Memory(Box<MemoryDriver>),
}

macro_rules! either {
    ($self:expr, $driver:ident => $call:expr) => {
        match $self {
            TestDriver::Kernel($driver) => $call,
            TestDriver::Memory($driver) => $call,
        }
    };
}

impl Driver for TestDriver {
    fn listen(&mut self, address: SocketAddr, backlog: u32) -> Result<(ListenerId, SocketAddr), NetError> {
        either!(self, driver => driver.listen(address, backlog))
    }

    fn connect(&mut self, address: SocketAddr) -> Result<ConnectionId, NetError> {
        either!(self, driver => driver.connect(address))
    }

    fn poll<H: Handler>(&mut self, handler: &mut H) -> usize {
        either!(self, driver => driver.poll(handler))
    }

    fn prepare_wait(&mut self, wait: &mut WaitSet) {
        either!(self, driver => driver.prepare_wait(wait));
    }

    fn wait(&mut self, timeout: Duration) {
        either!(self, driver => driver.wait(timeout));
    }

    fn flush(&mut self) {
        either!(self, driver => driver.flush());
    }

    fn connections(&mut self) -> &mut Connections {
        either!(self, driver => driver.connections())
    }

    fn name(&self) -> &'static str {
        either!(self, driver => driver.name())
    }

    fn stats(&self) -> &DriverStats {
        either!(self, driver => driver.stats())
    }
}

/// A driver with kernel bypass on the venue's virtual NIC.
pub fn bypass_driver(kind: DriverKind, limits: &Limits, requests: &BypassRequests) -> Result<TestDriver, NetError> {
    let setup = BypassSetup { requests: requests.clone(), ..bypass_setup() };
    let driver = HostDriver::with_bypass(kind, limits, &setup)?;
    Ok(TestDriver::Kernel(driver))
}

/// Every connection may have kernel bypass on the venue's virtual NIC.
pub fn bypass_setup() -> BypassSetup {
    BypassSetup { bypasses_all: true, ..BypassSetup::new(wire::NIC) }
}

const VENUE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const CLIENTS: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));
/// How far one poll advances simulated time.
const STEP: Duration = Duration::from_micros(10);

/// The network on which a test's driver and its peers run.
#[derive(Debug)]
pub enum Topology {
    Kernel(DriverKind, Instant),
    Memory(MemoryNetwork),
    /// Like `Kernel`, with kernel bypass, and with the peers on another virtual NIC.
    Wire(DriverKind, Instant, Wire),
}

impl Topology {
    pub fn new(kind: Kind) -> Self {
        match kind {
            Kind::Memory => Self::Memory(MemoryNetwork::new(1)),
            kind if kind.bypasses() => Self::Wire(kind.of_kernel(), Instant::now(), Wire::new()),
            kind => Self::Kernel(kind.of_kernel(), Instant::now()),
        }
    }

    pub fn driver(&self, limits: &Limits) -> Result<TestDriver, NetError> {
        self.driver_at(VENUE, limits)
    }

    pub fn driver_at(&self, host: IpAddr, limits: &Limits) -> Result<TestDriver, NetError> {
        Ok(match self {
            Self::Kernel(kind, _) => TestDriver::Kernel(HostDriver::new(*kind, limits)?),
            Self::Memory(network) => TestDriver::Memory(Box::new(network.driver(host, limits)?)),
            Self::Wire(kind, ..) => bypass_driver(*kind, limits, &BypassRequests::default())?,
        })
    }

    /// Starts a peer's connection.
    pub fn connect(&self, address: SocketAddr) -> Peer {
        match self {
            Self::Kernel(..) | Self::Wire(..) => {
                let stream = self.as_client(|| TcpStream::connect(address).unwrap());
                stream.set_nodelay(true).unwrap();
                stream.set_nonblocking(true).unwrap();
                Peer::Kernel(stream)
            }
            Self::Memory(network) => {
                let stream = network.connect(CLIENTS, address);
                // Like the kernel's call, which returns when the connection is open.
                while !stream.is_connected().unwrap() {
                    self.step();
                }
                Peer::Memory(stream)
            }
        }
    }

    /// The address on which the driver listens.
    pub fn host(&self) -> IpAddr {
        match self {
            Self::Wire(..) => wire::VENUE.parse().unwrap(),
            _ => VENUE,
        }
    }

    /// Runs `job` on the peers' side.
    pub fn as_client<T>(&self, job: impl FnOnce() -> T) -> T {
        match self {
            Self::Wire(_, _, wire) => wire.as_client(job),
            _ => job(),
        }
    }

    /// The idle time after which no more progress is expected. On a veth pair, the kernel probes a
    /// zero window after a while, and may be able to send a little.
    pub fn quiet_period(&self) -> Duration {
        Duration::from_millis(if let Self::Wire(..) = self { 1_000 } else { 200 })
    }

    /// Time since this value was created.
    pub fn now(&self) -> Duration {
        match self {
            Self::Kernel(_, start) | Self::Wire(_, start, _) => start.elapsed(),
            Self::Memory(network) => network.now(),
        }
    }

    /// Waits until written bytes have arrived. On virtual NICs this is a moment after the write returns, on a
    /// busy host several milliseconds. A test that counts duty cycles must not count those before.
    pub fn await_arrival(&self) {
        if let Self::Wire(..) = self {
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Lets the kernel work for a moment.
    pub fn rest(&self) {
        if let Self::Kernel(..) | Self::Wire(..) = self {
            std::thread::yield_now();
        }
    }

    /// Advances simulated time by one step. Does nothing on a real network.
    pub fn step(&self) {
        if let Self::Memory(network) = self {
            network.advance(network.now() + STEP);
        }
    }
}

/// The other end of a connection. It never blocks. `World` has calls that poll the driver until an operation is done.
#[derive(Debug)]
pub enum Peer {
    Kernel(TcpStream),
    Memory(MemoryStream),
}

impl Peer {
    pub fn address(&self) -> SocketAddr {
        match self {
            Self::Kernel(stream) => stream.local_addr().unwrap(),
            Self::Memory(stream) => stream.local_addr(),
        }
    }

    pub fn finish_sending(&self) {
        match self {
            // An error means that the connection is gone, which a read reports.
            Self::Kernel(stream) => drop(stream.shutdown(Shutdown::Write)),
            Self::Memory(stream) => stream.finish_sending(),
        }
    }

    /// The socket in blocking mode, for tests with threads.
    pub fn into_socket(self) -> TcpStream {
        match self {
            Self::Kernel(stream) => {
                stream.set_nonblocking(false).unwrap();
                stream
            }
            Self::Memory(_) => panic!("this test is about the kernel"),
        }
    }
}

impl Read for Peer {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        match self {
            Self::Kernel(stream) => stream.read(bytes),
            Self::Memory(stream) => stream.read(bytes),
        }
    }
}

impl Write for Peer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Kernel(stream) => stream.write(bytes),
            Self::Memory(stream) => stream.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
