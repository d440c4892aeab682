//! Strangers connect to a node of a group. Each is refused with its reason and counted, and the group goes on.
//!
//! The bytes are written here by docs/cluster-protocol.md, not by the node's code.

use super::by_hand::CLIENTS;
use super::cut_off::cut_off;
use super::group::Group;
use super::site::{STANDBY, Venue};
use lockstep_api::config::AgentName;
use lockstep_journal::Checksum;
use lockstep_journal::seal::SealKey;
use lockstep_net::MemoryStream;
use lockstep_runtime::counters::CounterId;
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::time::Duration;

const HELLO: usize = 216;

/// As node `from` of the group says it to node `to`.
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

fn proof(key: &[u8], connecting: &[u8], listening: &[u8]) -> Vec<u8> {
    let said = [&[1], connecting, listening].concat();
    SealKey::new(key).unwrap().mac(&said).to_vec()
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

/// Somebody who connects to the address where nodes listen.
struct Stranger {
    stream: MemoryStream,
    heard: Vec<u8>,
    is_over: bool,
}

/// Where a node listens for others.
fn address(group: &Group, at: usize) -> SocketAddr {
    let member = group.nodes[at].config.cluster.this_node();
    member.unwrap().address
}

impl Stranger {
    fn new(group: &Group, at: usize) -> Self {
        Self::with(group.network.connect(CLIENTS, address(group, at)))
    }

    fn with(stream: MemoryStream) -> Self {
        Self {
            stream,
            heard: Vec::new(),
            is_over: false,
        }
    }

    fn say(&mut self, group: &mut Group, bytes: &[u8]) {
        let mut sent = 0;
        group.run("room for a stranger's bytes", |_| {
            match self.stream.write(&bytes[sent..]) {
                Ok(length) => sent += length,
                Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::WouldBlock),
            }
            sent == bytes.len()
        });
    }

    fn listen(&mut self) {
        let mut bytes = [0; 4096];
        match self.stream.read(&mut bytes) {
            Ok(0) => self.is_over = true,
            Ok(length) => self.heard.extend_from_slice(&bytes[..length]),
            Err(error) => self.is_over |= error.kind() != std::io::ErrorKind::WouldBlock,
        }
    }

    fn hear(&mut self, group: &mut Group, length: usize) {
        group.run("an answer to a stranger", |_| {
            self.listen();
            self.heard.len() >= length
        });
    }

    fn be_refused(&mut self, group: &mut Group) {
        group.run("the end of a stranger's connection", |_| {
            self.listen();
            self.is_over
        });
    }
}

fn refused(group: &Group, at: usize) -> u64 {
    group.nodes[at].counter(CounterId::PeerRejections)
}

const KEY: &[u8] = b"the key of this group";

/// A port scanner, a node of another venue, a node with yesterday's key, or a replayed greeting must not cost the group its
/// leader, nor its operator an hour of searching.
#[test]
fn each_stranger_is_refused_with_the_reason_and_counted_and_the_group_goes_on() {
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    let (leader, term) = (group.leader().unwrap(), group.view(0).term);
    let changed = |change: fn(&mut Vec<u8>)| {
        let mut hello = hello(2, 1);
        change(&mut hello);
        hello
    };
    // The reason is byte 10 of the answer. Who is no node gets none.
    let cases = [
        ("garbage", vec![0xA5; 4096], None),
        ("a web browser", b"GET / HTTP/1.1\r\n\r\n".repeat(12), None),
        ("another version", changed(|h| h[8..10].fill(9)), Some(2)),
        ("another cluster", changed(|h| h[40] = 9), Some(3)),
        ("another segment length", changed(|h| h[50] = 9), Some(4)),
        ("no member", changed(|h| h[16] = 9), Some(5)),
        ("our own number", changed(|h| h[16] = 1), Some(6)),
        ("meant for another node", changed(|h| h[24] = 3), Some(7)),
        ("a number that is connected", hello(2, 1), Some(9)),
        ("another policy", changed(|h| h[11] = 2), Some(11)),
        ("other members", changed(|h| h[128] = 4), Some(12)),
        (
            "a lineage that has to end",
            changed(|h| h[192] = 9),
            Some(13),
        ),
    ];
    for (what, bytes, reason) in cases {
        let before = refused(&group, 0);
        let mut stranger = Stranger::new(&group, 0);
        stranger.say(&mut group, &bytes);
        stranger.be_refused(&mut group);
        let told = stranger.heard.get(..HELLO).map(|refusal| refusal[10]);
        assert_eq!(told, reason, "{what}");
        // Story: a refusal named the cluster, the journal and the members, and a stranger could answer with them.
        let told_more = stranger.heard.iter().skip(11).take(HELLO - 11);
        let told_more: u32 = told_more.map(|byte| u32::from(*byte)).sum();
        // A node of an older history is told which one goes on.
        assert_eq!(told_more, u32::from(reason == Some(13)), "{what}");
        assert_eq!(refused(&group, 0), before + 1, "{what}");
    }
    group.trade(&mut clients, 2);
    assert_eq!((group.leader(), group.view(0).term), (Some(leader), term));
}

