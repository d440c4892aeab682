//! Cluster commands poll the leader until their change is complete. Whatever happens between two requests, they cause
//! one change.

use crate::cluster::Cluster;
use crate::support::admin::read_frame;
use crate::support::cluster::{NODES, cluster_command, leader, status, three_nodes};
use crate::support::process::{binary, succeed};
use crate::support::wait::{wait_for, wait_until};
use crate::venue::VenueDir;
use lockstep_admin_api::protocol::ClusterPolicy;
use lockstep_venue_runner::child::WithDeadline;
use std::io::Write;
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::{Command, Output};

/// Runs `lockstep cluster ARGUMENTS` through a proxy for the leader's admin socket. `between` is called after each
/// request has been carried out, before the command gets the response.
fn run_stepped(leader: &VenueDir, arguments: &[&str], mut between: impl FnMut()) -> Output {
    let path = leader.path.join("proxy.sock");
    let listener = UnixListener::bind(&path).expect("a socket");
    listener.set_nonblocking(true).expect("non-blocking");
    let mut command = Command::new(binary());
    command.arg("cluster").args(arguments);
    command.args(["--timeout", "600s", "--socket"]).arg(&path);
    let mut running = command.start().expect("the binary runs");
    let (mut client, _) = wait_for("the command to connect", || listener.accept().ok());
    wait_until("the command to end", || {
        let Ok(request) = read_frame(&mut client) else {
            return true;
        };
        let mut node = UnixStream::connect(leader.admin_socket()).expect("the leader");
        node.write_all(&request).expect("a request");
        let response = read_frame(&mut node).expect("a response");
        between();
        client.write_all(&response).expect("the command waits");
        false
    });
    running.finish().expect("an exit")
}

/// The ids of all nodes, once the changes that were requested so far are committed.
fn nodes(cluster: &Cluster) -> Vec<u64> {
    let leader = &leader(cluster).directory;
    // It changes nothing, and waits while another change is in progress.
    succeed(&mut cluster_command(leader, &["policy", "durable"]));
    let members = status(leader).members;
    members.iter().map(|member| member.node).collect()
}

/// Regression: the standby caught up before `cluster add --standby` polled for the first time. That request added a
/// second standby, and the command waited for it for ever.
#[test]
fn add_adds_one_node_even_if_it_catches_up_between_two_requests() {
    for add in [&["add", "--standby"][..], &["add"]] {
        let temporary = tempfile::tempdir().expect("temporary directory");
        let mut cluster = three_nodes(temporary.path());
        let proxied = leader(&cluster).directory.clone();
        let output = run_stepped(&proxied, add, || {
            let nodes = nodes(&cluster);
            assert!(nodes.len() <= NODES + 1, "{add:?} added {:?}", &nodes[NODES..]);
            if nodes.len() > cluster.nodes.len() {
                let at = cluster.create_additional(4).expect("a new node");
                cluster.start(at).expect("the node listens");
                succeed(cluster_command(&leader(&cluster).directory, add).arg("4"));
            }
        });
        assert!(output.status.success(), "{output:?}");
        assert_eq!(nodes(&cluster), [1, 2, 3, 4]);
    }
}

/// Regression: an operator removed a node that had been added by mistake. The `cluster add` that still waited for it
/// added it again.
#[test]
fn add_does_not_undo_the_removal_of_its_node() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let cluster = three_nodes(temporary.path());
    let mut is_removed = false;
    let output = run_stepped(&leader(&cluster).directory, &["add", "4"], || {
        if nodes(&cluster).contains(&4) {
            assert!(!is_removed, "node 4 was added again");
            succeed(&mut cluster_command(&leader(&cluster).directory, &["remove", "4", "--yes"]));
            is_removed = true;
        }
    });
    let error = String::from_utf8_lossy(&output.stderr);
    let refusal = "node id 4 is taken or was removed, and ids are never reused";
    assert!(error.contains(refusal), "{output:?}");
    assert_eq!(nodes(&cluster), [1, 2, 3]);
}

/// Regression: two operators set opposite policies. Each poll of one command reverted the change of the other.
#[test]
fn policy_does_not_undo_a_later_change() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let cluster = three_nodes(temporary.path());
    let proxied = &leader(&cluster).directory;
    let output = run_stepped(proxied, &["policy", "replicated"], || {
        succeed(&mut cluster_command(&leader(&cluster).directory, &["policy", "durable"]));
        let log = std::fs::read_to_string(proxied.log()).expect("the log");
        let is_change = |line: &&str| line.contains("policy change started") && line.contains("Replicated");
        let changes = log.lines().filter(is_change).count();
        assert!(changes <= 1, "the policy was changed again");
    });
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(error.contains("another command changed it"), "{output:?}");
    assert_eq!(status(&leader(&cluster).directory).policy, ClusterPolicy::Durable);
}
