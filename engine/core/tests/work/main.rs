//! The cost of a request depends on what it executes or cancels, plus a logarithm, not on the number of resting orders.
//!
//! With 100,000 resting orders, one small request used to keep the engine busy for milliseconds.
//! Each pegged order was compared with each adjacent order; a fill-or-kill order with self-trade
//! prevention, and a pro-rata allocation of quantity 1, visited all orders at a price; a mass
//! cancel without any matching order visited all orders of the session. These tests count steps
//! instead of measuring time: the orders, price levels and tree nodes visited. Only debug builds
//! count them.
//!
//! The feature `work_max` also limits the number of executions of a request.
#![cfg(debug_assertions)]

mod adversary;

use common::*;
use lockstep_prefetch::work;
use lockstep_record::batch::BatchKind;
use lockstep_record::command::*;
use lockstep_record::*;
use lockstep_testkit_core as common;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// More than `looks_max` and a slice of a mass cancel together, but far fewer than the resting orders.
const STEPS_MAX: u64 = 2_600;
/// A search tree is a few dozen steps deep.
const SEARCH_MAX: u64 = 800;

/// Steps are counted for the whole process, so only one test may run at a time.
fn run_exclusively() -> MutexGuard<'static, ()> {
    static RUNNING: Mutex<()> = Mutex::new(());
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}

struct Venue {
    driver: Driver,
    /// Last user reference number of each session.
    numbers: [u32; 4],
}

impl Venue {
    fn new(allocation: u8) -> Self {
        let mut driver = Driver::default();
        let mut commands = small_venue();
        for command in &mut commands {
            if let Request::SetBounds(bounds) = &mut command.request {
                bounds.open_orders_max = 500_000;
                bounds.price_levels_max = 200_000;
            }
            if matches!(&command.request, Request::DefineInstrument(body) if body.instrument == 1) {
                *command = command.clone().option(PartTag::ALLOCATION, [allocation]);
            }
        }
        apply(&mut driver, &commands);
        Self { driver, numbers: [0; 4] }
    }

    fn order(&mut self, session: u32, side: u8, quantity: u32, price: i64) -> Command {
        let number = &mut self.numbers[session as usize];
        *number += 1;
        command(session, 1, enter(*number, side, quantity, price))
    }

    /// Adds `count` orders of session 1, each made by `make`.
    fn rest(&mut self, count: u32, make: impl Fn(&mut Self, u32) -> Command) {
        let commands: Vec<Command> = (0..count).map(|at| make(self, at)).collect();
        let before = self.driver.machine.open_order_count();
        for chunk in commands.chunks(1_000) {
            apply(&mut self.driver, chunk);
        }
        assert_eq!(self.driver.machine.open_order_count(), before + count);
    }

    /// Number of steps of one request, and its events.
    fn steps(&mut self, command: Command) -> (u64, Vec<String>) {
        let before = work::steps();
        let output = apply(&mut self.driver, &[command]);
        (work::steps() - before, lines(&output))
    }

    /// A mass cancel of session 1.
    fn mass_cancel(&mut self, firm: &str, symbol: &str, options: &[(PartTag, Vec<u8>)]) -> (u64, Vec<String>) {
        self.numbers[1] += 1;
        let body = MassCancel {
            user_ref_num: self.numbers[1],
            firm: firm.as_bytes().try_into().unwrap(),
            symbol: symbol.as_bytes().try_into().unwrap(),
        };
        let mut command = command(1, 1, body);
        for (tag, value) in options {
            command = command.option(*tag, value);
        }
        self.steps(command)
    }
}

fn apply(driver: &mut Driver, commands: &[Command]) -> Vec<Output> {
    let mut records = Records::default();
    for command in commands {
        command.write(&mut records);
    }
    driver.try_apply(BatchKind::Commands, &records).unwrap()
}

fn pegged(mut order: Command) -> Command {
    if let Request::EnterOrder(body) = &mut order.request {
        body.display = b'N';
    }
    order.option(PartTag::PRICE_TYPE, "R")
}

fn at_midpoint(order: Command) -> Command {
    let mut order = pegged(order);
    order.parts.clear();
    order.option(PartTag::PRICE_TYPE, "M")
}

fn immediate(mut order: Command) -> Command {
    if let Request::EnterOrder(body) = &mut order.request {
        body.time_in_force = b'3';
    }
    order
}

fn fill_or_kill(order: Command, quantity: u32) -> Command {
    immediate(order).option(PartTag::MIN_QUANTITY, quantity.to_le_bytes())
}

