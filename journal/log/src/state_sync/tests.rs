use super::*;
use crate::directory::{
    AcknowledgementPolicy, HardState, HardStateFile, HardStateLoad, JournalMeta, StoredMembership, format, read_meta,
};
use crate::recovery::{CommitMode, RecoveryOptions, recover};
use crate::segment::{SegmentHeader, map_segment, prepare_now};
use crate::snapshot::{self, SnapshotInfo, SnapshotWriter};
use crate::storage::{MemoryStorage, Storage};
use crate::testing::{DATA_LENGTH, Harness, format_options};
use crate::{BootId, JournalId, LogPosition, LogTail};
use std::cell::Cell;

/// The id by which the sender identifies the receiver.
const NODE: usize = 3;

const CLUSTER: StoredMembership = StoredMembership {
    index: 7,
    voters: [1, 2, 3, 0, 0, 0, 0],
    leaving_voters: [0; 7],
    learners: [4, 0, 0, 0, 0, 0, 0],
    is_replicated: true,
    standbys: 1,
    leaving_stay: true,
    timeline_id: 0x0102_0304_0506_0708,
    highest_node: 9,
};

/// A node that has traded for some days.
struct Sender {
    harness: Harness<MemoryStorage>,
    streams: MemoryStorage,
    /// The tail at the last snapshot before the current day.
    before_day: LogTail,
}

fn snapshot(harness: &Harness<MemoryStorage>, tail: LogTail, stream_index: u64) {
    let mut writer = SnapshotWriter::create(&harness.storage, tail.index).unwrap();
    writer.section(1).unwrap();
    // Longer than a chunk.
    let content = vec![tail.index as u8; CHUNK_LENGTH + 999];
    writer.bytes(&content).unwrap();
    let info = SnapshotInfo {
        cluster_id: harness.meta.cluster_id,
        timeline_id: harness.meta.timeline_id,
        tail,
        digest: 1,
        feature_set_version: 0,
        image_version: 2,
        state_hash: [8; 32],
        stream_index,
    };
    writer.finish(&info).unwrap();
}

fn sender() -> Sender {
    let mut harness = Harness::new(MemoryStorage::new(), AcknowledgementPolicy::Durable);
    let mut tails = vec![LogTail::EMPTY];
    while tails.last().unwrap().position.0 < 5 * DATA_LENGTH + 999 {
        let commit_index = tails.len() as u64 - 1;
        harness.append(1, &[800, 640], commit_index);
        tails.push(*harness.appender.tail());
        harness.drain().unwrap();
    }
    let last = *tails.last().unwrap();
    harness.buffer.publish_commit(last.index, last.position);
    let in_segment = |number: u64| {
        let is_there = |tail: &&LogTail| tail.position.segment(DATA_LENGTH) == number;
        *tails.iter().find(is_there).unwrap()
    };
    let [early, before_day, newest] = [1, 3, 4].map(in_segment);
    snapshot(&harness, early, 1);
    snapshot(&harness, before_day, 1);
    snapshot(&harness, newest, before_day.index + 1);
    let streams = MemoryStorage::new();
    for day in ["20260101", "20260102B", "20260103", "notes"] {
        let directory = streams.create_directory(day).unwrap();
        directory.put("7.stream", &[5; 2 * CHUNK_LENGTH]);
        directory.put("7.index", &[6; 100]);
        directory.put("ended", &[7; 100]);
        directory.put("other", &[8; 100]);
    }
    harness.storage.put(SKIPPED_NAME, b"record 7");
    let mut file = HardStateFile::open(&harness.storage, &harness.meta).unwrap();
    let state = *file.state();
    file.store(&HardState { membership: CLUSTER, ..state }).unwrap();
    Sender { harness, streams, before_day }
}

impl Sender {
    fn server(&self) -> StateSyncSender<MemoryStorage> {
        let journal = self.harness.storage.clone();
        let buffer = self.harness.buffer.clone();
        StateSyncSender::new(journal, Some(self.streams.clone()), self.harness.meta, buffer)
    }
}

/// A new machine.
struct Receiver {
    journal: MemoryStorage,
    streams: MemoryStorage,
    meta: JournalMeta,
}

impl Receiver {
    fn new() -> Self {
        let journal = MemoryStorage::new();
        let options = crate::directory::FormatOptions { journal_id: JournalId([9; 16]), ..format_options(DATA_LENGTH) };
        let meta = format(&journal, &options).unwrap();
        Self { journal, streams: MemoryStorage::new(), meta }
    }

