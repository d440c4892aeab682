//! The state of all connections of a driver, without their sockets.
//!
//! Callbacks may use this half of a driver. It must never make a system call for a message. Instead
//! it keeps two queues: `dirty` has the connections that need a system call (`flush` handles it),
//! and `due` has those with a pending callback (`poll` handles it).

mod accepts;
mod adoption;

use std::io;
use std::net::SocketAddr;
use std::ops::Range;

use crate::clock::Clock;
use crate::connection::bypass_label::BypassLabel;
use crate::connection::close_reason::CloseReason;
use crate::connection::closing::ClosingList;
use crate::connection::id::{ConnectionId, ListenerId};
use crate::connection::pool::Pool;
use crate::connection::slot::{Due, Phase, Slot};
use crate::error::NetError;
use crate::limits::Limits;
use crate::stats::DriverStats;
use accepts::Accepts;

/// Sends up to this length go before longer ones in the same flush. This is the length of about five responses.
const SHORT_SEND_BYTES_MAX: usize = 512;

/// How to end a connection.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub enum Close {
    /// Sends what is queued, then shuts down our side. Then it discards what the peer still sends until the peer shuts
    /// down its side, because closing with unread bytes would cause a reset, and the peer could lose our last message.
    /// After [`Limits::close_wait_max`] the connection is reset.
    AfterFlush,
    /// Discards queued bytes and resets the connection. For a peer that must get nothing more.
    Now,
}

/// The next step of a graceful close.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub(crate) enum CloseProgress {
    /// There is nothing to do now.
    Waiting,
    /// Every byte is sent: shut down our side.
    AllSent,
    /// Both sides are shut down: close the socket.
    BothEnded,
}

/// Connections that user space serves instead of the driver. Not used without the bypass.
#[derive(Debug, Default)]
struct Lent {
    is_on: bool,
    /// True if user space may take connections before their login.
    is_for_all: bool,
    /// Like `Connections::dirty`, for lent connections.
    dirty: Vec<u32>,
    /// Connections that have become eligible.
    eligible: Vec<u32>,
}

/// The connections of one driver: send, pause, resume, close. A request for a stale or closing connection does nothing.
#[derive(Debug)]
pub struct Connections {
    limits: Limits,
    slots: Box<[Slot]>,
    /// Free slots. The last one that became free is used first, because its memory is most likely in the cache.
    free: Vec<u32>,
    dirty: Vec<u32>,
    due: Vec<u32>,
    out: Pool,
    closing: ClosingList,
    lent: Lent,
    clock: Clock,
    accepts: Accepts,
    /// Slots that were accepted during a handover, for which `accepted` is due.
    unannounced: Vec<(u32, ListenerId, SocketAddr)>,
    pub(crate) stats: DriverStats,
}

impl Connections {
    pub(crate) fn new(limits: &Limits, clock: Clock) -> Result<Self, NetError> {
        let count = limits.connections_max;
        Ok(Self {
            limits: *limits,
            slots: (0..count).map(|_| Slot::new()).collect(),
            free: (0..count).rev().collect(),
            dirty: Vec::with_capacity(count as usize),
            due: Vec::with_capacity(count as usize),
            out: Pool::for_slots(limits, limits.send_buffer_bytes as usize)?,
            closing: ClosingList::new(),
            lent: Lent::default(),
            accepts: Accepts::new(limits.accept_burst, limits.accept_interval, clock.now()),
            clock,
            unannounced: Vec::new(),
            stats: DriverStats::default(),
        })
    }

