//! The echo server, which uses kernel bypass when the client requests it.

use super::{BYPASS, KERNEL, MESSAGE_BYTES};
use lockstep_net::{CloseReason, ConnectionId, Connections, Driver, DriverKind, Handler, Limits, ListenerId, NetError};
use lockstep_xdp::{BypassRequests, BypassSetup, HostDriver};
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};

/// A driver with kernel bypass for all its connections.
pub fn driver(nic: &str) -> Result<HostDriver, NetError> {
    let requests = BypassRequests::default();
    let setup = BypassSetup { bypasses_all: true, requests, ..BypassSetup::new(nic) };
    HostDriver::with_bypass(DriverKind::Auto, &Limits { connections_max: 16, ..Limits::default() }, &setup)
}

#[derive(Debug)]
pub struct Server {
    driver: HostDriver,
}

/// Collects the messages of one duty cycle.
#[derive(Debug, Default)]
struct Requests {
    arrived: Vec<(ConnectionId, u8)>,
    /// The data path that each client has selected.
    chosen: Vec<(ConnectionId, u8)>,
}

impl Handler for Requests {
    fn accepted(&mut self, _: &mut Connections, _: ListenerId, id: ConnectionId, _: SocketAddr) {
        self.chosen.push((id, BYPASS));
    }

    fn connected(&mut self, _: &mut Connections, _: ConnectionId, _: Result<(), ErrorKind>) {}

    fn received(&mut self, _: &mut Connections, id: ConnectionId, bytes: &[u8]) -> usize {
        let (messages, _) = bytes.as_chunks::<MESSAGE_BYTES>();
        self.arrived.extend(messages.iter().map(|it| (id, it[0])));
        size_of_val(messages)
    }

    fn sendable(&mut self, _: &mut Connections, _: ConnectionId) {}

    fn closed(&mut self, _: &mut Connections, id: ConnectionId, _: CloseReason) {
        self.chosen.retain(|(known, _)| *known != id);
    }
}

impl Server {
    pub fn new(nic: &str, address: SocketAddr) -> Result<Self, NetError> {
        let mut driver = driver(nic)?;
        driver.listen(address, 16)?;
        Ok(Self { driver })
    }

    /// Describes the NIC and how kernel bypass uses it.
    pub fn describe(&self) -> String {
        let report = self.driver.bypass_report();
        report.map_or_else(String::new, |report| report.to_string())
    }

    /// Echoes until `stop` is set.
    pub fn serve(&mut self, stop: &AtomicBool) {
        let mut requests = Requests::default();
        while !stop.load(Ordering::Relaxed) {
            self.driver.poll(&mut requests);
            for at in 0..requests.arrived.len() {
                let (id, wanted) = requests.arrived[at];
                let known = requests.chosen.iter_mut().find(|(known, _)| *known == id);
                if let Some((_, chosen)) = known
                    && std::mem::replace(chosen, wanted) != wanted
                {
                    self.change(id, wanted);
                }
                self.respond(id);
            }
            requests.arrived.clear();
            self.driver.flush();
        }
    }

    fn change(&mut self, id: ConnectionId, wanted: u8) {
        match wanted {
            BYPASS => self.driver.enable_bypass(Some(id)),
            _ => self.driver.fall_back(Some(id)),
        }
    }

    /// Responds with the connection's data path and, if that is the kernel, the fallback reason.
    fn respond(&mut self, id: ConnectionId) {
        let mut response = [b' '; MESSAGE_BYTES];
        let path_status = self.driver.path_status(id);
        let is_bypassed = path_status.is_some_and(|path_status| path_status.is_bypassed);
        response[0] = if is_bypassed { BYPASS } else { KERNEL };
        let reason = path_status.and_then(|status| status.reason);
        let text = reason.map_or("", |reason| reason.text()).bytes();
        response[1..].iter_mut().zip(text).for_each(|(to, from)| *to = from);
        self.driver.send(id, &response);
    }
}
