//! Collects the agents and workers of a node. Each `add_*` method wires one crate.
//!
//! To add a pipeline stage, give it an [`AgentName`] and a stop order, and call [`Builder::add_agent`]. To add a
//! consumer of the committed log, pass it a [`LogAccess`] and call [`Builder::add_worker`], as [`Builder::add_backup`]
//! does.

use super::parts::{Parts, setup_fatal};
use super::venue::{Control, Sessions};
use crate::path::LogAccess;
use crate::replica;
use crate::stage::{MakeAgent, prebuilt};
use lockstep_cluster::AdminRequester;
use lockstep_cluster::ReplicaClient;
use lockstep_cluster::keys::ClusterKeys;
use lockstep_cluster::protocol::capabilities;
use lockstep_cluster::startup::{LogEnds, SharedParts};
use lockstep_cluster::{ClusterTime, LinkCounters};
use lockstep_config::{AgentName, Config, FeedConfig, NetworkConfig, SPARE_CONNECTIONS};
use lockstep_control::admin::BypassControl;
use lockstep_control::admin::socket::command_log::{REFUSALS_BURST, REFUSALS_PERIOD_NS};
use lockstep_control::admin::submit::Submitter;
use lockstep_control::admin::{AdminServer, ClusterMonitor, CommandContext, Restarts};
use lockstep_control::disk_space::Levels;
use lockstep_control::run::{Commands, OperatorParts, OperatorWorker, Skips};
use lockstep_journal::storage::Storage;
use lockstep_net::{Limits, Waker};
use lockstep_order_entry::passwords::{LoginCache, Passwords, Verifier, VerifierParts};
use lockstep_order_entry::{
    Gateways, Network, OrderEntry, OrderEntryAgent, OrderEntryParts, OrderEntrySetup, Redirector,
};
use lockstep_pipeline::consensus_agent::ConsensusParts;
use lockstep_pipeline::journal::storage_fatal;
use lockstep_pipeline::pages::StatePages;
use lockstep_pipeline::queries::EngineQueries;
use lockstep_pipeline::queries::{QuerySlot, RecordResultReceiver};
use lockstep_pipeline::secrets::gateway_keys::GatewayKeyWatcher;
use lockstep_pipeline::secrets::logins::SharedLogins;
use lockstep_pipeline::status::Status;
use lockstep_publisher::drop_copy_logins::DropCopyLogins;
use lockstep_publisher::publisher::{Log, MulticastSocket, PublisherAgent, PublisherParts};
use lockstep_publisher::server::{Authenticator, FeedServerAgent, FeedServerSetup, connection_slots};
use lockstep_publisher::shared::Shared;
use lockstep_publisher::snapshot_builder::SnapshotBuilder;
use lockstep_publisher::store::FeedStore;
use lockstep_raft::NodeId;
use lockstep_record::Term;
use lockstep_runtime::agent::{Agent, Stop};
use lockstep_runtime::counters::Counters;
use lockstep_runtime::event_log::Bucket;
use lockstep_runtime::fatal::Fatal;
use lockstep_runtime::keyed_hash::KeyedHash;
use lockstep_runtime::platform::SharedPlatform;
use lockstep_runtime::ring;
use lockstep_runtime::sleeper::Sleeper;
use lockstep_runtime::task::Steps;
use lockstep_runtime::worker::Worker;
use lockstep_storage::archiver::{ArchiverParts, ArchiverWorker};
use lockstep_storage::backup::{BackupWorker, LossHandler};
use lockstep_storage::drill::Drill;
use lockstep_storage::recovery::{Recovered, ReplicaLog};
use lockstep_storage::repair::{RepairParts, RepairWorker, RunFiles};
use lockstep_storage::snapshot::{SnapshotAgent, SnapshotRequest};
use lockstep_storage::stream_agent::StreamAgent;
use lockstep_storage::streams::StreamHistory;
use lockstep_storage::streams::{DayReaders, DayStreams, LiveStreams, Replays, mark_damaged};
use lockstep_storage::witness::SharedHardState;
use lockstep_wire::soup::Timing;
use lockstep_xdp::BypassRequests;
use std::sync::Arc;

/// The node under construction, and what all its parts share.
pub(super) struct Builder<'a> {
    pub config: &'a Config,
    pub counters: &'a Counters,
    pub platform: SharedPlatform,
    pub status: Arc<Status>,
    pub stop: Arc<Stop>,
    pub snapshot_request: Arc<SnapshotRequest>,
    pub agents: Vec<(AgentName, MakeAgent)>,
    pub workers: Vec<Box<dyn Worker>>,
}

