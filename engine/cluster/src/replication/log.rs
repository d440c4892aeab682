//! The replicated log: carries out in the log buffer what the Raft core decides.

use super::catch_up::{BatchRange, ReadRequest, ReadResponse, ReplacedBatches};
use super::window::Window;
use crate::mailbox::Requester;
use crate::protocol::members::{self, Unreadable};
use lockstep_journal::batch::OrderError;
use lockstep_journal::state_sync::ChunkPosition;
use lockstep_journal::{
    BATCH_HEADER_LENGTH, BatchError, BatchHeader, BatchView, FollowError, Follower, LogBuffer, LogTail, TimelineId,
};
use lockstep_pipeline::consensus::LogEnd;
use lockstep_raft::message::Body;
use lockstep_raft::{
    ChangeRefused, LogEntry, LogIndex, Membership, MembershipChange, Message, NodeId, RaftNode, Refused, Term,
};
use std::collections::VecDeque;
use std::sync::Arc;
use thiserror::Error;

/// For this number of uncommitted batches, the ends need no new allocation.
const TAILS_CAPACITY: usize = 4096;

/// The result of handling a peer's message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MessageOutcome {
    Whole,
    /// The log buffer has no space for all batches. Handle the same message again when
    /// [`ReplicatedLog::buffer_space`] allows it.
    LogFull,
}

/// Whether the log buffer now has space for the batch that did not fit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BufferSpace {
    Enough,
    /// The disk or the engine must free space first.
    Later,
    /// Only a newer commit index frees space. A later message on the same connection may carry it,
    /// but is not read while this one waits.
    AfterCommit,
}

/// The reason why a peer's message was refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum MessageRefused {
    #[error(transparent)]
    RaftNode(#[from] Refused),
    #[error("a damaged batch: {0}")]
    Batch(#[from] BatchError),
    #[error("a batch that does not continue the log: {0}")]
    Follow(#[from] FollowError),
    #[error("batch {index} of term {found}, but the message names term {expected}")]
    Term { index: u64, expected: Term, found: u64 },
    #[error(transparent)]
    Members(#[from] Unreadable),
}

impl MessageRefused {
    /// Whether the connection must be closed, because it delivers corrupt data. Otherwise only this
    /// message is refused.
    pub fn ends_connection(&self) -> bool {
        !matches!(self, Self::RaftNode(_))
    }
}

/// The Raft core, and the log that it replicates.
#[derive(Debug)]
pub struct ReplicatedLog {
    pub raft: RaftNode,
    follower: Follower,
    /// Whether another node may write to this log, through `follower`.
    is_following: bool,
    is_truncating: bool,
    /// The first steps of a truncation, which save its batches. `None` once it has begun in the log buffer.
    keeping: Option<Keeping>,
    /// Batches after this one belong to a forced promotion that a crash has undone, and are still to be truncated.
    truncate_after: Option<LogIndex>,
    /// Whether the node stops or is fenced, so that the journal writes no new batches.
    is_stopping: bool,
    /// The last term whose leader has shown that it lacks the last batch that is committed here.
    contradicted_in: Option<Term>,
    buffer: Arc<LogBuffer>,
    /// The last batch that did not fit.
    waiting: Option<BatchHeader>,
    pub window: Window,
    catch_up: Requester<ReadRequest, ReadResponse>,
    archived_terms: ArchivedTerms,
    /// A peer needs batches that this leader has failed to fetch.
    pub is_history_missing: bool,
    /// The end of the last committed batch, and of each later one.
    tails: VecDeque<LogTail>,
    changes: Changes,
}

/// The progress of saving the batches that a truncation removes. They were never committed, unless a disk has lost
/// writes, which may leave no evidence. Both variants hold the end of the log that remains.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Keeping {
    Wanted(LogTail),
    Requested(LogTail),
}

/// Whether this leader has read the terms in the archive, for a peer that needs older batches than
/// the journal has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ArchivedTerms {
    Unknown,
    /// Both hold the oldest batch that the search was for.
    Requested(LogIndex),
    Known(LogIndex),
}

/// The replication lag of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Lag {
    pub records: u64,
    /// Time of the first missing record, in ns since the Unix epoch; 0 = no lag.
    pub since: u64,
}

