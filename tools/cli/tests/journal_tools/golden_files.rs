//! The golden files of a node besides its log: every later build must write the same bytes, read them, and refuse a
//! newer format by name. `golden.rs` has the journal from which most of them are derived, and the command that creates
//! them.

use crate::support::fixture::{killed, patch};
use crate::support::golden_files::{
    ADDRESS, BOOT, LOG_BUFFER, SEALED_DAY, Source, fenced, hard_state, key, open, poison, skip, write_all,
    write_archive, write_hard_state,
};
use crate::support::golden_journal::golden;
use lockstep_cluster::address::file as addresses;
use lockstep_cluster::fencing::fenced_nodes::FencedNodes;
use lockstep_core::Capacity;
use lockstep_journal::archive::{Archive, MANIFEST_NAME};
use lockstep_journal::directory::{Acknowledged, HARD_STATE_NAME, HardState, HardStateLoad};
use lockstep_journal::journal::own_log_buffer;
use lockstep_journal::log_buffer::ObservedLogBuffer;
use lockstep_journal::seal::{SealKind, read_seals, verify_seals};
use lockstep_journal::snapshot::{floor, raise_floor, snapshot_name};
use lockstep_journal::storage::{MemoryStorage, Storage};
use lockstep_journal::stream::{DayEnd, StreamScan};
use lockstep_journal::{Checksum, FORMAT_VERSION, RING_LENGTH_MIN};
use lockstep_pipeline::journal::{log_buffer_fatal, storage_fatal};
use lockstep_pipeline::poison::{read_poison, read_skips};
use lockstep_publisher::store::FeedStore;
use lockstep_runtime::fatal::ExitCode;
use lockstep_storage::snapshot::StateCopy;
use lockstep_storage::streams::StreamOwner;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

const LAST_DAY: &str = "20260103.20260104";
const NEWER: u16 = FORMAT_VERSION + 1;

/// All files below `directory`, by relative path.
fn tree(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(directory).unwrap() {
        let entry = entry.unwrap();
        let path = entry.path();
        let name = PathBuf::from(entry.file_name());
        if path.is_dir() {
            let below = tree(&path).into_iter();
            files.extend(below.map(|(below, bytes)| (name.join(below), bytes)));
        } else {
            files.insert(name, fs::read(path).unwrap());
        }
    }
    files
}

fn written() -> PathBuf {
    golden(FORMAT_VERSION).join("written")
}

/// Copies `written`, and restores the zeros at the end of the log buffer.
fn copy_of_written() -> TempDir {
    let copy = TempDir::new().unwrap();
    for (name, mut bytes) in tree(&written()) {
        if name == Path::new(LOG_BUFFER) {
            bytes.resize(4096 + RING_LENGTH_MIN as usize, 0);
        }
        let path = copy.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }
    copy
}

/// Comment lines of text files may change.
fn without_comments(bytes: &[u8]) -> &[u8] {
    match bytes.iter().position(|byte| *byte == b'\n') {
        Some(end) if bytes.starts_with(b"# ") => without_comments(&bytes[end + 1..]),
        _ => bytes,
    }
}

#[test]
fn this_build_writes_the_golden_bytes() {
    let target = TempDir::new().unwrap();
    write_all(&target.path().join("data"));
    let own = tree(&target.path().join("data"));
    let golden = tree(&written());
    assert_eq!(Vec::from_iter(own.keys()), Vec::from_iter(golden.keys()));
    for (name, bytes) in &own {
        let is_same = without_comments(bytes) == without_comments(&golden[name]);
        assert!(is_same, "{name:?} differs; a new format needs a feature");
    }
    let length = |name: String| golden[Path::new(&name)].len();
    assert!(length(format!("streams/{LAST_DAY}/4.index")) > 16);
    assert!(length(format!("feed/{LAST_DAY}/5.stream")) > 1_000);
}

/// This includes the stream marks and the feed's checkpoint. Regression: the header had the writer's version, so a
/// snapshot that another release had repaired no longer matched its seal.
#[test]
fn this_build_writes_the_golden_snapshot() {
    let source = Source::new();
    let path = source.path(&snapshot_name(source.snapshot));
    let take = || {
        let bytes = fs::read(&path).unwrap();
        fs::remove_file(&path).unwrap();
        bytes
    };
    let golden = take();
    let state_copy = StateCopy::start(&source.journal, &source.meta, Capacity::default(), &mut |_| ());
    let mut state_copy = state_copy.unwrap();
    state_copy.follow(source.snapshot, usize::MAX).unwrap();
    state_copy.save().unwrap();
    assert!(take() == golden, "a new format needs a feature");
}

