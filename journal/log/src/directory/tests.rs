use super::*;
use crate::storage::{DirectStorage, Fault, FaultyStorage, MemoryStorage};
use crate::testing::Random;
use crate::{BootId, JournalId, LogBufferId};
use std::assert_matches;
use std::path::Path;
use std::process::{Command, Stdio};

const LOCAL: OpenOptions = OpenOptions { policy: AcknowledgementPolicy::Local, allow_volatile: false };
const DURABLE: OpenOptions = OpenOptions { policy: AcknowledgementPolicy::Durable, allow_volatile: false };

fn options() -> FormatOptions {
    FormatOptions { segment_data_length: 8192, ..FormatOptions::new_cluster(7).unwrap() }
}

fn formatted() -> (MemoryStorage, JournalMeta) {
    let storage = MemoryStorage::new();
    let meta = format(&storage, &options()).unwrap();
    (storage, meta)
}

/// Regression: `format` was killed after its first file. The next `format` rejected the directory,
/// while the start advised `format`.
#[test]
fn an_interrupted_format_can_be_repeated() {
    let (storage, _) = formatted();
    storage.delete(META_NAME).unwrap();
    storage.create(META_PREPARING_NAME, WriteMode::Buffered).unwrap();
    let meta = format(&storage, &options()).unwrap();
    assert_eq!(read_meta(&storage).unwrap(), meta);
    // A directory with anything else may be a journal that has lost its `journal.meta`.
    storage.delete(META_NAME).unwrap();
    storage.create("note", WriteMode::Buffered).unwrap();
    let refused = format(&storage, &options());
    assert_matches!(refused, Err(DirectoryError::NotEmpty { entry, .. }) if entry == "note");
}

#[test]
fn format_makes_a_journal_once() {
    let (storage, meta) = formatted();
    assert_eq!(read_meta(&storage).unwrap(), meta);
    assert_matches!(format(&storage, &options()), Err(DirectoryError::NotEmpty { .. }));
    let directory = JournalDirectory::open(storage.clone(), DURABLE).unwrap();
    assert_eq!(directory.meta(), &meta);
    let second = JournalDirectory::open(storage.clone(), DURABLE);
    assert_matches!(second, Err(DirectoryError::Storage(StorageError::Locked { .. })));
    drop(directory);
    JournalDirectory::open(storage, DURABLE).unwrap();
    let bad = FormatOptions { segment_data_length: 5000, ..options() };
    let refused = format(&MemoryStorage::new(), &bad);
    assert_eq!(refused, Err(DirectoryError::SegmentDataLength { length: 5000 }));
}

#[test]
fn rejects_unformatted_directory() {
    let none = JournalDirectory::open(MemoryStorage::new(), LOCAL);
    assert_matches!(none, Err(DirectoryError::NotAJournal { .. }));
    assert_matches!(DirectStorage::open(Path::new("/nonexistent/journal")), Err(StorageError::NotFound { .. }));
}

/// Row R13, and R9 for the meta file.
#[test]
fn a_damaged_or_newer_meta_file_is_refused() {
    let (storage, meta) = formatted();
    let good = storage.get(META_NAME).unwrap();
    for at in 0..good.len() {
        let mut bad = good.clone();
        bad[at] ^= 1;
        storage.put(META_NAME, &bad);
        assert_matches!(read_meta(&storage), Err(DirectoryError::Meta { .. }), "byte {at}");
    }
    let mut newer = meta.encode();
    newer[8] = 7;
    header_block_finish(&mut newer);
    storage.put(META_NAME, &newer);
    let source = HeaderBlockError::OtherFormat { version: 7 };
    let error = read_meta(&storage).unwrap_err();
    assert_eq!(error, DirectoryError::Meta { directory: "memory".to_owned(), source });
    assert!(error.to_string().contains("newer"), "{error}");
}

fn header_block_finish(bytes: &mut [u8]) {
    bytes[112..128].fill(0);
    crate::primitives::header_block::finish(bytes);
}

