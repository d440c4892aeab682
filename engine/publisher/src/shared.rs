//! What the agents `publisher`, `feed_server` and `snapshot` share besides the store.
//!
//! None of them waits for another: a lock here is held only to move a value.

use lockstep_config::AgentName;
use lockstep_net::Waker;
use lockstep_pipeline::status::Status;
use lockstep_wire::soup::{FRAME_HEADER_LENGTH, encode_sequenced_header};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// One for each node, in an `Arc`. The default has no wakers and no node, for tests.
#[derive(Debug, Default)]
pub struct Shared {
    server: Option<Waker>,
    status: Option<Arc<Status>>,
    live_until_ns: AtomicU64,
    snapshots: [SnapshotSlot; SnapshotKind::ALL.len()],
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SnapshotKind {
    Glimpse,
    ReferenceData,
}

impl SnapshotKind {
    pub const ALL: [Self; 2] = [Self::Glimpse, Self::ReferenceData];
}

/// A request for a snapshot. A snapshot built for a ticket also serves all earlier tickets of its kind.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Ticket {
    pub kind: SnapshotKind,
    pub number: u64,
    /// The snapshot must include this batch: the last one that the engine had applied at the request.
    pub index: u64,
}

/// The messages of one GLIMPSE or reference data snapshot, as SoupBinTCP Sequenced Data packets.
#[derive(Debug)]
pub struct Snapshot {
    session: [u8; 10],
    /// The last batch that it includes.
    index: u64,
    packets: Vec<u8>,
}

#[derive(Debug, Default)]
struct SnapshotSlot {
    requested: AtomicU64,
    /// [`Ticket::index`]. It is stored before `requested`, and only grows.
    index: AtomicU64,
    delivered: AtomicU64,
    result: Mutex<Option<(Ticket, Snapshot)>>,
}

impl Shared {
    pub fn new(status: Arc<Status>) -> Self {
        Self { server: status.wakers.of(AgentName::FeedServer), status: Some(status), ..Self::default() }
    }

    /// Records whether the feed has receivers. A change wakes the publisher and consensus. The server calls it in each
    /// duty cycle.
    pub fn set_receivers(&self, has_receivers: bool) {
        if let Some(status) = &self.status
            && status.feed.has_receivers() != has_receivers
        {
            status.feed.set_receivers(has_receivers);
            status.wakers.wake(AgentName::Publisher);
            status.wakers.wake(AgentName::Consensus);
        }
    }

    pub fn has_receivers(&self) -> bool {
        self.status.as_ref().is_some_and(|status| status.feed.has_receivers())
    }

    pub fn status(&self) -> Option<&Status> {
        self.status.as_deref()
    }

    /// Whether the node has a leader and the publisher has caught up. False at the start.
    pub fn is_live(&self, now_ns: u64) -> bool {
        now_ns < self.live_until_ns.load(Ordering::Acquire)
    }

    /// Called by the publisher in each duty cycle; 0 = not live. It is a lease, so that a publisher that hangs does not
    /// look alive. Wakes the server if it begins or is revoked.
    pub fn set_live_until(&self, until_ns: u64) {
        let before_ns = self.live_until_ns.swap(until_ns, Ordering::AcqRel);
        if (before_ns == 0) != (until_ns == 0) {
            self.wake_server();
        }
    }

    /// Called after messages have become visible in the store.
    pub fn wake_server(&self) {
        if let Some(waker) = &self.server {
            waker.wake();
        }
    }

    /// Called by the server. The snapshot for the returned ticket is built after this call.
    pub fn request_snapshot(&self, kind: SnapshotKind) -> Ticket {
        let slot = &self.snapshots[kind as usize];
        let index = self.status.as_ref().map_or(0, |status| status.applied_index().0);
        slot.index.store(index, Ordering::Relaxed);
        Ticket { kind, number: slot.requested.fetch_add(1, Ordering::AcqRel) + 1, index }
    }

    /// Called by the builder: the newest ticket, unless it has been served or the server has yet to take a snapshot.
    pub fn requested_snapshot(&self, kind: SnapshotKind) -> Option<Ticket> {
        let slot = &self.snapshots[kind as usize];
        let number = slot.requested.load(Ordering::Acquire);
        let is_due = number > slot.delivered.load(Ordering::Relaxed) && slot.lock().is_none();
        is_due.then(|| Ticket { kind, number, index: slot.index.load(Ordering::Relaxed) })
    }

    /// Called by the builder after a build.
    pub fn deliver_snapshot(&self, ticket: Ticket, snapshot: Snapshot) {
        let slot = &self.snapshots[ticket.kind as usize];
        slot.delivered.store(ticket.number, Ordering::Relaxed);
        *slot.lock() = Some((ticket, snapshot));
        self.wake_server();
    }

    /// Called by the server. The builder's state can be ahead of the publisher's, and a snapshot must not reveal what
    /// the feed has not published.
    pub fn take_snapshot(&self, kind: SnapshotKind) -> Option<(Ticket, Snapshot)> {
        let published = self.status.as_ref().map_or(u64::MAX, |status| status.feed.index());
        self.snapshots[kind as usize].lock().take_if(|(_, snapshot)| snapshot.index <= published)
    }
}

impl SnapshotSlot {
    fn lock(&self) -> MutexGuard<'_, Option<(Ticket, Snapshot)>> {
        self.result.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Snapshot {
    /// An empty snapshot of the trading session `session`, after batch `index`.
    pub fn new(session: [u8; 10], index: u64) -> Self {
        Self { session, index, packets: Vec::new() }
    }

    pub fn push(&mut self, message: &[u8]) {
        let mut header = [0; FRAME_HEADER_LENGTH];
        encode_sequenced_header(message.len(), &mut header);
        self.packets.extend_from_slice(&header);
        self.packets.extend_from_slice(message);
    }

    pub fn session(&self) -> &[u8; 10] {
        &self.session
    }

    pub fn packets(&self) -> &[u8] {
        &self.packets
    }
}
