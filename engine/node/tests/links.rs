//! Unauthenticated and faulty peers connect to a node. Each is rejected with a reason and counted,
//! and the cluster is unaffected.
//!
//! The messages are encoded here from docs/cluster-protocol.md, independently of the node's
//! encoder.

use super::fencing::fenced_nodes;
use super::harness::Cluster;
use super::site::{STANDBY, Venue};
use super::stepped::CLIENTS;
use lockstep_api::config::AgentName;
use lockstep_journal::Checksum;
use lockstep_journal::seal::SealKey;
use lockstep_net::MemoryStream;
use lockstep_runtime::counters::CounterId;
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::time::Duration;

const HELLO: usize = 216;

/// Returns the hello that node `from` sends to node `to`.
fn hello(from: u64, to: u64) -> Vec<u8> {
    let mut bytes = vec![0; HELLO];
    bytes[..8].copy_from_slice(b"LKSGROUP");
    bytes[16..24].copy_from_slice(&from.to_le_bytes());
    bytes[24..32].copy_from_slice(&to.to_le_bytes());
    bytes[32..48].fill(1);
    bytes[48..56].copy_from_slice(&(1u64 << 20).to_le_bytes());
    bytes[64..80].fill(7);
    bytes[80..96].fill(from as u8);
    bytes[11] = 1;
    bytes[192] = 1;
    for voter in 1..=3 {
        bytes[96 + 8 * voter] = voter as u8;
    }
    bytes
}

fn mac(key: &[u8], connecting: &[u8], listening: &[u8]) -> Vec<u8> {
    let transcript = [&[1], connecting, listening].concat();
    SealKey::new(key).unwrap().mac(&transcript).to_vec()
}

fn frame(number: u64, content: &[u8]) -> Vec<u8> {
    let mut head = vec![0; 16];
    head[..4].copy_from_slice(&(content.len() as u32).to_le_bytes());
    head[8..].copy_from_slice(&number.to_le_bytes());
    head.extend_from_slice(&content[..content.len().min(64)]);
    let checksum = Checksum::of(&head).0;
    head[4..8].copy_from_slice(&checksum[..4]);
    head.extend_from_slice(&content[content.len().min(64)..]);
    head
}

/// A connection on the peer protocol whose bytes the test writes.
struct RawPeer {
    stream: MemoryStream,
    received: Vec<u8>,
    is_closed: bool,
}

/// Returns the address on which a node listens for peers.
fn address(cluster: &Cluster, at: usize) -> SocketAddr {
    let member = cluster.nodes[at].config.cluster.this_node();
    member.unwrap().address.socket_addr().unwrap()
}

impl RawPeer {
    fn new(cluster: &Cluster, at: usize) -> Self {
        Self::with(cluster.network.connect(CLIENTS, address(cluster, at)))
    }

    fn with(stream: MemoryStream) -> Self {
        Self {
            stream,
            received: Vec::new(),
            is_closed: false,
        }
    }

    fn send(&mut self, cluster: &mut Cluster, bytes: &[u8]) {
        let mut sent = 0;
        cluster.run("the bytes to be sent", |_| {
            match self.stream.write(&bytes[sent..]) {
                Ok(length) => sent += length,
                Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::WouldBlock),
            }
            sent == bytes.len()
        });
    }

    fn poll(&mut self) {
        let mut bytes = [0; 4096];
        match self.stream.read(&mut bytes) {
            Ok(0) => self.is_closed = true,
            Ok(length) => self.received.extend_from_slice(&bytes[..length]),
            Err(error) => self.is_closed |= error.kind() != std::io::ErrorKind::WouldBlock,
        }
    }

    fn receive(&mut self, cluster: &mut Cluster, length: usize) {
        cluster.run("a response", |_| {
            self.poll();
            self.received.len() >= length
        });
    }

    fn await_close(&mut self, cluster: &mut Cluster) {
        cluster.run("the connection to close", |_| {
            self.poll();
            self.is_closed
        });
    }
}

fn refused(cluster: &Cluster, at: usize) -> u64 {
    cluster.nodes[at].counter(CounterId::PeerRejections)
}

const KEY: &[u8] = b"the key of this cluster";

