//! Mutation testing of the simulator: it must find the bug in each patch of `engine/sim/mutants`
//! (docs/design/simulator.md).
//!
//! A patch is only ever applied to a temporary copy of the sources, which has a target directory of its own. Cargo
//! judges freshness by modification times, so in a shared directory a later normal build would reuse the mutated
//! artifacts.

use crate::budget::Budget;
use crate::cargo::{host, sim_executable, target_dir};
use crate::sim::simulator;
use crate::step::check_each;
use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use std::collections::BTreeSet;
use std::fmt;
use std::fs::File;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;
use xshell::{Shell, TempDir, cmd};

const DIRECTORY: &str = "engine/sim/mutants";
/// In place of a scenario: the Raft core's own simulator, which is a test of `lockstep-raft`.
const CONSENSUS: &str = "raft";
/// The invariant of a run that an assertion or an overflow check has ended.
const NO_PANIC: &str = "no-panic";
/// The limit of one search, unless the patch has a line `Seeds:`.
const SEEDS_MAX: u64 = 500;
/// Searches for each mutant, each from where the last one ended.
const SEARCHES: u32 = 5;
/// The simulator instantiates the whole node. In small units, a mutant recompiles only a part of it.
const SANDBOX_PROFILE: &str = "[profile.sim.package]\nlockstep-sim = { opt-level = 1, codegen-units = 256 }\n";

#[derive(Args)]
pub struct Arguments {
    /// Patches in engine/sim/mutants, without the extension
    #[arg(required = true)]
    names: Vec<String>,
    /// How often each must be killed
    #[arg(long, value_name = "N", default_value_t = SEARCHES, value_parser = clap::value_parser!(u32).range(1..))]
    searches: u32,
}

pub fn ci(sh: &Shell) -> Result<()> {
    let mutants = Mutant::all(sh)?;
    ensure!(!mutants.is_empty(), "{DIRECTORY} has no patch");
    check_each(&mutants, |mutant| mutant.apply(sh, Some("--check")))?;
    println!("all {} patches apply", mutants.len());
    Ok(())
}

/// A mutant's own build is part of its unit, because it takes longer than most searches.
pub fn nightly(sh: &Shell, budget: &mut Budget) -> Result<()> {
    kill_all(sh, budget, &Vec::from_iter(&Mutant::all(sh)?), SEARCHES)
}

pub fn run(sh: &Shell, arguments: &Arguments) -> Result<()> {
    let mutants = Mutant::all(sh)?;
    let find = |name: &String| {
        let mutant = mutants.iter().find(|mutant| mutant.name == *name);
        mutant.with_context(|| format!("there is no {name}.patch in {DIRECTORY}"))
    };
    let chosen: Result<Vec<_>> = arguments.names.iter().map(find).collect();
    kill_all(sh, &mut Budget::new(Duration::MAX, false), &chosen?, arguments.searches)
}

fn kill_all(sh: &Shell, budget: &mut Budget, mutants: &[&Mutant], searches: u32) -> Result<()> {
    // Built before the copy is made, which reuses the dependencies.
    for mutant in mutants {
        mutant.build(sh)?;
    }
    let sandbox = Sandbox::new(sh)?;
    budget.run_units("mutants", mutants, |mutant, _| {
        let original = mutant.build(sh)?;
        let mutated = sandbox.build(sh, mutant)?;
        let mut first = 1;
        for _ in 0..searches {
            let kill = mutant.kill(
                first,
                |seeds| mutant.simulate(sh, &mutated, seeds),
                |seeds| mutant.simulate(sh, &original, seeds),
            )?;
            let name = &mutant.name;
            let seeds = kill.seed - first + 1;
            println!("killed {name} after {seeds} seeds: {}", kill.invariant);
            first = kill.seed + 1;
        }
        Ok(())
    })
}

/// A patch and the fields of its header.
struct Mutant {
    name: String,
    patch: PathBuf,
    /// The files that it changes.
    files: Vec<String>,
    /// The invariants that are expected to find it.
    invariants: Vec<String>,
    scenario: String,
    seeds_max: u64,
}

/// The first run of a search that violated an invariant.
#[derive(PartialEq, Debug)]
struct Violation {
    seed: u64,
    invariant: String,
}

