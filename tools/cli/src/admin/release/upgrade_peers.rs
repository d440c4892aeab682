//! Coordinates `upgrade` and `rollback` with the same command on the other nodes' hosts, without a controller (decision
//! 0144).
//!
//! The commands report to the leader, and get each other's reports. A leader of release 0.3.0 cannot do that, so a
//! command also watches who holds the turn, and which binary that node runs afterwards.
//!
//! **Invariant:** a command that has seen another node's restart does not take the turn before it knows the outcome.

use crate::output::print_error;
use lockstep_admin_api::client::{AdminClient, ClientError};
use lockstep_admin_api::protocol::{
    ClusterView, Command, NodeCapabilities, ProblemCode, Reply, ReportUpgrade, ReturnRestartTurn, TakeRestartTurn,
    UnexpectedReply, UpgradeStage, UpgradeView,
};
use lockstep_runtime::notation::escaped;
use lockstep_runtime::process::signals;
use std::path::PathBuf;
use std::time::{Duration, Instant};

pub const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The time limit of one admin request. It is longer than a node waits for an election.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The text that follows the id of the turn's holder in a refusal, in every release.
const TURN_IS_TAKEN: &str = " is restarting";
/// The lease of the turn that this command holds while its node makes its checks. The node then takes the turn itself.
const LEASE_MS: u32 = 120_000;
const RENEWAL_INTERVAL: Duration = Duration::from_secs(3);
/// The longest time until the log has the binary of a restarted node.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// The same as a number of polls. Time would also pass while the hosts are paused, and the log does not advance.
const REPORT_POLLS: u32 = (REPORT_TIMEOUT.as_millis() / POLL_INTERVAL.as_millis()) as u32;
/// How long a missing voter or leader is tolerated. A voter that has just failed its probation is absent for a moment,
/// without a turn that its successor knows of.
const ABSENCE_TIMEOUT: Duration = Duration::from_secs(5);
/// Until a voter runs the binary, the leader lets a follower go first, and a standby lets a voter go first. Otherwise
/// clients would see two changes of leader, or a standby would keep a binary that fails its probation.
const HEAD_START: Duration = Duration::from_secs(1);

/// Why a command ends before its restart. Nothing was changed.
pub type Obstacle = String;

/// A bounded wait, which says what it is for.
pub struct Wait {
    limit: Duration,
    until: Instant,
    said: String,
}

impl Wait {
    pub fn new(limit: Duration) -> Self {
        Self { limit, until: Instant::now() + limit, said: String::new() }
    }

    /// Sleeps until the next poll. Fails at the end of the limit, or after a signal.
    pub fn pause(&mut self, what: &str) -> Result<(), Obstacle> {
        if signals::stop_requested() {
            return Err("interrupted before the restart".to_owned());
        }
        if Instant::now() >= self.until {
            return Err(format!("timed out after {:?} (--wait), waiting for {what}", self.limit));
        }
        if self.said != what {
            print_error(format_args!("lockstep: waiting for {what}"));
            self.said = what.to_owned();
        }
        std::thread::sleep(POLL_INTERVAL);
        Ok(())
    }
}

/// Another node that was seen with the turn, and whose outcome is not known yet.
struct Holder {
    node: u64,
    first_seen: Instant,
    /// The consecutive polls that have found its turn over.
    free_polls: u32,
}

impl Holder {
    fn new(node: u64) -> Self {
        Self { node, first_seen: Instant::now(), free_polls: 0 }
    }

    /// Call it for each poll that finds its turn over. Returns whether the restart is known to have succeeded.
    ///
    /// `is_upgraded` is what the log says, which still has the new binary for a while after a rollback. So a success
    /// also needs the report of that node's command, or else enough time for the leader to correct the log.
    fn has_succeeded(&mut self, view: &UpgradeView, is_upgraded: bool) -> Result<bool, Obstacle> {
        self.free_polls += 1;
        let is_log_current = self.free_polls >= REPORT_POLLS;
        if !is_upgraded && is_log_current {
            return Err(format!(
                "node {} has restarted, but does not run this binary; `lockstep admin show restart` there has the reason",
                self.node
            ));
        }
        let has_command_ended = view.commands.iter().any(|it| {
            let is_of_this_restart =
                it.node == self.node && Duration::from_millis(it.age_ms) < self.first_seen.elapsed();
            is_of_this_restart && it.stage == UpgradeStage::Ended
        });
        Ok(is_upgraded && (has_command_ended || is_log_current))
    }
}

