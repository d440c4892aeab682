//! A cluster of the preset on both sides of a virtual cable. Node 1 and the gateway are on the venue's side, where at
//! most one of them runs. Nodes 2 and 3, the client and the tap are on the other side.

use super::client::LoneClient;
use super::legs::{self, Role};
use super::tap::Tap;
use anyhow::{Context, Result, ensure};
use lockstep_bench::measure::thread::pin;
use lockstep_bench::preset::{self, Load, Preset, Service, wait_for};
use lockstep_runtime::counters::CounterId;
use lockstep_venue_runner::process::VenueProcess;
use lockstep_xdp::VirtualWire;
use rustix::thread::{CpuSet, sched_setaffinity};
use serde::Serialize;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// The core of everything that is not measured.
pub const SHARED_CORE: usize = 0;
/// A buyer and a seller.
const SESSIONS: u32 = 2;
/// After a thaw, the processes first run their overdue timers, and their caches are cold.
const WARM_UP: Duration = Duration::from_millis(30);
const CHANGES: [(&str, &str); 5] = [
    // Under `durable`, the disk would be most of two legs.
    ("acknowledge.policy", "\"replicated\""),
    // A frozen cluster must keep its leader.
    ("cluster.election_timeout", "\"5s\""),
    // The reply to a heartbeat looks like the reply to an append.
    ("cluster.heartbeat", "\"200ms\""),
    // Twelve nodes must fit into memory.
    ("capacity.open_orders_max", "131072"),
    ("capacity.price_levels_max", "32768"),
];

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum DataPath {
    Kernel,
    /// With `network.bypass = "required"`, and with `cluster.bypass_interface` if the release has it.
    Bypass,
}

impl DataPath {
    pub const ALL: [Self; 2] = [Self::Kernel, Self::Bypass];
}

pub struct Site {
    pub preset: Preset,
    wire: VirtualWire,
    data_path: DataPath,
    /// The links between the venue's processes are bypassed too.
    bypasses_links: bool,
    core: usize,
    load: Load,
}

/// One round of one site.
#[derive(Clone, Debug, Default)]
pub struct Round {
    pub requests: u64,
    /// For each leg of the role, its time for each request whose packets were recognised, in ns. They are empty if the
    /// connections should have been bypassed, but were not.
    pub legs: Vec<Vec<u64>>,
}

impl Site {
    /// Starts nodes 2 and 3, and funds the load with `tool`, which is of this release.
    pub fn start(binary: &Path, tool: &Path, dir: &Path, data_path: DataPath, core: usize) -> Result<Self> {
        let wire = VirtualWire::new(1).context("virtual NICs need root and `ip`")?;
        let hosts = [VirtualWire::VENUE, VirtualWire::CLIENT, VirtualWire::CLIENT].map(str::to_owned);
        let mut preset = Preset::init(binary, dir, &hosts, VirtualWire::VENUE)?;
        preset.set_all(&CHANGES)?;
        if data_path == DataPath::Bypass {
            preset.nodes[0].set("network.bypass", "\"required\"")?;
            preset.gateway.set("network.bypass", "\"required\"")?;
        }
        let version = preset::run(Command::new(binary).arg("--version"))?;
        let bypasses_links = data_path == DataPath::Bypass && !version.starts_with("lockstep 0.4.");
        if bypasses_links {
            preset.nodes[0].set("cluster.bypass_interface", &format!("{:?}", VirtualWire::NIC))?;
        }
        // A new cluster has no leader until every voter has run once.
        preset.nodes[0].start()?;
        let load = wire.as_client(|| {
            receive_on_shared_core()?;
            preset.nodes[1..].iter_mut().try_for_each(Service::start)?;
            preset.prepare_load(tool, SESSIONS)
        })??;
        let mut site = Self { preset, wire, data_path, bypasses_links, core, load };
        site.end()?;
        Ok(site)
    }

