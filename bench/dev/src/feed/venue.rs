//! One node or three, of which at most the first publishes, and the load on them.

use super::FeedArgs;
use anyhow::{Result, ensure};
use lockstep_api::admin::client::AdminClient;
use lockstep_api::admin::protocol::{ClusterView, Command, TransferLeadership, TransferView};
use lockstep_bench::load::options::{LoadOptions, Pace};
use lockstep_bench::load::report::LoadOutcome;
use lockstep_bench::load::stream::Market;
use lockstep_bench::runner::file_error;
use lockstep_harness::process::free_addresses;
use lockstep_journal::storage::Volatility;
use lockstep_net::DriverKind;
use lockstep_runtime::counters::CounterId;
use lockstep_testkit::cluster::{Cluster, ClusterNode};
use lockstep_testkit::venue::{self, ONE_THREAD, VenueDir, VenueOptions};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

pub const TIMEOUT: Duration = Duration::from_secs(60);
pub const SESSIONS: u32 = 4;
/// The instrument whose orders are measured, with the locate 1, and one for background load.
pub const SYMBOLS: [&[u8; 8]; 2] = [b"DEMO    ", b"BUSY    "];
/// The publisher's thread is the second in the configuration.
pub const PUBLISHER_THREAD: &str = "agents-1";
/// A busy host must not cause an election.
const CLUSTER: &str = "heartbeat = \"50ms\"\nelection_timeout = \"1s\"";

/// The nodes are stopped when it is dropped.
pub struct Venue {
    pub binary: PathBuf,
    pub nodes: Vec<ClusterNode>,
    /// The first node's multicast group, if it publishes.
    pub group: Option<SocketAddrV4>,
}

impl Venue {
    /// Formats one node under `local`, or three under `replicated`, in the new directory `path`.
    pub fn create(args: &FeedArgs, path: &Path, is_cluster: bool, has_feed: bool) -> Result<Self> {
        std::fs::create_dir(path).map_err(file_error(path))?;
        let binary = args.binary.path()?;
        let [clients, feed] = free_addresses(2)?[..] else {
            unreachable!("two addresses were requested");
        };
        let plan = VenueOptions {
            policy: if is_cluster { "replicated" } else { "local" },
            sessions: SESSIONS,
            symbols: SYMBOLS.map(|it| String::from_utf8_lossy(&it[..4]).into_owned()).into(),
            more: ONE_THREAD.to_owned(),
            network: "driver = \"epoll\"".to_owned(),
            allow_volatile: Volatility::of(path).map_err(file_error(path))? != Volatility::Durable,
            open_orders_max: 100_000,
            price_levels_max: 10_000,
            segment_bytes: 64 << 20,
            log_buffer_bytes: 32 << 20,
            default_log_buffer: true,
            listen: clients.to_string(),
            feed_listen: feed.to_string(),
            ..VenueOptions::default()
        };
        let mut nodes = if is_cluster {
            Cluster::create(&binary, path, 3, &plan, CLUSTER)?.nodes
        } else {
            let directory = VenueDir::create(path, plan)?;
            venue::format(&binary, &directory)?;
            vec![ClusterNode { directory, clients, feed, process: None }]
        };
        // Concurrent runs differ in the port and in the group.
        let [a, b, ..] = std::process::id().to_le_bytes();
        let group = SocketAddrV4::new(Ipv4Addr::new(239, 192, a, b), feed.port());
        if has_feed {
            let first = &mut nodes[0].directory;
            first.plan.feed = Some(format!(
                "multicast = \"{group}\"\nmulticast_interface = \"127.0.0.1\"\nmulticast_ttl = 0\n\
                 retransmit_networks = [\"127.0.0.0/8\"]"
            ));
            first.plan.more += "\n[[thread]]\nidle = \"park\"\nagents = [\"publisher\"]";
            first.write_config()?;
        }
        Ok(Self { binary, nodes, group: has_feed.then_some(group) })
    }

    /// Starts the nodes. In a cluster, the node at index `leader` leads.
    pub fn start(mut self, leader: usize) -> Result<Self> {
        for node in &mut self.nodes {
            node.process = Some(node.directory.start(&self.binary)?);
        }
        if self.nodes.len() > 1 {
            wait_for("a leader", || self.poll_leader(leader).unwrap_or(false))?;
        }
        self.wait_published()?;
        Ok(self)
    }

    /// Whether `wanted` leads. If another node does, this requests a transfer, which fails until `wanted` is ready.
    fn poll_leader(&self, wanted: usize) -> Result<bool> {
        for (at, node) in self.nodes.iter().enumerate() {
            let mut admin = AdminClient::connect(&node.directory.admin_socket())?;
            if admin.ask::<ClusterView>(Command::ShowCluster, None)?.serving {
                if at != wanted {
                    let transfer = TransferLeadership { to: Some(wanted as u64 + 1), force: false };
                    admin.ask::<TransferView>(Command::TransferLeadership(transfer), None)?;
                }
                return Ok(at == wanted);
            }
        }
        Ok(false)
    }

    /// Waits until the first node has published all that any node has applied. Returns the last ITCH number, 0 without
    /// a feed.
    pub fn wait_published(&self) -> Result<u64> {
        let first = &self.nodes[0];
        if self.group.is_some() {
            wait_for("a live feed", || first.counter(CounterId::FeedLive) == 1)?;
            let applied = self.nodes.iter().map(|it| it.counter(CounterId::AppliedIndex));
            let applied = applied.max().unwrap_or(0);
            wait_for("the publisher", || first.counter(CounterId::FeedIndex) >= applied)?;
        }
        Ok(first.counter(CounterId::FeedMessages))
    }

    /// The usual mix of requests from these sessions, in the first instrument.
    pub fn load(&self, sessions: RangeInclusive<u32>, pace: Pace, duration: Duration) -> Result<LoadOptions> {
        let first = &self.nodes[0];
        let logins = sessions.map(|session| first.directory.login(session, 0));
        let addresses = Vec::from_iter(self.nodes.iter().map(|node| node.clients));
        let options = LoadOptions::parked(
            &addresses,
            logins.collect::<Result<_, _>>()?,
            vec![Market::plain(*SYMBOLS[0])],
            pace,
            duration,
        );
        Ok(LoadOptions { driver: DriverKind::Epoll, policy: first.directory.plan.policy.to_owned(), ..options })
    }
}

impl Drop for Venue {
    /// Only a clean shutdown removes the log buffers.
    fn drop(&mut self) {
        for process in self.nodes.iter_mut().filter_map(|node| node.process.take()) {
            let _ = process.stop();
        }
    }
}

/// Fails unless every request of the run was completed, without a failover.
pub fn check_complete(outcome: &LoadOutcome) -> Result<()> {
    let counts = outcome.report.counts;
    ensure!(
        counts.completed == counts.sent && counts.sent > 0 && counts.failovers + counts.out_of_order == 0,
        "the load did not run cleanly: {counts:?}"
    );
    Ok(())
}

pub fn wait_for(what: &str, mut is_done: impl FnMut() -> bool) -> Result<()> {
    let until = Instant::now() + TIMEOUT;
    while !is_done() {
        ensure!(Instant::now() < until, "timed out after {TIMEOUT:?} waiting for {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}
