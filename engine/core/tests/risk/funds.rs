//! Funded accounts: transfers, definitions, rounding and the largest amounts. `scenarios/funds.txt` shows the holds.

use crate::common::funded::*;
use crate::common::scaled::with_scale;
use crate::common::*;
use lockstep_core::{ASSETS_DEFAULT, TRANSFERS_KEPT};
use lockstep_record::batch::BatchKind;
use lockstep_record::command::{EnterOrder, Transfer};
use lockstep_record::event::{CancelReason, Control, NullSink, Refusal};
use lockstep_record::{Amount, FirmId, PartTag, TransferTerms};
use lockstep_test_support::thread_allocations;
use proptest::prelude::*;

fn amount(text: &str) -> Amount {
    text.parse().unwrap()
}

fn funded_venue() -> Driver {
    let mut driver = venue();
    driver.send(&fund_small_venue(1_000, 2_000));
    driver
}

fn transfer(driver: &mut Driver, terms: TransferTerms) -> Option<Refusal> {
    refusal(driver, operator(terms.body()))
}

/// Instrument 3, ETH against EUR, with a tick and a lot of one unit.
fn coin(scale: (u8, i8)) -> Command {
    with_currencies(with_scale(define_instrument(3, b"COIN    ", 1, 1), scale), "ETH", "EUR")
}

fn coin_order(session: u32, number: u32, side: u8, quantity: u32, price: i64) -> Command {
    command(session, 1, EnterOrder { symbol: *b"COIN    ", ..enter(number, side, quantity, price) })
}

/// A venue in which firm 1 has only EUR, and firm 2 only ETH.
fn coin_venue(definition: Command, eur: Amount, eth: Amount) -> Driver {
    let mut driver = venue();
    driver.send(&[activate("funds", 1), definition]);
    assert_eq!(transfer(&mut driver, deposit(1, 1, "EUR", eur)), None);
    assert_eq!(transfer(&mut driver, deposit(2, 1, "ETH", eth)), None);
    driver
}

#[test]
fn held_funds_cannot_be_withdrawn() {
    let mut driver = funded_venue();
    driver.send(&[command(1, 1, enter(1, b'B', 60, 100_000))]);
    // A snapshot has no holds: they follow from its orders.
    driver.reload().unwrap();
    let too_much = withdrawal(1, 3, "USD", amount("400.000000000000000001"));
    assert_eq!(transfer(&mut driver, too_much), Some(Refusal::InsufficientFunds));
    assert_eq!(transfer(&mut driver, withdrawal(1, 3, "USD", amount("400"))), None);
    assert_eq!(balance_lines(&driver.machine)[0], "firm 1: 100 BTC, 600 USD (600 held)");
}

#[test]
fn a_repeated_transfer_pays_once_also_after_a_snapshot_and_a_new_term() {
    let mut driver = funded_venue();
    let terms = withdrawal(1, 9, "USD", amount("250"));
    assert_eq!(transfer(&mut driver, terms), None);
    driver.reload().unwrap();
    driver.term_start();
    assert_eq!(transfer(&mut driver, terms), Some(Refusal::TransferRepeated));
    for other in [withdrawal(1, 9, "USD", amount("25")), deposit(1, 9, "USD", terms.amount)] {
        assert_eq!(transfer(&mut driver, other), Some(Refusal::TransferConflict));
    }
    // Each account has its own ids, and they need not ascend.
    assert_eq!(transfer(&mut driver, TransferTerms { firm: FirmId(2), ..terms }), None);
    assert_eq!(transfer(&mut driver, TransferTerms { id: 8, ..terms }), None);
    assert_eq!(balance_lines(&driver.machine), ["firm 1: 100 BTC, 500 USD", "firm 2: 100 BTC, 750 USD"]);
}

