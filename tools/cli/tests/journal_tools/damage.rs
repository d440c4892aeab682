//! Damages journals at chosen bytes and checks each kind of finding, its position, and the exit code.

use crate::support::fixture::{
    BatchLocation, ClosedJournal, SEGMENT_DATA_LENGTH, forge, killed, patch, run_tool, stopped,
};
use lockstep_journal::BatchHeader;
use serde_json::Value;
use std::fs;

/// Runs `verify` and returns its exit code, the first finding of the given kind, and the whole report.
fn found(fixture: &ClosedJournal, kind: &str) -> (i32, Value, Value) {
    let (code, report) = fixture.json(&["verify", "{dir}", "--json"]);
    let findings = report["findings"].as_array().unwrap();
    let finding = findings.iter().find(|finding| finding["kind"] == kind);
    let finding = finding.unwrap_or_else(|| panic!("no {kind}: {report}")).clone();
    (code, finding, report)
}

fn assert_location(finding: &Value, at: &BatchLocation) {
    assert_eq!(finding["segment"], at.segment, "{finding}");
    assert_eq!(finding["offset"], at.offset, "{finding}");
    assert_eq!(finding["index"], at.header.index, "{finding}");
    assert_eq!(finding["sequence"], at.header.first_sequence, "{finding}");
}

fn middle(fixture: &ClosedJournal) -> BatchLocation {
    let batches = fixture.batches();
    batches[batches.len() / 2]
}

/// One flipped bit in the middle of the log: the report names the batch, and the rest of the log is still checked.
#[test]
fn bit_flip_is_located_and_rest_is_verified() {
    for offset in [0, 8, 60, 130, 150, 170, 192, 200] {
        let fixture = stopped();
        let total = fixture.batches().len();
        let bad = middle(&fixture);
        fixture.patch(bad.segment, |file| file[bad.offset as usize + offset] ^= 4);
        let (code, finding, report) = found(&fixture, "broken");
        assert_eq!(code, 1);
        assert_location(&finding, &bad);
        assert_eq!(report["outcome"], "damaged");
        assert_eq!(report["batches"], total - 1, "byte {offset} hid more than its batch");
        let (_, refusal, _) = found(&fixture, "missing_batch");
        assert_location(&refusal, &bad);
        // A replay reports the damage when it reaches it. `--until` can stop it earlier.
        let replay = fixture.run(&["replay", "{dir}"]);
        assert_eq!(replay.code, 18, "{}", replay.err);
        let last = (bad.header.first_sequence - 1).to_string();
        assert!(replay.out.contains(&last));
        assert_eq!(fixture.run(&["replay", "{dir}", "--until", &last]).code, 0);
        // `inspect` still shows the records after the damage, and marks them.
        let output = fixture.run(&["inspect", "{dir}", "--show=records"]);
        assert!(output.out.lines().last().unwrap().contains("[after a break]"));
    }
}

#[test]
fn two_breaks_are_two_findings() {
    let fixture = stopped();
    let batches = fixture.batches();
    let bad = [batches[10], batches[batches.len() - 10]];
    for at in bad {
        fixture.patch(at.segment, |file| file[at.offset as usize + 200] ^= 1);
    }
    let (code, report) = fixture.json(&["verify", "{dir}", "--json"]);
    let findings = report["findings"].as_array().unwrap();
    let broken: Vec<_> = findings.iter().filter(|f| f["kind"] == "broken").collect();
    assert_eq!((code, broken.len()), (1, 2), "{report}");
    assert_location(broken[0], &bad[0]);
    assert_location(broken[1], &bad[1]);
    assert_eq!(report["batches"], batches.len() - 2);
}

