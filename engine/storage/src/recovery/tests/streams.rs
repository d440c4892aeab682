//! A crash at every operation of the stream store. The log has every message, so the next start must have complete
//! stream files.

use super::memory::{Machine, formatted_with};
use super::*;
use crate::archiver::{ArchiverParts, ArchiverWorker};
use crate::streams::StreamHistory;
use lockstep_journal::BootId;
use lockstep_journal::storage::{Fault, FaultyStorage, MemoryStorage};
use lockstep_journal::stream::DayEnd;
use lockstep_pipeline::poison::{Poison, write_poison};
use lockstep_runtime::worker::Worker;

const DAYS: [u32; 2] = [20_261_121, 20_261_122];
const FIRST_BOOT: BootId = BootId(1u128.to_le_bytes());

/// The progress of two trading days until the stream store failed.
#[derive(Default)]
pub(super) struct Run {
    /// The numbers of the stream store's disk operations.
    pub operations: Vec<u64>,
    pub newest_snapshot: u64,
}

impl Run {
    /// Commits one batch, and writes its messages to the stream files.
    pub fn batch(&mut self, node: &mut NodeRun<FaultyStorage>, records: &[Vec<u8>]) -> Result<(), Fatal> {
        let published = node.publish(BatchKind::Commands, records);
        node.drain();
        let before = node.recovered.log.storage.operation_count();
        node.commit(&published)?;
        StreamStore::flush(&mut node.recovered.streams)?;
        let after = node.recovered.log.storage.operation_count();
        self.operations.extend(before + 1..=after);
        Ok(())
    }

    pub fn snapshot(&mut self, node: &NodeRun<FaultyStorage>) {
        let storage = node.recovered.log.storage.inner();
        let meta = &node.recovered.log.meta;
        let mut state_copy = StateCopy::start(storage, meta, Capacity::default(), &mut |_| ()).unwrap();
        while state_copy.follow(u64::MAX, 1000).unwrap() > 0 {}
        self.newest_snapshot = state_copy.save().unwrap().info.tail.index;
    }

    fn trade(&mut self, node: &mut NodeRun<FaultyStorage>) -> Result<(), Fatal> {
        for record in definitions(&node.config, &node.recovered.machine) {
            self.batch(node, &[record])?;
        }
        self.snapshot(node);
        for date in DAYS {
            node.number = 0;
            self.batch(node, &[day_open(date)])?;
            self.batch(node, &[login()])?;
            for _ in 0..2 {
                // More messages than one index entry covers.
                let orders: Vec<_> = (0..45).map(|_| node.next_order()).collect();
                self.batch(node, &orders)?;
                self.snapshot(node);
            }
            self.batch(node, &[day_close()])?;
        }
        Ok(())
    }
}

/// Trades until the fault stops the process. Operation 0 means no fault.
fn crashed(fault: Fault, operation: u64) -> (Machine<FaultyStorage>, Run) {
    let disk = FaultyStorage::new(formatted_with(128 << 10), fault, operation);
    let mut machine = Machine::new(disk);
    let mut run = Run::default();
    let traded = run.trade(&mut machine.try_start(true).unwrap());
    assert_eq!(traded.is_ok(), operation == 0, "{fault:?} at {operation}");
    (machine, run)
}

/// The files of both days, and the packet count in the first day's end marker.
fn files(disk: &MemoryStorage) -> impl PartialEq + use<> {
    let root = disk.open_directory(STREAM_DIRECTORY).unwrap();
    let days = DAYS.map(|date| root.open_directory(&date.to_string()).ok());
    let end = days[0].as_ref().and_then(|day| DayEnd::read(day).unwrap());
    let get = |day: &Option<MemoryStorage>| ["1.stream", "1.index"].map(|name| day.as_ref()?.get(name));
    (days.each_ref().map(get), end.map(|end| end.of(1).packets))
}

