//! The venue's clock, which gives each batch its timestamp. This is the only use of wall time in the pipeline.
//!
//! Venue time always increases. If the wall clock is behind it (because it was set back, or was ahead when the log was
//! written), venue time runs slower than real time by one part in [`CATCH_UP`], until the wall clock has caught up.

mod at_start;
mod steady;
mod watch;

use crate::platform::SharedPlatform;
pub use at_start::{ClockRefusal, compare_with_log, signed_span};
use lockstep_record::Timestamp;
pub use steady::{OFFSET_NS_MAX, SKEW_NS_MAX, SteadyClock};
pub use watch::ClockWatch;

/// The node exits if steps of the wall clock add up to more than this in either direction.
pub const CLOCK_STEP_NS_MAX: u64 = 10 * 1_000_000_000;
/// While venue time is ahead of the wall clock, it loses one second in this many.
pub const CATCH_UP: u64 = 8;
/// Without steps, the wall clock drifts from the monotonic clock by less than one part in this
/// many.
const DRIFT: u64 = 1000;
/// Smaller differences do not count as steps: the thread may have been preempted between reading
/// the two clocks.
const STEP_NS_MIN: u64 = 50_000_000;
/// If the wall clock has gained more than this on the caller's monotonic time, both are read again.
const STALL_NS_MIN: i128 = 1_000_000;

/// The source of wall time. The simulator has its own.
pub trait WallClock: Send {
    /// ns since the Unix epoch, UTC.
    fn now_ns(&self) -> u64;

    /// The monotonic clock of the same machine, if this clock knows it.
    fn steady_ns(&self) -> Option<u64> {
        None
    }
}

impl WallClock for SharedPlatform {
    #[inline]
    fn now_ns(&self) -> u64 {
        self.wall_ns()
    }

    fn steady_ns(&self) -> Option<u64> {
        Some(self.monotonic_ns())
    }
}

/// Creates the timestamps of batches.
#[derive(Debug)]
pub struct BatchClock<C> {
    clock: C,
    previous: Timestamp,
    /// How far venue time is ahead of the wall clock.
    ahead_ns: u64,
    /// Number of times that the wall clock was set back.
    steps_back: u64,
    last: Option<Reading>,
}

/// Both clocks at the last batch.
#[derive(Clone, Copy, Debug)]
struct Reading {
    monotonic_ns: u64,
    /// Wall time minus monotonic time, against which steps are measured. It follows drift, but not
    /// steps.
    offset_ns: i128,
}

/// How far venue time is ahead of a wall clock that shows `wall_ns` and will have caught up at `agrees_at_ns`. The
/// result falls continuously, even while no batch is made.
pub fn ahead_at(wall_ns: u64, agrees_at_ns: u64) -> u64 {
    agrees_at_ns.saturating_sub(wall_ns) / CATCH_UP
}

/// The wall clock's steps, measured against the monotonic clock, add up to more than
/// [`CLOCK_STEP_NS_MAX`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ClockStep {
    pub by_ns: i128,
}

impl<C: WallClock> BatchClock<C> {
    /// Continues a log whose last batch has the timestamp `previous`.
    pub fn new(clock: C, previous: Timestamp) -> Self {
        let ahead_ns = previous.0.saturating_sub(clock.now_ns());
        Self { clock, previous, ahead_ns, steps_back: 0, last: None }
    }

    /// Continues the log after another node may have led. Its last batch has the timestamp `previous`. Changes of the
    /// wall clock since this node last led do not count.
    pub fn resume(&mut self, previous: Timestamp) {
        self.previous = self.previous.max(previous);
        self.ahead_ns = self.previous.0.saturating_sub(self.clock.now_ns());
        self.last = None;
    }

    /// The timestamp for a batch that is closed at `monotonic_ns`.
    pub fn stamp(&mut self, monotonic_ns: u64) -> Result<Timestamp, ClockStep> {
        let wall = self.clock.now_ns();
        let offset = i128::from(wall) - i128::from(monotonic_ns);
        // The process may have stalled since the caller read the monotonic clock. That is not a clock step, and the
        // next batch must not count the stall as time that has passed since this one.
        if self.last.is_none_or(|last| offset - last.offset_ns > STALL_NS_MIN)
            && let Some(now_ns) = self.clock.steady_ns()
            && now_ns > monotonic_ns
        {
            return self.stamp_at(self.clock.now_ns(), now_ns);
        }
        self.stamp_at(wall, monotonic_ns)
    }

