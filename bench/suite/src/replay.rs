//! `bench replay`: measures how fast one thread reads, verifies and applies a journal.
//!
//! The journal is written first, by the real appender, log buffer, writer and segments. Four passes
//! over the same files are then interleaved, to separate their costs: *touch* reads only batch
//! headers, *verify* checks both checksums, *apply* runs the state machine without checksums, and
//! *replay* does everything, like recovery and `journal replay`.

pub mod builder;
pub mod flow;

use crate::measure::setting::Setting;
use crate::measure::stats::per_second;
use crate::measure::thread::pin;
use crate::runner::options::DirArgs;
use crate::runner::table::{cells, list, report_table};
use crate::runner::{Report, progress};
use anyhow::{Result, bail};
use builder::{BuildOptions, JournalBuilder};
use clap::Args;
use flow::{Flow, FlowOptions};
use lockstep_core::{Capacity, StateMachine};
use lockstep_journal::directory::read_meta;
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::storage::DirectStorage;
use lockstep_record::event::{Event, EventSink, NullSink};
use lockstep_storage::replay::Replayer;
use lockstep_testkit::model::options::LIVE_ORDERS_MAX;
use serde::Serialize;
use std::fmt;
use std::hint::black_box;
use std::path::Path;
use std::time::Instant;

const SEGMENT_DATA_LENGTH: u64 = 64 << 20;
const RING_LENGTH: u64 = 64 << 20;
pub const RECORDS_MAX: u64 = 1 << 32;
pub const ROUNDS_MAX: u32 = 1000;

/// Times the replay of a generated journal.
#[derive(Clone, Debug, Args)]
pub struct ReplayArgs {
    /// Number of records in the journal.
    #[arg(long, value_name = "N", default_value_t = 5_000_000, value_parser = clap::value_parser!(u64).range(1..=RECORDS_MAX))]
    pub records: u64,
    /// Number of rounds of all four passes. The best of each pass counts; all are printed.
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=ROUNDS_MAX as i64))]
    pub rounds: u32,
    /// Approximate number of resting orders. Reaching it takes at least as many records.
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=i64::from(LIVE_ORDERS_MAX)))]
    pub live_orders: u32,
    /// Seed of the generated orders
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    #[command(flatten)]
    pub dir: DirArgs,
    /// Pin to this core.
    #[arg(long, value_name = "CORE")]
    pub core: Option<usize>,
}

/// One pass's time in each round.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Pass {
    pub rounds_ns: Vec<u64>,
    /// CPU time in each round. If it is much lower than `rounds_ns`, the machine was busy with
    /// other work.
    pub rounds_cpu_ns: Vec<u64>,
    pub best_ns: u64,
    pub records_per_s: u64,
    /// Rate for the used bytes of the segments.
    pub bytes_per_s: u64,
}

impl Pass {
    fn of(rounds: &[Elapsed], records: u64, bytes: u64) -> Self {
        let rounds_ns: Vec<u64> = rounds.iter().map(|elapsed| elapsed.wall_ns).collect();
        let rounds_cpu_ns = rounds.iter().map(|elapsed| elapsed.cpu_ns).collect();
        let best_ns = rounds_ns.iter().copied().min().unwrap_or(0);
        Self {
            records_per_s: per_second(records, best_ns),
            bytes_per_s: per_second(bytes, best_ns),
            rounds_ns,
            rounds_cpu_ns,
            best_ns,
        }
    }
}

/// Time of one round of a pass.
#[derive(Clone, Copy, Default, Debug)]
struct Elapsed {
    wall_ns: u64,
    cpu_ns: u64,
}

#[derive(Debug)]
struct Stopwatch {
    begun: Instant,
    cpu_begun_ns: u64,
}

impl Stopwatch {
    fn start() -> Self {
        let cpu_begun_ns = cpu_ns();
        let begun = Instant::now();
        Self { begun, cpu_begun_ns }
    }

    fn stop(&self) -> Elapsed {
        let wall_ns = self.begun.elapsed().as_nanos() as u64;
        let cpu_ns = cpu_ns().saturating_sub(self.cpu_begun_ns);
        Elapsed { wall_ns, cpu_ns }
    }
}

