//! Three nodes and a gateway as processes, with default settings, risk limits and, optionally, the feed.

use super::{Policy, ReplicatedArgs, Route, SESSIONS, SYMBOL};
use anyhow::{Context, Result, ensure};
use lockstep_bench::runner::file_error;
use lockstep_journal::storage::Volatility;
use lockstep_journal::{RING_LENGTH_DEFAULT, SEGMENT_DATA_LENGTH_DEFAULT};
use lockstep_runtime::counters::histogram::CELLS;
use lockstep_runtime::counters::{CounterId, CountersView, STAGES};
use lockstep_testkit::child::WithDeadline;
use lockstep_testkit::cluster::{Cluster, ClusterNode};
use lockstep_testkit::gateway::GatewayDir;
use lockstep_testkit::venue::{START_MAX, VenueOptions, VenueProcess};
use lockstep_wire::soup::Login;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

const NODES: usize = 3;
/// Every order is checked against these limits, and the load never reaches one.
const SESSION_LIMITS: &str =
    "limits = { open_orders_max = 100_000, order_quantity_max = 1_000, order_notional_max = \"1000000\" }";
const FIRM_LIMITS: &str =
    "limits = { open_notional_max = \"10000000000\", long_max = 100_000_000, short_max = 100_000_000 }";

/// The processes stop when this is dropped.
pub(super) struct Venue {
    cluster: Cluster,
    gateway: GatewayDir,
    gateway_process: Option<VenueProcess>,
    has_feed: bool,
}

impl Venue {
    /// Starts the processes in the existing directory `dir`, and waits until they serve clients.
    pub fn start(
        binary: &Path,
        dir: &Path,
        policy: Policy,
        has_feed: bool,
        arguments: &ReplicatedArgs,
    ) -> Result<Self> {
        let mut plan = VenueOptions {
            policy: policy.name(),
            sessions: SESSIONS,
            symbols: vec![SYMBOL.to_owned()],
            firm: FIRM_LIMITS.to_owned(),
            session: SESSION_LIMITS.to_owned(),
            feed: has_feed.then(String::new),
            allow_volatile: Volatility::of(dir).map_err(file_error(dir))? != Volatility::Durable,
            ..VenueOptions::default()
        };
        let mut timeouts = "";
        if arguments.small {
            plan.open_orders_max = 20_000;
            plan.price_levels_max = 1_000;
            timeouts = "heartbeat = \"50ms\"\nelection_timeout = \"1s\"";
        } else {
            plan.segment_bytes = SEGMENT_DATA_LENGTH_DEFAULT;
            plan.log_buffer_bytes = RING_LENGTH_DEFAULT;
            plan.default_log_buffer = true;
        }
        let cluster = Cluster::create(binary, dir, NODES, &plan, timeouts)?;
        let gateway = GatewayDir::for_cluster(&dir.join("gateway"), &cluster, "")?;
        let mut venue = Self { cluster, gateway, gateway_process: None, has_feed };
        (0..NODES).try_for_each(|at| venue.cluster.start(at))?;
        wait_for("a leader", || venue.counters(CounterId::Serving).any(|serving| serving == 1))?;
        wait_for("the feed of each node", || !has_feed || venue.counters(CounterId::FeedLive).all(|live| live == 1))?;
        if arguments.path.contains(&Route::Gateway) {
            venue.gateway_process = Some(venue.gateway.start(binary)?);
            venue.gateway.await_leader()?;
        }
        Ok(venue)
    }

    pub fn addresses(&self, route: Route) -> Vec<SocketAddr> {
        match route {
            Route::Direct => self.cluster.addresses(),
            Route::Gateway => vec![self.gateway.address],
        }
    }

    /// The loopback addresses of the nodes and the gateway. They are random, so no other process uses them.
    pub fn hosts(&self) -> Vec<IpAddr> {
        // A node's peer link has the same host as its client port.
        let nodes = self.cluster.nodes.iter().flat_map(|node| [node.clients, node.feed]);
        nodes.chain([self.gateway.address]).map(|address| address.ip()).collect()
    }

