//! Kills a venue again and again, at any moment, and checks its clients and its journal each time.
//!
//! `tests/processes/crash.rs` checks one long history at its end. Here the journal is checked after every kill, before
//! the restart: it verifies, it replays, and it has everything that any client was told. The venue is killed under
//! load, while clients receive missed messages, during a start and during a clean stop; sometimes it stops cleanly.
//!
//! `LOCKSTEP_CYCLES` sets the number of runs (default few). `LOCKSTEP_SEED` repeats a run; the seed is printed.

#[path = "../processes/common.rs"]
#[allow(dead_code)]
mod common;

mod journal;

use audit::{compare_hashes, compare_sessions, replay};
use common::{Fixture, PATIENCE, TWO_THREADS, binary, from_environment, plan, stop_in_order};
use flow::{Flow, FlowError};
use journal::{Asked, ask, missing};
use lockstep_runtime::counters::CounterId;
use lockstep_testkit::random::Random;
use lockstep_testkit::{audit, flow, venue};
use std::time::{Duration, Instant};
use venue::{VenueOptions, VenueProcess};

const RATE_PER_S: u64 = 8_000;
/// Number of runs on one journal. Then the whole journal is checked and a new one begins. This limits how much a start
/// must replay.
const LIVES_PER_JOURNAL: u64 = 40;

/// How a run of the venue ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Death {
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

/// Returns each kind of end once, in order, and then random ones by weight: mostly SIGKILL under load.
fn death(cycle: u64, moments: &mut Random) -> Death {
    const ALL: [Death; 5] = [
        Death::Load,
        Death::Start,
        Death::CleanStop,
        Death::Login,
        Death::Stop,
    ];
    match usize::try_from(cycle).ok().and_then(|c| ALL.get(c)) {
        Some(death) => *death,
        None => ALL[moments.weighted(&[50, 15, 10, 10, 15])],
    }
}

/// One venue, its clients, and the results so far.
struct Loop {
    fixture: Fixture,
    flow: Flow,
    moments: Random,
    last: Asked,
    in_doubt: u64,
}

impl Loop {
    fn new(plan: VenueOptions, seed: u64) -> Self {
        let fixture = Fixture::formatted(plan);
        let flow = Flow::new(&fixture.folder, seed).expect("clients");
        Self {
            fixture,
            flow,
            moments: Random::new(seed),
            last: Asked::default(),
            in_doubt: 0,
        }
    }

    fn draw_ms(&mut self, below: u64) -> Duration {
        Duration::from_micros(self.moments.below(below * 1000))
    }

    /// Runs the venue once, ends it, and checks the journal.
    fn live(&mut self, death: Death) {
        let node = match death {
            Death::Start => self.killed_in_start(),
            Death::Login => self.killed_in_login(),
            Death::Load => self.killed_under_load(),
            Death::Stop => self.killed_in_stop(),
            Death::CleanStop => Some(self.clean_stop()),
        };
        self.in_doubt += self.flow.totals().unanswered;
        let asked = ask(&self.fixture.folder).expect("the journal of a dead venue is whole");
        assert!(
            asked.sequence >= self.last.sequence,
            "the log went back: {asked:?} after {:?}",
            self.last
        );
        if let Some(node) = node {
            assert_eq!(node, (asked.hash.clone(), asked.sequence), "{death:?}");
        }
        if let Some(what) = missing(&self.flow, &asked) {
            panic!("{death:?}: {what}");
        }
        self.last = asked;
    }

    /// Kills the venue during its start, before it listens. The clients do not notice this run.
    fn killed_in_start(&mut self) -> Option<(String, u64)> {
        let folder = &self.fixture.folder;
        let venue = VenueProcess::spawn(binary(), folder, &[]).expect("a process");
        std::thread::sleep(self.draw_ms(80));
        venue.kill().expect("an end");
        None
    }

    fn killed_in_login(&mut self) -> Option<(String, u64)> {
        let venue = self.fixture.start();
        // In this time a client may receive none, some or all of the messages it missed.
        let patience = self.draw_ms(40);
        match self.flow.connect(venue.address, patience) {
            Ok(()) | Err(FlowError::Timeout { .. }) => {}
            Err(error) => panic!("{error}"),
        }
        venue.kill().expect("an end");
        self.wait_down();
        None
    }

    fn killed_under_load(&mut self) -> Option<(String, u64)> {
        let venue = self.trading();
        venue.kill().expect("an end");
        self.wait_down();
        None
    }

