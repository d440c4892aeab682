//! What all benches share: the report format, the verdict and its exit code, options, tables and progress.
//!
//! A bench is a function from its options to a [`Report`]. It never prints the report or chooses an exit code itself.

pub mod options;
pub mod progress;
pub mod table;

use crate::measure::setting::Setting;
use anyhow::{Result, anyhow};
use clap::Args;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use serde::Serialize;
use std::fmt::{self, Display};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use table::{cells, report_table};

/// The figures of one run. `Display` prints only the figures; the runner adds the header and the verdict.
pub trait Report: Serialize + Display {
    /// The conditions of the measurement. `None` if nothing was timed.
    fn setting(&self) -> Option<&Setting>;

    /// Why the figures must not be used. Empty for a valid run.
    fn invalid_reasons(&self) -> Vec<String> {
        Vec::new()
    }

    /// The project's own goals for the figures. A figure that is invalid, or was not measured, has none.
    fn targets(&self) -> Vec<Target> {
        Vec::new()
    }

    /// False for a bench that has neither targets nor conditions of validity, so that its verdict says nothing.
    fn is_judged(&self) -> bool {
        true
    }

    /// An invalid run is invalid regardless of its targets.
    fn verdict(&self) -> Verdict {
        if !self.invalid_reasons().is_empty() {
            Verdict::Invalid
        } else if self.targets().iter().all(|target| target.is_met) {
            Verdict::Ok
        } else {
            Verdict::TargetMissed
        }
    }
}

/// The outcome of a bench that ran to its end.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// The figures are valid and meet all targets.
    Ok,
    /// The figures are valid and miss a target. This depends on the host, so only `lockstep-dev` fails for it.
    TargetMissed,
    /// The figures must not be used.
    Invalid,
}

/// A figure and the limit that it should meet.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Target {
    /// Includes the unit.
    name: String,
    measured: f64,
    comparison: &'static str,
    limit: f64,
    is_met: bool,
}

impl Target {
    pub fn at_most(name: &str, measured: f64, limit: f64) -> Self {
        Self { name: name.to_owned(), measured, comparison: "<=", limit, is_met: measured <= limit }
    }

    pub fn at_least(name: &str, measured: f64, limit: f64) -> Self {
        Self { comparison: ">=", is_met: measured >= limit, ..Self::at_most(name, measured, limit) }
    }
}

/// Where and how the report is written.
#[derive(Clone, Debug, Args)]
pub struct OutputArgs {
    /// Print the report as one JSON object
    #[arg(long, global = true)]
    json: bool,
    /// Write the report to this file instead of standard output
    #[arg(long, global = true, value_name = "PATH")]
    out: Option<PathBuf>,
}

/// Writes the output of one bench command.
#[expect(missing_debug_implementations, reason = "a writer has no debug form")]
pub struct Output<'a> {
    pub args: &'a OutputArgs,
    pub stdout: &'a mut dyn Write,
}

impl Output<'_> {
    /// Writes the report of the bench `name` and returns its verdict.
    pub fn report(&mut self, name: &str, report: &impl Report) -> Result<Verdict> {
        let document = Document::new(name, report);
        let text = if self.args.json { serde_json::to_string_pretty(&document)? + "\n" } else { document.to_string() };
        self.write(&text)?;
        Ok(document.envelope.verdict)
    }

    /// Writes the command's whole output. A closed pipe is not an error.
    pub fn write(&mut self, text: &str) -> Result<()> {
        progress::clear();
        if let Some(path) = &self.args.out {
            return std::fs::write(path, text).map_err(file_error(path));
        }
        match self.stdout.write_all(text.as_bytes()) {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
                Err(anyhow!("cannot write standard output: {error}"))
            }
            _ => Ok(()),
        }
    }
}

/// A report with the header and the verdict that every bench prints.
#[derive(Debug, Serialize)]
pub struct Document<'a, R> {
    #[serde(flatten)]
    envelope: Envelope<'a>,
    #[serde(flatten)]
    report: &'a R,
}

/// The part of a document that does not depend on the report's type, and so is compiled once.
#[derive(Debug, Serialize)]
struct Envelope<'a> {
    bench: &'a str,
    verdict: Verdict,
    #[serde(skip)]
    is_judged: bool,
    invalid_reasons: Vec<String>,
    targets: Vec<Target>,
}

impl<'a, R: Report> Document<'a, R> {
    pub fn new(bench: &'a str, report: &'a R) -> Self {
        let verdict = report.verdict();
        let invalid_reasons = report.invalid_reasons();
        let targets = report.targets();
        let is_judged = report.is_judged();
        Self { envelope: Envelope { bench, verdict, is_judged, invalid_reasons, targets }, report }
    }
}

impl<R: Report> Display for Document<'_, R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.envelope.write(f, self.report.setting(), self.report)
    }
}

impl Envelope<'_> {
    fn write(&self, f: &mut fmt::Formatter<'_>, setting: Option<&Setting>, figures: &dyn Display) -> fmt::Result {
        writeln!(f, "bench {}", self.bench)?;
        if let Some(setting) = setting {
            writeln!(f, "{setting}")?;
        }
        writeln!(f, "\n{}\n", figures.to_string().trim_end())?;
        if !self.targets.is_empty() {
            let number = |value: f64| (value * 100.0).round() / 100.0;
            let mut table = report_table(["target", "measured", "", "limit", ""]);
            for target in &self.targets {
                let measured = number(target.measured);
                let outcome = if target.is_met { "met" } else { "MISSED" };
                table.row(cells![target.name, measured, target.comparison, number(target.limit), outcome]);
            }
            writeln!(f, "{table}")?;
        }
        match self.verdict {
            Verdict::Ok if !self.is_judged => writeln!(f, "verdict: none; this bench only measures"),
            Verdict::Ok => writeln!(f, "verdict: ok"),
            Verdict::TargetMissed => writeln!(f, "verdict: valid, but a target of the project was missed"),
            Verdict::Invalid => {
                writeln!(f, "verdict: INVALID: {}", self.invalid_reasons.join("; "))
            }
        }
    }
}

/// Runs a bench as the process's command, with a progress bar. The error has the exit code.
pub fn execute(bench: impl FnOnce(&mut dyn Write) -> Result<Verdict>) -> Result<(), Fatal> {
    // `serve` does the same. If this fails, the page faults show up in the figures.
    let _ = lockstep_runtime::process::mlock::prefault_binary();
    progress::enable();
    let outcome = bench(&mut io::stdout());
    progress::clear();
    exit_status(outcome)
}

/// Maps the outcome of any bench to its exit code (docs/reference/bench.md).
fn exit_status(outcome: Result<Verdict>) -> Result<(), Fatal> {
    let (code, message) = match outcome {
        Ok(Verdict::Ok) => return Ok(()),
        Ok(Verdict::TargetMissed) => (ExitCode::TargetMissed, "a target was missed; see the report".to_owned()),
        Ok(Verdict::Invalid) => (ExitCode::CheckFailed, "invalid run; see the report".to_owned()),
        Err(error) => (ExitCode::CheckFailed, error.to_string()),
    };
    Err(Fatal::new(code, format!("bench: {message}")))
}

/// Adds the path to an I/O error.
pub fn file_error(path: &Path) -> impl Fn(io::Error) -> anyhow::Error {
    move |error| anyhow!("{}: {error}", path.display())
}

#[cfg(test)]
mod tests;
