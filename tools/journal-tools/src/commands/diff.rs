//! `lockstep journal diff`: finds the first difference between two journals.

use crate::arguments::JournalArguments;
use crate::print::fields;
use crate::print::output::{Failure, row};
use crate::read::cursor::Cursor;
use crate::read::journal_dir::{self, ArchiveArguments, OpenedJournal};
use crate::read::log_end::{self, Outcome};
use crate::read::progress::Progress;
use clap::Args;
use lockstep_journal::{BATCH_HEADER_LENGTH, BLOCK_LENGTH, BatchHeader, BatchView, LogTail};
use lockstep_record::{PartTag, Record};
use lockstep_runtime::fatal::ExitCode;
use lockstep_runtime::notation::utc::Utc;
use serde_json::{Value, json};
use std::io::Write;
use std::path::PathBuf;

/// Number of batches between progress updates.
const BATCHES_PER_TICK: u64 = 4096;

#[derive(Args)]
#[command(allow_missing_positional = true)]
pub struct DiffArguments {
    #[command(flatten)]
    journal: JournalArguments,
    /// Data directory or journal directory to compare with
    #[arg(value_name = "DIR_B")]
    b: PathBuf,
    /// Compare only what is applied (kind, term, time and records of each batch), not ids, commit indexes, digests or
    /// checksums
    #[arg(long)]
    applied: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    /// Log buffer file of the second journal
    #[arg(long, value_name = "FILE")]
    log_buffer_b: Option<PathBuf>,
    /// Archive of the first journal [default: the one recorded in the journal]
    #[arg(long, value_name = "DIR")]
    archive: Option<PathBuf>,
    /// Archive of the second journal
    #[arg(long, value_name = "DIR")]
    archive_b: Option<PathBuf>,
}

pub fn run(arguments: &DiffArguments, out: &mut impl Write) -> Result<(), Failure> {
    let [archive_a, archive_b] =
        [&arguments.archive, &arguments.archive_b].map(|path| ArchiveArguments::named(path.clone()));
    let a = arguments.journal.open_with_archive(&archive_a)?;
    let b = journal_dir::open_with_archive(&arguments.b, arguments.log_buffer_b.as_deref(), &archive_b)?;
    let compared = compare(&a, &b, arguments.applied)?;
    if arguments.json {
        writeln!(out, "{}", compared.to_json(&a, &b))?;
    } else {
        compared.print(&a, &b, out)?;
    }
    out.flush()?;
    match &compared.difference {
        None if compared.first_sequence > 1 => {
            let shorter = if a.first_sequence() > 1 { &a } else { &b };
            let message = "the journals are identical";
            Err(shorter.incomplete(message, compared.first_sequence).into())
        }
        None => Ok(()),
        Some(difference) => {
            let message = format!("the journals differ: {}", difference.message());
            Err(Failure::new(ExitCode::CheckFailed, message))
        }
    }
}

/// The location of a batch on disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Location {
    segment: u64,
    /// Offset in the segment's file, in bytes.
    offset: u64,
}

impl Location {
    fn of(opened: &OpenedJournal, batch: &BatchView<'_>) -> Self {
        let data_length = opened.meta.segment_data_length;
        Self {
            segment: batch.position.segment(data_length),
            offset: BLOCK_LENGTH + batch.position.offset_in_segment(data_length),
        }
    }

    fn to_json(self) -> Value {
        json!({ "segment": self.segment, "offset": self.offset })
    }
}

/// The first difference.
#[derive(Debug)]
enum Difference {
    /// One log ends, or cannot be read further, where the other has another batch.
    Ends {
        which: char,
        how: Outcome,
        next: Divergence,
    },
    Header {
        at: Divergence,
        field: &'static str,
        a: String,
        b: String,
    },
    Record {
        at: Divergence,
        sequence: u64,
        /// Offset in the record, in bytes.
        byte: usize,
        kinds: (String, String),
        /// Names of the fields and parts that differ, with both values.
        fields: Vec<(String, Value, Value)>,
    },
    /// In the bytes after the records, which are not part of the log.
    Padding {
        at: Divergence,
        byte: usize,
    },
}

/// Where a difference is: a batch in both journals, or in the only one that has it.
#[derive(Clone, Copy, Debug)]
struct Divergence {
    index: u64,
    sequence: u64,
    timestamp: u64,
    a: Option<Location>,
    b: Option<Location>,
}

struct Compared {
    /// First sequence that both journals have.
    first_sequence: u64,
    batches: u64,
    records: u64,
    last_sequence: u64,
    difference: Option<Difference>,
}

