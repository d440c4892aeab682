//! Rows R21 to R27 of the decision table, on a real directory.
//!
//! Whatever happens to snapshots and stream files, recovery either reaches the same state and
//! stream files or fails with the reason.

mod equality;
mod faults;
mod memory;
mod replica;
mod rolls;
mod streams;

use super::*;
use crate::snapshot::{SnapshotAgent, SnapshotRequest, StateCopy, take};
use crate::stream_agent::{StreamSink, StreamStore};
use lockstep_config::proposals;
use lockstep_config::{Config, SnapshotConfig, definition, journal_directory, stream_directory};
use lockstep_core::Capacity;
use lockstep_journal::directory::{FormatOptions, HardState, format};
use lockstep_journal::segment::segment_name;
use lockstep_journal::snapshot::{self, snapshot_name};
use lockstep_journal::{ClusterId, JournalId, Published, SealFields, TimelineId};
use lockstep_record::batch::BatchKind;
use lockstep_record::command::{DayClose, DayOpen, EnterOrder, Login};
use lockstep_record::*;
use lockstep_runtime::agent::{Agent, Now};
use lockstep_runtime::counters::{CounterId, Counters};
use lockstep_runtime::fatal::ExitCode;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Mutex;
use tempfile::TempDir;

/// Reported lines. The tests of this file run one after another.
static REPORTED: Mutex<Vec<String>> = Mutex::new(Vec::new());
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

fn report(line: &str) {
    REPORTED.lock().unwrap().push(line.to_owned());
}

fn reported() -> Vec<String> {
    std::mem::take(&mut *REPORTED.lock().unwrap())
}

/// A venue without threads. Tests recover it, run it step by step, and leave it as a kill would.
struct Venue {
    directory: TempDir,
    config: Config,
}

/// One run of the venue.
struct NodeRun<S: Storage = DirectStorage> {
    recovered: Recovered<S>,
    config: Config,
    number: u32,
    /// Bytes to reserve for each batch. If they do not fit in the segment, the log has a gap.
    reserved: usize,
}

const DAY: [u8; 10] = *b"DAY0000001";

const FORMAT: FormatOptions = FormatOptions {
    cluster_id: ClusterId([1; 16]),
    journal_id: JournalId([2; 16]),
    timeline_id: TimelineId([3; 16]),
    segment_data_length: 1 << 20,
    created: 4,
};

/// A small venue; `data` is the content of its section `[data]`.
fn config(data: &str) -> Config {
    let password = lockstep_config::hash_password(
        &lockstep_wire::soup::Password::new("secret").unwrap(),
        lockstep_config::HashCost::CHEAP,
    );
    let text = format!(
        "[data]\n{data}\
         [acknowledge]\npolicy = \"durable\"\nallow_volatile = true\n\
         [network]\nlisten = \"127.0.0.1:0\"\n\
         [journal]\nsegment_bytes = 1048576\nlog_buffer_bytes = 1048576\nbatch_bytes_max = 65536\n\
         [capacity]\nopen_orders_max = 1000\ninstruments_max = 4\nsessions_max = 8\nfirms_max = 4\n\
         price_levels_max = 100\ntrades_max = 1024\n\
         [[firm]]\nid = 1\ncode = \"ACME\"\n\
         [[session]]\nid = 1\nuser = \"alice\"\nfirm = \"ACME\"\npassword_argon2id = {:?}\n\
         [[instrument]]\nid = 1\nsymbol = \"AAAA\"\n",
        password.unwrap(),
    );
    Config::parse(&text).unwrap()
}

