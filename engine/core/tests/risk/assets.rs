//! The capacity `assets_max`, and the balances of many assets.

use crate::common::funded::*;
use crate::common::oracle::fault::Fault;
use crate::common::pair::Pair;
use crate::common::*;
use lockstep_core::{ASSETS_DEFAULT, ASSETS_MAX, ApplyError, Capacity, StateMachine, balances_bytes, state_bytes};
use lockstep_record::batch::BatchKind;
use lockstep_record::command::{AccountQuery, SetBounds};
use lockstep_record::event::Refusal;
use lockstep_record::{Amount, FirmId, PartTag};
use lockstep_test_support::thread_bytes;
use std::assert_matches;

fn features() -> [Command; 3] {
    ["funds", "corrections_0_3", "corrections_0_4"].map(|name| activate(name, 1))
}

fn raise(assets_max: u32) -> Command {
    risk_bounds(4, 8, 2).option(PartTag::ASSETS_MAX, assets_max.to_le_bytes())
}

fn raise_firms(driver: &Driver, firms_max: u32) -> Command {
    let lockstep_core::Bounds { open_orders_max, instruments_max, sessions_max, price_levels_max, .. } =
        driver.machine.bounds();
    let _reserved = [0; 12];
    operator(SetBounds { open_orders_max, instruments_max, sessions_max, firms_max, price_levels_max, _reserved })
}

/// The order of these codes is not that of their numbers.
fn coin(number: u32) -> String {
    format!("A{number}")
}

/// Adds an asset beside USD, by redefining an unused instrument.
fn list(number: u32) -> Command {
    with_funding(with_currencies(define_instrument(3, b"COIN    ", 1, 1), &coin(number), "USD"), 0, 0)
}

fn credit(firm: u32, number: u32) -> Command {
    operator(deposit(firm, number.into(), &coin(number), Amount(u128::from(number) * Amount::ONE.0)).body())
}

#[test]
fn the_most_assets_can_be_listed_held_and_queried_but_no_more() {
    let mut driver = venue();
    driver.send(&features());
    driver.send(&[raise(ASSETS_MAX), set_precision("USD", 2)]);
    let refused = driver.machine.counters().refused;
    for numbers in Vec::from_iter(1..ASSETS_MAX).chunks(256) {
        let commands = numbers.iter().flat_map(|&it| [list(it), set_precision(&coin(it), 8), credit(1, it)]);
        driver.send(&Vec::from_iter(commands));
    }
    assert_eq!(driver.machine.counters().refused, refused);
    for _ in 0..2 {
        assert_eq!(refusal(&mut driver, list(0)), Some(Refusal::AssetCapacity));
        assert_eq!(refusal(&mut driver, set_precision("MORE", 2)), Some(Refusal::AssetCapacity));
        let balances = Vec::from_iter(driver.machine.balances_of(FirmId(1)));
        assert!(balances.len() == ASSETS_MAX as usize - 1 && balances.is_sorted_by_key(|it| it.asset));
        assert!(balances.iter().all(|it| it.asset.as_str() == format!("A{}", it.total)));
        driver.reload().unwrap();
    }
    let query = command(1, 1, AccountQuery { _reserved: 0 }).option(PartTag::BALANCES, "Y");
    assert_eq!(driver.send(&[query]).len(), ASSETS_MAX as usize, "each balance, and the response");
}

#[test]
fn raises_keep_balances_and_holds_as_in_the_oracle() {
    let mut pair = Pair::new(Fault::None, (64, 64), 0);
    let mut commands = fund_small_venue(1_000, 2_000);
    commands.extend([raise(400), activate("corrections_0_3", 1), activate("corrections_0_4", 1)]);
    commands.push(command(1, pair.oracle.epoch(1), enter(1, b'B', 60, 100_000)));
    for number in 10..330 {
        commands.extend([list(number), credit(1 + number % 2, number)]);
        match number {
            100 => commands.push(raise_firms(&pair.driver, 70)),
            270 => commands.extend([raise(300), raise(299), risk_bounds(4, 9, 2), revert("corrections_0_4")]),
            _ => {}
        }
    }
    commands.push(command(2, pair.oracle.epoch(2), enter(1, b'S', 10, 100_000)));
    for command in &commands {
        pair.send(command).unwrap();
    }
    assert_eq!(pair.driver.machine.asset_count(), 300);
    assert!(pair.driver.machine.balances().any(|it| it.held != Amount::ZERO));
    pair.compare_books().unwrap();
    pair.reload().unwrap();
    pair.compare_books().unwrap();
}