fn compare(a: &OpenedJournal, b: &OpenedJournal, applied: bool) -> Result<Compared, Failure> {
    let mut left = Cursor::new(a);
    let mut right = Cursor::new(b);
    let progress = Progress::of_log("comparing", a);
    // If the beginning of one journal was trimmed, the comparison begins later.
    let first_sequence = a.first_sequence().max(b.first_sequence());
    for cursor in [&mut left, &mut right] {
        while cursor.tail().next_sequence < first_sequence && cursor.next_batch()?.is_some() {}
    }
    let mut compared = Compared { first_sequence, batches: 0, records: 0, last_sequence: 0, difference: None };
    while compared.difference.is_none() {
        let done = left.tail().position.0;
        let end_a = *left.tail();
        let end_b = *right.tail();
        let in_a = left.next_batch()?;
        let in_b = right.next_batch()?;
        compared.difference = match (&in_a, &in_b) {
            (None, None) => {
                check_is_end(a, &end_a)?;
                check_is_end(b, &end_b)?;
                break;
            }
            (Some(batch), None) => Some(Difference::Ends {
                which: 'B',
                how: log_end::classify_end(b, &end_b)?.outcome,
                next: location(batch, Some(Location::of(a, batch)), None),
            }),
            (None, Some(batch)) => Some(Difference::Ends {
                which: 'A',
                how: log_end::classify_end(a, &end_a)?.outcome,
                next: location(batch, None, Some(Location::of(b, batch))),
            }),
            (Some(left), Some(right)) => {
                let at = location(left, Some(Location::of(a, left)), Some(Location::of(b, right)));
                difference(left, right, at, applied)
            }
        };
        if let (None, Some(batch)) = (&compared.difference, &in_a) {
            compared.batches += 1;
            compared.records += u64::from(batch.header.record_count);
            compared.last_sequence = batch.header.next_sequence() - 1;
        }
        if compared.batches.is_multiple_of(BATCHES_PER_TICK) {
            progress.reach(done);
        }
    }
    Ok(compared)
}

/// Fails if the log breaks at `tail`. Both logs can break at the same batch, for example if one is a copy of the other.
fn check_is_end(opened: &OpenedJournal, tail: &LogTail) -> Result<(), Failure> {
    let end = log_end::classify_end(opened, tail)?;
    let code = match end.outcome {
        Outcome::NewerFormat => ExitCode::NewerFormat,
        Outcome::Damaged => ExitCode::JournalDamaged,
        // A running node may have appended batches meanwhile.
        Outcome::Live => return Ok(()),
        // Recovery begins at the newest snapshot, so it does not fail for a break before that.
        _ if end.tail.index > tail.index => ExitCode::JournalDamaged,
        _ => return Ok(()),
    };
    let message = format!(
        "the journals were compared only up to batch {}, because {} cannot be read further; `lockstep journal verify` \
         shows why",
        tail.index,
        opened.directory.display()
    );
    Err(Failure::new(code, message))
}

fn location(batch: &BatchView<'_>, a: Option<Location>, b: Option<Location>) -> Divergence {
    Divergence {
        index: batch.header.index,
        sequence: batch.header.first_sequence,
        timestamp: batch.header.timestamp,
        a,
        b,
    }
}

fn difference(a: &BatchView<'_>, b: &BatchView<'_>, at: Divergence, applied: bool) -> Option<Difference> {
    // Fast path: identical bytes.
    if a.bytes() == b.bytes() {
        return None;
    }
    let header = |field, (a, b)| Difference::Header { at, field, a, b };
    header_difference(&a.header, &b.header, FIELDS_APPLIED)
        .map(|(field, values)| header(field, values))
        .or_else(|| record_difference(a, b, at))
        .or_else(|| {
            if applied {
                return None;
            }
            let found = header_difference(&a.header, &b.header, FIELDS_OTHER);
            found.map(|(field, values)| header(field, values)).or_else(|| padding_difference(a, b, at))
        })
}