impl Venue {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let data = format!("directory = {:?}\nlog_buffer = {:?}\n", directory.path(), directory.path().join("buffer"));
        let config = config(&data);
        let storage = DirectStorage::create(&journal_directory(&config)).unwrap();
        format(&storage, &FORMAT).unwrap();
        Self { directory, config }
    }

    fn storage(&self) -> DirectStorage {
        DirectStorage::open(&journal_directory(&self.config)).unwrap()
    }

    fn start(&self) -> NodeRun {
        self.try_start().unwrap()
    }

    fn try_start(&self) -> Result<NodeRun, Fatal> {
        let recovered = recover(&self.config, report)?;
        let numbers = recovered.machine.last_user_ref(SessionId(1), 0);
        Ok(NodeRun { recovered, config: self.config.clone(), number: numbers, reserved: 0 })
    }

    /// Takes a snapshot of the whole log, as the snapshot agent does.
    fn snapshot(&self) -> u64 {
        let storage = self.storage();
        let meta = read_meta(&storage).unwrap();
        let mut on_report = |line: &str| report(line);
        let mut state_copy = StateCopy::start(&storage, &meta, Capacity::default(), &mut on_report).unwrap();
        while state_copy.follow(u64::MAX, 1000).unwrap() > 0 {}
        state_copy.save().unwrap().info.tail.index
    }

    fn stream_files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let mut files = BTreeMap::new();
        for day in std::fs::read_dir(stream_directory(&self.config)).unwrap() {
            for file in std::fs::read_dir(day.unwrap().path()).unwrap() {
                let path = file.unwrap().path();
                files.insert(path.clone(), std::fs::read(&path).unwrap());
            }
        }
        files
    }

    fn damage(&self, name: &str, offset: usize) {
        let path = journal_directory(&self.config).join(name);
        let mut bytes = std::fs::read(&path).unwrap();
        bytes[offset] ^= 0x10;
        std::fs::write(&path, bytes).unwrap();
    }

    /// Simulates a reboot by changing the boot id in both slots of the hard state, so that unsynced
    /// files must be verified.
    fn reboot(&self) {
        let path = journal_directory(&self.config).join("hard.state");
        let mut bytes = std::fs::read(&path).unwrap();
        for slot in bytes.chunks_mut(4096) {
            slot[96] ^= 1;
            slot[112..128].fill(0);
            let crc = lockstep_journal::Checksum::of(slot);
            slot[112..128].copy_from_slice(&crc.0);
        }
        std::fs::write(&path, bytes).unwrap();
    }

    fn stream_path(&self, name: &str) -> PathBuf {
        stream_directory(&self.config).join("DAY0000001").join(name)
    }
}

impl<S: Storage> NodeRun<S> {
    /// Writes, commits and applies one batch.
    fn batch(&mut self, records: &[Vec<u8>]) {
        self.seal(BatchKind::Commands, records);
    }

    fn seal(&mut self, kind: BatchKind, records: &[Vec<u8>]) {
        let published = self.publish(kind, records);
        self.drain();
        self.commit(&published).unwrap();
    }

    fn drain(&mut self) {
        let log = &mut self.recovered.log;
        while !log.writer.is_drained() {
            log.preparer.do_work();
            log.writer.do_work().unwrap();
        }
    }

    /// Writes the batch only to the log buffer.
    fn publish(&mut self, kind: BatchKind, records: &[Vec<u8>]) -> Published {
        let log = &mut self.recovered.log;
        let machine = &self.recovered.machine;
        let tail = *log.appender.tail();
        let length: usize = records.iter().map(Vec::len).sum();
        log.appender.begin(length.max(self.reserved)).unwrap();
        for record in records {
            log.appender.push(record).unwrap();
        }
        let seal = SealFields {
            kind: kind as u8,
            term: log.term.0,
            index: tail.index + 1,
            first_sequence: tail.next_sequence,
            timestamp: tail.timestamp + 1_000,
            commit_index: log.buffer.commit_index(),
            digest_index: machine.last_index().0,
            digest: machine.digest(),
            feature_set_version: 0,
        };
        log.appender.seal(&seal)
    }

    /// Commits and applies the batch. Only the stream files can cause an error.
    fn commit(&mut self, published: &Published) -> Result<(), Fatal> {
        let log = &mut self.recovered.log;
        log.buffer.publish_commit(published.index, published.end());
        let batch = log.engine_reader.next_committed().unwrap();
        let info = lockstep_pipeline::engine::batch_info(&batch.header).unwrap();
        let mut sink = StreamSink::new(&mut self.recovered.streams);
        let machine = &mut self.recovered.machine;
        machine.apply(&info, batch.body(), &mut sink).unwrap();
        while log.consensus_reader.next_published().is_some() {}
        sink.failure.map_or(Ok(()), Err)
    }

    fn open_day(&mut self, date: u32) {
        let records = definitions(&self.config, &self.recovered.machine);
        for record in records {
            self.batch(&[record]);
        }
        self.batch(&[day_open(date)]);
        self.batch(&[login()]);
        self.number = 0;
    }

