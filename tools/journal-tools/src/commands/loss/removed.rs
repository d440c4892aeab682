//! Lists the records that are in a node's `.cut` files or in its backup, but not in its log.
//!
//! Those records may follow a gap, so they cannot be replayed: the list has requests and commands, but not their
//! responses.

use crate::print::fields;
use crate::print::output::Failure;
use crate::print::record_line::record_decimals;
use crate::print::words::{AUTOMATIC_KINDS, Names, Parties};
use crate::read::journal_dir::OpenedJournal;
use crate::replay::extent::Extent;
use crate::replay::replay;
use crate::replay::start::newest_snapshot;
use crate::scales::{order_changed_by, scale_of_record};
use lockstep_cli_common::output::counted;
use lockstep_feed::order_tracker::OrderTracker;
use lockstep_journal::archive::{
    Archive, ArchiveKind, LayeredStorage, MANIFEST_NAME, archive_location, is_archive_absent,
};
use lockstep_journal::directory::Evidence;
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::segment::segment_number;
use lockstep_journal::storage::{DirectStorage, Storage};
use lockstep_journal::{BATCH_ALIGNMENT, BATCH_HEADER_LENGTH, BLOCK_LENGTH, BatchHeader, Checksum, all_zero};
use lockstep_record::command::MassCancel;
use lockstep_record::event::NullSink;
use lockstep_record::{PartTag, Record};
use lockstep_runtime::fatal::ExitCode;
use lockstep_runtime::notation::utc::Utc;
use serde_json::json;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::io::Write;
use std::path::{Path, PathBuf};

const CUT_SUFFIX: &str = ".cut";
const OPEN_SUFFIX: &str = ".open";

/// Where batches may be that the log lacks.
#[derive(Debug)]
pub enum Source {
    Cut(PathBuf),
    Backup(PathBuf),
}

impl Source {
    /// `None` unless `path` is a `.cut` file or a backup.
    pub fn at(path: &Path) -> Option<Self> {
        if path.is_file() && path.to_string_lossy().ends_with(CUT_SUFFIX) {
            return Some(Self::Cut(path.to_owned()));
        }
        let names = DirectStorage::open(path).and_then(|directory| directory.list()).ok()?;
        let is_backup = names.iter().any(|name| name == MANIFEST_NAME || name.ends_with(OPEN_SUFFIX));
        if is_backup { Some(Self::Backup(path.to_owned())) } else { None }
    }

    /// The backup that a journal names, and its `.cut` files.
    pub fn of_node(node: &OpenedJournal) -> Result<Vec<Self>, Failure> {
        let journal = node.storage.journal();
        let backup = archive_location(journal).map_err(unreadable(&node.directory))?;
        let names = journal.list().map_err(unreadable(&node.directory))?;
        let cuts = names.iter().filter(|name| name.ends_with(CUT_SUFFIX)).map(|name| node.directory.join(name));
        Ok(backup.map(Self::Backup).into_iter().chain(cuts.map(Self::Cut)).collect())
    }

    fn path(&self) -> &Path {
        let (Self::Cut(path) | Self::Backup(path)) = self;
        path
    }

    /// The source's batches that `log` does not have, in order.
    fn missing(&self, log: &OpenedJournal) -> Result<Vec<Batch>, Failure> {
        let path = self.path();
        if matches!(self, Self::Backup(_)) {
            return missing_in_backup(path, log);
        }
        let directory = DirectStorage::at(&path.with_file_name("."));
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let bytes = directory.map(&name).map_err(unreadable(path))?;
        let mut batches = scan(&bytes, &mut Log::new(log));
        // The file of a log buffer is a ring, and has no batch at its start.
        if name.starts_with("log-buffer") {
            batches.retain(|batch| batch.header.is_some());
            batches.sort_by_key(|batch| batch.header.map(|header| header.index));
        }
        Ok(batches)
    }
}

fn unreadable<E: Display>(path: &Path) -> impl Fn(E) -> Failure {
    move |error| Failure::new(ExitCode::Io, format!("cannot read {}: {error}", path.display()))
}

fn missing_in_backup(path: &Path, log: &OpenedJournal) -> Result<Vec<Batch>, Failure> {
    let storage = DirectStorage::at(path);
    if !path.is_dir() || is_archive_absent(log.storage.journal(), &storage) {
        return Err(Failure::new(
            ExitCode::Incomplete,
            format!("{} is not there: is its disk mounted?", path.display()),
        ));
    }
    missing_in_archive(path, log)
}

/// The number of intact records at the end of the archive in `path` that `log` does not have.
pub fn count_missing_records(path: &Path, log: &OpenedJournal) -> Result<u64, Failure> {
    // A restore cannot copy a damaged batch.
    let intact = missing_in_archive(path, log)?.into_iter().filter(|batch| batch.is_intact);
    let headers = intact.filter_map(|batch| batch.header);
    Ok(headers.map(|header| u64::from(header.record_count)).sum())
}

