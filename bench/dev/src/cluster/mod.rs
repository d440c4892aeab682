//! `lockstep-dev-bench cluster`: measures the cost of replication.
//!
//! *Commit latency*: two nodes run on one core each, without clients. The leader's thread appends
//! one batch at a time and measures the time until it is committed. Interleaved with that, the same
//! threads echo the same number of bytes over the same kind of connection, and both issue raw
//! synchronous writes simultaneously. (The nodes share one disk, on which two writes take longer
//! than one. On two machines each would have its own.) Under `replicated` the same threads also run a second
//! cluster without encryption, whose rounds alternate with those of the first.
//!
//! *Leader's cost* (`work.rs`): the time per record on the consensus thread of a three-node
//! cluster's leader.
//!
//! Two machines cannot be measured here: the network is this machine's loopback, and both nodes share its disk.

mod echo;
mod node;
mod placement;
mod work;

use crate::harness;
use anyhow::{Result, anyhow, bail};
use clap::Args;
use echo::Echo;
use lockstep_bench::engine::stream::Stream;
use lockstep_bench::journal::Raw;
use lockstep_bench::measure::latency::{Latency, Summary};
use lockstep_bench::measure::setting::Setting;
use lockstep_bench::measure::thread::{in_own_thread, join};
use lockstep_bench::runner::options::DirArgs;
use lockstep_bench::runner::table::latency_table;
use lockstep_bench::runner::{Report, Target, file_error, progress};
use lockstep_cluster::limits;
use lockstep_cluster::protocol::frame::HEAD_LENGTH;
use lockstep_journal::storage::DirectStorage;
use lockstep_order_entry::{Network, Sockets};
use lockstep_runtime::platform::ThisMachine;
use lockstep_testkit::cluster::free_addresses;
use node::{Node, config};
use placement::Placement;
use serde::Serialize;
use std::fmt;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU8, AtomicU32, Ordering};
use std::time::{Duration, Instant};
use work::Work;

/// Batches per round, and echoes per round.
const ROUND: u32 = 100;
/// Raw writes per round.
const ROUND_WRITES: u32 = 25;
/// Bytes of a raw write.
const WRITE_LENGTH: usize = 4096;
/// Warm-up rounds, which are not counted.
const WARM_UP: u32 = 3;
const TIMEOUT: Duration = Duration::from_secs(20);
/// Interval at which the follower runs its workers.
const WORKERS_EVERY: Duration = Duration::from_millis(1);
/// A batch that takes longer may be waiting for the leader's workers, to persist a vote or prepare
/// the next segment.
const WORKERS_AFTER: Duration = Duration::from_millis(20);
const LIVE_ORDERS: u32 = 1_000;
const NO_LEADER: &str = "the nodes elected no leader";
const LEADER_CHANGED: &str = "the leader changed during the measurement: repeat it on an idle host";

#[derive(Clone, Debug, Args)]
pub struct ClusterArgs {
    #[command(flatten)]
    pub dir: DirArgs,
    /// Number of batches per policy.
    #[arg(long, value_name = "N", default_value_t = 5_000, value_parser = clap::value_parser!(u32).range(500..=100_000))]
    pub batches: u32,
    /// Cores of the two nodes, which spin. Without them the threads are not pinned and yield.
    #[arg(long, num_args = 2, value_names = ["CORE", "CORE"])]
    pub cores: Vec<usize>,
}

/// Latencies of one policy, in ns.
#[derive(Clone, Debug, Serialize)]
pub struct CommitLatency {
    pub policy: &'static str,
    /// Bytes of a batch with its frame.
    pub bytes: usize,
    pub cluster: Summary,
    /// Like `cluster`, with `cluster.encryption = false`. Only for `replicated`.
    pub cleartext: Option<Summary>,
    pub echo: Summary,
    pub raw_write: Summary,
    /// The limits for `cluster`, derived from the two baselines.
    pub p50_target_ns: u64,
    pub p99_target_ns: Option<u64>,
}

#[derive(Clone, Debug, Serialize)]
pub struct ClusterReport {
    pub setting: Setting,
    pub commit_latency: Vec<CommitLatency>,
    pub work: Work,
}

pub fn run(arguments: &ClusterArgs) -> Result<ClusterReport> {
    arguments.dir.with(|dir| run_in(arguments, dir))
}

