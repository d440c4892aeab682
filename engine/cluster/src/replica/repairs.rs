//! The replica's part in self-repair: it carries the worker's requests, has old batches restored for a lagging peer,
//! and tells the peers how many files are damaged.

use super::Replica;
use crate::protocol::control::{ControlMessage, DamageReport};
use lockstep_net::Driver;
use lockstep_raft::NodeId;
use lockstep_runtime::agent::Now;

/// The interval between checks whether a peer needs batches that this leader lacks.
const CHECK_NS: u64 = 100_000_000;
/// After this time, they are requested again.
const RETRY_NS: u64 = 10_000_000_000;

#[derive(Debug, Default)]
pub(super) struct RepairState {
    /// See [`lockstep_pipeline::status::repairs::Repairs::log_version`].
    log_version: u64,
    check_ns: u64,
    retry_ns: u64,
    /// What the peers were last told.
    sent: DamageReport,
    /// What each connected peer has reported.
    pub reports: Vec<(NodeId, DamageReport)>,
}

impl<D: Driver> Replica<D> {
    #[inline]
    pub(super) fn poll_repairs(&mut self, now: Now) {
        let repairs = &self.host.status.repairs;
        self.peers.poll_fetch(repairs, self.driver.connections());
        if now.monotonic_ns >= self.repairs.check_ns {
            self.check_repairs(now.monotonic_ns);
        }
    }

    #[cold]
    fn check_repairs(&mut self, now_ns: u64) {
        self.repairs.check_ns = now_ns + CHECK_NS;
        let repairs = &self.host.status.repairs;
        let report = self.damage_report();
        if std::mem::replace(&mut self.repairs.sent, report) != report {
            let control = Some(ControlMessage::Damage(report));
            self.peers.send_control(self.driver.connections(), |_| control);
        }
        let log_version = repairs.log_version();
        if log_version != self.repairs.log_version && self.log.invalidate_archived_terms() {
            self.repairs.log_version = log_version;
        }
        let needed = self.log.raft.needed_archived_index();
        if needed.is_none() {
            repairs.set_history_missing(false);
        } else if now_ns >= self.repairs.retry_ns
            && needed.is_some_and(|needed| self.log.knows_archived_terms(needed))
            && let Some(index) = self.oldest_needed()
        {
            self.repairs.retry_ns = now_ns + RETRY_NS;
            repairs.report_needed(index);
        }
        self.log.is_history_missing = repairs.is_history_missing();
    }

    /// The last batch of the connected peer that is furthest behind this leader's oldest one.
    fn oldest_needed(&self) -> Option<u64> {
        let status = self.log.raft.status();
        let is_behind = |node| (status.peers.iter()).any(|p| p.node == node && p.needs_state_sync);
        let reports = self.health.peer_reports.iter();
        let behind = reports.filter(|report| is_behind(report.node));
        behind.filter_map(|report| Some(report.position?.last)).min()
    }

    pub(super) fn damage_report(&self) -> DamageReport {
        let repairs = &self.host.status.repairs;
        DamageReport {
            damaged_files: repairs.damaged_files(),
            repaired_files: repairs.repaired_files(),
            control_is_stalled: self.log.raft.health().control_is_stalled,
            is_repairing: false,
        }
    }

    /// Handles a connection that was established or lost.
    pub(super) fn handle_link_for_repairs(&mut self, node: NodeId) {
        self.repairs.reports.retain(|(known, _)| *known != node);
        if self.peers.is_up(node) {
            // The peer knows nothing yet, and may have what no other has.
            self.repairs.sent = DamageReport::default();
            self.repairs.retry_ns = 0;
            self.host.status.repairs.report_new_peer();
        }
    }

    pub(super) fn handle_damage_report(&mut self, node: NodeId, report: DamageReport) {
        self.repairs.reports.retain(|(known, _)| *known != node);
        self.repairs.reports.push((node, report));
    }
}
