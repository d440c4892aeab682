//! Rows R1 to R8: how a log can end.

use super::*;
use crate::BATCH_HEADER_LENGTH;
use crate::directory::OWED_UNKNOWN;
use crate::storage::{Fault, FaultyStorage};
use std::assert_matches;

#[test]
fn r01_zeros_after_the_last_batch_are_a_clean_end() {
    let crashed = Crashed::new(12, 0, 1, false);
    release_log_buffer(&crashed);
    let recovery = crashed.recover_and_apply(None);
    assert_eq!(recovery.tail.index, 12);
    assert_eq!(recovery.batch_count, 12);
    assert_eq!(recovery.record_count + 1, recovery.tail.next_sequence);
    assert_eq!(findings(&recovery), [""; 0]);
    assert!(recovery.tail.position.segment(DATA) >= 1, "the test spans segments");
}

#[test]
fn r02_detects_clean_stop() {
    let crashed = Crashed::new(6, 0, 1, true);
    let recovery = crashed.recover_and_apply(None);
    assert!(recovery.is_clean_stop());
    assert_eq!(recovery.findings, [Finding::CleanStop]);
}

/// Regression: a replica stopped cleanly with uncommitted batches, and truncated the last two in
/// its next run. Then power failed before the second slot of the hard state was synced, and the
/// disk damaged the first one. The second slot still recorded the clean stop, so the start rejected
/// a log that had lost nothing.
#[test]
fn r02_an_older_slot_does_not_witness_a_stop() {
    let crashed = Crashed::new(9, 0, 6, true);
    crashed.zero_from(crashed.position(8));
    let refused = crashed.assert_damaged(None, 8);
    assert_eq!(refused, Witness::Stopped { index: 9 });
    let newer = HardStateFile::open(&crashed.storage, &crashed.meta).unwrap();
    let cleared = HardState { stopped_index: 0, ..*newer.state() };
    let stopped = crashed.storage.get(HARD_STATE_NAME).unwrap();
    crashed.store_hard_state(&cleared);
    assert_eq!(crashed.recover_and_apply(None).tail.index, 7);
    let block = BLOCK_LENGTH as usize;
    let mut corrupted = stopped[..block].to_vec();
    corrupted.resize(2 * block, 0xff);
    crashed.storage.put(HARD_STATE_NAME, &corrupted);
    let recovery = crashed.recover_and_apply(None);
    assert_eq!((recovery.tail.index, recovery.is_clean_stop()), (7, false));
}

#[test]
fn r03_an_empty_journal_begins_at_zero() {
    let crashed = Crashed::new(0, 0, 1, false);
    release_log_buffer(&crashed);
    let recovery = crashed.recover_and_apply(None);
    assert_eq!((recovery.tail, recovery.last), (LogTail::EMPTY, None));
    crashed.storage.delete(&segment_name(0)).unwrap();
    let recovery = crashed.recover_and_apply(None);
    assert_eq!(recovery.tail, LogTail::EMPTY);
    assert!(crashed.storage.get(&segment_name(0)).is_some(), "recreated");
    assert_eq!(crashed.recover(Some(&crashed.ring)).unwrap().tail, LogTail::EMPTY);
}

#[test]
fn r04_truncates_and_saves_torn_tail() {
    let crashed = Crashed::new(9, 0, 1, false);
    let victim = crashed.position(9);
    crashed.damage(victim.plus(150), |byte| byte ^ 1);
    let name = segment_name(victim.segment(DATA));
    let before = crashed.storage.get(&name).unwrap();
    let recovery = crashed.recover_and_apply(None);
    assert_eq!(recovery.tail.index, 8);
    let cut = *recovery.cut().unwrap();
    let offset = BLOCK_LENGTH + victim.offset_in_segment(DATA);
    assert_eq!((cut.segment, cut.offset, cut.last_index), (victim.segment(DATA), offset, 8));
    assert_eq!(cut.last_sequence, recovery.tail.next_sequence - 1);
    assert!(recovery.findings.contains(&Finding::TailCut(cut)));
    let kept = crashed.storage.get(&format!("{:020}.0.cut", victim.0)).unwrap();
    assert_eq!(kept, before[offset as usize..][..cut.length as usize]);
    let after = crashed.storage.get(&name).unwrap();
    assert!(crate::primitives::bytes::all_zero(&after[offset as usize..]));
}

