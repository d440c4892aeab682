//! The journal's writer: an agent that copies new batches from the log buffer to segments without
//! blocking.
//!
//! It writes everything between the durable and the published position at once, so one write can hold many batches. Up
//! to [`WriterOptions::depth`] writes are in progress, never two to the same block, and the durable position follows
//! them in order. A block that was not full is written again later with the same acknowledged bytes. Any error is
//! final, because the content of the disk is then unknown.
//!
//! **Invariant:** apart from the writes in progress, a segment has only published batches, and zeros after them.
//! Recovery relies on this to tell a torn write from damage.

mod truncate;

use crate::directory::{AcknowledgementPolicy, JournalDirectory};
use crate::log_buffer::Step;
use crate::primitives::position::BLOCK_LENGTH;
use crate::segment::{SEGMENTS_AHEAD, SegmentSupply, segment_name};
use crate::storage::{Completion, LANE_DEPTH_MAX, LogBytes, Storage, StorageError, StorageFile, WriteLane, WriteMode};
use crate::{LogBuffer, LogPosition};
use std::collections::VecDeque;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use thiserror::Error;

/// Longest single write.
pub const WRITE_LENGTH_MAX: u64 = 4 << 20;

const _: () = assert!(WRITE_LENGTH_MAX.is_multiple_of(BLOCK_LENGTH));

/// With a depth above 1, a write of at least this length is submitted while others are in flight.
pub const PIPELINED_LENGTH_MIN: u64 = 64 << 10;

/// If fewer bytes than this are pending, the next write is delayed until the responses released by
/// the last write have been sent. Submitting a write costs the core some 20 µs on a virtual disk,
/// which would delay those responses. With more pending, the disk should not wait.
pub const HELD_LENGTH_MAX: u64 = 8 << 10;
/// Duty cycles for which such a write is delayed: in the first, the commit is published and
/// applied; at the start of the next, the responses are sent.
const HELD_CYCLES: u32 = 2;
/// A write costs the core that submits it some 55 µs (doorbell, interrupt, kernel worker). So while each duty cycle
/// adds at least [`GATHERING_LENGTH_MIN`] to the log, a write waits until it has this length.
pub const GATHERED_LENGTH_MAX: u64 = 256 << 10;
/// Bytes that a duty cycle must add for the next write to wait: some 70 orders, which only a saturated thread adds in
/// every cycle. So a write waits for at most 64 cycles. With a depth above 1 no write waits, because the disk is to be
/// kept busy.
pub const GATHERING_LENGTH_MIN: u64 = 4 << 10;

const SYNC_TOKEN: u64 = u64::MAX;
/// Tokens of the zeros that are written over a dropped end of the log, and of their sync.
const ZEROS_TOKEN: u64 = u64::MAX - 1;
const ZEROS_SYNC_TOKEN: u64 = u64::MAX - 2;

/// Options of a [`JournalWriter`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct WriterOptions {
    /// Writes in flight; clamped to 1..=[`LANE_DEPTH_MAX`]. More than 1 helps only when batches
    /// arrive faster than the disk completes writes.
    pub depth: usize,
}

impl Default for WriterOptions {
    fn default() -> Self {
        Self { depth: 1 }
    }
}

/// A fatal error of the writer: stop the node. With the policy `durable`, nothing after the durable
/// position may be acknowledged.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum JournalError {
    /// A segment could not be opened, written or synced.
    #[error("journal write failed, stopping: {0}")]
    Write(StorageError),
    /// The next segment is needed, and its preparation failed.
    #[error("segment {number} could not be prepared, stopping: {source}")]
    Prepare {
        /// Number of the segment.
        number: u64,
        /// The preparer's error.
        source: StorageError,
    },
}

/// Counts since the start, for the node's counters.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct WriterCounts {
    /// Writes submitted.
    pub writes: u64,
    /// Bytes submitted, counting a rewritten block each time.
    pub bytes: u64,
    /// Duty cycles in which the next segment was needed but not prepared.
    pub stalls: u64,
    /// Segment rollovers.
    pub changes: u64,
}

/// What is published but not on disk yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Unfinished {
    /// Bytes that are not submitted yet.
    pub bytes: u64,
    /// Writes in flight.
    pub in_flight: usize,
    /// The full segment whose sync is in progress.
    pub syncing: Option<u64>,
}

