//! The sequencer: puts the records from order entry and operators into a total order, and groups
//! them into batches.
//!
//! It seals a batch when no input is left or a limit is reached; it never waits for more input. It
//! reads the rings round-robin, with a budget for each, so that none starves. `Sequencer` is a
//! plain state machine over [`BatchLog`]; `SequencerAgent` runs it.

use crate::consensus::LogEnd;
use crate::leadership::{Lead, Leadership};
use crate::outage::{CHECK_PERIOD_NS, OutageDetector};
use crate::status::leader_history::OUTAGE_NS_MIN;
use crate::status::{AppliedDigest, Status};
use crate::{suspension, timeline};
use lockstep_config::AgentName;
use lockstep_config::definition::record;
use lockstep_record::batch::BatchKind;
use lockstep_record::{Kind, LogIndex, Record, Sequence, Term, Timestamp};
use lockstep_runtime::agent::{Agent, Now};
use lockstep_runtime::clock::{BatchClock, CLOCK_STEP_NS_MAX, WallClock};
use lockstep_runtime::counters::{Counter, CounterId, Counters};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::ring::Consumer;
use std::ops::Range;
use std::sync::Arc;

/// Most records taken from one ring before moving to the next.
const RING_BUDGET: u32 = 32;
/// Most Mass Cancels in a batch. Each may remove 1,000 orders within its record, and the engine applies a batch without
/// a break. A lower limit would let a flood of cheap ones force a duty cycle for every few records.
pub const MASS_CANCELS_MAX: u32 = 16;

/// Limit on unapplied batches when an idle leader adds an empty one for an overdue deadline. A new
/// order waits behind all of them. Two are enough to keep the engine busy.
const EMPTY_AHEAD_MAX: u64 = 2;

/// The fields that the sequencer sets when it seals a batch.
#[derive(Clone, Copy, Debug)]
pub struct BatchSeal {
    pub kind: BatchKind,
    pub term: Term,
    pub index: LogIndex,
    pub first_sequence: Sequence,
    pub timestamp: Timestamp,
    pub commit_index: LogIndex,
    pub applied: AppliedDigest,
    pub feature_set_version: u64,
}

/// The writable end of the log. The log buffer's appender implements it.
pub trait BatchLog: Send {
    /// Opens a batch of up to `body_max` bytes. Returns false while the log buffer is full.
    fn begin(&mut self, body_max: usize) -> bool;
    /// Appends a record to the open batch. Returns false if it does not fit.
    fn push(&mut self, record: &[u8]) -> bool;
    /// Publishes the open batch.
    fn seal(&mut self, seal: &BatchSeal);
    /// Drops the open batch.
    fn erase(&mut self);
    /// Releases the log to other writers when this node stops leading.
    fn release(&mut self);
    /// Continues the log, which must end at `end`.
    fn resume_at(&mut self, end: LogEnd) -> LogTail;
}

/// The end of the log, which the next batch continues. Another node may have written the preceding
/// batches.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogTail {
    pub next_index: LogIndex,
    pub next_sequence: Sequence,
    /// Timestamp of the last batch.
    pub timestamp: Timestamp,
}

#[derive(Clone, Copy, Debug)]
pub struct BatchLimits {
    pub records_max: u32,
    pub bytes_max: usize,
}

#[derive(Debug)]
struct SequencerCounters {
    batches: Counter,
    records: Counter,
    log_full: Counter,
    malformed: Counter,
    outdated: Counter,
    clock_steps: Counter,
    steps_back: Counter,
}

#[derive(Debug)]
pub struct Sequencer<L, C> {
    log: L,
    clock: BatchClock<C>,
    /// Order entry's ring is the last.
    inputs: Vec<Consumer>,
    next_ring: usize,
    /// The term in which this node leads, if it does.
    term: Option<Term>,
    tail: LogTail,
    limits: BatchLimits,
    status: Arc<Status>,
    counters: SequencerCounters,
}

