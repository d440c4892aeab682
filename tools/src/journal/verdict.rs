//! Says where the log ends and whether that is correct, with the same function that decides it at a start.

use super::cursor::Cursor;
use super::finding::{Finding, Severity};
use super::folder::Opened;
use super::output::Failure;
use lockstep_journal::log_buffer::ObservedLogBuffer;
use lockstep_journal::recovery::{self, Decides, Recovery, RecoveryError, RecoveryOptions};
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
    /// The last run did not stop cleanly. Nothing is missing, and nothing must be cut.
    Open,
    /// A start would cut or ignore bytes. Nothing in them was acknowledged.
    TornTail,
    /// A start would refuse, because something that was complete is missing.
    Damaged,
    /// A start would refuse, because a newer version wrote it.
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

    /// For people.
    pub fn meaning(self) -> &'static str {
        match self {
            Self::Live => "in use: a process is writing it",
            Self::CleanStop => "stopped cleanly",
            Self::Open => "did not stop cleanly; nothing is to be cut",
            Self::TornTail => {
                "torn tail: the next start removes the incomplete end, which no client has seen"
            }
            Self::Damaged => "damaged: the next start refuses",
            Self::NewerFormat => "of a newer format: the next start refuses",
        }
    }
}

#[derive(Debug)]
pub struct Verdict {
    pub outcome: Outcome,
    /// Where the log ends, including what is only in the log buffer.
    pub tail: LogTail,
    /// Index of the last batch that is known to be committed. For a node alone this is the last batch.
    pub committed_index: u64,
    /// A start reads the log only from here on, so damage before this does not prevent it.
    pub judged_from: LogTail,
    pub findings: Vec<Finding>,
}

/// Decides how the log ends. Up to `from` the log on disk has no damage. `committed_index`: of [`committed_index`].
pub fn judge(opened: &Opened, from: &LogTail, committed_index: u64) -> Result<Verdict, Failure> {
    let mut verdict = judge_end(opened, from)?;
    let last = verdict.tail.index;
    verdict.committed_index = committed_index.min(last);
    if verdict.committed_index < last {
        let first = verdict.committed_index + 1;
        let what = format!(
            "batches {first} to {last} are not known to be committed: the group may still drop them, and a replay leaves \
             them out"
        );
        let mut finding = Finding::note("uncommitted", what);
        finding.index = Some(first);
        verdict.findings.push(finding);
    }
    Ok(verdict)
}

/// Index of the last batch that this journal proves to be committed. For a node alone this is the highest number, because
/// all its batches are.
pub fn committed_index(opened: &Opened) -> Result<u64, Failure> {
    if opened.decides() == Decides::Alone {
        return Ok(u64::MAX);
    }
    let buffer = opened.usable_log_buffer();
    let stored = opened.hard_state.as_ref();
    let stored = stored.map_or(0, |load| load.state.commit_index);
    let buffered = buffer.map_or(0, |buffer| buffer.commit_index);
    let snapshot = opened.newest_snapshot().map(|facts| facts.tail);
    let known = stored.max(buffered);
    let known = known.max(snapshot.map_or(0, |tail| tail.index));
    if opened.is_live() && buffer.is_some() {
        return Ok(known);
    }
    // Each batch also says what was committed when it was made.
    let from = snapshot.unwrap_or_else(|| opened.first_tail());
    let recovered = recovery::recover(&opened.storage, &opened.meta, &options(opened, &from)?);
    Ok(recovered.map_or(known, |recovery| recovery.committed.index.max(known)))
}

/// Like [`judge`], without a look at what is committed.
pub fn judge_end(opened: &Opened, from: &LogTail) -> Result<Verdict, Failure> {
    if opened.is_live() {
        return judge_live(opened, from);
    }
    let newest = opened.newest_snapshot().map(|facts| facts.tail);
    match judge_from(opened, from)? {
        // Row R26: a start begins after the newest snapshot and does not read what is before.
        verdict if verdict.outcome == Outcome::Damaged => match newest {
            Some(tail) if tail.index > from.index => judge_from(opened, &tail),
            _ => Ok(verdict),
        },
        verdict => Ok(verdict),
    }
}

/// The input of the function that decides at a start.
fn options<'a>(opened: &'a Opened, from: &LogTail) -> Result<RecoveryOptions<'a>, Failure> {
    let witness = opened.newest_snapshot().map(|facts| facts.tail.index);
    let boot_id = BootId::current()
        .map_err(|error| Failure::new(ExitCode::Setup, format!("this boot's id: {error}")))?;
    Ok(RecoveryOptions {
        from: *from,
        witness_index: witness.unwrap_or(0),
        held_sequence: u64::MAX,
        decides: opened.decides(),
        boot_id,
        log_buffer: opened.usable_log_buffer().map(ObservedLogBuffer::image),
    })
}

