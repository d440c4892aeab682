//! Decides where a replay begins: at the beginning of the log, or after a snapshot. Every tool uses this one rule.

use super::extent::Extent;
use crate::print::output::Failure;
use crate::read::journal_dir::OpenedJournal;
use lockstep_core::image::LoadError;
use lockstep_core::{Capacity, StateMachine};
use lockstep_feed::Checkpoint;
use lockstep_journal::LogTail;
use lockstep_journal::snapshot::{SnapshotFile, SnapshotInfo};
use lockstep_pipeline::poison::Exclusions;
use lockstep_runtime::fatal::ExitCode;
use lockstep_runtime::notation::utc::Utc;
use lockstep_storage::replay::Replayer;
use lockstep_storage::snapshot::{Unusable, load};

pub struct Begin {
    pub replayer: Replayer,
    /// The first batch to apply follows this one.
    pub tail: LogTail,
    pub checkpoint: Checkpoint,
}

/// Where the replay begins, excluding the records that an operator has skipped. It does not look for back-outs:
/// [`super::after_back_out`] does.
pub fn begin(opened: &OpenedJournal, extent: &Extent) -> Result<Begin, Failure> {
    let begin = begin_at(opened, extent)?;
    Ok(Begin { replayer: begin.replayer.excluding(Exclusions::read(&opened.storage)?), ..begin })
}

/// The beginning of the log, if it exists. Otherwise the oldest usable snapshot, because most of the log can then be
/// replayed.
fn begin_at(opened: &OpenedJournal, extent: &Extent) -> Result<Begin, Failure> {
    let capacity = Capacity { state_bytes_max: extent.state_bytes_max.unwrap_or(u64::MAX), ..Capacity::default() };
    if let Some(index) = extent.from_snapshot {
        let failed = |message: String| {
            let message = format!("--from-snapshot {index}: {message}");
            Failure::new(ExitCode::CheckFailed, message)
        };
        let begin = load_within(opened, index, capacity).map_err(|unusable| match unusable {
            Unusable::Image { source: LoadError::Capacity(_), .. } => {
                Failure::new(ExitCode::BoundsExceedNode, unusable.to_string())
            }
            _ => failed(unusable.to_string()),
        })?;
        let machine = &begin.replayer.machine;
        let late = extent.until.is_some_and(|until| until < machine.last_sequence().0)
            || extent.until_time.is_some_and(|until| until < Utc(machine.last_timestamp().0));
        if late {
            return Err(failed("the snapshot is later than the requested end".to_owned()));
        }
        return Ok(begin);
    }
    let Some(first) = opened.trimmed_to() else {
        return Ok(Begin {
            replayer: Replayer::new(StateMachine::new(capacity)),
            tail: LogTail::EMPTY,
            checkpoint: Checkpoint::default(),
        });
    };
    let length = opened.meta.segment_data_length;
    let mut reason = String::new();
    for listed in &opened.snapshots {
        let serves = |info: &&SnapshotInfo| info.tail.position.segment(length) >= first && is_within(info, extent);
        if opened.snapshot_info(listed).filter(serves).is_none() {
            continue;
        }
        match from_snapshot(opened, listed.index) {
            Ok(begin) => return Ok(begin),
            Err(unusable) => reason = format!("; {unusable}"),
        }
    }
    let message = format!(
        "the log starts at segment {first}, and no usable snapshot precedes the requested end{reason}; a replay is \
         possible only"
    );
    Err(opened.incomplete(&message, opened.first_sequence()).into())
}

/// The index of the newest usable snapshot within `extent` whose state is accepted. `accepts` must hold for all states
/// up to some point of the log and for none after it: the search is binary, since it loads each snapshot that it tries.
pub fn newest_snapshot(
    opened: &OpenedJournal,
    extent: &Extent,
    accepts: impl Fn(&StateMachine) -> bool,
) -> Option<u64> {
    let first_segment = opened.segments.first().copied().unwrap_or(0);
    let mut candidates: Vec<_> = opened.snapshots.iter().collect();
    let mut newest = None;
    while !candidates.is_empty() {
        let middle = candidates.len() / 2;
        let index = candidates[middle].index;
        let Some(info) = opened.snapshot_info(candidates[middle]) else {
            candidates.remove(middle);
            continue;
        };
        if info.tail.position.segment(opened.meta.segment_data_length) < first_segment {
            // The log that follows it is gone.
            candidates.drain(..=middle);
            continue;
        }
        let loaded = is_within(info, extent).then(|| from_snapshot(opened, index));
        match loaded {
            Some(Ok(begin)) if accepts(&begin.replayer.machine) => {
                newest = Some(index);
                candidates.drain(..=middle);
            }
            Some(Err(_)) => {
                candidates.remove(middle);
            }
            _ => candidates.truncate(middle),
        }
    }
    newest
}

/// Returns whether the snapshot contains nothing after the requested end.
pub fn is_within(info: &SnapshotInfo, extent: &Extent) -> bool {
    extent.until_index.is_none_or(|until| info.tail.index <= until)
        && extent.until.is_none_or(|until| info.tail.next_sequence <= until.saturating_add(1))
        && extent.until_time.is_none_or(|until| Utc(info.tail.timestamp) <= until)
}

pub fn from_snapshot(opened: &OpenedJournal, index: u64) -> Result<Begin, Unusable> {
    load_within(opened, index, Capacity::default())
}

fn load_within(opened: &OpenedJournal, index: u64, capacity: Capacity) -> Result<Begin, Unusable> {
    let file = SnapshotFile::open(&opened.storage, index, opened.meta.cluster_id)?;
    let loaded = load(&file, capacity)?;
    Ok(Begin {
        tail: loaded.header.info.tail,
        checkpoint: loaded.checkpoint,
        replayer: Replayer::after_snapshot(loaded.machine),
    })
}
