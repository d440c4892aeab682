//! The dependencies that the caller injects into a node, and recovery with them.

use lockstep_cluster::keys::ClusterKeys;
use lockstep_cluster::membership::bootstrap;
use lockstep_config::{Config, JOURNAL_DIRECTORY};
use lockstep_control::admin::AdminServer;
use lockstep_journal::directory::{META_NAME, repair_meta};
use lockstep_journal::recovery::CommitMode;
use lockstep_journal::storage::Storage;
use lockstep_net::NetError;
use lockstep_order_entry::Network;
use lockstep_pipeline::journal::storage_fatal;
use lockstep_pipeline::secrets::gateway_keys::GatewayKey;
use lockstep_runtime::clock::compare_with_log;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::platform::SharedPlatform;
use lockstep_storage::archiver::ArchiverParts;
use lockstep_storage::recovery::{Recovered, RecoveryContext, RecoveryFailure, host_of, try_recover};
use lockstep_storage::streams::is_marked_damaged;
use std::sync::Arc;

/// A node's external dependencies, other than its configuration and storage.
#[derive(Debug)]
pub struct Parts<N> {
    pub platform: SharedPlatform,
    pub network: N,
    /// The configured limit, or less if there are not enough file descriptors.
    pub connections_max: u32,
    /// Receives startup messages for the operator.
    pub report: fn(&str),
    /// The operator confirms that the clock is correct, however far it is from the last batch's
    /// timestamp.
    pub accept_clock: bool,
    /// If true, recovery uses only the caller's thread, so that a run depends only on its seed.
    pub uses_one_thread: bool,
    /// The key with which the nodes of a cluster authenticate each other. A single node needs none.
    pub cluster_key: Option<ClusterKeys>,
    /// The keys of the gateways. `None`: those in the directory `logins.gateway_keys`.
    pub gateway_keys: Option<Vec<GatewayKey>>,
}

impl<N: Network> Parts<N> {
    /// Recovers the node from the data directory `data`. Pass the result to
    /// [`Pipeline::new`](super::Pipeline::new).
    pub fn recover<S: Storage>(&mut self, config: &Config, data: &S) -> Result<Recovered<S>, Fatal> {
        self.try_recover(config, data).map_err(|failure| failure.fatal)
    }

    /// Like [`Self::recover`]. Pass a failure to [`RepairingNode::new`](crate::repair::RepairingNode::new).
    pub fn try_recover<S: Storage>(&mut self, config: &Config, data: &S) -> Result<Recovered<S>, RecoveryFailure> {
        self.repair_meta(data)?;
        if !config.cluster.is_enabled() {
            bootstrap::refuse_single_node_start(data)?;
        }
        let network = &mut self.network;
        let mut reserve = || {
            // An earlier recovery may have reserved it.
            network.release();
            let reserved = network.reserve(config.network.listen);
            reserved.map_err(|e| reserve_fatal(&e))
        };
        let mut context = RecoveryContext {
            host: host_of(&self.platform)?,
            platform: Arc::clone(&self.platform),
            report: self.report,
            reserve_address: &mut reserve,
            uses_one_thread: self.uses_one_thread,
            commit_mode: if config.cluster.is_enabled() { CommitMode::Cluster } else { CommitMode::SingleNode },
        };
        let recovered = match try_recover(data, config, &mut context) {
            Err(failure) if failure.fatal.code == ExitCode::Io && is_marked_damaged(data) => {
                (self.report)(&format!("recovery: {}", failure.fatal.message));
                try_recover(data, config, &mut context)?
            }
            // The file may have disappeared during this recovery. Only one that misses it from the beginning can repair
            // it.
            Err(RecoveryFailure { fatal, missing: None })
                if matches!(fatal.code, ExitCode::JournalMissing | ExitCode::JournalDamaged) =>
            {
                try_recover(data, config, &mut context)?
            }
            recovered => recovered?,
        };
        let log_ns = recovered.log.tail.timestamp;
        // A replica whose clock is behind the log can take cluster time from a peer, and writes
        // nothing until it has. A clock that is far ahead is still fatal, because retention would
        // delete snapshots and segments by it.
        if !config.cluster.is_enabled() || self.platform.wall_ns() >= log_ns {
            self.check_clock(log_ns)?;
        }
        Ok(recovered)
    }

    /// Rebuilds `journal.meta` if necessary. It precedes every check that is skipped for a journal without an identity.
    pub(crate) fn repair_meta<S: Storage>(&self, data: &S) -> Result<(), Fatal> {
        // Recovery reports a directory that cannot be opened.
        if let Ok(journal) = data.open_directory(JOURNAL_DIRECTORY)
            && let Some(defect) = repair_meta(&journal).map_err(|e| storage_fatal(&e))?
        {
            (self.report)(&format!("recovery: rebuilt {META_NAME} from a segment header: {defect}"));
        }
        Ok(())
    }

    /// The platform, network and key for connections to peers.
    pub(super) fn for_peers(&mut self) -> Result<(SharedPlatform, N, ClusterKeys), Fatal> {
        let missing = || Fatal::new(ExitCode::Configuration, "a cluster node needs `cluster.key_file`");
        let key = self.cluster_key.clone().ok_or_else(missing)?;
        Ok((Arc::clone(&self.platform), self.network.for_peers(), key))
    }

    /// Refuses a wrong clock before anything is written with it.
    fn check_clock(&self, log_ns: u64) -> Result<(), Fatal> {
        let compared = compare_with_log(self.platform.wall_ns(), log_ns, self.accept_clock);
        let line = compared.map_err(|refusal| Fatal::new(ExitCode::Clock, refusal.to_string()))?;
        line.iter().for_each(|line| (self.report)(line));
        Ok(())
    }
}

/// The workers' external dependencies.
#[derive(Debug)]
pub struct WorkerParts<S: Storage> {
    pub archiver: ArchiverParts<S>,
    /// `None`: the admin socket is not served.
    pub admin: Option<AdminServer>,
    /// Nice value of the worker that creates segments.
    pub segments_nice: Option<i32>,
}

impl<S: Storage> WorkerParts<S> {
    /// Returns parts without an archive, a seal key or an admin socket.
    pub fn none() -> Self {
        Self {
            archiver: ArchiverParts { key: None, archive: None, default_parent: None },
            admin: None,
            segments_nice: None,
        }
    }
}

fn reserve_fatal(error: &NetError) -> Fatal {
    match error {
        NetError::Bypass(_) => Fatal::new(ExitCode::Setup, format!("network.bypass: {error}")),
        _ => Fatal::new(ExitCode::Bind, format!("network.listen: {error}")),
    }
}

pub(super) fn setup_fatal(what: &'static str) -> impl Fn(std::io::Error) -> Fatal {
    move |e| Fatal::new(ExitCode::Setup, format!("{what}: {e}"))
}
