//! The times at which batches of client records pass the sequencer, consensus and the engine (decision 0093).
//!
//! Records have no room for a time, so the times travel in this side ring. The sequencer opens a slot, consensus and
//! the engine stamp it in turn, and order entry takes it. Only the sequencer of this process opens slots, so replayed
//! and replicated batches have none and cost no clock read. A slot is never overwritten before it is taken: while the
//! ring is full, batches are not timed. Order entry also learns here which requests are answered, and how long a
//! commit takes.

use crossbeam_utils::CachePadded;
use lockstep_record::LogIndex;
use lockstep_runtime::agent::Now;
use lockstep_runtime::platform::SharedPlatform;
use std::ops::Range;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

/// Most timed batches between the sequencer and the send.
pub const TIMED_BATCHES_MAX: usize = 4096;
/// A time derived from the wall clock is used only this soon after the start of the duty cycle. That limits its error
/// if the wall clock was stepped, or the thread was interrupted while it measured the offset.
const DERIVED_NS_MAX: u64 = 10_000;
/// The offset is measured again after this many batches, so that such an error does not last.
const OFFSET_BATCHES: u64 = 64;

/// A batch that has been applied and delivered. Times are monotonic ns.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TimedBatch {
    /// The numbers of its frames in the ingress ring. Empty if its term ended before it was taken.
    pub ingress_frames: Range<u64>,
    pub sequenced_ns: u64,
    pub committed_ns: u64,
    pub applied_ns: u64,
}

/// Fits one cache line, so that a stage on another core fetches it once.
#[derive(Debug, Default)]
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

/// A word with one writer, such as the number of a stage's next slot.
type Cursor = CachePadded<AtomicU64>;

/// The side ring. Invariant: `taken_seen <= taken <= applied <= committed <= sequenced <= taken_seen +
/// TIMED_BATCHES_MAX`.
#[derive(Debug)]
pub struct BatchTimes {
    /// Without a clock, the times have no meaning.
    clock: Option<SharedPlatform>,
    slots: Box<[CachePadded<Slot>]>,
    sequenced: Cursor,
    /// The sequencer's copy of `taken`, which it reads again only when the ring looks full.
    taken_seen: Cursor,
    /// Wall time minus monotonic time, modulo 2^64. Only the sequencer uses it.
    wall_offset_ns: Cursor,
    committed: Cursor,
    applied: Cursor,
    taken: Cursor,
}

