//! Blocks that the disk cannot read (row R33). Regression: each of them ended the process, at every start.

use super::*;
use crate::storage::UNREADABLE_BLOCK;
use std::assert_matches;

fn make_unreadable(crashed: &Crashed, position: LogPosition) {
    let (segment, offset) = locate(position, &crashed.meta);
    assert!(crashed.storage.make_unreadable(&segment_name(segment), offset));
}

fn has_unreadable_block(crashed: &Crashed) -> bool {
    let segments = contents(&crashed.storage).into_iter().filter(|(name, _)| !name.ends_with(".cut"));
    segments.into_iter().any(|(_, bytes)| bytes.chunks(4096).any(|block| block == UNREADABLE_BLOCK))
}

#[test]
fn the_log_buffer_repairs_any_unreadable_block() {
    let files = contents(&Crashed::new(14, 0, 1, false).storage);
    let files = files.iter().filter(|(name, _)| name.ends_with(".segment") || name == HARD_STATE_NAME);
    for (name, bytes) in files {
        for offset in (0..bytes.len() as u64).step_by(4096) {
            let crashed = Crashed::new(14, 0, 1, false);
            assert!(crashed.storage.make_unreadable(name, offset));
            assert_eq!(crashed.recover_and_apply(Some(&crashed.ring)).tail.index, 14, "{name} {offset}");
            crashed.set_commit(14);
            assert!(!has_unreadable_block(&crashed), "{name} {offset}");
        }
    }
}

#[test]
fn an_unreadable_committed_batch_is_damage() {
    let crashed = Crashed::new(14, 0, 1, false);
    make_unreadable(&crashed, LogPosition(DATA));
    assert_matches!(crashed.recover(None), Err(RecoveryError::Damaged(_)));
}

#[test]
fn an_unreadable_unused_block_is_zeroed_and_is_no_evidence_of_loss() {
    let crashed = Crashed::new(3, 0, 1, false);
    make_unreadable(&crashed, LogPosition(BLOCK_LENGTH));
    let recovery = crashed.recover_and_apply(None);
    assert_eq!((recovery.tail.index, recovery.cut(), recovery.truncated_end), (3, None, 0));
    assert!(findings(&recovery).iter().any(|finding| finding.contains("unreadable")));
    assert!(!has_unreadable_block(&crashed));
}

#[test]
fn an_unreadable_block_where_the_next_batch_would_begin_is_an_invalid_tail() {
    for (position, kept) in [(0, 0), (DATA, 3)] {
        let crashed = Crashed::new(3, 0, 3, false);
        make_unreadable(&crashed, LogPosition(position));
        let recovery = crashed.recover_and_apply(None);
        assert_eq!((recovery.tail.index, recovery.truncated_end != 0), (kept, true));
        assert!(!has_unreadable_block(&crashed));
    }
}

#[test]
fn a_replay_without_checksums_does_not_return_an_unreadable_batch() {
    let crashed = Crashed::new(9, 0, 1, false);
    let until = Some(crashed.recover(None).unwrap().tail.position);
    make_unreadable(&crashed, LogPosition(BLOCK_LENGTH));
    let options = ReadOptions { from: LogTail::EMPTY, until, verify: false };
    let mut reader = JournalReader::new(crashed.storage.clone(), &crashed.meta, options);
    let error = loop {
        match reader.next_batch() {
            Ok(batch) => assert!(batch.unwrap().end().0 <= BLOCK_LENGTH),
            Err(error) => break error,
        }
    };
    assert_matches!(error, crate::reader::ReadError::Storage(error) if error.is_media_error());
}
