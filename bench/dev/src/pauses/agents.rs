//! A node's agents, stepped on this thread with a simulated clock.

use super::connections::Connections;
use super::control::{self, ControlEnds};
use super::thread_time::thread_time_ns;
use anyhow::{Result, anyhow, bail, ensure};
use lockstep_config::Config;
use lockstep_control::admin::CommandContext;
use lockstep_control::disk_space::SpaceMonitor;
use lockstep_journal::LogBuffer;
use lockstep_node::format_journal;
use lockstep_node::path::{OrderPath, PathEnds};
use lockstep_pipeline::consensus::{Consensus, LogEnd, LogEntry};
use lockstep_pipeline::egress::{TAG_MESSAGE, read_message};
use lockstep_pipeline::engine::EngineAgent;
use lockstep_pipeline::journal::segments::SegmentWorker;
use lockstep_pipeline::status::Status;
use lockstep_publisher::publisher::{Log, PublisherAgent, PublisherParts};
use lockstep_publisher::shared::Shared;
use lockstep_publisher::store::FeedStore;
use lockstep_record::Term;
use lockstep_record::command::StartTimeline;
use lockstep_runtime::agent::{Agent, Now};
use lockstep_runtime::counters::{Counter, CounterId, Counters};
use lockstep_runtime::platform::{SharedPlatform, SimulatedMachine};
use lockstep_runtime::ring::{self, Consumer, Producer};
use lockstep_runtime::worker::{Wake, Worker};
use lockstep_storage::recovery::{Finish, Recovered, recover};
use lockstep_storage::stream_agent::StreamAgent;
use std::cell::Cell;
use std::path::Path;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

/// 2026-12-01, 10:00 UTC. All days of a run are in one month.
const BEGIN_NS: u64 = 1_796_119_200_000_000_000;
/// The simulated duration of a duty cycle.
const CYCLE: Duration = Duration::from_micros(2);
/// An operation that takes more duty cycles is considered to hang.
const CYCLES_MAX: u32 = 2_000_000;
/// The journal stays within this distance, so that the disk's speed never changes what a duty cycle does.
const UNWRITTEN_BYTES_MAX: u64 = 4 << 20;
/// The offset of the OUCH message type in a SoupBinTCP packet.
const MESSAGE_TYPE_AT: usize = 3;

/// The processor time of each duty cycle.
#[derive(Default)]
pub struct Cycles {
    /// Sequencer, consensus and engine together. In a cluster, consensus alone.
    pub order_path_ns: Vec<u64>,
    pub order_entry_ns: Vec<u64>,
    pub publisher_ns: Vec<u64>,
}

pub struct Agents {
    pub engine: EngineAgent,
    pub connections: Connections,
    pub clock: Arc<SimulatedMachine>,
    pub cycles: Cycles,
    /// The number of OUCH messages so far, by message type.
    pub messages: [u32; 256],
    status: Arc<Status>,
    election: Rc<Election>,
    sequencer: Box<dyn Agent>,
    consensus: Box<dyn Agent>,
    stream_store: Box<dyn Agent>,
    publisher: Box<dyn Agent>,
    feed_store: Box<dyn Worker>,
    feed_failures: Counter,
    journal: Box<dyn Agent>,
    segments: Box<dyn Worker>,
    ingress: Producer,
    egress: Consumer,
    to_order_entry: Producer,
    buffer: Arc<LogBuffer>,
    begun: Instant,
    finish: Finish,
}

