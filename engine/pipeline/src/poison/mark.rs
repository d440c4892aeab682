//! Marks which record a thread applies. This costs one store for each record.
//!
//! If the process aborts, its panic hook asks for the mark. It runs on the thread that has panicked, so another thread's fault
//! is never blamed on a record.

use lockstep_record::{Record, Sequence};
use std::cell::Cell;

thread_local! {
    /// Sequence of the record; 0 = none.
    static APPLYING: Cell<u64> = const { Cell::new(0) };
}

/// The state machine begins with a record on this thread.
#[inline(always)]
pub fn begin(sequence: Sequence, record: &Record<'_>) {
    APPLYING.set(sequence.0);
    assert!(!is_planted(record), "a test has planted a poison record");
}

/// The batch is complete.
#[inline(always)]
pub fn end() {
    APPLYING.set(0);
}

/// Runs other code in the middle of a record. A panic there is not the record's fault.
pub fn suspended(other: impl FnOnce()) {
    let sequence = APPLYING.replace(0);
    other();
    APPLYING.set(sequence);
}

/// The record that this thread applies, if any.
pub fn current() -> Option<Sequence> {
    let sequence = APPLYING.get();
    (sequence != 0).then_some(Sequence(sequence))
}

/// The client order id of an order that aborts the process, for tests. Only debug builds have this, never the binary that a venue
/// runs.
#[cfg(debug_assertions)]
const PLANTED: &[u8; 14] = b"poison-planted";

/// Whether a test has made this record poisonous.
#[inline(always)]
pub fn is_planted(record: &Record<'_>) -> bool {
    #[cfg(debug_assertions)]
    if let Some(order) = record.body::<lockstep_record::command::EnterOrder>() {
        return order.client_order_id == *PLANTED;
    }
    let _ = record;
    false
}
