//! Searches for a shorter run that breaks the same rule, with less time and less trouble.
//!
//! Each attempt is a process of its own, because a run may end its process.

use crate::cli::{Seed, command};
use crate::rule::Rule;
use crate::run::Run;
use crate::scenario::Trouble;
use crate::trouble;
use std::io::{self, Write};
use std::process::Command;

/// A run with less simulated time than this is not shortened further.
const TICKS_FEW: u64 = 500;

/// The command line of a run.
pub fn arguments(run: &Run) -> Vec<String> {
    let mut arguments = vec![
        "--seed".to_owned(),
        Seed(run.seed).to_string(),
        "--scenario".to_owned(),
        run.scenario.name.to_owned(),
        "--duration".to_owned(),
        format!("{}ms", run.ticks),
    ];
    for trouble in &run.without {
        arguments.extend(["--disable".to_owned(), trouble.name().to_owned()]);
    }
    arguments
}

fn breaks(run: &Run, rule: Rule, program: &[String]) -> io::Result<bool> {
    let output = Command::new(&program[0])
        .args(&program[1..])
        .args(arguments(run))
        .output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    // The command may have continued with other seeds, until the scenario's fault fired.
    let (seed, rule) = (Seed(run.seed), rule.name());
    Ok(text.contains(&format!("seed {seed} broke a rule: {rule}\n")))
}

pub fn shrink(run: Run, rule: Rule, program: &[String], out: &mut dyn Write) -> io::Result<()> {
    writeln!(out, "Looking for a shorter run …")?;
    let mut tries = 0;
    let run = search(run, &mut |shorter| {
        tries += 1;
        breaks(shorter, rule, program)
    })?;
    let left = trouble::choose(run.seed, run.scenario, &run.without);
    let left: Vec<_> = left.into_iter().map(Trouble::name).collect();
    writeln!(
        out,
        "After {tries} tries, the same rule with {}: {}",
        left.join(", "),
        command(&run)
    )
}

/// Shortens the time before it leaves out trouble: with less trouble, the rule may break only much later.
fn search(mut run: Run, breaks: &mut impl FnMut(&Run) -> io::Result<bool>) -> io::Result<Run> {
    shorten(&mut run, breaks)?;
    for trouble in trouble::choose(run.seed, run.scenario, &run.without) {
        let mut calmer = run.clone();
        calmer.without.push(trouble);
        if breaks(&calmer)? {
            run = calmer;
        }
    }
    shorten(&mut run, breaks)?;
    Ok(run)
}

fn shorten(run: &mut Run, breaks: &mut impl FnMut(&Run) -> io::Result<bool>) -> io::Result<()> {
    let mut step = run.ticks / 2;
    while step >= TICKS_FEW / 2 {
        let shorter = Run {
            ticks: run.ticks - step,
            ..run.clone()
        };
        if shorter.ticks >= TICKS_FEW && breaks(&shorter)? {
            *run = shorter;
        } else {
            step /= 2;
        }
        step = step.min(run.ticks / 2);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::Scenario;

    /// Story: a message that was damaged after 26 s was sent to a client. Without kills, this happened after 52 s. The
    /// search left out the kills first, so the "shorter" run was twice as long.
    #[test]
    fn less_trouble_never_makes_the_run_longer() {
        let run = Run {
            seed: 8,
            ticks: 60_000,
            scenario: Scenario::named("absences").unwrap(),
            without: Vec::new(),
        };
        let mut breaks = |run: &Run| {
            let has = |trouble| !run.without.contains(&trouble);
            let needed = if has(Trouble::Kill) { 26_000 } else { 52_000 };
            Ok(has(Trouble::DamagedStreams) && run.ticks >= needed)
        };
        let run = search(run, &mut breaks).unwrap();
        assert!((26_000..26_500).contains(&run.ticks), "{run:?}");
        assert_eq!(run.without, [Trouble::Members, Trouble::Operator]);
    }
}
