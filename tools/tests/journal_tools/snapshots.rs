//! `snapshot …`, `journal archive`, `journal restore`, and every journal command on a log whose first segments were
//! removed.

use crate::busy::{Busy, SECOND_DAY};
use crate::fixture::{Lies, Made, begin, fingerprint, run_tool};
use lockstep_record::event::NullSink;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use tempfile::TempDir;

/// Exit code of the tools if the answer lacks records which were trimmed.
const INCOMPLETE: i32 = 27;

fn tool(directory: &Path, arguments: &[&str]) -> (i32, Value) {
    let ran = run_tool(directory, arguments);
    let value = serde_json::from_str(&ran.out);
    (
        ran.code,
        value.unwrap_or_else(|error| panic!("{error}: {} {}", ran.out, ran.err)),
    )
}

/// Two days in several segments, with one snapshot taken during the first day, while the log was written, and one at
/// the end.
fn two_snapshots() -> Made {
    let mut making = begin(&mut NullSink);
    let mut busy = Busy::new(21);
    busy.batches(&mut making, 120, &mut NullSink);
    making.builder.drain().unwrap();
    let arguments = [
        "snapshot",
        "take",
        "{dir}",
        "--json",
        "--log-buffer",
        "{log}",
    ];
    let (code, seen) = tool(making.directory.path(), &arguments);
    assert_eq!(code, 0);
    let machine = &making.builder.machine;
    assert_eq!(
        seen["taken"]["state_hash"],
        hex::encode(machine.state_hash())
    );
    assert_eq!(seen["taken"]["sequence"], machine.last_sequence().0);
    busy.next_day(&mut making, &mut NullSink);
    busy.batches(&mut making, 120, &mut NullSink);
    let made = making.stop();
    let (code, seen) = tool(
        made.directory.path(),
        &["snapshot", "take", "{dir}", "--json"],
    );
    assert_eq!(code, 0);
    assert_eq!(
        seen["taken"]["state_hash"],
        hex::encode(made.machine.state_hash())
    );
    // There is no newer state to take a snapshot of.
    let (code, seen) = tool(
        made.directory.path(),
        &["snapshot", "take", "{dir}", "--json"],
    );
    assert_eq!((code, &seen["taken"]), (0, &Value::Null));
    made
}

fn snapshot_indices(made: &Made) -> Vec<u64> {
    let (code, seen) = tool(
        made.directory.path(),
        &["snapshot", "list", "{dir}", "--json"],
    );
    assert_eq!(code, 0);
    let rows = seen["snapshots"].as_array().unwrap().iter();
    rows.map(|row| row["index"].as_u64().unwrap()).collect()
}

#[test]
fn snapshots_are_listed_shown_and_verified() {
    let made = two_snapshots();
    let folder = made.directory.path();
    let indices = snapshot_indices(&made);
    assert_eq!(indices.len(), 2);
    let (code, seen) = tool(
        folder,
        &["snapshot", "verify", "{dir}", "--json", "--replay"],
    );
    assert_eq!((code, &seen["bad"]), (0, &0.into()), "{seen}");
    let (code, seen) = tool(folder, &["snapshot", "show", "{dir}", "--json"]);
    assert_eq!((code, &seen["index"]), (0, &indices[1].into()));
    assert_eq!(seen["open_orders"], made.machine.open_order_count());
    let first = indices[0].to_string();
    let shown = run_tool(folder, &["snapshot", "show", "{dir}", "--snapshot", &first]);
    assert!(
        shown.code == 0 && shown.out.contains("state_hash"),
        "{}",
        shown.out
    );
    let absent = run_tool(folder, &["snapshot", "show", "{dir}", "--snapshot", "7"]);
    assert_eq!(absent.code, 1);
    let (code, seen) = made.json(&["verify", "{dir}", "--json"]);
    assert_eq!((code, &seen["snapshots"]), (0, &2.into()));
    // Flips one bit of the state.
    let path = made.journal().join(format!("{:016}.snapshot", indices[1]));
    crate::fixture::patch(&path, |bytes| {
        let at = bytes.len() / 2 / 4096 * 4096;
        bytes[at] ^= 1;
    });
    let (code, seen) = tool(folder, &["snapshot", "verify", "{dir}", "--json"]);
    assert_eq!((code, &seen["bad"]), (1, &1.into()), "{seen}");
    let (code, seen) = made.json(&["verify", "{dir}", "--json"]);
    assert_eq!(code, 1);
    let finding = &seen["findings"][0];
    assert_eq!(
        (&finding["kind"], &finding["index"]),
        (&"snapshot".into(), &indices[1].into())
    );
}

