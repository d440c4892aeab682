//! The simulated world: hosts with their nodes, clients and an operator, on one clock.
//!
//! Each step advances the clock to the next moment at which something can happen, and runs every
//! part once. Faults are injected between steps. A venue is a single node or a cluster.

mod addresses;
mod cluster;
mod commands;
mod disks;
mod distance;
pub mod faults;
mod feed;
mod finish;
mod funds;
mod gateways;
mod links;
mod poison;
mod raft;
mod releases;
mod rolls;
mod rules;
mod sites;

use crate::actors::client::{SimClient, Venue};
use crate::actors::operator::Operator;
use crate::checks::auditor::Auditor;
use crate::checks::forks::Meanings;
use crate::invariant::{Invariant, Violation};
use crate::machine::{Machine, Role};
use crate::plan::fault::FaultKind;
use crate::plan::scenario::Scenario;
use crate::random::Random;
use crate::release::some_release;
use crate::trace::Trace;
use crate::venue;
pub use finish::SERVES_WITHIN;
use lockstep_config::{AcknowledgementPolicy, AfterOutage, Config};
use lockstep_net::MemoryNetwork;
use lockstep_node::stepped::SteppedNode;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::collections::BTreeSet;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

const SECOND_NS: u64 = 1_000_000_000;
/// The longest time of one step, because nodes have timers that are not visible from outside.
const IDLE_NS_MAX: u64 = 50_000_000;
/// The longest step in a cluster, whose elections depend on such timers.
const CLUSTER_IDLE_NS_MAX: u64 = 2_000_000;
const AUDIT_NS: u64 = SECOND_NS;
/// Average time between two requests of all clients together: more than 20 requests a second.
const REQUEST_INTERVAL: Duration = Duration::from_millis(45);

#[derive(Debug)]
pub struct World {
    pub now_ns: u64,
    pub machines: Vec<Machine>,
    pub clients: Vec<SimClient>,
    pub network: MemoryNetwork,
    pub operator: Operator,
    pub auditor: Auditor,
    pub trace: Trace,
    /// Random numbers for steps, kills and similar events.
    pub(crate) random: Random,
    pub(crate) faults: Vec<faults::Due>,
    /// For each node that is down, when the supervisor starts it.
    pub(crate) start_ns: Vec<u64>,
    /// Nodes that are shutting down cleanly.
    pub(crate) is_stopping: Vec<bool>,
    /// The true wall time at the start of the run.
    pub(crate) begin_ns: u64,
    request_ns: u64,
    /// Until then, clients send requests in each step.
    pub(crate) rush_until_ns: u64,
    audit_ns: u64,
    pub steps: u64,
    pub starts: u64,
    pub is_over: bool,
    pub(crate) has_clock_faults: bool,
    pub(crate) has_disk_faults: bool,
    has_poison: bool,
    /// Which node has aborted at which poison record: its id, and the message that names the record.
    aborts: BTreeSet<(u64, String)>,
    has_dead_hosts: bool,
    has_sites: bool,
    pub(crate) sites: sites::Sites,
    pub(crate) distance: distance::Distance,
    addresses: addresses::Addresses,
    has_lost_power: bool,
    rotten: Vec<disks::rot::Rotten>,
    outages: disks::outage::Outages,
    causes: disks::loss::Causes,
    meanings: Meanings,
    /// A power cut under `local` may have lost acknowledged batches, and the log has not grown
    /// beyond this index since.
    lost_after: Option<u64>,
    /// The first node that led in each term of a history.
    leaders: BTreeMap<(u32, u64), usize>,
    raft: raft::RaftChecker,
    /// `None` unless the scenario aims faults at cluster commands.
    cluster_operator: Option<commands::ClusterOperator>,
    /// `None` if the venue has opening hours.
    rolls: Option<rolls::Rolls>,
    rule_swaps: rules::RuleSwaps,
    transfers: funds::Transfers,
    /// `None` if the nodes publish no feed.
    feed: Option<feed::FeedWorld>,
    /// `None` if all clients connect to the nodes.
    pub(crate) gateways: Option<gateways::Gateways>,
}

