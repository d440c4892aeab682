//! The search for a seed that kills a mutant (decision 0051).

#[expect(dead_code, reason = "this crate needs only the constants; the patched crates call the function")]
#[path = "../../../../../engine/sim/mutants/switch.rs"]
mod switch;

use super::patch::Mutant;
use anyhow::{Context, Result, bail, ensure};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

/// In place of a scenario: the Raft core's own simulator, which is a test of `lockstep-raft`.
const CONSENSUS: &str = "raft";
/// The invariant of a run that an assertion or an overflow check has ended.
const NO_PANIC: &str = "no-panic";

/// The executables that have all mutants.
pub struct Simulators {
    pub venue: PathBuf,
    pub raft: PathBuf,
}

#[derive(PartialEq, Debug)]
pub struct Violation {
    pub seed: u64,
    pub invariant: String,
}

/// The result of one simulator process.
struct Run {
    /// The violation's seed may be a later one than was requested: the simulator continues until its essential faults
    /// have fired.
    violation: Option<Violation>,
    reached_switch: bool,
}

impl Simulators {
    /// Returns the first violation from seed `first` on that kills the mutant.
    pub fn kill(&self, mutant: &Mutant, first: u64) -> Result<Violation> {
        search(
            mutant,
            first,
            |seed| self.run(&mutant.scenario, seed, Some(&mutant.name)),
            |seed| self.run(&mutant.scenario, seed, None),
        )
    }

    fn run(&self, scenario: &str, seed: u64, mutant: Option<&str>) -> Result<Run> {
        let seed = seed.to_string();
        // A mutant may loop for ever.
        let mut command = Command::new("timeout");
        command.arg("1800");
        if scenario == CONSENSUS {
            command.arg(&self.raft).arg("elections::").env("LOCKSTEP_RAFT_SEED", seed).env("LOCKSTEP_RAFT_SEEDS", "1");
        } else {
            command.arg(&self.venue).args(["--scenario", scenario, "--seed", &seed]);
        }
        match mutant {
            Some(name) => command.env(switch::VARIABLE, name),
            None => command.env_remove(switch::VARIABLE),
        };
        let output = command.output().with_context(|| format!("cannot run {command:?}"))?;
        let text = [output.stdout, output.stderr].concat();
        let text = String::from_utf8_lossy(&text);
        let reached_switch = text.contains(switch::REACHED);
        if output.status.success() {
            return Ok(Run { violation: None, reached_switch });
        }
        let unexplained = || format!("{command:?}: {}, and no invariant named:\n{text}", output.status);
        let violation = Violation::parse(&text).with_context(unexplained)?;
        Ok(Run { violation: Some(violation), reached_switch })
    }
}

/// Returns the first violation that kills the mutant. Fails if the mutant survives, or if a seed also fails without it.
///
/// `mutated` runs a seed with the mutant selected, and `control` runs it with none.
fn search(
    mutant: &Mutant,
    first: u64,
    mutated: impl Fn(u64) -> Result<Run> + Sync,
    control: impl Fn(u64) -> Result<Run> + Sync,
) -> Result<Violation> {
    let Mutant { scenario, invariants, seeds_max, .. } = mutant;
    let kills = |violation: &Violation| violation.invariant == NO_PANIC || invariants.contains(&violation.invariant);
    let run_seed = |seed| {
        let run = mutated(seed)?;
        if let Some(Violation { seed, invariant }) = &run.violation {
            if let Some(Violation { seed, invariant }) = control(*seed)?.violation {
                bail!("seed {seed} of {scenario} violates `{invariant}` without the mutant: fix that bug");
            }
            ensure!(
                run.reached_switch,
                "seed {seed} of {scenario} violates `{invariant}` only with the mutant, whose switch it never reached: \
                 the simulator is not deterministic"
            );
        }
        Ok(run)
    };
    let is_last = |run: &Run| run.violation.as_ref().is_some_and(kills);

    let mut reached_count = 0;
    let mut unlisted = BTreeSet::new();
    for run in run_in_parallel(first, first + seeds_max, run_seed, is_last).into_values() {
        let run = run?;
        if run.reached_switch {
            reached_count += 1;
        }
        match run.violation {
            Some(violation) if kills(&violation) => return Ok(violation),
            Some(violation) => {
                unlisted.insert(violation.invariant);
            }
            None => {}
        }
    }
    ensure!(
        reached_count > 0,
        "its switch was never reached in {seeds_max} seeds of {scenario} from seed {first}. \
         Choose a scenario that runs this code, or add the fault that leads to it"
    );
    bail!(
        "survived {seeds_max} seeds of {scenario} from seed {first}, of which {reached_count} reached its switch: none \
         violated one of {invariants:?} (others violated: {unlisted:?}). The simulator is missing a fault or a check"
    )
}

