//! Counts the page faults and heap allocations of a section of code.

use std::sync::OnceLock;

static ALLOCATION_COUNT: OnceLock<fn() -> u64> = OnceLock::new();

/// Sets the function that returns the process's number of heap allocations. The binary that owns the allocator calls
/// this once.
pub fn count_allocations_with(count: fn() -> u64) {
    // There is only one allocator, so a second call would set the same function.
    let _ = ALLOCATION_COUNT.set(count);
}

/// Page faults and allocations so far.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Cost {
    /// Minor and major page faults of this thread.
    pub page_faults: u64,
    /// Allocations of the process; `None` if they are not counted.
    pub allocations: Option<u64>,
}

impl Cost {
    pub fn now() -> Self {
        // This is read before the file, because reading the file allocates.
        let allocations = ALLOCATION_COUNT.get().map(|count| count());
        let text = std::fs::read_to_string("/proc/thread-self/stat").unwrap_or_default();
        Self { page_faults: page_faults(&text).unwrap_or(0), allocations }
    }

    /// The difference from `earlier`, minus `idle`, the overhead of the readings themselves.
    pub fn since(&self, earlier: &Self, idle: &Self) -> Self {
        let allocations = |later: u64, earlier: u64, idle: u64| (later - earlier).saturating_sub(idle);
        Self {
            page_faults: (self.page_faults - earlier.page_faults).saturating_sub(idle.page_faults),
            allocations: match (self.allocations, earlier.allocations, idle.allocations) {
                (Some(later), Some(earlier), Some(idle)) => Some(allocations(later, earlier, idle)),
                _ => None,
            },
        }
    }

    /// The maximum of each field over several measurements.
    pub fn most(costs: impl Iterator<Item = Self>) -> Self {
        let none = Self { page_faults: 0, allocations: None };
        costs.fold(none, |most, cost| Self {
            page_faults: most.page_faults.max(cost.page_faults),
            allocations: most.allocations.max(cost.allocations),
        })
    }

    /// The overhead of two back-to-back readings.
    pub fn of_reading() -> Self {
        let none = Self { page_faults: 0, allocations: Some(0) };
        // The first reading may cause page faults for code and buffers.
        Self::now();
        let earlier = Self::now();
        Self::now().since(&earlier, &none)
    }
}

/// Minor and major faults in `/proc/…/stat`: fields 10 and 12, counted after the bracket that ends the command's name.
fn page_faults(stat: &str) -> Option<u64> {
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(7);
    let minor: u64 = fields.next()?.parse().ok()?;
    let major: u64 = fields.nth(1)?.parse().ok()?;
    Some(minor + major)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_are_read_after_any_command_name() {
        let stat = "12 (a) b) c) R 1 2 3 4 5 6 100 7 23 8 9";
        assert_eq!(page_faults(stat), Some(123));
        assert_eq!(page_faults("nonsense"), None);
    }

    #[test]
    fn takes_the_maximum_of_each_field() {
        let cost = |page_faults, allocations| Cost { page_faults, allocations };
        assert_eq!(Cost::most([].into_iter()), cost(0, None));
        let costs = [cost(3, Some(1)), cost(1, None), cost(2, Some(5))];
        assert_eq!(Cost::most(costs.into_iter()), cost(3, Some(5)));
    }

    #[test]
    fn counts_faults_on_fresh_memory() {
        let idle = Cost::of_reading();
        let before = Cost::now();
        // Larger than what an allocator keeps in reserve.
        let pages: Vec<u8> = (0..64 << 20).map(|at: usize| (at >> 20) as u8).collect();
        std::hint::black_box(&pages);
        let spent = Cost::now().since(&before, &idle);
        assert!(spent.page_faults > 0, "{spent:?}");
    }
}