/// Returns the segment files with their content.
fn segments(made: &Made) -> BTreeMap<String, Vec<u8>> {
    let files = fingerprint(&made.journal()).into_iter();
    let files = files.filter(|(name, ..)| name.ends_with(".segment"));
    files.map(|(name, bytes, _)| (name, bytes)).collect()
}

fn itch_of_the_second_day(made: &Made) -> Vec<u8> {
    let folder = TempDir::new().unwrap();
    let out = folder.path().to_str().unwrap();
    let day = SECOND_DAY.to_string();
    let ran = made.run(&[
        "export", "{dir}", "--format", "itch", "--day", &day, "--out", out,
    ]);
    assert_eq!(ran.code, 0, "{}", ran.err);
    fs::read(folder.path().join("20260103.itch")).unwrap()
}

/// After the log before a snapshot was trimmed, the removed segments are in the archive. Every command works on the
/// rest and gives the same answers, and `restore` brings back all files byte for byte.
#[test]
fn a_trimmed_log_gives_the_same_answers_and_is_restored_completely() {
    let made = two_snapshots();
    let before = segments(&made);
    let (hash, feed) = (
        hex::encode(made.machine.state_hash()),
        itch_of_the_second_day(&made),
    );
    let archive = TempDir::new().unwrap();
    let to = archive.path().to_str().unwrap();
    let arguments = [
        "archive",
        "{dir}",
        "--out",
        to,
        "--trim",
        "--retain-snapshots",
        "1",
        "--json",
    ];
    let (code, seen) = made.json(&arguments);
    assert_eq!(code, 0, "{seen}");
    let trimmed = seen["trimmed"].as_array().unwrap().len();
    assert!(trimmed > 0, "{seen}");
    let left = segments(&made);
    assert_eq!(left.len() + trimmed, before.len());
    let (code, seen) = made.json(&["verify", "{dir}", "--json", "--replay"]);
    assert_eq!(
        (code, &seen["outcome"]),
        (0, &"clean_stop".into()),
        "{seen}"
    );
    assert_eq!(seen["findings"].as_array().unwrap().len(), 0, "{seen}");
    let (code, seen) = made.json(&["replay", "{dir}", "--json"]);
    assert_eq!((code, &seen["state_hash"]), (0, &hash.as_str().into()));
    assert!(
        itch_of_the_second_day(&made) == feed,
        "the feed is another than before"
    );
    let (code, seen) = made.json(&["inspect", "{dir}", "--json"]);
    assert_eq!(
        (code, seen["missing_segments"].as_array().unwrap().len()),
        (0, 0)
    );
    // The requested sequence is before the start of the trimmed log.
    let early = ["replay", "{dir}", "--until", "30", "--no-archive"];
    assert_eq!(made.run(&early).code, INCOMPLETE);
    let (code, seen) = made.json(&["restore", "{dir}", "--archive", to, "--json"]);
    assert_eq!(
        (code, seen["restored"].as_array().unwrap().len()),
        (0, trimmed)
    );
    assert!(segments(&made) == before, "not byte for byte");
    let (code, seen) = made.json(&["replay", "{dir}", "--json", "--until", "30"]);
    assert_eq!((code, &seen["sequence"]), (0, &30.into()));
}

