//! Kills the venue with `kill -9` under load, many times.
//!
//! No acknowledged message may be lost or repeated, message numbers may have no gaps, and the venue's state must be the
//! one which the clients calculated. At the end, each client receives the whole day again and compares every message
//! with the first time. One test shows that a lost acknowledgement is really found.

use crate::audit::{AuditError, compare_hashes, compare_sessions, replay, replay_in_child};
use crate::common::{
    Fixture, LAYOUT, PATIENCE, TWO_THREADS, binary, from_environment, plan, run, stop_in_order,
};
use crate::flow::{Flow, FlowError};
use crate::venue::VenueOptions;
use lockstep_runtime::counters::CounterId;
use lockstep_testkit::random::Random;
use std::time::{Duration, Instant};

const RATE_PER_S: u64 = 10_000;
/// Minimum number of acknowledgements between a start and its kill.
const ACKNOWLEDGEMENTS_MIN: u64 = 200;

/// Kills a venue `cycles` times at random moments. Returns the number of requests which were unanswered at the kills,
/// in total.
///
/// If the venue takes snapshots, each run lasts at least until it has written one. Without this rule, a slow disk once
/// had only one snapshot after three runs.
fn kill_again_and_again(plan: VenueOptions, cycles: u64, seed: u64) -> (Flow, Fixture, u64) {
    let takes_snapshots = plan.more.contains("[snapshot]");
    let fixture = Fixture::formatted(plan);
    let mut flow = Flow::new(&fixture.folder, seed).expect("clients");
    let mut moments = Random::new(seed);
    let mut in_doubt = 0;
    // Kept over all runs, because a run begins with the index of the snapshot which it loads.
    let mut newest = 0;
    for cycle in 0..cycles {
        let mut venue = Some(fixture.start());
        let address = venue.as_ref().expect("started").address;
        flow.connect(address, PATIENCE).expect("sessions survive");
        let kill_at = Duration::from_millis(200 + moments.below(500));
        let begun = Instant::now();
        let before = flow.totals().acknowledgements;
        flow.trade(PATIENCE, RATE_PER_S, &mut |sums| {
            // With a slow disk there may be no answer for a while. A kill before the first answer would test little.
            if begun.elapsed() >= kill_at
                && sums.acknowledgements >= before + ACKNOWLEDGEMENTS_MIN
                && venue.is_some()
                && (!takes_snapshots || fixture.counter(CounterId::SnapshotIndex) > newest)
                && let Some(venue) = venue.take()
            {
                venue.kill().expect("an end");
            }
            true
        })
        .expect("the venue tells nothing that cannot be");
        flow.wait_down(PATIENCE)
            .expect("connections end with the process");
        let sums = flow.totals();
        assert!(
            sums.acknowledgements >= before + ACKNOWLEDGEMENTS_MIN,
            "cycle {cycle}: the venue ended by itself"
        );
        in_doubt += sums.unanswered;
        newest = fixture.counter(CounterId::SnapshotIndex);
    }
    (flow, fixture, in_doubt)
}

/// The last run: answers all open requests, receives the whole day again, stops, replays the journal and compares the
/// states.
fn prove(flow: &mut Flow, fixture: &Fixture) {
    let venue = fixture.start();
    flow.connect(venue.address, PATIENCE)
        .expect("sessions survive");
    flow.trade(Duration::from_millis(200), RATE_PER_S, &mut |_| true)
        .expect("flow");
    flow.settle(PATIENCE).expect("answers");
    let remembered = flow.totals().acknowledgements;
    let same = flow
        .reread_streams(venue.address, PATIENCE)
        .expect("the same day again");
    assert!(
        same >= remembered,
        "{same} of {remembered} messages were told again"
    );
    assert!(flow.check_trades().expect("trades fit") > 100);
    flow.log_out(PATIENCE).expect("closed");
    let ended = stop_in_order(venue);
    let replayed = replay(&fixture.folder.journal()).expect("whole");
    compare_hashes(ended.state(), &replayed).expect("one state");
    let apart = replay_in_child(binary(), &fixture.folder.data()).expect("journal replay");
    compare_hashes(Some(apart), &replayed).expect("one state");
    let data = fixture.folder.data();
    let verified = run(&["journal", "verify", data.to_str().expect("UTF-8")]);
    assert_eq!(verified.status.code(), Some(0), "{verified:?}");
    let compared = compare_sessions(flow, &replayed.machine).expect("the clients' state");
    assert!(
        compared.messages >= remembered && compared.open_orders > 0,
        "{compared:?}"
    );
    println!(
        "{compared:?}, {} trades, {} resent",
        flow.totals().trades,
        flow.totals().resent
    );
}

