//! Holds the engine before a poison record until an operator has skipped it or the peers have
//! applied it.

use super::files::Skip;
use lockstep_journal::LogPosition;
use lockstep_record::Sequence;
use lockstep_runtime::fatal::Fatal;

/// How a poison record was resolved.
#[derive(Clone, Copy, Debug)]
pub enum Decision<'a> {
    Skip(&'a Skip),
    /// A majority of the peers has applied it, so the fault was local to this machine.
    Apply,
}

/// Persists a decision, which every later start needs.
type Persist = Box<dyn FnMut(Decision<'_>) -> Result<(), Fatal> + Send>;

/// The poison record before which the engine holds.
pub struct Hold {
    pub sequence: Sequence,
    /// The log has been scanned for a decision up to this position.
    pub scanned: LogPosition,
    persist: Persist,
}

impl std::fmt::Debug for Hold {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Hold({})", self.sequence)
    }
}

impl Hold {
    pub fn new(sequence: Sequence, persist: Persist) -> Self {
        Self { sequence, scanned: LogPosition(0), persist }
    }

    pub fn persist(&mut self, decision: Decision<'_>) -> Result<(), Fatal> {
        (self.persist)(decision)
    }
}
