//! A user without state: the retained streams are read again, to rebuild the table and to repeat the fills.
//!
//! Another translator has probably reported those messages, and a restatement follows, so no other report is repeated.
//!
//! **Invariant:** a cancel does not wait for the replay. It is sent at once, to the order that the login has found open
//! under its name. It also stays in the queue, so that it gets exactly one answer whatever happens to that attempt.

use super::echo::Echo;
use super::forward::send_cancel;
use super::request::{ClientId, MassRequest, Request};
use super::responses::user_ref;
use super::table::Key;
use super::{Held, Orders};
use crate::Output;
use lockstep_record::ClientOrderId;
use lockstep_wire::ouch::OptionTag;
use lockstep_wire::ouch::outbound::OpenOrderView;
use serde::{Deserialize, Serialize};

/// An order that was open when the replay began.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OpenOrder {
    /// As in [`ClientId::wire`].
    id: [u8; 14],
    user_ref: u64,
    symbol: [u8; 8],
    side: u8,
    #[serde(default)]
    firm: Option<[u8; 4]>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Replay {
    /// The trading session and the number of the first message after the logon. `None` if no day was open.
    end: Option<([u8; 10], u64)>,
    /// Sorted by id. Their UserRefNums are valid only in the trading session of `end`.
    open_orders: Vec<OpenOrder>,
}

impl OpenOrder {
    pub fn new(message: &OpenOrderView) -> Self {
        let user_ref = user_ref(message.appendage(), message.user_ref_num());
        let id = ClientId::of_order(message.client_order_id(), message.appendage(), user_ref).wire;
        let firm = message.appendage().value(OptionTag::FIRM);
        Self { id, user_ref, symbol: message.symbol(), side: message.side(), firm }
    }

    /// Whether a broker's request names this order's customer, or none.
    fn matches_account(&self, request: &Echo) -> bool {
        let Some(account) = request.account() else { return true };
        self.firm.is_some_and(|firm| firm.trim_ascii_end() == account)
    }

    /// The replay does not know an instrument's long name, so a mass cancel that uses one matches nothing here.
    fn is_in_scope(&self, request: &MassRequest) -> bool {
        let has_symbol = match &request.symbol {
            Some(symbol) => symbol.as_bytes() == self.symbol.trim_ascii_end(),
            None => request.scope == MassRequest::ALL,
        };
        has_symbol && request.side.is_none_or(|side| side == self.side)
    }
}

impl Replay {
    pub fn new(end: Option<([u8; 10], u64)>, mut open_orders: Vec<OpenOrder>) -> Self {
        open_orders.sort_by_key(|order| order.id);
        Self { end, open_orders }
    }

    /// Whether this message precedes the logon. Names sort in the order in which their sessions began.
    pub(super) fn covers(&self, session: &[u8; 10], number: u64) -> bool {
        match self.end {
            Some((end_session, end_number)) => (session.trim_ascii(), number) < (end_session.trim_ascii(), end_number),
            None => true,
        }
    }

    /// The open order with this ClOrdID. Of several it is the newest, as in the table.
    fn find(&self, id: &ClientId) -> Option<&OpenOrder> {
        let up_to = self.open_orders.partition_point(|order| order.id <= id.wire);
        self.open_orders[..up_to].last().filter(|order| order.id == id.wire)
    }

    /// Sends the cancels that a queued request stands for. Repeating them is harmless.
    pub(super) fn cancel_early(&mut self, held: &mut Held, account_is_firm: bool, out: &mut Output) {
        let may_change = |order: &OpenOrder, request: &Echo| !account_is_firm || order.matches_account(request);
        match &held.request {
            Request::Cancel { original, id } if id.has_valid_length() => {
                if let Some(order) = self.find(original)
                    && may_change(order, &id.echo)
                {
                    send_cancel(order.user_ref, out);
                    held.is_sent_early = true;
                }
            }
            // The replace waits, but a cancel may already use its name.
            Request::Replace { original, order } if self.find(&order.id).is_none() => {
                if let Some(found) = self.find(original)
                    && may_change(found, &order.id.echo)
                {
                    let renamed = OpenOrder { id: order.id.wire, ..*found };
                    self.open_orders.insert(self.open_orders.partition_point(|it| it.id < renamed.id), renamed);
                }
            }
            Request::MassCancel(request) if request.id.len() > ClientOrderId::LENGTH_MAX => {}
            Request::MassCancel(request) if account_is_firm && request.echo.names_customer_only_in_parties() => {}
            Request::MassCancel(request) if !held.may_be_repeated && !request.is_from_earlier_logon => {
                for order in &self.open_orders {
                    if order.is_in_scope(request) && may_change(order, &request.echo) {
                        send_cancel(order.user_ref, out);
                    }
                }
            }
            _ => {}
        }
    }
}

impl Orders {
    /// Call this before the first login of a user without state.
    pub fn begin_replay(&mut self, replay: Replay) {
        self.replay = Some(replay);
    }

    pub fn is_replaying(&self) -> bool {
        self.replay.is_some()
    }

    /// Call this at each login, which may have ended a connection with unhandled cancels.
    pub(super) fn continue_replay(&mut self, current: Option<[u8; 10]>, out: &mut Output) {
        let Some(replay) = &mut self.replay else { return };
        if replay.end.map(|(session, _)| session) != current {
            replay.open_orders.clear();
        }
        self.held.iter_mut().for_each(|held| replay.cancel_early(held, self.account_is_firm, out));
    }

    /// Makes a queued cancel the pending one of its order, if it was sent early. Call it when that order is cancelled.
    pub(super) fn take_early_cancel(&mut self, key: Key) {
        let is_its_cancel = |held: &Held| match &held.request {
            Request::Cancel { original, id } if held.is_sent_early => {
                original.wire == self.table[key].id.wire && !self.table.is_used(id)
            }
            _ => false,
        };
        if self.table[key].cancel.is_none()
            && let Some(at) = self.held.iter().position(is_its_cancel)
            && let Some(Held { request: Request::Cancel { id, .. }, .. }) = self.held.remove(at)
        {
            self.table.begin_cancel(key, id);
        }
    }
}
