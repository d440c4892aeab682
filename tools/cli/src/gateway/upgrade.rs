//! `lockstep gateway upgrade`: makes the running gateway hand over to a new process.

use crate::timeout::parse_timeout;
use clap::Args;
use lockstep_gateway_process::{Upgraded, request_upgrade};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::escaped;
use std::path::{Path, PathBuf};
use std::time::Duration;

#[derive(Args)]
pub struct UpgradeArguments {
    /// The binary of the new process, which runs as the gateway's user [default: this one]
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// How long the new process may take to initialise; the old one serves meanwhile
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_timeout)]
    timeout: Duration,
}

/// The default of `--timeout`.
pub const TIMEOUT_MS: u32 = 30_000;

pub fn run(config: &Path, arguments: &UpgradeArguments) -> Result<(), Fatal> {
    let usage = |what: String| Fatal::new(ExitCode::Usage, what);
    let binary = arguments.binary.as_ref().map_or_else(std::env::current_exe, std::path::absolute);
    let binary = binary.map_err(|error| usage(format!("--binary: {error}")))?;
    if binary.to_str().is_none() {
        return Err(usage(format!("--binary {binary:?} is not UTF-8; rename it")));
    }
    let timeout_ms = u32::try_from(arguments.timeout.as_micros().div_ceil(1_000))
        .map_err(|_| usage("--timeout is too long; the limit is 49 days".to_owned()))?;
    let upgraded = request_upgrade(config, binary, timeout_ms)?;
    crate::output::print(&format!("{}\n", describe(&upgraded)))
}

pub fn describe(upgraded: &Upgraded) -> String {
    format!(
        "upgraded from {} to {}: process {} took over {} connections (to clients and to nodes) after a pause of {}.{:03} ms",
        escaped(&upgraded.old_release),
        escaped(&upgraded.new_release),
        upgraded.pid,
        upgraded.connections,
        upgraded.pause_us / 1_000,
        upgraded.pause_us % 1_000,
    )
}
