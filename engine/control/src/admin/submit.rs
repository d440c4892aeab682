//! Sends the operator's records to the log, and waits for the result of each.
//!
//! **Invariant:** every wait has a deadline, and a record that the node proposes itself enters only the term whose
//! state it was derived from.

use lockstep_config::AgentName;
use lockstep_config::definition::{add_key, signed};
use lockstep_pipeline::queries::{RecordResult, RecordResultReceiver};
use lockstep_pipeline::status::Status;
use lockstep_record::event::Refusal;
use lockstep_record::{Idempotency, Term};
use lockstep_runtime::agent::Stop;
use lockstep_runtime::ring::Producer;
use lockstep_runtime::task::Steps;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// Limit of records in flight. The result ring holds several times as many.
const IN_FLIGHT_MAX: usize = 256;
/// Limit of records in flight that may each uncross a book. A new order waits behind all of them.
const UNCROSSINGS_IN_FLIGHT_MAX: usize = 16;
/// After this time the result of a record is reported as unknown.
pub(super) const RESULT_TIMEOUT: Duration = Duration::from_secs(5);
/// The same once the term has ended. The record was probably dropped, and the client's retry should not wait.
const DEPOSED_TIMEOUT: Duration = Duration::from_millis(500);
/// Pause between two checks for a result.
const RESULT_PAUSE: Duration = Duration::from_micros(50);
/// Pause between two checks for a result that is overdue.
const OVERDUE_PAUSE: Duration = Duration::from_millis(1);

/// Sends records of the operator to the log.
#[derive(Debug)]
pub struct Submitter {
    ring: Producer,
    results: RecordResultReceiver,
    stop: Arc<Stop>,
    steps: Steps,
    status: Arc<Status>,
    /// The term of the last takeover, for the records that the node proposes itself.
    own_tag: u32,
    /// Such records that found the ring full. No later record overtakes them.
    unsent: VecDeque<Vec<u8>>,
    /// The highest request id that [`Self::submit_at_start`] has sent.
    last_at_start: u64,
    last_request: u64,
    /// The highest request id whose result was awaited.
    last_awaited: u64,
    sent_count: u64,
    /// The highest request id whose result has arrived.
    last_result: u64,
    /// The idempotency key and fingerprint of the current command, until its records are submitted.
    key: Option<(u64, u32)>,
    /// The state machine has refused a record of the current command as a duplicate.
    is_duplicate: bool,
    /// See [`Self::expect_uncrossings`].
    may_uncross: Vec<bool>,
}

impl Submitter {
    pub fn new(
        ring: Producer,
        results: RecordResultReceiver,
        stop: Arc<Stop>,
        steps: Steps,
        status: Arc<Status>,
    ) -> Self {
        Self {
            ring,
            results,
            stop,
            steps,
            own_tag: status.term_tag(),
            status,
            unsent: VecDeque::new(),
            last_at_start: 0,
            last_request: 0,
            last_awaited: 0,
            sent_count: 0,
            last_result: 0,
            key: None,
            is_duplicate: false,
            may_uncross: Vec::new(),
        }
    }

    /// Adds an idempotency key to the records of the next submission, which must be all records of the command.
    pub(super) fn begin_command(&mut self, key: u64, fingerprint: u32) {
        self.key = Some((key, fingerprint));
        self.is_duplicate = false;
    }

    /// Returns whether an earlier attempt has turned out to have executed the command.
    pub(super) fn end_command(&mut self) -> bool {
        self.key = None;
        self.is_duplicate
    }

    /// States for each record of the next submission whether it may uncross a book.
    pub(super) fn expect_uncrossings(&mut self, may_uncross: Vec<bool>) {
        self.may_uncross = may_uncross;
    }

    /// Begins a takeover, or another attempt at it. From now on the node proposes records for this term only.
    pub fn begin_term(&mut self, term: Term) {
        if std::mem::replace(&mut self.own_tag, term.0 as u32) != self.own_tag {
            self.unsent.clear();
            self.last_at_start = 0;
        }
    }

