//! Adds, replaces and removes nodes while the cluster trades.
//!
//! A new node joins as a learner, and becomes a voter when it has caught up. Each admin request
//! takes one step, until the change is done. So the command can be repeated, even after a leader
//! change.
//!
//! **Invariant:** a request changes the membership only for a node that it names, so a repeated request never adds a
//! second node.

use crate::health::peer_reports::PeerReports;
use crate::replication::log::ReplicatedLog;
use lockstep_journal::state_sync::TransferProgress;
use lockstep_raft::{AcknowledgePolicy, ChangeRefused, LogIndex, MembershipChange, NodeId, NodeSet, PeerStatus};

/// Which node joins.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct JoinRequest {
    /// The node to replace; `None`: the cluster grows.
    pub old: Option<NodeId>,
    /// `None`: only propose an id, and change nothing.
    pub new: Option<NodeId>,
    /// The node joins as a standby, and gets no vote.
    pub is_standby: bool,
}

/// The progress of a membership change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ChangeProgress {
    /// Nothing was changed. The id is that of a node which is joining, or else the next free one.
    Proposed,
    /// The new node is not connected. It must be started now.
    AwaitingNode,
    /// The node is in state sync.
    Copying(TransferProgress),
    /// The node replicates and applies the log. It has yet to apply this many batches.
    CatchingUp {
        lag_batches: u64,
    },
    /// The node has caught up, but has not reached all voters yet.
    Connecting,
    /// The node needs batches that the leader no longer has.
    Stuck,
    /// A membership change is being committed.
    Changing,
    Done,
}

/// One poll of an operator's command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SwitchRequest {
    /// A node of the site that is to vote.
    pub to: NodeId,
    /// When the command was issued, on the replica's monotonic clock, and the commit index then.
    /// Each standby must report after that time that it has this index.
    pub since_ns: u64,
    pub committed: LogIndex,
    /// False: only report the progress.
    pub may_begin: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SwitchProgress {
    /// Nothing has begun. This is the reason for a refusal if it lasts.
    Waiting(ChangeRefused),
    /// This request has started the membership change.
    Begun,
    /// The change is in the log, or the target's site has no leader yet.
    Changing,
    Done {
        leader: NodeId,
        voters: NodeSet,
        policy: AcknowledgePolicy,
    },
}

/// Takes the next step to remove a node. `this`: the node that executes the request.
/// `highest_known`: the highest id of any current or former member.
pub fn remove(
    log: &mut ReplicatedLog,
    this: NodeId,
    node: NodeId,
    highest_known: NodeId,
) -> Result<ChangeProgress, ChangeRefused> {
    let members = *log.raft.membership();
    if log.is_changing() || members.is_joint() {
        return Ok(ChangeProgress::Changing);
    }
    if node == this && log.raft.is_leader() {
        return Err(ChangeRefused::Leads(node));
    }
    let change = if members.learners.contains(node) {
        MembershipChange::RemoveLearner(node)
    } else {
        MembershipChange::RemoveVoter(node)
    };
    match log.change_members(change) {
        Err(ChangeRefused::InProgress) => Ok(ChangeProgress::Changing),
        Err(ChangeRefused::NotVoter(_)) if node > highest_known => Err(ChangeRefused::Unknown(node)),
        // The command is repeated until the node is no longer a member.
        Err(ChangeRefused::NotVoter(_)) => Ok(ChangeProgress::Done),
        changed => changed.map(|()| ChangeProgress::Changing),
    }
}

/// Refuses to replace a node that is the leader or is healthy, because a replacement is permanent.
/// The times are as for [`advance`].
pub fn check_lost(
    log: &ReplicatedLog,
    old: NodeId,
    is_connected: bool,
    now_ns: u64,
    silence_ns: u64,
) -> Result<(), ChangeRefused> {
    let status = log.raft.status();
    // A change that is in flight was checked earlier.
    if log.is_changing() || !status.membership.voters.contains(old) {
        return Ok(());
    }
    if old == status.node && log.raft.is_leader() {
        return Err(ChangeRefused::Leads(old));
    }
    let is_healthy = |peer: &PeerStatus| {
        let is_recent = |at: u64| now_ns.saturating_sub(at) <= silence_ns;
        peer.health.is_healthy()
            && !peer.is_recovering
            && !peer.is_stalled
            && peer.last_contact_ns.is_some_and(is_recent)
    };
    let peer = status.peers.iter().find(|peer| peer.node == old);
    if is_connected && peer.is_some_and(is_healthy) { Err(ChangeRefused::Alive(old)) } else { Ok(()) }
}

