//! `lockstep journal verify`: checks every byte of a journal that a checksum or a format invariant
//! covers.

use crate::arguments::JournalArguments;
use crate::print::output::{Failure, per_second, row};
use crate::read::finding::{Finding, Severity};
use crate::read::integrity::{Integrity, LAST_SEAL, SealArguments};
use crate::read::journal_dir::{ArchiveArguments, OpenedJournal};
use crate::read::log_end::{self, LogEnd, Outcome};
use crate::read::progress::Progress;
use crate::read::walk::{Break, Location, SegmentFile, Visitor, walk};
use crate::replay::back_out::BackOut;
use crate::replay::extent::Extent;
use crate::replay::{after_back_out, incomplete, start};
use clap::Args;
use lockstep_journal::directory::refuse_unfinished;
use lockstep_journal::reader::EndReason;
use lockstep_journal::segment::SegmentHeader;
use lockstep_journal::{BLOCK_LENGTH, BatchView, LogTail};
use lockstep_pipeline::journal::directory_fatal;
use lockstep_record::Record;
use lockstep_record::batch::BatchKind;
use lockstep_record::event::NullSink;
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_storage::replay::Replayer;
use serde_json::{Value, json};
use std::io::Write;

/// Maximum number of findings that are listed. The rest are only counted.
pub const FINDINGS_MAX: usize = 10_000;

#[derive(Args)]
pub struct VerifyArguments {
    #[command(flatten)]
    journal: JournalArguments,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    /// Also replay the log and compare every state digest in it
    #[arg(long)]
    replay: bool,
    #[command(flatten)]
    integrity: SealArguments,
    #[command(flatten)]
    archive: ArchiveArguments,
}

pub fn run(arguments: &VerifyArguments, out: &mut impl Write) -> Result<(), Failure> {
    // Without a replay, only this directory is checked, not the archive.
    let mut opened = if arguments.replay || arguments.archive.is_named() {
        arguments.journal.open_with_archive(&arguments.archive)?
    } else {
        arguments.journal.open()?
    };
    refuse_unfinished(opened.storage.journal()).map_err(|error| directory_fatal(&error))?;
    let mut check = Check::new(&opened);
    check.committed_index = log_end::committed_index(&opened)?;
    let mut omitted = None;
    let mut own_back_out = None;
    if arguments.replay {
        let extent;
        (extent, omitted) = after_back_out(&opened, &Extent::default())?;
        let begin = start::begin(&opened, &extent)?;
        check.replay_from = begin.tail.index;
        check.replayed_sequence = begin.tail.next_sequence;
        check.replayer = Some(begin.replayer);
        own_back_out = BackOut::all(&opened)
            .last()
            .filter(|it| it.is_of_this_binary())
            .map(|it| (it.index(), it.needs_later_binary()));
        check.backed_out_index = own_back_out.as_ref().map_or(u64::MAX, |(index, _)| *index);
    }
    for finding in std::mem::take(&mut opened.findings) {
        check.find(finding);
    }
    let until = opened.is_live().then(|| opened.usable_log_buffer());
    let until = until.flatten().map(|buffer| buffer.durable_position);
    check.durable_known = until.is_some();
    let end = walk(&opened, opened.trimmed_to(), until, &mut check)?;
    let log_end = log_end::classify(&opened, &end.intact_tail, check.committed_index)?;
    // What comes after a break is not applied.
    if check.breaks.is_empty() || log_end.outcome != Outcome::Damaged {
        let examine_batch = |batch: &BatchView<'_>| check.examine(batch, 0, None);
        log_end::for_each_batch(&opened, end.intact_tail, log_end.tail.index, examine_batch)?;
    }
    check.conclude(&log_end);
    let mut integrity = Integrity::check(&opened, &arguments.integrity)?;
    for finding in std::mem::take(&mut integrity.findings) {
        check.find(finding);
    }
    check.integrity = integrity;
    check.has_key = arguments.integrity.key.is_some();
    check.print(&opened, &log_end, arguments.json, out)?;
    out.flush()?;
    check.result(&log_end)?;
    if let Some((_, why)) = own_back_out.filter(|_| check.needs_later_binary) {
        return Err(why.into());
    }
    if arguments.replay && check.replay_from > 0 {
        let from = check.replayed_sequence;
        return Err(incomplete(&opened, "the replay was verified only", from, omitted.as_deref()).into());
    }
    Ok(())
}

