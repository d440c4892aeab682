//! Makes an opening or closing auction and the price band agree (feature `corrections_0_5`, decision 0166).
//!
//! **Invariant:** after an auction has traded, its price is within the band. Either the reference price follows the
//! auction, or the band bounds the auction, or nothing trades and the instrument is halted for an operator.

use crate::book::uncross::Equilibrium;
use crate::state::machine::StateMachine;
use crate::state::market::band::{Band, HaltedAuction};
use crate::state::market::trading_state::TradingState;
use lockstep_record::event::Refusal;
use lockstep_record::{Locate, Price, Side};

impl StateMachine {
    /// The band that bounds the uncrossing at the end of `state`, given the result that it would have without one.
    pub(super) fn bound_of_auction(&self, id: Locate, state: TradingState, unbounded: &Equilibrium) -> Option<Band> {
        if let Some(band) = self.auction_band(id, state) {
            return Some(band);
        }
        // Dust does not move the band, so it must not trade outside it either.
        let reachable = self.reachable_prices(id, state)?;
        if !self.is_dust(id, unbounded.quantity) {
            return None;
        }
        // Dust is valued at the reference price, which may be a poor estimate if the auction is far above it.
        let price = self.instruments.get(id).grid().magnitude(unbounded.tick);
        let worth = u128::from(price) * u128::from(unbounded.quantity);
        let needs_operator = !reachable.contains(unbounded.tick) && worth >= self.reference_notional_min(id).into();
        if needs_operator { None } else { self.band(id) }
    }

    /// The prices at which the auction that ends `state` may trade without an operator: those within the drift limit
    /// or the band. `None` if these rules do not apply.
    pub(crate) fn reachable_prices(&self, id: Locate, state: TradingState) -> Option<Band> {
        if !self.features.limits_auction_prices() || !state.finds_any_price() {
            return None;
        }
        let band = self.band(id)?;
        let drift = self.current_drift(id)?.range();
        Some(Band { low: drift.low.min(band.low), high: drift.high.max(band.high) })
    }

    /// Where the market is, if the change from the state `from` to `to` must wait for an operator because that is out
    /// of the band's reach.
    pub(super) fn distant_auction(&self, id: Locate, from: TradingState, to: TradingState) -> Option<HaltedAuction> {
        let reachable = self.reachable_prices(id, from)?;
        let instrument = self.instruments.get(id);
        let at = |tick, quantity: u64| HaltedAuction {
            price: Price(instrument.grid().price(tick)),
            quantity: u32::try_from(quantity).unwrap_or(u32::MAX),
        };
        match self.equilibrium(id, from) {
            Some(auction) if !reachable.contains(auction.tick) => return Some(at(auction.tick, auction.quantity)),
            Some(auction) if !self.is_dust(id, auction.quantity) => return None,
            _ if to == TradingState::Closed => return None,
            _ => {}
        }
        // Little or nothing crosses, but the book shows where the market is. Trading would cancel these orders.
        let beyond = [(Side::Buy, reachable.high.saturating_add(1)), (Side::Sell, reachable.low.saturating_sub(1))];
        let (side, _) = beyond.into_iter().find(|&(side, tick)| self.has_depth(id, side, tick))?;
        Some(at(instrument.book.best(side)?, 0))
    }

    /// Refuses an operator's change of state that would end an auction at a distant price, or apply the old band to an
    /// auction that was halted there.
    pub(super) fn check_auction_price(&self, id: Locate, to: TradingState) -> Result<(), Refusal> {
        let from = self.instruments.get(id).state;
        let ends_there = from.uncrosses_before(to) && self.distant_auction(id, from, to).is_some();
        let applies_band = matches!(to, TradingState::Trading | TradingState::VolatilityAuction);
        if ends_there || (applies_band && self.instruments.phase(id).band.halted_auction().is_some()) {
            return Err(Refusal::AuctionBeyondDrift);
        }
        Ok(())
    }
}
