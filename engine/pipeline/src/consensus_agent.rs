//! Connects the sequencer and consensus to the log buffer.

use crate::consensus::{Consensus, LogEnd, LogEntry};
use crate::leadership::{Lead, Leadership};
use crate::sequencer::{BatchLog, BatchSeal, LogTail};
use crate::status::Status;
use crate::suspension::PendingHalts;
use lockstep_config::AgentName;
use lockstep_journal::{Appender, LogBuffer, LogBufferReader, LogPosition, SealFields};
use lockstep_net::WaitSet;
use lockstep_record::batch::BatchKind;
use lockstep_record::{LogIndex, Sequence, Term, Timestamp};
use lockstep_runtime::agent::{Agent, Now};
use lockstep_runtime::counters::Counter;
use lockstep_runtime::fatal::Fatal;
use std::sync::Arc;

impl BatchLog for Appender {
    fn begin(&mut self, body_max: usize) -> bool {
        Self::begin(self, body_max).is_ok()
    }

    #[inline]
    fn push(&mut self, record: &[u8]) -> bool {
        Self::push(self, record).is_ok()
    }

    fn seal(&mut self, seal: &BatchSeal) {
        Self::seal(
            self,
            &SealFields {
                kind: seal.kind as u8,
                term: seal.term.0,
                index: seal.index.0,
                first_sequence: seal.first_sequence.0,
                timestamp: seal.timestamp.0,
                commit_index: seal.commit_index.0,
                digest_index: seal.applied.index.0,
                digest: seal.applied.digest,
                feature_set_version: seal.feature_set_version,
            },
        );
    }

    fn erase(&mut self) {
        Self::erase(self);
    }

    fn release(&mut self) {
        Self::deactivate(self);
    }

    fn resume_at(&mut self, end: LogEnd) -> LogTail {
        let tail = Self::resume_at(self, end.index.0, LogPosition(end.position));
        let tail = tail.unwrap_or_else(|error| unreachable!("consensus returned an invalid log end: {error}"));
        LogTail {
            next_index: LogIndex(tail.index + 1),
            next_sequence: Sequence(tail.next_sequence),
            timestamp: Timestamp(tail.timestamp),
        }
    }
}

/// Reports appended and persisted batches to consensus, publishes the commit position, and passes
/// leadership changes to the sequencer.
#[derive(Debug)]
pub struct ConsensusAgent<C> {
    consensus: C,
    log: LogBufferReader,
    buffer: Arc<LogBuffer>,
    status: Arc<Status>,
    committed: LogEnd,
    persisted: LogPosition,
    leadership: Arc<Leadership>,
    /// Whether the first leadership decision has been published.
    has_published: bool,
    /// The term last granted to the sequencer.
    leading: Option<Term>,
    /// Whether leadership was revoked and the sequencer has not yet acknowledged it.
    is_stopping: bool,
    /// The end of the last batch that was reported to consensus.
    end: LogEnd,
    /// Whether the node is shutting down.
    is_shutting_down: bool,
    pending_halts: PendingHalts,
    commit_index: Counter,
}

/// Most batches reported in one duty cycle.
const BATCHES_MAX: usize = 256;

/// Everything that the agent needs except consensus, which may be created later, on the agent's thread.
#[derive(Debug)]
pub struct ConsensusParts {
    pub log: LogBufferReader,
    pub buffer: Arc<LogBuffer>,
    pub status: Arc<Status>,
    pub committed: LogEnd,
    pub leadership: Arc<Leadership>,
    pub pending_halts: PendingHalts,
    pub commit_index: Counter,
}

impl ConsensusParts {
    pub fn into_agent<C: Consensus>(self, consensus: C) -> ConsensusAgent<C> {
        ConsensusAgent {
            consensus,
            persisted: LogPosition(self.committed.position),
            log: self.log,
            buffer: self.buffer,
            status: self.status,
            committed: self.committed,
            leadership: self.leadership,
            has_published: false,
            leading: None,
            is_stopping: false,
            end: self.committed,
            is_shutting_down: false,
            pending_halts: self.pending_halts,
            commit_index: self.commit_index,
        }
    }
}

