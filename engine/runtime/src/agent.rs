//! Agents: the stages of the pipeline, each with a duty cycle that its thread calls in a loop.
//!
//! An agent has one task and no thread of its own. The configured layout assigns agents to threads with an idle
//! strategy; the simulator calls the same agents step by step.

use crate::fatal::Fatal;
pub use lockstep_net::WaitSet;
use lockstep_net::Waker;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// The time at which a duty cycle began. The thread reads the clocks once for each cycle; agents never do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Now {
    /// Monotonic time in ns since the node's start, for timers and timeouts.
    pub monotonic_ns: u64,
}

pub trait Agent {
    fn name(&self) -> &'static str;

    /// Runs one duty cycle and never blocks. Returns the work count; 0 means idle.
    fn do_work(&mut self, now: Now) -> Result<usize, Fatal>;

    /// Like [`Self::do_work`], for the engine, whose duty cycle can take seconds. It calls `yield_now` at short
    /// intervals, so that the other agents of its thread can run meanwhile.
    fn do_work_yielding(&mut self, now: Now, yield_now: &mut dyn FnMut()) -> Result<usize, Fatal> {
        let _ = yield_now;
        self.do_work(now)
    }

    /// Adds the agent's descriptors and timers to `wait`, before a thread with the idle strategy `park` sleeps. Work
    /// from another agent needs nothing here: the producer calls the thread's waker.
    fn prepare_wait(&mut self, wait: &mut WaitSet) {
        let _ = wait;
    }

    /// Called once when a stop is requested: the agent must take no more input from outside.
    fn on_stop_requested(&mut self) {}

    /// Called while the node stops, when all earlier stages have finished, until it returns true. The agent finishes
    /// what was accepted. Before each call `do_work` is called as well.
    fn on_stop(&mut self, now: Now) -> Result<bool, Fatal> {
        let _ = now;
        Ok(true)
    }

    /// Describes what [`Self::on_stop`] still waits for. It is logged if the shutdown is slow.
    fn awaits(&self) -> String {
        "the end of its work".to_owned()
    }
}

/// The request to stop, and the first fatal error of any thread.
#[derive(Debug, Default)]
pub struct Stop {
    requested: AtomicBool,
    /// The number of agents that have seen the request. None finishes before all have.
    notified: AtomicUsize,
    agents: AtomicUsize,
    /// One flag for each stage. A stage may finish when all earlier stages have.
    finished: [AtomicBool; STAGES_MAX],
    failed: AtomicBool,
    fatal: std::sync::Mutex<Option<Fatal>>,
    /// Wakers of the threads that sleep until woken.
    wakers: OnceLock<Vec<Waker>>,
}

/// Maximum number of stages. A node has fewer agents.
pub const STAGES_MAX: usize = 16;

impl Stop {
    pub fn request(&self) {
        self.requested.store(true, Ordering::Release);
        self.wakers.get().into_iter().flatten().for_each(Waker::wake);
    }

    /// Registers the threads that a request must wake. Call it once, before any thread starts.
    pub fn wake_on_request(&self, wakers: Vec<Waker>) {
        let _ = self.wakers.set(wakers);
    }

    #[inline(always)]
    pub fn is_requested(&self) -> bool {
        self.requested.load(Ordering::Acquire)
    }

    /// Reports a fatal error. Every thread then ends at once, without a clean stop.
    pub fn fail(&self, fatal: Fatal) {
        let mut slot = self.fatal.lock().unwrap_or_else(|e| e.into_inner());
        if !self.failed.swap(true, Ordering::AcqRel) {
            *slot = Some(fatal.after_recovery());
        }
        drop(slot);
        self.request();
    }

    /// Requests a clean stop, after which the node ends with `fatal`. Does nothing if the node is already stopping.
    pub fn request_with(&self, fatal: Fatal) {
        if !self.is_requested() {
            self.fatal.lock().unwrap_or_else(|e| e.into_inner()).get_or_insert(fatal);
            self.request();
        }
    }

    pub fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Acquire)
    }

    pub fn take_fatal(&self) -> Option<Fatal> {
        self.fatal.lock().unwrap_or_else(|e| e.into_inner()).take()
    }

    /// Counts one more agent that has seen the request.
    pub fn set_notified(&self) {
        self.notified.fetch_add(1, Ordering::AcqRel);
    }

    /// Sets the number of agents. Call it before any thread starts.
    pub fn expect(&self, agents: usize) {
        self.agents.store(agents, Ordering::Release);
    }

    /// Returns whether all earlier stages have finished.
    pub fn may_finish(&self, stage: usize) -> bool {
        self.notified.load(Ordering::Acquire) == self.agents.load(Ordering::Acquire)
            && self.finished[..stage].iter().all(|f| f.load(Ordering::Acquire))
    }

    pub fn set_finished(&self, stage: usize) {
        self.finished[stage].store(true, Ordering::Release);
    }

    pub fn is_finished(&self, stage: usize) -> bool {
        self.finished[stage].load(Ordering::Acquire)
    }
}
