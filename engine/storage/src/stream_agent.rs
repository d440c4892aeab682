//! The stream agent: stores each session's sequenced messages of the day, as they were sent.
//! Commits never wait for it. It also publishes the checksum of all streams after each batch.

use lockstep_config::AgentName;
use lockstep_journal::stream::StreamDay;
use lockstep_pipeline::egress::{self, TAG_CONTROL, TAG_MESSAGE, TAG_SCAN};
use lockstep_pipeline::poison::mark;
use lockstep_pipeline::status::Status;
use lockstep_record::event::{Control, Delivery, Event, EventSink};
use lockstep_record::{Record, Sequence, SessionId};
use lockstep_runtime::agent::{Agent, Now};
use lockstep_runtime::counters::{Counter, CounterId, Counters};
use lockstep_runtime::event_log::{self, LogEvent};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_runtime::ring::Consumer;
use lockstep_wire::ouch::{SEQUENCED_LENGTH_MAX, encode_sequenced};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Most frames taken in one duty cycle.
const FRAMES_MAX: usize = 1024;
/// Most frames taken in one duty cycle at the start of a day, when each message creates a stream and takes about a
/// microsecond.
const FIRST_MESSAGES_MAX: usize = 256;
/// Most streams flushed in one duty cycle. After a roll each session needs two new files, and the egress ring must not
/// fill meanwhile.
const FLUSHES_MAX: usize = 4;
/// Most streams whose files are closed in one duty cycle at the end of a day.
const CLOSES_MAX: usize = 64;
/// Messages wait in memory at most this long before they are written to the files.
const FLUSH_PERIOD_NS: u64 = 100_000_000;

/// If the disk is full, a message waits this long for space before the node stops. Meanwhile
/// clients are served from the egress ring, new orders are rejected, and an operator can free
/// space.
const DISK_FULL_TIMEOUT_NS: u64 = 10_000_000_000;
const DISK_FULL_RETRY_NS: u64 = 50_000_000;

/// The stream files. `lockstep-journal` implements them.
pub trait StreamStore {
    fn begin_day(&mut self, day: StreamDay) -> Result<(), Fatal>;
    fn append(&mut self, session: SessionId, number: u64, packet: &[u8]) -> Result<(), Fatal>;
    /// Returns whether the store already has this message, so that a replay need not write it again.
    fn holds(&mut self, session: SessionId, number: u64) -> Result<bool, Fatal>;
    /// Writes the buffered messages.
    fn flush(&mut self) -> Result<(), Fatal>;
    /// Writes the buffered messages of the stream that has waited longest.
    fn flush_next(&mut self) -> Result<(), Fatal> {
        self.flush()
    }
    /// The number of streams with buffered messages.
    fn unwritten_count(&self) -> usize;
}

/// The store of a running node.
pub trait LiveStore: StreamStore {
    /// The checksum of all messages of the day, including those that earlier runs have written.
    fn checksum(&self) -> u32;
    /// Does a part of what [`StreamStore::begin_day`] would do to end the day before `next`, for at most `streams_max`
    /// streams. Returns false if nothing was left to do. No message may be appended until `next` has begun.
    fn end_day_slice(&mut self, next: StreamDay, streams_max: usize) -> Result<bool, Fatal>;
}

/// Finds the ends of the batches among the frames of the egress ring.
#[derive(Debug)]
struct BatchEnds {
    /// The last batch whose frames are all stored.
    index: u64,
    /// The number of frames at the end of the next batch; 0 while that is unknown.
    next_end: u64,
}

impl BatchEnds {
    /// Publishes the checksum for each batch that ends after `frames` frames. Call it after a frame was found and
    /// before it is stored: only then is the end of the previous batch visible.
    #[inline(always)]
    fn publish(&mut self, frames: u64, store: &impl LiveStore, status: &Status) {
        if frames < self.next_end {
            return;
        }
        self.next_end = 0;
        let streams = &status.streams;
        while let Some((found, end)) = streams.batch_ends.at_or_after(self.index + 1) {
            // If the engine is a whole ring ahead, this batch gets no checksum. The later ones cover it.
            let is_next = found == self.index + 1;
            if is_next && end > frames {
                self.next_end = end;
                break;
            }
            self.index += 1;
            if is_next && end == frames {
                streams.record(found, store.checksum());
                if found == streams.term_start() {
                    status.wakers.wake(AgentName::Consensus);
                }
            }
        }
    }
}

