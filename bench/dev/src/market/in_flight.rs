//! A replay request in flight, and the rules that match responses to it.

use super::plan::{Action, Comparison, Fill, OrderKey, Request, Role};
use lockstep_client::request::{LimitOrder, TimeInForce};
use lockstep_client::{Cause, Change, Order, OrderId};
use lockstep_record::event::CancelReason;
use lockstep_record::{MatchNumber, Price, Quantity};

/// How a response matches the oldest request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Match {
    /// It is one of the expected responses, and more must follow.
    More,
    /// It is the last expected response.
    Done,
    Wrong,
}

/// One side of an execution.
#[derive(Clone, Copy, Debug)]
struct HalfTrade {
    match_number: MatchNumber,
    key: OrderKey,
    quantity: Quantity,
    price: Price,
}

#[derive(Debug)]
pub(super) struct InFlight {
    pub request: Request,
    /// Comparisons to make when the request completes.
    pub comparisons: Vec<Comparison>,
    /// For an aggressor: the quantity executed or cancelled so far, and both sides of the trades.
    done_quantity: Quantity,
    takers: Vec<HalfTrade>,
    makers: Vec<HalfTrade>,
}

impl InFlight {
    pub fn new(request: Request) -> Self {
        Self { request, comparisons: Vec::new(), done_quantity: Quantity::ZERO, takers: Vec::new(), makers: Vec::new() }
    }

    /// Handles a change of an order of the session with this `role`.
    pub fn handle_change(&mut self, role: Role, change: &Change) -> Match {
        let key = self.request.key;
        let is_own = |id: &OrderId| role == key.role && *id == OrderId::new(key.user_ref);
        let is_right = match (&self.request.action, change) {
            (Action::Enter(want), Change::Opened { id, order }) => is_own(id) && terms(id, order) == *want,
            (Action::Cross(want, _), Change::Opened { id, order }) => {
                let is_right = is_own(id) && terms(id, order) == *want;
                return if is_right { Match::More } else { Match::Wrong };
            }
            (Action::Cross(want, _), Change::Reduced { id, by, cause, .. }) => {
                let quantity = want.quantity;
                let user_ref = id.user_ref;
                let from = OrderKey { role, user_ref };
                return self.handle_trade(quantity, from, is_own(id), *by, *cause);
            }
            (Action::Cancel { removes, .. }, Change::Reduced { id, by, cause: Cause::Canceled(reason), .. })
                if *reason == CancelReason::User as u8 =>
            {
                is_own(id) && by == removes
            }
            (Action::Replace { original, order: want, .. }, Change::Replaced { original: replaced, id, order, .. }) => {
                let is_original = *replaced == OrderId::new(*original);
                is_own(id) && is_original && terms(id, order) == *want
            }
            _ => false,
        };
        if is_right { Match::Done } else { Match::Wrong }
    }

    /// Handles one side of an aggressor's execution. Both sides of every execution must arrive.
    fn handle_trade(
        &mut self,
        wanted: Quantity,
        key: OrderKey,
        is_own: bool,
        quantity: Quantity,
        cause: Cause,
    ) -> Match {
        match cause {
            Cause::Executed { price, match_number, .. } => {
                let half = HalfTrade { match_number, key, quantity, price };
                if is_own {
                    self.takers.push(half);
                    self.done_quantity += quantity;
                } else {
                    self.makers.push(half);
                }
            }
            // The venue cancelled the aggressor's unfilled remainder. The comparison of the fills
            // will report it.
            Cause::Canceled(_) if is_own => self.done_quantity += quantity,
            _ => return Match::Wrong,
        }
        if self.done_quantity >= wanted && self.takers.len() == self.makers.len() { Match::Done } else { Match::More }
    }

    /// Returns the orders that the aggressor traded with, in order, and whether both sides of each execution agree with
    /// each other and with the price.
    pub fn take_fills(&mut self, price: Price) -> (Vec<Fill>, bool) {
        self.makers.sort_unstable_by_key(|half| half.match_number);
        self.takers.sort_unstable_by_key(|half| half.match_number);
        let are_paired = self.makers.iter().zip(&self.takers).all(|(maker, taker)| {
            (maker.match_number, maker.quantity) == (taker.match_number, taker.quantity)
                && (maker.price, taker.price) == (price, price)
        });
        let fill = |half: HalfTrade| Fill { key: half.key, quantity: half.quantity };
        (self.makers.drain(..).map(fill).collect(), are_paired)
    }
}

/// The order as a request would state it, with its open quantity.
fn terms(id: &OrderId, order: &Order) -> LimitOrder {
    LimitOrder {
        user_ref: id.user_ref,
        side: order.side,
        quantity: order.open,
        symbol: order.symbol,
        price: order.price,
        time_in_force: TimeInForce::ioc_if(order.is_immediate),
    }
}