/// Reads the segments of an archive from the last one backwards, as far as the log lacks their first batches.
fn missing_in_archive(path: &Path, log: &OpenedJournal) -> Result<Vec<Batch>, Failure> {
    let storage = DirectStorage::at(path);
    let archive = Archive::open(storage.clone()).map_err(unreadable(path))?;
    let names = storage.list().map_err(unreadable(path))?;
    let open =
        |number| names.iter().find(|name| name.strip_suffix(OPEN_SUFFIX).and_then(segment_number) == Some(number));
    let finished =
        archive.entries().iter().filter(|entry| entry.kind == ArchiveKind::Segment).map(|entry| entry.number);
    let begun = names.iter().filter_map(|name| segment_number(name.strip_suffix(OPEN_SUFFIX)?));
    let mut missing = Vec::new();
    for number in BTreeSet::from_iter(finished.chain(begun)).into_iter().rev() {
        let open_name = open(number).filter(|_| archive.entry(ArchiveKind::Segment, number).is_none());
        let bytes = match open_name {
            Some(name) => storage.map(name).map_err(unreadable(path))?,
            None => archive.content(ArchiveKind::Segment, number).map_err(unreadable(path))?,
        };
        let bytes = bytes.get(BLOCK_LENGTH as usize..).unwrap_or_default();
        let first = BatchHeader::decode(bytes).ok();
        if first.is_some_and(|first| first.cluster_id != log.meta.cluster_id) {
            return Err(Failure::new(ExitCode::CheckFailed, format!("{} belongs to another cluster", path.display())));
        }
        let mut batches = scan(bytes, &mut Log::new(log));
        if open_name.is_none() {
            // A finished segment matches its checksum in the manifest, so bytes outside its batches are not damage.
            batches.retain(|batch| batch.header.is_some());
        } else if log.is_live() {
            // The node may be appending to the segment, so a torn last batch is no sign of loss.
            batches.pop_if(|batch| !batch.is_intact);
        }
        missing.splice(..0, batches);
        if first.is_some_and(|first| Log::new(log).has(&first)) {
            break;
        }
    }
    Ok(missing)
}

/// A batch that the log does not have, or what is left of one.
struct Batch {
    /// `None` if the header is torn or damaged.
    header: Option<BatchHeader>,
    /// The bytes of the records. They are stored as words, because records are aligned.
    body: Vec<u64>,
    is_intact: bool,
}

impl Batch {
    /// The batch's records, each with its sequence if that is known. After damage, it searches for the next known
    /// record.
    fn records(&self) -> Vec<(Option<u64>, Record<'_>)> {
        let mut rest = zerocopy::IntoBytes::as_bytes(&self.body[..]);
        let mut sequence = self.header.map(|header| header.first_sequence);
        let mut records = Vec::new();
        while !rest.is_empty() {
            match Record::parse(rest) {
                Ok((record, next)) if sequence.is_some() || fields::body(&record).is_some() => {
                    records.push((sequence, record));
                    // The first sequence comes from a file, and may have any value.
                    sequence = sequence.map(|sequence| sequence.saturating_add(1));
                    rest = next;
                }
                _ => {
                    sequence = None;
                    rest = &rest[size_of::<u64>()..];
                }
            }
        }
        records
    }
}

/// Returns the batches in `bytes` that `log` lacks. `bytes` must begin where a batch should. Bytes outside any batch
/// are returned as a batch without a header, unless they are all zero.
fn scan(bytes: &[u8], log: &mut Log<'_>) -> Vec<Batch> {
    let words = |body: &[u8]| body.as_chunks().0.iter().map(|word| u64::from_ne_bytes(*word)).collect();
    let add_stray = |batches: &mut Vec<Batch>, stray: &[u8]| {
        if !all_zero(stray) {
            batches.push(Batch { header: None, body: words(stray), is_intact: false });
        }
    };
    let mut batches = Vec::new();
    // The end of the last batch that was found.
    let mut end = 0;
    for start in (0..bytes.len()).step_by(BATCH_ALIGNMENT as usize) {
        if start < end {
            continue;
        }
        let Ok(header) = BatchHeader::decode(&bytes[start..]) else { continue };
        add_stray(&mut batches, &bytes[end..start]);
        // A `.cut` file omits its trailing zeros, so it can end within a batch.
        end = bytes.len().min(start + header.length() as usize);
        if !log.has(&header) {
            let mut body = bytes[start + BATCH_HEADER_LENGTH..end].to_vec();
            body.resize(header.body_length as usize, 0);
            let is_intact = header.verify_body(&body).is_ok();
            batches.push(Batch { header: Some(header), body: words(&body), is_intact });
        }
    }
    add_stray(&mut batches, &bytes[end..]);
    batches
}

