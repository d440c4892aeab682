//! Logs the cluster's membership and the features that each node's binary supports, and shows them
//! to operators.
//!
//! The state machine decides from these records whether a feature may be activated, so all nodes
//! reach the same decision.

use crate::admin::context::CommandContext;
use crate::admin::views;
use lockstep_admin_api::protocol::{Command, FeatureValue, NodeCapabilities, Problem};
use lockstep_cluster::BuildVersion;
use lockstep_cluster::protocol::{capabilities, members};
use lockstep_config::definition::record;
use lockstep_config::proposals::OPERATOR;
use lockstep_core::{Feature, MEMBERS_MAX, Member, REGISTRY, StateMachine};
use lockstep_pipeline::queries::EngineQueries;
use lockstep_raft::{Membership, NodeId};
use lockstep_record::command::ReportMember;

impl CommandContext {
    /// Logs the capabilities that connected nodes have reported, and the membership if it is not
    /// logged yet. Leader only. Returns false if the engine or consensus times out.
    ///
    /// Never waits for the result: operators need this task while the cluster cannot commit. The
    /// records precede any later admin command.
    pub(crate) async fn report_members(&mut self) -> bool {
        let Ok(mut known) = known(&self.queries).await else {
            return false;
        };
        known.retain(|member| member.report.node != 0);
        let Ok(status) = self.cluster_status().await else {
            return false;
        };
        let Some(monitor) = &mut self.monitor else {
            return true;
        };
        let membership = &status.consensus.membership;
        let mut reports = missing_reports(&known, membership, status.reports());
        let has_members = !known.is_empty() || monitor.has_submitted_membership();
        let mut records = Vec::new();
        if !has_members {
            records.push(members::to_record(membership));
        }
        monitor.take_new_reports(&mut reports);
        records.extend(reports.iter().map(|report| record(report, &[], OPERATOR)));
        self.submitter.push(&records);
        true
    }

    /// For an error about something that a later release may have: `node 2 runs release 0.3.0`.
    pub(crate) fn own_release(&self) -> String {
        let release = BuildVersion::of_this_binary();
        match self.config.cluster.node {
            0 => format!("the node runs release {release}"),
            node => format!("node {node} runs release {release}"),
        }
    }

    /// Refuses the activation of a feature that this binary lacks. The operator may be on another node, so the error
    /// names this one.
    pub(crate) fn check_own_support(&self, command: &Command) -> Result<(), Problem> {
        match command {
            Command::ActivateFeature(FeatureValue { name, .. }) | Command::CheckFeature(FeatureValue { name, .. })
                if Feature::of_name(name).is_none() =>
            {
                Err(views::not_found(format!(
                    "no feature {name:?}: {}, which lacks it. Upgrade that node, or correct the name; `lockstep feature list` shows \
                     the features of a node",
                    self.own_release()
                )))
            }
            _ => Ok(()),
        }
    }

    /// The record with the capabilities of this standalone node, unless the log has them.
    pub(crate) async fn standalone_report(&mut self) -> Option<Vec<u8>> {
        let report = capabilities::of_this_binary(0, &*self.platform);
        // If the query times out, the report is written again, which is harmless.
        let known = known(&self.queries).await.unwrap_or_default();
        let is_logged = known.iter().any(|member| member.report == report);
        (!is_logged).then(|| record(&report, &[], OPERATOR))
    }

    pub(crate) async fn feature_nodes(&mut self) -> Result<Vec<NodeCapabilities>, Problem> {
        let members = known(&self.queries).await?;
        if members.is_empty() {
            // A new cluster has not logged its first reports yet.
            let node = self.config.cluster.node;
            let report = capabilities::of_this_binary(node, &*self.platform);
            return Ok(vec![member_view(&Member::reporting(report))]);
        }
        Ok(members.iter().map(member_view).collect())
    }
}

