//! Errors that stop the state machine, and invariant violations.
//!
//! Clients, operators and peers cannot cause an [`ApplyError`] with a well-formed log: invalid
//! requests are rejected with events and counted. After an error the state must not be used, and
//! the node stops.

use core::fmt;
use lockstep_record::{InstrumentId, Kind, LogIndex, Partition, RecordError, Sequence, Term, Timestamp};
use thiserror::Error;

/// A name from a record or an image, for error messages. Longer text is truncated, and bytes other
/// than visible ASCII become `?`.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub struct ShortText {
    bytes: [u8; Self::LENGTH_MAX],
    length: u8,
}

impl ShortText {
    pub const LENGTH_MAX: usize = 24;

    pub fn new(text: &[u8]) -> Self {
        let mut short = Self::default();
        for (to, from) in short.bytes.iter_mut().zip(text) {
            *to = if from.is_ascii_graphic() { *from } else { b'?' };
            short.length += 1;
        }
        short
    }

    pub fn as_str(&self) -> &str {
        core::str::from_utf8(&self.bytes[..usize::from(self.length)]).unwrap_or_default()
    }
}

impl fmt::Display for ShortText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Debug for ShortText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.as_str())
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum ApplyError {
    #[error("record {sequence}: {error}; the log is corrupt or has another format version: verify the journal")]
    Malformed { sequence: Sequence, error: RecordError },
    #[error("record {sequence}: body of {length} bytes does not match kind {} version {version}; verify the journal", kind.0)]
    BodyLength { sequence: Sequence, kind: Kind, version: u8, length: u16 },
    #[error("batch {index}: {bytes} bytes follow its last record; verify the journal")]
    TrailingBytes { index: LogIndex, bytes: usize },
    #[error("batch has index {found}, expected {expected}")]
    IndexOutOfOrder { expected: LogIndex, found: LogIndex },
    #[error("batch {index} begins at record {found}, expected {expected}")]
    SequenceOutOfOrder { index: LogIndex, expected: Sequence, found: Sequence },
    #[error("batch {index} has term {found}, below the previous term {last}")]
    TermOutOfOrder { index: LogIndex, last: Term, found: Term },
    #[error("batch {index} has timestamp {found}, which is not after the previous batch's {last}")]
    TimestampOutOfOrder { index: LogIndex, last: Timestamp, found: Timestamp },
    #[error(
        "record {sequence} activates the feature {name} (number {number}), which this binary does not have: run one that \
         has it, such as the final release {release} or a newer one"
    )]
    Feature { sequence: Sequence, number: u32, name: ShortText, release: ShortText },
    #[error("record {sequence}: {source}")]
    BoundsExceedNode { sequence: Sequence, source: TooSmall },
    #[error("record {sequence} of kind {} version {version} is unknown and marked halt: run a newer binary", kind.0)]
    HaltPolicy { sequence: Sequence, kind: Kind, version: u8 },
    #[error("record {sequence} of kind {} has an unknown part {tag} marked halt: run a newer binary", kind.0)]
    HaltPart { sequence: Sequence, kind: Kind, tag: u16 },
    #[error("record {sequence} is for partition {partition}, but only partition 0 exists")]
    Partition { sequence: Sequence, partition: Partition },
    #[error("an earlier batch could not be applied: restart from the journal")]
    Stopped,
}

/// A violation that [`check_invariants`](crate::StateMachine::check_invariants) found. It is always
/// a bug.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum InvariantError {
    #[error("book of instrument {instrument}: {what}")]
    Book { instrument: InstrumentId, what: &'static str },
    #[error("{what}")]
    State { what: &'static str },
}

/// The venue's capacities need more memory than a node has for its state.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error(
    "the capacities need {} MiB, but the node can hold {} MiB: restart it with more memory, or with a higher \
     memory.state_bytes_max",
    needed_bytes.div_ceil(1 << 20),
    held_bytes >> 20
)]
pub struct TooSmall {
    pub needed_bytes: u64,
    pub held_bytes: u64,
}
