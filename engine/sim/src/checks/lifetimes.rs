//! Checks orders against their time in force across day rolls, from the events alone.

use lockstep_record::event::{CancelReason, Control, Event, UserRef};
use lockstep_record::ouch::TimeInForce;
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug)]
struct Entered {
    is_good_till_cancel: bool,
    /// The number of rolls before it.
    rolls: u32,
}

/// The orders of a log. Simulated clients use only channel 0, and no order with an expiry time.
#[derive(Debug, Default)]
pub struct Lifetimes {
    /// By session and UserRefNum.
    orders: BTreeMap<(u32, u32), Entered>,
    pub rolls: u32,
    /// Day orders that a roll has cancelled.
    pub expired: u64,
    /// Executions and cancels of GTC orders that were entered before a roll.
    pub survived: u64,
    pub violation: Option<String>,
}

impl Lifetimes {
    pub fn handle_control(&mut self, control: &Control) {
        self.rolls += u32::from(matches!(control, Control::DayRolled { .. }));
    }

    pub fn handle_event(&mut self, session: u32, event: Event<'_>) {
        let terms = match event.plain() {
            Event::Accepted(accepted) => &accepted.terms,
            Event::Replaced(replaced) => &replaced.terms,
            Event::Executed(executed) => return self.check(session, executed.user_ref, None),
            Event::Canceled(canceled) => {
                return self.check(session, canceled.user_ref, Some(canceled.reason));
            }
            _ => return,
        };
        let entered = Entered { is_good_till_cancel: terms.time_in_force == TimeInForce::Gtc, rolls: self.rolls };
        self.orders.insert((session, terms.user_ref.number), entered);
    }

    /// Checks a cancel, or an execution if there is no reason.
    fn check(&mut self, session: u32, user_ref: UserRef, reason: Option<CancelReason>) {
        let number = user_ref.number;
        let order = self.orders.get(&(session, number)).copied();
        let Some(order) = order.filter(|order| order.rolls < self.rolls) else {
            return;
        };
        let what = match (order.is_good_till_cancel, reason) {
            (true, Some(CancelReason::Closed | CancelReason::Timeout)) => "GTC order has expired",
            (false, None) => "day order has traded after a roll",
            (true, _) => return self.survived += 1,
            (false, Some(_)) => return self.expired += 1,
        };
        let what = format!("session {session}, UserRefNum {number}: a {what}");
        self.violation.get_or_insert(what);
    }

    /// Whether this is a day order from before the last roll.
    pub fn has_expired(&self, session: u32, number: u32) -> bool {
        let order = self.orders.get(&(session, number));
        order.is_some_and(|order| !order.is_good_till_cancel && order.rolls < self.rolls)
    }
}
