//! A disk that fills up while a venue runs. The exit code is 14, and once space is freed no
//! acknowledged order is missing.

use crate::audit::{compare_hashes, compare_sessions, replay};
use crate::support::fixture::{Fixture, LAYOUT, assert_exit, plan, stop_cleanly};
use crate::support::mounts::SmallDisk;
use crate::support::raw::{Raw, bid, cancel, user_ref_of};
use crate::support::wait::{TIMEOUT, wait_until};
use crate::venue::VenueOptions;
use lockstep_venue_runner::process::VenueError;

/// Regression: the venue exited with 15 instead of 14. The stream file write that filled the disk was a
/// short write, and `ENOSPC` would only have come with the next one.
#[test]
fn full_disk_exits_with_14_and_loses_nothing() {
    let plan = VenueOptions {
        segment_bytes: 4 << 20,
        sessions: 4,
        // Disables the cancel-only mode, so that orders fill the disk completely.
        more: format!("{LAYOUT}\n[disk]\ncancel_only_bytes = 0\n"),
        ..plan()
    };
    let fixture = Fixture::new(plan);
    // Leaves so little space that orders fill it within seconds, even on a busy host.
    let Some(disk) = SmallDisk::mount(&fixture.directory.path, &fixture.directory.data(), 40) else {
        return;
    };
    crate::venue::format(&disk.wrapper, &fixture.directory).expect("format");
    let start = || fixture.directory.start(&disk.wrapper).expect("listens");
    let mut flow = fixture.directory.flow(31).expect("clients");
    let venue = start();
    flow.connect(venue.address, TIMEOUT).expect("sessions");
    flow.trade(TIMEOUT, 1_000_000, &mut |_| true).expect("consistent responses");
    flow.wait_down(TIMEOUT).expect("the venue is gone");
    let ended = venue.ended(TIMEOUT).expect("an exit");
    assert_exit(&ended, 14, &["(exit code 14)"]);
    let recorded = flow.totals().acknowledgements;
    assert!(recorded > 10_000, "only {recorded} acknowledgements before the disk was full");
    // The disk is still full: a restart either uses the remaining space or exits with the same
    // code. It corrupts nothing.
    let mut again = fixture.directory.spawn(&disk.wrapper, &[]).expect("a process");
    match again.wait_listening() {
        Ok(()) => drop(again.kill().expect("an exit")),
        Err(VenueError::Ended { status, log }) => assert_eq!(status.code(), Some(14), "{log}"),
        Err(error) => panic!("{error}"),
    }
    disk.run("rm", &fixture.directory.data().join("ballast"));
    let venue = start();
    flow.connect(venue.address, TIMEOUT).expect("sessions resume");
    flow.drain(TIMEOUT).expect("responses");
    let same = flow.reread_streams(venue.address, TIMEOUT).expect("identical streams");
    assert!(same >= recorded);
    flow.check_trades().expect("consistent trades");
    flow.log_out(TIMEOUT).expect("logout");
    let ended = stop_cleanly(venue);
    let copy = disk.journal_copy(&fixture.directory);
    let replayed = replay(&copy).expect("an intact journal");
    compare_hashes(ended.state(), &replayed).expect("equal states");
    compare_sessions(&flow, &replayed.machine).expect("matching client records");
}

/// Enters an order and returns whether the venue accepted it.
fn is_taken(client: &mut Raw, user_ref: &mut u32) -> bool {
    *user_ref += 1;
    client.message(&bid(*user_ref));
    loop {
        let (_, payload) = client.receive();
        if user_ref_of(&payload) == Some(*user_ref) {
            return payload[0] == b'A';
        }
    }
}

/// Regression: a large file was copied to the venue's disk during trading. The venue accepted orders
/// until it stopped a moment later, and no participant could cancel live orders.
#[test]
fn clients_can_cancel_while_disk_is_full() {
    let plan = VenueOptions { segment_bytes: 4 << 20, ..plan() };
    let fixture = Fixture::new(plan);
    let directory = &fixture.directory;
    let Some(disk) = SmallDisk::mount(&directory.path, &directory.data(), 24) else {
        return;
    };
    crate::venue::format(&disk.wrapper, directory).expect("format");
    let venue = directory.start(&disk.wrapper).expect("listens");
    let mut client = Raw::logged_in(venue.address, directory, 1, 1);
    let mut user_ref = 0;
    for _ in 0..10 {
        assert!(is_taken(&mut client, &mut user_ref));
    }
    // Fills the disk to the last byte in less than a second.
    let other = directory.data().join("other");
    disk.shell(&format!("cat /dev/zero > {other:?}"));
    wait_until("orders are refused", || !is_taken(&mut client, &mut user_ref));
    for live in 1..=10 {
        client.message(&cancel(live));
        client.receive_for(b'C', live);
    }
    let status = disk.admin(directory, &["show", "status"]);
    assert!(status.contains("enabled, but CANCEL-ONLY"), "{status}");
    // A restriction that an operator sets meanwhile is independent and stays in force.
    disk.admin(directory, &["disable", "--venue"]);
    disk.run("rm", &other);
    wait_until("there is free space again", || !disk.admin(directory, &["show", "status"]).contains("CANCEL-ONLY"));
    assert!(!is_taken(&mut client, &mut user_ref), "the operator has disabled it");
    disk.admin(directory, &["enable", "--venue"]);
    assert!(is_taken(&mut client, &mut user_ref));
    // Every message sent while the disk was full is in the stream.
    let next = client.next_number();
    drop(client);
    let mut again = Raw::logged_in(venue.address, directory, 1, 1);
    for number in 1..next {
        assert_eq!(again.receive().0, number);
    }
    drop(again);
    let ended = stop_cleanly(venue);
    let replayed = replay(&disk.journal_copy(directory)).expect("an intact journal");
    compare_hashes(ended.state(), &replayed).expect("equal states");
}
