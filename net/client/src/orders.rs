//! The state of one session's orders, derived from the venue's responses.
//!
//! Every response must be consistent with the earlier ones: an order's executed and cancelled
//! quantity never exceeds its accepted quantity, a UserRefNum is never accepted twice, and an ended
//! order receives no more messages. An inconsistency is a venue bug and is reported as a typed
//! error. The table holds up to `orders_max` orders, including ended ones if they are retained.

use lockstep_record::event::OrderState;
use lockstep_record::ouch::{side, tif};
use lockstep_record::{ClientOrderId, MatchNumber, OrderReference, Price, Quantity, Side};
use lockstep_wire::Fee;
use lockstep_wire::ouch::{Appendage, OptionTag, Outbound};
use serde::Serialize;
use std::collections::HashMap;
use thiserror::Error;

/// The client's id of an order, unique within its session.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct OrderId {
    /// OUCH UserRefIdx; 0 if unused.
    pub index: u8,
    /// OUCH UserRefNum.
    pub user_ref: u32,
}

impl OrderId {
    /// The id of an order that does not use UserRefIdx.
    pub const fn new(user_ref: u32) -> Self {
        Self { index: 0, user_ref }
    }
}

/// The state of an order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Order {
    /// Meaningless if the symbol is blank.
    pub side: Side,
    /// Blank if the order is known only from a restatement, which has neither side nor symbol.
    pub symbol: [u8; 8],
    /// The price in the latest Accepted, Replaced, Priority Update or restatement.
    pub price: Price,
    /// The quantity acknowledged by Accepted or Replaced.
    pub quantity: Quantity,
    /// Cumulative executed quantity.
    pub executed: Quantity,
    /// Cumulative quantity removed by cancels and modifies.
    pub canceled: Quantity,
    /// Open quantity: `quantity - executed - canceled`, or 0 when the order has ended.
    pub open: Quantity,
    /// Time in force IOC: the order never rests.
    pub is_immediate: bool,
    /// The venue's id from Accepted, Replaced or a restatement.
    pub order_reference: OrderReference,
    /// The order's option LongClOrdID, or else its ClOrdID, as in the venue's export. None if the symbol is blank.
    pub client_order_id: ClientOrderId,
    /// The order's option Firm. A broker's order always has it, unless the symbol is blank.
    pub firm: Option<[u8; 4]>,
}

/// Why an order's open quantity decreased.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    /// A trade.
    Executed {
        /// The trade price, which may be better than the order's limit.
        price: Price,
        /// The venue's id of the trade.
        match_number: MatchNumber,
        /// The OUCH liquidity flag, such as `A` added or `R` removed.
        liquidity: u8,
        /// `None` unless the instrument is funded.
        fee: Option<Fee>,
    },
    /// Canceled, with the reason letter.
    Canceled(u8),
    /// Modified to a lower quantity.
    Modified,
}

/// The effect of a response on the order table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change {
    /// An order was accepted or restated, and is live.
    Opened {
        /// The key in [`Orders`].
        id: OrderId,
        /// Its initial state.
        order: Order,
    },
    /// `order` has replaced `before`.
    Replaced {
        /// The id of the replaced order, which has ended.
        original: OrderId,
        /// The last state of the replaced order.
        before: Order,
        /// The id of the replacement.
        id: OrderId,
        /// The replacement; `open` is 0 if it is not live.
        order: Order,
    },
    /// The open quantity decreased. The order has ended if `order.open` is 0.
    Reduced {
        /// The key in [`Orders`].
        id: OrderId,
        /// The order after the reduction.
        order: Order,
        /// The quantity removed.
        by: Quantity,
        /// The message that removed it.
        cause: Cause,
    },
    /// The order's price changed (Priority Update).
    Repriced {
        /// The key in [`Orders`].
        id: OrderId,
        /// The state with the old price.
        before: Order,
        /// The state with the new price.
        order: Order,
    },
    /// The request was rejected, or the order was accepted as dead.
    Refused {
        /// The id in the request.
        id: OrderId,
        /// The code of a [`RejectReason`](crate::RejectReason); `None` if the order was accepted as dead.
        reason: Option<u16>,
    },
    /// An order or a replace was lost with a connection, had no effect, and is not sent again: it is too old, or
    /// another login has used its number. The original of a replace stays as it was.
    NotExecuted {
        /// The id in the request.
        id: OrderId,
    },
    /// A request may or may not have taken effect, and its answer cannot be read any more. Reconcile with drop copy.
    Unknown {
        /// The id in the request.
        id: OrderId,
    },
    /// The table was emptied, because messages were skipped. `Opened` follows for each live order.
    Cleared,
    /// The response changes no order.
    None,
}

