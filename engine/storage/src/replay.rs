//! Replays a journal through the state machine, for recovery, `journal replay` and tests.
//!
//! It compares every digest in the log with the calculated one. A state machine that disagrees with
//! its own log must not trade. In a cluster the logged digests are those of the leaders, so a
//! mismatch is only recorded here, and consensus decides what follows from it (decision 0127).

use lockstep_core::{ApplyError, StateMachine};
use lockstep_journal::BatchView;
use lockstep_pipeline::engine::{apply_fatal, batch_info};
use lockstep_pipeline::poison::{Body, Exclusions, apply_skips, mark};
use lockstep_pipeline::status::digests::{DigestCheck, DigestMismatch, LoggedDigest};
use lockstep_record::event::EventSink;
use lockstep_record::{BatchInfo, Sequence};
use lockstep_runtime::fatal::{ExitCode, Fatal};

/// Applies batches in order, and checks the digests in the log.
#[derive(Debug)]
pub struct Replayer {
    pub machine: StateMachine,
    pub digests: DigestCheck,
    pub batches: u64,
    pub records: u64,
    pub digests_compared: u64,
    pub digests_too_old: u64,
    /// The last batch after which the state is known to be the one that the log's leaders had.
    pub agreed_index: u64,
    /// Whether the digests in the log come from several nodes.
    is_clustered: bool,
    /// See [`Self::difference`].
    difference: Option<DigestMismatch>,
    exclusions: Exclusions,
    /// The next excluded record; `u64::MAX` = none.
    next_excluded: u64,
}

impl Replayer {
    pub fn new(machine: StateMachine) -> Self {
        Self {
            digests: DigestCheck::new(&machine),
            agreed_index: machine.last_index().0,
            machine,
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

    /// Cluster only: the mismatch that makes the current state suspect. A later matching digest clears it, unless the
    /// leader that logged the mismatching digest was serving clients.
    pub fn difference(&self) -> Option<&DigestMismatch> {
        self.difference.as_ref()
    }

    /// Continues after a snapshot. The log may contain the snapshot's digest.
    pub fn after_snapshot(machine: StateMachine) -> Self {
        Self::new(machine)
    }

    /// Applies one batch. The instruction ratchet finds this function by its name.
    #[inline(never)]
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
        self.check_digest(batch)?;
        let info = batch_info(&batch.header)?;
        let body;
        let records = if batch.header.next_sequence() <= self.next_excluded {
            batch.body()
        } else {
            body = self.body_with_skips(batch)?;
            body.bytes()
        };
        self.machine.reserve_orders(info.record_count);
        apply(&mut self.machine, &info, records).map_err(|e| apply_fatal(&e))?;
        mark::end();
        self.digests.handle_applied(&self.machine);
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

    fn check_digest(&mut self, batch: &BatchView<'_>) -> Result<(), Fatal> {
        let was_contradicted = self.digests.contradiction().is_some();
        let mismatch = match self.digests.handle_batch(batch) {
            LoggedDigest::Absent => return Ok(()),
            LoggedDigest::TooOld => {
                self.digests_too_old += 1;
                return Ok(());
            }
            LoggedDigest::Same => {
                self.agreed_index = self.agreed_index.max(batch.header.digest_index);
                None
            }
            LoggedDigest::Different(mismatch) => Some(mismatch),
        };
        self.digests_compared += 1;
        if !was_contradicted {
            self.difference = mismatch;
        }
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
