//! Scales, names, currencies and rates, at the extremes that the oracle's arithmetic cannot reach.

use crate::common::scaled::{set_rates, with_scale};
use crate::common::*;
use lockstep_core::{RATE_MAX, Scope};
use lockstep_record::command::*;
use lockstep_record::event::{Control, Refusal};
use lockstep_record::*;

const QUANTITY_MAX: u32 = (1 << 31) - 1;
const PRICE_MAX: i64 = 1_999_999_900;

fn refusal(driver: &mut Driver, command: Command) -> Option<Refusal> {
    let output = driver.send(&[command.option(PartTag::OPERATOR_REQUEST, 1u64.to_le_bytes())]);
    match output.last() {
        Some(Output::Control(Control::OperatorResult { refusal, .. })) => *refusal,
        _ => panic!("no result among {output:?}"),
    }
}

/// The definition of AAAA (id 1) or BBBB (id 2) with a tick and a lot of one unit.
fn listing(id: u32, scale: (u8, i8), currency: &str) -> Command {
    let symbol = [b"AAAA    ", b"BBBB    "][id as usize - 1];
    with_scale(define_instrument(id, symbol, 1, 1), scale).option(PartTag::QUOTE_CURRENCY, currency)
}

fn open_notional_max(limit: u64) -> Command {
    operator(SetLimits {
        order_notional_max: 0,
        open_notional_max: limit,
        long_max: 0,
        short_max: 0,
        gross_max: 0,
        order_quantity_max: 0,
        open_orders_max: 0,
        id: 1,
        scope: b'S',
        _reserved: [0; 3],
    })
}

/// Session 1 bids for an instrument. Returns whether the order was accepted.
fn bid(driver: &mut Driver, id: u32, quantity: u32, price: i64) -> bool {
    let number = driver.machine.last_sequence().0 as u32;
    let mut body = enter(number, b'B', quantity, price);
    body.symbol = [*b"AAAA    ", *b"BBBB    "][id as usize - 1];
    lines(&driver.send(&[command(1, 1, body)]))[0].starts_with("1: accepted")
}

fn open_notional(driver: &Driver) -> String {
    let scope = Scope::Session(SessionId(1));
    driver.machine.open_notional(scope).unwrap().to_string()
}

#[test]
fn only_the_default_scale_has_the_quantity_limit_of_ouch() {
    let mut driver = venue();
    driver.send(&[listing(2, (2, -5), "USD")]);
    assert!(bid(&mut driver, 1, 999_999, 100) && !bid(&mut driver, 1, 1_000_000, 100));
    assert!(bid(&mut driver, 2, QUANTITY_MAX, 1) && !bid(&mut driver, 2, QUANTITY_MAX + 1, 1));
    let raised =
        |most: u32| define_instrument(1, b"AAAA    ", 100, 1).option(PartTag::ORDER_QUANTITY_MAX, most.to_le_bytes());
    assert_eq!(refusal(&mut driver, raised(QUANTITY_MAX + 1)), Some(Refusal::Value));
    assert_eq!(refusal(&mut driver, raised(QUANTITY_MAX)), None);
    assert!(bid(&mut driver, 1, QUANTITY_MAX, 100));
    driver.reload().unwrap();
}

#[test]
fn features_limit_real_values() {
    let mut driver = venue();
    driver.send(&[listing(1, (2, -5), "USD"), listing(2, (8, 1), "USD")]);
    driver.send(&[activate("quantity_max", 25), activate("price_max", 100_050)]);
    for _ in 0..2 {
        assert!(bid(&mut driver, 1, 2_500_000, 1_000) && bid(&mut driver, 2, 2, 1_000_500_000));
        assert!(!bid(&mut driver, 1, 2_500_001, 1) && !bid(&mut driver, 1, 1, 1_001));
        assert!(!bid(&mut driver, 2, 3, 1) && !bid(&mut driver, 2, 1, 1_000_500_001));
        driver.reload().unwrap();
    }
}

#[test]
fn notionals_are_exact_at_both_extremes() {
    let mut driver = venue();
    let rates = set_rates("USD", &[("BIG", RATE_MAX), ("TINY", 1)]);
    driver.send(&[rates, listing(1, (0, 9), "BIG"), listing(2, (12, -9), "TINY"), open_notional_max(0)]);
    assert!(bid(&mut driver, 1, QUANTITY_MAX, PRICE_MAX) && bid(&mut driver, 1, QUANTITY_MAX, PRICE_MAX));
    assert!(bid(&mut driver, 2, 1, 1));
    let whole = 2 * i128::from(QUANTITY_MAX) * i128::from(PRICE_MAX);
    let total = format!("{whole}{}.{}1", "0".repeat(18), "0".repeat(29));
    assert_eq!(open_notional(&driver), total);
    driver.send(&[open_notional_max(u64::MAX)]);
    assert!(!bid(&mut driver, 2, 1, 1));
    driver.reload().unwrap();
    assert_eq!(open_notional(&driver), total);
}

