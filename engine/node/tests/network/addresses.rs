//! Host names, nodes that move, and nodes whose files are out of date.

use crate::support::client::Client;
use crate::support::harness::{Cluster, Node};
use lockstep_admin_api::protocol::{AcceptedLoss, Command, MemberView, Outcome, PromoteNode};
use lockstep_cluster::address::file;
use lockstep_config::{Config, JOURNAL_DIRECTORY};
use lockstep_journal::storage::Storage;
use lockstep_net::Link;
use lockstep_runtime::counters::CounterId;
use lockstep_runtime::fatal::ExitCode;
use std::assert_matches;
use std::net::IpAddr;
use std::time::Duration;

fn ip(network: u8, host: usize) -> IpAddr {
    IpAddr::from([10, network, 0, host as u8])
}

/// Makes all files name the nodes `node1` and so on.
fn use_names(config: &mut Config) {
    for entry in &mut config.cluster.nodes {
        entry.address = format!("node{}:9000", entry.node).parse().unwrap();
    }
}

/// Sets the records of every node's name server.
fn set_records(cluster: &Cluster, records: &[(&str, IpAddr)]) {
    for node in &cluster.nodes {
        let records = records.iter().map(|(name, ip)| ((*name).to_owned(), *ip));
        node.machine.network().names = records.collect();
    }
}

/// Stops a node and moves it to `ip`. `host` is advertised in its own file, unless that is to stay as it is.
fn relocate(cluster: &mut Cluster, at: usize, ip: IpAddr, host: Option<&str>) {
    cluster.network.power_off(cluster.nodes[at].host.address);
    kill_and_readdress(&mut cluster.nodes[at], ip, host);
}

/// Like [`relocate`], but the old host stays up and delivers what the process has sent.
fn kill_and_readdress(node: &mut Node, ip: IpAddr, host: Option<&str>) {
    node.running = None;
    node.host.address = ip;
    node.config.network.listen.set_ip(ip);
    let id = node.config.cluster.node;
    let nodes = &mut node.config.cluster.nodes;
    let own = nodes.iter_mut().find(|entry| entry.node == id).unwrap();
    if let Some(host) = host {
        own.address = format!("{host}:9000").parse().unwrap();
        own.clients = format!("{host}:7000").parse().unwrap();
    }
}

/// Waits until all running nodes are connected to each other, and have stored what they have learned.
#[track_caller]
fn await_mesh(cluster: &mut Cluster) {
    cluster.run("all connections", |cluster| {
        let running = || cluster.nodes.iter().filter(|node| node.running.is_some());
        running().all(|node| node.counter(CounterId::PeersConnected) + 1 == running().count() as u64)
    });
    cluster.run_for(Duration::from_millis(100));
}

fn restart_all(cluster: &mut Cluster) {
    let running = cluster.nodes.iter_mut().filter(|node| node.running.is_some());
    let mut running: Vec<_> = running.collect();
    running.iter_mut().for_each(|node| node.running = None);
    running.iter_mut().for_each(|node| node.start());
}

/// Regression: the first address that a node knew won. Node 1 stayed disconnected after a move until all others had
/// restarted, and clients were sent to the old address of any other node.
#[test]
#[ignore = "slow: CI runs it"]
fn every_node_moves_by_an_edit_of_its_own_file() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    for at in 0..3 {
        let new = ip(7, at + 1);
        relocate(&mut cluster, at, new, Some(&new.to_string()));
        clients = cluster.log_in(clients.map(|client| client.messages));
        cluster.trade(&mut clients, at as u32 + 1);
        cluster.nodes[at].start();
        await_mesh(&mut cluster);
        let member = &cluster.view((at + 1) % 3).members[at];
        assert_eq!(member.clients, format!("{new}:7000"));
    }
    // No file has a current address of any peer.
    restart_all(&mut cluster);
    let mut clients = cluster.log_in(clients.map(|client| client.messages));
    cluster.trade(&mut clients, 4);
    await_mesh(&mut cluster);
}

/// A whole site is renumbered, so every stored address is wrong.
#[test]
fn all_nodes_move_at_once_if_the_files_have_the_new_addresses() {
    let mut cluster = Cluster::new();
    cluster.await_leader();
    await_mesh(&mut cluster);
    for at in 0..3 {
        relocate(&mut cluster, at, ip(7, at + 1), None);
        for entry in &mut cluster.nodes[at].config.cluster.nodes {
            entry.address = format!("10.7.0.{}:9000", entry.node).parse().unwrap();
        }
    }
    cluster.nodes.iter_mut().for_each(|node| node.start());
    await_mesh(&mut cluster);
}

#[test]
fn host_names_are_resolved_until_they_work_and_again_after_a_move() {
    let mut cluster = Cluster::with(use_names);
    cluster.run_for(Duration::from_secs(2));
    let view = cluster.view(0);
    assert_eq!(view.members[1].problems, [MemberView::UNRESOLVED]);
    assert!(view.is_isolated());

    // The first address of each name leads nowhere.
    let names = ["node1", "node2", "node3"];
    let records = |network| {
        let both = |at: usize| [(names[at], ip(9, at + 1)), (names[at], ip(network, at + 1))];
        [0, 1, 2].map(both).concat()
    };
    set_records(&cluster, &records(0));
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    await_mesh(&mut cluster);

    // A node that has no name server is found by the others, which must resolve its name again.
    relocate(&mut cluster, 0, ip(7, 1), None);
    set_records(&cluster, &[("node1", ip(7, 1))]);
    cluster.nodes[0].machine.network().names.clear();
    cluster.nodes[0].start();
    await_mesh(&mut cluster);

    // The last results outlive the name servers.
    set_records(&cluster, &[]);
    cluster.nodes[0].running = None;
    cluster.run_for(Duration::from_secs(3));
    cluster.nodes[0].start();
    await_mesh(&mut cluster);
}