impl BatchTimes {
    pub fn new(clock: Option<SharedPlatform>) -> Self {
        Self {
            clock,
            slots: (0..TIMED_BATCHES_MAX).map(|_| CachePadded::default()).collect(),
            sequenced: Cursor::default(),
            taken_seen: Cursor::default(),
            wall_offset_ns: Cursor::default(),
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

    /// Only the sequencer calls this, before it publishes the batch that holds these frames of the ingress ring. It has
    /// just read `wall_ns` for the batch's timestamp, in the duty cycle that began at `now`.
    #[inline]
    pub fn handle_sequenced(&self, index: LogIndex, ingress_frames: Range<u64>, wall_ns: u64, now: Now) {
        let number = self.sequenced.load(Relaxed);
        let is_full = || number - self.taken_seen.load(Relaxed) == TIMED_BATCHES_MAX as u64;
        if is_full() {
            self.taken_seen.store(self.taken.load(Acquire), Relaxed);
        }
        if ingress_frames.is_empty() || is_full() {
            return;
        }
        // Only a step changes the offset between the two clocks, so the wall time saves a clock read.
        let offset_ns = &self.wall_offset_ns;
        let mut at_ns = wall_ns.wrapping_sub(offset_ns.load(Relaxed));
        if at_ns.wrapping_sub(now.monotonic_ns) > DERIVED_NS_MAX || number.is_multiple_of(OFFSET_BATCHES) {
            at_ns = self.clock_ns();
            offset_ns.store(wall_ns.wrapping_sub(at_ns), Relaxed);
        }
        let slot = self.slot(number);
        slot.sequenced_ns.store(at_ns, Relaxed);
        slot.index.store(index.0, Relaxed);
        slot.ingress_start.store(ingress_frames.start, Relaxed);
        slot.ingress_end.store(ingress_frames.end, Relaxed);
        slot.turn.store(sequenced_turn(number), Release);
        self.sequenced.store(number + 1, Relaxed);
    }

    /// Only the sequencer calls this, when it stops leading. Another leader may replace the open batches, so their
    /// slots are emptied. They pass with the next batch, and delay no slot of a later term.
    pub fn abandon(&self) {
        for number in self.taken.load(Acquire)..self.sequenced.load(Relaxed) {
            self.slot(number).index.store(0, Relaxed);
            self.slot(number).ingress_end.store(0, Relaxed);
        }
    }

    /// Only consensus calls this, before it publishes the commit index.
    #[inline]
    pub fn handle_committed(&self, index: LogIndex, now: Now) {
        let mut number = self.committed.load(Relaxed);
        let mut read_ns = None;
        while let Some(slot) = self.due(number, sequenced_turn(number), index) {
            let mut at_ns = slot.sequenced_ns.load(Relaxed);
            // A batch that is sequenced and committed within one duty cycle has not waited, which saves a clock read.
            if at_ns < now.monotonic_ns {
                at_ns = *read_ns.get_or_insert_with(|| self.clock_ns());
            }
            slot.committed_ns.store(at_ns, Relaxed);
            slot.turn.store(committed_turn(number), Release);
            number += 1;
            self.committed.store(number, Relaxed);
        }
    }

    /// Only the engine calls this, after each batch. It has emitted `egress_frames` frames so far.
    #[inline]
    pub fn handle_applied(&self, index: LogIndex, egress_frames: u64) {
        let mut number = self.applied.load(Relaxed);
        let mut read_ns = None;
        while let Some(slot) = self.due(number, committed_turn(number), index) {
            let at_ns = *read_ns.get_or_insert_with(|| self.clock_ns());
            slot.applied_ns.store(at_ns, Relaxed);
            slot.egress_end.store(egress_frames, Relaxed);
            number += 1;
            self.applied.store(number, Release);
        }
    }

    /// The slot, if it is the stage's turn and the stage has reached its batch.
    #[inline]
    fn due(&self, number: u64, turn: u64, reached: LogIndex) -> Option<&Slot> {
        let slot = self.slot(number);
        (slot.turn.load(Acquire) == turn && slot.index.load(Relaxed) <= reached.0).then_some(slot)
    }

    /// Only order entry calls this. Returns whether it has taken every timed batch.
    pub fn is_empty(&self) -> bool {
        self.taken.load(Relaxed) == self.sequenced.load(Relaxed)
    }

    /// Only order entry calls this. Takes the oldest batch, if all its messages are among the first `egress_frames`
    /// frames.
    #[inline]
    pub fn poll_delivered(&self, egress_frames: u64) -> Option<TimedBatch> {
        let number = self.taken.load(Relaxed);
        if number == self.applied.load(Acquire) {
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
        self.taken.store(number + 1, Release);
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
        times.handle_sequenced(LogIndex(6), 3..3, 0, machine.now());
        times.handle_sequenced(LogIndex(7), 3..5, 0, machine.now());
        for index in [6, 7] {
            assert_eq!(times.poll_delivered(u64::MAX), None);
            machine.advance(10 * NS);
            times.handle_committed(LogIndex(index), machine.now());
            machine.advance(NS);
            times.handle_applied(LogIndex(index), 40);
        }
        assert_eq!(times.poll_delivered(39), None);
        let expected = TimedBatch { ingress_frames: 3..5, sequenced_ns: 0, committed_ns: 21, applied_ns: 22 };
        assert_eq!(times.poll_delivered(40), Some(expected));
        assert_eq!(times.poll_delivered(40), None);
    }

    /// Every second wall time is 1 ns late, which shows in the result only if the monotonic clock was not read.
    #[test]
    fn the_wall_time_replaces_a_clock_read_unless_it_was_stepped() {
        let (times, machine) = new();
        let sequenced_after_ns = |number: u64, offset_ns: u64| {
            let index = LogIndex(number + 1);
            let now = machine.now();
            machine.advance(700 * NS);
            let wall_ns = offset_ns + now.monotonic_ns + 200 + number % 2;
            times.handle_sequenced(index, number..number + 1, wall_ns, now);
            times.handle_committed(index, now);
            times.handle_applied(index, 0);
            times.poll_delivered(0).unwrap().sequenced_ns - now.monotonic_ns
        };
        let offsets_ms = [9, 9, 8, 8, 10, 10];
        let found = (0..).zip(offsets_ms).map(|(number, ms)| sequenced_after_ns(number, ms * 1_000_000));
        assert_eq!(Vec::from_iter(found), [700, 701, 700, 701, 700, 701]);
        // A step that is too small to be noticed.
        for number in 6..OFFSET_BATCHES {
            assert_eq!(sequenced_after_ns(number, 10_001_000), 1_700 + number % 2);
        }
        assert_eq!(sequenced_after_ns(OFFSET_BATCHES, 10_001_000), 700);
    }

    /// The log was truncated from batch 100 to 89, and this node leads again.
    #[test]
    fn abandoned_batches_do_not_delay_a_later_term() {
        let (times, machine) = new();
        times.handle_sequenced(LogIndex(100), 0..1, 0, machine.now());
        times.abandon();
        times.handle_sequenced(LogIndex(91), 1..2, 0, machine.now());
        times.handle_committed(LogIndex(91), machine.now());
        times.handle_applied(LogIndex(91), 0);
        assert!(times.poll_delivered(0).unwrap().ingress_frames.is_empty());
        assert_eq!(times.poll_delivered(0).unwrap().ingress_frames, 1..2);
    }
}
