//! `cluster loss` lists the records that only a node's `.cut` files or its backup have.

use crate::common::{
    USERS, activate, command, continuous_calendar, define_broker, define_firm, enter, login, operator, risk_bounds,
    roll_day, small_venue,
};
use crate::support::fixture::{BatchLocation, ClosedJournal, back_up, copy, killed, patch, run_tool};
use crate::support::trades::{break_trade, journal};
use lockstep_journal::BATCH_HEADER_LENGTH;
use lockstep_journal::directory::{HardState, HardStateFile};
use lockstep_journal::segment::segment_name;
use lockstep_journal::storage::DirectStorage;
use lockstep_record::PartTag;
use lockstep_record::command::StartTimeline;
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

/// Regression: a refused withdrawal was listed like an applied one, and the operator who repeated it moved money.
#[test]
fn a_command_that_was_not_replayed_has_an_unknown_outcome() {
    let fixture = journal(&[small_venue(), vec![command(1, 1, enter(1, b'B', 10, 100_000)), break_trade(77)]]);
    back_up(&fixture);
    remove(&fixture, &[*fixture.batches().last().unwrap()]);
    let text = run_tool(fixture.directory.path(), &["cluster", "loss", "{dir}"]).out;
    let is_marked = |kind| text.lines().find(|line| line.contains(kind)).map(|it| it.ends_with("[outcome unknown]"));
    assert_eq!([is_marked("enter order"), is_marked("break trade")], [Some(false), Some(true)], "{text}");
    assert!(text.contains("MAY HAVE BEEN REFUSED"), "{text}");
}

/// Regression: a batch without records has the sequence of the next record, so its expiries were listed as lost.
#[test]
fn the_messages_of_a_batch_that_both_journals_have_are_not_lost() {
    let promoted = journal(&[
        small_venue(),
        vec![activate("corrections_0_3", 1), activate("corrections_0_4", 1), continuous_calendar()],
        vec![command(1, 1, enter(1, b'B', 10, 100_000))],
        vec![roll_day(20_250_102)],
        vec![],
        vec![operator(StartTimeline { first_reference: 1 << 50, first_match: 1 << 50, timeline: 7, _reserved: 0 })],
    ]);
    let old = copy(&promoted);
    let last = *old.batches().last().unwrap();
    remove(&old, &[last]);
    let index = last.header.index - 1;
    let shortened =
        |state| HardState { commit_index: index, stopped_index: index, acknowledged: Default::default(), ..state };
    HardStateFile::update(&DirectStorage::open(&old.journal()).unwrap(), &old.meta(), shortened).unwrap();
    let (lost, total) = loss(&old, &["{dir}", "--new", promoted.directory.path().to_str().unwrap()]);
    assert_eq!(lost, [Value::Null; 0]);
    // Without the other journal, the batch may be lost.
    let (lost, _) = loss(&old, &["{dir}", "--after", &total["after"].to_string()]);
    assert_eq!(lost.len(), 1, "{lost:?}");
}

/// Regression: the lost fills of all customers were listed under their broker, and each customer got an all-clear.
#[test]
fn a_customer_gets_its_own_part_of_what_a_broker_has_lost() {
    let order = |number, side, firm| command(1, 2, enter(number, side, 1, 10_000)).option(PartTag::FIRM, firm);
    let mut begin = small_venue();
    begin.insert(1, risk_bounds(16, 16, 0));
    let fixture = journal(&[
        begin,
        vec![activate("corrections_0_3", 1), activate("corrections_0_4", 1)],
        vec![define_firm(3, b"CORP"), define_broker(1), login(1, &USERS[0], 0)],
        vec![order(1, b'B', "CORP"), order(2, b'S', "BEST"), break_trade(1)],
    ]);
    let last = *fixture.batches().last().unwrap();
    let after = (last.header.first_sequence - 1).to_string();
    let firms = |arguments: &[&str]| Vec::from_iter(loss(&fixture, arguments).0.iter().map(|it| it["firm"].clone()));
    assert_eq!(firms(&["{dir}", "--after", &after, "--firm", "CORP"]), ["CORP"; 3]);
    assert_eq!(firms(&["{dir}", "--after", &after, "--firm", "ACME"]).len(), 6, "the broker gets all");
    let text = run_tool(fixture.directory.path(), &["cluster", "loss", "{dir}", "--after", &after]).out;
    assert!(text.contains("match number 1, for firm BEST"), "{text}");

    back_up(&fixture);
    remove(&fixture, &[last]);
    assert_eq!(firms(&["{dir}", "--firm", "CORP"]), ["CORP"]);
    assert_eq!(firms(&["{dir}", "--firm", "ACME"]), ["CORP", "BEST"]);
}

/// Regression: restoring the latest backup over a stale restore kept the stale segment, and reported success.
#[test]
fn a_restore_that_leaves_the_log_behind_its_backup_fails() {
    let fixture = copy(&killed());
    let path = back_up(&fixture);
    let restore = || fixture.run(&["restore", "{dir}", "--archive", path.to_str().unwrap(), "--rebuild"]);
    let complete = restore();
    assert_eq!(complete.code, 0, "{}", complete.err);
    // Regression: the suspension was announced only if the hard state had to be rebuilt.
    assert!(complete.out.contains("CANCEL-ONLY"), "{}", complete.out);

    let removed = remove(&fixture, &last_batches(&fixture).0[1..]);
    let stale = restore();
    assert!(stale.code == 1 && stale.err.contains(&format!("lacks {} records", removed.len())), "{}", stale.err);
}

#[test]
fn lists_the_records_of_a_backup_that_the_log_lacks() {
    let fixture = copy(&killed());
    let (batches, _) = last_batches(&fixture);
    let path = back_up(&fixture);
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

/// Regression: a damaged batch of the backup was ignored, and the command reported that the log lacked no record.
#[test]
fn a_damaged_batch_of_a_backup_is_listed() {
    let fixture = copy(&killed());
    let last = *fixture.batches().last().unwrap();
    let backup = back_up(&fixture);
    remove(&fixture, &[last]);
    let open = backup.join(format!("{}.open", segment_name(last.segment)));
    let body_end = last.offset as usize + BATCH_HEADER_LENGTH + last.header.body_length as usize;
    patch(&open, |bytes| bytes[body_end - 1] ^= 1);
    let text = run_tool(fixture.directory.path(), &["cluster", "loss", "{dir}"]).out;
    assert!(text.contains("The log lacks") && !text.contains("no record that the log lacks"), "{text}");
}
