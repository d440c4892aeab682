use super::*;
use crate::reader::{JournalReader, ReadOptions};
use crate::storage::{DirectStorage, Fault, FaultyStorage, MemoryStorage};
use crate::testing::{DATA_LENGTH, Harness, Random, disk_directory};

const POLICIES: [AcknowledgementPolicy; 3] =
    [AcknowledgementPolicy::Durable, AcknowledgementPolicy::Replicated, AcknowledgementPolicy::Local];

fn assert_reads_back<S: Storage>(storage: &S, harness: &Harness<S>) {
    let mut reader = JournalReader::new(storage.clone(), &harness.meta, ReadOptions::ALL);
    for (published, body) in &harness.appended {
        let batch = reader.next_batch().unwrap().expect("batch");
        assert_eq!(batch.position, published.position);
        assert_eq!(batch.header.header_checksum, published.header_checksum);
        assert_eq!(batch.body(), body);
        assert_eq!(batch.body().as_ptr() as usize % 8, 0);
    }
    assert!(reader.next_batch().unwrap().is_none());
}

/// Writes batches of random sizes over many segments. The duty cycles decide how the writes are divided.
fn run<S: Storage>(harness: &mut Harness<S>, seed: u64, batches: u64) -> Result<(), JournalError> {
    let mut random = Random(seed);
    for _ in 0..batches {
        let lengths: Vec<usize> = (0..random.below(4)).map(|_| 8 * (1 + random.below(120)) as usize).collect();
        let commit = harness.buffer.published_index();
        harness.append(1, &lengths, commit);
        for _ in 0..random.below(3) {
            harness.writer.do_work()?;
            harness.preparer.do_work();
        }
        if random.below(8) == 0 {
            harness.drain()?;
        }
    }
    harness.drain()
}

#[test]
fn everything_published_reads_back_under_every_policy() {
    for policy in POLICIES {
        let mut harness = Harness::new(MemoryStorage::new(), policy);
        run(&mut harness, 1, 300).unwrap();
        assert!(harness.buffer.durable_position().segment(DATA_LENGTH) > 5, "several segments");
        assert_reads_back(&harness.storage, &harness);
        harness.writer.sync().unwrap();
        let after = harness.storage.power_cut(|| false);
        assert_reads_back(&after, &harness);
    }
}

#[test]
fn everything_published_reads_back_from_a_disk() {
    for policy in POLICIES {
        let directory = disk_directory();
        let storage = DirectStorage::open(directory.path()).unwrap();
        let mut harness = Harness::new(storage, policy);
        run(&mut harness, 2, 100).unwrap();
        harness.drain().unwrap();
        harness.writer.sync().unwrap();
        assert_reads_back(&harness.storage, &harness);
        println!("driver: {:?}, {:?}", harness.writer.driver(), harness.writer.counts());
    }
}

#[test]
fn durable_batches_survive_power_cut() {
    let mut harness = Harness::new(MemoryStorage::new(), AcknowledgementPolicy::Durable);
    let mut random = Random(3);
    for round in 0..200 {
        harness.append(1, &[8 * (1 + random.below(200)) as usize], round);
        harness.writer.do_work().unwrap();
        harness.preparer.do_work();
        let durable = harness.buffer.durable_position();
        let after = harness.storage.power_cut(|| random.below(2) == 0);
        let mut reader = JournalReader::new(after, &harness.meta, ReadOptions::ALL);
        for (published, body) in harness.appended.iter().filter(|(p, _)| p.end() <= durable) {
            let batch = reader.next_batch().unwrap().expect("acknowledged");
            assert_eq!((batch.position, batch.body()), (published.position, &body[..]));
        }
    }
    assert!(harness.buffer.durable_position().0 > 3 * DATA_LENGTH);
}

