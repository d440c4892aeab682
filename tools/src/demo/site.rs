//! The second part of `lockstep demo --cluster`: all nodes of a site are killed, the standby of another site goes on alone, and the
//! first site comes back.

use super::cluster::ClusterDemo;
use super::{DemoError, PATIENCE, SESSIONS, say};
use lockstep_testkit::child::WithDeadline;
use lockstep_testkit::standby::{self, StandbyError};
use std::path::Path;
use std::process;
use std::time::{Duration, Instant};

/// Between two demands, while the standby has not noticed the loss.
const PAUSE: Duration = Duration::from_millis(5);

impl ClusterDemo {
    pub(super) fn lose_the_site(&mut self, binary: &Path) -> Result<(), DemoError> {
        let site_of_leader = self.group.nodes.len();
        let standby = standby::add(&mut self.group, self.leader, site_of_leader + 1, true)?;
        say(&format!(
            "node {} joins as the standby of another site: it has every order, and no vote",
            standby + 1
        ));
        self.trade(self.load / 5)?;
        self.flow.settle(PATIENCE).map_err(DemoError::of_clients)?;
        standby::await_caught_up(&self.group, self.leader, standby)?;
        let old = self.leader;
        let mut operator = standby::operator(&self.group, standby)?;
        (0..site_of_leader).try_for_each(|at| self.group.kill(at))?;
        self.flow
            .wait_down(PATIENCE)
            .map_err(DemoError::of_clients)?;
        let until = Instant::now() + PATIENCE;
        let (begun, view) = loop {
            let begun = Instant::now();
            if let Some(view) = standby::promote(&mut operator)? {
                break (begun, view);
            }
            if begun >= until {
                return Err(StandbyError::Timeout {
                    what: "the promotion",
                }
                .into());
            }
            std::thread::sleep(PAUSE);
        };
        self.find_leader()?;
        say(&format!(
            "  SIGKILL to all nodes of the first site. `lockstep cluster promote --force` on node {}: it goes on alone from record {}, and \
             after {} ms all {SESSIONS} sessions trade again",
            standby + 1,
            view.sequence + 1,
            begun.elapsed().as_millis()
        ));
        self.trade(self.load / 5)?;
        self.show_loss(binary, old, standby)?;
        self.come_back(standby)
    }

    /// What the old site had told its clients and the new one does not know.
    fn show_loss(&self, binary: &Path, old: usize, new: usize) -> Result<(), DemoError> {
        let data = |at: usize| self.group.nodes[at].folder.data();
        let mut loss = process::Command::new(binary);
        loss.args(["cluster", "loss"]).arg(data(old));
        let output = loss.arg("--new").arg(data(new)).output_in_time();
        let output = output.map_err(|error| DemoError::Folder {
            what: "cannot run",
            path: binary.to_owned(),
            error,
        })?;
        let text = String::from_utf8_lossy(&output.stdout);
        if !output.status.success() {
            let why = String::from_utf8_lossy(&output.stderr).into_owned();
            return Err(DemoError::Feature(why));
        }
        say(&format!(
            "  `lockstep cluster loss`: {}",
            text.lines().last().unwrap_or_default()
        ));
        Ok(())
    }

    /// A new machine at the first site gets the log, and the group moves there.
    fn come_back(&mut self, standby: usize) -> Result<(), DemoError> {
        let back = standby::add(&mut self.group, standby, standby + 2, true)?;
        self.trade(self.load / 5)?;
        self.flow.settle(PATIENCE).map_err(DemoError::of_clients)?;
        let mut operator = standby::operator(&self.group, standby)?;
        let moved = standby::switch(&mut operator, back as u64 + 1)?;
        self.flow
            .wait_down(PATIENCE)
            .map_err(DemoError::of_clients)?;
        self.find_leader()?;
        say(&format!(
            "  the first site is back with node {}. `lockstep cluster switch-site {0}`: it leads after {} ms, and nothing is lost",
            back + 1,
            moved.after_ms
        ));
        self.trade(self.load / 5)
    }
}
