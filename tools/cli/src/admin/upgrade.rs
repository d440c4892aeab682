//! `lockstep upgrade`: runs the new binary's shadow, and only then requests the restart (decision 0114).
//!
//! The running node executes the restart, and lacks the checks that later releases have added. So every check is made
//! here, in the client.

use super::connection::NodeConnection;
use super::{ClientOptions, print, restart};
use crate::config_file::ConfigFile;
use crate::output::print_error;
use crate::restart::{Binary, probation, releases, shown, summary};
use crate::shadow::{Report, ShadowOptions, open_metrics};
use clap::Args;
use lockstep_api::admin::protocol::{
    ClusterView, Command, NodeCapabilities, NodeRole, ProbationView, RESTART_WAIT_MS_MAX, RestartNode, RestartStatus,
    StatusView, TakeRestartTurn, parse,
};
use lockstep_api::config::JOURNAL_DIRECTORY;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::signals;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

/// How long a restarted node's report may take to reach the log.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const TURN_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Part of the refusal of a turn that another node holds, in every release.
const TURN_IS_TAKEN: &str = "is restarting";

#[derive(Args)]
pub struct UpgradeArguments {
    #[command(flatten)]
    config: ConfigFile,
    /// The new binary. Only root and the node's user may be able to change it or its path [default: this one]
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    #[command(flatten)]
    shadow: ShadowOptions,
    /// Upgrade the leader although other nodes report another binary
    #[arg(long)]
    allow_leader: bool,
    /// Upgrade a single node or the only voter, although trading stops during its restart
    #[arg(long)]
    allow_downtime: bool,
    /// How long the new binary may take to recover and to rejoin its cluster; at most one hour
    #[arg(long = "start-timeout", value_name = "DURATION", value_parser = parse::milliseconds::<u32>, default_value = "5m")]
    start_timeout_ms: u32,
    /// How long it must then keep running before the upgrade is final; at most one hour
    #[arg(long = "probation", value_name = "DURATION", value_parser = parse::milliseconds::<u32>, default_value = "2s")]
    probation_ms: u32,
    /// How long the first upgraded voter leads on probation, after following for half as long; 0s: it does not take the
    /// leadership
    #[arg(long = "leader-probation", value_name = "DURATION", value_parser = leader_probation_ms, default_value = "10s")]
    leader_probation_ms: u32,
    /// Run the checks and the shadow, but do not restart the node
    #[arg(long)]
    dry_run: bool,
}

/// The whole probation must fit into the longest start timeout.
fn leader_probation_ms(text: &str) -> Result<u32, String> {
    let duration_ms = parse::milliseconds::<u32>(text).map_err(|why| why.to_string())?;
    if duration_ms > RESTART_WAIT_MS_MAX / 2 { Err("choose at most 30m".to_owned()) } else { Ok(duration_ms) }
}

pub fn upgrade(arguments: &UpgradeArguments) -> Result<(), Fatal> {
    restart::catch_signals()?;
    let config = arguments.config.path()?;
    let json = arguments.shadow.json;
    let client = || ClientOptions { config: ConfigFile::at(config.clone()), json, ..ClientOptions::default() };
    let say = |text: String| if json { Ok(()) } else { crate::output::print(&text) };
    let path = arguments.binary.as_ref().map_or_else(std::env::current_exe, std::path::absolute).map_err(refused)?;
    // The shadow runs from this descriptor, and the node starts only a file with the same SHA-256.
    let binary = Binary::open(&path, false).map_err(refused)?;
    let sha256 = binary.verify(None).map_err(refused)?;
    // The node refuses a --start-timeout that is too long by itself.
    let extended_ms = arguments.start_timeout_ms.saturating_add(probation::delay_ms(arguments.leader_probation_ms));
    let start_timeout_ms = extended_ms.min(RESTART_WAIT_MS_MAX).max(arguments.start_timeout_ms);
    let request = |dry_run| RestartNode {
        binary: path.to_string_lossy().into_owned(),
        sha256: Some(sha256.clone()),
        start_timeout_ms,
        probation_ms: arguments.probation_ms,
        allow_downtime: arguments.allow_downtime,
        dry_run,
    };

    let checks = client();
    let mut node = NodeConnection::new(&checks);
    let _lock = lock(&arguments.config, &mut node)?;
    let candidate = binary.version().and_then(|printed| releases::of_binary(&printed)).map_err(refused)?;
    releases::check(candidate, &restart::running_releases(&mut node)?).map_err(refused)?;
    let mut upgraded = BTreeSet::new();
    await_other_restart(&mut node, &request(true), &sha256, &mut upgraded)?;
    check_leader_is_last(&mut node, &sha256, arguments.allow_leader)?;
    restart::execute(&mut node, request(true))?.1?;
    if runs(&mut node, &sha256)? {
        print_error("lockstep: the node already runs a binary with this SHA-256, and is compared with itself");
    }
    node.disconnect();

    say(format!("running the shadow of {}\n", shown(&path)))?;
    let report = run_shadow(&binary, &path, &config, &arguments.shadow)?;
    say(report.to_string())?;
    // There may have been another restart or an election meanwhile.
    await_other_restart(&mut node, &request(true), &sha256, &mut upgraded)?;
    releases::check(candidate, &restart::running_releases(&mut node)?).map_err(refused)?;
    check_leader_is_last(&mut node, &sha256, arguments.allow_leader)?;
    let earlier = leader_verdict(&mut node, &sha256);
    earlier.iter().try_for_each(|verdict| say(summary::probation(verdict) + "\n"))?;

    // Only from here on can a failure leave the outcome unknown.
    let options = ClientOptions { note: Some(probation::note(arguments.leader_probation_ms)), ..client() };
    let mut node = NodeConnection::new(&options);
    let result = restart::execute(&mut node, request(arguments.dry_run)).and_then(|(restart, outcome)| {
        let mut text = outcome.as_ref().map_or_else(|_| String::new(), |()| summary::restart(&restart) + "\n");
        let mut own = None;
        if outcome.is_ok() && !arguments.dry_run {
            own = node.view::<RestartStatus>(Command::ShowRestart).ok().and_then(|status| status.probation);
            match &own {
                Some(verdict) => text += &(summary::probation(verdict) + "\n"),
                None if earlier.is_none() => text += "it has not led on probation, so no verdict covers its order entry\n",
                None => {}
            }
            await_report(&mut node, &sha256);
            text += "To keep it after a crash or a reboot, change the service's command; the package has `lockstep-release activate`\n";
        }
        let reply = serde_json::json!({ "shadow": report, "restart": restart, "probation": own.or(earlier) });
        print(&options, &reply, || text)?;
        outcome
    });
    if arguments.dry_run { result } else { options.qualify_error(result) }
}

