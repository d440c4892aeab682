//! Smoke tests for the benches that run whole nodes. The workloads are too small for meaningful
//! results.

use crate::support::process::binary;
use crate::support::wait::wait_until;
use clap::Parser;
use lockstep_bench::runner::Verdict;
use lockstep_venue_runner::child::WithDeadline;
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::{Value, json};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;

/// Returns the report. The bench may fail only because no figure of so short a run is valid.
fn bench(arguments: &[&str]) -> Value {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let mut command = Command::new(binary());
    command.arg("bench").args(arguments).arg("--json");
    command.arg("--dir").arg(temporary.path().join("bench"));
    let output = command.output_in_time().expect("the bench ends");
    let report = serde_json::from_slice::<Value>(&output.stdout);
    let report = report.unwrap_or_else(|error| panic!("{error}: {output:?}"));
    let code = i32::from(report["invalid_reasons"] == json!(["no figure is valid"]));
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    assert!(report["setting"]["changes"].is_array(), "{report}");
    report
}

/// Like [`bench`], for `lockstep-dev`. It runs in this process, because Cargo builds only this package's binaries for a
/// test.
fn dev_bench(arguments: &[&str]) -> Value {
    const DEADLINE: Duration = Duration::from_secs(600);
    let temporary = tempfile::tempdir().expect("temporary directory");
    let dir = temporary.path().join("bench");
    let more = ["--json", "--dir", dir.to_str().expect("UTF-8"), "--binary", binary().to_str().expect("UTF-8")];
    let line = [&["lockstep-dev"][..], arguments, &more].concat();
    let arguments = lockstep_dev::Arguments::try_parse_from(line).expect("valid arguments");
    let (sender, outcome) = mpsc::channel();
    std::thread::spawn(move || {
        let mut stdout = Vec::new();
        // The receiver is gone after the deadline.
        let _ = sender.send((lockstep_dev::run(&arguments, &mut stdout), stdout));
    });
    let (verdict, stdout) = outcome.recv_timeout(DEADLINE).expect("the bench ends");
    let verdict = verdict.expect("the bench runs");
    let report: Value = serde_json::from_slice(&stdout).expect("one JSON object");
    let is_too_short = report["invalid_reasons"] == json!(["every catch-up ended before the load: increase --records"]);
    assert_eq!(verdict == Verdict::Invalid, is_too_short, "{report}");
    assert!(report["setting"]["changes"].is_array(), "{report}");
    report
}

#[test]
#[ignore = "starts full-size nodes; `cargo xtask ci demos` runs it with the release binary"]
fn catch_up_bench_runs() {
    let few = ["--records", "5000", "--rounds", "1"];
    // Regression: with `--cores` no node started, because each of its threads had the same core.
    let light = ["--rate", "100", "--duration", "100ms", "--cores", "0", "0"];
    let report = dev_bench(&[&["catch-up"][..], &few, &light].concat());
    let round = &report["rounds"][0];
    assert!(round["records"].as_u64() >= Some(4_000), "{report}");
    assert!(round["before_p99_ns"].as_u64() > Some(0), "{report}");
    assert_eq!(report["verdict"] == "invalid", round["covers_load"] == false, "{report}");
}

/// The slow disk needs root, and a client that never reads takes seconds to fill its socket. The nightly task runs
/// them.
#[test]
#[ignore = "starts full-size nodes; `cargo xtask ci demos` runs it with the release binary"]
fn neighbours_bench_runs() {
    let cases = ["from 200", "gateway", "pegged", "GLIMPSE", "replays"];
    let report =
        dev_bench(&[&["neighbours", "--shrink", "20", "--rounds", "1", "--duration", "100ms"][..], &cases].concat());
    let rows = report["rows"].as_array().expect("rows");
    assert_eq!(rows.len(), cases.len(), "{report}");
    assert!(rows.iter().all(|row| row["market_data"]["p50_ns"].as_u64() > Some(0)), "{report}");
}

#[test]
#[ignore = "starts full-size nodes; `cargo xtask ci demos` runs it with the release binary"]
fn start_bench_runs() {
    let report = dev_bench(&["start", "--live-orders", "100", "--rounds", "1"]);
    assert!(report["ratio"].as_f64() > Some(0.0), "{report}");
}

#[test]
#[ignore = "starts full-size nodes; `cargo xtask ci demos` runs it with the release binary"]
fn fix_bench_runs() {
    let report = dev_bench(&["fix", "--orders", "200", "--rounds", "1", "--samples", "10"]);
    assert!(report["ratio"].as_f64() > Some(0.0), "{report}");
    assert_eq!(report["orders"], 200, "{report}");
}

#[test]
#[ignore = "starts full-size nodes; `cargo xtask ci demos` runs it with the release binary"]
fn restore_bench_runs() {
    let report = dev_bench(&["restore", "--records", "5000", "--live-orders", "100"]);
    assert!(report["records"].as_u64() >= Some(5_000), "{report}");
    assert!(report["start_ms"].as_u64() > Some(0), "{report}");
}

#[test]
#[ignore = "starts full-size nodes; `cargo xtask ci demos` runs it with the release binary"]
fn failover_bench_keeps_the_clients_of_a_gateway_connected() {
    for (event, figure) in [("kill", "first"), ("upgrade", "slowest_response")] {
        let report = bench(&["failover", "--gateway", "--rounds", "1", "--event", event]);
        assert!(report[figure]["p50"].as_u64() > Some(0), "{report}");
        assert_eq!(report["disconnects"], 0, "{report}");
    }
}

