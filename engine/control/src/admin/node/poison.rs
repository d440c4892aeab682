//! Skips a poison record: one at which all nodes hold, because applying it aborts the process.

use crate::admin::context::CommandContext;
use lockstep_admin_api::protocol::{CommandResult, Problem, ProblemCode};
use lockstep_pipeline::poison::skip_record;

fn refused(what: impl std::fmt::Display) -> Problem {
    Problem::new(ProblemCode::Refused, format!("{what}; nothing was done"))
}

impl CommandContext {
    /// This node must be holding at the record, and no other node may have applied it.
    pub(crate) async fn skip_poison(&mut self, sequence: u64, identity: &str) -> Result<CommandResult, Problem> {
        if self.status.held().map(|held| held.0) != Some(sequence) {
            return Err(refused(self.why_not_skippable(sequence)));
        }
        if self.cluster.is_some() {
            let held = self.status.held_index().map_or(u64::MAX, |index| index.0);
            let status = self.cluster_status().await?;
            let has = |state: Option<_>| state.is_some_and(|index| index >= held);
            let mut others = status.peer_reports.iter();
            let other = others.find(|other| has(other.state.map(|state| state.index)));
            if let Some(other) = other {
                let node = other.node;
                return Err(refused(format!(
                    "node {node} has applied record {sequence}: install its release on the other nodes, or, if a machine was at \
                     fault, remove `poison.record` from this node's journal directory and restart it"
                )));
            }
        }
        let record = skip_record(sequence, identity);
        Ok(self.apply(&[record], identity).await.into())
    }

    fn why_not_skippable(&self, sequence: u64) -> String {
        let applied = self.status.applied_sequence().0;
        match self.status.held() {
            _ if sequence <= applied => {
                format!("record {sequence} was applied, and later records depend on it")
            }
            Some(held) => format!("this node holds at record {held}, not at {sequence}"),
            None => format!("record {sequence} was never committed: the last one is {applied}"),
        }
    }
}