fn cycles() -> u64 {
    from_environment("LOCKSTEP_CYCLES", 3)
}

#[test]
fn kill_9_under_durable_loses_and_doubles_nothing() {
    let (mut flow, fixture, in_doubt) = kill_again_and_again(plan(), cycles(), 11);
    assert!(
        in_doubt > 0,
        "no kill met an unanswered request: not in the middle of the load"
    );
    prove(&mut flow, &fixture);
}

#[test]
fn kill_9_under_local_loses_and_doubles_nothing() {
    let plan = VenueOptions {
        policy: "local",
        more: TWO_THREADS.to_owned(),
        ..plan()
    };
    let (mut flow, fixture, in_doubt) = kill_again_and_again(plan, cycles(), 12);
    assert!(
        in_doubt > 0,
        "no kill met an unanswered request: not in the middle of the load"
    );
    prove(&mut flow, &fixture);
}

#[test]
fn a_journal_that_lost_an_acknowledged_order_fails_the_proof() {
    // Shows that this test can fail. After a clean stop, older segments are restored. This simulates a venue which
    // acknowledges a request before it writes it.
    let fixture = Fixture::formatted(plan());
    let mut flow = Flow::new(&fixture.folder, 13).expect("clients");
    let venue = fixture.start();
    flow.connect(venue.address, PATIENCE).expect("sessions");
    stop_flow(&mut flow);
    stop_in_order(venue);
    let saved = fixture.folder.path.join("saved");
    copy_folder(&fixture.folder.journal(), &saved);
    let venue = fixture.start();
    flow.connect(venue.address, PATIENCE).expect("sessions");
    stop_flow(&mut flow);
    let ended = stop_in_order(venue);
    let whole = replay(&fixture.folder.journal()).expect("whole");
    compare_hashes(ended.state(), &whole).expect("one state");
    compare_sessions(&flow, &whole.machine).expect("the clients' state");
    std::fs::remove_dir_all(fixture.folder.journal()).expect("remove");
    copy_folder(&saved, &fixture.folder.journal());
    let older = replay(&fixture.folder.journal()).expect("whole in itself");
    let hashes = compare_hashes(ended.state(), &older);
    assert!(matches!(hashes, Err(AuditError::Hash { .. })), "{hashes:?}");
    let sessions = compare_sessions(&flow, &older.machine);
    assert!(
        matches!(sessions, Err(AuditError::Session { .. })),
        "{sessions:?}"
    );
    // A client which logs in notices it, too, because its session has ended.
    let venue = fixture.start();
    let found = flow.connect(venue.address, Duration::from_secs(2));
    assert!(matches!(found, Err(FlowError::Timeout { .. })), "{found:?}");
}

/// Trades for a while, waits for all answers and logs out.
fn stop_flow(flow: &mut Flow) {
    flow.trade(Duration::from_millis(300), RATE_PER_S, &mut |_| true)
        .expect("flow");
    flow.settle(PATIENCE).expect("answers");
    flow.log_out(PATIENCE).expect("closed");
}

fn copy_folder(from: &std::path::Path, to: &std::path::Path) {
    std::fs::create_dir(to).expect("folder");
    for entry in std::fs::read_dir(from).expect("folder") {
        let entry = entry.expect("entry");
        std::fs::copy(entry.path(), to.join(entry.file_name())).expect("copy");
    }
}

/// The venue writes some twenty snapshots a second, so most kills interrupt the writing of one. The checks are the
/// same.
#[test]
fn kill_9_between_snapshots_loses_and_doubles_nothing() {
    let snapshots = "[snapshot]\nevery_records = 500\n[seal]\nenabled = true";
    let plan = VenueOptions {
        more: format!("{LAYOUT}\n{snapshots}"),
        ..plan()
    };
    let (mut flow, fixture, _) = kill_again_and_again(plan, cycles(), 14);
    let names = std::fs::read_dir(fixture.folder.journal()).expect("journal folder");
    let names = names.map(|entry| entry.expect("entry").file_name());
    let whole = |name: &std::ffi::OsString| name.to_string_lossy().ends_with(".snapshot");
    assert!(names.filter(whole).count() > 1, "no snapshot was taken");
    prove(&mut flow, &fixture);
}
