//! `archive.continuous`: a continuous backup of the whole log, from which a venue can be restored when
//! everything else is lost.

use crate::cluster::{Cluster, ClusterNode};
use crate::support::admin::good;
use crate::support::cluster::{
    CLUSTER, NODES, SHORT_TIMEOUT, add_standby, await_leader, backed_up_cluster, cluster_command, start_cluster_with,
    status, trade_and_back_up, with_backup,
};
use crate::support::fixture::{Fixture, assert_exit, stop_cleanly};
use crate::support::guides::{Page, run_page};
use crate::support::process::{binary, shell, succeed};
use crate::support::raw::{Raw, bid};
use crate::support::snapshots::take;
use crate::support::wait::{TIMEOUT, wait_until};
use crate::venue::VenueDir;
use lockstep_journal::archive::MANIFEST_NAME;
use lockstep_runtime::counters::CounterId;
use lockstep_venue_runner::child::WithDeadline;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Regression: a fire destroyed the only host. Its archive on another host had everything but the open
/// segment, which held the whole day.
#[test]
fn venue_restores_from_backup() {
    let (fixture, venue) = Fixture::serving(with_backup());
    let directory = &fixture.directory;
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    for user_ref in 1..=50 {
        client.message(&bid(user_ref));
        client.receive_for(b'A', user_ref);
    }
    let applied = fixture.counter(CounterId::AppliedSequence);
    wait_until("the backup has caught up", || fixture.counter(CounterId::BackupSequence) >= applied);
    venue.kill().expect("an exit");
    std::fs::remove_dir_all(directory.data()).expect("remove the data");
    let _ = std::fs::remove_file(directory.log_buffer());

    run_page("Restore a single node from backup", &directory.path);
    let venue = fixture.start();
    // The new session restates all orders.
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    (1..=50).for_each(|user_ref| drop(client.receive_for(b'R', user_ref)));
    resume_trading(directory, &mut client);
    let (_, sequence) = stop_cleanly(venue).state().expect("a state");

    // The restored venue's backup continues in the same directory.
    std::fs::remove_dir_all(directory.data()).expect("remove the data again");
    let _ = std::fs::remove_file(directory.log_buffer());
    run_page("Restore a single node from backup", &directory.path);
    let venue = fixture.start();
    let (_, later) = stop_cleanly(venue).state().expect("a state");
    assert!(later >= sequence, "{later} of {sequence}");
}

/// Regression: the runbook started the restored venue as a single node, and then as the first node of a cluster. It
/// waited forever for the members in its log. Later the runbook worked only for a cluster whose membership or policy
/// had changed, and then only if no node had been added: the backup lacked its address.
#[test]
fn cluster_restores_from_backup_of_one_node() {
    restore_cluster(false);
}

#[test]
fn cluster_restores_from_backup_with_snapshot() {
    restore_cluster(true);
}

/// Checks that the venue rejects an order and says why, and accepts one after the runbook's command.
fn resume_trading(directory: &VenueDir, client: &mut Raw) {
    client.message(&bid(51));
    client.receive_for(b'J', 51);
    let status = succeed(&mut shell("lockstep admin status", &directory.path));
    assert!(status.contains("CANCEL-ONLY") && status.contains("admin enable --venue"), "{status}");
    run_page("Resume trading", &directory.path);
    client.message(&bid(52));
    client.receive_for(b'A', 52);
}

/// Names and contents of the files in a directory.
fn files(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = std::fs::read_dir(directory).expect("a directory");
    let paths = paths.map(|entry| entry.expect("an entry").path());
    let read = |path: PathBuf| Some((path.clone(), std::fs::read(path).ok()?));
    paths.filter_map(read).collect()
}

/// Regression: a restore was rehearsed with production's configuration and key. All three healthy nodes were fenced.
#[test]
fn drill_with_production_files_affects_neither_cluster_nor_backup() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let mut cluster = backed_up_cluster(temporary.path());
    let leader = await_leader(&cluster);
    trade_and_back_up(&cluster.nodes[leader]);
    // The drill reuses a node's configuration, key, addresses and archive.
    cluster.stop(leader).expect("an exit");
    let directory = cluster.nodes[leader].directory.clone();
    let journal = |arguments: &[&str]| {
        let mut command = Command::new(binary());
        command.arg("journal").args(arguments).current_dir(&directory.path);
        command.output_in_time().expect("the binary runs")
    };
    let assert_refused = |arguments: &[&str], why: &str| {
        let output = journal(arguments);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(why), "{output:?}");
    };
    assert_refused(&["restore", "data", "--archive", "copy", "--drill"], "may contain a production journal");
    succeed(Command::new("cp").args(["-r", "data", "copied"]).current_dir(&directory.path));
    assert!(journal(&["restore", "copied", "--drill"]).status.success());
    assert_refused(&["archive", "copied", "--out", "copy"], "is a drill");
    std::fs::remove_dir_all(directory.data()).expect("a new node");
    let backup = files(&directory.path.join("copy"));

    let mut page = Page::open("Rehearse a restore");
    succeed(&mut page.next("the drill machine", &directory));
    cluster.start(leader).expect("the node listens");
    let printed = succeed(&mut page.next("the drill machine", &directory));
    page.close();
    assert!(printed.contains("DRILL, isolated from production"), "{printed}");
    assert!(!printed.contains("cluster add"), "a drill refuses it: {printed}");
    let mut client = Raw::logged_in(cluster.nodes[leader].clients, &directory, 1, 0);
    resume_trading(&directory, &mut client);
    let production = || (0..NODES).filter(|at| *at != leader).map(|at| &cluster.nodes[at]);
    wait_until("production to reach the drill and refuse it", || {
        let is_refused = |node: &ClusterNode| node.counter(CounterId::PeerRejections) > 0;
        production().all(is_refused)
    });
    wait_until("production to serve", || production().any(|node| status(&node.directory).serving));
    cluster.stop(leader).expect("an exit");
    assert!(files(&directory.path.join("copy")) == backup, "the drill has changed the backup");
}