/// CPU time of this thread in ns; 0 if the kernel does not count it.
fn cpu_ns() -> u64 {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    let first = text.split_whitespace().next();
    first.and_then(|ns| ns.parse().ok()).unwrap_or(0)
}

#[derive(Clone, Debug, Serialize)]
pub struct ReplayReport {
    pub records: u64,
    pub batches: u64,
    pub bytes: u64,
    /// Event counts of the flow, by type.
    pub accepted: u64,
    pub executed: u64,
    pub canceled: u64,
    pub replaced: u64,
    pub rejected: u64,
    pub open_orders: u32,
    pub touch: Pass,
    pub verify: Pass,
    pub apply: Pass,
    pub replay: Pass,
    pub state_hash: String,
    pub digest: String,
    pub setting: Setting,
}

#[derive(Default)]
struct EventCounts {
    accepted: u64,
    executed: u64,
    canceled: u64,
    replaced: u64,
    rejected: u64,
}

impl EventSink for EventCounts {
    fn deliver(&mut self, _: &lockstep_record::event::Delivery, event: Event<'_>) {
        match event.plain() {
            Event::Accepted(_) => self.accepted += 1,
            Event::Executed(_) => self.executed += 1,
            Event::Canceled(_) => self.canceled += 1,
            Event::Replaced(_) => self.replaced += 1,
            Event::Rejected(_) => self.rejected += 1,
            _ => {}
        }
    }

    fn control(&mut self, _: &lockstep_record::event::Control) {}
}

/// Writes a journal and measures the passes.
pub fn run(arguments: &ReplayArgs) -> Result<ReplayReport> {
    arguments.core.map(pin).transpose()?;
    arguments.dir.with(|dir| run_in(arguments, dir))
}

fn run_in(arguments: &ReplayArgs, directory: &Path) -> Result<ReplayReport> {
    let mut counts = EventCounts::default();
    let expected = make(arguments, directory, &mut counts)?;
    let storage = DirectStorage::open(&directory.join("journal"))?;
    let meta = read_meta(&storage)?;
    let passes = Passes { storage, meta };
    let mut touch = vec![];
    let mut verify = vec![];
    let mut apply = vec![];
    let mut replay = vec![];
    let mut result = PassResult::default();
    for _ in progress::track("rounds", 0..arguments.rounds) {
        touch.push(passes.read(false)?.elapsed);
        verify.push(passes.read(true)?.elapsed);
        apply.push(passes.apply(false, &expected)?.elapsed);
        result = passes.apply(true, &expected)?;
        replay.push(result.elapsed);
    }
    let pass = |rounds: &[Elapsed]| Pass::of(rounds, result.records, result.bytes);
    Ok(ReplayReport {
        records: result.records,
        batches: result.batches,
        bytes: result.bytes,
        accepted: counts.accepted,
        executed: counts.executed,
        canceled: counts.canceled,
        replaced: counts.replaced,
        rejected: counts.rejected,
        open_orders: expected.open_order_count(),
        touch: pass(&touch),
        verify: pass(&verify),
        apply: pass(&apply),
        replay: pass(&replay),
        state_hash: hex::encode(expected.state_hash()),
        digest: format!("{:016x}", expected.digest()),
        setting: Setting::new("none", "none", "one thread, mapped segments"),
    })
}

/// Creates the journal in `directory/journal`. Returns the resulting state.
fn make(arguments: &ReplayArgs, directory: &Path, counts: &mut EventCounts) -> Result<StateMachine> {
    let mut builder = JournalBuilder::create(&BuildOptions {
        directory: directory.join("journal"),
        log_buffer: directory.join("log-buffer"),
        segment_data_length: SEGMENT_DATA_LENGTH,
        ring_length: RING_LENGTH,
    })?;
    let default = FlowOptions::default();
    let mut flow = Flow::new(FlowOptions {
        seed: arguments.seed,
        live_orders: arguments.live_orders,
        // The number of orders varies around its target.
        open_orders_max: default.open_orders_max.max(arguments.live_orders / 4 * 5),
        ..default
    });
    flow.open(&mut builder, counts)?;
    loop {
        let done = builder.tail().next_sequence - 1;
        if done >= arguments.records {
            return Ok(builder.stop()?);
        }
        flow.batch(&mut builder, arguments.records - done, counts)?;
    }
}

