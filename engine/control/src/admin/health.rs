//! The periodic health check of a cluster node in any role: its disks, and whether clients are served.

use super::context::CommandContext;
use lockstep_core::StateMachine;
use lockstep_runtime::agent::Now;
use std::time::Duration;

/// Interval between engine queries.
const PERIOD: Duration = Duration::from_secs(1);

impl CommandContext {
    /// Checks the disks and whether a leader serves clients. May be called often: it queries the
    /// engine once a second.
    pub async fn check_health(&mut self, now: Now) {
        let now_ns = now.monotonic_ns;
        let serves = self.status.is_serving();
        let Some(monitor) = &mut self.monitor else {
            return;
        };
        let is_due = now_ns >= monitor.next_ns;
        if is_due {
            monitor.next_ns = now_ns + PERIOD.as_nanos() as u64;
            let query = self.queries.ask(None, |machine: &StateMachine, result| {
                *result = Some(machine.handover().term);
            });
            if let Some(served) = query.await.flatten() {
                monitor.served_term = served.0;
            }
        }
        let leader_term = self.status.leader_history.leader_term();
        if serves || (leader_term != 0 && leader_term == monitor.served_term) {
            self.status.leader_history.set_served(now_ns);
        }
        self.status.set_disk_full(self.space.is_nearly_full());
        if is_due && serves {
            // Reports that cannot be written now are retried at the next check.
            self.report_members().await;
        }
    }

    /// Warns of low disk space while another node is leader. Returns the time until the next check.
    pub fn check_disks(&mut self, now: Now) -> Duration {
        self.space.check_as_follower(now, self.platform.wall_ns());
        PERIOD
    }
}