    /// The limits of this driver.
    #[must_use]
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Number of slots in use: connecting, open and closing connections.
    #[must_use]
    pub fn live(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// Returns whether the connection is open and not closing.
    #[must_use]
    pub fn is_open(&self, connection: ConnectionId) -> bool {
        self.find(connection).is_some_and(|index| self.slot(index).phase == Phase::Open)
    }

    /// Copies `bytes` into the connection's send buffer. Returns how many fit; 0 if the connection is not open. The
    /// next flush passes them to the kernel. If not all fit, the handler gets `sendable` when half of the buffer is
    /// free.
    pub fn send(&mut self, connection: ConnectionId, bytes: &[u8]) -> usize {
        let Some(index) = self.find_open(connection) else {
            return 0;
        };
        let capacity = self.out.piece_bytes();
        let slot = &mut self.slots[index as usize];
        let (first, second) = slot.out.append(capacity, bytes.len());
        let taken = first.len() + second.len();
        if taken < bytes.len() {
            slot.wants_sendable = true;
            self.stats.sends_short += 1;
        }
        if taken > 0 {
            let (head, rest) = bytes[..taken].split_at(first.len());
            self.out.bytes_mut(index, first).copy_from_slice(head);
            if !rest.is_empty() {
                self.out.bytes_mut(index, second).copy_from_slice(rest);
            }
            self.mark_dirty(index);
        }
        taken
    }

    /// Like [`Self::send`], but copies nothing and returns false unless all bytes fit. It requests no `sendable`.
    #[inline(always)]
    pub fn send_all(&mut self, connection: ConnectionId, bytes: &[u8]) -> bool {
        if let Some(space) = self.reserve(connection, bytes.len()) {
            space.copy_from_slice(bytes);
            return true;
        }
        self.send_all_across_wrap(connection, bytes)
    }

    /// Appends `length` bytes to the send buffer, and returns them for the caller to fill. Returns `None`, and appends
    /// nothing, if the connection is not open, or if they do not fit in one piece before the buffer wraps.
    #[inline(always)]
    #[must_use = "the bytes are sent as they are"]
    pub fn reserve(&mut self, connection: ConnectionId, length: usize) -> Option<&mut [u8]> {
        let index = self.find_open(connection)?;
        let range = self.slots[index as usize].out.append_before_wrap(self.out.piece_bytes(), length)?;
        self.mark_dirty(index);
        Some(self.out.bytes_mut(index, range))
    }

    #[cold]
    fn send_all_across_wrap(&mut self, connection: ConnectionId, bytes: &[u8]) -> bool {
        self.send_capacity(connection) >= bytes.len() && self.send(connection, bytes) == bytes.len()
    }

    /// Number of bytes that `send` accepted and the kernel has not taken yet.
    #[must_use]
    pub fn send_pending(&self, connection: ConnectionId) -> usize {
        self.find(connection).map_or(0, |index| self.slot(index).out.length())
    }

    /// Number of bytes that `send` would accept now.
    #[must_use]
    #[inline]
    pub fn send_capacity(&self, connection: ConnectionId) -> usize {
        let open = self.find_open(connection);
        open.map_or(0, |index| self.out.piece_bytes() - self.slot(index).out.length())
    }

    /// Requests a call of `sendable` when half of the send buffer is free, as after a short send.
    ///
    /// Use this only if the buffer is more than half full. Otherwise the call may never come.
    pub fn notify_when_sendable(&mut self, connection: ConnectionId) {
        if let Some(index) = self.find_open(connection) {
            self.slot_mut(index).wants_sendable = true;
        }
    }

    /// Stops reading from the connection. At most one more receive budget arrives and is kept. Then the kernel's buffer
    /// fills, and the peer's TCP window closes. `received` is not called until `resume`.
    pub fn pause(&mut self, connection: ConnectionId) {
        if let Some(index) = self.find_open(connection) {
            let slot = self.slot_mut(index);
            if !slot.paused {
                slot.paused = true;
                self.stats.pauses += 1;
            }
        }
    }

    /// Like `pause`, but [`crate::Handler::hung_up`] is called if the peer shuts down its side in
    /// the meantime. For a handler that is about to do expensive work for this peer. As many bytes
    /// are buffered as with `pause`; if more arrive, the FIN cannot be detected.
    pub fn hold(&mut self, connection: ConnectionId) {
        self.pause(connection);
        if let Some(index) = self.find_open(connection) {
            self.slot_mut(index).held = true;
            self.mark_dirty(index);
        }
    }

    /// Reads again. The next poll offers the kept bytes.
    pub fn resume(&mut self, connection: ConnectionId) {
        if let Some(index) = self.find_open(connection) {
            let slot = self.slot_mut(index);
            if slot.paused {
                slot.paused = false;
                slot.held = false;
                slot.due.offer = true;
                self.enqueue_due(index);
            }
        }
    }

    /// Reports that an accepted connection has logged in, so that it does not count against [`Limits::accept_burst`].
    /// Call it once for each connection.
    pub fn refund_accept(&mut self) {
        self.accepts.refund();
    }

    /// Leaves new connections in the listen backlog while `is_held`. One more per listener may
    /// still arrive, because its accept is already submitted.
    pub fn suspend_accepts(&mut self, is_held: bool) {
        self.accepts.hold(is_held);
    }

    /// Makes the connection eligible for kernel bypass, if that is on. Its label must never change.
    pub fn allow_bypass(&mut self, connection: ConnectionId, label: BypassLabel) {
        if let Some(index) = self.find(connection)
            && self.slot_mut(index).bypass_label.replace(label).is_none()
            && self.lent.is_on
        {
            self.lent.eligible.push(index);
        }
    }

    /// Undoes [`Self::allow_bypass`] for a link. It returns to the kernel within a few milliseconds.
    pub fn forbid_bypass(&mut self, connection: ConnectionId) {
        if let Some(index) = self.find(connection) {
            self.slot_mut(index).bypass_label = None;
        }
    }

    /// Returns whether user space serves the connection, or is just taking it from the kernel.
    #[must_use]
    pub fn is_bypassed(&self, connection: ConnectionId) -> bool {
        self.find(connection).is_some_and(|index| self.slot(index).lent)
    }

    /// Ends the connection. Nothing more is received from it, and `closed` is called when it is gone.
    pub fn close(&mut self, connection: ConnectionId, how: Close) {
        let Some(index) = self.find(connection) else {
            return;
        };
        let slot = self.slot_mut(index);
        let reason = if slot.peer_finished { CloseReason::PeerClosed } else { CloseReason::Local };
        match (slot.phase, how) {
            (Phase::Free | Phase::Aborting, _) => {}
            (Phase::Draining | Phase::Lingering, Close::AfterFlush) => {}
            (Phase::Open, Close::AfterFlush) => {
                slot.phase = Phase::Draining;
                slot.reason = Some(reason);
                let by = self.clock.now() + self.limits.close_wait_max;
                self.closing.push(&mut self.slots, index, by);
                self.mark_dirty(index);
            }
            (Phase::Connecting, _) | (_, Close::Now) => self.abort(index, reason),
        }
    }
}

/// For drivers and for delivery. The public methods belong to [`crate::lending`].
#[doc(hidden)]
impl Connections {
    #[inline]
    pub(crate) fn slot(&self, index: u32) -> &Slot {
        &self.slots[index as usize]
    }