/// Regression: the bench waited a minute for the nodes that Ctrl-C had stopped, and then blamed them.
#[test]
#[ignore = "starts full-size nodes; `cargo xtask ci demos` runs it with the release binary"]
fn failover_bench_ends_cleanly_when_interrupted() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let dir = temporary.path().join("bench");
    let arguments = ["bench", "failover", "--event", "upgrade", "--rounds", "10000", "--dir"];
    let mut bench = Command::new(binary()).args(arguments).arg(&dir).process_group(0).start().expect("the binary runs");
    let log = dir.join("gateway-1/gateway.log");
    wait_until("a client trades", || std::fs::read_to_string(&log).is_ok_and(|log| log.contains("logged in")));
    // A terminal signals the whole group, which has the nodes too.
    let group = Pid::from_raw(bench.id().cast_signed()).expect("a process id");
    kill_process_group(group, Signal::INT).expect("signal");
    let output = bench.finish().expect("an exit");
    assert!(String::from_utf8_lossy(&output.stderr).contains("interrupted") && !dir.exists(), "{output:?}");
}

#[test]
#[ignore = "starts full-size nodes; `cargo xtask ci demos` runs it with the release binary"]
fn replicated_bench_measures_both_paths_and_their_stages() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let html = temporary.path().join("report.html");
    let one = ["replicated", "--small", "--policy", "replicated", "--path", "direct,gateway", "--rate", "200"];
    let report = bench(&[&one[..], &SHORT, &["--html", html.to_str().expect("UTF-8")]].concat());
    for path in ["direct", "gateway"] {
        let case = &report["cases"][format!("replicated, {path}, 200/s")];
        // Responses count when they arrive, so the rates of so short a run depend on the host.
        assert!(case["venue_per_s"].is_u64() && case["baseline_per_s"].is_u64(), "{report}");
        assert_eq!(case["faults"], json!([]), "{report}");
        assert!(case["percentiles"]["p50"]["stages_ns"]["commit"].as_u64() > Some(0), "{report}");
        assert_eq!(case["percentiles"]["p99.9"]["validity"], "too_few_samples", "{report}");
    }
    assert_eq!(std::fs::read_to_string(html).expect("the page").matches("<svg ").count(), 2);
}

#[test]
#[ignore = "starts full-size nodes; `cargo xtask ci demos` runs it with the release binary"]
fn replicated_bench_counts_per_request_in_each_state_of_the_feed() {
    let one = ["replicated", "--small", "--policy", "replicated", "--path", "direct", "--rate", "one"];
    let report = bench(&[&one[..], &SHORT, &["--feed", "idle,subscribed,off"]].concat());
    for feed in ["", ", subscribed", ", no feed"] {
        let counts = &report["cases"][format!("replicated, direct, one at a time{feed}")]["counts"];
        assert!(counts["context_switches"]["per_request"].as_f64() > Some(0.0), "{report}");
        // The client and one follower each need two segments, and the leader must send to both.
        for (count, least) in [(&counts["segments"], 4.0), (&counts["system_calls"], 1.0)] {
            assert!(count["per_request"].as_f64() >= Some(least) || count["not_available"].is_string(), "{report}");
        }
    }
    assert!(report["empty_leader_mb"]["replicated-no-feed"].as_u64() > Some(0), "{report}");
}

const SHORT: [&str; 4] = ["--duration", "200ms", "--rounds", "1"];

#[test]
#[ignore = "slow under valgrind; `cargo xtask nightly soak` runs it"]
fn feed_bench_counts_instructions() {
    let report = dev_bench(&[&["feed", "instructions"][..], &SHORT].concat());
    for feed in ["feed_off", "feed_on"] {
        assert!(report["windows"][0][feed][0].as_u64() > Some(1_000), "{report}");
    }
}

#[test]
#[ignore = "starts full-size nodes; `cargo xtask ci demos` runs it with the release binary"]
fn feed_bench_measures_the_publisher() {
    let report = dev_bench(&[&["feed", "rate", "--in-flight", "64"][..], &SHORT].concat());
    assert!(report["runs"][0]["publisher_per_cpu_s"].as_u64() > Some(0), "{report}");
}

#[test]
#[ignore = "starts full-size nodes; `cargo xtask ci demos` runs it with the release binary"]
fn feed_bench_pairs_datagrams_with_acknowledgements() {
    let report = dev_bench(&[&["feed", "datagrams", "--rate", "200"][..], &SHORT].concat());
    for placement in 0..3 {
        assert_eq!(report["placements"][placement]["requests"], 40, "{report}");
    }
}

/// The run is invalid unless the stalled subscriber was closed.
#[test]
#[ignore = "starts full-size nodes; `cargo xtask ci demos` runs it with the release binary"]
fn feed_bench_stalls_a_subscriber_without_a_gap_for_the_others() {
    let few = ["--subscribers", "5", "--backlog-max", "64KiB"];
    let report = dev_bench(&[&["feed", "websocket", "--duration", "2s"][..], &few].concat());
    assert_eq!(report["verdict"], "ok", "{report}");
    assert_eq!(report["level2"]["count"], 4 * 100, "{report}");
    assert!(report["matches"]["count"].as_u64() > Some(0), "{report}");
}
