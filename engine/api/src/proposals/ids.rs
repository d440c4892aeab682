//! Matches the entries of a file with those of the venue by name, and allocates ids for new ones.
//!
//! **Invariant:** a file never changes which name an id has. Orders, positions and limits follow the id.

use crate::config::{Entry, Invalid};
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

/// The firms, the sessions or the instruments of a venue.
pub(super) struct Names {
    /// The section of the file.
    pub section: &'static str,
    /// The key that holds the name.
    pub key: &'static str,
    pub id_max: u32,
    pub defined: BTreeMap<u32, String>,
}

impl Names {
    /// Returns the location and the id of each entry, given as its optional id and its name.
    pub fn resolve(
        &self,
        entries: impl Iterator<Item = (Option<u32>, String)>,
    ) -> Result<Vec<(Entry, u32)>, Invalid> {
        let (section, key) = (self.section, self.key);
        let ids: HashMap<&String, u32> = self.defined.iter().map(|(id, it)| (it, *id)).collect();
        let mut used: BTreeSet<u32> = self.defined.keys().copied().collect();
        let (mut names, mut resolved) = (HashSet::new(), Vec::new());
        for (index, (written, name)) in entries.enumerate() {
            let current = ids.get(&name).copied();
            let entry = Entry {
                section,
                index,
                name,
            };
            if !names.insert(entry.name.clone()) {
                return Err(entry.invalid(format!("{key} {:?} is defined twice", entry.name)));
            }
            if let Some(id) = written.filter(|id| Some(*id) != current) {
                self.check_new_id(id, current)
                    .map_err(|e| entry.invalid(e))?;
                if !used.insert(id) {
                    return Err(entry.invalid(format!("id {id} is defined twice")));
                }
            }
            resolved.push((entry, written.or(current)));
        }
        let mut free = free_ids(&used, self.id_max);
        let allocate = |(entry, id): (Entry, Option<u32>)| match id.or_else(|| free.next()) {
            Some(id) => Ok((entry, id)),
            None => Err(entry.invalid(format!(
                "all {} ids are in use: raise capacity.{section}s_max",
                self.id_max
            ))),
        };
        resolved.into_iter().map(allocate).collect()
    }

    /// Checks an id that the entry does not have in the venue. `current` is the one that it has.
    fn check_new_id(&self, id: u32, current: Option<u32>) -> Result<(), String> {
        let (section, id_max) = (self.section, self.id_max);
        if let Some(current) = current {
            return Err(format!(
                "id = {id}: the venue has this {section} under id {current}; write that id, or omit the key"
            ));
        }
        if let Some(other) = self.defined.get(&id) {
            return Err(format!(
                "id = {id}: belongs to the {section} {other}; omit the key to get a free id, or rename {other} with \
                 `lockstep admin define {section} --rename`"
            ));
        }
        if !(1..=id_max).contains(&id) {
            return Err(format!(
                "id = {id}: must be 1 to {id_max} (capacity.{section}s_max)"
            ));
        }
        Ok(())
    }
}

/// The unused ids in the order of allocation: first those above the highest used one, so that the id of a retired
/// instrument is reused as late as possible.
pub fn free_ids(used: &BTreeSet<u32>, id_max: u32) -> impl Iterator<Item = u32> {
    let highest = used.last().copied().unwrap_or(0);
    let gaps = (1..highest).filter(|id| !used.contains(id));
    (highest + 1..=id_max).chain(gaps)
}
