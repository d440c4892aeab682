//! Turns what the transport reports into calls of the handler. All drivers share these rules.
//!
//! It must never call the handler for a connection that is closing, nor offer bytes of a paused one.

use std::net::SocketAddr;

use crate::connection::close_reason::CloseReason;
use crate::connection::id::ListenerId;
use crate::connection::inbox::Inboxes;
use crate::connection::slot::Phase;
use crate::connections::Connections;
use crate::driver::Handler;

/// Holds what one poll needs: the connections, for callbacks, and the inboxes with received bytes.
#[derive(Debug)]
pub struct Delivery<'a, H> {
    pub connections: &'a mut Connections,
    pub inboxes: &'a mut Inboxes,
    pub handler: &'a mut H,
}

/// Records `count` bytes (more than 0) that arrived in the inbox. [`Delivery::offer_new`] must follow in the same poll.
pub fn store(connections: &mut Connections, inboxes: &mut Inboxes, index: u32, count: usize) {
    let stats = &mut connections.stats;
    stats.receives += 1;
    stats.bytes_received += count as u64;
    inboxes.grow(index, count);
}

impl<H: Handler> Delivery<'_, H> {
    /// Handles a new connection from `peer`. Returns its slot, where the driver keeps the socket. `None` if all slots
    /// are taken; the driver then closes it at once.
    pub(crate) fn accepted(&mut self, listener: ListenerId, peer: SocketAddr) -> Option<u32> {
        let Some(index) = self.connections.admit(Phase::Open) else {
            self.connections.stats.refused_full += 1;
            return None;
        };
        self.announce(index, listener, peer);
        Some(index)
    }

    fn announce(&mut self, index: u32, listener: ListenerId, peer: SocketAddr) {
        self.inboxes.clear(index);
        self.connections.stats.accepted += 1;
        self.connections.opened(index);
        let id = self.connections.id(index);
        self.handler.accepted(self.connections, listener, id, peer);
    }

    /// Handles the result of an outgoing connection: open, or failed with an errno.
    pub(crate) fn connected(&mut self, index: u32, result: Result<(), i32>) {
        if self.connections.phase(index) != Phase::Connecting {
            return;
        }
        match result {
            Ok(()) => {
                self.inboxes.clear(index);
                self.connections.stats.connected += 1;
                self.connections.opened(index);
                let slot = self.connections.slot_mut(index);
                slot.phase = Phase::Open;
                slot.announced = true;
                self.connections.mark_dirty(index);
                let id = self.connections.id(index);
                self.handler.connected(self.connections, id, Ok(()));
            }
            Err(errno) => self.connections.connect_failed(index, errno),
        }
    }

    /// Handles `count` bytes (more than 0) that arrived in the inbox.
    pub(crate) fn received(&mut self, index: u32, count: usize) {
        store(self.connections, self.inboxes, index, count);
        self.offer_new(index);
    }

    /// Offers bytes that were stored in this poll.
    pub fn offer_new(&mut self, index: u32) {
        let slot = self.connections.slot(index);
        match slot.phase {
            Phase::Open if slot.paused || slot.due.offer => {}
            Phase::Open => self.offer(index),
            _ => self.inboxes.clear(index),
        }
        self.connections.mark_dirty(index);
    }

    /// Handles that the peer shut down its side.
    pub fn peer_finished(&mut self, index: u32) {
        let slot = self.connections.slot_mut(index);
        slot.peer_finished = true;
        let is_held = slot.phase == Phase::Open && slot.held;
        self.connections.mark_dirty(index);
        if is_held {
            let id = self.connections.id(index);
            self.handler.hung_up(self.connections, id);
        }
        self.report_finish(index);
    }

    /// Handles a permanent error in sending or receiving.
    pub fn failed(&mut self, index: u32, errno: i32) {
        match self.connections.phase(index) {
            Phase::Free | Phase::Aborting => self.connections.mark_dirty(index),
            _ => self.connections.abort(index, CloseReason::of_errno(errno)),
        }
    }

    /// Makes the calls that do not follow from a new event: resumed bytes, free buffer space, ended connections.
    /// Returns their number.
    #[inline]
    pub(crate) fn run_due(&mut self, spare: &mut Vec<u32>) -> usize {
        if self.connections.has_due() { self.run_all_due(spare) } else { 0 }
    }

    fn run_all_due(&mut self, spare: &mut Vec<u32>) -> usize {
        self.connections.take_due(spare);
        let count = spare.len();
        for index in spare.drain(..) {
            self.run_due_of(index);
        }
        count
    }

    fn run_due_of(&mut self, index: u32) {
        let slot = self.connections.slot_mut(index);
        let due = std::mem::take(&mut slot.due);
        if !slot.announced
            && let Some((listener, peer)) = self.connections.take_pending_accept(index)
        {
            self.announce(index, listener, peer);
            if !due.finished {
                self.connections.mark_dirty(index);
            }
        }
        if due.finished {
            return self.finish(index);
        }
        if due.offer && self.open_and_reading(index) {
            if self.inboxes.kept_bytes(index) > 0 {
                self.offer(index);
            }
            self.report_finish(index);
            self.connections.mark_dirty(index);
        }
        if due.sendable && self.connections.phase(index) == Phase::Open {
            let id = self.connections.id(index);
            self.handler.sendable(self.connections, id);
        }
    }

    fn open_and_reading(&self, index: u32) -> bool {
        let slot = self.connections.slot(index);
        slot.phase == Phase::Open && !slot.paused
    }

    /// Offers all kept bytes to the handler, once.
    fn offer(&mut self, index: u32) {
        let id = self.connections.id(index);
        let bytes = self.inboxes.offer(index);
        let consumed = self.handler.received(self.connections, id, bytes);
        self.inboxes.consume(index, consumed);
        if self.open_and_reading(index) && self.inboxes.tail_overflows(index) {
            self.connections.stats.tail_overflows += 1;
            self.connections.abort(index, CloseReason::TailOverflow);
        }
    }

    /// Reports once that the peer shut down its side, after all bytes before it were offered.
    fn report_finish(&mut self, index: u32) {
        let reading = self.open_and_reading(index);
        let slot = self.connections.slot_mut(index);
        if reading && slot.peer_finished && !slot.finish_reported && !slot.due.offer {
            slot.finish_reported = true;
            let id = self.connections.id(index);
            self.handler.peer_finished(self.connections, id);
        }
    }

    /// Frees the slot of an ended connection and notifies the handler.
    fn finish(&mut self, index: u32) {
        let id = self.connections.id(index);
        let slot = self.connections.slot(index);
        let announced = slot.announced;
        let error = slot.connect_error;
        let reason = slot.reason.unwrap_or(CloseReason::Local);
        self.connections.release(index);
        if announced {
            self.connections.stats.closed += 1;
            self.handler.closed(self.connections, id, reason);
        } else {
            self.handler.connected(self.connections, id, Err(error));
        }
    }
}