#[test]
fn a_raise_needs_the_feature_and_prevents_its_revert() {
    raised_day(Driver::default()).reload().unwrap();
}

/// `released.rs` records it.
pub fn raised_day(driver: Driver) -> Driver {
    let mut driver = venue_of(driver);
    driver.send(&features());
    for (command, wanted) in [
        (raise(ASSETS_DEFAULT), None),
        (raise(ASSETS_DEFAULT - 1), Some(Refusal::BoundLowered)),
        (raise(ASSETS_MAX + 1), Some(Refusal::BoundLowered)),
        (risk_bounds(4, 8, 2).option(PartTag::ASSETS_MAX, [1]), Some(Refusal::Value)),
        (revert("corrections_0_4"), None),
        (raise(300), Some(Refusal::UnknownPart)),
        (activate("corrections_0_4", 1), None),
        (raise(300), None),
        (revert("corrections_0_4"), Some(Refusal::AssetsRaised)),
    ] {
        assert_eq!(refusal(&mut driver, command), wanted);
    }
    driver
}

/// Release 0.3.0 did not count balances, so its log may have capacities that fit only without them.
#[test]
fn balances_stop_a_small_node_only_after_a_raise() {
    let mut large = venue();
    large.send(&[risk_bounds(4, 8, 2)]);
    let (bounds, risk) = (large.machine.bounds(), large.machine.risk_bounds());
    let state_bytes_max = state_bytes(&bounds, &risk) - balances_bytes(&bounds, &risk);
    let machine = StateMachine::new(Capacity { state_bytes_max, ..Capacity::default() });
    let mut small = venue_of(Driver { machine, ..Driver::default() });
    small.send(&features());
    small.send(&[list(1), raise(ASSETS_DEFAULT)]);
    let records = raise(ASSETS_DEFAULT + 1).with_bytes(|bytes| Records::of(bytes, 1));
    let stopped = small.try_apply(BatchKind::Commands, &records);
    assert_matches!(stopped, Err(ApplyError::BoundsExceedNode { .. }));
}

/// Regression: with 65,535 firms, 100 assets took 640 MiB that no estimate had.
#[test]
fn the_estimate_covers_the_balances_and_is_close() {
    for assets_max in [ASSETS_DEFAULT, 600] {
        let mut driver = venue();
        driver.send(&features());
        driver.send(&[raise_firms(&driver, 1_000), raise(assets_max)]);
        let before = thread_bytes();
        driver.send(&Vec::from_iter((1..assets_max).map(list)));
        let real = thread_bytes() - before;
        let estimated = balances_bytes(&driver.machine.bounds(), &driver.machine.risk_bounds()) as i64;
        assert!((real..real + real / 20).contains(&estimated), "{estimated} for {real}");
    }
}

/// Regression: the scrub reached a firm's balances only through its sessions.
#[test]
fn page_checksums_cover_a_firm_without_a_session() {
    let [one, other] = [1, 2].map(|number| {
        let mut driver = venue();
        driver.send(&[activate("funds", 1), define_firm(3, b"IDLE"), list(1), list(2), credit(3, number)]);
        let mut pages = vec![driver.machine.page(Default::default())];
        while let Some(page) = pages.last().filter(|page| page.next != Default::default()) {
            pages.push(driver.machine.page(page.next));
        }
        pages
    });
    assert_ne!(one, other);
}