    fn close_day(&mut self) {
        self.batch(&[day_close()]);
    }

    /// Enters orders. Every third one trades.
    fn trade(&mut self, count: u32) {
        for _ in 0..count {
            let order = self.next_order();
            self.batch(&[order]);
        }
    }

    fn next_order(&mut self) -> Vec<u8> {
        let session = self.recovered.machine.session(SessionId(1)).unwrap();
        self.number += 1;
        let number = self.number;
        let order = EnterOrder {
            price: 10_000 + i64::from(number % 7) * 100,
            symbol: *b"AAAA    ",
            user_ref_num: number,
            quantity: 10 + number % 5,
            side: if number.is_multiple_of(3) { b'S' } else { b'B' },
            time_in_force: b'0',
            display: b'Y',
            capacity: b'A',
            intermarket_sweep: b'N',
            cross_type: b'N',
            client_order_id: *b"0123456789ABCD",
            _reserved: [0; 4],
        };
        client(&order, session.epoch.0)
    }

    /// A clean stop: everything is written, and the hard state records it. Returns the state hash
    /// and its sequence.
    fn stop(mut self) -> ([u8; 32], u64) {
        StreamStore::flush(&mut self.recovered.streams).unwrap();
        let machine = &self.recovered.machine;
        let end = (machine.state_hash(), machine.last_sequence().0);
        let Recovered { log, finish, .. } = self.recovered;
        drop(log);
        finish.after_clean_stop().unwrap();
        end
    }

    /// Ends without any further step, as a kill does. Returns the state hash and its sequence.
    fn kill(mut self) -> ([u8; 32], u64) {
        StreamStore::flush(&mut self.recovered.streams).unwrap();
        let machine = &self.recovered.machine;
        (machine.state_hash(), machine.last_sequence().0)
    }
}

fn session_name(date: u32) -> [u8; 10] {
    let mut name = DAY;
    if date >= 10_000_000 {
        // Only directories with the name of a real date count as earlier days.
        name.copy_from_slice(format!("{date:>10}").as_bytes());
        return name;
    }
    name[8] = b'0' + (date / 10 % 10) as u8;
    name[9] = b'0' + (date % 10) as u8;
    name
}

/// The records that the state lacks of the configuration's definition.
fn definitions(config: &Config, machine: &StateMachine) -> Vec<Vec<u8>> {
    let venue = proposals::VenueDefinition::of(machine);
    let plan = proposals::plan(&config.definition(), &venue, false).unwrap();
    plan.records().map(<[u8]>::to_vec).collect()
}

fn day_open(date: u32) -> Vec<u8> {
    let body = DayOpen { midnight: 0, date, session_name: session_name(date), _reserved: [0; 10] };
    definition::record(&body, &[], "test")
}

fn day_close() -> Vec<u8> {
    definition::record(&DayClose { _reserved: 0 }, &[], "test")
}

fn login() -> Vec<u8> {
    let login = Login {
        connection: 5,
        requested_number: 0,
        peer_address: [0; 16],
        peer_port: 0,
        user: *b"ALICE ",
        requested_session: [b' '; 10],
        _reserved: [0; 14],
    };
    client(&login, 0)
}

fn client<B: Body>(body: &B, epoch: u32) -> Vec<u8> {
    let source = Source { session: SessionId(1), epoch: ConnectionEpoch(epoch), gateway: Gateway(1) };
    let mut bytes = vec![0; RECORD_LENGTH_MAX];
    let length = RecordWriter::new(&mut bytes, source, body).finish();
    bytes.truncate(length);
    bytes
}

/// A venue killed during a trading day, with one snapshot before the day and one in it, and the
/// expected recovered state.
struct Fixture {
    venue: Venue,
    before_day: u64,
    in_day: u64,
    hash: [u8; 32],
    sequence: u64,
    streams: BTreeMap<PathBuf, Vec<u8>>,
    _guard: std::sync::MutexGuard<'static, ()>,
}

