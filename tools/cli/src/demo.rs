//! `lockstep demo`: trades over real sockets, kills the venue, restarts it, and verifies that no
//! acknowledged order was lost or duplicated.
//!
//! The clients record every acknowledgement. The venue is a child process, and the only process
//! that receives a signal (SIGKILL). The exit code is 1 if verification fails.

mod bypass;
mod cluster;
pub mod latency;
mod layout;
mod market;
mod output;
mod site;
mod stay;
mod upgrade;

use clap::Args;
use lockstep_api::admin::client::ClientError;
use lockstep_bench::measure::latency::us;
use lockstep_harness::audit::{self, AuditError, Replayed};
use lockstep_harness::flow::{Flow, FlowError, Totals};
use lockstep_harness::process::{Ended, VenueError, VenueProcess};
use lockstep_harness::standby::StandbyError;
use lockstep_journal::storage::Volatility;
use lockstep_order_entry::passwords::LoginCacheFile;
use lockstep_runtime::counters::counters_path;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::Table;
use lockstep_runtime::notation::parse_duration;
use lockstep_runtime::process::signals;
use lockstep_testkit::venue::{self, VenueDir, VenueOptions};
use output::{LOG_NAME, Progress, log_line, print_line, print_table};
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
    /// Duration of the load, before and after the kill together; with --upgrade, between the steps together; 2s to 10m
    #[arg(long, value_name = "DURATION", default_value = "6s", value_parser = parse_load)]
    duration: Duration,
    /// New directory for all files [default: demo-TIME in the build's target directory, or in the current directory
    /// for an installed binary]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Keep the working directory, with the journals and the detailed log; by default it is kept only after a failure
    #[arg(long)]
    keep: bool,
    /// Then run the 24/7 preset with a moving market, all services and a console until Ctrl-C; with --cluster, on three
    /// nodes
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
    let path = lockstep_harness::process::create_run_dir(arguments.dir.as_deref(), "demo");
    let failed = |e: DemoError| Fatal::new(ExitCode::CheckFailed, format!("demo: {e}"));
    let path = path.map_err(|error| failed(error.into()))?;
    output::create_log(&path).map_err(setup)?;
    let result = match (arguments.cluster, arguments.bypass) {
        _ if arguments.upgrade => upgrade::run(&binary, &path, arguments),
        (true, _) => cluster::run(&binary, &path, arguments),
        (_, true) => bypass::run(&binary, &path, arguments.duration),
        _ => Demo::new(&binary, &path, arguments).and_then(|demo| demo.run()),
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
        let removed = std::fs::remove_dir_all(&path);
        removed.map_err(|error| failed(DemoError::Directory { what: "cannot remove", path, error }))?;
        for cache in LoginCacheFile::list(Path::new("/dev/shm")).iter().filter(|cache| !cache.is_wanted()) {
            // A failure is ignored, because the file may belong to another user.
            let _ = std::fs::remove_file(&cache.path);
        }
        print_line("To keep the detailed log and the venue's files, add --keep.");
    }
    result.map_err(failed)
}

/// The paths of a log buffer, in `/dev/shm` if that exists, and of the metrics file beside it. Both are removed on
/// drop.
#[derive(Debug)]
struct TempLogBuffer(PathBuf, PathBuf);

impl TempLogBuffer {
    /// `path` is the directory of the node's configuration.
    fn new(path: &Path, name: &str) -> Self {
        let memory = Path::new("/dev/shm");
        let file = format!("lockstep-demo-{}-{name}.log", std::process::id());
        let log_buffer = if memory.is_dir() { memory } else { path }.join(file);
        let metrics = counters_path(&path.join("data"), Some(&log_buffer));
        Self(log_buffer, metrics)
    }
}

impl Drop for TempLogBuffer {
    fn drop(&mut self) {
        // A clean stop has already removed it.
        let _ = std::fs::remove_file(&self.0);
        let _ = std::fs::remove_file(&self.1);
    }
}

struct Demo<'a> {
    binary: &'a Path,
    path: &'a Path,
    load: Duration,
    allow_volatile: bool,
    directory: VenueDir,
    // It must be dropped after the process that uses it, which `Demo::run` owns.
    _log_buffer: TempLogBuffer,
}

impl<'a> Demo<'a> {
    fn new(binary: &'a Path, path: &'a Path, arguments: &DemoArguments) -> Result<Self, DemoError> {
        let what = "cannot determine the file system of";
        let volatility =
            Volatility::of(path).map_err(|error| DemoError::Directory { what, path: path.to_owned(), error })?;
        let allow_volatile = volatility != Volatility::Durable;
        if let Volatility::Volatile(file_system) = volatility {
            print_line(&format!("Note: the demo's files are on {file_system}, so they never reach a disk."));
        }
        let log_buffer = TempLogBuffer::new(path, "venue");
        let plan = VenueOptions {
            sessions: SESSIONS,
            symbols: ["AAPL", "AMZN", "GOOG", "INTC", "MSFT"].map(str::to_owned).into(),
            more: venue::ONE_THREAD.to_owned(),
            allow_volatile,
            segment_bytes: 16 << 20,
            log_buffer_bytes: 8 << 20,
            log_buffer: Some(log_buffer.0.clone()),
            ..VenueOptions::default()
        };
        Ok(Self {
            binary,
            path,
            load: arguments.duration,
            allow_volatile,
            directory: VenueDir::create(path, plan)?,
            _log_buffer: log_buffer,
        })
    }

