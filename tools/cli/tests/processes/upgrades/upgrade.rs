//! Runs the procedure of docs/how-to/features.md on a cluster, as an operator would type it.

use crate::cluster::Cluster;
use crate::support::cluster::{CLUSTER, await_leader, leader};
use crate::support::fixture::plan;
use crate::support::process::{binary, run};
use crate::support::wait::{TIMEOUT, wait_until};
use lockstep_venue_runner::child::WithDeadline;
use serde_json::Value;
use std::process::Command;
use std::time::Duration;

const DOCUMENT: &str = include_str!("../../../../../docs/how-to/features.md");
const NODES: usize = 3;
/// The test machine has two cores for three nodes and their clients.
const RATE_PER_S: u64 = 1_000;

/// The capabilities of all nodes, as reported by node `at`.
fn members(cluster: &Cluster, at: usize) -> Vec<Value> {
    let config = cluster.nodes[at].directory.config();
    let config = config.to_str().expect("UTF-8");
    let output = run(&["feature", "nodes", "--json", "--config", config]);
    serde_json::from_slice(&output.stdout).unwrap_or_default()
}

/// Regression: one of eight servers still ran the old binary when new logic was enabled (Knight Capital,
/// 2012). A node that has never reported its capabilities blocks an activation, and the procedure
/// works as written.
#[test]
fn the_procedure_works_as_written_under_load() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let cluster = Cluster::create(binary(), temporary.path(), NODES, &plan(), CLUSTER);
    let mut cluster = cluster.expect("three nodes");
    (0..NODES).for_each(|at| cluster.start(at).expect("a node listens"));
    let mut flow = cluster.nodes[0].directory.flow(7).expect("clients");
    flow.find_leader(&cluster.addresses(), TIMEOUT).expect("a leader");
    let supports_all = |member: &Value| member["since"].is_u64() && member.get("unsupported").is_none();
    wait_until("the reports of all nodes", || {
        let members = members(&cluster, await_leader(&cluster));
        members.len() == NODES && members.iter().all(supports_all)
    });

    let blocks = DOCUMENT.split("```sh\n").skip(1);
    let blocks: Vec<_> = blocks.filter_map(|part| part.split("```").next()).collect();
    assert_eq!(blocks.len(), 2, "the change and its rollback");
    let bin = binary().parent().expect("a directory").display().to_string();
    let path = std::env::var("PATH").unwrap_or_default();
    for block in blocks {
        let load = Duration::from_millis(300);
        flow.trade(load, RATE_PER_S, &mut |_| true).expect("trading");
        let output = Command::new("bash")
            .args(["-e", "-c", block])
            .current_dir(&leader(&cluster).directory.path)
            .env("PATH", format!("{bin}:{path}"))
            .output_in_time()
            .expect("bash");
        let printed = String::from_utf8_lossy(&output.stdout);
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{printed}\n{errors}");
        flow.trade(load, RATE_PER_S, &mut |_| true).expect("trading");
    }
    flow.drain(TIMEOUT).expect("responses");
    flow.log_out(TIMEOUT).expect("logout");
    cluster.await_converged(TIMEOUT).expect("equal states");
}