fn refused(why: impl Display) -> Fatal {
    Fatal::new(ExitCode::CheckFailed, format!("upgrade: {why}; nothing was changed"))
}

/// Checks that the node at the admin socket is the one whose log the shadow reads, and excludes another upgrade of it.
///
/// The lock is on the journal's directory, so no file is created. A lock on the data directory would keep the node from
/// starting.
fn lock(config: &ConfigFile, node: &mut NodeConnection<'_>) -> Result<File, Fatal> {
    let (data, metrics) = config.counters_file()?;
    let status: StatusView = node.view(Command::ShowStatus)?;
    let process = open_metrics(&data, &metrics)?.sample().map_err(refused)?.process;
    if process != u64::from(status.pid) {
        return Err(refused(format!(
            "{} is the data of another node than the one at the admin socket, which runs in {}; correct the configuration",
            shown(&data),
            shown(status.data_directory.as_ref())
        )));
    }
    let journal = data.join(JOURNAL_DIRECTORY);
    let failed = |error| refused(format!("{}: {error}; run the command as the node's user", shown(&journal)));
    let directory = File::open(&journal).map_err(failed)?;
    match directory.try_lock() {
        Ok(()) => Ok(directory),
        Err(TryLockError::WouldBlock) => {
            Err(refused("another upgrade of this node is running; wait until it has ended"))
        }
        Err(TryLockError::Error(error)) => Err(failed(error)),
    }
}

/// Waits while another node has the turn, as during its probation. Refuses to continue with a binary that was rolled
/// back there.
///
/// `upgraded` collects the nodes that have reported this binary. Any other obstacle is left to the checks of the
/// restart.
fn await_other_restart(
    node: &mut NodeConnection<'_>,
    request: &RestartNode,
    sha256: &str,
    upgraded: &mut BTreeSet<u64>,
) -> Result<(), Fatal> {
    let status: StatusView = node.view(Command::ShowStatus)?;
    let turn = TakeRestartTurn { node: status.node, lease_ms: 1, allow_downtime: true, dry_run: true };
    let mut until = None;
    loop {
        let refusal = node.execute(Command::TakeRestartTurn(turn)).err();
        let is_taken = refusal.as_ref().is_some_and(|why| why.message.contains(TURN_IS_TAKEN));
        for other in node.view::<Vec<NodeCapabilities>>(Command::ShowFeatureNodes)? {
            if has_binary(&other, sha256) {
                upgraded.insert(other.node);
            } else if upgraded.contains(&other.node) {
                let id = other.node;
                return Err(refused(format!(
                    "node {id} has just been rolled back from this binary; `lockstep admin show restart` there has the reason"
                )));
            }
        }
        if is_taken && until.is_none() {
            print_error("lockstep: waiting for the outcome of another node's restart and probation");
        }
        // The holder of a turn is down during its rollback, and the refusal then has another reason.
        if is_taken {
            until = Some(Instant::now() + Duration::from_millis(request.start_timeout_ms.into()));
        }
        if refusal.is_none() || until.is_none_or(|until| Instant::now() >= until) {
            return Ok(());
        }
        if signals::stop_requested() {
            return Err(restart::interrupted());
        }
        std::thread::sleep(TURN_POLL_INTERVAL);
    }
}