    fn killed_in_stop(&mut self) -> Option<(String, u64)> {
        let venue = self.trading();
        lockstep_runtime::signals::terminate(venue.id()).expect("a signal");
        std::thread::sleep(self.draw_ms(40));
        // The venue may have ended before the kill. Then this was a clean stop.
        let ended = venue.kill().expect("an end");
        self.wait_down();
        ended.state()
    }

    /// With a snapshot thread it also goes on until there is a snapshot, so that the next starts can begin after one:
    /// on a busy machine all lives were over before the first was written.
    fn clean_stop(&mut self) -> (String, u64) {
        let venue = self.trading();
        let fixture = &self.fixture;
        if fixture.folder.plan.more.contains("snapshot") {
            let traded = self.flow.trade(PATIENCE, RATE_PER_S, &mut |_| {
                fixture.counter(CounterId::SnapshotIndex) == 0
            });
            traded.expect("the venue tells nothing that cannot be");
        }
        let ended = stop_in_order(venue);
        self.wait_down();
        ended.state().expect("a state")
    }

    /// Starts a venue and lets the clients trade on it.
    fn trading(&mut self) -> VenueProcess {
        let venue = self.fixture.start();
        let connected = self.flow.connect(venue.address, PATIENCE);
        connected.expect("sessions survive: nothing missing, nothing twice");
        let at_most = self.draw_ms(400) + Duration::from_millis(20);
        let (begun, before) = (Instant::now(), self.flow.totals().acknowledgements);
        self.flow
            .trade(PATIENCE, RATE_PER_S, &mut |sums| {
                begun.elapsed() < at_most || sums.acknowledgements == before
            })
            .expect("the venue tells nothing that cannot be");
        venue
    }

    fn wait_down(&mut self) {
        self.flow
            .wait_down(PATIENCE)
            .expect("connections end with the process");
    }

    /// Checks the whole journal: each client receives the whole day again and compares every message, and the state
    /// hash is the same everywhere.
    fn prove(mut self) {
        let venue = self.fixture.start();
        let flow = &mut self.flow;
        flow.connect(venue.address, PATIENCE).expect("sessions");
        flow.settle(PATIENCE).expect("answers");
        let remembered = flow.totals().acknowledgements;
        let same = flow.reread_streams(venue.address, PATIENCE);
        let same = same.expect("the same day again");
        assert!(same >= remembered, "{same} of {remembered} were told again");
        let trades = flow.check_trades().expect("trades fit");
        flow.log_out(PATIENCE).expect("closed");
        let ended = stop_in_order(venue);
        let replayed = replay(&self.fixture.folder.journal()).expect("whole");
        compare_hashes(ended.state(), &replayed).expect("one state");
        let compared = compare_sessions(&self.flow, &replayed.machine);
        let compared = compared.expect("the clients' state");
        assert!(remembered > 500 && trades > 20, "{remembered} {trades}");
        println!(
            "{compared:?}, {trades} trades, {} resent, {} in doubt over all deaths",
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
        let mut lives = Loop::new(plan.clone(), seed + done);
        for _ in 0..LIVES_PER_JOURNAL.min(cycles - done) {
            lives.live(death(done, &mut choices));
            done += 1;
        }
        snapshots = snapshots.max(lives.last.snapshots);
        lives.prove();
    }
    snapshots
}

#[test]
fn lives_under_durable() {
    run(&plan());
}

#[test]
fn lives_under_local() {
    // Snapshots are so frequent that some kills interrupt the writing of one, and that some starts begin at a snapshot.
    let more = format!(
        "{TWO_THREADS}\n[[thread]]\nidle = \"park\"\nagents = [\"snapshot\"]\n\
         [snapshot]\nevery_records = 700\n"
    );
    let plan = VenueOptions {
        policy: "local",
        more,
        ..plan()
    };
    let snapshots = run(&plan);
    assert!(snapshots > 0, "no start could begin behind a snapshot");
}

/// Shows that this test can fail: if the journal loses messages which clients received, the check of the journal finds
/// it before the restart, and so do the clients after it.
#[test]
fn a_journal_that_lost_its_end_is_found_out() {
    let mut lives = Loop::new(plan(), 5);
    lives.live(Death::Load);
    let (asked, folder) = (lives.last.clone(), &lives.fixture.folder);
    assert_eq!(missing(&lives.flow, &asked), None);
    journal::lose_the_end(folder, asked.sequence);
    let shorter = ask(folder).expect("whole in itself");
    assert!(shorter.sequence < asked.sequence);
    assert!(missing(&lives.flow, &shorter).is_some());
    let venue = lives.fixture.start();
    let found = lives.flow.connect(venue.address, Duration::from_secs(2));
    assert!(
        found.is_err(),
        "a client went on with a stream that has lost its end"
    );
}
