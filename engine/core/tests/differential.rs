//! Compares the state machine with the naive venue after each random command: events, stream numbers, visible book and
//! invariants.
//!
//! `LOCKSTEP_OPERATIONS` sets the number of commands for each mix of orders (default 100,000). A
//! failure shrinks to a short stream. `each_planted_fault_is_seen` proves that the comparison can fail: it plants one
//! wrong line at a time in the naive venue, and expects a difference.

use crate::common::activate;
use crate::common::flow::{Mix, Step, step};
use crate::common::oracle::fault::{BATCH_FAULTS, FAULTS, Fault};
use crate::common::pair::{BOUNDS, Done, Pair};
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestCaseError, TestError, TestRng, TestRunner};

const STREAM_LENGTH: usize = 400;
/// Highest number of records in a batch: several times the machine's look-ahead.
const BATCH_MAX: usize = 80;

fn operations() -> usize {
    let name = "LOCKSTEP_OPERATIONS";
    let set = std::env::var(name).ok();
    set.map_or(100_000, |text| {
        text.parse()
            .unwrap_or_else(|_| panic!("{name} is not a number"))
    })
}

/// Plays the steps in batches of these sizes, again and again.
fn run(steps: &[Step], sizes: &[usize], mix: Mix, fault: Fault) -> Result<Done, String> {
    play(pair_for(steps, mix, fault), steps, sizes, mix)
}

/// The same with a work limit of 1 to 4. No order of a small venue reaches the default.
fn run_limited(steps: &[Step], sizes: &[usize], mix: Mix, fault: Fault) -> Result<Done, String> {
    let mut pair = pair_for(steps, mix, fault);
    pair.tell(&activate("work_max", u64::from(1 + steps[2].pick % 4)))?;
    play(pair, steps, sizes, mix)
}

fn pair_for(steps: &[Step], mix: Mix, fault: Fault) -> Pair {
    let bounds = BOUNDS[usize::from(steps[0].pick % 2)];
    let allocation = match mix {
        Mix::All => steps[1].pick % 14,
        Mix::Shares => steps[1].pick % 5,
        Mix::Stops | Mix::Auctions | Mix::Pegs => 7,
    };
    Pair::new(fault, bounds, allocation)
}

fn play(mut pair: Pair, steps: &[Step], sizes: &[usize], mix: Mix) -> Result<Done, String> {
    let mut sizes = sizes.iter().cycle();
    let (mut at, mut compared) = (0, 0);
    while at < steps.len() {
        let size = (*sizes.next().unwrap()).min(steps.len() - at);
        let batch = &steps[at..at + size];
        for step in batch {
            between_batches(&mut pair, step)?;
        }
        pair.begin_batch();
        for step in batch {
            let command = step.command_of(&pair.oracle, mix);
            pair.add(&command);
        }
        pair.end_batch()?;
        at += size;
        if at / 8 != compared || at == steps.len() {
            compared = at / 8;
            pair.compare_books()?;
        }
    }
    Ok(pair.done)
}

/// Sometimes moves the time, begins a new term, or continues the machine from its image.
fn between_batches(pair: &mut Pair, step: &Step) -> Result<(), String> {
    pair.pass_time(step)?;
    if step.twist % 64 == 9 {
        pair.reload()?;
    }
    if step.twist % 64 == 41 {
        pair.leaves_no_trace(step.pick)?;
    }
    Ok(())
}

fn runner(cases: u32, seed: &[u8; 32]) -> TestRunner {
    let config = Config {
        cases,
        failure_persistence: None,
        max_shrink_iters: 4_000,
        ..Config::default()
    };
    TestRunner::new_with_rng(config, TestRng::from_seed(RngAlgorithm::ChaCha, seed))
}

#[test]
fn the_machine_agrees_with_the_naive_venue() {
    compare(Mix::All);
}

#[test]
fn the_machine_agrees_with_the_naive_venue_about_stops() {
    compare(Mix::Stops);
}

