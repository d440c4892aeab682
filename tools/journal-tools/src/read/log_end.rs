//! Determines where and how the log ends, using the same recovery function as start-up.

use super::cursor::Cursor;
use super::finding::{Finding, Severity};
use super::journal_dir::OpenedJournal;
use crate::print::output::Failure;
use lockstep_journal::log_buffer::ObservedLogBuffer;
use lockstep_journal::recovery::{self, CommitMode, Recovery, RecoveryError, RecoveryOptions};
use lockstep_journal::{BatchView, BootId, LogTail};
use lockstep_pipeline::journal::storage_code;
use lockstep_runtime::fatal::ExitCode;

/// How the log ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// A process is writing it. Everything that it has published is complete.
    Live,
    /// The last run stopped cleanly, and nothing was added to the log since then.
    CleanStop,
    /// The last run did not stop cleanly, but nothing is missing or needs truncation.
    Open,
    /// Recovery would truncate or ignore bytes that nothing in this journal shows to be acknowledged.
    TornTail,
    /// Recovery fails until a repair has restored a complete batch that is missing.
    Damaged,
    /// Recovery would fail, because a newer version wrote the log.
    NewerFormat,
}

impl Outcome {
    /// The name in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Live => "live",
            Self::CleanStop => "clean_stop",
            Self::Open => "open",
            Self::TornTail => "torn_tail",
            Self::Damaged => "damaged",
            Self::NewerFormat => "newer_format",
        }
    }

    /// The description in text output.
    pub fn meaning(self) -> &'static str {
        match self {
            Self::Live => "in use: a process is writing it",
            Self::CleanStop => "stopped cleanly",
            Self::Open => "did not stop cleanly; nothing needs truncation",
            Self::TornTail => {
                "torn tail, or damage to the last acknowledged batch: start the node; it truncates these bytes, unless a peer or the \
                 backup has them intact"
            }
            Self::Damaged => {
                "damaged: start the node and its peers first; it repairs what an archive or a peer has intact, and loses nothing"
            }
            Self::NewerFormat => "newer format: the node will not start",
        }
    }
}

#[derive(Debug)]
pub struct LogEnd {
    pub outcome: Outcome,
    /// Where the log ends, including what is only in the log buffer.
    pub tail: LogTail,
    /// Index of the last batch known to be committed. On a single node, this is the last batch.
    pub committed_index: u64,
    /// Recovery reads the log only from here, so earlier damage does not prevent a start.
    pub recovery_start: LogTail,
    pub findings: Vec<Finding>,
}

/// Classifies the end of the log, which is intact on disk up to `from`. `committed_index` comes
/// from [`committed_index`].
pub fn classify(opened: &OpenedJournal, from: &LogTail, committed_index: u64) -> Result<LogEnd, Failure> {
    let mut log_end = classify_end(opened, from)?;
    let last = log_end.tail.index;
    log_end.committed_index = committed_index.min(last);
    if log_end.committed_index < last {
        let first = log_end.committed_index + 1;
        let message = format!(
            "batches {first} to {last} are not known to be committed: they may still be overwritten, and a replay skips them"
        );
        let mut finding = Finding::note("uncommitted", message);
        finding.index = Some(first);
        log_end.findings.push(finding);
    }
    Ok(log_end)
}

/// Index of the last batch that this journal shows to be committed. `u64::MAX` on a single node,
/// where every batch is committed.
pub fn committed_index(opened: &OpenedJournal) -> Result<u64, Failure> {
    if opened.commit_mode() == CommitMode::SingleNode {
        return Ok(u64::MAX);
    }
    let buffer = opened.usable_log_buffer();
    let stored = opened.hard_state.as_ref();
    let stored = stored.map_or(0, |load| load.state.commit_index);
    let buffered = buffer.map_or(0, |buffer| buffer.commit_index);
    let snapshot = opened.newest_snapshot().map(|info| info.tail);
    let known = stored.max(buffered);
    let known = known.max(snapshot.map_or(0, |tail| tail.index));
    if opened.is_live() && buffer.is_some() {
        return Ok(known);
    }
    // Each batch header also carries the commit index at the time of its creation.
    let from = snapshot.unwrap_or_else(|| opened.first_tail());
    let recovered = recovery::recover(&opened.storage, &opened.meta, &options(opened, &from)?);
    Ok(recovered.map_or(known, |recovery| recovery.committed.index.max(known)))
}

