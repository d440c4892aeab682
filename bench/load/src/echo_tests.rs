//! Runs the load generator against the echo server over real sockets, with both network drivers.
//!
//! The runs are short and measure nothing. They check that every request completes and is counted.

use crate::echo::{EchoOptions, EchoServer};
use crate::load::baseline::{BaselineReport, Subject, against_baseline};
use crate::load::error::LoadError;
use crate::load::options::{LoadOptions, Pace};
use crate::load::run::run;
use crate::load::schedule::Profile;
use crate::load::stream::{Class, Market, Mix};
use crate::measure::thread::Idle;
use lockstep_net::probe;
use lockstep_net::{DriverKind, Limits};
use lockstep_wire::soup::Login;
use std::assert_matches;
use std::net::SocketAddr;
use std::time::Duration;

fn drivers() -> Vec<DriverKind> {
    let report = probe();
    match &report.io_uring {
        Ok(()) => vec![DriverKind::Epoll, DriverKind::IoUring],
        Err(error) => {
            println!("SKIP: no io_uring here: {error}");
            vec![DriverKind::Epoll]
        }
    }
}

fn echo_options(driver: DriverKind) -> EchoOptions {
    EchoOptions {
        address: "127.0.0.1:0".parse().expect("address"),
        driver,
        core: None,
        idle: Idle::Park,
        limits: Limits::default(),
    }
}

fn load_options(address: SocketAddr, driver: DriverKind, sessions: usize) -> LoadOptions {
    let login = |name: &str, number: usize| Login::new(&format!("{name}{number}"), "SECRET", 0).expect("valid");
    LoadOptions {
        address,
        other_addresses: Vec::new(),
        driver,
        logins: (0..sessions).map(|number| login("LD", number)).collect(),
        idle_logins: (0..2).map(|number| login("ID", number)).collect(),
        markets: vec![Market::plain(*b"TEST    ")],
        pace: Pace::Rate { per_s: 2_000 },
        profile: Profile::Even,
        mix: Mix::default(),
        seed: 1,
        warm_up: Duration::from_millis(50),
        duration: Duration::from_millis(250),
        in_flight_max: 1_000,
        resting_max: 100,
        core: None,
        idle: Idle::Park,
        policy: "none".to_owned(),
        server_layout: "echo".to_owned(),
        counters: None,
        venue_pid: None,
    }
}

#[test]
fn an_open_loop_sends_at_its_rate_and_accounts_for_everything() {
    for driver in drivers() {
        let server = EchoServer::start(echo_options(driver)).expect("echo server");
        assert_eq!(server.driver(), driver);
        let outcome = run(&load_options(server.address(), driver, 3)).expect("run");
        let report = &outcome.report;
        // 300 ms at 2,000 requests per second: all 600 are sent, even if some are late.
        assert_eq!(report.counts.sent, 600, "{report}");
        assert_eq!(report.counts.completed, 600, "{report}");
        assert_eq!((report.counts.timed_out, report.counts.out_of_order), (0, 0), "{report}");
        assert_eq!((report.all.count, report.send_delay.count), (500, 500), "{report}");
        let classes: u64 = report.classes.values().map(|summary| summary.count).sum();
        assert_eq!(classes, 500);
        assert!(report.classes.contains_key(&Class::Cross) && report.all.p50 > 0);
        assert_eq!(report.setting.driver, driver.name());
        assert!(report.to_string().contains("open loop, 2000 requests/s"));
    }
}

#[test]
fn the_same_seed_sends_the_same_requests() {
    let server = EchoServer::start(echo_options(DriverKind::Auto)).expect("echo server");
    let hash = |seed| {
        let mut options = load_options(server.address(), DriverKind::Auto, 2);
        options.seed = seed;
        options.duration = Duration::from_millis(50);
        run(&options).expect("run").report.request_hash
    };
    let first = hash(5);
    assert_eq!(hash(5), first);
    assert_ne!(hash(6), first);
}

#[test]
fn a_closed_loop_keeps_its_window() {
    for driver in drivers() {
        let server = EchoServer::start(echo_options(driver)).expect("echo server");
        let mut options = load_options(server.address(), driver, 2);
        options.pace = Pace::Window { requests: 4 };
        options.idle = Idle::Yield;
        options.duration = Duration::from_millis(100);
        let report = run(&options).expect("run").report;
        assert!(report.is_valid(), "{report}");
        assert!(report.counts.sent > 16 && report.counts.sent == report.counts.completed, "{report}");
    }
}

