//! Checks that no money was created or lost, and that the holds are those of the live orders.

use crate::state::machine::StateMachine;
use crate::state::risk::OrderRisk;
use crate::table::NONE;
use crate::view::funds::AssetView;
use alloc::collections::BTreeMap;
use lockstep_record::{Amount, Currency, FirmId, Price, Side};

impl StateMachine {
    /// The first asset whose balances do not add up to its supply. It reads all balances.
    pub fn find_unbalanced_asset(&self) -> Option<AssetView> {
        self.assets().map(|it| self.count_asset(it.asset)).find(|it| it.sum != it.supply)
    }

    /// The first asset whose balances do not add up to its running sum, with their real sum. It reads all balances.
    pub fn find_miscounted_asset(&self) -> Option<AssetView> {
        self.assets().find_map(|it| Some(self.count_asset(it.asset)).filter(|counted| *counted != it))
    }

    /// Checks the ledger's tables, and that the holds are those of the live orders. The balances need not add up: a
    /// state must load after a wrong release has invented money. It reads all balances and orders.
    pub fn check_ledger(&self) -> Result<(), &'static str> {
        if !self.risk.ledger.is_used() {
            return Ok(());
        }
        if !self.features.funds || !self.risk.is_tracking() {
            return Err("there are assets without the feature `funds`, or orders are not tracked");
        }
        let mut holds = self.holds_of_live_orders()?;
        for (asset, totals) in self.risk.ledger.assets() {
            let mut sum = 0u128;
            for (firm, balance) in self.risk.ledger.holders(asset) {
                // The balances of a corrupt image may overflow. The saturated sum then fails the check below.
                sum = sum.saturating_add(balance.total);
                if balance.held != holds.remove(&(asset, firm)).unwrap_or(0) {
                    return Err("a hold does not match the firm's live orders");
                }
                if balance.held > balance.total {
                    return Err("a hold exceeds its balance");
                }
            }
            if sum.max(totals.supply) > Amount::MAX.0 {
                return Err("an asset's balances or its supply exceed the highest amount");
            }
        }
        if holds.values().any(|held| *held != 0) {
            return Err("a live order holds an asset that its firm does not have");
        }
        if !self.risk.ledger.is_consistent() {
            return Err("the table of balances or of transfers is inconsistent");
        }
        Ok(())
    }

    /// Values each order at its limit, and not at the price at which it is tracked, so that a difference shows.
    fn holds_of_live_orders(&self) -> Result<BTreeMap<(Currency, FirmId), u128>, &'static str> {
        let mut holds = BTreeMap::<_, u128>::new();
        for id in self.sessions.defined() {
            let mut slot = self.sessions.get(id).first_order;
            while slot != NONE {
                let limit = Price(self.limit_of(slot));
                let order = OrderRisk { price: limit.0.unsigned_abs(), ..self.order_risk(slot) };
                if let Some((asset, cost)) = self.risk.ledger.cost(&order, self.open_of(slot)) {
                    if order.side == Side::Buy && (limit.is_market() || order.price != self.order_risk(slot).price) {
                        return Err("a buy in a funded instrument has no limit, or is not tracked at its limit");
                    }
                    if !self.directory.is_used(order.instrument) {
                        return Err("a funded instrument with a live order is not marked as used");
                    }
                    let sum = holds.entry((asset, order.firm)).or_default();
                    *sum = sum.saturating_add(cost);
                }
                slot = self.details[slot as usize].next;
            }
        }
        Ok(holds)
    }
}
