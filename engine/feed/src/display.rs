//! Tracks the publicly displayed quantity of each live order.
//!
//! Nearly all of it follows from the order events. There are two exceptions: whether a stop order
//! activated immediately, which is read from the state at the end of the batch, and the start of a
//! call phase, which [`Displays::state`] receives.

use crate::is_auction_execution;
use crate::ledger::{Ledger, LiveOrder, OrderKey, Touched};
use lockstep_core::StateMachine;
use lockstep_record::SessionId;
use lockstep_record::event::{Event, UserRef};
use std::collections::{HashMap, HashSet};

#[derive(Debug, Default)]
pub struct Displays {
    /// The current display quantity of each reserve order, before capping by its open quantity.
    reserves: HashMap<OrderKey, u32>,
    /// Stop orders that wait for their trigger.
    waiting: HashSet<OrderKey>,
    /// Stop orders of the current batch that may or may not be waiting.
    undecided: Vec<OrderKey>,
    /// Instruments in a call phase or in pre-open.
    in_call_phase: HashSet<u32>,
}

/// States in which orders rest without trading. A reserve order then takes part with its whole quantity, but still
/// displays only its display size.
fn accumulates(state: u8) -> bool {
    matches!(state, b'P' | b'O' | b'V' | b'L')
}

impl Displays {
    /// Initializes from the live orders of a state, which `ledger` must already hold.
    pub fn begin(&mut self, machine: &StateMachine, ledger: &Ledger) {
        let states = machine.instruments();
        let in_call_phase = states.filter(|instrument| accumulates(instrument.state as u8));
        self.in_call_phase = in_call_phase
            .map(|instrument| instrument.instrument.0)
            .collect();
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

    /// The displayed quantity of an order; 0 if it is not visible.
    pub fn of(&self, order: &LiveOrder) -> u32 {
        let is_hidden = order.display == b'N'
            || order.cross_type != b'N'
            || order.price.is_market()
            || self.waiting.contains(&order.key);
        let most = match order.max_floor {
            _ if is_hidden => 0,
            0 => order.open,
            floor if self.in_call_phase.contains(&order.instrument.0) => floor,
            floor => self.reserves.get(&order.key).copied().unwrap_or(floor),
        };
        most.min(order.open)
    }

    /// Call this for every event of an order, also on days whose feed is not written.
    pub fn follow(&mut self, event: &Event<'_>, touched: &Touched, ledger: &mut Ledger) {
        let order = &touched.after;
        let key = order.key;
        if let Some(original) = &touched.original {
            self.remove_order(&original.key);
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
            // A triggered stop behaves like a new order.
            Event::PriorityUpdate(_) => {
                self.waiting.remove(&key);
                if order.max_floor != 0 {
                    self.reserves.insert(key, order.max_floor);
                }
            }
            // Executions as the aggressor do not reduce what an order will display.
            Event::Executed(e) if e.liquidity != b'R' => {
                // An auction takes from the whole quantity, and the order keeps its priority.
                let is_exhausted = self.reduce_displayed(&key, e.quantity);
                if is_exhausted && !is_auction_execution(e.liquidity) {
                    ledger.requeue(&key);
                }
            }
            Event::SelfMatchCanceled(c) if c.liquidity != b'R' => {
                let is_exhausted = self.reduce_displayed(&key, c.decrement);
                if is_exhausted {
                    ledger.requeue(&key);
                }
            }
            Event::Restated(restated) if order.max_floor != 0 => {
                if let Some(shown) = restated.display_quantity {
                    self.reserves.insert(key, shown);
                }
            }
            _ => {}
        }
        if order.open == 0 {
            self.remove_order(&key);
        }
    }

    /// Returns whether a reserve order has used up its display.
    fn reduce_displayed(&mut self, key: &OrderKey, quantity: u32) -> bool {
        self.reserves.get_mut(key).is_some_and(|shown| {
            *shown = shown.saturating_sub(quantity);
            *shown == 0
        })
    }

    fn remove_order(&mut self, key: &OrderKey) {
        self.reserves.remove(key);
        self.waiting.remove(key);
    }

    /// Records an instrument's new trading state. Returns the orders whose display may have changed, in a fixed order.
    pub fn state(&mut self, instrument: u32, state: u8, ledger: &Ledger) -> Vec<LiveOrder> {
        let in_call_phase = accumulates(state);
        let changed = if in_call_phase {
            self.in_call_phase.insert(instrument)
        } else {
            self.in_call_phase.remove(&instrument)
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

    /// Checks in the state which stop orders of this batch are waiting. Returns those that are not.
    pub fn decide(&mut self, machine: &StateMachine) -> Vec<OrderKey> {
        let mut acted = std::mem::take(&mut self.undecided);
        acted.retain(|key| {
            let waits = find(machine, key).is_some_and(|order| order.trigger.is_some());
            !waits && self.waiting.remove(key)
        });
        acted
    }
}

pub fn find(machine: &StateMachine, key: &OrderKey) -> Option<lockstep_core::inspect::OrderView> {
    let user_ref = UserRef {
        number: key.number,
        index: key.index,
    };
    machine.open_order(SessionId(key.session), user_ref)
}
