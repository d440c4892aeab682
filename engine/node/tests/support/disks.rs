//! Reads and damages the files of a node's journal.

use super::harness::{Cluster, Node};
use lockstep_config::{JOURNAL_DIRECTORY, STREAM_DIRECTORY};
use lockstep_journal::directory::{HardState, HardStateLoad, read_meta};
use lockstep_journal::reader::{JournalReader, ReadOptions};
use lockstep_journal::segment::segment_name;
use lockstep_journal::storage::{MemoryStorage, Storage};
use lockstep_journal::{BATCH_HEADER_LENGTH, BLOCK_LENGTH, BatchHeader};

/// The headers of the node's batches, the last one first.
pub fn newest_batches(node: &Node) -> Vec<BatchHeader> {
    let journal = node.disk.open_directory(JOURNAL_DIRECTORY).unwrap();
    let mut reader = JournalReader::new(journal.clone(), &read_meta(&journal).unwrap(), ReadOptions::ALL);
    let batches: Vec<_> = std::iter::from_fn(|| Some(reader.next_batch().unwrap()?.header)).collect();
    batches.into_iter().rev().collect()
}

pub fn first_segment(node: &Node) -> Vec<u8> {
    node.disk.open_directory(JOURNAL_DIRECTORY).unwrap().get(&segment_name(0)).unwrap()
}

pub const HEADER: usize = 20;
pub const RECORDS: usize = BATCH_HEADER_LENGTH;

/// Cuts the power, and flips a bit at `offset` of the batch that `later` batches follow.
pub fn lose_power_and_damage(node: &mut Node, later: usize, offset: usize) {
    node.lose_power();
    let batch = newest_batches(node)[later];
    let mut bytes = first_segment(node);
    bytes[(BLOCK_LENGTH + batch.position.0) as usize + offset] ^= 1;
    node.disk.open_directory(JOURNAL_DIRECTORY).unwrap().put(&segment_name(0), &bytes);
}

pub fn journal(node: &Node) -> MemoryStorage {
    node.disk.open_directory(JOURNAL_DIRECTORY).unwrap()
}

/// The bytes of the node's last batch.
pub fn last_batch(node: &Node) -> Vec<u8> {
    let last = newest_batches(node)[0];
    let begin = (BLOCK_LENGTH + last.position.0) as usize;
    first_segment(node)[begin..begin + last.length() as usize].to_vec()
}

pub fn has_in(node: &Node, suffix: &str, bytes: &[u8]) -> bool {
    let journal = journal(node);
    let mut names = journal.list().unwrap().into_iter().filter(|name| name.ends_with(suffix));
    names.any(|name| journal.get(&name).unwrap().windows(bytes.len()).any(|window| window == bytes))
}

/// Cuts the power of a node whose stream files were not synced, so that only its journal shows what it has
/// acknowledged.
pub fn lose_power_and_streams(node: &mut Node) {
    node.lose_power();
    node.disk.remove_directory(STREAM_DIRECTORY).unwrap();
}

/// Replaces the node's last `count` batches by zeros, as a disk does that has dropped their writes.
pub fn drop_writes(node: &Node, count: usize) {
    let first = newest_batches(node)[count - 1];
    let mut bytes = first_segment(node);
    bytes[(BLOCK_LENGTH + first.position.0) as usize..].fill(0);
    journal(node).put(&segment_name(0), &bytes);
}

/// Replaces the `count` batches before the node's last one by zeros, as a torn write can. They must cover a sector.
pub fn tear_before_last_batch(node: &Node, count: usize) {
    let batches = newest_batches(node);
    let [begin, end] = [batches[count], batches[0]].map(|batch| (BLOCK_LENGTH + batch.position.0) as usize);
    assert!(end - begin >= 512, "{count} batches have only {} bytes", end - begin);
    let mut bytes = first_segment(node);
    bytes[begin..end].fill(0);
    journal(node).put(&segment_name(0), &bytes);
}

pub fn hard_state(cluster: &Cluster, at: usize) -> HardState {
    let journal = cluster.nodes[at].disk.open_directory(JOURNAL_DIRECTORY).unwrap();
    let meta = read_meta(&journal).unwrap();
    HardStateLoad::read(&journal, &meta).unwrap().state
}
