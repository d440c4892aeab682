//! Replaces the last price when its trade is broken (feature `live_prices`, decision 0122).

use crate::matching::reports::outbox::Outbox;
use crate::state::machine::StateMachine;
use crate::state::orders::stop::{Trigger, reach};
use crate::state::price::OptionalPrice;
use crate::state::risk::trade::Trade;
use lockstep_record::event::EventSink;

impl StateMachine {
    /// Corrects the last price after a trade was broken. If that was its instrument's last valid trade, the one before
    /// it sets the last price, and triggers stops as a new trade would. If that price is not stored, there is no last
    /// price.
    pub(crate) fn restore_last_price<S: EventSink>(&mut self, broken: &Trade, out: &mut Outbox<'_, S>) {
        let id = broken.instrument;
        let trades = &self.risk.trades;
        let progress = &mut || out.sink.progress();
        let mut previous: Option<&Trade> = None;
        for trade in trades.valid_beside(broken, progress) {
            if trade.match_number > broken.match_number {
                return;
            }
            previous = previous.filter(|it| it.match_number > trade.match_number).or(Some(trade));
        }
        let price = |trade: Option<&Trade>| trade.map_or(OptionalPrice::NONE, |trade| trades.price(trade));
        let instrument = self.instruments.get_mut(id);
        instrument.statistics.last_price = price(previous.filter(|trade| trade.match_number >= trades.today));
        let grid = instrument.grid();
        let broken_height = instrument.last_height();
        instrument.last_price = OptionalPrice::NONE;
        let Some(price) = price(previous).get().filter(|&price| grid.contains(price)) else {
            return;
        };
        // A trailing stop that has followed the broken trade would be triggered by the way back.
        let restart = |side, trigger: Trigger| {
            let has_followed = broken_height != 0 && trigger.extreme == reach(side, broken_height);
            if has_followed { Trigger::trailing(side, trigger.offset, 0, grid.height(price) as u32) } else { trigger }
        };
        self.stops.change_triggers(id.0, restart, progress);
        self.traded_at(id, price, price);
    }
}