fn run_in(arguments: &ClusterArgs, dir: &Path) -> Result<ClusterReport> {
    let layout = match arguments.cores[..] {
        [a, b] => format!("two nodes, cores {a} and {b} spin"),
        _ => "two nodes, unpinned yield".to_owned(),
    };
    let rounds = arguments.batches.div_ceil(ROUND) + WARM_UP;
    let stream = harness::commands(rounds * ROUND, LIVE_ORDERS, 1)?;
    let mut commit_latency = Vec::new();
    let subdir = |name| {
        let path = dir.join(name);
        std::fs::create_dir(&path).map_err(file_error(&path))?;
        anyhow::Ok(path)
    };
    for policy in progress::track("policies", ["replicated", "durable"].into_iter()) {
        let dir = subdir(policy)?;
        commit_latency.push(in_own_thread(|| measure(arguments, &stream, policy, rounds, &dir))?);
    }
    let work = work::measure(&subdir("work")?, arguments.batches)?;
    Ok(ClusterReport { setting: Setting::new("auto", "replicated and durable", &layout), commit_latency, work })
}

/// The follower's modes.
const FOLLOW: u8 = 0;
const ECHO: u8 = 1;
const WRITE: u8 = 2;
const END: u8 = 3;
/// Like [`FOLLOW`], but only in one of the clusters.
const FOLLOW_ONLY: [u8; 2] = [4, 5];

/// State shared by both threads.
struct Shared {
    mode: AtomicU8,
    /// Raw writes that the leader has started, and that the follower has completed.
    writes_begun: AtomicU32,
    writes_done: AtomicU32,
    /// Where the echo of each node listens.
    echoes: [OnceLock<SocketAddr>; 2],
}

struct Times {
    /// In the order of [`MeasuringSide::nodes`].
    clusters: Vec<Latency>,
    echo: Latency,
    raw_write_ns: Vec<u64>,
}

fn measure(
    arguments: &ClusterArgs,
    stream: &Stream,
    policy: &'static str,
    rounds: u32,
    directory: &Path,
) -> Result<CommitLatency> {
    let cluster_count = if policy == "replicated" { 2 } else { 1 };
    let addresses: Vec<_> = free_addresses(2 * cluster_count)?;
    let placements = Placement::two(&arguments.cores);
    // The longest batch of one record.
    let lengths = (stream.prefill..stream.records.len()).map(|at| stream.records.range(at, 1).len());
    let record = lengths.max().unwrap_or_default() as u64;
    let bytes = HEAD_LENGTH + lockstep_journal::batch_length(record) as usize;
    let shared = Shared {
        mode: AtomicU8::new(FOLLOW),
        writes_begun: AtomicU32::new(0),
        writes_done: AtomicU32::new(0),
        echoes: Default::default(),
    };
    let work = |at: usize| -> Result<Option<Times>> {
        placements[at].enter()?;
        let mut nodes = Vec::new();
        for (cluster, addresses) in addresses.chunks(2).enumerate() {
            let directory = directory.join(format!("node-{cluster}-{}", at + 1));
            let mut config = config(&directory, at + 1, addresses, policy)?;
            config.cluster.encryption = cluster == 0;
            // The first thread must lead both clusters.
            config.cluster.election_timeout_ms *= 1 + 9 * at as u64;
            let disk = DirectStorage::create(&directory)?;
            let sockets = Sockets::new(&config.network);
            nodes.push(Node::new(&config, &disk, sockets, ThisMachine::shared(), &directory)?);
        }
        let network = config(directory, at + 1, &addresses, policy)?.network;
        let driver = Sockets::new(&network).for_nodes().driver(&limits(1))?;
        let echo = Echo::new(driver, bytes, HEAD_LENGTH)?;
        let raw = Raw::create(&directory.join(format!("raw-{}", at + 1)), 1 << 20)?;
        let mut side = MeasuringSide { at, nodes, echo, raw, shared: &shared, placement: placements[at] };
        side.run(stream, rounds)
    };
    // Signals the end, so that the peer does not wait for a side that has exited.
    let side = |at| {
        let result = work(at);
        if !matches!(result, Ok(None)) {
            shared.mode.store(END, Ordering::Release);
        }
        result
    };
    let (one, two) = std::thread::scope(|scope| {
        let other = scope.spawn(|| side(1));
        (side(0), join(other))
    });
    let times = one?.or(two?).ok_or_else(|| anyhow!(NO_LEADER))?;
    Ok(CommitLatency::new(policy, bytes, &times))
}

