//! Writes the golden copies of a node's small files.

use crate::support::fixture::memory_directory;
use crate::support::golden_journal::copy_of_golden;
use lockstep_cluster::address::file as addresses;
use lockstep_cluster::fencing::fenced_nodes::{FenceState, FencedNode, FencedNodes};
use lockstep_core::{Capacity, StateMachine};
use lockstep_feed::{Checkpoint, Feed};
use lockstep_journal::archive::{Archive, ArchiveKind};
use lockstep_journal::directory::{
    Acknowledged, AcknowledgementPolicy, HARD_STATE_NAME, HardState, HardStateFile, JournalMeta, NodeStart,
    PeerJournals, StoredMembership, read_meta,
};
use lockstep_journal::log_buffer::{Identity, Owner};
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::seal::{SealKey, SealKind, Sealer};
use lockstep_journal::snapshot::{self, snapshot_name};
use lockstep_journal::storage::{DirectStorage, FileId, MemoryStorage, Storage};
use lockstep_journal::stream::{DayEnd, SealProgress};
use lockstep_journal::{
    BatchView, BootId, FORMAT_VERSION, JournalId, LogBuffer, LogBufferId, LogBufferOptions, LogTail, RING_LENGTH_MIN,
};
use lockstep_pipeline::poison::{Poison, Skip, add_skip, write_poison};
use lockstep_publisher::store::FeedStore;
use lockstep_storage::replay::Replayer;
use lockstep_storage::snapshot::{SnapshotSink, StreamMarkSink};
use lockstep_storage::stream_agent::StreamSink;
use lockstep_storage::streams::{DayStreams, StreamOwner};
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

pub const BOOT: BootId = BootId([0xB0; 16]);
pub const LOG_BUFFER: &str = "log-buffer";
pub const SEALED_DAY: &str = "streams/20260102";

/// A copy of the golden journal.
pub struct Source {
    pub directory: TempDir,
    pub journal: DirectStorage,
    pub meta: JournalMeta,
    pub snapshot: u64,
}

impl Source {
    pub fn new() -> Self {
        let directory = copy_of_golden(FORMAT_VERSION);
        let journal = open(&directory.path().join("journal"));
        Self { meta: read_meta(&journal).unwrap(), snapshot: snapshot::list(&journal).unwrap()[0], directory, journal }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join("journal").join(name)
    }

    pub fn archived(&self) -> [(ArchiveKind, u64); 2] {
        [(ArchiveKind::Segment, 0), (ArchiveKind::Snapshot, self.snapshot)]
    }
}

pub fn open(path: &Path) -> DirectStorage {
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

pub fn bless(target: &Path) {
    write_all(&target.join("written"));
    write_archive(&Source::new(), &target.join("archive"));
    fs::remove_file(target.join("archive/archive.lock")).unwrap();
}

/// Writes each kind of file whose bytes depend on nothing but the golden journal and the constants here.
pub fn write_all(target: &Path) {
    let source = Source::new();
    let data = DirectStorage::create(target).unwrap();
    let end = *each_batch(&source.journal, |_| ()).last().unwrap();
    let mut sealer = Sealer::new(&source.journal, &source.meta, Some(key()));
    while sealer.do_work(end.position).unwrap() > 0 {}
    for name in SealKind::ALL.map(SealKind::file_name) {
        fs::copy(source.path(name), target.join(name)).unwrap();
    }
    write_streams(&source, &data, end.index);
    write_feed(&source, &data);
    fs::write(target.join(HARD_STATE_NAME), write_hard_state(&source, &hard_state())).unwrap();
    fs::write(target.join(LOG_BUFFER), write_log_buffer(&source)).unwrap();
    write_poison(&data, &poison()).unwrap();
    add_skip(&data, &skip()).unwrap();
    addresses::write(&data, &[ADDRESS.parse().unwrap()]).unwrap();
    let mut fenced_nodes = FencedNodes::default();
    fenced().for_each(|node| assert!(fenced_nodes.merge(node)));
    fenced_nodes.write(&data).unwrap();
}

pub fn key() -> SealKey {
    SealKey::new(b"the key of the golden seals").unwrap()
}

pub const ADDRESS: &str = "2 7 node-2.example:9100 [2001:db8::2]:9000";

pub fn fenced() -> impl Iterator<Item = FencedNode> {
    let states = (0..3).map(|number| FenceState::of_number(number).unwrap());
    (1..).zip(states).map(|(node, state)| FencedNode {
        node: lockstep_raft::NodeId(node),
        timeline_id: 0xABCD,
        since: 77,
        state,
    })
}

pub fn poison() -> Poison {
    Poison { sequence: 1234, binary_hash: [0xAB; 16], boot: BOOT, why: "a panic".to_owned() }
}

pub fn skip() -> Skip {
    Skip { sequence: 1234, logged: 1260, by: "alice: a poison record".to_owned() }
}

/// A sealed day, an unsealed one, and the open one after a roll.
fn write_streams(source: &Source, data: &DirectStorage, last_index: u64) {
    let root = data.create_directory("streams").unwrap();
    let mut streams = DayStreams::new(root, BOOT).unwrap();
    let mut sink = StreamSink::new(&mut streams);
    let mut replayer = replayer();
    each_batch(&source.journal, |batch| {
        replayer.apply(batch, &mut sink).unwrap();
    });
    sink.flush().unwrap();
    assert!(sink.failure.is_none());
    let day = open(&data.directory().join(SEALED_DAY));
    let mut end = DayEnd::read(&day).unwrap().unwrap();
    let mut progress = SealProgress::default();
    while !end.seal(&day, &mut progress, &mut [0; 4096]).unwrap() {}
    let owner = StreamOwner::new(data.clone(), BOOT);
    owner.end(&source.journal, &source.meta, last_index).unwrap();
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
pub fn hard_state() -> HardState {
    let mut members = PeerJournals::default();
    for node in [2, 3] {
        assert!(members.insert(node, JournalId([node as u8; 16])));
        let generation = 100 + node;
        let id = 110 + node;
        members.set_start(node, NodeStart { generation, id });
        let term = 120 + node;
        let index = 130 + node;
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
        acknowledged: Acknowledged::default(),
        torn: [0; 2],
        torn_commit: Acknowledged::default(),
        commit_bound: Acknowledged::default(),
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
pub fn write_hard_state(source: &Source, state: &HardState) -> Vec<u8> {
    let storage = MemoryStorage::new();
    let mut file = HardStateFile::open_or_create(&storage, &source.meta).unwrap();
    file.set_log_buffer_path(Path::new("/dev/shm/golden.log"));
    file.store(state).unwrap();
    storage.get(HARD_STATE_NAME).unwrap()
}

/// The batches of the first segment, of which all but the last are committed. The process id is replaced, and the zeros
/// at the end are removed.
fn write_log_buffer(source: &Source) -> Vec<u8> {
    let memory = memory_directory();
    let meta = &source.meta;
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

pub fn write_archive(source: &Source, target: &Path) {
    let mut archive = Archive::open(DirectStorage::create(target).unwrap()).unwrap();
    for (kind, number) in source.archived() {
        archive.add(&source.journal, kind, number).unwrap();
    }
}
