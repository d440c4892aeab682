//! Requests from the admin server to the replica, which runs on another thread, and their responses.

use crate::fencing::fenced_nodes::FencedNode;
use crate::health::peer_reports::PeerReport;
use crate::mailbox::Requester;
use crate::membership::change::{ChangeProgress, JoinRequest, SwitchProgress, SwitchRequest};
use crate::membership::loss::{LossRefused, PromotionPreview};
use crate::membership::promotion::{PromotionRefused, PromotionRequest};
use crate::protocol::control::LogReport;
use crate::replication::log::Lag;
use crate::transport::LinkStatus;
use lockstep_api::admin::protocol::AcceptedLoss;
use lockstep_raft::{AcknowledgePolicy, ChangeRefused, NodeId, Status, TransferRefused};
use lockstep_record::command::ReportMember;
use lockstep_runtime::task::Steps;
use std::time::Duration;

/// A question without an answer is given up after this time.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Between two looks for the answer.
const PAUSE: Duration = Duration::from_micros(50);

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum AdminRequest {
    Status,
    /// Hand leadership to this node, or to the fittest.
    Transfer(Option<NodeId>),
    /// Take the next step to remove a node from the group.
    Remove(NodeId),
    /// Acknowledge by this from now on.
    SetPolicy(AcknowledgePolicy),
    /// Answered like [`Self::SetPolicy`], but starts no change.
    CheckPolicy(AcknowledgePolicy),
    /// Take the next step to bring a new node into the group.
    Join(JoinRequest),
    /// Go on with what is left, although too many nodes may have forgotten what they confirmed.
    AcceptLoss(AcceptedLoss),
    /// Make the standbys the voters, and the voters standbys.
    SwitchSite(SwitchRequest),
    /// Go on alone, because the group is lost.
    Promote(PromotionRequest),
}

#[derive(Debug)]
pub enum AdminResponse {
    Status(Box<ClusterStatus>),
    /// Whether the handover has begun.
    Transfer(Result<(), TransferRefused>),
    AcceptLoss(Result<(), LossRefused>),
    Remove(Result<ChangeProgress, ChangeRefused>),
    /// Whether the change has begun. It is complete when the next question is refused with
    /// [`ChangeRefused::HasPolicy`].
    SetPolicy(Result<(), ChangeRefused>),
    SwitchSite(Result<SwitchProgress, ChangeRefused>),
    /// What it means. The node leads a moment later.
    Promote(Result<PromotionPreview, PromotionRefused>),
    /// The new node, and how far it is.
    Join(Result<(NodeId, ChangeProgress), ChangeRefused>),
}

/// The group as this node knows it.
#[derive(Clone, Debug)]
pub struct ClusterStatus {
    pub consensus: Status,
    pub links: Vec<LinkStatus>,
    /// What this node's program has.
    pub report: ReportMember,
    /// Where this node's log ends.
    pub position: LogReport,
    /// What the others say of themselves.
    pub peer_reports: Vec<PeerReport>,
    /// What a promotion of this node would lose now.
    pub preview: PromotionPreview,
    /// What each other member lacks. Only the leader knows.
    pub lags: Vec<(NodeId, Lag)>,
    /// Nodes that a promotion has cut off, until an operator has brought them back.
    pub fenced: Vec<FencedNode>,
    /// Why the group could not move to its standbys now.
    pub switch_refused: Option<ChangeRefused>,
    /// The journal was restored for a drill.
    pub is_drill: bool,
    /// The clock of `consensus.peers[].last_contact_ns`.
    pub now_ns: u64,
    /// A member that is silent for longer does not count as alive.
    pub silence_ns: u64,
}

impl ClusterStatus {
    /// What the members have said of their programs: this one, and those that are connected. A member without a connection may
    /// have come back with another program, and only the leader of that time knows.
    pub fn reports(&self) -> impl Iterator<Item = ReportMember> {
        let connected = self.links.iter().filter(|link| link.is_up);
        let peer_reports = connected.filter_map(|link| link.report);
        peer_reports.chain([self.report])
    }

    /// The leader that other nodes know, if this one does not reach it.
    pub fn leader_elsewhere(&self) -> Option<u64> {
        let positions = self.peer_reports.iter().filter_map(|other| other.position);
        let leading = positions.filter(|p| p.leader != 0 && p.term >= self.consensus.term.0);
        leading
            .max_by_key(|position| position.term)
            .map(|position| position.leader)
    }

    /// Whether the group would go on without `node`. Only the leader knows.
    pub fn survives_loss_of(&self, node: NodeId) -> Option<bool> {
        let (now_ns, silence_ns) = (self.now_ns, self.silence_ns);
        self.consensus.survives_loss_of(node, now_ns, silence_ns)
    }
}

/// Where operators ask consensus.
pub type AdminRequester = Requester<AdminRequest, AdminResponse>;

/// The operator's side.
#[derive(Debug)]
pub struct ReplicaClient {
    requests: AdminRequester,
    steps: Steps,
}

impl ReplicaClient {
    /// `steps` belongs to the task that asks.
    pub fn new(requests: AdminRequester, steps: Steps) -> Self {
        Self { requests, steps }
    }

    pub fn steps(&self) -> &Steps {
        &self.steps
    }

    /// `None`: consensus does not answer in time.
    pub async fn ask(&mut self, question: AdminRequest) -> Option<AdminResponse> {
        let until_ns = self.steps.now_ns() + TIMEOUT.as_nanos() as u64;
        // An earlier question may have been given up. Its answer comes first.
        if self.requests.is_waiting() {
            self.next_response(until_ns).await?;
        }
        self.requests.send(question);
        self.next_response(until_ns).await
    }

    async fn next_response(&mut self, until_ns: u64) -> Option<AdminResponse> {
        let (steps, requests) = (&self.steps, &mut self.requests);
        steps.wait_until(until_ns, PAUSE, || requests.poll()).await
    }
}
