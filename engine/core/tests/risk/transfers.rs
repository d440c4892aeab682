//! Transfers under the feature `corrections_0_3`: final outcomes, series, payees, precisions and the two-operator rule.

use crate::common::funded::*;
use crate::common::oracle::fault::Fault;
use crate::common::pair::{BOUNDS, Pair};
use crate::common::*;
use lockstep_core::{TRANSFERS_KEPT, TRANSFERS_KEPT_MAX, UNREPORTED_MAX};
use lockstep_random::Random;
use lockstep_record::command::SetFeatureOperators;
use lockstep_record::event::{Control, Refusal};
use lockstep_record::{Amount, FirmId, PartTag, TransferTerms};

fn amount(text: &str) -> Amount {
    text.parse().unwrap()
}

/// Each firm has 100 BTC and 1,000 USD, and has used the ids 1 and 2.
fn corrected(driver: Driver) -> Driver {
    let mut driver = venue_of(driver);
    driver.send(&fund_small_venue(0, 0));
    driver.send(&[activate("corrections_0_3", 1)]);
    driver
}

fn send(driver: &mut Driver, terms: TransferTerms) -> Option<Refusal> {
    refusal(driver, transfer_command(&terms))
}

fn numbered(id: u64, terms: TransferTerms) -> TransferTerms {
    TransferTerms { series: 3, id, ..terms }
}

fn two_operators() -> Command {
    operator(SetFeatureOperators { operators: 2, _reserved: [0; 7] })
}

fn unconfirmed_ids(driver: &Driver) -> Vec<u64> {
    driver.machine.unconfirmed_transfers().map(|terms| terms.id).collect()
}

fn usd(driver: &Driver) -> [String; 2] {
    [1, 2].map(|firm| driver.machine.balance(FirmId(firm), asset("USD")).total.to_string())
}

/// Regression: the check of a kill indexed the table of firms, which is empty until the log sets the capacities.
#[test]
fn a_transfer_of_the_fee_account_in_an_empty_venue_is_refused() {
    let mut driver = Driver::default();
    driver.send(&[activate("funds", 1), activate("corrections_0_3", 1)]);
    assert!(send(&mut driver, withdrawal(FirmId::FEES.0, 1, "USD", amount("1"))).is_some());
}

/// A withdrawal timed out, its retry was refused, and then the first attempt arrived and debited the firm.
#[test]
fn a_refused_transfer_never_pays_later() {
    let manual = withdrawal(1, 3, "USD", amount("1500"));
    for terms in [manual, numbered(1, manual)] {
        let mut driver = corrected(Driver::default());
        assert_eq!(send(&mut driver, terms), Some(Refusal::InsufficientFunds));
        assert_eq!(send(&mut driver, deposit(1, 4, "USD", amount("1000"))), None);
        driver.reload().unwrap();
        let again = if terms.series == 0 { Refusal::InsufficientFunds } else { Refusal::TransferDecided };
        assert_eq!(send(&mut driver, terms), Some(again));
        assert_eq!(usd(&driver), ["2000", "1000"]);
    }
}

/// After 64 deposits, no node could say whether the withdrawal before them was applied.
#[test]
fn a_manual_transfer_is_stored_until_ten_thousand_follow_and_never_pays_again() {
    let mut driver = corrected(Driver::default());
    let first = withdrawal(1, 3, "USD", amount("100"));
    assert_eq!(send(&mut driver, first), None);
    let more = |id| transfer_command(&deposit(1, id, "BTC", Amount::ONE));
    driver.send(&Vec::from_iter((4..).take(TRANSFERS_KEPT_MAX - 1).map(more)));
    driver.reload().unwrap();
    assert_eq!(send(&mut driver, first), Some(Refusal::TransferRepeated));
    driver.send(&[more(1 << 40)]);
    assert_eq!(send(&mut driver, first), Some(Refusal::TransferIdOld));
    assert_eq!(usd(&driver), ["900", "1000"]);
}

