//! The golden files of a node besides its log: every later build must write the same bytes, read them, and refuse a newer
//! format by name. `golden.rs` has the journal from which most of them are derived, and the command that creates them.

use crate::fixture::{killed, memory_directory, patch};
use crate::golden::{copy_of_golden, golden};
use lockstep_cluster::address::file as addresses;
use lockstep_cluster::fencing::fenced_nodes::{FenceState, FencedNode, FencedNodes};
use lockstep_core::{Capacity, StateMachine};
use lockstep_feed::{Checkpoint, Feed};
use lockstep_journal::archive::{Archive, ArchiveKind, MANIFEST_NAME};
use lockstep_journal::directory::{
    Acknowledged, AcknowledgementPolicy, HARD_STATE_NAME, HardState, HardStateFile, HardStateLoad, JournalMeta,
    NodeStart, PeerJournals, StoredMembership, read_meta,
};
use lockstep_journal::journal::own_log_buffer;
use lockstep_journal::log_buffer::{Identity, ObservedLogBuffer, Owner};
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::seal::{SealKey, SealKind, Sealer, read_seals, verify_seals};
use lockstep_journal::snapshot::{self, snapshot_name};
use lockstep_journal::storage::{DirectStorage, FileId, MemoryStorage, Storage};
use lockstep_journal::stream::{DayEnd, SealProgress, StreamScan};
use lockstep_journal::{
    BatchView, BootId, Checksum, FORMAT_VERSION, JournalId, LogBuffer, LogBufferId, LogBufferOptions, LogTail,
    RING_LENGTH_MIN,
};
use lockstep_pipeline::journal::{log_buffer_fatal, storage_fatal};
use lockstep_pipeline::poison::{Poison, Skip, add_skip, read_poison, read_skips, write_poison};
use lockstep_publisher::store::FeedStore;
use lockstep_runtime::fatal::ExitCode;
use lockstep_storage::replay::Replayer;
use lockstep_storage::snapshot::{Shadow, SnapshotSink, StreamMarkSink};
use lockstep_storage::stream_agent::StreamSink;
use lockstep_storage::streams::{DayStreams, StreamOwner};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

const BOOT: BootId = BootId([0xB0; 16]);
const LOG_BUFFER: &str = "log-buffer";
const SEALED_DAY: &str = "streams/20260102";
const LAST_DAY: &str = "20260103.20260104";
const NEWER: u16 = FORMAT_VERSION + 1;

/// A copy of the golden journal.
struct Source {
    directory: TempDir,
    journal: DirectStorage,
    meta: JournalMeta,
    snapshot: u64,
}

impl Source {
    fn new() -> Self {
        let directory = copy_of_golden(FORMAT_VERSION);
        let journal = open(&directory.path().join("journal"));
        Self { meta: read_meta(&journal).unwrap(), snapshot: snapshot::list(&journal).unwrap()[0], directory, journal }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join("journal").join(name)
    }

    fn archived(&self) -> [(ArchiveKind, u64); 2] {
        [(ArchiveKind::Segment, 0), (ArchiveKind::Snapshot, self.snapshot)]
    }
}

fn open(path: &Path) -> DirectStorage {
    DirectStorage::open(path).unwrap()
}

