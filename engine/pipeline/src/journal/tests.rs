use super::*;
use crate::status::AppliedDigest;
use lockstep_journal::directory::{AcknowledgementPolicy, FormatOptions, OpenOptions, format};
use lockstep_journal::journal::{Journal, StartOptions};
use lockstep_journal::recovery::CommitMode;
use lockstep_journal::storage::{DirectStorage, MemoryStorage};
use lockstep_journal::{Appender, ClusterId, JournalId, LogTail, SealFields, TimelineId};
use lockstep_record::LogIndex;
use lockstep_record::command::DayClose;
use lockstep_runtime::counters::read_counter;
use tempfile::TempDir;

const SEGMENT_LENGTH: u64 = 1 << 20;
const NOW: Now = Now { monotonic_ns: 0 };

/// An empty journal whose log buffer is in `directory`.
fn journal<S: Storage>(storage: &S, directory: &TempDir) -> Journal<S> {
    let options = FormatOptions {
        cluster_id: ClusterId([1; 16]),
        journal_id: JournalId([2; 16]),
        timeline_id: TimelineId([3; 16]),
        segment_data_length: SEGMENT_LENGTH,
        created: 4,
    };
    format(storage, &options).unwrap();
    let start = StartOptions {
        open: OpenOptions { policy: AcknowledgementPolicy::Durable, allow_volatile: true },
        host: None,
        log_buffer_path: Some(directory.path().join("buffer")),
        ring_length: SEGMENT_LENGTH,
        ring_length_min: SEGMENT_LENGTH,
        from: LogTail::EMPTY,
        witness_index: 0,
        held_sequence: u64::MAX,
        has_backup: false,
        commit_mode: CommitMode::SingleNode,
    };
    Journal::open(storage, &start).unwrap()
}

fn agent<S: Storage>(journal: &Journal<S>, counters: &Counters) -> JournalAgent<S> {
    let status = Arc::new(Status::new(AppliedDigest::default(), LogIndex(0)));
    let buffer = Arc::clone(&journal.buffer);
    JournalAgent::new(journal.writer(), buffer, status, counters)
}

fn seal(appender: &mut Appender) {
    let tail = *appender.tail();
    appender.seal(&SealFields {
        kind: 1,
        term: 1,
        index: tail.index + 1,
        first_sequence: tail.next_sequence,
        timestamp: tail.timestamp + 1,
        commit_index: 0,
        digest_index: 0,
        digest: 0,
        feature_set_version: 0,
    });
}

/// Regression: with `replicated` and little load, the journal writes every 50 ms, and a truncation
/// takes three writer cycles. A follower therefore accepted no batches for 150 ms, and clients
/// waited if the quorum needed it.
#[test]
fn truncation_does_not_wait_for_write_timer() {
    let directory = tempfile::tempdir().unwrap();
    let journal = journal(&MemoryStorage::new(), &directory);
    let buffer = Arc::clone(&journal.buffer);
    let mut follower = buffer.follower().unwrap();
    let mut appender = buffer.appender(journal.directory.meta().timeline_id).unwrap();
    let counters = Counters::create(&directory.path().join("counters")).unwrap();
    let mut agent = agent(&journal, &counters);
    agent.status.set_may_defer_writes(true);
    let mut preparer = journal.preparer();
    while preparer.do_work() > 0 {}
    let mut ends = Vec::new();
    for _ in 0..2 {
        appender.begin(0).unwrap();
        seal(&mut appender);
        ends.push(*appender.tail());
    }
    appender.deactivate();
    follower.resume().unwrap();
    agent.do_work(NOW).unwrap();
    follower.truncate(&ends[0]).unwrap();
    // The clock does not advance.
    let mut cycles = 0;
    while !follower.poll_truncated() {
        agent.do_work(NOW).unwrap();
        cycles += 1;
        assert!(cycles < 20, "the truncation is stalled");
    }
    assert_eq!(follower.tail(), &ends[0]);
}