/// Runs the seeds `first..end` on all cores, and starts none after an error or a run that `is_last`. All seeds before
/// that one are in the result, so the outcome of a search does not depend on the number of cores.
fn run_in_parallel(
    first: u64,
    end: u64,
    run_seed: impl Fn(u64) -> Result<Run> + Sync,
    is_last: impl Fn(&Run) -> bool + Sync,
) -> BTreeMap<u64, Result<Run>> {
    let next = AtomicU64::new(first);
    let work = || {
        let mut runs = Vec::new();
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= end {
                return runs;
            }
            let run = run_seed(seed);
            let ends_search = match &run {
                Ok(run) => is_last(run),
                Err(_) => true,
            };
            if ends_search {
                next.store(end, Ordering::Relaxed);
            }
            runs.push((seed, run));
        }
    };
    let cores = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        let workers = Vec::from_iter((0..cores).map(|_| scope.spawn(work)));
        workers.into_iter().flat_map(|worker| worker.join().expect("a worker does not panic")).collect()
    })
}

impl Violation {
    /// Finds the violation in the output of either simulator.
    fn parse(output: &str) -> Option<Self> {
        let number = |text, key| between(text, key, |c| !c.is_ascii_digit())?.parse().ok();
        let (seed, invariant) = match number(output, "LOCKSTEP_RAFT_SEED=") {
            Some(seed) => {
                let invariant = between(output, "INVARIANT ", |c| c == ':' || c == '\n');
                (seed, invariant.unwrap_or(NO_PANIC))
            }
            None => {
                let mut lines = output.lines();
                let (seed, invariant) = lines.find_map(|line| line.split_once(" violated an invariant: "))?;
                (seed.split_once(':')?.1.parse().ok()?, invariant)
            }
        };
        let invariant = invariant.to_owned();
        Some(Self { seed, invariant })
    }
}

/// The text after the first `start`, up to the next character that `is_end`.
fn between<'a>(text: &'a str, start: &str, is_end: fn(char) -> bool) -> Option<&'a str> {
    text.split_once(start)?.1.split(is_end).next()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    fn violation(seed: u64, invariant: &str) -> Violation {
        let invariant = invariant.to_owned();
        Violation { seed, invariant }
    }

    /// Searches 10 seeds for the invariant `streams`. The slices have the seeds that violate an invariant.
    fn kill(mutated: &[(u64, &str)], control: &[(u64, &str)], reached_switch: bool) -> Result<Violation, String> {
        let header = "Invariants: replay, streams\nScenario: mixed\nSeeds: 10\n";
        let mutant = Mutant::parse(Path::new("a.patch"), header).unwrap();
        let run = |broken: &[(u64, &str)], seed: u64| {
            let violation = broken.iter().find(|it| it.0 == seed).map(|(_, invariant)| violation(seed, invariant));
            Ok(Run { violation, reached_switch })
        };
        search(&mutant, 1, |seed| run(mutated, seed), |seed| run(control, seed)).map_err(|error| error.to_string())
    }

    #[test]
    fn the_first_listed_invariant_or_assertion_kills_a_mutant() {
        let unlisted_first = [(2, "liveness"), (10, "streams")];
        assert_eq!(kill(&unlisted_first, &[], true), Ok(violation(10, "streams")));
        assert_eq!(kill(&[(3, NO_PANIC), (4, "streams")], &[], true), Ok(violation(3, NO_PANIC)));
    }

    #[test]
    fn other_failures_do_not_kill_a_mutant() {
        let survived = |mutated| kill(mutated, &[], true).unwrap_err().contains("survived");
        assert!(survived(&[]));
        assert!(survived(&[(10, "liveness"), (11, "streams")]));
        let both = [(3, NO_PANIC)];
        let error = kill(&both, &both, true).unwrap_err();
        assert!(error.contains("without the mutant"), "{error}");
    }

    #[test]
    fn a_switch_that_was_never_reached_is_reported() {
        assert!(kill(&[], &[], false).unwrap_err().contains("never reached in 10 seeds"));
        assert!(kill(&[(3, "streams")], &[], false).unwrap_err().contains("not deterministic"));
    }

    #[test]
    fn parses_output_of_both_simulators() {
        let repeat = "repeat it with LOCKSTEP_RAFT_SEED=12 LOCKSTEP_RAFT_SEEDS=1";
        for (output, invariant) in [
            (
                "seed 10:11: all invariants hold\nseed 10:12 violated an invariant: total-order\n".to_owned(),
                "total-order",
            ),
            (format!("INVARIANT election-safety: 1 and 2\n{repeat}"), "election-safety"),
            (format!("assertion failed\n{repeat}"), NO_PANIC),
        ] {
            assert_eq!(Violation::parse(&output), Some(violation(12, invariant)));
        }
        assert_eq!(Violation::parse("Segmentation fault"), None);
    }
}
