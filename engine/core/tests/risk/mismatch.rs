//! A ledger that does not add up pays nothing out, until an operator books the difference (decision 0170).
//!
//! A release that forgot the debit of a payment let a firm that owned 5,000 USD withdraw 9,000.
#![cfg(debug_assertions)]

use crate::common::funded::*;
use crate::common::*;
use lockstep_core::image::Section;
use lockstep_core::inspect::TradingState;
use lockstep_core::{Capacity, StateMachine};
use lockstep_record::batch::BatchKind;
use lockstep_record::command::SetFeatureOperators;
use lockstep_record::event::{Control, Refusal};
use lockstep_record::{Amount, Direction, FirmId, InstrumentId, PartTag, TransferTerms};

fn usd(whole: u128) -> Amount {
    Amount(whole * Amount::ONE.0)
}

/// Each firm has 1,000 USD. The release forgets a debit until the first [`Driver::reload`].
fn venue(corrections: &[&str]) -> Driver {
    let machine = StateMachine::new(Capacity { forgets_debit: true, ..Capacity::default() });
    let mut driver = venue_of(Driver { machine, ..Driver::default() });
    driver.send(&fund_small_venue(0, 0));
    driver.send(&Vec::from_iter(corrections.iter().map(|name| activate(name, 1))));
    driver
}

fn corrected() -> Driver {
    venue(&["corrections_0_3", "corrections_0_4", "corrections_0_5"])
}

/// Firm 1 pays 500 USD to firm 2.
fn payment() -> Command {
    transfer_command(&TransferTerms { payee: Some(FirmId(2)), ..withdrawal(1, 3, "USD", usd(500)) })
}

fn booking(firm: u32, id: u64, change: i64) -> Command {
    let direction = if change < 0 { Direction::BookedDebit } else { Direction::BookedCredit };
    transfer_command(&TransferTerms { direction, ..deposit(firm, id, "USD", usd(change.unsigned_abs().into())) })
}

fn payout(series: u8, id: u64) -> Command {
    transfer_command(&TransferTerms { series, ..withdrawal(1, id, "USD", usd(1)) })
}

fn enable() -> Command {
    set_entry_state(b'V', 0, b'E')
}

fn sum_and_supply(driver: &Driver) -> [Amount; 2] {
    let counted = driver.machine.count_asset(asset("USD"));
    [counted.sum, counted.supply]
}

/// Like [`Driver::send`], which would fail because the balances do not add up.
fn send(driver: &mut Driver, commands: &[Command]) -> Vec<Output> {
    let mut records = Records::default();
    commands.iter().for_each(|command| command.write(&mut records));
    let outputs = driver.try_apply(BatchKind::Commands, &records).unwrap();
    driver.machine.check_invariants_except_sums().unwrap();
    outputs
}

#[track_caller]
fn check(driver: &mut Driver, cases: &[(Command, Option<Refusal>)]) {
    for (command, outcome) in cases {
        let outputs = send(driver, &[command.clone().option(PartTag::OPERATOR_REQUEST, 1u64.to_le_bytes())]);
        let result = outputs.iter().find_map(|output| match output {
            Output::Control(Control::OperatorResult { refusal, .. }) => Some(*refusal),
            _ => None,
        });
        assert_eq!(result, Some(*outcome), "{command:?}");
        driver.reload().unwrap();
    }
}

#[test]
fn nothing_is_paid_out_from_the_faulty_record_until_the_difference_is_booked() {
    let mut driver = corrected();
    assert_eq!(refusal(&mut driver, payout(1, 1)), None);
    let outputs = send(&mut driver, &[payment(), payout(1, 2), payout(0, 4)]);
    let outcomes = outputs.iter().filter_map(|output| match output {
        Output::Control(Control::Transferred(outcome)) => Some(outcome.refusal),
        _ => None,
    });
    assert_eq!(Vec::from_iter(outcomes), [None, Some(Refusal::TransferFrozen)]);
    assert_eq!(sum_and_supply(&driver), [usd(2_499), usd(1_999)]);
    assert!(driver.machine.is_suspended() && driver.machine.check_invariants().is_err());
    assert_eq!(driver.machine.day().timeline, 0);
    check(
        &mut driver,
        &[
            (payout(1, 3), Some(Refusal::TransferFrozen)),
            (payout(0, 4), Some(Refusal::LedgerMismatch)),
            (enable(), Some(Refusal::LedgerMismatch)),
            (revert("corrections_0_5"), Some(Refusal::LedgerMismatch)),
            (transfer_command(&deposit(2, 3, "USD", usd(1))), None),
            (booking(1, 5, 500), Some(Refusal::DifferenceExceeded)),
            (booking(1, 5, -501), Some(Refusal::DifferenceExceeded)),
            (booking(0, 5, -500), Some(Refusal::InsufficientFunds)),
            (booking(1, 5, -499), None),
            (booking(1, 5, -499), Some(Refusal::TransferRepeated)),
            (enable(), Some(Refusal::LedgerMismatch)),
            (booking(1, 6, -1), None),
            (booking(1, 7, -1), Some(Refusal::DifferenceExceeded)),
            (booking(1, 7, 1), Some(Refusal::DifferenceExceeded)),
            (payout(1, 4), Some(Refusal::TransferFrozen)),
            (enable(), None),
            (payout(1, 5), None),
            (payout(0, 4), None),
            (revert("corrections_0_5"), Some(Refusal::BookingsInUse)),
        ],
    );
    assert!(!driver.machine.is_suspended());
    assert_eq!(driver.machine.balance(FirmId(1), asset("USD")).total, usd(497));
    driver.machine.check_invariants().unwrap();
}

