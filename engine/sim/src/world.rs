//! The simulated world: hosts with their nodes, clients and an operator. All of them use one time.
//!
//! Each step moves the time to the next moment at which something can happen, and runs every part once. Trouble occurs
//! between two steps. A venue has one node, or a group of them.

mod calm;
mod commands;
mod group;
mod injection;
mod poison;
mod raft;
mod sites;

use crate::auditor::Auditor;
use crate::diary::Diary;
use crate::forks::Meanings;
use crate::machine::{Duty, Machine};
use crate::member::{Member, Venue};
use crate::operator::Operator;
use crate::random::Random;
use crate::release::{lacks_feature, some_release};
use crate::rule::{Broken, Rule};
use crate::scenario::{Scenario, Trouble};
use crate::{trouble, venue};
pub use calm::SERVES_WITHIN;
use lockstep_api::config::{AcknowledgePolicy, AfterOutage};
use lockstep_net::MemoryNetwork;
use lockstep_node::by_hand::NodeByHand;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::collections::BTreeMap;
use std::time::Duration;

const SECOND_NS: u64 = 1_000_000_000;
/// The longest time of one step, because nodes have timers that are not visible from outside.
const IDLE_NS_MAX: u64 = 50_000_000;
/// The same in a group, whose elections depend on such timers.
const GROUP_IDLE_NS_MAX: u64 = 2_000_000;
const AUDIT_NS: u64 = SECOND_NS;
/// Average time between two requests of all clients together: more than 20 requests a second.
const REQUEST_INTERVAL: Duration = Duration::from_millis(45);

#[derive(Debug)]
pub struct World {
    pub now_ns: u64,
    pub machines: Vec<Machine>,
    pub members: Vec<Member>,
    pub network: MemoryNetwork,
    pub operator: Operator,
    pub auditor: Auditor,
    pub diary: Diary,
    /// Random numbers for steps, kills and similar events.
    pub(crate) random: Random,
    pub(crate) troubles: Vec<trouble::Due>,
    /// For each node that is down, when the supervisor starts it.
    pub(crate) start_ns: Vec<u64>,
    /// Nodes that were asked to stop cleanly.
    pub(crate) is_stopping: Vec<bool>,
    /// How much the true time is after [`venue::BEGIN_NS`] at the start of the run.
    pub(crate) begin_ns: u64,
    request_ns: u64,
    /// Until then, clients send requests in each step.
    pub(crate) rush_until_ns: u64,
    audit_ns: u64,
    pub steps: u64,
    pub starts: u64,
    pub is_over: bool,
    pub(crate) has_clock_trouble: bool,
    pub(crate) has_disk_trouble: bool,
    has_poison: bool,
    has_sites: bool,
    pub(crate) sites: sites::Sites,
    has_lost_power: bool,
    meanings: Meanings,
    /// A power cut under `local` may have taken acknowledged batches, and the log has not grown beyond this index since then.
    lost_after: Option<u64>,
    /// The first node that led in each term of a history.
    leaders: BTreeMap<(u32, u64), usize>,
    raft: raft::RaftChecker,
    /// `None` unless the scenario aims faults at cluster commands.
    cluster_operator: Option<commands::ClusterOperator>,
}

