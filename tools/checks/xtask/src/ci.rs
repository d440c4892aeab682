//! `cargo xtask ci`: the checks that every change must pass. None of them asserts a timing.
//!
//! The workspace is compiled three times: for clippy, for the tests and for the release. A check that needs a fourth
//! build belongs in the nightly task.

use crate::cargo::{dev_binary, dev_tests, release_binary, target_dir};
use crate::interop::{interop_python, run_interop};
use crate::step::{Outcome, Selection, Step, check_each, run_all, summarise};
use crate::transcript::{Transcript, expected_skips};
use crate::{dist, lines, mutants, ratchet, rust_tests, sim, upgrade};
use anyhow::{Context, Result, ensure};
use std::collections::BTreeSet;
use std::fs::File;
use std::process::{Command, Stdio};
use std::time::Instant;
use xshell::{Shell, cmd};

/// The steps that fail fastest come first.
const STATIC: &[Step] = &[
    Step { name: "format", about: "rustfmt, and actionlint on the workflow", run: format },
    Step { name: "deny", about: "licences, bans and sources of the dependencies", run: deny },
    Step { name: "features", about: "`cargo test-in` compiles no dependency again", run: features },
    Step { name: "mutants", about: "the patches of all mutants apply together", run: mutants::ci },
    Step {
        name: "upgrade",
        about: "the patch of the trial build applies, and the list of releases is valid",
        run: upgrade::ci,
    },
    Step { name: "lines", about: "lines of Rust, and their change since $LOCKSTEP_BASE or HEAD~", run: lines::ci },
];

const TEST_BUILD: Step = Step { name: "test-build", about: "compiles the tests", run: |sh| dev_tests(sh).map(drop) };

const TESTS: &[Step] = &[
    Step { name: "test", about: "the README's test command, then all other Rust tests", run: rust_tests::run },
    Step { name: "bypass", about: "the network tests again, with kernel bypass", run: bypass },
];

const RELEASE: Step =
    Step { name: "release", about: "both binaries, and the hash of the reference workload", run: release };

/// These steps run the shipped binary, and mostly wait.
const FOREGROUND: &[Step] = &[
    Step { name: "demos", about: "every demo of the shipped binary, and short runs of the benches", run: demos },
    Step { name: "interop", about: "third-party clients and decoders, and the Python package", run: interop },
    Step { name: "console", about: "the web console in headless Chromium, during a failover", run: console },
    Step {
        name: "package",
        about: "the Debian package and the tarball: lintian, installation, upgrade and removal",
        run: dist::check_package,
    },
    Step { name: "containers", about: "the services of the Compose file, in namespaces", run: dist::check_container },
    Step {
        name: "monitoring",
        about: "metrics, alert rules and dashboard, with promtool and Prometheus",
        run: monitoring,
    },
    Step { name: "trials", about: "the checkers of the cluster trials, and five trials", run: trials },
];

/// These steps only compute. They run at a low priority beside [`FOREGROUND`]. Clippy is the last, because it locks
/// the directory of the test build, which `demos` needs.
const BACKGROUND: &[Step] = &[
    Step { name: "ratchet", about: "instructions per operation of the release build", run: ratchet::ci },
    Step { name: "sim", about: "a few seeds of each scenario that a release build can run", run: sim::ci },
    Step { name: "clippy", about: "lints and banned methods, warnings denied", run: clippy },
];

pub fn run(sh: &Shell, selection: &Selection) -> Result<()> {
    if selection.list || !selection.names.is_empty() {
        return selection.run(sh, &[STATIC, &[TEST_BUILD], TESTS, &[RELEASE], FOREGROUND, BACKGROUND].concat());
    }
    let start = Instant::now();
    // Many tests wait for timeouts, and this build takes the idle time. The step `release` reports its errors.
    // Each binary's build ends on one core, so they are built together.
    let binaries = ["--package=lockstep", "--package=lockstep-dev", "--bin=lockstep", "--bin=lockstep-dev"];
    let early_build = cmd!(sh, "chrt --idle 0 cargo build --release --locked {binaries...}");
    let mut early_build = Command::from(early_build).stderr(Stdio::null()).spawn()?;
    let mut outcomes = run_all(sh, STATIC);
    // After a failed build, each step that needs it would only repeat the error.
    outcomes.extend(run_all(sh, &[TEST_BUILD]));
    if outcomes.last().is_some_and(Outcome::passed) {
        outcomes.extend(run_all(sh, TESTS));
    } else {
        outcomes.extend(TESTS.iter().map(Outcome::not_run));
    }
    early_build.wait()?;
    outcomes.extend(run_all(sh, &[RELEASE]));
    if outcomes.last().is_some_and(Outcome::passed) {
        outcomes.extend(run_both_queues(sh)?);
    } else {
        outcomes.extend(FOREGROUND.iter().chain(BACKGROUND).map(Outcome::not_run));
    }
    summarise(&outcomes, start)
}

