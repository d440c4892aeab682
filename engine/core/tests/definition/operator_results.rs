//! The results that the state machine reports for an operator record that requests one.

use crate::common::*;
use lockstep_record::event::{Control, Refusal};
use lockstep_record::*;

fn with_request(command: Command, request: u64) -> Command {
    command.option(PartTag::OPERATOR_REQUEST, request.to_le_bytes())
}

fn result_of(driver: &mut Driver, command: Command) -> Option<Refusal> {
    let sequence = Sequence(driver.machine.last_sequence().0 + 1);
    let output = driver.send(&[with_request(command, 77)]);
    let Some(Output::Control(Control::OperatorResult { request, sequence: at, refusal })) = output.last() else {
        panic!("no result among {output:?}");
    };
    assert_eq!((*request, *at), (77, sequence));
    *refusal
}

/// An operator must receive a record's result directly, not through a counter that other commands
/// also change.
#[test]
fn each_refusal_has_its_reason() {
    let mut driver = venue();
    driver.send(&[command(1, 1, enter(1, b'B', 5, 10_000))]);
    let cases = [
        (bounds(63, 32), Some(Refusal::BoundLowered)),
        (bounds(64, 32), None),
        (define_firm(0, b"ZERO"), Some(Refusal::OutOfBounds)),
        (define_firm(9, b"NINE"), Some(Refusal::FirmCapacity)),
        (define_firm(3, b"    "), Some(Refusal::Value)),
        (define_firm(3, b"ACME"), Some(Refusal::Taken)),
        (define_firm(3, b"GOOD"), None),
        (define_session(9, 1, b"NINE  "), Some(Refusal::SessionCapacity)),
        (define_session(4, 8, b"FOUR  "), Some(Refusal::Undefined)),
        (define_session(4, 1, b"      "), Some(Refusal::Value)),
        (define_session(4, 1, b"alice "), Some(Refusal::Taken)),
        (define_session(4, 1, b"FOUR  "), None),
        (define_instrument(0, b"ZERO    ", 1, 1), Some(Refusal::OutOfBounds)),
        (define_instrument(3, b"CCCC    ", 0, 1), Some(Refusal::Value)),
        (define_instrument(3, b"AAAA    ", 1, 1), Some(Refusal::Taken)),
        (define_instrument(1, b"AAAA    ", 50, 1), Some(Refusal::LiveOrders)),
        (define_instrument(3, b"CCCC    ", 1, 1), None),
        (set_state(7, b'H'), Some(Refusal::Undefined)),
        (set_state(1, b'X'), Some(Refusal::Value)),
        (set_state(1, b'H'), None),
        (command(1, 1, command::DayClose { _reserved: 0 }), Some(Refusal::NotOperator)),
        (close_day().option(PartTag(399), [1]), Some(Refusal::UnknownPart)),
        (open_day(20_250_102), Some(Refusal::DayOpen)),
        (close_day(), None),
        (close_day(), Some(Refusal::NoDay)),
        (open_day(20_250_101), Some(Refusal::Date)),
        (open_day(20_250_102), None),
    ];
    for (case, expected) in cases {
        let text = format!("{case:?}");
        let refused = driver.machine.counters().refused;
        assert_eq!(result_of(&mut driver, case), expected, "{text}");
        let counted = driver.machine.counters().refused - refused;
        assert_eq!(counted, u64::from(expected.is_some()), "{text}");
    }
}

/// Regression: `break-trade` reported "not known, not of today, or broken already" for a fourth
/// cause. The reason is part of the digest, so a node that starts from a snapshot must report the
/// same one.
#[test]
fn break_trade_reports_the_specific_reason() {
    let mut driver = venue();
    let trade = |driver: &mut Driver, number| {
        let order = |session: u32, side| {
            let epoch = driver.machine.session(SessionId(session)).unwrap().epoch;
            command(session, epoch.0, enter(number, side, 1, 10_000))
        };
        let orders = [order(1, b'B'), order(2, b'S')];
        driver.send(&orders);
    };
    let break_trade = |driver: &mut Driver, match_number| {
        driver.reload().unwrap();
        let body = command::BreakTrade { match_number, reason: b'E', _reserved: [0; 7] };
        result_of(driver, operator(body))
    };
    trade(&mut driver, 1);
    assert_eq!(break_trade(&mut driver, 1), Some(Refusal::TradeCapacity));
    driver.send(&[risk_bounds(0, 2, 0)]);
    (2..=4).for_each(|number| trade(&mut driver, number));
    // The table is full, and the latest trades can still be broken.
    assert_eq!(break_trade(&mut driver, 4), None);
    driver.send(&[risk_bounds(0, 8, 0)]);
    assert_eq!(break_trade(&mut driver, 4), Some(Refusal::TradeBroken));
    assert_eq!(break_trade(&mut driver, 2), Some(Refusal::TradeCapacity));
    assert_eq!(break_trade(&mut driver, 5), Some(Refusal::UnknownTrade));
    driver.send(&[close_day(), open_day(20_250_102)]);
    assert_eq!(break_trade(&mut driver, 3), Some(Refusal::TradeOfEarlierDay));
}