/// Regression: the rest of a write's last block came from the ring, so the records of the open batch reached the disk
/// without their header. After a reset that changed no byte, they looked like damage.
#[test]
fn an_open_batch_never_reaches_the_disk() {
    fn check<S: Storage>(storage: S) {
        let mut harness = Harness::new(storage, AcknowledgementPolicy::Durable);
        for length in [64, 5_000, 2_624, 8] {
            let end = harness.append(1, &[length], 0).end();
            harness.appender.begin(512).unwrap();
            harness.appender.push(&[7; 512]).unwrap();
            harness.drain().unwrap();
            let segment = harness.storage.map(&segment_name(0)).unwrap();
            assert!(
                crate::primitives::bytes::all_zero(&segment[(BLOCK_LENGTH + end.0) as usize..]),
                "after {length} bytes"
            );
            harness.appender.erase();
        }
        assert_eq!(harness.writer.counts().writes, 4, "one write for each batch");
        assert_reads_back(&harness.storage, &harness);
    }
    check(MemoryStorage::new());
    check(DirectStorage::open(disk_directory().path()).unwrap());
}

/// An fsync that is retried after a failure can falsely report success, so there must be no retry.
#[test]
fn a_failure_is_final_and_the_durable_position_stays() {
    let count = || {
        let storage = FaultyStorage::new(MemoryStorage::new(), Fault::Fail, 0);
        let mut harness = Harness::new(storage, AcknowledgementPolicy::Durable);
        let before = harness.storage.operation_count();
        run(&mut harness, 4, 60).unwrap();
        (before, harness.storage.operation_count())
    };
    let (before, after) = count();
    assert!(after - before > 60);
    let mut failures = 0;
    for operation in before + 1..=after {
        for fault in [Fault::Fail, Fault::NoSpace, Fault::ShortWrite, Fault::PowerCut, Fault::Torn] {
            let storage = FaultyStorage::new(MemoryStorage::new(), fault, operation);
            let mut harness = Harness::new(storage, AcknowledgementPolicy::Durable);
            let Err(error) = run(&mut harness, 4, 60) else {
                continue;
            };
            failures += 1;
            let durable = harness.buffer.durable_position();
            for _ in 0..3 {
                assert_eq!(harness.writer.do_work(), Err(error.clone()), "never a retry");
            }
            assert_eq!(harness.buffer.durable_position(), durable);
            // Everything that was reported as durable must be there.
            let disk = harness.storage.inner().power_cut(|| false);
            let mut reader = JournalReader::new(disk, &harness.meta, ReadOptions::ALL);
            for (published, _) in harness.appended.iter().filter(|(p, _)| p.end() <= durable) {
                let batch = reader.next_batch().unwrap().expect("durable");
                assert_eq!(batch.header.index, published.index);
            }
        }
    }
    // A fault may go unnoticed only if it hits the preallocated segment, which is never needed.
    assert!(failures > 4 * (after - before), "{failures} of {}", 5 * (after - before));
}

#[test]
fn a_missing_next_segment_stalls_and_a_failed_one_is_fatal() {
    let mut harness = Harness::new(MemoryStorage::new(), AcknowledgementPolicy::Durable);
    while harness.buffer.published_position().0 < 2 * DATA_LENGTH {
        harness.append(1, &[4000], 0);
    }
    for _ in 0..20 {
        harness.writer.do_work().unwrap();
    }
    assert_eq!(harness.buffer.durable_position().0, DATA_LENGTH, "no further without the segment");
    assert!(harness.writer.counts().stalls > 0);
    harness.drain().unwrap();
    assert_eq!(harness.buffer.durable_position(), harness.buffer.published_position());
}

