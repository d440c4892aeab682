//! `bench replay`: measures how fast a node of the 24/7 preset recovers from a journal without a snapshot.
//!
//! The journal is written first, by the real appender, log buffer, writer and segments. Each round then runs the node's
//! own recovery twice: *rebuild* writes the stream files, as after a reboot, and *restart* continues them.

pub mod builder;
pub mod flow;
mod seed;

use crate::measure::setting::Setting;
use crate::measure::stats::{median, per_second};
use crate::measure::thread::pin;
use crate::runner::options::DirArgs;
use crate::runner::table::{cells, list, report_table};
use crate::runner::{Report, file_error, progress};
use anyhow::{Result, ensure};
use builder::{BuildOptions, JournalBuilder};
use clap::Args;
use flow::Flow;
use lockstep_config::{Config, JOURNAL_DIRECTORY};
use lockstep_core::StateMachine;
use lockstep_journal::LogTail;
use lockstep_record::event::{Event, EventSink};
use lockstep_runtime::process::signals;
use lockstep_storage::recovery::{Recovered, recover};
use lockstep_venue_runner::model::options::LIVE_ORDERS_MAX;
use serde::Serialize;
use std::path::Path;
use std::time::Instant;
use std::{fmt, fs};

const SEGMENT_DATA_LENGTH: u64 = 64 << 20;
const RING_LENGTH: u64 = 64 << 20;
pub const RECORDS_MAX: u64 = 1 << 32;
pub const ROUNDS_MAX: u32 = 1000;
/// The log buffer is small, because nothing is appended after the recovery.
const CONFIG: &str = r#"
data.directory = "data"
network.listen = "127.0.0.1:0"
acknowledge = { policy = "local", allow_volatile = true }
journal.log_buffer_bytes = "8MiB"
"#;
const CONFIG_CHANGES: [&str; 3] =
    [r#"acknowledge.policy = "local""#, "acknowledge.allow_volatile = true", r#"journal.log_buffer_bytes = "8MiB""#];

/// Times the replay of a generated journal.
#[derive(Clone, Debug, Args)]
pub struct ReplayArgs {
    /// Number of records in the journal.
    #[arg(long, value_name = "N", default_value_t = 5_000_000, value_parser = clap::value_parser!(u64).range(1..=RECORDS_MAX))]
    pub records: u64,
    /// Number of rounds of both passes. The median of each pass counts; all are printed.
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

impl ReplayArgs {
    fn size(&self) -> JournalSize {
        JournalSize { records: self.records, live_orders: self.live_orders, seed: self.seed }
    }
}

/// What a generated journal contains. The fields are those of [`ReplayArgs`].
#[derive(Clone, Copy, Debug)]
pub struct JournalSize {
    pub records: u64,
    pub live_orders: u32,
    pub seed: u64,
}

/// One pass's time in each round.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Pass {
    pub rounds_ns: Vec<u64>,
    /// CPU time of the applying thread in each round. Other threads verify the log and write the stream files.
    pub rounds_cpu_ns: Vec<u64>,
    pub median_ns: u64,
    pub records_per_s: u64,
    /// Rate for the used bytes of the segments.
    pub bytes_per_s: u64,
}

impl Pass {
    fn of(rounds: &[Elapsed], records: u64, bytes: u64) -> Self {
        let rounds_ns: Vec<u64> = rounds.iter().map(|elapsed| elapsed.wall_ns).collect();
        let rounds_cpu_ns = rounds.iter().map(|elapsed| elapsed.cpu_ns).collect();
        let median_ns = median(rounds_ns.iter().copied());
        Self {
            records_per_s: per_second(records, median_ns),
            bytes_per_s: per_second(bytes, median_ns),
            rounds_ns,
            rounds_cpu_ns,
            median_ns,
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
    let text = fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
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
    pub rebuild: Pass,
    pub restart: Pass,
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
    let (expected, tail, mut changes) = make(seed::PRESET, arguments.size(), directory, &mut counts)?;
    let config = config(directory)?;
    changes.extend(CONFIG_CHANGES.map(str::to_owned));
    let mut rebuild = Vec::new();
    let mut restart = Vec::new();
    for _ in progress::track("rounds", 0..arguments.rounds) {
        rebuild.push(time_recovery(&config, &expected)?);
        restart.push(time_recovery(&config, &expected)?);
        keep_only_journal(directory).map_err(file_error(directory))?;
    }
    let records = expected.last_sequence().0;
    let bytes = tail.position.0;
    // The other two threads inherit the core.
    let cores = arguments.core.map(|core| format!(", all on core {core}")).unwrap_or_default();
    let layout = format!("one thread each verifies, applies, and writes stream files{cores}");
    Ok(ReplayReport {
        records,
        batches: tail.index,
        bytes,
        accepted: counts.accepted,
        executed: counts.executed,
        canceled: counts.canceled,
        replaced: counts.replaced,
        rejected: counts.rejected,
        open_orders: expected.open_order_count(),
        rebuild: Pass::of(&rebuild, records, bytes),
        restart: Pass::of(&restart, records, bytes),
        state_hash: hex::encode(expected.state_hash()),
        digest: format!("{:016x}", expected.digest()),
        setting: Setting::new("none", "local", &layout).with_changes(changes),
    })
}

/// Writes a journal into the new data directory `directory`. `preset` is the text of the 24/7 preset; with that of an
/// earlier release, that release can read the journal. Returns the changes to the preset.
pub fn generate(preset: &str, size: JournalSize, directory: &Path) -> Result<Vec<String>> {
    fs::create_dir_all(directory).map_err(file_error(directory))?;
    let (.., changes) = make(preset, size, directory, &mut EventCounts::default())?;
    keep_only_journal(directory).map_err(file_error(directory))?;
    Ok(changes)
}

/// Creates the journal in `directory/journal`. Returns the resulting state, the end of the log, and the changes to the
/// preset.
fn make(
    preset: &str,
    size: JournalSize,
    directory: &Path,
    counts: &mut EventCounts,
) -> Result<(StateMachine, LogTail, Vec<String>)> {
    let mut builder = JournalBuilder::create(&BuildOptions {
        directory: directory.join(JOURNAL_DIRECTORY),
        log_buffer: directory.join("log-buffer"),
        segment_data_length: SEGMENT_DATA_LENGTH,
        ring_length: RING_LENGTH,
    })?;
    let changes = seed::write(&mut builder, preset, size.live_orders)?;
    let mut flow = Flow::new(size.seed, seed::SESSIONS, seed::instruments(size.live_orders))?;
    flow.log_in(&mut builder, counts)?;
    loop {
        ensure!(!signals::stop_requested(), "interrupted");
        let tail = *builder.tail();
        let done = tail.next_sequence - 1;
        if done >= size.records {
            return Ok((builder.stop()?, tail, changes));
        }
        flow.batch(&mut builder, size.records - done, counts)?;
    }
}

fn config(directory: &Path) -> Result<Config> {
    let mut config = Config::parse(CONFIG)?;
    config.data.directory = directory.to_owned();
    config.data.log_buffer = Some(directory.join("log-buffer"));
    Ok(config)
}

/// Recovers as a node does at its start, checks the state, and stops cleanly.
fn time_recovery(config: &Config, expected: &StateMachine) -> Result<Elapsed> {
    ensure!(!signals::stop_requested(), "interrupted");
    let watch = Stopwatch::start();
    let recovered = recover(config, |_| ())?;
    let elapsed = watch.stop();
    let Recovered { machine, finish, .. } = recovered;
    finish.after_clean_stop()?;
    let replayed = hex::encode(machine.state_hash());
    let expected = hex::encode(expected.state_hash());
    ensure!(replayed == expected, "the replayed state hash is {replayed}, but the journal was written with {expected}");
    Ok(elapsed)
}

/// Removes everything that a recovery has derived from the journal.
fn keep_only_journal(directory: &Path) -> std::io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if !path.is_dir() {
            fs::remove_file(path)?;
        } else if !path.ends_with(JOURNAL_DIRECTORY) {
            fs::remove_dir_all(path)?;
        }
    }
    Ok(())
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
        for (name, pass) in [("rebuild", &self.rebuild), ("restart", &self.restart)] {
            let rounds = pass.rounds_ns.iter().zip(&pass.rounds_cpu_ns);
            let rounds = rounds.map(|(wall, cpu)| format!("{} ({})", wall / 1_000_000, cpu / 1_000_000));
            let ns_per_record = pass.median_ns.checked_div(self.records).unwrap_or(0);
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
        let (machine, ..) = make(seed::PRESET, arguments.size(), again.path(), &mut EventCounts::default()).unwrap();
        assert_eq!(hex::encode(machine.state_hash()), report.state_hash);
        let required = Config::parse(seed::PRESET).unwrap().seed_features();
        assert!(required.len() > 5 && required.iter().all(|feature| feature.is_met(&machine.features())));
    }
}
