//! A group with a second site: it moves to its standbys, or goes on with one of them when the first site is lost. Then the old nodes come
//! back.
//!
//! The operator takes one step after the other, and repeats a command whose answer was lost. Nodes die at each moment in between. When a
//! node goes on alone, another *history* of the log begins. The log of the old one ends, and what only it has is lost: it must be in the
//! journals of the old nodes, where `lockstep cluster loss` finds it.

use super::World;
use crate::auditor::Auditor;
use crate::machine::{Duty, Machine};
use crate::random::Random;
use crate::rule::{Broken, Rule};
use crate::scenario::Trouble;
use crate::venue;
use lockstep_api::admin::protocol::{
    AcceptedLoss, AddNode, ChangeState, Command, Outcome, PromoteNode, RemoveNode, Reply,
    SwitchSite, TransferLeadership,
};
use lockstep_pipeline::status::AppliedDigest;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::sync::mpsc::{Receiver, TryRecvError};
use std::time::Duration;

/// Between two steps of the operator.
const LOOK: Duration = Duration::from_millis(100);
/// A new node has the whole log after this time, although clients trade and nodes fail.
const JOINS_WITHIN_NS: u64 = 30_000_000_000;
/// After this time without an event, the nodes know how far the others are.
const SETTLED_NS: u64 = 1_000_000_000;

/// Time until a connection attempt to a partitioned host is given up.
const PROBE_NS: u64 = 1_000_000_000;

/// What the operator is doing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    /// Nothing: each host has a node of the group.
    Rest,
    /// The host at `at` joins as a standby, and its node gets this number.
    Join { at: usize, node: u64, until_ns: u64 },
    /// One standby has lost its links, so its log is shorter than that of the others. Then the site of the voters is lost.
    Apart { until_ns: u64 },
    /// The site of the voters is lost, and the node at this place is to go on alone.
    Promote(usize),
    /// The host at `from` has gone on alone, and the one at `to` takes its place, as `node`. So the old site knows nobody who could tell it.
    Exchange { from: usize, to: usize, node: u64 },
    /// Another history has begun. The nodes of the old one come back after this time, and end.
    Return { at_ns: u64 },
}

#[derive(Debug)]
pub(crate) struct Sites {
    step: Step,
    random: Random,
    look_ns: u64,
    asked: Option<Receiver<Outcome>>,
    /// A number is never used twice.
    next_node: u64,
    /// A host that fails soon, in the middle of a command.
    failure: Option<(usize, u64)>,
    /// A host whose node was removed from the group, and may not have heard it yet.
    removed: Option<usize>,
    /// The hosts of the lost site, and since when.
    lost: Vec<usize>,
    lost_ns: u64,
    /// When it came back.
    back_ns: u64,
    /// When the operator has noticed it.
    noticed_ns: u64,
    /// What each other node had applied that could have been promoted as well.
    rivals: Vec<(usize, AppliedDigest)>,
    /// Counts the histories.
    pub history: u32,
    /// The lineage of the present one, as the nodes store it.
    lineage: u64,
    /// The log of the history before. True: it was read to its end.
    before: Option<(Auditor, bool)>,
}

impl Sites {
    pub fn new(random: Random, hosts: usize) -> Self {
        Self {
            step: Step::Rest,
            random,
            look_ns: 0,
            asked: None,
            next_node: hosts as u64 + 1,
            failure: None,
            removed: None,
            lost: Vec::new(),
            lost_ns: 0,
            back_ns: 0,
            noticed_ns: 0,
            rivals: Vec::new(),
            history: 0,
            lineage: 0,
            before: None,
        }
    }

    /// The auditor of the log before the present one.
    pub fn before(&mut self) -> &mut Auditor {
        &mut self.before.get_or_insert_default().0
    }

    /// The answer to the last command; `None` if it was lost, or if there was no command. `Err`: it is still awaited.
    fn answer(&mut self) -> Result<Option<Outcome>, ()> {
        let answer = match self.asked.as_ref().map(Receiver::try_recv) {
            Some(Err(TryRecvError::Empty)) => return Err(()),
            Some(Ok(outcome)) => Some(outcome),
            Some(Err(TryRecvError::Disconnected)) | None => None,
        };
        self.asked = None;
        Ok(answer)
    }
}

