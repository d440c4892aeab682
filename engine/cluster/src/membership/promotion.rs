//! Forced promotion of a node after quorum is lost, and the checks that precede it.
//!
//! A node cannot distinguish failed peers from a partition (decision 0040). So the operator states
//! how they were fenced, and the log records that. Until the batch with the new membership is
//! committed and the hard state has the new timeline, nothing is applied and no client is served: a
//! crash before that undoes the promotion, and the operator repeats the command.

use super::loss::{self, LossExceeded, PromotionPreview};
use crate::health::cluster_time::TimeStep;
use crate::health::monitor::HealthMonitor;
use crate::protocol::control::LogReport;
use crate::protocol::members;
use crate::replication::log::ReplicatedLog;
use crate::transport::probe::Contact;
use lockstep_admin_api::protocol::AcceptedLoss;
use lockstep_raft::{Membership, NodeId, NodeSet};
use lockstep_record::PartTag;
use lockstep_runtime::agent::Now;
use lockstep_runtime::clock::signed_span;
use std::fmt;
use thiserror::Error;

/// The maximum length of the fencing note, in bytes.
pub const FENCING_NOTE_LENGTH_MAX: usize = 200;

/// An operator's request for a forced promotion.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PromotionRequest {
    /// How the other nodes were fenced, so that none of them acknowledges anything.
    pub fenced_by: String,
    pub identity: String,
    /// The host's clock is right, however far it moves venue time.
    pub accept_clock: bool,
    pub accepted_loss: AcceptedLoss,
    /// When the command was issued, on the replica's monotonic clock. Each peer must be probed
    /// after that.
    pub since_ns: u64,
    /// Only report what would be lost.
    pub dry_run: bool,
}

/// Voters that this node does not reach: an apparent loss of quorum may be a partition of this
/// node. Displays as nothing if there are none, and otherwise as a sentence with a trailing space.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct UnreachableVoters(pub NodeSet);

impl fmt::Display for UnreachableVoters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes: Vec<_> = self.0.iter().map(|node| node.to_string()).collect();
        match nodes[..] {
            [] => Ok(()),
            _ => write!(
                f,
                "First run `lockstep cluster status` on the nodes {}: they may be trading without this one, and then nothing is lost. ",
                nodes.join(", ")
            ),
        }
    }
}

/// Why a forced promotion is refused.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum PromotionRefused {
    #[error(
        "node {0} is the leader, and this node reaches it: a forced promotion is not needed. `lockstep cluster switch-site STANDBY` moves \
        the cluster to its standbys"
    )]
    HasLeader(NodeId),
    #[error("this node is already the leader")]
    Leads,
    #[error(
        "this node reaches {reached} of {voters} voters, which is a quorum, so no promotion is needed. If they elect no leader, \
         `lockstep cluster status` shows why. After data loss, start all nodes; the last resort is `lockstep cluster recover`, which \
         loses what no running node has"
    )]
    HasQuorum { reached: usize, voters: usize },
    #[error(
        "node {node} has {records} more records, which would be lost: run the command there. If that node has just failed and cannot \
         be started, repeat the command here"
    )]
    PeerHasLongerLog { node: NodeId, records: u64 },
    #[error(
        "this node is still catching up: its clients' streams do not reach back to the day's first message, so today's messages could \
        not be replayed to them. Promote another node"
    )]
    NotCaughtUp,
    #[error(
        "state how the other nodes were fenced (`--fenced-by \"…\"`). If one of them still serves clients, both sites acknowledge orders, \
         and those of one site are lost"
    )]
    NoFencingNote,
    #[error("the text of `--fenced-by` is longer than {FENCING_NOTE_LENGTH_MAX} bytes")]
    FencingNoteTooLong,
    #[error("{0}{1}")]
    Loss(UnreachableVoters, LossExceeded),
    #[error(
        "node {node} is alive and does not accept this one, so the cluster may be healthy: {why}. Correct that first. Only if the \
         cluster is really lost, stop node {node} and repeat the command"
    )]
    Refused { node: NodeId, why: String },
    #[error(
        "the address of node {node} responds, so the cluster may be healthy: {why}. The response is unauthenticated, so check what \
         listens there. If it is that node, correct the cause first; if not, block the address and repeat the command"
    )]
    Unauthenticated { node: NodeId, why: String },
    #[error(
        "the last response from the address of node {0}, which was unauthenticated, claimed another cluster key. \
         That node may be impossible to fence if it returns, and both sites would acknowledge orders. Copy its key \
         to this node as `cluster.key.new` (no restart is needed), and repeat the command. If that key is lost, or \
         the response was not the node's, see docs/reference/recovery.md#forced-promotion"
    )]
    OtherKey(NodeId),
    #[error(
        "venue time would step by {} from the last record to this host's clock, which no peer confirms; the limit is {}. Correct the \
         clock (`date -u`, `chronyc tracking`), or confirm that it is right with `--accept-clock`",
        signed_span(*.step_ns),
        signed_span(*.limit_ns)
    )]
    TimeStep { step_ns: i64, limit_ns: i64 },
    #[error(
        "node {node} is alive and reports that node {leader} is the leader: a forced promotion is not needed. If node {leader} has just failed, \
         repeat the command"
    )]
    LeaderReported { node: NodeId, leader: NodeId },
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

