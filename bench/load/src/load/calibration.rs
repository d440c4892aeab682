//! Runs the load generator in simulated time, against a server whose capacity, delay and stalls are known.
//!
//! Each test derives the true figure from the [`Bench`], never from the generator.

use super::error::LoadError;
use super::options::{LoadOptions, Pace};
use super::report::{Bottleneck, LoadReport};
use super::run::{Load, limits};
use super::schedule::Profile;
use super::stream::Market;
use super::sweep::{Finding, SweepReport, sweep};
use crate::echo::Echo;
use crate::measure::setting::Setting;
use crate::runner::{Report, Verdict};
use lockstep_client::TimeSource;
use lockstep_net::{
    ConnectionId, Connections, Driver, DriverStats, Handler, Link, ListenerId, MemoryDriver, MemoryListener,
    MemoryNetwork, MemoryStream, NetError, WaitSet,
};
use lockstep_wire::soup::{Login, split_client};
use std::cell::Cell;
use std::io::{Read, Write};
use std::net::SocketAddr;
use std::time::Duration;

const MS: u64 = 1_000_000;
/// The resolution of simulated time, and so of every latency.
const TICK_NS: u64 = 100_000;
/// The measurement begins at most a few round trips after this time, and lasts a second.
const WARM_UP_MS: u64 = 200;

/// The truth about the server, the network and the generator's host. Times are from the start of a run.
#[derive(Clone, Debug)]
struct Bench {
    capacity_per_s: u64,
    /// The server saves unused capacity for this long, as the venue's rate limit does.
    burst_ms: u64,
    round_trip_ms: u64,
    /// The server does nothing in this time.
    stall_ms: std::ops::Range<u64>,
    /// The generator does nothing in this time.
    pause_ms: std::ops::Range<u64>,
    /// The generator's processor time for each request.
    send_ns: u64,
    interrupt_ms: u64,
}

const IDEAL: Bench = Bench {
    capacity_per_s: 1_000_000,
    burst_ms: 0,
    round_trip_ms: 2,
    stall_ms: 0..0,
    pause_ms: 0..0,
    send_ns: 0,
    interrupt_ms: u64::MAX,
};

fn options(pace: Pace) -> LoadOptions {
    let logins = vec![Login::new("LOAD", "SECRET", 0).unwrap()];
    let address = "10.0.0.1:9001".parse().unwrap();
    let options =
        LoadOptions::parked(&[address], logins, vec![Market::plain(*b"TEST    ")], pace, Duration::from_secs(1));
    LoadOptions { warm_up: Duration::from_millis(WARM_UP_MS), ..options }
}

impl Bench {
    fn run(&self, options: &LoadOptions) -> Result<LoadReport, LoadError> {
        let network = MemoryNetwork::new(1);
        let delay = Duration::from_millis(self.round_trip_ms) / 2;
        network.set_default_link(Link { delay, ..Link::default() });
        let now_ns = Cell::new(0);
        let server = Server {
            listener: network.listen(options.address, 8).unwrap(),
            stream: None,
            echo: Echo::new(),
            input: Vec::new(),
            output: Vec::new(),
            paid_until_ns: 0,
        };
        let driver = network.driver([10, 0, 0, 2].into(), &limits(options))?;
        let world = World { bench: self, network, now_ns: &now_ns, server, driver };
        let is_interrupted = || now_ns.get() / MS >= self.interrupt_ms;
        let mut load = Load::log_in(options, world, Time(&now_ns), &is_interrupted)?;
        load.run(options, &mut || {})?;
        Ok(load.finish(options, Setting::new("memory", "", "")).report)
    }

    fn at_rate(&self, per_s: u64) -> LoadReport {
        self.run(&options(Pace::Rate { per_s })).unwrap()
    }

    fn sweep(&self, range: &str) -> SweepReport {
        sweep_with(range, |_| self.clone())
    }
}

/// `bench` gets the number of each run, from 0.
fn sweep_with(range: &str, mut bench: impl FnMut(u32) -> Bench) -> SweepReport {
    let mut numbers = 0..;
    let mut run = |options: &LoadOptions| bench(numbers.next().unwrap()).run(options);
    sweep(&options(Pace::Rate { per_s: 1 }), range.parse().unwrap(), &mut run).unwrap()
}

#[derive(Clone, Copy)]
struct Time<'a>(&'a Cell<u64>);

impl TimeSource for Time<'_> {
    fn now_ns(&self) -> u64 {
        self.0.get()
    }
}