impl Mutant {
    /// Sorted by name.
    fn all(sh: &Shell) -> Result<Vec<Self>> {
        let mut patches = sh.read_dir(DIRECTORY)?;
        patches.retain(|path| path.extension().is_some_and(|e| e == "patch"));
        let read =
            |patch: &PathBuf| Self::parse(patch, &sh.read_file(patch)?).with_context(|| patch.display().to_string());
        patches.iter().map(read).collect()
    }

    fn parse(patch: &Path, text: &str) -> Result<Self> {
        let values = |key| text.lines().filter_map(move |line| line.strip_prefix(key));
        let value = |key| values(key).next().context(format!("no line `{key}`"));
        let name = patch.file_stem().unwrap_or_default();
        Ok(Self {
            name: name.to_string_lossy().into_owned(),
            patch: patch.to_owned(),
            files: values("+++ b/").map(str::to_owned).collect(),
            invariants: value("Invariants: ")?.split(", ").map(str::to_owned).collect(),
            scenario: value("Scenario: ")?.to_owned(),
            seeds_max: value("Seeds: ").map_or(Ok(SEEDS_MAX), str::parse)?,
        })
    }

    fn apply(&self, sh: &Shell, option: Option<&str>) -> Result<()> {
        let patch = &self.patch;
        let command = cmd!(sh, "git apply -C1 {option...} {patch}").quiet();
        command
            .run()
            .context("the patch no longer applies: reintroduce the bug in the current code and regenerate the patch")
    }

    /// Builds the simulator for this mutant's scenario from the shell's directory, and returns its path.
    fn build(&self, sh: &Shell) -> Result<PathBuf> {
        if self.scenario != CONSENSUS {
            return simulator(sh);
        }
        Ok(sim_executable(sh, "engine/raft", "--test simulator")?.path)
    }

    /// Runs the seeds until one violates an invariant.
    fn simulate(&self, sh: &Shell, binary: &Path, seeds: Range<u64>) -> Result<Option<Violation>> {
        let scenario = &self.scenario;
        let [first, count] = [seeds.start, seeds.end - seeds.start].map(|n| n.to_string());
        // A mutant may loop for ever.
        let command = cmd!(sh, "timeout 1800 {binary}").ignore_status();
        let command = match scenario.as_str() {
            CONSENSUS => command.arg("elections::").env("LOCKSTEP_RAFT_SEED", first).env("LOCKSTEP_RAFT_SEEDS", count),
            _ => command.args(["--scenario", scenario, "--seed", &first, "--seeds", &count]),
        };
        let output = command.output()?;
        if output.status.success() {
            return Ok(None);
        }
        let text = [output.stdout, output.stderr].concat();
        let text = String::from_utf8_lossy(&text);
        let violation = Violation::parse(&text);
        let unexplained = || format!("{command}: {}, and no invariant named:\n{text}", output.status);
        violation.with_context(unexplained).map(Some)
    }

    /// Searches from seed `first` for a run that kills the mutant (decision 0051).
    fn kill(
        &self,
        first: u64,
        mutated: impl Fn(Range<u64>) -> Result<Option<Violation>>,
        original: impl Fn(Range<u64>) -> Result<Option<Violation>>,
    ) -> Result<Violation> {
        let mut seeds = first..first + self.seeds_max;
        let mut unlisted = BTreeSet::new();
        while !seeds.is_empty() {
            let Some(violation) = mutated(seeds.clone())? else {
                break;
            };
            if let Some(Violation { seed, invariant }) = original(violation.seed..violation.seed + 1)? {
                let scenario = &self.scenario;
                bail!("seed {seed} of {scenario} violates `{invariant}` without the mutant: fix that bug");
            }
            if violation.invariant == NO_PANIC || self.invariants.contains(&violation.invariant) {
                return Ok(violation);
            }
            seeds.start = violation.seed + 1;
            unlisted.insert(violation.invariant);
        }
        bail!(
            "survived {} seeds of {} from seed {first}: none violated one of {:?} (others violated: {unlisted:?}). \
             The simulator is missing a fault or a check",
            self.seeds_max,
            self.scenario,
            self.invariants
        )
    }
}

impl fmt::Display for Mutant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.name.fmt(f)
    }
}