    fn begin(&self) -> Option<StateSyncReceiver<MemoryStorage>> {
        StateSyncReceiver::begin(&self.journal, &self.streams, &self.meta).unwrap()
    }

    /// Transfers up to `chunks_max` chunks. Returns `None` if the transfer is incomplete.
    fn transfer(
        &self,
        server: &mut StateSyncSender<MemoryStorage>,
        chunks_max: usize,
        change: impl Fn(usize, &mut Chunk),
    ) -> Option<Result<bool, StateSyncError>> {
        let mut sync = self.begin().expect("an empty journal");
        for number in 0..chunks_max {
            let Some(at) = sync.wanted() else {
                return Some(sync.finish());
            };
            let Some(mut chunk) = server.read(NODE, at, 0).unwrap() else {
                return Some(Err(StateSyncError::Gone));
            };
            change(number, &mut chunk);
            if let Err(error) = sync.take(&chunk) {
                return Some(Err(error));
            }
        }
        None
    }

    #[track_caller]
    fn check(&self, sender: &Sender) {
        let log = &sender.harness;
        let names = self.journal.list().unwrap();
        assert!(!names.iter().any(|name| name == "filling"), "{names:?}");
        for number in 0..6 {
            let name = segment_name(number);
            if number < 3 {
                assert!(!names.contains(&name), "{names:?}");
                continue;
            }
            let ours = map_segment(&self.journal, number, 9).unwrap();
            let header = SegmentHeader::decode(&ours).unwrap();
            assert_eq!(header, SegmentHeader::new(&self.meta, number));
            let theirs = map_segment(&log.storage, number, 9).unwrap();
            assert_eq!(ours[4096..], theirs[4096..], "{number}");
        }
        let state = HardStateLoad::read(&self.journal, &self.meta).unwrap().state;
        assert_eq!(state.membership, CLUSTER);
        let skipped = self.journal.get(SKIPPED_NAME);
        assert_eq!(skipped.unwrap(), b"record 7", "its replay needs it");
        assert_eq!(self.streams.list().unwrap(), ["20260101", "20260102B"]);
        let day = self.streams.open_directory("20260102B").unwrap();
        assert_eq!(day.list().unwrap(), ["7.index", "7.stream", "ended"]);
        assert_eq!(day.get("7.stream").unwrap(), [5; 2 * CHUNK_LENGTH]);
        let options = RecoveryOptions {
            from: sender.before_day,
            witness_index: sender.before_day.index,
            held_sequence: u64::MAX,
            commit_mode: CommitMode::Cluster,
            boot_id: BootId::default(),
            log_buffer: None,
        };
        let recovered = recover(&self.journal, &self.meta, &options).unwrap();
        assert_eq!(recovered.tail, *log.appender.tail());
        assert!(self.begin().is_none(), "it has a log now");
    }
}

#[test]
fn transfers_minimum_retained_files() {
    let sender = sender();
    let receiver = Receiver::new();
    let result = receiver.transfer(&mut sender.server(), 999, |_, _| ()).unwrap();
    assert!(result.unwrap());
    receiver.check(&sender);
}

/// Regression: the connection broke near the end of a transfer of several hours, which then
/// restarted from nothing. Now only incomplete files are sent again, by any peer.
#[test]
fn resume_skips_complete_files() {
    // The maximum number of chunks per file. The list is also sent again.
    const FILE_CHUNKS_MAX: usize = 2;
    let sender = sender();
    let count = |receiver: &Receiver| {
        let chunks = Cell::new(0);
        let counting = |number, _: &mut Chunk| chunks.set(number + 1);
        let result = receiver.transfer(&mut sender.server(), 999, counting).unwrap();
        assert!(result.unwrap());
        receiver.check(&sender);
        chunks.get()
    };
    let all = count(&Receiver::new());
    assert!(all > 12, "{all}");
    for chunks in 0..all {
        let receiver = Receiver::new();
        let interrupted = receiver.transfer(&mut sender.server(), chunks, |_, _| ());
        assert!(interrupted.is_none());
        let rest = count(&receiver);
        // The highest segment is sent again, because it may be incomplete.
        let most = all + 1 + 2 * FILE_CHUNKS_MAX - chunks;
        assert!(rest <= most, "{rest} after {chunks} of {all}");
    }
}

