//! Whether a feature change needs a second operator, and the change that awaits confirmation.

use crate::state::features::active::Since;
use lockstep_record::{RECORD_LENGTH_MAX, Record};

/// Maximum length of a pending record: that of any record. A later feature may have a long value,
/// and a binary without that feature must store its record too.
pub const RECORD_MAX: usize = RECORD_LENGTH_MAX;

/// Memory for a record, aligned as in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(align(8))]
struct Bytes([u8; RECORD_MAX]);

/// A record that has no effect until another operator has confirmed it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct UnconfirmedChange {
    bytes: Bytes,
    length: usize,
    pub since: Since,
}

impl UnconfirmedChange {
    /// Returns `None` unless `bytes` is exactly one record of at most `RECORD_MAX` bytes.
    pub fn new(bytes: &[u8], since: Since) -> Option<Self> {
        let mut pending = Self { bytes: Bytes([0; RECORD_MAX]), length: bytes.len(), since };
        pending.bytes.0.get_mut(..bytes.len())?.copy_from_slice(bytes);
        let is_record = pending.parse().is_some_and(|(_, rest)| rest.is_empty());
        is_record.then_some(pending)
    }

    fn parse(&self) -> Option<(Record<'_>, &[u8])> {
        Record::parse(&self.bytes.0[..self.length]).ok()
    }

    pub fn record(&self) -> Record<'_> {
        match self.parse() {
            Some((record, _)) => record,
            None => unreachable!("the record was validated on construction"),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Confirmation {
    pub is_needed: bool,
    pub pending: Option<UnconfirmedChange>,
}