#[test]
fn format_is_atomic() {
    let count = FaultyStorage::new(MemoryStorage::new(), Fault::Fail, 0);
    format(&count, &options()).unwrap();
    for operation in 1..=count.operation_count() {
        let storage = FaultyStorage::new(MemoryStorage::new(), Fault::PowerCut, operation);
        format(&storage, &options()).unwrap_err();
        let after = storage.inner().power_cut(|| operation % 2 == 0);
        match read_meta(&after) {
            Err(DirectoryError::NotAJournal { .. }) => {}
            other => {
                other.unwrap();
                HardStateLoad::read(&after, &read_meta(&after).unwrap()).unwrap();
            }
        }
    }
}

#[test]
#[ignore = "depends on the host: /dev/shm"]
fn durable_on_a_volatile_file_system_is_refused_unless_allowed() {
    let Ok(directory) = tempfile::tempdir_in("/dev/shm") else {
        println!("SKIP: no /dev/shm");
        return;
    };
    let storage = DirectStorage::open(directory.path()).unwrap();
    format(&storage, &options()).unwrap();
    let refused = JournalDirectory::open(storage.clone(), DURABLE);
    assert_matches!(refused, Err(DirectoryError::Volatile { file_system: "tmpfs", .. }));
    JournalDirectory::open(storage.clone(), LOCAL).unwrap();
    JournalDirectory::open(storage, OpenOptions { allow_volatile: true, ..DURABLE }).unwrap();
}

const CHILD_DIRECTORY: &str = "LOCKSTEP_TEST_LOCK_DIRECTORY";

/// The child process of the next test.
#[test]
#[ignore = "run as a child process by two_processes_contend_for_the_lock"]
fn lock_holder_child() {
    let directory = std::env::var_os(CHILD_DIRECTORY).expect("run by the parent test");
    let storage = DirectStorage::open(Path::new(&directory)).unwrap();
    let _held = JournalDirectory::open(storage, LOCAL).unwrap();
    println!("held");
    let _ = std::io::stdin().read_line(&mut String::new());
}

#[test]
#[ignore = "depends on the host: starts a process"]
fn two_processes_contend_for_the_lock() {
    use std::io::{BufRead, BufReader};
    let directory = tempfile::tempdir().unwrap();
    let storage = DirectStorage::open(directory.path()).unwrap();
    format(&storage, &options()).unwrap();
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "--ignored", "--nocapture", "directory::tests::lock_holder_child"])
        .env(CHILD_DIRECTORY, directory.path())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    assert!(lines.map_while(Result::ok).any(|line| line.contains("held")), "child holds the lock");
    match JournalDirectory::open(storage.clone(), LOCAL) {
        Err(DirectoryError::Storage(StorageError::Locked { process, .. })) => {
            assert_eq!(process, Some(child.id()));
        }
        other => panic!("{other:?}"),
    }
    // SIGKILL releases the lock, regardless of the file's content.
    child.kill().unwrap();
    child.wait().unwrap();
    JournalDirectory::open(storage, LOCAL).unwrap();
}

