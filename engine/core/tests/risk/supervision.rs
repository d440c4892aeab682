//! Operator control over orders: disabling and enabling entry, kills, single and mass cancels.

use crate::common::*;
use lockstep_core::inspect::EntryState;
use lockstep_record::command::*;
use lockstep_record::*;

fn mass_cancel(session: u32, firm: u32, instrument: u32, side: u8) -> OperatorMassCancel {
    OperatorMassCancel { session, firm, instrument, group_id: 0, by_group: 0, side }
}

fn one(session: u32, user_ref_num: u32, reference: u64) -> Command {
    operator(OperatorCancel { reference, session, user_ref_num, user_ref_idx: 0, _reserved: [0; 7] })
}

/// Session 1 has an order for its own firm and one for firm 2, session 2 one for firm 2.
fn three_orders() -> Driver {
    let mut driver = venue();
    driver.send(&[
        command(1, 1, enter(1, b'B', 5, 10_000)),
        command(1, 1, enter(2, b'B', 6, 9_900)).option(PartTag::FIRM, "BEST"),
        command(2, 1, enter(1, b'S', 7, 10_100)),
    ]);
    driver
}

#[test]
fn a_killed_session_loses_its_orders_and_enters_nothing_until_it_is_released() {
    let mut driver = three_orders();
    let output = driver.send(&[set_entry_state(b'S', 1, b'K')]);
    assert_eq!(lines(&output), ["1: canceled #1 5 S", "1: canceled #2 6 S"]);
    let output = driver.send(&[command(1, 1, enter(3, b'B', 5, 10_000)), command(2, 1, enter(2, b'S', 1, 10_200))]);
    let other = "2: accepted #2 S 1 AAAA @10200 tif 0 ref 4";
    assert_eq!(lines(&output), ["1: rejected #3 0x0F", other]);
    let view = driver.machine.session(SessionId(1)).unwrap();
    assert_eq!(view.entry, EntryState::Killed);
    // A new login does not release the session; only the operator does.
    driver.send(&[login(1, &USERS[0], 0)]);
    let output = driver.send(&[command(1, 2, enter(4, b'B', 5, 10_000))]);
    assert_eq!(lines(&output), ["1: rejected #4 0x0F"]);
    driver.send(&[set_entry_state(b'S', 1, b'E')]);
    let output = driver.send(&[command(1, 2, enter(5, b'B', 5, 10_000))]);
    let accepted = "1: accepted #5 B 5 AAAA @10000 tif 0 ref 5";
    assert_eq!(lines(&output), [accepted]);
}

#[test]
fn a_killed_firm_loses_its_orders_on_every_session() {
    let mut driver = three_orders();
    let output = driver.send(&[set_entry_state(b'F', 2, b'K')]);
    assert_eq!(lines(&output), ["1: canceled #2 6 S", "2: canceled #1 7 S"]);
    let own = command(1, 1, enter(3, b'B', 5, 10_000));
    let other = command(1, 1, enter(4, b'B', 5, 10_000)).option(PartTag::FIRM, "BEST");
    let output = driver.send(&[own, other]);
    let accepted = "1: accepted #3 B 5 AAAA @10000 tif 0 ref 4";
    assert_eq!(lines(&output), [accepted, "1: rejected #4 0x0F"]);
}

#[test]
fn killed_venue_has_no_orders_and_accepts_none() {
    let mut driver = three_orders();
    let output = driver.send(&[set_entry_state(b'V', 0, b'K')]);
    let all = ["1: canceled #1 5 S", "1: canceled #2 6 S", "2: canceled #1 7 S"];
    assert_eq!(lines(&output), all);
    assert_eq!(driver.machine.venue_entry(), EntryState::Killed);
    let output = driver.send(&[command(3, 1, enter(1, b'B', 5, 10_000))]);
    assert_eq!(lines(&output), ["3: rejected #1 0x0F"]);
}

#[test]
fn disabled_entry_leaves_orders_which_can_be_cancelled_but_not_replaced() {
    let mut driver = three_orders();
    assert_eq!(driver.send(&[set_entry_state(b'S', 1, b'D')]), []);
    let output = driver.send(&[
        command(1, 1, replace(1, 3, 5, 10_000)),
        command(1, 1, cancel(1, 3)),
        command(2, 1, enter(2, b'S', 3, 10_000)),
    ]);
    let wanted = [
        "1: rejected #3 0x0F",
        "1: canceled #1 2 U",
        "2: accepted #2 S 3 AAAA @10000 tif 0 ref 4",
        "1: executed #1 3 @10000 A match 1",
        "2: executed #2 3 @10000 R match 1",
    ];
    assert_eq!(lines(&output), wanted);
}

/// Between days no stream could report the cancels.
#[test]
fn a_kill_between_days_cancels_when_the_next_day_opens() {
    let mut driver = venue();
    let date = 1u64 << 60;
    let mut order = enter(1, b'B', 5, 10_000);
    order.time_in_force = b'6';
    let order = command(1, 1, order).option(PartTag::EXPIRE_DATE_TIME, date.to_le_bytes());
    driver.send(&[order, close_day()]);
    assert_eq!(driver.send(&[set_entry_state(b'S', 1, b'K')]), []);
    assert_eq!(driver.machine.open_order_count(), 1);
    let output = lines(&driver.send(&[open_day(20_250_102)]));
    assert_eq!(output[1..], ["1: system S", "2: system S", "3: system S", "1: canceled #1 5 S"]);
}

