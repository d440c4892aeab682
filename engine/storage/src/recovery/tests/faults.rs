//! A node whose disk fails repeatedly, at any moment and in many ways.

use super::memory::{Machine, Random, formatted};
use super::*;
use lockstep_journal::archive::retention::Retention;
use lockstep_journal::archive::{Archive, Archiver};
use lockstep_journal::storage::{Fault, FaultChance, FaultPlan, FaultyStorage};

/// With 60 seeds the test takes a minute. That run found that a past day could prevent a start (row
/// R27).
const SEEDS: u64 = 8;

/// Faults that the disk reports, with their probabilities in parts per million.
const REPORTED_FAULTS: &[(Fault, u32)] = &[
    (Fault::PowerCut, 1_000),
    (Fault::Torn, 1_000),
    (Fault::Fail, 1_000),
    (Fault::NoSpace, 500),
    (Fault::ShortWrite, 1_000),
    (Fault::Stall(50_000), 20_000),
    (Fault::Hang, 500),
];

/// Silent faults: the disk reports success for bytes that it has not written.
const SILENT_FAULTS: &[(Fault, u32)] =
    &[(Fault::PowerCut, 1_000), (Fault::Flip, 12_000), (Fault::Misdirect, 6_000), (Fault::Lost, 6_000)];

fn plan(seed: u64, faults: &[(Fault, u32)]) -> FaultPlan {
    let chances = faults.iter().map(|(fault, per_million)| FaultChance {
        fault: *fault,
        per_million: *per_million,
        path: String::new(),
    });
    FaultPlan { seed, chances: chances.collect(), ..FaultPlan::default() }
}

/// The expected log, as recorded by the crashed runs.
#[derive(Default)]
struct Known {
    /// The digest of the state after each sealed batch.
    digests: BTreeMap<u64, u64>,
    /// The last batch that was on disk.
    acknowledged: u64,
}

impl Known {
    fn note<S: Storage>(&mut self, node: &NodeRun<S>) {
        let machine = &node.recovered.machine;
        self.digests.insert(machine.last_index().0, machine.digest());
    }

    /// Checks that nothing acknowledged is lost.
    #[track_caller]
    fn check_all<S: Storage>(&self, node: &NodeRun<S>, run: &str) {
        let index = node.recovered.machine.last_index().0;
        let acknowledged = self.acknowledged;
        assert!(index >= acknowledged, "{run}: {index} of {acknowledged}");
        self.check_state(node, run);
    }

    #[track_caller]
    fn check_state<S: Storage>(&self, node: &NodeRun<S>, run: &str) {
        let machine = &node.recovered.machine;
        let index = machine.last_index().0;
        assert_eq!(machine.digest(), self.digests[&index], "{run}: the state differs");
        machine.check_invariants().unwrap();
    }
}

/// The next records of a day. Some batches are long enough that the log soon needs another segment.
fn next_records(node: &mut NodeRun<FaultyStorage>, random: &mut Random) -> Vec<Vec<u8>> {
    let day = node.recovered.machine.day();
    let session = node.recovered.machine.session(SessionId(1));
    if !day.open {
        node.number = 0;
        return vec![day_open(day.date + 1)];
    }
    if session.is_some_and(|session| !session.connected) {
        return vec![login()];
    }
    match random.below(15) {
        0 => vec![day_close()],
        1..7 => (0..500).map(|_| node.next_order()).collect(),
        _ => vec![node.next_order()],
    }
}

/// Trades until something fails, or for a number of batches.
fn trade(node: &mut NodeRun<FaultyStorage>, known: &mut Known, disk: &FaultyStorage, random: &mut Random) {
    for _ in 0..random.below(40) {
        let records = next_records(node, random);
        let published = node.publish(BatchKind::Commands, &records);
        // Apply the batch at once, to record the state that recovery must reach if the batch
        // survives.
        let streamed = node.commit(&published);
        known.note(node);
        let log = &mut node.recovered.log;
        let mut cycles = 0;
        while !log.writer.is_drained() {
            cycles += 1;
            disk.inner().set_now_ns(disk.inner().now_ns() + 1_000);
            log.preparer.do_work();
            if log.writer.do_work().is_err() || cycles > 10_000 {
                return;
            }
        }
        known.acknowledged = published.index;
        if streamed.is_err() {
            return;
        }
    }
}

