//! What a replay has encoded, so that `lockstep shadow` can compare past days and report what it has not seen.

use lockstep_feed::{FeedDay, Mark, Output, StreamId};
use lockstep_journal::stream::StreamMarks;
use std::ops::BitOrAssign;

/// A set of message types of one protocol. Each is an ASCII letter.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct MessageTypes(u128);

impl MessageTypes {
    #[inline]
    pub(super) fn insert(&mut self, message_type: u8) {
        self.0 |= 1 << (message_type & 0x7F);
    }

    pub fn contains(self, message_type: u8) -> bool {
        self.0 >> (message_type & 0x7F) & 1 != 0
    }
}

impl BitOrAssign for MessageTypes {
    fn bitor_assign(&mut self, other: Self) {
        self.0 |= other.0;
    }
}

/// The OUCH output of a trading day, when the next one begins.
#[derive(Debug)]
pub struct EndedDay {
    pub marks: StreamMarks,
    /// Only those of the replayed part of the day.
    pub types: MessageTypes,
}

/// The types of the ITCH messages that the feed checksum covers. Like that checksum, they begin again with each
/// session.
#[derive(Default, Debug)]
pub(super) struct ItchTypes(pub MessageTypes);

impl Output for ItchTypes {
    fn begin_day(&mut self, day: &FeedDay) {
        if !day.is_rolled {
            *self = Self::default();
        }
    }

    #[inline]
    fn message(&mut self, stream: StreamId, _: Mark, message: &[u8]) {
        if let (StreamId::ITCH, [message_type, ..]) = (stream, message) {
            self.0.insert(*message_type);
        }
    }

    fn end_session(&mut self) {}
}
