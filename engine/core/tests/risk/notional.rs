//! Notional limits cap the executed value.
//!
//! Regression: a sell was valued at its limit price, so 1,000 at 0.01 traded 95,000,000 under a
//! limit of 100,000. A market order was valued at the maximum price, so a buy worth 3,000 was
//! rejected.

use crate::common::flow::{Mix, Step, step};
use crate::common::oracle::fault::Fault;
use crate::common::pair::{BOUNDS, Pair};
use crate::common::*;
use lockstep_record::batch::BatchKind;
use lockstep_record::command::*;
use lockstep_record::event::{CancelReason, Control, Delivery, Event, EventSink};
use lockstep_record::*;
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;
use std::collections::BTreeMap;

const MARKET: i64 = 0x7FFF_FFFF;

fn limits(scope: u8, id: u32, (order_notional_max, open_notional_max): (u64, u64)) -> Command {
    operator(SetLimits {
        order_notional_max,
        open_notional_max,
        long_max: 0,
        short_max: 0,
        gross_max: 0,
        order_quantity_max: 0,
        open_orders_max: 0,
        id,
        scope,
        _reserved: [0; 3],
    })
}

/// Runs a scenario under each kind of notional limit. Session 1 may trade 100,000: 10 at 10,000.
/// The scenario receives the expected reject reason.
fn under_each_limit(scenario: impl Fn(&mut Driver, &str)) {
    for scope in *b"SF" {
        for (values, reason) in [((100_000, 0), "0x30"), ((0, 100_000), "0x1F")] {
            let mut driver = venue();
            driver.send(&[limits(scope, 1, values)]);
            scenario(&mut driver, reason);
        }
    }
}

fn order(session: u32, number: u32, side: u8, quantity: u32, price: i64) -> Command {
    command(session, 1, enter(number, side, quantity, price))
}

fn hidden(session: u32, number: u32, side: u8, quantity: u32, price: i64) -> Command {
    let body = EnterOrder { display: b'N', ..enter(number, side, quantity, price) };
    command(session, 1, body)
}

/// The messages to session 1, without Accepted, Priority Update and match numbers.
fn outcome(driver: &mut Driver, commands: &[Command]) -> Vec<String> {
    let output = lines(&driver.send(commands));
    let own = output.iter().filter_map(|line| line.strip_prefix("1: "));
    own.filter(|line| !line.starts_with("accepted") && !line.starts_with("active"))
        .map(|line| line.split(" match").next().unwrap().to_owned())
        .collect()
}

#[test]
fn a_buy_at_zero_is_limited_at_the_negative_price_of_its_trade() {
    under_each_limit(|driver, reason| {
        let power = define_instrument(1, b"AAAA    ", 100, 1);
        driver.send(&[power.option(PartTag::PRICE_MIN, (-5_000_000i32).to_le_bytes())]);
        driver.send(&[hidden(2, 1, b'S', 50, -10_000)]);
        let output = outcome(driver, &[order(1, 1, b'B', 11, 0)]);
        let canceled = CancelReason::NotionalLimit as u8 as char;
        assert_eq!(output, [format!("canceled #1 11 {canceled}")]);
        driver.send(&[order(2, 2, b'S', 50, -10_000)]);
        let output = outcome(driver, &[order(1, 2, b'B', 11, 0), order(1, 3, b'B', 10, 0)]);
        assert_eq!(output, [&format!("rejected #2 {reason}"), "executed #3 10 @-10000 R"]);
    });
}

#[test]
fn o25_a_sell_is_valued_at_the_bid() {
    under_each_limit(|driver, reason| {
        driver.send(&[order(2, 1, b'B', 100, 10_000)]);
        for (number, price) in [(1, 100), (2, MARKET)] {
            let output = outcome(driver, &[order(1, number, b'S', 11, price)]);
            assert_eq!(output, [format!("rejected #{number} {reason}")]);
        }
        let replaced = [order(1, 3, b'S', 1, 20_000), command(1, 1, replace(3, 4, 11, 100))];
        assert_eq!(outcome(driver, &replaced), [format!("rejected #4 {reason}")]);
        let output = outcome(driver, &[command(1, 1, replace(3, 5, 10, 100))]);
        assert_eq!(output[1..], ["executed #5 10 @10000 R"]);
    });
}