/// Takes a snapshot of the acknowledged batches and removes obsolete files, as far as the faults
/// allow.
fn tidy(node: &NodeRun<FaultyStorage>, known: &Known, disk: &FaultyStorage) {
    let storage = &node.recovered.log.storage;
    let meta = &node.recovered.log.meta;
    let snapshot = || {
        let mut state_copy = StateCopy::start(storage, meta, Capacity::default(), &mut |_| ())?;
        while state_copy.follow(known.acknowledged, 1000)? > 0 {}
        state_copy.save()
    };
    if let Err(fatal) = snapshot() {
        assert_ne!(fatal.code, ExitCode::Diverged, "{fatal}");
    }
    let retention = Retention { keep: 2, keep_ns: 0 };
    let archive = disk.create_directory("archive").map(Archive::open);
    let Ok(Ok(archive)) = archive else { return };
    let mut archiver = Archiver::new(storage, meta, Some(archive), retention);
    while let Ok(Some(_)) = archiver.do_work(u64::MAX, u64::MAX, u64::MAX) {}
}

/// A cleanly stopped venue with an open day, on a disk with planned faults, and its expected log.
fn venue(plan: FaultPlan) -> (Machine<FaultyStorage>, Known) {
    let healthy = formatted();
    let mut known = Known::default();
    let mut node = Machine::new(healthy.clone()).start();
    node.open_day(1);
    node.stop();
    known.note(&Machine::new(healthy.copy()).start());
    let disk = FaultyStorage::with_plan(healthy.copy(), plan);
    (Machine::new(disk), known)
}

/// Begins a new boot if the machine lost power, and sometimes also if it did not.
fn boot(machine: &mut Machine<FaultyStorage>, anyway: bool) {
    if anyway || !machine.disk.has_power() {
        let disk = machine.disk.after_power_cut();
        machine.boot(disk);
    }
}

/// With reported faults, nothing acknowledged is lost, no start reports a damaged log, and the node
/// starts once the faults end.
#[test]
fn node_survives_reported_disk_faults() {
    let _guard = ONE_AT_A_TIME.lock().unwrap_or_else(|e| e.into_inner());
    let mut hits = 0;
    let mut refused = 0;
    let mut archived = 0;
    for seed in 0..5 * SEEDS {
        // Few seeds get as far as the archive, and each new file operation changes which ones do.
        if seed >= SEEDS && archived > 0 {
            break;
        }
        let (mut machine, mut known) = venue(plan(seed, REPORTED_FAULTS));
        let mut random = Random(seed);
        for round in 0..12 {
            let run = format!("seed {seed}, round {round}");
            reported();
            match machine.try_start(true) {
                Ok(mut node) => {
                    known.check_all(&node, &run);
                    let disk = machine.disk.clone();
                    trade(&mut node, &mut known, &disk, &mut random);
                    tidy(&node, &known, &disk);
                }
                Err(fatal) => {
                    refused += 1;
                    let passing = [ExitCode::Io, ExitCode::DiskFull];
                    let lines = reported();
                    assert!(passing.contains(&fatal.code), "{run}: {fatal}: {lines:#?}");
                }
            }
            boot(&mut machine, random.below(3) == 0);
        }
        machine.disk.end_faults();
        boot(&mut machine, false);
        hits += machine.disk.hits().len();
        let names = machine.disk.open_directory("archive").unwrap().list();
        let is_segment = |name: &&String| name.contains(".segment");
        archived += names.unwrap().iter().filter(is_segment).count();
        let node = machine.try_start(true).unwrap();
        known.check_all(&node, &format!("seed {seed}, at the end"));
        node.stop();
    }
    println!("{hits} faults, {refused} starts refused, {archived} segments archived");
    assert!(hits > 100 && refused > 5 && archived > 0);
}

/// Silent faults can lose acknowledged bytes, which a standalone node cannot recover. It may then
/// refuse to start, but must never serve a state that differs from its log.
#[test]
fn node_never_serves_silently_corrupted_state() {
    let _guard = ONE_AT_A_TIME.lock().unwrap_or_else(|e| e.into_inner());
    let mut hits = 0;
    let mut refused = 0;
    for seed in 0..SEEDS {
        let (mut machine, mut known) = venue(plan(seed, SILENT_FAULTS));
        let mut random = Random(seed);
        for round in 0..12 {
            let run = format!("seed {seed}, round {round}");
            match machine.try_start(true) {
                Ok(mut node) => {
                    known.check_state(&node, &run);
                    let disk = machine.disk.clone();
                    trade(&mut node, &mut known, &disk, &mut random);
                    tidy(&node, &known, &disk);
                }
                Err(fatal) if fatal.code == ExitCode::Io => {}
                Err(fatal) => {
                    refused += 1;
                    assert_eq!(fatal.code, ExitCode::JournalDamaged, "{run}: {fatal}");
                    break;
                }
            }
            boot(&mut machine, random.below(3) == 0);
        }
        hits += machine.disk.hits().len();
    }
    println!("{hits} faults, {refused} journals damaged");
    assert!(hits > 50 && refused > 0);
}