/// A port scanner, a node of another cluster, an outdated key or a replayed handshake must not
/// cause an election, and must be easy to diagnose.
#[test]
fn invalid_handshakes_are_refused_with_reason_and_counted() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    let (leader, term) = (cluster.leader().unwrap(), cluster.view(0).term);
    let changed = |change: fn(&mut Vec<u8>)| {
        let mut hello = hello(2, 1);
        change(&mut hello);
        hello
    };
    // The reason is byte 10 of the response. A client that does not speak the protocol gets no
    // response.
    let cases = [
        ("garbage", vec![0xA5; 4096], None),
        ("a web browser", b"GET / HTTP/1.1\r\n\r\n".repeat(12), None),
        ("another version", changed(|h| h[8..10].fill(9)), Some(2)),
        ("another cluster", changed(|h| h[40] = 9), Some(3)),
        ("another segment length", changed(|h| h[50] = 9), Some(4)),
        ("not a member", changed(|h| h[16] = 9), Some(5)),
        ("the node's own id", changed(|h| h[16] = 1), Some(6)),
        ("meant for another node", changed(|h| h[24] = 3), Some(7)),
        ("an id that is already connected", hello(2, 1), Some(9)),
        ("another policy", changed(|h| h[11] = 2), Some(11)),
        ("other members", changed(|h| h[128] = 4), Some(12)),
        ("a fenced timeline", changed(|h| h[192] = 9), Some(13)),
    ];
    for (what, bytes, reason) in cases {
        let before = refused(&cluster, 0);
        let mut peer = RawPeer::new(&cluster, 0);
        peer.send(&mut cluster, &bytes);
        peer.await_close(&mut cluster);
        let code = peer.received.get(..HELLO).map(|refusal| refusal[10]);
        assert_eq!(code, reason, "{what}");
        // Regression: a refusal disclosed the cluster id, journal id and membership, which an
        // unauthenticated peer could then echo.
        let disclosed = peer.received.iter().skip(11).take(HELLO - 11);
        let disclosed: u32 = disclosed.map(|byte| u32::from(*byte)).sum();
        // Only a node on an older timeline gets more: the current timeline.
        assert_eq!(disclosed, u32::from(reason == Some(13)), "{what}");
        assert_eq!(refused(&cluster, 0), before + 1, "{what}");
    }
    cluster.trade(&mut clients, 2);
    assert_eq!(
        (cluster.leader(), cluster.view(0).term),
        (Some(leader), term)
    );
}

/// Regression: an attacker took over the address of a stopped node. The peers connected and sent
/// their MAC first, which allowed an offline dictionary attack on the cluster key.
#[test]
fn impostor_gets_no_mac_for_offline_attack() {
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
    impostor.receive(&mut cluster, HELLO);
    let theirs = impostor.received.clone();
    let mut ours = hello(1, u64::from(theirs[16]));
    // The impostor echoes the cluster id from the peer's hello.
    ours[32..48].copy_from_slice(&theirs[32..48]);
    let guessed = SealKey::new(b"a password of the cluster").unwrap();
    let mac = guessed.mac(&[&[2], &theirs[..], &ours].concat());
    impostor.send(&mut cluster, &[&ours[..], &mac].concat());
    impostor.await_close(&mut cluster);
    let refusal = &impostor.received[HELLO..];
    assert_eq!((refusal.len(), refusal[10]), (HELLO, 8), "another key");
    assert!(refusal[11..].iter().all(|byte| *byte == 0));
}