#[test]
fn a_sell_does_not_trade_with_a_hidden_bid_above_its_cap() {
    under_each_limit(|driver, _| {
        let orders = [hidden(2, 1, b'B', 100, 10_100), order(1, 1, b'S', 10, 100)];
        assert_eq!(outcome(driver, &orders), ["canceled #1 10 N"]);
    });
}

#[test]
fn o26_a_market_buy_trades_up_to_its_cap() {
    under_each_limit(|driver, _| {
        driver.send(&[order(2, 1, b'S', 5, 9_000), order(2, 2, b'S', 50, 10_100)]);
        let output = outcome(driver, &[order(1, 1, b'B', 1, MARKET)]);
        assert_eq!(output, ["executed #1 1 @9000 R"]);
        let fill_or_kill = EnterOrder { time_in_force: b'3', ..enter(2, b'B', 10, MARKET) };
        let fill_or_kill = command(1, 1, fill_or_kill).option(PartTag::MIN_QUANTITY, 10u32.to_le_bytes());
        assert_eq!(outcome(driver, &[fill_or_kill]), ["canceled #2 10 I"]);
        let output = outcome(driver, &[order(1, 3, b'B', 10, MARKET)]);
        assert_eq!(output, ["executed #3 4 @9000 R", "canceled #3 6 N"]);
    });
}

#[test]
fn a_stop_is_valued_at_its_trigger_and_checked_again_when_it_acts() {
    under_each_limit(|driver, reason| {
        let stop = |number, quantity| {
            order(1, number, b'B', quantity, MARKET).option(PartTag::STOP_PRICE, 10_000u64.to_le_bytes())
        };
        assert_eq!(outcome(driver, &[stop(1, 11), stop(2, 10)]), [format!("rejected #1 {reason}")]);
        assert_eq!(driver.machine.session_exposure(SessionId(1)).open_notional, 100_000);
        let gap = [order(2, 1, b'S', 50, 20_000), order(3, 1, b'B', 1, 20_000)];
        assert_eq!(outcome(driver, &gap), ["canceled #2 10 N"]);
    });
}

#[test]
fn a_pegged_order_that_rose_above_its_cap_is_cancelled_and_fills_no_minimum() {
    under_each_limit(|driver, _| {
        let peg = hidden(1, 1, b'S', 10, 100).option(PartTag::PRICE_TYPE, "M");
        driver.send(&[order(2, 1, b'B', 1, 9_000), order(2, 2, b'S', 1, 31_000), peg]);
        driver.send(&[hidden(2, 3, b'S', 1, 19_000)]);
        let fill_or_kill = EnterOrder { time_in_force: b'3', ..enter(1, b'B', 5, 20_000) };
        let fill_or_kill = command(3, 1, fill_or_kill).option(PartTag::MIN_QUANTITY, 5u32.to_le_bytes());
        assert_eq!(lines(&driver.send(&[fill_or_kill]))[1..], ["3: canceled #1 5 I"]);
        assert_eq!(outcome(driver, &[order(3, 2, b'B', 5, 20_000)]), ["canceled #1 10 N"]);
    });
}

#[test]
fn a_post_only_sell_is_not_repriced_above_its_cap() {
    under_each_limit(|driver, _| {
        driver.send(&[activate("post_only_reprice", 1), order(2, 1, b'B', 1, 10_000)]);
        let sell = order(1, 1, b'S', 10, 100).option(PartTag::POST_ONLY, "P");
        assert_eq!(outcome(driver, &[sell]), ["canceled #1 10 G"]);
    });
}

#[test]
fn the_orders_of_an_auction_must_fit_the_open_notional_together() {
    let mut driver = venue();
    driver.send(&[limits(b'F', 1, (0, 100_000)), set_state(1, b'H'), set_state(1, b'P')]);
    driver.send(&[order(1, 1, b'S', 6, 100), order(1, 2, b'S', 6, 100), order(2, 1, b'B', 100, 10_000)]);
    let output = outcome(&mut driver, &[set_state(1, b'T')]);
    assert_eq!(output, ["canceled #2 6 N", "executed #1 6 @10000 O"]);
}