/// This command's view of the others.
pub struct Peers {
    socket: PathBuf,
    pub report: ReportUpgrade,
    allows_downtime: bool,
    begun: Instant,
    /// When this command has last taken the turn.
    renewed: Instant,
    /// There are several if a command that began later has taken the turn before an outcome was known.
    holders: Vec<Holder>,
    /// Since when the turn has been refused for lack of a voter or a leader.
    refused_since: Option<Instant>,
}

impl Peers {
    /// `socket` is the admin socket of `node`, which is to run the binary with the hash `sha256`.
    pub fn new(socket: PathBuf, node: u64, sha256: &str, allows_downtime: bool) -> Self {
        let (sha256, stage) = (sha256.to_owned(), UpgradeStage::Waiting);
        let report = ReportUpgrade { node, sha256, stage, back_out: false, feature_set: 0, reason: None };
        Self {
            socket,
            report,
            allows_downtime,
            begun: Instant::now(),
            renewed: Instant::now(),
            holders: Vec::new(),
            refused_since: None,
        }
    }

    pub fn ask<T: TryFrom<Reply, Error = UnexpectedReply>>(&self, command: Command) -> Result<T, ClientError> {
        AdminClient::connect_within(&self.socket, REQUEST_TIMEOUT)?.ask(command, None)
    }

    /// Reports `stage`. `None` if there is no leader, or it does not know the command.
    pub fn report(&mut self, stage: UpgradeStage) -> Option<UpgradeView> {
        self.report.stage = stage;
        self.ask(Command::ReportUpgrade(self.report.clone())).ok()
    }

    /// Ends the commands that still wait.
    pub fn report_failure(&mut self, why: &str) {
        self.report.reason = Some(why.to_owned());
        self.report(UpgradeStage::Failed);
    }

    /// Reports `stage`. Fails if another command has failed since this one began.
    pub fn exchange(&mut self, stage: UpgradeStage) -> Result<UpgradeView, Obstacle> {
        let view = self.report(stage).unwrap_or_default();
        let mut failures = view.commands.iter().filter(|it| it.stage == UpgradeStage::Failed);
        match failures.find(|it| Duration::from_millis(it.age_ms) < self.begun.elapsed()) {
            Some(failure) => {
                Err(format!("node {} has failed: {}", failure.node, escaped(failure.reason.as_deref().unwrap_or("?"))))
            }
            None => Ok(view),
        }
    }

    /// Reports `stage`, and returns what the node's restart would have to wait for now, if anything.
    pub fn poll(&mut self, stage: UpgradeStage) -> Result<Option<String>, Obstacle> {
        let view = self.exchange(stage)?;
        let refusal = self.ask::<()>(self.turn(true)).err();
        let current = refusal.as_ref().and_then(holder_in);
        if let (Some(refusal), None) = (&refusal, current) {
            return self.await_change(refusal).map(Some);
        }
        self.refused_since = None;
        self.check_holders(current, &view)?;
        if let Some(node) = current.or(self.holders.last().map(|holder| holder.node)) {
            return Ok(Some(restart_of(node)));
        }
        let checking =
            view.commands.iter().filter(|it| it.stage == UpgradeStage::Checking && it.node != self.report.node);
        let checking = names(checking.map(|it| it.node));
        if checking.is_empty() {
            return Ok(None);
        }
        Ok(Some(format!("the shadow on {checking}")))
    }

