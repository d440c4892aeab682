//! The orders that a replay has at the venue, and the requests that change them.
//!
//! `rows` (LOBSTER) and `itch::plan` interpret the rows of their files and call `enter`, `execute`,
//! `cancel` and `replace`. Each call adds a request with its expected responses. The venue's
//! responses never change the plan, so a faulty venue cannot hide its faults. This is a state
//! machine without I/O.

use super::book::{FileBook, FileOrder};
use super::levels::Determined;
use lockstep_client::request::{LimitOrder, TimeInForce};
use lockstep_record::{Price, Quantity};
use serde::Serialize;
use std::collections::{HashMap, VecDeque};

/// Largest quantity that OUCH accepts, for an order and for a chain of replacements.
pub const ORDER_QUANTITY_MAX: u32 = lockstep_core::OUCH_QUANTITY_MAX;

/// Which of the replay's sessions sends an order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Role {
    /// Resting orders that the file reports.
    Maker,
    /// Aggressors of reported executions.
    Taker,
    /// Liquidity in the file whose orders it has not reported.
    Reveal,
}

impl Role {
    pub const ALL: [Self; 3] = [Self::Maker, Self::Taker, Self::Reveal];

    /// Index of the role's session on the link.
    pub const fn session(self) -> usize {
        self as usize
    }
}

/// Identifies an order at the venue: its session and user reference.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct OrderKey {
    pub role: Role,
    pub user_ref: u32,
}

/// The quantity that an aggressor must fill against one order.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fill {
    pub key: OrderKey,
    pub quantity: Quantity,
}

/// The events of a file that a venue can reproduce.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Event {
    Add,
    Execute,
    Cancel,
    Delete,
    Replace,
}

/// What a request does, which determines the responses.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// An order that rests.
    Enter(LimitOrder),
    /// An immediate-or-cancel order, which must trade in full with these orders, in this sequence.
    Cross(LimitOrder, Vec<Fill>),
    Cancel {
        /// The OUCH quantity: the chain's new total, including what has executed. 0 cancels
        /// everything that is open.
        new_total: Quantity,
        /// The quantity that the venue must report as cancelled.
        removes: Quantity,
    },
    Replace {
        original: u32,
        /// The chain's total quantity, including what has executed.
        total: Quantity,
        /// The resulting order, with its open quantity.
        order: LimitOrder,
    },
}

/// One message to send.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Request {
    /// The row it belongs to.
    pub row: u64,
    /// The event that its completion reproduces, if the report counts events.
    pub event: Option<Event>,
    pub key: OrderKey,
    pub action: Action,
}

/// An open order: its reference, its key at the venue, and its terms.
pub type OpenOrder = (u64, OrderKey, FileOrder);

/// State on which the file and the venue's responses must agree.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Comparison {
    /// The visible levels after a row, of bids and asks.
    Levels {
        row: u64,
        symbol: [u8; 8],
        /// Number of levels on each side of the file.
        depth: usize,
        sides: [Determined; 2],
    },
    /// All open orders.
    Orders(Vec<OpenOrder>),
}

/// What to do next, in order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    Send(Request),
    /// A comparison, to be made when all earlier requests have completed.
    Compare(Comparison),
}

/// An order as it was sent to the venue.
#[derive(Clone, Copy, Debug)]
struct Sent {
    key: OrderKey,
    symbol: [u8; 8],
    /// Executed quantity over the chain of replacements.
    executed: u32,
}

/// The plan's state.
#[derive(Debug)]
pub struct Planner {
    row: u64,
    book: FileBook,
    /// The orders of `book`, by the same references.
    sent: HashMap<u64, Sent>,
    /// Last user reference of each session, by `Role::session`.
    user_refs: [u32; 3],
    pub(crate) steps: VecDeque<Step>,
}

impl Planner {
    /// `last_user_refs` has the last UserRefNum that each session has used today, by `Role::session` (0 = none).
    pub fn new(last_user_refs: [u32; 3]) -> Self {
        Self {
            row: 0,
            book: FileBook::default(),
            sent: HashMap::new(),
            user_refs: last_user_refs,
            steps: VecDeque::new(),
        }
    }

    /// The orders that rest at the venue once all requests have completed.
    pub fn book(&self) -> &FileBook {
        &self.book
    }

    /// The executed quantity of an order's chain.
    pub fn executed(&self, order: u64) -> u32 {
        self.sent.get(&order).map_or(0, |sent| sent.executed)
    }

    /// The following requests belong to this row.
    pub fn begin_row(&mut self, row: u64) {
        self.row = row;
    }

    /// Enters an order that rests. The reference `order` must not be in use.
    pub fn enter(&mut self, event: Option<Event>, role: Role, symbol: [u8; 8], order: u64, terms: FileOrder) {
        let is_new = self.book.add(order, terms);
        debug_assert!(is_new, "order {order} is already at the venue");
        let key = self.next_key(role);
        let executed = 0;
        let sent = Sent { key, symbol, executed };
        self.sent.insert(order, sent);
        self.push(event, key, Action::Enter(sent.order(&terms)));
    }

