//! `lockstep demo`: trades over real sockets, kills the venue, restarts it, and proves that no acknowledged order was
//! lost or repeated.
//!
//! The clients remember what was acknowledged. The venue is a child process, which is ended by SIGKILL; no other
//! process ever gets a signal. The exit code is 1 if a proof fails.

mod bypass;
mod cluster;
pub mod latency;
mod site;
mod upgrade;

use crate::table::Table;
use clap::Args;
use lockstep_api::admin::client::ClientError;
use lockstep_bench::measure::latency::us;
use lockstep_journal::storage::Volatility;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::parse_duration;
use lockstep_runtime::signals;
use lockstep_testkit::audit::{self, AuditError};
use lockstep_testkit::flow::{Flow, FlowError, Totals};
use lockstep_testkit::standby::StandbyError;
use lockstep_testkit::venue::{self, Ended, VenueDir, VenueError, VenueOptions, VenueProcess};
use std::io::{IsTerminal, Write};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use thiserror::Error;

/// Valid durations of the load. The clients keep every message of a run in memory.
const LOAD: RangeInclusive<Duration> = Duration::from_secs(2)..=Duration::from_secs(600);
/// Requests a second over all sessions together.
const RATE_PER_S: u64 = 20_000;
/// The same for `--stay`. It is low, because somebody watches and the clients remember every message.
const STAY_RATE_PER_S: u64 = 50;
const SESSIONS: u32 = 6;
/// The flow is the same in every run. Only the moment of the kill differs.
const SEED: u64 = 20_260_102;
/// Time limit for logins, for catching up and for reading a day again.
const PATIENCE: Duration = Duration::from_secs(60);
/// A proof with fewer messages would show nothing.
const MESSAGES_MIN: u64 = 1_000;
const TRADES_MIN: u64 = 50;

