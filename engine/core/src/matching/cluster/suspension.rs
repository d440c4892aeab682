//! Stores and reads the markers of a suspension, in the state's field or in the cache of admin commands.

use crate::state::cluster::admin_commands::COMMAND_RESULTS_MAX;
use crate::state::cluster::suspension::{SUSPENDED_KEY, SUSPENSION_ENDED_KEY, Suspension, halted_key};
use crate::state::machine::StateMachine;
use crate::state::risk::EntryState;
use lockstep_record::{Idempotency, InstrumentId};

fn is_marker(key: u64) -> bool {
    (SUSPENDED_KEY..=SUSPENSION_ENDED_KEY).contains(&key)
}

impl StateMachine {
    /// Returns whether order entry is still disabled because of possible data loss, or of a mismatch in the ledger.
    #[inline]
    pub fn is_suspended(&self) -> bool {
        self.risk.entry != EntryState::Enabled && self.are_halts_done().is_some()
    }

    /// Returns whether the suspension has halted its instruments yet. `None` if the venue is not suspended.
    pub fn are_halts_done(&self) -> Option<bool> {
        if self.features.stores_suspension() {
            return self.suspension.as_ref().map(|suspension| suspension.are_halts_done);
        }
        self.are_cached_halts_done()
    }

    /// [`Self::are_halts_done`] according to the cache of admin commands. Its marker is void while the venue is
    /// enabled.
    fn are_cached_halts_done(&self) -> Option<bool> {
        if self.risk.entry == EntryState::Enabled {
            return None;
        }
        self.cached_marker(SUSPENDED_KEY).map(|done| done != 0)
    }

    /// The marker with which the present suspension has halted an instrument.
    pub fn halt_marker(&self, id: InstrumentId) -> Option<u32> {
        if self.features.stores_suspension() {
            return self.suspension.as_ref()?.halted.get(&id).copied();
        }
        self.cached_marker(halted_key(id))
    }

    /// Returns whether the leader must repeat the markers, because a quarter of the cache has filled up after them.
    pub fn are_markers_aging(&self) -> bool {
        let age = self.command_results.0.iter().rev().position(|result| result.key == SUSPENDED_KEY);
        self.is_suspended() && age.is_some_and(|age| age >= COMMAND_RESULTS_MAX / 4)
    }

    /// The value of a marker in the cache. `None` if it is absent, or if a suspension has ended since it was stored.
    fn cached_marker(&self, key: u64) -> Option<u32> {
        let found = self.command_results.begun(key)?;
        let ended = self.command_results.begun(SUSPENSION_ENDED_KEY);
        if ended.is_some_and(|ended| ended.sequence >= found.sequence) {
            return None;
        }
        Some(found.fingerprint)
    }

    /// Stores the marker of a record that was just applied. Returns false if the key belongs into the cache.
    pub(crate) fn store_marker(&mut self, part: Idempotency) -> bool {
        if !self.features.stores_suspension() || !is_marker(part.key) || part.is_last {
            return false;
        }
        if part.key == SUSPENDED_KEY && self.risk.entry != EntryState::Enabled {
            let suspension = self.suspension.get_or_insert_default();
            suspension.are_halts_done = part.fingerprint != 0;
            // Only possible data loss leaves the halts undone. A day roll repeats the marker of any suspension.
            suspension.is_for_ledger &= suspension.are_halts_done;
        } else if let Some(suspension) = &mut self.suspension
            && let id = InstrumentId((part.key - SUSPENDED_KEY) as u32)
            && self.instruments.is_defined(self.instruments.locate(id))
        {
            suspension.halted.insert(id, part.fingerprint);
        }
        true
    }

    /// Moves the markers out of the cache. Call it when the feature `corrections_0_4` is activated.
    pub(crate) fn adopt_markers(&mut self) {
        let done = self.are_cached_halts_done();
        let keys = self.command_results.0.iter().map(|result| result.key).filter(|key| is_marker(*key));
        let ids = keys.map(|key| InstrumentId((key - SUSPENDED_KEY) as u32));
        let ids = ids.filter(|id| self.instruments.is_defined(self.instruments.locate(*id)));
        let halted = ids.filter_map(|id| Some((id, self.cached_marker(halted_key(id))?)));
        self.suspension =
            done.map(|are_halts_done| Suspension { are_halts_done, is_for_ledger: false, halted: halted.collect() });
        self.command_results.0.retain(|result| result.is_complete || !is_marker(result.key));
    }
}