/// Regression: two new nodes, started together to grow a cluster from three to five, chose the same
/// sender. Each one's list replaced the other's, so they restarted in turn until both gave up.
#[test]
fn serves_concurrent_receivers() {
    let sender = sender();
    let mut server = sender.server();
    let receivers = [Receiver::new(), Receiver::new()];
    let mut syncs = receivers.each_ref().map(|receiver| receiver.begin().unwrap());
    while syncs.iter().any(|sync| sync.wanted().is_some()) {
        for (node, sync) in syncs.iter_mut().enumerate() {
            if let Some(at) = sync.wanted() {
                let chunk = server.read(node, at, 0).unwrap();
                sync.take(&chunk.expect("it is still there")).unwrap();
            }
        }
    }
    for (receiver, sync) in receivers.iter().zip(syncs) {
        assert!(sync.finish().unwrap());
        receiver.check(&sender);
    }
    // A repeated request replaces that node's list, and the number of lists is limited.
    for node in [1, 1].into_iter().chain(2..40) {
        server.read(node, ChunkPosition::default(), 0).unwrap().unwrap();
    }
    let first = server.read(1, ChunkPosition::default(), 0).unwrap().unwrap().at;
    let file = ChunkPosition { file: 1, ..first };
    assert!(server.read(1, file, 0).unwrap().is_some());
    assert_eq!(server.read(2, file, 0).unwrap(), None, "the list of another node");
}

/// Regression: over a long-distance link, each chunk cost a round trip, which limited the transfer
/// to under 1 MB/s. Requests are now pipelined, and responses arrive in request order.
#[test]
fn pipelined_requests_match_chunk_order() {
    let sender = sender();
    let receiver = Receiver::new();
    let mut server = sender.server();
    let mut sync = receiver.begin().unwrap();
    let mut requested = Vec::new();
    let mut taken = 0;
    while let Some(next) = sync.wanted() {
        if requested.is_empty() {
            requested.push(next);
        }
        while let Some(next) = sync.wanted_after(*requested.last().unwrap()) {
            requested.push(next);
        }
        for at in requested.drain(..) {
            let chunk = server.read(NODE, at, 0).unwrap().unwrap();
            sync.take(&chunk).unwrap();
            taken += 1;
        }
        let TransferProgress { done, all } = sync.copied();
        assert!(done > 0 && done <= all, "{done} of {all}");
    }
    assert!(taken > 12, "{taken}");
    assert!(sync.finish().unwrap());
    receiver.check(&sender);
}

/// Regression: the link broke once an hour, and each time the transfer of a 40 GB snapshot
/// restarted from its beginning.
#[test]
fn resumes_large_file_at_offset() {
    let sender = sender();
    let take = |sync: &mut StateSyncReceiver<_>, server: &mut StateSyncSender<_>| {
        let at = sync.wanted().unwrap();
        let chunk = server.read(NODE, at, 0).unwrap().unwrap();
        sync.take(&chunk).unwrap();
    };
    let is_part = |name: &String| name.ends_with(".kept") || name.ends_with(".part");
    let mut resumed = 0;
    for (chunks, is_power_cut) in (1..).flat_map(|chunks| [(chunks, false), (chunks, true)]) {
        let receiver = Receiver::new();
        let mut server = sender.server();
        let mut sync = receiver.begin().unwrap();
        (0..chunks).for_each(|_| take(&mut sync, &mut server));
        let (Some(next), before) = (sync.wanted(), sync.copied()) else {
            break;
        };
        sync.pause().unwrap();
        let names = receiver.journal.list().unwrap();
        let part = names.iter().find(|name| is_part(name));
        if let Some(part) = part.filter(|_| is_power_cut) {
            // After a power cut, the content of a file that was being written is undefined.
            receiver.journal.delete(part).unwrap();
            let part = part.replace(".kept", ".part");
            receiver.journal.put(&part, &[0; CHUNK_LENGTH]);
        } else if part.is_some() {
            let mut sync = receiver.begin().unwrap();
            take(&mut sync, &mut server);
            assert_eq!(sync.copied(), before);
            assert_eq!(sync.wanted().unwrap().offset, next.offset);
            resumed += 1;
        }
        let result = receiver.transfer(&mut server, 999, |_, _| ()).unwrap();
        assert!(result.unwrap());
        receiver.check(&sender);
        let names = receiver.journal.list().unwrap();
        assert!(!names.iter().any(is_part), "{names:?}");
    }
    assert_eq!(resumed, 2, "each snapshot has two chunks");
}