#[test]
fn a_new_rate_revalues_open_orders() {
    let mut driver = venue();
    let btc = |rate: u64| set_rates("USD", &[("BTC", rate)]);
    driver.send(&[btc(96_000_000_000_000), listing(1, (2, -5), "USD"), listing(2, (5, -4), "BTC")]);
    driver.send(&[open_notional_max(30_025_001)]);
    // 1 ETH at 0.03125 BTC is 3,000 USD, and 0.00001 BTC at 250,010 USD is 2.5001.
    assert!(bid(&mut driver, 2, 10_000, 3_125));
    assert!(!bid(&mut driver, 1, 1, 25_001_001) && bid(&mut driver, 1, 1, 25_001_000));
    assert_eq!(open_notional(&driver), "3002.5001");
    assert!(!bid(&mut driver, 1, 1, 1));
    driver.send(&[btc(95_999_999_999_999)]);
    assert_eq!(open_notional(&driver), "3002.50009999996875");
    driver.send(&[btc(48_000_000_000_000)]);
    assert!(bid(&mut driver, 2, 10_000, 3_125) && !bid(&mut driver, 1, 1, 1));
}

#[test]
fn no_notional_limit_covers_a_currency_without_a_rate() {
    let mut driver = venue();
    let eur = || set_rates("USD", &[("EUR", 1)]);
    for (command, wanted) in [
        (listing(1, (4, 0), "EUR"), None),
        (open_notional_max(1), Some(Refusal::NoRate)),
        (eur(), None),
        (open_notional_max(1), None),
        (listing(2, (4, 0), "JPY"), Some(Refusal::NoRate)),
        (set_rates("USD", &[]), Some(Refusal::NoRate)),
        (set_rates("EUR", &[]), Some(Refusal::LimitCurrencyFixed)),
        (open_notional_max(0), None),
        (set_rates("", &[]), None),
    ] {
        assert_eq!(refusal(&mut driver, command.clone()), wanted, "{command:?}");
        driver.reload().unwrap();
    }
    // The check of a commit must see its earlier records.
    for (commands, wanted) in [
        (vec![eur(), open_notional_max(1)], Ok(())),
        (vec![eur(), open_notional_max(1), listing(2, (4, 0), "JPY")], Err((2, Refusal::NoRate))),
        (vec![eur(), listing(2, (4, 0), "JPY"), open_notional_max(1)], Err((2, Refusal::NoRate))),
    ] {
        let bytes = |command: &Command| {
            let mut records = Records::default();
            command.write(&mut records);
            records.with(<[u8]>::to_vec)
        };
        let records: Vec<_> = commands.iter().map(bytes).collect();
        assert_eq!(driver.machine.check_definition(records.iter().map(Vec::as_slice)), wanted);
    }
}

#[test]
fn the_first_order_fixes_scale_and_currencies() {
    let mut driver = venue();
    driver.send(&[set_reference(1, 100)]);
    assert_eq!(refusal(&mut driver, listing(1, (2, -5), "USD")), None);
    assert_eq!(driver.machine.auction(InstrumentId(1)).unwrap().reference_price, None);
    let mut order = enter(1, b'B', 1, 1);
    order.time_in_force = b'3';
    driver.send(&[command(1, 1, order)]);
    driver.reload().unwrap();
    let with_base = listing(1, (2, -5), "USD").option(PartTag::BASE_CURRENCY, "BTC");
    for other in [listing(1, (3, -5), "USD"), listing(1, (2, -4), "USD"), listing(1, (2, -5), "EUR"), with_base] {
        assert_eq!(refusal(&mut driver, other), Some(Refusal::ScaleFixed));
    }
    let named = listing(1, (2, -5), "USD").option(PartTag::INSTRUMENT_NAME, "BTC-USD");
    assert_eq!(refusal(&mut driver, named), None);
}

#[test]
fn a_name_is_unique_among_names_and_symbols() {
    let mut driver = venue();
    let named = |id, name: &str| listing(id, (4, 0), "USD").option(PartTag::INSTRUMENT_NAME, name);
    for (command, wanted) in [
        (named(1, "BBBB"), Some(Refusal::Taken)),
        (named(1, "AAAA"), None),
        (named(1, "ONE"), None),
        (named(2, "ONE"), Some(Refusal::Taken)),
        (define_instrument(3, b"ONE     ", 1, 1), Some(Refusal::Taken)),
        (named(1, "SHIB-USDT"), None),
        (named(2, "ONE"), None),
        (named(2, "TWO").option(PartTag::ISIN, "US0378331006"), Some(Refusal::Value)),
    ] {
        assert_eq!(refusal(&mut driver, command.clone()), wanted, "{command:?}");
        driver.reload().unwrap();
    }
    let name = InstrumentName::new(b"SHIB-USDT").unwrap();
    assert_eq!(driver.machine.find_instrument_by_name(&name), Some(InstrumentId(1)));
}

/// Regression: the smallest order with a pro-rata share was clamped to 2^31 - 1. An order of exactly that size counted
/// as having a share although it was 0, which used up the work limit, and it got an execution of no quantity.
#[test]
fn the_largest_orders_get_no_empty_pro_rata_share() {
    let mut driver = venue();
    driver.send(&[listing(1, (2, -5), "USD").option(PartTag::ALLOCATION, "P"), activate("work_max", 2)]);
    for _ in 0..3 {
        assert!(bid(&mut driver, 1, QUANTITY_MAX, 100));
    }
    let output = lines(&driver.send(&[command(2, 1, enter(1, b'S', 1, 100))]));
    assert_eq!(output.len(), 3, "{output:?}");
    assert!(output[2].starts_with("2: executed #1 1 @100"), "{output:?}");
}
