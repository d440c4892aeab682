//! Price levels of many books in one pool, ordered from the best price, and found by tick.
//!
//! A *ladder* is one side of one book. This module stores only the first and last order of each
//! level. It does not allocate after [`LevelPool::grow`], and no outcome depends on where a level
//! is stored.
//!
//! # How it works
//! - Each price has a 31-bit *key* (`Key::of`); the best price has the lowest key.
//! - 16 neighbouring levels form a *leaf* with an occupancy bitmap.
//! - A ladder is one cache line: a direct-mapped cache with seven *slots* for leaves, indexed by
//!   price.
//! - If several leaves map to the same slot, the leaf with the best price gets it. The rest are in
//!   a 64-way trie.
//!
//! Orders near the best price therefore bypass the trie, as does an isolated price far better than
//! the rest. Any other price costs a short descent, one step longer for each factor of 64 in the
//! width of the book.
//!
//! A leaf holds at least one occupied level and an inner node at least two children. Therefore the pool never needs
//! more leaves or nodes than levels.

mod check;
mod trie;

use crate::table::{NONE, Progress, grow_in_steps, in_steps};
use alloc::vec::Vec;
use core::hint::select_unpredictable;
use lockstep_prefetch::prefetch;
use lockstep_record::Side;
use trie::{FREE_NODE, Node};

/// Highest tick that a key can express.
pub const TICK_MAX: u32 = (1 << 31) - 1;

/// The tick at which a market order rests. It is better than every limit.
pub(crate) const fn market_tick(side: Side) -> u32 {
    match side {
        Side::Buy => TICK_MAX,
        Side::Sell => 0,
    }
}

const LEAF_BITS: u32 = 4;
const LEAF_LEVELS: u32 = 1 << LEAF_BITS;
/// Marks a child reference as a leaf. `NONE` has this bit too, so that a descent stops there.
const LEAF: u32 = 1 << 31;
/// Maximum number of occupied price levels. A level's id is `leaf × 16 + slot`, and must be below
/// `u32::MAX`.
pub const LEVELS_MAX: u32 = (1 << 27) - 1;

/// A price in the ladder's own order: the best price of its side is the lowest key.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Key(pub u32);

impl Key {
    #[inline(always)]
    pub fn of(side: Side, tick: u32) -> Self {
        debug_assert!(tick <= TICK_MAX);
        // This is `TICK_MAX - tick` for a bid. It has no branch on the side, because such a branch is unpredictable.
        let reversed = (side as u32).wrapping_sub(1) & TICK_MAX;
        Self(tick ^ reversed)
    }

    #[inline(always)]
    pub fn tick(self, side: Side) -> u32 {
        // The mapping is its own inverse.
        Self::of(side, self.0).0
    }

    /// The worst price that a level of the same leaf can have.
    #[inline(always)]
    pub fn leaf_end(self) -> Self {
        Self(self.0 | (LEAF_LEVELS - 1))
    }

    #[inline(always)]
    fn base(self) -> u32 {
        self.0 >> LEAF_BITS
    }
}

/// One price level. Invariant: `head == NONE` iff `tail == NONE` iff `quantity == 0` iff the level's bit
/// in its leaf is clear.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub(crate) struct Level {
    pub head: u32,
    pub tail: u32,
    /// Total open quantity of its orders.
    pub quantity: u64,
}
const _: () = assert!(size_of::<Level>() == 16);

pub(super) const EMPTY_LEVEL: Level = Level { head: NONE, tail: NONE, quantity: 0 };

/// Price and occupancy of sixteen levels. In a free leaf `base` is the next free leaf.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
struct Leaf {
    /// `key >> 4` of its levels.
    base: u32,
    /// Bit *i*: level *i* holds an order.
    bits: u32,
}

/// The id of the level at `key` in a leaf: its slot is the last digit of `key`. With a base instead of the leaf's
/// index, this gives the key.
#[inline(always)]
const fn level_id(leaf: u32, key: u32) -> u32 {
    (leaf << LEAF_BITS) | (key % LEAF_LEVELS)
}

/// Number of leaves that a ladder finds without the trie: as many as fit into its cache line.
const CACHE_SLOTS: usize = 7;

