//! Encodes the events of the state machine into the egress ring, in order and without loss.
//!
//! One command can cause any number of events. If the ring is full, the batch's remaining messages
//! go to a spill buffer, and no further batch is applied until it is empty. This backpressure
//! reaches the sequencer, and then the clients.

use crate::egress::{self, MESSAGE_HEADER, Scan, TAG_CONTROL, TAG_MESSAGE, TAG_SCAN};
use crate::metrics::trading::Tally;
use crate::poison::mark;
use crate::queries::RecordResultSender;
use crate::status::Status;
use lockstep_record::event::{Control, Delivery, Event, EventSink, RejectingRule};
use lockstep_record::{Record, Sequence, SessionId};
use lockstep_runtime::ring::Producer;
use lockstep_wire::ouch::{SEQUENCED_LENGTH_MAX, encode_sequenced};
use std::collections::VecDeque;

/// Longest payload of a frame.
pub const FRAME_MAX: usize = MESSAGE_HEADER + SEQUENCED_LENGTH_MAX;

/// Events between two yields of the engine: a few microseconds of work, which amortise the clock
/// read.
const YIELD_EVENTS: u64 = 64;
/// A scan with at most this many visits costs no more than any other request, and is not reported to order entry.
const SCAN_VISITS_FREE: u32 = 32;
/// Size of an overflow chunk.
const CHUNK_BYTES: usize = 64 << 10;
/// Most frames that one call moves to the ring, so that the thread's other agents do not wait for a
/// whole ring.
const DRAIN_FRAMES_MAX: usize = 4096;

#[derive(Debug)]
pub struct EgressSink {
    ring: Producer,
    /// Spilled frames, each `u32 tag · u32 length · payload`.
    spill: Vec<u8>,
    spill_read: usize,
    /// Later frames, if `spill` is full; empty if `spill` is. Growing `spill` would copy it, and stall the thread
    /// meanwhile.
    overflow: VecDeque<Vec<u8>>,
    /// Number of frames in `spill` and `overflow`.
    spilled_frames: u64,
    events: u64,
    /// Steps without an event of their own: frames moved from `spill` to the ring, and [`EventSink::progress`].
    steps: u64,
    /// Number of times that the ring was full.
    full: u64,
    /// Results of operator records go to the control thread, not to order entry.
    results: Option<RecordResultSender>,
    pub(crate) tally: Tally,
    /// The tally's cancels when the current record began. The tally is reset only between batches. It is `u64::MAX`
    /// once the record has left a cancel pending, so that its result has no count.
    canceled_before: u64,
}

impl EgressSink {
    /// `spill_bytes` is only reserved: it takes address space, and memory when it is used.
    pub fn new(ring: Producer, spill_bytes: usize) -> Self {
        assert!(ring.payload_max() >= FRAME_MAX);
        Self {
            ring,
            spill: Vec::with_capacity(spill_bytes.max(CHUNK_BYTES)),
            overflow: VecDeque::new(),
            spill_read: 0,
            spilled_frames: 0,
            events: 0,
            steps: 0,
            full: 0,
            results: None,
            tally: Tally::EMPTY,
            canceled_before: 0,
        }
    }

    /// Sets the destination for results of operator records.
    pub fn with_results(mut self, results: RecordResultSender) -> Self {
        self.results = Some(results);
        self
    }

    pub fn events(&self) -> u64 {
        self.events
    }

    /// Number of frames emitted so far, including those that wait for space in the ring.
    #[inline]
    pub fn frames(&self) -> u64 {
        self.ring.frames() + self.spilled_frames
    }

    /// A progress count that increases with every event and step.
    pub fn work_done(&self) -> u64 {
        self.events + self.steps
    }

    pub fn full(&self) -> u64 {
        self.full
    }

    /// Number of bytes waiting for space in the ring.
    pub fn spilled_length(&self) -> usize {
        self.spill.len() - self.spill_read + self.overflow.iter().map(Vec::len).sum::<usize>()
    }

    /// Whether frames are waiting for space in the ring.
    #[inline]
    pub fn has_spilled(&self) -> bool {
        !self.spill.is_empty()
    }