    /// Sends records that the node proposes itself, without waiting. If the ring is full, [`Self::flush`] sends them
    /// later.
    pub fn push(&mut self, records: &[Vec<u8>]) {
        self.unsent.extend(records.iter().cloned());
        self.flush();
    }

    /// Like [`Self::push`], but with a request id, so that [`Self::has_all_results`] covers the record.
    pub(super) fn push_numbered(&mut self, record: &[u8], identity: &str) {
        self.last_request = self.last_request.max(u64::from(self.own_tag) << 32) + 1;
        self.push(&[signed(record, identity, self.last_request)]);
    }

    /// Returns whether all pushed records have entered the ring.
    pub fn flush(&mut self) -> bool {
        while self.unsent.front().is_some_and(|record| self.ring.push(self.own_tag, record)) {
            self.unsent.pop_front();
            self.status.wakers.wake(AgentName::Sequencer);
        }
        self.unsent.is_empty()
    }

    /// Waits until the records of an earlier attempt at this takeover are applied. Otherwise the next attempt would
    /// read the state without them, and send them again. Returns false after `timeout`.
    pub async fn await_start_records(&mut self, timeout: Duration) -> bool {
        let steps = self.steps.clone();
        let applied = || {
            self.report_late();
            (self.flush() && self.last_result >= self.last_at_start).then_some(())
        };
        steps.wait_until(steps.now_ns() + timeout.as_nanos() as u64, OVERDUE_PAUSE, applied).await.is_some()
    }

    /// Sends a record, and waits until it is sequenced in this term. Returns false if the term ends
    /// or the timeout expires first.
    pub async fn sequence(&mut self, record: &[u8], timeout: Duration) -> bool {
        let tag = self.status.term_tag();
        let steps = self.steps.clone();
        let until_ns = steps.now_ns() + timeout.as_nanos() as u64;
        let mut is_sent = false;
        let taken = || {
            is_sent = is_sent || self.flush() && self.ring.push(tag, record);
            self.status.wakers.wake(AgentName::Sequencer);
            let is_taken = is_sent && self.ring.depth_bytes() == 0;
            // The sequencer drops the records of a term that has ended, so the term is read second.
            let is_same_term = self.status.term_tag() == tag;
            (is_taken || !is_same_term).then_some(is_same_term)
        };
        steps.wait_until(until_ns, RESULT_PAUSE, taken).await == Some(true)
    }

    /// Logs refusals of records whose results were not awaited.
    pub fn report_late(&mut self) {
        while let Some(result) = self.next_result() {
            report(&result);
        }
    }

    /// How many records whose results were awaited have entered the ring.
    pub(super) fn sent_count(&self) -> u64 {
        self.sent_count
    }

    /// Whether a record of this term has timed out and may still take effect.
    pub(super) fn has_records_in_flight(&mut self) -> bool {
        self.report_late();
        self.last_awaited > self.last_result.max(self.term_start())
    }

    /// Whether every record of this term that has a request id was applied or refused.
    pub(super) fn has_all_results(&mut self) -> bool {
        self.report_late();
        self.last_request <= self.last_result.max(self.term_start())
    }

    /// The request ids of this term are above it.
    fn term_start(&self) -> u64 {
        u64::from(self.status.term_tag()) << 32
    }

    fn next_result(&mut self) -> Option<RecordResult> {
        let result = self.results.next_result()?;
        self.last_result = self.last_result.max(result.request);
        Some(result)
    }

    /// Sends records with this identity and waits for their results, in order. `None`: the result did not come in time.
    pub async fn submit(&mut self, records: &[Vec<u8>], identity: &str) -> Vec<(Vec<u8>, Option<RecordResult>)> {
        let status = Arc::clone(&self.status);
        let tag = self.status.term_tag();
        let gives_up = |waited_ns| {
            let is_deposed = status.term_tag() != tag;
            let timeout = if is_deposed { DEPOSED_TIMEOUT } else { RESULT_TIMEOUT };
            Duration::from_nanos(waited_ns) >= timeout
        };
        self.submit_until(tag, records, identity, gives_up).await
    }

