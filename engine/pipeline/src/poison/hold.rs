//! The engine waits before a poison record, until an operator has taken it out of the log or other nodes have applied it.

use super::files::Skip;
use lockstep_journal::LogPosition;
use lockstep_record::Sequence;
use lockstep_runtime::fatal::Fatal;

/// What became of the record.
#[derive(Clone, Copy, Debug)]
pub enum Decision<'a> {
    Skip(&'a Skip),
    /// Most other nodes have applied it, so the fault was this machine's.
    Apply,
}

/// Keeps a decision on the disk. Every later start must know it.
type Keep = Box<dyn FnMut(Decision<'_>) -> Result<(), Fatal> + Send>;

/// See the module.
pub struct Hold {
    pub sequence: Sequence,
    /// The log was searched for a decision up to here.
    pub seen: LogPosition,
    keep: Keep,
}

impl std::fmt::Debug for Hold {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Hold({})", self.sequence)
    }
}

impl Hold {
    pub fn new(sequence: Sequence, keep: Keep) -> Self {
        Self {
            sequence,
            seen: LogPosition(0),
            keep,
        }
    }

    pub fn keep(&mut self, decision: Decision<'_>) -> Result<(), Fatal> {
        (self.keep)(decision)
    }
}
