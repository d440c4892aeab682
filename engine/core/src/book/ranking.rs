//! Finds the first order, by priority, whose value is at least a given value.
//!
//! For pro-rata allocation the value is the order's open quantity (`sizes.rs`). For a pegged order
//! it is how far the order can follow the quote (`state/orders/peg.rs`).
//!
//! A ranking is a treap in which each node also stores the maximum value of its subtree. Every
//! operation takes expected logarithmic time. All rankings of one [`Rankings`] share its node pool,
//! and the owner of a ranking stores the index of its root. This module does not allocate after
//! `grow`, and the shape of a tree never influences an outcome.

use crate::table::{NONE, Progress, grow_in_steps};
use alloc::vec::Vec;
use lockstep_prefetch::work;

#[derive(Clone, Copy, Debug)]
struct Node {
    /// The lowest rank comes first; equal ranks are in insertion order.
    rank: i32,
    value: i32,
    /// The maximum value in this node's subtree.
    highest: i32,
    /// `NONE` for the root, and for a node that is in no ranking.
    parent: u32,
    /// The left and the right child.
    children: [u32; 2],
}
const _: () = assert!(size_of::<Node>() == 24);

const FREE: Node = Node { rank: 0, value: 0, highest: 0, parent: NONE, children: [NONE; 2] };

/// The nodes of many rankings, by an index that the caller chooses.
#[derive(Debug)]
pub(crate) struct Rankings {
    nodes: Vec<Node>,
    /// Randomizes the shape of the trees, so that a client cannot make one degenerate.
    seed: u32,
}

const BEFORE: usize = 0;
const AFTER: usize = 1;

impl Rankings {
    pub fn new() -> Self {
        Self { nodes: Vec::new(), seed: 0 }
    }

    /// Grows the capacity to `length` nodes. Later calls keep the first seed.
    pub fn grow(&mut self, length: u32, seed: u64, progress: Progress<'_>) {
        if self.nodes.is_empty() {
            self.seed = (seed ^ (seed >> 32)) as u32;
        }
        grow_in_steps(&mut self.nodes, length as usize, FREE, progress);
    }

    pub fn rank(&self, index: u32) -> i32 {
        self.nodes[index as usize].rank
    }

    pub fn value(&self, index: u32) -> i32 {
        self.nodes[index as usize].value
    }

    /// The treap priority of a node. It is pseudo-random, so that trees stay balanced for any
    /// insertion order.
    fn priority(&self, index: u32) -> u32 {
        let mut bits = (index ^ self.seed).wrapping_mul(0x9E37_79B9);
        bits = (bits ^ (bits >> 16)).wrapping_mul(0x85EB_CA6B);
        bits = (bits ^ (bits >> 13)).wrapping_mul(0xC2B2_AE35);
        bits ^ (bits >> 16)
    }

    /// Inserts a node after all nodes of the same rank.
    pub fn enter(&mut self, root: &mut u32, index: u32, rank: i32, value: i32) {
        let mut parent = NONE;
        let mut side = AFTER;
        let mut at = *root;
        while at != NONE {
            work::step();
            let node = &mut self.nodes[at as usize];
            node.highest = node.highest.max(value);
            side = if rank < node.rank { BEFORE } else { AFTER };
            parent = at;
            at = node.children[side];
        }
        self.nodes[index as usize] = Node { rank, value, highest: value, parent, children: [NONE; 2] };
        if parent == NONE {
            *root = index;
            return;
        }
        self.nodes[parent as usize].children[side] = index;
        while let parent = self.nodes[index as usize].parent
            && parent != NONE
            && self.priority(parent) < self.priority(index)
        {
            self.rotate_up(root, index);
        }
    }

    /// Removes a node from its ranking.
    pub fn leave(&mut self, root: &mut u32, index: u32) {
        loop {
            let [before, after] = self.nodes[index as usize].children;
            let lifted = match (before, after) {
                (NONE, NONE) => break,
                (NONE, only) | (only, NONE) => only,
                _ if self.priority(before) > self.priority(after) => before,
                _ => after,
            };
            self.rotate_up(root, lifted);
        }
        let parent = self.nodes[index as usize].parent;
        self.nodes[index as usize].parent = NONE;
        if parent == NONE {
            *root = NONE;
            return;
        }
        let children = &mut self.nodes[parent as usize].children;
        children[usize::from(children[AFTER] == index)] = NONE;
        self.update_highest(parent);
    }

    /// Gives each node of a ranking the rank and the value that `terms` returns. Nodes of equal rank keep their order.
    pub fn rerank(&mut self, root: &mut u32, mut terms: impl FnMut(u32) -> (i32, i32)) {
        let mut old = core::mem::replace(root, NONE);
        while old != NONE {
            let index = self.first(old, i32::MIN);
            self.leave(&mut old, index);
            let (rank, value) = terms(index);
            self.enter(root, index, rank, value);
        }
    }

    /// Changes a node's value, but not its position.
    pub fn set_value(&mut self, index: u32, value: i32) {
        self.nodes[index as usize].value = value;
        self.update_highest(index);
    }

    /// The first node of a ranking whose value is at least `least`, or `NONE`.
    pub fn first(&self, root: u32, least: i32) -> u32 {
        if root == NONE || self.nodes[root as usize].highest < least {
            return NONE;
        }
        let mut at = root;
        loop {
            work::step();
            let node = &self.nodes[at as usize];
            let [before, after] = node.children;
            at = if before != NONE && self.nodes[before as usize].highest >= least {
                before
            } else if node.value >= least {
                return at;
            } else {
                after
            };
        }
    }

