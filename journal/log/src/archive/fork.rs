//! Finds the batch at which a journal's continuous backup and its committed log differ. It only reads.
//!
//! A backup that is merely longer has no fork yet. If the log has lost those batches, the first batch of the next term
//! creates one.

use super::backup::{ends, open_segment_name};
use super::{Archive, ArchiveError, ArchiveKind};
use crate::directory::JournalMeta;
use crate::primitives::aligned::AlignedBuffer;
use crate::primitives::position::BLOCK_LENGTH;
use crate::reader::{JournalReader, ReadOptions};
use crate::segment::{SegmentHeader, segment_name};
use crate::storage::{Storage, StorageError, StorageFile};
use crate::{BatchHeader, BatchView};

/// So many of a backup's last bytes are compared first. Batches are chained, so one equal header covers all earlier
/// batches.
const END_LENGTH: u64 = 1 << 20;

/// The first batch of a backup in whose place the log has committed another.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Fork {
    /// The header of the backup's batch.
    pub header: BatchHeader,
    /// The records of the backup's batch.
    pub body: Vec<u8>,
    /// The term of the last batch that both have; 0 if there is none.
    pub common_term: u64,
    /// Whether a forced promotion separates the backup's batch from the end of the log.
    pub is_other_timeline: bool,
}

/// Compares the log up to `commit_index` with the backup in `archive`. The backup of another journal has no fork.
pub fn find_fork<S: Storage>(
    journal: &S,
    meta: &JournalMeta,
    archive: &S,
    commit_index: u64,
) -> Result<Option<Fork>, ArchiveError> {
    let copies = Copies { journal, meta, archive, commit_index };
    for number in ends(archive)? {
        if !copies.have_same_end(number)?
            && let Some(fork) = copies.find_fork_up_to(number)?
        {
            return Ok(Some(fork));
        }
    }
    Ok(None)
}

struct Copies<'a, S> {
    journal: &'a S,
    meta: &'a JournalMeta,
    archive: &'a S,
    commit_index: u64,
}

impl<S: Storage> Copies<'_, S> {
    /// Whether the journal has the last bytes of the backup of open segment `number`.
    fn have_same_end(&self, number: u64) -> Result<bool, StorageError> {
        let own = match self.journal.open_to_read(&segment_name(number)) {
            Err(StorageError::NotFound { .. }) => return Ok(false),
            own => own?,
        };
        let backup = self.archive.open_to_read(&open_segment_name(number))?;
        let end = backup.length()?;
        let offset = end.saturating_sub(END_LENGTH).next_multiple_of(BLOCK_LENGTH);
        let read = |file: &S::File| {
            let mut bytes = AlignedBuffer::new(END_LENGTH as usize);
            let length = file.read_at(offset, bytes.get_mut())?.min((end - offset) as usize);
            Ok::<_, StorageError>(bytes.get_mut()[..length].to_vec())
        };
        Ok(end > BLOCK_LENGTH && read(&own)? == read(&backup)?)
    }

    /// Goes back from the backup's segment `last` to the newest one whose first batch still continues the log, and
    /// searches that segment for the fork.
    fn find_fork_up_to(&self, last: u64) -> Result<Option<Fork>, ArchiveError> {
        let end = self.reader_at(self.commit_index + 1)?.tail().position;
        for number in (0..=last.min(end.segment(self.meta.segment_data_length) + 1)).rev() {
            let bytes = match self.archive.map(&open_segment_name(number)) {
                Err(StorageError::NotFound { .. }) => {
                    match Archive::open(self.archive.clone())?.content(ArchiveKind::Segment, number) {
                        Err(ArchiveError::NotArchived { .. }) => continue,
                        bytes => bytes?,
                    }
                }
                bytes => bytes?,
            };
            let Ok(segment) = SegmentHeader::decode(&bytes) else {
                continue;
            };
            if (segment.cluster_id, segment.journal_id) != (self.meta.cluster_id, self.meta.journal_id) {
                break;
            }
            let mut offset = 0;
            let batches = std::iter::from_fn(|| {
                let rest = bytes.get((BLOCK_LENGTH + offset) as usize..)?;
                let batch = BatchView::verified(rest, segment.first_position().plus(offset)).ok()?;
                offset += batch.header.length();
                Some(batch)
            });
            let mut batches = batches.take_while(|batch| batch.header.index <= self.commit_index).peekable();
            let Some(first) = batches.peek().map(|batch| batch.header) else {
                continue;
            };
            let mut log = self.reader_at(first.index)?;
            match log.peek()?.filter(|own| own.index == first.index) {
                // Retention has removed this part of the log.
                None => break,
                // The copies already differ before this segment.
                Some(own) if own.previous_checksum != first.previous_checksum => continue,
                Some(_) => {}
            }
            for batch in batches {
                if log.next_batch()?.is_some_and(|own| own.header != batch.header) {
                    return self.fork_at(&batch).map(Some);
                }
            }
            break;
        }
        Ok(None)
    }

    fn fork_at(&self, batch: &BatchView<'_>) -> Result<Fork, ArchiveError> {
        let header = batch.header;
        let previous = self.reader_at(header.index.saturating_sub(1))?.peek()?;
        let common_term = match previous {
            Some(previous) if previous.index < header.index => previous.term,
            // The fork is at the oldest batch of the log.
            _ => 0,
        };
        let last = self.reader_at(self.commit_index)?.peek()?;
        Ok(Fork {
            header,
            body: batch.body().to_vec(),
            common_term,
            is_other_timeline: last.is_some_and(|last| last.timeline_id != header.timeline_id),
        })
    }

    fn reader_at(&self, index: u64) -> Result<JournalReader<S>, ArchiveError> {
        Ok(JournalReader::concurrent(self.journal.clone(), self.meta, ReadOptions::ALL).seek_index(index)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::JournalId;
    use crate::archive::ContinuousBackup;
    use crate::directory::AcknowledgementPolicy;
    use crate::storage::MemoryStorage;
    use crate::testing::{DATA_LENGTH, Harness};

    /// A log of `count` batches, which have term 2 from index `fork` on.
    fn log(count: u64, fork: u64) -> Harness<MemoryStorage> {
        let mut harness = Harness::new(MemoryStorage::new(), AcknowledgementPolicy::Durable);
        for index in 1..=count {
            harness.append(if index < fork { 1 } else { 2 }, &[800, 640], index - 1);
            harness.drain().unwrap();
        }
        harness
    }

    #[test]
    fn a_fork_is_found_in_any_segment_once_it_is_committed() {
        let original = log(25, u64::MAX);
        let archive = MemoryStorage::new();
        assert!(original.appender.tail().position.0 > 2 * DATA_LENGTH);
        let opened = Archive::open(archive.clone()).unwrap();
        let mut backup = ContinuousBackup::new(&original.storage, &original.meta, opened);
        while backup.step(25).unwrap().has_more {}
        for fork in 1..=26 {
            let log = log(40, fork);
            let find = |meta: &JournalMeta, commit_index| {
                let found = find_fork(&log.storage, meta, &archive, commit_index).unwrap();
                found.map(|fork| (fork.header.index, fork.common_term))
            };
            let expected = (fork <= 25).then_some((fork, u64::from(fork > 1)));
            assert_eq!([fork - 1, fork, 40].map(|index| find(&log.meta, index)), [None, expected, expected]);
            assert_eq!(find(&JournalMeta { journal_id: JournalId([0xEE; 16]), ..log.meta }, 40), None);
        }
    }
}
