//! Consistency checks of one ladder, for tests and the simulator. They read the whole ladder.

use super::trie::NODE_SLOTS;
use super::*;

impl LevelPool {
    /// Checks one ladder. Returns its number of occupied levels, or the violated invariant.
    pub fn check(&self, best: &Best, ladder: &Ladder) -> Result<u32, &'static str> {
        let first = self.first(ladder);
        if (first.key, first.level) != (best.key, best.level) {
            return Err("the best price is not the lowest key");
        }
        let mut occupied = 0;
        for (at, (&base, &leaf)) in ladder.bases.iter().zip(&ladder.leaves).enumerate() {
            if base == NONE {
                continue;
            }
            if self.leaves[leaf as usize].base != base || cache_slot(base) != at {
                return Err("a leaf is in the wrong cache slot");
            }
            if self.find_in_trie(ladder, base) != NONE {
                return Err("a leaf is both cached and in the trie");
            }
            occupied += self.check_leaf(leaf)?;
        }
        let in_trie = self.first_in_trie_from(ladder, 0);
        let trie_min_base = self.leaves.get(in_trie as usize).map_or(NONE, |leaf| leaf.base);
        if trie_min_base != ladder.trie_min_base {
            return Err("a ladder's stored minimum is not the lowest base of its trie");
        }
        if ladder.root == NONE {
            return Ok(occupied);
        }
        Ok(occupied + self.check_child(ladder.root)?)
    }

    fn check_child(&self, child: u32) -> Result<u32, &'static str> {
        if child == NONE {
            return Err("an occupied slot holds no child");
        }
        if child & LEAF != 0 {
            return self.check_leaf(child & !LEAF);
        }
        let node = &self.nodes[child as usize];
        if node.bits.count_ones() < 2 {
            return Err("an inner node has fewer than two children");
        }
        let mut occupied = 0;
        for digit in 0..NODE_SLOTS {
            let below = node.slots[digit];
            if (node.bits >> digit & 1 == 0) != (below == NONE) {
                return Err("a node's bitmap and slots disagree");
            }
            if below == NONE {
                continue;
            }
            let base = if below & LEAF != 0 {
                self.leaves[(below & !LEAF) as usize].base
            } else {
                let inner = &self.nodes[below as usize];
                if inner.shift >= node.shift {
                    return Err("a node's digit is not below its parent's");
                }
                inner.begin()
            };
            if !node.covers(base) || node.digit(base) != digit {
                return Err("a child is in the wrong slot");
            }
            occupied += self.check_child(below)?;
        }
        Ok(occupied)
    }

    fn check_leaf(&self, leaf: u32) -> Result<u32, &'static str> {
        let entry = &self.leaves[leaf as usize];
        if entry.bits == 0 || entry.bits >> LEAF_LEVELS != 0 {
            return Err("a leaf's bitmap is empty or too wide");
        }
        for slot in 0..LEAF_LEVELS {
            let level = self.level(level_id(leaf, slot));
            let occupied = entry.bits >> slot & 1 != 0;
            if occupied != (level.head != NONE) || occupied != (level.tail != NONE) || occupied != (level.quantity != 0)
            {
                return Err("a level and its bit disagree");
            }
        }
        Ok(entry.bits.count_ones())
    }
}
