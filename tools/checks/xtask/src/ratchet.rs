//! The instruction ratchet: counts instructions per operation, which do not depend on the load of the machine.
//!
//! Each of [`BENCHES`] runs under callgrind with one round and with three. The difference is the cost of two rounds
//! without the preparation. Counts of different compilers cannot be compared, so a record of another compiler fails the
//! check.

mod path;

use crate::cargo::{dev_binary, release_binary, target_dir};
use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use xshell::{Shell, cmd};

const RECORD: &str = "bench/ratchet.txt";
const RECORD_TOLERANCE_PERCENT: f64 = 3.0;
const REVISION_TOLERANCE_PERCENT: f64 = 0.3;
/// A larger gain must be recorded: it may also mean that a function that should be counted was renamed or inlined.
const GAIN_PERCENT_MAX: f64 = 10.0;

struct Bench {
    /// Builds the binary that has the bench.
    binary: fn(&Shell) -> Result<PathBuf>,
    /// The subcommand of `bench`.
    name: &'static str,
    /// The option that sets the operations per round, and its value.
    size: (&'static str, u32),
    options: &'static [&'static str],
    /// Count only inside these functions; everywhere if empty. This leaves out reports that search a histogram of
    /// times, and so execute more instructions on a busy machine.
    functions: &'static [&'static str],
}

const BENCHES: &[Bench] = &[
    Bench { binary: dev_binary, name: "codec", size: ("--operations", 20_000), options: &[], functions: &[] },
    Bench {
        binary: dev_binary,
        name: "book",
        size: ("--operations", 100_000),
        options: &["--no-shapes"],
        functions: &["lockstep_dev::book::throughput*", "lockstep_dev::book::latency*"],
    },
    Bench {
        binary: dev_binary,
        name: "engine",
        size: ("--commands", 50_000),
        options: &["--protections"],
        functions: &["lockstep_dev::engine::timed*"],
    },
];

/// The cost of a record in both recoveries of a round, with their sinks. Every recovery initialises its tables, so this
/// bench runs with more records instead of more rounds.
const REPLAY: Bench = Bench {
    binary: release_binary,
    name: "replay",
    size: ("--records", 50_000),
    options: &[],
    functions: &["<lockstep_storage::replay::Replayer>::apply"],
};

/// Instructions per operation, by the name of the bench.
type Counts = BTreeMap<String, f64>;

#[derive(Args, Default)]
pub struct Arguments {
    /// Record the counts in bench/ratchet.txt, after a change that is worth them
    #[arg(long)]
    write: bool,
    /// Compare with a build of this revision by the same compiler, instead of with the record
    #[arg(long, value_name = "REVISION", conflicts_with = "write")]
    against: Option<String>,
}

pub fn ci(sh: &Shell) -> Result<()> {
    run(sh, &Arguments::default())
}

pub fn run(sh: &Shell, arguments: &Arguments) -> Result<()> {
    let compiler = cmd!(sh, "rustc --version").read()?;
    let counts = measure(sh)?;
    if arguments.write {
        sh.write_file(RECORD, format_record(&compiler, &counts))?;
    }
    if let Some(revision) = &arguments.against {
        let baseline = measure_revision(sh, revision)?;
        return compare(&baseline, &counts, REVISION_TOLERANCE_PERCENT);
    }
    let baseline = parse_record(&sh.read_file(RECORD)?, &compiler)?;
    compare(&baseline, &counts, RECORD_TOLERANCE_PERCENT)
}

fn measure(sh: &Shell) -> Result<Counts> {
    let mut counts = Counts::new();
    for bench in BENCHES {
        counts.insert(bench.name.to_owned(), per_operation(sh, bench, 3, bench.size.1)?);
    }
    counts.insert(REPLAY.name.to_owned(), per_operation(sh, &REPLAY, 1, 3 * REPLAY.size.1)?);
    counts.extend(path::measure(sh)?);
    Ok(counts)
}

/// The cost of each operation that a longer run adds to one round of the bench's own size.
fn per_operation(sh: &Shell, bench: &Bench, rounds: u32, size: u32) -> Result<f64> {
    let binary = (bench.binary)(sh)?;
    let added = instructions(sh, &binary, bench, rounds, size)? - instructions(sh, &binary, bench, 1, bench.size.1)?;
    ensure!(added > 0.0, "callgrind counted nothing in `bench {}`", bench.name);
    Ok(added / f64::from(rounds * size - bench.size.1))
}

