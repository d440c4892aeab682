//! Kills a venue repeatedly at random moments, and checks its clients and its journal each time.
//!
//! `tests/processes/crash.rs` checks one long history at its end. Here the journal is checked after
//! every kill, before the restart: it verifies, it replays, and it has every message that a client
//! received. The venue is killed under load, while clients catch up, during start-up and during
//! shutdown; sometimes it shuts down cleanly.
//!
//! `LOCKSTEP_CYCLES` sets the number of runs (default few). `LOCKSTEP_SEED` repeats a run; the seed is printed.

#[path = "../processes/common.rs"]
#[allow(dead_code)]
mod common;

mod journal;

use audit::{compare_hashes, compare_sessions, replay};
use common::{Fixture, TIMEOUT, TWO_THREADS, binary, from_environment, plan, stop_cleanly};
use flow::{Flow, FlowError};
use journal::{JournalReport, check_journal, missing};
use lockstep_runtime::counters::CounterId;
use lockstep_testkit::random::Random;
use lockstep_testkit::{audit, flow, venue};
use std::time::{Duration, Instant};
use venue::{VenueOptions, VenueProcess};

const RATE_PER_S: u64 = 8_000;
/// Number of runs on one journal, which limits how much start-up must replay. Then the journal is
/// audited and a new one begins.
const RUNS_PER_JOURNAL: u64 = 40;

/// How a run of the venue ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Termination {
    /// SIGKILL under load.
    Load,
    /// SIGKILL while sessions log in and receive the messages they missed.
    Login,
    /// SIGKILL before the venue listens.
    Start,
    /// SIGKILL during a clean stop under load.
    Stop,
    /// SIGTERM; the clean stop completes.
    CleanStop,
}

/// Returns each kind of termination once, in order, and then random ones by weight: mostly SIGKILL
/// under load.
fn termination(cycle: u64, moments: &mut Random) -> Termination {
    const ALL: [Termination; 5] =
        [Termination::Load, Termination::Start, Termination::CleanStop, Termination::Login, Termination::Stop];
    match usize::try_from(cycle).ok().and_then(|c| ALL.get(c)) {
        Some(termination) => *termination,
        None => ALL[moments.weighted(&[50, 15, 10, 10, 15])],
    }
}

/// One venue, its clients, and the results so far.
struct Loop {
    fixture: Fixture,
    flow: Flow,
    moments: Random,
    last: JournalReport,
    in_doubt: u64,
}

impl Loop {
    fn new(plan: VenueOptions, seed: u64) -> Self {
        let fixture = Fixture::formatted(plan);
        let flow = Flow::new(&fixture.directory, seed).expect("clients");
        Self { fixture, flow, moments: Random::new(seed), last: JournalReport::default(), in_doubt: 0 }
    }

    fn draw_ms(&mut self, below: u64) -> Duration {
        Duration::from_micros(self.moments.below(below * 1000))
    }

    /// Runs the venue once, ends it, and checks the journal.
    fn run_once(&mut self, termination: Termination) {
        let node = match termination {
            Termination::Start => self.killed_in_start(),
            Termination::Login => self.killed_in_login(),
            Termination::Load => self.killed_under_load(),
            Termination::Stop => self.killed_in_stop(),
            Termination::CleanStop => Some(self.clean_stop()),
        };
        self.in_doubt += self.flow.totals().unanswered;
        let report = check_journal(&self.fixture.directory).expect("an intact journal");
        assert!(report.sequence >= self.last.sequence, "the log went back: {report:?} after {:?}", self.last);
        if let Some(node) = node {
            assert_eq!(node, (report.hash.clone(), report.sequence), "{termination:?}");
        }
        if let Some(what) = missing(&self.flow, &report) {
            panic!("{termination:?}: {what}");
        }
        self.last = report;
    }

    /// Kills the venue during start-up, before it listens. No client connects in this run.
    fn killed_in_start(&mut self) -> Option<(String, u64)> {
        let directory = &self.fixture.directory;
        let venue = VenueProcess::spawn(binary(), directory, &[]).expect("a process");
        std::thread::sleep(self.draw_ms(80));
        venue.kill().expect("an exit");
        None
    }

    fn killed_in_login(&mut self) -> Option<(String, u64)> {
        let venue = self.fixture.start();
        // In this time a client may receive none, some or all of the messages it missed.
        let timeout = self.draw_ms(40);
        match self.flow.connect(venue.address, timeout) {
            Ok(()) | Err(FlowError::Timeout { .. }) => {}
            Err(error) => panic!("{error}"),
        }
        venue.kill().expect("an exit");
        self.wait_down();
        None
    }

    fn killed_under_load(&mut self) -> Option<(String, u64)> {
        let venue = self.trading();
        venue.kill().expect("an exit");
        self.wait_down();
        None
    }

    fn killed_in_stop(&mut self) -> Option<(String, u64)> {
        let venue = self.trading();
        lockstep_runtime::signals::terminate(venue.id()).expect("a signal");
        std::thread::sleep(self.draw_ms(40));
        // The venue may have exited before the kill, in which case this was a clean shutdown.
        let ended = venue.kill().expect("an exit");
        self.wait_down();
        ended.state()
    }