fn exported(made: &Made, more: &[&str]) -> (i32, String, BTreeMap<String, Vec<u8>>) {
    let folder = TempDir::new().unwrap();
    let out = folder.path().to_str().unwrap();
    let mut arguments = vec!["export", "{dir}", "--format", "csv", "--out", out];
    arguments.extend(more);
    let ran = made.run(&arguments);
    let files = fingerprint(folder.path()).into_iter();
    let files = files.map(|(name, bytes, _)| (name, bytes)).collect();
    (ran.code, ran.err, files)
}

/// Story: an auditor exported the trades of a trimmed log and got 4,718 of 36,184, with exit code 0. `trace` said that
/// an accepted order did not exist. Now the tools read the archive which the journal names. If they cannot, they say
/// from which sequence on the answer is complete, and end with their own exit code.
#[test]
fn an_answer_without_the_trimmed_part_says_so() {
    let made = two_snapshots();
    let (code, _, whole) = exported(&made, &[]);
    assert!(code == 0 && whole["trades.csv"].len() > 1_000);
    let orders = String::from_utf8(whole["orders.csv"].clone()).unwrap();
    let accepted = orders.lines().find(|line| line.contains(",accepted,"));
    let reference = accepted.unwrap().split(',').nth(11).unwrap();
    let told = made.run(&["trace", "{dir}", reference]);
    assert_eq!(told.code, 0, "{}", told.err);
    let logins = ["inspect", "{dir}", "--show=records", "--kind", "login"];
    let shown = made.run(&logins);
    let untouched = crate::fixture::copy(&made);

    let archive = TempDir::new().unwrap();
    let to = archive.path().to_str().unwrap();
    let trim = [
        "archive",
        "{dir}",
        "--out",
        to,
        "--trim",
        "--retain-snapshots",
        "1",
    ];
    assert_eq!(made.run(&trim).code, 0);
    assert!(!made.segment(0).exists(), "nothing was trimmed");
    let (code, err, again) = exported(&made, &[]);
    assert_eq!(code, 0, "{err}");
    assert!(again == whole, "the archive's part is missing or another");
    assert_eq!(made.run(&["trace", "{dir}", reference]).out, told.out);
    assert_eq!(made.run(&logins).out, shown.out);
    let other = untouched.directory.path().to_str().unwrap();
    assert_eq!(made.run(&["diff", "{dir}", other]).code, 0);
    assert_eq!(made.run(&["verify", "{dir}", "--replay"]).code, 0);

    let (code, err, part) = exported(&made, &["--no-archive"]);
    assert_eq!(code, INCOMPLETE, "{err}");
    assert!(
        err.contains("from sequence") && err.contains("--archive"),
        "{err}"
    );
    assert!(part["trades.csv"].len() < whole["trades.csv"].len());
    let denied = made.run(&["trace", "{dir}", reference, "--no-archive"]);
    assert_eq!(denied.code, INCOMPLETE, "{}", denied.err);
    let logins = [&logins[..], &["--no-archive"]].concat();
    assert_eq!(made.run(&logins).code, INCOMPLETE);
    assert_eq!(
        made.run(&["verify", "{dir}", "--replay", "--no-archive"])
            .code,
        INCOMPLETE
    );
    // The archive was moved, as often happens. The message names the old folder, and the command succeeds with the new
    // one.
    let moved = TempDir::new().unwrap();
    let place = moved.path().join("archive");
    fs::rename(archive.path(), &place).unwrap();
    let (code, err, _) = exported(&made, &[]);
    assert!(code == INCOMPLETE && err.contains(to), "{err}");
    let (code, err, again) = exported(&made, &["--archive", place.to_str().unwrap()]);
    assert!(code == 0 && again == whole, "{err}");
    fs::rename(&place, archive.path()).unwrap();
}

