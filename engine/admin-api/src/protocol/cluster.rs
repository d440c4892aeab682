//! The arguments and replies of cluster commands.

use clap::{Arg, ArgAction, Args, ValueEnum};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TransferLeadership {
    /// The next leader. Default: the best-suited voter.
    #[arg(value_name = "NODE")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<u64>,
    /// Proceed although the next leader lacks a gateway key that the leader has. That gateway then disconnects its
    /// clients.
    #[arg(long)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AddNode {
    /// The id of the new node. If omitted, the leader proposes the id of the joining node, or the next free one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
    /// Add it as a standby: a non-voting node at another site, which never delays commits.
    #[arg(long)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub standby: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ReplaceNode {
    /// The failed node. Its id is never reused.
    pub node: u64,
    /// The id of the new node. If omitted, the leader proposes the id of the joining node, or the next free one.
    #[arg(long, value_name = "NODE")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RemoveNode {
    /// The node to remove. Its id is never reused.
    pub node: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SetPolicy {
    /// The new policy.
    pub policy: ClusterPolicy,
    /// Start no change. Set it once a reply has `started`, so that polling cannot undo a later change.
    #[arg(skip)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

/// When a cluster acknowledges an order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ClusterPolicy {
    /// When it is on disk on a quorum.
    Durable,
    /// When it is in memory on a quorum; it can be lost if a quorum loses power.
    Replicated,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SwitchSite {
    /// Any node of the site that is to take over.
    #[arg(value_name = "NODE")]
    pub to: u64,
    /// Proceed although a standby lacks a gateway key that the leader has. That gateway then disconnects its clients.
    #[arg(long)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[command(arg = Arg::new("force").long("force").action(ArgAction::SetTrue).required(true)
    .help("Accept the loss of records that only the other nodes have"))]
pub struct PromoteNode {
    /// How the other nodes were fenced, so that they acknowledge no more orders. Required, and recorded in the log;
    /// the command line prompts for it.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    #[serde(default)]
    pub fenced_by: String,
    /// The maximum number of records that may be lost. A loss whose size cannot be determined requires `unknown`.
    #[arg(long, value_name = "RECORDS|unknown", default_value = "0")]
    #[serde(default)]
    pub accept_loss: AcceptedLoss,
    /// Trust this host's clock although no peer confirms it, and it is more than 10 s behind the last record or more
    /// than 5 min ahead of it.
    #[arg(long)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub accept_clock: bool,
    /// Resume trading at once, as `lockstep admin enable --venue` does. Orders whose cancel was lost can then trade.
    #[arg(long)]
    #[serde(skip)]
    pub enable_venue: bool,
    /// Only report what would be lost, or why the promotion would be refused.
    #[arg(skip)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AcceptLoss {
    /// The maximum number of records that may be lost. A loss whose size cannot be determined requires `unknown`.
    #[arg(long = "accept-loss", value_name = "RECORDS|unknown", default_value = "0")]
    #[serde(default)]
    pub records: AcceptedLoss,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Args)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SkipPoison {
    /// The sequence of the poison record, as the last start reported it.
    pub sequence: u64,
}

/// The result of a leadership transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TransferView {
    /// The previous leader.
    pub from: u64,
    /// The new leader.
    pub to: u64,
    /// The time from the request until the new leader was known.
    pub after_ms: u64,
}

/// The progress of adding, replacing or removing a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MembershipChange {
    /// The node that joins or leaves.
    pub node: u64,
    /// The node that it replaces. If this equals `node`, that node had left before and nothing was done.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<u64>,
    pub state: ChangeState,
    /// While `catching_up`: the batches that the new node has yet to apply.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_batches: Option<u64>,
    /// While `copying`: the progress of the state sync.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copied: Option<SyncProgress>,
    /// While `awaiting_node`: the arguments of `lockstep join` on the new machine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub join: Option<JoinView>,
}

/// What a new node needs in addition to its id and the cluster key. None of it is secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct JoinView {
    /// The identity of the cluster, in hexadecimal.
    pub cluster: String,
    /// The current timeline; 0 before the first forced promotion.
    pub timeline: u64,
    /// The other members whose addresses are known, voters first, without the node that is replaced.
    pub peers: Vec<JoinPeer>,
    /// `KEY=VALUE` for each setting that all nodes should share and that does not have its default.
    pub settings: Vec<String>,
}

