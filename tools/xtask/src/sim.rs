//! Simulations of every scenario (docs/design/simulator.md). CI uses the shipped binary, and the nightly task a build with
//! debug assertions and overflow checks.

use crate::cargo::{profile_dir, release_binary};
use crate::nightly::fresh_seed;
use crate::step::Step;
use anyhow::{Context, Result, ensure};
use std::path::{Path, PathBuf};
use std::process::Command;
use xshell::{Shell, cmd};

/// The nightly part that runs a scenario.
#[derive(Clone, Copy, PartialEq)]
enum Part {
    Node,
    Cluster,
    Sites,
    Membership,
    Gateways,
}

/// Scenario, seeds in CI, nightly part, seeds in each of its two batches.
///
/// A seed costs 0.1 to 0.2 s of processor time with one node, and 0.8 to 2 s with a cluster; with gateways two to five times as
/// much. CI has about 90 s for all. A nightly part has about 1,000 s for each of two cores.
const SCENARIOS: &[(&str, u64, Part, u64)] = &[
    ("mixed", 8, Part::Node, 2_000),
    ("crashes", 5, Part::Node, 1_000),
    ("absences", 5, Part::Node, 500),
    ("lying-disk", 5, Part::Node, 1_000),
    ("local", 5, Part::Node, 500),
    ("local-power", 5, Part::Node, 500),
    ("steady", 2, Part::Node, 100),
    ("poison-alone", 5, Part::Node, 500),
    ("journals", 8, Part::Node, 1_000),
    ("thirty-days", 1, Part::Node, 50),
    ("rolls", 2, Part::Cluster, 100),
    ("cluster", 4, Part::Cluster, 500),
    ("cluster-five", 1, Part::Cluster, 120),
    ("poison", 2, Part::Cluster, 200),
    ("upgrades", 2, Part::Cluster, 200),
    ("addresses", 2, Part::Cluster, 120),
    ("bit-rot", 2, Part::Cluster, 120),
    ("feed", 2, Part::Cluster, 150),
    ("sites", 3, Part::Sites, 400),
    ("poison-sites", 2, Part::Sites, 200),
    ("feed-sites", 1, Part::Sites, 100),
    ("gateways", 1, Part::Gateways, 100),
    ("gateways-alone", 8, Part::Gateways, 400),
    ("gateways-sites", 1, Part::Gateways, 20),
    ("gateways-poison", 1, Part::Gateways, 15),
    ("gateways-rolls", 1, Part::Gateways, 20),
    // From 400 seeds on, the simulator requires every aimed fault at every step.
    ("membership", 3, Part::Membership, 400),
];

pub const NIGHTLY: &[Step] = &[
    Step { name: "sim-node", about: "fresh seeds of the scenarios with one node", run: |sh| nightly(sh, Part::Node) },
    Step {
        name: "sim-cluster",
        about: "fresh seeds of the scenarios with a cluster",
        run: |sh| nightly(sh, Part::Cluster),
    },
    Step {
        name: "sim-sites",
        about: "fresh seeds of the scenarios with two sites",
        run: |sh| nightly(sh, Part::Sites),
    },
    Step {
        name: "sim-membership",
        about: "fresh seeds with faults aimed at each step of each cluster command",
        run: |sh| nightly(sh, Part::Membership),
    },
    Step {
        name: "sim-gateways",
        about: "fresh seeds of the scenarios with gateways",
        run: |sh| nightly(sh, Part::Gateways),
    },
];

pub fn ci(sh: &Shell) -> Result<()> {
    let (lockstep, first) = (release_binary(sh)?, commit_number(sh)?.to_string());
    check_table(sh, &lockstep)?;
    let mut failed = Vec::new();
    for (scenario, seeds, ..) in SCENARIOS {
        let seeds = seeds.to_string();
        let command =
            cmd!(sh, "timeout 10m {lockstep} sim --scenario {scenario} --seed {first} --seeds {seeds} --report");
        // The shipped binary cannot inject poison records, and must fail instead of passing without them.
        let passed = if scenario.contains("poison") {
            let output = command.ignore_status().output()?;
            !output.status.success() && String::from_utf8_lossy(&output.stderr).contains("cannot inject")
        } else {
            command.run().is_ok()
        };
        failed.extend((!passed).then_some(*scenario));
    }
    ensure!(failed.is_empty(), "failed, or with poison records and not refused: {}", failed.join(", "));
    Ok(())
}

fn nightly(sh: &Shell, part: Part) -> Result<()> {
    let first = fresh_seed()?;
    let batches = SCENARIOS
        .iter()
        .filter(|(_, _, of, _)| *of == part)
        .map(|&(scenario, .., seeds)| (scenario, [first, first + seeds], seeds));
    run_scenarios(sh, batches)
}

/// Builds the simulator with debug assertions and overflow checks, and returns its path.
pub fn simulator(sh: &Shell) -> Result<PathBuf> {
    cmd!(sh, "cargo build --profile sim --locked -p lockstep-sim --example sim").run()?;
    Ok(profile_dir(sh, "sim")?.join("examples/sim"))
}

/// A number derived from the commit id, so that each commit tests new seeds and a rerun repeats
/// them.
fn commit_number(sh: &Shell) -> Result<u64> {
    let commit = cmd!(sh, "git rev-parse HEAD").read()?;
    let prefix = commit.get(..7).context("git printed no commit id")?;
    Ok(u64::from_str_radix(prefix, 16)?)
}

/// For each scenario, runs two batches at the same time, each from its own first seed.
fn run_scenarios(sh: &Shell, batches: impl Iterator<Item = (&'static str, [u64; 2], u64)>) -> Result<()> {
    let simulator = &simulator(sh)?;
    let mut failed = Vec::new();
    for (scenario, first_seeds, seeds) in batches {
        let passed = std::thread::scope(|scope| {
            first_seeds
                .map(|first| scope.spawn(move || run_batch(simulator, scenario, first, seeds)))
                .map(|thread| thread.join().expect("a batch does not panic"))
        });
        if passed.into_iter().collect::<Result<Vec<_>>>()? != [true; 2] {
            failed.push(scenario);
        }
    }
    ensure!(failed.is_empty(), "failed: {}", failed.join(", "));
    Ok(())
}

/// Prints the report of the batch, or its failure. Returns whether it passed.
fn run_batch(simulator: &Path, scenario: &str, first: u64, seeds: u64) -> Result<bool> {
    let arguments = format!("--scenario {scenario} --seed {first} --seeds {seeds} --report");
    let output = Command::new("timeout").arg("45m").arg(simulator).args(arguments.split(' ')).output()?;
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text);
    let lines = text.lines().filter(|l| !l.contains("all invariants hold"));
    let text: String = lines.flat_map(|line| ["  ", line, "\n"]).collect();
    print!("sim {arguments}: {}\n{text}", output.status);
    Ok(output.status.success())
}

/// Fails if a scenario of the simulator is missing from [`SCENARIOS`], because nothing would run
/// it.
fn check_table(sh: &Shell, lockstep: &Path) -> Result<()> {
    let command = cmd!(sh, "{lockstep} sim --scenario ?").ignore_status();
    let refusal = command.read_stderr()?;
    let names = refusal.split_once("possible values:").and_then(|(_, rest)| rest.split_once(']'));
    let (names, _) = names.with_context(|| format!("no list of scenarios in: {refusal}"))?;
    for name in names.split(',').map(str::trim) {
        ensure!(
            SCENARIOS.iter().any(|(scenario, ..)| *scenario == name),
            "no check runs the scenario `{name}`: add it to SCENARIOS in {}",
            file!()
        );
    }
    Ok(())
}
