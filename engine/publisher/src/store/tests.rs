//! Writer and reader with made-up messages. `tools/cli/tests/journal_tools/feed/store.rs` resumes from real journals.

use super::catalog::Catalog;
use super::day::{CHECKSUM_INTERVAL, OpenDay, frame, stream_day};
use super::*;
use lockstep_feed::{Checkpoint, FeedDay, Mark, Output, StreamId};
use lockstep_journal::storage::{MemoryStorage, StorageFile, WriteMode};
use std::assert_matches;

const ITCH: StreamId = StreamId::ITCH;
const SESSION: [u8; 10] = *b"  20261217";
const BOOT: BootId = BootId([1; 16]);

struct Harness {
    root: MemoryStorage,
    writer: StoreWriter<MemoryStorage>,
    reader: StoreReader<MemoryStorage>,
    checkpoint: Checkpoint,
}

fn message(stream: StreamId, number: u64) -> Vec<u8> {
    format!("{} {number}", stream.0).into_bytes()
}

fn at(stream: StreamId, number: u64) -> Cursor {
    Cursor { session: SESSION, stream, number }
}

impl Harness {
    fn new() -> Self {
        let root = MemoryStorage::new();
        let store = FeedStore::new(&root, BOOT);
        let mut reader = store.reader();
        assert_eq!(reader.read(&at(ITCH, 1), 100), Err(ReadError::Unavailable));
        let catalog = Catalog { root: root.clone(), days: Vec::new(), has_ended: true };
        let mut harness = Self {
            root,
            writer: StoreWriter::new(store.shared, BOOT, catalog, None),
            reader,
            checkpoint: Checkpoint::default(),
        };
        assert_eq!(harness.reader.session(), None);
        harness.begin_day(SESSION, 20_261_217, false);
        harness
    }

    fn begin_day(&mut self, session_name: [u8; 10], date: u32, is_rolled: bool) {
        let day = FeedDay { session_name, date, midnight: 0, is_rolled };
        self.checkpoint.begin_day(&day);
        self.writer.begin_day(&day);
    }

    fn send(&mut self, stream: StreamId, count: u64) {
        for _ in 0..count {
            let message = message(stream, self.checkpoint.mark(stream).count + 1);
            let mark = self.checkpoint.add(stream, &message);
            self.writer.message(stream, mark, &message);
        }
        self.writer.flush().unwrap();
    }

    /// Reads once, checks the messages, and returns their count.
    fn read(&mut self, stream: StreamId, number: u64, length_max: usize) -> u64 {
        let packets = self.reader.read(&at(stream, number), length_max).unwrap();
        let wanted = (number..number + packets.count).map(|number| message(stream, number));
        assert!(wanted.eq(packets.messages()), "{stream:?} from {number}");
        assert!(packets.bytes.len() <= length_max || packets.count == 1);
        packets.count
    }

    /// Returns the number after the last message.
    fn read_to_end(&mut self, stream: StreamId, mut number: u64) -> u64 {
        loop {
            match self.read(stream, number, 20_000) {
                0 => return number,
                count => number += count,
            }
        }
    }
}

#[test]
fn streams_continue_over_rolls_until_retention_removes_their_days() {
    let mut store = Harness::new();
    let late = StreamId(7);
    store.send(ITCH, 100);
    store.begin_day(SESSION, 20_261_218, true);
    store.send(ITCH, 100);
    store.send(late, 5);
    store.begin_day(SESSION, 20_261_219, true);
    store.send(ITCH, 1);
    assert_eq!((store.read_to_end(ITCH, 1), store.read_to_end(late, 1)), (202, 6));
    assert_eq!(store.reader.range(&SESSION, late), Ok(1..6));
    assert_eq!(store.reader.range(&SESSION, StreamId(8)), Ok(1..1));
    assert!(!store.reader.read(&at(ITCH, 201), 100).unwrap().is_end);

    store.root.remove_directory("20261217").unwrap();
    let mut reader = store.reader.clone();
    assert_eq!(reader.range(&SESSION, ITCH), Ok(101..202));
    assert_eq!(reader.read(&at(ITCH, 100), 100), Err(ReadError::NotRetained));
    assert_eq!(store.writer.flush(), Ok(()), "retention is not damage");

    store.writer.message(late, Mark { count: 6, checksum: 0 }, &message(late, 6));
    store.writer.end_session();
    assert!(reader.session().unwrap().has_ended);
    let last = reader.read(&at(late, 6), 100).unwrap();
    assert_eq!((last.count, last.is_end), (1, true));
    assert!(!reader.read(&at(ITCH, 200), 100).unwrap().is_end);

    let name = *b"  20261220";
    store.begin_day(name, 20_261_220, false);
    let has_ended = false;
    assert_eq!(reader.session(), Some(Session { name, has_ended }));
    assert_eq!(reader.range(&name, late), Ok(1..1));
    assert!(reader.read(&at(ITCH, 202), 100).unwrap().is_end);
    assert_eq!(reader.range(b"  20261216", ITCH), Err(ReadError::UnknownSession));
}

