//! Consensus: decides which batches are committed, and whether this node may append to the log.
//!
//! Its caller reports what was appended and stored. `Solo` is for a node that runs alone, and `group` for a member of a
//! group.

use lockstep_api::config::AcknowledgePolicy;
use lockstep_journal::BatchView;
use lockstep_record::command::StartTimeline;
use lockstep_record::{LogIndex, Term};
use lockstep_runtime::agent::Now;
use lockstep_runtime::fatal::Fatal;
use std::time::Duration;

/// A batch of the log as consensus sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogEntry {
    pub term: Term,
    pub end: LogEnd,
}

/// The end of a batch in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LogEnd {
    pub index: LogIndex,
    /// Log position after the batch.
    pub position: u64,
}

/// A node without peers needs only the methods without a body. A duty cycle calls the methods in this order.
pub trait Consensus {
    /// Gives consensus a batch in the log buffer, to send it to other nodes. [`Self::handle_appended`] follows.
    #[inline]
    fn handle_batch(&mut self, batch: &BatchView<'_>) {
        let _ = batch;
    }
    /// Reports a batch in the log buffer.
    fn handle_appended(&mut self, entry: LogEntry);
    /// Reports the time, and handles messages of peers. Returns the amount of work.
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
    /// Returns a record about the group which the sequencer must write next, in a batch of its own. Only a leader has one.
    #[inline]
    fn poll_order(&mut self) -> Option<Vec<u8>> {
        None
    }
    /// Returns the record with which a new leader must begin, if acknowledged batches may have been lost before the end of its log.
    /// Call it once for each term.
    fn poll_timeline(&mut self) -> Option<StartTimeline> {
        None
    }
    /// Returns where a new leader continues the log. `told` is the end of the last batch that [`Self::handle_appended`]
    /// got; the group may have dropped it since.
    fn log_end(&self, told: LogEnd) -> LogEnd {
        told
    }
    /// Reports that all bytes before `position` are on stable storage.
    fn handle_persisted(&mut self, position: u64);
    /// The end of the committed log. It never goes back.
    fn poll_commit(&mut self) -> LogEnd;
    /// Sends the messages that the calls before have caused. Returns how many.
    #[inline]
    fn flush(&mut self, now: Now) -> usize {
        let _ = now;
        0
    }
    /// The node stops cleanly. A member of a group takes no further batches, and hands leadership over.
    fn handle_stop_requested(&mut self) {}
    /// While the node stops: whether the sequencer must stop before its work is done, because another node leads now.
    fn gives_up(&mut self) -> bool {
        false
    }
    /// While the node stops, after sequencer and journal: whether the other nodes need nothing more of this one.
    /// `has_committed_all`: no batch in the log waits for its commit.
    fn may_end(&mut self, has_committed_all: bool, now: Now) -> bool {
        let _ = now;
        has_committed_all
    }
    /// See [`lockstep_runtime::agent::Agent::park`].
    fn park(&mut self, timeout: Duration) -> bool {
        let _ = timeout;
        false
    }
}

/// The most batches for which `Solo` waits one by one. If there are more, the newest two count as one: this delays a
/// commit, but never makes it wrong.
const IN_FLIGHT_MAX: usize = 4096;

/// A node that runs alone. A batch is committed when it is stored as the acknowledgement policy demands.
#[derive(Debug)]
pub struct Solo {
    term: Term,
    policy: AcknowledgePolicy,
    in_flight: std::collections::VecDeque<LogEnd>,
    persisted: u64,
    committed: LogEnd,
    timeline: Option<StartTimeline>,
}

impl Solo {
    /// `committed`: the end of the recovered log. All of it is on stable storage.
    pub fn new(term: Term, policy: AcknowledgePolicy, committed: LogEnd) -> Self {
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

    fn handle_appended(&mut self, LogEntry { term, end }: LogEntry) {
        assert_eq!(term, self.term, "a batch of another term");
        assert!(end.index.0 > self.committed.index.0 && end.position > self.committed.position);
        match self.policy {
            AcknowledgePolicy::Local | AcknowledgePolicy::Replicated => self.committed = end,
            AcknowledgePolicy::Durable => {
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

    fn entry(term: u64, index: u64, position: u64) -> LogEntry {
        LogEntry {
            term: Term(term),
            end: end(index, position),
        }
    }

    fn end(index: u64, position: u64) -> LogEnd {
        LogEnd {
            index: LogIndex(index),
            position,
        }
    }

    #[test]
    fn durable_commits_what_is_persisted_whole() {
        let mut solo = Solo::new(Term(3), AcknowledgePolicy::Durable, end(7, 1000));
        assert_eq!(solo.poll_leadership(), Some(Term(3)));
        solo.handle_appended(entry(3, 8, 1320));
        solo.handle_appended(entry(3, 9, 1640));
        assert_eq!(solo.poll_commit(), end(7, 1000));
        solo.handle_persisted(1319);
        assert_eq!(
            solo.poll_commit(),
            end(7, 1000),
            "half a batch is not committed"
        );
        solo.handle_persisted(1400);
        assert_eq!(solo.poll_commit(), end(8, 1320));
        solo.handle_persisted(1640);
        assert_eq!(solo.poll_commit(), end(9, 1640));
    }

    #[test]
    fn local_commits_what_is_appended() {
        let mut solo = Solo::new(Term(1), AcknowledgePolicy::Local, end(0, 0));
        solo.handle_appended(entry(1, 1, 320));
        assert_eq!(solo.poll_commit(), end(1, 320));
    }

    /// There are more batches in flight than `Solo` remembers. Commits may come later, but must never be wrong.
    #[test]
    fn overflow_only_merges() {
        let mut solo = Solo::new(Term(1), AcknowledgePolicy::Durable, end(0, 0));
        let last = IN_FLIGHT_MAX as u64 + 10;
        for i in 1..=last {
            solo.handle_appended(entry(1, i, i * 64));
        }
        solo.handle_persisted(last * 64);
        assert_eq!(solo.poll_commit(), end(last, last * 64));
    }
}
