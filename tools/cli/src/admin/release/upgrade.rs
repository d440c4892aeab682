//! `lockstep upgrade`: runs the new binary's shadow, waits for the node's turn, and only then requests the restart
//! (decisions 0114 and 0144). On a gateway's host it waits for the leader, and requests a handover.
//!
//! The running node executes the restart, and lacks the checks that later releases have added. So every check is made
//! here, in the client.

use super::restart;
use super::upgrade_peers::{POLL_INTERVAL, Peers, Wait, is_busy, names};
use crate::admin::connection::NodeConnection;
use crate::admin::table::cluster::slow_link;
use crate::admin::table::feature::{CORRECTIONS_REMEDY, corrections_off};
use crate::admin::{ClientOptions, print};
use crate::config_file::ConfigFile;
use crate::gateway;
use crate::journal::commands::shadow::{Report, ShadowOptions, WayBack, open_metrics};
use crate::output::print_error;
use crate::timeout::parse_timeout;
use crate::upgrade::restart::{Binary, probation, releases, shown, summary};
use clap::Args;
use lockstep_admin_api::protocol::{
    ClusterView, Command, FeatureView, RESTART_WAIT_MS_MAX, RestartNode, RestartState, RestartStatus, RestartView,
    StatusView, UpgradeStage, parse,
};
use lockstep_cluster::BuildVersion;
use lockstep_config::{GatewayConfig, JOURNAL_DIRECTORY};
use lockstep_gateway_process::{Turn, TurnWatch, request_upgrade};
use lockstep_pipeline::status::upgrade_status::short_hash;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::process::signals;
use std::fmt::Display;
use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

pub(super) const ACTIVATE: &str = "To run this binary after a crash or a reboot too, change the service's command; \
    the package's `lockstep-release` does that\n";

#[derive(Args)]
pub struct UpgradeArguments {
    #[command(flatten)]
    config: ConfigFile,
    /// The new binary. It is refused if anyone but root and the node's user can change the file or its path [default:
    /// this one]
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    #[command(flatten)]
    shadow: ShadowOptions,
    /// How long to wait for the comparison with the running node (`lockstep shadow`) beyond --duration, and then for
    /// this host's turn to restart
    #[arg(long, value_name = "DURATION", value_parser = parse_timeout, default_value = "30m")]
    wait: Duration,
    /// Has no effect: the leader may be upgraded at any time
    #[arg(long, hide = true)]
    allow_leader: bool,
    /// Upgrade a single node or the only voter, although trading stops during its restart
    #[arg(long)]
    allow_downtime: bool,
    /// How long the new binary may take to recover and to rejoin its cluster; at most one hour
    #[arg(long = "start-timeout", value_name = "DURATION", value_parser = parse::milliseconds::<u32>, default_value = "5m")]
    start_timeout_ms: u32,
    /// The trial period after the node has rejoined, at most one hour. If the new binary fails during this time, the
    /// previous one runs again
    #[arg(long = "probation", value_name = "DURATION", value_parser = parse::milliseconds::<u32>, default_value = "2s")]
    probation_ms: u32,
    /// The trial period in which the first upgraded voter runs as the leader. If it fails during this time, it is
    /// rolled back. With 0s, it does not take the leadership
    #[arg(long = "leader-probation", value_name = "DURATION", value_parser = leader_probation_ms, default_value = "10s")]
    leader_probation_ms: u32,
    /// Run the checks and the comparison with the running node, but do not restart the node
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
    let path = arguments.binary.as_ref().map_or_else(std::env::current_exe, std::path::absolute).map_err(refused)?;
    if let Some(config) = arguments.config.find_gateway() {
        return upgrade_gateway(arguments, &config, path);
    }
    let config = arguments.config.path()?;
    let json = arguments.shadow.json;
    let client = || ClientOptions { config: ConfigFile::at(config.clone()), json, ..ClientOptions::default() };
    let say = |text: String| if json { Ok(()) } else { crate::output::print(&text) };
    // The shadow runs from this descriptor, and the node starts only a file with the same SHA-256.
    let binary = Binary::open(&path, false).map_err(refused)?;
    let sha256 = binary.verify(None).map_err(refused)?;
    let request = |dry_run| restart_request(arguments, &path, &sha256, dry_run);

