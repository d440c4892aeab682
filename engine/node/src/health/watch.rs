//! Judges the progress of the order path's threads and of the control thread, and decides what to report. No I/O and no
//! clock.

use lockstep_runtime::health::NodeState;
use lockstep_runtime::pulse::CONTROL_STALL_TIMEOUT;
use std::time::Duration;

/// A thread without a duty cycle for this long makes the node `stalled`. A parked thread runs one at least every 5 ms,
/// and the engine yields within a long batch.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);
/// After this time in a state that may wait for peers, the start counts as complete. A bootstrap passes through it
/// faster.
const PEER_WAIT_MAX: Duration = Duration::from_secs(3);
/// A longer shutdown is abandoned, and starves the watchdog. It equals the unit's `TimeoutStopSec`, which does not
/// apply to `admin restart`.
pub(crate) const STOP_TIMEOUT: Duration = Duration::from_secs(300);

/// What was observed of one thread.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    /// Changes with each duty cycle; 0 until the first one.
    pub pulse: u64,
    /// The thread is in uninterruptible sleep, which in practice means that it waits for a disk.
    pub is_blocked: bool,
    /// No order waits for this thread, so it may be silent for [`CONTROL_STALL_TIMEOUT`].
    pub is_control: bool,
}

/// A thread that makes no progress.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Stall {
    /// Its position among the samples.
    pub thread: usize,
    pub is_blocked: bool,
}

/// What to report.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Verdict {
    pub state: NodeState,
    /// The cause of [`NodeState::Stalled`].
    pub stall: Option<Stall>,
    /// The service manager need not wait for the start any longer. It stays true.
    pub is_started: bool,
    pub feeds_watchdog: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Thread {
    pulse: u64,
    silent: Duration,
}

/// The life cycle of a node, and the progress of its threads.
#[derive(Debug)]
pub(super) struct Watch {
    /// The interval between samples. Time is counted in samples, so a pause of the whole process is not a stall of a
    /// thread.
    period: Duration,
    state: NodeState,
    in_state: Duration,
    is_started: bool,
    threads: Vec<Thread>,
}

impl Watch {
    pub fn new(period: Duration) -> Self {
        Self { period, state: NodeState::Starting, in_state: Duration::ZERO, is_started: false, threads: Vec::new() }
    }

    pub fn set_state(&mut self, state: NodeState) -> Verdict {
        assert_ne!(state, NodeState::Stalled, "a stall is derived");
        if std::mem::replace(&mut self.state, state) != state {
            self.in_state = Duration::ZERO;
        }
        self.is_started |= state == NodeState::Running;
        self.verdict(None, true)
    }

    /// Takes one sample of each thread, always in the same order.
    pub fn handle_samples(&mut self, samples: impl ExactSizeIterator<Item = Sample>) -> Verdict {
        self.in_state += self.period;
        let may_wait = matches!(self.state, NodeState::StateSync | NodeState::Repairing);
        self.is_started |= may_wait && self.in_state >= PEER_WAIT_MAX;
        // Threads end one by one, and the last state hash has no duty cycles.
        if self.state == NodeState::Stopping {
            return self.verdict(None, self.in_state < STOP_TIMEOUT);
        }
        self.threads.resize(samples.len(), Thread::default());
        let mut stall = None;
        let mut feeds_watchdog = true;
        for (at, (thread, sample)) in self.threads.iter_mut().zip(samples).enumerate() {
            let Sample { pulse, is_blocked, is_control } = sample;
            if std::mem::replace(&mut thread.pulse, pulse) != pulse || pulse == 0 {
                thread.silent = Duration::ZERO;
                continue;
            }
            thread.silent += self.period;
            if is_control && thread.silent < CONTROL_STALL_TIMEOUT {
                continue;
            }
            // A signal cannot end a process that waits for a disk, and the next one would wait for the same disk.
            feeds_watchdog &= is_blocked;
            if thread.silent >= STALL_TIMEOUT {
                stall = stall.or(Some(Stall { thread: at, is_blocked }));
            }
        }
        self.verdict(stall, feeds_watchdog)
    }

