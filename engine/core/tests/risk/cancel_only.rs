//! The cancel-only window.

use crate::common::*;
use lockstep_record::Timestamp;
use lockstep_record::command::StartCancelOnly;
use lockstep_record::event::RejectReason;
use lockstep_record::event::SystemEventCode::{self, CancelOnly, CancelOnlyEnded};

const DURATION: u64 = 1_000;

fn announced(output: &[Output]) -> Vec<(u32, SystemEventCode)> {
    let code = |output: &Output| match output {
        Output::Event { session, message: Message::System(code @ (CancelOnly | CancelOnlyEnded)), .. } => {
            Some((*session, *code))
        }
        _ => None,
    };
    output.iter().filter_map(code).collect()
}

fn to_all(code: SystemEventCode) -> [(u32, SystemEventCode); 3] {
    [1, 2, 3].map(|session| (session, code))
}

fn rejection(driver: &mut Driver, request: Command) -> Option<RejectReason> {
    match &driver.send(&[request])[..] {
        [Output::Event { message: Message::Rejected(it), .. }] => Some(it.reason),
        [] => panic!("no response"),
        _ => None,
    }
}

#[test]
fn orders_and_replaces_are_rejected_until_the_window_ends_by_itself() {
    let mut driver = venue();
    driver.send(&[command(1, 1, enter(1, b'B', 10, 100))]);
    assert_eq!(announced(&driver.send(&[start_cancel_only(DURATION)])), to_all(CancelOnly));
    let until = driver.timestamp + DURATION;
    let rejected = Some(RejectReason::CancelOnly);
    assert_eq!(rejection(&mut driver, command(1, 1, enter(2, b'B', 10, 100))), rejected);
    driver.reload().unwrap();
    assert_eq!(rejection(&mut driver, command(1, 1, replace(1, 3, 10, 200))), rejected);
    assert_eq!(rejection(&mut driver, command(1, 1, modify(1, b'B', 5))), None);
    assert_eq!(rejection(&mut driver, command(1, 1, cancel(1, 0))), None);

    assert!(driver.term_start().is_empty());
    assert_eq!(announced(&driver.send(&[login(1, &USERS[0], 0)])), [(1, CancelOnly)]);
    assert_eq!(driver.machine.next_deadline(), Some(Timestamp(until)));
    driver.timestamp = until - 2;
    assert_eq!(rejection(&mut driver, command(1, 2, enter(4, b'B', 10, 100))), rejected);
    assert_eq!(announced(&driver.send(&[])), to_all(CancelOnlyEnded));
    assert_eq!(driver.machine.next_deadline(), None);
    assert_eq!(rejection(&mut driver, command(1, 2, enter(5, b'B', 10, 100))), None);
}

#[test]
fn an_operator_can_move_the_end_or_end_it() {
    let mut driver = venue();
    driver.send(&[start_cancel_only(DURATION)]);
    assert_eq!(announced(&driver.send(&[start_cancel_only(50)])), []);
    let until = Some(Timestamp(driver.timestamp + 50));
    let refused = [0, StartCancelOnly::DURATION_MAX + 1].map(start_cancel_only);
    assert!(driver.send(&refused).is_empty());
    assert!(driver.send(&[set_entry_state(b'S', 1, b'E'), set_entry_state(b'N', 0, b'E')]).is_empty());
    assert_eq!(driver.machine.cancel_only_until(), until);
    assert_eq!(announced(&driver.send(&[set_entry_state(b'V', 0, b'E')])), to_all(CancelOnlyEnded));
    assert_eq!(driver.machine.cancel_only_until(), None);
}

#[test]
fn its_end_does_not_enable_a_disabled_venue() {
    let mut driver = venue();
    driver.send(&[start_cancel_only(1), set_entry_state(b'V', 0, b'D')]);
    assert_eq!(announced(&driver.send(&[])), to_all(CancelOnlyEnded));
    assert_eq!(rejection(&mut driver, command(1, 1, enter(1, b'B', 10, 100))), Some(RejectReason::Other));
}

#[test]
fn it_runs_between_days_without_a_message() {
    let mut driver = venue();
    assert_eq!(announced(&driver.send(&[close_day(), start_cancel_only(DURATION)])), []);
    let mut closed = driver.copy();
    let output = driver.send(&[open_day(20_250_102), login(2, &USERS[1], 1)]);
    assert_eq!(announced(&output), [(2, CancelOnly)]);
    closed.timestamp = closed.machine.next_deadline().unwrap().0;
    assert_eq!(announced(&closed.send(&[])), []);
    assert_eq!(closed.machine.cancel_only_until(), None);
}
