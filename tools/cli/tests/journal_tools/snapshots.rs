//! `snapshot …`, `journal archive`, `journal restore`, and every journal command on a log whose first segments were
//! removed.

use crate::support::busy::{Busy, SECOND_DAY};
use crate::support::fixture::{BatchLocation, ClosedJournal, begin, fingerprint, run_tool, stopped};
use lockstep_record::event::NullSink;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use tempfile::TempDir;

/// Exit code of the tools if trimmed records are missing from the result.
const INCOMPLETE: i32 = 27;

fn tool(directory: &Path, arguments: &[&str]) -> (i32, Value) {
    let output = run_tool(directory, arguments);
    let value = serde_json::from_str(&output.out);
    (output.code, value.unwrap_or_else(|error| panic!("{error}: {} {}", output.out, output.err)))
}

/// Two days in several segments, with one snapshot taken during the first day, while the log was written, and one at
/// the end.
fn two_snapshots() -> ClosedJournal {
    let mut open_journal = begin(&mut NullSink);
    let mut busy = Busy::new(21);
    busy.batches(&mut open_journal, 120, &mut NullSink);
    open_journal.builder.drain().unwrap();
    let arguments = ["snapshot", "take", "{dir}", "--json", "--log-buffer", "{log}"];
    let (code, report) = tool(open_journal.directory.path(), &arguments);
    assert_eq!(code, 0);
    let machine = &open_journal.builder.machine;
    assert_eq!(report["taken"]["state_hash"], hex::encode(machine.state_hash()));
    assert_eq!(report["taken"]["sequence"], machine.last_sequence().0);
    busy.next_day(&mut open_journal, &mut NullSink);
    busy.batches(&mut open_journal, 120, &mut NullSink);
    let fixture = open_journal.stop();
    let (code, report) = tool(fixture.directory.path(), &["snapshot", "take", "{dir}", "--json"]);
    assert_eq!(code, 0);
    assert_eq!(report["taken"]["state_hash"], hex::encode(fixture.machine.state_hash()));
    // There is no newer state to take a snapshot of.
    let (code, report) = tool(fixture.directory.path(), &["snapshot", "take", "{dir}", "--json"]);
    assert_eq!((code, &report["taken"]), (0, &Value::Null));
    fixture
}

fn snapshot_indices(fixture: &ClosedJournal) -> Vec<u64> {
    let (code, report) = tool(fixture.directory.path(), &["snapshot", "list", "{dir}", "--json"]);
    assert_eq!(code, 0);
    let rows = report["snapshots"].as_array().unwrap().iter();
    rows.map(|row| row["index"].as_u64().unwrap()).collect()
}

#[test]
fn snapshots_are_listed_shown_and_verified() {
    let fixture = two_snapshots();
    let directory = fixture.directory.path();
    let indices = snapshot_indices(&fixture);
    assert_eq!(indices.len(), 2);
    let (code, report) = tool(directory, &["snapshot", "verify", "{dir}", "--json", "--replay"]);
    assert_eq!((code, &report["unusable"]), (0, &0.into()), "{report}");
    let (code, report) = tool(directory, &["snapshot", "show", "{dir}", "--json"]);
    assert_eq!((code, &report["index"]), (0, &indices[1].into()));
    assert_eq!(report["open_orders"], fixture.machine.open_order_count());
    let first = indices[0].to_string();
    let shown = run_tool(directory, &["snapshot", "show", "{dir}", "--snapshot", &first]);
    assert!(shown.code == 0 && shown.out.contains("state_hash"), "{}", shown.out);
    let absent = run_tool(directory, &["snapshot", "show", "{dir}", "--snapshot", "7"]);
    assert_eq!(absent.code, 1);
    let (code, report) = fixture.json(&["verify", "{dir}", "--json"]);
    assert_eq!((code, &report["snapshots"]), (0, &2.into()));
    // Flips one bit of the state.
    let path = fixture.journal().join(format!("{:016}.snapshot", indices[1]));
    crate::support::fixture::patch(&path, |bytes| {
        let at = bytes.len() / 2 / 4096 * 4096;
        bytes[at] ^= 1;
    });
    let (code, report) = tool(directory, &["snapshot", "verify", "{dir}", "--json"]);
    assert_eq!((code, &report["unusable"]), (1, &1.into()), "{report}");
    let (code, report) = fixture.json(&["verify", "{dir}", "--json"]);
    assert_eq!(code, 1);
    let finding = &report["findings"][0];
    assert_eq!((&finding["kind"], &finding["index"]), (&"snapshot".into(), &indices[1].into()));
}