/// Regression: a client address of more than 24 bytes was not gossiped, and the redirect came without it.
#[test]
fn redirect_has_the_longest_host_name() {
    let name = |node| format!("{}n{node}:7000", "a.".repeat(125));
    let mut cluster = Cluster::with(|config| {
        let node = config.cluster.node;
        config.cluster.nodes[node as usize - 1].clients = name(node).parse().unwrap();
    });
    let leader = cluster.await_leader();
    let address = cluster.nodes[(leader + 1) % 3].address();
    let mut client = Client::connect(&cluster.network, address, "ALICE", Vec::new());
    cluster.run("a response", |_| {
        client.poll();
        client.is_disconnected
    });
    let id = leader as u64 + 1;
    assert_eq!(client.text, format!("node {id} leads: {}S", name(id)));
}

/// The node moves, and starts counting its versions from the beginning.
#[test]
fn node_that_lost_its_table_overrides_its_old_entry() {
    let mut cluster = Cluster::new();
    cluster.await_leader();
    for network in [7, 8, 9] {
        await_mesh(&mut cluster);
        let new = ip(network, 1);
        relocate(&mut cluster, 0, new, Some(&new.to_string()));
        if network == 9 {
            let journal = cluster.nodes[0].disk.open_directory(JOURNAL_DIRECTORY);
            file::write(&journal.unwrap(), &[]).unwrap();
        }
        cluster.nodes[0].start();
    }
    cluster.run("the new address", |cluster| cluster.view(2).members[0].address == "10.9.0.1:9000");
}

/// A promotion must not take a node for dead because one of its addresses is.
#[test]
fn promotion_tries_every_address_of_a_peer() {
    let mut cluster = Cluster::with(use_names);
    let records = [("node1", ip(0, 1)), ("node2", ip(0, 2)), ("node3", ip(0, 3))];
    set_records(&cluster, &records);
    cluster.await_leader();
    await_mesh(&mut cluster);
    // Node 1 is alive, but cannot dial, and only the last of its addresses works.
    cluster.nodes.iter_mut().for_each(|node| node.running = None);
    set_records(&cluster, &[9, 8, 7, 0].map(|network| ("node1", ip(network, 1))));
    cluster.nodes[0].machine.network().names.clear();
    cluster.network.partition(&[ip(0, 3)], &[9, 8, 7].map(|network| ip(network, 1)));
    [0, 2].into_iter().for_each(|at| cluster.nodes[at].start());
    let promote = Command::PromoteNode(PromoteNode {
        fenced_by: "a test".to_owned(),
        accept_loss: AcceptedLoss::Unknown,
        accept_clock: true,
        dry_run: true,
        enable_venue: false,
    });
    let outcome = cluster.command(2, promote);
    assert!(cluster.view(2).members[0].connected, "{outcome:?}");
    assert_matches!(outcome, Outcome::Error(_));
}

/// Regression: a removed node that knew none of the present voters ran on for ever, without a word.
#[test]
#[ignore = "slow: CI runs it"]
fn removed_node_says_that_it_is_isolated_until_it_is_given_a_member() {
    let mut cluster = Cluster::new();
    cluster.await_leader();
    await_mesh(&mut cluster);
    for (old, new) in [(1, 4), (2, 5), (3, 6)] {
        cluster.nodes[old - 1].running = None;
        cluster.add(new, &[new - 2, new - 1, new]);
        let replace = format!(r#"{{"replace_node":{{"node":{old},"by":{new}}}}}"#);
        cluster.run("the replacement", |cluster| {
            let leader = cluster.await_leader();
            cluster.admin(leader, &replace)["state"] == "done"
        });
        await_mesh(&mut cluster);
    }
    // The file of node 4 names neither of its peers.
    cluster.nodes[5].running = None;
    restart_all(&mut cluster);
    cluster.await_leader();

    cluster.nodes[0].start();
    cluster.run_for(Duration::from_secs(4));
    assert!(cluster.view(0).is_isolated());
    let member = cluster.nodes[3].config.cluster.this_node().unwrap().clone();
    let removed = &mut cluster.nodes[0];
    removed.running = None;
    removed.may_exit = true;
    removed.config.cluster.nodes.push(member);
    removed.start();
    cluster.run("its exit", |cluster| cluster.nodes[0].exit.is_some());
    let exit = cluster.nodes[0].exit.as_ref().unwrap();
    assert_eq!(exit.code, ExitCode::Removed);
}

/// Regression: a node restarted while its peer was stalled. The peer then read the last bytes of the old process after
/// the handshake of the new one had begun, and logged that two nodes had the same id.
#[test]
fn late_bytes_of_a_dead_process_are_no_duplicate() {
    let mut cluster = Cluster::new();
    cluster.await_leader();
    await_mesh(&mut cluster);
    let peer = ip(0, 1);
    let old = ip(0, 3);
    let slow = Link { delay: Duration::from_millis(500), ..Link::default() };
    cluster.network.set_link(old, peer, slow);
    cluster.run_for(Duration::from_millis(700));
    let refusals = cluster.nodes[0].counter(CounterId::PeerRejections);
    // From a new host, its handshake overtakes what the old process has sent.
    kill_and_readdress(&mut cluster.nodes[2], ip(7, 3), Some("10.7.0.3"));
    cluster.nodes[2].start();
    let waited = cluster.run("the new connection", |cluster| cluster.view(2).members[0].connected);
    assert!(waited >= slow.delay, "no late bytes: {waited:?}");
    assert_eq!(cluster.nodes[0].counter(CounterId::PeerRejections), refusals);
}
