//! Repairs what recovery needs. The caller holds the journal's lock, and recovers again afterwards.

use super::RepairParts;
use super::job::{Job, Outcome};
use lockstep_journal::repair::{FileName, LogEnd, SegmentCheck, SnapshotCheck, Window};
use lockstep_journal::storage::{Storage, StorageError};
use lockstep_journal::{LogPosition, snapshot};

/// What a failed recovery lacks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Missing {
    /// Batches between this segment and `end`.
    Log { segment: u64, end: LogEnd },
    /// A snapshot with the log after it, or the whole log.
    StartPoint,
}

/// The result of a step.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RepairProgress {
    Busy,
    /// A peer's response is awaited.
    Waiting,
    /// A file was repaired, from this source.
    Repaired(FileName, String),
    /// There is nothing more to repair.
    Done,
    /// No source has what this text describes. The next step tries again.
    Failed(String),
}

/// A segment before the first one is complete when it is chained to the next.
const NO_END: LogEnd = LogEnd::Stopped { index: u64::MAX, position: LogPosition(u64::MAX), is_final: true };

#[derive(Debug)]
enum Plan {
    /// Checks the segments from this one on.
    Forward {
        segment: u64,
        end: LogEnd,
    },
    /// Checks these snapshots, the last one first, until one is repaired or lacks its log.
    Snapshots(Vec<u64>),
    /// Fetches the segments before the first one, down to this one.
    Backward {
        lowest: u64,
    },
    Done,
}

#[derive(Debug)]
pub struct StartupRepair<S: Storage> {
    parts: RepairParts<S>,
    missing: Missing,
    window: Window<S::File>,
    /// `None` before an attempt.
    plan: Option<Plan>,
    job: Option<Job<S>>,
}

impl<S: Storage> StartupRepair<S> {
    pub fn new(parts: RepairParts<S>, missing: Missing) -> Self {
        Self { parts, missing, window: Window::default(), plan: None, job: None }
    }

    pub fn step(&mut self) -> Result<RepairProgress, StorageError> {
        let Some(mut job) = self.job.take() else {
            return self.begin_job();
        };
        let outcome = job.step(&self.parts, &mut self.window);
        let progress = match &outcome {
            Outcome::Busy | Outcome::Waiting => {
                self.job = Some(job);
                let is_busy = outcome == Outcome::Busy;
                return Ok(if is_busy { RepairProgress::Busy } else { RepairProgress::Waiting });
            }
            // An older snapshot, or the log alone, may do instead.
            Outcome::Failed(_) if matches!(job.file, FileName::Snapshot(_)) => {
                return Ok(RepairProgress::Busy);
            }
            Outcome::Failed(why) => {
                // A peer's uncommitted batch may have made the previous segment look complete, so the next attempt starts over.
                self.plan = None;
                return Ok(RepairProgress::Failed(format!("{}: {why}", job.file)));
            }
            Outcome::Intact => RepairProgress::Busy,
            Outcome::Repaired(source) => RepairProgress::Repaired(job.file, source.clone()),
        };
        let first = self.parts.first_segment()?.unwrap_or(0);
        match (job.file, &mut self.plan) {
            (_, Some(Plan::Forward { .. })) if job.has_reached_end() => self.plan = Some(Plan::Done),
            (_, Some(Plan::Forward { segment, .. })) => *segment += 1,
            (FileName::Snapshot(index), _) => match self.parts.segment_after(index) {
                Some(lowest) if lowest < first => self.plan = Some(Plan::Backward { lowest }),
                _ if outcome != Outcome::Intact => self.plan = Some(Plan::Done),
                // Recovery has rejected it for another reason.
                _ => {}
            },
            _ => {}
        }
        Ok(progress)
    }

    fn begin_job(&mut self) -> Result<RepairProgress, StorageError> {
        let (parts, window) = (&self.parts, &mut self.window);
        let plan = match (&mut self.plan, self.missing) {
            (Some(plan), _) => plan,
            (none, Missing::Log { segment, end }) => none.insert(Plan::Forward { segment, end }),
            (none, Missing::StartPoint) => none.insert(Plan::Snapshots(snapshot::list(&parts.with_archive())?)),
        };
        let (number, end) = match plan {
            Plan::Done => return Ok(RepairProgress::Done),
            Plan::Forward { segment, end } => (*segment, *end),
            Plan::Backward { lowest } => match parts.first_segment()? {
                Some(first) if first > *lowest => (first - 1, NO_END),
                _ => return Ok(RepairProgress::Done),
            },
            Plan::Snapshots(indices) => {
                match indices.pop() {
                    None => *plan = Plan::Backward { lowest: 0 },
                    Some(index) => {
                        let check = SnapshotCheck::new(&parts.journal, &parts.meta, index, window)?;
                        self.job = Some(Job::new(parts, FileName::Snapshot(index), check, index));
                    }
                }
                return Ok(RepairProgress::Busy);
            }
        };
        let check = SegmentCheck::new(&parts.journal, &parts.meta, number, end, window)?;
        self.job = Some(Job::new(parts, FileName::Segment(number), check, 0));
        Ok(RepairProgress::Busy)
    }
}
