//! Consensus: decides which batches are committed, and whether this node may append to the log.
//!
//! The caller reports appended and persisted batches. [`Solo`] implements the trait for a
//! standalone node, `lockstep_cluster` for a node of a cluster.

use lockstep_config::AcknowledgementPolicy;
use lockstep_journal::BatchView;
use lockstep_net::WaitSet;
use lockstep_record::Term;
use lockstep_record::command::StartTimeline;
use lockstep_runtime::agent::Now;
use lockstep_runtime::fatal::Fatal;

pub use lockstep_raft::{LogEnd, LogEntry};

/// A standalone node needs only the required methods. A duty cycle calls the methods in declaration
/// order.
pub trait Consensus {
    /// Passes a batch in the log buffer for replication. [`Self::handle_appended`] follows.
    #[inline]
    fn handle_batch(&mut self, batch: &BatchView<'_>) {
        let _ = batch;
    }
    /// Reports a batch in the log buffer.
    fn handle_appended(&mut self, entry: LogEntry);
    /// Advances time and handles messages from peers. Returns the work count.
    #[inline]
    fn do_work(&mut self, now: Now) -> Result<usize, Fatal> {
        let _ = now;
        Ok(0)
    }
    /// Returns the term in which this node may append, or `None` if it does not lead. When it changes, the caller first
    /// stops the sequencer and calls [`Self::handle_sequencer_stopped`].
    fn poll_leadership(&mut self) -> Option<Term>;
    /// Reports that the sequencer appends nothing more in its old term, and that all its batches were reported.
    fn handle_sequencer_stopped(&mut self);
    /// Returns a membership record that the sequencer must write next, in a batch of its own. Only
    /// a leader has one.
    #[inline]
    fn poll_proposal(&mut self) -> Option<Vec<u8>> {
        None
    }
    /// Returns the record with which a new leader must begin, if acknowledged batches may have been lost before the end
    /// of its log. Call it once for each term.
    fn poll_timeline(&mut self) -> Option<StartTimeline> {
        None
    }
    /// Returns where a new leader continues the log. `appended` is the end of the last batch passed
    /// to [`Self::handle_appended`]; the log may have been truncated since.
    fn log_end(&self, appended: LogEnd) -> LogEnd {
        appended
    }
    /// Reports that all bytes before `position` are on stable storage.
    fn handle_persisted(&mut self, position: u64);
    /// The end of the committed log. It never decreases.
    fn poll_commit(&mut self) -> LogEnd;
    /// Sends the messages queued by the preceding calls. Returns their number.
    #[inline]
    fn flush(&mut self, now: Now) -> usize {
        let _ = now;
        0
    }
    /// Starts a graceful shutdown. A cluster node accepts no further batches and transfers
    /// leadership.
    fn handle_stop_requested(&mut self) {}
    /// During shutdown: whether the sequencer must stop without draining its input, because another
    /// node now leads.
    fn must_abandon_input(&mut self) -> bool {
        false
    }
    /// During shutdown, after the sequencer and journal have stopped: whether the peers no longer
    /// need this node. `has_committed_all`: no batch in the log is uncommitted.
    fn may_shut_down(&mut self, has_committed_all: bool, now: Now) -> bool {
        let _ = now;
        has_committed_all
    }
    /// See [`lockstep_runtime::agent::Agent::prepare_wait`].
    fn prepare_wait(&mut self, wait: &mut WaitSet) {
        let _ = wait;
    }
}

/// Most uncommitted batches that `Solo` tracks individually. Beyond that, the newest two are
/// merged, which delays a commit but is safe.
const IN_FLIGHT_MAX: usize = 4096;

/// Consensus of a standalone node. A batch is committed once it is stored as the acknowledgement
/// policy requires.
#[derive(Debug)]
pub struct Solo {
    term: Term,
    policy: AcknowledgementPolicy,
    in_flight: std::collections::VecDeque<LogEnd>,
    persisted: u64,
    committed: LogEnd,
    timeline: Option<StartTimeline>,
}

