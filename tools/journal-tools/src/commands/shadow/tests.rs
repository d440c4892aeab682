//! Compares the golden journal with a node that exists only as its metrics file.

use super::comparison::{Comparison, Step, checksum};
use super::report::{OUCH_SENT, Report};
use lockstep_core::Capacity;
use lockstep_journal::directory::read_meta;
use lockstep_journal::segment::segment_name;
use lockstep_journal::snapshot::{SnapshotFile, snapshot_name};
use lockstep_journal::storage::DirectStorage;
use lockstep_journal::stream::DayEnd;
use lockstep_runtime::counters::ChecksumKind::{self, Digest, Feed, Streams};
use lockstep_runtime::counters::{CounterId, Counters, CountersView};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_storage::snapshot::StateCopy;
use lockstep_wire::ouch::{Outbound, outbound};
use std::fs;
use tempfile::TempDir;

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../cli/tests/golden/version-2/journal");
const STREAMS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../cli/tests/golden/version-2/written/streams");
/// The only past day that has stream files there. It is not sealed.
const YESTERDAY: &str = "20260103";
/// The batch of its only snapshot.
const SNAPSHOT: u64 = 53;

struct Node {
    directory: TempDir,
    counters: Counters,
    /// The checksums after each batch, from the first.
    values: Vec<[u64; 3]>,
    last: u64,
}

impl Node {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        for file in fs::read_dir(GOLDEN).unwrap().map(Result::unwrap) {
            fs::copy(file.path(), directory.path().join(file.file_name())).unwrap();
        }
        let storage = DirectStorage::open(directory.path()).unwrap();
        let mut shadow =
            StateCopy::start_since(&storage, &read_meta(&storage).unwrap(), Capacity::default(), 0).unwrap();
        let mut values = Vec::new();
        while shadow.follow(u64::MAX, 1).unwrap() == 1 {
            values.push(ChecksumKind::ALL.map(|kind| checksum(&shadow, kind)));
        }
        let counters = Counters::create(&directory.path().join("metrics")).unwrap();
        counters.counter(CounterId::FeedEnabled).set(1);
        Self { directory, counters, last: values.len() as u64, values }
    }

    fn publish(&self, kinds: &[ChecksumKind], index: u64) {
        for kind in kinds {
            self.counters.checksums(*kind).record(index, self.values[index as usize - 1][*kind as usize]);
        }
    }

    fn compare(&self) -> Result<Comparison, Fatal> {
        self.compare_since(0)
    }

    fn compare_since(&self, since_ns: u64) -> Result<Comparison, Fatal> {
        let path = self.directory.path();
        let metrics = path.join("metrics");
        Comparison::start(path, path.join("streams"), metrics.clone(), CountersView::open(&metrics).unwrap(), since_ns)
    }

    /// The report of a shadow that has only the checksums of the last batch.
    fn report(&self, since_ns: u64) -> Result<Report, Fatal> {
        self.publish(&ChecksumKind::ALL, self.last);
        let mut comparison = self.compare_since(since_ns)?;
        assert_eq!(end(&mut comparison)?, Step::Done);
        Ok(comparison.report())
    }

    /// Copies the stream files of [`YESTERDAY`], and returns their directory.
    fn retain_yesterday(&self) -> std::path::PathBuf {
        let day = self.directory.path().join("streams").join(YESTERDAY);
        fs::create_dir_all(&day).unwrap();
        for file in fs::read_dir(format!("{STREAMS}/{YESTERDAY}")).unwrap().map(Result::unwrap) {
            fs::copy(file.path(), day.join(file.file_name())).unwrap();
        }
        day
    }

    fn remove(&self, name: &str) {
        fs::remove_file(self.directory.path().join(name)).unwrap();
    }
}

/// Ends the comparison, as far as the node allows.
fn end(comparison: &mut Comparison) -> Result<Step, Fatal> {
    loop {
        match comparison.step(true)? {
            Step::Applied => {}
            step => return Ok(step),
        }
    }
}

#[test]
fn the_end_waits_for_a_recovering_node_and_for_its_slowest_ring() {
    let node = Node::new();
    let mut comparison = node.compare().unwrap();
    assert_eq!(end(&mut comparison).unwrap(), Step::Waiting);
    node.publish(&[Digest, Streams], node.last);
    node.publish(&[Feed], 10);
    assert_eq!(end(&mut comparison).unwrap(), Step::Waiting);
    assert!(comparison.awaited().contains("no feed checksum after batch 10"), "{}", comparison.awaited());
    node.counters.checksums(Feed).record(node.last, 1);
    let why = end(&mut comparison).unwrap_err().message;
    assert!(why.contains("the feed checksum differs") && why.contains("arose after batch 10"), "{why}");
}

#[test]
fn a_checksum_covers_only_the_orders_since_it_began_again() {
    let orders = |indexes: fn(u64) -> Vec<u64>| {
        let node = Node::new();
        indexes(node.last).into_iter().for_each(|index| node.publish(&ChecksumKind::ALL, index));
        let mut comparison = node.compare().unwrap();
        assert_eq!(end(&mut comparison).unwrap(), Step::Done);
        Vec::from_iter(comparison.report().checksums.iter().map(|it| it.orders))
    };
    // The log has a closed day, and then two days of one session with a roll between them.
    let of_last = orders(|last| vec![last]);
    let of_all = orders(|last| (1..=last).collect());
    assert!(of_last[1] < of_last[2] && of_last[2] < of_last[0], "{of_last:?}");
    assert_eq!(of_all, [of_last[0]; 3]);
}

