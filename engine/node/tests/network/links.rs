//! Unauthenticated and faulty peers connect to a node. Each is rejected with a reason and counted,
//! and the cluster is unaffected.

use crate::support::harness::{Cluster, KEY};
use crate::support::raw_peer::{OPENING, PREAMBLE, RESPONSE, RawPeer, address, frame, hello, opening, refused};
use crate::support::recovery::fenced_nodes;
use crate::support::site::{STANDBY, Venue};
use lockstep_config::AgentName;
use lockstep_runtime::counters::CounterId;
use std::io::Write;
use std::time::Duration;

const OTHER_KEY: &[u8] = b"the key of another cluster";

fn with_byte(mut bytes: Vec<u8>, at: usize, value: u8) -> Vec<u8> {
    assert_ne!(std::mem::replace(&mut bytes[at], value), value);
    bytes
}

/// A port scanner, a node of another cluster, an outdated key or a replayed handshake must not
/// cause an election, and must be easy to diagnose.
#[test]
fn invalid_handshakes_are_refused_with_reason_and_counted() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    let leader = cluster.leader().unwrap();
    let term = cluster.view(0).term;
    let changed = |at, value| with_byte(hello(2, 1), at, value);
    let valid = || opening(KEY, &hello(2, 1)).0;
    // A client that does not speak the protocol gets no response.
    let unauthenticated = [
        ("garbage", vec![0xA5; 4096], None),
        ("a web browser", b"GET / HTTP/1.1\r\n\r\n".to_vec(), None),
        ("another version", with_byte(valid(), 9, 9), Some(2)),
        ("another cluster", opening(OTHER_KEY, &changed(20, 9)).0, Some(3)),
        ("another key", opening(OTHER_KEY, &hello(2, 1)).0, Some(8)),
        ("an altered opening", with_byte(valid(), 8, 1), Some(15)),
    ];
    for (what, bytes, reason) in unauthenticated {
        let before = refused(&cluster, 0);
        let mut peer = RawPeer::new(&cluster, 0);
        peer.send(&mut cluster, &bytes);
        peer.await_close(&mut cluster);
        // Regression: a refusal disclosed the cluster id, journal id and membership.
        let expected = reason.map(|reason| [&b"LKSGROUP\0\0"[..], &[reason, 0]].concat());
        assert_eq!(peer.received, expected.unwrap_or_default(), "{what}");
        assert_eq!(refused(&cluster, 0), before + 1, "{what}");
    }
    let with_the_key = [
        ("another cluster", changed(20, 9), 3),
        ("another partition", changed(192, 1), 18),
        ("another segment length", changed(50, 9), 4),
        ("not a member", changed(0, 9), 5),
        ("the node's own id", changed(0, 1), 6),
        ("meant for another node", changed(8, 3), 7),
        ("an id that is already connected", hello(2, 1), 9),
        ("another policy", changed(186, 2), 11),
        ("other members", changed(88, 4), 12),
        ("a fenced timeline", changed(168, 9), 13),
        ("release 0.2.0", changed(182, 2), 19),
    ];
    for (what, hello, reason) in with_the_key {
        let before = refused(&cluster, 0);
        let mut peer = RawPeer::open(&mut cluster, 0, &hello);
        assert_eq!(peer.read_response(&mut cluster), Some(reason), "{what}");
        peer.await_close(&mut cluster);
        assert_eq!(refused(&cluster, 0), before + 1, "{what}");
    }
    cluster.trade(&mut clients, 2);
    assert_eq!((cluster.leader(), cluster.view(0).term), (Some(leader), term));
}

/// An attacker without the key takes over the address of a stopped node, and reflects a peer's own message.
#[test]
fn impostor_gets_no_confirmation() {
    let mut cluster = Cluster::new();
    cluster.await_leader();
    cluster.nodes[0].running = None;
    let listener = cluster.network.listen(address(&cluster, 0), 8).unwrap();
    let mut stream = None;
    cluster.run("another node", |_| {
        stream = stream.take().or_else(|| listener.accept().ok());
        stream.is_some()
    });
    let mut impostor = RawPeer::with(stream.unwrap());
    impostor.receive(&mut cluster, OPENING);
    let before = refused(&cluster, 1) + refused(&cluster, 2);
    let theirs = std::mem::take(&mut impostor.received);
    let reflected = [&theirs[..PREAMBLE], &theirs[PREAMBLE + 32..][..RESPONSE - PREAMBLE]];
    impostor.send(&mut cluster, &reflected.concat());
    impostor.await_close(&mut cluster);
    assert!(impostor.received.is_empty());
    assert_eq!(refused(&cluster, 1) + refused(&cluster, 2), before + 1);
}