    /// Starts the process that has this role.
    pub fn begin(&mut self, role: Role) -> Result<()> {
        let Self { preset, core, .. } = self;
        let spinning = |agents: &str| format!(r#"{{ core = {core}, idle = "spin", agents = [{agents}] }}"#);
        let order_path = r#""order_entry", "sequencer", "consensus", "engine""#;
        let files = r#"{ idle = "park", agents = ["journal", "stream"] }"#;
        let node = &mut preset.nodes[0];
        let service = match role {
            Role::Leader | Role::Follower => {
                node.set("thread", &format!("[{}, {files}]", spinning(order_path)))?;
                node
            }
            Role::Publisher => {
                // With this priority, the order thread does not wait for the other processes on its core.
                let orders = format!(r#"{{ nice = -20, idle = "park", agents = [{order_path}] }}"#);
                node.set("thread", &format!("[{orders}, {files}, {}]", spinning(r#""publisher""#)))?;
                node.set("feed.multicast", "\"239.1.1.1:9110\"")?;
                node.set("feed.multicast_interface", &format!("{:?}", VirtualWire::VENUE))?;
                node
            }
            Role::Gateway => {
                preset.gateway.set("thread", &format!(r#"{{ core = {core}, idle = "spin" }}"#))?;
                &mut preset.gateway
            }
        };
        // This thread is on the venue's side afterwards. The process may only pin itself to a core that it inherits.
        self.wire.as_client(|| ())?;
        let mut cores = CpuSet::new();
        cores.set(SHARED_CORE);
        cores.set(*core);
        sched_setaffinity(None, &cores)?;
        service.start()?;
        pin(SHARED_CORE)?;
        if role == Role::Gateway {
            return wait_for("the gateway's link", || {
                (preset.gateway.counter(CounterId::GatewayHasLeader) == 1).then_some(())
            });
        }
        wait_for("the feed", || (preset.nodes[0].counter(CounterId::FeedLive) == 1).then_some(()))?;
        self.preset.lead(leader_for(role))
    }

    /// Stops the process on the venue's side, and leaves node 2 as the leader.
    pub fn end(&mut self) -> Result<()> {
        self.preset.lead(1)?;
        self.preset.gateway.stop()?;
        self.preset.nodes[0].stop().map(drop)
    }

    fn measured(&self, role: Role) -> &Service {
        if role == Role::Gateway { &self.preset.gateway } else { &self.preset.nodes[0] }
    }

    /// Where the client connects.
    fn entry(&self, role: Role) -> SocketAddr {
        if role == Role::Follower { self.preset.nodes[leader_for(role)].address } else { self.measured(role).address }
    }

    pub fn log_in(&self, role: Role) -> Result<LoneClient> {
        self.wire.as_client(|| LoneClient::log_in(self.entry(role), &self.load.logins, &self.load.markets))?
    }

    pub fn measure(&self, role: Role, client: &mut LoneClient, duration: Duration) -> Result<Round> {
        client.trade(WARM_UP)?;
        let measured = self.measured(role);
        let ids = [CounterId::BypassSessions, CounterId::BypassLinks, CounterId::BypassFallbacks];
        let bypass = || ids.map(|id| measured.counter(id));
        let before = bypass();
        let tap = self.wire.as_client(Tap::open)??;
        let requests = client.trade(duration)?;
        let packets = tap.close()?;
        ensure!(self.preset.leader() == Some(leader_for(role)), "the leader has changed; see the nodes' logs");
        // A follower has no clients.
        let sessions = if self.data_path == DataPath::Bypass && role != Role::Follower { SESSIONS.into() } else { 0 };
        // A node has two peers, and a gateway a link for each session.
        let links = if self.bypasses_links { 2 } else { 0 };
        if before[0] < sessions || before[1] < links || bypass() != before {
            return Ok(Round { requests, legs: vec![Vec::new(); role.legs().len()] });
        }
        Ok(Round { requests, legs: legs::measure(role, &packets, measured.address.ip(), self.entry(role)) })
    }

    fn processes(&self) -> impl Iterator<Item = &VenueProcess> {
        self.preset.nodes.iter().chain([&self.preset.gateway]).filter_map(|service| service.process.as_ref())
    }

    pub fn freeze(&self) -> Result<()> {
        Ok(self.processes().try_for_each(VenueProcess::freeze)?)
    }

    pub fn thaw(&self) -> Result<()> {
        Ok(self.processes().try_for_each(VenueProcess::thaw)?)
    }

    /// The nodes' network driver.
    pub fn driver(&self) -> String {
        self.processes().next().map(|process| process.driver.clone()).unwrap_or_default()
    }
}

/// The index of the node that leads while a role is measured.
fn leader_for(role: Role) -> usize {
    usize::from(matches!(role, Role::Follower | Role::Gateway))
}

/// A virtual NIC delivers a packet on the core that sends it. The measured process would then also do its peers'
/// receiving. Only a mount of sysfs from inside the namespace shows its NICs.
fn receive_on_shared_core() -> Result<()> {
    let (mask, nic) = (1 << SHARED_CORE, VirtualWire::CLIENT_NIC);
    let script = format!("mount -t sysfs sysfs /sys && echo {mask:x} > /sys/class/net/{nic}/queues/rx-0/rps_cpus");
    preset::run(Command::new("unshare").args(["--mount", "sh", "-c", &script])).map(drop)
}
