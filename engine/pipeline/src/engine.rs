//! The engine agent: applies committed batches from the log buffer to the state machine.
//!
//! It never applies an uncommitted batch. While events of the last batch wait for space in the
//! egress ring, it applies no further batch. It pauses before a record that aborted the previous run
//! ([`crate::poison`]), and ends after the record that backs its release out.

use crate::metrics::trading::TradingMetrics;
use crate::pages::StatePages;
use crate::poison::{Decision, Hold, apply_skips, mark, skip_in};
use crate::queries::QuerySlot;
use crate::sink::{EgressSink, YieldingSink};
use crate::status::digests::DigestCheck;
use crate::status::{AppliedDigest, FinalState, Status};
use lockstep_config::AgentName;
use lockstep_core::{ApplyError, StateMachine};
use lockstep_journal::{BatchHeader, LogBuffer, LogBufferReader, LogPosition};
use lockstep_net::WaitSet;
use lockstep_record::batch::BatchKind;
use lockstep_record::{BatchInfo, LogIndex, Sequence, Term, Timestamp};
use lockstep_runtime::agent::{Agent, Now};
use lockstep_runtime::counters::{Counter, CounterId, Counters};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use std::sync::Arc;
use std::time::Duration;

/// How often a parked engine checks a full egress ring. Its consumers do not wake it.
const BACKPRESSURE_POLL: Duration = Duration::from_micros(100);

/// Most batches applied in one duty cycle, so that order entry on the same thread is not starved.
const BATCHES_MAX: usize = 64;
/// After this many events and steps, which take up to about a millisecond, a duty cycle begins no further batch.
const WORK_MAX: u64 = 1_024;
/// Most batches in one duty cycle that each advance sliced work, which need not emit events. A backlog shrinks only
/// with more than one, because the sequencer may add one in each cycle.
const SLICES_MAX: usize = 2;

#[derive(Debug)]
struct EngineCounters {
    index: Counter,
    sequence: Counter,
    events: Counter,
    egress_full: Counter,
    open_orders: Counter,
    answered_term: Counter,
    answered_index: Counter,
}

pub struct EngineAgent {
    machine: StateMachine,
    log: LogBufferReader,
    buffer: Arc<LogBuffer>,
    sink: EgressSink,
    status: Arc<Status>,
    queries: Arc<QuerySlot>,
    /// Page checksums for the scrub.
    pages: Arc<StatePages>,
    /// Set only while a poison record is unresolved.
    hold: Option<Hold>,
    /// `None` on a single node, whose log has only its own digests.
    digests: Option<DigestCheck>,
    /// The last term in which a client has logged in.
    served_term: Term,
    /// Whether this node was the leader of `served_term`.
    has_led_served_term: bool,
    counters: EngineCounters,
    trading: TradingMetrics,
}

impl std::fmt::Debug for EngineAgent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EngineAgent").field("index", &self.machine.last_index()).finish_non_exhaustive()
    }
}

impl EngineAgent {
    pub fn new(
        machine: StateMachine,
        log: LogBufferReader,
        buffer: Arc<LogBuffer>,
        sink: EgressSink,
        status: Arc<Status>,
        queries: Arc<QuerySlot>,
        counters: &Counters,
    ) -> Self {
        let mut agent = Self {
            trading: TradingMetrics::new(&machine, counters),
            machine,
            log,
            buffer,
            sink,
            status,
            queries,
            pages: Arc::default(),
            hold: None,
            digests: None,
            served_term: Term(0),
            has_led_served_term: false,
            counters: EngineCounters {
                index: counters.counter(CounterId::AppliedIndex),
                sequence: counters.counter(CounterId::AppliedSequence),
                events: counters.counter(CounterId::Events),
                egress_full: counters.counter(CounterId::EgressFull),
                open_orders: counters.counter(CounterId::OpenOrders),
                answered_term: counters.counter(CounterId::AnsweredTerm),
                answered_index: counters.counter(CounterId::AnsweredIndex),
            },
        };
        // A restarted node shows the recovered state before it applies its next batch.
        agent.publish_counters();
        agent.record_batch();
        agent
    }

    /// The state, for benches that run this agent on their own thread.
    pub fn machine(&self) -> &StateMachine {
        &self.machine
    }

    /// Page checksums of the state, for the scrub.
    pub fn pages(&self) -> &Arc<StatePages> {
        &self.pages
    }

    /// Holds the engine before a poison record.
    pub fn with_hold(mut self, hold: Option<Hold>) -> Self {
        if let Some(hold) = &hold {
            self.status.set_held(hold.sequence, LogIndex(0));
        }
        self.hold = hold;
        self
    }

    /// Continues the check that recovery has begun.
    pub fn with_digests(mut self, digests: Option<DigestCheck>) -> Self {
        if let Some(digests) = &digests {
            self.status.served.publish(digests);
        }
        self.digests = digests;
        self
    }

