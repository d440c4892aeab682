//! `cargo xtask nightly`: the long checks. Each part can run alone, in about 30 minutes or less on two cores.

use crate::ci::{expected_skips, run_trials};
use crate::step::Step;
use crate::transcript::Transcript;
use crate::{fuzz, mutants, qemu, sim};
use anyhow::Result;
use xshell::{Shell, cmd};

const PARTS: &[Step] = &[
    Step {
        name: "fuzz",
        about: "every fuzz target, for a minute each",
        run: fuzz::nightly,
    },
    Step {
        name: "trials",
        about: "all trials of real clusters",
        run: |sh| run_trials(sh, &[]),
    },
    Step {
        name: "soak",
        about: "the soak test and the crash loops, for longer",
        run: soak,
    },
];

pub fn parts() -> Vec<Step> {
    [sim::NIGHTLY, mutants::NIGHTLY, qemu::NIGHTLY, PARTS].concat()
}

fn soak(sh: &Shell) -> Result<()> {
    let command = cmd!(
        sh,
        "cargo test --profile sim --locked --test soak --test crash_loops -- --show-output"
    )
    .env("LOCKSTEP_SOAK_SECONDS", "300")
    .env("LOCKSTEP_CYCLES", "100");
    Transcript::of(command)?.check_tests(&expected_skips(sh)?)
}
