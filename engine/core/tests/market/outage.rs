//! The reconnect period after an outage.
//!
//! Regression: an opening auction that was not quite due uncrossed 0.9 s after a restart, with nobody logged in.

use crate::common::*;
use lockstep_core::inspect::TradingState;
use lockstep_record::InstrumentId;
use lockstep_record::batch::BatchKind;

const SECOND: u64 = 1_000_000_000;

/// A venue whose orders cross in the state that `commands` have caused after 5 s.
fn crossed(commands: &[Command]) -> Driver {
    let mut driver = venue();
    driver.send(&[activate("corrections_0_3", 1), activate("corrections_0_4", 1), set_state(1, b'H')]);
    driver.send(commands);
    driver.timestamp = 5 * SECOND;
    driver.send(&[command(1, 1, enter(1, b'B', 5, 10_000)), command(2, 1, enter(1, b'S', 5, 10_000))]);
    driver
}

/// Each way to uncross after `ms`, except a volatility auction.
fn uncrossings(ms: u32) -> [Vec<Command>; 6] {
    let scheduled = |state, times_ms| vec![set_state(1, state), set_schedule(1, times_ms, 0)];
    [
        vec![start_auction(1, b'O', ms, 0)],
        vec![start_auction(1, b'L', ms, 0)],
        scheduled(b'P', [0, 1_000, ms, 0, 0]),
        scheduled(b'P', [0, ms - 500, ms, 0, 0]),
        scheduled(b'P', [0, 0, ms, 0, 0]),
        scheduled(b'T', [0, 0, 0, 1_000, ms]),
    ]
}

/// Applies a batch of this kind at 20 s, and reloads the state from its image.
fn resume(driver: &mut Driver, kind: BatchKind) {
    driver.timestamp = 20 * SECOND;
    driver.term += u64::from(kind.begins_term());
    driver.try_apply(kind, &Records::default()).unwrap();
    driver.reload().unwrap();
}

fn has_traded(driver: &Driver) -> bool {
    driver.machine.statistics(InstrumentId(1)).unwrap().volume != 0
}

fn second_of_trade(commands: &[Command], kind: BatchKind) -> Option<u64> {
    let mut driver = crossed(commands);
    resume(&mut driver, kind);
    (20..70).find(|second| {
        driver.timestamp = second * SECOND + SECOND / 10;
        driver.send(&[]);
        has_traded(&driver)
    })
}

#[test]
fn only_an_uncrossing_in_the_reconnect_period_is_postponed() {
    for kind in [BatchKind::TermStartAfterOutage, BatchKind::AfterOutage] {
        for (due_ms, second) in [(19_000, None), (21_000, Some(50)), (49_000, Some(50)), (51_000, Some(51))] {
            for commands in uncrossings(due_ms) {
                assert_eq!(second_of_trade(&commands, kind), second, "{kind:?} {commands:?}");
            }
        }
    }
}

#[test]
fn nothing_is_postponed_after_a_failover_or_if_the_calendar_says_so() {
    for mut commands in uncrossings(21_000) {
        assert_eq!(second_of_trade(&commands, BatchKind::TermStart), Some(21));
        commands.push(set_calendar(b'T'));
        assert_eq!(second_of_trade(&commands, BatchKind::TermStartAfterOutage), Some(21));
    }
}

#[test]
fn a_close_of_the_day_in_the_reconnect_period_halts_a_closing_auction() {
    for (second, state) in [(49, TradingState::Halted), (51, TradingState::Closed)] {
        let mut driver = crossed(&[set_state(1, b'L')]);
        resume(&mut driver, BatchKind::AfterOutage);
        driver.timestamp = second * SECOND;
        driver.send(&[close_day()]);
        assert_eq!(driver.machine.auction(InstrumentId(1)).unwrap().state, state);
        assert_eq!(has_traded(&driver), state == TradingState::Closed);
    }
}

#[test]
fn an_operator_can_uncross_in_the_reconnect_period() {
    for command in [set_state(1, b'T'), start_auction(1, b'O', 0, 0)] {
        let mut driver = crossed(&[start_auction(1, b'O', 21_000, 0)]);
        resume(&mut driver, BatchKind::AfterOutage);
        driver.send(&[command]);
        driver.send(&[]);
        assert!(has_traded(&driver));
    }
}

/// For the released logs: a pause postpones a scheduled opening, and a restart postpones the closing auction.
pub fn reconnect_day(driver: Driver) -> Driver {
    let mut driver = venue_of(driver);
    driver.send(&[activate("corrections_0_3", 1), activate("corrections_0_4", 1), set_state(1, b'H')]);
    driver.send(&[set_state(1, b'P'), set_schedule(1, [0, 0, 5_000, 39_000, 45_000], 500)]);
    for (number, kind) in [(1, BatchKind::AfterOutage), (2, BatchKind::TermStartAfterOutage)] {
        driver.send(&[command(1, 1, enter(number, b'B', 5, 10_000)), command(2, 1, enter(number, b'S', 5, 10_000))]);
        driver.term += u64::from(kind.begins_term());
        driver.try_apply(kind, &Records::default()).unwrap();
        for _ in 0..40 {
            driver.timestamp += SECOND;
            driver.send(&[]);
        }
    }
    assert_eq!(driver.machine.statistics(InstrumentId(1)).unwrap().volume, 10);
    driver
}
