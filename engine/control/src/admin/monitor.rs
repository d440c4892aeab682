//! The state of the periodic health check, which every node of a cluster runs.

use lockstep_record::command::ReportMember;

/// Tracks whether the cluster serves clients, and which capability reports this leader has submitted.
#[derive(Debug)]
pub struct ClusterMonitor {
    pub(super) report: ReportMember,
    /// The last term in which clients were served, as the log said at the last question.
    pub(super) served_term: u64,
    pub(super) next_ns: u64,
    /// What this node has written of the members while it leads. It need not be committed yet.
    reported: Vec<ReportMember>,
    has_told_members: bool,
}

impl ClusterMonitor {
    /// `report`: what this node's program has.
    pub fn new(report: ReportMember) -> Self {
        Self {
            report,
            served_term: 0,
            next_ns: 0,
            reported: Vec::new(),
            has_told_members: false,
        }
    }

    /// What was on its way when a term ended may be lost.
    pub(super) fn begin_term(&mut self) {
        self.reported.clear();
        self.has_told_members = false;
    }

    /// Whether the first list of the members is on its way into the log. The caller writes it if not.
    pub(super) fn has_told_members(&mut self) -> bool {
        std::mem::replace(&mut self.has_told_members, true)
    }

    /// Leaves only the reports that are not on their way into the log yet.
    pub(super) fn take_new_reports(&mut self, reports: &mut Vec<ReportMember>) {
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

    /// Story: a follower came back with a new program while the group could not commit. The leader waited for its report to be
    /// committed, and so `cluster status` and `transfer` hung when they were needed.
    #[test]
    fn a_report_is_written_once_while_it_is_on_its_way() {
        let platform: SharedPlatform = Arc::new(SimulatedMachine::new(1, 1, Path::new("none")));
        let report = |node| capabilities::of_this_binary(node, &*platform);
        let other = ReportMember {
            release: [9, 9, 9],
            ..report(3)
        };
        let mut watch = ClusterMonitor::new(report(1));
        let mut new = |reports: &[ReportMember]| {
            let mut reports = reports.to_vec();
            watch.take_new_reports(&mut reports);
            reports
        };
        assert_eq!(new(&[report(2), report(3)]), [report(2), report(3)]);
        assert!(new(&[report(2), report(3)]).is_empty());
        // Node 3 gets another program, and then the first one again.
        assert_eq!(new(&[report(2), other]), [other]);
        assert_eq!(new(&[report(3)]), [report(3)]);
        watch.begin_term();
        assert!(!watch.has_told_members() && watch.has_told_members());
    }
}
