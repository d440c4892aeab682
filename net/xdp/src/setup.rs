//! The settings with which the bypass starts.

use std::net::SocketAddr;

use crate::requests::BypassRequests;

/// What a driver's connections carry. It decides how much a bypassed connection may transfer.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub enum Traffic {
    /// The requests and responses of one client each. That includes a gateway's links to the leader.
    Clients,
    /// Replication. If a driver for clients of the same thread is attached to the NIC, the two share it.
    Peers,
}

/// Which connections may be bypassed, and on which NIC.
#[derive(Clone, Debug)]
pub struct BypassSetup {
    /// The NIC, as `ip link` shows it.
    pub nic: String,
    pub traffic: Traffic,
    /// Where clients will connect, if it is known. The preflight check tests this address and port.
    pub listen: Option<SocketAddr>,
    /// True for every connection. Otherwise only those that [`lockstep_net::Connections::allow_bypass`] names.
    pub bypasses_all: bool,
    /// Highest number of sessions that are bypassed at the same time. As many links may be.
    pub bypassed_max: u32,
    /// Lets other threads query and control the bypass.
    pub requests: BypassRequests,
}

impl BypassSetup {
    /// For any number of clients on `nic`, each after its login.
    #[must_use]
    pub fn new(nic: &str) -> Self {
        Self {
            nic: nic.to_owned(),
            traffic: Traffic::Clients,
            listen: None,
            bypasses_all: false,
            bypassed_max: u32::MAX,
            requests: BypassRequests::default(),
        }
    }
}
