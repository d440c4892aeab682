//! A mass cancel runs in slices, so that other sessions can trade in between.
//!
//! Regression: a mass cancel or cancel-on-disconnect of 100,000 orders delayed all other clients
//! until the last order was cancelled.

use crate::common::*;
use lockstep_core::{Capacity, StateMachine};
use lockstep_record::command::*;
use lockstep_record::*;

const ORDERS: u32 = 3_000;

/// Session 1 has `ORDERS` sell orders of quantity 1 at 1.0000. The last three are stops that
/// trigger at 2.0000.
fn busy_venue() -> Driver {
    venue_with(ORDERS)
}

fn venue_with(orders: u32) -> Driver {
    let mut driver = Driver::default();
    let mut commands = small_venue();
    for command in &mut commands {
        match &mut command.request {
            Request::SetBounds(bounds) => bounds.open_orders_max = 20_000,
            Request::DefineSession(session) if session.session == 1 => {
                session.cancel_on_disconnect = 1;
            }
            _ => {}
        }
    }
    commands.extend((1..=orders).map(|number| {
        let order = command(1, 1, enter(number, b'S', 1, 10_000));
        if number <= orders - 3 { order } else { order.option(PartTag::STOP_PRICE, 9_000u64.to_le_bytes()) }
    }));
    driver.send(&commands);
    assert_eq!(driver.machine.open_order_count(), orders);
    driver
}

fn mass_cancel(number: u32) -> Command {
    let body = MassCancel { user_ref_num: number, firm: *b"    ", symbol: *b"        " };
    command(1, 1, body)
}

fn canceled(output: &[Output]) -> usize {
    let lines = lines(output);
    lines.iter().filter(|line| line.contains("canceled")).count()
}

/// Applies empty batches while work is due, like an idle leader.
fn idle(driver: &mut Driver) -> usize {
    let mut count = 0;
    while driver.machine.next_deadline().is_some_and(|at| at.0 <= driver.timestamp) {
        count += canceled(&driver.send(&[]));
    }
    count
}

#[test]
fn other_sessions_trade_between_the_slices_of_a_mass_cancel() {
    let mut driver = busy_venue();
    let output = driver.send(&[mass_cancel(ORDERS + 1)]);
    let first = canceled(&output);
    assert!((1_000..1_200).contains(&first), "{first}");
    // Another session trades with the next order that the cancel has not reached.
    let order = driver.send(&[command(2, 1, enter(1, b'B', 1, 10_000))]);
    assert!(lines(&order).iter().any(|line| line.starts_with("1: executed")));
    // Orders that come later are not cancelled.
    driver.send(&[command(1, 1, enter(ORDERS + 2, b'S', 1, 10_000))]);
    driver.reload().unwrap();
    assert!(idle(&mut driver) > 1_000);
    assert_eq!(driver.machine.open_order_count(), 1);
    assert_eq!(driver.machine.next_deadline(), None);
}

/// A replacement or a stop trigger gives an order a new reference, which must not let it escape the
/// cancel.
#[test]
fn order_cannot_escape_a_mass_cancel_in_progress() {
    let mut driver = busy_venue();
    driver.send(&[mass_cancel(ORDERS + 1)]);
    let output = driver.send(&[command(1, 1, replace(ORDERS - 3, ORDERS + 2, 5, 20_000))]);
    assert!(lines(&output).iter().all(|line| line.contains("canceled")), "{:?}", lines(&output));
    // A trade at 0.9000 triggers the stops.
    let output = driver.send(&[command(2, 1, enter(1, b'B', 1, 9_000)), command(3, 1, enter(1, b'S', 1, 9_000))]);
    let lines = lines(&output);
    assert!(lines.iter().any(|line| line.contains("executed")));
    assert!(lines.iter().all(|line| !line.contains("active")), "{lines:?}");
    idle(&mut driver);
    assert_eq!(driver.machine.open_order_count(), 0);
}

#[test]
fn cancel_on_disconnect_runs_in_slices_and_ends_before_the_close() {
    let mut driver = busy_venue();
    let output = driver.send(&[command(1, 1, Disconnect { connection: 0, reason: 1, _reserved: [0; 7] })]);
    let first = canceled(&output);
    assert!((1_000..1_200).contains(&first), "{first}");
    let output = driver.send(&[close_day()]);
    assert_eq!(first + canceled(&output), ORDERS as usize);
    assert_eq!(driver.machine.open_order_count(), 0);
}

