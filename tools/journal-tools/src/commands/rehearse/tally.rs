//! Counts responses, and sums the quantities and prices of fills.

use super::observer::{Outcome, Response};
use lockstep_record::Scale;
use lockstep_runtime::notation::Decimal;
use std::collections::BTreeMap;

#[derive(Default, PartialEq, Eq)]
pub struct Counts {
    /// New orders and replacements.
    pub accepted: u64,
    /// By reject code.
    pub rejects: BTreeMap<u16, u64>,
    pub cancels: u64,
    /// A trade is two fills, one for each side.
    pub fills: u64,
}

impl Counts {
    pub fn add(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Accepted { .. } => self.accepted += 1,
            Outcome::Rejected(reason) => *self.rejects.entry(reason as u16).or_default() += 1,
            Outcome::Canceled { .. } => self.cancels += 1,
            Outcome::Executed { .. } => self.fills += 1,
            Outcome::Modified { .. } | Outcome::PriorityUpdate(_) | Outcome::Displayed { .. } => {}
        }
    }

    pub fn reject_count(&self) -> u64 {
        self.rejects.values().sum()
    }
}

/// The fills of one side, in the units of their instrument.
#[derive(Default, PartialEq, Eq)]
pub struct Traded {
    quantity: i128,
    notional: i128,
}

impl Traded {
    pub fn quantity(&self, scale: Scale) -> Decimal {
        Decimal::quantity(self.quantity, scale).trimmed()
    }

    /// The volume-weighted average, rounded to two more decimal places than a price has.
    pub fn average_price(&self, scale: Scale) -> Option<Decimal> {
        let half = self.notional.signum() * self.quantity / 2;
        let units = (self.notional * 100 + half).checked_div(self.quantity)?;
        Some(Decimal::new(units, scale.price_exponent() - 2).short())
    }
}

/// The results of one firm in one instrument.
#[derive(Default, PartialEq, Eq)]
pub struct Tally {
    pub counts: Counts,
    pub bought: Traded,
    pub sold: Traded,
}

impl Tally {
    pub fn add(&mut self, response: &Response) {
        self.counts.add(response.outcome);
        if let Outcome::Executed { quantity, price } = response.outcome {
            let traded = if response.order.is_buy { &mut self.bought } else { &mut self.sold };
            traded.quantity += i128::from(quantity);
            traded.notional += i128::from(quantity) * i128::from(price.0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_average_price_is_rounded_to_the_nearest() {
        let cents = Scale::new(2, 0).unwrap();
        let average = |quantity, notional| Traded { quantity, notional }.average_price(cents).map(|it| it.to_string());
        for (quantity, notional, wanted) in
            [(2, 300, "1.50"), (3, 302, "1.0067"), (3, -302, "-1.0067"), (3, 1, "0.0033")]
        {
            assert_eq!(average(quantity, notional).as_deref(), Some(wanted));
        }
        assert_eq!(average(0, 0), None);
    }
}