/// Returns the segment files with their content.
fn segments(fixture: &ClosedJournal) -> BTreeMap<String, Vec<u8>> {
    let files = fingerprint(&fixture.journal()).into_iter();
    let files = files.filter(|(name, ..)| name.ends_with(".segment"));
    files.map(|(name, bytes, _)| (name, bytes)).collect()
}

fn itch_of_the_second_day(fixture: &ClosedJournal) -> Vec<u8> {
    let directory = TempDir::new().unwrap();
    let out = directory.path().to_str().unwrap();
    let day = SECOND_DAY.to_string();
    let output = fixture.run(&["export", "{dir}", "--format", "itch", "--day", &day, "--out", out]);
    assert_eq!(output.code, 0, "{}", output.err);
    fs::read(directory.path().join("20260103.itch")).unwrap()
}

/// After the log before a snapshot was trimmed, the removed segments are in the archive. Every
/// command works on the rest and gives the same results, and `restore` brings back all files byte
/// for byte.
#[test]
fn trimmed_log_gives_same_results_and_restores_completely() {
    let fixture = two_snapshots();
    let before = segments(&fixture);
    let hash = hex::encode(fixture.machine.state_hash());
    let feed = itch_of_the_second_day(&fixture);
    let archive = TempDir::new().unwrap();
    let to = archive.path().to_str().unwrap();
    let arguments = ["archive", "{dir}", "--out", to, "--trim", "--retain-snapshots", "1", "--json"];
    let (code, report) = fixture.json(&arguments);
    assert_eq!(code, 0, "{report}");
    let trimmed = report["trimmed"].as_array().unwrap().len();
    assert!(trimmed > 0, "{report}");
    let left = segments(&fixture);
    assert_eq!(left.len() + trimmed, before.len());
    let (code, report) = fixture.json(&["verify", "{dir}", "--json", "--replay"]);
    assert_eq!((code, &report["outcome"]), (0, &"clean_stop".into()), "{report}");
    assert_eq!(report["findings"].as_array().unwrap().len(), 0, "{report}");
    let (code, report) = fixture.json(&["replay", "{dir}", "--json"]);
    assert_eq!((code, &report["state_hash"]), (0, &hash.as_str().into()));
    assert!(itch_of_the_second_day(&fixture) == feed, "the feed changed");
    let (code, report) = fixture.json(&["inspect", "{dir}", "--json"]);
    assert_eq!((code, report["missing_segments"].as_array().unwrap().len()), (0, 0));
    // The requested sequence is before the start of the trimmed log.
    let early = ["replay", "{dir}", "--until", "30", "--no-archive"];
    assert_eq!(fixture.run(&early).code, INCOMPLETE);
    let (code, report) = fixture.json(&["restore", "{dir}", "--archive", to, "--json"]);
    assert_eq!((code, report["restored"].as_array().unwrap().len()), (0, trimmed));
    assert!(segments(&fixture) == before, "not byte for byte");
    let (code, report) = fixture.json(&["replay", "{dir}", "--json", "--until", "30"]);
    assert_eq!((code, &report["sequence"]), (0, &30.into()));
}

fn exported(fixture: &ClosedJournal, more: &[&str]) -> (i32, String, BTreeMap<String, Vec<u8>>) {
    let directory = TempDir::new().unwrap();
    let out = directory.path().to_str().unwrap();
    let mut arguments = vec!["export", "{dir}", "--format", "csv", "--out", out];
    arguments.extend(more);
    let output = fixture.run(&arguments);
    let files = fingerprint(directory.path()).into_iter();
    let files = files.map(|(name, bytes, _)| (name, bytes)).collect();
    (output.code, output.err, files)
}

