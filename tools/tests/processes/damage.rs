//! Journals with an incomplete last write, which a start cuts off, and journals with real damage, which it must not cut
//! off.

use crate::audit::replay;
use crate::common::{
    Fixture, PATIENCE, assert_end, binary, plan, run, segments, stop_in_order, succeed, wait_until,
};
use crate::live_copy::{backed_up_cluster, trade_and_back_up};
use crate::raw::{Raw, bid};
use crate::replace::{NODES, cluster, status};
use crate::venue::{VenueDir, VenueOptions, VenueProcess};
use lockstep_api::admin::protocol::NodeRole;
use lockstep_journal::folder::read_meta;
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::storage::DirectStorage;
use lockstep_testkit::child::WithDeadline;
use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Command;

/// Length of the headers before a segment's data.
const HEADER_LENGTH: u64 = 4096;

/// Position of a batch.
#[derive(Clone, Copy, Debug)]
struct Place {
    segment: usize,
    offset: u64,
    next_sequence: u64,
}

/// Returns the position of every batch of the journal, in order.
fn batches(folder: &VenueDir) -> Vec<Place> {
    let storage = DirectStorage::open(&folder.journal()).expect("journal");
    let meta = read_meta(&storage).expect("meta");
    let mut reader = JournalReader::new(storage, &meta, ReadOptions::ALL);
    let mut places = Vec::new();
    while let Some(batch) = reader.next_batch().expect("whole") {
        let length = meta.segment_data_length;
        places.push(Place {
            segment: usize::try_from(batch.position.segment(length)).expect("few segments"),
            offset: HEADER_LENGTH + batch.position.offset_in_segment(length),
            next_sequence: batch.header.next_sequence(),
        });
    }
    places
}

fn flip(folder: &VenueDir, place: &Place) -> PathBuf {
    let path = segments(folder)[place.segment].clone();
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .open(&path)
        .expect("segment");
    let mut byte = [0];
    // Inside the checksummed part of the header, which every batch has, even an empty one.
    let at = place.offset + 40;
    file.read_exact_at(&mut byte, at).expect("read");
    file.write_all_at(&[byte[0] ^ 0x10], at).expect("write");
    path
}

/// Returns a venue with one order in each batch.
fn traded(policy: &'static str) -> (Fixture, VenueProcess) {
    let (fixture, venue) = Fixture::serving(VenueOptions { policy, ..plan() });
    let mut client = Raw::logged_in(venue.address, &fixture.folder, 1, 1);
    for user_ref in 1..=40 {
        client.message(&bid(user_ref));
        client.hear_of(b'A', user_ref);
    }
    (fixture, venue)
}

#[test]
fn a_torn_tail_is_cut_and_reported_and_serving_goes_on() {
    let (fixture, venue) = traded("local");
    // Waits until all acknowledged orders are on disk, before the simulated power failure.
    wait_until("the disk has caught up", || {
        batches(&fixture.folder).len() >= 42
    });
    venue.kill().expect("an end");
    std::fs::remove_file(fixture.folder.log_buffer()).expect("the memory is gone");
    let places = batches(&fixture.folder);
    let [.., before, last] = &places[..] else {
        panic!("{places:?}")
    };
    flip(&fixture.folder, last);
    let venue = fixture.start();
    let report = venue.lines().join("\n");
    assert!(report.contains("cut"), "{report}");
    let good = before.next_sequence - 1;
    assert!(
        report.contains(&good.to_string()),
        "names the last good sequence {good}: {report}"
    );
    // The client's last order is in the batch which was cut, or in one before it. The client can send it again and gets
    // an answer.
    let mut client = Raw::logged_in(venue.address, &fixture.folder, 1, 1);
    client.message(&bid(41));
    client.hear_of(b'A', 41);
    let ended = stop_in_order(venue);
    let replayed = replay(&fixture.folder.journal()).expect("whole");
    assert_eq!(ended.state(), Some((replayed.hash(), replayed.sequence())));
    let kept = std::fs::read_dir(fixture.folder.journal()).expect("journal");
    let kept = kept.filter(|e| {
        e.as_ref()
            .is_ok_and(|e| e.path().extension().is_some_and(|x| x == "cut"))
    });
    assert_eq!(kept.count(), 1, "the bytes that were cut are kept");
}

#[test]
fn a_damaged_tail_that_the_log_buffer_holds_is_repaired() {
    let (fixture, venue) = traded("durable");
    venue.kill().expect("an end");
    let places = batches(&fixture.folder);
    flip(&fixture.folder, places.last().expect("batches"));
    let venue = fixture.start();
    // No acknowledged order is missing: the last one is in the stream.
    let mut client = Raw::logged_in(venue.address, &fixture.folder, 1, 1);
    client.hear_of(b'A', 40);
    stop_in_order(venue);
    assert!(replay(&fixture.folder.journal()).is_ok());
}

