//! Applies committed batches to the state machine.
//!
//! A batch first triggers everything that is due at its timestamp, such as expiries. Then its records are applied one
//! by one. All consequences of a record are complete before the next record begins, unless they exceed the work limit
//! (`matching/cascade.rs`).

mod look_ahead;
pub(crate) mod records;

use crate::error::ApplyError;
use crate::matching::outbox::Outbox;
use crate::matching::positions::PURGE_SLICE;
use crate::state::machine::StateMachine;
use crate::state::work::Work;
use lockstep_record::batch::BatchKind;
use lockstep_record::event::EventSink;
use lockstep_record::{BatchInfo, LogIndex, Record, Sequence, Timestamp};
use look_ahead::LookAhead;

impl StateMachine {
    /// Applies one committed batch. `records` holds its records, contiguous and 8-byte aligned.
    ///
    /// After an error the node must stop: the batch may be partially applied, and every later call
    /// fails.
    pub fn apply(&mut self, batch: &BatchInfo, records: &[u8], sink: &mut dyn EventSink) -> Result<(), ApplyError> {
        self.apply_with_prefetch(batch, records, &[], sink)
    }

    /// Like [`Self::apply`], with the next batch's bytes as a prefetch hint.
    ///
    /// `next_batch` is prefetched while the last records are applied, which makes a replay faster. It may hold any
    /// bytes and never changes the result.
    pub fn apply_with_prefetch(
        &mut self,
        batch: &BatchInfo,
        records: &[u8],
        next_batch: &[u8],
        mut sink: &mut dyn EventSink,
    ) -> Result<(), ApplyError> {
        self.apply_for(batch, records, next_batch, &mut sink)
    }

    /// Like [`Self::apply_with_prefetch`], monomorphized for one sink type.
    ///
    /// Each sink type instantiates most of `matching` again: several seconds of build time and 200 KB of
    /// code. Use it only on the order path and in benches that measure that path.
    pub fn apply_for<S: EventSink>(
        &mut self,
        batch: &BatchInfo,
        records: &[u8],
        next_batch: &[u8],
        sink: &mut S,
    ) -> Result<(), ApplyError> {
        if self.stopped {
            return Err(ApplyError::Stopped);
        }
        self.stopped = true;
        self.check_batch(batch)?;
        let mut out = Outbox {
            sink,
            digest: self.digest,
            time_ns: batch.timestamp.0.saturating_sub(self.day.midnight),
            timestamp: batch.timestamp,
            after_outage: batch.kind == BatchKind::TermStartAfterOutage && self.calendar.halts_after_outage(),
            changes_members: batch.kind == BatchKind::Membership,
        };
        let mut rest = records;
        let mut record_count = batch.record_count;
        if batch.kind.begins_term() {
            self.end_term();
            // Only the leader that staged them would commit them.
            self.discard_staged();
            // Connections end with the leader that held them; cancel-on-disconnect does not fire.
            self.begin_grace(batch.timestamp);
            if out.after_outage && self.features.corrections_0_4 {
                self.repeat_volatility_auctions(batch.timestamp);
            }
            // The timeline starts before due timers fire, because their messages and numbers belong
            // to the new timeline.
            if record_count > 0
                && let Some(after) = self.apply_start_timeline(rest, &mut out)?
            {
                rest = after;
                record_count -= 1;
            }
        }
        self.position.term = batch.term;
        self.position.index = batch.index;
        self.position.timestamp = batch.timestamp;
        self.work = Work::default();
        if self.risk.cancel_only_until <= batch.timestamp {
            self.end_cancel_only(&mut out);
        }
        if self.active.next <= batch.timestamp {
            self.change_due_features(false, &mut out);
        }
        if self.is_migrating() {
            self.migrate_some();
        }
        if self.order_rules.firms.is_converting() {
            self.order_rules.firms.convert_slice(&self.order_rules.stored);
        }
        if self.is_purging_positions() {
            self.purge_positions(PURGE_SLICE);
        }
        self.expire_slice(&mut out);
        self.finish(&mut out);
        self.advance_sweep(&mut out);
        let mut ahead = LookAhead::new(rest);
        ahead.begin(self, record_count, next_batch);
        for _ in 0..record_count {
            ahead.step(self);
            let sequence = Sequence(self.position.sequence.0 + 1);
            let parsed = Record::parse(rest);
            let (record, after) = parsed.map_err(|error| ApplyError::Malformed { sequence, error })?;
            self.position.sequence = sequence;
            self.work = Work::default();
            out.sink.record(sequence, &record);
            self.apply_record(&record, &mut out)?;
            self.finish(&mut out);
            self.advance_sweep(&mut out);
            rest = after;
        }
        if !rest.is_empty() {
            return Err(ApplyError::TrailingBytes { index: batch.index, bytes: rest.len() });
        }
        self.digest = out.digest;
        self.stopped = false;
        Ok(())
    }

