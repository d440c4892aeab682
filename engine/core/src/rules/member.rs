//! Keeps the list of the group's members, and the features that each member's program supports.
//!
//! A feature is activated only if every member supports it. Otherwise a member would have to stop at the activation.

use crate::rules::outbox::Outbox;
use crate::state::machine::StateMachine;
use crate::state::member::{Member, mark};
use crate::state::registry::Feature;
use lockstep_record::command::{
    ActivateFeature, ArchivedActivateFeature, ArchivedReportMember, ArchivedSetMembers,
    ReportMember, SetMembers,
};
use lockstep_record::event::{EventSink, Refusal};
use lockstep_record::{Body, PartTag, Record};

impl StateMachine {
    /// The members of the group, by node. Empty if the node runs alone.
    pub fn members(&self) -> &[Member] {
        self.members.all()
    }

    /// The first member that holds an activation back: it has not reported the feature, and no operator has excepted it.
    pub fn member_without(&self, feature: &Feature) -> Option<&Member> {
        let lacks = |member: &&Member| !member.has(feature) && !member.is_excepted(feature);
        self.members.all().iter().find(lacks)
    }

    /// Consensus writes each change in a batch of its own kind. The leader of a new group writes the first members, and
    /// cannot write over what consensus has written.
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
        let member = self.members.get_mut(report.node);
        let member = member.ok_or(Refusal::Undefined)?;
        (member.report, member.since) = (report, since);
        Ok(())
    }

    /// Refuses an activation that would stop a member, unless its record names the member. It depends only on the log, and
    /// not on what this program has.
    pub(crate) fn check_members(
        &self,
        record: &Record<'_>,
        body: &ArchivedActivateFeature,
    ) -> Result<(), Refusal> {
        let is_member = |node| self.members.all().iter().any(|m| m.report.node == node);
        let parts = record.parts();
        let mut excepted = parts.filter(|part| part.tag == PartTag::FEATURE_WITHOUT);
        if !excepted.all(|part| part.u64().is_some_and(is_member)) {
            return Err(Refusal::FeatureNode);
        }
        let name = record.parts().find(PartTag::FEATURE_NAME);
        let mark = mark(
            name.map_or(&[], |part| part.value),
            &ActivateFeature::from_archived(body),
        );
        let mut members = self.members.all().iter();
        let holds_back = |m: &Member| {
            !m.has_marked(body.feature.to_native(), mark) && !names(record, m.report.node)
        };
        match members.any(holds_back) {
            true => Err(Refusal::FeatureMember),
            false => Ok(()),
        }
    }

    /// Keeps the exceptions of an accepted activation, because a planned one is judged again when it is due.
    pub(crate) fn except_members(&mut self, feature: &Feature, record: &Record<'_>) {
        for member in self.members.all_mut() {
            member.set_excepted(feature, names(record, member.report.node));
        }
    }
}

fn names(record: &Record<'_>, node: u64) -> bool {
    let mut parts = record.parts();
    parts.any(|part| part.tag == PartTag::FEATURE_WITHOUT && part.u64() == Some(node))
}
