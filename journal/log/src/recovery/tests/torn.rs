//! Rows R34 and R35: a torn write is no evidence of a loss, and everything else still is.

use super::*;
use crate::directory::{Acknowledged, OWED_UNKNOWN, StoredMembership};
use std::assert_matches;

const SECTOR: u64 = 512;

/// A log whose batches from `first` on were one write. No later batch is a witness.
fn written(first: u64, last: u64) -> Crashed {
    let crashed = Crashed::new(last, 0, last - first + 1, false);
    release_log_buffer(&crashed);
    crashed
}

fn end_of(crashed: &Crashed, index: u64) -> LogPosition {
    crashed.appended[index as usize - 1].0.end()
}

fn fill(crashed: &Crashed, range: std::ops::Range<u64>, byte: u8) {
    let name = segment_name(range.start / DATA);
    let mut bytes = crashed.storage.get(&name).unwrap();
    bytes[(BLOCK_LENGTH + range.start % DATA) as usize..][..(range.end - range.start) as usize].fill(byte);
    crashed.storage.put(&name, &bytes);
}

fn change_hard_state(crashed: &Crashed, change: impl FnOnce(HardState) -> HardState) {
    HardStateFile::update(&crashed.storage, &crashed.meta, change).unwrap();
}

/// Recovers as one of three voters.
fn recover_replica(crashed: &Crashed) -> Result<Recovery, RecoveryError> {
    let membership = StoredMembership { voters: [1, 2, 3, 0, 0, 0, 0], ..StoredMembership::default() };
    change_hard_state(crashed, |state| HardState { membership, ..state });
    let options = RecoveryOptions { commit_mode: CommitMode::Cluster, ..crashed.options(None) };
    recover(&crashed.storage, &crashed.meta, &options)
}

fn has_evidence(recovery: &Recovery) -> bool {
    recovery.has_truncated_tail || recovery.truncated_end != 0 || recovery.owed_index != 0
}

/// Regression: every torn write suspended a single node, and restricted the vote of a replica.
#[test]
fn r34_no_subset_of_a_writes_sectors_is_evidence() {
    // Batch 9 begins the second segment.
    for (first, last) in [(2, 4), (5, 7), (9, 11)] {
        let intact = written(first, last);
        let (begin, end) = (intact.position(first).0, end_of(&intact, last).0);
        assert_eq!(begin == DATA, first == 9);
        let sectors = Vec::from_iter(begin / SECTOR..end.div_ceil(SECTOR));
        let mut torn_count = 0;
        for missing in 0..1u32 << sectors.len() {
            let storage = intact.storage.copy();
            let crashed = Crashed { storage, ring: Vec::new(), appended: intact.appended.clone(), ..intact };
            for (_, sector) in sectors.iter().enumerate().filter(|(bit, _)| missing >> bit & 1 == 1) {
                fill(&crashed, begin.max(sector * SECTOR)..(sector + 1) * SECTOR, 0);
            }
            for recovery in [crashed.recover(None).unwrap(), recover_replica(&crashed).unwrap()] {
                assert!(!has_evidence(&recovery), "batches {first} to {last} without the sectors {missing:b}");
                assert_eq!(recovery.is_torn, recovery.cut().is_some());
                torn_count += u32::from(recovery.is_torn);
            }
        }
        assert!(torn_count > 10, "{torn_count}");
    }
}

#[test]
fn r34_a_flipped_bit_or_garbage_in_the_last_batch_is_evidence() {
    for last in [3, 4, 5, 9] {
        let crashed = written(last, last);
        let begin = crashed.position(last);
        for offset in (0..BATCH_HEADER_LENGTH + crashed.appended[last as usize - 1].1.len()).step_by(7) {
            let flip = || crashed.damage(begin.plus(offset as u64), |byte| byte ^ 1 << (offset % 8));
            flip();
            match crashed.recover(None) {
                Err(RecoveryError::OtherFormat { .. }) => {}
                recovery => assert!(has_evidence(&recovery.unwrap()), "byte {offset} of batch {last}"),
            }
            flip();
        }
        fill(&crashed, begin.0..begin.0 + 8, 0xA5);
        assert!(has_evidence(&crashed.recover(None).unwrap()));
    }
}

