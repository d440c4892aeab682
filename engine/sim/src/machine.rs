//! One host: its disk, clocks and memory, and the node that runs on it.

pub(crate) mod log_observer;

use crate::machine::log_observer::LogObserver;
use crate::plan::fault::FaultKind;
use crate::random::Random;
use crate::release::Installed;
use crate::venue;
use lockstep_cluster::address;
use lockstep_cluster::keys::ClusterKeys;
use lockstep_config::{AgentName, Config, JOURNAL_DIRECTORY};
use lockstep_journal::directory::{self, FormatOptions, HardState, HardStateLoad, StoredMembership, read_meta};
use lockstep_journal::storage::{Fault, FaultHit, FaultPlan, FaultyStorage, MemoryStorage, Storage};
use lockstep_journal::{ClusterId, JournalId, TimelineId};
use lockstep_net::{MemoryDriver, MemoryNetwork};
use lockstep_node::pipeline::{Parts, Pipeline, WorkerParts};
use lockstep_node::repair::{Repaired, RepairingNode};
use lockstep_node::stepped::SteppedNode;
use lockstep_order_entry::MemoryHost;
use lockstep_pipeline::poison::{Poison, mark, write_poison};
use lockstep_pipeline::status::addresses::NodeAddress;
use lockstep_record::Term;
use lockstep_runtime::counters::{CounterId, Counters};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::platform::{Platform, SimulatedHost, SimulatedMachine};
use std::any::Any;
use std::net::IpAddr;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;
use tempfile::TempDir;

/// The state that a node reports after its recovery.
#[derive(Clone, Debug)]
pub struct Recovery {
    pub index: u64,
    pub digest: u64,
    pub state_hash: [u8; 32],
    /// For each session, the number of its next message.
    pub next_numbers: Vec<(u32, u64)>,
    pub session_name: [u8; 10],
}

/// An agent that has had no work for this many duty cycles is waiting for another agent or a timer.
/// Must be more than two, because the journal delays a write by up to two duty cycles.
const IDLE_CYCLES: u32 = 3;
/// The limit while disk operations are in flight. The journal agent polls for completions in each
/// duty cycle and gets one after a few, so after this many it is waiting for a timer.
const IDLE_CYCLES_WITH_IO: u32 = 40;
/// Small, so that a run needs several segments.
pub const SEGMENT_BYTES: u64 = 256 << 10;
/// The message with which [`mark::begin`] panics.
const POISON_PANIC: &str = "a test has injected a poison record";
/// The name of the node's worker thread that writes the hard state.
const HARD_STATE_WRITER: &str = "hard-state";

/// The role of a host.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Role {
    /// Its supervisor starts the node whenever it is down.
    Node,
    /// Its site is lost, and the node is not restarted.
    Lost,
    /// It has no node, or one that has been removed or fenced.
    Free,
}

