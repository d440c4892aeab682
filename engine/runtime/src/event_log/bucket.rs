//! Rate limits the event log lines that unauthenticated clients and peers can cause.

/// A token bucket: allows a burst of lines, then one per period. It counts the suppressed lines, so
/// that the next line can report them.
#[derive(Clone, Debug)]
pub struct Bucket {
    burst: u32,
    period_ns: u64,
    left: u32,
    /// When the bucket was last refilled.
    since_ns: u64,
    suppressed: u32,
}

impl Bucket {
    pub fn new(burst: u32, period_ns: u64) -> Self {
        Self { burst, period_ns: period_ns.max(1), left: burst, since_ns: 0, suppressed: 0 }
    }

    /// Takes a token. Returns the number of lines suppressed since the last one, or `None` if this
    /// line must be suppressed too.
    pub fn take(&mut self, now_ns: u64) -> Option<u32> {
        let periods = now_ns.saturating_sub(self.since_ns) / self.period_ns;
        self.since_ns += periods * self.period_ns;
        let back = u32::try_from(periods).unwrap_or(u32::MAX);
        self.left = self.left.saturating_add(back).min(self.burst);
        if self.left == 0 {
            self.suppressed = self.suppressed.saturating_add(1);
            return None;
        }
        self.left -= 1;
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_is_rate_limited_and_counted() {
        let mut bucket = Bucket::new(3, 1_000);
        let mut admitted = Vec::new();
        for now_ns in 0..10_000 {
            admitted.extend(bucket.take(now_ns));
        }
        assert_eq!(admitted.len(), 3 + 9);
        let all: u32 = admitted.iter().sum::<u32>() + admitted.len() as u32 + bucket.suppressed;
        assert_eq!(all, 10_000);
        let suppressed = bucket.suppressed;
        assert_eq!(bucket.take(1_000_000_000), Some(suppressed));
    }
}
