//! Reports to the event log when venue time differs from the wall clock, and when both agree again.

/// Smaller differences are not reported, because they disappear within a second.
const REPORT_NS_MIN: u64 = 100_000_000;

/// The difference that was last reported.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClockWatch {
    reported_ns: u64,
}

impl ClockWatch {
    /// Checks how far venue time is ahead of the wall clock. Reports a new difference, or one that has doubled.
    pub fn check(&mut self, ahead_ns: u64) {
        match self.change(ahead_ns) {
            None => {}
            Some(0) => tracing::info!("clock: the wall clock has caught up with venue time"),
            Some(ahead_ns) => tracing::warn!(
                ahead_ms = ahead_ns / 1_000_000,
                "clock: the wall clock is behind venue time, which runs slower until the clock has caught up; check time \
                 synchronisation (`timedatectl`, `chronyc tracking`)"
            ),
        }
    }

    fn change(&mut self, ahead_ns: u64) -> Option<u64> {
        let is_over = self.reported_ns != 0 && ahead_ns < REPORT_NS_MIN / 10;
        let is_new = ahead_ns >= REPORT_NS_MIN.max(self.reported_ns.saturating_mul(2));
        if is_over {
            self.reported_ns = 0;
            return Some(0);
        }
        is_new.then(|| {
            self.reported_ns = ahead_ns;
            ahead_ns
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_difference_is_reported_once_and_so_is_its_end() {
        const MS: u64 = 1_000_000;
        let mut watch = ClockWatch::default();
        let seen = [0, 99, 100, 199, 200, 50, 9, 0, 100].map(|ms| watch.change(ms * MS));
        let expected = [0, 0, 100, 0, 200, 0, 0, 0, 100].map(|ms| (ms != 0).then_some(ms * MS));
        assert_eq!(seen[..6], expected[..6]);
        assert_eq!(seen[6..], [Some(0), None, expected[8]]);
    }
}
