//! `journal verify` on complete journals, and on directories that are not journals.

use crate::support::fixture::{begin, fingerprint, killed, patch, run_on, stopped};
use lockstep_journal::Checksum;
use lockstep_record::event::NullSink;
use serde_json::Value;
use std::fs;

/// Regression: an empty file of anchors passed, with the same output as a comparison.
#[test]
fn an_empty_anchors_file_is_refused() {
    let fixture = stopped();
    let anchors = fixture.directory.path().join("anchors");
    fs::write(&anchors, "\n").unwrap();
    let output = fixture.run(&["verify", "{dir}", "--anchors", anchors.to_str().unwrap()]);
    assert!(output.code == 10 && output.err.contains("no `last seal` line"), "{}: {}", output.code, output.err);
}

#[test]
fn a_whole_journal_is_clean_and_not_touched() {
    let fixture = stopped();
    let before = fingerprint(&fixture.journal());
    let (code, report) = fixture.json(&["verify", "{dir}", "--json", "--replay"]);
    assert_eq!(code, 0, "{report}");
    assert_eq!(report["outcome"], "clean_stop");
    assert_eq!(report["damage"], 0);
    assert_eq!(report["findings"], Value::Array(vec![]));
    assert_eq!(report["records"], fixture.machine.last_sequence().0);
    assert_eq!(report["last_index"], fixture.machine.last_index().0);
    assert!(report["digests_compared"].as_u64().unwrap() > 50);
    assert_eq!(fingerprint(&fixture.journal()), before);
    assert_eq!(fixture.run(&["verify", "{dir}"]).code, 0);
}

#[test]
fn a_killed_journal_is_clean_with_and_without_its_log_buffer() {
    let fixture = killed();
    let (code, report) = fixture.json(&["verify", "{dir}", "--json", "--log-buffer", "{log}"]);
    assert_eq!((code, report["outcome"].as_str()), (0, Some("open")), "{report}");
    assert_eq!(report["findings"], Value::Array(vec![]));
    // The journal stores the path of its log buffer.
    let (code, report) = fixture.json(&["verify", "{dir}", "--json"]);
    assert_eq!((code, &report["findings"]), (0, &Value::Array(vec![])));
    // A missing log buffer is not damage, but is reported.
    fs::remove_file(fixture.log_buffer()).unwrap();
    let (code, report) = fixture.json(&["verify", "{dir}", "--json"]);
    assert_eq!(code, 0, "{report}");
    assert_eq!(report["findings"][0]["row"], "R15");
}

#[test]
fn a_running_node_is_verified_up_to_what_is_published() {
    let mut open_journal = begin(&mut NullSink);
    open_journal.batches(25, &mut NullSink);
    open_journal.builder.drain().unwrap();
    open_journal.batches(6, &mut NullSink);
    let arguments = ["verify", "{dir}", "--json", "--replay", "--log-buffer", "{log}"];
    let output = run_on(open_journal.directory.path(), &arguments);
    let report: Value = serde_json::from_str(&output.out).unwrap();
    assert_eq!((output.code, report["outcome"].as_str()), (0, Some("live")), "{report}");
    assert_eq!(report["last_index"], open_journal.builder.machine.last_index().0);
    assert_eq!(report["records"], open_journal.builder.machine.last_sequence().0);
    // Data that the hard state records as durable but that is missing is damage, whether or not the
    // node runs.
    let segment = open_journal.builder.directory().join("0000000000000000.segment");
    patch(&segment, |file| file[4096 + 900] ^= 1);
    let output = run_on(open_journal.directory.path(), &arguments);
    let report: Value = serde_json::from_str(&output.out).unwrap();
    assert_eq!(output.code, 1, "{report}");
    assert_eq!(report["findings"][0]["segment"], 0);
}

#[test]
fn a_directory_without_a_journal_has_its_own_exit_code() {
    let empty = tempfile::tempdir().unwrap();
    for command in ["inspect", "verify", "replay"] {
        let output = run_on(empty.path(), &[command, "{dir}"]);
        assert_eq!(output.code, 11, "{command}: {}", output.err);
        let output = run_on(empty.path(), &[command, "/nowhere/at/all"]);
        assert_eq!(output.code, 11, "{command}: {}", output.err);
    }
    let fixture = stopped();
    let output = fixture.run(&["verify", "{dir}", "--log-buffer", "/nowhere/buffer"]);
    assert_eq!(output.code, 11, "{}", output.err);
}

/// A file of a newer format is not reported as damaged, because its checksum is valid.
#[test]
fn a_newer_format_has_its_own_code() {
    let newer = |bytes: &mut Vec<u8>| {
        bytes[8] = 9;
        let checksum = Checksum::of_without_field(&bytes[..4096], 112);
        bytes[112..128].copy_from_slice(&checksum.0);
    };
    for name in ["journal.meta", "hard.state"] {
        let fixture = stopped();
        patch(&fixture.journal().join(name), newer);
        for command in ["inspect", "verify", "replay"] {
            let output = fixture.run(&[command, "{dir}"]);
            assert_eq!(output.code, 17, "{name} {command}: {}", output.err);
            assert!(output.err.contains("newer"), "{}", output.err);
        }
    }
}

/// Files with segment names and random content give a finding, never a crash.
#[test]
fn garbage_files_are_reported_without_a_crash() {
    let mut random = lockstep_venue_runner::random::Random::new(9);
    for length in [0, 1, 4095, 4096, 5000, 70_000] {
        let fixture = stopped();
        let garbage: Vec<u8> = (0..length).map(|_| random.next() as u8).collect();
        for name in ["journal.meta", "hard.state", "0000000000000001.segment", "99999999999999999999.segment"] {
            fs::write(fixture.journal().join(name), &garbage).unwrap();
        }
        fs::write(fixture.log_buffer(), &garbage).unwrap();
        for (command, expected) in [("inspect", 0), ("verify", 1), ("replay", 18)] {
            let output = fixture.run(&[command, "{dir}", "--json", "--log-buffer", "{log}"]);
            assert_eq!(output.code, expected, "{command} {length}: {}", output.err);
        }
    }
}
