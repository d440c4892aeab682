//! Transient faults: a port that is in use, and a snapshot that temporarily cannot be written.

use crate::support::admin::json;
use crate::support::fixture::{Fixture, LAYOUT, assert_exit, plan, stop_cleanly};
use crate::support::process::run;
use crate::support::raw::Witness;
use crate::support::wait::wait_until;
use crate::venue::VenueOptions;
use lockstep_admin_api::client::AdminClient;
use lockstep_admin_api::protocol::{Command, SnapshotView};
use lockstep_runtime::counters::CounterId;
use std::net::TcpListener;

/// Regression: a second venue was started on the port of the first. It opened a day and began a term in
/// its journal before it failed to listen.
#[test]
fn port_in_use_is_detected_before_any_write() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = taken.local_addr().expect("an address").to_string();
    let fixture = Fixture::formatted(VenueOptions { listen: address.clone(), ..plan() });
    let data = fixture.directory.data();
    let inspect = || {
        let output = run(&["journal", "inspect", data.to_str().expect("UTF-8"), "--json"]);
        serde_json::from_slice::<serde_json::Value>(&output.stdout).expect("JSON")
    };
    let before = inspect();
    assert!(before["hard_state"]["generation"].as_u64() > Some(0));
    assert_exit(&fixture.serve_until_exit(), 22, &[&address]);
    assert_eq!(inspect(), before);
    drop(taken);
    let venue = fixture.start();
    assert_eq!(venue.address.to_string(), address);
    stop_cleanly(venue);
}

/// Regression: the disk was full for a minute when the hourly snapshot was due. The next attempt was an hour later, so
/// a start in between had to replay two hours.
#[test]
fn failed_snapshot_is_retried_soon() {
    let (fixture, venue) =
        Fixture::serving(VenueOptions { more: format!("{LAYOUT}\n[snapshot]\nevery = \"1h\"\n"), ..plan() });
    Witness::new(venue.address, &fixture.directory).is_served();
    // A directory in place of the lock file makes the snapshot fail.
    let lock = fixture.directory.journal().join("snapshot.lock");
    let _ = std::fs::remove_file(&lock);
    std::fs::create_dir(&lock).expect("an obstacle");
    let mut operator = AdminClient::connect(&fixture.directory.admin_socket()).expect("a socket");
    let asked: SnapshotView = operator.ask(Command::TakeSnapshot, None).expect("a ticket");
    assert!(asked.ticket > 0);
    wait_until("it fails", || fixture.counter(CounterId::SnapshotFailures) > 0);
    assert_eq!(fixture.counter(CounterId::SnapshotIndex), 0);
    std::fs::remove_dir(&lock).expect("the obstacle");
    wait_until("it is tried again", || fixture.counter(CounterId::SnapshotIndex) > 0);
    let status = json(&fixture.directory, &["show", "status"]);
    assert!(status["index"].as_u64() > Some(0));
    stop_cleanly(venue);
}
