//! Test harness: a cluster of complete nodes, stepped on one thread.

use super::client::{Client, SESSION_MARK};
use super::environment::{Environment, Repairing, STEP, TEN_O_CLOCK_NS, config_text, formatted};
use lockstep_admin_api::protocol::{ClusterView, Command, Outcome, Request};
use lockstep_cluster::keys::{ClusterKeys, Keyring};
use lockstep_config::{AgentName, Config, JOURNAL_DIRECTORY};
use lockstep_core::StateMachine;
use lockstep_journal::seal::SealKey;
use lockstep_journal::storage::{MemoryStorage, Storage};
use lockstep_net::MemoryNetwork;
use lockstep_node::stepped::SteppedNode;
use lockstep_order_entry::MemoryHost;
use lockstep_pipeline::poison::{Poison, mark, write_poison};
use lockstep_pipeline::status::{FinalState, Status};
use lockstep_runtime::counters::{CounterId, CountersView, read_counter};
use lockstep_runtime::fatal::Fatal;
use lockstep_runtime::platform::{Platform, SimulatedMachine};
use lockstep_test_support::sized;
use serde_json::Value;
use std::any::Any;
use std::cell::RefCell;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::MetadataExt;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

pub fn host(id: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, id)
}

/// [`host`] as the type that the in-memory network takes.
pub fn host_ip(id: u8) -> IpAddr {
    host(id).into()
}

pub const KEY: &[u8] = b"the key of this cluster";

pub struct Node {
    pub id: u8,
    pub config: Config,
    pub disk: MemoryStorage,
    pub machine: Arc<SimulatedMachine>,
    pub host: MemoryHost,
    pub running: Option<SteppedNode<MemoryStorage>>,
    /// Runs instead of the node after its recovery has failed.
    pub repairing: Option<Repairing>,
    /// What the repairs before the next start have done.
    repaired: lockstep_node::repair::Repaired,
    /// An agent that is not stepped, as if its disk or core had hung.
    pub hanging: Option<AgentName>,
    /// The name of a worker that is not stepped.
    pub hanging_worker: Option<&'static str>,
    /// Whether a fatal exit is expected. Otherwise it fails the test.
    pub may_exit: bool,
    /// The error with which the node exited.
    pub exit: Option<Fatal>,
    /// Counters, the log buffer and the configuration are real files.
    pub memory: TempDir,
    pub archive: Option<MemoryStorage>,
    /// The number of times a poison record has aborted the process.
    pub aborts: u32,
    /// Stands for the node's key files.
    pub keys: ClusterKeys,
    /// Opening the metrics file takes as long as many steps.
    counters: RefCell<Option<CountersView>>,
}

/// Emulates the process's panic hook. A panic outside a record is a bug, and fails the test.
fn note_poison(disk: &MemoryStorage, machine: &SimulatedMachine, panic: Box<dyn Any + Send>) {
    let Some(sequence) = mark::current() else {
        resume_unwind(panic);
    };
    mark::end();
    let poison = Poison {
        sequence: sequence.0,
        binary_hash: machine.binary_hash(),
        boot: machine.boot_id().unwrap(),
        why: "an injected panic".to_owned(),
    };
    let journal = disk.open_directory(JOURNAL_DIRECTORY).unwrap();
    write_poison(&journal, &poison).unwrap();
}

impl Node {
    pub fn counter(&self, id: CounterId) -> u64 {
        let path = self.memory.path().join("counters");
        let mut cached = self.counters.borrow_mut();
        cached.take_if(|view| view.run_id() != path.metadata().unwrap().ino());
        let view = cached.get_or_insert_with(|| CountersView::open(&path).unwrap());
        view.find(id).map_or_else(|| read_counter(&path, id).unwrap(), |offset| view.value(offset))
    }