/// The leader's verdict, if it has led on probation with this binary.
fn leader_verdict(node: &mut NodeConnection<'_>, sha256: &str) -> Option<ProbationView> {
    let verdict = node.view::<RestartStatus>(Command::ShowLeaderRestart).ok()?.probation?;
    let leader = node.view::<ClusterView>(Command::ShowCluster).ok()?.leader?;
    let nodes: Vec<NodeCapabilities> = node.view(Command::ShowFeatureNodes).ok()?;
    nodes.iter().any(|it| it.node == leader && has_binary(it, sha256)).then_some(verdict)
}

/// A leader that goes earlier passes leadership to a node that has yet to restart, and clients would see a second
/// pause.
fn check_leader_is_last(node: &mut NodeConnection<'_>, sha256: &str, is_allowed: bool) -> Result<(), Fatal> {
    let status: StatusView = node.view(Command::ShowStatus)?;
    if is_allowed || status.role != NodeRole::Leader {
        return Ok(());
    }
    let nodes: Vec<NodeCapabilities> = node.view(Command::ShowFeatureNodes)?;
    // A node without a report has never connected, so it cannot become the leader.
    let others =
        nodes.iter().filter(|it| it.node != status.node && it.binary_hash.is_some() && !has_binary(it, sha256));
    let others = Vec::from_iter(others.map(|it| format!("node {}", it.node))).join(", ");
    if others.is_empty() {
        return Ok(());
    }
    Err(refused(format!(
        "upgrade the leader last: another binary is reported by {others}. If that must stay so, pass --allow-leader"
    )))
}

fn has_binary(node: &NodeCapabilities, sha256: &str) -> bool {
    node.binary_hash.as_ref().is_some_and(|hash| sha256.starts_with(hash))
}

/// Whether the log says that the node runs this binary.
fn runs(node: &mut NodeConnection<'_>, sha256: &str) -> Result<bool, Fatal> {
    let status: StatusView = node.view(Command::ShowStatus)?;
    let nodes: Vec<NodeCapabilities> = node.view(Command::ShowFeatureNodes)?;
    Ok(nodes.iter().any(|it| it.node == status.node && has_binary(it, sha256)))
}

/// Waits until the log has the new binary, so that the leader's upgrade can follow at once. The upgrade has succeeded
/// anyway.
fn await_report(node: &mut NodeConnection<'_>, sha256: &str) {
    let until = Instant::now() + REPORT_TIMEOUT;
    while runs(node, sha256).is_ok_and(|runs| !runs) && Instant::now() < until && !signals::stop_requested() {
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// The shadow prints its own error. It has passed only if it has run for its duration, exits with 0 and has printed a
/// report.
fn run_shadow(binary: &Binary, path: &Path, config: &Path, options: &ShadowOptions) -> Result<Report, Fatal> {
    let failed = |why: &dyn Display| refused(format!("the shadow of {} has not passed ({why})", shown(path)));
    let mut command = binary.command().map_err(|error| failed(&error))?;
    command.args(["shadow", "--json", "--duration", &format!("{}ms", options.duration_ms), "--config"]).arg(config);
    command.args(options.history_ms.map(|ms| format!("--history={ms}ms")));
    command.args(options.allow_idle.then_some("--allow-idle")).stderr(Stdio::inherit());
    let end = Instant::now() + Duration::from_millis(options.duration_ms.into());
    let mut shadow = command.stdout(Stdio::piped()).spawn().map_err(|error| failed(&error))?;
    // The report fits into the pipe.
    while matches!(shadow.try_wait(), Ok(None)) && !signals::stop_requested() {
        std::thread::sleep(POLL_INTERVAL);
    }
    if signals::stop_requested() {
        // It holds nothing of the node. These fail only if it is gone already.
        let _ = shadow.kill();
        let _ = shadow.wait();
        return Err(restart::interrupted());
    }
    let output = shadow.wait_with_output().map_err(|error| failed(&error))?;
    match ExitCode::ALL.iter().copied().find(|code| Some(*code as i32) == output.status.code()) {
        // A signal makes a shadow report what it has compared so far.
        Some(ExitCode::Success) if Instant::now() < end => Err(failed(&"it ended before --duration")),
        Some(ExitCode::Success) => serde_json::from_slice(&output.stdout).map_err(|error| failed(&error)),
        code => Err(Fatal { code: code.unwrap_or(ExitCode::CheckFailed), ..failed(&output.status) }),
    }
}
