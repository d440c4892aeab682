//! Messages between members, of 64 bytes each.
//!
//! `docs/cluster-protocol.md` defines the layout. The connection authenticates the sender and protects the bytes; this
//! module only checks whether the values make sense. The batches of an [`Append`] follow it as bytes of the journal,
//! which never pass through this crate.

use crate::{Health, LogIndex, NodeId, Restriction, Term};
use thiserror::Error;

/// Bytes of every message.
pub const MESSAGE_LENGTH: usize = 64;
pub const MESSAGE_VERSION: u16 = 0;
/// The most batches that one [`Append`] may name.
pub const APPEND_BATCHES_MAX: u64 = 256;
/// Terms and indices above this are impossible: a group which starts a million batches a second needs 146,000 years.
pub const NUMBER_MAX: u64 = 1 << 62;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Message {
    /// The sender's term. In a request for a preliminary vote, the term that it would begin.
    pub term: Term,
    pub body: Body,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Body {
    /// Asks whether the receiver would vote for the sender. It changes nothing at the receiver.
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
    /// The leader hands over leadership: the receiver becomes a candidate now.
    TakeOver,
    /// The leader will hand over leadership to this node in a moment, so the receiver stores its vote in advance. Says it with the
    /// same message when this is done.
    Successor(NodeId),
    /// Replaces a granting [`Self::PreVoteReply`] or [`Self::VoteReply`]. It counts only if all voters grant their votes.
    RestrictedVote(RestrictedVote),
}

/// The vote of a node that may have lost batches which it acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RestrictedVote {
    pub is_preliminary: bool,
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
    /// Whether the leader asked for this election. Then the receiver votes even if it still hears the leader.
    pub handed_over: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct VoteReply {
    pub granted: bool,
    pub commit: LogIndex,
    pub commit_term: Term,
}

/// Names the batches after `previous` up to `last`, all of one term. If both are equal, there are none: the message
/// asks whether the receiver has `previous`, and tells it the commit index.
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

    /// Splits the message into two that mean the same; the first ends with `index`. A sender needs this if the batches
    /// are too long for one frame. `index` must be between `previous` and `last`.
    pub fn split_after(self, index: LogIndex) -> (Self, Self) {
        assert!(self.previous < index && index < self.last);
        let first = Self {
            last: index,
            ..self
        };
        let second = Self {
            previous: index,
            previous_term: self.batch_term,
            ..self
        };
        (first, second)
    }
}

/// What the sender has of the leader's log. It always names both ends, so a change of the policy needs no other
/// message.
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
    /// The last [`HeartbeatReply::start`] that the leader got from the receiver; 0 if none.
    pub start: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HeartbeatReply {
    pub commit: LogIndex,
    /// A random number of the sender's process, never 0. It distinguishes the present start from earlier ones.
    pub start: u64,
    pub state: NodeState,
}

/// The state of a member, sent with every answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct NodeState {
    pub health: Health,
    /// The member may have forgotten what it confirmed, and does not count until it has caught up.
    pub is_recovering: bool,
    /// The member remembers on stable storage that a power cut may take batches from it. Only then does what it has in its log
    /// buffer count.
    pub memory_counts: bool,
    /// A power cut takes what the member calls stored.
    pub is_volatile: bool,
}

/// The reason why bytes are not a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum DecodeError {
    #[error("{found} bytes instead of {MESSAGE_LENGTH}")]
    Length { found: usize },
    #[error("version {found} of the protocol between nodes; this build uses {MESSAGE_VERSION}")]
    Version { found: u16 },
    #[error("unknown kind of message {found}")]
    Kind { found: u8 },
    #[error("unknown flags or used reserved bytes")]
    Reserved,
    #[error("a number that no group can reach")]
    Number,
    #[error("an impossible range of batches")]
    Range,
}

const GRANTED: u8 = 1;
const HANDED_OVER: u8 = 1;
const PRELIMINARY: u8 = 1;
const RECOVERING: u8 = 1;
const MEMORY_COUNTS: u8 = 2;
const VOLATILE: u8 = 4;
/// Flags of the messages that contain a [`NodeState`].
const STATE_FLAGS: u8 = RECOVERING | MEMORY_COUNTS | VOLATILE;

/// A message as on the wire, without the version.
#[derive(Clone, Copy, Default)]
struct Raw {
    kind: u8,
    flags: u8,
    health: u8,
    numbers: [u64; 6],
}

impl Message {
    pub fn encode(&self) -> [u8; MESSAGE_LENGTH] {
        let raw = self.body.to_raw();
        let mut bytes = [0; MESSAGE_LENGTH];
        bytes[..2].copy_from_slice(&MESSAGE_VERSION.to_le_bytes());
        bytes[2] = raw.kind;
        bytes[3] = raw.flags;
        bytes[4] = raw.health;
        bytes[8..16].copy_from_slice(&self.term.0.to_le_bytes());
        for (slot, number) in bytes[16..].chunks_exact_mut(8).zip(raw.numbers) {
            slot.copy_from_slice(&number.to_le_bytes());
        }
        bytes
    }

