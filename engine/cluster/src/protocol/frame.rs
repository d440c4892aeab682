//! Frames on a connection between two nodes: a header of 16 bytes, a Raft or control message, and
//! the batches that the message carries, in the journal's format.
//!
//! The header's checksum covers header and message. Each batch has checksums of its own, which the log buffer verifies
//! before it accepts the batch.

use super::control::{self, ControlError, ControlMessage};
use lockstep_journal::{BATCH_LENGTH_MAX, Checksum};
use lockstep_raft::Message;
use lockstep_raft::message::{DecodeError, MESSAGE_LENGTH};
use thiserror::Error;
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes};

pub const HEADER_LENGTH: usize = size_of::<Header>();
/// Header and message.
pub const HEAD_LENGTH: usize = HEADER_LENGTH + MESSAGE_LENGTH;
/// Longest frame, without its header.
pub const FRAME_LENGTH_MAX: u32 = (MESSAGE_LENGTH as u64 + BATCH_LENGTH_MAX) as u32;

#[derive(FromBytes, IntoBytes, Immutable)]
#[repr(C)]
struct Header {
    /// The number of bytes that follow the header.
    length: U32,
    /// CRC-32C of header and message, with this field as zeros.
    checksum: [u8; 4],
    /// Counts the frames of one direction, from 1.
    number: U64,
}

/// Why a frame cannot be decoded. The connection is then closed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum FrameError {
    #[error("a frame of {length} bytes; at most {max} are allowed")]
    TooLong { length: u32, max: u32 },
    #[error("a frame with a wrong checksum")]
    Checksum,
    #[error("frame {found} instead of {expected}")]
    Number { expected: u64, found: u64 },
    #[error("an invalid Raft message: {0}")]
    Message(#[from] DecodeError),
    #[error(transparent)]
    Control(#[from] ControlError),
}

/// The content of a frame.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(clippy::large_enum_variant, reason = "only the rare capability report is large, and a box is not `Copy`")]
pub enum Content {
    /// Shows only that the sender is alive: an empty frame, or one with an ignorable message of a later release.
    Keepalive,
    Message(Message),
    Control(ControlMessage),
}

/// A frame as it was received.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Frame<'a> {
    pub content: Content,
    /// What follows the message: the batches of an append, the bytes of a chunk, or fields that a later release has
    /// appended.
    pub batches: &'a [u8],
    /// Length of the whole frame.
    pub length: usize,
}

/// Header and message of frame `number`, which `batches_length` bytes of batches follow.
pub fn encode(number: u64, message: &Message, batches_length: usize) -> [u8; HEAD_LENGTH] {
    let mut head = [0; HEAD_LENGTH];
    head[HEADER_LENGTH..].copy_from_slice(&message.encode());
    seal(&mut head, number, MESSAGE_LENGTH + batches_length);
    head
}

/// Frame `number` with a control message, which `length` bytes follow.
pub fn encode_control(number: u64, control: &ControlMessage, length: usize) -> [u8; HEAD_LENGTH] {
    let mut head = [0; HEAD_LENGTH];
    head[HEADER_LENGTH..].copy_from_slice(&control.encode());
    seal(&mut head, number, MESSAGE_LENGTH + length);
    head
}

/// Frame `number` without a message.
pub fn encode_keepalive(number: u64) -> [u8; HEADER_LENGTH] {
    let mut head = [0; HEADER_LENGTH];
    seal(&mut head, number, 0);
    head
}

/// Writes the header in front of the message in `head`.
fn seal(head: &mut [u8], number: u64, length: usize) {
    let mut header = Header { length: (length as u32).into(), checksum: [0; 4], number: number.into() };
    head[..HEADER_LENGTH].copy_from_slice(header.as_bytes());
    header.checksum.copy_from_slice(&Checksum::of(head).0[..4]);
    head[..HEADER_LENGTH].copy_from_slice(header.as_bytes());
}

