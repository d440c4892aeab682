//! The suspension of trading after possible data loss: the venue is cancel-only until an operator enables it
//! (docs/decisions/0109). This module has its records; `lockstep-control` halts and resumes the instruments.
//!
//! **Invariant:** it uses only records of release 0.1.0. Its *markers* are admin commands with reserved idempotency
//! keys that never complete, so a later record may replace them. The state machine stores their fingerprints.

use crate::timeline::IDENTITY;
use lockstep_admin_api::protocol::LedgerFault;
use lockstep_config::definition::{add_key, record};
use lockstep_core::{EntryState, SUSPENDED_KEY, SUSPENSION_ENDED_KEY, StateMachine, halted_key};
use lockstep_journal::BatchView;
use lockstep_record::batch::BatchKind;
use lockstep_record::codes::{scope, trading_state};
use lockstep_record::command::{SetEntryState, SetInstrumentState};
use lockstep_record::{Idempotency, InstrumentId, Kind, LogIndex, Record, Term};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};

/// The record that follows `StartTimeline` in its batch.
pub fn begin_record() -> Vec<u8> {
    entry_record(EntryState::Disabled, SUSPENDED_KEY, 0, IDENTITY)
}

/// The record that follows the halts. `entry` is the venue's present state, which it repeats.
pub fn halted_record(entry: EntryState) -> Vec<u8> {
    entry_record(entry, SUSPENDED_KEY, 1, IDENTITY)
}

/// The record that enables the venue.
pub fn end_record(identity: &str) -> Vec<u8> {
    entry_record(EntryState::Enabled, SUSPENSION_ENDED_KEY, 0, identity)
}

fn entry_record(state: EntryState, key: u64, fingerprint: u32, identity: &str) -> Vec<u8> {
    let body = SetEntryState { id: 0, scope: scope::VENUE, state: state as u8, _reserved: [0; 2] };
    marked(record(&body, &[], identity), key, fingerprint)
}

/// The record that halts an instrument, and stores a value for [`StateMachine::halt_marker`].
pub fn halt_record(id: InstrumentId, marker: Option<u32>) -> Vec<u8> {
    let halt = record(
        &SetInstrumentState { instrument: id.0, state: trading_state::HALTED, _reserved: [0; 3] },
        &[],
        IDENTITY,
    );
    match marker {
        Some(value) => marked(halt, halted_key(id), value),
        None => halt,
    }
}

fn marked(mut record: Vec<u8>, key: u64, fingerprint: u32) -> Vec<u8> {
    add_key(&mut record, Idempotency { key, fingerprint, is_first: true, is_last: false });
    record
}

/// The faults that the state machine can have.
const LEDGER_FAULTS: [Option<LedgerFault>; 4] =
    [None, Some(LedgerFault::Booked), Some(LedgerFault::Trading), Some(LedgerFault::Frozen)];

/// What the agents and the control worker share.
#[derive(Debug, Default)]
pub struct SuspensionStatus {
    is_suspended: AtomicBool,
    /// An index into [`LEDGER_FAULTS`].
    ledger_fault: AtomicU8,
    /// The term in which venue time stands still; 0 = none.
    frozen_term: AtomicU64,
}

impl SuspensionStatus {
    /// Only the engine calls this, before it publishes the applied index.
    #[inline]
    pub fn publish(&self, machine: &StateMachine) {
        self.is_suspended.store(machine.is_suspended(), Ordering::Relaxed);
        let fault = if machine.has_ledger_mismatch() {
            2 + u8::from(machine.is_stopped_by_ledger())
        } else {
            u8::from(machine.is_suspended_for_ledger())
        };
        self.ledger_fault.store(fault, Ordering::Relaxed);
    }

    /// The fault in the ledger of the applied state.
    pub fn ledger_fault(&self) -> Option<LedgerFault> {
        LEDGER_FAULTS[usize::from(self.ledger_fault.load(Ordering::Relaxed))]
    }

    /// [`StateMachine::is_suspended`] of the applied state.
    pub fn is_suspended(&self) -> bool {
        self.is_suspended.load(Ordering::Relaxed)
    }

    /// Only the sequencer calls this, before it publishes that it leads.
    pub fn freeze_time(&self, term: Term) {
        self.frozen_term.store(term.0, Ordering::Release);
    }

    /// Only the control worker calls this, once the halts are in the log.
    pub fn release_time(&self, term: Term) {
        // A later term may be frozen by now.
        let _ = self.frozen_term.compare_exchange(term.0, 0, Ordering::Release, Ordering::Relaxed);
    }

    #[inline]
    pub fn is_time_frozen(&self, term: Term) -> bool {
        self.frozen_term.load(Ordering::Acquire) == term.0
    }
}

/// The part of the log in which a suspension has begun, but its instruments are not halted yet. If the log ends there,
/// the previous leader has failed in its takeover, and the next one must freeze venue time too. It cannot ask the state
/// machine, which applies the end of the log only with the new term's first batch.
#[derive(Clone, Copy, Debug, Default)]
pub struct PendingHalts {
    /// The batch that began the suspension; 0 if recovery has applied it.
    begun: u64,
    /// The batch that ends the takeover; `u64::MAX` = none yet.
    done: u64,
}

impl PendingHalts {
    /// `machine` has the recovered state.
    pub fn new(machine: &StateMachine) -> Self {
        let is_pending = machine.are_halts_done() == Some(false);
        Self { begun: 0, done: if is_pending { u64::MAX } else { 0 } }
    }

    /// Call it for each appended batch, also for those that replace a truncated tail.
    #[inline]
    pub fn handle_batch(&mut self, batch: &BatchView<'_>) {
        let header = &batch.header;
        if header.record_count > 1 && BatchKind::from_u8(header.kind).is_some_and(BatchKind::begins_term) {
            *self = Self { begun: header.index, done: u64::MAX };
        } else if header.index <= self.begun {
            *self = Self::default();
        } else if header.index <= self.done {
            self.done = if ends_takeover(batch.body()) { header.index } else { u64::MAX };
        }
    }

    pub fn contains(&self, index: LogIndex) -> bool {
        (self.begun..self.done).contains(&index.0)
    }
}

/// Whether these records include [`halted_record`], or the `Handover` of a 0.1.0 leader, which halts nothing.
#[cold]
fn ends_takeover(mut records: &[u8]) -> bool {
    while let Ok((record, rest)) = Record::parse(records) {
        if [Kind::SET_ENTRY_STATE, Kind::HANDOVER].contains(&record.header().kind) {
            return true;
        }
        records = rest;
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A leader of a later release must find the markers that this one has written.
    #[test]
    fn the_markers_are_frozen() {
        let halt = halt_record(InstrumentId(7), Some(0x0254));
        // The kind, the body, and the key with its fingerprint.
        for (record, kind, body, marker) in [
            (begin_record(), "5000", "00000000 56 44 0000", "0000000050535553 00000000"),
            (halted_record(EntryState::Killed), "5000", "00000000 56 4b 0000", "0000000050535553 01000000"),
            (end_record("recovery"), "5000", "00000000 56 45 0000", "0000000051535553 00000000"),
            (halt, "4600", "07000000 48 000000", "0700000050535553 54020000"),
        ] {
            let header = format!("48000000 {kind} 01 02 00000000 00000000 0000 0000 0800 0000");
            let parts = format!("0001 0100 08000000 7265636f76657279 4101 0100 0d000000 {marker} 01 000000");
            assert_eq!(hex::encode(record), format!("{header} {body} {parts}").replace(' ', ""));
        }
    }
}
