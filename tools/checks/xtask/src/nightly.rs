//! `cargo xtask nightly`: the long checks, in parts that can run separately (decision 0140).
//!
//! Parts share the release binary, the build of the tests, and one build with the profile `sim`.

use crate::budget::Budget;
use crate::cargo::{dev_binary, release_binary, target_dir};
use crate::ci::{CLIENT_TRIAL, run_trial};
use crate::fuzz::Fuzzer;
use crate::interop::{interop_python, run_interop};
use crate::last_runs::{Covered, PAGE, passed_at};
use crate::seed::fresh_seed;
use crate::sim::Group;
use crate::step::{Outcome, Selection, Step, run_all, summarise};
use crate::transcript::Transcript;
use crate::{dist, fuzz, long_tests, mutants, qemu, sim, upgrade};
use Queue::{Alone, OneCore, Processes, TwoCores};
use Run::{Conditional, Once, Plain, Repeated};
use anyhow::Result;
use clap::Args;
use std::fs::File;
use std::io::Write;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};
use xshell::{Shell, cmd};

/// The parts of a queue run one after another. The first three queues run at the same time.
#[derive(Clone, Copy, PartialEq)]
enum Queue {
    /// Real processes, which mostly wait, and have timeouts. The next two queues run at a lower priority.
    Processes,
    TwoCores,
    OneCore,
    /// Parts that compile for minutes, and would starve the queues with the lower priority; and measurements.
    Alone,
}

