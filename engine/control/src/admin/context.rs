//! The state that all command handlers share.

use super::bypass_control::BypassControl;
use super::monitor::ClusterMonitor;
use super::submit::Submitter;
use crate::disk_space::SpaceWatch;
use crate::schedule::Schedule;
use lockstep_api::admin::protocol::{Command, Reply};
use lockstep_api::config::Config;
use lockstep_cluster::ReplicaClient;
use lockstep_order_entry::passwords::Passwords;
use lockstep_pipeline::audit::AuditEntry;
use lockstep_pipeline::queries::EngineQueries;
use lockstep_pipeline::status::Status;
use lockstep_runtime::event_log::Bucket;
use lockstep_runtime::platform::SharedPlatform;
use lockstep_storage::snapshot::SnapshotRequest;
use std::sync::Arc;

/// Everything that is needed to execute commands.
#[derive(Debug)]
pub struct CommandContext {
    pub config: Config,
    pub queries: EngineQueries,
    /// Consensus of a group; `None`: this node runs alone.
    pub group: Option<ReplicaClient>,
    pub submitter: Submitter,
    pub schedule: Schedule,
    pub passwords: Passwords,
    pub space: SpaceWatch,
    pub status: Arc<Status>,
    /// `None`: there is no agent for snapshots.
    pub snapshots: Option<Arc<SnapshotRequest>>,
    pub bypass: BypassControl,
    /// Limits how many lines users without permission can cause in the event log.
    pub refusals: Bucket,
    /// `None`: the node runs alone.
    pub watch: Option<ClusterMonitor>,
    pub platform: SharedPlatform,
    /// The last changes of features that this node has carried out: their records, and who gave the command.
    pub featured: Vec<FeatureChanged>,
    pub unfinished: Unfinished,
}

impl CommandContext {
    /// Present venue time, in ns since the Unix epoch. Days and instruments change by the same clock.
    pub fn venue_now_ns(&self) -> u64 {
        let wall_ns = self.platform.wall_ns();
        wall_ns.saturating_add(self.status.clock_ahead_ns(wall_ns))
    }

    /// How far venue time is ahead of the wall clock.
    pub fn clock_ahead_ns(&self) -> u64 {
        self.status.clock_ahead_ns(self.platform.wall_ns())
    }
}

/// Who gave a command that changed a feature.
#[derive(Clone, Debug)]
pub struct FeatureChanged {
    pub record: u64,
    /// Number of the feature; 0: the number of operators.
    pub feature: u32,
    pub by: String,
}

/// Multi-step commands whose audit record this leader has written, with its term.
#[derive(Debug, Default)]
pub struct Unfinished(pub(super) Vec<(u32, AuditEntry)>);

impl Unfinished {
    /// Removes an operator's command when it completes or fails, so that it is audited again next time.
    pub(super) fn handle_reply(
        &mut self,
        command: &Command,
        identity: &str,
        reply: Option<&Reply>,
    ) {
        if !command.is_view() && !reply.is_some_and(Reply::is_in_progress) {
            self.0.retain(|(_, entry)| entry.identity != identity);
        }
    }
}
