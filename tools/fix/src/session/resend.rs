//! The outbound sequence number, and the latest messages that a ResendRequest may ask for.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::VecDeque;

/// A number without a stored message belongs to a session-level message, unless it is at most `evicted`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ResendBuffer {
    /// The number of the latest outbound message.
    pub last: u64,
    /// The number of the latest message that was dropped to stay within the limit.
    pub evicted: u64,
    /// The SendingTime of the Logon with which the numbers began at 1.
    pub began_ns: u64,
    /// In the order of their numbers.
    messages: VecDeque<(u64, StoredFrame)>,
    bytes: usize,
}

impl ResendBuffer {
    pub fn new(began_ns: u64) -> Self {
        Self { began_ns, ..Self::default() }
    }

    /// Stores the message with the number `last`.
    pub fn push(&mut self, frame: &[u8], bytes_max: usize) {
        self.messages.push_back((self.last, StoredFrame(frame.into())));
        self.bytes += frame.len();
        while self.bytes > bytes_max
            && let Some((seq_num, oldest)) = self.messages.pop_front()
        {
            (self.evicted, self.bytes) = (seq_num, self.bytes - oldest.0.len());
        }
    }

    /// The first stored message with at least this number.
    pub fn first_from(&self, seq_num: u64) -> Option<(u64, &[u8])> {
        let (seq_num, frame) = self.messages.get(self.messages.partition_point(|it| it.0 < seq_num))?;
        Some((*seq_num, &frame.0))
    }
}

/// Stored as a Latin-1 string: a ClOrdID need not be UTF-8, and an array of numbers would be three times as long.
#[derive(Debug)]
struct StoredFrame(Box<[u8]>);

impl Serialize for StoredFrame {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0.iter().copied().map(char::from).collect::<String>())
    }
}

impl<'de> Deserialize<'de> for StoredFrame {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes: Result<_, _> = String::deserialize(deserializer)?.chars().map(u8::try_from).collect();
        bytes.map(Self).map_err(serde::de::Error::custom)
    }
}
