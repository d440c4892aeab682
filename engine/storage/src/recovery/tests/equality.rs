//! The files of a leader and of a follower are byte-identical, except for the fields that identify
//! the node.
//!
//! The follower first follows a leader whose last batches are later truncated. It crashes at each
//! storage call, once by a kill and once by a power loss.

use super::memory::{Machine, Random, formatted_with};
use super::*;
use lockstep_journal::directory::AcknowledgementPolicy;
use lockstep_journal::journal::{Host, Journal};
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::seal::{SealKind, Sealer};
use lockstep_journal::segment::SegmentHeader;
use lockstep_journal::storage::{Fault, FaultyStorage, MemoryStorage};
use lockstep_journal::writer::JournalWriter;
use lockstep_journal::{BLOCK_LENGTH, BootId, Follower, LogPosition, RING_LENGTH_MIN};

/// Holds about ten batches of this test.
const SEGMENT_LENGTH: u64 = 8192;

/// A batch as it is sent, and the end of the log after it.
type Entry = (Vec<u8>, LogTail);

fn log_of(storage: &MemoryStorage) -> Vec<Entry> {
    let meta = read_meta(storage).unwrap();
    let mut reader = JournalReader::new(storage.clone(), &meta, ReadOptions::ALL);
    let mut log = Vec::new();
    while let Some(batch) = reader.next_batch().unwrap() {
        let tail = LogTail::after(&batch.header, batch.position);
        log.push((batch.bytes().to_vec(), tail));
    }
    log
}

/// The journal of a leader, and the log of an earlier leader whose last batches were dropped.
fn leaders() -> (MemoryStorage, Vec<Entry>) {
    let mut machine = Machine::new(formatted_with(SEGMENT_LENGTH));
    let mut node = machine.start();
    node.reserved = 2000;
    node.open_day(1);
    node.trade(12);
    node.kill();
    let journal = |disk: &MemoryStorage| disk.open_directory(JOURNAL_DIRECTORY).unwrap();
    let mut old = Machine::new(machine.disk.copy());
    let mut node = old.start();
    for _ in 0..15 {
        let order = node.next_order();
        node.publish(BatchKind::Commands, &[order]);
    }
    node.drain();
    node.kill();
    let dropped = log_of(&journal(&old.disk));
    // It starts twice, so that its term is higher than the other's.
    machine.start().kill();
    let mut node = machine.start();
    node.reserved = 3000;
    node.trade(60);
    node.stop();
    let leader = journal(&machine.disk);
    let same = log_of(&leader).iter().zip(&dropped).filter(|(a, b)| a == b).count();
    assert!(same > 10 && same + 10 < dropped.len(), "{same} of {}", dropped.len());
    (leader, dropped)
}

/// The process of a follower.
struct Process {
    journal: Journal<FaultyStorage>,
    follower: Follower,
    reader: LogBufferReader,
    writer: JournalWriter<FaultyStorage>,
    preparer: SegmentPreparer<FaultyStorage>,
    log: Vec<Entry>,
}

impl Process {
    fn start(storage: &FaultyStorage, host: Host) -> Result<Self, String> {
        let options = StartOptions {
            open: OpenOptions { policy: AcknowledgementPolicy::Durable, allow_volatile: true },
            host: Some(host),
            log_buffer_path: None,
            ring_length: RING_LENGTH_MIN,
            ring_length_min: RING_LENGTH_MIN,
            from: LogTail::EMPTY,
            witness_index: 0,
            held_sequence: u64::MAX,
            has_backup: false,
            commit_mode: CommitMode::Cluster,
        };
        let journal = Journal::open(storage, &options).map_err(|e| e.to_string())?;
        let mut reader = journal.buffer.reader().unwrap();
        let mut follower = journal.buffer.follower().unwrap();
        follower.resume().unwrap();
        let mut log = Vec::new();
        let mut committed = journal.reader(LogTail::EMPTY);
        while let Some(batch) = committed.next_batch().map_err(|e| e.to_string())? {
            let tail = LogTail::after(&batch.header, batch.position);
            log.push((batch.bytes().to_vec(), tail));
        }
        while let Some(batch) = reader.next_published() {
            let tail = LogTail::after(&batch.header, batch.position);
            log.push((batch.bytes().to_vec(), tail));
        }
        Ok(Self { reader, follower, writer: journal.writer(), preparer: journal.preparer(), journal, log })
    }

    fn write(&mut self) -> Result<(), String> {
        self.preparer.do_work();
        self.writer.do_work().map_err(|e| e.to_string())?;
        self.reader.release();
        Ok(())
    }

    /// Truncates the batches that the leader does not have, and appends the missing ones.
    fn follow(&mut self, leader: &[Entry]) -> Result<(), String> {
        let both = self.log.iter().zip(leader);
        let same = both.take_while(|(ours, theirs)| ours == theirs).count();
        if same < self.log.len() {
            let end = same.checked_sub(1).map_or(LogTail::EMPTY, |last| self.log[last].1);
            self.follower.truncate(&end).unwrap();
            while !self.follower.poll_truncated() {
                self.write()?;
            }
            self.log.truncate(same);
        }
        for (at, entry) in leader.iter().enumerate().skip(same) {
            self.follower.append(&entry.0).unwrap();
            self.log.push(entry.clone());
            while self.reader.next_published().is_some() {}
            if at % 4 == 0 {
                self.write()?;
            }
        }
        while !self.writer.is_drained() {
            self.write()?;
        }
        Ok(())
    }

