//! Day rolls of a venue that never closes. The rules are in `docs/reference/matching.md`.

use crate::common::*;
use lockstep_core::inspect::TradingState;
use lockstep_record::command::{RetireInstrument, SetGrace, SetPosition};
use lockstep_record::event::Refusal;
use lockstep_record::*;
use std::assert_matches;

const MS: u64 = 1_000_000;
const NEVER: u32 = u32::MAX;
const SECOND: u32 = 20_250_102;

fn order(session: u32, number: u32, side: u8) -> Command {
    command(session, 1, enter(number, side, 5, 10_000))
}

/// Session 1 buys 5 from session 2, or sells them.
fn trade(driver: &mut Driver, number: u32, buys: bool) {
    let [first, second] = if buys { *b"BS" } else { *b"SB" };
    driver.send(&[order(1, number, first), order(2, number, second)]);
}

/// Net, bought and sold quantity of firm 1 in instrument 1.
fn position(driver: &Driver) -> Option<(i128, u64, u64)> {
    let position = driver.machine.position(FirmId(1), InstrumentId(1));
    position.map(|it| (it.net, it.bought, it.sold))
}

fn state(driver: &Driver, instrument: u32) -> TradingState {
    let auction = driver.machine.auction(InstrumentId(instrument));
    auction.unwrap().state
}

#[test]
fn connections_and_numbers_continue_and_timestamps_restart() {
    let mut driver = venue();
    trade(&mut driver, 7, true);
    let midnight = driver.timestamp;
    let output = driver.send(&[roll_day_at(SECOND, midnight)]);
    let expected = ["-: day rolled to 20250102", "1: system S", "2: system S", "3: system S"];
    assert_eq!(lines(&output), expected);
    let since_midnight = driver.timestamp - midnight;
    assert_matches!(output[1], Output::Event { number: 4, time_ns, .. } if time_ns == since_midnight, "{output:?}");
    assert_eq!(&driver.machine.day().session_name, b"     DAY01");
    assert!(driver.send(&[order(1, 7, b'B')]).is_empty(), "a duplicate");
    assert_eq!(driver.send(&[order(1, 8, b'B')]).len(), 1);
}

#[test]
fn only_an_open_day_rolls_and_only_forwards() {
    let mut driver = venue();
    let early = roll_day_at(SECOND, driver.timestamp + 1_000 * MS);
    assert!(driver.send(&[roll_day(20_250_101), early]).is_empty());
    driver.send(&[close_day()]);
    assert!(driver.send(&[roll_day(SECOND)]).is_empty());
    assert_eq!(driver.machine.counters().refused, 3);
}

#[test]
fn a_trade_of_the_previous_day_can_be_broken() {
    let mut driver = venue();
    driver.send(&[risk_bounds(8, 8, 0)]);
    trade(&mut driver, 1, true);
    trade(&mut driver, 2, true);
    driver.send(&[roll_day(SECOND)]);
    assert_eq!(position(&driver), Some((10, 0, 0)));
    trade(&mut driver, 3, true);
    driver.reload().unwrap();
    assert_eq!(driver.send(&[break_trade(1)]).len(), 2);
    assert_eq!(position(&driver), Some((10, 5, 0)));
    driver.send(&[roll_day(SECOND + 1)]);
    let refusal = driver.machine.breakable_trade(MatchNumber(2)).err();
    assert_eq!(refusal, Some(Refusal::TradeOfEarlierDay));
    assert_eq!(driver.send(&[break_trade(3)]).len(), 2);
    assert_eq!(position(&driver), Some((5, 0, 0)));
}

#[test]
fn a_break_restores_a_position_that_was_flat_at_the_roll() {
    let mut driver = venue();
    driver.send(&[risk_bounds(2, 8, 0)]);
    trade(&mut driver, 1, true);
    trade(&mut driver, 2, false);
    driver.send(&[roll_day(SECOND)]);
    assert_eq!(position(&driver), None);

    let mut full = driver.copy();
    full.send(&[operator(SetPosition { firm: 1, instrument: 2, position: 10 })]);
    assert!(full.send(&[break_trade(2)]).is_empty(), "no capacity");

    driver.send(&[break_trade(2)]);
    assert_eq!(position(&driver), Some((5, 0, 0)));
}

