//! Buffers MoldUDP64 packets that cannot be applied yet, and schedules the requests that fill the gap
//! before them. At most one request is outstanding, however many packets reveal the gap.

use super::subscription::FeedLimits;
use lockstep_wire::mold::Packet;
use std::collections::{BTreeMap, VecDeque};

/// The longest timeout of a request.
const REQUEST_TIMEOUT_NS_MAX: u64 = 500_000_000;
/// What a buffered datagram costs besides its bytes, roughly.
const OVERHEAD_BYTES: usize = 96;
/// 0xFFFF is avoided, because dissectors take it for the end of a session.
const REQUEST_COUNT_MAX: u16 = 0xFFFE;

#[derive(Debug)]
struct Held {
    datagram: Vec<u8>,
    arrived_ns: u64,
}

/// The recovery of the first missing message.
#[derive(Clone, Copy, Debug)]
struct Gap {
    number: u64,
    since_ns: u64,
    request_ns: u64,
    request_count: u32,
}

/// A retransmission request that is due.
#[derive(Clone, Copy, Debug)]
pub(super) struct Due {
    pub count: u16,
    /// The previous request for the same message had no response.
    pub is_repeated: bool,
}

/// The packets after a gap, by number. Heartbeats are held too: they reveal the loss of the last packets.
#[derive(Debug)]
pub(super) struct Reorder {
    limits: FeedLimits,
    held: BTreeMap<u64, Held>,
    bytes: usize,
    /// Exists while `held` is not empty.
    gap: Option<Gap>,
    arrived_ns: u64,
}

impl Reorder {
    pub fn new(limits: FeedLimits) -> Self {
        Self {
            limits,
            held: BTreeMap::new(),
            bytes: 0,
            gap: None,
            arrived_ns: 0,
        }
    }

    pub fn has_gap(&self) -> bool {
        self.gap.is_some()
    }

    pub fn request_ns(&self) -> Option<u64> {
        self.gap.map(|gap| gap.request_ns)
    }

    /// Stores `packet`, which was parsed from `datagram`.
    pub fn hold(&mut self, packet: &Packet<'_>, datagram: &[u8], now_ns: u64) {
        let held = self.held.entry(packet.number()).or_insert_with(|| {
            self.bytes += OVERHEAD_BYTES;
            Held {
                datagram: Vec::new(),
                arrived_ns: now_ns,
            }
        });
        // Nodes divide the same messages into different packets, so the longer one has all of both.
        if (datagram.len(), packet.is_end_of_session()) > (held.datagram.len(), false) {
            self.bytes += datagram.len() - held.datagram.len();
            held.datagram = datagram.to_vec();
        }
        while self.bytes > self.limits.buffer_bytes_max && self.held.len() > 1 {
            self.pop(u64::MAX);
        }
    }

    /// Takes the first packet, unless messages from `next_number` on are missing before it.
    pub fn pop(&mut self, next_number: u64) -> Option<Vec<u8>> {
        let first = self.held.first_entry()?;
        let datagram = (*first.key() <= next_number).then(|| first.remove().datagram)?;
        self.bytes -= datagram.len() + OVERHEAD_BYTES;
        Some(datagram)
    }

    /// Call this after each datagram, when [`Self::pop`] returns nothing more. Returns false if the gap needs a snapshot.
    pub fn track_gap(&mut self, next_number: u64, now_ns: u64) -> bool {
        let silence_ns = now_ns - std::mem::replace(&mut self.arrived_ns, now_ns);
        let Some((&end, first)) = self.held.first_key_value() else {
            self.gap = None;
            return true;
        };
        // Nodes without a leader are silent and need not answer, so that time does not count.
        let was_silent = silence_ns > self.limits.gap_timeout_ns / 4 * 3;
        let same = (self.gap).filter(|gap| gap.number == next_number && !was_silent);
        let gap = same.unwrap_or(Gap {
            number: next_number,
            since_ns: now_ns,
            // Counted from the arrival, so that the waits of consecutive gaps do not add up.
            request_ns: first.arrived_ns.saturating_add(self.limits.arbitration_ns),
            request_count: 0,
        });
        self.gap = Some(gap);
        end - next_number <= self.limits.gap_messages_max
            && now_ns - gap.since_ns < self.limits.gap_timeout_ns
    }

    /// The request for the first gap, if it is due.
    pub fn poll_request(&mut self, now_ns: u64) -> Option<Due> {
        let gap = self.gap.as_mut().filter(|gap| gap.request_ns <= now_ns)?;
        let (end, _) = self.held.first_key_value()?;
        let first_ns = self.limits.request_timeout_ns;
        let timeout_ns = first_ns.saturating_mul(1 << gap.request_count.min(16));
        gap.request_ns =
            now_ns.saturating_add(timeout_ns.min(REQUEST_TIMEOUT_NS_MAX.max(first_ns)));
        gap.request_count = gap.request_count.saturating_add(1);
        Some(Due {
            count: (end - gap.number).min(REQUEST_COUNT_MAX.into()) as u16,
            is_repeated: gap.request_count > 1,
        })
    }

    pub fn clear(&mut self) {
        *self = Self::new(self.limits);
    }
}

/// The newest datagrams that arrived before their session was joined.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    pub datagrams: VecDeque<Vec<u8>>,
    bytes: usize,
}

impl Backlog {
    pub fn push(&mut self, datagram: &[u8], bytes_max: usize) {
        self.bytes += datagram.len() + OVERHEAD_BYTES;
        self.datagrams.push_back(datagram.to_vec());
        while self.bytes > bytes_max
            && let Some(oldest) = self.datagrams.pop_front()
        {
            self.bytes -= oldest.len() + OVERHEAD_BYTES;
        }
    }
}
