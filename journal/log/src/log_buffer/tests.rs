use super::*;
use crate::batch::BatchView;
use crate::primitives::position::batch_length;
use crate::{BatchError, TimelineId};
use proptest::prelude::*;
use std::assert_matches;
use tempfile::TempDir;

const SEGMENT: u64 = 256 << 10;

fn options(directory: &TempDir) -> LogBufferOptions {
    crate::testing::log_buffer_options(directory, SEGMENT)
}

fn create() -> (TempDir, Arc<LogBuffer>) {
    let directory = tempfile::tempdir().unwrap();
    let buffer = LogBuffer::create(&options(&directory), &LogTail::EMPTY, &[]).unwrap();
    (directory, buffer)
}

/// The fields that continue the appender's tail.
fn next_fields(appender: &Appender) -> SealFields {
    let tail = appender.tail();
    SealFields {
        kind: 1,
        term: tail.term.max(1),
        index: tail.index + 1,
        first_sequence: tail.next_sequence,
        timestamp: tail.timestamp + 1,
        commit_index: tail.index,
        digest_index: 0,
        digest: 0,
        feature_set_version: 1,
    }
}

fn append(appender: &mut Appender, record: &[u8]) -> Published {
    appender.begin(record.len()).unwrap();
    appender.push(record).unwrap();
    let fields = next_fields(appender);
    appender.seal(&fields)
}

#[test]
fn a_batch_reads_back_verified_and_the_chain_holds() {
    let (_directory, buffer) = create();
    let mut reader = buffer.reader().unwrap();
    let mut appender = buffer.appender(TimelineId([3; 16])).unwrap();
    let mut tail = LogTail::EMPTY;
    for n in 1..=10u8 {
        let published = append(&mut appender, &[n; 48]);
        assert_eq!(published.index, u64::from(n));
        assert!(reader.next_committed().is_none(), "not committed yet");
        buffer.publish_commit(published.index, published.end());
        let batch = reader.next_committed().unwrap();
        assert_eq!(batch.body(), [n; 48]);
        assert_eq!(batch.body().as_ptr() as usize % 8, 0);
        let verified = BatchView::verified(batch.bytes(), batch.position).unwrap();
        verified.header.follows(&tail, ClusterId([1; 16])).unwrap();
        tail = LogTail::after(&verified.header, batch.position);
    }
    assert_eq!(&tail, appender.tail());
    assert!(reader.next_published().is_none());
}

#[test]
fn erase_zeroes_open_batch() {
    let (directory, buffer) = create();
    let mut reader = buffer.reader().unwrap();
    let mut appender = buffer.appender(TimelineId::ZERO).unwrap();
    let first = append(&mut appender, &[1; 8]);
    appender.begin(8192).unwrap();
    for _ in 0..1024 {
        appender.push(&[0xff; 8]).unwrap();
    }
    assert_eq!((appender.record_count(), appender.body_length()), (1024, 8192));
    assert_eq!(appender.push(&[0xff; 8]), Err(BatchFull));
    appender.erase();
    assert_eq!(appender.tail().index, 1);
    let file = std::fs::read(directory.path().join("buffer")).unwrap();
    let tail_offset = 4096 + first.end().0 as usize;
    assert!(crate::primitives::bytes::all_zero(&file[tail_offset..]));
    append(&mut appender, &[2; 8]);
    assert_eq!(reader.next_published().unwrap().body(), [1; 8]);
    assert_eq!(reader.next_published().unwrap().body(), [2; 8]);
}

#[test]
fn slow_consumer_or_disk_causes_backpressure() {
    let (_directory, buffer) = create();
    let mut reader = buffer.reader().unwrap();
    let mut appender = buffer.appender(TimelineId::ZERO).unwrap();
    let record = [9; 4096];
    let mut appended = 0;
    while appender.begin(record.len()).is_ok() {
        appender.push(&record).unwrap();
        let fields = next_fields(&appender);
        appender.seal(&fields);
        appended += 1;
    }
    let per_segment = SEGMENT / batch_length(4096);
    assert_eq!(appended, RING_LENGTH_MIN / SEGMENT * per_segment, "fills the ring");
    buffer.publish_durable(buffer.published_position());
    assert_eq!(appender.begin(record.len()), Err(Full), "the consumer still holds its bytes");
    let mut read = 0;
    while let Some(batch) = reader.next_published() {
        BatchView::verified(batch.bytes(), batch.position).unwrap();
        read += 1;
    }
    assert_eq!(read, appended);
    appender.begin(record.len()).unwrap();
}

