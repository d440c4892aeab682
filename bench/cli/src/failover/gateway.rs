//! `--gateway` and `--event upgrade`: the clients stay connected to a gateway, and an event shows only as a slow
//! response.

use super::{POLL, Run, TIMEOUT};
use anyhow::{Result, ensure};
use lockstep_gateway_process::request_upgrade;
use lockstep_runtime::counters::CounterId;
use std::time::{Duration, Instant};

/// The time between two orders of all sessions together during an upgrade: 10,000 orders per second at most.
const UPGRADE_PACE: Duration = Duration::from_micros(100);

impl Run {
    /// As [`Run::change_leader`]. The response to an earlier order may be the old leader's, so it does not count.
    pub(super) fn change_leader_behind_gateway(&mut self) -> Result<()> {
        let leader = self.await_followed(None)?;
        let begun_ns = self.clients.begin();
        self.signal(leader)?;
        // Otherwise the result includes the wait until a session's next order is due: up to 500 ms with 1,000 sessions.
        self.clients.order_now();
        self.clients.await_responses(TIMEOUT)?;
        self.record_recovery(begun_ns, self.clients.recovered_ns().collect());
        let next = self.await_followed(Some(leader))?;
        self.restore(leader, next)
    }

    /// Trades until the gateway follows a node other than `except`, and returns its index.
    fn await_followed(&mut self, except: Option<usize>) -> Result<usize> {
        let until = Instant::now() + TIMEOUT;
        loop {
            let id = self.venue.gateway.counter(CounterId::GatewayLeaderId);
            let at = (0..self.venue.nodes.len()).find(|at| *at as u64 + 1 == id);
            if let Some(at) = at.filter(|at| Some(*at) != except) {
                return Ok(at);
            }
            ensure!(Instant::now() < until, "the gateway found no leader within {TIMEOUT:?}");
            self.clients.trade(POLL)?;
        }
    }

    /// The measurement includes the start of the new process, during which the old one still serves.
    pub(super) fn upgrade_gateway(&mut self, sessions: u32) -> Result<()> {
        self.clients.set_pace(UPGRADE_PACE * sessions);
        self.clients.await_responses(TIMEOUT)?;
        self.clients.begin();
        let config = self.venue.gateway.config.clone();
        let binary = self.venue.gateway.binary.clone();
        let timeout_ms = TIMEOUT.as_millis() as u32;
        let (upgraded, traded) = self.trade_during(|| request_upgrade(&config, binary, timeout_ms));
        let upgraded = upgraded?;
        traded?;
        self.clients.await_responses(TIMEOUT)?;
        self.handover.record(upgraded.pause_us * 1_000);
        let slowest_ns = self.clients.slowest_ns().max();
        self.slowest_response.record(slowest_ns.unwrap_or_default());
        Ok(())
    }
}
