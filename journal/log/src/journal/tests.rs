//! Tests of directories, their copies, and their log buffers in shared memory.

use super::*;
use crate::directory::{AcknowledgementPolicy, FormatOptions, format};
use crate::log_buffer::{DEFAULT_DIRECTORY, list};
use crate::recovery::{CommitMode, Finding};
use crate::storage::DirectStorage;
use crate::{RING_LENGTH_MIN, SealFields};
use std::assert_matches;
use std::path::Path;
use tempfile::TempDir;

/// A parent directory for journals. On drop, it removes their log buffers from shared memory.
struct Host(TempDir);

impl Drop for Host {
    fn drop(&mut self) {
        for buffer in self.log_buffers() {
            let _ = std::fs::remove_file(buffer);
        }
    }
}

impl Host {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn directory(&self, name: &str) -> PathBuf {
        self.0.path().canonicalize().unwrap().join(name)
    }

    fn log_buffers(&self) -> Vec<PathBuf> {
        let here = self.0.path().canonicalize().unwrap();
        let mut found = list(Path::new(DEFAULT_DIRECTORY));
        found.retain(|buffer| buffer.directory.starts_with(&here));
        found.into_iter().map(|buffer| buffer.path).collect()
    }

    /// A new journal whose node is killed when `count` batches are acknowledged and none has reached the disk.
    fn crashed(&self, name: &str, count: u64) -> PathBuf {
        let directory = self.directory(name);
        let storage = DirectStorage::create(&directory).unwrap();
        format(&storage, &FormatOptions::new_cluster(0).unwrap()).unwrap();
        let journal = start(&directory).unwrap();
        acknowledge(&journal, count);
        directory
    }