    /// `members` is the node's `cluster.nodes`. `machine` is the last byte of its address.
    fn new(id: u8, machine: u8, members: &[u8], network: &MemoryNetwork, change: &impl Fn(&mut Config)) -> Self {
        let host = |n: u8| host(if n == id { machine } else { n });
        let disk = formatted(1, id);
        let memory = tempfile::tempdir().unwrap();
        let member = |n: &u8| {
            let host = host(*n);
            format!("{{ node = {n}, address = \"{host}:9000\", clients = \"{host}:7000\" }}")
        };
        let members: Vec<_> = members.iter().map(member).collect();
        let section = format!("[cluster]\nnode = {id}\nkey_file = \"none\"\nnodes = [{}]\n", members.join(", "));
        let text = config_text(host(id).into(), &section);
        let mut config = Config::parse(&text).unwrap();
        change(&mut config);
        let machine = SimulatedMachine::new(u64::from(id), TEN_O_CLOCK_NS, memory.path());
        let mut node = Self {
            id,
            config,
            disk,
            machine: Arc::new(machine),
            host: MemoryHost { network: network.clone(), address: host(id).into() },
            running: None,
            repairing: None,
            repaired: Default::default(),
            hanging: None,
            hanging_worker: None,
            may_exit: false,
            exit: None,
            memory,
            archive: None,
            aborts: 0,
            keys: ClusterKeys::new(SealKey::new(KEY).unwrap()),
            counters: RefCell::default(),
        };
        node.edit_file(|_| text.clone());
        node.start();
        node
    }

    /// Simulates a power loss: the log buffer is lost, and the disk keeps every completed write.
    pub fn lose_power(&mut self) {
        self.running = None;
        self.repairing = None;
        self.repaired = Default::default();
        let memory = tempfile::tempdir().unwrap();
        let before = std::mem::replace(&mut self.memory, memory);
        let file = std::fs::read_to_string(before.path().join("venue.toml")).unwrap();
        self.edit_file(|_| file);
        let wall_ns = self.machine.wall_ns();
        let seed = wall_ns ^ u64::from(self.id);
        let booted = SimulatedMachine::new(seed, wall_ns, self.memory.path());
        booted.advance(Duration::from_nanos(self.machine.monotonic_ns()));
        booted.set_wall_ns(wall_ns);
        booted.network().clone_from(&self.machine.network());
        self.machine = Arc::new(booted);
    }

    pub fn start(&mut self) {
        self.start_with(|machine| machine);
    }

    /// Starts the node with its recovered state altered by `change`.
    pub fn start_with(&mut self, change: impl FnOnce(StateMachine) -> StateMachine) {
        let environment = Environment {
            config: &self.config,
            disk: &self.disk,
            machine: &self.machine,
            host: &self.host,
            memory: &self.memory,
            archive: self.archive.clone(),
            repaired: self.repaired.clone(),
        };
        let keys = self.config.cluster.is_enabled().then(|| self.keys.clone());
        let started = AssertUnwindSafe(|| environment.try_start(keys, change));
        (self.running, self.repairing) = match catch_unwind(started) {
            Ok(Ok(running)) => {
                self.repaired = Default::default();
                (Some(running), None)
            }
            Ok(Err(repairing)) => (None, Some(repairing)),
            Err(panic) => {
                note_poison(&self.disk, &self.machine, panic);
                self.aborts += 1;
                (None, None)
            }
        };
    }

    /// Runs everything that is due, except the hung agent or worker.
    fn cycle(&mut self) {
        let now = self.machine.now();
        match self.repairing.as_mut().map(|repairing| repairing.do_work(now)) {
            None | Some(Ok(None)) => {}
            Some(Ok(Some(repaired))) => {
                self.repaired.add(repaired);
                self.repairing = None;
                return self.start();
            }
            Some(Err(fatal)) => {
                assert!(self.may_exit, "node {}: {fatal}", self.id);
                (self.repairing, self.exit) = (None, Some(fatal));
            }
        }
        let Some(running) = &mut self.running else {
            return;
        };
        let stop = &running.stop;
        let hanging = self.hanging;
        let working = running.agents.iter_mut();
        let mut working = working.filter(|agent| Some(agent.name()) != hanging);
        let worked = AssertUnwindSafe(|| working.find_map(|agent| agent.do_work(now, stop).err()));
        let failed = match catch_unwind(worked) {
            Ok(failed) => failed,
            Err(panic) => {
                note_poison(&self.disk, &self.machine, panic);
                (self.running, self.aborts) = (None, self.aborts + 1);
                return;
            }
        };
        let hanging = self.hanging_worker;
        let due = running.workers.iter_mut().filter(|h| h.is_due(now));
        let due = due.filter(|worker| Some(worker.name()) != hanging);
        due.for_each(|worker| worker.do_work(now));
        if let Some(fatal) = failed {
            assert!(self.may_exit, "node {}: {fatal}", self.id);
            (self.running, self.exit) = (None, Some(fatal));
        }
    }