impl World {
    /// The auditor of the log that a node has. `None`: nobody can know yet which one it has.
    pub(super) fn auditor_of(&mut self, at: usize) -> Option<&mut Auditor> {
        match self.machines[at].history == self.sites.history {
            _ if self.is_promoted(at) => None,
            true => Some(&mut self.auditor),
            false => Some(self.sites.before()),
        }
    }

    /// Whether the operator has asked the node to go on alone, and it may have done so.
    pub(super) fn is_promoted(&self, at: usize) -> bool {
        self.sites.step == Step::Promote(at)
    }

    /// Trouble: the group moves to its standbys, or its site is lost.
    pub(crate) fn change_sites(&mut self, random: &mut Random) -> Result<(), Broken> {
        let is_whole = self.is_whole();
        let Some(leader) = self.leader().filter(|_| is_whole) else {
            return Ok(());
        };
        let voters = self.machines[leader].voters();
        let voters: Vec<_> = voters
            .iter()
            .filter_map(|node| self.host_of(*node))
            .collect();
        if voters.is_empty() || voters.len() == self.machines.len() {
            return Ok(());
        }
        if random.happens(40) {
            if let Some(node) = &self.machines[leader].node {
                let fault = Some(Trouble::Sites);
                let to = self.machines[self.others(&voters)[0]].config.cluster.node;
                let command = Command::SwitchSite(SwitchSite { to });
                (self.operator).give_as(fault, &node.commands, command, &self.diary);
            }
            let other = random.below(self.machines.len() as u64) as usize;
            self.plan_failure(&[leader, other]);
            return Ok(());
        }
        let standbys = self.others(&voters);
        if standbys.len() > 1 && random.happens(50) {
            let apart = *random.pick(&standbys);
            let hosts: Vec<_> = self.machines.iter().map(|machine| machine.host).collect();
            let others: Vec<_> = hosts
                .iter()
                .copied()
                .filter(|host| *host != hosts[apart])
                .collect();
            self.network.partition(&[hosts[apart]], &others);
            self.diary.note(format_args!(
                "host {apart} loses its links, and its site is needed soon"
            ));
            let until_ns = self.now_ns + random.around(Duration::from_millis(500));
            self.sites.step = Step::Apart { until_ns };
            return Ok(());
        }
        self.lose_site(voters, random)
    }

    /// The hosts that are not among these.
    pub(super) fn others(&self, hosts: &[usize]) -> Vec<usize> {
        let all = 0..self.machines.len();
        all.filter(|at| !hosts.contains(at)).collect()
    }

    /// The site with these hosts is lost, and the operator lets the other one go on.
    fn lose_site(&mut self, mut voters: Vec<usize>, random: &mut Random) -> Result<(), Broken> {
        // One of them may stay, if no majority does.
        if voters.len() > 1 && random.happens(30) {
            voters.swap_remove(random.below(voters.len() as u64) as usize);
        }
        let is_cut_off = random.happens(40);
        let has_power = is_cut_off || random.happens(50);
        let how = match (is_cut_off, has_power) {
            (true, _) => "is cut off from the others, and lives",
            (_, true) => "is gone",
            _ => "loses power",
        };
        self.diary
            .note(format_args!("the site of the hosts {voters:?} {how}"));
        for at in voters.iter().copied().filter(|_| !is_cut_off) {
            match has_power {
                true => self.machines[at].kill(),
                false => self.cut_power(at)?,
            }
            self.machines[at].duty = Duty::Lost;
        }
        self.sites.lost = voters;
        self.sites.lost_ns = self.now_ns;
        // Some operators are quicker than the nodes, which need a moment to learn how far the others are.
        let notices = random.happens(50);
        self.sites.noticed_ns = self.now_ns + u64::from(notices) * 2 * SETTLED_NS;
        self.network.heal_all();
        self.keep_apart();
        let left = self.left();
        self.sites.step = Step::Promote(*random.pick(&left));
        Ok(())
    }

