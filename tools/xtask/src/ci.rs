//! `cargo xtask ci`: the checks that every change must pass. None of them asserts a timing.

use crate::cargo::{release_binary, target_dir};
use crate::step::{Selection, Step, run_all};
use crate::transcript::Transcript;
use crate::{dist, fuzz, mutants, ratchet, sim, upgrade};
use anyhow::{Result, ensure};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Instant;
use xshell::{Shell, cmd};

const FOREGROUND: &[Step] = &[
    Step { name: "format", about: "rustfmt, and actionlint on the workflow", run: format },
    Step { name: "deny", about: "licences, bans and sources of the dependencies", run: deny },
    Step { name: "test", about: "the README's test command", run: test },
    Step { name: "bypass", about: "the network tests again, with kernel bypass", run: bypass },
    Step { name: "clippy", about: "lints and banned methods, warnings denied", run: clippy },
    Step { name: "doc", about: "rustdoc, warnings denied", run: doc },
];

/// These steps only compute. They run at a low priority beside [`FOREGROUND`], whose tests mostly wait.
///
/// There are two queues, because link-time optimisation keeps the first on one core for most of its time.
const BACKGROUND: [&[Step]; 2] = [SHIPPED, INSTRUMENTED];

const SHIPPED: &[Step] = &[
    Step { name: "release", about: "the shipped binary, and the hash of the reference workload", run: release },
    Step { name: "ratchet", about: "instructions per operation of the shipped binary", run: ratchet::ci },
    Step { name: "mutants", about: "the patch of every mutant applies", run: mutants::ci },
    Step {
        name: "upgrade",
        about: "the patch of the trial build applies, and the list of releases is valid",
        run: upgrade::ci,
    },
];

const INSTRUMENTED: &[Step] = &[
    Step { name: "fuzz", about: "every fuzz target, for some seconds", run: fuzz::ci },
    Step { name: "sim", about: "simulations, with debug assertions and overflow checks", run: sim::ci },
];

/// These steps run the shipped binary, on a machine that does nothing else.
const LAST: &[Step] = &[
    Step { name: "demos", about: "every demo of the shipped binary", run: demos },
    Step { name: "interop", about: "third-party clients and decoders, and the Python package", run: interop },
    Step { name: "console", about: "the web console in headless Chromium, during a failover", run: console },
    Step {
        name: "package",
        about: "the Debian package and the tarball: lintian, installation, upgrade and removal",
        run: dist::check_package,
    },
    Step {
        name: "monitoring",
        about: "metrics, alert rules and dashboard, with promtool and Prometheus",
        run: monitoring,
    },
    Step { name: "trials", about: "clusters of real processes under faults", run: trials },
];

pub fn run(sh: &Shell, selection: &Selection) -> Result<()> {
    if selection.list || !selection.names.is_empty() {
        return selection.run(sh, &[FOREGROUND, SHIPPED, INSTRUMENTED, LAST].concat());
    }
    let start = Instant::now();
    let background = BACKGROUND.map(|steps| Background::start(sh, steps));
    let foreground = run_all(sh, FOREGROUND);
    let [shipped, instrumented] = background.map(|queue| queue?.finish(sh));
    let last = run_all(sh, LAST);

    println!("\neverything took {} s", start.elapsed().as_secs());
    let errors = [foreground, shipped, instrumented, last].into_iter().filter_map(Result::err);
    let errors: Vec<_> = errors.map(|error| error.to_string()).collect();
    ensure!(errors.is_empty(), "{}", errors.join("; "));
    Ok(())
}

/// A child process that runs steps at a low priority, with its output in a file.
struct Background {
    child: Child,
    log_path: PathBuf,
}

impl Background {
    fn start(sh: &Shell, steps: &[Step]) -> Result<Self> {
        let names: Vec<_> = steps.iter().map(|step| step.name).collect();
        let directory = sh.create_dir(target_dir(sh))?;
        let log_path = directory.join(format!("ci-{}.log", names[0]));
        println!("{} write to {}", names.join(", "), log_path.display());
        let log = File::create(&log_path)?;
        let xtask = std::env::current_exe()?;
        let child =
            Command::from(cmd!(sh, "nice -n 15 {xtask} ci {names...}")).stdout(log.try_clone()?).stderr(log).spawn()?;
        Ok(Self { child, log_path })
    }

    /// Waits for the steps, and prints their output.
    fn finish(mut self, sh: &Shell) -> Result<()> {
        let status = self.child.wait()?;
        let log = sh.read_binary_file(&self.log_path)?;
        let log = String::from_utf8_lossy(&log);
        print!("{log}");
        let summary = log.lines().rfind(|line| line.starts_with("Error: failed"));
        let summary = summary.map_or("failed", |line| line.trim_start_matches("Error: "));
        ensure!(status.success(), "{summary} (see {})", self.log_path.display());
        Ok(())
    }
}

fn format(sh: &Shell) -> Result<()> {
    cmd!(sh, "cargo fmt --all --check").run()?;
    cmd!(sh, "cargo fmt --manifest-path tools/fuzz/Cargo.toml --check").run()?;
    Ok(cmd!(sh, "actionlint").run()?)
}

/// Advisories need the internet, so only the hosted workflow checks them.
fn deny(sh: &Shell) -> Result<()> {
    Ok(cmd!(sh, "cargo deny --locked check bans licenses sources").run()?)
}

fn clippy(sh: &Shell) -> Result<()> {
    Ok(cmd!(sh, "cargo clippy --workspace --all-targets --locked -- -D warnings").run()?)
}

fn doc(sh: &Shell) -> Result<()> {
    let command = cmd!(sh, "cargo doc --workspace --no-deps --document-private-items --locked");
    Ok(command.env("RUSTDOCFLAGS", "-D warnings").run()?)
}

