//! The lists of the brokers' customers have exactly the live orders of broker sessions.

use crate::state::machine::StateMachine;
use crate::state::sessions::session::owner_session;
use crate::table::NONE;

impl StateMachine {
    pub(super) fn check_broker_orders(&self) -> Result<(), &'static str> {
        let lists = &self.sessions.broker_orders;
        let mut listed = 0;
        for (firm, _) in self.firms.defined() {
            let mut slot = lists.first(firm);
            for _ in 0..lists.count(firm) {
                if slot == NONE {
                    return Err("a customer's list is shorter than its count");
                }
                let order = self.pool.order(slot);
                if self.pool.find(order.owner, order.number) != slot
                    || self.details[slot as usize].firm() != firm
                    || !self.sessions.get(owner_session(order.owner)).is_broker
                {
                    return Err("a customer's list has an order that has ended, or is not a broker's for that firm");
                }
                slot = lists.next(slot);
            }
            if slot != NONE {
                return Err("a customer's list is longer than its count");
            }
            listed += lists.count(firm);
        }
        let brokers = self.sessions.defined().map(|id| self.sessions.get(id)).filter(|session| session.is_broker);
        if listed != brokers.map(|session| session.open_orders).sum::<u32>() {
            return Err("a broker's order is in no customer's list");
        }
        Ok(())
    }
}
