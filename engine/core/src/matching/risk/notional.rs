//! Enforces notional limits at actual execution prices (`docs/reference/matching.md`, "Notional limits").
//!
//! Notional is quantity times the *absolute* price. A limit price does not bound it: a sell may trade far above its
//! limit, a buy at 0 may trade at -500, and a market order has no price. So an order is checked at entry at its
//! *valuation*, and again whenever it is about to execute further from zero than its own limit price. It never executes
//! beyond its *cap*: the highest absolute price at which its quantity fits the limits. Callers of the second check test
//! `risk.is_tracking()` first, so a venue without limits and positions pays one branch.

use crate::book::Limit;
use crate::book::ladder::market_tick;
use crate::book::pool::{LANES, Order, side_of};
use crate::matching::reports::outbox::Outbox;
use crate::matching::request::admission::Admitted;
use crate::matching::request::aggressor::{Aggressor, Outcome};
use crate::matching::risk::funds::budget::Budget;
use crate::state::machine::StateMachine;
use crate::state::market::book_kind::BookKind;
use crate::state::market::trading_state::TradingState;
use crate::state::orders::order::Detail;
use crate::state::orders::peg::PricedPeg;
use crate::state::risk::{OrderRisk, Risk};
use crate::state::sessions::session::owner_session;
use crate::table::NONE;
use lockstep_record::event::{CancelReason, EventSink};
use lockstep_record::{Locate, Price, Quantity, Side};

/// Rounds in which an auction is checked at its exact price. Each cancel can move the price and
/// require another round, so later rounds use twice the price, which limits their number to the
/// bits of a price.
const EXACT_ROUNDS: u32 = 8;

impl StateMachine {
    /// The absolute price at which a new order with a valid `price` is checked against notional limits. It must not
    /// depend on hidden orders, because a reject would reveal them.
    #[inline(always)]
    pub(crate) fn valuation(&self, id: Locate, admitted: &Admitted, price: i64, stop_price: i64) -> u32 {
        let instrument = self.instruments.get(id);
        let side = admitted.side;
        let grid = instrument.grid();
        let is_market = admitted.limit == Limit::Market;
        // Valid prices have at most 31 bits and a sign.
        let mut valuation = if is_market { 0 } else { price.abs() };
        if side == Side::Buy && !is_market && !grid.is_signed() {
            return valuation as u32;
        }
        // A limit order trades only at prices that are better than its limit.
        let mut consider = |price: Option<i64>| {
            valuation = valuation.max(price.map_or(0, |price| match side {
                _ if is_market => price.abs(),
                Side::Buy => -price,
                Side::Sell => price,
            }));
        };
        if admitted.takes {
            consider(instrument.book.best(side.opposite()).map(|tick| grid.price(tick)));
        }
        if admitted.stop || admitted.peg || !admitted.takes {
            let reference = self.instruments.phase(id).reference_price;
            consider(instrument.last_price.or(reference).get());
            consider(Some(stop_price));
        }
        valuation as u32
    }

    /// The cap of an order that is about to trade or rest.
    pub(crate) fn cap(&self, order: &Aggressor, detail: &Detail) -> u64 {
        let counted = OrderRisk {
            session: owner_session(order.owner),
            firm: detail.firm(),
            instrument: order.instrument,
            side: order.admitted.side,
            // Of all aggressors only a repriced pegged order is live, and so has an extension and is in the totals.
            price: u64::from(self.extensions.of(detail.extension).valuation),
        };
        let cap = self.risk.price_cap(&counted, order.open, order.executed);
        let grid = self.instruments.get(order.instrument).grid();
        cap.max(order.admitted.rests_at.map_or(0, |own| grid.magnitude(own)))
    }

    /// The cap of an aggressor, if it could otherwise trade beyond it.
    #[inline(never)]
    pub(crate) fn binding_cap(&self, order: &Aggressor, detail: &Detail) -> Option<u64> {
        let Admitted { side, limit, rests_at, .. } = order.admitted;
        let grid = self.instruments.get(order.instrument).grid();
        // The order's trades lie between its next one and its limit, so one of these is furthest from zero.
        let mut highest = grid.magnitude(match limit {
            Limit::Tick(tick) => tick,
            Limit::Market => market_tick(side),
        });
        if side == Side::Sell || grid.is_signed() {
            highest = highest.max(grid.magnitude(self.next_tick(order)?));
        }
        if rests_at.is_some_and(|own| highest <= grid.magnitude(own)) {
            return None;
        }
        let cap = self.cap(order, detail);
        (highest > cap).then_some(cap)
    }

    /// The price of an aggressor's next trade, in ticks.
    pub(crate) fn next_tick(&self, order: &Aggressor) -> Option<u32> {
        let id = order.instrument;
        let Admitted { side, limit, .. } = order.admitted;
        let resting = self.instruments.get(id).book.best_of_all(side.opposite());
        let resting = resting.filter(|&tick| limit.allows(side, tick));
        let pegged = self.has_pegs(id);
        let pegged = pegged.then(|| self.first_peg_against(id, side, limit));
        let ticks = resting.into_iter().chain(pegged.flatten().map(|priced| priced.tick));
        match side {
            Side::Buy => ticks.min(),
            Side::Sell => ticks.max(),
        }
    }

