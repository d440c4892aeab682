//! The second part of `lockstep demo --cluster`: all nodes of the primary site are killed, the
//! standby at another site is force-promoted, and the cluster then fails back.

use super::cluster::ClusterDemo;
use super::{DemoError, SESSIONS, TIMEOUT, print_line};
use lockstep_testkit::child::WithDeadline;
use lockstep_testkit::standby::{self, StandbyError};
use std::path::Path;
use std::process;
use std::time::{Duration, Instant};

/// Retry interval for the promotion, until the standby has detected the failure.
const PAUSE: Duration = Duration::from_millis(5);

impl ClusterDemo {
    pub(super) fn fail_site(&mut self, binary: &Path) -> Result<(), DemoError> {
        let site_of_leader = self.cluster.nodes.len();
        let standby = standby::add(&mut self.cluster, self.leader, site_of_leader + 1, true)?;
        print_line(&format!(
            "node {} joins as a standby at a second site: it replicates every order but does not vote",
            standby + 1
        ));
        self.trade(self.load / 5)?;
        self.flow.settle(TIMEOUT).map_err(DemoError::of_clients)?;
        standby::await_caught_up(&self.cluster, self.leader, standby)?;
        let old = self.leader;
        let mut operator = standby::operator(&self.cluster, standby)?;
        (0..site_of_leader).try_for_each(|at| self.cluster.kill(at))?;
        self.flow
            .wait_down(TIMEOUT)
            .map_err(DemoError::of_clients)?;
        let until = Instant::now() + TIMEOUT;
        let (started, view) = loop {
            let started = Instant::now();
            if let Some(view) = standby::promote(&mut operator)? {
                break (started, view);
            }
            if started >= until {
                return Err(StandbyError::Timeout {
                    what: "the promotion",
                }
                .into());
            }
            std::thread::sleep(PAUSE);
        };
        self.find_leader()?;
        print_line(&format!(
            "  SIGKILL to all nodes of the first site. `lockstep cluster promote --force` on node {}: promoted at record {}; \
             all {SESSIONS} sessions resumed after {} ms",
            standby + 1,
            view.sequence + 1,
            started.elapsed().as_millis()
        ));
        self.trade(self.load / 5)?;
        self.show_loss(binary, old, standby)?;
        self.fail_back(standby)
    }

    /// Prints what the old site acknowledged and the new site never received.
    fn show_loss(&self, binary: &Path, old: usize, new: usize) -> Result<(), DemoError> {
        let data = |at: usize| self.cluster.nodes[at].directory.data();
        let mut loss = process::Command::new(binary);
        loss.args(["cluster", "loss"]).arg(data(old));
        let output = loss.arg("--new").arg(data(new)).output_in_time();
        let output = output.map_err(|error| DemoError::Directory {
            what: "cannot run",
            path: binary.to_owned(),
            error,
        })?;
        let text = String::from_utf8_lossy(&output.stdout);
        if !output.status.success() {
            let why = String::from_utf8_lossy(&output.stderr).into_owned();
            return Err(DemoError::Feature(why));
        }
        print_line(&format!(
            "  `lockstep cluster loss`: {}",
            text.lines().last().unwrap_or_default()
        ));
        Ok(())
    }

    /// Failback: a new node at the first site syncs the log, and the cluster switches over to it.
    fn fail_back(&mut self, standby: usize) -> Result<(), DemoError> {
        let back = standby::add(&mut self.cluster, standby, standby + 2, true)?;
        self.trade(self.load / 5)?;
        self.flow.settle(TIMEOUT).map_err(DemoError::of_clients)?;
        let mut operator = standby::operator(&self.cluster, standby)?;
        let moved = standby::switch(&mut operator, back as u64 + 1)?;
        self.flow
            .wait_down(TIMEOUT)
            .map_err(DemoError::of_clients)?;
        self.find_leader()?;
        print_line(&format!(
            "  failback to node {} at the first site. `lockstep cluster switch-site {0}`: it is the leader after {} ms, without data loss",
            back + 1,
            moved.after_ms
        ));
        self.trade(self.load / 5)
    }
}