/// Story: somebody took the address of a node that was down. The others connected and proved that they have the group's key. With this
/// proof he tried passwords on machines of his own, and one of them was the key.
#[test]
fn an_impostor_gets_nothing_against_which_he_could_try_keys() {
    let mut group = Group::new();
    group.await_leader();
    group.nodes[0].running = None;
    let listener = group.network.listen(address(&group, 0), 8).unwrap();
    let mut stream = None;
    group.run("another node", |_| {
        stream = stream.take().or_else(|| listener.accept().ok());
        stream.is_some()
    });
    let mut impostor = Stranger::with(stream.unwrap());
    impostor.hear(&mut group, HELLO);
    let theirs = impostor.heard.clone();
    let mut ours = hello(1, u64::from(theirs[16]));
    // What the group told him earlier.
    ours[32..48].copy_from_slice(&theirs[32..48]);
    let guessed = SealKey::new(b"a password of the group").unwrap();
    let proof = guessed.mac(&[&[2], &theirs[..], &ours].concat());
    impostor.say(&mut group, &[&ours[..], &proof].concat());
    impostor.be_refused(&mut group);
    let refusal = &impostor.heard[HELLO..];
    assert_eq!((refusal.len(), refusal[10]), (HELLO, 8), "another key");
    assert!(refusal[11..].iter().all(|byte| *byte == 0));
}

/// Node 3 is away, and somebody else answers for it: first without the key, then a broken node with it.
#[test]
fn a_broken_or_false_member_costs_only_its_connection() {
    let mut group = Group::new();
    group.run("a leader", |group| group.leader().is_some());
    group.nodes[2].running = None;
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    let (leader, term) = (group.leader().unwrap(), group.view(0).term);
    let greet = |group: &mut Group, key: &[u8]| {
        let mut stranger = Stranger::new(group, 0);
        let ours = hello(3, 1);
        stranger.say(group, &ours);
        stranger.hear(group, HELLO + 32);
        let answer = proof(key, &ours, &stranger.heard[..HELLO]);
        stranger.say(group, &answer);
        (stranger, answer)
    };
    let before = refused(&group, 0);
    let (mut stranger, _) = greet(&mut group, b"the key of another group");
    stranger.be_refused(&mut group);
    assert_eq!(stranger.heard[HELLO + 32 + 10], 8, "another key");

    let (stranger, old_proof) = greet(&mut group, KEY);
    drop(stranger);
    (0..50).for_each(|_| group.step());
    let mut stranger = Stranger::new(&group, 0);
    stranger.say(&mut group, &[hello(3, 1), old_proof].concat());
    stranger.be_refused(&mut group);
    assert_eq!(stranger.heard[HELLO + 32 + 10], 8, "a replayed greeting");
    assert_eq!(refused(&group, 0), before + 2);

    // A heartbeat of a term that nobody began would end this one, but not with any of these faults.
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
        ("an unknown notice", wrong(2, 200)),
        ("an impossible term", wrong(15, 0xFF)),
        ("reserved bytes", wrong(6, 1)),
        ("garbage", vec![0x5A; 999]),
    ];
    for (what, bytes) in cases {
        let before = refused(&group, 0);
        let (mut stranger, _) = greet(&mut group, KEY);
        stranger.say(&mut group, &bytes);
        stranger.be_refused(&mut group);
        assert_eq!(refused(&group, 0), before + 1, "{what}");
    }
    group.trade(&mut clients, 2);
    assert_eq!((group.leader(), group.view(0).term), (Some(leader), term));

    // The true node 3 is still welcome.
    group.nodes[2].start();
    group.agree();
}

