//! The Raft core for a cluster of one to seven voters: leader election and the commit index.
//!
//! It is a state machine without threads, clocks, sockets, files or payloads. The caller passes in
//! events and the time, and polls for actions. A batch of the journal is one Raft entry; here it is
//! only an index, a term and a position.
//!
//! # Driving a [`RaftNode`]
//!
//! | when | call |
//! |---|---|
//! | a millisecond has passed | [`RaftNode::tick`] |
//! | a peer's message has arrived | [`RaftNode::handle_message`]; it returns which of the message's batches to write |
//! | a batch is in the log buffer, sealed here or replicated from the leader | [`RaftNode::handle_appended`] |
//! | more of the log is synced | [`RaftNode::handle_stored`] |
//! | the connection to a peer was reset | [`RaftNode::handle_link_lost`] |
//! | in every duty cycle | [`RaftNode::poll_hard_state`], [`RaftNode::poll_truncation`], [`RaftNode::poll_message`], [`RaftNode::poll_commit`] |
//! | before the sequencer appends | [`RaftNode::poll_leadership`] |
//!
//! The algorithm comes from the crate `raft`, which does not appear in this interface (decision 0033).
//!
//! **Invariant:** bytes from a peer never reach protobuf (`docs/reference/cluster-protocol.md`).
#![forbid(unsafe_code)]

mod health;
mod log;
mod membership;
pub mod message;
mod node;
mod status;
mod store;

pub use health::{Health, Restriction};
pub use lockstep_record::{LogIndex, Term};
pub use membership::{AcknowledgePolicy, ChangeRefused, Membership, MembershipChange, NodeSet, VOTERS_MAX};
pub use message::{Message, Outgoing};
pub use node::{Batches, Config, HardState, LogState, RaftNode, Refused, TailBatch, TransferRefused, Vote};
pub use status::{PeerStatus, Role, Status};

/// A node id, from 1. A node that has lost its disk rejoins under a new id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct NodeId(pub u64);

impl std::fmt::Display for NodeId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// The end of a batch in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LogEnd {
    pub index: LogIndex,
    /// Log position after the batch.
    pub position: u64,
}

/// A batch of the log, without its payload.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogEntry {
    pub index: LogIndex,
    pub term: Term,
    /// Log position after the batch.
    pub position: u64,
}

impl LogEntry {
    /// The end of this batch.
    #[inline]
    pub fn end(self) -> LogEnd {
        LogEnd { index: self.index, position: self.position }
    }
}
