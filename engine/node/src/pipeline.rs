//! Builds every agent, ring and worker of a node, without starting a thread.
//!
//! It needs the configuration, the result of recovery, and [`Parts`]. `serve` runs it on threads ([`super::host`]); a
//! test or the simulator runs it step by step ([`super::stepped`]).

mod builder;
mod parts;
mod venue;

pub use builder::timing;
pub use parts::{Parts, WorkerParts};

use crate::gauges::Gauges;
use crate::path::OrderPath;
use crate::stage::{MakeAgent, skip_absent_agents};
use builder::{Builder, ClusterEnds, ControlEnds, OrderEntryEnds};
use lockstep_cluster::ClusterTime;
use lockstep_config::{AcknowledgementPolicy, AgentName, Config};
use lockstep_control::run::{Commands, Skips};
use lockstep_core::{Bounds, Capacity, StateMachine};
use lockstep_journal::archive::{ArchiveError, set_archive_location};
use lockstep_journal::storage::{DirectStorage, Storage};
use lockstep_net::Waker;
use lockstep_order_entry::Network;
use lockstep_pipeline::journal::segments::SegmentWorker;
use lockstep_pipeline::journal::storage_fatal;
use lockstep_pipeline::status::Status;
use lockstep_pipeline::status::wakers::Wakers;
use lockstep_runtime::agent::Stop;
use lockstep_runtime::clock::SteadyClock;
use lockstep_runtime::counters::Counters;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::sleeper::Sleeper;
use lockstep_runtime::worker::Worker;
use lockstep_storage::backup::check_backup;
use lockstep_storage::recovery::{Finish, Recovered};
use lockstep_storage::snapshot::SnapshotRequest;
use lockstep_storage::witness::{SharedHardState, WitnessWorker};
use parts::setup_fatal;
use std::sync::Arc;
use venue::Venue;

/// All parts of a node. Dropping it is equivalent to a crash: the next start recovers.
pub struct Pipeline<S: Storage = DirectStorage> {
    /// The agents, in pipeline order.
    pub agents: Vec<(AgentName, MakeAgent)>,
    pub workers: Vec<Box<dyn Worker>>,
    /// Executes commands as the admin socket does.
    pub commands: Commands,
    /// Wakes the control worker.
    pub operator_waker: Waker,
    pub status: Arc<Status>,
    /// For the housekeeping worker.
    pub gauges: Gauges,
    pub stop: Arc<Stop>,
    pub snapshot_request: Arc<SnapshotRequest>,
    /// Completes a clean shutdown. It holds the journal lock until then.
    pub finish: Finish<S>,
}

impl<S: Storage> std::fmt::Debug for Pipeline<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pipeline").field("status", &self.status).finish_non_exhaustive()
    }
}