/// One write contained batches 8 and 9; the disk kept 9 and tore 8. Nothing proves that 8 was committed.
#[test]
fn r04_truncates_valid_batch_after_torn_one() {
    let crashed = Crashed::new(9, 2, 2, false);
    let full = Crashed::new(9, 0, 2, false);
    for number in 0..3 {
        if let Some(bytes) = full.storage.get(&segment_name(number)) {
            crashed.storage.put(&segment_name(number), &bytes);
        }
    }
    crashed.damage(crashed.position(8).plus(20), |byte| !byte);
    let recovery = crashed.recover_and_apply(None);
    assert_eq!(recovery.tail.index, 7);
    assert_eq!(recovery.cut().unwrap().valid_batches, 1);
}

#[test]
fn r05_damage_is_repaired_from_the_log_buffer() {
    for index in 1..=12 {
        let crashed = Crashed::new(12, 0, 1, false);
        crashed.damage(crashed.position(index).plus(8), |byte| byte ^ 0x40);
        let recovery = crashed.recover_and_apply(Some(&crashed.ring));
        assert_eq!(recovery.tail.index, 12);
        assert_matches!(recovery.findings[..],
            [Finding::Repaired { index: at, .. }, Finding::TakenFromLogBuffer { batches: 1, .. }]
            if at == index);
    }
}

#[test]
fn r06_batches_that_only_the_log_buffer_has_are_taken() {
    let crashed = Crashed::new(12, 7, 3, false);
    let recovery = crashed.recover_and_apply(Some(&crashed.ring));
    assert_eq!((recovery.tail.index, recovery.pending_batches), (12, 7));
    let taken = Finding::TakenFromLogBuffer { first_index: 6, batches: 7 };
    assert_eq!(recovery.findings, [taken]);
}

#[test]
fn r07_damage_that_a_later_commit_index_proves_is_refused() {
    let crashed = Crashed::new(12, 0, 3, false);
    for index in 2..=9 {
        let victim = crashed.position(index).plus(30);
        crashed.damage(victim, |byte| byte ^ 2);
        let witness = crashed.assert_damaged(None, index);
        assert_matches!(witness, Witness::LaterBatch { commit_index, .. } if commit_index >= index);
        crashed.damage(victim, |byte| byte ^ 2);
    }
    crashed.damage(crashed.position(10).plus(30), |byte| byte ^ 2);
    assert_eq!(crashed.recover_and_apply(None).tail.index, 9, "no witness covers batch 10");
}

#[test]
fn r07_every_other_witness_refuses_too() {
    let torn = |crashed: &Crashed, index| crashed.damage(crashed.position(index).plus(9), |b| !b);
    // The hard state proves it, even if the bytes are zero.
    let crashed = Crashed::new(8, 0, 4, false);
    crashed.set_commit(8);
    crashed.zero_from(crashed.position(8));
    assert_eq!(crashed.assert_damaged(None, 8), Witness::HardState { commit_index: 8 });
    // The log buffer's durable position proves it, even if the log buffer has lost the bytes.
    let crashed = Crashed::new(8, 0, 4, false);
    torn(&crashed, 8);
    let mut ring = crashed.ring.clone();
    ring[4096..].fill(0);
    let witness = crashed.assert_damaged(Some(&ring), 8);
    assert_matches!(witness, Witness::LogBufferDurable { .. });
    // The log buffer's commit index proves it.
    ring[384..392].fill(0);
    ring[520..528].copy_from_slice(&8u64.to_le_bytes());
    assert_eq!(crashed.assert_damaged(Some(&ring), 8), Witness::LogBufferCommit { commit_index: 8 });
    // A clean stop proves it, even if no commit index does.
    let crashed = Crashed::new(8, 0, 20, true);
    torn(&crashed, 8);
    assert_eq!(crashed.assert_damaged(None, 8), Witness::Stopped { index: 8 });
    // A snapshot or a peer proves it.
    let crashed = Crashed::new(8, 0, 4, false);
    torn(&crashed, 8);
    let options = RecoveryOptions { witness_index: 8, ..crashed.options(None) };
    let refused = recover(&crashed.storage, &crashed.meta, &options);
    assert_matches!(refused, Err(RecoveryError::Damaged(damage))
        if damage.witness == Witness::Given { index: 8 });
}

#[test]
fn r07_a_refusal_changes_nothing() {
    let crashed = Crashed::new(8, 0, 1, false);
    crashed.damage(crashed.position(3).plus(9), |byte| !byte);
    let before: Vec<_> = contents(&crashed.storage);
    crashed.assert_damaged(None, 3);
    assert_eq!(contents(&crashed.storage), before);
}