/// The advertised addresses of a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct JoinPeer {
    pub node: u64,
    /// For peers.
    pub address: String,
    /// For clients.
    pub clients: String,
}

/// A step of a membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum ChangeState {
    /// Nothing was changed. Repeat the request with `node` as the id of the new node.
    Proposed,
    /// Start the new node now.
    AwaitingNode,
    /// State sync: the new node copies the files of a peer before it starts.
    Copying,
    /// The new node receives the rest of the log.
    CatchingUp,
    /// The new node has not connected to all voters yet.
    Connecting,
    /// The new node needs older batches than the leader has or can fetch from a connected peer.
    Stuck,
    /// The cluster is committing the new membership.
    Reconfiguring,
    /// The change is complete.
    Done,
    /// Stands for any step of a later release, and is never sent.
    #[serde(other)]
    Unknown,
}

/// The progress of a state sync, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SyncProgress {
    pub done: u64,
    pub total: u64,
}

/// The progress of a policy change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PolicyView {
    pub policy: ClusterPolicy,
    /// Whether this request started the change.
    pub started: bool,
    /// Whether the change is committed.
    pub done: bool,
}

/// The result of a site switchover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SwitchView {
    /// The responding node.
    pub from: u64,
    /// The leader.
    pub to: u64,
    pub after_ms: u64,
    /// False if the site's nodes were already the voters. Any node can give this reply.
    pub moved: bool,
    pub voters: Vec<u64>,
    /// Always `durable` after a switch to a single voter.
    pub policy: ClusterPolicy,
}

/// The effect of a forced promotion of the responding node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PromotionView {
    /// The sequence of this node's last record.
    pub sequence: u64,
    /// The time of that record.
    pub timestamp: u64,
    /// The step from `timestamp` to the time with which this node continues.
    pub time_step_ns: i64,
    /// How far the host's clock is ahead of cluster time. Absent if the node has no cluster time and would use the
    /// host's clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock_skew_ns: Option<i64>,
    /// Records that peers have reported and this node does not have.
    pub lag_records: u64,
    /// How much later than `timestamp` the last of those records is.
    pub lag_ms: u64,
    /// If false, any number of further records may be lost.
    pub loss_known: bool,
    /// The voters that this node cannot reach. They may still be trading.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreachable: Vec<u64>,
    /// The time since another voter last reported the end of its log; it may have acknowledged more since. Absent if
    /// none has since this node started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_contact_ms: Option<u64>,
    /// Set if the voters' reports reach this node late, as on a congested link: by up to this time. `lag_ms` includes
    /// it, but `lag_records` is then too low.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stale_ms: Option<u64>,
    /// Batches that this node must apply before it serves clients.
    pub unapplied: u64,
    /// False if the node has not joined a cluster or not completed state sync. It then cannot be promoted.
    pub synced: bool,
    /// Whether the promotion changes the policy from `replicated` to `durable`.
    pub becomes_durable: bool,
}

/// The cluster as seen by one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ClusterView {
    /// The cluster's number in a venue of several.
    #[serde(default)]
    pub partition: u8,
    /// The responding node.
    pub node: u64,
    pub role: NodeRole,
    pub term: u64,
    /// Absent if this node has no known leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<u64>,
    pub policy: ClusterPolicy,
    /// The commit index.
    pub committed: u64,
    /// The index of the last batch that this node has applied.
    pub applied: u64,
    /// Whether clients can log in at this node.
    #[serde(default)]
    pub serving: bool,
    /// Whether trading is suspended after possible data loss or a fault in the ledger, until `enable` for the venue.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub suspended: bool,
    /// Absent if no fault is known, and before release 0.5.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ledger_fault: Option<super::LedgerFault>,
    /// Whether the node was restored for a drill, isolated from production.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub drill: bool,
    /// The effect of force-promoting this node now. Absent on the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promotion: Option<PromotionView>,
    /// Why `switch_site` would be refused now. Only on the leader of a cluster with standbys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub switch_refused: Option<String>,
    /// What an election is waiting for, and the remedy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting: Option<String>,
    /// All nodes of the cluster, including this one.
    pub members: Vec<MemberView>,
    /// The nodes of a fenced site, until an operator rejoins or removes them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fenced: Vec<FencedView>,
    /// The damaged files of the responding node, with what is missing from each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub damage: Vec<String>,
    /// The gateways that are connected to the responding node. Absent in release 0.1.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateways: Option<u64>,
    /// Each of them. Absent before release 0.4.0.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gateway_releases: Vec<GatewayView>,
    /// The responding node's continuous backup. Absent in release 0.1.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<super::BackupView>,
}

