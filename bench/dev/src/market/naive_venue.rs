//! A simple venue for tests of the replay, with optional faults.
//!
//! It supports one symbol, day and IOC limit orders, and cancels. Its responses use the real
//! encoder, so the replay reads the same bytes as from a socket.

use super::link::{LinkError, VenueLink};
use lockstep_record::event::{
    Accepted, CancelReason, Canceled, Delivery, Event, Executed, OrderState, OrderTerms, RejectReason, Rejected,
    UserRef,
};
use lockstep_record::ouch::{
    CrossType, IntermarketSweep, OrderCapacity, OrderDisplay, OrderSide, TimeInForce, liquidity, side, tif,
};
use lockstep_record::{
    InstrumentId, MatchNumber, OrderReference, Parts, Price, Quantity, SessionId, Side, StreamNumber,
};
use lockstep_wire::ouch::inbound::EnterOrder;
use lockstep_wire::ouch::{Inbound, OUTBOUND_LENGTH_MAX, encode_event};
use std::collections::VecDeque;

/// Matching engine bugs to inject.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bug {
    None,
    /// The newest order of a level trades first.
    NewestFirst,
    /// A partial cancel moves the order to the back.
    PartialCancelLosesPriority,
    /// A cancel removes one unit more than requested, if the order has it.
    CancelTakesMore,
    /// A cancel is confirmed but removes nothing.
    CancelLies,
    /// The last unit of an aggressor rests instead of trading.
    ImmediateRests,
    /// Trades are reported with a price one tick too high or too low.
    WrongPrice,
    /// An order is accepted with one unit less.
    AcceptsLess,
    /// Only one side of a trade is reported.
    OneSidedTrade,
    /// An aggressor's last unit is cancelled instead of traded.
    TradesLess,
    /// Every hundredth order is rejected.
    Refuses,
    /// The second response to each request is not valid OUCH.
    Garbage,
    /// Cancels get no response.
    Silent,
    /// Every order is accepted twice.
    AcceptsTwice,
}

struct Resting {
    session: usize,
    user_ref: u32,
    side: Side,
    price: u64,
    total: u32,
    open: u32,
}

pub struct NaiveVenue {
    bug: Bug,
    /// In time priority.
    book: Vec<Resting>,
    responses: VecDeque<(usize, Vec<u8>)>,
    next_match: u64,
    orders: u64,
}

impl NaiveVenue {
    pub fn new(bug: Bug) -> Self {
        Self { bug, book: Vec::new(), responses: VecDeque::new(), next_match: 1, orders: 0 }
    }

    pub fn resting(&self) -> usize {
        self.book.len()
    }

    fn respond(&mut self, session: usize, event: Event<'_>) {
        let to = Delivery { session: SessionId(1 + session as u32), number: StreamNumber(1), time_ns: 1 };
        let mut bytes = vec![0; OUTBOUND_LENGTH_MAX];
        let length = encode_event(&to, &event, &mut bytes);
        bytes.truncate(length);
        if self.bug == Bug::Garbage && self.responses.len() == 1 {
            bytes[0] = b'?';
        }
        self.responses.push_back((session, bytes));
    }

    fn executed(&mut self, session: usize, user_ref: u32, quantity: u32, price: u64, liquidity: u8) {
        let price = if self.bug == Bug::WrongPrice { price + 100 } else { price };
        let executed = Executed {
            user_ref: UserRef { number: user_ref, index: 0 },
            quantity: Quantity(quantity),
            price: Price(price.cast_signed()),
            liquidity,
            match_number: MatchNumber(self.next_match),
        };
        self.respond(session, Event::Executed(&executed));
    }

    fn canceled(&mut self, session: usize, user_ref: u32, quantity: u32, reason: CancelReason) {
        let canceled =
            Canceled { user_ref: UserRef { number: user_ref, index: 0 }, quantity: Quantity(quantity), reason };
        self.respond(session, Event::Canceled(&canceled));
    }