#[test]
fn a_transfer_whose_id_is_no_longer_stored_is_not_applied_again() {
    let mut driver = funded_venue();
    let terms = |id| deposit(1, id, "USD", Amount::ONE);
    for id in 3..=3 + TRANSFERS_KEPT as u64 {
        assert_eq!(transfer(&mut driver, terms(id)), None);
    }
    driver.reload().unwrap();
    assert_eq!(transfer(&mut driver, terms(3)), Some(Refusal::TransferIdOld));
    assert_eq!(transfer(&mut driver, terms(4)), Some(Refusal::TransferRepeated));
    assert_eq!(balance_lines(&driver.machine)[0], "firm 1: 100 BTC, 1065 USD");
}

#[test]
fn invalid_commands_are_refused_and_change_nothing() {
    let mut driver = funded_venue();
    driver.send(&[risk_bounds(8, 8, 0)]);
    driver.send(&[command(1, 1, enter(1, b'B', 1, 100_000)), command(2, 1, enter(1, b'S', 1, 100_000))]);
    let unfunded = |id, symbol, tick, lot| with_currencies(define_instrument(id, symbol, tick, lot), "BTC", "USD");
    let resting = EnterOrder { symbol: *b"BBBB    ", ..enter(2, b'B', 10, 5_000) };
    driver.send(&[unfunded(2, b"BBBB    ", 5, 10), command(1, 1, resting)]);
    let valid = deposit(1, 3, "USD", Amount::ONE).body();
    let funded = |definition| with_funding(definition, 0, 0);
    // The state counts refusals, so this copy gets as many.
    let mut same = driver.copy();
    for (command, wanted) in [
        (operator(Transfer { id: 0, ..valid }), Refusal::Value),
        (operator(Transfer { amount: [0; 16], ..valid }), Refusal::Value),
        (operator(Transfer { direction: b'X', ..valid }), Refusal::Value),
        (operator(Transfer { asset: *b"usd     ", ..valid }), Refusal::Value),
        (operator(Transfer { firm: 3, ..valid }), Refusal::Undefined),
        (operator(Transfer { asset: *b"CHF     ", ..valid }), Refusal::AssetUnknown),
        (operator(Transfer { amount: [0xFF; 16], ..valid }), Refusal::SupplyExceeded),
        (with_funding(coin((4, 0)), 0, 100_001), Refusal::Value),
        (funded(define_instrument(3, b"COIN    ", 1, 1)), Refusal::FundingInvalid),
        (funded(with_currencies(define_instrument(3, b"COIN    ", 1, 1), "EUR", "EUR")), Refusal::FundingInvalid),
        (funded(coin((12, -7))), Refusal::FundingInvalid),
        (funded(coin((4, 0)).option(PartTag::PRICE_MIN, 0i32.to_le_bytes())), Refusal::FundingInvalid),
        (funded(coin((4, 0)).option(PartTag::EXPIRES_AT, (1u64 << 50).to_le_bytes())), Refusal::FundingInvalid),
        (funded(unfunded(2, b"BBBB    ", 5, 10)), Refusal::LiveOrders),
        (unfunded(1, b"AAAA    ", 100, 1), Refusal::FundingFixed),
        (break_trade(1), Refusal::TradeFunded),
        (revert("funds"), Refusal::FundsInUse),
    ] {
        assert_eq!(refusal(&mut driver, command.clone()), Some(wanted), "{command:?}");
        same.send(&[define_firm(0, b"NONE")]);
        assert!(content(&driver.machine) == content(&same.machine), "{command:?}");
    }
}

#[test]
fn a_planned_revert_is_dropped_if_an_instrument_is_funded_meanwhile() {
    let mut driver = venue();
    driver.send(&[activate("funds", 1), revert("funds").option(PartTag::FEATURE_AT, 100u64.to_le_bytes())]);
    assert_eq!(refusal(&mut driver, with_funding(coin((4, 0)), 0, 0)), None);
    driver.timestamp = 100;
    assert_eq!(lines(&driver.send(&[])), ["-: feature 16: 1 -> 1 D FundsInUse"]);
}

