//! One connection in user space: TCP for the normal case, as a state machine over segments and time.
//!
//! ```text
//! handle_segment(segment, room)  what the peer sent: bytes to take, bytes that it has now
//! handle_fin(segment, room)      the peer's FIN, if the kernel cannot take the connection
//! poll_segment(queued)           what to send next, until there is nothing
//! handle_time()                  after `next_deadline`
//! save()                         for the kernel, at any moment
//! ```
//! Time is in microseconds from any start. Every error is a reason to return the connection to the kernel. An
//! error of `handle_segment` leaves the state as it was, so that the kernel sees the same segment. This code must never lose a byte, nor
//! accept one twice.

use crate::frame::{self, FallbackReason, Header, Route, Segment};
use crate::repair::{Agreed, Saved};
use crate::watcher::Sequences;

/// How long a sent segment waits for its acknowledgement before it is sent again. A peer that sends nothing itself
/// acknowledges late, so the first repetition is often unnecessary, but it is short.
pub(crate) const ANSWER_WAIT_US: u64 = 5_000;
/// Each repetition waits twice as long as the one before: 5, 10, 20, 40, 80 ms. Then one follows every 80 ms.
const DOUBLINGS_MAX: u32 = 4;
/// Number of repetitions, in about two seconds. After them the kernel takes over. It would repeat a segment only after
/// one to three seconds, because it has not measured the round trip of a connection that returns.
const TRIES_MAX: u32 = 27;
/// The same for a peer that has never acknowledged anything from user space. Perhaps our frames do not reach it.
const FIRST_TRIES_MAX: u32 = 4;
/// How long an acknowledgement may wait for an answer with which it can be sent.
const ACKNOWLEDGE_WAIT_US: u64 = 1_000;
/// Highest number of bytes that are unacknowledged or waiting.
pub(crate) const QUEUED_BYTES_MAX: usize = 64 * 1024;
/// A quick session sends something every second. After a longer silence the route may have changed.
const SILENCE_US: u64 = 10_000_000;
/// Shortest time between two answers to segments that cannot come from the peer.
const STRANGER_PAUSE_US: u64 = 500_000;
/// After a loss, a connection waits this long for a moment in which nothing is in flight.
const LOSS_WAIT_US: u64 = 100_000;
/// Highest payload of a retransmission: the default MSS of 536 (RFC 9293) less timestamps. User space does not see ICMP
/// errors, so any loss may mean that the path MTU has shrunk (compare RFC 4821).
const RETRANSMISSION_BYTES_MAX: usize = 524;
const NEVER: u64 = u64::MAX;

/// Highest amount that a quick session may transfer: a burst, and this much in each millisecond. With more data the
/// kernel is as good. The packets of others wait behind a burst in the NIC's ring, so it must be short.
const BURST_BYTES: u64 = 32 * 1024;
const BYTES_PER_MS: u64 = 64 * 1024;
/// A shorter frame of the peer counts as this many bytes, because each one takes a place in the NIC's ring.
const FRAME_BYTES_MIN: usize = 128;

/// The result of a received segment.
#[derive(Copy, Clone, Eq, PartialEq, Debug, Default)]
pub(crate) struct Arrival {
    /// Number of bytes at the front of the out buffer which the peer has acknowledged.
    pub(crate) acknowledged: u32,
    /// True if the payload is new and must be taken. False if it was received before.
    pub(crate) has_payload: bool,
}

/// A segment to send: `length` bytes from `offset` in the out buffer.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub(crate) struct Outgoing {
    pub(crate) header: Header,
    pub(crate) offset: usize,
    pub(crate) length: usize,
}

/// A connection in user space.
///
/// Invariant: `send_first <= send_first + cursor <= send_next`, and the out buffer starts at `send_first`.
#[derive(Clone, Debug)]
pub(crate) struct Flow {
    pub(crate) route: Route,
    /// Where the peer's frames come from.
    source_mac: [u8; 6],
    agreed: Agreed,
    /// Highest number of bytes in one of our segments.
    payload_bytes_max: usize,
    /// The next byte that the peer will send.
    receive_next: u32,
    /// The first byte that the peer has not acknowledged.
    send_first: u32,
    /// The byte after the last one that was ever sent.
    send_next: u32,
    /// Number of bytes after `send_first` that need not be sent now. While bytes are sent again, it is lower than what
    /// was sent.
    cursor: u32,
    peer_window: u32,
    /// `MAX.SND.WND` of RFC 5961: the largest window that the peer has advertised to user space.
    peer_window_max: u32,
    /// True if [`Flow::handle_fin`] has consumed the peer's FIN.
    has_fin: bool,
    own_window: u32,
    /// The peer's clock in its last segment.
    peer_clock: u32,
    /// Our clock for timestamps is this value plus the milliseconds since `started`.
    clock: u32,
    started: u64,
    /// Number of segments with bytes since our last acknowledgement.
    unanswered: u32,
    acknowledge_by: u64,
    answer_by: u64,
    /// How often the first bytes in flight were sent again, and our clock at the first time.
    tries: u32,
    again_clock: u32,
    /// True if this or another peer has acknowledged bytes that user space sent.
    pub(crate) is_heard: bool,
    /// When the next segment of a stranger may be answered.
    answer_stranger_at: u64,
    heard_at: u64,
    /// Number of bytes that it may still transfer, and when this was calculated.
    allowance: u64,
    allowance_at: u64,
    leaving: Option<FallbackReason>,
    /// When it leaves although something is in flight.
    leave_by: u64,
}

