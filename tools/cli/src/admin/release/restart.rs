//! `lockstep admin restart`: requests a restart, and waits for its outcome.

use crate::admin::connection::NodeConnection;
use crate::admin::{ClientOptions, print};
use crate::output::print_error;
use crate::upgrade::restart::releases::{self, NodeRelease};
use crate::upgrade::restart::{Binary, MainProcess, summary};
use lockstep_admin_api::protocol::{Command, RestartNode, RestartState, RestartStatus, RestartView, StatusView};
use lockstep_cluster::BuildVersion;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::process::signals;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The node's checks, before its turn begins.
const CHECKS_TIMEOUT: Duration = Duration::from_secs(210);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

pub fn restart(
    options: &ClientOptions,
    connection: &mut NodeConnection<'_>,
    request: RestartNode,
) -> Result<(), Fatal> {
    catch_signals()?;
    check_releases_for_old_node(connection, &request)?;
    let (restart, outcome) = execute(connection, request, &mut || ())?;
    print(options, &restart, || if outcome.is_ok() { summary::restart(&restart) + "\n" } else { String::new() })?;
    outcome
}

/// The release of each current member, or of the single node.
///
/// The reports in the log are not used directly: after a restore or a start of all nodes with this binary, they may be
/// those of former members or of former releases.
pub fn running_releases(node: &mut NodeConnection<'_>) -> Result<Vec<NodeRelease>, Fatal> {
    let status: StatusView = node.view(Command::ShowStatus)?;
    Ok(match status.node {
        0 => vec![(0, Some(status.version))],
        _ => releases::of_members(node.view(Command::ShowCluster)?),
    })
}

/// From release 0.4.0 on, the node itself refuses to skip a minor release. This is that check for an older node.
fn check_releases_for_old_node(node: &mut NodeConnection<'_>, request: &RestartNode) -> Result<(), Fatal> {
    let status: StatusView = node.view(Command::ShowStatus)?;
    let running = match BuildVersion::parse(&status.version) {
        Some(running) if running.0 < [0, 4, 0] => running,
        _ => return Ok(()),
    };
    match release_of_file(request) {
        Ok(candidate) if candidate.minor_release() == running.minor_release() => Ok(()),
        Ok(candidate) => releases::check(candidate, &running_releases(node)?)
            .map_err(|why| Fatal::new(ExitCode::CheckFailed, format!("admin: {why}; nothing was changed"))),
        // The node decides whether the file is usable: it may run as another user, or in a container.
        Err(why) => {
            print_error(format_args!("lockstep: warning: the binary's release is not compared with the nodes': {why}"));
            Ok(())
        }
    }
}

fn release_of_file(request: &RestartNode) -> Result<BuildVersion, String> {
    let path = std::path::absolute(&request.binary).map_err(|error| error.to_string())?;
    let binary = Binary::open(&path, false)?;
    binary.verify(request.sha256.as_deref())?;
    releases::of_binary(&binary.version()?)
}

/// After SIGINT or SIGTERM, the command must say in which state it leaves the node.
pub fn catch_signals() -> Result<(), Fatal> {
    signals::install().map_err(|error| Fatal::new(ExitCode::Setup, format!("signal handlers: {error}")))
}

pub fn interrupted() -> Fatal {
    Fatal::new(ExitCode::CheckFailed, "admin: interrupted before the restart; nothing was changed")
}

/// Returns the last state of the restart, and whether it has succeeded. Fails if the node does not accept the request.
/// `waiting` is called at each poll while the node makes its checks.
pub fn execute(
    connection: &mut NodeConnection<'_>,
    mut request: RestartNode,
    waiting: &mut dyn FnMut(),
) -> Result<(RestartView, Result<(), Fatal>), Fatal> {
    if signals::stop_requested() {
        return Err(interrupted());
    }
    let changes_nothing = request.dry_run || request.back_out;
    // The node has another working directory.
    if let Ok(absolute) = std::path::absolute(&request.binary)
        && let Some(absolute) = absolute.to_str()
    {
        request.binary = absolute.to_owned();
    }
    // The node's snapshot may take as long as a start.
    let limit_ms = request.lease_ms().saturating_add(request.start_timeout_ms);
    let until = Instant::now() + CHECKS_TIMEOUT + Duration::from_millis(limit_ms.into());
    let restart = connection.view(Command::RestartNode(request))?;
    Ok(await_outcome(connection, restart, until, changes_nothing, waiting))
}

/// Follows a restart that the node has accepted.
pub fn await_outcome(
    connection: &mut NodeConnection<'_>,
    mut restart: RestartView,
    until: Instant,
    changes_nothing: bool,
    waiting: &mut dyn FnMut(),
) -> (RestartView, Result<(), Fatal>) {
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
        if restart.state == RestartState::Checking {
            waiting();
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
        RestartState::Done | RestartState::Checked => return (restart, Ok(())),
        state if state.is_outcome() => Fatal::new(ExitCode::CheckFailed, format!("admin: {text}")),
        _ if has_exited() => Fatal::new(
            ExitCode::Unconfirmed,
            format!(
                "admin: the node's process has exited: it was stopped, or neither binary could start; last seen: {text}. Read its \
                 event log and its standard error, and start it again unless its service manager does"
            ),
        ),
        _ if signals::stop_requested() && changes_nothing => interrupted(),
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
    (restart, Err(failure))
}