fn test(sh: &Shell) -> Result<()> {
    // --show-output prints the output of passing tests, which is where they report a skip.
    let command = cmd!(sh, "cargo test --workspace --locked --no-fail-fast -- --show-output");
    let mut expected = expected_skips(sh)?;
    // The next step runs these.
    expected.push("LOCKSTEP_BYPASS=1");
    Transcript::of(command)?.check_tests(&expected)
}

fn bypass(sh: &Shell) -> Result<()> {
    let command = cmd!(sh, "cargo test --workspace --locked --no-fail-fast -- bypass --show-output");
    Transcript::of(command.env("LOCKSTEP_BYPASS", "1"))?.check_tests(&expected_skips(sh)?)
}

/// The skips that this host explains: an older kernel, or no recorded market data.
pub fn expected_skips(sh: &Shell) -> Result<Vec<&'static str>> {
    let release = sh.read_file("/proc/sys/kernel/osrelease")?;
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(str::parse::<u32>);
    let (Some(Ok(major)), Some(Ok(minor))) = (numbers.next(), numbers.next()) else {
        anyhow::bail!("cannot parse the kernel release `{release}`");
    };
    let mut skips = skips_of_kernel((major, minor));
    if sh.var_os("LOCKSTEP_TEST_DATA").is_none() {
        skips.push("LOCKSTEP_TEST_DATA is not set");
    }
    Ok(skips)
}

/// The skips of tests that need a later kernel than `version`.
pub fn skips_of_kernel(version: (u32, u32)) -> Vec<&'static str> {
    let skips = [((6, 6), "from Linux 6.6 on"), ((6, 9), "from Linux 6.9 on"), ((6, 15), "older than 6.15")];
    let skips = skips.into_iter().filter(|(needed, _)| version < *needed);
    skips.map(|(_, reason)| reason).collect()
}

fn release(sh: &Shell) -> Result<()> {
    /// What the published generator reports for the default workload.
    const WORKLOAD_HASH: &str = "7c418be90c8ef62f";
    let lockstep = release_binary(sh)?;
    cmd!(sh, "{lockstep} --version").run()?;
    let report = cmd!(sh, "{lockstep} bench book --rounds 1 --no-shapes --json").read()?;
    ensure!(report.contains(WORKLOAD_HASH), "the hash {WORKLOAD_HASH} is not in: {report}");
    Ok(())
}

fn demos(sh: &Shell) -> Result<()> {
    let lockstep = release_binary(sh)?;
    for variant in [None, Some("--cluster"), Some("--upgrade"), Some("--bypass")] {
        Transcript::of(cmd!(sh, "timeout 10m {lockstep} demo {variant...} --duration 4s"))?.check_skips(&[])?;
    }
    Ok(())
}

/// Installs the third-party clients and our package in a virtual environment, and returns its interpreter.
pub fn interop_python(sh: &Shell) -> Result<PathBuf> {
    let environment = target_dir(sh).join("interop-python");
    let python = environment.join("bin/python");
    cmd!(sh, "python3 -m venv {environment}").run()?;
    cmd!(sh, "{python} -m pip install --quiet --requirement tools/interop/requirements.txt ./net/python").run()?;
    Ok(python)
}

/// Runs `tools/interop/{script}.py` against the release binary.
pub fn run_interop(sh: &Shell, python: &Path, script: &str, more: &[&str]) -> Result<()> {
    let (lockstep, output) = (release_binary(sh)?, target_dir(sh).join(script));
    let command = cmd!(sh, "timeout 20m {python} tools/interop/{script}.py {lockstep} {output} {more...}");
    Transcript::of(command)?.check_skips(&[])
}

fn interop(sh: &Shell) -> Result<()> {
    let python = interop_python(sh)?;
    let cache = target_dir(sh).join("interop-python/mypy-cache");
    cmd!(sh, "{python} -m mypy --strict --cache-dir {cache} net/python/src net/python/examples").run()?;
    cmd!(sh, "timeout 5m {python} net/python/tests/test_client.py").run()?;
    run_interop(sh, &python, "interop", &[])?;
    run_interop(sh, &python, "market_data", &[])?;
    run_interop(sh, &python, "gateway", &["10"])
}

fn console(sh: &Shell) -> Result<()> {
    let lockstep = release_binary(sh)?;
    let output = target_dir(sh).join("console");
    let command = cmd!(sh, "timeout 10m python3 tools/console/check.py {lockstep} {output}");
    Transcript::of(command)?.check_skips(&[])
}

fn monitoring(sh: &Shell) -> Result<()> {
    let lockstep = release_binary(sh)?;
    let output = target_dir(sh).join("monitoring");
    let command = cmd!(sh, "timeout 10m python3 -B tools/interop/monitoring.py {lockstep} {output}");
    Transcript::of(command)?.check_skips(&[])
}

fn trials(sh: &Shell) -> Result<()> {
    cmd!(sh, "python3 tools/trials/checker_test.py").run()?;
    let names = [
        "parallel_events",
        "changing_variables",
        "links_in_one_direction",
        "halves_leader_in_minority",
        "stop_and_start",
        "full_disk",
    ];
    run_trials(sh, &names, 0)
}

/// Runs the named trials with the shipped binary; all of them if there is no name.
pub fn run_trials(sh: &Shell, names: &[&str], seed: u64) -> Result<()> {
    let seed = seed.to_string();
    let lockstep = release_binary(sh)?;
    let output = target_dir(sh).join("trials");
    let command = cmd!(sh, "timeout 1800 python3 tools/trials/trial.py {lockstep} {output} {names...} --seed {seed}");
    Transcript::of(command)?.check_skips(&[])
}
