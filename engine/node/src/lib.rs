//! Runs a node as a process: recovers, builds the [`Pipeline`], starts its threads, and stops them cleanly.
//!
//! `Pipeline::new` builds all agents, rings and workers, and starts no thread. The caller supplies the storage, the
//! network, clocks, random numbers and the id of the boot. `host` runs the node on threads, and `stepped` runs it on
//! one thread for tests and the simulator.
//!
//! A clean stop follows the data flow: order entry stops reading, the sequencer closes the last batch, the journal
//! makes it durable, the engine applies it, and the streams are written out. Then the node stores in its hard state
//! that the log is complete, and the next start checks this. A fatal error skips these steps: the process ends with
//! that error's exit code, and the next start recovers.
//!
//! # Invariants
//! - The code of a node never reads a clock, draws a random number or sleeps by itself, and a step of a worker never
//!   waits for another part of the node (decision 0034).
//! - No file of the data directory is mapped for writing.
//! - The agents of one thread run in the order of the data flow, so one pass can carry a record from socket to socket.
//!   During a long batch, the engine yields to the others every millisecond (`stage.rs`, decision 0058).
//! - The agents `snapshot`, `publisher` and `feed_server` may block on the disk, so they never share a thread with the
//!   order path.
//! - Worker threads start before the agents' threads are pinned to cores, and own no data of the order path. While the
//!   venue is idle, they wake at most 20 times a second in total.
#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod answered;
pub mod descriptors;
pub mod feed;
pub mod gauges;
pub mod health;
pub mod host;
pub mod path;
pub mod pipeline;
pub mod repair;
pub mod replica;
pub mod stage;
pub mod stepped;
mod write_back;

use crate::health::{HealthReporter, STOP_TIMEOUT};
use crate::host::run_thread;
use crate::pipeline::{Parts, Pipeline, WorkerParts};
use crate::repair::{Repaired, RepairingNode};
use crate::stage::MakeAgent;
use crate::write_back::WriteBackWorker;
use lockstep_config::{AgentName, Config, SPARE_CONNECTIONS, ThreadConfig, counters_file, journal_directory};
use lockstep_control::admin::{AdminServer, Restarter};
use lockstep_journal::directory::{self, FormatOptions};
use lockstep_journal::storage::{DirectStorage, Storage, StorageError};
use lockstep_order_entry::{Network, Sockets};
use lockstep_pipeline::journal;
use lockstep_pipeline::status::wakers::Wakers;
use lockstep_pipeline::status::{FinalState, Status};
use lockstep_runtime::agent::{Now, Stop};
use lockstep_runtime::counters::{CounterId, Counters, remove_orphans};
use lockstep_runtime::event_log;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::health::NodeState;
use lockstep_runtime::housekeeping::{AllocationCount, Housekeeping};
use lockstep_runtime::notation::escaped;
use lockstep_runtime::platform::system_time_ns;
use lockstep_runtime::platform::{SharedPlatform, ThisMachine};
use lockstep_runtime::process::capabilities::{self, Retain};
use lockstep_runtime::process::{affinity, mlock, signals};
use lockstep_runtime::pulse::{Pulse, scheduler_state};
use lockstep_runtime::sleeper::Sleeper;
use lockstep_runtime::worker::Worker;
use lockstep_runtime::worker::start_worker;
use lockstep_storage::archiver::ArchiverParts;
use lockstep_storage::recovery::{Finish, Recovered};
use lockstep_storage::snapshot::SnapshotRequest;
use lockstep_xdp::BypassRequests;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// What a node needs in addition to its configuration.
#[derive(Clone, Debug)]
pub struct NodeOptions {
    /// Reads the number of heap allocations of the process, if the binary counts them.
    pub allocation_count: Option<AllocationCount>,
    /// The operator confirms that the clock is correct, however far it is from the last batch's
    /// timestamp.
    pub accept_clock: bool,
    /// A second process ends this one's connections if it is killed.
    pub has_quick_close: bool,
    /// Receives startup and recovery messages for the operator.
    pub report: fn(&str),
    /// Executes the admin command `restart_node`.
    pub restarter: Arc<dyn Restarter>,
}