/// Regression: an auditor exported the trades of a trimmed log and got 4,718 of 36,184, with exit code
/// 0. `trace` reported that an accepted order did not exist. Now the tools read the archive that
/// the journal names. If they cannot, they report from which sequence the result is complete, and
/// exit with a dedicated code.
#[test]
fn result_without_trimmed_records_is_marked_incomplete() {
    let fixture = two_snapshots();
    let (code, _, whole) = exported(&fixture, &[]);
    assert!(code == 0 && whole["trades.csv"].len() > 1_000);
    let orders = String::from_utf8(whole["orders.csv"].clone()).unwrap();
    let accepted = orders.lines().find(|line| line.contains(",accepted,"));
    let reference = accepted.unwrap().split(',').nth(12).unwrap();
    let history = fixture.run(&["trace", "{dir}", reference]);
    assert_eq!(history.code, 0, "{}", history.err);
    let logins = ["inspect", "{dir}", "--show=records", "--kind", "login"];
    let shown = fixture.run(&logins);
    let untouched = crate::support::fixture::copy(&fixture);

    let archive = TempDir::new().unwrap();
    let to = archive.path().to_str().unwrap();
    let trim = ["archive", "{dir}", "--out", to, "--trim", "--retain-snapshots", "1"];
    assert_eq!(fixture.run(&trim).code, 0);
    assert!(!fixture.segment(0).exists(), "nothing was trimmed");
    let (code, err, again) = exported(&fixture, &[]);
    assert_eq!(code, 0, "{err}");
    assert!(again == whole, "the archived part is missing or differs");
    assert_eq!(fixture.run(&["trace", "{dir}", reference]).out, history.out);
    assert_eq!(fixture.run(&logins).out, shown.out);
    let other = untouched.directory.path().to_str().unwrap();
    assert_eq!(fixture.run(&["diff", "{dir}", other]).code, 0);
    assert_eq!(fixture.run(&["verify", "{dir}", "--replay"]).code, 0);

    let (code, err, part) = exported(&fixture, &["--no-archive"]);
    assert_eq!(code, INCOMPLETE, "{err}");
    assert!(err.contains("from sequence") && err.contains("--archive"), "{err}");
    assert!(part["trades.csv"].len() < whole["trades.csv"].len());
    let denied = fixture.run(&["trace", "{dir}", reference, "--no-archive"]);
    assert_eq!(denied.code, INCOMPLETE, "{}", denied.err);
    let logins = [&logins[..], &["--no-archive"]].concat();
    assert_eq!(fixture.run(&logins).code, INCOMPLETE);
    assert_eq!(fixture.run(&["verify", "{dir}", "--replay", "--no-archive"]).code, INCOMPLETE);
    // The archive was moved, as often happens. The message names the old directory, and the command succeeds with the
    // new one.
    let moved = TempDir::new().unwrap();
    let new_path = moved.path().join("archive");
    fs::rename(archive.path(), &new_path).unwrap();
    let (code, err, _) = exported(&fixture, &[]);
    assert!(code == INCOMPLETE && err.contains(to), "{err}");
    let (code, err, again) = exported(&fixture, &["--archive", new_path.to_str().unwrap()]);
    assert!(code == 0 && again == whole, "{err}");
    fs::rename(&new_path, archive.path()).unwrap();
}

/// A damaged segment is reported, replaced by its copy from the archive, and kept under another name.
#[test]
fn a_damaged_segment_is_replaced_from_the_archive() {
    let fixture = two_snapshots();
    let archive = TempDir::new().unwrap();
    let to = archive.path().to_str().unwrap();
    let copy = ["archive", "{dir}", "--out", to, "--json"];
    let (code, report) = fixture.json(&copy);
    assert!(code == 0 && report["added"].as_u64().unwrap() > 3, "{report}");
    assert_eq!(fixture.json(&copy).1["added"], 0, "a second time there is nothing to do");
    let bad: BatchLocation = fixture.batches()[40];
    fixture.patch(bad.segment, |file| file[bad.offset as usize + 200] ^= 4);
    // Start-up reads only the log after the newest snapshot and does not detect the damage.
    // `verify` does.
    let (code, report) = fixture.json(&["verify", "{dir}", "--json"]);
    assert_eq!((code, &report["outcome"]), (1, &"clean_stop".into()), "{report}");
    let replay = fixture.run(&["replay", "{dir}"]);
    assert_eq!(replay.code, 18, "{}", replay.err);
    let newest = snapshot_indices(&fixture)[1].to_string();
    let (code, report) = fixture.json(&["replay", "{dir}", "--json", "--from-snapshot", &newest]);
    assert_eq!((code, &report["state_hash"]), (0, &hex::encode(fixture.machine.state_hash()).into()));
    assert_eq!(fixture.run(&copy).code, 1, "damage must not be archived");
    let number = bad.segment.to_string();
    let restore = ["restore", "{dir}", "--archive", to, "--segment", &number];
    assert_eq!(fixture.run(&restore).code, 1, "an existing segment needs --replace");
    let mut replace = restore.to_vec();
    replace.push("--replace");
    let output = fixture.run(&replace);
    assert_eq!(output.code, 0, "{}", output.err);
    assert!(fixture.segment(bad.segment).with_extension("segment.replaced").exists());
    assert_eq!(fixture.run(&["verify", "{dir}", "--replay"]).code, 0);
}

