//! The second part of `lockstep demo --cluster`: all nodes of the primary site are killed, the
//! standby at another site is force-promoted, and the cluster then fails back.

use super::cluster::{ClusterDemo, wait_for};
use super::{DemoError, TIMEOUT, print_line};
use lockstep_runtime::counters::CounterId;
use lockstep_testkit::child::WithDeadline;
use lockstep_testkit::standby;
use std::path::Path;
use std::process;
use std::time::Instant;

impl ClusterDemo {
    pub(super) fn fail_site(&mut self, binary: &Path) -> Result<(), DemoError> {
        let site_of_leader = self.cluster.nodes.len();
        let standby = self.add_standby(site_of_leader + 1)?;
        print_line(&format!(
            "node {} joins as a standby at a second site: it replicates every order but does not vote",
            standby + 1
        ));
        self.trade(self.load / 5)?;
        self.flow.drain(TIMEOUT).map_err(DemoError::of_clients)?;
        standby::await_caught_up(&self.cluster, self.leader, standby)?;
        let old = self.leader;
        let before = self.flow.totals().disconnects;
        let mut operator = standby::operator(&self.cluster, standby)?;
        (0..site_of_leader).try_for_each(|at| self.cluster.kill(at))?;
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
        print_line(&format!(
            "  SIGKILL to all nodes of the first site. `lockstep cluster promote --force --enable-venue` on node {}: promoted at record {sequence}\n  \
             {disconnects} disconnects, on purpose, because a forced promotion may lose orders; all sessions traded again after {} ms\n  \
             the streams begin again, and so do the counts",
            standby + 1,
            started.elapsed().as_millis()
        ));
        self.trade(self.load / 5)?;
        self.show_loss(binary, old, standby)?;
        self.fail_back(standby)
    }

    /// Adds a standby with this id, and waits until the gateway has learned of it. Returns its index.
    fn add_standby(&mut self, node: usize) -> Result<usize, DemoError> {
        let leader = self.find_leader()?;
        let at = standby::add(&mut self.cluster, leader, node, true)?;
        self.gateway.authorize(&self.cluster.nodes[at].directory)?;
        let running = self.cluster.addresses().len() as u64;
        wait_for("the gateway's connection to the standby", || {
            (self.gateway.counter(CounterId::GatewayNodesConnected) == running).then_some(at)
        })
    }

    /// Prints what the old site acknowledged and the new site never received.
    fn show_loss(&self, binary: &Path, old: usize, new: usize) -> Result<(), DemoError> {
        let data = |at: usize| self.cluster.nodes[at].directory.data();
        let mut loss = process::Command::new(binary);
        loss.args(["cluster", "loss"]).arg(data(old));
        let output = loss.arg("--new").arg(data(new)).output_in_time();
        let output =
            output.map_err(|error| DemoError::Directory { what: "cannot run", path: binary.to_owned(), error })?;
        let text = String::from_utf8_lossy(&output.stdout);
        if !output.status.success() {
            let output = String::from_utf8_lossy(&output.stderr).into_owned();
            return Err(DemoError::Command { arguments: "cluster loss".to_owned(), output });
        }
        print_line(&format!("  `lockstep cluster loss`: {}", text.lines().last().unwrap_or_default()));
        Ok(())
    }

    /// Failback: a new node at the first site syncs the log, and the cluster switches over to it.
    fn fail_back(&mut self, standby: usize) -> Result<(), DemoError> {
        let back = self.add_standby(standby + 2)?;
        self.trade(self.load / 5)?;
        self.flow.drain(TIMEOUT).map_err(DemoError::of_clients)?;
        let mut operator = standby::operator(&self.cluster, standby)?;
        let before = self.flow.totals().disconnects;
        let moved = standby::switch(&mut operator, back as u64 + 1)?;
        self.trade(self.load / 5)?;
        let disconnects = self.count_disconnects(before)?;
        print_line(&format!(
            "  failback to node {} at the first site. `lockstep cluster switch-site {0}`: it is the leader after {} ms, without data loss and with {disconnects} disconnects",
            back + 1,
            moved.after_ms
        ));
        Ok(())
    }
}
