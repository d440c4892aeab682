//! `lockstep demo`: trades over real sockets, kills the venue, restarts it, and verifies that no
//! acknowledged order was lost or duplicated.
//!
//! Every demo starts from the 24/7 preset, and its log lists what it has changed. The clients record every
//! acknowledgement. The venue is a child process, and the only process that receives a signal (SIGKILL). The exit code
//! is 1 if verification fails.

mod bypass;
mod cluster;
mod latency;
mod layout;
mod market;
mod output;
mod site;
mod stay;
mod upgrade;

use clap::Args;
use lockstep_admin_api::client::ClientError;
use lockstep_bench::preset::{Preset, SMALL, Service};
use lockstep_bench::runner::options::remove_run_dir;
use lockstep_journal::storage::Volatility;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::parse_duration;
use lockstep_runtime::process::signals;
use lockstep_venue_runner::audit::{self, AuditError, Replayed};
use lockstep_venue_runner::flow::{Flow, FlowError, Totals};
use lockstep_venue_runner::process::{Ended, VenueError, VenueProcess, create_run_dir};
use lockstep_venue_runner::standby::StandbyError;
use output::{LOG_NAME, Progress, log_line, print_line};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use thiserror::Error;

/// Valid durations of the load. The clients keep every message of a run in memory.
const LOAD: RangeInclusive<Duration> = Duration::from_secs(2)..=Duration::from_secs(600);
/// Requests per second, across all sessions.
const RATE_PER_S: u64 = 20_000;
const SESSIONS: u32 = 6;
/// The flow is the same in every run. Only the moment of the kill differs.
const SEED: u64 = 20_260_102;
/// Timeout for logins, catch-up and re-reading the day's streams.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Verification with fewer messages would be meaningless.
const MESSAGES_MIN: u64 = 1_000;
const TRADES_MIN: u64 = 50;
/// Follows a measured time.
const BUILD_NOTE: &str = if cfg!(debug_assertions) { " (slow debug build)" } else { "" };

#[derive(Args)]
pub struct DemoArguments {
    /// Total duration of the load, 2s to 10m; it is divided among the steps of the demo
    #[arg(long, value_name = "DURATION", default_value = "6s", value_parser = parse_load)]
    duration: Duration,
    /// New directory for all files [default: demo-TIME in the build's target directory, or in the current directory
    /// for an installed binary]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Keep the working directory, with the journals and the detailed log; by default it is kept only after a failure
    #[arg(long)]
    keep: bool,
    /// After the demo, run a 24/7 venue with a moving market, all services and a web console until Ctrl-C; with
    /// --cluster, on three nodes
    #[arg(long)]
    stay: bool,
    /// Run a three-node cluster behind a gateway, kill its leader and fail over
    #[arg(long)]
    cluster: bool,
    /// Replace every binary of a three-node cluster and its gateway, and change the matching rules, without a
    /// disconnect
    #[arg(long, conflicts_with_all = ["stay", "cluster"])]
    upgrade: bool,
    /// With --upgrade: start with this earlier binary, and upgrade to this one [default: upgrade to a copy of this one]
    #[arg(long, value_name = "BINARY", requires = "upgrade")]
    old_binary: Option<PathBuf>,
    /// Compare kernel bypass with the kernel's network stack on virtual NICs; requires root
    #[arg(long, conflicts_with_all = ["stay", "cluster", "upgrade"])]
    bypass: bool,
}

fn parse_load(text: &str) -> Result<Duration, String> {
    let load = Duration::from_nanos(parse_duration(text).map_err(|e| e.to_string())?);
    if !LOAD.contains(&load) {
        return Err(format!("must be {:?} to {:?}", LOAD.start(), LOAD.end()));
    }
    Ok(load)
}