impl<S: Storage> Pipeline<S> {
    pub fn new<N: Network + 'static>(
        config: &Config,
        recovered: Recovered<S>,
        parts: Parts<N>,
        worker_parts: WorkerParts<S>,
        counters: &Counters,
    ) -> Result<Self, Fatal> {
        Self::build(config, recovered, parts, worker_parts, counters).map_err(Fatal::after_recovery)
    }

    fn build<N: Network + 'static>(
        config: &Config,
        recovered: Recovered<S>,
        mut parts: Parts<N>,
        worker_parts: WorkerParts<S>,
        counters: &Counters,
    ) -> Result<Self, Fatal> {
        check_initial_capacity(config, &recovered.machine, &parts.platform.capacity())?;
        let time = cluster_time(config, &mut parts);
        let platform = Arc::clone(&parts.platform);
        let wakers = Wakers::new(&config.running_threads()).map_err(setup_fatal("eventfd of a thread"))?;
        let venue = Venue::new(config, &recovered, &parts, wakers.of(AgentName::OrderEntry), counters)?;
        let sleeper = Sleeper::new().map_err(setup_fatal("eventfd of the control worker"))?;
        let operator_waker = sleeper.waker();
        let cluster = time.map(|time| ClusterEnds::new(&recovered, &mut parts, time, venue.logins, sleeper.waker()));
        let Recovered { machine, data, mut log, streams, reader, finish, unlogged, repaired_files, .. } = recovered;
        let backup = if config.archive.continuous { worker_parts.archiver.archive.clone() } else { None };
        // In a cluster, only consensus writes the hard state. On a single node, the backup and the witness share it.
        let mut hard_state = None;
        let mut witness = None;
        if log.member.is_none() {
            let shared = SharedHardState::open(&log.storage, &log.meta)?;
            if let Some(backup) = &backup {
                check_backup(&mut log, backup, &shared)?;
            }
            if config.acknowledge.policy == AcknowledgementPolicy::Durable {
                witness = Some(WitnessWorker::new(shared.clone(), Arc::clone(&log.buffer), log.term));
            }
            hard_state = Some(shared);
        }
        let term = log.term;
        let loss_term = log.loss_term;

        let mut path = OrderPath::new(config, machine, log, 2, wakers, &platform, counters)?;
        let gauges = Gauges::new(config, &path.ends.status, &path.log.buffer, path.ends.depths, counters);
        let mut node = Builder::new(config, counters, &platform, path.ends.status);
        let mut archiver = worker_parts.archiver;
        if archiver.default_parent.is_none() {
            archiver.archive = usable_archive(&path.log.storage, archiver.archive)?;
        }
        path.log.archive.clone_from(&archiver.archive);
        path.log.streams = Some(streams.root().clone());

        let cluster = match path.replica.zip(cluster.transpose()?) {
            Some((replica, ends)) => Some(node.add_replica(path.consensus, replica, &path.log, ends)?),
            None => {
                node.add_agent(AgentName::Consensus, path.consensus.into_agent(path.solo));
                None
            }
        };
        node.add_archiver(&path.log, archiver, streams.root().clone())?;
        if let Some(backup) = backup {
            node.add_backup(&path.log, backup, hard_state, term, loss_term);
        }
        if let Some(witness) = witness {
            node.add_worker(witness);
        }
        let feed = node.add_feed(&path.log, &data, &parts, &venue.control.passwords)?;
        node.add_snapshots(&path.log, Arc::clone(path.engine.pages()), feed);
        node.add_repair(&path.log, streams.live(), repaired_files);
        node.add_worker(SegmentWorker::new(path.log.preparer, worker_parts.segments_nice));
        node.add_agent(AgentName::Sequencer, path.sequencer);
        node.add_agent(AgentName::Journal, path.journal);
        node.add_agent(AgentName::Engine, path.engine);
        let control = ControlEnds {
            records: path.ends.operator,
            results: path.ends.results,
            queries: path.ends.queries,
            cluster,
            bypass: parts.network.bypass(),
            peer_bypass: parts.network.peer_bypass(),
            server: worker_parts.admin,
            skips: Skips::new(unlogged),
            sleeper,
        };
        let order_entry = OrderEntryEnds { ingress: path.ends.ingress, egress: path.ends.egress };
        node.add_order_entry(parts, order_entry, venue.sessions, streams, reader, &data)?;
        let commands = node.add_control(control, venue.control);

        node.agents.sort_by_key(|(name, _)| *name);
        skip_absent_agents(&node.stop, &node.agents);
        Ok(Self {
            agents: node.agents,
            workers: node.workers,
            commands,
            operator_waker,
            status: node.status,
            gauges,
            stop: node.stop,
            snapshot_request: node.snapshot_request,
            finish,
        })
    }
}

/// Refuses to create a venue that this node cannot hold, because its capacities could never be lowered again.
pub fn check_initial_capacity(config: &Config, machine: &StateMachine, capacity: &Capacity) -> Result<(), Fatal> {
    if machine.bounds() != Bounds::default() || config.cluster.join.is_some() {
        return Ok(());
    }
    let (bounds, risk) = config.capacity.bounds();
    capacity.check(&bounds, &risk).map_err(|error| {
        let what = format!("[capacity]: {error}; or lower the capacities in the file");
        Fatal::new(ExitCode::BoundsExceedNode, what)
    })
}

/// In a cluster, replaces the node's clock by one that follows cluster time, and returns its controller.
fn cluster_time<N>(config: &Config, parts: &mut Parts<N>) -> Option<ClusterTime> {
    config.cluster.is_enabled().then(|| {
        let clock = Arc::new(SteadyClock::new(Arc::clone(&parts.platform)));
        parts.platform = Arc::clone(&clock) as _;
        ClusterTime::new(clock, parts.accept_clock)
    })
}

/// Returns the archive if it is available. Without it the venue still trades, but retains the whole
/// log.
fn usable_archive<S: Storage>(journal: &S, archive: Option<S>) -> Result<Option<S>, Fatal> {
    let Some(archive) = archive else {
        return Ok(None);
    };
    match set_archive_location(journal, &archive) {
        Ok(()) => Ok(Some(archive)),
        Err(ArchiveError::Storage(error)) => Err(storage_fatal(&error)),
        Err(error) => {
            tracing::error!(
                "archive: {error}. Until the next start, nothing is trimmed, and only a continuous backup resumes"
            );
            Ok(None)
        }
    }
}
