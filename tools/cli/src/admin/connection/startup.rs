//! The status of a node that runs, but has not opened its admin socket yet. It is read from the node's metrics file.
//!
//! The socket cannot open earlier, because the supervisor of a restart takes a response on it for a sign of readiness.

use crate::admin::ClientOptions;
use lockstep_runtime::counters::{CountersView, counters_path};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::health::{NodeState, WAITING};
use serde::Serialize;
use std::path::Path;

/// Why a client connects. This decides how a node that is still starting is reported.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// A status query, to which the progress of the start is a valid response.
    Status,
    /// Any other command, which cannot be sent yet.
    Command,
}

/// What a node does before it can serve.
#[derive(Debug, Serialize)]
pub struct Startup {
    /// [`NodeState::name`].
    pub state: &'static str,
    pub reason: String,
    pub remedy: &'static str,
    /// Whether the node has reported that it cannot continue by itself.
    #[serde(rename = "waiting")]
    pub is_waiting: bool,
}

impl Startup {
    /// `None` if no node holds the metrics file, or if it has completed its start.
    pub fn read(metrics: &Path) -> Option<Self> {
        let view = CountersView::open(metrics).ok()?;
        let state = view.health().state()?;
        let (activity, remedy) = match state {
            NodeState::Starting => ("is starting", "Wait; its event log shows the progress"),
            NodeState::Recovering => ("is recovering: it replays its log", "Wait; its event log shows the progress"),
            NodeState::StateSync => (
                "is in state sync: it copies the files of a peer, or waits for one",
                "Make sure that its peers run and that it is a member; `lockstep cluster status` on the leader shows the progress",
            ),
            NodeState::Repairing => (
                "is repairing its journal: it waits for an intact copy from a peer, a standby or the backup",
                "Start all nodes, including the standbys. If none has a copy, stop this node and follow the message `cannot \
                 restore` in its event log",
            ),
            NodeState::Running | NodeState::Stalled | NodeState::Stopping => return None,
        };
        let warnings = view.sample().ok()?.warnings;
        let last = match state {
            NodeState::StateSync | NodeState::Repairing => {
                warnings.iter().rev().find_map(|warning| warning.text.split_once(WAITING))
            }
            _ => None,
        };
        let detail = last.map(|(_, why)| format!(" (last reported: {why})")).unwrap_or_default();
        let reason = format!("the node {activity}{detail}");
        Some(Self { state: state.name(), reason, remedy, is_waiting: last.is_some() })
    }

    /// The node that `options` address. With `--socket`, it is found only if the socket is in its data directory.
    pub(crate) fn of(options: &ClientOptions) -> Option<Self> {
        Self::read(&match &options.socket {
            Some(socket) => counters_path(std::path::absolute(socket).ok()?.parent()?, None),
            None => options.config.counters_file().ok()?.1,
        })
    }

    /// The error of a command that could not be sent. For a status command, this is the result: it fails as without a
    /// leader.
    pub(super) fn into_error(self, options: &ClientOptions, purpose: Purpose) -> Fatal {
        let is_status = purpose == Purpose::Status;
        if is_status
            && options.json
            && let Err(error) = crate::admin::print(options, &self, String::new)
        {
            return error;
        }
        let code = if is_status { ExitCode::CheckFailed } else { ExitCode::NotRunning };
        Fatal::new(code, format!("admin: {}. It serves no clients or commands yet. {}", self.reason, self.remedy))
    }
}
