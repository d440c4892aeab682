//! One client's requests that the venue has not confirmed, in order.
//!
//! ```text
//! entry:  u64 BE receive time | the whole `U` packet, whose type becomes STALE_REQUEST once it is marked
//! ```
//! The buffer is linear, and moves its rest to the front after a confirmation. So a client that is not backed up uses
//! the same few cache lines again and again, where a ring would run through all of its memory.

use crate::settings::REQUEST_BUFFER_BYTES_MIN;
use lockstep_record::CONFIRM_INTERVAL;
use lockstep_wire::link::{self, kind};
use lockstep_wire::ouch::INBOUND_LENGTH_MAX;
use lockstep_wire::soup::{CLIENT_FRAME_LENGTH_MAX, FRAME_HEADER_LENGTH, packet_type};

const TIME_LENGTH: usize = size_of::<u64>();
const TYPE_AT: usize = TIME_LENGTH + 2;
const ENTRY_LENGTH_MAX: usize = TIME_LENGTH + CLIENT_FRAME_LENGTH_MAX;

// Otherwise a full buffer could wait for a confirmation that needs more requests. A longer request ends the session.
const _: () = assert!(
    CONFIRM_INTERVAL as usize * (TIME_LENGTH + FRAME_HEADER_LENGTH + INBOUND_LENGTH_MAX) + ENTRY_LENGTH_MAX
        <= REQUEST_BUFFER_BYTES_MIN as usize
);

/// Invariant: `start <= cursor <= bytes.len()`, both at the start of an entry, and `start..` has `count` entries.
#[derive(Debug)]
pub(crate) struct Requests {
    bytes: Vec<u8>,
    limit: usize,
    /// The oldest unconfirmed entry.
    start: usize,
    /// The first entry that was not sent on the present link.
    cursor: usize,
    /// The number of requests since the login that precede `start`.
    confirmed: u64,
    count: u64,
}

impl Requests {
    pub fn new(limit: usize) -> Self {
        Self { bytes: Vec::with_capacity(limit), limit, start: 0, cursor: 0, confirmed: 0, count: 0 }
    }

    pub fn clear(&mut self) {
        self.bytes.clear();
        self.start = 0;
        self.cursor = 0;
        self.confirmed = 0;
        self.count = 0;
    }

    pub fn confirmed(&self) -> u64 {
        self.confirmed
    }

    /// The number of unconfirmed requests.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// The unconfirmed entries.
    pub fn entries(&self) -> &[u8] {
        &self.bytes[self.start..]
    }

    /// The length of those of [`Requests::entries`] that were sent.
    pub fn sent_bytes(&self) -> usize {
        self.cursor - self.start
    }

    /// Returns whether any packet fits.
    pub fn has_space(&self) -> bool {
        self.entries().len() + ENTRY_LENGTH_MAX <= self.limit
    }

    /// Appends a whole `U` packet. Returns false if it does not fit.
    #[inline]
    pub fn push(&mut self, packet: &[u8], received_ns: u64) -> bool {
        let length = TIME_LENGTH + packet.len();
        if self.bytes.len() + length > self.limit {
            if self.entries().len() + length > self.limit {
                return false;
            }
            self.compact();
        }
        self.bytes.extend_from_slice(&received_ns.to_be_bytes());
        self.bytes.extend_from_slice(packet);
        self.count += 1;
        true
    }

    /// The first packet that was not sent. It is marked if it was received before `fresh_ns`; the flag is true if this
    /// call did so.
    #[inline]
    pub fn next_unsent(&mut self, fresh_ns: u64) -> Option<(&[u8], bool)> {
        let received_ns = u64::from_be_bytes(*self.bytes[self.cursor..].first_chunk()?);
        let end = self.end_of(self.cursor);
        let packet_type = &mut self.bytes[self.cursor + TYPE_AT];
        let is_marked_now = received_ns < fresh_ns && *packet_type != kind::STALE_REQUEST;
        if is_marked_now {
            *packet_type = kind::STALE_REQUEST;
        }
        Some((&self.bytes[self.cursor + TIME_LENGTH..end], is_marked_now))
    }

    /// Records that the packet from [`Requests::next_unsent`] was sent.
    #[inline]
    pub fn advance(&mut self) {
        self.cursor = self.end_of(self.cursor);
    }

    /// Frees the first `applied` requests since the login. Returns false, and does nothing, if there were not as many.
    pub fn confirm(&mut self, applied: u64) -> bool {
        let freed = applied.saturating_sub(self.confirmed);
        if freed > self.count {
            return false;
        }
        for _ in 0..freed {
            self.start = self.end_of(self.start);
        }
        self.confirmed += freed;
        self.count -= freed;
        self.cursor = self.cursor.max(self.start);
        // The copy is never longer than what was freed since the last one.
        if self.entries().len() <= self.start {
            self.compact();
        }
        true
    }

    /// Continues on a new link after the first `applied` requests. Returns false if the rest is not what this buffer
    /// holds.
    pub fn rewind(&mut self, applied: u64) -> bool {
        let is_held = applied >= self.confirmed && self.confirm(applied);
        self.cursor = self.start;
        is_held
    }

    /// Fills an empty buffer with exported entries, even beyond its limit. Returns false if they are malformed.
    pub fn restore(&mut self, confirmed: u64, entries: &[u8], sent_bytes: usize) -> bool {
        let mut at = 0;
        let mut count = 0;
        let mut has_cursor = sent_bytes == 0;
        while at < entries.len() {
            let packet = entries.get(at + TIME_LENGTH..).map(link::split);
            match packet {
                Some(Ok(Some(frame)))
                    if matches!(frame.packet_type, packet_type::UNSEQUENCED_DATA | kind::STALE_REQUEST) =>
                {
                    at += TIME_LENGTH + frame.length();
                }
                _ => return false,
            }
            count += 1;
            has_cursor |= at == sent_bytes;
        }
        if !has_cursor || confirmed > u64::MAX / 2 {
            return false;
        }
        self.bytes.extend_from_slice(entries);
        self.cursor = sent_bytes;
        self.confirmed = confirmed;
        self.count = count;
        true
    }

    #[inline]
    fn end_of(&self, entry: usize) -> usize {
        let at = entry + TIME_LENGTH;
        at + 2 + usize::from(u16::from_be_bytes([self.bytes[at], self.bytes[at + 1]]))
    }

    fn compact(&mut self) {
        self.bytes.drain(..self.start);
        self.cursor -= self.start;
        self.start = 0;
    }
}
