//! The settings with which the bypass starts.

use std::net::SocketAddr;

use crate::requests::BypassRequests;

/// Which connections may be bypassed, and on which NIC.
#[derive(Clone, Debug)]
pub struct BypassSetup {
    /// The NIC, as `ip link` shows it.
    pub nic: String,
    /// Where clients will connect, if it is known. The preflight check tests this address and port.
    pub listen: Option<SocketAddr>,
    /// True for every connection. Otherwise only those that [`lockstep_net::Connections::allow_bypass`] names.
    pub bypasses_all: bool,
    /// Highest number of connections that are bypassed at the same time.
    pub bypassed_max: u32,
    /// Lets other threads query and control the bypass.
    pub requests: BypassRequests,
}