impl World {
    pub fn new(seed: u64, scenario: &Scenario, without: &[FaultKind], trace: &Trace) -> std::io::Result<Self> {
        let mut random = Random::new(seed, "world");
        let network = MemoryNetwork::new(random.next());
        let chosen = [
            scenario.choose(seed, without),
            scenario.choose_for_feed(seed, without),
            scenario.choose_for_gateways(seed, without),
        ]
        .concat();
        let names: Vec<_> = chosen.iter().map(|kind| kind.name()).collect();
        trace.note(format_args!("faults: {}", names.join(", ")));
        let has_commands = scenario.faults.contains(&FaultKind::AimedCrash);
        let policy = choose_policy(scenario, &chosen, has_commands, &mut random);
        let mut config = choose_config(seed, scenario, &chosen, &mut random);
        let mut rolls = None;
        if scenario.days_min > 0 {
            venue::never_close(&mut config, *random.pick(&[0, 17]), scenario.nodes > 1);
            rolls = Some(rolls::Rolls::new(Random::new(seed, "rolls"), &chosen, scenario.days_min));
        }
        let machines = create_machines(seed, scenario, &chosen, policy, &config, &network)?;
        let first_direct = if scenario.has_gateways { 1 + venue::GATEWAY_CLIENTS } else { 1 };
        let client = |session| SimClient::new(session, &network, Random::new(seed, &format!("member {session}")));
        let begin_ns = if random.happens(25) && rolls.is_none() { venue::LATE_NS } else { venue::BEGIN_NS };
        let sites = sites::Sites::new(Random::new(seed, "two sites"), machines.len());
        let cluster_operator = has_commands.then(|| {
            let random = Random::new(seed, "cluster commands");
            commands::ClusterOperator::new(random, &chosen, machines.len())
        });
        let mut world = Self {
            feed: scenario.has_feed(seed).then(|| feed::FeedWorld::new(&network, &machines, &chosen)),
            gateways: scenario.has_gateways.then(|| gateways::Gateways::new(seed, &network, &machines, &chosen)),
            distance: distance::Distance::draw(seed, scenario.hosts(seed).0, machines.len() as u8),
            now_ns: 0,
            start_ns: vec![0; machines.len()],
            is_stopping: vec![false; machines.len()],
            machines,
            clients: (first_direct..=venue::CLIENTS).map(client).collect(),
            operator: Operator::new(Random::new(seed, "operator")),
            auditor: Auditor::default(),
            trace: trace.clone(),
            random,
            faults: faults::Due::all(seed, scenario, &chosen),
            begin_ns,
            request_ns: SECOND_NS,
            rush_until_ns: 0,
            audit_ns: AUDIT_NS,
            steps: 0,
            starts: 0,
            is_over: false,
            addresses: addresses::Addresses::default(),
            has_lost_power: false,
            rotten: Vec::new(),
            outages: disks::outage::Outages::new(&chosen),
            causes: disks::loss::Causes::default(),
            meanings: Meanings::default(),
            lost_after: None,
            leaders: BTreeMap::new(),
            raft: raft::RaftChecker::default(),
            cluster_operator,
            rolls,
            rule_swaps: rules::RuleSwaps::default(),
            transfers: funds::Transfers::default(),
            has_clock_faults: chosen.contains(&FaultKind::Clock),
            has_sites: scenario.faults.contains(&FaultKind::Sites),
            sites,
            has_dead_hosts: chosen.contains(&FaultKind::DeadHost),
            has_poison: chosen.contains(&FaultKind::Poison),
            aborts: BTreeSet::new(),
            has_disk_faults: chosen.iter().any(|kind| kind.is_disk_fault()),
            network,
        };
        world.prepare_clients(scenario, &chosen);
        world.prepare_hosts(seed, scenario, &chosen);
        world.place_hosts()?;
        Ok(world)
    }

    /// Adapts what the clients send, and how long they stay away, to the scenario.
    fn prepare_clients(&mut self, scenario: &Scenario, chosen: &[FaultKind]) {
        if self.cluster_operator.is_some() {
            // Most logins are refused here, so long pauses after them would leave few orders in flight.
            self.clients.iter_mut().for_each(|m| m.end_faults(0));
        }
        for client in &mut self.clients {
            client.buys_at_market = chosen.contains(&FaultKind::Funds);
            client.is_broker = scenario.has_brokers && venue::BROKERS.contains(&client.session);
        }
        if self.rolls.is_some() {
            for client in &mut self.clients {
                client.gtc_orders = Some(VecDeque::new());
                // A day is shorter than a long absence.
                client.end_faults(0);
            }
        }
    }

