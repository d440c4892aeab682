//! Memory that the kernel reads and writes at the same time: one anonymous mapping for each purpose, divided into equal
//! pieces, one for each slot. It must never give out two overlapping mutable views. A driver drops a pool only when no
//! operation uses it.
#![allow(unsafe_code)]

use std::io;
use std::ops::Range;
use std::slice;

use memmap2::{Advice, MmapOptions, MmapRaw};

use crate::error::NetError;
use crate::limits::Limits;

/// One piece for each slot in a private anonymous mapping. Pages are zero until they are used.
///
/// The distance between pieces is an odd number of cache lines. With a power of two, the first line of every connection
/// would be in the same set of each cache, and a thousand sessions would evict each other.
#[derive(Debug)]
pub(crate) struct Pool {
    mapping: MmapRaw,
    stride: usize,
    piece_bytes: usize,
}

const CACHE_LINE_BYTES: usize = 64;

impl Pool {
    /// Maps one piece for each slot. See [`Limits::prefaults`].
    pub(crate) fn for_slots(limits: &Limits, piece_bytes: usize) -> Result<Self, NetError> {
        let mut pool = Self::map(limits.connections_max, piece_bytes)?;
        if limits.prefaults {
            // Huge pages would make the whole pool resident. A kernel without them refuses the advice.
            let _ = pool.mapping.advise(Advice::NoHugePage);
            for slot in 0..limits.connections_max {
                pool.bytes_mut(slot, 0..1)[0] = 0;
            }
        }
        Ok(pool)
    }

    /// Maps `pieces × piece_bytes` bytes.
    fn map(pieces: u32, piece_bytes: usize) -> Result<Self, NetError> {
        assert!(pieces > 0 && piece_bytes > 0);
        let stride = (piece_bytes.div_ceil(CACHE_LINE_BYTES) | 1) * CACHE_LINE_BYTES;
        let bytes =
            stride.checked_mul(pieces as usize).filter(|&bytes| isize::try_from(bytes).is_ok()).ok_or_else(|| {
                NetError::Memory { bytes: usize::MAX, source: io::Error::from_raw_os_error(libc::ENOMEM) }
            })?;
        let mapping = MmapOptions::new().len(bytes).no_reserve_swap().map_anon();
        Ok(Self { mapping: mapping.map_err(|source| NetError::Memory { bytes, source })?.into(), stride, piece_bytes })
    }

    pub(crate) fn piece_bytes(&self) -> usize {
        self.piece_bytes
    }

    /// Address of a range in a slot's piece, for the kernel.
    #[inline]
    pub(crate) fn pointer(&self, slot: u32, range: &Range<usize>) -> *mut u8 {
        assert!(range.start <= range.end && range.end <= self.piece_bytes);
        let offset = slot as usize * self.stride + range.start;
        assert!(offset + range.len() <= self.mapping.len());
        // SAFETY: in bounds of the mapping, by the assertion above.
        unsafe { self.mapping.as_mut_ptr().add(offset) }
    }

    pub(crate) fn bytes(&self, slot: u32, range: Range<usize>) -> &[u8] {
        let pointer = self.pointer(slot, &range);
        // SAFETY: in bounds and initialised (zero pages). The kernel writes only to ranges that a
        // driver has armed, and drivers view only what completions have handed back.
        unsafe { slice::from_raw_parts(pointer, range.len()) }
    }

    #[inline]
    pub(crate) fn bytes_mut(&mut self, slot: u32, range: Range<usize>) -> &mut [u8] {
        let pointer = self.pointer(slot, &range);
        // SAFETY: as in `bytes`; `&mut self` excludes any other view of ours. The kernel reads only
        // in-flight ranges, which `outbound` never gives out for writing.
        unsafe { slice::from_raw_parts_mut(pointer, range.len()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    #[test]
    fn pieces_are_apart_and_an_odd_number_of_lines() {
        let mut pool = Pool::map(3, 4096).unwrap();
        assert_eq!(pool.stride % CACHE_LINE_BYTES, 0);
        assert_eq!(pool.stride / CACHE_LINE_BYTES % 2, 1);
        for slot in 0..3 {
            pool.bytes_mut(slot, 0..4096).fill(slot as u8 + 1);
        }
        for slot in 0..3 {
            assert!(pool.bytes(slot, 0..4096).iter().all(|&byte| byte == slot as u8 + 1));
        }
    }

    #[test]
    #[should_panic(expected = "assertion")]
    fn a_range_beyond_the_piece_is_refused() {
        Pool::map(2, 100).unwrap().bytes(0, 90..101);
    }

    #[test]
    fn too_much_is_an_error() {
        assert_matches!(Pool::map(u32::MAX, 1 << 40), Err(NetError::Memory { .. }));
    }
}
