//! Maps the ids of instruments, which are never reused, to their locates, which are (decision 0081).
//!
//! Everything is sized by `instruments_max`, and nothing allocates after `grow`.

use crate::table::grow_table;
use alloc::vec::Vec;
use lockstep_record::{InstrumentId, Locate};

#[derive(Debug, Default)]
pub(crate) struct Locates {
    /// By locate; id 0 = the locate is free. Entry 0 is never used.
    ids: Vec<InstrumentId>,
    /// In ascending order of id.
    listed: Vec<(InstrumentId, Locate)>,
    /// No locate from 1 up to and including this one is free. It only shortens the search.
    used_up_to: usize,
    /// The highest id of a deleted instrument. A new id must be above it, which rules out reuse without a list of all
    /// earlier ids.
    pub deleted_max: InstrumentId,
}

impl Locates {
    pub fn grow(&mut self, instruments_max: u32) {
        let length = instruments_max as usize + 1;
        grow_table(&mut self.ids, length, InstrumentId(0));
        self.listed.reserve_exact(length - self.listed.len());
    }

    pub fn count(&self) -> u32 {
        self.listed.len() as u32
    }

    #[inline(always)]
    pub fn id(&self, locate: Locate) -> InstrumentId {
        self.ids[locate.0 as usize]
    }

    /// Whether an instrument has the locate, which need not be in range.
    #[inline]
    pub fn is_used(&self, locate: Locate) -> bool {
        self.ids.get(locate.0 as usize).is_some_and(|id| id.0 != 0)
    }

    /// Locate 0 if no instrument has the id.
    pub fn locate(&self, id: InstrumentId) -> Locate {
        // `choose` prefers this locate, so most ids need no search.
        if self.ids.get(id.0 as usize) == Some(&id) {
            return Locate(id.0);
        }
        self.search(id).map_or(Locate(0), |at| self.listed[at].1)
    }

    /// Whether the sorted list has the instrument at this locate.
    pub fn is_indexed(&self, locate: Locate) -> bool {
        self.search(self.id(locate)).is_ok_and(|at| self.listed[at].1 == locate)
    }

    fn search(&self, id: InstrumentId) -> Result<usize, usize> {
        self.listed.binary_search_by_key(&id, |entry| entry.0)
    }

    /// The locates in use, in ascending order of id.
    pub fn by_id(&self) -> impl Iterator<Item = Locate> + '_ {
        self.by_id_from(0)
    }

    /// [`Self::by_id`] without its first `skipped` entries, in constant time.
    pub fn by_id_from(&self, skipped: usize) -> impl Iterator<Item = Locate> + '_ {
        self.listed.get(skipped..).unwrap_or_default().iter().map(|entry| entry.1)
    }

    /// The locates of the ids above `after`, in ascending order of id.
    pub fn by_id_after(&self, after: InstrumentId) -> impl Iterator<Item = Locate> + '_ {
        self.by_id_from(self.listed.partition_point(|entry| entry.0 <= after))
    }

    /// The highest id that an instrument has or had.
    pub fn id_max(&self) -> InstrumentId {
        let last = self.listed.last().map(|entry| entry.0);
        last.unwrap_or_default().max(self.deleted_max)
    }

    /// The locate for a new instrument: the one that equals its id if that is free, or else the lowest free one.
    pub fn choose(&mut self, id: InstrumentId) -> Option<Locate> {
        let is_free = |at: usize| self.ids.get(at) == Some(&InstrumentId(0));
        if is_free(id.0 as usize) {
            return Some(Locate(id.0));
        }
        let lowest = (self.used_up_to + 1..self.ids.len()).find(|at| is_free(*at))?;
        self.used_up_to = lowest - 1;
        Some(Locate(lowest as u32))
    }

    /// Both the id and the locate must be unused.
    pub fn insert(&mut self, id: InstrumentId, locate: Locate) {
        assert!(id.0 != 0 && locate.0 != 0 && self.id(locate).0 == 0);
        let at = self.search(id).expect_err("the id is unused");
        self.listed.insert(at, (id, locate));
        self.ids[locate.0 as usize] = id;
    }

    /// Frees a locate. [`Self::compact`] must follow before the next lookup by id.
    pub fn delete(&mut self, locate: Locate) {
        let id = core::mem::take(&mut self.ids[locate.0 as usize]);
        self.used_up_to = self.used_up_to.min(locate.0 as usize - 1);
        self.deleted_max = self.deleted_max.max(id);
    }

    /// Removes the ids of all deleted instruments in one pass.
    pub fn compact(&mut self) {
        self.listed.retain(|&(id, locate)| self.ids[locate.0 as usize] == id);
    }
}
