//! Price collars: how far from the reference price and from the last trade an order may trade.
//!
//! Collars limit only trades; a resting order may have any price. Both collars are calculated before the order trades.

use crate::book::Limit;
use crate::rules::execution::{Aggressor, Outcome};
use crate::rules::outbox::Outbox;
use crate::state::instrument::Instrument;
use crate::state::machine::StateMachine;
use crate::state::order::Detail;
use crate::state::schedule::Phase;
use crate::state::trading_state::TradingState;
use lockstep_record::event::{CancelReason, EventSink};
use lockstep_record::{Locate, Side};

/// A percentage collar's width is in units of 1/10,000.
const WHOLE: i64 = 10_000;

/// The worst tick at which an order of a side may trade; `None` = any.
pub(crate) fn collar_tick(instrument: &Instrument, phase: &Phase, side: Side) -> Option<u32> {
    let (grid, rules, reference) = (instrument.grid(), &phase.rules, phase.reference_price);
    let last = instrument.statistics.last_price.or(reference);
    let collars = [
        (reference, rules.static_collar, rules.static_collar_ticks),
        (last, rules.dynamic_collar, rules.dynamic_collar_ticks),
    ];
    let ticks = collars.into_iter().filter_map(|(around, fraction, ticks)| {
        // A price from before `price_min` was raised centres no collar.
        let around = around.get().filter(|&price| price > grid.price(0))?;
        let relative = (fraction != 0).then(|| around * i64::from(fraction) / WHOLE);
        let absolute = (ticks != 0).then(|| i64::from(ticks) * i64::from(grid.tick_size));
        let distance = relative.into_iter().chain(absolute).min()?;
        Some(match side {
            Side::Buy => grid.tick(around + distance),
            Side::Sell => grid.tick_up(around - distance),
        })
    });
    match side {
        Side::Buy => ticks.min(),
        Side::Sell => ticks.max(),
    }
}

impl StateMachine {
    /// Returns whether a limit price is outside a collar whose action is to reject.
    #[cold]
    pub(crate) fn breaks_collar(&self, id: Locate, side: Side, tick: u32) -> bool {
        let (instrument, phase) = (self.instruments.get(id), self.instruments.phase(id));
        let collar = collar_tick(instrument, phase, side);
        phase.rules.collar_action == b'R'
            && collar.is_some_and(|collar| match side {
                Side::Buy => tick > collar,
                Side::Sell => tick < collar,
            })
    }

    /// Executes an order within the collars. Also returns what happens to the remainder.
    #[cold]
    pub(crate) fn execute_in_collar<S: EventSink>(
        &mut self,
        order: &Aggressor,
        detail: &Detail,
        out: &mut Outbox<'_, S>,
    ) -> (Outcome, Remainder) {
        let id = order.instrument;
        let side = order.admitted.side;
        let (instrument, phase) = (self.instruments.get(id), self.instruments.phase(id));
        let volatility = phase.rules.collar_action == b'V';
        let Some(collar) = collar_tick(instrument, phase, side) else {
            return (self.execute(order, detail, out), Remainder::Normal);
        };
        let mut bounded = *order;
        bounded.admitted.limit = match (side, order.admitted.limit) {
            (_, Limit::Market) => Limit::Tick(collar),
            (Side::Buy, Limit::Tick(tick)) => Limit::Tick(tick.min(collar)),
            (Side::Sell, Limit::Tick(tick)) => Limit::Tick(tick.max(collar)),
        };
        let outcome = self.execute(&bounded, detail, out);
        let minimum_missed = order.min_quantity != 0 && outcome.traded == 0;
        let stopped = outcome.left != 0 && !minimum_missed && !outcome.limited && self.would_take(order);
        let left = match (stopped, volatility) {
            (false, _) => Remainder::Normal,
            (true, false) => Remainder::Canceled(CancelReason::MarketCollar),
            (true, true) => Remainder::Auction,
        };
        (outcome, left)
    }

    /// Starts a volatility auction because a collar has stopped an order.
    pub(crate) fn call_volatility_auction<S: EventSink>(&mut self, id: Locate, out: &mut Outbox<'_, S>) {
        self.enter_state(id, TradingState::VolatilityAuction, out);
        let rules = self.instruments.phase(id).rules;
        let (duration_ms, random_end_ms) = (rules.duration_ms, rules.random_end_ms);
        let next = TradingState::Trading;
        self.time_call(id, duration_ms, random_end_ms, next, out.timestamp);
    }
}

/// What happens to the remainder of an order that has traded within the collars.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Remainder {
    /// It is handled as without collars.
    Normal,
    /// It is cancelled.
    Canceled(CancelReason),
    /// It takes part in the volatility auction that has begun.
    Auction,
}
