//! `lockstep cluster replace` with real processes: a node loses its disk, and a new one takes its place under load.

use crate::admin::good;
use crate::cluster::Cluster;
use crate::common::{PATIENCE, assert_succeeds, binary, plan, segments, wait_until};
use crate::flow::Flow;
use crate::proofs::{fill, take};
use crate::raw::{Raw, bid};
use crate::venue::{VenueDir, VenueOptions};
use lockstep_api::admin::protocol::ClusterView;
use lockstep_runtime::counters::CounterId;
use lockstep_testkit::child::WithDeadline;
use std::process::Command;
use std::time::Duration;

pub const NODES: usize = 3;
/// The test machine has two cores for three nodes and their clients.
const RATE_PER_S: u64 = 1_000;
pub const CLUSTER: &str = "heartbeat = \"50ms\"\nelection_timeout = \"1s\"";

/// Clients trade for a moment.
fn trade(flow: &mut Flow) {
    let load = Duration::from_millis(500);
    flow.trade(load, RATE_PER_S, &mut |_| true)
        .expect("trading");
}

/// Story: a machine burned with its disk. A group of three had no second node to lose, for as long as nobody could put another
/// one in its place.
#[test]
fn a_new_node_takes_the_place_of_a_dead_one_under_load_and_the_leader_can_die() {
    let temporary = tempfile::tempdir().expect("temporary folder");
    let group = Cluster::create(binary(), temporary.path(), NODES, &plan(), CLUSTER);
    let mut group = group.expect("three folders");
    (0..NODES).for_each(|at| group.start(at).expect("a node listens"));
    let mut flow = Flow::new(&group.nodes[0].folder, 7).expect("clients");
    let find_leader = |flow: &mut Flow, group: &Cluster| {
        let address = flow
            .find_leader(&group.addresses(), PATIENCE)
            .expect("a leader");
        group.node_at(address).expect("one of the nodes")
    };
    let leader = find_leader(&mut flow, &group);
    trade(&mut flow);
    let lost = (leader + 1) % NODES;
    group.kill(lost).expect("its end");
    std::fs::remove_dir_all(group.nodes[lost].folder.data()).expect("a lost disk");

    let number = (lost + 1).to_string();
    let arguments = ["replace", &number, "--yes"];
    let replace = cluster(&group.nodes[leader].folder, &arguments).start();
    let replace = replace.expect("the binary runs");
    let has_told = |flow: &mut Flow, text: &str| {
        trade(flow);
        replace.stdout().contains(text)
    };
    wait_until("the number of the new node", || {
        has_told(&mut flow, "Start node 4 now")
    });
    let new = group.create_replacement(lost, 4).expect("a new machine");
    group.start(new).expect("it listens");
    wait_until("its vote", || has_told(&mut flow, "node 4 votes"));
    assert_succeeds(replace);

    // Of the two that are left, one is new. No acknowledgement is lost.
    trade(&mut flow);
    group.kill(leader).expect("its end");
    flow.wait_down(PATIENCE).expect("lost connections");
    let next = find_leader(&mut flow, &group);
    trade(&mut flow);
    flow.settle(PATIENCE).expect("answers");
    let remembered = flow.totals().acknowledgements;
    let address = group.nodes[next].clients;
    let heard = flow
        .reread_streams(address, PATIENCE)
        .expect("the same messages");
    assert!(
        remembered > 100 && heard >= remembered,
        "{heard} of {remembered}"
    );
    flow.check_trades().expect("two sides of each trade");
    flow.log_out(PATIENCE).expect("the end of the day");
    group.await_converged(PATIENCE).expect("one state");
}

pub fn cluster(folder: &VenueDir, arguments: &[&str]) -> Command {
    let mut command = Command::new(binary());
    command.arg("cluster").args(arguments);
    command.arg("--config").arg(folder.config());
    command
}

pub fn status(folder: &VenueDir) -> ClusterView {
    let output = cluster(folder, &["status", "--json"]).output_in_time();
    let output = output.expect("the binary runs");
    serde_json::from_slice(&output.stdout).expect("the status")
}