    /// Returns whether the engine must hold before the next batch because it contains the poison
    /// record. Releases the hold once the record is resolved.
    #[cold]
    fn must_hold(&mut self, yield_now: &mut dyn FnMut()) -> Result<bool, Fatal> {
        let Some(hold) = &mut self.hold else {
            return Ok(false);
        };
        if !self.sink.drain() {
            return Ok(true);
        }
        let Some(next) = self.log.peek_committed(LogPosition(0)) else {
            return Ok(true);
        };
        let index = next.header.index;
        let end = next.end();
        if next.header.next_sequence() <= hold.sequence.0 {
            return Ok(false);
        }
        self.status.set_held(hold.sequence, LogIndex(index));
        // Read the flag before scanning the log: the log then contains everything that the peers
        // had when they applied the batch.
        let may_apply = self.status.may_apply_held();
        hold.scanned = hold.scanned.max(end);
        let mut decision = None;
        while decision.is_none()
            && let Some(later) = self.log.peek_committed(hold.scanned)
        {
            let first = Sequence(later.header.first_sequence);
            decision = skip_in(later.body(), first, hold.sequence.0);
            hold.scanned = later.end();
        }
        let Some(skip) = decision else {
            if may_apply {
                tracing::warn!(
                    sequence = hold.sequence.0,
                    "a majority of the peers has applied the record that aborted this node's last run; applying it again"
                );
                hold.persist(Decision::Apply)?;
                self.release_hold();
            }
            return Ok(!may_apply);
        };
        hold.persist(Decision::Skip(&skip))?;
        if let Some(batch) = self.log.next_committed() {
            let info = batch_info(&batch.header)?;
            if let Some(digests) = &mut self.digests {
                digests.handle_batch(&batch);
            }
            let body = apply_skips(batch.body(), info.first_sequence, std::slice::from_ref(&skip));
            let body = body.map_err(|e| {
                let what = format!("batch {}: {e}", info.index);
                Fatal::new(ExitCode::JournalDamaged, what)
            })?;
            let mut sink = YieldingSink { sink: &mut self.sink, status: &self.status, yield_now };
            self.machine.apply_for(&info, body.bytes(), &[], &mut sink).map_err(|e| apply_fatal(&e))?;
            mark::end();
        }
        tracing::warn!(sequence = skip.sequence, by = %skip.by, "skipped a poison record");
        self.record_batch();
        self.publish_status();
        self.release_hold();
        Ok(false)
    }

    #[inline(always)]
    fn is_backed_out(&self) -> bool {
        self.status.back_out.holds_at(self.machine.back_out_index())
    }

    fn has_sliced_work(&self) -> bool {
        self.machine.next_deadline().is_some_and(|deadline| deadline <= self.machine.last_timestamp())
    }

    fn release_hold(&mut self) {
        self.hold = None;
        self.status.set_held(Sequence(0), LogIndex(0));
    }

    /// Publishes the digest of the batch that was just applied. In a cluster, a leader with clients also records that
    /// it has responded up to this batch.
    #[inline]
    fn record_batch(&mut self) {
        let status = &*self.status;
        let index = self.machine.last_index().0;
        status.digests.record(index, self.machine.digest());
        status.streams.batch_ends.record(index, self.sink.frames());
        let Some(digests) = &mut self.digests else {
            return;
        };
        digests.handle_applied(&self.machine);
        status.served.publish(digests);
        let Some(term) = digests.served_term() else {
            return;
        };
        if self.served_term != term {
            self.served_term = term;
            self.has_led_served_term = status.leading() == Some(term);
        }
        if self.has_led_served_term {
            status.served.set_answered(term, index);
            self.counters.answered_term.set(term.0);
            self.counters.answered_index.set(index);
        }
    }

    fn publish_trading(&mut self, now: Now) {
        let tally = &mut self.sink.tally;
        self.trading.publish(now, &self.machine, tally, &self.status);
    }

    fn publish_status(&self) {
        self.status.suspension.publish(&self.machine);
        let applied = AppliedDigest {
            index: self.machine.last_index(),
            digest: self.machine.digest(),
            feature_set: self.machine.features().set_version,
        };
        let sequence = self.machine.last_sequence();
        self.status.set_applied(applied, sequence, self.machine.next_deadline());
        self.status.set_access_sequence(self.machine.access_sequence());
        self.publish_counters();
    }

    fn publish_counters(&self) {
        self.counters.index.set(self.machine.last_index().0);
        self.counters.sequence.set(self.machine.last_sequence().0);
        self.counters.events.set(self.sink.events());
        self.counters.egress_full.set(self.sink.full());
        self.counters.open_orders.set(u64::from(self.machine.open_order_count()));
    }
}