/// Looks batches up in the log. That is fast if they come in order.
struct Log<'a> {
    opened: &'a OpenedJournal,
    reader: Option<JournalReader<LayeredStorage>>,
}

impl<'a> Log<'a> {
    fn new(opened: &'a OpenedJournal) -> Self {
        Self { opened, reader: None }
    }

    fn has(&mut self, header: &BatchHeader) -> bool {
        self.checksum_of(header.index) == Some(header.header_checksum)
    }

    /// The header checksum of the log's batch `index`. `None` if the log lacks that batch, or cannot be read there.
    fn checksum_of(&mut self, index: u64) -> Option<Checksum> {
        if self.reader.as_ref().is_none_or(|reader| reader.tail().index >= index) {
            self.reader = self.opened.reader(ReadOptions::ALL).seek_index(index).ok();
        }
        let reader = self.reader.as_mut()?;
        loop {
            let Ok(Some(batch)) = reader.next_batch() else { return None };
            if batch.header.index == index {
                return Some(batch.header.header_checksum);
            }
            if batch.header.index > index {
                return None;
            }
        }
    }
}

#[derive(Default)]
struct Totals {
    records: u64,
    committed: u64,
    commands: u64,
    /// Batches of which some records may be unreadable.
    incomplete: u64,
}

/// Prints the records of `sources` that `log` does not have, or only those of one firm.
pub fn list(
    log: &OpenedJournal,
    sources: &[Source],
    firm: Option<&str>,
    json: bool,
    out: &mut impl Write,
) -> Result<(), Failure> {
    let mut printer = None;
    let mut seen = BTreeSet::new();
    let mut totals = Totals::default();
    let mut failure = None;
    for source in sources {
        let mut batches = match source.missing(log) {
            Ok(batches) => batches,
            Err(error) => {
                // The other sources may still have what the operator is looking for.
                failure = Some(error);
                continue;
            }
        };
        // An intact batch is listed once. Damaged copies may differ, so each of them is listed.
        batches.retain(|batch| match batch.header {
            Some(header) if batch.is_intact => seen.insert(header.header_checksum.0),
            _ => true,
        });
        if !batches.is_empty() {
            let printer = printer.get_or_insert_with(|| Printer::new(log, firm, json));
            printer.print(source, &batches, &mut totals, out)?;
        }
    }
    if let Some(failure) = failure {
        return Err(failure);
    }
    print_totals(log, sources, &totals, firm, json, out)
}

fn print_totals(
    log: &OpenedJournal,
    sources: &[Source],
    &Totals { records, committed, commands, incomplete }: &Totals,
    firm: Option<&str>,
    json: bool,
    out: &mut impl Write,
) -> Result<(), Failure> {
    let stored = log.hard_state.as_ref().map(|load| load.state).unwrap_or_default();
    let has_known_loss = stored.loss_term != 0 || stored.evidence() != Evidence::default();
    if json {
        let total = json!({
            "type": "total",
            "records": records,
            "committed": committed,
            "incomplete": incomplete,
            "possible_data_loss": has_known_loss,
        });
        return Ok(writeln!(out, "{total}")?);
    }
    if records + incomplete == 0 {
        let cuts = sources.iter().filter(|source| matches!(source, Source::Cut(_))).count();
        let backup = if sources.len() > cuts { "a backup" } else { "no backup" };
        let whose = if firm.is_some() { " of this firm" } else { "" };
        let cuts = counted(cuts as u64, "`.cut` file");
        writeln!(out, "Searched {cuts} and {backup}: they have no record{whose} that the log lacks.")?;
    } else {
        let at_least = if incomplete > 0 { "at least " } else { "" };
        let lacking = counted(records, "record");
        writeln!(out, "The log lacks {at_least}{lacking}. These files show that {committed} were committed.")?;
    }
    if records > committed || incomplete > 0 {
        writeln!(
            out,
            "No client was answered for an `uncertain` record, unless the node reported possible data loss then: power losses and \
             failovers cut such records routinely. A `damaged` record may have wrong values."
        )?;
    }
    if commands > 0 {
        writeln!(
            out,
            "A command with `outcome unknown` MAY HAVE BEEN REFUSED. Repeat a transfer only if you know that it was applied. To list \
             only the applied commands of a backup, restore it into an empty directory, and give that to this command, with --new."
        )?;
    }
    if has_known_loss {
        writeln!(
            out,
            "THIS NODE HAS SEEN POSSIBLE DATA LOSS, now or earlier. Records that a disk has dropped may have no copy, and cannot be \
             listed: have the participants reconcile."
        )?;
    }
    if stored.membership.is_cluster() {
        writeln!(
            out,
            "To list what this log has and its cluster has lost, add --new with the leader's data directory."
        )?;
    }
    Ok(())
}

