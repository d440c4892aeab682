//! Compares the golden journal with a node that exists only as its metrics file.

use super::comparison::{Comparison, Step, checksum};
use lockstep_core::Capacity;
use lockstep_journal::directory::read_meta;
use lockstep_journal::segment::segment_name;
use lockstep_journal::snapshot::snapshot_name;
use lockstep_journal::storage::DirectStorage;
use lockstep_runtime::counters::ChecksumKind::{self, Digest, Feed, Streams};
use lockstep_runtime::counters::{CounterId, Counters, CountersView};
use lockstep_runtime::fatal::{ExitCode, Fatal};
use lockstep_storage::snapshot::Shadow;
use std::fs;
use tempfile::TempDir;

const GOLDEN: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/golden/version-2/journal");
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
        let mut shadow = Shadow::start_earliest(&storage, &read_meta(&storage).unwrap(), Capacity::default()).unwrap();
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
        let metrics = self.directory.path().join("metrics");
        Comparison::start(self.directory.path(), metrics.clone(), CountersView::open(&metrics).unwrap())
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
    let (of_last, of_all) = (orders(|last| vec![last]), orders(|last| (1..=last).collect()));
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
    assert!(text.contains("feed checksum    NOT COMPARED") && text.ends_with("for the feed checksum\n"), "{text}");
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
