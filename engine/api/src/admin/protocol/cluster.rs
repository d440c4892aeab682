//! Commands and answers about the group of nodes.

use serde::{Deserialize, Serialize};
use std::str::FromStr;

/// Hands leadership to another node. Clients reconnect there.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq, Default)]
#[serde(deny_unknown_fields, default)]
pub struct TransferLeadership {
    /// If left out: to the fittest node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<u64>,
}

/// A new node takes the place of another one. Each request takes the next step, if it is due, so repeat it until `done`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct ReplaceNode {
    /// It never comes back under its number.
    pub node: u64,
    /// The number of the new node. If left out, the request changes nothing and is answered with `proposed`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<u64>,
}

/// A new node joins, and the group has one more. Repeat it like [`ReplaceNode`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq, Default)]
#[serde(deny_unknown_fields, default)]
pub struct AddNode {
    /// If left out: as for [`ReplaceNode::by`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
    /// It stays without a vote: a standby of another site.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub standby: bool,
}

/// Moves the votes to another site. Repeating it never moves them back.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct SwitchSite {
    /// Any node of the site that is to vote.
    pub to: u64,
}

/// The answer to `switch_site`.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct SwitchView {
    /// The node that answers, and the leader.
    pub from: u64,
    pub to: u64,
    pub after_ms: u64,
    /// False: the site had the votes already, or an earlier request has moved them.
    pub moved: bool,
    pub voters: Vec<u64>,
    /// Always `durable` after a move to a single voter.
    pub policy: GroupPolicy,
}

/// The node goes on alone, because the others are lost. It answers before it leads: `serves` in [`ClusterView`] says when clients
/// can log in.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq, Default)]
#[serde(deny_unknown_fields, default)]
pub struct PromoteNode {
    /// How the others were cut off, so that they acknowledge nothing any more. It is kept in the log.
    pub cut_off: String,
    pub accept_loss: AcceptedLoss,
    /// Confirms the host's clock, if the node has no cluster time and `time_step_ns` is beyond the limit.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub accept_clock: bool,
    /// Only answer what would be lost, or why the promotion would be refused.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub only_check: bool,
}

/// The cluster continues with the longest available log, although a quorum may have lost acknowledged records.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq, Default)]
#[serde(deny_unknown_fields, default)]
pub struct AcceptLoss {
    pub records: AcceptedLoss,
}

/// The answer to `promote_node`, and what a promotion of the node that answers would mean now.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct PromotionView {
    /// The last record that this node has, and its time in ns since the Unix epoch.
    pub sequence: u64,
    pub timestamp: u64,
    /// From that time to the one with which this node would continue.
    pub time_step_ns: i64,
    /// How far the host's clock is ahead of cluster time. Absent: the node has no cluster time, and would use the host's clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock_skew_ns: Option<i64>,
    /// Records of which other nodes have told and which this one lacks; and how much later the last of them is.
    pub lacks: u64,
    pub lacks_ms: u64,
    /// False: any number of further records may be lost.
    pub loss_known: bool,
    /// The other voters that this node does not reach. They may be trading without it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub away: Vec<u64>,
    /// Since another voter has told where its log ends. It may have acknowledged more since then. Absent: none has since this
    /// node's start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent_ms: Option<u64>,
    /// Batches that this node would have to apply before it serves clients.
    pub unapplied: u64,
    /// False: it belongs to no group yet, or lacks the log. It cannot go on alone.
    pub filled: bool,
    /// The promotion changes the policy from `replicated` to `durable`.
    pub becomes_durable: bool,
}

/// The group has one node less. Repeat it like [`ReplaceNode`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct RemoveNode {
    /// It never comes back under its number.
    pub node: u64,
}

/// The answer to `replace_node`, `add_node` and `remove_node`.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct JoinView {
    /// The node that joins or leaves.
    pub node: u64,
    /// The one whose place it takes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaces: Option<u64>,
    /// `proposed`: nothing was changed; repeat the request with `node` as the new node's id.
    /// `awaited`: start the new node now. `copying`: it copies the files of another node, before it starts. `filling`: it gets the rest of
    /// the log. `apart`: it has not reached all voters yet. `stuck`: it needs older batches than the leader's
    /// journal has. `changing`: the group writes a change of its members. `done`.
    pub state: String,
    /// Batches that a node which is being filled lacks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lacks: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copied: Option<CopiedView>,
}

/// How far a new node has copied the files of another one, in bytes.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct CopiedView {
    pub done: u64,
    pub all: u64,
}

