//! Enforces notional limits at actual execution prices (`docs/matching.md`, "Notional limits").
//!
//! A limit price bounds a buy's notional, but not a sell's, and a market order has no price. So an order is checked at
//! entry at its *valuation*, and again whenever it is about to execute above its own limit price. It never executes
//! above its *cap*: the highest price at which its quantity fits the limits. Callers of the second check test
//! `risk.tracking` first, so a venue without limits and positions pays one branch.

use crate::book::pool::{LANES, side_of};
use crate::book::uncross::market_tick;
use crate::book::{Limit, TICK_MAX};
use crate::rules::admission::Admitted;
use crate::rules::execution::{Aggressor, Outcome, live_cap};
use crate::rules::outbox::Outbox;
use crate::state::book_kind::BookKind;
use crate::state::machine::StateMachine;
use crate::state::order::Detail;
use crate::state::peg::PricedPeg;
use crate::state::risk::Counted;
use crate::state::session::owner_session;
use crate::state::trading_state::TradingState;
use crate::table::NONE;
use lockstep_record::event::{CancelReason, EventSink};
use lockstep_record::{Locate, Side};

/// Rounds in which an auction is checked at its exact price. Each cancel can raise the price and
/// require another round, so later rounds use twice the price, which limits their number to the
/// bits of a price.
const EXACT_ROUNDS: u32 = 8;

impl StateMachine {
    /// The price at which a new order with a valid `price` is checked against notional limits, in 1/10,000. It must not
    /// depend on hidden orders, because a reject would reveal them.
    #[inline(always)]
    pub(crate) fn valuation(
        &self,
        id: Locate,
        admitted: &Admitted,
        price: u64,
        stop_price: u64,
    ) -> u32 {
        // Valid prices are at most PRICE_CEILING, which has 31 bits.
        let mut valuation = match (admitted.side, admitted.limit) {
            (Side::Buy, Limit::Tick(_)) => return price as u32,
            (Side::Sell, Limit::Tick(_)) => price as u32,
            (_, Limit::Market) => 0,
        };
        let instrument = self.instruments.get(id);
        if admitted.takes {
            let best = instrument.book.best(admitted.side.opposite());
            valuation = valuation.max(best.unwrap_or(0) * instrument.tick_size);
        }
        if admitted.stop || admitted.peg || !admitted.takes {
            let last = match instrument.last_price {
                0 => self.instruments.phase(id).reference_price,
                last => last,
            };
            valuation = valuation.max(last).max(stop_price as u32);
        }
        valuation
    }

    /// The cap of an order that is about to trade or rest, in ticks; `TICK_MAX` if it has none.
    pub(crate) fn cap_tick(&self, order: &Aggressor, detail: &Detail) -> u32 {
        let counted = Counted {
            session: owner_session(order.owner),
            firm: detail.firm(),
            instrument: order.instrument,
            side: order.admitted.side,
            // Of all aggressors only a repriced pegged order is live, and so has an extension and is in the totals.
            price: u64::from(self.extensions.of(detail.extension).valuation),
        };
        let cap = self.risk.price_cap(&counted, order.open, order.executed);
        let tick = cap / u64::from(self.instruments.get(order.instrument).tick_size);
        (tick.min(u64::from(TICK_MAX)) as u32).max(order.admitted.rests_at.unwrap_or(0))
    }

    /// The cap of an aggressor in ticks, if it could otherwise trade above it.
    #[inline(never)]
    pub(crate) fn binding_cap(&self, order: &Aggressor, detail: &Detail) -> Option<u32> {
        let highest = match (order.admitted.side, order.admitted.limit) {
            (Side::Buy, Limit::Tick(tick)) => tick,
            (Side::Buy, Limit::Market) => TICK_MAX,
            (Side::Sell, _) => self.next_tick(order)?,
        };
        if order.admitted.rests_at.is_some_and(|own| highest <= own) {
            return None;
        }
        let cap = self.cap_tick(order, detail);
        (highest > cap).then_some(cap)
    }

    /// The price of an aggressor's next trade, in ticks.
    fn next_tick(&self, order: &Aggressor) -> Option<u32> {
        let (id, Admitted { side, limit, .. }) = (order.instrument, order.admitted);
        let resting = self.instruments.get(id).book.best_of_all(side.opposite());
        let resting = resting.filter(|&tick| limit.allows(side, tick));
        let pegged = self.pegs.any() && self.pegs.any_of(id.0);
        let pegged = pegged.then(|| self.first_peg_against(id, side, limit));
        let ticks = resting
            .into_iter()
            .chain(pegged.flatten().map(|priced| priced.tick));
        match side {
            Side::Buy => ticks.min(),
            Side::Sell => ticks.max(),
        }
    }

