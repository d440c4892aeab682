//! `lockstep demo --cluster`: three nodes and a gateway on one host. The leader is killed under load, the cluster fails
//! over, and the clients stay connected.

use super::output::{log_line, print_line};
use super::{DemoArguments, DemoError, SEED, SESSIONS, TIMEOUT, verify_sessions, verify_streams};
use lockstep_harness::audit;
use lockstep_harness::flow::Flow;
use lockstep_harness::process::{VenueError, VenueProcess};
use lockstep_harness::standby::StandbyError;
use lockstep_journal::log_buffer;
use lockstep_journal::storage::Volatility;
use lockstep_runtime::counters::CounterId;
use lockstep_runtime::process::signals;
use lockstep_testkit::cluster::{Cluster, ClusterNode, LAYOUT};
use lockstep_testkit::gateway::GatewayDir;
use lockstep_testkit::venue::VenueOptions;
use std::path::Path;
use std::time::{Duration, Instant};

pub(super) const NODES: usize = 3;
/// Requests per second. The rate is low because three nodes and their clients share the host.
pub(super) const RATE_PER_S: u64 = 5_000;

/// Generous timeouts, because a busy host can stall a healthy leader. A leader's death is still
/// detected immediately.
pub(super) const CLUSTER: &str = "heartbeat = \"20ms\"\nelection_timeout = \"300ms\"";

/// For `--upgrade`: however long a busy host stalls, the gateway neither rejects an order as stale nor disconnects a
/// client.
const GATEWAY: &str = "stale_after = \"60s\"\ngrace = \"60s\"";

pub fn run(binary: &Path, path: &Path, arguments: &DemoArguments) -> Result<(), DemoError> {
    print_line(&format!("This demo runs three nodes. {SESSIONS} clients trade on them through a gateway.\n"));
    let mut demo = ClusterDemo::start(binary, path, arguments)?;
    demo.fail_leader()?;
    if !arguments.stay {
        // The promotion ends the session, and with it the clients' records.
        let count = verify_streams(&mut demo.flow, demo.gateway.address)?.acknowledgements;
        print_line(&format!("   The new leader has all {count} acknowledgements, unchanged and exactly once."));
        demo.fail_site(binary)?;
    }
    demo.verify()?;
    print_line("\nResult: passed. No acknowledged order was lost or duplicated.");
    Ok(())
}

/// Polls until `found` returns a value.
pub(super) fn wait_for<T>(what: &'static str, mut found: impl FnMut() -> Option<T>) -> Result<T, DemoError> {
    let until = Instant::now() + TIMEOUT;
    loop {
        match found() {
            Some(value) => return Ok(value),
            None if signals::stop_requested() => return Err(DemoError::Interrupted),
            None if Instant::now() >= until => return Err(StandbyError::Timeout { what }.into()),
            None => std::thread::sleep(Duration::from_millis(5)),
        }
    }
}

/// Three nodes, a gateway, and the clients that trade through it.
pub(super) struct ClusterDemo {
    pub cluster: Cluster,
    pub gateway: GatewayDir,
    _gateway_process: VenueProcess,
    pub flow: Flow,
    pub load: Duration,
}

impl Drop for ClusterDemo {
    /// Removes the log buffers that killed nodes have left in shared memory. Every acknowledged order is in a journal.
    fn drop(&mut self) {
        self.gateway.kill_serving_process();
        let mut journals = Vec::new();
        for node in &mut self.cluster.nodes {
            node.process = None;
            let _ = std::fs::remove_file(node.directory.counters());
            journals.extend(node.directory.journal().canonicalize());
        }
        for buffer in log_buffer::list(Path::new(log_buffer::DEFAULT_DIRECTORY)) {
            let journal = buffer.directory.canonicalize();
            if journal.is_ok_and(|journal| journals.contains(&journal)) {
                // A file that stays only wastes memory, and `lockstep journal` lists it.
                let _ = std::fs::remove_file(&buffer.path);
            }
        }
    }
}

impl ClusterDemo {
    /// Starts the nodes and the gateway, and connects the clients.
    pub fn start(binary: &Path, path: &Path, arguments: &DemoArguments) -> Result<Self, DemoError> {
        let volatility = Volatility::of(path).map_err(|error| DemoError::Directory {
            what: "cannot determine the file system of",
            path: path.to_owned(),
            error,
        })?;
        let plan = VenueOptions {
            sessions: SESSIONS,
            symbols: ["AAPL", "AMZN", "GOOG", "INTC", "MSFT"].map(str::to_owned).into(),
            more: LAYOUT.to_owned(),
            allow_volatile: volatility != Volatility::Durable,
            segment_bytes: 16 << 20,
            log_buffer_bytes: 8 << 20,
            default_log_buffer: true,
            // A shadow also compares the market data.
            feed: arguments.upgrade.then(String::new),
            ..VenueOptions::default()
        };
        let cluster = Cluster::create(binary, path, NODES, &plan, CLUSTER)?;
        let mut flow = cluster.nodes[0].directory.flow(SEED).map_err(DemoError::of_clients)?;
        flow.stop_when(signals::stop_requested);
        let limits = if arguments.upgrade { GATEWAY } else { "" };
        let gateway = GatewayDir::for_cluster(&path.join("gateway"), &cluster, limits)?;
        let mut demo =
            Self { cluster, _gateway_process: gateway.start(binary)?, gateway, flow, load: arguments.duration };
        for at in 0..NODES {
            demo.cluster.start(at)?;
        }
        demo.connect()?;
        Ok(demo)
    }