impl Agent for EngineAgent {
    fn name(&self) -> &'static str {
        "engine"
    }

    fn do_work(&mut self, now: Now) -> Result<usize, Fatal> {
        self.do_work_yielding(now, &mut || ())
    }

    fn do_work_yielding(&mut self, now: Now, yield_now: &mut dyn FnMut()) -> Result<usize, Fatal> {
        let mut applied = 0;
        let mut begins_term = false;
        let mut batches_max = BATCHES_MAX;
        if self.hold.is_some() {
            batches_max = if self.must_hold(yield_now)? { 0 } else { 1 };
        }
        let work_before = self.sink.work_done();
        while !self.is_backed_out() && applied < batches_max && self.sink.drain() {
            let Some(batch) = self.log.next_committed() else {
                break;
            };
            let info = batch_info(&batch.header)?;
            if let Some(digests) = &mut self.digests {
                digests.handle_batch(&batch);
            }
            self.trading.handle_batch(info.term, &mut self.sink.tally, &self.status);
            let mut sink = YieldingSink { sink: &mut self.sink, status: &self.status, yield_now: &mut *yield_now };
            self.machine.apply_for(&info, batch.body(), &[], &mut sink).map_err(|e| apply_fatal(&e))?;
            if info.kind.begins_term() {
                begins_term = true;
                self.status.streams.set_term_start(info.index.0);
            }
            self.record_batch();
            let times = &self.status.batch_times;
            times.handle_applied(info.index, self.sink.frames());
            applied += 1;
            let is_budget_spent = self.sink.work_done() - work_before >= WORK_MAX;
            if is_budget_spent || (applied >= SLICES_MAX && self.has_sliced_work()) {
                break;
            }
        }
        if self.sink.has_spilled() {
            if self.is_backed_out() {
                self.sink.drain();
            }
            self.status.set_engine_progress(self.sink.work_done());
            // No acknowledgement waits for the stream store, so it is woken only when the ring is full.
            self.status.wakers.wake(AgentName::Stream);
            self.status.wakers.wake(AgentName::OrderEntry);
        }
        if applied != 0 {
            mark::end();
            self.publish_status();
            self.status.wakers.wake(AgentName::OrderEntry);
            if self.status.feed.has_receivers() {
                self.status.wakers.wake(AgentName::Publisher);
            }
            if begins_term {
                // A new leader serves clients once a quorum has confirmed the state and the streams
                // after this batch.
                self.status.wakers.wake(AgentName::Consensus);
                self.status.wakers.wake(AgentName::Stream);
            }
        }
        if self.trading.is_due(now) {
            self.publish_trading(now);
        }
        // At most one query, between two batches: the state is consistent there, and trading is
        // delayed only briefly.
        let served = self.queries.serve(&self.machine);
        // This does not count as work, or an idle venue would never park.
        self.pages.serve(&self.machine);
        Ok(applied + served)
    }

    fn prepare_wait(&mut self, wait: &mut WaitSet) {
        if self.sink.has_spilled() {
            wait.limit(BACKPRESSURE_POLL);
        }
    }

    fn on_stop(&mut self, now: Now) -> Result<bool, Fatal> {
        self.publish_trading(now);
        // In a cluster, the last batches may still be uncommitted. Shutdown does not wait for them.
        let must_hold = self.hold.is_some() || self.is_backed_out();
        let committed = self.buffer.commit_position();
        let all = self.log.position() == committed;
        if all {
            self.log.release();
        }
        let finished = (all || must_hold) && self.sink.drain();
        if finished && !must_hold && self.status.final_state().is_none() {
            self.status
                .set_final(FinalState { hash: self.machine.state_hash(), sequence: self.machine.last_sequence() });
        }
        Ok(finished)
    }

    fn awaits(&self) -> String {
        let position = self.log.position().0;
        let committed = self.buffer.commit_position().0;
        format!(
            "{} bytes of the log to be applied, and ring space for {} bytes of events",
            committed - position,
            self.sink.spilled_length()
        )
    }
}

/// The fields of a batch header that are input to the state machine.
pub fn batch_info(header: &BatchHeader) -> Result<BatchInfo, Fatal> {
    let kind = BatchKind::from_u8(header.kind).ok_or_else(|| {
        let what = format!("batch {} is of kind {}: a newer binary wrote it", header.index, header.kind);
        Fatal::new(ExitCode::NewerFormat, what)
    })?;
    Ok(BatchInfo {
        kind,
        term: Term(header.term),
        index: LogIndex(header.index),
        first_sequence: Sequence(header.first_sequence),
        record_count: header.record_count,
        timestamp: Timestamp(header.timestamp),
        feature_set_version: header.feature_set_version,
    })
}

