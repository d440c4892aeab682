//! `lockstep demo --cluster`: three nodes on one host. The leader is killed under load, and the
//! cluster fails over.

use super::{
    DemoArguments, DemoError, MESSAGES_MIN, Progress, SEED, SESSIONS, TIMEOUT, TRADES_MIN,
    at_least, print_line,
};
use lockstep_journal::log_buffer;
use lockstep_journal::storage::Volatility;
use lockstep_runtime::counters::CounterId;
use lockstep_runtime::signals;
use lockstep_testkit::audit;
use lockstep_testkit::cluster::{Cluster, LAYOUT};
use lockstep_testkit::flow::Flow;
use lockstep_testkit::venue::{VenueError, VenueOptions};
use std::path::Path;
use std::time::{Duration, Instant};

pub(super) const NODES: usize = 3;
/// Requests per second. The rate is low because three nodes and their clients share the host.
pub(super) const RATE_PER_S: u64 = 5_000;

/// Generous timeouts, because a busy host can stall a healthy leader. A leader's death is still
/// detected immediately.
pub(super) const CLUSTER: &str = "heartbeat = \"20ms\"\nelection_timeout = \"300ms\"";

pub fn run(binary: &Path, path: &Path, arguments: &DemoArguments) -> Result<(), DemoError> {
    let mut demo = ClusterDemo::start(binary, path, arguments)?;
    demo.fail_leader()?;
    if !arguments.stay {
        demo.fail_site(binary)?;
    }
    demo.verify()
}

/// Three nodes, and the clients that trade with them.
pub(super) struct ClusterDemo {
    pub cluster: Cluster,
    pub flow: Flow,
    pub load: Duration,
    /// Index of the node that the clients are connected to.
    pub leader: usize,
}