impl<L: BatchLog, C: WallClock> Sequencer<L, C> {
    pub fn new(
        log: L,
        clock: BatchClock<C>,
        inputs: Vec<Consumer>,
        limits: BatchLimits,
        status: Arc<Status>,
        counters: &Counters,
    ) -> Self {
        Self {
            log,
            clock,
            inputs,
            next_ring: 0,
            term: None,
            tail: LogTail::default(),
            limits,
            status,
            counters: SequencerCounters {
                batches: counters.counter(CounterId::Batches),
                records: counters.counter(CounterId::Records),
                log_full: counters.counter(CounterId::LogBufferFull),
                malformed: counters.counter(CounterId::RecordsMalformed),
                outdated: counters.counter(CounterId::RecordsOutdated),
                clock_steps: counters.counter(CounterId::ClockSteps),
                steps_back: counters.counter(CounterId::ClockStepsBack),
            },
        }
    }

    /// Begins to lead. Records written from now on are accepted.
    pub fn lead(&mut self, lead: &Lead) {
        self.tail = self.log.resume_at(lead.end);
        self.clock.resume(self.tail.timestamp);
        self.term = Some(lead.term);
        if lead.freezes_time {
            self.status.suspension.freeze_time(lead.term);
        }
        self.status.set_sequencer_starts(self.status.sequencer_starts() + 1);
        self.status.set_leading(self.term);
    }

    /// Stops leading.
    pub fn release(&mut self) {
        self.term = None;
        self.status.set_leading(None);
        self.status.batch_times.abandon();
        self.log.release();
    }

    /// Drops the waiting records while this node does not lead. Returns how many there were.
    pub fn drop_inputs(&mut self) -> usize {
        let mut dropped = 0;
        for input in &mut self.inputs {
            while input.peek().is_some() {
                input.advance();
                dropped += 1;
            }
            input.publish();
        }
        self.counters.outdated.add(dropped as u64);
        dropped
    }

    /// Runs one duty cycle of a leader, with at most one batch. Returns the number of records in it.
    pub fn do_work(&mut self, now: Now) -> Result<usize, Fatal> {
        let deadline_due = self.deadline_is_due(now);
        if !deadline_due && !self.has_input() {
            return Ok(0);
        }
        if !self.log.begin(self.limits.bytes_max) {
            self.counters.log_full.add(1);
            return Ok(0);
        }
        let first_frame = self.client_frames();
        let records = self.drain_inputs();
        if records == 0 && !deadline_due {
            self.log.erase();
        } else {
            let frames = first_frame..self.client_frames();
            self.seal(BatchKind::Commands, records, frames, now)?;
        }
        // Release the ring space only now that the log holds the bytes.
        for input in &mut self.inputs {
            input.publish();
        }
        Ok(records as usize + usize::from(deadline_due))
    }

    /// Seals a batch with these records from consensus, if any. Returns false while the log buffer is full.
    fn seal_records(&mut self, kind: BatchKind, records: &[Vec<u8>], now: Now) -> Result<bool, Fatal> {
        if !self.log.begin(records.iter().map(Vec::len).sum()) {
            return Ok(false);
        }
        for record in records {
            let fits = self.log.push(record);
            assert!(fits, "the batch was opened with the length of its records");
        }
        self.seal(kind, records.len() as u32, 0..0, now)?;
        Ok(true)
    }

    /// See [`Lead::freezes_time`].
    fn is_time_frozen(&self) -> bool {
        self.term.is_some_and(|term| self.status.suspension.is_time_frozen(term))
    }

    /// A leader's oldest batch that the engine has not applied yet.
    fn awaited_index(&self) -> Option<LogIndex> {
        let next = LogIndex(self.status.applied_index().0 + 1);
        (self.term.is_some() && next < self.tail.next_index).then_some(next)
    }

    /// Number of frames taken from order entry's ring.
    fn client_frames(&self) -> u64 {
        self.inputs.last().map_or(0, Consumer::frames)
    }

    fn has_input(&mut self) -> bool {
        self.inputs.iter_mut().any(|input| input.peek().is_some())
    }

