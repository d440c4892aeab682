//! `lockstep journal repair`: repairs a log that a start refuses, where only an operator may decide.
//!
//! `--cut-at SEQ` ends the log there. It keeps a copy of every byte that it removes, and never removes what a snapshot
//! proves, or a clean stop of the only node. `--take-log-buffer` continues with a log buffer that belongs to another folder.

use super::arguments::JournalArguments;
use super::folder::{self, Opened};
use super::output::{Failure, row};
use super::verdict;
use super::walk::{Place, Visitor, walk};
use clap::Args;
use lockstep_journal::folder::{AcknowledgementPolicy, JournalFolder, OpenOptions};
use lockstep_journal::journal::take_log_buffer;
use lockstep_journal::log_buffer::ObservedLogBuffer;
use lockstep_journal::reader::{EndReason, JournalReader, ReadOptions};
use lockstep_journal::recovery::{CutError, cut_at};
use lockstep_journal::storage::{DirectStorage, StorageError};
use lockstep_journal::{BLOCK_LENGTH, BatchView, LogTail};
use lockstep_pipeline::journal::{folder_fatal, read_fatal, storage_code};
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
    /// First sequence number to discard, as reported by a failed start or by `verify`; it must begin a batch
    #[arg(long, value_name = "SEQ", required_unless_present = "take_log_buffer")]
    cut_at: Option<u64>,
    /// Let the next start recover the last run's log buffer, after a crashed journal was moved to another file system
    #[arg(long, conflicts_with_all = ["cut_at", "dry_run"])]
    take_log_buffer: bool,
    /// Only report what would be truncated
    #[arg(long)]
    dry_run: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

pub fn run(arguments: &RepairArguments, out: &mut impl Write) -> Result<(), Failure> {
    let directory = arguments.journal.directory.path_to_modify()?;
    let Some(sequence) = arguments.cut_at else {
        return take(arguments, &directory, out);
    };
    let opened = folder::open(&directory, arguments.journal.log_buffer.as_deref())?;
    let options = OpenOptions {
        policy: AcknowledgementPolicy::Local,
        allow_volatile: true,
    };
    // The lock is held to the end, so that no node can start in the meantime. Without a change no lock is needed.
    let held = if arguments.dry_run {
        None
    } else {
        let held = JournalFolder::open(opened.storage.clone(), options);
        Some(held.map_err(|error| folder_fatal(&error))?)
    };
    let tail = tail_before(&opened, sequence)?;
    let behind = look_behind(&opened, &tail)?;
    refuse_proven(sequence, &tail, &behind)?;
    let mut report = Report {
        tail,
        behind,
        cut_file: None,
        log_buffer_copy: None,
        done: !arguments.dry_run,
    };
    if !arguments.dry_run {
        cut(&opened, &tail, &mut report)?;
    }
    drop(held);
    report.print(arguments, &opened, out)
}

fn take(
    arguments: &RepairArguments,
    directory: &Path,
    out: &mut impl Write,
) -> Result<(), Failure> {
    let path = folder::locate(directory)?;
    let failed = |error: StorageError| Failure::new(storage_code(&error), error.to_string());
    let options = OpenOptions {
        policy: AcknowledgementPolicy::Local,
        allow_volatile: true,
    };
    let storage = DirectStorage::open(&path).map_err(failed)?;
    let held = JournalFolder::open(storage, options).map_err(|error| folder_fatal(&error))?;
    let taken = take_log_buffer(&held, arguments.journal.log_buffer.as_deref());
    let taken = taken.map_err(|error| Failure::new(ExitCode::CheckFailed, error.to_string()))?;
    if arguments.json {
        let (journal, log_buffer) = (path.display().to_string(), taken.display().to_string());
        writeln!(
            out,
            "{}",
            json!({"journal": journal, "log_buffer": log_buffer})
        )?;
        return Ok(());
    }
    row(out, "journal", path.display())?;
    row(out, "log buffer", taken.display())?;
    row(out, "next", "start: it takes what the log buffer holds")?;
    Ok(())
}

