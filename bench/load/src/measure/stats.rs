//! Quantiles of small samples, such as one figure per round. Latencies use a histogram (`latency.rs`).

use std::cmp::Ordering;

/// The smallest value that is larger than `percent` % of all values, or else the largest. Zero if there are none.
pub fn percentile<T: Copy + PartialOrd + Default>(values: impl IntoIterator<Item = T>, percent: usize) -> T {
    percentile_of(&mut Vec::from_iter(values), percent)
}

/// Does not depend on the iterator's type, which would compile the sort again for each caller.
fn percentile_of<T: Copy + PartialOrd + Default>(values: &mut [T], percent: usize) -> T {
    values.sort_by(|a, b| a.partial_cmp(b).unwrap_or(Ordering::Equal));
    let value = values.get(values.len() * percent / 100).or(values.last());
    value.copied().unwrap_or_default()
}

/// The median; the upper one for an even number of values.
pub fn median<T: Copy + PartialOrd + Default>(values: impl IntoIterator<Item = T>) -> T {
    percentile(values, 50)
}

/// The rate of `count` events in `duration_ns`. Zero if no time has passed.
pub fn per_second(count: u64, duration_ns: u64) -> u64 {
    let rate = (u128::from(count) * 1_000_000_000).checked_div(u128::from(duration_ns));
    u64::try_from(rate.unwrap_or(0)).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_and_rates() {
        assert_eq!([0, 50, 99, 100].map(|percent| percentile((0..200).rev(), percent)), [0, 100, 198, 199]);
        assert_eq!(median([3.0, 1.0, 2.0]), 2.0);
        assert_eq!(median::<u64>([]), 0);
        assert_eq!((per_second(500, 250_000_000), per_second(1, 0)), (2_000, 0));
    }
}