    /// Commits everything, takes two snapshots, seals, and stops cleanly.
    fn finish(mut self) -> Result<(), String> {
        let tail = self.log.last().unwrap().1;
        self.journal.buffer.publish_commit(tail.index, tail.position);
        tidy(self.journal.directory.storage(), &tail)?;
        self.writer.sync().map_err(|e| e.to_string())?;
        self.journal.stopped(tail.index).map_err(|e| e.to_string())?;
        self.journal.remove_log_buffer();
        Ok(())
    }
}

/// Takes a snapshot after half of the log and one after all of it, and seals everything.
fn tidy<S: Storage>(storage: &S, tail: &LogTail) -> Result<(), String> {
    let meta = read_meta(storage).map_err(|e| e.to_string())?;
    let newest = snapshot::list(storage).map_err(|e| e.to_string())?;
    let newest = newest.last().copied().unwrap_or(0);
    let state_copy = StateCopy::start(storage, &meta, Capacity::default(), &mut |_| ());
    let mut state_copy = state_copy.map_err(|e| e.to_string())?;
    for index in [tail.index / 2, tail.index] {
        while state_copy.follow(index, 1000).map_err(|e| e.to_string())? > 0 {}
        if index > newest {
            state_copy.save().map_err(|e| e.to_string())?;
        }
    }
    let mut sealer = Sealer::new(storage, &meta, None);
    while sealer.do_work(tail.position).map_err(|e| e.to_string())? > 0 {}
    Ok(())
}

/// Runs a follower, which crashes at storage call `fault` and restarts. Returns its disk and the
/// number of calls.
fn run_follower(disk: MemoryStorage, fault: u64, loses_power: bool, leaders: &[&[Entry]]) -> (MemoryStorage, u64) {
    let directory = tempfile::tempdir().unwrap();
    let host = |node: u8, directory: &TempDir| Host {
        boot_id: BootId([1 + u8::from(loses_power) * node; 16]),
        log_buffer_id: LogBufferId([1 + node; 16]),
        log_buffer_directory: directory.path().to_owned(),
    };
    let mut followed = 0;
    let mut run = |storage: &FaultyStorage, host: Host| {
        let mut process = Process::start(storage, host)?;
        for leader in &leaders[followed..] {
            process.follow(leader)?;
            followed += 1;
        }
        // The crash may come after the last leader was followed.
        followed = leaders.len() - 1;
        process.finish()
    };
    let storage = FaultyStorage::new(disk, Fault::PowerCut, fault);
    let ended = run(&storage, host(0, &directory));
    let calls = storage.operation_count();
    assert_eq!(ended.is_ok(), fault == 0 || fault > calls, "{ended:?}");
    if ended.is_ok() {
        return (storage.inner().clone(), calls);
    }
    let mut random = Random(fault);
    let (disk, directory) = if loses_power {
        let left = storage.inner().power_cut(|| random.below(2) == 0);
        (left, tempfile::tempdir().unwrap())
    } else {
        (storage.inner().clone(), directory)
    };
    drop(storage);
    let storage = FaultyStorage::new(disk, Fault::Fail, 0);
    run(&storage, host(1, &directory)).unwrap_or_else(|error| panic!("call {fault}: {error}"));
    (storage.inner().clone(), calls)
}

/// Compares everything that belongs to the log and not to one node.
fn assert_same_files(leader: &MemoryStorage, follower: &MemoryStorage, end: LogPosition, run: &str) {
    let journal_id = |storage| read_meta(storage).unwrap().journal_id;
    let names = leader.list().unwrap().into_iter();
    let of_log = |name: &String| name.ends_with(".snapshot") || name.ends_with(".seals");
    let names: Vec<String> = names.filter(of_log).collect();
    assert_eq!(names.len(), 2 + SealKind::ALL.len(), "{names:?}");
    for name in &names {
        assert!(leader.get(name) == follower.get(name), "{run}: {name}");
    }
    for number in 0..=end.segment(SEGMENT_LENGTH) {
        let name = segment_name(number);
        let ours = leader.get(&name).unwrap();
        let theirs = follower.get(&name).unwrap();
        let header = SegmentHeader::decode(&theirs).unwrap();
        assert_eq!(header.journal_id, journal_id(follower));
        let renamed = SegmentHeader { journal_id: journal_id(leader), ..header };
        let (head, data) = ours.split_at(BLOCK_LENGTH as usize);
        assert!(renamed.encode() == head, "{run}: header of {name}");
        // Bytes after the end of the log may be left over from truncated batches.
        let length = (end.0 - number * SEGMENT_LENGTH).min(SEGMENT_LENGTH) as usize;
        let theirs = &theirs[BLOCK_LENGTH as usize..][..length];
        assert!(theirs == &data[..length], "{run}: {name}");
    }
}

#[test]
fn follower_files_match_leader_after_crash_at_any_call() {
    let (leader, dropped) = leaders();
    let log = log_of(&leader);
    let end = log.last().unwrap().1;
    assert!(end.position.segment(SEGMENT_LENGTH) >= 3, "several segments");
    tidy(&leader, &end).unwrap();
    let disk = MemoryStorage::new();
    let options =
        FormatOptions { journal_id: JournalId([9; 16]), segment_data_length: SEGMENT_LENGTH, created: 77, ..FORMAT };
    format(&disk, &options).unwrap();
    let leaders = [&dropped[..], &log[..]];
    let (follower, calls) = run_follower(disk.copy(), 0, false, &leaders);
    assert_same_files(&leader, &follower, end.position, "not killed");
    println!("{calls} calls to the storage");
    for fault in 1..=calls {
        for loses_power in [false, true] {
            let run = format!("killed at call {fault}, loses power: {loses_power}");
            let (follower, _) = run_follower(disk.copy(), fault, loses_power, &leaders);
            assert_same_files(&leader, &follower, end.position, &run);
        }
    }
}
