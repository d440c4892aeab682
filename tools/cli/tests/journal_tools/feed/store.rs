//! The feed store has the same messages under the same numbers as the export, wherever either of them starts.

use crate::support::busy::{Busy, FIRST_DAY};
use crate::support::days::rolled_days;
use crate::support::export::export;
use crate::support::fixture::{ClosedJournal, OpenJournal, begin, copy, patch, run_tool};
use crate::support::itch_reader::messages;
use lockstep_core::Capacity;
use lockstep_feed::{Checkpoint, Feed, Mark, StreamId};
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::storage::DirectStorage;
use lockstep_journal::{BootId, snapshot};
use lockstep_publisher::store::{Cursor, FeedStore, ReadError, StoreError, StoreWriter};
use lockstep_record::event::NullSink;
use lockstep_storage::replay::Replayer;
use lockstep_storage::snapshot::{load, save};
use std::assert_matches;
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use tempfile::TempDir;

const SESSION: &str = "20260102";

/// ITCH messages by number.
type Stream = BTreeMap<u64, Vec<u8>>;

/// A data directory with a store, which can be given any journal.
struct Node {
    data: TempDir,
    store: FeedStore<DirectStorage>,
    writer: Option<StoreWriter<DirectStorage>>,
}

impl Node {
    fn new() -> Self {
        Self::boot(TempDir::new().unwrap(), 1)
    }

    fn boot(data: TempDir, boot: u8) -> Self {
        let store = FeedStore::new(&DirectStorage::open(data.path()).unwrap(), BootId([boot; 16]));
        let writer = None;
        Self { data, store, writer }
    }

    /// A node that has published the whole log.
    fn filled(fixture: &ClosedJournal) -> Self {
        let mut node = Self::new();
        let whole = copy(fixture);
        for index in snapshots(&whole) {
            fs::remove_file(whole.journal().join(snapshot::snapshot_name(index))).unwrap();
        }
        assert_eq!(node.publish(&whole), 0);
        node
    }

    /// Resumes, and publishes the rest of the log. Returns the index of the snapshot that it resumed from.
    fn publish(&mut self, fixture: &ClosedJournal) -> u64 {
        self.writer = None;
        let journal = DirectStorage::open(&fixture.journal()).unwrap();
        let meta = fixture.meta();
        let resumed = self.store.resume(&journal, &meta, Capacity::default()).unwrap();
        let mut feed = Feed::resume(&resumed.machine, resumed.checkpoint, resumed.writer);
        let mut replayer = Replayer::after_snapshot(resumed.machine);
        let from = resumed.tail;
        let mut reader = JournalReader::new(journal, &meta, ReadOptions { from, ..ReadOptions::ALL });
        while let Some(batch) = reader.next_batch().unwrap() {
            feed.batch(batch.header.timestamp);
            replayer.apply(&batch, &mut feed).unwrap();
            feed.batch_applied(&replayer.machine);
            feed.output_mut().flush().unwrap();
        }
        self.writer = Some(feed.into_output());
        from.index
    }

    /// Reads all retained messages of a session.
    fn stream(&self, session: &str) -> Result<Stream, ReadError> {
        let mut reader = self.store.reader();
        let mut cursor = cursor(session, 0);
        let range = reader.range(&cursor.session, cursor.stream)?;
        let mut stream = Stream::new();
        cursor.number = range.start;
        while cursor.number < range.end {
            let packets = reader.read(&cursor, 3_000)?;
            stream.extend((cursor.number..).zip(packets.messages().map(<[u8]>::to_vec)));
            cursor.number += packets.count;
        }
        Ok(stream)
    }

    /// The ITCH file of one of the rolled days.
    fn file(&self, day: u32) -> PathBuf {
        let name = format!("feed/{SESSION}.{}/0.stream", FIRST_DAY + day);
        self.data.path().join(name)
    }
}

fn cursor(session: &str, number: u64) -> Cursor {
    Cursor { session: format!("{session:>10}").as_bytes().try_into().unwrap(), stream: StreamId::ITCH, number }
}

fn snapshots(fixture: &ClosedJournal) -> Vec<u64> {
    snapshot::list(&DirectStorage::open(&fixture.journal()).unwrap()).unwrap()
}

