//! Former names, which only their last holder may take again (`matching/definition/reserved.rs`).

use alloc::collections::BTreeMap;

/// Each entry has the id of its last holder. Only an operator's rename adds one.
#[derive(Debug, Default)]
pub(crate) struct Reserved {
    /// The symbols and names that instruments gave up on the open day, padded right with spaces.
    pub names: BTreeMap<[u8; 32], u32>,
    /// The codes that firms ever gave up.
    pub codes: BTreeMap<[u8; 4], u32>,
}