/// Collects all problems.
struct Check {
    findings: Vec<Finding>,
    findings_dropped: u64,
    breaks: Vec<Break>,
    batches: u64,
    records: u64,
    bytes: u64,
    segments: u64,
    replayer: Option<Replayer>,
    /// The replay began with a state that includes the batches up to this index.
    replay_from: u64,
    /// Later batches are not applied.
    committed_index: u64,
    /// Sequence of the first applied record.
    replayed_sequence: u64,
    diverged: bool,
    /// The last batch that this binary has applied, if it was backed out. It is no damage if it differs afterwards.
    backed_out_index: u64,
    needs_later_binary: bool,
    has_key: bool,
    /// True if the walk stopped at a running node's durable position.
    durable_known: bool,
    meta: lockstep_journal::directory::JournalMeta,
    progress: Progress,
    integrity: Integrity,
}

impl Check {
    fn new(opened: &OpenedJournal) -> Self {
        Self {
            findings: Vec::new(),
            findings_dropped: 0,
            breaks: Vec::new(),
            batches: 0,
            records: 0,
            bytes: 0,
            segments: 0,
            replayer: None,
            replay_from: 0,
            committed_index: u64::MAX,
            replayed_sequence: 1,
            diverged: false,
            backed_out_index: u64::MAX,
            needs_later_binary: false,
            has_key: false,
            durable_known: false,
            meta: opened.meta,
            progress: Progress::of_log("verifying", opened),
            integrity: Integrity::default(),
        }
    }

    fn find(&mut self, finding: Finding) {
        if self.findings.len() < FINDINGS_MAX {
            self.findings.push(finding);
        } else {
            self.findings_dropped += 1;
        }
    }

    /// Checks a batch with valid checksums: the framing of its records, its kind and, with `--replay`, its effect.
    fn examine(&mut self, batch: &BatchView<'_>, segment: u64, location: Option<&Location>) -> Result<(), Failure> {
        self.batches += 1;
        self.records += u64::from(batch.header.record_count);
        self.bytes += batch.bytes().len() as u64;
        if let Some(message) = malformed(batch) {
            let header = &batch.header;
            let finding = Finding::damage("record", message).batch(header.index, header.first_sequence);
            self.find(match location {
                Some(location) => finding.at(segment, location.offset),
                None => finding,
            });
        }
        let is_committed = batch.header.index <= self.committed_index;
        if is_committed && location.is_none_or(|location| !location.after_break) {
            self.replay(batch);
        }
        Ok(())
    }

    fn replay(&mut self, batch: &BatchView<'_>) {
        let Some(replayer) = &mut self.replayer else {
            return;
        };
        if batch.header.index <= self.replay_from {
            return;
        }
        if let Err(fatal) = replayer.apply(batch, &mut NullSink) {
            self.replayer = None;
            if fatal.code == ExitCode::Diverged && batch.header.digest_index > self.backed_out_index {
                self.needs_later_binary = true;
                return;
            }
            self.diverged = fatal.code == ExitCode::Diverged;
            let header = &batch.header;
            let finding = Finding::damage("replay", fatal.message);
            self.find(finding.batch(header.index, header.first_sequence));
        }
    }

    /// Classifies the breaks. That is possible only at the end, because nothing after a torn tail
    /// was acknowledged.
    fn conclude(&mut self, log_end: &LogEnd) {
        for finding in &log_end.findings {
            self.find(finding.clone());
        }
        let refused = matches!(log_end.outcome, Outcome::Damaged | Outcome::NewerFormat);
        for found in std::mem::take(&mut self.breaks) {
            // A running node's log is immutable before its durable position. Without its log buffer
            // that position is unknown, and the tail may still change.
            let torn = match log_end.outcome {
                Outcome::Live => !self.durable_known && found.resumed.is_none(),
                _ => !refused && found.tail.index >= log_end.recovery_start.index,
            };
            let finding = describe(&found, torn);
            self.find(finding);
        }
    }

