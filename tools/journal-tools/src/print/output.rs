//! Standard output of the journal tools. A broken pipe is not an error.

use lockstep_cli_common::output::printed;
use lockstep_journal::storage::StorageError;
use lockstep_pipeline::journal::storage_code;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::io::{self, Write};
use std::time::Duration;

/// Why a tool ends early.
#[derive(Debug)]
pub enum Failure {
    Fatal(Fatal),
    Output(io::Error),
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Fatal(fatal) => f.write_str(&fatal.message),
            Self::Output(error) => write!(f, "{error}"),
        }
    }
}

pub fn storage_failure(error: &StorageError) -> Failure {
    Failure::new(storage_code(error), error.to_string())
}

impl From<Fatal> for Failure {
    fn from(fatal: Fatal) -> Self {
        Self::Fatal(fatal)
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Output(error)
    }
}

impl Failure {
    pub fn new(code: ExitCode, message: impl Into<String>) -> Self {
        Self::Fatal(Fatal::new(code, message))
    }

    /// Converts the failure. A broken pipe (`… | head`) counts as success.
    pub fn into_fatal(self) -> Result<(), Fatal> {
        match self {
            Self::Fatal(fatal) => Err(fatal),
            Self::Output(error) => printed(Err(error)),
        }
    }
}

/// The rate per second, rounded down; 0 if no time has passed.
pub fn per_second(count: u64, elapsed: Duration) -> u64 {
    let per_second = u128::from(count) * 1_000_000_000;
    per_second.checked_div(elapsed.as_nanos()).and_then(|rate| u64::try_from(rate).ok()).unwrap_or(0)
}

/// `name: value` lines of a report, aligned.
pub fn row(out: &mut impl Write, name: &str, value: impl std::fmt::Display) -> io::Result<()> {
    writeln!(out, "{name:<18} {value}")
}
