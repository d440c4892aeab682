//! Worker threads sleep until they are needed, because each wake-up can interrupt a client on their core.

use crate::support::fixture::{Fixture, plan, segments, stop_cleanly};
use crate::support::wait::{TIMEOUT, wait_until};
use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

/// Limit for all worker threads together.
const WAKE_UPS_PER_S_MAX: f64 = 20.0;
/// Long enough to catch once-per-second timers.
const COUNTED: Duration = Duration::from_secs(4);

/// Returns each thread's number of voluntary context switches, by id and name. Agent threads are
/// excluded, because they have their own idle strategy.
fn sleeps(process: u32) -> BTreeMap<(u32, String), u64> {
    let tasks = fs::read_dir(format!("/proc/{process}/task")).expect("threads");
    let thread = |entry: fs::DirEntry| {
        // `None`: the thread has ended in the meantime.
        let status = fs::read_to_string(entry.path().join("status")).ok()?;
        let field = |name: &str| {
            let mut lines = status.lines();
            let value = lines.find_map(|line| line.strip_prefix(name)).expect(name);
            value.trim().to_owned()
        };
        let name = field("Name:");
        let id = field("Pid:").parse().expect("id");
        let count = field("voluntary_ctxt_switches:").parse().expect("count");
        (!name.starts_with("agents-")).then_some(((id, name), count))
    };
    let tasks = tasks.map(|entry| entry.expect("entry"));
    tasks.filter_map(thread).collect()
}

/// Counts the wake-ups of the worker threads for at least `COUNTED` and compares them with the limit. `meanwhile` must
/// last that long.
#[track_caller]
fn assert_workers_sleep(process: u32, what: &str, meanwhile: impl FnOnce()) {
    let before = sleeps(process);
    let begun = Instant::now();
    meanwhile();
    let after = sleeps(process);
    let seconds = begun.elapsed().as_secs_f64();
    for name in ["segments", "operator", "housekeeping", "archiver", "write_back", "log"] {
        let is_there = after.keys().any(|(_, thread)| thread == name);
        assert!(is_there, "no thread {name} in {after:?}");
    }
    let mut rates: Vec<(f64, &str)> = after
        .iter()
        .map(|(thread, count)| {
            let rose = count - before.get(thread).copied().unwrap_or(0);
            (rose as f64 / seconds, thread.1.as_str())
        })
        .collect();
    rates.sort_by(|a, b| b.0.total_cmp(&a.0));
    let sum: f64 = rates.iter().map(|(rate, _)| rate).sum();
    println!("{what}: {sum:.1} wake-ups a second, {rates:.1?}");
    assert!(
        sum <= WAKE_UPS_PER_S_MAX,
        "the worker threads of {what} wake {sum:.1} times a second, most of all `{}`: {rates:.1?}",
        rates[0].1
    );
}

/// Regression: the main thread polled for signals 50 times per second, `segments` polled for work as
/// often, and three other threads ten times per second each. They preempted whatever ran on their
/// core, which on a two-core host was the client that measured latency.
#[test]
fn worker_threads_sleep_until_they_are_needed() {
    let (fixture, venue) = Fixture::serving(plan());
    let mut flow = fixture.directory.flow(16).expect("clients");
    flow.connect(venue.address, TIMEOUT).expect("sessions");
    wait_until("the next segment is prepared", || segments(&fixture.directory).len() >= 2);
    assert_workers_sleep(venue.id(), "an idle venue", || std::thread::sleep(COUNTED));
    assert_workers_sleep(venue.id(), "a lightly loaded venue", || {
        flow.trade(COUNTED, 100, &mut |_| true).expect("flow");
    });
    flow.drain(TIMEOUT).expect("responses");
    stop_cleanly(venue);
}
