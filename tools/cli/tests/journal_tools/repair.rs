//! `journal repair`: truncates the log on request. Tests what it keeps and what it refuses.

use crate::support::fixture::{
    BatchLocation, ClosedJournal, begin, fingerprint, killed, patch, run_on, run_tool, stopped,
};
use lockstep_record::event::NullSink;
use std::fs;
use std::path::Path;

/// Returns all files except the lock file.
fn files(directory: &Path) -> Vec<(String, Vec<u8>)> {
    let files = fingerprint(directory).into_iter();
    let kept = files.filter(|(name, ..)| name != "journal.lock");
    kept.map(|(name, bytes, _)| (name, bytes)).collect()
}

/// Returns a killed journal with a damaged batch in the middle, which the venue refuses to start from.
fn damaged() -> (ClosedJournal, BatchLocation) {
    let fixture = killed();
    let batches = fixture.batches();
    let bad = batches[batches.len() / 2];
    fixture.patch(bad.segment, |file| file[bad.offset as usize + 200] ^= 4);
    assert_eq!(fixture.json(&["verify", "{dir}", "--json"]).0, 1);
    (fixture, bad)
}

/// Regression: `verify` said that the node would not start and advised a truncation, although a start restored every
/// order from the backup. The truncation then discarded acknowledged orders without a prompt.
#[test]
fn a_start_is_advised_first_and_a_truncation_needs_confirmation() {
    let (fixture, bad) = damaged();
    // As after a reboot.
    fs::remove_file(fixture.log_buffer()).unwrap();
    let report = fixture.run(&["verify", "{dir}"]).out;
    let before_cut = &report[..report.find("--cut-at").expect("the last resort")];
    assert!(before_cut.contains("start the node") && before_cut.contains("acknowledged or not"), "{report}");
    let before = files(&fixture.journal());
    let output = fixture.run(&["repair", "{dir}", "--cut-at", &bad.header.first_sequence.to_string()]);
    assert_eq!(output.code, 2);
    for part in ["complete batches", "UNKNOWN number", "First start the node", "--yes"] {
        assert!(output.err.contains(part), "{}", output.err);
    }
    assert!(files(&fixture.journal()) == before, "something was touched");
}

#[test]
fn truncates_at_given_sequence_and_keeps_removed_bytes() {
    let (fixture, bad) = damaged();
    let at = bad.header.first_sequence.to_string();
    let segment = fs::read(fixture.segment(bad.segment)).unwrap();
    let before = files(&fixture.journal());
    let arguments = ["repair", "{dir}", "--yes", "--cut-at", &at, "--json"];
    let mut dry = arguments.to_vec();
    dry.push("--dry-run");
    let (code, report) = fixture.json(&dry);
    assert_eq!((code, &report["done"]), (0, &false.into()));
    assert!(files(&fixture.journal()) == before, "a dry run touched something");
    let last = fixture.batches().last().map(|l| l.header.index);
    assert_eq!(last, Some(bad.header.index - 1));
    let (code, report) = fixture.json(&arguments);
    assert_eq!((code, &report["done"]), (0, &true.into()), "{report}");
    assert_eq!(report["last_sequence"], bad.header.first_sequence - 1);
    assert!(report["cut_batches"].as_u64().unwrap() > 20, "{report}");
    let kept = fs::read(report["kept_in"].as_str().unwrap()).unwrap();
    let from = bad.offset as usize;
    assert_eq!(kept[..64], segment[from..from + 64]);
    // The journal is valid again and gives the state before the damage.
    let (code, report) = fixture.json(&["verify", "{dir}", "--json", "--replay"]);
    assert_eq!((code, &report["outcome"]), (0, &"open".into()), "{report}");
    assert_eq!(report["findings"].as_array().unwrap().len(), 0);
    let (code, report) = fixture.json(&["replay", "{dir}", "--json"]);
    assert_eq!((code, &report["index"]), (0, &(bad.header.index - 1).into()));
    // A second repair finds nothing to do.
    let again = fixture.run(&arguments);
    assert_eq!(again.code, 1);
    assert!(again.err.contains("nothing to truncate"), "{}", again.err);
}