/// The fatal error for a batch that the state machine cannot apply.
pub fn apply_fatal(error: &ApplyError) -> Fatal {
    let code = match error {
        ApplyError::BoundsExceedNode { .. } => ExitCode::BoundsExceedNode,
        ApplyError::HaltPolicy { .. } | ApplyError::HaltPart { .. } | ApplyError::Feature { .. } => {
            ExitCode::NewerFormat
        }
        _ => ExitCode::JournalDamaged,
    };
    Fatal::new(code, format!("the state machine stopped: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus_agent::tests::open_journal;
    use crate::sequencer::{BatchLog, BatchSeal};
    use lockstep_config::definition::{record, signed};
    use lockstep_config::proposals::capacity_records;
    use lockstep_core::{Bounds, Capacity, RiskBounds, ShortText};
    use lockstep_record::Kind;
    use lockstep_record::command::{DayOpen, DayRoll, SetGrace};

    /// Commits all batches at once, and returns how many of them each duty cycle applies.
    fn batches_per_cycle(batches: &[Vec<Vec<u8>>]) -> Vec<usize> {
        let directory = tempfile::tempdir().unwrap();
        let (journal, timeline) = open_journal(directory.path());
        let buffer = Arc::clone(&journal.buffer);
        let reader = buffer.reader().unwrap();
        let log: &mut dyn BatchLog = &mut buffer.appender(timeline).unwrap();
        let mut sequence = 1;
        for (records, index) in batches.iter().zip(1..) {
            assert!(log.begin(records.iter().map(Vec::len).sum()) && records.iter().all(|record| log.push(record)));
            log.seal(&BatchSeal {
                kind: BatchKind::Commands,
                term: Term(1),
                index: LogIndex(index),
                first_sequence: Sequence(sequence),
                timestamp: Timestamp(index),
                commit_index: LogIndex(0),
                applied: AppliedDigest::default(),
                feature_set_version: 0,
            });
            sequence += records.len() as u64;
        }
        buffer.publish_commit(batches.len() as u64, buffer.published_position());
        let (ring, _consumers) = lockstep_runtime::ring::create(64 << 10, 1).unwrap();
        let sink = EgressSink::new(ring, 0);
        let status = Arc::new(Status::new(AppliedDigest::default(), LogIndex(0)));
        let counters = Counters::create(&directory.path().join("metrics")).unwrap();
        let machine = StateMachine::new(Capacity::default());
        let mut engine = EngineAgent::new(machine, reader, buffer, sink, status, Arc::default(), &counters);
        let cycles = std::iter::repeat_with(|| engine.do_work(Now { monotonic_ns: 0 }).unwrap());
        cycles.take_while(|applied| *applied != 0).collect()
    }

    #[test]
    fn a_duty_cycle_applies_many_cheap_batches_or_few_expensive_ones() {
        let one_event = signed(&record(&SetGrace { grace: 1 }, &[], ""), "anna", 1);
        assert_eq!(batches_per_cycle(&vec![vec![one_event.clone()]; 70]), [64, 6]);
        assert_eq!(batches_per_cycle(&vec![vec![one_event; 400]; 7]), [3, 3, 1]);

        // The roll starts a purge of positions, which takes eight slices and emits no event.
        let bounds =
            Bounds { open_orders_max: 4, instruments_max: 1, sessions_max: 1, firms_max: 1, price_levels_max: 4 };
        let risk = RiskBounds { positions_max: 8_192, ..RiskBounds::default() };
        let open = DayOpen { midnight: 0, date: 1, session_name: *b"       DAY", _reserved: Default::default() };
        let roll = DayRoll { midnight: 1, date: 2, times_from: 1, evening_times_from: 1, evening_ms: 0 };
        let mut batches = vec![Vec::new(); 20];
        batches[0].extend(capacity_records(&bounds, &risk));
        batches[0].extend([record(&open, &[], ""), record(&roll, &[], "")]);
        assert_eq!(batches_per_cycle(&batches), [2, 2, 2, 14]);
    }

    /// Regression: an unknown record part stopped the node with "journal damaged", and the operator
    /// began to repair an intact journal. The remedy is a newer binary.
    #[test]
    fn newer_format_is_not_reported_as_damage() {
        let sequence = Sequence(7);
        let kind = Kind(96);
        let text = |text: &[u8]| ShortText::new(text);
        let newer = [
            ApplyError::HaltPolicy { sequence, kind, version: 2 },
            ApplyError::HaltPart { sequence, kind, tag: 999 },
            ApplyError::Feature { sequence, number: 99, name: text(b"speed_bump"), release: text(b"7.1") },
        ];
        for error in newer {
            assert_eq!(apply_fatal(&error).code, ExitCode::NewerFormat, "{error}");
        }
        let damaged = apply_fatal(&ApplyError::Stopped);
        assert_eq!(damaged.code, ExitCode::JournalDamaged);
    }
}
