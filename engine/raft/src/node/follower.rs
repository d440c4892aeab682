//! The log of a follower: what it takes from the leader, what it removes, and what it confirms.

use super::elections::raft_message;
use super::{Batches, RaftNode, Refused, Restriction};
use crate::message::{Append, AppendReply, Body, Heartbeat, Message, Mismatch};
use crate::{LogEntry, LogIndex, NodeId, Term};
use raft::eraftpb::MessageType;

/// The batches of the leader's last message, while the node writes them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Taking {
    last: u64,
    term: u64,
}

/// State of a node that may have forgotten batches which it confirmed. It has recovered when it has everything that the
/// leader had when it heard of this start, because that includes every batch which was committed with the help of the
/// lost ones.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Recovery {
    pub restriction: Restriction,
    /// The index to reach, if it is known in the present term.
    until: Option<u64>,
}

impl Recovery {
    pub fn new(restriction: Restriction) -> Self {
        let until = None;
        Self { restriction, until }
    }
}

impl RaftNode {
    pub(super) fn begin_term(&mut self) {
        // Committed batches are the same on all nodes. About later ones, the new leader has said nothing yet.
        self.matched = self.raft.raft_log.committed;
        self.leader_commit = 0;
        self.taking = None;
        if let Some(recovery) = &mut self.recovery {
            recovery.until = None;
        }
    }

    pub(super) fn handle_append(
        &mut self,
        from: NodeId,
        term: u64,
        append: &Append,
    ) -> Result<Option<Batches>, Refused> {
        if term < self.raft.term {
            self.reply_to(from);
            return Ok(None);
        }
        self.taking = None;
        let mut asked = raft_message(from, term, MessageType::MsgAppend);
        asked.index = append.previous.0;
        asked.log_term = append.previous_term.0;
        self.step(asked);
        self.handle_role_change();
        let answer = self.raft.msgs.pop().expect("an answer to each append");
        debug_assert_eq!(answer.get_msg_type(), MessageType::MsgAppendResponse);
        if answer.reject {
            let mismatch = Mismatch {
                refused: append.previous,
                hint: LogIndex(answer.reject_hint),
                hint_term: Term(answer.log_term),
                commit: LogIndex(self.raft.raft_log.committed),
                state: self.state(),
            };
            self.send_body(from, Body::Mismatch(mismatch));
            return Ok(None);
        }
        self.take(append)
    }

    /// Call it only if this log has the batch before those of `append`.
    fn take(&mut self, append: &Append) -> Result<Option<Batches>, Refused> {
        let (last, term) = (append.last.0, append.batch_term.0);
        // Batches that are older than the known terms were committed long ago.
        let oldest = self.log().first_to_send() - 1;
        let mut held = append.previous.0.max(oldest).min(last);
        while held < last && self.log().term(held + 1).is_some_and(|t| t == term) {
            held += 1;
        }
        let parts = held < last && held < self.log().last();
        let committed = self.raft.raft_log.committed;
        if parts && held < committed {
            let ours = self.log().term(held + 1).unwrap_or(0);
            return Err(Refused::ConflictsWithCommitted {
                index: LogIndex(held + 1),
                ours: Term(ours),
                theirs: append.batch_term,
            });
        }
        self.matched = match parts {
            true => held,
            false => self.matched.max(held),
        };
        self.leader_commit = self.leader_commit.max(append.commit.0);
        self.follow_commit();
        if held == last {
            self.reply_due = true;
            return Ok(None);
        }
        if self.sequencer_runs || self.truncating.is_some() {
            return Ok(None);
        }
        if parts {
            self.truncate_after(held);
            return Ok(None);
        }
        self.taking = Some(Taking { last, term });
        Ok(Some(Batches {
            first: LogIndex(held + 1),
            last: append.last,
        }))
    }

    /// Decides that the log ends with the batch `after`. From now on, this node knows nothing of later batches, although the log
    /// buffer and the disk still have them. They are not committed, so it harms nobody if a crash brings them back.
    fn truncate_after(&mut self, after: u64) {
        debug_assert!(self.matched <= after, "what is dropped is not confirmed");
        (self.truncating, self.truncation_requested) = (Some(after), false);
        self.log_mut().truncate(after);
        self.store_mut().memberships.retain(|(at, _)| *at <= after);
        self.claimed = self.claimed.min(after);
        self.log_changed();
    }

    /// Drops the batches after `after`, which nobody else has and which are not committed. Call it before the first message of another
    /// node.
    pub fn truncate(&mut self, after: LogIndex) {
        if after.0 < self.log().last() && after.0 >= self.raft.raft_log.committed {
            self.truncate_after(after.0);
        }
    }

    /// Reports that the batches after the index from [`Self::poll_truncation`] are removed, also from stable storage. From
    /// now on, [`Self::handle_stored`] refers to the shorter log.
    pub fn handle_truncated(&mut self) {
        assert!(self.truncating.take().is_some(), "no end to drop");
        self.request_retransmission();
    }

    /// Asks the leader to send batches again that this node could not take.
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

    pub(super) fn handle_heartbeat(&mut self, from: NodeId, term: u64, heartbeat: &Heartbeat) {
        if term < self.raft.term {
            self.reply_to(from);
            return;
        }
        // The commit index is valid only up to where this log is known to match the leader's. After the end of the log,
        // `raft` would abort.
        self.step(raft_message(from, term, MessageType::MsgHeartbeat));
        self.handle_role_change();
        self.leader_commit = self.leader_commit.max(heartbeat.commit.0);
        self.follow_commit();
        if let Some(recovery) = &mut self.recovery {
            // It may have lost its vote in this term too. A restricted vote for another candidate must not become a full one.
            self.raft.vote = from.0;
            if heartbeat.start == self.start && recovery.until.is_none() {
                recovery.until = Some(heartbeat.last.0);
            }
            self.end_recovery();
        }
    }

    /// Notes a new batch in the log buffer. It is one of the leader, or one that the sequencer sealed before it
    /// stopped.
    pub(super) fn note_taken(&mut self, entry: LogEntry) {
        let is_taken = self
            .taking
            .is_some_and(|t| entry.index.0 <= t.last && entry.term.0 == t.term);
        if !is_taken {
            assert!(self.sequencer_runs, "a batch that nobody asked for");
            return;
        }
        self.matched = entry.index.0;
        self.follow_commit();
        match self.relies_on_memory() {
            true => self.reply_due = true,
            false => self.reply_stale = true,
        }
    }

    pub(super) fn note_stored(&mut self) {
        match self.relies_on_memory() {
            false => self.reply_due = true,
            true => self.reply_stale = true,
        }
        self.end_recovery();
    }

    fn end_recovery(&mut self) {
        let until = self.recovery.and_then(|recovery| recovery.until);
        if until.is_some_and(|until| self.matched.min(self.log().stored()) >= until) {
            self.recovery = None;
            self.reply_due = true;
        }
    }

    fn follow_commit(&mut self) {
        let commit = self.leader_commit.min(self.matched);
        self.raft.raft_log.commit_to(commit);
        self.apply_memberships();
    }

    pub(super) fn send_replies(&mut self) {
        if self.reply_due && !self.is_leader() && self.raft.leader_id != 0 {
            self.reply_to(NodeId(self.raft.leader_id));
            (self.reply_due, self.reply_stale) = (false, false);
        }
    }

    /// An old leader gets a reply too, so that it learns the new term.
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
        let term = Term(self.raft.term);
        self.send(to, Message { term, body });
    }
}