    /// Completes the consequences of a record before the next one, up to the work limit.
    #[inline(always)]
    fn finish<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        if self.touched.any() {
            self.run_cascades(out);
        }
        self.cancel_if_protection_triggered(out);
        while self.touched.any() && self.has_work_left() {
            // Orders were cancelled, so the quote may have changed.
            self.run_cascades(out);
            self.cancel_if_protection_triggered(out);
        }
    }

    /// Advances the oldest sweep (incremental mass cancel) by one slice.
    #[inline(always)]
    fn advance_sweep<S: EventSink>(&mut self, out: &mut Outbox<'_, S>) {
        if self.sessions.sweeps.any() {
            self.sweep_slice(out);
            self.finish(out);
        }
    }

    fn check_batch(&self, batch: &BatchInfo) -> Result<(), ApplyError> {
        let index = batch.index;
        let last = &self.position;
        let expected = LogIndex(last.index.0.saturating_add(1));
        if index != expected {
            return Err(ApplyError::IndexOutOfOrder { expected, found: index });
        }
        let expected = Sequence(last.sequence.0.saturating_add(1));
        // The sequences of the batch must not overflow.
        let ends = batch.first_sequence.0.checked_add(u64::from(batch.record_count));
        if batch.first_sequence != expected || ends.is_none() {
            let found = batch.first_sequence;
            return Err(ApplyError::SequenceOutOfOrder { index, expected, found });
        }
        if batch.term < last.term {
            return Err(ApplyError::TermOutOfOrder { index, last: last.term, found: batch.term });
        }
        if batch.timestamp <= last.timestamp {
            let last = last.timestamp;
            let found = batch.timestamp;
            return Err(ApplyError::TimestampOutOfOrder { index, last, found });
        }
        Ok(())
    }

    /// The digest of all events so far. Nodes with the same log have the same digest.
    pub fn digest(&self) -> u64 {
        self.digest.0
    }

    /// Sequence of the last record that was applied; 0 = none.
    pub fn last_sequence(&self) -> Sequence {
        self.position.sequence
    }

    /// Index of the last batch that was applied; 0 = none.
    pub fn last_index(&self) -> LogIndex {
        self.position.index
    }

    /// When the next batch is needed even if no record arrives. An idle leader then sequences an
    /// empty batch.
    ///
    /// While a sweep, an expiry, a migration, a purge of positions or a backlog of triggered orders is in progress, the
    /// deadline is the current time, because each batch advances that work by one slice.
    pub fn next_deadline(&self) -> Option<Timestamp> {
        let sweeps =
            (self.day.open && self.sessions.sweeps.any()) || self.is_migrating() || self.is_purging_positions();
        let slice = (sweeps || self.has_backlog()).then_some(self.position.timestamp);
        let due = || [self.next_due(), self.active.next_change(), self.cancel_only_until()];
        slice.or_else(|| due().into_iter().flatten().min())
    }
}
