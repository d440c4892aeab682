//! A stop includes money, and a suspension lasts until an operator ends it (feature `corrections_0_4`).

use crate::common::funded::{deposit, fund_small_venue, transfer_command, withdrawal};
use crate::common::*;
use lockstep_core::{COMMAND_RESULTS_MAX, SUSPENDED_KEY, SUSPENSION_ENDED_KEY, halted_key};
use lockstep_record::event::Refusal;
use lockstep_record::{Amount, FirmId, Idempotency, InstrumentId, PartTag, TransferTerms};

fn keyed(command: Command, key: u64, fingerprint: u32, is_last: bool) -> Command {
    let mut command = command;
    let value = Idempotency { key, fingerprint, is_first: true, is_last }.encode();
    command.parts.push((PartTag::IDEMPOTENCY_KEY.0, lockstep_record::Policy::Ignore, value.to_vec()));
    command
}

/// What a leader writes after possible data loss.
fn suspension() -> [Command; 3] {
    let disable = |are_halts_done| keyed(set_entry_state(b'V', 0, b'D'), SUSPENDED_KEY, are_halts_done, false);
    [disable(0), keyed(set_state(1, b'H'), halted_key(InstrumentId(1)), 77, false), disable(1)]
}

fn enable() -> Command {
    keyed(set_entry_state(b'V', 0, b'E'), SUSPENSION_ENDED_KEY, 0, false)
}

fn funded_venue(driver: Driver) -> Driver {
    let mut driver = venue_of(driver);
    driver.send(&fund_small_venue(0, 0));
    driver.send(&[activate("corrections_0_3", 1)]);
    driver
}

/// After `kill --firm` and `kill --venue`, the wallet still paid out the thief's gain.
pub fn frozen_day(driver: Driver) -> Driver {
    let mut driver = funded_venue(driver);
    let mut last = 100;
    let mut number = 0;
    // Which of these are frozen: of firm 1, a withdrawal and a payment; a payment to it; a withdrawal of firm 2.
    let mut frozen = |driver: &mut Driver| {
        let one = |firm| withdrawal(firm, 0, "USD", Amount::ONE);
        let to = |payee, terms| TransferTerms { payee: Some(FirmId(payee)), ..terms };
        let mut send = |terms, series| {
            let id = if series == 0 { &mut last } else { &mut number };
            *id += 1;
            refusal(driver, transfer_command(&TransferTerms { id: *id, series, ..terms }))
        };
        // Deposits and manual transfers always work.
        for (terms, series) in [(deposit(1, 0, "USD", Amount::ONE), 1), (one(1), 0), (to(2, one(1)), 0)] {
            assert_eq!(send(terms, series), None);
        }
        [one(1), to(2, one(1)), to(1, one(2)), one(2)].map(|terms| match send(terms, 1) {
            None => false,
            Some(why) => why == Refusal::TransferFrozen || panic!("{why:?}"),
        })
    };
    driver.send(&[set_entry_state(b'V', 0, b'K')]);
    assert_eq!(frozen(&mut driver), [false; 4], "without the feature");
    for (commands, wanted) in [
        (vec![activate("corrections_0_4", 1)], [true; 4]),
        // Regression: `disable` ended a kill, and so released the money.
        (vec![set_entry_state(b'V', 0, b'D')], [true; 4]),
        (vec![enable(), set_entry_state(b'V', 0, b'D')], [false; 4]),
        (vec![enable(), set_entry_state(b'F', 1, b'K')], [true, true, false, false]),
        (vec![set_entry_state(b'F', 1, b'D')], [true, true, false, false]),
        (vec![set_entry_state(b'F', 1, b'E')], [false; 4]),
        (vec![set_entry_state(b'F', 1, b'D'), set_entry_state(b'S', 1, b'K'), set_state(1, b'H')], [false; 4]),
        (suspension().into(), [true; 4]),
        (vec![set_entry_state(b'V', 0, b'D')], [true; 4]),
        (vec![enable()], [false; 4]),
    ] {
        driver.send(&commands);
        assert_eq!(frozen(&mut driver), wanted, "{commands:?}");
    }
    driver
}

#[test]
fn a_series_takes_no_money_out_of_a_stopped_firm() {
    frozen_day(Driver::default());
}

/// Release 0.3.0 could not load a state that has this outcome.
#[test]
fn a_frozen_outcome_that_awaits_its_report_prevents_a_revert() {
    let mut driver = funded_venue(Driver::default());
    driver.send(&[activate("corrections_0_4", 1), set_entry_state(b'F', 1, b'K'), close_day()]);
    driver.send(&[transfer_command(&TransferTerms { series: 1, ..withdrawal(1, 1, "USD", Amount::ONE) })]);
    driver.reload().unwrap();
    assert_eq!(refusal(&mut driver, revert("corrections_0_4")), Some(Refusal::Suspended));
    driver.send(&[open_day(20_250_102)]);
    assert_eq!(refusal(&mut driver, revert("corrections_0_4")), None);
}

/// The suspension was an entry in the cache of admin commands, and 1,030 deposits erased it.
#[test]
fn a_suspension_outlasts_any_number_of_commands_and_ends_with_enable() {
    for is_activated_first in [true, false] {
        let mut driver = funded_venue(Driver::default());
        let mut commands = Vec::from(suspension());
        commands.insert(if is_activated_first { 0 } else { 3 }, activate("corrections_0_4", 1));
        driver.send(&commands);
        let routine = (1..=2 * COMMAND_RESULTS_MAX as u64).map(|key| keyed(set_state(2, b'T'), key, 0, true));
        driver.send(&Vec::from_iter(routine));
        driver.reload().unwrap();
        let suspension =
            |driver: &Driver| (driver.machine.are_halts_done(), driver.machine.halt_marker(InstrumentId(1)));
        assert_eq!(suspension(&driver), (Some(true), Some(77)));
        assert_eq!(refusal(&mut driver, revert("corrections_0_4")), Some(Refusal::Suspended));
        // An ordinary stop after its end is no suspension, also after a revert.
        driver.send(&[enable(), set_entry_state(b'V', 0, b'D')]);
        assert_eq!(suspension(&driver), (None, None));
        assert_eq!(refusal(&mut driver, revert("corrections_0_4")), None);
        assert!(!driver.machine.is_suspended());
    }
}

#[test]
fn a_suspension_that_ended_with_the_feature_does_not_return_after_a_revert() {
    let mut driver = funded_venue(Driver::default());
    driver.send(&suspension());
    driver.send(&[activate("corrections_0_4", 1), enable(), revert("corrections_0_4"), set_entry_state(b'V', 0, b'D')]);
    assert!(!driver.machine.features().corrections_0_4 && !driver.machine.is_suspended());
}
