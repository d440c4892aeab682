//! One connection in user space: TCP for the normal case, as a state machine over segments and time.
//!
//! ```text
//! handle_segment(segment, space) a received segment: new payload, acknowledged bytes
//! handle_fin(segment, space)     the peer's FIN, if the kernel cannot take the connection
//! poll_segment(queued)           what to send next, until there is nothing
//! handle_time()                  after `next_deadline`
//! save()                         for the kernel, at any moment
//! ```
//! Time is in microseconds from any start. Every error is a reason to return the connection to the kernel. An error of
//! `handle_segment` leaves the state as it was, so that the kernel sees the same segment. This code must never lose a
//! byte, nor accept one twice.

use crate::frame::{self, FallbackReason, Header, Route, Segment};
use crate::kernel::tcp_repair::{Negotiated, Saved};
use crate::watcher::Sequences;

/// The initial retransmission timeout (RTO). An idle peer delays its ACK, so the first
/// retransmission is often spurious, but it is short.
pub(crate) const RTO_US: u64 = 5_000;
/// The RTO doubles with each retransmission: 5, 10, 20, 40, 80 ms. It then stays at 80 ms.
const DOUBLINGS_MAX: u32 = 4;
/// Number of retransmissions, in about two seconds, before the fallback. The kernel would
/// retransmit only after one to three seconds, because a restored socket has no RTT sample.
const TRIES_MAX: u32 = 27;
/// The retransmission limit for a peer that has never acknowledged anything from user space. Our
/// frames may not be reaching it.
const FIRST_TRIES_MAX: u32 = 4;
/// How long an ACK may be delayed to piggyback on a response.
const DELAYED_ACK_US: u64 = 1_000;
/// Highest number of bytes in flight. There is no congestion control, so this must fit into the buffer of any switch.
const IN_FLIGHT_BYTES_MAX: usize = 64 * 1024;
/// From this retransmission on, our frames may be going to the wrong next hop. The first one is often spurious.
const SUSPECT_TRIES: u32 = 2;
/// A session sends at least a heartbeat every second. After a longer idle time the route may have
/// changed.
const IDLE_TIMEOUT_US: u64 = 10_000_000;
/// Minimum time between two challenge ACKs (RFC 5961).
const CHALLENGE_ACK_INTERVAL_US: u64 = 500_000;
/// After a loss, a connection waits this long for a moment in which nothing is in flight.
const LOSS_WAIT_US: u64 = 100_000;
/// Highest payload of a retransmission: the default MSS of 536 (RFC 9293) less timestamps. User space does not see ICMP
/// errors, so any loss may mean that the path MTU has shrunk (compare RFC 4821).
const RETRANSMISSION_BYTES_MAX: usize = 524;
const NEVER: u64 = u64::MAX;

/// How much a connection may transfer in user space. At higher throughput the kernel is as fast.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub(crate) struct FlowLimits {
    /// The token bucket for both directions together.
    burst_bytes: u64,
    bytes_per_ms: u64,
    /// What a frame of up to [`SHORT_FRAME_BYTES_MAX`] counts as. `None`: its length.
    short_frame_bytes: Option<usize>,
    /// Highest number of bytes that are unacknowledged or waiting.
    pub(crate) queued_bytes_max: usize,
    /// A received segment of this length, or as many unread bytes, prevent a takeover.
    pub(crate) heavy_bytes_min: usize,
}

impl FlowLimits {
    /// Other sessions' packets wait behind a burst in the NIC's ring, so it must be short. So are the requests of a
    /// latency-sensitive session.
    pub(crate) const CLIENT: Self = Self {
        burst_bytes: 32 << 10,
        bytes_per_ms: 64 << 10,
        short_frame_bytes: None,
        queued_bytes_max: 64 << 10,
        heavy_bytes_min: 1 << 10,
    };

    /// The burst holds the batches of several thousand orders. Short frames are what the bypass is good at, so they
    /// count little. A stream of full ones costs less with the kernel's segmentation offload, so the rate is low.
    pub(crate) const PEER: Self = Self {
        burst_bytes: 1 << 20,
        bytes_per_ms: 8 << 10,
        short_frame_bytes: Some(32),
        queued_bytes_max: 1 << 20,
        heavy_bytes_min: usize::MAX,
    };
}