#[derive(Clone, Copy, Default)]
struct PassResult {
    records: u64,
    batches: u64,
    bytes: u64,
    elapsed: Elapsed,
}

struct Passes {
    storage: DirectStorage,
    meta: lockstep_journal::directory::JournalMeta,
}

impl Passes {
    fn reader(&self, verify: bool) -> JournalReader<DirectStorage> {
        let options = ReadOptions { verify, ..ReadOptions::ALL };
        JournalReader::new(self.storage.clone(), &self.meta, options)
    }

    fn read(&self, verify: bool) -> Result<PassResult> {
        let watch = Stopwatch::start();
        let mut result = PassResult::default();
        let mut reader = self.reader(verify);
        while let Some(batch) = reader.next_batch()? {
            result.records += u64::from(batch.header.record_count);
            result.batches += 1;
            result.bytes += batch.bytes().len() as u64;
            black_box(batch.body().first());
        }
        result.elapsed = watch.stop();
        Ok(result)
    }

    fn apply(&self, verify: bool, expected: &StateMachine) -> Result<PassResult> {
        let watch = Stopwatch::start();
        let mut result = PassResult::default();
        let mut replayer = Replayer::new(StateMachine::new(Capacity::default()));
        let mut reader = self.reader(verify);
        while let Some(batch) = reader.next_batch()? {
            result.bytes += batch.bytes().len() as u64;
            replayer.apply_for(&batch, &mut NullSink)?;
        }
        result.elapsed = watch.stop();
        result.records = replayer.records;
        result.batches = replayer.batches;
        let replayed = replayer.machine.state_hash();
        let expected = expected.state_hash();
        if replayed != expected {
            let replayed = hex::encode(replayed);
            let expected = hex::encode(expected);
            bail!("the replayed state hash is {replayed}, but the journal was written with {expected}");
        }
        Ok(result)
    }
}

impl Report for ReplayReport {
    fn setting(&self) -> Option<&Setting> {
        Some(&self.setting)
    }
}

impl fmt::Display for ReplayReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} records in {} batches, {} MiB; {} accepted, {} executed, {} canceled, {} replaced, {} \
             rejected; {} open",
            self.records,
            self.batches,
            self.bytes >> 20,
            self.accepted,
            self.executed,
            self.canceled,
            self.replaced,
            self.rejected,
            self.open_orders
        )?;
        let mut table = report_table(["pass", "records/s", "MiB/s", "ns/record", "rounds, ms (CPU ms)"]);
        for (name, pass) in
            [("touch", &self.touch), ("verify", &self.verify), ("apply", &self.apply), ("replay", &self.replay)]
        {
            let rounds = pass.rounds_ns.iter().zip(&pass.rounds_cpu_ns);
            let rounds = rounds.map(|(wall, cpu)| format!("{} ({})", wall / 1_000_000, cpu / 1_000_000));
            let ns_per_record = pass.best_ns.checked_div(self.records).unwrap_or(0);
            table.row(cells![name, pass.records_per_s, pass.bytes_per_s >> 20, ns_per_record, list(rounds)]);
        }
        writeln!(f, "{table}state hash {}  digest {}", self.state_hash, self.digest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Smoke test: all passes read every record, the replayed state equals the original, and the
    /// flow has all kinds of events.
    #[test]
    fn small_journal_is_generated_and_replayed() {
        let directory = tempfile::tempdir().unwrap();
        let arguments = ReplayArgs {
            records: 20_000,
            rounds: 1,
            live_orders: 500,
            seed: 7,
            dir: DirArgs::below(directory.path()),
            core: None,
        };
        let report = run(&arguments).unwrap();
        assert_eq!(report.records, 20_000);
        assert!(report.batches > 100);
        assert!(report.accepted > 8_000, "{report}");
        assert!(report.executed > 500 && report.canceled > 4_000, "{report}");
        assert!(report.replaced > 500, "{report}");
        assert!(report.rejected < 20_000 / 50, "{report}");
        assert!((100..2_000).contains(&report.open_orders), "{report}");
        // The same seed gives the same records.
        let again = tempfile::tempdir().unwrap();
        let other = ReplayArgs { dir: DirArgs::below(again.path()), ..arguments };
        assert_eq!(run(&other).unwrap().state_hash, report.state_hash);
    }
}