/// Returns the driver, so that `released.rs` can keep the day.
pub fn series_day(driver: Driver) -> Driver {
    let mut driver = corrected(driver);
    driver.send(&[set_precision("USD", 2)]);
    let paid = |text| TransferTerms { payee: Some(FirmId(2)), ..withdrawal(1, 0, "USD", amount(text)) };
    for (id, terms, outcome) in [
        (2, deposit(1, 0, "USD", amount("5")), Some(Refusal::TransferGap)),
        (1, deposit(1, 0, "USD", amount("5.25")), None),
        (1, deposit(1, 0, "USD", amount("7")), Some(Refusal::TransferDecided)),
        (2, withdrawal(1, 0, "USD", amount("0.001")), Some(Refusal::TransferTooPrecise)),
        (3, withdrawal(1, 0, "USD", Amount::ZERO), Some(Refusal::TransferVoid)),
        (4, deposit(9, 0, "USD", Amount::ONE), Some(Refusal::TransferFirmUnknown)),
        (5, deposit(1, 0, "CHF", Amount::ONE), Some(Refusal::AssetUnknown)),
        (6, TransferTerms { payee: Some(FirmId(9)), ..paid("1") }, Some(Refusal::TransferFirmUnknown)),
        (7, paid("1005.250001"), Some(Refusal::InsufficientFunds)),
        (8, paid("0.000001"), None),
    ] {
        assert_eq!(send(&mut driver, numbered(id, terms)), outcome, "{id}");
    }
    assert_eq!(usd(&driver), ["1005.249999", "1000.000001"]);
    assert_eq!([3, 4].map(|series| driver.machine.next_transfer(series)), [Some(9), Some(1)]);
    assert_eq!(refusal(&mut driver, revert("corrections_0_3")), Some(Refusal::SeriesInUse));
    driver.send(&[close_day(), transfer_command(&TransferTerms { id: 3, ..paid("2000") })]);
    driver
}

#[test]
fn a_series_has_no_gaps_and_each_outcome_uses_its_number() {
    let mut driver = series_day(Driver::default());
    driver.reload().unwrap();
    assert_eq!(driver.machine.next_transfer(3), Some(9));
    assert_eq!(driver.machine.precision(asset("USD")), Some(2));
}

#[test]
fn outcomes_between_sessions_are_reported_once_and_their_number_is_bounded() {
    let mut driver = corrected(Driver::default());
    driver.send(&[close_day()]);
    let terms = |id| numbered(id, deposit(1, 0, "USD", Amount::ONE));
    driver.send(&Vec::from_iter((1..=UNREPORTED_MAX as u64).map(|id| transfer_command(&terms(id)))));
    let next = terms(UNREPORTED_MAX as u64 + 1);
    assert_eq!(send(&mut driver, next), Some(Refusal::TransfersUnreported));
    driver.reload().unwrap();
    let reported = |output: Vec<Output>| {
        output.iter().filter(|it| matches!(it, Output::Control(Control::TransferReported(_)))).count()
    };
    assert_eq!(reported(driver.send(&[open_day(20_250_103)])), UNREPORTED_MAX);
    assert_eq!(send(&mut driver, next), None);
    assert_eq!(reported(driver.send(&[close_day(), open_day(20_250_104)])), 0);
}

/// With the rule on, one operator deposited a billion dollars.
#[test]
fn a_manual_transfer_needs_the_same_terms_from_two_operators() {
    let mut driver = corrected(Driver::default());
    driver.send(&[two_operators()]);
    let terms = deposit(1, 3, "USD", amount("5"));
    for (who, terms, outcome) in [
        ("anna (uid 1, pid 1)", terms, Some(Refusal::TransferUnconfirmed)),
        ("anna (uid 1, pid 2): again", terms, Some(Refusal::TransferUnconfirmed)),
        ("ben (uid 2, pid 3)", TransferTerms { amount: amount("50"), ..terms }, Some(Refusal::TransferConflict)),
        ("ben (uid 2, pid 4)", terms, None),
        ("carl (uid 3, pid 5)", terms, Some(Refusal::TransferRepeated)),
        ("wallet (uid 4, pid 6)", numbered(1, deposit(2, 0, "USD", Amount::ONE)), None),
    ] {
        assert_eq!(refusal(&mut driver, transfer_command(&terms).option(PartTag::OPERATOR, who)), outcome, "{who}");
        driver.reload().unwrap();
    }
    assert_eq!(usd(&driver), ["1005", "1001"]);
}

