//! `lockstep journal inspect`: shows the identity and the content of a journal.

use crate::arguments::JournalArguments;
use crate::filter::{Filter, FilterArguments};
use crate::print::fields::kind_name;
use crate::print::output::{Failure, row};
use crate::print::record_line::RecordLine;
use crate::read::finding::Finding;
use crate::read::journal_dir::{ArchiveArguments, OpenedJournal};
use crate::read::log_end::{self, LogEnd};
use crate::read::progress::Progress;
use crate::read::segment_table::SegmentRow;
use crate::read::walk::{Break, Location, SegmentFile, Visitor, walk};
use crate::scales::RecordScales;
use clap::{Args, ValueEnum};
use lockstep_journal::segment::SegmentSource;
use lockstep_journal::{BatchView, LogPosition};
use lockstep_record::{Kind, Record};
use lockstep_runtime::notation::utc::Utc;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::io::Write;

/// Maximum number of breaks listed in the summary. The rest are only counted.
const BREAKS_MAX: usize = 1000;

#[derive(Args)]
pub struct InspectArguments {
    #[command(flatten)]
    journal: JournalArguments,
    /// Print JSON: one object for the summary, or one per line for records
    #[arg(long)]
    json: bool,
    /// What to print
    #[arg(long, value_name = "WHAT", default_value = "summary")]
    show: View,
    /// Print at most this many records
    #[arg(long, value_name = "N")]
    limit: Option<u64>,
    #[command(flatten)]
    filter: FilterArguments,
    #[command(flatten)]
    archive: ArchiveArguments,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum View {
    /// Identity, segments and the number of records of each kind
    Summary,
    /// The records, one per line
    Records,
}

impl InspectArguments {
    fn shows_records(&self) -> bool {
        self.show == View::Records
    }
}

pub fn run(arguments: &InspectArguments, out: &mut impl Write) -> Result<(), Failure> {
    // The summary describes the directory, but a list of records needs the whole log.
    let of_log = arguments.shows_records() || arguments.filter.is_set();
    let opened = if of_log || arguments.archive.is_named() {
        arguments.journal.open_with_archive(&arguments.archive)?
    } else {
        arguments.journal.open()?
    };
    inspect(arguments, &opened, out)?;
    let first = opened.first_sequence();
    if of_log && first > 1 && !arguments.filter.begins_at(first) {
        out.flush()?;
        return Err(opened.incomplete("records are shown only", first).into());
    }
    Ok(())
}

fn inspect(arguments: &InspectArguments, opened: &OpenedJournal, out: &mut impl Write) -> Result<(), Failure> {
    let mut inspection = Inspection::new(opened, arguments, out);
    let first = arguments.shows_records().then(|| first_segment(opened, &arguments.filter));
    let until = opened.is_live().then(|| opened.usable_log_buffer());
    let until = until.flatten().map(|buffer| buffer.durable_position);
    let end = walk(opened, first.flatten().or(opened.trimmed_to()), until, &mut inspection)?;
    if !inspection.wants_more() {
        return Ok(());
    }
    let committed_index = log_end::committed_index(opened)?;
    if inspection.breaks_seen == 0 {
        let log_end = log_end::classify(opened, &end.tail, committed_index)?;
        inspection.in_log_buffer = true;
        let last = log_end.tail.index;
        log_end::for_each_batch(opened, end.tail, last, |batch| inspection.records_of(batch, false))?;
        return inspection.conclude(&log_end);
    }
    let log_end = log_end::classify(opened, &end.intact_tail, committed_index)?;
    inspection.conclude(&log_end)
}

/// The last segment whose first batch is not after the selected records.
fn first_segment(opened: &OpenedJournal, filter: &FilterArguments) -> Option<u64> {
    let data_length = opened.meta.segment_data_length;
    let mut source = SegmentSource::new(opened.storage.clone(), data_length);
    for number in opened.segments.iter().rev() {
        let begin = LogPosition(number.checked_mul(data_length)?);
        let bytes = source.log(begin).ok()?;
        if let Ok(batch) = BatchView::verified(bytes, begin)
            && filter.may_begin_at(&batch.header)?
        {
            return Some(*number);
        }
    }
    None
}

struct Inspection<'a, W: Write> {
    opened: &'a OpenedJournal,
    arguments: &'a InspectArguments,
    filter: Filter<'a>,
    scales: RecordScales<'a>,
    out: &'a mut W,
    segments: Vec<SegmentRow>,
    missing: Vec<(u64, u64)>,
    breaks: Vec<Break>,
    breaks_seen: u64,
    batches: u64,
    records: u64,
    bytes: u64,
    matched: u64,
    /// Number of selected records of each kind.
    kinds: BTreeMap<Kind, u64>,
    printed: u64,
    past: bool,
    in_log_buffer: bool,
    log_buffer_batches: u64,
    progress: Progress,
}