    /// The hosts that are not lost.
    fn left(&self) -> Vec<usize> {
        self.others(&self.sites.lost)
    }

    fn keep_apart(&self) {
        let host = |at: &usize| self.machines[*at].host;
        let left: Vec<_> = self.left().iter().map(host).collect();
        let lost: Vec<_> = self.sites.lost.iter().map(host).collect();
        self.network.partition(&left, &lost);
    }

    pub(super) fn host_of(&self, node: u64) -> Option<usize> {
        let mut machines = self.machines.iter();
        machines.position(|m| node != 0 && m.config.cluster.node == node)
    }

    /// Whether the operator has nothing to do, and each host has a node of the group.
    pub(super) fn is_whole(&self) -> bool {
        let mut machines = self.machines.iter();
        self.sites.step == Step::Rest && machines.all(|machine| machine.duty == Duty::Node)
    }

    /// One of these hosts may fail soon, in the middle of the command that was just given.
    fn plan_failure(&mut self, hosts: &[usize]) {
        let random = &mut self.sites.random;
        if random.happens(40) {
            let within_ns = *random.pick(&[1_000_000, 10_000_000, 200_000_000]);
            let at_ns = self.now_ns + random.below(within_ns);
            self.sites.failure = Some((*random.pick(hosts), at_ns));
        }
    }

    /// The operator takes the next step, if it is due.
    pub(super) fn manage_sites(&mut self) -> Result<(), Broken> {
        if let Some((at, at_ns)) = self.sites.failure
            && self.now_ns >= at_ns
        {
            self.sites.failure = None;
            if self.machines[at].node.is_some() {
                self.diary
                    .note(format_args!("host {at} fails in the middle of a command"));
                match self.sites.random.happens(50) {
                    true => self.kill(at),
                    false => self.cut_power(at)?,
                }
            }
        }
        if let Step::Promote(at) = self.sites.step
            && self.serves(at)
        {
            self.look_at_history(at)?;
        }
        self.check_old_site()?;
        if self.now_ns < self.sites.look_ns {
            return Ok(());
        }
        self.sites.look_ns = self.now_ns + self.sites.random.around(LOOK);
        let Ok(answer) = self.sites.answer() else {
            return Ok(());
        };
        match self.sites.step {
            Step::Rest => self.look_for_host(),
            Step::Join { at, node, until_ns } => {
                if self.now_ns > until_ns {
                    let what =
                        format!("node {node} does not get the log, although it is asked for");
                    return Err(Broken::new(Rule::Serves, what));
                }
                return self.join(at, node, answer);
            }
            Step::Apart { until_ns } if self.now_ns >= until_ns => return self.end_apart(),
            Step::Apart { .. } => {}
            Step::Promote(at) => self.promote(at, answer),
            Step::Exchange { from, to, node } => return self.exchange((from, to), node, answer),
            Step::Return { at_ns } if self.now_ns >= at_ns => return self.take_back(),
            Step::Return { .. } => {}
        }
        Ok(())
    }

    /// The site of the voters is lost, while a standby lacks what the others have.
    fn end_apart(&mut self) -> Result<(), Broken> {
        // While nobody leads, nobody can say who votes.
        let Some(leader) = self.leader() else {
            return Ok(());
        };
        let voters = self.machines[leader].voters();
        let voters = voters.iter().filter_map(|node| self.host_of(*node));
        let voters: Vec<_> = voters.collect();
        if voters.is_empty() {
            return Ok(());
        }
        let mut random = self.sites.random.clone();
        let lost = self.lose_site(voters, &mut random);
        self.sites.random = random;
        lost
    }

