//! Applies committed batches to the state machine.
//!
//! A batch first triggers everything that is due at its timestamp, such as expiries. Then its records are applied one
//! by one. All consequences of a record are complete before the next record begins, unless they exceed the work limit
//! (`matching/execution/cascade.rs`).

mod look_ahead;
pub(crate) mod records;

use crate::error::ApplyError;
use crate::matching::cancels::pending_cancels::BATCH_VISITS;
use crate::matching::reports::outbox::Outbox;
use crate::matching::risk::positions::PURGE_SLICE;
use crate::state::execution::work::Work;
use crate::state::machine::StateMachine;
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
            // A record supplies the midnight, which may be later than the batch.
            time_ns: batch.timestamp.0.saturating_sub(self.day.midnight),
            timestamp: batch.timestamp,
            after_outage: false,
            changes_members: batch.kind == BatchKind::Membership,
            has_overdue_timers: false,
        };
        if batch.kind.follows_outage() {
            out.after_outage = self.calendar.halts_after_outage();
            self.begin_reconnect_period(batch.timestamp);
        }
        let mut rest = records;
        let mut record_count = batch.record_count;
        if batch.kind.begins_term() {
            self.end_term();
            // Only the leader that staged definition records would commit them.
            self.discard_staged();
            // Connections end with the leader that held them; cancel-on-disconnect does not fire.
            self.begin_grace(batch.timestamp);
            // The timeline starts before due timers fire, because their messages and numbers belong
            // to the new timeline.
            if record_count > 0
                && let Some(after) = self.apply_start_timeline(batch.term, rest, &mut out)?
            {
                rest = after;
                record_count -= 1;
            }
        }
        self.begin_batch(batch, rest, &mut out);
        let mut ahead = LookAhead::new(rest);
        ahead.begin(self, record_count, next_batch);
        for _ in 0..record_count {
            ahead.step(self);
            let sequence = Sequence(self.applied.sequence.0 + 1);
            let parsed = Record::parse(rest);
            let (record, after) = parsed.map_err(|error| ApplyError::Malformed { sequence, error })?;
            self.applied.sequence = sequence;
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
        if self.is_stopped_by_ledger() {
            out.with_dyn_sink(|out| self.suspend_for_ledger(out));
            self.finish(&mut out);
        }
        self.digest = out.digest;
        self.stopped = false;
        Ok(())
    }

    /// Advances the log position to a batch, fires what is due at its time, and runs one slice of each unfinished task.
    /// `records` are only read, to find the overdue timers that they depend on.
    #[inline(always)]
    fn begin_batch<S: EventSink>(&mut self, batch: &BatchInfo, records: &[u8], out: &mut Outbox<'_, S>) {
        self.applied.term = batch.term;
        self.applied.index = batch.index;
        self.applied.timestamp = batch.timestamp;
        self.work = Work::default();
        self.pending_cancels.budget = BATCH_VISITS;
        if self.risk.cancel_only_until <= batch.timestamp {
            self.end_cancel_only(out);
        }
        if self.active.next <= batch.timestamp {
            self.change_due_features(false, out);
        }
        if self.is_migrating() {
            self.migrate_some();
        }
        if self.order_rules.is_converting {
            self.order_rules.convert_slice();
        }
        if self.is_purging_positions() {
            self.purge_positions(PURGE_SLICE);
        }
        self.expire_slice(out);
        if out.has_overdue_timers {
            self.fire_overdue_for(records, out);
        }
        if self.pending_cancels.any() {
            self.cancel_slice(out);
        }
        self.finish(out);
        self.advance_sweep(out);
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
        let last = &self.applied;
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
        self.applied.sequence
    }

    /// Index of the last batch that was applied; 0 = none.
    pub fn last_index(&self) -> LogIndex {
        self.applied.index
    }

    /// When the next batch is needed even if no record arrives. An idle leader then sequences an
    /// empty batch.
    ///
    /// While a sweep, an expiry, a migration of orders or rule states, a purge of positions or a backlog of triggered
    /// orders is in progress, the deadline is the current time, because each batch advances that work by one slice.
    pub fn next_deadline(&self) -> Option<Timestamp> {
        let sweeps = (self.day.open && self.sessions.sweeps.any())
            || self.is_migrating()
            || self.order_rules.is_converting
            || self.is_purging_positions();
        if sweeps || self.has_backlog() {
            return Some(self.applied.timestamp);
        }
        [self.next_due(), self.active.next_change(), self.cancel_only_until()].into_iter().flatten().min()
    }
}
