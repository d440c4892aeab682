//! Whether a member keeps up with a log that always moves.
//!
//! A distant member never has the end of such a log, because the log moves on while its batches travel. So the leader measures
//! rounds: it notes where the log ends, and how long the member needs to get that far.

/// See the module.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Rounds {
    /// Where the log ended when the present round began, and when that was.
    present: Option<(u64, u64)>,
    /// How long the last complete round took.
    last_ns: Option<u64>,
}

impl Rounds {
    /// Notes that the member has the log up to `buffered`. `end`: where the log ends now.
    pub fn note(&mut self, buffered: u64, end: u64, now_ns: u64) {
        match self.present {
            Some((goal, _)) if buffered < goal => return,
            Some((_, begun_ns)) => self.last_ns = Some(now_ns.saturating_sub(begun_ns)),
            None => {}
        }
        self.present = Some((end, now_ns));
    }

    /// Whether the member has got, within `longest_ns`, all that the log had.
    pub fn are_short(&self, now_ns: u64, longest_ns: u64) -> bool {
        let has_time = |(_, begun_ns)| now_ns.saturating_sub(begun_ns) <= longest_ns;
        self.last_ns.is_some_and(|ns| ns <= longest_ns) && self.present.is_some_and(has_time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    /// The log grows by 1,000 batches a millisecond from 1,000,000 on, and the member says every 10 ms what it has.
    fn keeps_up(reports: impl Fn(u64) -> u64) -> bool {
        let mut rounds = Rounds::default();
        for ms in (0..2_000).step_by(10) {
            rounds.note(reports(ms), 1_000_000 + 1_000 * ms, ms * MS);
        }
        rounds.are_short(2_000 * MS, 400 * MS)
    }

    #[test]
    fn a_member_counts_by_its_delay_and_not_by_what_it_lacks() {
        let delayed = |ms: u64| 1_000_000 + 1_000 * ms.saturating_sub(150);
        assert!(keeps_up(delayed), "it always lacks 150,000 batches");
        assert!(!keeps_up(|ms| 900 * ms), "it lacks more and more");
        assert!(!keeps_up(|ms| 1_200 * ms), "it has not caught up yet");
        assert!(!keeps_up(|ms| delayed(ms.min(1_500))), "it is away");
    }
}
