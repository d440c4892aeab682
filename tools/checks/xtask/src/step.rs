//! Named checks, which run together or individually.

use anyhow::{Context, Result, ensure};
use clap::Args;
use std::fmt;
use std::time::Instant;
use xshell::Shell;

/// A step of `cargo xtask ci`, or a part of `cargo xtask nightly`. It builds what it needs.
#[derive(Clone, Copy)]
pub struct Step<Run = fn(&Shell) -> Result<()>> {
    pub name: &'static str,
    /// One line for `--list`.
    pub about: &'static str,
    pub run: Run,
}

#[derive(Args)]
pub struct Selection {
    /// Run only these; all by default
    pub names: Vec<String>,
    /// Print the names and what each one checks
    #[arg(long, conflicts_with = "names")]
    pub list: bool,
}

impl Selection {
    pub fn run(&self, sh: &Shell, steps: &[Step]) -> Result<()> {
        if self.list {
            for step in steps {
                println!("{:<18} {}", step.name, step.about);
            }
            return Ok(());
        }
        let start = Instant::now();
        summarise(&run_all(sh, &self.choose(steps)?), start)
    }

    pub fn choose<Run: Copy>(&self, steps: &[Step<Run>]) -> Result<Vec<Step<Run>>> {
        if self.names.is_empty() {
            return Ok(steps.to_vec());
        }
        let find = |name: &String| {
            let step = steps.iter().find(|step| step.name == name).copied();
            step.with_context(|| format!("there is no step `{name}`; --list prints the names"))
        };
        self.names.iter().map(find).collect()
    }
}

/// Runs every step, also after a failure, so that one run reports all failures.
pub fn run_all(sh: &Shell, steps: &[Step]) -> Vec<Outcome> {
    steps.iter().map(|step| Outcome::of(step, || (step.run)(sh))).collect()
}

/// Checks every item, also after a failure. The error names those that failed.
pub fn check_each<T: fmt::Display>(
    items: impl IntoIterator<Item = T>,
    mut check: impl FnMut(&T) -> Result<()>,
) -> Result<()> {
    let mut failed = Vec::new();
    for item in items {
        if let Err(error) = check(&item) {
            println!("FAIL {item}: {error:#}");
            failed.push(item.to_string());
        }
    }
    ensure!(failed.is_empty(), "failed: {}", failed.join(", "));
    Ok(())
}

/// Prints the table of all steps, and then their errors again, because a CI service may show only the end of a long
/// log.
///
/// # Errors
/// Names the steps that did not pass.
pub fn summarise(outcomes: &[Outcome], start: Instant) -> Result<()> {
    println!("\nstep               wall s  processor s  result");
    outcomes.iter().for_each(|outcome| println!("{outcome}"));
    let processor_seconds: u64 = outcomes.iter().map(|outcome| outcome.processor_seconds).sum();
    println!("{:<18} {:>6} {processor_seconds:>12}", "total", start.elapsed().as_secs());
    for outcome in outcomes {
        outcome.error.iter().for_each(|error| println!("\n{}: {error}", outcome.name));
    }
    let failed = Vec::from_iter(outcomes.iter().filter(|outcome| !outcome.passed()).map(|outcome| outcome.name));
    ensure!(failed.is_empty(), "failed: {}", failed.join(" "));
    Ok(())
}

/// A row of the final table.
#[derive(Debug, PartialEq)]
pub struct Outcome {
    pub name: &'static str,
    pub seconds: u64,
    processor_seconds: u64,
    pub result: String,
    error: Option<String>,
}

impl Outcome {
    pub fn of<Run>(step: &Step<Run>, run: impl FnOnce() -> Result<()>) -> Self {
        let name = step.name;
        println!("\n==> {name}: {}", step.about);
        let start = Instant::now();
        let used = children_processor_seconds();
        let error = run().err().map(|error| format!("{error:#}"));
        let seconds = start.elapsed().as_secs();
        let processor_seconds = children_processor_seconds() - used;
        let result = if error.is_some() { "FAILED" } else { "passed" };
        println!("==> {name} {result} in {seconds} s");
        error.iter().for_each(|error| println!("{error}"));
        Self { name, seconds, processor_seconds, result: result.to_owned(), error }
    }

    pub fn not_run<Run>(step: &Step<Run>) -> Self {
        Self { name: step.name, seconds: 0, processor_seconds: 0, result: "NOT RUN".to_owned(), error: None }
    }

    /// Finds the step's row in the output of another process.
    pub fn parse<Run>(step: &Step<Run>, output: &str) -> Option<Self> {
        let row = output.lines().rev().find_map(|line| line.strip_prefix(step.name)?.strip_prefix(' '))?;
        let mut cells = row.split_whitespace();
        let seconds = cells.next()?.parse().ok()?;
        let processor_seconds = cells.next()?.parse().ok()?;
        Some(Self { name: step.name, seconds, processor_seconds, result: cells.next()?.to_owned(), error: None })
    }

    pub fn passed(&self) -> bool {
        self.result == "passed"
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:<18} {:>6} {:>12}  {}", self.name, self.seconds, self.processor_seconds, self.result)
    }
}

/// `cutime` and `cstime` of proc_pid_stat(5), which count the descendants that were waited for, in 1/100 s.
fn children_processor_seconds() -> u64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let fields = stat.rsplit(") ").next().unwrap_or_default().split(' ');
    fields.skip(13).take(2).filter_map(|ticks| ticks.parse::<u64>().ok()).sum::<u64>() / 100
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEPS: [Step; 3] = [
        Step { name: "dummy-1", about: "", run: |_| anyhow::bail!("on purpose, in a unit test") },
        Step { name: "dummy-2", about: "", run: |_| Ok(()) },
        Step { name: "dummy-3", about: "", run: |_| anyhow::bail!("on purpose, in a unit test") },
    ];

    fn run(names: &[&str]) -> Result<(), String> {
        let names = names.iter().map(ToString::to_string).collect();
        let result = Selection { names, list: false }.run(&Shell::new().unwrap(), &STEPS);
        result.map_err(|error| error.to_string())
    }

    #[test]
    fn every_failed_step_and_an_unknown_name_fail_the_task() {
        assert_eq!(run(&[]).unwrap_err(), "failed: dummy-1 dummy-3");
        assert_eq!(run(&["dummy-2"]), Ok(()));
        assert!(run(&["dummy-2", "fourth"]).unwrap_err().contains("`fourth`"));
    }

    #[test]
    fn the_outcome_of_a_background_step_is_read_from_its_row() {
        let outcome =
            Outcome { name: "dummy-1", seconds: 7, processor_seconds: 5, result: "FAILED".to_owned(), error: None };
        let output = format!("dummy-1 1 1 passed\n{outcome}\ntotal 7 5\n");
        assert_eq!(Outcome::parse(&STEPS[0], &output), Some(outcome));
        assert_eq!(Outcome::parse(&STEPS[1], &output), None);
    }
}
