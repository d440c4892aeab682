//! The values that consensus writes. Nothing else may call the setters of this file.

use super::Status;
use lockstep_admin_api::protocol::Durability;
use lockstep_record::{LogIndex, Term};
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

#[derive(Debug, Default)]
pub(super) struct ConsensusStatus {
    commit_index: AtomicU64,
    /// Cluster only: the known leader; 0 = none.
    leader: AtomicU64,
    /// Cluster only: the IP addresses in this node's advertised address for clients.
    client_ips: Mutex<Vec<IpAddr>>,
    promotions: AtomicU64,
    /// Cluster only: this node's state may have diverged, so output to clients is suppressed.
    is_silent: AtomicBool,
    /// Cluster only: the last batch after which a quorum had the same state and streams.
    confirmed_index: AtomicU64,
    /// Batches are acknowledged before they are on disk, so the journal may defer and coalesce
    /// writes.
    may_defer_writes: AtomicBool,
    /// A [`Durability`].
    durability: AtomicU8,
    standby_index: AtomicU64,
    /// Cluster only: the known leader has sent nothing for a while.
    is_leader_silent: AtomicBool,
    /// A majority of the peers has applied that record.
    may_apply_held: AtomicBool,
}

impl ConsensusStatus {
    pub(super) fn new(commit_index: LogIndex) -> Self {
        Self { commit_index: AtomicU64::new(commit_index.0), ..Self::default() }
    }
}

impl Status {
    /// `term` is the leader's term; 0 if there is no leader.
    pub fn set_leader(&self, node: u64, term: Term) {
        if self.leader() != node || self.leader_history.leader_term() != term {
            self.consensus.leader.store(node, Ordering::Relaxed);
            self.leader_history.set_leader_term(term);
        }
    }

    /// Clients are not redirected to a leader that may have failed.
    pub fn set_leader_silent(&self, is_silent: bool) {
        self.consensus.is_leader_silent.store(is_silent, Ordering::Relaxed);
    }

    pub fn is_leader_silent(&self) -> bool {
        self.consensus.is_leader_silent.load(Ordering::Relaxed)
    }

    /// A majority of the peers has applied the record, so it is safe to retry.
    pub fn permit_held(&self) {
        self.consensus.may_apply_held.store(true, Ordering::Release);
    }

    pub fn may_apply_held(&self) -> bool {
        self.consensus.may_apply_held.load(Ordering::Acquire)
    }

    /// Cluster only: the known leader; 0 = none.
    pub fn leader(&self) -> u64 {
        self.consensus.leader.load(Ordering::Relaxed)
    }

    /// The IP addresses in this node's advertised address for clients. Consensus resolves them, and control watches
    /// them.
    pub fn client_ips(&self) -> MutexGuard<'_, Vec<IpAddr>> {
        self.consensus.client_ips.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn set_promotions(&self, promotions: u64) {
        self.consensus.promotions.store(promotions, Ordering::Relaxed);
    }

    /// The number of forced promotions of the cluster.
    pub fn promotions(&self) -> u64 {
        self.consensus.promotions.load(Ordering::Relaxed)
    }

    /// Suppresses all responses, because this node's state may have diverged.
    pub fn set_silent(&self, is_silent: bool) {
        self.consensus.is_silent.store(is_silent, Ordering::Release);
    }

    #[inline]
    pub fn is_silent(&self) -> bool {
        self.consensus.is_silent.load(Ordering::Acquire)
    }

    /// A quorum has the same state and streams up to this batch.
    pub fn set_confirmed_index(&self, index: u64) {
        self.consensus.confirmed_index.store(index, Ordering::Release);
    }

    pub fn confirmed_index(&self) -> LogIndex {
        LogIndex(self.consensus.confirmed_index.load(Ordering::Acquire))
    }

    /// In a cluster, consensus calls this whenever the policy changes. A standalone node sets it
    /// once.
    pub fn set_may_defer_writes(&self, may_defer_writes: bool) {
        if may_defer_writes != self.may_defer_writes() {
            self.consensus.may_defer_writes.store(may_defer_writes, Ordering::Relaxed);
        }
    }

    #[inline]
    pub fn may_defer_writes(&self) -> bool {
        self.consensus.may_defer_writes.load(Ordering::Relaxed)
    }

    /// Sets the durability of all committed batches. Lower it before a less durable commit is published, and raise it
    /// only when every committed batch has the new level.
    pub fn set_durability(&self, durability: Durability) {
        self.consensus.durability.store(durability as u8, Ordering::Release);
    }

    /// The durability of all data that the caller has read from this node before the call.
    pub fn durability(&self) -> Durability {
        let all = [Durability::Memory, Durability::Disk, Durability::Standby];
        all[usize::from(self.consensus.durability.load(Ordering::Acquire))]
    }

    pub fn set_standby_index(&self, index: Option<LogIndex>) {
        self.consensus.standby_index.store(index.map_or(0, |index| index.0), Ordering::Relaxed);
    }

    /// The last batch of this node's log that a connected standby has on its disk. It decreases if that one is lost.
    pub fn standby_index(&self) -> Option<LogIndex> {
        let index = self.consensus.standby_index.load(Ordering::Relaxed);
        (index != 0).then_some(LogIndex(index))
    }

    #[inline]
    pub fn set_commit_index(&self, index: LogIndex) {
        self.consensus.commit_index.store(index.0, Ordering::Relaxed);
    }

    #[inline]
    pub fn commit_index(&self) -> LogIndex {
        LogIndex(self.consensus.commit_index.load(Ordering::Relaxed))
    }
}
