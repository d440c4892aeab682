//! Replicas compare the bytes that they have for clients.
//!
//! Regression: only events were compared. A release with a changed OUCH encoder passed every check, and after a
//! failover it replayed other bytes under the same numbers.

use crate::support::harness::{Cluster, Node};
use lockstep_config::STREAM_DIRECTORY;
use lockstep_journal::storage::{MemoryStorage, Storage};
use lockstep_journal::stream::{Begin, StreamOptions, StreamReader, StreamWriter};
use lockstep_runtime::fatal::ExitCode;
use lockstep_storage::streams::day_directories;
use std::time::Duration;

const SESSIONS: [u32; 2] = [1, 2];

fn day(node: &Node) -> MemoryStorage {
    let root = node.disk.open_directory(STREAM_DIRECTORY).unwrap();
    let newest = day_directories(&root).unwrap().remove(0);
    root.open_directory(&newest).unwrap()
}

fn packets(node: &Node, session: u32) -> Vec<Vec<u8>> {
    let mut bytes = vec![0; 1 << 16];
    let mut reader = StreamReader::of_files(&day(node), session).unwrap();
    let length = reader.read(1, &mut bytes).unwrap().length;
    let mut rest = &bytes[..length];
    let mut packets = Vec::new();
    while let [high, low, ..] = *rest {
        let (packet, later) = rest.split_at(2 + usize::from(u16::from_be_bytes([high, low])));
        packets.push(packet.to_vec());
        rest = later;
    }
    packets
}

/// Stops a node, and leaves the intact files that its stream agent would have written if its encoder differed in one
/// bit of Order Accepted. Its log and its events stay the same.
fn stop_with_other_encoder(cluster: &mut Cluster, at: usize) {
    cluster.stop(at);
    let node = &cluster.nodes[at];
    let streams = SESSIONS.map(|session| (session, packets(node, session)));
    let mut writer = StreamWriter::new(StreamOptions::default());
    let mut changed = 0;
    writer.begin_day(day(node), Begin::Fresh).unwrap();
    for (session, packets) in streams {
        let slot = writer.add_session(session).unwrap();
        for (number, mut packet) in (1..).zip(packets) {
            if packet[3] == b'A' {
                packet[20] ^= 1;
                changed += 1;
            }
            writer.append(slot, number, &packet).unwrap();
        }
    }
    writer.flush_all().unwrap();
    assert!(changed >= 2);
}

fn await_halt(cluster: &mut Cluster, wrong: usize) {
    cluster.nodes[wrong].may_exit = true;
    cluster.run("the wrong node to exit", |cluster| {
        assert_ne!(cluster.leader(), Some(wrong), "it serves clients");
        cluster.nodes[wrong].exit.is_some()
    });
    cluster.nodes[wrong].may_exit = false;
    let fatal = cluster.nodes[wrong].exit.take().unwrap();
    assert_eq!(fatal.code, ExitCode::Diverged);
    assert!(fatal.message.contains("output to clients"), "{fatal}");
}

fn await_match(cluster: &mut Cluster) {
    cluster.await_convergence();
    cluster.run_for(Duration::from_millis(300));
    for member in cluster.view(0).members {
        let streams = member.stream_checksum.unwrap();
        assert!(streams.same_index > 0 && streams.diverged_index.is_none());
        assert_ne!(u64::from_str_radix(&streams.digest, 16), Ok(0));
    }
}

#[test]
fn a_node_with_another_encoder_halts_and_its_next_start_rewrites_the_streams() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    await_match(&mut cluster);
    let leader = cluster.leader().unwrap();
    let wrong = (leader + 1) % 3;
    stop_with_other_encoder(&mut cluster, wrong);
    cluster.nodes[wrong].start();
    await_halt(&mut cluster, wrong);
    cluster.trade(&mut clients, 2);

    cluster.nodes[wrong].start();
    await_match(&mut cluster);
    for session in SESSIONS {
        let [own, right] = [wrong, leader].map(|at| packets(&cluster.nodes[at], session));
        assert_eq!(own, right);
    }
}

#[test]
fn two_nodes_with_different_encoders_serve_no_client_until_a_third_decides() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    cluster.trade(&mut clients, 1);
    await_match(&mut cluster);
    let wrong = (cluster.leader().unwrap() + 1) % 3;
    let right = (wrong + 1) % 3;
    let third = (wrong + 2) % 3;
    stop_with_other_encoder(&mut cluster, wrong);
    (0..3).for_each(|at| cluster.nodes[at].running = None);
    cluster.nodes[wrong].start();
    cluster.nodes[right].start();
    for _ in 0..3_000 {
        cluster.step();
        assert_eq!(cluster.leader(), None);
    }
    let peer = cluster.view(right).members.remove(wrong);
    assert_eq!(peer.digest.unwrap().diverged_index, None);
    assert!(peer.stream_checksum.unwrap().diverged_index.is_some());
    cluster.nodes[third].start();
    await_halt(&mut cluster, wrong);
    let mut clients = cluster.log_in(clients.map(|client| client.messages));
    cluster.trade(&mut clients, 2);
}

/// The checksum must not depend on whether files were continued, cut back to a snapshot or rewritten.
#[test]
fn every_kind_of_restart_arrives_at_the_same_checksum() {
    let mut cluster = Cluster::new();
    let mut clients = cluster.log_in(Default::default());
    let at = (cluster.leader().unwrap() + 1) % 3;
    let stops: [fn(&mut Cluster, usize); 4] = [
        |cluster, at| cluster.nodes[at].lose_power(),
        |cluster, at| _ = crate::support::snapshots::stop_with_snapshot(cluster, at),
        |cluster, at| cluster.nodes[at].running = None,
        |cluster, at| cluster.nodes[at].lose_power(),
    ];
    let mut trades = 1..;
    for stop in stops {
        // More than one interval of the index.
        (trades.by_ref().take(35)).for_each(|trades| cluster.trade(&mut clients, trades));
        await_match(&mut cluster);
        stop(&mut cluster, at);
        cluster.nodes[at].start();
        await_match(&mut cluster);
    }
}