/// Node 3 is down and is impersonated: first by a replay, then by a faulty peer that has it.
#[test]
fn faulty_or_forged_peer_loses_only_its_connection() {
    let mut cluster = Cluster::new();
    cluster.run("a leader", |cluster| cluster.leader().is_some());
    cluster.nodes[2].running = None;
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    let leader = cluster.leader().unwrap();
    let term = cluster.view(0).term;
    let mut recorded = RawPeer::open(&mut cluster, 0, &hello(3, 1));
    recorded.read_response(&mut cluster).unwrap();
    let confirmation = recorded.encrypt(&[0]);
    recorded.send(&mut cluster, &confirmation);
    recorded.receive(&mut cluster, RESPONSE + 1);
    // The opening names the process that is connected. A confirmed one would replace that connection.
    let before = refused(&cluster, 0);
    let mut replay = RawPeer::open(&mut cluster, 0, &hello(3, 1));
    assert_eq!(replay.read_response(&mut cluster), Some(0));
    replay.send(&mut cluster, &confirmation);
    replay.await_close(&mut cluster);
    assert_eq!(replay.received.len(), RESPONSE, "it gets no frame");
    assert_eq!(refused(&cluster, 0), before + 1);
    (0..50).for_each(|_| {
        cluster.step();
        recorded.poll();
    });
    assert!(!recorded.is_closed, "the replay has displaced the connection");

    // A valid heartbeat with this term would depose the leader. None of these malformed ones may.
    let mut message = [0; 64];
    message[2] = 8;
    message[8] = 1;
    let wrong = |at: usize, value: u8| {
        let mut message = message;
        message[at] = value;
        frame(1, &message)
    };
    let mut damaged = frame(1, &message);
    damaged[30] ^= 1;
    let too_long = [&u32::MAX.to_le_bytes()[..], &[0; 12]].concat();
    let mut loss_term = [0; 64];
    loss_term[2] = 145;
    loss_term[8..16].fill(0x7F);
    let cases = [
        ("too long", too_long),
        ("an impossible loss term", frame(1, &loss_term)),
        ("a wrong checksum", damaged),
        ("frame 2 first", frame(2, &message)),
        ("another version", wrong(0, 9)),
        ("an unknown kind", wrong(2, 77)),
        ("an unknown control message", wrong(2, 191)),
        ("an impossible term", wrong(15, 0xFF)),
        ("reserved bytes", wrong(6, 1)),
        ("garbage", vec![0x5A; 999]),
    ];
    for (what, bytes) in cases {
        let before = refused(&cluster, 0);
        let mut peer = RawPeer::connect(&mut cluster, 0, &hello(3, 1));
        let message = peer.message(&bytes);
        peer.send(&mut cluster, &message);
        peer.await_close(&mut cluster);
        assert_eq!(refused(&cluster, 0), before + 1, "{what}");
    }
    cluster.trade(&mut clients, 2);
    assert_eq!((cluster.leader(), cluster.view(0).term), (Some(leader), term));

    // The real node 3 can still connect.
    cluster.nodes[2].start();
    cluster.await_convergence();
}

/// Regression (databend#16175): a node treated a higher term that it had only observed as a vote in
/// that term. A node with a shorter log could then win, and an acknowledged order was lost.
#[test]
fn observed_term_is_not_a_vote() {
    const OBSERVED: u8 = 50;
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    cluster.await_convergence();
    let leader = cluster.leader().unwrap();
    let whole = (leader + 1) % 3;
    let behind = (leader + 2) % 3;
    cluster.nodes[behind].running = None;
    cluster.trade(&mut clients, 2);
    cluster.nodes[leader].running = None;
    // A message with the dead leader's id carries a term in which no vote was requested.
    let node_id = |at: usize| at as u64 + 1;
    cluster.run("the end of its connection", |cluster| cluster.nodes[whole].counter(CounterId::PeersConnected) == 0);
    let ours = hello(node_id(leader), node_id(whole));
    let mut peer = RawPeer::connect(&mut cluster, whole, &ours);
    let mut message = [0; 64];
    message[2] = 9;
    message[8] = OBSERVED;
    message[24] = 1;
    let message = peer.message(&frame(1, &message));
    peer.send(&mut cluster, &message);
    cluster.run("the term is seen", |cluster| cluster.view(whole).term >= u64::from(OBSERVED));
    drop(peer);
    cluster.nodes[behind].start();
    assert_eq!(cluster.await_leader(), whole, "only this one has everything");
    let mut clients = cluster.log_in(clients.map(|client| client.messages));
    cluster.trade(&mut clients, 3);
}