impl Solo {
    /// `committed`: the end of the recovered log. All of it is on stable storage.
    pub fn new(term: Term, policy: AcknowledgementPolicy, committed: LogEnd) -> Self {
        Self {
            term,
            policy,
            in_flight: std::collections::VecDeque::with_capacity(IN_FLIGHT_MAX),
            persisted: committed.position,
            committed,
            timeline: None,
        }
    }

    /// Begins the term with this record.
    pub fn with_timeline(self, timeline: Option<StartTimeline>) -> Self {
        Self { timeline, ..self }
    }
}

impl Consensus for Solo {
    fn poll_timeline(&mut self) -> Option<StartTimeline> {
        self.timeline.take()
    }

    fn poll_leadership(&mut self) -> Option<Term> {
        Some(self.term)
    }

    fn handle_sequencer_stopped(&mut self) {}

    #[inline]
    fn handle_appended(&mut self, entry: LogEntry) {
        let term = entry.term;
        let end = entry.end();
        assert_eq!(term, self.term, "a batch of another term");
        assert!(end.index.0 > self.committed.index.0 && end.position > self.committed.position);
        match self.policy {
            AcknowledgementPolicy::Local | AcknowledgementPolicy::Replicated => self.committed = end,
            AcknowledgementPolicy::Durable => {
                if self.in_flight.len() == IN_FLIGHT_MAX {
                    self.in_flight.pop_back();
                }
                self.in_flight.push_back(end);
            }
        }
    }

    fn handle_persisted(&mut self, position: u64) {
        assert!(position >= self.persisted, "stable storage went backwards");
        self.persisted = position;
    }

    #[inline]
    fn poll_commit(&mut self) -> LogEnd {
        while let Some(end) = self.in_flight.front() {
            if end.position > self.persisted {
                break;
            }
            self.committed = *end;
            self.in_flight.pop_front();
        }
        self.committed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_record::LogIndex;

    fn entry(term: u64, index: u64, position: u64) -> LogEntry {
        LogEntry { term: Term(term), index: LogIndex(index), position }
    }

    fn end(index: u64, position: u64) -> LogEnd {
        LogEnd { index: LogIndex(index), position }
    }

    #[test]
    fn durable_commits_only_fully_persisted_batches() {
        let mut solo = Solo::new(Term(3), AcknowledgementPolicy::Durable, end(7, 1000));
        assert_eq!(solo.poll_leadership(), Some(Term(3)));
        solo.handle_appended(entry(3, 8, 1320));
        solo.handle_appended(entry(3, 9, 1640));
        assert_eq!(solo.poll_commit(), end(7, 1000));
        solo.handle_persisted(1319);
        assert_eq!(solo.poll_commit(), end(7, 1000), "half a batch is not committed");
        solo.handle_persisted(1400);
        assert_eq!(solo.poll_commit(), end(8, 1320));
        solo.handle_persisted(1640);
        assert_eq!(solo.poll_commit(), end(9, 1640));
    }

    #[test]
    fn local_commits_on_append() {
        let mut solo = Solo::new(Term(1), AcknowledgementPolicy::Local, end(0, 0));
        solo.handle_appended(entry(1, 1, 320));
        assert_eq!(solo.poll_commit(), end(1, 320));
    }

    /// With more batches in flight than `Solo` tracks, commits may be late but must never be wrong.
    #[test]
    fn overflow_only_merges() {
        let mut solo = Solo::new(Term(1), AcknowledgementPolicy::Durable, end(0, 0));
        let last = IN_FLIGHT_MAX as u64 + 10;
        for i in 1..=last {
            solo.handle_appended(entry(1, i, i * 64));
        }
        solo.handle_persisted(last * 64);
        assert_eq!(solo.poll_commit(), end(last, last * 64));
    }
}
