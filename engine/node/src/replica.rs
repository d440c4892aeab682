//! Wires a cluster replica into the node: gives it its network driver, and makes it the consensus agent.

use crate::path::LogAccess;
use crate::stage::MakeAgent;
use lockstep_cluster::keys::ClusterKeys;
use lockstep_cluster::startup::{self, LogEnds, LogFiles, Prepared, SharedParts};
use lockstep_cluster::{AdminRequester, DriverObserver, Replica};
use lockstep_config::Config;
use lockstep_journal::storage::Storage;
use lockstep_order_entry::Network;
use lockstep_pipeline::consensus_agent::ConsensusParts;
use lockstep_runtime::agent::Now;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::platform::SharedPlatform;
use lockstep_runtime::worker::Worker;
use lockstep_storage::recovery::ReplicaLog;
use std::sync::Arc;

/// The consensus agent of a replica, and its worker threads.
#[allow(missing_debug_implementations)]
pub struct ReplicaAgent {
    pub agent: MakeAgent,
    pub workers: Vec<Box<dyn Worker>>,
    /// Carries admin requests to the agent.
    pub requests: AdminRequester,
}

pub fn build<S: Storage, N: Network + 'static>(
    config: &Config,
    consensus: ConsensusParts,
    recovered: ReplicaLog<S>,
    ends: LogEnds,
    log: &LogAccess<S>,
    shared: SharedParts,
    (platform, mut network, key): (SharedPlatform, N, ClusterKeys),
) -> Result<ReplicaAgent, Fatal> {
    let files = LogFiles {
        buffer: Arc::clone(&log.buffer),
        storage: log.storage.clone(),
        archive: log.archive.clone(),
        streams: log.streams.clone(),
        meta: log.meta,
    };
    let status = Arc::clone(&consensus.status);
    let host = (Arc::clone(&platform), key);
    let Prepared { parts, workers, requests } =
        startup::prepare(config, status, recovered, ends, &files, shared, host)?;
    let limits = parts.driver_limits();
    let agent: MakeAgent = Box::new(move || {
        let driver = network.driver(&limits);
        let driver = driver.map_err(|e| Fatal::new(ExitCode::Setup, format!("network driver: {e}")))?;
        let now = Now { monotonic_ns: platform.monotonic_ns() };
        let observer = DriverObserver(Box::new(move |driver, now_ns| network.report_failures(driver, now_ns)));
        Ok(Box::new(consensus.into_agent(Replica::new(parts, driver, observer, now)?)))
    });
    Ok(ReplicaAgent { agent, workers, requests })
}