#[test]
fn result_requires_request_number_and_changes_digest() {
    let mut silent = venue();
    let mut asked = venue();
    let mut other = venue();
    // The state changes, but no result is reported.
    assert_eq!(silent.send(&[set_state(1, b'H')]).len(), 1);
    let zero = set_state(1, b'H').option(PartTag::OPERATOR_REQUEST, 0u64.to_le_bytes());
    let odd = set_state(1, b'H').option(PartTag::OPERATOR_REQUEST, [7]);
    assert_eq!(silent.send(&[zero, odd]), []);
    asked.send(&[with_request(set_state(1, b'H'), 1)]);
    other.send(&[with_request(set_state(1, b'H'), 2)]);
    assert_ne!(asked.machine.digest(), other.machine.digest());
}

#[test]
fn refusals_keep_their_numbers() {
    // The numbers in between are unassigned.
    let ranges = [1..=36, 40..=46, 50..=55, 57..=59, 63..=65, 75..=92, 100..=100, 110..=110, 120..=136];
    let ranges = ranges.into_iter().chain([160..=160, 170..=173, 180..=usize::MAX]);
    for (number, refusal) in ranges.flatten().zip(Refusal::ALL) {
        assert_eq!(*refusal as usize, number);
        assert_eq!(Refusal::from_u16(*refusal as u16), Some(*refusal));
    }
    assert_eq!(Refusal::from_u16(0), None);
}

/// `position` is the record's index in its command, and the number of records.
fn with_key(mut command: Command, key: u64, position: (u32, u32)) -> Command {
    let part = Idempotency { key, fingerprint: 7, is_first: position.0 == 0, is_last: position.0 + 1 == position.1 };
    let value = part.encode().to_vec();
    command.parts.push((PartTag::IDEMPOTENCY_KEY.0, Policy::Ignore, value));
    command
}

/// A retried halt must not undo the resume that another operator has sent in the meantime.
#[test]
fn retried_command_has_no_effect_even_after_a_snapshot() {
    let mut driver = venue();
    let halt = || with_key(set_state(1, b'H'), 5, (0, 1));
    assert_eq!(result_of(&mut driver, halt()), None);
    let first = driver.machine.command_result(5).unwrap();
    assert_eq!(first.sequence, driver.machine.last_sequence());
    driver.send(&[set_state(1, b'T')]);
    driver.reload().unwrap();
    assert_eq!(driver.send(&[halt()]), []);
    assert_eq!(result_of(&mut driver, halt()), Some(Refusal::Duplicate));
    assert_eq!(driver.machine.command_result(5), Some(first));
}

#[test]
fn command_is_executed_at_its_last_record_and_keeps_its_first_refusal() {
    let mut driver = venue();
    driver.send(&[with_key(set_state(7, b'H'), 5, (0, 2))]);
    driver.reload().unwrap();
    assert_eq!(driver.machine.command_result(5), None, "it was cut short");
    for (key, instrument, refusal) in [(5, 2, None), (6, 7, Some(Refusal::Undefined))] {
        driver.send(&[with_key(set_state(instrument, b'H'), key, (0, 2)), with_key(set_state(1, b'H'), key, (1, 2))]);
        assert_eq!(driver.machine.command_result(key).unwrap().refusal, refusal);
    }
}

#[test]
fn oldest_idempotency_key_is_evicted() {
    let mut driver = venue();
    for key in 0..=lockstep_core::COMMAND_RESULTS_MAX as u64 {
        driver.send(&[with_key(set_state(1, b'H'), key, (0, 1))]);
    }
    driver.reload().unwrap();
    assert_eq!(driver.machine.command_result(0), None);
    assert!(driver.machine.command_result(1).is_some());
}
