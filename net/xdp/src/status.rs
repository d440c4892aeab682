//! What the bypass reports about itself: the path of each connection, how it is attached, and its counters.

use std::fmt;

use lockstep_net::BypassLabel;

use crate::frame::FallbackReason;
use crate::kernel::bpf::XdpMode;
use crate::kernel::nic::Nic;
use crate::kernel::tcp_repair::FallbackError;

/// Which side serves a connection.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub struct PathStatus {
    /// True: user space. False: the kernel.
    pub is_bypassed: bool,
    /// The reason for the last fallback or failed takeover.
    pub reason: Option<FallbackReason>,
}

/// How the bypass is attached.
#[derive(Clone, Eq, PartialEq, Debug)]
pub struct BypassReport {
    /// The NIC.
    pub nic: Nic,
    /// Where the XDP program runs.
    pub mode: XdpMode,
    /// Why the NIC's driver did not accept the program, if the mode is generic.
    pub native_refused: Option<String>,
    /// True if the NIC itself reads and writes our frames (zero copy).
    pub is_zero_copy: bool,
}

impl fmt::Display for BypassReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Nic { name, queues, driver, .. } = &self.nic;
        let mode = match self.mode {
            XdpMode::Native => "native",
            XdpMode::Generic => "generic",
        };
        let copy = if self.is_zero_copy { "zero copy" } else { "copy mode" };
        write!(f, "{name} (driver {driver}, receive queues: {queues}), {mode} XDP, {copy}")
    }
}

/// Counters since the start.
#[derive(Copy, Clone, Default, Eq, PartialEq, Debug)]
#[non_exhaustive]
pub struct BypassStats {
    /// Number of connections that are bypassed now.
    pub bypassed: u64,
    /// How many of them are links. The others are sessions.
    pub links: u64,
    /// How often user space took a connection.
    pub taken: u64,
    /// Number of successful fallbacks to the kernel.
    pub returned: u64,
    /// Number of connections that the other end has reset in user space. They need no fallback.
    pub reset: u64,
    /// Number of failed attempts to fall back. A connection tries again every 100 ms until it ends.
    pub fallbacks_failed: u64,
    /// The label of the connection whose fallback failed last, and the cause.
    pub last_failure: Option<(BypassLabel, FallbackError)>,
    /// Number of frames received in user space.
    pub frames_received: u64,
    /// Number of frames sent from user space.
    pub frames_sent: u64,
    /// Number of frames that were passed to the kernel.
    pub frames_returned: u64,
    /// How often a NIC was polled for received frames.
    pub nic_polls: u64,
}
