//! A node loses and regains leadership, with a real log buffer between its agents.

use super::*;
use crate::sequencer::{BatchLimits, Sequencer, SequencerAgent};
use crate::status::AppliedDigest;
use lockstep_journal::directory::{AcknowledgementPolicy, FormatOptions, OpenOptions, format};
use lockstep_journal::journal::{Journal, StartOptions};
use lockstep_journal::recovery::CommitMode;
use lockstep_journal::storage::MemoryStorage;
use lockstep_journal::{ClusterId, JournalId, LogTail as JournalTail, TimelineId};
use lockstep_runtime::clock::{BatchClock, WallClock};
use lockstep_runtime::counters::{CounterId, Counters};
use std::sync::Mutex;

const NOW: Now = Now { monotonic_ns: 0 };

#[derive(Debug)]
struct FixedClock;

impl WallClock for FixedClock {
    fn now_ns(&self) -> u64 {
        1_000
    }
}

/// The calls that consensus received, and the term that it returns.
#[derive(Default, Debug)]
struct Script {
    term: Option<Term>,
    appended: Vec<(u64, u64)>,
    /// How many batches had been reported when the sequencer was reported as stopped.
    stopped_after: Vec<usize>,
}

#[derive(Debug)]
struct Scripted(Arc<Mutex<Script>>);

impl Consensus for Scripted {
    fn poll_leadership(&mut self) -> Option<Term> {
        self.0.lock().unwrap().term
    }
    fn handle_sequencer_stopped(&mut self) {
        let mut script = self.0.lock().unwrap();
        let reported = script.appended.len();
        script.stopped_after.push(reported);
    }
    fn handle_appended(&mut self, entry: LogEntry) {
        let batch = (entry.term.0, entry.index.0);
        self.0.lock().unwrap().appended.push(batch);
    }
    fn handle_persisted(&mut self, _: u64) {}
    fn poll_commit(&mut self) -> LogEnd {
        LogEnd::default()
    }
}

/// An empty journal with its log buffer in this directory, and its timeline.
pub(crate) fn open_journal(directory: &std::path::Path) -> (Journal<MemoryStorage>, TimelineId) {
    let storage = MemoryStorage::new();
    let options = FormatOptions {
        cluster_id: ClusterId([1; 16]),
        journal_id: JournalId([2; 16]),
        timeline_id: TimelineId([3; 16]),
        segment_data_length: 1 << 20,
        created: 4,
    };
    format(&storage, &options).unwrap();
    let start = StartOptions {
        open: OpenOptions { policy: AcknowledgementPolicy::Durable, allow_volatile: true },
        host: None,
        log_buffer_path: Some(directory.join("buffer")),
        ring_length: 1 << 20,
        ring_length_min: 1 << 20,
        from: JournalTail::EMPTY,
        witness_index: 0,
        held_sequence: u64::MAX,
        has_backup: false,
        commit_mode: CommitMode::SingleNode,
    };
    (Journal::open(&storage, &start).unwrap(), options.timeline_id)
}

/// The sequencer seals one more batch after its leadership was revoked. That batch must be reported
/// before any other writer may use the log, and the next term must continue after it.
#[test]
fn sequencer_stops_before_another_writer_gets_the_log() {
    let memory = tempfile::tempdir().unwrap();
    let (journal, timeline) = open_journal(memory.path());
    let buffer = Arc::clone(&journal.buffer);
    let reader = buffer.reader().unwrap();
    let appender = buffer.appender(timeline).unwrap();
    let counters = Counters::create(&memory.path().join("counters")).unwrap();
    let status = Arc::new(Status::new(AppliedDigest::default(), LogIndex(0)));
    let script = Arc::<Mutex<Script>>::default();
    let leadership = Arc::default();
    let parts = ConsensusParts {
        log: reader,
        buffer,
        status: Arc::clone(&status),
        committed: LogEnd::default(),
        leadership: Arc::clone(&leadership),
        pending_halts: PendingHalts::default(),
        commit_index: counters.counter(CounterId::CommitIndex),
    };
    let mut consensus = parts.into_agent(Scripted(Arc::clone(&script)));
    let clock = BatchClock::new(FixedClock, Timestamp(0));
    let limits = BatchLimits { records_max: 10, bytes_max: 1_000 };
    let status_of_sequencer = Arc::clone(&status);
    let sequencer = Sequencer::new(appender, clock, vec![], limits, status_of_sequencer, &counters);
    let mut sequencer = SequencerAgent::new(sequencer, leadership);
    let decide = |term: Option<u64>| script.lock().unwrap().term = term.map(Term);

    decide(Some(2));
    consensus.do_work(NOW).unwrap();
    assert_eq!(status.leading(), None, "the sequencer has not run yet");
    sequencer.do_work(NOW).unwrap();
    assert_eq!(status.leading(), Some(Term(2)));
    consensus.do_work(NOW).unwrap();
    assert_eq!(script.lock().unwrap().appended, [(2, 1)]);

    // A deadline is due, so the sequencer seals a batch while consensus decides.
    status.set_applied(AppliedDigest::default(), Sequence(0), Some(Timestamp(1)));
    decide(None);
    sequencer.do_work(NOW).unwrap();
    status.set_applied(AppliedDigest::default(), Sequence(0), None);
    for _ in 0..3 {
        consensus.do_work(NOW).unwrap();
        assert!(script.lock().unwrap().stopped_after.is_empty(), "the sequencer may still seal batches");
    }
    sequencer.do_work(NOW).unwrap();
    assert_eq!(status.leading(), None);
    consensus.do_work(NOW).unwrap();
    assert_eq!(script.lock().unwrap().stopped_after, [2]);

    // The node loses term 6 before it can begin it.
    for term in [6, 7] {
        decide(Some(term));
        consensus.do_work(NOW).unwrap();
    }
    for _ in 0..3 {
        sequencer.do_work(NOW).unwrap();
        consensus.do_work(NOW).unwrap();
    }
    sequencer.do_work(NOW).unwrap();
    consensus.do_work(NOW).unwrap();
    let script = script.lock().unwrap();
    assert_eq!(script.appended, [(2, 1), (2, 2), (7, 3)]);
    assert_eq!(script.stopped_after, [2, 2]);
}