    /// Sends the records of a takeover, and reports refusals. A result is `None` if the term of [`Self::begin_term`]
    /// ends, the node stops or the wait times out.
    pub async fn submit_at_start(&mut self, records: &[Vec<u8>], identity: &str) -> Vec<Option<RecordResult>> {
        let stop = Arc::clone(&self.stop);
        let status = Arc::clone(&self.status);
        let tag = self.own_tag;
        let gives_up = |waited_ns| {
            stop.is_requested() || status.term_tag() != tag || Duration::from_nanos(waited_ns) >= RESULT_TIMEOUT
        };
        let sent_before = self.sent_count;
        let sent = self.submit_until(tag, records, identity, gives_up).await;
        if self.sent_count != sent_before {
            self.last_at_start = self.last_awaited;
        }
        let results: Vec<_> = sent.into_iter().map(|(_, result)| result).collect();
        results.iter().flatten().for_each(report);
        results
    }

    /// `gives_up` receives the time in ns since the last result, and returns whether to stop
    /// waiting.
    ///
    /// All records get the same `tag`, so only a prefix of them reaches the log. Otherwise a leader that is re-elected
    /// meanwhile could lose some and apply the last one, which marks the command as complete.
    async fn submit_until(
        &mut self,
        tag: u32,
        records: &[Vec<u8>],
        identity: &str,
        gives_up: impl Fn(u64) -> bool,
    ) -> Vec<(Vec<u8>, Option<RecordResult>)> {
        // Request ids start with the term, so they differ from those of other nodes and of earlier
        // runs.
        self.last_request = self.last_request.max(u64::from(tag) << 32);
        let first = self.last_request + 1;
        let mut sent: Vec<(Vec<u8>, Option<RecordResult>)> = Vec::with_capacity(records.len());
        let mut known = 0;
        let key = self.key.take();
        let may_uncross = std::mem::take(&mut self.may_uncross);
        let mut last_ns = self.steps.now_ns();
        while known < records.len() {
            while sent.len() < records.len() && may_send(known..sent.len(), &may_uncross) && self.flush() {
                self.last_request += 1;
                let mut record = signed(&records[sent.len()], identity, self.last_request);
                if let Some((key, fingerprint)) = key {
                    let is_first = sent.is_empty();
                    let is_last = sent.len() + 1 == records.len();
                    add_key(&mut record, Idempotency { key, fingerprint, is_first, is_last });
                }
                if !self.ring.push(tag, &record) {
                    self.last_request -= 1;
                    break;
                }
                self.status.wakers.wake(AgentName::Sequencer);
                self.sent_count += 1;
                self.last_awaited = self.last_request;
                sent.push((record, None));
            }
            match self.next_result() {
                // The result of a record that is not awaited, or of another node's.
                Some(result) if !(first..first + sent.len() as u64).contains(&result.request) => {
                    report(&result);
                }
                Some(result) => {
                    known = (result.request - first) as usize + 1;
                    sent[known - 1].1 = Some(result);
                    self.is_duplicate |= result.refusal == Some(Refusal::Duplicate);
                    last_ns = self.steps.now_ns();
                    self.steps.beat();
                }
                None if gives_up(self.steps.now_ns() - last_ns) => break,
                None => self.steps.pause(RESULT_PAUSE).await,
            }
        }
        let unsent = records[sent.len()..].iter().map(|r| (r.clone(), None));
        sent.extend(unsent);
        sent
    }
}

/// Returns whether another record may follow those in flight. `may_uncross` has a flag for each record of the
/// submission, or is empty if none may uncross a book.
fn may_send(in_flight: Range<usize>, may_uncross: &[bool]) -> bool {
    let uncrossings = may_uncross.get(in_flight.clone()).unwrap_or_default().iter().filter(|it| **it).count();
    in_flight.len() < IN_FLIGHT_MAX && uncrossings < UNCROSSINGS_IN_FLIGHT_MAX
}

