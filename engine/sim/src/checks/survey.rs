//! What a disk holds of the log, found by scanning its bytes. The checks of data loss rely on this instead of on
//! recovery.

use crate::machine::SEGMENT_BYTES;
use lockstep_config::JOURNAL_DIRECTORY;
use lockstep_journal::archive::{Archive, ArchiveKind};
use lockstep_journal::segment::{segment_file_length, segment_number};
use lockstep_journal::storage::{MemoryStorage, Storage};
use lockstep_journal::{BATCH_ALIGNMENT, BLOCK_LENGTH, BatchHeader, BatchView, LogPosition};

const BLOCK: usize = BLOCK_LENGTH as usize;

#[derive(Debug, Default)]
pub struct Survey {
    /// Every intact batch, also those after damage, by position.
    pub batches: Vec<BatchHeader>,
    /// The index of the last batch before the first damage; `None` if there is no damage.
    intact_until: Option<u64>,
    /// The end of the bytes that are not zero.
    end: LogPosition,
    has_short_segment: bool,
    /// Whether a segment is missing although a later one exists.
    pub lacks_segment: bool,
}

impl Survey {
    pub fn of_disk(disk: &MemoryStorage) -> Self {
        let mut survey = Self::default();
        let Ok(journal) = disk.open_directory(JOURNAL_DIRECTORY) else {
            return survey;
        };
        for (expected, (number, bytes)) in (0..).zip(segments(&journal, "")) {
            survey.lacks_segment |= number != expected;
            survey.has_short_segment |= (bytes.len() as u64) < segment_file_length(SEGMENT_BYTES);
            survey.scan(number, &bytes);
        }
        survey
    }

    pub fn of_backup(storage: &MemoryStorage) -> Self {
        let mut survey = Self::default();
        let archive = Archive::open(storage.clone()).expect("the archive has no faults");
        for entry in archive.entries().iter().filter(|entry| entry.kind == ArchiveKind::Segment) {
            survey.scan(entry.number, &archive.content(entry.kind, entry.number).expect("the archive has no faults"));
        }
        segments(storage, ".open").iter().for_each(|(number, bytes)| survey.scan(*number, bytes));
        survey.batches.sort_by_key(|batch| batch.position);
        survey
    }

    /// Adds the intact batches of a segment file, and records the first damage.
    fn scan(&mut self, segment: u64, file: &[u8]) {
        let data = file.get(BLOCK..).unwrap_or_default();
        let Some(last_used_block) = data.chunks(BLOCK).rposition(|block| block != &[0; BLOCK][..block.len()]) else {
            return;
        };
        let used_length = data.len().min((last_used_block + 1) * BLOCK);
        let mut offset = 0;
        while offset < used_length {
            let position = LogPosition(segment * SEGMENT_BYTES + offset as u64);
            let batch = BatchView::verified(&data[offset..], position).ok().map(|batch| batch.header);
            let length = batch.map_or(BATCH_ALIGNMENT, |batch| batch.length());
            let is_blank = batch.is_none() && data[offset..].iter().take(length as usize).all(|byte| *byte == 0);
            offset += length as usize;
            if is_blank {
                continue;
            }
            let last = self.batches.last();
            let continues_log = match (batch, last) {
                (Some(batch), Some(last)) => batch.previous_checksum == last.header_checksum,
                (Some(_), None) => true,
                (None, _) => false,
            };
            if !continues_log && self.intact_until.is_none() {
                self.intact_until = Some(last.map_or(0, |last| last.index));
            }
            self.batches.extend(batch);
            self.end = position.plus(length);
        }
    }

    pub fn has(&self, batch: &BatchHeader) -> bool {
        let first = self.batches.partition_point(|own| own.position < batch.position);
        self.batches[first..].iter().take_while(|own| own.position == batch.position).any(|own| own == batch)
    }

    pub fn has_index(&self, index: u64) -> bool {
        self.batches.iter().any(|batch| batch.index == index)
    }

    /// Whether the log has no gap, from batch 1 on.
    pub fn is_whole(&self) -> bool {
        self.batches.last().is_some_and(|last| last.index == self.batches.len() as u64)
    }

    /// The index of the last batch before any damage.
    pub fn last_index(&self) -> u64 {
        self.intact_until.unwrap_or(self.batches.last().map_or(0, |last| last.index))
    }

    /// Whether some bytes are neither zeros nor a batch of the log.
    pub fn has_invalid_bytes(&self) -> bool {
        self.intact_until.is_some()
    }

    /// Whether the log may have continued after `end`: it has a short segment, or damage and bytes beyond that
    /// position. A torn write looks the same, so ask this only about a disk that a fault has damaged.
    pub fn is_doubtful_after(&self, end: LogPosition) -> bool {
        self.has_short_segment || (self.has_invalid_bytes() && self.end > end)
    }
}

/// The numbers and contents of the segments whose names end with `suffix`, in order.
fn segments(directory: &MemoryStorage, suffix: &str) -> Vec<(u64, Vec<u8>)> {
    let read = |name: &String| Some((segment_number(name.strip_suffix(suffix)?)?, directory.get(name)?));
    let mut segments: Vec<_> = directory.list().unwrap_or_default().iter().filter_map(read).collect();
    segments.sort_by_key(|(number, _)| *number);
    segments
}