/// Regression: the older slot held the previous state. If the disk damaged the newer slot, the node
/// lost its last vote and could vote twice in one term.
#[test]
fn hard_state_survives_every_damaged_byte_of_one_slot() {
    let (storage, meta) = formatted();
    let mut file = HardStateFile::open(&storage, &meta).unwrap();
    let mut members = PeerJournals::default();
    for node in 1..=MEMBERS_MAX as u64 {
        assert!(members.insert(node, JournalId([node as u8; 16])));
    }
    assert!(!members.insert(99, JournalId([99; 16])));
    assert_eq!(members.get(5), Some(JournalId([5; 16])));
    assert_eq!((members.get(0), members.get(99)), (None, None));
    members.set_acknowledged(MEMBERS_MAX as u64, Acknowledged { term: 3, index: 70 });
    let state = |term| HardState {
        term,
        vote: 1,
        commit_index: term * 10,
        log_buffer_id: LogBufferId([term as u8; 16]),
        boot_id: BootId([9; 16]),
        stopped_index: term * 20,
        owed_index: term * 30,
        has_truncated_tail: term % 2 == 0,
        truncated_end: term * 64,
        acknowledged: Acknowledged { term, index: term * 50 },
        torn: [term * 128, term * 192],
        torn_commit: Acknowledged { term: term + 1, index: term * 60 },
        commit_bound: Acknowledged { term: term + 2, index: term * 70 },
        has_asked_copies: term % 2 == 1,
        awaits_voters: term % 3 == 1,
        loss_term: term * 40,
        policy: Some(AcknowledgementPolicy::Replicated),
        membership: StoredMembership {
            index: term,
            voters: [1, 2, 3, 4, 5, 6, 7],
            leaving_voters: [8; 7],
            learners: [term; 7],
            is_replicated: term % 2 == 1,
            standbys: 1,
            leaving_stay: true,
            timeline_id: 0x0102_0304_0506_0708,
            highest_node: 9,
        },
        members,
    };
    for term in 1..=5 {
        file.store(&state(term)).unwrap();
        assert_eq!(HardStateFile::open(&storage, &meta).unwrap().state(), &state(term));
    }
    let good = storage.get(HARD_STATE_NAME).unwrap();
    for at in 0..good.len() {
        let mut bad = good.clone();
        bad[at] ^= 0x20;
        storage.put(HARD_STATE_NAME, &bad);
        let load = HardStateLoad::read(&storage, &meta).unwrap();
        assert!(load.slot_damaged.is_some(), "byte {at}");
        let known = HardState { stopped_index: 0, ..state(5) };
        assert_eq!(load.state, known);
    }
    let mut both = good;
    both[100] ^= 1;
    both[4196] ^= 1;
    storage.put(HARD_STATE_NAME, &both);
    let damaged = HardStateLoad::read(&storage, &meta);
    assert_matches!(damaged, Err(HardStateError::Damaged { .. }));
}

#[test]
fn hard_state_store_is_atomic() {
    let of_term = |term| HardState { term, ..HardState::default() };
    // The operations are: read, open, sync; then write, sync and write for each state.
    for operation in 4..=12 {
        for seed in 0..64 {
            let (storage, meta) = formatted();
            let faulty = FaultyStorage::new(storage, Fault::PowerCut, operation);
            let mut file = HardStateFile::open(&faulty, &meta).unwrap();
            let mut stored = 0;
            while file.store(&of_term(stored + 1)).is_ok() {
                stored += 1;
            }
            let mut random = Random(seed);
            let after = faulty.inner().power_cut(|| random.below(2) == 0);
            let load = HardStateLoad::read(&after, &meta).unwrap();
            let possible = [stored, stored + 1];
            assert!(possible.contains(&load.state.term), "{operation}: {load:?}");
        }
    }
}

#[test]
fn another_journals_hard_state_is_refused() {
    let (storage, _) = formatted();
    let (_, other) = formatted();
    let refused = HardStateLoad::read(&storage, &other);
    assert_eq!(refused, Err(HardStateError::Unusable(HeaderBlockError::OtherJournal)));
}

#[test]
fn errors_name_path_and_cause() {
    for (code, part) in [
        (libc::ENOSPC, "no space"),
        (libc::EROFS, "read-only"),
        (libc::EACCES, "read-only or not permitted"),
        (libc::ENOENT, "does not exist"),
        (libc::EIO, "Input/output error"),
    ] {
        let error = StorageError::from_code("write", Path::new("/j/x.segment"), code);
        assert!(error.to_string().contains(part), "{error}");
        assert!(error.to_string().contains("/j/x.segment"), "{error}");
    }
}

/// Regression: after a reboot the same disks had other device numbers. Every node mistook its
/// directory for a copy, and the cluster waited for an operator to accept a loss that never
/// happened.
#[test]
fn another_device_number_means_a_copy_only_within_one_boot() {
    for (boot_id, is_copy) in [(BootId::current().unwrap(), true), (BootId([9; 16]), false)] {
        let storage = MemoryStorage::new();
        format(&storage, &FormatOptions::new_cluster(0).unwrap()).unwrap();
        let meta = read_meta(&storage).unwrap();
        let mut file = HardStateFile::open(&storage, &meta).unwrap();
        let state = *file.state();
        file.store(&HardState { boot_id, ..state }).unwrap();
        storage.renumber_device();
        let load = |storage: &MemoryStorage| HardStateLoad::read(storage, &meta).unwrap();
        assert_eq!(load(&storage).is_copy, is_copy);
        assert!(load(&storage.backup()).is_copy);
    }
}
