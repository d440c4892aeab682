//! Dry run of a feature on every live order of a state copy, which shows an operator the effect of a
//! change in advance.
//!
//! The state copy is paused meanwhile, so all orders are from the same state. The engine and its thread
//! are not involved.

use lockstep_core::inspect::DryRunResult;
use lockstep_core::{Feature, StateMachine};
use lockstep_record::{FirmId, InstrumentId};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};

/// Order slots visited in one duty cycle.
const SLOTS_MAX: u32 = 1 << 16;
/// Most rows in a result, and most order references in each row.
const ROWS_MAX: usize = 32;
const NAMED_MAX: usize = 3;

/// Orders of a firm in an instrument.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FoundOrders {
    pub instrument: InstrumentId,
    pub firm: FirmId,
    pub symbol: [u8; 8],
    pub code: [u8; 4],
    pub orders: u64,
    /// References of some of them.
    pub first: Vec<u64>,
}

/// The effect of a feature on the live orders.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TriedOrders {
    /// Sequence of the last applied record.
    pub sequence: u64,
    pub tried: u64,
    /// Orders that cannot get the feature's new field.
    pub unmigratable: u64,
    /// Orders that would be cancelled if the feature were reverted.
    pub cancelled_by_revert: u64,
    /// The orders of both kinds. The list may be incomplete.
    pub rows: Vec<FoundOrders>,
}

/// A trial in progress.
#[derive(Debug)]
pub(super) struct Trial {
    feature: &'static Feature,
    next: u32,
    tried: TriedOrders,
}

impl Trial {
    pub fn new(feature: &'static Feature) -> Self {
        Self { feature, next: 0, tried: TriedOrders::default() }
    }

    /// Tries some orders. Returns whether these were the last ones. The state must be the same in each step.
    pub fn step(&mut self, machine: &StateMachine) -> bool {
        let slots = machine.order_slots();
        let end = slots.min(self.next.saturating_add(SLOTS_MAX));
        for slot in self.next..end {
            let Some(trial) = machine.dry_run_order(self.feature, slot) else {
                continue;
            };
            self.tried.tried += 1;
            match trial {
                DryRunResult::Kept => continue,
                DryRunResult::NotMigratable => self.tried.unmigratable += 1,
                DryRunResult::FeatureOnly => self.tried.cancelled_by_revert += 1,
            }
            self.name(machine, slot);
        }
        self.next = end;
        self.tried.sequence = machine.last_sequence().0;
        end == slots
    }

    fn name(&mut self, machine: &StateMachine, slot: u32) {
        let Some(order) = machine.order_at(slot) else {
            return;
        };
        let rows = &mut self.tried.rows;
        let is_of = |row: &FoundOrders| (row.instrument, row.firm) == (order.instrument, order.firm);
        let at = rows.iter().position(is_of).unwrap_or(rows.len());
        if at == ROWS_MAX {
            return;
        }
        if at == rows.len() {
            let instrument = machine.instrument(order.instrument);
            let firm = machine.firms().find(|firm| firm.firm == order.firm);
            rows.push(FoundOrders {
                instrument: order.instrument,
                firm: order.firm,
                symbol: instrument.map_or([b' '; 8], |instrument| instrument.symbol),
                code: firm.map_or([b' '; 4], |firm| firm.code),
                orders: 0,
                first: Vec::new(),
            });
        }
        let row = &mut rows[at];
        row.orders += 1;
        if row.first.len() < NAMED_MAX {
            row.first.push(order.reference.0);
        }
    }

    pub fn complete(self, request: &TrialRequest) {
        request.complete(self.feature, Some(self.tried));
    }
}

/// Runs a complete trial on a state that the caller owns.
pub fn try_feature(machine: &StateMachine, feature: &'static Feature) -> TriedOrders {
    let mut trial = Trial::new(feature);
    while !trial.step(machine) {}
    trial.tried
}

#[derive(Debug, Default)]
enum Exchange {
    #[default]
    Nothing,
    Requested(&'static Feature),
    /// `None`: the agent has no state at the moment.
    Done(Option<TriedOrders>),
}

/// Passes one trial request at a time to the agent, and its result back.
#[derive(Debug, Default)]
pub struct TrialRequest {
    is_requested: AtomicBool,
    exchange: Mutex<Exchange>,
}

impl TrialRequest {
    fn exchange(&self) -> MutexGuard<'_, Exchange> {
        self.exchange.lock().unwrap_or_else(|e| e.into_inner())
    }

    /// Requests a trial. Replaces any earlier request.
    pub fn ask(&self, feature: &'static Feature) {
        *self.exchange() = Exchange::Requested(feature);
        self.is_requested.store(true, Ordering::Release);
    }

    /// Takes the result. `None`: pending. `Some(None)`: the agent has no state at the moment.
    pub fn take(&self) -> Option<Option<TriedOrders>> {
        let mut exchange = self.exchange();
        match std::mem::take(&mut *exchange) {
            Exchange::Done(tried) => Some(tried),
            other => {
                *exchange = other;
                None
            }
        }
    }

    /// The pending request. Only the agent calls this.
    pub(super) fn requested(&self) -> Option<&'static Feature> {
        if !self.is_requested.load(Ordering::Acquire) {
            return None;
        }
        match *self.exchange() {
            Exchange::Requested(feature) => Some(feature),
            _ => None,
        }
    }

    /// Only the agent calls this. A newer request for another feature stays pending.
    pub(super) fn complete(&self, feature: &Feature, tried: Option<TriedOrders>) {
        let mut exchange = self.exchange();
        if matches!(*exchange, Exchange::Requested(requested) if requested.number == feature.number) {
            *exchange = Exchange::Done(tried);
            self.is_requested.store(false, Ordering::Release);
        }
    }
}
