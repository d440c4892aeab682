//! Account Query with OpenOrders = `W`, by which a read-only session lists the sessions of its firm (row X15).

use crate::common::*;
use lockstep_record::command::{AccountQuery, DefineSession};
use lockstep_record::event::RestatementMark;
use lockstep_record::*;

const READER: u32 = 4;
const KEY_HASH: &str = "$argon2id$v=19$m=19456,t=2,p=1,keyid=TEthYmNkZWY$c2FsdA$aGFzaA";

fn define_reader(session: u32, firm: u32, user: [u8; 6]) -> Command {
    operator(DefineSession { session, firm, user, cancel_on_disconnect: 0, order_entry: 0, _reserved: [0; 8] })
}

/// Firm 3 has the reader, the key 5 with two orders, the unused session 6, and the broker 7.
fn with_reader() -> Driver {
    let mut driver = venue();
    let mut bounds = bounds(20_000, 32);
    if let Request::SetBounds(bounds) = &mut bounds.request {
        bounds.sessions_max = 8_192;
    }
    driver.send(&[bounds, activate("corrections_0_3", 1), activate("corrections_0_4", 1)]);
    driver.send(&[
        define_firm(3, b"CORP"),
        define_reader(READER, 3, *b"VIEW  "),
        define_session(5, 3, b"BOT   "),
        define_session(6, 3, b"UNUSED"),
        define_session(7, 3, b"BROKER").option(PartTag::BROKER, [1]),
        define_session(8, 1, b"OTHER ").option(PartTag::PERMITTED_FIRM, 3u32.to_le_bytes()),
    ]);
    for (session, user) in [(READER, b"VIEW  "), (5, b"BOT   "), (7, b"BROKER"), (8, b"OTHER ")] {
        driver.send(&[login(session, user, 0)]);
    }
    driver.send(&[command(5, 1, enter(1, b'B', 1, 10_000)), command(5, 1, enter(9, b'B', 1, 10_000))]);
    driver.send(&[define_session(5, 3, b"BOT   ").option(PartTag::PASSWORD_HASH, KEY_HASH)]);
    driver
}

/// The listed sessions, and the response's mark.
fn list(driver: &mut Driver, session: u32) -> (Vec<String>, Option<RestatementMark>) {
    let query = command(session, 1, AccountQuery { _reserved: 0 }).option(PartTag::OPEN_ORDERS, "W");
    let mut messages = Vec::new();
    for output in driver.send(&[query]) {
        if let Output::Event { message, .. } = output {
            messages.push(message);
        }
    }
    let Some(Message::AccountQueryResponse(response)) = messages.pop() else { panic!("no response") };
    (Vec::from_iter(messages.iter().map(ToString::to_string)), response.restatement)
}

#[test]
fn only_a_read_only_session_gets_the_list_and_only_that_of_its_own_firm() {
    let mut driver = with_reader();
    assert_eq!(list(&mut driver, READER), (vec![], None), "without the correction, as in release 0.4.0");
    driver.send(&[activate("corrections_0_5", 1)]);
    let (sessions, mark) = list(&mut driver, READER);
    let expected = [
        "session 4 VIEW, key N, entry false, 0 open, next #1, next message 3",
        "session 5 BOT, key Y, entry true, 2 open, next #10, next message 4",
    ];
    assert_eq!((sessions, mark), (expected.map(String::from).to_vec(), Some(RestatementMark::End)));
    for session in [7, 8] {
        assert_eq!(list(&mut driver, session), (vec![], Some(RestatementMark::UnknownFirm)));
    }
}

#[test]
fn the_rate_and_the_length_of_lists_are_limited() {
    let mut driver = with_reader();
    driver.send(&[activate("corrections_0_5", 1)]);
    assert_eq!(list(&mut driver, READER).1, Some(RestatementMark::End));
    driver.reload().unwrap();
    assert_eq!(list(&mut driver, READER), (vec![], Some(RestatementMark::Limited)));
    let user = |session: u32| <[u8; 6]>::try_from(format!("U{session:05}").as_bytes()).unwrap();
    let define = |session: u32| define_session(session, 3, &user(session));
    let added = 9..9 + 4_091;
    driver.send(&Vec::from_iter(added.clone().map(define)));
    driver.send(&Vec::from_iter(added.clone().map(|session| login(session, &user(session), 0))));
    driver.timestamp += 500_000;
    let (sessions, mark) = list(&mut driver, READER);
    let ids = sessions.iter().map(|text| text.split(' ').nth(1).unwrap().parse::<u32>().unwrap());
    assert!(ids.eq([READER, 5].into_iter().chain(added)));
    assert_eq!(mark, Some(RestatementMark::End));
    driver.send(&[define(8_000)]);
    driver.timestamp += 1_000_000_000;
    assert_eq!(list(&mut driver, READER), (vec![], Some(RestatementMark::UnknownFirm)));
}