    /// It never panics, whatever the bytes are.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let bytes: &[u8; MESSAGE_LENGTH] = bytes
            .try_into()
            .map_err(|_| DecodeError::Length { found: bytes.len() })?;
        let version = u16::from_le_bytes([bytes[0], bytes[1]]);
        if version != MESSAGE_VERSION {
            return Err(DecodeError::Version { found: version });
        }
        if bytes[5..8] != [0; 3] {
            return Err(DecodeError::Reserved);
        }
        let number = |at: usize| {
            let slot = bytes[at..at + 8].try_into().expect("eight bytes");
            u64::from_le_bytes(slot)
        };
        let raw = Raw {
            kind: bytes[2],
            flags: bytes[3],
            health: bytes[4],
            numbers: std::array::from_fn(|i| number(16 + i * 8)),
        };
        let term = number(8);
        if term == 0 || term > NUMBER_MAX {
            return Err(DecodeError::Number);
        }
        let message = Self {
            term: Term(term),
            body: Body::from_raw(&raw)?,
        };
        message.check()?;
        Ok(message)
    }

    /// Checks relations between the numbers which hold for every correct member.
    fn check(&self) -> Result<(), DecodeError> {
        let possible = match self.body {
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
            Body::HeartbeatReply(reply) => reply.start != 0,
            Body::Successor(node) => node.0 != 0,
            Body::PreVoteReply(_)
            | Body::VoteReply(_)
            | Body::RestrictedVote(_)
            | Body::TakeOver => true,
        };
        possible.then_some(()).ok_or(DecodeError::Range)
    }
}

impl Body {
    fn to_raw(self) -> Raw {
        let raw = |kind, flags, numbers| Raw {
            kind,
            flags,
            health: 0,
            numbers,
        };
        let of_member = |kind, state: NodeState, numbers| Raw {
            kind,
            flags: (u8::from(state.is_recovering) * RECOVERING)
                | (u8::from(state.memory_counts) * MEMORY_COUNTS)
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
                let numbers = [
                    a.previous.0,
                    a.previous_term.0,
                    a.last.0,
                    a.batch_term.0,
                    a.commit.0,
                    0,
                ];
                raw(5, 0, numbers)
            }
            Self::AppendReply(r) => {
                of_member(6, r.state, [r.buffered.0, r.stored.0, r.commit.0, 0, 0, 0])
            }
            Self::Mismatch(m) => {
                let numbers = [m.refused.0, m.hint.0, m.hint_term.0, m.commit.0, 0, 0];
                of_member(7, m.state, numbers)
            }
            Self::Heartbeat(h) => raw(8, 0, [h.commit.0, h.last.0, h.start, 0, 0, 0]),
            Self::HeartbeatReply(r) => of_member(9, r.state, [r.commit.0, r.start, 0, 0, 0, 0]),
            Self::TakeOver => raw(10, 0, [0; 6]),
            Self::Successor(node) => raw(11, 0, [node.0, 0, 0, 0, 0, 0]),
            Self::RestrictedVote(v) => {
                let numbers = [v.commit.0, v.commit_term.0, v.restriction as u64, 0, 0, 0];
                raw(12, u8::from(v.is_preliminary) * PRELIMINARY, numbers)
            }
        }
    }

    fn from_raw(raw: &Raw) -> Result<Self, DecodeError> {
        let numbers = raw.numbers;
        // `start` may be any number. It has different places in the two messages that contain it.
        let start_at = match raw.kind {
            8 => Some(2),
            9 => Some(1),
            _ => None,
        };
        let is_possible = |(i, n): (usize, &u64)| Some(i) == start_at || *n <= NUMBER_MAX;
        if !numbers.iter().enumerate().all(is_possible) {
            return Err(DecodeError::Number);
        }
        let (used, flags, is_member) = match raw.kind {
            1 | 3 => (4, HANDED_OVER, false),
            2 | 4 => (2, GRANTED, false),
            5 => (5, 0, false),
            6 => (3, STATE_FLAGS, true),
            7 => (4, STATE_FLAGS, true),
            8 => (3, 0, false),
            9 => (2, STATE_FLAGS, true),
            10 => (0, 0, false),
            11 => (1, 0, false),
            12 => (3, PRELIMINARY, false),
            found => return Err(DecodeError::Kind { found }),
        };
        let health = Health::from_bits(raw.health).ok_or(DecodeError::Reserved)?;
        let is_clean = raw.flags & !flags == 0
            && numbers[used..].iter().all(|n| *n == 0)
            && (is_member || raw.health == 0);
        if !is_clean {
            return Err(DecodeError::Reserved);
        }
        let index = |i: usize| LogIndex(numbers[i]);
        let term = |i: usize| Term(numbers[i]);
        let state = NodeState {
            health,
            is_recovering: raw.flags & RECOVERING != 0,
            memory_counts: raw.flags & MEMORY_COUNTS != 0,
            is_volatile: raw.flags & VOLATILE != 0,
        };
        let request = VoteRequest {
            last_index: index(0),
            last_term: term(1),
            commit: index(2),
            commit_term: term(3),
            handed_over: raw.flags & HANDED_OVER != 0,
        };
        let reply = VoteReply {
            granted: raw.flags & GRANTED != 0,
            commit: index(0),
            commit_term: term(1),
        };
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
            6 => Self::AppendReply(AppendReply {
                buffered: index(0),
                stored: index(1),
                commit: index(2),
                state,
            }),
            7 => Self::Mismatch(Mismatch {
                refused: index(0),
                hint: index(1),
                hint_term: term(2),
                commit: index(3),
                state,
            }),
            8 => Self::Heartbeat(Heartbeat {
                commit: index(0),
                last: index(1),
                start: numbers[2],
            }),
            9 => Self::HeartbeatReply(HeartbeatReply {
                commit: index(0),
                start: numbers[1],
                state,
            }),
            10 => Self::TakeOver,
            12 => Self::RestrictedVote(RestrictedVote {
                is_preliminary: raw.flags & PRELIMINARY != 0,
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
        u8::from(self.handed_over) * HANDED_OVER
    }

    fn numbers(&self) -> [u64; 6] {
        let (last, commit) = (self.last_index.0, self.commit.0);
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