#[test]
fn a_request_costs_no_more_with_ten_times_as_many_orders() {
    let _exclusive = run_exclusively();
    for count in [10_000, 100_000] {
        beside_pegged_orders(count);
        with_a_minimum(count);
        of_a_pro_rata_price(count);
        cancels_of_many(count);
    }
}

/// An order next to pegged orders with many different limits, while quotes move.
fn beside_pegged_orders(count: u32) {
    let mut venue = Venue::new(b'F');
    let quote = [venue.order(2, b'B', 1, 50_000), venue.order(2, b'S', 1, 900_000)];
    apply(&mut venue.driver, &quote);
    venue.rest(count, |venue, at| {
        let order = venue.order(1, b'B', 1, 10_000 + i64::from(at % 5_000) * 100);
        pegged(order)
    });
    let order = venue.order(3, b'B', 1, 49_000);
    let (steps, output) = venue.steps(order);
    assert!(steps < SEARCH_MAX && output.len() == 1, "{count}: {steps}");
    // A better quote, and back.
    let order = venue.order(3, b'B', 1, 400_000);
    let (steps, output) = venue.steps(order);
    assert!(steps < SEARCH_MAX && output.len() == 1, "{count}: {steps}, {output:?}");
    let number = venue.numbers[3];
    let (steps, output) = venue.steps(command(3, 1, cancel(number, 0)));
    assert!(steps < SEARCH_MAX && output.len() == 1, "{count}: {steps}");
    // Trade a quantity of 3 with them.
    let order = venue.order(3, b'S', 4, 50_000);
    let (steps, output) = venue.steps(immediate(order));
    assert!(steps < SEARCH_MAX && output.len() == 9, "{count}: {steps}, {output:?}");
}

/// Fill-or-kill orders that cannot trade enough, with all orders at one price and at many.
fn with_a_minimum(count: u32) {
    for spread in [0, 100] {
        let mut venue = Venue::new(b'F');
        venue.rest(count, |venue, at| venue.order(1, b'S', 1, 10_000 + i64::from(at) * spread));
        for mode in ["", "N", "O", "D"] {
            let order = venue.order(2, b'B', count + 1, 199_999_000);
            let mut order = fill_or_kill(order, count + 1);
            if !mode.is_empty() {
                order = order.option(PartTag::SELF_TRADE_PREVENTION, mode);
            }
            let (steps, output) = venue.steps(order);
            let killed = output.len() == 2 && output[1].contains("canceled");
            assert!(steps < STEPS_MAX && killed, "{count} {mode}: {steps}, {output:?}");
        }
    }
}

/// Takes a small quantity at a price where every order is eligible for an allocation.
fn of_a_pro_rata_price(count: u32) {
    let mut venue = Venue::new(b'P');
    venue.rest(count, |venue, at| venue.order(1, b'S', 1 + at % 7, 10_000));
    for (quantity, mode) in [(1, "N"), (10, "O")] {
        let order = immediate(venue.order(2, b'B', quantity, 10_000));
        let order = order.option(PartTag::SELF_TRADE_PREVENTION, mode);
        let (steps, output) = venue.steps(order);
        assert!(steps < SEARCH_MAX, "{count}: {steps}");
        assert!((3..=21).contains(&output.len()), "{output:?}");
    }
}

/// Mass cancels that match no order, for each kind of filter; some that match few orders; and one that matches all.
fn cancels_of_many(count: u32) {
    let mut venue = Venue::new(b'F');
    // The session's oldest order is the only one in its instrument, its newest the only one in its group.
    let mut oldest = venue.order(1, b'B', 10, 10_000);
    if let Request::EnterOrder(body) = &mut oldest.request {
        body.symbol = *b"BBBB    ";
    }
    apply(&mut venue.driver, &[oldest]);
    venue.rest(count, |venue, _| venue.order(1, b'S', 1, 10_000));
    let newest = venue.order(1, b'S', 1, 10_000);
    let group = |id: u16| vec![(PartTag::GROUP_ID, id.to_le_bytes().to_vec())];
    let newest = newest.option(PartTag::GROUP_ID, 7u16.to_le_bytes());
    apply(&mut venue.driver, &[newest]);

    let side = |letter: u8| vec![(PartTag::SIDE, vec![letter])];
    let any = "        ";
    let none = [
        ("    ", "AAAA    ", side(b'B')),
        ("    ", any, side(b'T')),
        ("    ", "BBBB    ", side(b'S')),
        ("    ", "BBBB    ", group(7)),
        ("    ", any, group(5)),
        ("BEST", any, vec![]),
    ];
    for (firm, symbol, options) in none {
        let (steps, output) = venue.mass_cancel(firm, symbol, &options);
        assert!(steps < SEARCH_MAX && output.len() == 1, "{count} {firm} {symbol} {options:?}: {steps}, {output:?}");
    }
    for (symbol, options) in [("BBBB    ", vec![]), (any, group(7))] {
        let (steps, output) = venue.mass_cancel("    ", symbol, &options);
        assert!(steps < SEARCH_MAX && output.len() == 2, "{count} {symbol} {options:?}: {steps}, {output:?}");
    }
    let (steps, output) = venue.mass_cancel("    ", any, &[]);
    assert!(steps < 8 * STEPS_MAX, "{count}: {steps}");
    assert!((1_000..2_000).contains(&output.len()), "{}", output.len());
}

