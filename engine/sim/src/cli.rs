//! The command `lockstep-dev sim`.

use crate::invariant::Violation;
use crate::plan::aim::{AIMED_FAULTS, Aim, ClusterCommand};
use crate::plan::fault::FaultKind;
use crate::plan::run::{Run, Seed, Summary};
use crate::plan::scenario::{SCENARIOS, Scenario};
use crate::runner::simulate;
use crate::shrink;
use crate::trace::{Seconds, Trace};
use clap::Args;
use clap::builder::PossibleValuesParser;
use lockstep_runtime::notation::parse_duration;
use std::fmt;
use std::io::{self, Write};
use std::time::{Duration, Instant};

/// The most seeds that are added to the requested ones until every required fault has fired. The
/// rarest fault fires in more than a tenth of the runs, so the chance of a false failure is below
/// 10^-9.
const EXTRA_SEEDS_MAX: u64 = 200;
/// In a batch of at least this many seeds, each aimed fault must hit each step of each cluster
/// command.
const ALL_AIMS_SEEDS_MIN: u64 = 400;

/// Why the command failed.
#[derive(Debug)]
pub enum Failure {
    /// The output has the explanation.
    Violated,
    /// Every invariant held, but these faults never fired in `runs` runs.
    NeverFired {
        faults: Vec<String>,
        runs: u64,
    },
    /// This build cannot inject a fault of the scenario.
    Unavailable(FaultKind),
    Io(io::Error),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Violated => write!(f, "an invariant was violated; see above"),
            Self::NeverFired { faults, runs } => write!(
                f,
                "these faults of the scenario never fired in {runs} runs, so nothing has tested them: {}. Raise --duration, or leave \
                 them out with --disable. If the runs had the default length, the fault injection is broken",
                faults.join(", ")
            ),
            Self::Unavailable(fault) => write!(
                f,
                "this binary cannot inject the fault `{0}`, which needs a build with debug assertions. Run `cargo run --profile sim \
                 -- sim …` in the source tree, or leave it out with `--disable {0}`",
                fault.name()
            ),
            Self::Io(error) => error.fmt(f),
        }
    }
}

fn names(faults: &[FaultKind], aims: &[Aim], events: &[&str]) -> Vec<String> {
    let faults = faults.iter().map(|fault| fault.name());
    let names = faults.chain(events.iter().copied()).map(str::to_owned);
    names.chain(aims.iter().map(Aim::to_string)).collect()
}

/// What must happen to the connections through gateways in a batch of `seeds` runs, and has not happened yet.
fn missing_gateway_events(run: &Run, seeds: u64, total: &Summary) -> Vec<&'static str> {
    let needs_resumes = run.scenario.has_gateways && seeds > 1;
    let has_rolls = run.scenario.has_gateways && run.scenario.days_min > 0;
    let has_outages = has_rolls && !run.without.contains(&FaultKind::RollCrash);
    let kinds = [
        (needs_resumes && total.resumes == 0).then_some("a gateway's resume"),
        (needs_resumes && total.stale_requests == 0).then_some("a stale request"),
        (has_rolls && total.rolls_with_link == 0).then_some("a roll while a gateway has a link"),
        (has_outages && total.rolls_in_outage == 0).then_some("a roll during a gateway's outage"),
    ];
    kinds.into_iter().flatten().collect()
}

fn scenario_names() -> PossibleValuesParser {
    let value = |s: &Scenario| clap::builder::PossibleValue::new(s.name).help(s.about);
    SCENARIOS.iter().map(value).collect::<Vec<_>>().into()
}

fn fault_names() -> PossibleValuesParser {
    let value = |t: &FaultKind| clap::builder::PossibleValue::new(t.name()).help(t.text());
    FaultKind::ALL.iter().map(value).collect::<Vec<_>>().into()
}

