//! Seeded pseudo-random numbers, identical on every machine and in every release.
//!
//! The generator is SplitMix64 (Steele, Lea, Flood 2014), which accepts every seed and has a period
//! of 2^64. The state machine draws from it, and simulator seeds reproduce their faults through it,
//! so its output must never change. It is not cryptographically secure.
#![no_std]
#![forbid(unsafe_code)]

/// A generator. The field is its entire state: restoring it resumes the same sequence.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Random(pub u64);

impl Random {
    /// The state increment per draw (SplitMix64's gamma).
    pub const STEP: u64 = 0x9e37_79b9_7f4a_7c15;

    /// Returns a uniformly distributed 64-bit value.
    #[inline]
    #[allow(clippy::should_implement_trait)] // Infinite, so it returns no `Option`.
    pub const fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(Self::STEP);
        mix(self.0)
    }

    /// Returns a value in `0..bound`, for `bound >= 1`. The bias is below `bound / 2^64`.
    #[inline]
    pub const fn below(&mut self, bound: u64) -> u64 {
        scale(self.next(), bound)
    }

    /// Returns a random element. Panics if the slice is empty.
    pub fn pick<'a, T>(&mut self, of: &'a [T]) -> &'a T {
        &of[self.below(of.len() as u64) as usize]
    }
}

/// The SplitMix64 finalizer: each input bit flips about half of the output bits.
#[inline]
pub const fn mix(mut word: u64) -> u64 {
    word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ (word >> 31)
}

/// Scales `word` from `0..2^64` to `0..bound`.
#[inline]
pub const fn scale(word: u64, bound: u64) -> u64 {
    ((word as u128 * bound as u128) >> 64) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values come from the reference implementation.
    #[test]
    fn matches_reference_output() {
        let mut random = Random(0);
        assert_eq!(random.next(), 0xe220_a839_7b1d_cdaf);
        assert_eq!(random.next(), 0x6e78_9e6a_a1b9_65f4);
        let mut random = Random(1_234_567);
        let got = [(); 3].map(|()| random.next());
        assert_eq!(got, [6_457_827_717_110_365_317, 3_203_168_211_198_807_973, 9_817_491_932_198_370_423]);
    }

    #[test]
    fn small_range_is_roughly_uniform() {
        let mut random = Random(0);
        let mut seen = [0; 4];
        for _ in 0..400 {
            seen[random.below(4) as usize] += 1;
        }
        assert!(seen.iter().all(|&count| count > 50), "{seen:?}");
    }
}