    fn stamp_at(&mut self, wall: u64, monotonic_ns: u64) -> Result<Timestamp, ClockStep> {
        let offset = i128::from(wall) - i128::from(monotonic_ns);
        let last = self.last.unwrap_or(Reading { monotonic_ns, offset_ns: offset });
        let drift = i128::from(monotonic_ns.saturating_sub(last.monotonic_ns) / DRIFT);
        let reference = last.offset_ns + (offset - last.offset_ns).clamp(-drift, drift);
        let by_ns = offset - reference;
        if by_ns.unsigned_abs() > u128::from(CLOCK_STEP_NS_MAX) {
            return Err(ClockStep { by_ns });
        }
        let at = self.estimate(wall, monotonic_ns).max(self.previous.0 + 1);
        let ahead_ns = at.saturating_sub(wall);
        if ahead_ns > self.ahead_ns.saturating_add(STEP_NS_MIN) {
            self.steps_back += 1;
        }
        self.ahead_ns = ahead_ns;
        self.previous = Timestamp(at);
        self.last = Some(Reading { monotonic_ns, offset_ns: reference });
        Ok(self.previous)
    }

    /// Venue time when the wall clock shows `wall`. It always rises, whatever the wall clock does.
    #[inline]
    fn estimate(&self, wall: u64, monotonic_ns: u64) -> u64 {
        let since = self.last.map_or(monotonic_ns, |last| last.monotonic_ns);
        let elapsed = monotonic_ns.saturating_sub(since);
        wall.max(self.previous.0.saturating_add(elapsed - elapsed / CATCH_UP))
    }

    /// How long the process stalled between reading `monotonic_ns` and the last [`Self::stamp`], which was given it.
    pub fn stalled_ns(&self, monotonic_ns: u64) -> u64 {
        self.last.map_or(0, |last| last.monotonic_ns.saturating_sub(monotonic_ns))
    }

    /// Present venue time, for deadlines. This is not a batch's timestamp.
    pub fn now(&self, monotonic_ns: u64) -> Timestamp {
        Timestamp(self.estimate(self.clock.now_ns(), monotonic_ns))
    }

    /// How far venue time is ahead of the wall clock, in ns; 0 = not ahead.
    pub fn ahead_ns(&self) -> u64 {
        self.ahead_ns
    }

    /// The time that the wall clock will show when it has caught up with venue time; 0 = it already has. See
    /// [`ahead_at`].
    pub fn agrees_at_ns(&self) -> u64 {
        match self.ahead_ns {
            0 => 0,
            ahead_ns => self.previous.0.saturating_add(ahead_ns.saturating_mul(CATCH_UP - 1)),
        }
    }

