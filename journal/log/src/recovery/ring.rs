//! The log buffer of an earlier process, used as a second copy of the log's end.

use super::{Finding, RecoveryOptions};
use crate::batch::BATCH_HEADER_LENGTH;
use crate::directory::JournalMeta;
use crate::log_buffer::LogBufferImage;
use crate::reader::{EndReason, check};
use crate::{BatchHeader, LogBufferId, LogPosition};
use std::borrow::Cow;

#[derive(Debug)]
pub(super) struct Ring<'a> {
    pub(super) image: LogBufferImage<'a>,
}

impl<'a> Ring<'a> {
    /// Row R14: accepts only a log buffer that the hard state names and that is of this boot.
    pub(super) fn usable(
        options: &RecoveryOptions<'a>,
        meta: &JournalMeta,
        named: Option<LogBufferId>,
        findings: &mut Vec<Finding>,
    ) -> Option<Self> {
        let image = options.log_buffer?;
        let identity = &image.identity;
        let why = if (identity.cluster_id, identity.journal_id) != (meta.cluster_id, meta.journal_id) {
            "it belongs to another journal"
        } else if named.is_some_and(|named| named != identity.log_buffer_id) {
            "the hard state does not name it"
        } else if identity.boot_id != options.boot_id {
            "it was created before the last reboot"
        } else if !is_consistent(&image, meta) {
            "its header contradicts itself or the journal"
        } else {
            return Some(Self { image });
        };
        findings.push(Finding::LogBufferIgnored { why });
        None
    }

    /// Returns the header at `position`, if a published batch begins there. The records are not checked.
    pub(super) fn header_at(&self, position: LogPosition) -> Option<BatchHeader> {
        self.check_holds(position).ok()?;
        let header = BatchHeader::decode(&self.bytes(position, BATCH_HEADER_LENGTH as u64));
        header.ok().filter(|header| header.position == position)
    }

    /// Returns the batch at `position`, if it is published, not overwritten and valid.
    pub(super) fn batch_at(&self, position: LogPosition) -> Result<BatchHeader, EndReason> {
        self.check_holds(position)?;
        let bytes = self.bytes(position, self.batch_length_max(position));
        check(&bytes, position, true)
    }

    fn check_holds(&self, position: LogPosition) -> Result<(), EndReason> {
        let published = self.image.published_position;
        let retained = published.0.saturating_sub(self.image.ring.len() as u64);
        let first = self.image.identity.base_position.block_floor().0.max(retained);
        if position.0 < first || position.0 + BATCH_HEADER_LENGTH as u64 > published.0 {
            return Err(EndReason::NoSegment);
        }
        Ok(())
    }

    /// Returns `length` contiguous bytes from `position`, copying them if they wrap.
    pub(super) fn bytes(&self, position: LogPosition, length: u64) -> Cow<'a, [u8]> {
        let ring = self.image.ring;
        let begin = (position.0 % ring.len() as u64) as usize;
        let end = begin + length as usize;
        if end <= ring.len() {
            return Cow::Borrowed(&ring[begin..end]);
        }
        Cow::Owned([&ring[begin..], &ring[..end - ring.len()]].concat())
    }

    /// The longest possible batch at `position`: up to the published position or the end of the segment.
    fn batch_length_max(&self, position: LogPosition) -> u64 {
        let segment_end = position.next_segment(self.image.identity.segment_data_length);
        let end = self.image.published_position.min(segment_end);
        (end.0 - position.0).min(crate::primitives::position::BATCH_LENGTH_MAX)
    }
}

fn is_consistent(image: &LogBufferImage<'_>, meta: &JournalMeta) -> bool {
    let identity = &image.identity;
    identity.segment_data_length == meta.segment_data_length
        && identity.ring_length == image.ring.len() as u64
        && identity.ring_length.is_power_of_two()
        && identity.base_position <= image.durable_position
        && image.durable_position <= image.published_position
        && image.published_position.0 < u64::MAX / 2
}