/// [`BACKGROUND`] runs in a child process, which has its own priority, output and processor time.
fn run_both_queues(sh: &Shell) -> Result<Vec<Outcome>> {
    let xtask = std::env::current_exe()?;
    let names = BACKGROUND.iter().map(|step| step.name);
    let log_path = target_dir(sh).join("ci-background.log");
    println!("\nthe background steps write to {}", log_path.display());
    let log = File::create(&log_path)?;
    let mut child =
        Command::from(cmd!(sh, "nice -n 15 {xtask} ci {names...}")).stdout(log.try_clone()?).stderr(log).spawn()?;
    let mut outcomes = run_all(sh, FOREGROUND);
    child.wait()?;
    let log = String::from_utf8_lossy(&sh.read_binary_file(&log_path)?).into_owned();
    print!("{log}");
    outcomes.extend(BACKGROUND.iter().map(|step| Outcome::parse(step, &log).unwrap_or(Outcome::not_run(step))));
    Ok(outcomes)
}

fn format(sh: &Shell) -> Result<()> {
    cmd!(sh, "cargo fmt --all --check").run()?;
    Ok(cmd!(sh, "actionlint").run()?)
}

/// Advisories need the internet, so only the hosted workflow checks them.
fn deny(sh: &Shell) -> Result<()> {
    Ok(cmd!(sh, "cargo deny --locked check bans licenses sources").run()?)
}

/// The alias `test-in` relies on `lockstep` to enable every feature that any test in the workspace needs.
fn features(sh: &Shell) -> Result<()> {
    let crates = |selection: &str| -> Result<BTreeSet<String>> {
        let command = cmd!(sh, "cargo tree --locked {selection} --edges normal,build,dev --prefix none --format");
        let tree = command.arg("{p}: {f}").read()?;
        Ok(tree.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect())
    };
    let of_workspace = crates("--workspace")?;
    let of_lockstep = crates("--package=lockstep")?;
    let different = Vec::from_iter(of_lockstep.difference(&of_workspace));
    ensure!(
        different.is_empty(),
        "these crates have more features with --workspace; enable them in the dev-dependencies of tools/cli: {different:#?}"
    );
    Ok(())
}

fn clippy(sh: &Shell) -> Result<()> {
    let fuzzer = "--features=lockstep-fuzz/libfuzzer";
    let command = cmd!(sh, "cargo clippy --workspace --all-targets {fuzzer} --locked --keep-going -- -D warnings");
    // Nothing is linked, so libFuzzer need not be compiled.
    Ok(command.env("CUSTOM_LIBFUZZER_PATH", "/unused/libfuzzer.a").run()?)
}

fn bypass(sh: &Shell) -> Result<()> {
    let _variable = sh.push_env("LOCKSTEP_BYPASS", "1");
    let expected = expected_skips(sh)?;
    let mut has_tests = false;
    // The bypass tests of `processes` do not depend on the variable, so the step `test` has run them.
    check_each(dev_tests(sh)?.into_iter().filter(|tests| tests.name != "processes"), |tests| {
        let transcript = tests.test(sh, &["bypass"])?;
        has_tests |= transcript.has_tests();
        transcript.check_skips(&expected)
    })?;
    ensure!(has_tests, "no test ran");
    Ok(())
}

fn release(sh: &Shell) -> Result<()> {
    /// The trade hash of the default workload, whose generator was written for this project.
    const WORKLOAD_HASH: &str = "7c418be90c8ef62f";
    let lockstep = release_binary(sh)?;
    cmd!(sh, "{lockstep} --version").run()?;
    let dev = dev_binary(sh)?;
    let report = cmd!(sh, "{dev} bench book --rounds 1 --no-shapes --json").read()?;
    ensure!(report.contains(WORKLOAD_HASH), "the hash {WORKLOAD_HASH} is not in: {report}");
    Ok(())
}