#[test]
fn the_machine_agrees_with_the_naive_venue_about_auctions() {
    compare(Mix::Auctions);
}

#[test]
fn the_machine_agrees_with_the_naive_venue_about_shares() {
    compare(Mix::Shares);
}

#[test]
fn the_machine_agrees_with_the_naive_venue_about_pegs() {
    compare(Mix::Pegs);
}

/// `each_planted_fault_is_seen` shows that guards are exceeded in these streams.
#[test]
fn the_machine_agrees_with_the_naive_venue_about_guards_and_reverts() {
    let cases = operations().div_ceil(STREAM_LENGTH * 2) as u32;
    let steps = proptest::collection::vec(step().prop_map(Step::about_limits), STREAM_LENGTH);
    let outcome = runner(cases, b"lockstep differential stream 061").run(&steps, |steps| {
        let done = run(&steps, &[1], Mix::All, Fault::None);
        done.map(|_| ()).map_err(TestCaseError::fail)
    });
    if let Err(error) = outcome {
        panic!("{error}");
    }
}

fn compare(mix: Mix) {
    let cases = operations().div_ceil(STREAM_LENGTH) as u32;
    let steps = proptest::collection::vec(step(), STREAM_LENGTH);
    let done = std::cell::RefCell::new(Done::default());
    let outcome = runner(cases, b"lockstep differential stream 001").run(&steps, |steps| {
        let one = run(&steps, &[1], mix, Fault::None).map_err(TestCaseError::fail)?;
        done.borrow_mut().add(&one);
        Ok(())
    });
    if let Err(error) = outcome {
        panic!("{error}");
    }
    let done = done.into_inner();
    println!("{mix:?}: {done:?}");
    let commands = done.commands;
    let pegged = match mix {
        Mix::All => commands / 1_000,
        Mix::Pegs => commands / 60,
        _ => 0,
    };
    assert!(done.pegged >= pegged, "hardly an order met a pegged one");
    let (triggered, rounds) = match mix {
        Mix::All => (commands / 400, commands / 3_000),
        Mix::Stops => (commands / 100, 0),
        Mix::Pegs => (0, 0),
        Mix::Shares => (0, commands / 160),
        Mix::Auctions => (commands / 2_000, 0),
    };
    assert!(
        done.triggered >= triggered && done.chained >= triggered / 20 && done.rounds >= rounds,
        "hardly a stop was triggered, or a price shared"
    );
    assert!(done.commands >= operations());
    assert!(done.reloads * 200 > done.commands, "{}", done.reloads);
    assert!(
        done.events * 2 > done.commands,
        "a stream that says little proves little"
    );
    let (auctions, collars) = match mix {
        Mix::All => (commands / 1_000, commands / 4_000),
        Mix::Auctions => (commands / 300, commands / 1_200),
        Mix::Stops | Mix::Shares | Mix::Pegs => (0, 0),
    };
    assert!(
        done.uncrossed >= auctions && done.stopped >= collars,
        "hardly an auction traded, or an order met a collar"
    );
    let enough = |count: &usize| *count > commands / 20_000;
    assert!(
        mix != Mix::All || done.changed.iter().chain(&done.changed_while).all(enough),
        "a feature hardly changed, or never in a busy venue"
    );
    assert!(done.without_trace * 400 > commands);
    assert!(
        mix != Mix::All || done.live_max >= BOUNDS[0].0 as usize,
        "the open-order bound was never reached"
    );
}

