//! The periodic health check of a cluster node in any role: its disks, and whether clients are served.

use super::context::CommandContext;
use lockstep_core::StateMachine;
use lockstep_runtime::agent::Now;
use std::time::Duration;

/// Between two questions to the engine.
const PERIOD: Duration = Duration::from_secs(1);

impl CommandContext {
    /// Watches disk and leader. Call it often: it asks the engine once a second.
    pub async fn watch_group(&mut self, now: Now) {
        let now_ns = now.monotonic_ns;
        let serves = self.status.is_serving();
        let Some(watch) = &mut self.watch else {
            return;
        };
        let is_due = now_ns >= watch.next_ns;
        if is_due {
            watch.next_ns = now_ns + PERIOD.as_nanos() as u64;
            let asked = self.queries.ask(None, |machine: &StateMachine, answer| {
                *answer = Some(machine.handover().term);
            });
            if let Some(served) = asked.await.flatten() {
                watch.served_term = served.0;
            }
        }
        let leader_term = self.status.leader_history.leader_term();
        if serves || (leader_term != 0 && leader_term == watch.served_term) {
            self.status.leader_history.set_served(now_ns);
        }
        self.status.set_disk_full(self.space.is_nearly_full());
        if is_due && serves {
            // What could not be written now comes with the next look.
            self.report_members().await;
        }
    }

    /// Warns of a disk that fills up while another node leads. Returns the time until the next look.
    pub fn watch_disks(&mut self, now: Now) -> Duration {
        self.space.watch(now, self.platform.wall_ns());
        PERIOD
    }
}
