//! Unacknowledged requests, which are in doubt when a connection is lost.
//!
//! The venue responds to a session's requests in order, so a response also acknowledges all earlier
//! requests: OUCH silently ignores redundant cancels, and replaces of ended orders. After a
//! reconnect, the client first receives all messages that it missed. Requests that remain after
//! that were either ignored or never processed, so they can be resent unchanged. Resending any
//! earlier is not safe (`docs/reference/wire-protocol.md`, "Resending requests").

use crate::orders::{Change, OrderId};
use crate::request::{SPEND_LENGTH, encode_cancel};
use lockstep_record::event::{CancelReason, is_after};
use lockstep_record::{ClientOrderId, Quantity};
use lockstep_wire::ouch::{Inbound, OptionTag, Outbound};
use std::collections::VecDeque;
use thiserror::Error;

/// Maximum length of a stored request: one of [`request`](crate::request), with Firm, Scale and LongClOrdID.
pub const MESSAGE_LENGTH_MAX: usize = SPEND_LENGTH + (2 + 4) + (2 + 2) + (2 + ClientOrderId::LENGTH_MAX);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Enter,
    Replace { original: u32 },
    Cancel,
    Query,
}

#[derive(Clone, Copy, Debug)]
struct Pending {
    kind: Kind,
    user_ref: u32,
    /// The request's response may have been among messages that the client has skipped.
    is_before_gap: bool,
    /// The request replaces an order that was not executed.
    is_orphan: bool,
    /// When the request was first sent, in ns.
    sent_ns: u64,
    length: u8,
    message: [u8; MESSAGE_LENGTH_MAX],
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

/// The venue has answered another request with the number of one in the outbox. Later changes of that number are about
/// the other order.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error(
    "the answer for UserRefNum {user_ref} differs from the request, which was not executed: another login of this user \
     has taken the number. Give each program its own user"
)]
pub struct AnswerDiffers {
    /// The number of the request.
    pub user_ref: u32,
}

/// The unacknowledged requests of one session, oldest first.
#[derive(Debug)]
pub struct Outbox {
    pending: VecDeque<Pending>,
    requests_max: usize,
    /// Number of requests that the venue silently ignored.
    ignored: u64,
    lost_order: Option<u32>,
    /// What became of requests that left without an answer. The user has not been told yet.
    outcomes: VecDeque<Change>,
}

