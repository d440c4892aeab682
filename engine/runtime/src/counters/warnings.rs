//! The ring of the event log's last warnings and errors.
//!
//! ```text
//! slot, 64 words: number · Unix time in ns · severity (0 warning, 1 error) · text length · text, 472 bytes · number
//! ```
//! The writer stores the last word first and the first word last, and a reader copies in ascending order. So the two
//! numbers are equal only if the slot did not change during the copy (Lamport, "Concurrent reading and writing", 1977).

use super::layout::{SERIES_AT, WARNING_SLOTS, WARNING_WORDS, WARNINGS_AT};
use super::mapping::{Cells, Mapping};
use crate::notation::escaped;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Number of warnings that the ring keeps.
pub const WARNINGS_MAX: usize = WARNING_SLOTS;
const TEXT_AT: usize = 4;
const LAST: usize = WARNING_WORDS - 1;
const TEXT_BYTES_MAX: usize = 8 * (LAST - TEXT_AT);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Severity {
    Warning,
    Error,
}

/// One line of the event log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Warning {
    /// Counts from 1 in each run of the node.
    pub number: u64,
    /// ns since the Unix epoch.
    pub time_ns: u64,
    pub severity: Severity,
    /// The event and its fields, cut to 472 bytes. It may quote a client: it has no control characters, but may have
    /// markup.
    pub text: String,
}

/// The only writer of the ring.
#[derive(Debug)]
pub struct WarningWriter {
    cells: Cells,
    number: u64,
}

impl WarningWriter {
    pub(super) fn new(mapping: &Arc<Mapping>) -> Self {
        let cells = Cells::new(mapping, WARNINGS_AT, SERIES_AT - WARNINGS_AT);
        Self { cells, number: 0 }
    }

    /// Adds a warning in place of the oldest one.
    pub fn push(&mut self, time_ns: u64, severity: Severity, text: &str) {
        let at = (self.number % WARNING_SLOTS as u64) as usize * WARNING_WORDS;
        self.number += 1;
        let text = &text.as_bytes()[..text.floor_char_boundary(TEXT_BYTES_MAX)];
        let store = |word: usize, value| self.cells.all()[at + word].store(value, Ordering::Release);
        store(LAST, self.number);
        store(1, time_ns);
        store(2, severity as u64);
        store(3, text.len() as u64);
        for (i, chunk) in text.chunks(8).enumerate() {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            store(TEXT_AT + i, u64::from_le_bytes(word));
        }
        store(0, self.number);
    }
}

/// The complete warnings in a copy of the file, oldest first.
pub(super) fn parse(words: &[u64]) -> Vec<Warning> {
    let (slots, _) = words[WARNINGS_AT..SERIES_AT].as_chunks::<WARNING_WORDS>();
    let mut warnings: Vec<_> = slots.iter().filter_map(|slot| parse_slot(slot)).collect();
    warnings.sort_by_key(|warning| warning.number);
    warnings
}

fn parse_slot(slot: &[u64]) -> Option<Warning> {
    if slot[0] == 0 || slot[0] != slot[LAST] {
        return None;
    }
    let bytes = slot[TEXT_AT..LAST].iter().flat_map(|word| word.to_le_bytes());
    let bytes: Vec<u8> = bytes.take(slot[3] as usize).collect();
    Some(Warning {
        number: slot[0],
        time_ns: slot[1],
        severity: if slot[2] == 0 { Severity::Warning } else { Severity::Error },
        text: escaped(&String::from_utf8_lossy(&bytes)).to_string(),
    })
}
