//! `lockstep rollback`: backs a release out, with the same command on every host (decision 0145). The *previous* binary
//! is the one that replaces it, which may also be a newer one that fixes its matching.
//!
//! The command only prepares its node, and reports that to the leader. The nodes act on the leader's record by
//! themselves, so once that record is written, interrupting the command does not stop the back-out.

use super::restart;
use super::upgrade::{self, ACTIVATE, refused};
use super::upgrade_peers::{POLL_INTERVAL, Peers, Wait, names};
use crate::admin::connection::NodeConnection;
use crate::admin::{ClientOptions, print};
use crate::config_file::ConfigFile;
use crate::output::print_error;
use crate::timeout::parse_timeout;
use crate::upgrade::restart::{Binary, releases, shown, summary};
use clap::Args;
use lockstep_admin_api::protocol::{
    ClusterView, Command, FeatureView, MemberView, RestartNode, RestartState, RestartStatus, RestartView, UpgradeStage,
    UpgradeView,
};
use lockstep_cluster::BuildVersion;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::process::signals;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The time limit for the snapshot, and for the start of the previous binary.
const START_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a command that has given up still looks for a back-out, if no leader can say that there is none.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(5);
const PROBATION_MS: u32 = 2_000;
/// How long it may take until the log has the binary of a node that has connected.
const REPORT_DELAY: Duration = Duration::from_secs(3);
/// The first release whose nodes stop at a back-out record.
const BACK_OUT_SINCE: [u16; 3] = [0, 4, 0];
/// The first release that loads a state whose ledger does not add up.
const LEDGER_FAULTS_SINCE: [u16; 3] = [0, 5, 0];
/// How long the command waits for a leader that answers it, until its node is prepared.
const LEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// A longer preparation causes a warning: the trading pause repeats its work and adds an election, so it may exceed the
/// default `gateway.grace`.
const PREPARATION_WARNING: Duration = Duration::from_secs(5);

#[derive(Args)]
pub struct RollbackArguments {
    #[command(flatten)]
    config: ConfigFile,
    /// The binary that replaces the running one: the previous release, or a newer one that fixes wrong matching. It is
    /// refused if anyone but root and the node's user can change the file or its path
    #[arg(value_name = "BINARY")]
    binary: PathBuf,
    /// How long to wait for the same command on the other hosts
    #[arg(long, value_name = "DURATION", value_parser = parse_timeout, default_value = "30m")]
    wait: Duration,
    /// If some nodes still run the previous release: restart this voter even if the cluster loses its quorum meanwhile
    #[arg(long)]
    allow_downtime: bool,
    /// Print the outcome as JSON
    #[arg(long)]
    json: bool,
}

pub fn rollback(arguments: &RollbackArguments) -> Result<(), Fatal> {
    restart::catch_signals()?;
    let path = std::path::absolute(&arguments.binary).map_err(refused)?;
    if let Some(config) = arguments.config.find_gateway() {
        return upgrade::hand_over(&config, path, arguments.json);
    }
    let config = arguments.config.path()?;
    let client =
        || ClientOptions { config: ConfigFile::at(config.clone()), json: arguments.json, ..ClientOptions::default() };
    let binary = Binary::open(&path, false).map_err(refused)?;
    let sha256 = binary.verify(None).map_err(refused)?;
    let previous = binary.version().and_then(|printed| releases::of_binary(&printed)).map_err(refused)?;
    let options = client();
    let mut node = NodeConnection::new(&options);
    let (_lock, status) = upgrade::lock(&arguments.config, &mut node).map_err(explain_stopped_node)?;
    let allow_downtime = arguments.allow_downtime || status.node == 0;
    let mut peers = Peers::new(arguments.config.admin_socket()?, status.node, &sha256, allow_downtime);
    check_no_poison(&peers).map_err(refused)?;
    if status.ledger_fault.is_some() && previous.0 < LEDGER_FAULTS_SINCE {
        return Err(refused(format!(
            "the ledger does not, or did not, add up, and release {previous} cannot load such a state. {}",
            summary::OTHER_WAY
        )));
    }
    let mut returned = peers.upgraded().map_err(refused)?;
    if !returned.is_empty() {
        // The log may not yet know that an outvoted node was started with the other release.
        std::thread::sleep(REPORT_DELAY);
        returned = peers.upgraded().map_err(refused)?;
    }
    let is_restarting = node.view::<RestartStatus>(Command::ShowRestart)?.last.is_some_and(|it| !it.state.is_outcome());
    if is_restarting {
        return Err(refused("the node is restarting: wait until `lockstep admin show restart` has an outcome"));
    }
    if returned.contains(&status.node) {
        return print(&options, &serde_json::json!({}), || format!("the node already runs {}\n", shown(&path)));
    }
    releases::check(previous, &restart::running_releases(&mut node)?).map_err(refused)?;
    check_features(&node.view::<Vec<FeatureView>>(Command::ShowFeatures)?, previous).map_err(refused)?;
    let members = if status.node == 0 { Vec::new() } else { node.view::<ClusterView>(Command::ShowCluster)?.members };
    // A node that runs the previous release cannot be armed. Restarting one node at a time is safe then, because that
    // node would have exited if the releases had diverged since its start.
    let is_mixed = members.iter().any(|it| it.connected && returned.contains(&it.node));
    let is_old = BuildVersion::parse(&status.version).is_some_and(|running| running.0 < BACK_OUT_SINCE);
    let request = RestartNode {
        binary: path.to_string_lossy().into_owned(),
        sha256: Some(sha256),
        start_timeout_ms: START_TIMEOUT.as_millis() as u32,
        probation_ms: PROBATION_MS,
        allow_downtime,
        dry_run: false,
        back_out: !is_mixed && !is_old,
    };
    let mut wait = Wait::new(arguments.wait);
    let (restart, outcome) = if request.back_out {
        peers.report.back_out = true;
        back_out(&mut node, &request, &mut peers, &mut wait)?
    } else {
        let why =
            if is_old { "the running release cannot stop all nodes at once" } else { "another node runs that binary" };
        print_error(format_args!("lockstep: restarting one node at a time, because {why}"));
        peers.take_turn(&mut wait).map_err(refused)?;
        upgrade::execute(&client(), request, &mut peers)?
    };
    let text = || if outcome.is_ok() { format!("{}\n{ACTIVATE}", summary::restart(&restart)) } else { String::new() };
    print(&options, &serde_json::json!({ "restart": restart }), text)?;
    outcome
}