fn demos(sh: &Shell) -> Result<()> {
    let lockstep = release_binary(sh)?;
    for variant in [None, Some("--cluster"), Some("--upgrade"), Some("--bypass")] {
        let demo = Transcript::of(cmd!(sh, "timeout 10m {lockstep} demo {variant...} --duration 4s"))?;
        demo.check_skips(&[])?;
        let rows: usize = demo.text().lines().map(|line| line.chars().count().div_ceil(80).max(1)).sum();
        ensure!(rows <= 24, "the demo fills {rows} rows of 80 columns, and a screen has 24");
    }
    // Every ignored test runs here, unless it is named as one of the nightly task.
    let nightly = ["--skip", "releases::", "--skip", "benches::feed_bench_counts_instructions"];
    let processes = dev_tests(sh)?.into_iter().find(|tests| tests.name == "processes");
    let processes = processes.context("no test executable is named `processes`")?;
    let _binary = sh.push_env("LOCKSTEP_TEST_BINARY", &lockstep);
    processes.test(sh, &[&["--ignored"][..], &nightly].concat())?.check_tests(&expected_skips(sh)?)
}

fn interop(sh: &Shell) -> Result<()> {
    let python = interop_python(sh)?;
    let cache = target_dir(sh).join("interop-python/mypy-cache");
    cmd!(sh, "{python} -m mypy --strict --cache-dir {cache} net/python/src net/python/examples").run()?;
    cmd!(sh, "timeout 10m {python} -B -m unittest discover --start-directory net/python/tests").run()?;
    run_interop(sh, &python, "interop", &[])?;
    run_interop(sh, &python, "market_data", &[])?;
    run_interop(sh, &python, "backend", &[])?;
    run_interop(sh, &python, "public_data", &[])?;
    run_interop(sh, &python, "trading", &[])?;
    run_interop(sh, &python, "trading_requests", &[])?;
    run_interop(sh, &python, "trading_history", &[])?;
    run_interop(sh, &python, "trading_growth", &[])?;
    run_interop(sh, &python, "trading_attack", &["floods"])?;
    run_interop(sh, &python, "fix", &[])?;
    run_interop(sh, &python, "gateway", &["10"])
}

fn console(sh: &Shell) -> Result<()> {
    let lockstep = release_binary(sh)?;
    let output = target_dir(sh).join("console");
    let command = cmd!(sh, "timeout 10m python3 tools/checks/console/check.py {lockstep} {output}");
    Transcript::of(command)?.check_skips(&[])
}

fn monitoring(sh: &Shell) -> Result<()> {
    let lockstep = release_binary(sh)?;
    let output = target_dir(sh).join("monitoring");
    let command = cmd!(sh, "timeout 10m python3 -B tools/checks/interop/monitoring.py {lockstep} {output}");
    Transcript::of(command)?.check_skips(&[])
}

fn trials(sh: &Shell) -> Result<()> {
    cmd!(sh, "python3 tools/checks/trials/checker_test.py").run()?;
    cmd!(sh, "python3 tools/checks/trials/ledger_test.py").run()?;
    cmd!(sh, "python3 tools/checks/trials/levels_test.py").run()?;
    cmd!(sh, "python3 tools/checks/trials/client_checker_test.py").run()?;
    ["stop_and_start", "changing_variables", "wallet", "wallet_on_disk", CLIENT_TRIAL]
        .into_iter()
        .try_for_each(|name| run_trial(sh, name, 0))
}

/// The trial that has a script of its own.
pub const CLIENT_TRIAL: &str = "all_clients";

/// The script empties its directory, so each trial has its own: the files of a failed one remain.
pub fn run_trial(sh: &Shell, name: &str, seed: u64) -> Result<()> {
    let seed = seed.to_string();
    let lockstep = release_binary(sh)?;
    let output = target_dir(sh).join("trials").join(name);
    let command = if name == CLIENT_TRIAL {
        let dev = dev_binary(sh)?;
        cmd!(
            sh,
            "timeout 1800 python3 tools/checks/trials/client_trial.py {lockstep} {output} --dev {dev} --seed {seed}"
        )
    } else {
        cmd!(sh, "timeout 1800 python3 tools/checks/trials/trial.py {lockstep} {output} {name} --seed {seed}")
    };
    Transcript::of(command)?.check_skips(&[])
}