/// Release 0.1.0 refuses both records in the same way, so its nodes do not diverge.
#[test]
fn funds_are_unknown_without_the_feature() {
    let mut driver = venue();
    assert_eq!(refusal(&mut driver, with_funding(coin((4, 0)), 0, 0)), Some(Refusal::UnknownPart));
    assert_eq!(transfer(&mut driver, deposit(1, 1, "EUR", Amount::ONE)), Some(Refusal::UnknownKind));
}

#[test]
fn the_number_of_assets_is_limited() {
    let mut driver = venue();
    driver.send(&[activate("funds", 1)]);
    for base in 1..=ASSETS_DEFAULT {
        let definition = with_currencies(define_instrument(3, b"COIN    ", 1, 1), &format!("A{base}"), "USD");
        let wanted = (base == ASSETS_DEFAULT).then_some(Refusal::AssetCapacity);
        assert_eq!(refusal(&mut driver, with_funding(definition, 0, 0)), wanted, "asset {base}");
    }
    driver.reload().unwrap();
}

#[test]
fn fees_are_rounded_up_to_the_smallest_amount() {
    let mut driver = coin_venue(with_funding(coin((12, -6)), 1, 1), Amount::ONE, Amount::ONE);
    // In units of 10^-18, the seller receives 1, 1,000,000 and 1,000,001.
    for (number, price, fee) in [(1, 1, 1), (2, 1_000_000, 1), (3, 1_000_001, 2)] {
        let output = driver.send(&[coin_order(2, number, b'S', 1, price), coin_order(1, number, b'B', 1, price)]);
        let wanted = format!("2: executed #{number} 1 @{price} A match {number} fee 0.00000000000000000{fee} EUR");
        assert_eq!(lines(&output)[3], wanted);
    }
    let wanted = [
        "firm 0: 0.000000000003 ETH, 0.000000000000000004 EUR",
        "firm 1: 0.000002999997 ETH, 0.999999999997999998 EUR",
        "firm 2: 0.999997 ETH, 0.000000000001999998 EUR",
    ];
    assert_eq!(balance_lines(&driver.machine), wanted);
}

#[test]
fn the_largest_amounts_do_not_overflow() {
    let mut driver = coin_venue(with_funding(coin((0, 9)), 99_999, 100_000), Amount::MAX, Amount::MAX);
    assert_eq!(transfer(&mut driver, deposit(2, 2, "EUR", Amount(1))), Some(Refusal::SupplyExceeded));
    // The first two would cost more than 2^128 units, the third exactly one unit more than the balance.
    let orders = [(1, i32::MAX as u32, 1_999_999_900), (2, 1 << 30, 1 << 30), (3, 2_000_000_000, 50)];
    for (number, quantity, price) in orders {
        let output = driver.send(&[coin_order(1, number, b'B', quantity, price)]);
        assert_eq!(lines(&output), [format!("1: rejected #{number} 0x115")]);
    }
    driver.send(&[coin_order(2, 1, b'S', 2_000_000_000, 49), coin_order(1, 4, b'B', 2_000_000_000, 49)]);
    driver.reload().unwrap();
    // 2 * 10^18 ETH for 98 * 10^18 EUR.
    let wanted = [
        "firm 0: 200000000000000000 ETH, 9799902000000000000 EUR",
        "firm 1: 1800000000000000000 ETH, 1999999999999999999.999999999999999999 EUR",
        "firm 2: 97999999999999999999.999999999999999999 ETH, 88200098000000000000 EUR",
    ];
    assert_eq!(balance_lines(&driver.machine), wanted);
}

