//! The random flow with narrow price bands, which the flow's prices often leave, and with defaults for firms.

use super::{Mix, Step, allocated};
use crate::oracle::Oracle;
use crate::*;

impl Step {
    /// `None` for most steps, whose command the caller chooses.
    pub fn band_command(&self, oracle: &Oracle, mix: Mix) -> Option<Command> {
        let at = |command: Command| match self.side {
            0 => command.option(PartTag::FEATURE_AT, 0u64.to_le_bytes()),
            1 => command.option(PartTag::FEATURE_AT, (oracle.now() + 5).to_le_bytes()),
            _ => command,
        };
        Some(match self.pick % 97 {
            0..=9 if !oracle.has_feature("corrections_0_4") => at(activate("corrections_0_4", 1)),
            0 => at(revert("corrections_0_4")),
            1 if self.side < 4 => set_firm_defaults(0, 0),
            1 => set_firm_defaults([0, 4, 12][usize::from(self.price % 3)], b"\0NOBDX"[usize::from(self.quantity % 6)]),
            2 => set_reference(1, 100_000 + 200 * i64::from(self.price)),
            3 | 4 => set_state(1, b'T'),
            10..=12 => self.banded(mix),
            _ => return None,
        })
    }

    /// AAAA's prices are 100,000 to 103,500 in steps of 100.
    fn banded(&self, mix: Mix) -> Command {
        let draw = |shift: u32, count: u32| (self.variation_value >> shift) % count;
        let (tag, width) = [
            (PartTag::STATIC_COLLAR, 50u32),
            (PartTag::STATIC_COLLAR_TICKS, 2),
            (PartTag::DYNAMIC_COLLAR, 110),
            (PartTag::DYNAMIC_COLLAR_TICKS, 6),
        ][draw(0, 4) as usize];
        let allocation = if mix == Mix::Allocations { self.quantity % 3 } else { 7 };
        let definition = allocated(define_instrument(1, b"AAAA    ", 100, 1), allocation)
            .option(tag, width.to_le_bytes())
            .option(PartTag::COLLAR_ACTION, [b"PVVR"[draw(4, 4) as usize]])
            .option(PartTag::AUCTION_DURATION, (3_000 * draw(8, 4)).to_le_bytes());
        match draw(12, 6) {
            0 => definition.option(PartTag::INITIAL_REFERENCE_PRICE, 101_750i32.to_le_bytes()),
            1 => definition.option(PartTag::REFERENCE_NOTIONAL_MIN, 3_000_000u64.to_le_bytes()),
            2 | 3 => definition.option(PartTag::REFERENCE_DRIFT_MAX, (10 + 10 * draw(16, 4)).to_le_bytes()),
            _ => definition,
        }
    }

    /// A command for the rules of the feature `corrections_0_5`: many iceberg orders, decrements and minimum quantities
    /// near a minimum notional, and auctions whose price may be beyond the drift limit.
    pub fn dust_command(&self, oracle: &Oracle, mix: Mix) -> Command {
        let draw = |shift: u32, count: u32| (self.variation_value >> shift) % count;
        match self.pick % 199 {
            0..=29 if !oracle.has_feature("corrections_0_5") => activate("corrections_0_5", 1),
            0 => revert("corrections_0_5"),
            1 => activate("work_max", [2, 4, 7, 10_000][draw(0, 4) as usize]),
            2 => activate("looks_max", [2, 5, 1_000, 1_000][draw(0, 4) as usize]),
            3 => set_firm_defaults(0, b"\0ODD"[draw(0, 4) as usize]),
            4..=6 => set_reference(1, 100_000 + 200 * i64::from(self.price)),
            7..=12 => set_state(1, b'T'),
            13 | 14 => set_state(1, b'H'),
            15..=23 if draw(0, 3) == 0 => start_auction(1, b'L', draw(4, 30_000), 0),
            15..=23 => start_auction(1, b'O', draw(4, 30_000), 0),
            24..=27 => self.with_minimum(mix),
            _ => self.near_dust(self.about_depth().command_of(oracle, mix)),
        }
    }

    /// AAAA with a band, and mostly with a minimum notional of a few units.
    pub fn with_minimum(&self, mix: Mix) -> Command {
        let notional_min = 101_700 * u64::from(self.variation_value / 7 % 16);
        self.banded(mix).option(PartTag::ORDER_NOTIONAL_MIN, notional_min.to_le_bytes())
    }

    fn near_dust(&self, mut command: Command) -> Command {
        let draw = |shift: u32, count: u32| (self.variation_value >> shift) % count;
        let Request::EnterOrder(body) = &mut command.request else {
            return command;
        };
        if !command.parts.is_empty() || body.time_in_force != b'0' {
            return command;
        }
        // Orders of similar sizes leave small remainders of each other.
        let quantity = 14 + body.quantity % 16;
        body.quantity = quantity;
        if draw(5, 4) == 0 {
            body.time_in_force = b'3';
            command = command.option(PartTag::MIN_QUANTITY, (quantity - quantity / (2 + draw(7, 64))).to_le_bytes());
        } else if draw(5, 4) == 1 {
            command = command.option(PartTag::MAX_FLOOR, (3 + draw(7, 20)).to_le_bytes());
            command = command.option(PartTag::RANDOM_RESERVES, draw(10, 3).to_le_bytes());
        }
        if draw(13, 4) != 0 { command.option(PartTag::SELF_TRADE_PREVENTION, "D") } else { command }
    }

    /// The time before this step in ns. It lets the reference price and its anchor move.
    pub fn band_pause(&self) -> u64 {
        match self.variation_value % 300 {
            0 => 5_000_000_000_000,
            1..=40 => u64::from(self.pick) * 200_000,
            _ => 0,
        }
    }
}
