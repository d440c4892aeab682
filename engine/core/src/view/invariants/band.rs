//! Checks of an instrument's price band.

use crate::state::machine::StateMachine;
use crate::state::market::trading_state::TradingState;
use crate::state::price::OptionalPrice;
use lockstep_record::codes::collar_action;
use lockstep_record::{Locate, Side, Timestamp};

impl StateMachine {
    pub(super) fn check_band(&self, id: Locate) -> Result<(), &'static str> {
        let instrument = self.instruments.get(id);
        let phase = self.instruments.phase(id);
        if phase.parameters.collar_action == collar_action::REPRICE && !self.features.corrections_0_4 {
            return Err("a collar reprices orders without its feature");
        }
        if instrument.grid().is_signed() && phase.band.parameters.needs_positive_prices() {
            return Err("an instrument with zero or negative prices has a drift limit or a reference notional");
        }
        let has_band = self.is_banded(id) && phase.reference_price != OptionalPrice::NONE;
        if has_band != (phase.band.anchor != OptionalPrice::NONE) {
            return Err("a band and its anchor do not exist together");
        }
        let is_stopped = matches!(instrument.state, TradingState::Halted | TradingState::Closed);
        let may_wait = has_band && is_stopped && self.features.corrections_0_5;
        if phase.band.halted_auction().is_some() && !may_wait {
            return Err("an instrument waits for a reference price, but takes orders or has no band");
        }
        if !has_band {
            return Ok(());
        }
        let is_valid = |price| price == self.valid_reference(id, price);
        if !is_valid(phase.reference_price) || !is_valid(phase.band.anchor) {
            return Err("a band's reference price or anchor is not a valid price");
        }
        if !self.is_trading(id) {
            return Ok(());
        }
        let is_beyond = |side| {
            let best = instrument.book.best_of_all(side);
            self.band(id).zip(best).is_some_and(|(band, tick)| band.is_beyond_edge(side, tick))
        };
        if is_beyond(Side::Buy) || is_beyond(Side::Sell) {
            return Err("a bid rests above the band, or an offer below it");
        }
        if self.needs_step(id) && phase.band.follows_at == Timestamp(0) {
            return Err("the book lies beyond the reference price, but no step is due");
        }
        Ok(())
    }
}