pub struct Machine {
    pub host: IpAddr,
    pub role: Role,
    /// The history that its log belongs to; see `world/sites.rs`.
    pub history: u32,
    /// When the node was last started.
    pub since_ns: u64,
    pub config: Config,
    /// Stands for the key files. See [`venue::cluster_keys`].
    pub keys: ClusterKeys,
    pub rotation_steps: u32,
    pub disk: FaultyStorage,
    /// The disk of its archive, if the venue never closes or has a continuous backup. It has no faults.
    archive: Option<FaultyStorage>,
    pub binary: Installed,
    /// `None` while the node is down.
    pub node: Option<SteppedNode<FaultyStorage>>,
    /// The counters of the last node that was started.
    counters: Option<Counters>,
    /// Whether a start may meet damage. Otherwise that is an exit, which the run must explain.
    pub may_repair: bool,
    /// Whether the power was cut since the last recovery. A node may then ask other copies for the end of its log.
    has_lost_power: bool,
    /// Runs instead of the node after its recovery has failed.
    repairing: Option<RepairingNode<FaultyStorage, MemoryDriver>>,
    /// What the repairs since the process began have done.
    repaired: Repaired,
    /// The log of that node, in a cluster.
    pub log: Option<LogObserver>,
    /// Once the node has recovered a seeded venue, it starts with another definition, or with none.
    pub has_stale_file: bool,
    /// Each slow hard-state write, preemption and stale file that has taken effect.
    pub fired: Vec<FaultKind>,
    /// The disk time before which no hard-state write begins.
    hard_state_stalled_until_ns: Option<u64>,
    /// Order entry is suspended just after it has read this term and this count of sequencer starts, at most until this
    /// disk time.
    preempted: Option<((Term, u64), u64)>,
    /// Order entry is suspended, and leadership has not yet been moved back to this node.
    pub awaits_leadership: bool,
    network: MemoryNetwork,
    platform: Arc<SimulatedMachine>,
    /// Log buffers and counters are real files in shared memory. A power cut removes them.
    memory: TempDir,
    plan: FaultPlan,
    /// Holds the configuration file. It also gives the data directory an identity, by which a
    /// process finds the login cache of its predecessor.
    directory: TempDir,
    seed: Random,
    /// The disk time until which each agent and worker is blocked on a slow operation.
    busy_until_ns: Vec<u64>,
    /// For each agent, the number of duty cycles without work since the last event.
    idle_cycles: Vec<u32>,
    drift_ppm: i64,
    /// The disk's write count and the commit index at the last audit.
    seen: (u64, u64),
    /// The number of disk operations that hung before the last power cut.
    ended_hangs: usize,
    /// The number of silent corruptions before the last start, which repaired those that the log
    /// buffer still covered.
    repaired_corruptions: usize,
}

impl std::fmt::Debug for Machine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Machine").field("host", &self.host).finish_non_exhaustive()
    }
}

/// A directory for data that a power cut removes. It is in shared memory because a node stores its
/// login cache nowhere else, and the run would differ without it.
pub fn memory_directory() -> std::io::Result<TempDir> {
    tempfile::Builder::new().prefix("lockstep-sim-").tempdir_in("/dev/shm")
}

/// The disk of a new node.
fn formatted(node: u8, seed: u64) -> MemoryStorage {
    let storage = MemoryStorage::new().deferring(seed);
    let options = FormatOptions {
        cluster_id: ClusterId([1; 16]),
        journal_id: JournalId([node; 16]),
        timeline_id: TimelineId([1; 16]),
        segment_data_length: SEGMENT_BYTES,
        created: venue::BEGIN_NS,
    };
    let journal = storage.create_directory(JOURNAL_DIRECTORY);
    let formatted = journal.map(|journal| directory::format(&journal, &options));
    assert!(matches!(formatted, Ok(Ok(_))), "a healthy disk: {formatted:?}");
    storage
}

impl Machine {
    /// A host with an empty journal. Its node is down.
    pub fn new(
        number: u8,
        mut config: Config,
        network: &MemoryNetwork,
        plan: FaultPlan,
        mut seed: Random,
    ) -> std::io::Result<Self> {
        let storage = formatted(number, seed.next());
        let memory = memory_directory()?;
        let platform = SimulatedMachine::new(seed.next(), venue::BEGIN_NS, memory.path());
        platform.set_state_bytes_max(venue::STATE_BYTES_MAX);
        let directory = tempfile::tempdir()?;
        config.data.directory = directory.path().to_owned();
        config.file = Some(directory.path().join("venue.toml"));
        let archive = || FaultyStorage::with_plan(MemoryStorage::new(), FaultPlan::default());
        let machine = Self {
            archive: (config.day.never_closes() || config.archive.continuous).then(archive),
            host: config.network.listen.ip(),
            role: Role::Node,
            history: 0,
            since_ns: 0,
            config,
            keys: ClusterKeys::new(venue::cluster_keys(0).current),
            rotation_steps: 0,
            disk: FaultyStorage::with_plan(storage, plan.clone()),
            binary: Installed::default(),
            node: None,
            counters: None,
            may_repair: false,
            has_lost_power: false,
            repairing: None,
            repaired: Repaired::default(),
            log: None,
            has_stale_file: false,
            fired: Vec::new(),
            hard_state_stalled_until_ns: None,
            preempted: None,
            awaits_leadership: false,
            network: network.clone(),
            platform: Arc::new(platform),
            memory,
            plan,
            directory,
            seed,
            busy_until_ns: Vec::new(),
            idle_cycles: Vec::new(),
            drift_ppm: 0,
            seen: (0, 0),
            ended_hangs: 0,
            repaired_corruptions: 0,
        };
        machine.write_configuration()?;
        Ok(machine)
    }

