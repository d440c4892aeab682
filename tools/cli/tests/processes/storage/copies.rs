//! A data directory and its copies on one host: each has its own log, and they are isolated from
//! each other.

use crate::support::fixture::{Fixture, plan, stop_cleanly};
use crate::support::process::{binary, run};
use crate::support::raw::{Packet, Raw, bid, login_packet};
use crate::venue::{VenueDir, VenueOptions};
use lockstep_journal::log_buffer::{DEFAULT_DIRECTORY, list};
use lockstep_venue_runner::child::WithDeadline;
use lockstep_venue_runner::process::VenueProcess;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

/// A configuration without a log buffer path, as most operators have.
fn by_default(policy: &'static str) -> VenueOptions {
    VenueOptions { policy, default_log_buffer: true, ..plan() }
}

/// Copies the whole venue, including its configuration, with `cp -a`.
fn copy(fixture: &Fixture, name: &str) -> VenueDir {
    let path = fixture.directory.path.join(name);
    std::fs::create_dir(&path).expect("directory");
    let data = fixture.directory.data();
    let copied = Command::new("cp").arg("-a").args([&data, &path]).output_in_time();
    assert!(copied.expect("cp").status.success());
    let copy = fixture.directory.at(path);
    copy.write_config().expect("write");
    copy
}

/// Enters these orders as session T1.
fn trade(address: SocketAddr, directory: &VenueDir, user_refs: std::ops::Range<u32>) {
    let mut client = Raw::logged_in(address, directory, 1, 1);
    for user_ref in user_refs {
        client.message(&bid(user_ref));
        client.receive_for(b'A', user_ref);
    }
}

/// Returns the length of session T1's stream.
fn messages(address: SocketAddr, directory: &VenueDir) -> u64 {
    let mut client = Raw::connect(address);
    client.send(&login_packet(&directory.login(1, 0).expect("login")));
    match client.next_packet() {
        Packet::Accepted(next) => next - 1,
        other => panic!("not accepted: {other:?}"),
    }
}

fn start(directory: &VenueDir) -> VenueProcess {
    directory.start(binary()).expect("the venue listens")
}

/// Returns the log buffers of all directories below `path`.
fn log_buffers(path: &Path) -> Vec<std::path::PathBuf> {
    let path = path.canonicalize().expect("directory");
    let mut found = list(Path::new(DEFAULT_DIRECTORY));
    found.retain(|buffer| buffer.directory.starts_with(&path));
    found.into_iter().map(|buffer| buffer.path).collect()
}

/// Removes the log buffers at the end of the test, even if it fails.
struct Cleaner(std::path::PathBuf);

impl Drop for Cleaner {
    fn drop(&mut self) {
        for buffer in log_buffers(&self.0) {
            let _ = std::fs::remove_file(buffer);
        }
    }
}

/// Regression: a venue was moved to another host by copying its directory. Later the old host's
/// supervisor started the original. Both accepted orders, and there had been no warning.
#[test]
fn the_first_start_of_a_copy_warns_of_the_original() {
    let (fixture, original) = Fixture::serving(by_default("durable"));
    let _cleaner = Cleaner(fixture.directory.path.clone());
    let warns = |venue: VenueProcess| {
        let ended = stop_cleanly(venue);
        let mut lines = ended.lines.iter();
        lines.any(|line| line.contains("no node runs with the original"))
    };
    assert!(!warns(original));
    let copy = copy(&fixture, "copy");
    assert!(warns(start(&copy)));
    assert!(!warns(start(&copy)), "the new location is recorded");
    assert!(!warns(fixture.start()));
}

/// Regression: a production venue was stopped cleanly and its data copied for a rehearsal on the same machine. The
/// rehearsal traded and was killed. When production started again, it had the rehearsal's trades, and `journal verify`
/// reported no problem.
#[test]
fn trades_of_copy_never_appear_in_original() {
    let (fixture, production) = Fixture::serving(by_default("durable"));
    let _cleaner = Cleaner(fixture.directory.path.clone());
    trade(production.address, &fixture.directory, 1..6);
    let traded = messages(production.address, &fixture.directory);
    stop_cleanly(production);
    let copy = copy(&fixture, "rehearsal");
    let rehearsal = start(&copy);
    crate::support::admin::good(&copy, &["enable", "--venue"]);
    trade(rehearsal.address, &copy, 6..13);
    rehearsal.kill().expect("an exit");
    let production = fixture.start();
    assert_eq!(messages(production.address, &fixture.directory), traded);
    trade(production.address, &fixture.directory, 6..7);
    // The killed rehearsal has kept its own trades, and both venues can run at the same time.
    let rehearsal = start(&copy);
    // The copy has a session of its own, which began by restating five orders.
    assert_eq!(messages(rehearsal.address, &copy), 5 + 7);
    assert_eq!(messages(production.address, &fixture.directory), traded + 1);
    stop_cleanly(rehearsal);
    stop_cleanly(production);
    assert_eq!(log_buffers(&fixture.directory.path), [] as [std::path::PathBuf; 0]);
}

