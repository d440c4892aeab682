//! Histograms of durations, as cells of the metrics file: one thread records, and any process reads.
//!
//! ```text
//! 544 × u64 count of a bucket · u64 sum of all durations in ns
//! ```
//! Buckets are log-linear, as in HdrHistogram: one for each ns up to 32 ns, then 16 for each power of two. So a bucket
//! is at most 6.25 % wide. It includes its upper bound, like Prometheus's `le`. The last one also takes everything
//! above 137 s.

use std::sync::atomic::{AtomicU64, Ordering};

/// Each power of two has `1 << SUB_BUCKET_BITS` buckets.
const SUB_BUCKET_BITS: u32 = 4;
/// Number of buckets.
pub const BUCKETS: usize = 544;
/// Number of cells of one histogram: the buckets, then the sum.
pub const CELLS: usize = BUCKETS + 1;

/// Adds `weight` samples of `duration_ns` to a histogram of [`CELLS`] cells. Only one thread may write to it.
#[inline]
pub fn record(cells: &[AtomicU64], duration_ns: u64, weight: u64) {
    let add = |cell: &AtomicU64, n: u64| {
        let sum = cell.load(Ordering::Relaxed).wrapping_add(n);
        cell.store(sum, Ordering::Relaxed);
    };
    add(&cells[BUCKETS], duration_ns.wrapping_mul(weight));
    add(&cells[bucket_of(duration_ns)], weight);
}

#[inline]
fn bucket_of(duration_ns: u64) -> usize {
    let below = duration_ns.saturating_sub(1);
    let shift = (below | 1 << SUB_BUCKET_BITS).ilog2() - SUB_BUCKET_BITS;
    let bucket = u64::from(shift << SUB_BUCKET_BITS) + (below >> shift);
    (bucket as usize).min(BUCKETS - 1)
}

/// The longest duration in a bucket.
fn upper_bound_ns(bucket: usize) -> u64 {
    let shift = (bucket >> SUB_BUCKET_BITS).saturating_sub(1);
    ((bucket - (shift << SUB_BUCKET_BITS) + 1) as u64) << shift
}

/// The `le` bounds for Prometheus, ascending: two for each power of two, from 1,024 ns to 17 s. Each is the upper bound
/// of a bucket, so its count is exact.
pub fn export_bounds_ns() -> impl Iterator<Item = u64> {
    (20..=68).map(|step: u32| u64::from(2 + step % 2) << (step / 2 - 1))
}

/// One reading of a histogram, or the difference of two. Any cell values are valid: counts saturate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Distribution {
    counts: Box<[u64; BUCKETS]>,
    sum_ns: u64,
}

impl Default for Distribution {
    fn default() -> Self {
        Self::from_cells([])
    }
}

impl Distribution {
    /// Takes the values of a histogram's [`CELLS`] cells. Missing ones count as 0.
    pub fn from_cells(cells: impl IntoIterator<Item = u64>) -> Self {
        let mut cells = cells.into_iter();
        let mut next = || cells.next().unwrap_or(0);
        Self { counts: Box::new(std::array::from_fn(|_| next())), sum_ns: next() }
    }

    /// The samples that were recorded after `earlier`, which must be a reading of the same process.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        let added = |bucket: usize| self.counts[bucket].saturating_sub(earlier.counts[bucket]);
        Self { counts: Box::new(std::array::from_fn(added)), sum_ns: self.sum_ns.wrapping_sub(earlier.sum_ns) }
    }

    /// Number of samples.
    pub fn count(&self) -> u64 {
        total(&self.counts[..])
    }

    /// Sum of all samples, modulo 2^64. A reading is not atomic, so the sum may include samples that the counts lack.
    pub fn sum_ns(&self) -> u64 {
        self.sum_ns
    }

    /// The upper bound of the bucket that holds the sample of rank `quantile` (0 to 1; 1 is the maximum). `None`
    /// without samples.
    pub fn quantile_ns(&self, quantile: f64) -> Option<u64> {
        let count = self.count();
        let rank = ((quantile * count as f64).ceil() as u64).min(count).max(1);
        let mut seen = 0u64;
        let bucket = self.counts.iter().position(|count| {
            seen = seen.saturating_add(*count);
            seen >= rank
        });
        bucket.map(upper_bound_ns)
    }

    /// For each of [`export_bounds_ns`]: the bound, and the number of samples up to and including it. The count for
    /// `+Inf` is [`Self::count`].
    pub fn cumulative(&self) -> impl Iterator<Item = (u64, u64)> {
        export_bounds_ns().map(|bound_ns| (bound_ns, total(&self.counts[..=bucket_of(bound_ns)])))
    }
}

fn total(counts: &[u64]) -> u64 {
    counts.iter().fold(0, |sum, n| sum.saturating_add(*n))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn distribution(samples: &[(u64, u64)]) -> Distribution {
        let cells: Vec<_> = (0..CELLS).map(|_| AtomicU64::new(0)).collect();
        for (duration_ns, weight) in samples {
            record(&cells, *duration_ns, *weight);
        }
        Distribution::from_cells(cells.into_iter().map(AtomicU64::into_inner))
    }

    #[test]
    fn buckets_are_contiguous_and_narrow() {
        let mut lower_ns = 0;
        for bucket in 0..BUCKETS {
            let upper_ns = upper_bound_ns(bucket);
            assert_eq!(bucket_of(lower_ns + 1), bucket);
            assert_eq!(bucket_of(upper_ns), bucket);
            assert!(upper_ns - lower_ns <= (lower_ns / 16).max(1), "{bucket}");
            lower_ns = upper_ns;
        }
        assert_eq!(lower_ns, 1 << 37);
        assert_eq!((bucket_of(0), bucket_of(u64::MAX)), (0, BUCKETS - 1));
    }

    #[test]
    fn quantiles_follow_the_weights() {
        let all = distribution(&[(700, 990), (50_000, 9), (2_000_000_000, 1)]);
        let quantiles = [0.0, 0.5, 0.99, 0.999, 1.0].map(|q| all.quantile_ns(q).unwrap());
        assert_eq!(quantiles, [704, 704, 704, 51_200, 2_013_265_920]);
        assert_eq!((all.count(), all.sum_ns()), (1_000, 2_001_143_000));
        let later = all.since(&distribution(&[(700, 990)]));
        assert_eq!(later, distribution(&[(50_000, 9), (2_000_000_000, 1)]));
        assert_eq!(all.since(&all).quantile_ns(0.5), None);
    }

    #[test]
    fn exported_counts_are_exact_at_their_bounds() {
        let bounds: Vec<_> = export_bounds_ns().collect();
        assert_eq!(bounds[..3], [1_024, 1_536, 2_048]);
        assert_eq!(bounds.last(), Some(&(1 << 34)));
        for bound_ns in bounds {
            let around = distribution(&[(bound_ns, 2), (bound_ns + 1, 1)]);
            let first = around.cumulative().find(|(_, count)| *count != 0);
            assert_eq!(first, Some((bound_ns, 2)));
        }
    }

    #[test]
    fn damaged_cells_do_not_overflow() {
        let damaged = Distribution::from_cells([u64::MAX; CELLS]);
        assert_eq!(damaged.count(), u64::MAX);
        assert_eq!(damaged.quantile_ns(1.0), Some(1));
        assert_eq!(Distribution::default().since(&damaged).count(), 0);
    }
}