    let checks = client();
    let mut node = NodeConnection::new(&checks);
    let (_lock, status) = lock(&arguments.config, &mut node)?;
    let candidate = binary.version().and_then(|printed| releases::of_binary(&printed)).map_err(refused)?;
    releases::check(candidate, &restart::running_releases(&mut node)?).map_err(refused)?;
    let mut peers = Peers::new(arguments.config.admin_socket()?, status.node, &sha256, arguments.allow_downtime);
    if is_running(&sha256, &status, &peers) {
        if !arguments.dry_run {
            let text = || format!("the node already runs {}\n{ACTIVATE}{}", shown(&path), what_remains(&peers));
            return print(&checks, &serde_json::json!({}), text);
        }
        print_error("lockstep: the node already runs a binary with this SHA-256, and is compared with itself");
    }
    let mut check = || {
        let checked = check_restart(&mut node, request(true), &mut peers)?;
        say(format!("running the shadow of {}\n", shown(&path)))?;
        let report = run_shadow(&binary, &path, &config, arguments, &mut peers)?;
        say(report.to_string())?;
        if !arguments.dry_run {
            take_turn_for(candidate, &mut node, &mut peers, arguments.wait)?;
        }
        Ok((checked, report))
    };
    let checked: Result<_, Fatal> = check();
    // The other commands would take this report for the success of a restart.
    let will_restart = checked.is_ok() && !arguments.dry_run;
    if !will_restart && peers.report.stage != UpgradeStage::Failed {
        peers.report(UpgradeStage::Ended);
    }
    let (checked, report) = checked?;
    if arguments.dry_run {
        let reply = serde_json::json!({ "shadow": report, "restart": checked });
        return print(&checks, &reply, || summary::restart(&checked) + "\n");
    }

    // Only from here on can a failure leave the outcome unknown.
    let options = ClientOptions { note: Some(probation::note(arguments.leader_probation_ms)), ..client() };
    let result = restart_and_print(&options, request(false), &report, &mut peers);
    options.qualify_error(result)
}

/// Whether the node's process has this binary, and is not on probation. The log would lag behind a rollback.
fn is_running(sha256: &str, status: &StatusView, peers: &Peers) -> bool {
    let is_settled = |it: RestartStatus| it.last.is_none_or(|last| last.state.is_outcome());
    peers.ask(Command::ShowRestart).is_ok_and(is_settled)
        && Binary::of_node(status.pid.into()).and_then(|running| running.verify(Some(sha256))).is_ok()
}

/// Waits for the node's turn, and compares the releases again, because another node may have restarted meanwhile.
/// Returns the turn to the leader if that comparison fails.
fn take_turn_for(
    candidate: BuildVersion,
    node: &mut NodeConnection<'_>,
    peers: &mut Peers,
    wait: Duration,
) -> Result<(), Fatal> {
    peers.take_turn(&mut Wait::new(wait)).map_err(refused)?;
    let checked =
        restart::running_releases(node).and_then(|running| releases::check(candidate, &running).map_err(refused));
    if checked.is_err() {
        peers.return_turn();
    }
    checked
}

/// Restarts the node, and prints the outcome. Succeeds only if the new binary runs.
fn restart_and_print(
    options: &ClientOptions,
    request: RestartNode,
    shadow: &Report,
    peers: &mut Peers,
) -> Result<(), Fatal> {
    let (restart, outcome) = execute(options, request, peers)?;
    let has_passed = |status: RestartStatus| status.has_led_on_probation || status.probation.is_some();
    let has_led = outcome.is_ok() && peers.ask(Command::ShowRestart).is_ok_and(has_passed);
    let reply = serde_json::json!({ "shadow": shadow, "restart": restart, "has_led_on_probation": has_led });
    print(options, &reply, || match outcome {
        Ok(()) if has_led => {
            format!("{}\n{}\n{ACTIVATE}{}", summary::restart(&restart), summary::PASSED, what_remains(peers))
        }
        Ok(()) => format!("{}\n{ACTIVATE}{}", summary::restart(&restart), what_remains(peers)),
        Err(_) => String::new(),
    })?;
    outcome
}

