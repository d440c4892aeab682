//! Counts the instructions of `bench path` by thread, from the call stacks of one run (decision 0156).

use super::Counts;
use crate::cargo::dev_binary;
use anyhow::{Context, Result, ensure};
use xshell::{Shell, cmd};

const REQUESTS: u32 = 10_000;
const LONE_REQUESTS: u32 = 500;
/// Each row of the record, its requests, and the functions of `lockstep_dev::path` that stand for its phase, its node
/// and its thread.
const ROWS: [(&str, u32, [&str; 3]); 4] = [
    ("leader", REQUESTS, ["measure_batched", "cluster::cycle_leader", "cluster::order_thread"]),
    ("publisher", REQUESTS, ["measure_batched", "cluster::cycle_leader", "cluster::publisher_thread"]),
    ("lone-leader", LONE_REQUESTS, ["measure_lone", "cluster::cycle_leader", "cluster::order_thread"]),
    ("lone-follower", LONE_REQUESTS, ["measure_lone", "cluster::cycle_follower", "cluster::order_thread"]),
];
/// The simulated network and disk stand for the kernel, so these functions and their callees do not count.
const SIMULATED: [&str; 4] = [
    "lockstep_net::memory::",
    "lockstep_journal::storage::memory::",
    "lockstep_journal::storage::lane::",
    "lockstep_journal::storage::deferred::",
];
/// Callgrind counts `rep movsb` and `rep stosb` once for each byte. This makes glibc use its vector loops instead.
const GLIBC_TUNABLES: &str =
    "glibc.cpu.x86_rep_movsb_threshold=0x7fffffff:glibc.cpu.x86_rep_stosb_threshold=0x7fffffff";

pub fn measure(sh: &Shell) -> Result<Counts> {
    let binary = dev_binary(sh)?;
    let directory = sh.create_temp_dir()?;
    let file = directory.path().join("profile");
    cmd!(sh, "valgrind --quiet --tool=callgrind --callgrind-out-file={file}")
        .args(["--toggle-collect=lockstep_dev::path::measure_*", "--separate-callers=100", "--compress-strings=no"])
        .arg(binary)
        .args(["bench", "path", "--requests", &REQUESTS.to_string(), "--lone-requests", &LONE_REQUESTS.to_string()])
        .env("GLIBC_TUNABLES", GLIBC_TUNABLES)
        .quiet()
        .ignore_stdout()
        .run()?;
    let profile = sh.read_file(file)?;
    let mut counts = Counts::new();
    for (row, requests, functions) in ROWS {
        let functions = functions.map(|name| format!("lockstep_dev::path::{name}"));
        counts.insert(row.to_owned(), instructions_below(&functions, &profile)? / f64::from(requests));
    }
    Ok(counts)
}

/// Sums the instructions of all stacks that contain all `functions`. In the profile, a line `fn=CALLEE'CALLER'…`
/// precedes the lines `POSITION COUNT` of that stack.
fn instructions_below(functions: &[String], profile: &str) -> Result<f64> {
    let is_simulated = |frame: &str| SIMULATED.iter().any(|prefix| frame.trim_start_matches('<').starts_with(prefix));
    let mut sum = 0.0;
    let mut is_counted = false;
    let mut lines = profile.lines();
    while let Some(line) = lines.next() {
        if let Some(stack) = line.strip_prefix("fn=") {
            let has = |function: &String| stack.split('\'').any(|frame| frame == function);
            is_counted = functions.iter().all(has) && !stack.split('\'').any(is_simulated);
        } else if line.starts_with("calls=") {
            // The next line has the cost of the callee, which also appears under its own stack.
            lines.next();
        } else if is_counted && line.starts_with(|first: char| first.is_ascii_digit() || "+-*".contains(first)) {
            let (_, count) =
                line.split_once(' ').with_context(|| format!("no count in the profile's line `{line}`"))?;
            sum += count.parse::<f64>()?;
        }
    }
    ensure!(sum > 0.0, "callgrind counted nothing in {functions:?}; was one renamed or inlined?");
    Ok(sum)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_callees_once_and_omits_other_threads_and_the_simulated_kernel() {
        let profile = "fn=leader'main\n0 1\ncfn=memcpy'leader'main\ncalls=1 0\n0 30\n0 2\n\n\
                       fn=memcpy'follower'main\n0 100\n\n\
                       fn=memcpy'<lockstep_net::memory::Memory as Transport>::send'leader'main\n0 1000\n\n\
                       fn=memcpy'leader'main\n17 10\n+2 15\n* 5\n\ntotals: 1133\n";
        let below = |functions: [&str; 2]| instructions_below(&functions.map(str::to_owned), profile);
        assert_eq!(below(["main", "leader"]).unwrap(), 33.0);
        assert_eq!(below(["memcpy", "leader"]).unwrap(), 30.0);
        assert!(below(["main", "lead"]).is_err());
    }
}