fn explain_stopped_node(mut why: Fatal) -> Fatal {
    if why.code == ExitCode::NotRunning {
        why.message +=
            &format!(". A back-out needs every node to run the release that is backed out. {}", summary::OTHER_WAY);
    }
    why
}

/// Fails if this node or the leader applies nothing more, and so could not apply the back-out's record.
fn check_no_poison(peers: &Peers) -> Result<(), String> {
    let views = [Command::ShowCluster, Command::ShowLeaderView].into_iter();
    for member in views.filter_map(|show| peers.ask::<ClusterView>(show).ok()).flat_map(|view| view.members) {
        if let Some(problem) = member.problems.iter().find(|it| it.starts_with(MemberView::HOLDS_AT_POISON)) {
            return Err(format!(
                "node {} {problem}. Skip it as in docs/how-to/poison-record.md, and then repeat this command",
                member.node
            ));
        }
    }
    Ok(())
}

/// Fails with every active or scheduled feature that the release `previous` lacks.
fn check_features(features: &[FeatureView], previous: BuildVersion) -> Result<(), String> {
    let is_used = |it: &&FeatureView| it.since.is_some() || it.planned.is_some() || !it.instruments.is_empty();
    let is_newer = |it: &&FeatureView| BuildVersion::parse(&it.release).is_none_or(|release| release.0 > previous.0);
    let lacking = Vec::from_iter(features.iter().filter(is_used).filter(is_newer).map(|it| it.name.as_str()));
    if lacking.is_empty() {
        return Ok(());
    }
    Err(format!(
        "release {previous} lacks these active or scheduled features: {}. First run `lockstep feature revert NAME` for each. If that is refused, name a release that has them",
        lacking.join(", ")
    ))
}

/// Takes part in the back-out of all nodes. Returns the last state of this node's restart, and whether it has
/// succeeded. The outer error means that nothing was changed.
fn back_out(
    node: &mut NodeConnection<'_>,
    request: &RestartNode,
    peers: &mut Peers,
    wait: &mut Wait,
) -> Result<(RestartView, Result<(), Fatal>), Fatal> {
    check_all_connected(peers).map_err(refused)?;
    prepare(node, RestartNode { dry_run: true, ..request.clone() }, peers)?;
    let mut prepared = None;
    let decided = await_record(node, request, peers, wait, &mut prepared);
    let Some(prepared) = prepared else {
        if peers.report.stage != UpgradeStage::Failed {
            peers.report(UpgradeStage::Ended);
        }
        return Err(decided.expect_err("only a prepared node is ready"));
    };
    let is_record_written = decided.is_ok();
    if let Err(why) = decided {
        // The leader may write the record just before this report arrives, so only its response rules a back-out out.
        match peers.report(UpgradeStage::Ended) {
            Some(view) if !view.is_backing_out => return Err(why),
            Some(_) | None => {}
        }
    }
    let until = Instant::now() + START_TIMEOUT;
    let begun_by = if is_record_written { until } else { Instant::now() + BEGIN_TIMEOUT };
    let restart = loop {
        match begun(peers, &prepared) {
            Some(restart) => break restart,
            None if Instant::now() >= begun_by || signals::stop_requested() => {
                let what = "admin: the back-out may have begun, and then continues by itself. Run `lockstep admin show restart`";
                return Ok((prepared, Err(Fatal::new(ExitCode::Unconfirmed, what))));
            }
            // The record may be lost with its leader. Another report makes the next leader write one.
            None if is_record_written => drop(peers.report(UpgradeStage::Ready)),
            None => {}
        }
        std::thread::sleep(POLL_INTERVAL);
    };
    node.disconnect();
    Ok(restart::await_outcome(node, restart, until, false, &mut || ()))
}

