//! Tracks the cluster membership, and the features that each node's binary supports.
//!
//! A feature is activated only if every node supports it, because a node that does not must stop at
//! the activation.

use crate::matching::reports::outbox::Outbox;
use crate::state::cluster::member::{Member, fingerprint};
use crate::state::features::registry::Feature;
use crate::state::machine::StateMachine;
use lockstep_record::command::{
    ActivateFeature, ArchivedActivateFeature, ArchivedReportMember, ArchivedSetMembers, ReportMember, SetMembers,
};
use lockstep_record::event::{EventSink, Refusal};
use lockstep_record::{Body, PartTag, Record};

impl StateMachine {
    /// The cluster's nodes, sorted by id. Empty for a standalone node.
    pub fn members(&self) -> &[Member] {
        self.members.all()
    }

    /// Like [`Self::members`], but begins with node 0 if a standalone node has reported since the last change of
    /// membership.
    pub fn recorded_nodes(&self) -> impl Iterator<Item = &Member> {
        self.members.recorded()
    }

    /// The first node that blocks an activation: it has not reported the feature, and no operator
    /// has exempted it.
    pub fn blocking_node(&self, feature: &Feature) -> Option<&Member> {
        let lacks = |member: &&Member| !member.has(feature) && !member.is_exempt(feature);
        self.members.all().iter().find(lacks)
    }

    /// Consensus writes each membership change in a `Membership` batch. The leader of a new cluster
    /// writes the initial membership in an ordinary batch, which cannot overwrite an existing
    /// membership.
    pub(crate) fn set_members<S: EventSink>(
        &mut self,
        _: &Record<'_>,
        body: &ArchivedSetMembers,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        if !out.changes_members && !self.members.all().is_empty() {
            return Err(Refusal::Taken);
        }
        self.members.set(&SetMembers::from_archived(body));
        Ok(())
    }

    pub(crate) fn report_member<S: EventSink>(
        &mut self,
        _: &Record<'_>,
        body: &ArchivedReportMember,
        out: &mut Outbox<'_, S>,
    ) -> Result<(), Refusal> {
        let since = self.since(out.timestamp);
        let report = ReportMember::from_archived(body);
        let member = match report.node {
            0 => self.members.standalone.insert(Member::new(0)),
            node => self.members.get_mut(node).ok_or(Refusal::Undefined)?,
        };
        member.report = report;
        member.since = since;
        Ok(())
    }

    /// Refuses an activation that would stop a node, unless the record exempts that node. The
    /// result depends only on the log, not on this binary's features.
    pub(crate) fn check_members(&self, record: &Record<'_>, body: &ArchivedActivateFeature) -> Result<(), Refusal> {
        let is_member = |node| self.members.all().iter().any(|m| m.report.node == node);
        let parts = record.parts();
        let mut excepted = parts.filter(|part| part.tag == PartTag::FEATURE_EXEMPT_NODE);
        if !excepted.all(|part| part.u64().is_some_and(is_member)) {
            return Err(Refusal::FeatureNode);
        }
        let name = record.parts().find(PartTag::FEATURE_NAME);
        let fingerprint = fingerprint(name.map_or(&[], |part| part.value), &ActivateFeature::from_archived(body));
        let mut members = self.members.all().iter();
        let blocks =
            |m: &Member| !m.has_fingerprint(body.feature.to_native(), fingerprint) && !names(record, m.report.node);
        if members.any(blocks) { Err(Refusal::FeatureMember) } else { Ok(()) }
    }

    /// Stores the exemptions of an accepted activation, because a planned one is validated again
    /// when it is due.
    pub(crate) fn store_exemptions(&mut self, feature: &Feature, record: &Record<'_>) {
        for member in self.members.all_mut() {
            member.set_exempt(feature, names(record, member.report.node));
        }
    }
}

fn names(record: &Record<'_>, node: u64) -> bool {
    let mut parts = record.parts();
    parts.any(|part| part.tag == PartTag::FEATURE_EXEMPT_NODE && part.u64() == Some(node))
}
