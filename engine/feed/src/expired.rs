//! Tracks the orders that have expired but are not cancelled yet.
//!
//! The state machine removes expired orders in slices. They cannot trade meanwhile, so the feed does not display them.

use crate::display::find;
use crate::ledger::{Ledger, LiveOrder, OrderKey, Touched};
use lockstep_core::StateMachine;
use lockstep_record::{InstrumentId, Side, Timestamp};
use std::collections::{BTreeSet, HashMap, HashSet};

#[derive(Debug, Default)]
pub struct Expired {
    orders: HashSet<OrderKey>,
    /// The live orders that have an expiry time, earliest first, and the time of each.
    queue: BTreeSet<(Timestamp, OrderKey)>,
    deadlines: HashMap<OrderKey, Timestamp>,
    /// GTT and GTD orders whose expiry time must be read from the state.
    entered: Vec<OrderKey>,
    /// Instruments that the current batch has retired.
    retired: Vec<InstrumentId>,
}

impl Expired {
    /// Initializes from a state, whose live orders `ledger` must already hold.
    pub fn begin(&mut self, machine: &StateMachine, ledger: &Ledger) {
        self.entered.extend(ledger.live().map(|order| order.key));
        self.batch_applied(machine);
    }

    pub fn contains(&self, key: &OrderKey) -> bool {
        self.orders.contains(key)
    }

    /// Call this for every event of an order.
    pub fn follow(&mut self, touched: &Touched) {
        let order = &touched.after;
        if let Some(original) = &touched.original {
            self.remove(&original.key);
        }
        if order.open == 0 {
            self.remove(&order.key);
        } else if touched.before.is_none() && order.time_in_force == b'6' {
            self.entered.push(order.key);
        }
    }

    fn remove(&mut self, key: &OrderKey) {
        self.orders.remove(key);
        if let Some(deadline) = self.deadlines.remove(key) {
            self.queue.remove(&(deadline, *key));
        }
    }

    /// Marks live orders as expired at once, before the end of the batch.
    pub fn extend<'a>(&mut self, orders: impl Iterator<Item = &'a LiveOrder>) {
        self.orders.extend(orders.map(|order| order.key));
    }

    pub fn retire(&mut self, instrument: InstrumentId) {
        self.retired.push(instrument);
    }

    /// Returns the orders that have expired in a batch and are still live, in a fixed order.
    pub fn batch_applied(&mut self, machine: &StateMachine) -> Vec<OrderKey> {
        let mut expired = Vec::new();
        for key in self.entered.drain(..) {
            match find(machine, &key) {
                Some(order) if order.has_expired => expired.push(key),
                Some(order) if order.deadline != Timestamp(0) => {
                    self.deadlines.insert(key, order.deadline);
                    self.queue.insert((order.deadline, key));
                }
                _ => {}
            }
        }
        // Nothing expires between days.
        while machine.day().open
            && let Some(&(deadline, key)) = self.queue.first()
            && deadline <= machine.last_timestamp()
        {
            self.remove(&key);
            expired.push(key);
        }
        for id in self.retired.drain(..) {
            let orders = [Side::Buy, Side::Sell].map(|side| machine.book_orders(id, side));
            let orders = orders.into_iter().flatten();
            expired.extend(orders.map(|order| OrderKey::new(order.session.0, order.user_ref)));
        }
        self.orders.extend(&expired);
        expired
    }
}