    pub(crate) fn slot_mut(&mut self, index: u32) -> &mut Slot {
        &mut self.slots[index as usize]
    }

    pub fn phase(&self, index: u32) -> Phase {
        self.slot(index).phase
    }

    pub fn id(&self, index: u32) -> ConnectionId {
        ConnectionId::new(index, self.slot(index).generation)
    }

    fn find(&self, connection: ConnectionId) -> Option<u32> {
        let slot = self.slots.get(connection.slot() as usize)?;
        let live = slot.phase != Phase::Free && slot.generation == connection.generation();
        live.then_some(connection.slot())
    }

    #[inline]
    fn find_open(&self, connection: ConnectionId) -> Option<u32> {
        let slot = self.slots.get(connection.slot() as usize)?;
        let is_open = slot.phase == Phase::Open && slot.generation == connection.generation();
        is_open.then_some(connection.slot())
    }

    /// Takes a slot for a new connection. `None` if all are in use.
    pub(crate) fn admit(&mut self, phase: Phase) -> Option<u32> {
        let index = self.free.pop()?;
        self.slot_mut(index).occupy(phase, phase == Phase::Open);
        self.mark_dirty(index);
        Some(index)
    }

    /// Returns whether a listener may accept a connection now. Does not read the clock.
    pub(crate) fn may_accept(&self) -> bool {
        self.accepts.may_take()
    }

    /// Counts an accepted connection.
    pub(crate) fn count_accept(&mut self) {
        self.accepts.taken(self.clock.now());
    }

    /// Reads the clock if connections wait because of the accept rate.
    pub(crate) fn refill_accepts(&mut self) {
        if !self.accepts.may_take() {
            self.accepts.refill(self.clock.now());
        }
    }

    /// Adds the slot to the queue for the next flush, if it is not in it.
    #[inline]
    pub fn mark_dirty(&mut self, index: u32) {
        let slot = &mut self.slots[index as usize];
        if !slot.is_dirty {
            slot.is_dirty = true;
            let list = if slot.lent { &mut self.lent.dirty } else { &mut self.dirty };
            debug_assert!(list.len() < list.capacity());
            list.push(index);
        }
    }