/// Like [`classify`], ignoring the commit index.
pub fn classify_end(opened: &OpenedJournal, from: &LogTail) -> Result<LogEnd, Failure> {
    if opened.is_live() {
        return classify_live(opened, from);
    }
    let newest = opened.newest_snapshot().map(|info| info.tail);
    match classify_from(opened, from)? {
        // Row R26: recovery starts after the newest snapshot and does not read earlier batches.
        log_end if log_end.outcome == Outcome::Damaged => match newest {
            Some(tail) if tail.index > from.index => classify_from(opened, &tail),
            _ => Ok(log_end),
        },
        log_end => Ok(log_end),
    }
}

/// The options that start-up would pass to recovery.
fn options<'a>(opened: &'a OpenedJournal, from: &LogTail) -> Result<RecoveryOptions<'a>, Failure> {
    let witness = opened.newest_snapshot().map(|info| info.tail.index);
    let boot_id = BootId::current()
        .map_err(|error| Failure::new(ExitCode::Setup, format!("cannot read the boot id: {error}")))?;
    Ok(RecoveryOptions {
        from: *from,
        witness_index: witness.unwrap_or(0),
        held_sequence: u64::MAX,
        commit_mode: opened.commit_mode(),
        boot_id,
        log_buffer: opened.usable_log_buffer().map(ObservedLogBuffer::image),
    })
}

fn classify_from(opened: &OpenedJournal, from: &LogTail) -> Result<LogEnd, Failure> {
    match recovery::recover(&opened.storage, &opened.meta, &options(opened, from)?) {
        Ok(recovery) => Ok(accepted(opened, &recovery, from)),
        Err(error) => refused(&error, from),
    }
}

fn accepted(opened: &OpenedJournal, recovery: &Recovery, from: &LogTail) -> LogEnd {
    let describe = |found: &recovery::Finding| describe(opened, found);
    let findings: Vec<Finding> = recovery.findings.iter().filter_map(describe).collect();
    let stale = |finding: &Finding| matches!(finding.kind, "torn_tail" | "stale_remains");
    let outcome = if findings.iter().any(stale) {
        Outcome::TornTail
    } else if recovery.is_clean_stop() {
        Outcome::CleanStop
    } else {
        Outcome::Open
    };
    LogEnd { outcome, tail: recovery.tail, committed_index: recovery.tail.index, recovery_start: *from, findings }
}

/// Converts a recovery finding. Returns `None` for problems that the tools detect themselves.
fn describe(opened: &OpenedJournal, found: &recovery::Finding) -> Option<Finding> {
    use recovery::Finding as Found;
    let message = found.to_string();
    Some(match found {
        Found::TailCut(cut) => Finding::note("torn_tail", message)
            .row("R4")
            .at(cut.segment, cut.offset)
            .batch(cut.last_index + 1, cut.last_sequence + 1),
        Found::Repaired { segment, offset, index, sequence, .. } => {
            let finding = if was_durable(opened, *segment, *offset) {
                Finding::damage("repairable", message)
            } else {
                Finding::note("repairable", message)
            };
            let finding = finding.row("R5").at(*segment, *offset);
            finding.batch(*index, *sequence)
        }
        Found::TakenFromLogBuffer { first_index, .. } => {
            let mut finding = Finding::note("log_buffer_ahead", message).row("R6");
            finding.index = Some(*first_index);
            finding
        }
        Found::StaleRemains { .. } => Finding::note("stale_remains", message).row("R8"),
        Found::HardStateBehind { .. } => Finding::note("hard_state_behind", message).row("R18"),
        _ => return None,
    })
}