/// Regression: three nodes with `replicated` received 300 orders a second. Each writer cycle, one
/// per 50 ms, found 4 KiB more, so the writer assumed high load and waited for 256 KiB. Nothing was
/// written for three seconds, all nodes reported a hung disk, and leadership moved.
#[test]
fn deferred_writes_meet_deadline_at_every_rate() {
    const MS: u64 = 1_000_000;
    for records in [1, 8, 64] {
        let directory = tempfile::tempdir().unwrap();
        let journal = journal(&MemoryStorage::new(), &directory);
        let buffer = Arc::clone(&journal.buffer);
        let mut appender = buffer.appender(journal.directory.meta().timeline_id).unwrap();
        let counters = Counters::create(&directory.path().join("counters")).unwrap();
        let mut agent = agent(&journal, &counters);
        agent.status.set_may_defer_writes(true);
        let mut preparer = journal.preparer();
        while preparer.do_work() > 0 {}
        let record = lockstep_config::definition::record(&DayClose { _reserved: 0 }, &[], "test");
        let mut ends = Vec::new();
        for ms in 0..400 {
            appender.begin(records * record.len()).unwrap();
            for _ in 0..records {
                appender.push(&record).unwrap();
            }
            seal(&mut appender);
            ends.push(buffer.published_position());
            let monotonic_ns = 1_000 * MS + ms * MS;
            agent.do_work(Now { monotonic_ns }).unwrap();
            // One period until the write, and one until the journal polls for its completion.
            if let Some(due) = ms.checked_sub(2 * LAZY_NS / MS) {
                let durable = buffer.durable_position();
                assert!(durable >= ends[due as usize], "{records} records, {ms} ms");
            }
        }
    }
}

#[test]
fn only_a_write_that_completes_late_counts_as_slow() {
    let directory = tempfile::tempdir().unwrap();
    let journal = journal(&MemoryStorage::new(), &directory);
    let buffer = Arc::clone(&journal.buffer);
    let mut appender = buffer.appender(journal.directory.meta().timeline_id).unwrap();
    let counters = Counters::create(&directory.path().join("counters")).unwrap();
    let mut agent = agent(&journal, &counters);
    let mut preparer = journal.preparer();
    while preparer.do_work() > 0 {}
    let mut monotonic_ns = 0;
    for (duration_ns, slow_writes) in [(SLOW_WRITE_NS, 0), (SLOW_WRITE_NS + 1, 1), (1, 1)] {
        // An idle time is no slow write.
        monotonic_ns += 10 * SLOW_WRITE_NS;
        appender.begin(0).unwrap();
        seal(&mut appender);
        while buffer.durable_position() < buffer.published_position() {
            agent.do_work(Now { monotonic_ns }).unwrap();
            monotonic_ns += duration_ns * agent.writer.unfinished().in_flight as u64;
        }
        assert_eq!(counters.counter(CounterId::JournalSlowWrites).get(), slow_writes);
    }
}

/// Regression: at peak rate a venue stalled for one to three seconds because the next segment was
/// not ready, and no counter showed it.
#[test]
fn segment_stall_is_counted_until_segment_is_ready() {
    let directory = tempfile::tempdir().unwrap();
    let storage = DirectStorage::create(&directory.path().join("journal")).unwrap();
    let journal = journal(&storage, &directory);
    let buffer = Arc::clone(&journal.buffer);
    let mut appender = buffer.appender(journal.directory.meta().timeline_id).unwrap();
    let mut preparer = journal.preparer();
    let path = directory.path().join("counters");
    let counters = Counters::create(&path).unwrap();
    let stalls = || read_counter(&path, CounterId::JournalStalls).unwrap();
    let mut agent = agent(&journal, &counters);
    let record = lockstep_config::definition::record(&DayClose { _reserved: 0 }, &[], "test");
    let body = record.repeat(1000);

    // More than fits into the only segment.
    while stalls() == 0 {
        if appender.begin(body.len()).is_ok() {
            for record in body.chunks(record.len()) {
                appender.push(record).unwrap();
            }
            seal(&mut appender);
        }
        agent.do_work(NOW).unwrap();
        let durable = buffer.durable_position();
        assert!(durable.0 <= SEGMENT_LENGTH, "wrote beyond the last segment");
    }
    let awaited = agent.awaits();
    assert!(awaited.ends_with(" bytes to write, 0 writes in flight"), "{awaited}");
    assert!(!awaited.contains(" 0 bytes"), "{awaited}");
    while preparer.do_work() > 0 {}
    let waited = stalls();
    while buffer.durable_position() < buffer.published_position() {
        agent.do_work(NOW).unwrap();
    }
    assert!(buffer.durable_position().0 > SEGMENT_LENGTH);
    let changes = read_counter(&path, CounterId::SegmentChanges).unwrap();
    assert_eq!(changes, 1);
    assert_eq!(stalls(), waited);
    let nothing = "the disk: 0 bytes to write, 0 writes in flight";
    assert_eq!(agent.awaits(), nothing);
}
