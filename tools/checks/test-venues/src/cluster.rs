//! Runs a cluster on this host, for tests: one process and one directory per node.

use crate::venue::{self, VenueDir, VenueOptions};
use lockstep_runtime::counters::{CounterId, read_counter};
use lockstep_venue_runner::process::{Ended, VenueError, VenueProcess, free_addresses};
use std::fs;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Thread layout for a node that shares the host's cores with its peers and the clients.
pub const LAYOUT: &str = "[[thread]]\nidle = \"park\"\nagents = [\"consensus\", \"journal\"]\n\n\
    [[thread]]\nidle = \"park\"\nagents = [\"order_entry\", \"sequencer\", \"engine\", \"stream\"]";

/// Length of the cluster key.
const KEY_BYTES: usize = 32;

/// Writes a key file. Only its owner may access a new one, as nodes and gateways require.
pub fn write_key(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut options = fs::File::options();
    options.write(true).create(true).truncate(true).mode(0o600);
    options.open(path)?.write_all(bytes)
}

/// One node: its directory, client address and process.
#[derive(Debug)]
pub struct ClusterNode {
    pub directory: VenueDir,
    pub clients: SocketAddr,
    /// The address of its TCP feed, if [`VenueOptions::feed`] is set. It is the same after a restart.
    pub feed: SocketAddr,
    /// `None` while the node is down.
    pub process: Option<VenueProcess>,
}

impl ClusterNode {
    /// A counter of the node, running or not; 0 if it has none yet.
    pub fn counter(&self, id: CounterId) -> u64 {
        read_counter(&self.directory.counters(), id).unwrap_or(0)
    }
}

/// An entry of `cluster.nodes` in the nodes' configurations.
#[derive(Clone, Copy, Debug)]
struct Member {
    node: usize,
    link: SocketAddr,
    clients: SocketAddr,
}

/// The nodes of a cluster, numbered from 1.
#[derive(Debug)]
pub struct Cluster {
    binary: PathBuf,
    /// The parent of the nodes' directories.
    path: PathBuf,
    /// Shared by all nodes, except for the addresses.
    plan: VenueOptions,
    /// Additional lines for `[cluster]`.
    cluster: String,
    members: Vec<Member>,
    pub nodes: Vec<ClusterNode>,
}

impl Cluster {
    /// Creates the cluster key and a formatted directory for each node in the existing directory `path`. `cluster`
    /// holds additional lines for `[cluster]`. In [`VenueOptions::feed`], `{node}` stands for the node's id.
    pub fn create(
        binary: &Path,
        path: &Path,
        nodes: usize,
        plan: &VenueOptions,
        cluster: &str,
    ) -> Result<Self, VenueError> {
        let mut bytes = [0; KEY_BYTES];
        getrandom::fill(&mut bytes).map_err(io::Error::from)?;
        write_key(&path.join("cluster.key"), &bytes)?;
        let addresses = free_addresses(2 * nodes)?;
        let (links, clients) = addresses.split_at(nodes);
        let member = |at: usize| Member { node: at + 1, link: links[at], clients: clients[at] };
        let mut created = Self {
            binary: binary.to_owned(),
            path: path.to_owned(),
            plan: plan.clone(),
            cluster: cluster.to_owned(),
            members: (0..nodes).map(member).collect(),
            nodes: Vec::new(),
        };
        for member in created.members.clone() {
            created.format(member)?;
        }
        Ok(created)
    }

    /// Creates node `node` with a configuration in which it replaces the member at index `lost`.
    /// Returns its index in [`Self::nodes`].
    pub fn create_replacement(&mut self, lost: usize, node: usize) -> Result<usize, VenueError> {
        let addresses = free_addresses(2)?;
        self.members[lost] = Member { node, link: addresses[0], clients: addresses[1] };
        self.format(self.members[lost])?;
        Ok(self.nodes.len() - 1)
    }