/// The cache slot of a leaf in its ladder. Adjacent leaves have different slots.
#[inline(always)]
fn cache_slot(base: u32) -> usize {
    base as usize % CACHE_SLOTS
}

/// The best level of a ladder. It is stored apart from the ladder, so that the best levels of one book share a cache
/// line: most orders read nothing else of the other side.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub(crate) struct Best {
    /// Worse than every key if the ladder is empty.
    pub key: Key,
    /// `NONE` if the ladder is empty.
    pub level: u32,
}

impl Best {
    pub const NONE: Self = Self { key: Key(NONE), level: NONE };

    #[inline(always)]
    pub fn is_none(&self) -> bool {
        self.level == NONE
    }
}

/// One side of one book: finds its levels. Fills one cache line.
///
/// Invariant: a leaf is either in its cache slot or in the trie, never in both.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub(crate) struct Ladder {
    /// Base of the leaf in each cache slot, or `NONE`.
    bases: [u32; CACHE_SLOTS],
    /// Index of the leaf in each occupied cache slot.
    leaves: [u32; CACHE_SLOTS],
    /// Root of the trie, or `NONE`.
    root: u32,
    /// Lowest base of the leaves in the trie, or `NONE`.
    trie_min_base: u32,
}
const _: () = assert!(size_of::<Ladder>() == 64);

impl Ladder {
    pub const EMPTY: Self =
        Self { bases: [NONE; CACHE_SLOTS], leaves: [NONE; CACHE_SLOTS], root: NONE, trie_min_base: NONE };

    /// The level of a key if its leaf is cached. Otherwise returns an arbitrary level or `NONE`.
    #[inline(always)]
    pub fn near_level(&self, key: Key) -> u32 {
        level_id(self.leaves[cache_slot(key.base())], key.0)
    }
}

/// The levels of all ladders.
#[derive(Debug)]
pub(crate) struct LevelPool {
    levels: Vec<Level>,
    leaves: Vec<Leaf>,
    nodes: Vec<Node>,
    free_leaf: u32,
    free_node: u32,
    occupied: u32,
    levels_max: u32,
}

impl LevelPool {
    pub fn new() -> Self {
        Self {
            levels: Vec::new(),
            leaves: Vec::new(),
            nodes: Vec::new(),
            free_leaf: NONE,
            free_node: NONE,
            occupied: 0,
            levels_max: 0,
        }
    }

    /// Grows the capacity to `levels_max` occupied levels. Allocates and pre-faults the memory, so
    /// it must not run on the hot path.
    pub fn grow(&mut self, levels_max: u32, progress: Progress<'_>) {
        assert!(levels_max >= self.levels_max && levels_max <= LEVELS_MAX);
        let from = self.levels_max;
        self.levels_max = levels_max;
        grow_in_steps(&mut self.levels, levels_max as usize * LEAF_LEVELS as usize, EMPTY_LEVEL, progress);
        grow_in_steps(&mut self.leaves, levels_max as usize, Leaf { base: NONE, bits: 0 }, progress);
        grow_in_steps(&mut self.nodes, levels_max as usize, FREE_NODE, progress);
        // Free leaves and nodes with the lowest index are used first.
        for index in in_steps((from..levels_max).rev(), progress) {
            self.leaves[index as usize].base = self.free_leaf;
            self.free_leaf = index;
            self.nodes[index as usize].prefix = self.free_node;
            self.free_node = index;
        }
    }

    /// Number of occupied levels in all ladders.
    #[inline(always)]
    pub fn occupied(&self) -> u32 {
        self.occupied
    }

    #[inline(always)]
    pub fn is_full(&self) -> bool {
        self.occupied == self.levels_max
    }

    #[inline(always)]
    pub fn level(&self, id: u32) -> &Level {
        &self.levels[id as usize]
    }

    #[inline(always)]
    pub fn level_mut(&mut self, id: u32) -> &mut Level {
        &mut self.levels[id as usize]
    }

    #[inline(always)]
    pub fn key(&self, id: u32) -> Key {
        Key(level_id(self.leaves[(id >> LEAF_BITS) as usize].base, id))
    }

    /// The leaf of `base`, or `NONE`.
    #[inline(always)]
    fn find_leaf(&self, ladder: &Ladder, base: u32) -> u32 {
        let at = cache_slot(base);
        if ladder.bases[at] == base { ladder.leaves[at] } else { self.find_in_trie(ladder, base) }
    }

