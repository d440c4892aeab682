//! `lockstep-dev-bench`: see docs/reference/bench.md.

use clap::Parser;
use lockstep_bench::runner;
use lockstep_dev_bench::{Arguments, run};
use lockstep_runtime::allocation::CountingAllocator;
use std::process::ExitCode;

/// `cluster` and `migration` run nodes in this process, whose tables must be in huge pages like those of a real node.
#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    match runner::execute(|stdout| run(&arguments, stdout)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(fatal) => {
            eprintln!("{fatal}");
            ExitCode::from(fatal.code as u8)
        }
    }
}
