//! The follower's side of replication: appending, truncating and acknowledging.

use super::elections::raft_message;
use super::states::{NextReply, Sequencer, Truncation};
use super::{Batches, RaftNode, Refused, Restriction, RoleState};
use crate::message::{Append, AppendReply, Body, Heartbeat, Message, Mismatch};
use crate::{LogEntry, LogIndex, NodeId, Term};
use raft::eraftpb::MessageType;

/// The state of a node that does not lead. It starts afresh in each term, and when a leader steps down.
#[derive(Default)]
pub(super) struct FollowerState {
    leader_commit: u64,
    incoming: Option<IncomingBatches>,
    /// This node has replied to an append of the current term.
    has_replied: bool,
}

/// The batches of the leader's last message, while the node writes them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct IncomingBatches {
    last: u64,
    term: Term,
}

/// State of a node that may have lost acknowledged batches. It has recovered when it has stored the
/// leader's log as of the time when the leader learned of this incarnation. That includes every
/// batch whose quorum relied on the lost copies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Recovery {
    pub restriction: Restriction,
    /// See [`RaftNode::accept_loss_at`].
    pub chosen: Option<NodeId>,
    /// The index to reach, if it is known in the current term.
    until: Option<u64>,
}

impl Recovery {
    pub fn new(restriction: Restriction) -> Self {
        Self { restriction, chosen: None, until: None }
    }
}

impl RaftNode {
    pub(super) fn begin_following(&mut self) {
        self.role = RoleState::Follower(FollowerState::default());
    }

    pub(super) fn begin_term(&mut self) {
        // Committed batches are the same on all nodes. Later ones are not known to match the new
        // leader's log.
        self.matched = self.raft.raft_log.committed;
        if let Some(recovery) = &mut self.recovery {
            recovery.until = None;
        }
    }

    /// Stops expecting the batches of the leader's last message.
    pub(super) fn discard_incoming(&mut self) {
        if let RoleState::Follower(follower) = &mut self.role {
            follower.incoming = None;
        }
    }

    pub(super) fn handle_append(
        &mut self,
        from: NodeId,
        term: Term,
        append: &Append,
    ) -> Result<Option<Batches>, Refused> {
        if term < self.term() {
            self.reply_to(from);
            return Ok(None);
        }
        self.discard_incoming();
        let mut input = raft_message(from, term, MessageType::MsgAppend);
        input.index = append.previous.0;
        input.log_term = append.previous_term.0;
        self.step(input);
        self.handle_role_change();
        let response = self.raft.msgs.pop().expect("`raft` replies to each append");
        debug_assert_eq!(response.get_msg_type(), MessageType::MsgAppendResponse);
        if response.reject {
            let mismatch = Mismatch {
                refused: append.previous,
                hint: LogIndex(response.reject_hint),
                hint_term: Term(response.log_term),
                commit: LogIndex(self.raft.raft_log.committed),
                state: self.state(),
            };
            self.send_body(from, Body::Mismatch(mismatch));
            return Ok(None);
        }
        self.accept_append(append)
    }

    /// Call it only if this log has the batch that precedes those of `append`.
    fn accept_append(&mut self, append: &Append) -> Result<Option<Batches>, Refused> {
        let last = append.last.0;
        let term = append.batch_term;
        // Batches that are older than the known terms were committed long ago.
        let oldest = self.log().first_to_send() - 1;
        let mut common_end = append.previous.0.max(oldest).min(last);
        while common_end < last && self.log().term(common_end + 1).is_some_and(|t| t == term.0) {
            common_end += 1;
        }
        let conflicts = common_end < last && common_end < self.log().last();
        let committed = self.raft.raft_log.committed;
        if conflicts && common_end < committed {
            let ours = self.log().term(common_end + 1).unwrap_or(0);
            return Err(Refused::ConflictsWithCommitted {
                index: LogIndex(common_end + 1),
                ours: Term(ours),
                theirs: append.batch_term,
            });
        }
        let follower = self.role.follower_mut();
        // No leader waits for the reply to a mere commit. If it is a probe as well, the next heartbeat brings the
        // reply.
        let is_mere_commit = follower.has_replied
            && append.batches() == 0
            && last == self.matched
            && append.commit.0 > follower.leader_commit;
        self.matched = if conflicts { common_end } else { self.matched.max(common_end) };
        follower.leader_commit = follower.leader_commit.max(append.commit.0);
        self.follow_commit();
        if common_end == last {
            self.report_progress(!is_mere_commit);
            return Ok(None);
        }
        if self.sequencer == Sequencer::Running || self.truncation != Truncation::None {
            return Ok(None);
        }
        if conflicts {
            self.truncate_after(common_end);
            return Ok(None);
        }
        assert_eq!(common_end, self.log().last(), "new batches would not follow the end of the log");
        self.role.follower_mut().incoming = Some(IncomingBatches { last, term });
        Ok(Some(Batches { first: LogIndex(common_end + 1), last: append.last }))
    }