/// Returns whether `a` comes after `b`, modulo 2^32.
fn is_after(a: u32, b: u32) -> bool {
    a.wrapping_sub(b) as i32 > 0
}

/// The path may be narrower than both ends, for example through a tunnel.
fn payload_bytes_max(saved: &Saved) -> usize {
    let options = if saved.agreed.has_timestamps { 12 } else { 0 };
    let on_the_wire = super::queue::SEND_BYTES_MAX - frame::HEADERS_BYTES_MAX;
    (saved.agreed.mss.saturating_sub(options))
        .min(saved.payload_bytes_max)
        .clamp(1, on_the_wire as u32) as usize
}

impl Flow {
    /// Takes a connection over from the kernel, which had the state `saved`. `first` is the next segment, which the
    /// kernel has not seen. It must continue the connection, and nothing may be on its way to the peer. Afterwards pass
    /// `first` to [`Flow::handle_segment`].
    pub(crate) fn take(
        saved: &Saved,
        route: Route,
        first: &Segment<'_>,
        now: u64,
    ) -> Result<Self, FallbackReason> {
        if first.sequence != saved.receive_next || first.acknowledgement != saved.send_next {
            return Err(FallbackReason::Busy);
        }
        Ok(Self {
            route,
            source_mac: first.source_mac,
            agreed: saved.agreed,
            payload_bytes_max: payload_bytes_max(saved),
            receive_next: saved.receive_next,
            send_first: saved.send_next,
            send_next: saved.send_next,
            cursor: 0,
            peer_window: saved.peer_window,
            peer_window_max: saved.peer_window,
            has_fin: false,
            own_window: saved.own_window,
            peer_clock: first.timestamps.map_or(0, |(peer, _)| peer),
            // The kernel shows its clock rounded down to two milliseconds, and our clock must never go back.
            clock: saved.clock.wrapping_add(2),
            started: now,
            unanswered: 0,
            acknowledge_by: NEVER,
            answer_by: NEVER,
            tries: 0,
            again_clock: 0,
            is_heard: false,
            answer_stranger_at: 0,
            heard_at: now,
            allowance: BURST_BYTES,
            allowance_at: now,
            leaving: None,
            leave_by: NEVER,
        })
    }

    /// The state with which the kernel can continue. The bytes from the front of the out buffer up to
    /// [`Flow::in_flight`] are sent and not acknowledged.
    pub(crate) fn save(&self, now: u64) -> Saved {
        Saved {
            send_next: self.send_next,
            receive_next: self.receive_next,
            peer_window: self.peer_window,
            own_window: self.own_window,
            clock: self.clock_at(now),
            payload_bytes_max: self.payload_bytes_max as u32,
            agreed: self.agreed,
        }
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.send_next.wrapping_sub(self.send_first) as usize
    }

    /// The sequence numbers that the peer may expect next, between two flushes.
    pub(crate) fn sequences(&self) -> Sequences {
        Sequences {
            next: self.send_next,
            flushed: self.send_next,
            unacknowledged: self.send_first,
        }
    }

    fn clock_at(&self, now: u64) -> u32 {
        let passed = (now - self.started) / 1_000;
        self.clock.wrapping_add(passed as u32)
    }

