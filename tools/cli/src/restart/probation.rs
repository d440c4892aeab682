//! The new binary of an upgrade takes the leadership, and judges itself while the previous binary can take over
//! (decision 0128).
//!
//! The supervisor may be of any release. It rolls back a candidate that exits, and concludes nothing until that is
//! ready.
//!
//! **Invariant:** the node is not ready until it has passed or needs no probation, so its turn excludes every other
//! restart.

use super::verdict::{Baseline, EXTENSION, Observed, Verdict};
use crate::config_file::ConfigFile;
use lockstep_api::admin::client::{AdminClient, ClientError};
use lockstep_api::admin::protocol::{
    ClusterView, Command, NodeCapabilities, OrderTally, ProbationView, ProblemCode, Reply, RestartStatus, RestartView,
    StatusView, TransferLeadership, TransferView, UnexpectedReply,
};
use lockstep_runtime::counters::{CounterId, CountersView, Sample};
use lockstep_runtime::event_log;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::health::{Health, NodeState};
use lockstep_runtime::platform::ThisMachine;
use lockstep_runtime::signals::{self, KillTimer};
use std::collections::VecDeque;
use std::path::Path;
use std::time::{Duration, Instant};

/// The engine publishes its counts at this interval.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The samples that make up [`Baseline::recent`].
const RECENT_SAMPLES: usize = 10;
/// Two requests fit into [`HANG_TIMEOUT`].
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
/// After this time without a poll the kernel kills the process, even if it is stopped.
const HANG_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the node tries to become a serving leader.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(30);
/// The transfers that may begin in that time. Each one that fails pauses trading.
const TRANSFERS_MAX: u32 = 3;
/// A running node of an earlier release refuses an unknown field in `restart_node`, but passes its note on in
/// [`RestartView::by`].
const NOTE_PREFIX: &str = "upgrade, leader probation in ms: ";

/// The note with which a restart requests a probation as the leader.
pub fn note(duration_ms: u32) -> String {
    format!("{NOTE_PREFIX}{duration_ms}")
}

/// How long the probation may delay the readiness of a healthy node.
pub fn delay_ms(duration_ms: u32) -> u32 {
    let extension_ms = if duration_ms == 0 { 0 } else { EXTENSION.as_millis() as u32 };
    duration_ms.saturating_add(duration_ms / 2).saturating_add(extension_ms)
}

/// How long this restart is to lead on probation, if at all.
pub(super) fn requested(restart: &RestartView) -> Option<Duration> {
    let duration_ms: u32 = restart.by.rsplit_once(NOTE_PREFIX)?.1.parse().ok()?;
    (duration_ms != 0).then(|| Duration::from_millis(duration_ms.into()))
}

/// Returns the verdict, or `None` if the node needs no probation. Ends the process if it fails.
pub(super) fn run(config: &Path, socket: &Path, node: u64, duration: Duration) -> Option<ProbationView> {
    let path = ConfigFile::at(config.to_owned()).counters_file().map_err(|fatal| fatal.message);
    let metrics = path.and_then(|(_, path)| CountersView::open(&path).map_err(unreadable));
    let verdict = metrics.and_then(|metrics| {
        let probation = Probation { socket, node, duration, metrics };
        probation.serve().inspect_err(|why| {
            event_log::print(&format!("warning: restart: the probation has failed: {why}"));
            probation.step_down();
        })
    });
    verdict.unwrap_or_else(|why| exit(&why))
}

/// A clean stop would wait for a thread that hangs. The next start recovers as after a kill by the supervisor.
fn exit(why: &str) -> ! {
    // A node that is stopping has lost the leadership for that reason, and its clean stop must complete.
    while signals::stop_requested() {
        std::thread::park();
    }
    let fatal = Fatal::new(ExitCode::CheckFailed, format!("it failed its probation as the leader: {why}"));
    super::report_failure(&fatal);
    event_log::exit_message(&fatal.message);
    std::process::exit(fatal.code as i32)
}

struct Probation<'a> {
    socket: &'a Path,
    node: u64,
    duration: Duration,
    metrics: CountersView,
}