impl Fixture {
    fn new() -> Self {
        let guard = ONE_AT_A_TIME.lock().unwrap_or_else(|e| e.into_inner());
        let venue = Venue::new();
        let mut node = venue.start();
        let records = definitions(&venue.config, &node.recovered.machine);
        for record in records {
            node.batch(&[record]);
        }
        let before_day = venue.snapshot();
        node.open_day(1);
        node.trade(40);
        let in_day = venue.snapshot();
        node.trade(30);
        let (hash, sequence) = node.kill();
        let streams = venue.stream_files();
        assert!(streams.values().map(Vec::len).sum::<usize>() > 4000);
        reported();
        Self { venue, before_day, in_day, hash, sequence, streams, _guard: guard }
    }

    /// Checks that recovery reaches the same state and files. Returns what it reported.
    #[track_caller]
    fn assert_recovers(&self) -> Vec<String> {
        let node = self.venue.start();
        let lines = reported();
        assert_eq!(node.kill(), (self.hash, self.sequence), "{lines:#?}");
        assert_eq!(self.venue.stream_files(), self.streams, "{lines:#?}");
        lines
    }

    #[track_caller]
    fn assert_from(&self, lines: &[String], index: u64) {
        let from = format!("from the snapshot after batch {index},");
        assert!(lines.iter().any(|line| line.contains(&from)), "{lines:#?}");
    }
}

#[track_caller]
fn assert_reported(lines: &[String], what: &str) {
    assert!(lines.iter().any(|line| line.contains(what)), "{what}: {lines:#?}");
}

#[test]
fn r21_recovery_starts_from_newest_snapshot() {
    let fixture = Fixture::new();
    let lines = fixture.assert_recovers();
    fixture.assert_from(&lines, fixture.in_day);
    // Do the same once more, after another run that continues in the next segment.
    let mut node = fixture.venue.start();
    node.recovered.machine.check_invariants().unwrap();
    node.trade(10);
    let end = node.kill();
    let again = fixture.venue.start();
    assert_eq!(again.kill(), end);
}

#[test]
fn r22_damaged_snapshot_falls_back_and_stays_a_witness() {
    let fixture = Fixture::new();
    let name = snapshot_name(fixture.in_day);
    let length = std::fs::metadata(journal_directory(&fixture.venue.config).join(&name));
    let length = length.unwrap().len() as usize;
    // Damage the header, and the first, last and middle section.
    for offset in [0, 130, 300, 4096, length / 2, length - 4096] {
        fixture.venue.damage(&name, offset);
        let lines = fixture.assert_recovers();
        assert_reported(&lines, &name);
        fixture.assert_from(&lines, fixture.before_day);
        fixture.venue.damage(&name, offset);
    }
    // If both snapshots are damaged, the replay starts at the beginning of the log.
    fixture.venue.damage(&name, 200);
    fixture.venue.damage(&snapshot_name(fixture.before_day), 5000);
    let lines = fixture.assert_recovers();
    assert!(!lines.iter().any(|line| line.contains("from the snapshot")), "{lines:#?}");
}

/// A log that ends before the batch of a valid snapshot header has lost acknowledged batches.
#[test]
fn r22_a_log_that_ends_before_a_snapshot_is_refused() {
    let fixture = Fixture::new();
    let storage = fixture.venue.storage();
    let file = snapshot::SnapshotFile::open(&storage, fixture.in_day, ClusterId([1; 16])).unwrap();
    let end = file.header().info.tail.position.0 as usize;
    drop(file);
    // The state section is damaged, but the header is valid. The log ends before the snapshot's batch.
    fixture.venue.damage(&snapshot_name(fixture.in_day), 4096);
    let path = journal_directory(&fixture.venue.config).join(segment_name(0));
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[4096 + end - 600..].fill(0);
    std::fs::write(&path, bytes).unwrap();
    std::fs::remove_file(fixture.venue.directory.path().join("buffer")).unwrap();
    let fatal = fixture.venue.try_start().err().expect("refused");
    assert_eq!(fatal.code, ExitCode::JournalDamaged, "{fatal}");
}

