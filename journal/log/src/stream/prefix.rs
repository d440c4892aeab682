//! The first packets of a stream file: their number, length and checksum. Each index entry stores one such prefix.
//!
//! The checksum of a stream is a sum over the checksums that its packets have in the file. It therefore costs no second
//! pass over the bytes, and the checksums of several streams can be added.

use super::{CHECKSUM_LENGTH, INDEX_ENTRY_LENGTH, STREAM_INDEX_INTERVAL, checksum, packet_length};
use crate::primitives::bytes::{get_array, get_u64};

pub(crate) type IndexEntry = [u8; INDEX_ENTRY_LENGTH as usize];

/// Offsets in an entry: the length is at 0.
const SUM_AT: usize = 8;
const CRC_AT: usize = 12;

/// What a packet adds to the checksum of its stream. A changed encoder flips the same bits of many CRCs, and such
/// changes could cancel in a plain sum. This bijection is not linear.
#[inline(always)]
pub(super) fn summand(packet_checksum: [u8; CHECKSUM_LENGTH]) -> u32 {
    let product = u32::from_le_bytes(packet_checksum).wrapping_mul(0x9E37_79B9);
    product ^ (product >> 16)
}

/// How much is in a stream's file.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Written {
    /// The number of packets.
    pub count: u64,
    /// Bytes of the file, including checksums.
    pub bytes: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Prefix {
    pub count: u64,
    /// In the file, with the checksums of the packets.
    pub bytes: u64,
    pub sum: u32,
}

impl Prefix {
    pub fn written(&self) -> Written {
        let count = self.count;
        let bytes = self.bytes;
        Written { count, bytes }
    }

    /// Adds whole packets as they are in the file. They must have been verified.
    pub fn extend(&mut self, mut stored: &[u8]) {
        while let Ok(Some(length)) = packet_length(stored) {
            self.count += 1;
            self.bytes += (length + CHECKSUM_LENGTH) as u64;
            self.sum = self.sum.wrapping_add(summand(get_array(stored, length)));
            stored = &stored[length + CHECKSUM_LENGTH..];
        }
    }

    pub fn index_entry(&self, session: u32) -> IndexEntry {
        debug_assert!(self.count.is_multiple_of(STREAM_INDEX_INTERVAL));
        let mut entry = IndexEntry::default();
        entry[..SUM_AT].copy_from_slice(&self.bytes.to_le_bytes());
        entry[SUM_AT..CRC_AT].copy_from_slice(&self.sum.to_le_bytes());
        let crc = checksum(session, self.count + 1, &entry[..CRC_AT]);
        entry[CRC_AT..].copy_from_slice(&crc);
        entry
    }

    /// Decodes the entry with this number, from 0. `None` if it is damaged.
    pub fn of_index_entry(session: u32, number: u64, entry: &IndexEntry) -> Option<Self> {
        let prefix = Self {
            count: number * STREAM_INDEX_INTERVAL,
            bytes: get_u64(entry, 0),
            sum: u32::from_le_bytes(get_array(entry, SUM_AT)),
        };
        (prefix.index_entry(session) == *entry).then_some(prefix)
    }
}
