//! Password hashes and the calendar in the state.

use crate::common::*;
use lockstep_core::{HOLIDAYS_MAX, PASSWORD_HASH_MAX};
use lockstep_record::*;

fn bob(hash: &str) -> Command {
    define_session(2, 2, &USERS[1]).option(PartTag::PASSWORD_HASH, hash)
}

/// Bob's login, verified against the credential that record `sequence` has set.
fn verified_login(sequence: Sequence) -> Command {
    login(2, &USERS[1], 0).option(PartTag::CREDENTIAL_SEQUENCE, sequence.0.to_le_bytes())
}

fn is_connected(driver: &Driver) -> bool {
    driver.machine.session(SessionId(2)).unwrap().connected
}

fn credential_sequence(driver: &Driver) -> Sequence {
    driver.machine.credential(SessionId(2)).unwrap().sequence
}

/// A client that is disconnected by a new definition reconnects at once. Its old password may be verified before order
/// entry has the new one.
#[test]
fn login_verified_against_a_replaced_password_is_rejected() {
    let mut driver = venue();
    driver.send(&[bob("$first")]);
    let first = credential_sequence(&driver);
    assert_eq!(first, driver.machine.last_sequence());
    let same = lines(&driver.send(&[bob("$first"), verified_login(first)]));
    assert!(same.last().unwrap().contains("accepted"), "{same:?}");

    let stale = lines(&driver.send(&[bob("$second"), verified_login(first)]));
    assert_eq!(stale, ["-: login on connection 2 rejected A"]);
    assert!(is_connected(&driver), "a new password ends no connection");
    driver.reload().unwrap();
    let second = credential_sequence(&driver);
    assert_eq!(driver.machine.access_sequence(), second);
    let current = lines(&driver.send(&[verified_login(second)]));
    assert!(current.last().unwrap().contains("accepted"), "{current:?}");
}

#[test]
fn losing_user_firm_or_password_disconnects_a_session() {
    let with_hash = |define: Command| define.option(PartTag::PASSWORD_HASH, "$first");
    let changes = [
        with_hash(define_session(2, 2, b"DAVE  ")),
        with_hash(define_session(2, 1, &USERS[1])),
        define_session(2, 2, &USERS[1]),
    ];
    for change in changes {
        let mut driver = venue();
        driver.send(&[bob("$first")]);
        assert!(is_connected(&driver));
        driver.send(std::slice::from_ref(&change));
        assert!(!is_connected(&driver), "{change:?}");
    }
}

#[test]
fn removed_password_stays_removed_in_a_snapshot() {
    let mut driver = venue();
    driver.send(&[bob("$first")]);
    let first = credential_sequence(&driver);
    driver.send(&[define_session(2, 2, &USERS[1])]);
    driver.reload().unwrap();
    let credential = driver.machine.credential(SessionId(2)).unwrap();
    assert!(!credential.password.is_set() && credential.sequence > first);
    let stale = lines(&driver.send(&[verified_login(first)]));
    assert_eq!(stale, ["-: login on connection 2 rejected A"]);
}

#[test]
fn hash_and_calendar_are_in_the_image_but_not_in_debug_output() {
    let hash_after = |commands: &[Command]| {
        let mut driver = venue();
        driver.send(commands);
        let before = driver.machine.state_hash();
        let calendar = driver.machine.calendar().copied();
        driver.reload().unwrap();
        assert_eq!(driver.machine.state_hash(), before);
        assert_eq!(driver.machine.calendar().copied(), calendar);
        let shown = format!("{:?}", driver.machine.credential(SessionId(2)));
        assert!(shown.contains("password: (withheld),"), "{shown}");
        before
    };
    let holiday = |date: u32| set_calendar(b'H').option(PartTag::HOLIDAYS, date.to_le_bytes());
    let base = hash_after(&[bob("$a"), holiday(20_261_225)]);
    assert_ne!(base, hash_after(&[bob("$b"), holiday(20_261_225)]));
    assert_ne!(base, hash_after(&[bob("$a"), holiday(20_261_226)]));
}

#[test]
fn invalid_hashes_and_calendars_are_refused() {
    let words = |tag, words: &[u32]| {
        let bytes: Vec<u8> = words.iter().flat_map(|word| word.to_le_bytes()).collect();
        set_calendar(b'H').option(tag, bytes)
    };
    let too_many: Vec<u32> = (0..=HOLIDAYS_MAX as u32).collect();
    let mut without_zone = set_calendar(b'H');
    without_zone.parts.clear();
    let cases = [
        bob(""),
        bob("with space"),
        bob(&"$".repeat(PASSWORD_HASH_MAX + 1)),
        without_zone,
        set_calendar(b'X'),
        set_calendar(b'H').option(PartTag::HOLIDAYS, [1, 2, 3]),
        words(PartTag::HOLIDAYS, &[2, 2]),
        words(PartTag::HOLIDAYS, &too_many),
        words(PartTag::HALF_DAYS, &[1]),
        words(PartTag::HALF_DAYS, &[1, 86_400_000]),
    ];
    let mut driver = venue();
    for (case, refused) in cases.iter().zip(1..) {
        driver.send(std::slice::from_ref(case));
        assert_eq!(driver.machine.counters().refused, refused, "{case:?}");
    }
    assert_eq!(driver.machine.access_sequence(), Sequence(0));
}