/// An incomplete last write of a killed node is not damage, because nothing shows that the write was complete.
#[test]
fn torn_tail_is_not_damage() {
    let fixture = killed();
    let last = *fixture.batches().last().unwrap();
    fixture.patch(last.segment, |file| {
        let end = last.offset as usize + last.header.length() as usize;
        file[last.offset as usize + 100..end].fill(0);
    });
    let away = fixture.directory.path().join("away");
    fs::rename(fixture.log_buffer(), &away).unwrap();
    let (code, finding, report) = found(&fixture, "torn_tail");
    assert_eq!(code, 0, "{report}");
    assert_eq!(report["outcome"], "torn_tail");
    assert_eq!(finding["row"], "R4");
    assert_location(&finding, &last);
    let replay = fixture.run(&["replay", "{dir}"]);
    assert_eq!(replay.code, 0, "{}", replay.err);
    assert!(replay.out.contains("torn tail"));
    // Regression: a feature change was in the torn batch. These commands omitted it without a warning.
    let dir = fixture.directory.path();
    for arguments in [&["feature", "--dir", "{dir}", "list"][..], &["feature", "history", "{dir}"]] {
        let output = run_tool(dir, arguments);
        assert_eq!(output.code, 0, "{}", output.err);
        assert!(output.err.contains("torn tail"), "{arguments:?}: {}", output.err);
    }
    // The log buffer shows that the segments had the complete batch, so its bytes were damaged later. A start repairs
    // this, and a replay sees all records.
    fs::rename(away, fixture.log_buffer()).unwrap();
    let with_log = ["verify", "{dir}", "--json", "--log-buffer", "{log}"];
    let (code, report) = fixture.json(&with_log);
    assert_eq!(code, 1, "{report}");
    assert_eq!(report["findings"][0]["row"], "R5");
    assert_eq!(report["outcome"], "open");
    let (code, report) = fixture.json(&["replay", "{dir}", "--json", "--log-buffer", "{log}"]);
    assert_eq!((code, &report["sequence"]), (0, &fixture.machine.last_sequence().0.into()));
}

/// The same bytes after a clean stop are damage, because the hard state shows that the log was complete.
#[test]
fn torn_tail_after_clean_shutdown_is_damage() {
    let fixture = stopped();
    let last = *fixture.batches().last().unwrap();
    fixture.patch(last.segment, |file| file[last.offset as usize + 100] ^= 1);
    let (code, finding, _) = found(&fixture, "missing_batch");
    assert_eq!(code, 1);
    assert_eq!(finding["row"], "R7");
    assert_location(&finding, &last);
    assert_eq!(fixture.run(&["replay", "{dir}"]).code, 18);
}

#[test]
fn segment_files_are_checked_as_files() {
    let fixture = stopped();
    fixture.patch(1, |file| file[70] ^= 1);
    let (code, finding, _) = found(&fixture, "segment_header");
    assert_eq!((code, &finding["segment"]), (1, &1.into()));

    let fixture = stopped();
    fixture.patch(1, |file| file.truncate(20_000));
    let (code, finding, _) = found(&fixture, "segment_length");
    assert_eq!((code, &finding["offset"]), (1, &20_000.into()));
    found(&fixture, "missing_batch");

    let fixture = stopped();
    fs::remove_file(fixture.segment(1)).unwrap();
    let (code, finding, report) = found(&fixture, "segment_missing");
    assert_eq!((code, &finding["segment"]), (1, &1.into()));
    assert!(report["batches"].as_u64().unwrap() > 20, "later segments are read: {report}");
    let (_, shown) = fixture.json(&["inspect", "{dir}", "--json"]);
    assert_eq!(shown["missing_segments"], serde_json::json!([[1, 1]]));

    let fixture = stopped();
    fs::copy(fixture.segment(0), fixture.segment(1)).unwrap();
    let (code, finding, _) = found(&fixture, "segment_foreign");
    assert_eq!((code, &finding["row"]), (1, &"R20".into()));

    let fixture = stopped();
    let other = stopped();
    fs::copy(other.segment(1), fixture.segment(1)).unwrap();
    let (code, finding, _) = found(&fixture, "segment_foreign");
    assert_eq!((code, &finding["segment"]), (1, &1.into()));
}

/// Bytes outside the log are reported, but do not prevent a replay (R19).
#[test]
fn padding_is_damage_and_a_gap_is_noted() {
    let fixture = stopped();
    let batches = fixture.batches();
    let padded = |at: &&BatchLocation| at.header.length() > 192 + u64::from(at.header.body_length);
    let at = *batches.iter().find(padded).expect("some batch has padding");
    fixture.patch(at.segment, |file| {
        file[at.offset as usize + at.header.length() as usize - 1] = 1;
    });
    let (code, finding, _) = found(&fixture, "padding");
    assert_eq!(code, 1);
    assert_location(&finding, &at);
    assert_eq!(fixture.run(&["replay", "{dir}"]).code, 0);

    let fixture = stopped();
    let batches = fixture.batches();
    let last = batches.iter().rfind(|at| at.segment == 0).unwrap();
    let gap = last.offset + last.header.length();
    assert!(gap < 4096 + SEGMENT_DATA_LENGTH, "segment 0 ends with a gap");
    fixture.patch(0, |file| *file.last_mut().unwrap() = 1);
    let (code, finding, _) = found(&fixture, "gap");
    assert_eq!((code, &finding["offset"]), (0, &gap.into()));
    assert_eq!(finding["severity"], "note");
}

