//! What the commands `upgrade` and `status` of both services share.

use super::control::{Responses, Upgrade};
use super::{Directory, Response};
use crate::output::print;
use crate::timeout::parse_timeout;
use clap::Args;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::notation::Table;
use serde::Serialize;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Args)]
pub struct UpgradeArguments {
    /// The binary of the new process, which runs as the service's user [default: this one]
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// How long the new process may take to become ready; the old one serves meanwhile
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_timeout)]
    timeout: Duration,
}

#[derive(Args, Default)]
pub struct StatusArguments {
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Makes the service start a successor, and waits until that is ready. The old process may still accept when this
/// returns, but no longer once it has responded to a request.
pub fn upgrade(directory: &Directory, arguments: &UpgradeArguments) -> Result<(), Fatal> {
    let usage = |what: String| Fatal::new(ExitCode::Usage, what);
    let binary = arguments.binary.as_ref().map_or_else(std::env::current_exe, std::path::absolute);
    let binary = binary.map_err(|error| usage(format!("--binary: {error}")))?;
    if binary.to_str().is_none() {
        return Err(usage(format!("--binary {binary:?} is not UTF-8; rename it")));
    }
    let pid = directory.upgrade(&Upgrade { binary, timeout_ms: arguments.timeout.as_millis() as u64 })?;
    print(&format!("upgraded: process {pid} accepts connections\n\n"))
}

/// Prints the processes, and then `details`. Fails afterwards if one did not respond.
pub fn print_status<T: Serialize>(
    responses: &Responses<T>,
    arguments: &StatusArguments,
    details: &str,
) -> Result<(), Fatal> {
    if arguments.json {
        print(&format!("{}\n", serde_json::json!({ "processes": responses.received })))?;
    } else {
        let mut table = Table::new(["process", "release", "state", "connections"]);
        for Response { pid, release, state, connections, .. } in &responses.received {
            let state = format!("{state:?}").to_lowercase();
            table.row([pid.to_string(), release.clone(), state, connections.to_string()]);
        }
        print(&format!("{table}{details}"))?;
    }
    responses.check()
}