    /// Moves waiting frames to the ring. Returns true when none is left.
    #[inline]
    pub fn drain(&mut self) -> bool {
        if self.spill.is_empty() {
            return true;
        }
        self.drain_spill()
    }

    #[cold]
    fn drain_spill(&mut self) -> bool {
        for _ in 0..DRAIN_FRAMES_MAX {
            let at = self.spill_read;
            let word = |at: usize| {
                u32::from_le_bytes([self.spill[at], self.spill[at + 1], self.spill[at + 2], self.spill[at + 3]])
            };
            let tag = word(at);
            let length = word(at + 4) as usize;
            if !self.ring.push(tag, &self.spill[at + 8..at + 8 + length]) {
                return false;
            }
            self.spill_read += 8 + length;
            self.spilled_frames -= 1;
            self.steps += 1;
            if self.spill_read == self.spill.len() {
                self.spill.clear();
                self.spill_read = 0;
                let Some(chunk) = self.overflow.pop_front() else {
                    return true;
                };
                self.spill.extend_from_slice(&chunk);
            }
        }
        false
    }

    fn push_frame(&mut self, tag: u32, payload: &[u8]) {
        if !self.spill.is_empty() || !self.ring.push(tag, payload) {
            self.spill_frame(tag, payload);
        }
    }

    #[cold]
    fn spill_frame(&mut self, tag: u32, payload: &[u8]) {
        self.full += 1;
        self.spilled_frames += 1;
        let last = self.overflow.back().unwrap_or(&self.spill);
        if last.capacity() - last.len() < 8 + payload.len() {
            self.overflow.push_back(Vec::with_capacity(CHUNK_BYTES));
        }
        let last = self.overflow.back_mut().unwrap_or(&mut self.spill);
        last.extend_from_slice(&tag.to_le_bytes());
        last.extend_from_slice(&(payload.len() as u32).to_le_bytes());
        last.extend_from_slice(payload);
    }

    #[cold]
    fn spill_message(&mut self, to: &Delivery, event: &Event<'_>) {
        let mut frame = [0; FRAME_MAX];
        let length = encode_sequenced(to, event, &mut frame[MESSAGE_HEADER..]);
        egress::write_message_header(&mut frame, to.session, to.number, length);
        self.spill_frame(TAG_MESSAGE, &frame[..MESSAGE_HEADER + length]);
    }
}

impl EventSink for EgressSink {
    #[inline(always)]
    fn record(&mut self, sequence: Sequence, record: &Record<'_>) {
        mark::begin(sequence, record);
        self.canceled_before = self.tally.canceled();
    }

    // Each caller has one kind of event, so inlining removes the matches of the tally and of the encoder.
    #[inline(always)]
    fn deliver(&mut self, to: &Delivery, event: Event<'_>) {
        self.events += 1;
        self.tally.count(&event);
        if self.spill.is_empty()
            && let Some(space) = self.ring.claim(FRAME_MAX)
        {
            let length = encode_sequenced(to, &event, &mut space[MESSAGE_HEADER..]);
            egress::write_message_header(space, to.session, to.number, length);
            self.ring.commit(TAG_MESSAGE, MESSAGE_HEADER + length);
        } else {
            self.spill_message(to, &event);
        }
    }

    fn cancel_pending(&mut self) {
        self.canceled_before = u64::MAX;
    }

    fn control(&mut self, control: &Control) {
        self.events += 1;
        self.tally.count_control(control);
        if let Control::TradeSettled(_) | Control::Transferred(_) | Control::TransferReported(_) = control {
            // No reader of the ring acts on balances, and their amounts do not fit a frame.
            return;
        }
        if let Control::OperatorResult { .. } = control {
            if let Some(results) = &mut self.results {
                // A pending cancel has set `canceled_before` to `u64::MAX`, which yields no count.
                let orders_canceled = self.tally.canceled().checked_sub(self.canceled_before);
                results.send(control, orders_canceled);
            }
            return;
        }
        self.push_frame(TAG_CONTROL, &egress::write_control(control));
    }

    fn rejected_by(&mut self, rule: RejectingRule<'_>) {
        self.tally.rules.count(rule);
    }