#[test]
fn this_build_reads_the_golden_files() {
    let source = Source::new();
    let copy = copy_of_written();
    let data = open(copy.path());
    let storage = MemoryStorage::new();
    storage.put(HARD_STATE_NAME, &data.map(HARD_STATE_NAME).unwrap());
    let load = HardStateLoad::read(&storage, &source.meta).unwrap();
    assert_eq!((load.state, load.generation), (hard_state(), 2));
    assert!(load.log_buffer.unwrap().path.ends_with("golden.log"));

    let buffer = ObservedLogBuffer::open(&copy.path().join(LOG_BUFFER));
    let buffer = buffer.unwrap().unwrap();
    let last = buffer.batch_at(buffer.commit_position).unwrap().header;
    assert_eq!((last.index, last.index - 1), (buffer.published_index, buffer.commit_index));

    for kind in SealKind::ALL {
        let name = kind.file_name();
        fs::copy(copy.path().join(name), source.path(name)).unwrap();
        let report = verify_seals(&source.journal, &source.meta, kind, Some(&key()), None);
        assert!(report.unwrap().is_sound() && !read_seals(&data, kind).unwrap().is_empty());
    }

    let day = open(&copy.path().join(SEALED_DAY));
    let end = DayEnd::read(&day).unwrap().unwrap();
    assert!(end.is_sealed() && end.sessions().count() == 4);
    for session in end.sessions() {
        let mut scan = StreamScan::new(session, end.of(session), true);
        while !scan.advance(&day, &mut [0; 4096]).unwrap() {}
    }

    // A store that it could not read would be cleared, and lose its first day.
    let store = FeedStore::new(&data, BOOT);
    let resumed = store.resume(&source.journal, &source.meta, Capacity::default());
    assert_eq!(resumed.unwrap().tail.index, source.snapshot);
    assert!(copy.path().join("feed/20260102/0.stream").exists());

    assert_eq!(read_poison(&data), Ok(Some(poison())));
    assert_eq!(read_skips(&data).unwrap(), [skip()]);
    assert_eq!(addresses::read(&data).unwrap()[0].to_string(), ADDRESS);
    assert!(FencedNodes::read(&data).unwrap().iter().copied().eq(fenced()));
}

/// The golden file has zeros in the fields that later releases have taken from the reserved bytes. Each field is set
/// alone, so that two swapped ones are noticed.
#[test]
fn later_fields_of_the_hard_state_have_their_documented_bytes() {
    const FIRST: u64 = 0x0807_0605_0403_0201;
    const SECOND: u64 = 0x100F_0E0D_0C0B_0A09;
    const BYTES: [u8; 16] = [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16];
    let batch = Acknowledged { term: FIRST, index: SECOND };
    let source = Source::new();
    for (offset, field, state) in [
        (1200, &BYTES[..8], HardState { truncated_end: FIRST, ..hard_state() }),
        (1208, &[1], HardState { has_asked_copies: true, ..hard_state() }),
        (1209, &[1], HardState { awaits_voters: true, ..hard_state() }),
        // From release 0.4.0.
        (1216, &BYTES, HardState { acknowledged: batch, ..hard_state() }),
        (1232, &BYTES, HardState { torn: [FIRST, SECOND], ..hard_state() }),
        (1248, &BYTES, HardState { torn_commit: batch, ..hard_state() }),
        // From release 0.5.0.
        (1264, &BYTES, HardState { commit_bound: batch, ..hard_state() }),
    ] {
        let mut golden = fs::read(written().join(HARD_STATE_NAME)).unwrap();
        for slot in golden.chunks_mut(4096) {
            slot[offset..][..field.len()].copy_from_slice(field);
            let checksum = Checksum::of_without_field(slot, 112);
            slot[112..128].copy_from_slice(&checksum.0);
        }
        assert!(write_hard_state(&source, &state) == golden, "the field at {offset} has other bytes");
        let storage = MemoryStorage::new();
        storage.put(HARD_STATE_NAME, &golden);
        let load = HardStateLoad::read(&storage, &source.meta).unwrap();
        assert_eq!((load.state, load.slot_damaged), (state, None), "the field at {offset}");
    }
}

/// From release 0.4.0. The content is only for people, so it may change, and no reader may depend on it.
#[test]
fn the_replay_floor_is_the_name_of_its_file() {
    const NAME: &str = "0000000000000042.floor";
    let storage = MemoryStorage::new();
    raise_floor(&storage, 42).unwrap();
    assert_eq!(storage.list().unwrap(), [NAME]);
    for content in [&b""[..], b"A release was backed out. No replay begins before 0000000000000007.snapshot.\n"] {
        let storage = MemoryStorage::new();
        storage.put(NAME, content);
        assert_eq!(floor(&storage).unwrap(), 42);
    }
}

