//! Held stop orders, indexed to find the stops that a trade triggers, in trigger order.
//!
//! Every operation takes one descent of a tree, however many stops are held. This module does not
//! allocate after `grow`, and the shape of the tree cannot influence an outcome.
//!
//! Trigger and trade prices are *heights* here (`Grid::height`): they are positive on every instrument, so 0 means
//! none.
//!
//! # How it works
//! Each side of an instrument has one tree, ordered by *reach*. For sell stops the reach of a price is the price
//! itself; for buy stops it is the distance from `TICK_MAX`. So on both sides a stop triggers when the reach of a trade
//! is at or below its own, the highest trigger is next, and a trailing stop moves up. The tree is a treap by *extreme*,
//! the best reach that a stop has followed. A trade that is better than many extremes raises them
//! all with one lazy update of a subtree, which later visits push down.

use crate::book::ladder::TICK_MAX;
use crate::state::price::Grid;
use crate::table::{NONE, Progress, grow_in_steps};
use alloc::vec::Vec;
use lockstep_record::Side;

/// The extreme of a stop that does not trail. It is above every reach.
const NOT_TRAILING: u32 = u32::MAX;

/// The reach of a price: on both sides it falls while trades come nearer to triggering a stop.
#[inline(always)]
pub(crate) fn reach(side: Side, price: u32) -> u32 {
    debug_assert!(price <= TICK_MAX);
    match side {
        // The mapping is its own inverse.
        Side::Buy => TICK_MAX - price,
        Side::Sell => price,
    }
}

/// When a stop triggers, expressed as reach.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Trigger {
    /// The best reach that it has followed; `NOT_TRAILING` if it does not trail.
    pub extreme: u32,
    /// For a trailing stop, the distance between its trigger and its extreme. For others unused (`NOT_TRAILING`).
    pub offset: u32,
    /// The trigger of a stop that does not trail.
    pub fixed: u32,
}

impl Trigger {
    pub fn fixed(side: Side, price: u32) -> Self {
        Self { extreme: NOT_TRAILING, offset: NOT_TRAILING, fixed: reach(side, price) }
    }

    /// A trailing stop at distance `offset` from the best trade price. It begins at `start` (0 = not given) or at the
    /// last trade price (0 = none yet), whichever is nearer to triggering.
    pub fn trailing(side: Side, offset: u32, start: u32, last: u32) -> Self {
        let given = (start != 0).then(|| reach(side, start) + offset);
        let traded = (last != 0).then(|| reach(side, last));
        Self { extreme: given.max(traded).unwrap_or(0), offset, fixed: 0 }
    }

    pub fn is_trailing(&self) -> bool {
        self.extreme != NOT_TRAILING
    }

    /// The reach at or below which a trade triggers the stop.
    pub fn level(&self) -> u32 {
        if self.is_trailing() { self.extreme.saturating_sub(self.offset) } else { self.fixed }
    }

    /// Like [`Self::level`], but negative for a trigger beyond every price. Trees are ordered by this, because a lazy
    /// update orders trailing stops by their offsets even then. The trigger must be legal.
    fn signed_level(&self) -> i32 {
        if self.is_trailing() { self.extreme.wrapping_sub(self.offset).cast_signed() } else { self.fixed.cast_signed() }
    }

    /// The height of the trigger price; 0 if no legal price is so far away.
    pub fn price(&self, side: Side) -> u32 {
        let level = self.level();
        if level == 0 { 0 } else { reach(side, level) }
    }

    /// The distance of a trailing stop; 0 for others.
    pub fn distance(&self) -> u32 {
        if self.is_trailing() { self.offset } else { 0 }
    }

    /// Returns whether `fixed` or `trailing` can create this trigger.
    pub fn is_legal(&self) -> bool {
        let formed =
            if self.is_trailing() { self.fixed == 0 && self.offset <= TICK_MAX } else { self.offset == NOT_TRAILING };
        formed && self.level() <= TICK_MAX
    }