/// A running node.
#[derive(Debug)]
pub struct Node {
    stop: Arc<Stop>,
    /// Sleeper of the thread that owns the node.
    sleeper: Sleeper,
    agents: Vec<JoinHandle<()>>,
    /// Each with [`Worker::is_awaited_at_stop`].
    worker_threads: Vec<(JoinHandle<()>, bool)>,
    /// Set once the agents have exited, so that no further segments are preallocated.
    agents_done: Arc<AtomicBool>,
    has_reported_address: bool,
    has_feed: bool,
    status: Arc<Status>,
    snapshot_request: Arc<SnapshotRequest>,
    finish: Finish,
    health: HealthReporter,
    /// Holds the lock by which readers know that the node lives.
    counters: Counters,
}

/// Formats the journal directory, which must be empty.
#[expect(clippy::disallowed_methods, reason = "only the real process runs this")]
pub fn format_journal(config: &Config) -> Result<PathBuf, Fatal> {
    let path = journal_directory(config);
    let storage = DirectStorage::create(&path).map_err(|e| Fatal::new(journal::storage_code(&e), e.to_string()))?;
    let mut options = FormatOptions::new_cluster(system_time_ns())
        .map_err(|e| Fatal::new(ExitCode::Io, format!("random ids: {e}")))?;
    if let Some(key) = lockstep_cluster::startup::read_key(config)? {
        (options.cluster_id, options.timeline_id) = lockstep_cluster::startup::ids(&key.current());
    }
    options.segment_data_length = config.journal.segment_bytes;
    if let Some(ids) = config.cluster.join {
        options.cluster_id = ids.cluster_id;
        options.timeline_id = ids.timeline_id;
    }
    directory::format(&storage, &options).map_err(|e| journal::directory_fatal(&e))?;
    Ok(path)
}

/// How long startup waits for a dead process's lock to be released.
const STALE_LOCK_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval between attempts to take the lock.
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(2);

/// The interval between checks whether a stopping thread has ended.
const JOIN_INTERVAL: Duration = Duration::from_millis(1);

/// A child of a killed node releases the lock of the metrics file just after that of the journal.
const METRICS_LOCK_ATTEMPTS: u32 = 500;

/// Fails if another process holds the journal lock. Call this before touching any of the venue's
/// files, including its event log, so that the running process is not affected.
#[expect(clippy::disallowed_methods, reason = "only the real process runs this")]
pub fn refuse_second_start(config: &Config) -> Result<(), Fatal> {
    let directory = journal_directory(config);
    if !directory.join(directory::LOCK_NAME).is_file() {
        return Ok(());
    }
    let until = Instant::now() + STALE_LOCK_TIMEOUT;
    let process = loop {
        // Recovery reports any other problem with the directory, with a better message.
        let lock = DirectStorage::open(&directory).and_then(|storage| storage.lock(directory::LOCK_NAME));
        let Err(StorageError::Locked { process, .. }) = lock else {
            return Ok(());
        };
        // A child of a killed node, such as the `quick_close` process, briefly keeps the lock.
        if !process.is_some_and(is_dead) {
            break process;
        }
        if Instant::now() >= until {
            break None;
        }
        std::thread::sleep(LOCK_RETRY_INTERVAL);
    };
    let command = process.and_then(command_line).unwrap_or_default();
    let process = process.map_or("another process".to_owned(), |id| format!("process {id}"));
    let is_tool = command.split(' ').nth(1).is_some_and(|word| word == "journal");
    let what = if is_tool {
        format!("{} is in use by {process}", directory.display())
    } else {
        format!("this venue is already running as {process}")
    };
    let command = match command.as_str() {
        "" => command,
        _ => format!(" ({})", escaped(&command)),
    };
    let what = format!("{what}{command}; nothing was changed");
    Err(Fatal::new(ExitCode::JournalLocked, what))
}

/// Returns whether the process named in a lock file has exited. The caller does not hold the lock,
/// so its own PID there belongs to an earlier process.
fn is_dead(process: u32) -> bool {
    let state = scheduler_state(&format!("/proc/{process}/stat"));
    let is_gone = matches!(state, None | Some('Z' | 'X'));
    is_gone || process == std::process::id()
}

/// Returns the command line of a process, if it is readable.
#[expect(clippy::disallowed_methods, reason = "only the real process runs this")]
fn command_line(process: u32) -> Option<String> {
    let bytes = std::fs::read(format!("/proc/{process}/cmdline")).ok()?;
    let words = bytes.split(|byte| *byte == 0).map(String::from_utf8_lossy);
    Some(words.collect::<Vec<_>>().join(" ").trim_end().to_owned())
}

