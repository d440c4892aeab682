//! The requests that a node holds for the leader. `forward` moves them through their stages.

use crate::admin::response::error;
use lockstep_admin_api::protocol::{Problem, ProblemCode, Request};
use lockstep_raft::NodeId;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// For this long, the wait is polled at short intervals, during which the admin socket is not served.
pub(super) const APPLY_POLL_NS: u64 = 50_000_000;

/// An authorised request.
#[derive(Debug)]
pub struct Call {
    /// The payload of the request frame, which is forwarded unchanged.
    pub content: Vec<u8>,
    /// An error: this release cannot parse the request, but the leader's may.
    pub request: Result<Request, (u64, Problem)>,
    pub identity: String,
}

impl Call {
    pub(crate) fn error(&self, code: ProblemCode, what: impl Into<String>) -> Vec<u8> {
        let id = self.request.as_ref().map_or_else(|(id, _)| *id, |it| it.id);
        error(id, Problem::new(code, what))
    }
}

/// Receives the payload of a response frame. Dropping it cancels a request that was not sent yet.
#[derive(Debug, Default)]
pub struct Ticket(pub(crate) Arc<Mutex<Option<Vec<u8>>>>);

impl Ticket {
    pub(crate) fn slot(&self) -> MutexGuard<'_, Option<Vec<u8>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn take(&self) -> Option<Vec<u8>> {
        self.slot().take()
    }
}

#[derive(Debug)]
pub(crate) enum Stage {
    /// No node has the request. It is sent to the leader at `due_ns`, or as soon as there is one.
    Unsent {
        due_ns: u64,
    },
    Sent {
        leader: NodeId,
        number: u64,
    },
    /// The response is held until this node has applied batch `index`, so that the operator's next query sees the
    /// change.
    Applying {
        response: Vec<u8>,
        index: u64,
        since_ns: u64,
    },
    Done(Vec<u8>),
}

#[derive(Debug)]
pub(crate) struct Pending {
    pub(crate) call: Call,
    pub(crate) ticket: Ticket,
    pub(crate) received_ns: u64,
    pub(crate) stage: Stage,
}

/// The requests that this node has accepted for the leader.
#[derive(Debug, Default)]
pub struct Forwarder {
    pub(crate) pending: Vec<Pending>,
    pub(crate) last_number: u64,
}

impl Forwarder {
    /// Whether a response is about to become ready without a wake-up.
    pub fn needs_polling(&self, now_ns: u64) -> bool {
        let is_recent =
            |it: &Pending| matches!(it.stage, Stage::Applying { since_ns, .. } if now_ns < since_ns + APPLY_POLL_NS);
        self.pending.iter().any(is_recent)
    }

    /// Moves the request with this number to its next stage, unless it has ended.
    pub(crate) fn advance(&mut self, from: Option<NodeId>, wanted: u64, next: Stage) {
        let is_it = |it: &&mut Pending| matches!(it.stage, Stage::Sent { leader, number } if number == wanted && from.is_none_or(|from| from == leader));
        if let Some(pending) = self.pending.iter_mut().find(is_it) {
            pending.stage = next;
        }
    }

    pub(crate) fn handle_disconnected(&mut self, peer: NodeId) {
        for pending in &mut self.pending {
            if matches!(pending.stage, Stage::Sent { leader, .. } if leader == peer) {
                let what = format!(
                    "the command was forwarded to the leader, node {peer}, and the connection was lost before it responded"
                );
                pending.stage = Stage::Done(pending.call.error(ProblemCode::TimedOut, what));
            }
        }
    }
}
