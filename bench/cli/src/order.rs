//! `bench order`: measures a running venue under OUCH load.

use super::args::{LoadArgs, OrderArgs};
use crate::html::{Page, page};
use anyhow::{Result, anyhow};
use lockstep_bench::load::options::LoadOptions;
use lockstep_bench::load::report::LoadOutcome;
use lockstep_bench::load::run::run as run_load;
use lockstep_bench::load::sweep::sweep;
use lockstep_bench::load::terms;
use lockstep_bench::runner::{Output, Verdict, file_error, progress};
use lockstep_runtime::process::signals;

/// Asks the venue for the units of its instruments, and returns the load of these arguments.
pub fn options(args: &OrderArgs) -> Result<LoadOptions> {
    let pattern_error = |error| anyhow!("--login-pattern: {error}");
    let senders = args.senders().map_err(pattern_error)?;
    let idle = args.idle().map_err(pattern_error)?;
    let mut options = args.load.options(args.addresses[0], senders, idle);
    options.other_addresses = args.addresses[1..].to_vec();
    let symbols = Vec::from_iter(args.load.symbols.iter().map(|symbol| symbol.0));
    options.markets = args.load.markets(&terms::query(&options, &symbols)?)?;
    Ok(options)
}

/// Measures the venue of `options`. Ctrl-C ends the measurement, cancels the load's orders and prints the results so
/// far.
pub fn order(options: &LoadOptions, args: &LoadArgs, out: &mut Output<'_>) -> Result<Verdict> {
    signals::install()?;
    signals::stop_on_hangup()?;
    measure("order", options, args, out, &mut |options| Ok(run_load(options)?))
}

/// Runs the load once, or a sweep of it, and writes the report of the bench `name`.
pub fn measure(
    name: &str,
    options: &LoadOptions,
    args: &LoadArgs,
    out: &mut Output<'_>,
    run: &mut dyn FnMut(&LoadOptions) -> Result<LoadOutcome>,
) -> Result<Verdict> {
    if let Some(range) = args.sweep {
        let report = sweep(options, range, &mut |options| run(options).map(|outcome| outcome.report))?;
        return finish(&format!("{name}-sweep"), &report, args, out);
    }
    progress::status(format!("measuring for {:?} after a warm-up of {:?}", options.duration, options.warm_up));
    let outcome = run(options)?;
    if let Some(prefix) = &args.hgrm {
        outcome.write_hgrm_files(prefix).map_err(file_error(prefix))?;
    }
    if let Some(path) = &args.hlog {
        outcome.write_hlog_file(path).map_err(file_error(path))?;
    }
    finish(name, &outcome.report, args, out)
}

/// Writes the report, and its HTML page if that was requested.
pub fn finish(name: &str, report: &impl Page, args: &LoadArgs, out: &mut Output<'_>) -> Result<Verdict> {
    if let Some(path) = &args.html {
        std::fs::write(path, page(name, report)?).map_err(file_error(path))?;
    }
    out.report(name, report)
}
