//! Random numbers from a seed, for load and flow: the same seed gives the same run on every machine.

/// A generator with the distributions that load and flow need.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Random(lockstep_random::Random);

impl Random {
    pub const fn new(seed: u64) -> Self {
        Self(lockstep_random::Random(seed))
    }

    /// A separate generator for part `index` of a run.
    pub fn part(seed: u64, index: u64) -> Self {
        let mut parent = Self::new(seed ^ index.wrapping_mul(0xA24B_AED4_963E_E407));
        Self::new(parent.next())
    }

    #[inline]
    #[allow(clippy::should_implement_trait)] // It is not an iterator, because it never ends.
    pub fn next(&mut self) -> u64 {
        self.0.next()
    }

    /// A number in `0..bound`, for a bound of at least 1. The bias is below `bound / 2^64`.
    #[inline]
    pub fn below(&mut self, bound: u64) -> u64 {
        self.0.below(bound)
    }

    /// Returns true in `per_mille` of a thousand cases.
    #[inline]
    pub fn chance(&mut self, per_mille: u64) -> bool {
        self.below(1000) < per_mille
    }

    /// An index into `weights`, with a probability proportional to its weight; 0 if all are zero.
    #[inline]
    pub fn weighted(&mut self, weights: &[u32]) -> usize {
        let sum: u64 = weights.iter().map(|weight| u64::from(*weight)).sum();
        let mut left = self.below(sum.max(1));
        for (index, weight) in weights.iter().enumerate() {
            match left.checked_sub(u64::from(*weight)) {
                Some(rest) => left = rest,
                None => return index,
            }
        }
        0
    }

    /// Length of a walk that continues after each step in `per_mille` of a thousand cases: 0, 1, 2 …, at most `max`.
    pub fn geometric(&mut self, per_mille: u64, max: u64) -> u64 {
        let mut steps = 0;
        while steps < max && self.chance(per_mille) {
            steps += 1;
        }
        steps
    }

    /// A value from a distribution that is given by equally spaced quantiles from 0 to 1: a uniform point between two
    /// neighbours.
    pub fn from_quantiles(&mut self, quantiles: &[u64]) -> u64 {
        let [first, .., _] = quantiles else {
            return quantiles.first().copied().unwrap_or(0);
        };
        let at = self.below(quantiles.len() as u64 - 1) as usize;
        let low = quantiles.get(at).unwrap_or(first);
        let high = quantiles.get(at + 1).unwrap_or(first);
        low + self.below(high - low + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn draws_stay_in_bounds_and_near_their_share() {
        let mut random = Random::part(1, 2);
        let mut counts = [0_u32; 3];
        for _ in 0..10_000 {
            assert!(random.below(7) < 7);
            counts[random.weighted(&[1, 0, 3])] += 1;
            assert!(random.geometric(900, 5) <= 5);
            assert!((10..=40).contains(&random.from_quantiles(&[10, 20, 40])));
        }
        assert_eq!(counts[1], 0);
        assert!((2_200..2_800).contains(&counts[0]), "{counts:?}");
        assert_eq!(random.weighted(&[]), 0);
        assert_eq!(random.from_quantiles(&[5]), 5);
    }
}