    /// Returns whether the state machine's next deadline is due, so that an idle leader must write an empty batch.
    fn deadline_is_due(&self, now: Now) -> bool {
        let due = self.status.next_deadline();
        let Some(at) = due.filter(|at| self.clock.now(now.monotonic_ns) >= *at) else {
            return false;
        };
        // A batch that the engine has not applied yet may already cover the deadline.
        let last_index = self.tail.next_index.0 - 1;
        let ahead = last_index.saturating_sub(self.status.applied_index().0);
        !self.is_time_frozen() && (self.tail.timestamp < at || ahead < EMPTY_AHEAD_MAX)
    }

    fn drain_inputs(&mut self) -> u32 {
        let tag = self.status.term_tag();
        let mut records = 0;
        let mut mass_cancels = 0;
        let mut idle_inputs = 0;
        while idle_inputs < self.inputs.len() {
            let input = &mut self.inputs[self.next_ring];
            let mut ring_records = 0;
            while ring_records < RING_BUDGET {
                if records == self.limits.records_max {
                    return records;
                }
                let Some(frame) = input.peek() else { break };
                // Another process may write to a ring, so every record is validated before it
                // enters the log.
                match Record::parse(frame.payload) {
                    // The record was written in another term.
                    _ if frame.tag != tag => self.counters.outdated.add(1),
                    Ok((record, [])) => {
                        if !self.log.push(frame.payload) {
                            return records;
                        }
                        records += 1;
                        ring_records += 1;
                        if record.header().kind == Kind::MASS_CANCEL {
                            mass_cancels += 1;
                            if mass_cancels == MASS_CANCELS_MAX {
                                input.advance();
                                // The next batch begins with the next ring, so that a flood of Mass Cancels cannot
                                // starve the operator's ring.
                                self.next_ring = (self.next_ring + 1) % self.inputs.len();
                                return records;
                            }
                        }
                    }
                    Ok(_) | Err(_) => self.counters.malformed.add(1),
                }
                input.advance();
            }
            idle_inputs = if ring_records == 0 { idle_inputs + 1 } else { 0 };
            self.next_ring = (self.next_ring + 1) % self.inputs.len();
        }
        records
    }

    /// `frames` are those that the batch has taken from order entry's ring.
    fn seal(&mut self, kind: BatchKind, records: u32, frames: Range<u64>, now: Now) -> Result<(), Fatal> {
        let timestamp = self.clock.stamp(now.monotonic_ns).map_err(|step| {
            self.counters.clock_steps.add(1);
            let what = format!(
                "the wall clock was stepped {} by a total of {} ms while the node ran; the limit is {} ms. Fix time \
                 synchronisation (`timedatectl`, `chronyc tracking`) and restart",
                if step.by_ns < 0 { "back" } else { "forward" },
                step.by_ns.unsigned_abs() / 1_000_000,
                CLOCK_STEP_NS_MAX / 1_000_000
            );
            Fatal::new(ExitCode::Clock, what)
        })?;
        let times = &self.status.batch_times;
        let wall_ns = timestamp.0 - self.clock.ahead_ns();
        times.handle_sequenced(self.tail.next_index, frames, wall_ns, now);
        self.status.set_clock_agrees_at_ns(self.clock.agrees_at_ns());
        self.counters.steps_back.set(self.clock.steps_back());
        let Some(term) = self.term else {
            unreachable!("only a leader seals batches");
        };
        let stalled_ns = self.clock.stalled_ns(now.monotonic_ns);
        let timestamp = if self.is_time_frozen() {
            Timestamp(self.tail.timestamp.0 + 1)
        } else if stalled_ns > OUTAGE_NS_MIN && self.status.leader_history.has_reconnect_period() {
            // An outage began in this duty cycle, and only the next one reports it. No auction must fall due before.
            Timestamp(timestamp.0.saturating_sub(stalled_ns).max(self.tail.timestamp.0 + 1))
        } else {
            timestamp
        };
        let applied = self.status.applied();
        self.log.seal(&BatchSeal {
            kind,
            term,
            index: self.tail.next_index,
            first_sequence: self.tail.next_sequence,
            timestamp,
            commit_index: self.status.commit_index(),
            applied,
            feature_set_version: applied.feature_set,
        });
        self.status.wakers.wake(AgentName::Consensus);
        self.status.wake_journal();
        self.tail.timestamp = timestamp;
        self.tail.next_index.0 += 1;
        self.tail.next_sequence.0 += u64::from(records);
        self.counters.batches.add(1);
        self.counters.records.add(u64::from(records));
        Ok(())
    }
}

