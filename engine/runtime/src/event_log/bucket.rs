//! Limits how many lines strangers can cause in the event log.

/// Allows this number of lines at once, then one in each period. It counts those that it refuses, so that the next line
/// can mention them.
#[derive(Clone, Debug)]
pub struct Bucket {
    burst: u32,
    period_ns: u64,
    left: u32,
    /// When the bucket last got one back.
    since_ns: u64,
    unsaid: u32,
}

impl Bucket {
    pub fn new(burst: u32, period_ns: u64) -> Self {
        Self {
            burst,
            period_ns: period_ns.max(1),
            left: burst,
            since_ns: 0,
            unsaid: 0,
        }
    }

    /// Returns whether a line may be written now, and how many were refused since the last one.
    pub fn take(&mut self, now_ns: u64) -> Option<u32> {
        let periods = now_ns.saturating_sub(self.since_ns) / self.period_ns;
        self.since_ns += periods * self.period_ns;
        let back = u32::try_from(periods).unwrap_or(u32::MAX);
        self.left = self.left.saturating_add(back).min(self.burst);
        if self.left == 0 {
            self.unsaid = self.unsaid.saturating_add(1);
            return None;
        }
        self.left -= 1;
        Some(std::mem::take(&mut self.unsaid))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_one_line_a_period_and_none_of_it_is_forgotten() {
        let mut bucket = Bucket::new(3, 1_000);
        let mut said = Vec::new();
        for now_ns in 0..10_000 {
            said.extend(bucket.take(now_ns));
        }
        assert_eq!(said.len(), 3 + 9);
        let all: u32 = said.iter().sum::<u32>() + said.len() as u32 + bucket.unsaid;
        assert_eq!(all, 10_000);
        let unsaid = bucket.unsaid;
        assert_eq!(bucket.take(1_000_000_000), Some(unsaid));
    }
}