    /// Gives each host its role, its time and its release.
    fn prepare_hosts(&mut self, seed: u64, scenario: &Scenario, chosen: &[FaultKind]) {
        let (voters, _) = scenario.hosts(seed);
        let mut releases = Random::new(seed, "installed releases");
        for (at, machine) in self.machines.iter_mut().enumerate() {
            if at as u8 >= voters {
                machine.role = Role::Free;
            }
            machine.set_wall_ns(self.begin_ns);
            machine.may_repair = chosen.contains(&FaultKind::Outage) || chosen.contains(&FaultKind::BitRot);
            if chosen.contains(&FaultKind::Releases) {
                machine.binary.release = some_release(&mut releases);
                machine.install(machine.binary.release);
            }
        }
    }

    /// The time that a correct clock shows.
    pub fn true_ns(&self) -> u64 {
        self.begin_ns + self.now_ns
    }

    /// Runs with faults until `end_ns`, then without, and compares everything at the end.
    pub fn run(&mut self, end_ns: u64) -> Result<(), Violation> {
        self.run_with_faults(end_ns)?;
        if self.is_over { Ok(()) } else { self.end() }
    }

    fn run_with_faults(&mut self, end_ns: u64) -> Result<(), Violation> {
        while (self.now_ns < end_ns || self.has_day_left()) && !self.is_over {
            self.step()?;
            self.pass_days(end_ns)?;
            self.make_requests();
            faults::inject_due(self)?;
        }
        Ok(())
    }

    /// Advances the clock and runs every part once.
    fn step(&mut self) -> Result<(), Violation> {
        self.steps += 1;
        let by_ns = self.pause_ns();
        self.now_ns += by_ns;
        self.trace.set_now_ns(self.now_ns);
        self.network.advance(Duration::from_nanos(self.now_ns));
        let mut work = 0;
        for at in 0..self.machines.len() {
            self.machines[at].advance(by_ns);
            work += self.step_node(at)?;
        }
        self.check_leaders()?;
        self.check_logs()?;
        self.judge_leader()?;
        self.operate_cluster()?;
        if self.has_sites || self.outages.is_joining {
            // Must run before any client receives a message from a promoted node.
            self.manage_sites()?;
        }
        work += self.step_clients()?;
        work += self.step_gateways()?;
        work += self.step_feed()?;
        let nodes = self.machines.iter().filter_map(|m| m.node.as_ref());
        self.operator.poll(nodes.map(|node| &node.commands), &self.trace);
        if work > 0 {
            self.machines.iter_mut().for_each(Machine::disturb);
        }
        if self.now_ns >= self.audit_ns {
            self.audit_ns = self.now_ns + AUDIT_NS;
            self.audit()?;
            self.audit_causes()?;
            self.end_outage_if_over();
            self.manage_outage()?;
            self.check_addresses()?;
            self.power_cycle_hung_hosts()?;
            self.skip_poison_record();
            self.resume_trading();
        }
        Ok(())
    }

    fn suspended_leader(&self) -> Option<usize> {
        let at = self.leader()?;
        let node = self.machines[at].node.as_ref()?;
        if node.status.suspension.is_suspended() { Some(at) } else { None }
    }

    /// Enables the venue some time after possible data loss, so that faults also hit the suspension.
    fn resume_trading(&mut self) {
        if let Some(node) = self.suspended_leader().and_then(|at| self.machines[at].node.as_ref())
            && self.random.happens(70)
        {
            self.operator.enable_venue(&node.commands, &self.trace);
        }
    }

    /// Power-cycles hosts with a hung disk, which no restart of the process can fix.
    fn power_cycle_hung_hosts(&mut self) -> Result<(), Violation> {
        for at in 0..self.machines.len() {
            if self.machines[at].is_hung() && self.random.happens(30) {
                self.trace.note("the operator notices a hung node");
                self.cut_power(at)?;
            }
        }
        Ok(())
    }

