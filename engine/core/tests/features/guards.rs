//! Guards: no single participant can change the rules for the whole venue.

use crate::common::*;
use lockstep_core::{Guard, Guarded};
use lockstep_record::command::SetEntryState;
use lockstep_record::*;

const SECOND: u64 = 1_000_000_000;

/// `--guard rejects=MOST/10s`, with the defaults.
fn rejects(most: u32) -> Guard {
    Guard::new(Guarded::Rejects, 0, most, 10 * SECOND)
}

fn guarded(name: &str, value: u64, guard: Guard) -> Command {
    activate(name, value).option(PartTag::FEATURE_GUARD, guard.bytes())
}

/// Three sessions of three firms, and `quantity_max=50000` with a guard.
struct Venue {
    driver: Driver,
    number: u32,
}

impl Venue {
    fn new(guard: Guard) -> Self {
        let mut driver = Driver::default();
        let mut commands = small_venue();
        let third = [define_firm(3, b"CITY"), define_session(3, 3, &USERS[2])];
        let logins = commands.len() - USERS.len();
        commands.splice(logins..logins, third);
        commands.push(guarded("quantity_max", 50_000, guard));
        driver.send(&commands);
        assert_eq!(driver.machine.session(SessionId(3)).unwrap().firm, FirmId(3));
        Self { driver, number: 0 }
    }

    /// Sends orders that must be rejected. Returns the changes of features that they cause.
    #[track_caller]
    fn reject(&mut self, session: u32, count: u32, quantity: u32) -> Vec<String> {
        let mut changes = Vec::new();
        for _ in 0..count {
            self.number += 1;
            let order = command(session, 1, enter(self.number, b'B', quantity, 10_000));
            let output = lines(&self.driver.send(&[order]));
            assert!(output[0].contains("rejected"), "{output:?}");
            changes.extend(output.into_iter().skip(1));
        }
        changes
    }
}

const NOTHING: [&str; 0] = [];
const REVERTED: [&str; 1] = ["-: feature 1: 50000 -> 999999 G"];

/// Regression: an operator killed a runaway session, so its next 1,001 orders were rejected. That
/// tripped the guard in the manual's example: the size limit was removed, and a second guard
/// cancelled another firm's orders.
#[test]
fn rejects_that_the_change_did_not_cause_are_not_counted() {
    let guard = Guard { firms: 1, ..rejects(0) };
    let mut venue = Venue::new(guard);
    let kill = operator(SetEntryState { id: 1, scope: b'S', state: b'K', _reserved: [0; 2] });
    venue.driver.send(&[guarded("professional_customers", 1, guard), kill]);
    for quantity in [1, 60_000] {
        assert_eq!(venue.reject(1, 2, quantity), NOTHING);
    }
    assert_eq!(venue.reject(2, 2, 1_000_000), NOTHING);
    assert_eq!(venue.reject(2, 1, 60_000), REVERTED);
}

/// The order exceeds the previous value of each feature. However, `looks_max` does not limit
/// quantities, and an instrument that overrides `quantity_max` is not affected by the venue's
/// value.
#[test]
fn trades_that_the_change_did_not_permit_are_not_counted() {
    let guard = Guard { firms: 1, ..Guard::new(Guarded::TradesThrough, 0, 0, SECOND) };
    let raise = |name| vec![activate(name, 100), guarded(name, 300, guard)];
    let own = only_for(1, activate("quantity_max", 500));
    for (changes, expected) in
        [(raise("quantity_max"), 1), (raise("looks_max"), 0), ([raise("quantity_max"), vec![own]].concat(), 0)]
    {
        let mut driver = Driver::default();
        driver.send(&[small_venue(), changes].concat());
        let output = lines(&driver.send(&[
            command(2, 1, enter(1, b'S', 1, 9_000)),
            command(2, 1, enter(2, b'S', 1, 9_100)),
            command(1, 1, enter(1, b'B', 101, 10_000)),
        ]));
        let count = |text| output.iter().filter(|line| line.contains(text)).count();
        assert_eq!(count("1: executed"), 2, "{output:?}");
        assert_eq!(count("feature"), expected, "{output:?}");
    }
}

/// Scenario: a participant objects to the new limit and sends oversized orders so that the guard
/// removes it.
#[test]
fn one_firm_cannot_exceed_a_guard_even_while_others_are_rejected_too() {
    let mut venue = Venue::new(rejects(1_000));
    assert_eq!(venue.reject(1, 1_100, 60_000), NOTHING);
    // Each of three firms counts at most 334 times.
    assert_eq!(venue.reject(2, 334, 60_000), NOTHING);
    assert_eq!(venue.reject(3, 332, 60_000), NOTHING);
    venue.driver.reload().unwrap();
    assert_eq!(venue.reject(3, 1, 60_000), REVERTED);
}

/// Session 1 may enter orders for firm 2 too.
#[test]
fn a_session_that_names_several_firms_is_one_participant() {
    let mut venue = Venue::new(Guard { firms: 2, ..rejects(0) });
    let for_other = command(1, 1, enter(1, b'B', 60_000, 10_000)).option(PartTag::FIRM, "BEST");
    assert_eq!(lines(&venue.driver.send(&[for_other])), ["1: rejected #1 0x13"]);
    venue.number = 1;
    assert_eq!(venue.reject(1, 1, 60_000), NOTHING);
    assert_eq!(venue.reject(2, 1, 60_000), REVERTED);
}

/// Regression: a guard for the first day of a limit was still armed months later, and could not be
/// removed.
#[test]
fn a_guard_expires_and_can_be_renewed_or_removed() {
    let guard = Guard { firms: 1, ..rejects(0) };
    let mut venue = Venue::new(guard);
    venue.driver.timestamp += 24 * 3_600 * SECOND;
    assert_eq!(venue.reject(1, 1, 60_000), NOTHING);
    let renew = || guarded("quantity_max", 50_000, guard);
    let remove = activate("quantity_max", 50_000).option(PartTag::FEATURE_NO_GUARDS, [1]);
    let output = venue.driver.send(&[renew(), remove]);
    assert_eq!(lines(&output), ["-: feature 1: 50000 -> 50000 A"; 2]);
    assert_eq!(venue.reject(1, 1, 60_000), NOTHING);
    venue.driver.send(&[renew()]);
    assert_eq!(venue.reject(1, 1, 60_000), REVERTED);
}

#[test]
fn a_warn_only_guard_reports_once_per_window_and_changes_nothing() {
    let mut venue = Venue::new(Guard { firms: 1, warn_only: true, ..rejects(1) });
    for _ in 0..2 {
        assert_eq!(venue.reject(1, 5, 60_000), ["-: feature 1: 50000 -> 50000 W"]);
        venue.driver.reload().unwrap();
        venue.driver.timestamp += 10 * SECOND;
    }
}
