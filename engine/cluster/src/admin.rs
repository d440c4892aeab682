//! Requests from the admin server to the replica, which runs on another thread, and their responses.

use crate::fencing::fenced_nodes::FencedNode;
use crate::forwarding::AdminChannel;
use crate::health::peer_reports::PeerReport;
use crate::keys::{Fingerprint, Fingerprints};
use crate::mailbox::Requester;
use crate::membership::change::{ChangeProgress, JoinRequest, SwitchProgress, SwitchRequest};
use crate::membership::loss::{ElectionWait, LossRefused, PromotionPreview};
use crate::membership::promotion::{PromotionRefused, PromotionRequest};
use crate::protocol::control::{DamageReport, LogReport};
use crate::replication::log::Lag;
use crate::transport::LinkStatus;
use lockstep_admin_api::protocol::AcceptedLoss;
use lockstep_config::ClusterIds;
use lockstep_raft::{AcknowledgePolicy, ChangeRefused, NodeId, Status, TransferRefused};
use lockstep_record::command::ReportMember;
use lockstep_runtime::task::Steps;
use std::time::Duration;

/// A request is abandoned after this time without a response.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The interval between polls for the response.
const PAUSE: Duration = Duration::from_micros(50);

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AdminRequest {
    Status,
    /// Transfer leadership to this node, or to the best successor.
    Transfer(Option<NodeId>),
    /// Take the next step to remove a node from the cluster.
    Remove(NodeId),
    /// Change the acknowledgement policy.
    SetPolicy(AcknowledgePolicy),
    /// Has the response of [`Self::SetPolicy`], but starts no change.
    CheckPolicy(AcknowledgePolicy),
    /// Take the next step to add a node to the cluster.
    Join(JoinRequest),
    /// Accept possible data loss on a quorum, and continue with the longest remaining log.
    AcceptLoss(AcceptedLoss),
    /// Make the standbys the voters, and the voters standbys.
    SwitchSite(SwitchRequest),
    /// Force-promote this node after quorum is lost.
    Promote(PromotionRequest),
}

#[derive(Debug)]
pub enum AdminResponse {
    Status(Box<ClusterStatus>),
    /// Whether the leadership transfer has begun.
    Transfer(Result<(), TransferRefused>),
    AcceptLoss(Result<(), LossRefused>),
    Remove(Result<ChangeProgress, ChangeRefused>),
    /// Whether the change has begun. It is complete when the same request is refused with
    /// [`ChangeRefused::HasPolicy`].
    SetPolicy(Result<(), ChangeRefused>),
    SwitchSite(Result<SwitchProgress, ChangeRefused>),
    /// The consequences of the promotion. The node becomes leader shortly afterwards.
    Promote(Result<PromotionPreview, PromotionRefused>),
    /// The new node and its progress.
    Join(Result<(NodeId, ChangeProgress), ChangeRefused>),
}

/// This node's view of the cluster.
#[derive(Clone, Debug)]
pub struct ClusterStatus {
    pub consensus: Status,
    pub links: Vec<LinkStatus>,
    /// The cluster keys that this node accepts.
    pub keys: Fingerprints,
    /// The gateway keys that this node accepts.
    pub gateway_keys: Vec<Fingerprint>,
    /// The node that a leadership transfer without a target would choose.
    pub successor: Option<NodeId>,
    /// The nodes whose host names did not resolve at the last lookup.
    pub unresolved: Vec<NodeId>,
    /// This node's capabilities.
    pub report: ReportMember,
    /// Where this node's log ends.
    pub position: LogReport,
    /// What each peer has reported about itself.
    pub peer_reports: Vec<PeerReport>,
    /// The comparison of each peer's stream checksums with this node's.
    pub stream_reports: Vec<PeerReport>,
    /// This node's newest stream checksum: the batch and the value.
    pub stream_checksum: Option<(u64, u64)>,
    /// What a promotion of this node would lose now.
    pub preview: PromotionPreview,
    /// The replication lag of each peer. Empty unless this node is the leader.
    pub lags: Vec<(NodeId, Lag)>,
    /// Nodes that a promotion has fenced, until they have rejoined or were removed.
    pub fenced: Vec<FencedNode>,
    /// Why a site switch would be refused now.
    pub switch_refused: Option<ChangeRefused>,
    /// What the journal of a new node must share with this one.
    pub ids: ClusterIds,
    pub segment_bytes: u64,
    /// The state of this node's files, and what connected peers have reported about theirs.
    pub damage: Vec<(NodeId, DamageReport)>,
    /// The nodes whose feed may be wrong.
    pub feed_suspects: Vec<NodeId>,
    /// This node has yet to reach each voter for the first time. The health flag of that name is also set after a
    /// restart.
    pub is_bootstrapping: bool,
    /// The journal was restored for a drill.
    pub is_drill: bool,
    /// The leader, if another voter reaches a quorum much sooner.
    pub slow_leader: Option<NodeId>,
    pub election_wait: Option<ElectionWait>,
    /// The clock of `consensus.peers[].last_contact_ns`.
    pub now_ns: u64,
    /// A peer that is silent for longer does not count as alive.
    pub silence_ns: u64,
}

impl ClusterStatus {
    /// The capabilities of this node and of its connected peers. A disconnected peer is omitted: it
    /// may have restarted with another release, which only the leader at that time has seen.
    pub fn reports(&self) -> impl Iterator<Item = ReportMember> {
        let connected = self.links.iter().filter(|link| link.is_up);
        let peer_reports = connected.filter_map(|link| link.report);
        peer_reports.chain([self.report])
    }

    /// The leader that peers report, for a node that cannot reach it.
    pub fn reported_leader(&self) -> Option<u64> {
        let positions = self.peer_reports.iter().filter_map(|other| other.position);
        let leading = positions.filter(|p| p.leader != 0 && p.term >= self.consensus.term.0);
        leading.max_by_key(|position| position.term).map(|position| position.leader)
    }
}

/// The admin server's ends of the queues to the replica.
#[derive(Debug)]
pub struct AdminRequester {
    pub(crate) requests: Requester<AdminRequest, AdminResponse>,
    pub(crate) channel: AdminChannel,
}

/// Sends admin requests to the replica.
#[derive(Debug)]
pub struct ReplicaClient {
    requests: Requester<AdminRequest, AdminResponse>,
    channel: AdminChannel,
    steps: Steps,
}

impl ReplicaClient {
    /// `steps` belongs to the requesting task.
    pub fn new(AdminRequester { requests, channel }: AdminRequester, steps: Steps) -> Self {
        Self { requests, channel, steps }
    }

    /// The channel to the control threads of the peers.
    pub fn channel(&mut self) -> &mut AdminChannel {
        &mut self.channel
    }

    pub fn steps(&self) -> &Steps {
        &self.steps
    }

    /// `None`: the request has timed out.
    pub async fn ask(&mut self, request: AdminRequest) -> Option<AdminResponse> {
        let until_ns = self.steps.now_ns() + TIMEOUT.as_nanos() as u64;
        // An earlier request may have been abandoned. Its response comes first.
        if self.requests.is_waiting() {
            self.next_response(until_ns).await?;
        }
        self.requests.send(request);
        self.next_response(until_ns).await
    }

    async fn next_response(&mut self, until_ns: u64) -> Option<AdminResponse> {
        let steps = &self.steps;
        let requests = &mut self.requests;
        steps.wait_until(until_ns, PAUSE, || requests.poll()).await
    }
}
