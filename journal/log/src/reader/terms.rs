//! Finds the term boundaries of a log without reading all batches.

use super::{EndReason, JournalReader, ReadError, ReadOptions, check};
use crate::directory::JournalMeta;
use crate::segment::SegmentSource;
use crate::storage::Storage;
use crate::{LogPosition, LogTail};

/// Index and term of a batch.
pub type TermAt = (u64, u64);

/// The first batch of each segment, oldest first, in the contiguous run of segments that ends with
/// the newest. Segments before the one with batch `needed` are not read.
fn first_batches<S: Storage>(storage: &S, meta: &JournalMeta, needed: u64) -> Result<Vec<TermAt>, ReadError> {
    let mut source = SegmentSource::new(storage.clone(), meta.segment_data_length);
    let mut found = Vec::new();
    let mut later = None;
    for number in source.numbers()?.into_iter().rev() {
        if later.is_some_and(|later| number + 1 != later) {
            break;
        }
        later = Some(number);
        let begin = LogPosition(number * meta.segment_data_length);
        match check(source.log(begin)?, begin, true) {
            Ok(header) if header.cluster_id == meta.cluster_id => {
                found.push((header.index, header.term));
                if header.index <= needed {
                    break;
                }
            }
            // The newest segments are prepared, and have no batch yet.
            _ if found.is_empty() => {}
            _ => break,
        }
    }
    found.reverse();
    Ok(found)
}

/// Index of the oldest batch in the journal; `None` if it has no batch.
pub fn oldest_index<S: Storage>(storage: &S, meta: &JournalMeta) -> Result<Option<u64>, ReadError> {
    let first = first_batches(storage, meta, 0)?.first().copied();
    Ok(first.map(|(index, _)| index))
}

/// The first batch of each term before the batch `known`. The first entry begins the segment with
/// batch `needed`, or else the oldest one, even in the middle of a term. It reads one batch per segment,
/// and more only where the term changes.
pub fn terms_before<S: Storage>(
    storage: &S,
    meta: &JournalMeta,
    known: TermAt,
    needed: u64,
) -> Result<Vec<TermAt>, ReadError> {
    let mut begins = first_batches(storage, meta, needed)?;
    begins.retain(|(index, _)| *index < known.0);
    begins.push(known);
    let mut terms = vec![begins[0]];
    for pair in begins.windows(2) {
        let [(from, before), (until, after)] = [pair[0], pair[1]];
        // A term may begin with the first batch of a segment.
        if terms.last().is_some_and(|last| last.1 != before) {
            terms.push((from, before));
        }
        if before == after {
            continue;
        }
        let options = ReadOptions { from: LogTail::EMPTY, ..ReadOptions::ALL };
        let mut reader = JournalReader::new(storage.clone(), meta, options).seek_index(from)?;
        while let Some(header) = reader.peek()?.filter(|header| header.index < until) {
            if terms.last().is_some_and(|last| last.1 != header.term) {
                terms.push((header.index, header.term));
            }
            reader.next_batch()?;
        }
        // Damage may hide the start of a term, so only the terms after it are known. `known` may not be on disk yet.
        let is_at_end = pair[1] == known && reader.end_reason() == Some(EndReason::Zeros);
        if reader.tail().index + 1 < until && !is_at_end {
            terms = vec![pair[1]];
        }
    }
    terms.retain(|(index, _)| *index < known.0);
    Ok(terms)
}
