//! What can go wrong before a new node of a group has its log.

use crate::admin::good;
use crate::cluster::Cluster;
use crate::common::{PATIENCE, assert_end, assert_succeeds, binary, plan, wait_until};
use crate::proofs::{fill, take};
use crate::raw::Raw;
use crate::replace::{CLUSTER, NODES, cluster, status};
use crate::venue::{VenueDir, VenueOptions, VenueProcess};
use lockstep_testkit::child::WithDeadline;
use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Three nodes that have traded on two days, more than a segment on each, and have snapshots. Returns the place of the leader.
fn venue(path: &std::path::Path) -> (Cluster, usize) {
    let plan = VenueOptions {
        segment_bytes: 2 << 20,
        ..plan()
    };
    let group = Cluster::create(binary(), path, NODES, &plan, CLUSTER);
    let mut group = group.expect("three folders");
    (0..NODES).for_each(|at| group.start(at).expect("a node listens"));
    let first = group.nodes[0].folder.clone();
    wait_until("a leader", || status(&first).leader.is_some());
    let leader = status(&first).leader.expect("a leader") as usize - 1;
    let node = &group.nodes[leader];
    let snapshots = || {
        for node in &group.nodes {
            let (code, _, said) = take(&node.folder, &["--in-process"]);
            assert_eq!(code, 0, "{said}");
        }
    };
    let trade = || {
        let mut client = Raw::logged_in(node.clients, &node.folder, 1, 1);
        fill(&mut client, 1);
    };
    // Without an earlier day, a new node gets the log from its beginning.
    trade();
    snapshots();
    good(&node.folder, &["--yes", "close-day"]);
    good(&node.folder, &["reopen-day"]);
    trade();
    snapshots();
    (group, leader)
}

fn has_said(process: &VenueProcess, text: &str) -> bool {
    process.lines().iter().any(|line| line.contains(text))
}

fn log_has(folder: &VenueDir, text: &str) -> bool {
    let log = fs::read_to_string(folder.log());
    log.is_ok_and(|log| log.contains(text))
}

/// Carries connections to another address, until `left` bytes have come back. Then it holds them.
fn slow_way(to: SocketAddr, left: &Arc<AtomicU64>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address");
    let left = Arc::clone(left);
    std::thread::spawn(move || {
        while let Ok((near, _)) = listener.accept() {
            let Ok(far) = TcpStream::connect(to) else {
                continue;
            };
            let ends = (near.try_clone(), far.try_clone());
            let (Ok(near_too), Ok(far_too)) = ends else {
                continue;
            };
            let left = Arc::clone(&left);
            std::thread::spawn(move || carry(near, far, None));
            std::thread::spawn(move || carry(far_too, near_too, Some(&left)));
        }
    });
    address
}

fn carry(mut from: TcpStream, mut to: TcpStream, left: Option<&AtomicU64>) {
    let mut bytes = [0; 4096];
    while let Ok(length @ 1..) = from.read(&mut bytes) {
        while left.is_some_and(|left| left.load(Ordering::Relaxed) < length as u64) {
            std::thread::sleep(Duration::from_millis(5));
        }
        if let Some(left) = left {
            left.fetch_sub(length as u64, Ordering::Relaxed);
        }
        if to.write_all(&bytes[..length]).is_err() {
            break;
        }
    }
    let _ = to.shutdown(Shutdown::Both);
}

/// Story: the machine of a new node was to be moved while it copied the log. The node did not stop. Somebody killed it, took the other nodes out
/// of its file and started it: a venue with half a log.
#[test]
fn a_new_node_stops_in_the_middle_of_its_copy_and_never_runs_with_a_part_of_it() {
    let temporary = tempfile::tempdir().expect("temporary folder");
    let (mut group, leader) = venue(temporary.path());
    let leading = group.nodes[leader].folder.clone();
    let adding = cluster(&leading, &["add", "4"]).start();
    let adding = adding.expect("the binary runs");
    wait_until("its place in the group", || {
        let members = status(&leading).members;
        members.iter().any(|member| member.node == 4)
    });
    let new = group.create_additional(4).expect("a new machine");
    let folder = group.nodes[new].folder.clone();
    let right = fs::read_to_string(folder.config()).expect("its file");
    // It reaches the others on a way that carries a part of the log.
    let left = Arc::new(AtomicU64::new(300_000));
    let mut slow = right.clone();
    for member in right
        .lines()
        .filter(|line| line.trim().starts_with("{ node = "))
    {
        let address = member.split('"').nth(1).expect("an address");
        if !member.contains("node = 4,") {
            let way = slow_way(address.parse().expect("an address"), &left);
            slow = slow.replace(address, &way.to_string());
        }
    }
    fs::write(folder.config(), &slow).expect("its file");
    let process = VenueProcess::spawn(binary(), &folder, &[]).expect("a process");
    let part = folder.journal().join("filling");
    wait_until("the end of the way", || {
        part.exists() && left.load(Ordering::Relaxed) < 4096
    });
    let ended = process.stop().expect("an end");
    assert_end(&ended, 0, &[]);
    let last = ended.lines.last().expect("a reason");
    assert!(
        last.contains("stopped while this new node copied the log"),
        "{last}"
    );
    assert!(part.exists());

    let (alone, _) = right.split_once("[cluster]").expect("its section");
    fs::write(folder.config(), alone).expect("its file");
    let process = VenueProcess::spawn(binary(), &folder, &[]).expect("a process");
    let ended = process.ended(PATIENCE).expect("an end");
    assert_end(
        &ended,
        10,
        &["a part of a copy of another node", "[cluster]"],
    );

    fs::write(folder.config(), &right).expect("its file");
    group.start(new).expect("it listens");
    assert_succeeds(adding);
    group.await_converged(PATIENCE).expect("one state");
}

/// Story: an operator started a new node first, and gave `cluster add` then. The new node had begun with an empty journal, and waited for batches
/// that no node had any more. Nobody said what to do.
#[test]
fn a_new_node_may_be_started_before_it_has_a_place() {
    let temporary = tempfile::tempdir().expect("temporary folder");
    let (mut group, leader) = venue(temporary.path());
    let leading = group.nodes[leader].folder.clone();
    let new = group.create_additional(4).expect("a new machine");
    let folder = group.nodes[new].folder.clone();
    let process = VenueProcess::spawn(binary(), &folder, &[]).expect("a process");
    wait_until("its hint", || {
        has_said(&process, "Give `lockstep cluster add 4` to the leader")
    });
    let hint = "`lockstep cluster add 4` on the leader gives it a place";
    wait_until("the hint of the others", || {
        group.nodes[..NODES]
            .iter()
            .any(|node| log_has(&node.folder, hint))
    });
    let added = cluster(&leading, &["add", "4"]).output_in_time();
    let added = added.expect("the binary runs");
    assert!(added.status.success(), "{added:?}");
    assert!(has_said(&process, "needs only the rest of the log"));
    group.nodes[new].process = Some(process);
    group.await_converged(PATIENCE).expect("one state");
}
