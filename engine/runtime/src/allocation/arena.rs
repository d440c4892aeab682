//! A first-fit arena for large blocks inside the allocator's mappings.
//!
//! It only computes addresses and never allocates, because the global allocator calls it. Blocks
//! are whole pages. The free range between two blocks is a *gap*, and adjacent gaps are coalesced.
//! The search is linear, so the arena suits only infrequent allocations.

pub const PAGE: usize = 4 << 10;
pub const HUGE_PAGE: usize = 2 << 20;
/// Minimum mapping length. One mapping of this length is retained after its last block is freed, so
/// that a repeatedly allocated buffer is not mapped and zeroed each time. Longer mappings are
/// unmapped.
pub const MAPPING_MIN: usize = 32 << 20;

/// A block of at least this size fills its mapping. A small block behind it would keep all its pages resident after it
/// is freed.
const UNSHARED_MIN: usize = 64 << 20;

const MAPPINGS_MAX: usize = 64;
const GAPS_MAX: usize = 1_024;

/// The half-open address range `begin..end`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Span {
    pub begin: usize,
    pub end: usize,
}

pub const EMPTY: Span = Span { begin: 0, end: 0 };

impl Span {
    pub fn length(self) -> usize {
        self.end - self.begin
    }

    fn contains(self, address: usize) -> bool {
        (self.begin..self.end).contains(&address)
    }
}

/// The mappings and their gaps.
#[derive(Debug)]
pub struct Arena {
    mappings: [Span; MAPPINGS_MAX],
    mapping_count: usize,
    /// In ascending order.
    gaps: [Span; GAPS_MAX],
    gap_count: usize,
    blocks: usize,
}

/// Length of the block for `size` bytes, or `None` on overflow.
pub fn block_length(size: usize) -> Option<usize> {
    size.checked_next_multiple_of(if size >= UNSHARED_MIN { HUGE_PAGE } else { PAGE })
}

/// Length of a new mapping for a block.
pub fn mapping_length(block: usize) -> Option<usize> {
    Some(block.checked_next_multiple_of(HUGE_PAGE)?.max(MAPPING_MIN))
}

impl Arena {
    pub const fn new() -> Self {
        Self { mappings: [EMPTY; MAPPINGS_MAX], mapping_count: 0, gaps: [EMPTY; GAPS_MAX], gap_count: 0, blocks: 0 }
    }

    fn mapping_of(&self, address: usize) -> Option<usize> {
        let mappings = &self.mappings[..self.mapping_count];
        mappings.iter().position(|span| span.contains(address))
    }

    /// Returns whether an address is in a mapping.
    pub fn contains(&self, address: usize) -> bool {
        self.mapping_of(address).is_some()
    }

    /// Number of allocated blocks.
    pub fn blocks(&self) -> usize {
        self.blocks
    }

    /// Returns whether the tables have capacity for another block and its mapping. Each gap ends at
    /// a block or at the end of its mapping, so every possible gap then fits too.
    pub fn has_capacity(&self) -> bool {
        self.mapping_count < MAPPINGS_MAX && self.blocks + self.mapping_count + 2 <= GAPS_MAX
    }

    /// Adds a mapping as a single gap. The caller has checked `has_capacity`.
    pub fn add(&mut self, mapping: Span) {
        self.mappings[self.mapping_count] = mapping;
        self.mapping_count += 1;
        self.insert(mapping);
    }

    /// Allocates a block in the first gap that fits. The caller has checked `has_capacity`.
    pub fn allocate(&mut self, length: usize) -> Option<usize> {
        let gaps = &mut self.gaps[..self.gap_count];
        let at = gaps.iter().position(|gap| gap.length() >= length)?;
        let begin = gaps[at].begin;
        gaps[at].begin += length;
        if gaps[at].length() == 0 {
            self.remove(at);
        }
        self.blocks += 1;
        Some(begin)
    }

    /// Frees a block. Returns its mapping if that is now empty and must be unmapped.
    pub fn free(&mut self, begin: usize, length: usize) -> Option<Span> {
        let mapping = self.mapping_of(begin)?;
        let span = self.mappings[mapping];
        self.blocks -= 1;
        let gap = self.coalesce(Span { begin, end: begin + length }, span);
        if gap == span && !self.retains(span) {
            self.mapping_count -= 1;
            self.mappings[mapping] = self.mappings[self.mapping_count];
            return Some(span);
        }
        self.insert(gap);
        None
    }

    /// Returns whether to retain an empty mapping: only if it has the minimum length and no other
    /// mapping is empty.
    fn retains(&self, empty: Span) -> bool {
        let others = &self.mappings[..self.mapping_count];
        let gaps = &self.gaps[..self.gap_count];
        empty.length() == MAPPING_MIN && !others.iter().any(|other| gaps.contains(other))
    }

    /// Coalesces a free span with the adjacent gaps in its mapping, and removes those gaps.
    fn coalesce(&mut self, mut free: Span, mapping: Span) -> Span {
        let after = self.gaps[..self.gap_count].partition_point(|gap| gap.begin < free.begin);
        if after < self.gap_count && self.gaps[after].begin == free.end && free.end < mapping.end {
            free.end = self.gaps[after].end;
            self.remove(after);
        }
        if after > 0 && self.gaps[after - 1].end == free.begin && free.begin > mapping.begin {
            free.begin = self.gaps[after - 1].begin;
            self.remove(after - 1);
        }
        free
    }