    /// Exchanges the queue for this flush with `spare`, which must be empty and have the same capacity.
    pub(crate) fn take_dirty(&mut self, spare: &mut Vec<u32>) {
        debug_assert!(spare.is_empty());
        std::mem::swap(&mut self.dirty, spare);
        for &index in spare.iter() {
            self.slots[index as usize].is_dirty = false;
        }
    }

    /// Returns whether the connection has more bytes queued than a short send.
    pub(crate) fn sends_long(&self, index: u32) -> bool {
        self.slot(index).out.length() > SHORT_SEND_BYTES_MAX
    }

    pub(crate) fn needs_flush(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// Adds the slot to the queue for the next delivery, if it is not in it. Call this after setting a flag of `due`.
    fn enqueue_due(&mut self, index: u32) {
        if !self.slot(index).due_queued {
            self.slot_mut(index).due_queued = true;
            debug_assert!(self.due.len() < self.due.capacity());
            self.due.push(index);
        }
    }

    pub(crate) fn take_due(&mut self, spare: &mut Vec<u32>) {
        debug_assert!(spare.is_empty());
        std::mem::swap(&mut self.due, spare);
        for &index in spare.iter() {
            self.slots[index as usize].due_queued = false;
        }
    }

    pub(crate) fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Records that the kernel took `count` bytes from the front of the send buffer.
    #[inline]
    pub fn sent(&mut self, index: u32, count: usize) {
        self.stats.sends += 1;
        self.stats.bytes_sent += count as u64;
        let capacity = self.out.piece_bytes();
        let slot = &mut self.slots[index as usize];
        slot.out.consume(capacity, count);
        let length = slot.out.length();
        let phase = slot.phase;
        if slot.wants_sendable && length <= capacity / 2 {
            slot.wants_sendable = false;
            slot.due.sendable = true;
            self.enqueue_due(index);
        }
        if length > 0 || phase != Phase::Open {
            self.mark_dirty(index);
        }
    }

    /// The next bytes to send, as a range and as memory.
    pub(crate) fn out_front(&self, index: u32) -> Range<usize> {
        let budget = self.limits.send_budget_bytes as usize;
        self.slot(index).out.front(self.out.piece_bytes(), budget)
    }

    pub(crate) fn out_pool(&self) -> &Pool {
        &self.out
    }

    /// Ends the connection without sending what is queued. The driver resets it at its next flush. The first reason
    /// stays.
    pub fn abort(&mut self, index: u32, reason: CloseReason) {
        self.closing.remove(&mut self.slots, index);
        let slot = self.slot_mut(index);
        debug_assert!(slot.phase != Phase::Free);
        slot.phase = Phase::Aborting;
        slot.reason.get_or_insert(reason);
        self.mark_dirty(index);
    }

    /// Records that an outgoing connection failed. The handler is notified when the slot is free.
    pub(crate) fn connect_failed(&mut self, index: u32, errno: i32) {
        let kind = io::Error::from_raw_os_error(errno).kind();
        self.slot_mut(index).connect_error = kind;
        self.abort(index, CloseReason::Error(errno));
    }

    /// Continues a graceful close if nothing is in flight. Returns what the driver has to do.
    pub(crate) fn close_progress(&mut self, index: u32) -> CloseProgress {
        let slot = self.slot_mut(index);
        let all_sent = slot.phase == Phase::Draining && slot.out.length() == 0;
        if all_sent {
            slot.phase = Phase::Lingering;
        }
        match slot.phase {
            Phase::Lingering if slot.peer_finished => CloseProgress::BothEnded,
            Phase::Lingering if all_sent => CloseProgress::AllSent,
            _ => CloseProgress::Waiting,
        }
    }

    /// Records that the socket is closed and no operation uses the slot. The next delivery frees it
    /// and notifies the handler.
    pub(crate) fn finish(&mut self, index: u32) {
        self.closing.remove(&mut self.slots, index);
        let slot = self.slot_mut(index);
        slot.phase = Phase::Aborting;
        slot.due.finished = true;
        self.enqueue_due(index);
    }

    /// Frees the slot. Its id is not valid any more.
    pub(crate) fn release(&mut self, index: u32) {
        let slot = self.slot_mut(index);
        debug_assert!(slot.phase == Phase::Aborting && slot.closes_by.is_none());
        slot.phase = Phase::Free;
        slot.due = Due::default();
        // A slot that has used all its generations is never used again, because an id must not repeat.
        if let Some(generation) = slot.generation.checked_add(1) {
            slot.generation = generation;
            self.free.push(index);
        }
    }

    /// Resets connections whose peers did not finish a graceful close in time. Reads the clock only if a connection is
    /// closing.
    pub(crate) fn abort_overdue_closes(&mut self) {
        if self.closing.is_empty() {
            return;
        }
        let now = self.clock.now();
        while let Some(index) = self.closing.expired(&self.slots, now) {
            self.stats.close_timeouts += 1;
            self.abort(index, CloseReason::Local);
        }
    }
}

/// For [`crate::lending`].
#[doc(hidden)]
impl Connections {
    pub fn is_paused(&self, index: u32) -> bool {
        self.slot(index).paused
    }

