//! A venue of the 24/7 preset, made as an operator makes it: with `init`, `join` and `admin prepare-load`. The demos
//! and all benches that start nodes use it.
//!
//! **Invariant:** the measured binary writes its own configuration, and every later edit, other than of an address, is
//! in [`Preset::changes`]. The path of a binary must be absolute, because some commands run in other directories.

mod load;
mod service;

pub use load::{Load, flow_instrument};
pub use service::Service;

use crate::runner::file_error;
use anyhow::{Context, Result, bail, ensure};
use lockstep_admin_api::protocol::{ChangeState, JoinView};
use lockstep_journal::storage::Volatility;
use lockstep_runtime::counters::CounterId;
use lockstep_runtime::process::signals;
use lockstep_venue_runner::child::WithDeadline;
use lockstep_venue_runner::process::{START_MAX, free_addresses};
use lockstep_venue_runner::standby;
use lockstep_venue_runner::time_zone::noon_zone;
use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

/// Settings with which a node needs far less memory and disk.
pub const SMALL: [(&str, &str); 4] = [
    ("capacity.open_orders_max", "100000"),
    ("capacity.price_levels_max", "20000"),
    ("journal.log_buffer_bytes", "\"8MiB\""),
    ("journal.segment_bytes", "\"16MiB\""),
];
/// Timeouts with which a busy host causes no election.
pub const PATIENT: [(&str, &str); 2] = [("cluster.election_timeout", "\"1s\""), ("cluster.heartbeat", "\"50ms\"")];
/// The rate limit is still checked, but a load does not reach it.
pub const HIGH_RATE_LIMIT: (&str, &str) = ("network.requests_per_second_max", "1000000");
/// For a load whose buys and sells come from one session.
pub const SELF_TRADES: (&str, &str) = ("firm_defaults.self_trade_mode", "\"none\"");
/// The value of `agents` for a thread that runs the whole path of an order.
pub const ORDER_PATH: &str = r#"["order_entry", "sequencer", "consensus", "journal", "engine", "stream"]"#;

/// The directories that `init` has written. Dropping this value stops their processes.
#[derive(Debug)]
pub struct Preset {
    /// In the order of their ids, from 1.
    pub nodes: Vec<Service>,
    pub gateway: Service,
}

impl Preset {
    /// Writes a cluster into the directory `dir`. The hosts are in the notation of `init --hosts`.
    pub fn init(binary: &Path, dir: &Path, hosts: &[String], gateway_host: &str) -> Result<Self> {
        init(binary, dir, &["--preset", "continuous", "--hosts", &hosts.join(","), "--gateways", gateway_host])?;
        let nodes = (1..=hosts.len()).map(|id| Service::node(binary, dir.join(format!("node-{id}/venue.toml"))));
        Self::new(dir, nodes.collect::<Result<_>>()?, Service::gateway(binary, dir.join("gateway-1/gateway.toml"))?)
    }

    /// Writes a cluster of `count` voters with free loopback addresses.
    pub fn cluster(binary: &Path, dir: &Path, count: usize) -> Result<Self> {
        let addresses = free_addresses(3 * count + 1)?;
        let (nodes, _) = addresses.as_chunks::<3>();
        let hosts = Vec::from_iter(nodes.iter().map(|ports| format!("{}/{}", ports[0], ports[1])));
        let mut preset = Self::init(binary, dir, &hosts, &addresses[3 * count].to_string())?;
        for (node, ports) in preset.nodes.iter_mut().zip(nodes) {
            node.move_feed(ports[2])?;
        }
        Ok(preset)
    }