#[test]
fn a_reader_reports_damage_to_the_writer() {
    let mut store = Harness::new();
    store.send(ITCH, 1_000);
    assert_eq!(store.read(ITCH, 500, 0), 1);
    let directory = store.root.open_directory("20261217").unwrap();
    let file = directory.open("0.stream", WriteMode::Buffered);
    file.unwrap().set_length(0).unwrap();
    assert_eq!(store.reader.read(&at(ITCH, 1), 100), Err(ReadError::Damaged));
    assert_matches!(store.writer.flush(), Err(StoreError::Damaged { .. }));
}

#[test]
fn more_streams_than_open_files() {
    let mut store = Harness::new();
    for round in 1..=2 {
        for stream in (1..=2 * day::OPEN_STREAMS_MAX as u32).map(StreamId) {
            store.send(stream, 3);
            assert_eq!(store.read_to_end(stream, 1), 3 * round + 1);
        }
    }
}

/// Regression: the files of the last query stayed open, and kept their disk space after their deletion.
#[test]
fn a_worker_without_queries_closes_the_files_of_a_past_day() {
    use lockstep_runtime::{agent::Now, worker::Worker};

    let mut store = Harness::new();
    store.send(ITCH, 3);
    let mut worker = StoreWorker::new(Arc::new(Link::new()), store.reader.clone(), Arc::default());
    assert_eq!(worker.reader.read(&at(ITCH, 1), 100).unwrap().count, 3);
    store.send(ITCH, 3);
    worker.do_work(Now { monotonic_ns: 0 });
    assert_eq!(worker.reader.open_count(), 1);
    store.begin_day(SESSION, 20_261_218, true);
    worker.do_work(Now { monotonic_ns: 0 });
    assert_eq!(worker.reader.open_count(), 0);
}

#[test]
fn nothing_is_written_after_a_gap_or_a_repeated_number() {
    for wrong in [3, 5] {
        let mut store = Harness::new();
        store.send(ITCH, 3);
        store.writer.message(ITCH, Mark { count: wrong, checksum: 0 }, b"wrong");
        store.writer.message(ITCH, Mark { count: 4, checksum: 0 }, &message(ITCH, 4));
        store.writer.end_session();
        assert!(store.writer.flush().is_err());
        assert_eq!(store.read_to_end(ITCH, 1), 4);
        assert!(!store.reader.session().unwrap().has_ended);
    }
}

/// Regression: a start replaced the file `begun` by an unsynced one. If a power loss then kept only its name, the whole
/// day was discarded, although its messages had been on the disk for hours.
#[test]
fn a_power_loss_after_a_start_keeps_the_messages_that_were_on_the_disk() {
    let mut store = Harness::new();
    store.send(ITCH, 100);
    let day = stream_day(&store.checkpoint.day.unwrap());
    let disk = store.root.power_cut(|| true);
    OpenDay::open(&disk, day, BootId([2; 16])).unwrap().unwrap().cut(&store.checkpoint).unwrap();
    let mut change_count = 0;
    disk.power_cut(|| {
        change_count += 1;
        true
    });
    assert!((1..16).contains(&change_count), "{change_count} unsynced changes");
    for kept in 0..1u32 << change_count {
        let mut bits = (0..).map(|at| kept >> at & 1 == 1);
        let after = disk.power_cut(|| bits.next().unwrap());
        let open = OpenDay::open(&after, day, BootId([3; 16])).unwrap();
        assert_eq!(open.map(|open| open.reaches(&store.checkpoint)), Some(Ok(true)), "{kept:b}");
    }
}

#[test]
fn a_day_reaches_only_checkpoints_of_its_own_log() {
    let mut store = Harness::new();
    store.send(ITCH, 10);
    store.begin_day(SESSION, 20_261_218, true);
    let mut checkpoints = Vec::new();
    for count in [0, CHECKSUM_INTERVAL - 1, 1, 1, CHECKSUM_INTERVAL] {
        store.send(ITCH, count);
        checkpoints.push(store.checkpoint.clone());
        store.send(StreamId(7), 1);
    }
    store.send(ITCH, 1);
    let day = stream_day(&store.checkpoint.day.unwrap());
    let mut open = OpenDay::open(&store.root, day, BOOT).unwrap().unwrap();
    for checkpoint in &checkpoints {
        assert_eq!(open.reaches(checkpoint), Ok(true));
        for stream in [ITCH, StreamId(8)] {
            let mut other = checkpoint.clone();
            other.add(stream, b"of another log");
            assert_eq!(open.reaches(&other), Ok(false));
        }
    }
    open.cut(&checkpoints[1]).unwrap();
    assert_eq!(open.reaches(&checkpoints[2]), Ok(false));
    for stream in [ITCH, StreamId(7)] {
        let mark = checkpoints[2].mark(stream);
        let mut packet = [0; 32];
        let length = frame(&message(stream, mark.count), &mut packet);
        open.append(stream, mark, &packet[..length]).unwrap();
    }
    open.flush().unwrap();
    assert_eq!(open.reaches(&checkpoints[2]), Ok(true));
}
