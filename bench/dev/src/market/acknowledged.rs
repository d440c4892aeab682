//! The price levels reconstructed from the venue's responses: the acknowledged orders of all
//! sessions.
//!
//! Requests are not used, so the comparison with the file detects a venue that does not do what was
//! requested.

use super::levels::Level;
use lockstep_client::{Change, Order};
use lockstep_record::{Quantity, Side};
use std::collections::BTreeMap;

/// Open quantity by symbol and price, for each side.
#[derive(Debug, Default)]
pub struct AcknowledgedLevels([BTreeMap<([u8; 8], u64), u64>; 2]);

impl AcknowledgedLevels {
    /// Applies a change to an order of any session.
    pub fn handle_change(&mut self, change: &Change) {
        match change {
            Change::Opened { order, .. } => self.add(order),
            Change::Replaced { before, order, .. } | Change::Repriced { before, order, .. } => {
                self.take(before, before.open);
                self.add(order);
            }
            Change::Reduced { order, by, .. } => self.take(order, *by),
            Change::Refused { .. }
            | Change::NotExecuted { .. }
            | Change::Unknown { .. }
            | Change::Cleared
            | Change::None => {}
        }
    }

    /// Writes the best `depth` levels of a side to `out`, best first.
    pub fn levels(&self, symbol: [u8; 8], side: Side, depth: usize, out: &mut Vec<Level>) {
        out.clear();
        let levels = self.0[side as usize].range((symbol, 0)..=(symbol, u64::MAX));
        let level = |((_, price), quantity): (&([u8; 8], u64), &u64)| Level { price: *price, quantity: *quantity };
        match side {
            Side::Buy => out.extend(levels.rev().take(depth).map(level)),
            Side::Sell => out.extend(levels.take(depth).map(level)),
        }
    }

    fn add(&mut self, order: &Order) {
        if !order.is_immediate && !order.open.is_zero() {
            let levels = &mut self.0[order.side as usize];
            *levels.entry((order.symbol, order.price.0.cast_unsigned())).or_default() += u64::from(order.open);
        }
    }

    fn take(&mut self, order: &Order, removed: Quantity) {
        if order.is_immediate {
            return;
        }
        let levels = &mut self.0[order.side as usize];
        let key = (order.symbol, order.price.0.cast_unsigned());
        // `Orders` has checked that the order has this quantity, so its level does too.
        if let Some(quantity) = levels.get_mut(&key) {
            *quantity = quantity.saturating_sub(u64::from(removed));
            if *quantity == 0 {
                levels.remove(&key);
            }
        }
    }
}
