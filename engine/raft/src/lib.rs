//! The consensus core of a group of one to seven nodes: who leads, and what is committed.
//!
//! It is a plain state machine without thread, clock, socket, file or payload. The node tells it what happened and
//! when, and it answers what to do. A batch of the journal is one entry of the log; here it is only an index, a term
//! and a position.
//!
//! # What a node does with a [`RaftNode`]
//!
//! | the node | calls |
//! |---|---|
//! | a millisecond has passed | [`RaftNode::tick`] |
//! | a peer's message has arrived | [`RaftNode::handle_message`]; it says which of the batches that came along to write |
//! | a batch is in the log buffer, sealed here or taken from the leader | [`RaftNode::handle_appended`] |
//! | the disk has more | [`RaftNode::handle_stored`] |
//! | the connection to a peer was reset | [`RaftNode::handle_link_lost`] |
//! | in every duty cycle | [`RaftNode::poll_hard_state`], [`RaftNode::poll_truncation`], [`RaftNode::poll_message`], [`RaftNode::poll_commit`] |
//! | may the sequencer append? | [`RaftNode::poll_leadership`] |
//!
//! The algorithm comes from the crate `raft`, which does not appear in this interface (decision 0033).
#![forbid(unsafe_code)]

mod health;
mod log;
mod membership;
pub mod message;
mod node;
mod status;
mod store;

pub use health::Health;
pub use lockstep_record::{LogIndex, Term};
pub use membership::{ChangeRefused, Membership, MembershipChange, NodeSet, VOTERS_MAX};
pub use message::{Message, Outgoing};
pub use node::{
    AcknowledgePolicy, Batches, Config, HardState, LogState, RaftNode, Refused, Restriction,
    TailBatch, TransferRefused,
};
pub use status::{PeerStatus, Role, Status};

/// A node of a group, from 1. A node whose disk was lost comes back under a new number.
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

/// A batch of the log as consensus sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogEntry {
    pub index: LogIndex,
    pub term: Term,
    /// Log position after the batch.
    pub position: u64,
}
