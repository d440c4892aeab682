//! Lets the commands `upgrade` and `rollback` on the nodes' hosts see each other, through the leader's memory
//! (decisions 0144 and 0145).
//!
//! **Invariant:** the leader writes a back-out record only while every member is connected, and has just reported that
//! it is ready to start the same binary with the present features.

use super::audit::audit_record;
use crate::admin::context::CommandContext;
use crate::admin::context::restart_state::Commands;
use crate::admin::records::malformed;
use crate::admin::submit::RESULT_TIMEOUT;
use lockstep_admin_api::protocol::{Problem, ProblemCode, ReportUpgrade, UpgradeReport, UpgradeStage, UpgradeView};
use lockstep_core::BACK_OUT_COMMAND;
use lockstep_pipeline::status::audit::AuditEntry;
use lockstep_pipeline::status::upgrade_status::short_hash;

const MS: u64 = 1_000_000;
/// A command that has not reported for this long was killed.
const REPORT_LIFETIME_NS: u64 = 10_000 * MS;
/// How long a report of readiness counts. A back-out must not begin long after an operator has killed a command.
const READY_LIFETIME_NS: u64 = 2_000 * MS;
const REASON_LENGTH_MAX: usize = 500;

impl Commands {
    /// Stores `report`. Returns the recent reports of the same command for the same binary, in the order of their
    /// nodes.
    fn exchange(&mut self, report: &ReportUpgrade, now_ns: u64) -> Vec<UpgradeReport> {
        self.reports.retain(|(other, at_ns)| other.node != report.node && now_ns < at_ns + REPORT_LIFETIME_NS);
        let reason = report.reason.as_ref().map(|it| it.chars().take(REASON_LENGTH_MAX).collect());
        self.reports.push((ReportUpgrade { reason, ..report.clone() }, now_ns));
        self.reports.sort_by_key(|(it, _)| it.node);
        let same = self.reports.iter().filter(|(it, _)| it.sha256 == report.sha256 && it.back_out == report.back_out);
        let view = |(it, at_ns): &(ReportUpgrade, u64)| UpgradeReport {
            node: it.node,
            stage: it.stage,
            age_ms: (now_ns - at_ns) / MS,
            reason: it.reason.clone(),
        };
        same.map(view).collect()
    }

    /// Whether the last report of each of `members` is recent, and equals `ready` except for the node.
    fn are_ready(&self, members: &[u64], ready: &ReportUpgrade, now_ns: u64) -> bool {
        let is_ready = |node: &u64| {
            let expected = ReportUpgrade { node: *node, ..ready.clone() };
            self.reports.iter().any(|(it, at_ns)| *it == expected && now_ns < at_ns + READY_LIFETIME_NS)
        };
        members.iter().all(is_ready)
    }
}

impl CommandContext {
    pub(crate) async fn report_upgrade(
        &mut self,
        report: &ReportUpgrade,
        identity: &str,
    ) -> Result<UpgradeView, Problem> {
        let sha256 = hex::decode(&report.sha256).ok().filter(|bytes| bytes.len() == 32);
        let sha256 = sha256.ok_or_else(|| malformed("sha256: give 64 hexadecimal digits".to_owned()))?;
        let (members, are_connected) = self.members().await?;
        if !members.contains(&report.node) {
            return Err(Problem::new(ProblemCode::Refused, format!("node {} is not a member", report.node)));
        }
        let now_ns = self.queries.steps().now_ns();
        let commands = self.restarts.commands.exchange(report, now_ns);
        if report.stage == UpgradeStage::Failed {
            self.status.upgrade.set_failed(short_hash(&sha256), now_ns);
        }
        let is_ready_to_back_out = report.back_out && report.stage == UpgradeStage::Ready;
        let has_present_features = report.feature_set == self.status.applied().feature_set;
        let are_all_ready = are_connected && self.restarts.commands.are_ready(&members, report, now_ns);
        if is_ready_to_back_out && has_present_features && are_all_ready && !self.restarts.commands.is_backing_out {
            tracing::warn!(identity, sha256 = report.sha256, "all nodes are ready, and this release is backed out now");
            let command = format!("{BACK_OUT_COMMAND}sha256={}", report.sha256);
            let entry = AuditEntry { node: self.config.cluster.node, command, identity: identity.to_owned() };
            // If this record is lost, a later report causes another one, also under a new leader. A duplicate has no
            // effect.
            self.restarts.commands.is_backing_out =
                self.submitter.sequence(&audit_record(&entry), RESULT_TIMEOUT).await;
        }
        Ok(UpgradeView { commands, is_backing_out: self.restarts.commands.is_backing_out })
    }

    /// The ids of all members, and whether all of them are connected.
    async fn members(&mut self) -> Result<(Vec<u64>, bool), Problem> {
        if self.cluster.is_none() {
            return Ok((vec![0], true));
        }
        let status = self.cluster_status().await?;
        let members = status.consensus.membership.nodes();
        let is_up = |node| node == status.consensus.node || status.links.iter().any(|it| it.node == node && it.is_up);
        Ok((members.iter().map(|node| node.0).collect(), members.iter().all(|node| is_up(*node))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ready(node: u64) -> ReportUpgrade {
        let sha256 = "ab".to_owned();
        ReportUpgrade { node, sha256, stage: UpgradeStage::Ready, back_out: true, feature_set: 7, reason: None }
    }

    #[test]
    fn a_back_out_begins_only_when_every_member_is_ready_for_the_same() {
        for (second, at_ns, expected) in [
            (ready(2), READY_LIFETIME_NS - 1, true),
            (ready(2), READY_LIFETIME_NS, false),
            (ready(3), 0, false),
            (ReportUpgrade { sha256: "cd".to_owned(), ..ready(2) }, 0, false),
            (ReportUpgrade { feature_set: 8, ..ready(2) }, 0, false),
            (ReportUpgrade { stage: UpgradeStage::Ended, ..ready(2) }, 0, false),
        ] {
            let mut commands = Commands::default();
            commands.exchange(&second, 0);
            commands.exchange(&ready(1), at_ns);
            assert_eq!(commands.are_ready(&[1, 2], &ready(1), at_ns), expected, "{second:?} after {at_ns} ns");
        }
    }

    #[test]
    fn a_killed_command_is_not_awaited_for_ever() {
        let mut commands = Commands::default();
        commands.exchange(&ready(2), 0);
        assert_eq!(commands.exchange(&ready(1), REPORT_LIFETIME_NS - 1).len(), 2);
        assert_eq!(commands.exchange(&ready(1), REPORT_LIFETIME_NS).len(), 1);
    }
}
