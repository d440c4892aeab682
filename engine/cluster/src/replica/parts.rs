//! The state of a replica, divided by concern, and the parts from which it is built.

use crate::address::AddressBook;
use crate::admin::{AdminRequest, AdminResponse};
use crate::fencing::fenced_nodes::FencedNodes;
use crate::fencing::marker::Marker;
use crate::fencing::timeline::TimelineRank;
use crate::forwarding::Relay;
use crate::handshake::Identity;
use crate::health::cluster_time::ClusterTime;
use crate::mailbox::{Requester, Responder};
use crate::replication::catch_up::{ReadRequest, ReadResponse};
use crate::replication::hard_state::{PersistentState, WriteResult};
use crate::transport::{self, LinkCounters, LocalKeys};
use lockstep_config::AgentName;
use lockstep_journal::directory::Acknowledged;
use lockstep_journal::directory::{JournalMeta, StoredMembership};
use lockstep_journal::{Follower, LogTail};
use lockstep_net::{Limits, Waker};
use lockstep_pipeline::secrets::logins::SharedLogins;
use lockstep_pipeline::status::Status;
use lockstep_raft::{Config, LogIndex, LogState, NodeId, Restriction};
use lockstep_record::Term;
use lockstep_record::command::ReportMember;
use lockstep_runtime::platform::SharedPlatform;
use std::net::SocketAddr;
use std::sync::Arc;

/// Everything that a replica needs except its driver, which is created on the agent's thread.
#[derive(Debug)]
pub struct ReplicaParts {
    pub(crate) config: Config,
    pub(crate) identity: Identity,
    pub(crate) keys: LocalKeys,
    /// The listen address for peers. An alternative follows if the host may not support it.
    pub(crate) listen: (SocketAddr, Option<SocketAddr>),
    pub(crate) peers: Vec<NodeId>,
    pub(crate) addresses: AddressBook,
    /// The journal was restored for a drill.
    pub(crate) is_drill: bool,
    /// A power loss erases this node's storage, and the configuration does not allow that.
    pub(crate) is_volatile: bool,
    /// The timeline that has fenced this node in an earlier run.
    pub(crate) superseded_by: Option<TimelineRank>,
    pub(crate) log: LogState,
    /// See [`lockstep_journal::directory::Evidence::truncated_end`].
    pub(crate) truncated_end: u64,
    /// See [`lockstep_journal::directory::HardState::torn_commit`].
    pub(crate) torn_commit: Acknowledged,
    /// See [`lockstep_journal::directory::HardState::commit_bound`].
    pub(crate) commit_bound: Acknowledged,
    /// How long to wait for all voters, if the host has lost power.
    pub(crate) voter_wait_ns: Option<u64>,
    /// How long to wait for the standbys before a loss is accepted; 0 if recovery has waited for them.
    pub(crate) standby_wait_ns: u64,
    /// The end of the log at `log.committed`.
    pub(crate) committed: LogTail,
    /// Later batches belong to a forced promotion of this node that a crash has undone.
    pub(crate) truncate_after: Option<LogIndex>,
    /// It must be active.
    pub(crate) follower: Follower,
    pub(crate) window_bytes: usize,
    pub(crate) catch_up: Requester<ReadRequest, ReadResponse>,
    pub(crate) time: ClusterTime,
    pub(crate) counters: LinkCounters,
    pub(crate) persistence: Persistence,
    pub(crate) membership: MembershipState,
    pub(crate) fencing: Fencing,
    pub(crate) admin: AdminLink,
    pub(crate) host: Host,
}

impl ReplicaParts {
    /// The limits of the driver that the replica needs.
    pub fn driver_limits(&self) -> Limits {
        Limits {
            shares_wait: self.host.status.wakers.of(AgentName::Consensus).is_some(),
            ..transport::limits(self.peers.len())
        }
    }
}

/// The hard state on disk, and the mailbox of the worker that writes it.
#[derive(Debug)]
pub(crate) struct Persistence {
    pub writer: Requester<PersistentState, WriteResult>,
    pub stored: PersistentState,
    /// The inputs at the last comparison that found nothing to write. While they are unchanged, the comparison is
    /// skipped.
    pub clean_inputs: Option<PersistInputs>,
    /// What this node had acknowledged at the last checkpoint.
    pub acknowledged: Acknowledged,
}

/// Everything that can change the hard state, apart from term, vote and fenced nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct PersistInputs {
    pub peer_set_version: u64,
    pub address_revision: u64,
    pub retired_keys_version: u64,
    pub membership_index: u64,
    /// The batch with the membership is on this node's disk.
    pub is_membership_synced: bool,
    pub restriction: Option<Restriction>,
    pub awaits_voters: bool,
    pub has_unsynced_acks: bool,
    pub loss_term: Term,
    pub acknowledged: Acknowledged,
}

#[derive(Debug)]
pub(crate) struct MembershipState {
    /// The membership in effect. The hard state may still have an earlier one.
    pub current: StoredMembership,
    /// Whether this node may bootstrap a new cluster. One that `lockstep join` has set up may not.
    pub may_bootstrap: bool,
    /// What all journals of the cluster share. The ids of later timelines are derived from that of the first one.
    pub meta: JournalMeta,
    /// The recovered log names this node as a member, even if the hard state does not: it was restored from a backup.
    pub is_member_in_log: bool,
}

#[derive(Debug)]
pub(crate) struct Fencing {
    /// The nodes that forced promotions have fenced.
    pub nodes: FencedNodes,
    /// Records on disk that this node is fenced.
    pub marker: Marker,
    /// The id that this machine had in a fenced site, if it has rejoined from there.
    pub previous_id: Option<NodeId>,
}

/// The link to the admin server's thread.
#[derive(Debug)]
pub(crate) struct AdminLink {
    pub requests: Responder<AdminRequest, AdminResponse>,
    pub relay: Relay,
    /// Wakes that thread, which admits clients when this node becomes the leader.
    pub waker: Waker,
    /// The term in which this node led when that thread was last woken.
    pub leading: Option<Term>,
    /// A peer that is silent for longer does not count as alive.
    pub silence_ns: u64,
}

/// What the replica gets from the node that runs it.
#[derive(Debug)]
pub(crate) struct Host {
    pub status: Arc<Status>,
    pub platform: SharedPlatform,
    pub logins: Arc<SharedLogins>,
    pub capabilities: ReportMember,
}