/// The default of `work_max`.
const WORK_MAX: u32 = 10_000;
/// A few searches for each execution.
const WORK_STEPS_MAX: u64 = 200 * WORK_MAX as u64;

/// An order with a display size of 1.
fn iceberg(order: Command) -> Command {
    order.option(PartTag::MAX_FLOOR, 1u32.to_le_bytes())
}

fn count(output: &[String], text: &str) -> u32 {
    output.iter().filter(|line| line.contains(text)).count() as u32
}

impl Venue {
    /// Checks that the last event cancels this quantity because of the work limit, and that no book
    /// is crossed.
    #[track_caller]
    fn assert_limited(&self, output: &[String], quantity: u32) {
        let last = output.last().unwrap();
        let is_limited = last.contains("canceled") && last.ends_with(&format!(" {quantity} L"));
        assert!(is_limited, "{last}, after {} events", output.len());
        self.driver.machine.check_invariants().unwrap();
    }

    /// Applies the empty batches that the machine requests, each after a reload. Returns the events
    /// of each.
    fn drain(&mut self) -> Vec<Vec<String>> {
        let mut batches = Vec::new();
        while self.driver.machine.next_deadline().is_some() {
            self.driver.reload().unwrap();
            batches.push(lines(&self.driver.send(&[])));
        }
        batches
    }
}

/// Regression: one valid order against 9,900 iceberg orders caused 990,000 executions. Every node
/// was busy for up to half a second, the leader changed up to four times, and all other
/// participants were disconnected.
#[test]
fn an_order_against_icebergs_is_cancelled_at_the_work_limit() {
    let _exclusive = run_exclusively();
    for allocation in *b"FP" {
        let mut venue = Venue::new(allocation);
        venue.rest(990, |venue, _| iceberg(venue.order(1, b'S', 100, 10_000)));
        let order = venue.order(2, b'B', 99_000, 10_000);
        let (steps, output) = venue.steps(order);
        assert_eq!(count(&output, "2: executed"), WORK_MAX);
        assert!(steps < WORK_STEPS_MAX, "{steps}");
        venue.assert_limited(&output, 99_000 - WORK_MAX);

        let order = venue.order(2, b'B', 50_000, 9_000);
        let replacement = command(2, 1, replace(2, 3, 50_000, 10_000));
        venue.driver.send(&[order]);
        let (_, output) = venue.steps(replacement);
        venue.assert_limited(&output, 50_000 - WORK_MAX);

        // Self-trade prevention trades nothing but costs as much.
        let order = venue.order(1, b'B', 50_000, 10_000);
        let (_, output) = venue.steps(order.option(PartTag::SELF_TRADE_PREVENTION, "D"));
        venue.assert_limited(&output, 50_000 - WORK_MAX);

        venue.driver.send(&[activate("work_max", 7)]);
        let order = venue.order(3, b'B', 10, 10_000);
        let (_, output) = venue.steps(order);
        venue.assert_limited(&output, 3);
    }
}

