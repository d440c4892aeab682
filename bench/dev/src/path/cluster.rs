//! Three nodes of the continuous preset, stepped on one thread.

use anyhow::{Result, anyhow, bail};
use lockstep_admin_api::protocol::{Outcome, Request};
use lockstep_config::{AgentName, Config, JOURNAL_DIRECTORY};
use lockstep_journal::directory::{self, FormatOptions};
use lockstep_journal::seal::SealKey;
use lockstep_journal::storage::{MemoryStorage, Storage};
use lockstep_journal::{ClusterId, JournalId, TimelineId};
use lockstep_net::MemoryNetwork;
use lockstep_node::pipeline::{Parts, Pipeline, WorkerParts};
use lockstep_node::stage::{Stage, run_cycle};
use lockstep_node::stepped::SteppedNode;
use lockstep_order_entry::MemoryHost;
use lockstep_pipeline::secrets::cluster_keys::ClusterKeys;
use lockstep_runtime::counters::{CounterId, Counters};
use lockstep_runtime::fatal::Fatal;
use lockstep_runtime::platform::SimulatedMachine;
use serde_json::json;
use std::fmt::Write;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

/// The file that `lockstep init --preset continuous` starts from.
const PRESET: &str = include_str!("../../../../docs/reference/venue-continuous.toml");
const NODES: [u8; 3] = [1, 2, 3];
/// There are as many sessions as in `bench replicated`. They belong to the preset's two firms in turn.
pub const SESSIONS: usize = 8;
pub const PASSWORD: &str = "secret";
/// The preset's hashes would take most of a run under callgrind.
const CHEAP_HASH: &str =
    "$argon2id$v=19$m=64,t=1,p=1$H8Q1MFWgDGm+uSFWaI+5sQ$9NiQeKLbRdmna59WBPZhJQlZF4ckgR0Ln7qNsq+wa3I";
pub const CLIENT_PORT: u16 = 9001;
pub const FEED_PORT: u16 = 9100;
/// 2026-12-17, 10:00 UTC.
const BEGIN_NS: u64 = 1_797_501_600_000_000_000;
/// About the duration of a saturated leader's duty cycle.
const STEP: Duration = Duration::from_millis(1);
/// The delay of a link. With longer steps, heartbeats would be a large part of a lone request's work.
pub const LONE_STEP: Duration = Duration::from_micros(10);
const STEPS_MAX: u32 = 20_000;

/// Runs one duty cycle of the named agent, for example to time it.
pub type RunAgent = Box<dyn FnMut(AgentName, &mut dyn FnMut())>;

pub struct Cluster {
    pub network: MemoryNetwork,
    /// The time between two duty cycles.
    pub step: Duration,
    pub run_agent: Option<RunAgent>,
    /// The leader is the first.
    nodes: Vec<Node>,
}

pub struct Node {
    pub host: IpAddr,
    stepped: SteppedNode<MemoryStorage>,
    machine: Arc<SimulatedMachine>,
    counters: Counters,
    /// Holds the log buffer and the counters, which are real files.
    _directory: TempDir,
}

impl Cluster {
    /// Starts the nodes, waits for a leader, and funds both firms.
    pub fn start() -> Result<Self> {
        let network = MemoryNetwork::new(1);
        let nodes = NODES.iter().map(|id| Node::start(*id, &network)).collect::<Result<_>>()?;
        let mut cluster = Self { network, step: STEP, run_agent: None, nodes };
        let leader = cluster.wait_for("a leader", |cluster| Ok(cluster.nodes.iter().position(Node::is_serving)))?;
        cluster.nodes.swap(0, leader);
        for firm in [1, 2] {
            for (id, asset) in [(1, "BTC"), (2, "USD")] {
                let deposit = json!({"deposit": {"firm": firm, "amount": "1000000000", "asset": asset, "id": id}});
                cluster.execute(&deposit)?;
            }
        }
        Ok(cluster)
    }