#[derive(Debug)]
struct OpenSegment<F> {
    number: u64,
    file: F,
}

/// A write in flight.
#[derive(Clone, Copy, Debug)]
struct Flight {
    token: u64,
    /// The durable position once this write and all earlier ones have completed.
    end: LogPosition,
    ended: bool,
}

/// Writes published batches to the segments, and advances the durable position.
#[derive(Debug)]
pub struct JournalWriter<S: Storage> {
    buffer: Arc<LogBuffer>,
    storage: S,
    data_length: u64,
    mode: WriteMode,
    supply: Arc<SegmentSupply>,
    /// Created by the first duty cycle, on the thread that runs it.
    lane: Option<S::Lane>,
    current: Option<OpenSegment<S::File>>,
    next: Option<OpenSegment<S::File>>,
    /// The previous segment until its sync has completed, for policies that do not sync each write.
    retiring: Option<OpenSegment<S::File>>,
    /// The dropped batches, while zeros must be written over them.
    dropped: Option<truncate::Dropped<S::File>>,
    depth: usize,
    /// Writes in the order of the log.
    in_flight: VecDeque<Flight>,
    /// Everything before it is durable or in flight.
    submitted: LogPosition,
    /// Duty cycles that the next write still has to wait.
    held_cycles: u32,
    /// Whether the last duty cycle delayed the next write.
    is_holding: bool,
    /// The published position at the last duty cycle.
    seen: LogPosition,
    next_token: u64,
    counts: WriterCounts,
    failure: Option<JournalError>,
}

impl<S: Storage> JournalWriter<S> {
    /// Creates a writer. `supply` is shared with the [`crate::segment::SegmentPreparer`] of the
    /// same directory.
    pub fn new(
        directory: &JournalDirectory<S>,
        buffer: Arc<LogBuffer>,
        policy: AcknowledgementPolicy,
        supply: Arc<SegmentSupply>,
    ) -> Self {
        let data_length = directory.meta().segment_data_length;
        assert_eq!(data_length, buffer.identity().segment_data_length, "the log buffer belongs to another journal");
        let durable = buffer.durable_position();
        let segment = durable.segment(data_length);
        supply.want(segment + 1 + SEGMENTS_AHEAD);
        supply.advance(durable);
        Self {
            buffer,
            storage: directory.storage().clone(),
            data_length,
            mode: policy.write_mode(),
            supply,
            lane: None,
            current: None,
            next: None,
            retiring: None,
            dropped: None,
            depth: 1,
            in_flight: VecDeque::with_capacity(LANE_DEPTH_MAX),
            submitted: durable,
            held_cycles: 0,
            is_holding: false,
            seen: durable,
            next_token: 0,
            counts: WriterCounts::default(),
            failure: None,
        }
    }

    /// Sets the options. Call it before the first duty cycle.
    pub fn with_options(mut self, options: WriterOptions) -> Self {
        self.depth = options.depth.clamp(1, LANE_DEPTH_MAX);
        self
    }

    /// The counters since the writer was created.
    pub fn counts(&self) -> WriterCounts {
        self.counts
    }

    #[cfg(test)]
    pub(crate) fn in_flight_count(&self) -> usize {
        self.in_flight.len()
    }

