//! What the agents of a node share during an upgrade or a back-out (decisions 0144 and 0145).

use crate::published::Published;
use lockstep_net::Waker;
use lockstep_record::LogIndex;
use lockstep_wire::link::Upgrade;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

/// Shared by order entry and the control worker, which use it only for gateways' heartbeats and admin commands.
#[derive(Debug, Default)]
pub struct UpgradeStatus {
    /// The address of each connected gateway, and its release if it reports one.
    pub gateways: Published<(SocketAddr, Option<[u16; 3]>)>,
    progress: Mutex<Progress>,
}

/// A binary is named by the first 8 bytes of its SHA-256.
#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    binary: u64,
    is_on_probation: bool,
    failure: Option<Failure>,
}

/// The last failed upgrade.
#[derive(Clone, Copy, Debug)]
struct Failure {
    binary: u64,
    /// When the failure was reported, on the monotonic clock.
    reported_ns: u64,
}

/// The name of a binary in the gateway protocol, from at least 8 bytes of its SHA-256.
pub fn short_hash(sha256: &[u8]) -> u64 {
    sha256.first_chunk().copied().map_or(0, u64::from_be_bytes)
}

impl UpgradeStatus {
    fn lock(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn set_binary(&self, binary: u64, is_on_probation: bool) {
        let mut progress = self.lock();
        progress.binary = binary;
        progress.is_on_probation = is_on_probation;
    }

    pub fn set_failed(&self, binary: u64, now_ns: u64) {
        self.lock().failure = Some(Failure { binary, reported_ns: now_ns });
    }

    /// The response to a query about `wanted`.
    pub fn progress(&self, wanted: u64, now_ns: u64) -> Upgrade {
        let Progress { binary, is_on_probation, failure } = *self.lock();
        let failed_ms_ago = match failure {
            Some(failure) if failure.binary == wanted => {
                // Another thread may have reported the failure after the caller read `now_ns`.
                let age_ns = now_ns.saturating_sub(failure.reported_ns);
                u32::try_from(age_ns / 1_000_000).ok()
            }
            _ => None,
        };
        Upgrade { binary, is_on_probation, failed_ms_ago }
    }
}

/// Ends the engine's work at the record that backs this release out.
///
/// **Invariant:** an armed engine applies no batch after that record's.
#[derive(Debug, Default)]
pub struct BackOutSignal {
    /// Only a record after this batch counts; 0 = not armed.
    armed_after: AtomicU64,
    /// The batch of the record; 0 = not reached.
    reached: AtomicU64,
    waker: OnceLock<Waker>,
}

impl BackOutSignal {
    /// `after` is a batch that was applied before this node has reported that it is ready.
    pub fn arm(&self, after: LogIndex) {
        self.armed_after.store(after.0.max(1), Ordering::Release);
    }

    /// `waker` wakes the thread that stops the node.
    pub fn set_waker(&self, waker: Waker) {
        let _ = self.waker.set(waker);
    }

    /// Called by the engine with [`lockstep_core::StateMachine::back_out_index`]. Returns whether it must not continue.
    #[inline(always)]
    pub fn holds_at(&self, index: LogIndex) -> bool {
        index.0 != 0 && self.reach(index)
    }

    #[cold]
    fn reach(&self, index: LogIndex) -> bool {
        let armed_after = self.armed_after.load(Ordering::Acquire);
        if armed_after == 0 || index.0 <= armed_after {
            return false;
        }
        let is_first_time = self.reached.swap(index.0, Ordering::AcqRel) == 0;
        if is_first_time && let Some(waker) = self.waker.get() {
            waker.wake();
        }
        true
    }

    /// The last batch that this release may apply, once the engine holds.
    pub fn reached(&self) -> Option<LogIndex> {
        match self.reached.load(Ordering::Acquire) {
            0 => None,
            index => Some(LogIndex(index)),
        }
    }
}