#[derive(Args, Clone, Debug)]
pub struct SimArguments {
    /// Seed; the same seed gives the same run on every machine
    #[arg(long, default_value = "1")]
    pub seed: Seed,
    /// Number of consecutive seeds to run; stops at the first violation, and continues until every fault has fired
    #[arg(long, default_value_t = 1, value_name = "N")]
    pub seeds: u64,
    /// Simulated time with fault injection, rounded down to milliseconds
    #[arg(long, default_value = "60s", value_name = "DURATION", value_parser = parse_duration)]
    pub duration: u64,
    /// Scenario, which selects the faults to inject
    #[arg(long, default_value = SCENARIOS[0].name, value_name = "NAME", value_parser = scenario_names())]
    pub scenario: String,
    /// Do not inject this fault; can be repeated
    #[arg(long, value_name = "FAULT", value_parser = fault_names())]
    pub disable: Vec<String>,
    /// After a violation, search for a shorter run with fewer faults that violates the same invariant
    #[arg(long)]
    pub shrink: bool,
    /// Report the simulator's speed and coverage
    #[arg(long)]
    pub report: bool,
    /// Print the last events even if no invariant was violated
    #[arg(long)]
    pub events: bool,
    /// Print every event as it happens
    #[arg(long)]
    pub trace: bool,
}

impl SimArguments {
    fn run(&self, seed: u64) -> Run {
        Run {
            seed,
            ticks: self.duration / 1_000_000,
            // The parser knows all names.
            scenario: Scenario::named(&self.scenario).unwrap_or(&SCENARIOS[0]),
            without: self.disable.iter().filter_map(|name| FaultKind::named(name)).collect(),
        }
    }
}

/// Runs the requested seeds, and further ones until every required fault has fired. `command_line` is
/// the command line that starts this command again.
pub fn run(arguments: &SimArguments, command_line: &[String], out: &mut dyn Write) -> Result<(), Failure> {
    let begun = (Instant::now(), processor_time());
    let first = arguments.run(arguments.seed.0);
    let mut faults = first.scenario.faults.iter();
    if let Some(fault) = faults.find(|f| !f.is_available() && !first.without.contains(f)) {
        return Err(Failure::Unavailable(*fault));
    }
    let mut missing = match arguments.seeds {
        1 => first.scenario.essential.to_vec(),
        _ => first.scenario.faults.iter().copied().chain(first.scenario.gateway_faults()).collect(),
    };
    missing.retain(|fault| !first.without.contains(fault));
    let mut missing_aims = Aim::all(&missing);
    missing_aims.retain(|_| arguments.seeds >= ALL_AIMS_SEEDS_MIN);
    let mut total = Summary::default();
    let mut runs = 0_u64;
    loop {
        let names = names(&missing, &missing_aims, &missing_gateway_events(&first, arguments.seeds, &total));
        match runs.checked_sub(arguments.seeds) {
            Some(_) if names.is_empty() => break,
            Some(0) => writeln!(out, "not fired yet: {}; running more seeds", names.join(", "))?,
            Some(EXTRA_SEEDS_MAX) => {
                return Err(Failure::NeverFired { faults: names, runs });
            }
            _ => {}
        }
        let summary = run_seed(arguments, first.seed.wrapping_add(runs), command_line, out)?;
        missing.retain(|fault| !summary.fired.contains_key(fault));
        missing_aims.retain(|aim| !summary.aimed.contains_key(aim));
        total.add(&summary);
        runs += 1;
    }
    if arguments.report {
        write!(out, "{}", report(&total, begun))?;
        write_aims(&total, out)?;
        if first.scenario.has_gateways {
            let resumes = total.resumes;
            let stale = total.stale_requests;
            writeln!(out, "gateways: {resumes} resumes, {stale} stale requests")?;
            if first.scenario.days_min > 0 {
                let linked = total.rolls_with_link;
                let unlinked = total.rolls_in_outage;
                writeln!(out, "connections that outlasted a roll: {linked} with a link, {unlinked} during an outage")?;
            }
        }
    }
    Ok(())
}