    /// How long nothing can happen.
    fn pause_ns(&mut self) -> u64 {
        let soon_ns = 2_000 + self.random.below(60_000);
        let are_gateways_quiet = self.gateways.as_ref().is_none_or(|it| it.is_quiet());
        if !self.machines.iter().all(Machine::is_quiet) || !are_gateways_quiet {
            return soon_ns;
        }
        let network = self.network.next_event().map(|at| at.as_nanos() as u64);
        let clients = self.clients.iter().filter_map(SimClient::reconnect_ns);
        let starts = self.start_ns.iter().copied().filter(|at| *at > self.now_ns);
        let faults = self.faults.iter().map(|due| due.at_ns);
        let moments = clients.chain(starts).chain(faults).chain(network);
        let roll = self.rolls.as_ref().map(|it| it.next_ns(self.begin_ns));
        let moments = moments.chain([self.request_ns, self.audit_ns]).chain(roll);
        let subscriber = self.feed.as_ref().and_then(|it| it.deadline_ns(self.now_ns));
        let moments = moments.chain(subscriber);
        // An overdue event is waiting for something else.
        let next_ns = moments.filter(|at| *at > self.now_ns).min();
        let idle = self.machines.iter().filter_map(Machine::idle_ns).min();
        let idle_ns_max = if self.is_cluster() { CLUSTER_IDLE_NS_MAX } else { IDLE_NS_MAX };
        let pause_ns = next_ns.map_or(idle_ns_max, |next| next.saturating_sub(self.now_ns));
        pause_ns.min(idle.unwrap_or(idle_ns_max)).clamp(soon_ns, idle_ns_max)
    }

    fn step_node(&mut self, at: usize) -> Result<usize, Violation> {
        if self.machines[at].is_repairing() {
            return self.step_repair(at).map(|()| 0);
        }
        if self.machines[at].node.is_none() {
            if self.now_ns >= self.start_ns[at] && self.machines[at].role == Role::Node {
                self.start(at)?;
            }
            return Ok(0);
        }
        let stepped = self.machines[at].step(&mut self.random);
        let work = match stepped {
            Ok(work) => work,
            Err(fatal) => return self.node_ended(at, &fatal).map(|()| 1),
        };
        if self.is_stopping[at] && self.machines[at].node.as_ref().is_some_and(SteppedNode::is_stopped) {
            self.finish(at)?;
        }
        Ok(work)
    }

    fn step_repair(&mut self, at: usize) -> Result<(), Violation> {
        let writes = self.machines[at].disk.inner().write_count();
        if let Err(fatal) = self.machines[at].step_repair() {
            return self.node_ended(at, &fatal);
        }
        let disk = &self.machines[at].disk;
        let has_blackouts = || self.faults.iter().any(|due| due.kind == FaultKind::Blackout);
        let has_written = disk.inner().write_count() > writes;
        let is_cut = if !has_written {
            false
        } else if has_blackouts() && self.random.happens(20) {
            true
        } else {
            self.outages.take_second_cut(self.now_ns)
        };
        if !disk.has_power() || is_cut {
            return self.cut_power(at);
        }
        self.cut_if_site_is_lost(at)
    }

    /// Starts a node, as a supervisor does. Then the auditor checks its state.
    fn start(&mut self, at: usize) -> Result<(), Violation> {
        self.starts += 1;
        self.is_stopping[at] = false;
        self.machines[at].since_ns = self.now_ns;
        let silent_corruptions = self.machines[at].silent_corruptions();
        match self.machines[at].start() {
            Ok(None) => {
                self.trace.note(format_args!("node {at} repairs its journal"));
                Ok(())
            }
            Ok(Some(recovery)) => {
                let hash = hex::encode(recovery.state_hash);
                self.trace.note(format_args!("node {at} starts after batch {}, state {hash}", recovery.index));
                if self.machines[at].silent_corruptions() > silent_corruptions {
                    self.trace.note("the disk silently corrupted what recovery repaired: the run ends");
                    self.is_over = true;
                    return Ok(());
                }
                self.machines[at].note_repaired();
                let disk = self.machines[at].disk.inner().clone();
                if self.is_cluster() {
                    // Its hard state is now known to have survived.
                    self.check_promotion(at)?;
                    return match self.auditor_of(at) {
                        Some(auditor) => auditor.compare_cluster_node(&disk, &recovery),
                        None => Ok(()),
                    };
                }
                self.judge_recovery(recovery.index)?;
                if self.lost_after.is_some() {
                    // What clients have received beyond this log is only checked for forks.
                    self.lost_after = Some(recovery.index);
                    self.meanings.check(&mut self.auditor)?;
                    self.collect_logged_facts();
                    self.auditor = Auditor::default();
                } else if !self.has_outage_lost_data() {
                    self.compare_clients(&recovery)?;
                }
                if self.is_corruption_behind_snapshot(at) {
                    return self.await_damage_report(at);
                }
                self.auditor.compare_recovered(&disk, &recovery)
            }
            Err(fatal) => self.node_ended(at, &fatal),
        }
    }

