//! Measures the publisher's lag as time, without comparing the clocks of two nodes.

/// The feed is current if it has published what was committed this long ago.
const LAG_NS_MAX: u64 = 1_000_000_000;

#[derive(Debug, Default)]
pub(super) struct Lag {
    /// Everything that was committed at this time is published.
    complete_ns: Option<u64>,
    /// A commit index that is not reached yet, and when it was seen.
    target: Option<(u64, u64)>,
}

impl Lag {
    /// Takes the indices of the last published batch, and of the last one that was committed at `known_ns`.
    pub fn update(&mut self, known_ns: u64, published: u64, committed: u64) {
        if published >= committed {
            self.complete_ns = Some(known_ns);
            self.target = None;
            return;
        }
        if let Some((_, seen_ns)) = self.target.take_if(|(index, _)| published >= *index) {
            self.complete_ns = Some(seen_ns);
        }
        self.target.get_or_insert((committed, known_ns));
    }

    /// The time until which the feed is current without further progress. `None` if it is not current.
    pub fn current_until_ns(&self, now_ns: u64) -> Option<u64> {
        Some(self.complete_ns? + LAG_NS_MAX).filter(|until_ns| now_ns < *until_ns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_steady_lag_is_current_and_a_stall_is_not() {
        let mut lag = Lag::default();
        let mut is_current = |ms: u64, published, committed| {
            lag.update(ms * 1_000_000, published, committed);
            lag.current_until_ns(ms * 1_000_000).is_some()
        };
        assert!(!is_current(0, 0, 10), "nothing is published yet");
        for step in 1..50 {
            assert!(is_current(100 * step, 10 * step, 10 * step + 10));
        }
        assert!(is_current(5_700, 490, 500));
        assert!(!is_current(5_800, 490, 500));
        assert!(!is_current(7_000, 500, 900), "it has only reached an old target");
        assert!(is_current(7_001, 900, 900));
    }
}
