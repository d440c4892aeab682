//! `journal diff`: finds the first difference between two journals, by header field, record and byte.

use crate::support::fixture::{BatchLocation, ClosedJournal, copy, forge, killed, stopped};
use lockstep_journal::{BATCH_HEADER_LENGTH, BatchHeader};
use lockstep_record::RECORD_HEADER_LENGTH;
use lockstep_record::command::EnterOrder;
use serde_json::Value;

/// Returns a journal and a copy in which one batch is changed. The changed batch always begins with an order.
fn changed(change: impl FnOnce(&mut BatchHeader, &mut [u8])) -> (ClosedJournal, ClosedJournal, BatchLocation) {
    let fixture = stopped();
    let other = copy(&fixture);
    let batches = fixture.batches();
    let busy = |at: &&BatchLocation| {
        let file = std::fs::read(fixture.segment(at.segment)).unwrap();
        let record = &file[at.offset as usize + BATCH_HEADER_LENGTH..];
        let enter = RECORD_HEADER_LENGTH + size_of::<EnterOrder>();
        let begins_with_order = record[..4] == (enter as u32).to_le_bytes();
        at.header.record_count > 3 && at.header.index > 10 && begins_with_order
    };
    let at = *batches.iter().find(busy).unwrap();
    other.patch(at.segment, |file| forge(file, at, change));
    (fixture, other, at)
}

fn diff(a: &ClosedJournal, b: &ClosedJournal, more: &[&str]) -> (i32, Value) {
    let other = b.directory.path().to_str().unwrap();
    let mut arguments = vec!["diff", "{dir}", other, "--json"];
    arguments.extend(more);
    let (code, report) = a.json(&arguments);
    (code, report["difference"].clone())
}

#[test]
fn identical_journals_have_no_difference() {
    let fixture = stopped();
    let other = copy(&fixture);
    assert_eq!(diff(&fixture, &other, &[]), (0, Value::Null));
    let output = fixture.run(&["diff", "{dir}", "{dir}"]);
    assert_eq!(output.code, 0, "{}", output.err);
    let all = format!("{} batches", fixture.batches().len());
    assert!(output.out.contains(&all) && output.out.contains("none"), "{}", output.out);
}

/// If one field of one record differs, the report names it with its sequence, time and byte.
#[test]
fn a_changed_record_is_named_to_the_byte() {
    let quantity = 24 + 20;
    let (fixture, other, at) = changed(|_, body| body[quantity] ^= 1);
    let (code, found) = diff(&fixture, &other, &[]);
    assert_eq!(code, 1);
    assert_eq!(found["kind"], "record");
    assert_eq!(found["sequence"], at.header.first_sequence);
    assert_eq!(found["time_ns"], at.header.timestamp);
    assert_eq!(found["byte"], quantity);
    assert_eq!(found["fields"].as_array().unwrap().len(), 1, "{found}");
    assert_eq!(found["a"]["segment"], at.segment);
    assert_eq!(found["b"]["offset"], at.offset);
    let applied = diff(&fixture, &other, &["--applied"]);
    assert_eq!(applied, (1, found));
}

#[test]
fn a_changed_header_field_is_named() {
    let (fixture, other, at) = changed(|header, _| header.timestamp += 1);
    let (code, found) = diff(&fixture, &other, &[]);
    assert_eq!((code, &found["field"]), (1, &"timestamp".into()));
    assert_eq!(found["index"], at.header.index);
    let (fixture, other, at) = changed(|header, _| header.digest ^= 1);
    let (code, found) = diff(&fixture, &other, &[]);
    assert_eq!((code, &found["field"]), (1, &"digest".into()));
    assert_eq!(found["index"], at.header.index);
    // The changed batch breaks the hash chain, so the copy ends there in both comparison modes.
    let (code, found) = diff(&fixture, &other, &["--applied"]);
    assert_eq!((code, &found["kind"]), (1, &"ends".into()));
    assert_eq!(found["index"], at.header.index + 1);
    assert_eq!(found["outcome"], "damaged");
}

/// Regression: two journals that broke at the same batch had no difference, although the rest was not compared.
#[test]
fn a_break_in_both_journals_is_not_their_end() {
    // The changed batch breaks the hash chain.
    let (_fixture, broken, at) = changed(|header, _| header.digest ^= 1);
    let output = broken.run(&["diff", "{dir}", "{dir}"]);
    let expected = format!("compared only up to batch {},", at.header.index);
    assert!(output.code != 0 && output.err.contains(&expected), "{}{}", output.out, output.err);
    assert!(!output.out.contains("none"), "{}", output.out);
}

#[test]
fn a_longer_journal_is_reported() {
    let shorter = killed();
    let longer = copy(&shorter);
    let last = *shorter.batches().last().unwrap();
    std::fs::remove_file(shorter.log_buffer()).unwrap();
    shorter.patch(last.segment, |file| file[last.offset as usize..].fill(0));
    for (a, b, ends) in [(&shorter, &longer, "A"), (&longer, &shorter, "B")] {
        let (code, found) = diff(a, b, &[]);
        assert_eq!((code, &found["ends"]), (1, &ends.into()), "{found}");
        assert_eq!(found["index"], last.header.index);
        assert_eq!(found["sequence"], last.header.first_sequence);
    }
}

/// Two venues with the same requests have different ids and checksums, but they apply the same commands.
#[test]
fn two_clusters_may_have_the_same_commands() {
    let a = stopped();
    let b = stopped();
    assert_eq!(diff(&a, &b, &["--applied"]), (0, Value::Null));
    let (code, found) = diff(&a, &b, &[]);
    assert_eq!((code, &found["field"]), (1, &"cluster_id".into()));
    assert_eq!(found["index"], 1);
}
