//! Raft messages, of 64 bytes each.
//!
//! `docs/reference/cluster-protocol.md` defines the layout. The connection authenticates the sender and
//! checksums the bytes; this module only validates the values. The batches of an [`Append`] follow
//! it in the journal's format, and never pass through this crate.

use crate::{Health, LogIndex, NodeId, Restriction, Term};
use thiserror::Error;

/// The length of every message, in bytes.
pub const MESSAGE_LENGTH: usize = 64;
pub const MESSAGE_VERSION: u16 = 0;
/// The maximum number of batches in one [`Append`].
pub const APPEND_BATCHES_MAX: u64 = 256;
/// Terms and indices above this are invalid: at a million batches a second, reaching it takes
/// 146,000 years.
pub const NUMBER_MAX: u64 = 1 << 62;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Message {
    /// The sender's term. In a PreVote request, the term in which it would campaign.
    pub term: Term,
    pub body: Body,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Body {
    /// Queries whether the receiver would vote for the sender. It changes no state at the receiver.
    PreVote(VoteRequest),
    PreVoteReply(VoteReply),
    Vote(VoteRequest),
    VoteReply(VoteReply),
    Append(Append),
    AppendReply(AppendReply),
    /// The receiver of an [`Append`] does not have the batch before it.
    Mismatch(Mismatch),
    Heartbeat(Heartbeat),
    HeartbeatReply(HeartbeatReply),
    /// Leadership transfer: the receiver campaigns immediately.
    TimeoutNow,
    /// Announces a leadership transfer to this node, so that the receiver stores its vote in
    /// advance. The receiver then replies with the same message.
    Successor(NodeId),
    /// Replaces a granting [`Self::PreVoteReply`] or [`Self::VoteReply`]. It counts only if all voters grant their
    /// votes.
    RestrictedVote(RestrictedVote),
}

/// The vote of a node that may have lost acknowledged batches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RestrictedVote {
    pub is_pre_vote: bool,
    pub restriction: Restriction,
    pub commit: LogIndex,
    pub commit_term: Term,
}

/// Describes the log of a candidate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct VoteRequest {
    pub last_index: LogIndex,
    pub last_term: Term,
    pub commit: LogIndex,
    pub commit_term: Term,
    /// Whether the election is part of a leadership transfer. Then the receiver votes even if it
    /// has a live leader.
    pub is_transfer: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct VoteReply {
    pub granted: bool,
    pub commit: LogIndex,
    pub commit_term: Term,
}

/// Carries the batches after `previous` up to `last`, all of one term. If both are equal, it is a
/// probe: it checks whether the receiver has `previous`, and carries the commit index.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Append {
    pub previous: LogIndex,
    pub previous_term: Term,
    pub last: LogIndex,
    pub batch_term: Term,
    pub commit: LogIndex,
}

impl Append {
    pub fn batches(&self) -> u64 {
        self.last.0 - self.previous.0
    }

    /// Splits the message into two with the same effect; the first ends with `index`. A sender
    /// needs this if the batches are too long for one frame. `index` must be between `previous` and
    /// `last`.
    pub fn split_after(self, index: LogIndex) -> (Self, Self) {
        assert!(self.previous < index && index < self.last);
        let first = Self { last: index, ..self };
        let second = Self { previous: index, previous_term: self.batch_term, ..self };
        (first, second)
    }
}

/// The sender's match index, both in memory and on disk. So a policy change needs no other message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AppendReply {
    /// All batches up to here are in the log buffer.
    pub buffered: LogIndex,
    /// All batches up to here are on stable storage.
    pub stored: LogIndex,
    pub commit: LogIndex,
    pub state: NodeState,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Mismatch {
    /// `previous` of the refused message.
    pub refused: LogIndex,
    /// The last batch at or before `refused` whose term is not higher than that of the refused message.
    pub hint: LogIndex,
    pub hint_term: Term,
    pub commit: LogIndex,
    pub state: NodeState,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Heartbeat {
    pub commit: LogIndex,
    /// The end of the leader's log.
    pub last: LogIndex,
    /// The last [`HeartbeatReply::incarnation`] that the leader received from this follower; 0 if none.
    pub incarnation: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HeartbeatReply {
    pub commit: LogIndex,
    /// A random number, never 0, that distinguishes the sender's process from its earlier ones.
    pub incarnation: u64,
    pub state: NodeState,
}

/// The state of a node, sent with every reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct NodeState {
    pub health: Health,
    /// The node may have lost acknowledged batches, and does not count towards a quorum until it
    /// has caught up.
    pub is_recovering: bool,
    /// The node's hard state records that it has unsynced acknowledgements. Only then does its log
    /// buffer count towards a quorum.
    pub acks_from_memory: bool,
    /// The node's storage does not survive a power loss.
    pub is_volatile: bool,
}

/// Why a message cannot be decoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum DecodeError {
    #[error("{found} bytes instead of {MESSAGE_LENGTH}")]
    Length { found: usize },
    #[error("unsupported Raft message version {found}: this binary uses {MESSAGE_VERSION}")]
    Version { found: u16 },
    #[error("unknown message kind {found}")]
    Kind { found: u8 },
    #[error("unknown flags or non-zero reserved bytes")]
    Reserved,
    #[error("a term, index or other number is out of range")]
    Number,
    #[error("inconsistent indices or terms")]
    Range,
}