impl Outbox {
    /// Creates an empty outbox for up to `requests_max` requests.
    pub fn new(requests_max: usize) -> Self {
        let pending = VecDeque::with_capacity(requests_max.min(1 << 16));
        Self { pending, requests_max, ignored: 0, lost_order: None, outcomes: VecDeque::new() }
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

    /// Whether an order or replace has this number or a higher one.
    pub(crate) fn has_number_from(&self, user_ref: u32) -> bool {
        self.pending.iter().any(|pending| pending.has_number() && pending.user_ref >= user_ref)
    }

    /// Call this when messages were skipped. A new order that then gets no response is not lost:
    /// the venue may have responded already, and ignores it when it is resent.
    pub fn handle_gap(&mut self) {
        self.pending.iter_mut().for_each(|pending| pending.is_before_gap = true);
    }

    /// Stores a request that is about to be sent.
    pub fn push(&mut self, message: &[u8], now_ns: u64) -> Result<(), OutboxError> {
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
        self.pending.push_back(Pending {
            kind,
            user_ref,
            is_before_gap: false,
            is_orphan: false,
            sent_ns: now_ns,
            length: message.len() as u8,
            message: kept,
        });
        Ok(())
    }

    /// Removes the request that a response belongs to, and all earlier ones.
    ///
    /// A message that `is_replayed` may answer another connection of the user. Only the answer to an order can be
    /// compared with its request, so any other then proves nothing about earlier requests.
    pub fn handle_response(&mut self, response: &Outbound<'_>, is_replayed: bool) -> Result<(), AnswerDiffers> {
        let Some(acknowledges) = Acknowledges::of(response) else {
            return Ok(());
        };
        let Some(at) = self.pending.iter().position(|pending| acknowledges.matches(pending)) else {
            return Ok(());
        };
        match acknowledges {
            Acknowledges::Number(user_ref) if !self.pending[at].is_answered_by(response) => {
                self.retract(at);
                return Err(AnswerDiffers { user_ref });
            }
            Acknowledges::CancelOf(_) if is_replayed => _ = self.pending.remove(at),
            Acknowledges::Query if is_replayed && at != 0 => {}
            _ => self.acknowledge_through(at),
        }
        Ok(())
    }

    /// Handles a replayed Canceled that leaves a part of the order. Another login may have caused it, so it answers
    /// only a cancel that also leaves a part.
    pub(crate) fn handle_replayed_reduction(&mut self, user_ref: u32) {
        let is_reduction = |pending: &Pending| match Inbound::parse(pending.bytes()) {
            Ok(Inbound::CancelOrder(cancel)) => cancel.user_ref_num() == user_ref && cancel.quantity() != 0,
            _ => false,
        };
        if let Some(at) = self.pending.iter().position(is_reduction) {
            self.pending.remove(at);
        }
    }

    fn acknowledge_through(&mut self, at: usize) {
        self.ignored += at as u64;
        let is_numbered = self.pending[at].has_number();
        for passed in self.pending.drain(..at).filter(|pending| pending.kind == Kind::Enter) {
            if is_numbered && !passed.is_before_gap {
                self.lost_order.get_or_insert(passed.user_ref);
            }
            self.outcomes.push_back(Change::Unknown { id: OrderId::new(passed.user_ref) });
        }
        self.pending.pop_front();
    }

    /// Removes the request at `at` if it is an order or replace that must not be sent again, and returns whether it
    /// did. Call it only after all missed messages. `next_user_ref` is the venue's next number at that point.
    pub(crate) fn drop_if_obsolete(&mut self, at: usize, next_user_ref: u32, sent_ns_min: u64) -> bool {
        let Some(pending) = self.pending.get(at) else { return false };
        if !pending.has_number() {
            return false;
        }
        let id = OrderId::new(pending.user_ref);
        let is_used = next_user_ref == 0 || next_user_ref > id.user_ref || is_after(next_user_ref, id.user_ref);
        if is_used && pending.is_before_gap {
            self.pending.remove(at);
            self.outcomes.push_back(Change::Unknown { id });
        } else if is_used || pending.is_orphan || pending.sent_ns < sent_ns_min {
            self.retract(at);
            self.outcomes.push_back(Change::NotExecuted { id });
        } else {
            return false;
        }
        true
    }

    /// Removes an order or replace that was not executed. Its number may belong to another order, so no later request
    /// may name it. A cancel of a replacement applies to its original instead.
    fn retract(&mut self, at: usize) {
        let retracted = self.pending.remove(at).expect("the caller has found it");
        // No order has the number 0, so the venue ignores such a cancel.
        let original = if let Kind::Replace { original } = retracted.kind { original } else { 0 };
        for later in self.pending.range_mut(at..) {
            match (later.kind, Inbound::parse(later.bytes())) {
                (Kind::Cancel, Ok(Inbound::CancelOrder(cancel))) if later.user_ref == retracted.user_ref => {
                    let total = cancel.quantity();
                    later.user_ref = original;
                    later.length = encode_cancel(original, Quantity(total), &mut later.message) as u8;
                }
                (Kind::Replace { original: named }, _) if named == retracted.user_ref => {
                    later.kind = Kind::Replace { original };
                    later.is_orphan = true;
                }
                _ => {}
            }
        }
    }

    /// Empties the outbox, because the trading day of its requests has ended.
    pub(crate) fn abandon(&mut self) {
        let about_orders = self.pending.drain(..).filter(|pending| pending.user_ref != 0);
        self.outcomes.extend(about_orders.map(|pending| Change::Unknown { id: OrderId::new(pending.user_ref) }));
    }

    /// The next [`Change::NotExecuted`] or [`Change::Unknown`].
    pub(crate) fn take_outcome(&mut self) -> Option<Change> {
        self.outcomes.pop_front()
    }

    /// The unacknowledged requests as they are resent, oldest first.
    pub fn in_doubt(&self) -> impl Iterator<Item = &[u8]> {
        self.pending.iter().map(Pending::bytes)
    }

    /// The request at position `at`, counted from the oldest.
    pub fn get(&self, at: usize) -> Option<&[u8]> {
        self.pending.get(at).map(Pending::bytes)
    }
}

impl Pending {
    fn bytes(&self) -> &[u8] {
        &self.message[..usize::from(self.length)]
    }

