//! A data directory and its copies on one machine: each has its own log, and none affects the others.

use crate::common::{Fixture, binary, plan, run, stop_in_order};
use crate::raw::{Raw, Said, bid, login_packet};
use crate::venue::{VenueDir, VenueOptions, VenueProcess};
use lockstep_journal::log_buffer::{DEFAULT_FOLDER, list};
use lockstep_testkit::child::WithDeadline;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

/// A configuration without a log buffer path, as most operators have.
fn by_default(policy: &'static str) -> VenueOptions {
    VenueOptions {
        policy,
        default_log_buffer: true,
        ..plan()
    }
}

/// Copies the whole venue, including its configuration, with `cp -a`.
fn copy(fixture: &Fixture, name: &str) -> VenueDir {
    let path = fixture.folder.path.join(name);
    std::fs::create_dir(&path).expect("folder");
    let data = fixture.folder.data();
    let copied = Command::new("cp")
        .arg("-a")
        .args([&data, &path])
        .output_in_time();
    assert!(copied.expect("cp").status.success());
    let copy = fixture.folder.at(path);
    copy.write_config().expect("write");
    copy
}

/// Enters these orders as session T1.
fn trade(address: SocketAddr, folder: &VenueDir, user_refs: std::ops::Range<u32>) {
    let mut client = Raw::logged_in(address, folder, 1, 1);
    for user_ref in user_refs {
        client.message(&bid(user_ref));
        client.hear_of(b'A', user_ref);
    }
}

/// Returns the number of messages which the venue has for session T1.
fn messages(address: SocketAddr, folder: &VenueDir) -> u64 {
    let mut client = Raw::connect(address);
    client.send(&login_packet(&folder.login(1, 0).expect("login")));
    match client.said() {
        Said::Accepted(next) => next - 1,
        other => panic!("not accepted: {other:?}"),
    }
}

fn start(folder: &VenueDir) -> VenueProcess {
    VenueProcess::start(binary(), folder).expect("the venue listens")
}

/// Returns the log buffers of all folders below `path`.
fn log_buffers(path: &Path) -> Vec<std::path::PathBuf> {
    let path = path.canonicalize().expect("folder");
    let mut found = list(Path::new(DEFAULT_FOLDER));
    found.retain(|buffer| buffer.folder.starts_with(&path));
    found.into_iter().map(|buffer| buffer.path).collect()
}

/// Removes the log buffers at the end of the test, also if the test fails.
struct Cleaner(std::path::PathBuf);

impl Drop for Cleaner {
    fn drop(&mut self) {
        for buffer in log_buffers(&self.0) {
            let _ = std::fs::remove_file(buffer);
        }
    }
}

/// Story: a venue was moved to a better machine by copying its folder. Later the supervisor of the old machine started the original. Both took orders, and nobody
/// had been warned.
#[test]
fn the_first_start_of_a_copy_warns_of_the_original() {
    let (fixture, original) = Fixture::serving(by_default("durable"));
    let _cleaner = Cleaner(fixture.folder.path.clone());
    let warns = |venue: VenueProcess| {
        let ended = stop_in_order(venue);
        let mut lines = ended.lines.iter();
        lines.any(|line| line.contains("NO NODE RUNS WITH THE ORIGINAL"))
    };
    assert!(!warns(original));
    let copy = copy(&fixture, "copy");
    assert!(warns(start(&copy)));
    assert!(!warns(start(&copy)), "it knows its place now");
    assert!(!warns(fixture.start()));
}

/// Story: a production venue was stopped cleanly and its data copied for a rehearsal on the same machine. The
/// rehearsal traded and was killed. When production started again, it had the rehearsal's trades, and `journal verify`
/// reported no problem.
#[test]
fn what_a_copy_trades_never_turns_up_in_the_original() {
    let (fixture, production) = Fixture::serving(by_default("durable"));
    let _cleaner = Cleaner(fixture.folder.path.clone());
    trade(production.address, &fixture.folder, 1..6);
    let traded = messages(production.address, &fixture.folder);
    stop_in_order(production);
    let copy = copy(&fixture, "rehearsal");
    let rehearsal = start(&copy);
    trade(rehearsal.address, &copy, 6..13);
    rehearsal.kill().expect("an end");
    let production = fixture.start();
    assert_eq!(messages(production.address, &fixture.folder), traded);
    trade(production.address, &fixture.folder, 6..7);
    // The killed rehearsal has kept its own trades, and both venues can run at the same time.
    let rehearsal = start(&copy);
    // The copy has a session of its own, which began by restating five orders.
    assert_eq!(messages(rehearsal.address, &copy), 5 + 7);
    assert_eq!(messages(production.address, &fixture.folder), traded + 1);
    stop_in_order(rehearsal);
    stop_in_order(production);
    assert_eq!(
        log_buffers(&fixture.folder.path),
        [] as [std::path::PathBuf; 0]
    );
}