    /// Checks that no client has received more messages than the recovered node has sent.
    fn compare_clients(&self, recovery: &crate::machine::Recovery) -> Result<(), Violation> {
        for client in self.clients.iter().filter(|client| client.session_name() == recovery.session_name) {
            let next = recovery.next_numbers.iter().find(|(session, _)| *session == client.session);
            let next = next.map_or(1, |(_, next)| *next);
            let received = client.trader.history().next_number() - 1;
            if received >= next {
                let what = format!(
                    "session {} has received {received} messages; after its restart the node has sent {}",
                    client.session,
                    next - 1
                );
                return Err(Violation::new(Invariant::Durability, what));
            }
        }
        Ok(())
    }

    /// Handles a process that exited by itself or refused to start.
    fn node_ended(&mut self, at: usize, fatal: &Fatal) -> Result<(), Violation> {
        self.trace.note(format_args!("node {at} exits: {fatal}"));
        self.machines[at].kill();
        self.start_ns[at] = self.now_ns + self.random.around(Duration::from_secs(1));
        if !self.machines[at].disk.has_power() {
            return self.cut_power(at);
        }
        if releases::handle_unsupported_feature(self, at, fatal)? || self.is_superseded(at, fatal)? {
            return Ok(());
        }
        match fatal.code {
            ExitCode::Io | ExitCode::DiskFull if self.has_disk_faults => Ok(()),
            ExitCode::Removed if self.is_being_removed(at) => Ok(()),
            ExitCode::Removed if self.may_have_applied_lost_batches(at) => {
                self.machines[at].role = Role::Free;
                Ok(())
            }
            ExitCode::JournalDamaged | ExitCode::JournalMissing if self.outages.current.is_some() => {
                self.cut_log_after_outage(at)
            }
            ExitCode::Clock if self.has_clock_faults => {
                self.trace.note("the operator sets the clock right");
                let true_ns = self.true_ns();
                self.machines[at].set_wall_ns(true_ns);
                Ok(())
            }
            ExitCode::PoisonRecord if self.has_poison => {
                self.trace.count_fault(FaultKind::Poison);
                self.aborts.insert((self.machines[at].config.cluster.node, fatal.message.clone()));
                self.skip_while_stopped(at)
            }
            // Under `local` nothing is synced, so a power cut may leave a hole before complete batches.
            ExitCode::JournalDamaged if self.lost_after == Some(u64::MAX) => {
                self.trace.note("the operator cuts the log at the damage");
                let cut = crate::checks::forks::cut_at_damage(self.machines[at].disk.inner());
                cut.map_err(|e| Violation::new(Invariant::ExpectedExit, format!("{fatal}; no cut: {e}")))
            }
            ExitCode::JournalDamaged if self.machines[at].silent_corruptions() > 0 => {
                self.trace.note("the only copy was damaged, and the node reports it: the run ends");
                self.is_over = true;
                Ok(())
            }
            _ => Err(Violation::new(Invariant::ExpectedExit, fatal)),
        }
    }

    pub(crate) fn kill(&mut self, at: usize) {
        self.machines[at].kill();
        self.start_ns[at] = self.now_ns + self.random.around(Duration::from_millis(500));
    }

    pub(crate) fn cut_power(&mut self, at: usize) -> Result<(), Violation> {
        self.trace.note(format_args!("host {at} loses power"));
        self.has_lost_power = true;
        if self.is_local() {
            self.lost_after = Some(u64::MAX);
        }
        let cut = self.machines[at].cut_power();
        cut.map_err(|e| Violation::new(Invariant::ExpectedExit, format!("the simulator's own memory: {e}")))?;
        self.note_power_loss(at);
        self.start_ns[at] = self.now_ns + self.random.around(Duration::from_secs(1));
        Ok(())
    }

