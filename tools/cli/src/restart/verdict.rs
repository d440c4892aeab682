//! Compares how clients fare under a new leader with how they fared under the previous one. No I/O and no clock.

use lockstep_api::admin::protocol::OrderTally;
use std::time::Duration;

/// Resends and cancellations follow every change of leader, so the first moment alone is not judged.
const OBSERVATION_MIN: Duration = Duration::from_secs(1);
/// How much longer a probation lasts while its evidence is doubtful.
pub const EXTENSION: Duration = Duration::from_secs(10);
/// Fewer events than this are no evidence by themselves.
const EVENTS_MIN: u64 = 10;
/// The failures that suffice if most orders still fail at the end of the extension.
const FAILURES_MIN: u64 = 3;
/// The share of failures that is tolerated where the previous leader had none.
const TOLERANCE: f64 = 0.05;

/// What this node has applied under the previous leader.
#[derive(Clone, Copy, Debug, Default)]
pub struct Baseline {
    pub all: OrderTally,
    /// The last second or so. A burst of rejects that has just begun is diluted in `all`.
    pub recent: OrderTally,
    pub sessions: u64,
}

/// What this node has counted as the leader.
#[derive(Clone, Copy, Debug, Default)]
pub struct Observed {
    pub tally: OrderTally,
    /// The sessions that are logged in, or have left of their own accord.
    pub sessions: u64,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    Pending,
    Passed,
    /// With the reason.
    Failed(String),
}

fn share(tally: OrderTally) -> f64 {
    tally.failed as f64 / tally.orders.max(1) as f64
}

impl Baseline {
    /// The verdict after leading for `elapsed` of `duration`. It is never pending after `duration` and [`EXTENSION`].
    pub fn judge(&self, observed: Observed, elapsed: Duration, duration: Duration) -> Verdict {
        let OrderTally { orders, failed } = observed.tally;
        let reference = if share(self.recent) > share(self.all) { self.recent } else { self.all };
        let before = share(reference);
        let halfway = (1.0 + before) / 2.0;
        let excess_over = |limit: f64| failed as f64 - limit * orders as f64;
        let excess = excess_over(halfway.min(2.0 * before + TOLERANCE));
        let failures = || {
            format!(
                "{failed} of {orders} orders were rejected or ended their connection; the previous leader rejected {} of {}",
                reference.failed, reference.orders
            )
        };
        // The standard deviation of a binomial count is at most half the root of the trials, so this is four of them.
        let is_significant = failed >= EVENTS_MIN && excess > 2.0 * (orders as f64).sqrt();
        if is_significant && elapsed >= OBSERVATION_MIN.min(duration) {
            return Verdict::Failed(failures());
        }
        let doubt = if 2 * observed.sessions < self.sessions {
            Some(format!("only {} of {} sessions have logged in again", observed.sessions, self.sessions))
        } else if orders == 0 && observed.sessions != 0 && self.recent.orders >= EVENTS_MIN {
            Some(format!("it answered no order; the previous leader answered {} at its end", self.recent.orders))
        } else {
            (failed >= FAILURES_MIN && excess_over(halfway) > 0.0).then(failures)
        };
        match doubt {
            None if elapsed >= duration => Verdict::Passed,
            Some(why) if elapsed >= duration + EXTENSION => Verdict::Failed(why),
            _ => Verdict::Pending,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each pair is failures and orders. The previous leader had four sessions, and the probation lasts 10 s.
    #[test]
    fn only_a_clear_deterioration_fails() {
        let tally = |(failed, orders)| OrderTally { orders, failed };
        for (all, recent, now, sessions, seconds, expected) in [
            ((0, 500), (0, 100), (0, 900), 4, 9, "Pending"),
            ((0, 500), (0, 100), (40, 1000), 4, 10, "Passed"),
            ((0, 500), (0, 100), (50, 50), 4, 0, "Pending"),
            ((0, 500), (0, 100), (100, 100), 4, 1, "100 of 100 orders"),
            ((0, 500), (0, 100), (1000, 10_000), 4, 5, "1000 of 10000 orders"),
            // Rejects that were going on, or had just begun.
            ((150, 500), (30, 100), (450, 1000), 4, 10, "Passed"),
            ((150, 500), (30, 100), (1000, 1000), 4, 10, "rejected 150 of 500"),
            ((500, 500), (100, 100), (1000, 1000), 4, 10, "Passed"),
            ((60, 500), (60, 60), (1000, 1000), 4, 10, "Passed"),
            // A quiet venue.
            ((0, 0), (0, 0), (0, 0), 4, 10, "Passed"),
            ((0, 0), (0, 0), (2, 2), 4, 10, "Passed"),
            ((0, 2), (0, 0), (5, 5), 4, 19, "Pending"),
            ((0, 2), (0, 0), (5, 5), 4, 20, "5 of 5 orders"),
            // Clients that cannot log in, or get no response.
            ((0, 0), (0, 0), (0, 0), 1, 19, "Pending"),
            ((0, 0), (0, 0), (0, 0), 1, 20, "only 1 of 4 sessions"),
            ((0, 500), (0, 100), (0, 0), 4, 20, "answered no order"),
        ] {
            let baseline = Baseline { all: tally(all), recent: tally(recent), sessions: 4 };
            let observed = Observed { tally: tally(now), sessions };
            let verdict = baseline.judge(observed, Duration::from_secs(seconds), Duration::from_secs(10));
            assert!(format!("{verdict:?}").contains(expected), "{baseline:?} {observed:?} {seconds} s: {verdict:?}");
        }
    }
}