    fn verdict(&self, stall: Option<Stall>, feeds_watchdog: bool) -> Verdict {
        Verdict {
            state: stall.map_or(self.state, |_| NodeState::Stalled),
            stall,
            is_started: self.is_started,
            feeds_watchdog,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use NodeState::*;

    fn watch_in(state: NodeState) -> Watch {
        let mut watch = Watch::new(Duration::from_secs(1));
        watch.set_state(state);
        watch
    }

    /// Samples a thread that always progresses, and one with these pulses. Returns the states, and whether the watchdog
    /// was fed.
    fn run(watch: &mut Watch, pulses: &[u64], is_blocked: bool) -> Vec<(NodeState, bool)> {
        let step = |(healthy, pulse): (u64, &u64)| {
            let samples = [healthy, *pulse].map(|pulse| Sample { pulse, is_blocked, is_control: false });
            let verdict = watch.handle_samples(samples.into_iter());
            let stall = Stall { thread: 1, is_blocked };
            assert_eq!(verdict.stall, (verdict.state == Stalled).then_some(stall));
            (verdict.state, verdict.feeds_watchdog)
        };
        (1..).zip(pulses).map(step).collect()
    }

    #[test]
    fn one_stuck_thread_starves_the_watchdog_and_stalls_the_node_until_it_resumes() {
        let fed = (Running, true);
        let starved = (Running, false);
        assert_eq!(
            run(&mut watch_in(Running), &[1, 2, 2, 2, 2, 2, 3, 3], false),
            [fed, fed, starved, starved, (Stalled, false), (Stalled, false), fed, starved]
        );
    }

    #[test]
    fn a_thread_that_waits_for_the_disk_stalls_the_node_but_feeds_the_watchdog() {
        let fed = (Running, true);
        assert_eq!(
            run(&mut watch_in(Running), &[1, 1, 1, 1, 1, 2], true),
            [fed, fed, fed, (Stalled, true), (Stalled, true), fed]
        );
    }

    /// Regression: a node whose control thread was stuck stayed ready, and was never restarted.
    #[test]
    fn a_stuck_control_thread_stalls_the_node_after_a_longer_time() {
        let mut watch = watch_in(Running);
        let verdicts = [7; 16].map(|pulse| {
            let verdict = watch.handle_samples([Sample { pulse, is_blocked: false, is_control: true }].into_iter());
            (verdict.state, verdict.feeds_watchdog)
        });
        assert_eq!(verdicts[..15], [(Running, true); 15]);
        assert_eq!(verdicts[15], (Stalled, false));
    }

    /// Regression: a node that hung while it stopped for `admin restart` fed the watchdog for ever.
    #[test]
    fn a_shutdown_that_hangs_starves_the_watchdog() {
        let verdicts = run(&mut watch_in(Stopping), &[7; 300], false);
        assert_eq!(verdicts[298..], [(Stopping, true), (Stopping, false)]);
    }

    #[test]
    fn start_up_and_shutdown_feed_the_watchdog_without_duty_cycles() {
        for (state, pulse) in [(StateSync, 0), (Recovering, 0), (Repairing, 0), (Starting, 0), (Stopping, 7)] {
            let verdicts = run(&mut watch_in(state), &[pulse; 100], false);
            assert_eq!(verdicts, [(state, true); 100]);
        }
    }

    #[test]
    fn the_start_is_complete_when_the_node_runs_or_may_wait_for_peers() {
        let started_after = |state| {
            let mut watch = watch_in(state);
            let seconds = (1..100).find(|_| watch.handle_samples(std::iter::empty()).is_started);
            assert_eq!(watch.set_state(Recovering).is_started, seconds.is_some());
            seconds
        };
        assert_eq!(
            [Starting, Recovering, Stopping, StateSync, Repairing].map(started_after),
            [None, None, None, Some(3), Some(3)]
        );
        assert!(watch_in(Starting).set_state(Running).is_started);
    }
}