#[test]
fn no_used_id_pays_after_a_revert() {
    let mut driver = corrected(Driver::default());
    let early = deposit(1, 3, "USD", Amount::ONE);
    let refused = withdrawal(1, 1_000, "USD", amount("1500"));
    let paid = TransferTerms { payee: Some(FirmId(2)), ..withdrawal(1, 1_001, "USD", Amount::ONE) };
    let more = (4..).take(TRANSFERS_KEPT).map(|id| deposit(1, id, "USD", amount("100")));
    driver.send(&Vec::from_iter([early, refused, paid].into_iter().chain(more).map(|it| transfer_command(&it))));
    driver.send(&[set_precision("USD", 0), revert("corrections_0_3")]);
    driver.reload().unwrap();
    assert_eq!(send(&mut driver, early), Some(Refusal::TransferIdOld));
    assert_eq!(send(&mut driver, refused), Some(Refusal::TransferConflict));
    assert_eq!(send(&mut driver, paid), Some(Refusal::UnknownPart));
    assert_eq!(send(&mut driver, numbered(1, early)), Some(Refusal::UnknownPart));
    assert_eq!(refusal(&mut driver, set_precision("USD", 2)), Some(Refusal::UnknownKind));
    driver.send(&[activate("corrections_0_3", 1)]);
    assert_eq!(send(&mut driver, paid), Some(Refusal::TransferConflict));
    assert_eq!(usd(&driver), ["7400", "1001"]);
}

/// Returns the driver, so that `released.rs` can keep the day.
pub fn canceled_day(driver: Driver) -> Driver {
    let mut driver = corrected(driver);
    assert_eq!(refusal(&mut driver, cancel_transfer(1, 3)), Some(Refusal::UnknownKind));
    driver.send(&[activate("corrections_0_4", 1), two_operators()]);
    let request = |id, text| transfer_command(&withdrawal(1, id, "USD", amount(text)));
    for (who, command, outcome, waiting) in [
        ("anna", cancel_transfer(1, 3), Some(Refusal::TransferNotPending), &[][..]),
        ("anna", request(3, "500"), Some(Refusal::TransferUnconfirmed), &[3]),
        ("anna", request(4, "5"), Some(Refusal::TransferUnconfirmed), &[3, 4]),
        ("anna", cancel_transfer(2, 3), Some(Refusal::TransferNotPending), &[3, 4]),
        ("anna", cancel_transfer(u32::MAX, 3), Some(Refusal::TransferNotPending), &[3, 4]),
        ("anna", cancel_transfer(1, 3), None, &[4]),
        ("ben", request(3, "500"), Some(Refusal::TransferCanceled), &[4]),
        ("anna", request(3, "500"), Some(Refusal::TransferCanceled), &[4]),
        ("anna", request(3, "50"), Some(Refusal::TransferConflict), &[4]),
        ("ben", cancel_transfer(1, 3), Some(Refusal::TransferCanceled), &[4]),
        ("ben", request(4, "5"), None, &[]),
        ("anna", cancel_transfer(1, 4), Some(Refusal::TransferApplied), &[]),
        ("anna", request(5, "5000"), Some(Refusal::InsufficientFunds), &[]),
        ("anna", cancel_transfer(1, 5), Some(Refusal::TransferNotPending), &[]),
        ("anna", request(6, "7"), Some(Refusal::TransferUnconfirmed), &[6]),
        ("ben", cancel_transfer(1, 6), None, &[]),
        ("anna", revert("corrections_0_4"), Some(Refusal::CancelsInUse), &[]),
    ] {
        let command = command.option(PartTag::OPERATOR, who);
        assert_eq!(refusal(&mut driver, command.clone()), outcome, "{command:?}");
        assert_eq!(unconfirmed_ids(&driver), waiting, "{command:?}");
        driver.reload().unwrap();
    }
    driver
}