    fn write_configuration(&self) -> std::io::Result<()> {
        let path = self.directory.path().join("venue.toml");
        std::fs::write(path, venue::text(&self.config))
    }

    /// The operator edits the configuration file. The next start reads it.
    pub fn configure(&mut self, change: impl FnOnce(&mut Config)) -> std::io::Result<()> {
        change(&mut self.config);
        self.write_configuration()
    }

    /// Gives the host an empty journal and a new node id, as `lockstep join` does.
    pub fn reformat(&mut self, node: u64) -> std::io::Result<()> {
        // A log buffer identifies its journal by inode number, and the new disk reuses those.
        self.cut_power()?;
        self.plan.seed = self.seed.next();
        let storage = formatted(node as u8, self.seed.next());
        storage.set_now_ns(self.disk.inner().now_ns());
        self.disk = FaultyStorage::with_plan(storage, self.plan.clone());
        (self.ended_hangs, self.repaired_corruptions, self.seen) = (0, 0, (0, 0));
        self.role = Role::Node;
        let journal = self.disk.inner().open_directory(JOURNAL_DIRECTORY);
        let journal = journal.map_err(std::io::Error::other)?;
        let meta = read_meta(&journal).map_err(std::io::Error::other)?;
        self.configure(|config| {
            let cluster = &mut config.cluster;
            let previous = std::mem::replace(&mut cluster.node, node);
            cluster.previous_node = Some(previous).filter(|it| ![0, node].contains(it));
            cluster.join =
                Some(lockstep_config::ClusterIds { cluster_id: meta.cluster_id, timeline_id: meta.timeline_id });
        })
    }

    /// Replaces the disk of a host that is down by an earlier image of it.
    pub fn replace_disk(&mut self, image: MemoryStorage) {
        image.set_now_ns(self.disk.inner().now_ns());
        self.disk = FaultyStorage::with_plan(image, self.plan.clone());
    }

    /// The host's continuous backup, if it has one.
    pub fn backup(&self) -> Option<&MemoryStorage> {
        if self.config.archive.continuous { self.archive.as_ref().map(FaultyStorage::inner) } else { None }
    }

