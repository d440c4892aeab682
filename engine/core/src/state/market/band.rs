//! The price band of a collared instrument under the feature `corrections_0_4`. `matching/market/band.rs` has the
//! rules.

use crate::book::Limit;
use crate::state::price::OptionalPrice;
use lockstep_record::{PartTag, Parts, Price, Side, Timestamp};

/// Collars and drift limits are in units of 1/10,000 of the price, so this is the whole price.
pub(crate) const COLLAR_MAX: u32 = 10_000;

/// The keys of an instrument's definition that say how its reference price begins and moves.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ReferenceParameters {
    /// The reference price of an instrument that has neither one nor a last trade.
    pub first_price: OptionalPrice,
    /// The smallest price times quantity that moves the reference price, in the instrument's units. 0 =
    /// [`Self::NOTIONAL_FACTOR`] times its minimum order notional.
    pub notional_min: u64,
    /// How far the reference price may be from its anchor, in 1/10,000 of the anchor. 0 = [`Self::DRIFT_FACTOR`] times
    /// the wider collar.
    pub drift_max: u32,
}

impl ReferenceParameters {
    pub const NONE: Self = Self { first_price: OptionalPrice::NONE, notional_min: 0, drift_max: 0 };
    pub const NOTIONAL_FACTOR: u64 = 500;
    pub const DRIFT_FACTOR: u32 = 5;

    /// Reads the parameters from an instrument's definition. `None` if a part is malformed or out of range.
    pub(crate) fn read(parts: Parts<'_>) -> Option<Self> {
        let parameters = Self {
            first_price: match parts.find(PartTag::INITIAL_REFERENCE_PRICE) {
                Some(part) => OptionalPrice(part.i32()?),
                None => OptionalPrice::NONE,
            },
            notional_min: match parts.find(PartTag::REFERENCE_NOTIONAL_MIN) {
                Some(part) => part.u64()?,
                None => 0,
            },
            drift_max: match parts.find(PartTag::REFERENCE_DRIFT_MAX) {
                Some(part) => part.u32()?,
                None => 0,
            },
        };
        parameters.is_legal().then_some(parameters)
    }

    /// Returns whether a definition may have these values.
    pub fn is_legal(&self) -> bool {
        self.drift_max <= COLLAR_MAX
    }

    /// Returns whether a value is meaningless at a price of zero.
    pub fn needs_positive_prices(&self) -> bool {
        self.notional_min != 0 || self.drift_max != 0
    }
}

/// What an instrument stores besides its reference price.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct BandState {
    pub parameters: ReferenceParameters,
    /// The centre of the range in which the reference price may move. Set exactly while the instrument has a band.
    pub anchor: OptionalPrice,
    /// The anchor's hourly steps count from this time.
    pub anchored_at: Timestamp,
    /// When the reference price next follows the book; 0 = the book does not lie beyond it.
    pub follows_at: Timestamp,
    /// No order starts a volatility auction before this time.
    pub auction_from: Timestamp,
    /// For buy and for sell orders: whether the band has rejected, repriced or cancelled one since the last trade that
    /// was not dust. No rule depends on it: it tells operators that the market may have left the band.
    pub has_stopped: [bool; 2],
    /// The fields of [`Self::halted_auction`]. An `Option` would cost each instrument another cache line.
    pub halted_price: OptionalPrice,
    pub halted_quantity: u32,
}

/// Where the market was when an auction was halted beyond the drift limit. No rule depends on these values: they help
/// the operator to choose a price.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HaltedAuction {
    pub price: Price,
    /// What would have traded at `price`. 0 if that is only the best displayed price of one side. It saturates.
    pub quantity: u32,
}

impl BandState {
    pub const NONE: Self = Self {
        parameters: ReferenceParameters::NONE,
        anchor: OptionalPrice::NONE,
        anchored_at: Timestamp(0),
        follows_at: Timestamp(0),
        auction_from: Timestamp(0),
        has_stopped: [false; 2],
        halted_price: OptionalPrice::NONE,
        halted_quantity: 0,
    };

    /// An auction that was halted or closed beyond the drift limit. Until an operator sets a reference price, only
    /// another opening or closing auction can trade (`matching/market/auction_price.rs`).
    pub fn halted_auction(&self) -> Option<HaltedAuction> {
        Some(HaltedAuction { price: Price(self.halted_price.get()?), quantity: self.halted_quantity })
    }

    pub fn set_halted_auction(&mut self, auction: Option<HaltedAuction>) {
        self.halted_price = auction.map_or(OptionalPrice::NONE, |auction| OptionalPrice::some(auction.price.0));
        self.halted_quantity = auction.map_or(0, |auction| auction.quantity);
    }
}

/// The ticks at which an instrument may trade, including both edges.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Band {
    pub low: u32,
    pub high: u32,
}

impl Band {
    pub fn contains(self, tick: u32) -> bool {
        (self.low..=self.high).contains(&tick)
    }

    /// The most aggressive tick that an order of this side may have.
    pub fn edge(self, side: Side) -> u32 {
        match side {
            Side::Buy => self.high,
            Side::Sell => self.low,
        }
    }

    /// Returns whether a bid is above the band, or an offer below it.
    pub fn is_beyond_edge(self, side: Side, tick: u32) -> bool {
        !Limit::Tick(self.edge(side)).allows(side, tick)
    }
}
