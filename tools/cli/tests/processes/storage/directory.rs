//! Journal directories that a venue must refuse, each with its exit code and without modifying the
//! directory.

use crate::audit::replay;
use crate::support::fixture::{Fixture, LAYOUT, assert_exit, plan, stop_cleanly};
use crate::support::mounts::namespace;
use crate::support::process::binary;
use crate::support::raw::Witness;
use crate::venue::{VenueOptions, format};
use lockstep_journal::Checksum;
use std::path::Path;

#[test]
fn missing_journal_exits_with_11_and_is_not_created() {
    let fixture = Fixture::new(plan());
    assert_exit(&fixture.serve_until_exit(), 11, &["journal", "lockstep format"]);
    assert!(!fixture.directory.journal().exists(), "serve must never create a journal");
}

#[test]
fn directory_without_journal_exits_with_11() {
    let fixture = Fixture::new(plan());
    std::fs::create_dir_all(fixture.directory.journal()).expect("directory");
    std::fs::write(fixture.directory.journal().join("notes.txt"), "mine").expect("file");
    assert_exit(&fixture.serve_until_exit(), 11, &["journal"]);
    // `format` refuses to create a journal there, too.
    assert!(format(binary(), &fixture.directory).is_err());
    let notes = std::fs::read_to_string(fixture.directory.journal().join("notes.txt"));
    assert_eq!(notes.expect("still there"), "mine");
}

/// Regression: an operator started a venue twice. The error advised stopping the other process, which
/// was the one that was trading. The second process also wrote its error to the first one's log
/// file, as if the venue had stopped.
#[test]
fn second_process_exits_with_12_and_first_keeps_serving() {
    let (fixture, venue) =
        Fixture::serving(VenueOptions { more: format!("{LAYOUT}\n[log]\nfile = \"events.log\""), ..plan() });
    let mut witness = Witness::new(venue.address, &fixture.directory);
    let before = std::fs::metadata(fixture.directory.log_buffer()).expect("log buffer").len();
    let second = fixture.serve_until_exit();
    let running = format!("this venue is already running as process {} (", venue.id());
    assert_exit(&second, 12, &[&running, "nothing was changed"]);
    let log = std::fs::read_to_string(fixture.directory.path.join("events.log")).expect("a log");
    assert!(log.contains("listening on"), "{log}");
    assert!(!log.contains("exit code"), "{log}");
    witness.is_served();
    let after = std::fs::metadata(fixture.directory.log_buffer()).expect("log buffer").len();
    assert_eq!(before, after);
    let ended = stop_cleanly(venue);
    let replayed = replay(&fixture.directory.journal()).expect("an intact journal");
    assert_eq!(ended.state(), Some((replayed.hash(), replayed.sequence())));
}

#[test]
fn a_journal_that_cannot_be_written_is_exit_code_13() {
    let fixture = Fixture::formatted(plan());
    stop_cleanly(fixture.start());
    let journal = fixture.directory.journal();
    let journal = journal.to_str().expect("UTF-8");
    let script = format!("mount --bind {journal} {journal} && mount -o remount,bind,ro {journal}");
    let Some(wrapped) = namespace(&fixture, &script) else {
        println!("SKIP: no mount namespace here, and root may write to anything that is not mounted read-only");
        return;
    };
    let ended = fixture.serve_until_exit_with(&wrapped);
    assert_exit(&ended, 13, &[journal]);
    stop_cleanly(fixture.start());
}

#[test]
fn durable_on_a_file_system_in_memory_is_exit_code_16() {
    let memory = Path::new("/dev/shm");
    let Ok(temporary) = tempfile::tempdir_in(memory) else {
        println!("SKIP: no /dev/shm to make a directory in");
        return;
    };
    let plan = VenueOptions { allow_volatile: false, ..plan() };
    let mut fixture = Fixture::in_directory(temporary, plan);
    format(binary(), &fixture.directory).expect("format");
    assert_exit(&fixture.serve_until_exit(), 16, &["tmpfs", "allow_volatile"]);
    // With the policy `local`, or if the configuration allows it, the venue starts.
    fixture.directory.plan.policy = "local";
    fixture.directory.write_config().expect("write");
    stop_cleanly(fixture.start());
    fixture.directory.plan.policy = "durable";
    fixture.directory.plan.allow_volatile = true;
    fixture.directory.write_config().expect("write");
    stop_cleanly(fixture.start());
}

/// Sets the format version of a header to a newer one and corrects its checksum.
fn make_newer(file: &Path, length: usize) {
    const CHECKSUM: usize = 112;
    let mut bytes = std::fs::read(file).expect("read");
    bytes[8..10].copy_from_slice(&7_u16.to_le_bytes());
    let checksum = Checksum::of_without_field(&bytes[..length], CHECKSUM);
    bytes[CHECKSUM..CHECKSUM + 16].copy_from_slice(&checksum.0);
    std::fs::write(file, bytes).expect("write");
}

#[test]
fn a_journal_of_a_newer_format_is_exit_code_17() {
    let fixture = Fixture::formatted(plan());
    stop_cleanly(fixture.start());
    let meta = fixture.directory.journal().join("journal.meta");
    let old = std::fs::read(&meta).expect("read");
    make_newer(&meta, 4096);
    assert_exit(&fixture.serve_until_exit(), 17, &["version 7"]);
    std::fs::write(&meta, old).expect("write");
    stop_cleanly(fixture.start());
}