    /// The host's names and interfaces.
    pub fn network_configuration(&self) -> MutexGuard<'_, SimulatedHost> {
        self.platform.network()
    }

    /// The address table on the node's disk.
    pub fn stored_addresses(&self) -> Vec<NodeAddress> {
        let journal = self.disk.inner().open_directory(JOURNAL_DIRECTORY);
        journal.and_then(|journal| address::file::read(&journal)).unwrap_or_default()
    }

    /// The membership in the node's hard state.
    fn membership(&self) -> StoredMembership {
        self.hard_state().membership
    }

    pub fn hard_state(&self) -> HardState {
        let read = || {
            let journal = self.disk.inner().open_directory(JOURNAL_DIRECTORY).ok()?;
            let meta = read_meta(&journal).ok()?;
            Some(HardStateLoad::read(&journal, &meta).ok()?.state)
        };
        read().unwrap_or_default()
    }

    /// The ids of the voters in this node's hard state; empty during joint consensus.
    pub fn voters(&self) -> Vec<u64> {
        let membership = self.membership();
        let is_changing = membership.leaving_voters[0] != 0;
        let voters = membership.voters.into_iter();
        voters.filter(|node| *node != 0 && !is_changing).collect()
    }

    /// The timeline in the node's hard state. Each forced promotion increments it.
    pub fn timeline_id(&self) -> u64 {
        self.membership().timeline_id
    }

    /// Does what the process's panic hook does after an injected poison record. Any other panic is
    /// a bug that the simulator has found, even if a record caused it.
    fn aborted(&self, panic: Box<dyn Any + Send>) -> Fatal {
        let is_injected = panic.downcast_ref() == Some(&POISON_PANIC);
        let sequence = mark::current().filter(|_| is_injected);
        mark::end();
        let Some(sequence) = sequence else {
            resume_unwind(panic);
        };
        let poison = Poison {
            sequence: sequence.0,
            binary_hash: self.platform.binary_hash(),
            boot: self.platform.boot_id().unwrap_or_default(),
            why: "an injected panic".to_owned(),
        };
        let journal = self.disk.inner().open_directory(JOURNAL_DIRECTORY);
        let noted = journal.and_then(|journal| write_poison(&journal, &poison));
        assert!(noted.is_ok(), "the disk has no faults here: {noted:?}");
        Fatal::new(ExitCode::PoisonRecord, format!("record {sequence} aborts it"))
    }

    /// Installs another release, which the next start runs.
    pub fn install(&mut self, release: u32) {
        self.binary.change(release);
        self.platform.install(release);
    }

    /// Starts the node, as a supervisor does. `None`: it must repair its files first, and then be started again.
    pub fn start(&mut self) -> Result<Option<Recovery>, Fatal> {
        let started = catch_unwind(AssertUnwindSafe(|| self.start_node()));
        started.unwrap_or_else(|panic| Err(self.aborted(panic)))
    }

    fn start_node(&mut self) -> Result<Option<Recovery>, Fatal> {
        let mut parts = Parts {
            platform: self.platform.clone(),
            network: MemoryHost { network: self.network.clone(), address: self.host },
            connections_max: self.config.network.connections_max,
            report: |_| (),
            accept_clock: false,
            uses_one_thread: true,
            cluster_key: self.config.cluster.is_enabled().then(|| self.keys.clone()),
            gateway_keys: Some((1..=venue::GATEWAYS).map(venue::gateway_key).collect()),
        };
        let counters = Counters::create(&self.memory.path().join("counters"))
            .map_err(|e| Fatal::new(ExitCode::Setup, format!("counters: {e}")))?;
        let mut recovered = match parts.try_recover(&self.config, &self.disk) {
            Ok(recovered) => recovered,
            Err(failure) if self.may_repair || self.has_lost_power => {
                self.repairing = Some(RepairingNode::new(
                    &self.config,
                    &parts,
                    &self.disk,
                    self.archive.clone(),
                    (failure, self.repaired.clone()),
                    &counters,
                )?);
                return Ok(None);
            }
            Err(failure) => return Err(failure.fatal),
        };
        self.has_lost_power = false;
        std::mem::take(&mut self.repaired).pass_to(&mut recovered);
        let machine = &recovered.machine;
        let sessions = machine.sessions().map(|s| (s.session.0, s.next_outbound.0));
        let recovery = Recovery {
            index: machine.last_index().0,
            digest: machine.digest(),
            state_hash: machine.state_hash(),
            next_numbers: sessions.collect(),
            session_name: machine.day().session_name,
        };
        let log = LogObserver::new(&recovered.log.buffer, recovered.log.committed, self.config.day.never_closes())
            .map_err(|e| Fatal::new(ExitCode::Setup, format!("log buffer: {e}")))?;
        let mut workers = WorkerParts::none();
        workers.archiver.archive.clone_from(&self.archive);
        let mut config = self.config.clone();
        if self.has_stale_file && recovered.machine.calendar().is_some() {
            venue::make_stale(&mut config, recovery.index.is_multiple_of(3));
            self.fired.push(FaultKind::StaleFile);
        }
        let pipeline = Pipeline::new(&config, recovered, parts, workers, &counters)?;
        let node = SteppedNode::new(pipeline)?;
        self.busy_until_ns = vec![0; node.agents.len() + node.workers.len()];
        self.idle_cycles = vec![0; node.agents.len()];
        (self.node, self.counters) = (Some(node), Some(counters));
        self.log = self.config.cluster.is_enabled().then_some(log);
        self.preempted = None;
        self.awaits_leadership = false;
        Ok(Some(recovery))
    }

    /// A counter of the running node.
    pub fn count_of(&self, id: CounterId) -> u64 {
        let counters = self.counters.as_ref().filter(|_| self.node.is_some());
        counters.map_or(0, |counters| counters.counter(id).get())
    }

    /// The last batch that the node's publisher has applied, and its checksum after that. `None` without a publisher.
    pub fn feed_position(&self) -> Option<(u64, u64)> {
        let status = &self.node.as_ref()?.status;
        let view = status.feed.view(self.config.feed.as_ref()?, 0, 0)?;
        let checksum = u64::from_str_radix(&view.checksum, 16).expect("a hexadecimal number");
        Some((view.index, checksum))
    }

    /// Runs only the publisher, until it is idle.
    pub fn run_publisher(&mut self) -> Result<(), Fatal> {
        let Some(node) = &mut self.node else {
            return Ok(());
        };
        for agent in &mut node.agents {
            while agent.name() == AgentName::Publisher && agent.do_work(self.platform.now(), &node.stop)? > 0 {}
        }
        Ok(())
    }

    pub fn is_repairing(&self) -> bool {
        self.repairing.is_some()
    }

    pub fn step_repair(&mut self) -> Result<(), Fatal> {
        if let Some(node) = &mut self.repairing
            && let Some(repaired) = node.do_work(self.platform.now())?
        {
            self.repaired.add(repaired);
            self.repairing = None;
        }
        Ok(())
    }

    /// Kills the process. What was only in its memory is lost.
    pub fn kill(&mut self) {
        self.node = None;
        self.log = None;
        self.repairing = None;
        self.repaired = Repaired::default();
    }

    /// Delays hard-state writes, so that a crash loses them. A stall of the disk cannot do that: it completes a
    /// blocking write at once, and only delays the caller.
    pub fn stall_hard_state(&mut self, for_ns: u64) {
        self.hard_state_stalled_until_ns = Some(self.disk.inner().now_ns() + for_ns);
    }

    /// Suspends all threads of the node.
    pub fn freeze(&mut self, for_ns: u64) {
        let until_ns = self.disk.inner().now_ns() + for_ns;
        self.busy_until_ns.iter_mut().for_each(|busy| *busy = until_ns.max(*busy));
    }

    /// Suspends a leader's order entry in the middle of a duty cycle, until the node leads in
    /// another term or `ns_max` has passed.
    pub fn preempt_order_entry(&mut self, ns_max: u64) {
        let term = self.node.as_ref().and_then(|node| Some((node.status.leading()?, node.status.sequencer_starts())));
        if let Some(term) = term.filter(|_| self.preempted.is_none()) {
            self.preempted = Some((term, self.disk.inner().now_ns() + ns_max));
            self.awaits_leadership = true;
        }
    }

    /// Cuts the power. The shared memory is lost too, and any part of the unsynced data.
    pub fn cut_power(&mut self) -> std::io::Result<()> {
        self.network.power_off(self.host);
        self.disk.inner().begin_power_cut();
        self.kill();
        self.disk = self.disk.after_power_cut();
        self.has_lost_power = true;
        self.ended_hangs = self.hangs();
        self.memory = memory_directory()?;
        let wall_ns = self.platform.wall_ns();
        let platform = SimulatedMachine::new(self.seed.next(), wall_ns, self.memory.path());
        platform.install(self.binary.release);
        platform.network().clone_from(&self.platform.network());
        platform.set_state_bytes_max(venue::STATE_BYTES_MAX);
        self.platform = Arc::new(platform);
        Ok(())
    }

    /// How often the disk had one of these faults so far.
    fn count(&self, is_one: impl Fn(&FaultHit) -> bool) -> usize {
        self.disk.hits().iter().filter(|hit| is_one(hit)).count()
    }

    /// How many journal writes the disk has silently corrupted or lost. Stream files do not count,
    /// because they are rebuilt from the journal.
    pub fn silent_corruptions(&self) -> usize {
        let silent_corruptions = [Fault::Flip, Fault::Misdirect, Fault::Lost];
        self.count(|hit| silent_corruptions.contains(&hit.fault) && hit.path.starts_with(JOURNAL_DIRECTORY))
    }

    /// Records that recovery has compared the disk with the log buffer.
    pub fn note_repaired(&mut self) {
        self.repaired_corruptions = self.silent_corruptions();
    }

    /// Whether there has been no silent corruption since [`Self::note_repaired`].
    pub fn is_repaired(&self) -> bool {
        self.repaired_corruptions == self.silent_corruptions()
    }

    /// The number of disk operations that have hung.
    fn hangs(&self) -> usize {
        self.count(|hit| hit.fault == Fault::Hang)
    }

    /// Whether the disk has an operation that only a power cut ends.
    pub fn is_hung(&self) -> bool {
        self.hangs() > self.ended_hangs
    }

    /// Whether the disk may have committed batches that it did not have at the last call.
    pub fn has_new_commits(&mut self, commit_index: u64) -> bool {
        let now = (self.disk.inner().write_count(), commit_index);
        std::mem::replace(&mut self.seen, now) != now
    }

    /// Moves the clocks forward; the wall clock with its drift.
    pub fn advance(&mut self, by_ns: u64) {
        self.platform.advance(Duration::from_nanos(by_ns));
        if self.drift_ppm != 0 {
            let drift_ns = by_ns as i64 * self.drift_ppm / 1_000_000;
            self.set_wall_ns(self.platform.wall_ns().saturating_add_signed(drift_ns));
        }
        let disk = self.disk.inner();
        disk.set_now_ns(disk.now_ns() + by_ns);
    }

    pub fn set_drift(&mut self, ppm: i64) {
        self.drift_ppm = ppm;
    }

    pub fn set_wall_ns(&mut self, wall_ns: u64) {
        self.platform.set_wall_ns(wall_ns);
    }

    pub fn wall_ns(&self) -> u64 {
        self.platform.wall_ns()
    }

    /// Runs most agents once, and the workers that are due. An agent that waits for a slow disk
    /// does not run, as if its thread were blocked. Returns the agents' work count.
    pub fn step(&mut self, random: &mut Random) -> Result<usize, Fatal> {
        let stepped = catch_unwind(AssertUnwindSafe(|| self.step_node(random)));
        stepped.unwrap_or_else(|panic| Err(self.aborted(panic)))
    }

    fn step_node(&mut self, random: &mut Random) -> Result<usize, Fatal> {
        let Some(node) = &mut self.node else {
            return Ok(0);
        };
        let now = self.platform.now();
        let disk = &self.disk;
        let agents = node.agents.len();
        let disk_now_ns = disk.inner().now_ns();
        // Two random numbers decide which agents do not run, because threads are not equally fast.
        let mut without = [0, 1].map(|_| random.below(4 * agents as u64) as usize);
        without.sort_unstable();
        let mut work = 0;
        for (at, agent) in node.agents.iter_mut().enumerate() {
            if self.busy_until_ns[at] > disk_now_ns {
                self.idle_cycles[at] += 1;
                continue;
            }
            if without.contains(&at) {
                continue;
            }
            let leading = node.status.leading();
            let starts = node.status.sequencer_starts();
            let mut stale = None;
            if let Some((read @ (term, _), until_ns)) = self.preempted
                && agent.name() == AgentName::OrderEntry
            {
                stale = leading.filter(|leading| *leading != term).map(|_| read);
                if stale.is_none() && disk_now_ns < until_ns {
                    self.idle_cycles[at] += 1;
                    continue;
                }
                self.preempted = None;
                self.awaits_leadership = false;
            }
            // The simulator cannot interrupt a duty cycle, so it shows order entry the stale term.
            if let Some((term, starts)) = stale {
                node.status.set_sequencer_starts(starts);
                node.status.set_leading(Some(term));
                self.fired.push(FaultKind::Preemption);
            }
            let before = disk.busy_until_ns();
            work += agent.do_work(now, &node.stop)?;
            if stale.is_some() {
                node.status.set_sequencer_starts(starts);
                node.status.set_leading(leading);
            }
            self.idle_cycles[at] += 1;
            self.busy_until_ns[at] = new_wait(before, disk.busy_until_ns());
        }
        for (at, worker) in node.workers.iter_mut().enumerate() {
            let busy = &mut self.busy_until_ns[agents + at];
            let stall = self.hard_state_stalled_until_ns;
            let stall = stall.filter(|_| worker.name() == HARD_STATE_WRITER);
            if (*busy).max(stall.unwrap_or(0)) > disk_now_ns || !worker.is_due(now) {
                continue;
            }
            let before = disk.busy_until_ns();
            let writes = stall.map(|_| disk.inner().write_count());
            worker.do_work(now);
            *busy = new_wait(before, disk.busy_until_ns());
            if let Some(writes) = writes {
                self.hard_state_stalled_until_ns = None;
                if disk.inner().write_count() > writes {
                    self.fired.push(FaultKind::SlowHardState);
                }
            }
        }
        Ok(work)
    }

    /// Reports an event, after which the node may have something to do.
    pub fn disturb(&mut self) {
        self.idle_cycles.fill(0);
    }

    /// Whether nothing can happen before time passes.
    pub fn is_quiet(&self) -> bool {
        let disk = self.disk.inner();
        let is_slow = self.busy_until_ns.iter().any(|at| *at > disk.now_ns());
        // A thread that is blocked on a slow disk does not poll for its other completions.
        let cycles_min = if disk.has_pending_operations() && !is_slow { IDLE_CYCLES_WITH_IO } else { IDLE_CYCLES };
        if let Some(repairing) = &self.repairing {
            return repairing.is_idle();
        }
        self.node.is_none() || self.idle_cycles.iter().all(|cycles| *cycles >= cycles_min)
    }

    /// How long the node has nothing to do if there is no event.
    pub fn idle_ns(&self) -> Option<u64> {
        let now_ns = self.platform.monotonic_ns();
        let workers = &self.node.as_ref()?.workers;
        let due = workers.iter().filter_map(|worker| worker.due_ns());
        let due = due.filter_map(|due| due.checked_sub(now_ns));
        let disk_now_ns = self.disk.inner().now_ns();
        let busy = self.busy_until_ns.iter();
        let busy = busy.filter_map(|until| until.checked_sub(disk_now_ns));
        due.chain(busy).filter(|pause| *pause > 0).min()
    }

    /// Ends all faults, and sets the wall clock to `true_ns`.
    pub fn heal(&mut self, true_ns: u64) {
        self.disk.end_faults();
        self.disk.inner().set_size(u64::MAX >> 1);
        self.busy_until_ns.fill(0);
        self.hard_state_stalled_until_ns = None;
        self.drift_ppm = 0;
        self.set_wall_ns(true_ns);
    }
}

