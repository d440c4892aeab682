//! A record whose application aborts the process, on a single node and in a cluster.

use crate::admin::{good, json};
use crate::cluster::Cluster;
use crate::common::{
    Fixture, PATIENCE, assert_exit, binary, plan, run, run_page, stop_cleanly, wait_until,
};
use crate::raw::{Raw, Witness, bid};
use crate::venue::{Ended, VenueDir, VenueProcess};
use serde_json::Value;

const PAGE: &str = "A record stops every node";
const CLUSTER: &str = "heartbeat = \"50ms\"\nelection_timeout = \"1s\"";

/// Only debug builds have such records.
fn poison(user_ref: u32) -> Vec<u8> {
    let mut message = bid(user_ref);
    // The bytes of the client order id.
    message[31..45].copy_from_slice(b"poison-planted");
    message
}

fn skip(folder: &VenueDir, record: u64) -> std::process::Output {
    let (record, config) = (record.to_string(), folder.config());
    let config = config.to_str().expect("UTF-8");
    run(&["cluster", "skip", &record, "--yes", "--config", config])
}

fn assert_refused(folder: &VenueDir, record: u64, why: &str) {
    let output = skip(folder, record);
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{error}");
    assert!(error.contains(why), "{error} should contain {why:?}");
}

fn named(ended: &Ended) -> u64 {
    let (_, rest) = ended
        .log
        .split_once("panicked while applying record ")
        .expect("a record is named");
    let digits = rest.split(|letter: char| !letter.is_ascii_digit()).next();
    digits.and_then(|text| text.parse().ok()).expect("a number")
}

/// Story: an order triggered an assertion, and every restart aborted at the same order. The venue
/// was down until a new binary was built.
#[test]
fn single_node_skips_poison_record() {
    if !cfg!(debug_assertions) {
        println!("SKIP: only debug builds can inject a poison record");
        return;
    }
    let (fixture, venue) = Fixture::serving(plan());
    let folder = &fixture.folder;
    let mut client = Raw::logged_in(venue.address, folder, 1, 1);
    client.message(&bid(1));
    client.receive_for(b'A', 1);
    client.message(&poison(2));
    let ended = venue.ended(PATIENCE).expect("an exit");
    assert_eq!(ended.code(), None, "an abort: {}", ended.log);
    let record = named(&ended);

    // Each start reports the record and changes nothing.
    for _ in 0..2 {
        let names = [
            &*format!("record {record} (enter_order of session 1)"),
            "lockstep cluster skip",
        ];
        assert_exit(&fixture.serve_until_exit(), 30, &names);
    }
    assert_refused(
        folder,
        record - 1,
        "is not the one that aborted the last run",
    );
    assert_refused(folder, record + 999, "the log has no record");
    run_page(PAGE, &folder.path);
    assert_refused(folder, record, "was applied");

    let venue = fixture.start();
    let mut witness = Witness::new(venue.address, folder);
    witness.is_served();
    let session = json(folder, &["show", "session", "T1"]);
    assert_eq!(session["session"]["entry"], "disabled");
    assert_refused(folder, record, "was applied");
    assert_refused(folder, record + 9_999, "never committed");
    good(folder, &["enable", "--session", "T1"]);
    let mut client = Raw::logged_in(venue.address, folder, 1, 1);
    client.receive_for(b'J', 2);
    client.message(&bid(3));
    client.receive_for(b'A', 3);
    let state = stop_cleanly(venue).state().expect("a state");

    // Every later replay skips the record, and the log names the operator who decided it.
    let data = folder.data();
    let data = data.to_str().expect("UTF-8");
    let replayed = run(&["journal", "replay", data, "--json"]);
    let replayed: Value = serde_json::from_slice(&replayed.stdout).expect("JSON");
    assert_eq!(replayed["state_hash"].as_str(), Some(state.0.as_str()));
    let output = run(&[
        "journal",
        "inspect",
        data,
        "--show=records",
        "--kind",
        "skip_record",
    ]);
    let records = String::from_utf8_lossy(&output.stdout);
    assert!(records.contains("software bug"), "{records}");
    assert_eq!(records.matches("software bug").count(), 1, "{records}");
    let venue = fixture.start();
    stop_cleanly(venue);
    let output = run(&[
        "journal",
        "inspect",
        data,
        "--show=records",
        "--kind",
        "skip_record",
    ]);
    assert_eq!(output.stdout, records.as_bytes(), "it is logged once");
}

fn status(folder: &VenueDir) -> Value {
    let config = folder.config();
    let config = config.to_str().expect("UTF-8");
    let output = run(&["cluster", "status", "--json", "--config", config]);
    serde_json::from_slice(&output.stdout).unwrap_or_default()
}

/// Restarts the nodes that have exited, as a supervisor would.
fn supervise(group: &mut Cluster) {
    for at in 0..group.nodes.len() {
        let process = group.nodes[at].process.as_mut();
        let runs =
            process.is_some_and(|process| VenueProcess::is_running(process).expect("a child"));
        if !runs {
            group.nodes[at].process = None;
            // It may exit again before it listens.
            let _ = group.start(at);
        }
    }
}

/// In a cluster, the record aborts one node after another, and then all of them wait for an
/// operator.
#[test]
fn cluster_skips_poison_record() {
    if !cfg!(debug_assertions) {
        println!("SKIP: only debug builds can inject a poison record");
        return;
    }
    let temporary = tempfile::tempdir().expect("temporary directory");
    let group = Cluster::create(binary(), temporary.path(), 3, &plan(), CLUSTER);
    let mut group = group.expect("three nodes");
    (0..3).for_each(|at| group.start(at).expect("a node listens"));
    let leader = |group: &Cluster| {
        let leader_id = status(&group.nodes[0].folder)["leader"].as_u64();
        leader_id.map(|node| node as usize - 1)
    };
    let serves = |group: &Cluster, at: usize| {
        let config = group.nodes[at].folder.config();
        let config = config.to_str().expect("UTF-8");
        // Only a serving leader accepts commands.
        run(&["admin", "--config", config, "resume", "--all"])
            .status
            .success()
    };
    wait_until("a leader", || {
        leader(&group).is_some_and(|at| serves(&group, at))
    });
    let first = leader(&group).expect("a leader");
    let folder = group.nodes[first].folder.clone();
    let mut client = Raw::logged_in(group.nodes[first].clients, &folder, 1, 1);
    client.message(&poison(1));
    client.receive_until_closed();

    let waits = |group: &Cluster, at: usize| {
        let view = status(&group.nodes[at].folder);
        let own = view["members"]
            .as_array()
            .and_then(|all| all.get(at))
            .cloned();
        own.is_some_and(|member| {
            member["problems"]
                .to_string()
                .contains("holds at poison record")
        })
    };
    wait_until("all nodes wait", || {
        supervise(&mut group);
        (0..3).all(|at| waits(&group, at)) && leader(&group).is_some()
    });
    let at = leader(&group).expect("a leader");
    assert!(!serves(&group, at));
    run_page(PAGE, &group.nodes[at].folder.path);
    wait_until("a leader that serves", || {
        leader(&group).is_some_and(|at| serves(&group, at))
    });
    let at = leader(&group).expect("a leader");
    Witness::new(group.nodes[at].clients, &folder).is_served();
    group.await_converged(PATIENCE).expect("equal states");
}
