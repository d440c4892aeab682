//! A node's index of its log: the term of each batch, and the end positions of the newest batches.
//! It has no payload.

use crate::{LogEnd, LogEntry, LogIndex, Term};
use std::collections::VecDeque;

/// Consecutive batches of one term.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Run {
    first: u64,
    term: u64,
}

/// Batches `oldest..=last`. Index 0 is the empty log and has term 0.
#[derive(Clone, Debug)]
pub(crate) struct Log {
    /// Ascending. The first run begins at `oldest`.
    runs: Vec<Run>,
    /// The oldest batch whose term is known; 0 if the log is known from its beginning.
    oldest: u64,
    last: u64,
    /// End positions of the batches `ends_first..=last`: all that are not yet both committed and
    /// stored.
    ends: VecDeque<u64>,
    ends_first: u64,
    /// The last batch on stable storage.
    stored: u64,
}

/// The number of end positions that fit without a new allocation.
const ENDS_CAPACITY: usize = 4096;

impl Log {
    /// `terms`: the first batch of each term, ascending. The first entry is the oldest batch whose term is known. It is
    /// empty for an empty log. `last` must be on stable storage.
    pub fn new(terms: &[(LogIndex, Term)], last: LogEnd) -> Self {
        let runs: Vec<_> = terms.iter().map(|(index, term)| Run { first: index.0, term: term.0 }).collect();
        let ascends = |pair: &[Run]| pair[0].first < pair[1].first && pair[0].term < pair[1].term;
        assert!(runs.windows(2).all(ascends), "terms do not ascend");
        let oldest = runs.first().map_or(0, |run| run.first);
        assert!(oldest <= last.index.0 && runs.is_empty() == (last.index.0 == 0));
        assert!(runs.last().is_none_or(|run| run.first <= last.index.0));
        Self {
            runs,
            oldest: if oldest == 1 { 0 } else { oldest },
            last: last.index.0,
            ends: VecDeque::with_capacity(ENDS_CAPACITY),
            ends_first: last.index.0 + 1,
            stored: last.index.0,
        }
    }

    pub fn last(&self) -> u64 {
        self.last
    }

    pub fn last_term(&self) -> u64 {
        self.runs.last().map_or(0, |run| run.term)
    }

    pub fn stored(&self) -> u64 {
        self.stored
    }

    /// The oldest batch that can be sent. An append also carries the term of the preceding batch,
    /// so that term must be known.
    pub fn first_to_send(&self) -> u64 {
        self.oldest + 1
    }

    /// `None` if the index is outside the known range.
    #[inline]
    pub fn term(&self, index: u64) -> Option<u64> {
        if index == 0 {
            return (self.oldest == 0).then_some(0);
        }
        if index < self.oldest || index > self.last {
            return None;
        }
        Some(self.runs[self.run_of(index)].term)
    }

    /// The last batch of the term that `index` belongs to.
    pub fn end_of_term_of(&self, index: u64) -> u64 {
        let next = self.runs.get(self.run_of(index) + 1);
        next.map_or(self.last, |run| run.first - 1)
    }

    fn run_of(&self, index: u64) -> usize {
        match self.runs.last() {
            Some(run) if run.first <= index => self.runs.len() - 1,
            _ => self.runs.partition_point(|run| run.first <= index) - 1,
        }
    }

    /// Adds the next batch, which is in the log buffer.
    pub fn push(&mut self, entry: LogEntry) {
        assert_eq!(entry.index.0, self.last + 1, "a batch is missing");
        assert!(entry.term.0 >= self.last_term(), "the term decreased");
        if entry.term.0 > self.last_term() {
            self.runs.push(Run { first: entry.index.0, term: entry.term.0 });
        }
        if let Some(end) = self.ends.back() {
            assert!(*end < entry.position, "the log position decreased");
        }
        self.last = entry.index.0;
        self.ends.push_back(entry.position);
    }

    /// Removes all batches after `index`.
    pub fn truncate(&mut self, index: u64) {
        assert!(index + 1 >= self.ends_first && index <= self.last);
        while self.runs.last().is_some_and(|run| run.first > index) {
            self.runs.pop();
        }
        self.ends.truncate((index + 1 - self.ends_first) as usize);
        self.last = index;
        self.stored = self.stored.min(index);
    }

    /// Records that all bytes before `position` are on stable storage. Returns whether the stored
    /// index has advanced.
    pub fn store(&mut self, position: u64) -> bool {
        let before = self.stored;
        while self.stored < self.last {
            let end = self.ends[(self.stored + 1 - self.ends_first) as usize];
            if end > position {
                break;
            }
            self.stored += 1;
        }
        self.stored != before
    }