/// A header field, and how it is printed.
type Field = (&'static str, fn(&BatchHeader) -> String);

/// The fields that affect the state machine.
const FIELDS_APPLIED: &[Field] = &[
    ("kind", |h| h.kind.to_string()),
    ("term", |h| h.term.to_string()),
    ("index", |h| h.index.to_string()),
    ("first_sequence", |h| h.first_sequence.to_string()),
    ("timestamp", |h| Utc(h.timestamp).to_string()),
    ("feature_set_version", |h| h.feature_set_version.to_string()),
];

/// The remaining fields. Checksums come last, because they differ whenever anything else does. The
/// record count is compared after the records, because the missing record is more informative.
const FIELDS_OTHER: &[Field] = &[
    ("record_count", |h| h.record_count.to_string()),
    ("body_length", |h| h.body_length.to_string()),
    ("position", |h| h.position.to_string()),
    ("cluster_id", |h| h.cluster_id.to_string()),
    ("timeline_id", |h| h.timeline_id.to_string()),
    ("commit_index", |h| h.commit_index.to_string()),
    ("digest_index", |h| h.digest_index.to_string()),
    ("digest", |h| format!("{:016x}", h.digest)),
    ("body_checksum", |h| format!("{:02x?}", h.body_checksum.0)),
    ("previous_checksum", |h| format!("{:02x?}", h.previous_checksum.0)),
    ("header_checksum", |h| format!("{:02x?}", h.header_checksum.0)),
];

fn header_difference(a: &BatchHeader, b: &BatchHeader, fields: &[Field]) -> Option<(&'static str, (String, String))> {
    fields.iter().find_map(|(name, show)| {
        let a = show(a);
        let b = show(b);
        (a != b).then_some((*name, (a, b)))
    })
}

fn record_difference(a: &BatchView<'_>, b: &BatchView<'_>, at: Divergence) -> Option<Difference> {
    if a.body() == b.body() {
        return None;
    }
    let mut rest_a = a.body();
    let mut rest_b = b.body();
    let mut sequence = a.header.first_sequence;
    loop {
        let parsed_a = Record::parse(rest_a).ok();
        let parsed_b = Record::parse(rest_b).ok();
        let bytes = |parsed: &Option<(Record<'_>, &[u8])>, rest: &[u8]| match parsed {
            Some((record, _)) => record.bytes().to_vec(),
            None => rest.to_vec(),
        };
        let record_a = bytes(&parsed_a, rest_a);
        let record_b = bytes(&parsed_b, rest_b);
        if record_a != record_b || parsed_a.is_none() || parsed_b.is_none() {
            let kind = |parsed: &Option<(Record<'_>, &[u8])>, rest: &[u8]| match parsed {
                Some((record, _)) => fields::kind_name(record.header().kind),
                None if rest.is_empty() => "none".to_owned(),
                None => "malformed".to_owned(),
            };
            return Some(Difference::Record {
                at,
                sequence,
                byte: first_byte(&record_a, &record_b),
                kinds: (kind(&parsed_a, rest_a), kind(&parsed_b, rest_b)),
                fields: match (&parsed_a, &parsed_b) {
                    (Some((a, _)), Some((b, _))) => differing(a, b),
                    _ => Vec::new(),
                },
            });
        }
        let (Some((_, more_a)), Some((_, more_b))) = (parsed_a, parsed_b) else {
            return None;
        };
        rest_a = more_a;
        rest_b = more_b;
        sequence += 1;
    }
}

fn first_byte(a: &[u8], b: &[u8]) -> usize {
    let same = a.iter().zip(b).take_while(|(a, b)| a == b);
    same.count()
}

/// Header fields, body fields and parts that differ between two records.
fn differing(a: &Record<'_>, b: &Record<'_>) -> Vec<(String, Value, Value)> {
    // Hashes are withheld, so their text is equal even if they differ.
    let hashes = [a, b].map(|record| record.parts().find(PartTag::PASSWORD_HASH));
    let hidden = format!("+{}", fields::part_name(PartTag::PASSWORD_HASH));
    let hidden = (hashes[0] != hashes[1]).then_some(&hidden);
    let a = named(a);
    let b = named(b);
    let mut names: Vec<&String> = a.keys().collect();
    names.extend(b.keys().filter(|name| !a.contains_key(*name)));
    let value = |map: &serde_json::Map<String, Value>, name: &String| map.get(name).cloned().unwrap_or(Value::Null);
    names
        .into_iter()
        .map(|name| (name.clone(), value(&a, name), value(&b, name)))
        .filter(|(name, a, b)| a != b || Some(name) == hidden)
        .collect()
}

fn named(record: &Record<'_>) -> serde_json::Map<String, Value> {
    let header = record.header();
    let mut map = fields::object(fields::body(record).unwrap_or_default());
    let mut put = |name: &str, value: Value| map.insert(name.to_owned(), value);
    put("kind", fields::kind_name(header.kind).into());
    put("version", header.version.into());
    put("policy", fields::policy_name(header.policy).into());
    put("session", header.source.session.0.into());
    put("epoch", header.source.epoch.0.into());
    put("gateway", header.source.gateway.0.into());
    put("partition", header.partition.0.into());
    for part in record.parts() {
        let name = format!("+{}", fields::part_name(part.tag));
        map.insert(name, fields::part_value(&part));
    }
    map
}

fn padding_difference(a: &BatchView<'_>, b: &BatchView<'_>, at: Divergence) -> Option<Difference> {
    let body_end = BATCH_HEADER_LENGTH + a.header.body_length as usize;
    let byte = first_byte(a.bytes(), b.bytes());
    (byte >= body_end).then_some(Difference::Padding { at, byte })
}

impl Difference {
    fn at(&self) -> &Divergence {
        match self {
            Self::Ends { next: at, .. }
            | Self::Header { at, .. }
            | Self::Record { at, .. }
            | Self::Padding { at, .. } => at,
        }
    }

    fn kind(&self) -> &'static str {
        match self {
            Self::Ends { .. } => "ends",
            Self::Header { .. } => "header",
            Self::Record { .. } => "record",
            Self::Padding { .. } => "padding",
        }
    }

    fn sequence(&self) -> u64 {
        match self {
            Self::Record { sequence, .. } => *sequence,
            _ => self.at().sequence,
        }
    }

    fn message(&self) -> String {
        let at = self.at();
        let batch = format!("batch {} at {}", at.index, Utc(at.timestamp));
        match self {
            Self::Ends { which, how, .. } => {
                let other = if *which == 'A' { 'B' } else { 'A' };
                let sequence = at.sequence;
                let how = how.meaning();
                format!("{which} ends before sequence {sequence} ({how}); {other} continues with {batch}")
            }
            Self::Header { field, a, b, .. } => {
                format!("{batch}, sequence {}: {field} is {a} in A, {b} in B", at.sequence)
            }
            Self::Record { sequence, byte, kinds, fields, .. } => {
                let mut message = format!("{batch}: record of sequence {sequence}, byte {byte}");
                if kinds.0 == kinds.1 {
                    message += &format!(", {}", kinds.0);
                } else {
                    message += &format!(", {} in A, {} in B", kinds.0, kinds.1);
                }
                for (name, a, b) in fields.iter().filter(|(name, ..)| name != "kind") {
                    message += &format!("; {name} is {} in A, {} in B", fields::word(a), fields::word(b));
                }
                message
            }
            Self::Padding { byte, .. } => {
                format!("{batch}: byte {byte}, after its records; not part of the log")
            }
        }
    }

    fn to_json(&self) -> Value {
        let at = self.at();
        let mut object = json!({
            "kind": self.kind(),
            "index": at.index,
            "sequence": self.sequence(),
            "time": Utc(at.timestamp).to_string(),
            "time_ns": at.timestamp,
            "a": at.a.map(Location::to_json),
            "b": at.b.map(Location::to_json),
            "message": self.message(),
        });
        match self {
            Self::Ends { which, how, .. } => {
                object["ends"] = which.to_string().into();
                object["outcome"] = how.name().into();
            }
            Self::Header { field, .. } => object["field"] = (*field).into(),
            Self::Record { byte, fields, .. } => {
                object["byte"] = (*byte).into();
                let names = fields.iter().map(|(name, ..)| name.clone());
                object["fields"] = names.collect::<Vec<_>>().into();
            }
            Self::Padding { byte, .. } => object["byte"] = (*byte).into(),
        }
        object
    }
}