#[test]
fn durable_block_is_not_overwritten() {
    let (_directory, buffer) = create();
    let mut appender = buffer.appender(TimelineId::ZERO).unwrap();
    append(&mut appender, &[1; 8]);
    buffer.publish_durable(buffer.published_position());
    let mut last = LogPosition(0);
    while appender.begin(4096 - 192).is_ok() {
        let fields = next_fields(&appender);
        last = appender.seal(&fields).end();
    }
    // Block 0 will be written again with the bytes after the durable position, so it must be unchanged.
    assert!(last.block_ceil().0 <= RING_LENGTH_MIN);
}

/// Regression: commits stalled under full load until the rings were full of uncommitted batches,
/// and the leader changed. The new leader had no space for the first batch of its term. Nothing is
/// committed without that batch, and only a commit frees the ring.
#[test]
fn full_ring_accepts_term_start_batches() {
    let (_directories, buffer) = create();
    let (_others, other) = create();
    let mut reader = buffer.reader().unwrap();
    let _follower = buffer.follower().unwrap();
    let mut follower = other.follower().unwrap();
    follower.resume().unwrap();
    let mut appender = buffer.appender(TimelineId::ZERO).unwrap();
    for length in [4096, 64, 8] {
        while appender.begin(length).is_ok() {
            appender.push(&[7; 4096][..length]).unwrap();
            let fields = next_fields(&appender);
            appender.seal(&fields);
        }
    }
    for _ in 0..100 {
        appender.begin(0).unwrap();
        let fields = next_fields(&appender);
        appender.seal(&fields);
    }
    buffer.publish_durable(buffer.published_position());
    assert_eq!(appender.begin(8), Err(Full), "nothing is committed");
    // A peer with the same ring length can hold all of it.
    while let Some(batch) = reader.next_published() {
        follower.append(batch.bytes()).unwrap();
    }
    assert_eq!(follower.tail(), appender.tail());
    assert!(!follower.awaits_commit(), "its disk is behind");
    other.publish_durable(other.published_position());
    assert!(follower.awaits_commit());
}

/// Regression: the leader's ring was larger than its peers', and the disks stalled under load. It
/// accumulated more uncommitted batches than the peers could hold, was re-elected after a restart,
/// and the cluster deadlocked.
#[test]
fn uncommitted_bytes_fit_smallest_peer_ring() {
    let (long_directory, _) = create();
    let (_directory, short) = create();
    let mut long = options(&long_directory);
    long.ring_length *= 4;
    long.path = long_directory.path().join("long");
    let long = LogBuffer::create(&long, &LogTail::EMPTY, &[]).unwrap();
    let mut reader = long.reader().unwrap();
    let _unused = long.follower().unwrap();
    let mut follower = short.follower().unwrap();
    follower.resume().unwrap();
    long.set_uncommitted_max(short.identity().ring_length);
    let mut appender = long.appender(TimelineId::ZERO).unwrap();
    let fill = |appender: &mut Appender| {
        let mut appended = 0;
        while appender.begin(4096).is_ok() {
            appender.push(&[7; 4096]).unwrap();
            let fields = next_fields(appender);
            appender.seal(&fields);
            appended += 1;
        }
        appended
    };
    assert!(fill(&mut appender) > 100);
    // The first batch of the next term fits too.
    appender.begin(0).unwrap();
    let fields = next_fields(&appender);
    let last = appender.seal(&fields);
    while let Some(batch) = reader.next_published() {
        follower.append(batch.bytes()).unwrap();
    }
    assert_eq!(follower.tail(), appender.tail());
    long.publish_commit(last.index, last.end());
    assert!(fill(&mut appender) > 100, "a commit frees space");
}