    /// A node of the old site that starts when the new one works serves nobody: it hears first that the group has gone on.
    fn check_old_site(&self) -> Result<(), Broken> {
        let is_back = matches!(self.sites.step, Step::Return { .. }) && self.sites.lost.is_empty();
        let Some(leader) = self.leader().filter(|_| is_back) else {
            return Ok(());
        };
        let since_ns = self.machines[leader].since_ns.max(self.sites.back_ns);
        for (at, machine) in self.machines.iter().enumerate() {
            let is_old = machine.history != self.sites.history;
            if is_old && machine.since_ns > since_ns && self.serves(at) {
                let what =
                    format!("host {at} of the old site takes orders, and so does host {leader}");
                return Err(Broken::new(Rule::OneOrder, what));
            }
        }
        Ok(())
    }

    fn serves(&self, at: usize) -> bool {
        let node = self.machines[at].node.as_ref();
        node.is_some_and(|node| node.status.is_serving())
    }

    fn look_for_host(&mut self) {
        let free = |machine: &Machine| machine.duty == Duty::Free;
        if let Some(at) = self.machines.iter().position(free) {
            let node = self.sites.next_node;
            self.sites.next_node += 1;
            let until_ns = self.now_ns + JOINS_WITHIN_NS;
            self.sites.step = Step::Join { at, node, until_ns };
        }
    }

    /// Brings the host at `at` in as the standby `node`. The operator repeats the command until it is done.
    fn join(&mut self, at: usize, node: u64, answer: Option<Outcome>) -> Result<(), Broken> {
        if self.prepare_host(at, node, answer)? == Some(ChangeState::Done) {
            self.diary.note(format_args!("node {node} is a standby"));
            self.sites.step = Step::Rest;
            return Ok(());
        }
        let Some(leader) = self.leader() else {
            return Ok(());
        };
        let command = Command::AddNode(AddNode {
            node: Some(node),
            standby: true,
        });
        self.command(leader, command, &[leader, at]);
        Ok(())
    }

    /// Gives the host at `at` an empty journal as soon as the group has made a place for `node`. Returns how far that node is.
    pub(super) fn prepare_host(
        &mut self,
        at: usize,
        node: u64,
        answer: Option<Outcome>,
    ) -> Result<Option<ChangeState>, Broken> {
        let state = match answer {
            Some(Outcome::Ok(Reply::Membership(change))) => Some(change.state),
            Some(Outcome::Error(problem)) => {
                self.diary.note(format_args!(
                    "node {node} does not join yet: {}",
                    problem.message
                ));
                None
            }
            _ => None,
        };
        if state == Some(ChangeState::AwaitingNode) && self.machines[at].duty == Duty::Free {
            self.diary.note(format_args!(
                "host {at} gets an empty journal as node {node}"
            ));
            let begun = self.machines[at].begin_again(node);
            begun.map_err(|e| Broken::new(Rule::Refusals, format!("the simulator's disk: {e}")))?;
            self.machines[at].history = self.sites.history;
            self.start_ns[at] = self.now_ns;
            self.write_members()?;
        }
        Ok(state)
    }

    /// Another host takes the place of the one that went on alone. The operator takes the next step until that is done.
    fn exchange(
        &mut self,
        (from, to): (usize, usize),
        node: u64,
        answer: Option<Outcome>,
    ) -> Result<(), Broken> {
        self.keep_apart();
        self.prepare_host(to, node, answer)?;
        let Some(leader) = self.leader() else {
            return Ok(());
        };
        let old = self.machines[from].config.cluster.node;
        let voters = self.machines[leader].voters();
        let command = match [node, old].map(|node| voters.contains(&node)) {
            // They change.
            _ if voters.is_empty() => return Ok(()),
            [false, _] => Command::AddNode(AddNode {
                node: Some(node),
                standby: false,
            }),
            [true, true] if leader == from => {
                Command::TransferLeadership(TransferLeadership { to: Some(node) })
            }
            [true, true] => {
                self.sites.removed = Some(from);
                Command::RemoveNode(RemoveNode { node: old })
            }
            [true, false] => {
                self.diary
                    .note(format_args!("host {to} has the place of host {from}"));
                self.await_return();
                return Ok(());
            }
        };
        self.command(leader, command, &[from, to]);
        Ok(())
    }