struct MeasuringSide<'a, D> {
    at: usize,
    /// A node of the encrypted cluster, and perhaps one of a cluster without encryption.
    nodes: Vec<Node<DirectStorage>>,
    echo: Echo<D>,
    raw: Raw,
    shared: &'a Shared,
    placement: Placement,
}

impl<D: lockstep_net::Driver> MeasuringSide<'_, D> {
    /// The leader measures; the follower runs the mode that the leader selects.
    fn run(&mut self, stream: &Stream, rounds: u32) -> Result<Option<Times>> {
        // Each side runs once.
        let _ = self.shared.echoes[self.at].set(self.echo.address);
        let begun = Instant::now();
        let mut workers_ran = begun;
        loop {
            match self.shared.mode.load(Ordering::Acquire) {
                FOLLOW if self.nodes.iter().all(Node::leads) => {
                    return self.lead(stream, rounds).map(Some);
                }
                FOLLOW => {
                    self.follow(0..self.nodes.len(), &mut workers_ran)?;
                    if begun.elapsed() > TIMEOUT {
                        bail!(NO_LEADER);
                    }
                }
                mode if mode == FOLLOW_ONLY[0] => self.follow(0..1, &mut workers_ran)?,
                mode if mode == FOLLOW_ONLY[1] => self.follow(1..2, &mut workers_ran)?,
                ECHO => self.echo.poll(),
                WRITE => {
                    let done = self.shared.writes_done.load(Ordering::Relaxed);
                    if self.shared.writes_begun.load(Ordering::Acquire) != done {
                        self.raw.singles(WRITE_LENGTH, 1, &mut Vec::new())?;
                        self.shared.writes_done.store(done + 1, Ordering::Release);
                    }
                }
                _ => return Ok(None),
            }
        }
    }

    /// Runs one duty cycle of these nodes.
    fn follow(&mut self, nodes: Range<usize>, workers_ran: &mut Instant) -> Result<()> {
        let (nodes, mut work) = (&mut self.nodes[nodes], 0);
        for node in nodes.iter_mut() {
            work += node.cycle()?;
        }
        if work == 0 {
            self.placement.wait();
        }
        if workers_ran.elapsed() > WORKERS_EVERY {
            for node in nodes {
                node.run_workers();
            }
            *workers_ran = Instant::now();
        }
        Ok(())
    }

    fn lead(&mut self, stream: &Stream, rounds: u32) -> Result<Times> {
        let mut times = Times {
            clusters: self.nodes.iter().map(|_| Latency::new()).collect(),
            echo: Latency::new(),
            raw_write_ns: Vec::new(),
        };
        for at in 0..stream.prefill {
            for cluster in 0..self.nodes.len() {
                self.store(cluster, stream.records.range(at, 1))?;
            }
        }
        let other = self.shared.echoes[1 - self.at].get();
        let other = *other.ok_or_else(|| anyhow!(NO_LEADER))?;
        self.shared.mode.store(ECHO, Ordering::Release);
        self.echo.connect(other)?;
        let begun = Instant::now();
        while !self.echo.is_connected() {
            self.echo.poll();
            if begun.elapsed() > TIMEOUT {
                bail!(NO_LEADER);
            }
        }
        let mut next = stream.prefill;
        for round in 0..rounds {
            if round == WARM_UP {
                times.clusters.iter_mut().for_each(Latency::clear);
                times.echo.clear();
                times.raw_write_ns.clear();
            }
            // The clusters take turns to be first, because that one starts with cold caches.
            for turn in 0..self.nodes.len() {
                let cluster = (turn + round as usize) % self.nodes.len();
                for at in next..next + ROUND as usize {
                    let took = self.store(cluster, stream.records.range(at, 1))?;
                    times.clusters[cluster].record(took.as_nanos() as u64);
                }
            }
            next += ROUND as usize;
            self.shared.mode.store(WRITE, Ordering::Release);
            for _ in 0..ROUND_WRITES {
                times.raw_write_ns.push(self.write_with_follower()?);
            }
            self.shared.mode.store(ECHO, Ordering::Release);
            for _ in 0..ROUND {
                let (begun, responses) = (Instant::now(), self.echo.responses());
                self.echo.send_request();
                while self.echo.responses() == responses {
                    self.echo.poll();
                    if !self.echo.is_connected() {
                        bail!(LEADER_CHANGED);
                    }
                }
                times.echo.record(begun.elapsed().as_nanos() as u64);
            }
        }
        Ok(times)
    }

    /// Both nodes write at the same moment. Returns the time until both writes are done, in ns.
    fn write_with_follower(&mut self) -> Result<u64> {
        let begun = Instant::now();
        let number = self.shared.writes_begun.fetch_add(1, Ordering::AcqRel) + 1;
        self.raw.singles(WRITE_LENGTH, 1, &mut Vec::new())?;
        while self.shared.writes_done.load(Ordering::Acquire) != number {
            if self.shared.mode.load(Ordering::Relaxed) == END {
                bail!(LEADER_CHANGED);
            }
            std::hint::spin_loop();
        }
        Ok(begun.elapsed().as_nanos() as u64)
    }

    /// Appends one record as its own batch. Returns the commit latency.
    fn store(&mut self, cluster: usize, record: &[u8]) -> Result<Duration> {
        match self.shared.mode.load(Ordering::Relaxed) {
            END => bail!(LEADER_CHANGED),
            mode if mode == FOLLOW_ONLY[cluster] => {}
            _ => self.shared.mode.store(FOLLOW_ONLY[cluster], Ordering::Release),
        }
        let node = &mut self.nodes[cluster];
        while !node.ends.push(record) {
            node.cycle()?;
        }
        let before = node.buffer.published_index();
        let begun = Instant::now();
        while !node.is_committed() || node.buffer.published_index() == before {
            let now = node.now();
            node.sequencer.do_work(now)?;
            node.consensus.do_work(now)?;
            node.journal.do_work(now)?;
            if !node.leads() {
                bail!(LEADER_CHANGED);
            }
            if begun.elapsed() > WORKERS_AFTER {
                node.run_workers();
            }
            if self.shared.mode.load(Ordering::Relaxed) == END {
                bail!(LEADER_CHANGED);
            }
        }
        let took = begun.elapsed();
        while node.cycle()? > 0 {}
        node.run_workers();
        Ok(took)
    }
}