#[test]
fn one_owner_one_appender_readers_first() {
    let (directory, buffer) = create();
    let second = LogBuffer::create(&options(&directory), &LogTail::EMPTY, &[]);
    let own = std::process::id();
    assert_matches!(second, Err(LogBufferError::Locked { process: Some(id), .. }) if id == own);
    let readers: Vec<_> = (0..CONSUMERS_MAX).map(|_| buffer.reader().unwrap()).collect();
    assert_matches!(buffer.reader(), Err(LogBufferError::TooManyConsumers));
    let appender = buffer.appender(TimelineId::ZERO).unwrap();
    assert_matches!(buffer.appender(TimelineId::ZERO), Err(LogBufferError::AppenderTaken));
    assert_matches!(buffer.reader(), Err(LogBufferError::AppenderTaken));
    drop((readers, appender, buffer));
    LogBuffer::create(&options(&directory), &LogTail::EMPTY, &[]).unwrap();
}

#[test]
fn survives_owner_exit() {
    let (directory, buffer) = create();
    let id = buffer.identity().log_buffer_id;
    let mut appender = buffer.appender(TimelineId([3; 16])).unwrap();
    let end = append(&mut appender, &[7; 40]).end();
    drop((appender, buffer));
    let mut previous = PreviousLogBuffer::open(&directory.path().join("buffer")).unwrap().unwrap();
    let image = previous.image().unwrap();
    assert_eq!(image.identity.log_buffer_id, id);
    assert_eq!(image.identity.boot_id, BootId::current().unwrap());
    assert_eq!(image.published_position, end);
    let batch = BatchView::verified(image.ring, LogPosition(0)).unwrap();
    assert_eq!(batch.body(), [7; 40]);
    assert!(PreviousLogBuffer::open(&directory.path().join("none")).unwrap().is_none());
}

/// Regression: a copy of a data directory was started with a configuration that named the original's log buffer.
#[test]
fn rejects_foreign_log_buffer() {
    let (directory, buffer) = create();
    drop(buffer);
    let other_journal = LogBufferOptions { journal_id: JournalId([9; 16]), ..options(&directory) };
    let mut copy = options(&directory);
    copy.owner.hard_state.inode = 77;
    for other in [other_journal, copy] {
        let refused = LogBuffer::create(&other, &LogTail::EMPTY, &[]).unwrap_err();
        let named = directory.path().display().to_string();
        assert_matches!(refused, LogBufferError::OtherDirectory { .. });
        assert!(refused.to_string().contains(&named), "{refused}");
    }
    LogBuffer::create(&options(&directory), &LogTail::EMPTY, &[]).unwrap();
}

/// Regression: an older hard state was put in place after a crash. Then nothing names the log buffer that holds the
/// newest batches.
#[test]
fn keeps_unsaved_committed_batches() {
    let (directory, buffer) = create();
    let mut appender = buffer.appender(TimelineId::ZERO).unwrap();
    let published = append(&mut appender, &[1; 8]);
    buffer.publish_commit(published.index, published.end());
    let tail = *appender.tail();
    drop((appender, buffer));
    let refused = LogBuffer::create(&options(&directory), &LogTail::EMPTY, &[]);
    assert_matches!(refused, Err(LogBufferError::Unsaved { found: 1, .. }));
    let prefix = vec![1; tail.position.0 as usize];
    LogBuffer::create(&options(&directory), &tail, &prefix).unwrap();
}

#[test]
fn impossible_lengths_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    for (ring_length, segment_data_length) in
        [(RING_LENGTH_MIN - 1, SEGMENT), (RING_LENGTH_MIN / 2, SEGMENT), (RING_LENGTH_MIN, 4096)]
    {
        let options = LogBufferOptions { ring_length, segment_data_length, ..options(&directory) };
        assert!(LogBuffer::create(&options, &LogTail::EMPTY, &[]).is_err());
    }
}

#[test]
fn a_damaged_header_is_not_a_batch() {
    let (_directory, buffer) = create();
    let mut reader = buffer.reader().unwrap();
    let mut appender = buffer.appender(TimelineId::ZERO).unwrap();
    append(&mut appender, &[5; 16]);
    let bytes = reader.next_published().unwrap().bytes().to_vec();
    // All of the header and the records, but not the padding.
    for at in 0..192 + 16 {
        let mut bad = bytes.clone();
        bad[at] ^= 0x10;
        let error = BatchView::verified(&bad, LogPosition(0)).unwrap_err();
        let expected = match at {
            0..8 => BatchError::NotABatch,
            8..192 => BatchError::HeaderChecksum,
            _ => BatchError::BodyChecksum,
        };
        assert_eq!(error, expected, "byte {at}");
    }
    for length in 0..bytes.len() {
        assert_matches!(BatchView::verified(&bytes[..length], LogPosition(0)), Err(BatchError::Short { .. }));
    }
}

