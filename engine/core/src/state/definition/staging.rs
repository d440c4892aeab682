//! The revision of the venue's definition, and the definition records that await their commit.

use alloc::vec::Vec;
use lockstep_record::{RECORD_LENGTH_MAX, Record, Sequence};

/// Limit of the staged records, in bytes. It holds 65,535 instruments with full tick tables and schedules.
pub const STAGED_BYTES_MAX: usize = 64 << 20;
/// The size of a chunk of staged records. One growing vector would be copied whenever it doubles, and would take page
/// faults of 2 MiB.
const CHUNK_BYTES: usize = 64 << 10;

const _: () = assert!(RECORD_LENGTH_MAX <= CHUNK_BYTES);

#[derive(Debug, Default)]
pub(crate) struct Staging {
    /// Sequence of the last record that changed the definition; 0 = none.
    pub revision: Sequence,
    pub records: StagedRecords,
    /// Position of the record because of which the last commit was refused.
    pub refused_at: Option<u32>,
}

/// Valid records, stored back to back. Memory is allocated only while there are any.
#[derive(Debug, Default)]
pub(crate) struct StagedRecords {
    /// No record spans two chunks.
    chunks: Vec<Vec<u8>>,
    total_bytes: usize,
    count: u32,
}

/// Memory for a record, aligned as in the log.
#[repr(align(8))]
pub(crate) struct RecordBuffer(pub [u8; RECORD_LENGTH_MAX]);

impl RecordBuffer {
    pub fn new() -> Self {
        Self([0; RECORD_LENGTH_MAX])
    }

    /// Copies `bytes` and parses them. `None` unless they are exactly one record.
    pub fn parse(&mut self, bytes: &[u8]) -> Option<Record<'_>> {
        let copy = self.0.get_mut(..bytes.len())?;
        copy.copy_from_slice(bytes);
        let (record, rest) = Record::parse(copy).ok()?;
        rest.is_empty().then_some(record)
    }
}

impl StagedRecords {
    pub fn count(&self) -> u32 {
        self.count
    }

    #[cfg(test)]
    pub fn largest_allocation(&self) -> Option<usize> {
        self.chunks.iter().map(Vec::capacity).max()
    }

    /// Appends a record. Returns false if it would exceed [`STAGED_BYTES_MAX`].
    pub fn push(&mut self, record: &Record<'_>) -> bool {
        let bytes = record.bytes();
        if self.total_bytes + bytes.len() > STAGED_BYTES_MAX {
            return false;
        }
        match self.chunks.last_mut() {
            Some(chunk) if chunk.len() + bytes.len() <= CHUNK_BYTES => chunk.extend_from_slice(bytes),
            _ => {
                let mut chunk = Vec::with_capacity(CHUNK_BYTES);
                chunk.extend_from_slice(bytes);
                self.chunks.push(chunk);
            }
        }
        self.total_bytes += bytes.len();
        self.count += 1;
        true
    }

    /// The bytes of each record. They need not be aligned: parse them with a [`RecordBuffer`].
    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        self.chunks.iter().flat_map(|chunk| {
            let mut rest = &chunk[..];
            core::iter::from_fn(move || {
                let length = u32::from_le_bytes(*rest.first_chunk()?);
                rest.split_off(..length as usize)
            })
        })
    }
}
