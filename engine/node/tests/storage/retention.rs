//! A venue that never closes: streams continue across rolls, and all files are trimmed.

use crate::support::client::Client;
use crate::support::days::{DAY, ORDERS, directory, flood, never_close, roll, single_node, stream_days};
use crate::support::harness::Cluster;
use crate::support::login::{connect, log_in};
use crate::support::membership::{members, step};
use lockstep_admin_api::protocol::{ChangeState, Command, ReplaceNode};
use lockstep_config::{ARCHIVE_DIRECTORY, AcknowledgementPolicy, AgentName, JOURNAL_DIRECTORY, STREAM_DIRECTORY};
use lockstep_journal::archive::{Archive, ArchiveKind};
use lockstep_journal::segment::segment_name;
use lockstep_journal::snapshot;
use lockstep_journal::storage::Storage;
use lockstep_runtime::counters::CounterId;
use lockstep_wire::soup::{RETAINED_SESSIONS, RetainedSession};
use std::time::Duration;

const BLANK: [u8; 10] = [b' '; 10];
const NAME: [u8; 10] = *b"  20261217";
const USER_CHANGE: &str = r#"{"define_session":{"id":1,"rename":true,"user":"dora"}}"#;

/// Reads until nothing more arrives.
fn drain(cluster: &mut Cluster, client: &mut Client) {
    let mut known = usize::MAX;
    while std::mem::replace(&mut known, client.messages.len()) != client.messages.len() {
        for _ in 0..150 {
            cluster.step();
            client.poll();
        }
    }
}

fn replay(cluster: &mut Cluster, user: &str, requested: ([u8; 10], u64)) -> Client {
    let is_single = cluster.nodes.len() == 1;
    let leader = if is_single { 0 } else { cluster.await_leader() };
    let mut client = log_in(cluster, leader, user, requested);
    drain(cluster, &mut client);
    client
}

/// One connection trades on three days. Returns it, and the number of each day's first message.
fn three_days(cluster: &mut Cluster) -> (Client, [u64; 3]) {
    let mut alice = replay(cluster, "ALICE", (BLANK, 1));
    let firsts = [0, 1, 2].map(|day| {
        let first = if day == 0 { 1 } else { alice.messages.len() as u64 + 1 };
        if day != 0 {
            roll(cluster);
        }
        flood(cluster, &mut alice, 100 * day + 1..=100 * day + 70);
        drain(cluster, &mut alice);
        first
    });
    assert!(!alice.is_disconnected);
    (alice, firsts)
}

fn debug_text(first: u64) -> String {
    format!("first available sequence number {first} of session 20261217")
}

#[test]
fn a_replay_crosses_rolls_from_any_number_and_after_a_power_loss() {
    let mut cluster = single_node(|_| ());
    let (alice, [_, second, third]) = three_days(&mut cluster);
    for loses_power in [false, true] {
        if loses_power {
            cluster.nodes[0].lose_power();
            cluster.nodes[0].start();
        }
        for number in [1, second - 1, second, second + 65, third - 1, third] {
            let again = replay(&mut cluster, "ALICE", (BLANK, number));
            assert_eq!(again.accepted, Some((NAME, number)));
            assert!(again.messages == alice.messages[number as usize - 1..], "{number}");
        }
    }
}

#[test]
fn a_number_before_the_retention_is_refused_and_the_live_connection_stays() {
    let mut cluster = single_node(|config| {
        config.streams.keep_days = 1;
        config.sessions[0].fields.cancel_on_disconnect = Some(true);
    });
    let (mut alice, [_, second, _]) = three_days(&mut cluster);
    let sent = alice.messages.clone();
    for requested in [(BLANK, 1), (NAME, second - 1)] {
        let refused = replay(&mut cluster, "ALICE", requested);
        assert_eq!(refused.text, debug_text(second) + "S");
    }
    drain(&mut cluster, &mut alice);
    assert!(!alice.is_disconnected && alice.messages == sent);
    let again = replay(&mut cluster, "ALICE", (NAME, second));
    assert!(again.messages == sent[second as usize - 1..]);
}