impl Node {
    /// Recovers and starts all threads. Clients are served once [`Node::listening`] returns an
    /// address. The calling thread drops its kernel bypass capabilities.
    #[expect(clippy::disallowed_methods, reason = "only the real process runs this")]
    pub fn start(config: &Config, options: &NodeOptions) -> Result<Self, Fatal> {
        let are_workers_isolated = keep_workers_off(&config.pinned_cores());
        let platform = ThisMachine::holding(config.state_bytes_max());
        let report = options.report;
        let descriptors = descriptors::prepare(config, report)?;
        feed::check_addresses(config, feed::Ports::Free)?;
        let network = Sockets::of_node(config, options.has_quick_close);
        // This forks, so it comes before the large allocations, the journal's lock and the listeners.
        let bypasses = start_reset_watcher(&network, descriptors.connections_max);
        let answered = answered::last_answered(&counters_file(config), config.cluster.node);
        let counters = create_counters(config)?;
        let health = HealthReporter::start(&counters, &platform).map_err(|e| thread_fatal("health", &e))?;
        let mut parts = Parts {
            platform: Arc::clone(&platform),
            network,
            connections_max: descriptors.connections_max,
            report,
            accept_clock: options.accept_clock,
            uses_one_thread: false,
            cluster_key: lockstep_cluster::startup::read_key(config)?,
            gateway_keys: None,
        };
        let data = DirectStorage::at(&config.data.directory);
        parts.repair_meta(&data)?;
        if let Some(key) = &parts.cluster_key {
            let begin = || health.set_state(NodeState::StateSync);
            lockstep_cluster::state_sync::run(config, &data, key, &platform, report, begin)?;
        }
        lockstep_cluster::state_sync::refuse_incomplete(&data)?;
        let mut recovered = recover_and_repair(config, &mut parts, &data, &counters, &health)?;
        health.set_state(NodeState::Starting);
        recovered.log.expect_digest(answered);
        recovered.streams.keep_open(descriptors.open_writers_max);
        if let Err(error) = mlock::prefault_binary() {
            tracing::warn!(%error, "cannot prefault the binary; its code is paged in on first use");
        }
        if config.memory.lock {
            mlock::lock().map_err(|e| Fatal::new(ExitCode::Setup, format!("memory.lock: {e}")))?;
        }
        parts.network.count(&counters);
        let sleeper = Sleeper::new().map_err(setup_fatal("eventfd of the main thread"))?;
        let worker_parts = WorkerParts {
            admin: bind_admin(config, options)?,
            archiver: ArchiverParts::open(config)?,
            segments_nice: segments_nice(config, are_workers_isolated),
        };
        let pipeline = Pipeline::new(config, recovered, parts, worker_parts, &counters)?;
        pipeline.status.back_out.set_waker(sleeper.waker());
        if let Some(index) = options.restarter.back_out_after() {
            pipeline.status.back_out.arm(lockstep_record::LogIndex(index));
        }
        let mut wakers = vec![sleeper.waker(), pipeline.operator_waker];
        signals::wake(vec![sleeper.waker()]);
        wakers.extend(pipeline.status.wakers.all());
        pipeline.stop.wake_on_request(wakers);
        let allocations = options.allocation_count;
        let housekeeping = Housekeeping::new(&counters, allocations, signals::page_bytes(), Box::new(pipeline.gauges))
            .map_err(|e| thread_fatal("housekeeping", &e))?;
        let agents_done = Arc::<AtomicBool>::default();
        let mut worker_threads = Vec::new();
        let host_workers = [Box::new(housekeeping) as _, Box::<WriteBackWorker>::default() as _];
        for worker in pipeline.workers.into_iter().chain(host_workers) {
            let name = worker.name();
            let is_awaited = worker.is_awaited_at_stop();
            let started = start_worker(worker, &platform, &agents_done);
            worker_threads.push((started.map_err(|e| thread_fatal(name, &e))?, is_awaited));
        }
        let has_feed = pipeline.agents.iter().any(|(name, _)| *name == AgentName::FeedServer);
        let last_to_attach =
            if config.cluster.bypass_interface.is_some() { AgentName::Consensus } else { AgentName::OrderEntry };
        let agents = pipeline.agents.into_iter().map(|(name, make)| {
            (name, if name == last_to_attach { restricting_capabilities(make, bypasses.clone()) } else { make })
        });
        let wakers = &pipeline.status.wakers;
        let agents = start_threads(config, agents.collect(), wakers, &pipeline.stop, &platform, &health)?;
        health.watch_control(Arc::clone(&pipeline.status.control_pulse));
        if config.cluster.is_enabled() {
            health.show_leader(Arc::clone(&pipeline.status));
        }
        capabilities::restrict(Retain::Nothing);
        Ok(Self {
            stop: pipeline.stop,
            sleeper,
            agents,
            worker_threads,
            agents_done,
            has_reported_address: false,
            has_feed,
            status: pipeline.status,
            snapshot_request: pipeline.snapshot_request,
            finish: pipeline.finish,
            health,
            counters,
        })
    }

