//! Operator definitions and trading states.

use crate::common::*;
use lockstep_core::inspect::TradingState;
use lockstep_record::command::*;
use lockstep_record::event::Refusal;
use lockstep_record::*;

#[test]
fn contradictory_definitions_are_refused_and_counted() {
    let mut driver = venue();
    driver.send(&[command(1, 1, enter(1, b'B', 5, 10_000))]);
    let firms = |session: u32, firms: &[u32]| {
        let define = define_session(session, 1, b"NEW   ");
        let tag = PartTag::PERMITTED_FIRM;
        firms.iter().fold(define, |define, firm| define.option(tag, firm.to_le_bytes()))
    };
    let cases = [
        ("lowered capacity", bounds(63, 32)),
        ("zero capacity", bounds(64, 0)),
        ("firm 0", define_firm(0, b"ZERO")),
        ("firm id above the capacity", define_firm(9, b"NINE")),
        ("blank code", define_firm(3, b"    ")),
        ("code of another firm", define_firm(3, b"ACME")),
        ("session id above the capacity", define_session(9, 1, b"NINE  ")),
        ("session of an undefined firm", define_session(4, 3, b"FOUR  ")),
        ("user of another session", define_session(4, 1, b"alice ")),
        ("blank user", define_session(4, 1, b"      ")),
        ("undefined permitted firm", firms(4, &[3])),
        ("too many permitted firms", firms(4, &[1; 17])),
        ("self-trade mode", define_session(4, 1, b"FOUR  ").option(PartTag::SELF_TRADE_MODE, "X")),
        ("self-trade group", define_session(4, 1, b"FOUR  ").option(PartTag::SELF_TRADE_GROUP, [1])),
        ("instrument 0", define_instrument(0, b"ZERO    ", 1, 1)),
        ("symbol of another instrument", define_instrument(3, b"AAAA    ", 1, 1)),
        ("blank symbol", define_instrument(3, b"        ", 1, 1)),
        ("tick 0", define_instrument(3, b"CCCC    ", 0, 1)),
        ("lot 0", define_instrument(3, b"CCCC    ", 1, 0)),
        ("lot above the maximum quantity", define_instrument(3, b"CCCC    ", 1, 1_000_000)),
        ("tick of a book with orders", define_instrument(1, b"AAAA    ", 50, 1)),
        ("symbol of a book with orders", define_instrument(1, b"AAAB    ", 100, 1)),
        ("state of an undefined instrument", set_state(3, b'T')),
        ("unknown state", set_state(1, b'X')),
        ("operator's record from a session", command(1, 1, DayClose { _reserved: 0 })),
        ("unknown part", close_day().option(PartTag(319), [1])),
    ];
    let refused = driver.machine.counters().refused;
    for (count, (name, case)) in (1..).zip(cases) {
        let hash_before = driver.machine.state_hash();
        assert_eq!(driver.send(&[case]), [], "{name}");
        assert_eq!(driver.machine.counters().refused, refused + count, "{name}");
        assert_ne!(driver.machine.state_hash(), hash_before, "the count is part of the state");
    }
    assert_eq!(driver.machine.sessions().count(), 3);
    assert_eq!(driver.machine.instruments().count(), 2);
    // These changes are allowed: the lot size of a book with orders, and everything for an empty book.
    driver.send(&[define_instrument(1, b"AAAA    ", 100, 5), define_instrument(2, b"DDDD    ", 1, 1)]);
    assert_eq!(driver.machine.counters().refused, refused + 26);
    assert_eq!(driver.machine.find_instrument(*b"DDDD    "), Some(InstrumentId(2)));
    assert_eq!(driver.machine.find_instrument(*b"BBBB    "), None);
}