/// A mistaken request waited for ever, unseen, and any second operator could still make it pay.
#[test]
fn a_canceled_transfer_never_pays_and_a_late_cancel_is_refused() {
    assert_eq!(usd(&canceled_day(Driver::default())), ["995", "1000"]);
}

#[test]
fn a_transfer_that_can_no_longer_be_confirmed_is_not_listed() {
    let mut driver = corrected(Driver::default());
    driver.send(&[activate("corrections_0_4", 1), two_operators()]);
    let request = |id| transfer_command(&deposit(1, id, "USD", Amount::ONE));
    driver.send(&Vec::from_iter((3..).take(TRANSFERS_KEPT_MAX + 1).map(request)));
    assert_eq!(unconfirmed_ids(&driver), Vec::from_iter((4..).take(TRANSFERS_KEPT_MAX)));
    assert_eq!(refusal(&mut driver, cancel_transfer(1, 3)), Some(Refusal::TransferNotPending));
    assert_eq!(refusal(&mut driver, request(3).option(PartTag::OPERATOR, "ben")), Some(Refusal::TransferIdOld));
    for feature in ["corrections_0_4", "corrections_0_3"] {
        assert_eq!(refusal(&mut driver, revert(feature)), None);
    }
    assert!(unconfirmed_ids(&driver).is_empty());
}

/// For the released logs: both requests of a transfer arrive again after its cancel.
pub fn requests_after_cancel() -> Vec<Command> {
    let request = transfer_command(&withdrawal(1, 3, "USD", amount("500")));
    let late =
        [("anna", request.clone()), ("anna", cancel_transfer(1, 3)), ("anna", request.clone()), ("ben", request)];
    let mut commands = fund_small_venue(0, 0);
    commands.extend([activate("corrections_0_3", 1), activate("corrections_0_4", 1), two_operators()]);
    commands.extend(late.map(|(who, command)| command.option(PartTag::OPERATOR, who)));
    commands
}

/// Two operators request, confirm and cancel transfers with few ids, on open and closed days. Returns the outcomes.
fn race(seed: u64, fault: Fault) -> Result<Vec<Option<Refusal>>, String> {
    let mut random = Random(seed);
    let mut pair = Pair::new(fault, BOUNDS[1], 0);
    let mut setup = fund_small_venue(0, 0);
    setup.push(activate("corrections_0_3", 1));
    if !seed.is_multiple_of(4) {
        setup.push(activate("corrections_0_4", 1));
    }
    setup.push(two_operators());
    setup.iter().try_for_each(|command| pair.send(command))?;
    for step in 0..250 {
        let firm = random.below(3) as u32;
        let id = 1 + step / 12 + random.below(2);
        let taken = withdrawal(firm, id, "USD", amount("400"));
        let paid = TransferTerms { payee: Some(FirmId((firm + 1) % 3)), ..taken };
        let terms = [deposit(firm, id, "USD", amount("300")), taken, paid][id as usize % 3];
        let command = match random.below(20) {
            0 => close_day(),
            1 => open_day(20_250_102 + step as u32 / 10),
            2 => transfer_command(&TransferTerms { amount: Amount::ONE, ..terms }),
            3..=7 => cancel_transfer(firm, id),
            _ => transfer_command(&terms),
        };
        pair.send(&command.option(PartTag::OPERATOR, *random.pick(&["anna", "ben"])))?;
        if random.below(20) == 0 {
            pair.reload()?;
        }
        if !pair.driver.machine.unconfirmed_transfers().eq(pair.oracle.unconfirmed_transfers()) {
            return Err(format!("step {step}: other transfers await a second operator"));
        }
    }
    Ok(pair.oracle.transfers().iter().map(|(_, refusal)| *refusal).collect())
}

#[test]
fn confirmations_and_cancels_match_the_oracle() {
    let run = |seed| race(seed, Fault::None).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    let outcomes = Vec::from_iter((0..20).flat_map(run));
    for outcome in [None, Some(Refusal::TransferCanceled), Some(Refusal::InsufficientFunds)] {
        let count = outcomes.iter().filter(|it| **it == outcome).count();
        assert!(count >= 100, "{outcome:?}: {count}");
    }
    assert!(race(1, Fault::CancelLeavesIdFree).is_err());
}
