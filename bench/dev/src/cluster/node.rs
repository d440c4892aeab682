//! A cluster node without order entry or the control plane: records go in, messages come out.

use crate::harness::Ends;
use anyhow::{Result, anyhow, bail};
use lockstep_api::config::{Config, JOURNAL_DIRECTORY};
use lockstep_cluster::keys::ClusterKeys;
use lockstep_cluster::protocol::capabilities;
use lockstep_cluster::startup::{LogEnds, SharedParts};
use lockstep_cluster::{AdminRequester, ClusterTime, LinkCounters};
use lockstep_journal::LogBuffer;
use lockstep_journal::directory::{FormatOptions, format};
use lockstep_journal::seal::SealKey;
use lockstep_journal::storage::Storage;
use lockstep_net::Waker;
use lockstep_node::path::{LogAccess, OrderPath};
use lockstep_node::pipeline::Parts;
use lockstep_node::replica;
use lockstep_order_entry::Network;
use lockstep_pipeline::engine::EngineAgent;
use lockstep_pipeline::logins::SharedLogins;
use lockstep_pipeline::segments::SegmentWorker;
use lockstep_runtime::agent::{Agent, Now};
use lockstep_runtime::clock::SteadyClock;
use lockstep_runtime::counters::Counters;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::platform::SharedPlatform;
use lockstep_runtime::worker::{Wake, Worker};
use lockstep_storage::recovery::Finish;
use std::fmt::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

const KEY: &[u8] = b"the key of a measurement";

/// The configuration of node `node`, counted from 1. `nodes` holds the peer addresses.
pub(super) fn config(directory: &Path, node: usize, nodes: &[SocketAddr], policy: &str) -> Result<Config> {
    let mut list = String::new();
    for (at, address) in nodes.iter().enumerate() {
        // Writing to a string cannot fail.
        let _ = write!(list, "{{ node = {}, address = \"{address}\", clients = \"none:1\" }},", at + 1);
    }
    // Long timeouts, so that a host stall does not trigger an election.
    let text = format!(
        "[data]\ndirectory = {directory:?}\n[network]\nlisten = \"127.0.0.1:0\"\n\
         [acknowledge]\npolicy = {policy:?}\nallow_volatile = true\n\
         [journal]\nsegment_bytes = 16777216\nlog_buffer_bytes = 16777216\n\
         [day]\nopening = \"operator\"\nafter_outage = \"trade\"\n\
         [cluster]\nnode = {node}\nkey_file = \"none\"\nheartbeat = \"300ms\"\nelection_timeout = \"3s\"\n\
         nodes = [{list}]\n"
    );
    Config::parse(&text).map_err(|error| anyhow!("configuration: {error}"))
}

/// A node whose agents are stepped by the caller.
pub(super) struct Node<S: Storage> {
    pub sequencer: Box<dyn Agent>,
    pub consensus: Box<dyn Agent>,
    pub journal: Box<dyn Agent>,
    pub engine: EngineAgent,
    pub ends: Ends,
    pub buffer: Arc<LogBuffer>,
    workers: Vec<Box<dyn Worker>>,
    platform: SharedPlatform,
    /// Never used, but consensus polls the other end.
    _requests: AdminRequester,
    /// Holds the journal's lock.
    _finish: Finish<S>,
}

impl<S: Storage> Node<S> {
    /// Starts a node with a new journal on the empty disk `data`. Call it on the thread that will
    /// run the agents. The metrics file is created in `directory`.
    pub fn new<N: Network + 'static>(
        config: &Config,
        data: &S,
        network: N,
        platform: SharedPlatform,
        directory: &Path,
    ) -> Result<Self> {
        let key = SealKey::new(KEY);
        let key = key.map_err(|e| Fatal::new(ExitCode::Configuration, e.to_string()))?;
        let mut options = FormatOptions::new_cluster(0)?;
        (options.cluster_id, options.timeline_id) = lockstep_cluster::startup::ids(&key);
        options.segment_data_length = config.journal.segment_bytes;
        format(&data.create_directory(JOURNAL_DIRECTORY)?, &options)?;
        let mut parts = Parts {
            platform: Arc::clone(&platform),
            network,
            connections_max: 1,
            report: |_| (),
            accept_clock: true,
            uses_one_thread: true,
            cluster_key: None,
            gateway_keys: Some(Default::default()),
        };
        let recovered = parts.recover(config, data)?;
        let log = recovered.log;
        let ends = LogEnds { committed: log.committed, tail: log.tail };
        let counters = Counters::create(&directory.join("counters"))?;
        let machine = recovered.machine;
        let path = OrderPath::new(config, machine, log, 1, Default::default(), &platform, &counters)?;
        let Some(log) = path.replica else {
            bail!("the configuration has no [cluster] section");
        };
        let shared = SharedParts {
            logged_members: Vec::new(),
            time: ClusterTime::new(Arc::new(SteadyClock::new(Arc::clone(&platform))), true),
            logins: Arc::new(SharedLogins::default()),
            report: capabilities::of_this_binary(config.cluster.node, &*platform),
            operator: Waker::new()?,
            counters: LinkCounters::new(&counters),
        };
        let built = replica::build(
            config,
            path.consensus,
            log,
            ends,
            &path.log,
            shared,
            (Arc::clone(&platform), parts.network.for_nodes(), ClusterKeys::new(key)),
        )?;
        let LogAccess { buffer, preparer, .. } = path.log;
        let mut workers = built.workers;
        workers.push(Box::new(SegmentWorker::new(preparer, None)));
        let mut node = Self {
            sequencer: Box::new(path.sequencer),
            consensus: (built.agent)()?,
            journal: Box::new(path.journal),
            engine: path.engine,
            ends: Ends::new(path.ends),
            buffer,
            workers,
            platform,
            _requests: built.requests,
            _finish: recovered.finish,
        };
        // Finishes the workers' I/O now, so that it does not compete with the measured writes.
        while node.run_workers() {}
        Ok(node)
    }

    pub fn now(&self) -> Now {
        Now { monotonic_ns: self.platform.monotonic_ns() }
    }

    /// Runs the workers, which persist votes and prepare segments. May block on the disk. Returns
    /// whether they have more work.
    pub fn run_workers(&mut self) -> bool {
        let now = self.now();
        let mut has_more = false;
        for worker in &mut self.workers {
            has_more |= matches!(worker.do_work(now), Wake::AtOnce | Wake::Paced);
        }
        has_more
    }

    /// Runs one duty cycle of all agents, but not the workers. Returns the work count.
    #[inline]
    pub fn cycle(&mut self) -> Result<usize, Fatal> {
        let now = self.now();
        let work = self.sequencer.do_work(now)? + self.consensus.do_work(now)?;
        Ok(work + self.store_and_apply(now)?)
    }

    /// The second half of a duty cycle, after sequencer and consensus.
    #[inline]
    pub fn store_and_apply(&mut self, now: Now) -> Result<usize, Fatal> {
        let work = self.journal.do_work(now)? + self.engine.do_work(now)?;
        self.ends.drain();
        Ok(work)
    }

    pub fn leads(&self) -> bool {
        self.ends.status.leading().is_some()
    }

    /// Whether this node's whole log is committed.
    #[inline]
    pub fn is_committed(&self) -> bool {
        self.buffer.commit_position() == self.buffer.published_position()
    }
}

impl<S: Storage> Drop for Node<S> {
    fn drop(&mut self) {
        // The log is in memory, and this node is never started again.
        let _ = std::fs::remove_file(self.buffer.path());
    }
}
