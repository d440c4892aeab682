//! `lockstep admin restart`: a node changes its binary, and the previous one runs again if the new one fails.
//!
//! A faulty release is a script that passes the checks like the real binary, and then misbehaves.

use crate::support::admin::{bad, good, json};
use crate::support::cluster::{NODES, cluster_command};
use crate::support::fixture::{Fixture, assert_exit, plan, stop_cleanly};
use crate::support::process::{binary, run, succeed};
use crate::support::raw::{Raw, bid};
use crate::support::restart::{AT_ONCE, Binaries, Trading, begin, chmod, executable, node_process, restart};
use crate::support::snapshots::SNAPSHOTS;
use crate::support::wait::{TIMEOUT, wait_until};
use crate::venue::VenueDir;
use lockstep_admin_api::client::AdminClient;
use lockstep_admin_api::protocol::{Command as Admin, TakeRestartTurn};
use lockstep_runtime::process::signals;
use lockstep_venue_runner::child::{WithDeadline, children_of};
use lockstep_venue_runner::process::VenueProcess;
use std::fs;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::Command;

/// A venue with one resting order, on a port that survives a restart.
fn venue_with_order(binary: &Path) -> (Fixture, VenueProcess, Raw) {
    let mut plan = plan();
    plan.listen = lockstep_venue_runner::process::free_addresses(1).expect("a port")[0].to_string();
    let fixture = Fixture::formatted(plan);
    let venue = fixture.directory.start(binary).expect("the venue listens");
    let mut client = Raw::logged_in(venue.address, &fixture.directory, 1, 1);
    client.message(&bid(1));
    client.receive_for(b'A', 1);
    (fixture, venue, client)
}

fn append_to_config(directory: &VenueDir, text: &str) {
    let before = fs::read_to_string(directory.config()).expect("read");
    fs::write(directory.config(), before + text).expect("write");
}

/// Regression: after a power loss, the snapshot for a rollback lacked its messages. The older release then replayed
/// from an earlier one, and exited at a feature that had been reverted.
#[test]
fn only_a_restart_with_an_older_release_syncs_the_messages() {
    let binaries = Binaries::new();
    for (steps, must_sync) in [(-1, true), (1, false)] {
        let (fixture, venue, _client) = venue_with_order(binary());
        // A sync leaves no trace unless it fails, as it does on this link.
        std::os::unix::fs::symlink("feed", fixture.directory.data().join("feed")).expect("no feed store exists");
        good(&fixture.directory, &restart(&binaries.other_minor_release(steps), &AT_ONCE));
        let log = venue.stop().expect("an exit").log;
        assert_eq!(log.contains("with unsynced stream files"), must_sync, "{log}");
    }
}

#[test]
fn a_single_node_changes_its_binary_twice_and_does_not_apply_its_file() {
    let binaries = Binaries::new();
    let (fixture, venue, _client) = venue_with_order(binary());
    let directory = &fixture.directory;
    let new = binaries.install("new", binary());
    append_to_config(directory, "[[instrument]]\nid = 9\nsymbol = \"EDIT\"\n");
    assert!(good(directory, &restart(&new, &AT_ONCE)).contains("the node runs"));
    assert_eq!(executable(directory), Path::new(&new));
    let before = json(directory, &["status"]);

    let outcome = json(directory, &restart(&binaries.good_release(), &AT_ONCE));
    assert_eq!(outcome["state"], "done");
    assert_eq!(json(directory, &["show", "restart"])["last"], outcome);
    // Regression: this said "the node runs" the new binary, also after a reboot had started the old one.
    let shown = good(directory, &["show", "restart"]);
    assert!(shown.contains("completed with") && shown.contains("requested") && !shown.contains("node runs"), "{shown}");
    let after = json(directory, &["status"]);
    assert_eq!([&after["open_orders"], &after["instruments"]], [1, 3]);
    // A start writes no record but the node's report, which it repeats if the binary or the host's memory has changed,
    // or if the engine was too slow to say whether the log has it.
    let config = directory.config().display().to_string();
    let nodes = run(&["feature", "nodes", "--json", "--config", &config]);
    let nodes: serde_json::Value = serde_json::from_slice(&nodes.stdout).expect("JSON");
    let [first, last, report] =
        [&before["sequence"], &after["sequence"], &nodes[0]["since"]].map(|it| it.as_u64().expect("a sequence number"));
    assert_eq!(last, first + u64::from(report > first));
    // Supervisors do not nest, and the one that is left is the previous binary.
    let node = node_process(directory);
    assert_eq!(Vec::from_iter(children_of(venue.id())), [node]);
    let supervisor = fs::read_link(format!("/proc/{}/exe", venue.id()));
    assert_eq!(supervisor.expect("its binary"), Path::new(&new));

    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    client.message(&bid(2));
    client.receive_for(b'A', 2);
    stop_cleanly(venue);
}

