//! Peer traffic is confidential and tamper-proof, and the cluster key and the encryption setting change while the
//! cluster trades.

use crate::support::harness::{Cluster, KEY};
use crate::support::raw_peer::{RawPeer, frame, hello, refused};
use lockstep_net::Link;
use lockstep_runtime::counters::CounterId;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const NEW_KEY: &[u8] = b"the next key of this cluster";
const PEER_PORT: u16 = 9000;

/// Whether an eavesdropper between the nodes can read the client order id of a new order.
fn leaks_orders(cluster: &mut Cluster, user_ref_num: u32) -> bool {
    const SECRET: [u8; 14] = *b"a secret order";
    let [mut client, _] = cluster.log_in(Default::default());
    let recorded = Arc::new(Mutex::new(Vec::new()));
    let tap = Arc::clone(&recorded);
    cluster.network.intercept(move |from, to, bytes| {
        if [from.port(), to.port()].contains(&PEER_PORT) {
            tap.lock().unwrap().extend_from_slice(bytes);
        }
    });
    client.named_order(user_ref_num, b'B', SECRET);
    cluster.run("its acknowledgement", |_| {
        client.poll();
        let mut windows = client.messages.iter().flat_map(|m| m.windows(14));
        windows.any(|bytes| bytes == SECRET)
    });
    cluster.await_convergence();
    let recorded = recorded.lock().unwrap();
    assert!(recorded.len() > 200, "the order was not replicated");
    recorded.windows(14).any(|bytes| bytes == SECRET)
}

#[test]
fn orders_are_readable_on_the_wire_only_without_encryption() {
    for encryption in [true, false] {
        let mut cluster = Cluster::with(|config| config.cluster.encryption = encryption);
        assert_eq!(leaks_orders(&mut cluster, 1), !encryption);
    }
}

#[test]
fn a_rolling_restart_changes_the_setting_and_one_node_cannot_downgrade() {
    let mut cluster = Cluster::new();
    let mut trades = 0;
    for encryption in [false, true] {
        for at in 0..3 {
            cluster.await_leader();
            cluster.stop(at);
            cluster.nodes[at].config.cluster.encryption = encryption;
            cluster.nodes[at].start();
            cluster.run_for(Duration::from_millis(500));
            let mut clients = cluster.log_in(Default::default());
            trades += 1;
            cluster.trade(&mut clients, trades);
            for (one, other) in [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)] {
                let is_wanted = [one, other].map(|at| cluster.nodes[at].config.cluster.encryption);
                let shown = cluster.view(one).members[other].encrypted;
                assert_eq!(shown, Some(is_wanted != [false; 2]), "{one} to {other}");
            }
        }
    }
}

/// An attacker on the path from the leader to one follower manipulates the next two writes.
#[test]
fn a_manipulated_message_closes_only_its_connection_and_is_counted() {
    type Attack = fn(Vec<u8>, &[u8]) -> Vec<u8>;
    let attacks: [(&str, Attack); 6] = [
        ("altered", |a, b| [&a[..30], &[!a[30]], &a[31..], b].concat()),
        ("replayed", |a, b| [&a, &a, b].concat()),
        ("reordered", |a, b| [b, &a].concat()),
        ("omitted", |_, b| b.to_vec()),
        ("truncated", |a, b| [&a[..a.len() - 1], b].concat()),
        // The receiver waits for the rest of this message, and must give up.
        ("lengthened", |a, b| [&[0x40, 0], &a[2..], b].concat()),
    ];
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    let leader = cluster.await_leader();
    let victim = (leader + 1) % 3;
    let bystander = (leader + 2) % 3;
    let path = [leader, victim].map(|at| cluster.nodes[at].address().ip());
    let term = cluster.view(leader).term;
    for (trades, (what, attack)) in (1..).zip(attacks) {
        let before = [leader, victim, bystander].map(|at| refused(&cluster, at));
        let mut held = Vec::new();
        let mut writes = 0;
        cluster.network.intercept(move |from, to, bytes| {
            if [from.ip(), to.ip()] == path {
                writes += 1;
                match writes {
                    1 => held = std::mem::take(bytes),
                    2 => *bytes = attack(std::mem::take(&mut held), bytes),
                    _ => {}
                }
            }
        });
        cluster.trade(&mut clients, trades);
        let took = cluster.run(what, |cluster| {
            let connected = cluster.nodes[bystander].counter(CounterId::PeersConnected);
            assert_eq!(connected, 2, "{what}");
            refused(cluster, victim) > before[1]
        });
        assert!(took < Duration::from_millis(1_100), "{what}: {took:?}");
        cluster.run_for(Duration::from_millis(300));
        cluster.await_convergence();
        let after = [leader, victim, bystander].map(|at| refused(&cluster, at));
        assert_eq!(after, [before[0], before[1] + 1, before[2]], "{what}");
        assert_eq!(cluster.view(victim).term, term, "{what}");
    }
}