/// A damaged segment is reported, replaced by its copy from the archive, and kept under another name.
#[test]
fn a_damaged_segment_is_replaced_from_the_archive() {
    let made = two_snapshots();
    let archive = TempDir::new().unwrap();
    let to = archive.path().to_str().unwrap();
    let copy = ["archive", "{dir}", "--out", to, "--json"];
    let (code, seen) = made.json(&copy);
    assert!(code == 0 && seen["added"].as_u64().unwrap() > 3, "{seen}");
    assert_eq!(
        made.json(&copy).1["added"],
        0,
        "a second time there is nothing to do"
    );
    let bad: Lies = made.batches()[40];
    made.patch(bad.segment, |file| file[bad.offset as usize + 200] ^= 4);
    // A start reads only the log after the newest snapshot and does not notice the damage. `verify` does.
    let (code, seen) = made.json(&["verify", "{dir}", "--json"]);
    assert_eq!(
        (code, &seen["outcome"]),
        (1, &"clean_stop".into()),
        "{seen}"
    );
    let replay = made.run(&["replay", "{dir}"]);
    assert_eq!(replay.code, 18, "{}", replay.err);
    let newest = snapshot_indices(&made)[1].to_string();
    let (code, seen) = made.json(&["replay", "{dir}", "--json", "--from-snapshot", &newest]);
    assert_eq!(
        (code, &seen["state_hash"]),
        (0, &hex::encode(made.machine.state_hash()).into())
    );
    assert_eq!(made.run(&copy).code, 1, "damage must not be archived");
    let number = bad.segment.to_string();
    let restore = ["restore", "{dir}", "--archive", to, "--segment", &number];
    assert_eq!(
        made.run(&restore).code,
        1,
        "what is there is not replaced unasked"
    );
    let mut replace = restore.to_vec();
    replace.push("--replace");
    let ran = made.run(&replace);
    assert_eq!(ran.code, 0, "{}", ran.err);
    assert!(
        made.segment(bad.segment)
            .with_extension("segment.replaced")
            .exists()
    );
    assert_eq!(made.run(&["verify", "{dir}", "--replay"]).code, 0);
}