impl Violation {
    /// From the output of either simulator.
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

/// A temporary copy of the sources and of the `sim` profile's artifacts.
struct Sandbox(TempDir);

impl Sandbox {
    /// Keeps all modification times, so that cargo finds the copied artifacts fresh.
    fn new(sh: &Shell) -> Result<Self> {
        let sandbox = Self(sh.create_temp_dir()?);
        let files = cmd!(sh, "git ls-files -z --cached --others --exclude-standard").read()?;
        for file in files.split_terminator('\0') {
            let from = sh.current_dir().join(file);
            let to = sandbox.sources().join(file);
            // Git still lists a file whose deletion is not staged.
            if from.is_file() {
                sh.write_file(&to, sh.read_binary_file(&from)?)?;
                File::open(to)?.set_modified(from.metadata()?.modified()?)?;
            }
        }
        sh.write_file(sandbox.0.path().join(".cargo/config.toml"), SANDBOX_PROFILE)?;
        // Build scripts and macros are in the first directory, everything else in the second.
        for parent in ["", &host(sh)?] {
            let from = target_dir(sh).join(parent).join("sim");
            let to = sh.create_dir(sandbox.target().join(parent))?;
            cmd!(sh, "cp -a {from} {to}").quiet().run()?;
        }
        Ok(sandbox)
    }

    fn sources(&self) -> PathBuf {
        self.0.path().join("sources")
    }

    fn target(&self) -> PathBuf {
        self.0.path().join("target")
    }

    /// Builds the simulator with this mutant and no other. The next call overwrites the binary.
    fn build(&self, sh: &Shell, mutant: &Mutant) -> Result<PathBuf> {
        let built = {
            let _directory = sh.push_dir(self.sources());
            let _variables = [
                sh.push_env("CARGO_TARGET_DIR", self.target()),
                sh.push_env("CARGO_BUILD_BUILD_DIR", self.target()),
                // Only the first mutant compiles whole crates. The others differ from it in a function or two.
                sh.push_env("CARGO_INCREMENTAL", "1"),
                // Git must not find a repository above the copy.
                sh.push_env("GIT_CEILING_DIRECTORIES", self.0.path()),
            ];
            mutant.apply(sh, None).and_then(|()| mutant.build(sh))
        };
        // The new modification time makes the next build replace the mutated artifacts.
        for file in &mutant.files {
            sh.write_file(self.sources().join(file), sh.read_binary_file(file)?)?;
        }
        built
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violation(seed: u64, invariant: &str) -> Violation {
        let invariant = invariant.to_owned();
        Violation { seed, invariant }
    }

    /// Searches 10 seeds for the invariant `streams`. The arguments are the seeds that violate an invariant.
    fn kill(mutated: &[(u64, &str)], original: &[(u64, &str)]) -> Result<Violation, String> {
        let header = "Invariants: replay, streams\nScenario: mixed\nSeeds: 10\n";
        let mutant = Mutant::parse(Path::new("a.patch"), header).unwrap();
        let simulate = |broken: &[(u64, &str)], seeds: Range<u64>| {
            let first = broken.iter().find(|(seed, _)| seeds.contains(seed));
            Ok(first.map(|(seed, invariant)| violation(*seed, invariant)))
        };
        let kill = mutant.kill(1, |s| simulate(mutated, s), |s| simulate(original, s));
        kill.map_err(|error| error.to_string())
    }

    #[test]
    fn a_listed_invariant_or_an_assertion_kills_a_mutant() {
        let unlisted_first = [(2, "liveness"), (10, "streams")];
        assert_eq!(kill(&unlisted_first, &[]), Ok(violation(10, "streams")));
        assert_eq!(kill(&[(3, NO_PANIC)], &[]), Ok(violation(3, NO_PANIC)));
    }

    #[test]
    fn other_failures_do_not_kill_a_mutant() {
        let survived = |mutated| kill(mutated, &[]).unwrap_err().contains("survived");
        assert!(survived(&[]));
        assert!(survived(&[(10, "liveness"), (11, "streams")]));
        let both = [(3, NO_PANIC)];
        let error = kill(&both, &both).unwrap_err();
        assert!(error.contains("without the mutant"), "{error}");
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