/// Starts, and compares the stream files with those of a replay of the whole log. Returns what the start reported.
#[track_caller]
fn assert_complete(machine: &mut Machine<FaultyStorage>, what: &str) -> Vec<String> {
    reported();
    let node = machine.try_start(true).unwrap();
    let lines = reported();
    node.kill();
    let replayed = machine.disk.inner().copy();
    replayed.remove_directory(STREAM_DIRECTORY).unwrap();
    let journal = replayed.open_directory(JOURNAL_DIRECTORY).unwrap();
    for index in snapshot::list(&journal).unwrap() {
        journal.delete(&snapshot_name(index)).unwrap();
    }
    Machine::new(replayed.clone()).start().kill();
    let is_complete = files(machine.disk.inner()) == files(&replayed);
    assert!(is_complete, "{what}: {lines:#?}");
    lines
}

/// Regression: a kill came between the write of a stream and that of its index. The short index
/// emptied the whole stream, so no snapshot of the day was usable.
#[test]
fn kill_at_any_stream_operation_keeps_newest_snapshot_usable() {
    let _guard = ONE_AT_A_TIME.lock().unwrap_or_else(|e| e.into_inner());
    let operations = crashed(Fault::Fail, 0).1.operations;
    assert!(operations.len() > 30);
    for operation in operations {
        // An operation other than a write fails without effect.
        for fault in [Fault::Fail, Fault::ShortWrite] {
            let (mut machine, run) = crashed(fault, operation);
            if fault == Fault::ShortWrite && machine.disk.hits()[0].what != "write" {
                continue;
            }
            let lines = assert_complete(&mut machine, &format!("{fault:?} at {operation}"));
            assert_reported(&lines, &format!("snapshot after batch {},", run.newest_snapshot));
        }
    }
}

#[test]
fn power_loss_at_any_stream_operation_is_recovered() {
    let _guard = ONE_AT_A_TIME.lock().unwrap_or_else(|e| e.into_inner());
    for operation in crashed(Fault::PowerCut, 0).1.operations {
        let (mut machine, _) = crashed(Fault::PowerCut, operation);
        let disk = machine.disk.after_power_cut();
        machine.boot(disk);
        assert_complete(&mut machine, &format!("power loss at {operation}"));
    }
}

/// Regression: the machine rebooted soon after a day had opened and been snapshotted. The previous
/// day's files were not sealed yet, and clients that requested their last executions were rejected,
/// although the log had them.
#[test]
fn unsynced_past_day_is_verified_or_rebuilt_after_reboot() {
    let _guard = ONE_AT_A_TIME.lock().unwrap_or_else(|e| e.into_inner());
    let (mut machine, run) = crashed(Fault::Fail, 0);
    let whole = machine.disk.inner().copy();
    let mut reboot = |change: &dyn Fn(&MemoryStorage), fault, operation| {
        let disk = whole.copy();
        let root = disk.open_directory(STREAM_DIRECTORY).unwrap();
        change(&root.open_directory(&DAYS[0].to_string()).unwrap());
        machine.boot(FaultyStorage::new(disk, fault, operation));
        if operation != 0 {
            // The power fails again, during the start.
            drop(machine.try_start(true));
            let hit = machine.disk.hits().pop()?;
            if !hit.path.starts_with(STREAM_DIRECTORY) {
                return Some(Vec::new());
            }
            let disk = machine.disk.after_power_cut();
            machine.boot(disk);
        }
        Some(assert_complete(&mut machine, &format!("operation {operation}")))
    };
    let lines = reboot(&|day| day.delete("1.index").unwrap(), Fault::Fail, 0).unwrap();
    assert_reported(&lines, &format!("snapshot after batch {},", run.newest_snapshot));
    let shorten = |day: &MemoryStorage| {
        let stream = day.get("1.stream").unwrap();
        day.put("1.stream", &stream[..stream.len() - 10]);
    };
    let lose_end = |day: &MemoryStorage| day.delete("ended").unwrap();
    let zero = |day: &MemoryStorage| day.put("1.stream", &vec![0; day.get("1.stream").unwrap().len()]);
    for change in [&shorten as &dyn Fn(&MemoryStorage), &lose_end, &zero] {
        let lines = reboot(change, Fault::Fail, 0).unwrap();
        assert_reported(&lines, "earlier day 20261121 are incomplete; rebuilding");
    }
    let interrupted = (1..).take_while(|operation| reboot(&shorten, Fault::PowerCut, *operation).is_some());
    assert!(interrupted.count() > 50);
}