/// The trading day that a control begins.
pub fn begun_day(control: &Control) -> Option<StreamDay> {
    match control {
        Control::DayOpened { session_name, .. } => Some(StreamDay::first(session_name)),
        Control::DayRolled { date, session_name, .. } => Some(StreamDay::first(session_name).rolled(*date)),
        _ => None,
    }
}

/// What became of the next frame of the egress ring.
enum Step {
    Taken,
    /// The ring is empty.
    Idle,
    /// The frame begins a day, which takes several duty cycles of its own. It stays in the ring until the last of them.
    ChangingDay,
}

#[derive(Debug)]
pub struct StreamAgent<T> {
    egress: Consumer,
    store: T,
    /// Whether order entry waits for the current flush.
    is_flush_awaited: bool,
    flush_due_ns: u64,
    /// The number of streams that the current flush has yet to write.
    flushes_left: usize,
    /// About how many of the next messages create a stream: as many as the previous day had streams.
    first_messages: usize,
    status: Arc<Status>,
    batches: BatchEnds,
    /// Set while a message waits for space on a full disk: since when, and when to try again.
    full: Option<(u64, u64)>,
    bytes: Counter,
}

impl<T: LiveStore> StreamAgent<T> {
    /// `store` must have all messages up to the applied batch of `status`, and the engine must not have started.
    pub fn new(egress: Consumer, store: T, status: Arc<Status>, counters: &Counters) -> Self {
        let index = status.applied_index().0;
        status.streams.record(index, store.checksum());
        let bytes = counters.counter(CounterId::StreamBytes);
        Self {
            egress,
            store,
            is_flush_awaited: false,
            flush_due_ns: 0,
            flushes_left: 0,
            first_messages: 0,
            status,
            batches: BatchEnds { index, next_end: 0 },
            full: None,
            bytes,
        }
    }

    /// Takes frames, and returns the work count. If the disk is full, a frame stays in the ring and is taken when
    /// there is space.
    fn take_frames(&mut self, now: Now) -> Result<usize, Fatal> {
        if self.full.is_some_and(|(_, retry)| now.monotonic_ns < retry) {
            return Ok(0);
        }
        let full = self.full.take();
        let frames_max = if self.first_messages > FIRST_MESSAGES_MAX { FIRST_MESSAGES_MAX } else { FRAMES_MAX };
        for count in 0..frames_max {
            match self.take_frame() {
                Ok(Step::Taken) => {}
                Ok(Step::Idle) => return Ok(count),
                Ok(Step::ChangingDay) => return Ok(count + 1),
                Err(fatal) if fatal.code == ExitCode::DiskFull => {
                    let same_frame = full.filter(|_| count == 0);
                    let since = same_frame.map_or(now.monotonic_ns, |(since, _)| since);
                    if now.monotonic_ns - since >= DISK_FULL_TIMEOUT_NS {
                        return Err(fatal);
                    }
                    self.full = Some((since, now.monotonic_ns + DISK_FULL_RETRY_NS));
                    return Ok(count);
                }
                Err(fatal) => return Err(fatal),
            }
        }
        // `first_messages` is an estimate, and stays at 0 for the rest of the day.
        self.first_messages = self.first_messages.saturating_sub(frames_max);
        Ok(frames_max)
    }

