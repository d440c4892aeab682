//! Journals with a torn last write, which start-up truncates, and journals with real corruption,
//! which it must not truncate.

use crate::audit::replay;
use crate::support::fixture::{Fixture, assert_exit, plan, segments, stop_cleanly};
use crate::support::process::run;
use crate::support::raw::{Raw, bid};
use crate::support::wait::wait_until;
use crate::venue::{VenueDir, VenueOptions};
use lockstep_journal::directory::read_meta;
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::storage::DirectStorage;
use lockstep_runtime::counters::CounterId;
use lockstep_venue_runner::process::VenueProcess;
use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

/// Length of the headers before a segment's data.
const HEADER_LENGTH: u64 = 4096;

/// Position of a batch.
#[derive(Clone, Copy, Debug)]
struct BatchLocation {
    segment: usize,
    offset: u64,
    next_sequence: u64,
}

/// Returns the position of every batch of the journal, in order.
fn batches(directory: &VenueDir) -> Vec<BatchLocation> {
    let storage = DirectStorage::open(&directory.journal()).expect("journal");
    let meta = read_meta(&storage).expect("meta");
    let mut reader = JournalReader::new(storage, &meta, ReadOptions::ALL);
    let mut locations = Vec::new();
    while let Some(batch) = reader.next_batch().expect("an intact journal") {
        let length = meta.segment_data_length;
        locations.push(BatchLocation {
            segment: usize::try_from(batch.position.segment(length)).expect("few segments"),
            offset: HEADER_LENGTH + batch.position.offset_in_segment(length),
            next_sequence: batch.header.next_sequence(),
        });
    }
    locations
}

/// Whether the journal of a running venue has this record. A write in progress may look like damage.
fn is_on_disk(directory: &VenueDir, sequence: u64) -> bool {
    let storage = DirectStorage::open(&directory.journal()).expect("journal");
    let meta = read_meta(&storage).expect("meta");
    let mut reader = JournalReader::new(storage, &meta, ReadOptions::ALL);
    while let Ok(Some(batch)) = reader.next_batch() {
        if batch.header.next_sequence() > sequence {
            return true;
        }
    }
    false
}

fn flip(directory: &VenueDir, location: &BatchLocation) -> PathBuf {
    let path = segments(directory)[location.segment].clone();
    let file = OpenOptions::new().read(true).write(true).open(&path).expect("segment");
    let mut byte = [0];
    // Inside the checksummed part of the header, which every batch has, even an empty one.
    let at = location.offset + 40;
    file.read_exact_at(&mut byte, at).expect("read");
    file.write_all_at(&[byte[0] ^ 0x10], at).expect("write");
    path
}

/// Returns a venue with one order in each batch.
fn traded(policy: &'static str) -> (Fixture, VenueProcess) {
    let (fixture, venue) = Fixture::serving(VenueOptions { policy, ..plan() });
    let mut client = Raw::logged_in(venue.address, &fixture.directory, 1, 1);
    for user_ref in 1..=40 {
        client.message(&bid(user_ref));
        client.receive_for(b'A', user_ref);
    }
    (fixture, venue)
}

#[test]
fn torn_tail_is_truncated_and_reported() {
    let (fixture, venue) = traded("local");
    // A write that is in flight at the kill could complete later, and the damaged batch would not be the last.
    let applied = fixture.counter(CounterId::AppliedSequence);
    wait_until("the disk has caught up", || is_on_disk(&fixture.directory, applied));
    venue.kill().expect("an exit");
    std::fs::remove_file(fixture.directory.log_buffer()).expect("remove the log buffer");
    let locations = batches(&fixture.directory);
    let [.., before, last] = &locations[..] else { panic!("{locations:?}") };
    flip(&fixture.directory, last);
    let venue = fixture.start();
    let report = venue.lines().join("\n");
    assert!(report.contains("cut"), "{report}");
    let good = before.next_sequence - 1;
    assert!(report.contains(&good.to_string()), "names the last good sequence {good}: {report}");
    // The client's last order is in the truncated batch or an earlier one. The client can continue
    // to trade once the venue is enabled.
    crate::support::admin::good(&fixture.directory, &["enable", "--venue"]);
    let mut client = Raw::logged_in(venue.address, &fixture.directory, 1, 1);
    client.message(&bid(41));
    client.receive_for(b'A', 41);
    let ended = stop_cleanly(venue);
    let replayed = replay(&fixture.directory.journal()).expect("an intact journal");
    assert_eq!(ended.state(), Some((replayed.hash(), replayed.sequence())));
    let kept = std::fs::read_dir(fixture.directory.journal()).expect("journal");
    let kept = kept.filter(|e| e.as_ref().is_ok_and(|e| e.path().extension().is_some_and(|x| x == "cut")));
    assert_eq!(kept.count(), 1, "the truncated bytes are kept");
}

#[test]
fn mid_journal_corruption_exits_with_18_and_names_the_offset() {
    let (fixture, venue) = traded("durable");
    stop_cleanly(venue);
    let locations = batches(&fixture.directory);
    let middle = &locations[locations.len() / 2];
    let path = flip(&fixture.directory, middle);
    let name = path.file_name().and_then(|n| n.to_str()).expect("a name").to_owned();
    let before = std::fs::read(&path).expect("segment");
    let ended = fixture.serve_until_exit();
    assert_exit(&ended, 18, &["sequence"]);
    let number = name.trim_start_matches('0').trim_end_matches(".segment");
    assert!(ended.log.contains(&format!("segment {}", if number.is_empty() { "0" } else { number })));
    assert!(ended.log.contains(&middle.offset.to_string()), "{}: {}", middle.offset, ended.log);
    assert_eq!(std::fs::read(&path).expect("segment"), before, "nothing was touched");
    let data = fixture.directory.data();
    let verify = || run(&["journal", "verify", data.to_str().expect("UTF-8")]).status.code();
    assert_eq!(verify(), Some(1));
    // After the damage is repaired from a copy, the venue starts.
    flip(&fixture.directory, middle);
    assert_eq!(verify(), Some(0));
    stop_cleanly(fixture.start());
}

#[test]
fn the_last_batch_before_a_clean_stop_is_not_a_torn_tail() {
    let (fixture, venue) = traded("durable");
    stop_cleanly(venue);
    let locations = batches(&fixture.directory);
    let last = *locations.last().expect("batches");
    flip(&fixture.directory, &last);
    // The hard state proves that this batch was complete. Truncating it would lose acknowledged
    // orders.
    let ended = fixture.serve_until_exit();
    assert_exit(&ended, 18, &["sequence", "from a copy"]);
    assert!(!ended.log.contains("--cut-at"), "advises a repair that would be refused");
    flip(&fixture.directory, &last);
    stop_cleanly(fixture.start());
}