impl ClusterView {
    /// What [`Self::is_isolated`] means, and the remedy.
    pub const ISOLATED: &str = "this node is isolated: it reaches no peer. Either they are down, the network has failed, or this \
        node was removed while it was away. Run `lockstep cluster status` on another node. If that lists this one, add the address of \
        a running member to `cluster.nodes` here and restart; if not, stop this node";

    /// Whether the responding node has no leader, and is connected to none of its peers.
    pub fn is_isolated(&self) -> bool {
        let mut peers = self.members.iter().filter(|member| member.node != self.node);
        self.leader.is_none() && !self.drill && peers.clone().count() > 0 && peers.all(|member| !member.connected)
    }
}

/// A gateway that is connected to the responding node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GatewayView {
    /// The IP address from which it has connected.
    pub address: String,
    /// Absent if it reports none, as release 0.3.0 does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<String>,
}

/// The Raft role of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum NodeRole {
    /// Orders records and serves clients.
    Leader,
    /// Is standing for election.
    Candidate,
    /// A voter that replicates the leader's log.
    Follower,
    /// Replicates the log without a vote.
    Learner,
    /// Until it has caught up, its acknowledgements do not count, and its vote counts only in a unanimous election.
    Recovering,
    /// Stands for any role of a later release, and is never sent.
    #[serde(other)]
    Unknown,
}

impl fmt::Display for NodeRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

impl fmt::Display for ClusterPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

/// A node of a fenced site. The cluster notifies it as soon as it is reachable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FencedView {
    pub node: u64,
    /// Its last known address. Without one, it cannot be notified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// Whether it has been notified that it is fenced. If not, it may serve clients when it restarts.
    pub notified: bool,
    /// Why the handshake fails, if something other than this node listens at its address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// One node of the cluster. Only the leader has the lag, health and quorum impact of other nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MemberView {
    pub node: u64,
    /// Its advertised address for peers. Empty if the responding node does not know it.
    #[serde(default)]
    pub address: String,
    /// Its advertised address for clients. Empty if the responding node does not know it.
    pub clients: String,
    /// False for a learner.
    pub voter: bool,
    /// Whether it is a permanent learner.
    #[serde(default)]
    pub standby: bool,
    /// Whether the responding node is connected to it.
    pub connected: bool,
    /// Why the handshake failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Its release: from its last connection to the responding node, or else from the log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The version of the cluster protocol on the responding node's connection to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub protocol: Option<u8>,
    /// Whether the responding node's connection to it is encrypted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encrypted: Option<bool>,
    /// What serves the responding node's end of that connection now: `bypass`, `io_uring` or `epoll`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data_path: Option<String>,
    /// The fingerprint of the cluster key that has authenticated that connection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The fingerprints of the cluster keys that it accepts, the new one first: the first 16 digits of each file's
    /// SHA-256.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub accepted_keys: Vec<String>,
    /// The index of its last batch in memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<u64>,
    /// The index of its last batch on disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored: Option<u64>,
    /// The sequence of its last record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sequence: Option<u64>,
    /// The time of its last batch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timestamp: Option<u64>,
    /// Its replication lag behind the leader, in batches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_batches: Option<u64>,
    /// The records that a forced promotion of this node would lose now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_records: Option<u64>,
    /// The age of the oldest of those records: the current RPO.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_ms: Option<u64>,
    /// The time since the leader last received a message from it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_contact_ms: Option<u64>,
    /// The round trip between it and the responding node, including the queues of their connection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub round_trip_us: Option<u64>,
    /// Failed health checks, such as `engine lagging`, `disk stalled`, `disk nearly full`, `client interface down`,
    /// `no progress`, `control thread stalled`, `clock skew`, `no cluster time`, `catching up`, `waiting for peers`,
    /// `bootstrapping`, `possible data loss`, `log tail truncated`, `damaged files`, `repairing`, `feed differs`,
    /// `diverged`, `behind the leader's oldest batch`, or `lacks gateway key` with the fingerprints.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
    /// The files that it has repaired since its start.
    #[serde(default)]
    pub repaired_files: u64,
    /// The progress of its state sync, if it is a new node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copied: Option<SyncProgress>,
    /// Whether the cluster would keep its quorum if this node failed now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quorum_survives: Option<bool>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<DigestView>,
    /// The checksum of all bytes that it has for clients on this trading day.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stream_checksum: Option<DigestView>,
}

