//! Values that agents share outside the rings and the log buffer. Each has one writer, and each writer has a module.

mod consensus;
mod control;
mod engine;
mod order_entry;
mod sequencer;

pub use engine::{AppliedDigest, FinalState};

use crate::addresses::Addresses;
use crate::audit::PendingAudit;
use crate::batch_times::BatchTimes;
use crate::digests::ServedStatus;
use crate::feed_status::FeedStatus;
use crate::gateway_keys::GatewayKeys;
use crate::leader_history::LeaderHistory;
use crate::repairs::Repairs;
use crate::stream_status::StreamStatus;
use crate::suspension::SuspensionStatus;
use crate::upgrade_status::{BackOutSignal, UpgradeStatus};
use crate::wakers::Wakers;
use crossbeam_utils::CachePadded;
use lockstep_api::config::AgentName;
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