fn restart_request(arguments: &UpgradeArguments, path: &Path, sha256: &str, dry_run: bool) -> RestartNode {
    // The probation extends the start timeout, up to the protocol's limit. A --start-timeout that is above the limit by
    // itself is passed on unchanged, so that the node refuses it.
    let extended_ms = arguments.start_timeout_ms.saturating_add(probation::delay_ms(arguments.leader_probation_ms));
    RestartNode {
        binary: path.to_string_lossy().into_owned(),
        sha256: Some(sha256.to_owned()),
        start_timeout_ms: extended_ms.min(RESTART_WAIT_MS_MAX).max(arguments.start_timeout_ms),
        probation_ms: arguments.probation_ms,
        allow_downtime: arguments.allow_downtime,
        dry_run,
        back_out: false,
    }
}

/// Makes the node's checks before the shadow, so that an operator need not wait for a refusal.
fn check_restart(node: &mut NodeConnection<'_>, request: RestartNode, peers: &mut Peers) -> Result<RestartView, Fatal> {
    peers.poll(UpgradeStage::Checking).map_err(refused)?;
    // The node's check of the quorum is waived. The poll has made it, and tolerates a voter that is only restarting.
    let request = RestartNode { allow_downtime: true, ..request };
    let (restart, outcome) = restart::execute(node, request, &mut || drop(peers.report(UpgradeStage::Checking)))?;
    node.disconnect();
    match outcome {
        // The node repeats its checks when it has its turn. The reason is kept, because a dry run ends before that.
        Err(_) if restart.reason.as_deref().is_some_and(is_busy) => {
            Ok(RestartView { state: RestartState::Checked, ..restart })
        }
        outcome => outcome.map(|()| restart),
    }
}

/// Restarts the node, whose turn this command holds. A failure ends the commands that still wait.
pub(crate) fn execute(
    options: &ClientOptions,
    request: RestartNode,
    peers: &mut Peers,
) -> Result<(RestartView, Result<(), Fatal>), Fatal> {
    let executed = restart::execute(&mut NodeConnection::new(options), request, &mut || peers.renew_turn());
    match &executed {
        Ok((_, Ok(()))) => peers.report_success(),
        Ok((restart, Err(why))) if restart.state.is_outcome() => {
            peers.report_failure(why.message.trim_start_matches("admin: "));
            if restart.state == RestartState::Refused {
                peers.return_turn();
            }
        }
        Ok(_) => {}
        Err(_) => peers.return_turn(),
    }
    executed
}

/// The nodes that have yet to be upgraded, or after the last one the corrections that are off. Also reports if the
/// probation has left the leadership on a distant voter.
fn what_remains(peers: &Peers) -> String {
    let upgraded = peers.upgraded().unwrap_or_default();
    let members = peers.ask::<ClusterView>(Command::ShowCluster).map(|view| view.members).unwrap_or_default();
    let remaining = members.iter().filter(|it| !upgraded.contains(&it.node));
    let (present, absent): (Vec<_>, Vec<_>) = remaining.partition(|it| it.connected);
    let mut text = slow_link(&members);
    for (what, nodes) in [("still to be upgraded", &present), ("not connected, and not upgraded", &absent)] {
        if !nodes.is_empty() {
            text += &format!("{what}: {}\n", names(nodes.iter().map(|it| it.node)));
        }
    }
    if present.is_empty()
        && let Ok(features) = peers.ask::<Vec<FeatureView>>(Command::ShowFeatures)
    {
        let off = corrections_off(&features);
        if !off.is_empty() {
            text += &format!("these corrections are still off: {}; {CORRECTIONS_REMEDY}\n", off.join(", "));
        }
    }
    text
}

/// Waits for the gateway's turn, and upgrades it. The nodes go first, because only they can compare a binary with the
/// log.
fn upgrade_gateway(arguments: &UpgradeArguments, config: &Path, path: PathBuf) -> Result<(), Fatal> {
    if arguments.dry_run {
        return Err(Fatal::new(
            ExitCode::Usage,
            "upgrade: --dry-run needs a node's configuration, and this is a gateway's",
        ));
    }
    let sha256 = File::open(&path).and_then(|file| lockstep_runtime::process::binary_hash::sha256_of(&file));
    let binary = short_hash(&sha256.map_err(|error| refused(format!("{}: {error}", shown(&path))))?);
    let mut watch = TurnWatch::new(lockstep_gateway_process::settings(&GatewayConfig::load(config)?)?, binary);
    let mut wait = Wait::new(arguments.wait);
    loop {
        match watch.poll() {
            Turn::Due => break,
            Turn::Waiting(what) => wait.pause(&what).map_err(refused)?,
            Turn::Failed(why) => return Err(refused(why)),
        }
    }
    drop(watch);
    hand_over(config, path, arguments.shadow.json)
}