    /// The same trigger, whose heights are those of `from`, with the heights of `to`. `None` if it is not valid there.
    ///
    /// A trailing stop's trigger may lie beyond one end of the price range, and its extreme beyond the other, as at
    /// entry.
    pub fn on(&self, side: Side, from: Grid, to: Grid) -> Option<Self> {
        let shift = i64::from(from.origin) - i64::from(to.origin);
        let own = i64::from(if self.is_trailing() { self.extreme } else { self.fixed });
        let distance = i64::from(self.distance());
        // The heights of the trigger and the extreme on `to`, and the new reach of the extreme.
        let (lower, upper, moved) = match side {
            Side::Buy => {
                let extreme = i64::from(TICK_MAX) - own + shift;
                (extreme, extreme + distance, own - shift)
            }
            Side::Sell => (own + shift - distance, own + shift, own + shift),
        };
        let tick_size = i64::from(to.tick_size);
        let is_in_range = upper > 0 && lower <= i64::from(to.tick_max()) * tick_size;
        if !is_in_range || lower % tick_size != 0 || upper % tick_size != 0 {
            return None;
        }
        // It exceeds a reach by at most the distance, which is below 2^31.
        let moved = moved as u32;
        Some(if self.is_trailing() { Self { extreme: moved, ..*self } } else { Self { fixed: moved, ..*self } })
    }

    /// Returns whether a trade at this price triggers the stop.
    pub fn is_reached(&self, side: Side, price: u32) -> bool {
        price != 0 && reach(side, price) <= self.level()
    }
}

/// Data of a waiting stop, without its trigger.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Waiting {
    /// Slot of the order in the pool.
    pub slot: u32,
    /// Order reference. Of two stops with the same trigger, the lower reference triggers first.
    pub reference: u64,
    /// The price with which the order was entered.
    pub price: i64,
    pub side: Side,
}

#[derive(Clone, Copy, Debug)]
struct Node {
    left: u32,
    right: u32,
    parent: u32,
    trigger: Trigger,
    /// Lazy update: an extreme that applies to all descendants but is not yet written to them; 0 =
    /// none.
    lazy_extreme: u32,
    /// In this subtree: the node that triggers next, and the reach at which it does. `NONE` once the stop is
    /// triggered: it is then in the activation queue and not in the tree.
    next: u32,
    next_level: i32,
    /// In this subtree: the trailing node that would be next if all had the same extreme.
    closest: u32,
    waiting: Waiting,
}

const _: () = assert!(size_of::<Node>() <= 64);

impl Node {
    fn is_triggered(&self) -> bool {
        self.next == NONE
    }
}

const FREE: Node = Node {
    left: NONE,
    right: NONE,
    parent: NONE,
    trigger: Trigger { extreme: NOT_TRAILING, offset: NOT_TRAILING, fixed: 0 },
    lazy_extreme: 0,
    next: NONE,
    next_level: 0,
    closest: NONE,
    waiting: Waiting { slot: NONE, reference: 0, price: 0, side: Side::Buy },
};

/// The stops of one instrument.
#[derive(Clone, Copy, Debug)]
struct Trees {
    /// The root of each side's tree.
    roots: [u32; 2],
    /// The first triggered stop that is not yet activated.
    first: u32,
    last: u32,
}

/// All waiting stops.
#[derive(Debug)]
pub(crate) struct Stops {
    /// By index of the order's extension.
    nodes: Vec<Node>,
    /// By locate.
    trees: Vec<Trees>,
    waiting: u32,
    triggered: u32,
    seed: u64,
}

impl Stops {
    pub fn new() -> Self {
        Self { nodes: Vec::new(), trees: Vec::new(), waiting: 0, triggered: 0, seed: 0 }
    }

    /// Grows the capacity to one stop per extension. The first `seed` stays; it influences only the shape of the trees.
    pub fn grow(&mut self, extensions: u32, instruments_max: u32, seed: u64, progress: Progress<'_>) {
        if self.nodes.is_empty() {
            self.seed = seed;
        }
        grow_in_steps(&mut self.nodes, extensions as usize, FREE, progress);
        let none = Trees { roots: [NONE; 2], first: NONE, last: NONE };
        grow_in_steps(&mut self.trees, instruments_max as usize + 1, none, progress);
    }