    fn scanned_in_vain(&mut self, session: SessionId, visits: u32) {
        if visits > SCAN_VISITS_FREE {
            self.steps += u64::from(visits);
            self.push_frame(TAG_SCAN, &egress::write_scan(Scan { session, visits }));
        }
    }
}

/// The sink during one batch. At short intervals it reports progress and lets the other agents of the thread run.
pub(super) struct YieldingSink<'a> {
    pub sink: &'a mut EgressSink,
    pub status: &'a Status,
    pub yield_now: &'a mut dyn FnMut(),
}

impl YieldingSink<'_> {
    #[inline(always)]
    fn yield_if_due(&mut self, count: u64) {
        if count.is_multiple_of(YIELD_EVENTS) {
            self.report_and_yield();
        }
    }

    #[cold]
    fn report_and_yield(&mut self) {
        self.status.set_engine_progress(self.sink.work_done());
        mark::suspended(&mut *self.yield_now);
    }
}

impl EventSink for YieldingSink<'_> {
    #[inline(always)]
    fn record(&mut self, sequence: Sequence, record: &Record<'_>) {
        self.sink.record(sequence, record);
    }

    #[inline(always)]
    fn deliver(&mut self, to: &Delivery, event: Event<'_>) {
        self.sink.deliver(to, event);
        self.yield_if_due(self.sink.events);
    }

    fn control(&mut self, control: &Control) {
        self.sink.control(control);
        self.yield_if_due(self.sink.events);
    }

    fn cancel_pending(&mut self) {
        self.sink.cancel_pending();
    }

    fn rejected_by(&mut self, rule: RejectingRule<'_>) {
        self.sink.rejected_by(rule);
    }

    fn scanned_in_vain(&mut self, session: SessionId, visits: u32) {
        self.sink.scanned_in_vain(session, visits);
        if visits > SCAN_VISITS_FREE {
            self.report_and_yield();
        }
    }

    fn progress(&mut self) {
        self.sink.steps += 1;
        self.yield_if_due(self.sink.steps);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_record::event::SystemEventCode;
    use lockstep_record::{SessionId, StreamNumber};
    use lockstep_runtime::ring;

    #[test]
    fn the_result_of_a_pending_cancel_has_no_count() {
        let (producer, _consumers) = ring::create(4096, 1).unwrap();
        let (sender, mut receiver, _) = crate::queries::create().unwrap();
        let mut sink = EgressSink::new(producer, CHUNK_BYTES).with_results(sender);
        for expected in [Some(0), None] {
            sink.control(&Control::OperatorResult { request: 1, sequence: Sequence(1), refusal: None });
            assert_eq!(receiver.next_result().unwrap().orders_canceled, expected);
            sink.cancel_pending();
        }
    }

    /// The end of a day emits thousands of events at once, and the ring holds a few dozen. All must
    /// arrive once and in order. Regression: the spill buffer grew by doubling, and copying 75 MB
    /// caused an election.
    #[test]
    fn a_full_ring_spills_and_nothing_is_lost() {
        let (producer, mut consumers) = ring::create(4096, 1).unwrap();
        let mut consumer = consumers.pop().unwrap();
        let mut sink = EgressSink::new(producer, CHUNK_BYTES);
        for number in 1..=20_000 {
            let to = Delivery { session: SessionId(1), number: StreamNumber(number), time_ns: 7 };
            sink.deliver(&to, Event::System(SystemEventCode::StartOfDay));
        }
        sink.control(&Control::DayClosed { session_name: *b"         1" });
        assert!(sink.spilled_length() > 3 * CHUNK_BYTES);
        assert_eq!(sink.spill.capacity(), CHUNK_BYTES);
        assert_eq!(sink.frames(), 20_001);
        let mut expected = 1;
        let mut closed = false;
        while !closed {
            sink.drain();
            while let Some(frame) = consumer.peek() {
                if frame.tag == TAG_CONTROL {
                    assert_eq!(expected, 20_001);
                    closed = true;
                } else {
                    let message = egress::read_message(frame.payload).unwrap();
                    assert_eq!(message.number.0, expected);
                    expected += 1;
                }
                consumer.advance();
            }
            consumer.publish();
        }
        assert!(sink.drain());
        assert_eq!(sink.frames(), consumer.frames());
    }
}