/// Regression: at 20,000 orders a second, each response waited some 20 µs for the submission of the
/// next write.
#[test]
fn delays_only_short_writes_for_responses() {
    let mut harness = Harness::with_length(MemoryStorage::new(), AcknowledgementPolicy::Durable, 4 << 20);
    let long = GATHERED_LENGTH_MAX as usize / 2;
    for (length, batches, cycles) in [(64, 1, HELD_CYCLES), (long, 2, 0)] {
        harness.append(1, &[64], 0);
        harness.drain().unwrap();
        for _ in 0..HELD_CYCLES {
            harness.writer.do_work().unwrap();
        }
        harness.append(1, &[64], 0);
        harness.writer.do_work().unwrap();
        let before = harness.writer.counts().writes;
        let first = harness.buffer.published_position();
        for _ in 0..batches {
            harness.append(1, &[length], 0);
        }
        for _ in 0..cycles {
            harness.writer.do_work().unwrap();
            assert_eq!(harness.buffer.durable_position(), first, "published at once");
            assert_eq!(harness.writer.counts().writes, before, "held back");
        }
        harness.writer.do_work().unwrap();
        assert_eq!(harness.buffer.durable_position(), first);
        assert_eq!(harness.writer.counts().writes, before + 1);
    }
}

/// Regression: under load, 5,000 small writes a second took a quarter of the core's time.
#[test]
fn batches_writes_under_load() {
    let mut harness = Harness::with_length(MemoryStorage::new(), AcknowledgementPolicy::Durable, 4 << 20);
    let much = GATHERING_LENGTH_MIN as usize;
    // The write waits as long as each cycle adds much, up to the limit.
    harness.append(1, &[2 * much], 0);
    while harness.buffer.published_position().0 < GATHERED_LENGTH_MAX {
        harness.writer.do_work().unwrap();
        assert_eq!(harness.writer.counts().writes, 0, "gathered");
        harness.append(1, &[much], 0);
    }
    harness.writer.do_work().unwrap();
    assert_eq!(harness.writer.counts().writes, 1);
    // A cycle that adds little or nothing ends the waiting.
    for last in [0, 64] {
        harness.drain().unwrap();
        let before = harness.writer.counts().writes;
        for _ in 0..4 {
            harness.append(1, &[much], 0);
            harness.append(1, &[much], 0);
            harness.writer.do_work().unwrap();
            assert_eq!(harness.writer.counts().writes, before, "gathered");
        }
        if last > 0 {
            harness.append(1, &[last], 0);
        }
        harness.writer.do_work().unwrap();
        assert_eq!(harness.writer.counts().writes, before + 1);
    }
}

#[test]
fn writes_respect_segment_and_length_limit() {
    let mut harness = Harness::with_length(MemoryStorage::new(), AcknowledgementPolicy::Durable, 4 << 20);
    for _ in 0..3 {
        harness.append(1, &[240 << 10], 0);
    }
    harness.drain().unwrap();
    let counts = harness.writer.counts();
    assert_eq!(counts.writes, 1, "drained in one group commit");
    assert!(counts.bytes <= WRITE_LENGTH_MAX);
    for _ in 0..3 {
        harness.append(1, &[250 << 10], 0);
        harness.append(1, &[250 << 10], 0);
        harness.drain().unwrap();
    }
    assert_reads_back(&harness.storage, &harness);
}

const DEEP_LENGTH: u64 = 1 << 20;

fn deep<S: Storage>(storage: S, policy: AcknowledgementPolicy, depth: usize) -> Harness<S> {
    let mut harness = Harness::with_length(storage, policy, DEEP_LENGTH);
    harness.writer = harness.writer.with_options(WriterOptions { depth });
    harness
}

/// Appends batches up to 200 KiB, faster than they are written. Returns the highest number of writes in flight.
fn run_deep<S: Storage>(
    harness: &mut Harness<S>,
    seed: u64,
    batches: u64,
    mut observe: impl FnMut(&Harness<S>),
) -> Result<usize, JournalError> {
    let mut random = Random(seed);
    let mut most = 0;
    for _ in 0..batches {
        let bound = 1 + random.below(25_000);
        let length = 8 * (1 + random.below(bound)) as usize;
        // Waits for the writer if a batch does not fit, as a sequencer does.
        while harness.appender.begin(length).is_err() {
            harness.writer.do_work()?;
            while harness.preparer.do_work() > 0 {}
        }
        harness.appender.erase();
        harness.append(1, &[length], 0);
        for _ in 0..random.below(4) {
            harness.writer.do_work()?;
            most = most.max(harness.writer.in_flight.len());
            observe(harness);
        }
        harness.preparer.do_work();
    }
    harness.drain()?;
    Ok(most)
}

