//! `--event promote`: a single-node site is lost, and the standby at another site is
//! force-promoted. The new leader then gets its own standby for the next round.

use super::{CALM_MS, Run, TIMEOUT};
use anyhow::{Result, bail};
use lockstep_bench::runner::file_error;
use lockstep_venue_runner::standby;
use std::time::{Duration, Instant};

/// Long enough for in-flight responses to arrive.
const STABILIZATION_TIME: Duration = Duration::from_millis(50);
/// Interval between promotion requests while the standby has not yet detected the loss.
const PAUSE: Duration = Duration::from_millis(5);

impl Run {
    /// Adds a standby, kills the leader, and promotes the standby. Returns the standby's index. The
    /// clock starts at the promotion command.
    pub(super) fn lose_site(&mut self, leader: usize, number: u32) -> Result<usize> {
        let standby = self.venue.add_standby()?;
        let nodes = [leader, standby].map(|at| self.venue.nodes[at].address);
        self.clients.set_nodes(nodes.to_vec());
        self.clients.begin();
        let calm = CALM_MS + u64::from(number) * 37 % 100;
        self.clients.trade(Duration::from_millis(calm))?;
        // Without `--accept-loss`, a standby that lags is not promoted.
        std::thread::sleep(STABILIZATION_TIME);
        self.venue.await_converged()?;
        let mut operator = self.venue.nodes[standby].admin()?;
        self.venue.nodes[leader].kill()?;
        let until = Instant::now() + TIMEOUT;
        let begun_ns = loop {
            // The clients keep trying to reconnect.
            self.clients.trade(PAUSE)?;
            let begun_ns = self.clients.now_ns();
            if standby::promote(&mut operator)?.is_some() {
                break begun_ns;
            }
            if Instant::now() > until {
                bail!("node {} could not be promoted within {TIMEOUT:?}", standby + 1);
            }
        };
        self.clients.await_leader("after the promotion", Some(0), TIMEOUT)?;
        self.record_recovery(begun_ns, self.clients.first_ack_ns().collect());
        // Otherwise the lost sites would fill the memory and the disk.
        let lost = &mut self.venue.nodes[leader];
        lost.discard();
        std::fs::remove_dir_all(lost.data()).map_err(file_error(&lost.data()))?;
        Ok(standby)
    }
}