/// Whether the record is one that an operator might repeat.
fn is_command(record: &Record<'_>) -> bool {
    record.parts().find(PartTag::OPERATOR).is_some() && !AUTOMATIC_KINDS.contains(&record.header().kind)
}

struct Printer<'a> {
    names: Names,
    tracker: OrderTracker,
    firm: Option<&'a str>,
    json: bool,
}

impl<'a> Printer<'a> {
    /// Takes names and scales from the last state that `log` yields. Without one, ids are printed.
    fn new(log: &OpenedJournal, firm: Option<&'a str>, json: bool) -> Self {
        let mut printer = Self { names: Names::default(), tracker: OrderTracker::default(), firm, json };
        let mut extent = Extent::default();
        extent.from_snapshot = newest_snapshot(log, &extent, |_| true);
        if let Ok((replayed, _)) = replay(log, &extent, NullSink) {
            printer.names.begin(&replayed.machine);
            printer.tracker.begin(&replayed.machine);
        }
        printer
    }

    /// Prints the records of one source's batches, and adds them to `totals`.
    fn print(
        &self,
        source: &Source,
        batches: &[Batch],
        totals: &mut Totals,
        out: &mut impl Write,
    ) -> Result<(), Failure> {
        let commit_index = match source {
            // A backup has only committed batches.
            Source::Backup(_) => u64::MAX,
            Source::Cut(_) => batches.iter().filter_map(|it| Some(it.header?.commit_index)).max().unwrap_or(0),
        };
        if !self.json {
            writeln!(out, "{}:", source.path().display())?;
        }
        for batch in batches {
            let is_committed = batch.header.is_some_and(|header| header.index <= commit_index);
            let mut count = 0;
            for (sequence, record) in batch.records() {
                count += 1;
                if self.firm.is_none_or(|only| self.parties(&record).include(only)) {
                    totals.records += 1;
                    if is_committed {
                        totals.committed += 1;
                    }
                    if is_command(&record) {
                        totals.commands += 1;
                    }
                    writeln!(out, "{}", self.line(source, batch, sequence, &record, is_committed))?;
                }
            }
            let warning = match batch.header {
                None => "a batch has no valid header, so more records may be missing".to_owned(),
                Some(header) if count < u64::from(header.record_count) => {
                    let unreadable = u64::from(header.record_count) - count;
                    format!("{} of a batch cannot be read", counted(unreadable, "record"))
                }
                Some(_) => continue,
            };
            totals.incomplete += 1;
            if !self.json {
                writeln!(out, "  {warning}")?;
            }
        }
        Ok(())
    }

    /// The customer of a cancel or a replace is known only while its order is open in the log.
    fn parties(&self, record: &Record<'_>) -> Parties {
        let customer = if let Some(order) = order_changed_by(record) {
            self.tracker.get(&order).map(|order| order.firm)
        } else if let Some(cancel) = record.body::<MassCancel>() {
            Some(cancel.firm)
        } else {
            record.parts().find(PartTag::FIRM).and_then(|part| part.alpha())
        };
        let (firm, _) = self.names.participant(record.header().source.session.0);
        Parties::new(firm, customer.map(|code| fields::trimmed(&code)).unwrap_or_default())
    }

    fn line(
        &self,
        source: &Source,
        batch: &Batch,
        sequence: Option<u64>,
        record: &Record<'_>,
        is_committed: bool,
    ) -> String {
        let scale = scale_of_record(record, &self.tracker);
        let session = record.header().source.session.0;
        let (firm, user) = self.names.participant(session);
        let time = batch.header.map(|header| Utc(header.timestamp).to_string());
        if self.json {
            let object = json!({
                "type": "record",
                "source": source.path().to_string_lossy(),
                "sequence": sequence,
                "time": time,
                "kind": fields::kind_name(record.header().kind),
                "session": session,
                "user": user,
                "firm": self.parties(record).owner(),
                "fields": fields::body(record).map(fields::object),
                "decimal": record_decimals(record, scale),
                "committed": is_committed,
                "intact": batch.is_intact,
            });
            return object.to_string();
        }
        let mut line = format!("  {} ", time.as_deref().unwrap_or("at an unknown time"));
        if !user.is_empty() {
            line += &format!("firm {firm}, session {user}: ");
        }
        line += &self.names.command(record, scale, &[]);
        line += &self.parties(record).suffix();
        if let Some(sequence) = sequence {
            line += &format!(" (sequence {sequence})");
        }
        if is_command(record) {
            line += " [outcome unknown]";
        }
        if !is_committed {
            line += " [uncertain]";
        }
        if !batch.is_intact {
            line += " [damaged]";
        }
        line
    }
}