impl World {
    pub fn new(
        seed: u64,
        scenario: &Scenario,
        without: &[Trouble],
        diary: &Diary,
    ) -> std::io::Result<Self> {
        let mut random = Random::new(seed, "world");
        let network = MemoryNetwork::new(random.next());
        let chosen = trouble::choose(seed, scenario, without);
        let names: Vec<_> = chosen.iter().map(|trouble| trouble.name()).collect();
        diary.note(format_args!("troubles: {}", names.join(", ")));
        // In a group, memory is enough if no host loses power.
        let has_commands = scenario.troubles.contains(&Trouble::AimedCrash);
        let may_replicate =
            scenario.nodes > 1 && !chosen.contains(&Trouble::PowerCut) && !has_commands;
        let policy = match may_replicate && random.happens(50) {
            true => AcknowledgePolicy::Replicated,
            false => scenario.policy,
        };
        let has_power = policy != AcknowledgePolicy::Durable;
        let mut config = venue::config(scenario.policy);
        // With the usual limit, hardly any batch is full.
        if seed.is_multiple_of(7) {
            config.journal.batch_records_max = 16;
        }
        config.snapshot.every_records = *random.pick(&[40, 200, 700]);
        if chosen.contains(&Trouble::Operator) && random.happens(50) {
            // This needs an operator, because somebody must resume trading.
            config.day.after_outage = AfterOutage::Halt;
        }
        let machine = |number| {
            let mut plan = trouble::disk_plan(seed, &chosen, has_power);
            plan.seed ^= u64::from(number - 1) << 32;
            let members = scenario.nodes - scenario.standbys;
            let mut config = venue::on_host(number, members, policy, &config);
            if number > members {
                config.cluster.node = 0;
            }
            let random = match number {
                1 => Random::new(seed, "machine"),
                _ => Random::new(seed, &format!("machine {number}")),
            };
            Machine::new(number, config, &network, plan, random)
        };
        let machines: Vec<_> = (1..=scenario.nodes)
            .map(machine)
            .collect::<Result<_, _>>()?;
        let member = |session| {
            Member::new(
                session,
                &network,
                Random::new(seed, &format!("member {session}")),
            )
        };
        let begin_ns = match random.happens(25) {
            true => venue::LATE_NS,
            false => venue::BEGIN_NS,
        };
        let sites = sites::Sites::new(Random::new(seed, "two sites"), machines.len());
        let cluster_operator = has_commands.then(|| {
            let random = Random::new(seed, "cluster commands");
            commands::ClusterOperator::new(random, &chosen, machines.len())
        });
        let mut world = Self {
            now_ns: 0,
            start_ns: vec![0; machines.len()],
            is_stopping: vec![false; machines.len()],
            machines,
            members: (1..=venue::MEMBERS).map(member).collect(),
            operator: Operator::new(Random::new(seed, "operator")),
            auditor: Auditor::default(),
            diary: diary.clone(),
            random,
            troubles: trouble::Due::all(seed, scenario, &chosen),
            begin_ns,
            request_ns: SECOND_NS,
            rush_until_ns: 0,
            audit_ns: AUDIT_NS,
            steps: 0,
            starts: 0,
            is_over: false,
            has_lost_power: false,
            meanings: Meanings::default(),
            lost_after: None,
            leaders: BTreeMap::new(),
            raft: raft::RaftChecker::default(),
            cluster_operator,
            has_clock_trouble: chosen.contains(&Trouble::Clock),
            has_sites: scenario.troubles.contains(&Trouble::Sites),
            sites,
            has_poison: chosen.contains(&Trouble::Poison),
            has_disk_trouble: chosen.iter().any(|trouble| trouble.is_of_disk()),
            network,
        };
        if has_commands {
            // Most logins are refused here, so long pauses after them would leave few orders in flight.
            world.members.iter_mut().for_each(|m| m.come_back(0));
        }
        let mut releases = Random::new(seed, "installed releases");
        for (at, machine) in world.machines.iter_mut().enumerate() {
            if at as u8 >= scenario.nodes - scenario.standbys {
                machine.duty = Duty::Free;
            }
            machine.set_wall_ns(begin_ns);
            if chosen.contains(&Trouble::Releases) {
                machine.program.release = some_release(&mut releases);
                machine.install(machine.program.release);
            }
        }
        Ok(world)
    }

    /// The time that a correct clock shows.
    pub fn true_ns(&self) -> u64 {
        self.begin_ns + self.now_ns
    }

    /// Runs with trouble until `end_ns`, then without, and compares everything at the end.
    pub fn run(&mut self, end_ns: u64) -> Result<(), Broken> {
        while self.now_ns < end_ns && !self.is_over {
            self.step()?;
            self.make_requests();
            trouble::come(self)?;
        }
        match self.is_over {
            true => Ok(()),
            false => self.end(),
        }
    }