/// Each mass cancel in progress takes a slot in the state, so their number is limited.
#[test]
fn a_ninth_mass_cancel_at_the_same_time_is_rejected() {
    const MANY: u32 = 15_000;
    let mut driver = venue_with(MANY);
    // Each cancel matches only this one bid, and has to visit all orders before it.
    driver.send(&[command(1, 1, enter(MANY + 1, b'B', 1, 5_000))]);
    let after = (2..=2_000).map(|at| command(1, 1, enter(MANY + at, b'S', 1, 10_000)));
    driver.send(&after.collect::<Vec<_>>());
    let cancels: Vec<Command> = (2_001..=2_020).map(|at| mass_cancel(MANY + at).option(PartTag::SIDE, "B")).collect();
    let mut detailed = driver.copy();
    detailed.send(&[activate("reject_reasons", 1)]);
    let output = lines(&detailed.send(&cancels));
    assert!(output.iter().any(|line| line.contains("rejected") && line.contains("0x114")), "{output:?}");
    let output = lines(&driver.send(&cancels));
    assert!(output.iter().any(|line| line.contains("rejected") && line.contains("0x0F")), "{output:?}");
    idle(&mut driver);
    let output = driver.send(&[mass_cancel(MANY + 2_030)]);
    assert!(canceled(&output) >= 1_000);
}

/// Regression: the revert of `professional_customers` scanned all live orders and cancelled the
/// matching ones in one record. With a million orders, this blocked trading for 100 ms.
#[test]
fn feature_only_orders_are_cancelled_in_slices() {
    const EACH: u32 = 400;
    let mut driver = busy_venue();
    driver.send(&[activate("professional_customers", 1)]);
    let professional = |session: u32, number: u32| {
        let order = command(session, 1, enter(number, b'S', 1, 20_000));
        order.option(PartTag::CUSTOMER_TYPE, "P")
    };
    for session in [2, 3] {
        let orders = (1..=EACH).map(|number| professional(session, number));
        driver.send(&orders.collect::<Vec<_>>());
    }
    // The first slice only visits orders of session 1.
    let output = lines(&driver.send(&[revert("professional_customers")]));
    assert_eq!(output, ["-: feature 9: 1 -> 0 R"]);
    driver.reload().unwrap();
    // Other sessions trade in between, including with the remaining orders. None of these can
    // escape the cancel.
    let output = lines(&driver.send(&[
        command(1, 1, enter(ORDERS + 1, b'B', 1, 10_000)),
        command(3, 1, replace(EACH, EACH + 1, 5, 21_000)),
        professional(3, EACH + 2),
    ]));
    assert!(output.iter().any(|line| line.contains("executed")), "{output:?}");
    assert!(output.contains(&format!("3: canceled #{EACH} 1 W")), "{output:?}");
    assert!(output.iter().any(|line| line.contains("rejected")), "{output:?}");
    let mut slices = 0;
    while driver.machine.next_deadline().is_some() {
        let canceled = canceled(&driver.send(&[]));
        assert!(canceled <= 101, "{canceled} in one batch");
        driver.reload().unwrap();
        slices += 1;
    }
    assert!(slices >= 4, "{slices}");
    assert_eq!(driver.machine.open_order_count(), ORDERS - 1);
    let left = (2..=3).map(|id| driver.machine.open_orders(SessionId(id)).count());
    assert_eq!(left.sum::<usize>(), 0);
}

/// Regression: a publisher that sized its tables on demand had other collisions in its order counts. It then sliced a
/// Mass Cancel that the engine completed at once, so their states diverged.
#[test]
fn a_mass_cancel_does_not_depend_on_the_reserved_orders() {
    let digests = [None, Some(4_000)].map(|orders_reserved| {
        let machine = StateMachine::new(Capacity { orders_reserved, ..Capacity::default() });
        let mut driver = venue_of(Driver { machine, ..Driver::default() });
        let in_group = |command: Command, group: u32| command.option(PartTag::GROUP_ID, (group as u16).to_le_bytes());
        let mut commands = vec![bounds(1 << 17, 32)];
        commands.extend((1..=ORDERS).map(|number| in_group(command(1, 1, enter(number, b'S', 1, 10_000)), number)));
        driver.send(&commands);
        for at in 1..=30 {
            driver.send(&[in_group(mass_cancel(ORDERS + at), ORDERS - at)]);
            idle(&mut driver);
        }
        driver.machine.digest()
    });
    assert_eq!(digests[0], digests[1]);
}