/// Makes the gateway of `config` hand over to the binary at the absolute `path`.
pub(super) fn hand_over(config: &Path, path: PathBuf, json: bool) -> Result<(), Fatal> {
    let upgraded = request_upgrade(config, path, gateway::upgrade::TIMEOUT_MS)?;
    let options = ClientOptions { json, ..ClientOptions::default() };
    print(&options, &serde_json::json!({ "gateway": upgraded }), || {
        format!("{}\n{ACTIVATE}", gateway::upgrade::describe(&upgraded))
    })
}

pub(crate) fn refused(why: impl Display) -> Fatal {
    Fatal::new(ExitCode::CheckFailed, format!("admin: {why}; nothing was changed"))
}

/// Checks that the node at the admin socket is the one whose log the shadow reads, and excludes another upgrade of it.
///
/// The lock is on the journal's directory, so no file is created. A lock on the data directory would keep the node from
/// starting.
pub(crate) fn lock(config: &ConfigFile, node: &mut NodeConnection<'_>) -> Result<(File, StatusView), Fatal> {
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
        Ok(()) => Ok((directory, status)),
        Err(TryLockError::WouldBlock) => {
            Err(refused("another upgrade of this node is running; wait until it has ended"))
        }
        Err(TryLockError::Error(error)) => Err(failed(error)),
    }
}

/// Runs the shadow as a child process, which prints its own error. The shadow has passed only if it has run for its
/// duration, exits with 0 and has printed a report. If it has not, the commands on the other hosts end too.
fn run_shadow(
    binary: &Binary,
    path: &Path,
    config: &Path,
    arguments: &UpgradeArguments,
    peers: &mut Peers,
) -> Result<Report, Fatal> {
    let options = &arguments.shadow;
    let failed = |why: &dyn Display| refused(format!("the shadow of {} has not passed ({why})", shown(path)));
    let mut command = binary.command().map_err(|error| failed(&error))?;
    command.args(["shadow", "--json", "--duration", &format!("{}ms", options.duration_ms), "--config"]).arg(config);
    if let Some(history_ms) = options.history_ms {
        command.arg(format!("--history={history_ms}ms"));
    }
    if options.allow_idle {
        command.arg("--allow-idle");
    }
    command.stderr(Stdio::inherit());
    let end = Instant::now() + Duration::from_millis(options.duration_ms.into());
    let mut shadow = command.stdout(Stdio::piped()).spawn().map_err(|error| failed(&error))?;
    // The report fits into the pipe, so the child can exit before its output is read.
    while matches!(shadow.try_wait(), Ok(None)) || signals::stop_requested() {
        let obstacle = if signals::stop_requested() {
            Some(restart::interrupted())
        } else if Instant::now() >= end + arguments.wait {
            Some(failed(&format!(
                "it has not ended within {:?}: choose a longer --wait, or a shorter --history",
                arguments.wait
            )))
        } else {
            peers.poll(UpgradeStage::Checking).err().map(refused)
        };
        if let Some(obstacle) = obstacle {
            // Killing the shadow cannot harm the node. Both calls fail only if the process is gone already.
            let _ = shadow.kill();
            let _ = shadow.wait();
            return Err(obstacle);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    let output = shadow.wait_with_output().map_err(|error| failed(&error))?;
    let report = match ExitCode::ALL.iter().copied().find(|code| Some(*code as i32) == output.status.code()) {
        // A signal makes a shadow report what it has compared so far.
        Some(ExitCode::Success) if Instant::now() < end => Err(failed(&"it ended before --duration")),
        Some(ExitCode::Success) => serde_json::from_slice::<Report>(&output.stdout).map_err(|error| failed(&error)),
        code => Err(Fatal { code: code.unwrap_or(ExitCode::CheckFailed), ..failed(&output.status) }),
    };
    if report.is_err() && !arguments.dry_run {
        peers.report_failure("the shadow has not passed; the command there has the reason");
    }
    let report = report?;
    match &report.way_back {
        Some(WayBack::NotChecked(why)) => Err(refused(format!("the way back cannot be checked: {why}"))),
        _ => Ok(report),
    }
}
