//! Cluster-wide state: the leader, election safety, and convergence.

use super::World;
use crate::actors::client::SimClient;
use crate::invariant::{Invariant, Violation};
use crate::machine::{Machine, Role};
use lockstep_pipeline::status::Status;

impl World {
    pub(crate) fn is_cluster(&self) -> bool {
        self.machines[0].config.cluster.is_enabled()
    }

    /// The node that serves clients. A single node always leads.
    pub(crate) fn leader(&self) -> Option<usize> {
        let leads = |status: &Status| !self.is_cluster() || status.is_serving();
        let serves = |machine: &Machine| machine.node.as_ref().is_some_and(|n| leads(&n.status));
        // A leader of an abandoned history does not count.
        let history = self.sites.history;
        let mut machines = self.machines.iter();
        machines.position(|machine| machine.history == history && serves(machine))
    }

    /// Election safety: checks that no two nodes ever lead in the same term of a history.
    pub(super) fn check_leaders(&mut self) -> Result<(), Violation> {
        for (at, machine) in self.machines.iter().enumerate() {
            let Some(term) = machine.node.as_ref().and_then(|node| node.status.leading()) else {
                continue;
            };
            // A node that is being promoted leads itself, and its history is not yet known.
            if self.is_promoted(at) {
                continue;
            }
            let first = *self.leaders.entry((machine.history, term.0)).or_insert(at);
            if first != at {
                let what = format!("nodes {first} and {at} both lead in term {}", term.0);
                return Err(Violation::new(Invariant::TotalOrder, what));
            }
        }
        Ok(())
    }

    /// Whether all nodes have applied the whole log, and every client has received everything that follows from it.
    pub(super) fn has_converged(&self) -> bool {
        let last = self.auditor.index();
        let has_applied_all = |machine: &Machine| {
            let node = machine.node.as_ref();
            node.is_some_and(|node| node.status.applied().index.0 == last)
        };
        let has_everything = |client: &SimClient| {
            let sent = self.auditor.sent(client.session_name(), client.session);
            client.trader.history().next_number() == sent + 1
        };
        let mut nodes = self.machines.iter().filter(|m| m.role != Role::Free);
        nodes.all(has_applied_all) && self.clients.iter().all(has_everything)
    }
}
