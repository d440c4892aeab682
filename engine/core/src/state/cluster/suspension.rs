//! The suspension of trading after possible data loss (decisions 0109 and 0142), or a mismatch in the ledger (0170).
//!
//! A leader suspends and resumes the venue with ordinary records that carry *markers*: reserved idempotency keys, whose
//! fingerprint is the value to store. With the feature `corrections_0_4` those values are a field of the state. Without
//! it they are entries in the cache of admin commands, and the leader repeats them before later commands evict them.

use alloc::collections::BTreeMap;
use lockstep_record::InstrumentId;

/// The venue is suspended. The fingerprint is 1 once the instruments are halted, and 0 before.
pub const SUSPENDED_KEY: u64 = 0x5355_5350 << 32;
/// An operator has ended a suspension, which voids all earlier markers.
pub const SUSPENSION_ENDED_KEY: u64 = SUSPENDED_KEY + (1 << 32);

/// The key which says that the suspension has halted an instrument. The fingerprint tells how to resume it.
pub const fn halted_key(id: InstrumentId) -> u64 {
    SUSPENDED_KEY + id.0 as u64
}

/// A suspension that no operator has ended yet.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Suspension {
    /// False until the leader has halted the instruments that could trade without a new order.
    pub are_halts_done: bool,
    /// True if a mismatch in the ledger has begun it, and no data may have been lost since.
    pub is_for_ledger: bool,
    /// The marker of each instrument that was halted.
    pub halted: BTreeMap<InstrumentId, u32>,
}