#[test]
fn r34_zeros_are_evidence_unless_they_fill_a_sector_of_the_last_write() {
    let sector_of = |crashed: &Crashed| (crashed.position(4).0 + 1_000) / SECTOR * SECTOR;
    let part = written(4, 4);
    fill(&part, sector_of(&part) + 1..sector_of(&part) + SECTOR, 0);

    let unreadable = written(4, 4);
    fill(&unreadable, sector_of(&unreadable)..sector_of(&unreadable) + SECTOR, 0);
    assert!(unreadable.storage.make_unreadable(&segment_name(0), 2 * BLOCK_LENGTH));

    // The writer finishes a segment before it writes to the next.
    let two_segments = written(4, 10);
    fill(&two_segments, sector_of(&two_segments)..sector_of(&two_segments) + SECTOR, 0);

    for crashed in [part, unreadable, two_segments] {
        let recovery = recover_replica(&crashed).unwrap();
        assert!(recovery.has_truncated_tail && recovery.truncated_end > crashed.position(4).0, "{recovery:?}");
    }
}

#[test]
fn r35_nothing_below_the_stored_batch_is_torn() {
    let acknowledge = |crashed: &Crashed, index| {
        change_hard_state(crashed, |state| HardState { acknowledged: Acknowledged { term: 1, index }, ..state });
    };
    for (index, is_below) in [(3, false), (4, true)] {
        let half = written(4, 4);
        acknowledge(&half, index);
        half.zero_from(LogPosition((half.position(4).0 + 1_000) / SECTOR * SECTOR));
        assert_eq!(half.recover(None).unwrap().truncated_end != 0, is_below);

        let whole = written(4, 4);
        acknowledge(&whole, index);
        whole.zero_from(whole.position(4));
        assert_eq!(whole.recover(None).unwrap().owed_index == OWED_UNKNOWN, is_below);
        // A timeline has begun for that loss.
        change_hard_state(&whole, |state| HardState { loss_term: 2, ..state });
        assert!(!has_evidence(&whole.recover(None).unwrap()));
    }
}

#[test]
fn r34_a_replica_keeps_the_commit_that_its_torn_write_shows() {
    let crashed = Crashed::new(7, 0, 2, false);
    release_log_buffer(&crashed);
    let sector = (crashed.position(4).0 + 1_000) / SECTOR * SECTOR;
    fill(&crashed, sector..sector + SECTOR, 0);
    assert_matches!(crashed.assert_damaged(None, 4), Witness::LaterBatch { .. }, "a single node had synced it");
    let recovery = recover_replica(&crashed).unwrap();
    assert!(!has_evidence(&recovery));
    assert_eq!((recovery.tail.index, recovery.torn_commit), (3, Acknowledged { term: 1, index: 5 }));
}

/// Regression: a commit index counted only if it was beyond the intact log. A leader that had lost such a batch could
/// then replace it unnoticed.
#[test]
fn a_replica_keeps_the_commit_index_of_the_batches_after_invalid_bytes() {
    // Batch 4 is invalid. With a lag of 7, no batch has a commit index.
    for (lag, term, index) in [(2, 1, 5), (4, 1, 3), (5, 1, 2), (7, 0, 0)] {
        for byte in [0, 0xA5] {
            let crashed = Crashed::new(7, 0, lag, false);
            release_log_buffer(&crashed);
            let sector = (crashed.position(4).0 + 1_000) / SECTOR * SECTOR;
            fill(&crashed, sector..sector + SECTOR, byte);
            let commit_bound = match recover_replica(&crashed) {
                Err(RecoveryError::Damaged(damage)) => damage.commit_bound,
                recovery => recovery.unwrap().commit_bound,
            };
            assert_eq!(commit_bound, Acknowledged { term, index }, "lag {lag}, byte {byte}");
        }
    }
}

#[test]
fn an_operators_cut_keeps_that_commit_index_only_in_a_cluster() {
    for (is_replica, expected) in [(true, Acknowledged { term: 1, index: 5 }), (false, Acknowledged::default())] {
        let crashed = Crashed::new(7, 0, 2, false);
        release_log_buffer(&crashed);
        if is_replica {
            recover_replica(&crashed).unwrap();
        }
        cut_at(&crashed.storage, &crashed.meta, &LogTail::EMPTY, crashed.position(4), 0).unwrap();
        assert_eq!(HardStateFile::open(&crashed.storage, &crashed.meta).unwrap().state().commit_bound, expected);
    }
}

/// A peer's batches of another term have replaced the beginning of the torn write, with its sector of zeros.
#[test]
fn r34_the_rest_of_a_known_torn_write_is_no_evidence() {
    let crashed = written(4, 4);
    let (begin, end) = (crashed.position(4).0, end_of(&crashed, 4).0);
    fill(&crashed, begin..end, 0xA5);
    for (torn, is_known) in [([begin - 64, end], true), ([begin + 64, end], false), ([begin, end - 64], false)] {
        change_hard_state(&crashed, |state| HardState { torn, ..state });
        assert_eq!(has_evidence(&crashed.recover(None).unwrap()), !is_known, "{torn:?}");
    }
}
