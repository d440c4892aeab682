//! Builds the fuzz targets of `tools/fuzz` with libFuzzer, and runs them. Needs a C++ compiler.

use crate::cargo::{host, target_dir};
use anyhow::{Result, ensure};
use clap::Args;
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
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: u32,
}

pub fn nightly(sh: &Shell) -> Result<()> {
    run(sh, &Arguments { targets: Vec::new(), seconds: 60 })
}

pub fn run(sh: &Shell, arguments: &Arguments) -> Result<()> {
    let build = target_dir(sh).join("fuzz");
    let _directory = sh.push_dir("tools/fuzz");
    cmd!(sh, "cargo build --release --locked --features libfuzzer --bin guided --target-dir {build}")
        .env("RUSTFLAGS", RUSTFLAGS)
        .run()?;
    let fuzzer = build.join(host(sh)?).join("release/guided");
    let mut targets = arguments.targets.clone();
    if targets.is_empty() {
        let names = cmd!(sh, "{fuzzer}").env("LOCKSTEP_FUZZ_TARGET", "list").read()?;
        targets.extend(names.lines().map(str::to_owned));
    }
    ensure!(!targets.is_empty(), "{} lists no target", fuzzer.display());

    sh.create_dir("artifacts")?;
    let seconds = arguments.seconds.to_string();
    let mut failed = Vec::new();
    for target in targets {
        let corpus = sh.create_dir(format!("corpus/{target}"))?;
        let output = cmd!(sh, "{fuzzer} {corpus} -max_total_time={seconds} -artifact_prefix=artifacts/{target}-")
            .args(["-max_len=4096", "-timeout=20", "-rss_limit_mb=2048"])
            .args(["-verbosity=0", "-print_final_stats=1"])
            .env("LOCKSTEP_FUZZ_TARGET", &target)
            .env("LOCKSTEP_FUZZ_SEEDS", &corpus)
            .ignore_status()
            .output()?;
        let log = String::from_utf8_lossy(&output.stderr);
        let inputs = log.lines().find_map(|line| line.strip_prefix("stat::number_of_executed_units:"));
        match inputs {
            Some(inputs) if output.status.success() => {
                println!("PASS {target}: {} inputs", inputs.trim())
            }
            _ => {
                println!("FAIL {target}:\n{log}");
                failed.push(target);
            }
        }
    }
    ensure!(failed.is_empty(), "{} failed; the inputs are in tools/fuzz/artifacts", failed.join(", "));
    Ok(())
}
