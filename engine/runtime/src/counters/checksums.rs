//! The checksums after recent batches. Consensus compares them with those of its peers, and other processes may read
//! them.
//!
//! ```text
//! ring: 4,096 slots; batch i is in slot i mod 4,096
//! slot, 2 words: index of the batch, 0 while it is being written · checksum
//! ```
//! A reader loads the index, the checksum and the index again. It never writes, so it cannot delay the node.

use super::mapping::{Cells, Mapping};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering, fence};

/// Number of batches whose checksums are retained.
pub const CHECKSUM_SLOTS: usize = 1 << 12;
pub(super) const RING_WORDS: usize = 2 * CHECKSUM_SLOTS;

/// What a checksum covers. The number is that of its ring in the file.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ChecksumKind {
    /// All events since the beginning of the log: `StateMachine::digest`.
    Digest = 0,
    /// All bytes of the trading day's OUCH streams: `StreamMarks::checksum`.
    Streams = 1,
    /// The trading session's ITCH and drop copy streams: `Checkpoint::checksum`. Only a node with `[feed]` has it.
    Feed = 2,
}

impl ChecksumKind {
    pub const ALL: [Self; 3] = [Self::Digest, Self::Streams, Self::Feed];
}

/// A lock-free ring with one number for each recent batch.
#[derive(Debug)]
pub struct ChecksumHistory(pub(super) Cells);

/// A ring that no other process can read.
impl Default for ChecksumHistory {
    fn default() -> Self {
        let mapping = Mapping::private(&vec![0; 8 * RING_WORDS]).expect("64 KiB of memory");
        Self(Cells::new(&Arc::new(mapping), 0, RING_WORDS))
    }
}

impl ChecksumHistory {
    /// Records the value after an applied batch. Only one thread may call this.
    #[inline]
    pub fn record(&self, index: u64, value: u64) {
        let [own_index, own_value] = self.slot(index);
        own_index.store(0, Ordering::Relaxed);
        fence(Ordering::Release);
        own_value.store(value, Ordering::Relaxed);
        own_index.store(index, Ordering::Release);
    }

    /// The value after a batch; `None` if it is too old or not applied yet.
    pub fn get(&self, index: u64) -> Option<u64> {
        let (found, value) = self.at_or_after(index)?;
        (found == index).then_some(value)
    }

    /// The index and value of this batch, or of the later one that has replaced it.
    #[inline]
    pub fn at_or_after(&self, index: u64) -> Option<(u64, u64)> {
        load(self.slot(index)).filter(|(found, _)| *found >= index)
    }

    #[inline(always)]
    fn slot(&self, index: u64) -> &[AtomicU64; 2] {
        &self.0.all().as_chunks().0[index as usize % CHECKSUM_SLOTS]
    }
}

/// The index and value in a slot; `None` if it is empty or being written. The slot may be mapped read-only.
#[inline]
pub(super) fn load([index, value]: &[AtomicU64; 2]) -> Option<(u64, u64)> {
    let before = index.load(Ordering::Relaxed);
    fence(Ordering::Acquire);
    let value = value.load(Ordering::Relaxed);
    fence(Ordering::Acquire);
    (before != 0 && index.load(Ordering::Relaxed) == before).then_some((before, value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retains_only_recent_batches() {
        let history = ChecksumHistory::default();
        assert_eq!((history.get(0), history.get(1)), (None, None));
        let last = 3 * CHECKSUM_SLOTS as u64;
        (1..=last).for_each(|index| history.record(index, index * 7));
        let oldest = last + 1 - CHECKSUM_SLOTS as u64;
        assert_eq!(history.get(oldest - 1), None);
        assert_eq!(history.at_or_after(oldest - 1), Some((last, last * 7)));
        assert_eq!(history.get(oldest), Some(oldest * 7));
        assert_eq!((history.get(last), history.at_or_after(last + 1)), (Some(last * 7), None));
    }
}