/// A later compressor may produce other bytes, so the lengths and hashes of the copies are not compared.
#[test]
fn this_build_reads_and_writes_the_golden_archive() {
    let source = Source::new();
    let directory = golden(FORMAT_VERSION).join("archive");
    let archive = Archive::open(open(&directory)).unwrap();
    for (kind, number) in source.archived() {
        let content = archive.content(kind, number).unwrap();
        assert!(content[..] == fs::read(source.path(&kind.name(number))).unwrap());
    }
    let own = source.directory.path().join("archive");
    write_archive(&source, &own);
    let [own, golden] = [own, directory].map(|it| fs::read_to_string(it.join(MANIFEST_NAME)).unwrap());
    let heads = |text: &str| {
        let heads = text.lines().filter_map(|line| line.split(" stored ").next());
        Vec::from_iter(heads.map(str::to_owned))
    };
    assert_eq!(heads(&own), heads(&golden));
    let lines = archive.entries().iter().map(ToString::to_string);
    assert!(lines.eq(golden.lines().skip(1)));
}

#[track_caller]
fn assert_names_newer(error: &dyn std::fmt::Display) {
    let text = error.to_string();
    let names_it = text.contains(&format!("version {NEWER}")) && text.contains("newer build");
    assert!(names_it && !text.contains("damaged"), "{text}");
}

fn crc(bytes: &[u8]) -> [u8; 4] {
    *Checksum::of(bytes).0.first_chunk().unwrap()
}

/// Regression: `ended` and `begun` of a newer format counted as missing, and the other files had no version.
#[test]
fn a_newer_format_of_each_file_is_refused_by_name() {
    let source = Source::new();
    let copy = copy_of_written();
    let data = open(copy.path());
    let path = |name: &str| copy.path().join(name);
    for name in [format!("{SEALED_DAY}/ended"), format!("feed/{LAST_DAY}/begun")] {
        patch(&path(&name), |bytes| {
            bytes[8..10].copy_from_slice(&NEWER.to_le_bytes());
            let crc = crc(&[&bytes[8..12], &bytes[16..]].concat());
            bytes[12..16].copy_from_slice(&crc);
        });
    }
    let error = DayEnd::read(&open(&path(SEALED_DAY))).unwrap_err();
    assert_names_newer(&error);
    assert_eq!(storage_fatal(&error).code, ExitCode::NewerFormat);
    let store = FeedStore::new(&data, BOOT);
    let resumed = store.resume(&source.journal, &source.meta, Capacity::default());
    assert_names_newer(&resumed.unwrap_err());

    let owner = StreamOwner::new(data.clone(), BOOT);
    owner.check_format().unwrap();
    fs::write(path("streams.life"), format!("format {NEWER} other words\n")).unwrap();
    assert_names_newer(&owner.check_format().unwrap_err());

    patch(&path(SealKind::Segment.file_name()), |bytes| {
        bytes[8..10].copy_from_slice(&NEWER.to_le_bytes());
        let crc = crc(&bytes[..240]);
        bytes[240..244].copy_from_slice(&crc);
    });
    assert_names_newer(&read_seals(&data, SealKind::Segment).unwrap_err());

    let line = format!("format {NEWER}");
    let crc = u32::from_le_bytes(crc(line.as_bytes()));
    fs::write(path(MANIFEST_NAME), format!("{line} crc {crc:08x}\nother\n")).unwrap();
    assert_names_newer(&Archive::open(data).unwrap_err());
}

/// Regression: it was ignored like a damaged one, and with it the acknowledged batches that only it had.
#[test]
fn a_newer_log_buffer_is_refused_by_name() {
    let fixture = killed();
    let load = HardStateLoad::read(&open(&fixture.journal()), &fixture.meta()).unwrap();
    assert_eq!(own_log_buffer(&load, None).unwrap(), Some(fixture.log_buffer()));
    patch(&fixture.log_buffer(), |bytes| {
        bytes[8..10].copy_from_slice(&NEWER.to_le_bytes());
        let checksum = Checksum::of_without_field(&bytes[..256], 112);
        bytes[112..128].copy_from_slice(&checksum.0);
    });
    let fatal = log_buffer_fatal(&own_log_buffer(&load, None).unwrap_err());
    assert_names_newer(&fatal);
    assert_eq!(fatal.code, ExitCode::NewerFormat);
}