    /// How writes are made (`io_uring`, `pwrite`); known after the first duty cycle.
    pub fn driver(&self) -> Option<&'static str> {
        self.lane.as_ref().map(WriteLane::driver)
    }

    /// One duty cycle: handles completions, then submits the next write. Returns the amount of work. After a failure,
    /// every call returns that failure.
    pub fn do_work(&mut self) -> Result<usize, JournalError> {
        self.cycle(true)
    }

    /// Like [`Self::do_work`], but never delays a write, for a caller that sleeps between calls.
    /// The delays of `do_work` are counted in calls, and assume a busy loop.
    pub fn do_work_undelayed(&mut self) -> Result<usize, JournalError> {
        self.cycle(false)
    }

    /// Makes the completion of a write signal `eventfd`, which must be the same in each call. Returns false if the
    /// caller must run another duty cycle instead of sleeping.
    pub fn prepare_wait(&mut self, eventfd: BorrowedFd<'_>) -> bool {
        let is_delayed = self.is_holding && self.submitted < self.buffer.published_position();
        let lane = self.lane.as_mut();
        lane.is_none_or(|lane| lane.prepare_wait(eventfd)) && !is_delayed
    }

    fn cycle(&mut self, may_hold: bool) -> Result<usize, JournalError> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }
        let result = self.work(may_hold);
        if let Err(error) = &result {
            self.failure = Some(error.clone());
        }
        result
    }

    /// Whether everything published is in the segments and nothing is in flight.
    pub fn is_drained(&self) -> bool {
        self.in_flight.is_empty()
            && self.retiring.is_none()
            && self.buffer.truncation().step() == Step::None
            && self.buffer.durable_position() == self.buffer.published_position()
    }

    /// The work that remains until [`Self::is_drained`] is true.
    pub fn unfinished(&self) -> Unfinished {
        Unfinished {
            bytes: self.buffer.published_position().0 - self.submitted.0,
            in_flight: self.in_flight.len(),
            syncing: self.retiring.as_ref().map(|segment| segment.number),
        }
    }

    /// The last step of a clean stop, after [`Self::is_drained`]: waits until everything is on disk, under every
    /// policy.
    pub fn sync(&mut self) -> Result<(), JournalError> {
        assert!(self.is_drained(), "drain before the last sync");
        let Some(current) = &self.current else {
            return Ok(());
        };
        let result = current.file.sync().map_err(JournalError::Write);
        if let Err(error) = &result {
            self.failure = Some(error.clone());
        }
        result
    }

    fn work(&mut self, may_hold: bool) -> Result<usize, JournalError> {
        let mut work = self.complete()?;
        self.is_holding = false;
        if self.buffer.truncation().step() != Step::None {
            return Ok(work + self.truncate()?);
        }
        let published = self.buffer.published_position();
        self.is_holding = self.is_held(work > 0, published) && may_hold;
        if self.is_holding {
            return Ok(work);
        }
        while let Some(end) = self.next_end(published) {
            if !self.write(end, published)? {
                return Ok(work);
            }
            work += 1;
        }
        if self.in_flight.is_empty() {
            work += self.open_ahead()?;
        }
        Ok(work)
    }

    /// Whether the next write is delayed: for the responses that completed writes release (`ended`:
    /// some completed in this duty cycle), or to batch more bytes.
    fn is_held(&mut self, ended: bool, published: LogPosition) -> bool {
        let pending = published.0 - self.submitted.0;
        let brought = published.0 - self.seen.0;
        self.seen = published;
        let is_little = pending < HELD_LENGTH_MAX;
        let is_gathering =
            !is_little && pending < GATHERED_LENGTH_MAX && brought >= GATHERING_LENGTH_MIN && self.depth == 1;
        if is_gathering {
            return true;
        }
        self.held_cycles = match (ended, is_little) {
            (_, false) => 0,
            (true, true) => HELD_CYCLES,
            (false, true) => self.held_cycles.saturating_sub(1),
        };
        self.held_cycles > 0
    }

    fn complete(&mut self) -> Result<usize, JournalError> {
        let mut count = 0;
        let lane = match &mut self.lane {
            Some(lane) => lane,
            empty => {
                let lane = self.storage.lane(Arc::clone(&self.buffer));
                empty.insert(lane.map_err(JournalError::Write)?)
            }
        };
        while let Some(Completion { token, result }) = lane.poll().map_err(JournalError::Write)? {
            result.map_err(JournalError::Write)?;
            count += 1;
            if token == SYNC_TOKEN {
                self.retiring = None;
            } else if token == ZEROS_TOKEN || token == ZEROS_SYNC_TOKEN {
                let dropped = self.dropped.as_mut().expect("zeros are written only over dropped batches");
                dropped.handle_completion(token == ZEROS_TOKEN && self.mode != WriteMode::DirectSync);
            } else if let Some(flight) = self.in_flight.iter_mut().find(|f| f.token == token) {
                flight.ended = true;
            }
        }
        while let Some(first) = self.in_flight.front().copied().filter(|first| first.ended) {
            self.in_flight.pop_front();
            self.buffer.publish_durable(first.end);
        }
        Ok(count)
    }

    /// Returns the end of the next write, a multiple of the block. `None` if no write is to be made now.
    fn next_end(&self, published: LogPosition) -> Option<LogPosition> {
        let begin = self.submitted.block_floor();
        let whole = published.block_floor();
        let limit = begin.next_segment(self.data_length).min(begin.plus(WRITE_LENGTH_MAX));
        if published <= self.submitted || self.in_flight.len() == self.depth {
            return None;
        }
        let pipelined = whole.min(limit);
        let worthwhile = pipelined.0.saturating_sub(begin.0) >= PIPELINED_LENGTH_MIN;
        if self.in_flight.is_empty() {
            // Leaves out the last block if it is not full. Otherwise the next write, which needs the same block, must
            // wait for this one.
            let skips_partial_block = self.depth > 1 && worthwhile;
            return Some(if skips_partial_block { pipelined } else { published.block_ceil().min(limit) });
        }
        // Two writes to the same block must never be in flight together.
        let free = self.submitted == begin;
        (free && worthwhile).then_some(pipelined)
    }

    /// Submits the blocks from the submitted position up to `end`. Returns false if the segment is not prepared yet.
    fn write(&mut self, end: LogPosition, published: LogPosition) -> Result<bool, JournalError> {
        let begin = self.submitted.block_floor();
        if !self.ready(begin.segment(self.data_length))? {
            return Ok(false);
        }
        let (Some(current), Some(lane)) = (&self.current, &mut self.lane) else {
            return Ok(false);
        };
        let offset = BLOCK_LENGTH + begin.offset_in_segment(self.data_length);
        let submitted = end.min(published);
        assert!(self.submitted < submitted, "a write up to {submitted} adds nothing to the log");
        let bytes = LogBytes::new(&self.buffer, begin, submitted.0 - begin.0);
        let token = self.next_token;
        lane.submit_write(&current.file, offset, bytes, token).map_err(JournalError::Write)?;
        self.next_token += 1;
        self.submitted = submitted;
        self.in_flight.push_back(Flight { token, end: self.submitted, ended: false });
        self.supply.advance(end);
        self.counts.writes += 1;
        self.counts.bytes += end.0 - begin.0;
        Ok(true)
    }

    /// Makes segment `number` the current one. Returns false if it is not prepared yet.
    fn ready(&mut self, number: u64) -> Result<bool, JournalError> {
        if self.current.as_ref().is_some_and(|current| current.number == number) {
            return Ok(true);
        }
        // A sync covers only completed writes, so all writes to the old segment must have
        // completed.
        let busy = self.retiring.is_some() || !self.in_flight.is_empty();
        if busy || !self.open_segment(number)? {
            self.counts.stalls += u64::from(!busy);
            return Ok(false);
        }
        let next = self.next.take();
        self.counts.changes += u64::from(self.current.is_some());
        self.retire()?;
        self.current = next;
        self.supply.want(number + 1 + SEGMENTS_AHEAD);
        Ok(true)
    }

    /// Leaves the current segment. If its writes were not synced one by one, it is synced now, without waiting.
    fn retire(&mut self) -> Result<(), JournalError> {
        let Some(full) = self.current.take() else {
            return Ok(());
        };
        if self.mode != WriteMode::DirectSync
            && let Some(lane) = &mut self.lane
        {
            lane.submit_sync(&full.file, SYNC_TOKEN).map_err(JournalError::Write)?;
            self.retiring = Some(full);
        }
        Ok(())
    }

    /// Uses an idle cycle to open the next segment, so that the rollover needs no system call.
    fn open_ahead(&mut self) -> Result<usize, JournalError> {
        let Some(current) = &self.current else {
            return Ok(0);
        };
        if self.next.is_some() || self.supply.prepared() <= current.number + 1 {
            return Ok(0);
        }
        let number = current.number + 1;
        Ok(usize::from(self.open_segment(number)?))
    }

    /// Opens `number` as `next` if it is prepared.
    fn open_segment(&mut self, number: u64) -> Result<bool, JournalError> {
        if self.next.as_ref().is_some_and(|next| next.number == number) {
            return Ok(true);
        }
        if self.supply.prepared() <= number {
            self.supply.want(number + 1);
            return match self.supply.failure() {
                Some(source) => Err(JournalError::Prepare { number, source }),
                None => Ok(false),
            };
        }
        let opened = self.storage.open(&segment_name(number), self.mode);
        let file = opened.map_err(JournalError::Write)?;
        self.next = Some(OpenSegment { number, file });
        Ok(true)
    }
}

#[cfg(test)]
mod tests;
