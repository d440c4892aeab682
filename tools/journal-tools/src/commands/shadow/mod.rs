//! The main part of `lockstep shadow`: compares this binary's replay of a node's log with the checksums of the running
//! node (decision 0114).
//!
//! The comparison only reads the segments, the stream files and the metrics file. It sends the node no request, and
//! holds nothing that the node waits for.

mod comparison;
mod days;
mod report;
#[cfg(test)]
mod tests;

pub use report::{ReplaySpeed, Report, WayBack};

use clap::Args;
use comparison::{Comparison, Step};
use lockstep_admin_api::protocol::parse;
use lockstep_cli_common::output::shown;
use lockstep_cli_common::output::{print, print_error};
use lockstep_config::{Config, counters_file, journal_directory, stream_directory};
use lockstep_journal::storage::DirectStorage;
use lockstep_runtime::counters::CountersView;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::health::Health;
use lockstep_runtime::process::{affinity, signals};
use lockstep_storage::snapshot::StateCopy;
use std::io::ErrorKind;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Ends the error for a difference. Only the operator can know which of the two releases is right.
const REMEDY: &str = "Do not install this binary; keep the journal, and report it. Only if this binary is known to fix a \
    fault in the running release's matching, switch all nodes at once: run `lockstep rollback THIS_BINARY` on every host, or \
    with the package `lockstep-release rollback RELEASE` (docs/how-to/wrong-release.md)";
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// How long the end of the comparison waits without progress, for a batch or for a checksum.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// At the lowest priority, a shadow on a busy host would never catch up.
const NICE: i32 = 5;

/// The options that `upgrade` passes on to its shadow.
#[derive(Args)]
pub struct ShadowOptions {
    /// Compare everything that the node commits until this long after the start; the replay may take longer
    #[arg(long = "duration", value_name = "DURATION", value_parser = parse::milliseconds::<u32>, default_value = "10s")]
    pub duration_ms: u32,
    /// Replay at most this much of the past, as far as the snapshots allow [default: the whole retained log]
    #[arg(long = "history", value_name = "DURATION", value_parser = parse::milliseconds::<u64>)]
    pub history_ms: Option<u64>,
    /// Pass even if the compared output contains no accepted order, as on a new trading day
    #[arg(long)]
    pub allow_idle: bool,
    /// Print the report as JSON
    #[arg(long)]
    pub json: bool,
}

/// A comparison that has found no difference.
pub struct Passed {
    pub report: Report,
    /// The state after the last compared batch.
    pub shadow: StateCopy<DirectStorage>,
    /// The id of the node's process.
    pub process: u64,
}

/// Replays the log of the node of `config`, and follows it until the end of `options.duration_ms` or a signal.
pub fn compare(config: &Config, options: &ShadowOptions) -> Result<Passed, Fatal> {
    let end = Instant::now() + Duration::from_millis(options.duration_ms.into());
    signals::install().map_err(|e| Fatal::new(ExitCode::Setup, format!("signal handlers: {e}")))?;
    let metrics = counters_file(config);
    let node = open_metrics(&config.data.directory, &metrics)?;
    let since = match options.history_ms {
        Some(history_ms) => {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            // `--history` may reach back beyond the Unix epoch.
            now.saturating_sub(Duration::from_millis(history_ms))
        }
        None => Duration::ZERO,
    };
    let mut comparison = Comparison::start(
        &journal_directory(config),
        stream_directory(config),
        metrics.clone(),
        node,
        since.as_nanos() as u64,
    )?;
    let mut progressed = Instant::now();
    let mut reported = Instant::now();
    let mut is_following = false;
    loop {
        let now = Instant::now();
        let is_stopped = signals::stop_requested();
        if is_stopped && !is_following {
            return Err(Fatal::new(ExitCode::CheckFailed, "interrupted during the replay, before any comparison"));
        }
        let is_ending = is_stopped || now >= end;
        let step = comparison.step(is_ending)?;
        if !is_following && comparison.has_compared() {
            is_following = true;
            if !options.json {
                print(&format!("comparing with the running node, at batch {}\n", comparison.index()))?;
            }
        }
        // A node may restart meanwhile. If it is still down at the end, the comparison has ended early.
        if is_ending && step != Step::Applied {
            open_metrics(&config.data.directory, &metrics).map_err(|why| {
                let what = format!("not passed: the comparison ended at batch {}: {}", comparison.index(), why.message);
                Fatal::new(why.code, what)
            })?;
        }
        match step {
            Step::Done => {
                let report = comparison.report().passed(options.allow_idle)?;
                let (shadow, process) = comparison.finish();
                return Ok(Passed { report, shadow, process });
            }
            Step::Waiting if is_ending && now > progressed + STALL_TIMEOUT => {
                let what = format!("no progress for {STALL_TIMEOUT:?}: {}", comparison.awaited());
                return Err(Fatal::new(ExitCode::CheckFailed, what));
            }
            Step::Waiting => std::thread::sleep(POLL_INTERVAL),
            Step::Applied => {}
        }
        if step == Step::Applied || !is_ending {
            progressed = Instant::now();
        }
        if !is_following && now >= reported + PROGRESS_INTERVAL {
            reported = now;
            print_error(format_args!("replaying: at batch {} of {}", comparison.index(), comparison.node_index()));
        }
    }
}

/// The metrics file of the node that runs in `data`. That of a stopped node could describe a log that was restored
/// since.
pub fn open_metrics(data: &Path, metrics: &Path) -> Result<CountersView, Fatal> {
    let not_running = |why: &str| {
        let what = format!(
            "no node runs in {}: its metrics file {} {why}. Start the node, or name its configuration with --config",
            shown(data),
            shown(metrics)
        );
        Fatal::new(ExitCode::NotRunning, what)
    };
    match CountersView::open(metrics) {
        Ok(view) if view.health() == Health::Dead => Err(not_running("is that of a stopped node")),
        Ok(view) => Ok(view),
        Err(error) if error.kind() == ErrorKind::NotFound => Err(not_running("does not exist")),
        Err(error) => Err(Fatal::new(ExitCode::Io, format!("metrics file {}: {error}", shown(metrics)))),
    }
}

/// Leaves the cores to the node, and makes this process the first that the kernel kills for memory. Each step is
/// optional.
pub fn yield_to_node(config: &Config) {
    let _ = affinity::keep_off(&config.pinned_cores());
    let _ = rustix::process::nice(NICE);
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
}