/// An echo server for one connection. What exceeds its capacity waits in the connection.
struct Server {
    listener: MemoryListener,
    stream: Option<MemoryStream>,
    echo: Echo,
    input: Vec<u8>,
    output: Vec<u8>,
    paid_until_ns: u64,
}

impl Server {
    fn tick(&mut self, bench: &Bench, now_ns: u64) {
        self.stream = self.stream.take().or_else(|| self.listener.accept().ok());
        let Some(stream) = self.stream.as_mut().filter(|_| !bench.stall_ms.contains(&(now_ns / MS))) else {
            return;
        };
        self.paid_until_ns = self.paid_until_ns.max(now_ns - TICK_NS);
        while self.paid_until_ns < now_ns + bench.burst_ms * MS {
            if let Some(frame) = split_client(&self.input).unwrap() {
                self.echo.packet(frame.packet_type, frame.payload, &mut |response| self.output.extend(response));
                self.input.drain(..frame.length());
                self.paid_until_ns += 1_000_000_000 / bench.capacity_per_s;
                continue;
            }
            let mut bytes = [0; 1024];
            match stream.read(&mut bytes) {
                Ok(length @ 1..) => self.input.extend(&bytes[..length]),
                _ => break,
            }
        }
        if !self.output.is_empty() {
            self.output.drain(..stream.write(&self.output).unwrap_or(0));
        }
    }
}

/// The generator's driver. Time passes, and the server runs, whenever the generator waits or sends.
struct World<'a> {
    bench: &'a Bench,
    network: MemoryNetwork,
    now_ns: &'a Cell<u64>,
    server: Server,
    driver: MemoryDriver,
}

impl World<'_> {
    fn pass(&mut self, ns: u64) {
        let from_ns = self.now_ns.get();
        let mut to_ns = from_ns + ns;
        if self.bench.pause_ms.contains(&(to_ns / MS)) {
            to_ns = self.bench.pause_ms.end * MS;
        }
        for tick in from_ns / TICK_NS + 1..=to_ns / TICK_NS {
            self.network.advance(Duration::from_nanos(tick * TICK_NS));
            self.server.tick(self.bench, tick * TICK_NS);
        }
        self.now_ns.set(to_ns);
    }
}

impl Driver for World<'_> {
    fn wait(&mut self, timeout: Duration) {
        self.flush();
        self.pass((TICK_NS - self.now_ns.get() % TICK_NS).min(timeout.as_nanos() as u64));
    }

    fn send(&mut self, connection: ConnectionId, bytes: &[u8]) -> usize {
        self.pass(self.bench.send_ns);
        self.driver.send(connection, bytes)
    }

    fn listen(&mut self, _: SocketAddr, _: u32) -> Result<(ListenerId, SocketAddr), NetError> {
        unreachable!("the generator does not listen")
    }

    fn prepare_wait(&mut self, _: &mut WaitSet) {
        unreachable!("the generator has no other event source")
    }

    fn connect(&mut self, address: SocketAddr) -> Result<ConnectionId, NetError> {
        self.driver.connect(address)
    }

    fn poll<H: Handler>(&mut self, handler: &mut H) -> usize {
        self.driver.poll(handler)
    }

    fn flush(&mut self) {
        self.driver.flush();
    }

    fn connections(&mut self) -> &mut Connections {
        self.driver.connections()
    }

    fn name(&self) -> &'static str {
        self.driver.name()
    }

    fn stats(&self) -> &DriverStats {
        self.driver.stats()
    }
}

#[track_caller]
fn assert_near(measured: u64, truth: u64, percent: u64, report: &impl std::fmt::Display) {
    assert!(measured.abs_diff(truth) * 100 <= truth * percent, "{measured} instead of {truth}:\n{report}");
}

#[test]
fn latency_is_the_round_trip() {
    let bench = Bench { round_trip_ms: 30, ..IDEAL };
    for (pace, per_s) in [(Pace::Rate { per_s: 2_000 }, 2_000), (Pace::Window { requests: 30 }, 1_000)] {
        let report = bench.run(&options(pace)).unwrap();
        assert!(report.is_valid(), "{report}");
        assert_near(report.all.min, 30 * MS, 1, &report);
        assert_near(report.all.max, 30 * MS, 1, &report);
        assert_near(report.completed_per_s, per_s, 3, &report);
    }
}