#[test]
fn meta_file_and_hard_state_are_checked() {
    for change in [|bytes: &mut Vec<u8>| bytes[20] ^= 1, |bytes: &mut Vec<u8>| bytes.clear()] {
        let fixture = stopped();
        patch(&fixture.journal().join("journal.meta"), change);
        let (code, finding, report) = found(&fixture, "meta");
        assert_eq!((code, &finding["row"]), (1, &"R13".into()));
        // The log can still be read: the segments contain the identity of the journal, too.
        assert_eq!(report["records"], fixture.machine.last_sequence().0);
    }
    let fixture = stopped();
    fs::remove_file(fixture.journal().join("journal.meta")).unwrap();
    assert_eq!(found(&fixture, "meta").0, 1);

    let fixture = stopped();
    patch(&fixture.journal().join("hard.state"), |bytes| bytes[60] ^= 1);
    let (code, finding, _) = found(&fixture, "hard_state_slot");
    assert_eq!((code, &finding["severity"]), (0, &"note".into()));
    patch(&fixture.journal().join("hard.state"), |bytes| bytes[4096 + 60] ^= 1);
    let (code, finding, _) = found(&fixture, "hard_state");
    assert_eq!((code, &finding["row"]), (1, &"R17".into()));
    fs::remove_file(fixture.journal().join("hard.state")).unwrap();
    assert_eq!(found(&fixture, "hard_state").0, 1);
}

/// A software fault could write invalid records with valid checksums. `verify` finds them because it decodes the
/// records.
#[test]
fn malformed_records_are_found_despite_valid_checksums() {
    let forged = |words: &str, change: &dyn Fn(&mut BatchHeader, &mut [u8])| {
        let fixture = killed();
        let last = *fixture.batches().last().unwrap();
        assert!(last.header.record_count > 1, "the flow's last batch has records");
        fixture.patch(last.segment, |file| forge(file, last, change));
        let (code, finding, _) = found(&fixture, "record");
        assert_eq!(code, 1);
        assert_location(&finding, &last);
        assert!(finding["message"].as_str().unwrap().contains(words), "{finding}");
    };
    forged("reserved", &|_, body| body[22] = 1);
    forged("after its", &|header, _| header.record_count -= 1);
    forged("kind 9", &|header, _| header.kind = 9);
}

/// A valid batch that does not continue the hash chain is not part of the log, even if its checksums are valid.
#[test]
fn a_batch_out_of_order_breaks_the_log() {
    let fixture = stopped();
    let batches = fixture.batches();
    let bad = batches[30];
    let next = batches[31];
    fixture.patch(bad.segment, |file| forge(file, bad, |header, _| header.timestamp += 1));
    // The forged batch is complete and in order, but the next batch contains the checksum of the original one.
    let (code, finding, report) = found(&fixture, "broken");
    assert_eq!(code, 1);
    assert_location(&finding, &next);
    assert!(finding["message"].as_str().unwrap().contains("chain"), "{finding}");
    assert_eq!(report["batches"], batches.len(), "all batches are intact: {report}");
}

/// Changes one byte at a time, anywhere in a small journal. Each change gives one of the documented findings, and a
/// change in a batch's header or records is never reported as "clean".
#[test]
fn any_damaged_byte_is_detected() {
    let fixture = stopped();
    let batches = fixture.batches();
    let mut random = lockstep_venue_runner::random::Random::new(5);
    let mut damaged = 0;
    for _ in 0..60 {
        let at = batches[random.below(batches.len() as u64) as usize];
        let covered = 192 + u64::from(at.header.body_length);
        let byte = (at.offset + random.below(covered)) as usize;
        let whole = fs::read(fixture.segment(at.segment)).unwrap();
        fixture.patch(at.segment, |file| file[byte] ^= 1 << random.below(8));
        let (code, report) = fixture.json(&["verify", "{dir}", "--json"]);
        assert_eq!(code, 1, "segment {} byte {byte}: {report}", at.segment);
        fs::write(fixture.segment(at.segment), whole).unwrap();
        damaged += 1;
    }
    assert_eq!((damaged, fixture.run(&["verify", "{dir}"]).code), (60, 0));
}
