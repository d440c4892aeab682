//! The successive runs of one venue: their configurations, their load, and how they end.

use super::journal::JournalReport;
use super::slow::SlowReaders;
use crate::flow::{Flow, FlowError};
use crate::support::fixture::{Fixture, LAYOUT, TWO_THREADS, stop_cleanly};
use crate::support::process::{binary, succeed};
use crate::support::wait::TIMEOUT;
use crate::venue::VenueOptions;
use lockstep_client::{SessionEnd, Trader};
use lockstep_runtime::counters::CounterId;
use lockstep_venue_runner::process::VenueProcess;
use lockstep_venue_runner::random::Random;
use std::process::Command;
use std::time::{Duration, Instant};

/// The sessions that trade. Further sessions of the venue are slow consumers.
pub const TRADERS: u32 = 4;
pub const RATE_PER_S: u64 = 8_000;
/// With this in its configuration, a venue has several days, and each run has another policy, layout and driver.
pub const OPERATOR_OPENS: &str = "[day]\nopening = \"operator\"\n";
/// Per run with load. A slow disk can delay the first response, and a kill before it would test little.
const ACKNOWLEDGEMENTS_MIN: u64 = 200;

/// No layout spins, because tests share two cores.
const LAYOUTS: [&str; 4] = [
    LAYOUT,
    TWO_THREADS,
    "[[thread]]\nidle = \"yield\"\nagents = [\"order_entry\"]\n[[thread]]\nidle = \"park\"\n\
     agents = [\"sequencer\", \"consensus\", \"journal\", \"engine\", \"stream\"]",
    "[[thread]]\nidle = \"park\"\nagents = [\"order_entry\"]\n[[thread]]\nidle = \"park\"\nagents = [\"sequencer\"]\n\
     [[thread]]\nidle = \"park\"\nagents = [\"consensus\"]\n[[thread]]\nidle = \"park\"\nagents = [\"journal\"]\n\
     [[thread]]\nidle = \"park\"\nagents = [\"engine\"]\n[[thread]]\nidle = \"park\"\nagents = [\"stream\"]",
];

/// How a run of the venue ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Termination {
    /// SIGKILL before the venue listens.
    StartUp,
    /// SIGKILL while sessions log in and receive the messages they missed.
    Login,
    /// SIGKILL under load.
    Load,
    /// SIGKILL during a clean stop under load.
    Shutdown,
    /// SIGKILL after the operator has closed the day.
    BetweenDays,
    /// A clean stop under load.
    Stop,
    /// A clean stop after the clients have logged out.
    LogOut,
    /// A clean stop after the operator has closed the day.
    StopBetweenDays,
}

/// One venue, its clients, and the results so far.
pub struct KillLoop {
    pub fixture: Fixture,
    pub flow: Flow,
    pub slow: SlowReaders,
    /// What the journal tools reported after the last run.
    pub report: JournalReport,
    seed: u64,
    /// Seeded for each run, so that the timing of one run does not change the choices of the next.
    random: Random,
    runs: u64,
    days: u32,
    is_day_open: bool,
    /// Kept across runs, because a run starts with the index of the snapshot that it loads.
    snapshot_index: u64,
    /// Requests that were outstanding at a kill under load.
    in_doubt: u64,
    disconnects: u32,
}

impl KillLoop {
    pub fn new(plan: VenueOptions, seed: u64) -> Self {
        let fixture = Fixture::formatted(plan);
        let directory = &fixture.directory;
        Self {
            flow: directory.flow_of_first(TRADERS, seed).expect("clients"),
            slow: SlowReaders::new(directory, TRADERS + 1, directory.plan.sessions - TRADERS),
            report: JournalReport::default(),
            seed,
            random: Random::new(seed),
            runs: 0,
            days: 0,
            is_day_open: false,
            snapshot_index: 0,
            in_doubt: 0,
            disconnects: 0,
            fixture,
        }
    }