/// S9, with whole nodes. A node had only seen a higher term, and this counted as a vote that it had given in that term: so a node with a
/// shorter log could win, and an acknowledged order was lost (databend#16175).
#[test]
fn s9_a_term_that_was_only_seen_is_no_vote() {
    const SEEN: u8 = 50;
    let mut group = Group::new();
    let mut clients = group.log_in(Default::default());
    group.trade(&mut clients, 1);
    group.agree();
    let leader = group.leader().unwrap();
    let (whole, behind) = ((leader + 1) % 3, (leader + 2) % 3);
    group.nodes[behind].running = None;
    group.trade(&mut clients, 2);
    group.nodes[leader].running = None;
    // A message of the dead leader's number names a term in which nobody has asked for a vote.
    let number = |at: usize| at as u64 + 1;
    group.run("the end of its connection", |group| {
        group.nodes[whole].counter(CounterId::PeersConnected) == 0
    });
    let ours = hello(number(leader), number(whole));
    let mut stranger = Stranger::new(&group, whole);
    stranger.say(&mut group, &ours);
    stranger.hear(&mut group, HELLO + 32);
    let answer = proof(KEY, &ours, &stranger.heard[..HELLO]);
    let mut message = [0; 64];
    (message[2], message[8], message[24]) = (9, SEEN, 1);
    stranger.say(&mut group, &[&answer[..], &frame(1, &message)].concat());
    group.run("the term is seen", |group| {
        group.view(whole).term >= u64::from(SEEN)
    });
    drop(stranger);
    group.nodes[behind].start();
    assert_eq!(group.await_leader(), whole, "only this one has everything");
    let mut clients = group.log_in(clients.map(|client| client.told));
    group.trade(&mut clients, 3);
}

/// Story: a stranger opened twenty connections to each node, and opened them again whenever they were closed. All places
/// were taken, so a node that had restarted could not come back. No key was needed for that.
#[test]
fn a_stranger_with_many_connections_does_not_keep_nodes_apart() {
    let mut group = Group::new();
    group.await_leader();
    group.nodes[2].running = None;
    group.await_leader();
    let both = (0..200).map(|number| number % 2);
    let mut strangers: Vec<_> = both.map(|at| (at, Stranger::new(&group, at))).collect();
    let mut pass = |group: &mut Group| {
        group.step();
        for (at, stranger) in &mut strangers {
            stranger.listen();
            if stranger.is_over {
                *stranger = Stranger::new(group, *at);
            }
        }
    };
    (0..100).for_each(|_| pass(&mut group));
    group.nodes[2].start();
    (0..500).for_each(|_| pass(&mut group));
    assert_eq!(group.nodes[2].counter(CounterId::PeersConnected), 2);
    group.agree();
}

/// Story: 200 bytes without the key named a dead node and a reason. `cluster status` showed the reason as that node's, with the
/// advice to delete a data directory, and `promote` was refused because the node was "alive".
#[test]
fn unauthenticated_bytes_change_no_status() {
    let mut group = Group::new();
    group.await_leader();
    group.nodes[2].running = None;
    group.await_leader();
    group.run_for(Duration::from_millis(100));
    let link = |group: &mut Group| {
        let node = group.view(0).members.remove(2);
        (node.connected, node.error, node.version)
    };
    let before = link(&mut group);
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
        let count = refused(&group, 0);
        let mut client = Stranger::new(&group, 0);
        client.say(&mut group, &bytes);
        client.be_refused(&mut group);
        assert_eq!(refused(&group, 0), count + 1, "{what}");
        assert_eq!(link(&mut group), before, "{what}");
    }
}