/// Story: `journal verify BACKUP` read the log buffer of the running production venue, and reported batches which the
/// backup did not have.
#[test]
fn a_tool_on_a_backup_reads_the_backup_and_nothing_else() {
    let (fixture, production) = Fixture::serving(by_default("local"));
    let _cleaner = Cleaner(fixture.folder.path.clone());
    trade(production.address, &fixture.folder, 1..4);
    production.kill().expect("an end");
    let backup = copy(&fixture, "backup");
    let production = fixture.start();
    trade(production.address, &fixture.folder, 4..40);
    let last_sequence = |data: &Path| {
        let data = data.to_str().expect("UTF-8");
        let output = run(&["journal", "verify", data, "--json"]);
        assert_eq!(output.status.code(), Some(0), "{output:?}");
        let said: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
        said["last_sequence"].as_u64().expect("a sequence")
    };
    let before = last_sequence(&backup.data());
    production.kill().expect("an end");
    assert_eq!(last_sequence(&backup.data()), before);
    assert!(last_sequence(&fixture.folder.data()) >= before + 36);
    let listed = run(&["journal", "buffers", "--json"]);
    let listed = String::from_utf8_lossy(&listed.stdout).into_owned();
    let folder = fixture
        .folder
        .journal()
        .canonicalize()
        .expect("still there");
    assert!(listed.contains(folder.to_str().expect("UTF-8")), "{listed}");
}

/// Story: Docker gives a container 64 MiB of shared memory. The default log buffer with its header did not fit, so the
/// default configuration did not start.
#[test]
fn the_default_configuration_starts_with_64_mib_of_shared_memory() {
    let fixture = Fixture::formatted(VenueOptions {
        log_buffer_bytes: 64 << 20,
        segment_bytes: 64 << 20,
        ..by_default("durable")
    });
    let script = "mount -t tmpfs -o size=64m tmpfs /dev/shm";
    let Some(wrapped) = crate::folder::namespace(&fixture, script) else {
        println!("SKIP: no mount namespace here");
        return;
    };
    let mut venue = VenueProcess::spawn(&wrapped, &fixture.folder, &[]).expect("a process");
    venue.wait_listening().expect("the venue listens");
    trade(venue.address, &fixture.folder, 1..4);
    let ended = stop_in_order(venue);
    let said = ended.lines.join("\n");
    assert!(said.contains("log buffer: 32 MiB") && said.contains("--shm-size"));
}

/// Story: the login proofs of deleted data folders stayed in shared memory, and no command listed them.
#[test]
fn proofs_of_logins_of_a_deleted_folder_are_listed_and_removed() {
    let (fixture, venue) = Fixture::serving(by_default("local"));
    stop_in_order(venue);
    let memory = tempfile::tempdir().expect("a folder");
    let folder = fixture.folder.data().canonicalize().expect("a folder");
    let listed = |arguments: &[&str]| {
        let output = run(&[&["journal", "buffers", "--json"], arguments].concat());
        let said: serde_json::Value = serde_json::from_slice(&output.stdout).expect("JSON");
        let files = said["logins"].as_array().expect("files").clone();
        let of = |file: &serde_json::Value| file["folder"] == folder.to_str().expect("UTF-8");
        files.into_iter().find(of)
    };
    let file = listed(&[]).expect("the venue's proofs");
    assert_eq!(file["state"], "needed");
    // Removes only this test's file, not those of other venues.
    let file = Path::new(file["path"].as_str().expect("a path"));
    let moved = memory.path().join(file.file_name().expect("a name"));
    std::fs::copy(file, &moved).expect("copy");
    std::fs::remove_file(file).expect("remove");
    std::fs::remove_dir_all(&folder).expect("remove");
    let only = ["--dir", memory.path().to_str().expect("UTF-8")];
    assert_eq!(listed(&only).expect("still there")["state"], "folder gone");
    let removed = listed(&[&only[..], &["--remove-unneeded"]].concat());
    assert_eq!(removed.expect("it is told")["removed"], true);
    assert!(!moved.exists());
}
