//! How many shares of each live order the market may see.
//!
//! Nearly all of it follows from the events. Two things do not: whether a stop order acted at once or waits, which the
//! state tells at the end of the batch, and that a call begins, which [`Displays::state`] must be told.

use crate::ledger::{Ledger, LiveOrder, OrderKey, Touched};
use lockstep_core::StateMachine;
use lockstep_record::SessionId;
use lockstep_record::event::{Event, UserRef};
use std::collections::{HashMap, HashSet};

#[derive(Debug, Default)]
pub struct Displays {
    /// What each reserve order displays now, unless less than this is open.
    reserves: HashMap<OrderKey, u32>,
    /// Stop orders that wait for their trigger.
    waiting: HashSet<OrderKey>,
    /// Stop orders of the present batch for which no later event has come.
    undecided: Vec<OrderKey>,
    /// Instruments in a call phase or in pre-open.
    called: HashSet<u32>,
}

/// States in which orders rest without trading. A reserve order then takes part with its whole quantity, but still
/// displays only its display size.
fn accumulates(state: u8) -> bool {
    matches!(state, b'P' | b'O' | b'V' | b'L')
}

impl Displays {
    /// Begins with the live orders of a state, which `ledger` also has.
    pub fn begin(&mut self, machine: &StateMachine, ledger: &Ledger) {
        let states = machine.instruments();
        let called = states.filter(|instrument| accumulates(instrument.state as u8));
        self.called = called.map(|instrument| instrument.instrument.0).collect();
        for order in ledger.live() {
            let Some(view) = find(machine, &order.key) else {
                continue;
            };
            if order.max_floor != 0 {
                self.reserves.insert(order.key, view.displayed);
            }
            if view.trigger.is_some() {
                self.waiting.insert(order.key);
            }
        }
    }

    /// Shares of an order that the market may see; 0 = the order is not visible.
    pub fn of(&self, order: &LiveOrder) -> u32 {
        let secret = order.display == b'N'
            || order.cross_type != b'N'
            || order.price.is_market()
            || self.waiting.contains(&order.key);
        let most = match order.max_floor {
            _ if secret => 0,
            0 => order.open,
            floor if self.called.contains(&order.instrument.0) => floor,
            floor => self.reserves.get(&order.key).copied().unwrap_or(floor),
        };
        most.min(order.open)
    }

    /// Call this for every event of an order, also on days whose feed is not written.
    pub fn follow(&mut self, event: &Event<'_>, touched: &Touched) {
        let order = &touched.after;
        let key = order.key;
        if let Some(original) = &touched.original {
            self.forget(&original.key);
        }
        match event {
            Event::Accepted(_) | Event::Replaced(_) => {
                if order.max_floor != 0 {
                    self.reserves.insert(key, order.max_floor);
                }
                if order.is_stop {
                    self.waiting.insert(key);
                    self.undecided.push(key);
                }
            }
            // A triggered stop acts like a new order.
            Event::PriorityUpdate(_) => {
                self.waiting.remove(&key);
                if order.max_floor != 0 {
                    self.reserves.insert(key, order.max_floor);
                }
            }
            // Trades of a new order do not reduce what it will display.
            Event::Executed(e) if e.liquidity != b'R' => self.less(&key, e.quantity),
            Event::SelfMatchCanceled(c) if c.liquidity != b'R' => self.less(&key, c.decrement),
            Event::Restated(restated) if order.max_floor != 0 => {
                if let Some(shown) = restated.display_quantity {
                    self.reserves.insert(key, shown);
                }
            }
            _ => {}
        }
        if order.open == 0 {
            self.forget(&key);
        }
    }

    fn less(&mut self, key: &OrderKey, shares: u32) {
        if let Some(shown) = self.reserves.get_mut(key) {
            *shown = shown.saturating_sub(shares);
        }
    }

    fn forget(&mut self, key: &OrderKey) {
        self.reserves.remove(key);
        self.waiting.remove(key);
    }

    /// Records an instrument's new trading state. Returns the orders whose display may have changed, in a fixed order.
    pub fn state(&mut self, instrument: u32, state: u8, ledger: &Ledger) -> Vec<LiveOrder> {
        let called = accumulates(state);
        let changed = if called {
            self.called.insert(instrument)
        } else {
            self.called.remove(&instrument)
        };
        if !changed {
            return Vec::new();
        }
        let orders = self.reserves.keys().filter_map(|key| ledger.get(key));
        let mut orders: Vec<LiveOrder> = orders
            .filter(|order| order.instrument.0 == instrument)
            .copied()
            .collect();
        orders.sort_unstable_by_key(|order| order.reference);
        orders
    }

    /// Asks the state which stop orders of this batch wait. Returns those that do not.
    pub fn decide(&mut self, machine: &StateMachine) -> Vec<OrderKey> {
        let mut acted = std::mem::take(&mut self.undecided);
        acted.retain(|key| {
            let waits = find(machine, key).is_some_and(|order| order.trigger.is_some());
            !waits && self.waiting.remove(key)
        });
        acted
    }
}

fn find(machine: &StateMachine, key: &OrderKey) -> Option<lockstep_core::inspect::OrderView> {
    let user_ref = UserRef {
        number: key.number,
        index: key.index,
    };
    machine.open_order(SessionId(key.session), user_ref)
}
