//! The part that lets the state machine execute a retried admin command only once.

use crate::{PartTag, Record};

/// The value of [`PartTag::IDEMPOTENCY_KEY`]. Every record of a command carries one.
///
/// | offset | size | field |
/// |--:|--:|---|
/// | 0 | 8 | `key` |
/// | 8 | 4 | `fingerprint` |
/// | 12 | 1 | bit 0 `is_first`, bit 1 `is_last` |
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Idempotency {
    /// Chosen by the client, and the same in each retry.
    pub key: u64,
    /// A checksum of the command. It detects a key that is reused for another command.
    pub fingerprint: u32,
    /// The first record of this attempt.
    pub is_first: bool,
    /// The last record of the command. Once it is applied, the command counts as executed.
    pub is_last: bool,
}

impl Idempotency {
    /// The value of the part.
    pub fn encode(&self) -> [u8; 13] {
        let mut bytes = [0; 13];
        bytes[..8].copy_from_slice(&self.key.to_le_bytes());
        bytes[8..12].copy_from_slice(&self.fingerprint.to_le_bytes());
        bytes[12] = u8::from(self.is_first) | u8::from(self.is_last) << 1;
        bytes
    }

    /// Decodes the value of the part. `None` if it has another length.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (key, rest) = bytes.split_first_chunk()?;
        let (fingerprint, [flags]) = rest.split_first_chunk()? else {
            return None;
        };
        Some(Self {
            key: u64::from_le_bytes(*key),
            fingerprint: u32::from_le_bytes(*fingerprint),
            is_first: flags & 1 != 0,
            is_last: flags & 2 != 0,
        })
    }

    /// The part of a record, if it has a valid one.
    pub fn of(record: &Record<'_>) -> Option<Self> {
        Self::decode(record.parts().find(PartTag::IDEMPOTENCY_KEY)?.value)
    }
}