impl Drop for ClusterDemo {
    /// Removes the log buffers that killed nodes have left in shared memory. Every acknowledged order is in a journal.
    fn drop(&mut self) {
        let mut journals = Vec::new();
        for node in &mut self.cluster.nodes {
            node.process = None;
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
    /// Starts the nodes, and connects the clients to the leader.
    pub fn start(binary: &Path, path: &Path, arguments: &DemoArguments) -> Result<Self, DemoError> {
        let volatility = Volatility::of(path).map_err(|error| DemoError::Directory {
            what: "cannot determine the file system of",
            path: path.to_owned(),
            error,
        })?;
        let plan = VenueOptions {
            sessions: SESSIONS,
            symbols: ["AAPL", "AMZN", "GOOG", "INTC", "MSFT"]
                .map(str::to_owned)
                .into(),
            more: LAYOUT.to_owned(),
            allow_volatile: volatility != Volatility::Durable,
            segment_bytes: 16 << 20,
            log_buffer_bytes: 8 << 20,
            default_log_buffer: true,
            ..VenueOptions::default()
        };
        let cluster = Cluster::create(binary, path, NODES, &plan, CLUSTER)?;
        let mut flow =
            Flow::new(&cluster.nodes[0].directory, SEED).map_err(DemoError::of_clients)?;
        flow.stop_when(signals::stop_requested);
        let mut demo = Self {
            cluster,
            flow,
            load: arguments.duration,
            leader: 0,
        };
        for at in 0..NODES {
            demo.cluster.start(at)?;
        }
        demo.find_leader()?;
        Ok(demo)
    }

    fn fail_leader(&mut self) -> Result<(), DemoError> {
        let leader = self.leader;
        print_line(&format!(
            "three nodes; an order is acknowledged when it is durable on a quorum of two; node {} is the leader",
            leader + 1
        ));
        let before = self.flow.totals();
        let killed = self.trade_until_killed(leader)?;
        let unanswered = self.flow.totals().unanswered;
        self.find_leader()?;
        let (next, gap) = (self.leader, killed.elapsed());
        let resent = self.flow.totals().resent - before.resent;
        print_line(&format!(
            "  SIGKILL to node {} under load, with {unanswered} requests in flight\n  \
             node {} is the new leader: all {SESSIONS} sessions resumed after {} ms and resent {resent} requests",
            leader + 1,
            next + 1,
            gap.as_millis()
        ));
        self.trade(self.load / 5)?;
        // The old leader catches up under load.
        self.cluster.start(leader)?;
        print_line(&format!("  node {} restarted", leader + 1));
        self.trade(self.load * 2 / 5)
    }

    /// Connects the clients to the leader. All sessions must be disconnected.
    pub fn find_leader(&mut self) -> Result<(), DemoError> {
        let found = self.flow.find_leader(&self.cluster.addresses(), TIMEOUT);
        let address = found.map_err(DemoError::of_clients)?;
        self.leader = self.cluster.node_at(address).unwrap_or_default();
        Ok(())
    }

    /// Kills the leader under load. Returns the time of the kill.
    fn trade_until_killed(&mut self, leader: usize) -> Result<Instant, DemoError> {
        let (started, kill_after) = (Instant::now(), self.load * 2 / 5);
        let (cluster, mut killed) = (&mut self.cluster, None);
        let mut progress = Progress::new(self.flow.totals());
        let traded = self.flow.trade(self.load, RATE_PER_S, &mut |totals| {
            progress.show(totals);
            if killed.is_none() && started.elapsed() >= kill_after {
                killed = Some((Instant::now(), cluster.kill(leader)));
            }
            !signals::stop_requested()
        });
        progress.end();
        traded.map_err(DemoError::of_clients)?;
        if signals::stop_requested() {
            return Err(DemoError::Interrupted);
        }
        // On a busy host, this process may not have been scheduled between the kill time and the
        // end of the load.
        let (at, ended) = killed.unwrap_or_else(|| (Instant::now(), self.cluster.kill(leader)));
        ended?;
        self.flow
            .wait_down(TIMEOUT)
            .map_err(DemoError::of_clients)?;
        Ok(at)
    }

    pub(super) fn trade(&mut self, duration: Duration) -> Result<(), DemoError> {
        let mut progress = Progress::new(self.flow.totals());
        let traded = self.flow.trade(duration, RATE_PER_S, &mut |totals| {
            progress.show(totals);
            !signals::stop_requested()
        });
        progress.end();
        traded.map_err(DemoError::of_clients)?;
        if signals::stop_requested() {
            Err(DemoError::Interrupted)
        } else {
            Ok(())
        }
    }

    /// Compares the clients' records, the nodes' states and an independent replay.
    pub fn verify(&mut self) -> Result<(), DemoError> {
        super::trade_enough(&mut self.flow)?;
        let leader = self.leader;
        let address = self.cluster.nodes[leader].clients;
        let recorded = self.flow.totals().acknowledgements;
        let reread = self.flow.reread_streams(address, TIMEOUT);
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
        print_line(&format!(
            "  each of {trades} trades was reported to one buyer and one seller with identical terms"
        ));
        self.flow.log_out(TIMEOUT).map_err(DemoError::of_clients)?;
        self.cluster.await_converged(TIMEOUT)?;
        self.compare_states(leader)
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
                let (status, log) = (ended.status, ended.log);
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
            print_line(&format!(
                "  state hash of node {}: {}",
                at + 1,
                hash.unwrap_or_default()
            ));
            // An idle leader writes empty batches during a migration, even while its peers stop.
            // The hash covers the batch index, so a node that has every record may still have a
            // different hash than the whole log.
            let index = self.cluster.nodes[at].counter(CounterId::AppliedIndex);
            let has_all_records = state
                .as_ref()
                .is_some_and(|(_, sequence)| *sequence == replayed.sequence());
            if has_all_records && index < replayed.machine.last_index().0 {
                audit::compare_hashes(state, &audit::replay_until(&journal, index)?)?;
                all = "the nodes stopped at different empty batches; up to its last one, each hash is equal";
            } else {
                audit::compare_hashes(state, &replayed)?;
            }
        }
        print_line(&format!(
            "  {all} to that of an independent replay of {} records",
            replayed.records
        ));
        let compared = audit::compare_sessions(&self.flow, &replayed.machine)?;
        at_least("messages in the state", compared.messages, MESSAGES_MIN)?;
        print_line(&format!(
            "  the state matches everything that {} sessions received: {} open orders, and the next sequence numbers after {} messages",
            compared.sessions, compared.open_orders, compared.messages
        ));
        Ok(())
    }
}
