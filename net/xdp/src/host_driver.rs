//! Chooses at start-up between a kernel driver alone and one with kernel bypass.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::time::Duration;

use lockstep_net::{
    AnyDriver, ConnectionId, Connections, Driver, DriverKind, DriverStats, EpollDriver, Handler, Handover, Limits,
    ListenerId, NetError, Sockets, UringDriver, WaitSet,
};

use crate::data_path::DataPath;
use crate::data_path::attachment::Attachment;
use crate::driver::BypassDriver;
use crate::error::BypassError;
use crate::preflight::{require_bypass, require_link_bypass};
use crate::setup::{BypassSetup, Traffic};
use crate::status::{BypassReport, BypassStats, PathStatus};

/// A driver for this host's network, with or without kernel bypass.
#[derive(Debug)]
pub enum HostDriver {
    /// Without kernel bypass.
    Kernel(AnyDriver),
    /// io_uring with kernel bypass.
    IoUringBypass(Box<BypassDriver<UringDriver>>),
    /// epoll with kernel bypass.
    EpollBypass(Box<BypassDriver<EpollDriver>>),
}

impl HostDriver {
    /// Creates a driver without kernel bypass, on the thread that will poll it.
    ///
    /// # Errors
    /// As [`AnyDriver::new`].
    pub fn new(kind: DriverKind, limits: &Limits) -> Result<Self, NetError> {
        AnyDriver::new(kind, limits).map(Self::Kernel)
    }

    /// Like [`HostDriver::new`], with kernel bypass.
    ///
    /// # Errors
    /// Also [`NetError::Bypass`], if the host does not allow it.
    pub fn with_bypass(kind: DriverKind, limits: &Limits, setup: &BypassSetup) -> Result<Self, NetError> {
        // Attaching resets the link of some NICs, so invalid limits must fail first.
        limits.check()?;
        let attachment = match setup.traffic {
            Traffic::Clients => {
                require_bypass(&setup.nic, setup.listen)?;
                Attachment::new(&setup.nic, limits.connections_max).inspect(Attachment::offer_to_peers)?
            }
            Traffic::Peers => match Attachment::of_clients(&setup.nic) {
                Some(shared) => shared,
                None => attach_for_links(&setup.nic, limits)?,
            },
        };
        let data_path = DataPath::new(setup, attachment, limits.connections_max)?;
        let report = data_path.report.clone();
        let driver = match AnyDriver::new(kind, limits)? {
            AnyDriver::IoUring(driver) => Self::IoUringBypass(Box::new(BypassDriver::new(*driver, data_path))),
            AnyDriver::Epoll(driver) => Self::EpollBypass(Box::new(BypassDriver::new(*driver, data_path))),
        };
        setup.requests.set_report(report);
        Ok(driver)
    }

    /// Also bypasses the links that go through the NIC `name`, and returns how it is attached. Does nothing without
    /// kernel bypass, or if the driver has this NIC already.
    ///
    /// # Errors
    /// If the host does not allow it. The driver then works as before.
    pub fn add_link_nic(&mut self, name: &str) -> Result<Option<BypassReport>, BypassError> {
        if self.bypass_report().is_none_or(|report| report.nic.name == name) {
            return Ok(None);
        }
        let attachment = attach_for_links(name, self.connections().limits())?;
        let report = attachment.report();
        match self {
            Self::IoUringBypass(driver) => driver.add_nic(attachment),
            Self::EpollBypass(driver) => driver.add_nic(attachment),
            Self::Kernel(_) => unreachable!("it has a report"),
        }
        Ok(Some(report))
    }