/// Visits all batches, and returns the end of the log after each.
fn each_batch(journal: &DirectStorage, mut visit: impl FnMut(&BatchView<'_>)) -> Vec<LogTail> {
    let meta = read_meta(journal).unwrap();
    let mut reader = JournalReader::new(journal.clone(), &meta, ReadOptions::ALL);
    let mut tails = Vec::new();
    while let Some(batch) = reader.next_batch().unwrap() {
        visit(&batch);
        tails.push(*reader.tail());
    }
    tails
}

fn replayer() -> Replayer {
    Replayer::new(StateMachine::new(Capacity::default()))
}

/// The checksums that peers and other processes of any release compare, at the end of the log.
pub fn checksums(data: &Path) -> Value {
    let mut replayer = replayer();
    let streams = StreamMarkSink::default();
    let mut sink = SnapshotSink::new(&replayer.machine, streams, Checkpoint::default());
    each_batch(&open(&data.join("journal")), |batch| {
        sink.apply(&mut replayer, batch).unwrap();
    });
    json!({
        "streams": format!("{:08x}", sink.streams.marks.checksum()),
        "feed": format!("{:016x}", sink.checkpoint().checksum()),
    })
}

/// All files below `directory`, by relative path.
fn tree(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(directory).unwrap() {
        let entry = entry.unwrap();
        let (path, name) = (entry.path(), PathBuf::from(entry.file_name()));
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

pub fn bless(target: &Path) {
    write_all(&target.join("written"));
    write_archive(&Source::new(), &target.join("archive"));
    fs::remove_file(target.join("archive/archive.lock")).unwrap();
}

/// Writes each kind of file whose bytes depend on nothing but the golden journal and the constants here.
fn write_all(target: &Path) {
    let (source, data) = (Source::new(), DirectStorage::create(target).unwrap());
    let end = *each_batch(&source.journal, |_| ()).last().unwrap();
    let mut sealer = Sealer::new(&source.journal, &source.meta, Some(key()));
    while sealer.do_work(end.position).unwrap() > 0 {}
    for name in SealKind::ALL.map(SealKind::file_name) {
        fs::copy(source.path(name), target.join(name)).unwrap();
    }
    write_streams(&source, &data, end.index);
    write_feed(&source, &data);
    fs::write(target.join(HARD_STATE_NAME), write_hard_state(&source)).unwrap();
    fs::write(target.join(LOG_BUFFER), write_log_buffer(&source)).unwrap();
    write_poison(&data, &poison()).unwrap();
    add_skip(&data, &skip()).unwrap();
    addresses::write(&data, &[ADDRESS.parse().unwrap()]).unwrap();
    let mut fenced_nodes = FencedNodes::default();
    fenced().for_each(|node| assert!(fenced_nodes.merge(node)));
    fenced_nodes.write(&data).unwrap();
}

fn key() -> SealKey {
    SealKey::new(b"the key of the golden seals").unwrap()
}

const ADDRESS: &str = "2 7 node-2.example:9100 [2001:db8::2]:9000";

fn fenced() -> impl Iterator<Item = FencedNode> {
    let states = (0..3).map(|number| FenceState::of_number(number).unwrap());
    (1..).zip(states).map(|(node, state)| FencedNode {
        node: lockstep_raft::NodeId(node),
        timeline_id: 0xABCD,
        since: 77,
        state,
    })
}

fn poison() -> Poison {
    Poison { sequence: 1234, binary_hash: [0xAB; 16], boot: BOOT, why: "a panic".to_owned() }
}

fn skip() -> Skip {
    Skip { sequence: 1234, logged: 1260, by: "alice: a poison record".to_owned() }
}

/// A sealed day, an unsealed one, and the open one after a roll.
fn write_streams(source: &Source, data: &DirectStorage, last_index: u64) {
    let root = data.create_directory("streams").unwrap();
    let mut streams = DayStreams::new(root, BOOT).unwrap();
    let (mut sink, mut replayer) = (StreamSink::new(&mut streams), replayer());
    each_batch(&source.journal, |batch| {
        replayer.apply(batch, &mut sink).unwrap();
    });
    sink.flush().unwrap();
    assert!(sink.failure.is_none());
    let day = open(&data.directory().join(SEALED_DAY));
    let (mut end, mut progress) = (DayEnd::read(&day).unwrap().unwrap(), SealProgress::default());
    while !end.seal(&day, &mut progress, &mut [0; 4096]).unwrap() {}
    let owner = StreamOwner::new(data.clone(), BOOT);
    (owner.end(&source.journal, &source.meta, last_index)).unwrap();
}

fn write_feed(source: &Source, data: &DirectStorage) {
    // The store would begin at the snapshot.
    fs::remove_file(source.path(&snapshot_name(source.snapshot))).unwrap();
    let store = FeedStore::new(data, BOOT);
    let resumed = store.resume(&source.journal, &source.meta, Capacity::default());
    let resumed = resumed.unwrap();
    let mut feed = Feed::resume(&resumed.machine, resumed.checkpoint, resumed.writer);
    let mut replayer = replayer();
    each_batch(&source.journal, |batch| {
        feed.batch(batch.header.timestamp);
        replayer.apply(batch, &mut feed).unwrap();
        feed.batch_applied(&replayer.machine);
    });
    feed.output_mut().flush().unwrap();
}

/// Every field has a value of its own, so that two swapped ones are noticed.
fn hard_state() -> HardState {
    let mut members = PeerJournals::default();
    for node in [2, 3] {
        assert!(members.insert(node, JournalId([node as u8; 16])));
        let (generation, id) = (100 + node, 110 + node);
        members.set_start(node, NodeStart { generation, id });
        let (term, index) = (120 + node, 130 + node);
        members.set_acknowledged(node, Acknowledged { term, index });
    }
    HardState {
        term: 11,
        vote: 12,
        commit_index: 13,
        log_buffer_id: LogBufferId([14; 16]),
        boot_id: BOOT,
        stopped_index: 15,
        owed_index: 16,
        has_truncated_tail: true,
        truncated_end: 0,
        has_asked_copies: false,
        awaits_voters: false,
        loss_term: 17,
        policy: Some(AcknowledgementPolicy::Replicated),
        membership: StoredMembership {
            index: 18,
            voters: [1, 2, 3, 0, 0, 0, 0],
            leaving_voters: [4, 5, 0, 0, 0, 0, 0],
            learners: [6, 7, 0, 0, 0, 0, 0],
            standbys: 2,
            leaving_stay: false,
            is_replicated: true,
            timeline_id: 19,
            highest_node: 20,
        },
        members,
    }
}

/// A file in memory has a fixed identity.
fn write_hard_state(source: &Source) -> Vec<u8> {
    let storage = MemoryStorage::new();
    let mut file = HardStateFile::open_or_create(&storage, &source.meta).unwrap();
    file.set_log_buffer_path(Path::new("/dev/shm/golden.log"));
    file.store(&hard_state()).unwrap();
    storage.get(HARD_STATE_NAME).unwrap()
}

/// The batches of the first segment, of which all but the last are committed. The process id is replaced, and the zeros at
/// the end are removed.
fn write_log_buffer(source: &Source) -> Vec<u8> {
    let (memory, meta) = (memory_directory(), &source.meta);
    let options = LogBufferOptions {
        path: memory.path().join(LOG_BUFFER),
        log_buffer_id: LogBufferId([14; 16]),
        owner: Owner {
            directory: "/var/lib/lockstep/journal".into(),
            hard_state: FileId { device: 21, inode: 22, created: 23 },
        },
        ring_length: RING_LENGTH_MIN,
        ring_length_min: RING_LENGTH_MIN,
        cluster_id: meta.cluster_id,
        journal_id: meta.journal_id,
        segment_data_length: meta.segment_data_length,
        boot_id: BOOT,
    };
    let mut tails = each_batch(&source.journal, |_| ());
    tails.retain(|tail| tail.position.0 <= meta.segment_data_length);
    let [first, .., committed, last] = tails[..] else {
        panic!("the first segment has few batches");
    };
    let segment = fs::read(source.path(&ArchiveKind::Segment.name(0))).unwrap();
    let log = &segment[4096..][..last.position.0 as usize];
    let buffer = LogBuffer::create_with_end(&options, &first, &last, log).unwrap();
    let _readers = (buffer.reader().unwrap(), buffer.committed_reader().unwrap());
    buffer.publish_commit(committed.index, committed.position);
    let identity = Identity { process: 24, ..*buffer.identity() };
    let mut bytes = fs::read(&options.path).unwrap();
    bytes[..256].copy_from_slice(&identity.encode());
    bytes.truncate(bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1);
    bytes
}

fn write_archive(source: &Source, target: &Path) {
    let mut archive = Archive::open(DirectStorage::create(target).unwrap()).unwrap();
    for (kind, number) in source.archived() {
        archive.add(&source.journal, kind, number).unwrap();
    }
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
    let (own, golden) = (tree(&target.path().join("data")), tree(&written()));
    assert_eq!(Vec::from_iter(own.keys()), Vec::from_iter(golden.keys()));
    for (name, bytes) in &own {
        let is_same = without_comments(bytes) == without_comments(&golden[name]);
        assert!(is_same, "{name:?} differs; a new format needs a feature");
    }
    let length = |name: String| golden[Path::new(&name)].len();
    assert!(length(format!("streams/{LAST_DAY}/4.index")) > 16);
    assert!(length(format!("feed/{LAST_DAY}/5.stream")) > 1_000);
}

/// This includes the stream marks and the feed's checkpoint. Regression: the header had the writer's version, so a snapshot that
/// another release had repaired no longer matched its seal.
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
    let shadow = Shadow::start(&source.journal, &source.meta, Capacity::default(), &mut |_| ());
    let mut shadow = shadow.unwrap();
    shadow.follow(source.snapshot, usize::MAX).unwrap();
    shadow.save().unwrap();
    assert!(take() == golden, "a new format needs a feature");
}

#[test]
fn this_build_reads_the_golden_files() {
    let (source, copy) = (Source::new(), copy_of_written());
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

/// A later compressor may produce other bytes, so the lengths and hashes of the copies are not compared.
#[test]
fn this_build_reads_and_writes_the_golden_archive() {
    let (source, directory) = (Source::new(), golden(FORMAT_VERSION).join("archive"));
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
    let (source, copy) = (Source::new(), copy_of_written());
    let (data, path) = (open(copy.path()), |name: &str| copy.path().join(name));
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
