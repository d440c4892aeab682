//! Smoke tests for the benches that run whole nodes. The workloads are too small for meaningful
//! results.

use crate::common::binary;
use lockstep_testkit::child::WithDeadline;
use serde_json::Value;
use std::process::Command;

const TARGET_MISSED: i32 = 3;

/// Returns the report. A missed target is accepted, an error is not, and the exit code must agree with the report.
fn bench(arguments: &[&str]) -> Value {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let mut command = Command::new(binary());
    command.arg("bench").args(arguments).arg("--json");
    command.arg("--dir").arg(temporary.path().join("bench"));
    let output = command.output_in_time().expect("the bench ends");
    let report = serde_json::from_slice::<Value>(&output.stdout);
    let report = report.unwrap_or_else(|error| panic!("{error}: {output:?}"));
    let code = if report["verdict"] == "target_missed" {
        TARGET_MISSED
    } else {
        0
    };
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    report
}

/// Regression: this bench printed `MISSED` and exited with 0. Here it misses on every machine: a round counts only if the standby needs
/// longer than the load's 100 ms, and then so few records are far below 3 million a second.
#[test]
fn catch_up_bench_runs_and_exits_with_its_verdict() {
    let few = ["--records", "5000", "--rounds", "1"];
    // Regression: with `--cores` no node started, because each of its threads had the same core.
    let light = ["--rate", "100", "--duration", "100ms", "--cores", "0", "0"];
    let report = bench(&[&["catch-up"][..], &few, &light].concat());
    let round = &report["rounds"][0];
    assert!(round["records"].as_u64() >= Some(4_000), "{report}");
    assert!(round["before_p99_ns"].as_u64() > Some(0), "{report}");
    assert_eq!(report["verdict"], "target_missed", "{report}");
}

#[test]
fn start_bench_runs() {
    let report = bench(&["start", "--live-orders", "100", "--rounds", "1"]);
    assert!(report["ratio"].as_f64() > Some(0.0), "{report}");
}

#[test]
fn restore_bench_runs() {
    let report = bench(&["restore", "--records", "5000", "--live-orders", "100"]);
    assert!(report["records"].as_u64() >= Some(5_000), "{report}");
    assert!(report["start_ms"].as_u64() > Some(0), "{report}");
}
