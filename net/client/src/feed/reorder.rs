//! Buffers MoldUDP64 packets that cannot be applied yet, and schedules the requests that fill the gaps
//! between them. A gap has at most one request outstanding, however many packets reveal it. Gaps are
//! requested concurrently, because one per round trip does not keep up with steady loss.

use super::subscription::FeedLimits;
use lockstep_wire::mold::Packet;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

/// The longest timeout of a request.
const REQUEST_TIMEOUT_NS_MAX: u64 = 500_000_000;
/// What a buffered datagram costs besides its bytes, roughly.
const OVERHEAD_BYTES: usize = 96;
/// 0xFFFF is avoided, because dissectors take it for the end of a session.
const REQUEST_COUNT_MAX: u16 = 0xFFFE;
/// Only so many gaps are requested at a time. The later ones wait.
const REQUESTS_MAX: usize = 32;

#[derive(Debug)]
struct Held {
    datagram: Vec<u8>,
    arrived_ns: u64,
}

/// The recovery of the messages before a held packet.
#[derive(Clone, Copy, Debug)]
struct Gap {
    request_ns: u64,
    request_count: u32,
    /// [`Reorder::node`] at the last request.
    node: Option<usize>,
}

/// A retransmission request that is due.
#[derive(Clone, Copy, Debug)]
pub(super) struct Due {
    pub number: u64,
    pub count: u16,
    /// The index of the node to ask, modulo their number.
    pub node: usize,
}

/// The packets after a gap, by number. Heartbeats are held too: they reveal the loss of the last packets.
#[derive(Debug)]
pub(super) struct Reorder {
    limits: FeedLimits,
    held: BTreeMap<u64, Held>,
    bytes: usize,
    /// The number after the highest held message, while `held` is not empty.
    end: u64,
    /// By first missing number. The gap at the next message is always listed. What remains of a later one that was
    /// partly filled is listed only when it has become the first.
    gaps: BTreeMap<u64, Gap>,
    /// The first missing number, and since when it has been that.
    stalled: (u64, u64),
    arrived_ns: u64,
    /// Rises when the node that gets the requests does not respond.
    node: usize,
}

impl Reorder {
    pub fn new(limits: FeedLimits) -> Self {
        Self {
            limits,
            held: BTreeMap::new(),
            bytes: 0,
            end: 0,
            gaps: BTreeMap::new(),
            stalled: (0, 0),
            arrived_ns: 0,
            node: 0,
        }
    }

    pub fn has_gap(&self) -> bool {
        !self.held.is_empty()
    }

    /// When the first held packet arrived. The application has been behind since then.
    pub fn held_since_ns(&self) -> Option<u64> {
        self.held.values().next().map(|first| first.arrived_ns)
    }

    pub fn request_ns(&self) -> Option<u64> {
        self.gaps.values().take(REQUESTS_MAX).map(|gap| gap.request_ns).min()
    }

    /// A gap that was revealed at `revealed_ns`. It first waits for the other feed.
    fn gap(&self, revealed_ns: u64) -> Gap {
        Gap { request_ns: revealed_ns.saturating_add(self.limits.arbitration_ns), request_count: 0, node: None }
    }

    /// Stores `packet`, which was parsed from `datagram`.
    pub fn hold(&mut self, packet: &Packet<'_>, datagram: &[u8], now_ns: u64) {
        let numbers = packet.number()..packet.next_number();
        if self.has_gap() && numbers.start > self.end {
            self.gaps.insert(self.end, self.gap(now_ns));
        }
        self.end = self.end.max(numbers.end);
        self.gaps.extract_if(numbers, |_, _| true).for_each(drop);
        let held = self.held.entry(packet.number()).or_insert_with(|| {
            self.bytes += OVERHEAD_BYTES;
            Held { datagram: Vec::new(), arrived_ns: now_ns }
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

    /// Call this after each datagram, when [`Self::pop`] returns nothing more. Returns false if the gap needs a
    /// snapshot.
    pub fn track_gap(&mut self, next_number: u64, now_ns: u64) -> bool {
        let silence_ns = now_ns - std::mem::replace(&mut self.arrived_ns, now_ns);
        let Some((&end, first)) = self.held.first_key_value() else {
            self.gaps.clear();
            return true;
        };
        // Nodes without a leader are silent and need not answer, so that time does not count.
        let was_silent = silence_ns > self.limits.gap_timeout_ns / 4 * 3;
        if was_silent || self.stalled.0 != next_number {
            self.stalled = (next_number, now_ns);
            let is_obsolete = |number: &u64, _: &mut Gap| was_silent || *number < next_number;
            self.gaps.extract_if(..=next_number, is_obsolete).for_each(drop);
        }
        // Counted from the arrival, so that the waits of consecutive gaps do not add up.
        let gap = self.gap(first.arrived_ns);
        self.gaps.entry(next_number).or_insert(gap);
        end - next_number <= self.limits.gap_messages_max && now_ns - self.stalled.1 < self.limits.gap_timeout_ns
    }

    /// Passes the requests that are due to `send`.
    pub fn poll_requests(&mut self, now_ns: u64, mut send: impl FnMut(Due)) {
        let first_ns = self.limits.request_timeout_ns;
        let gaps = self.gaps.iter_mut().take(REQUESTS_MAX);
        for (&number, gap) in gaps.filter(|(_, gap)| gap.request_ns <= now_ns) {
            let mut later = self.held.range((Bound::Excluded(number), Bound::Unbounded));
            let (end, _) = later.next().expect("the highest packet is never dropped");
            // Requests that time out together move on by one node, not by one each.
            self.node += usize::from(gap.node == Some(self.node));
            let timeout_ns = first_ns.saturating_mul(1 << gap.request_count.min(16));
            *gap = Gap {
                request_ns: now_ns.saturating_add(timeout_ns.min(REQUEST_TIMEOUT_NS_MAX.max(first_ns))),
                request_count: gap.request_count.saturating_add(1),
                node: Some(self.node),
            };
            send(Due { number, count: (end - number).min(REQUEST_COUNT_MAX.into()) as u16, node: self.node });
        }
    }

    pub fn clear(&mut self) {
        *self = Self { node: self.node, ..Self::new(self.limits) };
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