/// After a clean shutdown, the whole log is known to have been valid, so damage must be repaired
/// from a copy and `repair` refuses to truncate.
#[test]
fn never_truncates_after_clean_shutdown() {
    let fixture = stopped();
    let bad = fixture.batches()[30];
    fixture.patch(bad.segment, |file| file[bad.offset as usize + 200] ^= 4);
    let before = files(&fixture.journal());
    let at = bad.header.first_sequence.to_string();
    let output = fixture.run(&["repair", "{dir}", "--yes", "--cut-at", &at]);
    assert_eq!(output.code, 1);
    assert!(output.err.contains("stopped cleanly") && output.err.contains("copy"), "{}", output.err);
    assert!(files(&fixture.journal()) == before, "something was touched");
}

#[test]
fn truncates_only_at_readable_batch_boundary() {
    let (fixture, bad) = damaged();
    let before = files(&fixture.journal());
    let busy = |l: &&BatchLocation| l.header.record_count > 2;
    let batches = fixture.batches();
    let inside = batches.iter().find(busy).unwrap().header;
    let refused = |at: u64, names: &[String]| {
        let output = fixture.run(&["repair", "{dir}", "--yes", "--cut-at", &at.to_string()]);
        assert_eq!(output.code, 1);
        for name in names {
            assert!(output.err.contains(name), "{name}: {}", output.err);
        }
    };
    refused(inside.first_sequence + 1, &[inside.first_sequence.to_string(), inside.next_sequence().to_string()]);
    refused(bad.header.next_sequence(), &[format!("only up to sequence {}", bad.header.first_sequence - 1)]);
    assert!(files(&fixture.journal()) == before, "something was touched");
}

#[test]
fn refuses_journal_of_running_node() {
    let mut open_journal = begin(&mut NullSink);
    open_journal.batches(10, &mut NullSink);
    open_journal.builder.drain().unwrap();
    let before = hex::encode(open_journal.builder.machine.state_hash());
    let output = run_on(open_journal.directory.path(), &["repair", "{dir}", "--yes", "--cut-at", "20"]);
    assert_eq!(output.code, 12, "{}", output.err);
    assert!(output.err.contains(&std::process::id().to_string()), "{}", output.err);
    // The node can continue to write as usual.
    open_journal.batches(10, &mut NullSink);
    let fixture = open_journal.stop();
    assert_ne!(hex::encode(fixture.machine.state_hash()), before);
    assert_eq!(fixture.run(&["verify", "{dir}", "--replay"]).code, 0);
}

/// If the log buffer still contains the truncated batches, the next start would restore them, so
/// `repair` keeps a copy of the log buffer and removes it.
#[test]
fn log_buffer_with_truncated_batches_is_saved_and_removed() {
    let mut open_journal = begin(&mut NullSink);
    open_journal.batches(40, &mut NullSink);
    open_journal.builder.drain().unwrap();
    open_journal.batches(5, &mut NullSink);
    let fixture = open_journal.kill();
    let at = fixture.batches()[20].header.first_sequence.to_string();
    let buffer = fs::read(fixture.log_buffer()).unwrap();
    let (code, report) =
        fixture.json(&["repair", "{dir}", "--yes", "--cut-at", &at, "--json", "--log-buffer", "{log}"]);
    assert_eq!(code, 0, "{report}");
    assert!(!fixture.log_buffer().exists());
    let kept = fs::read(report["log_buffer_kept_in"].as_str().unwrap()).unwrap();
    assert_eq!(kept.len(), buffer.len());
    let last = fixture.machine.last_sequence().0;
    assert_eq!(report["cut_last_sequence"], last, "what only the log buffer held counts too");
    let (code, report) = fixture.json(&["replay", "{dir}", "--json"]);
    assert_eq!((code, report["sequence"].as_u64().unwrap() + 1), (0, at.parse().unwrap()));
}

