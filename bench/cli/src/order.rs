//! `bench order` and `bench echo`: the same load on a venue and on the echo server.

use super::args::{EchoArgs, LoadArgs, OrderArgs};
use crate::html::{Page, page};
use anyhow::{Result, anyhow, ensure};
use lockstep_bench::load::baseline::{Subject, against_baseline, run_baseline};
use lockstep_bench::load::options::LoadOptions;
use lockstep_bench::load::report::LoadOutcome;
use lockstep_bench::load::run::run as run_load;
use lockstep_bench::load::sweep::sweep;
use lockstep_bench::load::terms;
use lockstep_bench::runner::options::parse_login;
use lockstep_bench::runner::{Output, Verdict, file_error, progress};
use lockstep_runtime::process::signals;
use std::io;
use std::net::SocketAddr;

pub(super) fn order(args: &OrderArgs, out: &mut Output<'_>) -> Result<Verdict> {
    let pattern_error = |error| anyhow!("--login-pattern: {error}");
    let senders = args.senders().map_err(pattern_error)?;
    let idle = args.idle().map_err(pattern_error)?;
    let mut options = args.load.options(args.addresses[0], senders, idle);
    options.other_addresses = args.addresses[1..].to_vec();
    options.policy.clone_from(&args.policy);
    options.server_layout.clone_from(&args.server_layout);
    options.counters.clone_from(&args.counters);
    options.venue_pid = args.venue_pid;
    let symbols = Vec::from_iter(args.load.symbols.iter().map(|symbol| symbol.0));
    options.markets = args.load.markets(&terms::query(&options, &symbols)?)?;
    if args.baseline_rounds == 0 {
        // Ctrl-C now ends the measurement, cancels the load's orders and prints the results so far.
        signals::install()?;
        signals::stop_on_hangup()?;
    }
    if let Some(range) = args.load.sweep {
        ensure!(args.baseline_rounds == 0, "--sweep measures one server: omit --baseline-rounds");
        let report = sweep(&options, range, &mut |options| run_load(options).map(|outcome| outcome.report))?;
        return finish("order-sweep", &report, &args.load, out);
    }
    if args.baseline_rounds > 0 {
        let sessions = options.logins.len() + options.idle_logins.len();
        let echo = args.server.options(args.load.driver, sessions);
        let mut switch_to = |subject| signal_venue(args.venue_pid, subject);
        let mut report = against_baseline(&options, &echo, args.baseline_rounds, &mut switch_to)?;
        if args.half_rounds > 0 {
            report.add_half(&options, args.half_rounds)?;
        }
        return finish("order-baseline", &report, &args.load, out);
    }
    show_status(&options);
    finish_single("order", &run_load(&options)?, &args.load, out)
}

pub(super) fn echo(args: &EchoArgs, out: &mut Output<'_>) -> Result<Verdict> {
    let login = |number: usize| parse_login(&format!("E{number}:ECHO")).unwrap_or_else(|_| unreachable!("legal"));
    let sessions = args.sessions.min(99_999);
    let idle = args.idle_sessions.min(99_999);
    let logins = (0..sessions).map(login).collect();
    let idle_logins = (sessions..sessions + idle).map(login).collect();
    let nowhere = SocketAddr::from(([127, 0, 0, 1], 0));
    let options = LoadOptions { markets: args.load.markets(&[])?, ..args.load.options(nowhere, logins, idle_logins) };
    let server = args.server.options(args.load.driver, sessions + idle);
    if let Some(range) = args.load.sweep {
        // Each step starts its own server: one with a low connection limit may not yet have
        // detected that the previous step's connections are closed.
        let report =
            sweep(&options, range, &mut |options| run_baseline(options, &server).map(|outcome| outcome.report))?;
        return finish("echo-sweep", &report, &args.load, out);
    }
    show_status(&options);
    finish_single("echo", &run_baseline(&options, &server)?, &args.load, out)
}

fn show_status(options: &LoadOptions) {
    progress::status(format!("measuring for {:?} after a warm-up of {:?}", options.duration, options.warm_up));
}

/// Writes the raw histograms, which only a single run has, and then the report.
fn finish_single(name: &str, outcome: &LoadOutcome, args: &LoadArgs, out: &mut Output<'_>) -> Result<Verdict> {
    if let Some(prefix) = &args.hgrm {
        outcome.write_hgrm_files(prefix).map_err(file_error(prefix))?;
    }
    if let Some(path) = &args.hlog {
        outcome.write_hlog_file(path).map_err(file_error(path))?;
    }
    finish(name, &outcome.report, args, out)
}

fn finish(name: &str, report: &impl Page, args: &LoadArgs, out: &mut Output<'_>) -> Result<Verdict> {
    if let Some(path) = &args.html {
        std::fs::write(path, page(name, report)?).map_err(file_error(path))?;
    }
    out.report(name, report)
}

/// Suspends the venue while the echo server is measured, and resumes it afterwards.
pub(super) fn signal_venue(venue: Option<u32>, subject: Subject) -> io::Result<()> {
    match (venue, subject) {
        (None, _) => Ok(()),
        (Some(process), Subject::Venue) => signals::thaw(process),
        (Some(process), Subject::Baseline) => signals::freeze(process),
    }
}
