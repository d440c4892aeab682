//! Memory for received bytes, with one piece for each slot. The kernel writes directly after the bytes that the handler
//! has not consumed, so that all of them are contiguous without a copy.
//!
//! Bytes must never be moved while a receive is in progress, because the kernel has the address after them.

use std::ops::Range;

use crate::connection::pool::Pool;
use crate::error::NetError;
use crate::limits::Limits;

#[derive(Copy, Clone, Default, Debug)]
struct Kept {
    start: u32,
    end: u32,
}

/// The receive buffers of a driver. Each has `receive_tail_max + receive_budget_bytes` bytes:
/// enough for one more receive after a full tail. A paused connection cannot use more than this.
#[derive(Debug)]
pub struct Inboxes {
    pool: Pool,
    kept: Box<[Kept]>,
    budget_bytes: usize,
    tail_max: usize,
}

impl Inboxes {
    pub(crate) fn map(limits: &Limits) -> Result<Self, NetError> {
        let tail_max = limits.receive_tail_max as usize;
        let budget_bytes = limits.receive_budget_bytes as usize;
        Ok(Self {
            pool: Pool::for_slots(limits, tail_max + budget_bytes)?,
            kept: vec![Kept::default(); limits.connections_max as usize].into_boxed_slice(),
            budget_bytes,
            tail_max,
        })
    }

    fn kept_mut(&mut self, slot: u32) -> &mut Kept {
        &mut self.kept[slot as usize]
    }

    /// Number of bytes that were received and not consumed.
    pub(crate) fn kept_bytes(&self, slot: u32) -> usize {
        let kept = self.kept[slot as usize];
        (kept.end - kept.start) as usize
    }

    pub(crate) fn tail_overflows(&self, slot: u32) -> bool {
        self.kept_bytes(slot) > self.tail_max
    }

    #[inline]
    pub(crate) fn offer(&self, slot: u32) -> &[u8] {
        let kept = self.kept[slot as usize];
        self.pool.bytes(slot, kept.start as usize..kept.end as usize)
    }

    #[inline]
    pub(crate) fn consume(&mut self, slot: u32, count: usize) {
        assert!(count <= self.kept_bytes(slot), "a handler consumed more than it was offered");
        self.kept_mut(slot).start += count as u32;
    }

    /// Drops the kept bytes. A receive in progress may still write into the memory. Positions start again at the next
    /// `arm`.
    pub(crate) fn clear(&mut self, slot: u32) {
        let kept = self.kept_mut(slot);
        kept.start = kept.end;
    }

    /// Prepares the next receive: moves the unconsumed bytes to the front, and returns the free
    /// range after them, up to one budget. `None` if the buffer is full. No receive may be in
    /// progress.
    #[inline]
    pub fn arm(&mut self, slot: u32) -> Option<Range<usize>> {
        let Kept { start, end } = self.kept[slot as usize];
        let length = (end - start) as usize;
        if start > 0 {
            if length > 0 {
                let moved = self.pool.bytes_mut(slot, 0..end as usize);
                moved.copy_within(start as usize.., 0);
            }
            *self.kept_mut(slot) = Kept { start: 0, end: length as u32 };
        }
        let space = (self.pool.piece_bytes() - length).min(self.budget_bytes);
        (space > 0).then_some(length..length + space)
    }

    /// Records that `count` bytes arrived in the range from the last `arm`.
    pub(crate) fn grow(&mut self, slot: u32, count: usize) {
        let piece_bytes = self.pool.piece_bytes();
        let kept = self.kept_mut(slot);
        assert!(kept.end as usize + count <= piece_bytes, "the kernel wrote more than was armed");
        kept.end += count as u32;
    }

    /// Replaces the kept bytes. No receive may be in progress.
    pub(crate) fn fill(&mut self, slot: u32, bytes: &[u8]) {
        self.pool.bytes_mut(slot, 0..bytes.len()).copy_from_slice(bytes);
        *self.kept_mut(slot) = Kept { start: 0, end: bytes.len() as u32 };
    }

    /// The address for the kernel.
    pub(crate) fn pointer(&self, slot: u32, range: &Range<usize>) -> *mut u8 {
        self.pool.pointer(slot, range)
    }

    /// The memory for the range that `arm` returned.
    #[inline]
    pub fn armed(&mut self, slot: u32, range: Range<usize>) -> &mut [u8] {
        self.pool.bytes_mut(slot, range)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn inboxes(tail: u32, budget: u32) -> Inboxes {
        let limits =
            Limits { connections_max: 2, receive_tail_max: tail, receive_budget_bytes: budget, ..Limits::default() };
        Inboxes::map(&limits).unwrap()
    }

    #[test]
    fn tail_stays_contiguous_with_new_bytes() {
        let mut inboxes = inboxes(10, 4);
        let mut expected = Vec::new();
        for (byte, consumed) in [(1, 1), (2, 0), (3, 3), (4, 4), (5, 2)] {
            let range = inboxes.arm(1).unwrap();
            assert_eq!(range.len(), 4);
            inboxes.armed(1, range).fill(byte);
            inboxes.grow(1, 4);
            expected.extend([byte; 4]);
            assert_eq!(inboxes.offer(1), expected);
            inboxes.consume(1, consumed);
            expected.drain(..consumed);
        }
        assert_eq!(inboxes.kept_bytes(0), 0);
    }

    #[test]
    fn free_space_ends_at_capacity() {
        let mut inboxes = inboxes(3, 4);
        for expected_space in [4, 3] {
            let range = inboxes.arm(0).unwrap();
            assert_eq!(range.len(), expected_space);
            inboxes.grow(0, expected_space);
        }
        assert!(inboxes.tail_overflows(0));
        assert_eq!(inboxes.arm(0), None);
        inboxes.consume(0, 4);
        assert!(!inboxes.tail_overflows(0));
        assert_eq!(inboxes.arm(0), Some(3..7));
    }
}
