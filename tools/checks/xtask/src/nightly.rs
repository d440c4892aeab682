//! `cargo xtask nightly`: the long checks, in parts that can run separately.
//!
//! Parts share the release binary, the build of the README's test command, and one build with the profile `sim`.

use crate::budget::Budget;
use crate::cargo::{Executable, dev_tests, release_binary, sim_executable};
use crate::ci::{FIX_TRIAL, interop_python, run_interop, run_trial};
use crate::seed::fresh_seed;
use crate::sim::Group;
use crate::step::{Outcome, Selection, Step, summarise};
use crate::transcript::expected_skips;
use crate::{dist, fuzz, mutants, qemu, sim, upgrade};
use Run::{Once, Repeated, Unbounded};
use anyhow::{Context, Result, ensure};
use clap::Args;
use std::fmt;
use std::time::{Duration, Instant};
use xshell::{Shell, cmd};

#[derive(Clone, Copy)]
enum Run {
    /// Uses all of its time, by default this many minutes.
    Repeated(u32, fn(&Shell, &mut Budget) -> Result<()>),
    /// Runs each of its units once, or as many as its time allows.
    Once(fn(&Shell, &mut Budget) -> Result<()>),
    Unbounded(fn(&Shell) -> Result<()>),
}

const fn part(name: &'static str, about: &'static str, run: Run) -> Step<Run> {
    Step { name, about, run }
}

#[rustfmt::skip]
const PARTS: &[Step<Run>] = &[
    part("doc", "rustdoc, warnings denied", Unbounded(doc)),
    part("sim-node", "fresh seeds of the scenarios with one node", Repeated(20, |sh, budget| sim::nightly(sh, budget, Group::Node))),
    part("sim-cluster", "the same with a cluster", Repeated(20, |sh, budget| sim::nightly(sh, budget, Group::Cluster))),
    part("sim-sites", "the same with two sites", Repeated(20, |sh, budget| sim::nightly(sh, budget, Group::Sites))),
    part("sim-gateways", "the same with gateways", Repeated(20, |sh, budget| sim::nightly(sh, budget, Group::Gateways))),
    part("sim-membership", "faults aimed at each step of each cluster command",
        Repeated(30, |sh, budget| sim::nightly(sh, budget, Group::Membership))),
    part("mutants", "the simulator kills each mutant five times", Once(mutants::nightly)),
    part("differential", "the state machine against its oracle, with a million commands in each test", Once(differential)),
    part("fuzz", "every fuzz target", Repeated(25, fuzz::nightly)),
    part("trials", "all trials of real clusters", Repeated(10, |sh, budget| trials(sh, budget, ""))),
    part("operations", "real clusters whose operator commands are interrupted by random faults",
        Repeated(20, |sh, budget| trials(sh, budget, "operator_commands"))),
    part("gateway", "a third-party client keeps its connection to a gateway through 100 leader kills", Repeated(5, gateway)),
    part("soak", "a venue is killed and restarted under load", Repeated(10, soak)),
    part("feed", "a recorded day through the feed, with datagram loss and a leader kill; the feed's bench under valgrind", Once(feed)),
    part("long-tests", "all tests, with more seeds and cycles", Once(long_tests)),
    part("upgrade", "a trading cluster is upgraded to the trial build and from the previous release, and back", Unbounded(upgrade::nightly)),
    part("systemd", "the packaged services under systemd: restarts, the watchdog, upgrades, a cluster", Unbounded(dist::check_systemd)),
    part("podman", "the image is built, and the Compose file runs the guide's commands", Unbounded(dist::check_podman)),
    part("qemu-6.1", "the kernel bypass tests on Debian's Linux 6.1", Unbounded(|sh| qemu::run(sh, "linux-image-cloud-amd64", (6, 1)))),
    part("qemu-6.12", "the same on Linux 6.12", Unbounded(|sh| qemu::run(sh, "linux-image-6.12-cloud-amd64", (6, 12)))),
];