/// The end of the log if its next record were `sequence`: the end of the last batch before it, which may be empty.
fn tail_before(opened: &Opened, sequence: u64) -> Result<LogTail, Failure> {
    let refuse = |what: String| Failure::new(ExitCode::CheckFailed, what);
    let options = ReadOptions {
        from: opened.first_tail(),
        ..ReadOptions::ALL
    };
    let mut reader = JournalReader::new(opened.storage.clone(), &opened.meta, options);
    loop {
        let tail = *reader.tail();
        let next = reader.peek().map_err(|error| read_fatal(&error))?;
        let Some(header) = next else {
            if tail.next_sequence == sequence {
                return Ok(tail);
            }
            let why = reader.end_reason().unwrap_or(EndReason::Zeros);
            let what = format!(
                "the segments can be read only up to sequence {} (then: {why}): there is no batch before {sequence} \
                 to end the log with",
                tail.next_sequence - 1
            );
            return Err(refuse(what));
        };
        if header.next_sequence() > sequence {
            if tail.next_sequence == sequence {
                return Ok(tail);
            }
            let what = format!(
                "sequence {sequence} is in the middle of a batch, {} to {}: give {0} or {}",
                header.first_sequence,
                header.next_sequence() - 1,
                header.next_sequence()
            );
            return Err(refuse(what));
        }
        reader.next_batch().map_err(|error| read_fatal(&error))?;
    }
}

/// What is known about the log after the cut.
#[derive(Clone, Copy, Debug, Default)]
struct Behind {
    /// Number of complete batches and of their records, and the last sequence.
    batches: u64,
    records: u64,
    last_sequence: u64,
    last_timestamp: u64,
    /// The only node stopped cleanly with a log that was complete up to this index, which the cut would remove.
    stopped_index: Option<u64>,
    /// Highest index of a snapshot.
    snapshot: Option<u64>,
    /// True if there are also damaged batches, or other bytes that are not zero.
    broken: bool,
}

struct Looking {
    tail: LogTail,
    behind: Behind,
}

impl Visitor for Looking {
    fn batch(&mut self, batch: &BatchView<'_>, _: &Place) -> Result<(), Failure> {
        let header = &batch.header;
        if header.index <= self.tail.index {
            return Ok(());
        }
        let behind = &mut self.behind;
        behind.batches += 1;
        behind.records += u64::from(header.record_count);
        behind.last_sequence = header.next_sequence() - 1;
        behind.last_timestamp = header.timestamp;
        Ok(())
    }

    fn broken(&mut self, _: &super::walk::Break) -> Result<(), Failure> {
        self.behind.broken = true;
        Ok(())
    }
}

fn has_peers(opened: &Opened) -> bool {
    let stored = opened.hard_state.as_ref();
    stored.is_some_and(|load| !load.state.is_only_copy())
}

fn look_behind(opened: &Opened, tail: &LogTail) -> Result<Behind, Failure> {
    // A replica gets the batches back from its peers, and its vote is restricted until then (decision 0056).
    let alone = opened.hard_state.as_ref().filter(|_| !has_peers(opened));
    let stopped_index = alone.map(|load| load.state.stopped_index);
    let mut looking = Looking {
        tail: *tail,
        behind: Behind {
            snapshot: opened.newest_snapshot().map(|facts| facts.tail.index),
            stopped_index: stopped_index.filter(|index| *index > tail.index),
            ..Behind::default()
        },
    };
    let end = walk(opened, opened.trimmed_to(), None, &mut looking)?;
    // Batches that are only in the log buffer are lost, too.
    verdict::ahead(opened, end.sound_tail, u64::MAX, |batch| {
        if batch.header.index <= end.tail.index {
            return Ok(());
        }
        looking.batch(batch, &Place::NOWHERE)
    })?;
    Ok(looking.behind)
}

