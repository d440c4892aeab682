//! The budget of a market buy. `market_buy.rs` sets it, and `matching/execution/execute.rs` spends it.

use lockstep_record::Quantity;

/// What a market buy may still spend, as a sum of prices times quantities. Its fee is already set aside.
#[derive(Debug)]
pub(crate) struct Budget {
    pub notional: u64,
    pub lot_size: Quantity,
}

impl Budget {
    /// The largest quantity in whole lots that the budget pays for. Every price of a funded instrument is positive.
    pub fn quantity_at(&self, price: u64) -> Quantity {
        let quantity = u32::try_from(self.notional / price).unwrap_or(u32::MAX);
        Quantity(quantity - quantity % self.lot_size.0)
    }

    pub fn spend(&mut self, price: u64, quantity: Quantity) {
        let left = self.notional.checked_sub(price * u64::from(quantity));
        self.notional = left.expect("a market buy takes at most the quantity that its budget pays for");
    }
}
