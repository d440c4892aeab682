//! Detects outages that a node survives, such as a pause of its virtual machine or a stall of its disk (decision 0160).
//!
//! The log cannot show them, because an idle venue writes no batches either. An idle sequencer still runs duty cycles.

use crate::status::leader_history::OUTAGE_NS_MIN;
use lockstep_record::LogIndex;

/// How often the sequencer calls [`OutageDetector::check`].
pub(crate) const CHECK_PERIOD_NS: u64 = 100_000_000;

/// A term that begins this soon after an outage follows it. After a longer election, `LeaderHistory` reports one.
const RECENT_NS: u64 = 2 * OUTAGE_NS_MIN;

/// All times are on the monotonic clock.
#[derive(Debug, Default)]
pub(crate) struct OutageDetector {
    /// When the node last ran without being stalled, or an outage was reported.
    progress_ns: Option<u64>,
    /// The argument of the last check.
    awaited: Option<LogIndex>,
    reported_ns: Option<u64>,
}

impl OutageDetector {
    /// Returns whether the node has not run, or has waited for the same batch, for the length of an outage. A stall
    /// that continues is reported again. `awaited` is a leader's oldest batch that is not applied yet.
    pub fn check(&mut self, now_ns: u64, awaited: Option<LogIndex>) -> bool {
        let is_outage = self.progress_ns.is_some_and(|at_ns| now_ns > at_ns + OUTAGE_NS_MIN);
        let is_stalled = awaited.is_some() && awaited == self.awaited;
        self.awaited = awaited;
        if is_outage || !is_stalled {
            self.progress_ns = Some(now_ns);
        }
        if is_outage {
            self.reported_ns = Some(now_ns);
        }
        is_outage
    }

    /// Returns whether a term that begins now follows an outage. If all nodes were paused, an election may remove the
    /// previous leader's report from the log.
    pub fn is_recent(&self, now_ns: u64) -> bool {
        self.reported_ns.is_some_and(|at_ns| now_ns <= at_ns + RECENT_NS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_leader_has_an_outage_but_an_idle_or_busy_one_does_not() {
        let outages = |awaited: fn(u64) -> Option<u64>| -> Vec<u64> {
            let mut detector = OutageDetector::default();
            (0..15).filter(|&second| detector.check(second * 1_000_000_000, awaited(second).map(LogIndex))).collect()
        };
        assert!(outages(|_| None).is_empty());
        assert!(outages(|second| Some(second / 4)).is_empty());
        assert_eq!(outages(|_| Some(1)), [6, 12]);
    }
}