const GRANTED: u8 = 1;
const CAMPAIGN_TRANSFER: u8 = 1;
const PRE_VOTE: u8 = 1;
const RECOVERING: u8 = 1;
const ACKS_FROM_MEMORY: u8 = 2;
const VOLATILE: u8 = 4;
/// Flags of the messages that contain a [`NodeState`].
const STATE_FLAGS: u8 = RECOVERING | ACKS_FROM_MEMORY | VOLATILE;

/// A message as on the wire, without the version.
#[derive(Clone, Copy, Default)]
struct Raw {
    kind: u8,
    flags: u8,
    health: u16,
    numbers: [u64; 6],
}

impl Message {
    pub fn encode(&self) -> [u8; MESSAGE_LENGTH] {
        let raw = self.body.to_raw();
        let mut bytes = [0; MESSAGE_LENGTH];
        bytes[..2].copy_from_slice(&MESSAGE_VERSION.to_le_bytes());
        bytes[2] = raw.kind;
        bytes[3] = raw.flags;
        bytes[4..6].copy_from_slice(&raw.health.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.term.0.to_le_bytes());
        for (slot, number) in bytes[16..].as_chunks_mut::<8>().0.iter_mut().zip(raw.numbers) {
            slot.copy_from_slice(&number.to_le_bytes());
        }
        bytes
    }

    /// Never panics, whatever the input.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let bytes: &[u8; MESSAGE_LENGTH] = bytes.try_into().map_err(|_| DecodeError::Length { found: bytes.len() })?;
        let version = u16::from_le_bytes([bytes[0], bytes[1]]);
        if version != MESSAGE_VERSION {
            return Err(DecodeError::Version { found: version });
        }
        if bytes[6..8] != [0; 2] {
            return Err(DecodeError::Reserved);
        }
        let number = |at: usize| {
            let slot = bytes[at..at + 8].try_into().expect("eight bytes");
            u64::from_le_bytes(slot)
        };
        let raw = Raw {
            kind: bytes[2],
            flags: bytes[3],
            health: u16::from_le_bytes([bytes[4], bytes[5]]),
            numbers: std::array::from_fn(|i| number(16 + i * 8)),
        };
        let term = number(8);
        if term == 0 || term > NUMBER_MAX {
            return Err(DecodeError::Number);
        }
        let message = Self { term: Term(term), body: Body::from_raw(&raw)? };
        message.check()?;
        Ok(message)
    }

    /// Checks the relations between the fields that hold for every correct sender.
    fn check(&self) -> Result<(), DecodeError> {
        let is_valid = match self.body {
            Body::Append(append) => {
                append.previous <= append.last
                    && append.batches() <= APPEND_BATCHES_MAX
                    && append.previous_term <= append.batch_term
                    && append.batch_term <= self.term
                    && (append.previous.0 == 0) == (append.previous_term.0 == 0)
                    && (append.last.0 == 0) == (append.batch_term.0 == 0)
            }
            Body::AppendReply(reply) => reply.stored <= reply.buffered,
            Body::Mismatch(mismatch) => mismatch.hint <= mismatch.refused,
            Body::PreVote(request) | Body::Vote(request) => {
                request.last_term < self.term && request.commit <= request.last_index
            }
            Body::Heartbeat(heartbeat) => heartbeat.commit <= heartbeat.last,
            Body::HeartbeatReply(reply) => reply.incarnation != 0,
            Body::Successor(node) => node.0 != 0,
            Body::PreVoteReply(_) | Body::VoteReply(_) | Body::RestrictedVote(_) | Body::TimeoutNow => true,
        };
        is_valid.then_some(()).ok_or(DecodeError::Range)
    }
}

impl Body {
    fn to_raw(self) -> Raw {
        let raw = |kind, flags, numbers| Raw { kind, flags, health: 0, numbers };
        let with_state = |kind, state: NodeState, numbers| Raw {
            kind,
            flags: (u8::from(state.is_recovering) * RECOVERING)
                | (u8::from(state.acks_from_memory) * ACKS_FROM_MEMORY)
                | (u8::from(state.is_volatile) * VOLATILE),
            health: state.health.to_bits(),
            numbers,
        };
        match self {
            Self::PreVote(v) => raw(1, v.flags(), v.numbers()),
            Self::PreVoteReply(v) => raw(2, v.flags(), v.numbers()),
            Self::Vote(v) => raw(3, v.flags(), v.numbers()),
            Self::VoteReply(v) => raw(4, v.flags(), v.numbers()),
            Self::Append(a) => {
                let numbers = [a.previous.0, a.previous_term.0, a.last.0, a.batch_term.0, a.commit.0, 0];
                raw(5, 0, numbers)
            }
            Self::AppendReply(r) => with_state(6, r.state, [r.buffered.0, r.stored.0, r.commit.0, 0, 0, 0]),
            Self::Mismatch(m) => {
                let numbers = [m.refused.0, m.hint.0, m.hint_term.0, m.commit.0, 0, 0];
                with_state(7, m.state, numbers)
            }
            Self::Heartbeat(h) => raw(8, 0, [h.commit.0, h.last.0, h.incarnation, 0, 0, 0]),
            Self::HeartbeatReply(r) => with_state(9, r.state, [r.commit.0, r.incarnation, 0, 0, 0, 0]),
            Self::TimeoutNow => raw(10, 0, [0; 6]),
            Self::Successor(node) => raw(11, 0, [node.0, 0, 0, 0, 0, 0]),
            Self::RestrictedVote(v) => {
                let numbers = [v.commit.0, v.commit_term.0, v.restriction as u64, 0, 0, 0];
                raw(12, u8::from(v.is_pre_vote) * PRE_VOTE, numbers)
            }
        }
    }