/// The displayed quantity is enough, so the search by price levels succeeds. But the reserves at the better price trade
/// first, and the work limit would stop the order half filled.
#[test]
fn fill_or_kill_trades_all_or_nothing_under_the_work_limit() {
    let _exclusive = run_exclusively();
    for allocation in *b"FP" {
        let mut venue = Venue::new(allocation);
        venue.rest(200, |venue, _| iceberg(venue.order(1, b'S', 100, 10_000)));
        venue.rest(1, |venue, _| venue.order(1, b'S', 500_000, 10_100));
        let order = fill_or_kill(venue.order(2, b'B', 30_000, 10_100), 30_000);
        let (steps, output) = venue.steps(order);
        assert!(output.len() == 2, "{} events", output.len());
        assert!(steps < 2 * u64::from(WORK_MAX) + STEPS_MAX, "{steps}");
        venue.assert_limited(&output, 30_000);

        venue.driver.send(&[activate("work_max", 25_000)]);
        let order = fill_or_kill(venue.order(2, b'B', 30_000, 10_100), 30_000);
        let (_, output) = venue.steps(order);
        assert_eq!(count(&output, "2: executed"), 20_001);
        assert_eq!(count(&output, "canceled"), 0);
    }
}

/// The rounding remainder is known only after visiting every order that gets an allocation.
#[test]
fn a_pro_rata_round_beyond_the_work_limit_does_not_visit_all_orders() {
    let _exclusive = run_exclusively();
    let mut venue = Venue::new(b'P');
    venue.driver.send(&[activate("work_max", 10)]);
    venue.rest(20_000, |venue, _| venue.order(1, b'S', 4, 10_000));
    let order = venue.order(2, b'B', 50_000, 10_000);
    let (steps, output) = venue.steps(order);
    assert!(steps < STEPS_MAX, "{steps}");
    venue.assert_limited(&output, 50_000 - 10 * 2);
}

/// A single trade can trigger every stop of an instrument. Their owners are not at fault, so no
/// stop is cancelled.
#[test]
fn triggered_stops_beyond_the_work_limit_act_later_in_their_order() {
    let _exclusive = run_exclusively();
    let mut venue = Venue::new(b'F');
    venue.rest(12_000, |venue, _| {
        let order = venue.order(1, b'B', 1, 10_000);
        order.option(PartTag::STOP_PRICE, 10_000u64.to_le_bytes())
    });
    let offer = venue.order(3, b'S', 20_000, 10_000);
    venue.driver.send(&[offer]);
    let order = venue.order(2, b'B', 1, 10_000);
    let (_, first) = venue.steps(order);
    // A stop counts for its trigger, its activation and its execution. The order has triggered
    // 10,000.
    assert_eq!(count(&first, "1: active"), 0);
    let later = venue.drain();
    let acted: Vec<_> = later.iter().map(|output| count(output, "1: active")).collect();
    assert_eq!(acted, [4_000, 5_000, 3_000]);
    let output = first.iter().chain(later.iter().flatten());
    let executed = output.filter(|line| line.starts_with("1: executed"));
    let in_order = (1..=12_000).map(|number| format!("#{number}"));
    assert!(executed.map(|line| line.split(' ').nth(2).unwrap()).eq(in_order));
}

/// Finding the stops that a trade reaches also counts as work.
#[test]
fn a_trade_triggers_no_more_stops_than_the_work_limit() {
    let _exclusive = run_exclusively();
    let script = |moves_back: bool| {
        let mut venue = Venue::new(b'F');
        venue.rest(5, |venue, _| {
            let order = venue.order(1, b'B', 1, 5_000);
            order.option(PartTag::STOP_PRICE, 10_000u64.to_le_bytes())
        });
        let mut batch = vec![
            activate("work_max", 3),
            venue.order(3, b'B', 1, 9_000),
            venue.order(3, b'S', 1, 10_000),
            venue.order(2, b'B', 1, 10_000),
        ];
        batch.extend(moves_back.then(|| venue.order(2, b'S', 1, 9_000)));
        let output = [lines(&venue.driver.send(&batch)), venue.drain().concat()].concat();
        assert_eq!(count(&output, "canceled"), 0);
        count(&output, "1: active")
    };
    assert_eq!(script(false), 5);
    // The price no longer reaches the other two, so they stay untriggered.
    assert_eq!(script(true), 3);
}

/// One better quote can make any number of pegged orders cross.
#[test]
fn pegged_orders_beyond_the_work_limit_trade_later() {
    let _exclusive = run_exclusively();
    let mut venue = Venue::new(b'F');
    let quote = [venue.order(3, b'B', 1, 10_000), venue.order(3, b'S', 1, 10_300)];
    venue.driver.send(&quote);
    venue.rest(24_000, |venue, at| {
        let (session, side, limit) = [(1, b'B', 20_000), (2, b'S', 100)][at as usize % 2];
        at_midpoint(venue.order(session, side, 1, limit))
    });
    let order = venue.order(3, b'S', 1, 10_200);
    let (_, output) = venue.steps(order);
    // A pegged order counts for its activation and its execution.
    assert_eq!(count(&output, "1: executed"), WORK_MAX / 2);
    assert_eq!(count(&venue.drain().concat(), "1: executed"), 7_000);
    assert_eq!(venue.driver.machine.open_order_count(), 3);
}

