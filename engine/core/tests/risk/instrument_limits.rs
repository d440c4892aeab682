//! The operator's side of an instrument's limits. `scenarios/instrument-limits.txt` has the orders.

use crate::common::scaled::with_scale;
use crate::common::*;
use lockstep_record::command::{CommitDefinition, EnterOrder};
use lockstep_record::event::{Control, Refusal};
use lockstep_record::{InstrumentId, PartTag, Price};

fn limited_venue() -> Driver {
    let mut driver = venue();
    driver.send(&[risk_bounds(16, 16, 0), activate("instrument_limits", 1)]);
    driver
}

/// AAAA with a highest price.
fn capped(price_max: u32) -> Command {
    define_instrument(1, b"AAAA    ", 100, 1).option(PartTag::PRICE_MAX, price_max.to_le_bytes())
}

fn refusal(driver: &mut Driver, command: Command) -> Option<Refusal> {
    let output = driver.send(&[command.option(PartTag::OPERATOR_REQUEST, 1u64.to_le_bytes())]);
    let result = output.iter().find_map(|output| match output {
        Output::Control(Control::OperatorResult { refusal, .. }) => Some(*refusal),
        _ => None,
    });
    result.expect("the command has a result")
}

/// The highest price in an instrument's Trading Terms.
fn price_max(driver: &Driver, id: u32) -> Price {
    driver.machine.order_limits(&driver.machine.instrument(InstrumentId(id)).unwrap()).price_max
}

#[test]
fn without_the_feature_its_parts_are_unknown_as_to_the_first_release() {
    let mut driver = venue();
    assert_eq!(refusal(&mut driver, capped(10_000)), Some(Refusal::UnknownPart));
    let staged = || capped(10_000).option(PartTag::STAGED, 0u32.to_le_bytes());
    assert_eq!(refusal(&mut driver, staged()), Some(Refusal::UnknownPart));
    // A record that was staged under the feature must not survive its revert.
    driver.send(&[activate("instrument_limits", 1)]);
    assert_eq!(refusal(&mut driver, staged()), None);
    driver.send(&[revert("instrument_limits")]);
    let commit = CommitDefinition { revision: driver.machine.definition_revision().0, records: 1, _reserved: 0 };
    assert_eq!(refusal(&mut driver, operator(commit)), Some(Refusal::DefinitionIncomplete));
}

#[test]
fn invalid_limits_are_refused() {
    let mut driver = venue();
    driver.send(&[activate("instrument_limits", 1)]);
    let with = |tag| capped(0).option(tag, 5u64.to_le_bytes());
    for (command, why) in [
        (capped(10_001), Refusal::Value),
        (capped(2_000_000_000), Refusal::Value),
        (capped(0).option(PartTag::POSITION_MAX, [1]), Refusal::Value),
        (with(PartTag::POSITION_MAX), Refusal::PositionCapacity),
        (with(PartTag::ORDER_NOTIONAL_MIN).option(PartTag::PRICE_MIN, 0i32.to_le_bytes()), Refusal::Value),
    ] {
        assert_eq!(refusal(&mut driver, command), Some(why));
    }
}

/// A contract that pays 0 or 1 was settled at 100, although the feature `price_max` was 1.
#[test]
fn a_contract_settles_only_within_its_range() {
    let mut driver = limited_venue();
    driver.send(&[capped(10_000).option(PartTag::EXPIRES_AT, 1_000u64.to_le_bytes())]);
    driver.timestamp = 1_000;
    for (price, why) in [(10_001, Some(Refusal::Value)), (-1, Some(Refusal::Value)), (10_000, None), (0, None)] {
        assert_eq!(refusal(&mut driver, settle_instrument(1, price)), why, "{price}");
    }
}

