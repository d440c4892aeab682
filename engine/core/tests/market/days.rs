//! Unusual trading days: evening sessions, half days, outages and reopened days. The rules are in
//! `docs/reference/matching.md`.

use crate::common::*;
use lockstep_core::ClockChange;
use lockstep_core::inspect::TradingState;
use lockstep_record::batch::BatchKind;
use lockstep_record::command::{DayOpen, Handover, SetBounds, SetDayTimes};
use lockstep_record::event::NullSink;
use lockstep_record::*;

const MS: u64 = 1_000_000;

fn limit(session: u32, side: u8, price: i64) -> Command {
    command(session, 1, enter(1, side, 5, price))
}

/// A venue with orders that cross, in an auction of 5 ms.
fn called() -> Driver {
    let mut driver = venue();
    driver.send(&[start_auction(1, b'V', 5, 0)]);
    driver.send(&[limit(1, b'B', 10_000), limit(2, b'S', 10_000)]);
    driver
}

fn state(driver: &Driver) -> TradingState {
    driver.machine.auction(InstrumentId(1)).unwrap().state
}

/// Regression: auctions that fell due during an outage traded in the first batch after it, before
/// any participant could reconnect and cancel.
#[test]
fn an_auction_that_fell_due_in_an_outage_halts_its_instrument_instead_of_trading() {
    let mut driver = called();
    driver.timestamp += 60 * MS;
    assert_eq!(lines(&driver.term_start_after_outage()), ["-: 1 is H"]);
    // The operator starts the auction once participants have reconnected.
    driver.send(&[start_auction(1, b'V', 5, 0)]);
    driver.timestamp += 5 * MS;
    let output = lines(&driver.send(&[]));
    assert_eq!(output[0], "1: executed #1 5 @10000 H match 1");

    let mut driver = called();
    driver.timestamp += 60 * MS;
    let output = lines(&driver.term_start());
    assert_eq!(output[0], "1: executed #1 5 @10000 H match 1", "a failover");

    let mut driver = called();
    driver.send(&[set_calendar(b'T')]);
    driver.timestamp += 60 * MS;
    let output = lines(&driver.term_start_after_outage());
    assert_eq!(output[0], "1: executed #1 5 @10000 H match 1", "overdue auctions trade if so configured");
}

#[test]
fn auction_not_yet_due_continues_after_outage() {
    let mut driver = called();
    assert!(driver.term_start_after_outage().is_empty());
    assert_eq!(state(&driver), TradingState::VolatilityAuction);
}

/// Scenario: the end of the day, which would have uncrossed the closing auction, falls into the
/// outage.
#[test]
fn a_close_that_fell_into_an_outage_does_not_trade() {
    let mut driver = venue();
    driver.send(&[set_state(1, b'L')]);
    driver.send(&[limit(1, b'B', 10_000), limit(2, b'S', 10_000)]);
    let output = driver.send(&[close_day().option(PartTag::AFTER_OUTAGE, [1])]);
    let output = lines(&output);
    assert!(!output.iter().any(|line| line.contains("executed")), "{output:?}");
    assert!(output.contains(&"1: canceled #1 5 E".to_owned()), "{output:?}");
    assert_eq!(state(&driver), TradingState::Halted);
}