/// The selected messages of a session, numbered as the export reports, and the checksum of the last file.
fn exported(fixture: &ClosedJournal, session: &str, selection: &[&str]) -> (Stream, String) {
    let out = TempDir::new().unwrap();
    let report = export(fixture, out.path(), &[&["--format", "itch"], selection].concat());
    let mut stream = Stream::new();
    let mut checksum = String::new();
    let sessions = report["sessions"].as_array().unwrap().iter().enumerate();
    for (at, _) in sessions.filter(|(_, name)| *name == session) {
        let path = PathBuf::from(report["files"][at]["path"].as_str().unwrap());
        let first = report["first_numbers"][at].as_u64().unwrap();
        stream.extend((first..).zip(messages(&path).0.into_iter().map(|m| m.bytes)));
        checksum = report["itch_checksums"][at].as_str().unwrap().to_owned();
    }
    assert!(stream.len() > 50, "{report}");
    (stream, checksum)
}

fn whole(fixture: &ClosedJournal, session: &str) -> Stream {
    exported(fixture, session, &["--day", "20260102.."]).0
}

fn is_end_of(part: &Stream, whole: &Stream) -> bool {
    let first = *part.keys().next().unwrap();
    first > 1 && part.iter().eq(whole.range(first..))
}

#[test]
fn store_and_export_agree_from_any_snapshot_and_in_a_trimmed_log() {
    let (fixture, days) = rolled_days();
    let (all, checksum) = exported(&fixture, SESSION, &["--day", "20260102.."]);
    let mut mark = Mark::default();
    all.values().for_each(|message| mark.add(message));
    assert_eq!(format!("{:016x}", mark.checksum), checksum);
    assert_eq!(all.keys().last(), Some(&mark.count));
    let snapshots = snapshots(&fixture);
    let mut node = Node::filled(&fixture);
    assert!(node.stream(SESSION).unwrap() == all);
    assert_eq!(node.publish(&fixture), snapshots[3]);
    assert!(node.stream(SESSION).unwrap() == all);

    // A feed that was just enabled gets the whole current day.
    let mut enabled = Node::new();
    assert_eq!(enabled.publish(&fixture), snapshots[2]);
    let (today, same) = exported(&fixture, SESSION, &[]);
    assert!(is_end_of(&today, &all) && same == checksum);
    let stored = enabled.stream(SESSION).unwrap();
    assert!(is_end_of(&today, &stored) && is_end_of(&stored, &all));
    assert_eq!(enabled.publish(&fixture), snapshots[3]);
    assert!(enabled.stream(SESSION).unwrap() == stored);

    // Only the last snapshot and the log after it remain, as after a state sync.
    let kept = DirectStorage::open(&fixture.journal()).unwrap();
    let kept = snapshot::SnapshotFile::open(&kept, snapshots[3], fixture.meta().cluster_id).unwrap();
    let kept = kept.header().info.tail.position.segment(fixture.meta().segment_data_length);
    assert!(kept > 0);
    (0..kept).for_each(|number| fs::remove_file(fixture.segment(number)).unwrap());
    for index in &snapshots[..3] {
        fs::remove_file(fixture.journal().join(snapshot::snapshot_name(*index))).unwrap();
    }
    fs::write(node.file(3), b"").unwrap();
    assert_eq!(node.publish(&fixture), snapshots[3]);
    let stored = node.stream(SESSION).unwrap();
    assert!(is_end_of(&stored, &today));
    let before = cursor(SESSION, stored.keys().next().unwrap() - 1);
    assert_eq!(node.store.reader().read(&before, 100), Err(ReadError::NotRetained));
    let from = (days[3].snapshot.time + 1).to_string();
    assert!(exported(&fixture, SESSION, &["--from-time", &from]) == (stored, checksum));
}

#[test]
fn what_a_power_loss_has_taken_is_derived_again() {
    let (fixture, _) = rolled_days();
    let all = whole(&fixture, SESSION);
    let snapshots = snapshots(&fixture);
    type Loss = fn(&mut Vec<u8>);
    let cases: [(u32, Loss, u64); 4] = [
        (3, |bytes| bytes.truncate(bytes.len() - 9), snapshots[3]),
        (3, |bytes| bytes.truncate(100), snapshots[2]),
        (3, |bytes| bytes[100..200].fill(0), snapshots[2]),
        (2, |bytes| bytes.truncate(100), snapshots[1]),
    ];
    let mut node = Node::filled(&fixture);
    for (boot, (day, loss, snapshot)) in (2..).zip(cases) {
        patch(&node.file(day), loss);
        node = Node::boot(node.data, boot);
        assert_eq!(node.publish(&fixture), snapshot, "boot {boot}");
        assert!(node.stream(SESSION).unwrap() == all, "boot {boot}");
    }
}

