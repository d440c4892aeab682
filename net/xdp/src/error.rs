//! Errors while kernel bypass is set up. A later failure is a [`crate::FallbackError`] of one connection.

use std::io;
use std::net::IpAddr;

use lockstep_net::NetError;

/// Why kernel bypass cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BypassError {
    /// No NIC has the listen address, so the NIC must be named.
    #[error("kernel bypass: {}", no_nic(*address))]
    NoNic {
        /// The address that clients connect to.
        address: Option<IpAddr>,
    },
    /// The preflight check failed.
    #[error("kernel bypass on {nic} is not possible: {failures}")]
    Impossible {
        /// The name of the NIC.
        nic: String,
        /// Every failed check, with its remedy.
        failures: String,
    },
    /// The preflight check passed, but the data path could not be attached.
    #[error("kernel bypass: cannot {what} on {nic}: {source}")]
    Attach {
        /// The step that failed.
        what: &'static str,
        /// The name of the NIC.
        nic: String,
        /// The error of its system call.
        source: io::Error,
    },
}

impl From<BypassError> for NetError {
    fn from(error: BypassError) -> Self {
        Self::Bypass(Box::new(error))
    }
}

/// Why no NIC was found for the clients' address, and what to do.
fn no_nic(address: Option<IpAddr>) -> &'static str {
    match address.map(|address| address.to_canonical()) {
        Some(IpAddr::V6(ip)) if !ip.is_unspecified() => {
            "clients over IPv6 stay with the kernel; give network.listen an IPv4 address"
        }
        _ => "no single NIC has the address of network.listen; name the NIC in network.interface",
    }
}
