//! Lets a node go on alone when its group is lost, as an operator demands. Judges before what would be lost.
//!
//! No node can know that the others are gone and not only out of reach (decision 0040). So the operator says how they were cut off,
//! and the log keeps it. Until the batch with the new membership is committed and the hard state names the new lineage, nothing is
//! applied and nobody is served: a crash before that changes nothing, and the operator gives the command again.

use super::loss::{self, LossExceeded, PromotionPreview};
use crate::health::cluster_time::TimeStep;
use crate::health::monitor::HealthMonitor;
use crate::protocol::control::LogReport;
use crate::protocol::members;
use crate::replication::log::ReplicatedLog;
use crate::transport::probe::Contact;
use lockstep_api::admin::protocol::AcceptedLoss;
use lockstep_raft::{Membership, NodeId, NodeSet};
use lockstep_record::PartTag;
use lockstep_runtime::agent::Now;
use lockstep_runtime::clock::signed_span;
use std::fmt;
use thiserror::Error;

/// Longest text that says how the old site was cut off.
pub const FENCING_NOTE_LENGTH_MAX: usize = 200;

/// What an operator demands.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PromotionRequest {
    /// How the other nodes were cut off, so that none of them acknowledges anything.
    pub fenced_by: String,
    pub identity: String,
    /// The host's clock is right, however far it moves venue time.
    pub accept_clock: bool,
    pub accepted_loss: AcceptedLoss,
    /// When the command was given, on the clock of consensus. Each other member must be probed after that.
    pub since_ns: u64,
    /// Only say what would be lost.
    pub dry_run: bool,
}

/// Voters that this node does not reach. What looks like the loss of the group may be a broken link of this node. Says nothing if there are
/// none, and else a whole sentence with the space after it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MayTrade(pub NodeSet);

impl fmt::Display for MayTrade {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes: Vec<_> = self.0.iter().map(|node| node.to_string()).collect();
        match nodes[..] {
            [] => Ok(()),
            _ => write!(
                f,
                "First ask `lockstep cluster status` on the nodes {}: they may be trading without this one, and then nothing is lost. ",
                nodes.join(", ")
            ),
        }
    }
}

/// Why a node does not go on alone.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum PromotionRefused {
    #[error(
        "node {0} leads the group, and this node reaches it: nothing need be lost. `lockstep cluster switch-site STANDBY` on node {0} moves \
         the group to its standbys"
    )]
    HasLeader(NodeId),
    #[error("this node leads already")]
    Leads,
    #[error(
        "this node reaches {reached} of {voters} voters, which is a quorum, so no promotion is needed. If they elect no leader, \
         `lockstep cluster status` says why; after data loss, the remedy is `lockstep cluster recover`"
    )]
    HasMajority { reached: usize, voters: usize },
    #[error(
        "node {node} is connected and has {records} records more, which would be lost: give the command there"
    )]
    OtherHasMore { node: NodeId, records: u64 },
    #[error(
        "this node is still being filled: its clients' streams do not reach back to the day's first message, so what they were sent \
         today would be lost to them. Promote another node"
    )]
    NotCaughtUp,
    #[error(
        "say how the other nodes were cut off (`--fenced-by \"…\"`). If one of them still serves clients, both sites acknowledge orders, \
         and those of one site are lost"
    )]
    NoFence,
    #[error(
        "the text that says how the other nodes were cut off is longer than {FENCING_NOTE_LENGTH_MAX} bytes"
    )]
    LongFence,
    #[error("{0}{1}")]
    Loss(MayTrade, LossExceeded),
    #[error(
        "node {node} is alive and does not accept this one, so the group may be well: {why}. Correct that first. Only if the \
         cluster is really lost, stop node {node} and repeat the command"
    )]
    Refused { node: NodeId, why: String },
    #[error(
        "venue time would step by {} from the last record to this host's clock, which no peer confirms; the limit is {}. Correct the \
         clock (`date -u`, `chronyc tracking`), or confirm that it is right with `--accept-clock`",
        signed_span(*.step_ns),
        signed_span(*.limit_ns)
    )]
    TimeStep { step_ns: i64, limit_ns: i64 },
    #[error(
        "node {node} is alive and reports that node {leader} leads the group: nothing need be lost. If node {leader} has just failed, \
         repeat the command"
    )]
    LeaderElsewhere { node: NodeId, leader: NodeId },
    #[error(
        "node {0} is alive and may be serving clients, but does not connect to this node: check `lockstep cluster status` there. If the \
         cluster is lost, stop node {0} first"
    )]
    Alive(NodeId),
    #[error("node {0} is neither responding nor known to be unreachable: repeat the command")]
    Probing(NodeId),
    #[error(
        "this node has no address for node {0}, which may be alive and have more records: add it to `cluster.nodes` and restart this \
         node"
    )]
    NoAddress(NodeId),
    #[error("this node has just stopped leading: try again")]
    Busy,
}

