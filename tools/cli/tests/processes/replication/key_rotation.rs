//! Rotates the cluster key of real processes with the commands in docs/how-to/rotate-key.md.

use crate::cluster::{Cluster, write_key};
use crate::support::cluster::{NODES, SHORT_TIMEOUT, await_follower, status};
use crate::support::fixture::plan;
use crate::support::process::binary;
use crate::support::wait::{TIMEOUT, wait_until};
use crate::venue::VenueDir;
use lockstep_runtime::counters::CounterId;
use lockstep_venue_runner::child::WithDeadline;
use std::fs;
use std::process::Command;
use std::time::Duration;

/// The shell commands of the guide to key rotation.
fn documented_commands() -> Vec<&'static str> {
    let guide = include_str!("../../../../../docs/how-to/rotate-key.md");
    let blocks = guide.split("```sh").skip(1);
    blocks.filter_map(|block| block.split("```").next()).collect()
}

/// Runs `command` in the directory of a node. Returns its output.
fn shell(directory: &VenueDir, command: &str) -> String {
    let command = command.replace("lockstep ", &format!("{} ", binary().display()));
    let mut shell = Command::new("sh");
    let output = shell.args(["-ec", &command]).current_dir(&directory.path).output_in_time();
    let output = output.expect("a shell");
    assert!(output.status.success(), "{command}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

#[test]
fn key_rotates_as_documented_while_clients_trade() {
    let [generate, show, replace] = documented_commands()[..] else {
        panic!("the section must have three blocks of commands");
    };
    let temporary = tempfile::tempdir().expect("temporary directory");
    let cluster = Cluster::create(binary(), temporary.path(), NODES, &plan(), SHORT_TIMEOUT);
    let mut cluster = cluster.expect("three nodes");
    let directories: Vec<_> = cluster.nodes.iter().map(|n| n.directory.clone()).collect();
    for (at, directory) in directories.iter().enumerate() {
        shell(directory, "cp ../cluster.key .; sed -i 's|../cluster.key|cluster.key|' venue.toml");
        cluster.start(at).expect("a node listens");
    }
    let mut flow = directories[0].flow(7).expect("clients");
    let address = flow.find_leader(&cluster.addresses(), TIMEOUT);
    let leader = cluster.node_at(address.expect("a leader")).expect("a node");
    let leading = &directories[leader];
    let term = status(leading).term;
    let mut trade_until = |what: &str, is_done: &dyn Fn() -> bool| {
        wait_until(what, || {
            let traded = flow.trade(Duration::from_millis(100), 500, &mut |_| true);
            traded.expect("trading");
            is_done()
        });
    };
    let shows = |text: &str, times| shell(leading, show).matches(text).count() == times;

    write_key(&leading.path.join("cluster.key.new"), b"too short").expect("a file");
    trade_until("the invalid file to be reported", &|| {
        let log = fs::read_to_string(leading.log()).expect("the log");
        log.contains("cluster.key.new has 9 bytes")
    });
    let new = shell(leading, generate)[..16].to_owned();
    for directory in directories.iter().filter(|d| d.path != leading.path) {
        let file = |directory: &VenueDir| directory.path.join("cluster.key.new");
        fs::copy(file(leading), file(directory)).expect("a copy");
    }
    trade_until("all nodes to accept both keys", &|| shows(&format!("accepts key {new} and"), NODES));
    for (at, directory) in directories.iter().enumerate() {
        shell(directory, replace);
        trade_until("the old key to be gone", &|| status(leading).members[at].accepted_keys == [new.clone()]);
    }
    trade_until("the end", &|| shows(&format!("cluster key {new}\n"), 1));
    flow.drain(TIMEOUT).expect("responses");
    flow.check_trades().expect("two sides of each trade");
    assert_eq!(status(leading).term, term);
    for node in &cluster.nodes {
        assert_eq!(node.counter(CounterId::PeerRejections), 0);
    }

    // The journal does not depend on the key with which it was formatted.
    let follower = await_follower(&cluster);
    cluster.stop(follower).expect("an exit");
    cluster.start(follower).expect("the node listens");
    wait_until("its return", || cluster.nodes[follower].counter(CounterId::PeersConnected) == 2);
}