#[test]
fn the_highest_order_is_found_on_either_side_and_behind_market_orders() {
    for side in *b"BS" {
        let mut driver = limited_venue();
        driver.send(&[set_state(1, b'H'), set_state(1, b'P')]);
        for (number, price) in (1..).zip([100, 12_000, 11_000, 0x7FFF_FFFF]) {
            driver.send(&[command(1, 1, enter(number, side, 1, price))]);
        }
        assert_eq!(driver.machine.open_order_count(), 4);
        assert_eq!(refusal(&mut driver, capped(11_900)), Some(Refusal::OrdersAbovePriceMax));
        assert_eq!(refusal(&mut driver, capped(12_000)), None);
    }
}

#[test]
fn the_highest_price_falls_only_to_that_of_the_highest_order() {
    let hidden = || command(1, 1, EnterOrder { display: b'N', ..enter(1, b'S', 1, 12_000) });
    let stop = hidden().option(PartTag::STOP_PRICE, 9_000i64.to_le_bytes());
    for order in [hidden(), stop, hidden().option(PartTag::PRICE_TYPE, "R")] {
        let mut driver = limited_venue();
        driver.send(&[order]);
        assert_eq!(refusal(&mut driver, capped(11_900)), Some(Refusal::OrdersAbovePriceMax));
        assert_eq!(refusal(&mut driver, capped(12_000)), None);
        driver.reload().unwrap();
        assert_eq!(price_max(&driver, 1), Price(12_000));
        driver.send(&[activate("price_max", 11_000)]);
        assert_eq!(price_max(&driver, 1), Price(11_000));
    }
}

#[test]
fn an_auction_of_market_orders_trades_at_most_at_the_highest_price() {
    let mut driver = limited_venue();
    driver.send(&[set_reference(1, 20_000), capped(10_000), start_auction(1, b'V', 1, 0)]);
    assert_eq!(refusal(&mut driver, set_reference(1, 10_100)), Some(Refusal::Value));
    driver.send(&[command(1, 1, enter(1, b'B', 5, 0x7FFF_FFFF)), command(2, 1, enter(1, b'S', 5, 0x7FFF_FFFF))]);
    driver.timestamp += 2_000_000;
    let output = lines(&driver.send(&[])).join("\n");
    assert!(output.contains("1: executed #1 5 @10000 "), "{output}");
}

/// `price_max=500000` was refused for BTC-USD, whose prices reach 19,999,999, because the feature has the range of a US
/// share.
#[test]
fn an_override_has_the_range_of_its_instrument() {
    let mut driver = venue();
    driver.send(&[with_scale(define_instrument(3, b"BTCUSD  ", 1, 1), (2, -5))]);
    let cap = |id, dollars: u64| only_for(id, activate("price_max", dollars * 10_000));
    assert_eq!(refusal(&mut driver, cap(3, 500_000)), Some(Refusal::Value));
    driver.send(&[activate("instrument_limits", 1)]);
    assert_eq!(refusal(&mut driver, cap(3, 500_000)), None);
    assert_eq!(refusal(&mut driver, cap(3, 20_000_000)), Some(Refusal::Value));
    assert_eq!(refusal(&mut driver, cap(1, 500_000)), Some(Refusal::Value));
    driver.reload().unwrap();
    assert_eq!(price_max(&driver, 3), Price(50_000_000));
}

#[test]
fn a_revert_leaves_a_state_that_the_first_release_can_load() {
    let mut driver = limited_venue();
    let mut never = venue();
    let limits = capped(10_000).option(PartTag::POSITION_MAX, 5u64.to_le_bytes());
    assert_eq!(refusal(&mut driver, limits), None);
    assert_eq!(refusal(&mut driver, only_for(2, activate("quantity_max", 5_000_000))), None);
    let revision = driver.machine.definition_revision();
    driver.send(&[revert("instrument_limits")]);
    assert!(driver.machine.definition_revision() > revision, "a difference computed earlier is stale");
    never.send(&[risk_bounds(16, 16, 0)]);
    assert!(content(&driver.machine) == content(&never.machine), "the revert left a trace");
    driver.send(&[activate("instrument_limits", 1)]);
    assert_eq!(price_max(&driver, 1), price_max(&never, 1));
}
