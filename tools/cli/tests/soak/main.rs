//! Soak test: three trading days of one venue whose process is killed many times, with dropped
//! connections and slow consumers.
//!
//! Policy, thread layout and network driver change from run to run. At the end of each day and at the end of the test,
//! the venue's data must be exactly what the clients recorded.
//!
//! ```text
//! LOCKSTEP_SOAK_SECONDS  seconds of load over all days (20)
//! LOCKSTEP_SOAK_SEED     seed of all random choices (random, printed)
//! ```
//!
//! The test checks the following and prints how often each was checked:
//!
//! - Every acknowledged order is accounted for exactly once. Each client receives each day again from message 1, and
//!   every message is the same as the first time. No number is missing or repeated.
//! - The end of a day leaves no order open, sends End of Session, and cancels no order twice.
//! - Every trade was reported to one buyer and one seller with the same data, and no match number is used twice.
//! - The final state of the venue is the same as that of an independent replay, of `journal replay`, and of the
//!   clients' records.

mod run;
mod slow;

use audit::{compare_hashes, compare_traders, replay, replay_in_child};
use flow::Flow;
use lockstep_client::{SessionEnd, Trader};
use lockstep_testkit::child::WithDeadline;
use lockstep_testkit::random::Random;
use lockstep_testkit::{audit, flow, venue};
use run::{Run, Venues};
use slow::SlowReaders;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

const DAYS: u32 = 3;
const TRADERS: u32 = 4;
const SLOW: u32 = 2;
const TIMEOUT: Duration = Duration::from_secs(60);
const RATE_PER_S: u64 = 5_000;
/// A run with fewer events of any kind than these proves nothing.
const KILLS_MIN: u32 = 3;
const CUTS_MIN: u32 = 3;
const ORDERS_A_DAY_MIN: u64 = 500;

pub fn binary() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_lockstep"))
}

fn from_environment(name: &str, default: impl FnOnce() -> u64) -> u64 {
    match std::env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")),
        Err(_) => default(),
    }
}

fn seed_of_now() -> u64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    since.map_or(1, |since| since.as_nanos() as u64 % 1_000_000)
}

/// Event counts over all days.
#[derive(Debug, Default)]
struct Counts {
    runs: u32,
    kills: u32,
    stops: u32,
    cuts: u32,
    /// Requests that were outstanding when the venue was killed.
    in_doubt: u64,
    messages: u64,
    verified: u64,
    orders: u64,
}

struct Soak {
    venues: Venues,
    flow: Flow,
    slow: SlowReaders,
    random: Random,
    counts: Counts,
}

#[test]
fn soak_with_kills_disconnects_and_slow_consumers() {
    let seconds = from_environment("LOCKSTEP_SOAK_SECONDS", || 20);
    let seed = from_environment("LOCKSTEP_SOAK_SEED", seed_of_now);
    println!("soak of {seconds} s, LOCKSTEP_SOAK_SEED={seed}");
    let venues = Venues::new(TRADERS + SLOW);
    let mut soak = Soak {
        flow: Flow::of_first(&venues.directory, TRADERS, seed).expect("clients"),
        slow: SlowReaders::new(&venues.directory, TRADERS + 1, SLOW),
        random: Random::part(seed, 1),
        counts: Counts::default(),
        venues,
    };
    for day in 1..=DAYS {
        soak.day(day, Duration::from_secs(seconds) / DAYS);
    }
    soak.audit();
}

impl Soak {
    /// Plays one trading day: the venue runs several times until the time is over. The last run closes the day, except
    /// on the last day, which stays open.
    fn day(&mut self, day: u32, load: Duration) {
        let begun = Instant::now();
        let mut run = self.venues.start(&mut self.random);
        self.counts.runs += 1;
        run.open_day(day);
        self.connect(&run);
        loop {
            let left = load.saturating_sub(begun.elapsed());
            let share = Duration::from_millis(700 + self.random.below(1_300));
            self.trade(&run, share.min(left));
            // The first days have a minimum number of kills, which does not depend on chance.
            if left <= share && (self.counts.kills >= KILLS_MIN.min(day) || left.is_zero()) {
                break;
            }
            self.end(run);
            run = self.venues.start(&mut self.random);
            self.counts.runs += 1;
            self.connect(&run);
        }
        self.settle();
        self.reread_streams(&run);
        if day < DAYS {
            self.close_day(run, day);
        } else {
            self.log_out();
            self.venues.stop(run);
            self.counts.stops += 1;
        }
    }

    fn connect(&mut self, run: &Run) {
        let address = run.address();
        self.flow.connect(address, TIMEOUT).expect("sessions resume");
        self.slow.connect(address, TIMEOUT);
    }

    /// Generates load, drops connections, and runs the slow consumers.
    fn trade(&mut self, run: &Run, duration: Duration) {
        let begun = Instant::now();
        while begun.elapsed() < duration {
            let slice = Duration::from_millis(20 + self.random.below(200));
            self.slow.send(&mut self.random);
            self.flow.trade(slice, RATE_PER_S, &mut |_| true).expect("consistent responses");
            if self.random.chance(300) {
                let trader = self.random.below(u64::from(TRADERS)) as usize;
                self.flow.cut(trader, TIMEOUT).expect("the connection closes");
                self.counts.cuts += 1;
            }
            if self.random.chance(200) {
                let reader = self.random.below(u64::from(SLOW)) as usize;
                self.slow.cut(reader, TIMEOUT);
                self.counts.cuts += 1;
            }
            if self.random.chance(500) {
                self.slow.read(Duration::from_millis(self.random.below(50)));
            }
            self.connect_without_waiting(run);
        }
    }