/// Story: a venue had traded for years when a node lost its disk. The new one got every batch of these years, and applied them,
/// before it counted. The same happened to one of two new nodes that had the same file: only the one with the highest number copied
/// the newest part.
#[test]
fn a_new_node_needs_the_log_only_from_before_the_present_day() {
    let temporary = tempfile::tempdir().expect("temporary folder");
    let plan = VenueOptions {
        segment_bytes: 2 << 20,
        ..plan()
    };
    let group = Cluster::create(binary(), temporary.path(), NODES, &plan, CLUSTER);
    let mut group = group.expect("three folders");
    (0..NODES).for_each(|at| group.start(at).expect("a node listens"));
    let first = group.nodes[0].folder.clone();
    wait_until("a leader", || status(&first).leader.is_some());
    let leader = status(&first).leader.expect("a leader") as usize - 1;
    let (folder, address) = {
        let node = &group.nodes[leader];
        (node.folder.clone(), node.clients)
    };
    // The first day fills more than a segment.
    let mut client = Raw::logged_in(address, &folder, 1, 1);
    fill(&mut client, 1);
    let snapshots = |group: &Cluster| {
        for node in &group.nodes {
            let (code, _, said) = take(&node.folder, &["--in-process"]);
            assert_eq!(code, 0, "{said}");
        }
    };
    snapshots(&group);
    good(&folder, &["--yes", "close-day"]);
    good(&folder, &["reopen-day"]);
    let mut client = Raw::logged_in(address, &folder, 1, 1);
    for user_ref in 1..=100 {
        client.message(&bid(user_ref));
        client.hear_of(b'A', user_ref);
    }
    snapshots(&group);

    let lost = (leader + 1) % NODES;
    group.kill(lost).expect("its end");
    let number = (lost + 1).to_string();
    let replace = cluster(&folder, &["replace", &number, "--yes"]).start();
    let replace = replace.expect("the binary runs");
    wait_until("the place of the new node", || {
        let members = status(&folder).members;
        members.iter().any(|member| member.node == 4)
    });
    let new = group.create_replacement(lost, 4).expect("a new machine");
    let file = group.nodes[new].folder.config();
    let text = std::fs::read_to_string(&file).expect("its file");
    let further = "{ node = 5, address = \"127.0.0.1:1\", clients = \"127.0.0.1:2\" }";
    let text = text.replacen("nodes = [", &format!("nodes = [\n  {further},"), 1);
    std::fs::write(&file, text).expect("the file of both new nodes");
    group.start(new).expect("it listens");
    assert_succeeds(replace);
    let oldest = segments(&group.nodes[new].folder).remove(0);
    let oldest = oldest.to_string_lossy().into_owned();
    assert!(!oldest.ends_with("0000000000000000.segment"), "{oldest}");

    // It leads, and tells the whole day again.
    let transferred = cluster(&folder, &["transfer", "4"]).output_in_time();
    let transferred = transferred.expect("the binary runs");
    assert!(transferred.status.success(), "{transferred:?}");
    let mut client = Raw::logged_in(group.nodes[new].clients, &folder, 1, 1);
    for user_ref in 1..=100 {
        client.hear_of(b'A', user_ref);
    }
    client.message(&bid(101));
    client.hear_of(b'A', 101);
    let same = cluster(&folder, &["digest"]).output_in_time();
    let same = same.expect("the binary runs");
    assert!(same.status.success(), "{same:?}");
}

/// Story: a node was formatted with a wrong key. With the right one the others still refused it, and its status said that they were
/// wrong.
#[test]
fn a_node_formatted_with_a_wrong_key_learns_what_to_do_and_that_helps() {
    let temporary = tempfile::tempdir().expect("temporary folder");
    let group = Cluster::create(binary(), temporary.path(), NODES, &plan(), CLUSTER);
    let mut group = group.expect("three folders");
    let folder = group.nodes[2].folder.clone();
    let format = |folder: &VenueDir| {
        std::fs::remove_dir_all(folder.data()).expect("no data");
        let made = Command::new(binary())
            .args(["format", "--config"])
            .arg(folder.config())
            .output_in_time();
        let made = made.expect("the binary runs");
        assert!(made.status.success(), "{made:?}");
    };
    let key = temporary.path().join("cluster.key");
    let right = std::fs::read(&key).expect("the key");
    std::fs::write(&key, [7; 32]).expect("another key");
    format(&folder);
    std::fs::write(&key, right).expect("the right key");
    (0..NODES).for_each(|at| group.start(at).expect("a node listens"));
    let mut text = String::new();
    wait_until("the reason", || {
        let output = cluster(&folder, &["status"]).output_in_time();
        text = String::from_utf8_lossy(&output.expect("the binary runs").stdout).into_owned();
        text.contains("correct node 3")
    });
    assert!(text.contains("delete its data folder"), "{text}");

    // Story: the refusal was logged every second for as long as the node ran.
    let refusing = &group.nodes[0];
    let warnings = || {
        let log = std::fs::read_to_string(refusing.folder.log()).expect("the log");
        log.matches("it belongs to another cluster").count()
    };
    wait_until("repeated refusals", || {
        refusing.counter(CounterId::MembersRefused) >= 10 && warnings() > 0
    });
    assert_eq!(warnings(), 1);

    group.kill(2).expect("its end");
    // The harness sets `data.log_buffer`. Without that, each start has a new one.
    std::fs::remove_file(folder.path.join("log-buffer")).expect("no log buffer");
    format(&folder);
    group.start(2).expect("it listens");
    wait_until("a leader", || status(&folder).leader.is_some());
}