impl PromotionRefused {
    /// Whether a probe is still in progress, so that the same request may succeed later.
    pub fn is_pending(&self) -> bool {
        matches!(self, Self::Probing(_) | Self::Alive(_))
    }
}

/// A promotion on its way into the log and into the hard state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Promotion {
    pub lineage: u64,
    fenced_by: String,
    identity: String,
}

/// What is known of the other nodes.
#[derive(Clone, Debug)]
pub struct ClusterState {
    pub own: LogReport,
    pub time_step: TimeStep,
    /// The furthest end of a log that a peer has reported.
    pub furthest: Option<LogReport>,
    /// When another voter has last told where its log ends.
    pub voter_report_ns: Option<u64>,
    /// The other voters that are not connected.
    pub absent: NodeSet,
    /// The other nodes that are connected, and where their logs end.
    pub connected: Vec<(NodeId, LogReport)>,
    pub is_loss_known: bool,
    pub unapplied: u64,
    pub is_synced: bool,
    pub becomes_durable: bool,
    pub now_ns: u64,
}

impl ClusterState {
    /// What this node knows when an operator wants it to go on alone.
    /// `is_member`: stable storage says that it belongs to the group.
    pub fn new(
        health: &HealthMonitor,
        log: &ReplicatedLog,
        now: Now,
        is_member: bool,
        is_up: impl Fn(NodeId) -> bool,
    ) -> Self {
        let connected = health.peer_reports.iter().filter(|other| is_up(other.node));
        let connected = connected.filter_map(|other| Some((other.node, other.position?)));
        let connected: Vec<_> = connected.collect();
        let committed = health.status.commit_index().0;
        let own = health.position(log);
        let voters = log.raft.membership().voters;
        let mut absent = voters;
        for node in voters
            .iter()
            .filter(|node| *node == log.raft.node() || is_up(*node))
        {
            absent.remove(node);
        }
        Self {
            own,
            furthest: health.furthest,
            voter_report_ns: health.voter_report_ns,
            absent,
            is_loss_known: loss::is_known(&log.raft, &connected),
            connected,
            time_step: health.time.step(own.timestamp),
            unapplied: committed.saturating_sub(health.status.applied_index().0),
            is_synced: is_member && own.sequence > 0,
            becomes_durable: log.raft.policy_after_promotion() != log.raft.membership().policy,
            now_ns: now.monotonic_ns,
        }
    }

    pub fn preview(&self) -> PromotionPreview {
        let own = &self.own;
        let ahead = self.furthest.filter(|f| f.order() > own.order());
        let lag_records =
            |of: fn(&LogReport) -> u64| ahead.map_or(0, |f| of(&f).saturating_sub(of(own)));
        let silent = |last_contact_ns: u64| self.now_ns.saturating_sub(last_contact_ns);
        PromotionPreview {
            sequence: own.sequence,
            timestamp: own.timestamp,
            time_step: self.time_step,
            lag_records: lag_records(|position| position.sequence),
            lag_ns: lag_records(|position| position.timestamp),
            is_loss_known: self.is_loss_known,
            silent_ns: self.voter_report_ns.map(silent),
            absent: self.absent,
            unapplied: self.unapplied,
            is_synced: self.is_synced,
            becomes_durable: self.becomes_durable,
        }
    }

    /// Refuses unless each other member is unreachable, or has confirmed that it knows no leader.
    fn check_contacts(&self, contacts: &[(NodeId, Contact)]) -> Result<(), PromotionRefused> {
        let mut pending = None;
        for (node, contact) in contacts.iter().copied() {
            let position = self.connected.iter().find(|(other, _)| *other == node);
            let leader = position.map(|(_, position)| NodeId(position.leader));
            match (contact, leader) {
                // A wrong key, or a stray copy of a node's folder, looks like the loss of all others.
                (Contact::Refused(why), _) => {
                    let why = why.to_string();
                    return Err(PromotionRefused::Refused { node, why });
                }
                (Contact::Responded, Some(leader)) if leader.0 != 0 => {
                    return Err(PromotionRefused::LeaderElsewhere { node, leader });
                }
                (Contact::NoAddress, _) => return Err(PromotionRefused::NoAddress(node)),
                (Contact::Responded, Some(_)) | (Contact::Unreachable, _) => {}
                (Contact::Alive, _) => pending = Some(PromotionRefused::Alive(node)),
                (Contact::Pending | Contact::Responded, _) => {
                    pending.get_or_insert(PromotionRefused::Probing(node));
                }
            }
        }
        pending.map_or(Ok(()), Err)
    }

