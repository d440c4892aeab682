//! What the publisher shares with consensus and with the control worker.

use crossbeam_utils::CachePadded;
use lockstep_admin_api::protocol::{FeedState, FeedView};
use lockstep_config::FeedConfig;
use lockstep_runtime::counters::ChecksumHistory;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};

/// The publisher's position, for operators.
#[derive(Clone, Copy, Debug, Default)]
pub struct FeedReport {
    pub state: FeedState,
    /// After this time on the monotonic clock, the report shows a publisher that hangs.
    pub expires_ns: u64,
    pub session: Option<[u8; 10]>,
    /// Number of the last ITCH message.
    pub messages: u64,
    /// The last applied batch, and the checksum of all streams after it.
    pub index: u64,
    pub checksum: u64,
}

/// Each value has one writer. Consensus takes no lock.
#[derive(Debug, Default)]
pub struct FeedStatus {
    /// The feed's checksum after recent batches.
    pub checksums: ChecksumHistory,
    index: AtomicU64,
    /// [`Self::leader_index`] plus 1; 0 = none.
    leader_index: AtomicU64,
    leader_checked_ns: AtomicU64,
    is_outvoted: AtomicBool,
    /// Padded, because the engine reads it for each batch, and the publisher writes the other fields as often.
    has_receivers: CachePadded<AtomicBool>,
    addresses: OnceLock<(SocketAddr, Option<SocketAddr>)>,
    report: Mutex<FeedReport>,
}

impl FeedStatus {
    /// Only the publisher calls this, after it has recorded the checksums up to `report.index`.
    pub fn set_report(&self, report: FeedReport) {
        self.index.store(report.index, Ordering::Release);
        *self.report.lock().unwrap_or_else(PoisonError::into_inner) = report;
    }

    /// The last batch that the publisher has applied; 0 without one.
    pub fn index(&self) -> u64 {
        self.index.load(Ordering::Acquire)
    }

    /// Only cluster consensus calls this, in each health check.
    pub fn set_leader_index(&self, index: Option<u64>, now_ns: u64) {
        let stored = index.map_or(0, |index| index.saturating_add(1));
        self.leader_index.store(stored, Ordering::Relaxed);
        self.leader_checked_ns.store(now_ns, Ordering::Release);
    }

    /// Cluster only: the last batch that the leader is known to have applied, and when consensus last checked that, on
    /// the monotonic clock. `None` without a working leader.
    pub fn leader_index(&self) -> Option<(u64, u64)> {
        let checked_ns = self.leader_checked_ns.load(Ordering::Acquire);
        let index = self.leader_index.load(Ordering::Relaxed).checked_sub(1)?;
        Some((index, checked_ns))
    }

    /// Only cluster consensus calls this. It holds until the process ends.
    pub fn set_outvoted(&self) {
        self.is_outvoted.store(true, Ordering::Release);
    }

    /// Whether the feed has differed from that of most publishing nodes, so that it must not be published.
    pub fn is_outvoted(&self) -> bool {
        self.is_outvoted.load(Ordering::Acquire)
    }

    /// Only the feed's server calls this. It then wakes the publisher and consensus.
    pub fn set_receivers(&self, has_receivers: bool) {
        self.has_receivers.store(has_receivers, Ordering::Release);
    }

    /// Whether this node's feed has receivers: it multicasts, or has a connection. Otherwise it advances in large
    /// steps.
    #[inline]
    pub fn has_receivers(&self) -> bool {
        self.has_receivers.load(Ordering::Acquire)
    }

    /// Called once, when the feed's server listens.
    pub fn set_addresses(&self, public: SocketAddr, drop_copy: Option<SocketAddr>) {
        let _ = self.addresses.set((public, drop_copy));
    }

    /// The bound addresses for market data and for drop copy. `None` until the server listens.
    pub fn addresses(&self) -> Option<(SocketAddr, Option<SocketAddr>)> {
        self.addresses.get().copied()
    }

    /// `None` unless the feed's server listens.
    pub fn view(&self, config: &FeedConfig, commit_index: u64, now_ns: u64) -> Option<FeedView> {
        let (listen, drop_copy) = self.addresses()?;
        let report = *self.report.lock().unwrap_or_else(PoisonError::into_inner);
        let hangs = report.state == FeedState::Live && now_ns > report.expires_ns;
        let name = |name: [u8; 10]| String::from_utf8_lossy(name.trim_ascii()).into_owned();
        Some(FeedView {
            state: if hangs { FeedState::CatchingUp } else { report.state },
            listen: listen.to_string(),
            multicast: config.multicast.map(|group| group.to_string()),
            drop_copy_listen: drop_copy.map(|address| address.to_string()),
            session_name: report.session.map(name),
            messages: report.messages,
            index: report.index,
            lag_batches: commit_index.saturating_sub(report.index),
            checksum: format!("{:016x}", report.checksum),
        })
    }
}
