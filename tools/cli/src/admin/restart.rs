//! `lockstep admin restart`: requests a restart, and waits for its outcome.

use super::connection::NodeConnection;
use super::{ClientOptions, print};
use crate::output::print_error;
use crate::restart::{MainProcess, summary};
use lockstep_api::admin::protocol::{Command, RestartNode, RestartState, RestartStatus, RestartView};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::signals;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The node's checks and its snapshot, before its turn begins.
const CHECKS_TIMEOUT: Duration = Duration::from_secs(210);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

pub fn restart(
    options: &ClientOptions,
    connection: &mut NodeConnection<'_>,
    request: RestartNode,
) -> Result<(), Fatal> {
    catch_signals()?;
    let (restart, outcome) = execute(connection, request)?;
    print(options, &restart, || if outcome.is_ok() { summary::restart(&restart) + "\n" } else { String::new() })?;
    outcome
}

/// After SIGINT or SIGTERM, the command must say in which state it leaves the node.
pub fn catch_signals() -> Result<(), Fatal> {
    signals::install().map_err(|error| Fatal::new(ExitCode::Setup, format!("signal handlers: {error}")))
}

pub fn interrupted() -> Fatal {
    Fatal::new(ExitCode::CheckFailed, "admin: interrupted before the restart; nothing was changed")
}

/// Returns the last state of the restart, and whether it has succeeded. Fails if the node does not accept the request.
pub fn execute(
    connection: &mut NodeConnection<'_>,
    mut request: RestartNode,
) -> Result<(RestartView, Result<(), Fatal>), Fatal> {
    if signals::stop_requested() {
        return Err(interrupted());
    }
    let is_dry_run = request.dry_run;
    // The node has another working directory.
    let binary = std::path::absolute(&request.binary).ok();
    let binary = binary.and_then(|path| path.into_os_string().into_string().ok());
    request.binary = binary.unwrap_or(request.binary);
    let until = Instant::now() + CHECKS_TIMEOUT + Duration::from_millis(request.lease_ms().into());
    let mut restart: RestartView = connection.view(Command::RestartNode(request))?;
    let process = connection.peer_pid().and_then(MainProcess::of_node);
    let has_exited = || process.as_ref().is_some_and(MainProcess::has_exited);
    let mut reported = Instant::now();
    while !restart.state.is_outcome() && Instant::now() < until && !has_exited() && !signals::stop_requested() {
        if reported.elapsed() >= PROGRESS_INTERVAL {
            reported = Instant::now();
            let seconds = until.saturating_duration_since(reported).as_secs();
            print_error(format_args!(
                "waiting for at most {seconds} s more; last seen: {}",
                summary::restart(&restart)
            ));
        }
        std::thread::sleep(POLL_INTERVAL);
        match connection.view(Command::ShowRestart) {
            Ok(RestartStatus { last: Some(last), .. }) if last.id == restart.id => restart = last,
            // The node was killed during its checks, or has received another request since.
            Ok(_) => break,
            Err(_) => connection.disconnect(),
        }
    }
    let text = summary::restart(&restart);
    let failure = match restart.state {
        RestartState::Done | RestartState::Checked => return Ok((restart, Ok(()))),
        state if state.is_outcome() => Fatal::new(ExitCode::CheckFailed, format!("admin: {text}")),
        _ if has_exited() => Fatal::new(
            ExitCode::Unconfirmed,
            format!(
                "admin: the node's process has exited: it was stopped, or neither binary could start; last seen: {text}. Read its \
                 event log and its standard error, and start it again unless its service manager does"
            ),
        ),
        _ if signals::stop_requested() && is_dry_run => interrupted(),
        _ if signals::stop_requested() => Fatal::new(
            ExitCode::Unconfirmed,
            format!(
                "admin: interrupted, but the node continues its restart; last seen: {text}. Run `lockstep admin show restart` for \
                 the outcome"
            ),
        ),
        _ => Fatal::new(
            ExitCode::Unconfirmed,
            format!(
                "admin: the outcome is unknown; last seen: {text}. Run `lockstep admin show restart`, and read the node's event log"
            ),
        ),
    };
    Ok((restart, Err(failure)))
}
