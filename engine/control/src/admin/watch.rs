//! What a member of a group looks at all the time, whoever leads: its disks, and whether clients are served.

use super::server::CommandContext;
use lockstep_core::StateMachine;
use lockstep_record::command::ReportMember;
use lockstep_runtime::agent::Now;
use std::time::Duration;

/// Between two questions to the engine.
const PERIOD: Duration = Duration::from_secs(1);

/// See the module.
#[derive(Debug)]
pub struct GroupWatch {
    pub(super) report: ReportMember,
    /// The last term in which clients were served, as the log said at the last question.
    served_term: u64,
    next_ns: u64,
    /// What this node has written of the members while it leads. It need not be committed yet.
    reported: Vec<ReportMember>,
    has_told_members: bool,
}

impl GroupWatch {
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

impl CommandContext {
    /// Watches disk and leader. Call it often: it asks the engine once a second.
    pub async fn watch_group(&mut self, now: Now) {
        let now_ns = now.monotonic_ns;
        let serves = self.status.is_serving();
        let Some(watch) = &mut self.watch else {
            return;
        };
        let is_due = now_ns >= watch.next_ns;
        if is_due {
            watch.next_ns = now_ns + PERIOD.as_nanos() as u64;
            let asked = self.queries.ask(None, |machine: &StateMachine, answer| {
                *answer = Some(machine.handover().term);
            });
            if let Some(served) = asked.await.flatten() {
                watch.served_term = served.0;
            }
        }
        let leader_term = self.status.succession.leader_term();
        if serves || (leader_term != 0 && leader_term == watch.served_term) {
            self.status.succession.set_served(now_ns);
        }
        self.status.set_disk_full(self.space.is_nearly_full());
        if is_due && serves {
            // What could not be written now comes with the next look.
            self.report_members().await;
        }
    }

    /// Warns of a disk that fills up while another node leads. Returns the time until the next look.
    pub fn watch_disks(&mut self, now: Now) -> Duration {
        self.space.watch(now, self.platform.wall_ns());
        PERIOD
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_cluster::reports;
    use lockstep_runtime::platform::{MachineByHand, SharedPlatform};
    use std::path::Path;
    use std::sync::Arc;

    /// Story: a follower came back with a new program while the group could not commit. The leader waited for its report to be
    /// committed, and so `cluster status` and `transfer` hung when they were needed.
    #[test]
    fn a_report_is_written_once_while_it_is_on_its_way() {
        let platform: SharedPlatform = Arc::new(MachineByHand::new(1, 1, Path::new("none")));
        let report = |node| reports::of_this_program(node, &*platform);
        let other = ReportMember {
            release: [9, 9, 9],
            ..report(3)
        };
        let mut watch = GroupWatch::new(report(1));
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
