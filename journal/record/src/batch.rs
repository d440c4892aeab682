//! The fields of a batch header that the state machine needs, such as its kind and timestamp.

use crate::{LogIndex, Sequence, Term, Timestamp};

/// Kind of a batch (journal-format.md, "Batch", header offset 10).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub enum BatchKind {
    /// Client, operator and system records. May be empty: an idle leader writes empty batches when
    /// a deadline is due.
    Commands = 1,
    /// The first batch of a leader's term. It ends all connections of earlier terms.
    TermStart = 2,
    /// A cluster membership change. A single node never writes one.
    Membership = 3,
    /// Like `TermStart`, but auctions that were due before it do not trade: their instruments are halted instead,
    /// unless the calendar says otherwise.
    TermStartAfterOutage = 5,
    /// An empty batch that ends an outage within a term, as after a pause of the leader's host. It affects auctions
    /// like `TermStartAfterOutage`, but ends no connection. A leader writes it only with the feature `corrections_0_4`.
    AfterOutage = 6,
}

impl BatchKind {
    /// Returns whether this batch begins a term, which ends all connections of earlier terms.
    pub const fn begins_term(self) -> bool {
        matches!(self, Self::TermStart | Self::TermStartAfterOutage)
    }

    /// Returns whether this is the first batch after an outage.
    pub const fn follows_outage(self) -> bool {
        matches!(self, Self::TermStartAfterOutage | Self::AfterOutage)
    }

    /// Decodes the stored byte; `None` if this build does not know the kind.
    pub const fn from_u8(value: u8) -> Option<Self> {
        match value {
            1 => Some(Self::Commands),
            2 => Some(Self::TermStart),
            3 => Some(Self::Membership),
            5 => Some(Self::TermStartAfterOutage),
            6 => Some(Self::AfterOutage),
            _ => None,
        }
    }
}

/// The batch header fields that may influence an outcome. They are identical on every node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BatchInfo {
    /// Determines whether the batch also starts a term or changes the membership.
    pub kind: BatchKind,
    /// The term of the leader that wrote the batch.
    pub term: Term,
    /// The batch's Raft log index.
    pub index: LogIndex,
    /// Sequence of the first record. In an empty batch, the sequence of the next record.
    pub first_sequence: Sequence,
    /// Number of records; may be 0.
    pub record_count: u32,
    /// The state machine's only source of time. It strictly increases along the log.
    pub timestamp: Timestamp,
    /// Identifies the features that were active after the batch that the header's digest covers;
    /// 0 = none. It is a consistency check, not the feature set that applies to this batch.
    pub feature_set_version: u64,
}