    /// Changes the contents of `cluster.key_file`, and of the file with the new key.
    pub fn set_keys(&self, current: &[u8], new: Option<&[u8]>) {
        let key = |bytes| SealKey::new(bytes).unwrap();
        let current = key(current);
        let new = new.map(key);
        self.keys.set(Keyring { current, new });
    }

    /// Changes the node's configuration file.
    pub fn edit_file(&mut self, change: impl FnOnce(String) -> String) {
        let path = self.memory.path().join("venue.toml");
        let before = std::fs::read_to_string(&path).unwrap_or_default();
        std::fs::write(&path, change(before)).unwrap();
        self.config.file = Some(path);
    }

    pub fn status(&self) -> Option<&Status> {
        self.running.as_ref().map(|node| &*node.status)
    }

    pub fn address(&self) -> SocketAddr {
        self.config.network.listen
    }
}

pub struct Cluster {
    pub network: MemoryNetwork,
    pub nodes: Vec<Node>,
    now: Duration,
}

impl Cluster {
    pub fn new() -> Self {
        Self::with(|_| ())
    }

    /// Starts three nodes, with `change` applied to each one's default configuration.
    pub fn with(change: impl Fn(&mut Config)) -> Self {
        Self::of(&[1, 2, 3], change)
    }

    /// Starts a cluster with these node ids.
    pub fn of(members: &[u8], change: impl Fn(&mut Config)) -> Self {
        let network = MemoryNetwork::new(1);
        let nodes = members.iter();
        Self {
            nodes: nodes.map(|id| Node::new(*id, *id, members, &network, &change)).collect(),
            network,
            now: Duration::ZERO,
        }
    }

    /// Starts a new node with an empty journal. `members` is its `cluster.nodes`.
    pub fn add(&mut self, id: u8, members: &[u8]) {
        self.add_at(id, id, members);
    }

    /// Like [`Self::add`], but at the address of node `former`.
    pub fn add_at(&mut self, id: u8, former: u8, members: &[u8]) {
        let node = Node::new(id, former, members, &self.network, &|_| ());
        // Synchronise its clock with its peers.
        node.machine.advance(self.now);
        self.nodes.push(node);
    }

    /// Advances time by a millisecond, and runs everything that is due.
    pub fn step(&mut self) {
        self.step_by(STEP);
    }

    pub fn step_by(&mut self, time: Duration) {
        self.advance(time);
        self.nodes.iter_mut().for_each(Node::cycle);
    }

    /// Advances time without running any node.
    pub fn advance(&mut self, time: Duration) {
        self.now += time;
        self.network.advance(self.now);
        self.nodes.iter().for_each(|node| node.machine.advance(time));
    }

    /// Takes longer steps after the first 200 ms, because most of a long wait is idle. They are still shorter than a
    /// heartbeat.
    pub fn run_for(&mut self, time: Duration) {
        let until = self.now + time;
        let stable = self.now + 200 * STEP;
        let long_step = sized(5, 1) * STEP;
        while self.now < until {
            self.step_by(if self.now >= stable && self.now + long_step <= until { long_step } else { STEP });
        }
    }

    #[track_caller]
    pub fn run(&mut self, what: &str, mut done: impl FnMut(&mut Self) -> bool) -> Duration {
        let begun = self.now;
        for _ in 0..20_000 {
            if done(self) {
                return self.now - begun;
            }
            self.step();
        }
        panic!("timed out waiting for {what}: {:#?}", self.describe());
    }

    /// Returns each running node's cluster status, for a failure message.
    fn describe(&mut self) -> Vec<Option<Outcome>> {
        let query = |node: &Node| {
            let running = node.running.as_ref()?;
            Some(running.commands.give(Command::ShowCluster, "a test"))
        };
        let pending: Vec<_> = self.nodes.iter().map(query).collect();
        self.run_for(Duration::from_secs(3));
        let outcomes = pending.iter().map(|reply| reply.as_ref()?.try_recv().ok());
        outcomes.collect()
    }

    pub fn leader(&self) -> Option<usize> {
        let serves = |node: &Node| node.status().is_some_and(Status::is_serving);
        self.nodes.iter().position(serves)
    }

