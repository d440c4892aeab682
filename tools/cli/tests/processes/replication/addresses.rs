//! Host names, moves and lost interfaces, with the real resolver and the kernel's interfaces.

use crate::cluster::{Cluster, LAYOUT};
use crate::support::cluster::{CLUSTER, NODES, cluster_command, status};
use crate::support::fixture::plan;
use crate::support::process::binary;
use crate::support::wait::wait_until;
use crate::venue::VenueOptions;
use lockstep_admin_api::protocol::MemberView;
use lockstep_venue_runner::child::WithDeadline;
use lockstep_venue_runner::process::free_addresses;
use lockstep_xdp::VirtualWire;
use std::path::Path;
use std::process::Command;

fn create(path: &Path) -> Cluster {
    let plan = VenueOptions { more: LAYOUT.to_owned(), ..plan() };
    Cluster::create(binary(), path, NODES, &plan, CLUSTER).expect("three nodes")
}

/// Replaces the entry of node 1 in its own file, and adds `more` to the section.
fn advertise(cluster: &mut Cluster, address: Option<&str>, clients: &str, more: &str) {
    let directory = &mut cluster.nodes[0].directory;
    let edit = |line: &str| match line.split('"').collect::<Vec<_>>()[..] {
        [head, old, _, _, _] if head.contains("{ node = 1,") => {
            format!("{head}\"{}\", clients = \"{clients}\" }},\n", address.unwrap_or(old))
        }
        _ => format!("{line}\n"),
    };
    directory.plan.more = directory.plan.more.lines().map(edit).collect::<String>() + more;
    directory.write_config().expect("write");
}

fn node_1_as_seen_by(cluster: &Cluster, at: usize) -> MemberView {
    status(&cluster.nodes[at].directory).members.swap_remove(0)
}

#[test]
fn node_moves_to_a_host_name_and_no_other_file_changes() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let mut cluster = create(temporary.path());
    (0..NODES).for_each(|at| cluster.start(at).expect("a node listens"));
    wait_until("a leader", || status(&cluster.nodes[0].directory).leader.is_some());
    cluster.stop(0).expect("a clean stop");

    let port = std::net::TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr());
    let port = port.expect("a free port").port();
    let name = format!("localhost:{port}");
    let clients = "[2001:db8:1111:2222:3333:4444:5555:6666]:9001";
    advertise(&mut cluster, Some(&name), clients, &format!("listen = \"127.0.0.1:{port}\"\n"));
    cluster.start(0).expect("it listens");
    for at in 1..NODES {
        wait_until("the new addresses", || {
            let member = node_1_as_seen_by(&cluster, at);
            member.connected && member.address == name && member.clients == clients
        });
    }

    // Node 2 moves too, while node 1 knows only its old address and node 3 is down. So it must resolve the stored name.
    let stored = cluster.nodes[1].directory.journal().join("addresses");
    wait_until("the stored name", || std::fs::read_to_string(&stored).is_ok_and(|text| text.contains(&name)));
    cluster.stop(2).expect("a clean stop");
    cluster.stop(1).expect("a clean stop");
    let directory = &mut cluster.nodes[1].directory;
    let elsewhere = free_addresses(1).expect("a free port")[0];
    directory.plan.more += &format!("\nlisten = \"{elsewhere}\"\n");
    directory.write_config().expect("write");
    cluster.start(1).expect("it listens");
    wait_until("a connection by name", || node_1_as_seen_by(&cluster, 1).connected);
}

fn ip(arguments: &str) {
    let status = Command::new("ip").args(arguments.split(' ')).status();
    assert!(status.expect("ip").success(), "ip {arguments}");
}

/// Node 1 serves clients on a virtual NIC, and the peers use the loopback device of its namespace.
fn check_handover(listen: &str, network: &str, fail: impl FnOnce(&VirtualWire)) {
    let Some(wire) = crate::support::bypass::wire() else {
        return;
    };
    let temporary = tempfile::tempdir().expect("temporary directory");
    let mut cluster = create(temporary.path());
    let first = &mut cluster.nodes[0].directory.plan;
    (first.listen, first.network) = (format!("{listen}:9001"), network.to_owned());
    advertise(&mut cluster, None, &format!("{}:9001", VirtualWire::VENUE), "");
    (0..NODES).for_each(|at| cluster.start(at).expect("a node listens"));
    wait_until("node 1 is a healthy leader", || {
        // Only the leader accepts this.
        for node in &cluster.nodes[1..] {
            let _ = cluster_command(&node.directory, &["transfer", "1"]).output_in_time();
        }
        let view = status(&cluster.nodes[0].directory);
        view.serving && view.members[0].problems.is_empty()
    });
    fail(&wire);
    wait_until("another leader that shows the problem", || {
        (1..NODES).any(|at| {
            let view = status(&cluster.nodes[at].directory);
            let mut problems = view.members[0].problems.iter();
            view.serving && problems.any(|problem| problem == MemberView::CLIENT_INTERFACE_DOWN)
        })
    });
}

#[test]
fn leader_with_a_wildcard_bind_hands_over_when_its_address_is_removed() {
    let address = VirtualWire::VENUE;
    let nic = VirtualWire::NIC;
    check_handover("0.0.0.0", "", |_| ip(&format!("address del {address}/24 dev {nic}")));
}

#[test]
fn leader_with_kernel_bypass_hands_over_when_it_loses_its_carrier() {
    check_handover(VirtualWire::VENUE, "bypass = \"required\"", |wire| {
        let unplug = || ip(&format!("link set {} down", VirtualWire::CLIENT_NIC));
        wire.as_client(unplug).expect("the client namespace");
    });
}
