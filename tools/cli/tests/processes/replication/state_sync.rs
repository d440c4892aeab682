//! Failures during the state sync of a new node.

use crate::cluster::Cluster;
use crate::support::admin::good;
use crate::support::cluster::{NODES, cluster_command, leader, leader_client, start_cluster, status};
use crate::support::fixture::{assert_exit, segments};
use crate::support::process::{assert_succeeds, binary};
use crate::support::snapshots::{fill_a_segment, small_segments, take_on_all};
use crate::support::wait::{TIMEOUT, wait_until};
use crate::venue::VenueDir;
use lockstep_config::ClusterIds;
use lockstep_journal::directory::read_meta;
use lockstep_journal::storage::DirectStorage;
use lockstep_venue_runner::child::WithDeadline;
use lockstep_venue_runner::process::VenueProcess;
use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Three nodes that have traded on two days, more than a segment on each, and have snapshots.
fn venue(path: &std::path::Path) -> Cluster {
    let plan = small_segments();
    let cluster = start_cluster(path, &plan);
    let trade = || {
        let mut client = leader_client(&cluster, 1, 1);
        fill_a_segment(&mut client);
    };
    // Without an earlier day, a new node gets the log from its beginning.
    trade();
    take_on_all(&cluster);
    good(&leader(&cluster).directory, &["--yes", "close-day"]);
    good(&leader(&cluster).directory, &["reopen-day"]);
    trade();
    take_on_all(&cluster);
    cluster
}

fn has_printed(process: &VenueProcess, text: &str) -> bool {
    process.lines().iter().any(|line| line.contains(text))
}

fn log_has(directory: &VenueDir, text: &str) -> bool {
    let log = fs::read_to_string(directory.log());
    log.is_ok_and(|log| log.contains(text))
}

/// A TCP proxy to `to` that stalls once `left` bytes have been sent back.
fn stalling_proxy(to: SocketAddr, left: &Arc<AtomicU64>) -> SocketAddr {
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
            std::thread::spawn(move || forward(near, far, None));
            std::thread::spawn(move || forward(far_too, near_too, Some(&left)));
        }
    });
    address
}

fn forward(mut from: TcpStream, mut to: TcpStream, left: Option<&AtomicU64>) {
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

/// Regression: a new node's host was to be moved during state sync. The node did not stop, so an
/// operator killed it, removed its peers from its configuration and started it: a venue with half a
/// log.
#[test]
fn interrupted_state_sync_never_serves_a_partial_log() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let mut cluster = venue(temporary.path());
    let adding = cluster_command(&leader(&cluster).directory, &["add", "4"]).start();
    let adding = adding.expect("the binary runs");
    wait_until("node 4 is added", || {
        let members = status(&leader(&cluster).directory).members;
        members.iter().any(|member| member.node == 4)
    });
    let new = cluster.create_additional(4).expect("a new node");
    let directory = cluster.nodes[new].directory.clone();
    let right = fs::read_to_string(directory.config()).expect("its file");
    // It reaches its peers through proxies that pass only part of the log.
    let left = Arc::new(AtomicU64::new(300_000));
    let mut slow = right.clone();
    for member in right.lines().filter(|line| line.trim().starts_with("{ node = ")) {
        let address = member.split('"').nth(1).expect("an address");
        if !member.contains("node = 4,") {
            let proxy = stalling_proxy(address.parse().expect("an address"), &left);
            slow = slow.replace(address, &proxy.to_string());
        }
    }
    fs::write(directory.config(), &slow).expect("its file");
    let process = directory.spawn(binary(), &[]).expect("a process");
    let part = directory.journal().join("filling");
    wait_until("the proxies stall", || part.exists() && left.load(Ordering::Relaxed) < 4096);
    let ended = process.stop().expect("an exit");
    assert_exit(&ended, 0, &[]);
    let last = ended.lines.last().expect("a reason");
    assert!(last.contains("stopped during state sync"), "{last}");
    assert!(part.exists());

    let (single_node, _) = right.split_once("[cluster]").expect("its section");
    fs::write(directory.config(), single_node).expect("its file");
    let process = directory.spawn(binary(), &[]).expect("a process");
    let ended = process.ended(TIMEOUT).expect("an exit");
    assert_exit(&ended, 10, &["an incomplete state sync", "[cluster]"]);

    fs::write(directory.config(), &right).expect("its file");
    cluster.start(new).expect("the node listens");
    assert_succeeds(adding);
    cluster.await_converged(TIMEOUT).expect("equal states");
}