    fn from_raw(raw: &Raw) -> Result<Self, DecodeError> {
        let numbers = raw.numbers;
        // `incarnation` may be any number. It has different offsets in the two messages that contain it.
        let incarnation_at = match raw.kind {
            8 => Some(2),
            9 => Some(1),
            _ => None,
        };
        let is_valid = |(i, n): (usize, &u64)| Some(i) == incarnation_at || *n <= NUMBER_MAX;
        if !numbers.iter().enumerate().all(is_valid) {
            return Err(DecodeError::Number);
        }
        let (used, flags, has_state) = match raw.kind {
            1 | 3 => (4, CAMPAIGN_TRANSFER, false),
            2 | 4 => (2, GRANTED, false),
            5 => (5, 0, false),
            6 => (3, STATE_FLAGS, true),
            7 => (4, STATE_FLAGS, true),
            8 => (3, 0, false),
            9 => (2, STATE_FLAGS, true),
            10 => (0, 0, false),
            11 => (1, 0, false),
            12 => (3, PRE_VOTE, false),
            found => return Err(DecodeError::Kind { found }),
        };
        let health = Health::from_bits(raw.health).ok_or(DecodeError::Reserved)?;
        let is_clean =
            raw.flags & !flags == 0 && numbers[used..].iter().all(|n| *n == 0) && (has_state || raw.health == 0);
        if !is_clean {
            return Err(DecodeError::Reserved);
        }
        let index = |i: usize| LogIndex(numbers[i]);
        let term = |i: usize| Term(numbers[i]);
        let state = NodeState {
            health,
            is_recovering: raw.flags & RECOVERING != 0,
            acks_from_memory: raw.flags & ACKS_FROM_MEMORY != 0,
            is_volatile: raw.flags & VOLATILE != 0,
        };
        let request = VoteRequest {
            last_index: index(0),
            last_term: term(1),
            commit: index(2),
            commit_term: term(3),
            is_transfer: raw.flags & CAMPAIGN_TRANSFER != 0,
        };
        let reply = VoteReply { granted: raw.flags & GRANTED != 0, commit: index(0), commit_term: term(1) };
        Ok(match raw.kind {
            1 => Self::PreVote(request),
            2 => Self::PreVoteReply(reply),
            3 => Self::Vote(request),
            4 => Self::VoteReply(reply),
            5 => Self::Append(Append {
                previous: index(0),
                previous_term: term(1),
                last: index(2),
                batch_term: term(3),
                commit: index(4),
            }),
            6 => Self::AppendReply(AppendReply { buffered: index(0), stored: index(1), commit: index(2), state }),
            7 => Self::Mismatch(Mismatch {
                refused: index(0),
                hint: index(1),
                hint_term: term(2),
                commit: index(3),
                state,
            }),
            8 => Self::Heartbeat(Heartbeat { commit: index(0), last: index(1), incarnation: numbers[2] }),
            9 => Self::HeartbeatReply(HeartbeatReply { commit: index(0), incarnation: numbers[1], state }),
            10 => Self::TimeoutNow,
            12 => Self::RestrictedVote(RestrictedVote {
                is_pre_vote: raw.flags & PRE_VOTE != 0,
                restriction: match numbers[2] {
                    1 => Restriction::TruncatedTail,
                    2 => Restriction::DataLoss,
                    _ => return Err(DecodeError::Number),
                },
                commit: index(0),
                commit_term: term(1),
            }),
            _ => Self::Successor(NodeId(numbers[0])),
        })
    }
}

impl VoteRequest {
    fn flags(&self) -> u8 {
        u8::from(self.is_transfer) * CAMPAIGN_TRANSFER
    }

    fn numbers(&self) -> [u64; 6] {
        let last = self.last_index.0;
        let commit = self.commit.0;
        [last, self.last_term.0, commit, self.commit_term.0, 0, 0]
    }
}

impl VoteReply {
    fn flags(&self) -> u8 {
        u8::from(self.granted) * GRANTED
    }

    fn numbers(&self) -> [u64; 6] {
        [self.commit.0, self.commit_term.0, 0, 0, 0, 0]
    }
}

/// A message and its receiver.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Outgoing {
    pub to: NodeId,
    pub message: Message,
}

#[cfg(test)]
mod tests;
