//! One connection's state, the same for every driver.

use std::io;
use std::time::Duration;

use crate::connection::close_reason::CloseReason;
use crate::connection::outbound::OutPosition;

/// The phases in the life of a connection. A slot moves only downwards in this list, and from the last phase to the
/// first.
#[derive(Copy, Clone, Eq, PartialEq, Debug)]
pub enum Phase {
    /// Not in use.
    Free,
    /// An outgoing connection which is not open yet.
    Connecting,
    /// In use.
    Open,
    /// Closing gracefully: queued bytes are still sent, received bytes are discarded.
    Draining,
    /// Our side is shut down. Received bytes are discarded until the peer shuts down its side.
    Lingering,
    /// Ending now. Only waits until the kernel does not use the slot's memory any more.
    Aborting,
}

/// The callbacks that the next poll must make.
#[derive(Copy, Clone, Default, Debug)]
pub(crate) struct Due {
    pub(crate) offer: bool,
    pub(crate) sendable: bool,
    pub(crate) finished: bool,
}

/// Invariant: a slot is in the free list iff it is `Free`, and in the closing list iff `closes_by` is set.
#[derive(Debug)]
pub(crate) struct Slot {
    pub(crate) generation: u32,
    pub(crate) phase: Phase,
    pub(crate) out: OutPosition,
    pub(crate) paused: bool,
    /// True if it is paused, but bytes that fit into the inbox are still received, so that the peer's FIN is detected.
    pub(crate) held: bool,
    /// True after a short send. The handler must get `sendable` when space is free.
    pub(crate) wants_sendable: bool,
    /// True if the peer has shut down its side, so that no more bytes come.
    pub(crate) peer_finished: bool,
    /// True if the handler was notified of the peer's FIN.
    pub(crate) finish_reported: bool,
    /// True if the handler was notified of this connection, so that it must get a `closed`.
    pub(crate) announced: bool,
    /// True if it is in the queue for the next flush.
    pub(crate) is_dirty: bool,
    pub(crate) due: Due,
    /// True if it is in the queue of the next poll.
    pub(crate) due_queued: bool,
    pub(crate) reason: Option<CloseReason>,
    /// Why an outgoing connection could not be made.
    pub(crate) connect_error: io::ErrorKind,
    /// True if user space serves the connection or is about to take it. The driver then does not use its socket.
    pub(crate) lent: bool,
    /// Set if the connection is eligible for kernel bypass. A session also is in a driver that adopts it.
    pub(crate) bypass_label: Option<super::bypass_label::BypassLabel>,
    pub(crate) closes_by: Option<Duration>,
    pub(crate) closing_previous: u32,
    pub(crate) closing_next: u32,
}

pub(crate) const NONE: u32 = u32::MAX;

impl Slot {
    pub(crate) fn new() -> Self {
        Self {
            generation: 1,
            phase: Phase::Free,
            out: OutPosition::default(),
            paused: false,
            held: false,
            wants_sendable: false,
            peer_finished: false,
            finish_reported: false,
            announced: false,
            is_dirty: false,
            due: Due::default(),
            due_queued: false,
            reason: None,
            connect_error: io::ErrorKind::ConnectionAborted,
            lent: false,
            bypass_label: None,
            closes_by: None,
            closing_previous: NONE,
            closing_next: NONE,
        }
    }

    /// Uses the free slot for a new connection.
    pub(crate) fn occupy(&mut self, phase: Phase, announced: bool) {
        debug_assert!(self.phase == Phase::Free);
        self.phase = phase;
        self.out = OutPosition::default();
        self.paused = false;
        self.held = false;
        self.wants_sendable = false;
        self.peer_finished = false;
        self.finish_reported = false;
        self.announced = announced;
        self.reason = None;
        self.bypass_label = None;
        self.connect_error = io::ErrorKind::ConnectionAborted;
    }

    /// Returns whether received bytes are discarded.
    pub(crate) fn discards(&self) -> bool {
        matches!(self.phase, Phase::Draining | Phase::Lingering)
    }

    /// Returns whether a receive should be started.
    pub(crate) fn wants_bytes(&self) -> bool {
        let reads = !self.paused || self.held;
        let open = self.phase == Phase::Open && reads && !self.due.offer;
        !self.peer_finished && !self.lent && (open || self.discards())
    }

    /// Returns whether there are bytes to send.
    pub(crate) fn wants_send(&self) -> bool {
        self.out.length() > 0 && !self.lent && matches!(self.phase, Phase::Open | Phase::Draining)
    }
}