/// Regression: after a feature was reverted, the older binary replayed its activation, and exited with code 17.
#[test]
fn the_next_binary_starts_from_a_snapshot_after_a_revert() {
    let mut plan = plan();
    plan.more += &format!("\n{SNAPSHOTS}");
    let binaries = Binaries::new();
    let (fixture, venue) = Fixture::serving(plan);
    let directory = &fixture.directory;
    let feature = |arguments: &[&str]| {
        let mut command = Command::new(binary());
        command.args(["feature", "--yes", "--json", "--timeout", "60s"]).args(arguments);
        let result = succeed(command.arg("--config").arg(directory.config()));
        let result: serde_json::Value = serde_json::from_str(&result).expect("JSON");
        result["records"][0]["sequence"].as_u64().expect("a sequence number")
    };
    feature(&["activate", "rules=on"]);
    let reverted = feature(&["revert", "rules"]);
    good(directory, &restart(&binaries.good_release(), &AT_ONCE));
    let log = stop_cleanly(venue).lines.join("\n");
    let (_, start) = log.rsplit_once("from the snapshot after batch").expect(&log);
    let record = start.split_whitespace().nth(2).and_then(|it| it.parse::<u64>().ok());
    assert!(record >= Some(reverted), "{log}");
}

#[test]
fn a_binary_that_cannot_work_is_refused_while_the_node_keeps_trading() {
    let binaries = Binaries::new();
    let (fixture, venue, mut client) = venue_with_order(binary());
    let directory = &fixture.directory;
    let refused = |binary: &str, flags: &[&str], why| bad(directory, &restart(binary, flags), 1, why);
    let release = binaries.good_release();
    refused(&release, &[], "--allow-downtime");
    refused(&release, &["--allow-downtime", "--sha256", "00"], "has the SHA-256");
    refused(&binaries.path("missing"), &AT_ONCE, "No such file");
    refused(&binaries.script("other", "echo other 1.0"), &AT_ONCE, "not a Lockstep binary");
    refused(&binaries.script("killed", "kill -KILL $$"), &AT_ONCE, "its --version failed (signal: 9");
    let strict = r#"[ $1 = --version ] && exec $REAL $1; echo unknown key >&2; exit 10"#;
    refused(&binaries.script("strict", strict), &AT_ONCE, "refuses the configuration: unknown key");
    for (mode, why) in [(0o644, "cannot execute"), (0o775, "another user could replace")] {
        chmod(&release, mode);
        refused(&release, &AT_ONCE, why);
    }
    chmod(&release, 0o755);
    bad(directory, &restart(&release, &["--start-timeout", "2h"]), 2, "start_timeout_ms");
    good(directory, &restart(&release, &["--allow-downtime", "--dry-run"]));
    // A key of the new release would close the way back.
    append_to_config(directory, "[later]\nkey = 1\n");
    let lenient = binaries.script("lenient", "echo lockstep 9.0.0");
    refused(&lenient, &AT_ONCE, "the running binary could not start again");

    client.message(&bid(2));
    client.receive_for(b'A', 2);
    stop_cleanly(venue);
}