/// The order has executable quantity left, as it would at a collar. It has not reached the collar,
/// so it must not halt the instrument.
#[test]
fn an_order_at_the_work_limit_calls_no_volatility_auction() {
    let _exclusive = run_exclusively();
    let mut venue = Venue::new(b'F');
    let collared = define_instrument(1, b"AAAA    ", 100, 1)
        .option(PartTag::DYNAMIC_COLLAR, 1_000u32.to_le_bytes())
        .option(PartTag::COLLAR_ACTION, "V");
    venue.driver.send(&[collared, activate("work_max", 3)]);
    venue.rest(6, |venue, _| venue.order(1, b'S', 1, 10_000));
    // The collar lies around the last trade.
    let first = venue.order(2, b'B', 1, 10_000);
    venue.driver.send(&[first]);
    let order = venue.order(2, b'B', 5, 10_000);
    let (_, output) = venue.steps(order);
    venue.assert_limited(&output, 2);
}

/// Only a resting order is continued from the backlog.
#[test]
fn a_new_pegged_order_is_cancelled_at_the_work_limit() {
    let _exclusive = run_exclusively();
    let mut venue = Venue::new(b'F');
    let commands = [activate("work_max", 3), venue.order(3, b'B', 1, 10_000), venue.order(3, b'S', 1, 10_200)];
    venue.driver.send(&commands);
    venue.rest(5, |venue, _| at_midpoint(venue.order(1, b'S', 1, 100)));
    let order = at_midpoint(venue.order(2, b'B', 5, 20_000));
    let (_, output) = venue.steps(order);
    venue.assert_limited(&output, 2);
}

fn with_time_in_force(mut order: Command, time_in_force: u8) -> Command {
    if let Request::EnterOrder(body) = &mut order.request {
        body.time_in_force = time_in_force;
    }
    order
}

/// Applies empty batches until no work is pending. Returns the most steps and the most events of one.
fn longest_slice(venue: &mut Venue) -> (u64, usize) {
    let mut most = (0, 0);
    while venue.driver.machine.next_deadline() == Some(Timestamp(venue.driver.timestamp)) {
        let before = work::steps();
        let events = apply(&mut venue.driver, &[]).len();
        most = (most.0.max(work::steps() - before), most.1.max(events));
    }
    most
}

#[test]
fn a_roll_its_slices_and_the_orders_between_them_cost_no_more_with_ten_times_as_many_orders() {
    let _exclusive = run_exclusively();
    for count in [11_000, 110_000] {
        let mut venue = Venue::new(b'F');
        venue.rest(count, |venue, at| {
            let order = venue.order(1, b'B', 1, 10_000);
            with_time_in_force(order, if at % 11 == 0 { b'0' } else { b'1' })
        });
        let (steps, _) = venue.steps(roll_day(20_250_102));
        assert!(steps < 100, "{count}: {steps}");
        // The first slice has removed the expired orders among the first 500 or so.
        let sell = venue.order(2, b'S', 1_000, 10_000);
        let (steps, output) = venue.steps(fill_or_kill(sell, 1_000));
        let executed = output.iter().filter(|line| line.contains("executed")).count();
        assert!(steps < 4 * STEPS_MAX && executed == 2_000, "{count}: {steps}, {executed}");
        let (steps, events) = longest_slice(&mut venue);
        assert!(steps < STEPS_MAX && (1..=100).contains(&events), "{count}: {steps}, {events}");
        assert_eq!(venue.driver.machine.open_order_count(), count / 11 * 10 - 1_000);
    }
}

/// Regression: one batch cancelled all orders with the same deadline.
#[test]
fn orders_with_one_deadline_are_removed_in_slices() {
    let _exclusive = run_exclusively();
    let mut venue = Venue::new(b'F');
    let deadline = 1_000_000u64;
    venue.rest(50_000, |venue, _| {
        let order = with_time_in_force(venue.order(1, b'B', 1, 10_000), b'6');
        order.option(PartTag::EXPIRE_DATE_TIME, deadline.to_le_bytes())
    });
    venue.driver.timestamp = deadline;
    let sell = venue.order(2, b'S', 1, 10_000);
    let (_, output) = venue.steps(sell);
    // One slice, Accepted, `work_max` expired orders, and the order itself.
    assert_eq!(output.len(), 100 + 1 + 10_000 + 1);
    assert_eq!(output.last().unwrap(), "2: canceled #1 1 L");
    let (steps, events) = longest_slice(&mut venue);
    assert!(steps < 2 * STEPS_MAX && events == 100, "{steps}, {events}");
    assert_eq!(venue.driver.machine.open_order_count(), 0);
}

