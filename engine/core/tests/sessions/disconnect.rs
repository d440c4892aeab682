//! Disconnects initiated by the venue, and their cancel-on-disconnect.

use crate::common::*;
use lockstep_record::command::*;
use lockstep_record::*;

const GRACE: u64 = 1_000;
const CANCELED: &str = "1: canceled #1 7 Z";

fn with_cancel_on_disconnect(firm: u32, user: &[u8; 6]) -> Command {
    let mut define = define_session(1, firm, user);
    if let Request::DefineSession(body) = &mut define.request {
        body.cancel_on_disconnect = 1;
    }
    define
}

/// Session 1 uses cancel-on-disconnect, session 2 does not. Each has a GTD order.
fn venue_with_orders(grace: u64) -> Driver {
    let mut driver = venue();
    driver.send(&[with_cancel_on_disconnect(1, &USERS[0]), operator(SetGrace { grace })]);
    for session in [1, 2] {
        let body = EnterOrder { time_in_force: b'6', ..enter(1, b'S', 7, 10_000) };
        let order = command(session, 1, body);
        driver.send(&[order.option(PartTag::EXPIRE_DATE_TIME, u64::MAX.to_le_bytes())]);
    }
    driver
}

fn cancels(output: &[Output]) -> Vec<String> {
    let mut lines = lines(output);
    lines.retain(|line| line.contains("canceled"));
    lines
}

/// Regression: the end of the day disconnected a session with cancel-on-disconnect. It did not
/// reconnect, and its GTD order traded long after the grace period.
#[test]
fn grace_period_starts_when_the_next_day_opens() {
    for (restarts, returns) in [(false, false), (true, false), (true, true)] {
        let mut driver = venue_with_orders(GRACE);
        let mut output = driver.send(&[close_day()]);
        for _ in 0..2 * usize::from(restarts) {
            driver.timestamp += 10 * GRACE;
            driver.reload().unwrap();
            output.extend(driver.term_start());
        }
        driver.timestamp += 10 * GRACE;
        output.extend(driver.send(&[open_day(20_250_102)]));
        let deadline = driver.timestamp + GRACE;
        if restarts {
            driver.reload().unwrap();
            output.extend(driver.term_start());
        }
        if returns {
            output.extend(driver.send(&[login(1, &USERS[0], 1)]));
        }
        driver.timestamp = deadline - 2;
        output.extend(driver.send(&[]));
        assert_eq!(cancels(&output), [""; 0]);
        assert_eq!(cancels(&driver.send(&[])), [CANCELED][usize::from(returns)..]);
    }
}

#[test]
fn without_a_grace_period_or_after_it_the_orders_do_not_reach_the_next_day() {
    for (grace, fails_over) in [(0, false), (0, true), (GRACE, true)] {
        let mut driver = venue_with_orders(grace);
        if fails_over {
            driver.term_start();
        }
        driver.send(&[close_day()]);
        driver.reload().unwrap();
        driver.timestamp += GRACE;
        let output = driver.send(&[open_day(20_250_102)]);
        assert_eq!(cancels(&output), [CANCELED]);
        assert!(!lines(&output).iter().any(|line| line.starts_with("1: restated")));
    }
}

/// Regression: a session was reassigned to another user and firm. The former user stayed connected,
/// its new orders belonged to the new firm, and no command could disconnect it.
#[test]
fn reassignment_or_forced_disconnect_drops_requests_in_flight() {
    for change in [define_session(1, 1, b"DAVE  "), define_session(1, 2, &USERS[0]), operator_disconnect(1)] {
        let mut driver = venue_with_orders(GRACE);
        let in_flight = command(1, 1, enter(2, b'B', 7, 10_000));
        let output = driver.send(&[change.clone(), in_flight.clone()]);
        assert_eq!(lines(&output), ["-: connection of 1 ended by an operator", CANCELED]);
        assert_eq!(driver.send(&[change]), []);
        // This still holds after the next login, by either user.
        let output = driver.send(&[login(1, b"DAVE  ", 0), login(1, &USERS[0], 0)]);
        assert!(lines(&output).iter().any(|line| line.contains("accepted")));
        assert_eq!(driver.send(&[in_flight]), []);
    }
    let mut driver = venue_with_orders(GRACE);
    assert_eq!(driver.send(&[define_session(1, 1, &USERS[0])]), []);
}

#[test]
fn a_reassignment_ends_the_grace_period() {
    let reassign = with_cancel_on_disconnect(2, b"DAVE  ");
    let mut driver = venue_with_orders(GRACE);
    driver.term_start();
    assert_eq!(lines(&driver.send(std::slice::from_ref(&reassign))), [CANCELED]);
    let mut driver = venue_with_orders(GRACE);
    driver.send(&[close_day()]);
    assert_eq!(driver.send(&[reassign]), []);
    driver.reload().unwrap();
    assert_eq!(cancels(&driver.send(&[open_day(20_250_102)])), [CANCELED]);
}

/// Regression: a session moved to another firm and replaced an order for 1 with one for 900,000,
/// which traded for the former firm.
#[test]
fn a_reassigned_session_cannot_replace_an_order_of_its_former_firm() {
    let mut driver = venue();
    driver.send(&[command(1, 1, enter(1, b'B', 1, 10_000))]);
    driver.send(&[define_session(1, 2, &USERS[0]), login(1, &USERS[0], 0)]);
    let output = driver.send(&[command(1, 2, replace(1, 2, 900_000, 10_000))]);
    assert_eq!(lines(&output), ["1: rejected #2 0x0C"]);
    let output = driver.send(&[command(1, 2, cancel(1, 0))]);
    assert_eq!(lines(&output), ["1: canceled #1 1 U"]);
}
