//! Rewrites a batch so that a `SkipRecord` replaces each record that an operator has skipped.
//!
//! The replacement is one for one, so all sequence numbers are unchanged.

use super::files::{Poison, Skip, read_poison, read_skips};
use crate::journal::storage_fatal;
use lockstep_config::definition;
use lockstep_journal::storage::Storage;
use lockstep_record::command::{EnterOrder, MassCancel, ReplaceOrder, SkipRecord};
use lockstep_record::{Kind, PartTag, Record, RecordError, Sequence};
use lockstep_runtime::fatal::Fatal;

/// Alignment that the record parser requires.
const ALIGNMENT: usize = 8;

/// The records of a batch.
#[derive(Debug)]
pub struct Body {
    bytes: Vec<u8>,
    begin: usize,
}

impl Body {
    fn of(records: &[u8]) -> Self {
        let mut bytes: Vec<u8> = Vec::with_capacity(records.len() + ALIGNMENT);
        // The capacity suffices, so the buffer is never reallocated and stays aligned.
        let begin = bytes.as_ptr().align_offset(ALIGNMENT);
        bytes.resize(begin, 0);
        bytes.extend_from_slice(records);
        Self { bytes, begin }
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes[self.begin..]
    }
}

/// Replaces the skipped records in the body of a batch whose first sequence is `first`.
pub fn apply_skips(records: &[u8], first: Sequence, skips: &[Skip]) -> Result<Body, RecordError> {
    let mut rest = records;
    let mut sequence = first.0;
    let mut left = Vec::new();
    while !rest.is_empty() {
        let (record, after) = Record::parse(rest)?;
        match skips.iter().find(|skip| skip.sequence == sequence) {
            None => left.extend_from_slice(&rest[..rest.len() - after.len()]),
            Some(skip) => {
                let channel = record.parts().find(PartTag::USER_REF_IDX);
                let body = SkipRecord {
                    sequence,
                    session: record.header().source.session.0,
                    user_ref_num: user_ref_num_of(&record),
                    user_ref_idx: channel.and_then(|part| part.u8()).unwrap_or(0),
                    _reserved: [0; 7],
                };
                left.extend(definition::record(&body, &[], &skip.by));
            }
        }
        rest = after;
        sequence += 1;
    }
    Ok(Body::of(&left))
}

/// The `UserRefNum` that the response to a client's request must carry; 0 = none.
fn user_ref_num_of(record: &Record<'_>) -> u32 {
    let enter = record.body::<EnterOrder>().map(|b| b.user_ref_num);
    let replace = || record.body::<ReplaceOrder>().map(|b| b.user_ref_num);
    let cancel = || record.body::<MassCancel>().map(|b| b.user_ref_num);
    let number = enter.or_else(replace).or_else(cancel);
    number.map_or(0, |number| number.to_native())
}

/// The record with which an operator skips another. `by` is the operator's identity and reason.
pub fn skip_record(sequence: u64, by: &str) -> Vec<u8> {
    let body = SkipRecord { sequence, session: 0, user_ref_num: 0, user_ref_idx: 0, _reserved: [0; 7] };
    definition::record(&body, &[], by)
}

/// Searches the records of a batch for the operator's decision to skip `poison`.
pub fn skip_in(records: &[u8], first: Sequence, poison: u64) -> Option<Skip> {
    let mut rest = records;
    let mut sequence = first.0;
    while let Ok((record, after)) = Record::parse(rest) {
        let body = record.body::<SkipRecord>();
        let body = body.filter(|_| record.header().kind == Kind::SKIP_RECORD);
        if body.is_some_and(|body| body.sequence.to_native() == poison) {
            let operator = record.parts().find(PartTag::OPERATOR);
            let by = operator.map_or(&[][..], |part| part.value);
            return Some(Skip { sequence: poison, logged: sequence, by: String::from_utf8_lossy(by).into_owned() });
        }
        rest = after;
        sequence += 1;
    }
    None
}

/// The records that a replay must not apply.
#[derive(Clone, Default, Debug)]
pub struct Exclusions {
    /// In ascending order.
    pub skips: Vec<Skip>,
    /// The unresolved record that aborted the last run.
    pub poison: Option<Poison>,
}

impl Exclusions {
    /// Reads the current lists from the journal directory.
    pub fn read<S: Storage>(journal: &S) -> Result<Self, Fatal> {
        Ok(Self { skips: read_skips(journal)?, poison: read_poison(journal).map_err(|e| storage_fatal(&e))? })
    }

    /// The first excluded record at or after `sequence`; `u64::MAX` = none.
    pub fn next_from(&self, sequence: u64) -> u64 {
        let skips = self.skips.iter().map(|skip| skip.sequence);
        let all = skips.chain(self.poison.iter().map(|poison| poison.sequence));
        let coming = all.filter(|other| *other >= sequence);
        coming.min().unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_record::command::DayClose;
    use lockstep_record::{RecordWriter, SessionId, Source};

    fn of_client(session: u32) -> Vec<u8> {
        let source = Source { session: SessionId(session), ..Source::default() };
        let mut bytes = vec![0; 64];
        let length = RecordWriter::new(&mut bytes, source, &DayClose { _reserved: 0 }).finish();
        bytes.truncate(length);
        bytes
    }

    /// Every other record must keep its sequence, or later replays would diverge.
    #[test]
    fn skipping_preserves_sequence_numbers() {
        let records: Vec<_> = [1, 2, 3].into_iter().flat_map(of_client).collect();
        let records = Body::of(&records);
        let skip = Skip { sequence: 11, logged: 0, by: "operator".to_owned() };
        let left = apply_skips(records.bytes(), Sequence(10), &[skip]).unwrap();
        let mut rest = left.bytes();
        let mut kinds = Vec::new();
        while !rest.is_empty() {
            let (record, after) = Record::parse(rest).unwrap();
            kinds.push((record.header().kind, record.header().source.session.0));
            if let Some(body) = record.body::<SkipRecord>() {
                assert_eq!(body.session.to_native(), 2);
            }
            rest = after;
        }
        let expected = [(Kind::DAY_CLOSE, 1), (Kind::SKIP_RECORD, 0), (Kind::DAY_CLOSE, 3)];
        assert_eq!(kinds, expected);
        let found = skip_in(left.bytes(), Sequence(20), 11).unwrap();
        assert_eq!((found.logged, found.by.as_str()), (21, "operator"));
        assert_eq!(skip_in(left.bytes(), Sequence(20), 12), None);
    }
}
