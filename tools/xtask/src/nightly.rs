//! `cargo xtask nightly`: the long checks. Each part can run separately, in about 30 minutes or less on two cores.

use crate::ci::{expected_skips, interop_python, run_interop, run_trials};
use crate::step::Step;
use crate::transcript::Transcript;
use crate::{dist, fuzz, mutants, qemu, sim, upgrade};
use anyhow::Result;
use std::time::{SystemTime, UNIX_EPOCH};
use xshell::{Shell, cmd};

const PARTS: &[Step] = &[
    Step { name: "doc", about: "rustdoc, warnings denied", run: doc },
    Step { name: "fuzz", about: "every fuzz target, for a minute each", run: fuzz::nightly },
    Step { name: "trials", about: "all trials of real clusters", run: |sh| run_trials(sh, &[], fresh_seed()?) },
    Step {
        name: "operations",
        about: "real clusters whose operator commands are interrupted by random faults",
        run: operations,
    },
    Step {
        name: "gateway",
        about: "a third-party client stays on one connection to a gateway through 100 leader kills",
        run: |sh| run_interop(sh, &interop_python(sh)?, "gateway", &["100"]),
    },
    Step {
        name: "systemd",
        about: "the packaged services under a real systemd: restarts, the watchdog, upgrades, a cluster",
        run: dist::check_systemd,
    },
    Step {
        name: "upgrade",
        about: "a trading cluster is upgraded to the trial build and from each release, and back",
        run: upgrade::nightly,
    },
    Step {
        name: "differential",
        about: "the state machine against its oracle, with ten times as many commands",
        run: differential,
    },
    Step { name: "soak", about: "the soak test and the crash loops, for longer", run: soak },
    Step {
        name: "feed",
        about: "a whole recorded day through the feed, with datagram loss and a leader kill; the feed's bench under valgrind",
        run: feed,
    },
];

pub fn parts() -> Vec<Step> {
    [sim::NIGHTLY, mutants::NIGHTLY, qemu::NIGHTLY, PARTS].concat()
}

/// A seed that no earlier run had: the time in milliseconds.
pub fn fresh_seed() -> Result<u64> {
    Ok(SystemTime::now().duration_since(UNIX_EPOCH)?.as_millis() as u64)
}

fn doc(sh: &Shell) -> Result<()> {
    let command = cmd!(sh, "cargo doc --workspace --no-deps --document-private-items --locked");
    Ok(command.env("RUSTDOCFLAGS", "-D warnings").run()?)
}

fn operations(sh: &Shell) -> Result<()> {
    let names = ["operator_commands", "operator_commands_replicated"];
    (0..8).try_for_each(|_| run_trials(sh, &names, fresh_seed()?))
}

fn differential(sh: &Shell) -> Result<()> {
    let command = cmd!(sh, "cargo test --profile sim --locked --test machine -- --show-output differential::matches")
        .env("LOCKSTEP_OPERATIONS", "1000000");
    Transcript::of(command)?.check_tests(&expected_skips(sh)?)
}

fn soak(sh: &Shell) -> Result<()> {
    let command = cmd!(sh, "cargo test --profile sim --locked --test soak --test crash_loops -- --show-output")
        .env("LOCKSTEP_SOAK_SECONDS", "300")
        .env("LOCKSTEP_CYCLES", "100");
    Transcript::of(command)?.check_tests(&expected_skips(sh)?)
}

fn feed(sh: &Shell) -> Result<()> {
    let command = cmd!(
        sh,
        "cargo test --profile sim --locked --test processes -- --show-output --include-ignored feed_replay:: feed_bench_"
    )
    .env("LOCKSTEP_FEED_ROWS", "57515");
    Transcript::of(command)?.check_tests(&expected_skips(sh)?)
}