    /// Returns the handle for requesting a snapshot. Without the `snapshot` agent, a request never
    /// completes.
    pub fn snapshot_request(&self) -> &Arc<SnapshotRequest> {
        &self.snapshot_request
    }

    /// The values that its agents share.
    pub fn status(&self) -> &Arc<Status> {
        &self.status
    }

    /// Returns the listen address and the driver name once, after order entry and the feed have started
    /// listening. The node reports itself as ready from then on.
    pub fn listening(&mut self) -> Option<(SocketAddr, &'static str)> {
        let listening = self
            .status
            .listening()
            .filter(|_| !self.has_reported_address)
            .filter(|_| !self.has_feed || self.feed_addresses().is_some());
        if listening.is_some() {
            self.has_reported_address = true;
            self.health.set_state(NodeState::Running);
        }
        listening
    }

    /// The bound addresses for market data and for drop copy, once [`Self::listening`] has returned an address.
    pub fn feed_addresses(&self) -> Option<(SocketAddr, Option<SocketAddr>)> {
        self.status.feed.addresses()
    }

    /// Sleeps until a signal arrives, the node stops, or `timeout` has passed.
    pub fn wait(&mut self, timeout: Duration) {
        self.sleeper.sleep(timeout);
    }

    /// Ends [`Self::wait`] from another thread.
    pub fn waker(&self) -> lockstep_net::Waker {
        self.sleeper.waker()
    }

    /// The process will outlive [`Self::stop`], so the service manager must not be notified of a shutdown.
    pub fn prepare_restart(&self) {
        self.health.set_restarting();
    }

    /// Returns whether a thread has requested shutdown.
    pub fn has_stopped(&self) -> bool {
        self.stop.is_requested()
    }

    /// Shuts the node down cleanly and joins its threads. Returns the final state, or the first
    /// fatal error of any thread. After an error the process must exit, because a thread may still run.
    #[expect(clippy::disallowed_methods, reason = "only the real process runs this")]
    pub fn stop(self) -> Result<Option<FinalState>, Fatal> {
        let planned_stop = self.counters.counter(CounterId::PlannedStop);
        planned_stop.set((!self.stop.has_failed()).into());
        self.health.set_state(NodeState::Stopping);
        self.stop.request();
        let until = Instant::now() + STOP_TIMEOUT;
        join(self.agents, &self.stop, until);
        self.agents_done.store(true, Ordering::Release);
        let awaited = self.worker_threads.into_iter().filter_map(|(worker, is_awaited)| {
            worker.thread().unpark();
            is_awaited.then_some(worker)
        });
        join(awaited.collect(), &self.stop, until);
        if !self.stop.has_failed() {
            self.finish.after_clean_stop().map_err(Fatal::after_recovery)?;
        }
        self.stop.take_fatal().map_or(Ok(self.status.final_state()), Err)
    }
}

/// Creates the metrics file, unless a running node holds it, and directs the event log's warnings to it.
///
/// The file is not a condition of service: its name is predictable, so any local user could take it.
#[expect(clippy::disallowed_methods, reason = "only the real process runs this")]
fn create_counters(config: &Config) -> Result<Counters, Fatal> {
    let path = counters_file(config);
    let data = &config.data.directory;
    path.parent().into_iter().for_each(remove_orphans);
    let mut attempts = 0..METRICS_LOCK_ATTEMPTS;
    let counters = loop {
        match Counters::create_for_node(&path, data) {
            Ok(counters) => break counters,
            Err(error) if error.kind() != std::io::ErrorKind::WouldBlock => {
                tracing::error!(
                    path = %path.display(),
                    %error,
                    "cannot create the metrics file, so the monitor will report this node as down. Remove any file \
                     at this path, and at this path with the suffix .new, or free space on its file system; then \
                     restart the node"
                );
                break Counters::private().map_err(setup_fatal("memory for metrics"))?;
            }
            Err(_) if attempts.next().is_some() => std::thread::sleep(LOCK_RETRY_INTERVAL),
            Err(_) => {
                let what = format!(
                    "a node with the data directory {} is already running: it has locked {}; nothing was changed",
                    data.display(),
                    path.display()
                );
                return Err(Fatal::new(ExitCode::JournalLocked, what));
            }
        }
    };
    gauges::set_identity(config, &counters);
    event_log::copy_warnings_to(counters.warnings());
    Ok(counters)
}