#[test]
fn the_previous_binary_runs_again_although_its_file_was_replaced() {
    let binaries = Binaries::new();
    let previous = binaries.install("lockstep", binary());
    let (fixture, venue, _client) = venue_with_order(previous.as_ref());
    let directory = &fixture.directory;
    binaries.script("lockstep", "exit 1");
    let config = directory.config();
    let socket = directory.admin_socket();
    let leaves_the_lock = format!(
        "$REAL serve --config {config:?} &\nuntil [ -S {socket:?} ]; do sleep 0.01; done; kill -STOP $!; exit 7"
    );
    // Regression: a killed descendant had not exited yet, so the previous binary ended with "already running".
    let lock = directory.journal().join("journal.lock");
    let locked = binaries.path("locked");
    let exits_slowly = format!(
        "setsid sh -c 'exec 9>{lock:?}; flock 9; echo $$ >&9; touch {locked}; exec sleep 1' &\n\
         until [ -e {locked} ]; do sleep 0.01; done; exit 8"
    );
    for (start, timeout, probation, why) in [
        ("kill -ABRT $$", "1m", "0s", "SIGABRT"),
        ("exit 0", "1m", "0s", "exit status: 0"),
        ("exec $REAL serve --config /missing.toml", "1m", "0s", "exit status: 10: "),
        ("trap '' TERM; sleep 3600", "200ms", "0s", "did not recover"),
        // This node may become ready before the script stops it.
        (&leaves_the_lock, "1m", "1m", "exit status: 7"),
        (&exits_slowly, "1m", "0s", "exit status: 8"),
    ] {
        let release = binaries.release("faulty", start);
        let flags = ["--allow-downtime", "--start-timeout", timeout, "--probation", probation];
        bad(directory, &restart(&release, &flags), 1, why);
        assert_eq!(json(directory, &["show", "restart"])["last"]["state"], "rolled_back");
        assert_eq!(node_process(directory), venue.id());
        assert_eq!(json(directory, &["status"])["open_orders"], 1);
    }
    assert!(executable(directory).ends_with("lockstep (deleted)"));

    // A crash during the probation loses no order that the new binary has acknowledged.
    let release = binaries.good_release();
    let flags = ["--allow-downtime", "--probation", "1h"];
    let mut command = begin(directory, &restart(&release, &flags));
    wait_until("the new binary is ready", || {
        // The supervisor binds this socket after the previous binary has stopped.
        let is_supervised = directory.data().join("admin.sup").exists();
        let shown = crate::support::admin::admin(directory, &["--json", "show", "restart"]);
        let shown: serde_json::Value = serde_json::from_slice(&shown.stdout).unwrap_or_default();
        is_supervised && shown["ready"] == true
    });
    bad(directory, &restart(&release, &AT_ONCE), 1, "already restarting");
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    client.message(&bid(2));
    client.receive_for(b'A', 2);
    signals::kill(node_process(directory)).expect("SIGKILL");
    let output = command.finish().expect("an outcome");
    assert!(String::from_utf8_lossy(&output.stderr).contains("SIGKILL"), "{output:?}");
    assert_eq!(json(directory, &["status"])["open_orders"], 2);
    stop_cleanly(venue);
}

/// Regression: neither binary could start, and the command waited for 13 minutes without a word.
#[test]
fn the_command_ends_when_neither_binary_starts() {
    let binaries = Binaries::new();
    let (fixture, venue, _client) = venue_with_order(binary());
    let directory = &fixture.directory;
    let release = binaries.release("faulty", &format!("echo '[later]' >> {:?}; exit 1", directory.config()));
    bad(directory, &restart(&release, &AT_ONCE), 26, "the node's process has exited");
    assert_exit(&venue.ended(TIMEOUT).expect("an exit"), 10, &["later"]);
}

/// Regression: if a supervisor was killed while its child was loading, that node ran on, and never concluded its
/// restart.
#[test]
fn a_node_whose_supervisor_has_died_does_not_start() {
    let binaries = Binaries::new();
    let fixture = Fixture::formatted(plan());
    let socket = binaries.path("admin.sup");
    drop(UnixDatagram::bind(&socket).expect("a socket"));
    let mut command = Command::new(binary());
    command.envs([("LOCKSTEP_SUPERVISOR", "plain"), ("NOTIFY_SOCKET", &socket)]);
    let venue = fixture.directory.spawn_command(command, &[]).expect("a process");
    assert_exit(&venue.ended(TIMEOUT).expect("an exit"), 21, &["supervisor"]);
}

#[test]
fn a_cluster_restarts_one_node_at_a_time_and_its_leader_hands_over() {
    let binaries = Binaries::new();
    let mut trading = Trading::start(binary());
    let [first, second, leader] = trading.order();
    let reached = binaries.path("reached");
    let gate = binaries.path("gate");
    let waits = format!("touch {reached}; until [ -e {gate} ]; do sleep 0.01; done; exec $REAL \"$@\"");
    let slow = binaries.release("slow", &waits);
    let release = binaries.good_release();
    let command = begin(trading.node(first), &restart(&slow, &AT_ONCE));
    wait_until("the first node has stopped", || Path::new(&reached).exists());
    for other in [second, leader] {
        let why = trading.restart(other, &release).unwrap_err();
        assert!(why.contains(&format!("node {} is restarting", first + 1)), "{why}");
    }
    fs::write(&gate, "").expect("write");
    trading.finish(command).expect("the first restart");

    // A rollback returns the turn too. Both need the lock and the ports that `quick_close` shares.
    let why = trading.restart(second, &binaries.release("faulty", "exit 3"));
    assert!(why.unwrap_err().contains("runs again"));
    let [.., leader] = trading.order();
    trading.restart(leader, &release).expect("the leader's restart");
    assert_ne!(trading.order()[NODES - 1], leader);
    trading.verify();
}

