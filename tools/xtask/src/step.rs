//! Named checks, which run together or individually.

use anyhow::{Context, Result, ensure};
use clap::Args;
use std::time::Instant;
use xshell::Shell;

/// A step of `cargo xtask ci`, or a part of `cargo xtask nightly`. It builds what it needs.
#[derive(Clone, Copy)]
pub struct Step {
    pub name: &'static str,
    /// One line for `--list`.
    pub about: &'static str,
    pub run: fn(&Shell) -> Result<()>,
}

#[derive(Args)]
pub struct Selection {
    /// Run only these; all by default
    pub names: Vec<String>,
    /// Print the names and what each one checks
    #[arg(long, conflicts_with = "names")]
    pub list: bool,
}

impl Selection {
    pub fn run(&self, sh: &Shell, steps: &[Step]) -> Result<()> {
        if self.list {
            for step in steps {
                println!("{:<18} {}", step.name, step.about);
            }
            return Ok(());
        }
        if self.names.is_empty() {
            return run_all(sh, steps);
        }
        let find = |name: &String| {
            let step = steps.iter().find(|step| step.name == name).copied();
            step.with_context(|| format!("there is no step `{name}`; --list prints the names"))
        };
        run_all(sh, &self.names.iter().map(find).collect::<Result<Vec<_>>>()?)
    }
}

/// Runs every step, also after a failure, so that one run reports all failures.
///
/// # Errors
/// Names the steps that failed.
pub fn run_all(sh: &Shell, steps: &[Step]) -> Result<()> {
    let mut failed = Vec::new();
    for step in steps {
        println!("\n==> {}: {}", step.name, step.about);
        let start = Instant::now();
        let result = (step.run)(sh);
        let seconds = start.elapsed().as_secs();
        match result {
            Ok(()) => println!("==> {} passed in {seconds} s", step.name),
            Err(error) => {
                println!("==> {} FAILED in {seconds} s: {error:#}", step.name);
                failed.push(step.name);
            }
        }
    }
    ensure!(failed.is_empty(), "failed: {}", failed.join(" "));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEPS: [Step; 3] = [
        Step { name: "dummy-1", about: "", run: |_| anyhow::bail!("on purpose, in a unit test") },
        Step { name: "dummy-2", about: "", run: |_| Ok(()) },
        Step { name: "dummy-3", about: "", run: |_| anyhow::bail!("on purpose, in a unit test") },
    ];

    fn run(names: &[&str]) -> Result<(), String> {
        let names = names.iter().map(ToString::to_string).collect();
        let result = Selection { names, list: false }.run(&Shell::new().unwrap(), &STEPS);
        result.map_err(|error| error.to_string())
    }

    #[test]
    fn every_failed_step_and_an_unknown_name_fail_the_task() {
        assert_eq!(run(&[]).unwrap_err(), "failed: dummy-1 dummy-3");
        assert_eq!(run(&["dummy-2"]), Ok(()));
        assert!(run(&["dummy-2", "fourth"]).unwrap_err().contains("`fourth`"));
    }
}