    fn take_frame(&mut self) -> Result<Step, Fatal> {
        let frames = self.egress.frames();
        let frame = self.egress.peek();
        self.batches.publish(frames, &self.store, &self.status);
        let Some(frame) = frame else {
            return Ok(Step::Idle);
        };
        let mut step = Step::Taken;
        match frame.tag {
            TAG_MESSAGE => {
                if let Some(message) = egress::read_message(frame.payload) {
                    self.bytes.add(message.packet.len() as u64);
                    self.store.append(message.session, message.number.0, message.packet)?;
                }
            }
            TAG_CONTROL => {
                if let Some(control) = egress::read_control(frame.payload) {
                    if let Some(day) = begun_day(&control) {
                        // The day's last flush is spread over duty cycles, too.
                        if self.store.unwritten_count() > FLUSHES_MAX {
                            self.store.flush_next()?;
                            self.flushes_left = self.store.unwritten_count();
                            return Ok(Step::ChangingDay);
                        }
                        if self.store.end_day_slice(day, CLOSES_MAX)? {
                            self.first_messages += CLOSES_MAX;
                            return Ok(Step::ChangingDay);
                        }
                        self.store.begin_day(day)?;
                        step = Step::ChangingDay;
                    }
                    // Log last, because a frame is retried if the disk is full.
                    log_market_event(&control);
                }
            }
            TAG_SCAN => {}
            other => unreachable!("the engine wrote egress tag {other}"),
        }
        self.egress.advance();
        Ok(step)
    }
}

/// Writes days, trading states, auctions and feature changes to the event log. This agent receives
/// each once, and is not on the order path.
fn log_market_event(control: &Control) {
    if let Control::DayOpened { .. }
    | Control::DayRolled { .. }
    | Control::DayClosed { .. }
    | Control::CancelOnly { .. }
    | Control::InstrumentState { .. }
    | Control::InstrumentExpired { .. }
    | Control::InstrumentSettled { .. }
    | Control::FeatureChanged { .. }
    | Control::Uncrossed { .. } = control
    {
        event_log::emit(LogEvent::Market(*control));
    }
}

impl<T: LiveStore> Agent for StreamAgent<T> {
    fn name(&self) -> &'static str {
        "stream"
    }

    fn do_work(&mut self, now: Now) -> Result<usize, Fatal> {
        let mut work = self.take_frames(now)?;
        self.egress.publish();
        let wanted = self.status.streams.take_flush_request();
        if wanted || now.monotonic_ns >= self.flush_due_ns {
            self.flush_due_ns = now.monotonic_ns + FLUSH_PERIOD_NS;
            // The health check detects a write that hangs by this value.
            let progress = &self.status.stream_progress;
            progress.store(now.monotonic_ns, Ordering::Relaxed);
            self.is_flush_awaited |= wanted;
            self.flushes_left = self.store.unwritten_count();
        }
        for _ in 0..self.flushes_left.min(FLUSHES_MAX) {
            self.flushes_left -= 1;
            work += 1;
            match self.store.flush_next() {
                // The messages stay in memory, and the next flush writes them.
                Err(fatal) if fatal.code == ExitCode::DiskFull => {
                    self.flushes_left = 0;
                    break;
                }
                flushed => flushed?,
            }
        }
        if self.is_flush_awaited && work != 0 {
            self.status.wakers.wake(AgentName::OrderEntry);
        }
        self.is_flush_awaited &= self.flushes_left != 0;
        Ok(work)
    }

    fn on_stop(&mut self, _: Now) -> Result<bool, Fatal> {
        if self.egress.peek().is_some() {
            return Ok(false);
        }
        self.store.flush()?;
        Ok(true)
    }

    fn awaits(&self) -> String {
        "messages to be written to the stream files".to_owned()
    }
}

/// Adds missing messages to the day's stream files while the log is replayed.
#[derive(Debug)]
pub struct StreamSink<'a, T> {
    store: &'a mut T,
    /// The first error. Handling an event cannot return one, so this is checked after each batch.
    pub failure: Option<Fatal>,
}

impl<'a, T: StreamStore> StreamSink<'a, T> {
    pub fn new(store: &'a mut T) -> Self {
        Self { store, failure: None }
    }

    /// Writes the buffered messages.
    pub fn flush(&mut self) -> Result<(), Fatal> {
        self.store.flush()
    }

