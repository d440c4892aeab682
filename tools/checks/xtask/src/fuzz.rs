//! Builds the fuzz targets of `tools/checks/fuzz` with libFuzzer, and runs them. Needs a C++ compiler.

use crate::budget::Budget;
use crate::cargo::{host, target_dir};
use anyhow::{Context, Result};
use clap::Args;
use std::time::Duration;
use xshell::{Shell, cmd};

/// The flags of cargo-fuzz without the sanitizer, which needs a nightly compiler.
const RUSTFLAGS: &str = "--cfg fuzzing -Cpasses=sancov-module \
    -Cllvm-args=-sanitizer-coverage-level=4 -Cllvm-args=-sanitizer-coverage-inline-8bit-counters \
    -Cllvm-args=-sanitizer-coverage-pc-table -Cllvm-args=-sanitizer-coverage-trace-compares";

#[derive(Args)]
pub struct Arguments {
    /// Run only these targets; all by default
    targets: Vec<String>,
    /// Time for each target
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
}

pub fn nightly(sh: &Shell, budget: &mut Budget) -> Result<()> {
    fuzz(sh, budget, Vec::new(), None)
}

pub fn run(sh: &Shell, arguments: &Arguments) -> Result<()> {
    fuzz(sh, &mut Budget::new(Duration::MAX, false), arguments.targets.clone(), Some(arguments.seconds))
}

/// Without `seconds`, each target gets its share of the budget.
fn fuzz(sh: &Shell, budget: &mut Budget, mut targets: Vec<String>, seconds: Option<u64>) -> Result<()> {
    let build = target_dir(sh).join("fuzz");
    let _directory = sh.push_dir("tools/checks/fuzz");
    cmd!(sh, "cargo build --release --locked --features libfuzzer --bin guided --target-dir {build}")
        .env("RUSTFLAGS", RUSTFLAGS)
        .run()?;
    let fuzzer = build.join(host(sh)?).join("release/guided");
    if targets.is_empty() {
        let names = cmd!(sh, "{fuzzer}").env("LOCKSTEP_FUZZ_TARGET", "list").read()?;
        targets.extend(names.lines().map(str::to_owned));
    }

    sh.create_dir("artifacts")?;
    budget.run_units("targets", &targets, |target, share| {
        // To libFuzzer, 0 means no limit.
        let seconds = seconds.unwrap_or(share.as_secs().max(1)).to_string();
        let corpus = sh.create_dir(format!("corpus/{target}"))?;
        let output = cmd!(sh, "{fuzzer} {corpus} -max_total_time={seconds} -artifact_prefix=artifacts/{target}-")
            .args(["-max_len=4096", "-timeout=20", "-rss_limit_mb=2048"])
            .args(["-verbosity=0", "-print_final_stats=1"])
            .env("LOCKSTEP_FUZZ_TARGET", target)
            .env("LOCKSTEP_FUZZ_SEEDS", &corpus)
            .ignore_status()
            .output()?;
        let log = String::from_utf8_lossy(&output.stderr);
        let inputs = log.lines().find_map(|line| line.strip_prefix("stat::number_of_executed_units:"));
        let inputs = inputs.filter(|_| output.status.success());
        let inputs = inputs.with_context(|| format!("the input is in tools/checks/fuzz/artifacts:\n{log}"))?;
        println!("PASS {target}: {} inputs in {seconds} s", inputs.trim());
        Ok(())
    })
}