    /// Whether the node may go on alone. `contacts`: the probes of the other members.
    pub fn check(
        &self,
        log: &ReplicatedLog,
        request: &PromotionRequest,
        contacts: &[(NodeId, Contact)],
    ) -> Result<PromotionPreview, PromotionRefused> {
        let raft = &log.raft;
        if raft.is_leader() {
            return Err(PromotionRefused::Leads);
        }
        if let Some(leader) = raft.leader() {
            return Err(PromotionRefused::HasLeader(leader));
        }
        let group = raft.membership();
        let this = raft.node();
        let is_here =
            |node: NodeId| node == this || self.connected.iter().any(|(other, _)| *other == node);
        // While voters change, both majorities are needed.
        let sets = [group.voters, group.leaving_voters];
        let sets = sets.iter().filter(|set| !set.is_empty());
        let count = |set: &NodeSet| (set.iter().filter(|n| is_here(*n)).count(), set.len());
        if let Some((reached, voters)) = sets.map(count).min_by_key(|(r, all)| 2 * r > *all)
            && reached > voters / 2
        {
            return Err(PromotionRefused::HasMajority { reached, voters });
        }
        self.check_contacts(contacts)?;
        if !self.is_synced || raft.health().is_catching_up {
            return Err(PromotionRefused::NotCaughtUp);
        }
        let longest = self
            .connected
            .iter()
            .max_by_key(|(_, position)| position.order());
        if let Some((node, position)) = longest.filter(|(_, p)| p.order() > self.own.order()) {
            let records = position.sequence.saturating_sub(self.own.sequence);
            return Err(PromotionRefused::OtherHasMore {
                node: *node,
                records,
            });
        }
        let preview = self.preview();
        let accepted = LossExceeded::check(request.accepted_loss, &preview);
        accepted.map_err(|exceeded| PromotionRefused::Loss(MayTrade(self.absent), exceeded))?;
        if request.dry_run {
            return Ok(preview);
        }
        if request.fenced_by.trim().is_empty() {
            return Err(PromotionRefused::NoFence);
        }
        if request.fenced_by.len() > FENCING_NOTE_LENGTH_MAX {
            return Err(PromotionRefused::LongFence);
        }
        if let Some(limit_ns) = self.time_step.exceeded_limit_ns()
            && !request.accept_clock
        {
            let step_ns = self.time_step.step_ns;
            return Err(PromotionRefused::TimeStep { step_ns, limit_ns });
        }
        if !log.may_force_promote() {
            return Err(PromotionRefused::Busy);
        }
        Ok(preview)
    }
}

impl Promotion {
    pub fn new(lineage: u64, request: PromotionRequest) -> Self {
        Self {
            lineage,
            fenced_by: request.fenced_by,
            identity: request.identity,
        }
    }

    /// The record of the new membership. It says who has forced it, and how the others were cut off.
    pub fn record(&self, membership: &Membership) -> Vec<u8> {
        let parts = [(PartTag::FENCING, self.fenced_by.as_bytes().to_vec())];
        members::signed_record(membership, &parts, &self.identity)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The only voter of a group had forgotten records. Its refusal began with "first ask … on the nodes : they may be trading".
    #[test]
    fn a_refusal_names_other_nodes_only_if_there_are_some() {
        let exceeded = LossExceeded::Unknown {
            lag_records: 0,
            lag_ms: 0,
        };
        let alone = PromotionRefused::Loss(MayTrade(NodeSet::default()), exceeded);
        assert!(alone.to_string().starts_with("The loss is unknown"));
        let absent = NodeSet::new(&[NodeId(2), NodeId(3)]).unwrap();
        let refused = PromotionRefused::Loss(MayTrade(absent), exceeded).to_string();
        assert!(
            refused.contains("on the nodes 2, 3: they may be trading"),
            "{refused}"
        );
        assert!(
            refused.contains("nothing is lost. The loss is unknown"),
            "{refused}"
        );
    }
}
