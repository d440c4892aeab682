//! `lockstep demo --cluster`: three nodes and a gateway on one host. The leader is killed under load, the cluster fails
//! over, and the clients stay connected.

use super::output::{log_line, print_line};
use super::{DemoArguments, DemoError, SESSIONS, TIMEOUT, adapt, prepare_flow, stop, verify_sessions, verify_streams};
use lockstep_bench::preset::Preset;
use lockstep_runtime::counters::CounterId;
use lockstep_venue_runner::audit;
use lockstep_venue_runner::flow::Flow;
use std::path::Path;
use std::time::Duration;

pub(super) const NODES: usize = 3;
/// Requests per second. The rate is low because three nodes and their clients share the host.
pub(super) const RATE_PER_S: u64 = 5_000;

/// Generous timeouts, because a busy host can stall a healthy leader. A leader's death is still
/// detected immediately.
const TIMEOUTS: [(&str, &str); 2] = [("cluster.heartbeat", "\"20ms\""), ("cluster.election_timeout", "\"300ms\"")];

/// For `--upgrade`: however long a busy host stalls, the gateway neither rejects an order as stale nor disconnects a
/// client.
const GATEWAY_LIMITS: [&str; 2] = ["gateway.stale_after", "gateway.grace"];

pub fn run(binary: &Path, path: &Path, arguments: &DemoArguments) -> Result<(), DemoError> {
    print_line(&format!("This demo runs three nodes. {SESSIONS} clients trade on them through a gateway.\n"));
    let mut demo = ClusterDemo::start(binary, path, arguments)?;
    demo.fail_leader()?;
    if !arguments.stay {
        // The promotion ends the session, and with it the clients' records.
        let count = verify_streams(&mut demo.flow, demo.venue.gateway.address)?.acknowledgements;
        print_line(&format!("   The new leader has all {count} acknowledgements, unchanged and exactly once."));
        demo.fail_site(binary)?;
    }
    demo.verify()?;
    print_line("\nResult: passed. No acknowledged order was lost or duplicated.");
    Ok(())
}

/// Three nodes, a gateway, and the clients that trade through it.
pub(super) struct ClusterDemo {
    pub venue: Preset,
    pub flow: Flow,
    pub load: Duration,
}

impl ClusterDemo {
    /// Starts the nodes and the gateway, and connects the clients.
    pub fn start(binary: &Path, path: &Path, arguments: &DemoArguments) -> Result<Self, DemoError> {
        let mut venue = Preset::cluster(binary, path, NODES)?;
        adapt(&mut venue)?;
        venue.set_all(&TIMEOUTS)?;
        if arguments.upgrade {
            GATEWAY_LIMITS.iter().try_for_each(|key| venue.gateway.set(key, "\"60s\""))?;
        }
        venue.start_nodes()?;
        let flow = prepare_flow(&venue)?;
        venue.start_gateway()?;
        let mut demo = Self { venue, flow, load: arguments.duration };
        demo.connect()?;
        Ok(demo)
    }

    fn fail_leader(&mut self) -> Result<(), DemoError> {
        self.trade(self.load * 2 / 5)?;
        let leader = self.find_leader()?;
        let before = self.flow.totals();
        self.flow.take_responses();
        self.venue.nodes[leader].kill()?;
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
        self.venue.nodes[leader].start()?;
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
        let connected = self.flow.find_leader(&[self.venue.gateway.address], TIMEOUT);
        connected.map_err(DemoError::of_clients)?;
        self.find_leader().map(drop)
    }

    /// Waits until a node serves, and returns its index.
    pub fn find_leader(&self) -> Result<usize, DemoError> {
        Ok(self.venue.await_leader()?)
    }

    pub(super) fn trade(&mut self, duration: Duration) -> Result<(), DemoError> {
        super::trade(&mut self.flow, duration, RATE_PER_S)
    }

    /// Compares the clients' records, the nodes' states and an independent replay.
    pub fn verify(&mut self) -> Result<(), DemoError> {
        verify_streams(&mut self.flow, self.venue.gateway.address)?.print();
        self.flow.log_out(TIMEOUT).map_err(DemoError::of_clients)?;
        // On a busy host, rereading the streams can cause an election.
        self.find_leader()?;
        self.venue.await_converged()?;
        self.compare_states(self.find_leader()?)
    }

    fn compare_states(&mut self, leader: usize) -> Result<(), DemoError> {
        // Stop the leader last. Otherwise it would transfer leadership, and its peers would start a
        // new term.
        let mut states = Vec::new();
        let nodes = self.venue.nodes.len();
        for after in 1..=nodes {
            let at = (leader + after) % nodes;
            if self.venue.nodes[at].process.is_some() {
                states.push((at, stop(&mut self.venue.nodes[at])?.state()));
            }
        }
        states.sort_unstable();
        let journal = self.venue.nodes[leader].journal();
        let replayed = audit::replay(&journal)?;
        for (at, state) in states {
            let hash = state.as_ref().map(|(hash, _)| hash.clone());
            log_line(&format!("state hash of node {}: {}", at + 1, hash.unwrap_or_default()));
            // An idle leader writes empty batches during a migration, even while its peers stop.
            // The hash covers the batch index, so a node that has every record may still have a
            // different hash than the whole log.
            let index = self.venue.nodes[at].counter(CounterId::AppliedIndex);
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