#[test]
fn r08_stale_remains_of_a_truncated_suffix_are_ignored() {
    // Batches 7 to 9 of term 1 were removed. Then a shorter batch 7 of term 2 was written over the first one.
    let old = Crashed::new(9, 0, 5, false);
    let mut harness = Harness::with_length(MemoryStorage::new(), AcknowledgementPolicy::Durable, DATA);
    for index in 1..=7u64 {
        harness.term = if index == 7 { 2 } else { 1 };
        let lengths: &[usize] = match index {
            7 => &[],
            _ => match index % 5 {
                0 => &[],
                1 => &[48, 72],
                2 => &[1000],
                3 => &[8; 9],
                _ => &[2200],
            },
        };
        harness.append(COMMANDS, lengths, index.saturating_sub(5));
        harness.drain().unwrap();
    }
    let end = harness.buffer.published_position();
    for number in 0..=old.position(9).segment(DATA) {
        let name = segment_name(number);
        let mut bytes = old.storage.get(&name).unwrap();
        let new = harness.storage.get(&name).unwrap_or_default();
        let kept = end.0.saturating_sub(number * DATA).min(DATA);
        let kept = (BLOCK_LENGTH + kept) as usize;
        bytes[..kept].copy_from_slice(&new[..kept]);
        harness.storage.put(&name, &bytes);
    }
    let new = Crashed {
        storage: harness.storage.copy(),
        meta: harness.meta,
        ring: Vec::new(),
        appended: std::mem::take(&mut harness.appended),
        boot_id: old.boot_id,
    };
    let recovery = new.recover_and_apply(None);
    assert_eq!((recovery.tail.index, recovery.tail.term), (7, 2));
    assert!(recovery.cut().unwrap().valid_batches >= 1);
}

#[test]
fn r08_reports_stale_batch() {
    let crashed = Crashed::new(9, 0, 6, false);
    // A valid batch 8 is at the position of batch 7, as after a truncation that ended between two
    // batches.
    let seven = crashed.position(7);
    let eight = crashed.position(8);
    let name = segment_name(eight.segment(DATA));
    let bytes = crashed.storage.get(&name).unwrap();
    let at = (BLOCK_LENGTH + eight.offset_in_segment(DATA)) as usize;
    let mut batch = bytes[at..at + crashed.appended[7].0.length as usize].to_vec();
    let mut header = BatchHeader::decode(&batch).unwrap();
    header.position = seven;
    batch[..BATCH_HEADER_LENGTH].copy_from_slice(&header.encode());
    crashed.zero_from(seven);
    for (offset, byte) in batch.iter().enumerate() {
        crashed.damage(seven.plus(offset as u64), |_| *byte);
    }
    let recovery = crashed.recover_and_apply(None);
    assert_eq!(recovery.tail.index, 6);
    let order = OrderError::Index { expected: 7, found: 8 };
    assert!(recovery.findings.contains(&Finding::StaleRemains { position: seven, order }));
}

#[test]
fn damage_can_be_truncated_explicitly() {
    let crashed = Crashed::new(12, 0, 1, false);
    crashed.set_commit(12);
    crashed.damage(crashed.position(7).plus(70), |byte| !byte);
    let Err(RecoveryError::Damaged(damage)) = crashed.recover(None) else { panic!() };
    let cut = |position, witness| cut_at(&crashed.storage, &crashed.meta, &LogTail::EMPTY, position, witness);
    let before = contents(&crashed.storage);
    let end = crashed.appended[5].0.end();
    let nearest = CutError::NotABoundary { position: end.plus(64), nearest: end };
    assert_eq!(cut(end.plus(64), 0), Err(nearest));
    assert_eq!(cut(end, 9), Err(CutError::Proven { index: 6, witness_index: 9 }));
    assert_eq!(contents(&crashed.storage), before, "a refused cut changes nothing");
    assert_eq!(damage.position, end);
    let name = cut(end, 6).unwrap().unwrap();
    let kept = crashed.storage.get(&name).unwrap();
    let last = crashed.position(12);
    assert!(kept.len() as u64 >= last.0 - end.0, "all truncated bytes are saved");
    let recovery = crashed.recover_and_apply(None);
    assert_eq!((recovery.tail.index, recovery.hard_state.commit_index), (6, 6));
}