#[test]
fn r23_newer_snapshot_format_is_skipped_or_refused() {
    let fixture = Fixture::new();
    let directory = journal_directory(&fixture.venue.config);
    let path = directory.join(snapshot_name(fixture.in_day));
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[8] = 9;
    bytes[112..128].fill(0);
    let crc = lockstep_journal::Checksum::of(&bytes[..4096]);
    bytes[112..128].copy_from_slice(&crc.0);
    std::fs::write(&path, &bytes).unwrap();
    let lines = fixture.assert_recovers();
    assert_reported(&lines, "newer");
    fixture.assert_from(&lines, fixture.before_day);
    // There is no other snapshot, and the beginning of the log is gone.
    std::fs::remove_file(directory.join(snapshot_name(fixture.before_day))).unwrap();
    let first = directory.join(segment_name(0));
    let later = directory.join(segment_name(1));
    std::fs::rename(first, later).unwrap();
    let fatal = fixture.venue.try_start().err().expect("refused");
    assert_eq!(fatal.code, ExitCode::NewerFormat, "{fatal}");
}

#[test]
fn r24_trimmed_log_without_snapshot_is_refused() {
    let fixture = Fixture::new();
    let directory = journal_directory(&fixture.venue.config);
    let first = directory.join(segment_name(0));
    let later = directory.join(segment_name(1));
    std::fs::rename(first, later).unwrap();
    for index in [fixture.before_day, fixture.in_day] {
        std::fs::remove_file(directory.join(snapshot_name(index))).unwrap();
    }
    let fatal = fixture.venue.try_start().err().expect("refused");
    assert_eq!(fatal.code, ExitCode::JournalDamaged, "{fatal}");
    assert!(fatal.message.contains("segment 1"), "{fatal}");
}

#[test]
fn r25_partial_snapshot_is_ignored() {
    let fixture = Fixture::new();
    let directory = journal_directory(&fixture.venue.config);
    let whole = std::fs::read(directory.join(snapshot_name(fixture.in_day))).unwrap();
    let half = format!("{:016}.snapshot.preparing", fixture.in_day + 5);
    std::fs::write(directory.join(&half), &whole[..whole.len() / 2]).unwrap();
    let lines = fixture.assert_recovers();
    fixture.assert_from(&lines, fixture.in_day);
    fixture.venue.snapshot();
    assert!(!directory.join(half).exists());
}

#[test]
fn r26_damage_before_snapshot_is_ignored() {
    let fixture = Fixture::new();
    fixture.venue.damage(&segment_name(0), 4096 + 900);
    std::fs::remove_file(fixture.venue.directory.path().join("buffer")).unwrap();
    let lines = fixture.assert_recovers();
    fixture.assert_from(&lines, fixture.in_day);
}

/// Stream files are derived from the log. Whatever happens to them, the next start restores them.
#[test]
fn r27_incomplete_stream_files_are_rebuilt() {
    let fixture = Fixture::new();
    let stream = fixture.venue.stream_path("1.stream");
    let good = std::fs::read(&stream).unwrap();
    let reboot = || fixture.venue.reboot();
    let older = |lines: &[String]| {
        assert_reported(lines, "stream file of session 1");
        fixture.assert_from(lines, fixture.before_day);
    };
    std::fs::remove_file(&stream).unwrap();
    let lines = fixture.assert_recovers();
    older(&lines);
    assert_reported(&lines, "session 1 does not exist");
    std::fs::write(&stream, &good[..100]).unwrap();
    let lines = fixture.assert_recovers();
    older(&lines);
    assert_reported(&lines, "session 1 differs");
    // An index is derived from its stream, so neither a short one nor a wrong one after a reboot
    // forces an older snapshot.
    let index = fixture.venue.stream_path("1.index");
    std::fs::write(&index, b"").unwrap();
    fixture.assert_from(&fixture.assert_recovers(), fixture.in_day);
    std::fs::write(&index, [7; 16]).unwrap();
    reboot();
    fixture.assert_from(&fixture.assert_recovers(), fixture.in_day);
    let mut flipped = good.clone();
    flipped[50] ^= 1;
    std::fs::write(&stream, &flipped).unwrap();
    reboot();
    older(&fixture.assert_recovers());
    // One file is longer than the snapshot records, and another belongs to a session without
    // messages: the first is truncated, the second removed.
    let mut longer = good.clone();
    longer.extend([0; 500]);
    std::fs::write(&stream, &longer).unwrap();
    std::fs::write(fixture.venue.stream_path("7.stream"), b"garbage").unwrap();
    reboot();
    let lines = fixture.assert_recovers();
    fixture.assert_from(&lines, fixture.in_day);
}

