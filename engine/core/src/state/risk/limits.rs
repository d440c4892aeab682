//! The risk limits of a session or a firm: order size, open orders, open value and positions. This file only stores
//! them; `rules/limits.rs` checks orders against them.

use lockstep_record::command::ArchivedSetLimits;

/// Limits of a session or a firm. 0 = no limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Limits {
    /// Quantity of one order, over its replace chain.
    pub order_quantity_max: u32,
    pub open_orders_max: u32,
    /// Price times quantity of one order, in 1/10,000.
    pub order_notional_max: u64,
    /// Price times open quantity, summed over all live orders, in 1/10,000.
    pub open_notional_max: u64,
    /// For each instrument: the net position if all buys traded and no sell did.
    pub long_max: u64,
    /// For each instrument: how far the net position would be below 0 if all sells traded and no buy did.
    pub short_max: u64,
    /// For each instrument: the quantity traded today plus the open quantity on both sides.
    pub gross_max: u64,
}

impl Limits {
    pub(crate) fn of(body: &ArchivedSetLimits) -> Self {
        Self {
            order_quantity_max: body.order_quantity_max.to_native(),
            open_orders_max: body.open_orders_max.to_native(),
            order_notional_max: body.order_notional_max.to_native(),
            open_notional_max: body.open_notional_max.to_native(),
            long_max: body.long_max.to_native(),
            short_max: body.short_max.to_native(),
            gross_max: body.gross_max.to_native(),
        }
    }

    /// Returns whether one of these limits concerns positions.
    pub fn limits_position(&self) -> bool {
        self.long_max != 0 || self.short_max != 0 || self.gross_max != 0
    }
}
