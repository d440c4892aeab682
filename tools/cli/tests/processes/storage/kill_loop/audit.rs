//! Compares the clients' records with the journal after each run, with the streams at the end of each day, and with the
//! state at the end of the loop.

use super::journal::{check_journal, missing, truncate_before};
use super::runs::{KillLoop, RATE_PER_S, TRADERS, Termination};
use crate::audit::{AuditError, compare_hashes, compare_sessions, compare_traders, replay};
use crate::flow::{FlowError, Totals};
use crate::support::fixture::{plan, stop_cleanly};
use crate::support::wait::TIMEOUT;
use lockstep_venue_runner::process::{Ended, VenueProcess};
use std::assert_matches;
use std::time::Duration;

/// An audit of less than this proves little.
const ORDERS_PER_DAY_MIN: u64 = 500;
const TRADES_MIN: u64 = 100;

impl KillLoop {
    /// The journal verifies and replays, has every message that a client received, and gives the state of a clean stop.
    pub fn check_journal(&mut self, ended: &Ended) {
        let report = check_journal(&self.fixture.directory).expect("an intact journal");
        assert!(report.sequence >= self.report.sequence, "the log went back: {report:?} after {:?}", self.report);
        if let Some(state) = ended.state() {
            assert_eq!(state, (report.hash.clone(), report.sequence), "the venue and `journal replay` differ");
        }
        assert_eq!(missing(self.traders(), &report), None);
        self.report = report;
    }

    /// Completes all requests. Then each client rereads the day from message 1: no message may differ, be missing or be
    /// repeated. Each match must have one buyer and one seller.
    pub fn check_streams(&mut self, venue: &VenueProcess) {
        let is_enough = |totals: &Totals| totals.orders >= ORDERS_PER_DAY_MIN && totals.trades > TRADES_MIN;
        // A trader whose connection was dropped a moment ago must reconnect first.
        self.flow.wait_ready(TIMEOUT).expect("sessions come back");
        self.flow.trade(TIMEOUT, RATE_PER_S, &mut |totals| !is_enough(totals)).expect("consistent responses");
        self.flow.drain(TIMEOUT).expect("responses");
        self.slow.drain(TIMEOUT);
        let totals = self.flow.totals();
        assert!(is_enough(&totals), "{totals:?}");
        let same = self.flow.reread_streams(venue.address, TIMEOUT).expect("identical streams");
        assert!(same >= totals.acknowledgements, "{same} messages were retransmitted: {totals:?}");
        let (recorded, same) = self.slow.reread_streams(venue.address, TIMEOUT);
        assert!(same >= recorded, "{same} of {recorded} messages were retransmitted to slow consumers");
        self.flow.check_trades().expect("consistent trades");
    }

    /// The last run. The venue, `journal replay`, a replay in this process and the clients' records must agree.
    pub fn audit(&mut self) -> Ended {
        let venue = self.trading();
        self.check_streams(&venue);
        self.log_out();
        let ended = stop_cleanly(venue);
        self.check_journal(&ended);
        let replayed = replay(&self.fixture.directory.journal()).expect("an intact journal");
        compare_hashes(ended.state(), &replayed).expect("equal states");
        let fast = compare_sessions(&self.flow, &replayed.machine).expect("matching client records");
        let slow = compare_traders(TRADERS + 1, self.slow.traders(), &replayed.machine);
        let slow = slow.expect("matching records of slow consumers");
        let totals = self.flow.totals();
        assert!(fast.messages >= totals.acknowledgements && fast.open_orders > 0, "{fast:?}");
        println!("{totals:?}, {fast:?}, slow consumers: {slow:?}");
        ended
    }
}

/// Restoring older segments after a clean stop simulates a venue that acknowledges a request before writing it.
#[test]
fn audit_detects_lost_acknowledged_order() {
    let mut kill_loop = KillLoop::new(plan(), 13);
    let directory = kill_loop.fixture.directory.clone();
    kill_loop.run_once(Termination::LogOut);
    let saved = directory.path.join("saved");
    std::fs::create_dir(&saved).expect("directory");
    for entry in std::fs::read_dir(directory.journal()).expect("directory") {
        let entry = entry.expect("entry");
        std::fs::copy(entry.path(), saved.join(entry.file_name())).expect("copy");
    }
    let ended = kill_loop.audit();
    std::fs::remove_dir_all(directory.journal()).expect("remove");
    std::fs::rename(saved, directory.journal()).expect("rename");
    let older = replay(&directory.journal()).expect("a valid older journal");
    let hashes = compare_hashes(ended.state(), &older);
    assert_matches!(hashes, Err(AuditError::Hash { .. }));
    let sessions = compare_sessions(&kill_loop.flow, &older.machine);
    assert_matches!(sessions, Err(AuditError::Session { .. }));
    // A client that logs in detects it too, because its session has ended.
    let venue = kill_loop.fixture.start();
    let found = kill_loop.flow.connect(venue.address, Duration::from_secs(2));
    assert_matches!(found, Err(FlowError::Timeout { .. }));
}

/// If the journal loses messages that clients received, its check detects that before the restart, and the clients
/// detect it afterwards.
#[test]
fn truncated_journal_is_detected() {
    let mut kill_loop = KillLoop::new(plan(), 5);
    kill_loop.run_once(Termination::Load);
    let directory = &kill_loop.fixture.directory;
    // Each accepted order has its own record, so this cuts at least one. A fixed part of the log may hold only
    // unacknowledged requests if the disk is slow.
    truncate_before(directory, kill_loop.flow.totals().orders);
    let shorter = check_journal(directory).expect("a valid shorter journal");
    assert!(shorter.sequence < kill_loop.report.sequence);
    assert!(missing(kill_loop.traders(), &shorter).is_some());
    let venue = kill_loop.fixture.start();
    let found = kill_loop.flow.connect(venue.address, Duration::from_secs(2));
    assert!(found.is_err(), "a client accepted a truncated stream");
}