    /// Reconnects the disconnected clients while the rest continue to trade.
    fn connect_without_waiting(&mut self, run: &Run) {
        let address = run.address();
        self.flow.reconnect(address).expect("a socket");
        self.slow.reconnect(address);
    }

    /// Ends a run, mostly by SIGKILL under load.
    fn end(&mut self, run: Run) {
        if self.random.chance(750) {
            run.kill();
            // On a fast host, all responses may have been read before the kill: in one run, the
            // fast traders had no outstanding request at any of nine kills. The slow readers always
            // have some.
            self.counts.kills += 1;
            self.counts.in_doubt += self.slow.unanswered();
            self.flow.wait_down(TIMEOUT).expect("connections end with the process");
            self.slow.wait_down(TIMEOUT);
            self.counts.in_doubt += self.flow.totals().unanswered;
        } else {
            self.log_out();
            self.venues.stop(run);
            self.counts.stops += 1;
        }
    }

    fn log_out(&mut self) {
        self.flow.log_out(TIMEOUT).expect("logout");
        self.slow.log_out(TIMEOUT);
    }

    fn settle(&mut self) {
        // A trader whose connection was broken a moment ago must reconnect first.
        self.flow.wait_ready(TIMEOUT).expect("sessions come back");
        self.flow.settle(TIMEOUT).expect("responses");
        self.slow.settle(TIMEOUT);
    }

    /// Each client receives the whole day again, from message 1.
    fn reread_streams(&mut self, run: &Run) {
        let recorded = self.flow.totals().acknowledgements;
        let same = self.flow.reread_streams(run.address(), TIMEOUT).expect("identical streams");
        assert!(same >= recorded, "{same} of {recorded} messages were retransmitted");
        let (slow_remembered, slow_same) = self.slow.reread_streams(run.address(), TIMEOUT);
        assert!(slow_same >= slow_remembered);
        self.counts.messages += recorded + slow_remembered;
        self.counts.verified += same + slow_same;
        let orders = |trader: &Trader| trader.orders().tally().accepted;
        let sums: u64 = self.flow.traders().traders().iter().map(orders).sum();
        assert!(sums >= ORDERS_A_DAY_MIN, "only {sums} orders on this day");
        self.counts.orders += sums + self.slow.traders().iter().map(orders).sum::<u64>();
        self.flow.check_trades().expect("consistent trades");
    }

    fn close_day(&mut self, run: Run, day: u32) {
        run.close_day();
        self.flow.wait_down(TIMEOUT).expect("the day ends");
        self.slow.wait_down(TIMEOUT);
        let ends = |trader: &Trader| trader.last_end();
        for trader in self.flow.traders().traders().iter().chain(self.slow.traders()) {
            assert_eq!(ends(trader), Some(SessionEnd::EndOfSession), "day {day}");
        }
        self.flow.check_trades().expect("consistent trades");
        let left = self.flow.begin_day() + self.slow.begin_day();
        assert_eq!(left, 0, "day {day} ended with orders open");
        // Between two days, the venue is killed or stopped cleanly.
        if self.random.chance(500) {
            run.kill();
            self.counts.kills += 1;
        } else {
            self.venues.stop(run);
            self.counts.stops += 1;
        }
    }

    /// Compares the clients' records with the state of the node, with a replay in this process, and with
    /// `journal replay`.
    fn audit(&mut self) {
        let directory = &self.venues.directory;
        let replayed = replay(&directory.journal()).expect("an intact journal");
        let ended = self.venues.last_state().expect("the last run stopped cleanly");
        compare_hashes(Some(ended), &replayed).expect("equal states");
        let apart = replay_in_child(binary(), &directory.data()).expect("journal replay");
        compare_hashes(Some(apart), &replayed).expect("equal states");
        let verified = Command::new(binary())
            .args(["journal", "verify"])
            .arg(directory.data())
            .output_in_time()
            .expect("the binary runs");
        assert_eq!(verified.status.code(), Some(0), "{verified:?}");
        let machine = &replayed.machine;
        let fast = compare_traders(1, self.flow.traders().traders(), machine);
        let slow = compare_traders(TRADERS + 1, self.slow.traders(), machine);
        let (fast, slow) = (fast.expect("matching client records"), slow.expect("matching client records"));
        assert!(fast.open_orders > 0, "{fast:?}");
        let trades = self.flow.check_trades().expect("consistent trades");
        let counts = &self.counts;
        println!("{counts:?}; {trades} trades; at the end {fast:?}, slow {slow:?}");
        println!("runs: {}", self.venues.described());
        assert!(trades > 100, "{trades} trades");
        assert!(counts.kills >= KILLS_MIN && counts.cuts >= CUTS_MIN, "{counts:?}");
        assert!(counts.in_doubt > 0, "no request was outstanding at any kill: {counts:?}");
        assert!(self.slow.fell_behind_max() > 0, "the slow readers read everything at once");
    }
}