#[test]
fn a_feed_without_a_sample_passes_only_as_idle_and_is_named() {
    let node = Node::new();
    (1..=node.last).for_each(|index| node.publish(&[Digest, Streams], index));
    node.counters.counter(CounterId::FeedIndex).set(node.last);
    let mut comparison = node.compare().unwrap();
    assert_eq!(end(&mut comparison).unwrap(), Step::Done);
    let why = comparison.report().passed(false).unwrap_err().message;
    assert!(why.contains("no order was compared for the feed checksum,"), "{why}");
    let text = comparison.report().passed(true).unwrap().to_string();
    assert!(text.contains("feed checksum    NOT COMPARED") && text.contains("for the feed checksum;"), "{text}");
}

#[test]
fn a_trimmed_log_is_replayed_from_a_snapshot_or_refused() {
    let node = Node::new();
    node.publish(&ChecksumKind::ALL, node.last);
    let mut overtaken = node.compare().unwrap();
    (0..2).for_each(|number| node.remove(&segment_name(number)));
    let is_refusal = |why: Fatal, text: &str| why.code == ExitCode::Incomplete && why.message.contains(text);
    assert!(is_refusal(end(&mut overtaken).unwrap_err(), "was trimmed during the replay"));

    let mut comparison = node.compare().unwrap();
    assert_eq!(end(&mut comparison).unwrap(), Step::Done);
    assert_eq!((comparison.report().from_index, comparison.index()), (SNAPSHOT, node.last));

    node.remove(&snapshot_name(SNAPSHOT));
    assert!(node.compare().is_err_and(|why| is_refusal(why, "trimmed to segment 2")));
}

#[test]
fn a_past_day_counts_only_if_its_files_are_retained_and_intact() {
    let node = Node::new();
    let without = node.report(0).unwrap();
    let expired = "NOT COMPARED on 20260102 to 20260103 (2 days): the node does not retain";
    assert!(without.to_string().contains(expired), "{without}");

    let day = node.retain_yesterday();
    let with = node.report(0).unwrap();
    let storage = DirectStorage::open(&day).unwrap();
    let mut end = DayEnd::read(&storage).unwrap().unwrap();
    let messages: u64 = end.marks().iter().map(|(_, mark)| mark.packets).sum();
    let equal = format!("equal for {messages} messages on {YESTERDAY}");
    assert!(with.to_string().contains(&equal) && with.to_string().ends_with("not compared: 1\n"), "{with}");
    assert!(with.checksums[1].orders > without.checksums[1].orders);
    let unseen = |report: &Report| report.coverage.unseen_ouch.len();
    assert!(unseen(&with) < unseen(&without), "{with}{without}");

    let itch = &with.coverage.unseen_itch;
    assert!(itch.contains(&"BrokenTrade".to_owned()) && !itch.contains(&"AddOrder".to_owned()), "{with}");

    for name in ["1.stream", "ended"] {
        let intact = fs::read(day.join(name)).unwrap();
        let mut flipped = intact.clone();
        flipped[40] ^= 1;
        for damaged in [&flipped[..], &intact[..intact.len() - 1]] {
            fs::write(day.join(name), damaged).unwrap();
            let report = node.report(0).unwrap();
            assert!(report.to_string().contains("on 20260103: the node's stream files are damaged"), "{report}");
            assert_eq!(unseen(&report), unseen(&without));
        }
        fs::write(day.join(name), intact).unwrap();
    }

    // A sealed day has its checksums in `ended`, so its stream files are not read.
    let mut progress = Default::default();
    while !end.seal(&storage, &mut progress, &mut [0; 4096]).unwrap() {}
    fs::remove_file(day.join("1.stream")).unwrap();
    assert!(node.report(0).unwrap().to_string().contains(&equal));
}

#[test]
fn the_replay_starts_within_the_history_or_else_as_late_as_it_can() {
    let node = Node::new();
    let storage = DirectStorage::open(node.directory.path()).unwrap();
    let snapshot = SnapshotFile::open(&storage, SNAPSHOT, read_meta(&storage).unwrap().cluster_id).unwrap();
    let snapshot_ns = snapshot.header().info.tail.timestamp;
    let from = |since_ns| node.report(since_ns).unwrap().from_index;
    assert_eq!([0, 1, snapshot_ns, u64::MAX].map(from), [0, 0, SNAPSHOT, SNAPSHOT]);
    node.remove(&snapshot_name(SNAPSHOT));
    assert_eq!(from(u64::MAX), 0);
}

#[test]
fn every_ouch_message_is_listed_or_never_sent() {
    let listed = |message_type: &u8| OUCH_SENT.iter().any(|it| it.0 == *message_type);
    let others = Vec::from_iter(Outbound::MESSAGES.iter().map(|it| it.0).filter(|it| !listed(it)));
    assert_eq!(others, [outbound::CancelPending::TYPE, outbound::CancelReject::TYPE]);
}
