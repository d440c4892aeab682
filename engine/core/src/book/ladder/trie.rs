//! The 64-way trie of a ladder, which finds leaves by their first key. An inner node skips the digits that all leaves
//! below it share.

use super::{LEAF, Ladder, LevelPool};
use crate::table::NONE;

pub(super) const NODE_BITS: u32 = 6;
pub(super) const NODE_SLOTS: usize = 1 << NODE_BITS;

/// An inner node. The bases below it are equal above bit `shift + 6`.
#[derive(Clone, Copy, Debug)]
#[repr(C)]
pub(super) struct Node {
    pub(super) bits: u64,
    /// `base >> (shift + 6)` of all leaves below; in a free node the next free one.
    pub(super) prefix: u32,
    /// 0, 6, 12, 18 or 24: the digit that selects the slot is `base >> shift & 63`.
    pub(super) shift: u32,
    pub(super) slots: [u32; NODE_SLOTS],
}
const _: () = assert!(size_of::<Node>() == 272);

pub(super) const FREE_NODE: Node = Node { bits: 0, prefix: NONE, shift: 0, slots: [NONE; NODE_SLOTS] };

impl Node {
    #[inline(always)]
    pub(super) fn digit(&self, base: u32) -> usize {
        (base >> self.shift) as usize % NODE_SLOTS
    }

    #[inline(always)]
    pub(super) fn covers(&self, base: u32) -> bool {
        base >> (self.shift + NODE_BITS) == self.prefix
    }

    /// The lowest base that could be below this node.
    pub(super) fn begin(&self) -> u32 {
        self.prefix << (self.shift + NODE_BITS)
    }

    fn first(&self) -> u32 {
        self.slots[self.bits.trailing_zeros() as usize % NODE_SLOTS]
    }

    fn put(&mut self, digit: usize, child: u32) {
        self.slots[digit] = child;
        self.bits |= 1 << digit;
    }

    fn clear(&mut self, digit: usize) {
        self.slots[digit] = NONE;
        self.bits &= !(1 << digit);
    }
}

impl LevelPool {
    /// The leaf of `base` in the trie, or `NONE`.
    pub(super) fn find_in_trie(&self, ladder: &Ladder, base: u32) -> u32 {
        if base < ladder.trie_min_base {
            return NONE;
        }
        let mut child = ladder.root;
        while child & LEAF == 0 {
            let node = &self.nodes[child as usize];
            child = node.slots[node.digit(base)];
        }
        // The digits in the nodes' prefixes were skipped. Comparing the leaf's own base checks all digits at once.
        let leaf = child & !LEAF;
        match self.leaves.get(leaf as usize) {
            Some(entry) if entry.base == base => leaf,
            _ => NONE,
        }
    }

    /// The leaf of the lowest base below a child reference.
    fn first_below(&self, mut child: u32) -> u32 {
        while child & LEAF == 0 {
            child = self.nodes[child as usize].first();
        }
        if child == NONE { NONE } else { child & !LEAF }
    }

    /// The leaf of the trie with the highest base, or `NONE`.
    pub(super) fn last_in_trie(&self, ladder: &Ladder) -> u32 {
        let mut child = ladder.root;
        while child & LEAF == 0 {
            let node = &self.nodes[child as usize];
            child = node.slots[node.bits.ilog2() as usize];
        }
        if child == NONE { NONE } else { child & !LEAF }
    }

    /// The leaf of the trie with the lowest base from `base` on, or `NONE`.
    pub(super) fn first_in_trie_from(&self, ladder: &Ladder, base: u32) -> u32 {
        // The nearest subtree in which every base is higher than `base`.
        let mut after = NONE;
        let mut child = ladder.root;
        if base <= ladder.trie_min_base {
            return self.first_below(child);
        }
        while child & LEAF == 0 {
            let node = &self.nodes[child as usize];
            if !node.covers(base) {
                return self.first_below(if node.begin() > base { child } else { after });
            }
            let digit = node.digit(base);
            let greater = node.bits & (u64::MAX << digit) & !(1 << digit);
            if greater != 0 {
                after = node.slots[greater.trailing_zeros() as usize];
            }
            child = node.slots[digit];
        }
        if child != NONE && self.leaves[(child & !LEAF) as usize].base >= base {
            return child & !LEAF;
        }
        self.first_below(after)
    }

    /// Puts a leaf into the trie.
    #[inline(never)]
    pub(super) fn trie_insert(&mut self, ladder: &mut Ladder, base: u32, leaf: u32) {
        ladder.trie_min_base = ladder.trie_min_base.min(base);
        let mut parent = NONE;
        let mut child = ladder.root;
        while child != NONE {
            let other = if child & LEAF != 0 {
                self.leaves[(child & !LEAF) as usize].base
            } else {
                let node = &self.nodes[child as usize];
                if node.covers(base) {
                    parent = child;
                    child = node.slots[node.digit(base)];
                    continue;
                }
                node.begin()
            };
            let fork = self.take_node(base, other);
            let node = &mut self.nodes[fork as usize];
            node.put(node.digit(other), child);
            node.put(node.digit(base), leaf | LEAF);
            self.set_child(ladder, parent, base, fork);
            return;
        }
        self.set_child(ladder, parent, base, leaf | LEAF);
    }

    /// Allocates a node at the highest digit in which the two bases differ.
    fn take_node(&mut self, base: u32, other: u32) -> u32 {
        let shift = (base ^ other).ilog2() / NODE_BITS * NODE_BITS;
        let index = self.free_node;
        let node = &mut self.nodes[index as usize];
        self.free_node = node.prefix;
        node.shift = shift;
        node.prefix = base >> (shift + NODE_BITS);
        index
    }

    fn set_child(&mut self, ladder: &mut Ladder, parent: u32, base: u32, child: u32) {
        if parent == NONE {
            ladder.root = child;
        } else {
            let node = &mut self.nodes[parent as usize];
            node.put(node.digit(base), child);
        }
    }

    /// Takes the leaf of `base` out of the trie.
    #[inline(never)]
    pub(super) fn trie_remove(&mut self, ladder: &mut Ladder, base: u32) {
        let mut grandparent = NONE;
        let mut parent = NONE;
        let mut child = ladder.root;
        while child & LEAF == 0 {
            grandparent = parent;
            parent = child;
            let node = &self.nodes[child as usize];
            child = node.slots[node.digit(base)];
        }
        if parent == NONE {
            ladder.root = NONE;
        } else {
            let node = &mut self.nodes[parent as usize];
            node.clear(node.digit(base));
            if node.bits.is_power_of_two() {
                // One child is left. It replaces the node, so that no node has fewer than two children.
                let only = node.first();
                node.clear(node.bits.trailing_zeros() as usize);
                node.prefix = self.free_node;
                self.free_node = parent;
                self.set_child(ladder, grandparent, base, only);
            }
        }
        if base == ladder.trie_min_base {
            let first = self.first_below(ladder.root);
            ladder.trie_min_base = self.leaves.get(first as usize).map_or(NONE, |leaf| leaf.base);
        }
    }
}