#[test]
fn damage_in_the_middle_is_exit_code_18_and_names_the_place() {
    let (fixture, venue) = traded("durable");
    stop_in_order(venue);
    let places = batches(&fixture.folder);
    let middle = &places[places.len() / 2];
    let path = flip(&fixture.folder, middle);
    let name = path
        .file_name()
        .and_then(|n| n.to_str())
        .expect("a name")
        .to_owned();
    let before = std::fs::read(&path).expect("segment");
    let ended = fixture.serve_ends();
    assert_end(&ended, 18, &["sequence"]);
    let number = name.trim_start_matches('0').trim_end_matches(".segment");
    assert!(ended.log.contains(&format!(
        "segment {}",
        if number.is_empty() { "0" } else { number }
    )));
    assert!(
        ended.log.contains(&middle.offset.to_string()),
        "{}: {}",
        middle.offset,
        ended.log
    );
    assert_eq!(
        std::fs::read(&path).expect("segment"),
        before,
        "nothing was touched"
    );
    let data = fixture.folder.data();
    let verify = || {
        run(&["journal", "verify", data.to_str().expect("UTF-8")])
            .status
            .code()
    };
    assert_eq!(verify(), Some(1));
    // After the damage is repaired from a copy, the venue starts.
    flip(&fixture.folder, middle);
    assert_eq!(verify(), Some(0));
    stop_in_order(fixture.start());
}

#[test]
fn the_last_batch_before_a_clean_stop_is_not_a_torn_tail() {
    let (fixture, venue) = traded("durable");
    stop_in_order(venue);
    let places = batches(&fixture.folder);
    let last = *places.last().expect("batches");
    flip(&fixture.folder, &last);
    // The hard state proves that this batch was complete. If the start cut it off, acknowledged orders would be lost.
    let ended = fixture.serve_ends();
    assert_end(&ended, 18, &["sequence", "from a copy"]);
    assert!(!ended.log.contains("--cut-at"), "which would be refused");
    flip(&fixture.folder, &last);
    stop_in_order(fixture.start());
}

/// Story: a follower's last batches were damaged after a clean stop. Its start advised `journal repair --cut-at`, which refused
/// because of the clean stop. The node had to be replaced.
#[test]
fn a_follower_with_a_damaged_tail_catches_up_after_the_remedy_that_its_start_names() {
    let temporary = tempfile::tempdir().expect("temporary folder");
    let (mut group, leader) = backed_up_cluster(temporary.path());
    trade_and_back_up(&group.nodes[leader]);
    group.await_converged(PATIENCE).expect("one state");
    let follower = (leader + 1) % NODES;
    group.stop(follower).expect("its end");
    let folder = group.nodes[follower].folder.clone();
    flip(
        &folder,
        batches(&folder).iter().nth_back(10).expect("batches"),
    );

    let config = folder.config();
    let refused = run(&["serve", "--config", config.to_str().expect("UTF-8")]);
    let error = String::from_utf8_lossy(&refused.stderr);
    assert_eq!(refused.status.code(), Some(18), "{error}");
    let remedy = error.split("run `lockstep ").nth(1).expect(&error);
    let remedy = remedy.split('`').next().expect("a command");
    let mut repair = Command::new(binary());
    repair.args(remedy.replace("DIR", "data").split(' '));
    let said = succeed(repair.current_dir(&folder.path));
    assert!(said.contains("catches up"), "{said}");

    group.start(follower).expect("it listens");
    wait_until("its vote", || {
        let view = status(&folder);
        view.role == NodeRole::Follower && view.leader.is_some()
    });
    // It can lead, and serves the orders of the batches that were cut.
    let transfer = ["transfer", &(follower + 1).to_string()];
    wait_until("its leadership", || {
        let leading = &group.nodes[status(&folder).leader.unwrap_or(1) as usize - 1];
        let _ = cluster(&leading.folder, &transfer).output_in_time();
        status(&folder).serving
    });
    let mut client = Raw::logged_in(group.nodes[follower].clients, &folder, 1, 1);
    (1..=50).for_each(|user_ref| drop(client.hear_of(b'A', user_ref)));
    client.message(&bid(51));
    client.hear_of(b'A', 51);
    group.stop(follower).expect("its end");
    let mut verify = Command::new(binary());
    succeed(verify.args(["journal", "verify"]).arg(folder.data()));
}