/// A promotion that is not yet in both the log and the hard state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Promotion {
    pub timeline_id: u64,
    fenced_by: String,
    identity: String,
}

/// This node's view of the cluster, on which a forced promotion or recovery is decided.
#[derive(Clone, Debug)]
pub struct ClusterState {
    pub own: LogReport,
    pub time_step: TimeStep,
    /// The most advanced log that a peer has reported.
    pub furthest: Option<LogReport>,
    /// See `HealthMonitor::last_reports`.
    pub last_reports: Vec<(NodeId, LogReport, u64)>,
    /// When another voter last reported its log position.
    pub voter_report_ns: Option<u64>,
    /// See `HealthMonitor::stale_ns`.
    pub stale_ns: Option<u64>,
    /// The other voters that are not connected.
    pub absent: NodeSet,
    /// The connected peers and their log positions.
    pub connected: Vec<(NodeId, LogReport)>,
    pub is_loss_known: bool,
    pub unapplied: u64,
    pub is_synced: bool,
    pub becomes_durable: bool,
    pub now_ns: u64,
}

impl ClusterState {
    /// `is_member`: the hard state or the log has this node as a member.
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
        for node in voters.iter().filter(|node| *node == log.raft.node() || is_up(*node)) {
            absent.remove(node);
        }
        Self {
            own,
            furthest: health.furthest,
            last_reports: health.last_reports.clone(),
            voter_report_ns: health.voter_report_ns,
            stale_ns: health.stale_ns(),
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
        let lag_records = |of: fn(&LogReport) -> u64| ahead.map_or(0, |f| of(&f).saturating_sub(of(own)));
        let silent = |last_contact_ns: u64| self.now_ns.saturating_sub(last_contact_ns);
        PromotionPreview {
            sequence: own.sequence,
            timestamp: own.timestamp,
            time_step: self.time_step,
            lag_records: lag_records(|position| position.sequence),
            lag_ns: lag_records(|position| position.timestamp).saturating_add(self.stale_ns.unwrap_or(0)),
            stale_ns: self.stale_ns,
            is_loss_known: self.is_loss_known,
            silent_ns: self.voter_report_ns.map(silent),
            absent: self.absent,
            unapplied: self.unapplied,
            is_synced: self.is_synced,
            becomes_durable: self.becomes_durable,
        }
    }