#[derive(Args)]
pub struct Arguments {
    #[command(flatten)]
    selection: Selection,
    /// Running time of each part, without its builds. The unit that is running at the deadline still finishes
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    minutes: Option<u32>,
}

pub fn run(sh: &Shell, Arguments { selection, minutes }: &Arguments) -> Result<()> {
    let mut parts = selection.choose(PARTS)?;
    if selection.list {
        for Step { name, about, run } in parts {
            let length = match run {
                Repeated(minutes, _) => format!("{minutes} minutes"),
                Once(_) => "one pass".to_owned(),
                Unbounded(_) => "no --minutes".to_owned(),
            };
            println!("{name:<15} {length:<13} {about}");
        }
        return Ok(());
    }
    for Step { name, .. } in parts.extract_if(.., |part| minutes.is_some() && matches!(part.run, Unbounded(_))) {
        ensure!(selection.names.is_empty(), "the part `{name}` cannot be bounded: run it without --minutes");
        println!("{name} cannot be bounded, and is NOT run");
    }
    let start = Instant::now();
    let commit = cmd!(sh, "git describe --always --dirty --abbrev=8 --exclude=*").read()?;
    summarise(&Vec::from_iter(parts.iter().map(|part| run_part(sh, part, *minutes, &commit))), start)
}

/// Ends with the part's row for the table in docs/design/testing.md.
fn run_part(sh: &Shell, part: &Step<Run>, minutes: Option<u32>, commit: &str) -> Outcome {
    let duration = |minutes: u32| Duration::from_secs(60) * minutes;
    let mut budget = match part.run {
        Repeated(default, _) => Budget::new(duration(minutes.unwrap_or(default)), true),
        Once(_) | Unbounded(_) => Budget::new(minutes.map_or(Duration::MAX, duration), false),
    };
    let outcome = Outcome::of(part, || match part.run {
        Repeated(_, run) | Once(run) => run(sh, &mut budget),
        Unbounded(run) => run(sh),
    });
    let Outcome { name, seconds, result, .. } = &outcome;
    if budget.coverage.is_empty() {
        println!("| `{name}` | {commit} | {seconds} s with builds | {result} |");
    } else {
        println!("| `{name}` | {commit} | {} s | {result}; ran {} |", budget.used.as_secs(), budget.coverage);
    }
    outcome
}

fn doc(sh: &Shell) -> Result<()> {
    let command = cmd!(sh, "cargo doc --workspace --no-deps --document-private-items --locked");
    Ok(command.env("RUSTDOCFLAGS", "-D warnings").run()?)
}

fn trials(sh: &Shell, budget: &mut Budget, prefix: &str) -> Result<()> {
    release_binary(sh)?;
    let names = cmd!(sh, "python3 -B -c 'import trial; print(*trial.TRIALS)'")
        .env("PYTHONPATH", "tools/checks/trials")
        .read()?;
    let names = Vec::from_iter(names.split(' ').chain([FIX_TRIAL]).filter(|name| name.starts_with(prefix)));
    budget.run_units("trials", &names, |name, _| run_trial(sh, name, fresh_seed()?))
}

fn gateway(sh: &Shell, budget: &mut Budget) -> Result<()> {
    release_binary(sh)?;
    let python = interop_python(sh)?;
    budget.run_units("series of 100 kills", &["gateway.py"], |_, _| run_interop(sh, &python, "gateway", &["100"]))
}

fn soak(sh: &Shell, budget: &mut Budget) -> Result<()> {
    let processes = processes(sh)?;
    budget.run_units("modules", &["kill_loop::"], |module, length| {
        let _seconds = sh.push_env("LOCKSTEP_SOAK_SECONDS", length.as_secs_f64().ceil().to_string());
        processes.test(sh, &[module])?.check_tests(&expected_skips(sh)?)
    })
}

