//! Runs an `async` function step by step, without a runtime, for work that must wait in the middle.
//!
//! The control worker queries the engine and waits for the response. It must not block, because the
//! same thread may run the engine. So each wait ends the step, and the next step continues after
//! it. There are no wakers: the caller polls the future once in each step.

use crate::agent::Now;
use crate::pulse::Pulse;
use crate::worker::Wake;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

#[derive(Debug, Default)]
struct Shared {
    now_ns: AtomicU64,
    pause_ns: AtomicU64,
    pulse: Arc<Pulse>,
}

/// Gives the function the time, and lets it wait. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Steps(Arc<Shared>);

impl Steps {
    pub fn new(pulse: Arc<Pulse>) -> Self {
        Self(Arc::new(Shared { pulse, ..Shared::default() }))
    }

    /// Records that the function makes progress, or is in a wait that has a deadline.
    pub fn beat(&self) {
        self.0.pulse.beat(Now { monotonic_ns: self.now_ns() });
    }

    /// Monotonic time at which this step began.
    pub fn now_ns(&self) -> u64 {
        self.0.now_ns.load(Ordering::Relaxed)
    }

    /// Ends the step. The next one should come after `pause`, but may come sooner or later. It is no beat, so a loop
    /// of pauses without a deadline counts as stuck.
    pub async fn pause(&self, pause: Duration) {
        self.0.pause_ns.store(pause.as_nanos() as u64, Ordering::Relaxed);
        let mut has_paused = false;
        let once = |_: &mut Context<'_>| {
            if std::mem::replace(&mut has_paused, true) { Poll::Ready(()) } else { Poll::Pending }
        };
        poll_fn(once).await;
    }

    /// Calls `check` after each `pause` until it returns a value; `None` if it has not by
    /// `until_ns`.
    pub async fn wait_until<T>(
        &self,
        until_ns: u64,
        pause: Duration,
        mut check: impl FnMut() -> Option<T>,
    ) -> Option<T> {
        loop {
            self.beat();
            let found = check();
            if found.is_some() || self.now_ns() >= until_ns {
                return found;
            }
            self.pause(pause).await;
        }
    }
}

/// A function and its progress. Dropping it ends the work at the present point.
pub struct Task {
    /// `None`: it has returned.
    work: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    steps: Steps,
}

impl std::fmt::Debug for Task {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Task").field("steps", &self.steps).finish_non_exhaustive()
    }
}

impl Task {
    /// `work` must wait only through `steps`.
    pub fn new(steps: Steps, work: impl Future<Output = ()> + Send + 'static) -> Self {
        Self { work: Some(Box::pin(work)), steps }
    }

    /// Runs one step: to the next wait, or to the end.
    pub fn do_work(&mut self, now: Now) -> Wake {
        let Some(work) = &mut self.work else {
            return Wake::Over;
        };
        let shared = &self.steps.0;
        shared.now_ns.store(now.monotonic_ns, Ordering::Relaxed);
        let mut context = Context::from_waker(Waker::noop());
        match work.as_mut().poll(&mut context) {
            Poll::Pending => Wake::After(Duration::from_nanos(shared.pause_ns.load(Ordering::Relaxed))),
            Poll::Ready(()) => {
                self.work = None;
                Wake::Over
            }
        }
    }
}

/// The result of a future that never has to wait, for example because it queries a state machine
/// directly.
pub fn at_once<T>(work: impl Future<Output = T>) -> T {
    let mut context = Context::from_waker(Waker::noop());
    match pin!(work).poll(&mut context) {
        Poll::Ready(result) => result,
        Poll::Pending => unreachable!("the future is pending"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Mutex;

    #[test]
    fn each_wait_ends_a_step_and_schedules_the_next() {
        let steps = Steps::default();
        let done = Arc::new(Mutex::new(Vec::new()));
        let inner = steps.clone();
        let noted = Arc::clone(&done);
        let work = async move {
            for pause_ms in [5, 7] {
                noted.lock().unwrap().push(inner.now_ns());
                inner.pause(Duration::from_millis(pause_ms)).await;
            }
            noted.lock().unwrap().push(inner.now_ns());
        };
        let mut task = Task::new(steps, work);
        let mut step = |monotonic_ns| task.do_work(Now { monotonic_ns });
        let after = |ms| Wake::After(Duration::from_millis(ms));
        assert_eq!([step(1), step(2), step(3)], [after(5), after(7), Wake::Over]);
        assert_eq!(step(4), Wake::Over);
        assert_eq!(*done.lock().unwrap(), [1, 2, 3]);
    }
}
