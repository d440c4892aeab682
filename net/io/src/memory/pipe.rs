//! One direction of a connection: bytes in order, first those that have arrived, then those in flight.

use std::collections::VecDeque;
use std::time::Duration;

/// The unit of delivery.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub(super) enum Segment {
    Bytes(usize),
    /// The sender shut down its side.
    Finish,
}

/// Invariant: `bytes` has the `arrived` bytes first, then those of `segments`, in order.
#[derive(Default, Debug)]
pub(super) struct Pipe {
    bytes: VecDeque<u8>,
    arrived: usize,
    segments: VecDeque<Segment>,
    /// The sender's FIN has arrived, so nothing follows.
    pub(super) ended: bool,
    /// Until then the wire is busy.
    pub(super) busy_until: Duration,
}

impl Pipe {
    /// Adds the sender's next bytes.
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend(bytes);
        self.segments.push_back(Segment::Bytes(bytes.len()));
    }

    pub(super) fn push_finish(&mut self) {
        self.segments.push_back(Segment::Finish);
    }

    /// Delivers the next segment. Segments arrive in the order in which they were sent, even if a later one was faster.
    pub(super) fn arrive(&mut self) -> Option<Segment> {
        let segment = self.segments.pop_front()?;
        match segment {
            Segment::Bytes(count) => self.arrived += count,
            Segment::Finish => self.ended = true,
        }
        Some(segment)
    }

    /// Number of bytes that can be read.
    pub(super) fn arrived(&self) -> usize {
        self.arrived
    }

    /// Moves arrived bytes into `into`.
    pub(super) fn read(&mut self, into: &mut [u8]) -> usize {
        let count = into.len().min(self.arrived);
        let (first, second) = self.bytes.as_slices();
        let head = count.min(first.len());
        into[..head].copy_from_slice(&first[..head]);
        into[head..count].copy_from_slice(&second[..count - head]);
        self.bytes.drain(..count);
        self.arrived -= count;
        count
    }

    /// Drops the bytes in flight.
    pub(super) fn drop_in_flight(&mut self) {
        self.bytes.truncate(self.arrived);
        self.segments.clear();
    }

    /// Drops what has arrived.
    pub(super) fn drop_arrived(&mut self) {
        self.bytes.drain(..self.arrived);
        self.arrived = 0;
    }
}