fn judge_from(opened: &Opened, from: &LogTail) -> Result<Verdict, Failure> {
    match recovery::recover(&opened.storage, &opened.meta, &options(opened, from)?) {
        Ok(recovery) => Ok(accepted(opened, &recovery, from)),
        Err(error) => refused(&error, from),
    }
}

fn accepted(opened: &Opened, recovery: &Recovery, from: &LogTail) -> Verdict {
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
    Verdict {
        outcome,
        tail: recovery.tail,
        committed_index: recovery.tail.index,
        judged_from: *from,
        findings,
    }
}

/// A finding of recovery in the form of the tools. `None` for problems that the tools find themselves.
fn describe(opened: &Opened, found: &recovery::Finding) -> Option<Finding> {
    use recovery::Finding as Found;
    let what = found.to_string();
    Some(match found {
        Found::TailCut(cut) => Finding::note("torn_tail", what)
            .row("R4")
            .at(cut.segment, cut.offset)
            .batch(cut.last_index + 1, cut.last_sequence + 1),
        Found::Repaired {
            segment,
            offset,
            index,
            sequence,
            ..
        } => {
            let finding = if was_durable(opened, *segment, *offset) {
                Finding::damage("repairable", what)
            } else {
                Finding::note("repairable", what)
            };
            let finding = finding.row("R5").at(*segment, *offset);
            finding.batch(*index, *sequence)
        }
        Found::TakenFromLogBuffer { first_index, .. } => {
            let mut finding = Finding::note("log_buffer_ahead", what).row("R6");
            finding.index = Some(*first_index);
            finding
        }
        Found::StaleRemains { .. } => Finding::note("stale_remains", what).row("R8"),
        Found::HardStateBehind { .. } => Finding::note("hard_state_behind", what).row("R18"),
        _ => return None,
    })
}

/// Returns whether the log buffer says that this place was complete on disk. Then its bytes were damaged later.
fn was_durable(opened: &Opened, segment: u64, offset: u64) -> bool {
    let in_log = offset.saturating_sub(lockstep_journal::BLOCK_LENGTH);
    let position = segment * opened.meta.segment_data_length + in_log;
    let buffer = opened.usable_log_buffer();
    buffer.is_some_and(|buffer| position < buffer.durable_position.0)
}

fn refused(error: &RecoveryError, from: &LogTail) -> Result<Verdict, Failure> {
    let (outcome, finding) = match error {
        RecoveryError::Damaged(damage) => {
            let finding = Finding::damage("missing_batch", error.to_string())
                .row("R7")
                .at(damage.segment, damage.offset)
                .batch(damage.index, damage.sequence);
            (Outcome::Damaged, finding)
        }
        RecoveryError::OtherFormat {
            segment, offset, ..
        } => {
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
        RecoveryError::Interrupted => unreachable!("a tool interrupts nothing"),
    };
    let (tail, findings) = (*from, vec![finding]);
    Ok(Verdict {
        outcome,
        tail,
        committed_index: tail.index,
        judged_from: *from,
        findings,
    })
}

/// Judges the log of a running node. Nothing in it is torn: everything that the node has published must be on disk or
/// in its buffer.
fn judge_live(opened: &Opened, from: &LogTail) -> Result<Verdict, Failure> {
    let published = opened.usable_log_buffer().map(|b| b.published_position);
    let tail = ahead(opened, *from, u64::MAX, |_| Ok(()))?;
    let mut findings = Vec::new();
    if published.is_none() {
        let what = "a process is writing this journal, but its log buffer was not found: the newest batches \
                    are not shown; name it with --log-buffer";
        findings.push(Finding::note("log_buffer_unknown", what));
    }
    if let Some(published) = published
        && tail.position < published
    {
        let data_length = opened.meta.segment_data_length;
        let what = format!(
            "the running node has published the log up to position {published}, but it can be read only \
             up to {}",
            tail.position
        );
        let finding = Finding::damage("missing_batch", what)
            .at(
                tail.position.segment(data_length),
                lockstep_journal::BLOCK_LENGTH + tail.position.offset_in_segment(data_length),
            )
            .batch(tail.index + 1, tail.next_sequence);
        findings.push(finding);
    }
    let damaged = findings.iter().any(|f| f.severity == Severity::Damage);
    let outcome = if damaged {
        Outcome::Damaged
    } else {
        Outcome::Live
    };
    Ok(Verdict {
        outcome,
        tail,
        committed_index: tail.index,
        judged_from: *from,
        findings,
    })
}

/// Passes on every batch after `tail` up to `last_index`, from the disk or from the log buffer. Returns the end of the
/// last one.
pub fn ahead(
    opened: &Opened,
    tail: LogTail,
    last_index: u64,
    mut each: impl FnMut(&BatchView<'_>) -> Result<(), Failure>,
) -> Result<LogTail, Failure> {
    let mut cursor = Cursor::behind(opened, tail);
    while cursor.tail().index < last_index {
        let Some(batch) = cursor.next_batch()? else {
            break;
        };
        each(&batch)?;
    }
    Ok(*cursor.tail())
}