/// Regression: power failed soon after a day had opened. The previous day's stream files were not
/// synced yet, and the snapshot from before that day had been removed. No snapshot was usable, and
/// the node refused to start.
#[test]
fn r27_missing_streams_of_past_day_do_not_block_startup() {
    let fixture = Fixture::new();
    let mut node = fixture.venue.start();
    node.close_day();
    node.open_day(2);
    node.trade(10);
    fixture.venue.snapshot();
    let end = node.kill();
    let stream = stream_directory(&fixture.venue.config).join("DAY0000002/1.stream");
    let good = std::fs::read(&stream).unwrap();
    let directory = journal_directory(&fixture.venue.config);
    std::fs::remove_file(directory.join(snapshot_name(fixture.before_day))).unwrap();
    std::fs::remove_dir_all(stream_directory(&fixture.venue.config)).unwrap();
    reported();
    let node = fixture.venue.start();
    let lines = reported();
    assert_eq!(node.kill(), end, "{lines:#?}");
    fixture.assert_from(&lines, fixture.in_day);
    assert_reported(&lines, "stream files of the earlier day DAY0000001 are not");
    assert_eq!(std::fs::read(&stream).unwrap(), good);
}

/// After a kill, a start in the same boot continues the stream files. After a reboot, it rewrites
/// everything that no snapshot checksum covers.
#[test]
fn stream_files_are_continued_only_in_same_boot() {
    let fixture = Fixture::new();
    let stream = fixture.venue.stream_path("1.stream");
    let good = std::fs::read(&stream).unwrap();
    let mut marked = good.clone();
    // Only the end of a file is read before it is continued.
    marked[10] ^= 1;
    for snapshots in [true, false] {
        if !snapshots {
            for index in [fixture.before_day, fixture.in_day] {
                fixture.venue.damage(&snapshot_name(index), 5000);
            }
        }
        std::fs::write(&stream, &marked).unwrap();
        fixture.venue.start().kill();
        assert_eq!(std::fs::read(&stream).unwrap(), marked, "{snapshots}");
        // The last packets did not reach the file.
        std::fs::write(&stream, &good[..good.len() - 100]).unwrap();
        fixture.assert_recovers();
        std::fs::write(&stream, &marked).unwrap();
        fixture.venue.reboot();
        fixture.assert_recovers();
        // An interrupted start does not make the files valid.
        std::fs::write(&stream, &marked).unwrap();
        std::fs::remove_file(fixture.venue.directory.path().join("streams.life")).unwrap();
        fixture.assert_recovers();
    }
}

/// Regression: the start after a clean stop was slower, because it rewrote complete stream files
/// from the snapshot on. It must continue them, but only if the log still ends where it did at that
/// stop.
#[test]
fn stream_files_are_continued_after_a_clean_stop() {
    let fixture = Fixture::new();
    let end = fixture.venue.start().stop();
    let stream = fixture.venue.stream_path("1.stream");
    let good = std::fs::read(&stream).unwrap();
    let mut marked = good.clone();
    // Only the end of a file is read before it is continued.
    marked[10] ^= 1;
    let stopped = fixture.venue.directory.path().join("stopped");
    let journal = journal_directory(&fixture.venue.config);
    // Overwrite existing files in place, because a journal directory detects a copy by their
    // inodes.
    let copy = |from: &std::path::Path, to: &std::path::Path| {
        std::fs::create_dir_all(to).unwrap();
        for entry in std::fs::read_dir(to).unwrap() {
            let entry = entry.unwrap();
            if !from.join(entry.file_name()).exists() {
                std::fs::remove_file(entry.path()).unwrap();
            }
        }
        for entry in std::fs::read_dir(from).unwrap() {
            let entry = entry.unwrap();
            let bytes = std::fs::read(entry.path()).unwrap();
            std::fs::write(to.join(entry.file_name()), bytes).unwrap();
        }
    };
    copy(&journal, &stopped);
    let owner_file = fixture.venue.directory.path().join("streams.life");
    let owner = std::fs::read(&owner_file).unwrap();
    // The files are continued: their content is not read, and only the missing part is written.
    std::fs::write(&stream, &marked).unwrap();
    assert_eq!(fixture.venue.start().stop().1, end.1);
    assert_eq!(std::fs::read(&stream).unwrap(), marked);
    std::fs::write(&stream, &good[..good.len() - 100]).unwrap();
    assert_eq!(fixture.venue.start().stop().1, end.1);
    assert_eq!(std::fs::read(&stream).unwrap(), good);
    // After a reboot they are not continued.
    std::fs::write(&stream, &marked).unwrap();
    fixture.venue.reboot();
    assert_eq!(fixture.venue.start().stop().1, end.1);
    assert_eq!(std::fs::read(&stream).unwrap(), good);
    // Nor are they with a different journal, even one that has the same number of batches and
    // differs only in the last.
    for other in [false, true] {
        copy(&stopped, &journal);
        std::fs::write(&owner_file, &owner).unwrap();
        if other {
            let text = String::from_utf8(owner.clone()).unwrap();
            let at = text.find("crc32c:").unwrap() + "crc32c:".len();
            let first = if text.as_bytes()[at] == b'0' { "1" } else { "0" };
            let changed = format!("{}{first}{}", &text[..at], &text[at + 1..]);
            std::fs::write(&owner_file, changed).unwrap();
        }
        std::fs::write(&stream, &marked).unwrap();
        assert_eq!(fixture.venue.start().kill(), end);
        let expected = if other { &good } else { &marked };
        assert_eq!(&std::fs::read(&stream).unwrap(), expected, "{other}");
    }
    // Nor are they if the previous start was killed during its replay, because the hard state then
    // belongs to that start.
    std::fs::write(&owner_file, &owner).unwrap();
    std::fs::write(&stream, &marked).unwrap();
    assert_eq!(fixture.venue.start().kill(), end);
    assert_eq!(std::fs::read(&stream).unwrap(), good);
}