    /// Waits for a leader that serves clients.
    #[track_caller]
    pub fn await_leader(&mut self) -> usize {
        self.run("a leader", |cluster| cluster.leader().is_some());
        self.leader().unwrap()
    }

    pub fn log_in(&mut self, messages: [Vec<Vec<u8>>; 2]) -> [Client; 2] {
        let leader = self.await_leader();
        self.log_in_at(leader, messages)
    }

    /// Logs in at the node at `at`. A client whose sequence number is rejected restarts at 1, which
    /// is allowed only on a new timeline.
    pub fn log_in_at(&mut self, at: usize, messages: [Vec<Vec<u8>>; 2]) -> [Client; 2] {
        let address = self.nodes[at].address();
        let [alice, bob] = messages;
        let mut clients = [("ALICE", alice), ("BOB", bob)]
            .map(|(user, messages)| Client::connect(&self.network, address, user, messages));
        let mut refused_after = [None; 2];
        self.run("logins", |cluster| {
            for (at, user) in ["ALICE", "BOB"].into_iter().enumerate() {
                clients[at].poll();
                if clients[at].text == "S" {
                    let messages = std::mem::take(&mut clients[at].messages);
                    refused_after[at] = Some(messages.len());
                    let first = ([b' '; 10], 1);
                    clients[at] = Client::connect_to(&cluster.network, address, user, first, messages);
                }
            }
            clients.iter().all(|client| client.is_logged_in)
        });
        for (client, after) in clients.iter().zip(refused_after) {
            let is_new = |at: usize| client.messages.get(at).is_some_and(|m| m[0] == SESSION_MARK);
            assert!(after.is_none_or(is_new), "messages are lost in one session");
        }
        clients
    }

    /// Enables the venue on each serving node that is suspended after possible data loss.
    pub fn resume_trading(&mut self) {
        for at in 0..self.nodes.len() {
            let is_single = !self.nodes[at].config.cluster.is_enabled();
            if self.nodes[at].status().is_some_and(|it| it.suspension.is_suspended() && (is_single || it.is_serving()))
            {
                self.admin(at, r#"{"enable":{"venue":true}}"#);
            }
        }
    }

    /// Makes the clients trade once more, for a total of `trades` trades. Resumes trading first.
    pub fn trade(&mut self, [buyer, seller]: &mut [Client; 2], trades: u32) {
        self.resume_trading();
        buyer.order(trades, b'B');
        seller.order(trades, b'S');
        self.run("executions", |_| {
            let executions = |client: &mut Client| {
                let kinds = client.poll();
                kinds.iter().filter(|kind| **kind == b'E').count()
            };
            executions(buyer) + executions(seller) == 2 * trades as usize
        });
    }

    /// Waits until all running nodes have the same applied index and digest.
    pub fn await_convergence(&mut self) {
        self.run("convergence", |cluster| {
            let applied = cluster.nodes.iter().filter_map(Node::status).map(Status::applied);
            let applied: Vec<_> = applied.collect();
            applied.iter().all(|other| *other == applied[0] && other.index.0 > 0)
        });
    }

    /// Executes an admin command given as JSON, and returns the reply. Panics on an error.
    #[track_caller]
    pub fn admin(&mut self, at: usize, command: &str) -> Value {
        let request = format!(r#"{{"version":0,"command":{command}}}"#);
        let request = Request::parse(request.as_bytes()).unwrap();
        match self.command(at, request.command) {
            Outcome::Ok(reply) => serde_json::json!(reply),
            Outcome::Error(problem) => panic!("{command}: {problem:?}"),
        }
    }

    pub fn view(&mut self, at: usize) -> ClusterView {
        serde_json::from_value(self.admin(at, "\"show_cluster\"")).unwrap()
    }

    #[track_caller]
    pub fn command(&mut self, at: usize, command: Command) -> Outcome {
        let node = self.nodes[at].running.as_ref().unwrap();
        let response = node.commands.give(command, "a test");
        let mut outcome = None;
        self.run("an admin response", |_| {
            outcome = response.try_recv().ok();
            outcome.is_some()
        });
        outcome.unwrap()
    }

    pub fn stop(&mut self, at: usize) -> FinalState {
        self.nodes[at].running.as_ref().unwrap().stop.request();
        self.run("a clean stop", |cluster| cluster.nodes[at].running.as_ref().unwrap().is_stopped());
        self.nodes[at].running.take().unwrap().finish().unwrap().unwrap()
    }
}
