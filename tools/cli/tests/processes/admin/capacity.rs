//! `memory.state_bytes_max` limits the capacities: what the commands, `serve` and `doctor` report.

use crate::cluster::Cluster;
use crate::support::admin::{bad, good, json};
use crate::support::cluster::{CLUSTER, NODES, leader};
use crate::support::fixture::{Fixture, assert_exit, plan, stop_cleanly};
use crate::support::process::{binary, shell, succeed};
use crate::support::wait::wait_until;
use crate::venue::{VenueDir, VenueOptions};

fn set_memory(directory: &VenueDir, size: &str) {
    let text = std::fs::read_to_string(directory.config()).expect("the file");
    let rest = text.split("\n[memory]").next().expect("a first part");
    let text = format!("{rest}\n[memory]\nstate_bytes_max = {size:?}\n");
    std::fs::write(directory.config(), text).expect("the file");
}

#[test]
fn a_refused_raise_and_show_capacity_name_the_smallest_node() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let cluster = Cluster::create(binary(), temporary.path(), NODES, &plan(), CLUSTER);
    let mut cluster = cluster.expect("three nodes");
    set_memory(&cluster.nodes[2].directory, "64MiB");
    (0..NODES).for_each(|at| cluster.start(at).expect("a node listens"));
    wait_until("the report of node 3", || {
        json(&leader(&cluster).directory, &["show", "capacity"])["nodes"][2]["state_bytes_max"] == 64 << 20
    });
    let raise = ["--yes", "set-capacity", "--sessions-max", "70000"];
    bad(&leader(&cluster).directory, &raise, 1, "node 3: the capacities need");
    let shown = good(&leader(&cluster).directory, &["show", "capacity"]);
    assert!(shown.contains("64 MiB") && shown.contains("limits the capacities"), "{shown}");
}

/// Capacities are never lowered, so a venue that its node cannot hold must not be created.
#[test]
fn a_venue_that_is_too_large_is_not_created() {
    let fixture = Fixture::formatted(VenueOptions { open_orders_max: 1 << 20, ..plan() });
    set_memory(&fixture.directory, "64MiB");
    let names = ["[capacity]", "can hold 64 MiB", "memory.state_bytes_max"];
    assert_exit(&fixture.serve_until_exit(), 20, &names);
}

/// Regression: `doctor` looked only at the host's free memory, and passed a node that then exited with 20.
#[test]
fn doctor_fails_exactly_if_the_node_lacks_the_memory_to_start() {
    let fixture = Fixture::formatted(plan());
    let directory = &fixture.directory;
    let status = |size| {
        set_memory(directory, size);
        let report = succeed(&mut shell("lockstep doctor --json || true", &directory.path));
        let report: serde_json::Value = serde_json::from_str(&report).expect("JSON");
        let mut findings = report["findings"].as_array().expect("a list").iter();
        findings.find(|it| it["name"] == "memory for the state").expect("the check")["status"].clone()
    };
    assert_eq!([status("1MiB"), status("256MiB")], ["fail", "pass"], "by the file");

    // Only the log has the raised capacity: first as a record, and then in a snapshot.
    for step in [&["--yes", "set-capacity", "--sessions-max", "70000"][..], &["status"]] {
        let venue = fixture.start();
        good(directory, step);
        assert_eq!([status("64MiB"), status("256MiB")], ["fail", "pass"], "running");
        stop_cleanly(venue);
        assert_eq!(status("64MiB"), "fail", "stopped");
        assert_exit(&fixture.serve_until_exit(), 20, &["can hold 64 MiB"]);
        assert_eq!(status("256MiB"), "pass", "stopped");
        succeed(&mut shell("lockstep snapshot take", &directory.path));
    }
}
