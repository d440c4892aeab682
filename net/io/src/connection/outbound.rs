//! Positions in a connection's send buffer: a ring of bytes, which the kernel reads while new bytes are added at the
//! end. It must never offer a byte for writing that may still be in flight.

use std::ops::Range;

/// `length` bytes from `head` on are queued, wrapping at the capacity. The first of them may be in flight.
///
/// When the ring is empty, it starts at 0 again. So a quiet connection always uses the same cache lines, needs few
/// pages, and its messages are never split at the end.
#[derive(Copy, Clone, Default, Debug)]
pub(crate) struct OutPosition {
    head: u32,
    length: u32,
}

impl OutPosition {
    pub(crate) fn length(self) -> usize {
        self.length as usize
    }

    /// The next bytes for the kernel: contiguous, at most `budget`.
    pub(crate) fn front(self, capacity: usize, budget: usize) -> Range<usize> {
        let head = self.head as usize;
        head..head + self.length().min(capacity - head).min(budget)
    }

    /// `length` queued bytes from `offset` on, as two ranges. The second is for the part after the wrap.
    pub(crate) fn part(self, capacity: usize, offset: usize, length: usize) -> (Range<usize>, Range<usize>) {
        assert!(offset + length <= self.length(), "only queued bytes");
        let mut start = self.head as usize + offset;
        if start >= capacity {
            start -= capacity;
        }
        let first = length.min(capacity - start);
        (start..start + first, 0..length - first)
    }

    /// Reserves up to `wanted` bytes after the queued ones, as two ranges. The caller must fill them at once.
    pub(crate) fn append(&mut self, capacity: usize, wanted: usize) -> (Range<usize>, Range<usize>) {
        debug_assert!(self.length() <= capacity && (self.head as usize) < capacity);
        let taken = wanted.min(capacity - self.length());
        let mut tail = self.head as usize + self.length();
        if tail >= capacity {
            tail -= capacity;
        }
        let first = taken.min(capacity - tail);
        self.length += taken as u32;
        (tail..tail + first, 0..taken - first)
    }

    /// Like [`Self::append`], but reserves nothing unless all bytes fit before the wrap.
    #[inline]
    pub(crate) fn append_before_wrap(&mut self, capacity: usize, wanted: usize) -> Option<Range<usize>> {
        let tail = self.head as usize + self.length();
        if tail + wanted > capacity {
            return None;
        }
        self.length += wanted as u32;
        Some(tail..tail + wanted)
    }

    /// Records that the kernel took `count` bytes from the front.
    pub(crate) fn consume(&mut self, capacity: usize, count: usize) {
        assert!(count <= self.length(), "the kernel cannot take more than was queued");
        self.length -= count as u32;
        let head = self.head as usize + count;
        self.head = if self.length == 0 {
            0
        } else if head >= capacity {
            (head - capacity) as u32
        } else {
            head as u32
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::VecDeque;

    /// Compares with a queue, with all mixtures of sizes. The same bytes come out as went in, and bytes that are being
    /// written never overlap those in flight.
    #[test]
    fn behaves_as_a_queue_and_preserves_bytes_in_flight() {
        const CAPACITY: usize = 13;
        let mut position = OutPosition::default();
        let mut ring = [0u8; CAPACITY];
        let mut model = VecDeque::new();
        let mut generator = lockstep_random::Random(1);
        let mut next_byte = 0u8;
        let mut wraps = 0;
        let mut appends_before_wrap = 0;
        for _ in 0..100_000 {
            let random = generator.next();
            let flight = position.front(CAPACITY, 1 + (random >> 8) as usize % CAPACITY);
            let wanted = (random >> 16) as usize % (CAPACITY + 3);
            let before_wrap = if random & 1 == 0 { position.append_before_wrap(CAPACITY, wanted) } else { None };
            appends_before_wrap += usize::from(before_wrap.is_some());
            let (first, second) = match before_wrap {
                Some(range) => (range, 0..0),
                None => position.append(CAPACITY, wanted),
            };
            wraps += usize::from(!second.is_empty());
            assert_eq!(first.len() + second.len(), wanted.min(CAPACITY - model.len()));
            for index in first.chain(second) {
                assert!(!flight.contains(&index));
                ring[index] = next_byte;
                model.push_back(next_byte);
                next_byte = next_byte.wrapping_add(1);
            }
            let took = (random >> 24) as usize % (flight.len() + 1);
            for index in flight.take(took) {
                assert_eq!(model.pop_front(), Some(ring[index]));
            }
            position.consume(CAPACITY, took);
            assert_eq!(position.length(), model.len());
            assert!(position.length() > 0 || position.head == 0);
        }
        assert!(wraps > 1_000 && appends_before_wrap > 100, "{wraps} {appends_before_wrap}");
    }
}