#[test]
fn a_quiet_session_resumes_although_no_past_day_is_retained() {
    let mut cluster = single_node(|config| config.streams.keep_days = 0);
    let seen = replay(&mut cluster, "BOB", (BLANK, 1)).messages.len() as u64;
    roll(&mut cluster);
    assert_eq!(stream_days(&cluster.nodes[0]), ["20261217.20261218"]);
    let mut bob = replay(&mut cluster, "BOB", (NAME, seen + 1));
    assert_eq!((bob.accepted, bob.poll()), (Some((NAME, seen + 1)), b"S".to_vec()));
    let refused = replay(&mut cluster, "BOB", (NAME, seen));
    assert_eq!(refused.text, debug_text(seen + 1) + "S");
}

#[test]
fn a_slow_consumer_reads_across_a_roll_or_learns_what_was_trimmed() {
    for keep_days in [1, 0] {
        let mut cluster = single_node(|config| config.streams.keep_days = keep_days);
        let mut alice = replay(&mut cluster, "ALICE", (BLANK, 1));
        flood(&mut cluster, &mut alice, 1..=ORDERS);
        let address = cluster.nodes[0].address();
        let mut slow = Client::connect(&cluster.network, address, "ALICE", Vec::new());
        cluster.run("its first message", |_| !slow.poll().is_empty());
        // Its buffers fill up. Otherwise the node would close it during the roll, and reset it for not reading the rest
        // in time.
        cluster.run_for(Duration::from_millis(250));
        roll(&mut cluster);
        let replayed = cluster.nodes[0].counter(CounterId::MessagesReplayed);
        let first_day = alice.messages.iter().map(|m| m.len() as u64 + 3).sum();
        assert!(replayed < first_day, "it has not left the first day");
        drain(&mut cluster, &mut slow);
        let sent = &alice.messages;
        if keep_days == 1 {
            assert!(slow.messages.starts_with(sent) && !slow.is_disconnected);
            assert_eq!(slow.messages[sent.len()][0], b'S', "the start of the next day");
        } else {
            assert!(sent.starts_with(&slow.messages) && slow.messages.len() < sent.len());
            assert_eq!(slow.text, debug_text(sent.len() as u64 + 1));
            assert!(slow.is_disconnected && !slow.has_ended);
        }
    }
}

#[test]
fn a_damaged_file_of_a_rolled_day_is_rebuilt_for_its_reader() {
    let mut cluster = single_node(|config| config.journal.scrub_bytes_per_second = 0);
    let (alice, _) = three_days(&mut cluster);
    let root = directory(&cluster.nodes[0], STREAM_DIRECTORY);
    let day = root.open_directory("20261217.20261218").unwrap();
    day.delete("1.stream").unwrap();
    let mut again = log_in(&mut cluster, 0, "ALICE", (BLANK, 1));
    cluster.run("the replay", |_| again.poll().len() >= alice.messages.len());
    assert!(again.messages == alice.messages);
    assert_eq!(cluster.nodes[0].counter(CounterId::RepairedFiles), 1);
}

#[test]
fn a_rolled_session_is_read_to_its_end_after_a_new_timeline_has_begun() {
    let mut cluster = single_node(|config| {
        config.acknowledge.policy = AcknowledgementPolicy::Local;
        config.streams.keep_days = 1;
    });
    let (alice, [_, second, _]) = three_days(&mut cluster);
    cluster.nodes[0].lose_power();
    cluster.nodes[0].start();
    let earlier = replay(&mut cluster, "ALICE", (NAME, second));
    assert!(earlier.has_ended && earlier.messages == alice.messages[second as usize - 1..]);
    assert_eq!(replay(&mut cluster, "ALICE", (NAME, 1)).text, debug_text(second) + "S");
    let current = replay(&mut cluster, "ALICE", (BLANK, 1));
    assert!(current.accepted.is_some_and(|(name, number)| name != NAME && number == 1));
    let listed = [NAME, current.accepted.unwrap().0].map(|name| RetainedSession(name).to_string());
    assert_eq!(replay(&mut cluster, "ALICE", (RETAINED_SESSIONS, 0)).text, listed.concat() + "S");
}

