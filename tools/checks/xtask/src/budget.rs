//! The running time of a nightly part, and what the part covered in it.

use crate::seed::fresh_seed;
use crate::step::check_each;
use anyhow::{Result, ensure};
use std::cell::Cell;
use std::fmt::Display;
use std::time::{Duration, Instant};

/// The time starts with [`Self::run_units`], so a part builds before it calls that.
pub struct Budget {
    length: Duration,
    /// Whether the units run again until the time is over.
    repeats: bool,
    pub used: Duration,
    /// For the part's row in docs/design/testing.md.
    pub coverage: String,
}

impl Budget {
    pub fn new(length: Duration, repeats: bool) -> Self {
        Self { length, repeats, used: Duration::ZERO, coverage: String::new() }
    }

    /// Runs every unit, however long that takes. Further passes start no unit after the deadline; they begin at a
    /// random one, so that none is favoured. `run` also gets the unit's share of the remaining time. A pass with a
    /// failure is the last.
    pub fn run_units<T: Display>(
        &mut self,
        noun: &str,
        units: &[T],
        mut run: impl FnMut(&T, Duration) -> Result<()>,
    ) -> Result<()> {
        ensure!(!units.is_empty(), "there are no {noun} to run");
        let count = units.len();
        let mut units = Vec::from_iter(units);
        units.rotate_left(fresh_seed()? as usize % count);
        let start = Instant::now();
        let runs = Cell::new(0);
        let left = || self.length.saturating_sub(start.elapsed());
        let result = loop {
            let in_time = units.iter().take_while(|_| runs.get() < count || !left().is_zero());
            let result = check_each(in_time, |unit| {
                let remaining = count - runs.get() % count;
                runs.set(runs.get() + 1);
                run(unit, left() / remaining as u32)
            });
            if result.is_err() || !self.repeats || left().is_zero() {
                break result;
            }
        };
        self.used = start.elapsed();

        assert!(runs.get() >= count, "the first pass is complete");
        self.coverage = format!("{count} of {count} {noun}");
        if runs.get() > count {
            self.coverage += &format!(" in {} runs", runs.get());
        }
        result
    }
}

/// Runs `work(0)` and `work(1)` in two threads.
pub fn on_two_cores<T: Send>(work: impl Fn(u64) -> T + Sync) -> [T; 2] {
    let work = &work;
    std::thread::scope(|scope| {
        let threads = [0, 1].map(|index| scope.spawn(move || work(index)));
        threads.map(|thread| thread.join().expect("the work does not panic"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the coverage, and whether it passed. The run with the number `failing` fails.
    fn run(length: Duration, repeats: bool, units: &[u8], failing: u32) -> (String, bool) {
        let mut budget = Budget::new(length, repeats);
        let mut runs = 0;
        let result = budget.run_units("units", units, |_, _| {
            runs += 1;
            ensure!(runs != failing, "on purpose, in a unit test");
            Ok(())
        });
        (budget.coverage, result.is_ok())
    }

    #[test]
    fn a_run_covers_every_unit_and_ends_at_the_deadline_or_after_a_failed_pass() {
        assert_eq!(run(Duration::ZERO, true, &[1, 2, 3], 0), ("3 of 3 units".to_owned(), true));
        assert_eq!(run(Duration::MAX, false, &[1, 2, 3], 0), ("3 of 3 units".to_owned(), true));
        assert_eq!(run(Duration::MAX, true, &[1, 2, 3], 4), ("3 of 3 units in 6 runs".to_owned(), false));
        assert_eq!(run(Duration::MAX, true, &[], 0), (String::new(), false));
    }
}