/// The nodes as recorded in the log. A standalone node has the id 0.
pub(crate) async fn known(queries: &EngineQueries) -> Result<Vec<Member>, Problem> {
    let all = Vec::with_capacity(MEMBERS_MAX + 1);
    let query = queries.ask(all, |machine: &StateMachine, all: &mut Vec<Member>| {
        all.extend(machine.recorded_nodes());
    });
    query.await.ok_or_else(views::timed_out)
}

/// The nodes' capabilities, in a state that a tool has replayed from the log.
pub fn members_in(machine: &StateMachine) -> Vec<NodeCapabilities> {
    machine.recorded_nodes().map(member_view).collect()
}

/// The capability reports that are not in the log yet.
fn missing_reports(
    known: &[Member],
    membership: &Membership,
    reports: impl Iterator<Item = ReportMember>,
) -> Vec<ReportMember> {
    let is_missing = |report: &ReportMember| match known.iter().find(|m| m.report.node == report.node) {
        Some(member) => member.report != *report,
        // In a new cluster, the membership record directly precedes these reports.
        None => known.is_empty() && membership.is_member(NodeId(report.node)),
    };
    reports.filter(is_missing).collect()
}

fn member_view(member: &Member) -> NodeCapabilities {
    let since = member.since;
    let is_known = since.sequence.0 != 0;
    let since = is_known.then_some(since.sequence.0);
    let report = &member.report;
    let has_reported = report.release != [0; 3] || report.binary_hash != [0; 16];
    let names = |wanted: &dyn Fn(&Feature) -> bool| {
        let features = REGISTRY.iter().filter(|feature| wanted(feature));
        features.map(|feature| feature.name.to_owned()).collect()
    };
    NodeCapabilities {
        node: report.node,
        release: has_reported.then(|| BuildVersion(report.release).to_string()),
        binary_hash: has_reported.then(|| hex::encode(report.binary_hash)),
        image_version: report.image_version,
        since,
        unsupported: names(&|feature| !member.has(feature)),
        excepted: names(&|feature| member.is_exempt(feature)),
    }
}

/// Why a node blocks the activation of a feature, and the remedy.
pub(crate) fn explained(member: &Member, feature: &Feature) -> String {
    let node = member.report.node;
    let name = feature.name;
    let needed = feature.release;
    let why = match member.report.release {
        [0, 0, 0] => format!(
            "node {node} has never reported whether it supports {name}: start it with release {needed} or later"
        ),
        release => format!(
            "node {node} runs release {}, which lacks {name}: upgrade it to {needed} or later",
            BuildVersion(release)
        ),
    };
    format!("{why}; or pass `--without {node}`, which stops that node")
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_runtime::platform::SimulatedMachine;
    use std::path::Path;

    #[test]
    fn logs_only_missing_reports() {
        let platform = SimulatedMachine::new(1, 1, Path::new("none"));
        let cluster = Membership::with_voters(&[1, 2, 3].map(NodeId)).unwrap();
        let report = |node| capabilities::of_this_binary(node, &platform);
        let nodes = |reports: Vec<ReportMember>| reports.iter().map(|r| r.node).collect::<Vec<_>>();
        let missing = missing_reports(&[], &cluster, [report(2), report(1), report(9)].into_iter());
        assert_eq!(nodes(missing), [2, 1]);
        let known = [1, 2, 3]
            .map(|node| Member::reporting(ReportMember { release: [0, 0, u16::from(node == 1)], ..report(node) }));
        let missing = missing_reports(&known, &cluster, [known[0].report, report(2)].into_iter());
        assert_eq!(nodes(missing), [2]);
    }

    #[test]
    fn refusal_names_the_node_to_upgrade() {
        let platform = SimulatedMachine::new(1, 1, Path::new("none"));
        let mut member = Member::reporting(capabilities::of_this_binary(3, &platform));
        member.report.release = [0, 1, 0];
        member.report.release = [4, 5, 6];
        let feature = Feature::of_name("quantity_max").unwrap();
        let text = explained(&member, feature);
        assert!(text.contains("node 3 runs release 4.5.6") && text.contains("--without 3"), "{text}");
        member.report.release = [0; 3];
        assert!(explained(&member, feature).contains("start it"));
    }
}