/// `journal.meta`, `hard.state` and a segment are missing, so the venue refuses to start. The remaining or archived
/// segments contain the identity of the journal, so the operator can have both files created again.
#[test]
fn a_folder_without_meta_and_hard_state_is_made_whole() {
    let made = two_snapshots();
    let archive = TempDir::new().unwrap();
    let to = archive.path().to_str().unwrap();
    assert_eq!(made.run(&["archive", "{dir}", "--out", to]).code, 0);
    let before = segments(&made);
    let (meta, hard_state) = (
        made.journal().join("journal.meta"),
        made.journal().join("hard.state"),
    );
    for file in [&meta, &hard_state, &made.segment(1)] {
        fs::remove_file(file).unwrap();
    }
    let restore = ["restore", "{dir}", "--archive", to, "--json"];
    assert_eq!(made.run(&restore).code, 11, "not unasked");
    let remake = [&restore[..], &["--rebuild"]].concat();
    let (code, seen) = made.json(&remake);
    let names = serde_json::json!(["hard.state", "journal.meta"]);
    assert_eq!((code, &seen["made"]), (0, &names), "{seen}");
    assert!(segments(&made) == before, "not byte for byte");
    let (code, seen) = made.json(&["verify", "{dir}", "--json", "--replay"]);
    // The new hard state does not know that the last run stopped cleanly.
    assert_eq!((code, &seen["outcome"]), (0, &"open".into()), "{seen}");
    let (code, seen) = made.json(&["replay", "{dir}", "--json"]);
    let hash = hex::encode(made.machine.state_hash());
    assert_eq!((code, &seen["state_hash"]), (0, &hash.into()));
    // Damaged files are kept under another name; valid files are not changed.
    for file in [&meta, &hard_state] {
        fs::write(file, [7; 8192]).unwrap();
    }
    let (code, seen) = made.json(&remake);
    assert_eq!((code, &seen["made"]), (0, &names), "{seen}");
    assert_eq!(
        fs::read(meta.with_extension("meta.replaced")).unwrap(),
        [7; 8192]
    );
    assert_eq!(
        fs::read(hard_state.with_extension("state.replaced")).unwrap(),
        [7; 8192]
    );
    let (code, seen) = made.json(&remake);
    assert_eq!((code, &seen["made"]), (0, &serde_json::json!([])), "{seen}");
    // Story: the disk was full in the middle of a restore. The part that was there was a whole log for `verify` and for the next start.
    let part = TempDir::new().unwrap();
    let copies = fs::read_dir(archive.path()).unwrap();
    let copies = copies.map(|entry| entry.unwrap().path());
    let last = copies.filter(|path| path.to_string_lossy().contains(".segment."));
    let last = last.max().unwrap();
    let copy = fs::read(&last).unwrap();
    fs::write(&last, b"damaged").unwrap();
    let restore = [
        "journal",
        "restore",
        "{dir}",
        "--archive",
        to,
        "--rebuild",
        "--json",
    ];
    let verify = ["journal", "verify", "{dir}", "--json"];
    assert_eq!(run_tool(part.path(), &restore).code, 1);
    assert_eq!(run_tool(part.path(), &verify).code, 18);
    fs::write(&last, copy).unwrap();
    assert_eq!(tool(part.path(), &restore).0, 0);
    assert_eq!(tool(part.path(), &verify).0, 0);
    // A machine which has only the archive.
    let other = TempDir::new().unwrap();
    let (code, seen) = tool(
        other.path(),
        &[
            "journal",
            "restore",
            "{dir}",
            "--archive",
            to,
            "--rebuild",
            "--json",
        ],
    );
    assert_eq!((code, &seen["made"]), (0, &names), "{seen}");
    // Story: "restored 0", though everything came back from one segment.
    let first = serde_json::json!("0000000000000000.segment");
    assert_eq!(seen["restored"][0], first, "{seen}");
    let restored = fingerprint(&other.path().join("journal")).into_iter();
    let restored: BTreeMap<_, _> = restored.map(|(name, bytes, _)| (name, bytes)).collect();
    let back = restored
        .iter()
        .filter(|(name, _)| name.ends_with(".segment"));
    // After the segment in use there may be an empty one, prepared in advance.
    let is_used = |bytes: &&Vec<u8>| bytes[4096..].iter().any(|byte| *byte != 0);
    assert!(
        back.clone().count() + 1 >= before.values().filter(is_used).count(),
        "all but the one that was in use"
    );
    assert!(back.clone().all(|(name, bytes)| before[name] == *bytes));
    let until = ["journal", "replay", "{dir}", "--until", "500", "--json"];
    let (there, here) = (
        tool(made.directory.path(), &until),
        tool(other.path(), &until),
    );
    assert_eq!(
        (there.0, &there.1["state_hash"]),
        (here.0, &here.1["state_hash"])
    );
}

/// Story: an archive of a venue's first day contained snapshots but no trades, and was taken for a complete backup.
#[test]
fn an_archive_says_what_is_not_in_it() {
    let mut making = begin(&mut NullSink);
    making.batches(1, &mut NullSink);
    let made = making.stop();
    let last = made.machine.last_sequence().0;
    let archive = TempDir::new().unwrap();
    let ran = made.run(&[
        "archive",
        "{dir}",
        "--out",
        archive.path().to_str().unwrap(),
    ]);
    assert_eq!(ran.code, 0, "{}", ran.err);
    let open = format!("the open segment (sequences 1 to {last}) is not copied");
    assert!(ran.out.contains(&open), "{last}: {}", ran.out);
}
