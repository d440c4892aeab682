//! `lockstep shadow` and `lockstep upgrade` beside running nodes. `setup.rs` runs the guide, and `releases.rs` a real
//! release.

use crate::support::admin::{admin, good};
use crate::support::calendar::{continuous, roll};
use crate::support::cluster::cluster_command;
use crate::support::fixture::{Fixture, plan, stop_cleanly};
use crate::support::process::{binary, succeed};
use crate::support::raw::{Raw, bid, cancel};
use crate::support::restart::{Binaries, Trading, executable, node_process};
use crate::support::wait::wait_until;
use crate::venue::{VenueDir, VenueOptions};
use lockstep_cluster::BuildVersion;
use lockstep_journal::BootId;
use lockstep_journal::storage::DirectStorage;
use lockstep_journal::stream::{DayEnd, stream_name};
use lockstep_runtime::counters::{CHECKSUM_SLOTS, ChecksumKind, CounterId};
use lockstep_runtime::process::signals::{self, Signal};
use lockstep_venue_runner::child::{Running, WithDeadline};
use lockstep_venue_runner::process::VenueProcess;
use serde_json::Value;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;

const UPGRADE: &str = "upgrade --duration 0s --probation 0s --leader-probation 1s --allow-downtime";

fn lockstep(binary: impl AsRef<Path>, node: &VenueDir, arguments: &str) -> Command {
    let mut command = Command::new(binary.as_ref());
    command.args(arguments.split(' ')).arg("--config").arg(node.config());
    command
}

#[track_caller]
fn refused(command: &mut Command, code: i32, why: &str) {
    let output = command.output_in_time().expect("an exit");
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains(why), "{output:?}");
}

/// Enters a session's first order, and waits until the engine has finished its batch.
fn enter_order(venue: &VenueProcess, node: &VenueDir, session: u32) {
    let mut client = Raw::logged_in(venue.address, node, session, 0);
    client.message(&bid(1));
    client.receive_for(b'A', 1);
    good(node, &["status"]);
}

/// Starts a shadow that follows the node until [`report`].
fn follow(node: &VenueDir) -> Running {
    let mut shadow = lockstep(binary(), node, "shadow --duration 1h").start().expect("a process");
    shadow.wait_for_line("comparing").expect("a first comparison");
    shadow
}

fn report(mut shadow: Running) -> String {
    signals::terminate(shadow.id()).expect("SIGTERM");
    let output = shadow.finish().expect("an exit");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).expect("UTF-8")
}

#[track_caller]
fn fails_on(signal: Signal, mut command: Running, code: i32, why: &str) {
    signals::send(command.id(), signal).expect("a signal");
    let output = command.finish().expect("an exit");
    assert_eq!(output.status.code(), Some(code), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains(why), "{output:?}");
}

/// Flips a bit of the value that the node has published for a batch (docs/reference/metrics.md, "Checksums").
fn flip_checksum(node: &VenueDir, kind: ChecksumKind, index: u64) {
    let file = File::options().read(true).write(true).open(node.counters()).expect("the metrics file");
    let word = |at: u64| {
        let mut bytes = [0; 8];
        file.read_exact_at(&mut bytes, 8 * at).expect("a word");
        u64::from_le_bytes(bytes)
    };
    let slots = CHECKSUM_SLOTS as u64;
    let slot = word(5) + 2 * (kind as u64 * slots + index % slots);
    wait_until("the checksum of the batch", || word(slot) == index);
    file.write_all_at(&(word(slot + 1) ^ 1).to_le_bytes(), 8 * (slot + 1)).expect("write");
}

