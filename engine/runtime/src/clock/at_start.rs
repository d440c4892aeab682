//! Compares the clock with the log's last batch at the start, before anything is written.
//!
//! A wrong clock does lasting damage: timestamps never go back, so after one batch from next year every later start
//! finds its clock behind the log. Therefore the start checks both directions.

use super::{CATCH_UP, CLOCK_STEP_NS_MAX};
use jiff::Timestamp;
use std::fmt;

const SECOND_NS: u64 = 1_000_000_000;
const DAY_NS: u64 = 86_400 * SECOND_NS;
/// After a longer pause than this, an operator must confirm that the clock is right.
const IDLE_NS_MAX: u64 = 30 * DAY_NS;

/// The error if the clock and the log's last batch are too far apart.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClockRefusal {
    clock_ns: u64,
    log_ns: u64,
}

/// Compares the clock with the timestamp of the log's last batch (0 = an empty log). Returns a message for the
/// operator, if there is one. `accepted`: the operator has confirmed that the clock is right.
pub fn compare_with_log(clock_ns: u64, log_ns: u64, accepted: bool) -> Result<Option<String>, ClockRefusal> {
    let refusal = ClockRefusal { clock_ns, log_ns };
    let behind_ns = log_ns.saturating_sub(clock_ns);
    let is_ahead = log_ns != 0 && clock_ns.saturating_sub(log_ns) > IDLE_NS_MAX;
    if !accepted && (behind_ns > CLOCK_STEP_NS_MAX || is_ahead) {
        return Err(refusal);
    }
    Ok((behind_ns != 0 || is_ahead).then(|| refusal.accepted()))
}

impl ClockRefusal {
    fn behind_ns(&self) -> u64 {
        self.log_ns.saturating_sub(self.clock_ns)
    }

    fn accepted(&self) -> String {
        let both = self.both();
        let behind = self.behind_ns();
        if behind == 0 {
            return format!("clock: {both}: accepted");
        }
        format!(
            "clock: {both}: venue time continues from the log's and runs slower by one part in {CATCH_UP}, until the \
             clock has caught up in {}",
            span(behind.saturating_mul(CATCH_UP))
        )
    }

    /// Both times and the difference between them, as text.
    fn both(&self) -> String {
        let (apart, word) = match self.behind_ns() {
            0 => (self.clock_ns - self.log_ns, "after"),
            behind => (behind, "before"),
        };
        format!(
            "this host's clock reads {}, {} {word} the log's last batch ({})",
            instant(self.clock_ns),
            span(apart),
            instant(self.log_ns)
        )
    }
}

impl fmt::Display for ClockRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; nothing was written. ", self.both())?;
        if self.behind_ns() == 0 {
            return write!(
                f,
                "If the clock is wrong, correct it first (`timedatectl`, `chronyc tracking`): what is written with it \
                 cannot be undone. If the venue really was down that long, start it with `--accept-clock`"
            );
        }
        write!(
            f,
            "If the clock is wrong, correct it (`timedatectl`, `chronyc tracking`) and start again. If it is right, an \
             earlier run wrote with a clock that was ahead: wait {}, or start with `--accept-clock`: venue time then continues \
             from the log's and runs slower until the clock has caught up, in {}",
            span(self.behind_ns()),
            span(self.behind_ns().saturating_mul(CATCH_UP))
        )
    }
}

/// `2026-12-17 18:30:05 UTC`
fn instant(ns: u64) -> String {
    let text = Timestamp::from_second((ns / SECOND_NS) as i64).map(|at| at.to_string());
    text.map_or_else(|_| format!("{ns} ns after 1970"), |text| text.replace('T', " ").replace('Z', " UTC"))
}

/// A step or a skew: `+2 h`, `-59 min 58 s`.
pub fn signed_span(ns: i64) -> String {
    let sign = if ns < 0 { '-' } else { '+' };
    // To the nearest second: `span` rounds up.
    let seconds = (ns.unsigned_abs() + SECOND_NS / 2) / SECOND_NS;
    format!("{sign}{}", span(seconds * SECOND_NS))
}

/// The two largest units: `365 d 2 h`, `59 min 58 s`.
fn span(ns: u64) -> String {
    let seconds = ns.div_ceil(SECOND_NS);
    let units = [(seconds / 86_400, "d"), (seconds / 3600 % 24, "h"), (seconds / 60 % 60, "min"), (seconds % 60, "s")];
    let first = units.iter().position(|(count, _)| *count != 0);
    let shown = units.iter().skip(first.unwrap_or(3)).take(2);
    let texts: Vec<_> = shown.filter(|(count, _)| *count != 0).map(|(count, unit)| format!("{count} {unit}")).collect();
    if texts.is_empty() {
        return "0 s".to_owned();
    }
    texts.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_797_532_205 * SECOND_NS;
    const HOUR: u64 = 3600 * SECOND_NS;

    #[test]
    fn ordinary_start_reports_nothing() {
        for log_ns in [0, NOW - 1, NOW - 29 * DAY_NS] {
            assert_eq!(compare_with_log(NOW, log_ns, false), Ok(None));
        }
        let small = compare_with_log(NOW, NOW + 9 * SECOND_NS, false).unwrap();
        assert!(small.unwrap().contains("caught up in 1 min 12 s"));
    }

    #[test]
    fn a_clock_behind_the_log_is_refused_with_both_times_and_the_remedy() {
        let refused = compare_with_log(NOW, NOW + HOUR, false).unwrap_err();
        let message = refused.to_string();
        let names = ["2026-12-17 18:30:05 UTC", "2026-12-17 19:30:05 UTC", "1 h before", "--accept-clock", "in 8 h"];
        for name in names {
            assert!(message.contains(name), "{name}: {message}");
        }
        let accepted = compare_with_log(NOW, NOW + HOUR, true).unwrap().unwrap();
        assert!(accepted.contains("1 h before"), "{accepted}");
    }

    /// Regression: a start with the wrong year wrote batches, and at every later start the clock was behind the log.
    #[test]
    fn a_clock_far_ahead_of_the_log_is_refused_before_it_writes() {
        let refused = compare_with_log(NOW + 365 * DAY_NS, NOW, false).unwrap_err();
        let message = refused.to_string();
        assert!(message.contains("365 d after"), "{message}");
        assert!(message.contains("cannot be undone"), "{message}");
        assert!(compare_with_log(NOW + 365 * DAY_NS, NOW, true).unwrap().is_some());
    }
}
