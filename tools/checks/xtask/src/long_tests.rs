//! Runs the test executables that do more with `LOCKSTEP_LONG=1`: those with a source file that uses
//! `lockstep_test_support::sized`. Also runs those that have property tests, with fresh seeds.

use crate::budget::Budget;
use crate::cargo::{Executable, dev_tests, sim_executable};
use crate::rust_tests::run_ignored_tests;
use crate::seed::fresh_seed;
use crate::transcript::expected_skips;
use anyhow::{Context, Result, ensure};
use std::path::PathBuf;
use xshell::{Shell, cmd};

/// An ignored process test, which only the part `soak` runs.
const VALGRIND_TEST: &str = "benches::feed_bench_counts_instructions";

/// The long executables of the engine's crates. They only compute, so they are built with the profile `sim`.
pub fn optimised(sh: &Shell) -> Result<Vec<Executable>> {
    let build =
        |Executable { name, package, .. }| sim_executable(sh, &package.to_string_lossy(), &format!("--test {name}"));
    find(sh)?.into_iter().filter(is_of_engine).map(build).collect()
}

pub fn differential(sh: &Shell, budget: &mut Budget) -> Result<()> {
    let all = optimised(sh)?;
    let is_core = |tests: &Executable| tests.package.ends_with("engine/core");
    ensure!(all.iter().any(is_core), "the oracle's tests were not found");
    budget.run_units("executables", &all, |tests, _| {
        // The tests of other crates read this variable too, and would take hours.
        let _operations = if is_core(tests) { Some(sh.push_env("LOCKSTEP_OPERATIONS", "1000000")) } else { None };
        run(sh, tests, &[])
    })
}

pub fn soak(sh: &Shell, budget: &mut Budget) -> Result<()> {
    let all = Vec::from_iter(find(sh)?.into_iter().filter(|tests| !is_of_engine(tests)));
    ensure!(all.iter().any(|tests| tests.name == "processes"), "the process tests were not found");
    let _seconds = sh.push_env("LOCKSTEP_SOAK_SECONDS", "300");
    // The whole recorded day.
    let _rows = sh.push_env("LOCKSTEP_FEED_ROWS", "57515");
    let result = budget.run_units("executables", &all, |tests, _| {
        if tests.name == "processes" {
            run(sh, tests, &["--ignored", "--exact", VALGRIND_TEST])?;
        }
        run(sh, tests, &[])
    });
    if sh.var_os("LOCKSTEP_TEST_DATA").is_none() {
        budget.coverage += "; NOT the recorded days, which need LOCKSTEP_TEST_DATA";
    }
    result
}

pub fn properties(sh: &Shell, budget: &mut Budget) -> Result<()> {
    let all = with_source(sh, |source| source.lines().any(|line| line.ends_with("proptest! {")))?;
    budget.run_units("executables", &all, |tests, _| {
        let seed = fresh_seed()?.to_string();
        println!("PROPTEST_RNG_SEED={seed}");
        let _seed = sh.push_env("PROPTEST_RNG_SEED", seed);
        tests.test(sh, &[])?.check_tests(&expected_skips(sh)?)
    })
}

fn run(sh: &Shell, tests: &Executable, arguments: &[&str]) -> Result<()> {
    let _long = sh.push_env("LOCKSTEP_LONG", "1");
    // `cargo xtask ci bypass` runs the tests that need this variable.
    let expected = [expected_skips(sh)?, vec!["LOCKSTEP_BYPASS=1"]].concat();
    let transcript = tests.test(sh, arguments)?;
    transcript.check_tests(&expected)?;
    run_ignored_tests(sh, tests, transcript.text(), &expected)
}

fn is_of_engine(tests: &Executable) -> bool {
    tests.package.parent().is_some_and(|directory| directory.ends_with("engine"))
}

/// The test executables that have a source file which uses `sized`.
fn find(sh: &Shell) -> Result<Vec<Executable>> {
    let users = cmd!(sh, "cargo tree --locked --workspace --edges normal --invert lockstep-test-support").read()?;
    ensure!(
        users.lines().count() == 1,
        "lockstep-test-support may only be a dev-dependency, because no library is searched for `sized`:\n{users}"
    );
    with_source(sh, uses_sized)
}

fn with_source(sh: &Shell, is_wanted: fn(&str) -> bool) -> Result<Vec<Executable>> {
    let mut found = Vec::new();
    for executable in dev_tests(sh)? {
        let sources = sources(sh, &executable)?.into_iter().map(|path| sh.read_file(path));
        if sources.collect::<Result<Vec<_>, _>>()?.iter().any(|source| is_wanted(source)) {
            found.push(executable);
        }
    }
    Ok(found)
}

/// The Rust files that rustc's dependency file names.
fn sources(sh: &Shell, executable: &Executable) -> Result<Vec<PathBuf>> {
    let rules = sh.read_file(executable.path.with_extension("d"))?;
    let (_, paths) = rules.lines().next().and_then(|rule| rule.split_once(": ")).context("an empty .d file")?;
    Ok(paths.split(' ').filter(|path| path.ends_with(".rs")).map(PathBuf::from).collect())
}

fn uses_sized(source: &str) -> bool {
    source.lines().any(|line| line.trim_start().starts_with("use lockstep_test_support") && line.contains("sized"))
}
