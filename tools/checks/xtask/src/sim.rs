//! Simulations of every scenario (docs/design/simulator.md). CI uses a release build, and the nightly task a build with
//! debug assertions and overflow checks.

use crate::budget::{Budget, on_two_cores};
use crate::cargo::{dev_binary, sim_executable};
use crate::seed::fresh_seed;
use anyhow::{Context, Result, ensure};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use xshell::{Shell, cmd};

/// From this many seeds in a batch on, the simulator requires every aimed fault at every step of every cluster command.
const ALL_AIMS_SEEDS_MIN: u64 = 400;
/// The planned length of a batch, well below its timeout.
const BATCH_LENGTH_MAX: Duration = Duration::from_secs(25 * 60);
const BATCH_TIMEOUT: &str = "45m";
/// The batch with all aimed faults cannot be shortened, and has half a core for much of its time.
const ALL_AIMS_TIMEOUT: &str = "3h";

/// The nightly part that runs a scenario.
#[derive(Clone, Copy, PartialEq)]
pub enum Group {
    Node,
    Cluster,
    Sites,
    Membership,
    Gateways,
}

/// Scenario, seeds in CI and in the smallest nightly batch, nightly part.
///
/// A seed costs 0.1 to 0.2 s of processor time with one node, and 0.8 to 2 s with a cluster; with gateways two to five
/// times as much. CI has about 90 s for all.
const SCENARIOS: &[(&str, u64, Group)] = &[
    ("mixed", 8, Group::Node),
    ("crashes", 5, Group::Node),
    ("absences", 5, Group::Node),
    ("lying-disk", 5, Group::Node),
    ("local", 5, Group::Node),
    ("local-power", 5, Group::Node),
    ("steady", 2, Group::Node),
    ("poison-alone", 5, Group::Node),
    ("power-alone", 3, Group::Node),
    ("loss-alone", 4, Group::Node),
    ("journals", 8, Group::Node),
    ("thirty-days", 1, Group::Node),
    ("rolls", 2, Group::Cluster),
    ("rules", 1, Group::Cluster),
    ("funds", 1, Group::Cluster),
    ("brokers", 1, Group::Cluster),
    ("cluster", 4, Group::Cluster),
    ("cluster-five", 1, Group::Cluster),
    ("poison", 2, Group::Cluster),
    ("upgrades", 2, Group::Cluster),
    ("addresses", 2, Group::Cluster),
    ("bit-rot", 2, Group::Cluster),
    ("power-cluster", 1, Group::Cluster),
    ("power-quorum", 1, Group::Cluster),
    ("blackout", 2, Group::Cluster),
    ("loss-cluster", 2, Group::Cluster),
    ("feed", 2, Group::Cluster),
    ("sites", 3, Group::Sites),
    ("loss-sole", 3, Group::Sites),
    ("poison-sites", 2, Group::Sites),
    ("feed-sites", 1, Group::Sites),
    ("gateways", 1, Group::Gateways),
    ("gateways-alone", 8, Group::Gateways),
    ("gateways-sites", 1, Group::Gateways),
    ("gateways-poison", 1, Group::Gateways),
    ("gateways-rolls", 1, Group::Gateways),
    ("membership", 3, Group::Membership),
];

/// The seeds are fixed, so that the result depends only on the code.
pub fn ci(sh: &Shell) -> Result<()> {
    let dev = dev_binary(sh)?;
    check_table(sh, &dev)?;
    let mut failed = Vec::new();
    for (scenario, seeds, _) in SCENARIOS {
        let seeds = seeds.to_string();
        let command = cmd!(sh, "timeout 10m {dev} sim --scenario {scenario} --seed 1 --seeds {seeds} --report");
        // A release build cannot inject poison records, and must fail instead of passing without them.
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

/// Runs each scenario of the group on two cores, for its share of the time.
pub fn nightly(sh: &Shell, budget: &mut Budget, group: Group) -> Result<()> {
    let simulator = &simulator(sh)?;
    let rows = SCENARIOS.iter().filter(|row| row.2 == group);
    let seeds_min = BTreeMap::from_iter(rows.map(|&(scenario, seeds, _)| (scenario, seeds)));
    let mut seeds = 0;
    let result = budget.run_units("scenarios", &Vec::from_iter(seeds_min.keys().copied()), |&scenario, share| {
        let first = fresh_seed()?;
        let seeds_min = seeds_min[scenario];
        let results = on_two_cores(|core| run_batches(simulator, scenario, first + (core << 48), seeds_min, share));
        for result in results {
            seeds += result?;
        }
        Ok(())
    });
    budget.coverage += &format!(", {seeds} seeds");
    result
}

/// Runs one batch that is large enough for the simulator to require every aimed fault. That takes one core.
pub fn membership(sh: &Shell, budget: &mut Budget) -> Result<()> {
    let simulator = simulator(sh)?;
    let scenarios = Vec::from_iter(SCENARIOS.iter().filter(|row| row.2 == Group::Membership).map(|row| row.0));
    let mut seeds = 0;
    let result = budget.run_units("scenarios", &scenarios, |scenario, _| {
        seeds += run_batch(&simulator, scenario, fresh_seed()?, ALL_AIMS_SEEDS_MIN, ALL_AIMS_TIMEOUT)?;
        Ok(())
    });
    budget.coverage += &format!(", {seeds} seeds");
    result
}

/// Builds the simulator with debug assertions and overflow checks, and returns its path.
pub fn simulator(sh: &Shell) -> Result<PathBuf> {
    Ok(sim_executable(sh, "engine/sim", "--example sim")?.path)
}

/// Runs consecutive seeds for about `length`. Returns their number.
fn run_batches(simulator: &Path, scenario: &str, first: u64, seeds_min: u64, length: Duration) -> Result<u64> {
    let start = Instant::now();
    let mut done = 0;
    let mut seeds = seeds_min;
    while seeds >= seeds_min {
        done += run_batch(simulator, scenario, first + done, seeds, BATCH_TIMEOUT)?;
        // Seeds differ in cost, so leave a margin, and do not extrapolate far from a few of them.
        let planned = (length.saturating_sub(start.elapsed()) / 4 * 3).min(BATCH_LENGTH_MAX);
        seeds = (done as f64 * planned.div_duration_f64(start.elapsed()).min(10.0)) as u64;
    }
    Ok(done)
}

/// Prints the report of the batch, or its failure. Returns the number of seeds, with those that the simulator added.
fn run_batch(simulator: &Path, scenario: &str, first: u64, seeds: u64, timeout: &str) -> Result<u64> {
    let arguments = format!("--scenario {scenario} --seed {first} --seeds {seeds} --report");
    let output = Command::new("timeout").arg(timeout).arg(simulator).args(arguments.split(' ')).output()?;
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text);
    let (passed, lines): (Vec<_>, Vec<_>) = text.lines().partition(|line| line.contains("all invariants hold"));
    println!("sim {arguments}: {}\n  {}", output.status, lines.join("\n  "));
    ensure!(output.status.success() && !passed.is_empty(), "`sim {arguments}` failed; see above");
    Ok(passed.len() as u64)
}

/// Fails if a scenario of the simulator is missing from [`SCENARIOS`], because nothing would run
/// it.
fn check_table(sh: &Shell, dev: &Path) -> Result<()> {
    let command = cmd!(sh, "{dev} sim --scenario ?").ignore_status();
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
