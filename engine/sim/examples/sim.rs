//! `lockstep-dev sim` without the rest of the binary, which builds faster (`cargo xtask` uses it).

use clap::Parser;
use std::process::ExitCode;

#[derive(Parser)]
struct Arguments {
    #[command(flatten)]
    sim: lockstep_sim::cli::SimArguments,
}

fn main() -> ExitCode {
    let command_line: Vec<_> = std::env::args().take(1).collect();
    let arguments = Arguments::parse();
    match lockstep_sim::cli::run(&arguments.sim, &command_line, &mut std::io::stdout()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("sim: {failure}");
            ExitCode::FAILURE
        }
    }
}
