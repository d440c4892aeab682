//! Searches for a shorter run with fewer faults that violates the same invariant.
//!
//! Each attempt runs in its own process, because a run may abort.

use crate::invariant::Invariant;
use crate::plan::fault::FaultKind;
use crate::plan::run::{Run, Seed};
use std::io::{self, Write};
use std::process::Command;

/// A run with less simulated time than this is not shortened further.
const TICKS_FEW: u64 = 500;

fn breaks(run: &Run, invariant: Invariant, command_line: &[String]) -> io::Result<bool> {
    let output = Command::new(&command_line[0]).args(&command_line[1..]).args(run.arguments()).output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    // The command may have continued with other seeds, until the scenario's fault fired.
    let seed = Seed(run.seed);
    let invariant = invariant.name();
    Ok(text.contains(&format!("seed {seed} violated an invariant: {invariant}\n")))
}

pub fn shrink(run: Run, invariant: Invariant, command_line: &[String], out: &mut dyn Write) -> io::Result<()> {
    writeln!(out, "Searching for a shorter run …")?;
    let mut tries = 0;
    let run = search(run, &mut |shorter| {
        tries += 1;
        breaks(shorter, invariant, command_line)
    })?;
    let left = run.scenario.choose(run.seed, &run.without);
    let left: Vec<_> = left.into_iter().map(FaultKind::name).collect();
    writeln!(out, "After {tries} tries, the same violation with {}: {}", left.join(", "), run.command())
}

/// Shortens the run before it disables faults: with fewer faults, the violation may come much
/// later.
fn search(mut run: Run, breaks: &mut impl FnMut(&Run) -> io::Result<bool>) -> io::Result<Run> {
    shorten(&mut run, breaks)?;
    for kind in run.scenario.choose(run.seed, &run.without) {
        let mut fewer = run.clone();
        fewer.without.push(kind);
        if breaks(&fewer)? {
            run = fewer;
        }
    }
    shorten(&mut run, breaks)?;
    Ok(run)
}

fn shorten(run: &mut Run, breaks: &mut impl FnMut(&Run) -> io::Result<bool>) -> io::Result<()> {
    let mut step = run.ticks / 2;
    while step >= TICKS_FEW / 2 {
        let shorter = Run { ticks: run.ticks - step, ..run.clone() };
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
    use crate::plan::scenario::Scenario;

    /// Regression: a message that was corrupted after 26 s was sent to a client. Without kills,
    /// this happened after 52 s. The search disabled the kills first, so the "shorter" run was
    /// twice as long.
    #[test]
    fn disabling_faults_never_lengthens_the_run() {
        let run = Run { seed: 8, ticks: 60_000, scenario: Scenario::named("absences").unwrap(), without: Vec::new() };
        let mut breaks = |run: &Run| {
            let has = |kind| !run.without.contains(&kind);
            let needed = if has(FaultKind::Kill) { 26_000 } else { 52_000 };
            Ok(has(FaultKind::DamagedStreams) && run.ticks >= needed)
        };
        let run = search(run, &mut breaks).unwrap();
        assert!((26_000..26_500).contains(&run.ticks), "{run:?}");
        assert_eq!(run.without, [FaultKind::Clients, FaultKind::Operator]);
    }
}