/// A response is inconsistent with the earlier ones, or the order table is full.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum OrderStateError {
    /// A message refers to an order that is not live.
    #[error("{what} for order {id:?}, which the venue has not accepted or has ended")]
    UnknownOrder {
        /// The kind of message, such as "a cancel".
        what: &'static str,
        /// The id in the message.
        id: OrderId,
    },
    /// Accepted or Replaced reuses the id of an order in the table.
    #[error("order {id:?} was accepted twice")]
    AcceptedTwice {
        /// The duplicate id.
        id: OrderId,
    },
    /// A message's quantity exceeds the order's open quantity.
    #[error("{what} with quantity {quantity} for order {id:?}, whose open quantity is {open}")]
    MoreThanOpen {
        /// The kind of message, such as "an execution".
        what: &'static str,
        /// The id in the message.
        id: OrderId,
        /// The quantity in the message.
        quantity: Quantity,
        /// The open quantity before it.
        open: Quantity,
    },
    /// Open Order contradicts the earlier messages.
    #[error("order {id:?} is restated with open quantity {restated}, but has {open}")]
    Misstated {
        /// The id in the message.
        id: OrderId,
        /// The quantity in the message.
        restated: Quantity,
        /// The open quantity before it.
        open: Quantity,
    },
    /// A message's side is not `B`, `S`, `T` or `E`.
    #[error("order {id:?} has invalid side `{side}`", side = char::from(*.side))]
    Side {
        /// The id in the message.
        id: OrderId,
        /// The byte received.
        side: u8,
    },
    /// The order table has reached its capacity.
    #[error("the order table is full ({orders_max} orders); raise the client's `orders_max`")]
    Full {
        /// The capacity in orders.
        orders_max: usize,
    },
}

/// Totals over all responses of a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Tally {
    /// Number of Accepted messages.
    pub accepted: u64,
    /// Number of Replaced messages.
    pub replaced: u64,
    /// Number of Canceled and AIQ Canceled messages.
    pub canceled: u64,
    /// Number of Executed messages.
    pub executed: u64,
    /// Number of Rejected messages.
    pub rejected: u64,
    /// Number of all other messages.
    pub other: u64,
    /// Total quantity in Accepted messages; replacements are not included.
    pub quantity_accepted: u64,
    /// Total quantity in Executed messages.
    pub quantity_executed: u64,
    /// Total quantity removed by Canceled and AIQ Canceled messages.
    pub quantity_canceled: u64,
}

/// The orders of one session.
#[derive(Debug)]
pub struct Orders {
    orders: HashMap<OrderId, Order>,
    /// Orders that were live when the previous trading session ended and are not yet restated. A
    /// restatement has no side or symbol, so they are taken from here.
    awaiting_restatement: HashMap<OrderId, Order>,
    orders_max: usize,
    retains_ended: bool,
    tally: Tally,
}

impl Orders {
    /// Creates a table that holds only live orders, which is enough for trading.
    pub fn new(orders_max: usize) -> Self {
        Self {
            orders: HashMap::new(),
            awaiting_restatement: HashMap::new(),
            orders_max,
            retains_ended: false,
            tally: Tally::default(),
        }
    }

    /// Creates a table that also retains ended orders, as crash tests require.
    pub fn retaining_ended(orders_max: usize) -> Self {
        Self { retains_ended: true, ..Self::new(orders_max) }
    }

    /// Message counts and quantities since the table was created.
    pub fn tally(&self) -> &Tally {
        &self.tally
    }

    /// `None` if the order is unknown, or has ended and is not retained.
    pub fn get(&self, id: OrderId) -> Option<&Order> {
        self.orders.get(&id)
    }