/// Each cancel raises the price above the cap of one more order. Without the doubling, this takes a round per order.
#[test]
fn auction_cancel_chain_takes_few_rounds() {
    let mut pair = Pair::new(Fault::None, (200, 100), 7);
    let mut commands = vec![limits(b'S', 1, (1_000_000, 0)), set_state(1, b'H'), set_state(1, b'P')];
    for at in 0..20 {
        // The sells have caps of 10,000, 10,101, 10,204 and so on. Each bid takes one of them, at a rising price.
        let quantity = 100 - at;
        let price = (1_000_000 / i64::from(quantity) / 100 + 1) * 100;
        commands.push(order(1, at + 1, b'S', quantity, 100));
        commands.push(order(2, at + 1, b'B', quantity, price));
    }
    // The first bid starts the chain. The sell of 50 fits the auction's price, but not twice that price.
    commands.extend([order(2, 21, b'B', 1, 10_100), order(2, 22, b'B', 51, 13_000)]);
    commands.extend([order(1, 21, b'S', 1, 100), order(1, 22, b'S', 50, 100)]);
    for command in &commands {
        pair.send(command).unwrap();
    }
    pair.events = Some(Vec::new());
    pair.send(&set_state(1, b'T')).unwrap();
    let output = lines(&pair.events.unwrap());
    let cancelled = output.iter().filter(|line| line.ends_with(" N"));
    assert_eq!(cancelled.count(), 21, "{output:#?}");
    assert!(output.iter().any(|line| line.starts_with("1: executed #21 1 ")));
}

/// For the released logs: a buy of 10 at 100 is within its limit, but a trade with the hidden offer would not be.
pub fn negative_offer() -> Vec<Command> {
    vec![
        define_instrument(1, b"AAAA    ", 100, 1).option(PartTag::PRICE_MIN, (-100_000i32).to_le_bytes()),
        limits(b'S', 1, (100_000, 0)),
        hidden(2, 1, b'S', 10, -50_000),
        order(1, 1, b'B', 10, 100),
    ]
}

/// The limits for the random streams: quantities of about 30 and 90 at their usual prices.
const ORDER_MAX: u64 = 3_050_000;
const OPEN_MAX: u64 = 9_000_000;
/// Both limits for prices around zero.
const SIGNED_MAX: (u64, u64) = (15_000, 45_000);

/// Applies random steps, with many market orders and sells far below the bids, under per-session
/// (`S`) or per-firm (`F`) limits. Compares with the oracle and sums the executions. Returns the
/// number of cancels for a notional limit. The venue enforces `factor` times the limits that are checked.
fn play(steps: &[Step], mix: Mix, scope: u8, factor: u64, fault: Fault, signed: bool) -> Result<usize, String> {
    let bounds = (BOUNDS[1].0, 60);
    let allocation = steps[0].pick % 14;
    let (mut pair, (order_max, open_max)) = if signed {
        (Pair::signed(Driver::default(), fault, bounds, allocation, -2_000), SIGNED_MAX)
    } else {
        (Pair::new(fault, bounds, allocation), (ORDER_MAX, OPEN_MAX))
    };
    let enforced = (factor * order_max, factor * open_max);
    for id in 1..=3 {
        pair.send(&limits(scope, id, enforced))?;
    }
    let mut by_order = BTreeMap::new();
    let mut cancels = 0;
    for step in steps {
        pair.events = Some(Vec::new());
        pair.pass_time(step)?;
        let mut command = step.command_of(&pair.oracle, mix);
        match &mut command.request {
            // The property requires constant limits that cover every firm.
            Request::SetLimits(_) | Request::DefineFirm(_) => {}
            request => {
                let price = if signed && step.price % 2 == 0 {
                    0
                } else if step.side >= 4 && step.price % 2 == 0 {
                    100
                } else {
                    MARKET
                };
                match request {
                    Request::EnterOrder(body) if step.price < 6 => body.price = price,
                    Request::ReplaceOrder(body) if step.price < 6 => body.price = price,
                    _ => {}
                }
                pair.send(&command)?;
            }
        }
        let mut in_auction = BTreeMap::new();
        for output in pair.events.take().unwrap() {
            let (session, message) = match output {
                Output::Event { session, message, .. } => (session, message),
                Output::Control(Control::Uncrossed { .. }) => {
                    in_auction.clear();
                    continue;
                }
                Output::Control(_) => continue,
            };
            let executed = match message {
                Message::Accepted(terms) | Message::Replaced(_, terms) => {
                    by_order.remove(&(session, terms.user_ref.index, terms.user_ref.number));
                    continue;
                }
                Message::Executed(executed) => executed,
                Message::ExecutedWith(with) => with.executed,
                other => {
                    let reason = CancelReason::NotionalLimit;
                    cancels += usize::from(matches!(other, Message::Canceled(c) if c.reason == reason));
                    continue;
                }
            };
            let notional = executed.price.0.unsigned_abs() * u64::from(executed.quantity);
            let key = (session, executed.user_ref.index, executed.user_ref.number);
            let sum = by_order.entry(key).or_insert(0);
            *sum += notional;
            if *sum > order_max {
                return Err(format!("over the limit: order {key:?} executed {sum}"));
            }
            if scope == b'S' && b"OCH".contains(&executed.liquidity) {
                let sum = in_auction.entry(session).or_insert(0);
                *sum += notional;
                if *sum > open_max {
                    return Err(format!("over the limit: session {session} executed {sum} in an auction"));
                }
            }
        }
        for id in 1..=3 {
            let exposure = match scope {
                b'S' => pair.driver.machine.session_exposure(SessionId(id)),
                _ => pair.driver.machine.firm_exposure(FirmId(id)),
            };
            if exposure.open_notional > u128::from(enforced.1) {
                return Err(format!("{id} has {exposure:?}"));
            }
        }
    }
    pair.reload()?;
    Ok(cancels)
}