/// Decodes the frame at the start of `bytes`. `None`: it is not complete yet.
pub fn decode(bytes: &[u8], number: u64, length_max: u32) -> Result<Option<Frame<'_>>, FrameError> {
    let Ok((header, _)) = Header::read_from_prefix(bytes) else {
        return Ok(None);
    };
    let length = header.length.get();
    let is_valid = length == 0 || length as usize >= MESSAGE_LENGTH;
    if length > length_max || !is_valid {
        let max = length_max;
        return Err(FrameError::TooLong { length, max });
    }
    let end = HEADER_LENGTH + length as usize;
    let Some(frame) = bytes.get(..end) else {
        return Ok(None);
    };
    let (head, batches) = frame.split_at(end.min(HEAD_LENGTH));
    let mut expected = [0; HEAD_LENGTH];
    let expected = &mut expected[..head.len()];
    expected.copy_from_slice(head);
    let found = header.number.get();
    seal(expected, found, length as usize);
    if expected[..HEADER_LENGTH] != *header.as_bytes() {
        return Err(FrameError::Checksum);
    }
    if found != number {
        let expected = number;
        return Err(FrameError::Number { expected, found });
    }
    let content = match head[HEADER_LENGTH..].first_chunk::<MESSAGE_LENGTH>() {
        None => Content::Keepalive,
        Some(message_bytes) if message_bytes[2] < control::FIRST_KIND => {
            Content::Message(Message::decode(message_bytes)?)
        }
        Some(message_bytes) => {
            ControlMessage::decode(message_bytes, batches)?.map_or(Content::Keepalive, Content::Control)
        }
    };
    Ok(Some(Frame { content, batches, length: end }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_raft::message::Body;
    use lockstep_raft::{Term, message};
    use std::assert_matches;

    fn message() -> Message {
        Message {
            term: Term(3),
            body: Body::HeartbeatReply(message::HeartbeatReply {
                commit: lockstep_raft::LogIndex(5),
                incarnation: 9,
                state: message::NodeState::default(),
            }),
        }
    }

    fn frames() -> Vec<u8> {
        let mut bytes = encode(7, &message(), 3).to_vec();
        bytes.extend_from_slice(b"abc");
        bytes.extend_from_slice(&encode_keepalive(8));
        bytes
    }

    #[test]
    fn decodes_complete_frames_in_order() {
        let bytes = frames();
        for length in 0..HEAD_LENGTH + 3 {
            assert_eq!(decode(&bytes[..length], 7, 100), Ok(None), "{length}");
        }
        let first = decode(&bytes, 7, 100).unwrap().unwrap();
        assert_eq!((first.content, first.batches), (Content::Message(message()), &b"abc"[..]));
        let rest = &bytes[first.length..];
        let second = decode(rest, 8, 100).unwrap().unwrap();
        assert_eq!((second.content, second.length), (Content::Keepalive, rest.len()));
        let expected = 9;
        let found = 8;
        assert_eq!(decode(rest, 9, 100), Err(FrameError::Number { expected, found }));
    }

    #[test]
    fn appended_bytes_and_ignorable_kinds_are_skipped() {
        let decoded = |kind| {
            let mut head = encode_control(1, &ControlMessage::AcceptLoss, 0);
            head[HEADER_LENGTH + 2] = kind;
            seal(&mut head, 1, MESSAGE_LENGTH + 3);
            let bytes = [&head[..], b"abc"].concat();
            decode(&bytes, 1, 100).map(|frame| frame.map(|it| (it.content, it.length)))
        };
        let whole = |content| Ok(Some((content, HEAD_LENGTH + 3)));
        assert_eq!(decoded(132), whole(Content::Control(ControlMessage::AcceptLoss)));
        assert_eq!(decoded(255), whole(Content::Keepalive));
        assert_eq!(decoded(191), Err(ControlError::Kind { found: 191 }.into()));
    }

    /// A frame with any flipped bit in its header or message is never accepted.
    #[test]
    fn detects_every_flipped_bit() {
        let bytes = frames();
        for bit in 0..HEAD_LENGTH * 8 {
            let mut wrong = bytes.clone();
            wrong[bit / 8] ^= 1 << (bit % 8);
            let found = decode(&wrong, 7, 100);
            assert_matches!(found, Err(_) | Ok(None), "{bit}: {found:?}");
        }
        let refused = decode(&bytes, 7, 66);
        assert_eq!(refused, Err(FrameError::TooLong { length: 67, max: 66 }));
    }
}
