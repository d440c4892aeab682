//! A test harness with a node's agents between the ingress and egress rings, without order entry or
//! sockets.

pub(crate) mod load;
mod thread_time;

use crate::engine::EngineArgs;
use crate::engine::stream::{Stream, make};
use anyhow::{Result, anyhow};
use lockstep_api::config::Config;
use lockstep_bench::measure::thread::pin;
use lockstep_core::{ApplyError, StateMachine};
use lockstep_journal::LogBuffer;
use lockstep_node::format_journal;
use lockstep_node::path::{LogAccess, OrderPath, PathEnds};
use lockstep_pipeline::engine::EngineAgent;
use lockstep_pipeline::segments::SegmentWorker;
use lockstep_pipeline::status::Status;
use lockstep_runtime::agent::{Agent, Now};
use lockstep_runtime::counters::Counters;
use lockstep_runtime::fatal::Fatal;
use lockstep_runtime::platform::ThisMachine;
use lockstep_runtime::ring::{Consumer, Producer};
use lockstep_runtime::worker::start_worker;
use lockstep_storage::recovery::{Finish, Recovered, recover};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Instant;
use thread_time::thread_time_ns;

const RING_BYTES: usize = 1 << 20;

/// The ring ends that order entry holds in a real node: records go in, messages come out.
pub(crate) struct Ends {
    ingress: Producer,
    egress: Consumer,
    pub status: Arc<Status>,
}

/// Sequencer, consensus, journal and engine. They belong to the thread that runs them first.
pub(crate) struct Agents {
    /// The agents before the engine, in the order of the data flow.
    upstream: Vec<Box<dyn Agent>>,
    engine: EngineAgent,
    begun: Instant,
    /// Must be dropped before the journal's lock, so that it creates nothing in the next harness's
    /// directory.
    preparer: Preparer,
    finish: Finish,
    buffer: Arc<LogBuffer>,
}

/// The worker thread that preallocates segments. Dropping it joins the thread: a worker that
/// outlived a failed round once removed the next harness's unfinished segment.
struct Preparer {
    thread: Option<JoinHandle<()>>,
    done: Arc<AtomicBool>,
}

pub(crate) struct Harness {
    pub ends: Ends,
    pub agents: Agents,
}

fn config(directory: &Path) -> Result<Config> {
    let text = format!(
        "[data]\ndirectory = {directory:?}\n[network]\nlisten = \"127.0.0.1:0\"\n\
         ingress_ring_bytes = {RING_BYTES}\negress_ring_bytes = {RING_BYTES}\n\
         [acknowledge]\npolicy = \"local\"\n[day]\nopening = \"operator\"\nafter_outage = \"trade\"\n"
    );
    Config::parse(&text).map_err(|error| anyhow!("configuration: {error}"))
}

/// Commands for a harness: a hundred sessions, about `live_orders` resting orders, one record in each batch.
pub(crate) fn commands(count: u32, live_orders: u32, seed: u64) -> Result<Stream, ApplyError> {
    make(&EngineArgs {
        commands: count,
        sessions: 100,
        // A market with only a few orders would run empty.
        instruments: (live_orders / 50).min(100),
        live_orders,
        batch: 1,
        rounds: 1,
        seed,
        protections: false,
        rule: None,
        funded: false,
        core: None,
    })
}