#[test]
fn venue_and_baseline_are_interleaved() {
    let venue = EchoServer::start(echo_options(DriverKind::Auto)).expect("echo server");
    let mut options = load_options(venue.address(), DriverKind::Auto, 1);
    options.duration = Duration::from_millis(60);
    let mut subjects = Vec::new();
    let mut switch_to = |subject| {
        subjects.push(subject);
        Ok(())
    };
    let report = against_baseline(&options, &echo_options(DriverKind::Auto), 2, &mut switch_to).expect("both run");
    assert_eq!(subjects, [Subject::Venue, Subject::Baseline, Subject::Venue, Subject::Baseline, Subject::Venue]);
    assert_eq!((report.venue.len(), report.baseline.len()), (2, 2));
    assert_eq!(report.baseline[0].setting.policy, "none (echo)");
    assert!(report.p50.baseline_ns > 0 && report.p50.ratio_per_mille > 0);
    let text = report.to_string();
    for share in &report.tail {
        assert!(share.venue_ppm <= 1_000_000 && share.own_per_mille <= 1_000);
        let row = format!("over {} µs", share.slower_than_ns / 1000);
        assert!(text.contains(&row), "{text}");
    }
    // Regression: a host pause in one round made all slow responses "the venue's share".
    let mut paused = report.venue.clone();
    paused.iter_mut().for_each(|run| run.pauses.count = 1);
    assert_eq!(BaselineReport::new(paused, report.baseline.clone()).tail, []);
    assert_eq!(report.segment_changes, None);
    serde_json::to_value(&report).expect("json").get("p99_9").expect("ratios");
}

#[test]
fn idle_sessions_stay_logged_in_under_load() {
    for driver in drivers() {
        let server = EchoServer::start(echo_options(driver)).expect("echo server");
        let mut options = load_options(server.address(), driver, 1);
        let login = |number: usize| Login::new(&format!("I{number}"), "SECRET", 0).expect("valid");
        options.idle_logins = (0..300).map(login).collect();
        // Long enough for each connection to exchange a heartbeat.
        options.duration = Duration::from_millis(1_200);
        options.pace = Pace::Rate { per_s: 500 };
        let report = run(&options).expect("no session is disconnected").report;
        assert_eq!((report.idle_sessions, report.counts.sent, report.counts.completed), (300, 625, 625), "{report}");
    }
}

#[test]
fn the_venue_is_never_left_stopped() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("port");
    let options = load_options(listener.local_addr().expect("address"), DriverKind::Auto, 1);
    drop(listener);
    let mut subjects = Vec::new();
    let mut switch_to = |subject| {
        subjects.push(subject);
        Ok(())
    };
    against_baseline(&options, &echo_options(DriverKind::Auto), 2, &mut switch_to).expect_err("the port is closed");
    assert_eq!(subjects.last(), Some(&Subject::Venue));
}

#[test]
fn histograms_are_written_to_files() {
    let server = EchoServer::start(echo_options(DriverKind::Auto)).expect("echo server");
    let mut options = load_options(server.address(), DriverKind::Auto, 1);
    options.mix = Mix::ENTER_ONLY;
    options.resting_max = 10_000;
    options.duration = Duration::from_millis(50);
    let outcome = run(&options).expect("run");
    let directory = tempfile::tempdir().expect("temporary directory");
    let paths = outcome.write_hgrm_files(&directory.path().join("run")).expect("written");
    let names: Vec<_> = paths.iter().map(|path| path.file_name().expect("name").to_owned()).collect();
    assert_eq!(names, ["run-enter.hgrm", "run-all.hgrm"]);
    let text = std::fs::read_to_string(&paths[1]).expect("readable");
    assert!(text.contains(&format!("Total count    = {:12}]", outcome.report.all.count)), "{text}");
}

#[test]
fn closed_port_and_invalid_options_are_typed_errors() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("port");
    let address = listener.local_addr().expect("address");
    drop(listener);
    let options = load_options(address, DriverKind::Auto, 1);
    assert_matches!(run(&options), Err(LoadError::Ended { session: 0, .. }));
    let mutations: [fn(&mut LoadOptions); 4] = [
        |options| options.pace = Pace::Rate { per_s: 0 },
        |options| options.pace = Pace::Window { requests: 1_001 },
        |options| options.logins.clear(),
        |options| options.markets.clear(),
    ];
    for mutate in mutations {
        let mut options = load_options(address, DriverKind::Auto, 1);
        mutate(&mut options);
        assert_matches!(run(&options), Err(LoadError::Option { .. }));
    }
}

#[test]
fn half_of_the_throughput_is_measured_after_the_rounds() {
    let venue = EchoServer::start(echo_options(DriverKind::Auto)).expect("echo server");
    let mut options = load_options(venue.address(), DriverKind::Auto, 2);
    options.pace = Pace::Window { requests: 2 };
    options.idle = Idle::Yield;
    options.warm_up = Duration::ZERO;
    options.duration = Duration::from_millis(60);
    let echo = echo_options(DriverKind::Auto);
    let mut report = against_baseline(&options, &echo, 1, &mut |_| Ok(())).expect("both run");
    assert!(report.half.is_none());
    report.add_half(&options, 2).expect("it runs");
    let half = report.half.as_ref().expect("half load report");
    assert_eq!(half.offered_per_s, report.throughput.venue_per_s / 2);
    assert!(half.offered_per_s > 0 && half.runs.len() == 2, "{report}");
    let paced = Pace::Rate { per_s: half.offered_per_s };
    assert!(half.runs.iter().all(|run| run.pace == paced), "{report}");
    assert!(report.to_string().contains("half load, "), "{report}");
}
