//! The oracle's market buys. It counts a budget in money, and reduces it by what each settlement has paid.

use crate::oracle::orders::pegs;
use crate::oracle::*;

#[derive(Clone, Copy)]
pub(crate) struct Budget {
    left: i128,
    /// The open quantity that it does not pay for at the current price.
    withheld: u32,
}

fn amount_of(options: &Read) -> Option<i128> {
    let bytes = options.values.get(&215)?.as_slice().try_into().unwrap();
    Some(i128::try_from(u128::from_le_bytes(bytes)).unwrap_or(i128::MAX))
}

impl Oracle {
    /// The largest quantity in lots that costs at most `amount`, found by bisection.
    fn affordable(&self, instrument: u32, price: i64, amount: i128) -> u32 {
        let lot = if self.fault == Fault::BudgetNotInLots { 1 } else { self.instruments[&instrument].lot_size };
        let fits = |lots: u32| {
            let quantity = lots.checked_mul(lot);
            quantity.is_some_and(|quantity| self.ledger.taking_cost(instrument, price, quantity).1 <= amount)
        };
        lot * (0..32).rev().fold(0, |lots, bit| if fits(lots | 1 << bit) { lots | 1 << bit } else { lots })
    }

    /// What a quantity costs at the best displayed offer, so that the generator can choose an amount with no surplus.
    pub fn cost_at_offer(&self, symbol: &[u8; 8], quantity: u32) -> Option<u128> {
        let id = self.instrument_of(symbol).filter(|id| self.ledger.is_funded(*id))?;
        Some(self.ledger.taking_cost(id, self.quote(id, false)?, quantity).1.cast_unsigned())
    }

    pub(crate) fn quantity_for_amount(&self, terms: &Terms, options: &Read) -> u32 {
        let amount = amount_of(options).filter(|_| self.ledger.is_funded(terms.instrument));
        let Some((amount, offer)) = amount.and_then(|amount| Some((amount, self.quote(terms.instrument, false)?)))
        else {
            return terms.quantity;
        };
        let affordable = self.affordable(terms.instrument, offer, amount);
        if terms.quantity == 0 { affordable } else { affordable.min(terms.quantity) }
    }

    pub(crate) fn check_amount(&self, terms: &Terms, options: &Read, replaces: bool) -> Result<(), RejectReason> {
        let Some(amount) = amount_of(options) else {
            return Ok(());
        };
        let is_market = [self.instruments[&terms.instrument].market(), 0x7FFF_FFFF].contains(&terms.price);
        if replaces || amount == 0 || !is_market || !is_buy(terms.side) || !self.ledger.is_funded(terms.instrument) {
            return Err(RejectReason::InvalidOption);
        }
        self.quote(terms.instrument, false).map(|_| ()).ok_or(RejectReason::LimitRequired)
    }

    pub(super) fn check_market_buy(
        &self,
        firm: u32,
        terms: &Terms,
        options: &Read,
        replaces: bool,
    ) -> Result<(), RejectReason> {
        let Instrument { state, parameters, .. } = &self.instruments[&terms.instrument];
        let has_collar =
            [parameters.static_collar, parameters.dynamic_collar, parameters.static_ticks, parameters.dynamic_ticks]
                != [0; 4];
        let waits = self.stop_of(terms, options).is_some() || pegs::peg_of(options).is_some();
        let is_plain = !waits && !replaces && terms.cross_type == b'N' && options.integer(3) == 0;
        if !self.has_feature("corrections_0_3") || !has_collar || !is_plain || *state != b'T' {
            return Err(RejectReason::LimitRequired);
        }
        let offer = self.quote(terms.instrument, false).unwrap_or(0);
        let (asset, cost) = self.ledger.taking_cost(terms.instrument, offer, terms.quantity);
        let is_covered = amount_of(options).unwrap_or(cost) <= self.available_funds(firm, asset);
        if is_covered { Ok(()) } else { Err(RejectReason::InsufficientFunds) }
    }

    /// The budget of an accepted order, if it is a market buy in a funded instrument.
    pub(crate) fn budget_of(&self, order: &Order, options: &Read) -> Option<Budget> {
        let Terms { instrument, side, price, .. } = order.terms;
        (is_buy(side) && price >= MARKET && self.ledger.is_funded(instrument)).then(|| {
            let asset = self.ledger.taking_cost(instrument, 0, 0).0;
            Budget { left: amount_of(options).unwrap_or(self.available_funds(order.firm, asset)), withheld: 0 }
        })
    }

    pub(crate) fn take_within_budget(&mut self, order: &mut Order, collar: Option<i64>) {
        while self.executions_left > 0
            && let Some(at) = self.best_within(order, collar)
        {
            let price = self.orders[at].price();
            let left = self.budget.unwrap().left;
            let slice = self.affordable(order.terms.instrument, price, left).min(order.open);
            if slice == 0 {
                return;
            }
            self.budget = Some(Budget { left, withheld: order.open - slice });
            order.open = slice;
            self.take_at(order, Some(price));
            order.open += self.take_withheld();
        }
    }

    /// Reduces the budget, if there is one, by what a decremented quantity would have cost.
    pub(crate) fn spend_on_decrement(&mut self, instrument: u32, price: i64, quantity: u32) {
        if let Some(budget) = &mut self.budget {
            budget.left -= self.ledger.taking_cost(instrument, price, quantity).1;
        }
    }

    pub(crate) fn take_withheld(&mut self) -> u32 {
        self.budget.as_mut().map_or(0, |budget| std::mem::take(&mut budget.withheld))
    }

    pub(super) fn spend(&mut self, notional: i128, fee: i128) {
        if let Some(budget) = &mut self.budget {
            budget.left -= notional + if self.fault == Fault::BudgetIgnoresFee { 0 } else { fee };
            assert!(budget.left >= 0, "a market buy exceeded its budget");
        }
    }

    pub(crate) fn is_spent(&mut self, order: &Order) -> bool {
        let Some(Budget { left, .. }) = self.budget.filter(|_| self.fault != Fault::SpentBudgetIgnored) else {
            return false;
        };
        self.next_price(order, None).is_some_and(|price| self.affordable(order.terms.instrument, price, left) == 0)
    }
}
