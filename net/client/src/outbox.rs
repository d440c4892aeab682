//! Unacknowledged requests, which are in doubt when a connection is lost.
//!
//! The venue responds to a session's requests in order, so a response also acknowledges all earlier
//! requests: OUCH silently ignores redundant cancels, and replaces of ended orders. After a
//! reconnect, the client first receives all messages that it missed. Requests that remain after
//! that were either ignored or never processed, so they can be resent unchanged. Resending any
//! earlier is not safe (`docs/reference/wire-protocol.md`, "Resending requests").

use lockstep_wire::ouch::{Inbound, Outbound};
use std::collections::VecDeque;
use thiserror::Error;

/// Maximum length of a stored request. Everything that [`request`](crate::request) writes fits.
pub const MESSAGE_LENGTH_MAX: usize = crate::request::SPEND_LENGTH;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Enter,
    /// A new order whose response may have been among messages that the client has skipped.
    EnterBeforeGap,
    Replace {
        original: u32,
    },
    Cancel,
    Query,
}

#[derive(Clone, Copy, Debug)]
struct Pending {
    kind: Kind,
    user_ref: u32,
    length: u8,
    message: [u8; MESSAGE_LENGTH_MAX],
}

impl Pending {
    fn bytes(&self) -> &[u8] {
        &self.message[..usize::from(self.length)]
    }
}

/// Why a request cannot be stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum OutboxError {
    /// The outbox has reached its capacity.
    #[error("{requests_max} requests are unanswered; wait for responses")]
    Full {
        /// The capacity in requests.
        requests_max: usize,
    },
    /// The request is malformed, too long, or of an unsupported type.
    #[error("only plain O, U, X and Q requests of at most {MESSAGE_LENGTH_MAX} bytes can be resent")]
    Kind,
}

/// The unacknowledged requests of one session, oldest first.
#[derive(Debug)]
pub struct Outbox {
    pending: VecDeque<Pending>,
    requests_max: usize,
    /// Number of requests that the venue silently ignored.
    ignored: u64,
    lost_order: Option<u32>,
}

impl Outbox {
    /// Creates an empty outbox for up to `requests_max` requests.
    pub fn new(requests_max: usize) -> Self {
        Self { pending: VecDeque::with_capacity(requests_max.min(1 << 16)), requests_max, ignored: 0, lost_order: None }
    }

    /// Number of unacknowledged requests.
    pub fn len(&self) -> usize {
        self.pending.len()
    }

    /// Returns whether every request has been acknowledged.
    pub fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Number of requests that were acknowledged by the response to a later one.
    pub fn ignored_count(&self) -> u64 {
        self.ignored
    }

    /// The UserRefNum of the first new order that got no response although a later order did. OUCH
    /// responds to every new order, so the venue has lost it.
    pub fn lost_order(&self) -> Option<u32> {
        self.lost_order
    }

    /// Whether the oldest request is an account query.
    pub fn begins_with_query(&self) -> bool {
        let first = self.pending.front();
        first.is_some_and(|pending| pending.kind == Kind::Query)
    }

    /// Call this when messages were skipped. A new order that then gets no response is not lost:
    /// the venue may have responded already, and ignores it when it is resent.
    pub fn handle_gap(&mut self) {
        for pending in self.pending.iter_mut().filter(|it| it.kind == Kind::Enter) {
            pending.kind = Kind::EnterBeforeGap;
        }
    }

    /// Stores a request that is about to be sent.
    pub fn push(&mut self, message: &[u8]) -> Result<(), OutboxError> {
        if self.pending.len() >= self.requests_max {
            let requests_max = self.requests_max;
            return Err(OutboxError::Full { requests_max });
        }
        if message.len() > MESSAGE_LENGTH_MAX {
            return Err(OutboxError::Kind);
        }
        let (kind, user_ref) = match Inbound::parse(message) {
            Ok(Inbound::EnterOrder(order)) => (Kind::Enter, order.user_ref_num()),
            Ok(Inbound::ReplaceOrder(replace)) => {
                let original = replace.original_user_ref_num();
                (Kind::Replace { original }, replace.user_ref_num())
            }
            Ok(Inbound::CancelOrder(cancel)) => (Kind::Cancel, cancel.user_ref_num()),
            Ok(Inbound::AccountQuery(_)) => (Kind::Query, 0),
            _ => return Err(OutboxError::Kind),
        };
        let mut kept = [0; MESSAGE_LENGTH_MAX];
        kept[..message.len()].copy_from_slice(message);
        self.pending.push_back(Pending { kind, user_ref, length: message.len() as u8, message: kept });
        Ok(())
    }

    /// Removes the request that the response belongs to, and all earlier ones.
    pub fn handle_response(&mut self, response: &Outbound<'_>) {
        let Some(acknowledges) = Acknowledges::of(response) else {
            return;
        };
        if let Some(at) = self.pending.iter().position(|pending| acknowledges.matches(pending)) {
            self.ignored += at as u64;
            if let Acknowledges::Number(_) = acknowledges {
                let mut passed = self.pending.range(..at);
                let lost = passed.find(|pending| pending.kind == Kind::Enter);
                self.lost_order = self.lost_order.or(lost.map(|order| order.user_ref));
            }
            self.pending.drain(..=at);
        }
    }

    /// The unacknowledged requests as they were sent, oldest first.
    pub fn in_doubt(&self) -> impl Iterator<Item = &[u8]> {
        self.pending.iter().map(Pending::bytes)
    }

    /// The request at position `at`, counted from the oldest.
    pub fn get(&self, at: usize) -> Option<&[u8]> {
        self.pending.get(at).map(Pending::bytes)
    }
}

/// Identifies the request that a response belongs to.
enum Acknowledges {
    Number(u32),
    CancelOf(u32),
    Query,
}

impl Acknowledges {
    fn of(response: &Outbound<'_>) -> Option<Self> {
        Some(match response {
            Outbound::Accepted(accepted) => Self::Number(accepted.user_ref_num()),
            Outbound::Rejected(rejected) => Self::Number(rejected.user_ref_num()),
            Outbound::Replaced(replaced) => Self::Number(replaced.user_ref_num()),
            // Reason `U` is the response to a cancel, or to a replace with invalid new values.
            Outbound::Canceled(canceled) if canceled.reason() == b'U' => Self::CancelOf(canceled.user_ref_num()),
            Outbound::AccountQueryResponse(_) => Self::Query,
            _ => return None,
        })
    }

    fn matches(&self, pending: &Pending) -> bool {
        match (self, pending.kind) {
            (Self::Number(number), Kind::Enter | Kind::EnterBeforeGap | Kind::Replace { .. }) => {
                pending.user_ref == *number
            }
            (Self::CancelOf(number), Kind::Cancel) => pending.user_ref == *number,
            (Self::CancelOf(number), Kind::Replace { original }) => original == *number,
            (Self::Query, Kind::Query) => true,
            _ => false,
        }
    }
}

#[cfg(test)]
#[path = "outbox_tests.rs"]
mod tests;