#[test]
fn an_upgrade_is_refused_until_all_three_checksums_are_equal_for_some_orders() {
    let binaries = Binaries::new();
    let (fixture, venue) = Fixture::serving(VenueOptions { feed: Some(String::new()), ..plan() });
    let node = &fixture.directory;
    let new = binaries.next_release();
    refused(&mut lockstep(&new, node, UPGRADE), 1, "no order was compared for the digest, stream checksum, feed");
    let idle = succeed(&mut lockstep(&new, node, "shadow --duration 0s --allow-idle"));
    assert!(idle.contains("but no order was compared"), "{idle}");

    (1..=3).for_each(|session| enter_order(&venue, node, session));
    // A replay from the newest snapshot would compare nothing.
    succeed(&mut lockstep(binary(), node, "snapshot take"));
    let index = fixture.counter(CounterId::AppliedIndex);
    for (kind, name) in ChecksumKind::ALL.into_iter().zip(["digest", "stream checksum", "feed checksum"]) {
        flip_checksum(node, kind, index);
        refused(&mut lockstep(&new, node, UPGRADE), 1, &format!("the {name} differs after batch {index}"));
        flip_checksum(node, kind, index);
    }
    assert_eq!(node_process(node), venue.id());
    enter_order(&venue, node, 4);

    let outcome = succeed(&mut lockstep(&new, node, &format!("{UPGRADE} --json")));
    let outcome: Value = serde_json::from_str(&outcome).expect("JSON");
    assert_eq!([0, 1, 2].map(|kind| outcome["shadow"]["checksums"][kind]["orders"].as_u64()), [Some(4); 3]);
    assert_eq!(outcome["restart"]["state"], "done");
    let speed = &outcome["shadow"]["way_back"]["proven"]["speed"];
    assert!(
        ["records_per_second", "running_records_per_second"].iter().all(|key| speed[key].as_u64() > Some(0)),
        "{outcome}"
    );
    assert_eq!(executable(node), Path::new(&new));
    stop_cleanly(venue);
}

/// Rewrites a stream of a past day as a release would have written it whose messages of one type differ in their last
/// bit (docs/reference/journal-format.md, "Stream files"). The shadow cannot tell which of two releases is the wrong
/// one.
fn encode_differently(day: &Path, session: u32, message_type: u8) {
    let path = day.join(stream_name(session));
    let mut bytes = fs::read(&path).expect("the stream file");
    let mut rest = &mut bytes[..];
    let mut number = 0;
    let mut changed = 0;
    while let [high, low, ..] = *rest {
        number += 1;
        let (packet, after) = rest.split_at_mut(2 + usize::from(u16::from_be_bytes([high, low])));
        if packet[3] == message_type {
            packet[packet.len() - 1] ^= 1;
            changed += 1;
        }
        let crc = crc32c::crc32c_append(session.wrapping_mul(0x9E37_79B9) ^ number, packet);
        after[..4].copy_from_slice(&crc.to_le_bytes());
        rest = &mut after[4..];
    }
    assert_eq!(changed, 1);
    fs::write(path, bytes).expect("write");
}

/// Regression: a release with a wrong encoder passed if the message had occurred only before the last roll.
#[test]
fn a_release_that_encodes_a_message_of_yesterday_differently_is_refused() {
    let binaries = Binaries::new();
    let (fixture, venue) = Fixture::serving(continuous(plan()));
    let node = &fixture.directory;
    let new = binaries.next_release();
    let mut client = Raw::logged_in(venue.address, node, 1, 0);
    client.message(&bid(1));
    client.message(&cancel(1));
    client.receive_for(b'C', 1);
    roll(node);
    enter_order(&venue, node, 2);
    let streams = node.data().join("streams");
    let yesterday = fs::read_dir(streams).expect("the days").map(|it| it.expect("a day").path()).min().expect("a day");
    let name = yesterday.file_name().expect("a name").display();
    let storage = DirectStorage::open(&yesterday).expect("the day");
    let read_end = || DayEnd::read(&storage).expect("read");
    wait_until("the node seals the day", || read_end().is_some_and(|end| end.is_sealed()));
    let unseen = |report: &str| report.lines().any(|it| it.starts_with("unseen OUCH") && it.contains(" Canceled"));
    let report = succeed(&mut lockstep(&new, node, "shadow --duration 0s"));
    assert!(report.contains(&format!(" messages on {name}\n")) && !unseen(&report), "{report}");

    // The node's samples still equal the shadow's, so only the comparison of past days can refuse the release.
    encode_differently(&yesterday, 1, b'C');
    let why = format!("the OUCH stream of session 1 differs on day {name}");
    let mut end = DayEnd::unsealed(BootId([1; 16]), read_end().expect("the day's end").marks().clone());
    end.write(&storage).expect("write");
    refused(&mut lockstep(&new, node, UPGRADE), 1, &why);
    let mut progress = Default::default();
    while !end.seal(&storage, &mut progress, &mut [0; 4096]).expect("intact packets") {}
    refused(&mut lockstep(&new, node, UPGRADE), 1, &why);
    assert_eq!(node_process(node), venue.id());

    // The node may still be writing the snapshot of the roll.
    let take_snapshot = || lockstep(binary(), node, "snapshot take").output().expect("a process").status.success();
    wait_until("a snapshot", take_snapshot);
    enter_order(&venue, node, 3);
    let report = succeed(&mut lockstep(&new, node, &format!("{UPGRADE} --dry-run --history 0s")));
    assert!(report.contains(&format!("NOT COMPARED on {name}: before the start")) && unseen(&report), "{report}");
}