impl Lag {
    /// The age of the first missing record.
    pub fn age_ms(&self, wall_ns: u64) -> u64 {
        match self.since {
            0 => 0,
            since => wall_ns.saturating_sub(since) / 1_000_000,
        }
    }
}

/// Membership changes in flight through the sequencer into the log.
#[derive(Debug, Default)]
struct Changes {
    /// A change that was not submitted to the sequencer yet.
    wanted: Option<Membership>,
    /// A change was submitted to the sequencer, and is not in the log yet.
    is_submitted: bool,
    /// The header and the membership of the last batch in the log buffer, if it is a membership
    /// change.
    written: Option<(BatchHeader, Membership)>,
    /// The change is a forced promotion, which replaces the membership whether or not that is committed.
    is_forced: bool,
}

impl ReplicatedLog {
    /// `follower` must be active. `committed`: the end of the batches that were known to be committed at the start.
    pub fn new(
        raft: RaftNode,
        follower: Follower,
        committed: LogTail,
        truncate_after: Option<LogIndex>,
        window: Window,
        catch_up: Requester<ReadRequest, ReadResponse>,
    ) -> Self {
        assert!(committed.index <= raft.last_index().0, "the recovered log ends before its commit index");
        assert!(truncate_after.is_none_or(|after| after.0 >= committed.index), "an undone promotion is committed");
        let mut tails = VecDeque::with_capacity(TAILS_CAPACITY);
        tails.push_back(committed);
        Self {
            raft,
            buffer: Arc::clone(follower.buffer()),
            follower,
            is_following: true,
            is_truncating: false,
            keeping: None,
            truncate_after,
            is_stopping: false,
            contradicted_in: None,
            waiting: None,
            window,
            catch_up,
            archived_terms: ArchivedTerms::Unknown,
            is_history_missing: false,
            tails,
            changes: Changes::default(),
        }
    }

    /// Truncates the batches of an undone promotion, as soon as all recovered batches were handled. Returns false until
    /// then: no peer may see this log, and Raft must not campaign with it.
    #[inline]
    #[must_use]
    pub fn truncate_undone_promotion(&mut self) -> bool {
        if let Some(after) = self.truncate_after
            && self.last_tail().index >= self.raft.last_index().0
        {
            self.truncate_after = None;
            self.raft.truncate(after);
        }
        self.truncate_after.is_none()
    }

    /// The membership after a change, if it could begin now.
    pub fn propose_change(&self, change: MembershipChange) -> Result<Membership, ChangeRefused> {
        if self.is_changing() { Err(ChangeRefused::InProgress) } else { self.raft.propose_change(change) }
    }

    /// Begins a membership change.
    pub fn change_members(&mut self, change: MembershipChange) -> Result<(), ChangeRefused> {
        self.changes.wanted = Some(self.propose_change(change)?);
        assert!(!self.changes.is_forced, "a change begins during a forced promotion");
        Ok(())
    }

    /// Whether the end of the log is stable: the sequencer is stopped, and no truncation is in
    /// progress.
    pub fn may_force_promote(&self) -> bool {
        self.is_following && !self.is_truncating
    }

    /// See [`RaftNode::force_promote`]. `timeline_id` goes into the membership, and `id`, which is
    /// derived from it, into the batch headers.
    pub fn force_promote(&mut self, timeline_id: u64, id: TimelineId, term_min: Term) {
        assert!(self.may_force_promote(), "the end of the log may still change");
        self.follower.set_timeline(id);
        self.changes = Changes {
            wanted: Some(self.raft.force_promote(timeline_id, term_min)),
            is_forced: true,
            ..Changes::default()
        };
    }