impl<C: Consensus> ConsensusAgent<C> {
    /// Reports new batches to consensus. Returns how many.
    fn report_appended(&mut self, batches_max: usize) -> usize {
        let mut work = 0;
        while work < batches_max {
            let Some(batch) = self.log.next_published() else {
                break;
            };
            self.end = LogEnd { index: LogIndex(batch.header.index), position: batch.end().0 };
            let term = Term(batch.header.term);
            let end = self.end;
            self.pending_halts.handle_batch(&batch);
            self.consensus.handle_batch(&batch);
            self.consensus.handle_appended(LogEntry { index: end.index, term, position: end.position });
            work += 1;
        }
        work
    }

    /// The sequencer follows a leadership decision, and order entry admits or disconnects clients.
    fn wake_for_decision(&self) {
        self.status.wakers.wake(AgentName::Sequencer);
        self.status.wakers.wake(AgentName::OrderEntry);
    }

    /// Advances a leadership change by one step. `term` is the term in which this node leads, if
    /// any. Returns false while waiting for the sequencer, which wakes this thread.
    #[cold]
    fn change_leader(&mut self, term: Option<Term>, now: Now) -> bool {
        if self.leading.take().is_some() {
            self.leadership.decide(None);
            self.wake_for_decision();
            self.is_stopping = true;
        } else if self.is_stopping {
            // Until it has acknowledged the decision, the sequencer may still append a batch of its
            // term.
            if !self.leadership.is_followed() {
                return false;
            }
            self.report_appended(usize::MAX);
            self.consensus.handle_sequencer_stopped();
            self.is_stopping = false;
        } else {
            // The sequencer is stopped, so the end of the log is stable.
            self.report_appended(usize::MAX);
            let leader_history = &self.status.leader_history;
            let is_outage = term.is_some() && leader_history.begin_term(now.monotonic_ns);
            let begins_with = if is_outage { BatchKind::TermStartAfterOutage } else { BatchKind::TermStart };
            let end = self.consensus.log_end(self.end);
            let timeline = term.and_then(|_| self.consensus.poll_timeline());
            // An empty log has neither orders nor a time.
            let freezes_time = end.index.0 != 0 && (timeline.is_some() || self.pending_halts.contains(end.index));
            self.leadership.decide(term.map(|term| Lead { term, end, begins_with, timeline, freezes_time }));
            self.wake_for_decision();
            self.leading = term;
            self.has_published = true;
        }
        true
    }
}

impl<C: Consensus> Agent for ConsensusAgent<C> {
    fn name(&self) -> &'static str {
        "consensus"
    }

    fn do_work(&mut self, now: Now) -> Result<usize, Fatal> {
        let mut work = self.report_appended(BATCHES_MAX);
        if work != 0 && self.leading.is_none() {
            self.status.wake_journal();
        }
        work += self.consensus.do_work(now)?;
        let mut term = self.consensus.poll_leadership();
        if self.is_shutting_down && self.consensus.must_abandon_input() {
            term = None;
        }
        if term != self.leading || !self.has_published || self.is_stopping {
            work += usize::from(self.change_leader(term, now));
        }
        if self.leading.is_some()
            && let Some(record) = self.consensus.poll_proposal()
        {
            self.leadership.propose(record);
            self.status.wakers.wake(AgentName::Sequencer);
        }
        let persisted = self.buffer.durable_position();
        if persisted != self.persisted {
            self.persisted = persisted;
            self.consensus.handle_persisted(persisted.0);
        }
        let committed = self.consensus.poll_commit();
        if committed != self.committed {
            let times = &self.status.batch_times;
            times.handle_committed(committed.index, now);
            self.committed = committed;
            self.buffer.publish_commit(committed.index.0, LogPosition(committed.position));
            self.status.set_commit_index(committed.index);
            self.commit_index.set(committed.index.0);
            self.status.wakers.wake(AgentName::Engine);
            work += 1;
        }
        Ok(work + self.consensus.flush(now))
    }

    fn prepare_wait(&mut self, wait: &mut WaitSet) {
        self.consensus.prepare_wait(wait);
    }

    fn on_stop_requested(&mut self) {
        self.is_shutting_down = true;
        self.consensus.handle_stop_requested();
    }

    fn on_stop(&mut self, now: Now) -> Result<bool, Fatal> {
        let committed = LogPosition(self.committed.position);
        let has_all = committed == self.buffer.published_position();
        Ok(self.consensus.may_shut_down(has_all, now))
    }

    fn awaits(&self) -> String {
        let position = self.committed.position;
        let published = self.buffer.published_position().0;
        format!("the commit of {} bytes of the log", published - position)
    }
}

#[cfg(test)]
pub(crate) mod tests;