    /// Returns what to wait for, unless only an operator can remove the refusal.
    fn await_change(&mut self, refusal: &ClientError) -> Result<String, Obstacle> {
        let text = refusal.to_string();
        let refused_for = self.refused_since.get_or_insert_with(Instant::now).elapsed();
        // The holder of a turn is down during its rollback, and the refusal then has another reason.
        if let Some(holder) = self.holders.last_mut() {
            holder.free_polls = 0;
            return Ok(restart_of(holder.node));
        }
        // The protocol has one code for all refusals of a turn, so only the text distinguishes them.
        if matches!(refusal, ClientError::Problem(problem) if problem.code == ProblemCode::Refused) {
            if let Some((temporary_cause, _)) = text.split_once(": wait until") {
                return Ok(format!("the turn, because {temporary_cause}"));
            }
            let is_voter_absent = text.contains("bring back");
            if !is_voter_absent {
                return Err(text);
            }
        }
        if refused_for >= ABSENCE_TIMEOUT {
            return Err(text);
        }
        Ok("a leader and enough voters".to_owned())
    }

    /// Adds `current`, which has the turn now, and removes the holders that have succeeded. Fails if one has not.
    fn check_holders(&mut self, current: Option<u64>, view: &UpgradeView) -> Result<(), Obstacle> {
        if let Some(node) = current {
            match self.holders.iter_mut().find(|holder| holder.node == node) {
                Some(holder) => holder.free_polls = 0,
                None => self.holders.push(Holder::new(node)),
            }
        }
        if self.holders.iter().all(|holder| Some(holder.node) == current) {
            return Ok(());
        }
        // A failed query says nothing about the log, so this poll does not count.
        let Ok(upgraded) = self.upgraded() else { return Ok(()) };
        for mut holder in std::mem::take(&mut self.holders) {
            if Some(holder.node) == current || !holder.has_succeeded(view, upgraded.contains(&holder.node))? {
                self.holders.push(holder);
            }
        }
        Ok(())
    }

    /// Waits until the leader grants the turn. The node's restart, [`Self::return_turn`] or the lease ends it.
    pub fn take_turn(&mut self, wait: &mut Wait) -> Result<(), Obstacle> {
        let mut free_since = Instant::now();
        loop {
            if let Some(what) = self.poll(UpgradeStage::Waiting)? {
                wait.pause(&what)?;
                free_since = Instant::now();
                continue;
            }
            let is_head_start_over = free_since.elapsed() >= HEAD_START * self.rank();
            if is_head_start_over && self.ask::<()>(self.turn(false)).is_ok() {
                self.renewed = Instant::now();
                return Ok(());
            }
            wait.pause("the turn")?;
        }
    }

    /// Keeps the turn while the node takes its snapshot, which may outlast the lease or the leader.
    pub fn renew_turn(&mut self) {
        if self.renewed.elapsed() >= RENEWAL_INTERVAL {
            self.renewed = Instant::now();
            // A failed renewal is harmless, because the node takes the turn itself before it stops.
            let _ = self.ask::<()>(self.turn(false));
        }
    }

    pub fn return_turn(&self) {
        // If the request fails, the turn expires with its lease.
        let _ = self.ask::<()>(Command::ReturnRestartTurn(ReturnRestartTurn { node: self.report.node }));
    }

    fn turn(&self, dry_run: bool) -> Command {
        let (node, allow_downtime) = (self.report.node, self.allows_downtime);
        Command::TakeRestartTurn(TakeRestartTurn { node, lease_ms: LEASE_MS, allow_downtime, dry_run })
    }

    /// How many times [`HEAD_START`] this node waits for others to go first: 0 as a follower, 1 as the leader, and 2
    /// without a vote. No node waits once a voter runs the binary.
    fn rank(&self) -> u32 {
        let (Ok(view), Ok(upgraded)) = (self.ask::<ClusterView>(Command::ShowCluster), self.upgraded()) else {
            return 0;
        };
        let voters = Vec::from_iter(view.members.iter().filter(|member| member.voter).map(|member| member.node));
        if voters.iter().any(|node| upgraded.contains(node)) {
            return 0;
        }
        if !voters.contains(&view.node) {
            return 2;
        }
        if view.leader == Some(view.node) { 1 } else { 0 }
    }

