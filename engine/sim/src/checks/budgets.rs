//! Checks that no market buy by amount pays more than that amount, with its fees.
//!
//! Such an order executes before the next one is accepted, so only the latest needs a budget.

use lockstep_record::PartTag;
use lockstep_record::event::{Control, Event, UserRef};

#[derive(Debug, Default)]
pub struct Budgets {
    /// The budget of the latest order, if that has an amount.
    current: Option<Budget>,
    /// What the buyer of the latest trade has paid in the quote currency.
    paid: u128,
    /// The executions of orders by amount.
    pub executions: u64,
    pub violation: Option<String>,
}

#[derive(Debug)]
struct Budget {
    session: u32,
    order: UserRef,
    /// What the order may still spend.
    left: u128,
}

impl Budgets {
    pub fn handle_control(&mut self, control: &Control) {
        if let Control::TradeSettled(settlement) = control {
            self.paid = settlement.quote.amount.0 + settlement.quote_fee.unwrap_or_default().0;
        }
    }

    pub fn handle_event(&mut self, session: u32, event: Event<'_>) {
        match event {
            Event::Accepted(accepted) => {
                let amount = accepted.terms.options.find(PartTag::CASH_ORDER_QUANTITY).and_then(|part| part.alpha());
                let order = accepted.terms.user_ref;
                self.current = amount.map(|bytes| Budget { session, order, left: u128::from_le_bytes(bytes) });
            }
            Event::Replaced(_) => self.current = None,
            Event::ExecutedWithFee(execution) => self.charge(session, execution.executed.user_ref),
            _ => {}
        }
    }

    /// Deducts the cost of the latest trade from the order's budget, if it has one.
    fn charge(&mut self, session: u32, order: UserRef) {
        let Some(budget) = &mut self.current else {
            return;
        };
        if budget.session != session || budget.order != order {
            return;
        }
        self.executions += 1;
        match budget.left.checked_sub(self.paid) {
            Some(rest) => budget.left = rest,
            None => {
                let number = order.number;
                self.violation = Some(format!("session {session}: order {number} has spent more than its amount"));
            }
        }
    }
}