    /// Executes an aggressor up to its cap, and cancels the remainder if its next trade would be
    /// above it. A sell's first trade is its highest, so a capped sell does not trade at all.
    #[cold]
    #[inline(never)]
    pub(crate) fn execute_capped<S: EventSink>(
        &mut self,
        order: &Aggressor,
        cap: u32,
        detail: &Detail,
        out: &mut Outbox<'_, S>,
    ) -> Outcome {
        let mut outcome = Outcome::untraded(order);
        if order.admitted.side == Side::Buy {
            let mut capped = *order;
            capped.admitted.limit = Limit::Tick(cap);
            // The cap does not bind this copy, so `execute` does not recurse further.
            outcome = self.execute(&capped, detail, out);
            let minimum_missed = order.min_quantity != 0 && outcome.traded == 0;
            let is_stopped = self.next_tick(order).is_some_and(|tick| tick > cap);
            if outcome.left == 0 || minimum_missed || !is_stopped {
                return outcome;
            }
        }
        self.cancel_remainder(order, outcome.left, CancelReason::NotionalLimit, out);
        Outcome { left: 0, ..outcome }
    }

    /// Returns whether a resting pegged order would exceed a notional limit at its current price.
    pub(crate) fn exceeds_notional(&self, priced: &PricedPeg) -> bool {
        let id = self.pool.order(priced.slot).instrument();
        let price = u64::from(priced.tick) * u64::from(self.instruments.get(id).tick_size);
        self.risk.tracking && price > self.cap_of(priced.slot)
    }

    fn cap_of(&self, slot: u32) -> u64 {
        let (counted, order) = (self.counted(slot), self.pool.order(slot));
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
        let (mut checked, mut round) = (0, 0);
        while let Some(next) = self.equilibrium(id, state).filter(|e| e.tick > checked) {
            checked = next
                .tick
                .saturating_mul(if round < EXACT_ROUNDS { 1 } else { 2 });
            round += 1;
            let price = u64::from(checked) * u64::from(self.instruments.get(id).tick_size);
            // An order that fits counts at this price while the following ones are checked, because they execute
            // together.
            self.for_each_undervalued(id, state, checked, |machine, slot| {
                out.sink.progress();
                if price > machine.cap_of(slot) {
                    return machine.cancel_live(slot, CancelReason::NotionalLimit, out);
                }
                let (counted, open) = (machine.counted(slot), machine.open_of(slot));
                machine.risk.closed(&counted, open);
                machine.risk.opened(&Counted { price, ..counted }, open);
            });
            self.for_each_undervalued(id, state, checked, |machine, slot| {
                out.sink.progress();
                let (counted, open) = (machine.counted(slot), machine.open_of(slot));
                machine.risk.closed(&Counted { price, ..counted }, open);
                machine.risk.opened(&counted, open);
            });
        }
    }

    /// Visits the orders of an auction that count at less than `tick` but may execute at it: market orders, and sells
    /// with a lower limit. `visit` may cancel the order.
    fn for_each_undervalued(
        &mut self,
        id: Locate,
        state: TradingState,
        tick: u32,
        mut visit: impl FnMut(&mut Self, u32),
    ) {
        let takes_part = |book_kind: &BookKind| {
            *book_kind != BookKind::Close || state == TradingState::ClosingAuction
        };
        for book_kind in BookKind::ALL.into_iter().filter(takes_part) {
            for lane in 0..LANES {
                let is_undervalued = |&(_, limit): &(u32, u32)| match side_of(lane) {
                    Side::Buy => limit == market_tick(Side::Buy),
                    Side::Sell => limit < tick,
                };
                let mut next =
                    self.pool
                        .next_level(self.instruments.book(id, book_kind), lane, None);
                while let Some((level, limit)) = next.filter(is_undervalued) {
                    let mut slot = self.pool.level(level).head;
                    while slot != NONE {
                        let behind = self.pool.order(slot).next;
                        visit(self, slot);
                        slot = behind;
                    }
                    next =
                        self.pool
                            .level_behind(self.instruments.book(id, book_kind), lane, limit);
                }
            }
        }
    }
}
