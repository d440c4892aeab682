//! Nodes repair damaged and missing files without an operator.

use crate::cluster::Cluster;
use crate::support::cluster::{NODES, await_leader, cluster_command, leader, start_cluster, status};
use crate::support::fixture::{Fixture, LAYOUT, plan, segments, stop_cleanly};
use crate::support::process::{binary, succeed};
use crate::support::raw::{Raw, bid};
use crate::support::snapshots::{fill, take};
use crate::support::wait::{TIMEOUT, wait_until};
use crate::venue::{VenueDir, VenueOptions};
use lockstep_runtime::counters::CounterId;
use lockstep_venue_runner::child::WithDeadline;
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Twice what [`fill`] enters: enough for four full segments.
const ORDERS: u32 = 44_000;

fn trade(address: SocketAddr, directory: &VenueDir) {
    let mut client = Raw::logged_in(address, directory, 1, 1);
    fill(&mut client, 1);
    fill(&mut client, ORDERS / 2 + 1);
}

/// Small segments, and a scrub that passes every second.
fn scrubbing(more: &str) -> VenueOptions {
    VenueOptions {
        segment_bytes: 1 << 20,
        // So that recovery cannot take the old segments from it.
        log_buffer_bytes: 1 << 20,
        more: format!(
            "batch_bytes_max = 65536\nscrub_every = \"1s\"\nscrub_bytes_per_second = \"32MiB\"\n{LAYOUT}\n{more}"
        ),
        ..plan()
    }
}

fn traded(path: &Path) -> Cluster {
    let cluster = start_cluster(path, &scrubbing(""));
    let node = leader(&cluster);
    trade(node.clients, &node.directory);
    cluster.await_converged(TIMEOUT).expect("equal states");
    assert!(segments(&cluster.nodes[0].directory).len() >= 5, "fewer than three full segments");
    cluster
}

/// A file that was damaged, and what it held.
struct Damaged {
    path: PathBuf,
    intact: Vec<u8>,
}

impl Damaged {
    fn flipped(path: PathBuf) -> Self {
        let intact = fs::read(&path).expect("a file");
        let file = fs::File::options().write(true).open(&path);
        let at = intact.len() / 2;
        let flipped = file.and_then(|file| file.write_all_at(&[intact[at] ^ 0x10], at as u64));
        flipped.expect("a write");
        Self { path, intact }
    }

    fn deleted(path: PathBuf) -> Self {
        let intact = fs::read(&path).expect("a file");
        fs::remove_file(&path).expect("a removal");
        Self { path, intact }
    }

    fn await_repair(&self) {
        wait_until(&format!("{} is restored", self.path.display()), || {
            fs::read(&self.path).is_ok_and(|bytes| bytes.starts_with(&self.intact))
        });
    }
}

fn segment(directory: &VenueDir, number: usize) -> PathBuf {
    directory.journal().join(format!("{number:016}.segment"))
}

fn snapshot(directory: &VenueDir) -> PathBuf {
    let (code, _, printed) = take(directory, &["--in-process"]);
    assert_eq!(code, 0, "{printed}");
    let files = fs::read_dir(directory.journal()).expect("a journal");
    let files = files.map(|entry| entry.expect("an entry").path());
    let snapshots = files.filter(|path| path.extension().is_some_and(|end| end == "snapshot"));
    snapshots.max().expect("a snapshot")
}

/// The complete stream of session 1.
fn stream(directory: &VenueDir) -> PathBuf {
    let mut days = fs::read_dir(directory.data().join("streams")).expect("streams");
    let path = days.next().expect("a day").expect("an entry").path().join("1.stream");
    let mut length = 0;
    wait_until("the stream is written", || {
        std::thread::sleep(std::time::Duration::from_millis(300));
        let now = fs::metadata(&path).expect("a stream").len();
        std::mem::replace(&mut length, now) == now
    });
    path
}

/// A different segment on each node: one is deleted, and a bit flips in the others.
fn damage_segments(cluster: &Cluster) -> Vec<Damaged> {
    let path = |at: usize| segment(&cluster.nodes[at].directory, at);
    vec![Damaged::deleted(path(0)), Damaged::flipped(path(1)), Damaged::flipped(path(2))]
}

/// The client gets every response again and can go on, and each journal verifies.
fn assert_nothing_lost(mut cluster: Cluster) {
    let node = leader(&cluster);
    let mut client = Raw::logged_in(node.clients, &node.directory, 1, 1);
    (1..=ORDERS).for_each(|user_ref| drop(client.receive_for(b'C', user_ref)));
    client.message(&bid(ORDERS + 1));
    client.receive_for(b'A', ORDERS + 1);
    for node in &cluster.nodes[..NODES] {
        wait_until("no damage", || node.counter(CounterId::DamagedFiles) == 0);
    }
    for at in 0..NODES {
        cluster.stop(at).expect("an exit");
        let data = cluster.nodes[at].directory.data();
        succeed(Command::new(binary()).args(["journal", "verify"]).arg(data));
    }
}

