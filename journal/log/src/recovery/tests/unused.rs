//! How much of the unused space after the log a recovery reads, and that it leaves no remains there.

use super::*;
use crate::recovery::remains::SEARCH_LENGTH;
use crate::storage::{DirectStorage, Fault, FaultyStorage};
use crate::testing::disk_directory;

const SEGMENT: u64 = 4 * SEARCH_LENGTH;

/// Bytes that this thread has read from disks, also through mappings.
fn read_bytes() -> u64 {
    let io = std::fs::read_to_string("/proc/thread-self/io").unwrap();
    io.lines().find_map(|line| line.strip_prefix("read_bytes: ")?.parse().ok()).unwrap()
}

fn one_batch<S: Storage>(storage: S, data_length: u64) -> Harness<S> {
    let mut harness = Harness::with_length(storage, AcknowledgementPolicy::Durable, data_length);
    harness.append(COMMANDS, &[48], 0);
    harness.drain().unwrap();
    harness
}

/// Recovers after a clean stop, after a kill if `ring` is given, or else after a power loss.
fn recover_after<S: Storage>(harness: &Harness<S>, storage: &S, is_clean: bool, ring: Option<&[u8]>) -> Recovery {
    let identity = harness.buffer.identity();
    let log_buffer_id = if is_clean { LogBufferId::ZERO } else { identity.log_buffer_id };
    let state = HardState { term: 1, log_buffer_id, stopped_index: is_clean.into(), ..HardState::default() };
    HardStateFile::open(storage, &harness.meta).unwrap().store(&state).unwrap();
    let options = RecoveryOptions {
        from: LogTail::EMPTY,
        witness_index: 0,
        held_sequence: u64::MAX,
        commit_mode: CommitMode::SingleNode,
        boot_id: identity.boot_id,
        log_buffer: ring.map(|file| LogBufferImage::of_file(file).unwrap()),
    };
    recover(storage, &harness.meta, &options).unwrap()
}

/// Regression: every start read both preallocated segments, and delayed the writes of other nodes on that disk.
#[test]
#[ignore = "depends on the host: counts reads from a disk"]
fn only_a_start_after_a_power_loss_reads_all_unused_space() {
    let directory = disk_directory();
    let harness = one_batch(DirectStorage::open(directory.path()).unwrap(), 64 << 20);
    let ring = harness.ring_file();
    let [stopped, killed, power_loss] =
        [(true, None), (false, Some(&ring[..])), (false, None)].map(|(is_clean, ring)| {
            let before = read_bytes();
            assert_eq!(recover_after(&harness, &harness.storage, is_clean, ring).tail.index, 1);
            read_bytes() - before
        });
    assert!(power_loss >= 64 << 20, "{power_loss} bytes were read; the build directory must be on a disk");
    assert!(stopped.max(killed) < power_loss / 2, "{stopped}, {killed} and {power_loss} bytes");
}

/// A later power loss would take any byte that remains for a torn write.
#[test]
fn remains_far_after_a_proven_end_are_zeroed_although_recovery_is_interrupted() {
    let harness = one_batch(MemoryStorage::new(), SEGMENT);
    // A truncation leaves zeros before the stale batches: at most a block, the rest of a batch, and a gap.
    let first = 2 * BLOCK_LENGTH + 2 * BATCH_LENGTH_MAX;
    let stale = (first..3 * SEARCH_LENGTH).step_by(BATCH_LENGTH_MAX as usize);
    let mut segment = harness.storage.get(&segment_name(0)).unwrap();
    stale.clone().for_each(|position| segment[(BLOCK_LENGTH + position) as usize] = 1);
    harness.storage.put(&segment_name(0), &segment);
    let recovery = recover_after(&harness, &harness.storage, true, None);
    let cut = recovery.cut.unwrap();
    assert_eq!((cut.position.0, cut.position.0 + cut.length), (first, stale.last().unwrap() + 64));

    let mut partly_zeroed = 0;
    let counting = FaultyStorage::new(harness.storage.copy(), Fault::NoSpace, 0);
    recovery.apply(&counting, &harness.meta, None).unwrap();
    for operation in (0..counting.operation_count()).rev().step_by(9).take(6) {
        let storage = harness.storage.copy();
        let _ = recovery.apply(&FaultyStorage::new(storage.clone(), Fault::NoSpace, operation), &harness.meta, None);
        let again = recover_after(&harness, &storage, true, None);
        partly_zeroed += u32::from(again.cut.is_some() && storage.get(&segment_name(0)).unwrap() != segment);
        again.apply(&storage, &harness.meta, None).unwrap();
        assert_eq!(recover_after(&harness, &storage, false, None).cut, None, "operation {operation}");
    }
    assert!(partly_zeroed > 1);
}
