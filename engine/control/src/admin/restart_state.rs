//! What the control worker keeps for the commands in `restart`.

use lockstep_api::admin::protocol::{ProbationView, RestartNode, RestartView};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Replaces the node's process. Only `lockstep serve` has one. No method blocks.
pub trait Restarter: std::fmt::Debug + Send + Sync {
    /// Begins a restart. The error is the reason why it is refused.
    fn begin(&self, request: &RestartNode, identity: &str) -> Result<RestartView, String>;
    fn last(&self) -> Option<RestartView>;
    fn probation(&self) -> ProbationState;
}

/// The progress of this process's probation as the leader (decision 0128).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProbationState {
    #[default]
    NotNeeded,
    /// The node is not ready, so that its supervisor can still roll it back.
    Pending,
    Passed(ProbationView),
}

/// The control worker's state for restarts.
#[derive(Debug)]
pub struct Restarts {
    pub(super) restarter: Option<Arc<dyn Restarter>>,
    /// The batch that the leader had applied when it first reported to this process.
    pub(super) catch_up_index: Option<u64>,
    pub(super) turns: Turns,
}

impl Restarts {
    pub fn new(restarter: Option<Arc<dyn Restarter>>) -> Self {
        Self { restarter, catch_up_index: None, turns: Turns::default() }
    }

    pub(super) fn begin_term(&mut self, now_ns: u64) {
        self.turns = Turns { since_ns: now_ns, ..Turns::default() };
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
