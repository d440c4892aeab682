//! At most one timer for each id: the next timed change of an instrument, or the end of a session's grace period.

use crate::table::grow_table;
use alloc::vec::Vec;
use lockstep_record::Timestamp;

/// Like `Option<Timestamp>`, but an absent time is later than all others.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Due {
    At(Timestamp),
    Unset,
}

impl Due {
    #[inline]
    fn time(self) -> Option<Timestamp> {
        match self {
            Self::At(time) => Some(time),
            Self::Unset => None,
        }
    }
}

/// The earlier of two times. `None` means never.
#[inline]
pub(crate) fn earlier(one: Option<Timestamp>, other: Option<Timestamp>) -> Option<Timestamp> {
    match (one, other) {
        (Some(one), Some(other)) => Some(one.min(other)),
        _ => one.or(other),
    }
}

const ROOT: usize = 1;

/// A tournament tree, ordered by time and then by id. Thousands of timers often share one time. Changing all of those
/// writes each node once, whereas a heap would sift each timer through all levels.
#[derive(Debug)]
pub(crate) struct Timers {
    /// Node *n* is the earlier of the nodes 2*n* and 2*n* + 1. The second half holds the timers, by id.
    nodes: Vec<Due>,
}

impl Timers {
    pub fn new() -> Self {
        Self { nodes: Vec::new() }
    }

    pub fn grow(&mut self, id_max: u32) {
        let length = 2 * (id_max as usize + 1).next_power_of_two();
        if length == self.nodes.len() {
            return;
        }
        let before = core::mem::take(&mut self.nodes);
        grow_table(&mut self.nodes, length, Due::Unset);
        for (id, due) in (0..).zip(&before[before.len() / 2..]) {
            self.set(id, due.time());
        }
    }

    fn first_leaf(&self) -> usize {
        self.nodes.len() / 2
    }

    /// The earliest time.
    #[inline]
    pub fn next_time(&self) -> Option<Timestamp> {
        self.nodes.get(ROOT)?.time()
    }

    /// The lowest id of the earliest timers, if their time is `time`.
    pub fn first_at(&self, time: Timestamp) -> Option<u32> {
        if self.next_time() != Some(time) {
            return None;
        }
        let mut at = ROOT;
        while at < self.first_leaf() {
            // The left child has the lower ids.
            let left = 2 * at;
            at = if self.nodes[left] == Due::At(time) { left } else { left + 1 };
        }
        Some((at - self.first_leaf()) as u32)
    }

    #[inline]
    pub fn of(&self, id: u32) -> Option<Timestamp> {
        self.nodes[self.first_leaf() + id as usize].time()
    }

    /// Sets the timer of an id; `None` removes it.
    pub fn set(&mut self, id: u32, time: Option<Timestamp>) {
        let mut at = self.first_leaf() + id as usize;
        let mut due = time.map_or(Due::Unset, Due::At);
        while at >= ROOT && self.nodes[at] != due {
            self.nodes[at] = due;
            let sibling = at ^ 1;
            due = due.min(self.nodes[sibling]);
            at /= 2;
        }
    }

    pub fn check(&self) -> Result<(), &'static str> {
        for at in ROOT..self.first_leaf() {
            if self.nodes[at] != self.nodes[2 * at].min(self.nodes[2 * at + 1]) {
                return Err("a tree of timers is out of order");
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeSet;
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        /// The tree grows meanwhile, and the times include the highest one.
        #[test]
        fn agrees_with_an_ordered_set(
            steps in proptest::collection::vec((any::<u32>(), proptest::option::of(u64::MAX - 4..=u64::MAX)), 1..80),
        ) {
            let mut timers = Timers::new();
            let mut sorted = BTreeSet::<(Timestamp, u32)>::new();
            for (count, (pick, time)) in (0..).zip(steps) {
                let id_max = count / 4;
                let id = pick % (id_max + 1);
                let time = time.map(Timestamp);
                timers.grow(id_max);
                timers.set(id, time);
                sorted.retain(|timer| timer.1 != id);
                sorted.extend(time.map(|time| (time, id)));
                prop_assert_eq!((timers.check(), timers.of(id)), (Ok(()), time));
                let first = timers.next_time().map(|time| (time, timers.first_at(time).unwrap()));
                prop_assert_eq!(first, sorted.first().copied());
                prop_assert_eq!(timers.first_at(Timestamp(0)), None);
            }
        }
    }
}
