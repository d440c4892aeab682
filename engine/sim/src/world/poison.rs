//! The operator skips poison records.

use super::World;
use crate::invariant::{Invariant, Violation};
use lockstep_admin_api::protocol::{Command, SkipPoison};
use lockstep_config::JOURNAL_DIRECTORY;
use lockstep_journal::storage::Storage;
use lockstep_pipeline::poison::read_poison;
use lockstep_storage::recovery::skip_while_stopped;

impl World {
    /// In a cluster, the operator sends the skip to the leader.
    pub(super) fn skip_poison_record(&mut self) {
        if self.operator.is_skipping() {
            return;
        }
        let leading = self.machines.iter().filter_map(|m| m.node.as_ref());
        let mut leading = leading.filter(|node| node.status.leading().is_some());
        let held = leading.find_map(|node| Some((&node.commands, node.status.held()?.0)));
        if let Some((commands, sequence)) = held {
            let command = Command::SkipPoison(SkipPoison { sequence });
            self.operator.give(commands, command, &self.trace);
        }
    }

    /// A single node does not start with a poison record, so the skip is written to its journal
    /// offline.
    pub(super) fn skip_while_stopped(&mut self, at: usize) -> Result<(), Violation> {
        if self.is_cluster() {
            return Ok(());
        }
        let failed = |what: String| Violation::new(Invariant::ExpectedExit, what);
        let journal = self.machines[at].disk.inner().open_directory(JOURNAL_DIRECTORY);
        let journal = journal.map_err(|e| failed(e.to_string()))?;
        let poison = read_poison(&journal).map_err(|e| failed(e.to_string()))?;
        let Some(poison) = poison else {
            return Err(failed("the node reported a poison record but wrote no poison file".to_owned()));
        };
        self.trace.note(format_args!("the operator skips record {}", poison.sequence));
        skip_while_stopped(&journal, poison.sequence, "simulator").map_err(|fatal| failed(fatal.message))
    }
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use super::*;
    use crate::machine::Machine;
    use crate::plan::scenario::Scenario;
    use crate::trace::Trace;

    /// Regression: a node was stopped while it was held at a poison record. Such a node reports no
    /// final state, by design, and the simulator took that for a violation.
    #[test]
    fn a_node_that_waits_before_a_poison_record_may_be_stopped() {
        let scenario = Scenario::named("poison").unwrap();
        let mut world = World::new(1, scenario, &[], &Trace::default()).unwrap();
        world.clients[0].poison();
        let is_held = |m: &Machine| m.node.as_ref().is_some_and(|n| n.status.held().is_some());
        let at = loop {
            if let Some(at) = world.machines.iter().position(is_held) {
                break at;
            }
            assert!(world.now_ns < 30_000_000_000, "no node reached the record");
            world.step().unwrap();
            world.make_requests();
        };
        world.stop(at);
        world.end().unwrap();
    }
}
