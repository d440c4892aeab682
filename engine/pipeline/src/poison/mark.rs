//! Marks the record that a thread is applying, at the cost of one store per record.
//!
//! The panic hook reads the mark. It runs on the thread that panicked, so a fault in another thread
//! is never attributed to a record.

use lockstep_record::command::EnterOrder;
use lockstep_record::{Record, Sequence};
use lockstep_runtime::injected;
use std::cell::Cell;

thread_local! {
    /// Sequence of the record; 0 = none.
    static APPLYING: Cell<u64> = const { Cell::new(0) };
}

/// Marks the record that the state machine is about to apply on this thread.
#[inline(always)]
pub fn begin(sequence: Sequence, record: &Record<'_>) {
    APPLYING.set(sequence.0);
    assert!(!is_injected(record), "a test has injected a poison record");
}

/// Clears the mark at the end of a batch.
#[inline(always)]
pub fn end() {
    APPLYING.set(0);
}

/// Runs `other` with the mark cleared, so that a panic in it is not attributed to the record.
pub fn suspended(other: impl FnOnce()) {
    let sequence = APPLYING.replace(0);
    other();
    APPLYING.set(sequence);
}

/// The record that this thread is applying, if any.
pub fn current() -> Option<Sequence> {
    let sequence = APPLYING.get();
    (sequence != 0).then_some(Sequence(sequence))
}

/// The [`injected`] fault with which an order with the client order id [`POISON_ID`] aborts the process.
const POISON_FAULT: &str = "poison";
const POISON_ID: [u8; 14] = *b"poison-planted";

/// For tests that run nodes in their own process: arms the fault, and returns the client order id that triggers it.
pub fn arm_poison() -> [u8; 14] {
    injected::arm(POISON_FAULT);
    POISON_ID
}

/// Whether this is a poison record injected by a test.
#[inline(always)]
pub fn is_injected(record: &Record<'_>) -> bool {
    injected::has(POISON_FAULT) && record.body::<EnterOrder>().is_some_and(|order| order.client_order_id == POISON_ID)
}