    pub fn leader(&self) -> Result<&ClusterNode> {
        let find = || self.cluster.nodes.iter().find(|node| node.counter(CounterId::Serving) == 1);
        wait_for("a leader", || find().is_some())?;
        find().context("the leader has stepped down; see the nodes' logs")
    }

    pub fn leader_process(&self) -> Result<u32> {
        Ok(self.leader()?.process.as_ref().expect("the nodes run until the venue is dropped").id())
    }

    pub fn leader_resident_mb(&self) -> Result<u64> {
        let path = format!("/proc/{}/status", self.leader_process()?);
        let status = std::fs::read_to_string(&path).map_err(file_error(path.as_ref()))?;
        let kib = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.split_whitespace().next());
        Ok(kib.with_context(|| format!("{path} has no VmRSS"))?.parse::<u64>()? * 1024 / 1_000_000)
    }

    pub fn logins(&self, sessions: u32) -> Result<Vec<Login>> {
        let directory = &self.cluster.nodes[0].directory;
        (1..=sessions).map(|session| Ok(directory.login(session, 0)?)).collect()
    }

    pub fn segment_bytes(&self) -> u64 {
        self.cluster.nodes[0].directory.plan.segment_bytes
    }

    /// The nodes' network driver.
    pub fn driver(&self) -> String {
        self.cluster.nodes[0].process.as_ref().map(|process| process.driver.clone()).unwrap_or_default()
    }

    pub fn term(&self) -> u64 {
        self.counters(CounterId::Term).max().unwrap_or(0)
    }

    /// The cells of the latency histograms, in the order of [`STAGES`]. They are summed over the nodes, because the
    /// leader may change.
    pub fn stage_cells(&self) -> Result<Vec<u64>> {
        let mut sums = vec![0_u64; STAGES.len() * CELLS];
        for node in &self.cluster.nodes {
            let path = node.directory.counters();
            let sample = CountersView::open(&path).and_then(|view| view.sample()).map_err(file_error(&path))?;
            for (stage, sums) in STAGES.iter().zip(sums.chunks_mut(CELLS)) {
                let cells = sample.series(CounterId::OrderLatency, stage).into_iter().flat_map(|series| &series.cells);
                sums.iter_mut().zip(cells).for_each(|(sum, cell)| *sum = sum.wrapping_add(*cell));
            }
        }
        Ok(sums)
    }

    /// Waits until every feed has caught up, so that this work does not slow the baseline.
    pub fn await_published(&self) -> Result<()> {
        let applied = self.counters(CounterId::AppliedIndex).max().unwrap_or(0);
        wait_for("the feeds to catch up", || {
            !self.has_feed || self.counters(CounterId::FeedIndex).all(|index| index >= applied)
        })
    }

    fn counters(&self, id: CounterId) -> impl Iterator<Item = u64> {
        self.cluster.nodes.iter().map(move |node| node.counter(id))
    }
}

impl Drop for Venue {
    /// Only a clean shutdown removes the log buffers. The leader stops last, so that no other node starts a term.
    fn drop(&mut self) {
        self.gateway_process = None;
        let leader = self.counters(CounterId::Serving).position(|serving| serving == 1).unwrap_or(0);
        for after in 1..=NODES {
            let _ = self.cluster.stop((leader + after) % NODES);
        }
    }
}

/// The output of `binary --version`.
pub(super) fn version(binary: &Path) -> Result<String> {
    let output = Command::new(binary).arg("--version").output_in_time().map_err(file_error(binary))?;
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn wait_for(what: &str, is_done: impl Fn() -> bool) -> Result<()> {
    let until = Instant::now() + START_MAX;
    while !is_done() {
        ensure!(Instant::now() < until, "timed out after {START_MAX:?} waiting for {what}; see the nodes' logs");
        std::thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}
