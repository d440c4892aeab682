//! The risk limits of a session or a firm: order size, open orders, open value and positions. This file only stores
//! them; `matching/risk/limits.rs` checks orders against them.

use super::conversion::quantity_unit;
use lockstep_record::command::ArchivedSetLimits;
use lockstep_record::{PartTag, Parts, Scale};

/// Limits of a session or a firm. 0 = no limit. Notionals are in the limit currency, and quantities are real ones.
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
    /// The quantities above are in units of 10 to this power.
    pub quantity_exponent: i8,
}

impl Limits {
    /// `None` if a part is not valid.
    pub(crate) fn of(body: &ArchivedSetLimits, parts: Parts<'_>) -> Option<Self> {
        let limits = Self {
            order_quantity_max: body.order_quantity_max.to_native(),
            open_orders_max: body.open_orders_max.to_native(),
            order_notional_max: body.order_notional_max.to_native(),
            open_notional_max: body.open_notional_max.to_native(),
            long_max: body.long_max.to_native(),
            short_max: body.short_max.to_native(),
            gross_max: body.gross_max.to_native(),
            quantity_exponent: quantity_exponent_of(parts)?,
        };
        Some(limits)
    }

    /// Returns whether one of these limits concerns a notional.
    pub fn limits_notional(&self) -> bool {
        self.order_notional_max != 0 || self.open_notional_max != 0
    }

    /// Returns whether `quantity` units, each worth `unit` (see [`quantity_unit`]), exceed `limit`, which is one of
    /// these.
    pub(crate) fn is_exceeded(&self, limit: u64, quantity: i128, unit: u64) -> bool {
        let most = || i128::from(limit) * i128::from(quantity_unit(self.quantity_exponent));
        limit != 0 && quantity.saturating_mul(unit.into()) > most()
    }

    /// Returns whether one of these limits concerns positions.
    pub fn limits_position(&self) -> bool {
        self.long_max != 0 || self.short_max != 0 || self.gross_max != 0
    }
}

/// The value of the part `QUANTITY_EXPONENT`; `None` if it is not valid.
pub(crate) fn quantity_exponent_of(parts: Parts<'_>) -> Option<i8> {
    let part = parts.find(PartTag::QUANTITY_EXPONENT);
    let exponent = part.map_or(Some(0), |part| part.u8())?.cast_signed();
    (exponent.unsigned_abs() <= Scale::QUANTITY_EXPONENT_MAX).then_some(exponent)
}
