//! The ledger on its own. `tests/` has the scenarios with orders.

use super::*;
use alloc::collections::BTreeMap;
use lockstep_record::event::{Refusal, Transferred};
use lockstep_record::{Direction, Quantity, Scale, SessionId, TransferTerms};
use ruint::aliases::U256;

const MARKET: Locate = Locate(2);
const BUYER: FirmId = FirmId(1);
const SELLER: FirmId = FirmId(2);

impl Ledger {
    /// The steps without the feature `corrections_0_3`.
    fn decide(&mut self, terms: &TransferTerms) -> Result<Transferred, Refusal> {
        self.transfers.check_id(terms)?;
        self.check_transfer(terms)?;
        self.transfers.store(StoredTransfer { terms: *terms, state: TransferState::Applied }, TRANSFERS_KEPT);
        Ok(self.transfer(terms))
    }
}

fn code(text: &str) -> Currency {
    Currency::new(text.as_bytes()).unwrap()
}

fn amount(text: &str) -> Amount {
    text.parse().unwrap()
}

fn pair(price_decimals: u8, quantity_exponent: i8) -> ReferenceData {
    let scale = Scale::new(price_decimals, quantity_exponent).unwrap();
    ReferenceData { scale, base_currency: code("BTC"), quote_currency: code("USD"), ..ReferenceData::DEFAULT }
}

/// Two firms and one market, with a maker fee of 0.1 % and a taker fee of 0.25 %.
fn ledger(data: &ReferenceData) -> Ledger {
    let mut ledger = Ledger::default();
    let funding = Funding { maker_fee: 1_000, taker_fee: 2_500, quote_fee_max: 0 };
    ledger.grow(2, 3, &mut || ());
    ledger.set_funding(MARKET, InstrumentId(7), data, Some(funding), &mut || ());
    ledger
}

fn deposit(firm: FirmId, id: u64, asset: &str, text: &str) -> TransferTerms {
    TransferTerms::manual(firm, id, code(asset), Direction::Deposit, amount(text))
}

fn withdrawal(firm: FirmId, id: u64, asset: &str, text: &str) -> TransferTerms {
    TransferTerms { direction: Direction::Withdrawal, ..deposit(firm, id, asset, text) }
}

fn buy(price: u64) -> OrderRisk {
    OrderRisk { session: SessionId(1), firm: BUYER, instrument: MARKET, side: Side::Buy, price }
}

fn sale(price: u64, quantity: u32, taker: Option<Side>) -> Sale {
    Sale {
        instrument: MARKET,
        match_number: MatchNumber(1),
        buyer: BUYER,
        seller: SELLER,
        price,
        quantity: Quantity(quantity),
        taker,
    }
}

fn totals(ledger: &Ledger, firm: FirmId) -> Vec<Amount> {
    ledger.balances_of(firm).map(|(_, balance)| Amount(balance.total)).collect()
}

#[test]
fn each_side_pays_its_fee_out_of_what_it_receives() {
    for (taker, base_fee, quote_fee) in
        [(Some(Side::Buy), "0.00125", "30"), (Some(Side::Sell), "0.0005", "75"), (None, "0.0005", "30")]
    {
        let mut ledger = ledger(&pair(2, -5));
        ledger.decide(&deposit(BUYER, 1, "USD", "30000")).unwrap();
        ledger.decide(&deposit(SELLER, 1, "BTC", "0.5")).unwrap();
        ledger.settle(&sale(6_000_000, 50_000, taker)).unwrap();
        let base_fee = amount(base_fee);
        let quote_fee = amount(quote_fee);
        assert_eq!(totals(&ledger, BUYER), [Amount(amount("0.5").0 - base_fee.0)]);
        assert_eq!(totals(&ledger, SELLER), [Amount(amount("30000").0 - quote_fee.0)]);
        assert_eq!(totals(&ledger, FirmId::FEES), [base_fee, quote_fee]);
    }
}

/// An export sums postings in order, so each total must follow from the one before, also if a firm is on both sides.
#[test]
fn postings_of_a_self_trade_add_up() {
    let mut ledger = ledger(&pair(2, -5));
    let deposits = [deposit(BUYER, 1, "USD", "100"), deposit(BUYER, 2, "BTC", "1")];
    let deposits = deposits.map(|terms| ledger.decide(&terms).unwrap().postings());
    let settlement = ledger.settle(&Sale { seller: BUYER, ..sale(5_000, 100_000, Some(Side::Buy)) }).unwrap();
    let mut sums = BTreeMap::<_, i128>::new();
    for posting in deposits.into_iter().flatten().chain(settlement.postings()) {
        let sum = sums.entry((posting.firm, posting.asset)).or_default();
        *sum += posting.change;
        assert_eq!(sum.cast_unsigned(), posting.total.0, "{posting:?}");
    }
    assert_eq!(totals(&ledger, BUYER), [amount("0.9975"), amount("99.95")]);
}

#[test]
fn held_funds_serve_neither_an_order_nor_a_withdrawal() {
    let mut ledger = ledger(&pair(0, 0));
    ledger.decide(&deposit(BUYER, 1, "USD", "100")).unwrap();
    ledger.hold(&buy(10), Quantity(6));
    assert!(ledger.covers(&buy(10), Quantity(4), None) && !ledger.covers(&buy(41), Quantity(1), None));
    assert!(
        ledger.covers(&buy(20), Quantity(5), Some((buy(10), Quantity(6))))
            && !ledger.covers(&buy(101), Quantity(1), Some((buy(10), Quantity(6))))
    );
    let all = withdrawal(BUYER, 2, "USD", "100");
    assert_eq!(ledger.decide(&all), Err(Refusal::InsufficientFunds));
    ledger.release(&buy(10), Quantity(6));
    assert_eq!(ledger.decide(&all).unwrap().total, Amount::ZERO);
    assert_eq!(ledger.decide(&all), Err(Refusal::TransferRepeated));
}