/// Node 3 is down and is impersonated: first without the key, then by a faulty peer that has it.
#[test]
fn faulty_or_forged_peer_loses_only_its_connection() {
    let mut cluster = Cluster::new();
    cluster.run("a leader", |cluster| cluster.leader().is_some());
    cluster.nodes[2].running = None;
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    let (leader, term) = (cluster.leader().unwrap(), cluster.view(0).term);
    let handshake = |cluster: &mut Cluster, key: &[u8]| {
        let mut peer = RawPeer::new(cluster, 0);
        let ours = hello(3, 1);
        peer.send(cluster, &ours);
        peer.receive(cluster, HELLO + 32);
        let response = mac(key, &ours, &peer.received[..HELLO]);
        peer.send(cluster, &response);
        (peer, response)
    };
    let before = refused(&cluster, 0);
    let (mut peer, _) = handshake(&mut cluster, b"the key of another cluster");
    peer.await_close(&mut cluster);
    assert_eq!(peer.received[HELLO + 32 + 10], 8, "another key");

    let (peer, old_mac) = handshake(&mut cluster, KEY);
    drop(peer);
    (0..50).for_each(|_| cluster.step());
    let mut peer = RawPeer::new(&cluster, 0);
    peer.send(&mut cluster, &[hello(3, 1), old_mac].concat());
    peer.await_close(&mut cluster);
    assert_eq!(peer.received[HELLO + 32 + 10], 8, "a replayed handshake");
    assert_eq!(refused(&cluster, 0), before + 2);

    // A valid heartbeat with this term would depose the leader. None of these malformed ones may.
    let mut message = [0; 64];
    (message[2], message[8]) = (8, 1);
    let wrong = |at: usize, value: u8| {
        let mut message = message;
        message[at] = value;
        frame(1, &message)
    };
    let mut damaged = frame(1, &message);
    damaged[30] ^= 1;
    let too_long = [&u32::MAX.to_le_bytes()[..], &[0; 12]].concat();
    let cases = [
        ("too long", too_long),
        ("a wrong checksum", damaged),
        ("frame 2 first", frame(2, &message)),
        ("another version", wrong(0, 9)),
        ("an unknown kind", wrong(2, 77)),
        ("an unknown control message", wrong(2, 200)),
        ("an impossible term", wrong(15, 0xFF)),
        ("reserved bytes", wrong(6, 1)),
        ("garbage", vec![0x5A; 999]),
    ];
    for (what, bytes) in cases {
        let before = refused(&cluster, 0);
        let (mut peer, _) = handshake(&mut cluster, KEY);
        peer.send(&mut cluster, &bytes);
        peer.await_close(&mut cluster);
        assert_eq!(refused(&cluster, 0), before + 1, "{what}");
    }
    cluster.trade(&mut clients, 2);
    assert_eq!(
        (cluster.leader(), cluster.view(0).term),
        (Some(leader), term)
    );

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
    let (whole, behind) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.nodes[behind].running = None;
    cluster.trade(&mut clients, 2);
    cluster.nodes[leader].running = None;
    // A message with the dead leader's id carries a term in which no vote was requested.
    let node_id = |at: usize| at as u64 + 1;
    cluster.run("the end of its connection", |cluster| {
        cluster.nodes[whole].counter(CounterId::PeersConnected) == 0
    });
    let ours = hello(node_id(leader), node_id(whole));
    let mut peer = RawPeer::new(&cluster, whole);
    peer.send(&mut cluster, &ours);
    peer.receive(&mut cluster, HELLO + 32);
    let response = mac(KEY, &ours, &peer.received[..HELLO]);
    let mut message = [0; 64];
    (message[2], message[8], message[24]) = (9, OBSERVED, 1);
    peer.send(&mut cluster, &[&response[..], &frame(1, &message)].concat());
    cluster.run("the term is seen", |cluster| {
        cluster.view(whole).term >= u64::from(OBSERVED)
    });
    drop(peer);
    cluster.nodes[behind].start();
    assert_eq!(
        cluster.await_leader(),
        whole,
        "only this one has everything"
    );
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

/// Regression: 200 bytes without the key named a dead node and a reason. `cluster status` showed the reason as that node's, with the
/// advice to delete a data directory, and `promote` was refused because the node was "alive".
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
    let changed = |at: usize, value: u8| {
        let mut hello = hello(3, 1);
        hello[at] = value;
        hello
    };
    let cases = [
        ("a refusal", changed(10, 3)),
        ("another cluster", changed(40, 9)),
        ("a wrong MAC", [changed(56, 99), vec![0; 32]].concat()),
        ("a late refusal", [hello(3, 1), changed(10, 3)].concat()),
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

/// Regression: a hello without a MAC, with the id of a fenced node, permanently marked that node as
/// notified of the promotion.
#[test]
fn an_unauthenticated_hello_does_not_mark_a_fenced_node_as_notified() {
    let mut venue = Venue::with_standby();
    venue.lose_site();
    venue.promote("the power of site A is off").unwrap();
    venue.await_standby();
    let cluster = &mut venue.cluster;
    let mut client = RawPeer::new(cluster, STANDBY);
    client.send(cluster, &hello(1, 4));
    client.receive(cluster, HELLO + 32);
    assert_eq!(client.received[10], 13, "refused as fenced");
    // The only MAC that it has is the one in the refusal.
    let reflected = client.received[HELLO..].to_vec();
    let _ = client.stream.write(&reflected);
    client.await_close(cluster);
    assert_eq!(
        fenced_nodes(cluster, STANDBY),
        [1, 2, 3].map(|node| (node, false))
    );
}

/// Regression: refused connections did not count towards the limit, and kept their slots while their sender kept them open. A flood of
/// them left no slot for a peer that had restarted.
#[test]
fn refused_connections_that_stay_open_do_not_delay_a_peer() {
    let mut cluster = Cluster::new();
    cluster.await_leader();
    cluster.nodes[2].running = None;
    cluster.await_leader();
    let mut flood = Vec::new();
    let mut step = |cluster: &mut Cluster| {
        let mut client = RawPeer::new(cluster, 0);
        client.send(cluster, &[0xA5; HELLO]);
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
        let mut ours = hello(3, 1);
        ours[168] = start;
        let mut peer = RawPeer::new(cluster, 0);
        peer.send(cluster, &ours);
        cluster.run("a response or a close", |_| {
            peer.poll();
            peer.is_closed || peer.received.len() >= HELLO
        });
        if peer.received.get(10) == Some(&0) {
            peer.receive(cluster, HELLO + 32);
            let mac = mac(KEY, &ours, &peer.received[..HELLO]);
            peer.send(cluster, &mac);
            peer.receive(cluster, HELLO + 32 + 1);
        }
        peer
    };
    cluster.run_for(Duration::from_millis(100));
    let _old = connect(&mut cluster, 1);
    let same_process = connect(&mut cluster, 1);
    assert_eq!(
        same_process.received[10], 0,
        "it replaces the old connection"
    );
    let restarted = connect(&mut cluster, 2);
    assert_eq!(restarted.received.get(10), None, "closed without a refusal");
    assert_eq!(connect(&mut cluster, 2).received[10], 0);
    assert_eq!([0, 1].map(|at| refused(&cluster, at)), [0, 0]);
}