/// Replicas compare only digests while they run. A difference in money that no client's message shows must change them.
#[test]
fn amounts_are_part_of_the_digest() {
    let digest = |terms: TransferTerms, maker_fee| {
        let mut driver = venue();
        driver.send(&fund_small_venue(maker_fee, 0));
        driver.send(&[operator(terms.body())]);
        driver.send(&[command(1, 1, enter(1, b'B', 1, 100_000)), command(2, 1, enter(1, b'S', 1, 100_000))]);
        driver.machine.digest()
    };
    let terms = deposit(0, 1, "USD", Amount(1));
    for (other, maker_fee) in [
        (terms, 2),
        (TransferTerms { amount: Amount(2), ..terms }, 1),
        (TransferTerms { amount: Amount(1 + (1 << 64)), ..terms }, 1),
        (TransferTerms { asset: asset("BTC"), ..terms }, 1),
    ] {
        assert_ne!(digest(other, maker_fee), digest(terms, 1), "{other:?}, fee {maker_fee}");
    }
}

/// Each firm also receives an asset that it has never had.
#[test]
fn funded_orders_do_not_allocate() {
    let mut driver = coin_venue(with_funding(coin((4, 0)), 1_000, 2_000), amount("1000"), amount("100"));
    let mut records = Records::default();
    for command in [
        coin_order(1, 1, b'B', 101, 100_000),
        coin_order(1, 2, b'B', 50, 100_000),
        command(1, 1, replace(2, 3, 40, 100_000)),
        coin_order(2, 1, b'S', 10, 100_000),
        command(1, 1, cancel(3, 15)),
    ] {
        command.write(&mut records);
    }
    let batch = driver.batch(BatchKind::Commands, records.count);
    let allocations = records.with(|bytes| {
        let before = thread_allocations();
        driver.machine.apply(&batch, bytes, &mut NullSink).unwrap();
        thread_allocations() - before
    });
    assert_eq!(allocations, 0);
    assert_eq!(balance_lines(&driver.machine)[1], "firm 1: 9.99 ETH, 900 EUR (50 held)");
}

/// Regression: with dust in 100 assets, each query of 9 bytes wrote 6,245 bytes to the stream files, without any limit.
#[test]
fn balance_queries_are_limited_by_the_balances_that_they_return() {
    let mut driver = funded_venue();
    driver.send(&[activate("corrections_0_3", 1), with_funding(coin((4, 0)), 0, 0)]);
    assert_eq!(transfer(&mut driver, deposit(1, 3, "EUR", amount("1"))), None);
    assert_eq!(transfer(&mut driver, deposit(1, 4, "ETH", amount("1"))), None);
    // Returns how many of 1,000 queries got their balances. Each of the others must be marked.
    let served = |driver: &mut Driver, session: u32, balances: usize| {
        let query = command(session, 1, lockstep_record::command::AccountQuery { _reserved: 0 });
        let output = driver.send(&vec![query.option(PartTag::BALANCES, "Y"); 1_000]);
        let is_served = |it: &&Output| matches!(it, Output::Event { message: Message::AccountQueryResponse(response), .. } if response.withheld_balances.is_none());
        let served = output.iter().filter(is_served).count();
        assert_eq!(output.len(), 1_000 + served * balances);
        served
    };
    assert_eq!(served(&mut driver, 1, 4), 501);
    assert_eq!(served(&mut driver, 3, 2), 1_000, "two balances are free");
    driver.reload().unwrap();
    driver.timestamp += 101_000_000;
    assert_eq!(served(&mut driver, 1, 4), 50);
    driver.send(&[revert("corrections_0_3")]);
    assert_eq!(served(&mut driver, 1, 4), 1_000);
}