    /// Returns whether any stop is waiting, or triggered and not yet activated.
    #[inline(always)]
    pub fn any(&self) -> bool {
        self.waiting != 0
    }

    /// Number of stops that are waiting, or triggered and not yet activated.
    pub fn count(&self) -> u32 {
        self.waiting
    }

    #[inline(always)]
    pub fn any_triggered(&self) -> bool {
        self.triggered != 0
    }

    /// Returns whether an instrument has a stop that waits or was triggered. Visits no nodes.
    pub fn any_of(&self, instrument: u32) -> bool {
        let trees = &self.trees[instrument as usize];
        trees.roots != [NONE; 2] || trees.first != NONE
    }

    /// Returns whether the order with this extension is a stop that waits or was triggered.
    pub fn holds(&self, index: u32) -> bool {
        self.nodes[index as usize].waiting.slot != NONE
    }

    pub fn get(&self, index: u32) -> &Waiting {
        &self.nodes[index as usize].waiting
    }

    #[cfg(test)]
    pub fn get_mut(&mut self, index: u32) -> (&mut Waiting, &mut Trigger) {
        let node = &mut self.nodes[index as usize];
        (&mut node.waiting, &mut node.trigger)
    }

    /// The current trigger, including pending lazy updates.
    pub fn trigger(&self, index: u32) -> Trigger {
        let node = &self.nodes[index as usize];
        let mut trigger = node.trigger;
        let mut above = node.parent;
        while above != NONE {
            // Extremes only rise, so the highest one is the last.
            trigger.extreme = trigger.extreme.max(self.nodes[above as usize].lazy_extreme);
            above = self.nodes[above as usize].parent;
        }
        trigger
    }

    /// Adds a stop that waits.
    pub fn add(&mut self, index: u32, instrument: u32, trigger: Trigger, waiting: Waiting) {
        self.waiting += 1;
        self.insert(index, instrument, trigger, waiting);
    }

    fn insert(&mut self, index: u32, instrument: u32, trigger: Trigger, waiting: Waiting) {
        self.nodes[index as usize] = Node { trigger, waiting, ..FREE };
        self.update_aggregates(index);
        let root = self.root(instrument, waiting.side);
        let (below, above) = self.split(root, trigger.extreme);
        let lower = self.merge(below, index);
        let root = self.merge(lower, above);
        self.set_root(instrument, waiting.side, root);
    }

    /// Returns whether `holds` is true of all stops of an instrument, whether they wait or were triggered.
    pub fn all(&self, instrument: u32, holds: impl Fn(&Waiting, Trigger) -> bool) -> bool {
        let holds = |index| holds(self.get(index), self.trigger(index));
        let roots = self.trees[instrument as usize].roots;
        roots.into_iter().all(|root| self.all_below(root, &holds)) && self.triggered(instrument).all(holds)
    }

    fn all_below(&self, index: u32, holds: &impl Fn(u32) -> bool) -> bool {
        let node = self.nodes.get(index as usize);
        node.is_none_or(|node| holds(index) && self.all_below(node.left, holds) && self.all_below(node.right, holds))
    }

    /// Replaces the trigger of each stop of an instrument. Triggered stops keep their position in the queue.
    pub fn change_triggers(
        &mut self,
        instrument: u32,
        change: impl Fn(Side, Trigger) -> Trigger,
        progress: Progress<'_>,
    ) {
        for side in [Side::Buy, Side::Sell] {
            let mut old = self.root(instrument, side);
            self.set_root(instrument, side, NONE);
            while old != NONE {
                let index = old;
                self.push_down(index);
                let Node { left, right, trigger, waiting, .. } = self.nodes[index as usize];
                old = self.merge(left, right);
                self.insert(index, instrument, change(side, trigger), waiting);
                progress();
            }
        }
        let mut index = self.trees[instrument as usize].first;
        while let Some(node) = self.nodes.get_mut(index as usize) {
            node.trigger = change(node.waiting.side, node.trigger);
            index = node.right;
        }
    }

