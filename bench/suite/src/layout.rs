//! `bench layout`: measures the cost of running order entry on one core and the rest of the node on
//! another.
//!
//! A node's agents run without sockets in two layouts: fused, on the thread that also plays order
//! entry, and split, on their own core. Both get the same records, one at a time, in interleaved
//! rounds. Latency runs from before a record enters the ingress ring until its response appears in
//! the egress ring. Each round also measures one hand-off between the two cores (`bench ring`).

use crate::engine::stream::Stream;
use crate::harness::{self, Ends, Harness};
use crate::measure::hash::ResultHash;
use crate::measure::latency::{Latency, Summary};
use crate::measure::setting::Setting;
use crate::measure::stats::median;
use crate::measure::thread::{in_own_thread, join};
use crate::measure::ticks::Ticks;
use crate::micro::ring::{Placement, hand_off_ps};
use crate::runner::options::DirArgs;
use crate::runner::table::{decimal, latency_table, list};
use crate::runner::{Report, progress};
use anyhow::{Result, anyhow, ensure};
use clap::Args;
use lockstep_runtime::fatal::Fatal;
use serde::Serialize;
use std::fmt;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;

/// Number of hand-offs in a round that measures only the ring.
const HAND_OFFS: u64 = 100_000;
/// Approximate number of resting orders.
const LIVE_ORDERS: u32 = 10_000;
const THREAD_ENDED: &str = "the other thread of the bench ended early";

#[derive(Clone, Debug, Args)]
pub struct LayoutArgs {
    #[command(flatten)]
    pub dir: DirArgs,
    /// Number of commands per round.
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1_000..=10_000_000))]
    pub commands: u32,
    /// Number of rounds for each layout.
    #[arg(long, value_name = "N", default_value_t = 7, value_parser = clap::value_parser!(u16).range(1..=100))]
    pub rounds: u16,
    /// Seed of the generated orders
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Core of the order entry agent (and of all agents when fused), and core of the remaining
    /// agents when split. Without them the threads are not pinned and yield, which measures the
    /// scheduler.
    #[arg(long, num_args = 2, value_names = ["CORE", "CORE"])]
    pub cores: Vec<usize>,
}

#[derive(Clone, Debug, Serialize)]
pub struct LayoutReport {
    pub setting: Setting,
    /// Number of commands per round.
    pub commands: u32,
    /// Medians of the rounds' medians.
    pub fused_p50_ns: u64,
    pub split_p50_ns: u64,
    pub hand_off_ns: f64,
    /// Median of (split − fused), in hand-offs measured in the same round.
    pub hand_offs: f64,
    pub hand_offs_by_round: Vec<f64>,
    pub fused: Summary,
    pub split: Summary,
    /// Hash of the messages, which must be equal in both layouts.
    pub result_hash: ResultHash,
}

pub fn run(arguments: &LayoutArgs) -> Result<LayoutReport> {
    let count = arguments.commands * u32::from(arguments.rounds);
    let stream = harness::commands(count, LIVE_ORDERS, arguments.seed)?;
    arguments.dir.with(|dir| in_own_thread(|| measure(arguments, &stream, dir)))
}

/// Signals between the two threads.
#[derive(Default)]
struct Signals {
    running: AtomicBool,
    over: AtomicBool,
    /// Set if the agents' thread has exited with an error.
    failed: AtomicBool,
}

/// The agents' thread of the split layout: runs them while `running` is set.
fn run_agents(directory: &Path, placement: Placement, signals: &Signals, sender: &mpsc::Sender<Ends>) -> Result<()> {
    placement.enter()?;
    let (Harness { ends, mut agents }, _) = Harness::create(directory, u64::MAX)?;
    sender.send(ends).map_err(|_| anyhow!(THREAD_ENDED))?;
    while !signals.over.load(Ordering::Acquire) {
        if !signals.running.load(Ordering::Acquire) {
            std::thread::yield_now();
        } else if !agents.cycle()? {
            placement.wait();
        }
    }
    agents.finish()
}