#[test]
fn quote_fee_max_bounds_the_fees_and_is_fixed_while_orders_hold_it() {
    let mut driver = venue();
    driver.send(&fund_small_venue(0, 0));
    assert_eq!(refusal(&mut driver, collared_pair(0, 0, 1)), Some(Refusal::UnknownPart));
    driver.send(&[activate("corrections_0_3", 1), collared_pair(0, 0, 5_000)]);
    driver.send(&[command(1, 1, enter(1, b'B', 10, 100_000))]);
    driver.reload().unwrap();
    let in_quote = |scale| with_funding(coin(scale), 0, 0).option(PartTag::QUOTE_FEE_MAX, 1u32.to_le_bytes());
    for (command, wanted) in [
        (collared_pair(5_000, 5_000, 5_000), None),
        (collared_pair(0, 5_001, 5_000), Some(Refusal::Value)),
        (collared_pair(0, 0, 100_001), Some(Refusal::Value)),
        (collared_pair(0, 0, 5_001), Some(Refusal::QuoteFeeFixed)),
        (collared_pair(0, 0, 0), Some(Refusal::QuoteFeeFixed)),
        (in_quote((8, -5)), Some(Refusal::FundingInvalid)),
        (revert("corrections_0_3"), Some(Refusal::QuoteFeesInUse)),
    ] {
        assert_eq!(refusal(&mut driver, command.clone()), wanted, "{command:?}");
    }
    driver.send(&[command(1, 1, cancel(1, 0))]);
    assert_eq!(refusal(&mut driver, collared_pair(0, 0, 0)), None);
    assert_eq!(refusal(&mut driver, revert("corrections_0_3")), None);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, failure_persistence: None, ..ProptestConfig::default() })]

    /// It judges only by the payments and the offers that are left, and so does not share the oracle's algorithm.
    #[test]
    fn a_market_buy_keeps_its_budget_and_could_not_buy_another_lot(
        offers in proptest::collection::vec((0..40i64, 1..8u32, any::<bool>()), 1..12),
        budget in 20 * Amount::ONE.0..700 * Amount::ONE.0,
        quote_fee_max in prop_oneof![Just(0), Just(5_000)],
        is_by_amount: bool,
    ) {
        let mut driver = venue();
        driver.send(&allow_market_buys(1_000, 2_501, quote_fee_max));
        let mut units = Vec::new();
        for (number, (step, quantity, is_iceberg)) in (1..).zip(offers) {
            let price = 100_000 + 500 * step;
            let offer = command(2, 1, enter(number, b'S', quantity, price));
            driver.send(&[if is_iceberg { offer.option(PartTag::MAX_FLOOR, 1u32.to_le_bytes()) } else { offer }]);
            units.extend(std::iter::repeat_n(price, quantity as usize));
        }
        units.sort_unstable();
        let rate = if quote_fee_max == 0 { 0 } else { 2_501 };
        let cost = |price: i64| u128::from(price.cast_unsigned()) * 100_000_000 * (1_000_000 + rate);
        let order = if is_by_amount {
            command(1, 1, enter(1, b'B', 0, 0x7FFF_FFFF)).option(PartTag::CASH_ORDER_QUANTITY, budget.to_le_bytes())
        } else {
            transfer(&mut driver, withdrawal(1, 3, "USD", Amount(1_000 * Amount::ONE.0 - budget)));
            command(1, 1, enter(1, b'B', (budget / cost(units[0])) as u32, 0x7FFF_FFFF))
        };
        let mut spent = 0;
        let mut bought = 0;
        let mut reason = None;
        for output in driver.send(&[order]) {
            match output {
                Output::Control(Control::TradeSettled(it)) => {
                    spent += it.quote.amount.0 + it.quote_fee.unwrap_or_default().0;
                    bought += (it.base.amount.0 / Amount::ONE.0) as usize;
                }
                Output::Event { message: Message::Canceled(it), .. } => reason = Some(it.reason),
                _ => {}
            }
        }
        prop_assert!(bought > 0 && spent <= budget, "{spent} of {budget}");
        prop_assert_eq!(spent, units[..bought].iter().map(|price| cost(*price)).sum::<u128>());
        if let Some(next) = units.get(bought) {
            prop_assert!(spent + cost(*next) > budget, "{spent} of {budget} leaves a lot at {next}");
            prop_assert!(matches!(reason, None | Some(CancelReason::BudgetSpent)), "{reason:?}");
        }
    }
}
