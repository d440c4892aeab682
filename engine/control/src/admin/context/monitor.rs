//! The state of the periodic health check, which every node of a cluster runs.

use super::client_interface::ClientInterface;
use lockstep_cluster::BuildVersion;
use lockstep_record::Term;
use lockstep_record::command::ReportMember;

/// Tracks whether the cluster serves clients, and which capability reports this leader has submitted.
#[derive(Debug)]
pub struct ClusterMonitor {
    pub(crate) report: ReportMember,
    /// The last term in which clients were served, as of the last query.
    pub(crate) served_term: Term,
    /// The memory that the capacities need, as of the last query.
    pub(crate) state_bytes: u64,
    /// Each node that has reported, and its release, as of the last query.
    pub(crate) releases: Vec<(u64, BuildVersion)>,
    pub(crate) next_ns: u64,
    pub(crate) client_interface: ClientInterface,
    /// The last attempt to list the interfaces has failed.
    pub(crate) has_no_interfaces: bool,
    /// Reports submitted in this term. They may not be committed yet.
    reported: Vec<ReportMember>,
    has_submitted_membership: bool,
}

impl ClusterMonitor {
    /// `report`: the capabilities of this node's binary.
    pub fn new(report: ReportMember) -> Self {
        Self {
            report,
            served_term: Term(0),
            state_bytes: 0,
            releases: Vec::new(),
            next_ns: 0,
            client_interface: ClientInterface::default(),
            has_no_interfaces: false,
            reported: Vec::new(),
            has_submitted_membership: false,
        }
    }

    /// The release that the log has for a node. It needs no query, so that the cluster's status is available while the
    /// engine is not.
    pub(crate) fn logged_release(&self, node: u64) -> Option<BuildVersion> {
        let found = self.releases.iter().find(|(id, _)| *id == node);
        found.map(|(_, release)| *release)
    }

    /// Records in flight at the end of a term may be lost.
    pub(crate) fn begin_term(&mut self) {
        self.reported.clear();
        self.has_submitted_membership = false;
    }

    /// Whether the initial membership record was already submitted. If not, the caller must submit
    /// it.
    pub(crate) fn has_submitted_membership(&mut self) -> bool {
        std::mem::replace(&mut self.has_submitted_membership, true)
    }

    /// Removes the reports that were already submitted, and marks the rest as submitted.
    pub(crate) fn take_new_reports(&mut self, reports: &mut Vec<ReportMember>) {
        reports.retain(|report| !self.reported.contains(report));
        for report in reports {
            self.reported.retain(|last| last.node != report.node);
            self.reported.push(*report);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_cluster::protocol::capabilities;
    use lockstep_runtime::platform::{SharedPlatform, SimulatedMachine};
    use std::path::Path;
    use std::sync::Arc;

    /// Regression: a follower restarted with a new binary while the cluster could not commit. The
    /// leader waited for its report to be committed, so `cluster status` and `transfer` hung when
    /// they were needed.
    #[test]
    fn submits_in_flight_report_once() {
        let platform: SharedPlatform = Arc::new(SimulatedMachine::new(1, 1, Path::new("none")));
        let report = |node| capabilities::of_this_binary(node, &*platform);
        let other = ReportMember { release: [9, 9, 9], ..report(3) };
        let mut monitor = ClusterMonitor::new(report(1));
        let mut new = |reports: &[ReportMember]| {
            let mut reports = reports.to_vec();
            monitor.take_new_reports(&mut reports);
            reports
        };
        assert_eq!(new(&[report(2), report(3)]), [report(2), report(3)]);
        assert!(new(&[report(2), report(3)]).is_empty());
        // Node 3 is upgraded, then rolled back.
        assert_eq!(new(&[report(2), other]), [other]);
        assert_eq!(new(&[report(3)]), [report(3)]);
        monitor.begin_term();
        assert!(!monitor.has_submitted_membership() && monitor.has_submitted_membership());
    }
}