    /// Handles a node that has stopped cleanly.
    fn finish(&mut self, at: usize) -> Result<(), Violation> {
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
            self.trace.note(format_args!("node {at} has stopped before a poison record"));
            return Ok(());
        }
        let Some(end) = end else {
            return Err(Violation::new(Invariant::ExpectedExit, "a clean stop without a final state"));
        };
        if self.is_cluster() {
            // Its peers may be ahead. The next start compares its state.
            self.trace.note(format_args!("node {at} has stopped"));
            return Ok(());
        }
        if !self.machines[at].is_repaired() {
            self.trace.note("silent corruption that no start could repair: the run ends");
            self.is_over = true;
            return Ok(());
        }
        let disk = self.machines[at].disk.inner().clone();
        self.auditor.follow(&disk, u64::MAX)?;
        self.trace.note(format_args!("node {at} has stopped after record {}", end.sequence.0));
        self.auditor.compare_hash(&end.hash)
    }

    fn step_clients(&mut self) -> Result<usize, Violation> {
        self.route_clients();
        self.avoid_free_hosts();
        let address = |machine: &Machine| machine.config.network.listen;
        let venue = Venue {
            addresses: &self.machines.iter().map(address).collect::<Vec<_>>(),
            leader: self.leader(),
            today: self.auditor.day().session_name,
            // After a second promotion the venue no longer records which session names the first
            // one lost.
            may_lose_days: self.has_lost_power || self.has_disk_faults || self.sites.history > 1,
            may_lose_data: self.sites.history > 0
                || self.causes.has_lost_data
                || (self.has_lost_power && self.is_local()),
        };
        let mut work = 0;
        let mut failures = Vec::new();
        for (at, client) in self.clients.iter_mut().enumerate() {
            let auditor = if client.history == self.sites.history { &mut self.auditor } else { self.sites.before() };
            let mut receive = |message| {
                self.meanings.receive(message);
                auditor.receive(message);
            };
            match client.poll(self.now_ns, &venue, &self.trace, &mut receive) {
                Ok(done) => work += done,
                Err(violation) => failures.push((at, violation)),
            }
        }
        for (at, violation) in failures {
            self.read_log()?;
            let client = &mut self.clients[at];
            if !(self.meanings).is_replaced(client.session_name(), client.session) {
                return Err(violation);
            }
            client.abandon_session(&self.trace);
        }
        Ok(work)
    }

    fn is_local(&self) -> bool {
        self.machines[0].config.acknowledge.policy == AcknowledgementPolicy::Local
    }

    /// The auditor reads the committed batches.
    fn read_log(&mut self) -> Result<(), Violation> {
        for at in 0..self.machines.len() {
            let Some(node) = &self.machines[at].node else {
                continue;
            };
            let committed = node.status.commit_index().0;
            let disk = self.machines[at].disk.inner().clone();
            let has_new_commits = self.machines[at].has_new_commits(committed);
            if let Some(auditor) = self.auditor_of(at).filter(|a| has_new_commits && committed > a.index()) {
                auditor.follow(&disk, committed)?;
            }
        }
        let index = self.auditor.index();
        self.lost_after.take_if(|after| index > *after);
        self.check_suspension()?;
        // Clients may read the tail of a promoted node before the auditor does, if that node fails at once. Only the
        // first batch after the promotion shows which messages belong to the tail.
        if self.auditor.tail().term >= self.sites.first_term {
            self.meanings.check(&mut self.auditor)?;
        }
        self.check_before()?;
        self.audit_gateways()?;
        self.auditor.compare_received()
    }

    /// The auditor reads the committed batches and compares its state with the running nodes.
    fn audit(&mut self) -> Result<(), Violation> {
        self.read_log()?;
        for at in 0..self.machines.len() {
            let node = self.machines[at].node.as_ref();
            let applied = node.map(|node| node.status.applied());
            if let Some((applied, auditor)) = applied.zip(self.auditor_of(at)) {
                auditor.compare_running(applied)?;
            }
        }
        self.audit_feed()
    }

    fn make_requests(&mut self) {
        if self.now_ns < self.rush_until_ns {
            let at = self.random.below(self.clients.len() as u64) as usize;
            self.clients[at].act(self.now_ns, &self.trace);
            self.rush_gateways();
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
            let at = self.random.below(self.clients.len() as u64) as usize;
            self.clients[at].act(self.now_ns, &self.trace);
        }
    }

    pub(crate) fn stop(&mut self, at: usize) {
        if let Some(node) = &self.machines[at].node {
            node.stop.request();
            self.is_stopping[at] = true;
        }
    }
}

