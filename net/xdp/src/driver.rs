//! A driver that puts the bypass in front of one of the kernel's drivers.

use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use crate::data_path::DataPath;
use crate::data_path::attachment::Attachment;
use crate::frame::FallbackReason;
use crate::status::{BypassReport, BypassStats, PathStatus};
use lockstep_net::lending::Lender;
use lockstep_net::{
    ConnectionId, Connections, Driver, DriverStats, Handler, Handover, ListenerId, NetError, Sockets, WaitSet, Waker,
};

/// Serves connections with `D`, and the latency-sensitive ones in user space.
#[derive(Debug)]
pub struct BypassDriver<D: Lender> {
    driver: D,
    data_path: DataPath,
    /// For [`Driver::wait`], which creates it.
    own_wait: Option<WaitSet>,
}

impl<D: Lender> BypassDriver<D> {
    pub(crate) fn new(mut driver: D, data_path: DataPath) -> Self {
        driver.parts().0.start_lending(data_path.bypasses_all);
        Self { driver, data_path, own_wait: None }
    }

    /// Returns one connection, or all of them, to the kernel. They stay there until [`BypassDriver::enable_bypass`].
    pub fn fall_back(&mut self, connection: Option<ConnectionId>) {
        match connection {
            None => self.data_path.fall_back_all(&mut self.driver, FallbackReason::Requested),
            Some(id) if self.is_live(id) => {
                let index = id.slot();
                self.data_path.fall_back_one(&mut self.driver, index, FallbackReason::Requested);
            }
            Some(_) => {}
        }
    }

    /// Makes one connection, or all of them, eligible for bypass again.
    pub fn enable_bypass(&mut self, connection: Option<ConnectionId>) {
        self.data_path.enable_bypass(connection.map(ConnectionId::slot));
    }

    /// The connection's data path and last fallback reason. `None` if the id is stale.
    pub fn path_status(&mut self, connection: ConnectionId) -> Option<PathStatus> {
        let is_live = self.is_live(connection);
        is_live.then(|| self.data_path.path_status(connection.slot()))
    }

    /// Returns every connection to the kernel for good and frees the NIC, so that another process can attach to it.
    ///
    /// # Errors
    /// [`NetError::Release`] if a connection cannot fall back now. The bypass then stays attached.
    pub fn detach(&mut self) -> Result<(), NetError> {
        self.return_all()?;
        self.data_path.detach();
        Ok(())
    }

    /// Afterwards no socket is in `TCP_REPAIR` mode, and the reset watcher has no record.
    fn return_all(&mut self) -> Result<(), NetError> {
        self.fall_back(None);
        if self.data_path.stats.bypassed > 0 {
            self.enable_bypass(None);
            let BypassStats { bypassed, last_failure, .. } = self.data_path.stats;
            let cause = last_failure.map_or(String::new(), |(_, error)| format!(" ({error})"));
            return Err(NetError::Release(format!(
                "{bypassed} bypassed connections cannot fall back to the kernel{cause}; try again"
            )));
        }
        self.data_path.drain(&mut self.driver);
        Ok(())
    }

    fn is_live(&mut self, connection: ConnectionId) -> bool {
        let connections = self.driver.parts().0;
        connections.id(connection.slot()) == connection
    }

    pub(crate) fn report(&self) -> BypassReport {
        self.data_path.report.clone()
    }

    pub(crate) fn start_polling(&mut self) {
        self.data_path.start_polling();
    }

    pub(crate) fn add_nic(&mut self, attachment: Rc<Attachment>) {
        self.data_path.add_nic(attachment);
    }

    pub(crate) fn bypass_stats(&self) -> &BypassStats {
        &self.data_path.stats
    }
}

impl<D: Lender> Drop for BypassDriver<D> {
    /// The kernel then ends these connections like all others.
    fn drop(&mut self) {
        self.data_path.fall_back_all(&mut self.driver, FallbackReason::Closing);
    }
}

impl<D: Lender> Driver for BypassDriver<D> {
    fn listen(&mut self, address: SocketAddr, backlog: u32) -> Result<(ListenerId, SocketAddr), NetError> {
        self.driver.listen(address, backlog)
    }

    fn connect(&mut self, address: SocketAddr) -> Result<ConnectionId, NetError> {
        self.driver.connect(address)
    }

    fn poll<H: Handler>(&mut self, handler: &mut H) -> usize {
        let quick = self.data_path.poll(&mut self.driver, handler);
        quick + self.driver.poll(handler)
    }

    fn prepare_wait(&mut self, wait: &mut WaitSet) {
        self.data_path.flush(&mut self.driver);
        self.data_path.prepare_wait(wait);
        self.driver.prepare_wait(wait);
        // Output is waiting for free frames, or for a path switch.
        if self.driver.connections().needs_lent_flush() && !self.data_path.is_stuck() {
            wait.skip();
        }
    }

    fn wait(&mut self, timeout: Duration) {
        let new = || Waker::new().ok().map(WaitSet::new);
        // Without a free descriptor there is no wait, which the caller cannot tell from a spurious wake-up.
        if let Some(mut wait) = self.own_wait.take().or_else(new) {
            wait.begin(timeout);
            self.prepare_wait(&mut wait);
            wait.wait();
            self.own_wait = Some(wait);
        }
    }

    fn flush(&mut self) {
        self.data_path.flush(&mut self.driver);
        self.driver.flush();
        // A connection changed between kernel and user space after something was requested for it.
        if self.driver.connections().needs_lent_flush() {
            self.data_path.flush(&mut self.driver);
        }
    }

    fn name(&self) -> &'static str {
        self.driver.name()
    }

    fn connections(&mut self) -> &mut Connections {
        self.driver.connections()
    }

    fn stats(&self) -> &DriverStats {
        self.driver.stats()
    }
}

impl<D: Lender + Handover> Handover for BypassDriver<D> {
    type Socket = D::Socket;
    type Listener = D::Listener;

    fn release(&mut self) -> Result<Sockets<D::Socket, D::Listener>, NetError> {
        self.return_all()?;
        // Takeovers begin only in a poll, which cannot come before an adoption or an error.
        if !self.data_path.is_off {
            self.enable_bypass(None);
        }
        self.driver.release()
    }

    fn adopt(&mut self, sockets: Sockets<D::Socket, D::Listener>) -> Result<(), NetError> {
        self.driver.adopt(sockets)
    }
}