    /// Prefetches the lines of a level and its leaf; see [`crate::book::prefetcher`].
    #[inline(always)]
    pub fn warm(&self, id: u32) {
        prefetch(&self.levels, id as usize);
        prefetch(&self.leaves, (id >> LEAF_BITS) as usize);
    }

    /// The first and the last order of a level. `id` may be `NONE`.
    #[inline(always)]
    pub fn ends(&self, id: u32) -> (u32, u32) {
        let last = self.levels.len().saturating_sub(1);
        let level = self.levels.get((id as usize).min(last));
        level.map_or((NONE, NONE), |level| (level.head, level.tail))
    }

    /// The next worse occupied level of the same leaf, or `NONE`. `id` may be `NONE`.
    #[inline(always)]
    pub fn behind_in_leaf(&self, id: u32) -> u32 {
        let last = self.leaves.len().saturating_sub(1);
        let leaf = self.leaves.get(((id >> LEAF_BITS) as usize).min(last));
        let bits = leaf.map_or(0, |leaf| leaf.bits) & (u32::MAX - 1) << (id % LEAF_LEVELS);
        let behind = level_id(id >> LEAF_BITS, bits.trailing_zeros());
        select_unpredictable(bits == 0, NONE, behind)
    }

    /// The id of the occupied level at `key`, or `NONE`.
    pub fn find_occupied(&self, ladder: &Ladder, key: Key) -> u32 {
        let leaf = self.find_leaf(ladder, key.base());
        let id = level_id(leaf, key.0);
        if leaf == NONE || self.level(id).head == NONE { NONE } else { id }
    }

    /// Returns the level at `key` and marks it as occupied. The caller must put an order on it at once.
    ///
    /// The caller has checked that the pool is not full, or that the level is occupied.
    #[inline(always)]
    pub fn occupy(&mut self, best: &mut Best, ladder: &mut Ladder, key: Key) -> u32 {
        let at = cache_slot(key.base());
        let leaf =
            if ladder.bases[at] == key.base() { ladder.leaves[at] } else { self.promote_leaf(ladder, key.base()) };
        let id = level_id(leaf, key.0);
        if self.level(id).head == NONE {
            self.leaves[leaf as usize].bits |= 1 << (id % LEAF_LEVELS);
            self.occupied += 1;
            // The best key of an empty ladder is worse than every key.
            if key < best.key {
                *best = Best { key, level: id };
            }
        }
        id
    }

    /// Returns the leaf of a base that is not cached, from the trie or newly allocated. Moves it
    /// into its cache slot unless the leaf there has a better price.
    #[inline(never)]
    fn promote_leaf(&mut self, ladder: &mut Ladder, base: u32) -> u32 {
        let in_trie = self.find_in_trie(ladder, base);
        let leaf = if in_trie == NONE { self.take_leaf(base) } else { in_trie };
        let at = cache_slot(base);
        let other_base = ladder.bases[at];
        let other = ladder.leaves[at];
        if other_base < base {
            if in_trie == NONE {
                self.trie_insert(ladder, base, leaf);
            }
            return leaf;
        }
        if in_trie != NONE {
            self.trie_remove(ladder, base);
        }
        ladder.bases[at] = base;
        ladder.leaves[at] = leaf;
        if other_base != NONE {
            self.trie_insert(ladder, other_base, other);
        }
        leaf
    }

    fn take_leaf(&mut self, base: u32) -> u32 {
        let leaf = self.free_leaf;
        let entry = &mut self.leaves[leaf as usize];
        self.free_leaf = entry.base;
        *entry = Leaf { base, bits: 0 };
        leaf
    }

    /// Removes an empty level (without orders) from its ladder.
    pub fn vacate(&mut self, best: &mut Best, ladder: &mut Ladder, id: u32) {
        debug_assert!(self.level(id).head == NONE && self.level(id).quantity == 0);
        let leaf = id >> LEAF_BITS;
        let entry = &mut self.leaves[leaf as usize];
        entry.bits &= !(1 << (id % LEAF_LEVELS));
        self.occupied -= 1;
        if entry.bits == 0 {
            self.remove_leaf(ladder, leaf);
            if id == best.level {
                *best = self.first(ladder);
            }
        } else if id == best.level {
            // The best leaf still has levels: the next best level is the lowest of them.
            let lowest = entry.bits.trailing_zeros();
            best.level = level_id(leaf, lowest);
            best.key = Key(level_id(entry.base, lowest));
        }
    }