/// Without this, a refusal would only be visible in a counter.
fn report(result: &RecordResult) {
    if let Some(why) = result.refusal {
        let sequence = result.sequence.0;
        tracing::warn!(sequence, reason = why.text(), "an operator command was refused");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_pipeline::queries;
    use lockstep_pipeline::status::AppliedDigest;
    use lockstep_record::command::DayClose;
    use lockstep_record::event::Control;
    use lockstep_record::{LogIndex, PartTag, Record, Sequence, Term};
    use lockstep_runtime::agent::Now;
    use lockstep_runtime::task::Task;
    use lockstep_runtime::worker::Wake;

    /// Regression: the last records of a long command were sent in the next term, so it counted as complete although
    /// the sequencer had dropped those before them.
    #[test]
    fn command_does_not_continue_in_a_later_term() {
        let (ring, mut out) = lockstep_runtime::ring::create(64 << 10, 1).unwrap();
        let mut out = out.remove(0);
        let (mut sender, results, _) = queries::create().unwrap();
        let steps = Steps::default();
        let status = Arc::new(Status::new(AppliedDigest::default(), LogIndex(0)));
        status.set_leading(Some(Term(1)));
        let shared = Arc::clone(&status);
        let mut submitter = Submitter::new(ring, results, Arc::default(), steps.clone(), shared);
        let record = lockstep_config::definition::record(&DayClose { _reserved: 0 }, &[], "");
        let mut operator = Task::new(steps, async move {
            let records = vec![record; IN_FLIGHT_MAX + 1];
            submitter.submit(&records, "anna").await;
        });
        operator.do_work(Now { monotonic_ns: 0 });
        status.set_leading(Some(Term(2)));
        sender.send(&Control::OperatorResult { request: (1 << 32) + 1, sequence: Sequence(1), refusal: None }, None);
        operator.do_work(Now { monotonic_ns: 0 });
        let mut tags = Vec::new();
        while let Some(frame) = out.peek() {
            tags.push(frame.tag);
            out.advance();
        }
        assert_eq!(tags, [1; IN_FLIGHT_MAX + 1]);
    }

    /// Regression: a record that found the ring full had no result, like one that was sent. `open-day` then expected
    /// the day to open, and the schedule did not open it.
    #[test]
    fn a_record_that_finds_the_ring_full_does_not_count_as_sent() {
        let (mut ring, _out) = lockstep_runtime::ring::create(64 << 10, 1).unwrap();
        let record = lockstep_config::definition::record(&DayClose { _reserved: 0 }, &[], "");
        while ring.push(0, &record) {}
        let (_sender, results, _) = queries::create().unwrap();
        let steps = Steps::default();
        let status = Arc::new(Status::new(AppliedDigest::default(), LogIndex(0)));
        let mut submitter = Submitter::new(ring, results, Arc::default(), steps.clone(), status);
        let mut operator = Task::new(steps, async move {
            let results = submitter.submit(&[record], "anna").await;
            assert!(results[0].1.is_none());
            assert_eq!(submitter.sent_count(), 0);
        });
        operator.do_work(Now { monotonic_ns: 0 });
        let monotonic_ns = RESULT_TIMEOUT.as_nanos() as u64;
        assert_eq!(operator.do_work(Now { monotonic_ns }), Wake::Over);
    }

    /// Regression: a full ring blocked the control thread. And a leader that was re-elected meanwhile sent into its new
    /// term what had been due in the old one.
    #[test]
    fn a_pushed_record_waits_for_space_without_blocking_and_keeps_its_term() {
        let (mut ring, mut out) = lockstep_runtime::ring::create(64 << 10, 1).unwrap();
        let mut out = out.remove(0);
        let record = lockstep_config::definition::record(&DayClose { _reserved: 0 }, &[], "");
        while ring.push(0, &record) {}
        let status = Arc::new(Status::new(AppliedDigest::default(), LogIndex(0)));
        let results = queries::create().unwrap().1;
        let mut submitter = Submitter::new(ring, results, Arc::default(), Steps::default(), Arc::clone(&status));
        submitter.begin_term(Term(1));
        status.set_leading(Some(Term(3)));
        submitter.push(&[record]);
        assert!(!submitter.flush());
        while out.peek().is_some() {
            out.advance();
        }
        out.publish();
        assert!(submitter.flush());
        assert_eq!(out.peek().unwrap().tag, 1);
    }

    /// Regression: a scheduled roll had no request id, so the state was read before it committed, and it was sent
    /// again.
    #[test]
    fn a_numbered_record_is_pending_until_its_result_but_blocks_no_command() {
        let (ring, _out) = lockstep_runtime::ring::create(64 << 10, 1).unwrap();
        let record = lockstep_config::definition::record(&DayClose { _reserved: 0 }, &[], "");
        let (mut sender, results, _) = queries::create().unwrap();
        let status = Arc::new(Status::new(AppliedDigest::default(), LogIndex(0)));
        status.set_leading(Some(Term(1)));
        let mut submitter = Submitter::new(ring, results, Arc::default(), Steps::default(), status);
        submitter.push_numbered(&record, "schedule");
        assert!(!submitter.has_all_results() && !submitter.has_records_in_flight());
        sender.send(&Control::OperatorResult { request: (1 << 32) + 1, sequence: Sequence(1), refusal: None }, None);
        assert!(submitter.has_all_results());
    }

    #[test]
    fn only_uncrossings_count_against_their_lower_limit() {
        let (ring, _out) = lockstep_runtime::ring::create(64 << 10, 1).unwrap();
        let records = vec![lockstep_config::definition::record(&DayClose { _reserved: 0 }, &[], ""); 300];
        let status = Arc::new(Status::new(AppliedDigest::default(), LogIndex(0)));
        let mut submitter =
            Submitter::new(ring, queries::create().unwrap().1, Arc::default(), Steps::default(), status);
        submitter.expect_uncrossings((1..=300).map(|number| number % 3 == 0).collect());
        for sent in [3 * UNCROSSINGS_IN_FLIGHT_MAX, 3 * UNCROSSINGS_IN_FLIGHT_MAX + IN_FLIGHT_MAX] {
            lockstep_runtime::task::at_once(submitter.submit_until(0, &records, "anna", |_| true));
            assert_eq!(submitter.sent_count(), sent as u64);
        }
    }

    /// With more records than may be in flight, each gets its own result, and each has the identity.
    #[test]
    fn each_record_gets_its_own_result() {
        const RECORDS: usize = 1_000;
        let (ring, mut out) = lockstep_runtime::ring::create(64 << 10, 1).unwrap();
        let mut out = out.remove(0);
        let (mut sender, results, _) = queries::create().unwrap();
        let steps = Steps::default();
        let status = Arc::new(Status::new(AppliedDigest::default(), LogIndex(0)));
        let mut submitter = Submitter::new(ring, results, Arc::default(), steps.clone(), status);
        let record = lockstep_config::definition::record(&DayClose { _reserved: 0 }, &[], "operator");
        let (sink, results) = std::sync::mpsc::channel();
        let mut operator = Task::new(steps, async move {
            let results = submitter.submit(&vec![record; RECORDS], "uid 5").await;
            sink.send(results).unwrap();
        });
        let mut sequence = 0;
        while operator.do_work(Now { monotonic_ns: 0 }) != Wake::Over {
            while let Some(frame) = out.peek() {
                let (record, _) = Record::parse(frame.payload).unwrap();
                let find = |tag| record.parts().find(tag).unwrap();
                assert_eq!(find(PartTag::OPERATOR).value, b"uid 5");
                let request = find(PartTag::OPERATOR_REQUEST).u64().unwrap();
                sequence += 1;
                sender.send(
                    &Control::OperatorResult {
                        request,
                        sequence: Sequence(sequence),
                        refusal: sequence.is_multiple_of(3).then_some(Refusal::NoDay),
                    },
                    Some(0),
                );
                out.advance();
            }
            out.publish();
        }
        let results = results.recv().unwrap();
        assert_eq!(results.len(), RECORDS);
        for ((_, result), sequence) in results.iter().zip(1u64..) {
            let result = result.unwrap();
            assert_eq!(result.sequence.0, sequence);
            assert_eq!(result.refusal.is_some(), sequence.is_multiple_of(3));
        }
    }
}
