//! The point up to which a check or a repair must find the log intact.

use crate::LogPosition;

/// How far the log must be intact.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LogEnd {
    /// The journal is in use. A batch that is committed and durable ends at this position, and only the journal's
    /// writer may write from its block on.
    Running(LogPosition),
    /// Nothing writes to the journal. The log is known to have reached both this batch and this position.
    Stopped {
        /// Index of the batch.
        index: u64,
        /// The log position.
        position: LogPosition,
        /// Whether recovery will notice if the log is shorter than it was, from a clean stop or from the log buffer.
        is_final: bool,
    },
    /// Nothing writes to the journal, and a power loss has left its end unknown. The log must reach this batch, and
    /// continues as far as the source does.
    Unknown {
        /// Index of the batch.
        index: u64,
    },
}

impl LogEnd {
    pub(crate) fn is_open(self) -> bool {
        matches!(self, Self::Stopped { is_final: false, .. })
    }

    /// Whether a log that ends with batch `last` at `end` is long enough.
    pub(crate) fn is_reached(self, last: u64, end: LogPosition) -> bool {
        match self {
            Self::Running(position) => end >= position,
            Self::Stopped { index, position, .. } => last >= index && end >= position,
            Self::Unknown { index } => last >= index,
        }
    }
}