impl Harness {
    /// Creates a harness in `directory`. Pins the calling thread to `core` and the segment worker to `worker_core`.
    pub fn pinned(directory: &Path, core: Option<usize>, worker_core: Option<usize>) -> Result<Self> {
        // The worker inherits the affinity of the thread that spawns it.
        worker_core.map(pin).transpose()?;
        let config = config(directory)?;
        format_journal(&config)?;
        let Recovered { machine, log, finish, .. } = recover(&config, |_| ())?;
        let counters = Counters::create(&directory.join("counters"))?;
        let platform = ThisMachine::shared();
        let path = OrderPath::new(&config, machine, log, 1, Default::default(), &platform, &counters)?;
        let LogAccess { buffer, preparer, .. } = path.log;
        let done = Arc::new(AtomicBool::new(false));
        let thread = start_worker(SegmentWorker::new(preparer, None), &platform, &done)?;
        let preparer = Preparer { thread: Some(thread), done };
        let upstream: Vec<Box<dyn Agent>> =
            vec![Box::new(path.sequencer), Box::new(path.consensus.into_agent(path.solo)), Box::new(path.journal)];
        let ends = Ends::new(path.ends);
        let agents = Agents { upstream, engine: path.engine, begun: Instant::now(), finish, buffer, preparer };
        let mut harness = Self { ends, agents };
        // Only a leader accepts records.
        while harness.ends.status.leading().is_none() {
            harness.agents.cycle()?;
        }
        core.map(pin).transpose()?;
        Ok(harness)
    }

    /// Moves one record from ring to ring, with everything on this thread.
    #[inline(always)]
    pub fn pass(&mut self, record: &[u8]) -> Result<(), Fatal> {
        while !self.ends.push(record) {
            self.agents.cycle()?;
        }
        while !self.agents.cycle()? {}
        Ok(())
    }
}

impl Preparer {
    fn stop(&mut self) -> Result<()> {
        self.done.store(true, Ordering::Release);
        match self.thread.take() {
            Some(thread) => {
                thread.thread().unpark();
                thread.join().map_err(|_| anyhow!("the thread that preallocates segments panicked"))
            }
            None => Ok(()),
        }
    }
}

impl Drop for Preparer {
    fn drop(&mut self) {
        // Only reached after an error, so the thread's result is irrelevant.
        let _ = self.stop();
    }
}

impl Ends {
    pub fn new(mut ends: PathEnds) -> Self {
        Self { ingress: ends.ingress, egress: ends.egress.remove(0), status: ends.status }
    }

    /// Adds a record. Returns false if the ring is full.
    #[inline(always)]
    pub fn push(&mut self, record: &[u8]) -> bool {
        self.ingress.push(self.status.term_tag(), record)
    }

    /// Number of records that have been applied.
    pub fn applied(&self) -> u64 {
        self.status.applied_sequence().0
    }

    /// Drains the egress ring, which would stall the pipeline when full.
    pub fn drain(&mut self) {
        while self.egress.peek().is_some() {
            self.egress.advance();
        }
        self.egress.publish();
    }
}

impl Agents {
    /// Runs one duty cycle of each agent. Returns whether a batch was applied.
    #[inline(always)]
    pub fn cycle(&mut self) -> Result<bool, Fatal> {
        let now = Now { monotonic_ns: self.begun.elapsed().as_nanos() as u64 };
        for agent in &mut self.upstream {
            agent.do_work(now)?;
        }
        Ok(self.engine.do_work(now)? != 0)
    }

    /// Like `cycle`. If a batch was applied, returns the engine's CPU time for it, in ns.
    pub fn timed_cycle(&mut self) -> Result<Option<u64>, Fatal> {
        let now = Now { monotonic_ns: self.begun.elapsed().as_nanos() as u64 };
        for agent in &mut self.upstream {
            agent.do_work(now)?;
        }
        let before = thread_time_ns();
        let has_applied = self.engine.do_work(now)? != 0;
        let taken = thread_time_ns().saturating_sub(before);
        Ok(has_applied.then_some(taken))
    }

    pub fn machine(&self) -> &StateMachine {
        self.engine.machine()
    }

    /// Flushes the log to disk and removes the log buffer from shared memory.
    pub fn finish(mut self) -> Result<()> {
        while self.buffer.durable_position() != self.buffer.published_position() {
            self.cycle()?;
        }
        self.preparer.stop()?;
        self.finish.after_clean_stop()?;
        Ok(())
    }
}