/// Regression: an unauthenticated client kept twenty connections open to each node, reopening them
/// whenever they were closed. That used every slot, so a restarted node could not reconnect.
#[test]
fn connection_flood_does_not_block_peers() {
    let mut cluster = Cluster::new();
    cluster.await_leader();
    cluster.nodes[2].running = None;
    cluster.await_leader();
    let both = (0..200).map(|number| number % 2);
    let mut flood: Vec<_> = both.map(|at| (at, RawPeer::new(&cluster, at))).collect();
    let mut step = |cluster: &mut Cluster| {
        cluster.step();
        for (at, peer) in &mut flood {
            peer.poll();
            if peer.is_closed {
                *peer = RawPeer::new(cluster, *at);
            }
        }
    };
    (0..100).for_each(|_| step(&mut cluster));
    cluster.nodes[2].start();
    (0..500).for_each(|_| step(&mut cluster));
    assert_eq!(cluster.nodes[2].counter(CounterId::PeersConnected), 2);
    cluster.await_convergence();
}

/// Regression: 200 bytes without the key named a dead node and a reason. `cluster status` showed the reason as that
/// node's, with the advice to delete a data directory, and `promote` was refused because the node was "alive".
#[test]
fn unauthenticated_bytes_change_no_status() {
    let mut cluster = Cluster::new();
    cluster.await_leader();
    cluster.nodes[2].running = None;
    cluster.await_leader();
    cluster.run_for(Duration::from_millis(100));
    let link = |cluster: &mut Cluster| {
        let node = cluster.view(0).members.remove(2);
        (node.connected, node.error, node.version)
    };
    let before = link(&mut cluster);
    let changed = |at, value| with_byte(hello(3, 1), at, value);
    // An attacker can record an opening. This one has another release.
    let recorded = opening(KEY, &changed(180, 99)).0;
    let cases = [
        ("a refusal", with_byte(recorded.clone(), 10, 3)),
        ("another cluster", opening(OTHER_KEY, &changed(20, 9)).0),
        ("a replayed refused opening", opening(KEY, &changed(50, 9)).0),
        ("a wrong confirmation", [recorded, vec![3; 17]].concat()),
    ];
    for (what, bytes) in cases {
        let count = refused(&cluster, 0);
        let mut client = RawPeer::new(&cluster, 0);
        client.send(&mut cluster, &bytes);
        client.await_close(&mut cluster);
        assert_eq!(refused(&cluster, 0), count + 1, "{what}");
        assert_eq!(link(&mut cluster), before, "{what}");
    }
}

/// Regression: an unauthenticated hello, with the id of a fenced node, permanently marked that node as
/// notified of the promotion.
#[test]
fn an_unauthenticated_hello_does_not_mark_a_fenced_node_as_notified() {
    let mut venue = Venue::with_standby();
    venue.lose_site();
    venue.promote("the power of site A is off").unwrap();
    venue.await_standby();
    let cluster = &mut venue.cluster;
    let mut client = RawPeer::open(cluster, STANDBY, &hello(1, 4));
    assert_eq!(client.read_response(cluster), Some(13), "refused as fenced");
    // An attacker who replays an opening has only the bytes of the response.
    let reflected = client.received[RESPONSE - 17..].to_vec();
    let _ = client.stream.write(&reflected);
    client.await_close(cluster);
    assert_eq!(fenced_nodes(cluster, STANDBY), [1, 2, 3].map(|node| (node, false)));
}

/// Regression: a process without the key listened at a dead node's address. Its 12 bytes were shown as that node's
/// refusal, with the advice to delete a data directory or to stop this node.
#[test]
fn an_unauthenticated_refusal_is_shown_as_such_and_without_destructive_advice() {
    let mut venue = Venue::with_standby();
    venue.lose_site();
    let cluster = &mut venue.cluster;
    let listener = cluster.network.listen(address(cluster, 0), 16).unwrap();
    let mut open = Vec::new();
    for reason in [3, 9, 13] {
        // Long enough for several attempts.
        for _ in 0..500 {
            cluster.step();
            if let Ok(mut stream) = listener.accept() {
                stream.write_all(&with_byte(b"LKSGROUP\0\0\0\0".to_vec(), 10, reason)).unwrap();
                open.push(stream);
            }
        }
        let error = cluster.view(STANDBY).members.remove(0).error.unwrap();
        assert!(error.contains("unauthenticated") && !error.contains("delete") && !error.contains("stop"), "{error}");
    }
}