    /// The lag of a node whose log ends with batch `last`. `None`: the next batch is no longer in
    /// the window.
    pub fn lag_after(&self, last: LogIndex) -> Option<Lag> {
        let end = self.last_tail();
        if last.0 >= end.index {
            return Some(Lag::default());
        }
        let first = self.window.get(last.0 + 1)?;
        let header = BatchHeader::decode(first).ok()?;
        Some(Lag { records: end.next_sequence.saturating_sub(header.first_sequence), since: header.timestamp })
    }

    /// Whether a change is in flight, or this leader has not published the commit of the last one. Until then no
    /// other change begins, and no command reports that it is done.
    pub fn is_changing(&self) -> bool {
        let raft = &self.raft;
        let is_published = raft.covers_membership(self.published_commit(), raft.term());
        self.changes.is_submitted || self.changes.wanted.is_some() || raft.is_leader() && !is_published
    }

    /// The commit index that the sequencer writes into headers. It lags that of consensus while the hard state is
    /// written.
    #[inline]
    fn published_commit(&self) -> LogIndex {
        LogIndex(self.buffer.commit_index())
    }

    /// Returns a membership that the sequencer must write next.
    #[inline]
    pub fn poll_membership(&mut self) -> Option<Membership> {
        if self.changes.is_submitted {
            return None;
        }
        let wanted = self.changes.wanted.take();
        let published = self.published_commit();
        let next = wanted.or_else(|| self.raft.poll_membership(published));
        self.changes.is_submitted = next.is_some();
        assert!(next.is_none() || !self.is_following, "a follower proposes a membership");
        next
    }

    /// Records a batch in the log buffer, written by the sequencer or by [`Self::handle_message`].
    pub fn handle_batch(&mut self, batch: &BatchView<'_>) {
        if self.is_truncating {
            return; // it will be truncated
        }
        self.window.push(batch.header.index, batch.bytes());
        self.record_end(LogTail::after(&batch.header, batch.position));
        // An invalid membership record was refused before it entered the log.
        let membership = members::of_batch(batch.header.kind, batch.body());
        let membership = membership.ok().flatten();
        self.changes.written = membership.map(|membership| (batch.header, membership));
    }

    fn record_end(&mut self, tail: LogTail) {
        let last = self.tails.back().expect("the end of the committed log is kept");
        if last.index < tail.index {
            assert!(last.position < tail.position, "batch {} ends before its predecessor", tail.index);
            assert!(last.term <= tail.term, "the term decreases at batch {}", tail.index);
            self.tails.push_back(tail);
        }
    }

    /// Reports a batch to the Raft core, unless that already has it.
    pub fn handle_appended(&mut self, entry: LogEntry) {
        if self.is_truncating || entry.index <= self.raft.last_index() {
            return;
        }
        // Raft already has recovered and replicated batches, so this one is from the sequencer.
        assert!(!self.is_following, "batch {} was appended by no leader", entry.index);
        assert!(entry.term <= self.raft.term(), "batch {} has a term that has not begun", entry.index);
        match self.changes.written.take() {
            Some((header, next)) if header.index == entry.index.0 => {
                // The batch has not been sent yet.
                let commit = LogIndex(header.commit_index);
                assert!(
                    std::mem::take(&mut self.changes.is_forced) || self.raft.covers_membership(commit, entry.term),
                    "membership batch {} carries commit index {commit}, which does not cover the previous membership",
                    entry.index
                );
                self.changes.is_submitted = false;
                self.raft.handle_appended_membership(entry, next);
            }
            _ => self.raft.handle_appended(entry),
        }
    }

    /// Returns the term in which the sequencer may append. From then on no other node can write to this log.
    pub fn poll_leadership(&mut self) -> Option<Term> {
        let term = self.raft.poll_leadership();
        if term.is_some() && self.is_following {
            let tail = self.follower.tail();
            assert!(!self.is_truncating, "leadership begins during a truncation");
            assert_eq!(tail.index, self.raft.last_index().0, "the sequencer would continue another log than Raft's");
            assert!(term >= Some(Term(tail.term)), "a leader's term is before that of its last batch");
            assert!(self.follower.deactivate(), "a leader's log has no truncation in progress");
            self.is_following = false;
        }
        term
    }

