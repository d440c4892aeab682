//! A cluster with a DR site: a planned switchover to the standbys, or a forced promotion after the
//! primary site is lost. Then the old nodes rejoin.
//!
//! The operator takes one step at a time, and retries a command whose reply was lost. Nodes crash
//! at any moment in between. A forced promotion begins a new *history* of the log. What only the
//! old one has is lost, but must be in the journals of the old nodes, where `lockstep cluster loss`
//! finds it.

use super::World;
use crate::checks::auditor::Auditor;
use crate::invariant::{Invariant, Violation};
use crate::machine::{Machine, Role};
use crate::plan::fault::FaultKind;
use crate::random::Random;
use crate::venue;
use lockstep_admin_api::protocol::{
    AcceptedLoss, AddNode, ChangeState, Command, Outcome, PromoteNode, RemoveNode, Reply, SwitchSite,
    TransferLeadership,
};
use lockstep_pipeline::status::AppliedDigest;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::sync::mpsc::{Receiver, TryRecvError};
use std::time::Duration;

/// The mean time between two steps of the operator.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A new node must catch up within this time, although clients trade and nodes fail. See
/// [`World::extend_join_deadline`] for the time that does not count.
const JOINS_WITHIN_NS: u64 = 30_000_000_000;
/// After this time without an event, each node has its peers' log positions.
const STABLE_NS: u64 = 1_000_000_000;

/// Time until a connection attempt to a partitioned host is given up.
const PROBE_NS: u64 = 1_000_000_000;

/// How long the operator lets a node wait for peers that are lost. By itself it waits for `cluster.peer_wait`, which is
/// 10 s.
const REPAIR_NS: u64 = 12_000_000_000;

/// What the operator is doing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    /// Nothing: each host has a node of the cluster.
    Rest,
    /// Host `at` joins as a standby with the id `node`.
    Join { at: usize, node: u64, until_ns: u64 },
    /// One standby is partitioned, so it lags behind the other. Then the voters' site is lost.
    Lagging { until_ns: u64 },
    /// The voters' site is lost, and this host is to be force-promoted.
    Promote(usize),
    /// Host `from` has been promoted, and host `to` replaces it as `node`. So no node that the old
    /// site has an address for can fence it.
    Exchange { from: usize, to: usize, node: u64 },
    /// A new history has begun. The nodes of the old one return at this time, and are fenced.
    Return { at_ns: u64 },
}

#[derive(Debug)]
pub(crate) struct Sites {
    step: Step,
    random: Random,
    poll_ns: u64,
    pending: Option<Receiver<Outcome>>,
    /// Node ids are never reused.
    next_node: u64,
    /// A host that fails soon, in the middle of a command.
    failure: Option<(usize, u64)>,
    /// Whether the run's faults have ended, so that no more hosts fail.
    is_ending: bool,
    /// A host whose node was removed from the cluster, and may not have exited yet.
    removed: Option<usize>,
    /// The hosts of the lost site, and since when.
    lost: Vec<usize>,
    lost_ns: u64,
    /// When the lost site returned.
    back_ns: u64,
    /// When the operator notices the loss.
    noticed_ns: u64,
    /// The applied position of each other candidate for promotion.
    candidates: Vec<(usize, AppliedDigest)>,
    /// Counts the histories.
    pub history: u32,
    /// The timeline of the current history, as the nodes store it.
    timeline_id: u64,
    /// The term of the promoted node when the current history began.
    pub first_term: u64,
    /// The auditor of the previous history, and whether it has read that log to its end.
    before: Option<(Auditor, bool)>,
    /// The auditors of the histories before that. A stalled reader receives their messages late.
    older: Vec<Auditor>,
}

impl Sites {
    pub fn new(random: Random, hosts: usize) -> Self {
        Self {
            step: Step::Rest,
            random,
            poll_ns: 0,
            pending: None,
            next_node: hosts as u64 + 1,
            failure: None,
            is_ending: false,
            removed: None,
            lost: Vec::new(),
            lost_ns: 0,
            back_ns: 0,
            noticed_ns: 0,
            candidates: Vec::new(),
            history: 0,
            timeline_id: 0,
            first_term: 0,
            before: None,
            older: Vec::new(),
        }
    }

