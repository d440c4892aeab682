//! Zero and negative prices: the examples in `docs/reference/matching.md`, and the definitions that are refused.

use crate::common::*;
use lockstep_core::inspect::TradingState;
use lockstep_record::event::Refusal;
use lockstep_record::*;

const POWER: InstrumentId = InstrumentId(1);
const MARKET: i64 = 0x7FFF_FFFF;

fn define(price_min: i32) -> Command {
    define_instrument(1, b"AAAA    ", 100, 1).option(PartTag::PRICE_MIN, price_min.to_le_bytes())
}

/// AAAA has a tick size of 0.01 and trades down to -500.00.
fn power() -> Driver {
    let mut driver = venue();
    assert_eq!(refusal(&mut driver, define(-5_000_000)), None);
    driver
}

fn order(session: u32, number: u32, side: u8, quantity: u32, price: i64) -> Command {
    command(session, 1, enter(number, side, quantity, price))
}

/// The messages to session 1, without Accepted and match numbers.
fn messages(driver: &mut Driver, commands: &[Command]) -> Vec<String> {
    let output = lines(&driver.send(commands));
    let own = output.iter().filter_map(|line| line.strip_prefix("1: "));
    own.filter(|line| !line.starts_with("accepted"))
        .map(|line| line.split(" match").next().unwrap().to_owned())
        .collect()
}

#[test]
fn an_order_trades_through_zero_in_price_order() {
    let mut driver = power();
    let asks = [(1, 0), (2, 100), (3, -52_500), (4, -100)];
    driver.send(&asks.map(|(number, price)| order(2, number, b'S', 1, price)));
    let wanted = [-52_500, -100, 0].map(|price| format!("executed #1 1 @{price} R"));
    assert_eq!(messages(&mut driver, &[order(1, 1, b'B', 4, 0)]), wanted);
    let day = driver.machine.statistics(POWER).unwrap();
    let prices = [day.open_price, day.high_price, day.low_price, day.last_price];
    assert_eq!(prices.map(|price| price.get()), [-52_500, 0, -52_500, 0].map(Some));
    driver.send(&[close_day(), open_day(20_990_101)]);
    let reference = driver.machine.auction(POWER).unwrap().reference_price;
    assert_eq!(reference, Some(Price(0)), "a close at zero is a close");
}

#[test]
fn a_price_outside_the_range_is_rejected_and_never_truncated() {
    let mut driver = power();
    let invalid = [
        -5_000_100,
        -150,
        1_994_999_900,
        -2_000_000_000,
        // -5.25 without its sign extension, and values whose low half is valid or means market.
        0xFFFF_32EC,
        (-1 << 32) + 10_000,
        (-1 << 32) + MARKET,
        i64::MIN,
        i64::MAX,
    ];
    for (number, price) in (1..).zip(invalid) {
        let output = messages(&mut driver, &[order(1, number, b'S', 1, price)]);
        assert_eq!(output, [format!("rejected #{number} 0x1D")], "{price}");
    }
    let ends = [order(1, 20, b'B', 1, -5_000_000), order(1, 21, b'S', 1, 1_994_999_800)];
    assert_eq!(messages(&mut driver, &ends), [""; 0]);
    let view = driver.machine.instrument(POWER).unwrap();
    assert_eq!((view.price_min, view.price_ceiling), (Some(-5_000_000), Price(1_994_999_800)));
}

#[test]
fn an_auction_uncrosses_at_and_below_zero() {
    for (bid, ask, reference, price) in [
        (-52_500, -52_500, Price::NONE.0, -52_500),
        // The midpoint is rounded down, not towards zero.
        (0, -100, Price::NONE.0, -100),
        (500, -300, 0, 0),
        (MARKET, MARKET, 0, 0),
        (-5_000_000, MARKET, 0, -5_000_000),
    ] {
        let mut driver = power();
        driver.send(&[set_state(1, b'C'), set_state(1, b'P'), set_reference(1, reference)]);
        driver.send(&[order(1, 1, b'B', 7, bid), order(2, 1, b'S', 7, ask)]);
        let output = messages(&mut driver, &[set_state(1, b'T')]);
        assert_eq!(output, [format!("executed #1 7 @{price} O")]);
        assert_eq!(driver.machine.instrument(POWER).unwrap().state, TradingState::Trading);
    }
}