fn instructions(sh: &Shell, binary: &Path, bench: &Bench, rounds: u32, size: u32) -> Result<f64> {
    let output = cmd!(sh, "valgrind --tool=callgrind --callgrind-out-file=/dev/null")
        .args(bench.functions.iter().map(|name| format!("--toggle-collect={name}")))
        .arg(binary)
        .args(["bench", bench.name, "--rounds", &rounds.to_string()])
        .args([bench.size.0, &size.to_string()])
        .args(bench.options)
        .ignore_status()
        .output()?;
    let log = String::from_utf8_lossy(&output.stderr);
    match log.lines().find_map(|line| line.split_once("Collected : ")) {
        Some((_, count)) if output.status.success() => Ok(count.trim().parse()?),
        _ => bail!("`bench {}` failed under callgrind:\n{log}", bench.name),
    }
}

/// All revisions are built in one worktree, so that their dependencies are compiled once.
fn measure_revision(sh: &Shell, revision: &str) -> Result<Counts> {
    let commit = cmd!(sh, "git rev-parse --verify {revision}").read()?;
    let tree = target_dir(sh).join("ratchet");
    if !tree.exists() {
        cmd!(sh, "git worktree add --force --detach {tree}").run()?;
    }
    let _directory = sh.push_dir(&tree);
    let _target = sh.push_env("CARGO_TARGET_DIR", "target");
    cmd!(sh, "git checkout --force --detach {commit}").run()?;
    measure(sh)
}

fn compare(baseline: &Counts, counts: &Counts, tolerance_percent: f64) -> Result<()> {
    let mut worse = Vec::new();
    for (name, now) in counts {
        let before = baseline.get(name);
        let before =
            before.with_context(|| format!("`{name}` is not in {RECORD}: run `cargo xtask ratchet --write`"))?;
        let change_percent = (now / before - 1.0) * 100.0;
        println!("{name:<13} {now:>9.2} instructions per operation, {change_percent:+.2} % against {before:.2}");
        if change_percent > tolerance_percent {
            worse.push(name.as_str());
        } else if change_percent < -GAIN_PERCENT_MAX {
            bail!(
                "{name} fell by more than {GAIN_PERCENT_MAX} %; if callgrind still counts all of the bench, run `cargo xtask ratchet --write`"
            );
        }
    }
    ensure!(
        worse.is_empty(),
        "{} rose by more than {tolerance_percent} %; if the change is worth it, run `cargo xtask ratchet --write`",
        worse.join(", ")
    );
    Ok(())
}

fn format_record(compiler: &str, counts: &Counts) -> String {
    let lines = counts.iter().map(|(name, count)| format!("{name} {count:.2}\n"));
    format!(
        "# Instructions per operation of the release binary. Written by `cargo xtask ratchet --write`.\ncompiler {compiler}\n{}",
        lines.collect::<String>()
    )
}

fn parse_record(text: &str, compiler: &str) -> Result<Counts> {
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let mut entries: BTreeMap<_, _> = lines.filter_map(|line| line.split_once(' ')).collect();
    let recorded = entries.remove("compiler").unwrap_or("an unknown compiler");
    ensure!(
        recorded == compiler,
        "{RECORD} was recorded with {recorded}, but this is {compiler}. Check your change with \
         `cargo xtask ratchet --against main`; to move the project to this compiler, run `cargo xtask ratchet --write`"
    );
    let parse = |(name, count): (&str, &str)| Ok((name.to_owned(), count.parse()?));
    entries.into_iter().map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(name: &str, count: f64) -> Counts {
        Counts::from([(name.to_owned(), count)])
    }

    /// With any compiler but the recorded one, the ratchet printed its counts and passed.
    #[test]
    fn a_record_of_another_compiler_fails() {
        let record = format_record("rustc 1.95.0", &counts("book", 411.5));
        assert_eq!(parse_record(&record, "rustc 1.95.0").unwrap(), counts("book", 411.5));
        let error = parse_record(&record, "rustc 1.96.0").unwrap_err().to_string();
        assert!(error.contains("1.95.0") && error.contains("1.96.0"), "{error}");
    }

    #[test]
    fn a_higher_much_lower_or_unrecorded_count_fails() {
        let baseline = counts("book", 100.0);
        assert!(compare(&baseline, &counts("book", 102.9), 3.0).is_ok());
        assert!(compare(&baseline, &counts("book", 103.1), 3.0).is_err());
        assert!(compare(&baseline, &counts("book", 50.0), 3.0).is_err());
        assert!(compare(&baseline, &counts("engine", 1.0), 3.0).is_err());
    }
}
