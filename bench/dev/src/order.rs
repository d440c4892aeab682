//! `lockstep-dev bench order` and `echo`: the load of `lockstep bench order`, with an echo server as its baseline and
//! with the counters of a venue on the same host.

use anyhow::Result;
use clap::Args;
use lockstep_bench::echo::EchoOptions;
use lockstep_bench::load::baseline::{Subject, against_baseline, run_baseline};
use lockstep_bench::load::options::LoadOptions;
use lockstep_bench::measure::thread::Idle;
use lockstep_bench::runner::options::parse_login;
use lockstep_bench::runner::{Output, Verdict};
use lockstep_bench_cli::args::{self, LoadArgs};
use lockstep_bench_cli::order as shipped;
use lockstep_net::{DriverKind, Limits};
use lockstep_runtime::process::signals;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

/// The echo server for the comparison.
#[derive(Clone, Debug, Args)]
struct ServerArgs {
    /// Core of the echo server.
    #[arg(long, value_name = "CORE")]
    server_core: Option<usize>,
    /// Idle strategy of the echo server.
    #[arg(long, value_name = "IDLE", value_enum, default_value_t = Idle::Spin)]
    server_idle: Idle,
}

#[derive(Clone, Debug, Args)]
#[group(id = "developer")]
pub struct OrderArgs {
    #[command(flatten)]
    order: args::OrderArgs,
    /// The venue's acknowledgement policy, for the report.
    #[arg(long, default_value = "not stated")]
    policy: String,
    /// The venue's thread layout, for the report.
    #[arg(long, value_name = "TEXT", default_value = "not stated")]
    server_layout: String,
    /// The venue's metrics file (/dev/shm/lockstep-*.metrics), to report its counters for the measurement.
    #[arg(long, value_name = "FILE")]
    counters: Option<PathBuf>,
    /// Number of rounds in which venue and echo server are interleaved; 0 measures only the venue.
    #[arg(long, value_name = "N", default_value_t = 0, conflicts_with = "sweep")]
    baseline_rounds: usize,
    /// Number of additional open-loop runs at half of the venue's median throughput.
    #[arg(long, value_name = "N", default_value_t = 0, requires_all = ["baseline_rounds", "in_flight"])]
    half_rounds: usize,
    /// Process id of the venue, which is stopped (SIGSTOP) while the echo server is measured.
    #[arg(long, value_name = "PID")]
    venue_pid: Option<u32>,
    #[command(flatten)]
    server: ServerArgs,
}

#[derive(Clone, Debug, Args)]
pub struct EchoArgs {
    /// Sessions that send.
    #[arg(long, value_name = "N", default_value_t = 1)]
    sessions: usize,
    /// Sessions that only stay logged in.
    #[arg(long, value_name = "N", default_value_t = 0)]
    idle_sessions: usize,
    #[command(flatten)]
    server: ServerArgs,
    #[command(flatten)]
    load: LoadArgs,
}

impl ServerArgs {
    fn options(&self, driver: DriverKind, sessions: usize) -> EchoOptions {
        EchoOptions {
            address: SocketAddr::from(([127, 0, 0, 1], 0)),
            driver,
            core: self.server_core,
            idle: self.server_idle,
            limits: Limits { connections_max: u32::try_from(sessions.max(1)).unwrap_or(u32::MAX), ..Limits::default() },
        }
    }
}

pub fn order(args: &OrderArgs, out: &mut Output<'_>) -> Result<Verdict> {
    let load = &args.order.load;
    let options = LoadOptions {
        policy: args.policy.clone(),
        server_layout: args.server_layout.clone(),
        counters: args.counters.clone(),
        venue_pid: args.venue_pid,
        ..shipped::options(&args.order)?
    };
    if args.baseline_rounds == 0 {
        return shipped::order(&options, load, out);
    }
    let echo = args.server.options(load.driver, options.logins.len() + options.idle_logins.len());
    let mut switch_to = |subject| signal_venue(args.venue_pid, subject);
    let mut report = against_baseline(&options, &echo, args.baseline_rounds, &mut switch_to)?;
    if args.half_rounds > 0 {
        report.add_half(&options, args.half_rounds)?;
    }
    shipped::finish("order-baseline", &report, load, out)
}

pub fn echo(args: &EchoArgs, out: &mut Output<'_>) -> Result<Verdict> {
    let login = |number: usize| parse_login(&format!("E{number}:ECHO")).unwrap_or_else(|_| unreachable!("legal"));
    let sessions = args.sessions.min(99_999);
    let idle = args.idle_sessions.min(99_999);
    let logins = (0..sessions).map(login).collect();
    let idle_logins = (sessions..sessions + idle).map(login).collect();
    let nowhere = SocketAddr::from(([127, 0, 0, 1], 0));
    let options = LoadOptions { markets: args.load.markets(&[])?, ..args.load.options(nowhere, logins, idle_logins) };
    let server = args.server.options(args.load.driver, sessions + idle);
    // Each step of a sweep starts its own server: one with a low connection limit may not yet have detected that the
    // previous step's connections are closed.
    shipped::measure("echo", &options, &args.load, out, &mut |options| run_baseline(options, &server))
}