#[test]
fn a_booking_needs_both_operators() {
    let mut driver = corrected();
    send(&mut driver, &[payment(), operator(SetFeatureOperators { operators: 2, _reserved: [0; 7] })]);
    let by = |who| booking(1, 4, -500).option(PartTag::OPERATOR, who);
    let unconfirmed = Some(Refusal::TransferUnconfirmed);
    check(&mut driver, &[(by("anna"), unconfirmed), (by("anna"), unconfirmed), (by("ben"), None), (enable(), None)]);
}

/// Disabled order entry does not keep an auction from ending.
#[test]
fn an_auction_is_halted_with_the_venue() {
    let mut driver = corrected();
    send(&mut driver, &[start_auction(1, b'V', 60_000, 0)]);
    send(&mut driver, &[command(1, 1, enter(1, b'B', 1, 10_000)), command(2, 1, enter(1, b'S', 1, 10_000)), payment()]);
    let states = driver.machine.instruments().map(|it| it.state);
    assert_eq!(Vec::from_iter(states), [TradingState::Halted, TradingState::Trading]);
    let marker = driver.machine.halt_marker(InstrumentId(1)).unwrap();
    assert_eq!(marker as u8, TradingState::VolatilityAuction as u8);
    assert_eq!(driver.machine.open_order_count(), 2);
}

/// A node of release 0.4.0 must reach the same state.
#[test]
fn without_the_correction_a_mismatch_changes_nothing_until_it_is_activated() {
    let mut driver = venue(&["corrections_0_3", "corrections_0_4"]);
    send(&mut driver, &[payment()]);
    assert!(driver.machine.has_ledger_mismatch());
    check(&mut driver, &[(payout(1, 1), None), (booking(1, 4, -500), Some(Refusal::Value))]);
    assert!(driver.machine.has_ledger_mismatch() && !driver.machine.is_suspended());
    send(&mut driver, &[activate("corrections_0_5", 1)]);
    assert!(driver.machine.is_suspended_for_ledger());
    check(&mut driver, &[(booking(1, 4, -500), None), (enable(), None)]);
}

/// Changes the first balance of `from` USD, and not its running sum. That needs the feature `corrections_0_5`.
fn change_balance(driver: &mut Driver, from: u128, to: u128) {
    let mut image = SavedImage::of(&driver.machine);
    let (_, funds) = image.0.iter_mut().find(|(section, _)| *section == Section::Funds).unwrap();
    let balance = funds.windows(16).position(|bytes| bytes == usd(from).0.to_le_bytes()).unwrap();
    funds[balance..][..16].copy_from_slice(&usd(to).0.to_le_bytes());
    let sections = Vec::from_iter(image.0.iter().map(|(section, bytes)| (*section, &bytes[..])));
    driver.machine = StateMachine::load_image(Capacity::default(), &sections).unwrap();
}

/// Regression: only a node that had loaded a snapshot knew of the difference, so it suspended trading alone.
#[test]
fn the_activation_finds_the_same_sums_on_a_node_that_has_restarted() {
    let states = [false, true].map(|has_restarted| {
        let mut driver = corrected();
        change_balance(&mut driver, 1_000, 900);
        send(&mut driver, &[revert("corrections_0_5")]);
        if has_restarted {
            driver.reload().unwrap();
        }
        assert_eq!(driver.machine.has_ledger_mismatch(), has_restarted);
        send(&mut driver, &[activate("corrections_0_5", 1)]);
        (driver.machine.is_suspended_for_ledger(), driver.machine.state_hash())
    });
    assert!(states[0].0 && states[0] == states[1], "{states:?}");
}

/// Regression: there was nothing to book, and so no way to resume.
#[test]
fn trading_resumes_without_a_booking_if_only_the_running_sum_is_wrong() {
    let mut driver = corrected();
    send(&mut driver, &[payment()]);
    change_balance(&mut driver, 1_000, 500);
    assert!(driver.machine.is_stopped_by_ledger());
    check(
        &mut driver,
        &[(booking(1, 4, -1), Some(Refusal::DifferenceExceeded)), (enable(), None), (payout(0, 4), None)],
    );
    driver.machine.check_invariants().unwrap();
}

/// Only the nodes that have loaded a snapshot could know of it, so they must not act on it.
#[test]
fn a_difference_that_the_running_sum_has_missed_stops_nothing_and_can_be_booked() {
    let mut driver = corrected();
    change_balance(&mut driver, 1_000, 900);
    check(&mut driver, &[(payout(1, 1), None)]);
    assert!(!driver.machine.is_suspended());
    assert_eq!(driver.machine.find_miscounted_asset().map(|it| it.sum), Some(usd(1_899)));
    check(&mut driver, &[(booking(1, 4, -1), Some(Refusal::DifferenceExceeded)), (booking(1, 4, 60), None)]);
    assert!(driver.machine.is_suspended() && driver.machine.find_miscounted_asset().is_none());
    check(&mut driver, &[(booking(1, 5, 40), None), (enable(), None)]);
    driver.machine.check_invariants().unwrap();
}
