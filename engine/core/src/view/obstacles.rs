//! What keeps an instrument from trading at its market's price, so that no operator has to look for it.

use crate::state::machine::StateMachine;
use crate::state::market::schedule::NEVER;
use crate::state::market::trading_state::TradingState;
use lockstep_record::{InstrumentId, Locate, Price, Side};

/// Why a live instrument trades not at all, or only at prices that its market may have left.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Obstacle {
    Halted,
    /// The instrument is in pre-open or in an auction, and its schedule does not prescribe that.
    Auction,
    /// The instrument is funded and collared, and rejects orders until it has a reference price.
    NoReferencePrice,
    /// The reference price has moved as far as it may without an operator.
    DriftLimit,
    /// A displayed bid is at the upper edge of its band, or an offer at the lower one. Or the band has stopped an
    /// order, and apart from dust the displayed orders of the other side are all outside it.
    BandEdge,
    /// An auction was halted at a price beyond the drift limit, and the instrument needs a reference price to resume.
    HaltedAuction,
}

impl Obstacle {
    pub const ALL: [Self; 6] =
        [Self::Halted, Self::Auction, Self::NoReferencePrice, Self::DriftLimit, Self::BandEdge, Self::HaltedAuction];

    /// The names of [`Self::ALL`] in metrics and in the admin protocol.
    pub const NAMES: [&str; 6] =
        ["halted", "auction", "no_reference_price", "drift_limit", "band_edge", "halted_auction"];
}

/// What the activation of the feature `corrections_0_4` would do to an instrument.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BandEffect {
    /// The instrument would reject orders until it has a reference price.
    Closes,
    /// The instrument has a bid above its future band, or an offer below it.
    CancelsOrders { centre: Price },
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
        (is_beyond(Side::Buy) || is_beyond(Side::Sell)).then_some(BandEffect::CancelsOrders { centre: Price(centre) })
    }

    /// The first obstacle that applies to the instrument with this locate.
    pub fn obstacle_at(&self, id: Locate) -> Option<Obstacle> {
        if !self.instruments.is_live(id) {
            return None;
        }
        let state = self.instruments.get(id).state;
        let is_unscheduled_auction = state.accumulates()
            && self.day.open
            && self.scheduled_state(id) != Some(state)
            && !self.is_in_random_extension(id);
        if state == TradingState::Halted && self.instruments.phase(id).band.halted_auction().is_some() {
            Some(Obstacle::HaltedAuction)
        } else if state == TradingState::Halted {
            Some(Obstacle::Halted)
        } else if is_unscheduled_auction {
            Some(Obstacle::Auction)
        } else if self.lacks_reference_price(id) {
            Some(Obstacle::NoReferencePrice)
        } else if self.drift(id).is_some_and(|drift| drift.is_at_limit()) {
            Some(Obstacle::DriftLimit)
        } else if self.is_trading(id) && self.is_at_band_edge(id) {
            Some(Obstacle::BandEdge)
        } else {
            None
        }
    }

    /// The id and the obstacle of each instrument, by id, without the first `skipped` instruments.
    pub fn obstacles(&self, skipped: usize) -> impl Iterator<Item = (InstrumentId, Option<Obstacle>)> + '_ {
        let locates = self.instruments.locates.by_id_from(skipped);
        locates.map(|id| (self.instruments.id(id), self.obstacle_at(id)))
    }

    /// Returns whether a scheduled auction is in its random extension.
    fn is_in_random_extension(&self, id: Locate) -> bool {
        let phase = self.instruments.phase(id);
        phase.call_ends.0 != 0 && phase.call_ms == NEVER
    }

    fn is_at_band_edge(&self, id: Locate) -> bool {
        let instrument = self.instruments.get(id);
        let grid = instrument.grid();
        let Some(band) = self.band(id) else {
            return false;
        };
        let is_at_edge = |side| {
            let Some(best) = instrument.book.best(side) else {
                return false;
            };
            let edge = band.edge(side);
            // The end of the range of prices is no obstacle.
            if edge == 1 || edge == self.tick_max(id) {
                return false;
            }
            grid.price(best) == self.ticks.get(id).nearest(grid.price(edge), grid.tick_size, side == Side::Buy)
        };
        let is_stopped = |side: Side| {
            self.instruments.phase(id).band.has_stopped[side as usize]
                && instrument.book.best(side.opposite()).is_some()
                && !self.has_depth(id, side.opposite(), band.edge(side))
        };
        [Side::Buy, Side::Sell].into_iter().any(|side| is_at_edge(side) || is_stopped(side))
    }
}