    fn run(mut self) -> Result<(), DemoError> {
        print_line(&format!("This demo kills a venue twice while {SESSIONS} clients trade on it.\n"));
        venue::format(self.binary, &self.directory)?;
        let mut flow = self.directory.flow(SEED).map_err(DemoError::of_clients)?;
        flow.stop_when(signals::stop_requested);
        print_line("1. Under the policy `durable`, an order is acknowledged once it is on disk.");
        let venue = self.start(&mut flow, "durable")?;
        self.crash(&mut flow, venue)?;
        let venue = self.restart(&mut flow, "local")?;
        print_line("2. Under the policy `local`, it is acknowledged once it is in shared memory.");
        self.crash(&mut flow, venue)?;
        let venue = self.restart(&mut flow, "durable")?;
        trade(&mut flow, self.load / 5, RATE_PER_S)?;
        verify_streams(&mut flow, venue.address)?.print();
        flow.log_out(TIMEOUT).map_err(DemoError::of_clients)?;
        self.verify_state(&flow, &venue.stop()?)?;
        self.latency();
        print_line("\nResult: passed. No acknowledged order was lost or duplicated.");
        Ok(())
    }

    /// Kills the venue with SIGKILL under load.
    fn crash(&self, flow: &mut Flow, venue: VenueProcess) -> Result<(), DemoError> {
        let started = Instant::now();
        let kill_at = self.load * 2 / 5;
        let mut venue = Some(venue);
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
    fn verify_state(&self, flow: &Flow, ended: &Ended) -> Result<(), DemoError> {
        if !ended.status.success() {
            let status = ended.status;
            let log = ended.log.clone();
            return Err(VenueError::Ended { status, log }.into());
        }
        let started = Instant::now();
        let replayed = audit::replay(&self.directory.journal())?;
        let elapsed = started.elapsed();
        audit::compare_hashes(ended.state(), &replayed)?;
        let in_child = audit::replay_in_child(self.binary, &self.directory.data())?;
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
        verify_sessions(flow, &replayed)
    }

    /// Prints the latency table. A failed measurement does not fail the demo.
    fn latency(&self) {
        let cores = latency::Cores::of_this_machine();
        log_line(cores.describe());
        print_line(&format!("\nRound trip of one order at a time, in microseconds{BUILD_NOTE}:"));
        let header = ["policy", "driver", "orders/s", "p50", "p99", "p99.9", "max"];
        let mut table = Table::new(header).align_numbers();
        let mut rows = Vec::new();
        for policy in ["durable", "local"] {
            let path = self.path.join(format!("latency-{policy}"));
            let temp = TempLogBuffer::new(&path, policy);
            let row = std::fs::create_dir(&path)
                .map_err(|error| VenueError::File { what: "create", path: path.clone(), error })
                .map_err(latency::LatencyError::from)
                .and_then(|()| {
                    let log_buffer = temp.0.clone();
                    latency::measure(self.binary, &path, policy, cores, log_buffer, self.allow_volatile)
                });
            match row {
                Ok(row) => rows.push(row),
                Err(error) => {
                    print_line(&format!("  `{policy}` could not be measured. The detailed log says why."));
                    log_line(&error.to_string());
                }
            }
        }
        rows.iter().for_each(|row| table.row(table_row(row)));
        print_table(&table);
        print_line(&format!("  {}", latency::explain(&rows)));
    }

    /// Starts the venue. The clients log in, and resend the requests that have no response.
    fn start(&mut self, flow: &mut Flow, policy: &'static str) -> Result<VenueProcess, DemoError> {
        self.directory.plan.policy = policy;
        self.directory.write_config()?;
        let venue = self.directory.start(self.binary)?;
        let password = &self.directory.password;
        log_line(&format!("pid {}, policy {policy}, users T1 to T{SESSIONS}, password {password}", venue.id()));
        log_line(&venue.lines().join("\n"));
        flow.connect(venue.address, TIMEOUT).map_err(DemoError::of_clients)?;
        Ok(venue)
    }

    fn restart(&mut self, flow: &mut Flow, policy: &'static str) -> Result<VenueProcess, DemoError> {
        let started = Instant::now();
        let resent = flow.totals().resent;
        let venue = self.start(flow, policy)?;
        print_line(&format!(
            "   It was back after {} ms, and the clients resent {} requests.",
            started.elapsed().as_millis(),
            flow.totals().resent - resent
        ));
        Ok(venue)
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

fn table_row(row: &latency::Row) -> [String; 7] {
    let s = &row.summary;
    [
        row.policy.to_string(),
        row.driver.to_string(),
        row.per_s.to_string(),
        us(s.p50),
        us(s.p99),
        us(s.p99_9),
        us(s.max),
    ]
}