#[test]
fn a_stream_that_ends_inside_a_message_is_counted() {
    let mut cluster = Cluster::new();
    cluster.await_leader();
    cluster.nodes[2].running = None;
    cluster.run_for(Duration::from_millis(100));
    for (missing, counted) in [(0, 0), (1, 1)] {
        let before = refused(&cluster, 0);
        let mut peer = RawPeer::connect(&mut cluster, 0, &hello(3, 1));
        let message = peer.message(&frame(1, &[]));
        peer.send(&mut cluster, &message[..message.len() - missing]);
        peer.stream.finish_sending();
        peer.await_close(&mut cluster);
        cluster.run_for(Duration::from_millis(10));
        assert_eq!(refused(&cluster, 0), before + counted);
    }
}

/// Steps the cluster, and asserts that no node loses a peer or its leader.
fn run_undisturbed(cluster: &mut Cluster, leader: usize, steps: u32) {
    for _ in 0..steps {
        cluster.step();
        for (at, node) in cluster.nodes.iter().enumerate() {
            assert_eq!(node.counter(CounterId::PeersConnected), 2, "node {at}");
            assert_eq!(node.status().unwrap().leader(), leader as u64 + 1);
        }
    }
}

/// The leader is the initiator of none, one and both of its connections. Jitter lets the close of one connection
/// overtake the bytes of another.
#[test]
fn keys_rotate_without_an_election_or_a_lost_connection() {
    let mut cluster = Cluster::new();
    cluster.network.set_default_link(Link { jitter: Duration::from_millis(8), ..Link::default() });
    let keys = [KEY, NEW_KEY, b"the key after that one", KEY];
    let mut trades = 0;
    for leader in 0..3 {
        cluster.run_for(Duration::from_millis(300));
        let present = cluster.await_leader();
        if present != leader {
            let to = leader + 1;
            cluster.admin(present, &format!(r#"{{"transfer_leadership":{{"to":{to}}}}}"#));
        }
        cluster.run("the transfer", |cluster| cluster.leader() == Some(leader));
        let mut clients = cluster.log_in(Default::default());
        cluster.run_for(Duration::from_millis(100));
        let before = cluster.view(leader);
        let old = keys[leader];
        let new = keys[leader + 1];
        for (current, new) in [(old, Some(new)), (new, None)] {
            for at in 0..3 {
                cluster.nodes[at].set_keys(current, new);
                trades += 1;
                // The orders are in flight while connections are replaced.
                for (client, side) in clients.iter_mut().zip(*b"BS") {
                    client.order(trades, side);
                    client.poll();
                }
                run_undisturbed(&mut cluster, leader, 100);
                let executions = clients[0].poll().iter().filter(|kind| **kind == b'E').count();
                assert_eq!(executions, trades as usize);
            }
            let members = cluster.view(leader).members;
            let accepted = &members[leader].accepted_keys;
            assert_eq!(accepted.len(), 1 + usize::from(new.is_some()));
            assert_ne!(accepted[0], before.members[leader].accepted_keys[0]);
            for peer in members.iter().filter(|peer| peer.node != leader as u64 + 1) {
                assert_eq!(peer.accepted_keys, *accepted);
                assert_eq!(peer.key.as_ref(), accepted.first());
            }
        }
        assert_eq!(cluster.view(leader).term, before.term);
    }
    run_undisturbed(&mut cluster, 2, 3_500);
    assert_eq!([0, 1, 2].map(|at| refused(&cluster, at)), [0; 3]);
}

/// A key is removed because it has leaked, so a connection under it must not stay open.
#[test]
fn a_node_with_only_a_removed_key_is_disconnected_until_it_gets_the_new_one() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    let leader = cluster.await_leader();
    let forgotten = (leader + 1) % 3;
    let other = (leader + 2) % 3;
    for at in [leader, other] {
        cluster.nodes[at].set_keys(NEW_KEY, None);
    }
    cluster.run_for(Duration::from_millis(3_500));
    assert_eq!(cluster.nodes[forgotten].counter(CounterId::PeersConnected), 0);
    let error = cluster.view(leader).members[forgotten].error.clone();
    assert!(error.unwrap().contains("another cluster key"));
    cluster.trade(&mut clients, 1);
    cluster.nodes[forgotten].set_keys(NEW_KEY, None);
    cluster.await_convergence();
}
