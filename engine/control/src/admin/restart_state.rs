//! What the control worker keeps for the commands in `restart` and `upgrade`.

use lockstep_api::admin::protocol::{ReportUpgrade, RestartNode, RestartView};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Replaces the node's process. Only `lockstep serve` has one. No method blocks.
pub trait Restarter: std::fmt::Debug + Send + Sync {
    /// Begins a restart. The error is the reason why it is refused.
    fn begin(&self, request: &RestartNode, identity: &str) -> Result<RestartView, String>;
    fn last(&self) -> Option<RestartView>;
    /// The last restart that has stopped the node.
    fn last_executed(&self) -> Option<RestartView>;
    fn probation(&self) -> ProbationState;
    /// If an earlier run has prepared a back-out: the batch after which its record may come.
    fn back_out_after(&self) -> Option<u64>;
}

/// The progress of this process's probation as the leader (decision 0128).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProbationState {
    #[default]
    NotNeeded,
    /// The node is not ready, so that its supervisor can still roll it back.
    Pending,
    Passed,
}

/// The control worker's state for restarts.
#[derive(Debug)]
pub struct Restarts {
    pub(super) restarter: Option<Arc<dyn Restarter>>,
    /// The batch that the leader had applied when it first reported to this process.
    pub(super) catch_up_index: Option<u64>,
    pub(super) turns: Turns,
    pub(super) commands: Commands,
}

impl Restarts {
    pub fn new(restarter: Option<Arc<dyn Restarter>>) -> Self {
        Self { restarter, catch_up_index: None, turns: Turns::default(), commands: Commands::default() }
    }

    pub(super) fn begin_term(&mut self, now_ns: u64) {
        self.turns = Turns { since_ns: now_ns, ..Turns::default() };
        self.commands.is_backing_out = false;
    }
}

/// What a leader has granted in its term.
#[derive(Debug, Default)]
pub(super) struct Turns {
    /// The start of the term.
    pub(super) since_ns: u64,
    /// The node, and when its turn expires.
    pub(super) granted: Option<(u64, u64)>,
    /// The nodes that have taken or returned a turn. This leader knows better than their reports, which may be out of
    /// date.
    pub(super) known: BTreeSet<u64>,
}

/// The commands `upgrade` and `rollback` that have reported to this leader.
#[derive(Debug, Default)]
pub(super) struct Commands {
    /// The last report for each node, and when it came.
    pub(super) reports: Vec<(ReportUpgrade, u64)>,
    /// This leader has written a back-out record in its term.
    pub(super) is_backing_out: bool,
}