    fn insert(&mut self, gap: Span) {
        let at = self.gaps[..self.gap_count].partition_point(|other| other.begin < gap.begin);
        self.gaps.copy_within(at..self.gap_count, at + 1);
        self.gaps[at] = gap;
        self.gap_count += 1;
    }

    fn remove(&mut self, at: usize) {
        self.gaps.copy_within(at + 1..self.gap_count, at);
        self.gap_count -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Allocates like the global allocator. New mappings are adjacent, as the kernel usually places
    /// them.
    fn allocate(arena: &mut Arena, size: usize, end: &mut usize) -> Option<(usize, usize)> {
        let length = block_length(size)?;
        if !arena.has_capacity() {
            return None;
        }
        let begin = arena.allocate(length).or_else(|| {
            let begin = *end;
            *end += mapping_length(length)?;
            arena.add(Span { begin, end: *end });
            arena.allocate(length)
        })?;
        Some((begin, length))
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        /// Compares with a list of allocated blocks: no two overlap, and each is in one mapping. When all are freed, at
        /// most one short mapping is left, as one gap.
        #[test]
        fn blocks_never_overlap(
            steps in proptest::collection::vec((any::<bool>(), 1..80_usize, any::<prop::sample::Index>()), 1..300),
        ) {
            let mut arena = Arena::new();
            let mut end = 16 * HUGE_PAGE;
            let mut taken: Vec<(usize, usize)> = Vec::new();
            let mut mapped: Vec<Span> = Vec::new();
            for (takes, mib, which) in steps {
                if takes {
                    // Sizes from a few bytes to more than a mapping.
                    let before = arena.mapping_count;
                    let block = allocate(&mut arena, (mib << 20) - mib * 100, &mut end);
                    let (begin, length) = block.expect("few blocks");
                    if arena.mapping_count > before {
                        mapped.push(arena.mappings[before]);
                    }
                    let span = Span { begin, end: begin + length };
                    prop_assert!(mapped.iter().any(|m| m.begin <= span.begin && span.end <= m.end));
                    prop_assert!(taken.iter().all(|&(b, l)| b + l <= span.begin || span.end <= b));
                    prop_assert!(arena.contains(begin) && arena.contains(span.end - 1));
                    taken.push((begin, length));
                } else if !taken.is_empty() {
                    let (begin, length) = taken.swap_remove(which.index(taken.len()));
                    if let Some(gone) = arena.free(begin, length) {
                        prop_assert!(taken.iter().all(|&(b, _)| !gone.contains(b)));
                        prop_assert!(!arena.contains(gone.begin));
                        mapped.retain(|m| *m != gone);
                    }
                }
                let gaps = &arena.gaps[..arena.gap_count];
                let free: usize = gaps.iter().map(|gap| gap.length()).sum();
                let used: usize = taken.iter().map(|&(_, length)| length).sum();
                let all: usize = mapped.iter().map(|m| m.length()).sum();
                prop_assert_eq!(free + used, all);
                prop_assert!(gaps.windows(2).all(|two| two[0].end <= two[1].begin));
            }
            for (begin, length) in taken {
                arena.free(begin, length);
            }
            prop_assert!(arena.mapping_count <= 1 && arena.gap_count == arena.mapping_count);
            if arena.mapping_count == 1 {
                prop_assert_eq!(arena.mappings[0], arena.gaps[0]);
                prop_assert_eq!(arena.gaps[0].length(), MAPPING_MIN);
            }
        }
    }

    /// Allocates as many blocks as possible and frees every second one, which gives the highest number of gaps.
    #[test]
    fn gap_table_holds_worst_case_fragmentation() {
        let mut arena = Arena::new();
        let mut end = HUGE_PAGE;
        let mut taken = Vec::new();
        while let Some(block) = allocate(&mut arena, 128 << 10, &mut end) {
            taken.push(block);
        }
        assert!(taken.len() > 900);
        for &(begin, length) in taken.iter().step_by(2) {
            arena.free(begin, length);
        }
        assert!(arena.has_capacity());
        for &(begin, length) in taken.iter().skip(1).step_by(2) {
            arena.free(begin, length);
        }
        assert_eq!((arena.mapping_count, arena.gap_count, arena.blocks), (1, 1, 0));
    }

    /// Regression: after a raise of `assets_max`, a node kept 470 MiB of its old tables.
    #[test]
    fn a_later_small_block_does_not_retain_a_huge_one() {
        let mut arena = Arena::new();
        let mut end = HUGE_PAGE;
        let (begin, length) = allocate(&mut arena, UNSHARED_MIN + PAGE, &mut end).unwrap();
        allocate(&mut arena, 512 << 10, &mut end).unwrap();
        assert!(arena.free(begin, length).is_some());
    }

    #[test]
    fn rejects_overflowing_sizes() {
        assert_eq!(block_length(usize::MAX), None);
        assert_eq!(block_length(1), Some(PAGE));
        assert_eq!(mapping_length(usize::MAX - PAGE + 1), None);
        assert_eq!(mapping_length(PAGE), Some(MAPPING_MIN));
        assert_eq!(mapping_length(MAPPING_MIN + PAGE), Some(MAPPING_MIN + HUGE_PAGE));
    }
}