#[derive(Args)]
pub struct DemoArguments {
    /// Duration of the load, before and after the kill together; 2s to 10m
    #[arg(long, value_name = "DURATION", default_value = "6s", value_parser = parse_load)]
    duration: Duration,
    /// New directory for all files [default: demo-TIME in the build's target directory, or in the current directory
    /// for an installed binary]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Also keep the directories of the latency measurements
    #[arg(long)]
    keep: bool,
    /// Keep a venue running with live order flow until Ctrl-C
    #[arg(long)]
    stay: bool,
    /// Run a three-node cluster, kill its leader and fail over
    #[arg(long, conflicts_with_all = ["stay", "keep"])]
    cluster: bool,
    /// Run a three-node cluster, and activate and revert matching features under load
    #[arg(long, conflicts_with_all = ["stay", "keep", "cluster"])]
    upgrade: bool,
    /// Compare kernel bypass with the kernel's network stack on virtual NICs; requires root
    #[arg(long, conflicts_with_all = ["keep", "stay", "cluster", "upgrade"])]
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
    #[error("PROOF FAILED: {0}")]
    Proof(#[from] AuditError),
    #[error("PROOF FAILED: {0}")]
    Clients(FlowError),
    #[error("{what} {}: {error}", path.display())]
    Folder {
        what: &'static str,
        path: PathBuf,
        error: std::io::Error,
    },
    #[error("interrupted; the venue was stopped")]
    Interrupted,
    #[error("virtual network cards: {0}; this part needs root and the command `ip`")]
    Wire(std::io::Error),
    #[error("the venue's admin socket: {0}")]
    Admin(#[from] ClientError),
    #[error(transparent)]
    Site(#[from] StandbyError),
    #[error("PROOF FAILED: {0}")]
    Feature(String),
}

impl DemoError {
    /// If the clients' records contradict the venue, a proof has failed. Other errors come from the environment.
    fn of_clients(error: FlowError) -> Self {
        match error {
            FlowError::Venue(_) | FlowError::Trade { .. } | FlowError::Timeout { .. } => {
                Self::Clients(error)
            }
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
    let path = venue::create_run_dir(arguments.dir.as_deref(), "demo");
    let failed = |e: DemoError| Fatal::new(ExitCode::CheckFailed, format!("demo: {e}"));
    let path = path.map_err(|error| failed(error.into()))?;
    say(&format!("everything is in {}", path.display()));
    let result = match (arguments.cluster, arguments.bypass) {
        _ if arguments.upgrade => upgrade::run(&binary, &path, arguments),
        (true, _) => cluster::run(&binary, &path, arguments),
        (_, true) => bypass::run(&binary, &path, arguments.duration),
        _ => Demo::new(&binary, &path, arguments).and_then(|demo| demo.run()),
    };
    if let Err(error) = &result
        && !matches!(error, DemoError::Interrupted)
    {
        say(&format!(
            "journal, configuration and log stay in {}",
            path.display()
        ));
    }
    result.map_err(failed)
}

/// Prints text. Standard output may be a pipe whose reader has gone, which is no error.
fn say(text: &str) {
    let mut out = std::io::stdout().lock();
    let _ = writeln!(out, "{text}").and_then(|()| out.flush());
}

/// A log buffer in memory, if the machine has a place for it. It is removed however the demo ends.
#[derive(Debug)]
struct LogBufferPlace(PathBuf);

impl LogBufferPlace {
    fn new(path: &Path, name: &str) -> Self {
        let memory = Path::new("/dev/shm");
        let file = format!("lockstep-demo-{}-{name}.log", std::process::id());
        Self(if memory.is_dir() {
            memory.join(file)
        } else {
            path.join(file)
        })
    }
}

impl Drop for LogBufferPlace {
    fn drop(&mut self) {
        // A clean stop has already removed it.
        let _ = std::fs::remove_file(&self.0);
    }
}

struct Demo<'a> {
    binary: &'a Path,
    path: &'a Path,
    keep: bool,
    stay: bool,
    load: Duration,
    allow_volatile: bool,
    folder: VenueDir,
    // It must be dropped after the process that uses it, which `Demo::run` owns.
    _log_buffer: LogBufferPlace,
}

impl<'a> Demo<'a> {
    fn new(binary: &'a Path, path: &'a Path, arguments: &DemoArguments) -> Result<Self, DemoError> {
        let what = "cannot look at";
        let volatility = Volatility::of(path).map_err(|error| DemoError::Folder {
            what,
            path: path.to_owned(),
            error,
        })?;
        let allow_volatile = volatility != Volatility::Durable;
        if let Volatility::Volatile(file_system) = volatility {
            say(&format!(
                "note: this folder is on {file_system}, which loses its content in a power failure; so `durable` \
                 is no safer than `local` here"
            ));
        }
        let log_buffer = LogBufferPlace::new(path, "venue");
        let plan = VenueOptions {
            sessions: SESSIONS,
            symbols: ["AAPL", "AMZN", "GOOG", "INTC", "MSFT"]
                .map(str::to_owned)
                .into(),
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
            keep: arguments.keep,
            stay: arguments.stay,
            load: arguments.duration,
            allow_volatile,
            folder: VenueDir::create(path, plan)?,
            _log_buffer: log_buffer,
        })
    }

    fn run(mut self) -> Result<(), DemoError> {
        venue::format(self.binary, &self.folder)?;
        let mut flow = Flow::new(&self.folder, SEED).map_err(DemoError::of_clients)?;
        flow.stop_when(signals::stop_requested);
        for policy in ["durable", "local"] {
            self.crash(&mut flow, policy)?;
        }
        let ended = self.restart_and_trade(&mut flow)?;
        self.prove(&flow, &ended)?;
        self.latency();
        self.files();
        match self.stay {
            true => self.trade_on(&mut flow),
            false => Ok(()),
        }
    }

    /// Trades with the venue until somebody ends it.
    fn trade_on(&mut self, flow: &mut Flow) -> Result<(), DemoError> {
        let venue = self.start("durable")?;
        self.connect(flow, &venue)?;
        say(&format!(
            "the venue trades until you press Ctrl-C; to see its book, run this in another terminal:\n  {} admin --config {} show book AAPL",
            self.binary.display(),
            self.folder.config().display()
        ));
        while !signals::stop_requested() {
            flow.trade(Duration::from_secs(60), STAY_RATE_PER_S, &mut |_| {
                !signals::stop_requested()
            })
            .map_err(DemoError::of_clients)?;
        }
        venue.stop()?;
        say("the venue has stopped cleanly");
        Ok(())
    }

    /// Starts the venue and ends it with SIGKILL in the middle of the load.
    fn crash(&mut self, flow: &mut Flow, policy: &'static str) -> Result<(), DemoError> {
        let venue = self.start(policy)?;
        self.connect(flow, &venue)?;
        let begun = Instant::now();
        let kill_at = self.load * 2 / 5;
        let mut venue = Some(venue);
        let mut killed = None;
        let mut progress = Progress::new(flow.totals());
        let traded = flow.trade(self.load, RATE_PER_S, &mut |sums| {
            progress.show(sums);
            if begun.elapsed() >= kill_at
                && let Some(venue) = venue.take()
            {
                killed = Some(venue.kill());
            }
            !signals::stop_requested()
        });
        progress.end();
        traded.map_err(DemoError::of_clients)?;
        if signals::stop_requested() {
            return Err(DemoError::Interrupted);
        }
        // A busy host may not have run this process between the time for the kill and the end of the load.
        if let Some(ended) = killed.or_else(|| venue.map(VenueProcess::kill)) {
            ended?;
        }
        flow.wait_down(PATIENCE).map_err(DemoError::of_clients)?;
        let sums = flow.totals();
        say(&format!(
            "  SIGKILL under load: clients have received {} acknowledgements, {} requests have no answer yet",
            sums.acknowledgements, sums.unanswered
        ));
        Ok(())
    }

    /// Starts the venue again: sends unanswered requests again, reads the whole day again, and stops cleanly.
    fn restart_and_trade(&mut self, flow: &mut Flow) -> Result<Ended, DemoError> {
        let venue = self.start("durable")?;
        self.connect(flow, &venue)?;
        let mut progress = Progress::new(flow.totals());
        let traded = flow.trade(self.load / 5, RATE_PER_S, &mut |sums| {
            progress.show(sums);
            !signals::stop_requested()
        });
        progress.end();
        traded.map_err(DemoError::of_clients)?;
        if signals::stop_requested() {
            return Err(DemoError::Interrupted);
        }
        trade_enough(flow)?;
        let remembered = flow.totals().acknowledgements;
        let same = flow
            .reread_streams(venue.address, PATIENCE)
            .map_err(DemoError::of_clients)?;
        say("proof");
        at_least("acknowledgements", remembered, MESSAGES_MIN)?;
        // After the login, each session's query adds one message, so there may be more messages than were remembered.
        at_least("acknowledgements received again", same, remembered)?;
        say(&format!(
            "  clients received the whole day again from message 1: all {remembered} acknowledgements are there, \
             unchanged, exactly once and without gaps"
        ));
        let trades = flow.check_trades().map_err(DemoError::of_clients)?;
        at_least("trades", trades, TRADES_MIN)?;
        say(&format!(
            "  each of {trades} trades was reported to one buyer and one seller with the same data"
        ));
        flow.log_out(PATIENCE).map_err(DemoError::of_clients)?;
        Ok(venue.stop()?)
    }

    /// Compares the final state as known to the clients, to the node and to an independent replay.
    fn prove(&self, flow: &Flow, ended: &Ended) -> Result<(), DemoError> {
        if !ended.status.success() {
            let (status, log) = (ended.status, ended.log.clone());
            return Err(VenueError::Ended { status, log }.into());
        }
        let begun = Instant::now();
        let replayed = audit::replay(&self.folder.journal())?;
        let elapsed = begun.elapsed();
        audit::compare_hashes(ended.state(), &replayed)?;
        let apart = audit::replay_in_child(self.binary, &self.folder.data())?;
        audit::compare_hashes(Some(apart), &replayed)?;
        say(&format!(
            "  the venue's state hash is the same as that of an independent replay: {} at sequence {}\n  \
             (`lockstep journal replay` in its own process; {} records in {} batches replayed in {} ms, {} digests in the log compared)",
            replayed.hash(),
            replayed.sequence(),
            replayed.records,
            replayed.batches,
            elapsed.as_millis(),
            replayed.digests_compared
        ));
        let compared = audit::compare_sessions(flow, &replayed.machine)?;
        at_least("messages in the state", compared.messages, MESSAGES_MIN)?;
        say(&format!(
            "  the state agrees with everything that {} sessions received: {} open orders with their terms, and \
             the next numbers after {} messages",
            compared.sessions, compared.open_orders, compared.messages
        ));
        Ok(())
    }

    /// Prints the latency table. If the machine cannot measure it, the proof is still valid.
    fn latency(&self) {
        let cores = latency::Cores::of_this_machine();
        say(&format!(
            "latency of one order at a time, {}, µs",
            cores.describe()
        ));
        let header = ["policy", "driver", "orders/s", "p50", "p99", "p99.9", "max"];
        let mut table = Table::new(header).align_numbers();
        for policy in ["durable", "local"] {
            let path = self.path.join(format!("latency-{policy}"));
            let place = LogBufferPlace::new(&path, policy);
            let row = std::fs::create_dir(&path)
                .map_err(|error| VenueError::File {
                    what: "make",
                    path: path.clone(),
                    error,
                })
                .map_err(latency::LatencyError::from)
                .and_then(|()| {
                    let log_buffer = place.0.clone();
                    latency::measure(
                        self.binary,
                        &path,
                        policy,
                        cores,
                        log_buffer,
                        self.allow_volatile,
                    )
                });
            match row {
                Ok(row) => table.row(table_row(&row)),
                Err(error) => say(&format!("  {policy} not measured: {error}")),
            }
            if !self.keep {
                let _ = std::fs::remove_dir_all(&path);
            }
        }
        say_table(&table);
        if cfg!(debug_assertions) {
            say(
                "  (this build is not optimised; `cargo run --release -- demo` gives realistic figures)",
            );
        }
    }

    fn files(&self) {
        say(&format!(
            "files in {}\n  venue.toml     configuration (users T1 to T{SESSIONS}, password {})\n  \
             data/journal   the log; `lockstep journal inspect | verify | replay`\n  data/streams   all messages to each session\n  \
             data/counters  `lockstep counters FILE`\n  serve.log      the venue's log",
            self.path.display(),
            self.folder.password
        ));
    }

    fn start(&mut self, policy: &'static str) -> Result<VenueProcess, DemoError> {
        self.folder.plan.policy = policy;
        self.folder.write_config()?;
        let begun = Instant::now();
        let venue = VenueProcess::start(self.binary, &self.folder)?;
        for line in venue
            .lines()
            .iter()
            .filter(|line| line.starts_with("recover"))
        {
            say(&format!("  {line}"));
        }
        say(&format!(
            "venue under `{policy}`, process {}, on {} ({}), ready after {} ms",
            venue.id(),
            venue.address,
            venue.driver,
            begun.elapsed().as_millis()
        ));
        Ok(venue)
    }

    fn connect(&self, flow: &mut Flow, venue: &VenueProcess) -> Result<(), DemoError> {
        let before = flow.totals();
        flow.connect(venue.address, PATIENCE)
            .map_err(DemoError::of_clients)?;
        let after = flow.totals();
        let missed = after.acknowledgements - before.acknowledgements;
        say(&format!(
            "  {SESSIONS} sessions logged in again: received {missed} missed messages, sent {} unanswered \
             requests again",
            after.resent - before.resent
        ));
        Ok(())
    }
}

/// Trades on if a busy host has done too little for a proof in the planned time, and waits for all responses.
fn trade_enough(flow: &mut Flow) -> Result<(), DemoError> {
    let is_short = |sums: &Totals| sums.acknowledgements < MESSAGES_MIN || sums.trades < TRADES_MIN;
    if is_short(&flow.totals()) {
        let mut goes_on = |sums: &Totals| is_short(sums) && !signals::stop_requested();
        let traded = flow.trade(PATIENCE, cluster::RATE_PER_S, &mut goes_on);
        traded.map_err(DemoError::of_clients)?;
    }
    flow.settle(PATIENCE).map_err(DemoError::of_clients)
}

fn at_least(what: &'static str, compared: u64, least: u64) -> Result<(), DemoError> {
    if compared < least {
        return Err(AuditError::TooFew {
            what,
            compared,
            least,
        }
        .into());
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

fn say_table(table: &Table) {
    for line in table.to_string().lines() {
        say(&format!("  {line}"));
    }
}

/// Shows progress: one line that is overwritten on a terminal, otherwise one line a second.
struct Progress {
    begun: Instant,
    shown: Instant,
    period: Duration,
    is_terminal: bool,
    before: Totals,
}

impl Progress {
    fn new(before: Totals) -> Self {
        let is_terminal = std::io::stdout().is_terminal();
        let period = Duration::from_millis(if is_terminal { 100 } else { 1000 });
        let now = Instant::now();
        Self {
            begun: now,
            shown: now,
            period,
            is_terminal,
            before,
        }
    }

    fn show(&mut self, sums: &Totals) {
        if self.shown.elapsed() < self.period {
            return;
        }
        self.shown = Instant::now();
        let ms = (self.begun.elapsed().as_millis() as u64).max(1);
        let line = format!(
            "  {:>5}.{} s  {} orders  {} trades  {} acknowledgements  {} requests/s",
            ms / 1000,
            ms % 1000 / 100,
            sums.orders,
            sums.trades,
            sums.acknowledgements,
            (sums.requests - self.before.requests) * 1000 / ms
        );
        if self.is_terminal {
            let mut out = std::io::stdout().lock();
            let _ = write!(out, "\r{line}").and_then(|()| out.flush());
        } else {
            say(&line);
        }
    }

    fn end(&self) {
        if self.is_terminal {
            say("");
        }
    }
}