    /// Runs the venue once, ends it, and checks the journal.
    pub fn run_once(&mut self, termination: Termination) {
        self.runs += 1;
        self.random = Random::part(self.seed, self.runs);
        if self.has_days() {
            self.change_configuration();
        }
        println!("run {}: {termination:?}", self.runs);
        let delay = Duration::from_micros(self.random.below(40_000));
        let ended = match termination {
            Termination::StartUp => {
                let venue = self.fixture.directory.spawn(binary(), &[]).expect("a process");
                std::thread::sleep(2 * delay);
                venue.kill().expect("an exit")
            }
            Termination::Login => {
                let venue = self.start();
                // In this time a client may receive none, some or all of the messages it missed.
                match self.flow.connect(venue.address, delay) {
                    Ok(()) | Err(FlowError::Timeout { .. }) => {}
                    Err(error) => panic!("{error}"),
                }
                venue.kill().expect("an exit")
            }
            Termination::Load => {
                let mut venue = self.trading();
                // The clients send until their connections end, so that requests are outstanding.
                let traded = self.flow.trade(TIMEOUT, RATE_PER_S, &mut |_| venue.kill_now().is_ok());
                traded.expect("consistent responses");
                self.in_doubt += self.flow.totals().unanswered + self.slow.unanswered();
                let ended = venue.kill().expect("an exit");
                assert_eq!(ended.code(), None, "the venue exited on its own: {}", ended.log);
                ended
            }
            Termination::Shutdown => {
                let venue = self.trading();
                lockstep_runtime::process::signals::terminate(venue.id()).expect("a signal");
                std::thread::sleep(delay);
                // The venue may have exited before the kill, in which case this was a clean stop.
                venue.kill().expect("an exit")
            }
            Termination::BetweenDays => self.closed().kill().expect("an exit"),
            Termination::Stop => stop_cleanly(self.trading()),
            Termination::LogOut => {
                let venue = self.trading();
                self.log_out();
                stop_cleanly(venue)
            }
            Termination::StopBetweenDays => stop_cleanly(self.closed()),
        };
        self.wait_down();
        self.check_journal(&ended);
    }

    /// A loop without these events proves nothing.
    pub fn assert_faults_fired(&self) {
        assert!(self.in_doubt > 0, "no request was outstanding at any kill");
        assert!(!self.takes_snapshots() || self.report.snapshots > 1, "too few snapshots: {:?}", self.report);
        if self.has_days() {
            assert!(self.days >= 3 && self.disconnects >= 3, "{} days, {} disconnects", self.days, self.disconnects);
            assert!(self.slow.fell_behind_max() > 0, "the slow consumers read everything at once");
        }
    }

    /// All clients, in the order of their sessions.
    pub fn traders(&self) -> impl Iterator<Item = &Trader> {
        self.flow.traders().traders().iter().chain(self.slow.traders())
    }

    fn has_days(&self) -> bool {
        self.fixture.directory.plan.more.contains(OPERATOR_OPENS)
    }

    fn takes_snapshots(&self) -> bool {
        self.fixture.directory.plan.more.contains("[snapshot]")
    }

    /// Any four successive runs have all layouts.
    fn change_configuration(&mut self) {
        let layout = (self.seed.wrapping_add(self.runs) % LAYOUTS.len() as u64) as usize;
        let policy = if self.random.chance(500) { "durable" } else { "local" };
        let driver =
            if self.random.chance(500) && lockstep_net::probe().io_uring.is_ok() { "io_uring" } else { "epoll" };
        println!("{policy}, {driver}, layout {layout}");
        let directory = &mut self.fixture.directory;
        directory.plan.policy = policy;
        directory.plan.more = format!("{}\n{OPERATOR_OPENS}", LAYOUTS[layout]);
        directory.plan.network = format!("driver = \"{driver}\"\nsend_buffer_bytes = 16384");
        directory.write_config().expect("configuration");
    }