impl<'a, W: Write> Inspection<'a, W> {
    fn new(opened: &'a OpenedJournal, arguments: &'a InspectArguments, out: &'a mut W) -> Self {
        Self {
            opened,
            arguments,
            filter: Filter::new(&arguments.filter),
            scales: RecordScales::new(opened),
            out,
            segments: Vec::new(),
            missing: Vec::new(),
            breaks: Vec::new(),
            breaks_seen: 0,
            batches: 0,
            records: 0,
            bytes: 0,
            matched: 0,
            kinds: BTreeMap::new(),
            printed: 0,
            past: false,
            in_log_buffer: false,
            log_buffer_batches: 0,
            progress: Progress::of_log("reading", opened),
        }
    }

    fn records_of(&mut self, batch: &BatchView<'_>, after_break: bool) -> Result<(), Failure> {
        self.batches += 1;
        self.records += u64::from(batch.header.record_count);
        self.bytes += batch.bytes().len() as u64;
        self.log_buffer_batches += u64::from(self.in_log_buffer);
        self.past = self.arguments.shows_records() && self.arguments.filter.is_past(&batch.header);
        let mut rest = batch.body();
        for number in 0..batch.header.record_count {
            // The rest of the batch after a malformed record cannot be read. `verify` reports the location.
            let Ok((record, after)) = Record::parse(rest) else {
                break;
            };
            rest = after;
            let sequence = batch.header.first_sequence + u64::from(number);
            if self.filter.wants(&batch.header, sequence, &record)? {
                self.matched += 1;
                *self.kinds.entry(record.header().kind).or_default() += 1;
                self.print_record(RecordLine {
                    batch: &batch.header,
                    sequence,
                    record: &record,
                    scale: None,
                    after_break,
                    log_buffer: self.in_log_buffer,
                })?;
            }
        }
        Ok(())
    }

    fn print_record(&mut self, mut line: RecordLine<'_>) -> Result<(), Failure> {
        let more = self.arguments.limit.is_none_or(|limit| self.printed < limit);
        if !self.arguments.shows_records() || !more {
            return Ok(());
        }
        if self.printed == 0 {
            self.progress.finish();
        }
        self.printed += 1;
        line.scale = self.scales.of(line.batch, line.sequence, line.record);
        if self.arguments.json {
            writeln!(self.out, "{}", line.to_json())?;
        } else {
            writeln!(self.out, "{}", line.to_text())?;
        }
        Ok(())
    }

    fn conclude(&mut self, log_end: &LogEnd) -> Result<(), Failure> {
        self.progress.finish();
        self.filter.require_known_users()?;
        if self.arguments.shows_records() {
            return Ok(());
        }
        if self.arguments.json {
            let object = self.to_json(log_end);
            writeln!(self.out, "{object}")?;
            return Ok(());
        }
        self.print_identity(log_end)?;
        self.print_log_buffer()?;
        self.print_segments()?;
        self.print_counts()?;
        let findings: Vec<Finding> = self.findings(log_end).cloned().collect();
        for finding in findings {
            writeln!(self.out, "{finding}")?;
        }
        for found in &self.breaks {
            writeln!(
                self.out,
                "break: segment {} offset {} batch {} sequence {}: {}",
                found.segment,
                found.offset,
                found.tail.index + 1,
                found.tail.next_sequence,
                found.reason
            )?;
        }
        Ok(())
    }

    fn findings<'b>(&'b self, log_end: &'b LogEnd) -> impl Iterator<Item = &'b Finding> {
        self.opened.findings.iter().chain(&log_end.findings)
    }

