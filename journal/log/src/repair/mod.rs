//! Verifies segments, snapshots and stream files, and repairs them from another copy (decision 0075).
//!
//! A check reads one file from its start, one disk read per step. Where the file is damaged, it continues in a
//! [`Remote`] copy, whose chunks the caller fetches from a [`FileServer`]: the archive's, or a peer's. So a scrub is a
//! repair that finds nothing to fetch.
//!
//! **Invariant:** only verified bytes are written, and only over bytes that failed verification or batches that a later
//! term has replaced. A crash or a bad source leaves the file no worse than it was.

mod remote;
mod segment;
mod server;
mod snapshot;
mod stream;
mod window;

pub use crate::recovery::LogEnd;
pub use remote::Remote;
pub use segment::{SegmentCheck, first_header};
pub use server::FileServer;
pub use snapshot::SnapshotCheck;
pub use stream::StreamCheck;
pub use window::{READ_LENGTH, Window};

use crate::directory::HardStateError;
use crate::segment::segment_name;
use crate::snapshot::snapshot_name;
use crate::state_sync::ChunkPosition;
use crate::storage::{Storage, StorageError};
use crate::stream::StreamDay;
use std::fmt;
use thiserror::Error;

/// A file that has the same content on every node that has it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum FileName {
    /// A segment, by its number. Only the header block differs between nodes.
    Segment(u64),
    /// A snapshot, by the index of its last batch.
    Snapshot(u64),
    /// The messages to one session on one trading day.
    Stream {
        /// Its session name has digits and capital letters, padded on the left with spaces.
        day: StreamDay,
        /// The session id.
        session: u32,
    },
}

/// In a [`ChunkPosition::list`], the bits from here on hold the kind of a file that is requested by name. List ids
/// count from 1 and never get there. The bits below hold the name of a trading session, six for each character.
/// [`ChunkPosition::file`] then has the date of the roll in its upper half, and the session id in its lower.
const KIND_SHIFT: u32 = 60;
const SEGMENT: u64 = 8;
const SNAPSHOT: u64 = 9;
const STREAM: u64 = 10;

impl FileName {
    /// The position with which the chunk at `offset` of this file is requested.
    pub fn at(self, offset: u64) -> ChunkPosition {
        let (list, file) = match self {
            Self::Segment(number) => (SEGMENT << KIND_SHIFT, number),
            Self::Snapshot(index) => (SNAPSHOT << KIND_SHIFT, index),
            Self::Stream { day, session } => {
                let digits = day.session_name.iter().map(|byte| byte.wrapping_sub(b' ') & 63);
                let list = digits.fold(STREAM, |list, digit| list << 6 | u64::from(digit));
                (list, u64::from(day.roll_date) << 32 | u64::from(session))
            }
        };
        ChunkPosition { list, file, offset }
    }

    /// The file that `at` names; `None` for a position in the file list of a state sync.
    pub fn of(at: ChunkPosition) -> Option<Self> {
        let character = |place: usize| b' ' + ((at.list >> (54 - 6 * place)) as u8 & 63);
        let name = match at.list >> KIND_SHIFT {
            SEGMENT => Self::Segment(at.file),
            SNAPSHOT => Self::Snapshot(at.file),
            STREAM => Self::Stream {
                day: StreamDay::first(&std::array::from_fn(character)).rolled((at.file >> 32) as u32),
                session: at.file as u32,
            },
            _ => return None,
        };
        (name.at(at.offset) == at).then_some(name)
    }
}

impl fmt::Display for FileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Segment(number) => f.write_str(&segment_name(*number)),
            Self::Snapshot(index) => f.write_str(&snapshot_name(*index)),
            Self::Stream { day, session } => write!(f, "{}/{session}.stream", day.directory()),
        }
    }
}

/// The result of one step of a check.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// Nothing is decided yet.
    Continue,
    /// The file is damaged. Pass this chunk of the current source to [`Remote::handle_chunk`].
    Fetch(ChunkPosition),
    /// The current source cannot continue the file, for this reason. Reset the [`Remote`] and try another.
    SourceFailed(&'static str),
    /// The file needed no change.
    Intact,
    /// The file was changed, and is synced.
    Repaired,
}

/// The reason why a source fails if it has no intact copy of the damaged part.
const NO_COPY: &str = "has no intact copy";

/// The reason why a check cannot finish now. It may be repeated later.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum RepairError {
    /// Only the journal's writer may write where the damage is.
    #[error("the journal is still writing there; it is repaired when the log has grown, or at the next start")]
    InUse,
    /// Possible data loss could not be recorded.
    #[error(transparent)]
    HardState(#[from] HardStateError),
    /// A file operation failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Verifies one file, and repairs it if necessary.
pub trait Check<S: Storage>: Send + fmt::Debug {
    /// Reads from the disk about once. All steps of one check get the same `window` and `remote`.
    fn step(&mut self, window: &mut Window<S::File>, remote: &mut Remote) -> Result<Step, RepairError>;

    /// The offset in the file up to which the content is known. If it has grown, a source that failed earlier may help
    /// again.
    fn progress(&self) -> u64;

    /// Describes what is missing at [`Self::progress`]. It may read the rest of the file.
    fn missing(&mut self, window: &mut Window<S::File>) -> String;

    /// Writes the verified part of a repair that no source can finish, so that less is lost if an operator gives up the
    /// rest. Returns whether there was such a part.
    fn salvage(&mut self, _window: &mut Window<S::File>) -> Result<bool, RepairError> {
        Ok(false)
    }

    /// False if the file is a segment, and the log must continue in the next one.
    fn has_reached_end(&self) -> bool {
        true
    }

    /// Offers packet `number` of the day from a replay, if the file is a stream that needs it.
    fn handle_packet(&mut self, _number: u64, _packet: &[u8]) {}
}

/// Turns "not found" into `None`.
fn if_exists<T>(opened: Result<T, StorageError>) -> Result<Option<T>, StorageError> {
    match opened {
        Err(StorageError::NotFound { .. }) => Ok(None),
        opened => opened.map(Some),
    }
}

#[cfg(test)]
mod tests;
