//! Moves a driver's listeners and connections to another driver, usually in another process (decision 0102).
//!
//! Neither side may close, reset, read or write a live socket here, or call a handler. Callbacks that were due move
//! with their connections, so the handler's own state can be saved between any two polls.

use crate::connection::bypass_label::BypassLabel;
use crate::connection::close_reason::CloseReason;
use crate::connection::inbox::Inboxes;
use crate::connection::released::{Released, Stage};
use crate::connection::slot::Phase;
use crate::connections::Connections;
use crate::driver::Driver;
use crate::error::NetError;

/// A driver that can give up its sockets, and continue those of another driver.
pub trait Handover: Driver {
    /// One end of a connection.
    type Socket;
    /// A listening socket.
    type Listener;

    /// Ends all operations in flight and returns every socket. An outgoing connection that is not open yet fails.
    /// Afterwards the driver must be dropped or [`Handover::adopt`] before any other call.
    ///
    /// # Errors
    /// [`NetError::Release`]. The driver then continues with all its connections.
    fn release(&mut self) -> Result<Sockets<Self::Socket, Self::Listener>, NetError>;

    /// Continues released sockets **under their ids**, in a driver that has none. They are first used by the next poll
    /// or flush. Only their blocking mode is set now, which all processes that hold them share.
    ///
    /// # Errors
    /// [`NetError::Adopt`] if they exceed this driver's limits or are inconsistent. The driver must then be dropped.
    fn adopt(&mut self, sockets: Sockets<Self::Socket, Self::Listener>) -> Result<(), NetError>;
}

/// All that a driver has released. Dropping it closes the descriptors, which has no effect while another process holds
/// them.
#[derive(Debug)]
pub struct Sockets<S, L> {
    /// In the order of their ids.
    pub listeners: Vec<L>,
    /// In the order of their slots.
    pub connections: Vec<Released<S>>,
}

/// Empties every slot. No operation may be in flight. `reset` ends the sockets of connections that are being aborted.
pub(crate) fn release_all<S>(
    connections: &mut Connections,
    inboxes: &mut Inboxes,
    sockets: &mut [Option<S>],
    mut reset: impl FnMut(S),
) -> Vec<Released<S>> {
    let mut released = Vec::with_capacity(connections.live());
    for (index, socket) in (0..).zip(sockets) {
        let slot = connections.slot(index);
        assert!(!slot.lent, "a bypassed connection falls back first");
        let reason = slot.reason.unwrap_or(CloseReason::Local);
        let stage = match (slot.phase, connections.pending_accept(index)) {
            (Phase::Free, _) => continue,
            (Phase::Open, Some((listener, peer))) => Stage::Accepted(listener, peer),
            (Phase::Open, None) => Stage::Open,
            (Phase::Draining, _) => Stage::Draining(reason),
            (Phase::Lingering, _) => Stage::Lingering(reason),
            (Phase::Aborting, _) if slot.announced => Stage::Closed(reason),
            (Phase::Aborting | Phase::Connecting, _) => Stage::ConnectFailed,
        };
        if let Some(ended) = socket.take_if(|_| !stage.has_socket()) {
            reset(ended);
        }
        let mut unread = Vec::new();
        let mut unsent = Vec::new();
        if stage == Stage::Open {
            unread = inboxes.offer(index).to_vec();
        }
        if slot.wants_send() {
            unsent = connections.out_bytes(index, 0, slot.out.length()).concat();
        }
        inboxes.clear(index);
        released.push(Released {
            id: connections.id(index),
            socket: socket.take(),
            stage,
            unread,
            unsent,
            paused: slot.paused,
            held: slot.held,
            wants_sendable: slot.wants_sendable || slot.due.sendable,
            peer_finished: slot.peer_finished,
            finish_reported: slot.finish_reported,
            bypass_label: match slot.bypass_label {
                Some(BypassLabel::Session(session)) => Some(session),
                Some(BypassLabel::Link(_)) | None => None,
            },
        });
    }
    connections.vacate_all();
    released
}

/// Fills the slots. [`Sockets::check`] must have passed.
pub(crate) fn adopt_all<S>(
    connections: &mut Connections,
    inboxes: &mut Inboxes,
    sockets: &mut [Option<S>],
    released: Vec<Released<S>>,
) {
    connections.occupy_all(&released);
    for connection in released {
        let index = connection.id.slot();
        inboxes.fill(index, &connection.unread);
        sockets[index as usize] = connection.socket;
    }
}

impl<S, L> Sockets<S, L> {
    /// Checks that a driver with these `connections` and this number of listeners can adopt them.
    pub(crate) fn check(&self, connections: &Connections, listeners: usize) -> Result<(), NetError> {
        assert!(connections.live() == 0 && listeners == 0, "only a driver without sockets adopts");
        let limits = connections.limits();
        let fits = |what: &str, needed: usize, limit: u32| {
            if needed <= limit as usize {
                return Ok(());
            }
            Err(NetError::Adopt(format!(
                "they need {what} of at least {needed}, but it is {limit}; raise it, or restart instead"
            )))
        };
        fits("listeners_max", self.listeners.len(), limits.listeners_max)?;
        let inbox_bytes = limits.receive_tail_max + limits.receive_budget_bytes;
        let mut previous = None;
        for connection in &self.connections {
            let Released { id, stage, unread, unsent, .. } = connection;
            fits("connections_max", id.slot() as usize + 1, limits.connections_max)?;
            fits("send_buffer_bytes", unsent.len(), limits.send_buffer_bytes)?;
            fits("a receive buffer", unread.len(), inbox_bytes)?;
            let is_consistent = previous.replace(id.slot()) < Some(id.slot())
                && id.generation() > 0
                && connection.socket.is_some() == stage.has_socket()
                && (unread.is_empty() || *stage == Stage::Open)
                && (unsent.is_empty() || matches!(stage, Stage::Open | Stage::Draining(_)));
            if !is_consistent {
                let slot = id.slot();
                return Err(NetError::Adopt(format!("the state of slot {slot} is inconsistent")));
            }
        }
        Ok(())
    }
}