impl MemberView {
    /// The beginning of one of the problems, before the record's sequence.
    pub const HOLDS_AT_POISON: &str = "holds at poison record";
}

/// The entries of [`MemberView::problems`].
impl MemberView {
    pub const ENGINE_LAGGING: &str = "engine lagging";
    pub const CONTROL_STALLED: &str = "control thread stalled";
    pub const DISK_STALLED: &str = "disk stalled";
    pub const DISK_FULL: &str = "disk nearly full";
    pub const CLIENT_INTERFACE_DOWN: &str = "client interface down";
    /// The node responds, but lags and its log does not advance. It does not count as redundancy.
    pub const NO_PROGRESS: &str = "no progress";
    /// Its log advances, but is further behind than its distance explains. It does not count as redundancy.
    pub const LAGGING: &str = "replication lag";
    /// It leads, although another voter reaches a quorum much sooner.
    pub const SLOW_LINK: &str = "slow link";
    pub const CLOCK_SKEW: &str = "clock skew";
    pub const NO_CLUSTER_TIME: &str = "no cluster time";
    pub const CATCHING_UP: &str = "catching up";
    /// The node has not connected to all its peers yet.
    pub const BOOTSTRAPPING: &str = "bootstrapping";
    /// The responding node has restarted, and too few peers have stored its new incarnation.
    pub const AWAITING_PEERS: &str = "waiting for peers";
    /// The node may have lost acknowledged batches with its memory, or by a rollback of its disk.
    pub const DATA_LOSS: &str = "possible data loss";
    /// Recovery has truncated the node's log.
    pub const TRUNCATED_TAIL: &str = "log tail truncated";
    /// The responding node's last lookup of the host in [`Self::address`] has failed.
    pub const UNRESOLVED: &str = "host name does not resolve";
    /// The node needs batches that the leader must first fetch from another node.
    pub const BEHIND_RETENTION: &str = "behind the leader's oldest batch";
    /// The node cannot recover until it has an intact copy of a part of its log. It neither votes nor replicates.
    pub const REPAIRING: &str = "repairing";
    /// The node has files that it has not repaired yet.
    pub const DAMAGED_FILES: &str = "damaged files";
    /// The node's market data differs from another node's, and no majority shows that it is right.
    pub const FEED_DIFFERS: &str = "feed differs";
    /// The node's digest or stream checksum last differed from the responding node's. It has exited if it was outvoted.
    pub const DIVERGED: &str = "diverged";
    /// Another node accepts gateway keys that this one does not. Their fingerprints follow this text.
    pub const LACKS_GATEWAY_KEY: &str = "lacks gateway key";
    /// The remedy for [`Self::LACKS_GATEWAY_KEY`].
    pub const GATEWAY_KEY_REMEDY: &str = "Copy the key from a node that has it to the same directory (`logins.gateway_keys`) on the one that lacks it; \
        `sha256sum` of the file begins with the fingerprint. If the key is revoked, remove it on every node";

    /// Whether `problems` includes `problem`, which is one of the constants above.
    pub fn has_problem(&self, problem: &str) -> bool {
        self.problems.iter().any(|it| it == problem)
    }
}

/// The event digest or stream checksum that a node last reported.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DigestView {
    /// The last batch that the digest covers.
    pub index: u64,
    /// In hexadecimal.
    pub digest: String,
    /// The last batch at which it matched the responding node's digest; 0 if not compared yet.
    pub same_index: u64,
    /// The first batch at which it differed. The nodes have diverged since then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub diverged_index: Option<u64>,
}

/// The data loss that an operator accepts.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum AcceptedLoss {
    /// Any loss, even if its size cannot be determined.
    Unknown,
    /// A loss that is known to be at most this many records.
    #[serde(untagged)]
    Records(u64),
}

impl Default for AcceptedLoss {
    fn default() -> Self {
        Self::Records(0)
    }
}

impl FromStr for AcceptedLoss {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text == "unknown" {
            return Ok(Self::Unknown);
        }
        let records = text.parse().map(Self::Records);
        records.map_err(|_| "expected a number of records, or `unknown`")
    }
}
