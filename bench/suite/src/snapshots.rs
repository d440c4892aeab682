//! `bench snapshots`: measures how much a snapshot on another core slows down the engine's thread.
//!
//! A node's agents run on one thread, without sockets. A record's latency runs from before it
//! enters the ingress ring until it is stored under the policy `local`, committed and applied, and
//! its events are in the egress ring. Three kinds of rounds are interleaved. The other core is
//! idle; or runs a busy loop without memory access, to show the effect of two busy cores; or runs
//! the snapshot agent, which takes snapshots continuously.

mod report;
mod snapshotter;
mod stalls;

use crate::engine::stream::Stream;
use crate::harness::{self, Harness};
use crate::measure::latency::Latency;
use crate::measure::thread::pin;
use crate::measure::thread::{in_own_thread, join};
use crate::measure::ticks::Ticks;
use crate::runner::options::DirArgs;
use crate::runner::progress;
use anyhow::Result;
use clap::Args;
use lockstep_runtime::fatal::Fatal;
pub use report::{ArmReport, QuantileRow, SnapshotsReport};
use snapshotter::Snapshotter;
pub use stalls::Stalls;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Clone, Debug, Args)]
pub struct SnapshotsArgs {
    #[command(flatten)]
    pub dir: DirArgs,
    /// Number of commands per round.
    #[arg(long, value_name = "N", default_value_t = 400_000, value_parser = clap::value_parser!(u32).range(1_000..=10_000_000))]
    pub commands: u32,
    /// Number of rounds of each of the three kinds; their order rotates.
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..=100))]
    pub rounds: u16,
    /// Approximate number of resting orders.
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(500..=1_000_000))]
    pub live_orders: u32,
    /// Seed of the generated orders
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Core of the agents.
    #[arg(long, value_name = "CORE")]
    pub core: Option<usize>,
    /// Core of the snapshot agent, the busy loop, and the worker that preallocates segments.
    #[arg(long, value_name = "CORE")]
    pub worker_core: Option<usize>,
}

/// What the other core does during a round.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Arm {
    Idle,
    Loop,
    Snapshots,
}

/// Number of snapshots that become due per round.
const SNAPSHOTS_DUE: u64 = 8;

const ARMS: [Arm; 3] = [Arm::Idle, Arm::Loop, Arm::Snapshots];

/// The result of one round.
struct Round {
    latency: Latency,
    stalls: Stalls,
}

pub fn run(arguments: &SnapshotsArgs) -> Result<SnapshotsReport> {
    let count = arguments.commands * ARMS.len() as u32 * u32::from(arguments.rounds);
    let stream = harness::commands(count, arguments.live_orders, arguments.seed)?;
    arguments.dir.with(|dir| in_own_thread(|| measure(arguments, &stream, dir)))
}

/// Runs on its own thread, because it pins the thread to a core.
fn measure(arguments: &SnapshotsArgs, stream: &Stream, directory: &Path) -> Result<SnapshotsReport> {
    // A new thread inherits the affinity of the thread that spawns it, so this thread first moves
    // to the workers' core.
    arguments.worker_core.map(pin).transpose()?;
    let (mut harness, snapshot_parts) = Harness::create(directory, u64::from(arguments.commands) / SNAPSHOTS_DUE)?;
    let mut snapshotter = Snapshotter::new(snapshot_parts);
    arguments.core.map(pin).transpose()?;
    let ticks = Ticks::calibrate();
    for at in 0..stream.prefill {
        harness.pass(stream.records.range(at, 1))?;
        harness.ends.drain();
    }
    let mut at = stream.prefill;
    let mut rounds = ARMS.map(|_| Vec::new());
    for round in progress::track("rounds", 0..usize::from(arguments.rounds)) {
        for offset in 0..ARMS.len() {
            let arm = (round + offset) % ARMS.len();
            let range = at..at + arguments.commands as usize;
            at = range.end;
            let mut timed = |range: Range<usize>| timed(arguments, &mut harness, stream, range, &ticks);
            rounds[arm].push(match ARMS[arm] {
                Arm::Idle => timed(range)?,
                Arm::Loop => concurrently(arguments, spin_until, || timed(range))?,
                Arm::Snapshots => {
                    snapshotter.catch_up()?;
                    concurrently(arguments, |over| snapshotter.take_until(over), || timed(range))?
                }
            });
        }
    }
    let report = report::report(arguments, &rounds, &snapshotter);
    harness.agents.finish()?;
    Ok(report)
}

fn timed(
    arguments: &SnapshotsArgs,
    harness: &mut Harness,
    stream: &Stream,
    range: Range<usize>,
    ticks: &Ticks,
) -> Result<Round, Fatal> {
    let counter = stalls::StallCounter::begin(arguments.core);
    let latency = one_at_a_time(harness, stream, range, ticks)?;
    let stalls = counter.end();
    Ok(Round { latency, stalls })
}

#[inline(never)]
fn one_at_a_time(harness: &mut Harness, stream: &Stream, range: Range<usize>, ticks: &Ticks) -> Result<Latency, Fatal> {
    let mut latency = Latency::new();
    for at in range {
        let record = stream.records.range(at, 1);
        let begin = ticks.begin();
        harness.pass(record)?;
        let taken = ticks.end().saturating_sub(begin);
        latency.record(ticks.ns(taken));
        harness.ends.drain();
    }
    Ok(latency)
}

fn spin_until(over: &AtomicBool) -> Result<()> {
    while !over.load(Ordering::Acquire) {
        std::hint::spin_loop();
    }
    Ok(())
}

/// Runs `work` while `other` runs on the other core.
fn concurrently(
    arguments: &SnapshotsArgs,
    other: impl FnOnce(&AtomicBool) -> Result<()> + Send,
    work: impl FnOnce() -> Result<Round, Fatal>,
) -> Result<Round> {
    let over = AtomicBool::new(false);
    let core = arguments.worker_core;
    std::thread::scope(|scope| {
        let running = scope.spawn(|| {
            core.map(pin).transpose()?;
            other(&over)
        });
        let measured = work();
        over.store(true, Ordering::Release);
        join(running)?;
        Ok(measured?)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Smoke test: all kinds of rounds run, snapshots are taken, and no file remains.
    ///
    /// Regression: the bench did not drain the egress ring while it prefilled the books, and hung
    /// when the responses exceeded the ring's capacity.
    #[test]
    fn small_run_takes_snapshots_and_cleans_up() {
        let mut directory = tempfile::tempdir().unwrap();
        let mut arguments = SnapshotsArgs {
            dir: DirArgs::below(directory.path()),
            commands: 20_000,
            rounds: 1,
            live_orders: 12_000,
            seed: 3,
            core: None,
            worker_core: None,
        };
        // On a busy machine, the snapshot agent may get no time in such a short round.
        let report = loop {
            match run(&arguments) {
                Err(error) if error.to_string().contains("increase --commands") && arguments.commands < 5_000_000 => {
                    arguments.commands *= 4;
                    directory = tempfile::tempdir().unwrap();
                    arguments.dir = DirArgs::below(directory.path());
                }
                other => break other.unwrap(),
            }
        };
        assert!(report.snapshots > 0 && report.snapshot_bytes > 20_000, "{report}");
        let arms = [&report.idle, &report.busy_loop, &report.with_snapshots];
        for arm in arms {
            assert_eq!(arm.latency.count, u64::from(arguments.commands), "{report}");
            assert!(arm.latency.p50 > 0 && arm.latency.saturated == 0, "{report}");
        }
        assert_eq!(report.rows.len(), 4);
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
    }
}