    /// Executes these quantities of these orders with one aggressor. The orders must have the same
    /// price and side, and be first in priority, in this sequence.
    pub fn execute(&mut self, event: Option<Event>, makers: &[(u64, u32)]) {
        let mut fills = Vec::with_capacity(makers.len());
        let mut maker = None;
        for &(order, quantity) in makers {
            let Some((terms, sent)) = self.take(order, quantity) else {
                continue;
            };
            if let Some(sent) = self.sent.get_mut(&order) {
                sent.executed += quantity;
            }
            let key = sent.key;
            fills.push(Fill { key, quantity: Quantity(quantity) });
            maker = Some((terms, sent));
        }
        let Some((terms, maker)) = maker else { return };
        let key = self.next_key(Role::Taker);
        let terms =
            FileOrder { side: terms.side.opposite(), open: fills.iter().map(|fill| fill.quantity.0).sum(), ..terms };
        let order = LimitOrder { time_in_force: TimeInForce::Ioc, ..Sent { key, ..maker }.order(&terms) };
        self.push(event, key, Action::Cross(order, fills));
    }

    /// Cancels a quantity of an order, which must be open.
    pub fn cancel(&mut self, event: Option<Event>, order: u64, removes: u32) {
        let Some((before, sent)) = self.take(order, removes) else {
            return;
        };
        let left = before.open - removes;
        let new_total = if left == 0 { 0 } else { sent.executed + left };
        self.push(event, sent.key, Action::Cancel { new_total: Quantity(new_total), removes: Quantity(removes) });
    }

    /// Replaces the order `original` by `order` in the same book. The new reference must not be in use.
    pub fn replace(&mut self, event: Option<Event>, original: u64, order: u64, open: u32, price: u64) {
        let (Some(before), Some(replaced)) = (self.book.remove(original), self.sent.remove(&original)) else {
            return;
        };
        let terms = FileOrder { open, price, ..before };
        let is_new = self.book.add(order, terms);
        debug_assert!(is_new, "order {order} is already at the venue");
        let key = self.next_key(replaced.key.role);
        let sent = Sent { key, ..replaced };
        self.sent.insert(order, sent);
        let action = Action::Replace {
            original: replaced.key.user_ref,
            total: Quantity(sent.executed + open),
            order: sent.order(&terms),
        };
        self.push(event, key, action);
    }

    /// Ends the plan: compares every open order, and then cancels them if `cancels` is set.
    pub fn finish(&mut self, cancels: bool) {
        let open = |(order, sent): (&u64, &Sent)| Some((*order, sent.key, *self.book.get(*order)?));
        let mut orders: Vec<OpenOrder> = self.sent.iter().filter_map(open).collect();
        orders.sort_unstable_by_key(|(order, ..)| *order);
        let comparison = Comparison::Orders(orders.clone());
        self.steps.push_back(Step::Compare(comparison));
        if cancels {
            for (order, _, terms) in orders {
                self.cancel(None, order, terms.open);
            }
        }
    }

    /// Reduces an order's quantity. Returns its previous state.
    fn take(&mut self, order: u64, quantity: u32) -> Option<(FileOrder, Sent)> {
        let before = self.book.take(order, quantity)?;
        let sent = *self.sent.get(&order)?;
        if quantity == before.open {
            self.sent.remove(&order);
        }
        Some((before, sent))
    }

    fn next_key(&mut self, role: Role) -> OrderKey {
        let last = &mut self.user_refs[role.session()];
        *last = lockstep_client::request::user_ref_after(*last);
        let user_ref = *last;
        OrderKey { role, user_ref }
    }

    fn push(&mut self, event: Option<Event>, key: OrderKey, action: Action) {
        let row = self.row;
        self.steps.push_back(Step::Send(Request { row, event, key, action }));
    }
}

impl Sent {
    /// The order as OUCH states it.
    fn order(&self, terms: &FileOrder) -> LimitOrder {
        LimitOrder {
            user_ref: self.key.user_ref,
            side: terms.side,
            quantity: Quantity(terms.open),
            symbol: self.symbol,
            price: Price(terms.price.cast_signed()),
            time_in_force: TimeInForce::Day,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lockstep_record::Side;

    #[test]
    fn cancel_after_partial_fill_uses_chain_total() {
        let mut planner = Planner::new([0; 3]);
        let terms = FileOrder::new(0, 11, Side::Sell, 10, 100);
        planner.enter(None, Role::Maker, *b"TEST    ", 11, terms);
        planner.execute(None, &[(11, 4)]);
        planner.cancel(None, 11, 5);
        // 10 entered, 5 cancelled: 5 in all, of which 4 have traded and 1 stays open.
        let Some(Step::Send(cancel)) = planner.steps.back() else {
            panic!("no request");
        };
        let new_total = 5;
        let removes = 5;
        assert_eq!(cancel.action, Action::Cancel { new_total: Quantity(new_total), removes: Quantity(removes) });
        assert_eq!(planner.book().level(0, 0, Side::Sell, 100), [(11, 1)]);
    }
}
