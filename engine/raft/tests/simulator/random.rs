//! A seeded random number generator.

#[derive(Clone, Debug)]
pub struct Random(lockstep_random::Random);

impl Random {
    pub fn new(seed: u64) -> Self {
        Self(lockstep_random::Random(seed))
    }

    pub fn next(&mut self) -> u64 {
        self.0.next()
    }

    /// A number from `low` up to, but not including, `high`.
    pub fn range(&mut self, low: u64, high: u64) -> u64 {
        low + self.next() % (high - low)
    }

    /// True with a probability of `percent`.
    pub fn chance(&mut self, percent: u64) -> bool {
        self.next() % 100 < percent
    }

    pub fn pick<'a, T>(&mut self, from: &'a [T]) -> &'a T {
        &from[self.range(0, from.len() as u64) as usize]
    }
}