/// Story: a hello without a MAC, in the name of a fenced node, made the status say for good that this node knew of the promotion.
#[test]
fn an_unauthenticated_hello_does_not_mark_a_fenced_node_as_notified() {
    let mut venue = Venue::with_standby();
    venue.lose_site();
    venue.promote("the power of site A is off").unwrap();
    venue.await_standby();
    let group = &mut venue.group;
    let mut client = Stranger::new(group, STANDBY);
    client.say(group, &hello(1, 4));
    client.hear(group, HELLO + 32);
    assert_eq!(client.heard[10], 13, "refused as fenced");
    // The only MAC that it has is the one in the refusal.
    let reflected = client.heard[HELLO..].to_vec();
    let _ = client.stream.write(&reflected);
    client.be_refused(group);
    assert_eq!(cut_off(group, STANDBY), [1, 2, 3].map(|node| (node, false)));
}

/// Story: refused connections did not count towards the limit, and kept their slots while their sender kept them open. A flood of
/// them left no slot for a peer that had restarted.
#[test]
fn refused_connections_that_stay_open_do_not_delay_a_peer() {
    let mut group = Group::new();
    group.await_leader();
    group.nodes[2].running = None;
    group.await_leader();
    let mut flood = Vec::new();
    let mut step = |group: &mut Group| {
        let mut client = Stranger::new(group, 0);
        client.say(group, &[0xA5; HELLO]);
        flood.push(client);
        group.step();
    };
    (0..200).for_each(|_| step(&mut group));
    assert!(refused(&group, 0) > 60, "the flood has arrived");
    group.nodes[2].start();
    (0..50).for_each(|_| step(&mut group));
    assert_eq!(group.nodes[2].counter(CounterId::PeersConnected), 2);
}

/// Story: a node stalled for two seconds, and its peers connected again meanwhile. It still had their old connections, refused the
/// new ones, and logged that two nodes have the same number. The same happened to a peer whose machine had restarted quickly.
#[test]
fn a_peer_that_reconnects_is_not_taken_for_a_second_node() {
    let mut group = Group::new();
    group.await_leader();
    group.nodes[0].hanging = Some(AgentName::Consensus);
    group.run_for(Duration::from_millis(2_500));
    assert_eq!(group.nodes[2].counter(CounterId::PeersConnected), 1);
    group.nodes[0].hanging = None;
    group.run_for(Duration::from_secs(1));
    group.nodes[2].running = None;
    group.await_leader();

    // Each connection stays open and silent, as if its end had not arrived.
    let connect = |group: &mut Group, start: u8| {
        let mut ours = hello(3, 1);
        ours[168] = start;
        let mut peer = Stranger::new(group, 0);
        peer.say(group, &ours);
        group.run("an answer or the end", |_| {
            peer.listen();
            peer.is_over || peer.heard.len() >= HELLO
        });
        if peer.heard.get(10) == Some(&0) {
            peer.hear(group, HELLO + 32);
            let mac = proof(KEY, &ours, &peer.heard[..HELLO]);
            peer.say(group, &mac);
            peer.hear(group, HELLO + 32 + 1);
        }
        peer
    };
    group.run_for(Duration::from_millis(100));
    let _old = connect(&mut group, 1);
    let same_process = connect(&mut group, 1);
    assert_eq!(same_process.heard[10], 0, "it replaces the old connection");
    let restarted = connect(&mut group, 2);
    assert_eq!(restarted.heard.get(10), None, "closed without a refusal");
    assert_eq!(connect(&mut group, 2).heard[10], 0);
    assert_eq!([0, 1].map(|at| refused(&group, at)), [0, 0]);
}
