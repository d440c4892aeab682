//! The limits in an instrument's definition. This file only stores them; `matching/risk/instrument_limits.rs` enforces
//! them.

use crate::state::price::Grid;
use lockstep_record::{PartTag, Parts};

/// Limits in the instrument's own units. 0 = no limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct InstrumentLimits {
    /// The highest price of an order, a trade and the settlement.
    pub price_max: u32,
    /// The largest net position of each firm, long or short, if all its orders on one side traded.
    pub position_max: u64,
    /// The smallest price times quantity of an order.
    pub order_notional_min: u64,
}

impl InstrumentLimits {
    pub const NONE: Self = Self { price_max: 0, position_max: 0, order_notional_min: 0 };

    /// Reads the parts of a definition. `None` if one has the wrong width.
    pub(crate) fn read(parts: Parts<'_>) -> Option<Self> {
        let wide = |tag| parts.find(tag).map_or(Some(0), |part| part.u64());
        Some(Self {
            price_max: parts.find(PartTag::PRICE_MAX).map_or(Some(0), |part| part.u32())?,
            position_max: wide(PartTag::POSITION_MAX)?,
            order_notional_min: wide(PartTag::ORDER_NOTIONAL_MIN)?,
        })
    }

    /// The highest price, or `i64::MAX` if there is none.
    pub fn highest_price(&self) -> i64 {
        if self.price_max == 0 { i64::MAX } else { self.price_max.into() }
    }

    /// Returns whether the highest price is a valid one, and a minimum notional excludes no price: no quantity reaches
    /// it at a price of 0.
    pub(crate) fn fit(&self, grid: Grid) -> bool {
        (self.price_max == 0 || grid.contains(self.price_max.into()))
            && (self.order_notional_min == 0 || !grid.is_signed())
    }
}