    /// Creates an additional node. Returns its index in [`Self::nodes`].
    pub fn create_additional(&mut self, node: usize) -> Result<usize, VenueError> {
        let addresses = free_addresses(2)?;
        let member = Member { node, link: addresses[0], clients: addresses[1] };
        // Its configuration omits the nodes that are down.
        let nodes = &self.nodes;
        let is_up = |member: &Member| {
            let mut nodes = nodes.iter();
            nodes.any(|node| node.clients == member.clients && node.process.is_some())
        };
        self.members.retain(is_up);
        self.members.push(member);
        self.format(member)?;
        Ok(self.nodes.len() - 1)
    }

    /// Creates a node's directory, with an empty journal.
    fn format(&mut self, this: Member) -> Result<(), VenueError> {
        let member = |member: &Member| {
            let Member { node, link, clients } = member;
            format!("{{ node = {node}, address = \"{link}\", clients = \"{clients}\" }}")
        };
        let members: Vec<_> = self.members.iter().map(member).collect();
        let feed = free_addresses(1)?[0];
        let plan = VenueOptions {
            listen: this.clients.to_string(),
            feed_listen: feed.to_string(),
            feed: self.plan.feed.as_ref().map(|lines| lines.replace("{node}", &this.node.to_string())),
            more: format!(
                "{}\n\n[cluster]\nnode = {}\nkey_file = \"../cluster.key\"\nnodes = [\n  {},\n]\n{}",
                self.plan.more,
                this.node,
                members.join(",\n  "),
                self.cluster
            ),
            ..self.plan.clone()
        };
        let directory = self.path.join(format!("node-{}", this.node));
        fs::create_dir(&directory)?;
        // All nodes have the same passwords.
        let directory = match self.nodes.first() {
            None => VenueDir::create(&directory, plan)?,
            Some(first) => {
                let mut alike = first.directory.at(directory);
                alike.plan = plan;
                alike
            }
        };
        directory.write_config()?;
        venue::format(&self.binary, &directory)?;
        self.nodes.push(ClusterNode { directory, clients: this.clients, feed, process: None });
        Ok(())
    }

    /// Starts a node and waits until it listens.
    pub fn start(&mut self, at: usize) -> Result<(), VenueError> {
        let node = &mut self.nodes[at];
        node.process = Some(node.directory.start(&self.binary)?);
        Ok(())
    }

    /// Sends SIGKILL.
    pub fn kill(&mut self, at: usize) -> Result<(), VenueError> {
        match self.nodes[at].process.take() {
            Some(process) => process.kill().map(drop),
            None => Ok(()),
        }
    }

    /// Sends SIGTERM and waits for a clean shutdown.
    pub fn stop(&mut self, at: usize) -> Result<Option<Ended>, VenueError> {
        self.nodes[at].process.take().map(VenueProcess::stop).transpose()
    }

    /// The client addresses of the running nodes.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        let running = self.nodes.iter().filter(|node| node.process.is_some());
        running.map(|node| node.clients).collect()
    }

    /// The node whose clients connect at `address`.
    pub fn node_at(&self, address: SocketAddr) -> Option<usize> {
        self.nodes.iter().position(|node| node.clients == address)
    }

    /// Waits until all running nodes have the same applied index. The clients must be idle.
    pub fn await_converged(&self, timeout: Duration) -> Result<(), VenueError> {
        let running = || self.nodes.iter().filter(|node| node.process.is_some());
        let applied = |node: &ClusterNode| node.counter(CounterId::AppliedIndex);
        let until = Instant::now() + timeout;
        let mut before = Vec::new();
        loop {
            let now: Vec<u64> = running().map(applied).collect();
            if now == before && now.iter().all(|index| *index == now[0] && *index != 0) {
                return Ok(());
            }
            if Instant::now() >= until {
                let log = running().filter_map(|node| node.process.as_ref());
                return Err(VenueError::Timeout {
                    what: "converge",
                    timeout,
                    log: format!("{now:?}\n{}", log.map(VenueProcess::log_tail).collect::<String>()),
                });
            }
            before = now;
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}
