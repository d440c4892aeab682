//! Random limits of instruments, within the prices and quantities of the rest of the flow.

use super::{Mix, Step};
use crate::oracle::Oracle;
use crate::*;

impl Step {
    /// The step's usual command, or a change of an instrument's limits or of their feature. Definitions get limits.
    pub fn instrument_limits_command(&self, oracle: &Oracle, mix: Mix) -> Command {
        let id = oracle.id_at(1).unwrap_or(1);
        let command = match self.variation_value % 211 {
            0 => revert("instrument_limits"),
            1..=6 => activate("instrument_limits", 1),
            7 | 8 => only_for(id, activate("quantity_max", [50, 1 << 20, 1 << 31][usize::from(self.pick % 3)])),
            9 => only_for(id, revert("quantity_max")).option(PartTag::FEATURE_LAST, [1]),
            10..=19 => define_instrument(id, b"AAAA    ", 100, 1),
            _ => self.command_of(oracle, mix),
        };
        match command.request {
            Request::DefineInstrument(body) => self.with_limits(command, body.tick_size, body.lot_size),
            Request::SettleInstrument(body) if self.side < 2 => settle_instrument(body.instrument, 1_000_000),
            _ => command,
        }
    }

    /// Each limit is absent, invalid, or so that some orders of the flow violate it.
    fn with_limits(&self, mut command: Command, tick_size: u32, lot_size: u32) -> Command {
        let draw = |shift: u32, count: u32| (self.variation_value >> shift) % count;
        if draw(8, 4) != 0 {
            let price =
                tick_size.wrapping_mul(1_014 + u32::from(self.price)).wrapping_add(u32::from(draw(10, 32) == 0));
            command = command.option(PartTag::PRICE_MAX, price.to_le_bytes());
        }
        if draw(15, 2) != 0 {
            let quantity = u64::from(lot_size) * u64::from(40 + 5 * self.quantity);
            command = command.option(PartTag::POSITION_MAX, quantity.to_le_bytes());
        }
        let lot = u64::from(lot_size).wrapping_mul(tick_size.into()).wrapping_mul(1_012);
        match draw(17, 32) {
            0 => command.option(PartTag::ORDER_NOTIONAL_MIN, [1]),
            lots @ 1..12 => command.option(PartTag::ORDER_NOTIONAL_MIN, lot.wrapping_mul(lots.into()).to_le_bytes()),
            _ => command,
        }
    }
}
