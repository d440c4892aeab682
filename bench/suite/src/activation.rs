//! `bench activation`: measures the latency impact of activating a feature.
//!
//! A node's agents run on one thread, without sockets, and receive records at a fixed rate
//! (`harness/load.rs`). Time is divided into 10 ms windows separated by pauses. Half of the windows
//! start with a feature activation, and the rest are the baseline. The two kinds are interleaved,
//! so host noise affects both equally. Each feature is reverted after its window, so every
//! activation starts from a dormant feature.

use crate::engine::stream::Stream;
use crate::harness::load::Load;
use crate::harness::{self, Harness};
use crate::measure::latency::{Latency, Summary};
use crate::measure::setting::Setting;
use crate::measure::thread::describe_core;
use crate::measure::thread::in_own_thread;
use crate::runner::options::DirArgs;
use crate::runner::table::{decimal, latency_table, list};
use crate::runner::{Report, Target, progress};
use anyhow::{Result, bail};
use clap::Args;
use lockstep_core::{Feature, REGISTRY};
use serde::Serialize;
use std::fmt;
use std::path::Path;

/// Length of a window, and of the pause after it, in ns.
const WINDOW_NS: u64 = 10_000_000;
/// Target for the p99.9 with activations, as a multiple of the baseline.
const RATIO_MAX: f64 = 1.2;
/// The ratio is also reported for this many parts of the run, to show the host's variance.
const PARTS: u32 = 5;
/// Maximum delay of the end of a window.
const TIMEOUT_NS: u64 = 1_000_000_000;

#[derive(Clone, Debug, Args)]
pub struct ActivationArgs {
    #[command(flatten)]
    pub dir: DirArgs,
    /// Number of activations, and of baseline windows.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(i64::from(PARTS)..=1_000))]
    pub activations: u32,
    /// Requests per second.
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(100..=1_000_000))]
    pub rate: u32,
    /// Approximate number of resting orders.
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(500..=1_000_000))]
    pub live_orders: u32,
    /// Seed of the generated orders
    #[arg(long, default_value_t = 1)]
    pub seed: u64,
    /// Core of the agents.
    #[arg(long, value_name = "CORE")]
    pub core: Option<usize>,
    /// Core of the worker thread that preallocates segments
    #[arg(long, value_name = "CORE")]
    pub worker_core: Option<usize>,
}

#[derive(Clone, Debug, Serialize)]
pub struct ActivationReport {
    pub setting: Setting,
    pub activations: u32,
    pub rate: u32,
    pub live_orders: u32,
    /// Requests that were due within 10 ms after an activation.
    pub with: Summary,
    /// Requests that were due in a baseline window.
    pub without: Summary,
    /// Ratio of the p99.9 of `with` to that of `without`.
    pub ratio: f64,
    /// The same ratio for each fifth of the run.
    pub parts: Vec<f64>,
}

pub fn run(arguments: &ActivationArgs) -> Result<ActivationReport> {
    progress::status(format!("measuring {} activations", arguments.activations));
    // Enough requests for all windows and pauses, plus a margin until the last response.
    let windows = u64::from(arguments.activations) * 4 + 10;
    let count = windows * WINDOW_NS * u64::from(arguments.rate) / 1_000_000_000;
    let stream = harness::commands(count as u32, arguments.live_orders, arguments.seed)?;
    arguments.dir.with(|dir| in_own_thread(|| measure(arguments, &stream, dir)))
}

/// A value that differs from the default but does not affect the stream's orders.
fn harmless(feature: &Feature) -> u64 {
    if feature.default > feature.lowest { feature.default - 1 } else { feature.default + 1 }
}

/// Whether this window starts with an activation. The order alternates between pairs: with,
/// without, without, with.
const fn has_activation(window: u64) -> bool {
    matches!(window % 4, 0 | 3)
}