    /// The auditor of the log before the present one.
    pub fn before(&mut self) -> &mut Auditor {
        &mut self.before.get_or_insert_default().0
    }

    /// The auditors of all abandoned histories.
    pub fn abandoned(&mut self) -> impl Iterator<Item = &mut Auditor> {
        let before = self.before.iter_mut().map(|(auditor, _)| auditor);
        self.older.iter_mut().chain(before)
    }

    /// The reply to the last command; `None` if it was lost or there was no command, `Err` while it
    /// is pending.
    fn response(&mut self) -> Result<Option<Outcome>, ()> {
        let response = match self.pending.as_ref().map(Receiver::try_recv) {
            Some(Err(TryRecvError::Empty)) => return Err(()),
            Some(Ok(outcome)) => Some(outcome),
            Some(Err(TryRecvError::Disconnected)) | None => None,
        };
        self.pending = None;
        Ok(response)
    }
}

impl World {
    /// The auditor of a node's history; `None` during its promotion or after an outage, when that is not yet known.
    pub(super) fn auditor_of(&mut self, at: usize) -> Option<&mut Auditor> {
        match self.machines[at].history == self.sites.history {
            _ if self.is_promoted(at) || self.is_in_doubt(at) => None,
            true => Some(&mut self.auditor),
            false => Some(self.sites.before()),
        }
    }

    /// Whether the node's forced promotion has been requested, and may have happened.
    pub(super) fn is_promoted(&self, at: usize) -> bool {
        self.sites.step == Step::Promote(at)
    }

    /// Truncates the log of a node that waits for a copy from a lost or fenced site. No other repair gets an operator's
    /// help.
    pub(super) fn cut_if_site_is_lost(&mut self, at: usize) -> Result<(), Violation> {
        let machine = &self.machines[at];
        let is_lost = machine.history != self.sites.history || matches!(self.sites.step, Step::Promote(_));
        if !is_lost || !machine.is_repairing() || self.now_ns < machine.since_ns + REPAIR_NS {
            return Ok(());
        }
        self.trace.note(format_args!("the operator cuts the log of host {at} at the damage"));
        self.kill(at);
        self.note_lost_writes(at);
        let cut = crate::checks::forks::cut_at_damage(self.machines[at].disk.inner());
        cut.map_err(|e| Violation::new(Invariant::ExpectedExit, format!("no cut: {e}")))
    }

    /// Injects a switchover to the standbys, or the loss of the voters' site.
    pub(crate) fn change_sites(&mut self, random: &mut Random) -> Result<(), Violation> {
        let is_whole = self.is_whole();
        let Some(leader) = self.leader().filter(|_| is_whole) else {
            return Ok(());
        };
        let voters = self.machines[leader].voters();
        let voters: Vec<_> = voters.iter().filter_map(|node| self.host_of(*node)).collect();
        if voters.is_empty() || voters.len() == self.machines.len() {
            return Ok(());
        }
        if random.happens(40) {
            if let Some(node) = &self.machines[leader].node {
                let fault = Some(FaultKind::Sites);
                let to = self.machines[self.others(&voters)[0]].config.cluster.node;
                let command = Command::SwitchSite(SwitchSite { to, force: false });
                self.operator.send_as(fault, &node.commands, command, &self.trace);
            }
            let other = random.below(self.machines.len() as u64) as usize;
            self.plan_failure(&[leader, other]);
            return Ok(());
        }
        let standbys = self.others(&voters);
        if standbys.len() > 1 && random.happens(50) {
            let apart = *random.pick(&standbys);
            let hosts: Vec<_> = self.machines.iter().map(|machine| machine.host).collect();
            let others: Vec<_> = hosts.iter().copied().filter(|host| *host != hosts[apart]).collect();
            self.network.partition(&[hosts[apart]], &others);
            self.trace.note(format_args!("host {apart} loses its links, and its site is needed soon"));
            let until_ns = self.now_ns + random.around(Duration::from_millis(500));
            self.sites.step = Step::Lagging { until_ns };
            return Ok(());
        }
        self.lose_site(voters, random)
    }