/// The archiver of a node after two days, with the default retention except that it keeps only one snapshot.
fn archiver(node: &NodeRun<FaultyStorage>, journal: &FaultyStorage) -> ArchiverWorker<FaultyStorage> {
    let mut config = node.config.clone();
    config.snapshot.keep = 1;
    config.snapshot.keep_seconds = 0;
    config.seal.enabled = true;
    let log = &node.recovered.log;
    let root = node.recovered.streams.root();
    let parts = ArchiverParts { key: None, archive: None, default_parent: None };
    let buffer = Arc::clone(&log.buffer);
    let platform = ThisMachine::shared();
    let streams = (root.clone(), FIRST_BOOT);
    ArchiverWorker::new(&config, parts, journal, &log.meta, buffer, platform, streams).unwrap()
}

fn work(worker: &mut impl Worker, seconds: std::ops::Range<u64>) {
    for tenths in 10 * seconds.start..10 * seconds.end {
        let monotonic_ns = tenths * 100_000_000;
        worker.do_work(Now { monotonic_ns });
    }
}

#[test]
fn snapshots_are_retained_until_streams_are_synced() {
    let _guard = ONE_AT_A_TIME.lock().unwrap_or_else(|e| e.into_inner());
    let (mut machine, _) = crashed(Fault::Fail, 0);
    let node = machine.start();
    let journal = &node.recovered.log.storage;
    let mut archiver = archiver(&node, journal);
    work(&mut archiver, 0..30);
    assert_eq!(snapshot::list(journal).unwrap().len(), 5);
    let root = node.recovered.streams.root().clone();
    let (_history, mut worker) = StreamHistory::new(root, &node.config.streams);
    work(&mut worker, 0..1);
    work(&mut archiver, 30..40);
    assert_eq!(snapshot::list(journal).unwrap().len(), 2);
}

/// Regression: the process briefly ran out of file descriptors. Nothing was archived or trimmed
/// until the next start, and the disk filled up.
#[test]
fn sealing_and_trimming_resume_after_a_transient_error() {
    let _guard = ONE_AT_A_TIME.lock().unwrap_or_else(|e| e.into_inner());
    let (mut machine, _) = crashed(Fault::Fail, 0);
    let node = machine.start();
    node.recovered.streams.root().remove_directory("20261121").unwrap();
    let journal = |operation| FaultyStorage::new(node.recovered.log.storage.inner().copy(), Fault::Fail, operation);
    let healthy = journal(0);
    let mut counted = archiver(&node, &healthy);
    let first = healthy.operation_count() + 1;
    work(&mut counted, 0..3);
    assert_eq!(snapshot::list(healthy.inner()).unwrap().len(), 2);
    for operation in first..healthy.operation_count() {
        let journal = journal(operation);
        work(&mut archiver(&node, &journal), 0..30);
        assert_eq!(journal.hits().len(), 1);
        assert_eq!(snapshot::list(journal.inner()).unwrap().len(), 2, "{operation}");
    }
}

/// Regression: the files were continued, so they kept a message of the poison record under the number of its reject.
/// Clients could replay it, and a replica halted because its stream checksum differed.
#[test]
fn messages_of_a_skipped_record_leave_the_stream_files() {
    let fixture = Fixture::new();
    let venue = &fixture.venue;
    let sequence = fixture.sequence;
    let poison = Poison { sequence, binary_hash: [0; 16], boot: FIRST_BOOT, why: "a panic".to_owned() };
    write_poison(&venue.storage(), &poison).unwrap();
    skip_while_stopped(&venue.storage(), sequence, "anna").unwrap();
    venue.start().kill();
    let after_skip = venue.stream_files();
    std::fs::remove_dir_all(stream_directory(&venue.config)).unwrap();
    venue.start().kill();
    assert!(after_skip == venue.stream_files() && after_skip != fixture.streams);
}
