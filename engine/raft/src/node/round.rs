//! Catch-up rounds: whether a peer keeps up with a log that grows continuously.
//!
//! A distant peer never reaches the end of such a log, because the log grows while batches are in
//! flight. So the leader measures rounds: it records the commit index, and how long the peer needs to
//! reach it. A voter that every commit waits for is therefore never behind.

/// The catch-up rounds of one peer.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Rounds {
    /// The commit index at the beginning of the current round, and that time.
    current: Option<(u64, u64)>,
    /// How long the last complete round took.
    last_ns: Option<u64>,
}

impl Rounds {
    /// Records that the peer has the log up to `acknowledged`. `end`: the leader's commit index.
    pub fn record(&mut self, acknowledged: u64, end: u64, now_ns: u64) {
        match self.current {
            Some((goal, _)) if acknowledged < goal => return,
            Some((_, begun_ns)) => self.last_ns = Some(now_ns.saturating_sub(begun_ns)),
            None => {}
        }
        self.current = Some((end, now_ns));
    }

    /// The duration of the last round or of the current one, whichever is longer.
    pub fn longest_ns(&self, now_ns: u64) -> u64 {
        let current_ns = self.current.map(|(_, begun_ns)| now_ns.saturating_sub(begun_ns));
        self.last_ns.max(current_ns).unwrap_or(0)
    }

    pub fn has_completed(&self) -> bool {
        self.last_ns.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    /// The log grows by 1,000 batches a millisecond from 1,000,000 on, and the peer acknowledges
    /// every 10 ms.
    fn keeps_up(reports: impl Fn(u64) -> u64) -> bool {
        let mut rounds = Rounds::default();
        for ms in (0..2_000).step_by(10) {
            rounds.record(reports(ms), 1_000_000 + 1_000 * ms, ms * MS);
        }
        rounds.longest_ns(2_000 * MS) <= 400 * MS
    }

    #[test]
    fn catch_up_is_measured_in_time_not_batches() {
        let delayed = |ms: u64| 1_000_000 + 1_000 * ms.saturating_sub(150);
        assert!(keeps_up(delayed), "a constant lag of 150,000 batches");
        assert!(!keeps_up(|ms| 900 * ms), "a growing lag");
        assert!(!keeps_up(|ms| 1_200 * ms), "it has not caught up yet");
        assert!(!keeps_up(|ms| delayed(ms.min(1_500))), "it has stopped replying");
    }
}