    pub fn leader(&self) -> &Node {
        &self.nodes[0]
    }

    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// Cuts the links between the node at this index and the other nodes.
    pub fn cut_off(&self, index: usize) {
        let host = self.nodes[index].host;
        let others = self.nodes.iter().map(|node| node.host).filter(|other| *other != host);
        self.network.partition(&[host], &Vec::from_iter(others));
    }

    /// Steps the nodes until `poll` returns a value.
    pub fn wait_for<T>(&mut self, what: &str, mut poll: impl FnMut(&Self) -> Result<Option<T>>) -> Result<T> {
        for _ in 0..STEPS_MAX {
            if let Some(value) = poll(self)? {
                return Ok(value);
            }
            self.step()?;
        }
        bail!("timed out after {STEPS_MAX} steps waiting for {what}")
    }

    fn step(&mut self) -> Result<(), Fatal> {
        self.network.advance(self.network.now() + self.step);
        for node in &self.nodes {
            node.machine.advance(self.step);
        }
        if let Some(run_agent) = &mut self.run_agent {
            return self.nodes.iter_mut().try_for_each(|node| node.cycle_by_agent(run_agent));
        }
        cycle_leader(&mut self.nodes)?;
        cycle_follower(&mut self.nodes)?;
        self.nodes[2].cycle_by_thread()
    }

    fn execute(&mut self, command: &serde_json::Value) -> Result<()> {
        let request = json!({"version": 0, "command": command}).to_string();
        let request = Request::parse(request.as_bytes()).map_err(|error| anyhow!("{command}: {error:?}"))?;
        let response = self.leader().stepped.commands.give(request.command, "bench");
        match self.wait_for("an admin response", |_| Ok(response.try_recv().ok()))? {
            Outcome::Ok(_) => Ok(()),
            Outcome::Error(problem) => bail!("{command}: {problem:?}"),
        }
    }
}

impl Node {
    fn start(id: u8, network: &MemoryNetwork) -> Result<Self> {
        let directory = tempfile::tempdir()?;
        let mut config = config(id)?;
        config.data.directory = directory.path().to_owned();
        let disk = MemoryStorage::new();
        let options = FormatOptions {
            cluster_id: ClusterId([1; 16]),
            journal_id: JournalId([id; 16]),
            timeline_id: TimelineId([1; 16]),
            segment_data_length: config.journal.segment_bytes,
            created: BEGIN_NS,
        };
        directory::format(&disk.create_directory(JOURNAL_DIRECTORY)?, &options)?;
        let machine = Arc::new(SimulatedMachine::new(id.into(), BEGIN_NS, directory.path()));
        let key = SealKey::new(b"the key of this cluster").expect("the key is long enough");
        let mut parts = Parts {
            platform: Arc::clone(&machine) as _,
            network: MemoryHost { network: network.clone(), address: host(id) },
            connections_max: config.network.connections_max,
            report: |_| (),
            accept_clock: false,
            uses_one_thread: true,
            cluster_key: Some(ClusterKeys::new(key)),
            gateway_keys: Some(Vec::new()),
        };
        let counters = Counters::create(&directory.path().join("counters"))?;
        let recovered = parts.recover(&config, &disk)?;
        let stepped = SteppedNode::new(Pipeline::new(&config, recovered, parts, WorkerParts::none(), &counters)?)?;
        Ok(Self { host: host(id), stepped, machine, counters, _directory: directory })
    }

    pub fn counter(&self, id: CounterId) -> u64 {
        self.counters.counter(id).get()
    }

    pub fn digest(&self) -> u64 {
        self.stepped.status.applied().digest
    }

    pub fn is_serving(&self) -> bool {
        self.stepped.status.is_serving() && self.counter(CounterId::FeedLive) == 1
    }