/// Returns whether the log buffer shows this offset as durable, which means that the bytes were
/// corrupted later.
fn was_durable(opened: &OpenedJournal, segment: u64, offset: u64) -> bool {
    let in_log = offset.saturating_sub(lockstep_journal::BLOCK_LENGTH);
    let position = segment * opened.meta.segment_data_length + in_log;
    let buffer = opened.usable_log_buffer();
    buffer.is_some_and(|buffer| position < buffer.durable_position.0)
}

fn refused(error: &RecoveryError, from: &LogTail) -> Result<LogEnd, Failure> {
    let (outcome, finding) = match error {
        RecoveryError::Damaged(damage) => {
            let finding = Finding::damage("missing_batch", error.to_string())
                .row("R7")
                .at(damage.segment, damage.offset)
                .batch(damage.index, damage.sequence);
            (Outcome::Damaged, finding)
        }
        RecoveryError::OtherFormat { segment, offset, .. } => {
            let finding = Finding::damage("newer_format", error.to_string()).row("R9");
            (Outcome::NewerFormat, finding.at(*segment, *offset))
        }
        RecoveryError::SegmentMissing { number } => {
            let finding = Finding::damage("missing_segment", error.to_string()).row("R10");
            (Outcome::Damaged, finding.segment(*number))
        }
        RecoveryError::ForeignSegment { segment } => {
            let finding = Finding::damage("foreign_segment", error.to_string()).row("R20");
            (Outcome::Damaged, finding.segment(*segment))
        }
        RecoveryError::HardState(_) => {
            let finding = Finding::damage("hard_state", error.to_string()).row("R17");
            (Outcome::Damaged, finding)
        }
        RecoveryError::Storage(source) => {
            return Err(Failure::new(storage_code(source), error.to_string()));
        }
        RecoveryError::Interrupted => unreachable!("tools never interrupt recovery"),
    };
    let tail = *from;
    let findings = vec![finding];
    Ok(LogEnd { outcome, tail, committed_index: tail.index, recovery_start: *from, findings })
}

/// Classifies the log of a running node. It cannot be torn: everything published must be on disk or
/// in the log buffer.
fn classify_live(opened: &OpenedJournal, from: &LogTail) -> Result<LogEnd, Failure> {
    let published = opened.usable_log_buffer().map(|b| b.published_position);
    let tail = for_each_batch(opened, *from, u64::MAX, |_| Ok(()))?;
    let mut findings = Vec::new();
    if published.is_none() {
        let message = "a process is writing this journal, but its log buffer was not found: the newest batches \
                    are not shown; specify it with --log-buffer";
        findings.push(Finding::note("log_buffer_unknown", message));
    }
    if let Some(published) = published
        && tail.position < published
    {
        let data_length = opened.meta.segment_data_length;
        let message = format!(
            "the running node has published the log up to position {published}, but it can be read only \
             up to {}",
            tail.position
        );
        let finding = Finding::damage("missing_batch", message)
            .at(
                tail.position.segment(data_length),
                lockstep_journal::BLOCK_LENGTH + tail.position.offset_in_segment(data_length),
            )
            .batch(tail.index + 1, tail.next_sequence);
        findings.push(finding);
    }
    let damaged = findings.iter().any(|f| f.severity == Severity::Damage);
    let outcome = if damaged { Outcome::Damaged } else { Outcome::Live };
    Ok(LogEnd { outcome, tail, committed_index: tail.index, recovery_start: *from, findings })
}

/// Calls `each` for every batch after `tail` up to `last_index`, from disk or from the log buffer.
/// Returns the end of the last one.
pub fn for_each_batch(
    opened: &OpenedJournal,
    tail: LogTail,
    last_index: u64,
    mut each: impl FnMut(&BatchView<'_>) -> Result<(), Failure>,
) -> Result<LogTail, Failure> {
    let mut cursor = Cursor::after(opened, tail);
    while cursor.tail().index < last_index {
        let Some(batch) = cursor.next_batch()? else {
            break;
        };
        each(&batch)?;
    }
    Ok(*cursor.tail())
}