/// Suspends the venue while the echo server is measured, and resumes it afterwards.
fn signal_venue(venue: Option<u32>, subject: Subject) -> io::Result<()> {
    match (venue, subject) {
        (None, _) => Ok(()),
        (Some(process), Subject::Venue) => signals::thaw(process),
        (Some(process), Subject::Baseline) => signals::freeze(process),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Arguments, run};
    use clap::Parser;

    fn parse(line: &str) -> Arguments {
        Arguments::parse_from(std::iter::once("bench").chain(line.split_whitespace()))
    }

    /// Checks only the content of the files, not whether the run was valid.
    #[test]
    fn run_writes_html_report_and_interval_log() {
        let directory = tempfile::tempdir().expect("temporary directory");
        let path = |name: &str| directory.path().join(name);
        let line = format!(
            "echo --sessions 3 --rate 2000 --profile bursts:10 --warm-up 20ms --duration 200ms --idle park \
         --server-idle park --html {} --hlog {}",
            path("run.html").display(),
            path("run.hlog").display()
        );
        run(&parse(&line), &mut Vec::new()).expect("run");
        let log = std::fs::read_to_string(path("run.hlog")).expect("written");
        let lines = log.lines().filter(|line| line.contains("HISTFAAA"));
        assert_eq!(lines.count(), 20, "{log}");
        let page = std::fs::read_to_string(path("run.html")).expect("written");
        assert_page(&page);
        assert!(page.contains("in bursts of 10"), "{page}");
    }

    /// Checks that the page is complete, has four charts with content, and needs no other files or scripts.
    fn assert_page(page: &str) {
        assert!(page.starts_with("<!DOCTYPE html>") && page.ends_with("</html>\n"));
        assert_eq!(page.matches("<svg ").count(), 4);
        for chart in page.split("<svg ").skip(1) {
            // The legend has one mark in the first series' colour. Any other is data.
            assert!(chart.matches("#1F5FA8").count() > 1, "an empty chart: {chart}");
        }
        let foreign = page.replace("http://www.w3.org/2000/svg", "");
        for word in ["http", "<script", "<link", "<img", "src=", "url(", "@import"] {
            assert!(!foreign.contains(word), "the page refers to {word}");
        }
    }

    /// Regression: on a busy machine, a sweep over one echo server ended in a connection reset. The
    /// server allowed one connection, and had not yet detected that the previous step's was closed.
    #[test]
    fn a_sweep_from_the_command_line() {
        let directory = tempfile::tempdir().expect("temporary directory");
        let path = |name: &str| directory.path().join(name);
        let line = format!(
            "echo --sweep 200:450 --warm-up 20ms --duration 100ms --idle park --server-idle park --json --html {}",
            path("sweep.html").display()
        );
        let mut out = Vec::new();
        let verdict = run(&parse(&line), &mut out).expect("run");
        let report: serde_json::Value = serde_json::from_slice(&out).expect("one JSON object");
        // The later steps depend on the host. `calibration.rs` tests them in simulated time.
        assert_eq!(report["steps"][0]["offered_per_s"], 200);
        assert!(verdict == Verdict::Invalid || report["knee_per_s"].as_u64() > Some(0), "{report}");
        assert_page(&std::fs::read_to_string(path("sweep.html")).expect("written"));
    }

    #[test]
    fn an_echo_run_from_the_command_line_is_complete() {
        let directory = tempfile::tempdir().expect("temporary directory");
        let prefix = directory.path().join("baseline");
        let line = format!(
            "echo --sessions 2 --idle-sessions 1 --rate 1000 --warm-up 20ms --duration 100ms --idle park \
         --server-idle park --json --hgrm {}",
            prefix.display()
        );
        // Whether the run is valid depends on the machine's other load. It must run and write its files.
        let mut out = Vec::new();
        run(&parse(&line), &mut out).expect("run");
        let report: serde_json::Value = serde_json::from_slice(&out).expect("one JSON object");
        assert_eq!(report["counts"]["sent"], 120);
        assert_eq!(report["idle_sessions"], 1);
        assert!(directory.path().join("baseline-all.hgrm").exists());
    }

    #[test]
    fn a_venue_that_cannot_be_stopped_is_an_error() {
        assert!(signal_venue(None, Subject::Baseline).is_ok());
        // Process ids are always far below this one.
        assert!(signal_venue(Some(1 << 30), Subject::Baseline).is_err());
    }
}
