//! The log of a node: batches of records in a log buffer, and the files that persist them.
//!
//! ```text
//! sequencer ─Appender─▶ log buffer (ring in shared memory) ─LogBufferReader─▶ engine, replication
//!                            │ JournalWriter (blocks, in place)
//!                            ▼
//!                       segments ◀─ SegmentPreparer (zeros ahead of need)
//!                            │ JournalReader, recover (mapped)
//! ```
//!
//! A node calls [`Journal::open`], replays [`Journal::reader`], takes its [`LogBuffer::reader`]s and then the one
//! [`LogBuffer::appender`]. It runs [`Journal::writer`] and [`Journal::preparer`] as agents.
//!
//! The journal is also the Raft log. It handles batches, positions, terms and indices, but never
//! interprets a record or reads a clock. It reports success only for bytes that are stored as the
//! acknowledgement policy requires. `docs/reference/journal-format.md` specifies the formats and the
//! decisions of recovery.
//!
//! # Invariants
//! - Acknowledged bytes are never overwritten with other bytes, and nothing that an acknowledged record needs is
//!   removed.
//! - Two writes to the same block are never in progress together.
//! - Positions in the log buffer obey `freed <= min(applied, durable) <= published`.
//! - Everything that a node keeps goes through the trait `Storage`, on a disk or in memory. The version in memory can
//!   lose power, fill up and fail. Only the log buffer is always a real file in shared memory.
//! - Readers of an open segment leave none of its pages in the page cache (`segment/open_end.rs`), because the writer
//!   would have to drop them.
//! - `repair` writes only verified bytes, and only over bytes that failed verification.
//!
//! `lockstep-storage` has the invariants of snapshots and of the archive.

#![warn(missing_docs)]

pub mod archive;
pub mod batch;
pub mod directory;
mod host;
pub mod journal;
pub mod log_buffer;
mod meta;
pub mod pace;
mod primitives;
pub mod reader;
pub mod recovery;
pub mod repair;
pub mod seal;
pub mod segment;
pub mod snapshot;
pub mod state_sync;
pub mod storage;
pub mod stream;
#[cfg(test)]
mod testing;
pub mod writer;

pub use batch::{BATCH_HEADER_LENGTH, BatchError, BatchHeader, BatchView, LogTail, TERM_MAX};
pub use journal::{Host, Journal, OpenError, StartOptions};
pub use log_buffer::{
    Appender, BatchFull, FollowError, Follower, Full, LogBuffer, LogBufferError, LogBufferOptions, LogBufferReader,
    Published, ResumeError, SealFields, TruncateError,
};
pub use primitives::bytes::all_zero;
pub use primitives::checksum::Checksum;
pub use primitives::header_block::{FORMAT_VERSION, HeaderBlockError};
pub use primitives::ids::{BootId, ClusterId, JournalId, LogBufferId, TimelineId, random_id};
pub use primitives::position::{
    BATCH_ALIGNMENT, BATCH_LENGTH_MAX, BLOCK_LENGTH, LogPosition, RING_LENGTH_DEFAULT, RING_LENGTH_MAX,
    RING_LENGTH_MIN, SEGMENT_DATA_LENGTH_DEFAULT, SEGMENT_DATA_LENGTH_MAX, SEGMENT_DATA_LENGTH_MIN, batch_length,
};