    /// Returns the end of batch `index`, which is now committed. Discards end positions that are no
    /// longer needed.
    pub fn commit(&mut self, index: u64) -> LogEnd {
        let end = LogEnd { index: LogIndex(index), position: self.ends[(index - self.ends_first) as usize] };
        let done = index.min(self.stored);
        // One end is kept, to check the position of the next batch.
        while self.ends_first < done {
            self.ends.pop_front();
            self.ends_first += 1;
        }
        end
    }

    /// Prepends the terms of older batches, which can be sent from the archive. `terms`: the first
    /// batch of each term, ascending, as for [`Self::new`].
    pub fn prepend_terms(&mut self, terms: &[(LogIndex, Term)]) {
        let Some(known) = self.runs.first().copied().filter(|_| self.oldest != 0) else {
            return;
        };
        let older = terms.iter().map(|(index, term)| Run { first: index.0, term: term.0 });
        let mut runs: Vec<_> = older.filter(|run| run.first < known.first).collect();
        let Some(oldest) = runs.first().map(|run| run.first) else {
            return;
        };
        let continues = runs.last().is_some_and(|last| last.term == known.term);
        runs.extend(self.runs.iter().skip(usize::from(continues)));
        self.runs = runs;
        self.oldest = if oldest == 1 { 0 } else { oldest };
    }

    /// Records that batches before `first` can no longer be sent, because their segments were
    /// removed.
    pub fn trim(&mut self, first: u64) {
        if first <= self.oldest.max(1) || first > self.last {
            return;
        }
        let run = self.run_of(first);
        self.runs.drain(..run);
        self.runs[0].first = first;
        self.oldest = first;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: u64, term: u64) -> LogEntry {
        LogEntry { index: LogIndex(index), term: Term(term), position: index * 100 }
    }

    fn log() -> Log {
        let end = LogEnd { index: LogIndex(6), position: 600 };
        let terms = [(1, 1), (4, 3)].map(|(index, term)| (LogIndex(index), Term(term)));
        let mut log = Log::new(&terms, end);
        log.push(entry(7, 3));
        log.push(entry(8, 5));
        log.push(entry(9, 5));
        log
    }

    #[test]
    fn each_batch_has_its_term() {
        let log = log();
        let terms: Vec<_> = (0..11).map(|index| log.term(index)).collect();
        let expected = [0, 1, 1, 1, 3, 3, 3, 3, 5, 5].map(Some);
        assert_eq!(terms[..10], expected);
        assert_eq!(terms[10], None);
        assert_eq!([1, 5, 8].map(|i| log.end_of_term_of(i)), [3, 7, 9]);
    }

    #[test]
    fn only_whole_batches_are_stored() {
        let mut log = log();
        assert!(!log.store(699));
        assert!(log.store(899));
        assert_eq!(log.stored(), 8);
    }

    #[test]
    fn truncation_lowers_stored_index() {
        let mut log = log();
        log.store(900);
        log.truncate(7);
        assert_eq!((log.last(), log.last_term(), log.stored()), (7, 3, 7));
        log.push(entry(8, 9));
        assert_eq!((log.term(8), log.stored()), (Some(9), 7));
    }

    /// The leader's own disk may be the slowest, so the end of a batch is kept until it is both
    /// committed and stored.
    #[test]
    fn a_batch_may_be_committed_before_it_is_stored() {
        let mut log = log();
        assert_eq!(log.commit(9).position, 900);
        assert!(log.store(800));
        assert_eq!(log.stored(), 8);
        log.push(entry(10, 5));
        assert_eq!(log.commit(10).position, 1000);
    }

    #[test]
    fn prepends_terms_of_archived_batches() {
        let whole = log();
        let terms = [(1, 1), (4, 3)].map(|(index, term)| (LogIndex(index), Term(term)));
        for trimmed in 2..=6 {
            let mut log = log();
            log.trim(trimmed);
            assert_eq!(log.first_to_send(), trimmed + 1);
            log.prepend_terms(&terms);
            assert_eq!(log.first_to_send(), 1, "{trimmed}");
            let terms = |log: &Log| (0..=9).map(|index| log.term(index)).collect::<Vec<_>>();
            assert_eq!(terms(&log), terms(&whole), "{trimmed}");
        }
    }

    #[test]
    fn trim_keeps_term_of_preceding_batch() {
        let mut log = log();
        log.trim(5);
        assert_eq!((log.term(4), log.term(5), log.term(8)), (None, Some(3), Some(5)));
        assert_eq!(log.first_to_send(), 6);
        assert_eq!(log.term(0), None);
    }
}
