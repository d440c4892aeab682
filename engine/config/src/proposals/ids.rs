//! Matches the entries of a file with those of the venue by name, and allocates ids for new ones.
//!
//! **Invariant:** a file never changes which name an id has. Orders, positions and limits follow the id.

use crate::{DefinitionError, Entry, Invalid};
use lockstep_core::StateMachine;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

/// The highest instrument id that an operator may choose. A higher one would use up the ids of later listings.
const CHOSEN_ID_MAX: u32 = i32::MAX as u32;

/// The instrument ids that a venue has used. They are never reused (decision 0081).
#[derive(Clone, Copy, Debug, Default)]
pub struct InstrumentIds {
    highest: u32,
    deleted_max: u32,
}

impl InstrumentIds {
    pub const EXHAUSTED: &str =
        "all 4294967295 instrument ids were used, and none is ever reused: this venue cannot list again";

    pub fn of(machine: &StateMachine) -> Self {
        Self {
            highest: machine.next_instrument_id().map_or(u32::MAX, |id| id.0 - 1),
            deleted_max: machine.deleted_instrument_max().0,
        }
    }

    /// The ids for new instruments, in the order of allocation. All are above `chosen` too.
    pub fn free(self, chosen: u32) -> impl Iterator<Item = u32> {
        (self.highest.max(chosen)..u32::MAX).map(|before| before + 1)
    }

    /// Checks an id that an operator has chosen for a new instrument.
    pub fn check_chosen(self, id: u32) -> Result<(), DefinitionError> {
        if !(1..=CHOSEN_ID_MAX).contains(&id) {
            return Err(DefinitionError::ChosenIdOutOfRange { id, max: CHOSEN_ID_MAX });
        }
        if id <= self.deleted_max {
            return Err(DefinitionError::ReusedId { id, deleted: self.deleted_max });
        }
        Ok(())
    }
}

/// Whether a free firm id may belong to a customer whose firm was lost. Transfers name a firm only by its id, so a new
/// firm with that id would get the customer's deposits. The operator restores such firms during the suspension.
pub(super) fn may_lack_accounts(machine: &StateMachine) -> bool {
    machine.features().funds && machine.is_suspended() && !machine.is_suspended_for_ledger()
}

/// The firms, the sessions or the instruments of a venue.
pub(super) struct Names {
    /// The section of the file.
    pub section: &'static str,
    /// The key that holds the name.
    pub key: &'static str,
    /// The capacity for such entries. It also limits the ids of firms and sessions.
    pub id_max: u32,
    /// `None` for firms and sessions.
    pub instrument_ids: Option<InstrumentIds>,
    pub defined: BTreeMap<u32, String>,
}

impl Names {
    /// Returns the location and the id of each entry, given as its index in the file, its optional id and its name.
    pub fn resolve(
        &self,
        entries: impl Iterator<Item = (usize, (Option<u32>, String))>,
    ) -> Result<Vec<(Entry, u32)>, Invalid> {
        let section = self.section;
        let key = self.key;
        let ids: HashMap<&String, u32> = self.defined.iter().map(|(id, it)| (it, *id)).collect();
        let mut used: BTreeSet<u32> = self.defined.keys().copied().collect();
        let mut names = HashSet::new();
        let mut resolved = Vec::new();
        for (index, (written, name)) in entries {
            let current = ids.get(&name).copied();
            let entry = Entry { section, index, name };
            if !names.insert(entry.name.clone()) {
                return Err(entry.invalid(DefinitionError::DuplicateName { key, name: entry.name.clone() }));
            }
            if let Some(id) = written.filter(|id| Some(*id) != current) {
                self.check_new_id(id, current).map_err(|e| entry.invalid(e))?;
                if !used.insert(id) {
                    return Err(entry.invalid(DefinitionError::DuplicateId { id }));
                }
            }
            resolved.push((entry, written.or(current)));
        }
        if let Some(ids) = self.instrument_ids {
            return self.allocate_instruments(resolved, ids.free(used.last().copied().unwrap_or(0)));
        }
        let mut free = free_ids(&used, self.id_max);
        let allocate = |(entry, id): (Entry, Option<u32>)| match id.or_else(|| free.next()) {
            Some(id) => Ok((entry, id)),
            None => Err(entry.invalid(DefinitionError::NoFreeId { max: self.id_max, section })),
        };
        resolved.into_iter().map(allocate).collect()
    }

    fn allocate_instruments(
        &self,
        resolved: Vec<(Entry, Option<u32>)>,
        mut free: impl Iterator<Item = u32>,
    ) -> Result<Vec<(Entry, u32)>, Invalid> {
        let mut count = self.defined.len();
        let count_max = self.id_max;
        let allocate = |(entry, id): (Entry, Option<u32>)| {
            let Some(id) = id.or_else(|| free.next()) else {
                return Err(entry.invalid(InstrumentIds::EXHAUSTED));
            };
            if !self.defined.contains_key(&id) {
                count += 1;
            }
            if count > count_max as usize {
                return Err(entry.invalid(DefinitionError::NoFreeLocate { count_max }));
            }
            Ok((entry, id))
        };
        resolved.into_iter().map(allocate).collect()
    }

    /// Checks an id that the entry does not have in the venue. `current` is the one that it has.
    fn check_new_id(&self, id: u32, current: Option<u32>) -> Result<(), DefinitionError> {
        let section = self.section;
        let id_max = self.id_max;
        if let Some(current) = current {
            return Err(DefinitionError::IdChanged { id, section, current });
        }
        if let Some(other) = self.defined.get(&id) {
            return Err(DefinitionError::IdInUse { id, section, other: other.clone() });
        }
        if let Some(ids) = self.instrument_ids {
            return ids.check_chosen(id);
        }
        if !(1..=id_max).contains(&id) {
            return Err(DefinitionError::IdOutOfRange { id, id_max, section });
        }
        Ok(())
    }
}

/// The unused ids of firms or sessions in the order of allocation: first those above the highest used one.
pub(super) fn free_ids(used: &BTreeSet<u32>, id_max: u32) -> impl Iterator<Item = u32> {
    let highest = used.last().copied().unwrap_or(0);
    let gaps = (1..highest).filter(|id| !used.contains(id));
    (highest + 1..=id_max).chain(gaps)
}