impl CommitLatency {
    fn new(policy: &'static str, bytes: usize, times: &Times) -> Self {
        let mut raw = Latency::new();
        times.raw_write_ns.iter().for_each(|ns| raw.record(*ns));
        let (cluster, echo, raw_write) = (times.clusters[0].summary(), times.echo.summary(), raw.summary());
        let (p50_target_ns, p99_target_ns) = match policy {
            "durable" => (raw_write.p50 * 115 / 100 + echo.p50 * 3 / 2, None),
            _ => (echo.p50 * 3 / 2, Some(echo.p99 * 2)),
        };
        Self {
            policy,
            bytes,
            p50_target_ns,
            p99_target_ns,
            cluster,
            cleartext: times.clusters.get(1).map(Latency::summary),
            echo,
            raw_write,
        }
    }
}

/// Target for the time per record on the leader's consensus thread, at a million records per
/// second.
const RECORD_NS_MAX: f64 = 150.0;

impl Report for ClusterReport {
    fn setting(&self) -> Option<&Setting> {
        Some(&self.setting)
    }

    fn targets(&self) -> Vec<Target> {
        let mut targets = Vec::new();
        for it in &self.commit_latency {
            let mut add = |percentile, ns: u64, limit_ns: u64| {
                let name = format!("{}, {percentile}, µs", it.policy);
                targets.push(Target::at_most(&name, ns as f64 / 1e3, limit_ns as f64 / 1e3));
            };
            add("p50", it.cluster.p50, it.p50_target_ns);
            if let Some(limit_ns) = it.p99_target_ns {
                add("p99", it.cluster.p99, limit_ns);
            }
            if let Some(cleartext) = &it.cleartext {
                add("p50 with encryption", it.cluster.p50, cleartext.p50 * 110 / 100);
            }
        }
        targets.push(Target::at_most("consensus, ns per record", self.work.ns_per_record, RECORD_NS_MAX));
        targets
    }
}

impl fmt::Display for ClusterReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for it in &self.commit_latency {
            writeln!(f, "commit latency, policy {}, {} bytes", it.policy, it.bytes)?;
            let rows = [("cluster", &it.cluster), ("echo", &it.echo), ("raw write", &it.raw_write)];
            let cleartext = it.cleartext.iter().map(|summary| ("cleartext", summary));
            writeln!(f, "{}", latency_table(rows.into_iter().chain(cleartext)))?;
        }
        writeln!(
            f,
            "the leader's consensus agent with two followers: {:.0} ns per batch of {} records",
            self.work.ns_per_batch, self.work.records_per_batch
        )
    }
}