    pub fn handle_sequencer_stopped(&mut self) {
        assert!(!self.is_following, "the sequencer did not run");
        let resumed = self.follower.resume();
        let tail = resumed.unwrap_or_else(|error| unreachable!("the sequencer has stopped: {error}"));
        assert!(!self.is_truncating, "a truncation began while the sequencer ran");
        assert_eq!(tail.index, self.raft.last_index().0, "the sequencer's last batches were not reported");
        self.is_following = true;
        self.changes = Changes::default();
        self.raft.handle_sequencer_stopped();
    }

    /// Where the log ends, if the last batch did not come from this node's sequencer.
    pub fn log_end(&self) -> LogEnd {
        let tail = self.follower.tail();
        LogEnd { index: LogIndex(tail.index), position: tail.position.0 }
    }

    /// The end of the last batch in the log buffer.
    pub fn last_tail(&self) -> LogTail {
        self.tails.back().copied().unwrap_or(LogTail::EMPTY)
    }

    /// The term of the last batch.
    pub fn last_term(&self) -> Term {
        Term(self.last_tail().term)
    }

    /// The end positions of the log in the log buffer and on disk.
    pub fn positions(&self) -> (u64, u64) {
        let durable = self.buffer.durable_position();
        (self.buffer.published_position().0, durable.0)
    }

    /// See [`LogBuffer::set_uncommitted_max`].
    pub fn limit_uncommitted(&self, bytes: u64) {
        self.buffer.set_uncommitted_max(bytes);
    }

    pub fn stop_accepting_batches(&mut self) {
        self.is_stopping = true;
    }

    pub fn handle_message(
        &mut self,
        from: NodeId,
        message: &Message,
        batches: &[u8],
        now_ns: u64,
    ) -> Result<MessageOutcome, MessageRefused> {
        if self.is_stopping && !batches.is_empty() {
            return Ok(MessageOutcome::Whole);
        }
        let contradicts = self.contradicts_commit(message);
        let outcome = self.follow(from, message, batches, now_ns);
        // Raft has matched index and term before the chain is checked, so a broken chain shows that disks have lost a
        // whole term.
        let conflicts = matches!(
            outcome,
            Err(MessageRefused::RaftNode(Refused::ConflictsWithCommitted { .. })
                | MessageRefused::Follow(FollowError::Order(OrderError::Chain)))
        );
        if contradicts || conflicts {
            self.contradicted_in = self.contradicted_in.max(Some(message.term));
        }
        outcome
    }

    #[inline]
    fn follow(
        &mut self,
        from: NodeId,
        message: &Message,
        batches: &[u8],
        now_ns: u64,
    ) -> Result<MessageOutcome, MessageRefused> {
        let wanted = self.raft.handle_message(from, message, now_ns)?;
        let (Some(wanted), Body::Append(append)) = (wanted, message.body) else {
            return Ok(MessageOutcome::Whole);
        };
        let mut rest = batches;
        while !rest.is_empty() {
            let header = BatchHeader::decode(rest)?;
            let available = rest.len() as u64;
            let Some((batch, after)) = rest.split_at_checked(header.length() as usize) else {
                return Err(BatchError::Short { available }.into());
            };
            rest = after;
            if header.index > wanted.last.0 {
                break;
            }
            if header.index < wanted.first.0 {
                continue;
            }
            if header.term != append.batch_term.0 {
                return Err(MessageRefused::Term {
                    index: header.index,
                    expected: append.batch_term,
                    found: header.term,
                });
            }
            match self.take(&header, batch) {
                Err(MessageRefused::Follow(FollowError::Full)) => {
                    self.waiting = Some(header);
                    return Ok(MessageOutcome::LogFull);
                }
                taken => taken?,
            }
        }
        Ok(MessageOutcome::Whole)
    }

    #[inline]
    fn contradicts_commit(&self, message: &Message) -> bool {
        self.tails.front().is_some_and(|committed| match message.body {
            Body::Heartbeat(heartbeat) => heartbeat.last.0 < committed.index,
            Body::Append(append) => append.previous.0 == committed.index && append.previous_term.0 != committed.term,
            _ => false,
        })
    }

