//! The names and ids of firms and sessions, and the streams of sessions that have never logged in (decision 0151).

use crate::common::*;
use lockstep_record::command::StartCancelOnly;
use lockstep_record::event::Refusal;
use lockstep_record::*;

const IDLE: &[u8; 6] = b"IDLE  ";

#[test]
fn a_rename_frees_the_former_name_and_takes_the_new_one() {
    let mut driver = venue();
    driver.send(&[define_firm(1, b"NEW "), define_session(1, 2, b"new   ")]);
    for mut driver in [driver.copy(), driver] {
        assert_eq!(driver.machine.find_firm(*b"ACME"), None);
        assert_eq!(driver.machine.find_session(*b"New   "), Some(SessionId(1)));
        assert_eq!(driver.machine.next_session_of(FirmId(1), SessionId::NONE), None);
        assert_eq!(refusal(&mut driver, define_firm(3, b"NEW ")), Some(Refusal::Taken));
        assert_eq!(refusal(&mut driver, define_session(4, 1, b"NEW   ")), Some(Refusal::Taken));
        assert_eq!(refusal(&mut driver, define_firm(3, b"ACME")), None);
        assert_eq!(refusal(&mut driver, define_session(4, 1, &USERS[0])), None);
        // Old logs have codes that differ only in case.
        assert_eq!(refusal(&mut driver, define_firm(2, b"acme")), None);
        assert_eq!(driver.machine.find_firm(*b"ACME"), Some(FirmId(2)));
    }
}

#[test]
fn ids_above_the_highest_are_used_before_gaps() {
    let mut driver = venue();
    driver.send(&[define_firm(4, b"FOUR"), define_firm(6, b"SIX ")]);
    let mut ids = Vec::new();
    while let Some(FirmId(id)) = driver.machine.free_firm_id() {
        assert_eq!(refusal(&mut driver, define_firm(id, &id.to_le_bytes())), None);
        ids.push(id);
        driver.reload().unwrap();
    }
    assert_eq!(ids, [7, 8, 3, 5]);
}

fn corrections() -> [Command; 2] {
    [activate("corrections_0_3", 1), activate("corrections_0_4", 1)]
}

/// The codes of the system events that session 4 gets.
fn events(driver: &mut Driver, commands: &[Command]) -> String {
    driver.reload().unwrap();
    lines(&driver.send(commands)).iter().filter_map(|line| line.strip_prefix("4: system ")).collect()
}

fn cancel_only() -> Command {
    operator(StartCancelOnly { duration: StartCancelOnly::DURATION_MAX, _reserved: 0 })
}

/// Regression: each roll wrote two files for every session, so 490 MB for 60,000 customers that never logged in.
#[test]
fn a_stream_begins_at_the_first_login() {
    let mut driver = venue();
    driver.send(&corrections());
    let days = [define_session(4, 1, IDLE), roll_day(20_250_102), close_day(), open_day(20_250_103)];
    assert_eq!(events(&mut driver, &days), "");
    assert_eq!(events(&mut driver.copy(), &[login(4, IDLE, 1)]), "S");
    assert_eq!(events(&mut driver, &[roll_day(20_250_104), roll_day(20_250_105), cancel_only()]), "");
    assert_eq!(events(&mut driver, &[login(4, b"WRONG ", 1)]), "");
    assert_eq!(events(&mut driver.copy(), &[revert("corrections_0_4"), roll_day(20_250_106)]), "S");
    assert_eq!(events(&mut driver, &[login(4, IDLE, 0)]), "SSC");
    assert_eq!(events(&mut driver, &[login(4, IDLE, 0)]), "C");
}

/// The trading API counts the messages of rolls, to prove that it has missed nothing else.
#[test]
fn a_session_that_has_logged_in_once_gets_every_day() {
    let mut driver = venue();
    driver.send(&corrections());
    driver.send(&[define_session(4, 1, IDLE), login(4, IDLE, 1), operator_disconnect(4)]);
    assert_eq!(events(&mut driver, &[roll_day(20_250_102), close_day(), open_day(20_250_103)]), "SES");
}

#[test]
fn a_stream_from_before_the_feature_skips_only_rolls() {
    let mut driver = venue();
    assert_eq!(events(&mut driver, &[define_session(4, 1, IDLE), cancel_only()]), "SC");
    driver.send(&corrections());
    assert_eq!(events(&mut driver, &[set_entry_state(b'V', 0, b'E')]), "R");
    assert_eq!(events(&mut driver.copy(), &[login(4, IDLE, 1)]), "");
    assert_eq!(events(&mut driver, &[roll_day(20_250_102)]), "");
    assert_eq!(events(&mut driver.copy(), &[login(4, IDLE, 1)]), "S");
    assert_eq!(events(&mut driver, &[close_day(), open_day(20_250_103)]), "E");
}