    /// Moves the time and runs every part once.
    fn step(&mut self) -> Result<(), Broken> {
        self.steps += 1;
        let by_ns = self.pause_ns();
        self.now_ns += by_ns;
        self.diary.set_now_ns(self.now_ns);
        self.network.advance(Duration::from_nanos(self.now_ns));
        let mut work = 0;
        for at in 0..self.machines.len() {
            self.machines[at].advance(by_ns);
            work += self.step_node(at)?;
        }
        self.check_leaders()?;
        self.check_logs()?;
        self.operate_cluster()?;
        if self.has_sites {
            // Before any client hears a node that goes on alone.
            self.manage_sites()?;
        }
        work += self.step_members()?;
        self.operator.poll(&self.diary);
        if work > 0 {
            self.machines.iter_mut().for_each(Machine::disturb);
        }
        if self.now_ns >= self.audit_ns {
            self.audit_ns = self.now_ns + AUDIT_NS;
            self.audit()?;
            self.rescue_hosts()?;
            self.decide_about_poison();
        }
        Ok(())
    }

    /// A disk that hangs keeps its node from answering, and no restart of the process helps.
    fn rescue_hosts(&mut self) -> Result<(), Broken> {
        for at in 0..self.machines.len() {
            if self.machines[at].is_hung() && self.random.happens(30) {
                self.diary
                    .note("the operator sees that nothing is answered");
                self.cut_power(at)?;
            }
        }
        Ok(())
    }

    /// How long nothing can happen.
    fn pause_ns(&mut self) -> u64 {
        let soon_ns = 2_000 + self.random.below(60_000);
        if !self.machines.iter().all(Machine::is_quiet) {
            return soon_ns;
        }
        let network = self.network.next_event().map(|at| at.as_nanos() as u64);
        let members = self.members.iter().filter_map(Member::reconnect_ns);
        let starts = self.start_ns.iter().copied().filter(|at| *at > self.now_ns);
        let troubles = self.troubles.iter().map(|due| due.at_ns);
        let moments = members.chain(starts).chain(troubles).chain(network);
        let moments = moments.chain([self.request_ns, self.audit_ns]);
        // What is overdue waits for something else.
        let next_ns = moments.filter(|at| *at > self.now_ns).min();
        let idle = self.machines.iter().filter_map(Machine::idle_ns).min();
        let idle_ns_max = match self.is_group() {
            true => GROUP_IDLE_NS_MAX,
            false => IDLE_NS_MAX,
        };
        let pause_ns = next_ns.map_or(idle_ns_max, |next| next.saturating_sub(self.now_ns));
        pause_ns
            .min(idle.unwrap_or(idle_ns_max))
            .clamp(soon_ns, idle_ns_max)
    }

    fn step_node(&mut self, at: usize) -> Result<usize, Broken> {
        if self.machines[at].node.is_none() {
            if self.now_ns >= self.start_ns[at] && self.machines[at].duty == Duty::Node {
                self.start(at)?;
            }
            return Ok(0);
        }
        let stepped = self.machines[at].step(&mut self.random);
        let work = match stepped {
            Ok(work) => work,
            Err(fatal) => return self.node_ended(at, &fatal).map(|()| 1),
        };
        if self.is_stopping[at]
            && self.machines[at]
                .node
                .as_ref()
                .is_some_and(NodeByHand::is_stopped)
        {
            self.finish(at)?;
        }
        Ok(work)
    }

    /// Starts a node, as a supervisor does. Then the auditor checks its state.
    fn start(&mut self, at: usize) -> Result<(), Broken> {
        self.starts += 1;
        self.is_stopping[at] = false;
        self.machines[at].since_ns = self.now_ns;
        let lies = self.machines[at].lies();
        match self.machines[at].start() {
            Ok(recovery) => {
                let hash = hex::encode(recovery.state_hash);
                self.diary.note(format_args!(
                    "node {at} starts after batch {}, state {hash}",
                    recovery.index
                ));
                if self.machines[at].lies() > lies {
                    self.diary
                        .note("the disk lied about what recovery has repaired: the run ends");
                    self.is_over = true;
                    return Ok(());
                }
                self.machines[at].note_repaired();
                let disk = self.machines[at].disk.inner().clone();
                if self.is_group() {
                    // What it stored before its end is certain now.
                    self.look_at_history(at)?;
                    return match self.auditor_of(at) {
                        Some(auditor) => auditor.compare_member(&disk, &recovery),
                        None => Ok(()),
                    };
                }
                if self.lost_after.is_some() {
                    // What clients have received beyond this log is only checked for forks.
                    self.lost_after = Some(recovery.index);
                    self.meanings.check(&mut self.auditor)?;
                    self.auditor = Auditor::default();
                } else {
                    self.compare_members(&recovery)?;
                }
                self.auditor.compare_recovered(&disk, &recovery)
            }
            Err(fatal) => self.node_ended(at, &fatal),
        }
    }

