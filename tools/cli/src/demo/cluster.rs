//! `lockstep demo --cluster`: three nodes and a gateway on one host. The leader is killed under load, the cluster fails
//! over, and the clients stay connected.

use super::{
    DemoArguments, DemoError, MESSAGES_MIN, Progress, SEED, SESSIONS, TIMEOUT, TRADES_MIN, at_least, print_line,
};
use lockstep_journal::log_buffer;
use lockstep_journal::storage::Volatility;
use lockstep_runtime::counters::CounterId;
use lockstep_runtime::process::signals;
use lockstep_testkit::audit;
use lockstep_testkit::cluster::{Cluster, ClusterNode, LAYOUT};
use lockstep_testkit::flow::Flow;
use lockstep_testkit::gateway::GatewayDir;
use lockstep_testkit::standby::StandbyError;
use lockstep_testkit::venue::{VenueError, VenueOptions, VenueProcess};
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
    let mut demo = ClusterDemo::start(binary, path, arguments)?;
    demo.fail_leader()?;
    if !arguments.stay {
        // The promotion ends the session, and with it the clients' records.
        demo.verify_streams()?;
        demo.fail_site(binary)?;
    }
    demo.verify()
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
    /// Index of the node that led at the last [`Self::find_leader`].
    pub leader: usize,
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
        let mut flow = Flow::new(&cluster.nodes[0].directory, SEED).map_err(DemoError::of_clients)?;
        flow.stop_when(signals::stop_requested);
        let limits = if arguments.upgrade { GATEWAY } else { "" };
        let gateway = GatewayDir::for_cluster(&path.join("gateway"), &cluster, limits)?;
        let mut demo = Self {
            cluster,
            _gateway_process: gateway.start(binary)?,
            gateway,
            flow,
            load: arguments.duration,
            leader: 0,
        };
        for at in 0..NODES {
            demo.cluster.start(at)?;
        }
        demo.connect()?;
        Ok(demo)
    }

    fn fail_leader(&mut self) -> Result<(), DemoError> {
        print_line(&format!(
            "three nodes; an order is acknowledged when it is durable on a quorum of two; {SESSIONS} clients trade through a gateway"
        ));
        self.trade(self.load * 2 / 5)?;
        let leader = self.find_leader()?;
        let before = self.flow.totals();
        self.flow.take_responses();
        self.cluster.kill(leader)?;
        self.trade(self.load / 5)?;
        let disconnects = self.count_disconnects(before.disconnects)?;
        let responses = self.flow.take_responses();
        let pause = responses.iter().map(|response| response.took).max();
        print_line(&format!(
            "  SIGKILL to the leader, node {}, under load, with {} requests in flight\n  \
             node {} is the new leader: {disconnects} disconnects; the slowest acknowledgement took {} ms",
            leader + 1,
            before.unanswered,
            self.find_leader()? + 1,
            pause.unwrap_or_default().as_millis()
        ));
        // The old leader catches up under load.
        self.cluster.start(leader)?;
        print_line(&format!("  node {} restarted", leader + 1));
        self.trade(self.load * 2 / 5)
    }

    /// Waits until every request has a response, and returns the disconnects since there were `before`. Fails if there
    /// is one.
    pub fn count_disconnects(&mut self, before: u64) -> Result<u64, DemoError> {
        let drained = self.flow.drain(TIMEOUT);
        let count = self.flow.totals().disconnects - before;
        if count > 0 {
            return Err(DemoError::Disconnected(count));
        }
        drained.map(|()| count).map_err(DemoError::of_clients)
    }

    /// Connects the clients to the gateway, which rejects logins until there is a leader.
    pub fn connect(&mut self) -> Result<(), DemoError> {
        let connected = self.flow.find_leader(&[self.gateway.address], TIMEOUT);
        connected.map_err(DemoError::of_clients)?;
        self.find_leader().map(drop)
    }

    /// Waits until a node serves, and returns its index.
    pub fn find_leader(&mut self) -> Result<usize, DemoError> {
        let serves = |node: &ClusterNode| node.process.is_some() && node.counter(CounterId::Serving) == 1;
        self.leader = wait_for("a leader", || self.cluster.nodes.iter().position(serves))?;
        Ok(self.leader)
    }

    pub(super) fn trade(&mut self, duration: Duration) -> Result<(), DemoError> {
        let mut progress = Progress::new(self.flow.totals());
        let traded = self.flow.trade(duration, RATE_PER_S, &mut |totals| {
            progress.show(totals);
            !signals::stop_requested()
        });
        progress.end();
        traded.map_err(DemoError::of_clients)?;
        if signals::stop_requested() { Err(DemoError::Interrupted) } else { Ok(()) }
    }

    /// Compares what the clients have recorded in this session with the leader's streams, and buyers with sellers.
    fn verify_streams(&mut self) -> Result<(), DemoError> {
        super::trade_enough(&mut self.flow)?;
        let leader = self.find_leader()?;
        let recorded = self.flow.totals().acknowledgements;
        let reread = self.flow.reread_streams(self.gateway.address, TIMEOUT);
        let same = reread.map_err(DemoError::of_clients)?;
        print_line("verification");
        at_least("acknowledgements", recorded, MESSAGES_MIN)?;
        at_least("acknowledgements replayed", same, recorded)?;
        print_line(&format!(
            "  all {recorded} acknowledgements are in the streams of node {}: unchanged, exactly once and without gaps",
            leader + 1
        ));
        let trades = self.flow.check_trades().map_err(DemoError::of_clients)?;
        at_least("trades", trades, TRADES_MIN)?;
        print_line(&format!("  each of {trades} trades was reported to one buyer and one seller with identical terms"));
        Ok(())
    }

    /// Compares the clients' records, the nodes' states and an independent replay.
    pub fn verify(&mut self) -> Result<(), DemoError> {
        self.verify_streams()?;
        self.flow.log_out(TIMEOUT).map_err(DemoError::of_clients)?;
        // On a busy host, rereading the streams can cause an election.
        self.find_leader()?;
        self.cluster.await_converged(TIMEOUT)?;
        self.compare_states(self.leader)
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
        let mut all = match states.len() {
            2 => "both are equal, and equal",
            _ => "all three are equal, and equal",
        };
        for (at, state) in states {
            let hash = state.as_ref().map(|(hash, _)| hash.clone());
            print_line(&format!("  state hash of node {}: {}", at + 1, hash.unwrap_or_default()));
            // An idle leader writes empty batches during a migration, even while its peers stop.
            // The hash covers the batch index, so a node that has every record may still have a
            // different hash than the whole log.
            let index = self.cluster.nodes[at].counter(CounterId::AppliedIndex);
            let has_all_records = state.as_ref().is_some_and(|(_, sequence)| *sequence == replayed.sequence());
            if has_all_records && index < replayed.machine.last_index().0 {
                audit::compare_hashes(state, &audit::replay_until(&journal, index)?)?;
                all = "the nodes stopped at different empty batches; up to its last one, each hash is equal";
            } else {
                audit::compare_hashes(state, &replayed)?;
            }
        }
        print_line(&format!("  {all} to that of an independent replay of {} records", replayed.records));
        let compared = audit::compare_sessions(&self.flow, &replayed.machine)?;
        at_least("messages in the state", compared.messages, MESSAGES_MIN)?;
        print_line(&format!(
            "  the state matches everything that {} sessions received: {} open orders, and the next sequence numbers after {} messages",
            compared.sessions, compared.open_orders, compared.messages
        ));
        Ok(())
    }
}
