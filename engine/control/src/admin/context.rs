//! The state that all command handlers share.

pub(crate) mod bypass_control;
mod client_interface;
pub(crate) mod followed;
pub(crate) mod forwarder;
pub(crate) mod monitor;
mod repeat_filter;
pub(crate) mod restart_state;
pub(crate) mod uploads;

use super::submit::Submitter;
use crate::disk_space::SpaceMonitor;
use crate::schedule::Schedule;
use bypass_control::BypassControl;
use followed::Followed;
use forwarder::Forwarder;
use lockstep_admin_api::protocol::{Command, Reply};
use lockstep_cluster::ReplicaClient;
use lockstep_config::Config;
use lockstep_config::proposals::Export;
use lockstep_order_entry::passwords::Passwords;
use lockstep_pipeline::queries::EngineQueries;
use lockstep_pipeline::status::Status;
use lockstep_pipeline::status::audit::AuditEntry;
use lockstep_runtime::counters::Counters;
use lockstep_runtime::event_log::Bucket;
use lockstep_runtime::platform::SharedPlatform;
use lockstep_storage::snapshot::SnapshotRequest;
use monitor::ClusterMonitor;
use repeat_filter::RepeatFilter;
use restart_state::Restarts;
use std::sync::Arc;
use uploads::Uploads;

/// Everything that is needed to execute commands.
#[derive(Debug)]
pub struct CommandContext {
    /// The file with which the node started. Its definition is not the venue's: see [`super::commands::seed`].
    pub config: Config,
    /// The file has not been compared with the venue yet.
    pub must_compare_file: bool,
    pub queries: EngineQueries,
    /// Client of the consensus agent. `None` on a single node.
    pub cluster: Option<ReplicaClient>,
    pub submitter: Submitter,
    pub schedule: Schedule,
    pub passwords: Passwords,
    /// The state from which `passwords` and the calendar of `schedule` were copied.
    pub followed: Followed,
    pub space: SpaceMonitor,
    pub status: Arc<Status>,
    pub counters: Counters,
    /// `None` if the snapshot agent is not running.
    pub snapshots: Option<Arc<SnapshotRequest>>,
    pub bypass: BypassControl,
    /// Limits how many lines users without permission can cause in the event log.
    pub refusals: Bucket,
    /// `None` on a single node.
    pub monitor: Option<ClusterMonitor>,
    pub platform: SharedPlatform,
    /// Recent feature changes executed by this node, with their operators.
    pub feature_changes: Vec<FeatureChanged>,
    pub unfinished: Unfinished,
    pub forwarder: Forwarder,
    pub repeats: RepeatFilter,
    pub uploads: Uploads,
    /// The latest export, until its last page has been read.
    pub export: Option<Box<Export>>,
    pub restarts: Restarts,
}

impl CommandContext {
    /// Current venue time, in ns since the Unix epoch. Trading days and instrument schedules follow
    /// this clock.
    pub fn venue_now_ns(&self) -> u64 {
        let wall_ns = self.platform.wall_ns();
        wall_ns.saturating_add(self.status.clock_ahead_ns(wall_ns))
    }

    /// How far venue time is ahead of the wall clock.
    pub fn clock_ahead_ns(&self) -> u64 {
        self.status.clock_ahead_ns(self.platform.wall_ns())
    }
}

/// A feature change and the operator who made it.
#[derive(Clone, Debug)]
pub struct FeatureChanged {
    pub record: u64,
    /// Feature number, or 0 for a change of the required number of operators.
    pub feature: u32,
    pub by: String,
}

/// Multi-step commands whose audit record this leader has written, with its term.
#[derive(Debug, Default)]
pub struct Unfinished(pub(super) Vec<(u32, AuditEntry)>);

impl Unfinished {
    /// Removes an operator's command when it completes or fails, so that it is audited again next time.
    pub(super) fn handle_reply(&mut self, command: &Command, identity: &str, reply: Option<&Reply>) {
        if !command.is_view() && !reply.is_some_and(Reply::is_in_progress) {
            self.0.retain(|(_, entry)| entry.identity != identity);
        }
    }
}