    /// `cp -a`
    fn copy(&self, from: &Path, name: &str) -> PathBuf {
        let to = self.directory(name);
        std::fs::create_dir(&to).unwrap();
        for entry in std::fs::read_dir(from).unwrap() {
            let entry = entry.unwrap();
            std::fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
        to
    }
}

fn options() -> StartOptions {
    StartOptions {
        open: OpenOptions { policy: AcknowledgementPolicy::Local, allow_volatile: true },
        host: None,
        log_buffer_path: None,
        ring_length: RING_LENGTH_MIN,
        ring_length_min: RING_LENGTH_MIN,
        from: LogTail::EMPTY,
        witness_index: 0,
        held_sequence: u64::MAX,
        has_backup: false,
        commit_mode: CommitMode::SingleNode,
    }
}

fn start(directory: &Path) -> Result<Journal<DirectStorage>, OpenError> {
    Journal::open(&DirectStorage::open(directory).unwrap(), &options())
}

fn acknowledge(journal: &Journal<DirectStorage>, count: u64) {
    let timeline_id = journal.directory.meta().timeline_id;
    let mut appender = journal.buffer.appender(timeline_id).unwrap();
    for _ in 0..count {
        let tail = *appender.tail();
        appender.begin(8).unwrap();
        appender.push(&[7; 8]).unwrap();
        let published = appender.seal(&SealFields {
            kind: 1,
            term: tail.term.max(1),
            index: tail.index + 1,
            first_sequence: tail.next_sequence,
            timestamp: tail.timestamp + 1,
            commit_index: tail.index,
            digest_index: 0,
            digest: 0,
            feature_set_version: 0,
        });
        journal.buffer.publish_commit(published.index, published.end());
    }
}

/// Regression: after a crash, an operator copied the data for inspection and started the copy
/// first. The log buffer's path was derived from the journal id, which both share, so the copy took
/// the last trades and the original lost them.
#[test]
#[ignore = "depends on the host: /dev/shm"]
fn copy_does_not_take_original_log_buffer() {
    let host = Host::new();
    let original = host.crashed("original", 5);
    let copy = host.copy(&original, "copy");
    let rehearsal = start(&copy).unwrap();
    assert_eq!(rehearsal.recovery.tail.index, 0);
    let finding = Finding::Copied { directory: original.clone(), missing: 5 };
    assert_eq!(rehearsal.recovery.findings, [finding]);
    acknowledge(&rehearsal, 9);
    // First both at the same time, then one after the other.
    let production = start(&original).unwrap();
    assert_eq!(production.recovery.tail.index, 5);
    drop((rehearsal, production));
    assert_eq!(start(&copy).unwrap().recovery.tail.index, 9);
    assert_eq!(start(&original).unwrap().recovery.tail.index, 5);
}

/// Regression: recovery wrote batches from the log buffer to a disk that flipped a bit. The replay
/// treated them as verified, skipped their checksums, and applied the damaged bytes.
#[test]
#[ignore = "depends on the host: /dev/shm"]
fn the_replay_verifies_batches_that_recovery_has_written() {
    use std::os::unix::fs::FileExt;
    let host = Host::new();
    let directory = host.crashed("venue", 1);
    let journal = start(&directory).unwrap();
    assert_eq!(journal.recovery.pending_batches, 1);
    let segment = directory.join(crate::segment::segment_name(0));
    let segment = std::fs::File::options().write(true).open(segment).unwrap();
    let body = crate::primitives::position::BLOCK_LENGTH + crate::BATCH_HEADER_LENGTH as u64;
    segment.write_all_at(&[6], body).unwrap();
    let read = journal.reader(LogTail::EMPTY).next_batch().map(drop);
    assert_matches!(read, Err(crate::reader::ReadError::Damaged { .. }));
}

#[test]
#[ignore = "depends on the host: /dev/shm"]
fn two_copies_of_a_running_directory_run_beside_it() {
    let host = Host::new();
    let original = host.crashed("original", 3);
    let running = start(&original).unwrap();
    let copies = ["first", "second"].map(|name| host.copy(&original, name));
    let started = copies.each_ref().map(|copy| start(copy).unwrap());
    assert!(started.iter().all(|copy| copy.recovery.tail.index == 3));
    assert_eq!(host.log_buffers().len(), 3);
    drop((running, started));
    assert_eq!(start(&original).unwrap().recovery.tail.index, 3);
}

#[test]
#[ignore = "depends on the host: /dev/shm"]
fn a_renamed_directory_finds_its_log_buffer() {
    let host = Host::new();
    let before = host.crashed("before", 5);
    let after = host.directory("after");
    std::fs::rename(before, &after).unwrap();
    assert_eq!(start(&after).unwrap().recovery.tail.index, 5);
    // The start has removed the log buffer of the last run, which would otherwise leak.
    assert_eq!(host.log_buffers().len(), 1);
}

/// Regression: after a crash, the data was moved to a new disk. The last trades were only in
/// memory, and the start silently ignored them.
#[test]
#[ignore = "depends on the host: /dev/shm"]
fn move_after_crash_requires_log_buffer_decision() {
    let host = Host::new();
    let old_disk = host.crashed("old-disk", 5);
    let new_disk = host.copy(&old_disk, "new-disk");
    std::fs::remove_dir_all(&old_disk).unwrap();
    let refused = start(&new_disk).unwrap_err();
    assert_matches!(refused, OpenError::LeftBehind { missing: 5, .. });
    let text = refused.to_string();
    assert!(text.contains("--take-log-buffer") && text.contains("old-disk"));
    let storage = DirectStorage::open(&new_disk).unwrap();
    let directory = JournalDirectory::open(storage, options().open).unwrap();
    take_log_buffer(&directory, None).unwrap();
    drop(directory);
    assert_eq!(start(&new_disk).unwrap().recovery.tail.index, 5);
}

#[test]
#[ignore = "depends on the host: /dev/shm"]
fn a_moved_directory_starts_without_the_log_buffer_when_the_operator_removes_it() {
    let host = Host::new();
    let old_disk = host.crashed("old-disk", 5);
    let new_disk = host.copy(&old_disk, "new-disk");
    std::fs::remove_dir_all(&old_disk).unwrap();
    let [buffer] = &host.log_buffers()[..] else { panic!("one log buffer") };
    std::fs::remove_file(buffer).unwrap();
    let journal = start(&new_disk).unwrap();
    assert_eq!(journal.recovery.findings, [Finding::CopiedWithoutLogBuffer]);
}

#[test]
#[ignore = "depends on the host: /dev/shm"]
fn take_fails_while_owner_exists() {
    let host = Host::new();
    let original = host.crashed("original", 5);
    let copy = host.copy(&original, "copy");
    let storage = DirectStorage::open(&copy).unwrap();
    let directory = JournalDirectory::open(storage, options().open).unwrap();
    let refused = take_log_buffer(&directory, None).unwrap_err();
    assert_matches!(refused, TakeError::OwnerExists { directory, .. } if directory == original);
}

/// Regression: the copy's configuration still named the original's log buffer.
#[test]
#[ignore = "depends on the host: /dev/shm"]
fn rejects_copy_naming_original_log_buffer() {
    let host = Host::new();
    let original = host.crashed("original", 0);
    let shared = StartOptions { log_buffer_path: Some(host.directory("log-buffer")), ..options() };
    let open = |directory: &Path| Journal::open(&DirectStorage::open(directory).unwrap(), &shared);
    let journal = open(&original).unwrap();
    acknowledge(&journal, 4);
    let copy = host.copy(&original, "copy");
    let refused = open(&copy).unwrap_err().to_string();
    assert!(refused.contains("in use by another process"), "{refused}");
    drop(journal);
    let refused = open(&copy).unwrap_err().to_string();
    assert!(refused.contains(original.to_str().unwrap()), "{refused}");
    // The log buffer is also found if the configuration stops naming it.
    assert_eq!(start(&original).unwrap().recovery.tail.index, 4);
}

/// Regression: a backup was copied over the files of a crashed directory. Then the hard state is the same file, but
/// names no log buffer.
#[test]
#[ignore = "depends on the host: /dev/shm"]
fn stale_hard_state_does_not_hide_last_batches() {
    let host = Host::new();
    let directory = host.crashed("directory", 0);
    let backup = host.copy(&directory, "backup");
    acknowledge(&start(&directory).unwrap(), 6);
    std::fs::copy(backup.join(HARD_STATE_NAME), directory.join(HARD_STATE_NAME)).unwrap();
    let refused = start(&directory).unwrap_err();
    let OpenError::LogBuffer(LogBufferError::Unsaved { path, found: 6, .. }) = refused else { panic!("{refused}") };
    let storage = DirectStorage::open(&directory).unwrap();
    let held = JournalDirectory::open(storage, options().open).unwrap();
    take_log_buffer(&held, Some(&path)).unwrap();
    drop(held);
    assert_eq!(start(&directory).unwrap().recovery.tail.index, 6);
}