impl Agents {
    /// Starts a node with an empty log. Also returns the context in which it executes admin commands.
    pub fn new(directory: &Path) -> Result<(Self, CommandContext)> {
        let text = format!(
            "[data]\ndirectory = {directory:?}\n[network]\nlisten = \"127.0.0.1:0\"\n\
             [acknowledge]\npolicy = \"local\"\n\
             [journal]\nsegment_bytes = \"16MiB\"\nlog_buffer_bytes = \"16MiB\"\n[day]\nclose_at = \"never\"\n"
        );
        let config = Config::parse(&text).map_err(|error| anyhow!("configuration: {error}"))?;
        format_journal(&config)?;
        let Recovered { machine, data, log, mut streams, reader, finish, .. } = recover(&config, |_| ())?;
        // A node keeps the two files of each session open, as far as its descriptors allow.
        let descriptors = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
        streams.keep_open(descriptors.unwrap_or(u64::MAX) as usize / 3);
        let counters = Counters::create(&directory.join("counters"))?;
        let clock = Arc::new(SimulatedMachine::new(1, BEGIN_NS, directory));
        let platform: SharedPlatform = clock.clone();
        let space = SpaceMonitor::new(&config, &log, streams.root(), false, &counters);
        let election = Rc::new(Election { term: Cell::new(log.term), timeline: Cell::new(None) });
        let path = OrderPath::new(&config, machine, log, 2, Default::default(), &platform, &counters)?;
        let consensus = InstantCommit { election: Rc::clone(&election), committed: path.consensus.committed };
        let PathEnds { ingress, operator, mut egress, results, queries, status, .. } = path.ends;
        let stream_store = StreamAgent::new(egress.remove(0), streams, Arc::clone(&status), &counters);
        // The egress ring has only two readers, and this bench is one of them.
        let (to_order_entry, mut forwarded) = ring::create(config.network.egress_ring_bytes as usize, 1)?;
        let connections = Connections::new(&config, forwarded.remove(0), reader, &status, &platform, &counters)?;
        let shared = Arc::new(Shared::new(Arc::clone(&status)));
        shared.set_receivers(true);
        let store = FeedStore::new(&data, platform.boot_id()?);
        let feed_store = store.worker(Arc::clone(&shared));
        let publisher = PublisherParts {
            log: Log { journal: path.log.storage, meta: path.log.meta, buffer: Arc::clone(&path.log.buffer) },
            store,
            shared,
            status: Arc::clone(&status),
            platform: Arc::clone(&platform),
            is_clustered: false,
            catch_up_free_bytes_min: 0,
        };
        let mut agents = Self {
            connections,
            publisher: Box::new(PublisherAgent::new(publisher, None, &counters)),
            feed_store: Box::new(feed_store),
            feed_failures: counters.counter(CounterId::FeedFailures),
            engine: path.engine,
            clock,
            cycles: Cycles::default(),
            messages: [0; 256],
            status: Arc::clone(&status),
            election,
            sequencer: Box::new(path.sequencer),
            consensus: Box::new(path.consensus.into_agent(consensus)),
            stream_store: Box::new(stream_store),
            journal: Box::new(path.journal),
            segments: Box::new(SegmentWorker::new(path.log.preparer, None)),
            ingress,
            egress: egress.remove(0),
            to_order_entry,
            buffer: path.log.buffer,
            begun: Instant::now(),
            finish,
        };
        agents.settle()?;
        let ends = ControlEnds { operator, results, queries, status, space };
        let context = control::context(config, ends, agents.engine.machine(), platform, counters);
        Ok((agents, context))
    }

    /// Writes a record as order entry does. It runs no duty cycle unless the ring is full.
    pub fn push(&mut self, record: &[u8]) -> Result<()> {
        while !self.ingress.push(self.status.term_tag(), record) {
            self.cycle()?;
        }
        Ok(())
    }

    /// Runs duty cycles until all records are applied, and the last slice of their work is done.
    pub fn settle(&mut self) -> Result<()> {
        for _ in 0..CYCLES_MAX {
            if self.cycle()? == 0 {
                return Ok(());
            }
        }
        bail!("the agents still have work after {CYCLES_MAX} duty cycles")
    }