/// Why the demo ended early.
#[derive(Debug, Error)]
pub enum DemoError {
    #[error(transparent)]
    Venue(#[from] VenueError),
    #[error(transparent)]
    Setup(anyhow::Error),
    #[error(transparent)]
    Flow(#[from] FlowError),
    #[error("VERIFICATION FAILED: {0}")]
    Audit(#[from] AuditError),
    #[error("VERIFICATION FAILED: {0}")]
    Clients(FlowError),
    #[error("{what} {}: {error}", path.display())]
    Directory { what: &'static str, path: PathBuf, error: std::io::Error },
    #[error("interrupted; the venue was stopped")]
    Interrupted,
    #[error("cannot set up virtual NICs: {0}; --bypass requires root and the `ip` command")]
    Wire(std::io::Error),
    #[error("admin socket: {0}")]
    Admin(#[from] ClientError),
    #[error(transparent)]
    Site(#[from] StandbyError),
    #[error("`lockstep {arguments}` failed: {}", output.lines().last().unwrap_or_default())]
    Command { arguments: String, output: String },
    #[error("VERIFICATION FAILED: waited {timeout:?} for {what:?}")]
    Timeout { what: &'static str, timeout: Duration },
    #[error("VERIFICATION FAILED: {lost} orders got no response, and {duplicated} responses were duplicates")]
    Orders { lost: u64, duplicated: u64 },
    #[error("VERIFICATION FAILED: the gateway disconnected {0} clients; its log says why")]
    Disconnected(u64),
    #[error("VERIFICATION FAILED: an ill-typed rule was deployed")]
    IllTypedRule,
    #[error("VERIFICATION FAILED: the promotion lost messages, although the standby had caught up")]
    LostWithSite,
}

impl From<anyhow::Error> for DemoError {
    /// Ctrl-C also ends the commands that set up the venue.
    fn from(error: anyhow::Error) -> Self {
        if signals::stop_requested() { Self::Interrupted } else { Self::Setup(error) }
    }
}

impl DemoError {
    /// A mismatch between the clients' records and the venue is a verification failure. Other
    /// errors are environmental.
    fn of_clients(error: FlowError) -> Self {
        match error {
            FlowError::Venue(_) | FlowError::Trade { .. } | FlowError::Timeout { .. } => Self::Clients(error),
            FlowError::Interrupted => Self::Interrupted,
            other => Self::Flow(other),
        }
    }
}

pub fn run(arguments: &DemoArguments) -> Result<(), Fatal> {
    let setup = |e| Fatal::new(ExitCode::Setup, format!("demo: {e}"));
    signals::install().map_err(setup)?;
    signals::stop_on_hangup().map_err(setup)?;
    let binary = std::env::current_exe().map_err(setup)?;
    let path = create_run_dir(arguments.dir.as_deref(), "demo");
    let failed = |e: DemoError| Fatal::new(ExitCode::CheckFailed, format!("demo: {e}"));
    let path = path.map_err(|error| failed(error.into()))?;
    output::create_log(&path).map_err(setup)?;
    let result = match (arguments.cluster, arguments.bypass) {
        _ if arguments.upgrade => upgrade::run(&binary, &path, arguments),
        (true, _) => cluster::run(&binary, &path, arguments),
        (_, true) => bypass::run(&binary, &path, arguments.duration),
        _ => Demo::run(&binary, &path, arguments.duration),
    };
    let result = match result {
        Ok(()) if arguments.stay => stay::run(&binary, &path, if arguments.cluster { cluster::NODES } else { 1 }),
        result => result,
    };
    if let Err(error) = &result {
        log_line(&format!("Result: failed. {error}"));
    }
    if arguments.keep || !matches!(result, Ok(()) | Err(DemoError::Interrupted)) {
        print_line(&format!("The details ({LOG_NAME}) and the venue's files are in {}", path.display()));
    } else {
        let removed = remove_run_dir(&path);
        removed.map_err(|error| failed(DemoError::Directory { what: "cannot remove", path, error }))?;
        print_line("To keep the detailed log and the venue's files, add --keep.");
    }
    result.map_err(failed)
}

/// Fits the preset to a host that it shares with the other nodes and the clients.
fn adapt(venue: &mut Preset) -> Result<(), DemoError> {
    venue.set_all(&SMALL)?;
    Ok(venue.postpone_roll()?)
}

fn log_changes(venue: &Preset) {
    log_line(&format!("changes to the 24/7 preset: {}", Vec::from_iter(venue.changes()).join(" · ")));
}

/// Writes and formats a node without a cluster, in the new directory `path`.
fn single_node(binary: &Path, path: &Path) -> Result<Preset, DemoError> {
    let mut venue = Preset::single(binary, path)?;
    adapt(&mut venue)?;
    venue.nodes[0].format()?;
    Ok(venue)
}

/// Funds a firm for each client, and returns their flow.
fn prepare_flow(venue: &Preset) -> Result<Flow, DemoError> {
    log_changes(venue);
    let mut flow = venue.prepare_load(&std::env::current_exe().map_err(VenueError::from)?, SESSIONS)?.flow(SEED)?;
    flow.stop_when(signals::stop_requested);
    Ok(flow)
}

/// Stops a running node. Fails unless it ends cleanly.
fn stop(node: &mut Service) -> Result<Ended, DemoError> {
    match node.stop()?.expect("the node runs") {
        Ended { status, log, .. } if !status.success() => Err(VenueError::Ended { status, log }.into()),
        ended => Ok(ended),
    }
}

struct Demo {
    load: Duration,
    venue: Preset,
    flow: Flow,
}

impl Demo {
    fn run(binary: &Path, path: &Path, load: Duration) -> Result<(), DemoError> {
        if let Ok(Volatility::Volatile(file_system)) = Volatility::of(path) {
            print_line(&format!("Note: the demo's files are on {file_system}, so they never reach a disk."));
        }
        print_line(&format!("This demo kills a venue twice while {SESSIONS} clients trade on it.\n"));
        let mut venue = single_node(binary, &path.join("venue"))?;
        venue.start_nodes()?;
        let mut demo = Self { load, flow: prepare_flow(&venue)?, venue };
        print_line("1. Under the policy `durable`, an order is acknowledged once it is on disk.");
        demo.connect()?;
        demo.crash()?;
        demo.restart("local")?;
        print_line("2. Under the policy `local`, it is acknowledged once it is in shared memory.");
        demo.crash()?;
        demo.restart("durable")?;
        trade(&mut demo.flow, load / 5, RATE_PER_S)?;
        verify_streams(&mut demo.flow, demo.venue.nodes[0].address)?.print();
        demo.flow.log_out(TIMEOUT).map_err(DemoError::of_clients)?;
        demo.verify_state()?;
        latency::print(binary, &path.join("latency"))?;
        print_line("\nResult: passed. No acknowledged order was lost or duplicated.");
        Ok(())
    }

    /// Kills the venue with SIGKILL under load.
    fn crash(&mut self) -> Result<(), DemoError> {
        let flow = &mut self.flow;
        let started = Instant::now();
        let kill_at = self.load * 2 / 5;
        let mut venue = self.venue.nodes[0].process.take();
        let mut killed = None;
        let mut progress = Progress::start();
        let traded = flow.trade(self.load, RATE_PER_S, &mut |totals| {
            progress.show(totals);
            if started.elapsed() >= kill_at
                && let Some(venue) = venue.take()
            {
                killed = Some(venue.kill());
            }
            !signals::stop_requested()
        });
        traded.map_err(DemoError::of_clients)?;
        if signals::stop_requested() {
            return Err(DemoError::Interrupted);
        }
        // On a busy host, this process may not have been scheduled between the kill time and the
        // end of the load.
        if let Some(ended) = killed.or_else(|| venue.map(VenueProcess::kill)) {
            ended?;
        }
        flow.wait_down(TIMEOUT).map_err(DemoError::of_clients)?;
        let totals = flow.totals();
        print_line(&format!(
            "   Killed the venue after {} orders, with {} requests in flight.",
            totals.orders, totals.unanswered
        ));
        Ok(())
    }

    /// Compares the final state of the clients, the node and an independent replay.
    fn verify_state(&mut self) -> Result<(), DemoError> {
        let node = &mut self.venue.nodes[0];
        let ended = stop(node)?;
        let started = Instant::now();
        let replayed = audit::replay(&node.journal())?;
        let elapsed = started.elapsed();
        audit::compare_hashes(ended.state(), &replayed)?;
        let in_child = audit::replay_in_child(&node.binary, &node.data())?;
        audit::compare_hashes(Some(in_child), &replayed)?;
        log_line(&format!(
            "state hash {} at sequence {}; {} batches replayed in {} ms; {} digests in the log compared",
            replayed.hash(),
            replayed.sequence(),
            replayed.batches,
            elapsed.as_millis(),
            replayed.digests_compared
        ));
        print_line(&format!("  A replay of the journal's {} records gives the venue's final state.", replayed.records));
        verify_sessions(&self.flow, &replayed)
    }

    /// The clients log in, and resend the requests that have no response.
    fn connect(&mut self) -> Result<(), DemoError> {
        let process = self.venue.nodes[0].process.as_ref().expect("the node runs");
        log_line(&format!("pid {}\n{}", process.id(), process.lines().join("\n")));
        self.flow.connect(process.address, TIMEOUT).map_err(DemoError::of_clients)
    }

    fn restart(&mut self, policy: &str) -> Result<(), DemoError> {
        let started = Instant::now();
        let resent = self.flow.totals().resent;
        self.venue.set("acknowledge.policy", &format!("{policy:?}"))?;
        log_line(&format!("restarting with acknowledge.policy = {policy:?}"));
        self.venue.start_nodes()?;
        self.connect()?;
        print_line(&format!(
            "   It was back after {} ms, and the clients resent {} requests.",
            started.elapsed().as_millis(),
            self.flow.totals().resent - resent
        ));
        Ok(())
    }
}

fn trade(flow: &mut Flow, duration: Duration, rate_per_s: u64) -> Result<(), DemoError> {
    let mut progress = Progress::start();
    let traded = flow.trade(duration, rate_per_s, &mut |totals| {
        progress.show(totals);
        !signals::stop_requested()
    });
    traded.map_err(DemoError::of_clients)?;
    if signals::stop_requested() { Err(DemoError::Interrupted) } else { Ok(()) }
}

/// How much of the clients' records was compared with the venue's streams.
struct Verified {
    acknowledgements: u64,
    trades: u64,
}

impl Verified {
    fn print(&self) {
        let Self { acknowledgements, trades } = self;
        print_line("\nChecked:");
        print_line(&format!(
            "  The venue still has all {acknowledgements} acknowledgements, unchanged and exactly once."
        ));
        print_line(&format!("  In all {trades} trades, the buyer and the seller got the same terms."));
    }
}

/// Reads every session's messages again from `address`, and compares them with what the clients have recorded.
fn verify_streams(flow: &mut Flow, address: SocketAddr) -> Result<Verified, DemoError> {
    trade_enough(flow)?;
    let acknowledgements = flow.totals().acknowledgements;
    let same = flow.reread_streams(address, TIMEOUT).map_err(DemoError::of_clients)?;
    at_least("acknowledgements", acknowledgements, MESSAGES_MIN)?;
    // Each session's account query after login adds a message, so the stream may be longer than what was recorded.
    at_least("acknowledgements replayed", same, acknowledgements)?;
    let trades = flow.check_trades().map_err(DemoError::of_clients)?;
    at_least("trades", trades, TRADES_MIN)?;
    Ok(Verified { acknowledgements, trades })
}

/// Compares the clients' open orders and next sequence numbers with a replayed state.
fn verify_sessions(flow: &Flow, replayed: &Replayed) -> Result<(), DemoError> {
    let compared = audit::compare_sessions(flow, &replayed.machine)?;
    at_least("messages in the state", compared.messages, MESSAGES_MIN)?;
    print_line(&format!("  That state has the {} open orders that the clients expect.", compared.open_orders));
    Ok(())
}

/// Keeps trading if a busy host produced too few messages for verification, then waits for all
/// responses.
fn trade_enough(flow: &mut Flow) -> Result<(), DemoError> {
    let is_short = |totals: &Totals| totals.acknowledgements < MESSAGES_MIN || totals.trades < TRADES_MIN;
    if is_short(&flow.totals()) {
        let mut keep_trading = |totals: &Totals| is_short(totals) && !signals::stop_requested();
        let traded = flow.trade(TIMEOUT, cluster::RATE_PER_S, &mut keep_trading);
        traded.map_err(DemoError::of_clients)?;
    }
    flow.drain(TIMEOUT).map_err(DemoError::of_clients)
}

fn at_least(what: &'static str, compared: u64, least: u64) -> Result<(), DemoError> {
    if compared < least {
        return Err(AuditError::TooFew { what, compared, least }.into());
    }
    Ok(())
}