/// The disk lost the tail of the log, but the stream files have its messages. They must be removed,
/// whether the files are continued or rewritten.
#[test]
fn stream_files_end_with_the_log() {
    let fixture = Fixture::new();
    let storage = fixture.venue.storage();
    let file = snapshot::SnapshotFile::open(&storage, fixture.in_day, ClusterId([1; 16])).unwrap();
    let end = file.header().info.tail.position.0 as usize;
    let path = journal_directory(&fixture.venue.config).join(segment_name(0));
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[4096 + end + 2000..].fill(0);
    std::fs::write(&path, bytes).unwrap();
    std::fs::remove_file(fixture.venue.directory.path().join("buffer")).unwrap();
    let (hash, sequence) = fixture.venue.start().kill();
    fixture.assert_from(&reported(), fixture.in_day);
    assert!(sequence < fixture.sequence);
    let continued = fixture.venue.stream_files();
    assert_ne!(continued, fixture.streams);
    std::fs::remove_dir_all(stream_directory(&fixture.venue.config)).unwrap();
    assert_eq!(fixture.venue.start().kill(), (hash, sequence));
    assert_eq!(fixture.venue.stream_files(), continued);
}

/// Regression: a client may still request a closed day, but a snapshot between two days had none of
/// its streams. After a start from that snapshot, the client could log in but never received a
/// message.
#[test]
fn snapshot_between_days_keeps_closed_day_streams() {
    let fixture = Fixture::new();
    let mut node = fixture.venue.start();
    node.close_day();
    node.kill();
    let streams = fixture.venue.stream_files();
    assert_ne!(streams, fixture.streams, "the end of the day is in the streams");
    let between = fixture.venue.snapshot();
    let first = |node: &mut NodeRun| {
        let mut packets = vec![0; 1 << 16];
        let read = node.recovered.reader.read(SessionId(1), 1, &mut packets);
        let (length, count) = read.unwrap();
        assert!(count > 10, "{count} packets");
        packets.truncate(length);
        packets
    };
    reported();
    let mut node = fixture.venue.start();
    fixture.assert_from(&reported(), between);
    let received = first(&mut node);
    node.kill();
    // The result is the same if the files must be rebuilt, which needs an older snapshot.
    std::fs::remove_dir_all(stream_directory(&fixture.venue.config)).unwrap();
    let mut node = fixture.venue.start();
    fixture.assert_from(&reported(), fixture.before_day);
    assert_eq!(first(&mut node), received);
    assert_eq!(fixture.venue.stream_files(), streams);
    // The next day works as usual.
    node.open_day(2);
    node.trade(9);
    let end = node.kill();
    let streams = fixture.venue.stream_files();
    let again = fixture.venue.start();
    assert_eq!(again.kill(), end);
    assert_eq!(fixture.venue.stream_files(), streams);
}

