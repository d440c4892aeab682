//! Upgrades a running gateway: it starts a new process and passes it its sockets and the relay's state (decision 0102).
//!
//! ```text
//! command      old: control thread   old: relay thread            new process
//!  Upgrade ──▶ spawn ───────────────────────────────────────────▶ reads its configuration
//!              checks the version ◀──────────────────────────────  Hello
//!                                    detaches the bypass
//!              Prepare ─────────────────────────────────────────▶ checks a new key or node; creates its driver
//!                                 ◀──────────────────────────────  Ready
//!                                    releases the sockets                              ┐
//!                                    Connections…, State ───────▶ adopts, without I/O  │ pause
//!                                    closes its copies ◀────────  Commit               ┘
//!                                    frees its memory ◀─────────  Running
//!  Upgraded ◀─ the new process has survived its probation; exits
//! ```
//! **Invariant:** at most one process uses the sockets. The kernel decides which. The old process gives up by shutting
//! down its end of the channel for reading: `Commit` is then either in its queue, or its `send` fails. It kills the new
//! process before it continues. So a new process that outlives the old one with the complete state may take over, too.

mod channel;
mod control;
mod new_process;
mod old_process;
mod parent;
mod preflight;
mod probation;
mod socket_file;

pub use control::{Control, HandedOver, request_upgrade};
pub use new_process::Predecessor;

use lockstep_cluster::BuildVersion;
use lockstep_runtime::process::signals;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// Fault injection for tests: the process stops itself (SIGSTOP) at the step that this variable names.
const STOP_AT_VARIABLE: &str = "LOCKSTEP_HANDOVER_STOP_AT";

/// Both processes check the other's release, because one before 0.4.0 checks nothing.
fn check_release(other: &str) -> io::Result<()> {
    let release = BuildVersion::parse(other).ok_or_else(|| io::Error::other(format!("invalid release {other:?}")))?;
    match BuildVersion::of_this_binary().skipped_release(release) {
        None => Ok(()),
        Some(skipped) => Err(io::Error::other(format!(
            "releases {release} and {RELEASE} are not adjacent minor releases: go through release {skipped}, or restart the gateway"
        ))),
    }
}

/// Whether `binary` is the file that this process runs. Then only the configuration changes.
fn is_this_binary(binary: &Path) -> bool {
    let id = |path: &Path| path.metadata().ok().map(|file| (file.dev(), file.ino()));
    id(binary).is_some_and(|theirs| id("/proc/self/exe".as_ref()) == Some(theirs))
}

fn reach(step: &str) {
    tracing::debug!(step, "handover");
    if std::env::var_os(STOP_AT_VARIABLE).is_some_and(|name| name == step) {
        let _ = signals::freeze(std::process::id());
        // The signal may be taken by another thread, a moment later.
        std::thread::sleep(std::time::Duration::from_millis(100));
    }
}
