//! The new binary of an upgrade takes the leadership, and must not crash or hang while the previous binary can take
//! over (decisions 0128 and 0144). What clients send has no part in the verdict.
//!
//! The supervisor may be of any release. It rolls back a candidate that exits, and concludes nothing until that is
//! ready.
//!
//! **Invariant:** the node is not ready until it has passed or needs no probation, so its turn excludes every other
//! restart.

use crate::config_file::ConfigFile;
use lockstep_admin_api::client::{AdminClient, ClientError};
use lockstep_admin_api::protocol::{
    ClusterView, Command, NodeCapabilities, ProblemCode, Reply, RestartStatus, RestartView, TransferLeadership,
    TransferView, UnexpectedReply,
};
use lockstep_runtime::counters::{CounterId, CountersView};
use lockstep_runtime::event_log;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::health::{Health, NodeState};
use lockstep_runtime::process::signals::{self, KillTimer};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long order entry may take to accept a connection.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time limit of one admin request. Two requests fit into [`HANG_TIMEOUT`].
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
/// The time limit of a leadership transfer. The leader waits up to 5 s for a distant successor, and forwarding adds to
/// that.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(8);
const _: () = assert!(TRANSFER_TIMEOUT.as_secs() < HANG_TIMEOUT.as_secs());
/// After this time without a poll the kernel kills the process, even if it is stopped.
const HANG_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the node tries to become a serving leader.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(30);
/// How many leadership transfers may fail in a takeover or a step-down. Each one that fails pauses trading.
const TRANSFERS_MAX: u32 = 3;
/// A running node of an earlier release refuses an unknown field in `restart_node`, but passes its note on in
/// [`RestartView::by`].
const NOTE_PREFIX: &str = "upgrade, leader probation in ms: ";
/// The note of the probation's own admin requests.
const REQUEST_NOTE: &str = "leader probation";

/// The note with which a restart requests a probation as the leader.
pub fn note(duration_ms: u32) -> String {
    format!("{NOTE_PREFIX}{duration_ms}")
}

/// How long the probation may delay the readiness of a healthy node.
pub fn delay_ms(duration_ms: u32) -> u32 {
    if duration_ms == 0 {
        return 0;
    }
    duration_ms.saturating_add(PROBE_TIMEOUT.as_millis() as u32)
}

/// How long this restart is to lead on probation, if at all.
pub(super) fn requested(restart: &RestartView) -> Option<Duration> {
    let (_, duration_ms) = restart.by.rsplit_once(NOTE_PREFIX)?;
    match duration_ms.parse::<u32>() {
        Ok(0) | Err(_) => None,
        Ok(duration_ms) => Some(Duration::from_millis(duration_ms.into())),
    }
}

/// Runs the probation. Returns true if the node has passed as the leader, and false if it needs no probation.
///
/// If the node fails, this calls `failed` with the reason, gives up the leadership, and ends the process. `listen`
/// returns the address of order entry.
pub(super) fn run(
    config: &Path,
    socket: &Path,
    listen: &dyn Fn() -> Option<SocketAddr>,
    node: u64,
    duration: Duration,
    failed: impl FnOnce(String),
) -> bool {
    let metrics = match open_metrics(config) {
        Ok(metrics) => metrics,
        Err(why) => exit(&why),
    };
    let probation = Probation { socket, listen, node, duration, metrics };
    let why = match probation.serve() {
        Ok(has_led) => return has_led,
        Err(why) => why,
    };
    event_log::print(&format!("warning: restart: the probation has failed: {why}"));
    super::report_failure(&failure(&why));
    failed(format!("{}. It is rolled back as soon as the quorum can spare it", failure(&why).message));
    probation.step_down();
    exit(&why)
}

fn open_metrics(config: &Path) -> Result<CountersView, String> {
    let (_, path) = ConfigFile::at(config.to_owned()).counters_file().map_err(|fatal| fatal.message)?;
    CountersView::open(&path).map_err(unreadable)
}

fn failure(why: &str) -> Fatal {
    Fatal::new(ExitCode::CheckFailed, format!("it failed its probation as the leader: {why}"))
}

/// Ends the process at once, because a clean stop would wait for a thread that hangs. The next start recovers as after
/// a kill by the supervisor.
fn exit(why: &str) -> ! {
    // A node that is stopping has lost the leadership for that reason, and its clean stop must complete.
    while signals::stop_requested() {
        std::thread::park();
    }
    let fatal = failure(why);
    super::report_failure(&fatal);
    event_log::exit_message(&fatal.message);
    std::process::exit(fatal.code as i32)
}

struct Probation<'a> {
    socket: &'a Path,
    listen: &'a dyn Fn() -> Option<SocketAddr>,
    node: u64,
    duration: Duration,
    metrics: CountersView,
}