    /// Removes a stop, whether it waits or was triggered.
    pub fn remove(&mut self, index: u32, instrument: u32) -> Waiting {
        let node = self.nodes[index as usize];
        if node.is_triggered() {
            self.unlink(index, instrument);
        } else {
            self.take_out(index, instrument);
        }
        self.waiting -= 1;
        self.nodes[index as usize] = FREE;
        node.waiting
    }

    fn take_out(&mut self, index: u32, instrument: u32) {
        self.push_down(index);
        let Node { left, right, parent, waiting, .. } = self.nodes[index as usize];
        let merged = self.merge(left, right);
        if parent == NONE {
            return self.set_root(instrument, waiting.side, merged);
        }
        if self.nodes[parent as usize].left == index {
            self.nodes[parent as usize].left = merged;
        } else {
            self.nodes[parent as usize].right = merged;
        }
        self.set_parent(merged, parent);
        let mut above = parent;
        while above != NONE {
            self.update_aggregates(above);
            above = self.nodes[above as usize].parent;
        }
    }

    /// Handles a trade at this price. Trailing stops follow it. The stops that it reaches are triggered, highest reach
    /// first, then lowest order reference, but at most `count_max` of them. Returns how many were triggered.
    pub fn traded(&mut self, instrument: u32, price: u32, count_max: u32) -> u32 {
        let mut count = 0;
        for side in [Side::Buy, Side::Sell] {
            let root = self.root(instrument, side);
            if root == NONE {
                continue;
            }
            let reach = reach(side, price);
            self.follow(instrument, side, reach);
            while count < count_max
                && let Some(index) = self.next_reached(instrument, side, price)
            {
                self.mark_triggered(index, instrument);
                count += 1;
            }
        }
        count
    }

    /// Returns whether a trade at this price would trigger a stop; 0 = no price.
    pub fn any_reached(&self, instrument: u32, price: u32) -> bool {
        let reached = |side| self.next_reached(instrument, side, price).is_some();
        price != 0 && (reached(Side::Buy) || reached(Side::Sell))
    }

    fn next_reached(&self, instrument: u32, side: Side, price: u32) -> Option<u32> {
        let root = self.nodes.get(self.root(instrument, side) as usize)?;
        (root.next_level >= reach(side, price).cast_signed()).then_some(root.next)
    }

    /// Triggers one waiting stop.
    pub fn mark_triggered(&mut self, index: u32, instrument: u32) {
        // A pending lazy update no longer matters for triggering, but the image contains the
        // extreme.
        let trigger = self.trigger(index);
        self.take_out(index, instrument);
        self.nodes[index as usize].trigger = trigger;
        self.link(index, instrument);
    }

    /// Raises every lower extreme to this reach.
    fn follow(&mut self, instrument: u32, side: Side, reach: u32) {
        let root = self.root(instrument, side);
        let (below, above) = self.split(root, reach);
        if below != NONE {
            self.raise(below, reach);
        }
        let root = self.merge(below, above);
        self.set_root(instrument, side, root);
    }

    /// The triggered stop of an instrument that activates next.
    pub fn first_triggered(&self, instrument: u32) -> Option<u32> {
        let first = self.trees[instrument as usize].first;
        (first != NONE).then_some(first)
    }

    /// The instrument's first triggered stop, else the buy stop that would trigger next, else the sell stop.
    pub fn first_of(&self, instrument: u32) -> Option<u32> {
        let roots = self.trees[instrument as usize].roots;
        let root = roots.into_iter().find(|&root| root != NONE);
        let waiting = root.map(|root| self.nodes[root as usize].next);
        self.first_triggered(instrument).or(waiting)
    }

    /// Returns whether a stop is triggered and not yet activated.
    pub fn is_triggered(&self, index: u32) -> bool {
        self.nodes[index as usize].is_triggered()
    }

