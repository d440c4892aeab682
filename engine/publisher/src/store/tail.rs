//! Consecutive packets of a stream in memory: the newest ones, which all live subscribers share, or a part of a file.

use super::day::{PACKET_HEADER_LENGTH, messages};
use std::ops::Range;

/// The tail keeps at least this many messages, and about twice as many at most: 3 MB of ITCH.
pub(crate) const TAIL_MESSAGES: u64 = 1 << 15;

#[derive(Debug, Default)]
pub(super) struct Tail {
    /// The number of the first packet.
    first: u64,
    /// The offset after each packet in `bytes`.
    ends: Vec<usize>,
    bytes: Vec<u8>,
}

impl Tail {
    pub fn numbers(&self) -> Range<u64> {
        self.first..self.first + self.ends.len() as u64
    }

    /// Discards all packets. The next one has this number.
    pub fn reset(&mut self, first: u64) {
        self.first = first;
        self.ends.clear();
        self.bytes.clear();
    }

    /// Appends whole packets, after discarding old ones.
    pub fn extend(&mut self, packets: &[u8]) {
        if self.ends.len() >= 2 * TAIL_MESSAGES as usize {
            let count = self.ends.len() - TAIL_MESSAGES as usize;
            let length = self.ends[count - 1];
            self.first += count as u64;
            self.bytes.drain(..length);
            self.ends.drain(..count);
            self.ends.iter_mut().for_each(|end| *end -= length);
        }
        let mut end = self.bytes.len();
        self.ends.extend(messages(packets).map(|message| {
            end += PACKET_HEADER_LENGTH + message.len();
            end
        }));
        self.bytes.extend_from_slice(packets);
    }

    /// The count and the bytes of the packets from `number` on that fit in `length_max`, at least one.
    pub fn get(&self, number: u64, length_max: usize) -> (u64, &[u8]) {
        let (earlier, ends) = self.ends.split_at((number - self.first) as usize);
        let start = earlier.last().copied().unwrap_or(0);
        let count = ends.partition_point(|end| end - start <= length_max).max(1);
        (count as u64, &self.bytes[start..ends[count - 1]])
    }
}