/// Recovers, and repairs the files whenever that fails.
#[expect(clippy::disallowed_methods, reason = "only the real process runs this")]
fn recover_and_repair(
    config: &Config,
    parts: &mut Parts<Sockets>,
    data: &DirectStorage,
    counters: &Counters,
    health: &HealthReporter,
) -> Result<Recovered, Fatal> {
    let mut repaired = Repaired::default();
    loop {
        health.set_state(NodeState::Recovering);
        let failure = match parts.try_recover(config, data) {
            Ok(mut recovered) => {
                counters.counter(CounterId::DamagedFiles).set(0);
                repaired.pass_to(&mut recovered);
                return Ok(recovered);
            }
            Err(failure) if failure.missing.is_none() => return Err(failure.fatal),
            Err(failure) => failure,
        };
        let default = Some(lockstep_config::default_archive_directory(config)).filter(|path| path.exists());
        let archive = config.archive.directory.clone().or(default);
        let archive = archive.as_deref().map(DirectStorage::at);
        let mut node = RepairingNode::new(config, parts, data, archive, (failure, repaired.clone()), counters)?;
        health.set_state(NodeState::Repairing);
        loop {
            if parts.platform.must_stop() {
                return Err(Fatal::stop("stopped during the repair of the journal; the next start resumes it"));
            }
            let monotonic_ns = parts.platform.monotonic_ns();
            match node.do_work(Now { monotonic_ns })? {
                Some(result) => break repaired.add(result),
                None => node.wait(),
            }
        }
    }
}

/// Unparks each thread, which would otherwise sleep until it has work, and joins it. One that runs after `until` is a
/// fatal error.
#[expect(clippy::disallowed_methods, reason = "only the real process runs this")]
fn join(threads: Vec<JoinHandle<()>>, stop: &Stop, until: Instant) {
    threads.iter().for_each(|thread| thread.thread().unpark());
    for thread in threads {
        while !thread.is_finished() {
            if Instant::now() >= until {
                let name = thread.thread().name().unwrap_or_default();
                let what = format!(
                    "thread {name} did not stop within {STOP_TIMEOUT:?}: check the disk; the next start recovers as after a crash"
                );
                return stop.fail(Fatal::new(ExitCode::Io, what));
            }
            std::thread::sleep(JOIN_INTERVAL);
        }
        if thread.join().is_err() {
            let what = "a thread panicked; this is a bug, report it";
            stop.fail(Fatal::new(ExitCode::Setup, what));
        }
    }
}

/// Restricts this thread to cores without pinned agents. Worker threads inherit the affinity, so
/// this must run before any of them starts. Returns whether such a core exists.
pub fn keep_workers_off(pinned: &[u32]) -> bool {
    if pinned.is_empty() {
        return false;
    }
    event_log::keep_off(pinned);
    match affinity::keep_off(pinned) {
        Ok(true) => return true,
        Ok(false) => tracing::warn!(?pinned, "all cores are pinned to agents: worker threads will preempt them"),
        Err(error) => tracing::warn!(%error, "worker threads may run on the agents' cores"),
    }
    false
}

/// Returns the nice value of the segment worker: that of the journal, which stalls without
/// segments. If workers share cores with agents, it keeps the default, because it would compete
/// with them.
fn segments_nice(config: &Config, are_workers_isolated: bool) -> Option<i32> {
    let has_journal = |thread: &&ThreadConfig| thread.agents.contains(&AgentName::Journal);
    let journal = config.threads.iter().find(has_journal)?;
    journal.nice.filter(|_| are_workers_isolated)
}

/// The error for a thread that could not be started.
pub fn thread_fatal(name: &str, error: &std::io::Error) -> Fatal {
    Fatal::new(ExitCode::Setup, format!("thread {name}: {error}"))
}

/// Turns an I/O error of the start-up step `what` into a fatal error.
pub fn setup_fatal(what: &'static str) -> impl Fn(std::io::Error) -> Fatal {
    move |e| Fatal::new(ExitCode::Setup, format!("{what}: {e}"))
}