    pub fn close_reason(&self, index: u32) -> Option<CloseReason> {
        self.slot(index).reason
    }

    /// Allows connections to be lent from now on.
    pub fn start_lending(&mut self, is_for_all: bool) {
        self.lent = Lent {
            is_on: true,
            is_for_all,
            dirty: Vec::with_capacity(self.slots.len()),
            eligible: Vec::with_capacity(self.slots.len()),
        };
    }

    /// Records that a connection is open.
    pub(crate) fn opened(&mut self, index: u32) {
        if self.lent.is_for_all {
            self.lent.eligible.push(index);
        }
    }

    /// Moves the connection to user space or back. The new side handles it next.
    pub fn lend(&mut self, index: u32, lent: bool) {
        self.slot_mut(index).lent = lent;
    }

    /// Like `take_dirty`, for lent connections.
    pub fn take_lent_dirty(&mut self, spare: &mut Vec<u32>) {
        debug_assert!(spare.is_empty());
        std::mem::swap(&mut self.lent.dirty, spare);
        for &index in spare.iter() {
            self.slots[index as usize].is_dirty = false;
        }
    }

    pub fn needs_lent_flush(&self) -> bool {
        !self.lent.dirty.is_empty()
    }

    /// The next connection that has become eligible. Each is returned once, and may have ended since.
    pub fn next_eligible(&mut self) -> Option<u32> {
        self.lent.eligible.pop()
    }

    /// `None` if the connection may not be lent.
    pub fn bypass_label(&self, index: u32) -> Option<BypassLabel> {
        self.slot(index).bypass_label.or(self.lent.is_for_all.then_some(BypassLabel::Session(u32::MAX)))
    }

    pub fn out_length(&self, index: u32) -> usize {
        self.slot(index).out.length()
    }

    /// Queued bytes from `offset` on, in two parts.
    pub fn out_bytes(&self, index: u32, offset: usize, length: usize) -> [&[u8]; 2] {
        let (first, second) = self.slot(index).out.part(self.out.piece_bytes(), offset, length);
        [self.out.bytes(index, first), self.out.bytes(index, second)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn send_all_queues_a_whole_message_or_nothing() {
        let limits = Limits { connections_max: 1, send_buffer_bytes: 8, ..Limits::default() };
        let mut connections = Connections::new(&limits, Clock::Simulated(Default::default())).unwrap();
        let index = connections.admit(Phase::Open).unwrap();
        let id = connections.id(index);
        connections.take_dirty(&mut Vec::with_capacity(1));
        assert!(!connections.send_all(ConnectionId::new(index, id.generation() + 1), b"x"), "another connection");
        assert!(!connections.send_all(id, b"123456789") && !connections.needs_flush());
        assert!(connections.send_all(id, b"abcdef") && connections.needs_flush());

        connections.slot_mut(index).out.consume(8, 4);
        assert!(!connections.send_all(id, b"1234567"), "one byte too many");
        assert!(connections.send_all(id, b"ghi"), "across the wrap");
        assert!(connections.send_all(id, b"jkl"), "after the wrap");
        assert_eq!(connections.out.bytes(index, 0..8), b"ijklefgh");
        assert!(!connections.slot(index).wants_sendable);

        connections.slot_mut(index).out.consume(8, 8);
        connections.close(id, Close::AfterFlush);
        assert!(!connections.send_all(id, b"x"));
    }
}
