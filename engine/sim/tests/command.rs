//! The command fails unless the faults of its scenario have fired.
//!
//! These tests have a binary of their own, because the command replaces the panic hook of the process.

use clap::Parser;
use lockstep_sim::cli::{Failure, SimArguments, run};
use std::assert_matches;

#[derive(Parser)]
struct Arguments {
    #[command(flatten)]
    sim: SimArguments,
}

fn sim(line: &str) -> (Result<(), Failure>, String) {
    let arguments = Arguments::parse_from(["sim"].into_iter().chain(line.split(' ')));
    let mut out = Vec::new();
    let result = run(&arguments.sim, &[], &mut out);
    (result, String::from_utf8(out).unwrap())
}

/// Regression: CI ran `poison-sites` with a binary that has no poison records, and every run
/// passed.
#[test]
fn a_poison_scenario_aborts_a_node_or_is_refused() {
    let (result, out) = sim("--scenario poison-alone --duration 20s --report");
    if cfg!(debug_assertions) {
        result.unwrap();
        assert!(out.contains(", poison "), "{out}");
    } else {
        let refusal = result.unwrap_err().to_string();
        assert!(refusal.contains("--profile sim"), "{refusal}");
        assert_eq!(out, "");
    }
}

/// The first power cut is due after 1.1 s at the earliest, and the first kill after 0.9 s.
#[test]
fn a_fault_that_never_fires_fails_the_command_unless_it_is_left_out() {
    let (result, _) = sim("--scenario crashes --duration 1ms --disable kill");
    let failure = result.unwrap_err().to_string();
    assert!(failure.contains("never fired in 201 runs"), "{failure}");
    assert!(failure.contains("them: power-cut."), "{failure}");
    let (result, out) = sim("--scenario crashes --duration 1ms --disable kill --disable power-cut");
    result.unwrap();
    assert_eq!(out.lines().count(), 1, "{out}");
}

/// `steady` kills its node after 10 to 190 s, so few runs of 20 s have a kill.
#[test]
fn a_batch_continues_until_every_fault_has_fired() {
    let (result, out) = sim("--scenario steady --duration 20s --seeds 2 --report");
    result.unwrap();
    assert!(out.contains("not fired yet: kill;"), "{out}");
    assert!(out.ends_with("faults fired: kill 1\n"), "{out}");
}

/// Regression: a short batch failed if by chance no gateway had resumed or marked a request, instead of running more
/// seeds.
#[test]
fn a_batch_continues_until_a_gateway_has_resumed() {
    let arguments = Arguments::parse_from("sim --scenario gateways-alone --duration 1ms --seeds 2".split(' '));
    // The full buffer ends the command soon after the first two seeds.
    let mut out = [0; 512];
    let result = run(&arguments.sim, &[], &mut &mut out[..]);
    let out = String::from_utf8_lossy(&out);
    assert_matches!(result, Err(Failure::Io(_)));
    assert!(out.contains("a gateway's resume, a stale request; running more seeds"), "{out}");
}
