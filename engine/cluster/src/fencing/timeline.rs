//! Timeline ids, and which timeline survives when nodes of two timelines connect.

use std::cmp::Ordering;

const GENERATION_SHIFT: u32 = 54;
const GENERATION_MAX: u64 = (1 << 10) - 1;
const TIME_SHIFT: u32 = 12;
const TIME_MASK: u64 = (1 << 42) - 1;
const NS_PER_MS: u64 = 1_000_000;

/// The number of forced promotions up to and including this timeline: the top 10 bits of its id.
/// They are followed by the time of the last promotion in ms (42 bits) and a random number (12
/// bits). So two promotions never start the same timeline, not even those of two copies of one
/// node.
pub fn generation(timeline_id: u64) -> u64 {
    timeline_id >> GENERATION_SHIFT
}

/// The id of the timeline that a forced promotion starts.
pub fn next_timeline(before: u64, wall_ns: u64, random: u64) -> u64 {
    let generation = (generation(before) + 1).min(GENERATION_MAX);
    let time_ms = (wall_ns / NS_PER_MS) & TIME_MASK;
    let random = random & ((1 << TIME_SHIFT) - 1);
    generation << GENERATION_SHIFT | time_ms << TIME_SHIFT | random
}

/// What decides whether a timeline supersedes another.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct TimelineRank {
    pub timeline_id: u64,
    /// The bit length of its record count since the promotion. Both clusters may be trading when
    /// they connect. With the exact count, two pairs of nodes could come to opposite results a
    /// moment apart, and all nodes would exit.
    pub records_log2: u8,
}

impl TimelineRank {
    /// `records`: since the last promotion.
    pub fn new(timeline_id: u64, records: u64) -> Self {
        let records_log2 = (u64::BITS - records.leading_zeros()) as u8;
        Self { timeline_id, records_log2 }
    }

    /// Whether this timeline fences the other one. The one with more promotions wins, then the one
    /// with more records, then the one that began earlier.
    pub fn supersedes(&self, other: &Self) -> bool {
        let order = generation(self.timeline_id).cmp(&generation(other.timeline_id));
        let order = order.then(self.records_log2.cmp(&other.records_log2));
        order.then(other.timeline_id.cmp(&self.timeline_id)) == Ordering::Greater
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: two operators each promoted a standby, and both kept trading although they were
    /// connected. Also: a node was promoted by mistake for two seconds. When its power returned
    /// months later, it fenced the cluster that had traded since, because its promotion was
    /// earlier.
    #[test]
    fn higher_rank_supersedes() {
        let at = |ms: u64, random, records| TimelineRank::new(next_timeline(0, ms * NS_PER_MS, random), records);
        let again = |before: TimelineRank| TimelineRank::new(next_timeline(before.timeline_id, 0, 4), 1);
        for (supersedes, ends) in [
            (at(8, 4, 5_000_000), at(7, 5, 60)),
            (at(7, 5, 1_000), at(8, 4, 1_001)),
            (at(7, 4, 9), at(7, 5, 9)),
            (again(at(7, 4, 1)), at(7, 5, 5_000_000)),
            (at(7, 4, 0), TimelineRank::new(0, 5_000_000)),
        ] {
            assert!(supersedes.supersedes(&ends) && !ends.supersedes(&supersedes), "{supersedes:x?} {ends:x?}");
        }
    }
}
