//! The changes of slots that only a handover makes (`crate::handover`).

use std::net::SocketAddr;

use super::Connections;
use crate::connection::close_reason::CloseReason;
use crate::connection::id::ListenerId;
use crate::connection::released::{Released, Stage};
use crate::connection::slot::{Due, Phase};

impl Connections {
    /// Takes a slot for a connection that was accepted outside of a poll. The next delivery announces it.
    pub(crate) fn admit_unannounced(&mut self, listener: ListenerId, peer: SocketAddr) -> Option<u32> {
        let index = self.admit(Phase::Open)?;
        self.defer_accept(index, listener, peer);
        Some(index)
    }

    fn defer_accept(&mut self, index: u32, listener: ListenerId, peer: SocketAddr) {
        self.slot_mut(index).announced = false;
        self.unannounced.push((index, listener, peer));
        self.offer_later(index);
    }

    /// The arguments of the `accepted` that is due for this slot.
    pub(crate) fn pending_accept(&self, index: u32) -> Option<(ListenerId, SocketAddr)> {
        let found = self.unannounced.iter().find(|pending| pending.0 == index);
        found.map(|&(_, listener, peer)| (listener, peer))
    }

    /// Like `pending_accept`, and counts the connection as announced.
    pub(crate) fn take_pending_accept(&mut self, index: u32) -> Option<(ListenerId, SocketAddr)> {
        let pending = self.pending_accept(index)?;
        self.unannounced.retain(|pending| pending.0 != index);
        self.slot_mut(index).announced = true;
        Some(pending)
    }

    /// Makes the next delivery offer the kept bytes. For a paused connection, `resume` does that.
    pub(crate) fn offer_later(&mut self, index: u32) {
        if !self.slot(index).paused {
            self.slot_mut(index).due.offer = true;
            self.enqueue_due(index);
        }
    }

    /// Frees every slot without a callback. The ids stay valid for the driver that adopts them.
    pub(crate) fn vacate_all(&mut self) {
        for index in 0..self.slots.len() as u32 {
            self.closing.remove(&mut self.slots, index);
            let slot = self.slot_mut(index);
            if slot.phase != Phase::Free {
                slot.phase = Phase::Free;
                slot.due = Due::default();
                self.free.push(index);
            }
        }
        self.unannounced.clear();
        self.lent.eligible.clear();
    }

    /// Gives each connection its old slot and generation.
    pub(crate) fn occupy_all<S>(&mut self, released: &[Released<S>]) {
        for connection in released {
            self.occupy(connection);
        }
        let slots = &self.slots;
        self.free.retain(|&index| slots[index as usize].phase == Phase::Free);
    }

    fn occupy<S>(&mut self, connection: &Released<S>) {
        let id = connection.id;
        let index = connection.id.slot();
        let slot = self.slot_mut(index);
        slot.occupy(Phase::Open, connection.stage != Stage::ConnectFailed);
        slot.generation = id.generation();
        slot.paused = connection.paused;
        slot.held = connection.held;
        slot.peer_finished = connection.peer_finished;
        slot.finish_reported = connection.finish_reported;
        let queued = self.send(id, &connection.unsent);
        assert_eq!(queued, connection.unsent.len(), "the limits were checked");
        match connection.stage {
            Stage::Accepted(listener, peer) => self.defer_accept(index, listener, peer),
            Stage::Open => self.continue_open(connection),
            Stage::Draining(reason) => self.continue_closing(index, Phase::Draining, reason),
            Stage::Lingering(reason) => self.continue_closing(index, Phase::Lingering, reason),
            Stage::Closed(reason) => {
                self.slot_mut(index).reason = Some(reason);
                return self.finish(index);
            }
            Stage::ConnectFailed => return self.finish(index),
        }
        self.mark_dirty(index);
    }

    fn continue_open<S>(&mut self, connection: &Released<S>) {
        let index = connection.id.slot();
        self.offer_later(index);
        self.opened(index);
        if let Some(session) = connection.bypass_label {
            self.allow_bypass(connection.id, super::BypassLabel::Session(session));
        }
        if connection.wants_sendable && connection.unsent.len() <= self.out.piece_bytes() / 2 {
            self.slot_mut(index).due.sendable = true;
            self.enqueue_due(index);
        } else {
            self.slot_mut(index).wants_sendable = connection.wants_sendable;
        }
    }

    fn continue_closing(&mut self, index: u32, phase: Phase, reason: CloseReason) {
        let slot = self.slot_mut(index);
        slot.phase = phase;
        slot.reason = Some(reason);
        let by = self.clock.now() + self.limits.close_wait_max;
        self.closing.push(&mut self.slots, index, by);
    }
}
