//! The times at which batches of client records pass the sequencer, consensus and the engine (decision 0093).
//!
//! Records have no room for a time, so the times travel in this side ring. The sequencer opens a slot, consensus and the
//! engine stamp it in turn, and order entry takes it. Only the sequencer of this process opens slots, so replayed and
//! replicated batches have none and cost no clock read. A slot is never overwritten before it is taken: while the ring is
//! full, batches are not timed. Nothing here influences trading.

use lockstep_record::LogIndex;
use lockstep_runtime::agent::Now;
use lockstep_runtime::platform::SharedPlatform;
use std::ops::Range;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

/// Most timed batches between the sequencer and the send.
pub const TIMED_BATCHES_MAX: usize = 4096;

/// A batch that has been applied and delivered. Times are monotonic ns.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TimedBatch {
    /// The numbers of its frames in the ingress ring. Empty if its term ended before it was taken.
    pub ingress_frames: Range<u64>,
    pub sequenced_ns: u64,
    pub committed_ns: u64,
    pub applied_ns: u64,
}

/// One cache line, so that a stage on another core fetches it once.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Slot {
    /// [`sequenced_turn`] or [`committed_turn`]. Storing it passes the slot to the next stage.
    turn: AtomicU64,
    index: AtomicU64,
    ingress_start: AtomicU64,
    ingress_end: AtomicU64,
    /// Number of frames that the engine had emitted at the end of the batch.
    egress_end: AtomicU64,
    sequenced_ns: AtomicU64,
    committed_ns: AtomicU64,
    applied_ns: AtomicU64,
}

const fn sequenced_turn(number: u64) -> u64 {
    2 * number + 1
}

const fn committed_turn(number: u64) -> u64 {
    2 * number + 2
}

/// The number of a stage's next slot. It has one writer.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Cursor(AtomicU64);

/// The side ring. Invariant: `taken_seen <= taken <= applied <= committed <= sequenced <= taken_seen + TIMED_BATCHES_MAX`.
#[derive(Debug)]
pub struct BatchTimes {
    /// Without a clock, all times are 0.
    clock: Option<SharedPlatform>,
    slots: Box<[Slot]>,
    sequenced: Cursor,
    /// The sequencer's copy of `taken`, which it reads again only when the ring looks full.
    taken_seen: Cursor,
    committed: Cursor,
    applied: Cursor,
    taken: Cursor,
}

impl BatchTimes {
    pub fn new(clock: Option<SharedPlatform>) -> Self {
        Self {
            clock,
            slots: (0..TIMED_BATCHES_MAX).map(|_| Slot::default()).collect(),
            sequenced: Cursor::default(),
            taken_seen: Cursor::default(),
            committed: Cursor::default(),
            applied: Cursor::default(),
            taken: Cursor::default(),
        }
    }

    /// Reads the monotonic clock. The agents of a thread share one [`Now`], which cannot separate their stages.
    #[inline]
    pub fn clock_ns(&self) -> u64 {
        self.clock.as_ref().map_or(0, |clock| clock.monotonic_ns())
    }

    #[inline]
    fn slot(&self, number: u64) -> &Slot {
        &self.slots[number as usize % TIMED_BATCHES_MAX]
    }

    /// Only the sequencer calls this, before it publishes the batch that holds these frames of the ingress ring.
    #[inline]
    pub fn handle_sequenced(&self, index: LogIndex, ingress_frames: Range<u64>) {
        let number = self.sequenced.0.load(Relaxed);
        let is_full = || number - self.taken_seen.0.load(Relaxed) == TIMED_BATCHES_MAX as u64;
        if is_full() {
            self.taken_seen.0.store(self.taken.0.load(Acquire), Relaxed);
        }
        if ingress_frames.is_empty() || is_full() {
            return;
        }
        let slot = self.slot(number);
        slot.sequenced_ns.store(self.clock_ns(), Relaxed);
        slot.index.store(index.0, Relaxed);
        slot.ingress_start.store(ingress_frames.start, Relaxed);
        slot.ingress_end.store(ingress_frames.end, Relaxed);
        slot.turn.store(sequenced_turn(number), Release);
        self.sequenced.0.store(number + 1, Relaxed);
    }

    /// Only the sequencer calls this, when it stops leading. Another leader may replace the open batches, so their slots
    /// are emptied. They pass with the next batch, and delay no slot of a later term.
    pub fn abandon(&self) {
        for number in self.taken.0.load(Acquire)..self.sequenced.0.load(Relaxed) {
            self.slot(number).index.store(0, Relaxed);
            self.slot(number).ingress_end.store(0, Relaxed);
        }
    }