fn measure(arguments: &LayoutArgs, stream: &Stream, directory: &Path) -> Result<LayoutReport> {
    let [here, there] = Placement::two(&arguments.cores);
    // The fused journal's segment worker inherits the affinity of the thread that spawns it.
    there.enter()?;
    let (fused, _) = Harness::create(&directory.join("fused"), u64::MAX)?;
    here.enter()?;
    let signals = Signals::default();
    let (sender, receiver) = mpsc::channel();
    let split_directory = directory.join("split");
    std::thread::scope(|scope| {
        let signals = &signals;
        let other = scope.spawn(move || {
            let result = run_agents(&split_directory, there, signals, &sender);
            signals.failed.store(result.is_err(), Ordering::Release);
            result
        });
        let rounds = match receiver.recv() {
            Ok(ends) => Rounds {
                arguments,
                stream,
                ticks: Ticks::calibrate(),
                fused,
                split: ends,
                signals,
                placements: [here, there],
                sent: [(0, 0); 2],
                responses: Vec::new(),
            }
            .run(),
            // The other thread reports its own error.
            Err(_) => Err(anyhow!(THREAD_ENDED)),
        };
        signals.over.store(true, Ordering::Release);
        join(other)?;
        rounds
    })
}

struct Rounds<'a> {
    arguments: &'a LayoutArgs,
    stream: &'a Stream,
    ticks: Ticks,
    fused: Harness,
    split: Ends,
    signals: &'a Signals,
    placements: [Placement; 2],
    /// Number and bytes of the messages, fused and split.
    sent: [(u64, u64); 2],
    /// Number of messages for each record of the last fused round.
    responses: Vec<u64>,
}

impl Rounds<'_> {
    fn run(mut self) -> Result<LayoutReport> {
        self.fused_round(0..self.stream.prefill)?;
        self.split_round(0..self.stream.prefill)?;
        let (mut fused, mut split, mut hand_offs_ps) = (Vec::new(), Vec::new(), Vec::new());
        let mut at = self.stream.prefill;
        for _ in progress::track("rounds", 0..self.arguments.rounds) {
            let range = at..at + self.arguments.commands as usize;
            at = range.end;
            fused.push(self.fused_round(range.clone())?);
            split.push(self.split_round(range)?);
            hand_offs_ps.push(hand_off_ps(self.placements, HAND_OFFS)?);
        }
        let [sent, sent_split] = self.sent;
        ensure!(
            sent == sent_split,
            "the layouts sent different numbers of messages and bytes: {sent:?} and {sent_split:?}"
        );
        let report = report(self.arguments, &fused, &split, &hand_offs_ps, sent);
        self.fused.agents.finish()?;
        Ok(report)
    }

    #[inline(never)]
    fn fused_round(&mut self, range: Range<usize>) -> Result<Latency, Fatal> {
        let mut latency = Latency::new();
        self.responses.clear();
        for at in range {
            let record = self.stream.records.range(at, 1);
            let begin = self.ticks.begin();
            self.fused.pass(record)?;
            let has_output = self.fused.ends.has_response();
            let taken = self.ticks.end().saturating_sub(begin);
            if has_output {
                latency.record(self.ticks.ns(taken));
            }
            let sent = self.fused.ends.drain();
            self.responses.push(sent.0);
            add(&mut self.sent[0], sent);
        }
        Ok(latency)
    }

    /// Measures the same commands as the fused round before it.
    #[inline(never)]
    fn split_round(&mut self, range: Range<usize>) -> Result<Latency> {
        let mut latency = Latency::new();
        let before = self.split.applied();
        let mut pushed = 0;
        self.signals.running.store(true, Ordering::Release);
        for (at, responses) in range.zip(std::mem::take(&mut self.responses)) {
            let record = self.stream.records.range(at, 1);
            let begin = self.ticks.begin();
            while !self.split.push(record) {
                self.wait_for_other()?;
            }
            pushed += 1;
            if responses > 0 {
                while !self.split.has_response() {
                    self.wait_for_other()?;
                }
                let taken = self.ticks.end().saturating_sub(begin);
                latency.record(self.ticks.ns(taken));
            } else {
                // Only for records without a response: real order entry does not read the engine's
                // status, and reading it takes the cache line away from the engine.
                while self.split.applied() < before + pushed {
                    self.wait_for_other()?;
                }
            }
            // Drains all messages, so that a late response to this record cannot end the next
            // record's measurement.
            let mut drained = 0;
            while drained < responses {
                if !self.split.has_response() {
                    self.wait_for_other()?;
                    continue;
                }
                let sent = self.split.drain();
                drained += sent.0;
                add(&mut self.sent[1], sent);
            }
        }
        while self.split.applied() < before + pushed {
            self.wait_for_other()?;
        }
        add(&mut self.sent[1], self.split.drain());
        self.signals.running.store(false, Ordering::Release);
        Ok(latency)
    }

    #[inline(always)]
    fn wait_for_other(&self) -> Result<()> {
        if self.signals.failed.load(Ordering::Relaxed) {
            return Err(anyhow!(THREAD_ENDED));
        }
        self.placements[0].wait();
        Ok(())
    }
}

