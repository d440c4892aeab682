//! Runs a group of venues on this machine, for the demo and for tests: one process for each node, in folders side by side.

use crate::venue::{self, Ended, VenueDir, VenueError, VenueOptions, VenueProcess};
use lockstep_runtime::counters::{CounterId, read_counter};
use std::fs;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Threads of a node that shares the machine's cores with others and with the clients.
pub const LAYOUT: &str = "[[thread]]\nidle = \"park\"\nagents = [\"consensus\", \"journal\"]\n\n\
    [[thread]]\nidle = \"park\"\nagents = [\"gateway\", \"sequencer\", \"engine\", \"stream\"]";

/// Bytes of the group's key.
const KEY_BYTES: usize = 32;

/// One node: its folder, where clients connect, and its process.
#[derive(Debug)]
pub struct ClusterNode {
    pub folder: VenueDir,
    pub clients: SocketAddr,
    /// `None`: it is down.
    pub process: Option<VenueProcess>,
}

impl ClusterNode {
    /// A counter of the node, running or not; 0 if it has none yet.
    pub fn counter(&self, id: CounterId) -> u64 {
        read_counter(&self.folder.counters(), id).unwrap_or(0)
    }
}

/// A member as the nodes' configurations name it.
#[derive(Clone, Copy, Debug)]
struct Member {
    node: usize,
    link: SocketAddr,
    clients: SocketAddr,
}

/// The nodes of a group, numbered from 1 in their order here.
#[derive(Debug)]
pub struct Cluster {
    binary: PathBuf,
    /// The nodes' folders are in it.
    path: PathBuf,
    /// For all nodes, apart from addresses.
    plan: VenueOptions,
    /// Further lines of the section `cluster`.
    cluster: String,
    members: Vec<Member>,
    pub nodes: Vec<ClusterNode>,
}

impl Cluster {
    /// Makes the nodes' folders in the existing folder `path`, with a key and a journal each. `plan` counts for all, apart
    /// from addresses. `cluster`: further lines of that section.
    pub fn create(
        binary: &Path,
        path: &Path,
        nodes: usize,
        plan: &VenueOptions,
        cluster: &str,
    ) -> Result<Self, VenueError> {
        let mut bytes = [0; KEY_BYTES];
        getrandom::fill(&mut bytes).map_err(io::Error::from)?;
        fs::write(path.join("cluster.key"), bytes)?;
        let addresses = free_addresses(2 * nodes)?;
        let (links, clients) = addresses.split_at(nodes);
        let member = |at: usize| Member {
            node: at + 1,
            link: links[at],
            clients: clients[at],
        };
        let mut group = Self {
            binary: binary.to_owned(),
            path: path.to_owned(),
            plan: plan.clone(),
            cluster: cluster.to_owned(),
            members: (0..nodes).map(member).collect(),
            nodes: Vec::new(),
        };
        for member in group.members.clone() {
            group.format(member)?;
        }
        Ok(group)
    }

    /// Makes a new machine for node `node`, in whose configuration it has the place of the node at `lost`. Returns its
    /// place in [`Self::nodes`].
    pub fn create_replacement(&mut self, lost: usize, node: usize) -> Result<usize, VenueError> {
        let addresses = free_addresses(2)?;
        self.members[lost] = Member {
            node,
            link: addresses[0],
            clients: addresses[1],
        };
        self.format(self.members[lost])?;
        Ok(self.nodes.len() - 1)
    }

    /// Makes a new machine for a further node. Returns its place in [`Self::nodes`].
    pub fn create_additional(&mut self, node: usize) -> Result<usize, VenueError> {
        let addresses = free_addresses(2)?;
        let member = Member {
            node,
            link: addresses[0],
            clients: addresses[1],
        };
        // Nodes that are gone for good need no place in its file.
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

    /// Makes the folder of a node, with an empty journal.
    fn format(&mut self, this: Member) -> Result<(), VenueError> {
        let member = |member: &Member| {
            let Member {
                node,
                link,
                clients,
            } = member;
            format!("{{ node = {node}, address = \"{link}\", clients = \"{clients}\" }}")
        };
        let members: Vec<_> = self.members.iter().map(member).collect();
        let plan = VenueOptions {
            listen: this.clients.to_string(),
            more: format!(
                "{}\n\n[cluster]\nnode = {}\nkey_file = \"../cluster.key\"\nnodes = [\n  {},\n]\n{}",
                self.plan.more,
                this.node,
                members.join(",\n  "),
                self.cluster
            ),
            ..self.plan.clone()
        };
        let folder = self.path.join(format!("node-{}", this.node));
        fs::create_dir(&folder)?;
        // All nodes have the same passwords.
        let folder = match self.nodes.first() {
            None => VenueDir::create(&folder, plan)?,
            Some(first) => {
                let mut alike = first.folder.at(folder);
                alike.plan = plan;
                alike
            }
        };
        folder.write_config()?;
        venue::format(&self.binary, &folder)?;
        self.nodes.push(ClusterNode {
            folder,
            clients: this.clients,
            process: None,
        });
        Ok(())
    }

    /// Starts a node and waits until it listens.
    pub fn start(&mut self, at: usize) -> Result<(), VenueError> {
        let node = &mut self.nodes[at];
        node.process = Some(VenueProcess::start(&self.binary, &node.folder)?);
        Ok(())
    }

    /// SIGKILL, in the middle of whatever the node does.
    pub fn kill(&mut self, at: usize) -> Result<(), VenueError> {
        match self.nodes[at].process.take() {
            Some(process) => process.kill().map(drop),
            None => Ok(()),
        }
    }

    /// SIGTERM, and waits for the clean stop.
    pub fn stop(&mut self, at: usize) -> Result<Option<Ended>, VenueError> {
        self.nodes[at]
            .process
            .take()
            .map(VenueProcess::stop)
            .transpose()
    }

    /// Where clients can connect: the addresses of the nodes that run.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        let running = self.nodes.iter().filter(|node| node.process.is_some());
        running.map(|node| node.clients).collect()
    }

    /// The node whose clients connect at `address`.
    pub fn node_at(&self, address: SocketAddr) -> Option<usize> {
        self.nodes.iter().position(|node| node.clients == address)
    }

    /// Waits until all nodes that run have applied the same number of batches. Call it when no client sends any more.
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
                    what: "come to one state",
                    timeout,
                    log: format!(
                        "{now:?}\n{}",
                        log.map(VenueProcess::log_tail).collect::<String>()
                    ),
                });
            }
            before = now;
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

/// Ports that the system finds free now, all different. They are on a random loopback address: on 127.0.0.1 any other process, or an
/// outgoing connection, could take one before its node listens, or while the node is down.
pub fn free_addresses(count: usize) -> io::Result<Vec<SocketAddr>> {
    let [a, b, c, ..] = RandomState::new().hash_one(()).to_le_bytes();
    let host = Ipv4Addr::new(127, a.clamp(1, 254), b, c.clamp(1, 254));
    let listeners = (0..count).map(|_| TcpListener::bind((host, 0)));
    let listeners: Vec<_> = listeners.collect::<io::Result<_>>()?;
    listeners.iter().map(TcpListener::local_addr).collect()
}
