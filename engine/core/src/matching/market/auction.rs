//! Auctions: the indicative price, the trades, and reserve orders in an auction.
//!
//! `book/uncross.rs` determines the price and the executing orders. This module reports each trade,
//! to the buyer first. All trades of an auction have the same price.

use crate::book::pool::Book;
use crate::book::uncross::{Books, Equilibrium, is_crossed};
use crate::matching::reports::attribution::deliver_execution;
use crate::matching::reports::outbox::Outbox;
use crate::matching::risk::funds::funded::deliver_with_fee;
use crate::state::machine::StateMachine;
use crate::state::market::book_kind::BookKind;
use crate::state::market::trading_state::TradingState;
use crate::state::orders::extension::Draw;
use crate::state::price::OptionalPrice;
use crate::state::risk::exposure::Matching;
use crate::state::risk::trade::{Trade, TradeSide};
use crate::state::sessions::session::{owner_ref, owner_session};
use crate::table::NONE;
use lockstep_record::event::{BookEvent, Control, Event, EventSink, Executed, Restated, Settlement};
use lockstep_record::ouch::imbalance;
use lockstep_record::{Locate, MatchNumber, Price, Quantity, Side};

static NO_BOOK: Book = Book::new(0);

impl StateMachine {
    /// The books that take part in the uncrossing that ends `state`. On-close orders take part only
    /// in the closing auction.
    pub(crate) fn auction_books(&self, id: Locate, state: TradingState) -> Books<'_> {
        let close =
            if state == TradingState::ClosingAuction { self.instruments.book(id, BookKind::Close) } else { &NO_BOOK };
        [self.instruments.book(id, BookKind::Continuous), self.instruments.book(id, BookKind::Call), close]
    }

    pub(crate) fn is_crossed(&self, id: Locate, state: TradingState) -> bool {
        is_crossed(self.auction_books(id, state))
    }

    /// Calculates what an uncrossing at the end of a state would do, without doing it.
    pub(crate) fn equilibrium(&self, id: Locate, state: TradingState) -> Option<Equilibrium> {
        if !self.is_crossed(id, state) {
            return None;
        }
        let grid = self.instruments.get(id).grid();
        // The grid or the highest price may have changed since the reference price was set.
        let valid = |price| grid.tick(price).min(self.tick_max(id)).max(1);
        let reference = self.instruments.phase(id).reference_price.get().map(valid);
        let books = self.auction_books(id, state);
        let unbounded = self.pool.equilibrium(books, reference)?;
        match self.bound_of_auction(id, state, &unbounded) {
            Some(band) if !band.contains(unbounded.tick) => {
                self.pool.uncross_at(books, unbounded.tick.clamp(band.low, band.high))
            }
            _ => Some(unbounded),
        }
    }

    pub(crate) fn indicate<S: EventSink>(&mut self, id: Locate, out: &mut Outbox<'_, S>) {
        let state = self.instruments.get(id).state;
        let budget = self.features.work_max;
        if self.expiry.is_pending && !self.clear_auction(id, state, budget, out) {
            // The indication would count expired orders.
            return;
        }
        let instrument = self.instruments.get(id);
        let equilibrium = self.equilibrium(id, instrument.state);
        let (price, quantity, imbalance, side) = match equilibrium {
            None => (0, 0, 0, imbalance::NONE),
            Some(e) => {
                let side = match e.surplus {
                    None => imbalance::NONE,
                    Some(Side::Buy) => imbalance::BUY,
                    Some(Side::Sell) => imbalance::SELL,
                };
                let price = instrument.grid().price(e.tick);
                (price, e.quantity, e.imbalance, side)
            }
        };
        out.book(id, || BookEvent::Indication {
            price: Price(price),
            quantity,
            imbalance,
            imbalance_side: side,
            cross_type: state.cross_type(),
        });
        out.control(&Control::Indication {
            instrument: self.instruments.id(id),
            price: Price(price),
            quantity,
            imbalance,
            imbalance_side: side,
        });
    }

    /// Executes the auction that ends `state`, at a single price. Reserves must already be exposed, and
    /// [`Self::enforce_notional_in_auction`] must have run.
    pub(crate) fn uncross<S: EventSink>(&mut self, id: Locate, state: TradingState, out: &mut Outbox<'_, S>) {
        let Some(equilibrium) = self.equilibrium(id, state) else {
            return;
        };
        let price = Price(self.instruments.get(id).grid().price(equilibrium.tick));
        self.publish_auction(id, state, &equilibrium, out);
        let first_match = self.last.match_number;
        if self.order_rules.updates_at_trades {
            self.prepare_rule_for_trades(id, false);
            // A rule's `quantity` has 32 bits. No execution is larger, so there are no more parts than executions.
            for done in (0..equilibrium.quantity).step_by(u32::MAX as usize) {
                let part = u32::try_from(equilibrium.quantity - done).unwrap_or(u32::MAX);
                self.order_rules.update_instrument_at_trade(id, price, Quantity(part));
            }
        }
        let mut left = equilibrium.quantity;
        while left != 0 {
            left -= u64::from(self.cross_one(id, state, price, left, out));
        }
        let trades = (self.last.match_number - first_match) as u32;
        self.auction_traded(id, state, price, equilibrium.quantity, trades);
        self.traded_at(id, price.0, price.0);
        if self.is_banded(id) {
            self.follow_auction(id, state, equilibrium.tick, equilibrium.quantity, out);
        } else {
            self.instruments.phase_mut(id).reference_price = OptionalPrice::some(price.0);
            self.publish_collars(id, out);
        }
        out.control(&Control::Uncrossed {
            instrument: self.instruments.id(id),
            price,
            quantity: equilibrium.quantity,
            cross_type: state.cross_type(),
            scale: self.directory.get(id).data.scale,
        });
    }

    /// Matches the first bid with the first ask. Returns the traded quantity.
    fn cross_one<S: EventSink>(
        &mut self,
        id: Locate,
        state: TradingState,
        price: Price,
        left: u64,
        out: &mut Outbox<'_, S>,
    ) -> Quantity {
        let books = self.auction_books(id, state);
        let slots = [Side::Buy, Side::Sell].map(|side| self.pool.first_in_auction(books, side));
        debug_assert!(!slots.contains(&NONE));
        let open = slots.map(|slot| self.pool.order(slot).open);
        let smaller = open[0].min(open[1]);
        let quantity = u32::try_from(left).map_or(smaller, |left| Quantity(left).min(smaller));
        self.last.match_number += 1;
        let settlement = self.record_crossing(id, slots, quantity, price, out);
        if let Some(settlement) = settlement {
            out.control(&Control::TradeSettled(settlement));
        }
        // Copy the details now, because the loop may remove the bid before it reports the ask.
        let [bid, ask] = slots.map(|slot| self.details[slot as usize]);
        if self.order_rules.updates_at_trades {
            self.order_rules.update_firms_at_trade(&self.firms, bid.firm(), ask.firm(), price, quantity);
        }
        for (slot, other) in [(slots[0], ask), (slots[1], bid)] {
            let order = *self.pool.order(slot);
            let executed = Executed {
                user_ref: owner_ref(order.owner, order.number),
                quantity,
                price,
                liquidity: state.cross_type(),
                match_number: MatchNumber(self.last.match_number),
            };
            let session = owner_session(order.owner);
            if let Some(settlement) = &settlement {
                let to = (session, order.side());
                deliver_with_fee(&mut self.sessions, &self.firms, to, &executed, &other, settlement, out);
            } else if self.sessions.have_levels() {
                let sessions = &mut self.sessions;
                let firms = &self.firms;
                deliver_execution(sessions, firms, session, &executed, &other, out);
            } else {
                out.deliver(&mut self.sessions, session, Event::Executed(&executed));
            }
            if order.open == quantity {
                self.remove_live(slot);
                continue;
            }
            self.risk.resize(self.tracked(slot), quantity);
            self.pool.fill(slot, quantity);
            let extension = self.details[slot as usize].extension;
            if extension != NONE {
                self.extensions.filled_in_auction(extension, order.open - quantity);
            }
        }
        quantity
    }

    /// Updates positions, balances, the stored trades and the market-maker protections. The buyer counts as the
    /// aggressor.
    fn record_crossing<S>(
        &mut self,
        id: Locate,
        slots: [u32; 2],
        quantity: Quantity,
        price: Price,
        out: &Outbox<'_, S>,
    ) -> Option<Settlement> {
        for slot in slots {
            let session = owner_session(self.pool.order(slot).owner);
            let first = self.sessions.get(session).first_protection;
            if first != NONE {
                let group_id = self.details[slot as usize].group_id;
                self.risk.count_execution(first, group_id, id, quantity, out.timestamp);
            }
        }
        self.risk.fill(Matching::Auction, || {
            let [aggressor, resting] = slots.map(|slot| {
                let order = self.pool.order(slot);
                let detail = &self.details[slot as usize];
                TradeSide {
                    owner: order.owner,
                    number: order.number,
                    firm: detail.firm(),
                    client_order_id: detail.client_order_id,
                }
            });
            Trade {
                match_number: self.last.match_number,
                instrument: id,
                quantity,
                price: OptionalPrice::some(price.0),
                side: Side::Buy,
                counted: false,
                resting,
                aggressor,
            }
        })
    }

    fn auction_traded(&mut self, id: Locate, state: TradingState, price: Price, quantity: u64, trades: u32) {
        let statistics = &mut self.instruments.get_mut(id).statistics;
        statistics.traded(price.0, price.0, quantity, trades);
        if state == TradingState::ClosingAuction {
            statistics.closing_price = OptionalPrice::some(price.0);
        }
    }

    /// Exposes the full quantity of reserve orders to an auction. Each order keeps its priority and its display.
    pub(crate) fn expose_reserves(&mut self, id: Locate) {
        let mut index = self.extensions.first_reserve(id);
        while index != NONE {
            let extension = *self.extensions.get(index);
            if !extension.reserve.is_zero() {
                let reserve = self.extensions.expose(index);
                self.pool.raise(extension.slot, reserve);
            }
            index = extension.next;
        }
    }

    /// Holds back the reserves after an auction, and restates each order, in order reference order. Between days
    /// nothing is reported.
    ///
    /// An order keeps what is left of its display, and its priority. If nothing is left, it is refreshed. Any other
    /// change of its display would show the market that it has a reserve.
    pub(crate) fn hide_reserves<S: EventSink>(&mut self, id: Locate, out: &mut Outbox<'_, S>) {
        let mut index = self.extensions.first_reserve(id);
        while index != NONE {
            let extension = *self.extensions.get(index);
            let slot = extension.slot;
            let order = *self.pool.order(extension.slot);
            let left = order.open - self.extensions.hold_back(index);
            if left.is_zero() {
                self.refresh_after_auction(id, index, out);
            } else if left != order.open {
                self.pool.reduce(slot, left);
            }
            if self.day.open && !self.is_expired(slot) {
                let drawn = left.is_zero().then(|| self.display_reference(slot));
                let user_ref = owner_ref(order.owner, order.number);
                let restated = Restated::display(user_ref, self.pool.order(slot).open, drawn);
                let session = owner_session(order.owner);
                out.deliver(&mut self.sessions, session, Event::Restated(&restated));
            }
            index = extension.next;
        }
    }

    fn refresh_after_auction<S: EventSink>(&mut self, id: Locate, index: u32, out: &mut Outbox<'_, S>) {
        let slot = self.extensions.get(index).slot;
        let draw = Draw {
            seed: self.random_seed,
            reference: self.details[slot as usize].reference,
            lot_size: self.instruments.get(id).lot_size,
        };
        let shown = self.extensions.refresh(index, &draw, &mut self.last.reference);
        self.pool.requeue(slot, shown);
        self.publish_added(slot, out);
    }
}