#[test]
fn the_machine_agrees_with_the_naive_venue_under_small_work_limits() {
    for mix in [Mix::All, Mix::Stops, Mix::Auctions, Mix::Shares, Mix::Pegs] {
        let cases = operations().div_ceil(STREAM_LENGTH * 2) as u32;
        let done = std::cell::RefCell::new(Done::default());
        let outcome = runner(cases, b"lockstep differential stream 007").run(
            &batched(3),
            |(steps, sizes)| {
                let one =
                    run_limited(&steps, &sizes, mix, Fault::None).map_err(TestCaseError::fail)?;
                done.borrow_mut().add(&one);
                Ok(())
            },
        );
        if let Err(error) = outcome {
            panic!("{mix:?}: {error}");
        }
        let done = done.into_inner();
        println!("{mix:?} with a work limit: {done:?}");
        let backlogged = match mix {
            Mix::Stops => done.commands / 500,
            Mix::Shares => 0,
            _ => done.commands / 10_000,
        };
        assert!(
            done.limited >= done.commands / 500 && done.backlogged >= backlogged,
            "{mix:?}: the work limit was hardly reached"
        );
    }
}

/// Each fault is a change of one line in the naive venue. If the comparison did not detect one, it would not detect the
/// same mistake in the machine either.
#[test]
fn each_planted_fault_is_seen() {
    for fault in FAULTS {
        // Shares of several orders at one price are rare in the other mix.
        let mix = match fault {
            Fault::SharesNotInLots
            | Fault::SmallestShareIgnored
            | Fault::RestToTheLast
            | Fault::NoTopShare
            | Fault::TopShareRoundedDown => Mix::Shares,
            _ => Mix::All,
        };
        let run = match fault {
            Fault::WorkLimitOffByOne | Fault::NoBacklog | Fault::MinimumIgnoresWorkLimit => {
                run_limited
            }
            _ => run,
        };
        let is_of_guards = matches!(
            fault,
            Fault::GuardOffByOne | Fault::GuardWindowOffByOne | Fault::EarlierValueForgotten
        );
        let step = step().prop_map(move |step| {
            if is_of_guards {
                step.about_limits()
            } else {
                step
            }
        });
        let steps = proptest::collection::vec(step, STREAM_LENGTH);
        let config = Config {
            // As many as a usual run compares.
            cases: 250,
            failure_persistence: None,
            max_shrink_iters: 0,
            ..Config::default()
        };
        let rng = TestRng::from_seed(RngAlgorithm::ChaCha, b"lockstep differential stream 002");
        let streams = std::cell::Cell::new(0);
        let outcome = TestRunner::new_with_rng(config, rng).run(&steps, |steps| {
            streams.set(streams.get() + 1);
            run(&steps, &[1], mix, fault)
                .map(|_| ())
                .map_err(TestCaseError::fail)
        });
        assert!(
            matches!(outcome, Err(TestError::Fail(..))),
            "{fault:?} was not seen"
        );
        println!("{fault:?}: seen by stream {}", streams.get());
    }
}

/// The records of a batch have the same time, and what they make due at this time must wait for the next batch. The
/// comparison above has only one record in each batch, so it cannot test this. Here the batches are like a sequencer's,
/// and the events are compared record by record.
#[test]
fn a_batch_of_many_records_agrees_with_the_naive_venue() {
    let mut total = Done::default();
    for mix in [Mix::All, Mix::Stops, Mix::Auctions, Mix::Shares, Mix::Pegs] {
        let share = if mix == Mix::All { 1 } else { 4 };
        let cases = operations().div_ceil(STREAM_LENGTH * share) as u32;
        let done = std::cell::RefCell::new(Done::default());
        let outcome = runner(cases, b"lockstep differential stream 003").run(
            &batched(BATCH_MAX),
            |(steps, sizes)| {
                let one = run(&steps, &sizes, mix, Fault::None).map_err(TestCaseError::fail)?;
                done.borrow_mut().add(&one);
                Ok(())
            },
        );
        if let Err(error) = outcome {
            panic!("{mix:?}: {error}");
        }
        let done = done.into_inner();
        println!("{mix:?} in batches: {done:?}");
        assert!(done.events * 3 > done.commands, "{mix:?} says little");
        total.add(&done);
    }
    assert!(total.commands >= operations());
    assert!(
        total.before_due * 4_000 > total.commands,
        "hardly a record came while something was due"
    );
    assert!(
        total.opened_inside * 20_000 > total.commands,
        "hardly a day opened in the middle of a batch"
    );
    assert!(total.in_long_batches * 4 > total.commands);
}

