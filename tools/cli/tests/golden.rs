//! Opens, verifies and replays a small journal and a snapshot that an earlier build wrote, and compares the state
//! hash.
//!
//! These files guarantee that later builds can read the format and produce the same results. `golden_files.rs` does the
//! same for all other files of a node. **Once released, they never change.** If a test here fails, the change that
//! broke it must become a feature (docs/design/testing.md, "A change to matching"). Only a new format version gets new
//! files, in its own directory. This command writes them, and refuses to replace those of a release:
//!
//! ```sh
//! LOCKSTEP_BLESS=1 cargo test -p lockstep --test journal_tools -- --ignored golden::bless
//! ```

use crate::support::busy::{Busy, SECOND_DAY};
use crate::support::fixture::{ClosedJournal, begin_with, fingerprint, run_tool};
use crate::support::golden_journal::{copy_of_golden, golden};
use crate::support::{golden_files, golden_metrics};
use lockstep_journal::FORMAT_VERSION;
use lockstep_record::event::NullSink;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

const REMEDY: &str = "released logs would now replay differently; make the change a feature (docs/design/testing.md)";

fn tool(directory: &Path, arguments: &[&str]) -> Value {
    let output = run_tool(directory, arguments);
    assert_eq!(output.code, 0, "{arguments:?}: {} {}\n{REMEDY}", output.out, output.err);
    serde_json::from_str(&output.out).unwrap_or_else(|error| panic!("{error}: {}", output.out))
}

/// The expected values, whichever tool reads the journal.
fn facts(directory: &Path) -> Value {
    let replayed = tool(directory, &["journal", "replay", "{dir}", "--json", "--show=streams"]);
    let snapshots = tool(directory, &["snapshot", "list", "{dir}", "--json"]);
    let snapshot = &snapshots["snapshots"][0];
    json!({
        "batches": replayed["batches"],
        "records": replayed["records"],
        "digests_compared": replayed["digests_compared"],
        "digest": replayed["digest"],
        "state_hash": replayed["state_hash"],
        "open_orders": replayed["open_orders"],
        "streams": replayed["streams"],
        "checksums": golden_files::checksums(directory),
        "snapshot_index": snapshot["index"],
        "snapshot_state_hash": snapshot["state_hash"],
    })
}

#[test]
fn golden_journal_replays_to_expected_state() {
    let directory = copy_of_golden(FORMAT_VERSION);
    let text = fs::read_to_string(golden(FORMAT_VERSION).join("expected.json")).unwrap();
    let expected: Value = serde_json::from_str(&text).unwrap();
    let found = facts(directory.path());
    assert!(expected["records"].as_u64().unwrap() > 300);
    assert!(expected["digests_compared"].as_u64().unwrap() > 30);
    for (name, value) in expected.as_object().unwrap() {
        assert_eq!(&found[name], value, "{name}: {REMEDY}");
    }
    // Checks the checksums, the hash chain, and the snapshot against the replay.
    let verified = tool(directory.path(), &["journal", "verify", "{dir}", "--replay", "--json"]);
    assert_eq!((&verified["outcome"], &verified["snapshots"]), (&"clean_stop".into(), &1.into()));
    assert_eq!(verified["findings"].as_array().unwrap().len(), 0, "{verified}");
    tool(directory.path(), &["snapshot", "verify", "{dir}", "--replay", "--json"]);
}

/// A replay from the snapshot gives the same final state as a replay from the start.
#[test]
fn replay_from_golden_snapshot_matches_full_replay() {
    let directory = copy_of_golden(FORMAT_VERSION);
    let whole = tool(directory.path(), &["journal", "replay", "{dir}", "--json"]);
    let snapshots = tool(directory.path(), &["snapshot", "list", "{dir}", "--json"]);
    let index = snapshots["snapshots"][0]["index"].to_string();
    let arguments = ["journal", "replay", "{dir}", "--json", "--from-snapshot", &index];
    let behind = tool(directory.path(), &arguments);
    assert!(behind["batches"].as_u64() < whole["batches"].as_u64());
    assert_eq!(behind["state_hash"], whole["state_hash"]);
    assert_eq!(behind["digest"], whole["digest"]);
}

/// Version 1 had wrong matching rules, so a replay would produce different trades than its clients
/// received.
#[test]
fn a_journal_of_version_1_is_refused_by_name_and_left_unchanged() {
    let directory = copy_of_golden(1);
    let journal = directory.path().join("journal");
    let before = fingerprint(&journal);
    for command in ["verify", "replay", "inspect"] {
        let output = run_tool(directory.path(), &["journal", command, "{dir}"]);
        assert_eq!(output.code, 17, "{command}: {}", output.err);
        let message = "format version 1 is from before the first release";
        assert!(output.err.contains(message), "{command}: {}", output.err);
    }
    assert!(fingerprint(&journal) == before);
}

