//! Builds the fuzz targets of `tools/checks/fuzz` with libFuzzer, and runs them. Needs a C++ compiler.
//!
//! The inputs that libFuzzer finds accumulate in `target/fuzz/corpus`. Only `--refresh` writes to the committed corpus.

use crate::budget::{Budget, on_two_cores};
use crate::cargo::{host, target_dir};
use crate::step::check_each;
use anyhow::{Context, Result, ensure};
use clap::Args;
use std::path::{Path, PathBuf};
use std::process::Command;
use xshell::{Shell, cmd};

/// The flags of cargo-fuzz without the sanitizer, which needs a nightly compiler.
const RUSTFLAGS: &str = "--cfg fuzzing -Cpasses=sancov-module \
    -Cllvm-args=-sanitizer-coverage-level=4 -Cllvm-args=-sanitizer-coverage-inline-8bit-counters \
    -Cllvm-args=-sanitizer-coverage-pc-table -Cllvm-args=-sanitizer-coverage-trace-compares";
const LIMITS: [&str; 3] = ["-max_len=4096", "-timeout=20", "-rss_limit_mb=2048"];
/// The committed corpus has a file `TARGET.hex` for each target. A line is one input in hexadecimal, and optionally `#`
/// and a comment.
const COMMITTED: &str = "tools/checks/fuzz/corpus";
/// Limits the inputs without a comment in one committed file, because every run of the tests replays them.
const COMMITTED_BYTES_MAX: usize = 6 << 10;

#[derive(Args)]
pub struct Arguments {
    /// Run only these targets; all by default
    targets: Vec<String>,
    /// Time for each target
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// Afterwards, rewrite the committed corpus from the inputs found so far
    #[arg(long)]
    refresh: bool,
}

pub fn nightly(sh: &Shell, budget: &mut Budget) -> Result<()> {
    let fuzzer = Fuzzer::build(sh)?;
    // To libFuzzer, 0 means no limit.
    budget.run_units("targets", &fuzzer.targets(sh)?, |target, share| fuzzer.fuzz(sh, target, share.as_secs().max(1)))
}

pub fn run(sh: &Shell, arguments: &Arguments) -> Result<()> {
    let fuzzer = Fuzzer::build(sh)?;
    let targets = if arguments.targets.is_empty() { fuzzer.targets(sh)? } else { arguments.targets.clone() };
    check_each(targets, |target| {
        fuzzer.fuzz(sh, target, arguments.seconds)?;
        if arguments.refresh {
            fuzzer.refresh(sh, target)?;
        }
        Ok(())
    })
}

pub struct Fuzzer {
    executable: PathBuf,
    /// The directory of the build, the accumulated corpus and the failing inputs.
    directory: PathBuf,
}

impl Fuzzer {
    pub fn build(sh: &Shell) -> Result<Self> {
        // A target directory of its own, because other flags would replace the simulator's build.
        let directory = target_dir(sh).join("fuzz");
        cmd!(sh, "cargo build --profile sim --locked -p lockstep-fuzz --features libfuzzer --target-dir {directory}")
            .env("RUSTFLAGS", RUSTFLAGS)
            .run()?;
        Ok(Self { executable: directory.join(host(sh)?).join("sim/guided"), directory })
    }

    fn targets(&self, sh: &Shell) -> Result<Vec<String>> {
        let names = sh.cmd(&self.executable).env("LOCKSTEP_FUZZ_TARGET", "list").read()?;
        Ok(names.lines().map(str::to_owned).collect())
    }

    /// Runs two processes, which exchange their new inputs through the accumulated corpus.
    fn fuzz(&self, sh: &Shell, target: &str, seconds: u64) -> Result<()> {
        let committed = unpack(sh, target)?;
        let accumulated = sh.create_dir(self.directory.join("corpus").join(target))?;
        let artifacts = sh.create_dir(self.directory.join("artifacts"))?;
        let directories = [accumulated.as_path(), committed.path()];
        let outputs = on_two_cores(|_| {
            self.command(target, directories[0])
                .arg(format!("-max_total_time={seconds}"))
                .arg(format!("-artifact_prefix={}/{target}-", artifacts.display()))
                .args(["-verbosity=0", "-print_final_stats=1"])
                .args(directories)
                .output()
        });
        let mut inputs = 0;
        for output in outputs {
            let output = output?;
            let log = String::from_utf8_lossy(&output.stderr);
            ensure!(output.status.success(), "{log}\n{}", regression_advice(target, &log));
            let count = log.lines().find_map(|line| line.strip_prefix("stat::number_of_executed_units:"));
            inputs +=
                count.with_context(|| format!("libFuzzer printed no statistics:\n{log}"))?.trim().parse::<u64>()?;
        }
        println!("PASS {target}: {inputs} inputs in {seconds} s");
        Ok(())
    }