fn spawn(cluster: &mut Cluster, at: usize) {
    let process = cluster.nodes[at].directory.spawn(binary(), &[]);
    cluster.nodes[at].process = Some(process.expect("a process"));
}

fn await_listening(cluster: &mut Cluster, at: usize) {
    let process = cluster.nodes[at].process.as_mut().expect("a process");
    process.wait_listening().expect("the node listens");
}

#[test]
fn three_running_nodes_repair_segments_snapshots_and_streams() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let cluster = traded(temporary.path());
    let directories = || cluster.nodes.iter().map(|node| &node.directory);
    let files: Vec<_> = directories().flat_map(|node| [snapshot(node), stream(node)]).collect();
    let mut damaged = damage_segments(&cluster);
    // The same bit on every node, so that at least one must rebuild each file from its log.
    damaged.extend(files.into_iter().map(Damaged::flipped));
    damaged.iter().for_each(Damaged::await_repair);
    wait_until("the status shows all repairs", || {
        let members = status(&cluster.nodes[0].directory).members;
        members.iter().all(|member| member.repaired_files == 3 && member.problems.is_empty())
    });
    assert_nothing_lost(cluster);
}

/// No node can recover before it has a part that only the other two have, which cannot recover either.
#[test]
fn three_stopped_nodes_repair_each_other() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let mut cluster = traded(temporary.path());
    let streams: Vec<_> = cluster.nodes.iter().map(|node| stream(&node.directory)).collect();
    let snapshots: Vec<_> = cluster.nodes.iter().map(|node| snapshot(&node.directory)).collect();
    cluster.stop(0).expect("an exit");
    cluster.kill(1).expect("an exit");
    cluster.stop(2).expect("an exit");
    let mut damaged = damage_segments(&cluster);
    damaged.extend(snapshots.into_iter().chain(streams).map(Damaged::flipped));
    (0..NODES).for_each(|at| spawn(&mut cluster, at));
    for at in 0..NODES {
        await_listening(&mut cluster, at);
        let lines = cluster.nodes[at].process.as_ref().expect("a process").lines();
        let restored = format!("recovery: restored {at:016}.segment from node");
        assert!(lines.iter().any(|line| line.contains(&restored)), "{lines:#?}");
    }
    damaged.iter().for_each(Damaged::await_repair);
    assert_nothing_lost(cluster);
}

/// Regression: the message had a literal `DIR`, and both of its remedies were refused.
#[test]
fn a_node_without_a_source_names_the_missing_range_and_remedies_that_work() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let mut cluster = traded(temporary.path());
    (0..NODES).for_each(|at| drop(cluster.stop(at).expect("an exit")));
    let mut advice = |at: usize| {
        Damaged::flipped(segment(&cluster.nodes[at].directory, 1));
        spawn(&mut cluster, at);
        let line = || {
            let lines = cluster.nodes[at].process.as_ref().expect("a process").lines();
            lines.into_iter().find(|line| line.contains("cannot restore"))
        };
        wait_until("the node's advice", || line().is_some());
        let line = line().expect("a line");
        assert!(line.contains("the log is missing from batch"), "{line}");
        cluster.stop(at).expect("an exit");
        line
    };
    let copy = advice(0);
    let cut = advice(1);
    assert!(copy.contains("put an intact 0000000000000001.segment of any node into"), "{copy}");
    let [own, peers] = [0, 2].map(|at| segment(&cluster.nodes[at].directory, 1));
    fs::copy(peers, own).expect("a copy");
    cluster.start(0).expect("the node listens");
    let command = cut.split("run `lockstep ").nth(1).expect(&cut);
    let arguments = command.split('`').next().expect("a command").split(' ');
    succeed(Command::new(binary()).args(arguments).arg("--yes").current_dir(&cluster.nodes[1].directory.path));
    (1..NODES).for_each(|at| cluster.start(at).expect("the node listens"));
    cluster.await_converged(TIMEOUT).expect("equal states");
    assert_nothing_lost(cluster);
}

#[test]
fn a_single_node_repairs_from_its_archive_and_its_log() {
    let archive = "[archive]\ndirectory = \"archive\"\ncontinuous = true";
    let (fixture, venue) = Fixture::serving(scrubbing(archive));
    let directory = &fixture.directory;
    trade(venue.address, directory);
    wait_until("the backup", || fixture.counter(CounterId::BackupSequence) >= 2 * u64::from(ORDERS));
    let running = [Damaged::flipped(segment(directory, 1)), Damaged::deleted(stream(directory))];
    running.iter().for_each(Damaged::await_repair);
    stop_cleanly(venue);
    let stopped = [Damaged::deleted(segment(directory, 0)), Damaged::flipped(segment(directory, 2))];
    let venue = fixture.start();
    stopped.iter().for_each(Damaged::await_repair);
    assert_eq!(fixture.counter(CounterId::RepairedFiles), 2);
    stop_cleanly(venue);
}

