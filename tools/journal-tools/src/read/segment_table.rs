//! Shows what each segment holds: its range of indices, sequences and times, and how much of it is used.

use super::walk::SegmentFile;
use lockstep_journal::BatchHeader;
use lockstep_journal::directory::JournalMeta;
use lockstep_journal::segment::{SegmentHeader, segment_name};
use lockstep_runtime::notation::Table;
use lockstep_runtime::notation::utc::Utc;
use serde_json::{Value, json};

/// One segment's row.
pub struct SegmentRow {
    file: SegmentFile,
    /// The header that this journal writes for the segment.
    expected: SegmentHeader,
    first: Option<BatchHeader>,
    last: Option<BatchHeader>,
    batches: u64,
    records: u64,
    /// End of its last batch in the file, in bytes.
    used: u64,
}

impl SegmentRow {
    pub fn new(file: &SegmentFile, meta: &JournalMeta) -> Self {
        let expected = SegmentHeader::new(meta, file.number);
        Self { file: *file, expected, first: None, last: None, batches: 0, records: 0, used: 0 }
    }

    pub fn add(&mut self, header: &BatchHeader) {
        self.first.get_or_insert(*header);
        self.last = Some(*header);
        self.batches += 1;
        self.records += u64::from(header.record_count);
    }

    pub fn end(&mut self, used: u64) {
        self.used = used;
    }

    fn header_state(&self) -> String {
        let identity = |it: SegmentHeader| (it.cluster_id, it.journal_id, it.number, it.data_length);
        match self.file.header {
            Ok(header) if identity(header) == identity(self.expected) => "ok".to_owned(),
            Ok(header) => format!("belongs to segment {} of journal {}", header.number, header.journal_id),
            Err(error) => error.to_string(),
        }
    }

    pub fn to_json(&self) -> Value {
        let last_sequence = self.last.map(|last| last.next_sequence() - 1);
        json!({
            "number": self.file.number,
            "name": segment_name(self.file.number),
            "length": self.file.length,
            "header": self.header_state(),
            "used_bytes": self.used,
            "batches": self.batches,
            "records": self.records,
            "first_index": self.first.map(|first| first.index),
            "last_index": self.last.map(|last| last.index),
            "first_position": self.first.map(|first| first.position.0),
            "last_position": self.last.map(|last| last.position.0),
            "first_sequence": self.first.map(|first| first.first_sequence),
            "last_sequence": last_sequence,
            "first_time_ns": self.first.map(|first| first.timestamp),
            "last_time_ns": self.last.map(|last| last.timestamp),
        })
    }

    pub fn table(segments: &[Self]) -> Table {
        let header = ["segment", "used bytes", "index", "position", "sequence", "time", "header"];
        let mut table = Table::new(header).align_numbers();
        for segment in segments {
            table.row(segment.cells());
        }
        table
    }

    fn cells(&self) -> [String; 7] {
        let range = |of: fn(&BatchHeader) -> u64| match (self.first, self.last) {
            (Some(first), Some(last)) => format!("{}..{}", of(&first), of(&last)),
            _ => "-".to_owned(),
        };
        let sequences = match (self.first, self.last) {
            // An empty batch carries the next sequence number, which is not part of the segment.
            (Some(first), Some(last)) if self.records > 0 => {
                format!("{}..{}", first.first_sequence, last.next_sequence() - 1)
            }
            _ => "-".to_owned(),
        };
        let times = match (self.first, self.last) {
            (Some(first), Some(last)) => {
                format!("{} .. {}", Utc(first.timestamp), Utc(last.timestamp))
            }
            _ => "-".to_owned(),
        };
        [
            self.file.number.to_string(),
            self.used.to_string(),
            range(|header| header.index),
            range(|header| header.position.0),
            sequences,
            times,
            self.header_state(),
        ]
    }
}
