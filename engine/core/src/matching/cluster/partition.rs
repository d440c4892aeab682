//! Gives a cluster its number within a venue of several clusters (docs/decisions/0125).
//!
//! **Invariant:** every order reference and match number has the partition in its top 8 bits, in every timeline.

use crate::state::features::active::{Active, PreviousValue, Since};
use crate::state::features::guard::Guards;
use crate::state::machine::StateMachine;
use lockstep_record::event::Refusal;
use lockstep_record::{PARTITION_SHIFT, Timestamp};

impl StateMachine {
    /// Only a venue without a definition, and so without orders, can get a partition. `at`: the time of a planned
    /// change.
    pub(crate) fn check_partition(&self, at: Option<Timestamp>) -> Result<(), Refusal> {
        if self.is_seeded() || at.is_some() { Err(Refusal::PartitionFixed) } else { Ok(()) }
    }

    /// Moves the numbers into the partition that was just set. Returns the feature's state: it is final at once.
    pub(crate) fn enter_partition(&mut self, since: Since) -> Active {
        let base = self.partition_base();
        self.last.reference |= base;
        self.last.match_number |= base;
        Active { since, guards: Guards::default(), is_final: true, earlier: PreviousValue::Inactive, is_latest: false }
    }

    /// The number before the partition's first order reference and match number.
    pub(super) fn partition_base(&self) -> u64 {
        u64::from(self.features.partition) << PARTITION_SHIFT
    }
}