    /// Truncates the index of the log after the batch `after`. The log buffer and the disk still
    /// have the later batches. They are not committed, so it is harmless if a crash restores them.
    fn truncate_after(&mut self, after: u64) {
        assert!(self.matched <= after, "truncation below the match index");
        assert!(self.raft.raft_log.committed <= after, "truncation of committed batches after {after}");
        self.truncation = Truncation::Due { after };
        self.log_mut().truncate(after);
        self.store_mut().memberships.retain(|(at, _)| *at <= after);
        self.memory_ack_index = self.memory_ack_index.min(after);
        self.log_changed();
    }

    /// Truncates the batches after `after`, which no other node has and which are not committed.
    /// Call it before the first message from a peer.
    pub fn truncate(&mut self, after: LogIndex) {
        if after.0 < self.log().last() && after.0 >= self.raft.raft_log.committed {
            self.truncate_after(after.0);
        }
    }

    /// Reports that the batches after the index from [`Self::poll_truncation`] are removed, also from stable storage.
    /// From now on, [`Self::handle_stored`] refers to the shorter log.
    pub fn handle_truncated(&mut self) {
        assert!(self.truncation != Truncation::None, "no truncation is in progress");
        self.truncation = Truncation::None;
        self.request_retransmission();
    }

    /// Requests the batches again that this node could not accept.
    pub(super) fn request_retransmission(&mut self) {
        if self.raft.leader_id == 0 || self.is_leader() {
            return;
        }
        let last = self.log().last();
        let mismatch = Mismatch {
            refused: LogIndex(last + 1),
            hint: LogIndex(last),
            hint_term: Term(self.log().last_term()),
            commit: LogIndex(self.raft.raft_log.committed),
            state: self.state(),
        };
        self.send_body(NodeId(self.raft.leader_id), Body::Mismatch(mismatch));
    }

    pub(super) fn handle_heartbeat(&mut self, from: NodeId, term: Term, heartbeat: &Heartbeat) {
        if term < self.term() {
            self.reply_to(from);
            return;
        }
        // The commit index is valid only up to the match index. `raft` would panic on one beyond
        // the end of the log.
        self.step(raft_message(from, term, MessageType::MsgHeartbeat));
        self.handle_role_change();
        self.next_reply.handle_heartbeat();
        let follower = self.role.follower_mut();
        follower.leader_commit = follower.leader_commit.max(heartbeat.commit.0);
        self.follow_commit();
        if let Some(recovery) = &mut self.recovery {
            // A restricted node may have lost its vote in this term too. A restricted vote for another candidate must
            // not become a full one.
            self.raft.vote = from.0;
            if heartbeat.incarnation == self.incarnation && recovery.until.is_none() {
                recovery.until = Some(heartbeat.last.0);
            }
            self.end_recovery();
        }
    }

    /// Handles a new batch in the log buffer of a node that does not lead. It is from the leader,
    /// or the sequencer sealed it before it stopped.
    pub(super) fn handle_follower_append(&mut self, entry: LogEntry) {
        let incoming = match &self.role {
            RoleState::Follower(follower) => follower.incoming,
            RoleState::Leader(_) => None,
        };
        let is_from_leader = incoming.is_some_and(|t| entry.index.0 <= t.last && entry.term == t.term);
        if !is_from_leader {
            assert!(self.sequencer == Sequencer::Running, "a batch from neither the leader nor the sequencer");
            return;
        }
        self.matched = entry.index.0;
        self.follow_commit();
        self.report_progress(self.relies_on_memory());
    }

    pub(super) fn handle_follower_stored(&mut self) {
        self.report_progress(!self.relies_on_memory());
        self.end_recovery();
    }

    /// Schedules a reply for progress of the log: at once if the leader waits for it, otherwise at the next heartbeat.
    fn report_progress(&mut self, is_awaited: bool) {
        if is_awaited {
            self.next_reply = NextReply::Now;
        } else {
            self.next_reply.schedule_at_heartbeat();
        }
    }

    fn end_recovery(&mut self) {
        let until = self.recovery.and_then(|recovery| recovery.until);
        if until.is_some_and(|until| self.matched.min(self.log().stored()) >= until) {
            self.recovery = None;
            self.next_reply = NextReply::Now;
        }
    }

    fn follow_commit(&mut self) {
        assert!(self.matched <= self.log().last(), "batch {} is matched, but not in the log", self.matched);
        let commit = self.role.follower_mut().leader_commit.min(self.matched);
        self.raft.raft_log.commit_to(commit);
        self.apply_memberships();
    }

    pub(super) fn send_replies(&mut self) {
        if self.next_reply == NextReply::Now && !self.is_leader() && self.raft.leader_id != 0 {
            self.reply_to(NodeId(self.raft.leader_id));
            self.next_reply = NextReply::None;
            self.role.follower_mut().has_replied = true;
        }
    }

    /// A stale leader gets a reply too, so that it learns the new term.
    fn reply_to(&mut self, leader: NodeId) {
        let reply = AppendReply {
            buffered: LogIndex(self.matched),
            stored: LogIndex(self.matched.min(self.log().stored())),
            commit: LogIndex(self.raft.raft_log.committed),
            state: self.state(),
        };
        self.send_body(leader, Body::AppendReply(reply));
    }

    pub(super) fn send_body(&mut self, to: NodeId, body: Body) {
        let term = self.term();
        self.send(to, Message { term, body });
    }
}
