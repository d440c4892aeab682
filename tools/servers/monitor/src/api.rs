//! The JSON that the console reads: `GET /api/state` and `GET /api/history`.
//!
//! The page is built into the same binary, so these shapes may change with any release. Times are in ms since the Unix
//! epoch by the node's host clock, except inside the admin protocol's views. **Any string may contain a client's text:
//! never treat one as markup.**

use lockstep_admin_api::protocol::{AccountView, ClusterView, FeatureView, SessionView, StatusView};
use serde::Serialize;
use std::collections::BTreeMap;

/// `GET /api/state`. Requesting it keeps the admin socket polled; the first response may have empty sections.
#[derive(Debug, Serialize)]
pub struct State {
    pub time_ms: u64,
    /// From the metrics file. It has data even if the node is dead.
    pub node: Section<Node>,
    /// From the admin socket, like the next four.
    pub status: Section<StatusView>,
    /// On a single node it has neither data nor an error. Only the leader's view has the lag of other nodes.
    pub cluster: Section<ClusterView>,
    pub sessions: Section<Sessions>,
    pub features: Section<Features>,
    /// Without the feature `funds` it has neither data nor an error.
    pub balances: Section<Balances>,
    pub feed: Feed,
    /// The URLs of `monitor.consoles`, by node.
    pub consoles: BTreeMap<u64, String>,
}

/// The last successful reading of one source.
#[derive(Debug, Serialize)]
pub struct Section<T> {
    /// Null before the first success. It is kept when a later attempt fails.
    pub data: Option<T>,
    /// The time since the last success.
    pub age_ms: Option<u64>,
    /// Whether the last attempt failed, or a refresh is overdue.
    pub stale: bool,
    /// Why the last attempt failed.
    pub error: Option<String>,
}

/// The node, as its metrics file shows it.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Node {
    /// `stopped` after a planned stop, `dead` after any other, `frozen`, or the label of `lockstep_node_state`.
    pub state: String,
    pub up: bool,
    pub ready: bool,
    /// Null if the node is dead.
    pub heartbeat_age_ms: Option<u64>,
    /// The node's release. Null unless it is up, like the next four.
    pub version: Option<String>,
    /// 0 for a single node.
    pub id: Option<u64>,
    /// The label of `lockstep_role`.
    pub role: Option<String>,
    pub term: Option<u64>,
    /// Also null while no leader is known.
    pub leader: Option<u64>,
    /// Every counter and gauge without a label, in base units, by its name without `lockstep_`. Empty unless it is up.
    pub values: BTreeMap<String, f64>,
    /// The metrics with a label, by name and label value: `families.capacity_used.open_orders`.
    pub families: BTreeMap<String, BTreeMap<String, f64>>,
    /// The orders rejected in the last minute, by reason. A reason without any is left out.
    pub rejects: BTreeMap<String, u64>,
    /// Is it us or the client? The venue's findings come first. Empty if nothing is wrong.
    pub findings: Vec<Finding>,
    /// The last warnings and errors of the event log, newest first. They include those of earlier processes.
    pub warnings: Vec<Warning>,
}

/// A problem that exists now, or occurred in the last minute.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub side: Side,
    /// A sentence with the figures.
    pub text: String,
}

/// Where the cause of a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Side {
    Venue,
    Client,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Warning {
    pub time_ms: u64,
    /// `warn` or `error`.
    pub level: &'static str,
    pub text: String,
}

#[derive(Clone, Debug, Serialize)]
pub struct Sessions {
    /// At most 200: connected ones first, then by message rate. `status` has the totals.
    pub rows: Vec<Session>,
    /// Whether the venue has more sessions than `rows`.
    pub truncated: bool,
}

#[derive(Clone, Debug, Serialize)]
pub struct Session {
    #[serde(flatten)]
    pub view: SessionView,
    /// Sequenced messages to the session since the previous poll. Null at the first.
    pub messages_per_second: Option<f64>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Balances {
    /// The first page of `show balances`: the fee account, then firms by id.
    pub accounts: Vec<AccountView>,
    /// Whether there are more pages.
    pub truncated: bool,
}

#[derive(Clone, Debug, Default, Serialize)]
pub struct Features {
    pub current: Vec<FeatureView>,
    /// Newest first: each active feature's last change, and the changes that this monitor has seen.
    /// `lockstep feature history` has all changes, with their operators.
    pub history: Vec<FeatureChange>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FeatureChange {
    /// For a return to the default: when the monitor noticed it.
    pub time_ms: u64,
    /// The record that made the change. Null for a return to the default.
    pub sequence: Option<u64>,
    pub name: String,
    /// Null if it is not known.
    pub before: Option<String>,
    pub after: String,
}

/// The market data under `/feed/`: the WebSocket at `/feed/`, and REST from `/feed/products` on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Feed {
    /// No feed address is known. If `status` has data, the node has no `[feed]` section.
    Off,
    Stale,
    Live,
}

/// `GET /api/history`: a sample a second for 15 minutes, oldest first. Every column is as long as `time_ms`.
#[derive(Debug, Default, Serialize)]
pub struct History {
    pub time_ms: Vec<u64>,
    /// By stage: `sequence`, `commit`, `apply`, `send` and `total`.
    pub latency: BTreeMap<String, Percentiles>,
    /// Per second: `requests`, `orders`, `rejects`, `trades`, `messages_sent` and `records`. Null while the node is not
    /// up.
    pub rates: BTreeMap<&'static str, Vec<Option<u64>>>,
    /// Oldest first.
    pub markers: Vec<Marker>,
}

/// The latency of the orders of each second, in ns. Null for a second without orders.
#[derive(Debug, Default, Serialize)]
pub struct Percentiles {
    pub p50: Vec<Option<u64>>,
    pub p99: Vec<Option<u64>>,
    pub p999: Vec<Option<u64>>,
    pub max: Vec<Option<u64>>,
}

/// An event on the time axis.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Marker {
    pub time_ms: u64,
    pub kind: MarkerKind,
    /// Such as `node 2 leads term 5`.
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum MarkerKind {
    /// Another node was elected after the leader failed.
    Failover,
    /// Another node leads after a leadership transfer. A node that does not vote cannot tell, and marks every change
    /// so.
    Leader,
    /// This node has died or frozen.
    Down,
    /// This node was stopped on request, or for a planned restart.
    Stop,
    /// This node has a new process.
    Restart,
    /// A feature was activated or reverted.
    Feature,
}