/// Returns when the leader has written the record. `prepared` is the node's last preparation.
fn await_record(
    node: &mut NodeConnection<'_>,
    request: &RestartNode,
    peers: &mut Peers,
    wait: &mut Wait,
    prepared: &mut Option<RestartView>,
) -> Result<(), Fatal> {
    let mut stage = UpgradeStage::Waiting;
    let mut answered = Instant::now();
    loop {
        let view = peers.exchange(stage).map_err(refused)?;
        if let Some(prepared) = prepared.as_ref()
            && (view.is_backing_out || begun(peers, prepared).is_some())
        {
            return Ok(());
        }
        if view.commands.is_empty() {
            check_no_poison(peers).map_err(refused)?;
            if prepared.is_none() && answered.elapsed() >= LEADER_TIMEOUT {
                let seconds = LEADER_TIMEOUT.as_secs();
                let why = format!(
                    "no leader has answered for {seconds} s. The nodes may be crashing. {}",
                    summary::OTHER_WAY
                );
                return Err(refused(why));
            }
            wait.pause("the leader").map_err(refused)?;
            continue;
        }
        answered = Instant::now();
        // The first nodes may have stopped at the record since the exchange.
        let members = match check_all_connected(peers) {
            Ok(members) => members,
            Err(why) => match peers.report(stage) {
                Some(view) if !view.is_backing_out => return Err(refused(why)),
                Some(_) | None => continue,
            },
        };
        let missing = lacking(&members, &view, &[UpgradeStage::Waiting, UpgradeStage::Ready]);
        if !missing.is_empty() {
            stage = UpgradeStage::Waiting;
            wait.pause(&format!("the same command, with the same binary, on the host of {missing}"))
                .map_err(refused)?;
        } else if stage == UpgradeStage::Waiting {
            // The pause includes the replay from this snapshot on, so it is taken only now.
            let restart = prepared.insert(prepare(node, request.clone(), peers)?);
            peers.report.feature_set = restart.back_out.as_ref().map_or(0, |it| it.feature_set);
            stage = UpgradeStage::Ready;
        } else if lacking(&members, &view, &[UpgradeStage::Ready]).is_empty() {
            // All are ready, but there is no record: a feature has changed since a snapshot.
            stage = UpgradeStage::Waiting;
            wait.pause("all nodes to check the present features").map_err(refused)?;
        } else {
            wait.pause("the snapshots of the other nodes").map_err(refused)?;
        }
    }
}

/// The members whose command is at none of these stages.
fn lacking(members: &[u64], view: &UpgradeView, stages: &[UpgradeStage]) -> String {
    let is_lacking = |node: &u64| !view.commands.iter().any(|it| it.node == *node && stages.contains(&it.stage));
    names(members.iter().copied().filter(is_lacking))
}

/// Runs the node's checks. A failure ends the commands on the other hosts too.
fn prepare(node: &mut NodeConnection<'_>, request: RestartNode, peers: &mut Peers) -> Result<RestartView, Fatal> {
    let begun = Instant::now();
    let stage = if request.dry_run { UpgradeStage::Checking } else { UpgradeStage::Waiting };
    let (restart, outcome) = restart::execute(node, request, &mut || drop(peers.report(stage)))?;
    if restart.state == RestartState::Refused {
        peers.report_failure(&summary::restart(&restart));
    }
    if begun.elapsed() > PREPARATION_WARNING && restart.back_out.is_some() {
        let seconds = begun.elapsed().as_secs();
        print_error(format_args!(
            "lockstep: warning: the checks and the snapshot have taken {seconds} s, so the pause may exceed gateway.grace"
        ));
    }
    outcome.map(|()| restart)
}

/// The node's restart, once it has reached the record.
fn begun(peers: &Peers, prepared: &RestartView) -> Option<RestartView> {
    let status: RestartStatus = peers.ask(Command::ShowRestart).ok()?;
    status.last.filter(|it| it.id == prepared.id && it.state != RestartState::Checked)
}

/// Returns the members, and fails unless all are connected. An absent node would come back with the release that was
/// backed out, and apply the batches of the previous release.
fn check_all_connected(peers: &Peers) -> Result<Vec<u64>, String> {
    if peers.report.node == 0 {
        return Ok(vec![0]);
    }
    let members = peers.ask::<ClusterView>(Command::ShowLeaderView).map_err(|why| why.to_string())?.members;
    let absent = names(members.iter().filter(|member| !member.connected).map(|member| member.node));
    if !absent.is_empty() {
        return Err(format!(
            "a back-out needs every node, and {absent} is not connected. Start it with the release that the others run, \
             even if that is the wrong one, or remove it with `lockstep cluster remove`"
        ));
    }
    Ok(members.iter().map(|member| member.node).collect())
}
