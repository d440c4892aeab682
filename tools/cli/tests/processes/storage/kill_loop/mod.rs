//! Ends a single node again and again, mostly with SIGKILL, and checks that every request takes effect exactly once.
//!
//! After every run, and before the restart, the shipped tools verify and replay the journal. It must have every message
//! that a client received. `audit.rs` has the checks, and the tests that show that they can fail.
//!
//! A test goes through its terminations once. With `LOCKSTEP_SOAK_SECONDS=N` the tests share about N seconds, and
//! continue with random terminations from their lists. `LOCKSTEP_SOAK_SEED` repeats the choices of a printed seed.
//! The default seed is fixed, except that a long run takes it from the clock.

mod audit;
mod journal;
mod runs;
mod slow;

use crate::support::fixture::{LAYOUT, TWO_THREADS, plan};
use crate::support::process::from_environment;
use crate::venue::VenueOptions;
use lockstep_test_support::sized;
use lockstep_venue_runner::random::Random;
use runs::Termination::{BetweenDays, Load, LogOut, Login, Shutdown, StartUp, Stop, StopBetweenDays};
use runs::{KillLoop, Termination};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

/// The number of tests that call [`run`].
const LOOPS: u32 = 5;
/// Limits how much each check must replay. Then the journal is audited, and a new one begins.
const RUNS_PER_JOURNAL: usize = 60;

/// Repeated entries are weights for the random choice.
const WITHIN_A_DAY: &[Termination] = &[Load, StartUp, Stop, Load, Login, Shutdown];

#[test]
fn durable_policy_is_exactly_once() {
    run(&plan(), WITHIN_A_DAY);
}

#[test]
fn local_policy_is_exactly_once() {
    run(&VenueOptions { policy: "local", more: TWO_THREADS.to_owned(), ..plan() }, &[Load, Load]);
}

/// The venue writes about twenty snapshots per second, so most kills interrupt one.
#[test]
fn kills_during_sealed_snapshots_are_exactly_once() {
    let more = format!("{LAYOUT}\n[snapshot]\nevery_records = 500\n[seal]\nenabled = true");
    run(&VenueOptions { more, ..plan() }, &[Load, Load, Load]);
}

#[test]
fn local_policy_with_a_snapshot_thread_is_exactly_once() {
    let snapshots = "[[thread]]\nidle = \"park\"\nagents = [\"snapshot\"]\n[snapshot]\nevery_records = 700";
    run(&VenueOptions { policy: "local", more: format!("{TWO_THREADS}\n{snapshots}"), ..plan() }, WITHIN_A_DAY);
}

/// Three days. Policy, thread layout and network driver change from run to run.
#[test]
fn days_with_disconnects_and_slow_consumers_are_exactly_once() {
    let plan = VenueOptions {
        sessions: runs::TRADERS + 2,
        open_orders_max: 1 << 15,
        // Small, so that a long run has many.
        segment_bytes: 4 << 20,
        more: runs::OPERATOR_OPENS.to_owned(),
        ..plan()
    };
    run(&plan, &[Load, LogOut, BetweenDays, Load, StopBetweenDays, Load]);
}

fn run(plan: &VenueOptions, terminations: &[Termination]) {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).expect("a clock");
    let seed = from_environment("LOCKSTEP_SOAK_SEED", sized(1, u64::from(now.subsec_nanos())));
    let seconds = from_environment("LOCKSTEP_SOAK_SECONDS", sized(0, 100));
    println!("LOCKSTEP_SOAK_SEED={seed}");
    // One loop at a time, so that the total does not depend on the number of test threads.
    static SOAKING: Mutex<()> = Mutex::new(());
    let _guard = (seconds > 0).then(|| SOAKING.lock().unwrap_or_else(PoisonError::into_inner));
    let until = Instant::now() + Duration::from_secs(seconds) / LOOPS;
    for journal in 0.. {
        let mut choices = Random::part(seed, journal);
        let mut kill_loop = KillLoop::new(plan.clone(), choices.next());
        let random = std::iter::repeat_with(|| terminations[choices.below(terminations.len() as u64) as usize]);
        let all = terminations.iter().copied().chain(random.take_while(|_| Instant::now() < until));
        all.take(RUNS_PER_JOURNAL).for_each(|termination| kill_loop.run_once(termination));
        kill_loop.audit();
        kill_loop.assert_faults_fired();
        if Instant::now() >= until {
            break;
        }
    }
}
