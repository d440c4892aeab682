//! The feed store: the streams of the feed in `<data>/feed`, from which subscribers are served.
//!
//! ```text
//! publisher ─▶ StoreQueue ──── new ITCH messages ────▶ LiveReader ─▶ feed server
//!                   │                                      ▲
//!                   └─▶ StoreWorker: StoreWriter ─▶ files ─▶ StoreReader
//! ```
//! It is a cache of the log, so it is never synced. [`FeedStore::resume`] cuts it back to a snapshot, and the publisher
//! derives the rest again. All its days come from one log, and a message that this log does not produce is never
//! served. The layout is in docs/reference/journal-format.md, "Feed store"; the reasons are in decision 0087.

mod catalog;
mod day;
mod link;
mod live_reader;
mod queue;
mod reader;
mod resume;
mod tail;
mod worker;
mod writer;

pub use link::{Fetched, Query, Response};
pub use live_reader::LiveReader;
pub use queue::StoreQueue;
pub use reader::{Cursor, Extent, Packets, ReadError, Session, StoreReader};
pub use resume::Resumed;
#[cfg(test)]
pub(crate) use tail::TAIL_MESSAGES;
pub use worker::StoreWorker;
pub use writer::StoreWriter;

use catalog::{Shared, lock};
use link::Link;
use lockstep_config::FEED_DIRECTORY;
use lockstep_journal::BootId;
use lockstep_journal::storage::{Storage, StorageError};
use lockstep_journal::stream::StreamError;
use std::sync::Arc;
use thiserror::Error;

/// The most descriptors that the writer and one reader hold. A stream has two files.
pub const DESCRIPTORS_MAX: usize = 2 * (day::OPEN_STREAMS_MAX + reader::OPEN_STREAMS_MAX) + 8;

/// Why the store cannot be written. After any of these, drop the writer and call [`FeedStore::resume`] again.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum StoreError {
    /// A reader has found damage, which the next resume removes.
    #[error("feed store: stream {stream} of day {day} is damaged")]
    Damaged { day: String, stream: u32 },
    #[error("feed store: message {number} of stream {stream} does not follow the stored ones")]
    OutOfOrder { stream: u32, number: u64 },
    #[error("feed store: the log is trimmed, and no snapshot can be used")]
    NoSnapshot,
    #[error("feed store: {0}")]
    Log(#[from] lockstep_journal::reader::ReadError),
    #[error("feed store: {0}")]
    Stream(#[from] StreamError),
    #[error("feed store: {0}")]
    Storage(#[from] StorageError),
}

/// A node's feed store. Clones share it. At most one [`StoreWriter`] may exist at a time.
#[derive(Clone, Debug)]
pub struct FeedStore<S: Storage> {
    data: S,
    boot_id: BootId,
    shared: Arc<Shared<S>>,
    link: Arc<Link<S>>,
}

impl<S: Storage> FeedStore<S> {
    /// `data` is the data directory. No file is touched, and nothing can be read, before [`Self::resume`].
    pub fn new(data: &S, boot_id: BootId) -> Self {
        Self { data: data.clone(), boot_id, shared: Arc::new(Shared::new()), link: Arc::new(Link::new()) }
    }

    /// While the store is withheld, every read fails with [`ReadError::Unavailable`].
    pub fn set_withheld(&self, is_withheld: bool) {
        self.shared.set_withheld(is_withheld);
    }

    /// Creates a reader, which remains valid across all later calls of [`Self::resume`].
    pub fn reader(&self) -> StoreReader<S> {
        StoreReader::new(Arc::clone(&self.shared))
    }

    /// Gives the writer of the last resume to the worker, and returns the output that feeds it.
    pub fn queue(&self, writer: StoreWriter<S>) -> StoreQueue<S> {
        let session = writer.session();
        *lock(&self.link.writer) = Some(writer);
        StoreQueue::new(Arc::clone(&self.link), session)
    }

    /// Creates the feed server's reader. There may be only one.
    pub fn live_reader(&self) -> LiveReader<S> {
        LiveReader::new(Arc::clone(&self.link), self.reader())
    }

    /// Creates the worker that serves the queue and the live reader. There may be only one.
    pub fn worker(&self, shared: Arc<crate::shared::Shared>) -> StoreWorker<S> {
        StoreWorker::new(Arc::clone(&self.link), self.reader(), shared)
    }

    /// The free space of the store's disk. `None` if it cannot be read.
    pub fn free_bytes(&self) -> Option<u64> {
        Some(self.data.open_directory(FEED_DIRECTORY).ok()?.space().ok()?.free)
    }
}

#[cfg(test)]
mod tests;
