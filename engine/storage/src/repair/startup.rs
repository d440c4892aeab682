//! Repairs what recovery needs. The caller holds the journal's lock, and recovers again afterwards.

use super::RepairParts;
use super::job::{Job, Outcome};
use lockstep_journal::directory::{HardState, HardStateError, HardStateFile, HardStateLoad};
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::recovery::AmbiguousTail;
use lockstep_journal::repair::{FileName, LogEnd, SegmentCheck, SnapshotCheck, Window};
use lockstep_journal::storage::{Storage, StorageError, exists};
use lockstep_journal::{LogPosition, snapshot};

/// What a failed recovery lacks.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Missing {
    /// Batches between this segment and `end`.
    Log { segment: u64, end: LogEnd },
    /// Perhaps nothing: if no source can continue the log, it ends here.
    Tail(Box<AmbiguousTail>),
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
    /// No source that is worth waiting for continues the log. The next recovery accepts its end.
    NoContinuation,
    /// No source has what this text describes. The next step tries again.
    Failed(String),
}

/// How many nodes are known to have no copy of the log's end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Asked {
    /// Others must be awaited.
    TooFew,
    /// The others need not be awaited.
    Enough,
    /// The same, and these nodes are a quorum of the voters.
    Quorum,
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
    /// See [`SegmentCheck::accepting_uncommitted`]. It lasts for one attempt.
    is_last_resort: bool,
    has_repaired: bool,
    /// See [`SegmentCheck::continuing`].
    is_sole_voter: bool,
}

impl<S: Storage> StartupRepair<S> {
    pub fn new(parts: RepairParts<S>, missing: Missing, is_sole_voter: bool) -> Self {
        Self {
            is_sole_voter,
            parts,
            missing,
            window: Window::default(),
            plan: None,
            job: None,
            is_last_resort: false,
            has_repaired: false,
        }
    }

    /// The end of the log, if nothing more is known to be missing.
    pub fn ambiguous_tail(&self) -> Option<&AmbiguousTail> {
        match &self.missing {
            Missing::Tail(tail) => Some(tail),
            Missing::Log { .. } | Missing::StartPoint => None,
        }
    }

    /// Stores that a peer has seen this node acknowledge a batch of which its disk has no trace.
    pub fn record_lost_writes(&self) -> Result<(), HardStateError> {
        HardStateFile::update(&self.parts.journal, &self.parts.meta, HardState::with_lost_writes)
    }

    /// Ends the search for a continuation of the log.
    pub fn stop_asking(&self) -> Result<RepairProgress, HardStateError> {
        assert!(self.ambiguous_tail().is_some(), "only an operator gives up a batch that is known to be committed");
        let asked = |state| HardState { has_asked_copies: true, ..state };
        HardStateFile::update(&self.parts.journal, &self.parts.meta, asked)?;
        Ok(RepairProgress::NoContinuation)
    }

