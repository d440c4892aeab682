//! Another process reads a running node's checksums by batch (docs/reference/metrics.md, "Checksums").

use crate::support::fixture::{Fixture, plan, stop_cleanly};
use crate::support::raw::Witness;
use crate::support::wait::wait_until;
use crate::venue::{VenueDir, VenueOptions};
use lockstep_core::{Capacity, StateMachine};
use lockstep_journal::directory::read_meta;
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::storage::DirectStorage;
use lockstep_runtime::counters::{ChecksumKind, CounterId, CountersView};
use lockstep_storage::replay::Replayer;
use lockstep_storage::snapshot::SnapshotSink;

/// The checksums after each batch, from the first, in the order of [`ChecksumKind::ALL`].
fn replayed(directory: &VenueDir) -> Vec<[u64; 3]> {
    let journal = DirectStorage::open(&directory.journal()).expect("a journal");
    let meta = read_meta(&journal).expect("a journal");
    let mut reader = JournalReader::new(journal, &meta, ReadOptions::ALL);
    let mut replayer = Replayer::new(StateMachine::new(Capacity::default()));
    let mut sink = SnapshotSink::new(&replayer.machine, Default::default(), Default::default());
    let mut all = Vec::new();
    while let Some(batch) = reader.next_batch().expect("an intact log") {
        sink.apply(&mut replayer, &batch).expect("a valid batch");
        let streams = &sink.streams.marks;
        let feed = sink.checkpoint();
        all.push([replayer.machine.digest(), streams.checksum().into(), feed.checksum()]);
    }
    all
}

#[test]
fn a_replay_in_another_process_gives_the_checksums_of_the_running_node() {
    const ORDERS: usize = 100;
    let feed = Some(String::new());
    let (fixture, mut venue) = Fixture::serving(VenueOptions { feed, ..plan() });
    let directory = &fixture.directory;
    let mut witness = Witness::new(venue.address, directory);
    (0..ORDERS).for_each(|_| witness.is_served());
    let read_all = |index: u64| {
        let view = CountersView::open(&directory.counters()).expect("a metrics file");
        let read = || ChecksumKind::ALL.map(|kind| view.checksums(kind).expect("a whole file"));
        let reaches = |found: &Vec<(u64, u64)>| found.last().is_some_and(|it| it.0 >= index);
        wait_until("all checksums", || read().iter().all(reaches));
        read()
    };
    let applied = fixture.counter(CounterId::AppliedIndex);
    let before = read_all(applied);
    assert!(before.iter().all(|found| found.len() >= ORDERS));

    // The next run continues the stream files, and must arrive at the same values without reading them.
    venue.kill().expect("an exit");
    venue = fixture.start();
    let after = read_all(applied + 1);
    stop_cleanly(venue);

    let replayed = replayed(directory);
    for (kind, found) in [before, after].iter().flat_map(|it| it.iter().enumerate()) {
        for (index, checksum) in found {
            assert_eq!(*checksum, replayed[*index as usize - 1][kind], "kind {kind}, batch {index}");
        }
    }
    let differs = |kind: usize| replayed[applied as usize - 1][kind] != replayed[applied as usize - 50][kind];
    assert!((0..3).all(differs), "orders change each checksum");
}