/// Regression: a new leader granted a second turn while a node that had rejoined was on probation, and could still be
/// rolled back.
#[test]
fn a_turn_outlasts_a_change_of_leader() {
    let binaries = Binaries::new();
    let mut trading = Trading::start(binary());
    let [first, second, third] = trading.order();
    let release = binaries.good_release();
    let previous = node_process(trading.node(first));
    let on_probation = restart(&release, &["--probation", "30m"]);
    let _command = begin(trading.node(first), &on_probation);
    wait_until("the new binary runs", || {
        let output = crate::support::admin::admin(trading.node(first), &["status", "--json"]);
        let status = serde_json::from_slice::<serde_json::Value>(&output.stdout);
        status.is_ok_and(|it| it["pid"].as_u64().is_some_and(|pid| pid != u64::from(previous)))
    });
    wait_until("it has rejoined", || json(trading.node(first), &["show", "restart"])["ready"] == true);
    let dry_run = restart(&release, &["--dry-run"]);
    for leader in [second, first] {
        let id = (leader + 1).to_string();
        wait_until("a transfer", || {
            let mut transfer = cluster_command(trading.node(leader), &["transfer", &id]);
            transfer.output_in_time().expect("an exit").status.success()
        });
        let why = format!("node {} is restarting", first + 1);
        wait_until("the new leader's refusal", || {
            let output = crate::support::admin::admin(trading.node(third), &dry_run);
            assert!(!output.status.success(), "node {id} grants a second turn");
            String::from_utf8_lossy(&output.stderr).contains(&why)
        });
    }
}

#[test]
fn a_turn_needs_a_quorum_and_does_not_outlive_its_lease() {
    let binaries = Binaries::new();
    let mut trading = Trading::start(binary());
    let [first, second, _] = trading.order();
    let release = binaries.good_release();
    let take = |directory: &VenueDir, lease_ms| {
        let turn = TakeRestartTurn { node: first as u64 + 1, lease_ms, allow_downtime: false, dry_run: false };
        let mut client = AdminClient::connect(&directory.admin_socket()).expect("the socket");
        wait_until("a turn", || client.execute(Admin::TakeRestartTurn(turn), None).is_ok());
    };
    let dry_run = restart(&release, &["--dry-run", "--allow-downtime"]);
    let await_turn = |directory: &VenueDir| {
        wait_until("a free turn", || crate::support::admin::admin(directory, &dry_run).status.success());
    };
    take(trading.node(first), 3_600_000);
    bad(trading.node(second), &dry_run, 1, "is restarting");
    take(trading.node(first), 1);
    await_turn(trading.node(second));

    // The whole node is killed during its turn. Its next start reports that, and returns the turn.
    let reached = binaries.path("reached");
    let hangs = binaries.release("hangs", &format!("touch {reached}; while kill -0 $PPID; do sleep 0.01; done"));
    let command = begin(trading.node(first), &restart(&hangs, &[]));
    wait_until("the node has stopped", || Path::new(&reached).exists());
    trading.cluster.kill(first).expect("an exit");
    assert!(trading.finish(command).unwrap_err().contains("the node's process has exited"));
    trading.cluster.start(first).expect("the node listens");
    // The outcome appears only after the node has rejoined and returned the turn.
    wait_until("the restart is reported as interrupted", || {
        let shown = crate::support::admin::admin(trading.node(first), &["show", "restart"]);
        let shown = String::from_utf8_lossy(&shown.stdout);
        // Regression: until then, the restart was shown as if it were still in progress.
        assert!(!shown.contains("replacing"), "{shown}");
        shown.contains("stopped or killed")
    });
    assert!(json(trading.node(first), &["show", "restart"])["last"]["reason"].is_string());
    await_turn(trading.node(second));

    trading.cluster.kill(first).expect("an exit");
    let remedy = format!("first bring back node {}", first + 1);
    wait_until("the leader misses the node", || {
        let output = crate::support::admin::admin(trading.node(second), &restart(&release, &["--dry-run"]));
        String::from_utf8_lossy(&output.stderr).contains(&remedy)
    });
    bad(trading.node(second), &restart(&release, &[]), 1, "would lose its quorum");
}