/// Regression: a segment that could not be opened only caused a warning, and the node counted as healthy.
#[test]
fn an_unreadable_segment_counts_as_damaged() {
    let archive = "[archive]\ndirectory = \"archive\"\ncontinuous = true";
    let (fixture, venue) = Fixture::serving(scrubbing(archive));
    trade(venue.address, &fixture.directory);
    wait_until("the backup", || fixture.counter(CounterId::BackupSequence) >= 2 * u64::from(ORDERS));
    // A link to itself cannot be opened, and unlike a directory it can replace the file in one step.
    let path = segment(&fixture.directory, 0);
    let link = fixture.directory.path.join("link");
    std::os::unix::fs::symlink(path.file_name().expect("a name"), &link).expect("a link");
    fs::rename(link, &path).expect("a rename");
    let damaged_files = || fixture.counter(CounterId::DamagedFiles);
    wait_until("the damage is counted", || damaged_files() == 1);
    fs::remove_file(path).expect("a removal");
    wait_until("the repair", || damaged_files() == 0);
    stop_cleanly(venue);
}

/// Regression: `journal repair` refused the advised truncation, because no byte was left after it.
#[test]
fn the_remedy_for_deleted_last_segments_works() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let mut cluster = traded(temporary.path());
    (0..NODES).for_each(|at| drop(cluster.stop(at).expect("an exit")));
    let directory = cluster.nodes[0].directory.clone();
    for number in 3..segments(&directory).len() {
        Damaged::deleted(segment(&directory, number));
    }
    spawn(&mut cluster, 0);
    let advice = || {
        let lines = cluster.nodes[0].process.as_ref().expect("a process").lines();
        lines.into_iter().find(|line| line.contains("cannot restore"))
    };
    wait_until("the node's advice", || advice().is_some());
    let advice = advice().expect("a line");
    cluster.stop(0).expect("an exit");
    let command = advice.split("run `lockstep ").nth(1).expect(&advice);
    let arguments = command.split('`').next().expect("a command").split(' ');
    succeed(Command::new(binary()).args(arguments).arg("--yes").current_dir(&directory.path));
    (0..NODES).for_each(|at| cluster.start(at).expect("the node listens"));
    cluster.await_converged(TIMEOUT).expect("equal states");
    assert_nothing_lost(cluster);
}

/// Regression: a peer that waited for a repair kept a promotion pending for 12 s, but the command gave up after 10 s.
/// When the operator then stopped that peer, the promotion took effect.
#[test]
fn a_promotion_beside_a_waiting_peer_is_refused_before_the_command_ends() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let mut cluster = start_cluster(temporary.path(), &scrubbing(""));
    await_leader(&cluster);
    cluster.await_converged(TIMEOUT).expect("equal states");
    let damaged = await_leader(&cluster);
    let stale = (damaged + 1) % NODES;
    let intact = (damaged + 2) % NODES;
    cluster.stop(stale).expect("an exit");
    let node = &cluster.nodes[damaged];
    fill(&mut Raw::logged_in(node.clients, &node.directory, 1, 1), 1);
    for at in [intact, damaged] {
        cluster.stop(at).expect("an exit");
    }
    Damaged::flipped(segment(&cluster.nodes[damaged].directory, 1));
    spawn(&mut cluster, damaged);
    spawn(&mut cluster, stale);
    let lines = || cluster.nodes[damaged].process.as_ref().expect("a process").lines();
    wait_until("the node waits for a copy", || lines().iter().any(|line| line.contains("cannot restore")));
    assert_reports_repair(&cluster.nodes[damaged].directory);
    let run = |arguments: &[&str]| {
        cluster_command(&cluster.nodes[stale].directory, arguments).output_in_time().expect("the command ends")
    };
    wait_until("the admin socket", || !run(&["status"]).stdout.is_empty());

    let output = run(&["promote", "--force", "--yes", "--fenced-by", "test", "--accept-loss", "unknown"]);
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && message.contains("nothing was done"), "{output:?}");
}

/// Regression: the tools reported a node that waited for a copy as not running, with exit code 24.
fn assert_reports_repair(directory: &VenueDir) {
    let status = |flags: &[&str]| cluster_command(directory, flags).output_in_time().expect("the command ends");
    wait_until("the reason", || {
        let output = status(&["status", "--json"]);
        let shown: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
        assert_eq!((output.status.code(), &shown["state"]), (Some(1), &"repairing".into()));
        shown["reason"].as_str().expect("a reason").contains("0000000000000001.segment")
    });
    let admin = |arguments: &[&str]| crate::support::admin::admin(directory, arguments);
    for (output, code) in [(status(&["status"]), 1), (admin(&["status"]), 1), (admin(&["show", "day"]), 24)] {
        let message = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(code) && message.contains("Start all nodes"), "{output:?}");
    }
    let doctor = crate::support::process::run(&["doctor", "--config", directory.config().to_str().expect("UTF-8")]);
    assert!(String::from_utf8_lossy(&doctor.stdout).contains("is repairing its journal"), "{doctor:?}");
}
