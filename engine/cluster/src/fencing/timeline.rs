//! Timeline ids, and which timeline survives when nodes of two timelines connect.

use std::cmp::Ordering;

const GENERATION_SHIFT: u32 = 54;
const GENERATION_MAX: u64 = (1 << 10) - 1;
const TIME_SHIFT: u32 = 12;
const TIME_MASK: u64 = (1 << 42) - 1;
const NS_PER_MS: u64 = 1_000_000;

/// How many times operators have forced a node to go on alone before this lineage, and with it. Its 10 bits come first in the number.
/// Then come the time of the last one in ms (42 bits), and a random number (12 bits). So two promotions never begin the same lineage,
/// also not those of two copies of one node.
pub fn generation(lineage: u64) -> u64 {
    lineage >> GENERATION_SHIFT
}

/// The lineage that begins when a node goes on alone.
pub fn next_timeline(before: u64, wall_ns: u64, random: u64) -> u64 {
    let generation = (generation(before) + 1).min(GENERATION_MAX);
    let time_ms = (wall_ns / NS_PER_MS) & TIME_MASK;
    let random = random & ((1 << TIME_SHIFT) - 1);
    generation << GENERATION_SHIFT | time_ms << TIME_SHIFT | random
}

/// One history of the group, as nodes with another one see it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TimelineRank {
    pub lineage: u64,
    /// How many records it has of its own, as the number of their binary digits. Both groups may trade when they meet. With the exact number, the
    /// first two nodes that meet could come to another result than the next two a moment later, and all would end.
    pub records_log2: u8,
}

impl TimelineRank {
    /// `records`: since the last promotion.
    pub fn new(lineage: u64, records: u64) -> Self {
        let records_log2 = (u64::BITS - records.leading_zeros()) as u8;
        Self {
            lineage,
            records_log2,
        }
    }

    /// Whether the nodes of this history go on and those of the other one end, if they meet. The one with more promotions goes on, then the one in
    /// which more was done, then the one that began earlier.
    pub fn supersedes(&self, other: &Self) -> bool {
        let order = generation(self.lineage).cmp(&generation(other.lineage));
        let order = order.then(self.records_log2.cmp(&other.records_log2));
        order.then(other.lineage.cmp(&self.lineage)) == Ordering::Greater
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stories: two standbys were promoted, each by another operator. Both traded for good, connected to each other. And: a node was promoted by mistake
    /// for two seconds. Months later it got its power back, and the group that had traded since then ended, because the mistake was earlier.
    #[test]
    fn of_two_promotions_the_one_that_has_done_more_goes_on() {
        let at = |ms: u64, random, records| {
            TimelineRank::new(next_timeline(0, ms * NS_PER_MS, random), records)
        };
        let again =
            |before: TimelineRank| TimelineRank::new(next_timeline(before.lineage, 0, 4), 1);
        for (supersedes, ends) in [
            (at(8, 4, 5_000_000), at(7, 5, 60)),
            (at(7, 5, 1_000), at(8, 4, 1_001)),
            (at(7, 4, 9), at(7, 5, 9)),
            (again(at(7, 4, 1)), at(7, 5, 5_000_000)),
            (at(7, 4, 0), TimelineRank::new(0, 5_000_000)),
        ] {
            assert!(
                supersedes.supersedes(&ends) && !ends.supersedes(&supersedes),
                "{supersedes:x?} {ends:x?}"
            );
        }
    }
}