    /// `judge` gets the peers that have no copy of the log's end, and whether intact batches follow the damage.
    pub fn step(&mut self, judge: &mut dyn FnMut(&[u64], bool) -> Asked) -> Result<RepairProgress, HardStateError> {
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
            Outcome::Failed(_) if self.is_dispensable(job.file)? => {
                return Ok(RepairProgress::Busy);
            }
            // Recovery then names the first batch that is still missing.
            Outcome::Failed(_) if self.is_salvageable(job.file) && job.salvage(&mut self.window) => {
                self.plan = Some(Plan::Done);
                return Ok(RepairProgress::Repaired(job.file, "other copies, as far as they reach".to_owned()));
            }
            Outcome::Failed(why) => {
                // A peer's uncommitted batch may have made the previous segment look complete, so the next attempt
                // starts over.
                self.plan = None;
                let failed = RepairProgress::Failed(format!("{}: {why}", job.file));
                return Ok(self.escalate(job.peers_without_copy(), judge)?.unwrap_or(failed));
            }
            Outcome::Intact => RepairProgress::Busy,
            Outcome::Repaired(source) => {
                self.has_repaired = true;
                RepairProgress::Repaired(job.file, source.clone())
            }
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

    /// Whether `file` is a snapshot for which an older one, or the log alone, may do instead. Nothing replaces the
    /// oldest one from the replay floor on.
    fn is_dispensable(&self, file: FileName) -> Result<bool, StorageError> {
        let FileName::Snapshot(index) = file else { return Ok(false) };
        let floor = snapshot::floor(&self.parts.journal)?;
        let has_older = match &self.plan {
            Some(Plan::Snapshots(older)) => older.last().is_some_and(|next| *next >= floor),
            _ => false,
        };
        Ok(floor == 0 || index < floor || has_older)
    }

    /// Whether a partial repair of `file` is safe: a partly restored segment could look complete, and an uncommitted
    /// batch would block the repair with the right one.
    fn is_salvageable(&self, file: FileName) -> bool {
        let exists = exists(&self.parts.journal, &file.to_string()) == Ok(true);
        exists && matches!(self.missing, Missing::Log { .. }) && !self.is_last_resort
    }

    /// Decides what follows a failed attempt at a log whose end is unknown. `None`: another attempt, later.
    fn escalate(
        &mut self,
        asked: Option<Vec<u64>>,
        judge: &mut dyn FnMut(&[u64], bool) -> Asked,
    ) -> Result<Option<RepairProgress>, HardStateError> {
        let was_last_resort = std::mem::take(&mut self.is_last_resort);
        let has_later_batch = match &self.missing {
            // The tail may have moved.
            Missing::Tail(_) if self.has_repaired => {
                return Ok(Some(if self.advance_tail() { RepairProgress::Busy } else { RepairProgress::Done }));
            }
            Missing::Tail(tail) => tail.has_later_batch,
            Missing::Log { end: LogEnd::Unknown { .. }, .. } => true,
            Missing::Log { .. } | Missing::StartPoint => return Ok(None),
        };
        let asked = asked.map_or(Asked::TooFew, |asked| judge(&asked, has_later_batch));
        if asked == Asked::TooFew {
            return Ok(None);
        }
        if self.parts.is_clustered && !was_last_resort {
            self.is_last_resort = true;
            return Ok(Some(RepairProgress::Busy));
        }
        let Some(tail) = self.ambiguous_tail() else {
            // A batch that is known to be committed is missing, and only an operator may give it up.
            return Ok(None);
        };
        // Every quorum has a copy of a committed batch, so a disk has lost it. The next leader must have it, or
        // suspend.
        if let Some(commit) = tail.presumed_commit.filter(|_| asked == Asked::Quorum) {
            let proven = |state: HardState| HardState { torn_commit: state.torn_commit.max(commit), ..state };
            HardStateFile::update(&self.parts.journal, &self.parts.meta, proven)?;
        }
        Ok(Some(self.stop_asking()?))
    }

    /// Moves an ambiguous tail to the end of what was fetched, so that the sources are asked for more without another
    /// recovery and another wait. Returns false if recovery must look first, because intact batches followed the
    /// damage.
    fn advance_tail(&mut self) -> bool {
        let Missing::Tail(ambiguous) = &mut self.missing else {
            return false;
        };
        let options = ReadOptions { from: ambiguous.tail, ..ReadOptions::ALL };
        let mut reader = JournalReader::new(self.parts.journal.clone(), &self.parts.meta, options);
        while let Ok(Some(_)) = reader.next_batch() {}
        if ambiguous.has_later_batch || *reader.tail() == ambiguous.tail {
            return false;
        }
        ambiguous.tail = *reader.tail();
        self.plan = None;
        self.is_last_resort = false;
        self.has_repaired = false;
        true
    }

    fn begin_job(&mut self) -> Result<RepairProgress, HardStateError> {
        if matches!(self.plan, Some(Plan::Done)) && self.advance_tail() {
            return Ok(RepairProgress::Busy);
        }
        let parts = &self.parts;
        let window = &mut self.window;
        let plan = match (&mut self.plan, &self.missing) {
            (Some(plan), _) => plan,
            (none, &Missing::Log { segment, end }) => none.insert(Plan::Forward { segment, end }),
            (none, Missing::Tail(ambiguous)) => none.insert(Plan::Forward {
                segment: ambiguous.tail.position.segment(parts.meta.segment_data_length),
                end: LogEnd::Unknown { index: ambiguous.tail.index + 1 },
            }),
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
        let acknowledged = HardStateLoad::read(&parts.journal, &parts.meta)?.state.acknowledged;
        let check = SegmentCheck::new(&parts.journal, &parts.meta, number, end, window)?.knowing(acknowledged);
        let mut check = if self.is_last_resort { check.accepting_uncommitted() } else { check };
        if let Missing::Tail(tail) = &self.missing {
            check = check.continuing(tail, self.is_sole_voter);
        }
        self.job = Some(Job::new(parts, FileName::Segment(number), check, 0));
        Ok(RepairProgress::Busy)
    }
}