    /// Handles a segment of the peer. `room` is the number of bytes that the venue can take now.
    ///
    /// [`FallbackReason::Reset`] is returned only for a valid RST. After [`FallbackReason::Finish`], [`Flow::handle_fin`] may follow.
    pub(crate) fn handle_segment(
        &mut self,
        segment: &Segment<'_>,
        room: usize,
        now: u64,
    ) -> Result<Arrival, FallbackReason> {
        if !self.is_acceptable(segment) {
            // Send a challenge ACK, except for an RST outside the window. A peer that has really lost its state responds
            // with a valid RST.
            let is_challenged = segment.flags & frame::RESET == 0 || self.is_near(segment.sequence);
            if is_challenged && now >= self.answer_stranger_at {
                self.answer_stranger_at = now + STRANGER_PAUSE_US;
                self.owe_acknowledgement(now);
            }
            return Ok(Arrival::default());
        }
        self.check_plain(segment)?;
        if segment.sequence != self.receive_next {
            return self.handle_other_place(segment, now);
        }
        if segment.payload.len() > room {
            return Err(FallbackReason::Paused);
        }
        let acknowledged = segment.acknowledgement.wrapping_sub(self.send_first);
        let is_old = is_after(self.send_first, segment.acknowledgement);
        let scale = self.agreed.window_scale.map_or(0, |scale| scale.peer);
        let window = u32::from(segment.window) << scale;
        if let Some((clock, _)) = segment.timestamps {
            self.peer_clock = clock;
        }
        self.heard_at = now;
        let acknowledged = if is_old { 0 } else { acknowledged };
        if !is_old {
            self.peer_window = window;
            self.peer_window_max = self.peer_window_max.max(window);
            self.handle_acknowledgement(segment, acknowledged, now);
            // Only the kernel sends window probes. The segment is still processed, because the fallback may fail.
            if window == 0 {
                self.leaving.get_or_insert(FallbackReason::ZeroWindow);
                self.leave_by = now;
            }
        }
        let has_payload = !segment.payload.is_empty();
        if has_payload {
            self.receive_next = self.receive_next.wrapping_add(segment.payload.len() as u32);
            self.owe_acknowledgement(now + ACKNOWLEDGE_WAIT_US);
        }
        Ok(Arrival {
            acknowledged,
            has_payload,
        })
    }

    /// Applies the checks of RFC 5961 against blind attacks: RST (section 3), SYN (section 4) and the range of the
    /// acknowledgement number (section 5). Also rejects an old FIN and an old timestamp.
    fn is_acceptable(&self, segment: &Segment<'_>) -> bool {
        let has = |flag| segment.flags & flag != 0;
        if has(frame::RESET) {
            return segment.sequence == self.receive_next;
        }
        let oldest = self.send_first.wrapping_sub(self.peer_window_max);
        let is_in_range =
            segment.acknowledgement.wrapping_sub(oldest) <= self.send_next.wrapping_sub(oldest);
        let is_after_fin = self.has_fin && (has(frame::FINISH) || !segment.payload.is_empty());
        let end = segment.sequence.wrapping_add(segment.payload.len() as u32);
        let is_old_fin = has(frame::FINISH) && is_after(self.receive_next, end);
        self.is_near(segment.sequence)
            && segment.flags & (frame::SYNCHRONISE | frame::ACKNOWLEDGE) == frame::ACKNOWLEDGE
            && is_in_range
            && !is_after_fin
            && !is_old_fin
            && !self.has_stale_timestamp(segment)
    }

    /// PAWS (RFC 7323, section 5).
    fn has_stale_timestamp(&self, segment: &Segment<'_>) -> bool {
        let timestamps = segment.timestamps.filter(|_| self.agreed.has_timestamps);
        timestamps.is_some_and(|(clock, _)| is_after(self.peer_clock, clock))
    }

