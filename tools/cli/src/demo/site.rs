//! The second part of `lockstep demo --cluster`: all nodes of the primary site are killed, the
//! standby at another site is force-promoted, and the cluster then fails back.

use super::cluster::ClusterDemo;
use super::output::{log_line, print_line};
use super::{DemoError, TIMEOUT};
use lockstep_bench::preset::wait_for;
use lockstep_runtime::counters::CounterId;
use lockstep_venue_runner::child::WithDeadline;
use lockstep_venue_runner::standby;
use serde_json::Value;
use std::path::Path;
use std::process;
use std::time::Instant;

impl ClusterDemo {
    pub(super) fn fail_site(&mut self, binary: &Path) -> Result<(), DemoError> {
        let site_of_leader = self.venue.nodes.len();
        let standby = self.add_standby()?;
        print_line(&format!("2. Added node {} as a standby for a second site, and let it catch up.", standby + 1));
        self.trade(self.load / 5)?;
        self.flow.drain(TIMEOUT).map_err(DemoError::of_clients)?;
        let old = self.find_leader()?;
        self.venue.await_converged()?;
        let before = self.flow.totals().disconnects;
        let mut operator = self.venue.nodes[standby].admin()?;
        (0..site_of_leader).try_for_each(|at| self.venue.nodes[at].kill())?;
        // The standby refuses until it has detected the failure.
        let (started, view) = wait_for("the promotion", || {
            let started = Instant::now();
            Some((started, standby::promote(&mut operator).transpose()?))
        })?;
        let sequence = view?.sequence + 1;
        let down = self.flow.wait_down(TIMEOUT);
        down.map_err(DemoError::of_clients)?;
        let disconnects = self.flow.totals().disconnects - before;
        self.connect()?;
        log_line(&format!("promoted at record {sequence}"));
        print_line("3. Killed all three nodes of the first site, and promoted the standby.");
        print_line(&format!(
            "   The {disconnects} clients had to log in again, and were back after {} ms.",
            started.elapsed().as_millis()
        ));
        print_line("   Their count of acknowledgements starts again from zero.");
        self.trade(self.load / 5)?;
        self.check_loss(binary, old, standby)?;
        self.fail_back(standby)
    }

    /// Adds a standby, and waits until the gateway has learned of it. Returns its index.
    fn add_standby(&mut self) -> Result<usize, DemoError> {
        let at = self.venue.add_standby()?;
        let running = self.venue.running().count() as u64;
        Ok(wait_for("the gateway's connection to the standby", || {
            (self.venue.gateway.counter(CounterId::GatewayNodesConnected) == running).then_some(at)
        })?)
    }

    /// Checks that the new site has everything that the old site acknowledged, since the standby had caught up.
    fn check_loss(&self, binary: &Path, old: usize, new: usize) -> Result<(), DemoError> {
        let data = |at: usize| self.venue.nodes[at].data();
        let mut loss = process::Command::new(binary);
        loss.args(["cluster", "loss", "--json"]).arg(data(old));
        let output = loss.arg("--new").arg(data(new)).output_in_time();
        let output =
            output.map_err(|error| DemoError::Directory { what: "cannot run", path: binary.to_owned(), error })?;
        let text = String::from_utf8_lossy(&output.stdout);
        if !output.status.success() {
            let output = String::from_utf8_lossy(&output.stderr).into_owned();
            return Err(DemoError::Command { arguments: "cluster loss".to_owned(), output });
        }
        log_line(&format!("$ lockstep cluster loss --json\n{text}"));
        let totals: Option<Value> = text.lines().last().and_then(|line| serde_json::from_str(line).ok());
        if totals.is_none_or(|totals| totals["messages"] != 0) {
            return Err(DemoError::LostWithSite);
        }
        print_line("   A comparison of the two sites' journals shows that no order was lost.");
        Ok(())
    }

    /// Failback: a new node at the first site syncs the log, and the cluster switches over to it.
    fn fail_back(&mut self, standby: usize) -> Result<(), DemoError> {
        let back = self.add_standby()?;
        self.trade(self.load / 5)?;
        self.flow.drain(TIMEOUT).map_err(DemoError::of_clients)?;
        let mut operator = self.venue.nodes[standby].admin()?;
        let before = self.flow.totals().disconnects;
        let moved = standby::switch(&mut operator, back as u64 + 1)?;
        self.trade(self.load / 5)?;
        self.check_connected(before)?;
        print_line(&format!("4. Added node {} at the first site, and switched back to it.", back + 1));
        print_line(&format!("   The switch took {} ms, and no client was disconnected.", moved.after_ms));
        Ok(())
    }
}