/// `journal.meta`, `hard.state` and a segment are missing, so the venue refuses to start. The remaining or archived
/// segments contain the identity of the journal, so the operator can have both files created again.
#[test]
fn rebuilds_missing_meta_and_hard_state() {
    let fixture = two_snapshots();
    let archive = TempDir::new().unwrap();
    let to = archive.path().to_str().unwrap();
    assert_eq!(fixture.run(&["archive", "{dir}", "--out", to]).code, 0);
    let before = segments(&fixture);
    let meta = fixture.journal().join("journal.meta");
    let hard_state = fixture.journal().join("hard.state");
    for file in [&meta, &hard_state, &fixture.segment(1)] {
        fs::remove_file(file).unwrap();
    }
    let restore = ["restore", "{dir}", "--archive", to, "--json"];
    assert_eq!(fixture.run(&restore).code, 11, "needs --rebuild");
    let remake = [&restore[..], &["--rebuild"]].concat();
    let (code, report) = fixture.json(&remake);
    let names = serde_json::json!(["hard.state", "journal.meta"]);
    assert_eq!((code, &report["rebuilt"]), (0, &names), "{report}");
    assert!(segments(&fixture) == before, "not byte for byte");
    let (code, report) = fixture.json(&["verify", "{dir}", "--json", "--replay"]);
    // The new hard state does not record that the last run stopped cleanly.
    assert_eq!((code, &report["outcome"]), (0, &"open".into()), "{report}");
    let (code, report) = fixture.json(&["replay", "{dir}", "--json"]);
    let hash = hex::encode(fixture.machine.state_hash());
    assert_eq!((code, &report["state_hash"]), (0, &hash.into()));
    // Damaged files are kept under another name; valid files are not changed.
    for file in [&meta, &hard_state] {
        fs::write(file, [7; 8192]).unwrap();
    }
    let (code, report) = fixture.json(&remake);
    assert_eq!((code, &report["rebuilt"]), (0, &names), "{report}");
    assert_eq!(fs::read(meta.with_extension("meta.replaced")).unwrap(), [7; 8192]);
    assert_eq!(fs::read(hard_state.with_extension("state.replaced")).unwrap(), [7; 8192]);
    let (code, report) = fixture.json(&remake);
    assert_eq!((code, &report["rebuilt"]), (0, &serde_json::json!([])), "{report}");
    // Regression: the disk filled up during a restore. `verify` and the next start accepted the partial
    // result as a complete log.
    let part = TempDir::new().unwrap();
    let copies = fs::read_dir(archive.path()).unwrap();
    let copies = copies.map(|entry| entry.unwrap().path());
    let last = copies.filter(|path| path.to_string_lossy().contains(".segment."));
    let last = last.max().unwrap();
    let copy = fs::read(&last).unwrap();
    fs::write(&last, b"damaged").unwrap();
    let restore = ["journal", "restore", "{dir}", "--archive", to, "--rebuild", "--json"];
    let verify = ["journal", "verify", "{dir}", "--json"];
    assert_eq!(run_tool(part.path(), &restore).code, 1);
    assert_eq!(run_tool(part.path(), &verify).code, 18);
    fs::write(&last, copy).unwrap();
    assert_eq!(tool(part.path(), &restore).0, 0);
    assert_eq!(tool(part.path(), &verify).0, 0);
    // A machine that has only the archive.
    let other = TempDir::new().unwrap();
    let (code, report) = tool(other.path(), &["journal", "restore", "{dir}", "--archive", to, "--rebuild", "--json"]);
    assert_eq!((code, &report["rebuilt"]), (0, &names), "{report}");
    // Regression: "restored 0", though everything came back from one segment.
    let first = serde_json::json!("0000000000000000.segment");
    assert_eq!(report["restored"][0], first, "{report}");
    let restored = fingerprint(&other.path().join("journal")).into_iter();
    let restored: BTreeMap<_, _> = restored.map(|(name, bytes, _)| (name, bytes)).collect();
    let back = restored.iter().filter(|(name, _)| name.ends_with(".segment"));
    // After the segment in use there may be an empty one, prepared in advance.
    let is_used = |bytes: &&Vec<u8>| bytes[4096..].iter().any(|byte| *byte != 0);
    assert!(back.clone().count() + 1 >= before.values().filter(is_used).count(), "all but the one that was in use");
    assert!(back.clone().all(|(name, bytes)| before[name] == *bytes));
    let until = ["journal", "replay", "{dir}", "--until", "500", "--json"];
    let there = tool(fixture.directory.path(), &until);
    let here = tool(other.path(), &until);
    assert_eq!((there.0, &there.1["state_hash"]), (here.0, &here.1["state_hash"]));
}