/// Runs on its own thread, because it pins the thread to a core.
fn measure(arguments: &ActivationArgs, stream: &Stream, directory: &Path) -> Result<ActivationReport> {
    let harness = Harness::pinned(directory, arguments.core, arguments.worker_core)?;
    let mut load = Load::new(harness, stream)?;
    // Features with a migration take effect later; `bench migration` measures them.
    let features = REGISTRY.iter().filter(|f| f.needs == 0 && !f.migrates);
    let mut features = features.cycle();
    let windows = u64::from(arguments.activations) * 2;
    let in_part = windows.div_ceil(u64::from(PARTS));
    let mut parts: Vec<[Latency; 2]> = Vec::new();
    parts.resize_with(PARTS as usize, Default::default);
    load.set_rate(arguments.rate);
    // The first window starts after a warm-up.
    let begun_ns = load.now_ns() + 10 * WINDOW_NS;
    let mut note = |due_ns: u64, took_ns: u64| {
        let Some(since_ns) = due_ns.checked_sub(begun_ns) else {
            return;
        };
        let (window, is_pause) = (since_ns / (2 * WINDOW_NS), since_ns / WINDOW_NS % 2 == 1);
        if !is_pause && window < windows {
            let part = &mut parts[(window / in_part) as usize];
            part[usize::from(has_activation(window))].record(took_ns);
        }
    };
    for window in 0..windows {
        let from_ns = begun_ns + window * 2 * WINDOW_NS;
        while load.now_ns() < from_ns {
            load.cycle(&mut note)?;
        }
        let feature = has_activation(window).then(|| features.next()).flatten();
        if let Some(feature) = feature {
            load.activate(feature, harmless(feature));
        }
        while load.now_ns() < from_ns + WINDOW_NS {
            load.cycle(&mut note)?;
        }
        if let Some(feature) = feature {
            while load.machine().feature_state(feature).active.is_none() {
                load.cycle(&mut note)?;
                // The host may have preempted the bench.
                if load.now_ns() > from_ns + TIMEOUT_NS {
                    bail!("{} was not activated within a second", feature.name);
                }
            }
            load.revert(feature);
        }
    }
    // Sends the requests that were due in the last window, however late.
    load.cycle(&mut note)?;
    load.set_rate(0);
    while load.is_waiting() {
        load.cycle(&mut note)?;
    }
    load.finish()?;
    Ok(report(arguments, &parts))
}

fn report(arguments: &ActivationArgs, parts: &[[Latency; 2]]) -> ActivationReport {
    let ratio = |[without, with]: &[Latency; 2]| with.at_ppm(999_000) as f64 / without.at_ppm(999_000).max(1) as f64;
    let mut all = [Latency::new(), Latency::new()];
    for part in parts {
        all.iter_mut().zip(part).for_each(|(all, part)| all.add(part));
    }
    let layout = format!("agents fused on {}", describe_core(arguments.core));
    ActivationReport {
        setting: Setting::new("none", "local", &layout),
        activations: arguments.activations,
        rate: arguments.rate,
        live_orders: arguments.live_orders,
        with: all[1].summary(),
        without: all[0].summary(),
        ratio: ratio(&all),
        parts: parts.iter().map(ratio).collect(),
    }
}

impl Report for ActivationReport {
    fn setting(&self) -> Option<&Setting> {
        Some(&self.setting)
    }

    fn targets(&self) -> Vec<Target> {
        vec![Target::at_most("p99.9, activation / baseline", self.ratio, RATIO_MAX)]
    }
}

impl fmt::Display for ActivationReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} activations under {} requests/s, about {} live orders; ring-to-ring latency within 10 ms",
            self.activations, self.rate, self.live_orders
        )?;
        write!(f, "{}", latency_table([("activation", &self.with), ("baseline", &self.without)]))?;
        let parts = list(self.parts.iter().copied().map(decimal));
        writeln!(f, "p99.9 ratio in each fifth of the run: {parts}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Smoke test: each feature becomes active, both kinds of windows are measured, and no file
    /// remains.
    #[test]
    fn small_run_activates_features_and_cleans_up() {
        let directory = tempfile::tempdir().unwrap();
        let arguments = ActivationArgs {
            dir: DirArgs::below(directory.path()),
            activations: 10,
            rate: 1_000,
            live_orders: 1_000,
            seed: 3,
            core: None,
            worker_core: None,
        };
        let report = run(&arguments).unwrap();
        let counts = [report.with.count, report.without.count];
        assert_eq!(counts, [100, 100], "{report}");
        assert!(report.ratio > 0.0 && report.parts.len() == 5, "{report}");
        assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
    }

    #[test]
    fn every_feature_has_a_harmless_value() {
        for feature in &REGISTRY {
            let value = harmless(feature);
            assert!(feature.allows(value) && value != feature.default);
        }
    }
}