/// How a replica is connected to its peers and to the rest of the node.
pub(super) struct ClusterEnds<N> {
    log: LogEnds,
    logged_members: Vec<NodeId>,
    waited_ns: u64,
    time: ClusterTime,
    logins: Arc<SharedLogins>,
    control_waker: Waker,
    peers: (SharedPlatform, N, ClusterKeys),
}

impl<N: Network> ClusterEnds<N> {
    pub fn new<S: Storage>(
        recovered: &Recovered<S>,
        parts: &mut Parts<N>,
        time: ClusterTime,
        logins: Arc<SharedLogins>,
        control_waker: Waker,
    ) -> Result<Self, Fatal> {
        let members = recovered.machine.members().iter();
        Ok(Self {
            log: LogEnds { committed: recovered.log.committed, tail: recovered.log.tail },
            logged_members: members.map(|member| NodeId(member.report.node)).collect(),
            waited_ns: recovered.waited_ns,
            time,
            logins,
            control_waker,
            peers: parts.for_peers()?,
        })
    }
}

/// How order entry is connected to the order path.
pub(super) struct OrderEntryEnds {
    pub ingress: ring::Producer,
    /// One reader for the connections, one for the stream files.
    pub egress: Vec<ring::Consumer>,
}

/// How control is connected to the rest of the node.
pub(super) struct ControlEnds {
    pub records: ring::Producer,
    pub results: RecordResultReceiver,
    pub queries: Arc<QuerySlot>,
    pub cluster: Option<AdminRequester>,
    pub bypass: Option<BypassRequests>,
    pub peer_bypass: Option<BypassRequests>,
    pub server: Option<AdminServer>,
    pub skips: Skips,
    pub sleeper: Sleeper,
}

impl<'a> Builder<'a> {
    pub fn new(config: &'a Config, counters: &'a Counters, platform: &SharedPlatform, status: Arc<Status>) -> Self {
        Self {
            config,
            counters,
            platform: Arc::clone(platform),
            status,
            stop: Arc::default(),
            snapshot_request: Arc::default(),
            agents: Vec::new(),
            workers: Vec::new(),
        }
    }

    pub fn add_agent(&mut self, name: AgentName, agent: impl Agent + Send + 'static) {
        self.agents.push((name, prebuilt(agent)));
    }

    pub fn add_worker(&mut self, worker: impl Worker + 'static) {
        self.workers.push(Box::new(worker));
    }