/// Regression: refused connections did not count towards the limit, and kept their slots while their sender kept them
/// open. A flood of them left no slot for a peer that had restarted.
#[test]
fn refused_connections_that_stay_open_do_not_delay_a_peer() {
    let mut cluster = Cluster::new();
    cluster.await_leader();
    cluster.nodes[2].running = None;
    cluster.await_leader();
    let mut flood = Vec::new();
    let mut step = |cluster: &mut Cluster| {
        let mut client = RawPeer::new(cluster, 0);
        client.send(cluster, &[0xA5; OPENING]);
        flood.push(client);
        cluster.step();
    };
    (0..200).for_each(|_| step(&mut cluster));
    assert!(refused(&cluster, 0) > 60, "the flood has arrived");
    cluster.nodes[2].start();
    (0..50).for_each(|_| step(&mut cluster));
    assert_eq!(cluster.nodes[2].counter(CounterId::PeersConnected), 2);
}

/// Regression: a node stalled for two seconds, and its peers reconnected meanwhile. It still had
/// their old connections, refused the new ones, and logged a duplicate node id. The same happened
/// to a peer whose host rebooted quickly.
#[test]
fn reconnecting_peer_is_not_a_duplicate_node() {
    let mut cluster = Cluster::new();
    cluster.await_leader();
    cluster.nodes[0].hanging = Some(AgentName::Consensus);
    cluster.run_for(Duration::from_millis(2_500));
    assert_eq!(cluster.nodes[2].counter(CounterId::PeersConnected), 1);
    cluster.nodes[0].hanging = None;
    cluster.run_for(Duration::from_secs(1));
    cluster.nodes[2].running = None;
    cluster.await_leader();

    // Each connection stays open and silent, as if its FIN had been lost.
    let connect = |cluster: &mut Cluster, start: u8| {
        let mut peer = RawPeer::open(cluster, 0, &with_byte(hello(3, 1), 128, start));
        let response = peer.read_response(cluster);
        if response == Some(0) {
            let confirmation = peer.encrypt(&[0]);
            peer.send(cluster, &confirmation);
            peer.receive(cluster, RESPONSE + 1);
        }
        (response, peer)
    };
    cluster.run_for(Duration::from_millis(100));
    let _old = connect(&mut cluster, 1);
    let same_process = connect(&mut cluster, 1);
    assert_eq!(same_process.0, Some(0), "it replaces the old connection");
    assert_eq!(connect(&mut cluster, 2).0, None, "closed without a refusal");
    assert_eq!(connect(&mut cluster, 2).0, Some(0));
    assert_eq!([0, 1].map(|at| refused(&cluster, at)), [0, 0]);
}

/// A peer of a later release sends an ignorable kind, and a ping with an unknown number and appended bytes.
#[test]
fn extensions_of_a_later_release_are_ignored() {
    let mut cluster = Cluster::new();
    cluster.await_leader();
    cluster.nodes[2].running = None;
    cluster.await_leader();
    cluster.run_for(Duration::from_millis(100));
    let before = refused(&cluster, 0);
    let mut peer = RawPeer::connect(&mut cluster, 0, &with_byte(hello(3, 1), 255, 1));
    let mut unknown = [7; 100];
    let mut ping = [7; 100];
    let mut damage = [7; 100];
    unknown[..3].copy_from_slice(&[0, 0, 255]);
    ping[..8].copy_from_slice(&[0, 0, 150, 0, 0, 0, 0, 0]);
    damage[..8].copy_from_slice(&[0, 0, 170, 0, 0, 0, 0, 0]);
    let message = peer.message(&[frame(1, &unknown), frame(2, &ping), frame(3, &damage)].concat());
    peer.send(&mut cluster, &message);
    cluster.run("the last message to take effect", |cluster| {
        cluster.view(0).members[2].repaired_files == u64::from_le_bytes([7; 8])
    });
    assert_eq!(cluster.view(0).members[2].protocol, Some(0));
    assert_eq!(refused(&cluster, 0), before);
}

#[test]
fn status_has_the_logged_release_of_a_node_that_is_down() {
    let mut cluster = Cluster::new();
    cluster.await_leader();
    cluster.run_for(Duration::from_secs(2));
    cluster.nodes[2].running = None;
    cluster.nodes[0].running = None;
    cluster.nodes[0].start();
    cluster.await_leader();
    cluster.run_for(Duration::from_secs(2));
    let members = cluster.view(0).members;
    assert!(!members[2].connected && members[2].version.is_some());
    assert_eq!(members[2].version, members[0].version);
}