impl Probation<'_> {
    /// Leads for the whole duration in one term, and sees order entry accept a connection. Returns false if no
    /// probation is needed. The error is the reason why the node has failed.
    fn serve(&self) -> Result<bool, String> {
        // The supervisor's start timeout limits this wait.
        let is_needed = loop {
            match self.is_needed() {
                Some(is_needed) => break is_needed,
                None => std::thread::sleep(POLL_INTERVAL),
            }
        };
        if !is_needed {
            return Ok(false);
        }
        event_log::print(&format!(
            "restart: taking the leadership, on probation for {:?}; a failure in that time rolls this binary back",
            self.duration
        ));
        let timer = KillTimer::new().map_err(|error| format!("cannot create a timer: {error}"))?;
        let term = self.take_over(&timer)?;
        let begun = Instant::now();
        let accepted = self.accepted()?;
        loop {
            self.pause(&timer)?;
            let view = self.view()?;
            if view.term != term || view.leader != Some(self.node) {
                return Err("it lost the leadership".to_owned());
            }
            // Any connection counts, so that clients which crowd out the probe cannot fail the probation.
            let accepts = self.accepted()? > accepted;
            if accepts && begun.elapsed() >= self.duration {
                return Ok(true);
            }
            if !accepts && begun.elapsed() >= PROBE_TIMEOUT {
                return Err(format!(
                    "its order entry has accepted no connection in {PROBE_TIMEOUT:?}, not even from its own host"
                ));
            }
            if !accepts && let Some(address) = (self.listen)() {
                let _ = TcpStream::connect_timeout(&address, POLL_INTERVAL);
            }
        }
    }

    fn accepted(&self) -> Result<u64, String> {
        Ok(self.metrics.sample().map_err(unreadable)?.value(CounterId::ConnectionsAccepted).unwrap_or(0))
    }

    /// Whether this binary has yet to lead, and another voter could take over. `None` until the node has rejoined.
    ///
    /// Only the leader's binary counts: a follower may have got this one without a probation, and must not vouch for
    /// it.
    fn is_needed(&self) -> Option<bool> {
        let status: RestartStatus = self.ask(Command::ShowRestart).ok()?;
        if !status.rejoined {
            return None;
        }
        let view: ClusterView = self.ask(Command::ShowCluster).ok()?;
        let nodes: Vec<NodeCapabilities> = self.ask(Command::ShowFeatureNodes).ok()?;
        let own = super::back_out::own_hash();
        let runs_another_binary =
            |node| nodes.iter().any(|it| it.node == node && it.binary_hash.as_ref() != Some(&own));
        let voters = Vec::from_iter(view.members.iter().filter(|it| it.voter).map(|it| it.node));
        let others = Vec::from_iter(voters.iter().copied().filter(|node| *node != self.node));
        let leader = view.leader?;
        if !voters.contains(&self.node) || others.is_empty() {
            return Some(false);
        }
        if leader == self.node {
            return Some(others.into_iter().all(runs_another_binary));
        }
        Some(runs_another_binary(leader))
    }

    /// Makes this node the leader, and returns the term in which it serves. A successful transfer is never repeated.
    fn take_over(&self, timer: &KillTimer) -> Result<u64, String> {
        let until = Instant::now() + TAKEOVER_TIMEOUT;
        let mut transfers = 0;
        let mut why = "it did not begin to serve".to_owned();
        while Instant::now() < until {
            self.pause(timer)?;
            let view = self.view()?;
            if view.serving {
                return Ok(view.term);
            }
            if view.leader.is_none_or(|leader| leader == self.node) {
                continue;
            }
            if transfers == TRANSFERS_MAX {
                break;
            }
            match self.transfer(Some(self.node), timer) {
                Ok(_) => {
                    transfers = TRANSFERS_MAX;
                    why = "it did not begin to serve, or lost the leadership at once".to_owned();
                }
                // A refused transfer has not paused trading, so it does not count.
                Err(ClientError::Problem(problem)) if problem.code != ProblemCode::TimedOut => why = problem.message,
                Err(error) => {
                    transfers += 1;
                    why = error.to_string();
                }
            }
        }
        Err(format!("it could not take over: {why}"))
    }

    /// Returns once another node leads and the quorum survives this one's exit, or if that cannot be arranged.
    ///
    /// While a voter is down, this node stays as a follower. A supervisor of release 0.3.0 kills it at its start
    /// timeout.
    fn step_down(&self) {
        let Ok(timer) = KillTimer::new() else { return };
        let mut failures = 0;
        while failures < TRANSFERS_MAX && !signals::stop_requested() && self.pause(&timer).is_ok() {
            let Ok(leader_view) = self.ask::<ClusterView>(Command::ShowLeaderView) else {
                failures += 1;
                continue;
            };
            if leader_view.node == self.node {
                if self.transfer(None, &timer).is_err() {
                    failures += 1;
                }
                continue;
            }
            let is_needed_for_quorum = leader_view
                .members
                .iter()
                .any(|member| member.node == self.node && member.quorum_survives == Some(false));
            if !is_needed_for_quorum {
                return;
            }
            super::extend_start_timeout(HANG_TIMEOUT);
        }
    }

    /// Waits for the next poll. Fails if a thread of the node hangs.
    fn pause(&self, timer: &KillTimer) -> Result<(), String> {
        timer.set(HANG_TIMEOUT);
        std::thread::sleep(POLL_INTERVAL);
        match self.metrics.health() {
            Health::Up { state: Some(NodeState::Stalled), .. } => Err("one of its threads hangs".to_owned()),
            _ => Ok(()),
        }
    }

    fn view(&self) -> Result<ClusterView, String> {
        self.ask(Command::ShowCluster).map_err(|why| format!("it hangs: {why}"))
    }

    fn transfer(&self, to: Option<u64>, timer: &KillTimer) -> Result<TransferView, ClientError> {
        timer.set(HANG_TIMEOUT);
        let command = Command::TransferLeadership(TransferLeadership { to, force: false });
        AdminClient::connect_within(self.socket, TRANSFER_TIMEOUT)?.ask(command, Some(REQUEST_NOTE))
    }

    fn ask<T: TryFrom<Reply, Error = UnexpectedReply>>(&self, command: Command) -> Result<T, ClientError> {
        AdminClient::connect_within(self.socket, REQUEST_TIMEOUT)?.ask(command, Some(REQUEST_NOTE))
    }
}

fn unreadable(error: impl std::fmt::Display) -> String {
    format!("cannot read its metrics file: {error}")
}
