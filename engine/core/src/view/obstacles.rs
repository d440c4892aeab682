//! What keeps an instrument from trading at its market's price, so that no operator has to look for it.

use crate::state::machine::StateMachine;
use crate::state::schedule::NEVER;
use crate::state::trading_state::TradingState;
use lockstep_record::{InstrumentId, Locate, Side};

/// Why a live instrument trades not at all, or only at prices that its market may have left.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Obstacle {
    Halted,
    /// It is in pre-open or in an auction, and its schedule does not prescribe that.
    Auction,
    /// It is funded and collared, and rejects orders until it has a reference price.
    NoReferencePrice,
    /// Its reference price has moved as far as it may without an operator.
    DriftLimit,
    /// A displayed bid is at the upper edge of its band, or an offer at the lower one. Or the band has stopped an
    /// order, and apart from dust the displayed orders of the other side are all outside it.
    BandEdge,
}

impl Obstacle {
    pub const ALL: [Self; 5] = [Self::Halted, Self::Auction, Self::NoReferencePrice, Self::DriftLimit, Self::BandEdge];

    /// The names of [`Self::ALL`] in metrics and in the admin protocol.
    pub const NAMES: [&str; 5] = ["halted", "auction", "no_reference_price", "drift_limit", "band_edge"];
}

/// What the activation of the feature `corrections_0_4` would do to an instrument.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BandEffect {
    /// It would reject orders until it has a reference price.
    Closes,
    /// It has a bid above its future band, or an offer below it.
    CancelsOrders,
}

impl StateMachine {
    /// `None` if the activation would leave a defined instrument's orders alone. Call it while the feature is inactive.
    pub fn band_effect(&self, id: InstrumentId) -> Option<BandEffect> {
        let id = self.instruments.locate(id);
        if !self.instruments.is_live(id) || !self.instruments.get(id).collared {
            return None;
        }
        let Some(centre) = self.valid_reference(id, self.market_centre(id)).get() else {
            return self.risk.ledger.is_funded(id).then_some(BandEffect::Closes);
        };
        let band = self.band_around(id, centre)?;
        let book = &self.instruments.get(id).book;
        let is_beyond = |side| book.best_of_all(side).is_some_and(|tick| band.is_beyond_edge(side, tick));
        [Side::Buy, Side::Sell].into_iter().any(is_beyond).then_some(BandEffect::CancelsOrders)
    }

    /// The first obstacle that applies to the instrument with this locate.
    pub fn obstacle_at(&self, id: Locate) -> Option<Obstacle> {
        if !self.instruments.is_live(id) {
            return None;
        }
        let state = self.instruments.get(id).state;
        if state == TradingState::Halted {
            Some(Obstacle::Halted)
        } else if state.accumulates() && self.day.open && self.scheduled_state(id) != Some(state) && !self.is_ending(id)
        {
            Some(Obstacle::Auction)
        } else if self.lacks_reference_price(id) {
            Some(Obstacle::NoReferencePrice)
        } else if self.drift(id).is_some_and(|drift| drift.is_at_limit()) {
            Some(Obstacle::DriftLimit)
        } else {
            (self.is_trading(id) && self.is_at_band_edge(id)).then_some(Obstacle::BandEdge)
        }
    }

    /// The id and the obstacle of each instrument, by id, without the first `skipped` instruments.
    pub fn obstacles(&self, skipped: usize) -> impl Iterator<Item = (InstrumentId, Option<Obstacle>)> + '_ {
        let locates = self.instruments.locates.by_id_from(skipped);
        locates.map(|id| (self.instruments.id(id), self.obstacle_at(id)))
    }

    /// Returns whether a scheduled auction is in its random extension.
    fn is_ending(&self, id: Locate) -> bool {
        let phase = self.instruments.phase(id);
        phase.call_ends.0 != 0 && phase.call_ms == NEVER
    }

    fn is_at_band_edge(&self, id: Locate) -> bool {
        let instrument = self.instruments.get(id);
        let grid = instrument.grid();
        let is_at_edge = |side| {
            let (band, best) = self.band(id).zip(instrument.book.best(side))?;
            // The end of the range of prices is no obstacle.
            let edge = Some(band.edge(side)).filter(|&edge| edge != 1 && edge != self.tick_max(id))?;
            Some(grid.price(best) == self.ticks.get(id).nearest(grid.price(edge), grid.tick_size, side == Side::Buy))
        };
        let is_stopped = |side: Side| {
            self.instruments.phase(id).band.has_stopped[side as usize]
                && instrument.book.best(side.opposite()).is_some()
                && self.band(id).is_some_and(|band| !self.has_depth(id, side.opposite(), band.edge(side)))
        };
        [Side::Buy, Side::Sell].into_iter().any(|side| is_at_edge(side) == Some(true) || is_stopped(side))
    }
}
