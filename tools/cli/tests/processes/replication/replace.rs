//! New nodes with real processes: the state sync of a replacement, and a node that was formatted with a wrong key.

use crate::cluster::Cluster;
use crate::support::admin::good;
use crate::support::cluster::{
    CLUSTER, NODES, await_follower, await_leader, cluster_command, leader, leader_client, start_cluster, status,
};
use crate::support::fixture::{plan, segments};
use crate::support::process::{assert_succeeds, binary};
use crate::support::raw::{Raw, bid};
use crate::support::snapshots::{fill_a_segment, small_segments, take_on_all};
use crate::support::wait::wait_until;
use crate::venue::VenueDir;
use lockstep_runtime::counters::CounterId;
use lockstep_venue_runner::child::WithDeadline;
use std::process::Command;

/// Regression: a venue had traded for years when a node lost its disk. Its replacement received and
/// applied every batch of those years before it could vote. The same happened to one of two new
/// nodes that shared a configuration: only the one with the highest id used a snapshot.
#[test]
fn new_node_syncs_from_snapshot_before_current_day() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let plan = small_segments();
    let mut cluster = start_cluster(temporary.path(), &plan);
    // The first day fills more than a segment.
    let mut client = leader_client(&cluster, 1, 1);
    fill_a_segment(&mut client);
    take_on_all(&cluster);
    good(&leader(&cluster).directory, &["--yes", "close-day"]);
    good(&leader(&cluster).directory, &["reopen-day"]);
    let mut client = leader_client(&cluster, 1, 1);
    for user_ref in 1..=100 {
        client.message(&bid(user_ref));
        client.receive_for(b'A', user_ref);
    }
    take_on_all(&cluster);

    let lost = await_follower(&cluster);
    cluster.kill(lost).expect("an exit");
    let number = (lost + 1).to_string();
    let replace = cluster_command(&leader(&cluster).directory, &["replace", &number, "--yes"]).start();
    let replace = replace.expect("the binary runs");
    wait_until("node 4 is added", || {
        let members = status(&leader(&cluster).directory).members;
        members.iter().any(|member| member.node == 4)
    });
    let new = cluster.create_replacement(lost, 4).expect("a new node");
    let file = cluster.nodes[new].directory.config();
    let text = std::fs::read_to_string(&file).expect("its file");
    let further = "{ node = 5, address = \"127.0.0.1:1\", clients = \"127.0.0.1:2\" }";
    let text = text.replacen("nodes = [", &format!("nodes = [\n  {further},"), 1);
    std::fs::write(&file, text).expect("the file of both new nodes");
    cluster.start(new).expect("the node listens");
    assert_succeeds(replace);
    let oldest = segments(&cluster.nodes[new].directory).remove(0);
    let oldest = oldest.to_string_lossy().into_owned();
    assert!(!oldest.ends_with("0000000000000000.segment"), "{oldest}");

    // It becomes leader and retransmits the whole day.
    let directory = leader(&cluster).directory.clone();
    let transferred = cluster_command(&directory, &["transfer", "4"]).output_in_time();
    let transferred = transferred.expect("the binary runs");
    assert!(transferred.status.success(), "{transferred:?}");
    assert_eq!(await_leader(&cluster), new);
    let mut client = Raw::logged_in(cluster.nodes[new].clients, &directory, 1, 1);
    for user_ref in 1..=100 {
        client.receive_for(b'A', user_ref);
    }
    client.message(&bid(101));
    client.receive_for(b'A', 101);
    let same = cluster_command(&directory, &["digest"]).output_in_time();
    let same = same.expect("the binary runs");
    assert!(same.status.success(), "{same:?}");
}

/// Regression: a node was formatted with a wrong key. Even with the right key its peers refused it, and
/// its status blamed them.
#[test]
fn node_formatted_with_wrong_key_reports_working_remedy() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let cluster = Cluster::create(binary(), temporary.path(), NODES, &plan(), CLUSTER);
    let mut cluster = cluster.expect("three nodes");
    let directory = cluster.nodes[2].directory.clone();
    let format = |directory: &VenueDir| {
        std::fs::remove_dir_all(directory.data()).expect("no data");
        let made = Command::new(binary()).args(["format", "--config"]).arg(directory.config()).output_in_time();
        let made = made.expect("the binary runs");
        assert!(made.status.success(), "{made:?}");
    };
    let key = temporary.path().join("cluster.key");
    let right = std::fs::read(&key).expect("the key");
    std::fs::write(&key, [7; 32]).expect("another key");
    format(&directory);
    std::fs::write(&key, right).expect("the right key");
    (0..NODES).for_each(|at| cluster.start(at).expect("a node listens"));
    let mut text = String::new();
    wait_until("the reason", || {
        let output = cluster_command(&directory, &["status"]).output_in_time();
        text = String::from_utf8_lossy(&output.expect("the binary runs").stdout).into_owned();
        text.contains("fix node 3")
    });
    assert!(text.contains("delete its data directory"), "{text}");

    // Regression: the refusal was logged every second for as long as the node ran.
    let refusing = &cluster.nodes[0];
    let warnings = || {
        let log = std::fs::read_to_string(refusing.directory.log()).expect("the log");
        log.matches("it belongs to another cluster").count()
    };
    wait_until("repeated refusals", || refusing.counter(CounterId::PeerRejections) >= 10 && warnings() > 0);
    assert_eq!(warnings(), 1);

    cluster.kill(2).expect("an exit");
    // The harness sets `data.log_buffer`. Without that, each start has a new one.
    std::fs::remove_file(directory.path.join("log-buffer")).expect("no log buffer");
    format(&directory);
    cluster.start(2).expect("the node listens");
    wait_until("a leader", || status(&directory).leader.is_some());
}
