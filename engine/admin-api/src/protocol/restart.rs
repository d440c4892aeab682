//! The arguments and replies of the commands that restart a node with another binary (decision 0105).

use super::parse;
use clap::Args;
use serde::{Deserialize, Serialize};

/// The maximum of [`RestartNode::start_timeout_ms`] and [`RestartNode::probation_ms`].
pub const RESTART_WAIT_MS_MAX: u32 = 3_600_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RestartNode {
    /// The binary to start. It is refused if anyone but root and the node's user can change the file, or any directory
    /// or link on its path.
    #[arg(value_name = "BINARY")]
    pub binary: String,
    /// Refuse unless the binary has this SHA-256.
    #[arg(long, value_name = "HEX")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
    /// How long the binary may take to recover and to rejoin its cluster; at most one hour.
    #[arg(long = "start-timeout", value_name = "DURATION", value_parser = parse::milliseconds::<u32>, default_value = "5m")]
    pub start_timeout_ms: u32,
    /// The trial period after the node has rejoined, at most one hour. If the binary fails during this time, the
    /// previous one runs again.
    #[arg(long = "probation", value_name = "DURATION", value_parser = parse::milliseconds::<u32>, default_value = "2s")]
    pub probation_ms: u32,
    /// Restart even if trading stops meanwhile, because this is the only node or the cluster would lose its quorum.
    #[arg(long)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_downtime: bool,
    /// Only check the binary, the configuration and the quorum.
    #[arg(long)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// Do not restart now. Take a snapshot, check that the binary loads it, and restart at the log's next back-out
    /// record, together with all other nodes (`lockstep rollback`). The outcome of this step is `checked`.
    #[arg(skip)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub back_out: bool,
}

impl RestartNode {
    /// The time after which the cluster no longer waits for this restart: a stop, a failed start and that of the
    /// previous binary.
    pub fn lease_ms(&self) -> u32 {
        const STOP_MS: u32 = 60_000;
        // The timeouts come from an operator and may not have been validated yet, so the sum saturates.
        let starts_ms = self.start_timeout_ms.saturating_mul(2);
        starts_ms.saturating_add(self.probation_ms).saturating_add(STOP_MS)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TakeRestartTurn {
    /// The node that is about to stop.
    pub node: u64,
    /// The turn expires after this time; at most four hours.
    pub lease_ms: u32,
    /// Grant the turn even if that costs the quorum.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_downtime: bool,
    /// Only check whether the turn would be granted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ReturnRestartTurn {
    /// The node that has restarted.
    pub node: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ReportUpgrade {
    /// The node on whose host the command runs.
    pub node: u64,
    /// The SHA-256 of the binary that the node is to run, in hexadecimal.
    pub sha256: String,
    pub stage: UpgradeStage,
    /// The command is `rollback`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub back_out: bool,
    /// With `ready`: [`BackOutView::feature_set`].
    #[serde(default)]
    pub feature_set: u64,
    /// With `failed`: why.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// How far the command on one node's host has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum UpgradeStage {
    /// Its shadow runs.
    Checking,
    /// It waits for its turn, or for the commands on the other hosts.
    Waiting,
    /// Its node will restart at a back-out record.
    Ready,
    /// The binary has failed a check, or was rolled back.
    Failed,
    /// It has ended otherwise.
    #[serde(other)]
    Ended,
}

/// The commands that upgrade or back out to the same binary.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UpgradeView {
    /// Those that have reported recently, by node.
    pub commands: Vec<UpgradeReport>,
    /// All nodes were ready, and the leader has written the back-out record.
    pub is_backing_out: bool,
}

/// The last report of one command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct UpgradeReport {
    pub node: u64,
    pub stage: UpgradeStage,
    /// The time since the leader has received it.
    pub age_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// Whether a node has completed its start, and its last restart.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RestartStatus {
    /// The node has recovered and listens. In a cluster it has also caught up with the leader, and a quorum has the
    /// same digest. During an upgrade it has also passed its probation as the leader, or needs none.
    pub ready: bool,
    /// The same, but regardless of a probation. Absent before release 0.3.0.
    #[serde(default)]
    pub rejoined: bool,
    /// Whether this process has passed a probation as the leader. Absent before release 0.4.0.
    #[serde(default)]
    pub has_led_on_probation: bool,
    /// The same in release 0.3.0, with its statistics. No later release sends it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub probation: Option<ProbationView>,
    /// Absent if it was never restarted by `restart_node`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<RestartView>,
    /// The last restart that has stopped the node, if `last` is a later request that has not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earlier: Option<RestartView>,
}

/// The evidence on which a new binary has passed its probation as the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ProbationView {
    /// While it led.
    pub leader: OrderTally,
    /// While it followed the previous leader.
    pub previous: OrderTally,
}

/// A number of orders and replacements.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct OrderTally {
    pub orders: u64,
    /// Those that were rejected. On the leader, a session that it has disconnected for a fault counts as one more
    /// failed order.
    pub failed: u64,
}

/// One restart.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RestartView {
    /// Identifies the restart: the time of the request, in ms since the Unix epoch. It increases with each request.
    pub id: u64,
    pub state: RestartState,
    /// Why it was refused, rolled back or interrupted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The operator.
    pub by: String,
    /// The path of the new binary.
    pub binary: String,
    /// Its SHA-256, once it was checked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
    /// The output of its `--version`, once it was checked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The same for the previous binary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_version: Option<String>,
    pub start_timeout_ms: u32,
    pub probation_ms: u32,
    /// Present if it backs a release out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub back_out: Option<BackOutView>,
}

/// One node's part in a back-out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BackOutView {
    /// The first 16 bytes of the SHA-256 of the binary that is backed out, in hexadecimal.
    pub from: String,
    /// The batch of the snapshot that the previous binary has loaded. Only a later back-out record counts.
    pub checked_index: u64,
    /// Identifies the active and scheduled features in that snapshot.
    pub feature_set: u64,
    /// The batch of the back-out record, once the node has applied it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_index: Option<u64>,
}

/// The progress or the outcome of a restart. No release adds a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum RestartState {
    /// The node checks the binary and requests its turn.
    Checking,
    /// The node stops, or the new binary starts.
    Starting,
    /// The new binary has failed, and the previous one starts.
    RollingBack,
    /// Outcome of a dry run, or of the preparation of a back-out: every check has passed.
    Checked,
    /// Outcome: the node was not stopped.
    Refused,
    /// Outcome: the new binary runs.
    Done,
    /// Outcome: the previous binary runs again.
    RolledBack,
    /// Outcome: the node was stopped or killed during the restart. It runs the binary with which it was started since.
    Interrupted,
}

impl RestartState {
    pub fn is_outcome(self) -> bool {
        !matches!(self, Self::Checking | Self::Starting | Self::RollingBack)
    }
}
