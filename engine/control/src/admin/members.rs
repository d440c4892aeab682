//! Writes into the log which nodes belong to the group, and which features each node's program supports. Also shows this to
//! operators.
//!
//! The state machine reads it from the log to decide whether a feature may be activated. So all nodes decide alike.

use super::context::CommandContext;
use super::views;
use lockstep_api::admin::protocol::{NodeCapabilities, Problem};
use lockstep_api::config::definition::record;
use lockstep_api::proposals::OPERATOR;
use lockstep_cluster::BuildVersion;
use lockstep_cluster::protocol::{capabilities, members};
use lockstep_core::{Feature, MEMBERS_MAX, Member, REGISTRY, StateMachine};
use lockstep_pipeline::queries::EngineQueries;
use lockstep_raft::{Membership, NodeId};
use lockstep_record::command::ReportMember;

impl CommandContext {
    /// Writes into the log what the connected members have said of their programs, and who the members are if the log
    /// does not know that yet. Only the leader calls it. Returns false if the engine or consensus does not answer, or the
    /// node stops.
    ///
    /// It never waits for the result: while the group cannot commit, operators need this task for other things. The records
    /// are before any later command of an operator.
    pub(super) async fn report_members(&mut self) -> bool {
        let Ok(known) = known(&self.queries).await else {
            return false;
        };
        let Ok(status) = self.cluster_status().await else {
            return false;
        };
        let Some(watch) = &mut self.watch else {
            return true;
        };
        let membership = &status.consensus.membership;
        let mut reports = lacking(&known, membership, status.reports());
        let has_members = !known.is_empty() || watch.has_told_members();
        let mut records = Vec::new();
        if !has_members {
            records.push(members::to_record(membership));
        }
        watch.take_new_reports(&mut reports);
        records.extend(reports.iter().map(|report| record(report, &[], OPERATOR)));
        self.submitter.push(&records).await
    }

    pub(super) async fn feature_members(&mut self) -> Result<Vec<NodeCapabilities>, Problem> {
        let members = known(&self.queries).await?;
        if members.is_empty() {
            // It runs alone, and the log need not know its program.
            let node = self.config.cluster.node;
            let report = capabilities::of_this_binary(node, &*self.platform);
            return Ok(vec![member_view(&Member::reporting(report))]);
        }
        Ok(members.iter().map(member_view).collect())
    }
}

/// The members as the log knows them.
async fn known(queries: &EngineQueries) -> Result<Vec<Member>, Problem> {
    let all = Vec::with_capacity(MEMBERS_MAX);
    let asked = queries.ask(all, |machine: &StateMachine, all: &mut Vec<Member>| {
        all.extend_from_slice(machine.members());
    });
    asked.await.ok_or_else(views::timed_out)
}

/// The same from a state that a tool has made from the log.
pub fn members_in(machine: &StateMachine) -> Vec<NodeCapabilities> {
    machine.members().iter().map(member_view).collect()
}

/// The reports of members that the log lacks.
fn lacking(
    known: &[Member],
    membership: &Membership,
    reports: impl Iterator<Item = ReportMember>,
) -> Vec<ReportMember> {
    let lacks = |report: &ReportMember| match known.iter().find(|m| m.report.node == report.node) {
        Some(member) => member.report != *report,
        // In a new group the members are written just before.
        None => known.is_empty() && membership.is_member(NodeId(report.node)),
    };
    reports.filter(lacks).collect()
}

fn member_view(member: &Member) -> NodeCapabilities {
    let since = member.since;
    let is_known = since.sequence.0 != 0;
    let since = is_known.then_some(since.sequence.0);
    let report = &member.report;
    let has_said = report.release != [0; 3] || report.program != [0; 16];
    let names = |wanted: &dyn Fn(&Feature) -> bool| {
        let features = REGISTRY.iter().filter(|feature| wanted(feature));
        features.map(|feature| feature.name.to_owned()).collect()
    };
    NodeCapabilities {
        node: report.node,
        release: has_said.then(|| BuildVersion(report.release).to_string()),
        binary_hash: has_said.then(|| hex::encode(report.program)),
        image_version: report.image_version,
        since,
        unsupported: names(&|feature| !member.has(feature)),
        excepted: names(&|feature| member.is_exempt(feature)),
    }
}

/// Why a member holds the activation of a feature back, and what to do.
pub(super) fn explained(member: &Member, feature: &Feature) -> String {
    let (node, name, needed) = (member.report.node, feature.name, feature.release);
    let why = match member.report.release {
        [0, 0, 0] => format!(
            "node {node} has never said whether it has {name}: start it, with release {needed} or a newer one"
        ),
        release => format!(
            "node {node} runs release {}, which lacks {name}: update it to {needed} or a newer one",
            BuildVersion(release)
        ),
    };
    format!("{why}; or give `--without {node}`: it stops then")
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_runtime::platform::SimulatedMachine;
    use std::path::Path;

    #[test]
    fn the_log_gets_only_what_it_lacks() {
        let platform = SimulatedMachine::new(1, 1, Path::new("none"));
        let group = Membership::with_voters(&[1, 2, 3].map(NodeId)).unwrap();
        let report = |node| capabilities::of_this_binary(node, &platform);
        let nodes = |reports: Vec<ReportMember>| reports.iter().map(|r| r.node).collect::<Vec<_>>();
        let lacks = lacking(&[], &group, [report(2), report(1), report(9)].into_iter());
        assert_eq!(nodes(lacks), [2, 1]);
        let known = [1, 2, 3].map(|node| {
            Member::reporting(ReportMember {
                release: [0, 0, u16::from(node == 1)],
                ..report(node)
            })
        });
        let lacks = lacking(&known, &group, [known[0].report, report(2)].into_iter());
        assert_eq!(nodes(lacks), [2]);
    }

    #[test]
    fn the_operator_learns_which_member_to_update() {
        let platform = SimulatedMachine::new(1, 1, Path::new("none"));
        let mut member = Member::reporting(capabilities::of_this_binary(3, &platform));
        let feature = Feature::of_name("quantity_max").unwrap();
        let said = explained(&member, feature);
        assert!(
            said.contains("node 3 runs release 0.1.0") && said.contains("--without 3"),
            "{said}"
        );
        member.report.release = [0; 3];
        assert!(explained(&member, feature).contains("start it"));
    }
}