    /// The hosts that are not among these.
    pub(super) fn others(&self, hosts: &[usize]) -> Vec<usize> {
        let all = 0..self.machines.len();
        all.filter(|at| !hosts.contains(at)).collect()
    }

    /// Loses the site with these hosts. The operator will promote a node of the other site.
    fn lose_site(&mut self, mut voters: Vec<usize>, random: &mut Random) -> Result<(), Violation> {
        // One voter may survive, as long as no quorum does.
        if voters.len() > 1 && random.happens(30) {
            voters.swap_remove(random.below(voters.len() as u64) as usize);
        }
        let is_partitioned = random.happens(40);
        let has_power = is_partitioned || random.happens(50);
        let how = match (is_partitioned, has_power) {
            (true, _) => "is partitioned but running",
            (_, true) => "crashes",
            _ => "loses power",
        };
        self.trace.note(format_args!("the site of the hosts {voters:?} {how}"));
        for at in voters.iter().copied().filter(|_| !is_partitioned) {
            if has_power {
                self.machines[at].kill()
            } else {
                self.cut_power(at)?
            }
            self.machines[at].role = Role::Lost;
        }
        self.sites.lost = voters;
        self.sites.lost_ns = self.now_ns;
        // Half of the operators act before the nodes have exchanged their log positions.
        let notices = random.happens(50);
        self.sites.noticed_ns = if notices { self.now_ns + 2 * STABLE_NS } else { self.now_ns };
        self.network.heal_all();
        self.partition_lost_site();
        let left = self.left();
        self.sites.step = Step::Promote(*random.pick(&left));
        Ok(())
    }

    /// The hosts that are not lost.
    fn left(&self) -> Vec<usize> {
        self.others(&self.sites.lost)
    }

    fn partition_lost_site(&self) {
        let host = |at: &usize| self.machines[*at].host;
        let left: Vec<_> = self.left().iter().map(host).collect();
        let lost: Vec<_> = self.sites.lost.iter().map(host).collect();
        self.network.partition(&left, &lost);
    }

    pub(super) fn host_of(&self, node: u64) -> Option<usize> {
        let mut machines = self.machines.iter();
        machines.position(|m| node != 0 && m.config.cluster.node == node)
    }

    /// Whether the operator is idle, and each host has a node of the cluster.
    pub(super) fn is_whole(&self) -> bool {
        let mut machines = self.machines.iter();
        self.sites.step == Step::Rest && machines.all(|machine| machine.role == Role::Node)
    }

    /// May schedule a crash of one of these hosts during the command that was just sent.
    fn plan_failure(&mut self, hosts: &[usize]) {
        if self.sites.is_ending {
            return;
        }
        // A join is polled until it is done, which takes about eight round trips. A distant one gets as many crashes as
        // a nearby one, instead of so many that no connection lasts long enough.
        let is_join = matches!(self.sites.step, Step::Join { .. } | Step::Exchange { .. });
        let polls = if is_join { 1 + 8 * self.distance.round_trip_ns() / POLL_INTERVAL.as_nanos() as u64 } else { 1 };
        let random = &mut self.sites.random;
        if random.below(100 * polls) < 40 {
            let within_ns = *random.pick(&[1_000_000, 10_000_000, 200_000_000]);
            let at_ns = self.now_ns + random.below(within_ns);
            self.sites.failure = Some((*random.pick(hosts), at_ns));
        }
    }

    /// The operator takes the next step, if it is due.
    pub(super) fn manage_sites(&mut self) -> Result<(), Violation> {
        if let Some((at, at_ns)) = self.sites.failure
            && self.now_ns >= at_ns
        {
            self.sites.failure = None;
            if self.machines[at].node.is_some() {
                self.trace.note(format_args!("host {at} fails in the middle of a command"));
                if self.sites.random.happens(50) { self.kill(at) } else { self.cut_power(at)? }
            }
        }
        if let Step::Promote(at) = self.sites.step
            && self.serves(at)
        {
            self.check_promotion(at)?;
        }
        self.check_old_site()?;
        if self.now_ns < self.sites.poll_ns {
            return Ok(());
        }
        let interval_ns = self.sites.random.around(POLL_INTERVAL);
        self.sites.poll_ns = self.now_ns + interval_ns;
        self.extend_join_deadline(interval_ns);
        let Ok(response) = self.sites.response() else {
            return Ok(());
        };
        match self.sites.step {
            Step::Rest => self.add_free_host(),
            Step::Join { at, node, until_ns } => {
                if self.now_ns > until_ns {
                    let what = format!("node {node} has not caught up in time");
                    return Err(Violation::new(Invariant::Liveness, what));
                }
                return self.join(at, node, response);
            }
            Step::Lagging { until_ns } if self.now_ns >= until_ns => return self.end_lagging(),
            Step::Lagging { .. } => {}
            Step::Promote(at) => self.promote(at, response),
            Step::Exchange { from, to, node } => return self.exchange(from, to, node, response),
            Step::Return { at_ns } if self.now_ns >= at_ns => return self.restore_lost_site(),
            Step::Return { .. } => {}
        }
        Ok(())
    }