/// These faults are invisible with one record in each batch.
#[test]
fn each_planted_fault_between_a_batch_s_records_is_seen() {
    for fault in BATCH_FAULTS {
        let fails = |longest: usize| {
            let config = Config {
                cases: 60,
                failure_persistence: None,
                max_shrink_iters: 0,
                ..Config::default()
            };
            let rng = TestRng::from_seed(RngAlgorithm::ChaCha, b"lockstep differential stream 004");
            let outcome =
                TestRunner::new_with_rng(config, rng).run(&batched(longest), |(steps, sizes)| {
                    run(&steps, &sizes, Mix::All, fault)
                        .map(|_| ())
                        .map_err(TestCaseError::fail)
                });
            matches!(outcome, Err(TestError::Fail(..)))
        };
        assert!(fails(BATCH_MAX), "{fault:?} was not seen");
        assert!(!fails(1), "{fault:?} is no fault of a batch");
    }
}

/// Steps, and sizes of batches up to `longest`. Short batches are more frequent.
fn batched(longest: usize) -> impl Strategy<Value = (Vec<Step>, Vec<usize>)> {
    let size = prop_oneof![3 => 1..=longest.min(16), 1 => 1..=longest];
    let sizes = proptest::collection::vec(size, 8);
    (proptest::collection::vec(step(), STREAM_LENGTH), sizes)
}

proptest! {
    #![proptest_config(Config { cases: 40, failure_persistence: None, ..Config::default() })]

    /// The same records give the same events, digest and state hash.
    #[test]
    fn two_runs_are_the_same(steps in proptest::collection::vec(step(), 200)) {
        let play = || {
            let mut pair = Pair::new(Fault::None, BOUNDS[0], steps[0].pick % 14);
            for step in &steps {
                let command = step.command(&pair.oracle);
                pair.tell(&command).map_err(TestCaseError::fail)?;
            }
            Ok::<_, TestCaseError>((pair.driver.machine.digest(), pair.driver.machine.state_hash()))
        };
        prop_assert_eq!(play()?, play()?);
    }

    /// The machine prefetches for later records of a batch: in a large venue for many, in a small one for two. Whatever
    /// these records are, and whatever bytes follow the batch, both give the same events.
    #[test]
    fn looking_ahead_changes_nothing(
        steps in proptest::collection::vec(step(), 400),
        sizes in proptest::collection::vec(1..60usize, 8),
        coming in proptest::collection::vec(any::<u8>(), 0..2000),
    ) {
        let levels_max = BOUNDS[usize::from(steps[0].pick % 2)].1;
        let allocation = steps[0].pick % 14;
        let pair = |orders_max| Pair::new(Fault::None, (orders_max, levels_max), allocation);
        let mut alone = pair(200);
        let mut commands = Vec::new();
        for step in &steps {
            let command = step.command(&alone.oracle);
            alone.tell(&command).map_err(TestCaseError::fail)?;
            commands.push(command);
        }
        let (mut far, mut near) = (pair(1 << 17), pair((1 << 17) - 1));
        far.driver.coming = coming;
        let mut rest = &commands[..];
        let mut events = 0;
        for size in sizes.iter().cycle() {
            let (batch, after) = rest.split_at(rest.len().min(*size));
            if batch.is_empty() {
                break;
            }
            rest = after;
            let said = far.driver.tell(batch);
            events += said.len();
            prop_assert_eq!(said, near.driver.tell(batch));
        }
        prop_assert_eq!(far.driver.machine.digest(), near.driver.machine.digest());
        // Story: one stream in some thousands has few events, because its first commands stop the venue. It made a
        // whole run fail. Such a stream proves little, so it does not count. If there were many of them, the run would
        // fail.
        prop_assume!(events > 40);
    }
}