    /// With a snapshot thread, trading continues until a snapshot exists, so that later runs can
    /// start from it. On a busy host, all runs once ended before the first snapshot was written.
    fn clean_stop(&mut self) -> (String, u64) {
        let venue = self.trading();
        let fixture = &self.fixture;
        if fixture.directory.plan.more.contains("snapshot") {
            let traded = self.flow.trade(TIMEOUT, RATE_PER_S, &mut |_| fixture.counter(CounterId::SnapshotIndex) == 0);
            traded.expect("consistent responses");
        }
        let ended = stop_cleanly(venue);
        self.wait_down();
        ended.state().expect("a state")
    }

    /// Starts a venue and lets the clients trade on it.
    fn trading(&mut self) -> VenueProcess {
        let venue = self.fixture.start();
        let connected = self.flow.connect(venue.address, TIMEOUT);
        connected.expect("sessions survive: nothing missing, nothing twice");
        let at_most = self.draw_ms(400) + Duration::from_millis(20);
        let (begun, before) = (Instant::now(), self.flow.totals().acknowledgements);
        self.flow
            .trade(TIMEOUT, RATE_PER_S, &mut |sums| begun.elapsed() < at_most || sums.acknowledgements == before)
            .expect("consistent responses");
        venue
    }

    fn wait_down(&mut self) {
        self.flow.wait_down(TIMEOUT).expect("connections end with the process");
    }

    /// Audits the whole journal: each client rereads the whole day and compares every message, and
    /// all state hashes match.
    fn audit(mut self) {
        let venue = self.fixture.start();
        let flow = &mut self.flow;
        flow.connect(venue.address, TIMEOUT).expect("sessions");
        flow.settle(TIMEOUT).expect("responses");
        let recorded = flow.totals().acknowledgements;
        let same = flow.reread_streams(venue.address, TIMEOUT);
        let same = same.expect("identical streams");
        assert!(same >= recorded, "{same} of {recorded} were retransmitted");
        let trades = flow.check_trades().expect("consistent trades");
        flow.log_out(TIMEOUT).expect("logout");
        let ended = stop_cleanly(venue);
        let replayed = replay(&self.fixture.directory.journal()).expect("an intact journal");
        compare_hashes(ended.state(), &replayed).expect("equal states");
        let compared = compare_sessions(&self.flow, &replayed.machine);
        let compared = compared.expect("matching client records");
        assert!(recorded > 500 && trades > 20, "{recorded} {trades}");
        println!(
            "{compared:?}, {trades} trades, {} resent, {} in doubt over all runs",
            self.flow.totals().resent,
            self.in_doubt
        );
    }
}

fn seed() -> u64 {
    let now = std::time::SystemTime::now();
    let now = now.duration_since(std::time::UNIX_EPOCH).expect("a clock");
    from_environment("LOCKSTEP_SEED", now.as_nanos() as u64 & 0xffff_ffff)
}

/// Runs the loop. Returns the largest number of snapshots that one journal had.
fn run(plan: &VenueOptions) -> u64 {
    let cycles = from_environment("LOCKSTEP_CYCLES", 7);
    let seed = seed();
    println!("LOCKSTEP_SEED={seed} LOCKSTEP_CYCLES={cycles}");
    let mut choices = Random::new(seed);
    let (mut done, mut snapshots) = (0, 0);
    while done < cycles {
        let mut crash_loop = Loop::new(plan.clone(), seed + done);
        for _ in 0..RUNS_PER_JOURNAL.min(cycles - done) {
            crash_loop.run_once(termination(done, &mut choices));
            done += 1;
        }
        snapshots = snapshots.max(crash_loop.last.snapshots);
        crash_loop.audit();
    }
    snapshots
}

#[test]
fn crash_loop_with_durable_policy() {
    run(&plan());
}

#[test]
fn crash_loop_with_local_policy() {
    // Snapshots are so frequent that some kills interrupt one and some runs start from one.
    let more = format!(
        "{TWO_THREADS}\n[[thread]]\nidle = \"park\"\nagents = [\"snapshot\"]\n\
         [snapshot]\nevery_records = 700\n"
    );
    let plan = VenueOptions { policy: "local", more, ..plan() };
    let snapshots = run(&plan);
    assert!(snapshots > 0, "no run could start from a snapshot");
}

/// Shows that the checks can fail: if the journal loses messages that clients received, the journal
/// check detects it before the restart, and the clients detect it afterwards.
#[test]
fn truncated_journal_is_detected() {
    let mut crash_loop = Loop::new(plan(), 5);
    crash_loop.run_once(Termination::Load);
    let (report, directory) = (crash_loop.last.clone(), &crash_loop.fixture.directory);
    assert_eq!(missing(&crash_loop.flow, &report), None);
    journal::truncate_last_third(directory, report.sequence);
    let shorter = check_journal(directory).expect("a valid shorter journal");
    assert!(shorter.sequence < report.sequence);
    assert!(missing(&crash_loop.flow, &shorter).is_some());
    let venue = crash_loop.fixture.start();
    let found = crash_loop.flow.connect(venue.address, Duration::from_secs(2));
    assert!(found.is_err(), "a client accepted a truncated stream");
}