    /// Makes the thread poll the NIC, so that a packet does not wait for its interrupt. One that parks does so for
    /// `time` before it sleeps; see [`AnyDriver::busy_poll`]. Any other one does so in every duty cycle without frames.
    ///
    /// # Errors
    /// Also if a thread that parks has kernel bypass, or another one lacks it (decision 0169).
    pub fn busy_poll(&mut self, time: Duration) -> io::Result<()> {
        let unsupported = |why| Err(io::Error::new(io::ErrorKind::Unsupported, why));
        match (self.connections().limits().shares_wait, self) {
            (true, Self::Kernel(driver)) => return driver.busy_poll(time),
            (true, _) => return unsupported("with kernel bypass, only a thread that does not park polls the NIC"),
            (false, Self::Kernel(_)) => {
                return unsupported("without kernel bypass, only a parked thread polls the NIC");
            }
            (false, Self::IoUringBypass(driver)) => driver.start_polling(),
            (false, Self::EpollBypass(driver)) => driver.start_polling(),
        }
        Ok(())
    }

    /// Returns one connection or all of them to the kernel; see [`BypassDriver::fall_back`].
    pub fn fall_back(&mut self, connection: Option<ConnectionId>) {
        match self {
            Self::IoUringBypass(driver) => driver.fall_back(connection),
            Self::EpollBypass(driver) => driver.fall_back(connection),
            Self::Kernel(_) => {}
        }
    }

    /// Makes one connection, or all of them, eligible for bypass again.
    pub fn enable_bypass(&mut self, connection: Option<ConnectionId>) {
        match self {
            Self::IoUringBypass(driver) => driver.enable_bypass(connection),
            Self::EpollBypass(driver) => driver.enable_bypass(connection),
            Self::Kernel(_) => {}
        }
    }

    /// See [`BypassDriver::detach`]. Does nothing without kernel bypass.
    ///
    /// # Errors
    /// [`NetError::Release`].
    pub fn detach_bypass(&mut self) -> Result<(), NetError> {
        match self {
            Self::IoUringBypass(driver) => driver.detach(),
            Self::EpollBypass(driver) => driver.detach(),
            Self::Kernel(_) => Ok(()),
        }
    }

    /// Whether the kernel or the bypass serves the connection. `None` if the bypass is off.
    pub fn path_status(&mut self, connection: ConnectionId) -> Option<PathStatus> {
        match self {
            Self::IoUringBypass(driver) => driver.path_status(connection),
            Self::EpollBypass(driver) => driver.path_status(connection),
            Self::Kernel(_) => None,
        }
    }

    /// How the bypass is attached. `None` if it is off.
    #[must_use]
    pub fn bypass_report(&self) -> Option<BypassReport> {
        match self {
            Self::IoUringBypass(driver) => Some(driver.report()),
            Self::EpollBypass(driver) => Some(driver.report()),
            Self::Kernel(_) => None,
        }
    }

    /// Counters of the bypass. `None` if it is off.
    #[must_use]
    pub fn bypass_stats(&self) -> Option<&BypassStats> {
        match self {
            Self::IoUringBypass(driver) => Some(driver.bypass_stats()),
            Self::EpollBypass(driver) => Some(driver.bypass_stats()),
            Self::Kernel(_) => None,
        }
    }
}

fn attach_for_links(nic: &str, limits: &Limits) -> Result<Rc<Attachment>, BypassError> {
    require_link_bypass(nic)?;
    Attachment::new(nic, limits.connections_max)
}

macro_rules! either {
    ($self:expr, $driver:ident => $call:expr) => {
        match $self {
            HostDriver::Kernel($driver) => $call,
            HostDriver::IoUringBypass($driver) => $call,
            HostDriver::EpollBypass($driver) => $call,
        }
    };
}

impl Driver for HostDriver {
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

    fn name(&self) -> &'static str {
        either!(self, driver => driver.name())
    }

    fn connections(&mut self) -> &mut Connections {
        either!(self, driver => driver.connections())
    }

    fn stats(&self) -> &DriverStats {
        either!(self, driver => driver.stats())
    }
}

impl Handover for HostDriver {
    type Socket = TcpStream;
    type Listener = OwnedFd;

    fn release(&mut self) -> Result<Sockets<TcpStream, OwnedFd>, NetError> {
        either!(self, driver => driver.release())
    }

    fn adopt(&mut self, sockets: Sockets<TcpStream, OwnedFd>) -> Result<(), NetError> {
        either!(self, driver => driver.adopt(sockets))
    }
}