    /// Writes a node without a cluster, with free loopback addresses. It needs [`Service::format`], or a journal from
    /// elsewhere.
    pub fn single(binary: &Path, dir: &Path) -> Result<Self> {
        let addresses = free_addresses(3)?;
        init(binary, dir, &["--preset", "continuous"])?;
        let mut node = Service::node(binary, dir.join("venue.toml"))?;
        node.move_clients(addresses[0])?;
        node.move_feed(addresses[1])?;
        let mut gateway = Service::gateway(binary, dir.join("gateway.toml"))?;
        gateway.move_clients(addresses[2])?;
        gateway.write("gateway.nodes", &format!(r#"["{}"]"#, node.address))?;
        Self::new(dir, vec![node], gateway)
    }

    fn new(dir: &Path, nodes: Vec<Service>, gateway: Service) -> Result<Self> {
        let mut preset = Self { nodes, gateway };
        if Volatility::of(dir).map_err(file_error(dir))? != Volatility::Durable {
            preset.set("acknowledge.allow_volatile", "true")?;
        }
        Ok(preset)
    }

    /// [`Service::set`] on every node.
    pub fn set(&mut self, key: &str, value: &str) -> Result<()> {
        self.nodes.iter_mut().try_for_each(|node| node.set(key, value))
    }

    pub fn set_all(&mut self, settings: &[(&str, &str)]) -> Result<()> {
        settings.iter().try_for_each(|(key, value)| self.set(key, value))
    }

    /// Sets the policy, unless it is the preset's own.
    pub fn set_policy(&mut self, policy: &str) -> Result<()> {
        if policy == "durable" { Ok(()) } else { self.set("acknowledge.policy", &format!("{policy:?}")) }
    }

    /// Moves midnight hours away, for clients that cannot follow the roll of the day.
    pub fn postpone_roll(&mut self) -> Result<()> {
        self.set("day.time_zone", &format!("{:?}", noon_zone()))
    }

    /// How the files differ from what `init` wrote, each as `KEY = VALUE`.
    pub fn changes(&self) -> BTreeSet<String> {
        self.nodes.iter().chain([&self.gateway]).flat_map(|service| service.changes().cloned()).collect()
    }

    pub fn start_nodes(&mut self) -> Result<()> {
        self.nodes.iter_mut().try_for_each(Service::start)
    }

    /// Starts the gateway, and waits until it follows a leader.
    pub fn start_gateway(&mut self) -> Result<()> {
        self.gateway.start()?;
        wait_for("the gateway's link", || (self.gateway.counter(CounterId::GatewayHasLeader) == 1).then_some(()))
    }

    /// The client addresses of the running nodes.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.running().map(|node| node.address).collect()
    }

    pub fn running(&self) -> impl Iterator<Item = &Service> {
        self.nodes.iter().filter(|node| node.process.is_some())
    }

    /// The index of the node that serves clients.
    pub fn leader(&self) -> Option<usize> {
        self.nodes.iter().position(|node| node.process.is_some() && node.counter(CounterId::Serving) == 1)
    }

    /// Waits for a leader, and returns its index.
    pub fn await_leader(&self) -> Result<usize> {
        wait_for("a leader", || self.leader())
    }

    /// Transfers the leadership to the node at `index`, unless it has it.
    pub fn lead(&self, index: usize) -> Result<()> {
        wait_for("a transfer of the leadership", || {
            let leader = self.leader()?;
            if leader != index {
                // The cluster refuses until the node has caught up.
                let mut transfer = Command::new(&self.nodes[leader].binary);
                transfer.args(["cluster", "transfer", &(index + 1).to_string(), "--config"]);
                let _ = run(transfer.arg(&self.nodes[leader].config));
            }
            (leader == index).then_some(())
        })
    }

    /// Waits until all running nodes have applied the same batches. The clients must be idle.
    pub fn await_converged(&self) -> Result<()> {
        let mut before = BTreeSet::new();
        wait_for("the nodes to apply the same batches", || {
            let now = BTreeSet::from_iter(self.running().map(|node| node.counter(CounterId::AppliedIndex)));
            let has_converged = now.len() == 1 && !now.contains(&0) && now == before;
            before = now;
            has_converged.then_some(())
        })
    }

    /// Adds a standby with the leader's settings, as docs/how-to/standby.md says, and waits until it has caught up.
    /// Returns its index.
    pub fn add_standby(&mut self) -> Result<usize> {
        let leader = &self.nodes[self.await_leader()?];
        let mut operator = leader.admin()?;
        let id = self.nodes.len() as u64 + 1;
        let change = standby::add_until(&mut operator, id, true, ChangeState::AwaitingNode)?;
        let JoinView { cluster, timeline, peers, .. } = change.join.context("the leader has not said how to join")?;
        let dir = leader.directory().with_file_name(format!("node-{id}"));
        fs::create_dir_all(dir.join("gateway-keys")).map_err(file_error(&dir))?;
        for name in ["venue.toml", "cluster.key", "gateway-keys/gateway-1.key"] {
            fs::copy(leader.directory().join(name), dir.join(name)).map_err(file_error(&dir.join(name)))?;
        }
        let addresses = free_addresses(3)?;
        let peers = Vec::from_iter(peers.iter().map(|peer| format!("{}={}/{}", peer.node, peer.address, peer.clients)));
        let mut join = command_in(&leader.binary, &dir);
        join.args(["join", &id.to_string(), "--no-start", "--peers", &peers.join(",")]);
        join.args(["--cluster-id", &cluster, "--timeline", &timeline.to_string()]);
        run(join.args(["--host", &format!("{}/{}", addresses[0], addresses[1])]))?;
        let mut node = Service::node(&leader.binary, dir.join("venue.toml"))?;
        node.move_feed(addresses[2])?;
        node.start()?;
        self.nodes.push(node);
        standby::add_until(&mut operator, id, true, ChangeState::Done)?;
        Ok(self.nodes.len() - 1)
    }

    /// Creates and funds a firm for each of `sessions` sessions. `tool` is a binary of this release, whichever release
    /// the nodes run.
    pub fn prepare_load(&self, tool: &Path, sessions: u32) -> Result<Load> {
        Load::prepare(tool, &self.nodes[self.await_leader()?].config, sessions, &self.addresses())
    }
}

impl Drop for Preset {
    /// The leader stops last, so that no other node starts a term.
    fn drop(&mut self) {
        let leader = self.leader().unwrap_or(0);
        self.nodes.rotate_left(leader);
        for service in self.nodes.iter_mut().chain([&mut self.gateway]).rev() {
            let _ = service.stop();
        }
    }
}

fn init(binary: &Path, dir: &Path, arguments: &[&str]) -> Result<()> {
    fs::create_dir_all(dir).map_err(file_error(dir))?;
    run(command_in(binary, dir).arg("init").args(arguments)).map(drop)
}

/// A command that finds the configuration in `dir`, and never that of a real venue.
fn command_in(binary: &Path, dir: &Path) -> Command {
    let mut command = Command::new(binary);
    command.current_dir(dir).env_remove("LOCKSTEP_CONFIG");
    command
}

/// Runs a command, and returns its standard output.
pub fn run(command: &mut Command) -> Result<String> {
    let program = PathBuf::from(command.get_program());
    let output = command.output_in_time().map_err(file_error(&program))?;
    ensure!(output.status.success(), "{command:?} failed: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Polls until there is a value. Fails after a minute, or after Ctrl-C.
pub fn wait_for<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> Result<T> {
    let until = Instant::now() + START_MAX;
    while Instant::now() < until {
        ensure!(!signals::stop_requested(), "interrupted");
        if let Some(value) = poll() {
            return Ok(value);
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    bail!("timed out after {START_MAX:?} waiting for {what}; see the nodes' logs")
}