/// The table is larger than one slice of the purge, so the positions outlive their instrument.
#[test]
fn a_new_instrument_inherits_no_position_and_no_trade() {
    let mut driver = venue();
    driver.send(&[risk_bounds(1 << 15, 8, 0)]);
    trade(&mut driver, 1, true);
    let retire = operator(RetireInstrument { instrument: 1, _reserved: [0; 4] });
    driver.send(&[retire, roll_day(SECOND)]);
    assert!(driver.machine.next_deadline().is_some());
    assert_eq!(driver.machine.positions().count(), 0);
    driver.reload().unwrap();

    let mut idle = driver.copy();
    let batches = (1..100).find(|_| {
        idle.send(&[]);
        idle.machine.next_deadline().is_none()
    });
    assert_eq!(batches, Some(31));
    idle.machine.check_invariants().unwrap();

    driver.send(&[define_instrument(100, b"AAAA    ", 100, 1)]);
    let listed = driver.machine.instrument(InstrumentId(100)).unwrap();
    assert_eq!(listed.locate, Locate(1), "the locate is reused");
    // Regression: the listing finished the purge, and so scanned the whole table in one record.
    assert!(driver.machine.next_deadline().is_some());
    driver.reload().unwrap();
    assert_eq!(driver.machine.positions().count(), 0);
    assert!(driver.send(&[break_trade(1)]).is_empty());
    driver.machine.check_invariants().unwrap();
}

#[test]
fn halts_and_running_auctions_continue() {
    let mut driver = venue();
    driver.send(&[start_auction(1, b'V', 5, 0), set_state(2, b'H')]);
    let ends = driver.machine.next_deadline();
    driver.send(&[roll_day(SECOND)]);
    assert_eq!(state(&driver, 1), TradingState::VolatilityAuction);
    assert_eq!(state(&driver, 2), TradingState::Halted);
    assert_eq!(driver.machine.next_deadline(), ends);
}

#[test]
fn a_scheduled_closing_auction_trades_and_the_schedule_starts_again() {
    let mut driver = venue();
    driver.send(&[set_schedule(1, [NEVER, NEVER, 10, NEVER, NEVER], 0), set_state(1, b'L')]);
    trade(&mut driver, 1, true);
    let midnight = driver.timestamp;
    let output = lines(&driver.send(&[roll_day_at(SECOND, midnight)]));
    assert!(output[0].starts_with("1: executed"), "{output:?}");
    assert_eq!(state(&driver, 1), TradingState::Closed);
    driver.timestamp += 10 * MS;
    assert_eq!(lines(&driver.send(&[])), ["-: 1 is T"]);
}

#[test]
fn a_grace_period_without_a_length_ends_with_the_roll() {
    for (grace, ends) in [(0, true), (1_000 * MS, false)] {
        let mut driver = venue();
        driver.send(&[operator(SetGrace { grace })]);
        driver.term_start();
        driver.send(&[roll_day(SECOND)]);
        let deadline = driver.machine.next_deadline().unwrap();
        assert_eq!(deadline.0 <= driver.timestamp, ends);
    }
}

#[test]
fn a_new_user_cannot_read_the_earlier_days_of_the_stream() {
    let mut driver = venue();
    trade(&mut driver, 1, true);
    driver.send(&[roll_day(SECOND), define_session(2, 2, b"OTHER ")]);
    driver.reload().unwrap();
    // The second login is no longer the first one of a new user.
    for _ in 0..2 {
        let output = lines(&driver.send(&[login(2, b"OTHER ", 1)]));
        let accepted = output.last().unwrap();
        assert!(accepted.ends_with("from 5, next 5"), "{output:?}");
    }
}

#[test]
fn a_timeline_after_a_roll_names_its_session_after_the_current_day() {
    let mut driver = venue();
    driver.send(&[roll_day(SECOND)]);
    driver.start_timeline(7, 1_000);
    let name = SessionName::parse(&driver.machine.day().session_name).unwrap();
    assert_eq!((name.date, name.timeline), (SECOND, 7));
}
