//! Values that agents share outside the rings and the log buffer. Each has one writer, and each writer has a module.

pub mod addresses;
pub mod audit;
pub mod batch_times;
mod consensus;
mod control;
pub mod digests;
mod engine;
pub mod feed_status;
pub mod leader_history;
mod order_entry;
pub mod repairs;
mod sequencer;
pub mod stream_status;
pub mod upgrade_status;
pub mod wakers;

pub use engine::{AppliedDigest, FinalState};

use crate::secrets::gateway_keys::GatewayKeys;
use crate::status::addresses::Addresses;
use crate::status::audit::PendingAudit;
use crate::status::batch_times::BatchTimes;
use crate::status::digests::ServedStatus;
use crate::status::feed_status::FeedStatus;
use crate::status::leader_history::LeaderHistory;
use crate::status::repairs::Repairs;
use crate::status::stream_status::StreamStatus;
use crate::status::upgrade_status::{BackOutSignal, UpgradeStatus};
use crate::status::wakers::Wakers;
use crate::suspension::SuspensionStatus;
use crossbeam_utils::CachePadded;
use lockstep_config::AgentName;
use lockstep_record::LogIndex;
use lockstep_runtime::counters::ChecksumHistory;
use lockstep_runtime::pulse::Pulse;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

/// Shared values. Those of one writer have their own cache lines, so a write does not evict the values of another.
#[derive(Debug)]
pub struct Status {
    engine: CachePadded<engine::EngineStatus>,
    sequencer: CachePadded<sequencer::SequencerStatus>,
    consensus: CachePadded<consensus::ConsensusStatus>,
    control: CachePadded<control::ControlStatus>,
    order_entry: CachePadded<order_entry::OrderEntryStatus>,
    /// Cluster only: the history of previous leaders.
    pub leader_history: LeaderHistory,
    /// Cluster only: the addresses of the nodes.
    pub addresses: Addresses,
    /// Cluster only: the id and the order port of each member, for gateways.
    pub order_ports: crate::published::Published<(u64, String)>,
    /// The gateway keys that this node accepts.
    pub gateway_keys: GatewayKeys,
    /// Damaged files, and the requests of the worker that repairs them.
    pub repairs: Arc<Repairs>,
    /// Cluster only: the audit entry for an accepted data loss, until it is in the log.
    pub audit: PendingAudit,
    /// How long to wait for the voters: the election timeout, or longer if one is far away.
    pub voters_timeout_ns: CachePadded<AtomicU64>,
    /// Changes at least every 100 ms, unless the stream agent hangs.
    pub stream_progress: CachePadded<AtomicU64>,
    /// Changes at least once a second, unless the control thread is stuck.
    pub control_pulse: Arc<Pulse>,
    /// The engine's digest after recent batches.
    pub digests: ChecksumHistory,
    pub streams: StreamStatus,
    /// Cluster only: how the state compares with what clients were told.
    pub served: CachePadded<ServedStatus>,
    /// The suspension of trading after possible data loss.
    pub suspension: SuspensionStatus,
    /// Only with `[feed]`. Padded, because the publisher writes it in every duty cycle.
    pub feed: CachePadded<FeedStatus>,
    /// For the latency histograms.
    pub batch_times: BatchTimes,
    pub upgrade: Arc<UpgradeStatus>,
    pub back_out: BackOutSignal,
    /// Wake the threads that park.
    pub wakers: Wakers,
}

impl Status {
    pub fn new(applied: AppliedDigest, commit_index: LogIndex) -> Self {
        Self {
            engine: CachePadded::new(engine::EngineStatus::new(applied)),
            sequencer: CachePadded::default(),
            consensus: CachePadded::new(consensus::ConsensusStatus::new(commit_index)),
            control: CachePadded::default(),
            order_entry: CachePadded::default(),
            leader_history: LeaderHistory::default(),
            addresses: Addresses::default(),
            order_ports: Default::default(),
            gateway_keys: GatewayKeys::default(),
            repairs: Arc::default(),
            audit: PendingAudit::default(),
            voters_timeout_ns: CachePadded::default(),
            stream_progress: CachePadded::default(),
            control_pulse: Arc::default(),
            digests: ChecksumHistory::default(),
            streams: StreamStatus::default(),
            served: CachePadded::default(),
            suspension: SuspensionStatus::default(),
            feed: CachePadded::default(),
            batch_times: BatchTimes::new(None),
            upgrade: Arc::default(),
            back_out: BackOutSignal::default(),
            wakers: Wakers::default(),
        }
    }

    /// Signals that there are new batches to write, unless no acknowledgement waits for them.
    #[inline]
    pub fn wake_journal(&self) {
        if !self.may_defer_writes() {
            self.wakers.wake(AgentName::Journal);
        }
    }

    /// [`Self::term_tag`] for order entry: also 0 while output to clients is suppressed.
    #[inline]
    pub fn client_tag(&self) -> u32 {
        if !self.is_silent() { self.term_tag() } else { 0 }
    }
}