/// A generator that waited for the server would see one slow response (coordinated omission).
#[test]
fn a_stall_delays_every_request_that_is_due_during_it() {
    let bench = Bench { stall_ms: 500..700, ..IDEAL };
    // With the small window, most of these requests cannot even be sent during the stall.
    for in_flight_max in [16_384, 50] {
        let report = bench.run(&LoadOptions { in_flight_max, ..options(Pace::Rate { per_s: 1_000 }) }).unwrap();
        assert_eq!(report.counts.stalls > 0, in_flight_max == 50);
        assert!(report.is_valid(), "{report}");
        assert_near(report.all.p50, 2 * MS, 6, &report);
        // A fifth of the requests is delayed, evenly by up to 200 ms.
        assert_near(report.all.p90, 102 * MS, 6, &report);
        assert_near(report.all.max, 202 * MS, 1, &report);
        assert_eq!(report.intervals.iter().filter(|interval| interval.responses == 0).count(), 19);
    }
}

/// Regression: a venue that served 1,000 requests/s was offered 1,350, and the report said that 1,350 were completed.
#[test]
fn throughput_counts_responses_when_they_arrive() {
    let bench = Bench { capacity_per_s: 1_000, ..IDEAL };
    let report = bench.at_rate(1_350);
    assert_near(report.completed_per_s, 1_000, 1, &report);
    assert!(report.intervals.iter().all(|interval| interval.responses <= 11), "{:?}", report.intervals);
    assert_eq!((report.bottleneck, report.verdict()), (Some(Bottleneck::Venue), Verdict::Invalid));
    let closed = bench.run(&options(Pace::Window { requests: 256 })).unwrap();
    assert_near(closed.completed_per_s, 1_000, 1, &closed);
    assert!(closed.is_valid(), "{closed}");
}

#[test]
fn a_rate_that_includes_a_backlog_of_the_warm_up_is_marked() {
    let report = Bench { stall_ms: 50..300, ..IDEAL }.at_rate(1_000);
    assert!(report.completed_per_s > 1_100 && report.to_string().contains("raise --warm-up"), "{report}");
    assert!(!IDEAL.at_rate(1_000).to_string().contains("--warm-up"));
}

/// Regression: the wait for a full window counted as the generator's delay.
#[test]
fn backpressure_is_not_blamed_on_the_generator() {
    let bench = Bench { capacity_per_s: 1_000, send_ns: 1_000, ..IDEAL };
    let report = bench.run(&LoadOptions { in_flight_max: 100, ..options(Pace::Rate { per_s: 5_000 }) }).unwrap();
    assert!(report.counts.stalls > 0 && !report.is_generator_late, "{report}");
    assert_eq!(report.bottleneck, Some(Bottleneck::Venue), "{report}");
    assert!(report.invalid[0].contains("of 5000 requests/s"), "{:?}", report.invalid);
}

#[test]
fn a_slow_generator_is_not_blamed_on_the_server() {
    let bench = Bench { send_ns: MS, ..IDEAL };
    for (per_s, in_flight_max) in [(1_200, 16_384), (50_000, 16_384), (5_000, 100)] {
        let report = bench.run(&LoadOptions { in_flight_max, ..options(Pace::Rate { per_s }) }).unwrap();
        assert_eq!(report.bottleneck, Some(Bottleneck::Generator), "{report}");
    }
    let closed = bench.run(&options(Pace::Window { requests: 256 })).unwrap();
    assert!(closed.bottleneck == Some(Bottleneck::Generator) && !closed.is_valid(), "{closed}");
}

#[test]
fn bursts_that_the_server_keeps_up_with_are_sustained() {
    let options = LoadOptions { profile: Profile::Bursts { requests: 170 }, ..options(Pace::Rate { per_s: 1_000 }) };
    let report = Bench { capacity_per_s: 1_100, ..IDEAL }.run(&options).unwrap();
    assert!(report.is_valid(), "{report}");
}

/// Regression: against a limit of 1,000 requests/s, the sweep printed "knee: 1350 requests/s".
#[test]
fn a_sweep_finds_the_capacity_and_never_exceeds_its_burst() {
    for (capacity_per_s, burst_ms, range) in
        [(1_000, 0, "600:9000"), (1_000, 100, "600:9000"), (1_234, 0, "777:9000"), (20_000, 0, "15000:90000")]
    {
        let report = Bench { capacity_per_s, burst_ms, ..IDEAL }.sweep(range);
        assert_near(report.knee_per_s, capacity_per_s, 10, &report);
        // One more response fits if there is one at each end of the second.
        assert!(report.knee_per_s <= capacity_per_s * (1_000 + burst_ms) / 1_000 + 1, "{report}");
        assert!(report.is_knee_found && report.verdict() == Verdict::Ok, "{report}");
    }
}