    fn enter(&mut self, session: usize, order: &EnterOrder) {
        self.orders += 1;
        let user_ref = UserRef { number: order.user_ref_num, index: 0 };
        if self.bug == Bug::Refuses && self.orders.is_multiple_of(100) {
            let rejected = Rejected { user_ref, reason: RejectReason::Other, client_order_id: [b' '; 14] };
            return self.respond(session, Event::Rejected(&rejected));
        }
        let less = u32::from(self.bug == Bug::AcceptsLess && order.quantity > 1);
        let quantity = order.quantity - less;
        let accepted = Accepted {
            instrument: InstrumentId(1),
            terms: OrderTerms {
                user_ref,
                side: OrderSide::from_u8(order.side).unwrap(),
                quantity: Quantity(quantity),
                symbol: order.symbol,
                price: order.price,
                time_in_force: TimeInForce::from_u8(order.time_in_force).unwrap(),
                display: OrderDisplay::from_u8(order.display).unwrap(),
                order_reference: OrderReference(self.orders),
                capacity: OrderCapacity::from_u8(order.capacity).unwrap(),
                intermarket_sweep: IntermarketSweep::from_u8(order.intermarket_sweep).unwrap(),
                cross_type: CrossType::from_u8(order.cross_type).unwrap(),
                state: OrderState::Live,
                client_order_id: order.client_order_id,
                options: Parts::default(),
            },
        };
        self.respond(session, Event::Accepted(&accepted));
        if self.bug == Bug::AcceptsTwice {
            self.respond(session, Event::Accepted(&accepted));
        }
        self.match_and_rest(session, order, quantity);
    }

    fn match_and_rest(&mut self, session: usize, order: &EnterOrder, quantity: u32) {
        let side = if order.side == side::BUY { Side::Buy } else { Side::Sell };
        let price = order.price.0.cast_unsigned();
        let mut open = quantity;
        let is_short = matches!(self.bug, Bug::TradesLess | Bug::ImmediateRests);
        let short = u32::from(is_short && open > 1);
        while open > short
            && let Some(at) = self.best_opposite(side, price)
        {
            let maker = &mut self.book[at];
            let traded = maker.open.min(open - short);
            maker.open -= traded;
            open -= traded;
            let maker_session = maker.session;
            let maker_ref = maker.user_ref;
            let at_price = maker.price;
            if maker.open == 0 {
                self.book.remove(at);
            }
            if self.bug != Bug::OneSidedTrade {
                self.executed(maker_session, maker_ref, traded, at_price, liquidity::ADDED);
            }
            self.executed(session, order.user_ref_num, traded, at_price, liquidity::REMOVED);
            self.next_match += 1;
        }
        if open == 0 {
            return;
        }
        if order.time_in_force == tif::IOC && self.bug != Bug::ImmediateRests {
            return self.canceled(session, order.user_ref_num, open, CancelReason::ImmediateOrCancel);
        }
        self.book.push(Resting { session, user_ref: order.user_ref_num, side, price, total: quantity, open });
    }

    /// Returns the order with the best price, and of these the oldest.
    fn best_opposite(&self, side: Side, limit: u64) -> Option<usize> {
        let is_marketable = |order: &&Resting| {
            order.side == side.opposite()
                && match side {
                    Side::Buy => order.price <= limit,
                    Side::Sell => order.price >= limit,
                }
        };
        let prices = self.book.iter().filter(is_marketable).map(|order| order.price);
        let best = match side {
            Side::Buy => prices.min(),
            Side::Sell => prices.max(),
        }?;
        let is_best = |order: &Resting| order.side == side.opposite() && order.price == best;
        if self.bug == Bug::NewestFirst {
            self.book.iter().rposition(is_best)
        } else {
            self.book.iter().position(is_best)
        }
    }

    fn cancel(&mut self, session: usize, user_ref: u32, new_total: u32) {
        if self.bug == Bug::Silent {
            return;
        }
        let is_it = |order: &Resting| order.session == session && order.user_ref == user_ref;
        let Some(at) = self.book.iter().position(is_it) else {
            return;
        };
        let order = &mut self.book[at];
        let executed = order.total - order.open;
        let more = u32::from(self.bug == Bug::CancelTakesMore && new_total > executed + 1);
        let keeps = new_total.saturating_sub(executed + more).min(order.open);
        let removed = order.open - keeps;
        if self.bug != Bug::CancelLies {
            order.total -= removed;
            order.open = keeps;
        }
        if order.open == 0 {
            self.book.remove(at);
        } else if self.bug == Bug::PartialCancelLosesPriority {
            let order = self.book.remove(at);
            self.book.push(order);
        }
        self.canceled(session, user_ref, removed, CancelReason::User);
    }
}

impl VenueLink for NaiveVenue {
    fn send(&mut self, session: usize, message: &[u8]) -> Result<(), LinkError> {
        match Inbound::parse(message) {
            Ok(Inbound::EnterOrder(order)) => self.enter(session, &order.values()),
            Ok(Inbound::CancelOrder(cancel)) => {
                self.cancel(session, cancel.user_ref_num(), cancel.quantity());
            }
            other => return Err(LinkError::Other(format!("the replay sent {other:?}"))),
        }
        Ok(())
    }

    fn poll(&mut self, response: &mut dyn FnMut(usize, &[u8])) -> Result<usize, LinkError> {
        let mut count = 0;
        while let Some((session, bytes)) = self.responses.pop_front() {
            response(session, &bytes);
            count += 1;
        }
        Ok(count)
    }
}