#[test]
fn self_trade_group_spans_sessions() {
    let mut driver = venue();
    let grouped = |session: u32, mode: Option<&str>| {
        let user = USERS[session as usize - 1];
        let define = define_session(session, 2, &user);
        let define = define.option(PartTag::SELF_TRADE_GROUP, 7u32.to_le_bytes());
        mode.map_or(define.clone(), |mode| define.option(PartTag::SELF_TRADE_MODE, mode))
    };
    driver.send(&[grouped(2, None), grouped(3, Some("B"))]);
    let output = driver.send(&[command(2, 1, enter(1, b'S', 5, 10_000)), command(3, 1, enter(1, b'B', 5, 10_000))]);
    let prevented = ["2: self-match #1 loses 5 of 5 @10000 A B", "3: self-match #1 loses 5 of 5 @10000 R B"];
    assert_eq!(lines(&output)[2..], prevented);
    // The aggressor's mode applies, and session 2 has none.
    let output = driver.send(&[command(3, 1, enter(2, b'S', 5, 10_000)), command(2, 1, enter(2, b'B', 5, 10_000))]);
    assert_eq!(lines(&output)[2], "3: executed #2 5 @10000 A match 1");
}

#[test]
fn cancels_work_while_an_instrument_is_halted_or_closed() {
    let mut driver = venue();
    driver.send(&[command(1, 1, enter(1, b'S', 5, 10_000)), command(1, 1, enter(2, b'S', 5, 10_000))]);
    for (state, reason, view, number) in [(b'H', "07", TradingState::Halted, 3), (b'C', "02", TradingState::Closed, 4)]
    {
        driver.send(&[set_state(1, state)]);
        assert_eq!(driver.machine.instruments().next().unwrap().state, view);
        // A replacement is rejected: its number is consumed and the original stays.
        let output = driver.send(&[command(1, 1, replace(2, number, 5, 10_000))]);
        assert_eq!(lines(&output), [format!("1: rejected #{number} 0x{reason}")]);
        let output = driver.send(&[command(1, 1, modify(2, b'S', 4 - (number - 3)))]);
        assert_eq!(lines(&output).len(), 1);
    }
    let output = driver.send(&[command(1, 1, cancel(1, 0)), command(1, 1, cancel(2, 0))]);
    assert_eq!(lines(&output), ["1: canceled #1 5 U", "1: canceled #2 3 U"]);
}

fn named(id: u32, symbol: &[u8; 8], name: &str) -> Command {
    define_instrument(id, symbol, 100, 1).option(PartTag::INSTRUMENT_NAME, name)
}

/// Regression: a symbol was relisted with other decimals, and a connected FIX client sold at a hundredth of its limit.
#[test]
fn a_former_symbol_or_name_is_reserved_until_the_day_ends() {
    for end in [roll_day(20_250_102), close_day(), revert("corrections_0_3")] {
        let mut driver = venue();
        driver.send(&[
            activate("corrections_0_3", 1),
            named(1, b"AAAA    ", "A-USD"),
            named(1, b"OLD     ", "OLD-USD"),
        ]);
        driver.reload().unwrap();
        for (symbol, name) in [(b"AAAA    ", "X"), (b"X       ", "A-USD"), (b"A-USD   ", "X"), (b"X       ", "AAAA")] {
            for id in [2, 3] {
                assert_eq!(refusal(&mut driver, named(id, symbol, name)), Some(Refusal::NameReserved), "{name}");
            }
        }
        assert_eq!(refusal(&mut driver.copy(), named(1, b"AAAA    ", "A-USD")), None);
        driver.send(&[end]);
        assert_eq!(refusal(&mut driver, named(3, b"AAAA    ", "A-USD")), None);
    }
}

/// Regression: a code moved to another firm, and the retry of a deposit paid that firm too.
#[test]
fn a_former_firm_code_stays_reserved() {
    let mut driver = venue();
    driver.send(&[activate("corrections_0_3", 1), define_firm(1, b"OLD "), roll_day(20_250_102), close_day()]);
    driver.reload().unwrap();
    for firm in [2, 3] {
        assert_eq!(refusal(&mut driver, define_firm(firm, b"ACME")), Some(Refusal::CodeReserved));
    }
    assert_eq!(refusal(&mut driver, define_firm(1, b"ACME")), None);
    driver.send(&[revert("corrections_0_3"), define_firm(1, b"NEW ")]);
    assert_eq!(refusal(&mut driver, define_firm(3, b"ACME")), None);
}
