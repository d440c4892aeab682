//! Replays a journal through the state machine, for recovery, `journal replay` and tests.
//!
//! It compares every digest in the log with the calculated one. A state machine that disagrees with
//! its own log must not trade. In a cluster the logged digests are those of the leaders, any of
//! which may have been wrong, so a mismatch is only recorded here and the nodes compare their
//! states with each other.

use lockstep_core::{ApplyError, StateMachine};
use lockstep_journal::{BatchHeader, BatchView};
use lockstep_pipeline::engine::{apply_fatal, batch_info};
use lockstep_pipeline::poison::{Body, Exclusions, apply_skips, mark};
use lockstep_record::event::EventSink;
use lockstep_record::{BatchInfo, Sequence};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use thiserror::Error;

/// Number of digests retained, by batch index. A logged digest of an older batch is counted but not
/// compared.
const DIGESTS_MAX: usize = 1 << 14;

/// A digest in the log that differs from the calculated one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error(
    "batch {logged_in} records the digest after batch {index} as {logged:016x} with feature set {logged_set:x}, replay gives \
     {calculated:016x} with {calculated_set:x}"
)]
pub struct DigestMismatch {
    pub index: u64,
    pub logged_in: u64,
    pub logged: u64,
    pub calculated: u64,
    pub logged_set: u64,
    pub calculated_set: u64,
}

/// Applies batches in order, and checks the digests in the log.
#[derive(Debug)]
pub struct Replayer {
    pub machine: StateMachine,
    /// Index, digest and feature set.
    digests: Vec<(u64, u64, u64)>,
    pub batches: u64,
    pub records: u64,
    pub digests_compared: u64,
    pub digests_too_old: u64,
    /// Whether the digests in the log come from several nodes.
    is_clustered: bool,
    /// Set if the last compared digest did not match.
    difference: Option<DigestMismatch>,
    exclusions: Exclusions,
    /// The next excluded record; `u64::MAX` = none.
    next_excluded: u64,
}

impl Replayer {
    pub fn new(machine: StateMachine) -> Self {
        Self {
            machine,
            digests: vec![(0, 0, 0); DIGESTS_MAX],
            batches: 0,
            records: 0,
            digests_compared: 0,
            digests_too_old: 0,
            is_clustered: false,
            difference: None,
            exclusions: Exclusions::default(),
            next_excluded: u64::MAX,
        }
    }

    /// Excludes skipped records, and stops before an unresolved poison record.
    pub fn excluding(mut self, exclusions: Exclusions) -> Self {
        self.set_exclusions(exclusions);
        self
    }

    /// Sets the exclusions for the records that follow.
    pub fn set_exclusions(&mut self, exclusions: Exclusions) {
        self.next_excluded = exclusions.next_from(self.machine.last_sequence().0 + 1);
        self.exclusions = exclusions;
    }

    /// For a cluster's log: a digest mismatch is recorded instead of being an error.
    pub fn clustered(mut self, is_clustered: bool) -> Self {
        self.is_clustered = is_clustered;
        self
    }

    /// Cluster only: the mismatch that makes the current state suspect. Diverged states never
    /// converge, so a later matching digest shows that an earlier leader was wrong.
    pub fn difference(&self) -> Option<&DigestMismatch> {
        self.difference.as_ref()
    }

    /// Continues after a snapshot. The log may contain the snapshot's digest.
    pub fn after_snapshot(machine: StateMachine) -> Self {
        let mut replayer = Self::new(machine);
        replayer.keep_digest();
        replayer
    }

    /// Applies one batch.
    pub fn apply(&mut self, batch: &BatchView<'_>, sink: &mut dyn EventSink) -> Result<(), Fatal> {
        self.apply_with(batch, |machine, info, records| {
            machine.apply_with_prefetch(info, records, batch.prefetch_bytes(), sink)
        })
    }

    /// Like [`Self::apply`], compiled for one type of sink (`StateMachine::apply_for`).
    #[inline]
    pub fn apply_for<S: EventSink>(&mut self, batch: &BatchView<'_>, sink: &mut S) -> Result<(), Fatal> {
        self.apply_with(batch, |machine, info, records| machine.apply_for(info, records, batch.prefetch_bytes(), sink))
    }

    #[inline(always)]
    fn apply_with(
        &mut self,
        batch: &BatchView<'_>,
        apply: impl FnOnce(&mut StateMachine, &BatchInfo, &[u8]) -> Result<(), ApplyError>,
    ) -> Result<(), Fatal> {
        self.check_digest(&batch.header)?;
        let info = batch_info(&batch.header)?;
        let body;
        let records = if batch.header.next_sequence() <= self.next_excluded {
            batch.body()
        } else {
            body = self.body_with_skips(batch)?;
            body.bytes()
        };
        apply(&mut self.machine, &info, records).map_err(|e| apply_fatal(&e))?;
        mark::end();
        self.keep_digest();
        self.batches += 1;
        self.records += u64::from(batch.header.record_count);
        Ok(())
    }

    /// The body of a batch that contains excluded records.
    #[cold]
    fn body_with_skips(&mut self, batch: &BatchView<'_>) -> Result<Body, Fatal> {
        let header = &batch.header;
        let poison = self.exclusions.poison.as_ref();
        if let Some(poison) = poison.filter(|p| p.sequence < header.next_sequence()) {
            let what = format!("record {} aborted the last run, so it is not applied: {}", poison.sequence, poison.why);
            return Err(Fatal::new(ExitCode::PoisonRecord, what));
        }
        self.next_excluded = self.exclusions.next_from(header.next_sequence());
        let first = Sequence(header.first_sequence);
        apply_skips(batch.body(), first, &self.exclusions.skips).map_err(|e| {
            let what = format!("batch {}: {e}", header.index);
            Fatal::new(ExitCode::JournalDamaged, what)
        })
    }

    #[inline(always)]
    fn keep_digest(&mut self) {
        let (index, set) = (self.machine.last_index().0, self.machine.features().set_version);
        self.digests[(index as usize) % DIGESTS_MAX] = (index, self.machine.digest(), set);
    }

    fn check_digest(&mut self, header: &BatchHeader) -> Result<(), Fatal> {
        if header.digest_index == 0 {
            return Ok(());
        }
        let (index, digest, set) = self.digests[(header.digest_index as usize) % DIGESTS_MAX];
        if index != header.digest_index {
            self.digests_too_old += 1;
            return Ok(());
        }
        self.digests_compared += 1;
        let differs = digest != header.digest || set != header.feature_set_version;
        self.difference = differs.then_some(DigestMismatch {
            index,
            logged_in: header.index,
            logged: header.digest,
            calculated: digest,
            logged_set: header.feature_set_version,
            calculated_set: set,
        });
        if let Some(difference) = self.difference.filter(|_| !self.is_clustered) {
            let what = format!("replay diverged: {difference}; keep the journal, do not trade on it, and report it");
            return Err(Fatal::new(ExitCode::Diverged, what));
        }
        Ok(())
    }

    /// Sequence of the last applied record.
    pub fn last_sequence(&self) -> Sequence {
        self.machine.last_sequence()
    }
}