    /// Refuses unless each peer is unreachable, or has confirmed that it has no leader.
    fn check_contacts(&self, contacts: &[(NodeId, Contact)]) -> Result<(), PromotionRefused> {
        let mut pending = None;
        let mut other_key = None;
        for (node, contact) in contacts.iter().copied() {
            let position = self.connected.iter().find(|(other, _)| *other == node);
            let leader = position.map(|(_, position)| NodeId(position.leader));
            match (contact, leader) {
                // A wrong key, or a stray copy of a node's data directory, must not be mistaken for
                // the loss of all peers.
                (Contact::Refused(why), _) if why.is_unauthenticated() => {
                    return Err(PromotionRefused::Unauthenticated { node, why: why.to_string() });
                }
                (Contact::Refused(why), _) => {
                    let why = why.to_string();
                    return Err(PromotionRefused::Refused { node, why });
                }
                (Contact::Responded, Some(leader)) if leader.0 != 0 => {
                    return Err(PromotionRefused::LeaderReported { node, leader });
                }
                (Contact::OtherKey, _) => other_key = other_key.or(Some(node)),
                (Contact::NoAddress, _) => return Err(PromotionRefused::NoAddress(node)),
                (Contact::Responded, Some(_)) | (Contact::Unreachable, _) => {}
                (Contact::Alive, _) => pending = Some(PromotionRefused::Alive(node)),
                (Contact::Pending | Contact::Responded, _) => {
                    pending.get_or_insert(PromotionRefused::Probing(node));
                }
            }
        }
        // A peer that is alive is the more important reason.
        let refused = pending.or(other_key.map(PromotionRefused::OtherKey));
        refused.map_or(Ok(()), Err)
    }

    /// Whether the node may be force-promoted. `contacts`: the results of probing the peers.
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
        let current = raft.membership();
        let this = raft.node();
        let is_here = |node: NodeId| node == this || self.connected.iter().any(|(other, _)| *other == node);
        // A joint configuration needs both quorums.
        let sets = [current.voters, current.leaving_voters];
        let sets = sets.iter().filter(|set| !set.is_empty());
        let count = |set: &NodeSet| (set.iter().filter(|n| is_here(*n)).count(), set.len());
        if let Some((reached, voters)) = sets.map(count).min_by_key(|(r, all)| 2 * r > *all)
            && reached > voters / 2
        {
            return Err(PromotionRefused::HasQuorum { reached, voters });
        }
        self.check_contacts(contacts)?;
        if !self.is_synced || raft.health().is_catching_up {
            return Err(PromotionRefused::NotCaughtUp);
        }
        // The probes take a second. A peer that has crashed in that time may come back with its log.
        let recent = self.last_reports.iter().filter(|(.., arrived_ns)| *arrived_ns >= request.since_ns);
        let peers = Vec::from_iter(recent.map(|(node, position, _)| (*node, *position)).chain(self.connected.clone()));
        let longest = peers.iter().max_by_key(|(_, position)| position.order());
        if let Some((node, position)) = longest.filter(|(_, p)| p.order() > self.own.order()) {
            let records = position.sequence.saturating_sub(self.own.sequence);
            return Err(PromotionRefused::PeerHasLongerLog { node: *node, records });
        }
        let preview = self.preview();
        let accepted = LossExceeded::check(request.accepted_loss, &preview);
        accepted.map_err(|exceeded| PromotionRefused::Loss(UnreachableVoters(self.absent), exceeded))?;
        if request.dry_run {
            return Ok(preview);
        }
        if request.fenced_by.trim().is_empty() {
            return Err(PromotionRefused::NoFencingNote);
        }
        if request.fenced_by.len() > FENCING_NOTE_LENGTH_MAX {
            return Err(PromotionRefused::FencingNoteTooLong);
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
    pub fn new(timeline_id: u64, request: PromotionRequest) -> Self {
        Self { timeline_id, fenced_by: request.fenced_by, identity: request.identity }
    }

    /// The record of the new membership, with the operator's identity and the fencing note.
    pub fn record(&self, membership: &Membership) -> Vec<u8> {
        let parts = [(PartTag::FENCING, self.fenced_by.as_bytes().to_vec())];
        members::signed_record(membership, &parts, &self.identity)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: the refusal for a sole voter with data loss began with an empty list of nodes
    /// that "may be trading".
    #[test]
    fn refusal_lists_unreachable_voters_only_if_any() {
        let exceeded = LossExceeded::Unknown { lag_records: 0, lag_ms: 0 };
        let sole_voter = PromotionRefused::Loss(UnreachableVoters(NodeSet::default()), exceeded);
        assert!(sole_voter.to_string().starts_with("The loss is unknown"));
        let absent = NodeSet::new(&[NodeId(2), NodeId(3)]).unwrap();
        let refused = PromotionRefused::Loss(UnreachableVoters(absent), exceeded).to_string();
        assert!(refused.contains("on the nodes 2, 3: they may be trading"), "{refused}");
        assert!(refused.contains("nothing is lost. The loss is unknown"), "{refused}");
    }
}