/// One random operation on the ring.
#[derive(Clone, Debug)]
enum Step {
    Append { bodies: Vec<usize> },
    Erase { body: usize },
    Read { batches: usize },
    Durable,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let body = prop_oneof![6 => 1usize..40, 2 => 40usize..2000, 1 => 2000usize..8_000];
    let step = prop_oneof![
        8 => prop::collection::vec(body.clone(), 0..4).prop_map(|bodies| Step::Append { bodies }),
        1 => body.prop_map(|body| Step::Erase { body }),
        4 => (1usize..8).prop_map(|batches| Step::Read { batches }),
        3 => Just(Step::Durable),
    ];
    prop::collection::vec(step, 200..600)
}

fn record(number: u64, words: usize) -> Vec<u8> {
    (0..words as u64).flat_map(|word| (number * 31 + word).to_le_bytes()).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(24) })]

    /// Writes many rounds of the ring, with gaps at segment ends, and compares it with a queue.
    #[test]
    fn the_ring_is_a_queue(steps in steps()) {
        let (directory, buffer) = create();
        let mut reader = buffer.reader().unwrap();
        let mut appender = buffer.appender(TimelineId::ZERO).unwrap();
        let mut model = std::collections::VecDeque::new();
        let mut number = 0;
        for step in steps {
            match step {
                Step::Append { bodies } => {
                    let total: usize = bodies.iter().map(|words| words * 8).sum();
                    if appender.begin(total).is_err() {
                        prop_assert!(!model.is_empty() || buffer.durable_position() < buffer.published_position());
                        continue;
                    }
                    let mut body = Vec::new();
                    for words in bodies {
                        number += 1;
                        let bytes = record(number, words);
                        appender.push(&bytes).unwrap();
                        body.extend(bytes);
                    }
                    let fields = next_fields(&appender);
                    let published = appender.seal(&fields);
                    prop_assert_eq!(published.position.segment(SEGMENT), LogPosition(published.end().0 - 1).segment(SEGMENT));
                    prop_assert_eq!(published.position.0 % 64, 0);
                    model.push_back((published, body));
                }
                Step::Erase { body } => {
                    if appender.begin(body * 8).is_ok() {
                        appender.push(&record(77, body)).unwrap();
                        appender.erase();
                    }
                }
                Step::Read { batches } => for _ in 0..batches {
                    match (reader.next_published(), model.pop_front()) {
                        (None, None) => break,
                        (Some(batch), Some((published, body))) => {
                            prop_assert_eq!(batch.position, published.position);
                            prop_assert_eq!(batch.end(), published.end());
                            prop_assert_eq!(batch.body(), &body[..]);
                            prop_assert!(BatchView::verified(batch.bytes(), batch.position).is_ok());
                        }
                        (read, modelled) => prop_assert!(false, "{read:?} {modelled:?}"),
                    }
                },
                Step::Durable => buffer.publish_durable(buffer.published_position()),
            }
            // The bytes after the last batch in its block are zero, because the block may be written at any time.
            let end = buffer.published_position();
            let ring = File::open(directory.path().join("buffer")).unwrap();
            let mut rest = vec![0xee; (end.block_ceil().0 - end.0) as usize];
            let at = 4096 + end.0 % RING_LENGTH_MIN;
            ring.read_exact_at(&mut rest, at).unwrap();
            prop_assert!(crate::primitives::bytes::all_zero(&rest));
        }
    }
}

