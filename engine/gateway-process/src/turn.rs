//! Finds out whether it is a gateway's turn in the upgrade of a site: the leader runs the new binary, and has passed
//! its probation.
//!
//! A gateway's host has no admin socket, so this asks the nodes' order ports, with the gateway's key.

use crate::watch::Watch;
use lockstep_config::HostPort;
use lockstep_gateway::{NODES_MAX, Settings};
use lockstep_runtime::notation::escaped;
use lockstep_runtime::platform::ThisMachine;
use lockstep_wire::link::{GatewayPacket, NodePacket, Request, Status, Transcript, Upgrade, kind};
use std::io;
use std::time::{Duration, Instant};

/// How long one poll waits for further packets of a node.
const READ_TIMEOUT: Duration = Duration::from_millis(20);
/// The time between two attempts to reach a node.
const RETRY: Duration = Duration::from_millis(200);

/// The result of a poll.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Turn {
    Due,
    /// The gateway must wait. The text says for what.
    Waiting(String),
    /// The binary has failed on a node, for this reason.
    Failed(String),
}

/// Follows the nodes' upgrade to one binary.
#[derive(Debug)]
pub struct TurnWatch {
    settings: Settings,
    /// The first 8 bytes of the binary's SHA-256.
    binary: u64,
    begun: Instant,
    nodes: Vec<Node>,
}

#[derive(Debug)]
struct Node {
    name: HostPort,
    watch: Option<Watch>,
    /// When the last attempt to connect has failed, and why.
    failure: Option<(Instant, String)>,
    /// The last status that the node has sent on this connection.
    status: Option<Status>,
    upgrade: Option<Upgrade>,
    /// The node has reported the awaited binary, on any connection.
    has_run_binary: bool,
    /// Since when the node has reported its status, but not the awaited binary.
    other_since: Option<Instant>,
}

impl TurnWatch {
    pub fn new(settings: Settings, binary: u64) -> Self {
        let nodes = settings.nodes.iter().cloned().map(Node::new).collect();
        Self { settings, binary, begun: Instant::now(), nodes }
    }

    /// Exchanges packets with every node. It blocks for a few seconds if some do not respond.
    pub fn poll(&mut self) -> Turn {
        let mut learned = Vec::new();
        for node in &mut self.nodes {
            if let Err(error) = node.poll(&self.settings, self.binary, &mut learned) {
                let failure = Some((Instant::now(), escaped(&error.to_string()).into_owned()));
                *node = Node { failure, has_run_binary: node.has_run_binary, ..Node::new(node.name.clone()) };
            }
        }
        for name in learned {
            if self.nodes.len() < NODES_MAX && self.nodes.iter().all(|node| node.name != name) {
                self.nodes.push(Node::new(name));
            }
        }
        self.judge()
    }

    fn judge(&self) -> Turn {
        /// A node of release 0.3.0 never responds to the query, so only time shows that it runs.
        const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
        let is_recent = |ms: u32| Duration::from_millis(ms.into()) < self.begun.elapsed();
        for node in &self.nodes {
            let name = &node.name;
            if node.upgrade.and_then(|it| it.failed_ms_ago).is_some_and(is_recent) {
                return Turn::Failed(format!("the leader at {name} reports that the upgrade of a node has failed"));
            }
            if node.has_run_binary && node.other_since.is_some_and(|since| since.elapsed() > RESPONSE_TIMEOUT) {
                return Turn::Failed(format!("the node at {name} was rolled back from this binary"));
            }
        }
        let Some(leader) = self.leader() else {
            let mut awaited = "a leader".to_owned();
            for node in &self.nodes {
                if let Some((_, why)) = &node.failure {
                    awaited += &format!("; {}: {why}", node.name);
                }
            }
            return Turn::Waiting(awaited);
        };
        match leader.upgrade {
            Some(upgrade) if upgrade.binary == self.binary => {
                if upgrade.is_on_probation {
                    Turn::Waiting(format!("the end of the probation (trial period) of the leader at {}", leader.name))
                } else {
                    Turn::Due
                }
            }
            _ => Turn::Waiting(format!("the leader at {} to run this binary: upgrade the nodes", leader.name)),
        }
    }

    /// Of the nodes that serve clients, the one with the most forced promotions, and then with the highest term.
    fn leader(&self) -> Option<&Node> {
        let serving = self.nodes.iter().filter_map(|node| match node.status {
            Some(status) if status.term != 0 => Some((node, status)),
            _ => None,
        });
        let (leader, _) = serving.max_by_key(|(_, status)| (status.promotions, status.term))?;
        Some(leader)
    }
}

impl Node {
    fn new(name: HostPort) -> Self {
        Self { name, watch: None, failure: None, status: None, upgrade: None, has_run_binary: false, other_since: None }
    }

    /// Adds the other nodes that this one lists to `learned`.
    fn poll(&mut self, settings: &Settings, binary: u64, learned: &mut Vec<HostPort>) -> io::Result<()> {
        let watch = match &mut self.watch {
            Some(watch) => watch,
            None if self.failure.as_ref().is_some_and(|(at, _)| at.elapsed() < RETRY) => return Ok(()),
            none => none.insert(connect(&self.name, settings)?),
        };
        self.failure = None;
        watch.send(|out| GatewayPacket::UpgradeQuery(binary).encode(out))?;
        while let Some(frame) = watch.receive()? {
            match NodePacket::parse(&frame).map_err(io::Error::other)? {
                NodePacket::Status(status) => self.status = Some(status),
                NodePacket::Upgrade(upgrade) => self.upgrade = Some(upgrade),
                NodePacket::Address { address, .. } => learned.extend(address.parse::<HostPort>()),
                _ => {}
            }
        }
        if self.upgrade.is_some_and(|it| it.binary == binary) {
            self.has_run_binary = true;
            self.other_since = None;
        } else if self.status.is_some() {
            self.other_since.get_or_insert_with(Instant::now);
        }
        Ok(())
    }
}

fn connect(name: &HostPort, settings: &Settings) -> io::Result<Watch> {
    let mut result = Err(io::Error::other("no address"));
    for address in name.resolve(&*ThisMachine::shared())? {
        result = Watch::connect(address, settings);
        if result.is_ok() {
            break;
        }
    }
    let mut watch = result?;
    let hello = watch.hello;
    let challenge = watch.challenge()?;
    if challenge.packet_type == kind::REFUSED
        && let Ok(NodePacket::Refused { text, .. }) = NodePacket::parse(&challenge)
    {
        return Err(io::Error::other(text));
    }
    let transcript = Transcript::verify(&settings.key, &hello, &challenge).map_err(io::Error::other)?;
    watch.send(|out| transcript.encode_request(&settings.key, &Request::Watch, out))?;
    watch.stream.set_read_timeout(Some(READ_TIMEOUT))?;
    Ok(watch)
}