/// In a release build, a leaked hold wrapped the available balance to nearly 2^128.
#[test]
#[should_panic(expected = "a hold is part of its balance")]
fn a_hold_above_its_balance_funds_nothing() {
    let mut ledger = ledger(&pair(0, 0));
    ledger.hold(&buy(10), Quantity(1));
    ledger.covers(&buy(10), Quantity(1), None);
}

#[test]
fn the_largest_amounts_do_not_overflow() {
    let mut ledger = ledger(&pair(0, 9));
    ledger.decide(&TransferTerms { amount: Amount::MAX, ..deposit(BUYER, 1, "USD", "1") }).unwrap();
    for amount in [Amount(1), Amount(u128::MAX)] {
        let more = TransferTerms { amount, ..deposit(SELLER, 1, "USD", "1") };
        assert_eq!(ledger.decide(&more), Err(Refusal::SupplyExceeded));
    }
    assert!(!ledger.covers(&buy(1_999_999_900), Quantity(i32::MAX as u32), None));
    assert!(ledger.covers(&buy(1_999_999_900), Quantity(50), None));
    ledger.decide(&deposit(SELLER, 1, "BTC", "50000000000")).unwrap();
    let quote = ledger.settle(&sale(1_999_999_900, 50, Some(Side::Sell))).unwrap().quote;
    assert_eq!((quote.amount, quote.fee), (amount("99999995000000000000"), amount("249999987500000000")));
}

#[test]
fn no_transfer_id_is_applied_twice() {
    let mut ledger = ledger(&pair(2, -5));
    let one = |id| deposit(BUYER, id, "USD", "1");
    let count = TRANSFERS_KEPT as u64;
    // Concurrent senders can deliver ids out of order.
    for id in (1..=count).rev() {
        ledger.decide(&one(2 * id)).unwrap();
    }
    assert_eq!(ledger.decide(&one(2)), Err(Refusal::TransferRepeated));
    for other in [deposit(BUYER, 2, "USD", "2"), deposit(BUYER, 2, "BTC", "1"), withdrawal(BUYER, 2, "USD", "1")] {
        assert_eq!(ledger.decide(&other), Err(Refusal::TransferConflict));
    }
    assert_eq!(ledger.decide(&deposit(BUYER, 3, "EUR", "1")), Err(Refusal::AssetUnknown));
    // It evicts id 2, whose retry can then not be told from a new transfer.
    ledger.decide(&one(3)).unwrap();
    assert_eq!(ledger.decide(&one(2)), Err(Refusal::TransferIdOld));
    assert_eq!(totals(&ledger, BUYER), [Amount(u128::from(count + 1) * Amount::ONE.0)]);
    ledger.decide(&deposit(SELLER, 2, "USD", "1")).unwrap();
}

#[test]
fn only_exact_pairs_of_two_assets_are_fundable() {
    let in_quote = Funding { quote_fee_max: 1, ..Funding::default() };
    assert!(is_fundable(&pair(8, -4), &in_quote) && !is_fundable(&pair(8, -5), &in_quote));
    let is_fundable = |data: &ReferenceData| is_fundable(data, &Funding::default());
    assert!(is_fundable(&pair(12, -6)) && !is_fundable(&pair(12, -7)));
    for base_currency in [code("USD"), Currency::NONE] {
        assert!(!is_fundable(&ReferenceData { base_currency, ..pair(2, 0) }));
    }
}

proptest::proptest! {
    /// The fee has two formulas. Both must equal the product in 256 bits, rounded up.
    #[test]
    fn fees_are_rounded_up(
        price_decimals in 0u8..=12,
        quantity_exponent in -6i8..=0,
        units in 0u64..1 << 62,
        rate in 0..=Funding::FEE_MAX,
    ) {
        let leg = ledger(&pair(price_decimals, quantity_exponent)).market(MARKET).unwrap().quote;
        let product = U256::from(leg.amount(units)) * U256::from(rate);
        assert_eq!(U256::from(leg.fee(units, rate)), product.div_ceil(U256::from(Funding::FEE_UNIT)));
    }
}

#[test]
fn every_account_can_hold_every_asset_after_a_raise() {
    let mut ledger = ledger(&pair(0, 0));
    ledger.grow(2, 100, &mut || ());
    let deposits = ["BTC", "USD"].map(|asset| deposit(BUYER, 1, asset, "1"));
    for firm in (0..100).map(FirmId) {
        for terms in deposits {
            ledger.transfer(&TransferTerms { firm, ..terms });
        }
        assert_eq!(ledger.balances_of(firm).count(), 2);
    }
    assert_eq!(ledger.balance(FirmId(100), deposits[0].asset), Balance::default(), "it is not in the next row");
}

#[test]
fn a_hold_without_a_balance_is_inconsistent() {
    let mut ledger = ledger(&pair(0, 0));
    assert!(ledger.is_consistent());
    ledger.hold(&buy(10), Quantity(1));
    assert!(!ledger.is_consistent());
}