    /// Checks that no client got more messages than the node has sent, as far as it knows now.
    fn compare_members(&self, recovery: &crate::machine::Recovery) -> Result<(), Broken> {
        for member in self
            .members
            .iter()
            .filter(|member| member.session_name() == recovery.session_name)
        {
            let next = recovery
                .next_numbers
                .iter()
                .find(|(session, _)| *session == member.session);
            let next = next.map_or(1, |(_, next)| *next);
            let heard = member.trader.memory().next_number() - 1;
            if heard >= next {
                let what = format!(
                    "session {} has heard {heard} messages; after its restart the node has said {}",
                    member.session,
                    next - 1
                );
                return Err(Broken::new(Rule::NothingLost, what));
            }
        }
        Ok(())
    }

    /// Handles the end of a process that stopped by itself or refused to start.
    fn node_ended(&mut self, at: usize, fatal: &Fatal) -> Result<(), Broken> {
        self.diary.note(format_args!("node {at} ends: {fatal}"));
        self.machines[at].kill();
        self.start_ns[at] = self.now_ns + self.random.around(Duration::from_secs(1));
        if !self.machines[at].disk.has_power() {
            return self.cut_power(at);
        }
        if lacks_feature(self, at, fatal)? || self.is_superseded(at, fatal)? {
            return Ok(());
        }
        match fatal.code {
            ExitCode::Io | ExitCode::DiskFull if self.has_disk_trouble => Ok(()),
            ExitCode::Removed if self.is_being_removed(at) => Ok(()),
            ExitCode::Clock if self.has_clock_trouble => {
                self.diary.note("the operator sets the clock right");
                let true_ns = self.true_ns();
                self.machines[at].set_wall_ns(true_ns);
                Ok(())
            }
            ExitCode::PoisonRecord if self.has_poison => {
                self.diary.count_fault(Trouble::Poison);
                self.skip_while_stopped(at)
            }
            // Under `local` nothing is synced, so a power cut may leave a hole before complete batches.
            ExitCode::JournalDamaged if self.lost_after == Some(u64::MAX) => {
                self.diary.note("the operator cuts the log at the damage");
                let cut = crate::forks::cut_at_damage(self.machines[at].disk.inner());
                cut.map_err(|e| Broken::new(Rule::Refusals, format!("{fatal}; no cut: {e}")))
            }
            ExitCode::JournalDamaged if self.machines[at].lies() > 0 => {
                self.diary
                    .note("the only copy was damaged, and the node says so: the run ends");
                self.is_over = true;
                Ok(())
            }
            _ => Err(Broken::new(Rule::Refusals, fatal)),
        }
    }

    pub(crate) fn kill(&mut self, at: usize) {
        self.machines[at].kill();
        self.start_ns[at] = self.now_ns + self.random.around(Duration::from_millis(500));
    }

    pub(crate) fn cut_power(&mut self, at: usize) -> Result<(), Broken> {
        self.diary.note(format_args!("host {at} loses power"));
        self.has_lost_power = true;
        if self.is_local() {
            self.lost_after = Some(u64::MAX);
        }
        let cut = self.machines[at].cut_power();
        cut.map_err(|e| Broken::new(Rule::Refusals, format!("the simulator's own memory: {e}")))?;
        self.start_ns[at] = self.now_ns + self.random.around(Duration::from_secs(1));
        Ok(())
    }

    /// Handles the end of a node that has stopped cleanly.
    fn finish(&mut self, at: usize) -> Result<(), Broken> {
        let Some(node) = self.machines[at].node.take() else {
            return Ok(());
        };
        self.start_ns[at] = self.now_ns + self.random.around(Duration::from_millis(500));
        self.machines[at].log = None;
        let is_held = node.status.held().is_some();
        let end = match node.finish() {
            Ok(end) => end,
            Err(fatal) => return self.node_ended(at, &fatal),
        };
        if end.is_none() && is_held && self.has_poison {
            // Its engine has not applied the whole committed log, so it reports no final state.
            self.diary
                .note(format_args!("node {at} has stopped before a poison record"));
            return Ok(());
        }
        let Some(end) = end else {
            return Err(Broken::new(
                Rule::Refusals,
                "a clean stop without a final state",
            ));
        };
        if self.is_group() {
            // The others may be ahead. The next start compares its state.
            self.diary.note(format_args!("node {at} has stopped"));
            return Ok(());
        }
        if !self.machines[at].is_repaired() {
            self.diary
                .note("the disk lied, and no start could repair it: the run ends");
            self.is_over = true;
            return Ok(());
        }
        let disk = self.machines[at].disk.inner().clone();
        self.auditor.follow(&disk, u64::MAX)?;
        self.diary.note(format_args!(
            "node {at} has stopped after record {}",
            end.sequence.0
        ));
        self.auditor.compare_hash(&end.hash)
    }