    fn damage_count(&self) -> u64 {
        let damage = |finding: &&Finding| finding.severity == Severity::Damage;
        self.findings.iter().filter(damage).count() as u64 + self.findings_dropped
    }

    fn result(&self, log_end: &LogEnd) -> Result<(), Fatal> {
        if log_end.outcome == Outcome::NewerFormat {
            let message = "the journal has a newer format: use the binary that wrote it";
            return Err(Fatal::new(ExitCode::NewerFormat, message));
        }
        if self.diverged {
            let message =
                "the replay diverges from a digest in the log: do not trade on this journal; keep it and report a bug";
            return Err(Fatal::new(ExitCode::Diverged, message));
        }
        match self.damage_count() {
            0 => Ok(()),
            count => {
                let message = format!("the journal is damaged: {count} findings");
                Err(Fatal::new(ExitCode::CheckFailed, message))
            }
        }
    }

    fn print(&self, opened: &OpenedJournal, log_end: &LogEnd, json: bool, out: &mut impl Write) -> Result<(), Failure> {
        let elapsed = self.progress.finish();
        if json {
            let object = self.to_json(opened, log_end, elapsed.as_nanos() as u64);
            writeln!(out, "{object}")?;
            return Ok(());
        }
        row(out, "journal", opened.directory.display())?;
        row(out, "outcome", log_end.outcome.meaning())?;
        row(out, "segments", self.segments)?;
        row(out, "batches", format!("{} (last index {})", self.batches, log_end.tail.index))?;
        let last = log_end.tail.next_sequence - 1;
        row(out, "records", format!("{} (last sequence {last})", self.records))?;
        if let Some(replayer) = &self.replayer {
            let compared = replayer.digests_compared;
            row(out, "digests compared", compared)?;
        }
        row(out, "snapshots", self.integrity.snapshots)?;
        let seals: u64 = self.integrity.seals.iter().map(|s| s.seal_count).sum();
        let unchecked = if self.has_key || seals == 0 { "" } else { " (their signatures need --key)" };
        row(out, "seals", format!("{seals}{unchecked}"))?;
        for seal in self.integrity.last_seals() {
            row(out, LAST_SEAL, seal)?;
        }
        let speed = per_second(self.bytes, elapsed) >> 20;
        row(out, "speed", format!("{speed} MiB/s"))?;
        row(out, "damage", self.damage_count())?;
        for finding in &self.findings {
            writeln!(out, "{finding}")?;
        }
        if self.findings_dropped > 0 {
            writeln!(out, "… and {} more findings", self.findings_dropped)?;
        }
        Ok(())
    }

    fn to_json(&self, opened: &OpenedJournal, log_end: &LogEnd, elapsed_ns: u64) -> Value {
        json!({
            "journal": opened.directory.display().to_string(),
            "outcome": log_end.outcome.name(),
            "segments": self.segments,
            "batches": self.batches,
            "records": self.records,
            "bytes": self.bytes,
            "last_index": log_end.tail.index,
            "committed_index": log_end.committed_index,
            "last_sequence": log_end.tail.next_sequence - 1,
            "digests_compared": self.replayer.as_ref().map(|r| r.digests_compared),
            "digests_too_old": self.replayer.as_ref().map(|r| r.digests_too_old),
            "snapshots": self.integrity.snapshots,
            "seals": self.integrity.to_json(),
            "damage": self.damage_count(),
            "findings": self.findings.iter().map(Finding::to_json).collect::<Vec<_>>(),
            "findings_dropped": self.findings_dropped,
            "elapsed_ns": elapsed_ns,
        })
    }
}

