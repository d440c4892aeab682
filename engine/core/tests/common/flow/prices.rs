//! The random flow with changes of the grid under live orders, and with frequent breaks of the latest trades.

use super::{Mix, Step, allocated};
use crate::oracle::Oracle;
use crate::*;

impl Step {
    pub fn price_command(&self, oracle: &Oracle, mix: Mix) -> Command {
        let mut command = match self.pick % 23 {
            0 | 1 => return self.regrid(mix),
            2 | 3 => return break_trade(oracle.last_match().saturating_sub(u64::from(self.side / 6))),
            4 if self.side == 0 && oracle.has_feature("live_prices") => return revert("live_prices"),
            _ if self.side < 4 && !oracle.has_feature("live_prices") => return activate("live_prices", 1),
            _ => self.about_depth().command_of(oracle, mix),
        };
        if let Request::EnterOrder(body) = &mut command.request
            && self.quantity.is_multiple_of(16)
            && body.price < 200_000
        {
            // Valid only on a finer grid.
            body.price += 50;
        }
        command
    }

    /// AAAA's prices are 100,000 to 103,500 in steps of 100. One floor lowers the top of the range to their middle.
    fn regrid(&self, mix: Mix) -> Command {
        let tick_size = [100, 100, 50, 50, 25, 10, 1, 200][usize::from(self.side)];
        let floors = [None, None, Some(0), Some(-1_000), Some(-1_500_000_000), Some(-1_999_898_000i32)];
        let allocation = if mix == Mix::Allocations { self.quantity % 3 } else { 7 };
        let definition = allocated(define_instrument(1, b"AAAA    ", tick_size, 1), allocation);
        match floors[usize::from(self.price % 6)] {
            Some(floor) => definition.option(PartTag::PRICE_MIN, floor.to_le_bytes()),
            None => definition,
        }
    }
}
