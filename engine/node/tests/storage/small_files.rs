//! Damage to the files beside the log: a node rebuilds each or does without it, unless safety depends on it.

use crate::support::harness::{Cluster, Node};
use lockstep_cluster::fencing::marker;
use lockstep_config::JOURNAL_DIRECTORY;
use lockstep_journal::storage::{MemoryStorage, Storage, StorageFile, WriteMode};
use lockstep_node::pipeline::Parts;
use lockstep_runtime::fatal::Fatal;
use std::sync::Arc;
use std::time::Duration;

type Damage = fn(&mut Vec<u8>);

/// Offset 7 has the version of `streams.life`, and is part of the magic of the binary files.
const FLIPPED_BIT: Damage = |bytes| {
    bytes.resize(bytes.len().max(8), 0);
    bytes[7] ^= 1;
};
const GARBAGE: Damage = |bytes| *bytes = vec![0xA5; bytes.len().max(600)];
const EMPTY: Damage = Vec::clear;

/// Overwrites a file in place, or creates it. Returns its former content.
fn damage(disk: &MemoryStorage, path: &str, change: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let (parents, name) = path.rsplit_once('/').unwrap_or(("", path));
    let directory = parents.split_terminator('/').fold(disk.clone(), |at, name| at.open_directory(name).unwrap());
    let intact = directory.get(name).unwrap_or_default();
    let mut bytes = intact.clone();
    change(&mut bytes);
    let file = directory.open(name, WriteMode::Buffered).or_else(|_| directory.create(name, WriteMode::Buffered));
    let file = file.unwrap();
    file.set_length(bytes.len() as u64).unwrap();
    file.write_at(0, &bytes).unwrap();
    intact
}

/// The paths of all files below `directory`.
fn files(directory: &MemoryStorage) -> Vec<String> {
    let paths = |name: String| match directory.open_directory(&name) {
        Ok(inner) => files(&inner).iter().map(|path| format!("{name}/{path}")).collect(),
        Err(_) => vec![name],
    };
    directory.list().unwrap().into_iter().flat_map(paths).collect()
}

/// A cluster with seals, a feed and a finished day. Also returns a follower, which is stopped.
fn with_stopped_follower() -> (Cluster, usize) {
    let mut cluster = Cluster::with(|config| {
        config.seal.enabled = true;
        crate::support::feed::enable(config);
    });
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    let leader = cluster.await_leader();
    cluster.admin(leader, r#""close_day""#);
    cluster.admin(leader, r#"{"open_day":{"date":20261218}}"#);
    cluster.await_convergence();
    let follower = (leader + 1) % 3;
    crate::support::snapshots::stop_with_snapshot(&mut cluster, follower);
    cluster.nodes[follower].start();
    cluster.run_for(Duration::from_millis(1_500));
    cluster.stop(follower);
    (cluster, follower)
}

/// Regression: one flipped bit in `journal.meta`, in the seals or in `streams.life` ended every start with a code after
/// which systemd does not restart the node.
#[test]
#[ignore = "slow: CI runs it"]
fn a_node_starts_with_any_small_file_damaged() {
    let (mut cluster, at) = with_stopped_follower();
    let disk = cluster.nodes[at].disk.clone();
    let mut paths = files(&disk);
    paths.retain(|path| !path.ends_with(".segment") && !path.ends_with("hard.state"));
    for expected in ["journal.meta", "snapshots.seals", "streams.life", "addresses", "ended", "begun"] {
        assert!(paths.iter().any(|path| path.ends_with(expected)), "no {expected} in {paths:?}");
    }
    // These files exist only after an incident.
    let rare = ["cut.off", "retired.keys", "poison.record", "archive.location"];
    paths.extend(rare.map(|name| format!("{JOURNAL_DIRECTORY}/{name}")));
    paths.push("streams.extent".to_owned());
    for path in &paths {
        for (kind, change) in [("a flipped bit", FLIPPED_BIT), ("garbage", GARBAGE), ("length 0", EMPTY)] {
            println!("{path}: {kind}");
            damage(&disk, path, change);
            cluster.nodes[at].lose_power();
            cluster.nodes[at].start();
            cluster.run_for(Duration::from_millis(100));
            cluster.await_convergence();
            assert!(cluster.nodes[at].running.is_some());
            let view = cluster.view(at);
            assert!(!view.members[at].problems.iter().any(|problem| problem.contains("loss")), "{view:?}");
            cluster.stop(at);
        }
    }
    let journal = disk.open_directory(JOURNAL_DIRECTORY).unwrap();
    assert!(journal.get("journal.meta.replaced").is_some());
    journal.delete("journal.meta").unwrap();
    cluster.nodes[at].start();
    cluster.await_convergence();
}

/// Why the node does not start.
fn refusal(node: &Node) -> Fatal {
    let mut parts = Parts {
        platform: Arc::clone(&node.machine) as _,
        network: node.host.clone(),
        connections_max: 8,
        report: |_| (),
        accept_clock: false,
        uses_one_thread: true,
        cluster_key: Some(node.keys.clone()),
        gateway_keys: None,
    };
    let fenced = marker::read(&node.disk.open_directory(JOURNAL_DIRECTORY).unwrap());
    fenced.and_then(|_| parts.recover(&node.config, &node.disk)).expect_err("a refusal")
}

#[test]
fn a_node_stops_with_a_remedy_if_safety_depends_on_the_damaged_file() {
    let (cluster, at) = with_stopped_follower();
    let node = &cluster.nodes[at];
    for (name, changes, remedy) in [
        ("hard.state", &[GARBAGE, EMPTY][..], "cluster replace"),
        ("skipped.records", &[FLIPPED_BIT, GARBAGE], "copy it from another node"),
        ("superseded", &[FLIPPED_BIT, GARBAGE, EMPTY], "cluster rejoin"),
    ] {
        let path = format!("{JOURNAL_DIRECTORY}/{name}");
        for change in changes {
            let intact = damage(&node.disk, &path, change);
            let fatal = refusal(node);
            assert!(fatal.code.needs_operator(), "{fatal}");
            assert!(fatal.message.contains(name) && fatal.message.contains(remedy), "{fatal}");
            damage(&node.disk, &path, |bytes| *bytes = intact);
        }
    }
}