/// A build must not change files of another format version, and its error must name that version.
#[test]
fn another_format_is_refused_by_name() {
    use lockstep_journal::Checksum;
    const CHECKSUM: usize = 112;
    let all = &["verify", "replay", "inspect"][..];
    for (name, version, code, commands, remedy) in [
        ("journal.meta", FORMAT_VERSION + 1, 17, all, "newer"),
        ("hard.state", FORMAT_VERSION + 1, 17, &["verify"], "newer"),
        ("journal.meta", 0, 17, all, "before the first release"),
        ("0000000000000000.segment", FORMAT_VERSION + 1, 1, &["verify"], "newer"),
    ] {
        let directory = copy_of_golden(FORMAT_VERSION);
        crate::support::fixture::patch(&directory.path().join("journal").join(name), |bytes| {
            bytes[8..10].copy_from_slice(&version.to_le_bytes());
            let checksum = Checksum::of_without_field(&bytes[..4096], CHECKSUM);
            bytes[CHECKSUM..CHECKSUM + 16].copy_from_slice(&checksum.0);
        });
        for command in commands {
            let output = run_tool(directory.path(), &["journal", command, "{dir}"]);
            assert!([code, 17].contains(&output.code), "{name} {command}: {}", output.err);
            let printed = output.out + &output.err;
            let version = format!("version {version}");
            let is_clear = printed.contains(&version) && printed.contains(remedy);
            // Regression: the message continued with "restore it from a copy", which does not help.
            let is_clear = is_clear && !printed.contains("from a copy");
            assert!(is_clear, "{name} {command}: {printed}");
        }
    }
}

/// Whether a build of version `build` may replace the files that one of version `wrote` has written: only while the
/// release that they are for is in development.
fn may_replace(wrote: &str, build: &str) -> bool {
    wrote == build && build.ends_with("-dev")
}

#[test]
fn the_files_of_a_release_are_never_blessed_again() {
    assert!(may_replace("0.1.0-dev", "0.1.0-dev"));
    for (wrote, build) in [("0.1.0-dev", "0.1.0"), ("0.1.0-dev", "0.2.0-dev"), ("0.1.0", "0.1.0")] {
        assert!(!may_replace(wrote, build), "{wrote} by {build}");
    }
}

#[test]
#[ignore = "creates files that are checked in"]
fn bless() {
    let is_wanted = std::env::var_os("LOCKSTEP_BLESS").is_some();
    assert!(is_wanted, "set LOCKSTEP_BLESS=1 to write the golden files");
    let target = golden(FORMAT_VERSION);
    let build = env!("CARGO_PKG_VERSION");
    if target.exists() {
        let wrote = fs::read_to_string(target.join("written-by")).unwrap();
        let wrote = wrote.trim();
        assert!(
            may_replace(wrote, build),
            "{wrote} wrote the files of format version {FORMAT_VERSION}, and this is {build}: they are released, and never change"
        );
        fs::remove_dir_all(&target).unwrap();
    }
    let fixture = make();
    let journal = target.join("journal");
    fs::create_dir_all(&journal).unwrap();
    fs::write(target.join("written-by"), format!("{build}\n")).unwrap();
    for entry in fs::read_dir(fixture.journal()).unwrap() {
        let entry = entry.unwrap();
        let name = entry.file_name().into_string().unwrap();
        if !name.ends_with(".lock") && !name.ends_with(".preparing") {
            fs::copy(entry.path(), journal.join(name)).unwrap();
        }
    }
    let expected = serde_json::to_string_pretty(&facts(fixture.directory.path())).unwrap();
    fs::write(target.join("expected.json"), expected + "\n").unwrap();
    golden_files::bless(&target);
    golden_metrics::bless(&target);
}

/// Two trading sessions and a roll, with a drop copy, and a clean stop. The snapshot is taken during a cancel-only
/// window, while the links of a gateway are lost.
fn make() -> ClosedJournal {
    const SECOND_NS: u64 = 1_000_000_000;
    let sink = &mut NullSink;
    let mut busy = Busy::new(1);
    let mut open_journal = begin_with(8 << 10, sink);
    busy.define_drop_copy();
    busy.batches(&mut open_journal, 20, sink);
    busy.next_day(&mut open_journal, sink);
    busy.batches(&mut open_journal, 10, sink);
    busy.roll(&mut open_journal, SECOND_DAY + 1, sink);
    busy.log_in_with(Some(10 * SECOND_NS), &mut open_journal, sink);
    busy.batches(&mut open_journal, 15, sink);
    busy.start_cancel_only(SECOND_NS);
    busy.lose_links(&mut open_journal, sink);
    assert!(open_journal.builder.machine.cancel_only_until().is_some());
    open_journal.builder.drain().unwrap();
    let arguments = ["snapshot", "take", "{dir}", "--json", "--log-buffer", "{log}"];
    tool(open_journal.directory.path(), &arguments);
    busy.resume(&mut open_journal, sink);
    busy.batches(&mut open_journal, 2, sink);
    open_journal.builder.pause(2 * SECOND_NS);
    busy.batches(&mut open_journal, 10, sink);
    let fixture = open_journal.stop();
    let sessions = fixture.machine.sessions();
    let resumed = sessions.filter(|it| it.gateway_requests.is_some_and(|count| count > 32));
    assert_eq!(resumed.count(), 4);
    fixture
}