    fn print_identity(&mut self, log_end: &LogEnd) -> Result<(), Failure> {
        let meta = &self.opened.meta;
        let out = &mut self.out;
        row(out, "journal", self.opened.directory.display())?;
        row(out, "cluster id", meta.cluster_id)?;
        row(out, "journal id", meta.journal_id)?;
        row(out, "timeline_id", meta.timeline_id)?;
        row(out, "format version", lockstep_journal::FORMAT_VERSION)?;
        row(out, "created", Utc(meta.created))?;
        row(out, "segment bytes", meta.segment_data_length)?;
        if let Some(process) = self.opened.holder {
            row(out, "held by process", process)?;
        }
        if let Some(load) = &self.opened.hard_state {
            let state = &load.state;
            let text = format!(
                "generation {} term {} vote {} commit index {}",
                load.generation, state.term, state.vote, state.commit_index
            );
            row(out, "hard state", text)?;
            if state.stopped_index != 0 {
                let text = format!("complete up to batch {}", state.stopped_index);
                row(out, "stopped cleanly", text)?;
            }
            if state.owed_index != 0 || state.has_truncated_tail {
                let text = "this node is restricted until it has caught up";
                row(out, "may have lost batches", text)?;
            }
            if load.is_copy {
                row(out, "copy", "the directory was copied or moved here since it was last used")?;
            }
        }
        row(out, "log", log_end.outcome.meaning())?;
        let last = log_end.tail.next_sequence - 1;
        let end = format!("index {} sequence {last} term {}", log_end.tail.index, log_end.tail.term);
        row(out, "ends at", end)?;
        Ok(())
    }

    fn print_log_buffer(&mut self) -> Result<(), Failure> {
        let out = &mut self.out;
        let Some(buffer) = &self.opened.log_buffer else {
            row(out, "log buffer", "none")?;
            return Ok(());
        };
        row(out, "log buffer", buffer.path.display())?;
        let identity = &buffer.identity;
        let ids = format!("id {} boot {} process {}", identity.log_buffer_id, identity.boot_id, identity.process);
        row(out, "", ids)?;
        let positions = format!(
            "base {} durable {} committed {} published {} (index {})",
            identity.base_position,
            buffer.durable_position,
            buffer.commit_position,
            buffer.published_position,
            buffer.published_index
        );
        row(out, "", positions)?;
        if let Some(reason) = &self.opened.log_buffer_ignored {
            row(out, "", format!("ignored: {reason}"))?;
        }
        Ok(())
    }

    fn print_segments(&mut self) -> Result<(), Failure> {
        write!(self.out, "\n{}", SegmentRow::table(&self.segments))?;
        for (from, to) in &self.missing {
            writeln!(self.out, "missing: segments {from} to {}", to - 1)?;
        }
        writeln!(self.out)?;
        Ok(())
    }

    fn print_counts(&mut self) -> Result<(), Failure> {
        let out = &mut self.out;
        row(out, "batches", self.batches)?;
        row(out, "records", self.records)?;
        row(out, "bytes", self.bytes)?;
        if self.log_buffer_batches > 0 {
            row(out, "only in log buffer", format!("{} batches", self.log_buffer_batches))?;
        }
        if self.arguments.filter.is_set() {
            row(out, "matching records", self.matched)?;
        }
        for (kind, count) in &self.kinds {
            row(out, &format!("  {}", kind_name(*kind)), count)?;
        }
        Ok(())
    }