    /// Runs duty cycles until a task of the control worker is complete. Its own time is not counted.
    pub fn complete<T>(&mut self, task: impl Future<Output = T>) -> Result<T> {
        let mut task = pin!(task);
        for _ in 0..CYCLES_MAX {
            if let Poll::Ready(output) = task.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
                return Ok(output);
            }
            self.cycle()?;
        }
        bail!("the command has no result after {CYCLES_MAX} duty cycles")
    }

    /// Begins the next term, as after a failover.
    pub fn begin_term(&mut self, timeline: Option<StartTimeline>) -> Result<Term> {
        let term = self.election.term.get().next();
        self.election.term.set(term);
        self.election.timeline.set(timeline);
        self.settle()?;
        self.status.suspension.release_time(term);
        Ok(term)
    }

    /// Runs one duty cycle of the order path, and lets its consumers catch up. Returns the work count.
    pub fn cycle(&mut self) -> Result<usize> {
        self.clock.advance(CYCLE);
        let now = self.clock.now();
        let before_ns = thread_time_ns();
        let work = self.sequencer.do_work(now)? + self.consensus.do_work(now)? + self.engine.do_work(now)?;
        self.cycles.order_path_ns.push(thread_time_ns() - before_ns);
        let frames = self.forward_messages();
        time_until_idle(&mut self.cycles.order_entry_ns, || self.connections.do_work(now.monotonic_ns))?;
        while self.stream_store.do_work(now)? != 0 {}
        self.publish(now)?;
        self.write_journal(UNWRITTEN_BYTES_MAX)?;
        Ok(work + frames)
    }

    /// Writes the rest of the log, and removes the log buffer from shared memory.
    pub fn finish(mut self) -> Result<()> {
        self.write_journal(0)?;
        Ok(self.finish.after_clean_stop()?)
    }

    fn publish(&mut self, now: Now) -> Result<()> {
        loop {
            time_until_idle(&mut self.cycles.publisher_ns, || Ok(self.publisher.do_work(now)?))?;
            ensure!(self.feed_failures.get() == 0, "the publisher has failed");
            while self.feed_store.do_work(now) == Wake::AtOnce {}
            // A full queue to the store's worker makes it pause.
            if self.status.feed.index() >= self.status.applied_index().0 {
                return Ok(());
            }
        }
    }

    fn write_journal(&mut self, unwritten_bytes_max: u64) -> Result<()> {
        while self.buffer.published_position().0 - self.buffer.durable_position().0 > unwritten_bytes_max {
            let now = Now { monotonic_ns: self.begun.elapsed().as_nanos() as u64 };
            self.journal.do_work(now)?;
            self.segments.do_work(now);
        }
        Ok(())
    }

    /// Passes the egress ring's frames to order entry, and counts the messages. Returns the number of frames.
    fn forward_messages(&mut self) -> usize {
        let mut frames = 0;
        while let Some(frame) = self.egress.peek()
            && self.to_order_entry.push(frame.tag, frame.payload)
        {
            if frame.tag == TAG_MESSAGE
                && let Some(message) = read_message(frame.payload)
            {
                self.messages[usize::from(message.packet[MESSAGE_TYPE_AT])] += 1;
            }
            self.egress.advance();
            frames += 1;
        }
        self.egress.publish();
        frames
    }
}

/// Runs duty cycles until one finds no work, and records the time of each.
fn time_until_idle(times_ns: &mut Vec<u64>, mut duty_cycle: impl FnMut() -> Result<usize>) -> Result<()> {
    loop {
        let before_ns = thread_time_ns();
        let work = duty_cycle()?;
        times_ns.push(thread_time_ns() - before_ns);
        if work == 0 {
            return Ok(());
        }
    }
}

/// The term in which the node leads, and the record with which it must begin.
struct Election {
    term: Cell<Term>,
    timeline: Cell<Option<StartTimeline>>,
}

/// Like the consensus of a standalone node with the policy `local`, but its term can change.
struct InstantCommit {
    election: Rc<Election>,
    committed: LogEnd,
}

impl Consensus for InstantCommit {
    fn handle_appended(&mut self, entry: LogEntry) {
        self.committed = entry.end();
    }

    fn poll_leadership(&mut self) -> Option<Term> {
        Some(self.election.term.get())
    }

    fn handle_sequencer_stopped(&mut self) {}

    fn poll_timeline(&mut self) -> Option<StartTimeline> {
        self.election.timeline.take()
    }

    fn handle_persisted(&mut self, _: u64) {}

    fn poll_commit(&mut self) -> LogEnd {
        self.committed
    }
}