    /// Triggered stops of an instrument, in the order in which they were triggered.
    pub fn triggered(&self, instrument: u32) -> impl Iterator<Item = u32> + '_ {
        let mut at = self.trees[instrument as usize].first;
        core::iter::from_fn(move || {
            let index = at;
            if index == NONE {
                return None;
            }
            at = self.nodes[index as usize].right;
            Some(index)
        })
    }

    /// Appends a stop to the activation queue. It is in no tree, so its child fields serve as list
    /// links.
    fn link(&mut self, index: u32, instrument: u32) {
        let trees = &mut self.trees[instrument as usize];
        let last = trees.last;
        trees.last = index;
        if last == NONE {
            trees.first = index;
        } else {
            self.nodes[last as usize].right = index;
        }
        let node = &mut self.nodes[index as usize];
        node.left = last;
        node.right = NONE;
        node.parent = NONE;
        node.next = NONE;
        self.triggered += 1;
    }

    fn unlink(&mut self, index: u32, instrument: u32) {
        let Node { left, right, .. } = self.nodes[index as usize];
        let trees = &mut self.trees[instrument as usize];
        if left == NONE {
            trees.first = right;
        } else {
            self.nodes[left as usize].right = right;
        }
        if right == NONE {
            trees.last = left;
        } else {
            self.nodes[right as usize].left = left;
        }
        self.triggered -= 1;
    }

    fn root(&self, instrument: u32, side: Side) -> u32 {
        self.trees[instrument as usize].roots[side as usize]
    }

    fn set_root(&mut self, instrument: u32, side: Side, root: u32) {
        self.trees[instrument as usize].roots[side as usize] = root;
        self.set_parent(root, NONE);
    }

    fn set_parent(&mut self, index: u32, parent: u32) {
        if index != NONE {
            self.nodes[index as usize].parent = parent;
        }
    }

    /// Raises the extreme of a whole subtree. No stop in it may be `NOT_TRAILING`.
    fn raise(&mut self, index: u32, extreme: u32) {
        let node = &mut self.nodes[index as usize];
        node.trigger.extreme = extreme;
        node.lazy_extreme = extreme;
        self.update_aggregates(index);
    }

    /// Pushes a lazy update down to the children.
    fn push_down(&mut self, index: u32) {
        let Node { left, right, lazy_extreme, .. } = self.nodes[index as usize];
        if lazy_extreme == 0 {
            return;
        }
        self.nodes[index as usize].lazy_extreme = 0;
        for child in [left, right] {
            if child != NONE {
                self.raise(child, lazy_extreme);
            }
        }
    }

    /// Returns whether one stop triggers before another at the same level or distance.
    fn is_older(&self, one: u32, other: u32) -> bool {
        let reference = |index: u32| self.nodes[index as usize].waiting.reference;
        reference(one) < reference(other)
    }

    /// The signed level of a trailing stop once its extreme is raised to `extreme`.
    fn level_at(&self, index: u32, extreme: u32) -> i32 {
        let trigger = self.nodes[index as usize].trigger;
        Trigger { extreme, ..trigger }.signed_level()
    }

    /// Recomputes a node's subtree aggregates.
    fn update_aggregates(&mut self, index: u32) {
        let node = self.nodes[index as usize];
        let mut next = index;
        let mut next_level = node.trigger.signed_level();
        let mut closest = index;
        for child in [node.left, node.right] {
            if child == NONE {
                continue;
            }
            let below = &self.nodes[child as usize];
            let level = below.next_level;
            if level > next_level || (level == next_level && self.is_older(below.next, next)) {
                next = below.next;
                next_level = level;
            }
            let offset = |index: u32| self.nodes[index as usize].trigger.offset;
            let theirs = offset(below.closest);
            let ours = offset(closest);
            if theirs < ours || (theirs == ours && self.is_older(below.closest, closest)) {
                closest = below.closest;
            }
        }
        if node.lazy_extreme != 0 {
            // The children do not have the new extreme yet.
            next = closest;
            next_level = self.level_at(closest, node.lazy_extreme);
        }
        let node = &mut self.nodes[index as usize];
        node.next = next;
        node.next_level = next_level;
        node.closest = closest;
    }

    /// Splits a tree into the stops with an extreme below `extreme`, and the rest.
    fn split(&mut self, index: u32, extreme: u32) -> (u32, u32) {
        if index == NONE {
            return (NONE, NONE);
        }
        self.push_down(index);
        let Node { left, right, trigger, .. } = self.nodes[index as usize];
        let cut = if trigger.extreme < extreme {
            let (below, above) = self.split(right, extreme);
            self.nodes[index as usize].right = below;
            self.set_parent(below, index);
            (index, above)
        } else {
            let (below, above) = self.split(left, extreme);
            self.nodes[index as usize].left = above;
            self.set_parent(above, index);
            (below, index)
        };
        self.update_aggregates(index);
        cut
    }

    /// The treap priority of a node. It is pseudo-random, so that trees stay balanced for any insertion order.
    fn priority(&self, index: u32) -> u64 {
        lockstep_random::mix(self.nodes[index as usize].waiting.reference ^ self.seed)
    }

    /// Joins two trees. No extreme in the first may be above one in the second.
    fn merge(&mut self, one: u32, other: u32) -> u32 {
        if one == NONE || other == NONE {
            return if one == NONE { other } else { one };
        }
        let top = if self.priority(one) >= self.priority(other) {
            self.push_down(one);
            let right = self.merge(self.nodes[one as usize].right, other);
            self.nodes[one as usize].right = right;
            self.set_parent(right, one);
            one
        } else {
            self.push_down(other);
            let left = self.merge(one, self.nodes[other as usize].left);
            self.nodes[other as usize].left = left;
            self.set_parent(left, other);
            other
        };
        self.update_aggregates(top);
        top
    }

    /// Checks the trees and queues. Returns the number of stops, or the violated invariant.
    pub fn check(&self) -> Result<u32, &'static str> {
        let mut held = 0;
        let mut triggered = 0;
        for (instrument, trees) in (0..).zip(&self.trees) {
            for side in [Side::Buy, Side::Sell] {
                held += self.check_tree(self.root(instrument, side), NONE, side, 0)?;
            }
            let mut last = NONE;
            for index in self.triggered(instrument) {
                if !self.is_triggered(index) || self.nodes[index as usize].left != last {
                    return Err("a triggered stop is linked wrongly");
                }
                last = index;
                triggered += 1;
            }
            if trees.last != last {
                return Err("the last triggered stop is not the last of its list");
            }
        }
        if held + triggered != self.waiting || triggered != self.triggered {
            return Err("waiting stops and their count disagree");
        }
        Ok(self.waiting)
    }

    fn check_tree(&self, index: u32, parent: u32, side: Side, lazy_extreme: u32) -> Result<u32, &'static str> {
        if index == NONE {
            return Ok(0);
        }
        let node = &self.nodes[index as usize];
        if node.parent != parent || node.is_triggered() || node.waiting.side != side {
            return Err("a waiting stop has the wrong parent, state or side");
        }
        let pending = lazy_extreme.max(node.lazy_extreme);
        let own = self.trigger(index).extreme;
        for (child, is_left) in [(node.left, true), (node.right, false)] {
            if child == NONE {
                continue;
            }
            let extreme = self.trigger(child).extreme;
            if (is_left && extreme > own) || (!is_left && extreme < own) {
                return Err("waiting stops are not sorted by extreme");
            }
            let below = &self.nodes[child as usize];
            if self.priority(child) > self.priority(index) {
                return Err("the stop treap violates the heap order");
            }
            let level = match pending {
                0 => below.next_level,
                _ => self.level_at(below.closest, pending),
            };
            if lazy_extreme == 0 && level > node.next_level {
                return Err("a waiting stop would trigger too late");
            }
        }
        let left = self.check_tree(node.left, index, side, pending)?;
        Ok(1 + left + self.check_tree(node.right, index, side, pending)?)
    }
}

#[cfg(test)]
mod tests;