/// As in production: sequencer, disk and engine have their own threads, and the ring is filled many times.
#[test]
fn threads_pass_batches_through_many_laps() {
    let (_directory, buffer) = create();
    let mut reader = buffer.reader().unwrap();
    let mut appender = buffer.appender(TimelineId::ZERO).unwrap();
    const BATCHES: u64 = 20_000;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            for n in 1..=BATCHES {
                let record = record(n, (n % 97) as usize + 1);
                while appender.begin(record.len()).is_err() {
                    std::thread::yield_now();
                }
                appender.push(&record).unwrap();
                let fields = next_fields(&appender);
                appender.seal(&fields);
            }
        });
        scope.spawn(|| {
            while buffer.published_index() < BATCHES || buffer.durable_position() < buffer.published_position() {
                buffer.publish_durable(buffer.published_position());
                std::thread::yield_now();
            }
        });
        let mut expected = 1;
        while expected <= BATCHES {
            match reader.next_published() {
                None => std::thread::yield_now(),
                Some(batch) => {
                    assert_eq!(batch.header.index, expected);
                    assert_eq!(batch.body(), record(expected, (expected % 97) as usize + 1));
                    BatchView::verified(batch.bytes(), batch.position).unwrap();
                    expected += 1;
                }
            }
        }
    });
    assert!(buffer.published_position().0 > 8 * RING_LENGTH_MIN, "several laps");
}

/// Bytes of this process's mappings of `path` that are in huge pages.
fn huge_bytes(path: &Path) -> u64 {
    let smaps = std::fs::read_to_string("/proc/self/smaps").unwrap();
    let mut ours = false;
    let mut kib = 0;
    for line in smaps.lines() {
        let mut words = line.split_whitespace();
        match words.next() {
            Some("ShmemPmdMapped:") if ours => {
                kib += words.next().unwrap().parse::<u64>().unwrap();
            }
            Some(word) if !word.ends_with(':') => ours = line.ends_with(path.to_str().unwrap()),
            _ => {}
        }
    }
    kib << 10
}

/// Regression: a 1 MiB write from 4 KiB pages needs 256 scatter-gather entries, so long writes took
/// twice as long as from other memory. Now both halves of the doubled ring are in huge pages, a
/// later start keeps them, and the content survives a kill.
#[test]
#[ignore = "depends on the host: huge pages in /dev/shm"]
fn shared_memory_ring_uses_huge_pages() {
    let shm = Path::new("/dev/shm");
    let Ok(directory) = tempfile::tempdir_in(shm) else {
        println!("SKIP: no /dev/shm to write to");
        return;
    };
    let options = LogBufferOptions { ring_length: 4 << 20, ..options(&directory) };
    for run in 0..3u8 {
        let buffer = LogBuffer::create(&options, &LogTail::EMPTY, &[]).unwrap();
        if let RingMemory::SmallPages { code } = buffer.memory() {
            assert_ne!(code, 0, "long enough for huge pages");
            println!("SKIP: no huge pages in shared memory: {}", buffer.memory());
            return;
        }
        assert_eq!(huge_bytes(&options.path), 2 * options.ring_length);
        let mut appender = buffer.appender(TimelineId([3; 16])).unwrap();
        let last = (0..100)
            .map(|_| append(&mut appender, &[run; 60_000]))
            .find(|published| published.end().0 > 3 << 20)
            .unwrap();
        drop((appender, buffer));
        let mut previous = PreviousLogBuffer::open(&options.path).unwrap().unwrap();
        let image = previous.image().unwrap();
        assert_eq!(image.published_position, last.end());
        let at = last.position.0 as usize;
        let batch = BatchView::verified(&image.ring[at..], last.position).unwrap();
        assert_eq!(batch.body(), [run; 60_000]);
    }
}

#[test]
fn falls_back_to_small_pages() {
    let directory = tempfile::tempdir_in(std::env::current_exe().unwrap().parent().unwrap()).unwrap();
    let short = LogBuffer::create(&options(&directory), &LogTail::EMPTY, &[]).unwrap();
    assert_eq!(short.memory(), RingMemory::SmallPages { code: 0 });
    assert_eq!(short.identity().ring_offset, 4096);
    drop(short);
    let options = LogBufferOptions { ring_length: 4 << 20, ..options(&directory) };
    let long = LogBuffer::create(&options, &LogTail::EMPTY, &[]).unwrap();
    assert_eq!(u64::from(long.identity().ring_offset), 2 << 20);
    let mut appender = long.appender(TimelineId([3; 16])).unwrap();
    append(&mut appender, &[7; 60_000]);
    let text = long.memory().to_string();
    assert!(text.contains("huge"), "{text}");
}
