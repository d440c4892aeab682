//! Takes a snapshot of a node, and makes a state diverge by altering its image.

use super::harness::Cluster;
use lockstep_config::JOURNAL_DIRECTORY;
use lockstep_core::image::{ImageSink, Section};
use lockstep_core::{Capacity, StateMachine};
use lockstep_journal::directory;
use lockstep_journal::storage::Storage;
use lockstep_storage::snapshot::StateCopy;

#[derive(Default)]
pub struct Image(pub Vec<(Section, Vec<u8>)>);

impl ImageSink for Image {
    fn section(&mut self, section: Section) {
        self.0.push((section, Vec::new()));
    }
    fn bytes(&mut self, bytes: &[u8]) {
        self.0.last_mut().unwrap().1.extend_from_slice(bytes);
    }
}

/// Flips one bit of the digest, which simulates any divergent event.
#[allow(clippy::needless_pass_by_value)] // `start_with` passes it by value.
pub fn flipped(machine: StateMachine) -> StateMachine {
    let mut image = Image::default();
    machine.write_image(&mut image);
    let digest = machine.digest().to_le_bytes();
    let position = &mut image.0[0].1;
    let at = position.windows(8).position(|bytes| bytes == digest).unwrap();
    position[at] ^= 1;
    let sections: Vec<_> = image.0.iter().map(|(s, bytes)| (*s, &bytes[..])).collect();
    StateMachine::load_image(Capacity::default(), &sections).unwrap()
}

/// Stops a node and takes a snapshot of its state. Returns the index of the last batch in it.
pub fn stop_with_snapshot(cluster: &mut Cluster, at: usize) -> u64 {
    let committed = cluster.nodes[at].status().unwrap().commit_index();
    // A snapshot is usable only if the stream files are complete.
    cluster.stop(at);
    let journal = cluster.nodes[at].disk.open_directory(JOURNAL_DIRECTORY).unwrap();
    let meta = directory::read_meta(&journal).unwrap();
    let mut report = |line: &str| panic!("{line}");
    let state_copy = StateCopy::start(&journal, &meta, Capacity::default(), &mut report);
    let mut state_copy = state_copy.unwrap();
    while state_copy.follow(committed.0, 100).unwrap() > 0 {}
    state_copy.save().unwrap();
    committed.0
}