impl Compared {
    fn print(&self, a: &OpenedJournal, b: &OpenedJournal, out: &mut impl Write) -> Result<(), Failure> {
        row(out, "A", a.directory.display())?;
        row(out, "B", b.directory.display())?;
        let same = format!("{} batches, {} records (last sequence {})", self.batches, self.records, self.last_sequence);
        row(out, "identical", same)?;
        match &self.difference {
            None => row(out, "difference", "none")?,
            Some(difference) => {
                row(out, "difference", difference.message())?;
                let at = difference.at();
                for (name, location) in [("in A", at.a), ("in B", at.b)] {
                    if let Some(Location { segment, offset }) = location {
                        row(out, name, format!("segment {segment} offset {offset}"))?;
                    }
                }
            }
        }
        Ok(())
    }

    fn to_json(&self, a: &OpenedJournal, b: &OpenedJournal) -> Value {
        json!({
            "a": a.directory.display().to_string(),
            "b": b.directory.display().to_string(),
            "first_sequence": self.first_sequence,
            "batches": self.batches,
            "records": self.records,
            "last_sequence": self.last_sequence,
            "difference": self.difference.as_ref().map(Difference::to_json),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_config::definition::SessionDefinition;
    use lockstep_core::PasswordHash;

    #[repr(align(8))]
    struct Aligned([u8; 256]);

    #[test]
    fn a_different_password_hash_is_named_but_not_shown() {
        let [a, b] = [b"$first", b"$other"].map(|hash| {
            let session = SessionDefinition {
                password: PasswordHash::new(hash).unwrap(),
                ..SessionDefinition::new(1, 1, *b"ALICE ")
            };
            let record = session.record("test");
            let mut bytes = Aligned([0; 256]);
            bytes.0[..record.len()].copy_from_slice(&record);
            bytes
        });
        let [a, b] = [&a, &b].map(|bytes| Record::parse(&bytes.0).unwrap().0);
        let withheld = Value::from("(withheld)");
        let expected = ("+password_hash".to_owned(), withheld.clone(), withheld);
        assert_eq!(differing(&a, &b), [expected]);
        assert_eq!(differing(&a, &a), []);
    }
}
