//! Runs a node on one thread, step by step, for tests and the simulator.
//!
//! This is the production node, built by [`Pipeline::new`]. The caller controls the clock and
//! chooses which agent or worker runs next. Dropping the node simulates a process kill: its memory
//! is lost, and the next node recovers from the same storage.

use crate::pipeline::Pipeline;
use crate::stage::Stage;
use lockstep_control::run::Commands;
use lockstep_journal::storage::Storage;
use lockstep_pipeline::status::{FinalState, Status};
use lockstep_runtime::agent::{Now, Stop};
use lockstep_runtime::fatal::Fatal;
use lockstep_runtime::worker::{Wake, Worker};
use lockstep_storage::recovery::Finish;
use lockstep_storage::snapshot::SnapshotRequest;
use std::sync::Arc;

/// A worker and its next wake-up time.
pub struct SteppedWorker {
    worker: Box<dyn Worker>,
    /// `None` once the worker has finished.
    due_ns: Option<u64>,
}

impl std::fmt::Debug for SteppedWorker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SteppedWorker({})", self.worker.name())
    }
}

impl SteppedWorker {
    pub fn name(&self) -> &'static str {
        self.worker.name()
    }

    /// The next wake-up time on the monotonic clock. A simulation may skip ahead to it.
    pub fn due_ns(&self) -> Option<u64> {
        self.due_ns
    }

    /// Returns whether the worker should run now. One that waits to be woken is always due, because
    /// a spurious wake-up is harmless.
    pub fn is_due(&self, now: Now) -> bool {
        self.due_ns.is_some_and(|due_ns| now.monotonic_ns >= due_ns)
    }

    /// Runs one step.
    pub fn do_work(&mut self, now: Now) {
        if self.due_ns.is_some() {
            self.due_ns = match self.worker.do_work(now) {
                Wake::AtOnce | Wake::Paced | Wake::WhenWoken => Some(now.monotonic_ns),
                Wake::After(pause) => Some(now.monotonic_ns + pause.as_nanos() as u64),
                Wake::Over => None,
            };
        }
    }
}

/// A node without threads. The caller steps its agents and workers.
#[derive(Debug)]
pub struct SteppedNode<S: Storage> {
    /// The agents, in pipeline order.
    pub agents: Vec<Stage>,
    pub workers: Vec<SteppedWorker>,
    pub commands: Commands,
    pub status: Arc<Status>,
    pub snapshot_request: Arc<SnapshotRequest>,
    pub stop: Arc<Stop>,
    finish: Finish<S>,
}

impl<S: Storage> SteppedNode<S> {
    /// Creates the agents on this thread. All steps must run on it.
    pub fn new(pipeline: Pipeline<S>) -> Result<Self, Fatal> {
        let agents = pipeline.agents.into_iter();
        let agents = agents.map(|(name, make)| Ok(Stage::new(name, make()?)));
        let workers = pipeline.workers.into_iter().map(|worker| SteppedWorker { worker, due_ns: Some(0) });
        let agents: Vec<Stage> = agents.collect::<Result<_, Fatal>>()?;
        pipeline.stop.expect(agents.len());
        Ok(Self {
            agents,
            workers: workers.collect(),
            commands: pipeline.commands,
            status: pipeline.status,
            snapshot_request: pipeline.snapshot_request,
            stop: pipeline.stop,
            finish: pipeline.finish,
        })
    }

    /// Runs each agent and each due worker once. Returns the agents' work count.
    pub fn cycle(&mut self, now: Now) -> Result<usize, Fatal> {
        let mut work = 0;
        for agent in &mut self.agents {
            work += agent.do_work(now, &self.stop)?;
        }
        for worker in self.workers.iter_mut().filter(|h| h.is_due(now)) {
            worker.do_work(now);
        }
        Ok(work)
    }

    /// Returns whether every agent has finished after [`Stop::request`].
    pub fn is_stopped(&self) -> bool {
        self.agents.iter().all(|agent| agent.is_finished(&self.stop))
    }

    /// Completes a clean shutdown, so that the next start has nothing to repair. Returns the final
    /// state.
    pub fn finish(self) -> Result<Option<FinalState>, Fatal> {
        assert!(self.is_stopped(), "the node is still running: stop or drop it");
        // Closes their files, as a process exit would.
        drop((self.agents, self.workers));
        self.finish.after_clean_stop().map_err(Fatal::after_recovery)?;
        self.stop.take_fatal().map_or(Ok(self.status.final_state()), Err)
    }
}