impl Visitor for Check {
    fn segment(&mut self, file: &SegmentFile) -> Result<(), Failure> {
        self.segments += 1;
        if file.length != file.expected_length {
            let message = format!("the file is {} bytes long instead of {}", file.length, file.expected_length);
            let finding = Finding::damage("segment_length", message).row("R12");
            self.find(finding.at(file.number, file.length.min(file.expected_length)));
        }
        let expected = SegmentHeader::new(&self.meta, file.number);
        match file.header {
            Ok(header) => {
                let ours = (header.cluster_id, header.journal_id, header.number, header.data_length)
                    == (expected.cluster_id, expected.journal_id, expected.number, expected.data_length);
                if !ours {
                    let message = format!(
                        "its header block belongs to segment {} of journal {}",
                        header.number, header.journal_id
                    );
                    let finding = Finding::damage("segment_foreign", message).row("R20");
                    self.find(finding.at(file.number, 0));
                }
            }
            Err(error) => {
                let message = format!("header block: {error}");
                let finding = Finding::damage("segment_header", message).row("R11");
                self.find(finding.at(file.number, 0));
            }
        }
        Ok(())
    }

    fn segment_end(&mut self, number: u64, _used: u64) -> Result<(), Failure> {
        let end = (number + 1).saturating_mul(self.meta.segment_data_length);
        self.progress.reach(end);
        Ok(())
    }

    fn missing(&mut self, from: u64, to: u64) -> Result<(), Failure> {
        let message = match to - from {
            1 => format!("segment {from} is missing, but later ones exist"),
            _ => format!("segments {from} to {} are missing, but later ones exist", to - 1),
        };
        self.find(Finding::damage("segment_missing", message).row("R10").segment(from));
        Ok(())
    }

    fn batch(&mut self, batch: &BatchView<'_>, location: &Location) -> Result<(), Failure> {
        self.examine(batch, location.segment, Some(location))
    }

    fn not_zero(&mut self, location: &Location, tail: &LogTail, padding: bool) -> Result<(), Failure> {
        // A crash can leave bytes in a gap, but not in the padding of a valid batch.
        let finding = if padding {
            Finding::damage("padding", "padding after the batch's records is not zero; the node's scrub repairs it")
        } else {
            Finding::note("gap", "the gap before the next segment is not zero")
        };
        let finding = finding.row("R19");
        let index = tail.index + u64::from(padding);
        self.find(finding.at(location.segment, location.offset).batch(index, tail.next_sequence));
        Ok(())
    }

    fn unreadable(&mut self, segment: u64, offset: u64) {
        let finding = Finding::damage("unreadable", "the block is unreadable: the disk reports an I/O error");
        self.find(finding.row("R33").at(segment, offset));
    }

    fn broken(&mut self, found: &Break) -> Result<(), Failure> {
        if self.breaks.len() < FINDINGS_MAX {
            self.breaks.push(*found);
        } else {
            self.findings_dropped += 1;
        }
        Ok(())
    }
}

/// Describes a part of the log without valid batches in order.
fn describe(found: &Break, torn: bool) -> Finding {
    let mut message = match found.reason {
        EndReason::Zeros => "zeros where the next batch should be, and other bytes after them".to_owned(),
        reason => reason.to_string(),
    };
    if found.stale_batches > 0 {
        message += &format!("; {} complete batches of an older log", found.stale_batches);
    }
    message += &match found.resumed {
        Some(header) => format!("; resumes with batch {}, sequence {}", header.index, header.first_sequence),
        None => "; there is no valid batch after it".to_owned(),
    };
    let finding = if torn { Finding::note("remains", message) } else { Finding::damage("broken", message) };
    finding.at(found.segment, found.offset.max(BLOCK_LENGTH)).batch(found.tail.index + 1, found.tail.next_sequence)
}

/// Describes a framing error in a batch's records, if there is one.
fn malformed(batch: &BatchView<'_>) -> Option<String> {
    let header = &batch.header;
    if BatchKind::from_u8(header.kind).is_none() {
        return Some(format!("unknown batch kind {}: use a newer binary", header.kind));
    }
    let mut rest = batch.body();
    for number in 0..header.record_count {
        match Record::parse(rest) {
            Ok((_, after)) => rest = after,
            Err(error) => {
                let sequence = header.first_sequence + u64::from(number);
                return Some(format!("record of sequence {sequence}: {error}"));
            }
        }
    }
    let count = header.record_count;
    (!rest.is_empty()).then(|| format!("{} bytes after its {count} records", rest.len()))
}