#[test]
fn a_sweep_says_so_if_the_capacity_is_outside_its_range() {
    let bench = Bench { capacity_per_s: 1_000, ..IDEAL };
    let below = bench.sweep("200:500");
    assert!(below.steps.iter().map(|step| step.offered_per_s).eq([200, 300, 450, 500]), "{below}");
    assert!(!below.is_knee_found && below.verdict() == Verdict::Ok, "{below}");
    let above = bench.sweep("2000:9000");
    assert!(above.knee_per_s == 0 && above.invalid_reasons()[0].contains("begin --sweep below"), "{above}");
}

/// Regression: with a late generator, the sweep said "the server sustained none of the rates".
#[test]
fn a_sweep_with_a_slow_generator_finds_no_knee() {
    let report = Bench { send_ns: MS, ..IDEAL }.sweep("400:9000");
    assert!(report.steps.iter().all(|step| step.finding != Finding::Saturated), "{report}");
    assert!(!report.is_knee_found && report.invalid_reasons()[0].contains("the generator cannot"), "{report}");
    let plotted = |finding| report.steps.iter().any(|it| it.finding == finding && it.shows_venue("p50", |it| it.p50));
    assert!(plotted(Finding::Sustained) && !plotted(Finding::GeneratorLate), "{report}");
    assert!((800..=1_000).contains(&report.knee_per_s), "{report}");
}

#[test]
fn one_hiccup_of_either_host_does_not_lower_the_knee() {
    let usual = Bench { capacity_per_s: 1_000, ..IDEAL };
    let stall = |stall_ms| Bench { stall_ms, ..usual.clone() };
    // Regression: after the long stall, the sweep looked for the knee only below that step.
    for hiccup in [stall(1_150..1_400), stall(700..3_000), Bench { pause_ms: 900..1_400, ..usual.clone() }] {
        assert!(hiccup.at_rate(600).bottleneck.is_some(), "the hiccup has no effect: {hiccup:?}");
        let report = sweep_with("600:9000", |run| if run == 0 { hiccup.clone() } else { usual.clone() });
        assert_near(report.knee_per_s, 1_000, 5, &report);
    }
}

#[test]
fn a_server_that_stops_responding_fails_the_sweep() {
    let report = sweep_with("100:9000", |run| Bench { stall_ms: if run == 1 { 500..9_000 } else { 0..0 }, ..IDEAL });
    assert!(report.steps.iter().map(|step| step.finding).eq([Finding::Sustained, Finding::Failed]), "{report}");
    assert!(report.invalid_reasons()[0].contains("got no response"), "{report}");
}

#[test]
fn an_interrupt_gives_the_results_so_far() {
    let interrupted = Bench { interrupt_ms: 700, ..IDEAL };
    let report = interrupted.at_rate(1_000);
    assert!(report.is_interrupted && report.is_valid(), "{report}");
    assert_near(report.duration_ns, (700 - WARM_UP_MS) * MS, 3, &report);
    assert_near(report.completed_per_s, 1_000, 1, &report);
    let report = sweep_with("100:9000", |run| if run == 2 { interrupted.clone() } else { IDEAL });
    assert!(report.is_interrupted && !report.is_knee_found && report.steps.len() == 2, "{report}");
}

/// Regression: the late steps bounded the search, and a rate far below the capacity was called the knee.
#[test]
fn late_steps_below_a_saturated_one_leave_the_knee_open() {
    let bench = |run| Bench { capacity_per_s: 1_450, send_ns: if run < 3 { 0 } else { MS }, ..IDEAL };
    let report = sweep_with("1000:9000", bench);
    assert!(report.steps.iter().any(|step| step.finding == Finding::Saturated), "{report}");
    assert!(!report.is_knee_found && report.verdict() == Verdict::Invalid, "{report}");
}

#[test]
fn an_error_keeps_the_earlier_steps() {
    let mut run = |options: &LoadOptions| match options.pace {
        Pace::Rate { per_s: 100 } => IDEAL.run(options),
        _ => Err(LoadError::Login { waiting: 1, sessions: 1 }),
    };
    let report = sweep(&options(Pace::Rate { per_s: 1 }), "100:900".parse().unwrap(), &mut run).unwrap();
    assert!(report.steps.len() == 1 && report.invalid_reasons()[0].contains("not logged in"), "{report}");
}

#[test]
fn an_interrupt_with_a_long_backlog_says_that_orders_are_left() {
    assert!(!IDEAL.at_rate(1_000).has_left_orders);
    let report = Bench { capacity_per_s: 100, interrupt_ms: 700, ..IDEAL }.sweep("2000:9000");
    assert!(report.to_string().contains("orders are still open"), "{report}");
}