/// Chooses the acknowledgement policy of a run. In a cluster, `replicated` is safe if no host loses power.
fn choose_policy(
    scenario: &Scenario,
    chosen: &[FaultKind],
    has_commands: bool,
    random: &mut Random,
) -> AcknowledgementPolicy {
    let power_losses = [
        FaultKind::PowerCut,
        FaultKind::RollPowerLoss,
        FaultKind::PowerFailure,
        FaultKind::Blackout,
        FaultKind::Outage,
    ];
    let loses_power = power_losses.iter().any(|kind| chosen.contains(kind));
    let may_replicate = scenario.nodes > 1 && !loses_power && !has_commands;
    if may_replicate && random.happens(50) { AcknowledgementPolicy::Replicated } else { scenario.policy }
}

/// Chooses the configuration that all hosts of a run share. `chosen` has the run's faults.
fn choose_config(seed: u64, scenario: &Scenario, chosen: &[FaultKind], random: &mut Random) -> Config {
    let quote_fee_max = if !chosen.contains(&FaultKind::Funds) {
        None
    } else if seed.is_multiple_of(3) {
        Some("0%")
    } else {
        Some("0.5%")
    };
    let collar_action = if scenario.faults.contains(&FaultKind::Releases) {
        // Earlier releases have no price band.
        None
    } else {
        *Random::new(seed, "band").pick(&[None, None, Some("reprice"), Some("auction")])
    };
    let mut config = venue::config(scenario.policy, scenario.has_feed(seed), quote_fee_max, collar_action);
    if scenario.has_brokers {
        venue::add_brokers(&mut config);
    }
    if scenario.has_gateways {
        config.sessions[1].fields.cancel_on_disconnect = Some(true);
    }
    // With the usual limit, hardly any batch is full.
    if seed.is_multiple_of(7) {
        config.journal.batch_records_max = 16;
    }
    config.snapshot.every_records = *random.pick(&[40, 200, 700]);
    if chosen.contains(&FaultKind::Operator) && random.happens(50) {
        // This needs an operator to resume trading.
        config.day.after_outage = AfterOutage::Halt;
    }
    if chosen.contains(&FaultKind::BitRot) {
        config.journal.scrub_every_seconds = 8;
        config.journal.scrub_bytes_per_second = 16 << 20;
    }
    if chosen.contains(&FaultKind::Outage) {
        config.archive.continuous = random.happens(40);
        // After a loss, a new auditor reads the log from its first batch.
        config.snapshot.keep_seconds = 3_600;
        config.snapshot.every_records *= 5;
    }
    if chosen.contains(&FaultKind::PowerFailure) {
        config.archive.continuous = random.happens(30);
    }
    config
}

/// Creates the hosts of the voters, and then the spare ones.
fn create_machines(
    seed: u64,
    scenario: &Scenario,
    chosen: &[FaultKind],
    policy: AcknowledgementPolicy,
    config: &Config,
    network: &MemoryNetwork,
) -> std::io::Result<Vec<Machine>> {
    let has_power = policy != AcknowledgementPolicy::Durable;
    let (voters, spares) = scenario.hosts(seed);
    let machine = |number| {
        let mut plan = faults::disk_plan(seed, chosen, has_power);
        plan.seed ^= u64::from(number - 1) << 32;
        let mut config = venue::on_host(number, if scenario.nodes > 1 { voters } else { 0 }, policy, config);
        // With the default, a run with a dead host would mostly wait.
        if chosen.contains(&FaultKind::PowerFailure) && !seed.is_multiple_of(4) {
            config.cluster.peer_wait_ms = 2_000;
        }
        if number > voters {
            config.cluster.node = 0;
            config.archive.continuous = false;
        }
        let random = match number {
            1 => Random::new(seed, "machine"),
            _ => Random::new(seed, &format!("machine {number}")),
        };
        let mut machine = Machine::new(number, config, network, plan, random)?;
        machine.has_stale_file = chosen.contains(&FaultKind::StaleFile);
        std::io::Result::Ok(machine)
    };
    (1..=voters + spares).map(machine).collect()
}
