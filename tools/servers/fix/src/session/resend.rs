//! The outbound sequence number, and the latest messages that a ResendRequest may ask for.

use crate::journal::take;
use crate::message::tag;
use crate::values::{ExecType, msg_type};
use ironfix_tagvalue::Decoder;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::VecDeque;
use std::sync::Arc;

/// A number without a stored message belongs to a session-level message, unless it is at most `evicted`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ResendBuffer {
    /// The number of the latest outbound message.
    pub last: u64,
    /// The number of the latest message that was dropped to stay within the limit.
    pub evicted: u64,
    /// The SendingTime of the Logon with which the numbers began at 1.
    pub began_ns: u64,
    /// The client has received all messages up to this number.
    pub confirmed: u64,
    /// Unconfirmed fills whose numbers are no longer valid. They are sent again after the next Logon.
    pub repeats: Vec<StoredFrame>,
    /// Unconfirmed messages were evicted, so `repeats` may lack fills.
    pub lacks_repeats: bool,
    /// In the order of their numbers. Release 0.2.0 stored them as JSON; see [`Self::write_messages`].
    #[serde(skip_serializing)]
    messages: VecDeque<(u64, StoredFrame)>,
    bytes: usize,
}

impl ResendBuffer {
    /// Continues after the number `last`. If that is lower than before, the later messages can no longer be requested.
    pub fn continue_after(&mut self, last: u64) {
        let kept = self.messages.partition_point(|it| it.0 <= last);
        for (seq_num, frame) in self.messages.drain(kept..) {
            self.bytes -= frame.0.len();
            if seq_num > self.confirmed && frame.concerns_a_fill() {
                self.repeats.push(frame);
            }
        }
        if self.evicted > self.confirmed.max(last) {
            self.lacks_repeats = true;
        }
        self.last = last;
        self.evicted = self.evicted.min(last);
        self.confirmed = self.confirmed.min(last);
    }

    /// Makes the client get the unconfirmed fills up to the number `last` again, because it may never ask for them.
    pub fn repeat_unconfirmed(&mut self, last: u64) {
        let unconfirmed = self.confirmed + 1..=last;
        for (seq_num, frame) in &self.messages {
            if unconfirmed.contains(seq_num) && frame.concerns_a_fill() {
                self.repeats.push(frame.clone());
            }
        }
        if self.evicted > self.confirmed {
            self.lacks_repeats = true;
        }
        self.confirmed = self.confirmed.max(last);
    }

    /// Appends each message's number (u64), length (u32) and bytes. As JSON they would take most of a checkpoint's
    /// time.
    pub fn write_messages(&self, out: &mut Vec<u8>) {
        for (seq_num, frame) in &self.messages {
            out.extend_from_slice(&seq_num.to_le_bytes());
            out.extend_from_slice(&(frame.0.len() as u32).to_le_bytes());
            out.extend_from_slice(&frame.0);
        }
    }

    pub fn read_messages(&mut self, mut bytes: &[u8]) -> Option<()> {
        while !bytes.is_empty() {
            let seq_num = u64::from_le_bytes(take(&mut bytes)?);
            let length = u32::from_le_bytes(take(&mut bytes)?);
            self.messages.push_back((seq_num, StoredFrame(bytes.split_off(..length as usize)?.into())));
        }
        Some(())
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
#[derive(Clone, Debug)]
pub struct StoredFrame(pub Arc<[u8]>);

impl StoredFrame {
    /// Whether the message is a trade, a trade cancel or News. A status request can replace every other report.
    fn concerns_a_fill(&self) -> bool {
        let mut decoder = Decoder::new(&self.0);
        std::iter::from_fn(|| decoder.next_field().ok().flatten()).any(|field| match (field.tag, field.value) {
            (tag::MSG_TYPE, msg_type::NEWS) => true,
            (tag::EXEC_TYPE, &[exec_type]) => {
                exec_type == ExecType::Trade as u8 || exec_type == ExecType::TradeCancel as u8
            }
            _ => false,
        })
    }
}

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
