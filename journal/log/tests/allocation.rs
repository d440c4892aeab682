//! The hot path allocates nothing: append, seal, read and write to disk, checked with a counting allocator.

use lockstep_journal::directory::{AcknowledgementPolicy, FormatOptions, OpenOptions, format};
use lockstep_journal::recovery::CommitMode;
use lockstep_journal::storage::DirectStorage;
use lockstep_journal::{Journal, LogTail, RING_LENGTH_MIN, SealFields, StartOptions};
use lockstep_test_support::thread_allocations;

#[test]
fn append_read_and_write_allocate_nothing() {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let ring = tempfile::tempdir().unwrap();
    let storage = DirectStorage::open(directory.path()).unwrap();
    let length = 8 << 20;
    let options = FormatOptions { segment_data_length: length, ..FormatOptions::new_cluster(0).unwrap() };
    format(&storage, &options).unwrap();
    let policy = AcknowledgementPolicy::Local;
    let options = StartOptions {
        open: OpenOptions { policy, allow_volatile: true },
        host: None,
        log_buffer_path: Some(ring.path().join("log")),
        ring_length: RING_LENGTH_MIN,
        ring_length_min: RING_LENGTH_MIN,
        from: LogTail::EMPTY,
        witness_index: 0,
        held_sequence: u64::MAX,
        has_backup: false,
        commit_mode: CommitMode::SingleNode,
    };
    let journal = Journal::open(&storage, &options).unwrap();
    let mut reader = journal.buffer.reader().unwrap();
    let mut appender = journal.buffer.appender(journal.directory.meta().timeline_id).unwrap();
    let mut writer = journal.writer();
    let mut preparer = journal.preparer();
    while preparer.do_work() > 0 {}
    let mut cycle = |records: usize, drain: bool| {
        while appender.begin(64 * records).is_err() {
            writer.do_work().unwrap();
        }
        for _ in 0..records {
            appender.push(&[7; 64]).unwrap();
        }
        let tail = *appender.tail();
        let published = appender.seal(&SealFields {
            kind: 1,
            term: 1,
            index: tail.index + 1,
            first_sequence: tail.next_sequence,
            timestamp: tail.timestamp + 1,
            commit_index: tail.index,
            digest_index: 0,
            digest: 0,
            feature_set_version: 0,
        });
        while writer.do_work().unwrap() > 0 || (drain && !writer.is_drained()) {}
        journal.buffer.publish_commit(published.index, published.end());
        let batch = reader.next_committed().unwrap();
        assert_eq!(batch.header.record_count as usize, records);
    };
    // Warm up: create the ring of completions, and let an idle cycle open the next segment.
    (0..100).for_each(|_| cycle(3, true));
    let before = thread_allocations();
    for round in 0..1000 {
        cycle(round % 50, false);
    }
    assert_eq!(thread_allocations() - before, 0);
    assert!(journal.buffer.published_position().0 > RING_LENGTH_MIN, "more than a lap");
    assert!(journal.buffer.published_position().0 < length, "no rotation: that may allocate");
}