/// Takes the next step, if it is due. Returns the new node and its progress. `highest`: the highest
/// id of any current or former member. If the old node has already left and no node is joining, the
/// old one is returned with [`ChangeProgress::Done`]. `silence_ns`: how long a peer may be silent
/// and still count as alive. `membership_index`: the batch that last changed the membership.
pub fn advance(
    log: &mut ReplicatedLog,
    request: JoinRequest,
    highest: NodeId,
    membership_index: u64,
    peer_reports: &PeerReports,
    now_ns: u64,
    silence_ns: u64,
) -> Result<(NodeId, ChangeProgress), ChangeRefused> {
    let members = *log.raft.membership();
    // A standby is never chosen for a vote by default, but an operator may name it.
    let is_expected = |node: &NodeId| members.standbys.contains(*node) == request.is_standby;
    let learner = members.learners.iter().filter(is_expected);
    let learner = learner.filter(|node| !request.is_standby || !log.raft.is_caught_up(*node)).max();
    let next_free = NodeId(highest.0.saturating_add(1));
    let new = request.new.or(learner).unwrap_or(next_free);
    let left = request.old.filter(|old| !members.voters.contains(*old));
    if log.is_changing() || members.is_joint() {
        return Ok((new, ChangeProgress::Changing));
    }
    if request.new.is_none() && left.is_none() {
        return Ok((new, ChangeProgress::Proposed));
    }
    // Having replicated the log is not enough: the first batches allocate the whole state, which can take many seconds,
    // and the node's health check reports that lag only after an election timeout.
    let has_applied_history = peer_reports.has_applied(new, membership_index);
    if request.is_standby {
        return add_standby(log, new, highest, has_applied_history, peer_reports, now_ns, silence_ns);
    }
    if members.voters.contains(new) && left == request.old {
        return Ok((new, ChangeProgress::Done));
    }
    if let Some(old) = left {
        return match request.new.is_none() && learner.is_none() {
            _ if old > highest => Err(ChangeRefused::Unknown(old)),
            true => Ok((old, ChangeProgress::Done)),
            false => Err(ChangeRefused::NotVoter(old)),
        };
    }
    if !members.learners.contains(new) {
        if new <= highest {
            return Err(ChangeRefused::Used { node: new, highest });
        }
        return begin(log, new, MembershipChange::AddLearner(new));
    }
    let change = match request.old {
        Some(old) => MembershipChange::Replace { old, new },
        None => MembershipChange::Promote(new),
    };
    // A voter counts only after it has reached every other voter once. Until then it would enlarge
    // the quorum without contributing to it.
    if let Ok(next) = log.raft.propose_change(change) {
        let unreached = peer_reports.unreached(new);
        let Some(unreached) = unreached.filter(|_| has_applied_history) else {
            return Ok((new, sync_progress(log, new, peer_reports, now_ns, silence_ns)));
        };
        if let Some(missing) = next.voters.iter().find(|voter| unreached.contains(&voter.0)) {
            let status = log.raft.status();
            let peer = status.peers.iter().find(|peer| peer.node == missing);
            let last_contact_ns = peer.and_then(|peer| peer.last_contact_ns);
            let is_up = last_contact_ns.is_some_and(|at| now_ns.saturating_sub(at) <= silence_ns);
            return if is_up || missing == status.node {
                Ok((new, ChangeProgress::Connecting))
            } else {
                Err(ChangeRefused::NotReached { new, missing })
            };
        }
    }
    match log.change_members(change) {
        Ok(()) | Err(ChangeRefused::InProgress) => Ok((new, ChangeProgress::Changing)),
        Err(ChangeRefused::NotCaughtUp(_)) => Ok((new, sync_progress(log, new, peer_reports, now_ns, silence_ns))),
        Err(refused) => Err(refused),
    }
}

/// Takes the next step to add a standby. This is done when the standby has caught up.
fn add_standby(
    log: &mut ReplicatedLog,
    new: NodeId,
    highest: NodeId,
    has_applied_history: bool,
    peer_reports: &PeerReports,
    now_ns: u64,
    silence_ns: u64,
) -> Result<(NodeId, ChangeProgress), ChangeRefused> {
    let members = *log.raft.membership();
    if members.standbys.contains(new) {
        let progress = if log.raft.is_caught_up(new) && has_applied_history {
            ChangeProgress::Done
        } else {
            sync_progress(log, new, peer_reports, now_ns, silence_ns)
        };
        return Ok((new, progress));
    }
    if new <= highest && !members.learners.contains(new) {
        return Err(if members.is_voter(new) {
            ChangeRefused::IsMember(new)
        } else {
            ChangeRefused::Used { node: new, highest }
        });
    }
    begin(log, new, MembershipChange::AddStandby(new))
}

/// Begins a change, or waits for the one that is in the log and not committed yet. It may be this one.
fn begin(
    log: &mut ReplicatedLog,
    new: NodeId,
    change: MembershipChange,
) -> Result<(NodeId, ChangeProgress), ChangeRefused> {
    match log.change_members(change) {
        Ok(()) | Err(ChangeRefused::InProgress) => Ok((new, ChangeProgress::Changing)),
        Err(refused) => Err(refused),
    }
}

fn sync_progress(
    log: &ReplicatedLog,
    new: NodeId,
    peer_reports: &PeerReports,
    now_ns: u64,
    silence_ns: u64,
) -> ChangeProgress {
    if let Some(copied) = peer_reports.copied(new) {
        return ChangeProgress::Copying(copied);
    }
    let status = log.raft.status();
    let peer = status.peers.iter().find(|peer| peer.node == new);
    let is_up = |at: u64| now_ns.saturating_sub(at) <= silence_ns;
    match peer {
        Some(peer) if peer.needs_state_sync && log.is_history_missing => ChangeProgress::Stuck,
        Some(peer) if peer.last_contact_ns.is_some_and(is_up) => {
            let report = peer_reports.iter().find(|report| report.node == new);
            let applied = report.and_then(|report| report.state).map_or(0, |state| state.index);
            ChangeProgress::CatchingUp { lag_batches: status.last.0.saturating_sub(applied) }
        }
        _ => ChangeProgress::AwaitingNode,
    }
}

pub fn is_healthy(peers: &[PeerStatus], node: NodeId) -> bool {
    let mut peers = peers.iter();
    peers.any(|peer| peer.node == node && peer.is_healthy())
}