/// A TCP proxy to `to` that records the bytes that come from there.
fn recording_proxy(to: SocketAddr, recorded: &Arc<Mutex<Vec<u8>>>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address");
    let recorded = Arc::clone(recorded);
    let serve = move |mut near: TcpStream| {
        let mut far = TcpStream::connect(to)?;
        let recorded = Arc::clone(&recorded);
        let near_too = near.try_clone()?;
        let far_too = far.try_clone()?;
        std::thread::spawn(move || std::io::copy(&mut &near_too, &mut &far_too));
        std::thread::spawn(move || {
            let mut bytes = [0; 1 << 16];
            while let Ok(length @ 1..) = far.read(&mut bytes) {
                recorded.lock().expect("no panic").extend(&bytes[..length]);
                let _ = near.write_all(&bytes[..length]);
            }
            near.shutdown(Shutdown::Both)
        });
        std::io::Result::Ok(())
    };
    std::thread::spawn(move || listener.incoming().flatten().for_each(|near| drop(serve(near))));
    address
}

#[test]
fn state_sync_is_encrypted() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let mut cluster = venue(temporary.path());
    let adding = cluster_command(&leader(&cluster).directory, &["add", "4"]).start();
    let adding = adding.expect("the binary runs");
    let new = cluster.create_additional(4).expect("a new node");
    let directory = cluster.nodes[new].directory.clone();
    let right = fs::read_to_string(directory.config()).expect("its file");
    let recorded = Arc::default();
    let mut tapped = right.clone();
    let members = right.lines().filter(|line| line.trim().starts_with("{ node = "));
    for member in members.filter(|member| !member.contains("node = 4,")) {
        let address = member.split('"').nth(1).expect("an address");
        let proxy = recording_proxy(address.parse().expect("an address"), &recorded);
        tapped = tapped.replace(address, &proxy.to_string());
    }
    fs::write(directory.config(), tapped).expect("its file");
    cluster.start(new).expect("the node listens");
    assert_succeeds(adding);
    let process = cluster.nodes[new].process.as_ref().expect("a process");
    assert!(has_printed(process, "state sync copied"));

    // Every order has this price.
    let price = 10_000u64.to_le_bytes();
    let orders = |bytes: &[u8]| bytes.windows(8).filter(|found| *found == price).count();
    let copied = segments(&directory).into_iter().map(fs::read);
    let copied: usize = copied.map(|bytes| orders(&bytes.expect("a segment"))).sum();
    let recorded = recorded.lock().expect("no panic");
    assert!(copied > 1_000 && recorded.len() as u64 > small_segments().segment_bytes, "{copied}, {}", recorded.len());
    assert_eq!(orders(&recorded), 0);
}

/// Regression: an operator started a new node before running `cluster add`. The node began with an empty
/// journal and waited for batches that no node had any more. No message explained what to do.
#[test]
fn new_node_may_start_before_it_is_added() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let mut cluster = venue(temporary.path());
    let new = cluster.create_additional(4).expect("a new node");
    let directory = cluster.nodes[new].directory.clone();
    let process = directory.spawn(binary(), &[]).expect("a process");
    wait_until("its hint", || has_printed(&process, "Run `lockstep cluster add 4` on a running node"));
    let hint = "If it is new, run `lockstep cluster add 4` on a running node";
    wait_until("the hint in a peer's log", || cluster.nodes[..NODES].iter().any(|node| log_has(&node.directory, hint)));
    let added = cluster_command(&leader(&cluster).directory, &["add", "4"]).output_in_time();
    let added = added.expect("the binary runs");
    assert!(added.status.success(), "{added:?}");
    assert!(has_printed(&process, "only the rest of the log is replicated"));
    cluster.nodes[new].process = Some(process);
    cluster.await_converged(TIMEOUT).expect("equal states");
}

/// Regression: a new node's network came up two seconds after the node. It gave up the state sync, started with an
/// empty journal, and needed batches that the leader no longer had.
#[test]
fn joining_node_waits_for_its_peers() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let mut cluster = venue(temporary.path());
    let new = cluster.create_additional(4).expect("a new node");
    let directory = cluster.nodes[new].directory.clone();
    let journal = DirectStorage::open(&directory.journal()).expect("a journal");
    let meta = read_meta(&journal).expect("its identity");
    let ids = ClusterIds { cluster_id: meta.cluster_id, timeline_id: meta.timeline_id };
    let text = fs::read_to_string(directory.config()).expect("its file");
    let joining = text.replace("[cluster]\n", &format!("[cluster]\njoin = \"{ids}\"\n"));
    fs::write(directory.config(), joining).expect("its file");
    (0..NODES).for_each(|at| drop(cluster.stop(at).expect("an exit")));
    let process = directory.spawn(binary(), &[]).expect("a process");
    wait_until("its reason to wait", || has_printed(&process, "state sync waits: no peer responds (node "));
    (0..NODES).for_each(|at| cluster.start(at).expect("a node listens"));
    let adding = cluster_command(&leader(&cluster).directory, &["add", "4"]).start();
    assert_succeeds(adding.expect("the binary runs"));
    assert!(has_printed(&process, "only the rest of the log is replicated"));
    cluster.nodes[new].process = Some(process);
    cluster.await_converged(TIMEOUT).expect("equal states");
}
