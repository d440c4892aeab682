//! Checks that no market buy by amount pays more than that amount, with its fees.
//!
//! Such an order executes before the next one is accepted, so only the latest needs a budget.

use lockstep_record::PartTag;
use lockstep_record::event::{Control, Event, UserRef};

#[derive(Debug, Default)]
pub struct Budgets {
    /// The session and number of the latest order if it has an amount, and what is left of that.
    current: Option<((u32, UserRef), u128)>,
    /// What the buyer of the latest trade has paid in the quote currency.
    paid: u128,
    /// The executions of orders by amount.
    pub executions: u64,
    pub violation: Option<String>,
}

impl Budgets {
    pub fn handle_control(&mut self, control: &Control) {
        if let Control::TradeSettled(settlement) = control {
            self.paid = settlement.quote.amount.0 + settlement.quote_fee.unwrap_or_default().0;
        }
    }

    pub fn handle_event(&mut self, session: u32, event: Event<'_>) {
        match (event, &mut self.current) {
            (Event::Accepted(accepted), current) => {
                let amount = accepted.terms.options.find(PartTag::CASH_ORDER_QUANTITY).and_then(|part| part.alpha());
                *current = amount.map(|bytes| ((session, accepted.terms.user_ref), u128::from_le_bytes(bytes)));
            }
            (Event::Replaced(_), current) => *current = None,
            (Event::ExecutedWithFee(it), Some((order, left))) if *order == (session, it.executed.user_ref) => {
                self.executions += 1;
                match left.checked_sub(self.paid) {
                    Some(rest) => *left = rest,
                    None => {
                        let number = order.1.number;
                        self.violation =
                            Some(format!("session {session}: order {number} has spent more than its amount"));
                    }
                }
            }
            _ => {}
        }
    }
}