#[test]
fn damage_is_not_served_and_heals_in_the_last_two_days() {
    let (fixture, _) = rolled_days();
    let all = whole(&fixture, SESSION);
    let mut node = Node::filled(&fixture);
    for day in [3, 2, 1] {
        patch(&node.file(day), |bytes| bytes[100] ^= 1);
        assert_eq!(node.stream(SESSION), Err(ReadError::Damaged));
        let flushed = node.writer.as_mut().unwrap().flush();
        assert_matches!(flushed, Err(StoreError::Damaged { stream: 0, .. }));
        node.publish(&fixture);
        let stored = node.stream(SESSION).unwrap();
        if day == 1 {
            assert!(stored == exported(&fixture, SESSION, &["--day", "20260104.."]).0);
        } else {
            assert!(stored == all, "{day}");
        }
    }
}

fn take_snapshot(open_journal: &mut OpenJournal) {
    open_journal.builder.drain().unwrap();
    let take = ["snapshot", "take", "{dir}", "--log-buffer", "{log}"];
    assert_eq!(run_tool(open_journal.directory.path(), &take).code, 0);
}

/// A log whose first 20 batches depend only on `seed`.
fn log(seed: u64, rest: impl FnOnce(&mut Busy, &mut OpenJournal)) -> ClosedJournal {
    let mut open_journal = begin(&mut NullSink);
    let mut busy = Busy::new(seed);
    busy.batches(&mut open_journal, 20, &mut NullSink);
    rest(&mut busy, &mut open_journal);
    open_journal.stop()
}

#[test]
fn messages_of_a_lost_or_another_log_are_never_served() {
    let lost = log(1, |busy, open_journal| {
        busy.batches(open_journal, 60, &mut NullSink);
        busy.next_day(open_journal, &mut NullSink);
    });
    for has_snapshot_before_fork in [true, false] {
        let recovered = log(1, |busy, open_journal| {
            if has_snapshot_before_fork {
                take_snapshot(open_journal);
            }
            busy.start_timeline(open_journal, &mut NullSink);
            busy.batches(open_journal, 20, &mut NullSink);
            take_snapshot(open_journal);
        });
        let mut node = Node::filled(&lost);
        let published = node.stream(SESSION).unwrap();
        assert!(node.stream("20260103").is_ok());
        assert_eq!(node.publish(&recovered) != 0, has_snapshot_before_fork);
        let kept = node.stream(SESSION).unwrap();
        assert!(kept.len() < published.len() && kept == whole(&recovered, SESSION));
        assert_eq!(node.stream("20260103"), Err(ReadError::UnknownSession));
        let name = str::from_utf8(&recovered.machine.day().session_name).unwrap().to_owned();
        assert!(node.stream(&name).unwrap() == whole(&recovered, &name));
    }
    // The session has the same name, and the store has more messages than the snapshot. Only the checksum differs.
    let other = log(2, |_, open_journal| take_snapshot(open_journal));
    let mut node = Node::filled(&lost);
    assert!(node.stream(SESSION).unwrap().len() > whole(&other, SESSION).len());
    assert_eq!(node.publish(&other), 0);
    assert!(node.stream(SESSION).unwrap() == whole(&other, SESSION));
}

#[test]
fn snapshot_verify_finds_a_wrong_checkpoint() {
    let fixture = log(1, |_, open_journal| take_snapshot(open_journal));
    let journal = DirectStorage::open(&fixture.journal()).unwrap();
    let file = snapshot::SnapshotFile::open(&journal, snapshots(&fixture)[0], fixture.meta().cluster_id);
    let loaded = load(&file.unwrap(), Capacity::default()).unwrap();
    let verify = |checkpoint: &Checkpoint| {
        let info = &loaded.header.info;
        let ids = (info.cluster_id, info.timeline_id);
        save(&journal, &loaded.machine, &loaded.streams, checkpoint, &info.tail, ids).unwrap();
        let output = run_tool(fixture.directory.path(), &["snapshot", "verify", "{dir}", "--replay"]);
        (output.code, output.out)
    };
    assert_eq!(verify(&loaded.checkpoint).0, 0);
    let mut longer = loaded.checkpoint.clone();
    longer.add(StreamId::ITCH, b"one more");
    for (wrong, words) in [(longer, "feed checksum"), (Checkpoint::default(), "feed checkpoint")] {
        let (code, out) = verify(&wrong);
        assert!(code == 1 && out.contains(words), "{out}");
    }
}
