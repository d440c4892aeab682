//! What the stream agent shares with the engine and with consensus: the checksum of all bytes for clients after each
//! batch.
//!
//! The stream agent calculates it, so that the order path does not. The egress ring has no batch boundaries, so they
//! travel in a side ring.

use crossbeam_utils::CachePadded;
use lockstep_runtime::counters::ChecksumHistory;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// Each value except `is_flush_requested` has one writer.
#[derive(Default)]
pub struct StreamStatus {
    /// The number of frames in the egress ring at the end of each batch. The engine records it before the next frame.
    pub batch_ends: ChecksumHistory,
    /// The checksum of the trading day's streams after recent batches.
    pub checksums: ChecksumHistory,
    term_start: AtomicU64,
    /// Padded, because the engine reads the other fields for each batch.
    index: CachePadded<AtomicU64>,
    is_flush_requested: CachePadded<AtomicBool>,
    discard: OnceLock<Box<dyn Fn() + Send + Sync>>,
}

impl std::fmt::Debug for StreamStatus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "StreamStatus({})", self.index())
    }
}

impl StreamStatus {
    /// Only the stream agent calls this.
    #[inline]
    pub fn record(&self, index: u64, checksum: u32) {
        self.checksums.record(index, checksum.into());
        self.index.store(index, Ordering::Release);
    }

    /// The last batch that has a checksum.
    #[inline]
    pub fn index(&self) -> u64 {
        self.index.load(Ordering::Acquire)
    }

    /// That batch and its checksum.
    pub fn newest(&self) -> Option<(u64, u64)> {
        self.checksums.at_or_after(self.index())
    }

    /// Only the engine calls this, before it records the end of a term's first batch. A new leader waits for its
    /// checksum.
    pub fn set_term_start(&self, index: u64) {
        self.term_start.store(index, Ordering::Relaxed);
    }

    #[inline]
    pub fn term_start(&self) -> u64 {
        self.term_start.load(Ordering::Relaxed)
    }

    /// Asks the stream agent to write its buffered messages now. Returns false if that was already requested.
    pub fn request_flush(&self) -> bool {
        !self.is_flush_requested.load(Ordering::Relaxed) && !self.is_flush_requested.swap(true, Ordering::AcqRel)
    }

    /// Only the stream agent calls this. Returns whether a flush was requested since the last call.
    #[inline]
    pub fn take_flush_request(&self) -> bool {
        self.is_flush_requested.load(Ordering::Relaxed) && self.is_flush_requested.swap(false, Ordering::AcqRel)
    }

    /// Sets what [`Self::discard_files`] does. Called once, when the node is built.
    pub fn on_discard(&self, discard: impl Fn() + Send + Sync + 'static) {
        let _ = self.discard.set(Box::new(discard));
    }

    /// Makes the next start rewrite the stream files. Consensus calls this before a diverged node exits. It may block.
    pub fn discard_files(&self) {
        if let Some(discard) = self.discard.get() {
            discard();
        }
    }
}