#[derive(Clone, Copy)]
enum Run {
    /// Runs each of its units, and repeats them until its time is over: by default, this many minutes.
    Repeated(u32, fn(&Shell, &mut Budget) -> Result<()>),
    /// Runs each of its units once.
    Once(fn(&Shell, &mut Budget) -> Result<()>),
    /// Has no units, and its time includes its builds.
    Plain(fn(&Shell) -> Result<()>),
    /// Like `Plain`, but the part runs only if it is named or what it covers has changed.
    Conditional(&'static Covered, fn(&Shell) -> Result<()>),
}

/// Where and how a part runs.
#[derive(Clone, Copy)]
struct Plan {
    queue: Queue,
    mode: Run,
}

type Part = Step<Plan>;

const fn part(name: &'static str, about: &'static str, queue: Queue, run: Run) -> Part {
    Step { name, about, run: Plan { queue, mode: run } }
}

/// In `TwoCores`, the parts with a fixed time come first, so that the others get the cores that `Processes` frees.
#[rustfmt::skip]
const PARTS: &[Part] = &[
    part("trials", "all trials of real clusters", Processes, Repeated(25, |sh, budget| trials(sh, budget, ""))),
    part("operations", "real clusters whose operator commands are interrupted by random faults",
        Processes, Repeated(10, |sh, budget| trials(sh, budget, "operator_commands"))),
    part("gateway", "a third-party client keeps its connection to a gateway through 100 leader kills",
        Processes, Repeated(3, gateway)),
    part("freqtrade", "a stock trading bot trades through upgrades of the trading API", Processes, Plain(freqtrade)),
    part("soak", "the long tests with real processes: the kill loop, recorded days, default capacities",
        Processes, Once(long_tests::soak)),
    part("sim-node", "fresh seeds of the scenarios with one node",
        TwoCores, Repeated(8, |sh, budget| sim::nightly(sh, budget, Group::Node))),
    part("sim-sites", "the same with two sites", TwoCores, Repeated(8, |sh, budget| sim::nightly(sh, budget, Group::Sites))),
    part("sim-gateways", "the same with gateways",
        TwoCores, Repeated(10, |sh, budget| sim::nightly(sh, budget, Group::Gateways))),
    part("sim-cluster", "the same with a cluster",
        TwoCores, Repeated(18, |sh, budget| sim::nightly(sh, budget, Group::Cluster))),
    part("fuzz", "every fuzz target", TwoCores, Repeated(20, fuzz::nightly)),
    part("differential", "the state machine against its oracle, and the engine's other long tests",
        TwoCores, Once(long_tests::differential)),
    part("properties", "the property tests, with fresh seeds", Processes, Once(long_tests::properties)),
    part("sim-membership", "every aimed fault at each step of each cluster command", OneCore, Once(sim::membership)),
    part("mutants", "the simulator kills each mutant", Alone, Once(mutants::nightly)),
    part("upgrade", "a trading cluster is upgraded to the trial build and from the previous release, and back",
        Alone, Plain(upgrade::nightly)),
    part("distance", "upgrades, site switches, a promotion and a fail-back with the standby 150 ms away",
        Alone, Plain(upgrade::distance)),
    part("deployment", "the whole product runs for an hour as it is deployed, through faults, with a roll every minute",
        Alone, Plain(deployment)),
    part("trading-load", "measures the trading API with 2,000 keys, and with a million fills",
        Alone, Plain(|sh| run_interop(sh, &interop_python(sh)?, "trading_load", &[]))),
    part("trading-attack", "measures the latency of orders while clients without a key flood the trading API",
        Alone, Plain(|sh| run_interop(sh, &interop_python(sh)?, "trading_attack", &["latency"]))),
    part("scale", "a cluster with 1,500 pairs and 60,000 customers trades through faults", Alone, Plain(scale)),
    part("pauses", "in a large venue, only atomic operations stop matching for more than 2 ms", Alone, Plain(pauses)),
    part("neighbours", "a quiet client beside bad neighbours meets its targets", Alone, Plain(neighbours)),
    part("wire", "the wire-to-wire bench recognises the packets of every leg", Alone, Plain(wire)),
    part("doc", "rustdoc, warnings denied", Alone, Plain(doc)),
    part("systemd", "the packaged services under systemd: restarts, the watchdog, upgrades, a cluster",
        Processes, Conditional(&SYSTEMD, dist::check_systemd)),
    part("podman", "the image is built, and the Compose file runs the guide's commands",
        Processes, Conditional(&PODMAN, dist::check_podman)),
    // A guest uses one core, and an emulated clock ignores the host's load. So the two kernels can run at once.
    part("qemu-6.1", "the kernel bypass tests on Debian's Linux 6.1",
        OneCore, Conditional(&KERNEL, |sh| qemu::run(sh, "linux-image-cloud-amd64", (6, 1)))),
    part("qemu-6.12", "the same on Linux 6.12",
        TwoCores, Conditional(&KERNEL, |sh| qemu::run(sh, "linux-image-6.12-cloud-amd64", (6, 12)))),
    part("zero-copy", "AF_XDP zero copy and NIC polling on two emulated NICs", TwoCores, Conditional(&KERNEL, zero_copy)),
];

/// The units, the guides whose commands the check runs, and the code that talks to systemd.
const SYSTEMD: Covered = Covered {
    paths: &[
        "tools/dist/systemd",
        "tools/dist/debian/postinst",
        "tools/dist/debian/postrm",
        "tools/dist/debian/prerm",
        "tools/dist/lockstep-release",
        "docs/how-to/deploy.md",
        "docs/how-to/install.md",
        "docs/how-to/service.md",
        "docs/how-to/bypass.md",
        "engine/node/src/health",
        "engine/gateway-process/src/handover",
        "engine/runtime/src/process/capabilities.rs",
        "tools/cli/src/upgrade/drain",
        "tools/cli/src/upgrade/restart",
        "tools/cli/src/monitor.rs",
        "tools/cli/src/setup",
        "tools/checks/packaging/check_systemd.py",
        "tools/checks/packaging/machines.py",
    ],
    crates: &["sd-notify"],
};

/// The binary is not covered, because `cargo xtask ci containers` runs the Compose file's commands for every change.
const PODMAN: Covered = Covered {
    paths: &[
        "tools/dist/container",
        "docs/how-to/containers.md",
        "tools/checks/packaging/check_podman.py",
        "tools/checks/packaging/check_container.py",
    ],
    crates: &[],
};

/// The code whose system calls behave differently on other kernels, and its tests. `cargo xtask ci bypass` tests the
/// code above it on the host's kernel.
const KERNEL: Covered = Covered {
    paths: &[
        "net/xdp",
        "net/io/src",
        ":(exclude)net/io/src/memory",
        "engine/runtime/src/process/capabilities.rs",
        "engine/runtime/src/process/quick_close.rs",
        "tools/cli/src/doctor/bypass.rs",
        "tools/cli/tests/processes/host/bypass.rs",
        "tools/cli/tests/processes/host/bypass_preflight.rs",
        "tools/cli/tests/processes/host/reset_watcher.rs",
        "tools/cli/tests/processes/host/bypass_links.rs",
        "tools/checks/trials/zero_copy.sh",
        "tools/checks/xtask/src/qemu.rs",
    ],
    crates: &["io-uring"],
};

#[derive(Args)]
pub struct Arguments {
    #[command(flatten)]
    selection: Selection,
    /// Time of each part that repeats its units. A part always runs each unit once, however long that takes
    #[arg(long, value_name = "N")]
    minutes: Option<u32>,
    /// Leave out the parts that have passed at this commit, as after an interrupted run
    #[arg(long, conflicts_with = "list")]
    resume: bool,
}

pub fn run(sh: &Shell, arguments: &Arguments) -> Result<()> {
    if arguments.selection.list {
        return list(sh);
    }
    let commit = cmd!(sh, "git describe --always --dirty --abbrev=8 --exclude=*").read()?;
    sh.create_dir(directory(sh))?;
    let parts = choose(sh, arguments, &commit)?;
    let queue = |queue: Queue| Vec::from_iter(parts.iter().filter(|part| part.run.queue == queue));
    let queues = Vec::from_iter([Processes, TwoCores, OneCore].map(queue).into_iter().filter(|it| !it.is_empty()));
    let start = Instant::now();
    let mut outcomes = Vec::new();
    let mut in_this_process = queue(Alone);
    if queues.len() > 1 {
        if arguments.selection.names.is_empty() {
            outcomes.extend(run_all(sh, &[BUILDS]));
        }
        outcomes.extend(run_at_once(sh, &queues, arguments.minutes)?);
    } else {
        in_this_process.splice(..0, queues.concat());
    }
    for part in in_this_process {
        outcomes.push(run_part(sh, part, arguments.minutes, &commit)?);
    }
    println!("\n{} has the rows for {PAGE}", rows_file(sh).display());
    summarise(&outcomes, start)
}

/// Prints one line per part. The hosted workflow has a job for each line that does not say `not due`.
fn list(sh: &Shell) -> Result<()> {
    for Step { name, about, run } in PARTS {
        let length = match run.mode {
            Repeated(minutes, _) => format!("{minutes} minutes"),
            Conditional(covered, _) if !covered.status(sh, name)?.is_due() => "not due".to_owned(),
            Once(_) | Plain(_) | Conditional(..) => "once".to_owned(),
        };
        println!("{name:<15} {length:<11} {about}");
    }
    Ok(())
}

/// Returns the parts to run. Prints why a part is left out, and why a conditional one runs.
fn choose(sh: &Shell, Arguments { selection, resume, .. }: &Arguments, commit: &str) -> Result<Vec<Part>> {
    // Two dirty trees of one commit may differ.
    let can_resume = *resume && !commit.ends_with("-dirty") && sh.path_exists(rows_file(sh));
    let rows = if can_resume { sh.read_file(rows_file(sh))? } else { String::new() };
    let mut parts = Vec::new();
    for part in selection.choose(PARTS)? {
        let name = part.name;
        if passed_at(&rows, name) == Some(commit) {
            println!("{name} does NOT run: it has passed at {commit}");
            continue;
        }
        if let Conditional(covered, _) = part.run.mode
            && selection.names.is_empty()
        {
            let status = covered.status(sh, name)?;
            if !status.is_due() {
                println!("{name} does NOT run: {status}");
                continue;
            }
            println!("{name} runs: {status}");
        }
        parts.push(part);
    }
    Ok(parts)
}

/// Each part builds what it needs, but a build beside other queues would take their time.
const BUILDS: Step = Step {
    name: "builds",
    about: "what the parts that run at the same time need",
    run: |sh| {
        release_binary(sh)?;
        interop_python(sh)?;
        sim::simulator(sh)?;
        long_tests::optimised(sh)?;
        Fuzzer::build(sh).map(drop)
    },
};

/// Each queue runs in a child process, which has its own priority, output and processor time.
fn run_at_once(sh: &Shell, queues: &[Vec<&Part>], minutes: Option<u32>) -> Result<Vec<Outcome>> {
    let xtask = std::env::current_exe()?;
    let minutes = Vec::from_iter(minutes.map(|minutes| format!("--minutes={minutes}")));
    let mut children = Vec::new();
    for parts in queues {
        let names = Vec::from_iter(parts.iter().map(|part| part.name));
        let niceness = if parts[0].run.queue == Processes { "0" } else { "15" };
        let log_path = directory(sh).join(format!("{}.log", names[0]));
        println!("{} has the output of: {}", log_path.display(), names.join(" "));
        let log = File::create(&log_path)?;
        let mut command = Command::from(cmd!(sh, "nice -n {niceness} {xtask} nightly {names...}").args(&minutes));
        children.push((command.stdout(log.try_clone()?).stderr(log).spawn()?, log_path));
    }
    let mut outcomes = Vec::new();
    for (parts, (mut child, log_path)) in queues.iter().zip(children) {
        child.wait()?;
        let log = String::from_utf8_lossy(&sh.read_binary_file(&log_path)?).into_owned();
        print!("{log}");
        outcomes.extend(parts.iter().map(|part| Outcome::parse(part, &log).unwrap_or(Outcome::not_run(part))));
    }
    Ok(outcomes)
}

/// Runs a part, and then prints and saves its row for the table of last runs.
fn run_part(sh: &Shell, part: &Part, minutes: Option<u32>, commit: &str) -> Result<Outcome> {
    let mut budget = match part.run.mode {
        Repeated(default, _) => Budget::new(Duration::from_secs(60) * minutes.unwrap_or(default), true),
        Once(_) | Plain(_) | Conditional(..) => Budget::new(Duration::MAX, false),
    };
    let outcome = Outcome::of(part, || match part.run.mode {
        Repeated(_, run) | Once(run) => run(sh, &mut budget),
        Plain(run) | Conditional(_, run) => run(sh),
    });
    let Outcome { name, seconds, result, .. } = &outcome;
    let row = if budget.coverage.is_empty() {
        format!("| `{name}` | {commit} | {seconds} s with builds | {result} |\n")
    } else {
        format!("| `{name}` | {commit} | {} s | {result}; ran {} |\n", budget.used.as_secs(), budget.coverage)
    };
    print!("{row}");
    // The row is appended in one write, because other queues append too.
    File::options().create(true).append(true).open(rows_file(sh))?.write_all(row.as_bytes())?;
    Ok(outcome)
}

fn directory(sh: &Shell) -> PathBuf {
    target_dir(sh).join("nightly")
}

fn rows_file(sh: &Shell) -> PathBuf {
    directory(sh).join("runs.md")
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
    let names = Vec::from_iter(names.split(' ').chain([CLIENT_TRIAL]).filter(|name| name.starts_with(prefix)));
    budget.run_units("trials", &names, |name, _| run_trial(sh, name, fresh_seed()?))
}

fn scale(sh: &Shell) -> Result<()> {
    let lockstep = release_binary(sh)?;
    let output = target_dir(sh).join("trials/scale");
    let seed = fresh_seed()?.to_string();
    let command = cmd!(sh, "timeout 1800 python3 tools/checks/trials/scale_trial.py {lockstep} {output} --seed {seed}");
    Transcript::of(command)?.check_skips(&[])
}

fn deployment(sh: &Shell) -> Result<()> {
    let python = interop_python(sh)?;
    let lockstep = release_binary(sh)?;
    let output = target_dir(sh).join("trials/deployment");
    let seed = fresh_seed()?.to_string();
    let script = "tools/checks/trials/deployment_trial.py";
    Transcript::of(cmd!(sh, "timeout 2h {python} {script} {lockstep} {output} --seed {seed}"))?.check_skips(&[])
}

fn pauses(sh: &Shell) -> Result<()> {
    let dev = dev_binary(sh)?;
    Ok(cmd!(sh, "{dev} bench pauses --rounds 5").run()?)
}

fn neighbours(sh: &Shell) -> Result<()> {
    release_binary(sh)?;
    let dev = dev_binary(sh)?;
    Ok(cmd!(sh, "{dev} bench neighbours").run()?)
}

fn zero_copy(sh: &Shell) -> Result<()> {
    let lockstep = release_binary(sh)?;
    let directory = target_dir(sh).join("zero-copy");
    for (nic, mode) in [("igb", "park"), ("igb", "poll"), ("virtio", "park"), ("virtio", "poll")] {
        cmd!(sh, "tools/checks/trials/zero_copy.sh {lockstep} {nic} {mode} {directory}").run()?;
    }
    Ok(())
}

/// Only the host's noise may make the run invalid.
fn wire(sh: &Shell) -> Result<()> {
    release_binary(sh)?;
    let dev = dev_binary(sh)?;
    let report: serde_json::Value =
        serde_json::from_str(&cmd!(sh, "{dev} bench wire --rounds 10 --json").ignore_status().read()?)?;
    let is_noise = |reason: &serde_json::Value| reason.as_str().is_some_and(|it| it.contains("too noisy"));
    anyhow::ensure!(report["invalid_reasons"].as_array().is_some_and(|all| all.iter().all(is_noise)), "{report:#}");
    Ok(())
}

fn gateway(sh: &Shell, budget: &mut Budget) -> Result<()> {
    release_binary(sh)?;
    let python = interop_python(sh)?;
    budget.run_units("series of 100 kills", &["gateway.py"], |_, _| run_interop(sh, &python, "gateway", &["100"]))
}

fn freqtrade(sh: &Shell) -> Result<()> {
    let environment = target_dir(sh).join("freqtrade-python");
    let requirements = "tools/checks/interop/requirements-freqtrade.txt";
    cmd!(sh, "python3 -m venv {environment}").run()?;
    cmd!(sh, "{environment}/bin/python -m pip install --quiet --requirement {requirements}").run()?;
    let executable = environment.join("bin/freqtrade");
    run_interop(sh, &interop_python(sh)?, "trading_freqtrade", &[&executable.to_string_lossy()])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::last_runs::versions;
    use std::path::Path;

    fn root() -> &'static Path {
        Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../.."))
    }

    #[test]
    fn the_table_of_last_runs_names_exactly_the_parts() {
        let page = std::fs::read_to_string(root().join(PAGE)).unwrap();
        let table = page.lines().skip_while(|line| *line != "| part | commit | length | result |").skip(2);
        let names = table.map_while(|row| row.strip_prefix("| `")?.split('`').next());
        assert_eq!(Vec::from_iter(names), Vec::from_iter(PARTS.iter().map(|part| part.name)));
    }

    /// After a rename, changes would no longer make the part run.
    #[test]
    fn everything_that_a_conditional_part_covers_exists() {
        let lock = std::fs::read_to_string(root().join("Cargo.lock")).unwrap();
        for Covered { paths, crates } in [SYSTEMD, PODMAN, KERNEL] {
            for path in paths {
                assert!(root().join(path.trim_start_matches(":(exclude)")).exists(), "{path} does not exist");
            }
            for name in crates {
                assert!(!versions(&lock, name).is_empty(), "{name} is not in Cargo.lock");
            }
        }
    }
}
