//! Price collars: how far from the reference price and from the last trade an order may trade.
//!
//! Collars limit only trades; a resting order may have any price. Both collars are calculated before the order trades.

use crate::book::{Limit, TICK_MAX};
use crate::rules::execution::{Aggressor, Outcome};
use crate::rules::outbox::Outbox;
use crate::state::instrument::Instrument;
use crate::state::machine::StateMachine;
use crate::state::order::Detail;
use crate::state::schedule::Phase;
use crate::state::trading_state::TradingState;
use lockstep_record::event::{CancelReason, EventSink};
use lockstep_record::{Locate, Side};

/// A collar's width is in units of 1/10,000.
const WHOLE: u64 = 10_000;

/// The worst tick at which an order of a side may trade; `None` = any.
pub(crate) fn collar_tick(instrument: &Instrument, phase: &Phase, side: Side) -> Option<u32> {
    let reference = phase.reference_price;
    let last = match instrument.statistics.last_price {
        0 => reference,
        last => last,
    };
    let collars = [
        (reference, phase.rules.static_collar),
        (last, phase.rules.dynamic_collar),
    ];
    let ticks = collars
        .into_iter()
        .filter(|&(around, width)| around != 0 && width != 0)
        .map(|(around, width)| {
            let (around, tick_size) = (u64::from(around), u64::from(instrument.tick_size));
            let distance = around * u64::from(width) / WHOLE;
            let tick = match side {
                Side::Buy => (around + distance) / tick_size,
                Side::Sell => around.saturating_sub(distance).div_ceil(tick_size),
            };
            tick.min(u64::from(TICK_MAX)) as u32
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
        let stopped =
            outcome.left != 0 && !minimum_missed && !outcome.limited && self.would_take(order);
        let left = match (stopped, volatility) {
            (false, _) => Remainder::Normal,
            (true, false) => Remainder::Canceled(CancelReason::MarketCollar),
            (true, true) => Remainder::Auction,
        };
        (outcome, left)
    }

    /// Starts a volatility auction because a collar has stopped an order.
    pub(crate) fn call_volatility_auction<S: EventSink>(
        &mut self,
        id: Locate,
        out: &mut Outbox<'_, S>,
    ) {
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
