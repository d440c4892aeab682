//! Marks the record that a thread is applying, at the cost of one store per record.
//!
//! The panic hook reads the mark. It runs on the thread that panicked, so a fault in another thread
//! is never attributed to a record.

use lockstep_record::{Record, Sequence};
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

/// Fault injection: an order with this client order id aborts the process. Debug builds only.
#[cfg(debug_assertions)]
const INJECTED: &[u8; 14] = b"poison-planted";

/// Whether this is a poison record injected by a test.
#[inline(always)]
pub fn is_injected(record: &Record<'_>) -> bool {
    #[cfg(debug_assertions)]
    if let Some(order) = record.body::<lockstep_record::command::EnterOrder>() {
        return order.client_order_id == *INJECTED;
    }
    let _ = record;
    false
}