    /// Only consensus calls this, before it publishes the commit index.
    #[inline]
    pub fn handle_committed(&self, index: LogIndex, now: Now) {
        let (mut number, mut read_ns) = (self.committed.0.load(Relaxed), None);
        while let Some(slot) = self.due(number, sequenced_turn(number), index) {
            let mut at_ns = slot.sequenced_ns.load(Relaxed);
            // A batch that is sequenced and committed within one duty cycle has not waited, which saves a clock read.
            if at_ns < now.monotonic_ns {
                at_ns = *read_ns.get_or_insert_with(|| self.clock_ns());
            }
            slot.committed_ns.store(at_ns, Relaxed);
            slot.turn.store(committed_turn(number), Release);
            number += 1;
            self.committed.0.store(number, Relaxed);
        }
    }

    /// Only the engine calls this, after each batch. It has emitted `egress_frames` frames so far.
    #[inline]
    pub fn handle_applied(&self, index: LogIndex, egress_frames: u64) {
        let (mut number, mut read_ns) = (self.applied.0.load(Relaxed), None);
        while let Some(slot) = self.due(number, committed_turn(number), index) {
            let at_ns = *read_ns.get_or_insert_with(|| self.clock_ns());
            slot.applied_ns.store(at_ns, Relaxed);
            slot.egress_end.store(egress_frames, Relaxed);
            number += 1;
            self.applied.0.store(number, Release);
        }
    }

    /// The slot, if it is the stage's turn and the stage has reached its batch.
    #[inline]
    fn due(&self, number: u64, turn: u64, reached: LogIndex) -> Option<&Slot> {
        let slot = self.slot(number);
        (slot.turn.load(Acquire) == turn && slot.index.load(Relaxed) <= reached.0).then_some(slot)
    }

    /// Only order entry calls this. Takes the oldest batch, if all its messages are among the first `egress_frames` frames.
    #[inline]
    pub fn poll_delivered(&self, egress_frames: u64) -> Option<TimedBatch> {
        let number = self.taken.0.load(Relaxed);
        if number == self.applied.0.load(Acquire) {
            return None;
        }
        let slot = self.slot(number);
        if slot.egress_end.load(Relaxed) > egress_frames {
            return None;
        }
        let batch = TimedBatch {
            ingress_frames: slot.ingress_start.load(Relaxed)..slot.ingress_end.load(Relaxed),
            sequenced_ns: slot.sequenced_ns.load(Relaxed),
            committed_ns: slot.committed_ns.load(Relaxed),
            applied_ns: slot.applied_ns.load(Relaxed),
        };
        self.taken.0.store(number + 1, Release);
        Some(batch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_runtime::platform::SimulatedMachine;
    use std::path::Path;
    use std::sync::Arc;
    use std::time::Duration;

    const NS: Duration = Duration::from_nanos(1);

    fn new() -> (BatchTimes, Arc<SimulatedMachine>) {
        let machine = Arc::new(SimulatedMachine::new(1, 0, Path::new("unused")));
        (BatchTimes::new(Some(Arc::clone(&machine) as _)), machine)
    }

    #[test]
    fn a_batch_is_taken_when_its_last_message_is_delivered() {
        let (times, machine) = new();
        times.handle_sequenced(LogIndex(6), 3..3);
        times.handle_sequenced(LogIndex(7), 3..5);
        for index in [6, 7] {
            assert_eq!(times.poll_delivered(u64::MAX), None);
            machine.advance(10 * NS);
            times.handle_committed(LogIndex(index), machine.now());
            machine.advance(NS);
            times.handle_applied(LogIndex(index), 40);
        }
        assert_eq!(times.poll_delivered(39), None);
        let expected = TimedBatch {
            ingress_frames: 3..5,
            sequenced_ns: 0,
            committed_ns: 21,
            applied_ns: 22,
        };
        assert_eq!(times.poll_delivered(40), Some(expected));
        assert_eq!(times.poll_delivered(40), None);
    }

    /// The log was truncated from batch 100 to 89, and this node leads again.
    #[test]
    fn abandoned_batches_do_not_delay_a_later_term() {
        let (times, machine) = new();
        times.handle_sequenced(LogIndex(100), 0..1);
        times.abandon();
        times.handle_sequenced(LogIndex(91), 1..2);
        times.handle_committed(LogIndex(91), machine.now());
        times.handle_applied(LogIndex(91), 0);
        assert!(times.poll_delivered(0).unwrap().ingress_frames.is_empty());
        assert_eq!(times.poll_delivered(0).unwrap().ingress_frames, 1..2);
    }
}