#[test]
fn bad_input_is_refused_by_name() {
    let binaries = Binaries::new();
    let (fixture, venue) = Fixture::serving(plan());
    let node = &fixture.directory;
    let upgrade = |node, file: &str| lockstep(binary(), node, &format!("{UPGRADE} --binary {file}"));
    refused(&mut upgrade(node, &binaries.script("other", "echo other 1.0")), 1, "not a Lockstep binary");
    refused(&mut upgrade(node, &binaries.release("usage", "exit 2")), 2, "has not passed");
    refused(&mut upgrade(node, &binaries.release("older", "exit 17")), 17, "nothing was changed");
    refused(&mut upgrade(node, &binaries.release("silent", "exit 0")), 1, "has not passed");

    let release = binaries.good_release();
    let mut first = upgrade(node, &binaries.release("slow", "sleep 3600")).start().expect("a process");
    first.wait_for_line("running the shadow").expect("its lock");
    refused(&mut upgrade(node, &release), 1, "another upgrade of this node is running");
    drop(first);

    let (other, other_venue) = Fixture::serving(plan());
    let config = fs::read_to_string(other.directory.config()).expect("read");
    fs::write(other.directory.config(), format!("{config}[admin]\nsocket = {:?}\n", node.admin_socket()))
        .expect("write");
    refused(&mut upgrade(&other.directory, &release), 1, "is the data of another node");
    stop_cleanly(other_venue);
    refused(&mut lockstep(binary(), &other.directory, "shadow"), 24, "is that of a stopped node");
    assert_eq!(node_process(node), venue.id());
}

#[test]
fn a_single_node_restarts_only_with_an_adjacent_minor_release() {
    let binaries = Binaries::new();
    let (fixture, venue) = Fixture::serving(plan());
    let node = &fixture.directory;
    let running = BuildVersion::of_this_binary();
    let [major, minor, _] = running.0;
    let commands = [format!("{UPGRADE} --allow-idle --binary"), "admin restart --allow-downtime".to_owned()];
    for command in commands {
        let run = |steps, flags: &str| {
            lockstep(binary(), node, &format!("{command} {}{flags}", binaries.other_minor_release(steps)))
        };
        for (steps, skipped) in [(2, minor + 1), (-2, minor - 1)] {
            let why = format!("the node reports release {running}, and must go through release {major}.{skipped}.x");
            refused(&mut run(steps, ""), 1, &why);
        }
        for steps in [-1, 0, 1] {
            succeed(&mut run(steps, " --dry-run"));
        }
    }
    assert_eq!(node_process(node), venue.id());
}

#[test]
fn an_upgrade_that_skips_a_minor_release_names_a_member_that_is_down_but_not_a_removed_one() {
    let binaries = Binaries::new();
    let mut trading = Trading::start(binary());
    let [follower, down, leader] = trading.order();
    trading.cluster.kill(down).expect("an exit");
    let node = trading.node(follower);
    let too_new = binaries.other_minor_release(2);
    let names = |command: &str, at: usize| {
        let output = lockstep(binary(), node, &format!("{command} {too_new}")).output_in_time().expect("an exit");
        let why = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(1) && why.contains("adjacent minor releases"), "{output:?}");
        why.contains(&format!("node {} reports release {}", at + 1, BuildVersion::of_this_binary()))
    };
    let upgrade = format!("{UPGRADE} --binary");
    assert!([follower, down, leader].into_iter().all(|at| names(&upgrade, at)));
    // `upgrade` refuses before it sends any request for a restart.
    let restart: Value = serde_json::from_str(&good(node, &["show", "restart", "--json"])).expect("JSON");
    assert!(restart["ready"].is_boolean() && restart["last"].is_null(), "{restart}");
    assert!(names("admin restart", down));

    succeed(&mut cluster_command(node, &["remove", &(down + 1).to_string(), "--yes"]));
    wait_until("the removed node is no obstacle", || !names(&upgrade, down));
}