fn add(sum: &mut (u64, u64), more: (u64, u64)) {
    *sum = (sum.0 + more.0, sum.1 + more.1);
}

fn report(
    arguments: &LayoutArgs,
    fused: &[Latency],
    split: &[Latency],
    hand_offs_ps: &[u64],
    sent: (u64, u64),
) -> LayoutReport {
    let p50 = |round: &Latency| round.at_ppm(500_000) as f64;
    let of = |rounds: &[Latency]| median(rounds.iter().map(p50));
    let hand_offs_ns: Vec<f64> = hand_offs_ps.iter().map(|ps| *ps as f64 / 1e3).collect();
    let pairs = fused.iter().zip(split).zip(&hand_offs_ns);
    let hand_offs_by_round: Vec<f64> =
        pairs.map(|((fused, split), hand_off)| (p50(split) - p50(fused)) / hand_off).collect();
    let all = |rounds: &[Latency]| {
        let mut all = Latency::new();
        rounds.iter().for_each(|round| all.add(round));
        all.summary()
    };
    let mut result_hash = ResultHash::default();
    result_hash.number(sent.0);
    result_hash.number(sent.1);
    let layout = match arguments.cores[..] {
        [here, there] => format!("fused: core {here}; split: cores {here} and {there}; spin"),
        _ => "unpinned yield".to_owned(),
    };
    LayoutReport {
        setting: Setting::new("none", "local", &layout),
        commands: arguments.commands,
        fused_p50_ns: of(fused) as u64,
        split_p50_ns: of(split) as u64,
        hand_off_ns: median(hand_offs_ns),
        hand_offs: median(hand_offs_by_round.clone()),
        hand_offs_by_round,
        fused: all(fused),
        split: all(split),
        result_hash,
    }
}

impl Report for LayoutReport {
    fn setting(&self) -> Option<&Setting> {
        Some(&self.setting)
    }
}

impl fmt::Display for LayoutReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", latency_table([("fused", &self.fused), ("split", &self.split)]))?;
        writeln!(
            f,
            "p50 of rounds: fused {} ns, split {} ns; one hand-off {:.0} ns",
            self.fused_p50_ns, self.split_p50_ns, self.hand_off_ns
        )?;
        let rounds = list(self.hand_offs_by_round.iter().copied().map(decimal));
        writeln!(f, "split costs {:.2} hand-offs more (rounds: {rounds})", self.hand_offs)?;
        writeln!(f, "result hash {}", self.result_hash)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Smoke test: both layouts produce the same messages, and no file remains.
    #[test]
    fn small_run_compares_layouts_and_cleans_up() {
        let directory = tempfile::tempdir().unwrap();
        let arguments = LayoutArgs {
            dir: DirArgs::below(directory.path()),
            commands: 1_000,
            rounds: 2,
            seed: 3,
            cores: Vec::new(),
        };
        let report = run(&arguments).unwrap();
        assert!(report.fused.count > 1_500, "most commands have a response");
        assert_eq!(report.fused.count, report.split.count);
        assert!(report.hand_off_ns > 0.0 && report.hand_offs_by_round.len() == 2);
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
    }

    #[test]
    fn rejects_missing_parent_directory() {
        let directory = tempfile::tempdir().unwrap();
        let arguments = LayoutArgs {
            dir: DirArgs::below(&directory.path().join("none")),
            commands: 1_000,
            rounds: 1,
            seed: 3,
            cores: Vec::new(),
        };
        let error = run(&arguments).unwrap_err().to_string();
        assert!(error.contains("none/bench"), "{error}");
    }
}
