//! What a stepped node starts with: its configuration, a formatted disk, the network and the clocks.

use lockstep_cluster::keys::ClusterKeys;
use lockstep_config::{Config, JOURNAL_DIRECTORY};
use lockstep_core::StateMachine;
use lockstep_journal::directory::{self, FormatOptions};
use lockstep_journal::storage::{MemoryStorage, Storage};
use lockstep_journal::{ClusterId, JournalId, TimelineId};
use lockstep_net::MemoryDriver;
use lockstep_node::pipeline::{Parts, Pipeline, WorkerParts};
use lockstep_node::repair::{Repaired, RepairingNode};
use lockstep_node::stepped::SteppedNode;
use lockstep_order_entry::MemoryHost;
use lockstep_runtime::counters::Counters;
use lockstep_runtime::platform::SimulatedMachine;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

/// 2026-12-17, 10:00 UTC.
pub const TEN_O_CLOCK_NS: u64 = 1_797_501_600_000_000_000;
pub const STEP: Duration = Duration::from_millis(1);
/// The hash of `secret`. It is part of the state, so a random salt would change the state hash of each run.
pub const SECRET_HASH: &str =
    "$argon2id$v=19$m=64,t=1,p=1$H8Q1MFWgDGm+uSFWaI+5sQ$9NiQeKLbRdmna59WBPZhJQlZF4ckgR0Ln7qNsq+wa3I";

/// Returns the text of a configuration file, with `more` appended.
pub fn config_text(host: IpAddr, more: &str) -> String {
    let session = |id, user, firm| {
        format!("[[session]]\nid = {id}\nuser = {user:?}\nfirm = {firm:?}\npassword_argon2id = {SECRET_HASH:?}\n")
    };
    format!(
        "[data]\ndirectory = \"on no disk\"\n[acknowledge]\npolicy = \"durable\"\nallow_volatile = true\n\
         [network]\nlisten = \"{host}:7000\"\ningress_ring_bytes = 524288\negress_ring_bytes = 1048576\n\
         [journal]\nsegment_bytes = 1048576\nlog_buffer_bytes = 1048576\nbatch_bytes_max = 65536\n\
         [day]\nafter_outage = \"trade\"\n\
         [capacity]\nopen_orders_max = 1000\ninstruments_max = 4\nsessions_max = 8\nfirms_max = 4\nprice_levels_max = 100\n\
         trades_max = 1024\n\
         [[firm]]\nid = 1\ncode = \"ACME\"\n[[firm]]\nid = 2\ncode = \"BETA\"\n{}{}\
         [[instrument]]\nid = 1\nsymbol = \"AAAA\"\n{more}",
        session(1, "alice", "ACME"),
        session(2, "bob", "BETA"),
    )
}

/// Returns a freshly formatted disk.
pub fn formatted(cluster: u8, journal: u8) -> MemoryStorage {
    format(MemoryStorage::new(), cluster, journal)
}

pub fn format<S: Storage>(disk: S, cluster: u8, journal: u8) -> S {
    let options = FormatOptions {
        cluster_id: ClusterId([cluster; 16]),
        journal_id: JournalId([journal; 16]),
        timeline_id: TimelineId([cluster; 16]),
        segment_data_length: 1 << 20,
        created: TEN_O_CLOCK_NS,
    };
    directory::format(&disk.create_directory(JOURNAL_DIRECTORY).unwrap(), &options).unwrap();
    disk
}

pub type Repairing<S = MemoryStorage> = Box<RepairingNode<S, MemoryDriver>>;

/// What a node needs to start. Counters and the log buffer are real files in `memory`.
pub struct Environment<'a, S = MemoryStorage> {
    pub config: &'a Config,
    pub disk: &'a S,
    pub machine: &'a Arc<SimulatedMachine>,
    pub host: &'a MemoryHost,
    pub memory: &'a TempDir,
    pub archive: Option<S>,
    pub repaired: Repaired,
}

impl<S: Storage> Environment<'_, S> {
    /// Starts a node. `change` may alter the recovered state.
    pub fn start(
        &self,
        cluster_key: Option<ClusterKeys>,
        change: impl FnOnce(StateMachine) -> StateMachine,
    ) -> SteppedNode<S> {
        self.try_start(cluster_key, change).expect("the journal needs no repair")
    }

    /// Like [`Self::start`]. The error runs instead of the node, which must then be started again.
    pub fn try_start(
        &self,
        cluster_key: Option<ClusterKeys>,
        change: impl FnOnce(StateMachine) -> StateMachine,
    ) -> Result<SteppedNode<S>, Repairing<S>> {
        let mut parts = Parts {
            platform: Arc::clone(self.machine) as _,
            network: self.host.clone(),
            connections_max: 8,
            report: |_| (),
            accept_clock: false,
            uses_one_thread: true,
            cluster_key,
            gateway_keys: Some(Default::default()),
        };
        let metrics = self.memory.path().join("counters");
        let answered = lockstep_node::answered::last_answered(&metrics, self.config.cluster.node);
        let counters = Counters::create(&metrics).unwrap();
        counters.counter(lockstep_runtime::counters::CounterId::NodeId).set(self.config.cluster.node);
        let mut recovered = parts.try_recover(self.config, self.disk).map_err(|failure| {
            Box::new(
                RepairingNode::new(
                    self.config,
                    &parts,
                    self.disk,
                    self.archive.clone(),
                    (failure, self.repaired.clone()),
                    &counters,
                )
                .unwrap(),
            )
        })?;
        self.repaired.pass_to(&mut recovered);
        recovered.log.expect_digest(answered);
        recovered.machine = change(recovered.machine);
        let mut workers = WorkerParts::none();
        workers.archiver.archive.clone_from(&self.archive);
        if self.archive.is_none() {
            // A directory in memory has no handle before it exists, so peers are served from it only after a restart.
            let default = lockstep_config::ARCHIVE_DIRECTORY;
            workers.archiver.archive = self.disk.open_directory(default).ok();
            workers.archiver.default_parent = Some(self.disk.clone());
        }
        let pipeline = Pipeline::new(self.config, recovered, parts, workers, &counters).unwrap();
        Ok(SteppedNode::new(pipeline).unwrap())
    }
}