/// Two snapshots of the same batch are byte-identical, whether the state copy replayed the whole log or
/// started from an older snapshot.
#[test]
fn the_same_batch_gives_the_same_bytes() {
    let fixture = Fixture::new();
    let directory = journal_directory(&fixture.venue.config);
    let path = directory.join(snapshot_name(fixture.venue.snapshot()));
    let after_snapshot = std::fs::read(&path).unwrap();
    for index in snapshot::list(&fixture.venue.storage()).unwrap() {
        std::fs::remove_file(directory.join(snapshot_name(index))).unwrap();
    }
    fixture.venue.snapshot();
    assert_eq!(std::fs::read(&path).unwrap(), after_snapshot);
}

/// Runs the snapshot agent step by step: one duty cycle every 60 ms of a simulated clock.
struct AgentHarness {
    agent: SnapshotAgent<DirectStorage>,
    request: Arc<SnapshotRequest>,
    newest: lockstep_runtime::counters::Counter,
    monotonic_ns: u64,
}

impl AgentHarness {
    fn new(fixture: &Fixture, node: &NodeRun) -> Self {
        let path = fixture.venue.directory.path().join("agent.counters");
        let counters = Counters::create(&path).unwrap();
        let request = Arc::new(SnapshotRequest::default());
        let config = SnapshotConfig { every_records: 20, every_seconds: 5, ..SnapshotConfig::default() };
        let log = &node.recovered.log;
        let agent = SnapshotAgent::new(
            fixture.venue.storage(),
            log.meta,
            config,
            Arc::clone(&log.buffer),
            Arc::clone(&request),
            &counters,
        );
        Self { agent, request, newest: counters.counter(CounterId::SnapshotIndex), monotonic_ns: 0 }
    }

    /// Index of the newest snapshot after some cycles.
    fn run(&mut self, cycles: u64) -> u64 {
        for _ in 0..cycles {
            self.monotonic_ns += 60_000_000;
            let monotonic_ns = self.monotonic_ns;
            self.agent.do_work(Now { monotonic_ns }).unwrap();
        }
        self.newest.get()
    }
}

#[test]
fn agent_snapshots_by_records_by_time_and_on_request() {
    let fixture = Fixture::new();
    let mut node = fixture.venue.start();
    let mut harness = AgentHarness::new(&fixture, &node);
    assert_eq!(harness.run(1), fixture.in_day, "the existing snapshot");
    let by_records = harness.run(10);
    assert_eq!(by_records, node.recovered.machine.last_index().0);
    node.trade(5);
    assert_eq!(harness.run(10), by_records, "nothing is due");
    let ticket = harness.request.ask();
    assert_eq!(harness.request.result(ticket), None);
    let requested = harness.run(2);
    assert_eq!(requested, by_records + 5);
    assert_eq!(harness.request.result(ticket), Some(Some(requested)));
    node.trade(1);
    assert_eq!(harness.run(10), requested, "five seconds have not passed");
    assert_eq!(harness.run(90), requested + 1, "by time");
    node.trade(19);
    assert_eq!(harness.run(10), requested + 1);
    node.trade(1);
    assert_eq!(harness.run(10), requested + 21, "by records");
    drop(harness);
    let end = node.kill();
    let again = fixture.venue.start();
    assert_reported(&reported(), &format!("after batch {}", requested + 21));
    assert_eq!(again.kill(), end);
}

/// A tool takes a snapshot of a directory that no node uses. It covers all batches that are known
/// to be committed. A second call takes none.
#[test]
fn external_process_takes_snapshot_on_demand() {
    let fixture = Fixture::new();
    let buffer = Some(fixture.venue.directory.path().join("buffer"));
    let storage = fixture.venue.storage();
    let mut on_report = |line: &str| report(line);
    let header = take(&storage, buffer.clone(), &mut on_report).unwrap().unwrap();
    assert_eq!(header.info.tail.next_sequence, fixture.sequence + 1);
    assert_eq!(take(&storage, buffer, &mut on_report).unwrap(), None);
    let lines = fixture.assert_recovers();
    fixture.assert_from(&lines, header.info.tail.index);
}