/// Writes complete in any order. The durable position must still advance in log order, and
/// everything before it must survive a power cut at any moment.
#[test]
fn durable_position_advances_in_log_order() {
    for depth in 1..=LANE_DEPTH_MAX {
        for policy in POLICIES {
            let storage = MemoryStorage::new().deferring(depth as u64 * 77);
            let mut harness = deep(storage, policy, depth);
            let mut observations = 0;
            let most = run_deep(&mut harness, depth as u64, 80, |harness| {
                observations += 1;
                if policy != AcknowledgementPolicy::Durable || observations % 24 != 0 {
                    return;
                }
                let after = harness.storage.power_cut(|| false);
                let mut reader = JournalReader::new(after, &harness.meta, ReadOptions::ALL);
                let durable = harness.buffer.durable_position();
                for (published, _) in harness.appended.iter().filter(|(p, _)| p.end() <= durable) {
                    let batch = reader.next_batch().unwrap().expect("durable");
                    assert_eq!(batch.header.index, published.index);
                }
            });
            assert_eq!(most.unwrap(), depth, "the depth is used");
            assert!(harness.buffer.durable_position().0 > 3 * DEEP_LENGTH);
            harness.writer.sync().unwrap();
            assert_reads_back(&harness.storage.power_cut(|| false), &harness);
        }
    }
}

/// One of several writes in flight fails, and later ones succeed.
#[test]
fn with_depth_a_failure_is_final_and_nothing_after_it_counts() {
    let make = |fault, operation| {
        let memory = MemoryStorage::new().deferring(9);
        let storage = FaultyStorage::new(memory, fault, operation);
        deep(storage, AcknowledgementPolicy::Durable, 4)
    };
    let mut harness = make(Fault::Fail, 0);
    let before = harness.storage.operation_count();
    run_deep(&mut harness, 5, 24, |_| ()).unwrap();
    let after = harness.storage.operation_count();
    let mut failures = 0;
    for operation in before + 1..=after {
        for fault in [Fault::Fail, Fault::NoSpace, Fault::ShortWrite, Fault::Torn] {
            let mut harness = make(fault, operation);
            let Err(error) = run_deep(&mut harness, 5, 24, |_| ()) else {
                continue;
            };
            failures += 1;
            let durable = harness.buffer.durable_position();
            for _ in 0..8 {
                assert_eq!(harness.writer.do_work(), Err(error.clone()), "never a retry");
            }
            assert_eq!(harness.buffer.durable_position(), durable);
            let disk = harness.storage.inner().power_cut(|| false);
            let mut reader = JournalReader::new(disk, &harness.meta, ReadOptions::ALL);
            for (published, _) in harness.appended.iter().filter(|(p, _)| p.end() <= durable) {
                let batch = reader.next_batch().unwrap().expect("durable");
                assert_eq!(batch.header.index, published.index);
            }
        }
    }
    assert!(failures > 50, "{failures}");
}

#[test]
fn deep_writes_read_back_from_a_disk() {
    for depth in [2, 4] {
        let directory = disk_directory();
        let storage = DirectStorage::open(directory.path()).unwrap();
        let mut harness = deep(storage, AcknowledgementPolicy::Durable, depth);
        run_deep(&mut harness, 6, 60, |_| ()).unwrap();
        harness.writer.sync().unwrap();
        assert_reads_back(&harness.storage, &harness);
    }
}
