//! What the control worker keeps for the commands in `restart` and `upgrade`.

use lockstep_admin_api::protocol::{ReportUpgrade, RestartNode, RestartView};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Replaces the node's process. Only `lockstep serve` has one. No method blocks.
pub trait Restarter: std::fmt::Debug + Send + Sync {
    /// Begins a restart. The error is the reason why it is refused.
    fn begin(&self, request: &RestartNode, identity: &str) -> Result<RestartView, RestartError>;
    fn last(&self) -> Option<RestartView>;
    /// The last restart that has stopped the node.
    fn last_executed(&self) -> Option<RestartView>;
    fn probation(&self) -> ProbationState;
    /// If an earlier run has prepared a back-out: the batch after which its record may come.
    fn back_out_after(&self) -> Option<u64>;
}

/// Why a restart cannot begin.
#[derive(Debug, thiserror::Error)]
pub enum RestartError {
    #[error("this node is already restarting with {binary}, at the request of {by}")]
    InProgress { binary: String, by: String },
    #[error("cannot start a thread: {0}")]
    Thread(std::io::Error),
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
    pub(crate) restarter: Option<Arc<dyn Restarter>>,
    /// The batch that the leader had applied when it first reported to this process.
    pub(crate) catch_up_index: Option<u64>,
    pub(crate) turns: Turns,
    pub(crate) commands: Commands,
}

impl Restarts {
    pub fn new(restarter: Option<Arc<dyn Restarter>>) -> Self {
        Self { restarter, catch_up_index: None, turns: Turns::default(), commands: Commands::default() }
    }

    pub(crate) fn begin_term(&mut self, now_ns: u64) {
        self.turns = Turns { since_ns: now_ns, ..Turns::default() };
        self.commands.is_backing_out = false;
    }
}

/// What a leader has granted in its term.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    /// The start of the term.
    pub(crate) since_ns: u64,
    /// The last turn that was granted and not returned. It may have expired.
    pub(crate) granted: Option<Grant>,
    /// The nodes that have taken or returned a turn. Their own reports of a turn are ignored, because those may be out
    /// of date.
    pub(crate) known: BTreeSet<u64>,
}

/// One node's turn to restart.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Grant {
    pub(crate) holder: u64,
    /// When the turn expires.
    pub(crate) until_ns: u64,
}

/// The commands `upgrade` and `rollback` that have reported to this leader.
#[derive(Debug, Default)]
pub(crate) struct Commands {
    /// The last report for each node, and when it came.
    pub(crate) reports: Vec<(ReportUpgrade, u64)>,
    /// This leader has written a back-out record in its term.
    pub(crate) is_backing_out: bool,
}
