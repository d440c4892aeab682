//! `cluster loss` lists the records that only a node's `.cut` files or its backup have.

use crate::support::fixture::{BatchLocation, ClosedJournal, copy, killed, run_tool};
use lockstep_journal::archive::{Archive, ContinuousBackup, set_archive_location};
use lockstep_journal::directory::{HardState, HardStateFile};
use lockstep_journal::storage::DirectStorage;
use serde_json::Value;
use std::fs;

/// The listed records, and the totals.
#[track_caller]
fn loss(fixture: &ClosedJournal, arguments: &[&str]) -> (Vec<Value>, Value) {
    let output = run_tool(fixture.directory.path(), &[&["cluster", "loss", "--json"], arguments].concat());
    assert_eq!(output.code, 0, "{}", output.err);
    let mut lines: Vec<Value> = output.out.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let total = lines.pop().unwrap();
    (lines, total)
}

fn sequences(records: &[Value]) -> Vec<u64> {
    records.iter().filter_map(|record| record["sequence"].as_u64()).collect()
}

/// The batches of the last segment, and their bytes.
fn last_batches(fixture: &ClosedJournal) -> (Vec<BatchLocation>, Vec<u8>) {
    let mut batches = fixture.batches();
    let last = *batches.last().unwrap();
    batches.retain(|batch| batch.segment == last.segment);
    assert!(batches.len() > 2, "{batches:?}");
    let end = (last.offset + last.header.length()) as usize;
    let bytes = fs::read(fixture.segment(last.segment)).unwrap()[batches[0].offset as usize..end].to_vec();
    (batches, bytes)
}

/// Returns the sequences of the removed records.
fn remove(fixture: &ClosedJournal, batches: &[BatchLocation]) -> Vec<u64> {
    fixture.patch(batches[0].segment, |bytes| bytes[batches[0].offset as usize..].fill(0));
    (batches[0].header.first_sequence..batches[batches.len() - 1].header.next_sequence()).collect()
}

/// Regression: no command read a `.cut` file, so an operator could not tell a harmless tear from a lost cancel.
#[test]
fn lists_the_records_of_cut_files_that_the_log_lacks() {
    let fixture = copy(&killed());
    let text = || run_tool(fixture.directory.path(), &["cluster", "loss", "{dir}"]).out;
    assert!(text().contains("no record that the log lacks"), "{}", text());

    let (batches, mut bytes) = last_batches(&fixture);
    let cut = fixture.journal().join("1.0.cut");
    fs::write(&cut, &bytes).unwrap();
    assert!(text().contains("no record that the log lacks"), "the log has got them back: {}", text());

    let removed = remove(&fixture, &batches[1..]);
    let (records, total) = loss(&fixture, &["{dir}"]);
    assert_eq!((sequences(&records), &total["incomplete"]), (removed.clone(), &0.into()));
    assert_eq!(records.last().unwrap()["committed"], false);
    assert_eq!(loss(&fixture, &[cut.to_str().unwrap(), "--new", "{dir}"]).0, records);
    assert!(text().contains("enter order") && text().contains("[uncertain]"), "{}", text());

    // A flipped bit in a header hides neither that batch's records nor the later batches.
    bytes[batches[0].header.length() as usize + 60] ^= 1;
    fs::write(&cut, &bytes).unwrap();
    let (records, total) = loss(&fixture, &["{dir}"]);
    assert_eq!((records.len(), &total["incomplete"]), (removed.len(), &1.into()));
    assert_eq!((&records[0]["intact"], &records.last().unwrap()["intact"]), (&false.into(), &true.into()));

    // Neither does a missing sector. Regression: only the records before it were listed.
    bytes[batches[0].header.length() as usize..][..512].fill(0);
    fs::write(&cut, &bytes).unwrap();
    let (records, _) = loss(&fixture, &["{dir}"]);
    assert!(records[0]["sequence"].is_null() && records.len() < removed.len(), "{}", records[0]);
    assert!(text().contains("lacks at least"), "{}", text());
}

/// Regression: a node whose disk had dropped committed records printed an all-clear, because it had no copy of them.
#[test]
fn a_node_that_has_lost_data_says_so_even_without_a_copy() {
    let fixture = copy(&killed());
    let warns = || run_tool(fixture.directory.path(), &["cluster", "loss", "{dir}"]).out.contains("POSSIBLE DATA LOSS");
    assert!(!warns());
    let journal = DirectStorage::open(&fixture.journal()).unwrap();
    HardStateFile::update(&journal, &fixture.meta(), HardState::with_lost_writes).unwrap();
    assert!(warns());
}

#[test]
fn lists_the_records_of_a_backup_that_the_log_lacks() {
    let fixture = copy(&killed());
    let (batches, _) = last_batches(&fixture);
    let path = fixture.directory.path().join("backup");
    let (journal, archive) = (DirectStorage::open(&fixture.journal()).unwrap(), DirectStorage::create(&path).unwrap());
    set_archive_location(&journal, &archive).unwrap();
    let mut backup = ContinuousBackup::new(&journal, &fixture.meta(), Archive::open(archive).unwrap());
    while backup.step(batches.last().unwrap().header.index).unwrap().has_more {}
    assert_eq!(loss(&fixture, &["{dir}"]).1["records"], 0);

    let removed = remove(&fixture, &batches);
    let (records, total) = loss(&fixture, &["{dir}"]);
    assert_eq!((sequences(&records), &total["committed"]), (removed.clone(), &removed.len().into()));

    let moved = path.with_file_name("moved");
    fs::rename(&path, &moved).unwrap();
    assert_eq!(sequences(&loss(&fixture, &[moved.to_str().unwrap(), "--new", "{dir}"]).0), removed);
    let absent = run_tool(fixture.directory.path(), &["cluster", "loss", "{dir}"]);
    assert!(absent.code != 0 && absent.err.contains("is its disk mounted"), "{}", absent.err);
}