    /// The nodes that run the binary, according to the log.
    pub fn upgraded(&self) -> Result<Vec<u64>, ClientError> {
        let nodes: Vec<NodeCapabilities> = self.ask(Command::ShowFeatureNodes)?;
        let has_binary =
            |it: &&NodeCapabilities| it.binary_hash.as_ref().is_some_and(|hash| self.report.sha256.starts_with(hash));
        Ok(nodes.iter().filter(has_binary).map(|it| it.node).collect())
    }

    /// Waits until the log has this node's new binary, and lets the next command take the turn. The restart has
    /// succeeded even if that wait times out.
    pub fn report_success(&mut self) {
        let until = Instant::now() + REPORT_TIMEOUT;
        let is_missing = || self.upgraded().is_ok_and(|nodes| !nodes.contains(&self.report.node));
        while is_missing() && Instant::now() < until && !signals::stop_requested() {
            std::thread::sleep(POLL_INTERVAL);
        }
        self.report(UpgradeStage::Ended);
    }
}

/// Whether a restart was refused only because of another one, or of the election that it causes.
pub fn is_busy(reason: &str) -> bool {
    reason.contains("restarting") || reason.contains("See `lockstep cluster status`")
}

/// The node that holds the turn, if the refusal says `node N is restarting`.
fn holder_in(refusal: &ClientError) -> Option<u64> {
    let text = refusal.to_string();
    let (before, _) = text.split_once(TURN_IS_TAKEN)?;
    let last_word = before.rsplit(' ').next()?;
    last_word.parse().ok()
}

fn restart_of(node: u64) -> String {
    format!("the restart and probation (trial period) of node {node}")
}

/// `node 1, node 3`
pub fn names(nodes: impl IntoIterator<Item = u64>) -> String {
    Vec::from_iter(nodes.into_iter().map(|node| format!("node {node}"))).join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_admin_api::protocol::UpgradeReport;

    const HOUR_MS: u64 = 3_600_000;

    /// Node 2 was seen with the turn before any report of age 0.
    fn holder() -> Holder {
        let holder = Holder::new(2);
        std::thread::sleep(Duration::from_millis(1));
        holder
    }

    fn view(node: u64, stage: UpgradeStage, age_ms: u64) -> UpgradeView {
        UpgradeView { commands: vec![UpgradeReport { node, stage, age_ms, reason: None }], is_backing_out: false }
    }

    /// Regression: one second after a rollback, the log could still name the new binary. A waiting command took that
    /// for a success, and its node crashed too.
    #[test]
    fn the_log_alone_proves_no_success_until_it_must_be_current() {
        for view in [
            UpgradeView::default(),
            view(2, UpgradeStage::Waiting, 0),
            view(3, UpgradeStage::Ended, 0),
            view(2, UpgradeStage::Ended, HOUR_MS),
        ] {
            for is_upgraded in [true, false] {
                let mut holder = holder();
                for _ in 1..REPORT_POLLS {
                    assert_eq!(holder.has_succeeded(&view, true), Ok(false), "{view:?}");
                }
                assert_eq!(holder.has_succeeded(&view, is_upgraded).ok(), is_upgraded.then_some(true), "{view:?}");
            }
        }
    }

    /// There is no node at the socket, so each query of the log fails.
    #[test]
    fn neither_a_failed_query_nor_the_next_holder_decides_an_outcome() {
        let mut peers = Peers::new(PathBuf::new(), 1, "ab", false);
        let view = UpgradeView::default();
        for current in [Some(2), Some(3), Some(3)].into_iter().chain([None; 2 * REPORT_POLLS as usize]) {
            assert_eq!(peers.check_holders(current, &view), Ok(()));
        }
        assert_eq!(Vec::from_iter(peers.holders.iter().map(|it| (it.node, it.free_polls))), [(2, 0), (3, 0)]);
    }

    #[test]
    fn a_reported_success_needs_no_wait() {
        let ended = view(2, UpgradeStage::Ended, 0);
        assert_eq!(holder().has_succeeded(&ended, true), Ok(true));
        // A command also ends if it returns the turn without a restart.
        assert_eq!(holder().has_succeeded(&ended, false), Ok(false));
    }
}