/// Regression: a restore from another cluster's backup copied its snapshots into a healthy journal, and succeeded.
#[test]
fn restore_refuses_the_backup_of_another_cluster() {
    let fixture = stopped();
    let foreign = two_snapshots();
    // The archive of a log that is still in its first segment has only snapshots.
    let young = begin(&mut NullSink).stop();
    assert_eq!(run_tool(young.directory.path(), &["snapshot", "take", "{dir}"]).code, 0);
    let before = fingerprint(&fixture.journal());
    for other in [foreign, young] {
        let archive = TempDir::new().unwrap();
        let from = archive.path().to_str().unwrap();
        assert_eq!(other.run(&["archive", "{dir}", "--out", from]).code, 0);
        let clusters = [&fixture, &other].map(|journal| format!("cluster {}", journal.meta().cluster_id));
        for options in ["", "--rebuild", "--drill", "--segment 0 --replace"] {
            let mut restore = vec!["restore", "{dir}", "--archive", from];
            restore.extend(options.split_whitespace());
            let output = fixture.run(&restore);
            let names_both = clusters.iter().all(|cluster| output.err.contains(cluster));
            assert!(output.code == 1 && names_both, "{options}: {}", output.err);
            assert!(fingerprint(&fixture.journal()) == before, "{options} changed the journal");
        }
    }
}

/// Regression: a new host was restored from another partition's backup, and only `serve` refused the result.
#[test]
fn restore_refuses_the_backup_of_another_partition() {
    let fixture = stopped();
    let host = TempDir::new().unwrap();
    let [archive, config, data, elsewhere] =
        ["copy", "venue.toml", "data", "elsewhere"].map(|name| format!("{}/{name}", host.path().display()));
    assert_eq!(fixture.run(&["archive", "{dir}", "--out", &archive]).code, 0);
    let restore = |directory: &str, partition: u8| {
        let settings = "[data]\ndirectory = \"data\"\n[network]\nlisten = \"127.0.0.1:0\"\n";
        fs::write(&config, format!("{settings}[cluster]\npartition = {partition}\n")).unwrap();
        fixture.run(&["restore", directory, "--archive", &archive, "--rebuild", "--config", &config])
    };
    let output = restore(&data, 2);
    let names_both = output.err.contains("is of partition 0") && output.err.contains("cluster.partition = 2");
    assert!(output.code == 1 && names_both, "{}", output.err);
    assert!(!Path::new(&data).exists());
    assert_eq!(restore(&elsewhere, 2).code, 0, "the file does not describe this directory");
    assert_eq!(restore(&data, 0).code, 0);
}

/// Regression: an archive of a venue's first day contained snapshots but no trades, and was mistaken for
/// a complete backup.
#[test]
fn archive_reports_uncopied_open_segment() {
    let mut open_journal = begin(&mut NullSink);
    open_journal.batches(1, &mut NullSink);
    let fixture = open_journal.stop();
    let last = fixture.machine.last_sequence().0;
    let archive = TempDir::new().unwrap();
    let output = fixture.run(&["archive", "{dir}", "--out", archive.path().to_str().unwrap()]);
    assert_eq!(output.code, 0, "{}", output.err);
    let open = format!("the open segment (sequences 1 to {last}) is not copied");
    assert!(output.out.contains(&open), "{last}: {}", output.out);
}