    /// Term and index of the last batch that is committed here, if the current term's leader lacks it.
    #[inline]
    pub fn contradicted_commit(&self) -> Option<(Term, LogIndex)> {
        if self.contradicted_in != Some(self.raft.term()) {
            return None;
        }
        self.tails.front().map(|committed| (Term(committed.term), LogIndex(committed.index)))
    }

    /// Whether this node leads, and has decided what the first batch of its term holds.
    pub fn has_begun_leading(&self) -> bool {
        self.raft.is_leader() && (!self.is_following || self.last_term() == self.raft.term())
    }

    pub fn buffer_space(&mut self) -> BufferSpace {
        let waits = self.is_following && !self.is_truncating && !self.is_stopping;
        let Some(batch) = self.waiting.as_ref().filter(|_| waits) else {
            return BufferSpace::Enough;
        };
        if self.follower.has_space(batch) {
            self.waiting = None;
            return BufferSpace::Enough;
        }
        if self.follower.awaits_commit() { BufferSpace::AfterCommit } else { BufferSpace::Later }
    }

    /// Requests old batches from the catch-up reader, unless it is busy.
    pub fn read_batches(&mut self, wanted: BatchRange) {
        if !self.catch_up.is_waiting() {
            self.catch_up.send(ReadRequest::Batches(wanted));
        }
    }

    /// Requests a state sync chunk from the catch-up reader. Returns false if it is busy.
    pub fn read_chunk(&mut self, peer: usize, at: ChunkPosition) -> bool {
        let is_free = !self.catch_up.is_waiting();
        if is_free {
            self.catch_up.send(ReadRequest::Chunk(peer, at));
        }
        is_free
    }

    /// Whether a request to the catch-up reader is outstanding.
    pub fn is_reading(&self) -> bool {
        self.catch_up.is_waiting()
    }

    /// What was read from disk for a peer.
    pub fn poll_read(&mut self) -> Option<ReadResponse> {
        match self.catch_up.poll()? {
            ReadResponse::Terms(terms) => {
                let terms = terms.iter();
                let terms: Vec<_> = terms.map(|(i, t)| (LogIndex(*i), Term(*t))).collect();
                self.raft.handle_archived_terms(&terms);
                if let ArchivedTerms::Requested(needed) = self.archived_terms {
                    self.archived_terms = ArchivedTerms::Known(needed);
                }
                None
            }
            ReadResponse::Kept => {
                let Some(Keeping::Requested(end)) = self.keeping else {
                    unreachable!("only a truncation saves batches");
                };
                self.truncate_buffer(&end);
                None
            }
            found => Some(found),
        }
    }

    /// Requests the terms of archived batches if a peer needs them.
    pub fn request_archived_terms(&mut self) {
        if let Some(needed) = self.raft.needed_archived_index()
            && !self.knows_archived_terms(needed)
            && !self.catch_up.is_waiting()
        {
            let known = self.tails.front().map_or((0, 0), |tail| (tail.index, tail.term));
            self.archived_terms = ArchivedTerms::Requested(needed);
            let needed = needed.0;
            self.catch_up.send(ReadRequest::Terms { needed, known });
        }
    }

    /// Has the terms read again when a peer needs them, because the journal has gained batches. Returns false while
    /// they are being read.
    pub fn invalidate_archived_terms(&mut self) -> bool {
        let is_idle = !matches!(self.archived_terms, ArchivedTerms::Requested(_));
        if is_idle {
            self.archived_terms = ArchivedTerms::Unknown;
        }
        is_idle
    }

    /// Whether this leader has searched the archive for the batches from `needed` on.
    pub fn knows_archived_terms(&self, needed: LogIndex) -> bool {
        matches!(self.archived_terms, ArchivedTerms::Known(oldest) if oldest <= needed)
    }