#[test]
fn executed_notional_never_exceeds_the_limit() {
    check_executed_notional(false);
}

#[test]
fn executed_notional_never_exceeds_the_limit_around_zero() {
    check_executed_notional(true);
    let mut runner = TestRunner::deterministic();
    let streams = proptest::collection::vec(step(), 400);
    let mut streams = (0..40).map(|_| streams.new_tree(&mut runner).unwrap().current());
    let fault = Fault::NegativeNotionalIgnored;
    assert!(streams.any(|steps| play(&steps, Mix::All, b'S', 1, fault, true).is_err()));
}

fn check_executed_notional(signed: bool) {
    let mut runner = TestRunner::deterministic();
    let streams = proptest::collection::vec(step(), 400);
    for mix in [Mix::All, Mix::Stops, Mix::Auctions, Mix::Allocations, Mix::Pegs] {
        let mut cancels = 0;
        let mut violations = 0;
        for stream in 0..40 {
            let steps = streams.new_tree(&mut runner).unwrap().current();
            let scope = b"SF"[stream % 2];
            let played = play(&steps, mix, scope, 1, Fault::None, signed);
            cancels += played.unwrap_or_else(|error| panic!("{mix:?} {stream}: {error}"));
            if violations == 0 {
                // Negative control: the check fails if the venue enforces higher limits.
                let played = play(&steps, mix, scope, 2, Fault::None, signed);
                violations += usize::from(played.is_err_and(|error| error.starts_with("over the limit")));
            }
        }
        println!("{mix:?}: {cancels} cancels");
        assert!(cancels >= 10 && violations != 0, "{mix:?}: {cancels}");
    }
}

/// Regression: an auction's notional check visited every sell twice without an event, so the node
/// considered the engine hung.
#[test]
fn the_check_of_an_auction_reports_progress() {
    #[derive(Default)]
    struct Steps(u32);
    impl EventSink for Steps {
        fn deliver(&mut self, _: &Delivery, _: Event<'_>) {}
        fn control(&mut self, _: &Control) {}
        fn progress(&mut self) {
            self.0 += 1;
        }
    }
    const SELLS: u32 = 10;
    let mut driver = venue();
    driver.send(&[
        limits(b'F', 1, (0, 1_000_000)),
        set_state(1, b'H'),
        set_state(1, b'P'),
        order(2, 1, b'B', 100, 10_000),
    ]);
    for number in 1..=SELLS {
        driver.send(&[order(1, number, b'S', 1, 100)]);
    }
    let mut records = Records::default();
    set_state(1, b'T').write(&mut records);
    let batch = driver.batch(BatchKind::Commands, records.count);
    let mut steps = Steps::default();
    let applied = records.with(|bytes| driver.machine.apply_with_prefetch(&batch, bytes, &[], &mut steps));
    applied.unwrap();
    assert!(steps.0 >= 2 * SELLS, "{} steps", steps.0);
}
