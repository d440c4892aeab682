//! `lockstep journal repair`: repairs a log that recovery rejects and that needs an operator's
//! decision.
//!
//! `--cut-at SEQ` truncates the log. It keeps a copy of every removed byte, and never removes
//! batches covered by a snapshot or by the clean stop of a single node. `--take-log-buffer` adopts
//! a log buffer that belongs to another directory.

use crate::arguments::JournalArguments;
use crate::print::output::{Failure, row, storage_failure};
use crate::read::journal_dir::{self, OpenedJournal};
use crate::read::log_end;
use crate::read::walk::{Location, Visitor, walk};
use clap::Args;
use lockstep_cli_common::prompt::confirm_effect;
use lockstep_journal::directory::{AcknowledgementPolicy, JournalDirectory, OpenOptions};
use lockstep_journal::journal::take_log_buffer;
use lockstep_journal::log_buffer::ObservedLogBuffer;
use lockstep_journal::reader::{EndReason, JournalReader, ReadOptions};
use lockstep_journal::recovery::{CutError, cut_at};
use lockstep_journal::storage::{DirectStorage, StorageError};
use lockstep_journal::{BLOCK_LENGTH, BatchView, LogTail};
use lockstep_pipeline::journal::{directory_fatal, read_fatal, storage_code};
use lockstep_runtime::fatal::ExitCode;
use lockstep_runtime::notation::utc::Utc;
use serde_json::{Value, json};
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

#[derive(Args)]
pub struct RepairArguments {
    #[command(flatten)]
    journal: JournalArguments,
    /// First sequence number to discard; it must begin a batch. Acknowledged records are discarded too, so this is a
    /// last resort: a normal start repairs the log from the archive and from peers without loss
    #[arg(long, value_name = "SEQ", required_unless_present = "take_log_buffer")]
    cut_at: Option<u64>,
    /// Let the next start recover the last run's log buffer, after a crashed journal was moved to another file system
    #[arg(long, conflicts_with_all = ["cut_at", "dry_run"])]
    take_log_buffer: bool,
    /// Only report what would be truncated
    #[arg(long)]
    dry_run: bool,
    /// Do not ask before truncating
    #[arg(long)]
    yes: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

pub fn run(arguments: &RepairArguments, out: &mut impl Write) -> Result<(), Failure> {
    let directory = arguments.journal.directory.path_to_modify()?;
    let Some(sequence) = arguments.cut_at else {
        return take(arguments, &directory, out);
    };
    let opened = journal_dir::open(&directory, arguments.journal.log_buffer.as_deref())?;
    let options = OpenOptions { policy: AcknowledgementPolicy::Local, allow_volatile: true };
    // Hold the lock throughout, so that no node can start meanwhile. A dry run needs no lock.
    let held = if arguments.dry_run {
        None
    } else {
        let held = JournalDirectory::open(opened.storage.clone(), options);
        Some(held.map_err(|error| directory_fatal(&error))?)
    };
    let tail = tail_before(&opened, sequence)?;
    let discarded = scan_discarded(&opened, &tail)?;
    check_truncation(sequence, &tail, &discarded)?;
    if !arguments.dry_run && !arguments.yes {
        confirm_effect(&format!("it discards {}. {}", discarded.describe(), lossless_remedy(&opened)))?;
    }
    let mut report = Report { tail, discarded, cut_file: None, log_buffer_copy: None, done: !arguments.dry_run };
    if !arguments.dry_run {
        cut(&opened, &tail, &mut report)?;
    }
    drop(held);
    report.print(arguments, &opened, out)
}

fn take(arguments: &RepairArguments, directory: &Path, out: &mut impl Write) -> Result<(), Failure> {
    let path = journal_dir::locate(directory)?;
    let failed = |error: StorageError| storage_failure(&error);
    let options = OpenOptions { policy: AcknowledgementPolicy::Local, allow_volatile: true };
    let storage = DirectStorage::open(&path).map_err(failed)?;
    let held = JournalDirectory::open(storage, options).map_err(|error| directory_fatal(&error))?;
    let taken = take_log_buffer(&held, arguments.journal.log_buffer.as_deref());
    let taken = taken.map_err(|error| Failure::new(ExitCode::CheckFailed, error.to_string()))?;
    if arguments.json {
        let journal = path.display().to_string();
        let log_buffer = taken.display().to_string();
        writeln!(out, "{}", json!({"journal": journal, "log_buffer": log_buffer}))?;
        return Ok(());
    }
    row(out, "journal", path.display())?;
    row(out, "log buffer", taken.display())?;
    row(out, "next", "start the node; it recovers the log buffer")?;
    Ok(())
}

/// The end of the log if its next record were `sequence`: the end of the last batch before it, which may be empty.
fn tail_before(opened: &OpenedJournal, sequence: u64) -> Result<LogTail, Failure> {
    let refuse = |message: String| Failure::new(ExitCode::CheckFailed, message);
    let options = ReadOptions { from: opened.first_tail(), ..ReadOptions::ALL };
    let mut reader = JournalReader::new(opened.storage.clone(), &opened.meta, options);
    loop {
        let tail = *reader.tail();
        let next = reader.peek().map_err(|error| read_fatal(&error))?;
        let Some(header) = next else {
            if tail.next_sequence == sequence {
                return Ok(tail);
            }
            let reason = reader.end_reason().unwrap_or(EndReason::Zeros);
            let message = format!(
                "the segments can be read only up to sequence {} ({reason}), so the log cannot be truncated at {sequence}",
                tail.next_sequence - 1
            );
            return Err(refuse(message));
        };
        if header.next_sequence() > sequence {
            if tail.next_sequence == sequence {
                return Ok(tail);
            }
            let message = format!(
                "sequence {sequence} is in the middle of a batch, {} to {}: use {0} or {}",
                header.first_sequence,
                header.next_sequence() - 1,
                header.next_sequence()
            );
            return Err(refuse(message));
        }
        reader.next_batch().map_err(|error| read_fatal(&error))?;
    }
}

/// What the truncation would discard.
#[derive(Clone, Copy, Debug, Default)]
struct Discarded {
    /// Number of complete batches and of their records, and the last sequence.
    batches: u64,
    records: u64,
    last_sequence: u64,
    last_timestamp: u64,
    /// The index at which a single node stopped cleanly, if the truncation would remove it.
    stopped_index: Option<u64>,
    /// Highest index of a snapshot.
    snapshot: Option<u64>,
    /// True if there are also damaged batches, or other non-zero bytes.
    broken: bool,
    /// True if the hard state or the log buffer shows that the log was longer. Its end may be gone without a trace.
    was_longer: bool,
}

impl Discarded {
    fn describe(&self) -> String {
        let complete = match self.batches {
            0 => "no complete batch".to_owned(),
            count => format!(
                "{count} complete batches, {} records, up to sequence {} at {}",
                self.records,
                self.last_sequence,
                Utc(self.last_timestamp)
            ),
        };
        let unknown =
            if self.broken || self.batches == 0 { ", and an UNKNOWN number of unreadable records" } else { "" };
        format!("{complete}{unknown}; they may have been acknowledged")
    }
}

/// What to try before a truncation.
fn lossless_remedy(opened: &OpenedJournal) -> String {
    let peers = if has_peers(opened) { " and its peers" } else { "" };
    format!(
        "First start the node{peers}: it repairs damage without loss if an archive, a continuous backup or a peer has an intact copy"
    )
}

struct DiscardScan {
    tail: LogTail,
    discarded: Discarded,
}

impl Visitor for DiscardScan {
    fn batch(&mut self, batch: &BatchView<'_>, _: &Location) -> Result<(), Failure> {
        let header = &batch.header;
        if header.index <= self.tail.index {
            return Ok(());
        }
        let discarded = &mut self.discarded;
        discarded.batches += 1;
        discarded.records += u64::from(header.record_count);
        discarded.last_sequence = header.next_sequence() - 1;
        discarded.last_timestamp = header.timestamp;
        Ok(())
    }