    /// Writes a batch of the leader to the log buffer.
    fn take(&mut self, header: &BatchHeader, batch: &[u8]) -> Result<(), MessageRefused> {
        assert!(self.is_following, "Raft accepts a batch while the sequencer runs");
        assert!(!self.is_truncating, "Raft accepts a batch during a truncation");
        assert!(header.index > self.published_commit().0, "Raft accepts a batch in place of a committed one");
        let body = batch.get(BATCH_HEADER_LENGTH..);
        let body = body.and_then(|body| body.get(..header.body_length as usize));
        let membership = members::of_batch(header.kind, body.unwrap_or_default())?;
        let published = self.follower.append(batch)?;
        self.record_end(*self.follower.tail());
        let entry = LogEntry { index: LogIndex(published.index), term: Term(header.term), position: published.end().0 };
        match membership {
            Some(next) => self.raft.handle_appended_membership(entry, next),
            None => self.raft.handle_appended(entry),
        }
        Ok(())
    }

    /// Drives truncations, and reports the durable position. Returns the amount of work.
    pub fn work(&mut self) -> usize {
        let mut work = 0;
        if let Some(after) = self.raft.poll_truncation() {
            self.begin_truncation(after);
            work += 1;
        }
        if let Some(Keeping::Wanted(end)) = self.keeping
            && !self.catch_up.is_waiting()
        {
            self.keep_tail(end);
            work += 1;
        }
        if self.is_truncating && self.keeping.is_none() && self.follower.poll_truncated() {
            self.is_truncating = false;
            let tail = self.follower.tail();
            assert_eq!(tail.index, self.raft.last_index().0, "the log buffer was truncated elsewhere than Raft's log");
            assert!(self.buffer.durable_position() <= tail.position, "truncated batches count as durable");
            self.raft.handle_truncated();
            work += 1;
        }
        if !self.is_truncating {
            // This must be read after the truncation, because the earlier position includes the
            // truncated batches.
            let stored = self.buffer.durable_position();
            self.raft.handle_stored(stored.0);
            assert!(self.raft.stored_index() <= self.raft.last_index(), "a batch is durable before it is appended");
        }
        work
    }

    fn begin_truncation(&mut self, after: LogIndex) {
        assert!(self.is_following, "a leader truncates its log");
        assert!(!self.is_truncating, "two truncations overlap");
        assert!(after >= self.published_commit(), "a truncation after batch {after} removes committed batches");
        assert_eq!(after, self.raft.last_index(), "a batch was appended before the truncation began");
        while self.tails.back().is_some_and(|tail| tail.index > after.0) {
            self.tails.pop_back();
        }
        self.window.truncate(after.0);
        let Some(end) = self.tails.back().filter(|tail| tail.index == after.0) else {
            unreachable!("the end of batch {after} is kept, because no later batch is committed");
        };
        self.keeping = Some(Keeping::Wanted(*end));
        self.is_truncating = true;
    }

    /// Has the batches after `end` saved before they are truncated. Without records, they are truncated at once.
    #[cold]
    fn keep_tail(&mut self, end: LogTail) {
        let records = end.next_sequence..self.follower.tail().next_sequence;
        match self.follower.copy_after(&end) {
            Some((position, bytes)) if !records.is_empty() => {
                self.keeping = Some(Keeping::Requested(end));
                self.catch_up.send(ReadRequest::Keep(ReplacedBatches { position, bytes, records }));
            }
            _ => self.truncate_buffer(&end),
        }
    }

    fn truncate_buffer(&mut self, end: &LogTail) {
        self.keeping = None;
        let begun = self.follower.truncate(end);
        begun.unwrap_or_else(|error| unreachable!("Raft truncates at the end of a batch: {error}"));
    }

    pub fn poll_commit(&mut self) -> LogEnd {
        let committed = self.raft.poll_commit();
        while self.tails.len() > 1 && self.tails[1].index <= committed.index.0 {
            self.tails.pop_front();
        }
        let index = committed.index.0;
        let first = &self.tails[0];
        assert!(committed.index <= self.raft.last_index(), "the commit index is beyond the end of the log");
        assert!(first.index <= index, "the end of an uncommitted batch was dropped");
        assert!(first.index < index || first.position.0 == committed.position, "batch {index} has two positions");
        committed
    }
}
