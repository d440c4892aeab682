//! Online migration of live orders: they get a new field while the venue trades, and the progress
//! is not observable.

use crate::common::*;
use lockstep_record::PartTag;

const FEATURE: &str = "reduced_percent_min";
/// More than one slice of the sweep, so that it needs several batches.
const ORDERS: u32 = 9_000;

/// A venue with many resting orders of 100 shares.
fn busy_venue() -> Driver {
    let mut driver = Driver::default();
    for mut command in small_venue() {
        if let Request::SetBounds(body) = &mut command.request {
            body.open_orders_max = 20_000;
            body.price_levels_max = 100;
        }
        driver.send(&[command]);
    }
    let order = |number| command(1, 1, enter(number, b'B', 100, 10_000));
    driver.send(&(1..=ORDERS).map(order).collect::<Vec<_>>());
    let output = driver.send(&one_of_each_kind());
    assert_eq!(output.len(), KINDS as usize, "{:?}", lines(&output));
    // Some orders are partly filled.
    driver.send(&[command(2, 1, enter(9_000, b'S', 130, 10_000))]);
    driver
}

const KINDS: u32 = 8;

/// Creates every kind of live order. In another system, an upgrade crashed only where transfers
/// were pending (tigerbeetle#3808).
fn one_of_each_kind() -> Vec<Command> {
    let order = |number: u32, change: fn(&mut lockstep_record::command::EnterOrder)| {
        let mut body = enter(number, b'S', 100, 20_000);
        change(&mut body);
        command(3, 1, body)
    };
    let until = u64::MAX.to_le_bytes();
    vec![
        order(1, |_| {}).option(PartTag::MAX_FLOOR, 20u32.to_le_bytes()),
        order(2, |body| body.display = b'N'),
        order(3, |_| {}).option(PartTag::STOP_PRICE, 5_000u64.to_le_bytes()),
        order(4, |body| body.time_in_force = b'6').option(PartTag::EXPIRE_DATE_TIME, until),
        order(5, |body| body.cross_type = b'C'),
        order(6, |_| {}).option(PartTag::POST_ONLY, "P"),
        order(7, |body| body.display = b'N')
            .option(PartTag::PRICE_TYPE, "R")
            .option(PartTag::PEG_OFFSET, 0i32.to_le_bytes()),
        order(8, |_| {}).option(PartTag::STOP_KIND, "T").option(PartTag::TRAIL_OFFSET, 500i32.to_le_bytes()),
    ]
}

/// Advances to the time of the planned activation, which the next batch applies.
fn wait_for_activation(driver: &mut Driver) {
    while driver.machine.is_migrating() {
        driver.send(&[]);
    }
    let at = driver.machine.next_deadline().unwrap();
    driver.timestamp = at.0 - 1;
}

/// Reduces, cancels and enters some orders, in all parts of the table.
fn trade(at: u32) -> Vec<Command> {
    let number = |part: u32| 1 + (at * 37 + part * 1_100) % ORDERS;
    let mut commands: Vec<_> =
        (0..8).map(|part| command(1, 1, cancel(number(part), [70, 50, 30, 0][part as usize % 4]))).collect();
    commands.push(command(3, 1, cancel(1 + at % KINDS, 80)));
    commands.push(command(2, 1, enter(9_001 + at, b'S', 130, 10_000)));
    commands.push(command(1, 1, enter(ORDERS + at + 1, b'B', 80, 10_000)));
    commands
}

/// Scenario: a node that started from a snapshot missed an initialisation and diverged at the next
/// upgrade (greenfield-cosmos-sdk#391). A different sweep order produced different hashes
/// (cosmos-sdk#10189).
#[test]
fn restart_at_any_batch_of_a_migration_converges() {
    let mut driver = busy_venue();
    driver.send(&[activate(FEATURE, 40)]);
    let mut started = vec![driver.copy()];
    wait_for_activation(&mut driver);
    let timestamp = driver.timestamp;
    let index = driver.index;
    // The copy applied no batches while the memory was being allocated.
    while started[0].index < index {
        started[0].send(&[]);
    }
    started[0].timestamp = timestamp;
    let mut batches = 0;
    for at in 0.. {
        let output = driver.send(&trade(at));
        for other in &mut started {
            assert_eq!(other.send(&trade(at)), output);
        }
        if !driver.machine.is_migrating() {
            break;
        }
        batches += 1;
        started.push(driver.copy());
    }
    assert!(batches >= 3, "the sweep had only {batches} batches");
    // Another activation after a revert, with a restart in between.
    let more = [&[revert(FEATURE)][..], &trade(50), &[activate(FEATURE, 60)], &trade(60)];
    for commands in more {
        let output = driver.send(commands);
        for other in &mut started {
            assert_eq!(other.send(commands), output);
        }
    }
    let until = driver.timestamp + 300_000_000;
    driver.timestamp = until;
    let output = driver.send(&trade(70));
    for other in &mut started {
        other.timestamp = until;
        assert_eq!(other.send(&trade(70)), output);
        assert_eq!(other.machine.state_hash(), driver.machine.state_hash());
        assert_eq!(other.machine.digest(), driver.machine.digest());
    }
}

#[test]
fn revert_during_migration_restores_the_original_state() {
    let mut changed = busy_venue();
    let mut same = busy_venue();
    let firm = || define_firm(1, b"ACME");
    let both = |changed: &mut Driver, same: &mut Driver, command: Command| {
        changed.send(&[command]);
        same.send(&[firm()]);
        same.timestamp = changed.timestamp;
    };
    // Before the activation, after it, and in the middle of the sweep.
    for batches in [None, Some(0), Some(2)] {
        let before = content(&changed.machine);
        both(&mut changed, &mut same, activate(FEATURE, 50));
        if let Some(batches) = batches {
            wait_for_activation(&mut changed);
            changed.send(&[]);
            assert_ne!(changed.machine.features().reduced_percent_min, 0);
            for _ in 0..batches {
                changed.send(&[]);
            }
            assert!(changed.machine.is_migrating());
        }
        assert!(content(&changed.machine) != before);
        both(&mut changed, &mut same, revert(FEATURE));
        assert!(!changed.machine.is_migrating());
        assert!(content(&changed.machine) == before);
        assert!(content(&changed.machine) == content(&same.machine));
    }
}

/// An order that is modified before the sweep reaches it is migrated first: its initial quantity is
/// the one before the reduction.
#[test]
fn a_client_cannot_reduce_an_order_too_far() {
    let mut driver = busy_venue();
    let last = ORDERS;
    let reduced = ORDERS - 1;
    driver.send(&[command(1, 1, cancel(reduced, 60)), activate(FEATURE, 50)]);
    wait_for_activation(&mut driver);
    let output = driver.send(&[
        command(1, 1, cancel(last, 60)),
        command(1, 1, cancel(last, 50)),
        command(1, 1, cancel(last, 49)),
        // Its quantity was 60 at the activation.
        command(1, 1, cancel(reduced, 30)),
        command(1, 1, modify(reduced, b'B', 29)),
    ]);
    assert!(driver.machine.is_migrating());
    assert_eq!(
        lines(&output),
        [
            "-: feature 7: 0 -> 50 A",
            "1: canceled #9000 40 U",
            "1: canceled #9000 10 U",
            "1: canceled #9000 50 U",
            "1: canceled #8999 30 U",
            "1: canceled #8999 30 U",
        ]
    );
}
