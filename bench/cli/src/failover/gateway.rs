//! `--gateway` and `--event upgrade`: the clients stay connected to a gateway, and an event shows only as a slow
//! response.

use super::{POLL, Run, TIMEOUT};
use anyhow::{Result, ensure};
use lockstep_gateway_process::request_upgrade;
use lockstep_harness::process::VenueProcess;
use lockstep_runtime::counters::CounterId;
use lockstep_runtime::process::signals;
use lockstep_testkit::cluster::Cluster;
use lockstep_testkit::gateway::GatewayDir;
use std::path::Path;
use std::time::{Duration, Instant};

/// The time between two orders of all sessions together during an upgrade: 10,000 orders per second at most.
const UPGRADE_PACE: Duration = Duration::from_micros(100);

pub(super) struct Gateway {
    /// Dropping it waits for all successors, because they inherit its standard output.
    _first: VenueProcess,
    successor: Option<u32>,
    pub directory: GatewayDir,
}

impl Gateway {
    /// Call it before the nodes start, so that they know its key at once.
    pub fn start(binary: &Path, path: &Path, cluster: &Cluster) -> Result<Self> {
        let directory = GatewayDir::for_cluster(&path.join("gateway"), cluster, "")?;
        Ok(Self { _first: directory.start(binary)?, successor: None, directory })
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        if let Some(pid) = self.successor {
            let _ = signals::kill(pid);
        }
    }
}

impl Run {
    /// As [`Run::change_leader`]. The response to an earlier order may be the old leader's, so it does not count.
    pub(super) fn change_leader_behind(&mut self, gateway: &Gateway) -> Result<usize> {
        let leader = self.await_followed(gateway, None)?;
        let begun_ns = self.clients.begin();
        self.signal(leader)?;
        // Otherwise the result includes the wait until a session's next order is due: up to 500 ms with 1,000 sessions.
        self.clients.order_now();
        self.clients.await_responses(TIMEOUT)?;
        self.record_recovery(begun_ns, self.clients.recovered_ns().collect());
        let next = self.await_followed(gateway, Some(leader))?;
        self.restore(leader, next)?;
        Ok(next)
    }

    /// Trades until the gateway follows a node other than `except`, and returns its index.
    fn await_followed(&mut self, gateway: &Gateway, except: Option<usize>) -> Result<usize> {
        let until = Instant::now() + TIMEOUT;
        loop {
            let id = gateway.directory.counter(CounterId::GatewayLeaderId);
            let at = (0..self.cluster.nodes.len()).find(|at| *at as u64 + 1 == id);
            if let Some(at) = at.filter(|at| Some(*at) != except) {
                return Ok(at);
            }
            ensure!(Instant::now() < until, "the gateway found no leader within {TIMEOUT:?}");
            self.clients.trade(POLL)?;
        }
    }

    /// The measurement includes the start of the new process, during which the old one still serves.
    pub(super) fn upgrade(&mut self, gateway: &mut Gateway, binary: &Path) -> Result<()> {
        let sessions = self.cluster.nodes[0].directory.plan.sessions;
        self.clients.set_pace(UPGRADE_PACE * sessions);
        self.clients.await_responses(TIMEOUT)?;
        self.clients.begin();
        let config = gateway.directory.config();
        let timeout_ms = TIMEOUT.as_millis() as u32;
        let (upgraded, traded) = self.trade_during(|| request_upgrade(&config, binary.to_owned(), timeout_ms));
        let upgraded = upgraded?;
        gateway.successor = Some(upgraded.pid);
        traded?;
        self.clients.await_responses(TIMEOUT)?;
        self.handover.record(upgraded.pause_us * 1_000);
        let slowest_ns = self.clients.slowest_ns().max();
        self.slowest_response.record(slowest_ns.unwrap_or_default());
        Ok(())
    }
}