    fn step_members(&mut self) -> Result<usize, Broken> {
        self.guide_members();
        self.avoid_free_hosts();
        let address = |machine: &Machine| machine.config.network.listen;
        let venue = Venue {
            addresses: &self.machines.iter().map(address).collect::<Vec<_>>(),
            leader: self.leader(),
            today: self.auditor.day().session_name,
            // After a second promotion the venue no longer knows which names the first one lost.
            may_lose_days: self.has_lost_power || self.has_disk_trouble || self.sites.history > 1,
            may_lose_data: self.sites.history > 0 || (self.has_lost_power && self.is_local()),
        };
        let (mut work, mut failures) = (0, Vec::new());
        for (at, member) in self.members.iter_mut().enumerate() {
            let auditor = match member.history == self.sites.history {
                true => &mut self.auditor,
                false => self.sites.before(),
            };
            let mut hear = |told| {
                self.meanings.hear(told);
                auditor.hear(told);
            };
            match member.poll(self.now_ns, &venue, &self.diary, &mut hear) {
                Ok(done) => work += done,
                Err(broken) => failures.push((at, broken)),
            }
        }
        for (at, broken) in failures {
            self.read_log()?;
            let member = &mut self.members[at];
            if !(self.meanings).is_replaced(member.session_name(), member.session) {
                return Err(broken);
            }
            member.abandon_session(&self.diary);
        }
        Ok(work)
    }

    fn is_local(&self) -> bool {
        self.machines[0].config.acknowledge.policy == AcknowledgePolicy::Local
    }

    /// The auditor reads the committed batches.
    fn read_log(&mut self) -> Result<(), Broken> {
        for at in 0..self.machines.len() {
            let Some(node) = &self.machines[at].node else {
                continue;
            };
            let committed = node.status.commit_index().0;
            let disk = self.machines[at].disk.inner().clone();
            let has_news = self.machines[at].has_news(committed);
            if let Some(auditor) = self
                .auditor_of(at)
                .filter(|a| has_news && committed > a.index())
            {
                auditor.follow(&disk, committed)?;
            }
        }
        let index = self.auditor.index();
        self.lost_after.take_if(|after| index > *after);
        self.meanings.check(&mut self.auditor)?;
        self.check_before()?;
        self.auditor.compare_heard()
    }

    /// The auditor reads the committed batches and compares its state with the running nodes.
    fn audit(&mut self) -> Result<(), Broken> {
        self.read_log()?;
        for at in 0..self.machines.len() {
            let node = self.machines[at].node.as_ref();
            let applied = node.map(|node| node.status.applied());
            if let Some((applied, auditor)) = applied.zip(self.auditor_of(at)) {
                auditor.compare_running(applied)?;
            }
        }
        Ok(())
    }

    fn make_requests(&mut self) {
        if self.now_ns < self.rush_until_ns {
            let at = self.random.below(self.members.len() as u64) as usize;
            self.members[at].act(self.now_ns, &self.diary);
        }
        if self.now_ns < self.request_ns {
            return;
        }
        let several = match self.random.below(1_000) {
            0..=2 => 200,
            3..=30 => 30,
            _ => 1,
        };
        self.request_ns = self.now_ns + several * self.random.around(REQUEST_INTERVAL);
        for _ in 0..several {
            let at = self.random.below(self.members.len() as u64) as usize;
            self.members[at].act(self.now_ns, &self.diary);
        }
    }

    pub(crate) fn stop(&mut self, at: usize) {
        if let Some(node) = &self.machines[at].node {
            node.stop.request();
            self.is_stopping[at] = true;
        }
    }
}
