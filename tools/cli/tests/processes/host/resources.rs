//! Resources used while a venue serves: no thread allocates memory for an order, and memory does not grow.

use crate::flow::Flow;
use crate::support::fixture::{Fixture, TWO_THREADS, plan, segments, stop_cleanly};
use crate::support::process::from_environment;
use crate::support::wait::{TIMEOUT, wait_until};
use crate::venue::VenueOptions;
use lockstep_runtime::counters::CounterId;
use std::time::{Duration, Instant};

/// Sends `requests` more requests and waits for all responses.
fn trade(fixture: &Fixture, flow: &mut Flow, requests: u64) {
    let goal = flow.totals().requests + requests;
    flow.trade(Duration::from_secs(3600), 1_000_000, &mut |sums| sums.requests < goal).expect("flow");
    flow.drain(TIMEOUT).expect("responses");
    fixture.wait_for_process_counters();
}

#[test]
fn no_thread_of_serve_allocates_per_order() {
    // One segment is large enough for the whole test. Creating a segment allocates memory, so the test waits until the
    // next one is ready.
    let plan =
        VenueOptions { more: TWO_THREADS.to_owned(), segment_bytes: 16 << 20, log_buffer_bytes: 16 << 20, ..plan() };
    let (fixture, venue) = Fixture::serving(plan);
    let mut flow = fixture.directory.flow(21).expect("clients");
    flow.connect(venue.address, TIMEOUT).expect("sessions");
    trade(&fixture, &mut flow, 20_000);
    wait_until("the next segment", || segments(&fixture.directory).len() >= 2);
    fixture.wait_for_process_counters();
    let before = fixture.counter(CounterId::Allocations);
    let records = fixture.counter(CounterId::Records);
    assert!(before > 0, "allocations are not counted");
    let begun = Instant::now();
    trade(&fixture, &mut flow, 20_000);
    let records = fixture.counter(CounterId::Records) - records;
    let allocations = fixture.counter(CounterId::Allocations) - before;
    println!("{allocations} allocations over {records} records");
    assert!(records >= 20_000);
    // Worker threads check files and list directories, with or without orders. That takes about 17 allocations per
    // second, half of them in bursts. Nothing else may allocate.
    let seconds = begun.elapsed().as_secs();
    assert!(allocations <= 100 + 20 * seconds, "{allocations} over {records} records in {seconds} s");
    // Shows that the counter works: verifying a password allocates.
    drop(crate::support::raw::Raw::logged_in(venue.address, &fixture.directory, 1, 0));
    fixture.wait_for_process_counters();
    assert!(fixture.counter(CounterId::Allocations) > before);
    stop_cleanly(venue);
}

#[test]
fn resident_memory_does_not_grow() {
    let operations = from_environment("LOCKSTEP_OPERATIONS", 60_000);
    // The log buffer and the segments are small, so the mapped pages of the log reach their maximum early.
    let plan = VenueOptions {
        policy: "local",
        more: TWO_THREADS.to_owned(),
        open_orders_max: 4096,
        price_levels_max: 1 << 16,
        segment_bytes: 4 << 20,
        log_buffer_bytes: 4 << 20,
        ..plan()
    };
    let (fixture, venue) = Fixture::serving(plan);
    let mut flow = fixture.directory.flow(22).expect("clients");
    flow.connect(venue.address, TIMEOUT).expect("sessions");
    trade(&fixture, &mut flow, operations / 2);
    let before = fixture.counter(CounterId::ResidentBytes);
    trade(&fixture, &mut flow, operations / 2);
    let after = fixture.counter(CounterId::ResidentBytes);
    let records = fixture.counter(CounterId::Records);
    println!("resident {before} bytes, {after} after {records} records");
    assert!(records >= operations && before > 1 << 20);
    // The number of live orders is bounded, so memory must be too. A leak would be at least 30
    // bytes per order.
    let bound = before + (2 << 20) + operations / 2;
    assert!(after <= bound, "{before} bytes became {after} over {operations} requests");
    stop_cleanly(venue);
}

/// Regression: processes with a lower nice value starved the `segments` thread, until the journal had no
/// next segment and stalled for seconds.
#[test]
fn segment_worker_has_nice_value_of_journal_thread() {
    let status = std::fs::read_to_string("/proc/self/status").expect("status");
    let allowed = status.lines().find(|line| line.starts_with("Cpus_allowed_list:"));
    let digits = |text: &str| text.split(|c: char| !c.is_ascii_digit()).find_map(|n| n.parse::<u32>().ok());
    let core = allowed.and_then(digits).expect("a core");
    let cores = std::thread::available_parallelism().expect("cores").get();
    let own = nice_in(&std::fs::read_to_string("/proc/self/stat").expect("stat")).expect("nice");
    // A process may lower its own priority without any privilege.
    let lower = (own + 3).min(19);
    let plan = VenueOptions {
        more: format!(
            "[[thread]]\ncore = {core}\nnice = {lower}\nidle = \"park\"\nagents = [\"journal\"]\n\
             [[thread]]\nidle = \"park\"\n\
             agents = [\"order_entry\", \"sequencer\", \"consensus\", \"engine\", \"stream\"]"
        ),
        ..plan()
    };
    let (_fixture, venue) = Fixture::serving(plan);
    // Without another core, the worker thread shares the core of the journal and keeps the nice value of the process.
    let expected = if cores > 1 { lower } else { own };
    wait_until("the worker's nice value", || nice_of(venue.id(), "segments") == Some(expected));
    // A thread sets its name when it first runs, which may be after the venue listens.
    wait_until("the operator's thread", || nice_of(venue.id(), "operator").is_some());
    let others = nice_of(venue.id(), "operator");
    assert_eq!(others, Some(own), "other threads keep their nice value");
    stop_cleanly(venue);
}

fn nice_of(process: u32, name: &str) -> Option<i32> {
    let threads = std::fs::read_dir(format!("/proc/{process}/task")).ok()?;
    threads.flatten().find_map(|thread| {
        let stat = std::fs::read_to_string(thread.path().join("stat")).ok()?;
        stat.contains(&format!("({name}) ")).then(|| nice_in(&stat))?
    })
}

/// Returns field 19 of `stat`, which is the 17th field after the name.
fn nice_in(stat: &str) -> Option<i32> {
    let (_, fields) = stat.rsplit_once(") ")?;
    fields.split(' ').nth(16)?.parse().ok()
}
