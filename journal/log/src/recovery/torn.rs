//! Tells a write that a power loss has torn from damage (row R34, decision 0143).
//!
//! A disk writes each sector completely or not at all, and the writer only ever appends to zeros. So a torn write
//! leaves a sector of zeros in its first incomplete batch. Flipped bits, garbage and read errors leave none.

use super::remains::{IN_FLIGHT_LENGTH_MAX, Remains};
use crate::batch::BATCH_MAGIC;
use crate::directory::HardState;
use crate::primitives::bytes::all_zero;
use crate::primitives::position::BATCH_LENGTH_MAX;
use crate::segment::SegmentSource;
use crate::storage::{Storage, StorageError};
use crate::{BATCH_HEADER_LENGTH, BatchHeader, LogPosition, LogTail};

/// The smallest unit that a disk writes atomically.
const SECTOR_LENGTH: usize = 512;

/// Returns whether `remains` are what a power loss leaves of the writes that were in progress after `tail`.
///
/// Bytes within [`HardState::torn`] count as torn whatever they look like, because a repair may have changed them.
pub(super) fn is_torn_write<S: Storage>(
    source: &mut SegmentSource<S>,
    tail: &LogTail,
    remains: &Remains,
    stored: &HardState,
) -> Result<bool, StorageError> {
    let Some((first, end)) = remains.range else {
        return Ok(false);
    };
    if remains.has_unreadable_block || stored.has_acknowledged_after(tail) {
        return Ok(false);
    }
    if stored.torn[0] <= tail.position.0 && end.0 <= stored.torn[1] {
        return Ok(true);
    }
    // A batch that does not fit begins in the next segment. The writes in progress are all in one segment.
    let data_length = source.data_length();
    let next = tail.position.next_segment(data_length);
    let may_be_gap = tail.position.offset_in_segment(data_length) != 0 && next.0 - tail.position.0 < BATCH_LENGTH_MAX;
    let begin = if may_be_gap && first >= next { next } else { tail.position };
    let is_in_flight = end <= begin.next_segment(data_length).min(begin.plus(IN_FLIGHT_LENGTH_MAX));
    Ok(is_in_flight && lacks_sector(source.log(begin)?, begin))
}

/// Returns whether the batch that should begin at `position`, with `bytes`, has a sector of zeros.
fn lacks_sector(bytes: &[u8], position: LogPosition) -> bool {
    // Earlier batches may be in the first sector.
    let first_length = SECTOR_LENGTH - (position.0 % SECTOR_LENGTH as u64) as usize;
    let (first, later) = bytes.split_at(first_length.min(bytes.len()));
    let length = match BatchHeader::decode(bytes) {
        Ok(header) if header.position == position => BATCH_HEADER_LENGTH + header.body_length as usize,
        Err(_) if first.starts_with(&BATCH_MAGIC) => BATCH_HEADER_LENGTH,
        _ => return all_zero(first),
    };
    let sector_count = length.saturating_sub(first_length).div_ceil(SECTOR_LENGTH);
    later.chunks(SECTOR_LENGTH).take(sector_count).any(all_zero)
}
