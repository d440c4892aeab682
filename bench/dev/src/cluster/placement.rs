//! Where the two threads of the bench run, and how they wait.

use lockstep_bench::measure::thread::{PinError, pin};
use std::hint::spin_loop;
use std::thread::yield_now;

/// A pinned thread spins; any other yields.
#[derive(Clone, Copy, Debug)]
pub(super) struct Placement {
    core: Option<usize>,
}

impl Placement {
    /// The placements of two threads: on the given cores, or not pinned.
    pub fn two(cores: &[usize]) -> [Self; 2] {
        [0, 1].map(|at| Self { core: cores.get(at).copied() })
    }

    pub fn enter(self) -> Result<(), PinError> {
        self.core.map_or(Ok(()), pin)
    }

    #[inline]
    pub fn wait(self) {
        if self.core.is_some() {
            spin_loop();
        } else {
            yield_now();
        }
    }
}