/// Regression: directly after a day had opened, the list lacked its session, because the stream store had not run yet.
#[test]
fn the_list_of_retained_sessions_waits_for_the_stream_store() {
    let mut cluster = single_node(|_| ());
    replay(&mut cluster, "ALICE", (BLANK, 1));
    cluster.nodes[0].hanging = Some(AgentName::Stream);
    cluster.admin(0, r#""close_day""#);
    cluster.admin(0, r#""reopen_day""#);
    let mut asking = connect(&cluster, 0, "ALICE", (RETAINED_SESSIONS, 0));
    drain(&mut cluster, &mut asking);
    cluster.nodes[0].hanging = None;
    cluster.run("the list", |_| {
        asking.poll();
        asking.is_disconnected
    });
    let listed = [NAME, *b" 20261217B"].map(|name| RetainedSession(name).to_string());
    assert_eq!(asking.text, listed.concat() + "S");
}

#[test]
fn a_new_user_reads_only_its_own_days_of_an_earlier_session() {
    let mut cluster = single_node(|config| config.acknowledge.policy = AcknowledgementPolicy::Local);
    let mut alice = replay(&mut cluster, "ALICE", (BLANK, 1));
    flood(&mut cluster, &mut alice, 1..=3);
    cluster.admin(0, USER_CHANGE);
    roll(&mut cluster);
    cluster.nodes[0].lose_power();
    cluster.nodes[0].start();
    let first = alice.messages.len() as u64 + 1;
    assert_eq!(replay(&mut cluster, "DORA", (NAME, 1)).text, debug_text(first) + "S");
    assert!(replay(&mut cluster, "DORA", (NAME, first)).has_ended);
    // A session that ended on the day of the change is private as a whole.
    cluster.admin(0, &USER_CHANGE.replace("dora", "emil"));
    let ended = replay(&mut cluster, "EMIL", (NAME, first));
    assert_eq!(ended.text, "S");
    let listed = replay(&mut cluster, "EMIL", (RETAINED_SESSIONS, 0)).text;
    assert!(!listed.contains(&RetainedSession(NAME).to_string()), "{listed}");
}

/// No setting concerns snapshots, streams or the archive, and nothing is traded after the first day.
#[test]
fn every_node_trims_by_default_and_a_new_one_serves_the_retained_days() {
    let mut cluster = Cluster::with(never_close);
    let mut alice = replay(&mut cluster, "ALICE", (BLANK, 1));
    flood(&mut cluster, &mut alice, 1..=ORDERS);
    (0..9).for_each(|_| roll(&mut cluster));
    for node in &cluster.nodes {
        let journal = directory(node, JOURNAL_DIRECTORY);
        let snapshots = snapshot::list(&journal).unwrap();
        assert_eq!(snapshots.len(), 3);
        assert_eq!(node.counter(CounterId::SnapshotIndex), snapshots[2]);
        let written = journal.stat(&snapshot::snapshot_name(snapshots[2])).unwrap();
        assert_eq!(node.counter(CounterId::SnapshotTimeMs), written.modified_ns / 1_000_000);
        assert!(journal.get(&segment_name(0)).is_none());
        let archive = Archive::open(directory(node, ARCHIVE_DIRECTORY)).unwrap();
        assert!(archive.entry(ArchiveKind::Segment, 0).is_some());
        assert_eq!(stream_days(node).len(), 8);
    }
    for node in &mut cluster.nodes {
        node.running = None;
        node.start();
    }
    let text = replay(&mut cluster, "ALICE", (BLANK, 1)).text;
    let first: u64 = text.split(' ').nth(4).unwrap().parse().unwrap();
    let retained = replay(&mut cluster, "ALICE", (NAME, first)).messages;
    assert_eq!(retained.len(), 8, "the start of each day");

    let lost = (cluster.await_leader() + 1) % 3;
    cluster.nodes[lost].running = None;
    cluster.run_for(Duration::from_secs(2));
    let node = cluster.nodes[lost].id.into();
    let by = Some(4);
    let request = Command::ReplaceNode(ReplaceNode { node, by });
    let until = |cluster: &mut Cluster, state: ChangeState| {
        let has_reached = (0..200).any(|_| {
            cluster.run_for(Duration::from_millis(50));
            let leader = cluster.await_leader();
            step(cluster, leader, &request).unwrap().state == state
        });
        assert!(has_reached, "never {state:?}");
    };
    until(&mut cluster, ChangeState::AwaitingNode);
    let members = members(&cluster, lost, 4);
    cluster.add(4, &members);
    until(&mut cluster, ChangeState::Done);
    cluster.await_convergence();
    let leader = cluster.await_leader();
    cluster.admin(leader, r#"{"transfer_leadership":{"to":4}}"#);
    cluster.run("its leadership", |cluster| cluster.leader() == Some(3));
    assert_eq!(replay(&mut cluster, "ALICE", (NAME, first)).messages, retained);
}

#[test]
fn archived_files_are_deleted_only_under_a_retention() {
    for keep_days in [0, 1] {
        let mut cluster = single_node(|config| {
            config.archive.keep_days = keep_days;
            // Regression: the only archived segment expired between two passes of the scrub, and was reported as
            // missing.
            config.journal.scrub_every_seconds = 6 * DAY.as_secs();
        });
        let mut alice = replay(&mut cluster, "ALICE", (BLANK, 1));
        flood(&mut cluster, &mut alice, 1..=ORDERS);
        (0..7).for_each(|_| roll(&mut cluster));
        let has_scrubbed = |cluster: &mut Cluster| {
            cluster.advance(Duration::from_secs(1));
            cluster.step();
            cluster.nodes[0].counter(CounterId::DiskScrubPasses) >= 2
        };
        assert!((0..500).any(|_| has_scrubbed(&mut cluster)));
        let node = &cluster.nodes[0];
        let archive = Archive::open(directory(node, ARCHIVE_DIRECTORY)).unwrap();
        assert_eq!(archive.entry(ArchiveKind::Segment, 0).is_some(), keep_days == 0);
        assert!(archive.entries().len() >= 2);
        assert_eq!(node.counter(CounterId::DamagedFiles), 0);
    }
}

/// The other nodes are restarted, so they know the terms only of their trimmed journals.
#[test]
fn a_node_that_was_down_for_days_catches_up_from_the_default_archive() {
    let mut cluster = Cluster::with(never_close);
    let mut alice = replay(&mut cluster, "ALICE", (BLANK, 1));
    flood(&mut cluster, &mut alice, 1..=ORDERS);
    cluster.await_convergence();
    let down = (cluster.await_leader() + 1) % 3;
    cluster.nodes[down].running = None;
    flood(&mut cluster, &mut alice, ORDERS + 1..=2 * ORDERS);
    (0..2).for_each(|_| roll(&mut cluster));
    for other in [1, 2].map(|step| (down + step) % 3) {
        let node = &mut cluster.nodes[other];
        let journal = directory(node, JOURNAL_DIRECTORY);
        assert!(journal.get(&segment_name(1)).is_none());
        node.running = None;
        node.start();
    }
    cluster.await_leader();
    cluster.nodes[down].start();
    cluster.await_convergence();
    // The stream store follows the engine, and each roll takes it several duty cycles.
    cluster.run("the streams of all days", |cluster| stream_days(&cluster.nodes[down]).len() == 3);
}