const SHORT_FRAME_BYTES_MAX: usize = 1_024;
/// A shorter frame of a client counts as this many bytes, because each one takes a slot in the NIC's ring.
const FRAME_BYTES_MIN: usize = 128;

/// The result of a received segment.
#[derive(Copy, Clone, Eq, PartialEq, Debug, Default)]
pub(crate) struct Arrival {
    /// Number of bytes at the front of the send buffer which the peer has acknowledged.
    pub(crate) acknowledged: u32,
    /// True if the payload is new and must be taken. False if it was received before.
    pub(crate) has_payload: bool,
}

/// A segment to send: `length` bytes from `offset` in the send buffer.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub(crate) struct Outgoing {
    pub(crate) header: Header,
    pub(crate) offset: usize,
    pub(crate) length: usize,
}

/// A connection in user space.
///
/// Invariant: `send_first <= send_first + cursor <= send_next`, and the send buffer starts at `send_first`.
#[derive(Clone, Debug)]
pub(crate) struct Flow {
    pub(crate) route: Route,
    /// Where the peer's frames come from.
    source_mac: [u8; 6],
    negotiated: Negotiated,
    /// Highest number of bytes in one of our segments.
    payload_bytes_max: usize,
    /// `RCV.NXT`: the next byte that the peer will send.
    receive_next: u32,
    /// `SND.UNA`: the first byte that the peer has not acknowledged.
    send_first: u32,
    /// `SND.NXT`: the byte after the last one that was ever sent.
    send_next: u32,
    /// Number of bytes after `send_first` that need not be sent now. During a retransmission, it is
    /// less than the bytes in flight.
    cursor: u32,
    peer_window: u32,
    /// `MAX.SND.WND` of RFC 5961: the largest window that the peer has advertised to user space.
    peer_window_max: u32,
    /// True if [`Flow::handle_fin`] has consumed the peer's FIN.
    has_fin: bool,
    own_window: u32,
    /// `TS.Recent`: the peer's clock in the first segment after our last ACK.
    peer_clock: u32,
    /// Our clock for timestamps is this value plus the milliseconds since `started`.
    clock: u32,
    started: u64,
    /// Number of data segments received since our last ACK.
    unacked_segments: u32,
    acknowledge_by: u64,
    retransmit_at: u64,
    /// How often the oldest bytes in flight were retransmitted, and our timestamp of the first
    /// retransmission.
    tries: u32,
    retransmit_clock: u32,
    /// True if this or another peer has acknowledged bytes that user space sent.
    pub(crate) has_seen_ack: bool,
    /// True for a link, whose retransmissions may take the kernel's route.
    pub(crate) is_link: bool,
    /// When the next challenge ACK may be sent.
    challenge_ack_at: u64,
    received_at: u64,
    limits: &'static FlowLimits,
    /// Number of bytes that it may still transfer, and when this was calculated.
    allowance: u64,
    allowance_at: u64,
    deferred_fallback: Option<FallbackReason>,
    /// When it falls back even with bytes in flight.
    fall_back_by: u64,
}

/// Returns whether `a` comes after `b`, modulo 2^32.
fn is_after(a: u32, b: u32) -> bool {
    a.wrapping_sub(b) as i32 > 0
}

/// The path may be narrower than both ends, for example through a tunnel.
fn payload_bytes_max(saved: &Saved) -> usize {
    let options = if saved.negotiated.has_timestamps { 12 } else { 0 };
    let on_the_wire = crate::kernel::queue::SEND_BYTES_MAX - frame::HEADERS_BYTES_MAX;
    saved.negotiated.mss.saturating_sub(options).min(saved.payload_bytes_max).clamp(1, on_the_wire as u32) as usize
}

