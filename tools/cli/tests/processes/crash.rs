//! Kills the venue with `kill -9` under load, many times.
//!
//! No acknowledged message may be lost or duplicated, message numbers may have no gaps, and the
//! venue's state must match the clients' records. At the end, each client rereads the whole day and
//! compares every message with the original. One test shows that the audit detects a lost
//! acknowledgement.

use crate::audit::{AuditError, compare_hashes, compare_sessions, replay, replay_in_child};
use crate::common::{Fixture, LAYOUT, TIMEOUT, TWO_THREADS, binary, from_environment, plan, run, stop_cleanly};
use crate::flow::{Flow, FlowError};
use crate::venue::VenueOptions;
use lockstep_runtime::counters::CounterId;
use lockstep_testkit::random::Random;
use std::time::{Duration, Instant};

const RATE_PER_S: u64 = 10_000;
/// Minimum number of acknowledgements between a start and its kill.
const ACKNOWLEDGEMENTS_MIN: u64 = 200;

/// Kills a venue `cycles` times at random moments. Returns the total number of requests that were
/// outstanding at the kills.
///
/// If the venue takes snapshots, each run lasts at least until it has written one. Without this rule, a slow disk once
/// had only one snapshot after three runs.
fn kill_repeatedly(plan: VenueOptions, cycles: u64, seed: u64) -> (Flow, Fixture, u64) {
    let takes_snapshots = plan.more.contains("[snapshot]");
    let fixture = Fixture::formatted(plan);
    let mut flow = Flow::new(&fixture.directory, seed).expect("clients");
    let mut moments = Random::new(seed);
    let mut in_doubt = 0;
    // Kept across runs, because a run starts with the index of the snapshot that it loads.
    let mut newest = 0;
    for cycle in 0..cycles {
        let mut venue = Some(fixture.start());
        let address = venue.as_ref().expect("started").address;
        flow.connect(address, TIMEOUT).expect("sessions resume");
        let kill_at = Duration::from_millis(200 + moments.below(500));
        let begun = Instant::now();
        let before = flow.totals().acknowledgements;
        flow.trade(TIMEOUT, RATE_PER_S, &mut |sums| {
            // A slow disk can delay the first response, and a kill before it would test little.
            if begun.elapsed() >= kill_at
                && sums.acknowledgements >= before + ACKNOWLEDGEMENTS_MIN
                && venue.is_some()
                && (!takes_snapshots || fixture.counter(CounterId::SnapshotIndex) > newest)
                && let Some(venue) = venue.take()
            {
                venue.kill().expect("an exit");
            }
            true
        })
        .expect("consistent responses");
        flow.wait_down(TIMEOUT).expect("connections end with the process");
        let sums = flow.totals();
        assert!(sums.acknowledgements >= before + ACKNOWLEDGEMENTS_MIN, "cycle {cycle}: the venue exited on its own");
        in_doubt += sums.unanswered;
        newest = fixture.counter(CounterId::SnapshotIndex);
    }
    (flow, fixture, in_doubt)
}

/// The last run: completes all outstanding requests, rereads the whole day, stops, replays the
/// journal and compares the states.
fn audit(flow: &mut Flow, fixture: &Fixture) {
    let venue = fixture.start();
    flow.connect(venue.address, TIMEOUT).expect("sessions resume");
    flow.trade(Duration::from_millis(200), RATE_PER_S, &mut |_| true).expect("flow");
    flow.settle(TIMEOUT).expect("responses");
    let recorded = flow.totals().acknowledgements;
    let same = flow.reread_streams(venue.address, TIMEOUT).expect("identical streams");
    assert!(same >= recorded, "{same} of {recorded} messages were retransmitted");
    assert!(flow.check_trades().expect("consistent trades") > 100);
    flow.log_out(TIMEOUT).expect("logout");
    let ended = stop_cleanly(venue);
    let replayed = replay(&fixture.directory.journal()).expect("an intact journal");
    compare_hashes(ended.state(), &replayed).expect("equal states");
    let apart = replay_in_child(binary(), &fixture.directory.data()).expect("journal replay");
    compare_hashes(Some(apart), &replayed).expect("equal states");
    let data = fixture.directory.data();
    let verified = run(&["journal", "verify", data.to_str().expect("UTF-8")]);
    assert_eq!(verified.status.code(), Some(0), "{verified:?}");
    let compared = compare_sessions(flow, &replayed.machine).expect("matching client records");
    assert!(compared.messages >= recorded && compared.open_orders > 0, "{compared:?}");
    println!("{compared:?}, {} trades, {} resent", flow.totals().trades, flow.totals().resent);
}