/// Runs a sequencer according to the leadership decisions of consensus. Each term begins with a
/// batch of its own.
#[derive(Debug)]
pub struct SequencerAgent<L, C> {
    sequencer: Sequencer<L, C>,
    leadership: Arc<Leadership>,
    /// Number of the last acknowledged decision; 0 = none yet.
    decision: u64,
    /// Kind of the first batch of the term or after an outage, until that batch is sealed.
    begins_with: Option<BatchKind>,
    /// The records of that batch.
    first_records: Vec<Vec<u8>>,
    outages: OutageDetector,
    /// When [`Self::check_service`] is due, on the monotonic clock. It stays due while `begins_with` is set.
    check_at_ns: u64,
}

impl<L: BatchLog, C: WallClock> SequencerAgent<L, C> {
    pub fn new(sequencer: Sequencer<L, C>, leadership: Arc<Leadership>) -> Self {
        Self {
            sequencer,
            leadership,
            decision: 0,
            begins_with: None,
            first_records: Vec::new(),
            outages: OutageDetector::default(),
            check_at_ns: 0,
        }
    }

    /// Checks for an outage, and seals the batch that begins a term or follows an outage. Returns whether such a batch
    /// was due. No other batch may precede it.
    #[cold]
    fn check_service(&mut self, now: Now) -> Result<bool, Fatal> {
        let is_outage = self.outages.check(now.monotonic_ns, self.sequencer.awaited_index());
        if self.sequencer.term.is_some() && self.sequencer.status.leader_history.has_reconnect_period() {
            if self.begins_with.is_none() && is_outage {
                self.begins_with = Some(BatchKind::AfterOutage);
            } else if self.begins_with == Some(BatchKind::TermStart) && self.outages.is_recent(now.monotonic_ns) {
                self.begins_with = Some(BatchKind::TermStartAfterOutage);
            }
        }
        let Some(kind) = self.begins_with else {
            self.check_at_ns = now.monotonic_ns + CHECK_PERIOD_NS;
            return Ok(false);
        };
        if self.sequencer.seal_records(kind, &self.first_records, now)? {
            self.begins_with = None;
            self.first_records.clear();
        }
        Ok(true)
    }

    #[cold]
    fn follow(&mut self) {
        self.sequencer.release();
        let (decision, lead) = self.leadership.decision();
        if let Some(lead) = &lead {
            debug_assert!(lead.begins_with.begins_term());
            self.sequencer.lead(lead);
        }
        self.begins_with = lead.map(|lead| lead.begins_with);
        let timeline = lead.and_then(|lead| lead.timeline);
        let records = timeline.map(|body| vec![record(&body, &[], timeline::IDENTITY), suspension::begin_record()]);
        self.first_records = records.unwrap_or_default();
        self.check_at_ns = 0;
        self.decision = decision;
        self.leadership.set_followed(decision);
        self.sequencer.status.wakers.wake(AgentName::Consensus);
    }
}