    fn to_json(&self, log_end: &LogEnd) -> Value {
        let meta = &self.opened.meta;
        let kinds: Map<String, Value> =
            self.kinds.iter().map(|(kind, count)| (kind_name(*kind), (*count).into())).collect();
        let breaks = self.breaks.iter().map(|found| {
            json!({
                "segment": found.segment,
                "offset": found.offset,
                "index": found.tail.index + 1,
                "sequence": found.tail.next_sequence,
                "reason": found.reason.to_string(),
                "resumed_index": found.resumed.map(|header| header.index),
            })
        });
        json!({
            "journal": self.opened.directory.display().to_string(),
            "cluster_id": meta.cluster_id.to_string(),
            "journal_id": meta.journal_id.to_string(),
            "timeline_id": meta.timeline_id.to_string(),
            "format_version": lockstep_journal::FORMAT_VERSION,
            "created_ns": meta.created,
            "segment_data_length": meta.segment_data_length,
            "holder": self.opened.holder,
            "hard_state": self.hard_state_json(),
            "log_buffer": self.log_buffer_json(),
            "segments": self.segments.iter().map(SegmentRow::to_json).collect::<Vec<_>>(),
            "missing_segments": self.missing.iter().map(|(from, to)| json!([from, to - 1])).collect::<Vec<_>>(),
            "outcome": log_end.outcome.name(),
            "last_index": log_end.tail.index,
            "last_sequence": log_end.tail.next_sequence - 1,
            "last_term": log_end.tail.term,
            "batches": self.batches,
            "records": self.records,
            "bytes": self.bytes,
            "log_buffer_batches": self.log_buffer_batches,
            "matched": self.matched,
            "kinds": kinds,
            "breaks": breaks.collect::<Vec<_>>(),
            "breaks_total": self.breaks_seen,
            "findings": self.findings(log_end).map(Finding::to_json).collect::<Vec<_>>(),
        })
    }

    fn hard_state_json(&self) -> Value {
        let Some(load) = &self.opened.hard_state else {
            return Value::Null;
        };
        json!({
            "generation": load.generation,
            "term": load.state.term,
            "vote": load.state.vote,
            "commit_index": load.state.commit_index,
            "stopped_index": load.state.stopped_index,
            "owed_index": load.state.owed_index,
            "has_truncated_tail": load.state.has_truncated_tail,
            "log_buffer_id": load.state.log_buffer_id.to_string(),
            "boot_id": load.state.boot_id.to_string(),
            "is_copy": load.is_copy,
            "slot_damaged": load.slot_damaged.map(|error| error.to_string()),
        })
    }

    fn log_buffer_json(&self) -> Value {
        let Some(buffer) = &self.opened.log_buffer else {
            return Value::Null;
        };
        let identity = &buffer.identity;
        json!({
            "path": buffer.path.display().to_string(),
            "log_buffer_id": identity.log_buffer_id.to_string(),
            "journal_id": identity.journal_id.to_string(),
            "boot_id": identity.boot_id.to_string(),
            "process": identity.process,
            "ring_length": identity.ring_length,
            "base_position": identity.base_position.0,
            "published_position": buffer.published_position.0,
            "published_index": buffer.published_index,
            "durable_position": buffer.durable_position.0,
            "commit_position": buffer.commit_position.0,
            "commit_index": buffer.commit_index,
            "freed_position": buffer.freed_position.0,
            "consumers": buffer.consumers.iter().map(|position| position.0).collect::<Vec<_>>(),
            "ignored": self.opened.log_buffer_ignored,
        })
    }
}

impl<W: Write> Visitor for Inspection<'_, W> {
    fn segment(&mut self, file: &SegmentFile) -> Result<(), Failure> {
        self.segments.push(SegmentRow::new(file, &self.opened.meta));
        Ok(())
    }

    fn segment_end(&mut self, number: u64, used: u64) -> Result<(), Failure> {
        if let Some(row) = self.segments.last_mut() {
            row.end(used);
        }
        let end = (number + 1).saturating_mul(self.opened.meta.segment_data_length);
        self.progress.reach(end);
        Ok(())
    }

    fn missing(&mut self, from: u64, to: u64) -> Result<(), Failure> {
        self.missing.push((from, to));
        Ok(())
    }

    fn batch(&mut self, batch: &BatchView<'_>, location: &Location) -> Result<(), Failure> {
        if let Some(row) = self.segments.last_mut() {
            row.add(&batch.header);
        }
        self.records_of(batch, location.after_break)
    }

    fn broken(&mut self, found: &Break) -> Result<(), Failure> {
        self.breaks_seen += 1;
        if self.breaks.len() < BREAKS_MAX {
            self.breaks.push(*found);
        }
        Ok(())
    }

    fn wants_more(&self) -> bool {
        let limited = self.arguments.shows_records() && self.arguments.limit.is_some_and(|limit| self.printed >= limit);
        !limited && !self.past
    }
}