#[test]
fn a_stop_at_zero_needs_its_kind() {
    let mut driver = power();
    let stop = |number| order(1, number, b'S', 1, MARKET).option(PartTag::STOP_PRICE, [0; 8]);
    let stops = [stop(1), stop(2).option(PartTag::STOP_KIND, "S")];
    driver.send(&[order(2, 1, b'B', 1, 0), order(2, 2, b'B', 1, -100)]);
    assert_eq!(messages(&mut driver, &stops), ["rejected #1 0x1D"]);
    let output = messages(&mut driver, &[order(3, 1, b'S', 1, 0)]);
    assert_eq!(output.last().unwrap(), "executed #2 1 @-100 R");
}

#[test]
fn a_collar_in_ticks_applies_on_both_sides_of_zero() {
    let mut driver = power();
    let collared = define(-5_000_000).option(PartTag::STATIC_COLLAR_TICKS, 5u32.to_le_bytes());
    driver.send(&[collared, set_reference(1, 0)]);
    let sells = [order(1, 1, b'S', 1, -600), order(1, 2, b'S', 1, -500)];
    assert_eq!(messages(&mut driver, &sells), ["rejected #1 0x1D"]);
    assert_eq!(messages(&mut driver, &[order(1, 3, b'B', 1, 600)]), ["rejected #3 0x1D"]);
}

#[test]
fn invalid_definitions_are_refused() {
    let mut driver = power();
    for price_min in [100, -50, -1_999_999_900, i32::MIN] {
        assert_eq!(refusal(&mut driver, define(price_min)), Some(Refusal::PriceMin));
    }
    for tag in [PartTag::STATIC_COLLAR, PartTag::DYNAMIC_COLLAR] {
        let percent = define(0).option(tag, 500u32.to_le_bytes());
        assert_eq!(refusal(&mut driver, percent), Some(Refusal::PercentCollar));
    }
    driver.send(&[order(1, 1, b'B', 1, 100)]);
    assert_eq!(refusal(&mut driver, define(0)), Some(Refusal::LiveOrders));
}

/// With eight decimals, OUCH's market value 200,000.0000 reads 20.00000000.
#[test]
fn only_one_value_means_market_with_other_price_decimals() {
    let mut driver = venue();
    let define = define_instrument(1, b"AAAA    ", 100, 1).option(PartTag::SCALE, [8, 0]);
    driver.send(&[set_reference(1, 10_000), define]);
    let reference = driver.machine.auction(POWER).unwrap().reference_price;
    assert_eq!(reference, None, "1.0000 must not become 0.00010000");
    driver.send(&[order(2, 1, b'B', 5, 10_000), order(1, 1, b'S', 1, 20_000)]);
    let twenty = 2_000_000_000;
    let stop = order(1, 3, b'S', 1, twenty).option(PartTag::STOP_PRICE, 100i64.to_le_bytes());
    let replacement = command(1, 1, replace(1, 4, 1, twenty));
    let requests = [order(1, 2, b'S', 1, twenty), stop, replacement, order(1, 5, b'S', 1, MARKET)];
    let wanted = ["rejected #2 0x1D", "rejected #3 0x1D", "canceled #1 1 U", "executed #5 1 @10000 R"];
    assert_eq!(messages(&mut driver, &requests), wanted);
    driver.send(&[set_state(1, b'C'), set_state(1, b'P'), order(1, 6, b'S', 1, MARKET)]);
    let waiting = driver.machine.book_orders(POWER, Side::Sell).next().unwrap();
    assert_eq!(waiting.price, Price(MARKET));
}
