//! Counters at their limits, which no test can reach by counting (docs/reference/limits.md).

use super::*;
use lockstep_record::Quantity;

#[test]
fn the_connection_epoch_wraps_around() {
    let mut machine = empty();
    machine.sessions.get_mut(SessionId(1)).epoch = ConnectionEpoch(u32::MAX);
    apply(&mut machine, 1, &login(6), &[]);
    assert_eq!(machine.sessions.get(SessionId(1)).epoch, ConnectionEpoch(0));
    apply(&mut machine, 1, &order(1, b'B', 1, 100), &[]);
    assert_eq!(machine.open_order_count(), 1);
}

#[test]
fn ids_continue_and_daily_statistics_saturate() {
    let mut machine = empty();
    guard(&mut machine);
    let last = (1 << PARTITION_SHIFT) - 1;
    machine.last.reference = last;
    machine.last.match_number = last;
    machine.sessions.get_mut(SessionId(1)).next_outbound = u32::MAX.into();
    let trade = |machine: &mut StateMachine, number| {
        apply(machine, 1, &order(number, b'B', 5, 100), &[]);
        apply(machine, 1, &order(number + 1, b'S', 5, 100), &[]);
    };
    trade(&mut machine, 1);
    let statistics = &mut machine.instruments.get_mut(Locate(1)).statistics;
    statistics.trade_count = u32::MAX;
    statistics.volume = u64::MAX - 1;
    trade(&mut machine, 3);
    assert_eq!((machine.last.reference, machine.last.match_number), (last + 4, last + 2));
    assert!(machine.risk.trades.get(last + 1).is_some());
    assert_eq!(machine.sessions.get(SessionId(1)).next_outbound, u64::from(u32::MAX) + 8);
    let statistics = machine.instruments.get(Locate(1)).statistics;
    assert_eq!((statistics.trade_count, statistics.volume), (u32::MAX, u64::MAX));
}

/// Regression: an image with more than 2^62 units traded in a position did not load, and 2^64 units were lost from the
/// net position.
#[test]
fn daily_quantities_of_a_position_wrap_and_its_net_stays_exact() {
    let mut machine = empty();
    guard(&mut machine);
    apply(&mut machine, 1, &order(1, b'B', 5, 100), &[]);
    let positions = &mut machine.risk.positions;
    let position = positions.find_mut(FirmId(1), Locate(1)).unwrap();
    position.bought = u64::MAX;
    position.sold = u64::MAX;
    let mut position = *position;
    let loaded = Captured::of(&machine).load().unwrap();
    assert_eq!(loaded.risk.positions.sorted()[0].bought, u64::MAX);
    for (side, net) in [(Side::Buy, 3), (Side::Sell, -3)] {
        position.traded(side, Quantity(3));
        assert_eq!((position.net(), position.bought.min(position.sold)), (net, 2));
        position.broken(side, Quantity(3));
        assert_eq!((position.net(), position.carried), (0, 0));
    }
}
