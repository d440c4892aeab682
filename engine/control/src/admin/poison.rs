//! Takes a record out of the log before which the engines of all nodes wait, because applying it aborts the process.

use super::context::CommandContext;
use lockstep_api::admin::protocol::{CommandResult, Problem, ProblemCode};
use lockstep_pipeline::poison::skip_record;

fn refused(what: impl std::fmt::Display) -> Problem {
    Problem::new(ProblemCode::Refused, format!("{what}; nothing was done"))
}

impl CommandContext {
    /// The record must be the one before which this node waits, and no other node may have applied it.
    pub(super) async fn skip_poison(
        &mut self,
        sequence: u64,
        identity: &str,
    ) -> Result<CommandResult, Problem> {
        if self.status.held().map(|held| held.0) != Some(sequence) {
            return Err(refused(self.why_not(sequence)));
        }
        if self.group.is_some() {
            let held = self.status.held_index().map_or(u64::MAX, |index| index.0);
            let status = self.cluster_status().await?;
            let has = |state: Option<_>| state.is_some_and(|index| index >= held);
            let mut others = status.peer_reports.iter();
            let other = others.find(|other| has(other.state.map(|state| state.index)));
            if let Some(other) = other {
                let node = other.node;
                return Err(refused(format!(
                    "node {node} has applied record {sequence}: install its release on the other nodes, or, if a machine was at \
                     fault, remove `poison.record` from the journal folder of this one and start it again"
                )));
            }
        }
        let record = skip_record(sequence, identity);
        Ok(self.apply(&[record], identity).await.into())
    }

    fn why_not(&self, sequence: u64) -> String {
        let applied = self.status.applied_sequence().0;
        match self.status.held() {
            _ if sequence <= applied => {
                format!("record {sequence} was applied, and what followed depends on it")
            }
            Some(held) => format!("this node waits before record {held}, not before {sequence}"),
            None => format!("record {sequence} was never committed: the last one is {applied}"),
        }
    }
}
