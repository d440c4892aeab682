//! Measures the longest batch of a day roll with 1,000,000 GTC and 100,000 day orders, while a client trades:
//!
//! `cargo test --release -p lockstep-core --test scale -- --ignored --nocapture`
//!
//! Each case runs three times, and each batch counts with its shortest time, which leaves out preemption.

use crate::common::*;
use lockstep_record::batch::BatchKind;
use lockstep_record::command::*;
use lockstep_record::event::*;
use lockstep_record::*;
use std::time::{Duration, Instant};

const ORDERS: u32 = 1_100_000;
const LEVELS: u32 = 1_000;
/// Requests in each batch while expired orders wait.
const REQUESTS: u32 = 16;
const DEADLINE: u64 = 1 << 40;

#[derive(Clone, Copy, PartialEq, Debug)]
enum Case {
    /// Every eleventh order is a day order, in 1,000 instruments and 100 sessions.
    Spread,
    /// The same in one instrument and one session.
    OneBook,
    /// One instrument and session, and all day orders are ahead of all GTC orders.
    DayOrdersAhead,
    /// As `OneBook`, with GTD orders instead of GTC orders. They expire with the roll, and the client only adds orders.
    OneDeadline,
}

#[derive(Default)]
struct Counts {
    executions: u32,
    expired: u32,
    limited: u32,
}

impl EventSink for Counts {
    fn deliver(&mut self, _: &Delivery, event: Event<'_>) {
        match event {
            Event::Executed(_) => self.executions += 1,
            Event::Canceled(it) if it.reason == CancelReason::WorkLimit => self.limited += 1,
            Event::Canceled(it) if it.reason != CancelReason::ImmediateOrCancel => self.expired += 1,
            _ => {}
        }
    }

    fn control(&mut self, _: &Control) {}
}

#[allow(clippy::disallowed_methods)] // a measurement
fn timed(driver: &mut Driver, commands: impl Iterator<Item = Command>, counts: &mut Counts) -> Duration {
    let mut records = Records::default();
    commands.for_each(|command| command.write(&mut records));
    let batch = driver.batch(BatchKind::Commands, records.count);
    records.with(|bytes| {
        let start = Instant::now();
        driver.machine.apply(&batch, bytes, counts).unwrap();
        start.elapsed()
    })
}

fn venue(case: Case, instruments: u32, sessions: u32) -> Driver {
    let bounds = SetBounds {
        open_orders_max: ORDERS + 400_000,
        instruments_max: instruments,
        sessions_max: sessions + 1,
        firms_max: 1,
        price_levels_max: 200_000,
        _reserved: [0; 12],
    };
    let mut commands = vec![
        operator(bounds),
        // The defaults of a node.
        risk_bounds(1 << 18, 1 << 18, 4_096),
        define_firm(1, b"ACME"),
    ];
    commands.extend((1..=sessions + 1).map(|id| define_session(id, 1, &crate::user(id))));
    commands.extend((1..=instruments).map(|id| define_instrument(id, &crate::symbol(id), 100, 1)));
    commands.push(open_day(20_250_101));
    commands.extend((1..=sessions + 1).map(|id| login(id, &crate::user(id), 1)));
    let mut driver = Driver::default();
    driver.send(&commands);
    let bid = |at: u32| {
        let is_day = at.is_multiple_of(11);
        let level = at / instruments % (LEVELS / instruments.min(10));
        let level = if is_day && case == Case::DayOrdersAhead { level + LEVELS } else { level };
        let mut body = enter(at + 1, b'B', 10, 10_000 + i64::from(level) * 100);
        body.symbol = crate::symbol(1 + at % instruments);
        let is_gtd = !is_day && case == Case::OneDeadline;
        body.time_in_force = b"106"[usize::from(is_day) + 2 * usize::from(is_gtd)];
        let order = command(1 + at / 7 % sessions, 1, body);
        if is_gtd { order.option(PartTag::EXPIRE_DATE_TIME, DEADLINE.to_le_bytes()) } else { order }
    };
    for first in (0..ORDERS).step_by(1_000) {
        timed(&mut driver, (first..first + 1_000).map(bid), &mut Counts::default());
    }
    assert_eq!(driver.machine.open_order_count(), ORDERS);
    driver
}

/// The time of the roll's batch and of each later one until the expired orders are gone.
fn run(case: Case) -> (Vec<Duration>, Counts) {
    let (instruments, sessions) = if case == Case::Spread { (1_000, 100) } else { (1, 1) };
    let mut driver = venue(case, instruments, sessions);
    let mut counts = Counts::default();
    driver.timestamp = DEADLINE;
    let mut times = vec![timed(&mut driver, [roll_day(20_250_102)].into_iter(), &mut counts)];
    let request = |number: u32| {
        let mut body = enter(number, b'S', 10, 900_000);
        if case != Case::OneDeadline && number.is_multiple_of(REQUESTS / 2) {
            body.price = 10_000;
            body.time_in_force = b'3';
        }
        body.symbol = crate::symbol(1 + number % instruments);
        command(sessions + 1, 1, body)
    };
    while driver.machine.next_deadline() == Some(Timestamp(driver.timestamp)) {
        let first = times.len() as u32 * REQUESTS;
        times.push(timed(&mut driver, (first..first + REQUESTS).map(request), &mut counts));
    }
    let is_gtd = case == Case::OneDeadline;
    assert_eq!(counts.expired, if is_gtd { ORDERS } else { ORDERS / 11 });
    assert!(is_gtd || counts.executions != 0);
    (times, counts)
}

#[test]
#[ignore = "a measurement for a release build"]
fn longest_batch_of_a_roll() {
    for case in [Case::Spread, Case::OneBook, Case::DayOrdersAhead, Case::OneDeadline] {
        let (mut times, counts) = run(case);
        for _ in 0..2 {
            let again = times.iter_mut().zip(run(case).0);
            again.for_each(|(time, again)| *time = again.min(*time));
        }
        let roll = times[0];
        times.sort_unstable();
        let median = times[times.len() / 2];
        let longest = times[times.len() - 1];
        let over = times.iter().filter(|time| **time > Duration::from_millis(1)).count();
        println!(
            "{case:?}: roll {roll:?}; {} batches: median {median:?}, longest {longest:?}, {over} above 1 ms; \
             {} orders cancelled for the work limit",
            times.len(),
            counts.limited
        );
    }
}

/// The time of a roll that deletes 5,000 settled contracts of 10,000.
fn roll_with_deletions() -> Duration {
    let bounds = SetBounds {
        open_orders_max: 64,
        instruments_max: 10_000,
        sessions_max: 1,
        firms_max: 1,
        price_levels_max: 64,
        _reserved: [0; 12],
    };
    let mut driver = Driver::default();
    driver.send(&[operator(bounds), risk_bounds(10_000, 0, 0), open_day(20_250_101)]);
    let list = |id| define_contract(id, &crate::symbol(id), DEADLINE << (id % 2));
    driver.send(&(1..=10_000).map(list).collect::<Vec<_>>());
    driver.timestamp = DEADLINE;
    driver.send(&(1..=5_000).map(|at| settle_instrument(2 * at, 0)).collect::<Vec<_>>());
    let roll = [roll_day(20_250_102)].into_iter();
    let time = timed(&mut driver, roll, &mut Counts::default());
    assert_eq!(driver.machine.instruments().count(), 5_000);
    time
}

#[test]
#[ignore = "a measurement for a release build"]
fn roll_that_deletes_contracts() {
    let time = (0..3).map(|_| roll_with_deletions()).min();
    println!("a roll that deletes 5,000 of 10,000 contracts: {time:?}");
}