    /// Consumes a segment for which [`Flow::handle_segment`] returned [`FallbackReason::Finish`], and returns its new bytes. `None`
    /// if the FIN is out of order, or its bytes exceed `room`; a real peer then retransmits it.
    pub(crate) fn handle_fin<'a>(
        &mut self,
        segment: &Segment<'a>,
        room: usize,
        now: u64,
    ) -> Option<&'a [u8]> {
        let received = self.receive_next.wrapping_sub(segment.sequence);
        let new = segment.payload.get(received as usize..)?;
        if new.len() > room {
            return None;
        }
        self.has_fin = true;
        self.receive_next = self.receive_next.wrapping_add(new.len() as u32 + 1);
        self.owe_acknowledgement(now);
        Some(new)
    }

    /// Returns whether a segment of the peer can have this sequence number: it is in our window, or was sent again. Only
    /// such segments can return a connection to the kernel.
    pub(crate) fn is_near(&self, sequence: u32) -> bool {
        let window = self.own_window.max(u16::MAX.into());
        let distance = sequence.wrapping_sub(self.receive_next).cast_signed();
        distance.unsigned_abs() <= window
    }

    fn check_plain(&self, segment: &Segment<'_>) -> Result<(), FallbackReason> {
        let has = |flag| segment.flags & flag != 0;
        if has(frame::RESET) {
            return Err(FallbackReason::Reset);
        }
        if has(frame::FINISH) {
            return Err(FallbackReason::Finish);
        }
        if segment.flags & !frame::PUSH != frame::ACKNOWLEDGE {
            return Err(FallbackReason::OddFlags);
        }
        if segment.source_mac != self.source_mac {
            return Err(FallbackReason::NextHop);
        }
        if segment.timestamps.is_some() != self.agreed.has_timestamps {
            return Err(FallbackReason::UnknownOption);
        }
        Ok(())
    }

    /// Handles a segment that does not start where the last one ended.
    fn handle_other_place(
        &mut self,
        segment: &Segment<'_>,
        now: u64,
    ) -> Result<Arrival, FallbackReason> {
        let end = segment.sequence.wrapping_add(segment.payload.len() as u32);
        if is_after(end, self.receive_next) || is_after(segment.sequence, self.receive_next) {
            return Err(FallbackReason::Gap);
        }
        // The peer checks whether we are still there, or has not received our acknowledgement. It gets one at once.
        self.heard_at = now;
        self.owe_acknowledgement(now);
        Ok(Arrival::default())
    }

    fn owe_acknowledgement(&mut self, by: u64) {
        self.unanswered += 1;
        self.acknowledge_by = self.acknowledge_by.min(by);
        if self.unanswered >= 2 {
            self.acknowledge_by = 0;
        }
    }

    /// Handles an acknowledgement of `count` more bytes.
    fn handle_acknowledgement(&mut self, segment: &Segment<'_>, count: u32, now: u64) {
        let reported = segment.selective;
        let was_there = reported.is_some_and(|(_, end)| !is_after(end, segment.acknowledgement));
        if count > 0 {
            // An earlier clock in the answer belongs to the first copy, which was late but not lost.
            let was_late = segment
                .timestamps
                .is_some_and(|(_, ours)| is_after(self.again_clock, ours));
            // Without timestamps, an acknowledgement after one repetition may belong to either copy.
            let tries_min = if segment.timestamps.is_some() { 1 } else { 2 };
            // The bytes arrived only after they were sent again.
            if self.tries >= tries_min && !was_there && !was_late && self.agreed.has_sack {
                self.has_lost(now);
            }
            self.is_heard = true;
            self.send_first = self.send_first.wrapping_add(count);
            self.cursor = self.cursor.saturating_sub(count);
            self.tries = 0;
            let is_waiting = self.in_flight() > 0;
            self.answer_by = if is_waiting {
                now + ANSWER_WAIT_US
            } else {
                NEVER
            };
        }
        // The peer has later bytes but not these, so send them again without waiting.
        if reported.is_some() && !was_there && self.in_flight() > 0 && self.tries == 0 {
            self.has_lost(now);
            self.send_again(now);
        }
    }

    fn has_lost(&mut self, now: u64) {
        if self.leaving.is_none() {
            self.leaving = Some(FallbackReason::Loss);
            self.leave_by = now + LOSS_WAIT_US;
        }
    }

    fn send_again(&mut self, now: u64) {
        if self.tries == 0 {
            self.again_clock = self.clock_at(now);
        }
        self.tries += 1;
        self.cursor = 0;
        self.answer_by = now + (ANSWER_WAIT_US << self.tries.min(DOUBLINGS_MAX));
    }

    /// Counts a received frame, whatever it contains, to recognise connections with many packets.
    pub(crate) fn count_frame(&mut self, bytes: usize, now: u64) {
        self.count(bytes.max(FRAME_BYTES_MIN), now);
    }

    /// Counts bytes, to recognise connections with much data.
    fn count(&mut self, bytes: usize, now: u64) {
        let bytes = bytes as u64;
        let earned = (now - self.allowance_at) * BYTES_PER_MS / 1_000;
        self.allowance = (self.allowance + earned).min(BURST_BYTES);
        self.allowance_at = now;
        match self.allowance.checked_sub(bytes) {
            Some(left) => self.allowance = left,
            None => self.is_too_much(),
        }
    }

    /// Records that the peer brings more than a quick session. This replaces another reason to leave, because it does
    /// not wait until nothing is in flight: a busy connection may always have something.
    pub(crate) fn is_too_much(&mut self) {
        self.leaving = Some(FallbackReason::Heavy);
    }

    /// The next segment to send, if there is one. `queued` bytes are in the out buffer.
    pub(crate) fn poll_segment(&mut self, queued: usize, now: u64) -> Option<Outgoing> {
        let offset = self.cursor as usize;
        let waiting = queued - offset;
        let whole = if offset < self.in_flight() {
            self.retransmission_bytes_max()
        } else {
            self.payload_bytes_max
        };
        let length = waiting
            .min((self.peer_window as usize).saturating_sub(offset))
            .min(whole);
        // If the peer's window is nearly full, do not send tiny segments.
        let is_crumb = length < waiting.min(whole) && offset > 0;
        if length == 0 || is_crumb {
            let is_owed = self.acknowledge_by <= now;
            return is_owed.then(|| self.acknowledgement(now));
        }
        self.cursor += length as u32;
        if self.cursor as usize > self.in_flight() {
            self.count(self.cursor as usize - self.in_flight(), now);
            self.send_next = self.send_first.wrapping_add(self.cursor);
        }
        if self.answer_by == NEVER {
            self.answer_by = now + ANSWER_WAIT_US;
        }
        let sequence = self.send_first.wrapping_add(offset as u32);
        let push = if length == waiting { frame::PUSH } else { 0 };
        Some(Outgoing {
            header: self.header(sequence, push, now),
            offset,
            length,
        })
    }

    /// Returns whether all `queued` bytes were sent. Then [`Flow::poll_segment`] has nothing more, because each segment also
    /// carries the acknowledgement.
    pub(crate) fn has_sent(&self, queued: usize) -> bool {
        self.cursor as usize == queued
    }

    /// The last segment before the kernel takes over: the end of what is in flight once more, or an acknowledgement that
    /// is due.
    ///
    /// The kernel would repeat the end only after a second. If an earlier part was lost, the peer's answer shows it.
    pub(crate) fn poll_farewell(&mut self, now: u64) -> Option<Outgoing> {
        let in_flight = self.in_flight();
        if in_flight == 0 {
            return (self.unanswered > 0).then(|| self.acknowledgement(now));
        }
        let length = in_flight.min(self.retransmission_bytes_max());
        let sequence = self.send_next.wrapping_sub(length as u32);
        Some(Outgoing {
            header: self.header(sequence, frame::PUSH, now),
            offset: in_flight - length,
            length,
        })
    }

    fn retransmission_bytes_max(&self) -> usize {
        self.payload_bytes_max.min(RETRANSMISSION_BYTES_MAX)
    }

    /// The RST that aborts a connection which the kernel cannot take.
    pub(crate) fn reset(&mut self, now: u64) -> Outgoing {
        let mut segment = self.acknowledgement(now);
        segment.header.flags |= frame::RESET;
        segment
    }

    fn acknowledgement(&mut self, now: u64) -> Outgoing {
        Outgoing {
            header: self.header(self.send_next, 0, now),
            offset: 0,
            length: 0,
        }
    }

    fn header(&mut self, sequence: u32, push: u8, now: u64) -> Header {
        self.unanswered = 0;
        self.acknowledge_by = NEVER;
        let scale = self.agreed.window_scale.map_or(0, |scale| scale.own);
        let clocks = (self.clock_at(now), self.peer_clock);
        Header {
            sequence,
            acknowledgement: self.receive_next,
            flags: frame::ACKNOWLEDGE | push,
            window: (self.own_window >> scale).min(0xffff) as u16,
            timestamps: self.agreed.has_timestamps.then_some(clocks),
        }
    }

    /// When to call [`Flow::handle_time`] at the latest; `u64::MAX` if there is nothing to wait for.
    pub(crate) fn next_deadline(&self) -> u64 {
        self.answer_by.min(self.acknowledge_by)
    }

    /// Handles the passing of time. Afterwards [`Flow::poll_segment`] may return something, also after an error: if the
    /// kernel cannot take the connection, user space goes on.
    pub(crate) fn handle_time(&mut self, now: u64) -> Result<(), FallbackReason> {
        if now < self.answer_by {
            return Ok(());
        }
        self.send_again(now);
        match self.is_heard {
            true if self.tries > TRIES_MAX => Err(FallbackReason::Silence),
            false if self.tries > FIRST_TRIES_MAX => Err(FallbackReason::Unreached),
            _ => Ok(()),
        }
    }

    /// Returns whether the peer has not answered for so long that our frames may not reach it.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.tries >= FIRST_TRIES_MAX
    }

    /// Returns a reason to return the connection to the kernel which can wait for a quiet moment. This is such a
    /// moment.
    pub(crate) fn wants_to_leave(&self, now: u64) -> Option<FallbackReason> {
        let is_quiet = self.in_flight() == 0 || now >= self.leave_by;
        self.leaving
            .filter(|&reason| is_quiet || reason == FallbackReason::Heavy)
    }

    pub(crate) fn is_idle(&self, now: u64) -> bool {
        now.saturating_sub(self.heard_at) > SILENCE_US
    }
}