    fn record_error(&mut self, result: Result<(), Fatal>) {
        if let Err(fatal) = result {
            self.failure.get_or_insert(fatal);
        }
    }
}

impl<T: StreamStore> EventSink for StreamSink<'_, T> {
    #[inline]
    fn record(&mut self, sequence: Sequence, record: &Record<'_>) {
        mark::begin(sequence, record);
    }

    #[inline]
    fn deliver(&mut self, to: &Delivery, event: Event<'_>) {
        match self.store.holds(to.session, to.number.0) {
            Ok(false) => {}
            Ok(true) => return,
            Err(fatal) => return self.record_error(Err(fatal)),
        }
        let mut packet = [0; SEQUENCED_LENGTH_MAX];
        let length = encode_sequenced(to, &event, &mut packet);
        let result = self.store.append(to.session, to.number.0, &packet[..length]);
        self.record_error(result);
    }

    fn control(&mut self, control: &Control) {
        if let Some(day) = begun_day(control) {
            let result = self.store.begin_day(day);
            self.record_error(result);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_pipeline::egress::{MESSAGE_HEADER, write_message_header};
    use lockstep_record::{LogIndex, StreamNumber};
    use lockstep_runtime::counters::CHECKSUM_SLOTS;
    use lockstep_runtime::ring::{self, Producer};
    use std::sync::atomic::AtomicBool;

    /// Accepts messages unless it is full.
    #[derive(Default)]
    struct Store {
        is_full: Arc<AtomicBool>,
        open_count: usize,
        numbers: Arc<std::sync::Mutex<Vec<u64>>>,
    }

    impl Store {
        fn check_space(&self) -> Result<(), Fatal> {
            if self.is_full.load(Ordering::Relaxed) { Err(Fatal::new(ExitCode::DiskFull, "no space")) } else { Ok(()) }
        }
    }

    impl StreamStore for Store {
        fn begin_day(&mut self, _: StreamDay) -> Result<(), Fatal> {
            self.open_count = 0;
            self.check_space()
        }
        fn append(&mut self, _: SessionId, number: u64, _: &[u8]) -> Result<(), Fatal> {
            self.check_space()?;
            self.numbers.lock().unwrap().push(number);
            Ok(())
        }
        fn holds(&mut self, _: SessionId, _: u64) -> Result<bool, Fatal> {
            Ok(false)
        }
        fn flush(&mut self) -> Result<(), Fatal> {
            self.check_space()
        }
        fn unwritten_count(&self) -> usize {
            1
        }
    }

    impl LiveStore for Store {
        fn end_day_slice(&mut self, _: StreamDay, streams_max: usize) -> Result<bool, Fatal> {
            let has_work = self.open_count != 0;
            self.open_count = self.open_count.saturating_sub(streams_max);
            Ok(has_work)
        }

        fn checksum(&self) -> u32 {
            self.numbers.lock().unwrap().len() as u32
        }
    }

    fn agent(store: Store) -> (Producer, StreamAgent<Store>) {
        let (engine, mut egress) = ring::create(1 << 20, 1).unwrap();
        let status = Arc::new(Status::new(Default::default(), LogIndex(0)));
        let egress = egress.pop().unwrap();
        let counters = Counters::private().unwrap();
        let agent = StreamAgent::new(egress, store, status, &counters);
        (engine, agent)
    }

    fn push(engine: &mut Producer, number: u64) {
        let mut frame = vec![0; MESSAGE_HEADER];
        write_message_header(&mut frame, SessionId(1), StreamNumber(number), 3);
        frame.extend([0, 1, b'S']);
        assert!(engine.push(TAG_MESSAGE, &frame));
    }

    /// Regression: a roll closed two files for every session in one duty cycle of the order thread.
    #[test]
    fn a_roll_closes_the_files_in_slices() {
        let (mut engine, mut agent) = agent(Store { open_count: 3 * CLOSES_MAX, ..Store::default() });
        let rolled = Control::DayRolled { date: 20_261_122, midnight: 0, session_name: *b"  20261121" };
        assert!(engine.push(TAG_CONTROL, &egress::write_control(&rolled)));
        push(&mut engine, 1);
        for (open_count, stored) in [(2 * CLOSES_MAX, 0), (CLOSES_MAX, 0), (0, 0), (0, 0), (0, 1)] {
            assert_ne!(agent.do_work(Now { monotonic_ns: 0 }).unwrap(), 0, "the thread must not park");
            assert_eq!((agent.store.open_count, agent.store.numbers.lock().unwrap().len()), (open_count, stored));
        }
    }

    #[test]
    fn only_the_first_messages_of_a_day_have_short_duty_cycles() {
        let (mut engine, mut agent) = agent(Store { open_count: 3 * FIRST_MESSAGES_MAX, ..Store::default() });
        let rolled = Control::DayRolled { date: 20_261_122, midnight: 0, session_name: *b"  20261121" };
        assert!(engine.push(TAG_CONTROL, &egress::write_control(&rolled)));
        let expected = [FIRST_MESSAGES_MAX, FIRST_MESSAGES_MAX, FRAMES_MAX];
        (0..expected.iter().sum()).for_each(|number: usize| push(&mut engine, number as u64));
        let mut stored = Vec::new();
        while agent.do_work(Now { monotonic_ns: 0 }).unwrap() != 0 {
            stored.push(agent.store.numbers.lock().unwrap().drain(..).count());
        }
        stored.retain(|count| *count != 0);
        assert_eq!(stored, expected);
    }

    /// The agent runs in the middle of a batch, between batches, and only after the engine has overwritten batch ends.
    #[test]
    fn a_checksum_covers_exactly_the_messages_up_to_its_batch() {
        for period in [1, 7, 2 * CHECKSUM_SLOTS as u64] {
            let (mut engine, mut agent) = agent(Store::default());
            let status = Arc::clone(&agent.status);
            let mut run = || while agent.do_work(Now { monotonic_ns: 0 }).unwrap() > 0 {};
            let mut expected = Vec::new();
            for index in 1..=2 * CHECKSUM_SLOTS as u64 {
                for _ in 0..index % 3 {
                    push(&mut engine, index);
                    if index % period == 0 {
                        run();
                    }
                }
                status.streams.batch_ends.record(index, engine.frames());
                expected.push((index, engine.frames()));
            }
            run();
            for (index, messages) in &expected[CHECKSUM_SLOTS..] {
                assert_eq!(status.streams.checksums.get(*index), Some(*messages));
            }
            assert_eq!(status.streams.newest(), expected.pop());
        }
    }

    /// Regression: another process filled the disk for a second. The log had preallocated segments
    /// and could continue, but the venue stopped at the first message that did not fit in the
    /// stream files.
    #[test]
    fn survives_briefly_full_disk_without_loss() {
        let store = Store::default();
        let is_full = Arc::clone(&store.is_full);
        let numbers = Arc::clone(&store.numbers);
        let (mut engine, mut agent) = agent(store);
        let at = |agent: &mut StreamAgent<Store>, ms: u64| {
            let monotonic_ns = ms * 1_000_000;
            agent.do_work(Now { monotonic_ns }).map(drop)
        };
        let mut send = |number| push(&mut engine, number);
        send(1);
        at(&mut agent, 1_000).unwrap();
        is_full.store(true, Ordering::Relaxed);
        send(2);
        send(3);
        for ms in (1_000..10_900).step_by(100) {
            at(&mut agent, ms).unwrap();
        }
        assert_eq!(*numbers.lock().unwrap(), [1]);
        is_full.store(false, Ordering::Relaxed);
        at(&mut agent, 10_950).unwrap();
        assert_eq!(*numbers.lock().unwrap(), [1, 2, 3]);
        // If the disk stays full, the node stops with the exit code for this.
        is_full.store(true, Ordering::Relaxed);
        send(4);
        at(&mut agent, 20_000).unwrap();
        assert_eq!(at(&mut agent, 30_000).unwrap_err().code, ExitCode::DiskFull);
    }
}