fn restore_cluster(has_snapshot: bool) {
    let temporary = tempfile::tempdir().expect("temporary directory");
    // The leader detects the loss of its quorum by timeout.
    let mut cluster = start_cluster_with(temporary.path(), &with_backup(), SHORT_TIMEOUT);
    // No file of the first three nodes has its address.
    let added = add_standby(&mut cluster, NODES + 1);
    // The cluster is restored from this node's backup.
    let leader = await_leader(&cluster);
    let directory = cluster.nodes[leader].directory.clone();
    let mut flow = directory.flow(7).expect("clients");
    wait_until("its address in the backup", || {
        let addresses = std::fs::read_to_string(directory.path.join("copy/addresses"));
        addresses.is_ok_and(|text| text.contains(&cluster.nodes[added].clients.to_string()))
    });
    if has_snapshot {
        // Without stream files, start-up can only use a snapshot from before the current trading
        // day.
        good(&directory, &["--yes", "close-day"]);
        let (code, _, printed) = take(&directory, &["--in-process"]);
        assert_eq!(code, 0, "{printed}");
        good(&directory, &["reopen-day"]);
        wait_until("the snapshot in the backup", || {
            let manifest = std::fs::read_to_string(directory.path.join("copy").join(MANIFEST_NAME));
            manifest.is_ok_and(|manifest| manifest.contains("snapshot"))
        });
    }
    trade_and_back_up(&cluster.nodes[leader]);
    // Regression: a node that had lost contact with its cluster reported stale feature values as
    // current.
    let features = || {
        let mut list = Command::new(binary());
        list.args(["feature", "list", "--config"]).arg(directory.config());
        let output = list.output_in_time().expect("the binary runs");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stderr).expect("UTF-8")
    };
    assert_eq!(features(), "");
    for node in (0..=added).filter(|node| *node != leader) {
        cluster.kill(node).expect("an exit");
    }
    wait_until("the warning about the missing leader", || features().contains("has no leader"));
    for node in 0..=added {
        cluster.kill(node).expect("an exit");
        let lost = &cluster.nodes[node].directory;
        std::fs::remove_dir_all(lost.data()).expect("remove the data");
        let _ = std::fs::remove_file(lost.log_buffer());
    }

    let mut page = Page::open("Restore a cluster from backup");
    succeed(&mut page.next("the new machine", &directory));
    cluster.start(leader).expect("the node listens");
    succeed(&mut page.next("the new machine", &directory));
    page.close();
    let address = flow.find_leader(&cluster.addresses(), TIMEOUT);
    assert_eq!(address.ok(), Some(cluster.nodes[leader].clients));
    let mut client = Raw::logged_in(cluster.nodes[leader].clients, &directory, 1, 1);
    client.receive_for(b'R', 50);
    resume_trading(&directory, &mut client);
    let fenced = status(&directory).fenced;
    assert_eq!(fenced.len(), NODES, "{fenced:?}");
    // Regression: the next node got the id of a fenced one, and `status` advised removing it.
    let mut add = cluster_command(&directory, &["add", "--json"]);
    let mut add = add.start().expect("the binary runs");
    wait_until("the next node is added", || {
        let members = status(&directory).members;
        members.iter().any(|member| member.node > NODES as u64 + 1)
    });
    assert!(!add.has_ended().expect("a child"), "it waits for the node");
}

/// Regression: after the only voter was restored and recovered, its standby had the only copy of later orders. It
/// exited as if it had a bug, and `cluster loss` refused its journal because no node was promoted.
#[test]
fn loss_lists_the_orders_of_a_standby_that_is_ahead_of_a_restored_voter() {
    let temporary = tempfile::tempdir().expect("temporary directory");
    let section = format!("{CLUSTER}\nstandbys = [2]");
    let cluster = Cluster::create(binary(), temporary.path(), 2, &with_backup(), &section);
    let mut cluster = cluster.expect("two nodes");
    (0..2).for_each(|at| cluster.start(at).expect("a node listens"));
    let voter = cluster.nodes[0].directory.clone();
    let run = |script: &str| succeed(&mut shell(script, &voter.path));
    wait_until("a leader", || status(&voter).serving);
    trade_and_back_up(&cluster.nodes[0]);
    let process = cluster.nodes[0].process.as_ref().expect("a process");
    process.freeze().expect("a signal");
    run("cp -r copy older");
    process.thaw().expect("a signal");
    let mut client = Raw::logged_in(cluster.nodes[0].clients, &voter, 2, 0);
    for user_ref in 1..=7 {
        client.message(&bid(user_ref));
        client.receive_for(b'A', user_ref);
    }
    cluster.await_converged(TIMEOUT).expect("equal states");
    cluster.stop(1).expect("an exit");
    cluster.kill(0).expect("an exit");
    run("rm -r data log-buffer copy; mv older copy; lockstep journal restore data --archive copy --rebuild");
    cluster.start(0).expect("the node listens");
    run("lockstep cluster recover --yes --accept-loss unknown");
    wait_until("a leader", || status(&voter).serving);

    let standby = cluster.nodes[1].directory.spawn(binary(), &[]);
    let ended = standby.expect("a process").ended(TIMEOUT).expect("an exit");
    assert_exit(&ended, 29, &["records that its cluster has lost"]);
    assert!(status(&voter).serving);
    run("cp -r ../node-2/data old-data");
    let listed = run_page("A node is ahead of a recovered cluster", &voter.path);
    assert!(listed.contains("7 accepted orders"), "{listed}");
}