fn refuse_proven(sequence: u64, tail: &LogTail, behind: &Behind) -> Result<(), Failure> {
    let index = tail.index;
    let what = if let Some(proof) = behind.stopped_index {
        format!(
            "the last run stopped cleanly, with a log that was complete up to batch {proof}; only {index} batches \
             would be left: restore the damaged segment from a copy"
        )
    } else if let Some(proof) = behind.snapshot.filter(|proof| *proof > index) {
        format!(
            "a snapshot proves batch {proof}; only {index} would be left: restore the damaged segment from a copy"
        )
    } else if behind.batches == 0 && !behind.broken {
        format!("the log ends before sequence {sequence}: there is nothing to cut")
    } else {
        return Ok(());
    };
    Err(Failure::new(ExitCode::CheckFailed, what))
}

fn cut(opened: &Opened, tail: &LogTail, report: &mut Report) -> Result<(), Failure> {
    // The log buffer is copied and removed first, because it would bring back what is cut.
    if let Some(buffer) = opened.usable_log_buffer() {
        report.log_buffer_copy = Some(keep_log_buffer(&opened.folder, buffer)?);
    }
    let witness_index = report.behind.snapshot.unwrap_or(0);
    let name = cut_at(
        &opened.storage,
        &opened.meta,
        &opened.first_tail(),
        tail.position,
        witness_index,
    );
    report.cut_file = name.map_err(|error| cut_failure(&error))?;
    if let Some(buffer) = opened.usable_log_buffer() {
        let removed = fs::remove_file(&buffer.path);
        removed.map_err(|error| io_failure(&buffer.path, &error))?;
    }
    Ok(())
}

fn keep_log_buffer(folder: &Path, buffer: &ObservedLogBuffer) -> Result<PathBuf, Failure> {
    let name = format!("log-buffer-{}.cut", buffer.identity.log_buffer_id);
    let path = folder.join(name);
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

fn cut_failure(error: &CutError) -> Failure {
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
    behind: Behind,
    cut_file: Option<String>,
    log_buffer_copy: Option<PathBuf>,
    done: bool,
}

impl Report {
    fn print(
        &self,
        arguments: &RepairArguments,
        opened: &Opened,
        out: &mut impl Write,
    ) -> Result<(), Failure> {
        if arguments.json {
            writeln!(out, "{}", self.to_json(opened))?;
            return Ok(());
        }
        let (tail, behind) = (&self.tail, &self.behind);
        let data_length = opened.meta.segment_data_length;
        row(out, "journal", opened.folder.display())?;
        let end = format!(
            "index {} sequence {} (segment {} offset {})",
            tail.index,
            tail.next_sequence - 1,
            tail.position.segment(data_length),
            BLOCK_LENGTH + tail.position.offset_in_segment(data_length)
        );
        row(
            out,
            if self.done {
                "ends now at"
            } else {
                "would end at"
            },
            end,
        )?;
        let lost = match behind.batches {
            0 => "no whole batch".to_owned(),
            count => format!(
                "{count} whole batches, {} records, the last of sequence {} at {}",
                behind.records,
                behind.last_sequence,
                Utc(behind.last_timestamp)
            ),
        };
        row(out, if self.done { "cut" } else { "would be cut" }, lost)?;
        if let Some(name) = &self.cut_file {
            row(out, "kept in", opened.folder.join(name).display())?;
        }
        if let Some(path) = &self.log_buffer_copy {
            row(out, "log buffer kept", path.display())?;
        }
        if self.done {
            let next = if has_peers(opened) {
                "start the node; it catches up from its peers, and its vote is restricted until then"
            } else {
                "verify the journal, then start; what was cut is lost to clients"
            };
            row(out, "next", next)?;
        }
        Ok(())
    }

    fn to_json(&self, opened: &Opened) -> Value {
        let behind = &self.behind;
        json!({
            "journal": opened.folder.display().to_string(),
            "done": self.done,
            "last_index": self.tail.index,
            "last_sequence": self.tail.next_sequence - 1,
            "cut_batches": behind.batches,
            "cut_records": behind.records,
            "cut_last_sequence": (behind.batches > 0).then_some(behind.last_sequence),
            "kept_in": self.cut_file.as_ref().map(|name| opened.folder.join(name).display().to_string()),
            "log_buffer_kept_in": self.log_buffer_copy.as_ref().map(|path| path.display().to_string()),
        })
    }
}
