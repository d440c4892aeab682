//! A record whose application aborts the process, on a single node and in a cluster.

use crate::cluster::Cluster;
use crate::support::admin::{good, json};
use crate::support::cluster::CLUSTER;
use crate::support::fixture::{Fixture, assert_exit, plan, stop_cleanly};
use crate::support::guides::run_page;
use crate::support::process::run;
use crate::support::raw::{Raw, Witness, bid};
use crate::support::restart::Binaries;
use crate::support::wait::{TIMEOUT, wait_for, wait_until};
use crate::venue::VenueDir;
use lockstep_venue_runner::process::{Ended, VenueProcess};
use serde_json::Value;
use std::path::PathBuf;

const PAGE: &str = "A record stops every node";

/// An order that aborts a debug build in which the fault `poison` is armed.
fn poison(user_ref: u32) -> Vec<u8> {
    let mut message = bid(user_ref);
    // The bytes of the client order id.
    message[31..45].copy_from_slice(b"poison-planted");
    message
}

fn skip(directory: &VenueDir, record: u64) -> std::process::Output {
    let record = record.to_string();
    let config = directory.config();
    let config = config.to_str().expect("UTF-8");
    run(&["cluster", "skip", &record, "--yes", "--config", config])
}

fn assert_refused(directory: &VenueDir, record: u64, why: &str) {
    let output = skip(directory, record);
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{error}");
    assert!(error.contains(why), "{error} should contain {why:?}");
}

fn named(ended: &Ended) -> u64 {
    let (_, rest) = ended.log.split_once("panicked while applying record ").expect("a record is named");
    let digits = rest.split(|letter: char| !letter.is_ascii_digit()).next();
    digits.and_then(|text| text.parse().ok()).expect("a number")
}

/// Regression: any client could abort every node of a plain `cargo build` with this order.
#[test]
fn the_poison_order_is_ordinary_unless_a_test_has_armed_the_fault() {
    let (fixture, venue) = Fixture::serving(plan());
    let mut client = Raw::logged_in(venue.address, &fixture.directory, 1, 1);
    client.message(&poison(1));
    client.receive_for(b'A', 1);
    stop_cleanly(venue);
}

/// Regression: an order triggered an assertion, and every restart aborted at the same order. The venue
/// was down until a new binary was built.
#[test]
fn single_node_skips_poison_record() {
    let binaries = Binaries::new();
    let Some(faulty) = binaries.faulty_release("poison").map(PathBuf::from) else { return };
    let fixture = Fixture::formatted(plan());
    let directory = &fixture.directory;
    let start = || directory.start(&faulty).expect("the venue listens");
    let venue = start();
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    client.message(&bid(1));
    client.receive_for(b'A', 1);
    client.message(&poison(2));
    let ended = venue.ended(TIMEOUT).expect("an exit");
    assert_eq!(ended.code(), None, "an abort: {}", ended.log);
    let record = named(&ended);

    // Each start reports the record and changes nothing.
    for _ in 0..2 {
        let names = [&*format!("record {record} (enter_order of session 1)"), "lockstep cluster skip"];
        assert_exit(&fixture.serve_until_exit_with(&faulty), 30, &names);
    }
    assert_refused(directory, record - 1, "is not the one that aborted the last run");
    assert_refused(directory, record + 999, "the log has no record");
    run_page(PAGE, &directory.path);
    assert_refused(directory, record, "was applied");

    let venue = start();
    let mut witness = Witness::new(venue.address, directory);
    witness.is_served();
    let session = json(directory, &["show", "session", "T1"]);
    assert_eq!(session["session"]["entry"], "disabled");
    assert_refused(directory, record, "was applied");
    assert_refused(directory, record + 9_999, "never committed");
    good(directory, &["enable", "--session", "T1"]);
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    client.receive_for(b'J', 2);
    client.message(&bid(3));
    client.receive_for(b'A', 3);
    let state = stop_cleanly(venue).state().expect("a state");

    // Every later replay skips the record, and the log names the operator who decided it.
    let data = directory.data();
    let data = data.to_str().expect("UTF-8");
    let replayed = run(&["journal", "replay", data, "--json"]);
    let replayed: Value = serde_json::from_slice(&replayed.stdout).expect("JSON");
    assert_eq!(replayed["state_hash"].as_str(), Some(state.0.as_str()));
    let output = run(&["journal", "inspect", data, "--show=records", "--kind", "skip_record"]);
    let records = String::from_utf8_lossy(&output.stdout);
    assert!(records.contains("software bug"), "{records}");
    assert_eq!(records.matches("software bug").count(), 1, "{records}");
    let venue = start();
    stop_cleanly(venue);
    let output = run(&["journal", "inspect", data, "--show=records", "--kind", "skip_record"]);
    assert_eq!(output.stdout, records.as_bytes(), "it is logged once");
}