    /// Iterates over the table in no particular order.
    pub fn iter(&self) -> impl Iterator<Item = (&OrderId, &Order)> {
        self.orders.iter()
    }

    /// Number of orders with open quantity. Scans the whole table.
    pub fn live_count(&self) -> usize {
        self.orders.values().filter(|order| !order.open.is_zero()).count()
    }

    /// Call this when a new trading session begins within the day. Every order counts as ended
    /// until the venue restates it.
    pub fn await_restatements(&mut self) {
        for (id, order) in self.orders.iter_mut().filter(|(_, order)| !order.open.is_zero()) {
            self.awaiting_restatement.insert(*id, *order);
            order.open = Quantity::ZERO;
        }
        if !self.retains_ended {
            self.orders.clear();
        }
    }

    /// Call this when a restatement begins that replaces the table.
    pub fn clear(&mut self) {
        self.orders.clear();
        self.awaiting_restatement.clear();
    }

    /// Like [`Self::handle_response`], from [`Self::clear`] to the end of the restatement. A message
    /// about an order that is not in the table is no error then: if it stays live, it is restated.
    pub fn handle_restating(&mut self, message: &Outbound<'_>) -> Result<Change, OrderStateError> {
        let index = message.appendage().user_ref_idx();
        let user_ref = match (self.handle_response(message), message) {
            (Err(OrderStateError::UnknownOrder { .. }), Outbound::OpenOrder(it)) => it.user_ref_num(),
            (Err(OrderStateError::UnknownOrder { .. }), Outbound::Replaced(it)) => it.user_ref_num(),
            (Err(OrderStateError::UnknownOrder { .. }), _) => return Ok(Change::None),
            (result, _) => return result,
        };
        let id = OrderId { index, user_ref };
        let Some((order, true)) = order_of(message, id)? else {
            return Ok(Change::None);
        };
        self.insert(id, order, true)?;
        Ok(Change::Opened { id, order })
    }

    /// Applies one response. Responses must be passed once each, in stream order.
    pub fn handle_response(&mut self, message: &Outbound<'_>) -> Result<Change, OrderStateError> {
        let index = message.appendage().user_ref_idx();
        let id = |user_ref| OrderId { index, user_ref };
        match message {
            Outbound::Accepted(accepted) => self.accept(id(accepted.user_ref_num()), message),
            Outbound::Replaced(replaced) => {
                let original = id(replaced.original_user_ref_num());
                self.replace(original, id(replaced.user_ref_num()), message)
            }
            Outbound::Executed(executed) => {
                self.tally.executed += 1;
                self.tally.quantity_executed += u64::from(executed.quantity());
                let cause = Cause::Executed {
                    price: executed.price(),
                    match_number: executed.match_number(),
                    liquidity: executed.liquidity(),
                    fee: executed.fee(),
                };
                self.reduce(id(executed.user_ref_num()), Quantity(executed.quantity()), cause)
            }
            Outbound::Canceled(canceled) => {
                let cause = Cause::Canceled(canceled.reason());
                self.cancel(id(canceled.user_ref_num()), Quantity(canceled.quantity()), cause)
            }
            Outbound::SelfMatchCanceled(canceled) => {
                let cause = Cause::Canceled(canceled.reason());
                self.cancel(id(canceled.user_ref_num()), Quantity(canceled.decrement()), cause)
            }
            Outbound::Modified(modified) => {
                self.modify(id(modified.user_ref_num()), Quantity(modified.quantity()), modified.side())
            }
            Outbound::PriorityUpdate(update) => self.reprice(id(update.user_ref_num()), update.price()),
            Outbound::Restated(restated) => self.restate(id(restated.user_ref_num()), message.appendage()),
            Outbound::OpenOrder(order) => {
                self.tally.other += 1;
                let id = id(order.user_ref_num());
                let restated = Quantity(order.quantity());
                match self.open_order("a restatement", id)?.open {
                    open if open == restated => Ok(Change::None),
                    open => Err(OrderStateError::Misstated { id, restated, open }),
                }
            }
            Outbound::Rejected(rejected) => {
                self.tally.rejected += 1;
                Ok(Change::Refused { id: id(rejected.user_ref_num()), reason: Some(rejected.reason()) })
            }
            _ => {
                self.tally.other += 1;
                Ok(Change::None)
            }
        }
    }

