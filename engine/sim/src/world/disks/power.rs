//! A power failure of all hosts under load, in which every disk keeps its synced writes.
//!
//! Nothing is damaged, so the checks need not look at the disks: a quorum that returns must trade again, by itself and
//! on the same timeline. The auditor and the clients check that nothing is lost.

use crate::checks::survey::Survey;
use crate::invariant::{Invariant, Violation};
use crate::machine::Machine;
use crate::plan::fault::FaultKind;
use crate::random::Random;
use crate::world::World;
use std::time::Duration;

/// After `cluster.peer_wait` from the last boot, the venue has this long to serve again.
const RECOVERY_NS: u64 = 5_000_000_000;
/// Distant voters get this many round trips more, which one successful election can take: a timeout of up to six, the
/// PreVote, the vote, the search for the end of the follower's log, and the first commit.
const ELECTION_ROUND_TRIPS: u64 = 10;
/// The most steps for which the failure waits until a disk has a write in flight.
const STEPS_MAX: u32 = 200;

impl World {
    /// Cuts the power of all hosts of a healthy venue, and fails unless it trades again in time.
    pub(crate) fn fail_power(&mut self, random: &mut Random) -> Result<(), Violation> {
        let is_up = |machine: &Machine| machine.node.is_some();
        if self.leader().is_none() || !self.machines.iter().all(is_up) || !self.clients.iter().any(|it| it.is_ready()) {
            return Ok(());
        }
        self.load_disks(random)?;
        let committed = self.last_committed();
        for at in 0..self.machines.len() {
            self.cut_power(at)?;
        }
        self.trace.count_fault(FaultKind::PowerFailure);
        let dead = if self.has_dead_hosts { Some(random.below(self.machines.len() as u64) as usize) } else { None };
        let returning = self.others(dead.as_slice());
        if returning.iter().any(|at| Survey::of_disk(self.machines[*at].disk.inner()).has_invalid_bytes()) {
            self.trace.count_fault(FaultKind::TornWrite);
        }
        let boot_ns = *self.start_ns.iter().max().expect("there is a host");
        if let Some(dead) = dead {
            self.trace.note(format_args!("host {dead} stays off"));
            self.trace.count_fault(FaultKind::DeadHost);
            self.start_ns[dead] = u64::MAX;
        }
        let peer_wait_ns = self.machines[0].config.cluster.peer_wait_ms * 1_000_000;
        let election_ns = ELECTION_ROUND_TRIPS * self.distance.round_trip_ns();
        self.await_trading(committed, boot_ns + peer_wait_ns + RECOVERY_NS + election_ns)?;
        if let Some(dead) = dead {
            self.start_ns[dead] = self.now_ns;
        }
        Ok(())
    }

    /// Sends bursts of requests, so that writes have several sectors and several batches.
    fn load_disks(&mut self, random: &mut Random) -> Result<(), Violation> {
        let until_ns = self.now_ns + random.around(Duration::from_micros(700));
        for _ in 0..STEPS_MAX {
            for _ in 0..*random.pick(&[1, 1, 3, 12]) {
                let at = random.below(self.clients.len() as u64) as usize;
                self.clients[at].act(self.now_ns, &self.trace);
            }
            self.step()?;
            if self.now_ns >= until_ns && self.machines.iter().any(|it| it.disk.inner().has_pending_operations()) {
                break;
            }
        }
        Ok(())
    }

    /// Waits until a batch after `committed` is committed, in a venue that takes orders.
    fn await_trading(&mut self, committed: u64, until_ns: u64) -> Result<(), Violation> {
        loop {
            self.step()?;
            if let Some(at) = self.suspended_leader() {
                let what = format!("node {at} suspends trading, although every disk has kept its synced writes");
                return Err(Violation::new(Invariant::DataLoss, what));
            }
            let leader = self.leader().and_then(|at| self.machines[at].node.as_ref());
            if leader.is_some_and(|node| node.status.applied().index.0 > committed) {
                return Ok(());
            }
            if self.now_ns > until_ns {
                let what = "a quorum has returned with all its synced writes, but no node serves";
                return Err(Violation::new(Invariant::Liveness, what));
            }
        }
    }
}