/// The sender has trimmed its log meanwhile, or the new sender retains less of it.
#[test]
fn resume_removes_unlisted_files() {
    let sender = sender();
    let receiver = Receiver::new();
    let interrupted = receiver.transfer(&mut sender.server(), 12, |_, _| ());
    assert!(interrupted.is_none());
    receiver.journal.put(&snapshot_name(1), &[1; 99]);
    receiver.journal.put(&segment_name(1), &[1; 99]);
    receiver.journal.put(&segment_name(9), &[1; 99]);
    let result = receiver.transfer(&mut sender.server(), 999, |_, _| ()).unwrap();
    assert!(result.unwrap());
    receiver.check(&sender);
    let names = receiver.journal.list().unwrap();
    assert!(!names.contains(&snapshot_name(1)), "{names:?}");
    assert!(!names.contains(&segment_name(9)), "{names:?}");
}

#[test]
fn rejects_corrupt_chunks() {
    let sender = sender();
    let changes: [fn(&mut Chunk); 4] = [
        |chunk| chunk.bytes[17] ^= 1,
        |chunk| chunk.bytes.truncate(chunk.bytes.len() - 1),
        |chunk| chunk.bytes.push(0),
        |chunk| chunk.at.offset += 4096,
    ];
    // The first chunk is the list; the next ones belong to snapshots.
    for (at, change) in (0..5).flat_map(|at| changes.iter().map(move |change| (at, change))) {
        let receiver = Receiver::new();
        let corrupt = |number, chunk: &mut Chunk| {
            if number == at {
                change(chunk);
            }
        };
        let result = receiver.transfer(&mut sender.server(), 999, corrupt).unwrap();
        if at > 0 {
            assert!(result.is_err(), "{at}");
        }
        if result.is_err() {
            let result = receiver.transfer(&mut sender.server(), 999, |_, _| ()).unwrap();
            assert!(result.unwrap());
            receiver.check(&sender);
        }
    }
}

#[test]
fn removed_files_are_unavailable() {
    let sender = sender();
    let mut server = sender.server();
    let first = server.read(NODE, ChunkPosition::default(), 0).unwrap().unwrap();
    let at = |list, file| ChunkPosition { list, file, offset: 0 };
    let list = first.at.list;
    assert!(server.read(NODE, at(list, 1), 0).unwrap().is_some());
    assert!(server.read(NODE, at(list + 1, 1), 0).unwrap().is_none());
    assert!(server.read(NODE, at(list, 99), 0).unwrap().is_none());
    // Files 1 and 2 are snapshots.
    sender.harness.storage.delete(&segment_name(3)).unwrap();
    assert!(server.read(NODE, at(list, 3), 0).unwrap().is_none());
}

/// Regression: a venue took a snapshot each minute and retained three. A transfer to the other site
/// took ten minutes, so the snapshot was always removed before it had arrived.
#[test]
fn open_snapshot_survives_unlink() {
    const HOUR_NS: u64 = 3_600_000_000_000;
    let sender = sender();
    let receiver = Receiver::new();
    let mut server = sender.server();
    let list = server.read(NODE, ChunkPosition::default(), 0).unwrap().unwrap();
    for index in snapshot::list(&sender.harness.storage).unwrap() {
        sender.harness.storage.delete(&snapshot_name(index)).unwrap();
    }
    assert!(server.close_idle(1), "it still holds disk space");
    let mut sync = receiver.begin().unwrap();
    sync.take(&list).unwrap();
    while let Some(at) = sync.wanted() {
        let chunk = server.read(NODE, at, 2).unwrap().unwrap();
        sync.take(&chunk).unwrap();
    }
    assert!(!server.close_idle(3), "it was sent");
    assert!(sync.finish().unwrap());
    receiver.check(&sender);

    // An idle receiver must not pin a removed snapshot for ever.
    let file = ChunkPosition { file: 3, ..list.at };
    assert!(server.read(NODE, file, 4).unwrap().is_some());
    assert!(!server.close_idle(HOUR_NS));
    assert!(server.read(NODE, file, HOUR_NS).unwrap().is_none());
}