    /// Lets libFuzzer choose a minimal set of inputs for the edges that the seeds do not reach, and commits those.
    fn refresh(&self, sh: &Shell, target: &str) -> Result<()> {
        let committed = unpack(sh, target)?;
        let merged = sh.create_temp_dir()?;
        let output = self
            .command(target, merged.path())
            .args(["-set_cover_merge=1", "-use_counters=0"])
            .args([merged.path(), committed.path(), &self.directory.join("corpus").join(target)])
            .output()?;
        ensure!(output.status.success(), "the merge failed:\n{}", String::from_utf8_lossy(&output.stderr));
        let mut inputs = Vec::new();
        for path in sh.read_dir(merged.path())? {
            if !path.file_name().unwrap_or_default().as_encoded_bytes().starts_with(b"seed-") {
                inputs.push(sh.read_binary_file(path)?);
            }
        }
        let file = committed_file(target);
        let found = inputs.len();
        let text = refreshed(&sh.read_file(&file)?, inputs);
        println!("{file}: {} inputs; {found} reach more edges than the seeds", text.lines().count());
        Ok(sh.write_file(file, text)?)
    }

    /// The fuzzer first writes the target's seeds to the directory `seeds`.
    fn command(&self, target: &str, seeds: &Path) -> Command {
        let mut command = Command::new(&self.executable);
        command.env("LOCKSTEP_FUZZ_TARGET", target).env("LOCKSTEP_FUZZ_SEEDS", seeds).args(LIMITS);
        command
    }
}

fn committed_file(target: &str) -> String {
    format!("{COMMITTED}/{target}.hex")
}

/// Returns a directory with one file for each committed input.
fn unpack(sh: &Shell, target: &str) -> Result<xshell::TempDir> {
    let file = committed_file(target);
    let text = sh.read_file(&file).context("check the target's name; a new target begins with an empty file")?;
    let directory = sh.create_temp_dir()?;
    for (number, line) in (1..).zip(text.lines()) {
        let digits = line.split_once('#').map_or(line, |(digits, _)| digits);
        let input = hex::decode(digits.trim()).with_context(|| format!("{file}:{number}"))?;
        sh.write_file(directory.path().join(format!("line-{number}")), input)?;
    }
    Ok(directory)
}

/// The lines of `old` that have a comment, and then as many of `inputs` as fit, the shortest first.
fn refreshed(old: &str, mut inputs: Vec<Vec<u8>>) -> String {
    let mut text = String::from_iter(old.lines().filter(|line| line.contains('#')).flat_map(|line| [line, "\n"]));
    inputs.sort_by(|a, b| (a.len(), a).cmp(&(b.len(), b)));
    let mut bytes = 0;
    for input in inputs {
        bytes += input.len();
        if bytes > COMMITTED_BYTES_MAX {
            break;
        }
        text += &(hex::encode(input) + "\n");
    }
    text
}

/// Explains how to keep a failing input. The text includes the input, because a hosted run keeps only its log.
fn regression_advice(target: &str, log: &str) -> String {
    let path = log.lines().find_map(|line| line.split_once("Test unit written to "));
    let Some(input) = path.and_then(|(_, path)| std::fs::read(path).ok()) else {
        return "libFuzzer saved no input".to_owned();
    };
    let file = committed_file(target);
    format!("To make this a regression test, add this line to {file}:\n{} # what failed", hex::encode(input))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refresh_keeps_regression_inputs_and_limits_the_others() {
        let inputs = vec![vec![7; COMMITTED_BYTES_MAX - 2], vec![1, 2], vec![3]];
        assert_eq!(refreshed("aa\nbb # a length overflowed\ncc\n", inputs), "bb # a length overflowed\n03\n0102\n");
    }
}