    fn accept(&mut self, id: OrderId, message: &Outbound<'_>) -> Result<Change, OrderStateError> {
        self.tally.accepted += 1;
        let Some((order, is_live)) = order_of(message, id)? else {
            return Ok(Change::None);
        };
        self.tally.quantity_accepted += u64::from(order.quantity);
        self.insert(id, order, is_live)?;
        Ok(if is_live { Change::Opened { id, order } } else { Change::Refused { id, reason: None } })
    }

    fn replace(&mut self, original: OrderId, id: OrderId, message: &Outbound<'_>) -> Result<Change, OrderStateError> {
        self.tally.replaced += 1;
        let before = *self.open_order("a replace", original)?;
        let Some((order, is_live)) = order_of(message, id)? else {
            return Ok(Change::None);
        };
        self.end(original);
        self.insert(id, order, is_live)?;
        let order = if is_live { order } else { Order { open: Quantity::ZERO, ..order } };
        Ok(Change::Replaced { original, before, id, order })
    }

    /// Reinstates an order that the venue restates at the start of a trading session. Earlier
    /// messages about it may have been lost, so the restated quantity is authoritative: OpenQty if
    /// present, else the display quantity.
    ///
    /// Without DisplayPrice the message is the refresh of an iceberg order. Its reference is then the one on the market
    /// data feed, and the order does not change.
    fn restate(&mut self, id: OrderId, options: Appendage<'_>) -> Result<Change, OrderStateError> {
        self.tally.other += 1;
        let reference = options.value::<u64>(OptionTag::SECONDARY_ORDER_REFERENCE);
        let is_live = self.orders.get(&id).is_some_and(|order| !order.open.is_zero());
        let price = options.value(OptionTag::DISPLAY_PRICE).filter(|_| !is_live);
        let (Some(order_reference), Some(price)) = (reference.map(OrderReference), price) else {
            return Ok(Change::None);
        };
        let ended = self.orders.remove(&id);
        let known = self.awaiting_restatement.remove(&id).or(ended);
        let known = known.filter(|known| known.order_reference == order_reference);
        let displayed = options.value::<u32>(OptionTag::DISPLAY_QUANTITY).map(Quantity);
        let open = options.value(OptionTag::OPEN_QUANTITY).map(Quantity);
        let open = open.or(displayed.filter(|displayed| !displayed.is_zero()));
        let open = open.or(known.map(|known| known.open)).unwrap_or(Quantity::ZERO);
        let quantity = known.map_or(open, |known| known.quantity.max(open));
        let executed = known.map_or(Quantity::ZERO, |known| known.executed.min(quantity - open));
        let order = Order {
            side: known.map_or(Side::Buy, |known| known.side),
            symbol: known.map_or([b' '; 8], |known| known.symbol),
            price: Price(price),
            quantity,
            executed,
            canceled: quantity - open - executed,
            open,
            is_immediate: false,
            order_reference,
            client_order_id: known.map_or(ClientOrderId::NONE, |known| known.client_order_id),
            firm: known.and_then(|known| known.firm),
        };
        self.insert(id, order, !open.is_zero())?;
        Ok(match open {
            Quantity::ZERO => Change::None,
            _ => Change::Opened { id, order },
        })
    }

    fn cancel(&mut self, id: OrderId, quantity: Quantity, cause: Cause) -> Result<Change, OrderStateError> {
        self.tally.canceled += 1;
        self.tally.quantity_canceled += u64::from(quantity);
        self.reduce(id, quantity, cause)
    }

    fn modify(&mut self, id: OrderId, open: Quantity, side: u8) -> Result<Change, OrderStateError> {
        self.tally.other += 1;
        let held = self.open_order("a modify", id)?.open;
        if open > held {
            return Err(OrderStateError::MoreThanOpen { what: "a modify", id, quantity: open, open: held });
        }
        if side_of(side).is_none() {
            return Err(OrderStateError::Side { id, side });
        }
        self.reduce(id, held - open, Cause::Modified)
    }