    /// Number of times that the wall clock was set back.
    pub fn steps_back(&self) -> u64 {
        self.steps_back
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    const S: u64 = 1_000_000_000;

    struct Fake(Cell<u64>);
    impl WallClock for Fake {
        fn now_ns(&self) -> u64 {
            self.0.get()
        }
    }

    fn at(wall_s: u64, log_s: u64) -> BatchClock<Fake> {
        BatchClock::new(Fake(Cell::new(wall_s * S)), Timestamp(log_s * S))
    }

    /// Regression: a leader was frozen for ten seconds between reading the monotonic clock and the
    /// wall clock. It took this for a clock step, and exited when it resumed.
    #[test]
    fn process_stall_is_not_a_clock_step() {
        struct Frozen;
        impl WallClock for Frozen {
            fn now_ns(&self) -> u64 {
                1_030 * S
            }
            fn steady_ns(&self) -> Option<u64> {
                Some(30 * S)
            }
        }
        let mut clock = BatchClock::new(Frozen, Timestamp(999 * S));
        clock.previous = Timestamp(1_010 * S);
        clock.last = Some(Reading { monotonic_ns: 10 * S, offset_ns: i128::from(1_000 * S) });
        assert_eq!(clock.stamp(10 * S), Ok(Timestamp(1_030 * S)));
    }

    /// Regression: a leader was preempted for 800 ms between reading the two clocks. The next batch counted that time
    /// again, so its timestamp was 700 ms ahead, and the node warned about time synchronisation.
    #[test]
    fn process_stall_does_not_advance_venue_time() {
        const MS: u64 = 1_000_000;
        struct Machine(Cell<u64>);
        impl WallClock for Machine {
            fn now_ns(&self) -> u64 {
                1_000 * S + self.0.get()
            }
            fn steady_ns(&self) -> Option<u64> {
                Some(self.0.get())
            }
        }
        let mut clock = BatchClock::new(Machine(Cell::new(0)), Timestamp(0));
        for (read_ms, stamped_ms) in [(0, 0), (10, 810), (811, 811)] {
            clock.clock.0.set(stamped_ms * MS);
            let expected = Timestamp(1_000 * S + stamped_ms * MS);
            assert_eq!(clock.stamp(read_ms * MS), Ok(expected));
        }
        assert_eq!((clock.ahead_ns(), clock.steps_back()), (0, 0));
    }

    #[test]
    fn a_clock_that_agrees_with_the_log_is_taken_as_it_is() {
        let mut clock = at(1000, 999);
        assert_eq!(clock.stamp(0), Ok(Timestamp(1000 * S)));
        assert_eq!(clock.stamp(0), Ok(Timestamp(1000 * S + 1)));
        clock.clock.0.set(4600 * S);
        let idle = clock.stamp(3600 * S);
        assert_eq!(idle, Ok(Timestamp(4600 * S)), "an idle hour is not a step");
        assert_eq!((clock.ahead_ns(), clock.steps_back()), (0, 0));
        clock.clock.0.set(4600 * S - 11 * S);
        assert!(clock.stamp(3600 * S).is_err());
        clock.clock.0.set(4600 * S + 11 * S);
        assert!(clock.stamp(3600 * S).is_err());
    }

    /// Regression: at a start the clock was an hour behind the last batch. For an hour each batch was only one
    /// nanosecond later than the one before, so throttles never reset and auctions did not end.
    #[test]
    fn time_advances_after_a_start_with_a_clock_behind_the_log() {
        let mut clock = at(6400, 10_000);
        let mut last = clock.stamp(0).unwrap();
        assert_eq!(last, Timestamp(10_000 * S + 1));
        for minute in 1..=8 * 60 {
            clock.clock.0.set((6400 + 60 * minute) * S);
            let next = clock.stamp(60 * minute * S).unwrap();
            let passed = next.0 - last.0;
            assert!((52 * S..=60 * S).contains(&passed), "{passed}");
            last = next;
        }
        assert_eq!(clock.ahead_ns(), 1, "an hour is caught up within eight");
        assert_eq!(clock.steps_back(), 0, "the clock was not set back since");
        assert_eq!(clock.now(8 * 3600 * S).0, last.0, "deadlines see the same time");
    }

    /// Regression: the schedule used how far venue time had been ahead at the last batch, which was hours ago. So it
    /// opened the next day before its midnight in venue time. The state machine refused this, and the venue had no
    /// trading day.
    #[test]
    fn estimate_without_a_batch_is_never_ahead_of_venue_time() {
        let mut clock = at(6400, 10_000);
        clock.stamp(0).unwrap();
        let agrees_at_ns = clock.agrees_at_ns();
        for minute in [0, 1, 60, 479, 480, 481, 6000] {
            let wall_ns = (6400 + 60 * minute) * S;
            clock.clock.0.set(wall_ns);
            let estimate = wall_ns + ahead_at(wall_ns, agrees_at_ns);
            let batch = clock.now(60 * minute * S).0;
            assert!((batch - 10..=batch).contains(&estimate), "{minute}");
        }
        clock.stamp(6000 * 60 * S).unwrap();
        assert_eq!(clock.agrees_at_ns(), 0);
    }

    /// Regression: small changes backwards were accepted one by one, whatever their sum, so venue time could stand
    /// still for ever.
    #[test]
    fn small_steps_back_are_counted_and_their_sum_is_bounded() {
        let mut clock = at(1000, 0);
        let mut last = clock.stamp(0).unwrap();
        let mut wall = 1000 * S;
        for second in 1..=10 {
            // The clock shows the same second again and again.
            wall += S / 1000;
            clock.clock.0.set(wall);
            let next = clock.stamp(second * S).unwrap();
            assert!(next.0 - last.0 >= S / 2 || second == 1, "time stands still");
            assert_eq!(clock.steps_back(), second);
            last = next;
        }
        let sum = clock.stamp(12 * S).unwrap_err();
        assert!(sum.by_ns < -i128::from(CLOCK_STEP_NS_MAX), "{sum:?}");
    }

    /// A clock that time synchronisation corrects by 500 parts in a million for a week must not be refused.
    #[test]
    fn drift_is_not_a_step() {
        let mut clock = at(1000, 0);
        for minute in 0..7 * 24 * 60 {
            let monotonic_ns = minute * 60 * S;
            clock.clock.0.set(1000 * S + monotonic_ns - monotonic_ns / 2000);
            clock.stamp(monotonic_ns).unwrap();
            assert_eq!(clock.ahead_ns(), 0);
        }
    }
}