    /// The next node after `index` whose value is at least `least`, or `NONE`.
    pub fn next(&self, index: u32, least: i32) -> u32 {
        let mut at = index;
        loop {
            let after = self.first(self.nodes[at as usize].children[AFTER], least);
            if after != NONE {
                return after;
            }
            // Climb to the first ancestor that is ranked after the searched subtree.
            loop {
                work::step();
                let parent = self.nodes[at as usize].parent;
                if parent == NONE {
                    return NONE;
                }
                let was_before = self.nodes[parent as usize].children[BEFORE] == at;
                at = parent;
                if was_before {
                    break;
                }
            }
            if self.nodes[at as usize].value >= least {
                return at;
            }
        }
    }

    /// Rotates a node above its parent.
    fn rotate_up(&mut self, root: &mut u32, index: u32) {
        let parent = self.nodes[index as usize].parent;
        let grandparent = self.nodes[parent as usize].parent;
        let side = usize::from(self.nodes[parent as usize].children[AFTER] == index);
        let moved = self.nodes[index as usize].children[1 - side];
        self.nodes[parent as usize].children[side] = moved;
        self.nodes[parent as usize].parent = index;
        if moved != NONE {
            self.nodes[moved as usize].parent = parent;
        }
        self.nodes[index as usize].children[1 - side] = parent;
        self.nodes[index as usize].parent = grandparent;
        if grandparent == NONE {
            *root = index;
        } else {
            let children = &mut self.nodes[grandparent as usize].children;
            children[usize::from(children[AFTER] == parent)] = index;
        }
        self.nodes[parent as usize].highest = self.highest_of(parent);
        self.nodes[index as usize].highest = self.highest_of(index);
    }

    fn highest_of(&self, index: u32) -> i32 {
        let node = &self.nodes[index as usize];
        let children = node.children.iter().filter(|&&child| child != NONE);
        children.fold(node.value, |highest, &child| highest.max(self.nodes[child as usize].highest))
    }

    /// Updates the subtree maxima from a node up to the root.
    fn update_highest(&mut self, mut at: u32) {
        while at != NONE {
            work::step();
            let highest = self.highest_of(at);
            let node = &mut self.nodes[at as usize];
            if node.highest == highest {
                // The nodes above depend only on this value, which has not changed.
                break;
            }
            node.highest = highest;
            at = node.parent;
        }
    }

    /// Checks one ranking. Returns its number of nodes, or the violated invariant.
    pub fn check(&self, root: u32) -> Result<u32, &'static str> {
        if root == NONE {
            return Ok(0);
        }
        let mut at = root;
        let mut count = 0;
        let mut last = None;
        if self.nodes[root as usize].parent != NONE {
            return Err("the root of a ranking has a parent");
        }
        while self.nodes[at as usize].children[BEFORE] != NONE {
            at = self.nodes[at as usize].children[BEFORE];
        }
        while at != NONE {
            let node = &self.nodes[at as usize];
            count += 1;
            if last.is_some_and(|last| node.rank < last) || node.highest != self.highest_of(at) {
                return Err("a ranking is out of order, or has a wrong subtree maximum");
            }
            last = Some(node.rank);
            at = self.successor(at);
        }
        Ok(count)
    }

    fn successor(&self, mut at: u32) -> u32 {
        let mut after = self.nodes[at as usize].children[AFTER];
        if after != NONE {
            while self.nodes[after as usize].children[BEFORE] != NONE {
                after = self.nodes[after as usize].children[BEFORE];
            }
            return after;
        }
        loop {
            let parent = self.nodes[at as usize].parent;
            if parent == NONE || self.nodes[parent as usize].children[BEFORE] == at {
                return parent;
            }
            at = parent;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        /// Compares a ranking with a sorted list: each search finds the same node as a linear scan.
        #[test]
        fn search_matches_linear_scan(steps in proptest::collection::vec((0..6i32, 0..20i32, any::<u16>()), 1..300)) {
            let mut rankings = Rankings::new();
            rankings.grow(300, 7, &mut || ());
            let mut root = NONE;
            // (rank, index, value), in order.
            let mut list: Vec<(i32, u32, i32)> = Vec::new();
            for (index, (rank, value, pick)) in (0..).zip(steps) {
                let pick = usize::from(pick);
                match pick % 4 {
                    0 if !list.is_empty() => {
                        let (_, index, _) = list.remove(pick / 4 % list.len());
                        rankings.leave(&mut root, index);
                    }
                    1 if !list.is_empty() => {
                        let at = pick / 4 % list.len();
                        list[at].2 = value;
                        rankings.set_value(list[at].1, value);
                    }
                    _ => {
                        let at = list.partition_point(|entry| entry.0 <= rank);
                        list.insert(at, (rank, index, value));
                        rankings.enter(&mut root, index, rank, value);
                    }
                }
                prop_assert_eq!(rankings.check(root), Ok(list.len() as u32));
                for least in [0, 5, 15, 19] {
                    let mut found = Vec::new();
                    let mut at = rankings.first(root, least);
                    while at != NONE {
                        found.push(at);
                        at = rankings.next(at, least);
                    }
                    let wanted: Vec<u32> = list.iter().filter(|e| e.2 >= least).map(|e| e.1).collect();
                    prop_assert_eq!(found, wanted);
                }
            }
        }
    }
}