    #[inline(always)]
    fn remove_leaf(&mut self, ladder: &mut Ladder, leaf: u32) {
        let base = self.leaves[leaf as usize].base;
        let at = cache_slot(base);
        if ladder.bases[at] == base {
            ladder.bases[at] = NONE;
        } else {
            self.trie_remove(ladder, base);
        }
        self.leaves[leaf as usize].base = self.free_leaf;
        self.free_leaf = leaf;
    }

    /// Searches all leaves for the best level.
    #[inline(always)]
    fn first(&self, ladder: &Ladder) -> Best {
        let near = ladder.bases.iter().fold(NONE, |low, &base| low.min(base));
        let leaf = if ladder.trie_min_base < near {
            self.first_in_trie_from(ladder, 0)
        } else if near != NONE {
            ladder.leaves[cache_slot(near)]
        } else {
            return Best::NONE;
        };
        let level = self.first_of(leaf);
        Best { key: self.key(level), level }
    }

    /// Lowest occupied level of a leaf.
    #[inline(always)]
    fn first_of(&self, leaf: u32) -> u32 {
        level_id(leaf, self.leaves[leaf as usize].bits.trailing_zeros())
    }

    /// Lowest occupied level of the leaves from `base` on, or `NONE`.
    fn first_from(&self, ladder: &Ladder, base: u32) -> u32 {
        let near = ladder.bases.iter().filter(|&&near| near >= base).min();
        let near = near.copied().unwrap_or(NONE);
        let in_trie = self.first_in_trie_from(ladder, base);
        if in_trie != NONE && self.leaves[in_trie as usize].base < near {
            self.first_of(in_trie)
        } else if near != NONE {
            self.first_of(ladder.leaves[cache_slot(near)])
        } else {
            NONE
        }
    }

    /// The best occupied level at `key` or at a worse price, or `NONE`.
    pub fn at_or_behind(&self, ladder: &Ladder, key: Key) -> u32 {
        let leaf = self.find_leaf(ladder, key.base());
        if let Some(entry) = self.leaves.get(leaf as usize) {
            let bits = entry.bits & (u32::MAX << (key.0 % LEAF_LEVELS));
            if bits != 0 {
                return level_id(leaf, bits.trailing_zeros());
            }
        }
        self.first_from(ladder, key.base() + 1)
    }

    /// The total quantity from the occupied level `id` to the end of its leaf, and the next level after that, or
    /// `NONE`.
    #[inline]
    pub fn sum_to_leaf_end(&self, ladder: &Ladder, id: u32) -> (u64, u32) {
        let leaf = id >> LEAF_BITS;
        let Leaf { base, bits } = self.leaves[leaf as usize];
        let levels = &self.levels[id as usize..=level_id(leaf, bits.ilog2()) as usize];
        (levels.iter().map(|level| level.quantity).sum(), self.first_from(ladder, base + 1))
    }

    /// The worst price of a ladder. `None` if it is empty.
    pub fn worst_key(&self, ladder: &Ladder) -> Option<Key> {
        let mut worst = self.leaves.get(self.last_in_trie(ladder) as usize);
        for (&base, &leaf) in ladder.bases.iter().zip(&ladder.leaves) {
            if base != NONE && worst.is_none_or(|worst| base > worst.base) {
                worst = Some(&self.leaves[leaf as usize]);
            }
        }
        worst.map(|leaf| Key(level_id(leaf.base, leaf.bits.ilog2())))
    }

    /// The next worse occupied level after an occupied one, or `NONE`.
    pub fn behind(&self, ladder: &Ladder, id: u32) -> u32 {
        let next = self.behind_in_leaf(id);
        if next != NONE {
            return next;
        }
        let base = self.leaves[(id >> LEAF_BITS) as usize].base;
        self.first_from(ladder, base + 1)
    }
}

#[cfg(test)]
mod tests;