/// Changes what the group acknowledges by, while it trades. Repeat it until the answer says `done`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct SetPolicy {
    pub policy: GroupPolicy,
    /// Start no change. Set it once an answer has said `started`, so that polling cannot undo a later change.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_check: bool,
}

/// Takes a record out of the log, because applying it aborts every node.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct SkipPoison {
    pub sequence: u64,
}

/// What a group can acknowledge by.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum GroupPolicy {
    /// An order is on the disks of a majority.
    Durable,
    /// An order is in the memory of a majority.
    Replicated,
}

/// The answer to `set_policy`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct PolicyView {
    pub policy: GroupPolicy,
    /// This request has started the change.
    pub started: bool,
    /// False: the change is on its way into the log.
    pub done: bool,
}

/// The group as one node knows it. Positions are indices of batches.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct ClusterView {
    pub node: u64,
    /// `leader`, `candidate`, `follower`, `learner` (has no vote) or `recovering` (restricted until it has caught up: its
    /// acknowledgements do not count, and its vote only in a unanimous election).
    pub role: String,
    pub term: u64,
    /// Absent: no node leads, as far as this one knows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<u64>,
    /// `durable` or `replicated`.
    pub policy: String,
    /// The last batch that is committed.
    pub committed: u64,
    /// The last batch that this node has applied.
    pub applied: u64,
    /// Whether clients can log in at this node.
    #[serde(default)]
    pub serves: bool,
    /// The node was restored for a drill, and is isolated from production.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub drill: bool,
    /// What would be lost if this node went on alone now. Absent on the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub promotion: Option<PromotionView>,
    /// Why `switch_site` would be refused now. Only the leader of a group with standbys knows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub switch_refused: Option<String>,
    /// All nodes of the group, this one too.
    pub members: Vec<MemberView>,
    /// Nodes of a site that was cut off, until an operator has brought them back or removed them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cut_off: Vec<CutOffView>,
}

/// A node of a site that was cut off. The members tell it that the group has gone on without it, as soon as they reach it.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct CutOffView {
    pub node: u64,
    /// Its last known address. Absent: not known, so the group cannot tell it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// Whether it has heard that the group has gone on without it. Otherwise it may serve clients when it comes back.
    pub told: bool,
    /// What answers at its address, if that is no node of this group.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
}

/// One node of the group. Other nodes' positions, health and the effect of a loss are known to the leader only.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct MemberView {
    pub node: u64,
    /// Where clients connect. Empty: the configuration of the node that answers does not name this one.
    pub clients: String,
    /// False for a learner.
    pub votes: bool,
    /// A learner that stays without a vote.
    #[serde(default)]
    pub standby: bool,
    /// Whether this node has a connection to it.
    pub connected: bool,
    /// Why there is no connection, if a greeting was refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trouble: Option<String>,
    /// Of its program, if there was ever a connection.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Its last batch in memory, and on disk.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stored: Option<u64>,
    /// Its last record, and the time of its last batch in ns since the Unix epoch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sequence: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timestamp: Option<u64>,
    /// Batches that it lacks of the leader's log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub behind: Option<u64>,
    /// Records that it lacks, and the age of the first of them: what would be lost if this member went on alone now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lacks: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lacks_ms: Option<u64>,
    /// Since the leader has heard from it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent_ms: Option<u64>,
    /// What is wrong with it: `engine lags`, `disk fails`, `clock is wrong`, `has no cluster time`, `is being filled`, `has not met all`,
    /// `may have forgotten`, `log tail truncated`, `lacks batches that no journal has`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ailments: Vec<String>,
    /// Of a new node that copies the files of another one, before it starts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub copied: Option<CopiedView>,
    /// Whether the group would go on if this node died now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub is_expendable: Option<bool>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<DigestView>,
}

impl MemberView {
    /// The ailment of a node that may have lost acknowledged batches with its memory, or by a rollback of its disk.
    pub const DATA_LOSS: &str = "may have forgotten";
    /// The ailment of a node whose recovery has truncated its log.
    pub const TRUNCATED_TAIL: &str = "log tail truncated";
}

/// The digest of all events up to a batch, as a node has last told it.
#[derive(Clone, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct DigestView {
    pub index: u64,
    /// In hexadecimal.
    pub digest: String,
    /// The last batch after which it was the same as that of the node which answers; 0 = not yet known.
    pub same_index: u64,
    /// The first batch after which it was another one. The states differ since then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other_index: Option<u64>,
}

/// The answer to `transfer_leadership`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, PartialEq, Eq)]
pub struct TransferView {
    pub from: u64,
    pub to: u64,
    /// From the request until this node knew its successor.
    pub after_ms: u64,
}

/// The value of `--accept-loss`. In JSON it is a number or `"unknown"`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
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