/// Regression: an operator scheduled the close in half an hour. The leader changed, and the day
/// stayed open.
#[test]
fn an_announced_close_and_the_last_term_that_served_clients_outlive_the_leader() {
    let hand_over = |closes_at| operator(Handover { closes_at });
    let leader_state = |term, until, closes_at| lockstep_core::LeaderState {
        term: Term(term),
        until: Timestamp(until),
        closes_at: Timestamp(closes_at),
    };
    let mut driver = venue();
    driver.term_start();
    assert_eq!(driver.machine.leader_state(), leader_state(0, 0, 0));
    driver.send(&[hand_over(99)]);
    assert_eq!(driver.machine.leader_state(), leader_state(2, 0, 99));
    driver.timestamp += MS;
    driver.send(&[]);
    let until = driver.timestamp;
    // The next two leaders fail before they serve a client.
    for _ in 0..2 {
        driver.timestamp += MS;
        driver.term_start();
        assert_eq!(driver.machine.leader_state(), leader_state(2, until, 99));
    }
    driver.send(&[close_day()]);
    assert_eq!(driver.machine.leader_state(), leader_state(2, until, 0));
    let refused = driver.machine.counters().refused;
    driver.send(&[hand_over(99)]);
    assert_eq!(driver.machine.counters().refused, refused + 1, "no day is open");
    driver.send(&[hand_over(0)]);
    assert_eq!(driver.machine.leader_state(), leader_state(4, 0, 0));
}

/// Regression: an auction interrupted at midnight became a pre-open state that never ended.
#[test]
fn call_phase_interrupted_by_day_end_restarts() {
    let mut driver = called();
    let output = lines(&driver.send(&[close_day()]));
    assert!(!output.iter().any(|line| line.contains("executed")), "{output:?}");
    driver.timestamp += 60 * MS;
    driver.send(&[open_day(20_250_102)]);
    assert_eq!(state(&driver), TradingState::VolatilityAuction);
    driver.timestamp += 4 * MS;
    driver.send(&[]);
    assert_eq!(state(&driver), TradingState::VolatilityAuction);
    driver.timestamp += MS;
    driver.send(&[]);
    assert_eq!(state(&driver), TradingState::Trading);
}

fn day_times(date: u32, evening_ms: u32, early_ms: u32) -> Command {
    operator(SetDayTimes { times_from: 1_000 * MS, evening_times_from: 0, date, evening_ms, early_ms, _reserved: 0 })
}

/// Time and state of each change on the open day.
fn changes(driver: &mut Driver) -> Vec<(u64, TradingState)> {
    let mut seen = Vec::new();
    while let Some(next) = driver.machine.next_deadline() {
        driver.timestamp = next.0 - 1;
        driver.send(&[]);
        seen.push((next.0 / MS, state(driver)));
    }
    seen
}

/// Regression: all times of a schedule were relative to the midnight before the opening, so the
/// next morning's times were already past when an evening session began.
#[test]
fn an_evening_session_has_its_evening_before_its_morning() {
    use TradingState::{Closed, ClosingAuction, Trading};
    let mut driver = venue();
    driver.send(&[close_day(), set_state(1, b'C')]);
    driver.send(&[set_schedule(1, [0, 0, 900, 400, 500], 0)]);
    driver.send(&[day_times(20_250_102, 800, 0), open_day(20_250_102)]);
    let wanted = [(900, Trading), (1_400, ClosingAuction), (1_500, Closed), (1_500, Closed)];
    assert_eq!(changes(&mut driver)[..3], wanted[..3]);
}

/// Regression: a day that began in the evening had no origin for the hours between midnight and a daylight saving
/// change.
#[test]
fn times_before_a_clock_change_have_their_own_origin() {
    use TradingState::{Closed, Trading};
    let with_change = |mut command: Command| {
        let change = ClockChange { begin_ms: 0, end_ms: 200, from: 1_060 * MS };
        command.parts.push((PartTag::CLOCK_CHANGE.0, Policy::Ignore, change.to_bytes().to_vec()));
        command
    };
    let opening = [close_day(), with_change(day_times(20_250_102, 800, 0)), open_day(20_250_102)];
    let roll = [with_change(roll_day_at(20_250_102, 1_000 * MS))];
    for (begin, begins_ms) in [(&opening[..], 10), (&roll, 1_000)] {
        let mut driver = venue();
        driver.send(&[set_schedule(1, [0, 0, 199, 0, 300], 0)]);
        driver.timestamp = begins_ms * MS;
        let mut without = driver.copy();
        driver.send(&[activate("corrections_0_3", 1)]);
        driver.send(begin);
        without.send(begin);
        driver.reload().unwrap();
        let mut reverted = driver.copy();
        reverted.send(&[revert("corrections_0_3")]);
        assert_eq!(changes(&mut driver)[..2], [(1_259, Trading), (1_300, Closed)]);
        for driver in [&mut without, &mut reverted] {
            assert_eq!(changes(driver)[..2], [(1_199, Trading), (1_300, Closed)]);
        }
    }
}