    /// The old site comes back after a while.
    fn await_return(&mut self) {
        let pause_ns = self.sites.random.around(Duration::from_secs(2));
        self.sites.step = Step::Return {
            at_ns: self.now_ns + pause_ns,
        };
    }

    fn command(&mut self, at: usize, command: Command, may_fail: &[usize]) {
        if let Some(node) = &self.machines[at].node {
            self.sites.asked = Some(node.commands.give(command, "simulator"));
            self.plan_failure(may_fail);
        }
    }

    /// All files name all nodes, the old ones too, as the guide says.
    fn write_members(&mut self) -> Result<(), Broken> {
        let has_node = |(at, machine): (usize, &Machine)| {
            let node = machine.config.cluster.node;
            (machine.duty != Duty::Free).then(|| venue::member(node, at as u8 + 1))
        };
        let members = self.machines.iter().enumerate().filter_map(has_node);
        let members: Vec<_> = members.collect();
        for machine in &mut self.machines {
            let changed = machine.configure(|config| config.cluster.members.clone_from(&members));
            changed
                .map_err(|e| Broken::new(Rule::Refusals, format!("the simulator's files: {e}")))?;
        }
        Ok(())
    }

    /// Asks the node at `at` to go on alone, until it does. If another one must, the operator asks that one.
    fn promote(&mut self, at: usize, answer: Option<Outcome>) {
        self.keep_apart();
        if self.now_ns < self.sites.noticed_ns {
            return;
        }
        let mut at = at;
        if let Some(Outcome::Error(problem)) = answer {
            self.diary.note(format_args!(
                "host {at} does not go on alone: {}",
                problem.message
            ));
            let is_other = ["give the command there", "Promote another"]
                .map(|why| problem.message.contains(why));
            if is_other.contains(&true) {
                let left = self.left();
                at = *self.sites.random.pick(&left);
                self.sites.step = Step::Promote(at);
            }
        }
        let is_settled = |machine: &Machine| machine.since_ns + SETTLED_NS < self.now_ns;
        self.sites.rivals.clear();
        if self.sites.lost_ns + SETTLED_NS < self.now_ns && is_settled(&self.machines[at]) {
            let others = self.left().into_iter().filter(|other| *other != at);
            let others = others.filter(|other| is_settled(&self.machines[*other]));
            let rivals = others.filter_map(|other| {
                let node = self.machines[other].node.as_ref()?;
                Some((other, node.status.applied()))
            });
            self.sites.rivals = rivals.collect();
        }
        let command = Command::PromoteNode(PromoteNode {
            fenced_by: "the simulator says so".to_owned(),
            accept_loss: AcceptedLoss::Unknown,
            accept_clock: true,
            dry_run: false,
        });
        let planned = self.sites.failure;
        self.command(at, command, &[at]);
        // The failure is aimed at the promotion, which begins when the probes of the lost site have timed out.
        if self.sites.failure != planned
            && let Some((_, at_ns)) = &mut self.sites.failure
        {
            *at_ns += PROBE_NS;
        }
    }

    /// Looks whether the node at `at` has gone on alone. Call this only when its hard state cannot be lost any more.
    pub(super) fn look_at_history(&mut self, at: usize) -> Result<(), Broken> {
        let lineage = self.machines[at].lineage();
        if self.sites.step != Step::Promote(at) || lineage <= self.sites.lineage {
            return Ok(());
        }
        self.sites.lineage = lineage;
        self.diary.note(format_args!(
            "host {at} goes on alone; the old group had committed batch {}",
            self.auditor.index()
        ));
        let before = std::mem::take(&mut self.auditor);
        self.sites.before = Some((before, false));
        self.sites.history += 1;
        self.diary.count_fault(Trouble::Sites);
        self.machines[at].history = self.sites.history;
        let next = self.left().into_iter().find(|other| *other != at);
        match next.filter(|_| self.sites.random.happens(50)) {
            Some(to) => {
                let node = self.sites.next_node;
                self.sites.next_node += 1;
                self.sites.step = Step::Exchange { from: at, to, node };
            }
            None => self.await_return(),
        }
        // It may have been a voter of the old group, to which clients were connected.
        for member in &mut self.members {
            member.leave(at);
        }
        Ok(())
    }