/// A run with the policy `local` dies. The next run may be `durable`, and what the first one left unsynced counts as
/// committed there.
#[test]
fn recovered_tail_survives_power_cut() {
    let mut harness = Harness::with_length(MemoryStorage::new(), AcknowledgementPolicy::Local, DATA);
    for index in 1..=20 {
        harness.append(COMMANDS, &[1800], index - 1);
        harness.drain().unwrap();
    }
    let meta = harness.meta;
    let lost = harness.storage.power_cut(|| false);
    let boot_id = BootId([7; 16]);
    let options = RecoveryOptions {
        from: LogTail::EMPTY,
        witness_index: 0,
        held_sequence: u64::MAX,
        commit_mode: CommitMode::SingleNode,
        boot_id,
        log_buffer: None,
    };
    assert!(recover(&lost, &meta, &options).unwrap().tail.index < 20, "there was something to lose");
    let recovery = recover(&harness.storage, &meta, &options).unwrap();
    recovery.apply(&harness.storage, &meta, None).unwrap();
    let after = harness.storage.power_cut(|| false);
    assert_eq!(recover(&after, &meta, &options).unwrap().tail.index, 20);
}

/// Regression: an operator truncated a replica's damaged log. The replica then voted with the
/// shorter log, and elected a leader that was missing orders that this replica had acknowledged.
#[test]
fn explicit_truncation_restricts_replica() {
    for (voters, owed_index) in [(0, 0), (3, OWED_UNKNOWN)] {
        let crashed = crashed_with_voters(voters);
        let storage = &crashed.storage;
        let end = crashed.appended[5].0.end();
        cut_at(storage, &crashed.meta, &LogTail::EMPTY, end, 0).unwrap();
        let after = HardStateFile::open(storage, &crashed.meta).unwrap();
        assert_eq!(after.state().owed_index, owed_index);
    }
}

/// A replica with this many voters, after a power loss. Each of its 12 batches marks the previous
/// one as committed.
fn crashed_with_voters(voters: u64) -> Crashed {
    let crashed = Crashed::new(12, 0, 1, false);
    let mut hard_state = HardStateFile::open(&crashed.storage, &crashed.meta).unwrap();
    let mut state = *hard_state.state();
    (1..=voters).for_each(|node| state.membership.voters[node as usize - 1] = node);
    hard_state.store(&state).unwrap();
    crashed
}

/// Regression: the restriction was stored after the batches were zeroed. A crash in between left a
/// shorter log that appeared complete.
#[test]
fn interrupted_truncation_restricts_replica() {
    let crashed = crashed_with_voters(3);
    let meta = &crashed.meta;
    let end = crashed.appended[5].0.end();
    let mut interrupted_after_zeroing = 0;
    for operation in 1.. {
        let storage = FaultyStorage::new(crashed.storage.copy(), Fault::PowerCut, operation);
        if cut_at(&storage, meta, &LogTail::EMPTY, end, 0).is_ok() {
            break;
        }
        let disk = storage.inner().power_cut(|| true);
        let name = segment_name(end.segment(DATA));
        if disk.get(&name) != crashed.storage.get(&name) {
            interrupted_after_zeroing += 1;
            let hard_state = HardStateFile::open(&disk, meta).unwrap();
            assert_eq!(hard_state.state().owed_index, OWED_UNKNOWN, "{operation}");
        }
    }
    assert!(interrupted_after_zeroing > 0);
}

/// Regression: a promoted node, the only one in its cluster, found a damaged batch. It truncated
/// all acknowledged batches after it, as if a peer could resend them, and served the same session
/// with the shorter log. A node with peers did the same in its last segment.
#[test]
fn r07_a_cluster_node_refuses_to_truncate_committed_batches() {
    // Batch 11 is in the last segment, where a write may be torn. Batch 6 is not. A node without members has
    // acknowledged nothing.
    for (voters, index, is_refused) in [(1, 11, true), (3, 11, true), (3, 6, true), (0, 11, false)] {
        let crashed = crashed_with_voters(voters);
        crashed.damage(crashed.position(index), |byte| !byte);
        let options = RecoveryOptions { commit_mode: CommitMode::Cluster, ..crashed.options(None) };
        match recover(&crashed.storage, &crashed.meta, &options) {
            Err(RecoveryError::Damaged(damage)) => assert!(is_refused && damage.index == index),
            recovery => assert!(!is_refused && recovery.unwrap().tail.index == index - 1),
        }
    }
}