fn cycles() -> u64 {
    from_environment("LOCKSTEP_CYCLES", 3)
}

#[test]
fn sigkill_with_durable_policy_is_exactly_once() {
    let (mut flow, fixture, in_doubt) = kill_repeatedly(plan(), cycles(), 11);
    assert!(in_doubt > 0, "no request was outstanding at any kill");
    audit(&mut flow, &fixture);
}

#[test]
fn sigkill_with_local_policy_is_exactly_once() {
    let plan = VenueOptions { policy: "local", more: TWO_THREADS.to_owned(), ..plan() };
    let (mut flow, fixture, in_doubt) = kill_repeatedly(plan, cycles(), 12);
    assert!(in_doubt > 0, "no request was outstanding at any kill");
    audit(&mut flow, &fixture);
}

#[test]
fn audit_detects_lost_acknowledged_order() {
    // Shows that the audit can fail. Restoring older segments after a clean shutdown simulates a
    // venue that acknowledges a request before writing it.
    let fixture = Fixture::formatted(plan());
    let mut flow = Flow::new(&fixture.directory, 13).expect("clients");
    let venue = fixture.start();
    flow.connect(venue.address, TIMEOUT).expect("sessions");
    stop_flow(&mut flow);
    stop_cleanly(venue);
    let saved = fixture.directory.path.join("saved");
    copy_directory(&fixture.directory.journal(), &saved);
    let venue = fixture.start();
    flow.connect(venue.address, TIMEOUT).expect("sessions");
    stop_flow(&mut flow);
    let ended = stop_cleanly(venue);
    let whole = replay(&fixture.directory.journal()).expect("an intact journal");
    compare_hashes(ended.state(), &whole).expect("equal states");
    compare_sessions(&flow, &whole.machine).expect("matching client records");
    std::fs::remove_dir_all(fixture.directory.journal()).expect("remove");
    copy_directory(&saved, &fixture.directory.journal());
    let older = replay(&fixture.directory.journal()).expect("a valid older journal");
    let hashes = compare_hashes(ended.state(), &older);
    assert!(matches!(hashes, Err(AuditError::Hash { .. })), "{hashes:?}");
    let sessions = compare_sessions(&flow, &older.machine);
    assert!(matches!(sessions, Err(AuditError::Session { .. })), "{sessions:?}");
    // A client that logs in detects it too, because its session has ended.
    let venue = fixture.start();
    let found = flow.connect(venue.address, Duration::from_secs(2));
    assert!(matches!(found, Err(FlowError::Timeout { .. })), "{found:?}");
}

/// Trades for a while, waits for all responses and logs out.
fn stop_flow(flow: &mut Flow) {
    flow.trade(Duration::from_millis(300), RATE_PER_S, &mut |_| true).expect("flow");
    flow.settle(TIMEOUT).expect("responses");
    flow.log_out(TIMEOUT).expect("logout");
}

fn copy_directory(from: &std::path::Path, to: &std::path::Path) {
    std::fs::create_dir(to).expect("directory");
    for entry in std::fs::read_dir(from).expect("directory") {
        let entry = entry.expect("entry");
        std::fs::copy(entry.path(), to.join(entry.file_name())).expect("copy");
    }
}

/// The venue writes about twenty snapshots per second, so most kills interrupt one.
#[test]
fn sigkill_during_snapshots_is_exactly_once() {
    let snapshots = "[snapshot]\nevery_records = 500\n[seal]\nenabled = true";
    let plan = VenueOptions { more: format!("{LAYOUT}\n{snapshots}"), ..plan() };
    let (mut flow, fixture, _) = kill_repeatedly(plan, cycles(), 14);
    let names = std::fs::read_dir(fixture.directory.journal()).expect("journal directory");
    let names = names.map(|entry| entry.expect("entry").file_name());
    let whole = |name: &std::ffi::OsString| name.to_string_lossy().ends_with(".snapshot");
    assert!(names.filter(whole).count() > 1, "no snapshot was taken");
    audit(&mut flow, &fixture);
}
