//! Connections that the venue ends, and cancel-on-disconnect for them.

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
    driver.tell(&[
        with_cancel_on_disconnect(1, &USERS[0]),
        operator(SetGrace { grace }),
    ]);
    for session in [1, 2] {
        let body = EnterOrder {
            time_in_force: b'6',
            ..enter(1, b'S', 7, 10_000)
        };
        let order = command(session, 1, body);
        driver.tell(&[order.option(PartTag::EXPIRE_DATE_TIME, u64::MAX.to_le_bytes())]);
    }
    driver
}

fn cancels(said: &[Said]) -> Vec<String> {
    let mut lines = lines(said);
    lines.retain(|line| line.contains("canceled"));
    lines
}

/// Story: the end of the day disconnected a session with cancel-on-disconnect. It stayed away, and its GTD order traded
/// long after the grace period.
#[test]
fn d3_the_grace_period_starts_when_the_next_day_opens() {
    for (restarts, returns) in [(false, false), (true, false), (true, true)] {
        let mut driver = venue_with_orders(GRACE);
        let mut said = driver.tell(&[close_day()]);
        for _ in 0..2 * usize::from(restarts) {
            driver.timestamp += 10 * GRACE;
            driver.reload().unwrap();
            said.extend(driver.term_start());
        }
        driver.timestamp += 10 * GRACE;
        said.extend(driver.tell(&[open_day(20_250_102)]));
        let deadline = driver.timestamp + GRACE;
        if restarts {
            driver.reload().unwrap();
            said.extend(driver.term_start());
        }
        if returns {
            said.extend(driver.tell(&[login(1, &USERS[0], 1)]));
        }
        driver.timestamp = deadline - 2;
        said.extend(driver.tell(&[]));
        assert_eq!(cancels(&said), [""; 0]);
        assert_eq!(
            cancels(&driver.tell(&[])),
            [CANCELED][usize::from(returns)..]
        );
    }
}

#[test]
fn without_a_grace_period_or_after_it_the_orders_do_not_reach_the_next_day() {
    for (grace, fails_over) in [(0, false), (0, true), (GRACE, true)] {
        let mut driver = venue_with_orders(grace);
        if fails_over {
            driver.term_start();
        }
        driver.tell(&[close_day()]);
        driver.reload().unwrap();
        driver.timestamp += GRACE;
        let said = driver.tell(&[open_day(20_250_102)]);
        assert_eq!(cancels(&said), [CANCELED]);
        assert!(
            !lines(&said)
                .iter()
                .any(|line| line.starts_with("1: restated"))
        );
    }
}

/// Story: a session got another user and firm. The former user stayed connected, and its new orders belonged to the new
/// firm. No command could disconnect it.
#[test]
fn c13_a_reassigned_or_disconnected_session_loses_its_connection_and_its_requests_in_flight() {
    for change in [
        define_session(1, 1, b"DAVE  "),
        define_session(1, 2, &USERS[0]),
        operator_disconnect(1),
    ] {
        let mut driver = venue_with_orders(GRACE);
        let in_flight = command(1, 1, enter(2, b'B', 7, 10_000));
        let said = driver.tell(&[change.clone(), in_flight.clone()]);
        assert_eq!(
            lines(&said),
            ["-: connection of 1 ended by an operator", CANCELED]
        );
        assert_eq!(driver.tell(&[change]), []);
        // Also after the next login, whichever user it is.
        let said = driver.tell(&[login(1, b"DAVE  ", 0), login(1, &USERS[0], 0)]);
        assert!(lines(&said).iter().any(|line| line.contains("accepted")));
        assert_eq!(driver.tell(&[in_flight]), []);
    }
    let mut driver = venue_with_orders(GRACE);
    assert_eq!(driver.tell(&[define_session(1, 1, &USERS[0])]), []);
}

#[test]
fn a_reassignment_ends_the_grace_period() {
    let reassign = with_cancel_on_disconnect(2, b"DAVE  ");
    let mut driver = venue_with_orders(GRACE);
    driver.term_start();
    assert_eq!(
        lines(&driver.tell(std::slice::from_ref(&reassign))),
        [CANCELED]
    );
    let mut driver = venue_with_orders(GRACE);
    driver.tell(&[close_day()]);
    assert_eq!(driver.tell(&[reassign]), []);
    driver.reload().unwrap();
    assert_eq!(cancels(&driver.tell(&[open_day(20_250_102)])), [CANCELED]);
}

/// Story: a session moved to another firm. It replaced an order of one share with one of 900,000, which traded for the former firm.
#[test]
fn a_reassigned_session_cannot_replace_an_order_of_its_former_firm() {
    let mut driver = venue();
    driver.tell(&[command(1, 1, enter(1, b'B', 1, 10_000))]);
    driver.tell(&[define_session(1, 2, &USERS[0]), login(1, &USERS[0], 0)]);
    let said = driver.tell(&[command(1, 2, replace(1, 2, 900_000, 10_000))]);
    assert_eq!(lines(&said), ["1: rejected #2 0x0C"]);
    let said = driver.tell(&[command(1, 2, cancel(1, 0))]);
    assert_eq!(lines(&said), ["1: canceled #1 1 U"]);
}