    /// Adds a cluster replica as the consensus agent, with its workers. Returns the channel for admin requests.
    pub fn add_replica<S: Storage, N: Network + 'static>(
        &mut self,
        consensus: ConsensusParts,
        recovered: ReplicaLog<S>,
        log: &LogAccess<S>,
        ends: ClusterEnds<N>,
    ) -> Result<AdminRequester, Fatal> {
        let shared = SharedParts {
            time: ends.time,
            logins: ends.logins,
            report: capabilities::of_this_binary(self.config.cluster.node, &*self.platform),
            operator: ends.control_waker,
            counters: LinkCounters::new(self.counters),
            logged_members: ends.logged_members,
            waited_ns: ends.waited_ns,
        };
        let built = replica::build(self.config, consensus, recovered, ends.log, log, shared, ends.peers)?;
        self.agents.push((AgentName::Consensus, built.agent));
        self.workers.extend(built.workers);
        Ok(built.requests)
    }

    /// Adds sealing, archiving and retention.
    pub fn add_archiver<S: Storage>(
        &mut self,
        log: &LogAccess<S>,
        parts: ArchiverParts<S>,
        streams: S,
    ) -> Result<(), Fatal> {
        let boot_id = self.platform.boot_id().map_err(setup_fatal("boot id"))?;
        let mut archiver = ArchiverWorker::new(
            self.config,
            parts,
            &log.storage,
            &log.meta,
            Arc::clone(&log.buffer),
            Arc::clone(&self.platform),
            (streams, boot_id),
        )?;
        if !self.has_snapshots() {
            archiver.take_roll_snapshots(&log.meta, self.config.cluster.is_enabled(), self.counters);
        }
        self.add_worker(archiver);
        Ok(())
    }

    /// Adds the continuous backup, whose disk may be mounted later. Only a single node has `hard_state`. `term` and
    /// `loss_term` are those of the recovered log.
    pub fn add_backup<S: Storage>(
        &mut self,
        log: &LogAccess<S>,
        archive: S,
        hard_state: Option<SharedHardState<S>>,
        term: Term,
        loss_term: Term,
    ) {
        let handler = match hard_state {
            None => LossHandler::Cluster(Arc::clone(&self.status)),
            Some(hard_state) => LossHandler::SingleNode { hard_state, term, loss_term, stop: Arc::clone(&self.stop) },
        };
        let buffer = Arc::clone(&log.buffer);
        self.add_worker(BackupWorker::new(&log.storage, &log.meta, archive, buffer, handler, self.counters));
    }

    /// Adds the worker that scrubs and repairs files. `repaired_files`: how many the start has repaired.
    pub fn add_repair<S: Storage>(&mut self, log: &LogAccess<S>, streams: LiveStreams<S>, repaired_files: u64) {
        let parts = RepairParts {
            journal: log.storage.clone(),
            meta: log.meta,
            archive: log.archive.clone(),
            expires_archive: self.config.archive.keep_days != 0,
            is_clustered: self.config.cluster.is_enabled(),
            capacity: self.platform.capacity(),
            repairs: Arc::clone(&self.status.repairs),
        };
        let config = &self.config.journal;
        let status = Arc::clone(&self.status);
        let stop = Arc::clone(&self.stop);
        let run_files = RunFiles::new(&log.storage, log.buffer.path().to_owned(), status, stop);
        self.add_worker(RepairWorker::new(
            parts,
            streams,
            Arc::clone(&log.buffer),
            run_files,
            config,
            repaired_files,
            self.counters,
        ));
    }

    /// Adds the snapshot agent, if it has a thread. It also builds the snapshots of the `feed`.
    pub fn add_snapshots<S: Storage>(&mut self, log: &LogAccess<S>, pages: Arc<StatePages>, feed: Option<Arc<Shared>>) {
        if !self.has_snapshots() {
            return;
        }
        let agent = SnapshotAgent::new(
            log.storage.clone(),
            log.meta,
            self.config.snapshot.clone(),
            Arc::clone(&log.buffer),
            Arc::clone(&self.snapshot_request),
            self.counters,
        )
        .clustered(self.config.cluster.is_enabled())
        .scrubbing(pages)
        .with_reader(feed.map(|shared| Box::new(SnapshotBuilder::new(shared, Arc::clone(&self.platform))) as _))
        .with_capacity(self.platform.capacity());
        self.add_agent(AgentName::Snapshot, agent);
    }

    /// Adds the agents of `[feed]`. `data` is the data directory. Returns what they share, if there is a feed.
    pub fn add_feed<S: Storage, N: Network + 'static>(
        &mut self,
        log: &LogAccess<S>,
        data: &S,
        parts: &Parts<N>,
        passwords: &Passwords,
    ) -> Result<Option<Arc<Shared>>, Fatal> {
        let Some(config) = &self.config.feed else {
            return Ok(None);
        };
        if Drill::read(&log.storage).map_err(|e| storage_fatal(&e))?.is_some() {
            // With production's file, it would multicast other messages under production's numbers.
            (parts.report)("feed: off, because this journal is a drill");
            return Ok(None);
        }
        let mut agents = self.config.threads.iter().flat_map(|thread| &thread.agents);
        assert!(
            agents.any(|name| *name == AgentName::Publisher),
            "call Config::add_default_threads after setting the feed"
        );
        if self.config.snapshot.every_records == 0 && self.config.snapshot.every_seconds == 0 {
            (parts.report)(
                "feed: without [snapshot], each start derives the feed from the whole log; set snapshot.every",
            );
        }
        let shared = Arc::new(Shared::new(Arc::clone(&self.status)));
        let store = FeedStore::new(data, self.platform.boot_id().map_err(setup_fatal("boot id"))?);
        let levels = Levels::new(&self.config.disk, log.meta.segment_data_length);
        let publisher = PublisherParts {
            log: Log { journal: log.storage.clone(), meta: log.meta, buffer: Arc::clone(&log.buffer) },
            store: store.clone(),
            shared: Arc::clone(&shared),
            status: Arc::clone(&self.status),
            platform: Arc::clone(&self.platform),
            is_clustered: self.config.cluster.is_enabled(),
            catch_up_free_bytes_min: levels.cancel_only.saturating_mul(2),
        };
        let multicast = MulticastSocket::bind(config, &parts.network)?;
        self.add_agent(AgentName::Publisher, PublisherAgent::new(publisher, multicast, self.counters));
        self.add_worker(store.worker(Arc::clone(&shared)));
        let authenticator = self.add_drop_copy_logins(config, passwords)?;
        self.add_feed_server(FeedServerSetup {
            config: config.clone(),
            partition: self.config.cluster.partition,
            network: parts.network.for_background(),
            store: store.live_reader(),
            shared: Arc::clone(&shared),
            authenticator,
        });
        Ok(Some(shared))
    }

    /// Adds the password workers of the drop copy port, if there is one.
    fn add_drop_copy_logins(
        &mut self,
        config: &FeedConfig,
        passwords: &Passwords,
    ) -> Result<Option<Box<dyn Authenticator>>, Fatal> {
        if config.drop_copy_listen.is_none() {
            return Ok(None);
        }
        let cache = LoginCache::ephemeral(Arc::clone(&self.platform));
        let verifier = VerifierParts {
            passwords: passwords.clone(),
            cache: cache.map_err(setup_fatal("login cache key"))?,
            connections_max: connection_slots(config) as usize,
            hash_threads: 1,
            waker: self.status.wakers.of(AgentName::FeedServer),
        };
        let hash_key = self.platform.random_id();
        let hash = KeyedHash(hash_key.map_err(setup_fatal("random numbers"))?);
        let limits = self.config.logins.clone();
        let status = Arc::clone(&self.status);
        let (logins, workers) = DropCopyLogins::new(verifier, limits, hash, status, self.counters);
        self.workers.extend(workers);
        Ok(Some(Box::new(logins)))
    }

    fn add_feed_server<S: Storage, N: Network + 'static>(&mut self, setup: FeedServerSetup<S, N>) {
        let counters = self.counters.clone();
        let status = Arc::clone(&self.status);
        let make: MakeAgent = Box::new(move || {
            let agent = FeedServerAgent::new(setup, &counters)?;
            let (public, drop_copy) = agent.addresses();
            status.feed.set_addresses(public, drop_copy);
            Ok(Box::new(agent))
        });
        self.agents.push((AgentName::FeedServer, make));
    }

    fn has_snapshots(&self) -> bool {
        self.config.running_threads().iter().any(|thread| thread.agents.contains(&AgentName::Snapshot))
    }

    /// Adds order entry, the stream store, and their workers.
    pub fn add_order_entry<S: Storage, N: Network + 'static>(
        &mut self,
        parts: Parts<N>,
        ends: OrderEntryEnds,
        sessions: Sessions,
        streams: DayStreams<S>,
        reader: DayReaders<S>,
        data: &S,
    ) -> Result<(), Fatal> {
        let config = self.config;
        let Ok([egress, to_streams]) = <[_; 2]>::try_from(ends.egress) else {
            unreachable!("the egress ring has two readers");
        };
        let (history, stream_loader) = StreamHistory::new(streams.root().clone(), &config.streams);
        let stream_loader = stream_loader.in_node(&streams.live(), Arc::clone(&self.status));
        let stream_loader = stream_loader.pruning_feed(config.feed.as_ref().map(|_| data.clone()));
        let root = streams.root().clone();
        let discard = move || drop(mark_damaged(&root));
        self.status.streams.on_discard(discard);
        let store = StreamAgent::new(to_streams, streams, Arc::clone(&self.status), self.counters);
        self.add_agent(AgentName::Stream, store);

        let (verifier, cache_checker, hashers) = Verifier::new(sessions.verifier);
        let (replays, replay_worker) = Replays::new(reader, &self.status);
        self.add_worker(stream_loader);
        self.add_worker(replay_worker);
        self.add_worker(cache_checker);
        hashers.into_iter().for_each(|hasher| self.add_worker(hasher));

        let gateway_keys = self.status.gateway_keys.clone();
        match parts.gateway_keys {
            Some(keys) => gateway_keys.set(keys),
            None => self.add_worker(GatewayKeyWatcher::new(
                gateway_keys.clone(),
                config.logins.gateway_keys.clone(),
                parts.cluster_key,
            )),
        }
        let random = || self.platform.random_id().map_err(setup_fatal("random numbers"));
        let hash_key = random()?;
        let nonce_key = random()?;
        let redirect = || Redirector::new(config.cluster.node, Arc::clone(&self.status));
        let order_entry = OrderEntryParts {
            timing: timing(&config.network),
            connections_max: parts.connections_max as usize,
            requests_max: config.network.requests_per_second_max,
            proxies: config.network.proxies.clone(),
            sessions_max: sessions.sessions_max,
            day_over: sessions.is_day_over,
            ingress: ends.ingress,
            egress,
            verifier,
            logins: config.logins.clone(),
            streams: replays,
            history,
            earlier_readers_max: config.streams.readers_max as usize,
            hash: KeyedHash(hash_key),
            redirector: config.cluster.is_enabled().then(redirect),
            gateways: Gateways::new(self.config.cluster.partition, gateway_keys, Arc::clone(&self.platform), nonce_key)
                .sharing(Arc::clone(&self.status.upgrade)),
        };
        let order_entry = OrderEntry::new(order_entry, self.counters);
        let setup = OrderEntrySetup {
            network: parts.network,
            limits: Limits {
                shares_wait: self.status.wakers.of(AgentName::OrderEntry).is_some(),
                ..limits(config, parts.connections_max)
            },
            listen: config.network.listen,
            ready: sessions.ready,
            status: Arc::clone(&self.status),
        };
        let make: MakeAgent = Box::new(move || Ok(Box::new(OrderEntryAgent::new(order_entry, setup)?)));
        self.agents.push((AgentName::OrderEntry, make));
        Ok(())
    }

    /// Adds the worker that serves the admin socket and follows the calendar. Returns its command queue.
    pub fn add_control(&mut self, ends: ControlEnds, state: Control) -> Commands {
        let steps = Steps::new(Arc::clone(&self.status.control_pulse));
        let commands = Commands::default();
        let status = &self.status;
        let stop = &self.stop;
        let report = || capabilities::of_this_binary(self.config.cluster.node, &*self.platform);
        let context = CommandContext {
            config: self.config.clone(),
            queries: EngineQueries::new(ends.queries, steps.clone()).with_waker(status.wakers.of(AgentName::Engine)),
            monitor: ends.cluster.is_some().then(|| ClusterMonitor::new(report())),
            cluster: ends.cluster.map(|requests| ReplicaClient::new(requests, steps.clone())),
            submitter: Submitter::new(ends.records, ends.results, Arc::clone(stop), steps.clone(), Arc::clone(status)),
            schedule: state.schedule,
            passwords: state.passwords,
            followed: state.followed,
            uploads: Default::default(),
            export: None,
            must_compare_file: state.must_compare_file,
            space: state.space,
            counters: self.counters.clone(),
            status: Arc::clone(status),
            snapshots: self.has_snapshots().then(|| Arc::clone(&self.snapshot_request)),
            bypass: BypassControl {
                clients: ends.bypass,
                peers: ends.peer_bypass,
                steps: steps.clone(),
                captured_at_ns: 0,
            },
            refusals: Bucket::new(REFUSALS_BURST, REFUSALS_PERIOD_NS),
            platform: Arc::clone(&self.platform),
            feature_changes: Vec::new(),
            unfinished: Default::default(),
            forwarder: Default::default(),
            repeats: Default::default(),
            restarts: Restarts::new(ends.server.as_ref().and_then(|it| it.restarter.clone())),
        };
        self.add_worker(OperatorWorker::new(OperatorParts {
            context,
            server: ends.server,
            skips: ends.skips,
            begun: state.begun,
            commands: commands.clone(),
            stop: Arc::clone(&self.stop),
            steps,
            sleeper: ends.sleeper,
        }));
        commands
    }
}

pub fn timing(network: &NetworkConfig) -> Timing {
    const MS: u64 = 1_000_000;
    Timing {
        login_timeout_ns: network.login_timeout_ms * MS,
        heartbeat_interval_ns: network.heartbeat_ms * MS,
        idle_timeout_ns: network.peer_timeout_ms * MS,
    }
}

fn limits(config: &Config, connections_max: u32) -> Limits {
    Limits {
        connections_max: connections_max + SPARE_CONNECTIONS,
        // After a restart, all participants may connect at once.
        accept_burst: connections_max,
        send_buffer_bytes: config.network.send_buffer_bytes,
        receive_tail_max: 2 * lockstep_wire::soup::CLIENT_FRAME_LENGTH_MAX as u32,
        // After a failover, each of them would cause two page faults on the order thread.
        prefaults: true,
        ..Limits::default()
    }
}