fn differential(sh: &Shell, budget: &mut Budget) -> Result<()> {
    let _operations = sh.push_env("LOCKSTEP_OPERATIONS", "1000000");
    let machine = sim_executable(sh, "engine/core", "--test machine")?;
    run_tests(sh, budget, "tests", &Tests::list(sh, &machine, "differential::matches", |name| name)?, &[])
}

fn feed(sh: &Shell, budget: &mut Budget) -> Result<()> {
    let _rows = sh.push_env("LOCKSTEP_FEED_ROWS", "57515");
    let processes = processes(sh)?;
    let mut units = Tests::list(sh, &processes, "feed_bench_counts", |name| name)?;
    let mut noun = "tests";
    if sh.var_os("LOCKSTEP_TEST_DATA").is_some() {
        units.extend(Tests::list(sh, &processes, "feed_replay::", |name| name)?);
    } else {
        noun = "tests; NOT the recorded day, which needs LOCKSTEP_TEST_DATA";
    }
    run_tests(sh, budget, noun, &units, &["--include-ignored"])
}

fn processes(sh: &Shell) -> Result<Executable> {
    dev_tests(sh)?
        .into_iter()
        .find(|tests| tests.name == "processes")
        .context("no test executable is named `processes`")
}

fn long_tests(sh: &Shell, budget: &mut Budget) -> Result<()> {
    let executables = dev_tests(sh)?;
    let _long = sh.push_env("LOCKSTEP_LONG", "1");
    let mut units = Vec::new();
    for executable in &executables {
        // As a whole, each of these would take longer than a short run has.
        if ["processes", "node", "machine"].contains(&&*executable.name) {
            units.extend(Tests::list(sh, executable, "", |name| name.split("::").next().unwrap_or(name))?);
        } else {
            units.push(Tests { executable, label: executable.to_string(), names: Vec::new() });
        }
    }
    run_tests(sh, budget, "executables and modules", &units, &[])
}

fn run_tests(sh: &Shell, budget: &mut Budget, noun: &str, units: &[Tests<'_>], options: &[&str]) -> Result<()> {
    // `cargo xtask ci bypass` runs the tests that need this variable.
    let expected = [expected_skips(sh)?, vec!["LOCKSTEP_BYPASS=1"]].concat();
    let mut has_tests = false;
    budget.run_units(noun, units, |tests, _| {
        let names = Vec::from_iter(tests.names.iter().map(String::as_str));
        let transcript = tests.executable.test(sh, &[options, &["--exact"], &names].concat())?;
        has_tests |= transcript.has_tests();
        transcript.check_skips(&expected)
    })?;
    ensure!(has_tests, "no test ran");
    Ok(())
}

/// Tests of one executable that run as one unit.
struct Tests<'a> {
    executable: &'a Executable,
    label: String,
    /// Empty for all of its tests.
    names: Vec<String>,
}

impl<'a> Tests<'a> {
    /// The tests that match `filter`, in one unit for each value of `group`.
    fn list(sh: &Shell, executable: &'a Executable, filter: &str, group: fn(&str) -> &str) -> Result<Vec<Self>> {
        let path = &executable.path;
        let list = cmd!(sh, "{path} --list {filter}").read()?;
        let names = Vec::from_iter(list.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned));
        ensure!(!names.is_empty(), "{executable} has no test `{filter}`");
        let unit = |names: &[String]| Self {
            executable,
            label: format!("{executable}::{}", group(&names[0])),
            names: names.to_vec(),
        };
        Ok(names.chunk_by(|a, b| group(a) == group(b)).map(unit).collect())
    }
}

impl fmt::Display for Tests<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.label.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_of_last_runs_names_exactly_the_parts() {
        let page =
            std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/design/testing.md")).unwrap();
        let table = page.lines().skip_while(|line| *line != "| part | commit | length | result |").skip(2);
        let names = table.map_while(|row| row.strip_prefix("| `")?.split('`').next());
        assert_eq!(Vec::from_iter(names), Vec::from_iter(PARTS.iter().map(|part| part.name)));
    }
}