/// Regression: `journal verify BACKUP` read the log buffer of the running production venue, and reported batches that
/// the backup did not have.
#[test]
fn tools_on_backup_ignore_production_log_buffer() {
    let (fixture, production) = Fixture::serving(by_default("local"));
    let _cleaner = Cleaner(fixture.directory.path.clone());
    trade(production.address, &fixture.directory, 1..4);
    production.kill().expect("an exit");
    let backup = copy(&fixture, "backup");
    let production = fixture.start();
    trade(production.address, &fixture.directory, 4..40);
    let last_sequence = |data: &Path| {
        let data = data.to_str().expect("UTF-8");
        let output = run(&["journal", "verify", data, "--json"]);
        assert_eq!(output.status.code(), Some(0), "{output:?}");
        let printed: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
        printed["last_sequence"].as_u64().expect("a sequence")
    };
    let before = last_sequence(&backup.data());
    production.kill().expect("an exit");
    assert_eq!(last_sequence(&backup.data()), before);
    assert!(last_sequence(&fixture.directory.data()) >= before + 36);
    let listed = run(&["journal", "buffers", "--json"]);
    let listed = String::from_utf8_lossy(&listed.stdout).into_owned();
    let directory = fixture.directory.journal().canonicalize().expect("still there");
    assert!(listed.contains(directory.to_str().expect("UTF-8")), "{listed}");
}

/// Regression: Docker gives a container 64 MiB of shared memory. The default log buffer with its header did not fit, so
/// the default configuration did not start.
#[test]
fn the_default_configuration_starts_with_64_mib_of_shared_memory() {
    let fixture = Fixture::formatted(VenueOptions {
        log_buffer_bytes: 64 << 20,
        segment_bytes: 64 << 20,
        ..by_default("durable")
    });
    let script = "mount -t tmpfs -o size=64m tmpfs /dev/shm";
    let Some(wrapped) = crate::support::mounts::namespace(&fixture, script) else {
        println!("SKIP: no mount namespace here");
        return;
    };
    let mut venue = fixture.directory.spawn(&wrapped, &[]).expect("a process");
    venue.wait_listening().expect("the venue listens");
    trade(venue.address, &fixture.directory, 1..4);
    let ended = stop_cleanly(venue);
    let printed = ended.lines.join("\n");
    assert!(printed.contains("log buffer: 32 MiB") && printed.contains("--shm-size"));
}

/// Regression: the login caches of deleted data directories stayed in shared memory, and no command
/// listed them.
#[test]
fn orphaned_login_caches_are_listed_and_removed() {
    let (fixture, venue) = Fixture::serving(by_default("local"));
    stop_cleanly(venue);
    let memory = tempfile::tempdir().expect("a directory");
    let directory = fixture.directory.data().canonicalize().expect("a directory");
    let listed = |arguments: &[&str]| {
        let output = run(&[&["journal", "buffers", "--json"], arguments].concat());
        let printed: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
        let files = printed["logins"].as_array().expect("files").clone();
        let of = |file: &serde_json::Value| file["directory"] == directory.to_str().expect("UTF-8");
        files.into_iter().find(of)
    };
    let file = listed(&[]).expect("the venue's login cache");
    assert_eq!(file["state"], "needed");
    // Removes only this test's file, not those of other venues.
    let file = Path::new(file["path"].as_str().expect("a path"));
    let moved = memory.path().join(file.file_name().expect("a name"));
    std::fs::copy(file, &moved).expect("copy");
    std::fs::remove_file(file).expect("remove");
    std::fs::remove_dir_all(&directory).expect("remove");
    let only = ["--dir", memory.path().to_str().expect("UTF-8")];
    assert_eq!(listed(&only).expect("still there")["state"], "orphaned");
    let removed = listed(&[&only[..], &["--remove-unneeded"]].concat());
    assert_eq!(removed.expect("it is listed")["removed"], true);
    assert!(!moved.exists());
}
