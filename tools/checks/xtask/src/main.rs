//! `cargo xtask`: the checks that every change must pass, and the longer nightly ones (docs/design/testing.md).
//!
//! Tasks install no system packages: `.ci/install` does.

mod budget;
mod cargo;
mod ci;
mod dist;
mod fuzz;
mod interop;
mod last_runs;
mod lines;
mod long_tests;
mod mutants;
mod nightly;
mod qemu;
mod ratchet;
mod rust_tests;
mod seed;
mod sim;
mod step;
mod transcript;
mod upgrade;

use anyhow::Result;
use clap::Parser;
use std::env;
use std::path::Path;
use std::process::ExitCode;
use step::Selection;
use xshell::Shell;

#[derive(Parser)]
#[command(bin_name = "cargo xtask")]
enum Task {
    /// Run the checks that every change must pass
    Ci(Selection),
    /// Run the long checks
    Nightly(nightly::Arguments),
    /// Build the Debian package and the tarball, in target/dist
    Dist(dist::Arguments),
    /// Count the instructions per operation of the release binary
    Ratchet(ratchet::Arguments),
    /// Run fuzz targets
    Fuzz(fuzz::Arguments),
    /// Check that the simulator kills the named mutants
    Mutants(mutants::Arguments),
}

fn main() -> ExitCode {
    // Without the backtrace that returning the error would print: it would displace the cause at the end of a log.
    run(Task::parse())
        .inspect_err(|error| eprintln!("error: {error:#}"))
        .map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

fn run(task: Task) -> Result<()> {
    let sh = Shell::new()?;
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(3);
    sh.change_dir(root.expect("this crate is in tools/checks/xtask"));
    sh.set_var("RUST_BACKTRACE", "1");
    // `.ci/install` links cargo-deb, cargo-deny, actionlint and docker-compose there.
    let tools = sh.current_dir().join("target/tools/bin");
    let path = sh.var_os("PATH").unwrap_or_default();
    sh.set_var("PATH", env::join_paths(env::split_paths(&path).chain([tools]))?);
    match task {
        Task::Ci(selection) => ci::run(&sh, &selection),
        Task::Nightly(arguments) => nightly::run(&sh, &arguments),
        Task::Dist(arguments) => dist::run(&sh, &arguments),
        Task::Ratchet(arguments) => ratchet::run(&sh, &arguments),
        Task::Fuzz(arguments) => fuzz::run(&sh, &arguments),
        Task::Mutants(arguments) => mutants::run(&sh, &arguments),
    }
}