fn run_seed(
    arguments: &SimArguments,
    seed: u64,
    command_line: &[String],
    out: &mut dyn Write,
) -> Result<Summary, Failure> {
    let run = arguments.run(seed);
    let trace = if arguments.trace { Trace::printing() } else { Trace::default() };
    explain_panics(&run, &trace);
    let simulated = simulate(&run, &trace);
    drop(std::panic::take_hook());
    match simulated {
        Ok(summary) => {
            let seed = Seed(seed);
            let digest = summary.digest;
            let until = Seconds(summary.simulated_ns);
            writeln!(out, "seed {seed}: all invariants hold, {until}, digest {digest:016x}")?;
            if arguments.events {
                write_events(&trace, out)?;
            }
            Ok(summary)
        }
        Err(violation) => {
            out.write_all(explanation(&run, &trace, &violation).as_bytes())?;
            if arguments.shrink {
                shrink::shrink(run, violation.invariant, command_line, out)?;
            }
            Err(Failure::Violated)
        }
    }
}

fn write_events(trace: &Trace, out: &mut dyn Write) -> io::Result<()> {
    trace.last_events().iter().try_for_each(|event| writeln!(out, "  {event}"))
}

/// Explains a failure: the invariant, the difference, the last events, and how to reproduce the
/// run.
fn explanation(run: &Run, trace: &Trace, violation: &Violation) -> String {
    let mut text = format!(
        "seed {} violated an invariant: {}\n  {}\n  {}\nThe last events:\n",
        Seed(run.seed),
        violation.invariant.name(),
        violation.invariant.text(),
        violation.what
    );
    for event in trace.last_events() {
        text += &format!("  {event}\n");
    }
    text + &format!("Reproduce with: {}\n", run.command())
}

/// If a panic ends the process, only this hook can print the explanation.
fn explain_panics(run: &Run, trace: &Trace) {
    let run = run.clone();
    let trace = trace.clone();
    std::panic::set_hook(Box::new(move |panic| {
        trace.note(panic);
        if cfg!(panic = "abort") {
            let violation = Violation::new(crate::Invariant::NoPanic, panic);
            let _ = io::stdout().write_all(explanation(&run, &trace, &violation).as_bytes());
        }
    }));
}

/// The CPU time of this thread. A run has one thread and may share its core, so wall time would
/// understate its speed.
fn processor_time() -> Option<Duration> {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
    text.split(' ').next()?.parse().ok().map(Duration::from_nanos)
}

/// One line for each cluster command: how often each fault has hit each of its steps.
fn write_aims(total: &Summary, out: &mut dyn Write) -> io::Result<()> {
    if total.aimed.is_empty() {
        return Ok(());
    }
    writeln!(out, "aimed faults fired (crash/power loss/partition):")?;
    for command in ClusterCommand::ALL {
        let counts = |step| {
            let counts = AIMED_FAULTS.map(|fault| {
                let aim = Aim { command, step, fault };
                total.aimed.get(&aim).unwrap_or(&0).to_string()
            });
            format!("{step:?} {}", counts.join("/"))
        };
        let steps: Vec<_> = command.steps().into_iter().map(counts).collect();
        writeln!(out, "  {command:?}: {}", steps.join(", "))?;
    }
    Ok(())
}

/// `begun`: the times before the first run.
fn report(total: &Summary, begun: (Instant, Option<Duration>)) -> String {
    let elapsed = begun.0.elapsed();
    let used = processor_time().zip(begun.1).map(|(now, then)| now - then);
    let seconds = used.unwrap_or(elapsed).as_secs_f64();
    let simulated = total.simulated_ns as f64 / 1e9;
    let fired = |(fault, count): (&FaultKind, _)| format!("{} {count}", fault.name());
    let fired: Vec<_> = total.fired.iter().map(fired).collect();
    format!(
        "simulated {simulated:.0} s in {:.1} s, {seconds:.1} s of CPU time: {:.0} s a minute on one core\n\
         {:.1} requests a simulated second, a start each {:.0} s\n\
         compared: {} messages, {} states, {} feed messages; {} records, {} admin commands, {} events, {} steps\n\
         faults fired: {}\n",
        elapsed.as_secs_f64(),
        simulated * 60.0 / seconds,
        total.requests as f64 / simulated,
        simulated / total.starts.max(1) as f64,
        total.messages,
        total.states,
        total.feed_messages,
        total.records,
        total.commands,
        total.events,
        total.steps,
        fired.join(", "),
    )
}