    fn start(&mut self) -> VenueProcess {
        let venue = self.fixture.start();
        if self.has_days() && !self.is_day_open {
            // In 2020, before the time of any system clock. The log only requires that dates increase.
            let date = format!("2020{:02}{:02}", 1 + self.days / 28, 1 + self.days % 28);
            self.admin(&["open-day", "--date", &date]);
            self.days += 1;
            self.is_day_open = true;
        }
        venue
    }

    fn admin(&self, arguments: &[&str]) {
        succeed(
            Command::new(binary()).args(["admin", "--config"]).arg(self.fixture.directory.config()).args(arguments),
        );
    }

    /// Starts the venue, and lets the clients trade for a random time. If the venue takes snapshots, they continue
    /// until it has written one: on a busy host, all runs once ended before the first.
    pub fn trading(&mut self) -> VenueProcess {
        let mut venue = self.start();
        self.flow.connect(venue.address, TIMEOUT).expect("sessions resume: nothing missing, nothing twice");
        self.slow.connect(venue.address, TIMEOUT);
        let duration = Duration::from_millis(20 + self.random.below(400));
        let begun = Instant::now();
        let before = self.flow.totals().acknowledgements;
        for slice in 0.. {
            self.slow.send(&mut self.random);
            let length = Duration::from_millis(20 + self.random.below(80));
            self.flow.trade(length, RATE_PER_S, &mut |_| true).expect("consistent responses");
            if self.has_days() {
                self.disturb(&venue, slice == 0);
            }
            let snapshot_index = self.fixture.counter(CounterId::SnapshotIndex);
            if begun.elapsed() >= duration
                && self.flow.totals().acknowledgements >= before + ACKNOWLEDGEMENTS_MIN
                && (!self.takes_snapshots() || snapshot_index > self.snapshot_index)
            {
                self.snapshot_index = snapshot_index;
                break;
            }
            let is_running = venue.is_running().expect("a process");
            assert!(is_running && begun.elapsed() < TIMEOUT, "no progress: {}", venue.log_tail());
        }
        venue
    }

    /// Drops connections and lets the slow consumers read, at random. The clients reconnect while the rest trade.
    fn disturb(&mut self, venue: &VenueProcess, must_disconnect: bool) {
        if self.random.chance(300) || must_disconnect {
            self.flow.cut(self.random.below(u64::from(TRADERS)) as usize, TIMEOUT).expect("the connection closes");
            self.disconnects += 1;
        }
        if self.random.chance(200) {
            let readers = self.slow.traders().len() as u64;
            self.slow.cut(self.random.below(readers) as usize, TIMEOUT);
            self.disconnects += 1;
        }
        if self.random.chance(500) {
            self.slow.read(Duration::from_millis(self.random.below(50)));
        }
        self.flow.reconnect(venue.address).expect("a socket");
        self.slow.reconnect(venue.address);
    }

    /// Starts the venue, trades and closes the day. That must end every session and leave no order open.
    fn closed(&mut self) -> VenueProcess {
        let venue = self.trading();
        self.check_streams(&venue);
        self.admin(&["--yes", "close-day"]);
        self.is_day_open = false;
        self.wait_down();
        for trader in self.traders() {
            assert_eq!(trader.last_end(), Some(SessionEnd::EndOfSession), "day {}", self.days);
        }
        self.flow.check_trades().expect("consistent trades");
        assert_eq!(self.flow.begin_day() + self.slow.begin_day(), 0, "day {} ended with orders open", self.days);
        venue
    }

    pub fn log_out(&mut self) {
        self.flow.log_out(TIMEOUT).expect("logout");
        self.slow.log_out(TIMEOUT);
    }

    fn wait_down(&mut self) {
        self.flow.wait_down(TIMEOUT).expect("connections end");
        self.slow.wait_down(TIMEOUT);
    }
}
