//! State digests of the most recent batches. The engine writes them, and consensus compares them
//! with those of its peers. The publisher keeps the feed's checksums in the same way.

use std::sync::atomic::{AtomicU64, Ordering, fence};

/// Number of digests retained. A power of two.
const DIGESTS_MAX: usize = 1 << 12;

/// A digest, and the index of its batch; 0 while it is being written.
#[derive(Debug, Default)]
struct Slot {
    index: AtomicU64,
    digest: AtomicU64,
}

/// A lock-free ring of recent digests, indexed by batch.
#[derive(Debug)]
pub struct DigestHistory(Box<[Slot]>);

impl Default for DigestHistory {
    fn default() -> Self {
        Self((0..DIGESTS_MAX).map(|_| Slot::default()).collect())
    }
}

impl DigestHistory {
    fn slot(&self, index: u64) -> &Slot {
        &self.0[index as usize % DIGESTS_MAX]
    }

    /// Records the digest after an applied batch. Only one thread may call this.
    #[inline]
    pub fn record(&self, index: u64, digest: u64) {
        let slot = self.slot(index);
        slot.index.store(0, Ordering::Relaxed);
        fence(Ordering::Release);
        slot.digest.store(digest, Ordering::Relaxed);
        slot.index.store(index, Ordering::Release);
    }

    /// The digest after a batch; `None` if it is too old or not applied yet.
    pub fn get(&self, index: u64) -> Option<u64> {
        let slot = self.slot(index);
        let before = slot.index.load(Ordering::Acquire);
        let digest = slot.digest.load(Ordering::Relaxed);
        fence(Ordering::Acquire);
        let is_consistent = before == index && slot.index.load(Ordering::Relaxed) == index;
        (is_consistent && index != 0).then_some(digest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retains_only_recent_digests() {
        let trail = DigestHistory::default();
        assert_eq!((trail.get(0), trail.get(1)), (None, None));
        let last = 3 * DIGESTS_MAX as u64;
        (1..=last).for_each(|index| trail.record(index, index * 7));
        let oldest = last + 1 - DIGESTS_MAX as u64;
        assert_eq!(trail.get(oldest - 1), None);
        assert_eq!(trail.get(oldest), Some(oldest * 7));
        assert_eq!(
            (trail.get(last), trail.get(last + 1)),
            (Some(last * 7), None)
        );
    }
}