/// Regression: each instrument that began to trade searched the list of all of them, which took 643 ms for 40,000.
#[test]
#[allow(clippy::disallowed_methods)] // a comparison of two measurements
#[ignore = "depends on the host: compares two measured times"]
fn opening_many_instruments_costs_about_as_much_as_their_pre_open() {
    const COUNT: u32 = 30_000;
    let mut driver = Driver::default();
    let bounds = SetBounds {
        open_orders_max: 8,
        instruments_max: COUNT,
        sessions_max: 1,
        firms_max: 1,
        price_levels_max: 8,
        _reserved: [0; 12],
    };
    let mut commands = vec![operator(bounds)];
    for id in 1..=COUNT {
        let symbol = format!("{id:<8}").into_bytes().try_into().unwrap();
        commands.extend([define_instrument(id, &symbol, 1, 1), set_schedule(id, [100, 0, 200, 0, 0], 0)]);
    }
    commands.push(open_day(20_250_102));
    driver.send(&commands);
    // Another process may delay one attempt.
    let is_cheap = (0..5).any(|_| {
        let mut driver = driver.copy();
        let [pre_open, trading] = [(100, TradingState::PreOpen), (200, TradingState::Trading)].map(|(ms, wanted)| {
            driver.timestamp = ms * MS;
            let batch = driver.batch(BatchKind::Commands, 0);
            let start = std::time::Instant::now();
            driver.machine.apply(&batch, &[], &mut NullSink).unwrap();
            let elapsed = start.elapsed();
            assert!(driver.machine.instruments().all(|instrument| instrument.state == wanted));
            elapsed
        });
        trading < 8 * pre_open
    });
    assert!(is_cheap);
}

#[test]
fn on_a_half_day_only_the_close_is_earlier() {
    use TradingState::{Closed, ClosingAuction, Trading};
    let mut driver = venue();
    driver.send(&[close_day(), set_state(1, b'C')]);
    driver.send(&[set_schedule(1, [0, 0, 100, 400, 500], 0)]);
    driver.send(&[day_times(20_250_102, u32::MAX, 0), open_day(20_250_102)]);
    // The calendar changes while the day is open.
    driver.send(&[day_times(20_250_102, u32::MAX, 200)]);
    let wanted = [(1_100, Trading), (1_200, ClosingAuction), (1_300, Closed)];
    assert_eq!(changes(&mut driver)[..3], wanted);
    let refused = driver.machine.counters().refused;
    driver.send(&[day_times(20_250_103, u32::MAX, 0)]);
    driver.send(&[day_times(20_250_102, 86_400_000, 0)]);
    assert_eq!(driver.machine.counters().refused, refused + 2);
}

/// Regression: a day closed by mistake was lost, because its date could not be reopened.
#[test]
fn a_closed_date_opens_again_under_a_later_name() {
    let named = |session_name: &[u8; 10]| {
        operator(DayOpen { midnight: 0, date: 20_250_102, session_name: *session_name, _reserved: [0; 10] })
    };
    let mut driver = venue();
    driver.send(&[close_day(), named(b"  20250102"), close_day()]);
    for same_or_earlier in [b"  20250102", b"   ANOTHER"] {
        assert_eq!(driver.send(&[named(same_or_earlier)]), []);
    }
    let output = lines(&driver.send(&[named(b" 20250102B")]));
    assert_eq!(output[0], "-: day 20250102 opened");
    assert_eq!(driver.machine.day().session_name, *b" 20250102B");
    driver.machine.check_invariants().unwrap();
}