/// Starts the reset watcher if any driver is to have kernel bypass, and returns their handles.
fn start_reset_watcher(network: &Sockets, connections_max: u32) -> Vec<BypassRequests> {
    // Peers come first, because the election waits for their resets.
    let peers = network.peer_bypass().map(|it| (it, lockstep_cluster::PEER_CONNECTIONS_MAX));
    let clients = network.bypass().map(|it| (it, connections_max + SPARE_CONNECTIONS));
    let drivers = Vec::from_iter(peers.into_iter().chain(clients));
    if !drivers.is_empty()
        && let Err(error) = BypassRequests::start_reset_watcher(&drivers)
    {
        tracing::warn!(
            %error,
            "no reset watcher: if this process is killed, bypassed clients and peers notice it only at their next request or timeout"
        );
    }
    drivers.into_iter().map(|(requests, _)| requests).collect()
}

/// Drops capabilities as soon as the agent has created its driver. That is before the thread's first duty cycle, so no
/// io_uring worker inherits them.
fn restricting_capabilities(agent: MakeAgent, bypasses: Vec<BypassRequests>) -> MakeAgent {
    Box::new(move || {
        let agent = agent()?;
        let is_attached = bypasses.iter().any(|bypass| bypass.report().is_some());
        capabilities::restrict(if is_attached { Retain::Fallback } else { Retain::Nothing });
        Ok(agent)
    })
}

/// Starts each of the running threads, with its agents in pipeline order.
#[expect(clippy::disallowed_methods, reason = "only the real process runs this")]
fn start_threads(
    config: &Config,
    mut plans: Vec<(AgentName, MakeAgent)>,
    wakers: &Wakers,
    stop: &Arc<Stop>,
    platform: &SharedPlatform,
    health: &HealthReporter,
) -> Result<Vec<JoinHandle<()>>, Fatal> {
    stop.expect(plans.len());
    let mut threads = Vec::new();
    for (i, thread) in config.running_threads().iter().enumerate() {
        let mut agents = Vec::new();
        for name in AgentName::ALL.into_iter().chain(AgentName::OPTIONAL) {
            if thread.agents.contains(&name)
                && let Some(at) = plans.iter().position(|(n, _)| *n == name)
            {
                agents.push(plans.swap_remove(at));
            }
        }
        // A drill lacks the agents of the feed.
        if agents.is_empty() {
            continue;
        }
        let waker = thread.agents.first().and_then(|agent| wakers.of(*agent));
        let thread = thread.clone();
        let stop = Arc::clone(stop);
        let platform = Arc::clone(platform);
        let name = format!("agents-{i}");
        let pulse = Arc::<Pulse>::default();
        // The other agents may block on the disk, and no order waits for them.
        if AgentName::ALL.iter().any(|agent| thread.agents.contains(agent)) {
            let names = Vec::from_iter(thread.agents.iter().map(ToString::to_string));
            health.watch(format!("{name} ({})", names.join(", ")), Arc::clone(&pulse));
        }
        let handle = std::thread::Builder::new()
            .name(name.clone())
            .spawn(move || run_thread(&thread, agents, waker, &stop, &platform, &pulse))
            .map_err(|e| thread_fatal(&name, &e))?;
        threads.push(handle);
    }
    Ok(threads)
}

/// Opens the admin socket, if it is enabled. A venue can run without it.
fn bind_admin(config: &Config, options: &NodeOptions) -> Result<Option<AdminServer>, Fatal> {
    let report = options.report;
    match AdminServer::bind(config)? {
        Ok(mut server) => {
            server.restarter = Some(Arc::clone(&options.restarter));
            report(&format!("admin socket {}", server.path().display()));
            Ok(Some(server))
        }
        Err(reason) => {
            report(&reason.to_string());
            Ok(None)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: without a service manager, a node with a stuck thread never ended, not even after a fatal error.
    #[test]
    fn a_stop_abandons_a_stuck_thread() {
        let stop = Stop::default();
        let (_release, released) = std::sync::mpsc::channel::<()>();
        let stuck =
            std::thread::Builder::new().name("stuck".to_owned()).spawn(move || while released.recv().is_ok() {});
        join(vec![stuck.unwrap()], &stop, Instant::now());
        let fatal = stop.take_fatal().unwrap();
        assert!(fatal.message.starts_with("thread stuck did not stop") && !fatal.code.needs_operator(), "{fatal}");
    }
}