/// Regression: such a member was shown with the leader's release, and was said to report another binary.
#[test]
fn a_member_that_has_never_connected_has_no_release_and_does_not_block_the_leaders_upgrade() {
    let binaries = Binaries::new();
    let mut trading = Trading::start(binary());
    let [.., leader] = trading.order();
    let node = trading.node(leader);
    let _adding = cluster_command(node, &["add", "--standby"]).start().expect("a process");
    wait_until("the new member in the log", || {
        let output = lockstep(binary(), node, "feature nodes --json").output_in_time().expect("an exit");
        serde_json::from_slice::<Value>(&output.stdout).is_ok_and(|nodes| nodes[3]["node"] == 4)
    });
    let output = cluster_command(node, &["status", "--json"]).output_in_time().expect("an exit");
    let status: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let has_release = [0, 1, 2, 3].map(|at| status["members"][at]["version"].is_string());
    assert!(status["members"][3]["node"] == 4 && has_release == [true, true, true, false], "{status}");
    let this = binaries.install("this", binary());
    succeed(&mut lockstep(binary(), node, &format!("{UPGRADE} --allow-idle --dry-run --binary {this}")));
}

/// Regression: SIGTERM left the shadow running, and Ctrl-C did not say whether the node would restart.
#[test]
fn an_interrupted_upgrade_ends_its_shadow_and_reports_the_state_of_the_node() {
    let binaries = Binaries::new();
    let (fixture, venue) = Fixture::serving(plan());
    let node = &fixture.directory;
    let upgrade = |duration: &str, file: &str| {
        let options = "--probation 30m --allow-downtime --allow-idle";
        lockstep(binary(), node, &format!("upgrade {options} --duration {duration} --binary {file}"))
    };
    let reached = binaries.path("reached");
    let endless = binaries.release("endless", &format!("touch {reached}; exec sleep 3600"));
    let command = upgrade("1h", &endless).start().expect("a process");
    wait_until("the shadow runs", || Path::new(&reached).exists());
    // The shadow shares the command's standard error, which is complete only when both have exited.
    fails_on(Signal::TERM, command, 1, "upgrade: interrupted before the restart; nothing was changed");
    let hasty = binaries.release("hasty", r#"exec $REAL shadow --json --duration 0s --allow-idle --config "$6""#);
    refused(&mut upgrade("1h", &hasty), 1, "it ended before --duration");
    assert_eq!(node_process(node), venue.id());

    let command = upgrade("0s", &binaries.good_release()).start().expect("a process");
    wait_until("the new binary is on probation", || {
        let status = serde_json::from_slice::<Value>(&admin(node, &["status", "--json"]).stdout);
        status.is_ok_and(|it| it["pid"].as_u64().is_some_and(|pid| pid != u64::from(venue.id())))
    });
    fails_on(Signal::INT, command, 26, "the node continues its restart");
    assert!(good(node, &["show", "restart"]).contains("pass its probation"));
}

#[test]
fn a_shadow_follows_a_day_roll_and_a_restart_and_says_that_the_node_has_no_feed() {
    let (fixture, venue) = Fixture::serving(continuous(plan()));
    let node = &fixture.directory;
    let shadow = follow(node);
    let cut_short = follow(node);
    // The node does not wait for a shadow that lags.
    signals::freeze(shadow.id()).expect("SIGSTOP");
    enter_order(&venue, node, 1);
    roll(node);
    enter_order(&venue, node, 2);
    venue.kill().expect("an exit");
    // Regression: a shadow passed although its node had been killed midway.
    fails_on(Signal::TERM, cut_short, 24, "not passed: the comparison ended at batch");
    let venue = fixture.start();
    enter_order(&venue, node, 3);
    signals::thaw(shadow.id()).expect("SIGCONT");
    let report = report(shadow);
    for part in ["digest           equal for 3 orders", "NOT COMPARED: the node has no [feed]"] {
        assert!(report.contains(part), "{report}");
    }
}

#[test]
fn a_shadow_follows_a_change_of_leader_and_the_leader_may_be_upgraded_first() {
    let binaries = Binaries::new();
    let mut trading = Trading::start(binary());
    let new = binaries.next_release();
    let [first, _, leader] = trading.order();
    let shadows = [first, leader].map(|at| follow(trading.node(at)));
    wait_until("another leader", || {
        cluster_command(trading.node(leader), &["transfer"]).output_in_time().expect("an exit");
        trading.order()[2] != leader
    });
    let index = trading.cluster.nodes[first].counter(CounterId::AppliedIndex);
    let [report, _] = shadows.map(report);
    let last = report.rsplit_once(" and ").and_then(|(_, rest)| rest.split(',').next()?.parse::<u64>().ok());
    assert!(last >= Some(index), "{report}");

    for at in trading.order().into_iter().rev() {
        let command = lockstep(&new, trading.node(at), UPGRADE).start();
        trading.finish(command.expect("a process")).expect("an upgrade");
    }
    assert!((0..3).all(|at| executable(trading.node(at)) == Path::new(&new)));
    trading.verify();
}