impl Flow {
    /// Takes a connection over from the kernel, which had the state `saved`. `first` is the next segment, which the
    /// kernel has not seen. It must continue the connection, and nothing may be in flight to the peer. Afterwards pass
    /// `first` to [`Flow::handle_segment`].
    pub(crate) fn take_over(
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
            negotiated: saved.negotiated,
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
            unacked_segments: 0,
            acknowledge_by: NEVER,
            retransmit_at: NEVER,
            tries: 0,
            retransmit_clock: 0,
            has_seen_ack: false,
            is_link: false,
            challenge_ack_at: 0,
            received_at: now,
            limits: &FlowLimits::CLIENT,
            allowance: FlowLimits::CLIENT.burst_bytes,
            allowance_at: now,
            deferred_fallback: None,
            fall_back_by: NEVER,
        })
    }

    /// Replaces the limits of a client, with which a flow begins.
    pub(crate) fn set_limits(&mut self, limits: &'static FlowLimits) {
        self.limits = limits;
        self.allowance = limits.burst_bytes;
    }

    /// The state with which the kernel can continue. The bytes from the front of the send buffer up to
    /// [`Flow::in_flight`] are sent and not acknowledged.
    pub(crate) fn save(&self, now: u64) -> Saved {
        Saved {
            send_next: self.send_next,
            receive_next: self.receive_next,
            peer_window: self.peer_window,
            own_window: self.own_window,
            clock: self.clock_at(now),
            payload_bytes_max: self.payload_bytes_max as u32,
            negotiated: self.negotiated,
        }
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.send_next.wrapping_sub(self.send_first) as usize
    }

    /// The sequence numbers that the peer may expect next, between two flushes.
    pub(crate) fn sequences(&self) -> Sequences {
        Sequences { next: self.send_next, flushed: self.send_next, unacknowledged: self.send_first }
    }

    fn clock_at(&self, now: u64) -> u32 {
        let passed = (now - self.started) / 1_000;
        self.clock.wrapping_add(passed as u32)
    }

    /// Handles a segment of the peer. `space` is the number of bytes that the venue can take now.
    ///
    /// [`FallbackReason::Reset`] is returned only for a valid RST. After [`FallbackReason::Finish`],
    /// [`Flow::handle_fin`] may follow.
    pub(crate) fn handle_segment(
        &mut self,
        segment: &Segment<'_>,
        space: usize,
        now: u64,
    ) -> Result<Arrival, FallbackReason> {
        if !self.is_acceptable(segment) {
            // Send a challenge ACK, except for an RST outside the window. A peer that has really lost its state
            // responds with a valid RST.
            let is_challenged = segment.flags & frame::RST == 0 || self.is_near(segment.sequence);
            if is_challenged && now >= self.challenge_ack_at {
                self.challenge_ack_at = now + CHALLENGE_ACK_INTERVAL_US;
                self.schedule_ack(now);
            }
            return Ok(Arrival::default());
        }
        self.check_fast_path(segment)?;
        if segment.sequence != self.receive_next {
            return self.handle_out_of_order(segment, now);
        }
        if segment.payload.len() > space {
            return Err(FallbackReason::Paused);
        }
        // An ACK echoes the earliest segment that it covers (RFC 7323, section 4.3). By that, the peer can tell a late
        // ACK from one for its retransmission.
        if let Some((clock, _)) = segment.timestamps.filter(|_| self.unacked_segments == 0) {
            self.peer_clock = clock;
        }
        self.received_at = now;
        let acknowledged = self.handle_window(segment, now);
        let has_payload = !segment.payload.is_empty();
        if has_payload {
            self.receive_next = self.receive_next.wrapping_add(segment.payload.len() as u32);
            self.schedule_ack(now + DELAYED_ACK_US);
        }
        Ok(Arrival { acknowledged, has_payload })
    }

    /// Applies the checks of RFC 5961 against blind attacks: RST (section 3), SYN (section 4) and the range of the
    /// acknowledgement number (section 5). Also rejects an old FIN and an old timestamp.
    fn is_acceptable(&self, segment: &Segment<'_>) -> bool {
        let has = |flag| segment.flags & flag != 0;
        if has(frame::RST) {
            return segment.sequence == self.receive_next;
        }
        let oldest = self.send_first.wrapping_sub(self.peer_window_max);
        let is_in_range = segment.acknowledgement.wrapping_sub(oldest) <= self.send_next.wrapping_sub(oldest);
        let is_after_fin = self.has_fin && (has(frame::FIN) || !segment.payload.is_empty());
        let end = segment.sequence.wrapping_add(segment.payload.len() as u32);
        let is_old_fin = has(frame::FIN) && is_after(self.receive_next, end);
        self.is_near(segment.sequence)
            && segment.flags & (frame::SYN | frame::ACK) == frame::ACK
            && is_in_range
            && !is_after_fin
            && !is_old_fin
            && !self.has_stale_timestamp(segment)
    }

    /// PAWS (RFC 7323, section 5).
    fn has_stale_timestamp(&self, segment: &Segment<'_>) -> bool {
        let timestamps = segment.timestamps.filter(|_| self.negotiated.has_timestamps);
        timestamps.is_some_and(|(clock, _)| is_after(self.peer_clock, clock))
    }

    /// Consumes a segment for which [`Flow::handle_segment`] returned [`FallbackReason::Finish`], and returns its new
    /// bytes. `None` if the FIN is out of order, or its bytes exceed `space`; a real peer then retransmits it.
    pub(crate) fn handle_fin<'a>(&mut self, segment: &Segment<'a>, space: usize, now: u64) -> Option<&'a [u8]> {
        let received = self.receive_next.wrapping_sub(segment.sequence);
        let new = segment.payload.get(received as usize..)?;
        if new.len() > space {
            return None;
        }
        self.has_fin = true;
        self.receive_next = self.receive_next.wrapping_add(new.len() as u32 + 1);
        self.schedule_ack(now);
        Some(new)
    }

    /// Returns whether a segment of the peer can have this sequence number: it is in our window, or was sent again.
    /// Only such segments can return a connection to the kernel.
    pub(crate) fn is_near(&self, sequence: u32) -> bool {
        let window = self.own_window.max(u16::MAX.into());
        let distance = sequence.wrapping_sub(self.receive_next).cast_signed();
        distance.unsigned_abs() <= window
    }

    fn check_fast_path(&self, segment: &Segment<'_>) -> Result<(), FallbackReason> {
        let has = |flag| segment.flags & flag != 0;
        if has(frame::RST) {
            return Err(FallbackReason::Reset);
        }
        if has(frame::FIN) {
            return Err(FallbackReason::Finish);
        }
        if segment.flags & !frame::PSH != frame::ACK {
            return Err(FallbackReason::OddFlags);
        }
        if segment.source_mac != self.source_mac {
            return Err(FallbackReason::NextHop);
        }
        if segment.timestamps.is_some() != self.negotiated.has_timestamps {
            return Err(FallbackReason::UnknownOption);
        }
        Ok(())
    }

    /// Handles a segment that does not start where the last one ended.
    fn handle_out_of_order(&mut self, segment: &Segment<'_>, now: u64) -> Result<Arrival, FallbackReason> {
        let end = segment.sequence.wrapping_add(segment.payload.len() as u32);
        if is_after(end, self.receive_next) || is_after(segment.sequence, self.receive_next) {
            return Err(FallbackReason::Gap);
        }
        // A keep-alive probe, or a duplicate because our ACK was lost. Acknowledge it at once.
        self.received_at = now;
        self.schedule_ack(now);
        // A retransmission may be the only segment that acknowledges our latest bytes. Only one that ends at the exact
        // position counts, so a blind attacker has to guess as much as for a new segment.
        let acknowledged = if end == self.receive_next { self.handle_window(segment, now) } else { 0 };
        Ok(Arrival { acknowledged, has_payload: false })
    }

    /// Takes the acknowledgement and the window of a segment, unless they are old. Returns the number of bytes that it
    /// newly acknowledges.
    fn handle_window(&mut self, segment: &Segment<'_>, now: u64) -> u32 {
        if is_after(self.send_first, segment.acknowledgement) {
            return 0;
        }
        let acknowledged = segment.acknowledgement.wrapping_sub(self.send_first);
        let scale = self.negotiated.window_scale.map_or(0, |scale| scale.peer);
        let window = u32::from(segment.window) << scale;
        self.peer_window = window;
        self.peer_window_max = self.peer_window_max.max(window);
        self.handle_acknowledgement(segment, acknowledged, now);
        // Only the kernel sends window probes. The segment is still processed, because the fallback may fail.
        if window == 0 {
            self.deferred_fallback.get_or_insert(FallbackReason::ZeroWindow);
            self.fall_back_by = now;
        }
        acknowledged
    }

    fn schedule_ack(&mut self, by: u64) {
        self.unacked_segments += 1;
        self.acknowledge_by = self.acknowledge_by.min(by);
        if self.unacked_segments >= 2 {
            self.acknowledge_by = 0;
        }
    }

    /// Handles an acknowledgement of `count` more bytes.
    fn handle_acknowledgement(&mut self, segment: &Segment<'_>, count: u32, now: u64) {
        let reported = segment.sack;
        let is_dsack = reported.is_some_and(|(_, end)| !is_after(end, segment.acknowledgement));
        if count > 0 {
            // An earlier echoed timestamp belongs to the original transmission, which was late but
            // not lost.
            let was_late = segment.timestamps.is_some_and(|(_, ours)| is_after(self.retransmit_clock, ours));
            // Without timestamps, an acknowledgement after one retransmission may belong to either copy.
            let tries_min = if segment.timestamps.is_some() { 1 } else { 2 };
            // The bytes arrived only after they were retransmitted.
            if self.tries >= tries_min && !is_dsack && !was_late && (self.negotiated.has_sack || self.is_link) {
                self.record_loss(now);
            }
            self.has_seen_ack = true;
            self.send_first = self.send_first.wrapping_add(count);
            self.cursor = self.cursor.saturating_sub(count);
            self.tries = 0;
            let is_waiting = self.in_flight() > 0;
            self.retransmit_at = if is_waiting { now + RTO_US } else { NEVER };
        }
        // The peer has later bytes but not these, so retransmit them at once.
        if reported.is_some() && !is_dsack && self.in_flight() > 0 && self.tries == 0 {
            self.record_loss(now);
            self.retransmit(now);
        }
    }

    fn record_loss(&mut self, now: u64) {
        if self.deferred_fallback.is_none() {
            self.deferred_fallback = Some(FallbackReason::Loss);
            self.fall_back_by = now + LOSS_WAIT_US;
        }
    }

    fn retransmit(&mut self, now: u64) {
        if self.tries == 0 {
            self.retransmit_clock = self.clock_at(now);
        }
        self.tries += 1;
        self.cursor = 0;
        self.retransmit_at = now + (RTO_US << self.tries.min(DOUBLINGS_MAX));
    }

    /// Counts a received frame, whatever it contains, to recognise connections with many packets.
    pub(crate) fn count_frame(&mut self, bytes: usize, now: u64) {
        self.count(bytes.max(FRAME_BYTES_MIN), now);
    }

    /// Counts bytes, to recognise connections with much data.
    fn count(&mut self, bytes: usize, now: u64) {
        let bytes = self.limits.short_frame_bytes.filter(|_| bytes <= SHORT_FRAME_BYTES_MAX).unwrap_or(bytes) as u64;
        let earned = (now - self.allowance_at) * self.limits.bytes_per_ms / 1_000;
        self.allowance = (self.allowance + earned).min(self.limits.burst_bytes);
        self.allowance_at = now;
        match self.allowance.checked_sub(bytes) {
            Some(left) => self.allowance = left,
            None => self.mark_heavy(),
        }
    }

    /// Records that the connection exceeds its rate limit. This replaces any other fallback reason,
    /// because it does not wait until nothing is in flight: a heavy connection may always have
    /// bytes in flight.
    pub(crate) fn mark_heavy(&mut self) {
        self.deferred_fallback = Some(FallbackReason::Heavy);
    }

    /// The next segment to send, if there is one. `queued` bytes are in the send buffer.
    pub(crate) fn poll_segment(&mut self, queued: usize, now: u64) -> Option<Outgoing> {
        let offset = self.cursor as usize;
        let waiting = queued - offset;
        // A retransmission has no new bytes. A peer in user space that has the old ones would take it for a gap.
        let unsent_again = self.in_flight().saturating_sub(offset);
        let whole =
            if unsent_again > 0 { self.retransmission_bytes_max().min(unsent_again) } else { self.payload_bytes_max };
        let window = (self.peer_window as usize).min(IN_FLIGHT_BYTES_MAX);
        let length = waiting.min(window.saturating_sub(offset)).min(whole);
        // Avoid the silly window syndrome: send no tiny segments into a nearly full window.
        let is_tiny = length < waiting.min(whole) && offset > 0;
        if length == 0 || is_tiny {
            let is_owed = self.acknowledge_by <= now;
            return is_owed.then(|| self.acknowledgement(now));
        }
        self.cursor += length as u32;
        if self.cursor as usize > self.in_flight() {
            self.count(self.cursor as usize - self.in_flight(), now);
            self.send_next = self.send_first.wrapping_add(self.cursor);
        }
        if self.retransmit_at == NEVER {
            self.retransmit_at = now + RTO_US;
        }
        let sequence = self.send_first.wrapping_add(offset as u32);
        let push = if length == waiting { frame::PSH } else { 0 };
        Some(Outgoing { header: self.header(sequence, push, now), offset, length })
    }

    /// Returns whether all `queued` bytes were sent. Then [`Flow::poll_segment`] has nothing more, because each segment
    /// also carries the acknowledgement.
    pub(crate) fn has_sent(&self, queued: usize) -> bool {
        self.cursor as usize == queued
    }

    /// The last segment before a fallback: a retransmission of the tail of the bytes in flight, or
    /// a pending ACK.
    ///
    /// The kernel would retransmit the tail only after a second. If an earlier part was lost, the
    /// peer's ACK shows it.
    pub(crate) fn poll_final_segment(&mut self, now: u64) -> Option<Outgoing> {
        let in_flight = self.in_flight();
        if in_flight == 0 {
            return (self.unacked_segments > 0).then(|| self.acknowledgement(now));
        }
        let length = in_flight.min(self.retransmission_bytes_max());
        let sequence = self.send_next.wrapping_sub(length as u32);
        Some(Outgoing { header: self.header(sequence, frame::PSH, now), offset: in_flight - length, length })
    }

    fn retransmission_bytes_max(&self) -> usize {
        self.payload_bytes_max.min(RETRANSMISSION_BYTES_MAX)
    }

    /// The RST that aborts a connection which the kernel cannot take.
    pub(crate) fn reset(&mut self, now: u64) -> Outgoing {
        let mut segment = self.acknowledgement(now);
        segment.header.flags |= frame::RST;
        segment
    }

    pub(crate) fn acknowledgement(&mut self, now: u64) -> Outgoing {
        Outgoing { header: self.header(self.send_next, 0, now), offset: 0, length: 0 }
    }

    fn header(&mut self, sequence: u32, push: u8, now: u64) -> Header {
        self.unacked_segments = 0;
        self.acknowledge_by = NEVER;
        let scale = self.negotiated.window_scale.map_or(0, |scale| scale.own);
        let clocks = (self.clock_at(now), self.peer_clock);
        Header {
            sequence,
            acknowledgement: self.receive_next,
            flags: frame::ACK | push,
            window: (self.own_window >> scale).min(0xffff) as u16,
            timestamps: self.negotiated.has_timestamps.then_some(clocks),
        }
    }

    /// When to call [`Flow::handle_time`] at the latest; `u64::MAX` if there is nothing to wait for.
    pub(crate) fn next_deadline(&self) -> u64 {
        self.retransmit_at.min(self.acknowledge_by)
    }

    /// Handles the passing of time. Afterwards [`Flow::poll_segment`] may return something, also after an error: if the
    /// kernel cannot take the connection, user space continues.
    pub(crate) fn handle_time(&mut self, now: u64) -> Result<(), FallbackReason> {
        if now < self.retransmit_at {
            return Ok(());
        }
        self.retransmit(now);
        match self.has_seen_ack {
            true if self.tries > TRIES_MAX => Err(FallbackReason::RetransmissionTimeout),
            false if self.tries > FIRST_TRIES_MAX => Err(FallbackReason::Unreachable),
            _ => Ok(()),
        }
    }

    /// Returns whether the peer has sent no ACK for so long that our frames may not reach it.
    pub(crate) fn is_route_suspect(&self) -> bool {
        self.tries >= SUSPECT_TRIES
    }

    /// Returns whether the kernel should send this link's segments, because ours may not be leaving the host. Waiting
    /// for the fallback would take longer than an election timeout. If they then arrive, that counts as a loss.
    pub(crate) fn needs_kernel_route(&self) -> bool {
        self.is_link && (self.is_route_suspect() || self.deferred_fallback == Some(FallbackReason::Loss))
    }

    /// Returns the reason for a deferred fallback, once that is due.
    pub(crate) fn due_fallback(&self, now: u64) -> Option<FallbackReason> {
        let is_quiet = self.in_flight() == 0 || now >= self.fall_back_by;
        self.deferred_fallback.filter(|&reason| is_quiet || reason == FallbackReason::Heavy)
    }

    pub(crate) fn is_idle(&self, now: u64) -> bool {
        now.saturating_sub(self.received_at) > IDLE_TIMEOUT_US
    }
}