    /// Adds `interval_ns` to the deadline of a join if no node could catch up now: the new node is down, or another
    /// node is down and none leads. A cluster that has all its nodes and no leader gets no more time. A node that
    /// repairs its log counts as down only for as long as it may wait for its peers.
    fn extend_join_deadline(&mut self, interval_ns: u64) {
        let has_leader = self.leader().is_some();
        let is_down = |machine: &Machine| {
            let is_overdue = machine.is_repairing() && self.now_ns >= machine.since_ns + REPAIR_NS;
            machine.role == Role::Node && machine.node.is_none() && !is_overdue
        };
        if let Step::Join { at, until_ns, .. } = &mut self.sites.step
            && (is_down(&self.machines[*at]) || !has_leader && self.machines.iter().any(is_down))
        {
            *until_ns += interval_ns;
        }
    }

    /// Loses the voters' site while one standby lags.
    fn end_lagging(&mut self) -> Result<(), Violation> {
        // Without a leader, the voters are not known.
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

    /// Checks that a node of the old site, started after the promotion, is fenced before it serves
    /// a client.
    fn check_old_site(&self) -> Result<(), Violation> {
        let is_back = matches!(self.sites.step, Step::Return { .. }) && self.sites.lost.is_empty();
        let Some(leader) = self.leader().filter(|_| is_back) else {
            return Ok(());
        };
        let since_ns = self.machines[leader].since_ns.max(self.sites.back_ns);
        for (at, machine) in self.machines.iter().enumerate() {
            let is_old = machine.history != self.sites.history;
            if is_old && machine.since_ns > since_ns && self.serves(at) {
                let what = format!("host {at} of the old site accepts orders, and so does host {leader}");
                return Err(Violation::new(Invariant::TotalOrder, what));
            }
        }
        Ok(())
    }

    fn serves(&self, at: usize) -> bool {
        let node = self.machines[at].node.as_ref();
        node.is_some_and(|node| node.status.is_serving())
    }

    fn add_free_host(&mut self) {
        let free = |machine: &Machine| machine.role == Role::Free;
        if let Some(at) = self.machines.iter().position(free) {
            let node = self.sites.next_node;
            self.sites.next_node += 1;
            let until_ns = self.now_ns + JOINS_WITHIN_NS;
            self.sites.step = Step::Join { at, node, until_ns };
        }
    }

    /// Adds host `at` as the standby `node`. The operator retries the command until it is done.
    fn join(&mut self, at: usize, node: u64, response: Option<Outcome>) -> Result<(), Violation> {
        if self.prepare_host(at, node, response)? == Some(ChangeState::Done) {
            self.trace.note(format_args!("node {node} is a standby"));
            self.sites.step = Step::Rest;
            return Ok(());
        }
        let Some(leader) = self.leader() else {
            return Ok(());
        };
        let command = Command::AddNode(AddNode { node: Some(node), standby: true });
        self.command(leader, command, &[leader, at]);
        Ok(())
    }

    /// Gives host `at` an empty journal as soon as the cluster has added `node`. Returns the state
    /// of the join.
    pub(super) fn prepare_host(
        &mut self,
        at: usize,
        node: u64,
        response: Option<Outcome>,
    ) -> Result<Option<ChangeState>, Violation> {
        let state = match response {
            Some(Outcome::Ok(Reply::Membership(change))) => Some(change.state),
            Some(Outcome::Error(problem)) => {
                self.trace.note(format_args!("node {node} does not join yet: {}", problem.message));
                None
            }
            _ => None,
        };
        if state == Some(ChangeState::AwaitingNode) && self.machines[at].role == Role::Free {
            self.trace.note(format_args!("host {at} gets an empty journal as node {node}"));
            let begun = self.machines[at].reformat(node);
            begun.map_err(|e| Violation::new(Invariant::ExpectedExit, format!("the simulator's disk: {e}")))?;
            self.machines[at].history = self.sites.history;
            self.start_ns[at] = self.now_ns;
            self.write_members()?;
        }
        Ok(state)
    }

    /// Takes the next step in replacing the promoted host by another.
    fn exchange(&mut self, from: usize, to: usize, node: u64, response: Option<Outcome>) -> Result<(), Violation> {
        self.partition_lost_site();
        self.prepare_host(to, node, response)?;
        let Some(leader) = self.leader() else {
            return Ok(());
        };
        let old = self.machines[from].config.cluster.node;
        let voters = self.machines[leader].voters();
        let command = match [node, old].map(|node| voters.contains(&node)) {
            // Joint consensus.
            _ if voters.is_empty() => return Ok(()),
            [false, _] => Command::AddNode(AddNode { node: Some(node), standby: false }),
            [true, true] if leader == from => {
                Command::TransferLeadership(TransferLeadership { to: Some(node), force: false })
            }
            [true, true] => {
                self.sites.removed = Some(from);
                Command::RemoveNode(RemoveNode { node: old })
            }
            [true, false] => {
                self.trace.note(format_args!("host {to} has replaced host {from}"));
                self.await_return();
                return Ok(());
            }
        };
        self.command(leader, command, &[from, to]);
        Ok(())
    }

    /// Schedules the return of the old site.
    fn await_return(&mut self) {
        let pause_ns = self.sites.random.around(Duration::from_secs(2));
        self.sites.step = Step::Return { at_ns: self.now_ns + pause_ns };
    }

    fn command(&mut self, at: usize, command: Command, may_fail: &[usize]) {
        if let Some(node) = &self.machines[at].node {
            self.sites.pending = Some(node.commands.give(command, "simulator"));
            self.plan_failure(may_fail);
        }
    }

    /// Lists all nodes in all configuration files, the old ones too, as the guide recommends.
    fn write_members(&mut self) -> Result<(), Violation> {
        let has_node = |(at, machine): (usize, &Machine)| {
            let node = machine.config.cluster.node;
            (machine.role != Role::Free).then(|| venue::member(node, at as u8 + 1))
        };
        let members = self.machines.iter().enumerate().filter_map(has_node);
        let members: Vec<_> = members.collect();
        for machine in &mut self.machines {
            let changed = machine.configure(|config| config.cluster.nodes.clone_from(&members));
            changed.map_err(|e| Violation::new(Invariant::ExpectedExit, format!("the simulator's files: {e}")))?;
        }
        Ok(())
    }

    /// Retries the promotion of host `at`. If the refusal points to another node, the operator
    /// tries that one.
    fn promote(&mut self, at: usize, response: Option<Outcome>) {
        self.partition_lost_site();
        if self.now_ns < self.sites.noticed_ns {
            return;
        }
        let mut at = at;
        if let Some(Outcome::Error(problem)) = response {
            self.trace.note(format_args!("host {at} refuses the promotion: {}", problem.message));
            let is_other =
                ["more records, which would be lost", "Promote another"].map(|why| problem.message.contains(why));
            if is_other.contains(&true) {
                let left = self.left();
                at = *self.sites.random.pick(&left);
                self.sites.step = Step::Promote(at);
            }
        }
        let is_stable = |machine: &Machine| machine.since_ns + STABLE_NS < self.now_ns;
        self.sites.candidates.clear();
        if self.sites.lost_ns + STABLE_NS < self.now_ns && is_stable(&self.machines[at]) {
            let others = self.left().into_iter().filter(|other| *other != at);
            let others = others.filter(|other| is_stable(&self.machines[*other]));
            let candidates = others.filter_map(|other| {
                let node = self.machines[other].node.as_ref()?;
                Some((other, node.status.applied()))
            });
            self.sites.candidates = candidates.collect();
        }
        let command = Command::PromoteNode(PromoteNode {
            fenced_by: "fenced by the simulator".to_owned(),
            accept_loss: AcceptedLoss::Unknown,
            accept_clock: true,
            ..PromoteNode::default()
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

    /// Checks whether host `at` has been promoted. Call this only when its hard state can no longer
    /// be lost.
    pub(super) fn check_promotion(&mut self, at: usize) -> Result<(), Violation> {
        let timeline_id = self.machines[at].timeline_id();
        if self.sites.step != Step::Promote(at) || timeline_id <= self.sites.timeline_id {
            return Ok(());
        }
        self.sites.timeline_id = timeline_id;
        self.sites.first_term = self.machines[at].hard_state().term;
        self.trace
            .note(format_args!("host {at} is promoted; the old cluster had committed batch {}", self.auditor.index()));
        self.collect_logged_facts();
        let before = std::mem::take(&mut self.auditor);
        let older = self.sites.before.replace((before, false));
        self.sites.older.extend(older.map(|(auditor, _)| auditor));
        self.sites.history += 1;
        self.note_cause();
        self.trace.count_fault(FaultKind::Sites);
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
        // It may have been a voter of the old cluster, with clients connected.
        for client in &mut self.clients {
            client.leave(at);
        }
        Ok(())
    }

    /// Brings the lost hosts back. Their nodes are fenced, and exit.
    fn restore_lost_site(&mut self) -> Result<(), Violation> {
        if self.leader().is_none() {
            return Ok(());
        }
        self.read_log()?;
        self.check_candidates()?;
        let lost = std::mem::take(&mut self.sites.lost);
        if !lost.is_empty() {
            self.network.heal_all();
            self.sites.back_ns = self.now_ns;
            self.trace.note("the lost site comes back");
        }
        for at in lost {
            if self.machines[at].role == Role::Lost {
                self.machines[at].role = Role::Node;
                self.start_ns[at] = self.now_ns + self.random.around(Duration::from_millis(500));
            }
        }
        let history = self.sites.history;
        let old = self.machines.iter().filter(|m| m.history != history);
        let disks: Vec<_> = old.map(|m| (m.role, m.disk.inner().clone())).collect();
        if disks.iter().any(|(role, _)| *role != Role::Free) {
            return Ok(());
        }
        if let Some((before, is_read)) = &mut self.sites.before {
            let disks = disks.iter().map(|(_, disk)| disk);
            before.read_to_end(disks)?;
            *is_read = true;
            let lost = before.messages_without(&self.auditor);
            self.trace.note(format_args!("the old site has ended; {lost} messages to clients are lost"));
        }
        self.sites.step = Step::Rest;
        self.check_before()
    }

    /// Checks that no connected node had a longer log than the promoted one.
    fn check_candidates(&mut self) -> Result<(), Violation> {
        for (other, applied) in std::mem::take(&mut self.sites.candidates) {
            if applied.index.0 != 0 && !self.auditor.has(applied) {
                let what = format!(
                    "a node was promoted without batch {}, although host {other} had it and was connected",
                    applied.index
                );
                return Err(Violation::new(Invariant::Durability, what));
            }
        }
        Ok(())
    }

    /// Compares what clients received from the old cluster with its log.
    pub(super) fn check_before(&mut self) -> Result<(), Violation> {
        match &mut self.sites.before {
            Some((before, true)) => before.check_all_received("the longest log of the old site"),
            Some((before, false)) => before.compare_received(),
            None => Ok(()),
        }
    }

    /// Whether a node exited because it was fenced or removed. Its host then waits for a new node
    /// id.
    pub(super) fn is_superseded(&mut self, at: usize, fatal: &Fatal) -> Result<bool, Violation> {
        if fatal.code != ExitCode::Removed {
            return Ok(false);
        }
        if let Step::Promote(promoted) = self.sites.step {
            self.check_promotion(promoted)?;
        }
        let is_old = self.machines[at].history != self.sites.history
            || self.sites.removed.take_if(|removed| *removed == at).is_some();
        if is_old {
            self.machines[at].role = Role::Free;
        }
        Ok(is_old)
    }

    /// Lets clients move to a newer history, but not back. They must detect the change from the
    /// protocol alone.
    pub(super) fn route_clients(&mut self) {
        let history = self.sites.history;
        if history == 0 {
            return;
        }
        for client in &mut self.clients {
            let is_due = client.reconnect_ns().is_some_and(|at| at <= self.now_ns);
            let to = self.machines[client.node].history;
            if !is_due || to == client.history {
                continue;
            }
            if to < client.history {
                client.choose_another(self.machines.len(), self.now_ns);
                continue;
            }
            client.history = to;
        }
    }

    /// Ends the site faults. A partitioned site that is still running is switched off, because it
    /// would block the promotion.
    pub(crate) fn end_of_sites(&mut self) {
        self.sites.failure = None;
        self.sites.is_ending = true;
        if let Step::Lagging { .. } = self.sites.step {
            self.sites.step = Step::Rest;
        }
        if let Step::Promote(_) = self.sites.step {
            for at in self.sites.lost.clone() {
                self.machines[at].kill();
                self.machines[at].role = Role::Lost;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::scenario::Scenario;
    use crate::trace::Trace;

    /// Shorter than the real deadline, which would take long to simulate.
    const DEADLINE_NS: u64 = 6_000_000_000;

    /// A sole voter on host 0, whose first or second standby has just got its empty journal on host `at`.
    fn joining(at: usize) -> World {
        let scenario = Scenario::named("loss-sole").unwrap();
        let mut world = World::new(1_799_409_943_673, scenario, &[], &Trace::default()).unwrap();
        world.step_until(JOINS_WITHIN_NS, "the join has begun", |it| it.machines[at].role == Role::Node).unwrap();
        let Step::Join { until_ns, .. } = &mut world.sites.step else {
            panic!("host {at} does not join: {:?}", world.sites.step);
        };
        *until_ns = world.now_ns + DEADLINE_NS;
        world
    }

    /// Regression: seven crashes kept a sole voter down for half of a join's deadline, and the standby was blamed
    /// (seed 27:1799410064656 of `poison-sites`).
    #[test]
    fn a_join_may_wait_for_a_crashed_node() {
        for crashed in [0, 1] {
            let mut world = joining(1);
            world.kill(crashed);
            world.start_ns[crashed] = world.now_ns + DEADLINE_NS;
            let has_joined = |world: &World| !matches!(world.sites.step, Step::Join { at: 1, .. });
            world.step_until(3 * DEADLINE_NS, "the join is done", has_joined).unwrap();
            assert!(world.now_ns > DEADLINE_NS);
        }
    }

    /// Regression: crashes during joins used up the time in which the venue must recover without faults (seed
    /// 27:1799429690870 of `poison-sites`).
    #[test]
    fn no_host_fails_during_a_command_after_the_faults_have_ended() {
        let mut world = joining(1);
        let plans_failure = |world: &mut World| {
            (0..1_000).for_each(|_| world.plan_failure(&[0]));
            world.sites.failure.is_some()
        };
        assert!(plans_failure(&mut world));
        world.end_of_sites();
        assert!(!plans_failure(&mut world));
    }

    #[test]
    fn a_running_node_that_does_not_catch_up_is_a_violation() {
        let mut world = joining(1);
        world.network.partition(&[world.machines[0].host], &[world.machines[1].host]);
        let violation = world.step_until(2 * DEADLINE_NS, "the check fails", |_| false).unwrap_err();
        assert!(violation.what.ends_with("has not caught up in time"), "{violation}");
    }

    #[test]
    fn a_repair_that_takes_too_long_is_a_violation() {
        let mut world = joining(2);
        world.network.partition(&[world.machines[0].host], &[world.machines[1].host]);
        world.cut_power(0).unwrap();
        world.machines[0].configure(|config| config.cluster.peer_wait_ms = 60_000).unwrap();
        let until_ns = world.now_ns + REPAIR_NS + 2 * DEADLINE_NS;
        let violation = world.step_until(until_ns, "the check fails", |_| false).unwrap_err();
        assert!(world.machines[0].is_repairing());
        assert!(violation.what.ends_with("has not caught up in time"), "{violation}");
    }
}
