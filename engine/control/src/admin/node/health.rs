//! The periodic health check of a cluster node in any role: its disks, its client interface, and whether clients are
//! served.

use crate::admin::context::CommandContext;
use lockstep_cluster::BuildVersion;
use lockstep_core::{MEMBERS_MAX, StateMachine, state_bytes_required};
use lockstep_record::Term;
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
            let empty = (Term(0), 0, Vec::with_capacity(MEMBERS_MAX));
            let query = self.queries.ask(empty, |machine: &StateMachine, (served, bytes, releases)| {
                *served = machine.leader_state().term;
                *bytes = state_bytes_required(&machine.bounds(), &machine.risk_bounds());
                let reported = machine.members().iter().filter(|it| it.since.sequence.0 != 0);
                releases.extend(reported.map(|it| (it.report.node, BuildVersion(it.report.release))));
            });
            if let Some(found) = query.await {
                (monitor.served_term, monitor.state_bytes, monitor.releases) = found;
            }
        }
        let leader_term = self.status.leader_history.leader_term();
        if serves || (leader_term != Term(0) && leader_term == monitor.served_term) {
            self.status.leader_history.set_served(now_ns);
        }
        self.status.set_disk_full(self.space.is_nearly_full());
        if is_due {
            self.check_client_interface();
        }
        if is_due && serves {
            // Reports that cannot be written now are retried at the next check.
            self.report_members().await;
        }
    }

    /// If the interfaces cannot be listed, the last result stays.
    fn check_client_interface(&mut self) {
        let Some(monitor) = &mut self.monitor else {
            return;
        };
        let listed = self.platform.interfaces();
        let has_warned = std::mem::replace(&mut monitor.has_no_interfaces, listed.is_err());
        let interfaces = match listed {
            Ok(interfaces) => interfaces,
            Err(_) if has_warned => return,
            Err(error) => {
                return tracing::warn!(%error, "cluster: cannot list the network interfaces, so a loss of the client interface is not detected");
            }
        };
        let advertised = self.status.client_ips().clone();
        let checked = monitor.client_interface.check(&self.config.network, &advertised, &interfaces);
        match (self.status.set_client_interface_down(checked.is_err()), checked) {
            (false, Err(why)) => tracing::warn!("cluster: clients cannot reach this node: {why}"),
            (true, Ok(())) => tracing::info!("cluster: the client interface is up again"),
            _ => {}
        }
    }

    /// Warns of low disk space while another node is leader. Returns the time until the next check.
    pub fn check_disks(&mut self, now: Now) -> Duration {
        self.space.check_as_follower(now, self.platform.wall_ns());
        PERIOD
    }
}
