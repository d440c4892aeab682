//! The messages of a gateway's upgrade: between the command and the gateway, and between the old and the new process.
//!
//! `docs/reference/gateway-handover.md` is the specification. A receiver ignores fields that it does not know, and the
//! two processes also skip unknown types. Any other change needs a new version.

mod connection;
#[cfg(test)]
mod tests;

pub use connection::{ConnectionRecord, decode_connections, encode_connections};

use lockstep_runtime::host_port::HostPort;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;

/// The versions that this release reads and writes. A version also fixes that of the relay's [`crate::State`].
pub const VERSIONS: Versions = Versions { min: 1, max: 1 };
const _: () = assert!(crate::STATE_VERSION == 1, "add a handover version");

/// A frame's header: the lengths of its JSON text and of its payload, each a little-endian `u32`.
pub const HEADER_BYTES: usize = 8;
const TEXT_BYTES_MAX: usize = 1 << 20;
/// Highest number of descriptors with one frame. The kernel allows 253 (`SCM_MAX_FD`).
pub const DESCRIPTORS_MAX: usize = 250;

/// An inclusive range of versions.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Versions {
    pub min: u32,
    pub max: u32,
}

impl Versions {
    /// The highest version in both ranges.
    pub fn common(self, other: Self) -> Option<u32> {
        Some(self.max.min(other.max)).filter(|&version| version >= self.min.max(other.min))
    }
}

impl fmt::Display for Versions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.min == self.max {
            write!(f, "version {}", self.min)
        } else {
            write!(f, "versions {} to {}", self.min, self.max)
        }
    }
}

/// The JSON text of a frame, in the order of an upgrade.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum Message {
    /// Command to gateway: start `binary`, an absolute path, and allow it `timeout_ms` to become ready.
    Upgrade { binary: PathBuf, timeout_ms: u32 },
    /// New to old: its configuration is valid.
    Hello { versions: Versions, release: String, pid: u32 },
    /// Old to new, with the control socket. `listen` is the address of the listener that will follow.
    Prepare {
        version: u32,
        release: String,
        listen: SocketAddr,
        /// The old process's key.
        key_fingerprint: u64,
        /// The nodes that the old process watches, configured or learned.
        nodes: Vec<HostPort>,
    },
    /// New to old: it can keep the listener, and the nodes accept its key.
    Checked,
    /// Old to new: kernel bypass is detached, so the NIC is free.
    Detached,
    /// New to old: it is initialised.
    Ready,
    /// Old to new, with one descriptor for each record that has a socket. The payload is their buffers.
    Connections { connections: Vec<ConnectionRecord> },
    /// Old to new, with the listeners. The payload is the relay's encoded state. `paused_at_ns` is the
    /// `CLOCK_MONOTONIC` of the relay's last duty cycle.
    State { paused_at_ns: u64 },
    /// New to old: it owns the sockets from the moment when the old process's end of the channel accepts this message.
    Commit,
    /// New to old: it serves.
    Running { pause_us: u64 },
    /// Gateway to command.
    Upgraded(Upgraded),
    /// New to old, or gateway to command.
    Failed { reason: String },
    /// A type of a later release.
    #[serde(other)]
    Unknown,
}

/// The result of an upgrade.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Upgraded {
    pub old_release: String,
    pub new_release: String,
    /// The new process.
    pub pid: u32,
    /// Clients, links and watch connections.
    pub connections: u32,
    /// The time in which neither process served.
    pub pause_us: u64,
}

/// Why a frame cannot be written or read.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("invalid handover message: {0}")]
pub struct InvalidMessage(String);

impl Message {
    /// The header and text of a frame whose payload has `payload_bytes`.
    pub fn encode(&self, payload_bytes: usize) -> Result<Vec<u8>, InvalidMessage> {
        let text = serde_json::to_vec(self).map_err(|error| InvalidMessage(error.to_string()))?;
        let text_bytes = at_most("text", text.len(), TEXT_BYTES_MAX)?;
        let payload_bytes = at_most("payload", payload_bytes, u32::MAX as usize)?;
        Ok([&text_bytes.to_le_bytes()[..], &payload_bytes.to_le_bytes(), &text].concat())
    }

    /// The lengths of the text and of the payload, in bytes.
    pub fn lengths(header: [u8; HEADER_BYTES]) -> Result<(u32, u32), InvalidMessage> {
        let both = u64::from_le_bytes(header);
        let text_bytes = at_most("text", both as u32 as usize, TEXT_BYTES_MAX)?;
        Ok((text_bytes, (both >> 32) as u32))
    }

    pub fn decode(text: &[u8]) -> Result<Self, InvalidMessage> {
        serde_json::from_slice(text).map_err(|error| InvalidMessage(error.to_string()))
    }
}

fn at_most(part: &str, bytes: usize, max: usize) -> Result<u32, InvalidMessage> {
    if bytes > max {
        return Err(InvalidMessage(format!("its {part} has {bytes} bytes, and the limit is {max}")));
    }
    Ok(bytes as u32)
}
