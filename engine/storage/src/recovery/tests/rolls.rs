//! A crash at every operation of the stream store, in a trading session that rolls twice. The next start must have the
//! files of every day, with numbers that continue.

use super::memory::{Machine, formatted_with};
use super::streams::Run;
use super::*;
use crate::streams::{Replays, StreamSource};
use lockstep_journal::storage::{Fault, FaultyStorage, MemoryStorage};
use lockstep_journal::stream::DayEnd;
use lockstep_pipeline::status::Status;
use lockstep_record::command::DayRoll;

const DIRECTORIES: [&str; 3] = ["20261121", "20261121.20261122", "20261121.20261123"];

fn day_roll(date: u32) -> Vec<u8> {
    let body = DayRoll { midnight: 0, times_from: 0, evening_times_from: 0, date, evening_ms: 0 };
    definition::record(&body, &[], "test")
}

fn trade(run: &mut Run, node: &mut NodeRun<FaultyStorage>) -> Result<(), Fatal> {
    for record in definitions(&node.config, &node.recovered.machine) {
        run.batch(node, &[record])?;
    }
    for begin in [day_open(20_261_121), day_roll(20_261_122), day_roll(20_261_123)] {
        run.batch(node, &[begin])?;
        run.snapshot(node);
        run.batch(node, &[login()])?;
        // More messages than one index entry covers.
        let orders: Vec<_> = (0..70).map(|_| node.next_order()).collect();
        run.batch(node, &orders)?;
    }
    Ok(())
}

/// Trades until the fault stops the process. Operation 0 means no fault.
fn crashed(fault: Fault, operation: u64) -> (Machine<FaultyStorage>, Run) {
    let disk = FaultyStorage::new(formatted_with(128 << 10), fault, operation);
    let mut machine = Machine::new(disk);
    let mut run = Run::default();
    let traded = trade(&mut run, &mut machine.try_start(true).unwrap());
    assert_eq!(traded.is_ok(), operation == 0, "{fault:?} at {operation}");
    (machine, run)
}

/// A day's stream and index, and the number range in its end marker.
type DayFiles = ([Option<Vec<u8>>; 2], Option<(u64, u64)>);

fn files(disk: &MemoryStorage) -> [Option<DayFiles>; 3] {
    let root = disk.open_directory(STREAM_DIRECTORY).unwrap();
    DIRECTORIES.map(|name| {
        let day = root.open_directory(name).ok()?;
        let mark = DayEnd::read(&day).unwrap().map(|end| end.of(1));
        let numbers = mark.map(|mark| (mark.before + 1, mark.last()));
        Some((["1.stream", "1.index"].map(|name| day.get(name)), numbers))
    })
}

/// Starts, and compares the stream files with those of a replay of the whole log. Returns what the start reported.
#[track_caller]
fn assert_complete(machine: &mut Machine<FaultyStorage>, what: &str) -> Vec<String> {
    reported();
    machine.try_start(true).unwrap().kill();
    let lines = reported();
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

#[test]
fn a_kill_at_any_step_of_a_roll_keeps_the_newest_snapshot_usable() {
    let _guard = ONE_AT_A_TIME.lock().unwrap_or_else(|e| e.into_inner());
    let (whole, run) = crashed(Fault::Fail, 0);
    let numbers = files(whole.disk.inner()).map(|day| day.unwrap().1);
    let [Some((1, first)), Some((next, _)), None] = numbers else {
        panic!("{numbers:?}");
    };
    assert!(first > 64 && next == first + 1, "{numbers:?}");
    for operation in run.operations {
        let (mut machine, run) = crashed(Fault::Fail, operation);
        let lines = assert_complete(&mut machine, &format!("kill at {operation}"));
        if run.newest_snapshot != 0 {
            let used = format!("snapshot after batch {},", run.newest_snapshot);
            assert_reported(&lines, &used);
        }
    }
}

#[test]
fn a_power_loss_at_any_step_of_a_roll_is_recovered() {
    let _guard = ONE_AT_A_TIME.lock().unwrap_or_else(|e| e.into_inner());
    for operation in crashed(Fault::PowerCut, 0).1.operations {
        let (mut machine, _) = crashed(Fault::PowerCut, operation);
        let disk = machine.disk.after_power_cut();
        machine.boot(disk);
        assert_complete(&mut machine, &format!("power loss at {operation}"));
    }
}

/// As after a restore. The day before cannot be completed, but its messages determine the open day's numbers.
#[test]
fn the_open_day_is_rebuilt_without_any_stream_files() {
    let _guard = ONE_AT_A_TIME.lock().unwrap_or_else(|e| e.into_inner());
    let (mut machine, _) = crashed(Fault::Fail, 0);
    let disk = machine.disk.inner().clone();
    let [.., open_day] = files(&disk);
    disk.remove_directory(STREAM_DIRECTORY).unwrap();
    reported();
    let mut node = machine.start();
    assert_reported(&reported(), "20261121.20261122 are not complete");
    assert!(files(&disk) == [None, None, open_day]);
    let session = node.recovered.machine.session(SessionId(1)).unwrap();
    let last = session.next_outbound.0 - 1;
    assert_eq!(node.recovered.reader.read(SessionId(1), last, &mut [0; 4096]).unwrap().1, 1);
    let status = Status::new(Default::default(), Default::default());
    let (replays, _) = Replays::new(node.recovered.reader, &status.into());
    assert!(replays.rolled_past(SessionId(1), 1).is_some());
}