    /// Executes an aggressor up to its cap, and cancels the remainder if its next trade would be
    /// beyond it. An order cannot skip its best price, so a sell above its cap or a buy below the negated cap does not
    /// trade at all.
    #[cold]
    #[inline(never)]
    pub(crate) fn execute_capped<S: EventSink>(
        &mut self,
        order: &Aggressor,
        cap: u64,
        budget: Option<&mut Budget>,
        detail: &Detail,
        out: &mut Outbox<'_, S>,
    ) -> Outcome {
        let mut outcome = Outcome::untraded(order);
        let grid = self.instruments.get(order.instrument).grid();
        // A binding cap is below the magnitude of a tick, so it fits.
        let cap = cap.cast_signed();
        let next = |machine: &Self| machine.next_tick(order).map(|tick| grid.price(tick));
        let (starts_beyond, limit) = match order.admitted.side {
            Side::Buy => (next(self).is_some_and(|price| price < -cap), grid.tick(cap)),
            Side::Sell => (next(self).is_some_and(|price| price > cap), grid.tick_up(-cap)),
        };
        if !starts_beyond {
            let mut capped = *order;
            capped.admitted.limit = Limit::Tick(limit);
            // The cap does not bind this copy, so `execute` does not recurse further.
            outcome = self.execute(&capped, budget, detail, out);
            let minimum_missed = !order.min_quantity.is_zero() && outcome.traded.is_zero();
            let is_stopped = next(self).is_some_and(|price| price.abs() > cap);
            if outcome.left.is_zero() || minimum_missed || !is_stopped {
                return outcome;
            }
        }
        self.cancel_remainder(order, outcome.left, CancelReason::NotionalLimit, out);
        Outcome { left: Quantity::ZERO, ..outcome }
    }

    /// Returns whether a resting pegged order would exceed a notional limit at its current price.
    pub(crate) fn exceeds_notional(&self, priced: &PricedPeg) -> bool {
        let id = self.pool.order(priced.slot).instrument();
        let price = self.instruments.get(id).grid().magnitude(priced.tick);
        self.risk.is_tracking() && price > self.cap_of(priced.slot)
    }

    fn cap_of(&self, slot: u32) -> u64 {
        let counted = self.order_risk(slot);
        let order = self.pool.order(slot);
        live_cap(&self.risk, &counted, order, self.limit_of(slot))
    }

    /// Cancels the orders that would exceed a notional limit at the auction price. Reserves must
    /// already be exposed.
    #[cold]
    pub(crate) fn enforce_notional_in_auction<S: EventSink>(
        &mut self,
        id: Locate,
        state: TradingState,
        out: &mut Outbox<'_, S>,
    ) {
        if !self.risk.is_tracking() {
            return;
        }
        let grid = self.instruments.get(id).grid();
        // The orders that are left fit at every price in `lowest..=highest`.
        let mut lowest = 0;
        let mut highest = 0;
        let mut round = 0;
        // A price that needs an operator does not trade, so it must cancel no order.
        let reachable = self.reachable_prices(id, state);
        while let Some(auction) = self.equilibrium(id, state)
            && reachable.is_none_or(|prices| prices.contains(auction.tick))
            && let next = grid.price(auction.tick)
            && !(lowest..=highest).contains(&next)
        {
            let checked = next * if round < EXACT_ROUNDS { 1 } else { 2 };
            (lowest, highest) = (lowest.min(checked), highest.max(checked));
            round += 1;
            let price = checked.unsigned_abs();
            let revalued = |counted: OrderRisk| OrderRisk { price: price.max(counted.price), ..counted };
            // An order that fits counts at this price while the following ones are checked, because they execute
            // together.
            self.for_each_undervalued(id, state, checked, |machine, slot| {
                out.sink.progress();
                if price > machine.cap_of(slot) {
                    return machine.cancel_live(slot, CancelReason::NotionalLimit, out);
                }
                let counted = machine.order_risk(slot);
                let open = machine.open_of(slot);
                machine.risk.revalue(&counted, &revalued(counted), open);
            });
            self.for_each_undervalued(id, state, checked, |machine, slot| {
                out.sink.progress();
                let counted = machine.order_risk(slot);
                let open = machine.open_of(slot);
                machine.risk.revalue(&revalued(counted), &counted, open);
            });
        }
    }

    /// Visits the orders of an auction whose limit does not bound their notional at `price`: market orders, and sells
    /// below a positive price or buys above a negative one. `visit` may cancel the order.
    fn for_each_undervalued(
        &mut self,
        id: Locate,
        state: TradingState,
        price: i64,
        mut visit: impl FnMut(&mut Self, u32),
    ) {
        let grid = self.instruments.get(id).grid();
        let takes_part = |book_kind: &BookKind| *book_kind != BookKind::Close || state == TradingState::ClosingAuction;
        for book_kind in BookKind::ALL.into_iter().filter(takes_part) {
            for lane in 0..LANES {
                let is_undervalued = |&(_, limit): &(u32, u32)| match side_of(lane) {
                    Side::Buy if price < 0 => grid.price(limit) > price,
                    Side::Sell if price > 0 => grid.price(limit) < price,
                    side => limit == market_tick(side),
                };
                let mut next = self.pool.next_level(self.instruments.book(id, book_kind), lane, None);
                while let Some((level, limit)) = next.filter(is_undervalued) {
                    let mut slot = self.pool.level(level).head;
                    while slot != NONE {
                        let behind = self.pool.order(slot).next;
                        visit(self, slot);
                        slot = behind;
                    }
                    next = self.pool.level_behind(self.instruments.book(id, book_kind), lane, limit);
                }
            }
        }
    }
}

/// The cap of a live order without a hidden reserve that was entered at the price `limit`. It is
/// never below its absolute value, because lowering a risk limit does not affect accepted orders.
pub(crate) fn live_cap(risk: &Risk, counted: &OrderRisk, order: &Order, limit: i64) -> u64 {
    let floor = if Price(limit).is_market() { 0 } else { limit.unsigned_abs() };
    risk.price_cap(counted, order.open, order.executed).max(floor)
}