/// An untrimmed log needs no state sync: normal replication delivers it.
#[test]
fn a_short_log_is_not_offered() {
    let mut harness = Harness::new(MemoryStorage::new(), AcknowledgementPolicy::Durable);
    harness.append(1, &[800], 0);
    harness.drain().unwrap();
    let mut server = StateSyncSender::new(harness.storage.clone(), None, harness.meta, harness.buffer.clone());
    let receiver = Receiver::new();
    let result = receiver.transfer(&mut server, 9, |_, _| ()).unwrap();
    assert!(!result.unwrap());
    assert_eq!(read_meta(&receiver.journal).unwrap(), receiver.meta);
    assert_eq!(harness.buffer.commit_position(), LogPosition(0));
}

/// Regression: a new node first started before its network was up. It created an empty log, which
/// ruled out a later state sync, so it replayed years of log.
#[test]
fn empty_first_start_allows_state_sync() {
    let sender = sender();
    let receiver = Receiver::new();
    let store = |vote| {
        let mut file = HardStateFile::open(&receiver.journal, &receiver.meta).unwrap();
        let state = *file.state();
        let log_buffer_id = crate::LogBufferId([7; 16]);
        file.store(&HardState { term: 9, vote, log_buffer_id, ..state }).unwrap();
    };
    (0..2).for_each(|number| prepare_now(&receiver.journal, &receiver.meta, number).unwrap());
    store(3);
    assert!(receiver.begin().is_none(), "a peer relies on its vote");
    store(0);
    let result = receiver.transfer(&mut sender.server(), 999, |_, _| ()).unwrap();
    assert!(result.unwrap());
    receiver.check(&sender);
}

/// The new node must not rebuild the day's streams, because that would replay batches of a backed-out release.
#[test]
fn a_floor_within_the_day_is_sent_with_the_days_streams_and_without_earlier_snapshots() {
    let sender = sender();
    let journal = &sender.harness.storage;
    let newest = *snapshot::list(journal).unwrap().last().unwrap();
    snapshot::raise_floor(journal, newest).unwrap();
    let receiver = Receiver::new();
    assert!(receiver.transfer(&mut sender.server(), usize::MAX, |_, _| ()).unwrap().unwrap());
    assert_eq!(snapshot::floor(&receiver.journal).unwrap(), newest);
    assert_eq!(snapshot::list(&receiver.journal).unwrap(), [newest]);
    assert_eq!(receiver.streams.list().unwrap(), ["20260101", "20260102B", "20260103"]);
}

/// Nodes of different releases must agree on these bytes (docs/reference/compatibility.md).
#[test]
fn golden_file_list() {
    let words = |words: &[u64]| words.iter().flat_map(|word| word.to_le_bytes()).collect::<Vec<_>>();
    let head = [
        words(&[7, 1, 2, 3, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 4, 0, 0, 0, 0, 0, 0]),
        vec![1, 1, 1, 0, 0, 0, 0, 0],
        words(&[9, 0x0102_0304_0506_0708]),
    ];
    let mut list = head.concat();
    assert_eq!(ListHead::new(&CLUSTER).as_bytes(), list);
    assert_eq!(ListHead::ref_from_bytes(&list).unwrap().membership(), CLUSTER);
    let none = [0; 16];
    let day = *b"20260102B\0\0\0\x07\x25\x35\x01";
    let day_of = |kind| if (3..=5).contains(&kind) { day } else { none };
    for kind in 1..=6 {
        list.extend([&words(&[kind, 7, 4096])[..], &day_of(kind)].concat());
    }
    let files = decode_entries(&list).unwrap();
    let encoded: Vec<_> = files.iter().flat_map(FileEntry::encode).collect();
    assert_eq!(encoded, list[HEAD_LENGTH..]);
    let names: Vec<_> = files.iter().map(FileEntry::name).collect();
    let snapshot = "0000000000000007.snapshot";
    let segment = "0000000000000007.segment";
    assert_eq!(names, [snapshot, segment, "7.stream", "7.index", "ended", "skipped.records"]);
    assert_eq!(files[2].day.unwrap().roll_date, 0x0135_2507);
    // A later release may append anything, after an ignorable kind.
    let extended = |kind| [&list[..], &words(&[kind; 5]), b"more"].concat();
    assert_eq!(decode_entries(&extended(192)), Some(files));
    assert_eq!(decode_entries(&extended(191)), None);
    // The replay floor, from release 0.4.0.
    let floor = [&words(&[200, 42, 77])[..], &none].concat();
    let files = decode_entries(&[&list[..], &floor].concat()).unwrap();
    assert_eq!((files[6].name().as_str(), files[6].length), ("0000000000000042.floor", 77));
    assert_eq!(files[6].encode()[..], floor);
}