/// Returns a killed journal with a snapshot in the middle, and the snapshot's index.
fn with_snapshot() -> (ClosedJournal, u64) {
    let mut open_journal = begin(&mut NullSink);
    open_journal.batches(60, &mut NullSink);
    open_journal.builder.drain().unwrap();
    let arguments = ["snapshot", "take", "{dir}", "--json", "--log-buffer", "{log}"];
    let taken = run_tool(open_journal.directory.path(), &arguments);
    assert_eq!(taken.code, 0, "{}", taken.err);
    let index = open_journal.builder.machine.last_index().0;
    open_journal.batches(60, &mut NullSink);
    open_journal.builder.drain().unwrap();
    let fixture = open_journal.kill();
    fs::remove_file(fixture.log_buffer()).unwrap();
    (fixture, index)
}

/// A snapshot proves that the log was valid up to its index. `repair` refuses to truncate before
/// that index, whatever the state of the rest of the log: that part must be restored from a copy.
#[test]
fn never_truncates_before_snapshot() {
    let (fixture, index) = with_snapshot();
    let batches = fixture.batches();
    let proven = |l: &&BatchLocation| l.header.index <= index && l.header.record_count > 0;
    let bad = *batches.iter().rfind(proven).unwrap();
    fixture.patch(bad.segment, |file| file[bad.offset as usize + 200] ^= 4);
    let before = files(&fixture.journal());
    for at in [batches[20].header.first_sequence, bad.header.first_sequence] {
        let output = fixture.run(&["repair", "{dir}", "--yes", "--cut-at", &at.to_string()]);
        assert_eq!(output.code, 1, "{at}: {}", output.out);
        let reason = format!("a snapshot covers batch {index}");
        assert!(output.err.contains(&reason), "{at}: {}", output.err);
    }
    assert!(files(&fixture.journal()) == before, "something was touched");
    // A valid snapshot header is sufficient, even if the rest of the snapshot is damaged.
    let snapshot = fixture.journal().join(format!("{index:016}.snapshot"));
    patch(&snapshot, |bytes| bytes[5000] ^= 1);
    let at = bad.header.first_sequence.to_string();
    assert_eq!(fixture.run(&["repair", "{dir}", "--yes", "--cut-at", &at]).code, 1);
    // Without the snapshot and without a clean shutdown, the operator may truncate.
    fs::remove_file(snapshot).unwrap();
    let output = fixture.run(&["repair", "{dir}", "--yes", "--cut-at", &at]);
    assert_eq!(output.code, 0, "{}", output.err);
}

/// Regression: `repair` searched for the batch from position 0, so it could not truncate a log whose
/// start had been trimmed.
#[test]
fn truncates_trimmed_log_after_its_snapshot() {
    let (fixture, index) = with_snapshot();
    let batches = fixture.batches();
    let last = batches.iter().rfind(|l| l.header.index <= index).unwrap();
    assert!(last.segment > 1, "something to trim");
    for number in 0..last.segment {
        fs::remove_file(fixture.segment(number)).unwrap();
    }
    let bad = *batches.iter().rev().nth(10).unwrap();
    assert!(bad.header.index > index + 10);
    fixture.patch(bad.segment, |file| file[bad.offset as usize + 200] ^= 4);
    let at = bad.header.first_sequence.to_string();
    let (code, report) = fixture.json(&["repair", "{dir}", "--yes", "--cut-at", &at, "--json"]);
    assert_eq!((code, &report["done"]), (0, &true.into()), "{report}");
    assert_eq!(report["last_index"], bad.header.index - 1);
    // The part of the log that exists is valid. No archive has the removed part.
    let (code, report) = fixture.json(&["verify", "{dir}", "--json", "--replay"]);
    assert_eq!((code, &report["outcome"]), (27, &"open".into()), "{report}");
    assert_eq!(report["damage"], 0);
}