impl Probation<'_> {
    fn serve(&self) -> Result<Option<ProbationView>, String> {
        // The supervisor's start timeout limits this wait.
        let is_needed = loop {
            match self.is_needed() {
                Some(is_needed) => break is_needed,
                None => std::thread::sleep(POLL_INTERVAL),
            }
        };
        if !is_needed {
            return Ok(None);
        }
        let baseline = self.follow()?;
        event_log::print(&format!("restart: taking the leadership, on probation for {:?}", self.duration));
        let timer = KillTimer::new().map_err(|error| format!("cannot create a timer: {error}"))?;
        let term = self.take_over(&timer)?;
        let begun = Instant::now();
        loop {
            self.pause(&timer)?;
            let view = self.view()?;
            if view.term != term || view.leader != Some(self.node) {
                return Err("it lost the leadership".to_owned());
            }
            let observed = observe(&self.metrics.sample().map_err(unreadable)?);
            match baseline.judge(observed, begun.elapsed(), self.duration) {
                Verdict::Pending => {}
                Verdict::Passed => return Ok(Some(ProbationView { leader: observed.tally, previous: baseline.all })),
                Verdict::Failed(why) => return Err(why),
            }
        }
    }

    /// Whether this binary has yet to lead, and another voter could take over. `None` until the node has rejoined.
    ///
    /// Only the leader's binary counts: a follower may have got this one without a probation, and must not vouch for
    /// it.
    fn is_needed(&self) -> Option<bool> {
        self.ask::<RestartStatus>(Command::ShowRestart).ok().filter(|status| status.rejoined)?;
        let view: ClusterView = self.ask(Command::ShowCluster).ok()?;
        let nodes: Vec<NodeCapabilities> = self.ask(Command::ShowFeatureNodes).ok()?;
        let own = hex::encode(ThisMachine::shared().binary_hash());
        let has_another = |node| nodes.iter().any(|it| it.node == node && it.binary_hash.as_ref() != Some(&own));
        let voters = Vec::from_iter(view.members.iter().filter(|it| it.voter).map(|it| it.node));
        let others = Vec::from_iter(voters.iter().copied().filter(|node| *node != self.node));
        Some(match view.leader? {
            _ if !voters.contains(&self.node) || others.is_empty() => false,
            leader if leader == self.node => others.into_iter().all(has_another),
            leader => has_another(leader),
        })
    }

    /// Counts the orders under the previous leader, for half of the duration or until this node wins an election.
    fn follow(&self) -> Result<Baseline, String> {
        let until = Instant::now() + self.duration / 2;
        let mut samples = VecDeque::new();
        let mut baseline = Baseline::default();
        loop {
            if let Ok(status) = self.ask::<StatusView>(Command::ShowStatus) {
                baseline.sessions = status.sessions_connected.into();
            }
            let sample = self.metrics.sample().map_err(unreadable)?;
            if sample.value(CounterId::Serving) == Some(1) {
                return Ok(baseline);
            }
            let orders = sample.value(CounterId::OrdersApplied).unwrap_or(0);
            let failed = labelled(&sample, CounterId::OrdersApplied, "rejected");
            baseline.all = OrderTally { orders, failed };
            samples.push_back(baseline.all);
            samples.drain(..samples.len().saturating_sub(RECENT_SAMPLES + 1));
            baseline.recent = OrderTally { orders: orders - samples[0].orders, failed: failed - samples[0].failed };
            if Instant::now() >= until {
                return Ok(baseline);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Returns the term in which this node serves. It does not ask again for a leadership that it has had.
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
            (transfers, why) = match self.transfer(Some(self.node)) {
                Ok(_) => (TRANSFERS_MAX, "it did not begin to serve, or lost the leadership at once".to_owned()),
                Err(ClientError::Problem(it)) if it.code != ProblemCode::TimedOut => (transfers, it.message),
                Err(error) => (transfers + 1, error.to_string()),
            };
        }
        Err(format!("it could not take over: {why}"))
    }

    /// Returns once another node leads and the quorum survives this one's exit, or if that cannot be arranged.
    ///
    /// While a voter is down, this node stays as a follower until the supervisor's start timeout.
    fn step_down(&self) {
        let (Ok(timer), mut failures) = (KillTimer::new(), 0) else { return };
        while failures < TRANSFERS_MAX && !signals::stop_requested() && self.pause(&timer).is_ok() {
            match self.ask::<ClusterView>(Command::ShowLeaderView) {
                Ok(view) if view.node == self.node => {
                    failures += u32::from(self.transfer(None).is_err());
                }
                Ok(view) if view.members.iter().any(|it| it.node == self.node && it.quorum_survives == Some(false)) => {
                }
                Ok(_) => return,
                Err(_) => failures += 1,
            }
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

    fn transfer(&self, to: Option<u64>) -> Result<TransferView, ClientError> {
        self.ask(Command::TransferLeadership(TransferLeadership { to, force: false }))
    }

    fn ask<T: TryFrom<Reply, Error = UnexpectedReply>>(&self, command: Command) -> Result<T, ClientError> {
        AdminClient::connect_within(self.socket, REQUEST_TIMEOUT)?.ask(command, Some("leader probation"))
    }
}

fn unreadable(error: impl std::fmt::Display) -> String {
    format!("cannot read its metrics file: {error}")
}

fn labelled(sample: &Sample, id: CounterId, label: &str) -> u64 {
    sample.series(id, label).map_or(0, |series| series.value)
}

/// These metrics count only while this process leads. None of them can be raised without a login.
fn observe(sample: &Sample) -> Observed {
    let total = |id| sample.value(id).unwrap_or(0);
    let disconnects =
        |causes: &[&str]| causes.iter().map(|it| labelled(sample, CounterId::Disconnects, it)).sum::<u64>();
    // A slow change of leader makes orders stale under any binary.
    let stale = labelled(sample, CounterId::OrdersRejected, "stale");
    let rejected = total(CounterId::OrdersRejected) - stale;
    let failed = rejected + total(CounterId::RecordsMalformed) + disconnects(&["violation", "timeout", "too_slow"]);
    let orders = total(CounterId::OrdersAccepted) + total(CounterId::OrdersReplaced) + failed;
    let sessions = total(CounterId::SessionsLoggedIn) + disconnects(&["logged_out", "client_closed", "operator"]);
    Observed { tally: OrderTally { orders, failed }, sessions }
}