    fn fail_leader(&mut self) -> Result<(), DemoError> {
        self.trade(self.load * 2 / 5)?;
        let leader = self.find_leader()?;
        let before = self.flow.totals();
        self.flow.take_responses();
        self.cluster.kill(leader)?;
        print_line(&format!(
            "1. Killed the leader, node {}, with {} requests in flight.",
            leader + 1,
            before.unanswered
        ));
        self.trade(self.load / 5)?;
        self.check_connected(before.disconnects)?;
        let responses = self.flow.take_responses();
        let pause = responses.iter().map(|response| response.took).max();
        print_line(&format!(
            "   Node {} took over. No client was disconnected or waited more than {} ms.",
            self.find_leader()? + 1,
            pause.unwrap_or_default().as_micros().div_ceil(1000)
        ));
        // The old leader catches up under load.
        self.cluster.start(leader)?;
        log_line(&format!("node {} restarted", leader + 1));
        self.trade(self.load * 2 / 5)
    }

    /// Waits until every request has a response. Fails if there have been more disconnects than `before`.
    pub fn check_connected(&mut self, before: u64) -> Result<(), DemoError> {
        let drained = self.flow.drain(TIMEOUT);
        let count = self.flow.totals().disconnects - before;
        if count > 0 {
            return Err(DemoError::Disconnected(count));
        }
        drained.map_err(DemoError::of_clients)
    }

    /// Connects the clients to the gateway, which rejects logins until there is a leader.
    pub fn connect(&mut self) -> Result<(), DemoError> {
        let connected = self.flow.find_leader(&[self.gateway.address], TIMEOUT);
        connected.map_err(DemoError::of_clients)?;
        self.find_leader().map(drop)
    }

    /// Waits until a node serves, and returns its index.
    pub fn find_leader(&self) -> Result<usize, DemoError> {
        let serves = |node: &ClusterNode| node.process.is_some() && node.counter(CounterId::Serving) == 1;
        wait_for("a leader", || self.cluster.nodes.iter().position(serves))
    }

    pub(super) fn trade(&mut self, duration: Duration) -> Result<(), DemoError> {
        super::trade(&mut self.flow, duration, RATE_PER_S)
    }

    /// Compares the clients' records, the nodes' states and an independent replay.
    pub fn verify(&mut self) -> Result<(), DemoError> {
        verify_streams(&mut self.flow, self.gateway.address)?.print();
        self.flow.log_out(TIMEOUT).map_err(DemoError::of_clients)?;
        // On a busy host, rereading the streams can cause an election.
        self.find_leader()?;
        self.cluster.await_converged(TIMEOUT)?;
        self.compare_states(self.find_leader()?)
    }

    fn compare_states(&mut self, leader: usize) -> Result<(), DemoError> {
        // Stop the leader last. Otherwise it would transfer leadership, and its peers would start a
        // new term.
        let mut states = Vec::new();
        let nodes = self.cluster.nodes.len();
        for after in 1..=nodes {
            let at = (leader + after) % nodes;
            let Some(ended) = self.cluster.stop(at)? else {
                continue;
            };
            if !ended.status.success() {
                let status = ended.status;
                let log = ended.log;
                return Err(VenueError::Ended { status, log }.into());
            }
            states.push((at, ended.state()));
        }
        states.sort_unstable();
        let journal = self.cluster.nodes[leader].directory.journal();
        let replayed = audit::replay(&journal)?;
        for (at, state) in states {
            let hash = state.as_ref().map(|(hash, _)| hash.clone());
            log_line(&format!("state hash of node {}: {}", at + 1, hash.unwrap_or_default()));
            // An idle leader writes empty batches during a migration, even while its peers stop.
            // The hash covers the batch index, so a node that has every record may still have a
            // different hash than the whole log.
            let index = self.cluster.nodes[at].counter(CounterId::AppliedIndex);
            let has_all_records = state.as_ref().is_some_and(|(_, sequence)| *sequence == replayed.sequence());
            if has_all_records && index < replayed.machine.last_index().0 {
                audit::compare_hashes(state, &audit::replay_until(&journal, index)?)?;
            } else {
                audit::compare_hashes(state, &replayed)?;
            }
        }
        let records = replayed.records;
        print_line(&format!("  A replay of the journal's {records} records gives each node's final state."));
        verify_sessions(&self.flow, &replayed)
    }
}