/// An allocation needs a price without expired orders, but only the first order has to search it.
#[test]
fn a_pro_rata_price_is_searched_for_expired_orders_once() {
    let _exclusive = run_exclusively();
    let mut venue = Venue::new(b'P');
    venue.rest(50_000, |venue, at| {
        let order = venue.order(1, b'B', 1, 10_000);
        with_time_in_force(order, if at % 11 == 0 { b'0' } else { b'1' })
    });
    venue.steps(roll_day(20_250_102));
    let [first, second] = [(); 2].map(|()| {
        let sell = venue.order(2, b'S', 1, 10_000);
        let (steps, output) = venue.steps(sell);
        assert!(output.last().unwrap().contains("executed"), "{output:?}");
        steps
    });
    assert!(first > 45_000 && second < STEPS_MAX, "{first}, {second}");
}

/// Regression: if a market order set the range of an auction's price, each indication visited all price levels.
#[test]
fn an_indication_visits_only_the_levels_that_would_trade() {
    let _exclusive = run_exclusively();
    let mut venue = Venue::new(b'F');
    venue.rest(2_000, |venue, at| venue.order(1, b'S', 1, 10_000 + i64::from(at) * 100));
    let mut on_close = venue.order(2, b'B', 3, Price::MARKET.0);
    if let Request::EnterOrder(body) = &mut on_close.request {
        body.cross_type = b'C';
    }
    venue.rest(1, |_, _| on_close.clone());
    let (steps, output) = venue.steps(set_state(1, lockstep_core::inspect::TradingState::ClosingAuction as u8));
    assert!(steps < 100 && count(&output, "10200") == 1, "{steps}, {output:?}");
}

/// Regression: an indicative price compared all ladders at each crossed level, twice.
#[test]
fn an_indication_passes_crossed_levels_a_leaf_at_a_time() {
    let _exclusive = run_exclusively();
    let mut venue = Venue::new(b'F');
    apply(&mut venue.driver, &[set_state(1, b'C'), set_state(1, b'P')]);
    venue.rest(1_600, |venue, at| venue.order(1, b'B', 1, 1_000_000 + 100 * i64::from(at)));
    venue.rest(1_600, |venue, at| venue.order(2, b'S', 1, 1_000_000 - 100 * i64::from(at)));
    let (steps, lines) = venue.steps(set_state(1, b'O'));
    assert_eq!(lines[1], "-: 1 would trade 1600 @1000000, 0 N over");
    assert!(steps < 3_200 / 16 + 100, "{steps} steps");
}

/// Regression: an order that one reserve filled had first visited all price levels, and nothing was charged for that.
#[test]
fn a_scan_reports_the_visits_that_lead_to_no_execution() {
    struct Visits(u32);
    impl event::EventSink for Visits {
        fn deliver(&mut self, _: &event::Delivery, _: event::Event<'_>) {}
        fn control(&mut self, _: &event::Control) {}
        fn scanned_in_vain(&mut self, session: SessionId, visits: u32) {
            assert_eq!(session, SessionId(2));
            self.0 += visits;
        }
    }
    let _exclusive = run_exclusively();
    // The levels display 599, and a reserve at the best price has 500 more. A scan that misses visits each order again
    // to find that no reserve is left.
    for (minimum, expected) in [(599, 0), (600, 100), (1_100, 301)] {
        let mut venue = Venue::new(b'F');
        venue.rest(1, |venue, _| venue.order(1, b'S', 1_000, 10_000).option(PartTag::MAX_FLOOR, 500_u32.to_le_bytes()));
        venue.rest(99, |venue, at| venue.order(1, b'S', 1, 10_100 + 100 * i64::from(at)));
        let mut records = Records::default();
        fill_or_kill(venue.order(2, b'B', minimum, 1_000_000), minimum).write(&mut records);
        let batch = venue.driver.batch(BatchKind::Commands, records.count);
        let mut visits = Visits(0);
        records.with(|bytes| venue.driver.machine.apply_with_prefetch(&batch, bytes, &[], &mut visits)).unwrap();
        assert_eq!(visits.0, expected, "{minimum}");
    }
}