    /// The lost hosts come back. Their nodes hear that the group has gone on without them, and end.
    fn take_back(&mut self) -> Result<(), Broken> {
        if self.leader().is_none() {
            return Ok(());
        }
        self.read_log()?;
        self.check_rivals()?;
        let lost = std::mem::take(&mut self.sites.lost);
        if !lost.is_empty() {
            self.network.heal_all();
            self.sites.back_ns = self.now_ns;
            self.diary.note("the lost site comes back");
        }
        for at in lost {
            if self.machines[at].duty == Duty::Lost {
                self.machines[at].duty = Duty::Node;
                self.start_ns[at] = self.now_ns + self.random.around(Duration::from_millis(500));
            }
        }
        let history = self.sites.history;
        let old = self.machines.iter().filter(|m| m.history != history);
        let disks: Vec<_> = old.map(|m| (m.duty, m.disk.inner().clone())).collect();
        if disks.iter().any(|(duty, _)| *duty != Duty::Free) {
            return Ok(());
        }
        if let Some((before, is_read)) = &mut self.sites.before {
            let disks = disks.iter().map(|(_, disk)| disk);
            before.read_to_end(disks)?;
            *is_read = true;
            let lost = before.messages_without(&self.auditor);
            self.diary.note(format_args!(
                "the old site has ended; {lost} messages to clients are lost"
            ));
        }
        self.sites.step = Step::Rest;
        self.check_before()
    }

    /// A node that was there, and had more, is the one that must go on.
    fn check_rivals(&mut self) -> Result<(), Broken> {
        for (other, applied) in std::mem::take(&mut self.sites.rivals) {
            if applied.index.0 != 0 && !self.auditor.has(applied) {
                let what = format!(
                    "a node went on alone without batch {}, although host {other} had it and was connected",
                    applied.index
                );
                return Err(Broken::new(Rule::NothingLost, what));
            }
        }
        Ok(())
    }

    /// Compares what clients got from the old group with its log.
    pub(super) fn check_before(&mut self) -> Result<(), Broken> {
        match &mut self.sites.before {
            Some((before, true)) => before.check_all_heard("the longest log of the old site"),
            Some((before, false)) => before.compare_heard(),
            None => Ok(()),
        }
    }

    /// Whether a node ended because its group has gone on without it. Its host waits for a new number then.
    pub(super) fn is_superseded(&mut self, at: usize, fatal: &Fatal) -> Result<bool, Broken> {
        if fatal.code != ExitCode::Removed {
            return Ok(false);
        }
        if let Step::Promote(promoted) = self.sites.step {
            self.look_at_history(promoted)?;
        }
        let is_old = self.machines[at].history != self.sites.history
            || self
                .sites
                .removed
                .take_if(|removed| *removed == at)
                .is_some();
        if is_old {
            self.machines[at].duty = Duty::Free;
        }
        Ok(is_old)
    }

    /// A client connects to a node of another history than it knows. It is not told: it must find out from the protocol.
    pub(super) fn guide_members(&mut self) {
        let history = self.sites.history;
        if history == 0 {
            return;
        }
        for member in &mut self.members {
            let is_due = member.reconnect_ns().is_some_and(|at| at <= self.now_ns);
            let to = self.machines[member.node].history;
            if !is_due || to == member.history {
                continue;
            }
            if to < member.history {
                member.choose_another(self.machines.len(), self.now_ns);
                continue;
            }
            member.history = to;
        }
    }

    /// Trouble ends. A site that was cut off while it lives is switched off: otherwise no other one could go on.
    pub(crate) fn end_of_sites(&mut self) {
        self.sites.failure = None;
        if let Step::Apart { .. } = self.sites.step {
            self.sites.step = Step::Rest;
        }
        if let Step::Promote(_) = self.sites.step {
            for at in self.sites.lost.clone() {
                self.machines[at].kill();
                self.machines[at].duty = Duty::Lost;
            }
        }
    }
}