    fn reprice(&mut self, id: OrderId, price: Price) -> Result<Change, OrderStateError> {
        self.tally.other += 1;
        let order = self.open_order("a priority update", id)?;
        let before = *order;
        order.price = price;
        let order = *order;
        Ok(Change::Repriced { id, before, order })
    }

    fn reduce(&mut self, id: OrderId, quantity: Quantity, cause: Cause) -> Result<Change, OrderStateError> {
        let what = match cause {
            Cause::Executed { .. } => "an execution",
            Cause::Canceled(_) => "a cancel",
            Cause::Modified => "a modify",
        };
        let order = self.open_order(what, id)?;
        let Some(open) = order.open.checked_sub(quantity) else {
            return Err(OrderStateError::MoreThanOpen { what, id, quantity, open: order.open });
        };
        order.open = open;
        match cause {
            Cause::Executed { .. } => order.executed += quantity,
            Cause::Canceled(_) | Cause::Modified => order.canceled += quantity,
        }
        let order = *order;
        if open.is_zero() {
            self.end(id);
        }
        Ok(Change::Reduced { id, order, by: quantity, cause })
    }

    fn open_order(&mut self, what: &'static str, id: OrderId) -> Result<&mut Order, OrderStateError> {
        let order = self.orders.get_mut(&id).filter(|order| !order.open.is_zero());
        order.ok_or(OrderStateError::UnknownOrder { what, id })
    }

    fn insert(&mut self, id: OrderId, order: Order, is_live: bool) -> Result<(), OrderStateError> {
        if self.orders.contains_key(&id) {
            return Err(OrderStateError::AcceptedTwice { id });
        }
        if self.orders.len() >= self.orders_max {
            let orders_max = self.orders_max;
            return Err(OrderStateError::Full { orders_max });
        }
        if is_live {
            self.orders.insert(id, order);
        } else if self.retains_ended {
            self.orders.insert(id, Order { open: Quantity::ZERO, ..order });
        }
        Ok(())
    }

    fn end(&mut self, id: OrderId) {
        if !self.retains_ended {
            self.orders.remove(&id);
        } else if let Some(order) = self.orders.get_mut(&id) {
            order.open = Quantity::ZERO;
        }
    }
}

/// The order in an Accepted, Replaced or Open Order message, and whether it is live. `None` for other messages.
fn order_of(message: &Outbound<'_>, id: OrderId) -> Result<Option<(Order, bool)>, OrderStateError> {
    macro_rules! order {
        ($message:expr, $executed:expr, $state:expr) => {{
            let side = $message.side();
            let quantity = Quantity($message.quantity());
            let order = Order {
                side: side_of(side).ok_or(OrderStateError::Side { id, side })?,
                symbol: $message.symbol(),
                price: $message.price(),
                quantity: quantity.saturating_add($executed),
                executed: $executed,
                canceled: Quantity::ZERO,
                open: quantity,
                is_immediate: $message.time_in_force() == tif::IOC,
                order_reference: $message.order_reference(),
                client_order_id: name_of($message.appendage(), &$message.client_order_id()),
                firm: $message.appendage().value(OptionTag::FIRM),
            };
            Ok(Some((order, $state == OrderState::Live as u8 && !quantity.is_zero())))
        }};
    }
    match message {
        Outbound::Accepted(message) => order!(message, Quantity::ZERO, message.state()),
        Outbound::Replaced(message) => order!(message, Quantity::ZERO, message.state()),
        Outbound::OpenOrder(message) => order!(message, Quantity(message.executed()), OrderState::Live as u8),
        _ => Ok(None),
    }
}

fn name_of(options: Appendage<'_>, short: &[u8; 14]) -> ClientOrderId {
    ClientOrderId::new(options.long_client_order_id().or(short)).unwrap_or_default()
}

const fn side_of(letter: u8) -> Option<Side> {
    match letter {
        side::BUY => Some(Side::Buy),
        side::SELL | side::SELL_SHORT | side::SELL_SHORT_EXEMPT => Some(Side::Sell),
        _ => None,
    }
}

#[cfg(test)]
#[path = "orders_tests.rs"]
mod tests;