    /// Whether the request consumes a UserRefNum.
    fn has_number(&self) -> bool {
        matches!(self.kind, Kind::Enter | Kind::Replace { .. })
    }

    /// Whether a response with this request's number also has its terms.
    fn is_answered_by(&self, response: &Outbound<'_>) -> bool {
        match (Inbound::parse(self.bytes()), response) {
            (Ok(Inbound::EnterOrder(sent)), Outbound::Accepted(it)) => {
                // The venue derives the quantity of an order for an amount of money.
                let is_by_amount = sent.appendage().find(OptionTag::CASH_ORDER_QUANTITY).is_some();
                (sent.client_order_id(), sent.side(), sent.symbol(), sent.price(), sent.time_in_force())
                    == (it.client_order_id(), it.side(), it.symbol(), it.price(), it.time_in_force())
                    && (is_by_amount || sent.quantity() == it.quantity())
            }
            (Ok(Inbound::ReplaceOrder(sent)), Outbound::Replaced(it)) => {
                (sent.client_order_id(), sent.original_user_ref_num(), sent.price())
                    == (it.client_order_id(), it.original_user_ref_num(), it.price())
                    && sent.quantity() >= it.quantity()
            }
            // The venue has not read the request, for example because an operator has skipped it.
            (_, Outbound::Rejected(it)) if it.client_order_id() == [b' '; 14] => true,
            (Ok(Inbound::EnterOrder(sent)), Outbound::Rejected(it)) => sent.client_order_id() == it.client_order_id(),
            (Ok(Inbound::ReplaceOrder(sent)), Outbound::Rejected(it)) => sent.client_order_id() == it.client_order_id(),
            _ => false,
        }
    }
}

/// Identifies the request that a response belongs to.
#[derive(Clone, Copy)]
enum Acknowledges {
    Number(u32),
    CancelOf(u32),
    Query,
}

impl Acknowledges {
    /// All requests are on channel 0, and no query in the outbox asks for the open orders.
    fn of(response: &Outbound<'_>) -> Option<Self> {
        let options = response.appendage();
        if options.user_ref_idx() != 0 {
            return None;
        }
        Some(match response {
            Outbound::Accepted(accepted) => Self::Number(accepted.user_ref_num()),
            Outbound::Rejected(rejected) => Self::Number(rejected.user_ref_num()),
            Outbound::Replaced(replaced) => Self::Number(replaced.user_ref_num()),
            // This is the response to a cancel, or to a replace with invalid new values.
            Outbound::Canceled(it) if it.reason() == CancelReason::User as u8 => Self::CancelOf(it.user_ref_num()),
            Outbound::AccountQueryResponse(_) if options.find(OptionTag::OPEN_ORDERS).is_none() => Self::Query,
            _ => return None,
        })
    }

    fn matches(self, pending: &Pending) -> bool {
        match (self, pending.kind) {
            (Self::Number(number), Kind::Enter | Kind::Replace { .. }) => pending.user_ref == number,
            (Self::CancelOf(number), Kind::Cancel) => pending.user_ref == number,
            (Self::CancelOf(number), Kind::Replace { original }) => original == number,
            (Self::Query, Kind::Query) => true,
            _ => false,
        }
    }
}

#[cfg(test)]
#[path = "outbox_tests.rs"]
mod tests;