/// If an operation made the disk busy for longer, the thread waits until then.
fn new_wait(before_ns: u64, after_ns: u64) -> u64 {
    if after_ns > before_ns { after_ns } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_config::AcknowledgementPolicy;
    use lockstep_pipeline::poison::skip_record;
    use lockstep_record::{Record, Sequence};

    /// Regression: every panic during a record counted as an injected poison record. In the poison
    /// scenarios the operator then skipped the record, so a failed assertion in the state machine
    /// violated no invariant.
    #[test]
    fn only_the_injected_panic_counts_as_a_poison_record() {
        let config = venue::config(AcknowledgementPolicy::Durable, false, None, None);
        let network = MemoryNetwork::new(1);
        let random = Random::new(1, "machine");
        let machine = Machine::new(1, config, &network, FaultPlan::default(), random).unwrap();
        let record = skip_record(1, "any record");
        let abort_with = |message: &'static str| {
            mark::begin(Sequence(5), &Record::parse(&record).unwrap().0);
            catch_unwind(AssertUnwindSafe(|| machine.aborted(Box::new(message)).code)).ok()
        };
        assert_eq!(abort_with(POISON_PANIC), Some(ExitCode::PoisonRecord));
        assert_eq!(abort_with("attempt to add with overflow"), None);
    }
}