fn status(directory: &VenueDir) -> Value {
    let config = directory.config();
    let config = config.to_str().expect("UTF-8");
    let output = run(&["cluster", "status", "--json", "--config", config]);
    serde_json::from_slice(&output.stdout).unwrap_or_default()
}

/// Restarts the nodes that have exited, as a supervisor would.
fn supervise(cluster: &mut Cluster) {
    for at in 0..cluster.nodes.len() {
        let process = cluster.nodes[at].process.as_mut();
        let runs = process.is_some_and(|process| VenueProcess::is_running(process).expect("a child"));
        if !runs {
            cluster.nodes[at].process = None;
            // It may exit again before it listens.
            let _ = cluster.start(at);
        }
    }
}

/// In a cluster, the record aborts one node after another, and then all of them wait for an
/// operator.
#[test]
fn cluster_skips_poison_record() {
    let binaries = Binaries::new();
    let Some(faulty) = binaries.faulty_release("poison").map(PathBuf::from) else { return };
    let temporary = tempfile::tempdir().expect("temporary directory");
    let cluster = Cluster::create(&faulty, temporary.path(), 3, &plan(), CLUSTER);
    let mut cluster = cluster.expect("three nodes");
    (0..3).for_each(|at| cluster.start(at).expect("a node listens"));
    let leader = |cluster: &Cluster| {
        let leader_id = status(&cluster.nodes[0].directory)["leader"].as_u64();
        leader_id.map(|node| node as usize - 1)
    };
    let serves = |cluster: &Cluster, at: usize| {
        let config = cluster.nodes[at].directory.config();
        let config = config.to_str().expect("UTF-8");
        // Only a serving leader accepts commands.
        run(&["admin", "--config", config, "resume", "--all"]).status.success()
    };
    // The restarts may still cause an election, so a second query could find no leader.
    let await_leader = |cluster: &Cluster, must_serve: bool| {
        wait_for("a leader", || leader(cluster).filter(|&at| !must_serve || serves(cluster, at)))
    };
    let first = await_leader(&cluster, true);
    let directory = cluster.nodes[first].directory.clone();
    let mut client = Raw::logged_in(cluster.nodes[first].clients, &directory, 1, 1);
    client.message(&poison(1));
    client.receive_until_closed();

    let waits = |cluster: &Cluster, at: usize| {
        let view = status(&cluster.nodes[at].directory);
        let own = view["members"].as_array().and_then(|all| all.get(at)).cloned();
        own.is_some_and(|member| member["problems"].to_string().contains("holds at poison record"))
    };
    wait_until("all nodes wait", || {
        supervise(&mut cluster);
        (0..3).all(|at| waits(&cluster, at))
    });
    let at = await_leader(&cluster, false);
    assert!(!serves(&cluster, at));
    // Regression: it waited for half an hour for a record that no node could apply.
    let config = cluster.nodes[at].directory.config();
    let refused = run(&["rollback", &binaries.good_release(), "--config", config.to_str().expect("UTF-8")]);
    let error = String::from_utf8_lossy(&refused.stderr);
    assert!(error.contains("holds at poison record") && error.contains("poison-record.md"), "{refused:?}");
    run_page(PAGE, &cluster.nodes[at].directory.path);
    let at = await_leader(&cluster, true);
    Witness::new(cluster.nodes[at].clients, &directory).is_served();
    cluster.await_converged(TIMEOUT).expect("equal states");
}