#[test]
fn the_operator_cancels_by_session_firm_symbol_side_and_group() {
    let cases: [(OperatorMassCancel, &[&str]); 6] = [
        (mass_cancel(1, 0, 0, 0), &["1: canceled #1 5 S", "1: canceled #2 6 S"]),
        (mass_cancel(0, 2, 0, 0), &["1: canceled #2 6 S", "2: canceled #1 7 S"]),
        (mass_cancel(0, 0, 2, 0), &[]),
        (mass_cancel(0, 0, 1, b'S'), &["2: canceled #1 7 S"]),
        (mass_cancel(1, 2, 1, b'B'), &["1: canceled #2 6 S"]),
        (mass_cancel(0, 0, 0, 0), &["1: canceled #1 5 S", "1: canceled #2 6 S", "2: canceled #1 7 S"]),
    ];
    for (body, wanted) in cases {
        assert_eq!(lines(&three_orders().send(&[operator(body)])), wanted, "{body:?}");
    }
    let mut driver = venue();
    let grouped = command(1, 1, enter(1, b'B', 5, 10_000));
    let grouped = grouped.option(PartTag::GROUP_ID, 9u16.to_le_bytes());
    driver.send(&[grouped, command(1, 1, enter(2, b'B', 6, 10_000))]);
    let of_group = |group_id| OperatorMassCancel { group_id, by_group: 1, ..mass_cancel(0, 0, 0, 0) };
    let output = driver.send(&[operator(of_group(8)), operator(of_group(9))]);
    assert_eq!(lines(&output), ["1: canceled #1 5 S"]);
    let output = driver.send(&[operator(of_group(0))]);
    assert_eq!(lines(&output), ["1: canceled #2 6 S"]);
}

#[test]
fn the_operator_cancels_one_order() {
    let mut driver = three_orders();
    let refused = driver.machine.counters().refused;
    // Another order's reference, no such order, no such session.
    assert_eq!(driver.send(&[one(1, 2, 1), one(1, 9, 0), one(9, 1, 0)]), []);
    assert_eq!(driver.machine.counters().refused, refused + 3);
    let output = driver.send(&[one(1, 2, 2), one(2, 1, 0)]);
    assert_eq!(lines(&output), ["1: canceled #2 6 S", "2: canceled #1 7 S"]);
}

#[test]
fn a_command_with_an_unknown_target_is_refused_as_a_whole() {
    let entry = set_entry_state;
    let grouped = |by_group, group_id| OperatorMassCancel { by_group, group_id, ..mass_cancel(0, 0, 0, 0) };
    let cases = [
        entry(b'S', 0, b'K'),
        entry(b'S', 4, b'K'),
        entry(b'S', u32::MAX, b'K'),
        entry(b'F', 3, b'K'),
        entry(b'F', u32::MAX, b'K'),
        entry(b'V', 1, b'K'),
        entry(b'X', 0, b'K'),
        entry(b'S', 1, b'X'),
        operator(mass_cancel(4, 0, 0, 0)),
        operator(mass_cancel(0, 3, 0, 0)),
        operator(mass_cancel(0, 0, 3, 0)),
        operator(mass_cancel(0, u32::MAX, 0, 0)),
        operator(mass_cancel(0, 0, u32::MAX, 0)),
        operator(mass_cancel(u32::MAX, 0, 0, 0)),
        operator(mass_cancel(0, 0, 0, b'X')),
        operator(grouped(2, 1)),
        operator(grouped(0, 1)),
    ];
    for case in cases {
        let mut driver = three_orders();
        let before = driver.machine.counters().refused;
        assert_eq!(driver.send(std::slice::from_ref(&case)), [], "{case:?}");
        assert_eq!(driver.machine.counters().refused, before + 1, "{case:?}");
        assert_eq!(driver.machine.open_order_count(), 3);
    }
    // The same commands are refused from a client session.
    let mut driver = three_orders();
    let mut forged = set_entry_state(b'V', 0, b'K');
    forged.session = 1;
    forged.epoch = 1;
    assert_eq!(driver.send(&[forged]), []);
    assert_eq!(driver.machine.open_order_count(), 3);
}

/// Regression: a node that was low on disk space accepted orders until it stopped. It now disables
/// entry itself. This state is independent of the operator's: neither clears the other.
#[test]
fn node_and_operator_entry_states_are_independent() {
    let mut driver = three_orders();
    let mut next = 10;
    let mut is_accepted = |driver: &mut Driver| {
        next += 1;
        let output = lines(&driver.send(&[command(3, 1, enter(next, b'B', 1, 9_000))])).concat();
        assert!(output.contains("accepted") || output.ends_with("0x0F"), "{output}");
        output.contains("accepted")
    };
    assert_eq!(driver.send(&[set_entry_state(b'N', 0, b'D')]), []);
    assert!(driver.machine.is_cancel_only());
    assert_eq!(driver.machine.venue_entry(), EntryState::Enabled);
    assert!(!is_accepted(&mut driver));
    let output = driver.send(&[command(1, 1, cancel(1, 0))]);
    assert_eq!(lines(&output), ["1: canceled #1 5 U"], "participants can still cancel");
    driver.send(&[set_entry_state(b'V', 0, b'E')]);
    assert!(!is_accepted(&mut driver), "the node still disables entry");
    driver.send(&[set_entry_state(b'V', 0, b'D'), set_entry_state(b'N', 0, b'E')]);
    assert!(!is_accepted(&mut driver), "the operator still disables entry");
    driver.send(&[set_entry_state(b'V', 0, b'E')]);
    assert!(is_accepted(&mut driver));
    // The node cancels nothing.
    let refused = driver.machine.counters().refused;
    assert_eq!(driver.send(&[set_entry_state(b'N', 0, b'K')]), []);
    assert_eq!(driver.machine.counters().refused, refused + 1);
    assert!(!driver.machine.is_cancel_only());
}
