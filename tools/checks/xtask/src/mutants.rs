//! Mutation testing of the simulator: it must find the bug in each patch of `engine/sim/mutants`
//! (docs/design/simulator.md).
//!
//! Each patch puts its bug behind a run-time switch, so one build has them all. Patches are only ever applied to a copy
//! of the sources, which has a target directory of its own: no other build can reuse a mutated artifact.

mod patch;
mod search;
mod sources;

use crate::budget::Budget;
use crate::cargo::{sim_executable, target_dir};
use crate::sim::simulator;
use anyhow::{Context, Result};
use clap::Args;
use patch::{DIRECTORY, Mutant};
use search::{Simulators, Violation};
use sources::Sources;
use std::time::{Duration, Instant};
use xshell::Shell;

#[derive(Args)]
pub struct Arguments {
    /// Patches in engine/sim/mutants, without the extension
    #[arg(required = true)]
    names: Vec<String>,
    /// How often each must be killed; each search begins where the last one ended
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    searches: u32,
}

pub fn ci(sh: &Shell) -> Result<()> {
    let mutants = Mutant::all(sh)?;
    Sources::read(sh)?.patch(sh, &mutants)?;
    println!("all {} patches apply together", mutants.len());
    Ok(())
}

pub fn nightly(sh: &Shell, budget: &mut Budget) -> Result<()> {
    let mutants = Mutant::all(sh)?;
    let simulators = build(sh, &mutants)?;
    budget.run_units("mutants", &mutants, |mutant, _| kill(&simulators, mutant, 1))
}

pub fn run(sh: &Shell, arguments: &Arguments) -> Result<()> {
    let mutants = Mutant::all(sh)?;
    let find = |name: &String| {
        let mutant = mutants.iter().find(|mutant| mutant.name == *name);
        mutant.with_context(|| format!("there is no {name}.patch in {DIRECTORY}"))
    };
    let chosen: Vec<_> = arguments.names.iter().map(find).collect::<Result<_>>()?;
    let simulators = build(sh, &mutants)?;
    let mut budget = Budget::new(Duration::MAX, false);
    budget.run_units("mutants", &chosen, |mutant, _| kill(&simulators, mutant, arguments.searches))
}

/// Builds both simulators with all mutants, in `target/mutants`.
fn build(sh: &Shell, mutants: &[Mutant]) -> Result<Simulators> {
    let start = Instant::now();
    let copy = target_dir(sh).join("mutants/sources");
    let target = target_dir(sh).join("mutants/target");
    let mut sources = Sources::read(sh)?;
    sources.patch(sh, mutants)?;
    sources.add_switch(mutants, &copy)?;
    sources.sync(sh, &copy)?;

    let _directory = sh.push_dir(&copy);
    let _variables = [
        sh.push_env("CARGO_TARGET_DIR", &target),
        sh.push_env("CARGO_BUILD_BUILD_DIR", &target),
        // A change in a low crate would otherwise compile every crate above it from scratch.
        sh.push_env("CARGO_INCREMENTAL", "1"),
    ];
    let venue = simulator(sh)?;
    let raft = sim_executable(sh, "engine/raft", "--test simulator")?.path;
    println!("built {} mutants in {} s", mutants.len(), start.elapsed().as_secs());
    Ok(Simulators { venue, raft })
}

fn kill(simulators: &Simulators, mutant: &Mutant, searches: u32) -> Result<()> {
    let mut first = 1;
    for _ in 0..searches {
        let start = Instant::now();
        let Violation { seed, invariant } = simulators.kill(mutant, first)?;
        println!("killed {mutant} after {} seeds, in {} s: {invariant}", seed - first + 1, start.elapsed().as_secs());
        first = seed + 1;
    }
    Ok(())
}