impl<L: BatchLog, C: WallClock> Agent for SequencerAgent<L, C> {
    fn name(&self) -> &'static str {
        "sequencer"
    }

    fn do_work(&mut self, now: Now) -> Result<usize, Fatal> {
        if self.leadership.decisions() != self.decision {
            self.follow();
        }
        if now.monotonic_ns >= self.check_at_ns && self.check_service(now)? {
            // A stalled disk can keep the log buffer full for long, so waiting for it does not count as work.
            return Ok(usize::from(self.begins_with != Some(BatchKind::AfterOutage)));
        }
        if self.sequencer.term.is_none() {
            return Ok(self.sequencer.drop_inputs());
        }
        if let Some(record) = self.leadership.take_proposal() {
            if !self.sequencer.seal_records(BatchKind::Membership, std::slice::from_ref(&record), now)? {
                self.leadership.propose(record);
            }
            return Ok(1);
        }
        self.sequencer.do_work(now)
    }

    fn on_stop(&mut self, _: Now) -> Result<bool, Fatal> {
        let leads = self.sequencer.term.is_some();
        // A cluster node first transfers leadership, which needs this agent.
        let has_all = self.begins_with.is_none() && !self.sequencer.has_input() && !self.leadership.is_clustered();
        Ok(self.decision != 0 && (!leads || has_all))
    }

    fn awaits(&self) -> String {
        "space in the log buffer for the accepted records".to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_record::command::CancelOrder;
    use lockstep_record::{RecordWriter, SessionId, Source};
    use lockstep_runtime::ring::{self, Producer};
    use std::sync::Mutex;

    #[derive(Default)]
    struct Shared {
        /// Runs when the sequencer releases the log.
        interruption: Option<Box<dyn FnOnce() + Send>>,
        full: bool,
        is_released: bool,
        open: Vec<u32>,
        capacity: usize,
        /// The sealed batches: the sessions of their records, and their seals.
        sealed: Vec<(Vec<u32>, BatchSeal)>,
    }

    struct FakeLog(Arc<Mutex<Shared>>);

    impl BatchLog for FakeLog {
        fn begin(&mut self, body_max: usize) -> bool {
            let mut shared = self.0.lock().unwrap();
            shared.capacity = body_max;
            !shared.full
        }
        fn push(&mut self, record: &[u8]) -> bool {
            let mut shared = self.0.lock().unwrap();
            if record.len() > shared.capacity {
                return false;
            }
            shared.capacity -= record.len();
            let session = Record::parse(record).unwrap().0.header().source.session.0;
            shared.open.push(session);
            true
        }
        fn seal(&mut self, seal: &BatchSeal) {
            let mut shared = self.0.lock().unwrap();
            let records = std::mem::take(&mut shared.open);
            shared.sealed.push((records, *seal));
        }
        fn release(&mut self) {
            let mut shared = self.0.lock().unwrap();
            shared.is_released = true;
            if let Some(interrupt) = shared.interruption.take() {
                interrupt();
            }
        }
        fn resume_at(&mut self, end: LogEnd) -> LogTail {
            self.0.lock().unwrap().is_released = false;
            LogTail {
                next_index: LogIndex(end.index.0 + 1),
                next_sequence: Sequence(end.position),
                timestamp: Timestamp(7),
            }
        }
        fn erase(&mut self) {
            assert!(self.0.lock().unwrap().open.is_empty(), "sequenced records are never erased");
        }
    }

    #[derive(Debug)]
    struct FixedClock;
    impl WallClock for FixedClock {
        fn now_ns(&self) -> u64 {
            1_000
        }
    }

    struct Harness {
        sequencer: Sequencer<FakeLog, FixedClock>,
        rings: Vec<Producer>,
        shared: Arc<Mutex<Shared>>,
        status: Arc<Status>,
        _directory: tempfile::TempDir,
    }

    fn harness(rings: usize, limits: BatchLimits) -> Harness {
        let directory = tempfile::tempdir().unwrap();
        let counters = Counters::create(&directory.path().join("c")).unwrap();
        let (producers, consumers): (Vec<_>, Vec<_>) = (0..rings)
            .map(|_| {
                let (p, mut c) = ring::create(64 << 10, 1).unwrap();
                (p, c.pop().unwrap())
            })
            .unzip();
        let shared = Arc::new(Mutex::new(Shared::default()));
        let status = Arc::new(Status::new(AppliedDigest::default(), LogIndex(0)));
        let mut sequencer = Sequencer::new(
            FakeLog(Arc::clone(&shared)),
            BatchClock::new(FixedClock, Timestamp(7)),
            consumers,
            limits,
            Arc::clone(&status),
            &counters,
        );
        sequencer.lead(&lead(2, 4, 100));
        Harness { sequencer, rings: producers, shared, status, _directory: directory }
    }

    /// The log ends after batch `index`. In this fake, positions are sequence numbers.
    fn lead(term: u64, index: u64, next_sequence: u64) -> Lead {
        Lead {
            term: Term(term),
            end: LogEnd { index: LogIndex(index), position: next_sequence },
            begins_with: BatchKind::TermStart,
            timeline: None,
            freezes_time: false,
        }
    }

    const WIDE: BatchLimits = BatchLimits { records_max: 1000, bytes_max: 60_000 };
    const NOW: Now = Now { monotonic_ns: 0 };

    fn push(ring: &mut Producer, session: u32, count: usize) {
        push_in(2, ring, session, count);
    }

    fn push_in(term: u32, ring: &mut Producer, session: u32, count: usize) {
        for _ in 0..count {
            let source = Source { session: SessionId(session), ..Source::default() };
            let space = ring.claim(64).unwrap();
            let body = CancelOrder { user_ref_num: 1, quantity: 0 };
            let length = RecordWriter::new(space, source, &body).finish();
            ring.commit(term, length);
        }
    }

    #[test]
    fn reads_rings_round_robin_with_contiguous_numbers() {
        let mut harness = harness(2, WIDE);
        push(&mut harness.rings[0], 1, 100);
        push(&mut harness.rings[1], 2, 40);
        assert_eq!(harness.sequencer.do_work(NOW).unwrap(), 140);
        assert_eq!(harness.sequencer.do_work(NOW).unwrap(), 0, "an idle sequencer seals nothing");
        push(&mut harness.rings[1], 2, 1);
        harness.sequencer.do_work(NOW).unwrap();
        let shared = harness.shared.lock().unwrap();
        let (records, seal) = &shared.sealed[0];
        assert_eq!(records.len(), 140);
        let budget = RING_BUDGET as usize;
        assert!(records[..budget].iter().all(|s| *s == 1), "the first ring's budget");
        assert!(records[budget..2 * budget].iter().all(|s| *s == 2), "then the second ring's");
        assert_eq!((seal.index.0, seal.first_sequence.0, seal.term.0), (5, 100, 2));
        let (_, seal) = &shared.sealed[1];
        assert_eq!((seal.index.0, seal.first_sequence.0), (6, 240));
        assert!(shared.sealed[0].1.timestamp < seal.timestamp);
    }

    #[test]
    fn splits_input_at_batch_limits() {
        let mut harness = harness(1, BatchLimits { records_max: 10, bytes_max: 60_000 });
        push(&mut harness.rings[0], 1, 25);
        for expected in [10, 10, 5, 0] {
            assert_eq!(harness.sequencer.do_work(NOW).unwrap(), expected);
        }
        let mut harness = self::harness(1, BatchLimits { records_max: 1000, bytes_max: 100 });
        push(&mut harness.rings[0], 1, 7);
        for expected in [3, 3, 1] {
            assert_eq!(harness.sequencer.do_work(NOW).unwrap(), expected, "3 records of 32 bytes fit 100");
        }
    }

    #[test]
    fn mass_cancels_are_spread_over_batches_and_starve_no_ring() {
        let mut harness = harness(2, WIDE);
        for _ in 0..40 {
            let source = Source { session: SessionId(1), ..Source::default() };
            let body = lockstep_record::command::MassCancel { user_ref_num: 1, firm: [b' '; 4], symbol: [b' '; 8] };
            let length = RecordWriter::new(harness.rings[0].claim(64).unwrap(), source, &body).finish();
            harness.rings[0].commit(2, length);
        }
        push(&mut harness.rings[0], 1, 100);
        push(&mut harness.rings[1], 2, 1);
        for expected in [16, 1 + 16, 8 + 100, 0] {
            assert_eq!(harness.sequencer.do_work(NOW).unwrap(), expected);
        }
        assert_eq!(harness.shared.lock().unwrap().sealed[1].0[0], 2);
    }

    #[test]
    fn full_log_leaves_input_in_ring() {
        let mut harness = harness(1, WIDE);
        push(&mut harness.rings[0], 1, 3);
        harness.shared.lock().unwrap().full = true;
        assert_eq!(harness.sequencer.do_work(NOW).unwrap(), 0);
        harness.shared.lock().unwrap().full = false;
        assert_eq!(harness.sequencer.do_work(NOW).unwrap(), 3);
    }

    #[test]
    fn drops_malformed_records() {
        let mut harness = harness(1, WIDE);
        assert!(harness.rings[0].push(2, b"garbage!garbage!garbage!garbage!"));
        push(&mut harness.rings[0], 1, 1);
        assert_eq!(harness.sequencer.do_work(NOW).unwrap(), 1);
        assert_eq!(harness.sequencer.counters.malformed.get(), 1);
        assert!(harness.rings[0].push(2, b"garbage!garbage!garbage!garbage!"));
        assert_eq!(harness.sequencer.do_work(NOW).unwrap(), 0);
        assert!(!harness.sequencer.has_input(), "a lone malformed record is dropped too");
        assert_eq!(harness.shared.lock().unwrap().sealed.len(), 1);
    }

    /// An empty batch of an idle leader lets the state machine handle its deadlines.
    #[test]
    fn a_due_deadline_seals_an_empty_batch() {
        let mut harness = harness(1, WIDE);
        let set = |at| harness.status.set_applied(AppliedDigest::default(), Sequence(0), Some(Timestamp(at)));
        set(2_000);
        assert_eq!(harness.sequencer.do_work(NOW).unwrap(), 0);
        set(999);
        assert_eq!(harness.sequencer.do_work(NOW).unwrap(), 1);
        let shared = harness.shared.lock().unwrap();
        assert!(shared.sealed[0].0.is_empty());
        assert_eq!(shared.sealed[0].1.first_sequence.0, 100);
    }

    /// Regression: while all live orders were migrated to a new field, the next slice was always
    /// due. The sequencer wrote an empty batch in every duty cycle, thousands in all, and the next
    /// order waited until the engine had applied them.
    #[test]
    fn an_idle_leader_does_not_run_ahead_of_the_engine() {
        let mut harness = harness(1, WIDE);
        let set = |index, at| {
            let applied = AppliedDigest { index: LogIndex(index), ..AppliedDigest::default() };
            let at = Some(Timestamp(at));
            harness.status.set_applied(applied, Sequence(0), at);
        };
        let mut sealed = |cycles| {
            (0..cycles).for_each(|_| _ = harness.sequencer.do_work(NOW).unwrap());
            harness.shared.lock().unwrap().sealed.len()
        };
        // The last batch has the index 4, and the timestamp 7.
        set(4, 7);
        assert_eq!(sealed(100), 2);
        set(5, 7);
        assert_eq!(sealed(100), 3);
        set(7, 7);
        assert_eq!(sealed(1), 4);
    }

    /// Regression: a leader was partitioned with orders in its rings and was re-elected two terms
    /// later. It then sequenced orders that clients had abandoned.
    #[test]
    fn new_term_drops_stale_records_and_resumes_at_log_end() {
        let Harness { sequencer, mut rings, shared, status, _directory } = harness(1, WIDE);
        let leadership = Arc::new(Leadership::default());
        let mut agent = SequencerAgent::new(sequencer, Arc::clone(&leadership));
        let mut step = || agent.do_work(NOW).unwrap();
        leadership.decide(Some(lead(2, 4, 100)));
        assert!(!leadership.is_followed());
        assert_eq!((step(), status.leading()), (1, Some(Term(2))));
        push(&mut rings[0], 1, 3);
        assert_eq!(step(), 3);

        push(&mut rings[0], 1, 4);
        leadership.decide(None);
        assert_eq!(step(), 4, "dropped");
        assert!(leadership.is_followed() && shared.lock().unwrap().is_released);
        assert_eq!((status.leading(), status.term_tag()), (None, 0));

        // Order entry writes with the old term, before and after the next term begins.
        push(&mut rings[0], 1, 1);
        assert_eq!(step(), 1);
        push(&mut rings[0], 1, 1);
        leadership.decide(Some(lead(5, 90, 3_000)));
        assert_eq!(step(), 1, "the term's start");
        push(&mut rings[0], 1, 1);
        push_in(5, &mut rings[0], 9, 2);
        assert_eq!(step(), 2);
        let shared = shared.lock().unwrap();
        let seals = shared.sealed.iter();
        let seals: Vec<_> = seals
            .map(|(records, seal)| {
                let numbers = (seal.term.0, seal.index.0, seal.first_sequence.0);
                (numbers, records.as_slice())
            })
            .collect();
        let expected: [(_, &[u32]); 4] =
            [((2, 5, 100), &[]), ((2, 6, 100), &[1, 1, 1]), ((5, 91, 3_000), &[]), ((5, 92, 3_000), &[9, 9])];
        assert_eq!(seals, expected);
        assert_eq!(agent.sequencer.counters.outdated.get(), 7);
    }

    /// Regression: all nodes were paused for 12 s. An auction then uncrossed ahead of the cancels that had waited.
    #[test]
    fn a_pause_is_logged_before_any_input_and_by_a_term_that_follows_it() {
        use BatchKind::{AfterOutage, Commands, TermStart, TermStartAfterOutage};
        let unmarked = [TermStart, Commands, TermStart, TermStart];
        let marked = [TermStart, AfterOutage, Commands, TermStartAfterOutage, TermStart];
        for (has_period, pause, expected) in [(true, 6, &marked[..]), (true, 4, &unmarked), (false, 6, &unmarked)] {
            let Harness { sequencer, mut rings, shared, status, _directory } = harness(1, WIDE);
            let leadership = Arc::new(Leadership::default());
            let mut agent = SequencerAgent::new(sequencer, Arc::clone(&leadership));
            let mut step = |second: u64| _ = agent.do_work(Now { monotonic_ns: second * 1_000_000_000 }).unwrap();
            status.leader_history.set_reconnect_period(has_period);
            status.set_applied(AppliedDigest { index: LogIndex(99), ..AppliedDigest::default() }, Sequence(0), None);
            leadership.decide(Some(lead(2, 4, 100)));
            step(0);
            push(&mut rings[0], 1, 1);
            step(pause);
            step(pause);
            leadership.decide(Some(lead(3, 9, 200)));
            (pause..60).for_each(&mut step);
            leadership.decide(Some(lead(4, 19, 300)));
            step(60);
            let kinds: Vec<_> = shared.lock().unwrap().sealed.iter().map(|(_, seal)| seal.kind).collect();
            assert_eq!(kinds, expected);
        }
    }

    #[test]
    fn a_batch_that_a_pause_interrupts_has_the_time_before_it() {
        const PAUSE_NS: u64 = 12_000_000_000;
        struct Resumed;
        impl WallClock for Resumed {
            fn now_ns(&self) -> u64 {
                1_000 + PAUSE_NS
            }
            fn steady_ns(&self) -> Option<u64> {
                Some(PAUSE_NS)
            }
        }
        let Harness { sequencer, mut rings, shared, status, _directory: directory } = harness(1, WIDE);
        status.leader_history.set_reconnect_period(true);
        let counters = Counters::create(&directory.path().join("resumed")).unwrap();
        let clock = BatchClock::new(Resumed, Timestamp(7));
        let mut sequencer = Sequencer::new(sequencer.log, clock, sequencer.inputs, WIDE, status, &counters);
        sequencer.lead(&lead(2, 4, 100));
        push(&mut rings[0], 1, 1);
        sequencer.do_work(NOW).unwrap();
        assert_eq!(shared.lock().unwrap().sealed[0].1.timestamp, Timestamp(1_000));
    }

    /// Regression: consensus decided "no leader" and, soon after, "lead". The sequencer read the
    /// number of the first decision and the content of the second. It applied the second twice,
    /// wrote at the old log end, and aborted.
    #[test]
    fn concurrent_decision_is_applied_once() {
        let harness = harness(1, WIDE);
        let leadership = Arc::new(Leadership::default());
        let consensus = Arc::clone(&leadership);
        harness.shared.lock().unwrap().interruption = Some(Box::new(move || consensus.decide(Some(lead(2, 4, 100)))));
        let mut agent = SequencerAgent::new(harness.sequencer, Arc::clone(&leadership));
        leadership.decide(None);
        (0..3).for_each(|_| _ = agent.do_work(NOW).unwrap());
        assert!(leadership.is_followed());
        let shared = harness.shared.lock().unwrap();
        let indices = shared.sealed.iter().map(|(_, seal)| seal.index.0);
        assert!(indices.eq([5]), "the term begins once");
    }
}