    /// Runs duty cycles until the agents have no more work.
    fn cycle_by_agent(&mut self, run_agent: &mut RunAgent) -> Result<(), Fatal> {
        let SteppedNode { agents, workers, stop, .. } = &mut self.stepped;
        let now = self.machine.now();
        loop {
            let mut work = 0;
            for agent in agents.iter_mut() {
                let mut result = Ok(0);
                run_agent(agent.name(), &mut || result = agent.do_work(now, stop));
                work += result?;
            }
            workers.iter_mut().filter(|worker| worker.is_due(now)).for_each(|worker| worker.do_work(now));
            if work == 0 {
                return Ok(());
            }
        }
    }

    /// Like [`SteppedNode::cycle`], but each counted thread of the default layout runs in a function of its own.
    fn cycle_by_thread(&mut self) -> Result<(), Fatal> {
        let SteppedNode { agents, workers, stop, .. } = &mut self.stepped;
        let now = self.machine.now();
        let (order_path, others) = agents.split_at_mut(AgentName::ALL.len());
        order_thread(order_path, &self.machine)?;
        for agent in others {
            if agent.name() == AgentName::Publisher {
                let mut result = Ok(1);
                publisher_thread(&mut || {
                    while matches!(result, Ok(1..)) {
                        result = agent.do_work(now, stop);
                    }
                });
                result?;
            } else {
                agent.do_work(now, stop)?;
            }
        }
        for worker in workers.iter_mut().filter(|worker| worker.is_due(now)) {
            if worker.name() == "feed-store" {
                publisher_thread(&mut || worker.do_work(now));
            } else {
                worker.do_work(now);
            }
        }
        Ok(())
    }
}

#[inline(never)]
fn cycle_leader(nodes: &mut [Node]) -> Result<(), Fatal> {
    nodes[0].cycle_by_thread()
}

#[inline(never)]
fn cycle_follower(nodes: &mut [Node]) -> Result<(), Fatal> {
    nodes[1].cycle_by_thread()
}

#[inline(never)]
fn order_thread(agents: &mut [Stage], machine: &SimulatedMachine) -> Result<usize, Fatal> {
    run_cycle(agents, || machine.now())
}

/// The feed store's worker counts with the publisher, so that work cannot hide by moving between them.
#[inline(never)]
fn publisher_thread(work: &mut dyn FnMut()) {
    work();
    // A tail call would remove this function from the call stack.
    std::hint::black_box(());
}

pub fn user(session: usize) -> String {
    format!("LOAD{session}")
}

fn host(id: u8) -> IpAddr {
    [10, 0, 0, id].into()
}

/// The preset as a node of a cluster, with more sessions.
fn config(id: u8) -> Result<Config> {
    let mut text = format!("{PRESET}\n[cluster]\nnode = {id}\nkey_file = \"unused\"\n");
    for node in NODES {
        let host = host(node);
        writeln!(text, "[[cluster.nodes]]\nnode = {node}")?;
        writeln!(text, "address = \"{host}:9000\"\nclients = \"{host}:{CLIENT_PORT}\"")?;
    }
    for session in 0..SESSIONS {
        let firm = ["ALFA", "BETA"][session % 2];
        writeln!(text, "[[session]]\nuser = {:?}\nfirm = {firm:?}\npassword_argon2id = {CHEAP_HASH:?}", user(session))?;
    }
    let text = text.replace("127.0.0.1", &host(id).to_string());
    let mut config = Config::parse(&text).map_err(|error| anyhow!("configuration: {error}"))?;
    // The limit is still checked, but the load does not reach it.
    config.network.requests_per_second_max = 1_000_000;
    // Initialising tables and files of the preset's sizes would take most of a run under callgrind.
    config.capacity.open_orders_max = 1 << 16;
    config.capacity.price_levels_max = 1 << 12;
    config.capacity.trades_max = 1 << 12;
    config.capacity.instruments_max = 16;
    config.journal.segment_bytes = 2 << 20;
    config.journal.log_buffer_bytes = 4 << 20;
    Ok(config)
}
