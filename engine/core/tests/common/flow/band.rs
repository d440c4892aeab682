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

    /// The time before this step in ns. It lets the reference price and its anchor move.
    pub fn band_pause(&self) -> u64 {
        match self.variation_value % 300 {
            0 => 5_000_000_000_000,
            1..=40 => u64::from(self.pick) * 200_000,
            _ => 0,
        }
    }
}