    fn broken(&mut self, _: &crate::read::walk::Break) -> Result<(), Failure> {
        self.discarded.broken = true;
        Ok(())
    }
}

fn has_peers(opened: &OpenedJournal) -> bool {
    let stored = opened.hard_state.as_ref();
    stored.is_some_and(|load| !load.state.is_only_copy())
}

fn was_longer(opened: &OpenedJournal, tail: &LogTail) -> bool {
    let stored = opened.hard_state.as_ref().map(|load| &load.state);
    stored.is_some_and(|state| state.commit_index.max(state.stopped_index) > tail.index)
        || opened
            .usable_log_buffer()
            .is_some_and(|buffer| buffer.commit_index > tail.index || buffer.durable_position > tail.position)
}

fn scan_discarded(opened: &OpenedJournal, tail: &LogTail) -> Result<Discarded, Failure> {
    // A replica gets the batches back from its peers, and its vote is restricted until then (decision 0056).
    let single_node = opened.hard_state.as_ref().filter(|_| !has_peers(opened));
    let stopped_index = single_node.map(|load| load.state.stopped_index);
    let mut scan = DiscardScan {
        tail: *tail,
        discarded: Discarded {
            snapshot: opened.newest_snapshot().map(|info| info.tail.index),
            stopped_index: stopped_index.filter(|index| *index > tail.index),
            was_longer: was_longer(opened, tail),
            ..Discarded::default()
        },
    };
    let end = walk(opened, opened.trimmed_to(), None, &mut scan)?;
    // Batches that are only in the log buffer are lost, too.
    log_end::for_each_batch(opened, end.intact_tail, u64::MAX, |batch| {
        if batch.header.index <= end.tail.index {
            return Ok(());
        }
        scan.batch(batch, &Location::IN_LOG_BUFFER)
    })?;
    Ok(scan.discarded)
}

fn check_truncation(sequence: u64, tail: &LogTail, discarded: &Discarded) -> Result<(), Failure> {
    let index = tail.index;
    let message = if let Some(covered) = discarded.stopped_index {
        format!(
            "the last run stopped cleanly, with a log that was complete up to batch {covered}; only {index} batches \
             would remain: start the node, which repairs what it can, or restore the damaged segment from a copy"
        )
    } else if let Some(covered) = discarded.snapshot.filter(|covered| *covered > index) {
        format!(
            "a snapshot covers batch {covered}; only {index} batches would remain: start the node, which repairs what it can, or restore the damaged segment from a copy"
        )
    } else if discarded.batches == 0 && !discarded.broken && !discarded.was_longer {
        format!("the log ends before sequence {sequence}: there is nothing to truncate")
    } else {
        return Ok(());
    };
    Err(Failure::new(ExitCode::CheckFailed, message))
}

fn cut(opened: &OpenedJournal, tail: &LogTail, report: &mut Report) -> Result<(), Failure> {
    // Copy and remove the log buffer too, because recovery would restore the truncated batches from
    // it.
    if let Some(buffer) = opened.usable_log_buffer() {
        report.log_buffer_copy = Some(keep_log_buffer(&opened.directory, buffer)?);
    }
    let witness_index = report.discarded.snapshot.unwrap_or(0);
    let name = cut_at(&opened.storage, &opened.meta, &opened.first_tail(), tail.position, witness_index);
    report.cut_file = name.map_err(|error| cut_failure(&error))?;
    if let Some(buffer) = opened.usable_log_buffer() {
        let removed = fs::remove_file(&buffer.path);
        removed.map_err(|error| io_failure(&buffer.path, &error))?;
    }
    Ok(())
}

fn keep_log_buffer(directory: &Path, buffer: &ObservedLogBuffer) -> Result<PathBuf, Failure> {
    let name = format!("log-buffer-{}.cut", buffer.identity.log_buffer_id);
    let path = directory.join(name);
    fs::copy(&buffer.path, &path).map_err(|error| io_failure(&path, &error))?;
    let file = fs::File::open(&path).and_then(|file| file.sync_all());
    file.map_err(|error| io_failure(&path, &error))?;
    Ok(path)
}

fn io_failure(path: &Path, error: &std::io::Error) -> Failure {
    let code = match error.kind() {
        std::io::ErrorKind::StorageFull => ExitCode::DiskFull,
        _ => ExitCode::Io,
    };
    Failure::new(code, format!("{}: {error}", path.display()))
}

pub(super) fn cut_failure(error: &CutError) -> Failure {
    let code = match error {
        CutError::NotABoundary { .. } | CutError::Proven { .. } => ExitCode::CheckFailed,
        CutError::NotKept => ExitCode::DiskFull,
        CutError::HardState(_) => ExitCode::JournalDamaged,
        CutError::Storage(source) => storage_code(source),
    };
    Failure::new(code, error.to_string())
}

struct Report {
    tail: LogTail,
    discarded: Discarded,
    cut_file: Option<String>,
    log_buffer_copy: Option<PathBuf>,
    done: bool,
}

impl Report {
    fn print(&self, arguments: &RepairArguments, opened: &OpenedJournal, out: &mut impl Write) -> Result<(), Failure> {
        if arguments.json {
            writeln!(out, "{}", self.to_json(opened))?;
            return Ok(());
        }
        let tail = &self.tail;
        let discarded = &self.discarded;
        let data_length = opened.meta.segment_data_length;
        row(out, "journal", opened.directory.display())?;
        let end = format!(
            "index {} sequence {} (segment {} offset {})",
            tail.index,
            tail.next_sequence - 1,
            tail.position.segment(data_length),
            BLOCK_LENGTH + tail.position.offset_in_segment(data_length)
        );
        row(out, if self.done { "now ends at" } else { "would end at" }, end)?;
        row(out, if self.done { "discarded" } else { "would discard" }, discarded.describe())?;
        if let Some(name) = &self.cut_file {
            row(out, "saved in", opened.directory.join(name).display())?;
        }
        if let Some(path) = &self.log_buffer_copy {
            row(out, "log buffer saved", path.display())?;
        }
        if self.done {
            let next = if has_peers(opened) {
                "start the node; it catches up from its peers, and its vote is restricted until then"
            } else {
                "verify the journal, then start the node; the discarded records are lost to clients, and the venue is \
                 cancel-only until `lockstep admin enable --venue`"
            };
            row(out, "next", next)?;
        } else {
            row(out, "warning", lossless_remedy(opened))?;
        }
        Ok(())
    }

    fn to_json(&self, opened: &OpenedJournal) -> Value {
        let discarded = &self.discarded;
        json!({
            "journal": opened.directory.display().to_string(),
            "done": self.done,
            "last_index": self.tail.index,
            "last_sequence": self.tail.next_sequence - 1,
            "cut_batches": discarded.batches,
            "cut_records": discarded.records,
            "cut_last_sequence": (discarded.batches > 0).then_some(discarded.last_sequence),
            "kept_in": self.cut_file.as_ref().map(|name| opened.directory.join(name).display().to_string()),
            "log_buffer_kept_in": self.log_buffer_copy.as_ref().map(|path| path.display().to_string()),
        })
    }
}
